//! The node's current assessment of the cluster, which its roles follow.

use std::collections::BTreeMap;
use std::str::FromStr;

use diwan_storage_archive::Retention;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// Whether this node may serve the clients of a log. The variants are ordered from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Availability {
    /// The node follows a leader, or lost it only a moment ago.
    #[default]
    Serving,
    /// The log has no leader, and too many voters are known to be down for one to exist elsewhere.
    NoMajority,
    /// The node makes no progress, while the other members may continue without it.
    CutOff,
    /// The node was removed, a forced recovery left it out, or a majority rejects its token.
    Fenced,
}

/// The cluster-wide settings of each node, as TOML values by their dotted names.
pub type SettingsByNode = BTreeMap<String, BTreeMap<String, String>>;

/// The availability of each log on this node, and the settings of the members.
#[derive(Debug, Default)]
pub struct ClusterView {
    availability: Mutex<BTreeMap<String, watch::Sender<Availability>>>,
    settings: Mutex<SettingsByNode>,
    /// The minimum retention time of the archive of each log that has one.
    archive_keep_ms_min: Mutex<BTreeMap<String, u64>>,
    is_paused: watch::Sender<bool>,
}

impl ClusterView {
    pub fn watch_availability(&self, log: &str) -> watch::Receiver<Availability> {
        let mut channels = self.availability.lock();
        channels.entry(log.to_owned()).or_default().subscribe()
    }

    /// Returns the worst availability among `logs`.
    pub fn availability(&self, logs: &[&str]) -> Availability {
        let channels = self.availability.lock();
        let existing = logs.iter().filter_map(|log| channels.get(*log));
        let worst = existing.map(|channel| *channel.borrow()).max();
        worst.unwrap_or_default()
    }

    /// Publishes the availability of a log, and returns whether it has changed.
    pub fn set_availability(&self, log: &str, availability: Availability) -> bool {
        let mut channels = self.availability.lock();
        let channel = channels.entry(log.to_owned()).or_default();
        channel.send_if_modified(|current| std::mem::replace(current, availability) != availability)
    }

    /// Returns whether the roles must not contact other systems on their own initiative. That is
    /// the case in a paused copy of a cluster, and on a node that still waits to join a cluster.
    pub fn is_paused(&self) -> bool {
        *self.is_paused.borrow()
    }

    /// Waits while [`is_paused`](Self::is_paused) is true.
    pub async fn until_resumed(&self) {
        let mut is_paused = self.is_paused.subscribe();
        // The wait cannot fail, because `self` has the sender.
        let _ = is_paused.wait_for(|is_paused| !is_paused).await;
    }

    pub fn set_paused(&self, is_paused: bool) {
        self.is_paused.send_replace(is_paused);
    }

    pub fn set_settings(&self, settings: SettingsByNode) {
        *self.settings.lock() = settings;
    }

    /// Returns the last known value of a numeric or boolean setting on each of `members`. Returns
    /// `None` if one of them has not reported it.
    pub fn setting_values<T: FromStr>(&self, members: &[String], key: &str) -> Option<Vec<T>> {
        let settings = self.settings.lock();
        let value_on = |member| settings.get(member)?.get(key)?.parse().ok();
        members.iter().map(value_on).collect()
    }

    /// Makes the archive of `log` keep its records for at least `keep_ms`.
    pub fn set_archive_keep_min(&self, log: &str, keep_ms: u64) {
        self.archive_keep_ms_min
            .lock()
            .insert(log.to_owned(), keep_ms);
    }

    /// Returns the largest limits that this node or a member has reported. Nothing expires before
    /// the first report.
    pub(crate) fn archive_retention(&self, log: &str) -> Retention {
        let keep_ms_min = self.archive_keep_ms_min.lock().get(log).copied();
        let settings = self.settings.lock();
        let largest = |key: &str| {
            let values = settings
                .values()
                .filter_map(|node| node.get(key)?.parse().ok());
            values.max().unwrap_or(u64::MAX)
        };

        let keep_ms = largest("archive.keep_hours").saturating_mul(3_600_000);
        Retention {
            keep_ms: keep_ms.max(keep_ms_min.unwrap_or(0)),
            entries_max: largest("archive.entries_max"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_retention_is_the_maximum_over_all_members() {
        let view = ClusterView::default();
        assert_eq!(view.archive_retention("tx").keep_ms, u64::MAX);

        let settings = serde_json::json!({
            "a": { "archive.keep_hours": "10", "archive.entries_max": "9" },
            "b": { "archive.keep_hours": "2", "archive.entries_max": "100" },
            "earlier release": {},
        });
        view.set_settings(serde_json::from_value(settings).unwrap());

        let expected = Retention {
            keep_ms: 36_000_000,
            entries_max: 100,
        };
        assert_eq!(view.archive_retention("tx"), expected);

        // A log's own minimum applies only if it is longer, and only to that log.
        for (keep_ms_min, keep_ms) in [(1, 36_000_000), (99_000_000, 99_000_000)] {
            view.set_archive_keep_min("config", keep_ms_min);
            assert_eq!(view.archive_retention("config").keep_ms, keep_ms);
            assert_eq!(view.archive_retention("tx"), expected);
        }
    }
}
