use std::cell::{Cell, RefCell};
use std::rc::Weak;
use std::time::Duration;

use diwan_core_timer::{TimerKey, Wheel};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::rpc::Upstream;

/// Timer entry that identifies a call.
struct CallTimeout {
    upstream: Weak<Upstream>,
    id: u32,
}

/// Timer wheel for a worker's call timeouts, with 1 ms ticks. A single task drives it.
pub(crate) struct Timers {
    start: Instant,
    wheel: RefCell<Wheel<CallTimeout>>,
    /// Tick at which the task next wakes up.
    next: Cell<u64>,
    earlier_deadline: Notify,
}

impl Timers {
    pub(crate) fn new() -> Self {
        Self {
            start: Instant::now(),
            wheel: RefCell::new(Wheel::new(0)),
            next: Cell::new(u64::MAX),
            earlier_deadline: Notify::new(),
        }
    }

    /// Calls [`Upstream::time_out`] at `deadline`.
    pub(crate) fn insert(&self, deadline: Instant, upstream: Weak<Upstream>, id: u32) -> TimerKey {
        // Round up so that the timer never fires early.
        let deadline_tick = (deadline - self.start).as_millis() as u64 + 1;
        let key = self
            .wheel
            .borrow_mut()
            .insert(deadline_tick, CallTimeout { upstream, id });
        if deadline_tick < self.next.get() {
            self.next.set(deadline_tick);
            self.earlier_deadline.notify_one();
        }
        key
    }

    pub(crate) fn cancel(&self, key: TimerKey) {
        self.wheel.borrow_mut().cancel(key);
    }

    pub(crate) async fn run(&self) {
        loop {
            let next = self.wheel.borrow().next_wakeup();
            self.next.set(next.unwrap_or(u64::MAX));

            match next {
                None => self.earlier_deadline.notified().await,
                Some(next) => {
                    let next = self.start + Duration::from_millis(next);
                    tokio::select! {
                        () = sleep_until(next) => {}
                        () = self.earlier_deadline.notified() => continue,
                    }
                }
            }

            let now = self.start.elapsed().as_millis() as u64;
            let mut expired = Vec::new();
            self.wheel
                .borrow_mut()
                .advance(now, |timeout| expired.push(timeout));

            for CallTimeout { upstream, id } in expired {
                if let Some(upstream) = upstream.upgrade() {
                    upstream.time_out(id);
                }
            }
        }
    }
}
