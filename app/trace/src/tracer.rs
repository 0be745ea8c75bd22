//! Spans of calls that have ended, until it is decided which of them are kept.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{
    AtomicBool, AtomicU64,
    Ordering::{Acquire, Relaxed, Release},
};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, mpsc};
use std::thread::Thread;
use std::time::{Duration, Instant};

use diwan_call::Record;

use crate::export::Exporter;
use crate::lines::LogFormat;
use crate::ring::{self, Collector, Names, SpanEnd};
use crate::{CallDetails, SpanContext};

/// Spans that wait to be looked at and are in no ring.
const LATE_MAX: usize = 65_536;

/// Which side of a call it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// Who called.
    Client,
    /// Who answered.
    Server,
    /// Neither: work of the program itself.
    Internal,
}

/// What came of a call, as SOFATracer numbers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultCode {
    /// `00`
    Success,
    /// `01`: the method has thrown.
    Exception,
    /// `02`: it could not be called, or a limit refused it.
    RpcError,
    /// `03`
    Timeout,
    /// `04`: nobody provides it.
    NoProvider,
}

impl ResultCode {
    /// Two digits.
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

/// A call that has ended.
#[derive(Debug)]
pub struct Ended {
    /// Its place in its trace.
    pub context: Arc<SpanContext>,
    /// Whose view it is.
    pub kind: Kind,
    /// The unique name of the service.
    pub service: Arc<str>,
    /// `INTERFACE#METHOD(TYPES)`, as limits know it.
    pub method: Arc<str>,
    /// When, and what came of it.
    pub record: Record,
    /// The same in more words.
    pub result: ResultCode,
    /// Who was at the other end.
    pub remote: Option<SocketAddr>,
}

impl Ended {
    /// The method's name alone. Work of the program itself may have any name.
    pub(crate) fn method_name(&self) -> &str {
        match self.kind {
            Kind::Internal => &self.method,
            _ => method_name(&self.method),
        }
    }
}

/// `pay` of `x.Teller#pay(long)`.
pub(crate) fn method_name(method: &str) -> &str {
    let name = method.split_once('#').map_or(method, |(_, name)| name);
    name.split('(').next().unwrap_or(name)
}

/// How spans are kept.
#[derive(Clone, Debug)]
pub struct Options {
    /// The node's address for OTLP over HTTP.
    pub node: String,
    /// This program's name.
    pub application: String,
    /// Of traces in which nothing failed or was slow: one in so many is kept. 0: none.
    pub keep_one_in: u32,
    /// How long a span waits for word that another program keeps its trace.
    pub wait: Duration,
    /// Where digest and statistics logs are written as SOFATracer does (`tracelog`); nowhere if it is left out.
    pub logs: Option<PathBuf>,
}

impl Options {
    /// One in a hundred, and 10 s.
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

/// What became of spans.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// They are at the node.
    pub sent: u64,
    /// Nothing was to be seen in their traces.
    pub unremarkable: u64,
    /// More ended than there was room for until something was known of their traces.
    pub overflow: u64,
    /// The node did not answer, or refused them.
    pub unsent: u64,
}

#[derive(Default)]
pub(crate) struct Shared {
    is_on: AtomicBool,
    /// Digest logs are written; with commas.
    has_logs: AtomicBool,
    has_commas: AtomicBool,
    application: OnceLock<String>,
    /// Spans that ended where no ring had room for them, and those of tracers that have no rings.
    late: Mutex<Vec<Ended>>,
    /// The rings of the process's tracer.
    rings: Option<Mutex<Collector>>,
    /// Spans for which there was no room, since they were last looked at.
    overflow: AtomicU64,
    counts: Mutex<Counts>,
    /// How often the exporter has looked at what ended.
    turns: AtomicU64,
    /// Until so many somebody waits for it, and it does not rest.
    turns_wanted: AtomicU64,
    /// The program ends.
    pub(crate) is_closed: AtomicBool,
    /// After the last one the node had all that is kept.
    has_sent_all: AtomicBool,
    exporter: OnceLock<Thread>,
}

/// Takes the spans of a program. Cheap to clone.
#[derive(Clone, Default)]
pub struct Tracer(pub(crate) Arc<Shared>);

impl Tracer {
    /// That of the process, to which servers and clients of SOFARPC give their calls.
    pub fn global() -> &'static Self {
        static GLOBAL: OnceLock<Tracer> = OnceLock::new();
        GLOBAL.get_or_init(|| {
            Self(Arc::new(Shared {
                rings: Some(Mutex::default()),
                ..Shared::default()
            }))
        })
    }

    /// Tells a node of calls from now on. It counts once.
    /// # Errors
    /// It does so already, or there is no thread for it.
    pub fn connect(&self, options: Options) -> io::Result<()> {
        if self.0.application.set(options.application.clone()).is_err() {
            return Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                "this tracer has a node already",
            ));
        }
        self.0.has_logs.store(options.logs.is_some(), Relaxed);
        let shared = Arc::downgrade(&self.0);
        let has_rings = self.0.rings.is_some();
        let (tell, started) = mpsc::channel();
        let exporter = std::thread::Builder::new()
            .name("trace".into())
            .spawn(move || {
                if has_rings {
                    Collector::wake_here();
                }
                let exporter = Exporter::new(options);
                let _ = tell.send(exporter.as_ref().map(drop).map_err(io::Error::kind));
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

    /// [`connect`](Self::connect)s to what OpenTelemetry's variables name, `OTEL_EXPORTER_OTLP_ENDPOINT` and `OTEL_SERVICE_NAME`. Whether
    /// there is an endpoint.
    /// # Errors
    /// As there; or the endpoint is not `http://HOST:PORT`.
    pub fn connect_by_environment(&self, application: &str) -> io::Result<bool> {
        let Ok(endpoint) = std::env::var("OTEL_EXPORTER_OTLP_ENDPOINT") else {
            return Ok(false);
        };
        let node = endpoint.strip_prefix("http://").ok_or_else(|| {
            let why = format!("OTEL_EXPORTER_OTLP_ENDPOINT = {endpoint:?} is not http://HOST:PORT");
            io::Error::new(io::ErrorKind::InvalidInput, why)
        })?;
        let name = std::env::var("OTEL_SERVICE_NAME").unwrap_or_else(|_| application.to_owned());
        self.connect(Options::new(node.trim_end_matches('/'), name))?;
        Ok(true)
    }

    /// Whether anybody wants to know of calls.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.0.is_on.load(Relaxed)
    }

    /// Whether somebody writes digest logs, who wants [`CallDetails`].
    #[inline]
    pub fn has_logs(&self) -> bool {
        self.0.has_logs.load(Relaxed)
    }

    /// Digest and statistics logs are written so from now on.
    pub fn set_log_format(&self, format: LogFormat) {
        let has_commas = format == LogFormat::Comma;
        self.0.has_commas.store(has_commas, Relaxed);
    }

    /// This program's name; empty before [`connect`](Self::connect).
    pub fn application(&self) -> &str {
        self.0.application.get().map_or("", String::as_str)
    }

    /// Takes a call that has ended.
    pub fn ended(&self, span: Ended) {
        self.ended_in_detail(span, None);
    }

    /// The same, with more for digest logs.
    pub fn ended_in_detail(&self, span: Ended, details: Option<Box<CallDetails>>) {
        if span.context.number == 0 || self.0.rings.is_none() {
            span.context.set_details(details);
            return self.0.late(span);
        }
        let mut end = SpanEnd {
            names: Names::Call([span.service, span.method]),
            kind: span.kind,
            record: span.record,
            result: span.result,
            remote: span.remote,
            details,
        };
        self.end(span.context, &mut end);
    }

    /// Takes a span of the process's tracer, and what of it is no number.
    pub(crate) fn end(&self, context: Arc<SpanContext>, end: &mut SpanEnd) {
        if !context.has_attributes() && ring::end(&context, end) {
            SpanContext::recycle(context)
        } else {
            self.0.late(end.take().into_ended(context))
        }
    }

    /// Waits until what has ended and is kept was sent, before the program ends; for so long at most. Whether it was.
    pub fn flush(&self, timeout: Duration) -> bool {
        if !self.is_on() {
            return true;
        }
        // One may be under way that has looked already.
        let (began, turns) = (Instant::now(), self.0.turns.load(Relaxed) + 2);
        self.0.turns_wanted.fetch_max(turns, Relaxed);
        self.0.exporter.get().inspect(|thread| thread.unpark());
        while self.0.turns.load(Acquire) < turns {
            if began.elapsed() > timeout {
                return false;
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        self.0.has_sent_all.load(Relaxed)
    }

    /// The same at a program's end. Spans that still wait for a decision count as unremarkable, and statistics are written.
    pub fn close(&self, timeout: Duration) -> bool {
        let began = Instant::now();
        self.flush(timeout);
        self.0.is_closed.store(true, Relaxed);
        self.flush(timeout.saturating_sub(began.elapsed()))
    }

    #[cfg(test)]
    pub(crate) fn turn_on(&self) {
        self.0.is_on.store(true, Relaxed);
    }

    /// What became of spans so far.
    pub fn counts(&self) -> Counts {
        self.0.counts()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    pub(crate) fn counts(&self) -> Counts {
        *lock(&self.counts)
    }

    pub(crate) fn end_turn(&self, counts: Counts, has_sent_all: bool) {
        *lock(&self.counts) = counts;
        self.has_sent_all.store(has_sent_all, Relaxed);
        self.turns.fetch_add(1, Release);
    }

    /// Whether somebody waits for the next turn.
    pub(crate) fn is_flushing(&self) -> bool {
        self.turns.load(Relaxed) < self.turns_wanted.load(Relaxed)
    }

    pub(crate) fn log_format(&self) -> LogFormat {
        if self.has_commas.load(Relaxed) {
            LogFormat::Comma
        } else {
            LogFormat::Json
        }
    }

    fn late(&self, span: Ended) {
        let mut late = lock(&self.late);
        if late.len() < LATE_MAX {
            late.push(span)
        } else {
            self.overflow.fetch_add(1, Relaxed);
        }
    }

    /// All that has ended, and for how many there was no room.
    pub(crate) fn take(&self) -> (Vec<Ended>, u64) {
        let late = std::mem::take(&mut *lock(&self.late));
        let all = match &self.rings {
            Some(rings) => lock(rings).collect(late),
            None => late,
        };
        (all, self.overflow.swap(0, Relaxed))
    }
}

impl std::fmt::Debug for Tracer {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.counts().fmt(out)
    }
}
