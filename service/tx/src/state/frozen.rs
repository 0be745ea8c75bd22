//! A copy of the open transactions that can be scanned without the state lock.

use std::collections::HashSet;
use std::sync::Arc;

use diwan_storage_log::Table;
use diwan_wire_seata::GlobalStatus;

use super::coordinator::{Coordinator, Effect, LockView, branch_call, is_committing, saga_call};
use super::global::{CALL_IN_FLIGHT, Global};
use super::locks::parse_rows;

/// The open transactions at one point in time.
#[derive(Clone, Debug)]
pub struct FrozenTransactions {
    globals: Table<i64, Arc<Global>>,
}

impl Coordinator {
    /// Copies the open transactions at the cost of one pointer per 128 of them.
    pub fn freeze(&self) -> FrozenTransactions {
        FrozenTransactions {
            globals: self.globals.clone(),
        }
    }
}

impl FrozenTransactions {
    /// Returns the transaction with this ID.
    pub fn global(&self, id: i64) -> Option<&Global> {
        self.globals.get(&id).map(Arc::as_ref)
    }

    /// Iterates over the transactions in no particular order.
    pub fn globals(&self) -> impl Iterator<Item = &Global> {
        self.globals.iter().map(|(_, global)| &**global)
    }

    /// Iterates over the row locks in no particular order. A lock belongs to the first branch of
    /// its transaction that names the row.
    pub fn locks(&self) -> impl Iterator<Item = LockView> {
        self.globals().flat_map(|global| {
            let mut seen = HashSet::new();
            let branch_rows = global
                .branches
                .iter()
                .flat_map(|branch| parse_rows(&branch.lock_key).map(move |row| (branch, row)));
            let first_owners =
                branch_rows.filter(move |&(branch, row)| seen.insert((&*branch.resource, row)));
            first_owners.map(|(branch, (table, key))| LockView {
                resource: branch.resource.to_string(),
                row: format!("{table}:{key}"),
                transaction: global.id,
                branch: branch.id,
            })
        })
    }

    /// Returns the transactions that wait to retry a branch of a matching resource, in the order
    /// in which they are due.
    pub fn waiting_for_resource(&self, matches: impl Fn(&str) -> bool) -> Vec<i64> {
        let waiting = self.globals().filter(|global| {
            let mut branches = global.branches.iter();
            global.due_us > 0
                && global.status != GlobalStatus::Begin
                && (branches.any(|branch| matches(&branch.resource))
                    || global.is_saga() && matches(&global.saga_resource()))
        });
        let mut due: Vec<_> = waiting.map(|global| (global.due_us, global.id)).collect();
        due.sort_unstable();
        due.into_iter().map(|(_, id)| id).collect()
    }

    /// Returns the calls that are in flight. A new leader repeats them.
    pub fn outstanding_calls(&self) -> Vec<Effect> {
        let mut calls = Vec::new();
        for global in self.globals() {
            let commit = is_committing(global.status);
            if global.saga_call == CALL_IN_FLIGHT {
                calls.push(saga_call(global, commit));
            }
            let called = global
                .branches
                .iter()
                .filter(|branch| branch.call == CALL_IN_FLIGHT);
            calls.extend(called.map(|branch| branch_call(global, branch, commit)));
        }
        calls
    }
}
