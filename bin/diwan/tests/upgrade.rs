//! Tests a rolling upgrade under load, from the release whose binary is in `RELEASED_DIWAN`.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use diwan_testkit::{
    Cluster, Node, diwan_command, eventually, eventually_value, free_host, raw_http_request,
};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::access::node::apollo_signature;
use crate::backup::define_waiting_saga;
use crate::support::{diwan, node_builder};

const KINDS: [&str; 5] = ["config", "message", "timer", "trigger", "saga"];
const SNAPSHOT_GROUPS: [&str; 6] = ["config", "mq", "job", "saga", "tx", "quota"];

/// The version of the `config` log from which a user can be limited to namespaces.
const USER_NAMESPACES_SINCE: u64 = 4;
/// The version of the `config` log in release 0.3.0, which added all that [`store_rules`] writes.
const RULES_SINCE: u64 = 5;

/// The kind, number and response of each acknowledged write.
type Acknowledged = Mutex<Vec<(&'static str, usize, Value)>>;

fn write_request(kind: &str, number: usize) -> (String, Value) {
    let name = format!("{kind}-{number}");
    let (request, body) = match kind {
        "config" => (
            format!("PUT /config/v1/items/public/G/{name}"),
            json!({ "content": name }),
        ),
        "message" => (
            "POST /mq/v1/topics/orders/messages".into(),
            json!({ "body": name }),
        ),
        "timer" => {
            let timer = json!({ "body": name, "delay_ms": 2_000 });
            ("POST /mq/v1/topics/orders/messages".into(), timer)
        }
        "trigger" => (
            "POST /job/v1/jobs/settle/trigger".into(),
            json!({ "request_id": name }),
        ),
        _ => {
            let saga = json!({ "id": name, "machine": "wait", "params": {}, "wait_ms": 0 });
            ("POST /saga/v1/sagas".into(), saga)
        }
    };
    (request, body)
}

/// Writes through one node until `stop` is set. A failed write may or may not have been applied.
fn write_until_stopped(admin: &str, first: usize, stop: &AtomicBool, acknowledged: &Acknowledged) {
    let headers = format!("Host: {admin}\r\nContent-Type: application/json\r\n");
    for number in (first..).step_by(3).take_while(|_| !stop.load(Relaxed)) {
        for kind in KINDS {
            let (request, body) = write_request(kind, number);
            if let Some((200, response)) =
                raw_http_request(admin, &request, &headers, &body.to_string())
            {
                let response = serde_json::from_str(&response).unwrap();
                acknowledged.lock().push((kind, number, response));
            }
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Waits until more writes of every kind have been acknowledged.
#[track_caller]
fn wait_for_progress(acknowledged: &Acknowledged) {
    let before = acknowledged.lock().len();
    for kind in KINDS {
        let count = || {
            let all = acknowledged.lock();
            all[before..].iter().filter(|entry| entry.0 == kind).count()
        };
        eventually(&format!("ten acknowledged writes of a {kind}"), || {
            count() >= 10
        });
    }
}

/// Stops the writers when the test ends or fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

fn released_binary() -> Command {
    diwan_command(std::env::var("RELEASED_DIWAN").unwrap())
}

/// Starts three nodes of the release with one additional environment variable.
fn start_released_cluster(root: &Path, name: &str, value: &str) -> Cluster {
    let cluster = Cluster::start(root, 3, |_| {
        let builder = node_builder().program(released_binary());
        builder.stable_leader().env(name, value)
    });
    cluster.wait_for_roles();
    cluster
}

fn upgrade_node(nodes: &mut Cluster, index: usize) {
    assert_eq!(nodes[index].stop(), Some(0), "{}", nodes[index].log());
    nodes[index].restart_with(diwan());
    // A log that the release lacks cannot commit before the other nodes are upgraded.
    nodes.iter().for_each(Node::wait_for_roles);
}

#[test]
#[ignore = "needs RELEASED_DIWAN"]
fn a_rolling_upgrade_under_load_loses_nothing() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = start_released_cluster(root.path(), "DIWAN__RAFT__SNAPSHOT_KEEP_ENTRIES", "0");
    define_waiting_saga(&nodes[0]);
    for (name, schedule) in [("settle", json!({})), ("beat", json!({ "every_ms": 500 }))] {
        let job = json!({ "app": "bank", "handler": name, "schedule": schedule });
        nodes[0].wait_for_ok(&format!("PUT /job/v1/jobs/{name}"), &job.to_string());
    }

    let stop = AtomicBool::new(false);
    let acknowledged = Acknowledged::default();
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        for (first, node) in nodes.iter().enumerate() {
            let admin = node.admin.clone();
            let stop = &stop;
            let acknowledged = &acknowledged;
            scope.spawn(move || write_until_stopped(&admin, first, stop, acknowledged));
        }
        wait_for_progress(&acknowledged);

        // The first node is rolled back once. Each node returns after the others have compacted
        // their logs, so both releases load snapshots that the other one wrote.
        let steps = [
            (0, diwan()),
            (1, diwan()),
            (0, released_binary()),
            (2, released_binary()),
            (0, diwan()),
            (2, diwan()),
        ];

        for (index, program) in steps {
            assert_eq!(nodes[index].stop(), Some(0), "{}", nodes[index].log());
            wait_for_progress(&acknowledged);
            for other in nodes.iter().filter(|other| other.id != nodes[index].id) {
                for group in SNAPSHOT_GROUPS {
                    other.wait_for_ok(&format!("POST /raft/{group}/snapshot"), "");
                }
            }
            nodes[index].restart_with(program);
            nodes[index].wait_for_roles();
            wait_for_progress(&acknowledged);
        }

        nodes.iter().for_each(Node::wait_for_upgrade);
        wait_for_progress(&acknowledged);
    });

    // Every node has all acknowledged writes, and the periodic job keeps running.
    let acknowledged = acknowledged.into_inner();
    for node in nodes.iter() {
        assert_eq!(
            node.get("/cluster")["cluster_id"],
            nodes[0].get("/cluster")["cluster_id"]
        );
        assert_has_all_writes(node, &acknowledged);
        let runs = node.get("/job/v1/jobs/beat")["runs"].as_u64();
        node.wait_for_json("/job/v1/jobs/beat", |job| job["runs"].as_u64() > runs);
    }
    nodes[0].wait_for_json("/cluster", |status| status["troubles"] == json!([]));
}

#[test]
#[ignore = "needs RELEASED_DIWAN"]
fn passwords_keys_and_tokens_stay_valid_through_a_rolling_upgrade() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = start_released_cluster(root.path(), "DIWAN__CONFIG__LOGIN", "true");
    nodes[0].wait_for_ok(
        "PUT /config/v1/users/ann",
        r#"{"password":"open-sesame","role":"viewer"}"#,
    );
    nodes[0].wait_for_ok(
        "PUT /config/v1/items/shop/default/db.yaml",
        r#"{"content":"a: 1"}"#,
    );
    let key: Value =
        serde_json::from_str(&nodes[0].wait_for_ok("PUT /config/v1/access-keys/shop", "")).unwrap();
    let limited_user = r#"{"password":"open-sesame","role":"viewer","namespaces":["dev"]}"#;

    // Release 0.1.0 does not support the limit. Later releases do, so a mixed cluster accepts it.
    let released_version = nodes[0].get("/raft/config")["program_version"].as_u64();
    let release_supports_limit = released_version.unwrap() >= USER_NAMESPACES_SINCE;
    if release_supports_limit {
        nodes.iter().for_each(Node::wait_for_upgrade);
    }

    // After each step of the upgrade, log in on every node. All tokens so far must be valid on all
    // nodes, and so must the access key.
    let mut tokens = Vec::new();
    for upgraded in 0..=nodes.len() {
        if let Some(index) = upgraded.checked_sub(1) {
            upgrade_node(&mut nodes, index);
        }

        if upgraded == 1 && !release_supports_limit {
            // The other nodes would ignore the limit.
            nodes[0].wait_for_response("PUT /config/v1/users/bob", limited_user, |status, _| {
                status == 409
            });
        } else if release_supports_limit || upgraded == nodes.len() {
            nodes[0].wait_for_ok("PUT /config/v1/users/bob", limited_user);
        }

        for node in nodes.iter() {
            node.wait_for_text("GET /config/v1/users", "\"shop\"");
            let log_in = "POST /nacos/v1/auth/login?username=ann&password=open-sesame";
            let (_, session) = raw_http_request(
                &format!("{}:8848", node.host),
                log_in,
                "Host: nacos\r\n",
                "",
            )
            .unwrap();
            let session: Value = serde_json::from_str(&session).unwrap();
            tokens.push(session["accessToken"].as_str().unwrap().to_owned());
        }

        for host in nodes.iter().map(|node| &node.host) {
            for token in &tokens {
                let read = format!(
                    "GET /nacos/v1/cs/configs?tenant=shop&group=default&dataId=db.yaml&accessToken={token}"
                );
                let response =
                    raw_http_request(&format!("{host}:8848"), &read, "Host: nacos\r\n", "");
                assert_eq!(
                    response,
                    Some((200, "a: 1".to_owned())),
                    "{upgraded} upgraded"
                );
            }

            let path = "/configfiles/raw/shop/default/db.yaml";
            let signature = apollo_signature("shop", key["secret"].as_str().unwrap(), path, 0);
            let headers = signature
                .iter()
                .map(|(name, value)| format!("{name}: {value}\r\n"));
            let headers = format!("Host: apollo\r\n{}", headers.collect::<String>());
            let response = raw_http_request(
                &format!("{host}:8080"),
                &format!("GET {path}"),
                &headers,
                "",
            );
            assert_eq!(
                response,
                Some((200, "a: 1".to_owned())),
                "{upgraded} upgraded"
            );
        }
    }
}

#[test]
#[ignore = "needs RELEASED_DIWAN"]
fn grants_lanes_drains_and_silences_survive_a_rolling_upgrade() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = start_released_cluster(root.path(), "DIWAN__RAFT__SNAPSHOT_KEEP_ENTRIES", "0");
    nodes[0].wait_for_ok("PUT /config/v1/users/ann", r#"{"password":"open-sesame"}"#);
    let released_version = nodes[0].get("/raft/config")["program_version"].as_u64();
    let release_supports_rules = released_version.unwrap() >= RULES_SINCE;

    // Each round writes through all nodes. A cluster with a release before 0.3.0 accepts the writes
    // only after the upgrade.
    let mut instances = Vec::new();
    for upgraded in 0..=nodes.len() {
        if let Some(index) = upgraded.checked_sub(1) {
            upgrade_node(&mut nodes, index);
        }
        if !release_supports_rules && upgraded < nodes.len() {
            continue;
        }

        // The logs of a mixed cluster keep the versions of the release.
        if upgraded == 0 || upgraded == nodes.len() {
            nodes.iter().for_each(Node::wait_for_upgrade);
        }
        for node in nodes.iter() {
            assert_has_rules(node, &instances);
        }

        for node in nodes.iter() {
            // The drain of an instance ends if it fails its health check and then recovers.
            let instance = TcpListener::bind((free_host(), 0)).unwrap();
            store_rules(node, instances.len(), instance.local_addr().unwrap());
            instances.push(instance.local_addr().unwrap());
            std::thread::spawn(move || instance.incoming().for_each(drop));
        }

        // The next node restarts from these snapshots.
        for node in nodes.iter() {
            assert_has_rules(node, &instances);
            for group in ["config", "registry", "metrics"] {
                node.wait_for_ok(&format!("POST /raft/{group}/snapshot"), "");
            }
        }
    }
}

/// Stores a grant, a protected namespace, a lane, a silence, a scrape job and a drain.
fn store_rules(node: &Node, number: usize, instance: SocketAddr) {
    let name = format!("rule-{number}");
    let grant = format!("PUT /config/v1/users/ann/grants/@jobs/{name}");
    node.wait_for_ok(&grant, r#"{"write":true}"#);

    let item = format!("PUT /config/v1/items/{name}/G/limits");
    node.wait_for_ok(&item, r#"{"content":"0"}"#);
    node.wait_for_ok(&format!("PUT /config/v1/namespaces/{name}/protection"), "");

    // A request whose outcome was unknown may have created the lane.
    let lane = json!({ "name": name, "members": [format!("version={name}")] });
    node.wait_for_response("POST /lanes", &lane.to_string(), |status, body| {
        status == 200 || body.contains("already_exists")
    });

    let silence = json!({ "selector": format!("team=\"{name}\""), "duration_ms": 86_400_000 });
    node.wait_for_ok("POST /metrics/v1/silences", &silence.to_string());
    let file = json!({ "text": format!("scrape_configs: [{{job_name: {name}}}]") });
    node.wait_for_ok("PUT /metrics/v1/config", &file.to_string());

    let ip = instance.ip();
    let port = instance.port();
    let nacos = format!("{}:8848", node.host);
    let register = format!(
        "POST /nacos/v1/ns/instance?serviceName={name}&ip={ip}&port={port}&ephemeral=false"
    );
    eventually_value(
        || raw_http_request(&nacos, &register, "Host: nacos\r\n", ""),
        |response| matches!(response, Some((200, _))),
    );
    node.wait_for_ok(&format!("POST /instances/{ip}/drain?force=true"), "");
}

/// Waits until the node has all that [`store_rules`] has written for these instances.
fn assert_has_rules(node: &Node, instances: &[SocketAddr]) {
    for (number, instance) in instances.iter().enumerate() {
        let name = format!("rule-{number}");
        node.wait_for_text("GET /config/v1/grants", &format!("\"{name}\""));
        node.wait_for_text("GET /metrics/v1/silences", &format!("{name}\\\""));
        node.wait_for_ok(&format!("GET /lanes/{name}"), "");
        node.wait_for_json(&format!("/instances/{}", instance.ip()), |instance| {
            instance["drain"].is_object()
        });

        let publish = format!("PUT /config/v1/items/{name}/G/limits");
        node.wait_for_response(&publish, r#"{"content":"1"}"#, |_, body| {
            body.contains("approval_required")
        });
    }

    if let Some(last) = instances.len().checked_sub(1) {
        node.wait_for_text("GET /metrics/v1/config", &format!("rule-{last}}}"));
    }
}

fn assert_has_all_writes(node: &Node, acknowledged: &[(&str, usize, Value)]) {
    let mut missing_messages = BTreeSet::new();
    for (kind, number, response) in acknowledged {
        let name = format!("{kind}-{number}");
        match *kind {
            "config" => {
                let item = node.get(&format!("/config/v1/items/public/G/{name}"));
                assert_eq!(item["live"]["content"], name);
            }
            "message" | "timer" => drop(missing_messages.insert(name)),
            "trigger" => {
                let (request, body) = write_request(kind, *number);
                let again: Value =
                    serde_json::from_str(&node.wait_for_ok(&request, &body.to_string())).unwrap();
                assert_eq!(again["id"], response["id"], "{name} ran twice");
            }
            _ => assert_eq!(node.get(&format!("/saga/v1/sagas/{name}"))["id"], name),
        }
    }

    let still_missing = || {
        for body in crate::backup::read_message_bodies(node) {
            missing_messages.remove(&body);
        }
        missing_messages.clone()
    };
    eventually_value(still_missing, BTreeSet::is_empty);
}
