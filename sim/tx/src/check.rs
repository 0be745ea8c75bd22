//! Invariants checked while the transfers run, and after all of them have finished.

use std::sync::Arc;

use diwan_app_tx::fence::FenceStatus;
use diwan_service_saga::engine::{Saga, Sagas, Status};
use diwan_sim_cluster::BoxError;

use crate::bank::Side;
use crate::requests::{branch_key, step_key};
use crate::simulation::{Simulation, Transfer, TransferMode};
use crate::tcc::TccProgress;

const DESCRIBED_STATES_MAX: usize = 20;

impl Simulation {
    /// Records the leader's sagas, and checks that none of them runs for a second time. The banks
    /// cannot detect that, because their fence is keyed by the saga's ID.
    pub(crate) fn observe_sagas(&mut self) {
        let Some(sagas) = self.sagas.leader_state() else {
            return;
        };

        for saga in sagas.lock().iter() {
            let observed = self.observed_sagas.get(&saga.id);
            if observed.is_some_and(|observed| observed.key != saga.key) {
                self.violation = Some(format!("saga {} was executed twice", saga.id));
            }
            if observed != Some(saga) {
                self.observed_sagas
                    .insert(Arc::clone(&saga.id), saga.clone());
            }
        }
    }

    /// Checks that each saga whose payee has been credited has all its debits in effect.
    pub(crate) fn check_credits_are_covered(&mut self) {
        let uncovered = self.transfers.iter().find(|transfer| {
            let TransferMode::Saga(machine) = transfer.mode else {
                return false;
            };
            let mut payers = transfer.payers(machine).into_iter();
            self.is_in_effect(transfer, (Side::Credit, transfer.to))
                && !payers.all(|payer| self.is_in_effect(transfer, payer))
        });

        if let Some(transfer) = uncovered {
            let id = &transfer.id;
            self.violation = Some(format!(
                "transfer {id}: the payee is credited without a debit"
            ));
        }
    }

    /// Returns whether a step of a saga was executed and not compensated.
    fn is_in_effect(&self, transfer: &Transfer, (side, account): (Side, usize)) -> bool {
        let key = step_key(&transfer.id, side, account).ok();
        key.and_then(|key| self.banks.fence_status(&key)) == Some(FenceStatus::Tried)
    }

    /// Describes the unfinished sagas and transactions, for diagnostics.
    pub(crate) fn describe_unfinished(&self) -> String {
        let mut descriptions = Vec::new();
        if let Some(sagas) = self.sagas.leader_state() {
            let sagas = sagas.lock();
            let unfinished = sagas
                .iter()
                .filter(|saga| saga.is_running || saga.recovery.is_some());
            descriptions.extend(unfinished.map(|saga| {
                format!(
                    "saga {} is {:?}/{:?}, recovered by {:?}: {}",
                    saga.id,
                    saga.status,
                    saga.compensation,
                    saga.recovery,
                    describe_history(saga, &sagas)
                )
            }));
        }

        if let Some(state) = self.coordinator.leader_state() {
            let state = state.lock();
            let globals = state.globals();
            descriptions
                .extend(globals.map(|global| format!("{} is {}", global.xid(), global.status)));
        }
        descriptions.join("; ")
    }

    /// Checks that each transfer is applied fully or not at all, that money is conserved, and that
    /// nothing is still reserved.
    pub(crate) fn check_final_invariants(&mut self) {
        for number in 0..self.transfers.len() {
            let result = match &self.transfers[number].mode {
                TransferMode::Saga(machine) => self.check_saga(&self.transfers[number], machine),
                TransferMode::Tcc(tcc) => self.check_transaction(tcc),
            };
            match result {
                Ok(name) => self.counts.add(name),
                Err(reason) => {
                    let id = &self.transfers[number].id;
                    self.violation = Some(format!("transfer {id}: {reason}"));
                    return;
                }
            }
        }

        let balances: i64 = self
            .banks
            .accounts
            .iter()
            .map(|account| account.balance)
            .sum();
        let reserved: i64 = self
            .banks
            .accounts
            .iter()
            .map(|account| account.reserved)
            .sum();
        if balances + self.spent != self.opening_total() {
            self.violation = Some(format!(
                "money is not conserved: the opening total was {}, but balances sum to \
                 {balances} and {} was spent",
                self.opening_total(),
                self.spent
            ));
        } else if reserved != 0 {
            self.violation = Some(format!(
                "{reserved} cents are still reserved after all transactions finished"
            ));
        }
    }

    /// Checks that the status of a saga matches the banks. Returns the name of the counter for its
    /// outcome.
    fn check_saga(&self, transfer: &Transfer, machine: &str) -> Result<&'static str, BoxError> {
        let is_credited = self.is_in_effect(transfer, (Side::Credit, transfer.to));
        let payers = transfer.payers(machine).into_iter();
        let debited = payers
            .filter(|payer| self.is_in_effect(transfer, *payer))
            .count();
        let is_fully_applied = debited == transfer.payers(machine).len() && is_credited;
        let is_not_applied = debited == 0 && !is_credited;

        let Some(sagas) = self.sagas.leader_state() else {
            return Err("the saga group has no leader".into());
        };
        let sagas = sagas.lock();
        let Some(saga) = self.observed_sagas.get(transfer.id.as_str()) else {
            return Err("saga not found".into());
        };
        // Only `forget` removes a saga that awaits recovery.
        let is_forgotten = saga.recovery.is_some();

        match (saga.status, saga.compensation) {
            (Status::Succeeded, None) if is_fully_applied => Ok("sagas done"),
            (Status::Succeeded, Some(Status::Failed | Status::Unknown)) if is_fully_applied => {
                Ok("sagas done after a rejected compensation")
            }
            _ if is_forgotten && is_not_applied => Ok("sagas forgotten with nothing done"),
            (_, Some(Status::Succeeded)) if is_not_applied => Ok("sagas undone"),
            (Status::Failed, None) if is_not_applied => Ok("sagas failed with nothing done"),
            (status, compensation) => {
                let history = describe_history(saga, &sagas);
                Err(format!(
                    "saga status {status:?}/{compensation:?} does not match the banks: \
                     {debited} accounts debited, payee credited: {is_credited}; {history}"
                )
                .into())
            }
        }
    }

    fn check_transaction(&self, tcc: &TccProgress) -> Result<&'static str, BoxError> {
        let rows = tcc.branches.iter().map(|(side, branch)| {
            let key = branch_key(&tcc.xid, *branch, *side).ok();
            key.and_then(|key| self.banks.fence_status(&key))
        });
        let rows: Vec<Option<FenceStatus>> = rows.collect();
        let committed = rows
            .iter()
            .filter(|row| **row == Some(FenceStatus::Committed));
        let committed = committed.count();
        let tried = rows.contains(&Some(FenceStatus::Tried));

        match (committed, tcc.acknowledged_decision) {
            (2, Some(true) | None) if !tried => Ok("transactions committed"),
            (0, Some(false) | None) if !tried => Ok("transactions rolled back"),
            _ => Err(format!(
                "branch states {rows:?} are inconsistent with the acknowledged decision {:?}",
                tcc.acknowledged_decision
            )
            .into()),
        }
    }
}

/// Lists the first states of a saga with their statuses and those of their compensations.
fn describe_history(saga: &Saga, sagas: &Sagas) -> String {
    let machine = sagas.machine(saga.machine);
    let records = saga.records.iter().take(DESCRIBED_STATES_MAX);
    let states = records.map(|record| {
        let name = machine.map(|machine| record.name(machine));
        let compensation = saga.compensation_of(record);
        format!(
            "{} {}/{compensation:?}",
            name.unwrap_or_default(),
            record.status
        )
    });
    states.collect::<Vec<_>>().join(", ")
}
