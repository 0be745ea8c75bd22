//! The RocketMQ remoting protocol, the TCP protocol that predates gRPC support. The name server
//! port and the broker port both handle all request types.

mod admin;
mod assignment;
mod batch_ack;
mod claim;
mod consumer_requests;
mod members;
mod name_server;
mod notification;
mod offsets;
mod peek;
mod pop;
mod pull;
mod query;
mod request;
mod rights;
mod send;
mod session;
mod subscription;
mod transaction;

use std::rc::Rc;
use std::sync::Arc;

use diwan_net::{Connection, Protocol, ProtocolWorker, Recognition, Session};
use diwan_rocketmq::codes::request as code;

use super::Messages;
use super::gather::Gatherer;
use request::{Outcome, Request};
use session::Peer;

/// Returns the remoting protocol handler for a listener.
pub(super) fn protocol(messages: Messages) -> Arc<dyn Protocol> {
    Arc::new(Remoting(messages))
}

struct Remoting(Messages);

struct Worker {
    messages: Messages,
    gatherer: Rc<Gatherer>,
}

impl Protocol for Remoting {
    /// Recognises a remoting frame by its first byte. A frame has at most 16 MiB, so its big-endian
    /// length starts with 0 or 1.
    fn recognize(&self, first: &[u8]) -> Recognition {
        match first {
            [0 | 1, ..] => Recognition::Yes,
            _ => Recognition::No,
        }
    }

    fn worker(&self) -> Box<dyn ProtocolWorker> {
        let messages = self.0.clone();
        let gatherer = Rc::new(Gatherer::new(messages.clone()));
        Box::new(Worker { messages, gatherer })
    }
}

impl ProtocolWorker for Worker {
    fn open(&self, connection: Rc<Connection>) -> Box<dyn Session> {
        let (messages, gatherer) = (self.messages.clone(), self.gatherer.clone());
        let session = session::RemotingSession::new(messages, gatherer, connection);
        Box::new(session)
    }
}

/// Authorises and executes a request, and reports admin changes to the audit log.
async fn answer(peer: &Peer, request: &Request) -> Outcome {
    rights::check(&peer.messages, request)?;
    let outcome = carry_out(peer, request).await;
    if let Some(tell) = peer.messages.0.on_change.get()
        && let Some(what) = rights::change(request)
    {
        let who = request.command.fields.get("AccessKey");
        tell(peer.link.peer, who, &what, outcome.is_ok());
    }
    outcome
}

async fn carry_out(peer: &Peer, request: &Request) -> Outcome {
    match request.command.code {
        code::SEND_MESSAGE | code::SEND_MESSAGE_V2 => send::one(peer, request).await,
        // Box the larger futures. Otherwise every send would use as much memory as the largest of
        // them.
        code::PULL_MESSAGE | code::LITE_PULL_MESSAGE => Box::pin(pull::pull(peer, request)).await,
        _ => Box::pin(carry_out_rare(peer, request)).await,
    }
}

async fn carry_out_rare(peer: &Peer, request: &Request) -> Outcome {
    let messages = &peer.messages;
    if request.command.code == code::GET_ROUTEINFO_BY_TOPIC {
        messages.ensure_system_topic(request.text("topic")?).await;
    }
    if let Some(outcome) = name_server::execute(peer, request).await {
        return outcome;
    }
    match request.command.code {
        code::SEND_BATCH_MESSAGE => send::batch(peer, request).await,
        code::SEND_REPLY_MESSAGE | code::SEND_REPLY_MESSAGE_V2 => send::reply(peer, request),
        code::POP_MESSAGE => pop::pop(peer, request).await,
        code::ACK_MESSAGE => pop::ack(messages, request).await,
        code::CHANGE_MESSAGE_INVISIBLETIME => pop::hide(messages, request).await,
        code::BATCH_ACK_MESSAGE => batch_ack::acknowledge(messages, request).await,
        code::PEEK_MESSAGE => peek::peek(messages, request).await,
        code::NOTIFICATION => notification::wait(messages, request).await,
        code::QUERY_ASSIGNMENT => assignment::query(messages, request).await,
        code::SET_MESSAGE_REQUEST_MODE => assignment::set_mode(messages, request).await,
        code::HEART_BEAT => members::heartbeat(peer, request).await,
        code::UNREGISTER_CLIENT => members::unregister(peer, request),
        code::GET_CONSUMER_LIST_BY_GROUP => members::list(messages, request),
        code::LOCK_BATCH_MQ => members::lock(messages, request, members::LOCK_MS).await,
        code::UNLOCK_BATCH_MQ => members::lock(messages, request, 0).await,
        code::CHECK_CLIENT_CONFIG => members::check(messages, request),
        code::QUERY_CONSUMER_OFFSET => offsets::query(messages, request),
        code::UPDATE_CONSUMER_OFFSET => offsets::update(messages, request).await,
        code::GET_MAX_OFFSET => offsets::bounds(messages, request, |queue| queue.next()),
        code::GET_MIN_OFFSET => offsets::bounds(messages, request, |queue| queue.first()),
        code::SEARCH_OFFSET_BY_TIMESTAMP => offsets::search(messages, request).await,
        code::GET_EARLIEST_MSG_STORETIME => offsets::earliest(messages, request).await,
        code::INVOKE_BROKER_TO_RESET_OFFSET => offsets::reset(messages, request).await,
        code::CONSUMER_SEND_MSG_BACK => transaction::back(messages, request).await,
        code::END_TRANSACTION => transaction::end(messages, request).await,
        code::RESUME_CHECK_HALF_MESSAGE => transaction::resume(messages, request).await,
        code::RECALL_MESSAGE => transaction::recall(messages, request).await,
        code::GET_CONSUMER_RUNNING_INFO | code::CONSUME_MESSAGE_DIRECTLY => {
            consumer_requests::forward(messages, request).await
        }
        code::INVOKE_BROKER_TO_GET_CONSUMER_STATUS => {
            consumer_requests::status(messages, request).await
        }
        code::VIEW_MESSAGE_BY_ID => query::by_place(messages, request).await,
        code::QUERY_MESSAGE => query::by_key(messages, request).await,
        _ => admin::execute(messages, request).await,
    }
}
