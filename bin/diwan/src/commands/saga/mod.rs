//! `diwan saga`: machines before they run, and sagas at a node.

mod check;
mod draw;
mod operate;
mod types;

use std::process::ExitCode;

use clap::{Args, Subcommand};

use crate::commands::Operate;
use crate::operator::Node;

const HELP: &str = "\
Examples:
  diwan saga check transfer.json               can it lose money? errors with the way on which it would
  diwan saga check *.json --strict             machines that say nothing of money, too, as strictly
  diwan saga check *.json --json | jq .findings
  diwan saga draw transfer.json                the machine in the terminal
  diwan saga draw transfer.json --svg > transfer.svg
  diwan saga types app.jar > types.json        what a node must know of classes to send objects of them
  diwan saga define transfer.json              a node runs it from now on
  diwan saga list --stuck                      sagas that did not end well, and why
  diwan saga list --ended --contains T1        those that have ended, from the archive of this node
  diwan saga show T1                           its history: states, inputs, outputs, exceptions
  diwan saga forward T1                        go on where it stopped; skip: without the state at which it stopped
  diwan saga compensate T1                     undo it; forget: you have looked after it

Exit codes of `check`: 0 accepted, with warnings or without; 1 refused; 2 command line, or a file that cannot be read.";

#[derive(Args)]
pub(crate) struct SagaArguments {
    #[command(flatten)]
    node: Node,
    /// Timeout of each request
    #[arg(long, default_value_t = 30_000, global = true)]
    timeout_ms: u64,
    #[command(subcommand)]
    command: SagaCommand,
}

#[derive(Subcommand)]
enum SagaCommand {
    /// Prove that machines lose no money, or refuse them
    #[command(after_help = check::HELP)]
    Check(check::CheckArguments),
    /// Draw a machine
    #[command(after_help = draw::HELP)]
    Draw(draw::DrawArguments),
    /// Read from an application's jar what its classes have, for steps that take objects
    #[command(after_help = types::HELP)]
    Types(types::TypesArguments),
    /// Give a machine to a node; sagas that run keep theirs
    Define(operate::DefineArguments),
    /// List a node's machines
    Machines,
    /// List sagas that live, or have ended not long ago
    List(operate::ListArguments),
    /// A saga with its history
    Show(operate::OneArguments),
    /// A saga that stopped goes on
    Forward(operate::OneArguments),
    /// The same, without the state at which it stopped
    Skip(operate::OneArguments),
    /// A saga is undone
    Compensate(operate::OneArguments),
    /// A saga that stopped is settled by other means
    Forget(operate::OneArguments),
    /// A saga comes back from the archive, so that it can be decided about
    Reload(operate::OneArguments),
}

impl Operate for SagaArguments {
    const ABOUT: &'static str =
        "Prove that sagas lose no money before they run, and look after those that do";
    const HELP: &'static str = HELP;

    fn run(&self) -> Result<ExitCode, Box<dyn std::error::Error>> {
        let api = self.node.api("/saga/v1", self.timeout_ms);
        let decide = |saga: &operate::OneArguments, decision| {
            let request = api.post(&["sagas", &saga.id, decision]);
            request.confirm(&format!("{}: done", saga.id))
        };
        match &self.command {
            SagaCommand::Check(arguments) => return check::run(arguments),
            SagaCommand::Draw(arguments) => return draw::run(arguments),
            SagaCommand::Types(arguments) => return types::run(arguments),
            SagaCommand::Define(arguments) => operate::define(api, arguments),
            SagaCommand::Machines => api.get(&["machines"]).print(operate::machines),
            SagaCommand::List(arguments) => operate::list(api, arguments),
            SagaCommand::Show(saga) => api.get(&["sagas", &saga.id]).print(operate::show),
            SagaCommand::Forward(saga) => decide(saga, "forward"),
            SagaCommand::Skip(saga) => decide(saga, "skip"),
            SagaCommand::Compensate(saga) => decide(saga, "compensate"),
            SagaCommand::Forget(saga) => decide(saga, "forget"),
            SagaCommand::Reload(saga) => decide(saga, "reload"),
        }?;
        Ok(ExitCode::SUCCESS)
    }
}

/// A machine's text; larger ones are refused by their size, so not all of a huge file is needed.
fn read(file: &str) -> Result<String, String> {
    use std::io::Read as _;
    let limit = diwan_saga::lang::MACHINE_BYTES_MAX as u64 + 1;
    let mut text = String::new();
    let opened = std::fs::File::open(file).map(|opened| opened.take(limit));
    match opened.and_then(|mut opened| opened.read_to_string(&mut text)) {
        Ok(_) => Ok(text),
        Err(error) => Err(format!("{file}: {error}")),
    }
}
