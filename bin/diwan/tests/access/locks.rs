//! A lock of Nacos' `LockService` has one holder, also across a failover.

use std::time::Duration;

use diwan_testkit::{Signal, eventually, free_host, wait_timeout};
use serde_json::{Value, json};

use super::nacos_client::NacosClient;
use super::node::{ALL_LOGINS, LoginNode};
use crate::support::stable_leader_settings;

const LONG_LEASE_MS: i64 = 600_000;

async fn send_lock_request(client: &NacosClient, operation: &str, lease_ms: i64) -> Value {
    let lock = json!({ "key": "nightly", "expiredTime": lease_ms, "lockType": "NACOS_LOCK" });
    let request = json!({ "lockInstance": lock, "lockOperationEnum": operation });
    client.call("LockOperationRequest", request).await["result"].take()
}

async fn acquire_lock(client: &NacosClient) -> Value {
    send_lock_request(client, "ACQUIRE", LONG_LEASE_MS).await
}

async fn release_lock(client: &NacosClient) -> Value {
    send_lock_request(client, "RELEASE", 0).await
}

/// Repeats `attempt` while it returns `pending`, and returns its first other result.
async fn repeat_while(pending: Value, attempt: impl AsyncFn() -> Value) -> Value {
    let repeat = async {
        loop {
            match attempt().await {
                result if result == pending => tokio::time::sleep(Duration::from_millis(50)).await,
                result => return result,
            }
        }
    };
    tokio::time::timeout(wait_timeout(), repeat).await.unwrap()
}

#[tokio::test]
async fn a_client_whose_lease_has_ended_cannot_release_its_successor() {
    let root = tempfile::tempdir().unwrap();
    let node = LoginNode::start(root.path(), ALL_LOGINS, &[]);
    node.add_user("app", json!({}), &["prod"]);
    // Both have the same user, address and application.
    let first = NacosClient::connect(&node, "app").await;
    let second = NacosClient::connect(&node, "app").await;

    assert_eq!(send_lock_request(&first, "ACQUIRE", 100).await, true);
    assert_eq!(
        repeat_while(false.into(), async || acquire_lock(&second).await).await,
        true
    );

    assert_eq!(release_lock(&first).await, false);
    assert_eq!(acquire_lock(&first).await, false);
    assert_eq!(release_lock(&second).await, true);
    assert_eq!(acquire_lock(&first).await, true);
}

#[tokio::test]
async fn the_holder_keeps_and_releases_its_lock_after_a_failover() {
    let root = tempfile::tempdir().unwrap();
    let hosts: [String; 3] = std::array::from_fn(|_| free_host());
    let peers = hosts
        .each_ref()
        .map(|host| format!("{host}:8701"))
        .join(",");
    let settings = format!(
        "{ALL_LOGINS}\ncluster.token_file = 'TOKEN_FILE'\n{}",
        stable_leader_settings()
    );
    let mut nodes = Vec::from(
        hosts
            .each_ref()
            .map(|host| LoginNode::spawn(root.path(), host, &settings, &["--peers", &peers])),
    );
    nodes.iter().for_each(LoginNode::wait_for_ready);
    for name in ["holder", "rival"] {
        nodes[0].add_user(name, json!({}), &["prod"]);
    }
    for node in &nodes {
        node.server.wait_for_text("GET /config/v1/grants", "rival");
    }

    let is_leader = |node: &LoginNode| node.server.get("/raft/config")["leading"] == true;
    let leader_index = eventually("a leader", || {
        nodes.iter().position(is_leader).ok_or("none")
    });
    let mut leader = nodes.remove(leader_index);
    let holder = NacosClient::connect(&leader, "holder").await;

    // A client with the holder's identity cannot release while the holder's node is paused.
    let twin = NacosClient::connect(&nodes[0], "holder").await;
    assert_eq!(acquire_lock(&twin).await, true);
    nodes[0].server.signal(Signal::STOP);
    assert_ne!(release_lock(&holder).await, true);
    nodes[0].server.signal(Signal::CONT);
    assert_eq!(
        repeat_while(Value::Null, async || release_lock(&twin).await).await,
        true
    );

    assert_eq!(acquire_lock(&holder).await, true);
    leader.server.kill();

    // A request fails, and has no result, while there is no leader.
    let rival = NacosClient::connect(&nodes[0], "rival").await;
    assert_eq!(
        repeat_while(Value::Null, async || acquire_lock(&rival).await).await,
        false
    );
    assert_eq!(
        repeat_while(Value::Null, async || release_lock(&rival).await).await,
        false
    );

    let holder = NacosClient::connect(&nodes[1], "holder").await;
    assert_eq!(
        repeat_while(Value::Null, async || release_lock(&holder).await).await,
        true
    );
    assert_eq!(acquire_lock(&rival).await, true);
}
