//! `diwan cluster`: the members of all groups at once.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use diwan_admin::cluster::{ClusterStatus, MembershipQuery, MembershipResult};
use diwan_raft::PeerId;

use crate::operator::{Node, columns};

pub(crate) const HELP: &str = "\
Examples:
  diwan cluster status                 who leads, who answers, who is behind, and how many nodes may fail
  diwan cluster add 10.0.0.2:8701      make a node a member that was started with `diwan server --host 10.0.0.2 --join`
  diwan cluster remove 10.0.0.3:8701   take a node out, whether it runs or not
  diwan cluster replace 10.0.0.3:8701 10.0.0.4:8701
                                       one for another, in one step
  diwan cluster recover --accept-loss  after a majority is lost, or when two clusters conflict: keep this node's data

A new member votes once it has caught up. Each command may be repeated: what is done is not done again. The node of this machine is asked, which
asks the leader of each group. A single group, of JRaft's nodes as well, is what `diwan raft` looks after.

Exit codes: 0 done, 1 not in all groups, 2 command line.";

#[derive(Args)]
pub(crate) struct ClusterArguments {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Subcommand)]
enum ClusterCommand {
    /// Who leads, who answers, who is behind, and how many nodes may fail
    Status,
    /// Make a node a member of all groups
    Add {
        /// As it was started: IP:PORT
        peer: PeerId,
    },
    /// Take a node out of all groups
    Remove {
        /// Its name
        peer: PeerId,
    },
    /// Put a new node in the place of another
    Replace {
        /// The one that goes
        peer: PeerId,
        /// The one that comes, started with --join
        with: PeerId,
    },
    /// Continue with the nodes that respond and share this node's data. Groups that work are left unchanged
    Recover {
        /// Confirm that writes which only the other nodes hold will be lost
        #[arg(long, required = true)]
        accept_loss: bool,
    },
}

/// A new member must catch up with every group.
const CHANGE_TIMEOUT_MS: u64 = 3_600_000;
const STATUS_TIMEOUT_MS: u64 = 60_000;

pub(crate) fn run(arguments: &ClusterArguments) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let (change, peer, with) = match &arguments.command {
        ClusterCommand::Status => {
            arguments
                .node
                .api("/cluster", STATUS_TIMEOUT_MS)
                .get(&[])
                .print(status)?;
            return Ok(ExitCode::SUCCESS);
        }
        ClusterCommand::Recover { .. } => ("recover", None, None),
        ClusterCommand::Add { peer } => ("add", Some(peer), None),
        ClusterCommand::Remove { peer } => ("remove", Some(peer), None),
        ClusterCommand::Replace { peer, with } => ("replace", Some(peer), Some(with)),
    };
    let query = MembershipQuery {
        peer: peer.map(PeerId::to_string),
        with: with.map(PeerId::to_string),
        accept_loss: (change == "recover").then(|| "yes".to_owned()),
    };
    let request = arguments
        .node
        .api("/cluster", CHANGE_TIMEOUT_MS)
        .post(&[change]);
    let result = request.query(&query).print_and_return(changed)?;
    Ok(ExitCode::from(u8::from(!result.done)))
}

fn names(names: &[String]) -> Option<String> {
    (!names.is_empty()).then(|| names.join(" "))
}

fn status(status: ClusterStatus) -> String {
    let mut text = status.verdict + "\n";
    text.extend(
        status
            .troubles
            .iter()
            .map(|problem| format!("! {problem}\n")),
    );
    text.extend(status.cluster_id.map(|id| format!("cluster ID {id}\n")));
    text + "\n"
        + &columns!(for node in &status.nodes;
        "NODE" => node.node, "ANSWERS" => node.alive, "BEHIND" => node.behind,
        "LEADS" => names(&node.leads))
}

fn changed(result: &MembershipResult) -> String {
    let mut text = columns!(for group in &result.groups;
    "GROUP" => group.group, "VOTERS" => names(&group.voters),
    "" => match &group.error {
        Some(why) => format!("not done: {why}"),
        None if group.changed => "done".to_owned(),
        None => "as it was".to_owned(),
    });
    text.extend(result.note.iter().map(|note| format!("{note}\n")));
    text
}
