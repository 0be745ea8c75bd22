//! The part of the monitor's knowledge that survives a restart, in the file `members`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use diwan_service_role::Availability;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::assessment::{Fences, Peers};
use super::report::HealthReport;
use crate::settings::shared::SharedSettings;

/// Time for which a former member is contacted, unless it confirms earlier that it is fenced.
const FORMER_MEMBER_LIFETIME_MS: u64 = 30 * 24 * 3_600_000;
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PersistentState {
    pub(super) fences: Fences,
    /// The other members with their last reported settings, which also count while they are down.
    pub(super) members: BTreeMap<String, SharedSettings>,
    /// Former members that may still be serving, each with the wall time of its removal. They are
    /// contacted, because a node port without a token rejects their own requests.
    former_members: BTreeMap<String, u64>,
}

impl PersistentState {
    pub(super) fn update_members(&mut self, own: &HealthReport, peers: &Peers, wall_ms: u64) {
        let report_of = |node: &str| peers.get(node)?.report.as_ref();
        let members = own.other_members();

        let departed = self.members.keys().filter(|node| !members.contains(*node));
        self.former_members
            .extend(departed.map(|node| (node.clone(), wall_ms)));
        self.former_members.retain(|node, removed_ms| {
            let has_stopped_serving = report_of(node).is_some_and(|report| {
                let mut logs = report.logs.values();
                logs.all(|log| log.availability == Availability::Fenced)
                    || !report.shares_history_with(own)
            });
            let has_expired = wall_ms > *removed_ms + FORMER_MEMBER_LIFETIME_MS;
            !members.contains(node) && !has_stopped_serving && !has_expired
        });

        self.members.retain(|node, _| members.contains(node));
        for node in members {
            // A node sends no settings to a node that it does not know as a member.
            let report = report_of(&node).filter(|report| !report.settings.0.is_empty());
            let settings = self.members.entry(node).or_default();
            if let Some(report) = report {
                settings.clone_from(&report.settings);
            }
        }
    }

    /// Returns the nodes with which reports are exchanged. They include the leaders that members
    /// name, because a node that was down for long may not know any of those.
    pub(super) fn contacts(&self, own_name: &str, peers: &Peers) -> BTreeSet<String> {
        let members = self.members.keys();
        let leaders = members
            .clone()
            .filter_map(|member| peers.get(member)?.report.as_ref())
            .flat_map(|report| report.logs.values())
            .filter_map(|log| log.leader.as_ref());

        let contacts = members.chain(self.former_members.keys()).chain(leaders);
        contacts.filter(|node| *node != own_name).cloned().collect()
    }
}

/// Saves each change in the background, so that a hung disk does not stop the monitor.
pub(super) async fn save_on_change(path: PathBuf, mut memory: watch::Receiver<PersistentState>) {
    while memory.changed().await.is_ok() {
        let content = memory.borrow_and_update().clone();
        if let Err(error) = diwan_storage_state_file::save(&path, &content).await {
            tracing::warn!(path = %path.display(), %error, "cannot save the list of members; will retry");
            tokio::time::sleep(RETRY_INTERVAL).await;
            memory.mark_changed();
        }
    }
}
