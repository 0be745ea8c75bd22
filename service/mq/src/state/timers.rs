//! Timer processing: delivering delayed messages and triggering transaction checks.

use diwan_storage_service_host::Output;

use super::broker::Broker;
use super::clock::DualClockTime;

/// Maximum number of delayed messages, and of transaction checks, that one tick processes.
const TIMERS_PER_TICK_MAX: usize = 1_000;

impl Broker {
    /// Delivers the delayed messages that are due and triggers the transaction checks that are due.
    pub(super) fn process_due_timers(&mut self, now: DualClockTime, output: &mut Output<Self>) {
        let now_ms = now.wall_ms;
        for _ in 0..TIMERS_PER_TICK_MAX {
            let Some(&(due_ms, position)) = self.waiting.timed.first_key() else {
                break;
            };
            if due_ms > now_ms {
                break;
            }
            if let Some(waiter) = self.waiting.timed.remove(&(due_ms, position))
                && !self.is_topic_deleted(&waiter)
            {
                self.append_to_queue(&waiter, position, now_ms, output);
            }
        }

        for _ in 0..TIMERS_PER_TICK_MAX {
            let Some(&(check_ms, position)) = self.waiting.checks.first_key() else {
                break;
            };
            if check_ms > now.timeout_ms {
                break;
            }
            self.waiting.checks.remove(&(check_ms, position));
            self.start_check(position, now, output);
        }
    }
}
