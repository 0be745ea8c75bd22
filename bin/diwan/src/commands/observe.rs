//! `diwan observe`: shows the status of the trace stores.

use std::collections::BTreeMap;
use std::error::Error;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use diwan_admin::observe::ObserveStatus;

use crate::commands::Operate;
use crate::operator::{Node, columns};

const HELP: &str = "\
Examples:
  diwan observe status     what came, what was dropped and why, what is kept, bytes by service
  diwan top                what services do now
  diwan trace find --error the traces themselves

Exit codes: 0 done, 1 refused or not answered, 2 command line.";

#[derive(Args)]
pub(crate) struct ObserveArguments {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: ObserveCommand,
}

#[derive(Subcommand)]
enum ObserveCommand {
    /// Show what came, what was dropped and why, and what is kept
    Status,
}

impl Operate for ObserveArguments {
    const ABOUT: &'static str = "How a node's store of traces does";
    const HELP: &'static str = HELP;

    fn run(&self) -> Result<ExitCode, Box<dyn Error>> {
        let ObserveCommand::Status = self.command;
        let api = self.node.api("/observe/v1", 10_000);
        api.get(&["status"]).print(status)?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Formats counts as `busy 3, disk 0`.
fn reasons(dropped: &BTreeMap<String, u64>) -> String {
    let reasons = dropped
        .iter()
        .map(|(name, spans)| format!("{name} {spans}"));
    reasons.collect::<Vec<_>>().join(", ")
}

fn status(status: ObserveStatus) -> String {
    let (nodes, kept, stored) = (status.nodes, status.kept, status.stored);
    let (dropped, shortened, damaged) =
        (reasons(&status.dropped), status.shortened, status.damaged);
    let mut text = format!(
        "{nodes} nodes keep {} spans in {} bytes, {} files\nsince their start: {stored} stored; \
         dropped: {dropped}; {shortened} texts shortened, {damaged} damaged places\n\n",
        kept.spans, kept.bytes, kept.segments,
    );
    text += &columns!(for (name, counts) in status.received;
        "received by" => name, "requests" => counts.requests, "malformed" => counts.malformed);
    let mut services = Vec::from_iter(status.services);
    services.sort_by_key(|(_, size)| std::cmp::Reverse(size.bytes));
    text.push('\n');
    text += &columns!(for (name, size) in services;
        "service" => name, "spans" => size.spans, "bytes" => size.bytes);
    if !status.programs.is_empty() {
        text.push('\n');
        text += &columns!(for (name, spans) in status.programs;
            "program" => name, "spans sent" => spans.sent, "not kept" => reasons(&spans.dropped));
    }
    text
}
