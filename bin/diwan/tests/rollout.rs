//! Drains, lanes and zone affinity, as Nacos clients and operators see them.

use std::path::Path;

use diwan::config::{Instance, Key, NacosClient, NacosOptions, Registration};
use diwan_testkit::{Cluster, Node, eventually_value, wait_for_leader};
use serde_json::json;

use crate::support::{disable_roles_except, node_builder};

fn start_cluster(root: &Path, size: usize, roles: &[&str]) -> Cluster {
    let cluster = Cluster::start(root, size, |_| {
        node_builder()
            .stable_leader()
            .args(disable_roles_except(roles))
    });
    cluster.iter().for_each(Node::wait_for_ready);
    cluster
}

fn connect_client(nodes: &[Node], labels: &[(&str, &str)]) -> NacosClient {
    let hosts = Vec::from_iter(nodes.iter().map(|node| &*node.host));
    let mut options: NacosOptions = hosts.join(",").parse().unwrap();
    let labels = labels
        .iter()
        .map(|(name, value)| (name.to_string(), value.to_string()));
    options.labels.extend(labels);
    NacosClient::start(options).unwrap()
}

/// Registers an instance of `orders` at 127.0.9.`host`, over a connection of its own.
fn register_instance(
    nodes: &[Node],
    host: u8,
    port: u16,
    metadata: &[(&str, &str)],
) -> (NacosClient, Registration) {
    let metadata = metadata
        .iter()
        .map(|(name, value)| (name.to_string(), Some(value.to_string())));
    let instance = Instance {
        ip: format!("127.0.9.{host}"),
        port,
        metadata: metadata.collect(),
        ..Instance::default()
    };

    let client = connect_client(nodes, &[]);
    let registration = client.register("orders", instance);
    (client, registration)
}

fn listed_instances(client: &NacosClient) -> Vec<Instance> {
    let list = client.subscribe_service("orders").borrow().clone();
    list.map(|list| list.to_vec()).unwrap_or_default()
}

fn listed_ports(client: &NacosClient) -> Vec<u16> {
    listed_instances(client).iter().map(|it| it.port).collect()
}

#[track_caller]
fn wait_for_ports(client: &NacosClient, expected: &[u16]) {
    eventually_value(|| listed_ports(client), |ports| ports == expected);
}

#[track_caller]
fn wait_for_config(client: &NacosClient, key: &Key, is_expected: impl Fn(Option<&str>) -> bool) {
    let values = client.subscribe_config(key.clone());
    eventually_value(
        || values.borrow().clone(),
        |value| {
            value
                .as_ref()
                .is_some_and(|content| is_expected(content.as_deref()))
        },
    );
}

#[track_caller]
fn assert_rejected(node: &Node, command: &str, cause: &str) {
    let (code, _, error) = node.cli(&Vec::from_iter(command.split(' ')));
    assert!(code == 1 && error.contains(cause), "{command}: {error}");
}

#[track_caller]
fn run_command(node: &Node, command: &str) -> String {
    node.cli_ok(&Vec::from_iter(command.split(' ')))
}

#[test]
fn a_drained_instance_is_hidden_until_it_restarts_or_the_drain_is_undone() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_cluster(root.path(), 1, &["config", "registry"]);
    let node = &nodes[0];
    let first = register_instance(&nodes, 1, 81, &[]);
    let _second = register_instance(&nodes, 2, 82, &[]);
    let caller = connect_client(&nodes, &[]);
    wait_for_ports(&caller, &[81, 82]);

    assert_rejected(
        node,
        "drain 127.0.9.1 --wait --timeout 100ms",
        "the callers' caches",
    );
    let (status, body) = node.http("POST /instances/127.0.9.1/drain?wait_ms=1", "");
    assert!(status == 409 && body.contains("still draining"), "{body}");
    wait_for_ports(&caller, &[82]);
    assert_rejected(node, "drain 127.0.9.2", "the last instance of orders");
    assert_rejected(node, "drain 127.0.9.3", "127.0.9.3");
    assert_eq!(
        node.http("POST /instances/127.0.9.1/drain?wait=1", "").0,
        400
    );

    run_command(node, "drain 127.0.9.1 --undo");
    wait_for_ports(&caller, &[81, 82]);

    let printed = run_command(node, "drain 127.0.9.1 --wait --cache-time 0s --warm-up 1h");
    assert!(printed.contains("can be stopped"), "{printed}");
    wait_for_ports(&caller, &[82]);

    drop(first);
    let _restarted = register_instance(&nodes, 1, 81, &[]);
    wait_for_ports(&caller, &[81, 82]);
    assert_eq!(listed_instances(&caller)[0].weight, 0.1);
    assert!(run_command(node, "instance list").contains("warming up"));
}

#[test]
fn processes_that_share_an_address_are_drained_only_by_their_labels_or_ports() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_cluster(root.path(), 1, &["config", "registry"]);
    let node = &nodes[0];
    let _unlabelled = [81, 82].map(|port| register_instance(&nodes, 1, port, &[]));
    let caller = connect_client(&nodes, &[]);
    wait_for_ports(&caller, &[81, 82]);

    assert_rejected(node, "drain 127.0.9.1", "diwan.instance");
    assert_rejected(
        node,
        "lane create gray --member 127.0.9.1",
        "diwan.instance",
    );
    assert!(run_command(node, "instance get 127.0.9.1").contains("Several processes"));

    run_command(node, "drain 127.0.9.1:81 --hold --wait --cache-time 0s");
    wait_for_ports(&caller, &[82]);
    assert_rejected(node, "drain 127.0.9.1:82", "the last instance");
    run_command(node, "drain 127.0.9.1:81 --undo");

    let _labelled = register_instance(&nodes, 1, 83, &[("diwan.instance", "orders-3")]);
    wait_for_ports(&caller, &[81, 82, 83]);
    assert_rejected(node, "drain 127.0.9.1", "orders-3@127.0.9.1");
    node.wait_for_ok(
        "POST /instances/orders-3/drain?wait_ms=10000&cache_ms=0",
        "",
    );
    wait_for_ports(&caller, &[81, 82]);
}

#[test]
fn a_lane_has_its_own_lists_and_configuration_and_yields_to_a_teams_dubbo_rule() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_cluster(root.path(), 1, &["config", "registry"]);
    let node = &nodes[0];
    let base = connect_client(&nodes, &[]);
    let member = connect_client(&nodes, &[("version", "v2")]);

    let limits = Key::new("DEFAULT_GROUP", "limits");
    let file = root.path().join("value");
    for (value, options) in [("old", ""), ("new", " --label diwan.lane=gray")] {
        std::fs::write(&file, value).unwrap();
        run_command(
            node,
            &format!("config put limits {}{options}", file.display()),
        );
    }
    run_command(
        node,
        &format!("config put dubbo/team.condition-router {}", file.display()),
    );
    let rule = Key::new("dubbo", "shop.condition-router");
    wait_for_config(&member, &limits, |value| value == Some("old"));
    wait_for_config(&base, &rule, |value| value.is_none());

    run_command(
        node,
        "lane create gray --member version=v2 --header x-user=alice",
    );
    assert_rejected(node, "lane create other --member version=v2", "overlaps");
    let _old = register_instance(&nodes, 1, 81, &[]);
    let new = register_instance(&nodes, 2, 82, &[("version", "v2")]);
    wait_for_ports(&member, &[82]);
    wait_for_ports(&base, &[81]);
    wait_for_config(&member, &limits, |value| value == Some("new"));
    wait_for_config(&base, &limits, |value| value == Some("old"));
    wait_for_config(&base, &rule, |value| {
        value.is_some_and(|it| it.contains("diwan.lane = gray"))
    });
    wait_for_config(
        &base,
        &Key::new("dubbo", "team.condition-router"),
        |value| value == Some("new"),
    );
    assert!(run_command(node, "lane status gray").contains("127.0.9.2"));

    drop(new);
    wait_for_ports(&member, &[81]);
    let _new = register_instance(&nodes, 2, 82, &[("version", "v2")]);
    wait_for_ports(&member, &[82]);
    assert_rejected(node, "lane delete gray", "--force");

    run_command(node, "lane promote gray");
    wait_for_ports(&base, &[81, 82]);
    assert_rejected(
        node,
        "lane delete gray",
        "lose the gray release of public/DEFAULT_GROUP/limits",
    );
    run_command(node, "config rollout limits --all");
    run_command(node, "lane delete gray");
    wait_for_config(&base, &rule, |value| value.is_none());
}

#[test]
fn a_lane_takes_the_last_instance_of_the_base_only_when_forced() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_cluster(root.path(), 1, &["config", "registry"]);
    let node = &nodes[0];
    let _instance = register_instance(&nodes, 1, 81, &[("v", "1")]);
    let without_weight = Instance {
        ip: "127.0.9.2".to_owned(),
        port: 82,
        weight: 0.0,
        ..Instance::default()
    };
    let client = connect_client(&nodes, &[]);
    let _without_weight = client.register("orders", without_weight);
    let count_instances = || {
        node.get("/instances")
            .to_string()
            .matches("\"registration\"")
            .count()
    };
    eventually_value(count_instances, |count| *count == 2);

    let problem = "no instance of orders";
    assert_rejected(node, "lane create gray --member v=1", problem);
    run_command(node, "lane create gray --member v=2");
    assert_rejected(node, "lane put gray --member v=1", problem);

    run_command(node, "lane put gray --member v=1 --force");
    assert!(run_command(node, "lane status gray").contains(problem));
    run_command(node, "lane put gray --member v=1 --percent 10");
}

#[test]
fn an_edit_of_an_outdated_lane_is_rejected() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_cluster(root.path(), 1, &["config", "registry"]);
    let node = &nodes[0];
    run_command(node, "lane create gray --member v=2");

    let version = &node.get("/lanes/gray")["record"]["changed_ms"];
    let request = format!("PUT /lanes/gray?expected_version={version}");
    node.wait_for_ok(&request, r#"{"members": ["v=3"]}"#);
    let (status, body) = node.http(&request, r#"{"members": ["v=4"]}"#);

    assert_eq!(status, 409, "{body}");
    assert_eq!(
        node.get("/lanes/gray")["record"]["lane"]["members"],
        json!(["v=3"])
    );
}

#[test]
fn a_lane_is_aborted_when_its_condition_has_a_result() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_cluster(root.path(), 1, &["config", "registry", "metrics"]);
    let node = &nodes[0];
    node.wait_for_ok("GET /metrics/v1/query?query=1", "");
    assert_rejected(
        node,
        "lane create gray --member v=2 --abort-when rate(",
        "abort_when",
    );
    assert_rejected(
        node,
        "lane create gray --member v=2 --abort-when vector(1)",
        "already true",
    );

    run_command(
        node,
        "lane create idle --member v=3 --abort-when rate(errors[1m])>0.5",
    );
    assert!(run_command(node, "lane status idle").contains("no data for rate(errors[1m])"));

    // The condition is false at first, however long the request takes.
    let mut delay_s = 1;
    eventually_value(
        || {
            delay_s *= 2;
            let since_epoch = std::time::UNIX_EPOCH.elapsed().unwrap();
            let condition = format!("vector(time()) > {}", since_epoch.as_secs() + delay_s);
            node.cli(&[
                "lane",
                "create",
                "gray",
                "--member",
                "v=2",
                "--abort-when",
                &condition,
            ])
        },
        |(code, ..)| *code == 0,
    );
    let status = node.wait_for_json("/lanes/gray", |status| {
        status["record"]["state"] == "aborted"
    });
    assert!(
        status["record"]["abort_reason"]
            .as_str()
            .unwrap()
            .contains("had the value")
    );
}

#[test]
fn drains_lanes_and_zones_hold_when_the_leader_is_killed() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = start_cluster(root.path(), 3, &["config", "registry"]);
    let leader = wait_for_leader(&nodes, "registry");
    nodes.swap(0, leader);

    run_command(&nodes[1], "lane create gray --member version=v2");
    run_command(&nodes[2], "affinity put");
    let east = ("zone", "east");
    let _instances = [
        register_instance(&nodes, 1, 81, &[east]),
        register_instance(&nodes, 2, 82, &[east]),
        register_instance(&nodes, 3, 83, &[east, ("version", "v2")]),
        register_instance(&nodes, 4, 84, &[("zone", "west")]),
    ];
    let caller = connect_client(&nodes, &[east]);
    wait_for_ports(&caller, &[81, 82]);
    nodes[1].wait_for_json("/instances?contains=127.0.9.", |list| {
        list["total"] == json!(4)
    });
    nodes[1].wait_for_ok(
        "POST /instances/127.0.9.1/drain?cache_ms=0&wait_ms=10000",
        "",
    );
    wait_for_ports(&caller, &[82]);

    nodes[0].kill();
    let old_name = nodes[0].id.clone();
    nodes[1].wait_for_json("/instances/127.0.9.1", |instance| {
        assert_eq!(listed_ports(&caller), [82]);
        let connection = &instance["connections"][0];
        connection["socket"].is_string() && connection["node"] != old_name
    });

    nodes[0].restart();
    nodes[0].wait_for_ready();
    wait_for_ports(&connect_client(&nodes[..1], &[east]), &[82]);
    assert_eq!(listed_ports(&caller), [82]);
    assert_eq!(
        nodes[0].get("/instances/127.0.9.1")["drain"]["state"],
        "drained"
    );
}
