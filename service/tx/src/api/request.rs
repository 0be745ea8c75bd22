//! Translates Seata requests to operations, and their results to Seata responses.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use diwan_wire_seata::body::BodyEncoding;
use diwan_wire_seata::frame::Kind as FrameKind;
use diwan_wire_seata::{BranchRegister, BranchType, ExceptionCode, GlobalStatus, Message, Outcome};

use super::call::{Channel, Client, PendingRequestGuard};
use super::peers::{LockRows, ReadQuery};
use super::queue::{ReplyTo, RequestQueue};
use crate::state::{
    Begin, CommandResult, GlobalReport, Kind, Register, Report, normalize_lock_key,
};

/// Destination of the response to a client's request.
pub(super) enum Responder {
    /// A single request on a connection.
    Here {
        channel: PendingRequestGuard,
        encoding: BodyEncoding,
        id: i32,
    },
    /// One request within a merged message.
    Part {
        merged: Rc<MergedResponses>,
        index: usize,
    },
}

/// Requests that arrived in one merged frame. Their responses are also sent in one frame.
pub(super) struct MergedResponses {
    responses: RefCell<Vec<Option<Message>>>,
    remaining: Cell<usize>,
    parent: RefCell<Option<Responder>>,
}

impl Responder {
    /// Returns the connection on which the request arrived.
    pub(super) fn channel(&self) -> Option<Rc<Channel>> {
        match self {
            Self::Here { channel, .. } => Some(Rc::clone(channel)),
            Self::Part { merged, .. } => merged.parent.borrow().as_ref()?.channel(),
        }
    }

    /// Closes the connection instead of responding, so that the client retries.
    pub(super) fn end_connection(self) {
        match self {
            Self::Here { channel, .. } => channel.close_after_delay(),
            Self::Part { merged, .. } => {
                if let Some(parent) = merged.parent.take() {
                    parent.end_connection();
                }
            }
        }
    }

    /// Returns the encoding of the request.
    fn encoding(&self) -> Option<BodyEncoding> {
        match self {
            Self::Here { encoding, .. } => Some(*encoding),
            Self::Part { merged, .. } => merged.parent.borrow().as_ref()?.encoding(),
        }
    }

    /// Returns whether a late response would delay no other request's. One of those could come from
    /// the holder of the lock that this request waits for.
    fn is_alone(&self) -> bool {
        match self {
            Self::Here { .. } => true,
            Self::Part { merged, .. } => merged.responses.borrow().len() == 1,
        }
    }

    /// Sends the result of an operation in the form that the client's version understands.
    pub(super) fn send_result(self, kind: ResponseKind, result: &CommandResult, label: &str) {
        let response = to_seata_response(kind, result, label);
        // The most frequent responses are the same for all versions.
        if let Message::GlobalBeginResult { .. }
        | Message::GlobalCommitResult(_, GlobalStatus::Committed) = response
        {
            return self.send(response);
        }

        let (Some(channel), Some(encoding)) = (self.channel(), self.encoding()) else {
            return;
        };
        let version = channel.client().version;
        self.send(version.adapt_response(response, encoding.codec, result.is_late));
    }

    fn send(self, message: Message) {
        match self {
            Self::Here {
                channel,
                encoding,
                id,
            } => {
                channel.write(FrameKind::Response, encoding, id, &message);
            }
            Self::Part { merged, index } => {
                merged.responses.borrow_mut()[index] = Some(message);
                merged.remaining.set(merged.remaining.get() - 1);

                if merged.remaining.get() == 0
                    && let Some(parent) = merged.parent.take()
                {
                    let responses = merged.responses.take().into_iter().flatten().collect();
                    parent.send(Message::MergeResult(responses));
                }
            }
        }
    }
}

/// Response to a request that was not written to the log, or whose outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rejection {
    /// Close the connection without a response, so that the client retries.
    Silence,
    /// Send a failure with this status.
    Status(GlobalStatus),
}

/// Type of response that a request expects.
#[derive(Clone, Copy, Debug)]
pub(super) enum ResponseKind {
    Begin,
    Commit,
    Rollback,
    Status,
    GlobalReport,
    Register,
    Report,
    LockQuery,
}

impl ResponseKind {
    /// Returns how to reject a request. This depends on how Seata's client handles a failure.
    ///
    /// Sources, all of apache/incubator-seata:
    /// tm/src/main/java/org/apache/seata/tm/DefaultTransactionManager.java,
    /// tm/.../tm/api/TransactionalTemplate.java,
    /// rm/src/main/java/org/apache/seata/rm/AbstractResourceManager.java,
    /// rm-datasource/.../DataSourceManager.java.
    pub(super) fn rejection(self) -> Rejection {
        match self {
            // The client checks only the status, and treats anything except `TimeoutRollback...` or
            // `Finished` as a success.
            Self::Commit => Rejection::Silence,
            // The client ignores the response. A saga whose end is not recorded here would be
            // compensated when it times out.
            Self::GlobalReport => Rejection::Silence,
            // The client checks only the status. The transaction is rolled back at its timeout in
            // any case.
            Self::Rollback => Rejection::Status(GlobalStatus::Rollbacking),
            // Failure handlers poll the status until it is final.
            Self::Status => Rejection::Status(GlobalStatus::UnKnown),
            // The client handles the failure itself: it throws or retries.
            Self::Begin | Self::Register | Self::Report | Self::LockQuery => {
                Rejection::Status(GlobalStatus::UnKnown)
            }
        }
    }
}

impl RequestQueue {
    /// Handles a request from a client. A change becomes an operation for the log, and a query
    /// becomes a read.
    pub(super) fn handle_client_request(
        self: &Rc<Self>,
        client: &Client,
        message: Message,
        responder: Responder,
    ) {
        let transaction_id = |xid: &str| transaction_id_from_xid(xid);
        let (operation, response_kind): (Kind, ResponseKind) = match message {
            Message::GlobalBegin { timeout_ms, name } => (
                Kind::Begin(Begin {
                    label: self.label.clone(),
                    application: client.application.clone(),
                    group: client.group.clone(),
                    name,
                    timeout_ms: u32::try_from(timeout_ms).unwrap_or(0),
                }),
                ResponseKind::Begin,
            ),
            Message::GlobalCommit(request) => (
                Kind::Commit(transaction_id(&request.xid)),
                ResponseKind::Commit,
            ),
            Message::GlobalRollback(request) => (
                Kind::Rollback(transaction_id(&request.xid)),
                ResponseKind::Rollback,
            ),
            Message::GlobalStatus(request) => {
                let read = ReadQuery {
                    transaction: transaction_id(&request.xid),
                    rows: None,
                };
                return self.submit_read(read, ReplyTo::Client(responder, ResponseKind::Status));
            }
            Message::GlobalLockQuery(request) => return self.query_locks(request, responder),
            Message::GlobalReport {
                xid: request,
                status,
            } => (
                Kind::GlobalReport(GlobalReport {
                    transaction: transaction_id(&request.xid),
                    status: status.unwrap_or(GlobalStatus::UnKnown).byte().into(),
                }),
                ResponseKind::GlobalReport,
            ),
            Message::BranchRegister(mut request) => {
                if request.branch_type == BranchType::At {
                    request.lock_key = match normalize_lock_key(&request.lock_key) {
                        Ok(lock_key) => lock_key,
                        Err(reason) => {
                            return reject_invalid_request(
                                responder,
                                ResponseKind::Register,
                                reason.to_string(),
                                &self.label,
                            );
                        }
                    };
                }
                return self.register_branch(request, client, responder);
            }
            Message::BranchReport(request) => (
                Kind::Report(Report {
                    transaction: transaction_id(&request.xid),
                    branch: request.branch_id,
                    status: request.status.byte().into(),
                    application_data: request.application_data,
                }),
                ResponseKind::Report,
            ),
            Message::Merge { messages, .. } => {
                return self.handle_merged_requests(client, messages, responder);
            }
            other => {
                self.count_malformed();
                tracing::warn!(client = client.id, message = ?other, "ignored a Seata message that is not a request to the coordinator");
                return;
            }
        };

        self.submit(operation.into(), ReplyTo::Client(responder, response_kind));
    }

    fn register_branch(
        self: &Rc<Self>,
        request: BranchRegister,
        client: &Client,
        responder: Responder,
    ) {
        let register = Kind::Register(Box::new(Register {
            transaction: transaction_id_from_xid(&request.xid),
            branch_type: request.branch_type.byte().into(),
            resource: request.resource_id,
            client: client.id.clone(),
            lock_key: request.lock_key,
            application_data: request.application_data,
            node: self.node_name().to_owned(),
            connection: responder.channel().map_or(0, |channel| channel.id()),
            rows_max: self.branch_rows_max,
        }));
        let may_wait = responder.is_alone();
        let reply_to = ReplyTo::Client(responder, ResponseKind::Register);
        self.submit_with_lock_wait(register.into(), reply_to, may_wait);
    }

    /// Handles a client's query whether rows could be locked.
    fn query_locks(self: &Rc<Self>, request: BranchRegister, responder: Responder) {
        let lock_key = match normalize_lock_key(&request.lock_key) {
            Ok(lock_key) => lock_key,
            Err(reason) => {
                return reject_invalid_request(
                    responder,
                    ResponseKind::LockQuery,
                    reason.to_string(),
                    &self.label,
                );
            }
        };
        let read = ReadQuery {
            transaction: transaction_id_from_xid(&request.xid),
            rows: Some(LockRows {
                resource: request.resource_id,
                lock_key,
            }),
        };
        self.submit_read(read, ReplyTo::Client(responder, ResponseKind::LockQuery));
    }

    /// Handles the requests of a merged message. Their responses are sent together, after the last.
    fn handle_merged_requests(
        self: &Rc<Self>,
        client: &Client,
        messages: Vec<Message>,
        responder: Responder,
    ) {
        if messages.is_empty() {
            return responder.send(Message::MergeResult(messages));
        }

        let merged = Rc::new(MergedResponses {
            responses: RefCell::new(messages.iter().map(|_| None).collect()),
            remaining: Cell::new(messages.len()),
            parent: RefCell::new(Some(responder)),
        });
        for (index, message) in messages.into_iter().enumerate() {
            let merged = merged.clone();
            self.handle_client_request(client, message, Responder::Part { merged, index });
        }
    }
}

/// Returns the prefix of this node's XIDs: its address, unless an XID would then be too long for XA.
/// Clients use that address only to prefer a node, and any node accepts their requests.
pub(super) fn xid_label(advertise: &str) -> String {
    const XA_ID_BYTES_MAX: usize = 64;
    const ID_DIGITS_MAX: usize = 19;

    if advertise.len() < XA_ID_BYTES_MAX - ID_DIGITS_MAX {
        format!("{advertise}:")
    } else {
        // Clients would try to resolve a shortened name.
        let port = advertise.rsplit(':').next().unwrap_or_default();
        let port: u16 = port.parse().unwrap_or_default();
        format!("0.0.0.0:{port}:")
    }
}

/// Returns the transaction ID at the end of an XID, or -1, which matches no transaction, if the XID
/// is invalid.
fn transaction_id_from_xid(xid: &str) -> i64 {
    let number = xid.rsplit(':').next().unwrap_or_default();
    number.parse().unwrap_or(-1)
}

/// Rejects an invalid request without submitting it to the log.
fn reject_invalid_request(
    responder: Responder,
    response_kind: ResponseKind,
    reason: String,
    label: &str,
) {
    tracing::warn!(reason, "rejected a request with an invalid lock key");
    let result = CommandResult {
        refused: Some(reason),
        code: ExceptionCode::FailedToAddBranch.byte().into(),
        ..CommandResult::default()
    };
    responder.send_result(response_kind, &result, label);
}

/// Maps a status for a commit response. Clients recognize only the `TimeoutRollback...` statuses as
/// a rollback and treat the other rollback statuses as a success.
///
/// Source: apache/incubator-seata:core/src/main/java/org/apache/seata/core/model/GlobalStatus.java
/// (`isOnePhaseTimeout`).
fn commit_response_status(status: GlobalStatus) -> GlobalStatus {
    match status {
        GlobalStatus::Rollbacking => GlobalStatus::TimeoutRollbacking,
        GlobalStatus::RollbackRetrying | GlobalStatus::StopRollbackOrRollbackRetry => {
            GlobalStatus::TimeoutRollbackRetrying
        }
        GlobalStatus::Rollbacked => GlobalStatus::TimeoutRollbacked,
        GlobalStatus::RollbackFailed | GlobalStatus::RollbackRetryTimeout => {
            GlobalStatus::TimeoutRollbackFailed
        }
        other => other,
    }
}

/// Converts the result of an operation to a Seata response.
fn to_seata_response(response_kind: ResponseKind, result: &CommandResult, label: &str) -> Message {
    let code = u8::try_from(result.code).ok();
    let outcome = Outcome {
        failure: result.refused.clone(),
        code: code.and_then(ExceptionCode::from_byte).unwrap_or_default(),
    };

    let status = u8::try_from(result.status)
        .ok()
        .and_then(GlobalStatus::from_byte)
        .unwrap_or(GlobalStatus::UnKnown);
    let succeeded = outcome.failure.is_none();

    match response_kind {
        ResponseKind::Begin => Message::GlobalBeginResult {
            xid: if succeeded {
                format!("{label}{}", result.id)
            } else {
                String::new()
            },
            outcome,
            extra_data: String::new(),
        },
        ResponseKind::Commit => {
            Message::GlobalCommitResult(outcome, commit_response_status(status))
        }
        ResponseKind::Rollback => Message::GlobalRollbackResult(outcome, status),
        ResponseKind::Status => Message::GlobalStatusResult(outcome, status),
        ResponseKind::GlobalReport => Message::GlobalReportResult(outcome, status),
        ResponseKind::Register => Message::BranchRegisterResult {
            branch_id: result.id,
            outcome,
        },
        ResponseKind::Report => Message::BranchReportResult(outcome),
        ResponseKind::LockQuery => Message::GlobalLockQueryResult {
            // A lock query reports its result in the ID: 1 if the rows can be locked.
            lockable: result.id == 1,
            outcome,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_xid_fits_into_an_xa_id() {
        for host_bytes in 1..100 {
            let advertise = format!("{}:8091", "h".repeat(host_bytes));
            let label = xid_label(&advertise);
            assert!(format!("{label}{}", i64::MAX).len() <= 64, "{label}");
            assert_eq!(label.starts_with(&advertise), host_bytes < 40);
        }
    }
}
