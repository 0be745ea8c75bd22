//! Encoding of protobuf messages.

use super::shapes::{
    self, AbstractMessage, Any, Merged, Request, Response, Result, SuperclassOnly,
};
use super::{PACKAGE, TYPE_URL_PREFIX, exception_code_number};
use crate::binary::type_code;
use crate::body::JavaPackage;
use crate::{
    BranchEndRequest, BranchEndResponse, BranchRegister, GlobalStatus, IdentifyRequest,
    IdentifyResponse, Message, Outcome, Xid,
};

/// Appends a message.
pub(crate) fn encode_body(names: JavaPackage, message: &Message, out: &mut Vec<u8>) {
    let (name, content) = encode_message(names, message);
    let name = full_name(names, name);
    // Names are short, so the length fits.
    out.extend((name.len() as u32).to_be_bytes());
    out.extend(name.as_bytes());
    out.extend(content);
}

fn full_name(names: JavaPackage, name: &str) -> String {
    [names.root_package(), PACKAGE, name, "Proto"].concat()
}

/// Returns a message's name and its protobuf encoding.
fn encode_message(names: JavaPackage, message: &Message) -> (&'static str, Vec<u8>) {
    // Each Java superclass is a nested message. The innermost one holds the type code.
    let base = AbstractMessage {
        kind: type_code(message).into(),
    };
    let request = Request { base: Some(base) };

    match message {
        Message::GlobalBegin { timeout_ms, name } => encode_named(
            "GlobalBeginRequest",
            &shapes::GlobalBegin {
                request: Some(request),
                timeout_ms: *timeout_ms,
                name: name.clone(),
            },
        ),
        Message::GlobalBeginResult {
            outcome,
            xid,
            extra_data,
        } => encode_named(
            "GlobalBeginResponse",
            &shapes::GlobalBeginResult {
                response: response_proto(base, outcome),
                xid: xid.clone(),
                extra_data: extra_data.clone(),
            },
        ),

        Message::BranchCommit(end) => encode_branch_end("BranchCommitRequest", request, end),
        Message::BranchRollback(end) => encode_branch_end("BranchRollbackRequest", request, end),
        Message::BranchCommitResult(ended) => {
            encode_branch_ended("BranchCommitResponse", base, ended)
        }
        Message::BranchRollbackResult(ended) => {
            encode_branch_ended("BranchRollbackResponse", base, ended)
        }

        Message::GlobalCommit(xid) => {
            encode_superclass("GlobalCommitRequest", global_end_proto(request, xid))
        }
        Message::GlobalRollback(xid) => {
            encode_superclass("GlobalRollbackRequest", global_end_proto(request, xid))
        }
        Message::GlobalStatus(xid) => {
            encode_superclass("GlobalStatusRequest", global_end_proto(request, xid))
        }
        Message::GlobalReport { xid, status } => encode_named(
            "GlobalReportRequest",
            &shapes::GlobalReport {
                end: Some(global_end_proto(request, xid)),
                status: status.map_or(-1, |status| status.byte().into()),
            },
        ),

        Message::GlobalCommitResult(outcome, status) => {
            encode_global_ended("GlobalCommitResponse", base, outcome, *status)
        }
        Message::GlobalRollbackResult(outcome, status) => {
            encode_global_ended("GlobalRollbackResponse", base, outcome, *status)
        }
        Message::GlobalStatusResult(outcome, status) => {
            encode_global_ended("GlobalStatusResponse", base, outcome, *status)
        }
        Message::GlobalReportResult(outcome, status) => {
            encode_global_ended("GlobalReportResponse", base, outcome, *status)
        }

        Message::BranchRegister(body) => encode_named(
            "BranchRegisterRequest",
            &branch_register_proto(request, body),
        ),
        Message::GlobalLockQuery(body) => encode_superclass(
            "GlobalLockQueryRequest",
            branch_register_proto(request, body),
        ),
        Message::BranchRegisterResult { outcome, branch_id } => encode_named(
            "BranchRegisterResponse",
            &shapes::BranchRegisterResult {
                response: response_proto(base, outcome),
                branch_id: *branch_id,
            },
        ),
        Message::BranchReport(body) => encode_named(
            "BranchReportRequest",
            &shapes::BranchReport {
                request: Some(request),
                xid: body.xid.clone(),
                branch_id: body.branch_id,
                resource_id: body.resource_id.clone(),
                status: body.status.byte().into(),
                application_data: body.application_data.clone(),
                branch_type: body.branch_type.byte().into(),
            },
        ),

        Message::BranchReportResult(outcome) => encode_named(
            "BranchReportResponse",
            &SuperclassOnly {
                inner: response_proto(base, outcome),
            },
        ),
        Message::GlobalLockQueryResult { outcome, lockable } => encode_named(
            "GlobalLockQueryResponse",
            &shapes::GlobalLockQueryResult {
                response: response_proto(base, outcome),
                lockable: *lockable,
            },
        ),

        Message::UndoLogDelete {
            branch_type,
            resource_id,
            save_days,
        } => encode_named(
            "UndoLogDeleteRequest",
            &shapes::UndoLogDelete {
                request: Some(request),
                resource_id: resource_id.clone(),
                save_days: (*save_days).into(),
                branch_type: branch_type.byte().into(),
            },
        ),

        Message::RegisterTm(body) => {
            encode_superclass("RegisterTMRequest", identify_proto(base, body))
        }
        Message::RegisterTmResult(body) => {
            encode_superclass("RegisterTMResponse", identified_proto(base, body))
        }
        Message::RegisterRm {
            identify: body,
            resource_ids,
        } => encode_named(
            "RegisterRMRequest",
            &shapes::RegisterRm {
                identify: Some(identify_proto(base, body)),
                resource_ids: resource_ids.clone(),
            },
        ),
        Message::RegisterRmResult(body) => {
            encode_superclass("RegisterRMResponse", identified_proto(base, body))
        }

        Message::Merge { messages, ids } => encode_named(
            "MergedWarpMessage",
            &merged_proto(names, base, messages, ids),
        ),
        Message::MergeResult(messages) => encode_named(
            "MergedResultMessage",
            &merged_proto(names, base, messages, &[]),
        ),
        Message::BatchResult { messages, ids } => encode_named(
            "BatchResultMessage",
            &merged_proto(names, base, messages, ids),
        ),
    }
}

fn encode_named(name: &'static str, proto: &impl prost::Message) -> (&'static str, Vec<u8>) {
    (name, proto.encode_to_vec())
}

fn encode_superclass<T: prost::Message + Default>(
    name: &'static str,
    inner: T,
) -> (&'static str, Vec<u8>) {
    encode_named(name, &SuperclassOnly { inner: Some(inner) })
}

fn merged_proto(
    names: JavaPackage,
    base: AbstractMessage,
    messages: &[Message],
    ids: &[i32],
) -> Merged {
    let to_any = |message| {
        let (name, value) = encode_message(names, message);
        let type_url = format!("{TYPE_URL_PREFIX}{}", full_name(names, name));
        Any { type_url, value }
    };
    Merged {
        base: Some(base),
        messages: messages.iter().map(to_any).collect(),
        ids: ids.to_vec(),
    }
}

fn response_proto(base: AbstractMessage, outcome: &Outcome) -> Option<Response> {
    Some(Response {
        result: Some(Result {
            base: Some(base),
            success: outcome.failure.is_none().into(),
            text: outcome.failure.clone().unwrap_or_default(),
        }),
        code: exception_code_number(outcome.code),
    })
}

fn encode_global_ended(
    name: &'static str,
    base: AbstractMessage,
    outcome: &Outcome,
    status: GlobalStatus,
) -> (&'static str, Vec<u8>) {
    let inner = shapes::GlobalEnded {
        response: response_proto(base, outcome),
        status: status.byte().into(),
    };
    encode_superclass(name, inner)
}

fn global_end_proto(request: Request, xid: &Xid) -> shapes::GlobalEnd {
    shapes::GlobalEnd {
        request: Some(request),
        xid: xid.xid.clone(),
        extra_data: xid.extra_data.clone(),
    }
}

fn encode_branch_end(
    name: &'static str,
    request: Request,
    end: &BranchEndRequest,
) -> (&'static str, Vec<u8>) {
    let inner = shapes::BranchEnd {
        request: Some(request),
        xid: end.xid.clone(),
        branch_id: end.branch_id,
        branch_type: end.branch_type.byte().into(),
        resource_id: end.resource_id.clone(),
        application_data: end.application_data.clone(),
    };
    encode_superclass(name, inner)
}

fn encode_branch_ended(
    name: &'static str,
    base: AbstractMessage,
    ended: &BranchEndResponse,
) -> (&'static str, Vec<u8>) {
    let inner = shapes::BranchEnded {
        response: response_proto(base, &ended.outcome),
        xid: ended.xid.clone(),
        branch_id: ended.branch_id,
        status: ended.status.byte().into(),
    };
    encode_superclass(name, inner)
}

fn branch_register_proto(request: Request, body: &BranchRegister) -> shapes::BranchRegister {
    shapes::BranchRegister {
        request: Some(request),
        xid: body.xid.clone(),
        branch_type: body.branch_type.byte().into(),
        resource_id: body.resource_id.clone(),
        lock_key: body.lock_key.clone(),
        application_data: body.application_data.clone(),
    }
}

fn identify_proto(base: AbstractMessage, body: &IdentifyRequest) -> shapes::Identify {
    shapes::Identify {
        base: Some(base),
        version: body.version.clone(),
        application_id: body.application_id.clone(),
        group: body.transaction_group.clone(),
        extra_data: body.extra_data.clone(),
    }
}

fn identified_proto(base: AbstractMessage, body: &IdentifyResponse) -> shapes::Identified {
    shapes::Identified {
        result: Some(Result {
            base: Some(base),
            success: body.accepted.into(),
            text: String::new(),
        }),
        version: body.version.clone(),
        extra_data: String::new(),
        identified: body.accepted,
    }
}
