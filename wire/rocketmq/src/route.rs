//! Topic routes, which list the brokers and queues of a topic. Source:
//! apache/rocketmq:remoting/src/main/java/org/apache/rocketmq/remoting/protocol/route/{TopicRouteData,BrokerData,QueueData}.java

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::{Value, json};

use crate::name_server::Queues;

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
    /// Unless `standard` is set, the keys of the addresses are unquoted numbers, which is the only
    /// form that old Java clients accept.
    pub fn write(&self, standard: bool, out: &mut String) {
        out.push_str("{\"brokerAddrs\":{");
        for (place, (number, address)) in self.addresses.iter().enumerate() {
            let comma = if place > 0 { "," } else { "" };
            let quote = if standard { "\"" } else { "" };
            let address = Value::from(&**address);
            // Writing to a `String` cannot fail.
            let _ = write!(out, "{comma}{quote}{number}{quote}:{address}");
        }
        let (name, cluster) = (Value::from(&*self.name), Value::from(&*self.cluster));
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
}

impl Route {
    /// Adds a broker with its queues.
    pub fn add(&mut self, broker: Broker, Queues { read, write, perm }: Queues) {
        self.queues.push((broker.name.clone(), read, write, perm));
        self.brokers.push(broker);
    }

    /// Parses a route from a response body, or returns `None` if it is malformed.
    pub fn read(body: &[u8]) -> Option<Self> {
        let body = crate::json::read(body).ok()?;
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
        Some(Self {
            brokers: brokers.collect::<Option<_>>()?,
            queues: queues.collect::<Option<_>>()?,
        })
    }

    /// Encodes the route as a response body.
    pub fn write(&self, standard: bool) -> String {
        let mut out = String::from("{\"brokerDatas\":[");
        for (place, broker) in self.brokers.iter().enumerate() {
            out.push_str(if place > 0 { "," } else { "" });
            broker.write(standard, &mut out);
        }
        let queues = self.queues.iter().map(|(name, read, write, perm)| {
            json!({"brokerName": name, "perm": perm, "readQueueNums": read, "topicSysFlag": 0, "writeQueueNums": write})
        });
        let queues = Value::Array(queues.collect());
        let _ = write!(
            out,
            "],\"filterServerTable\":{{}},\"queueDatas\":{queues}}}"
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
    fn a_route_is_read_from_either_kind_of_json() {
        let broker = Broker {
            name: "b".into(),
            cluster: "c".into(),
            addresses: [(0, "127.0.0.1:10911".into()), (1, "[::1]:1".into())].into(),
        };
        let route = Route {
            queues: vec![("b".into(), 4, 8, 6)],
            brokers: vec![broker],
        };
        for standard in [true, false] {
            let body = route.write(standard);
            assert_eq!(Route::read(body.as_bytes()), Some(route.clone()));
        }
        for none in ["", "{}", "{\"brokerDatas\":[1],\"queueDatas\":[]}"] {
            assert_eq!(Route::read(none.as_bytes()), None, "{none}");
        }
    }
}
