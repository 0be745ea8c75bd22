//! `GET /nodes` and `GET /settings`: the processes and hosts of the cluster.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use bytes::Bytes;
use diwan_core_cold::ColdSort as _;
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::{NodeHandle, ServiceReply};
use diwan_wire_admin::node::{CertificateExpiry, NodeDetails, NodeList, Setting, SettingList};
use diwan_wire_admin::server::{ApiRequest, Reply};
use tokio::task::JoinSet;

use super::state::Admin;
use crate::backup;
use crate::settings::Settings;
use crate::settings::help::{self, Effective};
use crate::settings::read_expiry_time;

/// Class name of the request for a node's details. Nodes of earlier releases reject it.
const NODE_DETAILS_CLASS: &str = "diwan.NodeDetails";
const DETAILS_TIMEOUT: Duration = Duration::from_millis(500);
/// The settings that name a certificate with which the node identifies itself.
const CERTIFICATE_KEYS: [&str; 3] = [
    "tls.certificate",
    "console.certificate",
    "security.certificate",
];

/// The facts about this process that do not change while it runs.
pub(crate) struct ProcessInfo {
    pub(super) name: String,
    version: &'static str,
    pub(super) started_ms: u64,
    pub(super) data: PathBuf,
    settings: Vec<Setting>,
}

impl ProcessInfo {
    pub(crate) fn new(
        settings: &Settings,
        effective: Effective,
        version: &'static str,
    ) -> Arc<Self> {
        let rows = effective
            .rows
            .into_iter()
            .flat_map(<[String; 3]>::try_from)
            .map(|[key, value, source]| {
                let (table, name) = key.rsplit_once('.').unwrap_or(("", &key));
                Setting {
                    help: help::help_text(table, name).to_owned(),
                    value: without_credentials(value),
                    key,
                    source,
                }
            });

        Arc::new(Self {
            name: settings.node.to_string(),
            version,
            started_ms: diwan_core_clock::unix_ms(),
            data: settings.data.clone(),
            settings: rows.collect(),
        })
    }

    /// Serves the requests of the other nodes on the current runtime.
    pub(crate) fn serve(self: Arc<Self>, node: &NodeHandle) {
        let runtime = tokio::runtime::Handle::current();
        let handler = move |_: Bytes, reply: ServiceReply| {
            let process = self.clone();
            runtime.spawn_blocking(move || {
                reply.send(
                    serde_json::to_vec(&process.read_details())
                        .unwrap_or_default()
                        .into(),
                )
            });
        };
        node.serve(NODE_DETAILS_CLASS, Arc::new(handler));
    }

    /// Reads the current details from the operating system.
    fn read_details(&self) -> NodeDetails {
        let disk = rustix::fs::statvfs(&self.data).ok();

        let files = self
            .settings
            .iter()
            .filter(|setting| CERTIFICATE_KEYS.contains(&&*setting.key));
        let certificates = files.filter_map(|setting| {
            let expiry_s = u64::try_from(read_expiry_time(setting.value.as_ref())?).ok()?;
            Some(CertificateExpiry {
                key: setting.key.clone(),
                expires_ms: expiry_s.saturating_mul(1_000),
            })
        });

        NodeDetails {
            node: self.name.clone(),
            error: None,
            version: self.version.to_owned(),
            started_ms: self.started_ms,
            memory_bytes: diwan_core_platform::resident_bytes(),
            disk_bytes: disk
                .as_ref()
                .map(|disk| disk.f_blocks.saturating_mul(disk.f_frsize)),
            disk_free_bytes: disk.map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize)),
            last_backup_ms: backup::last_completed_ms(&self.data),
            certificates: certificates.collect(),
        }
    }
}

/// Removes the user information and the query from a URL, because either can hold a secret.
fn without_credentials(value: String) -> String {
    let Some((scheme, rest)) = value.split_once("://") else {
        return value;
    };
    let rest = rest.rsplit_once('@').map_or(rest, |(_, rest)| rest);
    format!("{scheme}://{}", rest.split('?').next().unwrap_or(rest))
}

async fn fetch_node_details(
    admin: &Admin,
    name: &str,
) -> Result<NodeDetails, Box<dyn std::error::Error + Send + Sync>> {
    let process = admin.process.clone();
    if name == process.name {
        return Ok(tokio::task::spawn_blocking(move || process.read_details()).await?);
    }

    let response = admin
        .node
        .call(
            name.parse::<PeerId>()?,
            NODE_DETAILS_CLASS,
            Bytes::new(),
            DETAILS_TIMEOUT,
        )
        .await?;
    Ok(serde_json::from_slice(&response)?)
}

/// Returns the details of this node and of the nodes in `names`, ordered by name.
pub(super) async fn gather_node_details(admin: &Admin, mut names: Vec<String>) -> Vec<NodeDetails> {
    names.push(admin.process.name.clone());
    names.cold_sort();
    names.dedup();

    let mut requests = JoinSet::new();
    for node in names {
        let admin = admin.clone();
        requests.spawn(async move {
            let details = fetch_node_details(&admin, &node).await;
            details.unwrap_or_else(|error| NodeDetails {
                node,
                error: Some(error.to_string()),
                ..NodeDetails::default()
            })
        });
    }

    let mut node_details = requests.join_all().await;
    node_details.cold_sort_by(|left, right| left.node.cmp(&right.node));
    node_details
}

pub(super) async fn list_nodes(admin: Admin, call: ApiRequest) -> Reply<NodeList> {
    let query = call.list_query()?;
    let cluster = admin.cluster_status().await;
    let mut node_details = gather_node_details(
        &admin,
        cluster.nodes.into_iter().map(|node| node.node).collect(),
    )
    .await;
    node_details.retain(|details| query.matches(&details.node));

    let page = query.page(node_details);
    Ok(Json(NodeList {
        nodes: page.items,
        more: page.more,
        total: page.total,
    }))
}

pub(super) async fn list_settings(admin: Admin, call: ApiRequest) -> Reply<SettingList> {
    let query = call.list_query()?;
    let matches = admin
        .process
        .settings
        .iter()
        .filter(|setting| query.matches(&setting.key));

    let page = query.page(matches.cloned().collect());
    Ok(Json(SettingList {
        settings: page.items,
        more: page.more,
        total: page.total,
    }))
}
