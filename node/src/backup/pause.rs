//! Paused copies: clusters from `diwan restore --paused`, which contact no other system.
//!
//! The name of such a cluster has a tag, which each member receives before its first entry. The
//! cluster is paused until its key-value store says otherwise, so a node that lags stays paused.
//!
//! Jobs, sagas, transactions and alerts act only on the leader of their log, so it is enough to
//! hide the leadership from them. Other work asks the [`ClusterView`].

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use diwan_service_role::{Availability, ClusterView, RoleDescriptor};
use diwan_storage_backup::PAUSED_TAG;
use diwan_storage_log::Event;
use diwan_storage_runtime::{NodeHandle, ProposeError};
use parking_lot::Mutex;

use crate::logs::meta::{self, PutError, Registers};

/// The key whose value is the name of the cluster that was resumed. A copy of a resumed copy has
/// the key too, but another name.
const RESUMED_KEY: &str = "diwan.resumed";
/// A file with the same value, so that a resumed node need not wait for its log after a restart.
const RESUMED_FILE: &str = "resumed";
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The roles whose leaders call other systems.
static CALLING_ROLES: [&RoleDescriptor; 4] = [
    &diwan_service_job::role::ROLE,
    &diwan_service_saga::role::ROLE,
    &diwan_service_tx::role::ROLE,
    &diwan_service_metrics::role::ROLE,
];

#[derive(Debug, thiserror::Error)]
pub(crate) enum ResumeError {
    #[error("this cluster was not restored with --paused")]
    NeverPaused,
    #[error(transparent)]
    Put(#[from] PutError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("the key-value store of /meta has rejected the key {RESUMED_KEY}: {0}")]
    Rejected(String),
}

/// Returns the name of the cluster with this suffix if it was restored as a paused copy. A forced
/// recovery appends its epoch to the name.
fn paused_copy_name(suffix: &str) -> Option<&str> {
    let end = suffix.find(PAUSED_TAG)? + PAUSED_TAG.len();
    Some(&suffix[..end])
}

/// Returns whether a data directory with this cluster suffix is a copy that has not been resumed.
pub(crate) fn is_paused_directory(data: &Path, suffix: &str) -> bool {
    let resumed_name = || std::fs::read_to_string(data.join(RESUMED_FILE)).unwrap_or_default();
    paused_copy_name(suffix).is_some_and(|name| name != resumed_name())
}

/// Hides this node's leaderships from the roles that would call other systems. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct LeadershipGate {
    view: Arc<ClusterView>,
    /// The logs of which this node is the leader without their role's knowledge.
    hidden: Arc<Mutex<BTreeSet<&'static str>>>,
}

impl LeadershipGate {
    pub(crate) fn new(view: Arc<ClusterView>) -> Self {
        Self {
            view,
            hidden: Arc::default(),
        }
    }

    /// Returns whether the state machine of `log` may receive `event`.
    pub(super) fn admits(&self, log: &'static str, event: &Event) -> bool {
        let calls_out = || CALLING_ROLES.iter().any(|role| role.logs.contains(&log));

        let mut hidden = self.hidden.lock();
        match event {
            Event::StartLeading { .. } if self.view.is_paused() && calls_out() => {
                hidden.insert(log);
                false
            }
            Event::StopLeading { .. } => !hidden.remove(log),
            _ => true,
        }
    }

    /// Lets the roles act, and ends each hidden leadership. A leader repeats only the calls of
    /// earlier terms, so the calls that became due during the pause need an election.
    fn open(&self, node: &NodeHandle) {
        self.view.set_paused(false);

        let hidden = std::mem::take(&mut *self.hidden.lock());
        for log in hidden {
            if self.view.availability(&[log]) != Availability::Fenced {
                node.set_electable(log, false);
                node.set_electable(log, true);
            }
        }
    }
}

/// The pause of this node's cluster.
pub(crate) struct Pause {
    pub(crate) node: NodeHandle,
    pub(crate) data: PathBuf,
    /// The name of the group that replicates `registers`.
    pub(crate) group: &'static str,
    pub(crate) registers: Registers,
    pub(crate) gate: LeadershipGate,
}

impl Pause {
    /// Keeps the gate up to date, until it is open for good.
    pub(crate) async fn start(self) -> Arc<Self> {
        let pause = Arc::new(self);
        let mut is_final = pause.update_gate().await;

        let follower = pause.clone();
        diwan_core_cold::spawn(async move {
            while !is_final {
                tokio::time::sleep(CHECK_INTERVAL).await;
                is_final = follower.update_gate().await;
            }
        });
        pause
    }

    /// Returns whether this node belongs to a paused copy.
    pub(crate) async fn is_paused_copy(&self) -> bool {
        let suffix = self.node.cluster_suffix().await.unwrap_or_default();
        self.gate.view.is_paused() && paused_copy_name(&suffix).is_some()
    }

    /// Resumes all members. Repeating it has no effect.
    pub(crate) async fn resume(&self) -> Result<(), ResumeError> {
        let suffix = self.node.cluster_suffix().await.unwrap_or_default();
        let name = paused_copy_name(&suffix).ok_or(ResumeError::NeverPaused)?;

        let command = meta::encode_put(RESUMED_KEY, name.as_bytes())?;
        let committed = self.node.propose(self.group, command).await?;
        if !committed.answer.is_empty() {
            let reason = String::from_utf8_lossy(&committed.answer);
            return Err(ResumeError::Rejected(reason.into_owned()));
        }

        self.update_gate().await;
        Ok(())
    }

    /// Returns true if the gate needs no further update.
    async fn update_gate(&self) -> bool {
        // A node has its cluster's suffix before its first entry, so the entries are read first.
        let Some(metrics) = self.node.metrics().await else {
            return true;
        };
        let Some(suffix) = self.node.cluster_suffix().await else {
            return true;
        };

        if let Some(name) = paused_copy_name(&suffix) {
            if is_paused_directory(&self.data, &suffix) && !self.store_if_resumed(name) {
                self.gate.view.set_paused(true);
                return false;
            }
            self.gate.open(&self.node);
            return true;
        }

        // An empty node joins the first cluster that contacts it, which may be paused.
        let groups = &metrics.groups;
        let is_empty = groups.iter().all(|group| group.status.last.index == 0);
        if is_empty && !groups.is_empty() {
            return false;
        }
        self.gate.open(&self.node);
        true
    }

    /// Returns whether the log has resumed the copy `name`, and then notes that in a file.
    fn store_if_resumed(&self, name: &str) -> bool {
        let resumed_name = self.registers.get(RESUMED_KEY);
        if resumed_name.is_none_or(|resumed_name| resumed_name != name) {
            return false;
        }

        tracing::info!("the paused copy was resumed");
        // Without the file, the node stays paused after a restart until it has replayed its log.
        if let Err(error) = std::fs::write(self.data.join(RESUMED_FILE), name) {
            tracing::warn!(%error, "cannot store that the copy was resumed");
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_resumed_copy_itself_is_no_longer_paused() {
        let data = tempfile::tempdir().unwrap();
        std::fs::write(data.path().join(RESUMED_FILE), "a1-paused").unwrap();

        for (suffix, is_paused) in [
            ("", false),
            ("b2", false),
            ("a1-paused", false),
            ("a1-paused~1~5~7", false),
            ("b2-paused", true),
            ("b2-paused~1~5~7", true),
        ] {
            let result = is_paused_directory(data.path(), suffix);
            assert_eq!(result, is_paused, "{suffix}");
        }
    }
}
