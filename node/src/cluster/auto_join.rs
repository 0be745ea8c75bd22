//! Adds the new nodes that have `cluster.auto_join`.
//!
//! The request is part of the new node's health report. The members need neither the setting nor
//! the node's name, because Kubernetes restarts none of them while a new pod is not ready.

use std::collections::BTreeMap;
use std::time::Duration;

use diwan_storage_raft::PeerId;
use diwan_storage_runtime::NodeHandle;
use diwan_wire_admin::cluster::MembershipQuery;

use super::monitor::{HealthReport, Monitor};
use super::{MembershipChange, apply_membership_change};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Pause after a failed addition, which usually needs an operator or a repair.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which a node that has just reported may fail to respond, as while its name is new.
const RESPONSE_TIMEOUT_MS: u64 = 5_000;

/// Adds the nodes that request it while this node leads `system_group`. The node port must require
/// the cluster token. `record_change` receives each added node and whether all groups have it.
pub(crate) async fn add_joining_nodes(
    node: NodeHandle,
    monitor: Monitor,
    system_group: String,
    record_change: impl Fn(&PeerId, bool),
) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;

        let own = monitor.own_report();
        let mut has_failed = false;
        for new in nodes_to_add(&own, &monitor.reports(), &system_group) {
            let is_done = add_node(&node, &monitor, &new).await;
            record_change(&new, is_done);
            has_failed |= !is_done;
        }

        if has_failed {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Returns the nodes that this node must add.
fn nodes_to_add(
    own: &HealthReport,
    reports: &BTreeMap<String, HealthReport>,
    system_group: &str,
) -> Vec<PeerId> {
    let system = own.logs.get(system_group);
    let Some(system) = system.filter(|log| log.leader.as_ref() == Some(&own.name)) else {
        return Vec::new();
    };

    let standbys = own.standbys();
    let is_missing = |report: &&HealthReport| {
        let mut logs = report
            .wants_to_join
            .iter()
            .filter_map(|log| own.logs.get(log));
        // A removed node has the old entries of the system group, and asks only for new logs.
        let is_new_or_member = system.voters.contains(&report.name)
            || report.wants_to_join.iter().any(|log| log == system_group);

        is_new_or_member
            && !standbys.contains(&report.name)
            && logs.any(|log| log.leader.is_some() && !log.voters.contains(&report.name))
    };
    let missing = reports.values().filter(is_missing);
    missing
        .filter_map(|report| report.name.parse().ok())
        .collect()
}

async fn add_node(node: &NodeHandle, monitor: &Monitor, new: &PeerId) -> bool {
    tracing::info!(%new, "adding a node that has cluster.auto_join");
    let change = MembershipChange::Add(new.clone());
    let query = MembershipQuery {
        wait_ms: Some(RESPONSE_TIMEOUT_MS),
        ..MembershipQuery::default()
    };

    let error = match apply_membership_change(node, monitor, &change, &query).await {
        Ok(result) => {
            if let Some(note) = result.note {
                tracing::warn!(%new, "{note}");
            }
            let mut groups = result.groups.into_iter();
            groups.find_map(|row| Some(format!("{}: {}", row.group, row.error?)))
        }
        Err(reason) => Some(reason.to_owned()),
    };

    match &error {
        Some(error) => tracing::warn!(%new, error, "cannot add a node; will retry"),
        None => tracing::info!(%new, "added a node to all groups"),
    }
    error.is_none()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_the_leader_adds_and_only_a_node_that_asks_and_is_missing() {
        let log = |leader: &str, voters: &[&str], learners: &[&str]| json!({ "leader": leader, "voters": voters, "learners": learners });
        let without_new = log("a:1", &["a:1"], &[]);
        let with_new = log("a:1", &["a:1", "n:1"], &[]);
        let with_standby = log("a:1", &["a:1"], &["n:1"]);
        let led_by_other = log("b:1", &["a:1", "b:1"], &[]);
        let parse = |report: Value| serde_json::from_value::<HealthReport>(report).unwrap();

        for (case, system, tx, wanted, is_added) in [
            ("new", &without_new, &without_new, "system", true),
            ("half added", &with_new, &without_new, "tx", true),
            ("lost volume", &with_new, &with_new, "system", false),
            (
                "removed, with an extra role",
                &without_new,
                &without_new,
                "mq",
                false,
            ),
            (
                "removed, with a new role",
                &without_new,
                &without_new,
                "tx",
                false,
            ),
            ("standby", &with_standby, &without_new, "tx", false),
            ("on a follower", &led_by_other, &without_new, "tx", false),
        ] {
            let own = parse(json!({ "name": "a:1", "logs": { "system": system, "tx": tx } }));
            let new = parse(json!({ "name": "n:1", "wants_to_join": [wanted] }));

            let added = nodes_to_add(&own, &[("n:1".to_owned(), new)].into(), "system");

            assert_eq!(!added.is_empty(), is_added, "{case}");
        }
    }
}
