//! Pushes over gRPC and UDP.

use std::io::Read as _;

use diwan_testkit::wait_timeout;
use tokio::net::UdpSocket;

use super::*;

#[tokio::test]
async fn each_subscription_gets_its_own_clusters() {
    let node = TestNode::standalone();
    let mut client = node.connect();
    client.subscribe("east,west").await;
    client.subscribe("").await;

    node.send_ok(&format!("POST {INSTANCE}1")).await;
    node.send_ok(&format!("POST {INSTANCE}&clusterName=east"))
        .await;

    assert_eq!(
        client.wait_for_push("port", json!([80, 801])).await["clusters"],
        ""
    );
    assert_eq!(
        client.wait_for_push("port", json!([80])).await["clusters"],
        "east,west"
    );
}

#[tokio::test]
async fn a_subscription_is_followed_by_a_newer_push_even_without_a_change() {
    let mut client = TestNode::standalone().connect();
    let response = client.subscribe("").await;
    let push = client.wait_for_push("ip", json!([])).await;
    assert!(push["lastRefTime"].as_u64() > response["lastRefTime"].as_u64());
}

#[tokio::test]
async fn every_list_is_newer_than_the_previous_one() {
    let node = TestNode::standalone();
    let client = node.connect();
    let mut last = client.subscribe("").await["lastRefTime"].as_u64().unwrap();
    // The time is in milliseconds: later than 2020, and earlier than 2200.
    assert!((1_577_836_800_000..7_258_118_400_000).contains(&last));

    for weight in 2..100 {
        client.register(json!({ "weight": weight })).await;
        let list = client.send("ServiceQueryRequest", json!({})).await.unwrap();
        let time = list["serviceInfo"]["lastRefTime"].as_u64().unwrap();
        assert!(time > last);
        last = time;
    }
}

/// Receives pushes until one lists `count` instances. Returns it with its sender.
async fn receive_udp_push(socket: &UdpSocket, count: usize) -> (Value, Value, SocketAddr) {
    let mut buffer = vec![0; 1 << 16];
    loop {
        let received = tokio::time::timeout(wait_timeout(), socket.recv_from(&mut buffer)).await;
        let (length, sender) = received.unwrap().unwrap();

        let mut text = Vec::new();
        let mut unzipped = flate2::read::GzDecoder::new(&buffer[..length]);
        if unzipped.read_to_end(&mut text).is_err() {
            assert!(length < 1024);
            text = buffer[..length].to_vec();
        }

        let push: Value = serde_json::from_slice(&text).unwrap();
        let list: Value = serde_json::from_str(push["data"].as_str().unwrap()).unwrap();
        if list["hosts"].as_array().unwrap().len() == count {
            return (push, list, sender);
        }
    }
}

#[tokio::test]
async fn a_polling_client_gets_udp_pushes_that_are_repeated_until_acknowledged() {
    let node = TestNode::standalone();
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let port = socket.local_addr().unwrap().port();
    let list = "/nacos/v1/ns/instance/list?serviceName=DEFAULT_GROUP@@orders&clusters=east";
    node.send_ok(&format!("GET {list}&clientIP=127.0.0.1&udpPort={port}"))
        .await;

    node.send_ok(&format!("POST {INSTANCE}&clusterName=east"))
        .await;
    let (push, list, sender) = receive_udp_push(&socket, 1).await;
    assert_eq!(push["type"], "dom");
    assert_eq!(
        (&list["name"], &list["clusters"]),
        (&json!("DEFAULT_GROUP@@orders"), &json!("east"))
    );

    assert_eq!(receive_udp_push(&socket, 1).await.0, push);
    let ack = json!({ "type": "push-ack", "lastRefTime": push["lastRefTime"].to_string() });
    socket
        .send_to(ack.to_string().as_bytes(), sender)
        .await
        .unwrap();

    // This list is long enough to be compressed.
    for digit in 0..9 {
        node.send_ok(&format!("POST {INSTANCE}{digit}&clusterName=east"))
            .await;
    }
    receive_udp_push(&socket, 10).await;

    let subscribers = node
        .send_ok("GET /nacos/v1/ns/service/subscribers?serviceName=orders")
        .await;
    assert_eq!(
        field_values(&subscribers["subscribers"], "port"),
        json!([port])
    );
}
