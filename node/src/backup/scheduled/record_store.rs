//! Reads and writes the replicated state of the scheduled backups.
//!
//! The record, the chain of uploads and the verification are three values of the node's key-value
//! store, which earlier releases replicate like any other. They therefore need no log version.

use std::time::Duration;

use diwan_storage_log::{ProposalError, ReadError};
use diwan_storage_runtime::NodeHandle;
use tokio::sync::{Mutex, oneshot};

use super::name::{cluster_directory_name, strip_fork};
use super::record::Record;
use super::uploads::Chain;
use super::verification::Verification;
use crate::cluster::monitor::Monitor;
use crate::logs::meta::{self, PutError, Registers};

const RECORD_KEY: &str = "diwan.backup";
const CHAIN_KEY: &str = "diwan.backup.uploads";
const VERIFICATION_KEY: &str = "diwan.backup.verification";
const LOG_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub(super) enum RecordError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Proposal(#[from] ProposalError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Put(#[from] PutError),
    #[error("the key-value store of /meta has rejected the key {0}: {1}")]
    Rejected(&'static str, String),
    #[error("a Raft group of the node does not respond")]
    NoResponse,
    #[error(
        "{member} has the log {log}, whose role is off on this node; turn the role on, or make a \
         member with all roles the leader of the group {group}"
    )]
    MissingLog {
        member: String,
        log: String,
        group: String,
    },
    #[error("the cluster has no ID yet")]
    NoClusterId,
}

/// Reads and writes the [`Record`], the [`Chain`] and the [`Verification`].
pub(super) struct RecordStore {
    pub(super) node: NodeHandle,
    /// The name of the group that replicates `registers`.
    pub(super) group: String,
    pub(super) registers: Registers,
    pub(super) monitor: Monitor,
    /// Makes each comparison and its write one step for the leader's tasks.
    pub(super) update_lock: Mutex<()>,
}

impl RecordStore {
    /// Returns this node's copy, which may be stale, or `None` while the cluster has no ID.
    pub(super) fn read_local(&self) -> Option<Record> {
        let report = self.monitor.own_report();
        let cluster_id = report.logs.get(&self.group)?.cluster_id.as_ref()?;
        let cluster = cluster_directory_name(cluster_id, &report.epoch);

        // A restored copy has the record of its source, whose backups are not its own.
        let stored = self
            .registers
            .get(RECORD_KEY)
            .and_then(|json| serde_json::from_slice::<Record>(&json).ok());
        let own = stored.filter(|record| strip_fork(&record.cluster) == cluster);
        Some(own.unwrap_or_else(|| Record {
            cluster,
            ..Record::default()
        }))
    }

    /// Returns this node's copy of the chain of `record`'s cluster, which may be stale.
    pub(super) fn read_local_chain(&self, record: &Record) -> Option<Chain> {
        let chain: Chain = serde_json::from_slice(&self.registers.get(CHAIN_KEY)?).ok()?;
        (chain.cluster == record.cluster).then_some(chain)
    }

    /// Returns this node's copy of the verification of `record`'s cluster, which may be stale.
    pub(super) fn read_local_verification(&self, record: &Record) -> Option<Verification> {
        let stored = self.registers.get(VERIFICATION_KEY)?;
        let verification: Verification = serde_json::from_slice(&stored).ok()?;
        (verification.cluster == record.cluster).then_some(verification)
    }

    /// Returns the record with all changes that were committed before the call.
    pub(super) async fn read_current(&self) -> Result<Record, RecordError> {
        self.wait_until_current(std::slice::from_ref(&self.group))
            .await?;
        self.read_local().ok_or(RecordError::NoClusterId)
    }

    /// Waits until this node has applied everything that was committed in `logs` before the call.
    pub(super) async fn wait_until_current(&self, logs: &[String]) -> Result<(), RecordError> {
        let mut barriers = Vec::new();
        for log in logs {
            let (sender, barrier) = oneshot::channel();
            let group = log.clone();
            self.node.of(log).run(move |node| {
                node.read(&group, move |result| {
                    let _ = sender.send(result);
                });
            });
            barriers.push(barrier);
        }

        for barrier in barriers {
            wait_for_log(barrier).await??;
        }
        Ok(())
    }

    /// Returns whether this node is the leader of its own group, according to the last report.
    pub(super) fn is_leader(&self) -> bool {
        let report = self.monitor.own_report();
        let log = report.logs.get(&self.group);
        log.is_some_and(|log| log.leader.as_ref() == Some(&report.name))
    }

    /// A backup needs every log. Other alerts and the status report a log without a leader.
    pub(super) fn has_all_leaders(&self) -> bool {
        let report = self.monitor.own_report();
        report.logs.values().all(|log| log.leader.is_some())
    }

    /// Backups that lack a role would replace the complete ones.
    pub(super) fn check_has_all_logs(&self) -> Result<(), RecordError> {
        let own_report = self.monitor.own_report();
        let members = own_report.other_members();

        for (member, report) in self.monitor.reports() {
            let mut used_logs = report
                .logs
                .into_iter()
                .filter(|(_, log)| log.last_index > 0);
            let missing_log = used_logs.find(|(name, _)| !own_report.logs.contains_key(name));

            if let Some((log, _)) = missing_log
                && members.contains(&member)
            {
                let group = self.group.clone();
                return Err(RecordError::MissingLog { member, log, group });
            }
        }
        Ok(())
    }

    /// Stores `new`, unless `old` is stale or this node is not the leader. Returns whether it has.
    pub(super) async fn replace(&self, old: &Record, new: &Record) -> Result<bool, RecordError> {
        let _update = self.update_lock.lock().await;
        if self.read_current().await? != *old {
            return Ok(false);
        }
        self.put(RECORD_KEY, serde_json::to_vec(new)?).await
    }

    /// Stores a verification, unless this node is not the leader. Returns whether it has.
    pub(super) async fn put_verification(&self, new: &Verification) -> Result<bool, RecordError> {
        self.put(VERIFICATION_KEY, serde_json::to_vec(new)?).await
    }

    /// Like [`replace`](Self::replace), for the chain.
    pub(super) async fn replace_chain(
        &self,
        old: Option<&Chain>,
        new: &Chain,
    ) -> Result<bool, RecordError> {
        let _update = self.update_lock.lock().await;
        let record = self.read_current().await?;
        if self.read_local_chain(&record).as_ref() != old || record.cluster != new.cluster {
            return Ok(false);
        }
        self.put(CHAIN_KEY, serde_json::to_vec(new)?).await
    }

    async fn put(&self, key: &'static str, value: Vec<u8>) -> Result<bool, RecordError> {
        let command = meta::encode_put(key, &value)?;
        let (sender, outcome) = oneshot::channel();
        let group = self.group.clone();
        self.node.run(move |node| {
            node.propose(&group, command, move |result| drop(sender.send(result)));
        });

        match wait_for_log(outcome).await? {
            Ok(committed) if committed.answer.is_empty() => Ok(true),
            Ok(rejected) => {
                let reason = String::from_utf8_lossy(&rejected.answer);
                Err(RecordError::Rejected(key, reason.into_owned()))
            }
            Err(ProposalError::NotLeader { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

async fn wait_for_log<T>(response: oneshot::Receiver<T>) -> Result<T, RecordError> {
    match tokio::time::timeout(LOG_TIMEOUT, response).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(_)) | Err(_) => Err(RecordError::NoResponse),
    }
}
