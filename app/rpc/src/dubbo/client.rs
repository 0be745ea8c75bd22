//! The consumer side of Dubbo2.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use diwan_core_net::bolt::{CallError, ClientOptions, PeerState};
use diwan_core_net::{CloseReason, Connection, Received, Session, Socket};
use diwan_wire_dubbo::{
    Frame, Kind, RequestHead, ResultKind, Status, jvm_descriptor, read_result, set_id,
    write_heartbeat, write_invocation,
};
use diwan_wire_hessian::{Encoder, Limits};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::fastjson2::{convert_frame, hessian_body};
use super::{APPLICATION, receive_frames};
use crate::client::{
    CallFuture, Channel, Failure, Job, JobQueue, Link, PendingCall, Request, Response,
    ResponseBody, ServeFuture, TOKEN,
};
use crate::{ErrorKind, NO_VERSION, SetupError};

/// The protocol version with which a provider sends the attachments of a response.
const PROTOCOL_VERSION: &str = "2.0.2";

pub(crate) fn connect_dubbo(
    addr: SocketAddr,
    options: &ClientOptions,
) -> Result<Arc<dyn Channel>, SetupError> {
    Ok(Arc::new(DubboChannel(Link::start(
        addr,
        options,
        serve_connection,
    )?)))
}

struct DubboChannel(Link<QueuedRequest>);

/// A request frame without its ID.
struct QueuedRequest(Vec<u8>, PendingCall);

impl Job for QueuedRequest {
    fn fail(self, failure: Failure) {
        self.1.complete(Err(failure));
    }
}

impl Channel for DubboChannel {
    fn state(&self) -> PeerState {
        self.0.state()
    }

    /// Encodes the request and queues it on the connection. Returns the size of the frame and the
    /// future of the response.
    fn call(&self, request: &Request<'_>) -> Result<(usize, CallFuture), Failure> {
        let service = request.service;
        let call = request.call;
        let encode = call.required_hessian()?;
        let (pending, response) = PendingCall::new(self.0.addr, &self.0.permits, request)?;

        let version = service.version.unwrap_or(NO_VERSION);
        let head = RequestHead {
            protocol: PROTOCOL_VERSION.into(),
            path: service.interface.into(),
            version: version.into(),
            method: call.method.into(),
        };

        let timeout_ms = request
            .timeout
            .as_millis()
            .clamp(1, i32::MAX as u128)
            .to_string();
        // The trace context is sent in both SOFATracer's format and the W3C's.
        let trace = request
            .entries
            .trace()
            .map(|trace| (trace.to_dubbo(), trace.to_http()));
        let trace = trace.iter().flat_map(|(sofa, [_, _, w3c, _])| [sofa, w3c]);

        let binding_attachments = [
            ("path", Some(service.interface)),
            ("interface", Some(service.interface)),
            ("version", Some(version)),
            ("group", Some(service.group)),
            ("timeout", Some(&timeout_ms)),
            (APPLICATION, request.entries.application()),
        ];
        let token = request.provider.token().map(|token| (TOKEN, token));

        // Baggage must not be able to redirect the call.
        let is_reserved = |key: &str| {
            binding_attachments
                .iter()
                .any(|(reserved, _)| *reserved == key)
        };
        let baggage = request
            .entries
            .attachments()
            .filter(|(key, _)| !is_reserved(key));
        let non_empty = binding_attachments
            .iter()
            .filter_map(|(key, value)| Some((*key, value.filter(|text| !text.is_empty())?)));
        let attachments = baggage
            .chain(non_empty)
            .chain(token)
            .chain(trace.map(|(key, value)| (*key, value.as_str())));

        let types = jvm_descriptor(call.signatures.iter().map(|signature| &**signature));
        let uses_fastjson2 = request.uses_fastjson2();
        let encode = |encoder: &mut Encoder<'_>| {
            if uses_fastjson2 {
                encoder.mark_exact_types();
            }
            encode(encoder);
        };

        // The frame is always written in Hessian, and then converted if necessary. The connection
        // replaces the request ID of 0.
        let mut frame = Vec::new();
        write_invocation(
            &mut frame,
            (0, !call.oneway),
            &head,
            &types,
            encode,
            attachments,
        );
        if uses_fastjson2 {
            frame = convert_frame(&frame).map_err(|error| Failure::unsendable(&error))?;
        }

        let bytes = frame.len();
        self.0.send(QueuedRequest(frame, pending));
        Ok((bytes, response))
    }
}

fn serve_connection(
    socket: Socket,
    jobs: Rc<JobQueue<QueuedRequest>>,
    options: &ClientOptions,
) -> ServeFuture {
    let (retire, retired) = oneshot::channel();
    let session = ClientSession {
        connection: socket.connection().clone(),
        intake: Some((jobs, retire)),
        pending: HashMap::new(),
        deadlines: BTreeSet::new(),
        last_id: 0,
        frame_bytes_max: options.session.frame_bytes_max,
        heartbeat_interval: options.heartbeat_interval,
        heartbeat_timeout: options.heartbeat_timeout,
        heartbeats_max: options.heartbeat_failures_max,
        heartbeats: (Instant::now(), 0),
    };

    tokio::task::spawn_local(socket.run(|_| Box::new(session)));
    Box::pin(async move { retired.await.ok() })
}

struct ClientSession {
    connection: Rc<Connection>,
    /// The source of new requests, and the signal that this connection accepts no more of them.
    intake: Option<(Rc<JobQueue<QueuedRequest>>, oneshot::Sender<String>)>,
    pending: HashMap<u64, PendingCall>,
    deadlines: BTreeSet<(Instant, u64)>,
    last_id: u64,
    frame_bytes_max: usize,
    heartbeat_interval: Duration,
    heartbeat_timeout: Duration,
    heartbeats_max: u32,
    /// The time of the latest heartbeat, and the number of heartbeats since data last arrived.
    heartbeats: (Instant, u32),
}

impl ClientSession {
    fn retire(&mut self, reason: String) {
        if let Some((_, retire)) = self.intake.take() {
            let _ = retire.send(reason);
        }
    }

    fn complete(
        &mut self,
        id: u64,
        outcome: impl FnOnce(&PendingCall) -> Result<Response, Failure>,
    ) {
        if let Some(call) = self.pending.remove(&id) {
            self.deadlines.remove(&(call.deadline, id));
            let outcome = outcome(&call);
            call.complete(outcome);
        }
    }

    fn send(&mut self, QueuedRequest(mut frame, call): QueuedRequest, now: Instant) {
        let addr = call.addr;
        let bytes = self.connection.outbox_bytes();
        if bytes > self.connection.limits().outbox_bytes_max {
            return call.complete(Err(CallError::SendBufferFull { addr, bytes }.into()));
        }

        if !call.oneway && call.deadline <= now || call.is_abandoned() {
            let failure = call.timeout_failure();
            return call.complete(Err(failure));
        }

        self.last_id += 1;
        set_id(&mut frame, self.last_id);
        self.connection.write(|outbox| outbox.push(frame));

        if !call.oneway {
            self.deadlines.insert((call.deadline, self.last_id));
            self.pending.insert(self.last_id, call);
        }
    }

    /// Sends a heartbeat if one is due, and returns the time of the next check.
    fn send_heartbeat_if_due(&mut self, now: Instant) -> Result<Instant, CloseReason> {
        let due = |session: &Self| match session.heartbeats {
            (_, 0) => session.connection.last_read() + session.heartbeat_interval,
            (sent, _) => sent + session.heartbeat_interval.max(session.heartbeat_timeout),
        };
        if now >= due(self) {
            if self.heartbeats.1 >= self.heartbeats_max {
                return Err(CloseReason::Heartbeat(self.heartbeats.1));
            }
            self.last_id += 1;
            self.connection
                .write(|outbox| write_heartbeat(outbox.buffer(), self.last_id));
            self.heartbeats = (now, self.heartbeats.1 + 1);
        }
        Ok(due(self))
    }
}

impl Session for ClientSession {
    fn receive(&mut self, input: &[u8]) -> Result<Received, CloseReason> {
        self.heartbeats.1 = 0;
        let connection = self.connection.clone();
        let limit = self.frame_bytes_max;
        receive_frames(&connection, input, limit, |frame| match frame {
            Ok(frame) if frame.is_readonly_event() => {
                self.retire("the provider is stopping".into())
            }
            Ok(frame) => {
                if let Kind::Response { status } = frame.head.kind {
                    self.complete(frame.head.id, |_| decode_response(&frame, status));
                }
            }
            Err(oversized) => self.complete(oversized.head.id, |call| {
                let addr = call.addr;
                let bytes = oversized.bytes;
                Err(CallError::ResponseTooLarge { addr, bytes, limit }.into())
            }),
        })
    }

    fn poll(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<Option<Instant>, CloseReason> {
        while let Some(Poll::Ready(job)) = self.intake.as_ref().map(|(jobs, _)| jobs.poll_next(cx))
        {
            match job {
                Some(job) => self.send(job, now),
                None => self.intake = None,
            }
        }

        while let Some(&(_, id)) = self
            .deadlines
            .first()
            .filter(|(deadline, _)| *deadline <= now)
        {
            self.complete(id, |call| Err(call.timeout_failure()));
        }

        if self.intake.is_none() && self.pending.is_empty() {
            // A stopping Java provider waits until its consumers have disconnected.
            self.connection.close(CloseReason::Requested);
        }

        let heartbeat = self.send_heartbeat_if_due(now)?;
        Ok(Some(
            self.deadlines
                .first()
                .map_or(heartbeat, |(deadline, _)| heartbeat.min(*deadline)),
        ))
    }

    fn closed(&mut self, reason: &CloseReason) {
        self.retire(reason.to_string());
        for (_, call) in self.pending.drain() {
            let failure = Failure::connection_closed(call.addr, reason);
            call.complete(Err(failure));
        }
    }
}

fn decode_response(frame: &Frame<'_>, status: u8) -> Result<Response, Failure> {
    let converted = hessian_body(frame, Limits::default());
    if status != Status::Ok as u8 {
        let message: Option<String> = converted
            .ok()
            .and_then(|(form, body)| form.decoder(&body, Limits::default()).get().ok());
        return Err(classify_error_response(
            status,
            &message.unwrap_or_default(),
        ));
    }

    let (form, body) = converted.map_err(|reason| Failure::unreadable(&reason))?;
    // The consumer's own limits apply when the value is decoded. Skipping it does not recurse.
    let limits = Limits {
        depth_max: 1 << 16,
        elements_max: u32::MAX,
    };

    let mut entries = Vec::new();
    let result = read_result(&body, limits, |key, value| {
        entries.push((key.into(), value.into()))
    });
    let result = result.map_err(|error| Failure::unreadable(&error))?;

    let body = match result.kind {
        ResultKind::Value => ResponseBody::Value(form, result.value.to_vec()),
        ResultKind::Exception => ResponseBody::Exception(form, result.value.to_vec()),
    };
    Ok(Response { body, entries })
}

/// Classifies an error response. A Java provider appends a stack trace to its message.
fn classify_error_response(status: u8, message: &str) -> Failure {
    // A Diwan provider's message identifies the kind of error by itself.
    let diwan_failure = Failure::from_server_message(message.to_owned());
    if diwan_failure.kind != ErrorKind::Server {
        return diwan_failure;
    }

    // The summary is the first four lines that are not stack frames.
    let lines = message
        .lines()
        .map(str::trim)
        .filter(|line| !line.starts_with("at "));
    let summary = lines.take(4).collect::<Vec<_>>().join(" ");

    let has_status = |expected: Status| status == expected as u8;
    // Java reports an unknown service, version or method like arguments that it cannot decode
    // (`apache/dubbo:dubbo-rpc/dubbo-rpc-dubbo/.../{DecodeableRpcInvocation,DubboProtocol}.java`).
    if has_status(Status::BadRequest)
        && ["Service not found", "RpcInvocation [methodName="]
            .iter()
            .any(|text| message.contains(text))
    {
        let message =
            format!("Cannot find invoke method for these arguments, or its service: {summary}");
        return Failure::new(ErrorKind::NotFound, message);
    }

    let kind = if has_status(Status::ServiceNotFound)
        || has_status(Status::ServiceError) && message.contains("Not found exported service")
    {
        ErrorKind::NotFound
    } else if has_status(Status::BadRequest) {
        ErrorKind::BadRequest
    } else if has_status(Status::ThreadPoolExhausted) {
        ErrorKind::Busy
    } else if has_status(Status::ClientTimeout) || has_status(Status::ServerTimeout) {
        ErrorKind::Timeout
    } else {
        ErrorKind::Server
    };
    Failure::new(kind, format!("status {status}: {summary}"))
}
