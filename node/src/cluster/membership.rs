//! Adds, removes and replaces a node in all groups.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use diwan_service_role::Epoch;
use diwan_storage_raft::{ChangeError, PeerId};
use diwan_storage_runtime::NodeHandle;
use diwan_wire_admin::cluster::{GroupChange, MembershipQuery, MembershipResult};

use super::membership_change::MembershipChange;
use super::monitor::Monitor;
use super::{
    GroupReport, LeaderRequest, NO_LEADER, NO_MEMBER, NodeReport, PROBE_TIMEOUT, REQUEST_TIMEOUT,
    RequestError, probe_nodes, send_to_leader_with_retries, tolerated_failures, voters_by_group,
};

/// Maximum time to wait for a group that has no leader or is busy with another change.
const BUSY_TIMEOUT: Duration = Duration::from_secs(10);

/// Default time to wait for a new node that is still starting.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The reason why the members of one group were not changed.
#[derive(Debug, thiserror::Error)]
enum GroupChangeError {
    #[error("{0} is not a member of the cluster")]
    NotAMember(PeerId),
    #[error(
        "the working members would not form a majority after this change; first remove or \
         replace those that are unreachable or cannot write"
    )]
    NoMajority,
    #[error("this node has left the group; repeat the command on a member")]
    Left,
    #[error("{0} is a voter; remove it before you add it as a standby")]
    AlreadyVoter(PeerId),
    #[error("{0} is unreachable: {1}")]
    StandbyUnreachable(PeerId, RequestError),
    #[error("{0} runs an earlier release, or the role that uses this group is disabled on it")]
    StandbyLacksGroup(PeerId),
    #[error(
        "{0} still has the data of another epoch or cluster, which was left unchanged; save it with \
         `diwan backup --local`, and start the node with an empty data directory and --join"
    )]
    OtherEpoch(PeerId),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(
        "{error} (the role that uses this group is disabled on {new}; run `diwan status` on that \
         node)"
    )]
    RoleDisabled { error: RequestError, new: PeerId },
    #[error("{error} ({probe_error})")]
    NewMemberUnreachable {
        error: RequestError,
        probe_error: RequestError,
    },
}

const ONLY_GOOD_COPY: &str = "all other reachable members have damaged files, so this node may have \
    the only good copy; start it and wait until `diwan cluster status` lists no damaged file, or \
    add --accept-loss if its disk is lost";

/// Waits until a node accepts connections, or until `wait` has passed.
///
/// A timeout is not an error here, because the subsequent change of each group reports it.
async fn wait_for_start(peer: &PeerId, wait: Duration) {
    let address = (peer.host().trim_matches(['[', ']']), peer.port());
    let connected = async {
        while tokio::net::TcpStream::connect(address).await.is_err() {
            tokio::time::sleep(super::RETRY_INTERVAL).await;
        }
    };
    let _ = tokio::time::timeout(wait, connected).await;
}

/// Changes the members of all groups, one group at a time. Repeating a change is safe, because
/// groups that already have it are left alone.
pub(crate) async fn apply_membership_change(
    node: &NodeHandle,
    monitor: &Monitor,
    change: &MembershipChange,
    query: &MembershipQuery,
) -> Result<MembershipResult, &'static str> {
    let mut last_progress = Instant::now();
    let wait = query.wait_ms.map_or(START_TIMEOUT, Duration::from_millis);
    let mut rows = Vec::new();
    let (groups, skipped_groups) = voters_by_group(node).await;
    if groups.is_empty() {
        return Err(NO_MEMBER);
    }

    let standbys = own_standbys(node).await;
    let is_member = |peer: &PeerId| {
        let name = peer.to_string();
        standbys.contains(peer) || groups.iter().any(|(_, voters)| voters.contains(&name))
    };
    let replaces_non_member =
        matches!(change, MembershipChange::Replace(old, new) if !is_member(old) && !is_member(new));
    // A new node may still be starting, unless it is already a voter everywhere.
    if let (_, Some(new)) = change.removed_and_added()
        && !replaces_non_member
        && !groups
            .iter()
            .all(|(_, voters)| voters.contains(&new.to_string()))
    {
        wait_for_start(new, wait).await;
    }

    // Probe the members directly, because leaders take a moment to notice that a node is down.
    let members: BTreeSet<&String> = groups.iter().flat_map(|(_, voters)| voters).collect();
    let change = &change.for_cluster(&members, &standbys);
    let reports = probe_nodes(node, members, REQUEST_TIMEOUT).await;
    // Do not remove the member that may have the last intact copy of the data, unless the operator
    // accepts the loss.
    if let (Some(old), _) = change.removed_and_added()
        && query.accept_loss.as_deref() != Some("yes")
        && may_have_the_only_good_copy(old, &reports)
    {
        return Err(ONLY_GOOD_COPY);
    }

    let has_damage = reports
        .values()
        .flatten()
        .any(|report| !report.damaged_logs.is_empty());
    let failed_members = failed_members(reports, monitor);

    for (group, current_voters) in &groups {
        let result = match change {
            // A mistyped name would add the new node without removing the lost one.
            MembershipChange::Replace(old, _) if replaces_non_member => {
                Err(GroupChangeError::NotAMember(old.clone()))
            }
            _ if has_left(node, group).await => Err(GroupChangeError::Left),
            _ => {
                let wait = wait.saturating_sub(last_progress.elapsed());
                change_group(node, group, change, &failed_members, wait).await
            }
        };

        // The time that one group needs to catch up must not use up the retries of the next.
        if matches!(result, Ok((true, _))) {
            last_progress = Instant::now();
        }

        let error = result.as_ref().err().map(ToString::to_string);
        let (changed, voters) = result.unwrap_or_else(|_| (false, current_voters.clone()));
        rows.push(GroupChange {
            group: group.clone(),
            changed,
            voters,
            error,
        });
    }

    // A skipped group that no member has started will inherit the changed members.
    let led_elsewhere = monitor.logs_led_elsewhere();
    let misses_group = skipped_groups.iter().any(|it| led_elsewhere.contains(it));

    let mut notes = Vec::new();
    match change {
        MembershipChange::Remove(peer) if !is_member(peer) && !misses_group => {
            notes.push(format!("{peer} is not a member of the cluster"));
        }
        _ if !skipped_groups.is_empty() => notes.push(format!(
            "skipped groups that this node is not a member of: {}; repeat the command on a \
             member of those groups",
            skipped_groups.join(", ")
        )),
        _ => {}
    }
    notes.extend(warnings_after_change(monitor, change, &rows, has_damage).await);

    Ok(MembershipResult {
        done: !misses_group && rows.iter().all(|row| row.error.is_none()),
        groups: rows,
        note: (!notes.is_empty()).then(|| notes.join("\n")),
        takeover: None,
    })
}

/// Returns whether this node has been removed from `group`, and so will learn of no further leader.
async fn has_left(node: &NodeHandle, group: &str) -> bool {
    let name = group.to_owned();
    let is_outside = node
        .of(group)
        .query(move |node| {
            node.status(&name).is_some_and(|status| {
                status.leader.is_none() && !status.configuration.contains(node.id())
            })
        })
        .await;

    is_outside.unwrap_or(false)
}

/// Returns the learners of all groups, as this node's logs list them.
async fn own_standbys(node: &NodeHandle) -> Vec<PeerId> {
    let metrics = node.metrics().await;
    let groups = metrics.into_iter().flat_map(|metrics| metrics.groups);
    groups
        .flat_map(|group| group.status.configuration.learners)
        .collect()
}

/// Returns the members that did not respond to the probe, or whose disk is hung or full.
fn failed_members(
    reports: BTreeMap<String, Result<NodeReport, RequestError>>,
    monitor: &Monitor,
) -> Vec<String> {
    let health = monitor.reports();
    let cannot_write = |name: &str| {
        health
            .get(name)
            .is_some_and(|report| report.is_disk_hung || report.is_disk_full)
    };

    reports
        .into_iter()
        .filter(|(name, report)| report.is_err() || cannot_write(name))
        .map(|(name, _)| name)
        .collect()
}

/// Returns warnings about the data of a removed node and about the settings of an added one.
/// `has_damage` is true if any member has a damaged file.
async fn warnings_after_change(
    monitor: &Monitor,
    change: &MembershipChange,
    rows: &[GroupChange],
    has_damage: bool,
) -> Vec<String> {
    let mut notes = Vec::new();
    if let (Some(old), _) = change.removed_and_added()
        && rows.iter().any(|row| row.changed)
    {
        notes.push(format!(
            "The metric samples and traces that {old} has stored are not replicated, so \
             queries and alert rules no longer include them. They remain in its data directory."
        ));
    }
    if let (Some(old), _) = change.removed_and_added()
        && has_damage
    {
        notes.push(format!(
            "Warning: some members have damaged files. Keep the data directory of {old} until \
             `diwan cluster status` lists none, because it may have the only good copy."
        ));
    }

    if let (_, Some(new)) = change.removed_and_added()
        && rows.iter().any(|row| row.error.is_none())
    {
        monitor.wait_for_settings_of(&new.to_string()).await;
        let differences = monitor.settings_differences().into_iter();
        notes.extend(differences.map(|difference| format!("Warning: {difference}")));
    }

    notes
}

/// Returns whether a log is damaged on all other reachable members, but is not known to be damaged
/// on `member`. An unreachable member may only be stopped.
fn may_have_the_only_good_copy(
    member: &PeerId,
    reports: &BTreeMap<String, Result<NodeReport, RequestError>>,
) -> bool {
    let name = member.to_string();
    let Some(leaving) = reports.get(&name) else {
        return false;
    };
    let is_damaged_on_leaving = |log| {
        leaving
            .as_ref()
            .is_ok_and(|report| report.damaged_logs.contains(log))
    };

    let others = reports
        .values()
        .flatten()
        .filter(|report| report.name != name);
    let mut damaged_elsewhere = others.clone().flat_map(|report| &report.damaged_logs);
    damaged_elsewhere.any(|log| {
        !is_damaged_on_leaving(log)
            && others
                .clone()
                .all(|report| report.damaged_logs.contains(log))
    })
}

/// Applies `change` to one group. Returns whether the group needed it, and its voters afterwards.
async fn change_group(
    node: &NodeHandle,
    group: &str,
    change: &MembershipChange,
    failed_members: &[String],
    wait: Duration,
) -> Result<(bool, Vec<String>), GroupChangeError> {
    let status_report =
        send_to_leader_with_retries(node, &LeaderRequest::status(group), BUSY_TIMEOUT).await?;
    let status = status_report.status.unwrap_or_default();
    let voters = status.peers;
    if let Some(operations) = change.standby_operations(&voters, &status.learners) {
        if let (_, Some(new)) = change.removed_and_added()
            && !operations.is_empty()
        {
            check_new_standby(node, group, new, &voters, wait).await?;
        }

        for operation in &operations {
            let request = LeaderRequest::for_operation(group, operation);
            send_to_leader_with_retries(node, &request, BUSY_TIMEOUT).await?;
        }
        return Ok((!operations.is_empty(), voters));
    }

    let Some(operation) = change.operation_for(&voters) else {
        return Ok((false, voters));
    };

    // Check that the working voters will still be a majority. `staying` has an entry for each
    // future voter, which is true if that voter works.
    let (removed, added) = change.removed_and_added();
    let others = voters.iter().filter(|voter| {
        ![removed, added]
            .iter()
            .flatten()
            .any(|peer| peer.to_string() == **voter)
    });
    let mut staying: Vec<bool> = others
        .map(|voter| !failed_members.contains(voter))
        .collect();
    // A new member votes only once it has caught up.
    staying.extend(added.map(|_| true));
    let working_count = staying.iter().filter(|is_working| **is_working).count();
    if !staying.is_empty() && tolerated_failures(staying.len(), working_count).is_none() {
        return Err(GroupChangeError::NoMajority);
    }

    let request = LeaderRequest::for_operation(group, &operation);
    let report = match added {
        Some(new) => add_member(node, &request, new, wait).await?,
        None => send_to_leader_with_retries(node, &request, BUSY_TIMEOUT).await?,
    };
    let voters = report.answer.and_then(|result| result.peers);
    Ok((true, voters.unwrap_or_default()))
}

/// A leader adds a learner even if it cannot replicate to it, so the usual causes are checked here.
async fn check_new_standby(
    node: &NodeHandle,
    group: &str,
    new: &PeerId,
    voters: &[String],
    wait: Duration,
) -> Result<(), GroupChangeError> {
    let name = new.to_string();
    if voters.contains(&name) {
        return Err(GroupChangeError::AlreadyVoter(new.clone()));
    }

    let started = Instant::now();
    let report = loop {
        let mut reports = probe_nodes(node, [&name], REQUEST_TIMEOUT).await;
        match reports.remove(&name).ok_or(RequestError::NodeStopped)? {
            Ok(report) => break report,
            Err(error) if started.elapsed() >= wait => {
                return Err(GroupChangeError::StandbyUnreachable(new.clone(), error));
            }
            Err(_) => tokio::time::sleep(super::RETRY_INTERVAL).await,
        }
    };

    let own_epoch = node
        .cluster_suffix()
        .await
        .map(|suffix| Epoch::from_suffix(&suffix));
    let has_entries = report.histories.values().any(|log| log.has_entries);
    if has_entries && report.epoch != own_epoch {
        return Err(GroupChangeError::OtherEpoch(new.clone()));
    }
    if !report.positions.contains_key(group) {
        return Err(GroupChangeError::StandbyLacksGroup(new.clone()));
    }
    Ok(())
}

/// Executes a change that adds `new` to a group.
///
/// The leader aborts the change if the new member does not respond for two election timeouts. A
/// node that is still starting can pause for that long, so the change is repeated for up to `wait`.
/// So is a change that an election has interrupted.
async fn add_member(
    node: &NodeHandle,
    request: &LeaderRequest,
    new: &PeerId,
    wait: Duration,
) -> Result<GroupReport, GroupChangeError> {
    let started = Instant::now();
    let transient_errors = [
        ChangeError::CatchUp(new.clone()).to_string(),
        ChangeError::SteppedDown.to_string(),
        NO_LEADER.to_owned(),
    ];

    loop {
        let error = match send_to_leader_with_retries(node, request, BUSY_TIMEOUT).await {
            Ok(report) => return Ok(report),
            Err(error) => error,
        };

        // Probe the new member to find out why the change has failed.
        let remaining = wait.saturating_sub(started.elapsed());
        let probe_started = Instant::now();
        let reports = probe_nodes(node, [&new.to_string()], remaining.max(PROBE_TIMEOUT)).await;
        // A node that is not running rejects the connection immediately. The connection to a node
        // that pauses fails only after several heartbeats, and that node may still continue.
        let may_continue = probe_started.elapsed() >= PROBE_TIMEOUT && started.elapsed() < wait;

        match reports.into_values().next() {
            // Nodes that run an earlier release do not report their groups.
            Some(Ok(report))
                if !report.histories.is_empty()
                    && !report.histories.contains_key(&request.group) =>
            {
                return Err(GroupChangeError::RoleDisabled {
                    error,
                    new: new.clone(),
                });
            }
            Some(Err(probe_error)) if !may_continue => {
                return Err(GroupChangeError::NewMemberUnreachable { error, probe_error });
            }
            _ => {}
        }

        if !transient_errors.contains(&error.to_string()) || remaining.is_zero() {
            return Err(error.into());
        }
    }
}
