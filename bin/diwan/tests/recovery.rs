//! Two of three nodes lose their disks and bootstrap a second cluster.

use std::fs;
use std::path::Path;

use diwan_testkit::Node;

use crate::cluster::{ITEM, put_config, start_three_nodes};
use crate::support::start_on_host_at;

fn cluster_id(node: &Node) -> String {
    let group = node.wait_for_json("/raft/system", |group| !group["cluster_id"].is_null());
    group["cluster_id"].as_str().unwrap().to_owned()
}

/// Returns the intact node, which has the value `old`, and the two that have the value `new`.
fn start_conflicting_clusters(root: &Path) -> [Node; 3] {
    let (mut nodes, start) = start_three_nodes(root);
    put_config(&nodes[0], "old");
    nodes[0].wait_for_upgrade();
    nodes[0].wait_for_text(&format!("GET {ITEM}"), "old");
    let old_id = cluster_id(&nodes[0]);
    assert!(nodes.iter().all(|node| cluster_id(node) == old_id));

    nodes.iter_mut().for_each(Node::kill);
    for node in &mut nodes[1..] {
        fs::remove_dir_all(&node.data).unwrap();
        *node = start(&node.data, &node.host);
    }

    nodes[1..].iter().for_each(Node::wait_for_roles);
    assert!(nodes[1].log().contains("raft.begin_with_all"));
    put_config(&nodes[1], "new");
    let new_id = cluster_id(&nodes[1]);
    assert_ne!(new_id, old_id);

    nodes[0] = start(&nodes[0].data, &nodes[0].host);
    for node in &nodes {
        node.wait_for_text("GET /readyz", "two clusters are in conflict");
    }
    let status = nodes[0].cli_ok(&["cluster", "status"]);
    for part in ["Stopped", &old_id, &new_id, "cluster recover --accept-loss"] {
        assert!(status.contains(part), "{part}: {status}");
    }
    nodes
}

/// Resolves the conflict in favour of `kept`, the way `diwan cluster status` describes.
fn resolve_conflict(kept: &Node, left_out: &mut [Node], expected: &str) {
    assert_eq!(kept.cli(&["cluster", "recover"]).0, 2);
    let output = kept.cli_ok(&["cluster", "recover", "--accept-loss"]);
    kept.wait_for_roles();
    kept.wait_for_text(&format!("GET {ITEM}"), expected);

    for node in left_out {
        assert!(output.contains(&node.id), "{output}");
        assert_ne!(
            node.try_request("GET /readyz", "").map(|(code, _)| code),
            Some(200)
        );

        node.kill();
        fs::remove_dir_all(&node.data).unwrap();
        *node = start_on_host_at(&node.data, &node.host, &["--join"]);
        node.wait_for_ok("GET /livez", "");
        kept.cli_ok(&["cluster", "add", &node.id]);
        node.wait_for_roles();
        node.wait_for_text(&format!("GET {ITEM}"), expected);
        assert_eq!(cluster_id(node), cluster_id(kept));
    }

    let again = kept.cli_ok(&["cluster", "recover", "--accept-loss"]);
    assert!(!again.contains(" changed"), "{again}");
}

#[test]
fn the_intact_node_keeps_its_data_and_marks_it_as_restored() {
    let root = tempfile::tempdir().unwrap();
    let [intact, younger @ ..] = &mut start_conflicting_clusters(root.path());
    resolve_conflict(intact, younger, "old");
    // The marker raises revisions above every one that the lost entries may have used.
    let revision = &intact.get(ITEM)["revision"];
    assert!(revision.as_u64() > Some(1_700_000_000_000), "{revision}");
}

#[test]
fn the_younger_cluster_stays_stopped_until_an_operator_keeps_it() {
    let root = tempfile::tempdir().unwrap();
    let [mut intact, mut first, mut second] = start_conflicting_clusters(root.path());
    for node in [&first, &second] {
        node.wait_for_text(
            "GET /metrics",
            "diwan_raft_cluster_conflict{group=\"config\"} 1",
        );
    }

    intact.kill();
    for node in [&mut first, &mut second] {
        node.stop();
        *node = start_on_host_at(&node.data, &node.host, &[]);
        node.wait_for_text("GET /readyz", "two clusters are in conflict");
    }
    let (code, body) = first
        .try_request(&format!("PUT {ITEM}"), r#"{"content":"lost"}"#)
        .unwrap();
    assert_ne!(code, 200, "{body}");

    intact = start_on_host_at(&intact.data, &intact.host, &[]);
    intact.wait_for_ok("GET /livez", "");
    resolve_conflict(&first, &mut [intact], "new");
    second.wait_for_roles();
}
