//! The audit log covers the changes that any node of a cluster has received, and stores them
//! durably.

use std::time::Duration;
use std::{fs, thread};

use diwan_testkit::{eventually_value, free_host, raw_http_request};
use serde_json::{Value, json};

use super::node::LoginNode;
use crate::support::{
    compile_preload_library, disable_roles_except, node_builder, stable_leader_settings,
};

/// Returns the node and the two descriptions of each change in a response of `/audit`.
fn summarize_changes(log: &Value) -> Vec<Value> {
    let changes = log["changes"].as_array().unwrap().iter();
    let summarize = |change: &Value| json!([change["node"], change["action"]]);
    changes.map(summarize).collect()
}

#[test]
fn one_node_lists_the_changes_of_all_nodes_and_names_a_missing_one() {
    let root = tempfile::tempdir().unwrap();
    let hosts = [(); 3].map(|()| free_host());
    let peers = hosts.each_ref().map(|host| format!("{host}:8701"));
    let arguments = ["--peers", &peers.join(",")];
    let settings = stable_leader_settings();
    let spawn = |host: &String| LoginNode::spawn(root.path(), host, &settings, &arguments);
    let mut nodes = Vec::from(hosts.each_ref().map(spawn));
    nodes.iter().for_each(LoginNode::wait_for_ready);

    // A request is recorded whatever its outcome, so these need no leader.
    let mut expected = Vec::new();
    for (node, peer) in nodes.iter().zip(&peers) {
        node.server.http("POST /job/v1/jobs/daily/pause", "");
        expected.push(json!([peer, { "en": "Pause the job daily", "zh": "暂停任务 daily" }]));
    }

    let read_log =
        |node: &LoginNode, query: &str| node.server.get(&format!("/audit?object=daily{query}"));
    // On a loaded host, a node can miss the deadline. The response then has a warning.
    let log = eventually_value(|| read_log(&nodes[0], ""), |log| log["warnings"].is_null());
    assert_eq!(summarize_changes(&log), expected);
    assert_eq!(
        summarize_changes(&read_log(&nodes[1], "&local=true")),
        expected[1..2]
    );

    nodes.pop();
    let has_one_warning = |log: &Value| log["warnings"][1].is_null();
    let log = eventually_value(|| read_log(&nodes[0], ""), has_one_warning);
    assert_eq!(summarize_changes(&log), expected);
    assert!(
        log["warnings"][0].as_str().unwrap().contains(&peers[2]),
        "{log}"
    );
}

#[test]
fn the_admin_api_responds_only_after_the_entry_is_on_disk() {
    let root = tempfile::tempdir().unwrap();
    let library = compile_preload_library("hung_sync", root.path());
    let hang_file = root.path().join("hang");
    let node = node_builder()
        .args(disable_roles_except(&["config"]))
        .env("LD_PRELOAD", library.display())
        .env("HANG_FILE", hang_file.display())
        .start_on_host(&root.path().join("data"), &free_host());
    node.wait_for_ready();

    // A change of the log level writes nothing but its audit entry. The first one creates the file.
    node.wait_for_ok("PUT /log-level?filter=info", "");

    fs::write(&hang_file, "").unwrap();
    let admin = node.admin.clone();
    let change = thread::spawn(move || {
        let headers = format!("Host: {admin}\r\n");
        raw_http_request(&admin, "PUT /log-level?filter=warn", &headers, "")
    });
    eventually_value(
        || fs::read_to_string(node.data.join("audit/changes.jsonl")).unwrap(),
        |entries| entries.contains("filter=warn"),
    );

    // The pause gives an early response time to arrive. A slow host cannot fail the assertion.
    thread::sleep(Duration::from_millis(200));
    assert!(!change.is_finished(), "the node responded before the sync");

    fs::remove_file(&hang_file).unwrap();
    let (status, body) = change.join().unwrap().unwrap();
    assert_eq!(status, 200, "{body}");
}
