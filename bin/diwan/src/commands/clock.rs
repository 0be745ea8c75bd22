//! `diwan clock`: the wall clock that dates, schedules and retention use.

use std::error::Error;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use jiff::Timestamp;

use crate::operator::Node;
use crate::table::table;
use diwan_admin::cluster::{ClockConfirmation, ClockRepair, ClockStatus};

pub(crate) const HELP: &str = "\
Examples:
  diwan clock status     show the time that this node uses, and how far each node's clock is from it
  diwan clock confirm    accept a jump of this node's clock now, instead of after an hour
  diwan clock repair     discard the future times that a wrong clock has left in the logs

Exit codes: 0 success, 1 the node is unreachable or a log was not repaired, 2 invalid command line.";

#[derive(Args)]
pub(crate) struct ClockArguments {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: ClockCommand,
}

#[derive(Subcommand)]
enum ClockCommand {
    /// Show the time that this node uses and the clocks of all nodes
    Status,
    /// Accept a jump of this node's clock. Retention, timers and missed jobs follow the new time at once
    Confirm,
    /// Reset all logs to the current time. Jobs that ran early under a wrong clock will run again
    Repair,
}

pub(crate) fn run(arguments: &ClockArguments) -> Result<ExitCode, Box<dyn Error>> {
    let api = arguments.node.api("/clock", 120_000);
    let is_done = match arguments.command {
        ClockCommand::Status => api.get(&[]).print_and_return(status).map(|_| true)?,
        ClockCommand::Confirm => api
            .post(&["confirm"])
            .print_and_return(confirmed)
            .map(|_| true)?,
        ClockCommand::Repair => api.post(&["repair"]).print_and_return(repaired)?.done,
    };
    Ok(ExitCode::from(u8::from(!is_done)))
}

fn status(status: &ClockStatus) -> String {
    let now = Timestamp::from_millisecond(status.now_ms.cast_signed()).unwrap_or_default();
    let mut text = format!("{now:.0}, clock {}\n", status.state);
    for problem in &status.problems {
        text += &format!("! {problem}\n");
    }
    let row = |node: &str, ahead_ms: Option<i64>| {
        let ahead = ahead_ms.map(|ms| format!("{:+.3} s", ms as f64 / 1e3));
        vec![node.to_owned(), ahead.unwrap_or_else(|| "unknown".into())]
    };
    let mut rows = vec![row("this node", Some(status.ahead_ms))];
    rows.extend(status.peers.iter().map(|it| row(&it.node, it.ahead_ms)));
    text + "\n" + &table(&["NODE", "CLOCK AHEAD"], &rows)
}

fn confirmed(confirmed: &ClockConfirmation) -> String {
    if confirmed.was_held {
        "The node now uses the new time.\n".to_owned()
    } else {
        "This node is not holding back a jump, so nothing was changed.\n".to_owned()
    }
}

fn repaired(repaired: &ClockRepair) -> String {
    if repaired.logs.is_empty() {
        return "No log can be repaired yet. Upgrade and start all nodes first.\n".to_owned();
    }
    let rows = repaired.logs.iter().map(|log| {
        let result = log.error.as_ref().map(|error| format!("failed: {error}"));
        vec![log.log.clone(), result.unwrap_or_else(|| "repaired".into())]
    });
    table(&["LOG", "RESULT"], &rows.collect::<Vec<_>>())
}
