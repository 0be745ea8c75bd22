//! Large frames on the node port from a host that does not have the cluster token.

use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;

use diwan_testkit::{Cluster, wait_for_leader};

use super::connect_to_port;
use crate::support::{disable_roles_except, node_builder};

#[test]
#[ignore = "loads the node for a long time"]
fn slow_frames_without_the_token_do_not_delay_a_large_write() {
    let root = tempfile::tempdir().unwrap();
    let token = root.path().join("token");
    std::fs::write(&token, "the secret of these three nodes, and no others").unwrap();
    std::fs::set_permissions(&token, std::fs::Permissions::from_mode(0o600)).unwrap();

    let cluster = Cluster::start(root.path(), 3, |_| {
        let builder = node_builder()
            .stable_leader()
            .env("DIWAN__CLUSTER__TOKEN_FILE", token.display());
        builder.args(disable_roles_except(&["config"]))
    });
    let leader = &cluster[wait_for_leader(&cluster, "config")];
    leader.wait_for_ok("PUT /config/v1/items/public/g/small", r#"{"content":"x"}"#);

    // Together, these two frames would reserve the whole share of the large requests.
    let mut sockets = Vec::new();
    for node in cluster.iter() {
        node.wait_for_ready();
        for length in [60u32 << 20, (16 << 20) - 4_096] {
            let head = [1, 1, 0, 1, 1, 0, 0, 0, 1, 1, 0, 0, 0x7f, 0, 0, 0, 0, 0];
            let mut socket = connect_to_port(node, 8701);
            let start = [&head[..], &length.to_be_bytes(), &[0; 50_000]].concat();
            socket.write_all(&start).unwrap();
            sockets.push(socket);
        }

        let metrics = node.wait_for_text("GET /metrics", "diwan_node_untokened_total 2\n");
        assert!(metrics.contains("diwan_request_memory_bytes{budget=\"peer\"} 0\n"));
    }

    let large = format!(r#"{{"content":"{}"}}"#, "x".repeat(500_000));
    let (status, body) = leader.http("PUT /config/v1/items/public/g/large", &large);
    assert_eq!(status, 200, "{body:.200}");
}
