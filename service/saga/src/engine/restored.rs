//! The sagas that were live in a backup.
//!
//! After the backup was taken, such a saga may have paid or refunded. It can take the other path
//! now, because a call, a signal or a deadline may have another outcome. If it moves money, it
//! therefore continues only after an operator's command. One that is compensating has already
//! chosen its path, and that of a pending credit is chosen by the provider.

use serde::{Deserialize, Serialize};

use super::command::SagaKey;
use super::exception::{Code, Exception};
use super::parked::SagaRef;
use super::saga::Saga;
use super::sagas::Sagas;
use super::signals::{OpenWait, Position};
use crate::lang::Money;

const HOLD_REASON: &str = "the cluster was restored, and may have lost this saga's later steps: \
    check its participants, and follow \"Continue after a restore\" in the saga guide";

/// The latest restore of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Restore {
    /// The wall time of the restore, which identifies it.
    wall_ms: u64,
    /// The latest start time of the sagas that were live.
    started_until_ms: u64,
}

impl Sagas {
    /// Records that entries of the log may have been lost.
    pub(super) fn mark_restored(&mut self, wall_ms: u64) {
        if !self.shared.pays_once() {
            return;
        }

        let live = || self.refs_in_slots(0..usize::MAX).into_iter().flatten();
        let latest_start = live().map(|saga| saga.headline().started_ms).max();
        let is_undecided = |saga: &&Saga| {
            saga.parent.is_none()
                && saga.compensation.is_none()
                && (saga.is_running || saga.recovery.is_some())
                && self.can_move_money(&saga.tenant, saga.machine)
                && self.open_waits(saga).is_empty()
                && !self.is_querying_credit(saga)
        };
        let undecided = live().filter_map(SagaRef::active).filter(is_undecided);
        let keys: Vec<SagaKey> = undecided.map(|saga| saga.key).collect();

        self.restore = latest_start.map(|started_until_ms| Restore {
            wall_ms,
            started_until_ms,
        });
        // A saga that waits is held only when its signal or its deadline arrives.
        for key in keys {
            self.abandon_saga(key);
            self.with_step(key, |step| {
                step.cancel_recovery();
                step.saga.confirmed_restore_ms = Some(wall_ms);
            });
            self.hold(key);
        }
    }

    /// Returns whether a state learns the result of a credit.
    fn settles_credit(&self, (machine, state): Position) -> bool {
        let definition = &self.machines[machine.0 as usize];
        let payment = definition.settlements.settled_by(state);
        payment
            .is_some_and(|payment| definition.machine.state(payment).money == Some(Money::Credit))
    }

    fn is_querying_credit(&self, saga: &Saga) -> bool {
        let last = saga.records.last();
        last.is_some_and(|record| self.settles_credit((saga.machine, record.state)))
    }

    /// Returns whether a root saga may leave a `Wait` only after an operator's command.
    pub(super) fn needs_confirmation(&self, root: &Saga, wait: &OpenWait) -> bool {
        let is_unconfirmed = self.restore.is_some_and(|restore| {
            root.started_ms <= restore.started_until_ms
                && root.confirmed_restore_ms != Some(restore.wall_ms)
        });
        is_unconfirmed
            && !self.settles_credit(wait.position)
            && self.can_move_money(&root.tenant, root.machine)
    }

    pub(super) fn waits_unconfirmed(&self, root: SagaKey) -> bool {
        self.restore.is_some()
            && self.saga(root).is_some_and(|root| {
                let waits = self.open_waits(root);
                waits.iter().any(|wait| self.needs_confirmation(root, wait))
            })
    }

    /// Lists a root saga as stuck, with the reason.
    pub(super) fn hold(&mut self, root: SagaKey) {
        if let Some(root) = self.saga_mut(root) {
            root.is_held = true;
            root.exception = Some(Exception::from_engine(Code::Timeout, HOLD_REASON).into());
        }
    }

    /// Returns whether the work that is due in a saga must wait for an operator's command.
    pub(super) fn holds_due_work(&mut self, key: SagaKey) -> bool {
        if self.restore.is_none() {
            return false;
        }

        let now_ms = self.shared.now_ms;
        let due_ms = self.saga(key).and_then(Saga::due_ms);
        let root = self.slots.root_of(key);
        let is_stopped = self
            .saga(root)
            .is_some_and(|root| root.is_held && !root.is_running);
        let is_held = is_stopped
            || due_ms.is_some_and(|due_ms| due_ms <= now_ms) && self.waits_unconfirmed(root);
        if is_held {
            self.hold(root);
        }
        is_held
    }

    /// Lets a restored root saga take its signals and pass its deadlines. Returns false if it does
    /// not wait for that.
    pub(super) fn confirm_restored(&mut self, key: SagaKey) -> bool {
        if !self.waits_unconfirmed(key) {
            return false;
        }

        let restore_ms = self.restore.map(|restore| restore.wall_ms);
        if let Some(root) = self.saga_mut(key) {
            root.confirmed_restore_ms = restore_ms;
            if std::mem::take(&mut root.is_held) {
                root.exception = None;
            }
        }
        self.deliver_kept_signals(key);

        // The timers that have fired during the hold were not set again.
        let now_ms = self.shared.now_ms;
        let mut pending = vec![key];
        while let Some(key) = pending.pop() {
            self.with_step(key, |step| {
                step.shared.arm_timer(step.saga, now_ms);
                pending.extend(step.saga.records.iter().filter_map(|record| record.child));
            });
        }
        true
    }
}
