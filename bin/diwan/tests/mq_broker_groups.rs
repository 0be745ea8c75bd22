//! Consumers read from all logs and broker groups, and a joining group does not disturb the others.

use std::fs;
use std::path::Path;

use diwan_testkit::eventually_value;
use diwan_wire_rocketmq::Route;
use diwan_wire_rocketmq::codes::request as code;
use diwan_wire_rocketmq::proto::{
    Address, AddressScheme, Code, Endpoints, MessageQueue, QueryAssignmentRequest,
    QueryAssignmentResponse, QueryRouteRequest, QueryRouteResponse, RecallMessageRequest,
    RecallMessageResponse, SendMessageRequest, SendMessageResponse, Timestamp,
};
use serde_json::{Value, json};

use crate::mq::start_queue_with;
use crate::mq_federation::{ACCEPT_LOOPBACK, BrokerGroup, start_broker_group};
use crate::mq_grpc::{call_unary, resource, test_message};
use crate::support::remoting::Client;

const TWO_QUEUES: &str = r#"{"queues":2}"#;
/// A read-only period that outlasts the test.
const LONG_JOIN: &str = "join_read_only_ms = 3600000";

fn join_billing(client: &mut Client, id: &str) {
    let heartbeat = json!({"clientID": id, "consumerDataSet": [{"groupName": "billing"}]});
    let (response, _) = client.call(code::HEART_BEAT, &[], heartbeat.to_string().as_bytes());
    assert_eq!(response.code, 0);
}

/// Returns the queues that are assigned to the remoting consumer `first`, as `BROKER/ID`.
fn remoting_assignment(client: &mut Client, strategy: &str) -> String {
    let query = json!({
        "topic": "orders", "consumerGroup": "billing", "clientId": "first",
        "strategyName": strategy, "messageModel": "CLUSTERING",
    });
    let (_, body) = client.call(code::QUERY_ASSIGNMENT, &[], query.to_string().as_bytes());

    let body: Value = serde_json::from_slice(&body).unwrap();
    let Some(assignments) = body["messageQueueAssignments"].as_array() else {
        return "unchanged".to_owned();
    };
    let queues = assignments
        .iter()
        .map(|entry| &entry["messageQueue"])
        .map(|entry| {
            format!(
                "{}/{}",
                entry["brokerName"].as_str().unwrap(),
                entry["queueId"]
            )
        });
    queues.collect::<Vec<_>>().join(" ")
}

fn endpoints_of(address: &str) -> Option<Endpoints> {
    let (host, port) = address.rsplit_once(':')?;
    Some(Endpoints {
        scheme: AddressScheme::IPv4.into(),
        addresses: vec![Address {
            host: host.to_owned(),
            port: port.parse().ok()?,
        }],
    })
}

/// Returns the sorted queues as `BROKER/ID PERMISSION ADDRESS`.
fn describe_queues(queues: impl IntoIterator<Item = MessageQueue>) -> Vec<String> {
    let lines = queues.into_iter().map(|queue| {
        let permission = queue.permission();
        let broker = queue.broker.unwrap();
        let Address { host, port } = &broker.endpoints.unwrap().addresses[0];
        format!("{}/{} {permission:?} {host}:{port}", broker.name, queue.id)
    });

    let mut lines: Vec<String> = lines.collect();
    lines.sort();
    lines
}

fn grpc_route(server: &str, access_point: &str) -> Vec<String> {
    let request = QueryRouteRequest {
        topic: resource("orders"),
        endpoints: endpoints_of(access_point),
    };
    describe_queues(call_unary::<QueryRouteResponse>(server, "QueryRoute", &request).message_queues)
}

fn grpc_assignment(server: &str, access_point: &str) -> Vec<String> {
    let request = QueryAssignmentRequest {
        topic: resource("orders"),
        group: resource("billing"),
        endpoints: endpoints_of(access_point),
    };
    let response: QueryAssignmentResponse = call_unary(server, "QueryAssignment", &request);
    describe_queues(
        response
            .assignments
            .into_iter()
            .filter_map(|entry| entry.message_queue),
    )
}

fn next_port(address: &str) -> String {
    let (host, port) = address.rsplit_once(':').unwrap();
    format!("{host}:{}", port.parse::<u16>().unwrap() + 1)
}

fn start_registered(
    root: &Path,
    name: &str,
    name_server: &BrokerGroup,
    settings: &str,
) -> BrokerGroup {
    let registration = format!("register_with = ['{}']", name_server.names);
    start_broker_group(root, name, &format!("{registration}\n{settings}"))
}

/// Restarts a group with other settings after its broker name.
fn restart_with_settings(group: &mut BrokerGroup, settings: &str) {
    let text = fs::read_to_string(&group.config).unwrap();
    let start = text.find("broker_name").unwrap();
    let end = start + text[start..].find('\n').unwrap();

    group.node.kill();
    fs::write(&group.config, format!("{}\n{settings}", &text[..end])).unwrap();
    group.node.restart();
    group.node.wait_for_ready();
}

#[test]
fn a_remoting_assignment_covers_all_logs() {
    let root = tempfile::tempdir().unwrap();
    let queue = start_queue_with(root.path(), "logs = 2\n");
    queue.mq_cli(&["topic", "create", "orders", "--queues", "2"]);
    let mut client = queue.connect();
    assert_eq!(remoting_assignment(&mut client, "AVG"), "unchanged");

    join_billing(&mut client, "first");
    assert_eq!(
        remoting_assignment(&mut client, "AVG"),
        "diwan/0 diwan/1 diwan_1/0 diwan_1/1"
    );

    join_billing(&mut client, "second");
    assert_eq!(remoting_assignment(&mut client, "AVG"), "diwan/0 diwan/1");
    assert_eq!(
        remoting_assignment(&mut client, "AVG_BY_CIRCLE"),
        "diwan/0 diwan_1/0"
    );

    let mode = json!({"topic": "orders", "consumerGroup": "billing", "mode": "POP"});
    client.call(
        code::SET_MESSAGE_REQUEST_MODE,
        &[],
        mode.to_string().as_bytes(),
    );
    assert_eq!(
        remoting_assignment(&mut client, "AVG"),
        "diwan/-1 diwan_1/-1"
    );
}

#[test]
fn a_grpc_client_reaches_all_logs_through_its_access_point() {
    let root = tempfile::tempdir().unwrap();
    let queue = start_queue_with(root.path(), "logs = 2\n");
    queue.mq_cli(&["topic", "create", "orders", "--queues", "1"]);
    let second_log = next_port(&queue.grpc);

    for server in [&queue.grpc, &second_log] {
        assert_eq!(
            grpc_assignment(server, "proxy:80"),
            [
                "diwan/-1 ReadWrite proxy:80",
                "diwan_1/-1 ReadWrite proxy:81"
            ]
        );
    }

    let mut delayed = test_message("orders", "1", b"order".to_vec());
    let due = Timestamp::from_unix_ms(
        jiff::Timestamp::now().as_millisecond().cast_unsigned() + 3_600_000,
    );
    delayed
        .system_properties
        .as_mut()
        .unwrap()
        .delivery_timestamp = Some(due);
    let messages = vec![delayed];
    let sent: SendMessageResponse =
        call_unary(&second_log, "SendMessage", &SendMessageRequest { messages });

    let recall = RecallMessageRequest {
        topic: resource("orders"),
        recall_handle: sent.entries[0].recall_handle.clone(),
    };
    let recalled: RecallMessageResponse = call_unary(&queue.grpc, "RecallMessage", &recall);
    assert_eq!(recalled.status.unwrap().code(), Code::Ok);
}

#[test]
fn consumers_get_the_queues_of_all_groups_behind_a_shared_name_server() {
    let root = tempfile::tempdir().unwrap();
    let names = start_broker_group(root.path(), "names", ACCEPT_LOOPBACK);
    let a = start_registered(root.path(), "a", &names, "join_read_only_ms = 0");
    let b = start_registered(
        root.path(),
        "b",
        &names,
        "join_read_only_ms = 0\ndrain = true",
    );
    for group in [&a, &b] {
        group.admin_request("PUT /mq/v1/topics/orders", r#"{"queues":1}"#);
    }
    // A route is `NAME:QUEUES:PERM`. The draining group is read-only (4) instead of writable (6).
    names.wait_for_route("orders", "a:1:6 b:1:4");

    // Whichever group a client asks, it gets the queues of both.
    for group in [&names, &a, &b] {
        let mut client = group.connect();
        join_billing(&mut client, "first");
        eventually_value(
            || remoting_assignment(&mut client, "AVG"),
            |entry| entry == "a/0 b/0",
        );

        // The client names the same access point to each group.
        assert_eq!(
            grpc_assignment(&group.grpc, &a.grpc),
            [
                format!("a/-1 ReadWrite {}", a.grpc),
                format!("b/-1 ReadWrite {}", b.grpc)
            ]
        );
        assert_eq!(
            grpc_route(&group.grpc, &group.grpc),
            [
                format!("a/0 ReadWrite {}", a.grpc),
                format!("b/0 Read {}", b.grpc)
            ]
        );
    }

    // Without the name server, a group still serves its own queues.
    drop(names);
    let own_route = ["b/0 ReadWrite proxy:80"];
    eventually_value(
        || grpc_route(&b.grpc, "proxy:80"),
        |route| *route == own_route,
    );
}

#[test]
fn a_group_is_read_only_when_it_joins_but_not_when_it_restarts() {
    let root = tempfile::tempdir().unwrap();
    let old = start_broker_group(root.path(), "old", ACCEPT_LOOPBACK);
    let mut new = start_broker_group(root.path(), "new", "");
    old.admin_request("PUT /mq/v1/topics/orders", TWO_QUEUES);
    new.admin_request("PUT /mq/v1/topics/orders", TWO_QUEUES);
    new.admin_request("PUT /mq/v1/topics/invoices", TWO_QUEUES);
    let registration = format!("register_with = ['{}']", old.names);

    // Each step waits until the name server has dropped the previous registration.
    let restart = |new: &mut BrokerGroup, settings: &str| {
        new.node.kill();
        old.wait_for_route("orders", "old:2:6");
        restart_with_settings(new, &format!("{registration}\n{settings}"));
        eventually_value(
            || old.describe_route("orders"),
            |route| route.starts_with("new"),
        )
    };

    // In a route, permission 4 is read-only and 6 is read-write.
    assert_eq!(restart(&mut new, LONG_JOIN), "new:2:4 old:2:6");
    assert_eq!(
        old.describe_route("invoices"),
        "new:2:6",
        "its producers have no other queues"
    );
    assert_eq!(
        restart(&mut new, LONG_JOIN),
        "new:2:4 old:2:6",
        "the period was interrupted"
    );

    // Once the read-only period has run out, a restart does not start another.
    restart(&mut new, "join_read_only_ms = 500");
    old.wait_for_route("orders", "new:2:6 old:2:6");
    assert_eq!(restart(&mut new, LONG_JOIN), "new:2:6 old:2:6");

    // A group that has left joins again.
    restart_with_settings(&mut new, "");
    let topics = || String::from_utf8(new.send_request(code::GET_ALL_TOPIC_CONFIG, &[]).1).unwrap();
    eventually_value(topics, |text| text.contains(r#""diwan.joined":"""#));
    assert_eq!(restart(&mut new, LONG_JOIN), "new:2:4 old:2:6");
}

#[test]
fn a_joining_group_does_not_turn_on_automatic_topic_creation() {
    for (creates_topics, expected) in [(false, &[][..]), (true, &["new", "old"])] {
        let root = tempfile::tempdir().unwrap();
        let settings = format!("{ACCEPT_LOOPBACK}create_topics = {creates_topics}");
        let old = start_broker_group(root.path(), "old", &settings);
        let new = start_registered(root.path(), "new", &old, "");
        new.admin_request("PUT /mq/v1/topics/orders", TWO_QUEUES);
        old.wait_for_route("orders", "new:2:6");

        let (_, body) = old.send_request(code::GET_ROUTEINFO_BY_TOPIC, &[("topic", "TBW102")]);
        let brokers = Route::read(&body).unwrap_or_default().brokers;
        let names: Vec<&str> = brokers.iter().map(|broker| &*broker.name).collect();
        assert_eq!(names, expected);
    }
}
