#![allow(clippy::unwrap_used, reason = "tests")]
//! Tests of service requests and forwarded proposals between nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_core_net::bolt::ClientOptions;
use diwan_storage_runtime::{ProposeError, ServiceError};
use diwan_testkit::{eventually_value_async, wait_timeout};

use crate::support;
use crate::support::*;

const CLASS: &str = "diwan.test.Echo";
const SECRET: &str = "the secret of these nodes";

#[tokio::test]
async fn service_responds_to_members_and_rejects_unauthenticated_callers() {
    let ids = free_peer_ids("127.0.0.1", 2);
    let start = |id| {
        TestNode::start(id, vec![counter_group("g", &ids)], |options| {
            options.token = cluster_token(SECRET);
        })
    };
    let caller = start(&ids[0]);
    let server = start(&ids[1]);

    let call = |content: &'static str| {
        let content = Bytes::from_static(content.as_bytes());
        caller
            .handle
            .call(ids[1].clone(), CLASS, content, wait_timeout())
    };

    // Wait until the other node is reachable and reports that it has no such service.
    eventually_value_async(
        async || call("too early").await.unwrap_err().to_string(),
        |error| error.starts_with("status"),
    )
    .await;

    // The service echoes from another thread. For "fail" it drops the reply, which is an error.
    let handler = |content: Bytes, reply: diwan_storage_runtime::ServiceReply| {
        if &content[..] == b"fail" {
            return drop(reply);
        }
        std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(10));
            reply.send(content);
        });
    };
    server.handle.serve(CLASS, Arc::new(handler));
    // This round trip ensures that the node has registered the service.
    server.handle.query(|_| ()).await.unwrap();

    assert_eq!(call("hello").await.unwrap(), "hello");
    let error = call("fail").await.unwrap_err().to_string();
    assert!(error.starts_with("status"), "{error}");

    // A connection without the token handshake does not reach the service.
    let unauthenticated = connect_without_handshake(server.addr(), ClientOptions::default());
    let response = support::call_class(&unauthenticated, CLASS, b"hello")
        .await
        .unwrap();
    assert_ne!(response.frame().content, b"hello");
    server
        .wait_for_metrics("the stranger counts", |metrics| metrics.untokened == 1)
        .await;

    // A call to a node that is not running is reported as not sent.
    let unreachable_node = free_peer_ids("127.0.0.1", 1).remove(0);
    let content = Bytes::new();
    let pending = caller
        .handle
        .call(unreachable_node, CLASS, content, wait_timeout());
    let error = pending.await.unwrap_err();
    assert!(matches!(error, ServiceError::NotSent(_)), "{error:?}");
}

#[tokio::test]
async fn proposal_is_forwarded_to_the_leader_from_any_node() {
    let ids = free_peer_ids("127.0.0.1", 3);
    let nodes: Vec<TestNode> = ids
        .iter()
        .map(|id| TestNode::start(id, vec![counter_group("g", &ids)], |_| {}))
        .collect();

    for node in &nodes {
        node.wait_for_metrics("a leader", |metrics| {
            metrics.groups[0].status.leader.is_some()
        })
        .await;
    }

    for (number, node) in nodes.iter().enumerate() {
        let committed = node.handle.propose("g", Bytes::from_static(b"x")).await;
        assert_eq!(committed.unwrap().answer, (number + 1).to_string());
    }

    let unknown = nodes[0].handle.propose("nobody's", Bytes::new()).await;
    assert_eq!(unknown, Err(ProposeError::NoLeader));

    let large = vec![0; 64 << 20];
    let first_result = nodes[0].handle.propose("g", large.clone().into()).await;
    let second_result = nodes[1].handle.propose("g", large.into()).await;
    for result in [first_result, second_result] {
        assert!(
            matches!(
                result,
                Err(ProposeError::Refused(_) | ProposeError::Unknown(_))
            ),
            "{result:?}"
        );
    }
}
