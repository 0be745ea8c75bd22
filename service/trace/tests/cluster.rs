//! Randomized tests with cluster nodes and applications in one process. A seed determines the
//! crashes and message losses.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use axum::http::StatusCode;
use bytes::Bytes;
use diwan_app_trace::{Ended, Kind, ResultCode, SpanContext, TailSampler};
use diwan_core_call::{Outcome, Record};
use diwan_service_trace::api::{GAPS_HEADER, PeerNodes, TraceService};
use diwan_service_trace::store::{Retention, SpanStore};
use diwan_storage_service_host::{CallError, caller_fn};
use diwan_wire_otlp::ResourceSpans;
use parking_lot::Mutex;
use prost::Message as _;
use serde_json::Value;
use tokio::sync::watch;

use crate::api::{request_json, send_request};
use crate::store::{sample_span, spans_of_service};

const SECOND_NS: u64 = 1_000_000_000;
/// Time for which applications buffer spans while they wait for a sampling decision.
const BUFFER_TIME: Duration = Duration::from_secs(10);

/// Running nodes, by number.
type LiveNodes = Arc<Mutex<HashMap<usize, TraceService>>>;

fn start_node(directory: &Path, number: usize, live_nodes: &LiveNodes) -> TraceService {
    let retention = Retention {
        keep: Duration::from_secs(3_600),
        bytes_max: 1 << 30,
    };
    let store = SpanStore::open(directory.join(number.to_string()), retention).unwrap();

    let others = vec![(1 - number).to_string()];
    let nodes = live_nodes.clone();
    let call = move |to: &str, content: Bytes| {
        let to: usize = to.parse().unwrap();
        let to = nodes.lock().get(&to).cloned();
        async move {
            let to = to.ok_or(CallError::NotSent("connection refused".into()))?;
            let response = to.handle_peer_request(&content).await;
            response.ok_or_else(|| CallError::NoResponse("no answer".into()))
        }
    };

    let node = TraceService::new(store).with_peers(PeerNodes {
        others: watch::channel(others).1,
        caller: caller_fn(call),
    });
    live_nodes.lock().insert(number, node.clone());
    node
}

#[tokio::test]
async fn any_node_serves_queries_for_the_whole_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let live_nodes = LiveNodes::default();
    let nodes = [0, 1].map(|number| start_node(directory.path(), number, &live_nodes));

    let add = async |node: &TraceService, spans: Vec<ResourceSpans>| {
        node.store().add(spans).await.unwrap();
    };
    add(
        &nodes[0],
        spans_of_service("shop", vec![sample_span(1, 1, 0)]),
    )
    .await;
    add(
        &nodes[1],
        spans_of_service("bank", vec![sample_span(1, 2, 1), sample_span(2, 3, 0)]),
    )
    .await;

    for node in &nodes {
        let admin = node.admin_routes();
        let jaeger = node.jaeger_routes();
        let get = async |path: &str| request_json(&admin, "GET", path, "").await.1;
        let found = get("/observe/v1/traces").await;
        let spans: Vec<&Value> = found
            .as_array()
            .unwrap()
            .iter()
            .map(|one| &one["spans"])
            .collect();
        assert_eq!(spans, [1, 2], "{found}");

        let status = get("/observe/v1/status").await;
        assert_eq!(
            (&status["nodes"], &status["kept"]["spans"]),
            (&2.into(), &3.into())
        );

        let (_, links) = request_json(
            &jaeger,
            "GET",
            "/api/dependencies?endTs=1000&lookback=1000",
            "",
        )
        .await;
        assert_eq!(links["data"][0]["callCount"], 1, "{links}");
        let (_, services) = request_json(&jaeger, "GET", "/api/services", "").await;
        assert_eq!(services["data"], serde_json::json!(["bank", "shop"]));
    }

    // Without a node, the results name the gap.
    live_nodes.lock().remove(&1);
    let response = send_request(&nodes[0].admin_routes(), "GET", "/observe/v1/traces", "").await;
    let reason = response.headers()[GAPS_HEADER].to_str().unwrap();
    assert!(
        reason.ends_with("some nodes did not respond: 1: connection refused"),
        "{reason}"
    );

    let one = "/api/traces/01010101010101010101010101010101";
    let (status, found) = request_json(&nodes[0].jaeger_routes(), "GET", one, "").await;
    assert_eq!(
        (status, found["data"][0]["warnings"][0].is_string()),
        (StatusCode::OK, true)
    );
}

#[tokio::test]
async fn trace_lookup_requests_buffered_spans_via_other_nodes() {
    let directory = tempfile::tempdir().unwrap();
    let live_nodes = LiveNodes::default();
    let [near, far] = [0, 1].map(|number| start_node(directory.path(), number, &live_nodes));
    let id = "01".repeat(16);
    let admin = near.admin_routes();

    // The application sends its span once it learns that the trace was requested.
    let application = async || {
        let (_, response) = request_json(
            &far.otlp_http_routes(),
            "POST",
            "/diwan/v1/kept",
            r#"{"holds_spans":true}"#,
        )
        .await;
        response["kept"][0] == *id
    };

    application().await;
    let sends = async {
        let mut positions = HashMap::new();
        while !application().await {
            far.fetch_kept_ids_from_peers(&mut positions).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        far.store()
            .add(spans_of_service("bank", vec![sample_span(1, 1, 0)]))
            .await
            .unwrap();
        std::future::pending().await
    };

    let path = format!("/observe/v1/traces/{id}");
    let (status, _) = tokio::select! {
        result = request_json(&admin, "GET", &path, "") => result,
        never = sends => never,
    };
    assert_eq!(status, StatusCode::OK);
}

#[tokio::test(start_paused = true)]
async fn only_the_first_query_waits_in_full_for_a_hung_node() {
    let directory = tempfile::tempdir().unwrap();
    let hangs = |_: &str, _| async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        Err(CallError::NoResponse("1: no answer".into()))
    };

    let node = start_node(directory.path(), 0, &LiveNodes::default()).with_peers(PeerNodes {
        others: watch::channel(vec!["1".to_owned()]).1,
        caller: caller_fn(hangs),
    });

    for (ms, reason) in [(3_000, "no answer"), (500, "still not responding")] {
        let started_at = tokio::time::Instant::now();
        let response = send_request(&node.admin_routes(), "GET", "/observe/v1/status", "").await;
        let header = response.headers()[GAPS_HEADER].to_str().unwrap();
        assert!(
            header.ends_with(&format!("respond: 1: {reason}")),
            "{header}"
        );
        assert_eq!(started_at.elapsed(), Duration::from_millis(ms));
    }
}

/// Marsaglia's xorshift64.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % bound
    }

    /// Returns true with a probability of 1 in `times`.
    fn once_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }
}

struct SimulatedApplication {
    sampler: TailSampler,
    node: usize,
    ended: u64,
}

/// Spans given to a node since its last start, and spans that it acknowledged across all restarts.
#[derive(Clone, Copy, Default)]
struct SpanTally {
    spans: u64,
    acknowledged: u64,
}

/// Sends spans to a node, occasionally adding invalid ones.
async fn send_spans(
    node: &TraceService,
    mut spans: Vec<ResourceSpans>,
    random: &mut Random,
    tally: &mut SpanTally,
) {
    if random.once_in(5) {
        spans.extend(spans_of_service(
            "broken",
            vec![sample_span(0, 1, 0), sample_span(1, 0, 0)],
        ));
    }

    let count = spans
        .iter()
        .flat_map(|resource_spans| &resource_spans.scope_spans);
    let count = count.map(|scope| scope.spans.len() as u64).sum::<u64>();
    tally.spans += count;
    tally.acknowledged += count - node.store().add(spans).await.unwrap().spans;
}

impl SimulatedApplication {
    fn new(number: usize) -> Self {
        Self {
            sampler: TailSampler::new(&format!("program {number}"), 0, BUFFER_TIME),
            node: number % 2,
            ended: 0,
        }
    }

    fn end_span(&mut self, context: &Arc<SpanContext>, kind: Kind, has_failed: bool, now: u64) {
        self.ended += 1;
        let ended = Ended {
            context: context.clone(),
            kind,
            service: "x.Teller:1.0".into(),
            method: "x.Teller#pay()".into(),
            record: Record {
                began_ns: now - 1_000_000,
                ended_ns: now,
                outcome: if has_failed {
                    Outcome::Failed
                } else {
                    Outcome::Done
                },
            },
            result: ResultCode::Success,
            remote: None,
        };
        self.sampler.ended(ended, now);
    }

    /// Simulates one exporter cycle, over a link that may lose the request or the response.
    async fn run_export_cycle(
        &mut self,
        live_nodes: &LiveNodes,
        random: &mut Random,
        is_lossy: bool,
        now: u64,
        tally: &mut [SpanTally; 2],
    ) {
        let node = live_nodes.lock().get(&self.node).cloned();

        let is_lost = |random: &mut Random| is_lossy && random.once_in(4);
        let poll = self.sampler.next_request();
        if let Some(node) = node.filter(|_| !is_lost(random)) {
            let (_, response) =
                request_json(&node.otlp_http_routes(), "POST", "/diwan/v1/kept", poll).await;
            if !is_lost(random) {
                let response = response.to_string();
                self.sampler.on_response(response.as_bytes(), now).unwrap();
                while let Some(request) = self.sampler.batch() {
                    if is_lost(random) {
                        self.sampler.not_sent();
                        break;
                    }
                    let tally = &mut tally[self.node];
                    send_spans(&node, request.resource_spans, random, tally).await;
                    if is_lost(random) {
                        self.sampler.not_sent();
                        break;
                    }
                    self.sampler.sent();
                }
            }
        }

        self.sampler.forget(now);
    }
}

/// A generated trace, with the number of its spans in each application.
struct GeneratedTrace {
    id: [u8; 16],
    has_failed: bool,
    spans: HashMap<usize, usize>,
}

/// Generates a chain of calls through several applications.
fn generate_trace(
    applications: &mut [SimulatedApplication],
    random: &mut Random,
    now: u64,
) -> GeneratedTrace {
    let root = Arc::new(SpanContext::root(now));
    let fails_at = random.once_in(20).then(|| random.below(3));
    let mut trace = GeneratedTrace {
        id: root.trace_bytes(),
        has_failed: false,
        spans: HashMap::new(),
    };

    let mut context = root;
    let mut caller = random.below(4) as usize;
    for step in 0..=random.below(3) {
        let called = random.below(4) as usize;
        let has_failed = fails_at == Some(step);
        trace.has_failed |= has_failed;
        applications[called].end_span(&context, Kind::Server, has_failed, now);
        applications[caller].end_span(&context, Kind::Client, false, now);
        for application in [called, caller] {
            *trace.spans.entry(application).or_default() += 1;
        }
        (context, caller) = (Arc::new(context.child()), called);
    }

    trace
}

/// Runs four applications and two nodes with crashes and lost responses, and then without faults.
/// Afterwards every span is accounted for, and exactly the failed traces are stored whole.
async fn run_simulation(seed: u64) {
    let directory = tempfile::tempdir().unwrap();
    let live_nodes = LiveNodes::default();
    let mut random = Random(seed.wrapping_mul(0x9e37_79b9));
    for number in 0..2 {
        start_node(directory.path(), number, &live_nodes);
    }

    let mut applications: Vec<SimulatedApplication> =
        (0..4).map(SimulatedApplication::new).collect();
    let mut positions = [HashMap::new(), HashMap::new()];
    let mut tally = [SpanTally::default(); 2];
    let mut traces: Vec<GeneratedTrace> = Vec::new();
    let mut now = 1_000 * SECOND_NS;

    for turn in 0..110 {
        now += SECOND_NS / 2;
        let has_faults = turn < 40;
        if has_faults {
            traces.extend((0..5).map(|_| generate_trace(&mut applications, &mut random, now)));
        }

        if has_faults && random.once_in(30) {
            let crashed = random.below(4) as usize;
            applications[crashed] = SimulatedApplication::new(crashed);
            traces.retain(|trace| !trace.spans.contains_key(&crashed));
        }

        if has_faults && random.once_in(10) {
            // Simulate a crash: nothing is closed, and the node's in-memory state is lost.
            let crashed = random.below(2) as usize;
            live_nodes.lock().remove(&crashed);
        }

        // Live nodes exchange the IDs of kept traces, and dead ones may restart.
        for (number, positions) in positions.iter_mut().enumerate() {
            let node = live_nodes.lock().get(&number).cloned();
            match node {
                Some(node) => node.fetch_kept_ids_from_peers(positions).await,
                None if !has_faults || random.once_in(4) => {
                    start_node(directory.path(), number, &live_nodes);
                    positions.clear();
                    tally[number].spans = 0;
                }
                None => {}
            }
        }

        for application in &mut applications {
            application
                .run_export_cycle(&live_nodes, &mut random, has_faults, now, &mut tally)
                .await;
        }
    }

    // Each span that has ended was sent or counted as dropped.
    for (number, application) in applications.iter().enumerate() {
        let counts = application.sampler.counts();
        let dropped = counts.unremarkable + counts.overflow + counts.unsent;
        assert_eq!(
            (application.ended, application.sampler.waiting()),
            (counts.sent + dropped, 0),
            "seed {seed}, program {number}: {counts:?}"
        );
    }

    for (number, node) in live_nodes.lock().iter() {
        // Every received span is stored or counted as dropped. Acknowledged spans survive every
        // crash.
        let counters = node.store().counters();
        let count = |counter: &AtomicU64| counter.load(Relaxed);
        let dropped = count(&counters.invalid) + count(&counters.busy) + count(&counters.disk);
        let SpanTally {
            spans,
            acknowledged,
        } = tally[*number];
        assert_eq!(
            (spans, acknowledged),
            (count(&counters.stored) + dropped, node.store().size().spans),
            "seed {seed}, node {number}"
        );
    }

    let nodes: Vec<TraceService> = live_nodes.lock().values().cloned().collect();
    for trace in &traces {
        let spans = nodes.iter().flat_map(|node| {
            let mut found = node.store().load_traces(&[trace.id]);
            found.remove(&trace.id).unwrap_or_default()
        });
        // A lost response makes the application send spans twice.
        let mut spans: Vec<_> = spans
            .map(|entry| {
                let application = entry.resource.service().to_owned();
                (application, entry.span.span_id, entry.span.kind)
            })
            .collect();
        spans.sort();
        spans.dedup();

        let expected: usize = if trace.has_failed {
            trace.spans.values().sum()
        } else {
            0
        };
        assert_eq!(spans.len(), expected, "seed {seed}, trace {:x?}", trace.id);
    }

    assert!(traces.iter().any(|trace| trace.has_failed), "seed {seed}");
}

#[tokio::test]
async fn every_failed_trace_is_stored_completely_despite_faults() {
    for seed in 1..=20 {
        run_simulation(seed).await;
    }
}

/// The sampler's export requests decode as standard OTLP protobuf.
#[test]
fn export_batches_decode_as_otlp() {
    let mut application = SimulatedApplication::new(0);
    application.end_span(
        &Arc::new(SpanContext::root(1)),
        Kind::Client,
        true,
        SECOND_NS,
    );
    let request = application.sampler.batch().unwrap();
    let read = diwan_wire_otlp::read_protobuf(request.encode_to_vec().into()).unwrap();
    let span = &read.resource_spans[0].scope_spans[0].spans[0];
    assert!(span.is_error() && span.name == "pay");
}
