//! Back-pressure, cancellation, deadlines and errors of streaming calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use diwan::net::{ConnectionLimits, ServerOptions};
use diwan::rpc::client::CallOptions;
use diwan::rpc::{ErrorKind, RpcError, Server, ServiceClient, Streaming};
use diwan_testkit::{eventually_async, eventually_value_async};

use crate::bindings::{all_bindings_builder, long_timeout_options};

const ITEM_BYTES: usize = 10_000;
/// The stream window of 256 KiB and the few items that the queues hold.
const BUFFERED_ITEMS_MAX: usize = 40;

#[diwan::service(interface = "com.x.Feed")]
trait Feed {
    async fn endless(&self, fail_after: i32) -> Streaming<String>;
    async fn count(&self, items: Streaming<String>) -> Result<i32, RpcError>;
    async fn ignore(&self, items: Streaming<String>) -> i32;
    async fn panic(&self, item: i32) -> Streaming<i32>;
}

#[diwan::service(interface = "com.x.Ticker", codecs(protobuf))]
trait Ticker {
    async fn ticks(&self, count: u32) -> Streaming<u32>;
    async fn ignore(&self, ticks: Streaming<u32>) -> u32;
}

#[derive(Default)]
struct Feeder {
    produced: Arc<AtomicUsize>,
    stopped: Arc<AtomicUsize>,
    counted: AtomicUsize,
}

impl Feed for Feeder {
    async fn endless(&self, fail_after: i32) -> Streaming<String> {
        let (sender, stream) = Streaming::channel();
        let produced = self.produced.clone();
        let stopped = self.stopped.clone();
        tokio::spawn(async move {
            while sender.send("x".repeat(ITEM_BYTES)).await.is_ok() {
                if produced.fetch_add(1, Relaxed) as i32 + 1 == fail_after {
                    return sender.fail("dried up").await;
                }
            }
            stopped.fetch_add(1, Relaxed);
        });
        stream
    }

    async fn count(&self, mut items: Streaming<String>) -> Result<i32, RpcError> {
        let mut count = 0;
        while items.message().await?.is_some() {
            count += 1;
        }
        self.counted.fetch_add(1, Relaxed);
        Ok(count)
    }

    async fn ignore(&self, _items: Streaming<String>) -> i32 {
        std::future::pending().await
    }

    async fn panic(&self, item: i32) -> Streaming<i32> {
        Streaming::iter([item]).map(|_| panic!("on purpose"))
    }
}

/// Returns `count` messages of seven bytes each, and counts those that have been produced.
fn counted_ticks(count: u32, produced: &Arc<AtomicUsize>) -> Streaming<u32> {
    let produced = produced.clone();
    Streaming::iter((0..count).map(move |tick| {
        produced.fetch_add(1, Relaxed);
        1 + tick % 100
    }))
}

impl Ticker for Feeder {
    async fn ticks(&self, count: u32) -> Streaming<u32> {
        counted_ticks(count, &self.produced)
    }

    async fn ignore(&self, _ticks: Streaming<u32>) -> u32 {
        std::future::pending().await
    }
}

fn start_feed_server(write_timeout: Duration) -> (Server, Arc<Feeder>, FeedClient) {
    let feeder = Arc::new(Feeder::default());

    let limits = ConnectionLimits {
        write_timeout,
        ..ConnectionLimits::default()
    };
    let server = all_bindings_builder().options(ServerOptions {
        limits,
        ..ServerOptions::default()
    });
    let server = server
        .publish(FeedServer::shared(feeder.clone()))
        .publish(TickerServer::shared(feeder.clone()))
        .start()
        .unwrap();

    let client = FeedClient::direct(
        &format!("tri://{}", server.local_addr()),
        long_timeout_options(),
    )
    .unwrap();
    (server, feeder, client)
}

async fn read_until_error<T: Send + 'static>(mut stream: Streaming<T>) -> (usize, RpcError) {
    let mut count = 0;
    loop {
        match stream.message().await {
            Ok(item) => count += item.map(|_| 1).unwrap(),
            Err(error) => return (count, error),
        }
    }
}

#[tokio::test]
async fn a_stream_that_is_never_read_stops_its_producer_and_then_fails() {
    let (server, feeder, client) = start_feed_server(Duration::from_millis(300));

    let unread = client.endless(0).await.unwrap();
    eventually_value_async(async || feeder.stopped.load(Relaxed), |count| *count == 1).await;
    assert!(
        feeder.produced.load(Relaxed) <= BUFFERED_ITEMS_MAX,
        "{:?}",
        feeder.produced
    );

    let (_, error) = read_until_error(unread).await;
    assert!(
        error.to_string().contains("the client has not read"),
        "{error}"
    );

    assert_eq!(
        client.count(Streaming::iter(["a".into()])).await.unwrap(),
        1
    );
    let stats = server.stats();
    assert_eq!(
        (
            stats.reader_slow.load(Relaxed),
            stats.connections_opened.load(Relaxed)
        ),
        (1, 1)
    );
}

#[tokio::test]
async fn requests_that_are_never_read_stop_the_client_until_its_deadline() {
    let (server, _, client) = start_feed_server(Duration::from_secs(30));
    let produced = Arc::new(AtomicUsize::new(0));
    let counter = produced.clone();
    let items = std::iter::repeat_with(move || {
        counter.fetch_add(1, Relaxed);
        "x".repeat(ITEM_BYTES)
    });

    let client = client.with(CallOptions {
        timeout: Some(Duration::from_millis(300)),
        ..CallOptions::default()
    });

    assert_eq!(
        client
            .ignore(Streaming::iter(items))
            .await
            .unwrap_err()
            .kind(),
        Some(ErrorKind::Timeout)
    );
    assert!(produced.load(Relaxed) <= BUFFERED_ITEMS_MAX, "{produced:?}");
    eventually_value_async(async || server.in_flight(), |count| *count == 0).await;
}

#[tokio::test]
#[ignore = "slow test of a size limit"]
async fn unread_streams_of_tiny_messages_leave_the_connection_open() {
    // Each stream fits into its window. Together they have more frames than `h2` buffers.
    const STREAMS: usize = 4;
    const TICKS: u32 = 36_000;

    let (server, feeder, _) = start_feed_server(Duration::from_secs(600));
    let url = format!("tri://{}", server.local_addr());
    let ticker = TickerClient::direct(&url, long_timeout_options()).unwrap();

    let mut unread = Vec::new();
    for count in 1..=STREAMS {
        unread.push(ticker.ticks(TICKS).await.unwrap());
        let ticker = ticker.clone();
        let requests = counted_ticks(TICKS, &feeder.produced);
        tokio::spawn(async move { ticker.ignore(requests).await });
        // Each step has its own timeout, so a slow machine only needs to make progress.
        for step in (0..=2 * count * TICKS as usize).step_by(TICKS as usize / 10) {
            eventually_value_async(
                async || feeder.produced.load(Relaxed),
                |count| *count >= step,
            )
            .await;
        }
    }

    for mut stream in unread {
        for tick in 0..TICKS {
            assert_eq!(stream.message().await.unwrap(), Some(1 + tick % 100));
        }
        assert_eq!(stream.message().await.unwrap(), None);
    }

    // Closing the connection would also have ended the calls that ignore their requests.
    eventually_value_async(async || server.in_flight(), |count| *count == STREAMS).await;
}

#[tokio::test]
async fn dropping_a_response_stream_cancels_the_method() {
    let (server, feeder, client) = start_feed_server(Duration::from_secs(600));
    let mut stream = client.endless(0).await.unwrap();
    for _ in 0..10 * BUFFERED_ITEMS_MAX {
        assert_eq!(stream.message().await.unwrap().unwrap().len(), ITEM_BYTES);
    }
    drop(stream);
    eventually_async("the stream to stop", async || {
        feeder.stopped.load(Relaxed) == 1 && server.in_flight() == 0
    })
    .await;
}

#[tokio::test]
async fn errors_end_a_stream_after_its_items() {
    let (server, feeder, client) = start_feed_server(Duration::from_secs(30));
    let (count, error) = read_until_error(client.endless(3).await.unwrap()).await;
    assert!(
        count == 3 && error.kind().is_none() && error.to_string().ends_with("dried up"),
        "{count} {error}"
    );
    let (_, error) = read_until_error(client.panic(1).await.unwrap()).await;
    assert_eq!(error.kind(), Some(ErrorKind::Server), "{error}");

    // The method must not see a request stream that failed as one that is complete.
    let (sender, items) = Streaming::channel();
    sender.send("a".to_owned()).await.unwrap();
    sender.fail("no more").await;
    assert!(
        client
            .count(items)
            .await
            .unwrap_err()
            .to_string()
            .contains("no more")
    );
    assert_eq!(client.count(Streaming::iter([])).await.unwrap(), 0);
    eventually_value_async(async || server.in_flight(), |count| *count == 0).await;
    assert_eq!(feeder.counted.load(Relaxed), 1);

    let bolt = FeedClient::direct(
        &format!("bolt://{}", server.local_addr()),
        long_timeout_options(),
    )
    .unwrap();
    assert!(
        bolt.endless(1)
            .await
            .unwrap_err()
            .to_string()
            .contains("needs a Triple provider")
    );
}
