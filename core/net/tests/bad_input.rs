#![allow(clippy::unwrap_used, reason = "helpers of tests")]
//! Tests with broken, slow or abusive peers. Each is rejected and counted, and other clients are
//! unaffected.

use std::rc::Rc;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use diwan_core_net::bolt::{Bolt, Client, ClientOptions, SessionOptions};
use diwan_core_net::*;
use diwan_testkit::eventually_async;
use diwan_wire_bolt::{FrameWriter, Head, Kind, Status};
use tokio::time::Instant;

use crate::support::*;

fn counter_value(server: &Server, name: &str) -> u64 {
    server
        .stats()
        .snapshot()
        .into_iter()
        .find(|(counter, _)| *counter == name)
        .unwrap()
        .1
}

fn request_frame(action: &str, content: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    write_request(&mut out, 5, action, content);
    out
}

#[tokio::test]
async fn truncated_frames_do_not_affect_other_connections() {
    let server = start_bolt_server(ServerOptions::default(), SessionOptions::default());
    let mut bystander = RawClient::connect(server.local_addr()).await;
    let frame_bytes = request_frame("echo", b"content");
    for end in 1..frame_bytes.len() {
        let mut raw = RawClient::connect(server.local_addr()).await;
        raw.send(&frame_bytes[..end]).await;
        drop(raw);
    }
    assert!(bystander.is_alive().await);
    assert_eq!(counter_value(&server, "framing_lost"), 0);
}

#[tokio::test]
async fn framing_error_closes_the_connection_after_earlier_responses() {
    let server = start_bolt_server(ServerOptions::default(), SessionOptions::default());
    let mut bystander = RawClient::connect(server.local_addr()).await;

    for garbage in [
        &b"\x01\x09"[..],
        b"\x01\x01\0\x01\x01\0\0\0\x05\x01\0\0\0\0\xff\xff\0\0\0\0\0\0",
        b"\x03",
    ] {
        let mut raw = RawClient::connect(server.local_addr()).await;
        raw.send(&[&request_frame("echo", b"first"), garbage].concat())
            .await;
        assert_eq!(raw.receive().await, Some((5, 0, b"first".to_vec())));
        assert_eq!(raw.receive().await, None);
    }

    assert_eq!(counter_value(&server, "framing_lost"), 3);
    assert!(bystander.is_alive().await);
}

#[tokio::test]
async fn a_wrong_crc_closes_the_connection() {
    let server = start_bolt_server(ServerOptions::default(), SessionOptions::default());
    let mut frame = Vec::new();
    let head = Head {
        version: diwan_wire_bolt::Version::V2Crc,
        switch: 1,
        ..Head::request(5, 1, 0)
    };
    let mut writer = FrameWriter::begin(&mut frame, head, b"echo");
    writer.content().extend_from_slice(b"intact");
    writer.finish().unwrap();

    let mut raw = RawClient::connect(server.local_addr()).await;
    raw.send(&frame).await;
    assert_eq!(raw.receive().await, Some((5, 0, b"intact".to_vec())));

    *frame.last_mut().unwrap() ^= 1;
    raw.send(&frame).await;
    assert_eq!(raw.receive().await, None);
    assert_eq!(counter_value(&server, "framing_lost"), 1);
}

#[tokio::test]
async fn unknown_protocol_is_rejected() {
    let server = start_bolt_server(ServerOptions::default(), SessionOptions::default());
    let mut raw = RawClient::connect(server.local_addr()).await;
    raw.send(b"GET / HTTP/1.1\r\n\r\n").await;
    assert_eq!(raw.receive().await, None);
    assert_eq!(counter_value(&server, "protocol_unknown"), 1);
}

#[tokio::test]
async fn oversized_frame_is_rejected_and_skipped() {
    let session = SessionOptions {
        frame_bytes_max: 1000,
        ..SessionOptions::default()
    };
    let server = start_bolt_server(ServerOptions::default(), session);
    let mut raw = RawClient::connect(server.local_addr()).await;

    for bytes in [1001, 5_000_000] {
        raw.send(&request_frame("echo", &vec![1; bytes])).await;
        assert_eq!(
            raw.receive().await,
            Some((5, Status::ServerDeserialException.code(), vec![]))
        );
        assert!(raw.is_alive().await, "after {bytes}");
    }

    assert_eq!(counter_value(&server, "frames_too_large"), 2);
}

#[tokio::test]
async fn declared_length_of_2_gb_is_rejected_immediately() {
    let server = start_bolt_server(ServerOptions::default(), SessionOptions::default());
    let mut frame = request_frame("echo", b"");
    let length_at = 18;
    frame[length_at..length_at + 4].copy_from_slice(&i32::MAX.to_be_bytes());
    let mut raw = RawClient::connect(server.local_addr()).await;
    raw.send(&frame).await;
    assert_eq!(
        raw.receive().await,
        Some((5, Status::ServerDeserialException.code(), vec![]))
    );
}

#[tokio::test]
async fn oversized_response_fails_only_its_call() {
    let server = start_bolt_server(ServerOptions::default(), SessionOptions::default());
    let session = SessionOptions {
        frame_bytes_max: 1000,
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

    let error = call_action(client.peer(), "echo", &[0; 2000])
        .await
        .unwrap_err();
    assert!(
        error
            .to_string()
            .ends_with("the response of 2020 bytes exceeds the limit of 1000"),
        "{error}"
    );
    assert_eq!(
        call_action(client.peer(), "echo", b"x").await,
        Ok(b"x".to_vec())
    );
}

#[tokio::test]
async fn half_open_connections_do_not_block_other_clients() {
    let options = ServerOptions {
        connections_max: 1001,
        ..ServerOptions::default()
    };
    let server = start_bolt_server(options, SessionOptions::default());
    let mut bystander = RawClient::connect(server.local_addr()).await;
    assert!(bystander.is_alive().await);

    let mut half_open = Vec::new();
    for index in 0..1000 {
        let mut raw = RawClient::connect(server.local_addr()).await;
        if index % 2 == 0 {
            raw.send(&request_frame("echo", b"never whole")[..30]).await;
        }
        half_open.push(raw);
    }
    assert!(bystander.is_alive().await);

    // A connection beyond the limit is closed immediately.
    let mut rejected = RawClient::connect(server.local_addr()).await;
    assert_eq!(rejected.receive().await, None);
    assert_eq!(counter_value(&server, "connections_refused"), 1);
}

#[tokio::test]
async fn slow_frame_closes_its_connection_after_the_timeout() {
    let mut options = ServerOptions::default();
    options.limits.frame_timeout = Duration::from_millis(100);
    let server = start_bolt_server(options, SessionOptions::default());
    let mut bystander = RawClient::connect(server.local_addr()).await;
    let mut raw = RawClient::connect(server.local_addr()).await;
    assert!(raw.is_alive().await);

    let frame_bytes = request_frame("echo", &[0; 100]);
    let trickle = async {
        for byte in &frame_bytes[..60] {
            raw.send(std::slice::from_ref(byte)).await;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        raw.receive().await
    };

    assert_eq!(trickle.await, None);
    assert_eq!(counter_value(&server, "frame_slow"), 1);
    assert!(bystander.is_alive().await);
}

#[tokio::test]
async fn idle_connection_is_closed() {
    let mut options = ServerOptions::default();
    options.limits.idle_timeout = Duration::from_millis(50);
    let server = start_bolt_server(options, SessionOptions::default());
    let mut raw = RawClient::connect(server.local_addr()).await;
    assert_eq!(raw.receive().await, None);
}

#[tokio::test]
async fn a_client_may_be_idle_before_its_first_request() {
    let handshake_timeout = Duration::from_millis(20);
    let options = ServerOptions {
        handshake_timeout,
        ..ServerOptions::default()
    };
    let server = start_bolt_server(options, SessionOptions::default());
    let mut raw = RawClient::connect(server.local_addr()).await;

    tokio::time::sleep(10 * handshake_timeout).await;

    assert!(raw.is_alive().await);
}

#[tokio::test]
async fn slow_reader_is_disconnected_with_bounded_memory() {
    let mut options = ServerOptions::default();
    options.limits.write_timeout = Duration::from_millis(200);
    options.limits.outbox_bytes_max = 1 << 20;
    let server = start_bolt_server(options, SessionOptions::default());

    let mut greedy = RawClient::connect(server.local_addr()).await;
    let frame = request_frame("echo", &[7; 60_000]);
    let flood = async {
        // This would be 600 MB if the server read all of it.
        for _ in 0..10_000 {
            greedy.send(&frame).await;
        }
    };
    flood.await;

    let mut bystander = RawClient::connect(server.local_addr()).await;
    assert!(bystander.is_alive().await);
    assert_eq!(counter_value(&server, "reader_slow"), 1);
    // The server read only as much as the kernel buffers and the outbox hold.
    assert!(
        counter_value(&server, "bytes_in") < 100_000_000,
        "{}",
        counter_value(&server, "bytes_in")
    );
}

#[tokio::test]
async fn requests_beyond_the_in_flight_limits_get_a_busy_response() {
    let mut options = ServerOptions {
        in_flight_max: 3,
        ..ServerOptions::default()
    };
    options.limits.in_flight_max = 2;
    let server = start_bolt_server(options, SessionOptions::default());
    let busy = Status::ServerThreadPoolBusy.code();

    // `later` responds after the given milliseconds. Two requests fill the connection's limit, so
    // the third is rejected. All requests have the ID 5.
    let mut first = RawClient::connect(server.local_addr()).await;
    let three_requests = [
        request_frame("later", b"60000"),
        request_frame("later", b"60000"),
        request_frame("later", b"1"),
    ]
    .concat();
    first.send(&three_requests).await;
    assert_eq!(
        first.receive().await,
        Some((5, busy, vec![])),
        "the connection's limit"
    );

    // On a second connection, one request fills the server's limit of three.
    let mut second = RawClient::connect(server.local_addr()).await;
    second
        .send(
            &[
                request_frame("later", b"60000"),
                request_frame("later", b"1"),
            ]
            .concat(),
        )
        .await;
    assert_eq!(
        second.receive().await,
        Some((5, busy, vec![])),
        "the server's limit"
    );

    assert_eq!(counter_value(&server, "requests_busy"), 2);
}

#[tokio::test]
async fn oneway_gets_no_response_and_unknown_command_gets_an_error() {
    let server = start_bolt_server(ServerOptions::default(), SessionOptions::default());
    let mut raw = RawClient::connect(server.local_addr()).await;
    let mut out = Vec::new();
    // One-way requests, with a known and an unknown action.
    for action in ["echo", "no such action"] {
        let head = Head {
            kind: Kind::Oneway { timeout_ms: 0 },
            ..Head::request(9, 1, 0)
        };
        FrameWriter::begin(&mut out, head, action.as_bytes())
            .finish()
            .unwrap();
    }

    // An unknown command, followed by a heartbeat.
    let head = Head {
        command: diwan_wire_bolt::Command::Other(99),
        ..Head::request(10, 1, 0)
    };
    FrameWriter::begin(&mut out, head, b"echo")
        .finish()
        .unwrap();

    FrameWriter::begin(&mut out, Head::heartbeat(11, 1), b"")
        .finish()
        .unwrap();
    // A response that matches no request.
    FrameWriter::begin(
        &mut out,
        Head::request(12, 1, 0).response(Status::Success),
        b"",
    )
    .finish()
    .unwrap();

    // Only the unknown command and the heartbeat get a response.
    raw.send(&out).await;
    assert_eq!(
        raw.receive().await,
        Some((10, Status::NoProcessor.code(), vec![]))
    );
    assert_eq!(raw.receive().await, Some((11, 0, vec![])));
    assert!(raw.is_alive().await);
    assert_eq!(counter_value(&server, "responses_unknown"), 1);
}

/// A second protocol on the port, which responds to each line that starts with `?`.
struct LineProtocol;

impl Protocol for LineProtocol {
    fn recognize(&self, first: &[u8]) -> Recognition {
        if first[0] == b'?' {
            Recognition::Yes
        } else {
            Recognition::No
        }
    }
    fn worker(&self) -> Box<dyn ProtocolWorker> {
        Box::new(LineProtocol)
    }
}

impl ProtocolWorker for LineProtocol {
    fn open(&self, connection: Rc<Connection>) -> Box<dyn Session> {
        Box::new(LineSession(connection))
    }
}

struct LineSession(Rc<Connection>);

impl Session for LineSession {
    fn receive(&mut self, input: &[u8]) -> Result<Received, CloseReason> {
        // The response is a Bolt frame only because the test client can parse those.
        let Some(end) = input.iter().position(|byte| *byte == b'\n') else {
            return Ok(Received {
                consumed: 0,
                wanted: input.len() + 1,
                skip: 0,
            });
        };

        self.0.write(|outbox| {
            let mut writer = FrameWriter::begin(
                outbox.buffer(),
                Head::request(1, 1, 0).response(Status::Success),
                b"",
            );
            writer.content().extend_from_slice(&input[..end]);
            writer.finish().unwrap();
        });

        Ok(Received {
            consumed: end + 1,
            wanted: 0,
            skip: 0,
        })
    }
    fn poll(&mut self, _: &mut Context<'_>, _: Instant) -> Result<Option<Instant>, CloseReason> {
        Ok(None)
    }
    fn closed(&mut self, _: &CloseReason) {}
}

#[tokio::test]
async fn writes_do_not_reset_the_idle_timeout() {
    let mut options = ServerOptions::default();
    options.limits.idle_timeout = Duration::from_millis(150);
    let server = start_server_with(options, vec![Arc::new(ChatterProtocol)]);
    let mut silent = RawClient::connect(server.local_addr()).await;
    silent.send(b"?").await;
    eventually_async("the idle connection to be closed", async || {
        counter_value(&server, "idle_closed") > 0
    })
    .await;
}

/// A protocol that writes every few milliseconds, regardless of input.
struct ChatterProtocol;

impl Protocol for ChatterProtocol {
    fn recognize(&self, _: &[u8]) -> Recognition {
        Recognition::Yes
    }
    fn worker(&self) -> Box<dyn ProtocolWorker> {
        Box::new(ChatterProtocol)
    }
}

impl ProtocolWorker for ChatterProtocol {
    fn open(&self, connection: Rc<Connection>) -> Box<dyn Session> {
        Box::new(ChatterSession(connection))
    }
}

struct ChatterSession(Rc<Connection>);

impl Session for ChatterSession {
    fn receive(&mut self, input: &[u8]) -> Result<Received, CloseReason> {
        Ok(Received {
            consumed: input.len(),
            ..Received::default()
        })
    }
    fn poll(&mut self, _: &mut Context<'_>, now: Instant) -> Result<Option<Instant>, CloseReason> {
        self.0.write(|outbox| outbox.buffer().push(b'.'));
        Ok(Some(now + Duration::from_millis(10)))
    }
    fn closed(&mut self, _: &CloseReason) {}
}

#[tokio::test]
async fn one_port_serves_two_protocols() {
    let bolt = Bolt::new(
        Arc::new(|| Rc::new(ActionHandler)),
        SessionOptions::default(),
    );
    let server = start_server_with(ServerOptions::default(), vec![bolt, Arc::new(LineProtocol)]);
    let mut lines = RawClient::connect(server.local_addr()).await;
    lines.send(b"?who").await;
    lines.send(b" goes there\n").await;
    assert_eq!(
        lines.receive().await,
        Some((1, 0, b"?who goes there".to_vec()))
    );
    assert!(
        RawClient::connect(server.local_addr())
            .await
            .is_alive()
            .await
    );
}
