use std::cell::{Cell, RefCell};
use std::rc::Weak;
use std::time::Duration;

use diwan_timer::{Key, Wheel};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::rpc::Upstream;

/// Timer entry that identifies a call.
struct Timeout {
    upstream: Weak<Upstream>,
    id: u32,
}

/// Timer wheel for a worker's call timeouts, with 1 ms ticks. A single task drives it.
pub(crate) struct Timers {
    start: Instant,
    wheel: RefCell<Wheel<Timeout>>,
    /// Tick at which the task next wakes up.
    next: Cell<u64>,
    earlier: Notify,
}

impl Timers {
    pub(crate) fn new() -> Self {
        Self {
            start: Instant::now(),
            wheel: RefCell::new(Wheel::new(0)),
            next: Cell::new(u64::MAX),
            earlier: Notify::new(),
        }
    }

    /// Calls [`Upstream::time_out`] at `deadline`.
    pub(crate) fn insert(&self, deadline: Instant, upstream: Weak<Upstream>, id: u32) -> Key {
        // Round up so that the timer never fires early.
        let at = (deadline - self.start).as_millis() as u64 + 1;
        let key = self.wheel.borrow_mut().insert(at, Timeout { upstream, id });
        if at < self.next.get() {
            self.next.set(at);
            self.earlier.notify_one();
        }
        key
    }

    pub(crate) fn cancel(&self, key: Key) {
        self.wheel.borrow_mut().cancel(key);
    }

    pub(crate) async fn run(&self) {
        loop {
            let next = self.wheel.borrow().next();
            self.next.set(next.unwrap_or(u64::MAX));
            match next {
                None => self.earlier.notified().await,
                Some(next) => {
                    let next = self.start + Duration::from_millis(next);
                    tokio::select! {
                        () = sleep_until(next) => {}
                        () = self.earlier.notified() => continue,
                    }
                }
            }
            let now = self.start.elapsed().as_millis() as u64;
            let mut due = Vec::new();
            self.wheel
                .borrow_mut()
                .advance(now, |timeout| due.push(timeout));
            for Timeout { upstream, id } in due {
                if let Some(upstream) = upstream.upgrade() {
                    upstream.time_out(id);
                }
            }
        }
    }
}
