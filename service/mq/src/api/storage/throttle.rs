//! Slows the producers down while sealing is behind. The log, the index in memory and the time of a
//! restart would otherwise grow for as long as the load lasts.
//!
//! When the node starts to write a segment, sends may still fill the backlog up to its limit. Beyond
//! that, they get half as many bytes as the node seals. A long backlog, such as the log of an older
//! release, therefore shrinks while sends continue.
//!
//! Sends wait in one line for each topic and thread, and the lines take turns. A connection stays
//! on its thread, so its sends to a topic keep their order.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::thread::{self, ThreadId};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::state::Name;

/// The backlog up to which sends do not wait, in segments.
const BACKLOG_SEGMENTS: u64 = 2;
/// A lower limit would delay sends only because the size of the log is measured periodically.
const BACKLOG_BYTES_MIN: u64 = 32 << 20;
/// Time without progress of sealing after which sends no longer wait. It is shorter than the
/// clients' 3 s timeout.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which a send that is still behind others is rejected, so that its producer gets a
/// response before its own timeout. A stall that began earlier has released the send by then.
const LINE_TIMEOUT: Duration = Duration::from_millis(2_250);
/// The size of the sends that a line passes in one turn. With one send per turn, a flood of large
/// messages would starve a topic with many small ones.
const TURN_BYTES: u64 = 64 << 10;
/// Waiting sends are woken each time the allowance has grown by this much.
const WAKE_STEP_BYTES: u64 = 256 << 10;

/// Positions in the sequence of all bytes that producers have sent to this node.
#[derive(Default)]
struct Allowance {
    requested: u64,
    /// A send may proceed if it starts before this position.
    allowed: u64,
    /// The time at which the limit ends, if there is one.
    expires: Option<Instant>,
}

impl Allowance {
    /// Returns the position of a new send.
    fn request(&mut self, bytes: u64) -> u64 {
        self.requested += bytes;
        self.requested - bytes
    }

    /// Counts a new send if it need not wait.
    fn request_if_allowed(&mut self, bytes: u64, now: Instant) -> bool {
        let is_allowed = self.blocked_until(self.requested, now).is_none();
        if is_allowed {
            self.request(bytes);
        }
        is_allowed
    }

    /// Returns the latest time until which the send at `position` waits, unless it may proceed.
    fn blocked_until(&self, position: u64, now: Instant) -> Option<Instant> {
        self.expires
            .filter(|expires| position >= self.allowed && now < *expires)
    }

    fn start_segment(&mut self, backlog_bytes: u64, segment_bytes: u64, now: Instant) {
        let limit = (BACKLOG_SEGMENTS * segment_bytes).max(BACKLOG_BYTES_MIN);

        self.renew(now);
        self.allowed = self.allowed.min(self.requested) + limit.saturating_sub(backlog_bytes);
    }

    fn record_sealed(&mut self, bytes: u64, now: Instant) {
        self.renew(now);
        self.allowed += bytes / 2;
    }

    fn renew(&mut self, now: Instant) {
        // Without a limit, every earlier send has been admitted.
        if self.expires.is_none_or(|expires| expires <= now) {
            self.allowed = self.allowed.max(self.requested);
        }
        self.expires = Some(now + STALL_TIMEOUT);
    }
}

/// The send that holds this fair lock is the first in its line. The value is the number of bytes
/// that remain of the line's turn.
type Line = tokio::sync::Mutex<u64>;

#[derive(Debug, thiserror::Error)]
#[error(
    "the node receives messages faster than it writes its segment files; the message was not stored"
)]
pub(in crate::api) struct SealingBehindError;

/// Limits the sends that one log accepts through this node.
#[derive(Default)]
pub(in crate::api) struct SendThrottle {
    allowance: Mutex<Allowance>,
    allowance_changed: Notify,
    lines: Mutex<HashMap<(ThreadId, Name), Weak<Line>>>,
    delayed_sends: AtomicU64,
    rejected_sends: AtomicU64,
}

impl SendThrottle {
    /// Waits until a send of `bytes` may be appended to the log. It has arrived at `now`.
    pub(in crate::api) async fn admit(
        &self,
        topic: &Name,
        bytes: u64,
        now: Instant,
    ) -> Result<(), SealingBehindError> {
        let Some(line) = self.admit_or_join_line(topic, bytes, now) else {
            return Ok(());
        };

        self.delayed_sends.fetch_add(1, Relaxed);
        Box::pin(self.wait_in_line(&line, bytes, now + LINE_TIMEOUT)).await
    }

    /// Returns the line in which the send must wait, if any.
    fn admit_or_join_line(&self, topic: &Name, bytes: u64, now: Instant) -> Option<Arc<Line>> {
        let mut lines = self.lines.lock();
        lines.retain(|_, line| line.strong_count() > 0);

        // Sends that the end of the limit has released may not have continued yet.
        if lines.is_empty() && self.allowance.lock().request_if_allowed(bytes, now) {
            return None;
        }

        let key = (thread::current().id(), topic.clone());
        let line = lines.get(&key).and_then(Weak::upgrade).unwrap_or_default();
        lines.insert(key, Arc::downgrade(&line));
        Some(line)
    }

    async fn wait_in_line(
        &self,
        line: &Line,
        bytes: u64,
        deadline: Instant,
    ) -> Result<(), SealingBehindError> {
        let first_place = timeout_at(deadline, line.lock()).await;
        let Ok(mut turn_bytes) = first_place else {
            self.rejected_sends.fetch_add(1, Relaxed);
            return Err(SealingBehindError);
        };

        let position = self.allowance.lock().request(bytes);
        if *turn_bytes < bytes {
            self.wait_for_turn(position).await;
            *turn_bytes = TURN_BYTES;
        }

        *turn_bytes = turn_bytes.saturating_sub(bytes);
        Ok(())
    }

    async fn wait_for_turn(&self, position: u64) {
        loop {
            let changed = self.allowance_changed.notified();
            let now = Instant::now();
            let Some(deadline) = self.allowance.lock().blocked_until(position, now) else {
                return;
            };

            let _ = timeout_at(deadline, changed).await;
        }
    }

    /// Starts the limit. `backlog_bytes` is the size of the entries that are in no file yet,
    /// including those of the segment that is about to be written.
    pub(super) fn start_segment(&self, backlog_bytes: u64, segment_bytes: u64) {
        self.allowance
            .lock()
            .start_segment(backlog_bytes, segment_bytes, Instant::now());
        self.allowance_changed.notify_waiters();
    }

    /// Records that `bytes` of the log have been copied to a segment file.
    pub(super) fn record_sealed(&self, bytes: u64) {
        let mut allowance = self.allowance.lock();
        let previous_step = allowance.allowed / WAKE_STEP_BYTES;
        allowance.record_sealed(bytes, Instant::now());

        if allowance.allowed / WAKE_STEP_BYTES != previous_step {
            drop(allowance);
            self.allowance_changed.notify_waiters();
        }
    }

    /// Ends the limit until the next segment.
    pub(super) fn lift(&self) {
        self.allowance.lock().expires = None;
        self.allowance_changed.notify_waiters();
    }

    pub(super) fn delayed_send_count(&self) -> u64 {
        self.delayed_sends.load(Relaxed)
    }

    pub(super) fn rejected_send_count(&self) -> u64 {
        self.rejected_sends.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    const SEGMENT_BYTES: u64 = 64 << 20;

    /// A log whose producers always have another send waiting.
    struct BusyLog {
        allowance: Allowance,
        send_bytes: u64,
        waiting_position: u64,
        backlog_bytes: u64,
    }

    impl BusyLog {
        fn admit_sends(&mut self, now: Instant) {
            while self
                .allowance
                .blocked_until(self.waiting_position, now)
                .is_none()
            {
                self.backlog_bytes += self.send_bytes;
                self.waiting_position = self.allowance.request(self.send_bytes);
            }
        }
    }

    #[test]
    fn any_backlog_shrinks_to_three_segments_while_sends_continue() {
        for seed in diwan_sim_cluster::seed_range(0..100) {
            let mut random = diwan_sim_cluster::Random::new(seed);
            let mut now = Instant::now();
            let mut log = BusyLog {
                allowance: Allowance::default(),
                send_bytes: (256 << 10) + random.below(4 << 20),
                waiting_position: 0,
                backlog_bytes: SEGMENT_BYTES + random.below(10 * SEGMENT_BYTES),
            };
            log.waiting_position = log.allowance.request(log.send_bytes);

            for segment in 0..30 {
                let first_position = log.waiting_position;
                let segment_bytes = log.backlog_bytes.min(SEGMENT_BYTES * 3 / 2);
                log.allowance
                    .start_segment(log.backlog_bytes, SEGMENT_BYTES, now);

                for _ in 0..16 {
                    now += Duration::from_millis(random.below(1_500));
                    log.allowance.record_sealed(segment_bytes / 16, now);
                    log.admit_sends(now);
                }

                let is_bounded = log.backlog_bytes <= 3 * SEGMENT_BYTES;
                assert!(is_bounded || segment < 15, "seed {seed}");
                assert!(log.waiting_position > first_position, "seed {seed}");

                // Otherwise the sends would wait for a seal that is not due.
                log.backlog_bytes -= segment_bytes;
                assert!(log.backlog_bytes >= SEGMENT_BYTES, "seed {seed}");
            }
        }
    }

    fn exhausted_throttle() -> SendThrottle {
        let throttle = SendThrottle::default();
        throttle.start_segment(10 * SEGMENT_BYTES, SEGMENT_BYTES);
        throttle
    }

    /// Returns whether the send is accepted.
    async fn admit(throttle: &SendThrottle, topic: &str, bytes: u64) -> bool {
        let topic = Name::from(topic);
        throttle.admit(&topic, bytes, Instant::now()).await.is_ok()
    }

    fn poll<F: Future>(future: &mut Pin<Box<F>>) -> Poll<F::Output> {
        future
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
    }

    #[tokio::test]
    async fn a_new_send_does_not_overtake_released_ones() {
        let throttle = exhausted_throttle();
        let mut sends = [(); 4].map(|()| Box::pin(admit(&throttle, "orders", 100)));
        assert!(poll(&mut sends[0]).is_pending());
        assert!(poll(&mut sends[1]).is_pending());

        throttle.lift();
        assert!(poll(&mut sends[2]).is_pending());
        assert!(poll(&mut sends[1]).is_pending());
        for send in &mut sends {
            assert_eq!(poll(send), Poll::Ready(true));
        }
        assert_eq!(throttle.delayed_send_count(), 3);
    }

    #[tokio::test]
    async fn small_sends_to_another_topic_wait_for_only_one_send_of_a_flood() {
        let throttle = exhausted_throttle();
        let mut flood = [(); 10].map(|()| Box::pin(admit(&throttle, "logs", WAKE_STEP_BYTES)));
        assert!(flood.iter_mut().all(|send| poll(send).is_pending()));
        let mut orders = [(); 11].map(|()| Box::pin(admit(&throttle, "orders", TURN_BYTES / 10)));
        assert!(orders.iter_mut().all(|send| poll(send).is_pending()));

        throttle.record_sealed(2 * WAKE_STEP_BYTES + 2);
        assert_eq!(poll(&mut flood[0]), Poll::Ready(true));
        assert!(poll(&mut flood[1]).is_pending());
        for order in &mut orders[..10] {
            assert_eq!(poll(order), Poll::Ready(true));
        }
        assert!(poll(&mut orders[10]).is_pending());
    }

    #[tokio::test]
    async fn a_send_that_stays_behind_others_is_rejected_and_uses_no_allowance() {
        let throttle = exhausted_throttle();
        let mut first = Box::pin(admit(&throttle, "orders", 100));
        assert!(poll(&mut first).is_pending());

        let topic = Name::from("orders");
        let second = throttle.admit(&topic, 100, Instant::now() - LINE_TIMEOUT);
        assert!(second.await.is_err());
        assert_eq!(throttle.rejected_send_count(), 1);
        assert_eq!(throttle.allowance.lock().requested, 100);
    }

    #[tokio::test]
    async fn a_waiting_send_is_counted_and_continues_when_sealing_advances_or_fails() {
        let releases: [fn(&SendThrottle); 2] = [
            |throttle| throttle.record_sealed(2 * WAKE_STEP_BYTES),
            SendThrottle::lift,
        ];

        for release in releases {
            let throttle = exhausted_throttle();
            let mut admission = Box::pin(admit(&throttle, "orders", 100));
            assert!(poll(&mut admission).is_pending());
            assert_eq!(throttle.delayed_send_count(), 1);

            release(&throttle);
            assert_eq!(poll(&mut admission), Poll::Ready(true));
        }
    }

    #[test]
    fn sends_do_not_wait_for_stalled_sealing() {
        let started = Instant::now();
        let stalled = started + STALL_TIMEOUT;
        let mut allowance = Allowance::default();
        allowance.start_segment(10 * SEGMENT_BYTES, SEGMENT_BYTES, started);

        let position = allowance.request(SEGMENT_BYTES);
        assert_eq!(allowance.blocked_until(position, started), Some(stalled));
        assert_eq!(allowance.blocked_until(position, stalled), None);

        // When sealing resumes, the sends of the stall are not charged to later ones.
        allowance.record_sealed(200, stalled);
        let [first, second] = [(); 2].map(|()| allowance.request(100));
        assert_eq!(allowance.blocked_until(first, stalled), None);
        assert!(allowance.blocked_until(second, stalled).is_some());
    }
}
