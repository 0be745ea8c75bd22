use serde_json::{Map, Value as Json, json};

use crate::config::{self, Node, Snapshot, Value};

/// Returns the configuration in the format of MOSN's `config_dump`, or `None` for an unknown query.
pub(super) fn dump_config(snapshot: &Snapshot, query: &[(&str, &str)]) -> Option<String> {
    let tree = &snapshot.tree;
    let server = tree.get("servers").and_then(Node::first);
    // Converts a list to an object, in which each item is stored under its value of `key`.
    let index_by_name = |list: Option<&Node>, key: &str| {
        let items = list.map(Node::items).unwrap_or_default().iter();
        let named = items.filter_map(|item| match &item.get(key)?.value {
            Value::Text(name) => Some((name.clone(), to_json(item))),
            _ => None,
        });
        Json::Object(named.collect::<Map<_, _>>())
    };

    let listeners = index_by_name(server.and_then(|server| server.get("listeners")), "name");
    let routers = index_by_name(
        server.and_then(|server| server.get("routers")),
        "router_config_name",
    );
    let manager = tree.get("cluster_manager");
    let clusters = index_by_name(manager.and_then(|manager| manager.get("clusters")), "name");

    // The configuration without the listeners, routers and clusters, which are shown separately.
    let remaining_config = || {
        let mut remaining_config = to_json(tree);
        if let Some(remaining_config) = remaining_config.as_object_mut() {
            remaining_config.retain(|key, _| !key.eq_ignore_ascii_case("cluster_manager"));
            if let Some(Json::Array(servers)) = remaining_config.get_mut("servers") {
                for server in servers.iter_mut().filter_map(Json::as_object_mut) {
                    server
                        .retain(|key, _| !matches!(&*key.to_lowercase(), "listeners" | "routers"));
                }
            }
        }
        remaining_config
    };

    let selected = match query {
        [] => {
            json!({ "mosn_config": remaining_config(), "listener": listeners, "cluster": clusters, "routers": routers })
        }
        [("mosnconfig", _)] => remaining_config(),
        [("alllisteners", _)] => listeners,
        [("allrouters", _)] => routers,
        [("allclusters", _)] => clusters,
        [("listener", name)] => listeners.get(name).cloned().unwrap_or_default(),
        [("router", name)] => routers.get(name).cloned().unwrap_or_default(),
        [("cluster", name)] => clusters.get(name).cloned().unwrap_or_default(),
        _ => return None,
    };
    Some(selected.to_string())
}

/// Converts a configuration node to JSON, redacting private keys and the secrets in key sets.
fn to_json(node: &Node) -> Json {
    config::to_json(node, &|text| {
        text.contains("PRIVATE KEY") || text.contains("\"oct\"")
    })
}

pub(super) fn dump_environment(query: &[(&str, &str)]) -> String {
    let mut env = Map::new();
    let mut not_found = Vec::new();
    for (_, name) in query.iter().filter(|(key, _)| *key == "key") {
        match std::env::var(name) {
            Ok(value) => {
                env.insert((*name).to_owned(), value.into());
            }
            Err(_) => not_found.push(*name),
        }
    }
    json!({ "env": env, "not_found": not_found }).to_string()
}
