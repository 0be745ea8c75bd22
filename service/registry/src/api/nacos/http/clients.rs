//! Requests that describe clients, publishers and subscribers.

use diwan_core_auth::Role;
use serde_json::{Value, json};

use super::call::{ApiVersion, HandlerResult, NamingCall, data_reply};
use crate::api::nacos::clients::{ClientFilter, ClientKind, ClientView};
use crate::api::nacos::error::ApiError;
use crate::api::nacos::identity::Endpoint;
use crate::api::nacos::names::NacosName;

impl ClientView {
    /// Returns the port on which the client receives pushes. Nacos reports 0 for a connection.
    fn push_port(&self) -> u16 {
        if self.kind == ClientKind::Connection {
            0
        } else {
            self.port
        }
    }

    fn push_address(&self) -> String {
        match self.push_port() {
            0 => self.ip.clone(),
            port => format!("{}:{port}", self.ip),
        }
    }

    fn application_name(&self) -> &str {
        if self.application.is_empty() {
            "unknown"
        } else {
            &self.application
        }
    }

    fn subscriber_json(&self, api: ApiVersion) -> Value {
        let (app, address) = match api {
            ApiVersion::V2 => ("app", "addr"),
            _ => ("appName", "address"),
        };
        json!({ "clientId": self.id, app: self.application_name(), "agent": self.agent, address: self.push_address() })
    }

    fn publisher_json(&self, Endpoint { ip, port, cluster }: &Endpoint, api: ApiVersion) -> Value {
        let key = if api == ApiVersion::V2 {
            "cluster"
        } else {
            "clusterName"
        };
        json!({ "clientId": self.id, "ip": ip, "port": port, key: cluster })
    }
}

/// Describes a client's relation to a service, which is `content` under `key`.
fn describe_relation(name: &NacosName, api: ApiVersion, key: &str, content: Value) -> Value {
    let (namespace, group) = match api {
        ApiVersion::V2 => ("namespace", "group"),
        _ => ("namespaceId", "groupName"),
    };
    json!({ namespace: name.namespace_id(), group: name.group, "serviceName": name.service, key: content })
}

impl NamingCall {
    async fn requested_client(&self) -> Result<ClientView, ApiError> {
        self.caller.require(Role::Viewer)?;
        let id = self.required_parameter("clientId")?;
        let mut clients = self.http.clients(ClientFilter::Id(id.to_owned())).await;
        let missing = || ApiError::not_found(format!("clientId [ {id:.200} ] not exist"));
        clients.pop().ok_or_else(missing)
    }

    async fn clients_of_service(&self) -> Result<Vec<ClientView>, ApiError> {
        let service = self.readable_name()?.to_service();
        Ok(self.http.clients(ClientFilter::Service(service)).await)
    }

    /// Returns a test for the optional parameters `ip` and `port`.
    fn address_filter(&self) -> Result<impl Fn(&str, u16) -> bool, ApiError> {
        let wanted_ip = self.get("ip");
        let wanted_port = self.parse_number::<u16>("port")?;
        Ok(move |ip: &str, port| {
            (wanted_ip.is_empty() || wanted_ip == ip)
                && wanted_port.is_none_or(|expected| expected == port)
        })
    }
}

pub(super) async fn list_clients(call: NamingCall) -> HandlerResult {
    call.caller.require(Role::Viewer)?;
    let clients = call.http.clients(ClientFilter::All).await;
    data_reply(Vec::from_iter(clients.into_iter().map(|client| client.id)))
}

pub(super) async fn get_client_detail(call: NamingCall) -> HandlerResult {
    let client = call.requested_client().await?;
    let mut detail = json!({
        "clientId": client.id,
        "ephemeral": client.kind != ClientKind::Persistent,
        "lastUpdatedTime": client.updated_ms,
        "clientType": "ipPort",
        "clientIp": client.ip,
        "clientPort": client.port,
    });

    if call.api == ApiVersion::V2 {
        detail["clientPort"] = client.port.to_string().into();
    }

    if client.kind == ClientKind::Connection {
        detail["clientType"] = "connection".into();
        detail["connectType"] = "GRPC".into();
        detail["appName"] = client.application_name().into();
        detail["version"] = client.agent.into();
    }

    data_reply(detail)
}

/// Lists the instances of a client.
pub(super) async fn list_client_instances(call: NamingCall) -> HandlerResult {
    let client = call.requested_client().await?;
    let api = call.api;
    let key = if api == ApiVersion::V2 {
        "registeredInstance"
    } else {
        "publisherInfo"
    };
    let describe = |(name, endpoint): &_| {
        describe_relation(name, api, key, client.publisher_json(endpoint, api))
    };
    data_reply(Vec::from_iter(client.published.iter().map(describe)))
}

/// Lists the subscriptions of a client.
pub(super) async fn list_client_subscriptions(call: NamingCall) -> HandlerResult {
    let client = call.requested_client().await?;
    let api = call.api;
    let describe =
        |(name, _): &_| describe_relation(name, api, "subscriberInfo", client.subscriber_json(api));
    data_reply(Vec::from_iter(client.subscribed.iter().map(describe)))
}

/// Lists the clients that have registered instances of a service.
pub(super) async fn list_publishing_clients(call: NamingCall) -> HandlerResult {
    let clients = call.clients_of_service().await?;
    let is_wanted = call.address_filter()?;
    let mut descriptions = Vec::new();
    for client in &clients {
        let endpoints = client.published.iter().map(|(_, endpoint)| endpoint);
        let wanted = endpoints.filter(|endpoint| is_wanted(&endpoint.ip, endpoint.port));
        descriptions.extend(wanted.map(|endpoint| client.publisher_json(endpoint, call.api)));
    }
    data_reply(descriptions)
}

/// Lists the clients that subscribe to a service.
pub(super) async fn list_subscribing_clients(call: NamingCall) -> HandlerResult {
    let mut clients = call.clients_of_service().await?;
    let is_wanted = call.address_filter()?;
    clients.retain(|candidate| {
        !candidate.subscribed.is_empty() && is_wanted(&candidate.ip, candidate.push_port())
    });
    let describe = |client: &ClientView| match call.api {
        ApiVersion::V2 => {
            json!({ "clientId": client.id, "ip": client.ip, "port": client.push_port() })
        }
        api => client.subscriber_json(api),
    };
    data_reply(Vec::from_iter(clients.iter().map(describe)))
}

/// Lists the subscriptions of a service, page by page.
pub(super) async fn list_service_subscriptions(call: NamingCall) -> HandlerResult {
    let clients = call.clients_of_service().await?;
    let describe = |client: &ClientView, name: &NacosName, clusters: &str| {
        let mut subscriber = match call.api {
            ApiVersion::V1 => json!({
                "addrStr": client.push_address(),
                "app": client.application_name(),
                "serviceName": name.grouped_name(),
                "cluster": clusters,
            }),
            _ => json!({
                "address": format!("{}:{}", client.ip, client.push_port()),
                "appName": client.application_name(),
                "groupName": name.group,
                "serviceName": name.service,
            }),
        };

        subscriber["namespaceId"] = name.namespace_id().into();
        subscriber["ip"] = json!(client.ip);
        subscriber["port"] = client.push_port().into();
        subscriber["agent"] = json!(client.agent);
        subscriber
    };

    let mut subscriptions = Vec::new();
    for client in &clients {
        subscriptions.extend(
            client
                .subscribed
                .iter()
                .map(|(name, selection)| describe(client, name, selection)),
        );
    }

    // Version 1 has another envelope and a larger default page.
    if call.api == ApiVersion::V1 {
        return data_reply(
            json!({ "subscribers": call.page(1000)?.slice(&subscriptions), "count": subscriptions.len() }),
        );
    }

    let page = call.page(100)?;
    data_reply(page.to_v3_json(subscriptions.len(), page.slice(&subscriptions).to_vec()))
}
