//! Keeps the size of the log proportional to the retained messages.
//!
//! A node can truncate its log only at one of its own snapshots, so each node measures its log and
//! requests a new start. The leader then copies the retained messages before that start.

mod copy;
mod plan;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{EntryLog, Messages, disk_retention};
use crate::state::{Broker, Command};
use plan::{Disk, Span, Step};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The minimum interval between two measurements of a log that is within its bound.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);
/// A measurement scans the index. The pause after it is this many times as long as the scan.
const PAUSE_PER_SCAN: u32 = 50;
/// The interval at which a failed step is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The result of the last measurement of this node's log.
#[derive(Debug, Default)]
pub(super) struct Usage {
    log_bytes: AtomicU64,
    retained_bytes: AtomicU64,
}

impl Messages {
    /// Returns the disk space of this node's log entries, and the part that retained messages use.
    pub fn disk_usage(&self) -> (u64, u64) {
        let usage = &self.0.usage;
        (
            usage.log_bytes.load(Relaxed),
            usage.retained_bytes.load(Relaxed),
        )
    }

    fn disk(&self) -> Disk {
        let settings = self.settings();
        Disk {
            // All logs of the queue share the same segments.
            segment_bytes: settings.segment_bytes / self.all().len() as u64,
            free_bytes: disk_retention::room(&settings.disk.0).map_or(u64::MAX, |(free, _)| free),
            is_short: self.0.is_short_of_room.load(Relaxed),
        }
    }

    /// Requests compaction when this node's log needs it, and truncates the log afterwards.
    pub(super) async fn watch_log_size(self) {
        let mut truncated = None::<(u64, Instant)>;
        let mut measured = None;
        loop {
            sleep(POLL_INTERVAL).await;
            let (is_enabled, newest, compaction) = {
                let state = self.state().lock();
                (state.has_version_4(), state.newest(), state.compaction())
            };
            let points = (self.0.log.truncation_points)().await;
            if !is_enabled || points.is_empty() {
                continue;
            }
            let released = compaction.released;
            if points.get(1).is_some_and(|point| *point < released) {
                // A whole span is released but still on disk. Request a snapshot, after which the
                // log is truncated. Repeat the request later, because a backup that is reading the
                // log prevents the truncation.
                if truncated
                    .is_none_or(|(at, when)| at != released || when.elapsed() > RETRY_INTERVAL)
                {
                    truncated = Some((released, Instant::now()));
                    (self.0.log.shorten)();
                }
                continue;
            }
            let inputs = Some((newest, points.clone(), self.disk().is_short));
            // A measurement scans the whole index. Skip it while a round is in progress, or if
            // nothing has changed since the last one.
            if compaction.requested > released || measured == inputs {
                continue;
            }
            measured = inputs;
            let pause = self.take_step(points).await;
            sleep(pause).await;
        }
    }

    /// Measures the log and starts the next compaction step. Returns the delay before the next
    /// measurement.
    async fn take_step(&self, points: Vec<u64>) -> Duration {
        let (log, started) = (self.0.log.clone(), Instant::now());
        let Ok(spans) = self.scan(move |state| measure(state, &log, &points)).await else {
            return RETRY_INTERVAL;
        };
        let idle = MEASURE_INTERVAL.max(started.elapsed() * PAUSE_PER_SCAN);
        let usage = &self.0.usage;
        let sum = |of: fn(&Span) -> u64| spans.iter().map(of).sum();
        usage.log_bytes.store(sum(|span| span.bytes), Relaxed);
        usage
            .retained_bytes
            .store(sum(|span| span.retained_bytes), Relaxed);
        match plan::next_step(&spans, self.disk()) {
            Step::Wait => idle,
            Step::Snapshot => {
                (self.0.log.shorten)();
                idle
            }
            Step::Compact(before) => {
                if let Err(error) = self.change(Command::Compact { before }).await {
                    tracing::debug!(%error, "cannot request compaction of the queue's log");
                }
                // Wait until this node has applied the request, so that the next iteration sees
                // the round in progress and does not request it again.
                self.read().await;
                Duration::ZERO
            }
            Step::NoSpace(needed_bytes) => {
                tracing::warn!(
                    needed_bytes,
                    "cannot compact the queue's log: not enough free disk space to copy the retained messages"
                );
                idle.max(RETRY_INTERVAL)
            }
        }
    }
}

/// Divides the log at its truncation points, and attributes each retained message to its span.
fn measure(state: &Broker, log: &EntryLog, points: &[u64]) -> Vec<Span> {
    let lasts = points.iter().skip(1).copied().chain([state.newest()]);
    let span = |(after, last): (&u64, u64)| Span {
        last,
        bytes: (log.disk_bytes)(after + 1..last + 1),
        retained_bytes: 0,
    };
    let mut spans: Vec<Span> = points.iter().zip(lasts).map(span).collect();
    let mut estimated = 0;
    state.for_each_retained(|message| {
        let index = message.location.index;
        let mut bytes = u64::from(message.bytes);
        // A message from before log version 4 has no recorded size. Its entry is an upper bound.
        if bytes == 0 && std::mem::replace(&mut estimated, index) != index {
            bytes = (log.disk_bytes)(index..index + 1);
        }
        if let Some(span) = spans.iter_mut().find(|span| index <= span.last) {
            span.retained_bytes = (span.retained_bytes + bytes).min(span.bytes);
        }
    });
    spans
}
