//! `diwan cluster recover` and `takeover`: continue with the nodes that respond, in a new epoch.
//!
//! The whole recovery is planned before anything changes. An interrupted recovery can be repeated.

mod execution;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use diwan_service_role::Epoch;
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::{GroupMetrics, NodeHandle};
use diwan_wire_admin::cluster::{GroupChange, MembershipResult, TakeoverReport};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::conflict::GroupHistory;
use super::monitor::{Monitor, RecoveryIntent};
use super::new_members::catch_up;
use super::{NodeReport, REQUEST_TIMEOUT, RETRY_INTERVAL, RequestError, probe_nodes};
use crate::logs::raft_operation::peer_names;
use execution::{enter_epoch, replace_members};

/// Time within which a voter must respond. One that has just started may not be connected yet, and
/// leaving it out would discard its data.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Time within which this node's own report shows a change of the members that has just been made.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The reason that a connection reports, as text, when the other node has another cluster token.
const TOKEN_REJECTION: &str = "the cluster tokens differ";

/// The part that the standbys have after a recovery.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecoveryMode {
    /// They stay standbys, unless the command runs on one of them.
    Recover,
    /// They become voters.
    Takeover,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum RecoveryError {
    #[error("the node has stopped")]
    Stopped,
    #[error(
        "nothing was changed, because this node has no data for the group {0}; run the command on a \
         member that does, or restart this node without that group's role"
    )]
    NoData(String),
    #[error("nothing was changed, because {0} has already been recovered without this node")]
    AlreadyRecovered(String),
    #[error(
        "nothing was changed, because the cluster has continued without this node and has newer \
         data; if all of that is lost, stop all nodes, delete the file `members` in this node's \
         data directory, start only this node, and repeat the command"
    )]
    Fenced,
    #[error(
        "nothing was changed, because {0} has newer data and a newer list of members; run the \
         command on that node"
    )]
    OutdatedMembers(String),
    #[error(
        "nothing was changed, because {0} runs an earlier release; upgrade it, or stop it to \
         leave it out"
    )]
    EarlierRelease(PeerId),
    #[error(
        "nothing was changed, because every group has a majority; to move to the standby site \
         without a loss, run `diwan cluster switchover`"
    )]
    MainSiteWorks,
    #[error(
        "nothing was changed, because {0} is running and rejects this node's cluster token; give \
         this node the current token, or stop that one to leave it out"
    )]
    TokenRejected(String),
    #[error("the recovery is incomplete, so repeat the command: {node} failed: {reason}")]
    Interrupted { node: PeerId, reason: RequestError },
    #[error("the recovery is incomplete, so repeat the command: cannot store its goal: {0}")]
    Intent(#[from] std::io::Error),
    #[error("the recovery is incomplete, so repeat the command: {0} does not respond: {1}")]
    NoPosition(String, RequestError),
    #[error("the recovery is incomplete, so repeat the command: the group {0} failed: {1}")]
    GroupFailed(String, RequestError),
}

type Reports = BTreeMap<String, NodeReport>;

struct GroupPlan<'a> {
    group: &'a GroupMetrics,
    /// The members that respond and share this node's history, and that vote afterwards.
    voters: Vec<PeerId>,
    /// The other members that respond and share this node's history.
    standbys: Vec<PeerId>,
    lost: Vec<PeerId>,
    is_working: bool,
    /// Whether a survivor is a standby now, so that its log may be the most complete one.
    includes_standby: bool,
}

impl GroupPlan<'_> {
    fn survivors(&self) -> impl Iterator<Item = &PeerId> {
        self.voters.iter().chain(&self.standbys)
    }

    /// The new epoch also cuts off the lost members of a group that still works.
    fn needs_change(&self) -> bool {
        let current = &self.group.status.configuration;
        !self.is_working || !self.lost.is_empty() || self.voters != current.peers
    }
}

/// Recovers all groups, unless all of them work. The caller clears the stored intent once it has
/// used the result.
pub(crate) async fn recover_cluster(
    node: &NodeHandle,
    monitor: &Monitor,
    mode: RecoveryMode,
) -> Result<MembershipResult, RecoveryError> {
    let metrics = node.metrics().await.ok_or(RecoveryError::Stopped)?;
    let suffix = node.cluster_suffix().await.ok_or(RecoveryError::Stopped)?;
    let epoch = Epoch::from_suffix(&suffix);
    let reports = collect_reports(node, &metrics.groups, &epoch).await?;
    check_is_current(node, monitor).await?;

    monitor.refresh().await;
    let unfinished = monitor.unfinished_recovery(&epoch);
    let is_standby = monitor.own_report().is_standby();
    let is_takeover = mode == RecoveryMode::Takeover
        || unfinished.as_ref().map_or(is_standby, |intent| {
            intent.is_takeover || !intent.voters.contains(&metrics.id.to_string())
        });

    let led_groups = groups_with_confirmed_leader(node, &metrics.groups).await;
    let plans = Vec::from_iter(metrics.groups.iter().map(|group| {
        let mut plan = plan_group(group, &reports, is_takeover, unfinished.as_ref());
        // A remembered leader proves nothing. A confirmed one may have JRaft nodes as its majority.
        plan.is_working |= group.status.displaced_by.is_none() && led_groups.contains(&group.name);
        plan
    }));

    let survivors: BTreeSet<&PeerId> = plans.iter().flat_map(GroupPlan::survivors).collect();
    let epoch_of = |node: &PeerId| reports.get(&node.to_string())?.epoch.as_ref();

    let mut epochs = survivors.iter().filter_map(|survivor| epoch_of(survivor));
    let is_in_one_epoch = epochs.all(|other| *other == epoch);
    if unfinished.is_none() && is_in_one_epoch && plans.iter().all(|plan| plan.is_working) {
        if is_standby && mode == RecoveryMode::Takeover {
            return Err(RecoveryError::MainSiteWorks);
        }
        return Ok(describe_unchanged(&plans));
    }

    let lacks_data = |plan: &&GroupPlan<'_>| {
        plan.group.status.last.index == 0 || !plan.voters.contains(&metrics.id)
    };
    if let Some(plan) = plans.iter().find(lacks_data) {
        return Err(RecoveryError::NoData(plan.group.name.clone()));
    }
    let includes_standby = plans.iter().any(|plan| plan.includes_standby);
    let is_supported = |node: &PeerId| {
        reports.get(&node.to_string()).is_some_and(|report| {
            report.epoch.is_some() && !(includes_standby && report.positions.is_empty())
        })
    };
    if let Some(old) = survivors.iter().find(|node| !is_supported(node)) {
        return Err(RecoveryError::EarlierRelease((*old).clone()));
    }

    let voters: BTreeSet<&PeerId> = plans.iter().flat_map(|plan| &plan.voters).collect();
    let intent = RecoveryIntent {
        epoch: epoch.next(diwan_core_clock::unix_ms(), diwan_storage_runtime::random()),
        voters: voters.iter().map(ToString::to_string).collect(),
        is_takeover,
        complete_until_ms: match unfinished {
            Some(intent) => intent.complete_until_ms,
            None => newest_complete_copy_ms(monitor, &survivors),
        },
    };

    // The epoch is durable before any group accepts a write. This node enters it first, so that the
    // command can be repeated here.
    enter_epoch(node, &metrics.id, &intent.epoch).await?;
    if includes_standby {
        monitor.set_recovery_intent(Some(intent.clone())).await?;
    }
    for survivor in survivors
        .iter()
        .filter(|survivor| ***survivor != metrics.id)
    {
        enter_epoch(node, survivor, &intent.epoch).await?;
    }

    replace_members(node, &plans, &survivors).await?;
    monitor.wait_until_voters_serve(&intent.voters).await;

    Ok(describe_recovery(&plans, &intent))
}

/// Each group continues from its most complete log, so the best standby's time holds for all.
fn newest_complete_copy_ms(monitor: &Monitor, survivors: &BTreeSet<&PeerId>) -> Option<u64> {
    let reports = monitor.reports();
    let time_of = |node: &&PeerId| reports.get(&node.to_string())?.complete_until_ms;
    survivors.iter().filter_map(time_of).max()
}

/// Rejects a node whose list of members is known to be outdated. A recovery from that list would
/// discard the nodes with the newest data.
async fn check_is_current(node: &NodeHandle, monitor: &Monitor) -> Result<(), RecoveryError> {
    let own_report = monitor.own_report();
    // The members that have rejected the token may be lost by now. The recovery probes them itself.
    if own_report.describe_fence().is_some() && !own_report.is_fenced_by_token_alone() {
        return Err(RecoveryError::Fenced);
    }

    let newer_reports = || {
        let own_report = monitor.own_report();
        let mut reports = monitor.reports();
        reports.retain(|_, report| report.has_newer_members_than(&own_report));
        reports
    };
    let started = Instant::now();
    while !newer_reports().is_empty() && started.elapsed() < CATCH_UP_TIMEOUT {
        sleep(RETRY_INTERVAL).await;
    }

    let responses = probe_nodes(node, newer_reports().keys(), REQUEST_TIMEOUT).await;
    match responses.into_iter().find(|(_, response)| response.is_ok()) {
        Some((name, _)) => Err(RecoveryError::OutdatedMembers(name)),
        None => Ok(()),
    }
}

/// Returns the reports of the members that may take part in the recovery.
async fn collect_reports(
    node: &NodeHandle,
    groups: &[GroupMetrics],
    epoch: &Epoch,
) -> Result<Reports, RecoveryError> {
    let members_of = |group: &GroupMetrics| peer_names(&group.status.configuration.members());
    let members: BTreeSet<String> = groups.iter().flat_map(members_of).collect();

    let started = Instant::now();
    let mut responses = probe_nodes(node, &members, REQUEST_TIMEOUT).await;
    while responses.values().any(Result::is_err) && started.elapsed() < RESPONSE_TIMEOUT {
        sleep(RETRY_INTERVAL).await;
        responses = probe_nodes(node, &members, REQUEST_TIMEOUT).await;
    }

    let mut reports = Reports::new();
    for (member, response) in responses {
        let report = match response {
            Ok(report) => report,
            Err(error) if error.to_string().contains(TOKEN_REJECTION) => {
                return Err(RecoveryError::TokenRejected(member));
            }
            Err(_) => continue,
        };
        let member_epoch = report.epoch.as_ref().unwrap_or(epoch);
        let is_related = groups.iter().any(|group| shares_history(&report, group));
        if is_related && member_epoch.supersedes(epoch) {
            return Err(RecoveryError::AlreadyRecovered(member));
        }

        // An interrupted recovery leaves nodes in the old epoch. One that it has already removed
        // from a group may have a different log there.
        let is_in_all_groups = groups
            .iter()
            .all(|group| members_of(group).contains(&member));
        if member_epoch == epoch || epoch.supersedes(member_epoch) && is_in_all_groups {
            reports.insert(member, report);
        }
    }
    Ok(reports)
}

fn shares_history(report: &NodeReport, group: &GroupMetrics) -> bool {
    // The first releases report no histories.
    report.histories.is_empty()
        || report.histories.get(&group.name) == Some(&GroupHistory::from_status(&group.status))
}

async fn groups_with_confirmed_leader(node: &NodeHandle, groups: &[GroupMetrics]) -> Vec<String> {
    let mut checks = JoinSet::new();
    for group in groups {
        let node = node.clone();
        let name = group.name.clone();
        checks.spawn(async move {
            catch_up(&node, &name, REQUEST_TIMEOUT)
                .await
                .then_some(name)
        });
    }
    checks.join_all().await.into_iter().flatten().collect()
}

fn plan_group<'a>(
    group: &'a GroupMetrics,
    reports: &Reports,
    is_takeover: bool,
    unfinished: Option<&RecoveryIntent>,
) -> GroupPlan<'a> {
    let status = &group.status;
    let configuration = &status.configuration;
    // Only a reset ends a conflict of two clusters on a node, and standbys are not reset.
    let is_in_conflict = status.displaced_by.is_some() || !status.foreign_members.is_empty();
    let keeps_standbys = is_takeover || !is_in_conflict;

    let survives = |member: &PeerId| {
        reports.get(&member.to_string()).is_some_and(|report| {
            let is_usable_standby = keeps_standbys && !report.positions.is_empty();
            shares_history(report, group) && (configuration.votes(member) || is_usable_standby)
        })
    };
    let (survivors, lost): (Vec<_>, _) = configuration.members().into_iter().partition(survives);
    let is_standby = |member: &PeerId| {
        !configuration.peers.contains(member) || configuration.old_learners.contains(member)
    };
    let includes_standby = unfinished.is_some() || survivors.iter().any(is_standby);

    let will_vote = |member: &PeerId| match unfinished {
        _ if is_takeover => true,
        Some(intent) => intent.voters.contains(&member.to_string()),
        None => configuration.votes(member),
    };
    let (voters, standbys) = survivors.into_iter().partition(will_vote);

    let is_working = status.displaced_by.is_none() && configuration.is_majority(survives);
    GroupPlan {
        group,
        voters,
        standbys,
        lost,
        is_working,
        includes_standby,
    }
}

fn describe_unchanged(plans: &[GroupPlan<'_>]) -> MembershipResult {
    let groups = plans.iter().map(|plan| GroupChange {
        group: plan.group.name.clone(),
        voters: peer_names(&plan.group.status.configuration.peers),
        ..GroupChange::default()
    });
    MembershipResult {
        done: true,
        groups: groups.collect(),
        note: Some("Every group has a majority, so there is nothing to recover.".to_owned()),
        takeover: None,
    }
}

fn describe_recovery(plans: &[GroupPlan<'_>], intent: &RecoveryIntent) -> MembershipResult {
    let groups = plans.iter().map(|plan| GroupChange {
        group: plan.group.name.clone(),
        changed: plan.needs_change(),
        voters: peer_names(&plan.voters),
        error: None,
    });
    let left_out: BTreeSet<String> = plans
        .iter()
        .flat_map(|plan| peer_names(&plan.lost))
        .collect();

    let mut note = format!("The cluster continues in epoch {}.", intent.epoch.number);
    if !left_out.is_empty() {
        note += &format!(
            " No longer members: {}. When one of them returns, save its data with `diwan backup \
             --local`. Then stop it, move its data directory away, start it with --join, and run \
             `diwan cluster add` for it, with --standby if it is at another site.",
            Vec::from_iter(left_out).join(", ")
        );
    }
    MembershipResult {
        done: true,
        groups: groups.collect(),
        note: Some(note),
        takeover: intent.is_takeover.then(|| TakeoverReport {
            complete_until_ms: intent.complete_until_ms,
            ..TakeoverReport::default()
        }),
    }
}
