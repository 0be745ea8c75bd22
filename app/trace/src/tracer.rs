//! The tracer, which collects ended spans and hands them to the exporter.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{
    AtomicBool, AtomicU64,
    Ordering::{Acquire, Relaxed, Release},
};
use std::sync::{Arc, OnceLock, mpsc};
use std::thread::Thread;
use std::time::{Duration, Instant};

use diwan_core_call::Record;
use parking_lot::Mutex;

use crate::export::Exporter;
use crate::lines::LogFormat;
use crate::ring::{self, Collector, SpanEnd, SpanName};
use crate::{CallDetails, SpanContext};

/// Maximum number of uncollected spans that are buffered outside the rings.
const UNCOLLECTED_SPANS_MAX: usize = 65_536;

/// The role of a span in a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// The calling side.
    Client,
    /// The handling side.
    Server,
    /// Local work that is not a remote call.
    Internal,
}

/// Result of a call, with SOFATracer's codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultCode {
    /// `00`: the call succeeded.
    Success,
    /// `01`: the method threw an exception.
    Exception,
    /// `02`: an RPC error occurred, or a guard rule blocked the call.
    RpcError,
    /// `03`: the call timed out.
    Timeout,
    /// `04`: no provider was available.
    NoProvider,
}

impl ResultCode {
    /// Returns the two-digit code.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Success => "00",
            Self::Exception => "01",
            Self::RpcError => "02",
            Self::Timeout => "03",
            Self::NoProvider => "04",
        }
    }
}

/// The span of a call that has ended.
#[derive(Debug)]
pub struct Ended {
    /// The span's IDs and baggage.
    pub context: Arc<SpanContext>,
    /// Whether this is a client, server or internal span.
    pub kind: Kind,
    /// The unique name of the service.
    pub service: Arc<str>,
    /// The method's guard resource name, `INTERFACE#METHOD(TYPES)`.
    pub method: Arc<str>,
    /// Start time, end time and outcome.
    pub record: Record,
    /// SOFATracer result code, which is more specific than the record's outcome.
    pub result: ResultCode,
    /// Address of the peer.
    pub remote: Option<SocketAddr>,
}

impl Ended {
    /// Returns the bare method name, or the full name of an internal span.
    pub(crate) fn method_name(&self) -> &str {
        match self.kind {
            Kind::Internal => &self.method,
            _ => method_name(&self.method),
        }
    }
}

/// Extracts `pay` from `x.Teller#pay(long)`.
pub(crate) fn method_name(method: &str) -> &str {
    let name = method.split_once('#').map_or(method, |(_, name)| name);
    name.split('(').next().unwrap_or(name)
}

/// Options for sampling and exporting spans.
#[derive(Clone, Debug)]
pub struct Options {
    /// The node's address for OTLP over HTTP.
    pub node: String,
    /// Application name.
    pub application: String,
    /// Keeps one in this many traces that have no failed or slow span. 0 keeps none of them.
    pub keep_one_in: u32,
    /// Time for which a span is buffered, in case another process decides to keep its trace.
    pub wait: Duration,
    /// Directory for digest and statistics logs in SOFATracer's format (its `tracelog`). `None`
    /// disables them.
    pub logs: Option<PathBuf>,
}

impl Options {
    /// Returns the default options: keep one trace in 100, and buffer spans for 10 s.
    pub fn new(node: impl Into<String>, application: impl Into<String>) -> Self {
        Self {
            node: node.into(),
            application: application.into(),
            keep_one_in: 100,
            wait: Duration::from_secs(10),
            logs: None,
        }
    }
}

/// Counts of exported and dropped spans.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Number of spans exported to the node.
    pub sent: u64,
    /// Number of spans dropped by sampling.
    pub unremarkable: u64,
    /// Number of spans dropped because a buffer was full before a sampling decision.
    pub overflow: u64,
    /// Number of kept spans dropped because the node was unreachable or rejected them.
    pub unsent: u64,
}

#[derive(Default)]
pub(crate) struct TracerState {
    is_on: AtomicBool,
    /// Whether digest logs are enabled. `has_commas` selects the comma-separated format.
    has_logs: AtomicBool,
    has_commas: AtomicBool,
    application: OnceLock<String>,
    /// Ended spans that did not fit in a ring, and all spans of a tracer without rings.
    late: Mutex<Vec<Ended>>,
    /// Reader of the per-thread rings. Only the global tracer has one.
    rings: Option<Mutex<Collector>>,
    /// Number of spans dropped for lack of space since the last collection.
    overflow: AtomicU64,
    counts: Mutex<Counts>,
    /// Number of completed export cycles.
    cycles: AtomicU64,
    /// Cycle count that a flush is waiting for. The exporter does not pause until it is reached.
    cycles_wanted: AtomicU64,
    /// Whether the application is shutting down.
    pub(crate) is_closed: AtomicBool,
    /// Whether all kept spans had been exported at the end of the last cycle.
    has_sent_all: AtomicBool,
    exporter: OnceLock<Thread>,
}

/// Collects and exports an application's spans. Cheap to clone.
#[derive(Clone, Default)]
pub struct Tracer(pub(crate) Arc<TracerState>);

impl Tracer {
    /// Returns the process-wide tracer, which RPC servers and clients report to.
    pub fn global() -> &'static Self {
        static GLOBAL: OnceLock<Tracer> = OnceLock::new();
        GLOBAL.get_or_init(|| {
            Self(Arc::new(TracerState {
                rings: Some(Mutex::default()),
                ..TracerState::default()
            }))
        })
    }

    /// Enables tracing and starts exporting spans to a node. Can be called only once.
    ///
    /// # Errors
    ///
    /// Fails if the tracer is already connected or the exporter thread cannot be spawned.
    pub fn connect(&self, options: Options) -> io::Result<()> {
        if self.0.application.set(options.application.clone()).is_err() {
            return Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                "this tracer is already connected to a node",
            ));
        }

        self.0.has_logs.store(options.logs.is_some(), Relaxed);
        let shared = Arc::downgrade(&self.0);
        let has_rings = self.0.rings.is_some();

        let (started_sender, started) = mpsc::channel();
        let exporter = std::thread::Builder::new()
            .name("trace".into())
            .spawn(move || {
                if has_rings {
                    Collector::register_exporter_thread();
                }
                let exporter = Exporter::new(options);
                let _ = started_sender.send(exporter.as_ref().map(drop).map_err(io::Error::kind));
                if let Ok(exporter) = exporter {
                    exporter.run(&shared);
                }
            })?;

        let _ = self.0.exporter.set(exporter.thread().clone());
        started
            .recv()
            .unwrap_or(Err(io::ErrorKind::Other))
            .map_err(io::Error::from)?;

        self.0.is_on.store(true, Relaxed);
        Ok(())
    }

    /// Calls [`connect`](Self::connect) with the settings from `OTEL_EXPORTER_OTLP_ENDPOINT` and
    /// `OTEL_SERVICE_NAME`. Returns false if no endpoint is set.
    ///
    /// # Errors
    ///
    /// Fails if `connect` fails or the endpoint is not of the form `http://HOST:PORT`.
    pub fn connect_by_environment(&self, application: &str) -> io::Result<bool> {
        let Ok(endpoint) = std::env::var("OTEL_EXPORTER_OTLP_ENDPOINT") else {
            return Ok(false);
        };
        let node = endpoint.strip_prefix("http://").ok_or_else(|| {
            let reason =
                format!("OTEL_EXPORTER_OTLP_ENDPOINT = {endpoint:?} is not http://HOST:PORT");
            io::Error::new(io::ErrorKind::InvalidInput, reason)
        })?;
        let name = std::env::var("OTEL_SERVICE_NAME").unwrap_or_else(|_| application.to_owned());
        self.connect(Options::new(node.trim_end_matches('/'), name))?;
        Ok(true)
    }

    /// Returns true if tracing is enabled.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.0.is_on.load(Relaxed)
    }

    /// Returns true if digest logs are enabled, in which case calls should supply [`CallDetails`].
    #[inline]
    pub fn has_logs(&self) -> bool {
        self.0.has_logs.load(Relaxed)
    }

    /// Sets the format of the digest and statistics logs.
    pub fn set_log_format(&self, format: LogFormat) {
        let has_commas = format == LogFormat::Comma;
        self.0.has_commas.store(has_commas, Relaxed);
    }

    /// Returns the application name, which is empty before [`connect`](Self::connect).
    pub fn application(&self) -> &str {
        self.0.application.get().map_or("", String::as_str)
    }

    /// Reports an ended span.
    pub fn ended(&self, span: Ended) {
        self.ended_in_detail(span, None);
    }

    /// Reports an ended span with additional details for the digest logs.
    pub fn ended_in_detail(&self, span: Ended, details: Option<Box<CallDetails>>) {
        if span.context.number == 0 || self.0.rings.is_none() {
            span.context.set_call_details(details);
            return self.0.push_overflow_span(span);
        }

        let mut end = SpanEnd {
            names: SpanName::Call([span.service, span.method]),
            kind: span.kind,
            record: span.record,
            result: span.result,
            remote: span.remote,
            details,
        };
        self.end(span.context, &mut end);
    }

    /// Reports a span of the global tracer, moving its unpackable parts out of `end`.
    pub(crate) fn end(&self, context: Arc<SpanContext>, end: &mut SpanEnd) {
        if !context.has_attributes() && ring::report_span(&context, end) {
            SpanContext::recycle(context)
        } else {
            self.0.push_overflow_span(end.take().into_ended(context))
        }
    }

    /// Blocks until all kept spans that have ended are exported, or until `timeout`. Returns true
    /// if all were exported.
    pub fn flush(&self, timeout: Duration) -> bool {
        if !self.is_on() {
            return true;
        }

        // Wait for two cycles, because the current one may already have collected its spans.
        let started_at = Instant::now();
        let cycles = self.0.cycles.load(Relaxed) + 2;
        self.0.cycles_wanted.fetch_max(cycles, Relaxed);
        self.0.exporter.get().inspect(|thread| thread.unpark());

        while self.0.cycles.load(Acquire) < cycles {
            if started_at.elapsed() > timeout {
                return false;
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        self.0.has_sent_all.load(Relaxed)
    }

    /// Flushes at shutdown. Undecided spans are counted as dropped by sampling, and the statistics
    /// logs are written. Returns true if all kept spans were exported.
    pub fn close(&self, timeout: Duration) -> bool {
        let started_at = Instant::now();
        self.flush(timeout);
        self.0.is_closed.store(true, Relaxed);
        self.flush(timeout.saturating_sub(started_at.elapsed()))
    }

    #[cfg(test)]
    pub(crate) fn turn_on(&self) {
        self.0.is_on.store(true, Relaxed);
    }

    /// Returns the counts of exported and dropped spans so far.
    pub fn counts(&self) -> Counts {
        self.0.counts()
    }
}

impl TracerState {
    pub(crate) fn counts(&self) -> Counts {
        *self.counts.lock()
    }

    pub(crate) fn end_cycle(&self, counts: Counts, has_sent_all: bool) {
        *self.counts.lock() = counts;
        self.has_sent_all.store(has_sent_all, Relaxed);
        self.cycles.fetch_add(1, Release);
    }

    /// Returns true if a flush is waiting for another export cycle.
    pub(crate) fn is_flushing(&self) -> bool {
        self.cycles.load(Relaxed) < self.cycles_wanted.load(Relaxed)
    }

    pub(crate) fn log_format(&self) -> LogFormat {
        if self.has_commas.load(Relaxed) {
            LogFormat::Comma
        } else {
            LogFormat::Json
        }
    }

    fn push_overflow_span(&self, span: Ended) {
        let mut late = self.late.lock();
        if late.len() < UNCOLLECTED_SPANS_MAX {
            late.push(span)
        } else {
            self.overflow.fetch_add(1, Relaxed);
        }
    }

    /// Drains all ended spans and returns them with the number of spans dropped for lack of space.
    pub(crate) fn take_ended_spans(&self) -> (Vec<Ended>, u64) {
        let late = std::mem::take(&mut *self.late.lock());
        let spans = match &self.rings {
            Some(rings) => rings.lock().collect(late),
            None => late,
        };
        (spans, self.overflow.swap(0, Relaxed))
    }
}

impl std::fmt::Debug for Tracer {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.counts().fmt(out)
    }
}
