#![allow(clippy::unwrap_used, reason = "helpers of tests")]
//! Calls over real sockets, in both directions.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_net::bolt::{
    CallError, Client, ClientEvent, ClientOptions, PeerState, SessionOptions,
};
use diwan_core_net::{Server, ServerOptions};
use tokio::sync::mpsc;

use crate::support::*;

fn start_server() -> Server {
    start_bolt_server(ServerOptions::default(), SessionOptions::default())
}

/// Connects a client, and returns it with the receiver of its connection events.
fn connect_with_events(
    addr: SocketAddr,
    mut options: ClientOptions,
) -> (Client, mpsc::UnboundedReceiver<ClientEvent>) {
    let (events, event_receiver) = mpsc::unbounded_channel();
    options.events = Some(Arc::new(move |event: &ClientEvent| {
        drop(events.send(event.clone()))
    }));
    (Client::connect(addr, options).unwrap(), event_receiver)
}

fn connect_client(addr: SocketAddr) -> Client {
    Client::connect(addr, ClientOptions::default()).unwrap()
}

#[tokio::test]
async fn out_of_order_responses_match_their_requests() {
    let server = start_server();
    let client = connect_client(server.local_addr());
    let peer = client.peer();

    let mut calls = Vec::new();
    for index in 0..200usize {
        let wait = (200 - index).to_string();
        let peer = peer.clone();
        calls.push(tokio::spawn(async move {
            let action = if index.is_multiple_of(2) {
                "later"
            } else {
                "echo"
            };
            (
                wait.clone(),
                call_action(&peer, action, wait.as_bytes()).await,
            )
        }));
    }

    for task in calls {
        let (sent, received) = task.await.unwrap();
        assert_eq!(received, Ok(sent.into_bytes()));
    }
    assert_eq!(server.in_flight(), 0);
}

#[tokio::test]
async fn slow_call_does_not_delay_others_on_its_connection() {
    let server = start_server();
    let client = connect_client(server.local_addr());
    let slow = tokio::spawn({
        let peer = client.peer().clone();
        async move { call_action(&peer, "later", b"60000").await }
    });
    assert_eq!(
        call_action(client.peer(), "echo", b"quick").await,
        Ok(b"quick".to_vec())
    );
    assert!(!slow.is_finished());
}

#[tokio::test]
async fn frames_of_all_sizes_arrive_intact() {
    let server = start_server();
    let client = connect_client(server.local_addr());
    for bytes in [0, 1, 1000, 65_535, 131_072, 131_073, 1 << 20, 10_000_001] {
        let content: Vec<u8> = (0..bytes).map(|index| (index % 251) as u8).collect();
        let response = call_action(client.peer(), "echo", &content).await.unwrap();
        assert!(response == content, "{bytes} bytes");
    }
}

#[tokio::test]
async fn call_times_out_and_its_late_response_is_ignored() {
    let server = start_server();
    let client = connect_client(server.local_addr());
    let addr = server.local_addr();
    let timeout = Duration::from_millis(20);

    assert_eq!(
        call_within(client.peer(), "later", b"60", timeout).await,
        Err(CallError::Timeout { addr, timeout })
    );
    assert_eq!(
        call_action(client.peer(), "later", b"100").await,
        Ok(b"100".to_vec())
    );

    let counters = client.stats().snapshot();
    assert!(counters.contains(&("calls_timed_out", 1)), "{counters:?}");
    assert!(counters.contains(&("responses_unknown", 1)), "{counters:?}");
}

#[tokio::test]
async fn dropped_call_no_longer_counts_as_in_flight() {
    let server = start_server();
    let client = connect_client(server.local_addr());
    let peer = client.peer();
    let abandoned =
        tokio::time::timeout(Duration::from_millis(20), call_action(peer, "later", b"60")).await;
    assert!(abandoned.is_err());
    assert_eq!(peer.calls_in_flight(), 0);
    assert_eq!(
        call_action(peer, "echo", b"next").await,
        Ok(b"next".to_vec())
    );
}

#[tokio::test]
async fn the_server_calls_its_client_on_the_same_connection() {
    let server = start_server();
    let options = ClientOptions {
        handler: Some(Arc::new(|| Rc::new(ActionHandler))),
        ..ClientOptions::default()
    };
    let client = Client::connect(server.local_addr(), options).unwrap();

    for _ in 0..3 {
        assert_eq!(
            call_action(client.peer(), "call me back", b"").await,
            Ok(br#"Ok("are you there?")"#.to_vec())
        );
    }
    assert_eq!(server.connections(), 1);
}

#[tokio::test]
async fn calls_beyond_the_limit_fail_immediately() {
    let server = start_server();
    let session = SessionOptions {
        calls_max: 2,
        ..SessionOptions::default()
    };
    let client = Client::connect(
        server.local_addr(),
        ClientOptions {
            session,
            ..ClientOptions::default()
        },
    )
    .unwrap();

    let slow: Vec<_> = (0..2)
        .map(|_| {
            client.peer().call(Duration::from_secs(9), |out, id| {
                write_request(out, id, "later", b"60000");
                Ok(())
            })
        })
        .collect();

    let rejected = call_action(client.peer(), "echo", b"").await;
    assert_eq!(
        rejected,
        Err(CallError::TooManyCalls {
            addr: server.local_addr(),
            limit: 2
        })
    );

    drop(slow);
    assert_eq!(
        call_action(client.peer(), "echo", b"x").await,
        Ok(b"x".to_vec())
    );
}

#[tokio::test]
async fn client_reconnects_after_a_server_restart() {
    let first = start_server();
    let addr = first.local_addr();
    let options = ClientOptions {
        reconnect: (Duration::from_millis(5), Duration::from_millis(20)),
        ..ClientOptions::default()
    };
    let (client, mut event_receiver) = connect_with_events(addr, options);
    assert!(matches!(
        event_receiver.recv().await,
        Some(ClientEvent::Connected(_))
    ));

    // While the server is down, reconnecting fails and calls fail without being sent.
    first.stop(Duration::from_millis(100)).await;
    assert!(matches!(
        event_receiver.recv().await,
        Some(ClientEvent::Closed(..))
    ));
    assert!(matches!(
        event_receiver.recv().await,
        Some(ClientEvent::ConnectFailed(..))
    ));

    let rejected = call_action(client.peer(), "echo", b"x").await.unwrap_err();
    assert!(rejected.was_not_sent(), "{rejected}");

    // The client finds a new server at the same address.
    let second = Server::start(
        addr,
        vec![diwan_core_net::bolt::Bolt::new(
            Arc::new(|| Rc::new(ActionHandler)),
            SessionOptions::default(),
        )],
        ServerOptions::default(),
    )
    .unwrap();
    while !matches!(event_receiver.recv().await, Some(ClientEvent::Connected(_))) {}
    assert_eq!(
        call_action(client.peer(), "echo", b"again").await,
        Ok(b"again".to_vec())
    );
    drop(second);
}

/// A load balancer skips a client that is not connecting or connected.
#[test]
fn a_client_is_never_reported_closed_while_it_connects() {
    let server = start_server();
    for _ in 0..300 {
        let client = connect_client(server.local_addr());
        loop {
            match client.state() {
                PeerState::Connected => break,
                state => assert_ne!(state, PeerState::Closed),
            }
        }
    }
}

#[tokio::test]
async fn a_lazy_client_connects_at_its_first_call() {
    let server = start_server();
    let options = ClientOptions {
        lazy: true,
        connections: 3,
        ..ClientOptions::default()
    };
    let client = Client::connect(server.local_addr(), options).unwrap();
    assert_eq!(client.state(), PeerState::Connecting);
    assert_eq!(
        call_action(client.peer(), "echo", b"x").await,
        Ok(b"x".to_vec())
    );
    assert_eq!(server.connections(), 1);
}

#[tokio::test]
async fn heartbeats_keep_idle_connections_and_detect_a_dead_server() {
    let mut options = ServerOptions::default();
    options.limits.idle_timeout = Duration::from_millis(150);
    let server = start_bolt_server(options, SessionOptions::default());
    let client_options = |heartbeat_ms| ClientOptions {
        heartbeat_interval: Duration::from_millis(heartbeat_ms),
        heartbeat_timeout: Duration::from_millis(20),
        ..ClientOptions::default()
    };

    let with_heartbeats = Client::connect(server.local_addr(), client_options(30)).unwrap();
    let (without_heartbeats, mut event_receiver) =
        connect_with_events(server.local_addr(), client_options(60_000));

    // The connection without heartbeats reaches the server's idle limit; the other does not.
    assert!(matches!(
        event_receiver.recv().await,
        Some(ClientEvent::Connected(_))
    ));
    assert!(matches!(
        event_receiver.recv().await,
        Some(ClientEvent::Closed(..))
    ));
    assert_eq!(with_heartbeats.peer().state(), PeerState::Connected);
    let stats = with_heartbeats.stats().snapshot();
    assert!(stats.contains(&("connections_opened", 1)), "{stats:?}");
    drop(without_heartbeats);

    // A listener that accepts but never responds.
    let silent = tokio::net::TcpListener::bind(ANY).await.unwrap();
    let (_client, mut event_receiver) =
        connect_with_events(silent.local_addr().unwrap(), client_options(10));
    assert!(matches!(
        event_receiver.recv().await,
        Some(ClientEvent::Connected(_))
    ));
    let Some(ClientEvent::Closed(_, reason)) = event_receiver.recv().await else {
        panic!()
    };
    assert_eq!(reason, "3 heartbeats without a response");
}

#[tokio::test]
async fn stopping_server_finishes_in_flight_calls_and_rejects_new_ones() {
    let server = start_server();
    let client = connect_client(server.local_addr());

    let in_flight_call = tokio::spawn({
        let peer = client.peer().clone();
        async move { call_action(&peer, "later", b"150").await }
    });
    while server.in_flight() == 0 {
        tokio::task::yield_now().await;
    }

    let stats = server.stats().clone();
    let stopped = tokio::spawn(server.stop(Duration::from_secs(20)));

    // The new call is rejected with a status instead of a closed connection, after the in-flight
    // call completes.
    let rejected = loop {
        let response = client.peer().call(Duration::from_secs(5), |out, id| {
            write_request(out, id, "echo", b"");
            Ok(())
        });
        let response = response.await.unwrap();
        match response.frame().head.kind {
            diwan_wire_bolt::Kind::Response { status: 0 } => {}
            other => break other,
        }
    };

    assert_eq!(rejected, diwan_wire_bolt::Kind::Response { status: 4 });
    assert_eq!(in_flight_call.await.unwrap(), Ok(b"150".to_vec()));
    stopped.await.unwrap();
    assert!(
        stats
            .snapshot()
            .iter()
            .any(|&(name, count)| name == "requests_draining" && count > 0)
    );
}

#[tokio::test]
async fn server_with_reuse_port_serves_all_connections() {
    let options = ServerOptions {
        reuse_port: true,
        ..ServerOptions::default()
    };
    let server = start_bolt_server(options, SessionOptions::default());
    // The kernel spreads by a hash of the ports: with this many connections both workers get some.
    let clients: Vec<_> = (0..20)
        .map(|_| connect_client(server.local_addr()))
        .collect();
    for client in &clients {
        assert_eq!(
            call_action(client.peer(), "echo", b"x").await,
            Ok(b"x".to_vec())
        );
    }
    assert_eq!(server.connections(), 20);
}

#[tokio::test]
async fn calls_to_a_peer_that_does_not_read_fail_before_memory_runs_out() {
    // A listener that never reads from its connections.
    let silent = tokio::net::TcpListener::bind(ANY).await.unwrap();
    let mut options = ClientOptions::default();
    options.limits.outbox_bytes_max = 1 << 20;
    let client = Client::connect(silent.local_addr().unwrap(), options).unwrap();

    let mut calls = Vec::new();
    for _ in 0..200 {
        calls.push(client.peer().call(Duration::from_secs(2), |out, id| {
            write_request(out, id, "echo", &vec![0; 100_000]);
            Ok(())
        }));
    }

    let mut rejected = 0;
    for call in calls {
        if let Err(CallError::SendBufferFull { bytes, .. }) = call.await {
            assert!(bytes < 2 << 20, "{bytes}");
            rejected += 1;
        }
    }
    assert!(rejected > 50, "{rejected}");
}
