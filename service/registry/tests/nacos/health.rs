//! Health checks of persistent instances, and persistent instances of earlier releases.

use std::sync::atomic::AtomicU16;

use axum::http::{HeaderMap, StatusCode};
use tokio::net::{TcpListener, TcpSocket};

use super::*;

const ORDERS: &str = "orders#@#DEFAULT_INSTANCE_ID#@#DEFAULT_GROUP";

/// Reserves a port that rejects connections until the socket listens.
fn closed_port() -> (TcpSocket, u16) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let port = socket.local_addr().unwrap().port();
    (socket, port)
}

fn persistent_instance_path(port: u16) -> String {
    format!("/nacos/v1/ns/instance?serviceName=orders&ip=127.0.0.1&port={port}&ephemeral=false")
}

async fn set_checker(node: &TestNode, checker: Value, port: Option<u16>) -> u16 {
    let request = format!(
        "PUT /nacos/v1/ns/cluster?serviceName=orders&clusterName=DEFAULT&healthChecker={}\
         &checkPort={}&useInstancePort4Check={}",
        url_encoded_json(&checker),
        port.unwrap_or(80),
        port.is_none()
    );
    node.send(&request).await.0
}

#[tokio::test]
async fn a_persistent_instance_is_healthy_while_its_port_is_open() {
    let node = TestNode::standalone();
    let (socket, port) = closed_port();
    let mut subscriber = node.connect();
    subscriber.subscribe("").await;

    node.send_ok(&format!("POST {}", persistent_instance_path(port)))
        .await;
    subscriber.wait_for_push("healthy", json!([false])).await;

    let listener = socket.listen(1024).unwrap();
    subscriber.wait_for_push("healthy", json!([true])).await;

    drop(listener);
    subscriber.wait_for_push("healthy", json!([false])).await;

    node.send_ok("PUT /nacos/v2/ns/operator/switches?entry=healthCheckEnabled&value=false")
        .await;
    subscriber.wait_for_push("healthy", json!([true])).await;
}

#[tokio::test]
async fn an_http_check_uses_the_clusters_port_path_and_headers() {
    // The mock service responds with `STATUS` only if the check sends the configured header.
    static STATUS: AtomicU16 = AtomicU16::new(500);
    let respond = async |headers: HeaderMap| match headers.get("x-probe") {
        Some(value) if value == "a:b" => {
            StatusCode::from_u16(STATUS.load(Ordering::Relaxed)).unwrap()
        }
        _ => StatusCode::BAD_REQUEST,
    };

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let check_port = listener.local_addr().unwrap().port();
    let routes = axum::Router::new().route("/health", axum::routing::get(respond));
    tokio::spawn(async { axum::serve(listener, routes).await });

    // The instance's own port is closed, so only a check of the cluster's port can succeed.
    let node = TestNode::standalone();
    let (_socket, port) = closed_port();
    node.send_ok(&format!("POST {}", persistent_instance_path(port)))
        .await;
    for invalid in [
        json!({ "type": "MYSQL" }),
        json!({ "type": "HTTP", "headers": "a:b\r\nc:d" }),
        json!({ "type": "HTTP", "path": "/a b" }),
    ] {
        assert_eq!(set_checker(&node, invalid, None).await, 400);
    }

    let checker = json!({ "type": "HTTP", "path": "/health", "headers": "x-probe: a:b|other:1" });
    assert_eq!(set_checker(&node, checker, Some(check_port)).await, 200);
    // The instance's health follows the service's status in both directions.
    for (status, is_healthy) in [(200, true), (503, false)] {
        wait_for_json(json!([!is_healthy]), async || {
            node.listed_values("healthy").await
        })
        .await;
        STATUS.store(status, Ordering::Relaxed);
        wait_for_json(json!([is_healthy]), async || {
            node.listed_values("healthy").await
        })
        .await;
    }
}

#[tokio::test]
async fn an_operator_sets_the_health_only_of_an_unchecked_instance() {
    let node = TestNode::standalone();
    let (_socket, port) = closed_port();
    node.send_ok(&format!("POST {}", persistent_instance_path(port)))
        .await;
    let health = persistent_instance_path(port).replace("/instance", "/health/instance");

    assert_eq!(
        node.send(&format!("PUT {health}&healthy=true")).await.0,
        400
    );

    // Turning the check off discards its result before the response.
    wait_for_json(json!([false]), async || node.listed_values("healthy").await).await;
    assert_eq!(
        set_checker(&node, json!({ "type": "NONE" }), None).await,
        200
    );
    assert_eq!(node.listed_values("healthy").await, json!([true]));

    for is_healthy in [true, false, true] {
        node.send_ok(&format!("PUT {health}&healthy={is_healthy}"))
            .await;
        wait_for_json(json!([is_healthy]), async || {
            node.listed_values("healthy").await
        })
        .await;
    }
}

#[tokio::test]
async fn an_instance_of_an_earlier_release_is_checked_only_once_a_check_is_configured() {
    let node = TestNode::standalone();
    let (_socket, port) = closed_port();

    // Store the instance as an earlier release did. Its port is closed, so any check would fail.
    let id = format!("nacos#127.0.0.1#{port}#");
    node.store_setting(
        [ORDERS, &id, "nacos.persistent"],
        &format!("127.0.0.1:{port}"),
    )
    .await;
    wait_for_json(json!([false]), async || {
        node.listed_values("ephemeral").await
    })
    .await;

    // Its service still accepts ephemeral instances.
    node.send_ok(&format!("POST {INSTANCE}")).await;
    node.send_ok(&format!("DELETE {INSTANCE}")).await;

    // A later instance at the same port shows that checks have run.
    let later = persistent_instance_path(port).replace("orders", "later");
    node.send_ok(&format!("POST {later}")).await;
    wait_for_json(false.into(), async || {
        node.send_ok(&format!("GET {later}")).await["healthy"].take()
    })
    .await;
    assert_eq!(node.listed_values("healthy").await, json!([true]));

    // Once a check is configured, it fails.
    assert_eq!(
        set_checker(&node, json!({ "type": "TCP" }), None).await,
        200
    );
    wait_for_json(json!([false]), async || node.listed_values("healthy").await).await;

    // A new registration replaces it.
    node.send_ok(&format!("POST {}&weight=2", persistent_instance_path(port)))
        .await;
    assert_eq!(node.listed_values("weight").await, json!([2.0]));
    node.send_ok(&format!("DELETE {}", persistent_instance_path(port)))
        .await;
    assert_eq!(node.listed_values("ip").await, json!([]));
}

#[tokio::test]
async fn service_stored_as_sofarpc_by_an_earlier_release_keeps_its_data() {
    let node = TestNode::standalone();
    let stored_as = "orders:1.0@V1#@#DEFAULT_INSTANCE_ID#@#SOFA";
    let settings = r#"{"protectThreshold":0.5,"metadata":{},"ephemeral":false}"#;
    node.store_setting([stored_as, "service", "nacos.service"], settings)
        .await;
    let instance = [stored_as, "nacos#127.0.0.5#80#", "nacos.persistent"];
    node.store_setting(instance, "127.0.0.5:80?a=1&weight=250")
        .await;

    let instance = INSTANCE.replace("orders", "orders:V1");
    wait_for_json(200.into(), async || {
        node.send(&format!("GET {instance}")).await.0.into()
    })
    .await;

    let response = node.send_ok(&format!("GET {instance}")).await;
    assert_eq!(
        (&response["weight"], &response["metadata"]),
        (&json!(2.5), &json!({ "a": "1" }))
    );

    let service = "/nacos/v1/ns/service?serviceName=orders:V1";
    assert_eq!(
        node.send_ok(&format!("GET {service}")).await["protectThreshold"],
        0.5
    );

    node.send_ok(&format!("DELETE {instance}&ephemeral=false"))
        .await;
    node.send_ok(&format!("DELETE {service}")).await;
    assert_eq!(
        node.send_ok("GET /nacos/v1/ns/service/list").await["count"],
        0
    );
}
