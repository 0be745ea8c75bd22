use std::rc::Rc;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use diwan_core_net::{CloseReason, Connection, LateResponses, Received, Session, Stats};
use tokio::time::Instant;

use super::codec::for_each_frame;
use super::filters::FilteredRequest;
use super::request::FrameRequest;
use super::{Call, Caller, Codec, FrameKind, Head, ReplyTo};
use crate::cluster::{Cluster, Host};
use crate::config::{Listener, Mode, Snapshot};
use crate::failure::{Cause, Failure};
use crate::filter::Mirroring;
use crate::metrics::Downstream as Counter;
use crate::request::Request;
use crate::route::{Action, Route, Scope};
use crate::span;
use crate::worker::Worker;

/// The connection of a caller.
pub(crate) struct Downstream {
    caller: Rc<Caller>,
    listener: Arc<Listener>,
    /// ID of the configuration snapshot that `listener` belongs to.
    snapshot_id: u64,
    /// Whether the go-away frame has been sent.
    go_away_sent: bool,
    /// Requests received during shutdown in a protocol that has no go-away frame.
    held_rejections: Vec<ReplyTo>,
    held_since: Option<Instant>,
}

/// Grace period added to a caller's own timeout, so that the caller normally times out first with
/// its own error.
const CALLER_TIMEOUT_GRACE: Duration = Duration::from_millis(100);

/// Maximum time for which a rejection is delayed; see [`Downstream::queue_rejection`].
const REJECTION_DELAY_MAX: Duration = Duration::from_secs(1);

impl Downstream {
    pub(crate) fn new(
        connection: Rc<Connection>,
        codec: &'static dyn Codec,
        worker: &Rc<Worker>,
        listener: &Arc<Listener>,
    ) -> Self {
        Self {
            caller: Caller::new(connection, codec, worker.clone(), listener.metrics.clone()),
            snapshot_id: worker.snapshot().id,
            listener: listener.clone(),
            go_away_sent: false,
            held_rejections: Vec::new(),
            held_since: None,
        }
    }

    /// Switches to the newest configuration for one batch of input. No snapshot is held between
    /// batches.
    fn refresh_snapshot(&mut self) -> Arc<Snapshot> {
        let snapshot = self.caller.worker.snapshot();
        if snapshot.id != self.snapshot_id {
            self.snapshot_id = snapshot.id;
            if let Some(listener) = snapshot.listeners.get(&self.listener.name) {
                self.listener = listener.clone();
            }
        }
        snapshot
    }

    fn handle_frame(&mut self, snapshot: &Snapshot, head: &Head, frame: &[u8]) {
        match head.kind {
            FrameKind::Request if self.must_reject() => self.queue_rejection(head),
            FrameKind::Request | FrameKind::Oneway => self.handle_request(snapshot, head, frame),
            FrameKind::Heartbeat => self.caller.connection.write(|outbox| {
                self.caller
                    .codec
                    .write_heartbeat_response(outbox.buffer(), frame);
            }),
            FrameKind::Response => {
                Stats::add(&self.caller.connection.stats().responses_unknown, 1);
            }
            FrameKind::HeartbeatResponse | FrameKind::GoAway | FrameKind::Other => {}
        }
    }

    fn has_go_away(&self) -> bool {
        self.caller.codec.has_go_away()
            || matches!(
                self.listener.mode,
                Mode::Requests {
                    has_bolt_go_away: true,
                    ..
                }
            )
    }

    fn must_reject(&self) -> bool {
        self.caller.connection.is_draining() && !self.has_go_away()
    }

    fn send_go_away(&mut self) {
        if self.has_go_away() && !std::mem::replace(&mut self.go_away_sent, true) {
            let caller = &self.caller;
            caller
                .connection
                .write(|outbox| caller.codec.write_go_away(outbox.buffer()));
        }
    }

    /// Queues a "busy" response, which makes SOFARPC clients try another server.
    ///
    /// They retry immediately and might select this proxy again. The response is therefore delayed
    /// until the connection closes, when all callers are waiting and no request is in transit.
    fn queue_rejection(&mut self, head: &Head) {
        self.held_rejections.push(head.reply_to);
        self.held_since.get_or_insert(self.caller.connection.now());
    }

    fn send_held_rejections(&mut self) {
        self.held_since = None;
        let failure = Failure::new(
            Cause::Overflow,
            "the proxy is shutting down; retry on another server",
        );
        for reply_to in self.held_rejections.drain(..) {
            self.caller.connection.write(|outbox| {
                self.caller
                    .codec
                    .write_failure(outbox.buffer(), reply_to, &failure);
            });
        }
    }

    /// Starts the call for a request frame, and passes it through the listener's filters to its
    /// route.
    fn handle_request(&self, snapshot: &Snapshot, head: &Head, frame: &[u8]) {
        let caller = &self.caller;
        let request = FrameRequest::new(caller, &self.listener, frame, caller.connection.now());
        let service = request.header("service");
        let service = caller.intern_service_name(
            service
                .as_deref()
                .unwrap_or("a call with an undecodable service name"),
        );

        let mut call = if head.kind == FrameKind::Request {
            let mut call = Call::new(caller, head, service);
            call.log = self.listener.start_log_entry(caller.codec.name(), &request);
            call
        } else {
            // A one-way request gets no response, so its call does not refer to the caller.
            caller
                .metrics
                .add(caller.worker.index, Counter::RequestTotal, 1);
            Call::without_caller(service, caller.connection.now())
        };
        call.span = span::start_for_request(&request);

        if !caller.connection.has_capacity() {
            let text = format!(
                "{}: too many concurrent requests from one caller",
                call.service
            );
            return call.fail(Failure::new(Cause::Overflow, text));
        }

        let router = self.listener.router(snapshot);
        // Fast path for a listener without filters.
        if self.listener.filters.is_empty() {
            let route = router.and_then(|router| router.find_route(&request));
            return apply_route(
                caller,
                call,
                head,
                &request,
                route.map(|route| &**route),
                None,
            );
        }

        FilteredRequest::new(caller, call, head, &self.listener, router).run(frame);
    }
}

/// Applies a route's action to a request.
pub(super) fn apply_route(
    caller: &Rc<Caller>,
    mut call: Call,
    head: &Head,
    request: &FrameRequest<'_>,
    route: Option<&Route>,
    mirroring: Option<Mirroring>,
) {
    let route_scope = Scope::for_route(request, route);
    if let Some(log) = &mut call.log {
        log.capture(route_scope);
    }

    let reject = |call: Call, cause, text: String| call.fail(Failure::new(cause, text));
    let forward = match route.map(|route| &route.action) {
        Some(Action::Forward(forward)) => forward,
        Some(Action::Direct { status, body }) => {
            let text = format!("{}: {body}", call.service);
            return reject(call, Cause::Status(*status).normalized(), text);
        }
        Some(Action::Redirect(_)) => {
            let text = format!(
                "{}: the route is a redirect, which only HTTP supports",
                call.service
            );
            return reject(call, Cause::NoRoute, text);
        }
        None => {
            let text = format!("{}: no route", call.service);
            return reject(call, Cause::NoRoute, text);
        }
    };

    let worker = &caller.worker;
    let codec = caller.codec;
    let frame = request.frame;
    if let Some(mirroring) = mirroring
        && let Some((cluster, group)) = forward.mirror_target()
    {
        send_mirror_copies(
            caller,
            &call,
            frame,
            mirroring.mirror_hosts(cluster, group),
            (cluster, group),
            forward.timeout(),
        );

        // A broadcast sends only the copies, so the proxy ends the call itself with status 200.
        if mirroring.broadcast {
            return reject(
                call,
                Cause::Status(200),
                "the request was broadcast".to_owned(),
            );
        }
    }

    let (cluster, group) = match forward.select_cluster(request, &call.service) {
        Ok(selected) => selected,
        Err(failure) => return call.fail(failure),
    };

    let scope = Scope {
        cluster: Some(&cluster.name),
        ..route_scope
    };
    let listener = request.listener();
    if listener.trusts_lane_header
        && let Some(mark) = listener.lanes.read_mark(request)
    {
        call.extras_mut().lane = Some(mark);
    }

    call.group = group;
    call.hash = forward.hash.as_ref().and_then(|key| key.hash(request));
    call.response_headers = route.and_then(|route| route.response_headers.resolve(scope));
    if head.kind == FrameKind::Request {
        // The timeout in the request takes precedence over the route's.
        call.timeout = head
            .timeout
            .map_or(forward.timeout(), |timeout| timeout + CALLER_TIMEOUT_GRACE)
            .max(Duration::from_millis(1));
    }

    let changed_frame = forward
        .request_headers
        .resolve(scope)
        .and_then(|options| codec.with_headers(frame, &options));
    let frame = changed_frame.as_deref().unwrap_or(frame);

    if cluster.has_host_list() {
        return call.send(worker, codec, &cluster, frame, forward.retry.as_ref());
    }

    // The first calls of a service wait for its provider list from the registry.
    let worker = worker.clone();
    let cluster = Arc::clone(&cluster);
    let frame = frame.to_vec();
    let retry = forward.retry.clone();
    tokio::task::spawn_local(async move {
        let wait_max = if call.is_oneway() {
            Duration::MAX
        } else {
            call.timeout
        };
        cluster.wait_for_hosts(wait_max).await;
        call.send(&worker, codec, &cluster, &frame, retry.as_ref());
    });
}

/// Sends a copy of a request to each of `hosts`, which belong to `cluster` and its `group`. The
/// responses are discarded.
fn send_mirror_copies(
    caller: &Caller,
    call: &Call,
    frame: &[u8],
    hosts: Vec<Arc<Host>>,
    (cluster, group): (&Arc<Cluster>, usize),
    timeout: Duration,
) {
    let worker = &caller.worker;
    let codec = caller.codec;
    for host in hosts {
        let mut mirrored_call = Call::without_caller(call.service.clone(), call.started_at());
        mirrored_call.group = group;
        mirrored_call.timeout = timeout;
        if mirrored_call.admit(worker, cluster).is_ok() {
            worker
                .upstream_for_host(cluster, &host, codec)
                .send(mirrored_call, frame);
        } else {
            mirrored_call.finish_oneway();
        }
    }
}

impl Session for Downstream {
    fn receive(&mut self, input: &[u8]) -> Result<Received, CloseReason> {
        let snapshot = self.refresh_snapshot();
        let codec = self.caller.codec;
        let connection = self.caller.connection.clone();

        let outcome = for_each_frame(
            codec,
            connection.stats(),
            input,
            |head, frame| match frame {
                Ok(frame) => self.handle_frame(&snapshot, head, frame),
                Err(bytes) if head.kind == FrameKind::Request => {
                    let call = Call::new(
                        &self.caller,
                        head,
                        self.caller.intern_service_name("a call"),
                    );
                    let text = format!("a request of {bytes} bytes is too large");
                    call.fail(Failure::new(Cause::Codec, text));
                }
                Err(_) => {}
            },
        );

        if self.caller.connection.is_draining() {
            self.send_go_away();
        }
        outcome
    }

    fn poll(&mut self, _: &mut Context<'_>, now: Instant) -> Result<Option<Instant>, CloseReason> {
        if self.caller.connection.is_draining() {
            self.send_go_away();
        }

        let release_at = self.held_since.map(|since| since + REJECTION_DELAY_MAX);
        if release_at.is_some_and(|release_at| now >= release_at) {
            self.send_held_rejections();
        }
        Ok(self.held_since.and(release_at))
    }

    fn finish(&mut self) {
        self.send_held_rejections();
        self.send_go_away();
    }

    fn leave_answers(&mut self) -> Option<LateResponses> {
        Some(self.caller.redirect_responses())
    }

    fn closed(&mut self, _: &CloseReason) {
        self.caller.mark_closed();
    }
}
