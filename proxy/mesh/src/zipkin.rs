//! MOSN's Zipkin tracing driver, which reports one server span for each HTTP request
//! (`mosn/mosn:pkg/trace/zipkin`).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use diwan_core_http::client::{Limits, Origin, send_blocking};
use diwan_core_random::random;
use serde::Serialize;

use crate::config::Section;
use crate::request::Request;
use crate::worker::random_percent;

/// Maximum number of spans that wait to be sent. Further spans are dropped.
const QUEUE_MAX: usize = 10_000;

/// Number of spans that did not reach the collector.
pub(crate) static DROPPED_SPANS: AtomicU64 = AtomicU64::new(0);

/// Sends spans to a collector from a background thread.
#[derive(Debug)]
pub(crate) struct Reporter {
    service: Arc<str>,
    /// The share of the requests without a sampling decision that is traced.
    sample_rate: f64,
    queue: SyncSender<Box<Span>>,
}

/// A span in Zipkin's v2 format (`openzipkin/zipkin-api:zipkin2-api.yaml`).
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Span {
    trace_id: String,
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    parent_id: Option<String>,
    /// Whether the span has the ID of the caller's client span.
    shared: bool,
    name: String,
    kind: &'static str,
    timestamp: u128,
    duration: u128,
    local_endpoint: Endpoint,
    tags: std::collections::BTreeMap<&'static str, String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Endpoint {
    service_name: Arc<str>,
}

struct Collector {
    origin: Origin,
    path: String,
    timeout: Duration,
    batch_size: usize,
    batch_interval: Duration,
}

impl Reporter {
    /// Parses the Zipkin configuration, and starts the thread that sends spans to the collector.
    pub(crate) fn read(section: &Section<'_>) -> Option<Self> {
        if let Some(other) = section
            .text("reporter")
            .filter(|reporter| *reporter != "http")
        {
            section.warn(
                "reporter",
                format!("{other:?} has no effect: only http is supported"),
            );
            section.ignore_rest();
            return None;
        }

        let sample_rate = section.decimal("sample_rate").unwrap_or(0.0);
        if !(0.0..=1.0).contains(&sample_rate) {
            section.error("sample_rate", "must be between 0 and 1");
        }
        let service = section.text("service_name").unwrap_or("mosn").into();

        let http = section.section_or_empty("http")?;
        let positive_number = |key, default| {
            http.number::<u32>(key)
                .filter(|value| *value > 0)
                .unwrap_or(default)
        };
        let seconds = |key, default| Duration::from_secs(positive_number(key, default).into());
        let timeout = seconds("timeout", 5);
        let batch_size = positive_number("batch_size", 100) as usize;
        let batch_interval = seconds("batch_interval", 1);

        let [address] = section.strings("addresses")[..] else {
            section.error("addresses", "must have exactly one URL");
            return None;
        };
        let (origin, path) = Origin::parse(address)
            .map_err(|error| section.error("addresses", error.to_string()))
            .ok()?;
        let collector = Collector {
            origin,
            path,
            timeout,
            batch_size,
            batch_interval,
        };

        let (queue, spans) = sync_channel(QUEUE_MAX);
        let spawn_result = thread::Builder::new()
            .name("zipkin".into())
            .spawn(move || collector.run(&spans));
        spawn_result
            .map_err(|error| section.error("", error.to_string()))
            .ok()?;

        Some(Self {
            service,
            sample_rate,
            queue,
        })
    }

    /// Starts the span of a request, unless the request is not sampled. The context is read from
    /// the B3 headers (`openzipkin/b3-propagation:README.md`).
    pub(crate) fn start_span(&self, request: &dyn Request) -> Option<Box<Span>> {
        // The single `b3` header has the form `TRACE-SPAN-SAMPLED-PARENT`, or only the decision.
        let [trace_header, id, mut sampled, parent_header] = match request.header("b3") {
            Some(only_decision) if only_decision.len() == 1 => {
                [None, None, Some(only_decision.into_owned()), None]
            }
            Some(single) => {
                std::array::from_fn(|index| single.split('-').nth(index).map(str::to_owned))
            }
            None => [
                "x-b3-traceid",
                "x-b3-spanid",
                "x-b3-sampled",
                "x-b3-parentspanid",
            ]
            .map(|name| Some(request.header(name)?.into_owned())),
        };

        // The debug flag forces sampling. The sample rate applies only if the caller has not
        // decided.
        if request
            .header("x-b3-flags")
            .is_some_and(|flags| flags == "1")
        {
            sampled = Some("d".to_owned());
        }
        if !sampled.map_or_else(
            || random_percent() < self.sample_rate * 100.0,
            |sampled| matches!(&*sampled, "1" | "d" | "true"),
        ) {
            return None;
        }

        // With valid IDs, the proxy shares the caller's span. Otherwise it starts a new trace.
        let validate_id = |id: Option<String>, lengths: &[usize]| {
            let id = id.filter(|id| {
                lengths.contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_hexdigit())
            });
            id.map(|id| id.to_ascii_lowercase())
        };
        // A trace ID has 16 or 32 hexadecimal digits, and a span ID has 16. Zero is not a valid ID.
        let context = validate_id(trace_header, &[16, 32]).zip(validate_id(id, &[16]));
        let shared = context.is_some();
        let new_id = || format!("{:016x}", random().max(1));
        let (trace_id, id) = context.unwrap_or_else(|| (new_id() + &new_id(), new_id()));

        Some(Box::new(Span {
            trace_id,
            id,
            parent_id: validate_id(parent_header, &[16]).filter(|_| shared),
            shared,
            name: request.http()?.raw_path().chars().take(1024).collect(),
            kind: "SERVER",
            timestamp: diwan_core_clock::since_epoch(SystemTime::now()).as_micros(),
            duration: 0,
            local_endpoint: Endpoint {
                service_name: self.service.clone(),
            },
            tags: [("downstream_host_address", request.peer().to_string())].into(),
        }))
    }

    pub(crate) fn finish_span(
        &self,
        mut span: Box<Span>,
        elapsed: Duration,
        tags: impl IntoIterator<Item = (&'static str, String)>,
    ) {
        span.duration = elapsed.as_micros().max(1);
        span.tags.extend(tags);
        if self.queue.try_send(span).is_err() {
            DROPPED_SPANS.fetch_add(1, Relaxed);
        }
    }
}

impl Collector {
    fn run(&self, spans: &Receiver<Box<Span>>) {
        let mut is_failing = false;
        while let Ok(first) = spans.recv() {
            let deadline = Instant::now() + self.batch_interval;
            let further_spans = std::iter::from_fn(|| {
                spans
                    .recv_timeout(deadline.saturating_duration_since(Instant::now()))
                    .ok()
            });
            let batch: Vec<_> = [first]
                .into_iter()
                .chain(further_spans)
                .take(self.batch_size.min(QUEUE_MAX))
                .collect();

            let request = hyper::Request::post(&self.path)
                .header("content-type", "application/json")
                .header("b3", "0");
            let body = serde_json::to_vec(&batch).unwrap_or_default();
            let failure = match send_blocking(
                &self.origin,
                request,
                body.into(),
                Limits::new(self.timeout, 1 << 16),
            ) {
                Ok(response) => (!response.status().is_success())
                    .then(|| format!("status {}", response.status())),
                Err(error) => Some(error.to_string()),
            };

            if let Some(failure) = &failure {
                DROPPED_SPANS.fetch_add(batch.len() as u64, Relaxed);
                if !is_failing {
                    tracing::warn!(collector = self.origin.address(), %failure, "failed to send spans to Zipkin");
                }
            }
            is_failing = failure.is_some();
        }
    }
}
