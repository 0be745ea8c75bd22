//! Requests that register, renew, edit and look up instances.

use axum::http::Method;
use diwan_core_auth::Readable;
use diwan_wire_admin::instances::InstanceConnection;
use diwan_wire_nacos::{Instance, read_beat, read_instances};
use serde_json::{Value, json};

use super::call::{
    ApiVersion, HandlerResult, NamingCall, ReplyBody, SUCCESS, data_reply, wrap_in_envelope,
};
use crate::api::nacos::edits::InstanceEdit;
use crate::api::nacos::error::{
    ApiError, INSTANCE_NOT_FOUND, INVALID_INSTANCE, INVALID_WEIGHT, SERVER_ERROR,
};
use crate::api::nacos::health::Checker;
use crate::api::nacos::identity::{self, Endpoint};
use crate::api::nacos::lists::Selection;
use crate::api::nacos::names::NacosName;
use crate::api::nacos::udp;

const WEIGHT_MAX: f64 = 10_000.0;
/// The codes in the response to a heartbeat. After the second, the client registers again.
const BEAT_ACCEPTED: u32 = 10200;
const BEAT_NOT_FOUND: u32 = 20404;

impl NamingCall {
    fn cluster(&self) -> &str {
        self.parameters
            .first_non_empty(["clusterName", "cluster"])
            .trim()
    }

    /// Returns an instance with only the address and cluster of the request.
    fn instance_address(&self) -> Result<Instance, ApiError> {
        Ok(Instance {
            ip: self.required_parameter("ip")?.to_owned(),
            port: self
                .parse_number("port")?
                .ok_or_else(|| self.missing_parameter_error("port"))?,
            cluster_name: self.cluster().to_owned(),
            ..Instance::default()
        })
    }

    fn weight(&self) -> Result<Option<f64>, ApiError> {
        self.parse_number("weight")?.map(check_weight).transpose()
    }

    fn enabled(&self) -> Result<Option<bool>, ApiError> {
        Ok(self.parse_flag("enabled")?.or(self.parse_flag("enable")?))
    }

    fn instance(&self) -> Result<Instance, ApiError> {
        Ok(Instance {
            weight: self.weight()?.unwrap_or(1.0),
            healthy: self.parse_flag("healthy")?.unwrap_or(true),
            enabled: self.enabled()?.unwrap_or(true),
            metadata: self.metadata()?.unwrap_or_default(),
            ..self.instance_address()?
        })
    }

    async fn is_ephemeral(&self) -> Result<bool, ApiError> {
        match self.parse_flag("ephemeral")? {
            Some(is_ephemeral) => Ok(is_ephemeral),
            None => Ok(self.switches().await?.default_instance_ephemeral),
        }
    }

    /// Returns all instances of a service, including the disabled ones.
    async fn hosts(&self, name: &Readable<NacosName>) -> Result<Vec<Instance>, ApiError> {
        let name = name.clone();
        self.http
            .query_when_serving(move |shared| Ok(shared.hosts(&name)))
            .await
    }

    /// Returns the receiver for UDP pushes, if the request comes from a client that accepts them.
    fn udp_receiver(&self) -> Result<Option<(std::net::SocketAddr, String)>, ApiError> {
        let headers = ["user-agent", "client-version"].map(|name| self.headers.get(name));
        let mut agents = headers
            .into_iter()
            .flatten()
            .filter_map(|value| value.to_str().ok());
        let (Some(agent), Some(peer)) =
            (agents.find(|value| value.starts_with("Nacos-")), self.peer)
        else {
            return Ok(None);
        };

        let (ip, port) = match self.api {
            ApiVersion::V1 => ("clientIP", "udpPort"),
            _ => ("ip", "port"),
        };

        let port = self
            .parse_number::<i32>(port)?
            .and_then(|value| value.try_into().ok());
        let receiver = udp::push_address(peer, self.get(ip), port.unwrap_or(0));
        Ok(receiver.map(|receiver| (receiver, agent.to_owned())))
    }

    /// Returns the client of a lookup, by the address that it reports or connects from.
    fn subscriber(&self) -> InstanceConnection {
        let host = match (
            self.parameters.first_non_empty(["clientIP", "ip"]),
            self.peer,
        ) {
            ("", Some(peer)) => peer.ip().to_string(),
            (reported, _) => reported.to_owned(),
        };
        InstanceConnection {
            host,
            ..InstanceConnection::default()
        }
    }
}

fn check_weight(weight: f64) -> Result<f64, ApiError> {
    if (0.0..=WEIGHT_MAX).contains(&weight) {
        return Ok(weight);
    }
    let message = format!("instance format invalid: The weights range from 0.0 to {WEIGHT_MAX:.1}");
    Err(ApiError::new(INVALID_WEIGHT, message))
}

fn instance_not_found_error(
    name: &NacosName,
    Endpoint { ip, port, cluster }: &Endpoint,
) -> ApiError {
    let service = name.grouped_name();
    ApiError::not_found(format!(
        "no matched ip found! {service} has no instance {ip:.200}:{port} in cluster {cluster:.100}"
    ))
}

pub(super) async fn register_instance(call: NamingCall) -> HandlerResult {
    let name = call.registrable_name()?;
    let instance = call.instance()?;
    if call.is_ephemeral().await? {
        call.http
            .run_on_registry(move |shared| shared.register_leased(&name, &instance))
            .await?;
    } else {
        call.http.register_persistent(&name, instance).await?;
    }
    data_reply("ok")
}

/// Registers an instance, or only renews it if `heartBeat=true`.
pub(super) async fn register_or_renew(call: NamingCall) -> HandlerResult {
    if call.parse_flag("heartBeat")? != Some(true) {
        return register_instance(call).await;
    }
    let name = call.registrable_name()?;
    let instance = call.instance_address()?;
    let renewed = call
        .http
        .query_when_serving(move |shared| shared.renew_lease(&name, &instance));
    match renewed.await? {
        Some(_) => data_reply("ok"),
        None => Ok(ReplyBody::Bare(wrap_in_envelope(
            INSTANCE_NOT_FOUND,
            Value::Null,
        ))),
    }
}

pub(super) async fn deregister_instance(call: NamingCall) -> HandlerResult {
    let name = call.registrable_name()?;
    let instance = call.instance_address()?;
    if call.is_ephemeral().await? {
        let removed = call.http.query_when_serving(move |shared| {
            shared.deregister_leased(&name, &instance);
            Ok(())
        });
        removed.await?;
    } else {
        call.http.deregister_persistent(&name, instance).await?;
    }
    data_reply("ok")
}

/// Handles a heartbeat. An unknown instance is registered if the heartbeat describes it.
pub(super) async fn handle_heartbeat(call: NamingCall) -> HandlerResult {
    let name = call.registrable_name()?;

    let is_described = !call.get("beat").is_empty();
    let mut instance = match call.get("beat") {
        "" => call.instance_address()?,
        beat => read_beat(beat).ok_or_else(|| call.illegal_parameter_error("beat"))?,
    };
    if instance.cluster_name.is_empty() {
        call.cluster().clone_into(&mut instance.cluster_name);
    }

    let response = call.http.query_when_serving(move |shared| {
        let mut timeouts = shared.renew_lease(&name, &instance)?;
        if timeouts.is_none() && is_described {
            check_weight(instance.weight)?;
            timeouts = Some(shared.register_leased(&name, &instance)?);
        }

        let switches = shared.nacos.switches.borrow();
        Ok(json!({
            "clientBeatInterval": timeouts.map_or(switches.client_beat_interval, |current| current.interval_ms),
            "code": if timeouts.is_some() { BEAT_ACCEPTED } else { BEAT_NOT_FOUND },
            "lightBeatEnabled": switches.light_beat_enabled,
        }))
    });

    response.await.map(ReplyBody::Bare)
}

/// Replaces the edit of an instance. As in Nacos, an omitted weight or `enabled` gets its default,
/// and the instance need not be registered yet.
pub(super) async fn update_instance(call: NamingCall) -> HandlerResult {
    let name = call.writable_name()?;
    let instance = call.instance()?;
    identity::validate_instance(&instance)?;

    if !call.has_service(&name).await? {
        let namespace = name.namespace_id();
        let service = name.grouped_name();
        let message = format!("service not found, namespace: {namespace}, service: {service}");
        return Err(ApiError::new(INVALID_INSTANCE, message));
    }

    let replace = |edit: &mut InstanceEdit| {
        *edit = InstanceEdit {
            weight: Some(instance.weight),
            enabled: Some(instance.enabled),
            metadata: instance.metadata.clone(),
        };
    };

    let endpoint = Endpoint::from_instance(&name, &instance);
    call.http.edit_instance(&name, &endpoint, replace).await?;
    data_reply("ok")
}

/// Changes only the fields of an instance that the request contains.
pub(super) async fn patch_instance(call: NamingCall) -> HandlerResult {
    let name = call.writable_name()?;
    let endpoint = Endpoint::from_instance(&name, &call.instance_address()?);
    let weight = call.weight()?;
    let enabled = call.enabled()?;
    let metadata = call.metadata()?;

    if !call
        .hosts(&name)
        .await?
        .iter()
        .any(|host| endpoint.matches(host))
    {
        return Err(instance_not_found_error(&name, &endpoint));
    }

    let merge = |edit: &mut InstanceEdit| {
        edit.weight = weight.or(edit.weight);
        edit.enabled = enabled.or(edit.enabled);
        if let Some(metadata) = &metadata {
            edit.metadata.clone_from(metadata);
        }
    };

    call.http.edit_instance(&name, &endpoint, merge).await?;
    match call.api {
        ApiVersion::V3Admin => data_reply("ok"),
        _ => Ok(ReplyBody::Bare("ok".into())),
    }
}

/// Adds metadata to several instances, or removes keys that were added in this way.
pub(super) async fn edit_metadata(call: NamingCall) -> HandlerResult {
    let name = call.writable_name()?;
    let metadata = call
        .metadata()?
        .ok_or_else(|| call.missing_parameter_error("metadata"))?;

    // Nacos changes all instances if it cannot parse the selection. That is too dangerous to copy.
    let selected = match call.get("instances") {
        "" => Vec::new(),
        text => read_instances(text).ok_or_else(|| call.illegal_parameter_error("instances"))?,
    };
    let selected: Vec<Endpoint> = selected
        .iter()
        .map(|instance| Endpoint::from_instance(&name, instance))
        .collect();

    let change = |edit: &mut InstanceEdit| {
        if call.method == Method::DELETE {
            edit.metadata.retain(|key, _| !metadata.contains_key(key));
        } else {
            edit.metadata.extend(metadata.clone());
        }
    };

    // An empty selection means all instances. The response names them in Nacos' format, in which
    // `unknown` is the site.
    let mut updated = Vec::new();
    for host in call.hosts(&name).await? {
        let endpoint = Endpoint::from_instance(&name, &host);
        if selected.is_empty() || selected.contains(&endpoint) {
            call.http.edit_instance(&name, &endpoint, change).await?;
            let Endpoint { ip, port, cluster } = endpoint;
            let kind = if host.ephemeral {
                "ephemeral"
            } else {
                "persist"
            };
            updated.push(format!("{ip}:{port}:unknown:{cluster}:{kind}"));
        }
    }

    data_reply(json!({ "updated": updated }))
}

/// Sets the health of a persistent instance in a cluster whose checker is `NONE`.
pub(super) async fn set_health(call: NamingCall) -> HandlerResult {
    let name = call.writable_name()?;
    let healthy = call.parse_flag("healthy")?.or(call.parse_flag("valid")?);
    let instance = Instance {
        healthy: healthy.ok_or_else(|| call.missing_parameter_error("healthy"))?,
        ..call.instance_address()?
    };

    let service = name.to_service();
    let cluster = Endpoint::from_instance(&name, &instance).cluster;
    let message = format!(
        "health check is still working, service: {}, cluster: {cluster:.100}",
        name.grouped_name()
    );

    let is_unchecked = call.http.run_on_registry(move |shared| {
        let services = shared.nacos.services.borrow();
        let settings = services.cluster(&service, &cluster);
        Ok(settings.is_some_and(|settings| settings.checker == Checker::None))
    });

    if !is_unchecked.await? {
        return Err(ApiError::new(SERVER_ERROR, message));
    }

    call.http.set_persistent_health(&name, instance).await?;
    data_reply("ok")
}

/// Lists the enabled instances of a service. Without a cluster, version 3 lists only the default
/// cluster, and the others list all.
pub(super) async fn list_instances(call: NamingCall) -> HandlerResult {
    let name = call.readable_name()?;

    let clusters = call
        .parameters
        .first_non_empty(["clusters", "clusterName", "cluster"]);
    let selection = Selection {
        clusters: match call.api {
            ApiVersion::V3Client => name.cluster_or_default(clusters).to_owned(),
            _ => clusters.to_owned(),
        },
        healthy_only: call.parse_flag("healthyOnly")?.unwrap_or(false),
    };

    let receiver = call.udp_receiver()?;
    let application = call.get("app").to_owned();
    let subscriber = call.subscriber();
    let info = call.http.query_when_serving(move |shared| {
        let viewpoint = shared.registry.borrow().routing().viewpoint_of(&subscriber);
        let info = shared.polled_service_info(&name, &selection, &viewpoint);
        if let Some((address, agent)) = receiver {
            let selection = Selection {
                healthy_only: false,
                ..selection
            };
            let subscription = udp::UdpSubscription {
                address,
                name,
                selection,
            };
            shared.subscribe_udp(subscription, &application, &agent);
        }
        Ok(info)
    });
    let info = info.await?;

    match call.api {
        ApiVersion::V3Client => data_reply(info.hosts),
        _ => data_reply(info),
    }
}

/// Returns one instance. Without a cluster, it prefers the default cluster and accepts any.
pub(super) async fn get_instance(call: NamingCall) -> HandlerResult {
    let name = call.readable_name()?;
    let endpoint = Endpoint::from_instance(&name, &call.instance_address()?);

    let hosts = call.hosts(&name).await?;
    let is_in_other_cluster =
        |host: &&Instance| call.cluster().is_empty() && endpoint.has_address_of(host);
    let host = hosts
        .iter()
        .find(|host| endpoint.matches(host))
        .or_else(|| hosts.iter().find(is_in_other_cluster));
    let mut description = json!(host.ok_or_else(|| instance_not_found_error(&name, &endpoint))?);

    match call.api {
        ApiVersion::V1 => description["service"] = name.grouped_name().into(),
        ApiVersion::V3Admin => return data_reply(description),
        // Earlier releases sent the instance without an envelope, so its fields also appear there.
        ApiVersion::V2 | ApiVersion::V3Client => {
            let enveloped = wrap_in_envelope(SUCCESS, description.clone());
            for key in ["code", "message", "data"] {
                description[key] = enveloped[key].clone();
            }
        }
    }

    Ok(ReplyBody::Bare(description))
}

/// Lists the address and health of each instance of the service `[namespace##]group@@service`.
pub(super) async fn list_instance_statuses(call: NamingCall) -> HandlerResult {
    let key = call
        .path
        .first()
        .map_or_else(|| call.required_parameter("key"), |key| Ok(key))?;
    let (namespace, service) = key.split_once("##").unwrap_or(("", key));
    let name = NacosName::new(namespace, "", service).authorize_read(&call.caller)?;
    let status = |host: &Instance| format!("{}:{}_{}", host.ip, host.port, host.healthy);
    let ips: Vec<String> = call.hosts(&name).await?.iter().map(status).collect();
    Ok(ReplyBody::Bare(json!({ "ips": ips })))
}
