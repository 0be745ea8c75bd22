//! Saga timers.
//!
//! Each saga has one timer, set to the earliest time at which anything may be due. The saga is
//! checked when the timer fires, so a call that gets a response needs no timer update.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::command::SagaKey;
use super::saga::Saga;
use super::sagas::Sagas;
use super::step::EngineContext;

/// Maximum number of timers that one [`super::Command::Tick`] fires. [`Sagas::due_ms`] shows
/// whether more are due.
const TIMERS_PER_TICK_MAX: usize = 10_000;

/// Time at which a saga must be checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Timer {
    pub at_ms: u64,
    pub saga: SagaKey,
}

/// Timers of all sagas, at most one each. A canceled timer is removed from the heap lazily.
#[derive(Debug, Default)]
pub(super) struct Timers {
    /// Heap of timers. The top entry is never a canceled one.
    heap: BinaryHeap<Reverse<ArmedTimer>>,
    /// Active timer of each slot.
    armed: Vec<Option<ArmedTimer>>,
    /// Number of active timers.
    count: usize,
    serial: u64,
}

/// A timer with a unique serial number, because a saga may get an identical timer twice.
type ArmedTimer = (Timer, u64);

/// Number of canceled timers that the heap may always hold without being compacted.
const CANCELED_TIMERS_MAX: usize = 64;

impl Timers {
    /// Returns the earliest timer.
    pub fn first(&self) -> Option<Timer> {
        self.heap.peek().map(|Reverse((timer, _))| *timer)
    }

    /// Adds the timer of a saga that has none.
    pub fn insert(&mut self, timer: Timer) {
        let slot = timer.saga.slot as usize;
        if self.armed.len() <= slot {
            self.armed.resize(slot + 1, None);
        }
        self.serial += 1;
        let armed = (timer, self.serial);
        if self.armed[slot].replace(armed).is_none() {
            self.count += 1;
        }
        self.heap.push(Reverse(armed));
    }

    fn remove(&mut self, timer: Timer) {
        let slot = timer.saga.slot as usize;
        let Some(armed) = self.armed.get_mut(slot) else {
            return;
        };
        if armed.take_if(|(armed, _)| *armed == timer).is_none() {
            return;
        }

        self.count -= 1;
        let armed = &self.armed;
        let is_active = |timer: &Reverse<ArmedTimer>| {
            let slot = timer.0.0.saga.slot as usize;
            armed[slot] == Some(timer.0)
        };

        // Compact only when canceled timers outnumber active ones, so the amortized cost is
        // constant.
        if self.heap.len() > 2 * self.count + CANCELED_TIMERS_MAX {
            self.heap.retain(is_active);
        }

        while self.heap.peek().is_some_and(|first| !is_active(first)) {
            self.heap.pop();
        }
    }

    fn pop_first(&mut self) -> Option<Timer> {
        let first = self.first()?;
        self.remove(first);
        Some(first)
    }
}

impl EngineContext {
    /// Ensures that the saga is checked at `at_ms` or earlier.
    pub fn arm_timer(&mut self, saga: &mut Saga, at_ms: u64) {
        if saga.armed_ms.is_some_and(|armed_ms| armed_ms <= at_ms) {
            return;
        }
        self.disarm_timer(saga);
        saga.armed_ms = Some(at_ms);
        let saga = saga.key;
        self.timers.insert(Timer { at_ms, saga });
    }

    pub fn disarm_timer(&mut self, saga: &mut Saga) {
        if let Some(at_ms) = saga.armed_ms.take() {
            let saga = saga.key;
            self.timers.remove(Timer { at_ms, saga });
        }
    }
}

impl Saga {
    /// Returns the earliest time at which the saga has something due.
    pub(super) fn due_ms(&self) -> Option<u64> {
        let pending = self
            .pending
            .iter()
            .filter_map(|pending| pending.waits.due_ms());
        let deadline = (self.parent.is_none() && !self.is_timed_out).then_some(self.deadline_ms);
        let recovery = self.recovery.as_ref().map(|recovery| recovery.due_ms);
        pending
            .chain(deadline)
            .chain(recovery.filter(|_| !self.is_running))
            .chain(self.leaves_ms)
            .chain(
                self.run
                    .forks
                    .iter()
                    .filter_map(|forked| forked.deadline_ms),
            )
            .min()
    }
}

impl Sagas {
    pub(super) fn tick(&mut self) {
        for _ in 0..TIMERS_PER_TICK_MAX {
            match self.shared.timers.first() {
                Some(timer) if timer.at_ms <= self.shared.now_ms => {}
                _ => return,
            }
            if let Some(timer) = self.shared.timers.pop_first() {
                self.handle_due_work(timer.saga);
            }
        }
    }

    /// Handles everything that is due for a saga and sets its next timer.
    fn handle_due_work(&mut self, key: SagaKey) {
        let now_ms = self.shared.now_ms;
        let is_held = self.holds_due_work(key);
        let Some(saga) = self.saga_mut(key) else {
            return;
        };

        saga.armed_ms = None;
        if is_held {
            return;
        }

        // Each step below may stop the saga or one of its children, so the work that it queues is
        // processed before the next. First, the calls and waits that are due.
        let due_calls: Vec<u32> = saga
            .pending
            .iter()
            .filter(|pending| pending.waits.due_ms().is_some_and(|at_ms| at_ms <= now_ms))
            .map(|pending| pending.number)
            .collect();
        for number in due_calls {
            self.with_step(key, |step| step.on_call_timer(number));
            self.process_queued_work();
        }

        // The timeout of a fork's join.
        self.with_step(key, |step| {
            let flow = step.on_join_timeout();
            step.run_until_blocked(flow);
        });
        self.process_queued_work();

        // The timeout of the whole saga.
        self.with_step(key, |step| {
            let saga = &*step.saga;
            if saga.parent.is_none() && !saga.is_timed_out && saga.deadline_ms <= now_ms {
                let flow = step.on_saga_timeout();
                step.run_until_blocked(flow);
            }
        });
        self.process_queued_work();

        // Automatic recovery.
        self.with_step_and_children(key, true, |step, child| {
            let recovery = step.saga.recovery.as_ref();
            if !step.saga.is_running && recovery.is_some_and(|recovery| recovery.due_ms <= now_ms) {
                step.recover(child);
            }
        });
        self.process_queued_work();

        // The end of the saga's retention in memory.
        let leaves_ms = self.saga(key).and_then(|saga| saga.leaves_ms);
        if leaves_ms.is_some_and(|leaves_ms| leaves_ms <= now_ms) {
            self.retire_saga(key);
        }

        self.with_step(key, |step| {
            if let Some(due_ms) = step.saga.due_ms() {
                step.shared.arm_timer(step.saga, due_ms);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use proptest::prelude::*;

    /// A test operation: set a timer, cancel a timer, or fire the earliest timer.
    #[derive(Clone, Debug)]
    enum TimerAction {
        Arm(u32, u64),
        Disarm(u32),
        Pop,
    }

    fn arbitrary_action() -> impl Strategy<Value = TimerAction> {
        prop_oneof![
            4 => (0..100_u32, 0..20_u64).prop_map(|(slot, at_ms)| TimerAction::Arm(slot, at_ms)),
            3 => (0..100_u32).prop_map(TimerAction::Disarm),
            1 => Just(TimerAction::Pop),
        ]
    }

    proptest! {
        #[test]
        fn they_come_up_as_those_of_a_sorted_set(acts in prop::collection::vec(arbitrary_action(), 0..2_000)) {
            let mut timers = Timers::default();
            let mut sorted = BTreeSet::new();
            for act in acts {
                let of = |slot: u32| sorted.iter().copied().find(|timer: &Timer| timer.saga.slot == slot);
                match act {
                    TimerAction::Arm(slot, at_ms) => {
                        if of(slot).is_none() {
                            let saga = SagaKey { slot, generation: 0 };
                            timers.insert(Timer { at_ms, saga });
                            sorted.insert(Timer { at_ms, saga });
                        }
                    }
                    TimerAction::Disarm(slot) => {
                        if let Some(timer) = of(slot) {
                            timers.remove(timer);
                            sorted.remove(&timer);
                        }
                    }
                    TimerAction::Pop => prop_assert_eq!(timers.pop_first(), sorted.pop_first()),
                }
                prop_assert_eq!(timers.first(), sorted.first().copied());
                prop_assert!(timers.heap.len() <= 2 * sorted.len() + CANCELED_TIMERS_MAX + 1);
            }
            let armed = timers.armed.iter().flatten();
            prop_assert_eq!(armed.map(|(timer, _)| *timer).collect::<BTreeSet<_>>(), sorted);
        }
    }
}
