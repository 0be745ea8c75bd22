//! Seata's default binary codec: a u16 type code followed by big-endian fields. Strings have an i16
//! or i32 length prefix.
//!
//! Source:
//! apache/incubator-seata:serializer/seata-serializer-seata/src/main/java/org/apache/seata/serializer/seata/protocol/.

use thiserror::Error;

use crate::{
    BranchEndRequest, BranchEndResponse, BranchRegister, BranchReport, BranchStatus, BranchType,
    ExceptionCode, GlobalStatus, IdentifyRequest, IdentifyResponse, Message, Outcome, Xid,
};

/// Maximum number of messages in a merged message.
pub(crate) const MERGED_MAX: usize = 100_000;

/// Error from decoding a body. Later frames can still be decoded.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("byte {offset}: {problem}")]
pub struct MessageError {
    /// Byte offset in the body.
    pub offset: usize,
    /// Cause of the error.
    pub problem: BodyError,
}

/// Cause of a decoding error in the binary codec.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum BodyError {
    /// The body is truncated.
    #[error("truncated: {needed} more bytes needed, {left} left")]
    Short {
        /// Number of bytes needed.
        needed: usize,
        /// Number of bytes left.
        left: usize,
    },
    /// The message type is unknown, or not allowed inside a merged message.
    #[error("unknown or misplaced message type {0}")]
    Type(u16),
    /// A length is negative.
    #[error("negative length {0}")]
    Negative(i64),
    /// A byte is not a valid value of its enum.
    #[error("{byte} is not a valid {what}")]
    Value {
        /// Name of the enum.
        what: &'static str,
        /// The invalid byte.
        byte: u8,
    },
    /// A string is not valid UTF-8.
    #[error("a string is not valid UTF-8")]
    Utf8,
    /// A merged message contains too many messages.
    #[error("a merged message has {0} messages, which exceeds the maximum of {MERGED_MAX}")]
    TooMany(usize),
}

struct BodyReader<'a> {
    input: &'a [u8],
    position: usize,
}

type ReadResult<T> = Result<T, MessageError>;

impl<'a> BodyReader<'a> {
    fn error<T>(&self, problem: BodyError) -> ReadResult<T> {
        Err(MessageError {
            offset: self.position,
            problem,
        })
    }

    fn bytes_left(&self) -> usize {
        self.input.len() - self.position
    }

    fn take(&mut self, bytes: usize) -> ReadResult<&'a [u8]> {
        match self.input[self.position..].get(..bytes) {
            Some(slice) => {
                self.position += bytes;
                Ok(slice)
            }
            None => self.error(BodyError::Short {
                needed: bytes,
                left: self.bytes_left(),
            }),
        }
    }

    fn read_array<const N: usize>(&mut self) -> ReadResult<[u8; N]> {
        let slice = self.take(N)?;
        // `take` returned exactly `N` bytes.
        Ok(std::array::from_fn(|index| slice[index]))
    }

    fn read_u8(&mut self) -> ReadResult<u8> {
        Ok(self.read_array::<1>()?[0])
    }

    fn read_u16(&mut self) -> ReadResult<u16> {
        Ok(u16::from_be_bytes(self.read_array()?))
    }

    fn read_i32(&mut self) -> ReadResult<i32> {
        Ok(i32::from_be_bytes(self.read_array()?))
    }

    fn read_i64(&mut self) -> ReadResult<i64> {
        Ok(i64::from_be_bytes(self.read_array()?))
    }

    /// Reads a string of `length` bytes.
    fn read_text(&mut self, length: i64) -> ReadResult<String> {
        let Ok(bytes) = usize::try_from(length) else {
            return self.error(BodyError::Negative(length));
        };
        let offset = self.position;
        match std::str::from_utf8(self.take(bytes)?) {
            Ok(text) => Ok(text.to_owned()),
            Err(error) => Err(MessageError {
                offset: offset + error.valid_up_to(),
                problem: BodyError::Utf8,
            }),
        }
    }

    /// Reads a string with an i16 length. Java truncates the length of a longer string, which the
    /// decoder cannot repair.
    fn read_short_text(&mut self) -> ReadResult<String> {
        let length = self.read_u16()?;
        self.read_text(i64::from(length.cast_signed()))
    }

    fn read_long_text(&mut self) -> ReadResult<String> {
        let length = self.read_i32()?;
        self.read_text(i64::from(length))
    }

    fn read_enum<T>(
        &mut self,
        enum_name: &'static str,
        from_byte: impl FnOnce(u8) -> Option<T>,
    ) -> ReadResult<T> {
        let offset = self.position;
        let byte = self.read_u8()?;
        from_byte(byte).ok_or(MessageError {
            offset,
            problem: BodyError::Value {
                what: enum_name,
                byte,
            },
        })
    }

    fn read_branch_type(&mut self) -> ReadResult<BranchType> {
        self.read_enum("branch type", BranchType::from_byte)
    }

    fn read_branch_status(&mut self) -> ReadResult<BranchStatus> {
        self.read_enum("branch status", BranchStatus::from_byte)
    }

    fn read_global_status(&mut self) -> ReadResult<GlobalStatus> {
        self.read_enum("global transaction status", GlobalStatus::from_byte)
    }

    /// Reads the result code, and returns the error message if it is a failure.
    fn read_failure(&mut self) -> ReadResult<Option<String>> {
        let success = self.read_enum("result code", |byte| (byte < 2).then_some(byte == 1))?;
        if success {
            Ok(None)
        } else {
            self.read_short_text().map(Some)
        }
    }

    fn read_outcome(&mut self) -> ReadResult<Outcome> {
        Ok(Outcome {
            failure: self.read_failure()?,
            code: self.read_enum("transaction exception code", ExceptionCode::from_byte)?,
        })
    }

    fn read_identify(&mut self) -> ReadResult<IdentifyRequest> {
        Ok(IdentifyRequest {
            version: self.read_short_text()?,
            application_id: self.read_short_text()?,
            transaction_group: self.read_short_text()?,
            // Old clients omit this field.
            extra_data: self.read_optional_text()?,
        })
    }

    fn read_optional_text(&mut self) -> ReadResult<String> {
        match self.bytes_left() {
            0 => Ok(String::new()),
            _ => self.read_short_text(),
        }
    }

    fn read_identify_response(&mut self) -> ReadResult<IdentifyResponse> {
        Ok(IdentifyResponse {
            accepted: self.read_u8()? == 1,
            version: self.read_optional_text()?,
        })
    }

    fn read_xid(&mut self) -> ReadResult<Xid> {
        Ok(Xid {
            xid: self.read_short_text()?,
            extra_data: self.read_short_text()?,
        })
    }

    fn read_branch_register(&mut self) -> ReadResult<BranchRegister> {
        Ok(BranchRegister {
            xid: self.read_short_text()?,
            branch_type: self.read_branch_type()?,
            resource_id: self.read_short_text()?,
            lock_key: self.read_long_text()?,
            application_data: self.read_long_text()?,
        })
    }

    fn read_branch_end(&mut self) -> ReadResult<BranchEndRequest> {
        Ok(BranchEndRequest {
            xid: self.read_short_text()?,
            branch_id: self.read_i64()?,
            branch_type: self.read_branch_type()?,
            resource_id: self.read_short_text()?,
            application_data: self.read_long_text()?,
        })
    }

    fn read_branch_ended(&mut self) -> ReadResult<BranchEndResponse> {
        Ok(BranchEndResponse {
            outcome: self.read_outcome()?,
            xid: self.read_short_text()?,
            branch_id: self.read_i64()?,
            status: self.read_branch_status()?,
        })
    }

    /// Reads the messages of a merged message. Merged messages cannot be nested.
    fn read_messages(&mut self) -> ReadResult<Vec<Message>> {
        // Skip the total length.
        self.read_i32()?;
        let count = usize::from(self.read_u16()?);
        if count > MERGED_MAX {
            return self.error(BodyError::TooMany(count));
        }

        // Each message takes at least two bytes.
        let mut messages = Vec::with_capacity(count.min(self.bytes_left() / 2));
        for _ in 0..count {
            messages.push(self.read_message(false)?);
        }
        Ok(messages)
    }

    fn read_ids(&mut self, count: usize) -> ReadResult<Vec<i32>> {
        (0..count).map(|_| self.read_i32()).collect()
    }

    /// Reads a message, which starts with its type code from Seata's `MessageType`. `may_be_merged`
    /// is false inside a merged message, which cannot contain another.
    fn read_message(&mut self, may_be_merged: bool) -> ReadResult<Message> {
        let offset = self.position;
        let kind = self.read_u16()?;
        Ok(match kind {
            1 => Message::GlobalBegin {
                timeout_ms: self.read_i32()?,
                name: self.read_short_text()?,
            },
            2 => Message::GlobalBeginResult {
                outcome: self.read_outcome()?,
                xid: self.read_short_text()?,
                extra_data: self.read_short_text()?,
            },

            3 => Message::BranchCommit(self.read_branch_end()?),
            4 => Message::BranchCommitResult(self.read_branch_ended()?),
            5 => Message::BranchRollback(self.read_branch_end()?),
            6 => Message::BranchRollbackResult(self.read_branch_ended()?),
            7 => Message::GlobalCommit(self.read_xid()?),
            8 => Message::GlobalCommitResult(self.read_outcome()?, self.read_global_status()?),
            9 => Message::GlobalRollback(self.read_xid()?),
            10 => Message::GlobalRollbackResult(self.read_outcome()?, self.read_global_status()?),

            11 => Message::BranchRegister(self.read_branch_register()?),
            12 => Message::BranchRegisterResult {
                outcome: self.read_outcome()?,
                branch_id: self.read_i64()?,
            },
            13 => Message::BranchReport(BranchReport {
                xid: self.read_short_text()?,
                branch_id: self.read_i64()?,
                status: self.read_branch_status()?,
                resource_id: self.read_short_text()?,
                application_data: self.read_long_text()?,
                branch_type: self.read_branch_type()?,
            }),
            14 => Message::BranchReportResult(self.read_outcome()?),

            15 => Message::GlobalStatus(self.read_xid()?),
            16 => Message::GlobalStatusResult(self.read_outcome()?, self.read_global_status()?),
            17 => Message::GlobalReport {
                xid: self.read_xid()?,
                status: match self.read_u8()? {
                    // Java writes -1 for an absent status.
                    128.. => None,
                    byte => Some(GlobalStatus::from_byte(byte).ok_or(MessageError {
                        offset: self.position - 1,
                        problem: BodyError::Value {
                            what: "global transaction status",
                            byte,
                        },
                    })?),
                },
            },
            18 => Message::GlobalReportResult(self.read_outcome()?, self.read_global_status()?),

            21 => Message::GlobalLockQuery(self.read_branch_register()?),
            22 => Message::GlobalLockQueryResult {
                outcome: self.read_outcome()?,
                lockable: self.read_u16()? == 1,
            },

            59 if may_be_merged => {
                let messages = self.read_messages()?;
                let ids = match self.bytes_left() {
                    0 => Vec::new(),
                    _ => self.read_ids(messages.len())?,
                };
                Message::Merge { messages, ids }
            }
            60 if may_be_merged => Message::MergeResult(self.read_messages()?),
            121 if may_be_merged => {
                let messages = self.read_messages()?;
                let ids = self.read_ids(messages.len())?;
                Message::BatchResult { messages, ids }
            }

            101 => Message::RegisterTm(self.read_identify()?),
            102 => Message::RegisterTmResult(self.read_identify_response()?),
            103 => Message::RegisterRm {
                identify: self.read_identify()?,
                resource_ids: match self.bytes_left() {
                    0 => String::new(),
                    _ => self.read_long_text()?,
                },
            },
            104 => Message::RegisterRmResult(self.read_identify_response()?),
            111 => Message::UndoLogDelete {
                branch_type: self.read_branch_type()?,
                resource_id: self.read_short_text()?,
                save_days: self.read_u16()?.cast_signed(),
            },

            _ => {
                return Err(MessageError {
                    offset,
                    problem: BodyError::Type(kind),
                });
            }
        })
    }
}

/// Decodes a body. Trailing bytes are ignored, as in Seata.
///
/// # Errors
///
/// Returns an error if the body is not a valid message.
pub fn decode(body: &[u8]) -> Result<Message, MessageError> {
    BodyReader {
        input: body,
        position: 0,
    }
    .read_message(true)
}

/// Maximum length of a string with an i16 length. Longer strings are truncated at a character
/// boundary.
const SHORT_TEXT_MAX: usize = i16::MAX as usize;

fn write_short_text(out: &mut Vec<u8>, text: &str) {
    let text = &text[..text.floor_char_boundary(SHORT_TEXT_MAX)];
    out.extend((text.len() as u16).to_be_bytes());
    out.extend(text.as_bytes());
}

fn write_long_text(out: &mut Vec<u8>, text: &str) {
    let length = u32::try_from(text.len()).unwrap_or(u32::MAX);
    out.extend(length.to_be_bytes());
    out.extend(text.as_bytes());
}

fn write_outcome(out: &mut Vec<u8>, Outcome { failure, code }: &Outcome) {
    out.push(u8::from(failure.is_none()));
    if let Some(reason) = failure {
        write_short_text(out, reason);
    }
    out.push(code.byte());
}

fn write_outcome_and_status(out: &mut Vec<u8>, result: &Outcome, status: GlobalStatus) {
    write_outcome(out, result);
    out.push(status.byte());
}

fn write_identify(out: &mut Vec<u8>, body: &IdentifyRequest) {
    write_short_text(out, &body.version);
    write_short_text(out, &body.application_id);
    write_short_text(out, &body.transaction_group);
    write_short_text(out, &body.extra_data);
}

fn write_identified(out: &mut Vec<u8>, body: &IdentifyResponse) {
    out.push(u8::from(body.accepted));
    write_short_text(out, &body.version);
}

fn write_xid(out: &mut Vec<u8>, body: &Xid) {
    write_short_text(out, &body.xid);
    write_short_text(out, &body.extra_data);
}

fn write_branch_register(out: &mut Vec<u8>, body: &BranchRegister) {
    write_short_text(out, &body.xid);
    out.push(body.branch_type.byte());
    write_short_text(out, &body.resource_id);
    write_long_text(out, &body.lock_key);
    write_long_text(out, &body.application_data);
}

fn write_branch_end(out: &mut Vec<u8>, body: &BranchEndRequest) {
    write_short_text(out, &body.xid);
    out.extend(body.branch_id.to_be_bytes());
    out.push(body.branch_type.byte());
    write_short_text(out, &body.resource_id);
    write_long_text(out, &body.application_data);
}

fn write_branch_ended(out: &mut Vec<u8>, body: &BranchEndResponse) {
    write_outcome(out, &body.outcome);
    write_short_text(out, &body.xid);
    out.extend(body.branch_id.to_be_bytes());
    out.push(body.status.byte());
}

/// Writes the total length, the message count, the messages and their IDs.
fn write_merged_messages(out: &mut Vec<u8>, nested: &[Message], ids: &[i32]) {
    let start = out.len();
    out.extend([0; 4]);
    out.extend((nested.len() as u16).to_be_bytes());
    for message in nested {
        encode(message, out);
    }
    for id in ids {
        out.extend(id.to_be_bytes());
    }
    let length = u32::try_from(out.len() - start - 4).unwrap_or(u32::MAX);
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

/// Appends a message.
pub fn encode(message: &Message, out: &mut Vec<u8>) {
    out.extend(type_code(message).to_be_bytes());
    match message {
        Message::GlobalBegin { timeout_ms, name } => {
            out.extend(timeout_ms.to_be_bytes());
            write_short_text(out, name);
        }
        Message::GlobalBeginResult {
            outcome: result,
            xid,
            extra_data,
        } => {
            write_outcome(out, result);
            write_short_text(out, xid);
            write_short_text(out, extra_data);
        }

        Message::BranchCommit(end) | Message::BranchRollback(end) => write_branch_end(out, end),
        Message::BranchCommitResult(ended) | Message::BranchRollbackResult(ended) => {
            write_branch_ended(out, ended);
        }
        Message::GlobalCommit(body)
        | Message::GlobalRollback(body)
        | Message::GlobalStatus(body) => {
            write_xid(out, body);
        }
        Message::GlobalCommitResult(result, status)
        | Message::GlobalRollbackResult(result, status)
        | Message::GlobalStatusResult(result, status)
        | Message::GlobalReportResult(result, status) => {
            write_outcome_and_status(out, result, *status)
        }

        Message::BranchRegister(body) | Message::GlobalLockQuery(body) => {
            write_branch_register(out, body)
        }
        Message::BranchRegisterResult {
            outcome: result,
            branch_id,
        } => {
            write_outcome(out, result);
            out.extend(branch_id.to_be_bytes());
        }
        Message::BranchReport(body) => {
            write_short_text(out, &body.xid);
            out.extend(body.branch_id.to_be_bytes());
            out.push(body.status.byte());
            write_short_text(out, &body.resource_id);
            write_long_text(out, &body.application_data);
            out.push(body.branch_type.byte());
        }
        Message::BranchReportResult(result) => write_outcome(out, result),

        Message::GlobalReport { xid: body, status } => {
            write_xid(out, body);
            out.push(status.map_or(u8::MAX, GlobalStatus::byte));
        }
        Message::GlobalLockQueryResult {
            outcome: result,
            lockable,
        } => {
            write_outcome(out, result);
            out.extend(u16::from(*lockable).to_be_bytes());
        }

        Message::Merge {
            messages: nested,
            ids,
        }
        | Message::BatchResult {
            messages: nested,
            ids,
        } => {
            write_merged_messages(out, nested, ids);
        }
        Message::MergeResult(nested) => write_merged_messages(out, nested, &[]),

        Message::RegisterTm(body) => write_identify(out, body),
        Message::RegisterTmResult(body) | Message::RegisterRmResult(body) => {
            write_identified(out, body)
        }
        Message::RegisterRm {
            identify: body,
            resource_ids,
        } => {
            write_identify(out, body);
            write_long_text(out, resource_ids);
        }

        Message::UndoLogDelete {
            branch_type,
            resource_id,
            save_days,
        } => {
            out.push(branch_type.byte());
            write_short_text(out, resource_id);
            out.extend(save_days.to_be_bytes());
        }
    }
}

/// Returns the type code of a message. Source:
/// apache/incubator-seata:core/src/main/java/org/apache/seata/core/protocol/MessageType.java.
pub(crate) fn type_code(message: &Message) -> u16 {
    match message {
        Message::GlobalBegin { .. } => 1,
        Message::GlobalBeginResult { .. } => 2,
        Message::BranchCommit(_) => 3,
        Message::BranchCommitResult(_) => 4,
        Message::BranchRollback(_) => 5,
        Message::BranchRollbackResult(_) => 6,
        Message::GlobalCommit(_) => 7,
        Message::GlobalCommitResult(..) => 8,
        Message::GlobalRollback(_) => 9,
        Message::GlobalRollbackResult(..) => 10,
        Message::BranchRegister(_) => 11,
        Message::BranchRegisterResult { .. } => 12,
        Message::BranchReport(_) => 13,
        Message::BranchReportResult(_) => 14,
        Message::GlobalStatus(_) => 15,
        Message::GlobalStatusResult(..) => 16,
        Message::GlobalReport { .. } => 17,
        Message::GlobalReportResult(..) => 18,
        Message::GlobalLockQuery(_) => 21,
        Message::GlobalLockQueryResult { .. } => 22,
        Message::Merge { .. } => 59,
        Message::MergeResult(_) => 60,
        Message::RegisterTm(_) => 101,
        Message::RegisterTmResult(_) => 102,
        Message::RegisterRm { .. } => 103,
        Message::RegisterRmResult(_) => 104,
        Message::UndoLogDelete { .. } => 111,
        Message::BatchResult { .. } => 121,
    }
}
