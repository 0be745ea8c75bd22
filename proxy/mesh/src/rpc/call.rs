use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use diwan_net::{CloseReason, Connection, LateAnswers};
use diwan_timer::Key;
use diwan_trace::SpanContext;
use smallvec::SmallVec;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::due::DueAnswer;
use super::filters;
use super::{Codec, Head, ReplyTo};
use crate::access_log::Entry;
use crate::calls;
use crate::cluster::{Choice, Cluster, Host, Metadata, OutlierRule, Permit, Resource, tick};
use crate::failure::{Cause, Failure};
use crate::metrics::{Downstream as Counter, ShardedMetrics, Upstream as UpstreamCounter};
use crate::route::{HeaderOptions, RetryPolicy};
use crate::span;
use crate::wasm::Stream;
use crate::worker::Worker;

/// Maximum size of a caller's unread responses, in bytes. Beyond it, the connection is closed to
/// bound memory use.
const UNREAD_BYTES_MAX: usize = 128 << 20;
/// Maximum size of a request that is buffered for retries, in bytes.
const RETRY_BYTES_MAX: usize = 1 << 20;
/// Maximum number of service names cached per connection.
const SERVICES_MAX: usize = 16;

/// State of a caller's connection that its calls share.
pub(crate) struct Caller {
    pub(crate) connection: Rc<Connection>,
    pub(crate) codec: &'static dyn Codec,
    pub(crate) worker: Rc<Worker>,
    pub(crate) sheet: Arc<ShardedMetrics>,
    gone: Cell<bool>,
    /// Destination of responses after the connection has been handed over to another process.
    elsewhere: RefCell<Option<Elsewhere>>,
    /// Number of active pauses caused by hosts that cannot keep up with this caller.
    pauses: Cell<u32>,
    services: RefCell<Vec<Rc<str>>>,
}

/// Channel for responses to a connection that another process has taken over.
struct Elsewhere {
    /// ID of the connection in the handover protocol.
    number: u64,
    answers: UnboundedSender<Vec<u8>>,
}

/// Counter for the IDs of handed-over connections that have pending responses.
static NEXT_MOVED: AtomicU64 = AtomicU64::new(1);

impl Caller {
    pub(crate) fn new(
        connection: Rc<Connection>,
        codec: &'static dyn Codec,
        worker: Rc<Worker>,
        sheet: Arc<ShardedMetrics>,
    ) -> Rc<Self> {
        Rc::new(Self {
            connection,
            codec,
            worker,
            sheet,
            gone: Cell::new(false),
            elsewhere: RefCell::default(),
            pauses: Cell::new(0),
            services: RefCell::default(),
        })
    }

    pub(crate) fn peer(&self) -> SocketAddr {
        self.connection.remote()
    }

    pub(crate) fn closed(&self) {
        self.gone.set(true);
    }

    /// Prepares the connection for handover. All further responses are sent to the returned
    /// channel.
    pub(crate) fn leave_answers(&self) -> LateAnswers {
        let (answers, to_write) = unbounded_channel();
        let number = NEXT_MOVED.fetch_add(1, Relaxed);
        self.elsewhere.replace(Some(Elsewhere { number, answers }));
        LateAnswers { number, to_write }
    }

    /// Returns whether the connection has been handed over to another process.
    pub(crate) fn is_elsewhere(&self) -> bool {
        self.elsewhere.borrow().is_some()
    }

    /// Stops reading from the caller until each pause is matched by a [`resume`](Self::resume).
    pub(crate) fn pause(&self) {
        self.pauses.set(self.pauses.get() + 1);
        self.connection.set_paused(true);
    }

    pub(crate) fn resume(&self) {
        self.pauses.set(self.pauses.get() - 1);
        self.connection.set_paused(self.pauses.get() > 0);
    }

    /// Interns a service name, so that its calls share one allocation.
    pub(crate) fn service(&self, name: &str) -> Rc<str> {
        let mut services = self.services.borrow_mut();
        if let Some(known) = services.iter().find(|known| ***known == *name) {
            return known.clone();
        }
        if services.len() == SERVICES_MAX {
            services.clear();
        }
        let new: Rc<str> = name.into();
        services.push(new.clone());
        new
    }

    fn write(&self, append: impl FnOnce(&mut Vec<u8>)) {
        if let Some(elsewhere) = &*self.elsewhere.borrow() {
            let mut answer = Vec::new();
            append(&mut answer);
            // The receiver may be gone if the other process has exited.
            let _ = elsewhere.answers.send(answer);
            return;
        }
        if self.gone.get() {
            return;
        }
        self.connection.write(|outbox| append(outbox.buffer()));
        if self.connection.outbox_bytes() > UNREAD_BYTES_MAX {
            self.connection
                .close(CloseReason::SlowReader(Duration::ZERO));
        }
    }
}

/// The response frame of a call, or the reason why there is none.
pub(crate) type Outcome = Result<Vec<u8>, Failure>;

/// An in-flight RPC request. Its caller receives exactly one response, regardless of the outcome.
pub(crate) struct Call {
    /// The caller, or `None` for a one-way or mirrored request.
    caller: Option<Rc<Caller>>,
    pub(crate) service: Rc<str>,
    reply_to: ReplyTo,
    began: Instant,
    /// Timeout measured from `began`. Zero for a one-way request.
    pub(crate) timeout: Duration,
    pub(crate) timer: Option<Key>,
    /// Index of the cluster's host group that may serve the request.
    pub(crate) group: usize,
    /// Hash that selects the host, if the route has a hash policy.
    pub(crate) hash: Option<u64>,
    /// Header changes to apply to the response.
    pub(crate) answer_headers: Option<Arc<HeaderOptions>>,
    tried: SmallVec<[usize; 2]>,
    again: Option<Box<RetryState>>,
    /// Whether an earlier attempt may have executed the request.
    may_be_done: bool,
    /// Circuit breaker permit for the cluster's request limit.
    place: Option<Permit>,
    pub(crate) log: Option<Box<Entry>>,
    /// Trace span of the request.
    pub(crate) span: Option<Arc<SpanContext>>,
    /// The state that only calls with filters or without an RPC caller need.
    extras: Option<Box<Extras>>,
    answered: bool,
}

#[derive(Default)]
pub(crate) struct Extras {
    /// The labels that filters require of the host.
    pub(super) labels: Metadata,
    pub(crate) outliers: Option<Arc<OutlierRule>>,
    /// The WebAssembly filters that still have to see the response.
    pub(super) streams: Vec<Rc<Stream>>,
    /// Receives the outcome of a transcoded request.
    pub(crate) outcome: Option<oneshot::Sender<Outcome>>,
}

/// State for retrying a request that may have been executed. Kept only for routes with a retry
/// policy.
struct RetryState {
    frame: Rc<[u8]>,
    policy: RetryPolicy,
    attempts_left: u32,
    place: Option<Permit>,
}

impl Call {
    pub(crate) fn new(caller: &Rc<Caller>, head: &Head, service: Rc<str>) -> Self {
        let (worker, connection) = (caller.worker.index, &caller.connection);
        connection.request_begins();
        caller.sheet.add(worker, Counter::RequestTotal, 1);
        caller.sheet.add(worker, Counter::RequestActive, 1);
        Self {
            caller: Some(caller.clone()),
            service,
            reply_to: head.reply_to,
            began: connection.now(),
            timeout: Duration::ZERO,
            timer: None,
            group: 0,
            hash: None,
            answer_headers: None,
            tried: SmallVec::new(),
            again: None,
            may_be_done: false,
            place: None,
            log: None,
            span: None,
            extras: None,
            answered: false,
        }
    }

    /// Creates a one-way or mirrored call, whose response is discarded.
    pub(crate) fn unanswered(service: Rc<str>, began: Instant) -> Self {
        Self {
            caller: None,
            service,
            reply_to: ReplyTo::default(),
            began,
            timeout: Duration::ZERO,
            timer: None,
            group: 0,
            hash: None,
            answer_headers: None,
            tried: SmallVec::new(),
            again: None,
            may_be_done: false,
            place: None,
            log: None,
            span: None,
            extras: None,
            answered: false,
        }
    }

    pub(crate) fn extras(&mut self) -> &mut Extras {
        self.extras.get_or_insert_default()
    }

    /// Records the result of an attempt for outlier ejection.
    pub(super) fn attempt_ended(&self, worker: &Worker, cluster: &Cluster, host: &Host, code: u16) {
        if let Some(rule) = self
            .extras
            .as_ref()
            .and_then(|extras| extras.outliers.as_ref())
        {
            rule.record(worker.index, cluster, host, code);
        }
    }

    pub(crate) fn caller(&self) -> Option<&Rc<Caller>> {
        self.caller.as_ref()
    }

    /// Returns whether the request expects no response.
    pub(crate) fn is_oneway(&self) -> bool {
        self.timeout.is_zero()
    }

    /// Completes a one-way request after it has been sent.
    pub(crate) fn sent(mut self) {
        self.answered = true;
        if self.span.is_some() {
            self.finish(200, None, Instant::now());
        }
    }

    /// Returns the state that another process needs to forward the response, if it has taken over
    /// the caller.
    pub(super) fn due(&self, id: u32, now: Instant) -> Option<DueAnswer> {
        let elsewhere = self.caller.as_ref()?.elsewhere.borrow();
        Some(DueAnswer {
            id,
            caller: elsewhere.as_ref()?.number,
            reply_to: self.reply_to,
            service: self.service.to_string(),
            waited: now.saturating_duration_since(self.began),
            timeout: self.timeout,
            headers: self.answer_headers.as_deref().cloned().unwrap_or_default(),
        })
    }

    /// Completes the call locally. The new process forwards and counts its response.
    pub(super) fn moved(mut self) {
        self.answered = true;
        if let Some(log) = self.log.take() {
            log.write(0, false, self.began.elapsed());
        }
        if let Some(caller) = &self.caller {
            let worker = caller.worker.index;
            caller.sheet.sub(worker, Counter::RequestActive);
            caller.connection.request_ends();
        }
    }

    pub(crate) fn deadline(&self) -> Instant {
        let attempt = self.again.as_ref().and_then(|again| again.policy.timeout);
        let whole = self.began + self.timeout;
        match attempt {
            Some(attempt) => whole.min(Instant::now() + attempt),
            None => whole,
        }
    }

    pub(crate) fn began(&self) -> Instant {
        self.began
    }

    /// Counts the call towards the cluster's limit of concurrent requests.
    pub(super) fn admit(&mut self, worker: &Worker, cluster: &Arc<Cluster>) -> Result<(), Failure> {
        self.place = Some(
            cluster
                .admit(worker.index)
                .map_err(|failure| failure.within(&self.service))?,
        );
        Ok(())
    }

    /// Sends the first attempt of the request.
    pub(crate) fn send(
        mut self,
        worker: &Rc<Worker>,
        codec: &'static dyn Codec,
        cluster: &Arc<Cluster>,
        frame: &[u8],
        retry: Option<&RetryPolicy>,
    ) {
        if let Err(failure) = self.admit(worker, cluster) {
            return self.fail(failure);
        }
        if let Some(extras) = &self.extras {
            self.group = cluster.narrow(self.group, &extras.labels);
        }
        if let Some(policy) = retry.filter(|_| frame.len() <= RETRY_BYTES_MAX) {
            self.again = Some(Box::new(RetryState {
                frame: frame.into(),
                policy: policy.clone(),
                attempts_left: policy.count,
                place: None,
            }));
        }
        self.send_to_next(worker, codec, cluster, frame, "no host is healthy");
    }

    /// Sends the request to a host that has not been tried. `problem` describes the previous
    /// failure and is reported if no host is left.
    pub(crate) fn send_to_next(
        mut self,
        worker: &Rc<Worker>,
        codec: &'static dyn Codec,
        cluster: &Arc<Cluster>,
        frame: &[u8],
        problem: &str,
    ) {
        let choice = Choice {
            tick: tick(self.began.into_std()),
            random: diwan_random::random(),
            hash: self.hash,
            tried: &self.tried,
        };
        let members = cluster.members();
        let Some(host) = members.choose(cluster, self.group, &choice) else {
            let text = format!("{}: cluster {}: {problem}", self.service, cluster.name);
            let cause = if self.may_be_done {
                Cause::Lost
            } else {
                Cause::NoHost
            };
            return self.fail(Failure::new(cause, text));
        };
        self.tried.push(host.id);
        if let Some(log) = &mut self.log {
            log.host = Some(host.address.clone());
            log.cluster = Some(cluster.name.clone());
        }
        worker.upstream(cluster, host, codec).send(self, frame);
    }

    pub(crate) fn may_be_sent_again(&self) -> bool {
        self.again.is_some()
    }

    /// Retries the request if the route's policy allows it for this failure. Otherwise returns the
    /// call.
    pub(crate) fn send_again(
        mut self,
        worker: &Rc<Worker>,
        codec: &'static dyn Codec,
        cluster: &Arc<Cluster>,
        cause: Cause,
        problem: &str,
    ) -> Option<Self> {
        let Some(mut again) = self.again.take() else {
            return Some(self);
        };
        let in_time = Instant::now() < self.began + self.timeout;
        let is_retried = cause == Cause::Timeout || again.policy.is_failure(cause.code());
        if again.attempts_left == 0 || !is_retried || !in_time {
            return Some(self);
        }
        again.place = None;
        let Some(place) = cluster.take(Resource::Retries) else {
            cluster
                .sheet
                .add(worker.index, UpstreamCounter::RequestRetryOverflow, 1);
            return Some(self);
        };
        cluster
            .sheet
            .add(worker.index, UpstreamCounter::RequestRetry, 1);
        again.attempts_left -= 1;
        again.place = Some(place);
        // Once all hosts have been tried, allow them again.
        let choice = Choice {
            tick: tick(self.began.into_std()),
            tried: &self.tried,
            ..Choice::default()
        };
        if cluster
            .members()
            .choose(cluster, self.group, &choice)
            .is_none()
        {
            self.tried.clear();
        }
        self.may_be_done = true;
        let frame = again.frame.clone();
        self.again = Some(again);
        self.send_to_next(worker, codec, cluster, &frame, problem);
        None
    }

    /// Forwards the host's response to the caller.
    pub(crate) fn answer(mut self, frame: &[u8], code: u16, now: Instant) {
        if let Some(extras) = self.extras.take() {
            if let Some(outcome) = extras.outcome {
                // The receiver is gone if the HTTP caller has disconnected.
                let _ = outcome.send(Ok(frame.to_vec()));
            } else if !extras.streams.is_empty() {
                tokio::task::spawn_local(filters::respond(
                    self,
                    extras.streams,
                    frame.to_vec(),
                    code,
                ));
                return;
            }
        }
        if let Some(log) = &mut self.log {
            log.bytes_sent = frame.len() as u64;
        }
        if let Some(caller) = &self.caller {
            let options = self.answer_headers.as_ref();
            let changed = options.and_then(|options| caller.codec.with_headers(frame, options));
            caller.write(|out| {
                let start = out.len();
                out.extend_from_slice(changed.as_deref().unwrap_or(frame));
                caller.codec.set_id(&mut out[start..], self.reply_to.id);
            });
        }
        self.finish(code, None, now);
    }

    /// Sends an error response to the caller.
    pub(crate) fn fail(mut self, failure: Failure) {
        self.fail_in_place(&failure);
    }

    fn fail_in_place(&mut self, failure: &Failure) {
        let code = failure.cause.code();
        if let Some(outcome) = self
            .extras
            .as_mut()
            .and_then(|extras| extras.outcome.take())
        {
            let _ = outcome.send(Err(failure.clone()));
        }
        if let Some(caller) = &self.caller {
            let (peer, text) = (caller.peer(), &failure.text);
            tracing::debug!(%peer, code, %text, "call failed");
            caller.sheet.add(
                caller.worker.index,
                Counter::RequestFailed,
                (code != 200).into(),
            );
            caller.write(|out| caller.codec.write_failure(out, self.reply_to, failure));
        }
        self.finish(code, Some(failure), Instant::now());
    }

    fn finish(&mut self, code: u16, failure: Option<&Failure>, now: Instant) {
        let failed = failure.is_some() && code != 200;
        self.answered = true;
        if let Some(log) = self.log.take() {
            log.write(code, failed, now.saturating_duration_since(self.began));
        }
        let took = now.saturating_duration_since(self.began);
        let outcome = calls::outcome(failure, failed || code >= 500);
        let record = calls::record(self.began, took, outcome);
        if let Some(context) = self.span.take() {
            span::ended(context, [&self.service, &self.service], record, failure);
        }
        let Some(caller) = &self.caller else { return };
        calls::ended(&self.service, &record);
        let worker = caller.worker.index;
        caller.sheet.sub(worker, Counter::RequestActive);
        caller.sheet.add(worker, Counter::code(code), 1);
        caller.sheet.took(worker, took);
        caller.connection.request_ends();
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if !self.answered {
            let text = format!(
                "{}: internal error: the proxy dropped the request",
                self.service
            );
            self.fail_in_place(&Failure::new(Cause::Internal, text));
        }
    }
}
