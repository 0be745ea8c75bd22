//! Tests of flow control: applications get rules from a node and report statistics to it, and
//! Sentinel's commands change cluster limits.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use diwan_app_guard::{Call, Decision, Entry, Guard};
use diwan_testkit::{
    Cluster, Node, decode_output, eventually, eventually_value, free_address, free_host,
    raw_http_request, wait_for_leader, wait_for_listener, wait_timeout,
};

use crate::clocks::ShiftableClock;
use crate::support::{disable_roles_except, diwan, node_builder, start_node_with_all_roles};

/// A node that runs only the token server.
pub struct TokenServer {
    node: Node,
    /// Address of the token port. The next field is the address of the command port.
    tokens: String,
    pub commands: String,
}

impl TokenServer {
    pub fn start(root: &Path) -> Self {
        Self::start_with(root, "enabled = false\n")
    }

    /// Starts a node that also has the configuration store.
    pub fn start_with_store(root: &Path) -> Self {
        let nacos = free_address();
        let apollo = free_address();
        let server = Self::start_with(root, &format!("nacos = '{nacos}'\napollo = '{apollo}'\n"));
        server.node.wait_for_ok("GET /config/v1/items", "");
        server
    }

    fn start_with(root: &Path, store: &str) -> Self {
        let config = root.join("diwan.toml");
        let [tokens, commands] = std::array::from_fn(|_| free_address());
        let text =
            format!("[quota]\nlisten = '{tokens}'\ncommands = '{commands}'\n[config]\n{store}");
        fs::write(&config, text).unwrap();

        let off = [
            "--no-registry",
            "--no-tx",
            "--no-saga",
            "--no-job",
            "--no-mq",
            "--no-observe",
        ];
        let arguments = [&off[..], &["--config", config.to_str().unwrap()]].concat();
        let node = start_node_with_all_roles(root, &free_address(), &arguments);
        node.wait_for_ready();

        let server = Self {
            node,
            tokens,
            commands,
        };

        // The role starts shortly after the node.
        eventually("the token server", || {
            server.cli(&["quota", "status"]).0 == 0
                && server.send_command("version") == Some((200, "1.8.9".into()))
        });
        server
    }

    /// Runs `diwan` and returns its exit code, standard output and standard error.
    pub fn cli(&self, arguments: &[&str]) -> (i32, String, String) {
        self.node.cli(arguments)
    }

    /// Waits until the log has reached the newest version.
    #[track_caller]
    pub fn wait_for_upgrade(&self) {
        self.node
            .wait_for_response("GET /raft/quota", "", |_, group| {
                let group: serde_json::Value = serde_json::from_str(group).unwrap();
                group["version"] == group["program_version"]
            });
    }

    /// Requests one token of a flow rule.
    pub fn request_token(&self, flow_id: i64) -> diwan_wire_sentinel::Status {
        let mut stream = TcpStream::connect(&self.tokens).unwrap();
        stream.set_read_timeout(Some(wait_timeout())).unwrap();
        request_tokens(&mut stream, flow_id, 1)
    }

    /// Sends a command as Sentinel's dashboard does.
    pub fn send_command(&self, command: &str) -> Option<(u16, String)> {
        let host = format!("Host: {}\r\n", self.commands);
        raw_http_request(&self.commands, &format!("GET /{command}"), &host, "")
    }
}

/// Requests `count` tokens of a flow rule.
pub fn request_tokens(
    stream: &mut TcpStream,
    flow_id: i64,
    count: u32,
) -> diwan_wire_sentinel::Status {
    let mut request = Vec::new();
    diwan_wire_sentinel::write_flow(&mut request, 1, flow_id, count);
    stream.write_all(&request).unwrap();

    let mut response = [0; 16];
    stream.read_exact(&mut response).unwrap();
    diwan_wire_sentinel::read_reply(&response[2..])
        .unwrap()
        .status
}

/// Connects to the default token port of `node`, and announces the client's namespace.
pub fn connect_token_client(node: &Node, namespace: &str) -> TcpStream {
    let mut stream = wait_for_listener(format!("{}:18730", node.host));
    stream.set_read_timeout(Some(wait_timeout())).unwrap();

    let mut ping = Vec::new();
    diwan_wire_sentinel::write_ping(&mut ping, 1, namespace);
    stream.write_all(&ping).unwrap();

    let mut pong = [0; 12];
    stream.read_exact(&mut pong).unwrap();
    stream
}

/// Stores the flow 7 of the namespace `shop`, which grants each client five tokens per second.
pub fn put_per_client_rule(node: &Node) {
    // URL-encoded: `[{"resource":"r","count":5,"clusterMode":true,
    // "clusterConfig":{"flowId":7,"thresholdType":0}}]`.
    let rule = "%5B%7B%22resource%22%3A%22r%22%2C%22count%22%3A5%2C%22clusterMode%22%3Atrue%2C%22clusterConfig%22%3A%7B%22flowId%22%3A7%2C%22thresholdType%22%3A0%7D%7D%5D";
    let request = format!("GET /cluster/server/modifyFlowRules?namespace=shop&data={rule}");
    let commands = format!("{}:8719", node.host);
    eventually_value(
        || raw_http_request(&commands, &request, "Host: localhost\r\n", ""),
        |response| matches!(response, Some((200, body)) if body == "success"),
    );
}

#[test]
fn a_per_client_threshold_counts_the_clients_of_all_nodes() {
    let root = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(root.path(), 2, |_| {
        node_builder().args(disable_roles_except(&["quota"]))
    });
    let leader = wait_for_leader(&cluster, "quota");
    put_per_client_rule(&cluster[leader]);

    // Ten tokens in one request exceed the limit unless both clients count.
    let mut leader_client = connect_token_client(&cluster[leader], "shop");
    let _follower_client = connect_token_client(&cluster[1 - leader], "shop");
    eventually_value(
        || request_tokens(&mut leader_client, 7, 10),
        |status| *status == diwan_wire_sentinel::Status::Ok,
    );
}

#[test]
fn a_change_of_the_wall_clock_does_not_renew_the_window_of_a_cluster_rule() {
    use diwan_wire_sentinel::Status;

    let root = tempfile::tempdir().unwrap();
    let clock = ShiftableClock::new(root.path());
    let node = node_builder()
        .program(clock.program())
        .args(disable_roles_except(&["quota"]))
        .start_on_host(&root.path().join("data"), &free_host());

    // This rule grants one token per hour. With a single bucket, a new leader does not wait for it.
    // URL-encoded: `[{"resource":"r","count":1,"clusterMode":true,"clusterConfig":{"flowId":7,
    // "thresholdType":1,"sampleCount":1,"windowIntervalMs":3600000}}]`.
    let rule = "%5B%7B%22resource%22%3A%22r%22%2C%22count%22%3A1%2C%22clusterMode%22%3Atrue%2C%22clusterConfig%22%3A%7B%22flowId%22%3A7%2C%22thresholdType%22%3A1%2C%22sampleCount%22%3A1%2C%22windowIntervalMs%22%3A3600000%7D%7D%5D";
    let request = format!("GET /cluster/server/modifyFlowRules?namespace=shop&data={rule}");
    let commands = format!("{}:8719", node.host);
    eventually_value(
        || raw_http_request(&commands, &request, "Host: localhost\r\n", ""),
        |response| matches!(response, Some((200, body)) if body == "success"),
    );

    let mut client = connect_token_client(&node, "shop");
    let mut is_granted = || {
        let is_decided = |status: &Status| matches!(status, Status::Ok | Status::Blocked);
        eventually_value(|| request_tokens(&mut client, 7, 1), is_decided) == Status::Ok
    };
    assert!(is_granted());

    let mut granting_shifts = Vec::new();
    for hours in [2, 4, 6, -2, -4, 0] {
        clock.shift(hours * 3_600);
        if is_granted() {
            granting_shifts.push(hours);
        }
    }

    // The window may really end once during the test.
    assert!(granting_shifts.len() <= 1, "{granting_shifts:?}");
}

#[test]
fn rules_can_be_listed_and_validated_and_keep_their_history() {
    let root = tempfile::tempdir().unwrap();
    let server = TokenServer::start(root.path());
    let file_path = root.path().join("rules.json");
    let file = file_path.to_str().unwrap();

    // Store two versions. The older one becomes the history.
    for count in [5, 6] {
        let rules = format!(r#"{{"flow": [{{"resource": "pay", "count": {count}}}]}}"#);
        fs::write(file, rules).unwrap();
        let (code, _, stderr) = server.cli(&["guard", "rules", "put", "shop", file]);
        assert_eq!(code, 0, "{stderr}");
    }

    let rules = |action: &[&str]| server.cli(&[&["guard", "rules"], action].concat()).1;
    let listed = rules(&["list"]);
    assert!(
        listed.contains("APPLICATION") && listed.contains("shop"),
        "{listed}"
    );
    let newest: serde_json::Value = serde_json::from_str(&rules(&["get", "shop"])).unwrap();
    assert_eq!(newest["flow"][0]["count"], 6);

    let earlier = rules(&["history", "shop"]);
    assert!(
        earlier.starts_with("revision ") && earlier.contains(r#""count":5"#),
        "{earlier}"
    );
    assert_eq!(earlier.lines().count(), 1);

    let checked = server.cli(&["guard", "rules", "check", file]);
    assert_eq!(checked, (0, format!("{file}: 1 rule\n"), String::new()));

    // One invalid rule fails the check, unless `--lenient` is given.
    fs::write(
        file,
        r#"{"flow": [{"resource": "pay", "count": -1}, {"resource": "pay", "count": 1}]}"#,
    )
    .unwrap();
    let (code, output, stderr) = server.cli(&["guard", "rules", "check", "--json", file]);
    let output: serde_json::Value = serde_json::from_str(&output).unwrap();
    assert_eq!((code, &output["rules"]), (1, &1.into()));
    assert!(
        output["skipped"][0]
            .as_str()
            .unwrap()
            .contains("flow rule 0, count"),
        "{output}"
    );
    assert!(stderr.contains("flow rule 0, count"), "{stderr}");

    let lenient = server.cli(&["guard", "rules", "check", "--lenient", file]);
    assert_eq!((lenient.0, lenient.1), (0, format!("{file}: 1 rule\n")));

    // A syntax error fails even a lenient check.
    fs::write(file, "[").unwrap();
    let (code, output, stderr) = server.cli(&["guard", "rules", "check", "--lenient", file]);
    assert!(
        code == 1 && output.is_empty() && stderr.contains(file),
        "{stderr}"
    );
}

/// The expected responses are those of a Sentinel 1.8.9 token server without resources of its own.
#[test]
fn a_flow_config_without_a_namespace_applies_to_later_namespaces() {
    let root = tempfile::tempdir().unwrap();
    let server = TokenServer::start(root.path());
    server.wait_for_upgrade();

    for command in [
        "modifyFlowConfig?data=%7B%22maxAllowedQps%22%3A1234%7D",
        "modifyFlowRules?namespace=shop&data=%5B%5D",
    ] {
        let response = server.send_command(&format!("cluster/server/{command}"));
        assert_eq!(response, Some((200, "success".to_owned())));
    }

    for command in [
        "fetchConfig",
        "fetchConfig?namespace=shop",
        "fetchConfig?namespace=new",
    ] {
        let (_, config) = server
            .send_command(&format!("cluster/server/{command}"))
            .unwrap();
        assert!(config.contains("1234"), "{command}: {config}");
    }
}

#[test]
fn general_commands_respond_like_sentinel() {
    let root = tempfile::tempdir().unwrap();
    let server = TokenServer::start(root.path());
    // URL-encoded: `[{"resource":"pay","count":5}]`, and the same with `"paramIdx":0`.
    let flow_rule = "%5B%7B%22resource%22%3A%22pay%22%2C%22count%22%3A5%7D%5D";
    let parameter_rule =
        "%5B%7B%22resource%22%3A%22pay%22%2C%22paramIdx%22%3A0%2C%22count%22%3A5%7D%5D";

    for (command, code, expected) in [
        ("getRules", 400, "invalid type"),
        ("getRules?type=flow", 200, "[]"),
        ("getParamFlowRules", 200, "[]"),
        ("clusterNode?type=notZero", 200, "[]"),
        ("clusterNodeById?id=x", 200, "{}"),
        ("cnode", 400, "Invalid parameter: empty clusterNode name"),
        ("origin?id=x", 200, "Not find cNode with id x"),
        ("getSwitch", 200, "Sentinel switch value: true"),
        ("metric", 200, ""),
        ("setClusterMode?mode=1", 200, "success"),
        ("setClusterMode?mode=x", 400, "invalid parameter"),
        ("setRules?type=x", 400, "invalid type"),
        ("setParamFlowRules", 400, "Bad data"),
        ("nonsense", 400, "Unknown command `nonsense`"),
        ("", 400, "Invalid command"),
        (
            &format!("setRules?type=flow&data={flow_rule}"),
            200,
            "success",
        ),
        (
            &format!("setParamFlowRules?data={parameter_rule}"),
            200,
            "success",
        ),
    ] {
        let response = server.send_command(command);
        assert_eq!(response, Some((code, expected.to_owned())), "{command}");
    }

    let json = |command: &str| -> serde_json::Value {
        let (code, text) = server.send_command(command).unwrap();
        assert_eq!(code, 200, "{command}: {text}");
        serde_json::from_str(&text).unwrap()
    };
    // Setting one kind of rule does not replace the rules of another kind.
    assert_eq!(json("getRules?type=flow")[0]["warmUpPeriodSec"], 10);
    assert_eq!(json("getParamFlowRules")[0]["durationInSec"], 1);
    assert_eq!(json("jsonTree")[0]["resource"], "machine-root");
    assert_eq!(json("systemStatus")["qps"], 0.0);
    assert_eq!(json("getClusterMode")["mode"], 1);
    assert_eq!(json("cluster/server/info")["appName"], "diwan");

    // `api` lists the available commands.
    let commands = json("api");
    let commands: Vec<&str> = commands
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|entry| entry["url"].as_str())
        .collect();
    assert!(
        commands.contains(&"/metric") && commands.contains(&"/cluster/server/info"),
        "{commands:?}"
    );

    // A line of Sentinel's metric format has ten fields.
    let (_, metric) = server.send_command("metric?startTime=1").unwrap();
    if cfg!(target_os = "linux") {
        let line = metric.lines().find(|line| line.contains("|__cpu_usage__|"));
        assert_eq!(line.unwrap_or_default().split('|').count(), 10, "{metric}");
    }
}

/// Uses the same frames as `Raw.java` in `interop/sentinel`.
#[test]
fn split_and_pipelined_frames_are_handled() {
    let root = tempfile::tempdir().unwrap();
    let server = TokenServer::start(root.path());
    let flow = |id: i32| {
        let mut frame = Vec::new();
        diwan_wire_sentinel::write_flow(&mut frame, id, 4242, 1);
        frame
    };

    let connect = || {
        let stream = TcpStream::connect(&server.tokens).unwrap();
        stream.set_read_timeout(Some(wait_timeout())).unwrap();
        stream.set_nodelay(true).unwrap();
        stream
    };
    let read_reply = |stream: &mut TcpStream| {
        let mut frame = [0; 16];
        stream.read_exact(&mut frame).unwrap();
        diwan_wire_sentinel::read_reply(&frame[2..]).unwrap()
    };

    // One client disconnects in the middle of a frame, and another pauses in the middle of a frame.
    connect().write_all(&flow(1)[..9]).unwrap();
    let mut slow = connect();
    slow.write_all(&flow(2)[..9]).unwrap();

    // Meanwhile a third client pipelines many requests, and gets all replies in order.
    let mut other = connect();
    let count = 10_000;
    let mut write_half = other.try_clone().unwrap();
    let requests: Vec<u8> = (0..count).flat_map(flow).collect();
    let writer = std::thread::spawn(move || write_half.write_all(&requests).unwrap());
    for id in 0..count {
        let reply = read_reply(&mut other);
        assert_eq!(
            (reply.id, reply.status),
            (id, diwan_wire_sentinel::Status::NoRule)
        );
    }
    writer.join().unwrap();

    slow.write_all(&flow(2)[9..]).unwrap();
    assert_eq!(read_reply(&mut slow).id, 2);

    // A frame with an invalid length closes its connection and is counted.
    slow.write_all(&[0xff; 8]).unwrap();
    assert_eq!(slow.read(&mut [0; 8]).unwrap_or(0), 0);
    let counted = "diwan_quota_garbled_total 1";
    server.node.wait_for_text("GET /metrics", counted);
}

/// Otherwise an application could report the address of another host and make the node connect to
/// it.
#[test]
fn application_is_contacted_only_at_its_heartbeat_source_address() {
    let root = tempfile::tempdir().unwrap();
    let server = TokenServer::start(root.path());

    // A listener on a second loopback address with the same port simulates the other host.
    let (caller_listener, other) = loop {
        let caller_listener = TcpListener::bind("127.0.0.1:0").unwrap();
        if let Ok(other) =
            TcpListener::bind(("127.0.0.2", caller_listener.local_addr().unwrap().port()))
        {
            break (caller_listener, other);
        }
    };
    let port = caller_listener.local_addr().unwrap().port();

    // The application at 127.0.0.1 acknowledges every request and passes it to the test.
    let (sender, requests) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in caller_listener.incoming() {
            let mut stream = stream.unwrap();
            let mut request = vec![0; 64 << 10];
            let length = stream.read(&mut request).unwrap();
            let request = String::from_utf8_lossy(&request[..length]).into_owned();
            let response = "HTTP/1.0 200 OK\r\n\r\nsuccess";
            let _ = stream.write_all(response.as_bytes());
            if sender.send(request).is_err() {
                return;
            }
        }
    });

    // Its heartbeat claims to come from 127.0.0.2. Pushes and polls must still go to the source.
    let file = root.path().join("rules.json");
    fs::write(&file, r#"{"flow": [{"resource": "pay", "count": 5}]}"#).unwrap();
    let put = ["guard", "rules", "put", "shop", file.to_str().unwrap()];
    assert_eq!(server.cli(&put).0, 0);
    let registered = server.send_command(&format!(
        "registry/machine?app=shop&ip=127.0.0.2&port={port}&v=1.8.9"
    ));
    assert!(registered.unwrap().1.contains("\"success\":true"));
    let first = requests.recv_timeout(wait_timeout()).unwrap();
    assert!(first.starts_with("POST /setRules"), "{first}");

    assert_eq!(server.cli(&["guard", "top", "--once"]).0, 0);
    let is_metric = |request: String| request.starts_with("GET /metric?");
    eventually("the application to be polled", || {
        requests.try_recv().is_ok_and(is_metric)
    });

    other.set_nonblocking(true).unwrap();
    assert!(other.accept().is_err(), "the node called another address");
}

#[test]
fn node_pushes_rules_to_applications_and_reports_their_calls() {
    let root = tempfile::tempdir().unwrap();
    let server = TokenServer::start(root.path());
    let cli = |arguments: &[&str]| server.cli(arguments);

    let rules_path = root.path().join("rules.json");
    let rules = rules_path.to_str().unwrap();
    fs::write(rules, r#"{"flow": [{"resource": "pay", "count": 0}]}"#).unwrap();
    assert_eq!(cli(&["guard", "rules", "put", "shop", rules]).0, 0);

    let guard = Guard::default();
    guard.connect(server.commands.clone(), "shop").unwrap();
    let pay = guard.resource("pay");
    let call = || {
        let mut entry = Entry::default();
        let decision = pay.check(&Call::default(), &mut entry, diwan_app_guard::now_ns());
        if decision == Decision::Pass {
            pay.end(&Call::default(), &entry, diwan_app_guard::now_ns(), false);
        }
        decision
    };

    // The limit of 0 reaches the application, which reports its rejected calls back.
    eventually("the rules to arrive", || {
        matches!(call(), Decision::Refused(_))
    });
    eventually("the reason to be reported", || {
        call();
        let (_, explanation, _) = cli(&["guard", "explain", "pay"]);
        explanation.contains("at most 0 calls per second")
    });

    let (_, top, _) = cli(&["guard", "top", "--once"]);
    let has = |text: &str| top.contains(text);
    assert!(["shop", "pay", "WAITING"].into_iter().all(has), "{top}");

    check_recording_and_replay(&server, root.path(), rules, call);
    check_invalid_rules_and_rollback(&server, rules);
    check_cluster_server_commands(&server);
    check_cluster_limit(&server, &guard, rules);
}

/// Records calls that a limit of 0 rejects. A replay shows that they would pass with a higher
/// limit. `rules` is the path of a scratch file.
fn check_recording_and_replay(
    server: &TokenServer,
    root: &Path,
    rules: &str,
    call: impl Fn() -> Decision,
) {
    let cli = |arguments: &[&str]| server.cli(arguments);
    let admin = server.node.admin.clone();
    let recording = std::thread::spawn(move || {
        let record = [
            "guard",
            "record",
            "pay",
            "--seconds",
            "3",
            "--admin",
            &admin,
        ];
        decode_output(diwan().args(record).output().unwrap())
    });
    while !recording.is_finished() {
        call();
        std::thread::sleep(Duration::from_millis(10));
    }

    let (code, calls, stderr) = recording.join().unwrap();
    assert_eq!(code, 0, "{stderr}");
    let file = root.join("calls.jsonl");
    fs::write(&file, &calls).unwrap();
    let file = file.to_str().unwrap();
    let (_, replayed, stderr) = cli(&["guard", "replay", file]);
    assert!(replayed.contains("\tflow*"), "{calls} {replayed} {stderr}");

    fs::write(rules, r#"{"flow": [{"resource": "pay", "count": 1000}]}"#).unwrap();
    let (_, replayed, _) = cli(&["guard", "replay", "--rules", rules, file]);
    assert!(replayed.contains("\tpass*"), "{replayed}");
}

fn check_invalid_rules_and_rollback(server: &TokenServer, rules: &str) {
    let cli = |arguments: &[&str]| server.cli(arguments);
    fs::write(rules, r#"{"flow": [{"resource": "pay", "count": -1}]}"#).unwrap();
    let (code, _, stderr) = cli(&["guard", "rules", "put", "shop", rules]);
    assert!(
        code == 1 && stderr.contains("flow rule 0, count"),
        "{stderr}"
    );

    fs::write(rules, "{}").unwrap();
    assert_eq!(cli(&["guard", "rules", "put", "shop", rules]).0, 0);
    let (code, ..) = cli(&["guard", "rules", "rollback", "shop"]);
    assert_eq!(code, 0);
}

/// Sends Sentinel's `cluster/server` commands, and leaves a cluster rule for the resource `r`.
fn check_cluster_server_commands(server: &TokenServer) {
    // URL-encoded: `[{"resource":"r","count":5,"clusterMode":true,"clusterConfig":{"flowId":7}}]`.
    let rule = "%5B%7B%22resource%22%3A%22r%22%2C%22count%22%3A5%2C%22clusterMode%22%3Atrue%2C%22clusterConfig%22%3A%7B%22flowId%22%3A7%7D%7D%5D";
    let path = format!("cluster/server/modifyFlowRules?namespace=shop&data={rule}");
    assert_eq!(server.send_command(&path), Some((200, "success".into())));

    // Settings that a command cannot change are accepted only with their current values.
    let moved = server.send_command("cluster/server/modifyTransportConfig?port=1&idleSeconds=600");
    assert_eq!(moved.unwrap().0, 400);

    for (command, status) in [
        ("modifyTransportConfig?idleSeconds=600", 200),
        ("modifyTransportConfig?idleSeconds=5", 400),
        ("modifyNamespaceSet?data=%5B%22shop%22%2C%22new%22%5D", 200),
        ("modifyNamespaceSet?data=%5B%22new%22%5D", 400),
        ("modifyNamespaceSet?data=%7B%7D", 400),
        ("modifyNamespaceSet", 400),
    ] {
        let response = server.send_command(&format!("cluster/server/{command}"));
        assert_eq!(response.unwrap().0, status, "{command}");
    }
}

/// Checks that the application obeys the cluster rule of [`check_cluster_server_commands`].
fn check_cluster_limit(server: &TokenServer, guard: &Guard, rules: &str) {
    let cli = |arguments: &[&str]| server.cli(arguments);

    // The application's local share of the limit is zero, so every call that passes has a token.
    let shared = r#"{"flow": [{"resource": "r", "count": 0, "clusterMode": true, "clusterConfig": {"flowId": 7}}]}"#;
    fs::write(rules, shared).unwrap();
    assert_eq!(cli(&["guard", "rules", "put", "shop", rules]).0, 0);
    let shared = guard.resource("r");
    let call = || {
        let mut entry = Entry::default();
        loop {
            match shared.check(&Call::default(), &mut entry, diwan_app_guard::now_ns()) {
                Decision::Wait(wait) => std::thread::sleep(wait),
                decision => break decision,
            }
        }
    };

    eventually("the rule to arrive", || {
        matches!(call(), Decision::Refused(_))
    });

    let started = Instant::now();
    let mut passed = 0;
    while passed < 10 {
        assert!(
            started.elapsed() < wait_timeout(),
            "{passed} calls have passed"
        );
        passed += u32::from(call() == Decision::Pass);
        std::thread::sleep(Duration::from_millis(1));
    }
    // The limit allows five calls in any 850 ms, and a token is valid for 20 ms.
    assert!(started.elapsed() >= Duration::from_millis(800));

    // The status shows the resource, the flow ID and the limit.
    let (_, status, _) = cli(&["quota", "status"]);
    let row = status.lines().find(|row| row.starts_with("shop"));
    let row: Vec<&str> = row.unwrap_or_default().split_whitespace().collect();
    assert_eq!(row.get(2..5), Some(&["r", "7", "5.0"][..]), "{status}");
}
