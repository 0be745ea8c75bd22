//! `diwan saga`: checks saga definitions and manages the sagas that a node runs.

mod check;
mod draw;
mod operate;
mod put;
mod signal;
mod types;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use diwan_wire_admin::saga::SagaOperationQuery;

use self::operate::Definition;
use super::{Result, RunCommand};
use crate::api::Api;
use crate::options::{Filter, Node, with_default};

#[derive(Args)]
#[command(mut_arg("request_timeout", with_default("30s")))]
pub(super) struct Saga {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: Command,
}

#[derive(Args)]
struct Id {
    /// Saga ID, as `list` prints it
    id: String,
}

#[derive(Args)]
struct Decision {
    #[command(flatten)]
    saga: Id,
    /// Apply the command even if it can create money, lose money or pay twice; balance the accounts by hand
    #[arg(long)]
    allow_unbalanced: bool,
}

impl Decision {
    fn apply(self, api: Api<'_>, operation: &str) -> Result {
        let Self {
            saga: Id { id },
            allow_unbalanced,
        } = self;
        let mut request = api.post(&["sagas", &id, operation]);
        // The audit log shows the parameter, so only an override has it.
        if allow_unbalanced {
            request = request.query(&SagaOperationQuery { allow_unbalanced });
        }
        request.print_confirmation(format!("Applied {operation} to saga {id}."))
    }
}

#[derive(Subcommand)]
enum Command {
    /// Check that saga definitions cannot lose money; this needs no node
    #[command(after_help = include_str!("../../../help/saga-check.txt").trim_end())]
    Check(check::CheckArguments),
    /// Draw a saga definition in the terminal or as SVG; this needs no node
    #[command(after_help = include_str!("../../../help/saga-draw.txt").trim_end())]
    Draw(draw::DrawArguments),
    /// Extract the field types of Java classes from jars, for steps that take objects
    #[command(after_help = include_str!("../../../help/saga-types.txt").trim_end())]
    Types(types::TypesArguments),
    /// Manage the saga definitions that the node runs
    #[command(subcommand)]
    Definition(Definition),
    /// List running, waiting, stuck and recently finished sagas
    List(operate::List),
    /// Show a saga with the input and result of each step
    #[command(alias = "show")]
    Get(Id),
    /// Send a signal with a JSON value to a saga that waits for it
    #[command(after_help = include_str!("../../../help/saga-signal.txt").trim_end())]
    Signal(signal::Signal),
    /// Retry the failed step and resume the saga
    Forward(Decision),
    /// Skip the failed step and resume the saga
    Skip(Decision),
    /// Undo the saga by running the compensations of its steps
    Compensate(Decision),
    /// Close a stuck saga that you have settled by other means
    Forget(Decision),
    /// Load a saga from the archive, so that it can be resumed or compensated
    Reload(Id),
    // Released spellings.
    #[command(hide = true)]
    Define(put::Put),
    #[command(hide = true)]
    Machines(Filter),
}

impl RunCommand for Saga {
    const ABOUT: &'static str = "Check saga definitions, and inspect or resume running sagas";

    fn run(self) -> Result<ExitCode> {
        let api = self.node.api("/saga/v1");

        match self.command {
            Command::Check(arguments) => return check::check_definitions(&arguments),
            Command::Draw(arguments) => return draw::draw_definition(&arguments),
            Command::Types(arguments) => return types::extract_types(&arguments),
            Command::Definition(command) => command.run(api),
            Command::Define(put) => put.run(api),
            Command::Machines(filter) => Definition::List(filter).run(api),
            Command::List(list) => list.run(api),
            Command::Get(Id { id }) => api.get(&["sagas", &id]).print(operate::format_saga_details),
            Command::Signal(signal) => signal.run(api),
            Command::Forward(decision) => decision.apply(api, "forward"),
            Command::Skip(decision) => decision.apply(api, "skip"),
            Command::Compensate(decision) => decision.apply(api, "compensate"),
            Command::Forget(decision) => decision.apply(api, "forget"),
            Command::Reload(Id { id }) => api
                .post(&["sagas", &id, "reload"])
                .print_confirmation(format!("Applied reload to saga {id}.")),
        }?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Reads a saga definition. It stops after the size limit, because the loader rejects the rest.
fn read_definition(file: &str) -> Result<String> {
    use std::io::Read as _;
    let limit = diwan_service_saga::lang::MACHINE_BYTES_MAX as u64 + 1;
    let opened = std::fs::File::open(file).map(|opened| opened.take(limit));
    Ok(opened
        .and_then(std::io::read_to_string)
        .map_err(|error| format!("{file}: {error}"))?)
}
