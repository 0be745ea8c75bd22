//! Measures the time up to which a standby has all writes.
//!
//! A read barrier finishes once this node has applied every write that was acknowledged before it
//! started. Its start is therefore a time up to which the copy is complete, even for an idle log.

use std::path::PathBuf;
use std::time::Duration;

use diwan_core_metrics::Readings;
use diwan_service_role::Epoch;
use diwan_storage_runtime::NodeHandle;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{Monitor, TICK};
use crate::cluster::RETRY_INTERVAL;
use crate::cluster::new_members::catch_up;
use crate::cluster::standbys::missing_logs;

/// Maximum wait for one barrier.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for which a failed barrier is repeated, so that one slow log does not void the others.
const RETRY_DURATION: Duration = Duration::from_secs(4);
const SYNC_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Minimum time between two writes of the file that keeps the result across a restart.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);

impl Monitor {
    /// Repeats the measurement while this node is a standby. `path` stores the result.
    pub(super) async fn track_standby_progress(self, path: PathBuf) {
        let mut saved_ms = self.state().complete_until_ms;
        let mut saved_at = Instant::now();

        loop {
            let is_standby = self.state().own.is_standby();
            let started_ms = self.clock.now_ms();
            if !is_standby {
                self.state().complete_until_ms = None;
            } else if self.copy_all_logs().await {
                self.state().complete_until_ms = Some(started_ms);
            }

            let complete_until_ms = self.state().complete_until_ms;
            if complete_until_ms != saved_ms && saved_at.elapsed() >= SAVE_INTERVAL {
                saved_at = Instant::now();
                match diwan_storage_state_file::save(&path, &complete_until_ms).await {
                    Ok(()) => saved_ms = complete_until_ms,
                    Err(error) => tracing::warn!(%error, "cannot save the standby's progress"),
                }
            }
            sleep(TICK).await;
        }
    }

    /// Returns whether every write that was acknowledged before the call is on this node's disk.
    async fn copy_all_logs(&self) -> bool {
        let own = self.own_report();
        if !missing_logs(&own.name, &own, &self.reports()).is_empty() {
            return false;
        }

        let mut copies = JoinSet::new();
        for log in own.logs.keys() {
            copies.spawn(copy_log(self.node.clone(), log.clone()));
        }
        let is_copied = copies.join_all().await.into_iter().all(|is_done| is_done);

        // During a takeover, the barriers succeed in a history that lacks the lost writes.
        let epoch = self.node.cluster_suffix().await;
        let epoch = Epoch::from_suffix(&epoch.unwrap_or_default());
        is_copied && epoch == own.epoch && self.unfinished_recovery(&epoch).is_none()
    }

    /// Returns the age of a standby's copy, or `None` if it has not reported a complete one.
    pub(crate) fn standby_lag_ms(&self, standby: &str) -> Option<u64> {
        let own = self.own_report();
        if own.name == standby {
            return own.lag_ms;
        }

        let state = self.state();
        let peer = state.peers.get(standby)?;
        let lag_ms = peer.report.as_ref()?.lag_ms?;
        Some(match peer.current_report(state.now) {
            Some(_) => lag_ms,
            None => lag_ms + state.now.saturating_sub(peer.reported_at).as_millis() as u64,
        })
    }

    pub(super) fn read_standby_metrics(&self, readings: &Readings) {
        for standby in self.own_report().standbys() {
            let labels = [("standby", standby.as_str())];
            let lag_ms = self.standby_lag_ms(&standby);

            let help = "1 if the standby has reported a complete copy of all logs";
            let is_complete = f64::from(lag_ms.is_some());
            readings.add("diwan_standby_complete", help, &labels, is_complete);

            if let Some(lag_ms) = lag_ms {
                let help = "Age of the standby's copy, which is the most that a takeover loses";
                let lag_seconds = lag_ms as f64 / 1_000.0;
                readings.add("diwan_standby_lag_seconds", help, &labels, lag_seconds);
            }
        }
    }
}

async fn copy_log(node: NodeHandle, log: String) -> bool {
    let started = Instant::now();
    while !catch_up(&node, &log, BARRIER_TIMEOUT).await {
        if started.elapsed() >= RETRY_DURATION {
            return false;
        }
        sleep(RETRY_INTERVAL).await;
    }

    // A node can apply an entry before it has synced it.
    let mut required_index = None;
    loop {
        let name = log.clone();
        let host = node.of(&log);
        let Some(status) = host.query(move |node| node.status(&name)).await.flatten() else {
            return false;
        };
        if status.stable >= *required_index.get_or_insert(status.applied) {
            return true;
        }
        sleep(SYNC_CHECK_INTERVAL).await;
    }
}
