//! Naming in a cluster of several nodes.

use diwan_service_role::OwnInstance;
use diwan_testkit::wait_timeout;

use super::*;

#[tokio::test]
async fn any_node_accepts_heartbeats_and_deregistrations() {
    let nodes = TestCluster::new(&["a", "b", "c"]).start_all().await;
    let [a, b, c] = &nodes[..] else { panic!() };

    a.send_ok(&format!(
        "POST {INSTANCE}&weight=4&{}",
        instances::timeout_metadata(100, 600_000)
    ))
    .await;
    wait_for_json(json!([false]), async || b.listed_values("healthy").await).await;

    // The edit lengthens the timeout of the next lease, which is held by another node.
    b.send_ok(&format!(
        "PATCH {INSTANCE}&{}",
        instances::timeout_metadata(600_000, 600_000)
    ))
    .await;
    assert_eq!(b.send_ok(&format!("PUT {BEAT}")).await["code"], 10200);

    for node in &nodes {
        wait_for_json(json!([true]), async || node.listed_values("healthy").await).await;
        assert_eq!(node.listed_values("weight").await, json!([4.0]));
    }

    let clients = c.send_ok("GET /nacos/v2/ns/client/list").await;
    assert_eq!(clients["data"], json!(["127.0.0.5:80#true"]));

    c.send_ok(&format!("DELETE {INSTANCE}")).await;
    for node in &nodes {
        wait_for_json(json!([]), async || node.listed_values("ip").await).await;
    }
}

#[tokio::test]
async fn instance_that_moved_to_another_node_stays_healthy() {
    let nodes = TestCluster::new(&["a", "b"]).start_all().await;
    let [a, b] = &nodes[..] else { panic!() };
    let mut subscriber = b.connect();
    subscriber.subscribe("").await;

    a.send_ok(&format!(
        "POST {INSTANCE}&{}",
        instances::timeout_metadata(1_000, 3_000)
    ))
    .await;

    // The second registration must have a later timestamp.
    tokio::time::sleep(Duration::from_millis(5)).await;
    b.send_ok(&format!(
        "POST {INSTANCE}&weight=2&{}",
        instances::timeout_metadata(600_000, 600_000)
    ))
    .await;

    let leases = async || a.0.registry.status().await.counts.publishers.into();
    wait_for_json(0.into(), leases).await;
    subscriber.wait_for_push("weight", json!([2.0])).await;

    while let Ok(push) = subscriber.pushes.try_recv() {
        let push: Value = serde_json::from_slice(push.json()).unwrap();
        assert_eq!(
            field_values(&push["serviceInfo"]["hosts"], "healthy"),
            json!([true])
        );
    }

    wait_for_json(json!([true]), async || a.listed_values("healthy").await).await;
}

#[tokio::test]
async fn starting_node_returns_503_instead_of_an_incomplete_list() {
    let mut cluster = TestCluster::new(&["a", "b"]);
    (cluster.config.start_wait, cluster.config.start_max) = (wait_timeout(), wait_timeout());
    let list = "GET /nacos/v1/ns/instance/list?serviceName=orders";
    assert_eq!(cluster.start("a").send(list).await.0, 503);
}

/// Makes the nodes register themselves, on ports 1 and 2.
fn register_own_ports(nodes: &[TestNode]) {
    for (port, node) in (1..).zip(nodes) {
        node.0.registry.register_exclusively(OwnInstance {
            is_offered: tokio::sync::watch::channel(true).1,
            namespace: "public".into(),
            group: String::new(),
            service: "orders".into(),
            cluster: "default".into(),
            host: "127.0.0.1".into(),
            port,
            conflict: "conflict",
        });
    }
}

#[tokio::test]
async fn the_port_of_a_silent_node_is_unhealthy_until_the_node_returns() {
    let mut cluster = TestCluster::new(&["a", "b"]);
    cluster.config.lease = 10 * wait_timeout();
    let nodes = cluster.start_all().await;
    register_own_ports(&nodes);
    let health = async || nodes[0].listed_values("healthy").await;
    wait_for_json(json!([true, true]), health).await;

    let handles = std::mem::take(&mut *cluster.handles.lock());
    wait_for_json(json!([true, false]), health).await;

    *cluster.handles.lock() = handles;
    wait_for_json(json!([true, true]), health).await;
}

#[tokio::test]
async fn nodes_list_themselves_only_while_the_service_has_no_other_instances() {
    let nodes = TestCluster::new(&["a", "b"]).start_all().await;
    register_own_ports(&nodes);

    let wait_for_ports = async |ports: Value| {
        for node in &nodes {
            wait_for_json(ports.clone(), async || node.listed_values("port").await).await;
        }
    };
    wait_for_ports(json!([1, 2])).await;

    // They withdraw while a client has registered another instance, and return after it.
    let foreign = nodes[0].connect();
    foreign.register(json!({})).await;
    wait_for_ports(json!([80])).await;

    foreign
        .send_instance_request("deregisterInstance", json!({}))
        .await
        .unwrap();
    wait_for_ports(json!([1, 2])).await;

    // An entry that an operator has made for one of the nodes is not foreign.
    let manual = "/nacos/v1/ns/instance?serviceName=orders&ip=127.0.0.1&port=1&cluster=default";
    nodes[0].send_ok(&format!("POST {manual}")).await;
    wait_for_ports(json!([1, 2])).await;

    // A node that stops withdraws its instance.
    nodes[1].0.registry.stop().await;
    wait_for_json(json!([1]), async || nodes[0].listed_values("port").await).await;
}
