//! Sends spans to a node.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{OnceLock, Weak};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use diwan_core_call::{Outcome, now_ns};
use diwan_core_http::client::{Limits, Origin, send_blocking};
use diwan_core_http::{Request, header};
use diwan_core_metrics::{CallMeter, Counter, Named, Side};
use diwan_wire_otlp::to_hex;
use percent_encoding::percent_decode_str;
use prost::Message as _;

use crate::keep::TailSampler;
use crate::logs::LogWriter;
use crate::tracer::{Ended, Kind, Options, TracerState};

const EXPORT_INTERVAL: Duration = Duration::from_millis(500);
const EXPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// A large request gets another second for each this many bytes.
const UPLOAD_BYTES_PER_SECOND_MIN: usize = 256 << 10;
const RESPONSE_BYTES_MAX: usize = 16 << 20;

static NOT_LOGGED: Named<Counter> = Named::new(
    "diwan_trace_spans_not_logged",
    "Number of spans that could not be written to the digest logs",
);

/// Kind of request sent to the node.
#[derive(Clone, Copy)]
enum RequestKind {
    KeptTraces,
    Spans,
}

pub(crate) struct Exporter {
    node: String,
    sampler: TailSampler,
    has_warned: bool,
    logs: Option<LogWriter>,
    logs_are_failing: bool,
    in_flight: Option<RequestKind>,
    outgoing: Sender<(RequestKind, Vec<u8>)>,
    responses: Receiver<io::Result<Bytes>>,
}

impl Exporter {
    /// Creates the exporter and starts its sender thread. The current thread only collects spans,
    /// so a slow node does not delay collection.
    pub(crate) fn new(options: Options) -> io::Result<Self> {
        let application = options.application;
        let node = options.node;
        let (outgoing, messages) = channel::<(RequestKind, Vec<u8>)>();
        let (response_sender, responses) = channel();

        let address = node.clone();
        let reader = thread::current();
        let send = move || {
            for (message, body) in messages {
                let (path, kind) = match message {
                    RequestKind::KeptTraces => ("/diwan/v1/kept", "application/json"),
                    RequestKind::Spans => ("/v1/traces", "application/x-protobuf"),
                };
                if response_sender
                    .send(post_to_node(&address, path, kind, body))
                    .is_err()
                {
                    return;
                }
                reader.unpark();
            }
        };
        thread::Builder::new()
            .name("trace-node".into())
            .spawn(send)?;

        Ok(Self {
            node,
            sampler: TailSampler::new(&application, options.keep_one_in, options.wait),
            has_warned: false,
            logs: (options.logs).map(|directory| LogWriter::new(directory, application)),
            logs_are_failing: false,
            in_flight: None,
            outgoing,
            responses,
        })
    }

    /// Runs until the tracer is dropped.
    pub(crate) fn run(mut self, shared: &Weak<TracerState>) {
        let mut next = Instant::now() + EXPORT_INTERVAL;
        loop {
            // The thread is woken early when many spans have ended or the node has responded.
            thread::park_timeout(match self.in_flight {
                Some(_) => EXPORT_INTERVAL,
                None => next.saturating_duration_since(Instant::now()),
            });
            let Some(shared) = shared.upgrade() else {
                return;
            };

            let now = now_ns();
            self.collect_spans(&shared, now);
            if let (Some(message), Ok(response)) = (self.in_flight, self.responses.try_recv()) {
                self.in_flight = None;
                self.on_response(message, response, &shared, now);
            }

            if self.in_flight.is_none() && (Instant::now() >= next || shared.is_flushing()) {
                next = Instant::now() + EXPORT_INTERVAL;
                // Report the traces that this process keeps, and fetch those that other processes
                // keep.
                let kept_request = self.sampler.next_request();
                self.send(RequestKind::KeptTraces, kept_request);
            }
        }
    }

    /// Collects the ended spans, logs them and passes them to the sampler.
    fn collect_spans(&mut self, shared: &TracerState, now: u64) {
        let (spans, overflow) = shared.take_ended_spans();
        if let Some(logs) = &mut self.logs {
            if shared.is_closed.load(Relaxed) {
                logs.force_statistics();
            }
            match logs.write(&spans, now, shared.log_format()) {
                Ok(()) => self.logs_are_failing &= spans.is_empty(),
                Err(error) => {
                    NOT_LOGGED.add(spans.len() as u64);
                    if !std::mem::replace(&mut self.logs_are_failing, true) {
                        tracing::warn!(%error, "failed to write the digest logs");
                    }
                }
            }
        }

        self.sampler.overflowed(overflow);
        for ended in spans {
            self.sampler.ended(ended, now);
        }

        if shared.is_closed.load(Relaxed) {
            self.sampler.drop_undecided();
        }
        if self.sampler.is_full() {
            self.sampler.forget(now);
        }
    }

    fn send(&mut self, message: RequestKind, body: Vec<u8>) {
        if self.outgoing.send((message, body)).is_ok() {
            self.in_flight = Some(message);
        }
    }

    /// Handles the node's response. Sends the next batch of kept spans, or ends the export cycle if
    /// there is none.
    fn on_response(
        &mut self,
        message: RequestKind,
        response: io::Result<Bytes>,
        shared: &TracerState,
        now: u64,
    ) {
        let result = match (message, response) {
            (RequestKind::KeptTraces, Ok(response)) => {
                self.sampler.on_response(&response, now).map_err(Into::into)
            }
            // A third-party OTLP collector lacks this endpoint but still accepts spans.
            (RequestKind::KeptTraces, Err(error)) if error.kind() == io::ErrorKind::NotFound => {
                self.sampler.mark_unshared(now);
                Ok(())
            }
            (RequestKind::KeptTraces, Err(error)) => Err(error),
            (RequestKind::Spans, Ok(_)) => {
                self.sampler.sent().iter().for_each(attach_exemplar);
                Ok(())
            }
            (RequestKind::Spans, Err(error)) => {
                // A batch that the node has rejected would be rejected again. Any other is retried.
                match error.kind() {
                    io::ErrorKind::InvalidData => self.sampler.drop_rejected_batch(),
                    _ => self.sampler.not_sent(),
                }
                Err(error)
            }
        };

        match result {
            Ok(()) => {
                self.has_warned = false;
                if let Some(request) = self.sampler.batch() {
                    return self.send(RequestKind::Spans, request.encode_to_vec());
                }
            }
            Err(error) if !self.has_warned => {
                self.has_warned = true;
                tracing::warn!(node = self.node, %error, "failed to export spans to the node");
            }
            Err(_) => {}
        }

        self.sampler.forget(now);
        shared.end_cycle(self.sampler.counts(), self.sampler.has_sent_all());
    }
}

/// Attaches the span's trace ID to the call's latency metric as an exemplar.
fn attach_exemplar(ended: &Ended) {
    let metric_keys: &[(Side, &str)] = match ended.kind {
        _ if ended.record.outcome == Outcome::Refused => return,
        Kind::Client => &[(Side::Consumer, ended.method_name())],
        Kind::Server => &[(Side::Provider, ended.method_name())],
        // At most one of these metrics exists for the span.
        Kind::Internal => &[(Side::Mesh, ""), (Side::Transaction, "run")],
    };

    let trace = to_hex(&ended.context.trace_bytes());
    let caller = ended.context.caller();
    let duration = ended.record.took();
    for (side, method) in metric_keys {
        CallMeter::show(*side, [&ended.service, method], caller, duration, &trace);
    }
}

/// The `Authorization` header of every request to a node.
static AUTHORIZATION: OnceLock<Option<String>> = OnceLock::new();

/// Sets the token with which this process sends spans to a node that has `observe.write_token_file`.
///
/// Call it before [`Tracer::connect`](crate::Tracer::connect). Without it, the token comes from
/// `OTEL_EXPORTER_OTLP_HEADERS=Authorization=Bearer%20TOKEN`. Returns false if it is too late.
pub fn set_token(token: &str) -> bool {
    AUTHORIZATION
        .set(Some(header_value(&format!("Bearer {token}"))))
        .is_ok()
}

fn header_value(text: &str) -> String {
    text.chars()
        .filter(|character| !character.is_control())
        .collect()
}

/// Finds the header `Authorization` in OpenTelemetry's list of `name=value` pairs.
fn find_authorization(headers: &str) -> Option<String> {
    let mut pairs = headers.split(',').filter_map(|pair| pair.split_once('='));
    let (_, value) = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case("authorization"))?;
    Some(header_value(
        &percent_decode_str(value.trim()).decode_utf8_lossy(),
    ))
}

/// Sends a request to a node, and returns the body of a successful response.
pub(crate) fn post_to_node(node: &str, path: &str, kind: &str, body: Vec<u8>) -> io::Result<Bytes> {
    let authorization = AUTHORIZATION.get_or_init(|| {
        find_authorization(&std::env::var("OTEL_EXPORTER_OTLP_HEADERS").unwrap_or_default())
    });
    let mut request = Request::post(path).header(header::CONTENT_TYPE, kind);
    if let Some(authorization) = authorization {
        request = request.header(header::AUTHORIZATION, authorization);
    }

    let upload = Duration::from_secs((body.len() / UPLOAD_BYTES_PER_SECOND_MIN) as u64);
    let limits = Limits::new(EXPORT_TIMEOUT + upload, RESPONSE_BYTES_MAX)
        .with_connect_timeout(EXPORT_TIMEOUT);
    let response = send_blocking(&Origin::plain(node), request, body.into(), limits)?;
    let text = || String::from_utf8_lossy(response.body());
    match response.status().as_u16() {
        200 | 202 | 204 => Ok(response.into_body()),
        404 | 405 => Err(io::ErrorKind::NotFound.into()),
        400 | 413 => Err(io::Error::new(io::ErrorKind::InvalidData, text())),
        _ => Err(io::Error::other(text())),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, Read as _, Write as _};
    use std::net::TcpListener;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

    use diwan_core_call::Record;

    use super::*;
    use crate::{Counts, ResultCode, SpanContext, Tracer};

    #[test]
    fn the_token_is_read_from_opentelemetrys_header_list() {
        let line = find_authorization("tenant=a, authorization = Bearer%20x=%0D%0A");
        assert_eq!(line.as_deref(), Some("Bearer x="));
        assert_eq!(find_authorization("tenant=a"), None);
    }

    /// A plain OTLP collector without Diwan's kept-traces endpoint. While stalled, it accepts
    /// connections but reads nothing.
    struct Collector {
        addr: String,
        is_stalled: Arc<AtomicBool>,
        stalls: Arc<AtomicU64>,
        spans: Arc<AtomicU64>,
    }

    impl Collector {
        /// Starts a mock OTLP collector that counts the spans it receives. It starts out stalled:
        /// it accepts requests with spans, but neither reads them nor responds.
        fn start() -> Self {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let collector = Self {
                addr: listener.local_addr().unwrap().to_string(),
                is_stalled: Arc::new(AtomicBool::new(true)),
                stalls: Arc::default(),
                spans: Arc::default(),
            };

            let is_stalled = collector.is_stalled.clone();
            let stalls = collector.stalls.clone();
            let spans = collector.spans.clone();
            thread::spawn(move || {
                let mut stalled_streams = Vec::new();
                for stream in listener.incoming() {
                    let mut stream = std::io::BufReader::new(stream.unwrap());
                    let mut head = String::new();
                    while !head.ends_with("\r\n\r\n") {
                        assert!(stream.read_line(&mut head).unwrap() > 0);
                    }

                    let has_spans = head.starts_with("POST /v1/traces ");
                    if has_spans && is_stalled.load(Relaxed) {
                        stalls.fetch_add(1, Relaxed);
                        stalled_streams.push(stream);
                        continue;
                    }

                    let length = head
                        .split("Content-Length: ")
                        .nth(1)
                        .unwrap()
                        .lines()
                        .next()
                        .unwrap()
                        .parse()
                        .unwrap();
                    let mut body = vec![0; length];
                    stream.read_exact(&mut body).unwrap();

                    let status = if has_spans { "200 OK" } else { "404 Not Found" };
                    let response = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n");
                    stream.get_mut().write_all(response.as_bytes()).unwrap();
                    drop(stream);
                    if !has_spans {
                        continue;
                    }

                    let request = diwan_wire_otlp::read_protobuf(body.into()).unwrap();
                    let count = request.resource_spans[0].scope_spans[0].spans.len();
                    spans.fetch_add(count as u64, Relaxed);
                }
            });

            collector
        }
    }

    #[track_caller]
    fn wait_for_counts(tracer: &Tracer, is_expected: impl Fn(&Counts) -> bool) -> Counts {
        diwan_testkit::eventually_value(|| tracer.counts(), is_expected)
    }

    #[test]
    fn stalled_collector_blocks_no_caller_and_every_drop_is_counted() {
        const SPANS: u64 = 250_000;
        let collector = Collector::start();
        let tracer = Tracer::default();
        let options = Options {
            keep_one_in: 1,
            ..Options::new(&collector.addr, "shop")
        };
        tracer.connect(options).unwrap();

        // End many spans while the collector is stalled. None of these calls may block.
        let service: Arc<str> = "x".into();
        let method: Arc<str> = "x#pay()".into();
        for number in 1..=SPANS {
            let record = Record {
                began_ns: number,
                ended_ns: now_ns(),
                outcome: Outcome::Done,
            };
            tracer.ended(Ended {
                context: Arc::new(SpanContext::root(number)),
                kind: Kind::Client,
                service: service.clone(),
                method: method.clone(),
                record,
                result: ResultCode::Success,
                remote: None,
            });
            // Give the exporter time to collect, because spans that it cannot keep up with are also
            // dropped.
            if number % 50_000 == 0 {
                tracer.flush(EXPORT_INTERVAL * 2);
            }
        }

        let dropped = wait_for_counts(&tracer, |counts| {
            counts.unsent > 0 && collector.stalls.load(Relaxed) > 0
        });
        assert_eq!(dropped.sent, 0, "{dropped:?}");

        // After the collector recovers, each span has been counted as either sent or dropped.
        collector.is_stalled.store(false, Relaxed);
        let total = |counts: &Counts| counts.sent + counts.overflow + counts.unsent;
        let counts = wait_for_counts(&tracer, |counts| total(counts) == SPANS);
        assert!(counts.sent > 0 && counts.unremarkable == 0, "{counts:?}");
        // The collector responds before it has counted the spans.
        wait_for_counts(&tracer, |_| collector.spans.load(Relaxed) == counts.sent);
    }
}
