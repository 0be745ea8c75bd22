//! Dubbo's layout in ZooKeeper (`apache/dubbo:dubbo-registry/dubbo-registry-zookeeper` and
//! `dubbo-metadata/dubbo-metadata-report-zookeeper`).

use diwan_core_clock::unix_ms;
use diwan_core_net::Workers;
use diwan_wire_zookeeper::{Buffer, ErrorCode, PathRequest, Request, Response, SetDataRequest};
use percent_encoding::percent_decode_str;
use serde_json::{Value as Json, json};

use super::session::{Nodes, Session, WatchKind, create_request};
use super::store::{
    Feed, Record, RegistrationGuard, Store, StoreError, Task, converted_feed,
    mapping_with_application,
};
use crate::binding::ServiceKey;
use crate::registry::ZooKeeper;
use crate::registry::zookeeper::{ancestor_paths, node_name};

pub(super) struct ZooKeeperStore {
    session: Session,
    root: String,
    address: String,
}

impl ZooKeeperStore {
    pub(super) fn start(ensemble: ZooKeeper, workers: &Workers) -> Self {
        Self {
            root: ensemble.root.clone(),
            address: ensemble.servers.first().cloned().unwrap_or_default(),
            session: Session::start(ensemble, workers),
        }
    }

    fn providers_path(&self, service: ServiceKey<'_>) -> String {
        format!(
            "{}/dubbo/{}/providers",
            self.root,
            node_name(service.interface)
        )
    }

    fn instances_path(&self, application: &str) -> String {
        format!("{}/services/{application}", self.root)
    }

    fn mapping_path(&self, interface: &str) -> String {
        format!("{}/dubbo/mapping/{interface}", self.root)
    }

    fn follow_text(&self, path: String) -> Box<dyn Feed<String>> {
        converted_feed(
            self.session.watch(path, WatchKind::Data),
            |nodes: &Nodes| {
                nodes
                    .values()
                    .map(|data| String::from_utf8_lossy(data))
                    .collect()
            },
        )
    }

    /// Returns the data and the version of a node, or `None` if it does not exist.
    async fn read_node(&self, path: String) -> Result<Option<(String, i32)>, StoreError> {
        match self
            .session
            .request(Request::GetData(PathRequest { path, watch: false }))
            .await?
        {
            Ok(Response::Data(data, stat)) => Ok(Some((
                String::from_utf8_lossy(&data.0).into_owned(),
                stat.version,
            ))),
            Ok(_) | Err(ErrorCode::NO_NODE) => Ok(None),
            Err(code) => Err(StoreError::ZooKeeper(code)),
        }
    }
}

/// Parses the name of a provider's node, which is its URL.
fn parse_provider_node(name: &str) -> Option<Record> {
    let spaced = name.replace('+', " ");
    let url = percent_decode_str(&spaced).decode_utf8().ok()?;
    let (protocol, rest) = url.split_once("://")?;
    let (location, query) = rest.split_once('?')?;
    let (host, port) = location.split('/').next()?.rsplit_once(':')?;

    let pairs = query
        .split('&')
        .filter_map(|pair| pair.split_once('='))
        .chain([("protocol", protocol)]);
    Some(Record {
        host: host.trim_matches(['[', ']']).to_owned(),
        port: port.parse().ok()?,
        parameters: pairs
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect(),
    })
}

/// Parses the data of an instance's node, which is in the format of Curator's service discovery.
fn parse_instance_node(data: &[u8]) -> Option<Record> {
    let json: Json = serde_json::from_slice(data).ok()?;
    let metadata = json["payload"]["metadata"]
        .as_object()
        .into_iter()
        .flatten();
    Some(Record {
        host: json["address"].as_str()?.to_owned(),
        port: json["port"].as_u64()?.try_into().ok()?,
        parameters: metadata
            .filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())))
            .collect(),
    })
}

impl Store for ZooKeeperStore {
    fn address(&self) -> String {
        self.address.clone()
    }

    fn providers(&self, service: ServiceKey<'_>) -> Box<dyn Feed<Vec<Record>>> {
        let children = self
            .session
            .watch(self.providers_path(service), WatchKind::Names);
        converted_feed(children, |nodes: &Nodes| {
            nodes
                .keys()
                .filter_map(|name| parse_provider_node(name))
                .collect()
        })
    }

    fn instances(&self, application: &str) -> Box<dyn Feed<Vec<Record>>> {
        let children = self
            .session
            .watch(self.instances_path(application), WatchKind::Children);
        converted_feed(children, |nodes: &Nodes| {
            nodes
                .values()
                .filter_map(|data| parse_instance_node(data))
                .collect()
        })
    }

    fn mapping(&self, interface: &str) -> Box<dyn Feed<String>> {
        self.follow_text(self.mapping_path(interface))
    }

    fn rule(&self, key: &str) -> Box<dyn Feed<String>> {
        self.follow_text(format!("{}/dubbo/config/dubbo/{key}", self.root))
    }

    fn register_provider(&self, service: ServiceKey<'_>, provider: Record) -> RegistrationGuard {
        let pairs: Vec<String> = provider
            .parameters
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        let protocol = provider.get("protocol");
        let host = &provider.host;
        let port = provider.port;
        let url = format!(
            "{protocol}://{host}:{port}/{}?{}",
            service.interface,
            pairs.join("&")
        );

        Box::new(self.session.keep_ephemeral_node(
            format!("{}/{}", self.providers_path(service), node_name(&url)),
            Vec::new(),
        ))
    }

    fn register_instance(&self, application: &str, instance: Record) -> RegistrationGuard {
        let id = format!("{}:{}", instance.host, instance.port);
        let class = "org.apache.dubbo.registry.zookeeper.ZookeeperInstance";
        let data = json!({
            "name": application,
            "id": id,
            "address": instance.host,
            "port": instance.port,
            "payload": {"@class": class, "id": id, "name": application, "metadata": instance.parameters},
            "registrationTimeUTC": unix_ms(),
            "serviceType": "DYNAMIC",
        });

        Box::new(self.session.keep_ephemeral_node(
            format!("{}/{id}", self.instances_path(application)),
            data.to_string().into(),
        ))
    }

    fn add_mapping<'a>(
        &'a self,
        interface: &'a str,
        application: &'a str,
    ) -> Task<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let path = self.mapping_path(interface);
            let request = match self.read_node(path.clone()).await? {
                Some((current, version)) => match mapping_with_application(&current, application) {
                    Some(content) => Request::SetData(SetDataRequest {
                        path,
                        data: Buffer(content.into()),
                        version,
                    }),
                    None => return Ok(()),
                },
                None => {
                    for parent in ancestor_paths(&path) {
                        // If this fails for a reason other than its existence, so does the next step.
                        let _ = self
                            .session
                            .request(create_request(parent, Vec::new(), 0))
                            .await?;
                    }
                    create_request(&path, application.into(), 0)
                }
            };

            self.session
                .request(request)
                .await?
                .map(drop)
                .map_err(StoreError::ZooKeeper)
        })
    }

    fn metadata<'a>(
        &'a self,
        application: &'a str,
        revision: &'a str,
    ) -> Task<'a, Result<String, StoreError>> {
        Box::pin(async move {
            let node = self
                .read_node(format!(
                    "{}/dubbo/metadata/{application}/{revision}",
                    self.root
                ))
                .await?;
            Ok(node.unwrap_or_default().0)
        })
    }

    fn flush(&self) -> Task<'_, bool> {
        // The session writes its nodes before it sends other requests.
        Box::pin(async { self.read_node("/".to_owned()).await.is_ok() })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(50), ..ProptestConfig::default() })]

        #[test]
        fn arbitrary_nodes_are_parsed_or_ignored(value in "[^&]{0,20}", other: String) {
            let read = parse_provider_node(&node_name(&format!("tri://10.0.0.1:50051/com.x.A?group={value}"))).unwrap();
            prop_assert_eq!((read.port, read.get("protocol"), read.get("group")), (50051, "tri", &*value));
            prop_assert_eq!(parse_instance_node(other.as_bytes()), None);
            let _ = parse_provider_node(&other);
        }
    }
}
