//! Conversion of another node's monotonic time to this node's.
//!
//! The arrival time of a message does not tell how current it is: after a partition, TCP delivers
//! requests that timed out long ago.

use std::time::Duration;

use diwan_wire_registry::nodes::NodeStatus;

/// The relation between this node's monotonic clock and another node's, from the last round trip.
#[derive(Debug, Default)]
pub(super) struct PeerClock {
    /// Time at which the latest request was sent to the node.
    requested_at: Duration,
    sample: Option<ClockSample>,
}

/// When the clock of the incarnation `epoch` read `remote`, this node's read at least `local`.
#[derive(Debug)]
struct ClockSample {
    epoch: u64,
    local: Duration,
    remote: Duration,
}

impl PeerClock {
    /// Records that a request is sent to the node.
    pub(super) fn request_sent(&mut self, now: Duration) {
        self.requested_at = now;
    }

    /// Records the response to the latest request.
    pub(super) fn response_received(&mut self, status: &NodeStatus) {
        let reading = status.life.as_ref().zip(status.monotonic_ms);
        self.sample = reading.map(|(life, remote_ms)| ClockSample {
            epoch: life.epoch,
            local: self.requested_at,
            remote: Duration::from_millis(remote_ms),
        });
    }

    /// Returns the earliest local time at which the node can have written `status`. Returns `None`
    /// if that incarnation has not responded yet.
    pub(super) fn written_at(&self, status: &NodeStatus, now: Duration) -> Option<Duration> {
        let Some(remote_ms) = status.monotonic_ms else {
            // Earlier releases do not send their monotonic time.
            return Some(now);
        };
        let epoch = status.life.as_ref()?.epoch;
        let sample = self
            .sample
            .as_ref()
            .filter(|sample| sample.epoch == epoch)?;
        let sum = sample
            .local
            .saturating_add(Duration::from_millis(remote_ms));
        Some(sum.saturating_sub(sample.remote).min(now))
    }
}
