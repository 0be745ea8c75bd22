//! Translates Seata requests to operations, and their results to Seata responses.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use diwan_seata::body::Speech;
use diwan_seata::frame::Kind as FrameKind;
use diwan_seata::{
    BranchRegister, BranchType, ExceptionCode, GlobalStatus, Message as Spoken, Outcome,
};

use super::call::{Asking, Client};
use super::peers::{Read, Rows};
use super::queue::{ReplyTo, RequestQueue};
use crate::state::{Begin, CommandResult, GlobalReport, Kind, Register, Report, whole_lock_key};

/// Destination of the response to a client's request.
pub(super) enum Responder {
    /// A single request on a connection.
    Here {
        channel: Asking,
        speech: Speech,
        id: i32,
    },
    /// One request within a merged message.
    Part { merged: Rc<Merged>, place: usize },
}

/// Requests that arrived in one merged frame. Their responses are also sent in one frame.
pub(super) struct Merged {
    answers: RefCell<Vec<Option<Spoken>>>,
    left: Cell<usize>,
    to: RefCell<Option<Responder>>,
}

impl Responder {
    /// Closes the connection instead of responding, so that the client retries.
    pub(super) fn end_connection(self) {
        match self {
            Self::Here { channel, .. } => channel.end_soon(),
            Self::Part { merged, .. } => {
                if let Some(to) = merged.to.take() {
                    to.end_connection();
                }
            }
        }
    }

    pub(super) fn send(self, message: Spoken) {
        match self {
            Self::Here {
                channel,
                speech,
                id,
            } => {
                channel.write(FrameKind::Response, speech, id, &message);
            }
            Self::Part { merged, place } => {
                merged.answers.borrow_mut()[place] = Some(message);
                merged.left.set(merged.left.get() - 1);
                if merged.left.get() == 0
                    && let Some(to) = merged.to.take()
                {
                    let answers = merged.answers.take().into_iter().flatten().collect();
                    to.send(Spoken::MergeResult(answers));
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
pub(super) enum Shape {
    Begin,
    Commit,
    Rollback,
    Status,
    GlobalReport,
    Register,
    Report,
    LockQuery,
}

impl Shape {
    /// Returns how to reject a request. This depends on how Seata's client handles a failure.
    ///
    /// Sources, all of apache/incubator-seata:
    /// tm/src/main/java/org/apache/seata/tm/DefaultTransactionManager.java,
    /// tm/.../tm/api/TransactionalTemplate.java,
    /// rm/src/main/java/org/apache/seata/rm/AbstractResourceManager.java,
    /// rm-datasource/.../DataSourceManager.java.
    pub(super) fn refusal(self) -> Rejection {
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
    /// Handles a request from a client.
    pub(super) fn request(self: &Rc<Self>, client: &Client, message: Spoken, responder: Responder) {
        let xid = |xid: &str| transaction(xid);
        let (operation, shape): (Kind, Shape) = match message {
            Spoken::GlobalBegin { timeout_ms, name } => (
                Kind::Begin(Begin {
                    label: self.label.clone(),
                    application: client.application.clone(),
                    group: client.group.clone(),
                    name,
                    timeout_ms: u32::try_from(timeout_ms).unwrap_or(0),
                }),
                Shape::Begin,
            ),
            Spoken::GlobalCommit(one) => (Kind::Commit(xid(&one.xid)), Shape::Commit),
            Spoken::GlobalRollback(one) => (Kind::Rollback(xid(&one.xid)), Shape::Rollback),
            Spoken::GlobalStatus(one) => {
                let read = Read {
                    transaction: xid(&one.xid),
                    rows: None,
                };
                return self.read(read, ReplyTo::Client(responder, Shape::Status));
            }
            Spoken::GlobalLockQuery(one) => {
                let lock_key = match whole_lock_key(&one.lock_key) {
                    Ok(lock_key) => lock_key,
                    Err(why) => return refuse(responder, Shape::LockQuery, why, &self.label),
                };
                let read = Read {
                    transaction: xid(&one.xid),
                    rows: Some(Rows {
                        resource: one.resource_id,
                        lock_key,
                    }),
                };
                return self.read(read, ReplyTo::Client(responder, Shape::LockQuery));
            }
            Spoken::GlobalReport { xid: one, status } => (
                Kind::GlobalReport(GlobalReport {
                    transaction: xid(&one.xid),
                    status: status.unwrap_or(GlobalStatus::UnKnown).byte().into(),
                }),
                Shape::GlobalReport,
            ),
            Spoken::BranchRegister(mut one) => {
                if one.branch_type == BranchType::At {
                    one.lock_key = match whole_lock_key(&one.lock_key) {
                        Ok(lock_key) => lock_key,
                        Err(why) => return refuse(responder, Shape::Register, why, &self.label),
                    };
                }
                (register(one, &client.id), Shape::Register)
            }
            Spoken::BranchReport(one) => (
                Kind::Report(Report {
                    transaction: xid(&one.xid),
                    branch: one.branch_id,
                    status: one.status.byte().into(),
                    application_data: one.application_data,
                }),
                Shape::Report,
            ),
            Spoken::Merge { messages, .. } if messages.is_empty() => {
                return responder.send(Spoken::MergeResult(messages));
            }
            Spoken::Merge { messages, .. } => {
                let merged = Rc::new(Merged {
                    answers: RefCell::new(messages.iter().map(|_| None).collect()),
                    left: Cell::new(messages.len()),
                    to: RefCell::new(Some(responder)),
                });
                for (place, message) in messages.into_iter().enumerate() {
                    let merged = merged.clone();
                    self.request(client, message, Responder::Part { merged, place });
                }
                return;
            }
            other => {
                self.count_malformed();
                tracing::warn!(client = client.id, message = ?other, "ignored a Seata message that is not a request to the coordinator");
                return;
            }
        };
        self.submit(operation.into(), ReplyTo::Client(responder, shape));
    }
}

/// Returns the transaction ID at the end of an XID, or -1, which matches no transaction, if the XID
/// is invalid.
fn transaction(xid: &str) -> i64 {
    let number = xid.rsplit(':').next().unwrap_or_default();
    number.parse().unwrap_or(-1)
}

/// Rejects an invalid request without submitting it to the log.
fn refuse(responder: Responder, shape: Shape, why: String, label: &str) {
    tracing::warn!(why, "rejected a request with an invalid lock key");
    let answer = CommandResult {
        refused: Some(why),
        code: ExceptionCode::FailedToAddBranch.byte().into(),
        ..CommandResult::default()
    };
    responder.send(message(&shape, &answer, label));
}

fn register(one: BranchRegister, client: &str) -> Kind {
    Kind::Register(Register {
        transaction: transaction(&one.xid),
        branch_type: one.branch_type.byte().into(),
        resource: one.resource_id,
        client: client.to_owned(),
        lock_key: one.lock_key,
        application_data: one.application_data,
    })
}

/// Maps a status for a commit response. Clients recognize only the `TimeoutRollback...` statuses as
/// a rollback and treat the other rollback statuses as a success.
///
/// Source: apache/incubator-seata:core/src/main/java/org/apache/seata/core/model/GlobalStatus.java
/// (`isOnePhaseTimeout`).
fn not_committed(status: GlobalStatus) -> GlobalStatus {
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
pub(super) fn message(shape: &Shape, answer: &CommandResult, label: &str) -> Spoken {
    let code = u8::try_from(answer.code).ok();
    let outcome = Outcome {
        failure: answer.refused.clone(),
        code: code.and_then(ExceptionCode::from_byte).unwrap_or_default(),
    };
    let status = u8::try_from(answer.status).ok();
    let status = status.and_then(GlobalStatus::from_byte);
    let status = status.unwrap_or(GlobalStatus::UnKnown);
    let succeeded = outcome.failure.is_none();
    match shape {
        Shape::Begin => Spoken::GlobalBeginResult {
            xid: if succeeded {
                format!("{label}{}", answer.id)
            } else {
                String::new()
            },
            outcome,
            extra_data: String::new(),
        },
        Shape::Commit => Spoken::GlobalCommitResult(outcome, not_committed(status)),
        Shape::Rollback => Spoken::GlobalRollbackResult(outcome, status),
        Shape::Status => Spoken::GlobalStatusResult(outcome, status),
        Shape::GlobalReport => Spoken::GlobalReportResult(outcome, status),
        Shape::Register => Spoken::BranchRegisterResult {
            branch_id: answer.id,
            outcome,
        },
        Shape::Report => Spoken::BranchReportResult(outcome),
        Shape::LockQuery => Spoken::GlobalLockQueryResult {
            lockable: answer.id == 1,
            outcome,
        },
    }
}
