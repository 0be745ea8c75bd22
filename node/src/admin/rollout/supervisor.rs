//! Advances the drains, and aborts the lanes whose conditions have become true.
//!
//! Each change is conditional on the revision that it is based on, so it does no harm if two nodes
//! do this at the same time.

use std::time::Duration;

use diwan_core_clock::unix_ms;
use diwan_core_rollout::{Drain, Routing, Rules};
use diwan_wire_admin::ApiError;
use diwan_wire_admin::lanes::{LaneRecord, LaneState};
use tokio::time::{Instant, sleep};

use super::Rollouts;
use super::lanes::evaluate_condition;
use super::observation::observe_cluster;
use super::{change_rules, store_rules};

const DRAIN_INTERVAL: Duration = Duration::from_millis(200);
/// The pause grows with the time of an observation, which reads the whole registry.
const DRAIN_INTERVAL_MAX: Duration = Duration::from_secs(1);
const CONDITION_INTERVAL: Duration = Duration::from_secs(2);

/// Returns whether this node leads the registry's log. With an external log store, all nodes act.
pub(super) fn is_supervisor(rollouts: &Rollouts) -> bool {
    let report = rollouts.monitor.own_report();
    let log = report.logs.get(diwan_service_registry::role::ROLE.logs[0]);
    let is_leader = log.is_some_and(|log| log.leader.as_ref() == Some(&report.name));
    (is_leader || rollouts.has_external_logs) && !rollouts.view.is_paused()
}

pub(super) async fn follow_drains(rollouts: Rollouts) {
    let mut changes = rollouts.routing.watch();
    while changes
        .wait_for(|it| !it.rules().drains.is_empty())
        .await
        .is_ok()
    {
        let started = Instant::now();
        if is_supervisor(&rollouts)
            && let Err(error) = advance_drains(&rollouts, &rollouts.routing.current()).await
        {
            tracing::debug!(%error, "cannot store the progress of the drains");
        }
        sleep((started.elapsed() * 4).clamp(DRAIN_INTERVAL, DRAIN_INTERVAL_MAX)).await;
    }
}

async fn advance_drains(rollouts: &Rollouts, routing: &Routing) -> Result<(), ApiError> {
    let drains = &routing.rules().drains;
    let hosts = drains.iter().flat_map(Drain::observed_hosts);
    let report = observe_cluster(rollouts, routing, Some(hosts.collect())).await;

    let advanced = Vec::from_iter(
        drains
            .iter()
            .map(|it| it.advance(&report.observation, unix_ms())),
    );
    let rules = Rules {
        drains: advanced.iter().flatten().cloned().collect(),
        ..Rules::clone(routing.rules())
    };
    if !store_rules(rollouts, routing, &rules).await? {
        return Ok(());
    }

    for (before, after) in drains.iter().zip(advanced) {
        match after.map(|drain| drain.phase) {
            None => tracing::info!(instance = before.id(), "a drain has ended"),
            Some(phase) if phase != before.phase => {
                tracing::info!(
                    instance = before.id(),
                    ?phase,
                    "a drained instance has changed its state"
                );
            }
            Some(_) => {}
        }
    }
    Ok(())
}

pub(super) async fn follow_abort_conditions(rollouts: Rollouts) {
    let mut changes = rollouts.routing.watch();
    while changes
        .wait_for(|it| !it.rules().lanes.is_empty())
        .await
        .is_ok()
    {
        sleep(CONDITION_INTERVAL).await;
        if !is_supervisor(&rollouts) {
            continue;
        }

        for record in &rollouts.routing.current().rules().lanes {
            // The lane's status reports a condition that cannot be evaluated.
            if let Err(error) = abort_if_condition_holds(&rollouts, record).await {
                tracing::debug!(lane = record.lane.name, %error, "cannot check the abort condition");
            }
        }
    }
}

async fn abort_if_condition_holds(
    rollouts: &Rollouts,
    record: &LaneRecord,
) -> Result<(), ApiError> {
    let (Some(condition), LaneState::Active) = (&record.lane.abort_when, record.state) else {
        return Ok(());
    };
    let Some(value) = evaluate_condition(rollouts, condition).await? else {
        return Ok(());
    };

    let name = &record.lane.name;
    let reason = format!("{condition} had the value {value}");
    tracing::warn!(lane = name, reason, "aborting a lane");

    change_rules(rollouts, &|rules| {
        // An operator may have changed the lane during the evaluation.
        if rules.lane(name)? != record {
            return Ok(());
        }
        rules.finish_lane(name, LaneState::Aborted, Some(reason.clone()), unix_ms())
    })
    .await
}
