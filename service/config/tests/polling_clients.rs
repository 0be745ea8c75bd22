//! Tests of how the admin API lists polling clients.

use std::time::Duration;

use diwan_service_config::state::Audience;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::cluster::{Cluster, Node};

/// Returns each watcher's release number and whether that release is current.
async fn watcher_releases(node: &Node) -> Vec<(Value, bool)> {
    let path = "/config/v1/items/public/g/limits/watchers";
    let (_, response) = node.request_text("127.0.0.1", "GET", path, &[], "").await;
    let response: Value = serde_json::from_str(&response).unwrap();
    let watchers = response["watchers"].as_array().unwrap().iter();
    watchers
        .map(|watcher| (watcher["release"].clone(), watcher["is_current"] == true))
        .collect()
}

/// Sends an Apollo long poll with the notification ID `notification_id` and returns the HTTP
/// status.
async fn apollo_long_poll(node: &Node, notification_id: i64) -> u16 {
    let notifications =
        json!([{ "namespaceName": "limits", "notificationId": notification_id }]).to_string();
    let notifications = notifications.replace('"', "%22").replace('{', "%7B");
    let notifications = notifications.replace('}', "%7D").replace('[', "%5B");
    let path = format!(
        "/notifications/v2?appId=public&cluster=g&ip=10.0.0.9&notifications={notifications}"
    );
    node.request_text("127.0.0.1", "GET", &path, &[], "")
        .await
        .0
}

#[tokio::test(start_paused = true)]
async fn apollo_clients_are_listed_with_their_release_between_polls() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];
    node.publish("a=1", None).await;

    let read_path = "/configs/public/g/limits?ip=10.0.0.9&label=canary";
    assert_eq!(
        node.request_text("127.0.0.1", "GET", read_path, &[], "")
            .await
            .0,
        200
    );
    assert_eq!(watcher_releases(node).await, [(1.into(), true)]);

    let canary = Audience::Label {
        name: "label".to_owned(),
        value: "canary".to_owned(),
    };
    node.publish("a=2", Some(canary)).await;
    assert_eq!(watcher_releases(node).await, [(1.into(), false)]);

    // The client is notified and reads from another node. Its polls do not carry its label.
    assert_eq!(apollo_long_poll(node, 1).await, 200);
    assert_eq!(watcher_releases(node).await, [(1.into(), false)]);
    assert_eq!(apollo_long_poll(node, 2).await, 304);
    assert_eq!(watcher_releases(node).await, [(2.into(), true)]);

    sleep(Duration::from_secs(5)).await;
    assert_eq!(watcher_releases(node).await, [(2.into(), true)]);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(watcher_releases(node).await, []);
}

#[tokio::test(start_paused = true)]
async fn nacos_http_clients_are_listed_with_their_release_between_polls() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];
    node.publish("a=1", None).await;
    let md5 = diwan_service_config::state::md5_of("a=1");
    let form = format!("Listening-Configs=limits%02g%02{md5}%01");
    let headers = [("Long-Pulling-Timeout", "30000")];
    let path = "/nacos/v1/cs/configs/listener";
    let response = node
        .request_text("10.0.0.1", "POST", path, &headers, &form)
        .await;
    assert_eq!(response, (200, String::new()));
    assert_eq!(watcher_releases(node).await, [(1.into(), true)]);
}
