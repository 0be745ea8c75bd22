//! The messages that a node exchanges with the Spring Boot starter in `clients/java/starter`.

mod lanes;
mod traffic;

use std::collections::BTreeMap;

use diwan_wire_admin::instances::InstanceConnection;
use diwan_wire_admin::lanes::Lane;
use serde::{Deserialize, Serialize};

use crate::PROCESS_LABEL;
use crate::rules::selected_namespaces;
pub use lanes::{CallerLane, CallerLanes, LanesRequest, Member, PlacedService};
pub use traffic::{
    LaneFigures, ReceivedReport, ReportError, ReportTable, ServiceCalls, TrafficReport,
    newest_reports,
};

/// An application as its starter describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Process {
    pub namespace: String,
    pub group: String,
    pub service: String,
    /// The address that the application registers.
    pub host: String,
    pub port: Option<u16>,
    pub labels: BTreeMap<String, String>,
}

impl Process {
    /// Returns the ID that changes when the process restarts. It is empty if the process has none.
    pub fn id(&self) -> &str {
        self.labels.get(PROCESS_LABEL).map_or("", |id| id)
    }

    /// Returns the namespace as the label `namespace` spells it.
    pub fn namespace_label(&self) -> &str {
        match self.namespace.trim() {
            "" => "public",
            namespace => namespace,
        }
    }

    pub fn group_or_default(&self) -> &str {
        match &*self.group {
            "" => "DEFAULT_GROUP",
            group => group,
        }
    }

    /// Returns the namespace and the group, as `NAMESPACE/GROUP`.
    pub fn scope(&self) -> String {
        format!("{}/{}", self.namespace_label(), self.group_or_default())
    }

    /// Returns false if the lane's selectors limit it to other namespaces.
    pub fn is_affected_by(&self, lane: &Lane) -> bool {
        selected_namespaces(lane).is_none_or(|it| it.contains(self.namespace_label()))
    }

    /// Returns the identity that the application's registration has or will have.
    fn to_connection(&self) -> InstanceConnection {
        let mut labels = self.labels.clone();
        labels.insert("namespace".to_owned(), self.namespace_label().to_owned());
        labels.insert("service".to_owned(), self.service.clone());
        InstanceConnection {
            host: self.host.clone(),
            port: self.port,
            labels,
            ..InstanceConnection::default()
        }
    }
}
