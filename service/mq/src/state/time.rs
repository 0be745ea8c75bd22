//! Timer processing: delivering delayed messages and triggering transaction checks.

use diwan_service_host::Output;

use super::broker::{Broker, Waiter};
use super::clock::Moment;
use super::command::Event;

/// Maximum number of delayed messages, and of transaction checks, that one tick processes.
const TICK_MAX: usize = 1_000;
/// Topic that receives half messages that are still undecided after the last transaction check.
const UNDECIDED_TOPIC: &str = "TRANS_CHECK_MAX_TIME_TOPIC";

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
            let waiting = &mut self.waiting;
            if let Some(waiter) = waiting.timed.remove(&(due_ms, place)) {
                self.deliver(&waiter, place, now_ms, output);
            }
        }
        let checks = self.head.checks;
        for _ in 0..TICK_MAX {
            let Some(&(check_ms, place)) = self.waiting.checks.first_key() else {
                break;
            };
            if check_ms > now.timeout_ms {
                break;
            }
            let waiting = &mut self.waiting;
            waiting.checks.remove(&(check_ms, place));
            let Some(half) = waiting.halves.get_mut(&place) else {
                continue;
            };
            if half.checks < checks.count_max {
                half.checks += 1;
                half.check_ms = now.timeout_ms + checks.every_ms;
                waiting.checks.insert((half.check_ms, place), ());
                output.event(Event::Check(place));
            } else if let Some(half) = waiting.halves.remove(&place) {
                let waiter = Waiter {
                    topic: UNDECIDED_TOPIC.into(),
                    queue: 0,
                    ..half.waiter
                };
                self.deliver(&waiter, place, now_ms, output);
            }
        }
    }
}
