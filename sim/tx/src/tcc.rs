//! Simulated application that runs transfers as TCC transactions: begin, try both sides, then
//! commit or roll back.

use diwan_app_tx::fence::Operation;
use diwan_service_tx::state::{Begin, Kind, Register};
use diwan_wire_seata::{BranchType, GlobalStatus};

use crate::bank::{BankOrder, BankReply, Side};
use crate::requests::{CallFailure, Waiter, branch_key, encode_branch_data, resource_name};
use crate::simulation::{Event, Simulation, Transfer, TransferMode};

/// Maximum number of retries of the begin request for one transfer.
const BEGIN_RETRIES_MAX: u32 = 3;
/// Delay before a request without a response is retried.
const RETRY_DELAY_US: u64 = 200_000;

/// Progress of a TCC transfer.
#[derive(Clone, Debug, Default)]
pub(crate) struct TccProgress {
    begin_retries: u32,
    pub(crate) transaction: i64,
    pub(crate) xid: String,
    /// Side and ID of each registered branch.
    pub(crate) branches: Vec<(Side, i64)>,
    decision: Option<bool>,
    /// Decision that the coordinator acknowledged: true for commit, false for rollback.
    pub(crate) acknowledged_decision: Option<bool>,
}

impl Simulation {
    /// Crashes the application at random. Returns whether it has crashed, in which case it sends no
    /// more requests.
    fn maybe_crash_application(&mut self, transfer: usize) -> bool {
        let crashes = self.is_fault_phase() && self.random.permille(15);
        if crashes {
            self.counts.add("applications crashed during a transfer");
            self.transfers[transfer].has_crashed = true;
        }
        self.transfers[transfer].has_crashed
    }

    pub(crate) fn begin_transaction(&mut self, transfer: usize) {
        let timeout_ms = *self.random.pick(&[1_000, 3_000, 10_000, 60_000]);
        let begin = Begin {
            label: "tc:1:".into(),
            application: "bank".into(),
            group: "default".into(),
            name: format!("transfer {transfer}"),
            timeout_ms,
        };
        let response = self.propose_to_coordinator(Kind::Begin(begin));

        let TransferMode::Tcc(tcc) = &mut self.transfers[transfer].mode else {
            return;
        };
        match response {
            Some(response) => {
                tcc.transaction = response.id;
                tcc.xid = format!("tc:1:{}", response.id);
                self.try_side(transfer, Side::Debit);
            }
            None if tcc.begin_retries < BEGIN_RETRIES_MAX => {
                tcc.begin_retries += 1;
                self.schedule_after(RETRY_DELAY_US, Event::Start(transfer));
            }
            // Any transaction that did start is rolled back by its timeout.
            None => {}
        }
    }

    /// Registers the branch for one side of a transfer, and sends its try to the bank. If the
    /// registration fails, the application decides to roll back.
    fn try_side(&mut self, transfer: usize, side: Side) {
        if self.maybe_crash_application(transfer) {
            return;
        }

        let Transfer {
            from, to, cents, ..
        } = self.transfers[transfer];
        let account = if side == Side::Debit { from } else { to };
        let TransferMode::Tcc(tcc) = &self.transfers[transfer].mode else {
            return;
        };

        let register = Register {
            transaction: tcc.transaction,
            branch_type: BranchType::Tcc.byte().into(),
            resource: resource_name(side).into(),
            client: "bank:10.0.0.1:4000".into(),
            lock_key: String::new(),
            application_data: encode_branch_data(account, cents),
            ..Register::default()
        };
        let xid = tcc.xid.clone();

        let response = self.propose_to_coordinator(Kind::Register(Box::new(register)));
        let branch = response.filter(|response| response.refused.is_none());
        let key = branch.and_then(|branch| {
            let key = branch_key(&xid, branch.id, side).ok()?;
            Some((key, branch.id))
        });
        let Some((key, branch)) = key else {
            return self.decide(transfer, false);
        };
        if let TransferMode::Tcc(tcc) = &mut self.transfers[transfer].mode {
            tcc.branches.push((side, branch));
        }

        if self.maybe_crash_application(transfer) {
            return;
        }
        let order = BankOrder {
            key,
            operation: Operation::Try,
            side,
            account,
            cents,
        };
        self.send_order(order, Waiter::Try { transfer, side });
    }

    pub(crate) fn on_try_response(
        &mut self,
        transfer: usize,
        side: Side,
        response: Result<BankReply, CallFailure>,
    ) {
        if self.maybe_crash_application(transfer) {
            return;
        }
        match (response, side) {
            (Ok(BankReply::Done(_)), Side::Debit) => self.try_side(transfer, Side::Credit),
            (Ok(BankReply::Done(_)), Side::Credit) => self.decide(transfer, true),
            _ => self.decide(transfer, false),
        }
    }

    fn decide(&mut self, transfer: usize, commit: bool) {
        if let TransferMode::Tcc(tcc) = &mut self.transfers[transfer].mode {
            tcc.decision = Some(commit);
        }
        self.send_decision(transfer);
    }

    /// Sends the commit or rollback request, and retries until the coordinator responds.
    pub(crate) fn send_decision(&mut self, transfer: usize) {
        if self.maybe_crash_application(transfer) {
            return;
        }
        let TransferMode::Tcc(tcc) = &self.transfers[transfer].mode else {
            return;
        };

        let decision = match tcc.decision {
            Some(true) => Kind::Commit(tcc.transaction),
            _ => Kind::Rollback(tcc.transaction),
        };
        let Some(response) = self.propose_to_coordinator(decision) else {
            return self.schedule_after(RETRY_DELAY_US, Event::Decide(transfer));
        };

        let status = u8::try_from(response.status).ok();
        let acknowledged_decision = status
            .and_then(GlobalStatus::from_byte)
            .and_then(guaranteed_decision);
        if let TransferMode::Tcc(tcc) = &mut self.transfers[transfer].mode {
            tcc.acknowledged_decision = acknowledged_decision;
        }
    }
}

/// Returns the decision that a status guarantees to the client: true for commit, false for
/// rollback.
fn guaranteed_decision(status: GlobalStatus) -> Option<bool> {
    match status {
        GlobalStatus::Committed
        | GlobalStatus::Committing
        | GlobalStatus::CommitRetrying
        | GlobalStatus::AsyncCommitting => Some(true),
        GlobalStatus::Rollbacked
        | GlobalStatus::Rollbacking
        | GlobalStatus::RollbackRetrying
        | GlobalStatus::TimeoutRollbacked
        | GlobalStatus::TimeoutRollbacking
        | GlobalStatus::TimeoutRollbackRetrying => Some(false),
        _ => None,
    }
}
