//! Copies the audit log between the members and the standbys.
//!
//! Each node requests the lines that it lacks from every other one. A node also passes on its
//! copies, so a new member receives the lines of nodes that no longer exist. A node announces its
//! new lines, because it may be about to leave.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use diwan_storage_runtime::{NodeHandle, ServiceReply};
use parking_lot::Mutex;
use tokio::task::{JoinSet, spawn_blocking};

use super::store::{AuditStore, Positions};
use crate::cluster::monitor::Monitor;

/// Class name of the request for the lines after [`Positions`]. Earlier releases reject it.
const LINES_CLASS: &str = "diwan.AuditLines";
/// Class name of the request to copy from the node that it names. The response follows the copy.
const NEWS_CLASS: &str = "diwan.AuditNews";
const NEWS_TIMEOUT: Duration = Duration::from_secs(1);
const NEWS_INTERVAL: Duration = Duration::from_millis(100);
/// The time for which a removed node is still a source. It records its own removal afterwards.
const FORMER_MEMBER_PERIOD: Duration = Duration::from_secs(600);
const RESPONSE_BYTES_MAX: usize = 256 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const COPY_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) type CopyError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone)]
pub(crate) struct AuditCopier {
    store: Arc<AuditStore>,
    node: NodeHandle,
    monitor: Monitor,
    /// The last time at which each other node was a member.
    members: Arc<Mutex<BTreeMap<String, Instant>>>,
}

impl AuditCopier {
    /// Serves the other nodes, and copies their lines, on the current runtime.
    pub(crate) fn start(store: Arc<AuditStore>, node: NodeHandle, monitor: Monitor) -> Self {
        let copier = Self {
            store,
            node,
            monitor,
            members: Arc::default(),
        };

        copier.serve_lines();
        copier.serve_news();
        diwan_core_cold::spawn(copier.clone().keep_copying());
        diwan_core_cold::spawn(copier.clone().keep_announcing());
        copier
    }

    /// Hands the last lines to the other nodes and to the collector, before the node stops.
    pub(crate) async fn flush(&self, timeout: Duration) {
        let store = self.store.clone();
        let drained = spawn_blocking(move || store.drain_collector(timeout));
        self.announce().await;
        let _ = drained.await;
    }

    fn serve_lines(&self) {
        let runtime = tokio::runtime::Handle::current();
        let store = self.store.clone();
        let handler = move |request: Bytes, reply: ServiceReply| {
            let store = store.clone();
            runtime.spawn_blocking(move || {
                // Dropping the reply reports an invalid request to the sender.
                if let Ok(mut positions) = serde_json::from_slice::<Positions>(&request) {
                    let lines = store.read_after(&mut positions, RESPONSE_BYTES_MAX);
                    let texts = Vec::from_iter(lines.into_iter().map(|(_, line)| line));
                    reply.send(texts.join("\n").into());
                }
            });
        };
        self.node.serve(LINES_CLASS, Arc::new(handler));
    }

    fn serve_news(&self) {
        let runtime = tokio::runtime::Handle::current();
        let copier = self.clone();
        let handler = move |request: Bytes, reply: ServiceReply| {
            let copier = copier.clone();
            let _context = runtime.enter();
            diwan_core_cold::spawn(async move {
                let member = String::from_utf8_lossy(&request);
                if copier.recent_members().contains(&*member)
                    && copier.copy_from(&member).await.is_ok()
                {
                    reply.send(Bytes::new());
                }
            });
        };
        self.node.serve(NEWS_CLASS, Arc::new(handler));
    }

    fn recent_members(&self) -> BTreeSet<String> {
        let current = self.monitor.own_report().other_members();
        let mut members = self.members.lock();
        members.extend(current.into_iter().map(|member| (member, Instant::now())));
        members.retain(|_, seen_at| seen_at.elapsed() < FORMER_MEMBER_PERIOD);
        members.keys().cloned().collect()
    }

    /// An unreachable member would delay the others.
    fn reachable_members(&self) -> BTreeSet<String> {
        let own_report = self.monitor.own_report();
        &own_report.other_members() - &own_report.unreachable
    }

    async fn keep_announcing(self) {
        loop {
            self.store.has_written.notified().await;
            self.announce().await;
            tokio::time::sleep(NEWS_INTERVAL).await;
        }
    }

    /// A member that misses the news finds the lines with its next request.
    async fn announce(&self) {
        let name = Bytes::from(self.monitor.own_report().name);
        let mut calls = JoinSet::new();
        for member in self
            .reachable_members()
            .iter()
            .filter_map(|member| member.parse().ok())
        {
            let node = self.node.clone();
            let name = name.clone();
            calls.spawn(
                async move { drop(node.call(member, NEWS_CLASS, name, NEWS_TIMEOUT).await) },
            );
        }
        calls.join_all().await;
    }

    async fn keep_copying(self) {
        // The first access imports the lines of a backup or an earlier release.
        let store = self.store.clone();
        let _ = spawn_blocking(move || store.import(&[])).await;

        let mut recovered_from = BTreeSet::new();
        loop {
            self.recent_members();
            for member in self.reachable_members() {
                let is_recovery = !recovered_from.contains(&member);
                match self.copy(&member, is_recovery).await {
                    Ok(()) => _ = recovered_from.insert(member),
                    Err(error) => tracing::debug!(member, %error, "cannot copy the audit log"),
                }
            }
            tokio::time::sleep(COPY_INTERVAL).await;
        }
    }

    /// Copies all lines that `member` has and this node lacks.
    pub(crate) async fn copy_from(&self, member: &str) -> Result<(), CopyError> {
        self.copy(member, false).await
    }

    /// With `is_recovery`, also requests the lines that this node has lost before its start.
    async fn copy(&self, member: &str, is_recovery: bool) -> Result<(), CopyError> {
        self.check_same_cluster(member)?;

        let mut positions = self.import(Vec::new(), is_recovery).await?;
        loop {
            let request = serde_json::to_vec(&positions)?.into();
            let response = self
                .node
                .call(member.parse()?, LINES_CLASS, request, REQUEST_TIMEOUT)
                .await?;
            if response.is_empty() {
                return Ok(());
            }

            let lines = Vec::from_iter(str::from_utf8(&response)?.lines().map(str::to_owned));
            let is_last = response.len() < RESPONSE_BYTES_MAX;
            let advanced = self.import(lines, is_recovery).await?;
            if is_last || advanced == positions {
                return Ok(());
            }
            positions = advanced;
        }
    }

    /// Stores `lines`, and returns the positions for the next request.
    async fn import(&self, lines: Vec<String>, is_recovery: bool) -> Result<Positions, CopyError> {
        let store = self.store.clone();
        let import = move || {
            store.import(&lines)?;
            Ok(if is_recovery {
                store.recovery_positions()
            } else {
                store.last_positions()
            })
        };
        spawn_blocking(import).await?
    }

    /// A restored node can have the name of a member of the old cluster.
    fn check_same_cluster(&self, member: &str) -> Result<(), CopyError> {
        let own_logs = self.monitor.own_report().logs;
        let other_logs = self
            .monitor
            .reports()
            .remove(member)
            .unwrap_or_default()
            .logs;

        let mut ids = other_logs.iter().filter_map(|(name, log)| {
            log.cluster_id
                .as_ref()
                .zip(own_logs.get(name)?.cluster_id.as_ref())
        });
        if ids.any(|(other, own)| other != own) {
            return Err("it belongs to another cluster".into());
        }
        Ok(())
    }
}
