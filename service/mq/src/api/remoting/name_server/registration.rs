//! The requests that other brokers send to this node's name server.
//!
//! Source:
//! apache/rocketmq:namesrv/src/main/java/org/apache/rocketmq/namesrv/processor/DefaultRequestProcessor.java

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use diwan_core_auth::Right;
use diwan_wire_rocketmq::body_crc;
use diwan_wire_rocketmq::codes::response;
use diwan_wire_rocketmq::name_server::{MEMBERS_FIELD, Queues, TopicTable, code, read_body};
use serde::Deserialize;
use serde_json::json;

use crate::api::MessageLog;
use crate::api::federation::directory::{Registration, RegistrationError};
use crate::api::remoting::request::{HandlerResult, Reply, Request};
use crate::api::remoting::session::ClientConnection;

/// Codes of the requests that this module authorises and executes.
pub(super) const REQUEST_CODES: [i32; 6] = [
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

pub(super) fn execute_registration_request(
    peer: &ClientConnection,
    request: &Request,
) -> HandlerResult {
    let result = authorize_broker(peer, request).and_then(|()| {
        // A broker that has restarted must not conflict with its own previous registration.
        peer.messages.expire_brokers();
        match request.command.code {
            code::REGISTER_BROKER => register_broker(peer, request),
            code::UNREGISTER_BROKER => unregister_broker(peer, request),
            code::REGISTER_TOPIC_IN_NAMESRV => register_topic(peer, request),
            code::GET_BROKER_MEMBER_GROUP => get_member_group(peer, request),
            _ => {
                let mut directory = peer.messages.federation().directory();
                directory.renew_registrations(&peer.link, Instant::now());
                // Always request a full registration, because topics expire without one.
                Ok(Reply::ok().with_field("changed", true))
            }
        }
    });

    result.map_err(|error| {
        if peer.messages.federation().count_rejection(&error) {
            let name = name_field(request, "brokerName").unwrap_or("?");
            tracing::warn!(peer = %peer.link.peer, broker = name, %error, "rejected a broker's request");
            record_audit(peer, request, &format!("register broker {name}"), false);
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

fn authorize_broker(peer: &ClientConnection, request: &Request) -> Result<()> {
    let federation = peer.messages.federation();
    let users = &peer.messages.settings().users;
    let is_admin = || {
        let key = users.authenticate_command(request.command.fields.iter(), &request.body);
        key.is_ok_and(|key| key.has_right(Right::Admin, ""))
    };
    let is_trusted = federation.accept_from.contains(peer.link.peer.ip()) || is_admin();

    if federation.accepts_brokers && is_trusted {
        Ok(())
    } else if !federation.accepts_brokers && (is_trusted || users.is_auth_disabled()) {
        Err(RegistrationError::Disabled)
    } else {
        Err(RegistrationError::Unauthorized)
    }
}

fn record_audit(peer: &ClientConnection, request: &Request, action: &str, has_succeeded: bool) {
    let key = name_field(request, "AccessKey").ok();
    peer.messages
        .record_audit(peer.link.peer, key, action, has_succeeded);
}

fn invalid_registration(reason: impl ToString) -> RegistrationError {
    RegistrationError::Invalid(reason.to_string())
}

fn check_name<'a>(field: &str, name: &'a str) -> Result<&'a str> {
    let is_invalid = |character: char| character.is_control() || character.is_whitespace();
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(is_invalid) {
        return Err(invalid_registration(format!(
            "{field} must have 1 to {NAME_BYTES_MAX} bytes without white space"
        )));
    }
    Ok(name)
}

fn name_field<'a>(request: &'a Request, field: &str) -> Result<&'a str> {
    check_name(field, request.command.fields.get(field).unwrap_or_default())
}

fn number_field(request: &Request, field: &str) -> Result<Option<u64>> {
    let value = request
        .command
        .fields
        .get(field)
        .map(str::parse)
        .transpose();
    value.map_err(|_| invalid_registration(format!("{field} must be a non-negative number")))
}

fn check_topics(topics: &BTreeMap<String, Queues>) -> Result<()> {
    for (name, queues) in topics {
        check_name("a topic name", name)?;
        if queues.read.max(queues.write) > QUEUES_MAX {
            let reason = format!("topic {name} has more than {QUEUES_MAX} queues");
            return Err(invalid_registration(reason));
        }
    }
    Ok(())
}

fn read_header(peer: &ClientConnection, request: &Request) -> Result<Registration> {
    let fields = &request.command.fields;
    let address = name_field(request, "brokerAddr")?;
    let port = address.rsplit_once(':').map(|(_, port)| port);
    if port.is_none_or(|port| port.parse::<u16>().is_err()) {
        return Err(invalid_registration(
            "brokerAddr must have the form HOST:PORT",
        ));
    }

    let members = fields
        .get(MEMBERS_FIELD)
        .into_iter()
        .flat_map(|list| list.split(','))
        .take(MEMBERS_MAX);
    let members =
        members.map(|member_address| check_name(MEMBERS_FIELD, member_address).map(str::to_owned));
    let timeout_ms = number_field(request, "heartbeatTimeoutMillis")?.unwrap_or(TIMEOUT_MS);

    Ok(Registration {
        cluster: name_field(request, "clusterName")?.to_owned(),
        name: name_field(request, "brokerName")?.to_owned(),
        id: number_field(request, "brokerId")?
            .ok_or_else(|| invalid_registration("brokerId is missing"))?,
        address: address.to_owned(),
        // A RocketMQ broker may register before it has this address.
        replication_address: name_field(request, "haServerAddr").unwrap_or("").to_owned(),
        members: members.collect::<Result<_>>()?,
        timeout: Duration::from_millis(timeout_ms.min(TIMEOUT_MS)),
        link: peer.link.clone(),
    })
}

/// Returns whether a registration comes from a node of this cluster, which may be configured with
/// its own name servers. Any other use of this cluster's names or addresses is an error.
fn is_own_cluster_node(messages: &MessageLog, registration: &Registration) -> Result<bool> {
    for log in messages.all_logs() {
        let broker = log.broker_entry();
        let has_address = broker
            .addresses
            .values()
            .any(|member_address| *member_address == registration.address);
        if has_address && broker.name == registration.name {
            return Ok(true);
        }
        if log.is_own_name(&registration.name) {
            return Err(RegistrationError::NameInUse(registration.name.clone()));
        }
        if has_address {
            return Err(RegistrationError::AddressInUse(
                registration.address.clone(),
            ));
        }
    }
    Ok(false)
}

fn register_broker(peer: &ClientConnection, request: &Request) -> Result<Reply> {
    let registration = read_header(peer, request)?;
    if is_own_cluster_node(&peer.messages, &registration)? {
        return Ok(Reply::ok());
    }

    let crc = number_field(request, "bodyCrc32")?.filter(|crc| *crc != 0);
    if crc.is_some_and(|crc| crc != u64::from(body_crc(&request.body))) {
        return Err(invalid_registration("the body does not match bodyCrc32"));
    }

    let is_compressed = request.command.fields.get("compressed") == Some("true");
    let table = TopicTable::read(&request.body, is_compressed).map_err(invalid_registration)?;
    check_topics(&table.topics)?;
    if let Some(address) = &table.grpc_address {
        check_name("the gRPC address", address)?;
    }

    let name = registration.name.clone();
    let is_slave = registration.id != 0;
    let broker = registration.describe();
    let mut directory = peer.messages.federation().directory();
    if directory.register(registration, table, Instant::now())? {
        tracing::info!(broker, "a broker has registered");
        record_audit(peer, request, &format!("register broker {broker}"), true);
    }

    // A RocketMQ slave finds its master through this response.
    Ok(match directory.master(&name).filter(|_| is_slave) {
        Some(master) => Reply::ok()
            .with_field("masterAddr", &master.address)
            .with_field("haServerAddr", &master.replication_address),
        None => Reply::ok(),
    })
}

fn unregister_broker(peer: &ClientConnection, request: &Request) -> Result<Reply> {
    let address = name_field(request, "brokerAddr")?;
    let mut directory = peer.messages.federation().directory();
    if let Some(broker) = directory.unregister(address, &peer.link)? {
        tracing::info!(broker, "a broker has unregistered");
        record_audit(peer, request, &format!("unregister broker {broker}"), true);
    }
    Ok(Reply::ok())
}

fn register_topic(peer: &ClientConnection, request: &Request) -> Result<Reply> {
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
        .map_err(invalid_registration)?
        .queue_datas;
    let queues = Queues {
        read: entry.read_queue_nums,
        write: entry.write_queue_nums,
        perm: entry.perm,
    };
    let topics = [(name_field(request, "topic")?.to_owned(), queues)].into();
    check_topics(&topics)?;

    let broker = (check_name("brokerName", &entry.broker_name)?, &*peer.link);
    let mut directory = peer.messages.federation().directory();
    directory.register_topics(broker, topics, Instant::now())?;
    Ok(Reply::ok())
}

fn get_member_group(peer: &ClientConnection, request: &Request) -> Result<Reply> {
    let cluster = name_field(request, "clusterName")?;
    let name = name_field(request, "brokerName")?;
    let directory = peer.messages.federation().directory();
    let broker = directory.brokers().find(|broker| broker.name == name);
    let addresses = broker.unwrap_or_default().addresses;
    let group = json!({"cluster": cluster, "brokerName": name, "brokerAddrs": addresses});
    Ok(Reply::ok().with_body(json!({ "brokerMemberGroup": group }).to_string()))
}
