//! Invariants checked after all transfers have finished.

use diwan_app_tx::fence::FenceStatus;
use diwan_service_saga::engine::Status;
use diwan_sim_cluster::BoxError;

use crate::bank::Side;
use crate::requests::{branch_key, step_key};
use crate::simulation::{Simulation, Transfer, TransferMode};
use crate::tcc::TccProgress;

impl Simulation {
    /// Describes the unfinished sagas and transactions, for diagnostics.
    pub(crate) fn describe_unfinished(&self) -> String {
        let mut descriptions = Vec::new();
        if let Some(sagas) = self.sagas.leader_state() {
            let sagas = sagas.lock();
            let unfinished = sagas.iter();
            let unfinished = unfinished.filter(|saga| saga.is_running || saga.recovery.is_some());
            descriptions.extend(unfinished.map(|saga| {
                format!(
                    "saga {} is {:?}/{:?}, recovered by {:?}",
                    saga.id, saga.status, saga.compensation, saga.recovery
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
        let fence_status = |(side, account): (Side, usize)| {
            let key = step_key(&transfer.id, side, account).ok();
            key.and_then(|key| self.banks.fence_status(&key))
        };

        // A step that was executed and not compensated has the fence status `Tried`.
        let is_credited = fence_status((Side::Credit, transfer.to)) == Some(FenceStatus::Tried);
        let payers = transfer.payers(machine).into_iter();
        let debited = payers.filter(|payer| fence_status(*payer) == Some(FenceStatus::Tried));
        let debited = debited.count();
        let is_fully_applied = debited == transfer.payers(machine).len() && is_credited;
        let is_not_applied = debited == 0 && !is_credited;

        let Some(sagas) = self.sagas.leader_state() else {
            return Err("the saga group has no leader".into());
        };
        let sagas = sagas.lock();
        let Some(saga) = sagas.get(&transfer.id) else {
            return Err("saga not found".into());
        };

        match (saga.status, saga.compensation) {
            (Status::Succeeded, None) if is_fully_applied => Ok("sagas done"),
            (_, Some(Status::Succeeded)) if is_not_applied => Ok("sagas undone"),
            (Status::Failed, None) if is_not_applied => Ok("sagas failed with nothing done"),
            (status, compensation) => {
                let machine = sagas.machine(saga.machine);
                let states = saga.records.iter().map(|record| {
                    let name = machine.map(|machine| record.name(machine));
                    let compensation = saga.compensation_of(record);
                    format!(
                        "{} {}/{compensation:?}",
                        name.unwrap_or_default(),
                        record.status
                    )
                });
                let states: Vec<String> = states.collect();
                Err(format!(
                    "saga status {status:?}/{compensation:?} does not match the banks: \
                     {debited} accounts debited, payee credited: {is_credited}; {}",
                    states.join(", ")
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
