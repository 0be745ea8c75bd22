//! Decoding of protobuf messages.

use super::shapes::{self, Any, Merged, SuperclassOnly};
use super::{EXCEPTION_CODES, PACKAGE, ProtobufError};
use crate::binary::MERGED_MAX;
use crate::body::JavaPackage;
use crate::{
    BranchEndRequest, BranchEndResponse, BranchRegister, BranchReport, BranchStatus, BranchType,
    ExceptionCode, GlobalStatus, IdentifyRequest, IdentifyResponse, Message, Outcome, Xid,
};

type ReadResult<T> = Result<T, ProtobufError>;

/// Decodes a body.
pub(crate) fn decode_body(body: &[u8]) -> ReadResult<(Message, JavaPackage)> {
    let Some((length, rest)) = body.split_first_chunk::<4>() else {
        return Err(ProtobufError::Name {
            announced: 4,
            left: body.len(),
        });
    };

    let declared_length = u32::from_be_bytes(*length);
    let length = usize::try_from(declared_length).unwrap_or(usize::MAX);
    let Some((name, content)) = rest.split_at_checked(length) else {
        return Err(ProtobufError::Name {
            announced: declared_length,
            left: rest.len(),
        });
    };

    decode_named_message(&String::from_utf8_lossy(name), content, true)
}

fn decode_named_message(
    full_name: &str,
    content: &[u8],
    may_be_merged: bool,
) -> ReadResult<(Message, JavaPackage)> {
    let unknown = || ProtobufError::Message(full_name.to_owned());
    let (names, rest) = JavaPackage::split_package(full_name).ok_or_else(unknown)?;
    let name = rest
        .strip_prefix(PACKAGE)
        .and_then(|rest| rest.strip_suffix("Proto"));
    let name = name.ok_or_else(unknown)?;
    match decode_message(name, content, may_be_merged)? {
        Some(message) => Ok((message, names)),
        None => Err(unknown()),
    }
}

/// Decodes the message with this simple class name. Returns `None` for an unknown name, and for a
/// merged message unless `may_be_merged` is set.
fn decode_message(name: &str, content: &[u8], may_be_merged: bool) -> ReadResult<Option<Message>> {
    let message = if may_be_merged && let Some(merged) = decode_merged_message(name, content)? {
        Some(merged)
    } else if name.starts_with("Global") {
        decode_global_message(name, content)?
    } else {
        decode_branch_or_connection_message(name, content)?
    };
    Ok(message)
}

/// Decodes a message about a branch, or about the client's registration and resources.
fn decode_branch_or_connection_message(name: &str, content: &[u8]) -> ReadResult<Option<Message>> {
    Ok(Some(match name {
        "BranchCommitRequest" => {
            Message::BranchCommit(branch_end_from_proto(decode_superclass(name, content)?)?)
        }
        "BranchCommitResponse" => {
            Message::BranchCommitResult(branch_ended_from_proto(decode_superclass(name, content)?)?)
        }
        "BranchRollbackRequest" => {
            Message::BranchRollback(branch_end_from_proto(decode_superclass(name, content)?)?)
        }
        "BranchRollbackResponse" => Message::BranchRollbackResult(branch_ended_from_proto(
            decode_superclass(name, content)?,
        )?),

        "BranchRegisterRequest" => {
            Message::BranchRegister(branch_register_from_proto(decode_proto(name, content)?)?)
        }
        "BranchRegisterResponse" => {
            let proto: shapes::BranchRegisterResult = decode_proto(name, content)?;
            Message::BranchRegisterResult {
                outcome: outcome_from_proto(proto.response)?,
                branch_id: proto.branch_id,
            }
        }
        "BranchReportRequest" => {
            Message::BranchReport(branch_report_from_proto(decode_proto(name, content)?)?)
        }
        "BranchReportResponse" => Message::BranchReportResult(outcome_from_proto(Some(
            decode_superclass(name, content)?,
        ))?),

        "UndoLogDeleteRequest" => {
            let proto: shapes::UndoLogDelete = decode_proto(name, content)?;
            Message::UndoLogDelete {
                branch_type: decode_branch_type(proto.branch_type)?,
                resource_id: proto.resource_id,
                save_days: i16::try_from(proto.save_days).map_err(|_| ProtobufError::Value {
                    what: "number of days",
                    number: proto.save_days,
                })?,
            }
        }

        "RegisterTMRequest" => {
            Message::RegisterTm(identify_from_proto(decode_superclass(name, content)?))
        }
        "RegisterTMResponse" => {
            Message::RegisterTmResult(identified_from_proto(decode_superclass(name, content)?))
        }
        "RegisterRMRequest" => {
            let proto: shapes::RegisterRm = decode_proto(name, content)?;
            Message::RegisterRm {
                identify: identify_from_proto(proto.identify.unwrap_or_default()),
                resource_ids: proto.resource_ids,
            }
        }
        "RegisterRMResponse" => {
            Message::RegisterRmResult(identified_from_proto(decode_superclass(name, content)?))
        }
        _ => return Ok(None),
    }))
}

/// Decodes a message about a global transaction or a global lock.
fn decode_global_message(name: &str, content: &[u8]) -> ReadResult<Option<Message>> {
    Ok(Some(match name {
        "GlobalBeginRequest" => {
            let shapes::GlobalBegin {
                timeout_ms,
                name: title,
                ..
            } = decode_proto(name, content)?;
            Message::GlobalBegin {
                timeout_ms,
                name: title,
            }
        }
        "GlobalBeginResponse" => {
            let proto: shapes::GlobalBeginResult = decode_proto(name, content)?;
            Message::GlobalBeginResult {
                outcome: outcome_from_proto(proto.response)?,
                xid: proto.xid,
                extra_data: proto.extra_data,
            }
        }

        "GlobalCommitRequest" => {
            Message::GlobalCommit(xid_from_proto(decode_superclass(name, content)?))
        }
        "GlobalCommitResponse" => {
            let (outcome, status) = global_ended_from_proto(decode_superclass(name, content)?)?;
            Message::GlobalCommitResult(outcome, status)
        }
        "GlobalRollbackRequest" => {
            Message::GlobalRollback(xid_from_proto(decode_superclass(name, content)?))
        }
        "GlobalRollbackResponse" => {
            let (outcome, status) = global_ended_from_proto(decode_superclass(name, content)?)?;
            Message::GlobalRollbackResult(outcome, status)
        }
        "GlobalStatusRequest" => {
            Message::GlobalStatus(xid_from_proto(decode_superclass(name, content)?))
        }
        "GlobalStatusResponse" => {
            let (outcome, status) = global_ended_from_proto(decode_superclass(name, content)?)?;
            Message::GlobalStatusResult(outcome, status)
        }

        "GlobalReportRequest" => {
            let proto: shapes::GlobalReport = decode_proto(name, content)?;
            Message::GlobalReport {
                xid: xid_from_proto(proto.end.unwrap_or_default()),
                status: match proto.status {
                    ..0 => None,
                    status => Some(decode_global_status(status)?),
                },
            }
        }
        "GlobalReportResponse" => {
            let (outcome, status) = global_ended_from_proto(decode_superclass(name, content)?)?;
            Message::GlobalReportResult(outcome, status)
        }

        "GlobalLockQueryRequest" => Message::GlobalLockQuery(branch_register_from_proto(
            decode_superclass(name, content)?,
        )?),
        "GlobalLockQueryResponse" => {
            let proto: shapes::GlobalLockQueryResult = decode_proto(name, content)?;
            Message::GlobalLockQueryResult {
                outcome: outcome_from_proto(proto.response)?,
                lockable: proto.lockable,
            }
        }
        _ => return Ok(None),
    }))
}

/// Decodes a message that contains other messages.
fn decode_merged_message(name: &str, content: &[u8]) -> ReadResult<Option<Message>> {
    Ok(Some(match name {
        "MergedWarpMessage" => {
            let proto = decode_merged(name, content)?;
            Message::Merge {
                messages: decode_nested_messages(proto.messages)?,
                ids: proto.ids,
            }
        }
        "MergedResultMessage" => {
            let proto = decode_merged(name, content)?;
            Message::MergeResult(decode_nested_messages(proto.messages)?)
        }
        "BatchResultMessage" => {
            let proto = decode_merged(name, content)?;
            Message::BatchResult {
                messages: decode_nested_messages(proto.messages)?,
                ids: proto.ids,
            }
        }
        _ => return Ok(None),
    }))
}

fn decode_proto<T: prost::Message + Default>(name: &str, content: &[u8]) -> ReadResult<T> {
    T::decode(content).map_err(|error| ProtobufError::Content {
        name: name.to_owned(),
        error,
    })
}

fn decode_merged(name: &str, content: &[u8]) -> ReadResult<Merged> {
    // Count before decoding: an empty message takes two bytes on the wire and 48 in memory.
    let mut messages = 0;
    let mut ids = 0;
    for (number, bytes) in diwan_wire_limits::protobuf_fields(content) {
        match number {
            2 => messages += 1,
            3 => ids += bytes.iter().filter(|byte| **byte < 0x80).count(),
            _ => {}
        }
    }

    if messages.max(ids) > MERGED_MAX {
        return Err(ProtobufError::TooMany(messages.max(ids)));
    }
    decode_proto(name, content)
}

fn decode_superclass<T: prost::Message + Default>(name: &str, content: &[u8]) -> ReadResult<T> {
    let wrapper: SuperclassOnly<T> = decode_proto(name, content)?;
    Ok(wrapper.inner.unwrap_or_default())
}

fn decode_nested_messages(nested: Vec<Any>) -> ReadResult<Vec<Message>> {
    if nested.len() > MERGED_MAX {
        return Err(ProtobufError::TooMany(nested.len()));
    }
    let decode_one = |any: Any| {
        let name = any.type_url.rsplit('/').next().unwrap_or_default();
        Ok(decode_named_message(name, &any.value, false)?.0)
    };
    nested.into_iter().map(decode_one).collect()
}

fn decode_enum<T>(
    enum_name: &'static str,
    number: i32,
    from_byte: impl FnOnce(u8) -> Option<T>,
) -> ReadResult<T> {
    let byte = u8::try_from(number).ok();
    byte.and_then(from_byte).ok_or(ProtobufError::Value {
        what: enum_name,
        number,
    })
}

fn decode_branch_type(number: i32) -> ReadResult<BranchType> {
    decode_enum("branch type", number, BranchType::from_byte)
}

fn decode_branch_status(number: i32) -> ReadResult<BranchStatus> {
    decode_enum("branch status", number, BranchStatus::from_byte)
}

fn decode_global_status(number: i32) -> ReadResult<GlobalStatus> {
    decode_enum("global transaction status", number, GlobalStatus::from_byte)
}

fn decode_exception_code(number: i32) -> ReadResult<ExceptionCode> {
    decode_enum("transaction exception code", number, |byte| {
        EXCEPTION_CODES.get(usize::from(byte)).copied()
    })
}

fn outcome_from_proto(response: Option<shapes::Response>) -> ReadResult<Outcome> {
    let response = response.unwrap_or_default();
    let result = response.result.unwrap_or_default();
    Ok(Outcome {
        failure: (result.success == 0).then_some(result.text),
        code: decode_exception_code(response.code)?,
    })
}

fn global_ended_from_proto(proto: shapes::GlobalEnded) -> ReadResult<(Outcome, GlobalStatus)> {
    Ok((
        outcome_from_proto(proto.response)?,
        decode_global_status(proto.status)?,
    ))
}

fn xid_from_proto(proto: shapes::GlobalEnd) -> Xid {
    Xid {
        xid: proto.xid,
        extra_data: proto.extra_data,
    }
}

fn identify_from_proto(proto: shapes::Identify) -> IdentifyRequest {
    IdentifyRequest {
        version: proto.version,
        application_id: proto.application_id,
        transaction_group: proto.group,
        extra_data: proto.extra_data,
    }
}

fn identified_from_proto(proto: shapes::Identified) -> IdentifyResponse {
    IdentifyResponse {
        accepted: proto.identified,
        version: proto.version,
    }
}

fn branch_register_from_proto(proto: shapes::BranchRegister) -> ReadResult<BranchRegister> {
    Ok(BranchRegister {
        xid: proto.xid,
        branch_type: decode_branch_type(proto.branch_type)?,
        resource_id: proto.resource_id,
        lock_key: proto.lock_key,
        application_data: proto.application_data,
    })
}

fn branch_report_from_proto(proto: shapes::BranchReport) -> ReadResult<BranchReport> {
    Ok(BranchReport {
        xid: proto.xid,
        branch_id: proto.branch_id,
        status: decode_branch_status(proto.status)?,
        resource_id: proto.resource_id,
        application_data: proto.application_data,
        branch_type: decode_branch_type(proto.branch_type)?,
    })
}

fn branch_end_from_proto(proto: shapes::BranchEnd) -> ReadResult<BranchEndRequest> {
    Ok(BranchEndRequest {
        xid: proto.xid,
        branch_id: proto.branch_id,
        branch_type: decode_branch_type(proto.branch_type)?,
        resource_id: proto.resource_id,
        application_data: proto.application_data,
    })
}

fn branch_ended_from_proto(proto: shapes::BranchEnded) -> ReadResult<BranchEndResponse> {
    Ok(BranchEndResponse {
        outcome: outcome_from_proto(proto.response)?,
        xid: proto.xid,
        branch_id: proto.branch_id,
        status: decode_branch_status(proto.status)?,
    })
}
