//! Forwarding of responses that were still pending when the previous process exited after a hot
//! upgrade.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::Context;
use std::time::Duration;

use diwan_core_net::{
    CloseReason, Connection, ConnectionLimits, Dialer, Received, Released, Session, Stats,
};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

use super::codec::for_each_frame;
use super::{Codec, FrameKind, Head, ReplyTo};
use crate::failure::{Cause, Failure};
use crate::route::HeaderOptions;

/// An upstream connection and its pending calls, as handed over to the new process.
#[derive(Debug)]
pub(crate) struct PendingResponses {
    pub(crate) codec: &'static dyn Codec,
    pub(crate) calls: Vec<PendingResponse>,
    pub(crate) connection: Released,
}

/// A call whose response is pending on a handed-over upstream connection.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct PendingResponse {
    /// Request ID on the upstream connection.
    pub(crate) id: u32,
    /// Handover ID of the caller's connection.
    pub(crate) caller: u64,
    pub(crate) reply_to: ReplyTo,
    pub(crate) service: String,
    pub(crate) waited: Duration,
    pub(crate) timeout: Duration,
    pub(crate) headers: HeaderOptions,
}

/// Response channels of handed-over caller connections, by handover ID.
pub(crate) type CallerChannels = BTreeMap<u64, UnboundedSender<Vec<u8>>>;

impl PendingResponses {
    /// Forwards the host's responses until no call is pending.
    pub(crate) async fn forward_responses(self, callers: CallerChannels) {
        let now = Instant::now();
        let calls = self.calls.into_iter().map(|call| {
            let started_at = now.checked_sub(call.waited).unwrap_or(now);
            (call.id, (started_at, call))
        });

        let mut session = PendingResponseSession {
            codec: self.codec,
            calls: calls.collect(),
            callers,
            connection: None,
        };

        let Released { stream, unread, .. } = self.connection;
        match Dialer::new(ConnectionLimits::default()).adopt(stream, unread) {
            Ok(socket) => {
                let open = |connection| {
                    session.connection = Some(connection);
                    Box::new(session) as Box<dyn Session>
                };
                socket.run(open).await;
            }
            Err(error) => session.closed(&CloseReason::Io(error)),
        }
    }
}

struct PendingResponseSession {
    codec: &'static dyn Codec,
    /// Pending calls and their start times, by upstream request ID.
    calls: BTreeMap<u32, (Instant, PendingResponse)>,
    callers: CallerChannels,
    connection: Option<Rc<Connection>>,
}

impl PendingResponseSession {
    fn forward_response(&mut self, head: &Head, frame: &[u8]) {
        let id = u32::try_from(head.reply_to.id).ok();
        let Some((started_at, call)) = id.and_then(|id| self.calls.remove(&id)) else {
            return;
        };

        let changed_frame = if call.headers.is_empty() {
            None
        } else {
            self.codec.with_headers(frame, &call.headers)
        };
        let mut response = changed_frame.unwrap_or_else(|| frame.to_vec());
        self.codec.set_id(&mut response, call.reply_to.id);
        self.finish_call(started_at, &call, response, head.code >= 500);
    }

    fn fail_call(&mut self, id: u32, cause: Cause, reason: &str) {
        if let Some((started_at, call)) = self.calls.remove(&id) {
            let failure = Failure::new(cause, format!("{}: {reason}", call.service));
            let mut response = Vec::new();
            self.codec
                .write_failure(&mut response, call.reply_to, &failure);
            self.finish_call(started_at, &call, response, true);
        }
    }

    fn finish_call(
        &self,
        started_at: Instant,
        call: &PendingResponse,
        response: Vec<u8>,
        has_failed: bool,
    ) {
        let outcome = crate::calls::classify_outcome(None, has_failed);
        let record = crate::calls::call_record(started_at, started_at.elapsed(), outcome);
        crate::calls::record_call(&call.service, &record);
        if let Some(caller) = self.callers.get(&call.caller) {
            // The caller may have disconnected.
            let _ = caller.send(response);
        }
    }
}

impl Session for PendingResponseSession {
    fn receive(&mut self, input: &[u8]) -> Result<Received, CloseReason> {
        let (codec, Some(connection)) = (self.codec, self.connection.clone()) else {
            return Err(CloseReason::Requested);
        };

        for_each_frame(codec, connection.stats(), input, |head, frame| {
            match (head.kind, frame) {
                (FrameKind::Response, Ok(frame)) => self.forward_response(head, frame),
                (FrameKind::Heartbeat, Ok(frame)) => connection
                    .write(|outbox| codec.write_heartbeat_response(outbox.buffer(), frame)),
                (_, Err(bytes)) => {
                    let reason = format!("the response of {bytes} bytes is too large");
                    if let Ok(id) = u32::try_from(head.reply_to.id) {
                        self.fail_call(id, Cause::Codec, &reason);
                    }
                }
                (_, Ok(_)) => Stats::add(&connection.stats().responses_unknown, 1),
            }
        })
    }

    fn poll(&mut self, _: &mut Context<'_>, now: Instant) -> Result<Option<Instant>, CloseReason> {
        let is_expired = |(_, (started_at, call)): &(&u32, &(Instant, PendingResponse))| {
            now >= *started_at + call.timeout
        };
        let expired_ids: Vec<_> = self
            .calls
            .iter()
            .filter(is_expired)
            .map(|(id, _)| *id)
            .collect();
        for id in expired_ids {
            self.fail_call(id, Cause::Timeout, "no response within the timeout");
        }

        let deadlines = self.calls.values();
        let next = deadlines
            .map(|(started_at, call)| *started_at + call.timeout)
            .min();
        match next {
            Some(next) => Ok(Some(next)),
            None => Err(CloseReason::Requested),
        }
    }

    fn is_at_work(&self) -> bool {
        true
    }

    fn closed(&mut self, reason: &CloseReason) {
        let reason = format!("the connection was lost before the response arrived: {reason}");
        for id in self.calls.keys().copied().collect::<Vec<_>>() {
            self.fail_call(id, Cause::Lost, &reason);
        }
    }
}
