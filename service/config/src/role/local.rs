//! Read access to the configurations for the other roles of this node.

use std::sync::Arc;

use diwan_core_auth::Principal;
use diwan_service_role::{ConfigService, ConfigValue, Node, Task};

use crate::api::Configuration;
use crate::state::Key;

struct LocalConfigService(Configuration);

/// Makes the configurations available to the other roles.
pub(super) fn register_local_service(node: &Node, configuration: &Configuration) {
    let service = Arc::new(LocalConfigService(configuration.clone()));
    // The role starts only once, so `set` cannot fail.
    let _ = node.config.service.set(service);
}

impl ConfigService for LocalConfigService {
    fn revision(&self) -> u64 {
        self.0.revision()
    }

    fn changed_after(&self, revision: u64) -> Task<'_, ()> {
        Box::pin(async move { while !self.0.wait_applied(revision + 1).await {} })
    }

    fn group(&self, namespace: &str, group: &str) -> Vec<ConfigValue> {
        let Ok(mut start) = Key::new(namespace, group, "any") else {
            return Vec::new();
        };

        // An empty data ID sorts before all others of the group.
        start.data_id.clear();
        let caller = Principal::unrestricted();
        let items = self.0.scan_after(&caller, Some(start.clone()));
        let items =
            items.take_while(|(key, _)| key.namespace == start.namespace && key.group == group);

        let values = items.filter_map(|(key, item)| {
            Some(ConfigValue {
                data_id: key.data_id,
                content: item.live.as_ref()?.content.clone(),
            })
        });
        values.collect()
    }
}
