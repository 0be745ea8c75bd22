//! Tests of a cluster with the default election timeout, whose syncs take 300 ms.

use diwan_testkit::{Cluster, Node, free_host, wait_for_leader};

use crate::cluster::put_config;
use crate::support::{compile_preload_library, node_builder};

fn config_term(node: &Node) -> u64 {
    node.get("/raft/config")["term"].as_u64().unwrap()
}

#[test]
#[ignore = "needs the machine to itself for a minute"]
fn a_cluster_on_slow_disks_elects_keeps_a_leader_and_adds_a_member() {
    let root = tempfile::tempdir().unwrap();
    let library = compile_preload_library("slow_sync", root.path());
    let slow_node = || node_builder().env("LD_PRELOAD", library.display());

    let mut cluster = Cluster::start(root.path(), 3, |_| slow_node());
    cluster.wait_for_roles();
    let leader = wait_for_leader(&cluster, "config");
    let term = config_term(&cluster[leader]);

    for value in 0..10 {
        put_config(&cluster[value % 3], &value.to_string());
    }
    assert_eq!(config_term(&cluster[leader]), term);

    let new_member = slow_node()
        .args(["--join"])
        .start_on_host(&root.path().join("new"), &free_host());
    new_member.wait_for_ok("GET /livez", "");
    cluster[0].cli_ok(&["cluster", "add", &new_member.id]);
    new_member.wait_for_roles();

    // The remaining members are a majority only with the new one.
    cluster[leader].kill();
    put_config(&new_member, "after the failover");
}
