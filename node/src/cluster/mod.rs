//! A cluster as a whole: the members of all groups at once. Whoever is asked asks each group's leader.

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use diwan_admin::cluster::{
    ClusterGroup, ClusterNode, ClusterStatus, GroupChange, MembershipQuery, MembershipResult,
};
use diwan_admin::logs::{RaftGroup, RaftResult};
use diwan_external::LogStatus;
use diwan_jraft::Message;
use diwan_raft::{ErrorCode, PeerId};
use diwan_runtime::{CliClient, NAME_CLASS, NodeHandle, ServiceReply};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::admin::raft::describe;
use super::settings::Settings;
use super::{clock, conflict};
use crate::raft_operation::{MemberResponse, Operation};

/// What nodes ask the leader of a group.
const CLASS: &str = "diwan.Cluster";
/// A new member has to catch up within it.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(600);
pub(crate) const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// So long a group may be without a leader, or busy with another change.
const BUSY_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(100);
/// A status does not wait longer for a node's word on itself.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
const NO_LEADER: &str = "no leader is known";
/// What is said where no group is in use.
const NO_MEMBER: &str = "this node is in no cluster that works: it has not been added yet, or most of the members do not answer";

/// What an operator changes in all groups.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Add(PeerId),
    Remove(PeerId),
    Replace(PeerId, PeerId),
}

impl Change {
    pub(crate) fn parse(name: &str, query: &MembershipQuery) -> Result<Self, String> {
        let peer = |key: &str| {
            let text = if key == "with" {
                &query.with
            } else {
                &query.peer
            };
            let text = text.as_ref();
            let text = text.ok_or_else(|| format!("{name} needs ?{key}=IP:PORT"))?;
            let peer: Result<PeerId, _> = text.parse();
            peer.map_err(|error| error.to_string())
        };
        match name {
            "add" => Ok(Self::Add(peer("peer")?)),
            "remove" => Ok(Self::Remove(peer("peer")?)),
            "replace" if peer("peer")? == peer("with")? => Err(
                "a node does not replace itself: remove it, start it with an empty directory and --join, and add it".to_owned(),
            ),
            "replace" => Ok(Self::Replace(peer("peer")?, peer("with")?)),
            other => Err(format!(
                "there is no {other}; there are add, remove, replace and recover"
            )),
        }
    }

    /// Who leaves, and who comes.
    fn peers(&self) -> (Option<&PeerId>, Option<&PeerId>) {
        match self {
            Self::Add(new) => (None, Some(new)),
            Self::Remove(old) => (Some(old), None),
            Self::Replace(old, new) => (Some(old), Some(new)),
        }
    }

    /// What has to be done in a group with these voters; None if it is done.
    fn operation(&self, voters: &[String]) -> Option<Operation> {
        let votes = |peer: &PeerId| voters.contains(&peer.to_string());
        match self {
            Self::Add(peer) => (!votes(peer)).then(|| Operation::AddPeer(peer.clone())),
            Self::Remove(peer) => votes(peer).then(|| Operation::RemovePeer(peer.clone())),
            Self::Replace(old, new) => (votes(old) || !votes(new)).then(|| {
                let others = voters.iter().filter_map(|voter| voter.parse().ok());
                let others = others.filter(|voter| voter != old && voter != new);
                Operation::ChangePeers(others.chain([new.clone()]).collect())
            }),
        }
    }
}

/// What a leader is asked.
#[derive(Default, Serialize, Deserialize)]
struct LeaderRequest {
    /// Empty for how the node itself does.
    group: String,
    /// One of [`Operation`]'s names with its parameters; the group's status if there is none.
    operation: Option<(String, BTreeMap<String, String>)>,
}

impl LeaderRequest {
    fn status(group: &str) -> Self {
        Self {
            group: group.to_owned(),
            operation: None,
        }
    }

    fn of(group: &str, operation: &Operation) -> Self {
        let operation = operation.to_parameters();
        Self {
            group: group.to_owned(),
            operation: operation.map(|(name, parameters)| (name.to_owned(), parameters)),
        }
    }
}

/// A leader's answer.
#[derive(Serialize, Deserialize)]
struct LeaderResponse {
    /// Zero if all is well.
    code: i32,
    answer: Value,
}

/// The content of a response about a group.
#[derive(Serialize, Deserialize)]
struct GroupReport {
    answer: Option<RaftResult>,
    status: Option<RaftGroup>,
}

/// The content of a response about the node itself. Earlier releases omit some fields.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeReport {
    name: String,
    disk_full: bool,
    clock_problems: Vec<String>,
    pub(crate) histories: BTreeMap<String, conflict::History>,
}

fn parse<T: serde::de::DeserializeOwned>(content: Value) -> Result<T, String> {
    serde_json::from_value(content).map_err(|error| format!("invalid response: {error}"))
}

impl LeaderResponse {
    fn refused(code: ErrorCode, why: impl ToString) -> Self {
        let (code, answer) = (code.number(), why.to_string().into());
        Self { code, answer }
    }
}

/// Answers the other nodes of the cluster.
pub(crate) fn serve(node: &NodeHandle) {
    let own = node.clone();
    let handler = move |content: Bytes, reply: ServiceReply| {
        let question = serde_json::from_slice(&content);
        let say = move |said: LeaderResponse| {
            reply.send(serde_json::to_vec(&said).unwrap_or_default().into());
        };
        match question {
            Ok(question) => answer(&own, question, say),
            Err(error) => say(LeaderResponse::refused(ErrorCode::Invalid, error)),
        }
    };
    node.serve(CLASS, Arc::new(handler));
}

/// Whether this node's name leads to another one that has it. Both would vote as one member, and one term could have two leaders.
pub(crate) async fn has_twin(settings: &Settings) -> bool {
    // A node that listens at its name, or finds its port taken, is refused by the system.
    if settings
        .listen
        .is_none_or(|at| TcpListener::bind(at).is_err())
    {
        return false;
    }
    let (node, security) = (&settings.node, &settings.security);
    let name = async {
        // Most often nobody is there, which is no reason for the client's warning.
        let host = node.host().trim_matches(['[', ']']);
        TcpStream::connect((host, node.port())).await.ok()?;
        let client = CliClient::new(ASK_TIMEOUT, security.token.clone(), security.tls.as_ref());
        let mut client = client.ok()?;
        let question = serde_json::to_vec(&LeaderRequest::default()).ok()?;
        let Ok(said) = client.call(node, CLASS, &question).await.ok()?.await else {
            // A node that serves only its members still reports its name.
            let name = client.call(node, NAME_CLASS, &[]).await.ok()?.await.ok()?;
            return std::str::from_utf8(&name).ok()?.parse().ok();
        };
        let said: LeaderResponse = serde_json::from_slice(&said).ok()?;
        NodeReport::deserialize(said.answer)
            .ok()?
            .name
            .parse::<PeerId>()
            .ok()
    };
    matches!(tokio::time::timeout(ASK_TIMEOUT, name).await, Ok(Some(name)) if name == *node)
}

/// What this node says of a group that it leads.
fn answer(
    node: &NodeHandle,
    question: LeaderRequest,
    say: impl FnOnce(LeaderResponse) + Send + 'static,
) {
    let LeaderRequest { group, operation } = question;
    if group.is_empty() {
        return node.run(move |node| {
            let metrics = node.metrics();
            let mut disks = std::iter::once(metrics.disk).chain(metrics.entries_disk);
            let disk_full = disks.any(|disk| disk.wal.full);
            let answer = json!(NodeReport {
                name: node.id().to_string(),
                disk_full,
                clock_problems: clock::status(node).problems,
                histories: conflict::History::of_groups(&metrics.groups)
            });
            say(LeaderResponse { code: 0, answer });
        });
    }
    let operation = match operation {
        None => Operation::Peers { alive: true },
        Some((name, parameters)) => match Operation::parse(&name, &parameters) {
            Ok(operation) => operation,
            Err(why) => return say(LeaderResponse::refused(ErrorCode::Invalid, why)),
        },
    };
    node.run(move |node| {
        let message = operation.message(&group, node.id());
        let metrics = node.metrics();
        let status = metrics.groups.iter().find(|one| one.name == group);
        let status = status.map(|status| describe(&metrics.id, status));
        node.operate(message, move |message| {
            say(match message {
                Message::ErrorResponse(refused) if refused.error_code != 0 => LeaderResponse {
                    code: refused.error_code,
                    answer: refused.error_message.unwrap_or_default().into(),
                },
                other => {
                    let answer = MemberResponse::of(other).map(MemberResponse::into_result);
                    let answer = json!(GroupReport { answer, status });
                    LeaderResponse { code: 0, answer }
                }
            });
        });
    });
}

/// Asks the leader of a group, whoever that is, until one answers.
async fn at_leader(
    node: &NodeHandle,
    question: &LeaderRequest,
    wait_max: Duration,
) -> Result<GroupReport, String> {
    let timeout = match question.operation {
        Some(_) => CHANGE_TIMEOUT,
        None => ASK_TIMEOUT,
    };
    let began = Instant::now();
    loop {
        let said = once(node, question, timeout).await;
        let why = match said {
            Ok(LeaderResponse { code: 0, answer }) => return parse(answer),
            Ok(LeaderResponse { code, answer }) => {
                let why = answer.as_str().unwrap_or("refused").to_owned();
                let may_pass = [ErrorCode::NotPermitted, ErrorCode::Busy, ErrorCode::Again];
                if !may_pass.contains(&ErrorCode::of(code)) {
                    return Err(why);
                }
                why
            }
            Err(why) => why,
        };
        if began.elapsed() >= wait_max {
            return Err(why);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn once(
    node: &NodeHandle,
    question: &LeaderRequest,
    timeout: Duration,
) -> Result<LeaderResponse, String> {
    let name = question.group.clone();
    let leader = node.ask(move |node| node.status(&name)?.leader).await;
    let leader = leader.flatten().ok_or(NO_LEADER)?;
    let said = at(node, &leader, question, timeout).await;
    said.map_err(|why| format!("its leader {leader}: {why}"))
}

/// How nodes do, or why they do not answer; all are asked at once.
pub(crate) async fn probe<'n>(
    node: &NodeHandle,
    names: impl IntoIterator<Item = &'n String>,
    timeout: Duration,
) -> BTreeMap<String, Result<NodeReport, String>> {
    let mut asked = JoinSet::new();
    for peer in names
        .into_iter()
        .filter_map(|name| name.parse::<PeerId>().ok())
    {
        let node = node.clone();
        asked.spawn(async move {
            let said = at(&node, &peer, &LeaderRequest::default(), timeout).await;
            (peer.to_string(), said.and_then(|said| parse(said.answer)))
        });
    }
    asked.join_all().await.into_iter().collect()
}

/// Executes an operation on one member, whether it is the leader or not.
pub(crate) async fn operate_at(
    node: &NodeHandle,
    member: &PeerId,
    group: &str,
    operation: &Operation,
) -> Result<(), String> {
    let response = at(
        node,
        member,
        &LeaderRequest::of(group, operation),
        ASK_TIMEOUT,
    )
    .await?;
    match response.code {
        0 => Ok(()),
        _ => Err(response.answer.as_str().unwrap_or("rejected").to_owned()),
    }
}

/// Executes an operation on one member, and returns its result or its error code and message.
pub(crate) async fn forward(
    node: &NodeHandle,
    member: &PeerId,
    group: &str,
    operation: &Operation,
) -> Result<Option<RaftResult>, (ErrorCode, String)> {
    let request = LeaderRequest::of(group, operation);
    let response = at(node, member, &request, CHANGE_TIMEOUT).await;
    let LeaderResponse { code, answer } = response.map_err(|why| (ErrorCode::TimedOut, why))?;
    if code == 0 {
        let report = parse::<GroupReport>(answer).map_err(|why| (ErrorCode::Invalid, why))?;
        return Ok(report.answer);
    }
    let why = answer.as_str().unwrap_or("rejected");
    Err((ErrorCode::of(code), why.to_owned()))
}

/// Asks a node, which may be this one.
async fn at(
    node: &NodeHandle,
    peer: &PeerId,
    question: &LeaderRequest,
    timeout: Duration,
) -> Result<LeaderResponse, String> {
    let content = serde_json::to_vec(question).unwrap_or_default();
    if node.ask(|node| node.id().clone()).await.as_ref() != Some(peer) {
        let answer = node
            .call(peer.clone(), CLASS, content.into(), timeout)
            .await;
        let answer = answer.map_err(|error| error.to_string())?;
        return serde_json::from_slice(&answer).map_err(|error| error.to_string());
    }
    let (tell, told) = oneshot::channel();
    let question = serde_json::from_slice(&content).map_err(|error| error.to_string())?;
    answer(node, question, |said| drop(tell.send(said)));
    told.await.map_err(|_| "the node has stopped".to_owned())
}

/// The groups whose voters this node knows, with those; and the names of the others.
async fn groups(node: &NodeHandle) -> (Vec<(String, Vec<String>)>, Vec<String>) {
    let metrics = node.ask(|node| node.metrics()).await;
    let (mut known, mut unknown) = (Vec::new(), Vec::new());
    for group in metrics.into_iter().flat_map(|metrics| metrics.groups) {
        match &group.status.configuration.peers[..] {
            [] => unknown.push(group.name),
            voters => known.push((group.name, voters.iter().map(PeerId::to_string).collect())),
        }
    }
    (known, unknown)
}

/// How many of these voters may still fail; None if they are no majority any more.
fn may_fail(voters: usize, alive: usize) -> Option<usize> {
    alive.checked_sub(voters / 2 + 1)
}

/// What is known of a member.
#[derive(Default)]
struct Member {
    /// None while nobody knows.
    is_alive: Option<bool>,
    leads: Vec<String>,
    behind: u64,
    silent_ms: u64,
    /// It fetches a snapshot, or its disk is full.
    acknowledges_nothing: bool,
}

/// What each group's leader says of it, all asked at once.
async fn of_leaders(node: &NodeHandle) -> Vec<(String, Vec<String>, Result<GroupReport, String>)> {
    let mut asked = JoinSet::new();
    for (group, known) in groups(node).await.0 {
        let node = node.clone();
        asked.spawn(async move {
            let said = at_leader(&node, &LeaderRequest::status(&group), ASK_TIMEOUT).await;
            (group, known, said)
        });
    }
    let mut said = asked.join_all().await;
    said.sort_by(|one, other| one.0.cmp(&other.0));
    said
}

/// Asks members how they do, but for those that a leader has given up. What is wrong with them.
async fn member_troubles(node: &NodeHandle, members: &mut BTreeMap<String, Member>) -> Vec<String> {
    let asked = members
        .iter()
        .filter(|(_, member)| member.is_alive != Some(false));
    let asked: Vec<&String> = asked.map(|(name, _)| name).collect();
    let said = probe(node, asked, PROBE_TIMEOUT).await;
    let mut troubles = Vec::new();
    for (name, member) in members {
        let said = said.get(name).and_then(|said| said.as_ref().ok());
        // All nodes report a log that holds a future time.
        for problem in said.map_or(Vec::new(), |said| said.clock_problems.clone()) {
            if !troubles.contains(&problem) {
                troubles.push(problem);
            }
        }
        if !*member.is_alive.get_or_insert(said.is_some()) {
            troubles.push(format!("{name} does not answer"));
        } else if said.is_some_and(|said| said.disk_full) {
            member.acknowledges_nothing = true;
            troubles.push(format!(
                "{name} has a full disk: make room, and it goes on by itself"
            ));
        } else if member.acknowledges_nothing {
            troubles.push(format!("{name} fetches a snapshot: wait until it is ready"));
        }
    }
    troubles
}

/// `least`: how many members may fail in the group that bears the fewest.
fn verdict(least: Option<usize>, all_work: bool, members: &BTreeMap<String, Member>) -> String {
    let all_answer = members.values().all(|it| it.is_alive == Some(true));
    match least {
        None => NO_MEMBER,
        _ if !all_work && all_answer => {
            "not all groups work, though all nodes answer: one with an empty directory does not vote, nor does a role that is turned off"
        }
        _ if !all_work => "not all groups work: a majority of their members has to answer",
        Some(0) if members.len() <= 1 => "no node may fail: this is the only one; add two",
        Some(0) => "no node may fail now",
        Some(1) => "one node may fail",
        Some(more) => return format!("{more} nodes may fail"),
    }
    .to_owned()
}

/// All groups at once, and how many nodes may fail.
pub(crate) async fn status(node: &NodeHandle, system_group: &str) -> ClusterStatus {
    let (mut rows, mut troubles) = (Vec::new(), Vec::new());
    let (mut members, mut memberships) = (BTreeMap::<String, Member>::new(), BTreeSet::new());
    for (group, known, said) in of_leaders(node).await {
        match said {
            Ok(said) => {
                let status = said.status.unwrap_or_default();
                let alive = said.answer.and_then(|it| it.peers).unwrap_or_default();
                for voter in &status.peers {
                    let member = members.entry(voter.clone()).or_default();
                    *member.is_alive.get_or_insert(true) &= alive.contains(voter);
                    if let Some(follower) = status.followers.iter().find(|it| it.peer == *voter) {
                        member.behind += follower.lag;
                        member.silent_ms = member.silent_ms.max(follower.silent_ms);
                        member.acknowledges_nothing |= follower.state == "snapshot";
                    }
                    if status.leader.as_ref() == Some(voter) {
                        member.leads.push(group.clone());
                    }
                }
                memberships.insert(status.peers.iter().cloned().collect::<BTreeSet<String>>());
                rows.push(ClusterGroup {
                    group,
                    leader: status.leader,
                    voters: status.peers,
                    alive: Some(alive),
                    learners: Some(status.learners),
                    clock_ahead_s: Some(status.clock_ahead_s),
                    ..ClusterGroup::default()
                });
            }
            Err(why) => {
                for voter in &known {
                    members.entry(voter.clone()).or_default();
                }
                troubles.push(format!("{group}: {why}"));
                rows.push(ClusterGroup {
                    group,
                    voters: known,
                    error: Some(why),
                    ..ClusterGroup::default()
                });
            }
        }
    }
    let all_work = troubles.is_empty();
    if !all_work {
        // What other leaders have said is as old as the wait for the missing ones.
        for member in members.values_mut() {
            member.is_alive.take_if(|is_alive| *is_alive);
        }
    }
    if memberships.len() > 1 {
        troubles.push(
            "the groups have different members: repeat `diwan cluster add` or `remove`".to_owned(),
        );
    }
    troubles.extend(member_troubles(node, &mut members).await);
    for row in rows.iter_mut().filter(|row| row.error.is_none()) {
        let counts = |name: &&String| {
            members
                .get(*name)
                .is_some_and(|it| !it.acknowledges_nothing)
        };
        let counting = row.alive.iter().flatten().filter(counts).count();
        row.may_fail = may_fail(row.voters.len(), counting);
    }
    let least = rows.iter().map(|row| row.may_fail.unwrap_or(0));
    let least = least.min();
    let mut verdict = verdict(least, all_work, &members);
    let mut cluster_id = None;
    if let Some(own) = node.ask(|node| node.metrics()).await {
        let system = own.groups.iter().find(|group| group.name == system_group);
        cluster_id = system.and_then(|group| group.status.cluster_id);
        if own.groups.iter().any(|it| conflict::is_stopped(&it.status)) {
            verdict = "stopped: two clusters are in conflict".to_owned();
            // That each group has no leader is only a consequence.
            troubles.retain(|trouble| !trouble.ends_with(NO_LEADER));
        }
        troubles.splice(..0, conflict::explain(&own.id, &own.groups, system_group));
    }
    let nodes = members.into_iter().map(|(node, member)| ClusterNode {
        node,
        alive: member.is_alive,
        leads: member.leads,
        behind: member.behind,
        silent_ms: Some(member.silent_ms).filter(|ms| member.is_alive == Some(false) && *ms > 0),
    });
    ClusterStatus {
        verdict,
        cluster_id: cluster_id.map(|id| id.to_string()),
        may_fail: least.unwrap_or(0),
        troubles,
        nodes: nodes.collect(),
        groups: rows,
    }
}

/// The same where an engine has the logs: nobody votes, and nodes are known by what they own.
pub(crate) fn status_in_engine(engine: &str, logs: &[LogStatus]) -> ClusterStatus {
    let (mut owners, mut troubles) = (BTreeMap::<&str, Vec<String>>::new(), Vec::new());
    for log in logs {
        match &log.status.owner {
            Some(owner) => owners.entry(owner).or_default().push(log.name.clone()),
            None => troubles.push(format!("{}: no node owns it", log.name)),
        }
    }
    let may_fail = owners.len().saturating_sub(1);
    let nodes = owners.into_iter().map(|(node, leads)| ClusterNode {
        node: node.to_owned(),
        alive: Some(true),
        leads,
        ..ClusterNode::default()
    });
    let groups = logs.iter().map(|log| ClusterGroup {
        group: log.name.clone(),
        leader: log.status.owner.clone(),
        may_fail: Some(may_fail),
        ..ClusterGroup::default()
    });
    ClusterStatus {
        verdict: format!("all nodes but one may fail: the logs are in {engine}"),
        cluster_id: None,
        may_fail,
        troubles,
        nodes: nodes.collect(),
        groups: groups.collect(),
    }
}

/// Changes the members of all groups, one after the other. What failed can be repeated: what is done is not done again.
pub(crate) async fn apply(
    node: &NodeHandle,
    change: &Change,
) -> Result<MembershipResult, &'static str> {
    let (mut rows, mut done) = (Vec::new(), true);
    let (groups, unknown) = groups(node).await;
    if groups.is_empty() {
        return Err(NO_MEMBER);
    }
    let votes = |peer: &PeerId| {
        groups
            .iter()
            .any(|(_, voters)| voters.contains(&peer.to_string()))
    };
    // Leaders take a moment to notice who has gone.
    let members: BTreeSet<&String> = groups.iter().flat_map(|(_, voters)| voters).collect();
    let said = probe(node, members, ASK_TIMEOUT).await.into_iter();
    let gone: Vec<String> = said
        .filter(|(_, said)| said.is_err())
        .map(|(name, _)| name)
        .collect();
    for (group, known) in &groups {
        let result = match change {
            // A slip of the pen would leave the lost node in, beside the new one.
            Change::Replace(old, new) if !votes(old) && !votes(new) => {
                Err(format!("{old} is no member"))
            }
            _ => change_group(node, group, change, &gone).await,
        };
        done &= result.is_ok();
        let (changed, voters) = result.clone().unwrap_or_else(|_| (false, known.clone()));
        rows.push(GroupChange {
            group: group.clone(),
            changed,
            voters,
            error: result.err(),
        });
    }
    let note = match change {
        Change::Remove(peer) if !votes(peer) => Some(format!("{peer} is no member")),
        _ if !unknown.is_empty() => Some(format!(
            "left out, for this node has no part in them: {}; repeat it at one that has",
            unknown.join(", ")
        )),
        _ => None,
    };
    Ok(MembershipResult {
        done,
        groups: rows,
        note,
    })
}

async fn change_group(
    node: &NodeHandle,
    group: &str,
    change: &Change,
    gone: &[String],
) -> Result<(bool, Vec<String>), String> {
    let said = at_leader(node, &LeaderRequest::status(group), BUSY_TIMEOUT).await?;
    let voters = said.status.unwrap_or_default().peers;
    let Some(operation) = change.operation(&voters) else {
        return Ok((false, voters));
    };
    let (leaves, comes) = change.peers();
    let others = voters.iter().filter(|voter| {
        ![leaves, comes]
            .iter()
            .flatten()
            .any(|peer| peer.to_string() == **voter)
    });
    let mut staying: Vec<bool> = others.map(|voter| !gone.contains(voter)).collect();
    // Who comes votes only once it has caught up.
    staying.extend(comes.map(|_| true));
    let answering = staying.iter().filter(|answers| **answers).count();
    if !staying.is_empty() && may_fail(staying.len(), answering).is_none() {
        return Err(
            "those who answer would be no majority: first remove or replace who does not"
                .to_owned(),
        );
    }
    match (
        at_leader(node, &LeaderRequest::of(group, &operation), BUSY_TIMEOUT).await,
        comes,
    ) {
        (Ok(said), _) => Ok((
            true,
            said.answer.and_then(|it| it.peers).unwrap_or_default(),
        )),
        (Err(why), Some(new)) => {
            let said = probe(node, [&new.to_string()], PROBE_TIMEOUT).await;
            let reason = said.into_values().find_map(Result::err);
            Err(reason.map_or_else(|| why.clone(), |reason| format!("{why} ({reason})")))
        }
        (Err(why), None) => Err(why),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_has_to_be_left() {
        for (voters, alive, left) in [
            (1, 1, Some(0)),
            (2, 2, Some(0)),
            (3, 3, Some(1)),
            (3, 2, Some(0)),
            (3, 1, None),
            (5, 5, Some(2)),
            (5, 4, Some(1)),
        ] {
            assert_eq!(may_fail(voters, alive), left, "{alive} of {voters}");
        }
    }

    #[test]
    fn what_is_done_is_not_done_again() {
        let peer = |text: &str| text.parse::<PeerId>().unwrap();
        let voters = ["a:1".to_owned(), "b:1".to_owned()];
        let (add, remove) = (Change::Add(peer("b:1")), Change::Remove(peer("c:1")));
        assert_eq!(add.operation(&voters), None);
        assert_eq!(remove.operation(&voters), None);
        let replace = Change::Replace(peer("b:1"), peer("c:1"));
        let both = vec![peer("a:1"), peer("c:1")];
        assert_eq!(
            replace.operation(&voters),
            Some(Operation::ChangePeers(both))
        );
        let replaced = ["a:1".to_owned(), "c:1".to_owned()];
        assert_eq!(replace.operation(&replaced), None);
    }
}
