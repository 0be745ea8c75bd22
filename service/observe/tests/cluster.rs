//! Randomized tests with cluster nodes and applications in one process. A seed determines the
//! crashes and message losses.

use std::collections::HashMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::StatusCode;
use bytes::Bytes;
use diwan_call::{Outcome, Record};
use diwan_observe::api::{Nodes, Observe, STALE};
use diwan_observe::store::{Retention, Store};
use diwan_otlp::ResourceSpans;
use diwan_service_host::{CallError, caller_fn};
use diwan_trace::{Ended, Keeper, Kind, ResultCode, SpanContext};
use prost::Message as _;
use serde_json::Value;
use tokio::sync::watch;

use crate::api::{ask, send};
use crate::store::{of, span};

const SECOND: u64 = 1_000_000_000;
/// Time for which applications buffer spans while they wait for a sampling decision.
const WAIT: Duration = Duration::from_secs(10);

/// Running nodes, by number.
type Living = Arc<Mutex<HashMap<usize, Observe>>>;

fn start(directory: &Path, number: usize, living: &Living) -> Observe {
    let retention = Retention {
        keep: Duration::from_secs(3_600),
        bytes_max: 1 << 30,
    };
    let store = Store::open(directory.join(number.to_string()), retention).unwrap();
    let others = vec![(1 - number).to_string()];
    let all = living.clone();
    let call = move |to: &str, content: Bytes| {
        let to: usize = to.parse().unwrap();
        let to = all.lock().unwrap().get(&to).cloned();
        async move {
            let to = to.ok_or(CallError::NotSent("connection refused".into()))?;
            let answer = to.received_from_node(&content).await;
            answer.ok_or_else(|| CallError::NoResponse("no answer".into()))
        }
    };
    let node = Observe::new(store).among(Nodes {
        others: watch::channel(others).1,
        caller: caller_fn(call),
    });
    living.lock().unwrap().insert(number, node.clone());
    node
}

#[tokio::test]
async fn any_node_answers_for_all() {
    let directory = tempfile::tempdir().unwrap();
    let living = Living::default();
    let nodes = [0, 1].map(|number| start(directory.path(), number, &living));
    let add = async |node: &Observe, spans: Vec<ResourceSpans>| {
        node.store().add(spans).await.unwrap();
    };
    add(&nodes[0], of("shop", vec![span(1, 1, 0)])).await;
    add(&nodes[1], of("bank", vec![span(1, 2, 1), span(2, 3, 0)])).await;
    for node in &nodes {
        let (operator, jaeger) = (node.operator(), node.jaeger());
        let get = async |path: &str| ask(&operator, "GET", path, "").await.1;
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
        let (_, links) = ask(
            &jaeger,
            "GET",
            "/api/dependencies?endTs=1000&lookback=1000",
            "",
        )
        .await;
        assert_eq!(links["data"][0]["callCount"], 1, "{links}");
        let (_, services) = ask(&jaeger, "GET", "/api/services", "").await;
        assert_eq!(services["data"], serde_json::json!(["bank", "shop"]));
    }

    living.lock().unwrap().remove(&1);
    let answer = send(&nodes[0].operator(), "GET", "/observe/v1/traces", "").await;
    let why = answer.headers()[STALE].to_str().unwrap();
    assert!(
        why.ends_with("some nodes did not respond: 1: connection refused"),
        "{why}"
    );
    let one = "/api/traces/01010101010101010101010101010101";
    let (status, found) = ask(&nodes[0].jaeger(), "GET", one, "").await;
    assert_eq!(
        (status, found["data"][0]["warnings"][0].is_string()),
        (StatusCode::OK, true)
    );
}

#[tokio::test]
async fn a_trace_is_asked_of_the_programs_of_other_nodes() {
    let directory = tempfile::tempdir().unwrap();
    let living = Living::default();
    let [near, far] = [0, 1].map(|number| start(directory.path(), number, &living));
    let (id, operator) = ("01".repeat(16), near.operator());
    // The application sends its span once it learns that the trace was requested.
    let program = async || {
        let (_, answer) = ask(
            &far.otlp(),
            "POST",
            "/diwan/v1/kept",
            r#"{"holds_spans":true}"#,
        )
        .await;
        answer["kept"][0] == *id
    };
    program().await;
    let sends = async {
        let mut known = HashMap::new();
        while !program().await {
            far.learn_from_others(&mut known).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        far.store()
            .add(of("bank", vec![span(1, 1, 0)]))
            .await
            .unwrap();
        std::future::pending().await
    };
    let path = format!("/observe/v1/traces/{id}");
    let (status, _) = tokio::select! {
        shown = ask(&operator, "GET", &path, "") => shown,
        never = sends => never,
    };
    assert_eq!(status, StatusCode::OK);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_hangs_is_waited_for_once() {
    let directory = tempfile::tempdir().unwrap();
    let hangs = |_: &str, _| async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        Err(CallError::NoResponse("1: no answer".into()))
    };
    let node = start(directory.path(), 0, &Living::default()).among(Nodes {
        others: watch::channel(vec!["1".to_owned()]).1,
        caller: caller_fn(hangs),
    });
    for (ms, why) in [(3_000, "no answer"), (500, "still not responding")] {
        let began = tokio::time::Instant::now();
        let answer = send(&node.operator(), "GET", "/observe/v1/status", "").await;
        let told = answer.headers()[STALE].to_str().unwrap();
        assert!(told.ends_with(&format!("respond: 1: {why}")), "{told}");
        assert_eq!(began.elapsed(), Duration::from_millis(ms));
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

struct Program {
    keeper: Keeper,
    node: usize,
    ended: u64,
}

/// Spans given to a node since its last start, and spans that it acknowledged across all restarts.
#[derive(Clone, Copy, Default)]
struct Handed {
    spans: u64,
    answered: u64,
}

/// Sends spans to a node, occasionally adding invalid ones.
async fn hand(
    node: &Observe,
    mut spans: Vec<ResourceSpans>,
    random: &mut Random,
    handed: &mut Handed,
) {
    if random.once_in(5) {
        spans.extend(of("broken", vec![span(0, 1, 0), span(1, 0, 0)]));
    }
    let all = spans.iter().flat_map(|one| &one.scope_spans);
    let all = all.map(|scope| scope.spans.len() as u64).sum::<u64>();
    handed.spans += all;
    handed.answered += all - node.store().add(spans).await.unwrap().spans;
}

impl Program {
    fn new(number: usize) -> Self {
        Self {
            keeper: Keeper::new(&format!("program {number}"), 0, WAIT),
            node: number % 2,
            ended: 0,
        }
    }

    fn end(&mut self, context: &Arc<SpanContext>, kind: Kind, has_failed: bool, now: u64) {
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
        self.keeper.ended(ended, now);
    }

    /// Simulates one exporter cycle, over a link that may lose the request or the response.
    async fn turn(
        &mut self,
        living: &Living,
        random: &mut Random,
        loses: bool,
        now: u64,
        handed: &mut [Handed; 2],
    ) {
        let node = living.lock().unwrap().get(&self.node).cloned();
        let is_lost = |random: &mut Random| loses && random.once_in(4);
        let question = self.keeper.question();
        if let Some(node) = node.filter(|_| !is_lost(random)) {
            let (_, answer) = ask(&node.otlp(), "POST", "/diwan/v1/kept", question).await;
            if !is_lost(random) {
                let answer = answer.to_string();
                self.keeper.answered(answer.as_bytes(), now).unwrap();
                while let Some(request) = self.keeper.batch() {
                    if is_lost(random) {
                        self.keeper.not_sent();
                        break;
                    }
                    let handed = &mut handed[self.node];
                    hand(&node, request.resource_spans, random, handed).await;
                    if is_lost(random) {
                        self.keeper.not_sent();
                        break;
                    }
                    self.keeper.sent();
                }
            }
        }
        self.keeper.forget(now);
    }
}

/// A generated trace, with the number of its spans in each application.
struct Made {
    id: [u8; 16],
    has_failed: bool,
    spans: HashMap<usize, usize>,
}

/// Generates a chain of calls through several applications.
fn call(programs: &mut [Program], random: &mut Random, now: u64) -> Made {
    let root = Arc::new(SpanContext::root(now));
    let fails_at = random.once_in(20).then(|| random.below(3));
    let mut made = Made {
        id: root.trace_bytes(),
        has_failed: false,
        spans: HashMap::new(),
    };
    let (mut context, mut caller) = (root, random.below(4) as usize);
    for step in 0..=random.below(3) {
        let called = random.below(4) as usize;
        let has_failed = fails_at == Some(step);
        made.has_failed |= has_failed;
        programs[called].end(&context, Kind::Server, has_failed, now);
        programs[caller].end(&context, Kind::Client, false, now);
        for program in [called, caller] {
            *made.spans.entry(program).or_default() += 1;
        }
        (context, caller) = (Arc::new(context.child()), called);
    }
    made
}

async fn world(seed: u64) {
    let directory = tempfile::tempdir().unwrap();
    let (living, mut random) = (Living::default(), Random(seed.wrapping_mul(0x9e37_79b9)));
    for number in 0..2 {
        start(directory.path(), number, &living);
    }
    let mut programs: Vec<Program> = (0..4).map(Program::new).collect();
    let mut known = [HashMap::new(), HashMap::new()];
    let mut handed = [Handed::default(); 2];
    let mut made: Vec<Made> = Vec::new();
    let mut now = 1_000 * SECOND;
    for turn in 0..110 {
        now += SECOND / 2;
        let is_wild = turn < 40;
        if is_wild {
            made.extend((0..5).map(|_| call(&mut programs, &mut random, now)));
        }
        if is_wild && random.once_in(30) {
            let died = random.below(4) as usize;
            programs[died] = Program::new(died);
            made.retain(|trace| !trace.spans.contains_key(&died));
        }
        if is_wild && random.once_in(10) {
            // Simulate a crash: nothing is closed, and the node's in-memory state is lost.
            let died = random.below(2) as usize;
            living.lock().unwrap().remove(&died);
        }
        for (number, known) in known.iter_mut().enumerate() {
            let node = living.lock().unwrap().get(&number).cloned();
            match node {
                Some(node) => node.learn_from_others(known).await,
                None if !is_wild || random.once_in(4) => {
                    start(directory.path(), number, &living);
                    known.clear();
                    handed[number].spans = 0;
                }
                None => {}
            }
        }
        for program in &mut programs {
            program
                .turn(&living, &mut random, is_wild, now, &mut handed)
                .await;
        }
    }
    for (number, program) in programs.iter().enumerate() {
        let counts = program.keeper.counts();
        let dropped = counts.unremarkable + counts.overflow + counts.unsent;
        assert_eq!(
            (program.ended, program.keeper.waiting()),
            (counts.sent + dropped, 0),
            "seed {seed}, program {number}: {counts:?}"
        );
    }
    for (number, node) in living.lock().unwrap().iter() {
        // Every received span is stored or counted as dropped. Acknowledged spans survive every
        // crash.
        let counters = node.store().counters();
        let count = |counter: &AtomicU64| counter.load(Relaxed);
        let dropped = count(&counters.invalid) + count(&counters.busy) + count(&counters.disk);
        let Handed { spans, answered } = handed[*number];
        assert_eq!(
            (spans, answered),
            (count(&counters.stored) + dropped, node.store().size().spans),
            "seed {seed}, node {number}"
        );
    }
    let nodes: Vec<Observe> = living.lock().unwrap().values().cloned().collect();
    for trace in &made {
        let spans = nodes.iter().flat_map(|node| {
            let mut found = node.store().load(&[trace.id]);
            found.remove(&trace.id).unwrap_or_default()
        });
        // A lost response makes the application send spans twice.
        let mut spans: Vec<_> = spans
            .map(|entry| {
                let program = entry.resource.service().to_owned();
                (program, entry.span.span_id, entry.span.kind)
            })
            .collect();
        spans.sort();
        spans.dedup();
        let wanted: usize = if trace.has_failed {
            trace.spans.values().sum()
        } else {
            0
        };
        assert_eq!(spans.len(), wanted, "seed {seed}, trace {:x?}", trace.id);
    }
    assert!(made.iter().any(|trace| trace.has_failed), "seed {seed}");
}

#[tokio::test]
async fn every_trace_with_an_error_is_kept_whole() {
    for seed in 1..=20 {
        world(seed).await;
    }
}

/// The keeper's export requests decode as standard OTLP protobuf.
#[test]
fn batches_are_otlp() {
    let mut program = Program::new(0);
    program.end(&Arc::new(SpanContext::root(1)), Kind::Client, true, SECOND);
    let request = program.keeper.batch().unwrap();
    let read = diwan_otlp::read_protobuf(request.encode_to_vec().into()).unwrap();
    let span = &read.resource_spans[0].scope_spans[0].spans[0];
    assert!(span.is_error() && span.name == "pay");
}
