//! `diwan log`: the logs that an engine keeps for a node, as an operator sees them.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_admin::logs::ExternalLogList;
use diwan_external::Copied;
use diwan_node::log_copy::copy;
use diwan_raft::PeerId;

use crate::operator::{Node, columns};

pub(crate) const HELP: &str = "\
Examples:
  diwan log status              who owns each log, how far this node is, block sizes, snapshots
  diwan log snapshot tx         take a snapshot of a log now; at its owner
  diwan log copy etcd://db1:2379/diwan 'postgres://diwan@db2/diwan'
                                to another engine: stop all nodes, copy, start them with the other --log
  diwan log copy /var/lib/diwan etcd://db1:2379/diwan
                                from a node's own disk; of a cluster, a majority of its nodes' disks: DIR,DIR
  diwan log copy etcd://db1:2379/diwan /var/lib/diwan --as 10.0.0.1:8701
                                to the disk of a node, which is then the only member; others join it

Status and snapshot are for a node that was started with --log etcd://... or --log postgres://... (see docs/log.md). A node that
keeps its logs itself is looked after with `diwan raft`.

Exit codes: 0 done, 1 refused or not answered, 2 command line.";

#[derive(Args)]
pub(crate) struct LogArguments {
    #[command(flatten)]
    node: Node,
    /// Wait for the answer for so long
    #[arg(long, default_value_t = 10_000, global = true)]
    timeout_ms: u64,
    #[command(subcommand)]
    command: LogCommand,
}

#[derive(Subcommand)]
enum LogCommand {
    /// How the logs stand
    Status,
    /// Copy the logs of nodes that have been stopped elsewhere, and read them back from there
    Copy {
        /// Where they are: an engine, or the data directory of a node that keeps them itself (of several nodes: DIR,DIR)
        from: String,
        /// Where they are to be: an engine, or a node's data directory
        to: String,
        /// The node whose data directory it is to be
        #[arg(long = "as", value_name = "IP:PORT")]
        node: Option<PeerId>,
        /// Which; all that a node has, if none is named
        logs: Vec<String>,
    },
    /// Take a snapshot of a log as soon as it can be done
    Snapshot {
        /// The log
        log: String,
    },
}

pub(crate) fn run(arguments: &LogArguments) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let api = arguments.node.api("/log", arguments.timeout_ms);
    match &arguments.command {
        LogCommand::Status => api.get(&[]).print(status)?,
        LogCommand::Snapshot { log } => api.post(&[log, "snapshot"]).confirm("asked for")?,
        LogCommand::Copy {
            from,
            to,
            node,
            logs,
        } => {
            let timeout = Duration::from_millis(arguments.timeout_ms);
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            runtime.block_on(copy(from, to, node.as_ref(), logs, timeout, report))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn report(log: &str, copied: Option<&Copied>) {
    let Some(copied) = copied else {
        return println!("{log}: there is no such log");
    };
    println!(
        "{log}: up to command {}, {} blocks behind the snapshot, {} bytes, digest {:08x} on both sides",
        copied.index, copied.blocks, copied.bytes, copied.digest
    );
}

fn status(list: ExternalLogList) -> String {
    let mut text = list.engine + "\n";
    text += &columns!(for log in &list.logs;
        "LOG" => log.log, "OWNER" => log.owner, "TERM" => log.term, "NEXT" => log.next,
        "LAG" => log.lag, "INDEX" => log.index, "CMD/BLOCK" => log.commands_per_block,
        "B/BLOCK" => log.bytes_per_block, "SNAPSHOT" => log.snapshot.as_ref().map(|it| it.bytes),
        "SINCE" => log.since_snapshot_bytes, "WAITING" => log.waiting);
    for log in &list.logs {
        let (name, version, program) = (&log.log, log.version, log.program_version);
        if log.no_space {
            text += &format!("{name}: the engine has no space: nothing is written until it has\n");
        }
        if version != program {
            text += &format!(
                "{name}: commands are of version {version} until all members know {program}\n"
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
