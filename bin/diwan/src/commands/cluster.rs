//! `diwan cluster`: shows and changes the members of all Raft groups together.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use diwan_core_terminal::time::{format_duration, format_time, parse_millis};
use diwan_core_terminal::{columns, progress};
use diwan_node::peer_check::{PeerCheckError, unlisted_voters};
use diwan_storage_raft::PeerId;
use diwan_wire_admin::cluster::{ClusterStatus, MembershipQuery, MembershipResult, TakeoverReport};

use super::{Result, RunCommand};
use crate::options::{Node, with_default};

/// A new member must catch up with every group within this time.
const CHANGE_TIMEOUT_MS: u64 = 3_600_000;

#[derive(Args)]
#[command(mut_arg("request_timeout", with_default("1m")))]
pub(super) struct Cluster {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Show the members, their lag, and how many node failures the cluster tolerates
    Status {
        /// Exit with 1 if the cluster has a problem
        #[arg(long)]
        check: bool,
    },
    /// Add a node to the cluster
    Add {
        #[command(flatten)]
        new: NewNode,
        /// Keep a live copy on the node, outside the quorum and the clients' routes
        #[arg(long)]
        standby: bool,
    },
    /// Remove a node from the cluster, whether it is running or not
    #[command(aliases = ["delete", "rm"])]
    #[command(mut_arg("old", |old| old.value_name("NODE")))]
    Remove(OldNode),
    /// Replace a member with a new node in one step
    Replace {
        #[command(flatten)]
        old: OldNode,
        #[command(flatten)]
        new: NewNode,
    },
    /// Exit with 1 if the running cluster has a voter that is not among the peers of a settings file
    CheckPeers {
        /// Settings file with the peers, the cluster token and the node port's certificate
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// Exit with 0 if no leader can be reached through those peers
        #[arg(long)]
        allow_unreachable: bool,
    },
    /// Continue after the loss of a majority, with the nodes that share this node's data
    Recover {
        /// Confirm that writes which only the other nodes hold will be lost
        #[arg(long, required = true)]
        accept_loss: bool,
    },
    /// On a standby: exchange the standbys and the voters, without losing a write
    Switchover,
    /// On a standby: continue with the standbys after the loss of the main site
    Takeover {
        /// Confirm that writes which have not reached a standby will be lost
        #[arg(long, required = true)]
        accept_loss: bool,
    },
}

#[derive(Args)]
struct OldNode {
    /// Member to remove: IP, or IP:PORT if its port is not 8701
    #[arg(value_parser = parse_node_name)]
    old: PeerId,
    /// Remove the member even if it may have the only good copy of a damaged file
    #[arg(long)]
    accept_loss: bool,
}

#[derive(Args)]
struct NewNode {
    /// Node to add, which was started with --join: IP, or IP:PORT if its port is not 8701
    #[arg(value_parser = parse_node_name)]
    new: PeerId,
    /// Maximum time to wait for the new node to start and respond
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_millis)]
    wait: u64,
}

fn parse_node_name(text: &str) -> std::result::Result<PeerId, <PeerId as std::str::FromStr>::Err> {
    if text.contains(':') && !text.ends_with(']') {
        text.parse()
    } else {
        format!("{text}:8701").parse()
    }
}

impl RunCommand for Cluster {
    const ABOUT: &'static str = "Show the health of the cluster, and add or remove nodes";

    fn run(mut self) -> Result<ExitCode> {
        // All commands except `status` and `check-peers` are membership changes with an old node, a
        // new node, both or none.
        let (change, old, new) = match self.command {
            Command::Status { check } => {
                let request = self.node.api("/cluster").get(&[]);
                let is_healthy = request
                    .print_and_return(format_status)?
                    .problems()
                    .is_empty();
                return Ok(crate::exit_code(is_healthy || !check));
            }
            Command::CheckPeers {
                config,
                allow_unreachable,
            } => return check_peers(&config, allow_unreachable),
            Command::Recover { .. } => ("recover", None, None),
            Command::Switchover => ("switchover", None, None),
            Command::Takeover { .. } => ("takeover", None, None),
            Command::Add { new, standby } if standby => ("add-standby", None, Some(new)),
            Command::Add { new, .. } => ("add", None, Some(new)),
            Command::Remove(old) => ("remove", Some(old), None),
            Command::Replace { old, new } => ("replace", Some(old), Some(new)),
        };

        // `recover` and `takeover` cannot be parsed without `--accept-loss`.
        let accepts_loss = matches!(change, "recover" | "takeover")
            || old.as_ref().is_some_and(|old| old.accept_loss);
        let wait_ms = new.as_ref().map(|new| new.wait);
        // The API takes the first node as `peer`. Only `replace` has a second one, `with`.
        let peers = old
            .map(|old| old.old)
            .into_iter()
            .chain(new.map(|new| new.new));
        let mut peers = peers.map(|peer| peer.to_string());
        let query = MembershipQuery {
            peer: peers.next(),
            with: peers.next(),
            accept_loss: accepts_loss.then(|| "yes".to_owned()),
            wait_ms,
        };

        self.node.request_timeout = self.node.request_timeout.max(CHANGE_TIMEOUT_MS);
        let spinner = progress::start_elapsed_timer("Changing the members:");
        let request = self.node.api("/cluster").post(&[change]);
        let response: serde_json::Value = request.query(&query).fetch()?;
        drop(spinner);

        let result: MembershipResult = crate::api::decode_response(response.clone())?;
        self.node.print(&response, || format_change(&result));
        Ok(crate::exit_code(result.done))
    }
}

fn check_peers(config: &Path, allow_unreachable: bool) -> Result<ExitCode> {
    let voters = match crate::block_on(unlisted_voters(config))? {
        Err(error @ PeerCheckError::Unavailable(_)) if allow_unreachable => {
            println!("Not checked: {error}");
            return Ok(ExitCode::SUCCESS);
        }
        result => result?,
    };

    if voters.is_empty() {
        println!("The peers include every voter.");
    }
    for voter in &voters {
        println!("{voter} is still a voter; first run `diwan cluster remove {voter}`");
    }
    Ok(crate::exit_code(voters.is_empty()))
}

fn join_names(names: &[String]) -> Option<String> {
    (!names.is_empty()).then(|| names.join(" "))
}

fn format_status(status: &ClusterStatus) -> String {
    let mut text = format!("{}\n", status.verdict);
    text.extend(
        status
            .troubles
            .iter()
            .map(|problem| format!("! {problem}\n")),
    );
    text.extend(
        status
            .cluster_id
            .iter()
            .map(|id| format!("cluster ID {id}\n")),
    );
    text += &super::backup::describe_status(status);

    text += "\n";
    text += &columns!(for node in &status.nodes;
        "NODE" => node.node, "ALIVE" => node.alive, "LAG" => node.behind,
        "LEADER OF" => join_names(&node.leads));
    if let Some(standbys) = &status.standbys {
        text += "\n";
        text += &columns!(for standby in standbys;
            "STANDBY" => standby.node, "ALIVE" => standby.alive,
            "LAG" => standby.lag_ms.map(format_duration), "ZONE" => standby.zone);
    }
    if let Some(zones) = &status.zones {
        text += "\n";
        text += &columns!(for zone in zones;
            "ZONE" => zone.zone, "MAY FAIL" => zone.may_fail, "PREFERRED" => zone.preferred,
            "NODES" => join_names(&zone.nodes));
    }
    text
}

fn format_change(result: &MembershipResult) -> String {
    let mut text = columns!(for group in &result.groups;
    "GROUP" => group.group, "VOTERS" => join_names(&group.voters),
    "RESULT" => match &group.error {
        Some(reason) => format!("failed: {reason}"),
        None if group.changed => "changed".to_owned(),
        None => "unchanged".to_owned(),
    });
    text.extend(result.note.iter().map(|note| format!("{note}\n")));
    text.extend(result.takeover.iter().map(format_takeover));
    text
}

fn format_takeover(report: &TakeoverReport) -> String {
    let mut text = match report.complete_until_ms {
        Some(time_ms) => format!(
            "\nThis site has every write that was acknowledged before {}. Later ones may be lost.\n",
            format_time(time_ms)
        ),
        None => "\nNo standby had a complete copy, so any write may be lost.\n".to_owned(),
    };

    for (title, items) in [
        ("Transactions", &report.transactions),
        ("Sagas", &report.sagas),
    ] {
        text += &format!("\n{title} to reconcile: {}\n", items.len());
        if !items.is_empty() {
            text += &columns!(for item in items;
                "ID" => item.id, "NAME" => item.name, "STATUS" => item.status,
                "STARTED" => format_time(item.started_ms));
        }
    }

    text.extend(
        report
            .warnings
            .iter()
            .map(|warning| format!("! {warning}\n")),
    );
    text
}
