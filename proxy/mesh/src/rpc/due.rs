//! Forwarding of responses that were still pending when the previous process exited after a hot
//! upgrade.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::Context;
use std::time::Duration;

use diwan_net::{
    CloseReason, Connection, ConnectionLimits, Dialer, Received, Released, Session, Stats,
};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

use super::codec::each_frame;
use super::{Codec, FrameKind, Head, ReplyTo};
use crate::failure::{Cause, Failure};
use crate::route::HeaderOptions;

/// An upstream connection and its pending calls, as handed over to the new process.
#[derive(Debug)]
pub(crate) struct DueAnswers {
    pub(crate) codec: &'static dyn Codec,
    pub(crate) calls: Vec<DueAnswer>,
    pub(crate) connection: Released,
}

/// A call whose response is pending on a handed-over upstream connection.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct DueAnswer {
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
pub(crate) type Callers = BTreeMap<u64, UnboundedSender<Vec<u8>>>;

impl DueAnswers {
    /// Forwards the host's responses until no call is pending.
    pub(crate) async fn pass_on(self, callers: Callers) {
        let now = Instant::now();
        let calls = self.calls.into_iter().map(|call| {
            let began = now.checked_sub(call.waited).unwrap_or(now);
            (call.id, (began, call))
        });
        let mut session = DueSession {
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

struct DueSession {
    codec: &'static dyn Codec,
    /// Pending calls and their start times, by upstream request ID.
    calls: BTreeMap<u32, (Instant, DueAnswer)>,
    callers: Callers,
    connection: Option<Rc<Connection>>,
}

impl DueSession {
    fn answer(&mut self, head: &Head, frame: &[u8]) {
        let id = u32::try_from(head.reply_to.id).ok();
        let Some((began, call)) = id.and_then(|id| self.calls.remove(&id)) else {
            return;
        };
        let changed = if call.headers.is_empty() {
            None
        } else {
            self.codec.with_headers(frame, &call.headers)
        };
        let mut answer = changed.unwrap_or_else(|| frame.to_vec());
        self.codec.set_id(&mut answer, call.reply_to.id);
        self.end(began, &call, answer, head.code >= 500);
    }

    fn fail(&mut self, id: u32, cause: Cause, problem: &str) {
        if let Some((began, call)) = self.calls.remove(&id) {
            let failure = Failure::new(cause, format!("{}: {problem}", call.service));
            let mut answer = Vec::new();
            self.codec
                .write_failure(&mut answer, call.reply_to, &failure);
            self.end(began, &call, answer, true);
        }
    }

    fn end(&self, began: Instant, call: &DueAnswer, answer: Vec<u8>, has_failed: bool) {
        let outcome = crate::calls::outcome(None, has_failed);
        let record = crate::calls::record(began, began.elapsed(), outcome);
        crate::calls::ended(&call.service, &record);
        if let Some(caller) = self.callers.get(&call.caller) {
            // The caller may have disconnected.
            let _ = caller.send(answer);
        }
    }
}

impl Session for DueSession {
    fn receive(&mut self, input: &[u8]) -> Result<Received, CloseReason> {
        let (codec, Some(connection)) = (self.codec, self.connection.clone()) else {
            return Err(CloseReason::Requested);
        };
        each_frame(codec, connection.stats(), input, |head, frame| {
            match (head.kind, frame) {
                (FrameKind::Response, Ok(frame)) => self.answer(head, frame),
                (FrameKind::Heartbeat, Ok(frame)) => {
                    connection.write(|outbox| codec.write_heartbeat_answer(outbox.buffer(), frame))
                }
                (_, Err(bytes)) => {
                    let problem = format!("the response of {bytes} bytes is too large");
                    if let Ok(id) = u32::try_from(head.reply_to.id) {
                        self.fail(id, Cause::Codec, &problem);
                    }
                }
                (_, Ok(_)) => Stats::add(&connection.stats().responses_unknown, 1),
            }
        })
    }

    fn poll(&mut self, _: &mut Context<'_>, now: Instant) -> Result<Option<Instant>, CloseReason> {
        let is_due =
            |(_, (began, call)): &(&u32, &(Instant, DueAnswer))| now >= *began + call.timeout;
        let late: Vec<_> = self
            .calls
            .iter()
            .filter(is_due)
            .map(|(id, _)| *id)
            .collect();
        for id in late {
            self.fail(id, Cause::Timeout, "no response within the timeout");
        }
        let deadlines = self.calls.values();
        let next = deadlines.map(|(began, call)| *began + call.timeout).min();
        match next {
            Some(next) => Ok(Some(next)),
            None => Err(CloseReason::Requested),
        }
    }

    fn is_at_work(&self) -> bool {
        true
    }

    fn closed(&mut self, reason: &CloseReason) {
        let problem = format!("the connection was lost before the response arrived: {reason}");
        for id in self.calls.keys().copied().collect::<Vec<_>>() {
            self.fail(id, Cause::Lost, &problem);
        }
    }
}
