//! Conversion between saga or TCC calls and bank orders, and between bank responses and outcomes.

use diwan_app_tx::Branch;
use diwan_app_tx::fence::{FenceKey, KeyTooLong, Operation};
use diwan_service_saga::engine::{Call, CallId, Exception, Kind, Outcome};
use diwan_wire_seata::{BranchEndRequest, BranchStatus};
use serde_json::Value;

use crate::bank::{BankOrder, BankReply, Side};
use crate::definitions::REJECTION_EXCEPTION;

#[derive(Clone, Debug)]
pub(crate) enum Waiter {
    /// The saga host that was the leader in `epoch`.
    Call { epoch: u64, call: CallId },
    /// The coordinator that was the leader in `epoch`.
    Branch {
        epoch: u64,
        transaction: i64,
        branch: i64,
        commit: bool,
    },
    /// The application that runs the try phase of a transfer.
    Try { transfer: usize, side: Side },
}

/// Reason why a call received no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallFailure {
    /// The connection failed, so the call was not delivered.
    Connect,
    /// The call timed out, so its outcome is unknown.
    Timeout,
}

/// Returns the fence key of a saga step. Its compensation uses the same key.
pub(crate) fn step_key(saga: &str, side: Side, account: usize) -> Result<FenceKey, KeyTooLong> {
    FenceKey::step(saga, &format!("{side:?} {account}"))
}

pub(crate) fn branch_key(xid: &str, branch: i64, side: Side) -> Result<FenceKey, KeyTooLong> {
    FenceKey::branch(&Branch {
        xid: xid.into(),
        id: branch,
        resource: resource_name(side).into(),
    })
}

pub(crate) fn resource_name(side: Side) -> &'static str {
    match side {
        Side::Debit => "debit",
        Side::Credit => "credit",
    }
}

/// Converts a saga call to a bank order.
pub(crate) fn order_for_saga_call(call: &Call) -> Option<BankOrder> {
    let number = |index: usize| call.args.get(index)?.as_i64();
    let (side, operation) = match &*call.service.method {
        "debit" => (Side::Debit, Operation::Act),
        "refund" => (Side::Debit, Operation::Compensate),
        "credit" => (Side::Credit, Operation::Act),
        "forbid" => (Side::Credit, Operation::Compensate),
        _ => return None,
    };

    let account = usize::try_from(number(1)?).ok()?;
    Some(BankOrder {
        key: step_key(call.args.first()?.as_str()?, side, account).ok()?,
        operation,
        side,
        account,
        cents: number(2)?,
    })
}

/// Encodes the application data of a branch: the account and the amount in cents.
pub(crate) fn encode_branch_data(account: usize, cents: i64) -> String {
    format!("{account} {cents}")
}

/// Converts a phase-two request of the coordinator to a bank order.
pub(crate) fn order_for_branch(end: &BranchEndRequest, commit: bool) -> Option<BankOrder> {
    let (account, cents) = end.application_data.split_once(' ')?;
    let side = match end.resource_id.as_str() {
        "debit" => Side::Debit,
        _ => Side::Credit,
    };

    Some(BankOrder {
        key: branch_key(&end.xid, end.branch_id, side).ok()?,
        operation: if commit {
            Operation::Commit
        } else {
            Operation::Rollback
        },
        side,
        account: account.parse().ok()?,
        cents: cents.parse().ok()?,
    })
}

/// Converts a bank's response to the outcome of a saga call.
pub(crate) fn saga_outcome(response: Result<BankReply, CallFailure>) -> Outcome {
    let network_error = |kind, class: &str| {
        Outcome::Exception(Exception {
            kind,
            ..Exception::business(class, "no response")
        })
    };

    match response {
        Ok(BankReply::Done(_)) => Outcome::Value(Value::Bool(true).into()),
        Ok(BankReply::Refused) => {
            Outcome::Exception(Exception::business(REJECTION_EXCEPTION, "refused"))
        }
        Ok(BankReply::Fenced(rejection)) => Outcome::Exception(Exception::business(
            REJECTION_EXCEPTION,
            rejection.to_string(),
        )),
        Err(CallFailure::Connect) => network_error(Kind::Connect, "java.net.ConnectException"),
        Err(CallFailure::Timeout) => {
            network_error(Kind::ReadTimeout, "java.net.SocketTimeoutException")
        }
    }
}

/// Converts a bank's response to the branch status that a resource manager reports.
pub(crate) fn branch_status(
    response: Result<BankReply, CallFailure>,
    commit: bool,
) -> Option<BranchStatus> {
    match (response, commit) {
        (Err(_), _) => None,
        (Ok(BankReply::Done(_)), true) => Some(BranchStatus::PhaseTwoCommitted),
        (Ok(BankReply::Done(_)), false) => Some(BranchStatus::PhaseTwoRollbacked),
        (Ok(_), true) => Some(BranchStatus::PhaseTwoCommitFailedRetryable),
        (Ok(_), false) => Some(BranchStatus::PhaseTwoRollbackFailedRetryable),
    }
}
