#![allow(clippy::unwrap_used, reason = "tests")]

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use diwan_storage_spool::{Endpoint, Forwarder, Protocol, RecordReader, RecordWriter};
use diwan_testkit::eventually_value_async;
use parking_lot::Mutex;

static LINES: Protocol = Protocol {
    signal: "lines",
    headers: &[],
    request_bytes: 1_000,
    body: |records| records.concat(),
    is_retried: |status| status.is_server_error(),
    split: diwan_storage_spool::split_between_records,
};

/// A server that responds with the queued statuses and then with 200, and keeps what it accepts.
#[derive(Clone, Default)]
struct MockTarget(Arc<Mutex<(Vec<StatusCode>, String)>>);

impl MockTarget {
    async fn start(&self) -> Endpoint {
        let target = self.clone();
        let receive = async move |headers: HeaderMap, body: String| {
            assert_eq!(headers["authorization"], "Bearer secret");
            let (statuses, received) = &mut *target.0.lock();
            let status = statuses.pop().unwrap_or(StatusCode::OK);
            if status == StatusCode::OK {
                received.push_str(&body);
            }
            (status, [("retry-after", "1")])
        };

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/base/", listener.local_addr().unwrap());
        let router = Router::new().route("/base/write", post(receive));
        tokio::spawn(async { axum::serve(listener, router).await });

        Endpoint::parse(&url, "\u{feff}Authorization: Bearer secret\r\n")
            .unwrap()
            .with_route("/write")
    }

    fn received(&self) -> String {
        self.0.lock().1.clone()
    }
}

async fn wait_until_drained(forwarder: &Forwarder) {
    eventually_value_async(
        async || forwarder.status().queued_bytes,
        |bytes| *bytes == 0,
    )
    .await;
}

fn new_runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
}

#[test]
fn a_corrupt_byte_loses_only_its_record() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    let mut writer = RecordWriter::open(&path, 0).unwrap();
    for record in ["one", "two", "six"] {
        writer.append(record.as_bytes()).unwrap();
    }

    let intact = std::fs::read(&path).unwrap();
    let read = |bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        let mut reader = RecordReader::open(&path, 0).unwrap();
        let records = std::iter::from_fn(|| reader.next_record().unwrap());
        (
            String::from_utf8(records.flatten().collect()).unwrap(),
            reader.corrupt_count(),
        )
    };

    for position in 15..30 {
        let mut bytes = intact.clone();
        bytes[position] ^= 0x55;
        assert_eq!(read(&bytes), ("onesix".to_owned(), 1), "byte {position}");
        assert_eq!(read(&intact[..position]), ("one".to_owned(), 0));
    }

    assert_eq!(
        read(&[&intact[..], &[0; 100]].concat()),
        ("onetwosix".to_owned(), 0)
    );
}

#[tokio::test]
async fn temporary_errors_are_retried_and_others_are_not() {
    let directory = tempfile::tempdir().unwrap();
    let target = MockTarget::default();
    target.0.lock().0 = vec![StatusCode::SERVICE_UNAVAILABLE, StatusCode::BAD_REQUEST];
    let forwarder = Forwarder::start(
        directory.path().into(),
        1 << 20,
        target.start().await,
        &LINES,
    )
    .unwrap();

    forwarder.push(b"a");
    wait_until_drained(&forwarder).await;
    assert!(forwarder.status().error.unwrap().contains("400"));

    let start = Instant::now();
    forwarder.push(b"b");
    wait_until_drained(&forwarder).await;
    assert!(
        start.elapsed() >= Duration::from_secs(1),
        "Retry-After was ignored"
    );

    let status = forwarder.status();
    assert_eq!(
        (
            status.rejected_requests,
            status.retried_requests,
            status.error
        ),
        (1, 1, None)
    );
    assert_eq!(target.received(), "b");
}

#[test]
fn the_buffer_is_bounded_and_survives_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let target = MockTarget::default();
    let start = async || {
        Forwarder::start(directory.path().into(), 8_000, target.start().await, &LINES).unwrap()
    };
    let lines = Vec::from_iter((0..1_000).map(|number| format!("{number:07}\n")));

    new_runtime().block_on(async {
        // The forwarder's task never runs, because this one does not yield.
        let forwarder = start().await;
        lines
            .iter()
            .for_each(|line| forwarder.push(line.as_bytes()));
        let status = forwarder.status();
        assert!((7_000..=8_000).contains(&status.queued_bytes));
        assert_eq!(status.queued_bytes + status.dropped_bytes, 20_000);
    });

    for line in ["more\n", "last\n"] {
        new_runtime().block_on(async {
            let forwarder = start().await;
            forwarder.push(line.as_bytes());
            wait_until_drained(&forwarder).await;
        });
    }

    let received = target.received();
    assert!(received.len() > 2_500 && (lines.concat() + "more\nlast\n").ends_with(&received));
}
