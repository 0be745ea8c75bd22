//! The admin requests that a migration sends to brokers and name servers.
//!
//! Source:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/processor/AdminBrokerProcessor.java

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use diwan_app_mq::{Access, AdminConnection, MqError};
use diwan_core_cold::ColdCollect as _;
use diwan_wire_rocketmq::Command;
use diwan_wire_rocketmq::codes::{request, response};
use diwan_wire_rocketmq::name_server::{self, NodeSummary, read_body, read_brokers};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::settings::Settings;
use crate::Error;

/// RocketMQ 5 scans its whole timer wheel for its statistics, which can take a busy broker over 15 s.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Committed offsets by group and topic, and then by queue.
pub(super) type Offsets = BTreeMap<(String, String), BTreeMap<u32, u64>>;
type Attributes = BTreeMap<String, String>;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Topic {
    pub(super) read_queue_nums: u32,
    pub(super) write_queue_nums: u32,
    pub(super) perm: u32,
    pub(super) order: bool,
    pub(super) attributes: Attributes,
}

impl Topic {
    pub(super) fn queue_count(&self) -> u32 {
        self.read_queue_nums.max(self.write_queue_nums)
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Topics {
    #[serde(rename = "topicConfigTable")]
    pub(super) configs: BTreeMap<String, Topic>,
    #[serde(rename = "topicQueueMappingDetailMap")]
    pub(super) static_topics: BTreeMap<String, Value>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Group {
    pub(super) group_name: String,
    pub(super) consume_enable: bool,
    pub(super) consume_message_orderly: bool,
    pub(super) retry_max_times: i64,
    /// The backoff policy, which is passed on unchanged.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub(super) group_retry_policy: Value,
    #[serde(skip_serializing)]
    pub(super) consume_broadcast_enable: bool,
    #[serde(skip_serializing)]
    pub(super) retry_queue_nums: i64,
    #[serde(skip_serializing)]
    pub(super) attributes: Attributes,
}

impl Default for Group {
    fn default() -> Self {
        Self {
            group_name: String::new(),
            consume_enable: true,
            consume_message_orderly: false,
            retry_max_times: 16,
            group_retry_policy: Value::Null,
            consume_broadcast_enable: true,
            retry_queue_nums: 1,
            attributes: Attributes::new(),
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Groups {
    #[serde(rename = "subscriptionGroupTable")]
    pub(super) configs: BTreeMap<String, Group>,
    /// The topics that each group is forbidden to read, with a non-zero value.
    #[serde(rename = "forbiddenTable")]
    pub(super) forbidden: BTreeMap<String, BTreeMap<String, i64>>,
}

/// The software that a broker runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Product {
    /// Its name servers, and its brokers up to at least 4.7, never respond to an unknown request.
    RocketMq4,
    RocketMq5,
    Diwan,
}

/// A connection to the master of a broker group, or to a name server.
pub(super) struct Broker {
    pub(super) name: String,
    pub(super) cluster: String,
    pub(super) address: String,
    pub(super) product: Product,
    /// The topics for which the name server has a fixed queue layout.
    pub(super) order_layouts: Vec<String>,
    connection: AdminConnection,
}

/// Returns the brokers of one side of the migration.
///
/// A name server may list the brokers of both sides. Without `selected` names, a Diwan name server
/// therefore stands for its own cluster, and a RocketMQ name server for its RocketMQ brokers.
pub(super) async fn discover_brokers(
    name_servers: &str,
    access: Option<Access>,
    selected: &[String],
) -> Result<Vec<Broker>, Error> {
    // Use the first name server that accepts a connection.
    let mut addresses = name_servers.split([';', ',']).map(str::trim);
    let mut name_server = Broker::connect(addresses.next().unwrap_or(""), access.clone()).await;
    while let (Err(_), Some(address)) = (&name_server, addresses.next()) {
        name_server = Broker::connect(address, access.clone()).await;
    }
    let name_server = name_server?;

    let order_layouts = name_server.order_layouts().await?;
    let body = name_server
        .request_body(request::GET_BROKER_CLUSTER_INFO, &[])
        .await?;
    let listed_brokers =
        read_brokers(&body).map_err(|error| name_server.invalid_response_error(error))?;

    let selected_names = if selected.is_empty() {
        name_server.own_brokers().await?
    } else {
        Some(selected.to_vec())
    };
    let mut names = selected_names.iter().flatten();
    if let Some(name) =
        names.find(|name| listed_brokers.iter().all(|listing| listing.name != **name))
    {
        return Err(Error::NoMaster(name.clone(), name_server.address));
    }

    let mut brokers = Vec::new();
    for mut entry in listed_brokers {
        if selected_names
            .as_ref()
            .is_some_and(|selected_names| !selected_names.contains(&entry.name))
        {
            continue;
        }
        // The master has the broker ID 0.
        let Some(address) = entry.addresses.remove(&0) else {
            return Err(Error::NoMaster(entry.name, name_server.address));
        };

        let mut broker = Broker::connect(&address, access.clone()).await?;
        (broker.name, broker.cluster) = (entry.name, entry.cluster);
        broker.product = broker.identify_product().await?;
        if selected_names.is_some() || !broker.is_diwan() {
            broker.order_layouts.clone_from(&order_layouts);
            brokers.push(broker);
        }
    }

    if brokers.is_empty() {
        return Err(Error::NoBrokers(name_server.address));
    }
    Ok(brokers)
}

/// Returns `None` if the server has rejected a request with one of these codes.
pub(super) fn none_if_rejected_with<T>(
    codes: &[i32],
    result: Result<T, Error>,
) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Broker {
            error: MqError::Refused { code, .. },
            ..
        }) if codes.contains(&code) => Ok(None),
        other => other.map(Some),
    }
}

impl Broker {
    async fn connect(address: &str, access: Option<Access>) -> Result<Self, Error> {
        let connection = AdminConnection::open(address, access, TIMEOUT).await;
        Ok(Self {
            name: String::new(),
            cluster: String::new(),
            address: address.to_owned(),
            product: Product::RocketMq4,
            order_layouts: Vec::new(),
            connection: connection.map_err(Error::Unconnected)?,
        })
    }

    pub(super) fn invalid_response_error(&self, reason: impl ToString) -> Error {
        Error::InvalidResponse {
            url: self.address.clone(),
            why: reason.to_string(),
        }
    }

    pub(super) async fn request(
        &self,
        code: i32,
        fields: &[(&'static str, &(dyn ToString + Sync))],
        body: &[u8],
    ) -> Result<(Command, Bytes), Error> {
        let mut command = Command::request(code, 0);
        for (name, value) in fields {
            command.fields.add(name, value.to_string());
        }

        let result = self.connection.request(command, body).await;
        result.map_err(|error| Error::Broker {
            address: self.address.clone(),
            code,
            error,
        })
    }

    pub(super) async fn request_body(
        &self,
        code: i32,
        fields: &[(&'static str, &(dyn ToString + Sync))],
    ) -> Result<Bytes, Error> {
        Ok(self.request(code, fields, b"").await?.1)
    }

    /// Sends a request and parses its response. An empty body is the default value.
    pub(super) async fn get<T: DeserializeOwned + Default>(
        &self,
        code: i32,
        fields: &[(&'static str, &(dyn ToString + Sync))],
    ) -> Result<T, Error> {
        let body = self.request_body(code, fields).await?;
        if body.is_empty() {
            return Ok(T::default());
        }
        read_body(&body).map_err(|error| self.invalid_response_error(error))
    }

    /// Returns `None` if the server is RocketMQ 5. RocketMQ 4 would not respond.
    pub(super) async fn summary(&self) -> Result<Option<NodeSummary>, Error> {
        let summary = self.get(name_server::code::GET_DIWAN_SUMMARY, &[]).await;
        none_if_rejected_with(&[response::REQUEST_CODE_NOT_SUPPORTED], summary)
    }

    /// Returns the brokers of a Diwan name server's own cluster, or `None` for RocketMQ.
    async fn own_brokers(&self) -> Result<Option<Vec<String>>, Error> {
        let settings = self.request_properties(request::GET_NAMESRV_CONFIG).await?;
        // Every release of RocketMQ's name server has this setting.
        if settings.contains_key("kvConfigPath") {
            return Ok(None);
        }
        Ok(self.summary().await?.map(|summary| summary.brokers))
    }

    /// Determines the product without sending RocketMQ 4 a request that it does not know.
    async fn identify_product(&self) -> Result<Product, Error> {
        match self.statistics().await {
            Ok(statistics) => Ok(match statistics.get("brokerVersionDesc") {
                Some(version) if version == "diwan" => Product::Diwan,
                Some(version) if version.starts_with("V4_") => Product::RocketMq4,
                _ => Product::RocketMq5,
            }),
            // The caller may have an access key only for the other side. Diwan alone serves name
            // server requests on its broker port, and needs no key for this one. RocketMQ 4 reports
            // a failed ACL check with another code.
            Err(
                denial @ Error::Broker {
                    error:
                        MqError::Refused {
                            code: response::NO_PERMISSION,
                            ..
                        },
                    ..
                },
            ) => {
                let brokers = self
                    .request_body(request::GET_BROKER_CLUSTER_INFO, &[])
                    .await;
                brokers.map(|_| Product::Diwan).map_err(|_| denial)
            }
            Err(error) => Err(error),
        }
    }

    pub(super) fn is_diwan(&self) -> bool {
        self.product == Product::Diwan
    }

    async fn order_layouts(&self) -> Result<Vec<String>, Error> {
        let fields = [("namespace", &name_server::ORDER_NAMESPACE as _)];
        let table = self.request_table(name_server::code::GET_KVLIST_BY_NAMESPACE, &fields);
        let table = none_if_rejected_with(&[response::QUERY_NOT_FOUND], table.await)?;
        Ok(table.into_iter().flat_map(BTreeMap::into_keys).collect())
    }

    async fn request_table(
        &self,
        code: i32,
        fields: &[(&'static str, &(dyn ToString + Sync))],
    ) -> Result<BTreeMap<String, String>, Error> {
        #[derive(Default, Deserialize)]
        struct Body {
            table: BTreeMap<String, Option<String>>,
        }

        let table = self.get::<Body>(code, fields).await?.table.into_iter();
        Ok(table
            .filter_map(|(key, value)| Some((key, value?)))
            .cold_collect())
    }

    pub(super) async fn statistics(&self) -> Result<BTreeMap<String, String>, Error> {
        self.request_table(request::GET_BROKER_RUNTIME_INFO, &[])
            .await
    }

    pub(super) async fn settings(&self) -> Result<Settings, Error> {
        self.request_properties(request::GET_BROKER_CONFIG).await
    }

    async fn request_properties(&self, code: i32) -> Result<Settings, Error> {
        let body = self.request_body(code, &[]).await?;
        let text = String::from_utf8_lossy(&body);
        let pairs = text
            .lines()
            .filter_map(|line| line.split_once('='))
            .map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned()));
        Ok(pairs.cold_collect())
    }

    pub(super) async fn topics(&self) -> Result<Topics, Error> {
        self.get(request::GET_ALL_TOPIC_CONFIG, &[]).await
    }

    pub(super) async fn groups(&self) -> Result<Groups, Error> {
        self.get(request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[])
            .await
    }

    /// Returns the topics to which the connected consumers of a group subscribe.
    pub(super) async fn consumed_topics(&self, group: &str) -> Result<Vec<String>, Error> {
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        struct Body {
            subscription_table: BTreeMap<String, Value>,
        }

        let fields = [("consumerGroup", &group as _)];
        let body = self.get::<Body>(request::GET_CONSUMER_CONNECTION_LIST, &fields);
        let body = none_if_rejected_with(&[response::CONSUMER_NOT_ONLINE], body.await)?
            .unwrap_or_default();
        Ok(body.subscription_table.into_keys().collect())
    }

    /// Returns the first and the next offset of a queue.
    pub(super) async fn queue_bounds(&self, topic: &str, queue: u32) -> Result<(u64, u64), Error> {
        let mut bounds = [0; 2];
        let codes = [request::GET_MIN_OFFSET, request::GET_MAX_OFFSET];
        for (bound, code) in bounds.iter_mut().zip(codes) {
            let fields = [("topic", &topic as _), ("queueId", &queue as _)];
            let (header, _) = self.request(code, &fields, b"").await?;
            let offset = header
                .fields
                .get("offset")
                .and_then(|text| text.parse().ok());
            let offset: i64 =
                offset.ok_or_else(|| self.invalid_response_error("the offset is missing"))?;
            // RocketMQ reports -1 for a queue that has never had a message.
            *bound = u64::try_from(offset).unwrap_or(0);
        }
        Ok(bounds.into())
    }

    /// Returns the committed offsets of all groups.
    pub(super) async fn offsets(&self) -> Result<Offsets, Error> {
        #[derive(Default, Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Body {
            offset_table: BTreeMap<String, BTreeMap<u32, i64>>,
        }

        let mut offsets = Offsets::new();
        for (key, queues) in self
            .get::<Body>(request::GET_ALL_CONSUMER_OFFSET, &[])
            .await?
            .offset_table
        {
            let names = key.split_once('@');
            let (topic, group) =
                names.ok_or_else(|| self.invalid_response_error("invalid offset key"))?;
            let queues = queues.into_iter();
            let queues =
                queues.filter_map(|(queue, offset)| Some((queue, offset.try_into().ok()?)));
            offsets.insert((group.to_owned(), topic.to_owned()), queues.collect());
        }
        Ok(offsets)
    }
}
