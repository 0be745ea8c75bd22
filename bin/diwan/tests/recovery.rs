//! Two of three nodes lose their disks and bootstrap a second cluster.

use std::fs;
use std::path::Path;

use crate::cluster::{ITEM, three};
use crate::whole_node::Server;

fn put(node: &Server, content: &str) {
    let body = format!(r#"{{"content":"{content}"}}"#);
    node.until(&format!("PUT {ITEM}"), &body);
}

fn cluster_id(node: &Server) -> String {
    let group = node.until_json("/raft/system", |group| !group["cluster_id"].is_null());
    group["cluster_id"].as_str().unwrap().to_owned()
}

/// Returns the intact node, which has the value `old`, and the two that have the value `new`.
fn two_clusters(root: &Path) -> [Server; 3] {
    let (mut nodes, start) = three(root);
    put(&nodes[0], "old");
    nodes[0].until_upgraded();
    nodes[0].until_says(&format!("GET {ITEM}"), "old");
    let old_id = cluster_id(&nodes[0]);
    assert!(nodes.iter().all(|node| cluster_id(node) == old_id));
    nodes.iter_mut().for_each(Server::kill);
    for node in &mut nodes[1..] {
        fs::remove_dir_all(&node.data).unwrap();
        *node = start(&node.data, &node.host);
    }
    nodes[1..].iter().for_each(Server::until_ready);
    assert!(nodes[1].logged().contains("raft.begin_with_all"));
    put(&nodes[1], "new");
    let new_id = cluster_id(&nodes[1]);
    assert_ne!(new_id, old_id);

    nodes[0] = start(&nodes[0].data, &nodes[0].host);
    for node in &nodes {
        node.until_says("GET /readyz", "two clusters are in conflict");
    }
    let status = nodes[0].done(&["cluster", "status"]);
    for part in ["Stopped", &old_id, &new_id, "cluster recover --accept-loss"] {
        assert!(status.contains(part), "{part}: {status}");
    }
    nodes
}

/// Resolves the conflict in favour of `kept`, the way `diwan cluster status` describes.
fn recover(kept: &Server, left_out: &mut [Server], expected: &str) {
    assert_eq!(kept.diwan(&["cluster", "recover"]).0, 2);
    let output = kept.done(&["cluster", "recover", "--accept-loss"]);
    kept.until_ready();
    kept.until_says(&format!("GET {ITEM}"), expected);
    for node in left_out {
        assert!(output.contains(&node.name()), "{output}");
        assert_ne!(node.ask("GET /readyz", "").map(|(code, _)| code), Some(200));
        node.kill();
        fs::remove_dir_all(&node.data).unwrap();
        *node = Server::start_at(&node.data, &node.host, &["--join"]);
        node.until("GET /livez", "");
        kept.done(&["cluster", "add", &node.name()]);
        node.until_ready();
        node.until_says(&format!("GET {ITEM}"), expected);
        assert_eq!(cluster_id(node), cluster_id(kept));
    }
    let again = kept.done(&["cluster", "recover", "--accept-loss"]);
    assert!(!again.contains(" changed"), "{again}");
}

#[test]
fn the_intact_node_keeps_its_data_and_marks_it_as_restored() {
    let root = tempfile::tempdir().unwrap();
    let [intact, younger @ ..] = &mut two_clusters(root.path());
    recover(intact, younger, "old");
    // The marker raises revisions above every one that the lost entries may have used.
    let revision = &intact.get(ITEM)["revision"];
    assert!(revision.as_u64() > Some(1_700_000_000_000), "{revision}");
}

#[test]
fn the_younger_cluster_stays_stopped_until_an_operator_keeps_it() {
    let root = tempfile::tempdir().unwrap();
    let [mut intact, mut first, mut second] = two_clusters(root.path());
    for node in [&first, &second] {
        node.until_says(
            "GET /metrics",
            "diwan_raft_cluster_conflict{group=\"config\"} 1",
        );
    }
    intact.kill();
    for node in [&mut first, &mut second] {
        node.stop();
        *node = Server::start_at(&node.data, &node.host, &[]);
        node.until_says("GET /readyz", "two clusters are in conflict");
    }
    let (code, body) = first
        .ask(&format!("PUT {ITEM}"), r#"{"content":"lost"}"#)
        .unwrap();
    assert_ne!(code, 200, "{body}");
    intact = Server::start_at(&intact.data, &intact.host, &[]);
    intact.until("GET /livez", "");
    recover(&first, &mut [intact], "new");
    second.until_ready();
}
