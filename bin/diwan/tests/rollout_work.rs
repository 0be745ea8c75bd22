//! Drains and lanes as the queue, the scheduler and the transaction coordinator follow them.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::time::Duration;

use diwan::tx::{TxClient, TxOptions};
use diwan_testkit::{
    Cluster, Node, eventually_value, free_host, raw_http_request, wait_for_listener, wait_timeout,
};
use diwan_wire_rocketmq::Message;
use diwan_wire_rocketmq::codes::{request as code, response};
use diwan_wire_rocketmq::proto::{self, ReceiveMessageRequest, ReceiveMessageResponse, Received};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::mq::{pop_fields, pull_fields};
use crate::mq_groups::{override_fields, send_message};
use crate::mq_grpc::call_unary;
use crate::support::remoting::Client;
use crate::support::{disable_roles_except, node_builder, web};

const GROUP: &str = "popping";

/// Starts a node with the registry and `role` on the default ports of its own address.
fn start_node(role: &str) -> (TempDir, Node) {
    let root = tempfile::tempdir().unwrap();
    let builder = node_builder().args(disable_roles_except(&["registry", role]));
    let node = builder.start_on_host(&root.path().join("node"), &free_host());
    wait_for_role(&node, role);
    (root, node)
}

fn wait_for_role(node: &Node, role: &str) {
    let list = match role {
        "mq" => "topics",
        "job" => "jobs",
        _ => "transactions",
    };
    node.wait_for_groups();
    node.wait_for_ok(&format!("GET /{role}/v1/{list}"), "");
    node.wait_for_ok("GET /lanes", "");
    node.wait_for_upgrade();
}

#[track_caller]
fn request_json(node: &Node, request: &str, body: &Value) -> Value {
    let (status, response) = node.http(request, &body.to_string());
    assert!((200..300).contains(&status), "{request}: {response}");
    serde_json::from_str(&response).unwrap_or_default()
}

#[track_caller]
fn start_drain(node: &Node, instance: &str, query: &str) {
    let (status, response) = node.http(&format!("POST /instances/{instance}/drain?{query}"), "");
    assert_eq!(status, 200, "{response}");
}

/// Waits until a drain waits for exactly the `expected` kinds and counts.
#[track_caller]
fn wait_for_pending(node: &Node, instance: &str, expected: &[(&str, u64)]) {
    node.wait_for_json(&format!("/instances/{instance}"), |instance| {
        let waiting = instance["drain"]["waiting"].as_array().unwrap().iter();
        let waiting =
            waiting.map(|it| (it["kind"].as_str().unwrap(), it["count"].as_u64().unwrap()));
        waiting.eq(expected.iter().copied())
    });
}

fn connect_to_broker(node: &Node) -> Client {
    let stream = wait_for_listener(format!("{}:10911", node.host));
    stream.set_read_timeout(Some(wait_timeout())).unwrap();
    Client(stream)
}

fn join_group(node: &Node, client_id: &str) -> Client {
    let group = json!({
        "groupName": GROUP, "messageModel": "CLUSTERING",
        "subscriptionDataSet": [{"topic": "orders", "subString": "*"}],
    });
    let heartbeat = json!({"clientID": client_id, "consumerDataSet": [group]}).to_string();

    let mut client = connect_to_broker(node);
    let (joined, _) = client.call(code::HEART_BEAT, &[], heartbeat.as_bytes());
    assert_eq!(joined.code, response::SUCCESS);
    client
}

#[track_caller]
fn wait_for_members(client: &mut Client, expected: &[&str]) {
    let list = || {
        let fields = [("consumerGroup", GROUP)];
        let (_, body) = client.call(code::GET_CONSUMER_LIST_BY_GROUP, &fields, b"");
        serde_json::from_slice::<Value>(&body).unwrap()["consumerIdList"].clone()
    };
    eventually_value(list, |members| *members == json!(expected));
}

/// Pops a message, and returns the number of its earlier deliveries.
fn pop_message(client: &mut Client, poll_ms: &str) -> Option<i32> {
    let fields = override_fields(&pop_fields("600000"), &[("pollTime", poll_ms)]);
    let (_, body) = client.call(code::POP_MESSAGE, &fields, b"");
    let message = (!body.is_empty()).then(|| Message::read(&body).unwrap().0);
    message.map(|message| message.reconsume_times)
}

/// Returns whether a gRPC consumer on 127.0.0.1 receives a message within a second.
fn receives_over_grpc(node: &Node) -> bool {
    let resource = |name: &str| proto::Resource {
        name: name.to_owned(),
        ..Default::default()
    };
    let request = ReceiveMessageRequest {
        group: Some(resource(GROUP)),
        message_queue: Some(proto::MessageQueue {
            topic: Some(resource("orders")),
            ..Default::default()
        }),
        long_polling_timeout: Some(proto::Duration::from_ms(1_000)),
        ..Default::default()
    };

    let address = format!("{}:8081", node.host);
    let response: ReceiveMessageResponse = call_unary(&address, "ReceiveMessage", &request);
    matches!(response.content, Some(Received::Status(it)) if it.code == i32::from(proto::Code::Ok))
}

#[test]
fn a_drain_moves_queues_and_waits_for_locks_and_pulls() {
    const FIRST: &str = "127.9.0.1@11#1";
    const SECOND: &str = "127.9.0.2@diwan.instance=order-2";
    let (_root, node) = start_node("mq");
    node.cli_ok(&["mq", "topic", "create", "orders", "--queues", "2"]);
    let mut first = join_group(&node, FIRST);
    let mut second = join_group(&node, SECOND);
    wait_for_members(&mut second, &[FIRST, SECOND]);

    let queues = [0, 1].map(|id| json!({"topic": "orders", "queueId": id}));
    let lock = json!({"consumerGroup": GROUP, "clientId": FIRST, "mqSet": queues}).to_string();
    first.call(code::LOCK_BATCH_MQ, &[], lock.as_bytes());

    start_drain(&node, "127.9.0.1", "");
    let (notification, _) = second.read_command().unwrap();
    assert_eq!(notification.code, code::NOTIFY_CONSUMER_IDS_CHANGED);
    wait_for_members(&mut first, &[SECOND]);
    wait_for_pending(&node, "127.9.0.1", &[("messages", 2)]);
    first.call(code::UNLOCK_BATCH_MQ, &[], lock.as_bytes());
    wait_for_pending(&node, "127.9.0.1", &[]);

    // A queue counts for as long as the consumer pulls it.
    let pull = override_fields(&pull_fields("0", "0"), &[("consumerGroup", GROUP)]);
    first.call(code::PULL_MESSAGE, &pull, b"");
    wait_for_pending(&node, "127.9.0.1", &[("messages", 1)]);
    wait_for_pending(&node, "127.9.0.1", &[]);

    // The last consumer needs force. A client would keep its queues if the list were empty.
    assert_eq!(node.http("POST /instances/order-2/drain", "").0, 409);
    start_drain(&node, "order-2", "force=true");
    wait_for_members(&mut second, &["diwan@no-selected-consumer"]);
    send_message(&mut second, &[], b"order");
    assert_eq!(pop_message(&mut second, "300"), None);

    assert_eq!(node.http("DELETE /instances/127.9.0.1/drain", "").0, 200);
    wait_for_members(&mut first, &[FIRST]);
    assert_eq!(pop_message(&mut first, "15000"), Some(0));
}

#[test]
fn a_lanes_consumer_gets_nothing_while_the_base_is_online_on_any_node() {
    let root = tempfile::tempdir().unwrap();
    let member = |_| {
        node_builder()
            .args(disable_roles_except(&["registry", "mq"]))
            .stable_leader()
    };
    let nodes = Cluster::start(root.path(), 3, member);
    nodes.iter().for_each(|node| wait_for_role(node, "mq"));
    nodes[0].cli_ok(&["mq", "topic", "create", "orders", "--queues", "2"]);

    let lane = json!({"name": "v2", "members": ["127.9.0.2", "127.0.0.1"]});
    request_json(&nodes[0], "POST /lanes", &lane);
    let base = join_group(&nodes[1], "127.9.0.1@1");
    let mut member = join_group(&nodes[0], "127.9.0.2@2");
    send_message(&mut member, &[], b"order");
    send_message(&mut member, &[], b"order");
    assert_eq!(pop_message(&mut member, "1000"), None);
    assert!(!receives_over_grpc(&nodes[0]));
    wait_for_members(&mut member, &["diwan@no-selected-consumer"]);

    drop(base);
    assert_eq!(pop_message(&mut member, "15000"), Some(0));
    assert!(receives_over_grpc(&nodes[0]));
    wait_for_members(&mut member, &["127.9.0.2@2"]);
}

fn call_executor_api(node: &Node, route: &str, body: &Value) {
    let address = format!("{}:8080", node.host);
    let request = format!("POST /xxl-job-admin/api/{route}");
    let headers = format!("Host: {address}\r\n");
    let (_, response) = raw_http_request(&address, &request, &headers, &body.to_string()).unwrap();
    assert!(response.contains("200"), "{response}");
}

/// Registers an executor on `host` that accepts every run and reports no result. Returns its URL.
fn start_executor(runtime: &Runtime, node: &Node, host: &str) -> String {
    let accept = |_| async { Some((200, r#"{"code":200}"#.to_owned())) };
    let address = runtime.block_on(web::start_server(None, accept));
    let listener = runtime
        .block_on(tokio::net::TcpListener::bind((host, 0)))
        .unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());

    // The server listens on 127.0.0.1, but each instance needs its own address.
    runtime.spawn(async move {
        while let Ok((mut inbound, _)) = listener.accept().await {
            let mut outbound = tokio::net::TcpStream::connect(address).await.unwrap();
            tokio::spawn(async move {
                let _ = tokio::io::copy_bidirectional(&mut inbound, &mut outbound).await;
            });
        }
    });

    let body = json!({"registryGroup": "EXECUTOR", "registryKey": "bank", "registryValue": url});
    call_executor_api(node, "registry", &body);
    url
}

fn put_job(node: &Node, name: &str, route: &str) {
    let job = json!({"app": "bank", "handler": name, "route": route});
    request_json(node, &format!("PUT /job/v1/jobs/{name}"), &job);
}

/// Triggers a job, and returns its new runs once executors have accepted them.
fn trigger_job(node: &Node, name: &str) -> Vec<Value> {
    let path = format!("/job/v1/runs?job={name}");
    let earlier = node.get(&path)["runs"].as_array().unwrap().len();
    request_json(
        node,
        &format!("POST /job/v1/jobs/{name}/trigger"),
        &json!({}),
    );

    let new_runs = |list: &Value| list["runs"].as_array().unwrap()[earlier..].to_vec();
    let is_running = |run: &Value| run["state"] == "RUNNING";
    new_runs(&node.wait_for_json(&path, |list| new_runs(list).iter().all(is_running)))
}

fn executors_of(runs: &[Value]) -> Vec<&str> {
    runs.iter()
        .map(|run| run["executor"].as_str().unwrap())
        .collect()
}

#[test]
fn a_drain_waits_for_a_running_job_and_sends_new_runs_elsewhere() {
    let runtime = Runtime::new().unwrap();
    let (_root, node) = start_node("job");
    let first = start_executor(&runtime, &node, "127.9.0.1");
    let second = start_executor(&runtime, &node, "127.9.0.2");
    put_job(&node, "interest", "FIRST");
    let running = trigger_job(&node, "interest");
    assert_eq!(executors_of(&running), [&first]);

    start_drain(&node, "127.9.0.1", "");
    assert_eq!(executors_of(&trigger_job(&node, "interest")), [&second]);
    assert_eq!(node.http("POST /instances/127.9.0.2/drain", "").0, 409);
    wait_for_pending(&node, "127.9.0.1", &[("jobs", 1)]);

    let result = json!([{"logId": running[0]["id"], "logDateTim": 0, "handleCode": 200}]);
    call_executor_api(&node, "callback", &result);
    wait_for_pending(&node, "127.9.0.1", &[]);
}

#[test]
fn only_a_lanes_jobs_run_on_its_member() {
    let runtime = Runtime::new().unwrap();
    let (_root, node) = start_node("job");
    let lane = json!({"name": "v2", "members": ["127.9.0.1"], "jobs": ["trial"]});
    request_json(&node, "POST /lanes", &lane);
    let warnings = || node.get("/lanes/v2")["warnings"].clone();
    assert_eq!(warnings(), json!(["the job trial does not exist"]));
    let member = start_executor(&runtime, &node, "127.9.0.1");
    let base = start_executor(&runtime, &node, "127.9.0.2");

    for (job, route, expected) in [
        ("interest", "FIRST", &base),
        ("refresh", "SHARDING_BROADCAST", &base),
        ("trial", "SHARDING_BROADCAST", &member),
    ] {
        put_job(&node, job, route);
        // The number of shards follows once the leader has stored its exclusions.
        let run_once = || {
            let runs = trigger_job(&node, job);
            assert!(
                executors_of(&runs).iter().all(|it| it == expected),
                "{runs:?}"
            );
            runs.len()
        };
        eventually_value(run_once, |shards| *shards == 1);
    }

    assert_eq!(warnings(), json!([]));

    // The member cannot take over the base's jobs, but its own fall back to the base.
    assert_eq!(node.http("POST /instances/127.9.0.2/drain", "").0, 409);
    start_drain(&node, "127.9.0.1", "");
}

#[test]
fn a_drain_waits_for_an_open_transaction() {
    let runtime = Runtime::new().unwrap();
    let _context = runtime.enter();
    let (_root, node) = start_node("tx");
    let options = TxOptions::new("shop", &[format!("{}:8091", node.host)]);
    let client = TxClient::start(options).unwrap();
    let begin = client.begin("order", Duration::from_secs(600));
    let xid = runtime.block_on(begin).unwrap();

    let instances = node.get("/instances");
    let has_client = |it: &&Value| it["connections"].to_string().contains("shop");
    let mut instances = instances["instances"].as_array().unwrap().iter();
    let instance = instances.find(has_client).unwrap()["id"].as_str().unwrap();
    start_drain(&node, instance, "force=true&cache_ms=0");
    wait_for_pending(&node, instance, &[("transactions", 1)]);

    runtime.block_on(client.commit(&xid)).unwrap();
    wait_for_pending(&node, instance, &[]);
}
