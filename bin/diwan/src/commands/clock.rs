//! `diwan clock`: the wall clock that dates, schedules and retention use.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use diwan_core_terminal::format_table;
use diwan_wire_admin::cluster::{ClockConfirmation, ClockRepair, ClockStatus};
use jiff::Timestamp;

use super::{Result, RunCommand};
use crate::options::{Node, with_default};

#[derive(Args)]
#[command(mut_arg("request_timeout", with_default("2m")))]
pub(super) struct Clock {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Show the time that this node uses and the clocks of all nodes
    Status,
    /// Accept a jump of this node's clock; retention, timers and missed jobs follow immediately
    Confirm,
    /// Reset all logs to the current time; jobs that ran early under a wrong clock will run again
    Repair,
}

impl RunCommand for Clock {
    const ABOUT: &'static str = "Show the nodes' clocks, confirm a jump, or repair a future time";

    fn run(self) -> Result<ExitCode> {
        let api = self.node.api("/clock");
        match self.command {
            Command::Status => api.get(&[]).print(|response| format_status(&response))?,
            Command::Confirm => api
                .post(&["confirm"])
                .print(|response| format_confirmation(&response))?,
            Command::Repair => {
                return Ok(crate::exit_code(
                    api.post(&["repair"]).print_and_return(format_repair)?.done,
                ));
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn format_status(status: &ClockStatus) -> String {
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
    rows.extend(
        status
            .peers
            .iter()
            .map(|peer| row(&peer.node, peer.ahead_ms)),
    );
    text + "\n" + &format_table(&["NODE", "CLOCK AHEAD"], &rows)
}

fn format_confirmation(confirmation: &ClockConfirmation) -> String {
    if confirmation.was_held {
        "The node now uses the new time.\n".to_owned()
    } else {
        "This node is not holding back a jump, so nothing was changed.\n".to_owned()
    }
}

fn format_repair(repair: &ClockRepair) -> String {
    if repair.logs.is_empty() {
        return "No log can be repaired yet. Upgrade and start all nodes first.\n".to_owned();
    }
    let rows = repair.logs.iter().map(|log| {
        let result = log.error.as_ref().map(|error| format!("failed: {error}"));
        vec![log.log.clone(), result.unwrap_or_else(|| "repaired".into())]
    });
    format_table(&["LOG", "RESULT"], &rows.collect::<Vec<_>>())
}
