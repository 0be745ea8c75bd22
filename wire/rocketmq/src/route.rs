//! Topic routes, which list the brokers and queues of a topic. Source:
//! apache/rocketmq:remoting/src/main/java/org/apache/rocketmq/remoting/protocol/route/{TopicRouteData,BrokerData,QueueData}.java

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::{Value, json};

use crate::name_server::Queues;

/// Prefix of the gRPC address that a Diwan node registers as its only filter server.
///
/// That list is the only free text of a registration that RocketMQ's name servers return in routes.
/// Clients read it only for class filters, which Diwan rejects. Source:
/// apache/rocketmq:client/src/main/java/org/apache/rocketmq/client/impl/consumer/PullAPIWrapper.java
const GRPC_PREFIX: &str = "grpc://";

/// Returns the gRPC address that a broker has registered as its first filter server.
pub(crate) fn read_grpc_address(filter_server: &str) -> Option<String> {
    filter_server.strip_prefix(GRPC_PREFIX).map(str::to_owned)
}

/// Returns the list of filter servers for a broker with this gRPC address.
pub(crate) fn write_grpc_address(address: Option<&str>) -> Value {
    let servers = address.map(|address| format!("{GRPC_PREFIX}{address}"));
    servers.into_iter().collect()
}

/// A broker with its addresses. Broker ID 0 is the master, which accepts writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Broker {
    /// Name of the broker.
    pub name: String,
    /// Name of the broker's cluster.
    pub cluster: String,
    /// Addresses by broker ID.
    pub addresses: BTreeMap<u64, String>,
}

impl Broker {
    pub(crate) fn read(broker: &Value) -> Option<Self> {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let addresses = broker["brokerAddrs"].as_object()?.iter();
        let addresses =
            addresses.filter_map(|(number, address)| Some((number.parse().ok()?, text(address)?)));
        Some(Self {
            name: text(&broker["brokerName"])?,
            cluster: text(&broker["cluster"]).unwrap_or_default(),
            addresses: addresses.collect(),
        })
    }

    /// Appends the broker as JSON.
    ///
    /// Unless `is_standard_json` is set, the keys of the addresses are unquoted numbers, which is
    /// the only form that old Java clients accept.
    pub fn write(&self, is_standard_json: bool, out: &mut String) {
        out.push_str("{\"brokerAddrs\":{");
        for (index, (number, address)) in self.addresses.iter().enumerate() {
            let comma = if index > 0 { "," } else { "" };
            let quote = if is_standard_json { "\"" } else { "" };
            let address = Value::from(&**address);
            // Writing to a `String` cannot fail.
            let _ = write!(out, "{comma}{quote}{number}{quote}:{address}");
        }

        let name = Value::from(&*self.name);
        let cluster = Value::from(&*self.cluster);
        let _ = write!(
            out,
            "}},\"brokerName\":{name},\"cluster\":{cluster},\"enableActingMaster\":false}}"
        );
    }
}

/// The route of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// Brokers that host the topic.
    pub brokers: Vec<Broker>,
    /// For each broker: its name, the numbers of read and write queues, and the permission bits (4
    /// read, 2 write, 1 inherit).
    pub queues: Vec<(String, u32, u32, u32)>,
    /// The gRPC address of each Diwan node, by its broker address.
    pub grpc_addresses: BTreeMap<String, String>,
}

impl Route {
    /// Adds a broker with its queues.
    pub fn add(&mut self, broker: Broker, Queues { read, write, perm }: Queues) {
        self.queues.push((broker.name.clone(), read, write, perm));
        self.brokers.push(broker);
    }

    /// Adds the brokers of another route that this one does not list.
    pub fn merge(&mut self, other: &Self) {
        for (name, read, write, perm) in &other.queues {
            if self.broker(name).is_none()
                && let Some(broker) = other.broker(name)
            {
                self.queues.push((name.clone(), *read, *write, *perm));
                self.brokers.push(broker.clone());
            }
        }

        for (address, grpc_address) in &other.grpc_addresses {
            let entry = self.grpc_addresses.entry(address.clone());
            entry.or_insert_with(|| grpc_address.clone());
        }
    }

    /// Returns the broker with this name.
    pub fn broker(&self, name: &str) -> Option<&Broker> {
        self.brokers.iter().find(|broker| broker.name == name)
    }

    /// Returns the gRPC address of a broker's master, or else of its first other node. Returns
    /// `None` for a RocketMQ broker.
    pub fn grpc_address(&self, broker: &str) -> Option<&str> {
        let mut addresses = self.broker(broker)?.addresses.values();
        addresses.find_map(|address| self.grpc_addresses.get(address).map(String::as_str))
    }

    /// Parses a route from a response body, or returns `None` if it is malformed.
    pub fn read(body: &[u8]) -> Option<Self> {
        let body = crate::json::parse(body).ok()?;
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let number = |value: &Value| u32::try_from(value.as_u64()?).ok();

        let brokers = body["brokerDatas"].as_array()?.iter().map(Broker::read);
        let queues = body["queueDatas"].as_array()?.iter().map(|queue| {
            Some((
                text(&queue["brokerName"])?,
                number(&queue["readQueueNums"])?,
                number(&queue["writeQueueNums"])?,
                number(&queue["perm"])?,
            ))
        });

        let filter_servers = body["filterServerTable"].as_object().into_iter().flatten();
        let grpc_addresses = filter_servers.filter_map(|(address, list)| {
            Some((address.clone(), read_grpc_address(list[0].as_str()?)?))
        });

        Some(Self {
            grpc_addresses: grpc_addresses.collect(),
            brokers: brokers.collect::<Option<_>>()?,
            queues: queues.collect::<Option<_>>()?,
        })
    }

    /// Encodes the route as a response body.
    pub fn write(&self, is_standard_json: bool) -> String {
        let mut out = String::from("{\"brokerDatas\":[");
        for (index, broker) in self.brokers.iter().enumerate() {
            out.push_str(if index > 0 { "," } else { "" });
            broker.write(is_standard_json, &mut out);
        }

        let queues = self.queues.iter().map(|(name, read, write, perm)| {
            json!({"brokerName": name, "perm": perm, "readQueueNums": read, "topicSysFlag": 0, "writeQueueNums": write})
        });
        let queues = Value::Array(queues.collect());
        let filter_servers = self.grpc_addresses.iter();
        let filter_servers: Value = filter_servers
            .map(|(address, grpc)| (address.clone(), write_grpc_address(Some(grpc))))
            .collect();

        let _ = write!(
            out,
            "],\"filterServerTable\":{filter_servers},\"queueDatas\":{queues}}}"
        );
        out
    }
}

/// Returns the JSON form of a queue, for use as an object key.
pub fn queue_key(broker: &str, topic: &str, queue: u32) -> String {
    json!({"brokerName": broker, "queueId": queue, "topic": topic}).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_round_trips_in_standard_and_legacy_json() {
        let broker = Broker {
            name: "b".into(),
            cluster: "c".into(),
            addresses: [(0, "127.0.0.1:10911".into()), (1, "[::1]:1".into())].into(),
        };
        let route = Route {
            queues: vec![("b".into(), 4, 8, 6)],
            brokers: vec![broker],
            grpc_addresses: [("[::1]:1".into(), "[::1]:2".into())].into(),
        };

        assert_eq!(route.grpc_address("b"), Some("[::1]:2"));
        for is_standard_json in [true, false] {
            let body = route.write(is_standard_json);
            assert_eq!(Route::read(body.as_bytes()), Some(route.clone()));
        }

        for invalid_body in ["", "{}", "{\"brokerDatas\":[1],\"queueDatas\":[]}"] {
            assert_eq!(Route::read(invalid_body.as_bytes()), None, "{invalid_body}");
        }
    }
}
