//! Connection pools and memory budgets that several ports share.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use diwan_core_net::admission::http2::StreamAdmission;
use diwan_core_net::admission::{
    Admission, BodyError, ConnectionPool, GrpcReader, MemoryBudget, read_body,
};
use diwan_core_net::bolt::SessionOptions;
use diwan_core_net::{Server, ServerOptions};
use diwan_testkit::eventually_value_async;
use http_body::{Body, Frame, SizeHint};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use crate::support::{RawClient, start_bolt_server, write_request};

const MIB: usize = 1 << 20;

fn leaked_budget(bytes: usize) -> &'static MemoryBudget {
    let budget = Box::leak(Box::new(MemoryBudget::new("test")));
    budget.set_limit(bytes);
    budget
}

fn leaked_admission(connections_max: usize) -> Admission {
    let connections = Box::leak(Box::new(ConnectionPool::new("test")));
    connections.set_limit(connections_max);
    Admission {
        connections,
        memory: leaked_budget(16 * MIB),
    }
}

fn start_server(admission: Admission) -> Server {
    let options = ServerOptions {
        admission: Some(admission),
        ..ServerOptions::default()
    };
    start_bolt_server(options, SessionOptions::default())
}

/// A body whose chunks come from a channel.
struct ChannelBody {
    declared: Option<usize>,
    chunks: mpsc::UnboundedReceiver<Bytes>,
}

fn channel_body(declared: Option<usize>) -> (mpsc::UnboundedSender<Bytes>, ChannelBody) {
    let (sender, chunks) = mpsc::unbounded_channel();
    (sender, ChannelBody { declared, chunks })
}

impl Body for ChannelBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let chunk = self.chunks.poll_recv(cx);
        chunk.map(|chunk| chunk.map(|chunk| Ok(Frame::data(chunk))))
    }

    fn size_hint(&self) -> SizeHint {
        let exact = |length| SizeHint::with_exact(length as u64);
        self.declared.map(exact).unwrap_or_default()
    }
}

#[tokio::test]
async fn servers_share_a_connection_pool() {
    let admission = leaked_admission(1);
    let first_server = start_server(admission);
    let second_server = start_server(admission);
    let mut first = RawClient::connect(first_server.local_addr()).await;
    assert!(first.is_alive().await);
    assert_eq!(
        RawClient::connect(second_server.local_addr())
            .await
            .receive()
            .await,
        None
    );
    assert_eq!(admission.connections.rejected(), 1);
    drop(first);
    eventually_value_async(async || admission.connections.open(), |open| *open == 0).await;
    assert!(
        RawClient::connect(second_server.local_addr())
            .await
            .is_alive()
            .await
    );
}

#[tokio::test]
async fn a_large_frame_waits_for_memory_while_small_ones_pass() {
    let admission = leaked_admission(10);
    let server = start_server(admission);
    let held = [2 * MIB, MIB].map(|bytes| admission.memory.try_reserve(bytes).unwrap());

    let mut large = RawClient::connect(server.local_addr()).await;
    let waiting = tokio::spawn(async move {
        let mut frame = Vec::new();
        write_request(&mut frame, 1, "echo", &vec![7; MIB]);
        large.send(&frame).await;
        large.receive().await.unwrap().2.len()
    });

    assert!(
        RawClient::connect(server.local_addr())
            .await
            .is_alive()
            .await
    );
    sleep(Duration::from_millis(100)).await;
    assert!(!waiting.is_finished());

    drop(held);
    assert_eq!(waiting.await.unwrap(), MIB);
    eventually_value_async(async || admission.memory.used(), |used| *used == 0).await;
}

#[tokio::test(start_paused = true)]
async fn large_requests_leave_room_for_small_ones_and_wait_for_a_bounded_time() {
    let budget = leaked_budget(16 * MIB);
    let largest = budget.try_reserve(1 << 30).unwrap();
    let _second = budget.try_reserve(MIB).unwrap();
    assert!(budget.try_reserve(1_000).is_ok());

    let started = Instant::now();
    assert_eq!(budget.reserve(MIB).await.unwrap_err().limit, 16 * MIB);
    assert_eq!(started.elapsed().as_secs(), 5);
    assert_eq!(budget.rejected()[0], ("memory", 1));

    let release = async {
        sleep(Duration::from_secs(1)).await;
        drop(largest);
    };
    assert!(tokio::join!(budget.reserve(MIB), release).0.is_ok());
}

#[tokio::test(start_paused = true)]
async fn an_oversized_body_is_rejected_with_or_without_a_declared_length() {
    let budget = leaked_budget(16 * MIB);
    for declared in [Some(11), None] {
        let (sender, mut body) = channel_body(declared);
        if declared.is_none() {
            sender.send(vec![0; 11].into()).unwrap();
        }
        let error = read_body(&mut body, 10, budget).await.unwrap_err();
        assert_eq!(error, BodyError::TooLarge { limit: 10 });
    }
    assert_eq!((budget.used(), budget.rejected()[1].1), (0, 2));
}

#[tokio::test(start_paused = true)]
async fn a_slow_sender_loses_its_reservation() {
    let budget = leaked_budget(16 * MIB);
    // A trickle violates the minimum average rate. A stall times out regardless of earlier
    // progress.
    for (first_bytes, pause_s) in [(1, 1), (4 * MIB - 1, 3_600)] {
        let (sender, mut body) = channel_body(Some(4 * MIB));
        tokio::spawn(async move {
            let mut bytes = first_bytes;
            while sender.send(vec![0; bytes].into()).is_ok() {
                sleep(Duration::from_secs(pause_s)).await;
                bytes = 1;
            }
        });

        let started = Instant::now();
        let error = read_body(&mut body, 4 * MIB, budget).await.unwrap_err();
        assert_eq!(
            (error, started.elapsed().as_secs()),
            (BodyError::TooSlow, 10)
        );
        assert_eq!(budget.used(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn grpc_stream_reserves_memory_only_while_a_message_is_in_use() {
    let budget = leaked_budget(16 * MIB);
    let (sender, body) = channel_body(None);
    let mut reader = GrpcReader::new(body, 10, budget);
    let send = |bytes: &'static [u8]| sender.send(bytes.into()).unwrap();

    send(b"\0\0\0");
    assert!(
        timeout(Duration::from_secs(3_600), reader.next())
            .await
            .is_err()
    );

    send(b"\0\x02a");
    assert!(
        timeout(Duration::from_secs(1), reader.next())
            .await
            .is_err()
    );

    send(b"b\x01\0\0\0\0\0\0\0\0\x0b");
    let first = reader.next().await.unwrap().unwrap();
    assert_eq!((&*first.bytes, budget.used()), (&b"ab"[..], 8));
    drop(first);

    assert!(reader.next().await.unwrap().unwrap().is_compressed);
    assert_eq!(
        reader.next().await.unwrap_err(),
        BodyError::TooLarge { limit: 10 }
    );
    assert_eq!(budget.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn stalled_small_bodies_leave_room_for_complete_ones() {
    const LENGTH: usize = 16_000;
    let budget = leaked_budget(16 * MIB);

    let mut senders = Vec::new();
    for declared in [Some(LENGTH), None].repeat(1_000) {
        let (sender, mut body) = channel_body(declared);
        sender.send(vec![0; LENGTH - 1].into()).unwrap();
        senders.push(sender);
        tokio::spawn(async move { read_body(&mut body, MIB, budget).await });
    }
    sleep(Duration::from_secs(1)).await;
    assert!((13 * MIB..=14 * MIB).contains(&budget.used()));

    let started = Instant::now();
    let (sender, mut body) = channel_body(Some(LENGTH));
    sender.send(vec![0; LENGTH].into()).unwrap();
    drop(sender);
    let (bytes, _) = read_body(&mut body, MIB, budget).await.unwrap();
    assert_eq!((bytes.len(), started.elapsed()), (LENGTH, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn an_expected_grpc_message_must_start_in_time() {
    let (_sender, body) = channel_body(None);
    let mut reader = GrpcReader::new(body, 10, leaked_budget(16 * MIB));
    reader.expect_message();

    let started = Instant::now();
    assert_eq!(reader.next().await.unwrap_err(), BodyError::TooSlow);
    assert_eq!(started.elapsed().as_secs(), 10);
}

#[test]
fn a_connection_keeps_its_allowance_when_another_has_used_up_the_stream_budget() {
    let budget = leaked_budget(MIB);
    let request = http::Request::new(());
    let open_all = |streams: &StreamAdmission| -> Vec<_> {
        std::iter::from_fn(|| streams.admit(&request).ok()).collect()
    };

    let greedy = open_all(&StreamAdmission::new(budget));
    assert_eq!(greedy.len(), 15 + 63);

    // The slots of ended streams can be used again.
    let other = StreamAdmission::new(budget);
    assert_eq!(open_all(&other).len(), 15);
    assert_eq!(open_all(&other).len(), 15);

    drop(greedy);
    assert_eq!(budget.used(), 0);
}
