//! The coordinator's entry in the registry, through which Seata's Nacos clients find it.
//!
//! Source:
//! apache/incubator-seata:discovery/seata-discovery-nacos/src/main/java/org/apache/seata/discovery/registry/nacos/NacosRegistryServiceImpl.java

use std::time::Duration;

use diwan_service_role::settings::ConfigError;
use diwan_service_role::{Availability, Node, OwnInstance};
use tokio::sync::watch;

use super::Tx;

const CONFLICT_MESSAGE: &str = "the transaction coordinator is not listed in the registry, because another \
    coordinator is registered under its name and the two would have separate lock tables; stop the \
    other one, change tx.registry_service, or set tx.register = false";
/// Interval at which the coordinator checks whether the registry has started.
const START_INTERVAL: Duration = Duration::from_millis(20);

/// Rejects names that Nacos clients cannot look up.
pub(super) fn validate_registry_names(table: &Tx) -> Result<(), ConfigError> {
    for (key, name, punctuation) in [
        ("registry_service", &table.registry_service, "-_.:"),
        ("registry_group", &table.registry_group, "-_.:"),
        ("registry_namespace", &table.registry_namespace, "-_"),
        ("registry_cluster", &table.registry_cluster, "-_"),
    ] {
        let is_allowed =
            |character: char| character.is_ascii_alphanumeric() || punctuation.contains(character);
        // Seata's configurations leave the namespace empty for `public`.
        let is_missing = name.is_empty() && key != "registry_namespace";
        if is_missing || !name.chars().all(is_allowed) {
            return Err(ConfigError(format!(
                "tx.{key} = {name:?}: use a name of letters, digits and the characters {punctuation}"
            )));
        }
    }
    Ok(())
}

/// Lists the address `advertise` as soon as this node's registry runs.
pub(super) fn register_coordinator(
    node: &Node,
    table: &Tx,
    advertise: &str,
    voters: watch::Receiver<Vec<String>>,
) {
    if table.register == Some(false) || node.registry.address.get().is_none() {
        return;
    }

    // An existing installation may have a Seata server of its own under this name. The coordinator
    // must not take its clients while that server restarts.
    if table.register.is_none() && node.is_upgraded {
        tracing::info!(
            "the transaction coordinator is not listed in the registry, because the data directory \
             comes from an earlier release or a backup; set tx.register = true to list it"
        );
        return;
    }

    let address = advertise.rsplit_once(':');
    let Some((host, Ok(port))) = address.map(|(host, port)| (host, port.parse())) else {
        tracing::warn!(
            advertise,
            "the transaction coordinator is not listed in the registry: tx.advertise must be HOST:PORT"
        );
        return;
    };

    let instance = OwnInstance {
        namespace: table.registry_namespace.clone(),
        group: table.registry_group.clone(),
        service: table.registry_service.clone(),
        cluster: table.registry_cluster.clone(),
        host: host.trim_matches(['[', ']']).to_owned(),
        port,
        conflict: CONFLICT_MESSAGE,
        is_offered: watch_is_offered(node, voters),
    };

    // The registry may start after the coordinator.
    let registry = node.registry.clone();
    diwan_core_cold::spawn(async move {
        loop {
            match registry.service.get() {
                Some(registry) => return registry.register_exclusively(instance),
                None => tokio::time::sleep(START_INTERVAL).await,
            }
        }
    });
}

/// Returns a channel that is true while this node serves its log and is not a standby.
fn watch_is_offered(
    node: &Node,
    mut voters: watch::Receiver<Vec<String>>,
) -> watch::Receiver<bool> {
    let name = node.name.clone();
    let mut availability = node.view.watch_availability(super::GROUP);
    let (sender, receiver) = watch::channel(false);

    diwan_core_cold::spawn(async move {
        loop {
            let is_serving = *availability.borrow_and_update() == Availability::Serving;
            let is_voter = voters.borrow_and_update().contains(&name);
            sender.send_replace(is_serving && is_voter);

            let changed = tokio::select! {
                changed = availability.changed() => changed,
                changed = voters.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    });
    receiver
}
