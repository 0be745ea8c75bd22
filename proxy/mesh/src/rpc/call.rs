use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use diwan_app_trace::SpanContext;
use diwan_core_net::{CloseReason, Connection, LateResponses};
use diwan_core_timer::TimerKey;
use smallvec::SmallVec;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::filters;
use super::pending_responses::PendingResponse;
use super::{Codec, Head, ReplyTo};
use crate::access_log::AccessLogEntry;
use crate::calls;
use crate::cluster::{
    BalanceInput, Cluster, Host, Metadata, OutlierRule, Permit, Resource, to_tick,
};
use crate::failure::{Cause, Failure};
use crate::lanes::LaneMark;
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
    pub(crate) metrics: Arc<ShardedMetrics>,
    is_closed: Cell<bool>,
    /// Destination of responses after the connection has been handed over to another process.
    handover: RefCell<Option<HandoverChannel>>,
    /// Number of active pauses caused by hosts that cannot keep up with this caller.
    pauses: Cell<u32>,
    services: RefCell<Vec<Rc<str>>>,
}

/// Channel for responses to a connection that another process has taken over.
struct HandoverChannel {
    /// ID of the connection in the handover protocol.
    handover_id: u64,
    responses: UnboundedSender<Vec<u8>>,
}

/// Counter for the IDs of handed-over connections that have pending responses.
static NEXT_HANDOVER_ID: AtomicU64 = AtomicU64::new(1);

impl Caller {
    pub(crate) fn new(
        connection: Rc<Connection>,
        codec: &'static dyn Codec,
        worker: Rc<Worker>,
        metrics: Arc<ShardedMetrics>,
    ) -> Rc<Self> {
        Rc::new(Self {
            connection,
            codec,
            worker,
            metrics,
            is_closed: Cell::new(false),
            handover: RefCell::default(),
            pauses: Cell::new(0),
            services: RefCell::default(),
        })
    }

    pub(crate) fn peer(&self) -> SocketAddr {
        self.connection.remote()
    }

    pub(crate) fn mark_closed(&self) {
        self.is_closed.set(true);
    }

    /// Prepares the connection for handover. All further responses are sent to the returned
    /// channel.
    pub(crate) fn redirect_responses(&self) -> LateResponses {
        let (responses, to_write) = unbounded_channel();
        let handover_id = NEXT_HANDOVER_ID.fetch_add(1, Relaxed);
        self.handover.replace(Some(HandoverChannel {
            handover_id,
            responses,
        }));
        LateResponses {
            number: handover_id,
            to_write,
        }
    }

    /// Returns whether the connection has been handed over to another process.
    pub(crate) fn is_handed_over(&self) -> bool {
        self.handover.borrow().is_some()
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
    pub(crate) fn intern_service_name(&self, name: &str) -> Rc<str> {
        let mut services = self.services.borrow_mut();
        if let Some(existing) = services.iter().find(|existing| ***existing == *name) {
            return existing.clone();
        }
        if services.len() == SERVICES_MAX {
            services.clear();
        }
        let interned: Rc<str> = name.into();
        services.push(interned.clone());
        interned
    }

    fn write(&self, append: impl FnOnce(&mut Vec<u8>)) {
        if let Some(handover) = &*self.handover.borrow() {
            let mut response = Vec::new();
            append(&mut response);
            // The receiver may be gone if the other process has exited.
            let _ = handover.responses.send(response);
            return;
        }

        if self.is_closed.get() {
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
    started_at: Instant,
    /// Timeout measured from `began`. Zero for a one-way request.
    pub(crate) timeout: Duration,
    pub(crate) timer: Option<TimerKey>,
    /// Index of the cluster's host group that may serve the request.
    pub(crate) group: usize,
    /// Hash that selects the host, if the route has a hash policy.
    pub(crate) hash: Option<u64>,
    /// Header changes to apply to the response.
    pub(crate) response_headers: Option<Arc<HeaderOptions>>,
    tried: SmallVec<[usize; 2]>,
    retry_state: Option<Box<RetryState>>,
    /// Whether an earlier attempt may have executed the request.
    may_have_executed: bool,
    /// Circuit breaker permit for the cluster's request limit.
    permit: Option<Permit>,
    pub(crate) log: Option<Box<AccessLogEntry>>,
    /// Trace span of the request.
    pub(crate) span: Option<Arc<SpanContext>>,
    /// The state that only calls with filters, with a lane or without an RPC caller need.
    extras: Option<Box<Extras>>,
    is_finished: bool,
}

#[derive(Default)]
pub(crate) struct Extras {
    /// The labels that filters require of the host.
    pub(super) labels: Metadata,
    pub(crate) lane: Option<LaneMark>,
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
    permit: Option<Permit>,
}

impl Call {
    pub(crate) fn new(caller: &Rc<Caller>, head: &Head, service: Rc<str>) -> Self {
        let worker = caller.worker.index;
        let connection = &caller.connection;
        connection.request_begins();
        caller.metrics.add(worker, Counter::RequestTotal, 1);
        caller.metrics.add(worker, Counter::RequestActive, 1);

        Self {
            caller: Some(caller.clone()),
            service,
            reply_to: head.reply_to,
            started_at: connection.now(),
            timeout: Duration::ZERO,
            timer: None,
            group: 0,
            hash: None,
            response_headers: None,
            tried: SmallVec::new(),
            retry_state: None,
            may_have_executed: false,
            permit: None,
            log: None,
            span: None,
            extras: None,
            is_finished: false,
        }
    }

    /// Creates a one-way or mirrored call, whose response is discarded.
    pub(crate) fn without_caller(service: Rc<str>, started_at: Instant) -> Self {
        Self {
            caller: None,
            service,
            reply_to: ReplyTo::default(),
            started_at,
            timeout: Duration::ZERO,
            timer: None,
            group: 0,
            hash: None,
            response_headers: None,
            tried: SmallVec::new(),
            retry_state: None,
            may_have_executed: false,
            permit: None,
            log: None,
            span: None,
            extras: None,
            is_finished: false,
        }
    }

    pub(crate) fn extras_mut(&mut self) -> &mut Extras {
        self.extras.get_or_insert_default()
    }

    fn lane(&self) -> Option<&LaneMark> {
        self.extras.as_ref()?.lane.as_ref()
    }

    /// Records the result of an attempt for outlier ejection.
    pub(super) fn record_attempt(
        &self,
        worker: &Worker,
        cluster: &Cluster,
        host: &Host,
        code: u16,
    ) {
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
    pub(crate) fn finish_oneway(mut self) {
        self.is_finished = true;
        if self.span.is_some() {
            self.finish(200, None, Instant::now());
        }
    }

    /// Returns the state that another process needs to forward the response, if it has taken over
    /// the caller.
    pub(super) fn to_pending_response(&self, id: u32, now: Instant) -> Option<PendingResponse> {
        let handover = self.caller.as_ref()?.handover.borrow();
        Some(PendingResponse {
            id,
            caller: handover.as_ref()?.handover_id,
            reply_to: self.reply_to,
            service: self.service.to_string(),
            waited: now.saturating_duration_since(self.started_at),
            timeout: self.timeout,
            headers: self
                .response_headers
                .as_deref()
                .cloned()
                .unwrap_or_default(),
        })
    }

    /// Completes the call locally. The new process forwards and counts its response.
    pub(super) fn finish_handed_over(mut self) {
        self.is_finished = true;
        if let Some(log) = self.log.take() {
            log.write(0, false, self.started_at.elapsed());
        }
        if let Some(caller) = &self.caller {
            let worker = caller.worker.index;
            caller.metrics.sub(worker, Counter::RequestActive);
            caller.connection.request_ends();
        }
    }

    pub(crate) fn deadline(&self) -> Instant {
        let attempt_timeout = self
            .retry_state
            .as_ref()
            .and_then(|retry_state| retry_state.policy.timeout);
        let call_deadline = self.started_at + self.timeout;
        match attempt_timeout {
            Some(attempt_timeout) => call_deadline.min(Instant::now() + attempt_timeout),
            None => call_deadline,
        }
    }

    pub(crate) fn started_at(&self) -> Instant {
        self.started_at
    }

    /// Counts the call towards the cluster's limit of concurrent requests.
    pub(super) fn admit(&mut self, worker: &Worker, cluster: &Arc<Cluster>) -> Result<(), Failure> {
        self.permit = Some(
            cluster
                .admit_request(worker.index)
                .map_err(|failure| failure.with_context(&self.service))?,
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
            self.group = cluster.narrow_group(self.group, &extras.labels);
        }
        if let Some(policy) = retry.filter(|_| frame.len() <= RETRY_BYTES_MAX) {
            self.retry_state = Some(Box::new(RetryState {
                frame: frame.into(),
                policy: policy.clone(),
                attempts_left: policy.count,
                permit: None,
            }));
        }

        self.send_to_next_host(worker, codec, cluster, frame, "no host is healthy");
    }

    /// Sends the request to a host that has not been tried. `last_error` describes the previous
    /// failure and is reported if no host is left.
    pub(crate) fn send_to_next_host(
        mut self,
        worker: &Rc<Worker>,
        codec: &'static dyn Codec,
        cluster: &Arc<Cluster>,
        frame: &[u8],
        last_error: &str,
    ) {
        let choice = BalanceInput {
            tick: to_tick(self.started_at.into_std()),
            random: diwan_core_random::random(),
            hash: self.hash,
            tried: &self.tried,
            lane: self.lane(),
        };

        let members = cluster.members();
        let Some(host) = members.choose(cluster, self.group, &choice) else {
            let text = format!("{}: cluster {}: {last_error}", self.service, cluster.name);
            let cause = if self.may_have_executed {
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

        worker
            .upstream_for_host(cluster, host, codec)
            .send(self, frame);
    }

    pub(crate) fn has_retry_state(&self) -> bool {
        self.retry_state.is_some()
    }

    /// Retries the request if the route's policy allows it for this failure. Otherwise returns the
    /// call.
    pub(crate) fn retry_if_allowed(
        mut self,
        worker: &Rc<Worker>,
        codec: &'static dyn Codec,
        cluster: &Arc<Cluster>,
        cause: Cause,
        last_error: &str,
    ) -> Option<Self> {
        let Some(mut retry_state) = self.retry_state.take() else {
            return Some(self);
        };

        let has_time_left = Instant::now() < self.started_at + self.timeout;
        let is_retryable = cause == Cause::Timeout || retry_state.policy.is_retryable(cause.code());
        if retry_state.attempts_left == 0 || !is_retryable || !has_time_left {
            return Some(self);
        }

        // The previous retry's permit is released first, so that the call does not count twice.
        retry_state.permit = None;
        let Some(permit) = cluster.try_acquire(Resource::Retries) else {
            cluster
                .meters
                .requests
                .add(worker.index, UpstreamCounter::RequestRetryOverflow, 1);
            return Some(self);
        };

        cluster
            .meters
            .requests
            .add(worker.index, UpstreamCounter::RequestRetry, 1);
        retry_state.attempts_left -= 1;
        retry_state.permit = Some(permit);

        // Once all hosts have been tried, allow them again.
        let choice = BalanceInput {
            tick: to_tick(self.started_at.into_std()),
            tried: &self.tried,
            lane: self.lane(),
            ..BalanceInput::default()
        };
        if cluster
            .members()
            .choose(cluster, self.group, &choice)
            .is_none()
        {
            self.tried.clear();
        }

        self.may_have_executed = true;
        let frame = retry_state.frame.clone();
        self.retry_state = Some(retry_state);
        self.send_to_next_host(worker, codec, cluster, &frame, last_error);
        None
    }

    /// Forwards the host's response to the caller.
    pub(crate) fn forward_response(mut self, frame: &[u8], code: u16, now: Instant) {
        if let Some(extras) = self.extras.take() {
            if let Some(outcome) = extras.outcome {
                // The receiver is gone if the HTTP caller has disconnected.
                let _ = outcome.send(Ok(frame.to_vec()));
            } else if !extras.streams.is_empty() {
                tokio::task::spawn_local(filters::filter_response(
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
            let options = self.response_headers.as_ref();
            let changed_frame =
                options.and_then(|options| caller.codec.with_headers(frame, options));
            caller.write(|out| {
                let start = out.len();
                out.extend_from_slice(changed_frame.as_deref().unwrap_or(frame));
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
            let peer = caller.peer();
            let text = &failure.text;
            tracing::debug!(%peer, code, %text, "call failed");
            caller.metrics.add(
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
        self.is_finished = true;

        if let Some(log) = self.log.take() {
            log.write(code, failed, now.saturating_duration_since(self.started_at));
        }

        let elapsed = now.saturating_duration_since(self.started_at);
        let outcome = calls::classify_outcome(failure, failed || code >= 500);
        let record = calls::call_record(self.started_at, elapsed, outcome);
        if let Some(context) = self.span.take() {
            span::finish_span(context, [&self.service, &self.service], record, failure);
        }

        let Some(caller) = &self.caller else { return };
        calls::record_call(&self.service, &record);
        let worker = caller.worker.index;
        caller.metrics.sub(worker, Counter::RequestActive);
        caller.metrics.add(worker, Counter::from_status(code), 1);
        caller.metrics.record_duration(worker, elapsed);
        caller.connection.request_ends();
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if !self.is_finished {
            let text = format!(
                "{}: internal error: the proxy dropped the request",
                self.service
            );
            self.fail_in_place(&Failure::new(Cause::Internal, text));
        }
    }
}
