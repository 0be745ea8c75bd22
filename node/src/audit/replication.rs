//! Copies the audit log between the members and the standbys.
//!
//! Each node requests the lines that it lacks from every other one. A node also passes on its
//! copies, so a new member receives the lines of nodes that no longer exist.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_runtime::{NodeHandle, ServiceReply};
use tokio::task::spawn_blocking;

use super::store::{AuditStore, Positions};
use crate::cluster::monitor::Monitor;

/// Class name of the request for the lines after [`Positions`]. Earlier releases reject it.
const LINES_CLASS: &str = "diwan.AuditLines";
const RESPONSE_BYTES_MAX: usize = 256 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const COPY_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) type CopyError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone)]
pub(crate) struct AuditCopier {
    pub(crate) store: Arc<AuditStore>,
    pub(crate) node: NodeHandle,
    pub(crate) monitor: Monitor,
}

impl AuditCopier {
    /// Serves the other nodes, and copies their lines, on the current runtime.
    pub(crate) fn start(self) {
        let runtime = tokio::runtime::Handle::current();
        let store = self.store.clone();
        let handler = move |request: Bytes, reply: ServiceReply| {
            let store = store.clone();
            runtime.spawn_blocking(move || {
                // Dropping the reply reports an invalid request to the sender.
                if let Ok(mut positions) = serde_json::from_slice::<Positions>(&request) {
                    let lines = store.read_after(&mut positions, RESPONSE_BYTES_MAX);
                    let lines = Vec::from_iter(lines.into_iter().map(|(_, line)| line));
                    reply.send(lines.join("\n").into());
                }
            });
        };
        self.node.serve(LINES_CLASS, Arc::new(handler));
        diwan_core_cold::spawn(self.run());
    }

    async fn run(self) {
        // The first access imports the lines of a backup or an earlier release.
        let store = self.store.clone();
        let _ = spawn_blocking(move || store.import(&[])).await;

        loop {
            tokio::time::sleep(COPY_INTERVAL).await;
            let own_report = self.monitor.own_report();

            // An unreachable member would delay the others.
            for member in own_report
                .other_members()
                .difference(&own_report.unreachable)
            {
                if let Err(error) = self.copy_from(member).await {
                    tracing::debug!(member, %error, "cannot copy the audit log");
                }
            }
        }
    }

    /// Copies all lines that `member` has and this node lacks.
    pub(crate) async fn copy_from(&self, member: &str) -> Result<(), CopyError> {
        self.check_same_cluster(member)?;

        loop {
            let request = serde_json::to_vec(&self.store.last_positions())?.into();
            let call = self
                .node
                .call(member.parse()?, LINES_CLASS, request, REQUEST_TIMEOUT);
            let response = call.await?;
            if response.is_empty() {
                return Ok(());
            }

            let lines = Vec::from_iter(str::from_utf8(&response)?.lines().map(str::to_owned));
            let store = self.store.clone();
            let positions = store.last_positions();
            spawn_blocking(move || store.import(&lines)).await??;

            if response.len() < RESPONSE_BYTES_MAX || !self.store.has_lines_after(&positions) {
                return Ok(());
            }
        }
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
