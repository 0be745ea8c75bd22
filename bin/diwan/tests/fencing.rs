//! Nodes that were removed, left out of a recovery or cut off must not serve outdated data.

use std::fs;
use std::net::TcpStream;
use std::path::Path;

use diwan_testkit::{
    Cluster, Node, Signal, eventually, eventually_value, raw_http_request, wait_timeout,
};
use diwan_wire_rocketmq::codes::request::GET_BROKER_CLUSTER_INFO;
use diwan_wire_sentinel::Status;
use serde_json::{Value, json};

use crate::cluster::{ITEM, put_config};
use crate::guard::{connect_token_client, put_per_client_rule, request_tokens};
use crate::support::node_builder;
use crate::support::remoting::Client;

const READ_CONFIG: &str = "GET /nacos/v1/cs/configs?dataId=limit&group=DEFAULT_GROUP";
const REGISTER_INSTANCE: &str =
    "POST /nacos/v1/ns/instance?serviceName=orders&ip=127.0.0.9&port=9001";
const LIST_INSTANCES: &str = "GET /nacos/v1/ns/instance/list?serviceName=orders";
const REGISTER_PERSISTENT: &str =
    "POST /nacos/v1/ns/instance?serviceName=mysql&ip=127.0.0.8&port=1&ephemeral=false";
const LIST_PERSISTENT: &str = "GET /nacos/v1/ns/instance/list?serviceName=mysql";
const LIST_COORDINATORS: &str =
    "GET /nacos/v1/ns/instance/list?serviceName=seata-server&groupName=SEATA_GROUP";
const LOG_IN: &str = "POST /nacos/v1/auth/login?username=ann&password=a-long-password";

/// Starts three nodes with a login and the value `first`. Returns them and the user's token.
fn start_cluster(root: &Path) -> (Cluster, String) {
    start_cluster_with(root, &["--no-saga", "--no-quota"])
}

fn start_cluster_with(root: &Path, arguments: &[&str]) -> (Cluster, String) {
    let cluster = Cluster::start(root, 3, |_| {
        node_builder()
            .stable_leader()
            .args(["--no-observe", "--no-metrics", "--no-db"])
            .args(arguments.iter().copied())
            .env("DIWAN__CONFIG__LOGIN", true)
            .env("DIWAN__MQ__OPEN", true)
    });
    cluster.wait_for_roles();

    let user = json!({ "password": "a-long-password", "role": "admin" });
    cluster[0].wait_for_ok("PUT /config/v1/users/ann", &user.to_string());
    put_config(&cluster[0], "first");
    let session: Value =
        serde_json::from_str(&wait_for_status(&cluster[0], LOG_IN, "", 200)).unwrap();
    let token = session["accessToken"].as_str().unwrap().to_owned();

    for node in cluster.iter() {
        assert_eq!(wait_for_status(node, READ_CONFIG, &token, 200), "first");
    }
    (cluster, token)
}

/// Sends a request to the Nacos port. The status is 0 if the port is closed.
fn nacos_request(node: &Node, request: &str, token: &str) -> (u16, String) {
    let request = format!("{request}&accessToken={token}");
    raw_http_request(&format!("{}:8848", node.host), &request, "", "").unwrap_or_default()
}

#[track_caller]
fn wait_for_status(node: &Node, request: &str, token: &str, expected: u16) -> String {
    eventually_value(
        || nacos_request(node, request, token),
        |(status, _)| *status == expected,
    )
    .1
}

#[track_caller]
fn wait_for_coordinator(node: &Node, token: &str, coordinator: &Node, is_listed: bool) {
    let address = format!("\"{}\"", coordinator.host);
    eventually_value(
        || nacos_request(node, LIST_COORDINATORS, token),
        |(status, list)| *status == 200 && list.contains(&address) == is_listed,
    );
}

#[track_caller]
fn wait_for_discovery(node: &Node, token: &str) {
    eventually("the instance to be listed", || {
        nacos_request(node, REGISTER_INSTANCE, token);
        nacos_request(node, LIST_INSTANCES, token)
            .1
            .contains("127.0.0.9")
    });
}

/// Waits until the HTTP ports of XXL-JOB, Seata and the sagas all respond, with or without 503.
#[track_caller]
fn wait_for_http_ports(node: &Node, is_unavailable: bool) {
    for (port, request) in [
        (8080, "POST /xxl-job-admin/api/registry"),
        (7091, "GET /health"),
        (8792, "GET /saga/v1/sagas"),
    ] {
        let address = format!("{}:{port}", node.host);
        eventually(&format!("the expected status of {request}"), || {
            raw_http_request(&address, request, "Host: localhost\r\n", "")
                .is_some_and(|(status, _)| (status == 503) == is_unavailable)
        });
    }
}

/// Waits until the ports of Nacos, SOFARegistry, Seata, RocketMQ and XXL-JOB refuse connections.
#[track_caller]
fn wait_for_closed_ports(node: &Node) {
    for port in [8848, 9848, 9600, 9603, 8091, 7091, 9876, 10911, 8081, 8080] {
        eventually(&format!("port {port} to be closed"), || {
            TcpStream::connect((&*node.host, port)).is_err()
        });
    }
}

#[track_caller]
fn wait_for_token_status(node: &Node, expected: Status) {
    let mut client = connect_token_client(node, "shop");
    eventually_value(
        || request_tokens(&mut client, 7, 1),
        |status| *status == expected,
    );
}

#[test]
fn old_members_stop_serving_after_a_forced_recovery() {
    let root = tempfile::tempdir().unwrap();
    let (mut cluster, token) = start_cluster(root.path());
    let (survivor, old_members) = cluster.split_first_mut().unwrap();

    // Two of three nodes fail, and the survivor is forced to continue alone.
    old_members.iter_mut().for_each(Node::kill);
    let output = survivor.cli_ok(&["cluster", "recover", "--accept-loss"]);
    assert!(
        output.contains("epoch 1") && !output.contains("unchanged"),
        "{output}"
    );
    put_config(survivor, "recovered");

    // The two come back. They are a majority of the old cluster, but must learn of the new epoch
    // and stop serving.
    old_members.iter_mut().for_each(Node::restart);
    for node in &*old_members {
        node.wait_for_text("GET /readyz", "a forced recovery started epoch 1");
        wait_for_closed_ports(node);
        wait_for_coordinator(survivor, &token, node, false);
        node.wait_for_json("/raft/job", |group| group["leader"].is_null());
        eventually("the fence to be stored", || {
            let stored_members = fs::read_to_string(node.data.join("members"));
            stored_members.is_ok_and(|stored_members| stored_members.contains("\"number\":1"))
        });
    }

    assert_eq!(
        wait_for_status(survivor, READ_CONFIG, &token, 200),
        "recovered"
    );
    let (code, _, error) = old_members[0].cli(&["cluster", "recover", "--accept-loss"]);
    assert!(
        code == 1 && error.contains("already been recovered"),
        "{error}"
    );

    // The fence does not depend on reaching the survivor.
    survivor.kill();
    old_members.iter_mut().for_each(Node::kill);
    old_members.iter_mut().for_each(Node::restart);
    old_members[0].wait_for_text("GET /cluster", "Stopped: this node is no longer a member");
    let write = old_members[0].http(&format!("PUT {ITEM}"), r#"{"content":"lost"}"#);
    assert_eq!(write.0, 503);
    let (code, _, error) = old_members[0].cli(&["cluster", "recover", "--accept-loss"]);
    assert!(
        code == 1 && error.contains("has continued without this node"),
        "{error}"
    );
}

#[test]
fn a_removed_node_serves_nothing_until_it_is_added_again() {
    let root = tempfile::tempdir().unwrap();
    let (mut cluster, token) = start_cluster(root.path());
    let [member, _, removed] = &mut cluster[..] else {
        unreachable!()
    };

    for is_down_meanwhile in [false, true] {
        wait_for_coordinator(member, &token, removed, true);
        if is_down_meanwhile {
            removed.stop();
        }
        member.cli_ok(&["cluster", "remove", &removed.id]);
        if is_down_meanwhile {
            removed.restart();
        }

        removed.wait_for_text("GET /readyz", "has stopped serving clients");
        wait_for_closed_ports(removed);
        wait_for_coordinator(member, &token, removed, false);

        member.cli_ok(&["cluster", "add", &removed.id]);
        removed.wait_for_roles();
        assert_eq!(wait_for_status(removed, READ_CONFIG, &token, 200), "first");
    }
}

#[test]
fn a_node_that_is_cut_off_sends_its_clients_away_but_keeps_discovery() {
    let root = tempfile::tempdir().unwrap();
    let (cluster, token) = start_cluster_with(root.path(), &[]);
    let (node, others) = cluster.split_first().unwrap();
    let registry_http = format!("{}:9603", node.host);
    let read_registry_status = || {
        raw_http_request(&registry_http, "GET /api/servers/query", "", "").map(|(status, _)| status)
    };
    let connect_to_name_server = || {
        let mut client = Client(TcpStream::connect((&*node.host, 9876)).unwrap());
        client.0.set_read_timeout(Some(wait_timeout())).unwrap();
        assert_eq!(client.call(GET_BROKER_CLUSTER_INFO, &[], b"").0.code, 0);
        client.0
    };

    put_per_client_rule(node);
    wait_for_token_status(node, Status::Ok);
    wait_for_http_ports(node, false);
    wait_for_coordinator(node, &token, node, true);
    let connections = [
        connect_to_name_server(),
        TcpStream::connect((&*node.host, 9600)).unwrap(),
    ];

    others.iter().for_each(|other| other.signal(Signal::STOP));
    wait_for_status(node, READ_CONFIG, &token, 503);
    for connection in connections {
        connection.set_read_timeout(Some(wait_timeout())).unwrap();
        assert_eq!(connection.peek(&mut [0]).unwrap(), 0);
    }
    wait_for_http_ports(node, true);
    wait_for_token_status(node, Status::Fail);
    wait_for_coordinator(node, &token, node, false);

    wait_for_discovery(node, &token);
    eventually_value(read_registry_status, |status| *status == Some(200));

    others.iter().for_each(|other| other.signal(Signal::CONT));
    node.wait_for_roles();
    assert_eq!(wait_for_status(node, READ_CONFIG, &token, 200), "first");
    wait_for_coordinator(node, &token, node, true);
    wait_for_http_ports(node, false);
    wait_for_token_status(node, Status::Ok);
    connect_to_name_server();
}

#[test]
fn discovery_keeps_logins_and_persistent_instances_after_a_restart_without_a_majority() {
    let root = tempfile::tempdir().unwrap();
    let (mut cluster, token) = start_cluster(root.path());
    eventually("the users to be saved", || {
        let users = fs::read_to_string(cluster[0].data.join("users"));
        users.is_ok_and(|users| users.contains("\"ann\""))
    });

    wait_for_status(&cluster[0], REGISTER_PERSISTENT, &token, 200);
    eventually("the registry's settings to be saved", || {
        let settings = fs::read_to_string(cluster[0].data.join("registry-settings"));
        settings.is_ok_and(|settings| settings.contains("127.0.0.8"))
    });

    cluster.iter_mut().for_each(Node::kill);
    // The journal's instances stay only for a lease, so they must not be the source.
    fs::remove_dir_all(cluster[0].data.join("registry")).unwrap();
    cluster[0].restart();
    let node = &cluster[0];
    wait_for_discovery(node, &token);

    let (_, persistent) = nacos_request(node, LIST_PERSISTENT, &token);
    assert!(persistent.contains("127.0.0.8"), "{persistent}");

    assert_eq!(nacos_request(node, LOG_IN, "").0, 200);
    assert_eq!(nacos_request(node, REGISTER_INSTANCE, "").0, 403);
    assert_eq!(nacos_request(node, LIST_INSTANCES, "invalid").0, 403);
    assert_eq!(nacos_request(node, READ_CONFIG, &token).0, 503);

    cluster[1].restart();
    assert_eq!(
        wait_for_status(&cluster[0], READ_CONFIG, &token, 200),
        "first"
    );
}
