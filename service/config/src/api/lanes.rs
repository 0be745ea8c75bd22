//! The effects of lanes on configurations: the lane label of clients, and derived values.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;

use diwan_core_auth::{Principal, Readable};
use diwan_core_rollout::{
    ADDRESS_LABEL, APPLICATION_LABEL, LANE_LABEL, PORTS_LABEL, is_derived_configuration,
};
use diwan_service_role::{ConnectionQuery, LocalRouting};
use diwan_wire_admin::instances::{ConnectionKind, InstanceConnection, ProcessHint};

use super::Configuration;
use crate::state::{About, Client, Item, Key, Release, md5_of};

/// Describes a client for the routing.
pub(super) fn client_identity(client: &Client) -> InstanceConnection {
    // The Java client adds this prefix to the labels in `nacos.app.conn.labels`
    // (alibaba/nacos:client/src/main/java/com/alibaba/nacos/client/config/impl/ClientWorker.java).
    let labels = client.labels.iter().map(|(name, value)| {
        (
            name.strip_prefix("app_").unwrap_or(name).to_owned(),
            value.clone(),
        )
    });
    let mut identity = InstanceConnection {
        kind: ConnectionKind::Configuration,
        host: client.ip.clone(),
        labels: labels.collect(),
        is_available: true,
        ..InstanceConnection::default()
    };

    // The starter reports the address and the port that its process is about to register.
    let address = identity.labels.get(ADDRESS_LABEL);
    if let Some(address) = address.filter(|it| it.parse::<IpAddr>().is_ok()) {
        identity.host.clone_from(address);
    }
    identity.port = identity
        .labels
        .get(PORTS_LABEL)
        .and_then(|it| it.parse().ok());

    if !["", "-", "unknown"].contains(&&*client.application) {
        identity.name.clone_from(&client.application);
        identity
            .labels
            .insert(APPLICATION_LABEL.to_owned(), client.application.clone());
        identity.process_hint = Some(ProcessHint {
            fact: "application of a Nacos client".to_owned(),
            value: client.application.clone(),
        });
    }
    identity
}

impl Configuration {
    /// Follows the node's lanes, and notifies the clients whose values they may change.
    #[must_use]
    pub fn with_routing(self, routing: Arc<LocalRouting>) -> Self {
        let mut changes = routing.watch();
        let configuration = Self { routing, ..self };

        let service = configuration.clone();
        let mut had_lanes = !changes.borrow().rules().lanes.is_empty();
        diwan_core_cold::spawn(async move {
            while changes.changed().await.is_ok() {
                let has_lanes = !changes.borrow_and_update().rules().lanes.is_empty();
                if std::mem::replace(&mut had_lanes, has_lanes) || has_lanes {
                    service.notify_lane_watchers();
                }
            }
        });
        configuration
    }

    fn notify_lane_watchers(&self) {
        let caller = Principal::unrestricted();
        let keys = self.watchers.watched_keys().into_iter();
        for key in keys.flat_map(|key| caller.read(key)) {
            let has_gray_release = self.item(&key).is_some_and(|item| !item.grays.is_empty());
            if has_gray_release || is_derived_configuration(&key.group, &key.data_id) {
                self.watchers.notify_changed(&key);
            }
        }
    }

    /// Returns `client` with the label of its lane, by which a gray release can select it.
    pub(super) fn with_lane_label<'a>(&self, client: &'a Client) -> Cow<'a, Client> {
        let routing = self.routing.current();
        let mut client = Cow::Borrowed(client);
        if !routing.is_empty()
            && let Some(lane) = routing.place(&client_identity(&client)).config_lane
        {
            client
                .to_mut()
                .labels
                .insert(LANE_LABEL.to_owned(), lane.to_string());
        }
        client
    }

    /// Returns the release that a client receives. A stored value takes precedence over one that is
    /// derived from the lanes. The latter has the revision 0.
    pub(super) fn effective_release<'a>(
        &self,
        key: &Readable<Key>,
        item: Option<&'a Item>,
        client: &Client,
    ) -> Option<Cow<'a, Release>> {
        let stored = item.and_then(|item| {
            if item.grays.is_empty() {
                item.live.as_ref()
            } else {
                item.release_for(key, &self.with_lane_label(client))
            }
        });
        if let Some(release) = stored {
            return Some(Cow::Borrowed(release));
        }

        let routing = self.routing.current();
        let content = routing
            .rules()
            .derived_configuration(&key.group, &key.data_id)?;
        Some(Cow::Owned(Release {
            number: 0,
            revision: 0,
            at_ms: 0,
            md5: md5_of(&content),
            about: About::default(),
            deletion: None,
            content: content.into(),
        }))
    }

    /// Returns the gRPC clients that watch a configuration.
    pub(crate) fn application_connections(
        &self,
        query: &ConnectionQuery,
    ) -> Vec<InstanceConnection> {
        let routing = self.routing.current();
        let connections = self.connections.all().into_iter();
        let clients = connections.filter_map(|connection| {
            let session = connection.session.get()?;
            let is_wanted = query.includes_host(&session.identity.host)
                && session.watcher.watched_key_count() > 0;
            is_wanted.then(|| InstanceConnection {
                peer: Some(connection.peer.ip().to_canonical().to_string()),
                socket: Some(connection.id.to_string()),
                has_changed_lane: routing.place(&*session.identity).config_lane
                    != session.first_lane,
                ..InstanceConnection::clone(&session.identity)
            })
        });
        clients.collect()
    }
}
