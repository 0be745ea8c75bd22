use std::fs;
use std::path::Path;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Barrier};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use diwan_service_trace::store::{NanosecondRange, Retention, SpanBatch, SpanQuery, SpanStore};
use diwan_wire_otlp::{KeyValue, Resource, ResourceSpans, Span, Status, Value, kind, status};

const RETENTION: Retention = Retention {
    keep: Duration::from_secs(3_600),
    bytes_max: 1 << 30,
};

fn open_store(path: &Path) -> SpanStore {
    SpanStore::open(path.to_owned(), RETENTION).unwrap()
}

pub fn sample_span(trace: u8, id: u8, parent: u8) -> Span {
    Span {
        trace_id: vec![trace; 16].into(),
        span_id: vec![id; 8].into(),
        parent_span_id: vec![parent; 8].into(),
        name: "pay".into(),
        kind: kind::SERVER,
        start_time_unix_nano: 1_000 * u64::from(trace),
        end_time_unix_nano: 1_000 * u64::from(trace) + u64::from(id),
        attributes: vec![KeyValue::new("amount", Value::Int(i64::from(trace) * 100))],
        ..Span::default()
    }
}

pub fn spans_of_service(service: &str, spans: Vec<Span>) -> Vec<ResourceSpans> {
    let attributes = vec![KeyValue::text("service.name", service)];
    vec![ResourceSpans::new(Resource::new(attributes), spans)]
}

#[tokio::test]
async fn acknowledged_spans_survive_a_crash_and_are_searchable() {
    let directory = tempfile::tempdir().unwrap();
    let store = open_store(directory.path());

    for trace in 1..=9 {
        let mut failed = sample_span(trace, 2, 1);
        failed.status = (trace == 3).then(|| Status {
            code: status::ERROR,
            ..Status::default()
        });
        store
            .add(spans_of_service("shop", vec![sample_span(trace, 1, 0)]))
            .await
            .unwrap();
        store
            .add(spans_of_service("bank", vec![failed]))
            .await
            .unwrap();
    }

    // Simulate a crash: nothing is closed, and the last block is half written.
    let file = fs::read_dir(directory.path())
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    let mut bytes = fs::read(&file).unwrap();
    let partial_block = bytes[..200].to_vec();
    bytes.extend(partial_block);
    fs::write(&file, bytes).unwrap();

    for store in [store, open_store(directory.path())] {
        let find = |query: SpanQuery| {
            store
                .find_traces(&query)
                .iter()
                .map(|(id, _)| id[0])
                .collect::<Vec<_>>()
        };

        let unfiltered = SpanQuery::default();
        assert_eq!(find(unfiltered.clone()), [9, 8, 7, 6, 5, 4, 3, 2, 1]);
        assert_eq!(
            find(SpanQuery {
                limit: 2,
                ..unfiltered.clone()
            }),
            [9, 8]
        );
        assert_eq!(
            find(SpanQuery {
                is_error: Some(true),
                ..unfiltered.clone()
            }),
            [3]
        );

        let conditions = vec![
            "amount > 600".parse().unwrap(),
            "amount != 800".parse().unwrap(),
        ];
        assert_eq!(
            find(SpanQuery {
                conditions,
                ..unfiltered.clone()
            }),
            [9, 7]
        );
        let start = NanosecondRange {
            min: 2_000,
            max: 4_000,
        };
        assert_eq!(
            find(SpanQuery {
                start,
                ..unfiltered.clone()
            }),
            [4, 3, 2]
        );
        assert_eq!(
            find(SpanQuery {
                service: Some("shop".into()),
                is_error: Some(true),
                ..unfiltered.clone()
            }),
            [0u8; 0]
        );

        assert_eq!(store.load_traces(&[[3; 16]])[&[3; 16]].len(), 2);
        let operations = store.operations();
        let services: Vec<&str> = operations
            .iter()
            .map(|operation| &*operation.service)
            .collect();
        assert_eq!(services, ["bank", "shop"]);
        let bytes: u64 = operations.iter().map(|operation| operation.bytes).sum();
        assert!(bytes > 0 && bytes <= store.size().bytes);
        assert_eq!(
            store.links(NanosecondRange::default()).call_counts(),
            [("shop".into(), "bank".into(), 9)]
        );
    }
}

#[tokio::test]
async fn corruption_loses_only_the_affected_block() {
    let directory = tempfile::tempdir().unwrap();

    let store = open_store(directory.path());
    let mut block_ends = Vec::new();

    for trace in 1..=5 {
        store
            .add(spans_of_service("shop", vec![sample_span(trace, 1, 0)]))
            .await
            .unwrap();
        block_ends.push(store.size().bytes as usize);
    }

    let file = fs::read_dir(directory.path())
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    let original = fs::read(&file).unwrap();

    // Corrupt the second block's header, its summary and its columns in turn.
    for (offset, expected_traces) in [
        (block_ends[0] + 5, vec![5, 4, 3, 1]),
        (block_ends[0] + 30, vec![5, 4, 3, 2, 1]),
        (block_ends[1] - 3, vec![5, 4, 3, 1]),
    ] {
        let mut bytes = original.clone();
        bytes[offset] ^= 0x10;
        fs::write(&file, bytes).unwrap();

        let store = open_store(directory.path());
        let found: Vec<u8> = store
            .find_traces(&SpanQuery::default())
            .iter()
            .map(|(id, _)| id[0])
            .collect();
        assert_eq!(found, expected_traces, "{offset}");
        assert_eq!(
            store.counters().corrupt.load(Relaxed) > 0,
            expected_traces.len() == 4
        );
    }
}

#[tokio::test]
async fn corrupt_summary_does_not_make_old_spans_recent() {
    let directory = tempfile::tempdir().unwrap();
    let spans = spans_of_service("shop", vec![sample_span(1, 1, 0)]);
    open_store(directory.path()).add(spans).await.unwrap();

    let file = fs::read_dir(directory.path())
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    let mut bytes = fs::read(&file).unwrap();
    // Corrupt the summary, which holds the receive time.
    bytes[30] ^= 0x10;
    fs::write(&file, bytes).unwrap();
    let written = fs::File::open(&file).unwrap();
    written.set_modified(std::time::UNIX_EPOCH).unwrap();

    let recent_query = SpanQuery {
        came_within_ms: Some(3_600_000),
        ..SpanQuery::default()
    };
    assert_eq!(open_store(directory.path()).find_traces(&recent_query), []);
}

#[tokio::test]
async fn oldest_segments_are_deleted_at_the_size_limit() {
    let directory = tempfile::tempdir().unwrap();
    let retention = Retention {
        bytes_max: 4_000,
        ..RETENTION
    };
    let store = SpanStore::open(directory.path().to_owned(), retention).unwrap();

    for trace in 1..=200 {
        store
            .add(spans_of_service("shop", vec![sample_span(trace, 1, 0)]))
            .await
            .unwrap();
    }
    // The writer deletes old segments after it acknowledges a write, so write once more.
    store
        .add(spans_of_service("shop", vec![sample_span(201, 1, 0)]))
        .await
        .unwrap();

    let size = store.size();
    assert!(size.bytes <= 5_000 && size.spans < 100, "{size:?}");
    let found = store.find_traces(&SpanQuery {
        limit: 500,
        ..SpanQuery::default()
    });
    assert_eq!((found.len() as u64, found[0].0[0]), (size.spans, 201));
    let files = fs::read_dir(directory.path()).unwrap().count() as u64;
    assert_eq!(files, size.segments);
}

#[tokio::test]
async fn segments_are_deleted_after_the_retention_period() {
    let directory = tempfile::tempdir().unwrap();
    open_store(directory.path())
        .add(spans_of_service("shop", vec![sample_span(2, 1, 0)]))
        .await
        .unwrap();

    let old_segment = fs::read_dir(directory.path())
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();

    let retention = Retention {
        keep: Duration::ZERO,
        ..RETENTION
    };
    let store = SpanStore::open(directory.path().to_owned(), retention).unwrap();

    let mut added = 0;
    while old_segment.exists() {
        assert!(added < 1_000, "nothing goes");
        store
            .add(spans_of_service("shop", vec![sample_span(1, 1, 0)]))
            .await
            .unwrap();
        added += 1;
    }
}

#[tokio::test]
async fn invalid_spans_are_rejected_and_oversized_ones_truncated() {
    let directory = tempfile::tempdir().unwrap();
    let store = open_store(directory.path());

    let mut large = sample_span(1, 2, 0);
    large.attributes = vec![KeyValue::text("text", "short"); 10_000];
    large.attributes[0] = KeyValue::text("text", "é".repeat(5_000_000));
    large.end_time_unix_nano = u64::MAX;
    let mut short = sample_span(1, 4, 0);
    short.trace_id = vec![1; 3].into();

    let rejections = store
        .add(spans_of_service(
            "shop",
            vec![sample_span(0, 1, 0), large, sample_span(1, 0, 0), short],
        ))
        .await
        .unwrap();
    assert_eq!(rejections.spans, 3);
    assert!(
        rejections.reason.contains("trace ID"),
        "{}",
        rejections.reason
    );

    let kept = &store.load_traces(&[[1; 16]])[&[1; 16]];
    assert_eq!(kept.len(), 1);
    let span = &kept[0].span;
    assert!(span.parent_span_id.is_empty() && span.attributes.len() == 256);
    assert!(span.dropped_attributes_count >= 9_744);
    assert!(store.size().bytes < 100_000);
}

#[tokio::test]
async fn small_blocks_are_merged_without_losing_spans() {
    let directory = tempfile::tempdir().unwrap();
    // A segment is full at one eighth of the size limit.
    let retention = Retention {
        bytes_max: 80_000,
        ..RETENTION
    };
    let store = SpanStore::open(directory.path().to_owned(), retention).unwrap();

    for trace in 1..=200 {
        let spans = vec![sample_span(trace, 2, 1), sample_span(trace, 1, 0)];
        store.add(spans_of_service("shop", spans)).await.unwrap();
    }

    for store in [
        store.clone(),
        SpanStore::open(directory.path().to_owned(), retention).unwrap(),
    ] {
        let size = store.size();
        assert!(
            size.spans == 400 && size.segments > 1 && size.bytes < 30_000,
            "{size:?}"
        );

        let found = store.find_traces(&SpanQuery {
            limit: 500,
            ..SpanQuery::default()
        });
        assert_eq!(found.len(), 200);

        let ids: Vec<_> = found.iter().map(|(id, _)| *id).collect();
        let loaded = store.load_traces(&ids);
        assert!(loaded.values().all(|spans| spans.len() == 2));
        assert_eq!(loaded[&[7; 16]][0].span, sample_span(7, 2, 1));
    }
}

/// While the disk rejects writes, clients get a retry delay and queries still work.
#[tokio::test]
async fn queries_still_work_while_disk_writes_fail() {
    let directory = tempfile::tempdir().unwrap();
    let retention = Retention {
        // Each segment is full after its first block.
        bytes_max: 1_000,
        ..RETENTION
    };

    let path = directory.path().join("spans");
    let store = SpanStore::open(path.clone(), retention).unwrap();
    store
        .add(spans_of_service("shop", vec![sample_span(1, 1, 0)]))
        .await
        .unwrap();
    let observe = diwan_service_trace::api::TraceService::new(store.clone());

    fs::rename(&path, directory.path().join("elsewhere")).unwrap();
    let body = serde_json::json!({ "resourceSpans": spans_of_service("shop", vec![sample_span(2, 1, 0)]) }).to_string();
    let response =
        crate::api::send_request(&observe.otlp_http_routes(), "POST", "/v1/traces", body).await;
    assert_eq!(
        (
            response.status().as_u16(),
            &response.headers()["retry-after"]
        ),
        (503, &"2".parse().unwrap())
    );

    assert_eq!(store.counters().disk.load(Relaxed), 1);
    let (_, found) =
        crate::api::request_json(&observe.admin_routes(), "GET", "/observe/v1/traces", "").await;
    assert_eq!(found[0]["service"], "shop");
}

/// A waker that blocks the waking thread from one wait at its barrier until the next.
struct BlockingWaker(Barrier);

impl Wake for BlockingWaker {
    fn wake(self: Arc<Self>) {
        self.0.wait();
        self.0.wait();
    }
}

/// Blocks the store's writer in the report of a finished write. A wait at the returned barrier
/// releases it.
async fn block_writer(store: &SpanStore) -> Arc<BlockingWaker> {
    let blocker = Arc::new(BlockingWaker(Barrier::new(2)));
    let waker = Waker::from(blocker.clone());

    // A write that has finished before its first poll ends calls no waker.
    loop {
        tokio::task::yield_now().await;
        let mut write = pin!(store.add(spans_of_service("shop", vec![sample_span(1, 1, 0)])));
        if write
            .as_mut()
            .poll(&mut Context::from_waker(&waker))
            .is_pending()
        {
            blocker.0.wait();
            return blocker;
        }
    }
}

#[tokio::test]
async fn a_full_write_queue_causes_retries_and_queries_still_work() {
    let directory = tempfile::tempdir().unwrap();
    let store = open_store(directory.path());
    let observe = diwan_service_trace::api::TraceService::new(store.clone());
    let blocker = block_writer(&store).await;

    // The queue counts the size of each request, which is a little more than 1 MiB.
    let mut span = sample_span(2, 1, 0);
    span.attributes = vec![KeyValue::text("padding", "x".repeat(1 << 20))];
    let batch = SpanBatch::new(spans_of_service("shop", vec![span]));
    let mut writes = Vec::from_iter((0..64).map(|_| Box::pin(store.add_batch(batch.clone()))));
    for write in &mut writes {
        let mut context = Context::from_waker(Waker::noop());
        assert!(write.as_mut().poll(&mut context).is_pending());
    }

    let routes = observe.otlp_http_routes();
    let spans = spans_of_service("shop", vec![sample_span(3, 1, 0)]);
    let body = serde_json::json!({ "resourceSpans": spans }).to_string();
    let export = || crate::api::send_request(&routes, "POST", "/v1/traces", body.clone());

    let response = tokio::time::timeout(Duration::from_secs(60), export())
        .await
        .unwrap();
    assert_eq!(response.status(), 503);
    assert_eq!(response.headers()["retry-after"], "2");
    assert_eq!(store.counters().busy.load(Relaxed), 1);
    assert_eq!(store.find_traces(&SpanQuery::default()).len(), 1);

    // The queued requests are stored, and so is the retry.
    blocker.0.wait();
    for write in writes {
        write.await.unwrap();
    }
    assert_eq!(export().await.status(), 200);
}

/// Spans from the future, year-long spans and spans without a parent are found and appear in their
/// traces.
#[tokio::test]
async fn spans_with_extreme_timestamps_are_returned_unchanged() {
    let directory = tempfile::tempdir().unwrap();
    let store = open_store(directory.path());

    let year = 365 * 86_400 * 1_000_000_000;
    let mut future = sample_span(1, 1, 9);
    (future.start_time_unix_nano, future.end_time_unix_nano) = (u64::MAX - 1, u64::MAX);
    let mut long = sample_span(1, 2, 1);
    (long.start_time_unix_nano, long.end_time_unix_nano) = (5, 5 + year);
    let mut backwards = sample_span(1, 3, 1);
    (backwards.start_time_unix_nano, backwards.end_time_unix_nano) = (9, 3);

    store
        .add(spans_of_service("shop", vec![future, long, backwards]))
        .await
        .unwrap();

    let slow_query = SpanQuery {
        duration: NanosecondRange {
            min: year,
            max: u64::MAX,
        },
        ..SpanQuery::default()
    };
    assert_eq!(store.find_traces(&slow_query), [([1; 16], 5)]);

    let observe = diwan_service_trace::api::TraceService::new(store);
    let (_, trace) = crate::api::request_json(
        &observe.admin_routes(),
        "GET",
        "/observe/v1/traces/01010101010101010101010101010101",
        "",
    )
    .await;
    assert_eq!(trace["spans"].as_array().unwrap().len(), 3, "{trace}");
    assert_eq!(trace["duration_ns"], u64::MAX - 5);
}

#[tokio::test]
async fn too_deeply_nested_value_does_not_affect_other_spans() {
    let directory = tempfile::tempdir().unwrap();
    let store = open_store(directory.path());

    let wrap = |value, _| {
        let values = vec![diwan_wire_otlp::AnyValue { value: Some(value) }];
        Value::Array(diwan_wire_otlp::ArrayValue { values })
    };
    let mut deep = sample_span(1, 1, 0);
    deep.events.push(diwan_wire_otlp::Event {
        attributes: vec![KeyValue::new("deep", (0..48).fold(Value::Int(1), wrap))],
        ..Default::default()
    });

    store
        .add(spans_of_service("shop", vec![deep, sample_span(2, 1, 0)]))
        .await
        .unwrap();
    assert_eq!(store.load_traces(&[[1; 16], [2; 16]]).len(), 2);
    assert_eq!(store.counters().shortened.load(Relaxed), 1);
}

#[tokio::test]
async fn unreadable_segment_file_is_skipped() {
    let directory = tempfile::tempdir().unwrap();
    let store = open_store(directory.path());
    store
        .add(spans_of_service("shop", vec![sample_span(1, 1, 0)]))
        .await
        .unwrap();
    std::os::unix::fs::symlink("nowhere", directory.path().join("0000000002.spans")).unwrap();
    let store = open_store(directory.path());
    store
        .add(spans_of_service("shop", vec![sample_span(2, 1, 0)]))
        .await
        .unwrap();
    assert_eq!(store.find_traces(&SpanQuery::default()).len(), 2);
    assert_eq!(store.counters().corrupt.load(Relaxed), 1);
}
