//! Encoding of Hessian messages.

use diwan_wire_hessian::{Dialect, Encoder};

use super::{PROTOCOL_PACKAGE, TRANSACTION_PACKAGE};
use crate::body::JavaPackage;
use crate::{
    BranchEndRequest, BranchEndResponse, BranchRegister, BranchStatus, BranchType, GlobalStatus,
    IdentifyRequest, IdentifyResponse, Message, Outcome, Xid,
};

/// The value of a field.
enum FieldValue<'a> {
    /// A string. An empty string is written as null.
    Text(&'a str),
    Int(i32),
    Long(i64),
    Bool(bool),
    /// An enum constant: its class name relative to Seata's `core` package, and its name.
    Constant(&'static str, &'static str),
    Null,
    List(&'a [Message]),
    /// Messages that are written as a Java array.
    Array(&'a [Message]),
    Ids(&'a [i32]),
}

type NamedFields<'a> = Vec<(&'static str, FieldValue<'a>)>;

/// Appends a message.
pub(crate) fn encode_body(names: JavaPackage, message: &Message, out: &mut Vec<u8>) {
    let encoder = Encoder::new(Dialect::Final, out);
    MessageWriter { encoder, names }.write_message(message);
}

struct MessageWriter<'a> {
    encoder: Encoder<'a>,
    names: JavaPackage,
}

impl MessageWriter<'_> {
    fn full_class_name(&self, package: &str, class: &str) -> String {
        [self.names.root_package(), package, class].concat()
    }

    fn write_message(&mut self, message: &Message) {
        let (package, class, fields) = class_and_fields(message);
        let class = self.full_class_name(package, class);
        let field_names: Vec<&str> = fields.iter().map(|(name, _)| *name).collect();
        self.encoder.object_dyn(&class, &field_names);
        for (_, field) in fields {
            self.write_field(field);
        }
    }

    fn write_field(&mut self, field: FieldValue<'_>) {
        match field {
            FieldValue::Text("") | FieldValue::Null => self.encoder.null(),
            FieldValue::Text(text) => self.encoder.str(text),
            FieldValue::Int(number) => self.encoder.int(number),
            FieldValue::Long(number) => self.encoder.long(number),
            FieldValue::Bool(value) => self.encoder.bool(value),
            FieldValue::Constant(class, constant) => {
                let class = self.full_class_name("core.", class);
                self.encoder.object_dyn(&class, &["name"]);
                self.encoder.str(constant);
            }
            FieldValue::List(messages) => self.write_messages(None, messages),
            FieldValue::Array(messages) => {
                let class = self.full_class_name(PROTOCOL_PACKAGE, "AbstractResultMessage");
                self.write_messages(Some(&format!("[{class}")), messages);
            }
            FieldValue::Ids(ids) => {
                self.encoder.list_begin(None, ids.len());
                for id in ids {
                    self.encoder.int(*id);
                }
                self.encoder.list_end();
            }
        }
    }

    fn write_messages(&mut self, class: Option<&str>, messages: &[Message]) {
        self.encoder.list_begin(class, messages.len());
        for message in messages {
            self.write_message(message);
        }
        self.encoder.list_end();
    }
}

fn branch_type_field(value: BranchType) -> (&'static str, FieldValue<'static>) {
    let constant = FieldValue::Constant("model.BranchType", value.name());
    ("branchType", constant)
}

fn branch_status_value(value: BranchStatus) -> FieldValue<'static> {
    FieldValue::Constant("model.BranchStatus", value.name())
}

fn global_status_value(value: GlobalStatus) -> FieldValue<'static> {
    FieldValue::Constant("model.GlobalStatus", value.name())
}

fn result_code_field(success: bool) -> (&'static str, FieldValue<'static>) {
    let name = if success { "Success" } else { "Failed" };
    (
        "resultCode",
        FieldValue::Constant("protocol.ResultCode", name),
    )
}

fn outcome_fields(value: &Outcome) -> NamedFields<'_> {
    let code = FieldValue::Constant("exception.TransactionExceptionCode", value.code.name());
    let text = value.failure.as_deref().unwrap_or_default();
    vec![
        result_code_field(value.failure.is_none()),
        ("msg", FieldValue::Text(text)),
        ("transactionExceptionCode", code),
    ]
}

fn outcome_and_status_fields(value: &Outcome, status: GlobalStatus) -> NamedFields<'_> {
    let mut fields = outcome_fields(value);
    fields.push(("globalStatus", global_status_value(status)));
    fields
}

fn xid_fields(value: &Xid) -> NamedFields<'_> {
    vec![
        ("xid", FieldValue::Text(&value.xid)),
        ("extraData", FieldValue::Text(&value.extra_data)),
    ]
}

fn identify_fields(value: &IdentifyRequest) -> NamedFields<'_> {
    vec![
        ("version", FieldValue::Text(&value.version)),
        ("applicationId", FieldValue::Text(&value.application_id)),
        (
            "transactionServiceGroup",
            FieldValue::Text(&value.transaction_group),
        ),
        ("extraData", FieldValue::Text(&value.extra_data)),
    ]
}

fn identified_fields(value: &IdentifyResponse) -> NamedFields<'_> {
    vec![
        ("identified", FieldValue::Bool(value.accepted)),
        ("version", FieldValue::Text(&value.version)),
        result_code_field(value.accepted),
    ]
}

fn branch_register_fields(value: &BranchRegister) -> NamedFields<'_> {
    vec![
        ("xid", FieldValue::Text(&value.xid)),
        branch_type_field(value.branch_type),
        ("resourceId", FieldValue::Text(&value.resource_id)),
        ("lockKey", FieldValue::Text(&value.lock_key)),
        ("applicationData", FieldValue::Text(&value.application_data)),
    ]
}

fn branch_end_fields(value: &BranchEndRequest) -> NamedFields<'_> {
    vec![
        ("xid", FieldValue::Text(&value.xid)),
        ("branchId", FieldValue::Long(value.branch_id)),
        branch_type_field(value.branch_type),
        ("resourceId", FieldValue::Text(&value.resource_id)),
        ("applicationData", FieldValue::Text(&value.application_data)),
    ]
}

fn branch_ended_fields(value: &BranchEndResponse) -> NamedFields<'_> {
    let mut fields = outcome_fields(&value.outcome);
    fields.push(("xid", FieldValue::Text(&value.xid)));
    fields.push(("branchId", FieldValue::Long(value.branch_id)));
    fields.push(("branchStatus", branch_status_value(value.status)));
    fields
}

/// Returns a message's relative package, class name and fields.
fn class_and_fields(message: &Message) -> (&'static str, &'static str, NamedFields<'_>) {
    let (class, fields) = match message {
        Message::GlobalBegin { timeout_ms, name } => (
            "GlobalBeginRequest",
            vec![
                ("timeout", FieldValue::Int(*timeout_ms)),
                ("transactionName", FieldValue::Text(name)),
            ],
        ),
        Message::GlobalBeginResult {
            outcome: result,
            xid,
            extra_data,
        } => {
            let mut fields = outcome_fields(result);
            fields.push(("xid", FieldValue::Text(xid)));
            fields.push(("extraData", FieldValue::Text(extra_data)));
            ("GlobalBeginResponse", fields)
        }

        Message::BranchCommit(end) => ("BranchCommitRequest", branch_end_fields(end)),
        Message::BranchCommitResult(ended) => ("BranchCommitResponse", branch_ended_fields(ended)),
        Message::BranchRollback(end) => ("BranchRollbackRequest", branch_end_fields(end)),
        Message::BranchRollbackResult(ended) => {
            ("BranchRollbackResponse", branch_ended_fields(ended))
        }
        Message::GlobalCommit(body) => ("GlobalCommitRequest", xid_fields(body)),
        Message::GlobalCommitResult(result, status) => (
            "GlobalCommitResponse",
            outcome_and_status_fields(result, *status),
        ),
        Message::GlobalRollback(body) => ("GlobalRollbackRequest", xid_fields(body)),
        Message::GlobalRollbackResult(result, status) => (
            "GlobalRollbackResponse",
            outcome_and_status_fields(result, *status),
        ),

        Message::BranchRegister(body) => ("BranchRegisterRequest", branch_register_fields(body)),
        Message::BranchRegisterResult {
            outcome: result,
            branch_id,
        } => {
            let mut fields = outcome_fields(result);
            fields.push(("branchId", FieldValue::Long(*branch_id)));
            ("BranchRegisterResponse", fields)
        }
        Message::BranchReport(body) => (
            "BranchReportRequest",
            vec![
                ("xid", FieldValue::Text(&body.xid)),
                ("branchId", FieldValue::Long(body.branch_id)),
                ("resourceId", FieldValue::Text(&body.resource_id)),
                ("status", branch_status_value(body.status)),
                ("applicationData", FieldValue::Text(&body.application_data)),
                branch_type_field(body.branch_type),
            ],
        ),
        Message::BranchReportResult(result) => ("BranchReportResponse", outcome_fields(result)),

        Message::GlobalStatus(body) => ("GlobalStatusRequest", xid_fields(body)),
        Message::GlobalStatusResult(result, status) => (
            "GlobalStatusResponse",
            outcome_and_status_fields(result, *status),
        ),
        Message::GlobalReport { xid: body, status } => {
            let mut fields = xid_fields(body);
            fields.push((
                "globalStatus",
                status.map_or(FieldValue::Null, global_status_value),
            ));
            ("GlobalReportRequest", fields)
        }
        Message::GlobalReportResult(result, status) => (
            "GlobalReportResponse",
            outcome_and_status_fields(result, *status),
        ),

        Message::GlobalLockQuery(body) => ("GlobalLockQueryRequest", branch_register_fields(body)),
        Message::GlobalLockQueryResult {
            outcome: result,
            lockable,
        } => {
            let mut fields = outcome_fields(result);
            fields.push(("lockable", FieldValue::Bool(*lockable)));
            ("GlobalLockQueryResponse", fields)
        }

        Message::UndoLogDelete {
            branch_type: kind,
            resource_id,
            save_days,
        } => (
            "UndoLogDeleteRequest",
            vec![
                ("resourceId", FieldValue::Text(resource_id)),
                ("saveDays", FieldValue::Int((*save_days).into())),
                branch_type_field(*kind),
            ],
        ),

        other => {
            let (class, fields) = connection_class_and_fields(other);
            return (PROTOCOL_PACKAGE, class, fields);
        }
    };

    (TRANSACTION_PACKAGE, class, fields)
}

/// Returns the class and fields of a registration or merged message.
fn connection_class_and_fields(message: &Message) -> (&'static str, NamedFields<'_>) {
    match message {
        Message::Merge { messages, ids } => (
            "MergedWarpMessage",
            vec![
                ("msgs", FieldValue::List(messages)),
                ("msgIds", FieldValue::Ids(ids)),
            ],
        ),
        Message::MergeResult(messages) => (
            "MergeResultMessage",
            vec![("msgs", FieldValue::Array(messages))],
        ),
        Message::BatchResult { messages, ids } => (
            "BatchResultMessage",
            vec![
                ("resultMessages", FieldValue::List(messages)),
                ("msgIds", FieldValue::Ids(ids)),
            ],
        ),
        Message::RegisterTm(body) => ("RegisterTMRequest", identify_fields(body)),
        Message::RegisterTmResult(body) => ("RegisterTMResponse", identified_fields(body)),
        Message::RegisterRm {
            identify: body,
            resource_ids,
        } => {
            let mut fields = identify_fields(body);
            fields.push(("resourceIds", FieldValue::Text(resource_ids)));
            ("RegisterRMRequest", fields)
        }
        Message::RegisterRmResult(body) => ("RegisterRMResponse", identified_fields(body)),
        _ => unreachable!("the caller handles all transaction messages"),
    }
}
