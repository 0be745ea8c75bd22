//! Tests of `diwan server` and `diwan raft` with real processes, sockets and signals.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use diwan_testkit::{
    Node, Signal, decode_output, eventually, eventually_value, free_address, lock_fixed_port,
    raw_http_request, send_signal, wait_for_leader,
};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

use crate::support::{core_roles_builder, diwan, start_node};

/// Returns the leader among `nodes`.
#[track_caller]
fn find_leader(nodes: &[Node]) -> &Node {
    &nodes[wait_for_leader(nodes, "system")]
}

/// Writes a register through `node`, which must be the leader.
fn put_register(node: &Node, key: &str, value: &str) {
    let (code, body) = node.http(&format!("PUT /meta/{key}"), value);
    assert!(
        code == 200 && body.contains("\"done\":true"),
        "{code} {body}"
    );
}

/// Starts a node without the roles whose default ports would conflict between nodes.
fn start_core_node(root: &Path, id: &str, extra: &[&str]) -> Node {
    let arguments = [extra, &["--no-registry", "--no-tx", "--no-saga"]].concat();
    core_roles_builder(root, &arguments)
        .stable_leader()
        .start_on_address(root, id)
}

#[test]
fn raft_commands_operate_a_three_node_cluster() {
    let root = tempfile::tempdir().unwrap();
    let ids: Vec<String> = (0..5).map(|_| free_address()).collect();
    let peers = ids[..3].join(",");
    let mut nodes: Vec<Node> = ids[..3]
        .iter()
        .map(|id| start_core_node(root.path(), id, &["--peers", &peers]))
        .collect();
    nodes.iter().for_each(Node::wait_for_groups);

    check_reads_status_and_leadership(&nodes);

    // Add two nodes. They join only the system group, so they would not become ready with other
    // roles.
    for id in &ids[3..] {
        nodes.push(start_core_node(
            root.path(),
            id,
            &["--join", "--no-config", "--no-job", "--no-metrics"],
        ));
    }
    check_adding_members(&nodes, &ids);

    check_direct_membership_changes(&nodes, &ids, &peers);
    nodes.truncate(3);
    nodes.iter().for_each(Node::wait_for_ready);

    check_http_routes_and_metrics(&nodes);
    check_shutdown_and_loss_of_majority(root.path(), nodes, &peers);
}

fn check_reads_status_and_leadership(nodes: &[Node]) {
    // Only the leader accepts writes. Every node serves reads.
    let first = find_leader(nodes).id.clone();
    let follower = nodes.iter().find(|node| node.id != first).unwrap();
    put_register(find_leader(nodes), "owner", "Ann");
    assert_eq!(follower.http("GET /meta/owner", ""), (200, "Ann".into()));
    assert_eq!(follower.http("GET /meta/nobody", "").0, 404);

    let (code, error) = follower.http("PUT /meta/owner", "Bob");
    assert!(
        code == 421 && error.contains(&first) && error.contains("not committed"),
        "{code} {error}"
    );

    // Show the group's status from one node and from all nodes.
    let admins: Vec<&str> = nodes.iter().map(|node| node.admin.as_str()).collect();
    let status = nodes[0].cli_ok(&["raft", "status", "--admin", &admins.join(",")]);
    assert!(status.contains(&format!("leader {first}")), "{status}");
    assert_eq!(status.matches("follower").count(), 2, "{status}");
    assert_eq!(status.matches("replicate").count(), 2, "{status}");
    let listed = follower.cli_ok(&["raft", "peers", "--alive"]);
    assert_eq!(listed.matches("yes").count(), 3, "{listed}");

    // Transfer the leadership.
    assert_eq!(
        nodes[0].cli_ok(&["raft", "transfer-leader", &follower.id]),
        format!("leader: {first} -> {}\n", follower.id)
    );
    assert!(
        nodes[0]
            .cli_ok(&["raft", "transfer-leader", &follower.id])
            .contains("is already the leader")
    );
    assert!(nodes[0].cli_ok(&["raft", "transfer-leader"]).contains("->"));

    assert!(
        nodes[0]
            .cli_ok(&["raft", "snapshot"])
            .contains("took a snapshot of group system")
    );
    let (_, body) = find_leader(nodes).http("GET /raft/system", "");
    assert!(body.contains("\"taken\":1"), "{body}");
}

/// Adds the fourth node as a voter, and the fifth as a learner that is promoted later.
fn check_adding_members(nodes: &[Node], ids: &[String]) {
    let (code, error) = nodes[3].http("GET /readyz", "");
    assert!(
        code == 503 && error.contains("not a member yet"),
        "{code} {error}"
    );

    let added = nodes[0].cli_ok(&["raft", "add-peer", &ids[3]]);
    assert!(added.contains(&format!("{}  added", ids[3])), "{added}");
    nodes[3].wait_for_ready();

    nodes[0].cli_ok(&["raft", "learners", "add", &ids[4]]);
    nodes[4].wait_for_ready();
    assert_eq!(nodes[4].http("GET /meta/owner", ""), (200, "Ann".into()));
    assert_eq!(
        nodes[0].cli_ok(&["raft", "learners", "list"]),
        format!("LEARNER\n{}\n", ids[4])
    );

    assert!(
        nodes[0]
            .cli_ok(&["raft", "learners", "remove", &ids[4]])
            .contains("removed")
    );
    assert!(
        nodes[0]
            .cli_ok(&["raft", "learners", "reset", &ids[4]])
            .contains("added")
    );

    let promoted = nodes[0].cli_ok(&["raft", "learners", "promote", &ids[4]]);
    assert!(
        promoted.contains(&format!("{}  added", ids[4])),
        "{promoted}"
    );
    assert!(
        nodes[0]
            .cli_ok(&["raft", "learners", "list"])
            .contains("no learners")
    );
}

/// Contacts the members directly, as with JRaft. Removes the leader, and then changes the remaining
/// members to `peers` in one step.
fn check_direct_membership_changes(nodes: &[Node], ids: &[String], peers: &str) {
    let leaving = find_leader(nodes).id.clone();
    let members: Vec<&str> = ids
        .iter()
        .map(String::as_str)
        .filter(|id| *id != leaving)
        .collect();
    let removed = nodes[0].cli_ok(&[
        "raft",
        "remove-peer",
        &leaving,
        "--addr",
        &members.join(","),
    ]);
    assert!(
        removed.contains(&format!("{leaving}  removed")),
        "{removed}"
    );

    let changed = nodes[0].cli_ok(&["raft", "change-peers", peers, "--peers", &members.join(",")]);
    assert!(changed.contains("removed"), "{changed}");
}

fn check_http_routes_and_metrics(nodes: &[Node]) {
    // Change the members over HTTP.
    let leader_node = find_leader(nodes);
    let other = nodes.iter().find(|node| node.id != leader_node.id).unwrap();
    let (code, body) = leader_node.http(
        &format!("POST /raft/system/remove-peer?peer={}", other.id),
        "",
    );
    assert!(code == 200 && body.contains("\"before\""), "{code} {body}");
    let (code, body) =
        leader_node.http(&format!("POST /raft/system/add-peer?peer={}", other.id), "");
    assert!(code == 200 && body.contains(&other.id), "{code} {body}");
    assert_eq!(
        leader_node.http("POST /raft/system/snapshot", ""),
        (200, r#"{"done":true}"#.into())
    );

    let (code, body) = leader_node.http("GET /raft/system/peers?alive=true", "");
    assert!(
        code == 200 && body.contains("\"learners\":[]"),
        "{code} {body}"
    );
    let (code, body) = other.http("POST /raft/system/transfer-leader", "");
    assert!(
        code == 421 && body.contains(&leader_node.id),
        "{code} {body}"
    );

    for (request, code) in [
        ("POST /raft/system/add-peer", 400),
        ("POST /raft/system/explode", 400),
        ("POST /raft/system/reset-peers?peers=127.0.0.1:1", 400),
        ("POST /raft/nothing/snapshot", 404),
        ("GET /raft/nothing", 404),
    ] {
        assert_eq!(leader_node.http(request, "").0, code, "{request}");
    }

    // Requests from a web page are rejected, whether they have a foreign origin or a foreign host.
    let foreign = format!(
        "Host: {}\r\nOrigin: http://example.com\r\n",
        leader_node.admin
    );
    assert_eq!(
        raw_http_request(
            &leader_node.admin,
            "POST /raft/system/snapshot",
            &foreign,
            ""
        )
        .unwrap()
        .0,
        403
    );
    assert_eq!(
        raw_http_request(&leader_node.admin, "GET /raft", "Host: example.com\r\n", "")
            .unwrap()
            .0,
        403
    );

    // Check the metrics.
    let (_, metrics) = leader_node.http("GET /metrics", "");
    for line in [
        "diwan_raft_role{group=\"system\",role=\"leader\"} 1\n",
        &format!(
            "diwan_raft_peer_lag_entries{{group=\"system\",peer=\"{}\"}} ",
            other.id
        ),
        "diwan_wal_sync_seconds_count ",
        "diwan_wal_segments 1\n",
        "diwan_node_malformed_total 0\n",
        "diwan_net_connections ",
    ] {
        assert!(metrics.contains(line), "{line} is missing in\n{metrics}");
    }
}

fn check_shutdown_and_loss_of_majority(root: &Path, mut nodes: Vec<Node>, peers: &str) {
    // A leader transfers its leadership when it shuts down, and rejoins the same cluster.
    let index = nodes
        .iter()
        .position(|node| node.id == find_leader(&nodes).id)
        .unwrap();
    let stopped = nodes.remove(index);
    let id = stopped.id.clone();
    let (code, logged) = stopped.stop_with(Signal::TERM);
    assert_eq!(code, Some(0), "{logged}");
    assert!(
        logged.contains("shutting down: transferring leadership") && logged.contains("stopped"),
        "{logged}"
    );

    let successor = find_leader(&nodes);
    assert_eq!(successor.http("PUT /meta/owner", "Cid").0, 200);
    let rejoined = start_core_node(root, &id, &["--peers", peers]);
    rejoined.wait_for_ready();
    assert_eq!(rejoined.http("GET /meta/owner", ""), (200, "Cid".into()));

    // After the permanent loss of the majority, `reset-peers` lets the survivor continue alone.
    drop(nodes);
    let (code, _, error) = rejoined.cli(&["raft", "reset-peers", &id, "--at", &id]);
    assert!(
        code == 1 && error.contains("--accept-loss"),
        "{code} {error}"
    );
    rejoined.cli_ok(&["raft", "reset-peers", &id, "--at", &id, "--accept-loss"]);
    rejoined.wait_for_text("GET /raft/system", "\"leading\":true");
    assert_eq!(rejoined.http("GET /meta/owner", ""), (200, "Cid".into()));
}

#[test]
fn single_node_keeps_acknowledged_writes_and_stops_on_ctrl_c() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let config = root.path().join("diwan.toml");
    fs::write(&config, "[log]\nformat = 'json'\n").unwrap();
    let with = ["--config", config.to_str().unwrap()];
    let node = start_core_node(root.path(), &id, &with);
    node.wait_for_ready();
    assert_eq!(node.http("PUT /meta/owner", "Ann").0, 200);

    let (code, _) = node.stop_with(Signal::KILL);
    assert_eq!(code, None);
    let node = start_core_node(root.path(), &id, &with);
    node.wait_for_ready();
    assert_eq!(node.http("GET /meta/owner", ""), (200, "Ann".into()));

    let (code, logged) = node.stop_with(Signal::INT);
    assert_eq!(code, Some(0), "{logged}");
    for line in logged.lines() {
        assert!(line.starts_with('{') && line.ends_with('}'), "{line}");
    }
}

#[test]
fn nodes_with_a_token_and_tls_reject_unauthenticated_clients() {
    let root = tempfile::tempdir().unwrap();
    let write = |name: &str, content: String| {
        let path = root.path().join(name);
        fs::write(&path, content).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        path.display().to_string()
    };

    // Create a certificate authority, and one certificate that all nodes share.
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = write("ca.pem", params.self_signed(&key).unwrap().pem());
    let issuer = Issuer::new(params, key);

    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(vec!["127.0.0.1".into()])
        .unwrap()
        .signed_by(&key, &issuer)
        .unwrap();
    let certificate = write("node.pem", certificate.pem());
    let key = write("node.key", key.serialize_pem());

    let tls = format!("[tls]\ncertificate = {certificate:?}\nkey = {key:?}\nca = {ca:?}\n");
    let token = write("token", "0123456789abcdef0123456789abcdef\n".into());
    let other = write("other", "0123456789abcdef0123456789abcdeX\n".into());
    let settings_with = |token| format!("{tls}[cluster]\ntoken_file = {token:?}\n");
    let config = write("diwan.toml", settings_with(token));
    let wrong_token = write("wrong.toml", settings_with(other));
    let without_token = write("without.toml", tls.clone());

    let ids: Vec<String> = (0..3).map(|_| free_address()).collect();
    let arguments = ["--peers", &ids.join(","), "--config", &config];
    let nodes: Vec<Node> = ids
        .iter()
        .map(|id| start_core_node(root.path(), id, &arguments))
        .collect();
    nodes.iter().for_each(Node::wait_for_ready);
    assert_eq!(find_leader(&nodes).http("PUT /meta/owner", "Ann").0, 200);
    // The admin API on loopback needs neither TLS nor the token. Direct requests to members need
    // both.
    assert!(nodes[0].cli_ok(&["raft", "status"]).contains("leader"));
    let listed = nodes[0].cli_ok(&["raft", "peers", "--config", &config]);
    assert_eq!(listed.matches("voter").count(), 2, "{listed}");
    let members = nodes[0].cli_ok(&["raft", "peers", "--json", "--config", &config]);
    let members: serde_json::Value = serde_json::from_str(&members).unwrap();
    assert_eq!(members["members"][0]["alive"], true, "{members}");

    // A missing token and a wrong one are rejected and counted.
    let has_rejected_a_client = |node: &Node| {
        let (_, metrics) = node.http("GET /metrics", "");
        !metrics.contains("diwan_node_untokened_total 0\n")
    };
    assert!(!nodes.iter().any(has_rejected_a_client));
    for (config, expected) in [
        (
            &without_token,
            "has not authenticated with the cluster token",
        ),
        (&wrong_token, "the cluster tokens differ"),
    ] {
        let (code, _, error) = nodes[0].cli(&["raft", "peers", "--config", config]);
        assert!(code == 1 && error.contains(expected), "{code} {error}");
    }
    assert!(nodes.iter().all(has_rejected_a_client));

    // The command also fails without TLS, and names a settings file that it cannot parse.
    let plain = nodes[0].cli(&["raft", "peers"]);
    assert_eq!(plain.0, 1, "{plain:?}");
    let (code, _, error) = nodes[0].cli(&["raft", "peers", "--config", &key]);
    assert!(code == 1 && error.contains("node.key: "), "{code} {error}");
}

#[test]
fn invalid_raft_commands_are_explained() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let node = start_core_node(root.path(), &id, &[]);
    node.wait_for_ready();

    let unreachable = free_address();
    // Exit code 1 is a failed request, and 2 is a usage error.
    for (arguments, code, expected) in [
        (
            &["peers", "--group", "nothing"][..],
            1,
            "group nothing does not exist on this node",
        ),
        (&["peers", "--addr", &unreachable], 1, "not connected"),
        (
            &["status", "--group", "nothing"],
            1,
            "group nothing does not exist on this node",
        ),
        (
            &["learners", "promote", "127.0.0.1:9"],
            1,
            "127.0.0.1:9 is not a learner of system; learners: none",
        ),
        (&["remove-peer", &id], 1, "no voter"),
        (
            &["transfer-leader", "127.0.0.1:9"],
            1,
            "only a voter can become the leader",
        ),
        (
            &["add-peer", "nonsense"],
            2,
            "invalid peer ID `nonsense`: expected ip:port",
        ),
        (&["change-peers"], 2, "PEER"),
    ] {
        let (actual_code, _, error) = node.cli(&[&["raft"], arguments].concat());
        assert!(
            actual_code == code && error.contains(expected),
            "{arguments:?}: {actual_code} {error}"
        );
    }

    let output = diwan()
        .args(["raft", "status", "--admin", &unreachable])
        .output()
        .unwrap();
    let (code, _, error) = decode_output(output);
    assert!(
        code == 1 && error.contains("Connection refused"),
        "{code} {error}"
    );
}

#[test]
fn locked_or_foreign_data_directory_is_rejected() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let other = free_address();
    let data = root.path().join(&id);
    let try_start = |id: &str, data: &Path| {
        let output = diwan()
            .args([
                "server",
                "--no-registry",
                "--no-tx",
                "--no-saga",
                "--node",
                id,
                "--admin",
                "127.0.0.1:0",
                "--data",
            ])
            .arg(data)
            .output();
        let (code, _, err) = decode_output(output.unwrap());
        (code, err)
    };

    let assert_start_fails = |id: &str, data: &Path, code: i32, expected: &str| {
        let (actual_code, error) = try_start(id, data);
        assert!(
            actual_code == code && error.contains(expected),
            "{code} {expected}: {actual_code} {error}"
        );
    };

    // Each kind of failure has its own exit code.
    let node = start_core_node(root.path(), &id, &[]);
    node.wait_for_ready();
    assert_start_fails(&id, &data, 3, "is used by another process");
    // If the port is in use, the node exits before it touches the data directory.
    assert_start_fails(&id, &root.path().join("another"), 8, "in use");
    drop(node);
    assert_start_fails(
        &other,
        &data,
        4,
        &format!("belongs to node {id}, not to {other}"),
    );

    // The directory has the layout of an unknown release.
    let identity = fs::read_to_string(data.join("node")).unwrap();
    fs::write(data.join("node"), "diwan 99\n").unwrap();
    assert_start_fails(&id, &data, 5, "has layout diwan 99");
    fs::write(data.join("node"), &identity).unwrap();

    // A directory with other files is left untouched.
    let foreign = root.path().join("foreign");
    fs::create_dir(&foreign).unwrap();
    fs::write(foreign.join("letter.txt"), "Dear").unwrap();
    assert_start_fails(&id, &foreign, 6, "is not a data directory");
    assert_eq!(fs::read_dir(&foreign).unwrap().count(), 1);

    // A missing log must not be mistaken for a new node.
    let set_aside = root.path().join("set aside");
    fs::rename(data.join("wal"), &set_aside).unwrap();
    assert_start_fails(&id, &data, 6, "its write-ahead log is missing");
    fs::rename(&set_aside, data.join("wal")).unwrap();
    let node = start_core_node(root.path(), &id, &[]);
    node.wait_for_ready();
}

#[test]
fn invalid_configuration_is_rejected() {
    let root = tempfile::tempdir().unwrap();
    let config = root.path().join("diwan.toml");
    for (text, expected) in [
        (
            "node = '127.0.0.1:8701'\n[raft]\nelection_timout_ms = 400\n",
            "diwan.toml: line 3: unknown key `raft.election_timout_ms`; did you mean `raft.election_timeout_ms`?",
        ),
        ("[raft]\nelection_timeout_ms = 'long'\n", "line 2"),
        (
            "node = '127.0.0.1:8701'\ndata = 'd'\npeers = ['127.0.0.1:8702']\n",
            "start it with --join",
        ),
        (
            "node = '127.0.0.1:8701'\ndata = 'd'\nlog.level = '=='\n",
            "log.level",
        ),
    ] {
        fs::write(&config, text).unwrap();
        let output = diwan()
            .current_dir(root.path())
            .args([
                "server",
                "--no-registry",
                "--no-tx",
                "--no-saga",
                "--config",
                "diwan.toml",
            ])
            .output();
        let (code, _, error) = decode_output(output.unwrap());
        assert!(
            code == 2 && error.contains(expected),
            "{text}: {code} {error}"
        );
        assert!(!root.path().join("d").exists(), "{text}");
    }
}

#[test]
fn corrupt_data_is_rejected_and_the_file_is_named() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let data = root.path().join(&id);
    let config = root.path().join("diwan.toml");
    fs::write(&config, "[raft]\nsnapshot_keep_entries = 0\n").unwrap();
    let node = start_core_node(root.path(), &id, &["--config", config.to_str().unwrap()]);
    node.wait_for_ready();
    for number in 0..3 {
        assert_eq!(node.http(&format!("PUT /meta/{number}"), "x").0, 200);
    }
    assert_eq!(node.http("POST /raft/system/snapshot", "").0, 200);
    assert_eq!(node.http("PUT /meta/last", "x").0, 200);
    assert_eq!(node.stop_with(Signal::TERM).0, Some(0));

    // Flipping the same bit again repairs the file.
    let flip = |path: &Path, offset: usize| {
        let mut bytes = fs::read(path).unwrap();
        bytes[offset] ^= 1;
        fs::write(path, bytes).unwrap();
    };

    let assert_start_fails = |expected: &str| {
        let output = diwan()
            .args([
                "server",
                "--no-registry",
                "--no-tx",
                "--no-saga",
                "--node",
                &id,
                "--admin",
                "127.0.0.1:0",
                "--data",
            ])
            .arg(&data)
            .output();
        let (code, _, error) = decode_output(output.unwrap());
        assert!(
            code == 7 && error.contains(expected),
            "{expected}: {code} {error}"
        );
    };

    let only_entry = |directory: &Path| {
        let mut entries = fs::read_dir(directory).unwrap();
        entries.next().unwrap().unwrap().path()
    };

    // Corrupt the snapshot.
    let snapshots = data.join("groups/system");
    let snapshot = only_entry(&snapshots).join("data");
    flip(&snapshot, 3);
    assert_start_fails("data has checksum");
    flip(&snapshot, 3);

    // The log starts after the snapshot, so the node cannot start without the snapshot.
    let set_aside = root.path().join("set aside");
    fs::rename(&snapshots, &set_aside).unwrap();
    assert_start_fails("group system");
    fs::rename(&set_aside, &snapshots).unwrap();

    // Corrupt the write-ahead log.
    let segment = data.join("wal/00000001.segment");
    flip(&segment, 8200);
    assert_start_fails("00000001.segment");
    flip(&segment, 8200);

    let node = start_core_node(root.path(), &id, &[]);
    node.wait_for_ready();
    assert_eq!(node.http("GET /meta/last", ""), (200, "x".into()));
}

#[test]
fn node_keeps_running_after_its_stderr_is_closed() {
    let root = tempfile::tempdir().unwrap();
    let node = free_address();
    let admin = free_address();
    let mut child = diwan()
        .current_dir(root.path())
        .args(["server", "--node", &node, "--admin", &admin])
        .args([
            "--no-registry",
            "--no-tx",
            "--no-saga",
            "--no-quota",
            "--no-mq",
            "--no-observe",
        ])
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();

    let mut log = BufReader::new(child.stderr.take().unwrap());
    log.read_line(&mut String::new()).unwrap();
    drop(log);

    let ready = || raw_http_request(&admin, "GET /readyz", &format!("Host: {admin}\r\n"), "");
    eventually_value(ready, |response| matches!(response, Some((200, _))));
    // The node logs its shutdown although its output has no reader.
    send_signal(child.id(), Signal::TERM);
    assert_eq!(child.wait().unwrap().code(), Some(0));
    assert!(root.path().join("diwan-data/node").exists());
}

#[test]
fn command_succeeds_when_its_stdout_is_closed() {
    let mut child = diwan()
        .args(["completions", "bash"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    drop(child.stdout.take());
    let (code, _, stderr) = decode_output(child.wait_with_output().unwrap());
    assert_eq!((code, &*stderr), (0, ""));
}

#[test]
fn used_default_port_disables_the_role_but_explicit_port_fails_startup() {
    let root = tempfile::tempdir().unwrap();
    let _port_lock = lock_fixed_port(8091);
    // The bind may fail, but then the port is in use anyway.
    let _other = TcpListener::bind("127.0.0.1:8091");

    let node = start_node(
        root.path(),
        &free_address(),
        &["--no-registry", "--no-saga"],
    );
    node.wait_for_ready();
    let (code, log) = node.stop_with(Signal::TERM);
    assert!(code == Some(0) && log.contains("tx.listen"), "{log}");

    let config = root.path().join("diwan.toml");
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let used_address = other.local_addr().unwrap();
    fs::write(&config, format!("[tx]\nlisten = '{used_address}'\n")).unwrap();
    let output = diwan()
        .args([
            "server",
            "--node",
            &free_address(),
            "--admin",
            &free_address(),
        ])
        .args(["--no-registry", "--no-saga", "--data"])
        .arg(root.path().join("other"))
        .arg("--config")
        .arg(&config)
        .output();
    let (code, _, error) = decode_output(output.unwrap());
    assert!(code == 8 && error.contains("tx.listen"), "{code} {error}");
}

#[test]
fn node_is_ready_although_other_members_lack_some_of_its_roles() {
    let root = tempfile::tempdir().unwrap();
    let ids: Vec<String> = (0..3).map(|_| free_address()).collect();
    let peers = ids.join(",");
    let older = ["--peers", &peers, "--no-config", "--no-job", "--no-quota"];
    let _others: Vec<Node> = ids[1..]
        .iter()
        .map(|id| start_core_node(root.path(), id, &older))
        .collect();
    start_core_node(root.path(), &ids[0], &["--peers", &peers]).wait_for_ready();
}

#[test]
fn a_new_single_node_is_ready_only_with_the_commands_of_its_release() {
    for _ in 0..5 {
        let root = tempfile::tempdir().unwrap();
        let node = start_core_node(root.path(), &free_address(), &[]);
        node.wait_for_ready();

        for name in node.get("/raft")["groups"].as_array().unwrap() {
            let group = node.get(&format!("/raft/{}", name.as_str().unwrap()));
            assert_eq!(group["version"], group["program_version"], "{name}");
        }
    }
}

#[test]
fn a_clean_start_and_restart_have_no_warning() {
    let root = tempfile::tempdir().unwrap();
    let config = root.path().join("diwan.toml");
    let [
        listen,
        session,
        meta,
        tx,
        console,
        saga,
        nacos,
        apollo,
        metrics,
    ] = std::array::from_fn(|_| free_address());

    let text = format!(
        "[registry]\nlisten = '{listen}'\nsession_http = '{session}'\nmeta_http = '{meta}'\n\
         [metrics]\nlisten = '{metrics}'\n\
         [tx]\nlisten = '{tx}'\nhttp = '{console}'\n[saga]\nlisten = '{saga}'\n\
         [config]\nnacos = '{nacos}'\napollo = '{apollo}'\n\
         [job]\nlisten = '{apollo}'\n"
    );
    fs::write(&config, text).unwrap();

    let id = free_address();
    for _ in 0..2 {
        let node = start_node(root.path(), &id, &["--config", config.to_str().unwrap()]);
        node.wait_for_ready();
        // The registry is the last role to start.
        eventually("the registry to respond", || {
            raw_http_request(&session, "GET /health/check", "", "")
        });
        let (code, log) = node.stop_with(Signal::TERM);
        assert!(code == Some(0) && !log.contains("WARN"), "{log}");
        // This period without a leader must not be reported as clock skew.
        std::thread::sleep(Duration::from_millis(1_200));
    }
}
