//! `diwan trace status`: shows the status of the trace stores.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use diwan_core_terminal::{columns, format_count};
use diwan_wire_admin::observe::ObserveStatus;

use crate::api::Api;
use crate::commands::{Result, RunCommand};
use crate::options::Node;

// `diwan observe status` is the released spelling of `diwan trace status`.
#[derive(Args)]
pub(in crate::commands) struct Observe {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Show how many spans were received, dropped and stored
    Status,
}

impl RunCommand for Observe {
    const ABOUT: &'static str = "Show the ingestion and disk usage of the trace store";

    fn run(self) -> Result<ExitCode> {
        let Command::Status = self.command;
        print_status(self.node.api("/observe/v1"))?;
        Ok(ExitCode::SUCCESS)
    }
}

pub(super) fn print_status(api: Api<'_>) -> Result {
    api.get(&["status"]).print(format_status)
}

/// Formats counts as `busy 3, disk 0`.
fn format_drop_reasons(dropped: &BTreeMap<String, u64>) -> String {
    let reasons = dropped
        .iter()
        .map(|(name, spans)| format!("{name} {spans}"));
    reasons.collect::<Vec<_>>().join(", ")
}

fn format_status(status: ObserveStatus) -> String {
    let nodes = format_count(status.nodes, "node");
    let kept = status.kept;
    let stored = status.stored;
    let dropped = format_drop_reasons(&status.dropped);
    let truncated = status.shortened;
    let corrupt = status.damaged;
    let mut text = format!(
        "Stored on {nodes}: {} spans, {} bytes, {} files\nSince the start: {stored} spans stored, \
         {truncated} strings truncated, {corrupt} corrupt blocks\nDropped spans: {dropped}\n\n",
        kept.spans, kept.bytes, kept.segments,
    );
    text += &columns!(for (name, counts) in status.received;
        "PROTOCOL" => name, "REQUESTS" => counts.requests, "MALFORMED" => counts.malformed);

    let mut services = Vec::from_iter(status.services);
    services.sort_by_key(|(_, size)| std::cmp::Reverse(size.bytes));
    text.push('\n');
    text += &columns!(for (name, size) in services;
        "SERVICE" => name, "SPANS" => size.spans, "BYTES" => size.bytes);

    if !status.programs.is_empty() {
        text.push('\n');
        text += &columns!(for (name, spans) in status.programs;
            "APPLICATION" => name, "SPANS SENT" => spans.sent, "DROPPED" => format_drop_reasons(&spans.dropped));
    }
    text
}
