//! The cluster's status reports hung disks, different settings and incomplete members, and routes
//! stay the same when the members change.

use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::{fs, io};

use diwan_testkit::{
    Cluster, Node, NodeBuilder, eventually, eventually_value, free_host, wait_for_leader,
};
use diwan_wire_rocketmq::Route;
use diwan_wire_rocketmq::codes::request::GET_ROUTEINFO_BY_TOPIC;

use crate::support::remoting::Client;
use crate::support::{compile_preload_library, node_builder};

pub fn queue_node() -> NodeBuilder {
    let other_roles = "registry tx saga config job quota observe metrics db".split(' ');
    node_builder()
        .stable_leader()
        .args(other_roles.map(|role| format!("--no-{role}")))
        .env("DIWAN__MQ__OPEN", true)
}

fn start_live_node(builder: NodeBuilder, root: &Path) -> Node {
    let host = free_host();
    let node = builder.start_on_host(&root.join(&host), &host);
    node.wait_for_ok("GET /livez", "");
    node
}

#[test]
fn a_hung_disk_counts_as_a_failure_even_without_writes() {
    let root = tempfile::tempdir().unwrap();
    let library = compile_preload_library("hung_sync", root.path());
    let hang_file = |index: usize| root.path().join(format!("hang{index}"));
    let cluster = Cluster::start(root.path(), 3, |index| {
        queue_node()
            .env("LD_PRELOAD", library.display())
            .env("HANG_FILE", hang_file(index).display())
    });
    cluster.iter().for_each(Node::wait_for_groups);
    let leader = wait_for_leader(&cluster, "mq");
    let hung = &cluster[leader];
    let other = &cluster[(leader + 1) % 3];

    fs::write(hang_file(leader), "").unwrap();
    hung.wait_for_text("GET /readyz", "the disk does not finish its writes");
    let status = other.wait_for_text("GET /cluster", &format!("{} has a disk that", hung.id));
    assert!(
        !status.contains("Healthy") && !status.contains("\"may_fail\":1"),
        "{status}"
    );
    other.wait_for_json("/raft/mq", |group| {
        group["leader"].is_string() && group["leader"] != hung.id
    });

    fs::remove_file(hang_file(leader)).unwrap();
    other.wait_for_text("GET /cluster", "Healthy: tolerates 1 node failure");
}

#[test]
fn differing_setting_is_reported_until_the_member_is_removed() {
    let root = tempfile::tempdir().unwrap();
    let first = start_live_node(queue_node().env("DIWAN__MQ__KEEP_HOURS", 2160), root.path());
    let second = start_live_node(queue_node().args(["--join"]), root.path());
    first.wait_for_ready();

    let output = first.cli_ok(&["cluster", "add", &second.id]);
    let values = format!("2160 on {}, 72 on {}", first.id, second.id);
    assert!(
        output.contains("mq.keep_hours") && output.contains(&values),
        "{output}"
    );
    for node in [&first, &second] {
        let status = node.wait_for_text("GET /cluster", &values);
        assert!(!status.contains("Healthy"), "{status}");
        node.wait_for_text("GET /metrics", "diwan_cluster_settings_differences 1");
    }

    first.cli_ok(&["cluster", "remove", &second.id]);
    first.wait_for_text("GET /cluster", "Healthy: single node");
}

#[test]
fn a_node_that_is_missing_from_one_group_is_not_ready() {
    let root = tempfile::tempdir().unwrap();
    let first = start_live_node(queue_node(), root.path());
    let second = start_live_node(queue_node().args(["--join"]), root.path());
    first.wait_for_groups();

    first.wait_for_ok(
        &format!("POST /raft/system/add-peer?peer={}", second.id),
        "",
    );
    second.wait_for_response("GET /readyz", "", |status, reason| {
        assert_eq!(status, 503);
        reason.contains("mq: this node is not a member yet") && !reason.contains("system:")
    });
    second.wait_for_text("GET /cluster", "the groups have different members");

    let (code, output, _) = second.cli(&["cluster", "add", &second.id]);
    assert!(code == 1 && output.contains("skipped groups"), "{output}");

    first.cli_ok(&["cluster", "add", &second.id]);
    second.wait_for_ready();
}

#[test]
fn a_new_cluster_is_ready_only_once_its_ports_are_open() {
    // With many logs, one of them is likely to elect its leader well after the system group.
    let root = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(root.path(), 3, |_| queue_node().env("DIWAN__MQ__LOGS", 8));
    for node in cluster.iter() {
        node.wait_for_ok("GET /readyz", "");
        TcpStream::connect((&*node.host, 9876)).unwrap();
    }
}

#[test]
fn a_topic_has_the_same_queues_on_any_number_of_nodes() {
    for (retry_brokers, expected) in [(0, vec![4]), (2, vec![4, 4, 4])] {
        let root = tempfile::tempdir().unwrap();
        let builder = || queue_node().env("DIWAN__MQ__RETRY_BROKERS", retry_brokers);
        let first = start_live_node(builder(), root.path());
        first.wait_for_ok("PUT /mq/v1/topics/orders", r#"{"queues":4}"#);

        let mut client = Client(TcpStream::connect((&*first.host, 9876)).unwrap());
        let mut write_queues_with = |member: &Node| {
            let route = eventually("a route with the member", || {
                let (_, route) = client.call(GET_ROUTEINFO_BY_TOPIC, &[("topic", "orders")], b"");
                let address = format!("{}:", member.host);
                let has_member = String::from_utf8_lossy(&route).contains(&address);
                has_member.then(|| Route::read(&route).unwrap())
            });
            Vec::from_iter(route.queues.iter().map(|(_, _, write, _)| *write))
        };
        assert_eq!(write_queues_with(&first), expected);

        let second = start_live_node(builder().args(["--join"]), root.path());
        first.cli_ok(&["cluster", "add", &second.id]);
        assert_eq!(write_queues_with(&second), expected);
    }
}

#[test]
fn a_dead_node_leaves_the_retry_routes_although_a_balancer_accepts_its_connections() {
    let balancer = TcpListener::bind((free_host(), 0)).unwrap();
    let balanced_address = balancer.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut connection in balancer.incoming().flatten() {
            std::thread::spawn(move || io::copy(&mut connection, &mut io::sink()));
        }
    });

    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(root.path(), 3, |index| {
        let node = queue_node().env("DIWAN__MQ__RETRY_BROKERS", 2);
        match index {
            2 => node.env("DIWAN__MQ__ADVERTISE", &balanced_address),
            _ => node,
        }
    });
    cluster.iter().for_each(Node::wait_for_ready);
    cluster[0].wait_for_ok("PUT /mq/v1/topics/orders", r#"{"queues":4}"#);

    // Producers send to each broker's address 0.
    let name_server = (cluster[0].host.clone(), 9876);
    let sends_through_balancer = || {
        let mut client = Client(TcpStream::connect(&name_server).unwrap());
        let (_, route) = client.call(GET_ROUTEINFO_BY_TOPIC, &[("topic", "orders")], b"");
        let brokers = Route::read(&route)?.brokers;
        Some(
            brokers
                .iter()
                .any(|it| it.addresses[&0] == balanced_address),
        )
    };
    eventually_value(sends_through_balancer, |sends| *sends == Some(true));

    cluster[2].kill();
    eventually_value(sends_through_balancer, |sends| *sends == Some(false));
}
