//! One module per command.

pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod call;
pub(crate) mod cert;
pub(crate) mod clock;
pub(crate) mod cluster;
mod config;
mod db;
pub(crate) mod guard;
mod job;
pub(crate) mod log;
pub(crate) mod mesh;
mod mq;
pub(crate) mod new;
mod observe;
mod quota;
pub(crate) mod raft;
mod registry;
mod saga;
pub(crate) mod security;
pub(crate) mod server;
pub(crate) mod sim;
pub(crate) mod top;
pub(crate) mod trace;
mod tx;
pub(crate) mod user;

use std::error::Error;
use std::fmt;
use std::process::ExitCode;

use clap::{ArgMatches, Args};

/// The commands that operate the roles of a node.
pub(crate) static OPERATORS: [Operator; 9] = [
    Operator::new::<registry::RegistryArguments>("registry"),
    Operator::new::<tx::TxArguments>("tx"),
    Operator::new::<saga::SagaArguments>("saga"),
    Operator::new::<config::ConfigArguments>("config"),
    Operator::new::<job::JobArguments>("job"),
    Operator::new::<quota::QuotaArguments>("quota"),
    Operator::new::<observe::ObserveArguments>("observe"),
    Operator::new::<mq::MqArguments>("mq"),
    Operator::new::<db::DbArguments>("db"),
];

/// The arguments of a role's commands.
pub(crate) trait Operate: Args {
    const ABOUT: &'static str;
    /// Examples.
    const HELP: &'static str;

    fn run(&self) -> Result<ExitCode, Box<dyn Error>>;
}

/// The commands of one role.
pub(crate) struct Operator {
    pub(crate) name: &'static str,
    about: &'static str,
    arguments: fn(clap::Command) -> clap::Command,
    run: fn(&ArgMatches) -> Result<ExitCode, Box<dyn Error>>,
}

impl Operator {
    pub(super) const fn new<A: Operate>(name: &'static str) -> Self {
        Self {
            name,
            about: A::ABOUT,
            arguments: |command| A::augment_args(command).after_help(A::HELP),
            run: |matches| A::from_arg_matches(matches)?.run(),
        }
    }

    /// Its arguments are made when somebody uses it: a program that goes on for months has no need of them.
    pub(crate) fn command(&self) -> clap::Command {
        clap::Command::new(self.name)
            .about(self.about)
            .defer(self.arguments)
    }

    pub(crate) fn run(&self, matches: &ArgMatches) -> Result<ExitCode, Box<dyn Error>> {
        (self.run)(matches)
    }
}

impl fmt::Debug for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}
