//! The identity and lifetime of instances.

use super::*;

#[tokio::test]
async fn grpc_instance_stays_listed_for_four_seconds_after_a_disconnect() {
    let node = TestNode::standalone();
    let client = node.connect();
    client.register(json!({})).await;
    let closed = Instant::now();
    node.0.close_nacos(client.peer.connection);
    wait_for_json(json!([]), async || node.listed_values("ip").await).await;
    assert!(closed.elapsed() >= Duration::from_secs(4));
}

#[tokio::test]
async fn an_http_instance_is_identified_by_its_address() {
    let node = TestNode::standalone();
    for kind in ["", "&ephemeral=false"] {
        node.send_ok(&format!("POST {INSTANCE}{kind}")).await;
        node.send_ok(&format!("POST {INSTANCE}{kind}&clusterName=east"))
            .await;
        assert_eq!(node.listed_values("clusterName").await, json!(["east"]));
        assert_eq!(
            node.listed_values("ephemeral").await,
            json!([kind.is_empty()])
        );
        node.send_ok(&format!("DELETE {INSTANCE}{kind}")).await;
        assert_eq!(node.listed_values("ip").await, json!([]));
    }
}

#[tokio::test]
async fn a_client_deregisters_only_its_own_instance() {
    let node = TestNode::standalone();
    let client = node.connect();
    let other = node.connect();
    client
        .register(json!({ "clusterName": "east", "instanceId": "a-1" }))
        .await;

    // A mirror of another registry registers the same endpoint, and later removes it.
    node.send_ok(&format!("POST {INSTANCE}&clusterName=east"))
        .await;
    assert_eq!(node.listed_values("instanceId").await, json!(["a-1"]));
    node.send_ok(&format!("DELETE {INSTANCE}&clusterName=east"))
        .await;

    let same_endpoint = json!({ "ip": "127.0.0.5", "port": 80, "clusterName": "east" });
    other
        .send_instance_request("deregisterInstance", same_endpoint)
        .await
        .unwrap();
    assert_eq!(node.listed_values("instanceId").await, json!(["a-1"]));

    let without_cluster = json!({ "ip": "127.0.0.5", "port": 80 });
    client
        .send_instance_request("deregisterInstance", without_cluster)
        .await
        .unwrap();
    assert_eq!(node.listed_values("ip").await, json!([]));
}

#[tokio::test]
async fn heartbeat_renews_an_instance_without_changing_it() {
    let node = TestNode::standalone();
    let v3 = INSTANCE.replace("v1", "v3/client") + "&clusterName=east";
    let described = json!({ "ip": "127.0.0.5", "port": "80", "cluster": "west", "weight": 2 });
    let full = format!("PUT {BEAT}&beat={}", url_encoded_json(&described));

    assert_eq!(
        node.send_ok(&format!("POST {v3}&heartBeat=true")).await["code"],
        21003
    );
    assert_eq!(node.send_ok(&format!("PUT {BEAT}")).await["code"], 20404);

    node.send_ok(&format!("POST {v3}&weight=5")).await;
    assert_eq!(
        node.send_ok(&format!("POST {v3}&heartBeat=true")).await["code"],
        0
    );
    assert_eq!(node.send_ok(&format!("PUT {BEAT}")).await["code"], 10200);
    assert_eq!(node.send_ok(&full).await["code"], 10200);
    assert_eq!(node.listed_values("weight").await, json!([5.0]));
    assert_eq!(node.listed_values("clusterName").await, json!(["east"]));

    // Only an unknown instance is registered from its description.
    node.send_ok(&format!("DELETE {INSTANCE}")).await;
    assert_eq!(node.send_ok(&full).await["code"], 10200);
    assert_eq!(node.listed_values("clusterName").await, json!(["west"]));
}

/// Returns the parameter `metadata` with these timeouts, in milliseconds.
pub fn timeout_metadata(unhealthy: u64, expiry: u64) -> String {
    let metadata = json!({
        "preserved.heart.beat.interval": 100,
        "preserved.heart.beat.timeout": unhealthy,
        "preserved.ip.delete.timeout": expiry,
    });
    format!("metadata={}", url_encoded_json(&metadata))
}

#[tokio::test]
async fn an_instance_without_heartbeats_becomes_unhealthy_and_then_expires() {
    let node = TestNode::standalone();
    let mut subscriber = node.connect();
    subscriber.subscribe("").await;

    node.send_ok(&format!(
        "POST {INSTANCE}&{}",
        timeout_metadata(200, 600_000)
    ))
    .await;
    subscriber.wait_for_push("healthy", json!([false])).await;
    let healthy = "GET /nacos/v1/ns/instance/list?serviceName=orders&healthyOnly=True";
    assert_eq!(node.send_ok(healthy).await["hosts"], json!([]));

    // The timeouts in an edit apply from the next heartbeat on.
    node.send_ok(&format!(
        "PATCH {INSTANCE}&{}",
        timeout_metadata(600_000, 600_000)
    ))
    .await;
    assert_eq!(
        node.send_ok(&format!("PUT {BEAT}")).await["clientBeatInterval"],
        100
    );
    subscriber.wait_for_push("healthy", json!([true])).await;

    node.send_ok(&format!("PATCH {INSTANCE}&{}", timeout_metadata(200, 400)))
        .await;
    node.send_ok(&format!("PUT {BEAT}")).await;
    subscriber.wait_for_push("ip", json!([])).await;
}

#[tokio::test]
async fn invalid_instances_get_the_errors_of_nacos_and_change_nothing() {
    let node = TestNode::standalone();
    let v2 = INSTANCE.replace("v1", "v2");
    node.send_ok(&format!("POST {v2}")).await;

    // Each request has one flaw, and gets the error code that Nacos has for it.
    for (request, code) in [
        (format!("POST {v2}&weight=-1"), 21001),
        (format!("POST {v2}&weight=1e6"), 21001),
        (format!("PUT {v2}&weight=NaN"), 21001),
        (format!("PATCH {v2}&weight=x"), 20002),
        (format!("POST {v2}&metadata=a"), 21002),
        (format!("POST {v2}&clusterName=a%20b"), 21004),
        (
            format!("POST {v2}&metadata=preserved.ip.delete.timeout=1"),
            21004,
        ),
        (format!("POST {v2}&enabled=perhaps"), 20002),
        (format!("POST {v2}&ephemeral=false"), 30000),
        (
            format!("POST {}", v2.replace("port=80", "port=65536")),
            20002,
        ),
        (format!("POST {}", v2.replace("127.0.0.5", "a%3Fb")), 20002),
        (format!("POST {}", v2.replace("ip=", "host=")), 10000),
        (format!("PUT {}", v2.replace("orders", "unknown")), 21004),
    ] {
        let (status, body) = node.send(&request).await;
        assert_eq!(
            (status, &body["code"]),
            (400, &json!(code)),
            "{request}: {body}"
        );
    }

    assert_eq!(node.listed_values("weight").await, json!([1.0]));
    assert_eq!(
        node.send_ok("GET /nacos/v1/ns/service/list").await["doms"],
        json!(["orders"])
    );
}

#[tokio::test]
async fn the_class_and_the_type_of_a_request_select_its_operation() {
    let cluster = TestCluster::new(&["a"]);
    let client = cluster.start("a").connect();
    let instance = json!({ "ip": "127.0.0.5", "port": 80 });
    let send = async |kind: &str| {
        let content = json!({ "type": kind, "instance": instance });
        client.send("PersistentInstanceRequest", content).await
    };

    let error = send("removeInstance").await.unwrap_err();
    assert_eq!(error.message, "Unsupported request type removeInstance");

    send("registerInstance").await.unwrap();
    let error = client
        .send_instance_request("registerInstance", instance.clone())
        .await
        .unwrap_err();
    assert!(error.message.contains("is persistent service"), "{error:?}");

    // Only a persistent instance survives a restart of the registry.
    assert_eq!(
        cluster.start("a").listed_values("ephemeral").await,
        json!([false])
    );
}

#[tokio::test]
async fn an_offline_host_has_no_instances_until_it_is_online_again() {
    // The gRPC client connects from 127.0.0.7, and every instance is on 127.0.0.5.
    for (kind, host) in [("grpc", 5), ("grpc", 7), ("true", 5), ("false", 5)] {
        let node = TestNode::standalone();
        let provider = node.connect();
        let mut subscriber = node.connect();
        match kind {
            "grpc" => provider.register(json!({})).await,
            _ => drop(
                node.send_ok(&format!("POST {INSTANCE}&ephemeral={kind}"))
                    .await,
            ),
        }

        subscriber.subscribe("").await;
        subscriber.wait_for_push("port", json!([80])).await;

        node.send_ok(&format!("POST /registry/v1/offline?ip=127.0.0.{host}"))
            .await;
        subscriber.wait_for_push("port", json!([])).await;

        node.send_ok(&format!("POST /registry/v1/online?ip=127.0.0.{host}"))
            .await;
        subscriber.wait_for_push("port", json!([80])).await;
    }
}
