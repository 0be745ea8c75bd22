//! `diwan raft`: operates a single Raft group. It uses JRaft's command-line protocol, so it also
//! works with JRaft nodes.

mod status;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_app_admin_client::Address;
use diwan_core_terminal::time::parse_millis;
use diwan_core_terminal::{columns, format_table};
use diwan_node::raft_client::{Members, RaftClient};
use diwan_node::raft_operation::{MemberResponse, Operation, RESET_WARNING};
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::CliClient;
use diwan_wire_admin::logs::RaftGroup;
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::{Result, RunCommand};
use crate::options::{Node, parse_admin_address};

#[derive(Args)]
pub(super) struct Raft {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: RaftCommand,
}

#[derive(Args)]
#[command(next_display_order = 100)]
struct Target {
    /// Members to contact directly instead of through --admin; one that knows the leader is enough
    #[arg(long = "peers", alias = "addr", value_name = "PEER,..", global = true)]
    #[arg(value_delimiter = ',')]
    members: Vec<PeerId>,
    /// Admin APIs of one or more nodes: HOST, HOST:PORT or a URL
    #[arg(long, value_name = "ADDRESS,..", value_delimiter = ',', global = true)]
    #[arg(default_value = "127.0.0.1:8790", value_parser = parse_admin_address)]
    admin: Vec<Address>,
    /// Name of the Raft group
    #[arg(long, default_value = "system", global = true)]
    group: String,
    /// Maximum time to wait for each response; a new member must catch up within it
    #[arg(long, alias = "timeout-ms", value_name = "DURATION", global = true)]
    #[arg(default_value = "30s", value_parser = parse_millis)]
    request_timeout: u64,
    /// Settings file of a node; needed if the cluster uses a token or TLS
    #[arg(long, value_name = "FILE", global = true)]
    config: Option<PathBuf>,
    /// Print JSON instead of text
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum RaftCommand {
    /// Show the term, the indexes and the lag of each follower
    Status,
    /// List the voters and learners
    Peers {
        /// List only the members that respond to the leader
        #[arg(long)]
        alive: bool,
    },
    /// Add a voter to this group once it has caught up; `diwan cluster add` covers all groups
    AddPeer {
        /// Node to add, as IP:PORT
        peer: PeerId,
    },
    /// Remove a voter from this group; if it is the leader, another member takes over
    RemovePeer {
        /// Voter to remove, as IP:PORT
        peer: PeerId,
    },
    /// Replace the set of voters in one step
    ChangePeers {
        /// New voters, each as IP:PORT
        #[arg(value_delimiter = ',', required = true, value_name = "PEER,..")]
        voters: Vec<PeerId>,
    },
    /// Force a new set of voters on a group that has permanently lost its majority
    ResetPeers {
        /// New voters, each as IP:PORT
        #[arg(value_delimiter = ',', required = true, value_name = "PEER,..")]
        voters: Vec<PeerId>,
        /// Surviving member that receives the command
        #[arg(long, value_name = "PEER")]
        at: PeerId,
        /// Confirm that writes which only the lost members hold will be lost
        #[arg(long)]
        accept_loss: bool,
    },
    /// Transfer the leadership to another voter
    TransferLeader {
        /// New leader; the default is the voter with the longest log
        peer: Option<PeerId>,
    },
    /// Take a snapshot now
    Snapshot {
        /// Member that takes the snapshot; the default is the leader
        #[arg(long, value_name = "PEER")]
        at: Option<PeerId>,
    },
    /// Manage learners, which replicate the log but do not vote
    #[command(subcommand)]
    Learners(LearnersCommand),
}

#[derive(Subcommand)]
enum LearnersCommand {
    /// List the learners
    List,
    /// Add learners
    Add(Learners),
    /// Remove learners
    #[command(aliases = ["delete", "rm"])]
    Remove(Learners),
    /// Replace the set of learners
    Reset(Learners),
    /// Turn a learner into a voter
    Promote {
        /// Learner, as IP:PORT
        peer: PeerId,
    },
}

#[derive(Args)]
struct Learners {
    /// Learners, each as IP:PORT
    #[arg(value_delimiter = ',', required = true, value_name = "PEER,..")]
    learners: Vec<PeerId>,
}

/// The result of a command in both output formats.
struct CommandOutput {
    json: Value,
    text: String,
}

impl CommandOutput {
    fn done(text: String) -> Self {
        Self {
            json: json!({ "done": text.trim_end() }),
            text,
        }
    }
}

impl RunCommand for Raft {
    const ABOUT: &'static str =
        "Operate a single Raft group of Diwan or JRaft: members, leader, snapshots";

    fn run(self) -> Result<ExitCode> {
        let is_json = self.target.json;
        let outcome = match self.command {
            RaftCommand::Status if self.target.members.is_empty() => local_status(&self.target)?,
            _ => crate::block_on(execute_command(self))??,
        };
        if is_json {
            println!("{:#}", outcome.json)
        } else {
            print!("{}", outcome.text)
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Connects to the group and runs one `diwan raft` command.
async fn execute_command(arguments: Raft) -> Result<CommandOutput> {
    let Raft { target, command } = arguments;
    let security = target
        .config
        .as_deref()
        .map(diwan_node::security)
        .transpose()?
        .unwrap_or_default();
    let group = target.group;
    let timeout = Duration::from_millis(target.request_timeout);
    let client = CliClient::new(timeout, security.token, security.tls.as_ref())?;
    let mut client = RaftClient::new(
        client,
        group.clone(),
        target.members,
        &target.admin,
        timeout,
    );

    // Membership changes share the request to the leader at the end. Other commands return early.
    let change = match command {
        RaftCommand::Status => return list_members(&mut client, &group, false).await,
        RaftCommand::Peers { alive } => return list_members(&mut client, &group, alive).await,
        RaftCommand::AddPeer { peer } => Operation::AddPeer(peer),
        RaftCommand::RemovePeer { peer } => Operation::RemovePeer(peer),
        RaftCommand::ChangePeers { voters } => Operation::ChangePeers(voters),
        RaftCommand::ResetPeers {
            voters,
            at,
            accept_loss,
        } => {
            if !accept_loss {
                return Err(format!("{RESET_WARNING} Add --accept-loss to confirm.").into());
            }
            let names = Vec::from_iter(voters.iter().map(PeerId::to_string)).join(",");
            client.at(&at, &Operation::ResetPeers(voters)).await?;
            return Ok(CommandOutput::done(format!(
                "{at} now uses these voters for group {group}: {names}\n"
            )));
        }
        RaftCommand::TransferLeader { peer } => {
            let (old_leader, new_leader) = client.transfer(peer).await?;
            return Ok(CommandOutput::done(if old_leader == new_leader {
                format!("{new_leader} is already the leader\n")
            } else {
                format!("leader: {old_leader} -> {new_leader}\n")
            }));
        }
        RaftCommand::Snapshot { at } => {
            let at = match at {
                Some(at) => at,
                None => client.leader().await?,
            };
            client.at(&at, &Operation::Snapshot).await?;
            return Ok(CommandOutput::done(format!(
                "{at} took a snapshot of group {group}\n"
            )));
        }
        RaftCommand::Learners(command) => match command {
            LearnersCommand::Add(arguments) => Operation::AddLearners(arguments.learners),
            LearnersCommand::Remove(arguments) => Operation::RemoveLearners(arguments.learners),
            LearnersCommand::Reset(arguments) => Operation::ResetLearners(arguments.learners),
            LearnersCommand::Promote { peer } => {
                return Ok(change_outcome(client.promote(peer).await?));
            }
            LearnersCommand::List => {
                let learners = client.members(false).await?.learners;
                let text = if learners.is_empty() {
                    format!("group {group} has no learners\n")
                } else {
                    columns!(for learner in &learners; "LEARNER" => learner)
                };
                let json = json!({ "learners": learners });
                return Ok(CommandOutput { json, text });
            }
        },
    };

    Ok(change_outcome(client.at_leader(&change).await?.1))
}

/// Shows the group as the local nodes see it.
fn local_status(target: &Target) -> Result<CommandOutput> {
    let mut responses = Vec::new();
    let mut views = Vec::new();
    for admin in target.admin.iter().cloned() {
        let node = Node {
            admin,
            json: false,
            request_timeout: target.request_timeout,
        };
        let response: Value = node.api("/raft").get(&[&target.group]).fetch()?;
        views.push(RaftGroup::deserialize(&response)?);
        responses.push(response);
    }

    Ok(CommandOutput {
        text: status::format_status(&target.group, &views),
        json: responses.into(),
    })
}

async fn list_members(
    client: &mut RaftClient,
    group: &str,
    only_alive: bool,
) -> Result<CommandOutput> {
    let Members {
        leader,
        voters,
        learners,
    } = client.members(false).await?;
    let leader = leader.to_string();
    let live = client.members(true).await?;

    let voters = voters
        .iter()
        .map(|peer| (peer, if *peer == leader { "leader" } else { "voter" }));
    let members: Vec<_> = voters
        .chain(learners.iter().map(|peer| (peer, "learner")))
        .map(|(peer, role)| {
            (
                peer,
                role,
                live.voters.contains(peer) || live.learners.contains(peer),
            )
        })
        .filter(|&(.., is_alive)| is_alive || !only_alive)
        .collect();

    let table = columns!(for member in &members; "PEER" => member.0, "ROLE" => member.1, "ALIVE" => member.2);
    let members = members
        .iter()
        .map(|(peer, role, alive)| json!({ "peer": peer, "as": role, "alive": alive }));
    Ok(CommandOutput {
        text: format!("group {group}, leader {leader}\n\n{table}"),
        json: json!({ "group": group, "leader": leader, "members": Vec::from_iter(members) }),
    })
}

fn change_outcome(response: MemberResponse) -> CommandOutput {
    let MemberResponse::Changed {
        what,
        before,
        after,
    } = response
    else {
        return CommandOutput::done("done\n".to_owned());
    };
    CommandOutput {
        text: describe_change(what, &before, &after),
        json: json!({ "what": what, "before": before, "after": after }),
    }
}

fn describe_change(what: &str, before: &[String], after: &[String]) -> String {
    let mut names: Vec<&String> = before.iter().collect();
    names.extend(after.iter().filter(|name| !before.contains(name)));
    let rows: Vec<Vec<String>> = names
        .into_iter()
        .map(|name| {
            let change = match (before.contains(name), after.contains(name)) {
                (true, true) => "",
                (false, _) => "added",
                (true, false) => "removed",
            };
            vec![name.clone(), change.to_owned()]
        })
        .collect();

    if rows.is_empty() {
        format!("{what}: none\n")
    } else {
        format_table(&[&what.to_uppercase(), "CHANGE"], &rows)
    }
}
