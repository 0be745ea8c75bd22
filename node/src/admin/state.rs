//! The state that the handlers of the admin API share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use diwan_core_auth::Authenticator;
use diwan_service_role::{Cluster, ClusterView};
use diwan_storage_external_runtime::{LogStatus, Logs};
use diwan_storage_runtime::{NodeHandle, NodeMetrics};
use diwan_wire_admin::ApiError;
use diwan_wire_admin::cluster::ClusterStatus;

use super::role_state::RoleState;
use super::watch::PageCounts;
use super::{dev, nodes, rollout};
use crate::access::audit::{Audit, AuditCopier};
use crate::access::certificate;
use crate::backup::BackupSources;
use crate::backup::pause::Pause;
use crate::backup::scheduled::ScheduledBackups;
use crate::cluster::{self, monitor::Monitor};
use crate::error::node_stopped_error;
use crate::logs::meta::Registers;
use crate::ports::role_ports::RolePorts;
use crate::settings::transport::Transport;

/// State shared by the handlers of the admin API.
#[derive(Clone)]
pub(crate) struct Admin {
    pub(crate) node: NodeHandle,
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) monitor: Monitor,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) rollouts: rollout::Rollouts,
    /// Name of the Raft group that replicates the `/meta` key-value store.
    pub(crate) meta_group: String,
    pub(crate) registers: Registers,
    /// The logs in etcd or PostgreSQL, if the node uses them.
    pub(crate) logs: Option<Logs>,
    pub(crate) stopping: Arc<AtomicBool>,
    pub(crate) roles: Arc<[RoleState]>,
    pub(crate) backups: BackupSources,
    pub(crate) scheduled_backups: Option<Arc<ScheduledBackups>>,
    pub(crate) pause: Arc<Pause>,
    pub(crate) certificate: certificate::ActiveCertificateExpiry,
    pub(crate) transport: Transport,
    pub(crate) ports: Arc<RolePorts>,
    pub(crate) audit: Audit,
    pub(crate) audit_copier: AuditCopier,
    pub(crate) pages: Arc<PageCounts>,
    pub(crate) process: Arc<nodes::ProcessInfo>,
    pub(crate) users: Authenticator,
    /// Present on a development node.
    pub(crate) dev: Option<Arc<dev::DevState>>,
}

impl Admin {
    pub(super) async fn metrics(&self) -> Result<NodeMetrics, ApiError> {
        self.node.metrics().await.ok_or_else(node_stopped_error)
    }

    pub(super) async fn cluster_status(&self) -> ClusterStatus {
        let Self {
            node,
            monitor,
            meta_group,
            ..
        } = self;
        let mut role_problems = Vec::new();
        for state in self.roles.iter() {
            if let Some(running) = state.running.get() {
                role_problems.extend(running.problems().await);
            }
        }
        if self.pause.is_paused_copy().await {
            let problem = "this restored copy is paused, so it runs no jobs, sagas, transactions, \
                           alerts, scrapes or scheduled backups; `diwan resume` starts them";
            role_problems.push(problem.to_owned());
        }

        let mut status = match (&self.logs, self.external_logs().await) {
            (Some(logs), Some(statuses)) => cluster::external_store_status(
                node,
                monitor,
                &logs.engine,
                &statuses,
                role_problems,
            ),
            _ => cluster::collect_cluster_status(node, monitor, meta_group, role_problems).await,
        };

        if let Some(backups) = &self.scheduled_backups {
            backups.describe_in(&mut status);
        }
        status
    }

    /// Returns the status of each log, if the logs are in etcd or PostgreSQL.
    pub(super) async fn external_logs(&self) -> Option<Vec<LogStatus>> {
        self.logs.as_ref()?.status().await
    }
}
