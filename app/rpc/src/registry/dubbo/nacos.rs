//! Dubbo's layout in Nacos (`apache/dubbo:dubbo-registry/dubbo-registry-nacos` and
//! `dubbo-metadata/dubbo-metadata-report-nacos`).

use std::sync::Arc;

use diwan_app_nacos::{Instance, Key, NacosClient};

use super::store::{
    Feed, Record, RegistrationGuard, Store, StoreError, Task, converted_feed,
    mapping_with_application,
};
use crate::binding::ServiceKey;

const MAPPING_GROUP: &str = "mapping";
const RULE_GROUP: &str = "dubbo";

pub(super) struct NacosStore {
    pub(super) client: NacosClient,
    pub(super) group: String,
}

impl NacosStore {
    fn providers_key(&self, service: ServiceKey<'_>) -> Key {
        let interface = service.interface;
        let version = service.version.unwrap_or_default();
        let group = service.group;
        Key::new(
            &self.group,
            format!("providers:{interface}:{version}:{group}"),
        )
    }

    fn follow_instances(&self, key: Key) -> Box<dyn Feed<Vec<Record>>> {
        converted_feed(
            self.client.subscribe_service(key),
            |instances: &Arc<[Instance]>| {
                let usable = instances.iter().filter(|instance| {
                    instance.healthy && instance.enabled && instance.weight > 0.0
                });
                usable.map(instance_record).collect()
            },
        )
    }

    fn follow_text(&self, key: Key) -> Box<dyn Feed<String>> {
        converted_feed(self.client.subscribe_config(key), |content| {
            content.as_deref().unwrap_or_default().to_owned()
        })
    }

    fn register(&self, key: Key, record: Record) -> RegistrationGuard {
        let instance = Instance {
            ip: record.host,
            port: record.port,
            cluster_name: "DEFAULT".to_owned(),
            metadata: record
                .parameters
                .into_iter()
                .map(|(key, value)| (key, Some(value)))
                .collect(),
            ..Instance::default()
        };
        Box::new(self.client.register(key, instance))
    }
}

fn instance_record(instance: &Instance) -> Record {
    let metadata = instance
        .metadata
        .iter()
        .filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
    // Nacos' default weight of 1 corresponds to Dubbo's default of 100.
    let weight = (
        "weight".to_owned(),
        format!("{:.0}", (instance.weight * 100.0).ceil()),
    );
    Record {
        host: instance.ip.clone(),
        port: instance.port,
        parameters: [weight].into_iter().chain(metadata).collect(),
    }
}

impl Store for NacosStore {
    fn address(&self) -> String {
        let first = self.client.options().servers.first();
        first
            .map(|(host, port)| format!("{host}:{port}"))
            .unwrap_or_default()
    }

    fn providers(&self, service: ServiceKey<'_>) -> Box<dyn Feed<Vec<Record>>> {
        self.follow_instances(self.providers_key(service))
    }

    fn instances(&self, application: &str) -> Box<dyn Feed<Vec<Record>>> {
        self.follow_instances(Key::new(&self.group, application))
    }

    fn mapping(&self, interface: &str) -> Box<dyn Feed<String>> {
        self.follow_text(Key::new(MAPPING_GROUP, interface))
    }

    fn rule(&self, key: &str) -> Box<dyn Feed<String>> {
        self.follow_text(Key::new(RULE_GROUP, key))
    }

    fn register_provider(&self, service: ServiceKey<'_>, provider: Record) -> RegistrationGuard {
        self.register(self.providers_key(service), provider)
    }

    fn register_instance(&self, application: &str, instance: Record) -> RegistrationGuard {
        self.register(Key::new(&self.group, application), instance)
    }

    fn add_mapping<'a>(
        &'a self,
        interface: &'a str,
        application: &'a str,
    ) -> Task<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let key = Key::new(MAPPING_GROUP, interface);
            let current = self.client.get(key.clone()).await?;

            let Some(content) =
                mapping_with_application(current.as_deref().unwrap_or_default(), application)
            else {
                return Ok(());
            };
            self.client
                .replace(key, current.as_deref(), &content)
                .await
                .map_err(StoreError::Nacos)
        })
    }

    fn metadata<'a>(
        &'a self,
        application: &'a str,
        revision: &'a str,
    ) -> Task<'a, Result<String, StoreError>> {
        Box::pin(async move {
            let content = self.client.get(Key::new(revision, application)).await;
            Ok(content?.as_deref().unwrap_or_default().to_owned())
        })
    }

    fn flush(&self) -> Task<'_, bool> {
        Box::pin(async { self.client.flush().await.is_ok() })
    }
}
