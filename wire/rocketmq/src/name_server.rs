//! The name server's protocol: request codes, broker registrations and the list of brokers.
//!
//! Sources:
//! apache/rocketmq:namesrv/src/main/java/org/apache/rocketmq/namesrv/processor/DefaultRequestProcessor.java,
//! apache/rocketmq:remoting/src/main/java/org/apache/rocketmq/remoting/protocol/body/{RegisterBrokerBody,ClusterInfo}.java

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{DeserializeOwned, IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::route::{read_grpc_address, write_grpc_address};
use crate::{Broker, COMMAND_BYTES_MAX, Compression, json};

/// Codes of the requests that brokers and admin tools send to a name server.
pub mod code {
    pub const PUT_KV_CONFIG: i32 = 100;
    pub const GET_KV_CONFIG: i32 = 101;
    pub const DELETE_KV_CONFIG: i32 = 102;
    pub const REGISTER_BROKER: i32 = 103;
    pub const UNREGISTER_BROKER: i32 = 104;
    pub const WIPE_WRITE_PERM_OF_BROKER: i32 = 205;
    pub const REGISTER_TOPIC_IN_NAMESRV: i32 = 217;
    pub const GET_KVLIST_BY_NAMESPACE: i32 = 219;
    pub const GET_UNIT_TOPIC_LIST: i32 = 311;
    pub const GET_HAS_UNIT_SUB_TOPIC_LIST: i32 = 312;
    pub const GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST: i32 = 313;
    pub const QUERY_DATA_VERSION: i32 = 322;
    pub const ADD_WRITE_PERM_OF_BROKER: i32 = 327;
    pub const GET_BROKER_MEMBER_GROUP: i32 = 901;
    pub const BROKER_HEARTBEAT: i32 = 904;
    /// Diwan's own request, which returns a [`NodeSummary`](super::Summary). RocketMQ rejects it.
    pub const GET_DIWAN_SUMMARY: i32 = 30_100;
}

/// The key-value namespace in which admin tools store the queue layout of ordered topics.
pub const ORDER_NAMESPACE: &str = "ORDER_TOPIC_CONFIG";
/// Registration field in which a Diwan node lists the broker addresses of its cluster, separated by
/// commas. RocketMQ ignores it.
pub const MEMBERS_FIELD: &str = "diwanMembers";

/// Error for a malformed body.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// The body is not JSON.
    #[error("invalid JSON: {0}")]
    Syntax(#[from] json::JsonError),
    /// A field is missing or has the wrong type.
    #[error("invalid content: {0}")]
    Content(String),
    /// The body cannot be decompressed.
    #[error("{0}")]
    Compression(String),
    /// The decompressed body is truncated or has an invalid record.
    #[error("byte {0} of the decompressed body: invalid or truncated record")]
    Record(usize),
}

/// Parses a body in standard JSON or in RocketMQ's dialect.
///
/// # Errors
/// The body is not JSON, or does not have the fields of `T`.
pub fn read_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, BodyError> {
    // The direct path needs no intermediate tree, so it also reads the tables of large brokers.
    serde_json::from_slice(body).or_else(|_| {
        serde_json::from_value(json::parse(body)?)
            .map_err(|error| BodyError::Content(error.to_string().chars().take(200).collect()))
    })
}

/// The queues that one broker has for a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Queues {
    /// Number of queues that consumers read.
    #[serde(rename = "readQueueNums")]
    pub read: u32,
    /// Number of queues that producers write.
    #[serde(rename = "writeQueueNums")]
    pub write: u32,
    /// Permission bits: 4 read, 2 write, 1 inherit.
    pub perm: u32,
}

/// Version of a broker's topics. RocketMQ's name server ignores the topics of a registration whose
/// version equals that of the previous one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DataVersion {
    /// Number of changes.
    pub counter: i64,
    /// Epoch of the master, in a group that elects its master.
    pub state_version: i64,
    /// Time of the last change, in milliseconds since the Unix epoch.
    pub timestamp: i64,
}

/// The body of a registration. It may contain only some of the broker's topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct TopicTable {
    /// Version of the topics.
    #[serde(rename = "dataVersion")]
    pub version: DataVersion,
    /// Queues by topic name.
    #[serde(rename = "topicConfigTable")]
    pub topics: BTreeMap<String, Queues>,
    /// The gRPC address of a Diwan node. Only the uncompressed body has it.
    #[serde(skip)]
    pub grpc_address: Option<String>,
}

impl TopicTable {
    /// Parses the body of a registration. `is_compressed` is the header field `compressed`.
    ///
    /// # Errors
    /// The body is malformed, or exceeds the size of a command after decompression.
    pub fn read(body: &[u8], is_compressed: bool) -> Result<Self, BodyError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Body {
            topic_config_serialize_wrapper: TopicTable,
            filter_server_list: Option<FirstString>,
        }

        if body.is_empty() {
            return Ok(Self::default());
        }
        if !is_compressed {
            let body: Body = read_body(body)?;
            return Ok(Self {
                grpc_address: body
                    .filter_server_list
                    .and_then(|first| read_grpc_address(&first.0?)),
                ..body.topic_config_serialize_wrapper
            });
        }

        let records = Compression::Zlib.decompress(body, COMMAND_BYTES_MAX);
        Self::read_records(&records.map_err(|error| BodyError::Compression(error.to_string()))?)
    }

    /// Parses a decompressed body: the version, the number of topics, and a record `NAME READ WRITE
    /// PERM ...` for each. Filter servers and static topics follow, and are not read.
    fn read_records(bytes: &[u8]) -> Result<Self, BodyError> {
        let mut records = RecordReader { bytes, position: 0 };
        let version = read_body(records.read_record().ok_or(BodyError::Record(0))?)?;

        let mut topics = BTreeMap::new();
        for _ in 0..records
            .read_u32()
            .ok_or(BodyError::Record(records.position))?
        {
            let offset = records.position;
            let (name, queues) = records.read_topic().ok_or(BodyError::Record(offset))?;
            topics.insert(name.to_owned(), queues);
        }

        Ok(Self {
            version,
            topics,
            grpc_address: None,
        })
    }

    /// Encodes the uncompressed body of a registration.
    pub fn write(&self) -> Vec<u8> {
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Topic<'a> {
            topic_name: &'a str,
            #[serde(flatten)]
            queues: Queues,
        }
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Table<'a> {
            data_version: DataVersion,
            topic_config_table: BTreeMap<&'a str, Topic<'a>>,
        }

        let topics = self.topics.iter().map(|(name, &queues)| {
            let topic_name = name.as_str();
            (topic_name, Topic { topic_name, queues })
        });
        let table = Table {
            data_version: self.version,
            topic_config_table: topics.collect(),
        };

        let filter_servers = write_grpc_address(self.grpc_address.as_deref());
        let start =
            format!(r#"{{"filterServerList":{filter_servers},"topicConfigSerializeWrapper":"#);
        let mut body = start.into_bytes();
        // Writing strings and numbers to a `Vec` cannot fail.
        let _ = serde_json::to_writer(&mut body, &table);
        body.push(b'}');
        body
    }
}

/// The first element of a list of strings. The others are skipped, so they need no memory.
struct FirstString(Option<String>);

impl<'de> Deserialize<'de> for FirstString {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self(None))
    }
}

impl<'de> Visitor<'de> for FirstString {
    type Value = Self;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a list of strings")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self, A::Error> {
        let first = list.next_element()?;
        while first.is_some() && list.next_element::<IgnoredAny>()?.is_some() {}
        Ok(Self(first))
    }
}

struct RecordReader<'a> {
    bytes: &'a [u8],
    position: usize,
}

impl<'a> RecordReader<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let slice = self
            .bytes
            .get(self.position..self.position.checked_add(count)?)?;
        self.position += count;
        Some(slice)
    }

    fn read_u32(&mut self) -> Option<usize> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?) as usize)
    }

    fn read_record(&mut self) -> Option<&'a [u8]> {
        let length = self.read_u32()?;
        self.take(length)
    }

    fn read_topic(&mut self) -> Option<(&'a str, Queues)> {
        let mut words = std::str::from_utf8(self.read_record()?).ok()?.split(' ');
        let name = words.next()?;
        let mut number = || words.next()?.parse().ok();
        let read = number()?;
        let write = number()?;
        let perm = number()?;
        Some((name, Queues { read, write, perm }))
    }
}

/// Parses the response to `GET_BROKER_CLUSTER_INFO`.
///
/// # Errors
/// The body is malformed.
pub fn read_brokers(body: &[u8]) -> Result<Vec<Broker>, BodyError> {
    let body = json::parse(body)?;
    let table = body["brokerAddrTable"].as_object();
    let brokers = table.and_then(|table| table.values().map(Broker::read).collect());
    brokers.ok_or_else(|| BodyError::Content("no valid brokerAddrTable".to_owned()))
}

/// Encodes the response to `GET_BROKER_CLUSTER_INFO`.
pub fn write_brokers(brokers: &[Broker]) -> String {
    let mut clusters = BTreeMap::<&str, Vec<&str>>::new();
    let mut table = Vec::new();
    for broker in brokers {
        let mut entry = format!("{}:", Value::from(&*broker.name));
        broker.write(false, &mut entry);
        table.push(entry);
        let names = clusters.entry(&broker.cluster).or_default();
        names.push(&broker.name);
    }
    let table = table.join(",");
    let clusters = serde_json::json!(clusters);
    format!("{{\"brokerAddrTable\":{{{table}}},\"clusterAddrTable\":{clusters}}}")
}

/// A Diwan node's description of itself, which `diwan migrate rocketmq` requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSummary {
    /// Broker names of the cluster's logs.
    pub brokers: Vec<String>,
    /// Number of messages that the addressed log has stored.
    pub stored: u64,
    /// Number of its messages that wait for their delivery time.
    pub timers: u64,
    /// Number of its half messages.
    pub half_messages: u64,
}

/// Returns whether brokers create a topic of this name for their own use. They also create topics
/// that are named after the cluster and the broker.
///
/// Source:
/// apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/topic/TopicValidator.java
pub fn is_system_topic(name: &str) -> bool {
    const NAMES: [&str; 7] = [
        "TBW102",
        "SCHEDULE_TOPIC_XXXX",
        "BenchmarkTest",
        "TRANS_CHECK_MAX_TIME_TOPIC",
        "SELF_TEST_TOPIC",
        "OFFSET_MOVED_EVENT",
        "CHECKPOINT_TOPIC",
    ];
    NAMES.contains(&name) || name.starts_with("rmq_sys_") || name.starts_with("RMQ_SYS_")
}

/// Fuzzes the parsers of this module, and checks that a registration survives a round trip.
pub fn fuzz_parsers(data: &[u8]) {
    let _ = read_brokers(data);
    let _ = TopicTable::read(data, true);
    let tables = [
        TopicTable::read(data, false),
        TopicTable::read_records(data),
    ];
    for table in tables.into_iter().flatten() {
        assert_eq!(TopicTable::read(&table.write(), false), Ok(table));
    }
}

/// Returns both forms of a registration and a list of brokers as fuzz seeds.
pub fn seeds() -> Vec<Vec<u8>> {
    let table = TopicTable {
        topics: [("orders".to_owned(), Queues::default())].into(),
        grpc_address: Some("127.0.0.1:8081".to_owned()),
        ..TopicTable::default()
    };

    let broker = Broker {
        addresses: [(0, "127.0.0.1:10911".to_owned())].into(),
        ..Broker::default()
    };

    vec![
        table.write(),
        b"\0\0\0\x02{}\0\0\0\x01\0\0\0\x07t 4 4 6".to_vec(),
        write_brokers(&[broker]).into_bytes(),
    ]
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use proptest::prelude::*;

    use super::*;

    fn encode_records(table: &TopicTable) -> Vec<u8> {
        let record = |text: String| [&(text.len() as u32).to_be_bytes(), text.as_bytes()].concat();
        let mut bytes = record(serde_json::to_string(&table.version).unwrap());
        bytes.extend((table.topics.len() as u32).to_be_bytes());
        for (name, Queues { read, write, perm }) in &table.topics {
            let topic = format!("{name} {read} {write} {perm} SINGLE_TAG {{}}");
            bytes.extend(record(topic));
        }
        bytes
    }

    fn zlib_compress(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    fn any_topic_table() -> impl Strategy<Value = TopicTable> {
        let queues = any::<[u32; 3]>().prop_map(|[read, write, perm]| Queues { read, write, perm });
        let topics = prop::collection::btree_map("[a-z%\"é]{1,9}", queues, 0..5);
        (any::<[i64; 3]>(), topics).prop_map(|([counter, state_version, timestamp], topics)| {
            let version = DataVersion {
                counter,
                state_version,
                timestamp,
            };
            TopicTable {
                version,
                topics,
                grpc_address: None,
            }
        })
    }

    proptest! {
        #[test]
        fn both_encodings_of_a_registration_are_read(table in any_topic_table()) {
            prop_assert_eq!(&TopicTable::read(&table.write(), false)?, &table);
            prop_assert_eq!(&TopicTable::read(&zlib_compress(&encode_records(&table)), true)?, &table);
        }

        #[test]
        fn a_registration_keeps_its_grpc_address(table in any_topic_table(), grpc_address: Option<String>) {
            let table = TopicTable { grpc_address, ..table };
            prop_assert_eq!(TopicTable::read(&table.write(), false)?, table);
        }

        #[test]
        fn a_truncated_registration_is_rejected(table in any_topic_table(), cut: prop::sample::Index) {
            let json = table.write();
            let records = encode_records(&table);
            prop_assert!(TopicTable::read(&json[..cut.index(json.len()).max(1)], false).is_err());
            prop_assert!(TopicTable::read_records(&records[..cut.index(records.len())]).is_err());
        }
    }

    #[test]
    fn registration_with_unquoted_keys_is_parsed() {
        let body = br#"{"topicConfigSerializeWrapper":{"topicConfigTable":{"t":{"perm":6,
            "readQueueNums":1,"writeQueueNums":2}},"topicQueueMappingInfoMap":{"t":{"currIdMap":{0:0}}}}}"#;
        assert_eq!(TopicTable::read(body, false).unwrap().topics["t"].write, 2);
    }

    #[test]
    fn huge_declared_topic_count_fails_without_allocating() {
        let body = zlib_compress(b"\0\0\0\x02{}\xff\xff\xff\xff");
        assert_eq!(TopicTable::read(&body, true), Err(BodyError::Record(10)));
    }

    #[test]
    fn the_list_of_brokers_survives_a_round_trip() {
        let brokers = ["a", "b"].map(|name| Broker {
            name: name.into(),
            cluster: "c".into(),
            addresses: [(0, format!("{name}:1")), (2, format!("{name}:2"))].into(),
        });
        let body = write_brokers(&brokers);
        assert!(body.ends_with(r#""clusterAddrTable":{"c":["a","b"]}}"#));
        assert_eq!(read_brokers(body.as_bytes()).unwrap(), brokers);
        read_brokers(b"{}").unwrap_err();
    }
}
