//! Tests of the service registry on real nodes, through HTTP and the command line.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::path::Path;
use std::process::Stdio;

use diwan_testkit::{Node, Signal, decode_output, eventually_value, free_address, wait_timeout};
use diwan_wire_registry::{
    Answer, BaseRegister, Codec, PublisherRegister, RegisterResponse, Request,
};
use serde_json::{Value, json};

use crate::support::{diwan, stable_leader_settings, start_node};

const SERVICE_NAME: &str = "com.x.Hello:1.0@DEFAULT#@#DEFAULT_INSTANCE_ID#@#SOFA";

struct RegistryNode {
    node: Node,
    listen: String,
    session: String,
    meta: String,
    mosn: String,
}

impl RegistryNode {
    fn start(root: &Path, id: &str, peers: &[&str]) -> Self {
        Self::start_with(root, id, peers, "")
    }

    /// Starts a node with the additional tables in `settings`.
    fn start_with(root: &Path, id: &str, peers: &[&str], settings: &str) -> Self {
        let [listen, session, meta, mosn] = std::array::from_fn(|_| free_address());
        let config = root.join(format!("{id}.toml"));
        let text = format!(
            "[registry]\nenabled = true\nlisten = \"{listen}\"\nsession_http = \"{session}\"\nmeta_http = \"{meta}\"\nmosn = \"{mosn}\"\n[tx]\nenabled = false\n[saga]\nenabled = false\n"
        );
        fs::write(&config, text + settings).unwrap();

        let mut arguments = vec!["--config", config.to_str().unwrap()];
        arguments.extend(peers);
        Self {
            node: start_node(root, id, &arguments),
            listen,
            session,
            meta,
            mosn,
        }
    }

    /// Runs `diwan registry` and returns its exit code, standard output and standard error.
    fn cli(&self, arguments: &[&str]) -> (i32, String, String) {
        self.node.cli(&[&["registry"], arguments].concat())
    }

    /// Runs `diwan registry` with `input` on its standard input.
    fn cli_with_input(&self, arguments: &[&str], input: &str) -> (i32, String, String) {
        let mut command = diwan();
        command.arg("registry").args(arguments);
        command.args(["--admin", &self.node.admin]);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());

        let mut child = command.spawn().unwrap();
        child
            .stdin
            .take()
            .unwrap()
            .write_all(input.as_bytes())
            .unwrap();
        decode_output(child.wait_with_output().unwrap())
    }

    fn cli_ok(&self, arguments: &[&str]) -> String {
        let (code, out, err) = self.cli(arguments);
        assert_eq!(code, 0, "{arguments:?}: {out} {err}");
        out
    }

    fn cli_json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.cli_ok(&[arguments, &["--json"]].concat())).unwrap()
    }

    fn publish(&self, port: u16) {
        let provider = json!({ "serviceName": "com.x.Hello:1.0", "port": port.to_string(),
            "providerMetaInfo": { "protocol": "1", "version": "4.0", "serializeType": "protobuf", "appName": "app" } });
        let response = send_request(
            &self.mosn,
            "POST /services/publish",
            JSON,
            &provider.to_string(),
        );
        assert_eq!(response.1, r#"{"success":true,"errorMessage":""}"#);
    }

    /// Connects a registry client and registers `instances` instances. The client stays connected
    /// until the stream is dropped.
    fn register_instances(&self, instances: usize) -> TcpStream {
        let mut stream = TcpStream::connect(&self.listen).unwrap();
        stream.set_read_timeout(Some(wait_timeout())).unwrap();
        for number in 0..u32::try_from(instances).unwrap() {
            let registration = BaseRegister {
                data_id: Some("many".into()),
                regist_id: Some(format!("instance-{number}")),
                version: Some(1),
                ..BaseRegister::default()
            };
            register_publisher(&mut stream, number, registration).unwrap();
        }
        stream
    }

    fn subscribe(&self) -> Value {
        let response = send_request(
            &self.mosn,
            "POST /services/subscribe",
            JSON,
            r#"{"serviceName":"com.x.Hello:1.0"}"#,
        );
        serde_json::from_str(&response.1).unwrap()
    }
}

/// Registers an instance, and returns the response, or `None` if the connection was closed.
pub fn register_publisher(
    stream: &mut TcpStream,
    request_id: u32,
    base: BaseRegister,
) -> Option<RegisterResponse> {
    let publisher = Request::PublisherRegister(PublisherRegister {
        data_list: Some(Vec::new()),
        base,
    });
    let class = publisher.class(Codec::Protobuf);
    let mut content = Vec::new();
    publisher.encode(Codec::Protobuf, &mut content);

    // A Bolt v1 request with a timeout of 3 s and no header.
    let mut frame = vec![1, 1, 0, 1, 1];
    frame.extend(request_id.to_be_bytes());
    frame.push(Codec::Protobuf.byte());
    frame.extend(3_000_u32.to_be_bytes());
    frame.extend(u16::try_from(class.len()).unwrap().to_be_bytes());
    frame.extend([0; 2]);
    frame.extend(u32::try_from(content.len()).unwrap().to_be_bytes());
    frame.extend(class.as_bytes());
    frame.extend(content);
    stream.write_all(&frame).ok()?;

    skip_heartbeats(stream)?;

    // The response header has the codec at offset 9 and the status at offset 10, followed by the
    // lengths of the class name, the headers and the content. Only the low half of the last is
    // read.
    let mut header = [0; 20];
    stream.read_exact(&mut header).ok()?;
    assert_eq!(header[10..12], [0, 0], "{header:?}");
    let length = |offset: usize| usize::from(header[offset]) << 8 | usize::from(header[offset + 1]);
    let mut rest = vec![0; length(12) + length(14) + length(18)];
    stream.read_exact(&mut rest).ok()?;

    let (class, rest) = rest.split_at(length(12));
    match Answer::decode(class, header[9], &rest[length(14)..]).unwrap() {
        (Answer::RegisterResponse(response), _) => Some(response),
        other => panic!("unexpected response: {other:?}"),
    }
}

/// Waits for a response. The registry may send a heartbeat at any time, which is a request of 22
/// bytes with the command 0.
fn skip_heartbeats(stream: &mut TcpStream) -> Option<()> {
    let mut start = [0; 4];
    while stream.peek(&mut start).ok()? == start.len() && start == [1, 1, 0, 0] {
        stream.read_exact(&mut [0; 22]).ok()?;
    }
    Some(())
}

const JSON: &str = "Content-Type: application/json\r\n";
const FORM: &str = "Content-Type: application/x-www-form-urlencoded\r\n";

fn try_request(addr: &str, request: &str, headers: &str, body: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(addr).ok()?;
    stream.set_read_timeout(Some(wait_timeout())).unwrap();
    write!(
        stream,
        "{request} HTTP/1.1\r\nHost: {addr}\r\n{headers}Connection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
    .ok()?;

    let mut header = String::new();
    stream.read_to_string(&mut header).ok()?;
    let (head, body) = header.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

fn send_request(addr: &str, request: &str, headers: &str, body: &str) -> (u16, String) {
    try_request(addr, request, headers, body).unwrap()
}

fn get_json(addr: &str, path: &str) -> Value {
    let (code, body) = send_request(addr, &format!("GET {path}"), "", "");
    assert_eq!(code, 200, "{path}: {body}");
    serde_json::from_str(&body).unwrap_or(Value::String(body))
}

/// Returns the service name with `#` escaped, because `#` would start the URL's fragment.
fn encoded_service_name() -> String {
    SERVICE_NAME.replace('#', "%23")
}

#[test]
fn single_registry_node_serves_queries_and_operator_commands() {
    let root = tempfile::tempdir().unwrap();
    let registry = RegistryNode::start(root.path(), &free_address(), &[]);
    registry.node.wait_for_ready();
    eventually_value(
        || try_request(&registry.session, "GET /health/check", "", ""),
        |response| response.as_ref().is_some_and(|(code, _)| *code == 200),
    );
    eventually_value(
        || registry.cli_json(&["nodes"]),
        |response| {
            response["nodes"]
                .as_object()
                .unwrap()
                .values()
                .all(|node| node["serving"] == true)
        },
    );
    assert_eq!(registry.cli_ok(&["services"]), "no services\n");

    // Publish and subscribe through the MOSN-compatible API.
    let application = send_request(
        &registry.mosn,
        "POST /configs/application",
        JSON,
        r#"{"appName":"app"}"#,
    );
    assert_eq!(application.0, 200);
    registry.publish(12200);
    let subscribed = registry.subscribe();
    let url = "127.0.0.1:12200?p=1&v=4.0&_SERIALIZETYPE=protobuf&app_name=app";
    assert_eq!(subscribed["datas"], json!([url]), "{subscribed}");

    check_cli_queries(&registry, url);
    check_http_queries(&registry);
    check_push_switch(&registry);
    check_offline_clients(&registry);
    check_service_blacklist(&registry);

    assert_eq!(
        registry.cli_ok(&["guard", "list"]),
        "no service is under shrink protection\n"
    );
    let (_, metrics) = registry.node.http("GET /metrics", "");
    for line in [
        "diwan_registry_publishers 1",
        "diwan_registry_pushes_stopped 0",
    ] {
        assert!(metrics.contains(line), "{line}: {metrics}");
    }

    // Unpublish and unsubscribe.
    let service_body = r#"{"serviceName":"com.x.Hello:1.0"}"#;
    assert_eq!(
        send_request(
            &registry.mosn,
            "POST /services/unpublish",
            JSON,
            service_body
        )
        .0,
        200
    );
    assert_eq!(registry.subscribe()["datas"], json!([]));
    assert_eq!(
        send_request(
            &registry.mosn,
            "POST /services/unsubscribe",
            JSON,
            service_body
        )
        .0,
        200
    );
    eventually_value(
        || registry.cli_ok(&["services"]),
        |response| response == "no services\n",
    );
}

/// Lists services, instances and subscribers. `url` is the only instance.
fn check_cli_queries(registry: &RegistryNode, url: &str) {
    let services = registry.cli_ok(&["services", "--contains", "Hello"]);
    assert!(
        services.contains("com.x.Hello:1.0@DEFAULT SOFA"),
        "{services}"
    );
    let instances = registry.cli_ok(&["instances", "com.x.Hello:1.0"]);
    assert!(
        instances.contains(url) && instances.contains("connected"),
        "{instances}"
    );

    let subscribers = registry.cli_ok(&["subscribers", SERVICE_NAME]);
    assert!(subscribers.contains("global"), "{subscribers}");
    let history = eventually_value(
        || registry.cli_json(&["push-history", "com.x.Hello:1.0"]),
        |history| history["nodes"][&registry.node.id][0]["acknowledged"] == 1,
    );
    assert!(history["nodes"][&registry.node.id][0]["acknowledged_ms"].is_u64());

    let (code, _, err) = registry.cli(&["instances", "com.x.Nobody"]);
    assert!(
        code == 1 && err.contains("service com.x.Nobody does not exist"),
        "{err}"
    );
}

/// Queries SOFARegistry's HTTP routes, which must show one publisher and one subscriber.
fn check_http_queries(registry: &RegistryNode) {
    let session = &registry.session;
    let meta = &registry.meta;
    let publishers = get_json(
        session,
        &format!(
            "/digest/pub/data/query?dataInfoId={}",
            encoded_service_name()
        ),
    );
    assert_eq!(publishers["PUB"][0]["dataInfoId"], SERVICE_NAME);
    assert_eq!(publishers.as_object().unwrap().len(), 1);
    let all = get_json(
        session,
        &format!(
            "/digest/sub/data/query?dataInfoId={}",
            encoded_service_name()
        ),
    );
    assert_eq!(all["SUB"][0]["scope"], "global");

    assert_eq!(
        get_json(session, "/digest/data/count"),
        "Subscriber count: 1, Publisher count: 1, Watcher count: 0"
    );
    assert_eq!(
        get_json(session, "/digest/getDataInfoIdList"),
        json!([SERVICE_NAME])
    );
    assert_eq!(
        get_json(session, "/digest/pushSwitch")["pushSwitch"],
        "open"
    );
    let found = get_json(
        session,
        &format!(
            "/digest/data/queryPublisher?dataInfoId={}",
            encoded_service_name()
        ),
    );
    assert_eq!(found["data"].as_array().unwrap().len(), 1);

    let slots = get_json(meta, "/openapi/v1/slot/table");
    assert_eq!(slots["data"]["slots"].as_array().unwrap().len(), 256);
    let summary = get_json(meta, "/datum/api/summary/query");
    assert_eq!(summary[SERVICE_NAME], 1);
    let datum = send_request(
        meta,
        "POST /datum/api/get",
        JSON,
        &json!({ "dataInfoId": SERVICE_NAME }).to_string(),
    );
    assert!(datum.1.contains("12200"), "{datum:?}");
}

/// Pushes can be stopped and resumed, but not by a request from a browser.
fn check_push_switch(registry: &RegistryNode) {
    let session = &registry.session;
    let meta = &registry.meta;

    // SOFARegistry's switch is a stop switch, so opening it closes the pushes.
    assert_eq!(get_json(meta, "/stopPushDataSwitch/open")["success"], true);
    eventually_value(
        || get_json(session, "/digest/pushSwitch"),
        |response| response["pushSwitch"] == "closed",
    );
    let response = send_request(
        meta,
        "POST /stopPushDataSwitch/grayOpen",
        JSON,
        r#"{"ips":["10.0.0.1"]}"#,
    );
    assert_eq!(response.0, 200);
    eventually_value(
        || registry.cli_ok(&["switch", "status"]),
        |response| response == "closed: pushes go to 10.0.0.1 only\n",
    );

    let browser = "Origin: http://x.example\r\n";
    assert_eq!(
        send_request(meta, "GET /stopPushDataSwitch/close", browser, "").0,
        403
    );
    assert_eq!(
        registry.cli_ok(&["switch", "open"]),
        "open: pushes are enabled\n"
    );
    eventually_value(
        || registry.cli_ok(&["switch", "status"]),
        |response| response == "open: pushes are enabled\n",
    );
}

/// Updates the address blacklist and takes clients offline.
fn check_offline_clients(registry: &RegistryNode) {
    let session = &registry.session;
    let meta = &registry.meta;

    let bad = send_request(
        meta,
        "POST /blacklist/update",
        JSON,
        r#"{"FORBIDDEN_PUB":{"IP":["x"]}}"#,
    );
    assert_eq!(bad.0, 400);
    let good = r#"{"FORBIDDEN_PUB":{"IP_FULL":["1.1.1.1"]}}"#;
    assert_eq!(
        send_request(meta, "POST /blacklist/update", JSON, good).0,
        200
    );

    for path in [
        "clientOff",
        "clientOpen",
        "zone/clientOff",
        "zone/clientOpen",
    ] {
        let path = format!("POST /api/clientManager/{path}");
        assert_eq!(
            send_request(session, &path, FORM, "ips=1.1.1.1;2.2.2.2").0,
            200
        );
        assert_eq!(send_request(session, &path, FORM, "ips=x").0, 400);
    }

    // The CLI and SOFARegistry's routes share one list.
    assert_eq!(
        registry.cli_ok(&["offline", "10.0.0.7"]),
        "offline: 10.0.0.7\n"
    );
    let off = get_json(meta, "/api/clientManager/query");
    assert_eq!(off["data"]["clientOffAddress"]["10.0.0.7"]["pub"], true);
    assert_eq!(
        send_request(meta, "POST /api/clientManager/reduce", FORM, "ips=10.0.0.7").0,
        200
    );
    eventually_value(
        || registry.cli_ok(&["offline"]),
        |response| response == "no clients are offline\n",
    );

    // Each persistent change returns a version, which the node reports as applied later.
    for path in ["clientOff", "clientOpen", "reduce"] {
        let path = format!("POST /api/clientManager/persistence/{path}");
        let response = send_request(session, &path, FORM, "ips=10.0.0.9");
        assert_eq!(response.0, 200);
        let response: Value = serde_json::from_str(&response.1).unwrap();
        let check = format!(
            "/api/clientManager/persistence/checkVersion?version={}",
            response["data"]
        );
        eventually_value(
            || get_json(session, &check),
            |response| response["success"] == true,
        );
    }
}

fn check_service_blacklist(registry: &RegistryNode) {
    let meta = &registry.meta;
    let service = "dataId=com.x.Other&group=SOFA&instanceId=";
    for (path, listed) in [
        ("add", json!(["com.x.Other#@#DEFAULT_INSTANCE_ID#@#SOFA"])),
        ("delete", json!([])),
    ] {
        let path = format!("POST /datainfoid/blacklist/{path}");
        assert_eq!(send_request(meta, &path, FORM, service).0, 200);
        eventually_value(
            || get_json(meta, "/datainfoid/blacklist/query"),
            |response| response["data"] == listed,
        );
    }
}

#[test]
fn queries_and_commands_cover_all_three_nodes() {
    let root = tempfile::tempdir().unwrap();
    let ids: Vec<String> = (0..3).map(|_| free_address()).collect();
    let peers = ids.join(",");
    let settings = stable_leader_settings();
    let nodes: Vec<RegistryNode> = ids
        .iter()
        .map(|id| RegistryNode::start_with(root.path(), id, &["--peers", &peers], &settings))
        .collect();
    nodes
        .iter()
        .for_each(|registry| registry.node.wait_for_groups());

    let first = &nodes[0];
    eventually_value(
        || first.cli(&["nodes", "--json"]).1,
        |response| {
            let response: Value = serde_json::from_str(response).unwrap_or_default();
            let nodes = response["nodes"]
                .as_object()
                .map(|nodes| nodes.values().cloned().collect());
            let nodes: Vec<Value> = nodes.unwrap_or_default();
            nodes.len() == 3 && nodes.iter().all(|node| node["serving"] == true)
        },
    );

    // Publishers and a subscriber on different nodes are all visible from the first.
    nodes[0].publish(1);
    nodes[1].publish(2);
    nodes[2].subscribe();
    eventually_value(
        || first.cli_json(&["instances", "com.x.Hello:1.0"]),
        |response| response["instances"].as_array().unwrap().len() == 2,
    );
    let subscribers = first.cli_json(&["subscribers", "com.x.Hello:1.0"]);
    assert_eq!(
        subscribers["nodes"][&ids[2]][0]["scope"], "global",
        "{subscribers}"
    );

    eventually_value(
        || first.cli(&["diff", &ids[1], &ids[2]]),
        |(code, response, _)| *code == 0 && response == "no difference\n",
    );
    let (code, _, err) = first.cli(&["diff", &ids[1], "10.0.0.9:1"]);
    assert!(
        code == 1 && err.contains("node 10.0.0.9:1 is not a member"),
        "{err}"
    );

    check_shrink_protection(&nodes, &ids);

    let table = first.cli_ok(&["nodes"]);
    assert_eq!(table.matches(&ids[2]).count(), 5, "{table}");
    let stable = eventually_value(
        || get_json(&first.meta, "/openapi/v1/slot/table/status"),
        |response| response["data"]["slotTableStable"] == true,
    );
    assert_eq!(stable["data"]["nodes"].as_object().unwrap().len(), 3);

    // A setting changed through one node applies on all nodes.
    first.cli_ok(&["switch", "close"]);
    for other in &nodes {
        eventually_value(
            || other.cli_ok(&["switch", "status"]),
            |response| response == "closed: pushes are stopped\n",
        );
    }

    first.cli_ok(&["offline", "10.0.0.7"]);
    nodes[1].cli_ok(&["offline", "10.0.0.8"]);
    eventually_value(
        || nodes[2].cli_ok(&["offline"]),
        |response| response == "offline: 10.0.0.7, 10.0.0.8\n",
    );

    let response = send_request(
        &first.session,
        "POST /api/clientManager/zone/clientOff",
        FORM,
        "ips=10.0.0.1",
    );
    assert_eq!(
        response,
        (200, r#"{"success":true,"message":""}"#.to_owned())
    );
}

/// Disconnects many instances from the second node. That node holds back their removal until a
/// release command is sent to the first node.
fn check_shrink_protection(nodes: &[RegistryNode], ids: &[String]) {
    let first = &nodes[0];
    drop(nodes[1].register_instances(12));
    let protected = eventually_value(
        || first.cli_ok(&["guard", "list"]),
        |response| response != "no service is under shrink protection\n",
    );
    assert!(
        protected.contains(&ids[1]) && !protected.contains(&ids[2]),
        "{protected}"
    );
    assert!(
        protected.contains("many DEFAULT_GROUP         12"),
        "{protected}"
    );

    let released = first.cli_ok(&["guard", "release", "many"]);
    assert!(
        released.contains(&format!("{}: released", ids[1])),
        "{released}"
    );
    assert_eq!(
        released.matches("was not protected").count(),
        2,
        "{released}"
    );
    eventually_value(
        || nodes[2].cli_ok(&["instances", "many"]),
        |response| response == "many DEFAULT_GROUP has no instances\n",
    );
}

/// An access key added through one node applies on all nodes, including to existing registrations.
/// The secret is never sent to clients.
#[test]
fn access_keys_are_replicated_and_enforced_on_all_nodes() {
    let root = tempfile::tempdir().unwrap();
    let ids: Vec<String> = (0..3).map(|_| free_address()).collect();
    let start = |id: &String| RegistryNode::start(root.path(), id, &["--peers", &ids.join(",")]);
    let mut nodes: Vec<RegistryNode> = ids.iter().map(start).collect();
    nodes
        .iter()
        .for_each(|registry| registry.node.wait_for_groups());
    let mut other = nodes.remove(2);
    let first = &nodes[0];

    // The keys cannot be changed through SOFARegistry's generic data routes.
    let put =
        r#"{"dataId":"registry.access.keys","instanceId":"9600","group":"CONFIG","data":"{}"}"#;
    assert_eq!(
        send_request(&first.meta, "POST /persistentData/put", JSON, put).0,
        403
    );
    assert_eq!(
        send_request(&first.meta, "POST /persistentData/remove", JSON, put).0,
        403
    );

    // While there is no key, registrations need no signature.
    eventually_value(|| other.cli(&["nodes"]).0, |code| *code == 0);
    let count =
        || other.cli_json(&["services", "--contains", "many"])["services"][0]["instances"].as_u64();
    let unsigned_client = other.register_instances(2);
    eventually_value(count, |instances| *instances == Some(2));

    let (code, _, err) = first.cli_with_input(&["keys", "add", "shop"], "too short");
    assert!(
        code == 1 && err.contains("must not be empty or contain whitespace"),
        "{err}"
    );

    let (code, out, err) = first.cli_with_input(&["keys", "add", "shop"], "0123456789abcdef\n");
    assert_eq!(
        (code, out.as_str()),
        (0, "Saved access key shop.\n"),
        "{err}"
    );
    eventually_value(
        || other.cli_ok(&["keys", "list"]),
        |response| response == "shop\n",
    );
    // Clients that did not sign must register again, and are rejected.
    eventually_value(count, |instances| {
        *instances == Some(0) || instances.is_none()
    });
    drop(unsigned_client);

    let rejected = other.register_instances(1);
    assert_eq!(count().unwrap_or(0), 0);
    let (_, metrics) = other.node.http("GET /metrics", "");
    assert!(
        metrics.contains("diwan_registry_refused_total 1"),
        "{metrics}"
    );
    drop(rejected);

    // Now the HTTP routes also need a signature.
    assert_eq!(
        send_request(&first.meta, "POST /persistentData/put", JSON, put).0,
        401
    );
    let (code, _, err) = first.cli(&["keys", "remove", "nobody"]);
    assert!(
        code == 1 && err.contains("access key nobody does not exist"),
        "{err}"
    );

    // The key survives a restart. Removing it admits unsigned clients again.
    other.node.kill();
    other.node.restart();
    eventually_value(
        || other.cli(&["keys", "list"]),
        |(code, response, _)| *code == 0 && response == "shop\n",
    );

    first.cli_ok(&["keys", "remove", "shop"]);
    eventually_value(
        || other.cli_ok(&["keys", "list"]),
        |response| response == "no access keys are stored\n",
    );
    let new_client = other.register_instances(3);
    eventually_value(
        || first.cli_json(&["services", "--contains", "many"])["services"][0]["instances"].as_u64(),
        |instances| *instances == Some(3),
    );
    drop(new_client);
}

#[test]
fn push_switch_and_offline_list_apply_immediately_after_a_restart() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let start = || {
        let registry = RegistryNode::start(root.path(), &id, &[]);
        // Wait for the first successful response.
        eventually_value(
            || registry.cli(&["switch", "status"]),
            |(code, ..)| *code == 0,
        );
        registry
    };

    let registry = start();
    registry.node.wait_for_ready();
    registry.cli_ok(&["switch", "close"]);
    registry.cli_ok(&["offline", "10.0.0.7"]);
    registry.node.stop_with(Signal::KILL);

    let registry = start();
    assert_eq!(
        registry.cli_ok(&["switch", "status"]),
        "closed: pushes are stopped\n"
    );
    assert_eq!(registry.cli_ok(&["offline"]), "offline: 10.0.0.7\n");
}

/// A client that half-closes its connection is treated as disconnected, whether or not it still
/// reads. A client that stalls in the middle of a message registers nothing and does not affect
/// other clients.
#[test]
fn half_closed_connections_are_closed_and_their_instances_removed() {
    let root = tempfile::tempdir().unwrap();
    let registry = RegistryNode::start(root.path(), &free_address(), &[]);
    registry.node.wait_for_ready();
    let count = || {
        let services = registry.cli_json(&["services", "--contains", "many"]);
        services["services"]
            .as_array()
            .and_then(|services| services.first()?["instances"].as_u64())
            .unwrap_or(0)
    };

    let connect = || TcpStream::connect(&registry.listen).map_err(|error| error.kind());
    drop(eventually_value(connect, Result::is_ok).unwrap());
    let mut half = TcpStream::connect(&registry.listen).unwrap();
    half.write_all(&[1, 1, 0, 1, 1, 0, 0]).unwrap();

    let mut stream = registry.register_instances(3);
    assert_eq!(eventually_value(count, |instances| *instances == 3), 3);
    stream.shutdown(Shutdown::Write).unwrap();
    // The node closes its side, and removes the instances after the grace period.
    assert_eq!(stream.read_to_end(&mut Vec::new()).unwrap(), 0);
    eventually_value(count, |instances| *instances == 0);

    half.shutdown(Shutdown::Write).unwrap();
    assert_eq!(half.read_to_end(&mut Vec::new()).unwrap(), 0);

    let unread = registry.register_instances(2);
    eventually_value(count, |instances| *instances == 2);
    unread.shutdown(Shutdown::Read).unwrap();
    // The node cannot detect a closed read side, so the instances stay registered.
    assert_eq!(count(), 2);
}
