//! Timer processing: delivering delayed messages and triggering transaction checks.

use diwan_service_host::Output;

use super::broker::Broker;
use super::clock::Moment;

/// Maximum number of delayed messages, and of transaction checks, that one tick processes.
const TICK_MAX: usize = 1_000;

impl Broker {
    /// Delivers the delayed messages that are due and triggers the transaction checks that are due.
    pub(super) fn tick(&mut self, now: Moment, output: &mut Output<Self>) {
        let now_ms = now.wall_ms;
        for _ in 0..TICK_MAX {
            let Some(&(due_ms, place)) = self.waiting.timed.first_key() else {
                break;
            };
            if due_ms > now_ms {
                break;
            }
            if let Some(waiter) = self.waiting.timed.remove(&(due_ms, place))
                && !self.has_lost_its_topic(&waiter)
            {
                self.deliver(&waiter, place, now_ms, output);
            }
        }

        for _ in 0..TICK_MAX {
            let Some(&(check_ms, place)) = self.waiting.checks.first_key() else {
                break;
            };
            if check_ms > now.timeout_ms {
                break;
            }
            self.waiting.checks.remove(&(check_ms, place));
            self.start_check(place, now, output);
        }
    }
}
