//! `diwan raft`: what an operator does with a group. It speaks the messages of JRaft's command-line service, so that it works
//! with JRaft's nodes as well.

mod status;

use std::error::Error;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_admin::logs::RaftGroup;
use diwan_node::raft_client::{Members, RaftClient};
use diwan_node::raft_operation::{MemberResponse, Operation, RESET_WARNING};
use diwan_raft::PeerId;
use diwan_runtime::CliClient;
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::operator::{Node, columns};
use crate::table::table;

pub(crate) const HELP: &str = "\
Examples:
  diwan raft status                                    the node of this machine, through its administration
  diwan raft status --admin 127.0.0.1:8790,127.0.0.1:8791
  diwan raft peers --peers 10.0.0.1:8701,10.0.0.2:8701
  diwan raft add-peer 10.0.0.4:8701
  diwan raft transfer-leader 10.0.0.2:8701
  diwan raft learners add 10.0.0.5:8701
  diwan raft learners promote 10.0.0.5:8701
  diwan raft peers --config /etc/diwan.toml            where the nodes have a cluster token or speak TLS

--peers names some members, of which the first that knows the leader is enough; without it the node of this machine is
asked (--admin). All but `status` of a single node speak JRaft's own command-line protocol: --peers may name JRaft's nodes.

Exit codes: 0 done, 1 refused or not answered, 2 command line.";

#[derive(Args)]
pub(crate) struct RaftArguments {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: RaftCommand,
}

/// Whom to ask.
#[derive(Args)]
struct Target {
    /// Members of the group, some or all
    #[arg(
        long = "peers",
        visible_alias = "addr",
        value_name = "PEER,..",
        value_delimiter = ',',
        global = true
    )]
    members: Vec<PeerId>,
    /// Administration of nodes on this machine
    #[arg(
        long,
        value_name = "IP:PORT,..",
        value_delimiter = ',',
        default_value = "127.0.0.1:8790",
        global = true
    )]
    admin: Vec<SocketAddr>,
    /// The group
    #[arg(long, default_value = "system", global = true)]
    group: String,
    /// Wait for each answer for so long; a new member has to catch up within it
    #[arg(long, default_value_t = 30_000, global = true)]
    timeout_ms: u64,
    /// A node's TOML file: its [cluster] and [tls] are needed where nodes have a token or speak TLS
    #[arg(long, value_name = "FILE", global = true)]
    config: Option<PathBuf>,
    /// Print the outcome in JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum RaftCommand {
    /// Where the group stands: terms, indexes, and how far each follower is behind
    Status,
    /// Who votes and who only listens
    Peers {
        /// Only those that answer the leader
        #[arg(long)]
        alive: bool,
    },
    /// Make a node a voter, once it has caught up
    AddPeer { peer: PeerId },
    /// Take a voter out of the group; if it leads, another takes over
    RemovePeer { peer: PeerId },
    /// Make these the voters, in one step
    ChangePeers {
        #[arg(value_delimiter = ',', required = true, value_name = "PEER,..")]
        voters: Vec<PeerId>,
    },
    /// Force members on a group whose majority is lost for good
    ResetPeers {
        #[arg(value_delimiter = ',', required = true, value_name = "PEER,..")]
        voters: Vec<PeerId>,
        /// The survivor that is told
        #[arg(long, value_name = "PEER")]
        at: PeerId,
        /// Yes, the majority is lost, and what only it held may be lost
        #[arg(long)]
        accept_loss: bool,
    },
    /// Hand leadership on
    TransferLeader {
        /// To whom; to the one that has most if left out
        peer: Option<PeerId>,
    },
    /// Take a snapshot now
    Snapshot {
        /// Of this member; of the leader if left out
        #[arg(long, value_name = "PEER")]
        at: Option<PeerId>,
    },
    /// Members that receive the log and do not vote
    #[command(subcommand)]
    Learners(LearnersCommand),
}

#[derive(Subcommand)]
enum LearnersCommand {
    /// List them
    List,
    /// Add some
    Add(Learners),
    /// Remove some
    Remove(Learners),
    /// Make these the learners
    Reset(Learners),
    /// Make a learner a voter
    Promote { peer: PeerId },
}

#[derive(Args)]
struct Learners {
    #[arg(value_delimiter = ',', required = true, value_name = "PEER,..")]
    learners: Vec<PeerId>,
}

/// What came of a command, for programs and for people.
struct Outcome {
    json: Value,
    text: String,
}

impl Outcome {
    fn done(text: String) -> Self {
        Self {
            json: json!({ "done": text.trim_end() }),
            text,
        }
    }
}

pub(crate) fn run(arguments: RaftArguments) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let is_json = arguments.target.json;
    let outcome = match arguments.command {
        RaftCommand::Status if arguments.target.members.is_empty() => {
            local_status(&arguments.target)?
        }
        _ => runtime.block_on(execute(arguments))?,
    };
    if is_json {
        println!("{:#}", outcome.json)
    } else {
        print!("{}", outcome.text)
    }
    Ok(ExitCode::SUCCESS)
}

async fn execute(arguments: RaftArguments) -> Result<Outcome, Box<dyn Error>> {
    let RaftArguments { target, command } = arguments;
    let security = target.config.as_deref().map(diwan_node::security);
    let security = security.transpose()?.unwrap_or_default();
    let (group, timeout) = (target.group, Duration::from_millis(target.timeout_ms));
    let client = CliClient::new(timeout, security.token, security.tls.as_ref())?;
    let mut client = RaftClient::new(
        client,
        group.clone(),
        target.members,
        &target.admin,
        timeout,
    );
    let change = match command {
        RaftCommand::Status => return members(&mut client, &group, false).await,
        RaftCommand::Peers { alive } => return members(&mut client, &group, alive).await,
        RaftCommand::AddPeer { peer } => Operation::AddPeer(peer),
        RaftCommand::RemovePeer { peer } => Operation::RemovePeer(peer),
        RaftCommand::ChangePeers { voters } => Operation::ChangePeers(voters),
        RaftCommand::ResetPeers {
            voters,
            at,
            accept_loss,
        } => {
            if !accept_loss {
                return Err(format!("{RESET_WARNING} Say --accept-loss.").into());
            }
            let names = Vec::from_iter(voters.iter().map(PeerId::to_string)).join(",");
            client.at(&at, &Operation::ResetPeers(voters)).await?;
            return Ok(Outcome::done(format!(
                "{at} takes for the peers of {group}: {names}\n"
            )));
        }
        RaftCommand::TransferLeader { peer } => {
            let (before, now) = client.transfer(peer).await?;
            return Ok(Outcome::done(if before == now {
                format!("{now} leads already\n")
            } else {
                format!("leader: {before} -> {now}\n")
            }));
        }
        RaftCommand::Snapshot { at } => {
            let at = match at {
                Some(at) => at,
                None => client.leader().await?,
            };
            client.at(&at, &Operation::Snapshot).await?;
            return Ok(Outcome::done(format!("{at} has a snapshot of {group}\n")));
        }
        RaftCommand::Learners(command) => match command {
            LearnersCommand::Add(these) => Operation::AddLearners(these.learners),
            LearnersCommand::Remove(these) => Operation::RemoveLearners(these.learners),
            LearnersCommand::Reset(these) => Operation::ResetLearners(these.learners),
            LearnersCommand::Promote { peer } => return Ok(changed(client.promote(peer).await?)),
            LearnersCommand::List => {
                let learners = client.members(false).await?.learners;
                let text = if learners.is_empty() {
                    format!("group {group} has no learners\n")
                } else {
                    columns!(for learner in &learners; "LEARNER" => learner)
                };
                let json = json!({ "learners": learners });
                return Ok(Outcome { json, text });
            }
        },
    };
    Ok(changed(client.at_leader(&change).await?.1))
}

/// Shows the group as the local nodes see it.
fn local_status(target: &Target) -> Result<Outcome, Box<dyn Error>> {
    let (mut responses, mut views) = (Vec::new(), Vec::new());
    for &admin in &target.admin {
        let response: Value = Node::at(admin)
            .api("/raft", target.timeout_ms)
            .get(&[&target.group])
            .fetch()?;
        views.push(RaftGroup::deserialize(&response)?);
        responses.push(response);
    }
    Ok(Outcome {
        text: status::text(&target.group, &views),
        json: responses.into(),
    })
}

async fn members(
    client: &mut RaftClient,
    group: &str,
    only_alive: bool,
) -> Result<Outcome, Box<dyn Error>> {
    let Members {
        leader,
        voters,
        learners,
    } = client.members(false).await?;
    let (leader, live) = (leader.to_string(), client.members(true).await?);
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
    let table = columns!(for it in &members; "PEER" => it.0, "AS" => it.1, "ALIVE" => it.2);
    let members = members
        .iter()
        .map(|(peer, role, alive)| json!({ "peer": peer, "as": role, "alive": alive }));
    Ok(Outcome {
        text: format!("group {group}, leader {leader}\n\n{table}"),
        json: json!({ "group": group, "leader": leader, "members": Vec::from_iter(members) }),
    })
}

fn changed(response: MemberResponse) -> Outcome {
    let MemberResponse::Changed {
        what,
        before,
        after,
    } = response
    else {
        return Outcome::done("done\n".to_owned());
    };
    Outcome {
        text: describe_change(what, &before, &after),
        json: json!({ "what": what, "before": before, "after": after }),
    }
}

fn describe_change(what: &str, before: &[String], after: &[String]) -> String {
    let mut all: Vec<&String> = before.iter().collect();
    all.extend(after.iter().filter(|name| !before.contains(name)));
    let rows: Vec<Vec<String>> = all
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
        table(&[&what.to_uppercase(), "CHANGE"], &rows)
    }
}
