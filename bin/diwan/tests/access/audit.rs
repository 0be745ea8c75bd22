//! The audit log covers the changes that any node of a cluster has received.

use diwan_testkit::{eventually_value, free_host};
use serde_json::{Value, json};

use super::node::LoginNode;
use crate::support::stable_leader_settings;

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
    assert_eq!(summarize_changes(&log), expected[..2]);
    assert!(
        log["warnings"][0].as_str().unwrap().contains(&peers[2]),
        "{log}"
    );
}
