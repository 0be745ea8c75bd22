//! The admin requests that a migration sends to brokers and name servers.
//!
//! Source:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/processor/AdminBrokerProcessor.java

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use diwan_mq_client::{Access, AdminConnection, MqError};
use diwan_rocketmq::Command;
use diwan_rocketmq::codes::{request, response};
use diwan_rocketmq::name_server::{self, Summary, read_body, read_brokers};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Error;

const TIMEOUT: Duration = Duration::from_secs(15);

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

/// A connection to the master of a broker group, or to a name server.
pub(super) struct Broker {
    pub(super) name: String,
    pub(super) cluster: String,
    pub(super) address: String,
    pub(super) is_diwan: bool,
    /// The topics for which the name server has a fixed queue layout.
    pub(super) order_layouts: Vec<String>,
    connection: AdminConnection,
}

/// Returns the brokers of one side of the migration.
///
/// A name server may list the brokers of both sides. Without `selected` names, a Diwan name server
/// therefore stands for its own cluster, and a RocketMQ name server for its RocketMQ brokers.
pub(super) async fn discover(
    name_servers: &str,
    access: Option<Access>,
    selected: &[String],
) -> Result<Vec<Broker>, Error> {
    let mut addresses = name_servers.split([';', ',']).map(str::trim);
    let mut name_server = Broker::connect(addresses.next().unwrap_or(""), access.clone()).await;
    while let (Err(_), Some(address)) = (&name_server, addresses.next()) {
        name_server = Broker::connect(address, access.clone()).await;
    }
    let name_server = name_server?;
    let own = name_server.summary().await?.map(|summary| summary.brokers);
    let order_layouts = name_server.order_layouts().await?;
    let body = name_server
        .body(request::GET_BROKER_CLUSTER_INFO, &[])
        .await?;
    let listed = read_brokers(&body).map_err(|error| name_server.invalid(error))?;
    let wanted = if selected.is_empty() {
        own.as_deref()
    } else {
        Some(selected)
    };
    let mut names = wanted.into_iter().flatten();
    if let Some(name) = names.find(|name| listed.iter().all(|it| it.name != **name)) {
        return Err(Error::NoMaster(name.clone(), name_server.address));
    }
    let mut brokers = Vec::new();
    for mut entry in listed {
        if wanted.is_some_and(|wanted| !wanted.contains(&entry.name)) {
            continue;
        }
        let Some(address) = entry.addresses.remove(&0) else {
            return Err(Error::NoMaster(entry.name, name_server.address));
        };
        let mut broker = Broker::connect(&address, access.clone()).await?;
        (broker.name, broker.cluster) = (entry.name, entry.cluster);
        broker.is_diwan = broker.is_diwan().await?;
        if wanted.is_some() || !broker.is_diwan {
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
pub(super) fn unless<T>(codes: &[i32], result: Result<T, Error>) -> Result<Option<T>, Error> {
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
            is_diwan: false,
            order_layouts: Vec::new(),
            connection: connection.map_err(Error::Unconnected)?,
        })
    }

    pub(super) fn invalid(&self, why: impl ToString) -> Error {
        Error::InvalidResponse {
            url: self.address.clone(),
            why: why.to_string(),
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

    pub(super) async fn body(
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
        let body = self.body(code, fields).await?;
        if body.is_empty() {
            return Ok(T::default());
        }
        read_body(&body).map_err(|error| self.invalid(error))
    }

    /// Returns `None` if the server is RocketMQ.
    pub(super) async fn summary(&self) -> Result<Option<Summary>, Error> {
        let summary = self.get(name_server::code::GET_DIWAN_SUMMARY, &[]).await;
        unless(&[response::REQUEST_CODE_NOT_SUPPORTED], summary)
    }

    /// Recognises Diwan without an access key, which the caller may have only for the other side.
    /// Only Diwan serves name server requests on its broker port.
    async fn is_diwan(&self) -> Result<bool, Error> {
        let result = self.body(request::GET_BROKER_CLUSTER_INFO, &[]).await;
        let rejections = [
            response::REQUEST_CODE_NOT_SUPPORTED,
            response::NO_PERMISSION,
            // RocketMQ 4 reports a failed ACL check with this code.
            response::SYSTEM_ERROR,
        ];
        Ok(unless(&rejections, result)?.is_some())
    }

    async fn order_layouts(&self) -> Result<Vec<String>, Error> {
        let fields = [("namespace", &name_server::ORDER_NAMESPACE as _)];
        let table = self.table(name_server::code::GET_KVLIST_BY_NAMESPACE, &fields);
        let table = unless(&[response::QUERY_NOT_FOUND], table.await)?;
        Ok(table.into_iter().flat_map(BTreeMap::into_keys).collect())
    }

    async fn table(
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
            .collect())
    }

    pub(super) async fn statistics(&self) -> Result<BTreeMap<String, String>, Error> {
        self.table(request::GET_BROKER_RUNTIME_INFO, &[]).await
    }

    /// Returns the broker's settings under RocketMQ's names.
    pub(super) async fn settings(&self) -> Result<BTreeMap<String, String>, Error> {
        let body = self.body(request::GET_BROKER_CONFIG, &[]).await?;
        let text = String::from_utf8_lossy(&body);
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        let pairs = pairs.map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned()));
        Ok(pairs.collect())
    }

    pub(super) async fn topics(&self) -> Result<Topics, Error> {
        self.get(request::GET_ALL_TOPIC_CONFIG, &[]).await
    }

    pub(super) async fn groups(&self) -> Result<Groups, Error> {
        self.get(request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[])
            .await
    }

    /// Returns the first and the next offset of a queue.
    pub(super) async fn bounds(&self, topic: &str, queue: u32) -> Result<(u64, u64), Error> {
        let mut bounds = [0; 2];
        let codes = [request::GET_MIN_OFFSET, request::GET_MAX_OFFSET];
        for (bound, code) in bounds.iter_mut().zip(codes) {
            let fields = [("topic", &topic as _), ("queueId", &queue as _)];
            let (header, _) = self.request(code, &fields, b"").await?;
            let offset = header.fields.get("offset").and_then(|it| it.parse().ok());
            let offset: i64 = offset.ok_or_else(|| self.invalid("the offset is missing"))?;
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
            let (topic, group) = names.ok_or_else(|| self.invalid("invalid offset key"))?;
            let queues = queues.into_iter();
            let queues =
                queues.filter_map(|(queue, offset)| Some((queue, offset.try_into().ok()?)));
            offsets.insert((group.to_owned(), topic.to_owned()), queues.collect());
        }
        Ok(offsets)
    }
}
