//! `diwan db move`: moves a database into other shards while clients use it.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_core_terminal::columns;
use diwan_core_terminal::time::{format_duration, format_time, parse_millis};
use diwan_proxy_db::Severity;
use diwan_wire_admin::db::{
    MoveFinished, MovePhase, MovePlan, MoveRequest, MoveStatus, MoveSwitched,
};

use super::Error;
use super::inspect::RunningProxy;
use crate::options::{Node, with_default};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Number of polls between two lines of progress.
const POLLS_PER_LINE: u32 = 40;

#[derive(Args)]
#[command(mut_arg("request_timeout", with_default("15m")))]
pub(super) struct Move {
    #[command(subcommand)]
    action: MoveAction,
    #[command(flatten)]
    proxy: RunningProxy,
}

#[derive(Args)]
struct NewConfig {
    /// The configuration after the move: a file or a directory. The command logs in as its users
    /// with `admin: true`
    #[arg(value_name = "NEW")]
    path: PathBuf,
}

#[derive(Args)]
struct Switch {
    #[command(flatten)]
    new: NewConfig,
    /// Maximum time for which new transactions are held
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_millis)]
    deadline: u64,
    /// Close the sessions whose transactions are still open at half of the deadline
    #[arg(long)]
    kill: bool,
}

#[derive(Subcommand)]
enum MoveAction {
    /// Check the servers and tables, and list the statements that would scatter or be rejected
    Plan(NewConfig),
    /// Start to copy the rows and their changes, or change the settings of the move
    Start {
        #[command(flatten)]
        new: NewConfig,
        /// Maximum number of rows to copy or compare per second [default: 20000]
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        rows_per_second: Option<u64>,
        /// Copy all rows again, after the cause of a stop has been removed
        #[arg(long)]
        copy_again: bool,
    },
    /// Show the progress, the lag and the problems of the move
    Status {
        /// The configuration after the move; with it, problems name their rows
        #[arg(value_name = "NEW")]
        path: Option<PathBuf>,
    },
    /// Compare every row with its copy while writes continue, and wait for the result
    Verify(NewConfig),
    /// Make all proxies use the new tables, and copy later changes back to the old ones
    Switch(Switch),
    /// Make all proxies use the old tables again, with all changes since the switch
    Revert(Switch),
    /// Stop copying, and list the tables that are no longer used
    Finish {
        #[command(flatten)]
        new: NewConfig,
        /// Give up a move whose clients use the old tables
        #[arg(long)]
        cancel: bool,
    },
}

/// Returns a request with the files and the administrators of a configuration.
fn load_request(path: &Path) -> Result<MoveRequest, Error> {
    let (settings, _) = diwan_proxy_db::load_settings(path).map_err(|problems| {
        let errors = problems
            .iter()
            .filter(|problem| problem.severity == Severity::Error);
        errors
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join("\n")
    })?;

    let administrators = settings.users.iter().filter(|user| user.is_admin);
    Ok(MoveRequest {
        logins: administrators
            .map(|user| (user.name.clone(), user.password.clone()))
            .collect(),
        files: settings.file_texts(),
        ..MoveRequest::default()
    })
}

/// Like [`load_request`], for the commands that need only the logins.
fn load_logins(path: &Path) -> Result<MoveRequest, Error> {
    Ok(MoveRequest {
        logins: load_request(path)?.logins,
        ..MoveRequest::default()
    })
}

pub(super) fn run_move_command(arguments: &Move) -> Result<ExitCode, Error> {
    let node = &arguments.proxy.node;
    let post = |verb: &str, request: &MoveRequest| node.api("/move").post(&[verb]).json(request);

    let is_good = match &arguments.action {
        MoveAction::Plan(new) => {
            let plan = post("plan", &load_request(&new.path)?)
                .print_and_return(|plan| format_plan(plan, "`diwan db move start` can start it"))?;
            plan.problems.is_empty()
        }
        MoveAction::Start {
            new,
            rows_per_second,
            copy_again,
        } => {
            let request = MoveRequest {
                rows_per_second_max: *rows_per_second,
                copies_again: *copy_again,
                ..load_request(&new.path)?
            };
            let plan = post("start", &request).print_and_return(|plan| {
                format_plan(
                    plan,
                    "it has started, and `diwan db move status` shows its progress",
                )
            })?;
            plan.problems.is_empty()
        }
        MoveAction::Status { path } => {
            let request = match path {
                Some(path) => post("status", &load_logins(path)?),
                None => node.api("/move").get(&[]),
            };
            is_healthy(&request.print_and_return(format_status)?)
        }
        MoveAction::Verify(new) => verify(node, &load_logins(&new.path)?)?,
        MoveAction::Switch(switch) | MoveAction::Revert(switch) => {
            let request = MoveRequest {
                deadline_ms: switch.deadline,
                kills_sessions: switch.kill,
                ..load_request(&switch.new.path)?
            };
            let (verb, side) = match arguments.action {
                MoveAction::Switch(_) => ("switch", "new"),
                _ => ("revert", "old"),
            };
            post(verb, &request).print(|MoveSwitched { pause_ms }| {
                format!("clients use the {side} tables, after a pause of at most {pause_ms} ms\n")
            })?;
            true
        }
        MoveAction::Finish { new, cancel } => {
            let request = MoveRequest {
                cancels: *cancel,
                ..load_logins(&new.path)?
            };
            post("finish", &request).print(|finished| format_finished(finished, *cancel))?;
            true
        }
    };
    Ok(ExitCode::from(u8::from(!is_good)))
}

fn is_healthy(status: &MoveStatus) -> bool {
    status.problems.is_empty() && status.differences == 0
}

/// Starts a verification and waits for it. Returns whether it has found the sides equal.
fn verify(node: &Node, request: &MoveRequest) -> Result<bool, Error> {
    let post = |verb: &str| node.api("/move").post(&[verb]).json(request).fetch();
    let mut status: MoveStatus = post("verify")?;
    for poll in 1.. {
        if !matches!(status.phase, MovePhase::Verifying | MovePhase::Starting) {
            break;
        }
        if poll % POLLS_PER_LINE == 0 {
            let progress = format_progress(&status);
            match &status.yields_to {
                Some(cause) => eprintln!("{progress}; waiting for {cause}"),
                None => eprintln!("{progress}"),
            }
        }
        std::thread::sleep(POLL_INTERVAL);
        status = post("status")?;
    }

    node.print(&serde_json::json!(status), || format_status(&status));
    Ok(status.phase == MovePhase::Following && status.verified_ms.is_some() && is_healthy(&status))
}

/// Shortens a list of physical tables.
fn format_nodes(nodes: &[String]) -> String {
    match nodes {
        [first, _, .., last] => format!("{first} .. {last} ({})", nodes.len()),
        _ => nodes.join(", "),
    }
}

fn format_plan(plan: &MovePlan, outcome: &str) -> String {
    let mut text = String::new();
    if !plan.tables.is_empty() {
        text += &columns!(for table in &plan.tables;
            "TABLE" => table.name.clone(),
            "ROWS" => table.rows,
            "MIB" => table.bytes.div_ceil(1 << 20),
            "FROM" => format_nodes(&table.from),
            "TO" => format_nodes(&table.to));
    }
    if !plan.statements.is_empty() {
        text += "\n";
        text += &columns!(for statement in &plan.statements;
            "CALLS" => statement.calls,
            "STATEMENT" => statement.shape.clone(),
            "AFTER THE SWITCH" => statement.effect.clone());
    }

    for warning in &plan.warnings {
        text += &format!("warning: {warning}\n");
    }
    for problem in &plan.problems {
        text += &format!("problem: {problem}\n");
    }
    let verdict = if plan.problems.is_empty() {
        format!("has no problem: {outcome}")
    } else {
        "is refused, and nothing has changed".to_owned()
    };
    text + &format!("the move of {} {verdict}\n", plan.database)
}

fn format_progress(status: &MoveStatus) -> String {
    let activity = match status.phase {
        MovePhase::Starting => return "starting".to_owned(),
        MovePhase::Following => return "copying changes".to_owned(),
        MovePhase::Stopped => return "stopped".to_owned(),
        MovePhase::Copying => "copying",
        MovePhase::Verifying => "verifying",
    };

    let done = status.rows_done;
    let total = status.rows_total;
    let mut text = format!("{activity}, {done} of about {total} rows");
    if let Some(seconds) = status.remaining_seconds {
        text += &format!(", about {} left", format_duration(seconds * 1000));
    }
    text
}

fn format_status(status: &MoveStatus) -> String {
    let (in_use, copy) = if status.is_switched {
        ("new", "old")
    } else {
        ("old", "new")
    };
    let mut text = format!(
        "{}: clients use the {in_use} tables, which are copied to the {copy} ones\n",
        status.database
    );
    let mut add_line = |name: &str, value: &str| text += &format!("{name}: {value}\n");

    add_line("state", &format_progress(status));
    if !status.proxy.is_empty() {
        let limit = status.rows_per_second_max;
        add_line(
            "proxy",
            &format!("{}, at most {limit} rows per second", status.proxy),
        );
    }
    if let Some(lag_ms) = status.lag_ms {
        let lag = format_duration(lag_ms);
        let rows = status.pending_rows;
        add_line("lag", &format!("{lag}; deferred rows: {rows}"));
    }
    if let Some(cause) = &status.yields_to {
        add_line("waiting for", cause);
    }

    match (status.verified_ms.map(format_time), status.differences) {
        (Some(time), 0) if !status.problems.is_empty() => add_line("verified", &time),
        (Some(time), 0) => add_line("verified", &format!("{time}, all rows were equal")),
        (Some(time), count) => add_line(
            "verified",
            &format!("{time}; rows that differed and were copied again: {count}. Verify again"),
        ),
        (None, _) if status.phase == MovePhase::Following => add_line("verified", "not yet"),
        (None, _) => {}
    }
    status
        .problems
        .iter()
        .for_each(|problem| add_line("problem", problem));
    status.examples.iter().for_each(|row| add_line("row", row));
    text
}

fn format_finished(finished: MoveFinished, is_cancelled: bool) -> String {
    let mut text = if is_cancelled {
        "-- The move is cancelled.\n".to_owned()
    } else {
        "-- The move is finished. Give each proxy the new files before you next edit them.\n"
            .to_owned()
    };

    text +=
        "-- These tables are no longer used or updated. Drop them when you no longer need them.\n";
    for (database, statement) in finished.unused_tables {
        text += &format!("-- On {database}:\n{statement}\n");
    }
    text
}
