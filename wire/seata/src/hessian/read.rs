//! Decoding of Hessian messages.

use diwan_wire_hessian::{Decoder, Dialect, Limits};

use super::fields::MessageFields;
use super::{HessianError, PROTOCOL_PACKAGE, TRANSACTION_PACKAGE};
use crate::binary::MERGED_MAX;
use crate::body::JavaPackage;
use crate::{BranchReport, BranchStatus, Message};

/// Decoding limits, far above the needs of any valid message.
const DECODE_LIMITS: Limits = Limits {
    depth_max: 16,
    elements_max: 4_000_000,
};

/// Whether a message is inside a merged message, where it must not be a merged message itself.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IsNested {
    No,
    Yes,
}

/// Decodes a body, ignoring trailing bytes.
pub(crate) fn decode_body(body: &[u8]) -> Result<(Message, JavaPackage), HessianError> {
    let mut decoder = Decoder::with(body, Some(Dialect::Final), DECODE_LIMITS);
    read_message(&mut decoder, IsNested::No)
}

pub(super) fn read_messages(
    d: &mut Decoder<'_>,
    nesting: IsNested,
) -> Result<Vec<Message>, HessianError> {
    if nesting == IsNested::Yes {
        return Err(HessianError::Class {
            offset: d.position(),
            class: "nested merged message".into(),
        });
    }

    let mut messages = Vec::new();
    if let Some(mut head) = d.list_begin()? {
        while d.list_more(&mut head)? {
            if messages.len() == MERGED_MAX {
                let offset = d.position();
                return Err(HessianError::TooMany { offset });
            }
            messages.push(read_message(d, IsNested::Yes)?.0);
        }
    }
    Ok(messages)
}

/// Reads a message object. Also returns which of Seata's Java packages its class is in.
fn read_message(
    d: &mut Decoder<'_>,
    nesting: IsNested,
) -> Result<(Message, JavaPackage), HessianError> {
    let offset = d.position();
    let class_error = |class: &str| HessianError::Class {
        offset,
        class: class.to_owned(),
    };
    let Some(head) = d.object_begin()? else {
        return Err(class_error(""));
    };

    let full_name = d.class_name(head).into_owned();
    let (package, rest) =
        JavaPackage::split_package(&full_name).ok_or_else(|| class_error(&full_name))?;
    let simple_name = rest
        .strip_prefix(TRANSACTION_PACKAGE)
        .or(rest.strip_prefix(PROTOCOL_PACKAGE));
    let simple_name = simple_name.ok_or_else(|| class_error(&full_name))?;

    let mut fields = MessageFields {
        class: simple_name.to_owned(),
        ..MessageFields::default()
    };
    for index in 0..d.field_count(head) {
        let field = d.field_name(head, index);
        fields.read_field(d, &field, nesting)?;
    }
    d.object_end(head)?;

    let message =
        message_from_fields(simple_name, fields)?.ok_or_else(|| class_error(&full_name))?;
    let is_merged = matches!(
        message,
        Message::Merge { .. } | Message::MergeResult(_) | Message::BatchResult { .. }
    );
    // A merged message cannot contain another.
    if is_merged && nesting == IsNested::Yes {
        Err(class_error(&full_name))
    } else {
        Ok((message, package))
    }
}

/// Builds the message of the Java class with this simple name. Returns `None` for an unknown class.
fn message_from_fields(
    class: &str,
    mut fields: MessageFields,
) -> Result<Option<Message>, HessianError> {
    Ok(Some(match class {
        "GlobalBeginRequest" => Message::GlobalBegin {
            timeout_ms: fields.timeout_ms,
            name: fields.name,
        },
        "GlobalBeginResponse" => Message::GlobalBeginResult {
            outcome: fields.take_outcome()?,
            xid: fields.xid,
            extra_data: fields.extra_data,
        },

        "BranchCommitRequest" => Message::BranchCommit(fields.into_branch_end()?),
        "BranchCommitResponse" => Message::BranchCommitResult(fields.into_branch_ended()?),
        "BranchRollbackRequest" => Message::BranchRollback(fields.into_branch_end()?),
        "BranchRollbackResponse" => Message::BranchRollbackResult(fields.into_branch_ended()?),
        "GlobalCommitRequest" => Message::GlobalCommit(fields.into_xid()),
        "GlobalCommitResponse" => {
            Message::GlobalCommitResult(fields.take_outcome()?, fields.global_status())
        }
        "GlobalRollbackRequest" => Message::GlobalRollback(fields.into_xid()),
        "GlobalRollbackResponse" => {
            Message::GlobalRollbackResult(fields.take_outcome()?, fields.global_status())
        }

        "BranchRegisterRequest" => Message::BranchRegister(fields.into_branch_register()?),
        "BranchRegisterResponse" => Message::BranchRegisterResult {
            outcome: fields.take_outcome()?,
            branch_id: fields.branch_id,
        },
        "BranchReportRequest" => Message::BranchReport(BranchReport {
            branch_type: fields.branch_type()?,
            xid: fields.xid,
            branch_id: fields.branch_id,
            status: fields.branch_status.unwrap_or(BranchStatus::Unknown),
            resource_id: fields.resource_id,
            application_data: fields.application_data,
        }),
        "BranchReportResponse" => Message::BranchReportResult(fields.take_outcome()?),

        "GlobalStatusRequest" => Message::GlobalStatus(fields.into_xid()),
        "GlobalStatusResponse" => {
            Message::GlobalStatusResult(fields.take_outcome()?, fields.global_status())
        }
        "GlobalReportRequest" => Message::GlobalReport {
            status: fields.global_status,
            xid: fields.into_xid(),
        },
        "GlobalReportResponse" => {
            Message::GlobalReportResult(fields.take_outcome()?, fields.global_status())
        }

        "GlobalLockQueryRequest" => Message::GlobalLockQuery(fields.into_branch_register()?),
        "GlobalLockQueryResponse" => Message::GlobalLockQueryResult {
            outcome: fields.take_outcome()?,
            lockable: fields.lockable,
        },

        "MergedWarpMessage" => Message::Merge {
            messages: fields.messages,
            ids: fields.ids,
        },
        "MergeResultMessage" => Message::MergeResult(fields.messages),
        "BatchResultMessage" => Message::BatchResult {
            messages: fields.messages,
            ids: fields.ids,
        },

        "RegisterTMRequest" => Message::RegisterTm(fields.into_identify().0),
        "RegisterTMResponse" => Message::RegisterTmResult(fields.into_identified()),
        "RegisterRMRequest" => {
            let (identify, resource_ids) = fields.into_identify();
            Message::RegisterRm {
                identify,
                resource_ids,
            }
        }
        "RegisterRMResponse" => Message::RegisterRmResult(fields.into_identified()),

        "UndoLogDeleteRequest" => Message::UndoLogDelete {
            branch_type: fields.branch_type()?,
            resource_id: fields.resource_id,
            save_days: fields.save_days,
        },
        _ => return Ok(None),
    }))
}
