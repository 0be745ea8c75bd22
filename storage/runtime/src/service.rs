//! Service requests and forwarded proposals between nodes. They share the Raft connections,
//! including the token and TLS.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use diwan_core_net::bolt::{CallError, Responder};
use diwan_storage_log::provider::Kind;
use diwan_storage_log::{Committed, ProposalError};
use diwan_storage_raft::PeerId;
use diwan_wire_bolt::Status;
use tokio::sync::{mpsc, oneshot};

use crate::address_filter::MEMBERS_CLASS;
use crate::clock_exchange;
use crate::handle::NodeHandle;
use crate::integrity::OPEN_COPY_CLASS;
use crate::node::{CONFIRM_LEADER_CLASS, Node, Task};
use crate::peers::{self, PeerError};
use crate::version::VERSION_CLASS;

/// Handler for a service request from another node. It runs on the node's thread and must not
/// block. The response may be sent later from any thread.
pub type ServiceHandler = Arc<dyn Fn(Bytes, ServiceReply) + Send + Sync>;

/// Service handlers by frame class.
pub(crate) type Services = HashMap<&'static str, ServiceHandler>;

/// Handle for responding to a service request. Dropping it sends an error status.
#[derive(Debug)]
pub struct ServiceReply {
    tasks: mpsc::UnboundedSender<Task>,
    slot: Option<u64>,
}

impl ServiceReply {
    /// Sends the response.
    pub fn send(mut self, content: Bytes) {
        self.finish(Some(content));
    }

    fn finish(&mut self, content: Option<Bytes>) {
        let Some(slot) = self.slot.take() else { return };

        // The node's thread exits only when the process shuts down.
        let _ = self.tasks.send(Box::new(move |node| {
            let Some(mut responder) = node.unpark_responder(slot) else {
                return;
            };
            let Some(content) = content else {
                return responder.send_status(Status::Error);
            };

            let sent = responder.send(Status::Success, &[], |writer| {
                writer.content().extend_from_slice(&content);
            });
            if let Err(error) = sent {
                tracing::warn!(%error, "a response does not fit in a frame");
            }
        }));
    }
}

impl Drop for ServiceReply {
    fn drop(&mut self) {
        self.finish(None);
    }
}

/// Error from a service request to another node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServiceError {
    /// The request was not sent. A retry may succeed.
    #[error("{0}")]
    NotSent(String),
    /// The request does not fit in a frame, so it was not sent and a retry would also fail.
    #[error("{0}")]
    Unsendable(String),
    /// The request may have been received, but no valid response arrived.
    #[error("{0}")]
    NoAnswer(String),
}

impl From<PeerError> for ServiceError {
    fn from(error: PeerError) -> Self {
        let reason = error.to_string();
        match error {
            PeerError::Call(CallError::Unsendable(_)) => Self::Unsendable(reason),
            PeerError::Call(error) if error.was_not_sent() => Self::NotSent(reason),
            PeerError::Address(..) | PeerError::Resolving(_) => Self::NotSent(reason),
            PeerError::Call(_) | PeerError::Status(_) | PeerError::Response(_) => {
                Self::NoAnswer(reason)
            }
        }
    }
}

pub(crate) fn respond_text(mut responder: Responder, text: &str) {
    let sent = responder.send(Status::Success, &[], |writer| {
        writer.content().extend_from_slice(text.as_bytes());
    });
    if let Err(error) = sent {
        tracing::warn!(%error, "a response does not fit in a frame");
    }
}

impl Node {
    /// Dispatches a service request from another node.
    pub(crate) fn dispatch_service_request(
        self: &Rc<Self>,
        class: &[u8],
        content: &[u8],
        mut responder: Responder,
    ) {
        if class == PROPOSE_CLASS.as_bytes() {
            return self.handle_forwarded_proposal(content, responder);
        }

        if class == VERSION_CLASS.as_bytes() {
            let log = String::from_utf8_lossy(content);
            let name = log.to_string();
            let reply = self.deferred_reply(responder);
            return self.on_thread_of(&log, move |node| node.respond_with_version(&name, reply));
        }

        if class == OPEN_COPY_CLASS.as_bytes() {
            return self.serve_copy(content, self.deferred_reply(responder));
        }

        if class == CONFIRM_LEADER_CLASS.as_bytes() {
            let group = String::from_utf8_lossy(content);
            let name = group.to_string();
            let reply = self.deferred_reply(responder);
            return self.on_thread_of(&group, move |node| node.confirm_leadership(name, reply));
        }

        if class == MEMBERS_CLASS.as_bytes() {
            let names: Vec<String> = self.member_nodes().iter().map(PeerId::to_string).collect();
            return respond_text(responder, &names.join("\n"));
        }

        if class == clock_exchange::CLOCK_CLASS.as_bytes() {
            return clock_exchange::respond_with_clock(responder);
        }

        // All other classes belong to services that have registered a handler.
        let handler = std::str::from_utf8(class)
            .ok()
            .and_then(|class| self.services.borrow().get(class).cloned());
        let Some(handler) = handler else {
            // The service may not have registered its handler yet.
            return responder.send_status(Status::NoProcessor);
        };

        responder.connection().set_may_end_any_time();
        handler(
            Bytes::copy_from_slice(content),
            self.deferred_reply(responder),
        );
    }

    fn deferred_reply(&self, responder: Responder) -> ServiceReply {
        ServiceReply {
            tasks: self.task_sender(),
            slot: Some(self.park_responder(responder)),
        }
    }

    /// Sends `content` to another node's handler for `class`. The returned future does not keep
    /// this node alive.
    pub(crate) fn call(
        &self,
        to: &PeerId,
        class: &str,
        content: &[u8],
        timeout: Duration,
    ) -> impl Future<Output = Result<Bytes, PeerError>> + use<> {
        let call = self.with_peers(|peers| peers.call_service(to, class, content, timeout));
        async {
            let response = peers::await_response_frame(call?).await?;
            Ok(Bytes::copy_from_slice(response.frame().content))
        }
    }

    /// Handles a proposal that another node forwarded to this node as the leader.
    fn handle_forwarded_proposal(self: &Rc<Self>, content: &[u8], mut responder: Responder) {
        let Some((group, command)) = decode_proposal(content) else {
            self.count_malformed_message("invalid forwarded proposal");
            return responder.send_status(Status::ServerDeserialException);
        };
        let name = group.to_owned();
        let reply = self.deferred_reply(responder);
        self.on_thread_of(group, move |node| {
            node.propose(&name, command, |result| reply.send(encode_outcome(result)));
        });
    }
}

/// Class of a forwarded proposal. The content is the `u16` length of the group name, the name and
/// the command.
const PROPOSE_CLASS: &str = "diwan.Propose";
/// Maximum number of attempts for a proposal while no leader accepts it.
const PROPOSE_ATTEMPTS_MAX: u32 = 20;
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
const PROPOSE_RETRY_DELAY: Duration = Duration::from_millis(100);

const NO_OUTCOME_MESSAGE: &str = "the leader changed or the request timed out";
const DISK_FULL_MESSAGE: &str = "the disk is full and the entry is waiting for free space";

fn encode_proposal(group: &str, command: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(2 + group.len() + command.len());
    out.put_u16(u16::try_from(group.len()).unwrap_or(u16::MAX));
    out.put_slice(group.as_bytes());
    out.put_slice(command);
    out.freeze()
}

fn decode_proposal(content: &[u8]) -> Option<(&str, Bytes)> {
    let (length, rest) = content.split_first_chunk::<2>()?;
    let (group, command) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
    let group = std::str::from_utf8(group).ok()?;
    Some((group, Bytes::copy_from_slice(command)))
}

const OUTCOME_COMMITTED: u8 = 0;
const OUTCOME_NOT_APPLIED: u8 = 1;
const OUTCOME_UNKNOWN: u8 = 2;
const OUTCOME_REJECTED: u8 = 3;

/// Encodes the response to a forwarded proposal: a `u8` outcome, followed for a committed one by
/// the `u64` index and the state machine's response.
fn encode_outcome(result: Result<Committed, ProposalError>) -> Bytes {
    let mut out = BytesMut::new();
    match result {
        Ok(committed) => {
            out.put_u8(OUTCOME_COMMITTED);
            out.put_u64(committed.index);
            out.put_slice(&committed.answer);
        }
        Err(ProposalError::Unknown) => out.put_u8(OUTCOME_UNKNOWN),
        Err(ProposalError::NotLeader { .. } | ProposalError::Busy) => {
            out.put_u8(OUTCOME_NOT_APPLIED)
        }
        Err(error) => {
            out.put_u8(OUTCOME_REJECTED);
            out.put_slice(error.to_string().as_bytes());
        }
    }
    out.freeze()
}

fn decode_outcome(mut content: Bytes) -> Result<Committed, ProposeError> {
    let malformed = ProposeError::Unknown("the leader sent a malformed response".into());
    match content.try_get_u8() {
        Ok(OUTCOME_COMMITTED) => {
            let index = content.try_get_u64().map_err(|_| malformed)?;
            Ok(Committed {
                index,
                answer: content,
            })
        }
        Ok(OUTCOME_NOT_APPLIED) => Err(ProposeError::NoLeader),
        Ok(OUTCOME_UNKNOWN) => Err(ProposeError::Unknown(NO_OUTCOME_MESSAGE.into())),
        Ok(OUTCOME_REJECTED) => Err(ProposeError::Refused(
            String::from_utf8_lossy(&content).into_owned(),
        )),
        _ => Err(malformed),
    }
}

/// Error from a proposal that may have been forwarded to the leader.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// There is no leader, or the leader is overloaded. The command was not applied.
    #[error("write rejected: no leader is available")]
    NoLeader,
    /// The command was not applied, and an immediate retry would also fail.
    #[error("{0}")]
    Refused(String),
    /// The command may or may not have been applied.
    #[error("{0}; the write may or may not have been applied")]
    Unknown(String),
}

impl NodeHandle {
    /// Registers `handler` for requests of `class` from other nodes. The class must start with
    /// `diwan.`.
    pub fn serve(&self, class: &'static str, handler: ServiceHandler) {
        self.run(move |node| drop(node.services.borrow_mut().insert(class, handler)));
    }

    /// Proposes a command to a group, forwarding it to the leader if necessary. Retries for a
    /// limited time while there is no leader.
    ///
    /// # Errors
    ///
    /// The command was not applied, or its outcome is unknown.
    pub async fn propose(
        &self,
        group: &'static str,
        command: Bytes,
    ) -> Result<Committed, ProposeError> {
        self.propose_telling(group, command, None).await
    }

    /// Proposes a command and, if this node is the leader, calls `taken` as soon as it is appended.
    /// The command may still be lost after that.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as [`propose`](Self::propose).
    pub async fn propose_telling(
        &self,
        group: &'static str,
        command: Bytes,
        mut taken: Option<Box<dyn FnOnce() + Send>>,
    ) -> Result<Committed, ProposeError> {
        let mut result = Err(ProposeError::NoLeader);
        for _ in 0..PROPOSE_ATTEMPTS_MAX {
            result = self.try_propose(group, command.clone(), taken.take()).await;
            if result != Err(ProposeError::NoLeader) {
                break;
            }
            tokio::time::sleep(PROPOSE_RETRY_DELAY).await;
        }
        result
    }

    /// Makes one attempt to propose a command to a group's leader, for callers that have their own
    /// retry loop. `taken` is as in [`propose_telling`](Self::propose_telling).
    /// # Errors
    /// The command was not applied, or its outcome is unknown.
    pub async fn try_propose(
        &self,
        group: &'static str,
        command: Bytes,
        taken: Option<Box<dyn FnOnce() + Send>>,
    ) -> Result<Committed, ProposeError> {
        // Try this node first. If it is not the leader, it may know which node is.
        let (sender, receiver) = oneshot::channel();
        let host = self.of(group);
        let proposed = command.clone();
        host.run(move |node| {
            let done = Box::new(move |result| drop(sender.send(result)));
            let is_appended = node.propose_entry(group, Kind::Command, proposed, done);
            if let Some(taken) = taken.filter(|_| is_appended) {
                taken();
            }
        });

        let result = receiver.await.unwrap_or(Err(ProposalError::Unknown));
        let leader = match result {
            Ok(committed) => return Ok(committed),
            Err(ProposalError::NotLeader { leader }) => leader,
            Err(ProposalError::Busy) => None,
            Err(error) if error.is_unknown() => {
                let is_full = host.query(move |node| node.is_disk_full(group)).await;
                let reason = if is_full == Some(true) {
                    DISK_FULL_MESSAGE
                } else {
                    NO_OUTCOME_MESSAGE
                };
                return Err(ProposeError::Unknown(reason.into()));
            }
            Err(error) => return Err(ProposeError::Refused(error.to_string())),
        };

        let leader: PeerId = leader
            .and_then(|leader| leader.parse().ok())
            .ok_or(ProposeError::NoLeader)?;

        // Forward the command to the leader.
        let content = encode_proposal(group, &command);
        match host
            .call(leader, PROPOSE_CLASS, content, PROPOSE_TIMEOUT)
            .await
        {
            Ok(response) => decode_outcome(response),
            // An unreachable leader will soon be replaced, so treat this as having no leader.
            Err(ServiceError::NotSent(_)) => Err(ProposeError::NoLeader),
            Err(ServiceError::Unsendable(reason)) => Err(ProposeError::Refused(reason)),
            Err(ServiceError::NoAnswer(reason)) => Err(ProposeError::Unknown(reason)),
        }
    }

    /// Sends `content` to another node's handler for `class` and waits for the response.
    ///
    /// # Errors
    ///
    /// Fails if the request cannot be sent or no response arrives within `timeout`.
    pub async fn call(
        &self,
        to: PeerId,
        class: &'static str,
        content: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, ServiceError> {
        let (sender, receiver) = oneshot::channel();
        self.run(move |node| {
            let response = node.call(&to, class, &content, timeout);
            tokio::task::spawn_local(async { drop(sender.send(response.await)) });
        });

        let stopped = || ServiceError::NoAnswer("the node has stopped".into());
        let response = receiver.await.map_err(|_| stopped())?;
        response.map_err(ServiceError::from)
    }
}
