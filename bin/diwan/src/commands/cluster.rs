//! `diwan cluster`: the members of all groups at once.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_raft::PeerId;
use hyper::Method;
use serde_json::Value;

use crate::operator::{self, Node, cell, cells, encoded, list};
use crate::table::table;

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

/// Ten groups, each of which a new member has to catch up with.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(3600);
const STATUS_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn run(arguments: &ClusterArguments) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let change = |path: &str| {
        let method = Method::POST;
        let body = String::new();
        operator::ask(&arguments.node, CHANGE_TIMEOUT, method, path, body, changed)
    };
    let name = |peer: &PeerId| encoded(&peer.to_string()).to_string();
    let answer = match &arguments.command {
        ClusterCommand::Status => {
            let answer = operator::ask(
                &arguments.node,
                STATUS_TIMEOUT,
                Method::GET,
                "/cluster",
                String::new(),
                status,
            );
            return answer.map(|_| ExitCode::SUCCESS);
        }
        ClusterCommand::Recover { .. } => change("/cluster/recover?accept_loss=yes")?,
        ClusterCommand::Add { peer } => change(&format!("/cluster/add?peer={}", name(peer)))?,
        ClusterCommand::Remove { peer } => change(&format!("/cluster/remove?peer={}", name(peer)))?,
        ClusterCommand::Replace { peer, with } => {
            let (peer, with) = (name(peer), name(with));
            change(&format!("/cluster/replace?peer={peer}&with={with}"))?
        }
    };
    Ok(match answer["done"] == true {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    })
}

fn names(value: &Value) -> String {
    let names: Vec<String> = list(value).iter().map(cell).collect();
    match names.is_empty() {
        true => "-".to_owned(),
        false => names.join(" "),
    }
}

fn status(answer: &Value) -> String {
    let nodes = list(&answer["nodes"]).iter().map(|node| {
        let mut row = cells(node, &["node", "alive", "behind"]);
        row.push(names(&node["leads"]));
        row
    });
    let nodes: Vec<Vec<String>> = nodes.collect();
    let mut text = format!("{}\n", cell(&answer["verdict"]));
    for trouble in list(&answer["troubles"]) {
        text += &format!("! {}\n", cell(trouble));
    }
    if let Some(id) = answer["cluster_id"].as_str() {
        text += &format!("cluster ID {id}\n");
    }
    text + "\n" + &table(&["NODE", "ANSWERS", "BEHIND", "LEADS"], &nodes)
}

fn changed(answer: &Value) -> String {
    let groups = list(&answer["groups"]).iter().map(|group| {
        let outcome = match (group["error"].as_str(), group["changed"] == true) {
            (Some(why), _) => format!("not done: {why}"),
            (None, true) => "done".to_owned(),
            (None, false) => "as it was".to_owned(),
        };
        vec![cell(&group["group"]), names(&group["voters"]), outcome]
    });
    let note = answer["note"].as_str().map(|note| format!("{note}\n"));
    table(&["GROUP", "VOTERS", ""], &groups.collect::<Vec<_>>()) + &note.unwrap_or_default()
}
