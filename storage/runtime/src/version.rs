//! Command version upgrades.
//!
//! A new command version takes effect once all members support it. The leader queries them and then
//! raises the version with a log entry, so all replicas switch at the same index.

use std::collections::HashMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use bytes::Bytes;
use diwan_core_timer::Backoff;
use diwan_storage_log::provider::{Kind, Versions};
use diwan_storage_raft::PeerId;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::node::Node;
use crate::service::ServiceReply;

/// Class of the version query. The request is a log name, and the response is the highest supported
/// command version as a `u32`.
pub(crate) const VERSION_CLASS: &str = "diwan.Version";
/// Interval between version queries while a log is below this binary's version. The interval starts
/// shorter, so that a new log in an external store is upgraded before it is used much.
const QUERY_INTERVAL: Duration = Duration::from_secs(1);
const FIRST_QUERY_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout of a version query.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// Upgrades the command version of the logs that this node leads, until the node stops.
pub(crate) async fn upgrade_log_versions(node: Weak<Node>, leads_outdated_log: Rc<Notify>) {
    // The member that blocks each log's upgrade, so that the warning is logged only once.
    let mut blockers = HashMap::new();
    let mut backoff = Backoff::new(FIRST_QUERY_INTERVAL, QUERY_INTERVAL);
    loop {
        // A new leader does not wait, because its clients may need the newest commands at once.
        let _ = timeout(backoff.next_delay(), leads_outdated_log.notified()).await;

        let Some(upgradable) = node.upgrade().map(|node| node.upgradable_logs()) else {
            return;
        };
        let mut queries = JoinSet::new();
        for (log, versions) in upgradable {
            queries.spawn_local(upgrade_log_version(node.clone(), log, versions));
        }

        let mut current_blockers = HashMap::new();
        while let Some(outcome) = queries.join_next().await {
            let Ok(Some((log, member))) = outcome else {
                continue;
            };
            if blockers.get(&log) != Some(&member) {
                tracing::warn!(log, %member, "this member blocks the upgrade of the log's command version; upgrade, start or remove it");
            }
            current_blockers.insert(log, member);
        }
        blockers = current_blockers;
    }
}

/// Raises a log's version to the highest that all members support. Returns the log and a member if
/// that member is too old or does not respond.
async fn upgrade_log_version(
    node: Weak<Node>,
    log: String,
    versions: Versions,
) -> Option<(String, PeerId)> {
    let mut common_version = versions.program;
    for member in node.upgrade()?.members(&log) {
        let member: PeerId = member.parse().ok()?;
        let node = node.upgrade()?;
        if member == node.id {
            continue;
        }

        let response = node.call(&member, VERSION_CLASS, log.as_bytes(), PEER_TIMEOUT);
        drop(node);
        let supported = response
            .await
            .ok()
            .and_then(|bytes| bytes.as_ref().try_into().ok());
        common_version = common_version.min(supported.map_or(0, u32::from_be_bytes));

        if common_version <= versions.log {
            return Some((log, member));
        }
    }

    // Ignore the outcome, because the next round checks again.
    node.upgrade()?.propose_entry(
        &log,
        Kind::Version(common_version),
        Bytes::new(),
        Box::new(drop),
    );
    None
}

impl Node {
    /// Returns the logs that this node leads and whose version is below the one this binary
    /// supports.
    fn upgradable_logs(&self) -> Vec<(String, Versions)> {
        let mut upgradable = Vec::new();
        let mut add_if_behind = |log: &String, is_leader: bool, versions: Versions| {
            if is_leader && versions.log < versions.program {
                upgradable.push((log.clone(), versions));
            }
        };
        self.for_each_group(|hosted| {
            add_if_behind(
                &hosted.name,
                hosted.envelope_writer.epoch().is_some(),
                hosted.machine.versions(),
            )
        });
        for (log, external_log) in self.external_logs.borrow().iter() {
            add_if_behind(log, external_log.leads(), external_log.versions());
        }
        upgradable
    }

    /// Responds to a version query. The version is 0 if this node does not have the log.
    pub(crate) fn respond_with_version(&self, log: &str, reply: ServiceReply) {
        let versions = match self.group_index_of(log) {
            Some(group_index) => {
                Some(self.with_group(group_index, |hosted| hosted.machine.versions()))
            }
            None => self
                .external_log(log)
                .map(|external_log| external_log.versions()),
        };
        let supported = versions
            .map_or(0, |log_versions| log_versions.program)
            .to_be_bytes();
        reply.send(Bytes::copy_from_slice(&supported));
    }
}
