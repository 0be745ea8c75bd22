//! Tracking of a connection's recent sends, to distinguish retries from intentional duplicates.
//!
//! If a client received its response in time and sends the same message again, it wants a second
//! copy. Otherwise the send may be a retry.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use foldhash::fast::RandomState;
use tokio::time::Instant;

/// Maximum number of sends remembered per connection.
const COUNT_MAX: usize = 4_096;
/// Response time below which no client times out and retries.
const IN_TIME: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct RecentSends {
    by_id: HashMap<[u8; 16], (Instant, bool), RandomState>,
    order: VecDeque<[u8; 16]>,
}

impl RecentSends {
    /// Records the start of a send. Returns whether it may be a retry.
    pub(super) fn begin(&mut self, id: [u8; 16], now: Instant) -> bool {
        let before = self.by_id.insert(id, (now, false));
        if before.is_none() {
            self.order.push_back(id);
        }
        if self.order.len() > COUNT_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.by_id.remove(&oldest);
        }
        before.is_none_or(|(began, was_in_time)| !was_in_time && now - began >= IN_TIME)
    }

    /// Records that a message is stored and its response is about to be sent.
    pub(super) fn end(&mut self, id: [u8; 16], now: Instant) {
        if let Some((began, was_in_time)) = self.by_id.get_mut(&id) {
            *was_in_time = now - *began < IN_TIME;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_was_answered_in_time_means_another_message() {
        let (mut sends, begin) = (RecentSends::default(), Instant::now());
        let id = [7; 16];
        assert!(sends.begin(id, begin), "of another connection, perhaps");
        assert!(
            !sends.begin(id, begin + IN_TIME / 2),
            "no client gives up so soon"
        );
        assert!(sends.begin(id, begin + IN_TIME * 2), "no answer came");
        sends.end(id, begin + IN_TIME * 2);
        assert!(!sends.begin(id, begin + IN_TIME * 9));
        for other in 0..COUNT_MAX as u128 {
            sends.begin(other.to_be_bytes(), begin);
        }
        assert!(sends.begin(id, begin) && sends.order.len() == COUNT_MAX);
    }
}
