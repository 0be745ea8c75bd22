//! Lists of the listeners of a configuration, and of the configurations of a listener.
//!
//! Source:
//! alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/controller/{ListenerController,v3/ListenerControllerV3}.java

use std::collections::BTreeMap;

use axum::response::Response;
use diwan_core_cold::ColdCollect as _;
use serde::Serialize;

use super::call::{ApiVersion, OpenApiCall, Reply};

/// The MD5 that a listener has, by IP address or by configuration.
type Md5ByName = BTreeMap<String, String>;

#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
enum ListenersResponse {
    V1 {
        collect_status: u16,
        /// The misspelling is part of Nacos' API.
        lisenters_groupkey_status: Md5ByName,
    },
    V3 {
        query_type: &'static str,
        listeners_status: Md5ByName,
    },
}

fn listeners_response(version: ApiVersion, query_type: &'static str, md5s: Md5ByName) -> Response {
    version.respond(match version {
        ApiVersion::V3 => ListenersResponse::V3 {
            query_type,
            listeners_status: md5s,
        },
        _ => ListenersResponse::V1 {
            collect_status: 200,
            lisenters_groupkey_status: md5s,
        },
    })
}

pub(super) async fn list_config_listeners(call: OpenApiCall) -> Reply {
    let nodes = call
        .configuration
        .watchers_on_all_nodes(&call.readable_key()?)
        .await;
    // Like Nacos, omit the listeners of a node that does not respond.
    let listeners = nodes
        .into_iter()
        .flat_map(|(_, listeners)| listeners)
        .flatten();
    let md5s = listeners.map(|listener| (listener.ip, listener.md5));
    Ok(listeners_response(
        call.version,
        "config",
        md5s.cold_collect(),
    ))
}

/// Lists the configurations of `public` and of the request's namespace that the clients at one
/// address listen to. With `all=true`, it lists every namespace that the caller may read.
pub(super) async fn list_client_listeners(call: OpenApiCall) -> Reply {
    let namespace = call.readable_namespace()?;
    let ip = call.required_parameter("ip")?;
    let mut md5s = Md5ByName::new();
    for (key, md5) in call.configuration.watched_by(&call.caller, ip).await {
        if call.is_flag_set("all") || key.namespace.is_empty() || key.namespace == namespace {
            let namespace = call.version.display_namespace(&key.namespace);
            let name = format!("{}+{}+{namespace}", key.data_id, key.group);
            md5s.insert(name.trim_end_matches('+').to_owned(), md5);
        }
    }
    Ok(listeners_response(call.version, "ip", md5s))
}
