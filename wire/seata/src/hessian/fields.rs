//! The union of the fields of all messages.

use std::str::FromStr;

use diwan_wire_hessian::Decoder;

use super::HessianError;
use super::read::{IsNested, read_messages};
use crate::{
    BranchEndRequest, BranchEndResponse, BranchRegister, BranchStatus, BranchType, ExceptionCode,
    GlobalStatus, IdentifyRequest, IdentifyResponse, Message, Outcome, Xid,
};

/// The fields decoded from one message.
#[derive(Default)]
pub(super) struct MessageFields {
    pub(super) class: String,
    pub(super) xid: String,
    pub(super) extra_data: String,
    pub(super) resource_id: String,
    pub(super) resource_ids: String,
    pub(super) lock_key: String,
    pub(super) application_data: String,
    pub(super) application_id: String,
    pub(super) group: String,
    pub(super) version: String,
    pub(super) name: String,
    pub(super) text: String,
    pub(super) branch_id: i64,
    pub(super) timeout_ms: i32,
    pub(super) save_days: i16,
    pub(super) identified: bool,
    pub(super) lockable: bool,
    pub(super) branch_type: Option<BranchType>,
    pub(super) branch_status: Option<BranchStatus>,
    pub(super) global_status: Option<GlobalStatus>,
    pub(super) code: Option<ExceptionCode>,
    pub(super) success: Option<bool>,
    pub(super) messages: Vec<Message>,
    pub(super) ids: Vec<i32>,
}

impl MessageFields {
    /// Reads the value of the Java field named `field`. One struct collects the fields of all
    /// message classes.
    pub(super) fn read_field(
        &mut self,
        d: &mut Decoder<'_>,
        field: &str,
        nesting: IsNested,
    ) -> Result<(), HessianError> {
        match field {
            "xid" => self.xid = read_text(d)?,
            "extraData" => self.extra_data = read_text(d)?,
            "resourceId" => self.resource_id = read_text(d)?,
            "resourceIds" => self.resource_ids = read_text(d)?,
            "lockKey" => self.lock_key = read_text(d)?,
            "applicationData" => self.application_data = read_text(d)?,
            "applicationId" => self.application_id = read_text(d)?,
            "transactionServiceGroup" => self.group = read_text(d)?,
            "version" => self.version = read_text(d)?,
            "transactionName" => self.name = read_text(d)?,
            "msg" => self.text = read_text(d)?,

            "branchId" => self.branch_id = d.long()?,
            "timeout" => self.timeout_ms = d.int()?,
            "saveDays" => {
                let number = d.int()?;
                let offset = d.position();
                self.save_days =
                    i16::try_from(number).map_err(|_| HessianError::Days { offset, number })?;
            }
            "identified" => self.identified = d.bool()?,
            "lockable" => self.lockable = d.bool()?,

            "branchType" => self.branch_type = read_enum_constant(d, "branchType")?,
            "branchStatus" | "status" => {
                self.branch_status = read_enum_constant(d, "branchStatus")?
            }
            "globalStatus" => self.global_status = read_enum_constant(d, "globalStatus")?,
            "transactionExceptionCode" => {
                self.code = read_enum_constant(d, "transactionExceptionCode")?
            }
            "resultCode" => {
                let code: Option<ResultCode> = read_enum_constant(d, "resultCode")?;
                self.success = code.map(|code| code == ResultCode::Success);
            }

            "msgs" | "resultMessages" => self.messages = read_messages(d, nesting)?,
            "msgIds" => self.ids = read_ids(d)?,
            // Skip other fields, such as Java's channel and handler, which are null.
            _ => d.skip()?,
        }
        Ok(())
    }

    fn missing_field_error(&self, field: &'static str) -> HessianError {
        HessianError::Missing {
            class: self.class.clone(),
            field,
        }
    }

    pub(super) fn take_outcome(&mut self) -> Result<Outcome, HessianError> {
        let success = self
            .success
            .ok_or_else(|| self.missing_field_error("resultCode"))?;
        Ok(Outcome {
            failure: (!success).then(|| std::mem::take(&mut self.text)),
            code: self.code.unwrap_or_default(),
        })
    }

    /// Returns the global status. Seata omits it in a failure response.
    pub(super) fn global_status(&self) -> GlobalStatus {
        self.global_status.unwrap_or(GlobalStatus::UnKnown)
    }

    pub(super) fn branch_type(&self) -> Result<BranchType, HessianError> {
        self.branch_type
            .ok_or_else(|| self.missing_field_error("branchType"))
    }

    pub(super) fn into_identify(self) -> (IdentifyRequest, String) {
        let identify = IdentifyRequest {
            version: self.version,
            application_id: self.application_id,
            transaction_group: self.group,
            extra_data: self.extra_data,
        };
        (identify, self.resource_ids)
    }

    pub(super) fn into_identified(self) -> IdentifyResponse {
        IdentifyResponse {
            accepted: self.identified,
            version: self.version,
        }
    }

    pub(super) fn into_xid(self) -> Xid {
        Xid {
            xid: self.xid,
            extra_data: self.extra_data,
        }
    }

    pub(super) fn into_branch_register(self) -> Result<BranchRegister, HessianError> {
        Ok(BranchRegister {
            branch_type: self.branch_type()?,
            xid: self.xid,
            resource_id: self.resource_id,
            lock_key: self.lock_key,
            application_data: self.application_data,
        })
    }

    pub(super) fn into_branch_end(self) -> Result<BranchEndRequest, HessianError> {
        Ok(BranchEndRequest {
            branch_type: self.branch_type()?,
            xid: self.xid,
            branch_id: self.branch_id,
            resource_id: self.resource_id,
            application_data: self.application_data,
        })
    }

    pub(super) fn into_branch_ended(mut self) -> Result<BranchEndResponse, HessianError> {
        Ok(BranchEndResponse {
            outcome: self.take_outcome()?,
            xid: self.xid,
            branch_id: self.branch_id,
            // Seata omits the status in a failure response.
            status: self.branch_status.unwrap_or(BranchStatus::Unknown),
        })
    }
}

#[derive(PartialEq)]
enum ResultCode {
    Success,
    Failed,
}

impl FromStr for ResultCode {
    type Err = ();

    fn from_str(name: &str) -> Result<Self, ()> {
        match name {
            "Success" => Ok(Self::Success),
            "Failed" => Ok(Self::Failed),
            _ => Err(()),
        }
    }
}

fn read_text(d: &mut Decoder<'_>) -> Result<String, HessianError> {
    Ok(d.str()?.unwrap_or_default().into_owned())
}

/// Reads an enum constant, or returns `None` for null.
fn read_enum_constant<T: FromStr>(
    d: &mut Decoder<'_>,
    field: &'static str,
) -> Result<Option<T>, HessianError> {
    let Some(head) = d.object_begin()? else {
        return Ok(None);
    };

    let mut constant = String::new();
    for index in 0..d.field_count(head) {
        if d.field_bytes(head, index) == b"name" {
            constant = read_text(d)?
        } else {
            d.skip()?
        }
    }
    d.object_end(head)?;

    match constant.parse() {
        Ok(value) => Ok(Some(value)),
        Err(_) => Err(HessianError::Constant {
            offset: d.position(),
            field,
            constant,
        }),
    }
}

fn read_ids(d: &mut Decoder<'_>) -> Result<Vec<i32>, HessianError> {
    let mut ids = Vec::new();
    if let Some(mut head) = d.list_begin()? {
        while d.list_more(&mut head)? {
            ids.push(d.int()?);
        }
    }
    Ok(ids)
}
