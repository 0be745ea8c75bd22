//! `diwan log`: the logs in an external log store (etcd or PostgreSQL), and a node's log level.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_core_terminal::{columns, progress};
use diwan_node::log_copy::copy;
use diwan_storage_external_runtime::Copied;
use diwan_storage_raft::PeerId;
use diwan_wire_admin::logs::ExternalLogList;
use diwan_wire_admin::node::{LogLevel, LogLevelQuery};

use super::{Result, RunCommand};
use crate::options::Node;

#[derive(Args)]
pub(super) struct Log {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Show the status of each log
    #[command(alias = "list")]
    Status,
    /// Copy the logs of stopped nodes to another store, and verify the copy
    Copy {
        /// Source: the URL of a log store, or the data directories of a majority as DIR,DIR
        from: String,
        /// Destination: the URL of a log store, or a data directory
        to: String,
        /// Name of the node that will own the destination directory
        #[arg(long = "as", value_name = "IP:PORT")]
        node: Option<PeerId>,
        /// Logs to copy; the default is all logs
        logs: Vec<String>,
    },
    /// Request a snapshot of a log from its owner
    Snapshot {
        /// Name of the log, as `format_status` lists it
        log: String,
    },
    /// Show the node's log filter, or change it until the node restarts
    Level {
        /// A level, or levels by target as in info,diwan_service_job=debug
        filter: Option<String>,
    },
}

impl RunCommand for Log {
    const ABOUT: &'static str = "Manage logs in etcd or PostgreSQL, or change a node's log level";

    fn run(self) -> Result<ExitCode> {
        let api = self.node.api("/log");
        match self.command {
            Command::Status => api.get(&[]).print(format_status)?,
            Command::Snapshot { log } => {
                let line = format!("Requested a snapshot of log {log}.");
                api.post(&[&log, "snapshot"]).print_confirmation(line)?;
            }
            Command::Level { filter } => {
                let api = self.node.api("/log-level");
                let request = match filter {
                    Some(filter) => api.put(&[]).query(&LogLevelQuery { filter }),
                    None => api.get(&[]),
                };
                request.print(|level: LogLevel| level.filter + "\n")?;
            }
            Command::Copy {
                from,
                to,
                node,
                logs,
            } => {
                let timeout = Duration::from_millis(self.node.request_timeout);
                let bar = progress::start_elapsed_timer("Copying the logs:");
                let report = |log: &str, copied: Option<&Copied>| {
                    bar.suspend(|| print_copy_result(log, copied))
                };
                crate::block_on(copy(&from, &to, node.as_ref(), &logs, timeout, report))??;
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn print_copy_result(log: &str, copied: Option<&Copied>) {
    let Some(copied) = copied else {
        return println!("{log}: the source has no such log");
    };
    println!(
        "{log}: copied up to command {}, {} blocks after the snapshot, {} bytes, digest {:08x} on both sides",
        copied.index, copied.blocks, copied.bytes, copied.digest
    );
}

fn format_status(list: ExternalLogList) -> String {
    let mut text = list.engine + "\n";
    text += &columns!(for log in &list.logs;
        "LOG" => log.log, "OWNER" => log.owner, "TERM" => log.term, "NEXT" => log.next,
        "LAG" => log.lag, "INDEX" => log.index, "CMD/BLOCK" => log.commands_per_block,
        "B/BLOCK" => log.bytes_per_block, "SNAPSHOT" => log.snapshot.as_ref().map(|snapshot| snapshot.bytes),
        "SINCE" => log.since_snapshot_bytes, "WAITING" => log.waiting);

    for log in &list.logs {
        let name = &log.log;
        let version = log.version;
        let program = log.program_version;
        if log.no_space {
            text +=
                &format!("{name}: the log store is full; writes fail until it has free space\n");
        }
        if version != program {
            text += &format!(
                "{name}: commands use version {version} until all members support {program}\n"
            );
        }
        text.extend(
            log.trouble
                .iter()
                .map(|error| format!("{name}: last error: {error}\n")),
        );
    }

    text
}
