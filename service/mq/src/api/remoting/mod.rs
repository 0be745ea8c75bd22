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
mod resets;
mod rights;
mod send;
mod session;
mod subscription;
mod transaction;

use std::rc::Rc;
use std::sync::Arc;

use diwan_core_net::{Connection, Protocol, ProtocolWorker, Recognition, Session};
use diwan_wire_rocketmq::codes::request as code;

use super::MessageLog;
use super::command_batcher::CommandBatcher;
pub(super) use members::rebalance_group;
use request::{HandlerResult, Request};
pub(super) use resets::run_reset_notifications;
use session::ClientConnection;

/// Returns the remoting protocol handler for a listener.
pub(super) fn remoting_protocol(messages: MessageLog) -> Arc<dyn Protocol> {
    Arc::new(RemotingProtocol(messages))
}

struct RemotingProtocol(MessageLog);

struct RemotingWorker {
    messages: MessageLog,
    batcher: Rc<CommandBatcher>,
}

impl Protocol for RemotingProtocol {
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
        let batcher = Rc::new(CommandBatcher::new(&messages));
        Box::new(RemotingWorker { messages, batcher })
    }
}

impl ProtocolWorker for RemotingWorker {
    fn open(&self, connection: Rc<Connection>) -> Box<dyn Session> {
        let messages = self.messages.clone();
        let batcher = self.batcher.clone();
        let session = session::RemotingSession::new(messages, batcher, connection);
        Box::new(session)
    }
}

/// Authorises and executes a request, and reports admin changes to the audit log.
async fn handle_request(peer: &ClientConnection, request: &Request) -> HandlerResult {
    rights::check_request_permissions(&peer.messages, request)?;
    let outcome = dispatch_request(peer, request).await;
    if let Some(on_change) = peer.messages.0.on_change.get()
        && let Some(description) = rights::describe_change(request)
    {
        let access_key = request.command.fields.get("AccessKey");
        on_change(peer.link.peer, access_key, &description, outcome.is_ok());
    }
    outcome
}

async fn dispatch_request(peer: &ClientConnection, request: &Request) -> HandlerResult {
    match request.command.code {
        code::SEND_MESSAGE | code::SEND_MESSAGE_V2 => send::send_message(peer, request).await,
        // Box the larger futures. Otherwise every send would use as much memory as the largest of
        // them.
        code::PULL_MESSAGE | code::LITE_PULL_MESSAGE => {
            Box::pin(pull::pull_messages(peer, request)).await
        }
        _ => Box::pin(dispatch_infrequent_request(peer, request)).await,
    }
}

/// Dispatches the requests that have no fast path: first to the name server, then to the broker's
/// handlers, and finally to its admin handlers.
async fn dispatch_infrequent_request(peer: &ClientConnection, request: &Request) -> HandlerResult {
    let messages = &peer.messages;
    // A system topic is created when a client first asks for its route.
    if request.command.code == code::GET_ROUTEINFO_BY_TOPIC {
        messages
            .ensure_system_topic(request.text_field("topic")?)
            .await;
    }

    if let Some(outcome) = name_server::execute_name_server_request(peer, request).await {
        return outcome;
    }

    match request.command.code {
        code::SEND_BATCH_MESSAGE => send::send_batch(peer, request).await,
        code::SEND_REPLY_MESSAGE | code::SEND_REPLY_MESSAGE_V2 => {
            send::forward_reply(peer, request)
        }
        code::POP_MESSAGE => pop::pop_messages(peer, request).await,
        code::ACK_MESSAGE => pop::acknowledge_message(messages, request).await,
        code::CHANGE_MESSAGE_INVISIBLETIME => pop::change_invisible_time(messages, request).await,
        code::BATCH_ACK_MESSAGE => batch_ack::acknowledge_batch(messages, request).await,
        code::PEEK_MESSAGE => peek::peek_messages(messages, request).await,
        code::NOTIFICATION => notification::poll_for_message(messages, request).await,
        code::QUERY_ASSIGNMENT => assignment::query_assignment(messages, request).await,
        code::SET_MESSAGE_REQUEST_MODE => assignment::set_request_mode(messages, request).await,
        code::HEART_BEAT => members::handle_heartbeat(peer, request).await,
        code::UNREGISTER_CLIENT => members::unregister_client(peer, request).await,
        code::GET_CONSUMER_LIST_BY_GROUP => members::list_consumer_ids(messages, request),
        code::LOCK_BATCH_MQ => members::lock_queues(messages, request, members::LOCK_MS).await,
        // Unlocking is a lock that expires immediately.
        code::UNLOCK_BATCH_MQ => members::lock_queues(messages, request, 0).await,
        code::CHECK_CLIENT_CONFIG => members::check_client_config(messages, request),
        code::QUERY_CONSUMER_OFFSET => offsets::query_consumer_offset(peer, request).await,
        code::UPDATE_CONSUMER_OFFSET => offsets::update_consumer_offset(messages, request).await,
        code::GET_MAX_OFFSET => {
            offsets::get_queue_bound(messages, request, |queue| queue.next_offset())
        }
        code::GET_MIN_OFFSET => {
            offsets::get_queue_bound(messages, request, |queue| queue.first_offset())
        }
        code::SEARCH_OFFSET_BY_TIMESTAMP => offsets::search_offset_by_time(messages, request).await,
        code::GET_EARLIEST_MSG_STORETIME => {
            offsets::get_earliest_store_time(messages, request).await
        }
        code::INVOKE_BROKER_TO_RESET_OFFSET => {
            offsets::reset_consumer_offsets(messages, request).await
        }
        code::CONSUMER_SEND_MSG_BACK => transaction::send_message_back(messages, request).await,
        code::END_TRANSACTION => transaction::end_transaction(messages, request).await,
        code::RESUME_CHECK_HALF_MESSAGE => {
            transaction::resume_transaction_check(messages, request).await
        }
        code::RECALL_MESSAGE => transaction::recall_message(messages, request).await,
        code::GET_CONSUMER_RUNNING_INFO | code::CONSUME_MESSAGE_DIRECTLY => {
            consumer_requests::forward_to_consumer(messages, request).await
        }
        code::INVOKE_BROKER_TO_GET_CONSUMER_STATUS => {
            consumer_requests::query_consumer_offsets(messages, request).await
        }
        code::VIEW_MESSAGE_BY_ID => query::view_by_offset_id(messages, request).await,
        code::QUERY_MESSAGE => query::query_by_key(messages, request).await,
        _ => admin::execute_admin_request(messages, request).await,
    }
}
