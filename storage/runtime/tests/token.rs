#![allow(clippy::unwrap_used, reason = "tests")]
//! Tests of the cluster token on real sockets. Peers without the token are rejected and counted.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use diwan_core_net::bolt::{CallError, Client, ClientOptions};
use diwan_storage_raft::PeerId;
use diwan_storage_replica::{batch, hello};
use diwan_storage_runtime::{CliClient, ClusterToken};
use diwan_testkit::{eventually_async, wait_timeout};
use diwan_wire_bolt::{Kind, Status};
use diwan_wire_jraft::{
    AppendEntriesRequest, EntryMeta, GetFileRequest, GetLeaderRequest, Message, PingRequest,
    RequestVoteRequest, TimeoutNowRequest,
};

use crate::support::*;

const SECRET: &str = "the secret of these nodes";
const EACCES: Option<i32> = Some(1016);

fn get_leader_request(group: &str) -> Message {
    Message::GetLeaderRequest(GetLeaderRequest {
        group_id: group.into(),
        peer_id: None,
    })
}

/// Returns sample Raft and CLI requests for a group.
fn sample_requests(group: &str, to: &PeerId) -> Vec<Message> {
    let group_id = group.to_owned();
    let server_id = "127.0.0.1:9".to_owned();
    let peer_id = to.to_string();

    // The high terms would depose the leader if a request were accepted.
    vec![
        Message::RequestVoteRequest(RequestVoteRequest {
            group_id: group_id.clone(),
            server_id: server_id.clone(),
            peer_id: peer_id.clone(),
            term: 1_000,
            last_log_term: 1_000,
            last_log_index: 1_000,
            pre_vote: false,
            transfer: None,
            cluster: None,
        }),
        Message::AppendEntriesRequest(AppendEntriesRequest {
            group_id: group_id.clone(),
            server_id: server_id.clone(),
            peer_id: peer_id.clone(),
            term: 1_000,
            prev_log_term: 0,
            prev_log_index: 0,
            entries: Vec::<EntryMeta>::new(),
            committed_index: 0,
            data: None,
            quiesce: None,
            cluster: None,
        }),
        Message::TimeoutNowRequest(TimeoutNowRequest {
            group_id,
            server_id,
            peer_id,
            term: 1_000,
            cluster: None,
        }),
        Message::GetFileRequest(GetFileRequest {
            reader_id: 1,
            filename: "data".into(),
            count: 1,
            offset: 0,
            read_partly: None,
        }),
        Message::PingRequest(PingRequest { send_timestamp: 1 }),
        get_leader_request(group),
    ]
}

#[tokio::test]
async fn nodes_with_the_same_token_commit_and_operators_need_it() {
    // Test with an IP address and with a host name.
    for host in ["127.0.0.1", "localhost"] {
        let ids = free_peer_ids(host, 3);
        let nodes: Vec<TestNode> = ids
            .iter()
            .map(|id| {
                TestNode::start(id, vec![counter_group("g", &ids)], |options| {
                    options.token = cluster_token(SECRET);
                })
            })
            .collect();

        assert_eq!(commit_on_any(&nodes, "g").await, 1);
        for node in &nodes {
            node.wait_for_metrics("every member has it", |metrics| {
                metrics.groups[0].status.applied >= 2
            })
            .await;
            let metrics = node.metrics().await;
            assert_eq!(
                (
                    metrics.untokened,
                    metrics.hellos_refused,
                    metrics.hellos_failed
                ),
                (0, 0, 0)
            );
        }

        // Operators also need the token.
        let mut operator = CliClient::new(wait_timeout(), cluster_token(SECRET), None).unwrap();
        operator.leader("g", &ids[..1]).await.unwrap();

        let mut without_token = CliClient::new(wait_timeout(), None, None).unwrap();
        let error = without_token.leader("g", &ids[..1]).await.unwrap_err();
        // 1016 is JRaft's EACCES.
        assert!(error.to_string().contains("(1016)"), "{error}");

        let mut with_wrong_token = CliClient::new(
            wait_timeout(),
            cluster_token("another secret altogether"),
            None,
        )
        .unwrap();
        let error = with_wrong_token.leader("g", &ids[..1]).await.unwrap_err();
        let expected_message = "the cluster tokens differ";
        assert!(error.to_string().contains(expected_message), "{error}");
    }
}

/// A third member without the right token is excluded, and the other two continue without it.
async fn assert_third_member_is_excluded(third_token: Option<ClusterToken>) {
    let ids = free_peer_ids("127.0.0.1", 3);
    let start = |id, token| {
        TestNode::start(id, vec![counter_group("g", &ids)], |observed| {
            observed.token = token
        })
    };
    let nodes = [
        start(&ids[0], cluster_token(SECRET)),
        start(&ids[1], cluster_token(SECRET)),
    ];
    let has_token = third_token.is_some();
    let third = start(&ids[2], third_token);

    let count_before = commit_on_any(&nodes, "g").await;
    for node in &nodes {
        node.wait_for_metrics("refused at its end", |observed| {
            if has_token {
                observed.hellos_refused > 0 && observed.hellos_failed > 0
            } else {
                observed.untokened > 0 && observed.hellos_failed > 0
            }
        })
        .await;
    }

    third
        .wait_for_metrics("a rejected handshake", |observed| {
            observed.hellos_refused > 0 && (!has_token || observed.hellos_failed > 0)
        })
        .await;

    assert_eq!(commit_on_any(&nodes, "g").await, count_before + 1);
    let third_metrics = third.metrics().await;
    let status = &third_metrics.groups[0].status;
    assert_eq!((status.committed, status.leader.clone()), (0, None));
}

#[tokio::test]
async fn member_with_another_token_is_rejected_in_both_directions() {
    assert_third_member_is_excluded(cluster_token("another secret altogether")).await;
}

#[tokio::test]
async fn member_without_a_token_is_rejected_in_both_directions() {
    assert_third_member_is_excluded(None).await;
}

#[tokio::test]
async fn listed_jraft_member_participates_without_a_token() {
    let ids = free_peer_ids("127.0.0.1", 2);
    let listed = |ids: &[PeerId]| {
        let mut group = counter_group("g", ids);
        group.jraft = vec![ids[1].to_string().parse().unwrap()];
        vec![group]
    };

    let nodes = [
        TestNode::start(&ids[0], listed(&ids), |observed| {
            observed.token = cluster_token(SECRET)
        }),
        TestNode::start(&ids[1], vec![counter_group("g", &ids)], |_| {}),
    ];

    // Both nodes are needed for a majority.
    assert_eq!(commit_on_any(&nodes, "g").await, 1);
    for node in &nodes {
        let observed = node.metrics().await;
        assert_eq!(
            (
                observed.untokened,
                observed.hellos_refused,
                observed.hellos_failed
            ),
            (0, 0, 0)
        );
    }
}

#[tokio::test]
async fn jraft_requests_are_accepted_only_for_groups_that_list_the_address() {
    let ids = free_peer_ids("127.0.0.1", 1);
    // Only the group `open` accepts JRaft requests from this host without the token.
    let mut open = counter_group("open", &ids);
    open.jraft = vec!["127.0.0.1".parse().unwrap()];
    let groups = vec![open, counter_group("closed", &ids)];
    let nodes = [TestNode::start(&ids[0], groups, |options| {
        options.token = cluster_token(SECRET);
        options.app = Some(Arc::new(|_, mut incoming| {
            incoming.responder.send_status(Status::Success);
        }));
    })];

    commit_on_any(&nodes, "open").await;
    commit_on_any(&nodes, "closed").await;
    let client = connect_without_handshake(nodes[0].addr(), ClientOptions::default());

    let response = send_jraft_request(&client, &get_leader_request("open")).await;
    assert!(
        matches!(&response, Message::GetLeaderResponse(item) if item.leader_id == ids[0].to_string()),
        "{response:?}"
    );

    let pong = send_jraft_request(
        &client,
        &Message::PingRequest(PingRequest { send_timestamp: 1 }),
    )
    .await;
    assert_eq!(response_error_code(&pong), Some(0));
    assert_eq!(nodes[0].metrics().await.untokened, 0);

    // Every request that names the other group is rejected, and does not change its term.
    let names_group = |message: &Message| {
        !matches!(
            message,
            Message::PingRequest(_) | Message::GetFileRequest(_)
        )
    };

    let closed_requests = sample_requests("closed", &ids[0]);
    let closed_requests: Vec<&Message> = closed_requests
        .iter()
        .filter(|item| names_group(item))
        .collect();
    for message in &closed_requests {
        assert_eq!(
            response_error_code(&send_jraft_request(&client, message).await),
            EACCES,
            "{message:?}"
        );
    }

    let metrics = nodes[0].metrics().await;
    assert_eq!(metrics.untokened, closed_requests.len() as u64);
    let closed = metrics.groups.iter().find(|item| item.name == "closed");
    assert!(closed.unwrap().status.term < 1_000);

    // Application requests do not require the token.
    let response = call_class(&client, "application", b"").await.unwrap();
    assert!(response.frame().class.is_empty());
    assert_eq!(
        nodes[0].metrics().await.untokened,
        closed_requests.len() as u64
    );
}

#[tokio::test]
async fn unauthenticated_connection_has_all_member_requests_rejected() {
    let ids = free_peer_ids("127.0.0.1", 1);
    let nodes = [TestNode::start(
        &ids[0],
        vec![counter_group("g", &ids)],
        |options| {
            options.token = cluster_token(SECRET);
        },
    )];

    commit_on_any(&nodes, "g").await;
    let client = connect_without_handshake(nodes[0].addr(), ClientOptions::default());
    let requests = sample_requests("g", &ids[0]);
    for message in &requests {
        assert_eq!(
            response_error_code(&send_jraft_request(&client, message).await),
            EACCES,
            "{message:?}"
        );
    }

    // A batch is rejected before it is decoded, so even an empty one fails.
    let rejection = call_class(&client, batch::CLASS, b"").await.unwrap();
    assert_eq!(
        rejection.frame().class,
        b"com.alipay.sofa.jraft.rpc.RpcRequests$ErrorResponse"
    );

    let metrics = nodes[0].metrics().await;
    assert_eq!(metrics.untokened, requests.len() as u64 + 1);
    assert_eq!(metrics.malformed, 0);
    commit_on_any(&nodes, "g").await;
}

#[tokio::test]
async fn large_frames_need_the_token_a_listed_address_or_an_application() {
    for (is_listed, has_app, expected) in [
        (false, false, Status::ServerDeserialException),
        (true, false, Status::NoProcessor),
        (false, true, Status::Success),
    ] {
        let ids = free_peer_ids("127.0.0.1", 1);
        let mut group = counter_group("g", &ids);
        if is_listed {
            group.jraft = vec!["127.0.0.1".parse().unwrap()];
        }
        let node = TestNode::start(&ids[0], vec![group], |options| {
            options.token = cluster_token(SECRET);
            if has_app {
                options.app = Some(Arc::new(|_, mut incoming| {
                    incoming.responder.send_status(Status::Success);
                }));
            }
        });

        let client = connect_without_handshake(node.addr(), ClientOptions::default());
        let response = call_class(&client, "application", &[0; 5_000]).await;
        let status = expected.code();
        assert_eq!(
            response.unwrap().frame().head.kind,
            Kind::Response { status }
        );
        assert_eq!(
            node.metrics().await.untokened,
            u64::from(!is_listed && !has_app)
        );
    }
}

async fn send_handshake(client: &Client, content: &[u8]) -> Result<hello::Message, CallError> {
    let response = call_class(client, hello::CLASS, content).await?;
    Ok(hello::Message::decode(response.frame().content).unwrap())
}

#[tokio::test]
async fn recorded_handshake_cannot_be_replayed_on_another_connection() {
    let ids = free_peer_ids("127.0.0.1", 1);
    let nodes = [TestNode::start(
        &ids[0],
        vec![counter_group("g", &ids)],
        |options| {
            options.token = cluster_token(SECRET);
        },
    )];
    commit_on_any(&nodes, "g").await;

    // A member performs the handshake, and is admitted only after its proof.
    let member = connect_without_handshake(nodes[0].addr(), ClientOptions::default());
    let to = ids[0].to_string();
    let mut dialer = hello::Dialer::new(cluster_token(SECRET).unwrap(), &to, [7; 32]);
    let hello_frame = dialer.hello().encode();

    let challenge = send_handshake(&member, &hello_frame).await.unwrap();
    assert_eq!(
        response_error_code(&send_jraft_request(&member, &get_leader_request("g")).await),
        EACCES
    );
    let proof_frame = dialer
        .handle_response(&challenge)
        .unwrap()
        .unwrap()
        .encode();
    let accepted = send_handshake(&member, &proof_frame).await.unwrap();
    assert_eq!(dialer.handle_response(&accepted), Ok(None));

    let response = send_jraft_request(&member, &get_leader_request("g")).await;
    assert!(
        matches!(response, Message::GetLeaderResponse(_)),
        "{response:?}"
    );

    // An eavesdropper replays the same two requests.
    let eavesdropper = connect_without_handshake(nodes[0].addr(), ClientOptions::default());
    assert!(matches!(
        send_handshake(&eavesdropper, &hello_frame).await,
        Ok(hello::Message::Challenge { nonce }) if challenge != hello::Message::Challenge { nonce }
    ));
    assert_eq!(
        send_handshake(&eavesdropper, &proof_frame).await,
        Ok(hello::Message::Refused(hello::RejectionReason::OtherToken))
    );

    let metrics = nodes[0].metrics().await;
    // The one rejected request was sent before the handshake.
    assert_eq!((metrics.hellos_refused, metrics.untokened), (1, 1));
    // The connection is closed after a failed handshake.
    eventually_async("the connection to close", async || {
        eavesdropper.stats().connections_closed.load(Relaxed) > 0
    })
    .await;
}
