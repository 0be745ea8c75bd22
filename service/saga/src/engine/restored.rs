//! The deadlines of the sagas that were live in a backup.
//!
//! Such a saga may have received its signal, and paid, after the backup was taken. Its deadline
//! would then refund that payment, so it waits for an operator instead. A state that settles a
//! payment needs no such care, because its deadline decides nothing.

use super::command::SagaKey;
use super::exception::{Code, Exception};
use super::saga::WaitState;
use super::sagas::Sagas;
use super::signals::OpenWait;

/// The time by which a deadline is postponed: ten years.
const HOLD_MS: u64 = 3_650 * 86_400_000;

const HOLD_REASON: &str = "the deadline has passed, but a signal may have been lost when the \
    cluster was restored: send the signal again, or compensate the saga if its participants show \
    no later step";

impl Sagas {
    /// Records that entries of the log may have been lost.
    pub(super) fn mark_restored(&mut self) {
        if self.shared.pays_once() {
            let live = self.refs_in_slots(0..usize::MAX).into_iter().flatten();
            self.restored_until_ms = live.map(|saga| saga.headline().started_ms).max();
        }
    }

    /// Postpones the deadlines of a restored saga that moves money, if one of them is due.
    pub(super) fn hold_if_restored(&mut self, key: SagaKey) {
        let Some(until_ms) = self.restored_until_ms else {
            return;
        };
        let root_key = self.slots.root_of(key);
        let Some(root) = self
            .saga(root_key)
            .filter(|root| root.started_ms <= until_ms)
        else {
            return;
        };

        let now_ms = self.shared.now_ms;
        let mut waits = self.open_waits(root);
        waits.retain(|wait| !self.is_settling(wait));
        let is_due = |wait: &OpenWait| wait.deadline_ms.min(root.deadline_ms) <= now_ms;
        if !waits.iter().any(is_due) || !self.can_move_money(&root.tenant, root.machine) {
            return;
        }

        let held_until_ms = now_ms + HOLD_MS;
        for wait in waits {
            let pending = self.saga_mut(wait.saga).map(|saga| &mut saga.pending);
            for pending in pending.into_iter().flatten() {
                if pending.record == wait.record {
                    pending.waits = WaitState::Signal(held_until_ms);
                }
            }
        }
        if let Some(root) = self.saga_mut(root_key) {
            root.deadline_ms = held_until_ms;
            root.is_held = true;
            root.exception = Some(Exception::from_engine(Code::Timeout, HOLD_REASON).into());
        }
    }
}
