//! `diwan demo`, and the hidden `diwan bank` that runs the demo's services.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use diwan_bank::demo::{self, DemoOptions, Programs, Verdict};
use diwan_bank::{account, gateway};

use super::{Result, RunCommand};

#[derive(Args)]
pub(super) struct Demo {
    #[command(flatten)]
    options: DemoOptions,
}

impl RunCommand for Demo {
    const ABOUT: &'static str =
        "Run bank transfers, kill processes, and verify that no money is lost";

    fn run(self) -> Result<ExitCode> {
        let program = std::env::current_exe()?.to_string_lossy().into_owned();
        let mut node = vec![program.clone(), "server".into()];
        node.extend(
            self.options
                .log
                .iter()
                .flat_map(|url| ["--log".into(), url.clone()]),
        );

        let invoked_as = std::env::args_os().next().unwrap_or_else(|| "diwan".into());
        let programs = Programs {
            invoked_as: invoked_as.to_string_lossy().into_owned(),
            node,
            mesh: vec![program.clone(), "mesh".into()],
            bank: vec![program, "bank".into()],
        };

        if self.options.keep && std::env::var_os("DIWAN_LOG").is_none() {
            // The sample shop's failures are deliberate, and their log lines would hide the address.
            diwan_node::logging::change_filter("warn,diwan_app_mq=off,diwan_app_tx=off")?;
        }
        let verdict = demo::run(&self.options, programs)?;
        Ok(crate::exit_code(verdict == Verdict::Passed))
    }
}

#[derive(Args)]
pub(super) struct Bank {
    #[command(subcommand)]
    service: Service,
}

#[derive(Subcommand)]
enum Service {
    /// Run the service that stores balances
    Account(account::AccountOptions),
    /// Run the service that accepts transfers over HTTP
    Gateway(gateway::GatewayOptions),
}

impl RunCommand for Bank {
    const ABOUT: &'static str = "Run one service of the demo";

    fn run(self) -> Result<ExitCode> {
        match self.service {
            Service::Account(options) => account::run(&options)?,
            Service::Gateway(options) => gateway::run(&options)?,
        }
        Ok(ExitCode::SUCCESS)
    }
}
