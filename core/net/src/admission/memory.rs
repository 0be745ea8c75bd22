//! A memory budget for requests in flight.
//!
//! A large request reserves its whole charge before its body is read. Reserving as the bytes arrive
//! would let many half-received requests wait for each other. In return, a request that holds a
//! reservation must keep arriving: see [`receive_deadline`]. A small request reserves its charge
//! when it is complete, so that stalled senders cannot hold the share of the small requests.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::count_for_log;

/// A request is charged this multiple of its size, for the copies made while it is handled.
const CHARGE_FACTOR: usize = 4;
/// Requests up to this size may use the last quarter of the budget. Heartbeats, queries and
/// registrations therefore continue while large requests have to wait.
pub(super) const SMALL_REQUEST_BYTES: usize = 16 << 10;
/// A connection or stream may buffer this much for free, so that the budget never delays the
/// arrival of a small message.
pub(crate) const UNCHARGED_BYTES: usize = 4 << 10;
/// Maximum number of waiting HTTP and gRPC requests. Each can pin an HTTP/2 flow-control window.
const WAITERS_MAX: usize = 64;
/// Maximum time that a request waits for memory.
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Waiters poll at this interval, so that releasing a reservation needs no lock.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum pause of a sender whose request holds a reservation.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum average rate of a sender whose request holds a reservation.
const BYTES_PER_SECOND_MIN: usize = 64 << 10;

/// Returns the time by which more bytes of a request must arrive.
pub(super) fn receive_deadline(started: Instant, last_read: Instant, received: usize) -> Instant {
    let earned = Duration::from_secs((received / BYTES_PER_SECOND_MIN) as u64);
    last_read.max(started).min(started + earned) + STALL_TIMEOUT
}

/// A request was rejected because other requests use the memory budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "server busy: requests in flight have used up the memory budget of {limit} bytes \
     (limits.request_memory_bytes_max). The request was not executed; retry later"
)]
pub struct MemoryExhausted {
    /// Size of the budget in bytes.
    pub limit: usize,
}

/// Limits the memory that requests in flight use together.
#[derive(Debug)]
pub struct MemoryBudget {
    name: &'static str,
    limit: AtomicUsize,
    used: AtomicUsize,
    waiters: AtomicUsize,
    exhausted: AtomicU64,
    too_large: AtomicU64,
    too_slow: AtomicU64,
}

/// A request's share of a [`MemoryBudget`], released on drop.
#[derive(Debug)]
pub struct Reservation {
    budget: &'static MemoryBudget,
    charge: usize,
}

/// Counts a request as waiting until it is dropped, which cancellation also does.
struct Waiter(&'static MemoryBudget);

impl MemoryBudget {
    /// Creates an unlimited budget. `name` appears in logs and metrics.
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            limit: AtomicUsize::new(usize::MAX),
            used: AtomicUsize::new(0),
            waiters: AtomicUsize::new(0),
            exhausted: AtomicU64::new(0),
            too_large: AtomicU64::new(0),
            too_slow: AtomicU64::new(0),
        }
    }

    /// Returns the name of the budget.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Sets the size of the budget.
    pub fn set_limit(&self, bytes: usize) {
        self.limit.store(bytes, Relaxed);
    }

    /// Returns the size of the budget in bytes.
    pub fn limit(&self) -> usize {
        self.limit.load(Relaxed)
    }

    /// Returns the number of reserved bytes.
    pub fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// Returns the number of rejected requests by reason.
    pub fn rejected(&self) -> [(&'static str, u64); 3] {
        [
            ("memory", self.exhausted.load(Relaxed)),
            ("too_large", self.too_large.load(Relaxed)),
            ("too_slow", self.too_slow.load(Relaxed)),
        ]
    }

    /// Counts a request that exceeded a limit on its size or on its number of elements.
    pub fn count_too_large(&self) {
        self.too_large.fetch_add(1, Relaxed);
    }

    pub(super) fn count_too_slow(&self) {
        self.too_slow.fetch_add(1, Relaxed);
    }

    /// Counts a rejection. Returns the number of all rejections if this one should be logged.
    pub(super) fn count_rejection(&self) -> Option<u64> {
        count_for_log(&self.exhausted)
    }

    pub(super) fn count_exhausted(&self) -> MemoryExhausted {
        let error = MemoryExhausted {
            limit: self.limit(),
        };
        if let Some(rejected) = self.count_rejection() {
            tracing::warn!(budget = self.name, rejected, "{error}");
        }
        error
    }

    pub(super) fn empty_reservation(&'static self) -> Reservation {
        Reservation {
            budget: self,
            charge: 0,
        }
    }

    /// The charge is capped so that every request within its route's limit fits into the budget.
    fn charge_for(&self, request_bytes: usize) -> usize {
        request_bytes
            .saturating_mul(CHARGE_FACTOR)
            .min(self.limit() / 2)
    }

    /// Reserves memory for a request of `request_bytes` without waiting.
    /// # Errors
    /// The budget is used up.
    pub fn try_reserve(
        &'static self,
        request_bytes: usize,
    ) -> Result<Reservation, MemoryExhausted> {
        let mut reservation = self.empty_reservation();
        reservation.try_grow(request_bytes)?;
        Ok(reservation)
    }

    /// Reserves memory for a request of `request_bytes`, and waits up to 5 s for it.
    /// # Errors
    /// The budget is still used up after that time, or too many requests are waiting.
    pub async fn reserve(
        &'static self,
        request_bytes: usize,
    ) -> Result<Reservation, MemoryExhausted> {
        let mut reservation = self.empty_reservation();
        if reservation.cover_request(request_bytes) {
            return Ok(reservation);
        }

        let _waiter = Waiter(self);
        if self.waiters.fetch_add(1, Relaxed) < WAITERS_MAX {
            let deadline = Instant::now() + WAIT_TIMEOUT;
            while Instant::now() < deadline {
                sleep(RETRY_INTERVAL).await;
                if reservation.cover_request(request_bytes) {
                    return Ok(reservation);
                }
            }
        }

        Err(self.count_exhausted())
    }

    /// Reserves memory regardless of the limit, for a request that was admitted before.
    pub(crate) fn reserve_admitted(&'static self, request_bytes: usize) -> Reservation {
        let mut reservation = self.empty_reservation();
        reservation.raise_charge(self.charge_for(request_bytes), usize::MAX);
        reservation
    }
}

impl Reservation {
    /// Extends the reservation to a request of `request_bytes` in total, without waiting.
    /// # Errors
    /// The budget is used up. The reservation keeps its size.
    pub fn try_grow(&mut self, request_bytes: usize) -> Result<(), MemoryExhausted> {
        if self.cover_request(request_bytes) {
            Ok(())
        } else {
            Err(self.budget.count_exhausted())
        }
    }

    pub(super) fn cover_request(&mut self, request_bytes: usize) -> bool {
        let limit = self.budget.limit();
        let ceiling = if request_bytes <= SMALL_REQUEST_BYTES {
            limit
        } else {
            limit - limit / 4
        };
        self.raise_charge(self.budget.charge_for(request_bytes), ceiling)
    }

    /// Covers bytes that have been received already and are only being buffered.
    pub(super) fn cover_buffer(&mut self, bytes: usize) -> bool {
        self.raise_charge(bytes, self.budget.limit())
    }

    /// Covers the received part of a small request. The last eighth of the budget is left to
    /// complete requests.
    pub(super) fn cover_part(&mut self, bytes: usize) -> Result<(), MemoryExhausted> {
        let limit = self.budget.limit();
        if bytes <= UNCHARGED_BYTES || self.raise_charge(bytes, limit - limit / 8) {
            Ok(())
        } else {
            Err(self.budget.count_exhausted())
        }
    }

    pub(super) fn raise_charge(&mut self, charge: usize, ceiling: usize) -> bool {
        if charge <= self.charge {
            return true;
        }

        let increase = charge - self.charge;
        let mut used = self.budget.used();
        loop {
            let Some(total) = used.checked_add(increase).filter(|total| *total <= ceiling) else {
                return false;
            };
            let counter = &self.budget.used;
            match counter.compare_exchange_weak(used, total, Relaxed, Relaxed) {
                Ok(_) => break,
                Err(current) => used = current,
            }
        }

        self.charge = charge;
        true
    }

    pub(super) fn lower_charge(&mut self, charge: usize) {
        let decrease = self.charge.saturating_sub(charge);
        self.charge -= decrease;
        self.budget.used.fetch_sub(decrease, Relaxed);
    }

    pub(super) fn release(&mut self) {
        if self.charge > 0 {
            let charge = std::mem::take(&mut self.charge);
            self.budget.used.fetch_sub(charge, Relaxed);
        }
    }

    pub(super) fn budget(&self) -> &'static MemoryBudget {
        self.budget
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release();
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.0.waiters.fetch_sub(1, Relaxed);
    }
}
