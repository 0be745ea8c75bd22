//! The requests that other brokers send to this node's name server.
//!
//! Source:
//! apache/rocketmq:namesrv/src/main/java/org/apache/rocketmq/namesrv/processor/DefaultRequestProcessor.java

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use diwan_auth::Right;
use diwan_rocketmq::body_crc;
use diwan_rocketmq::codes::response;
use diwan_rocketmq::name_server::{MEMBERS_FIELD, Queues, TopicTable, code, read_body};
use serde::Deserialize;
use serde_json::json;

use crate::api::Messages;
use crate::api::federation::directory::{Registration, RegistrationError};
use crate::api::remoting::request::{Outcome, Reply, Request};
use crate::api::remoting::session::Peer;

/// Codes of the requests that this module authorises and executes.
pub(super) const CODES: [i32; 6] = [
    code::REGISTER_BROKER,
    code::UNREGISTER_BROKER,
    code::REGISTER_TOPIC_IN_NAMESRV,
    code::QUERY_DATA_VERSION,
    code::BROKER_HEARTBEAT,
    code::GET_BROKER_MEMBER_GROUP,
];
/// Default and maximum time for which a registration is valid, as in RocketMQ.
const TIMEOUT_MS: u64 = 120_000;
/// Maximum length of a name or an address. A retry topic's name has up to 254 bytes.
const NAME_BYTES_MAX: usize = 300;
/// Maximum number of members that a Diwan node may list.
const MEMBERS_MAX: usize = 64;
/// Maximum number of queues of a topic on one broker. Clients allocate an object for each.
const QUEUES_MAX: u32 = 65_536;

type Result<T> = std::result::Result<T, RegistrationError>;

pub(super) fn execute(peer: &Peer, request: &Request) -> Outcome {
    let result = authorize(peer, request).and_then(|()| {
        // A broker that has restarted must not conflict with its own previous registration.
        peer.messages.expire_brokers();
        match request.command.code {
            code::REGISTER_BROKER => register(peer, request),
            code::UNREGISTER_BROKER => unregister(peer, request),
            code::REGISTER_TOPIC_IN_NAMESRV => register_topic(peer, request),
            code::GET_BROKER_MEMBER_GROUP => member_group(peer, request),
            _ => {
                let mut directory = peer.messages.federation().directory();
                directory.renew(&peer.link, Instant::now());
                // Always request a full registration, because topics expire without one.
                Ok(Reply::ok().field("changed", true))
            }
        }
    });
    result.map_err(|error| {
        if peer.messages.federation().count_rejection(&error) {
            let name = text(request, "brokerName").unwrap_or("?");
            tracing::warn!(peer = %peer.link.peer, broker = name, %error, "rejected a broker's request");
            audit(peer, request, &format!("register broker {name}"), false);
        }
        let code = match error {
            RegistrationError::Disabled => response::ILLEGAL_OPERATION,
            RegistrationError::Invalid(_) => response::INVALID_PARAMETER,
            RegistrationError::Full(..) => response::SYSTEM_ERROR,
            _ => response::NO_PERMISSION,
        };
        Reply::new(code, error)
    })
}

fn authorize(peer: &Peer, request: &Request) -> Result<()> {
    let (federation, users) = (peer.messages.federation(), &peer.messages.settings().users);
    let is_admin = || {
        let key = users.of_command(request.command.fields.iter(), &request.body);
        key.is_ok_and(|key| key.may(Right::Admin, ""))
    };
    let is_trusted = federation.accept_from.contains(peer.link.peer.ip()) || is_admin();
    if federation.accepts_brokers && is_trusted {
        Ok(())
    } else if !federation.accepts_brokers && (is_trusted || users.is_open()) {
        Err(RegistrationError::Disabled)
    } else {
        Err(RegistrationError::Unauthorized)
    }
}

fn audit(peer: &Peer, request: &Request, what: &str, is_done: bool) {
    let key = text(request, "AccessKey").ok();
    peer.messages.audit(peer.link.peer, key, what, is_done);
}

fn invalid(why: impl ToString) -> RegistrationError {
    RegistrationError::Invalid(why.to_string())
}

fn check_name<'a>(what: &str, name: &'a str) -> Result<&'a str> {
    let is_invalid = |character: char| character.is_control() || character.is_whitespace();
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(is_invalid) {
        return Err(invalid(format!(
            "{what} must have 1 to {NAME_BYTES_MAX} bytes without white space"
        )));
    }
    Ok(name)
}

fn text<'a>(request: &'a Request, field: &str) -> Result<&'a str> {
    check_name(field, request.command.fields.get(field).unwrap_or_default())
}

fn number(request: &Request, field: &str) -> Result<Option<u64>> {
    let value = request
        .command
        .fields
        .get(field)
        .map(str::parse)
        .transpose();
    value.map_err(|_| invalid(format!("{field} must be a non-negative number")))
}

fn check_topics(topics: &BTreeMap<String, Queues>) -> Result<()> {
    for (name, queues) in topics {
        check_name("a topic name", name)?;
        if queues.read.max(queues.write) > QUEUES_MAX {
            let why = format!("topic {name} has more than {QUEUES_MAX} queues");
            return Err(invalid(why));
        }
    }
    Ok(())
}

fn read_header(peer: &Peer, request: &Request) -> Result<Registration> {
    let fields = &request.command.fields;
    let address = text(request, "brokerAddr")?;
    let port = address.rsplit_once(':').map(|(_, port)| port);
    if port.is_none_or(|port| port.parse::<u16>().is_err()) {
        return Err(invalid("brokerAddr must have the form HOST:PORT"));
    }
    let members = fields.get(MEMBERS_FIELD).into_iter();
    let members = members.flat_map(|list| list.split(',')).take(MEMBERS_MAX);
    let members = members.map(|at| check_name(MEMBERS_FIELD, at).map(str::to_owned));
    let timeout_ms = number(request, "heartbeatTimeoutMillis")?.unwrap_or(TIMEOUT_MS);
    Ok(Registration {
        cluster: text(request, "clusterName")?.to_owned(),
        name: text(request, "brokerName")?.to_owned(),
        id: number(request, "brokerId")?.ok_or_else(|| invalid("brokerId is missing"))?,
        address: address.to_owned(),
        // A RocketMQ broker may register before it has this address.
        replication_address: text(request, "haServerAddr").unwrap_or("").to_owned(),
        members: members.collect::<Result<_>>()?,
        timeout: Duration::from_millis(timeout_ms.min(TIMEOUT_MS)),
        link: peer.link.clone(),
    })
}

/// Returns whether a registration comes from a node of this cluster, which may be configured with
/// its own name servers. Any other use of this cluster's names or addresses is an error.
fn is_own(messages: &Messages, new: &Registration) -> Result<bool> {
    for log in messages.all() {
        let broker = log.broker();
        let has_address = broker.addresses.values().any(|at| *at == new.address);
        if has_address && broker.name == new.name {
            return Ok(true);
        }
        if log.is_own_name(&new.name) {
            return Err(RegistrationError::NameInUse(new.name.clone()));
        }
        if has_address {
            return Err(RegistrationError::AddressInUse(new.address.clone()));
        }
    }
    Ok(false)
}

fn register(peer: &Peer, request: &Request) -> Result<Reply> {
    let new = read_header(peer, request)?;
    if is_own(&peer.messages, &new)? {
        return Ok(Reply::ok());
    }
    let crc = number(request, "bodyCrc32")?.filter(|crc| *crc != 0);
    if crc.is_some_and(|crc| crc != u64::from(body_crc(&request.body))) {
        return Err(invalid("the body does not match bodyCrc32"));
    }
    let is_compressed = request.command.fields.get("compressed") == Some("true");
    let table = TopicTable::read(&request.body, is_compressed).map_err(invalid)?;
    check_topics(&table.topics)?;
    if let Some(address) = &table.grpc_address {
        check_name("the gRPC address", address)?;
    }
    let (name, is_slave, broker) = (new.name.clone(), new.id != 0, new.describe());
    let mut directory = peer.messages.federation().directory();
    if directory.register(new, table, Instant::now())? {
        tracing::info!(broker, "a broker has registered");
        audit(peer, request, &format!("register broker {broker}"), true);
    }
    // A RocketMQ slave finds its master through this response.
    Ok(match directory.master(&name).filter(|_| is_slave) {
        Some(master) => Reply::ok()
            .field("masterAddr", &master.address)
            .field("haServerAddr", &master.replication_address),
        None => Reply::ok(),
    })
}

fn unregister(peer: &Peer, request: &Request) -> Result<Reply> {
    let address = text(request, "brokerAddr")?;
    let mut directory = peer.messages.federation().directory();
    if let Some(broker) = directory.unregister(address, &peer.link)? {
        tracing::info!(broker, "a broker has unregistered");
        audit(peer, request, &format!("unregister broker {broker}"), true);
    }
    Ok(Reply::ok())
}

fn register_topic(peer: &Peer, request: &Request) -> Result<Reply> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Body {
        queue_datas: [Entry; 1],
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Entry {
        broker_name: String,
        read_queue_nums: u32,
        write_queue_nums: u32,
        perm: u32,
    }

    let [entry] = read_body::<Body>(&request.body)
        .map_err(invalid)?
        .queue_datas;
    let queues = Queues {
        read: entry.read_queue_nums,
        write: entry.write_queue_nums,
        perm: entry.perm,
    };
    let topics = [(text(request, "topic")?.to_owned(), queues)].into();
    check_topics(&topics)?;
    let broker = (check_name("brokerName", &entry.broker_name)?, &*peer.link);
    let mut directory = peer.messages.federation().directory();
    directory.register_topics(broker, topics, Instant::now())?;
    Ok(Reply::ok())
}

fn member_group(peer: &Peer, request: &Request) -> Result<Reply> {
    let (cluster, name) = (text(request, "clusterName")?, text(request, "brokerName")?);
    let directory = peer.messages.federation().directory();
    let broker = directory.brokers().find(|broker| broker.name == name);
    let addresses = broker.unwrap_or_default().addresses;
    let group = json!({"cluster": cluster, "brokerName": name, "brokerAddrs": addresses});
    Ok(Reply::ok().body(json!({ "brokerMemberGroup": group }).to_string()))
}
