//! Tests a rolling upgrade under load, from the release whose binary is in `RELEASED_DIWAN`.

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::access::node::apollo_signature;
use crate::backup::load_machine;
use crate::support::{diwan, http};
use crate::whole_node::{Server, WAIT_TIMEOUT, free_host};

const KINDS: [&str; 5] = ["config", "message", "timer", "trigger", "saga"];
const SNAPSHOT_GROUPS: [&str; 6] = ["config", "mq", "job", "saga", "tx", "quota"];

/// The kind, number and response of each acknowledged write.
type Acknowledged = Mutex<Vec<(&'static str, usize, Value)>>;

fn request(kind: &str, number: usize) -> (String, Value) {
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
fn write(admin: &str, first: usize, stop: &AtomicBool, acknowledged: &Acknowledged) {
    let headers = format!("Host: {admin}\r\nContent-Type: application/json\r\n");
    for number in (first..).step_by(3).take_while(|_| !stop.load(Relaxed)) {
        for kind in KINDS {
            let (request, body) = request(kind, number);
            if let Some((200, response)) = http(admin, &request, &headers, &body.to_string()) {
                let response = serde_json::from_str(&response).unwrap();
                acknowledged.lock().unwrap().push((kind, number, response));
            }
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Waits until more writes of every kind have been acknowledged.
fn until_progress(acknowledged: &Acknowledged) {
    let (began, before) = (Instant::now(), acknowledged.lock().unwrap().len());
    for kind in KINDS {
        let count = || {
            let all = acknowledged.lock().unwrap();
            all[before..].iter().filter(|it| it.0 == kind).count()
        };
        while count() < 10 {
            assert!(began.elapsed() < WAIT_TIMEOUT, "no {kind} is acknowledged");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

/// Stops the writers when the test ends or fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
#[ignore = "needs RELEASED_DIWAN"]
fn a_rolling_upgrade_under_load_loses_nothing() {
    let root = tempfile::tempdir().unwrap();
    let hosts = [(); 3].map(|()| free_host());
    let peers = hosts.clone().map(|host| host + ":8701").join(",");
    let released = || Command::new(std::env::var("RELEASED_DIWAN").unwrap());
    let start = |mut program: Command, host: &str| {
        program.env("DIWAN__RAFT__SNAPSHOT_KEEP_ENTRIES", "0");
        Server::start_by(program, &root.path().join(host), host, &["--peers", &peers])
    };
    let mut nodes = hosts.clone().map(|host| start(released(), &host));
    nodes.iter().for_each(Server::until_ready);
    load_machine(&nodes[0]);
    for (name, schedule) in [("settle", json!({})), ("beat", json!({ "every_ms": 500 }))] {
        let job = json!({ "app": "bank", "handler": name, "schedule": schedule });
        nodes[0].until(&format!("PUT /job/v1/jobs/{name}"), &job.to_string());
    }

    let (stop, acknowledged) = (AtomicBool::new(false), Acknowledged::default());
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        for (first, node) in nodes.iter().enumerate() {
            let (admin, stop, acknowledged) = (node.admin(), &stop, &acknowledged);
            scope.spawn(move || write(&admin, first, stop, acknowledged));
        }
        until_progress(&acknowledged);
        // The first node is rolled back once. Each node returns after the others have compacted
        // their logs, so both releases load snapshots that the other one wrote.
        let steps = [
            (0, diwan()),
            (1, diwan()),
            (0, released()),
            (2, released()),
            (0, diwan()),
            (2, diwan()),
        ];
        for (at, program) in steps {
            assert_eq!(nodes[at].stop(), Some(0), "{}", nodes[at].logged());
            until_progress(&acknowledged);
            for other in nodes.iter().filter(|other| other.host != hosts[at]) {
                for group in SNAPSHOT_GROUPS {
                    other.until(&format!("POST /raft/{group}/snapshot"), "");
                }
            }
            nodes[at] = start(program, &hosts[at]);
            nodes[at].until_ready();
            until_progress(&acknowledged);
        }
        nodes.iter().for_each(Server::until_upgraded);
        until_progress(&acknowledged);
    });

    let acknowledged = acknowledged.into_inner().unwrap();
    for node in &nodes {
        assert_eq!(
            node.get("/cluster")["cluster_id"],
            nodes[0].get("/cluster")["cluster_id"]
        );
        assert_has_all(node, &acknowledged);
        let runs = node.get("/job/v1/jobs/beat")["runs"].as_u64();
        node.until_json("/job/v1/jobs/beat", |job| job["runs"].as_u64() > runs);
    }
    nodes[0].until_json("/cluster", |status| status["troubles"] == json!([]));
}

#[test]
#[ignore = "needs RELEASED_DIWAN"]
fn passwords_keys_and_tokens_stay_valid_through_a_rolling_upgrade() {
    let root = tempfile::tempdir().unwrap();
    let hosts = [(); 3].map(|()| free_host());
    let peers = hosts.clone().map(|host| host + ":8701").join(",");
    let start = |mut program: Command, host: &str| {
        program.env("DIWAN__CONFIG__LOGIN", "true");
        Server::start_by(program, &root.path().join(host), host, &["--peers", &peers])
    };
    let released = || Command::new(std::env::var("RELEASED_DIWAN").unwrap());
    let mut nodes = hosts.clone().map(|host| start(released(), &host));
    nodes.iter().for_each(Server::until_ready);
    nodes[0].until(
        "PUT /config/v1/users/ann",
        r#"{"password":"open-sesame","role":"viewer"}"#,
    );
    nodes[0].until(
        "PUT /config/v1/items/shop/default/db.yaml",
        r#"{"content":"a: 1"}"#,
    );
    let key: Value =
        serde_json::from_str(&nodes[0].until("PUT /config/v1/access-keys/shop", "")).unwrap();
    let limit = r#"{"password":"open-sesame","role":"viewer","namespaces":["dev"]}"#;

    let mut tokens = Vec::new();
    for upgraded in 0..=nodes.len() {
        if let Some(at) = upgraded.checked_sub(1) {
            assert_eq!(nodes[at].stop(), Some(0), "{}", nodes[at].logged());
            nodes[at] = start(diwan(), &hosts[at]);
            nodes.iter().for_each(Server::until_ready);
        }
        if upgraded == 1 {
            // The other nodes would ignore the limit.
            nodes[0].until_answer("PUT /config/v1/users/bob", limit, |status, _| status == 409);
        } else if upgraded == nodes.len() {
            nodes[0].until("PUT /config/v1/users/bob", limit);
        }
        for node in &nodes {
            node.until_says("GET /config/v1/users", "\"shop\"");
            let log_in = "POST /nacos/v1/auth/login?username=ann&password=open-sesame";
            let (_, session) = http(
                &format!("{}:8848", node.host),
                log_in,
                "Host: nacos\r\n",
                "",
            )
            .unwrap();
            let session: Value = serde_json::from_str(&session).unwrap();
            tokens.push(session["accessToken"].as_str().unwrap().to_owned());
        }
        for host in &hosts {
            for token in &tokens {
                let read = format!(
                    "GET /nacos/v1/cs/configs?tenant=shop&group=default&dataId=db.yaml&accessToken={token}"
                );
                let response = http(&format!("{host}:8848"), &read, "Host: nacos\r\n", "");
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
            let response = http(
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

fn assert_has_all(node: &Server, acknowledged: &[(&str, usize, Value)]) {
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
                let (request, body) = request(kind, *number);
                let again: Value =
                    serde_json::from_str(&node.until(&request, &body.to_string())).unwrap();
                assert_eq!(again["id"], response["id"], "{name} ran twice");
            }
            _ => assert_eq!(node.get(&format!("/saga/v1/sagas/{name}"))["id"], name),
        }
    }
    let began = Instant::now();
    while !missing_messages.is_empty() {
        assert!(began.elapsed() < WAIT_TIMEOUT, "{missing_messages:?}");
        for body in crate::backup::messages(node) {
            missing_messages.remove(&body);
        }
    }
}
