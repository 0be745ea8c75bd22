//! Seals the log, writes this node's segment files, and truncates the log afterwards.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::plan::LogExtent;
use super::{RETRY_INTERVAL, is_due, run_blocking};
use crate::api::MessageLog;
use crate::segment::LogEntry;
use crate::state::{Command, Segment};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval at which a step is repeated although its input has not changed.
const REPEAT_INTERVAL: Duration = Duration::from_secs(2);
/// A measurement visits every entry. The pause after it is this many times as long.
const PAUSE_PER_MEASUREMENT: u32 = 100;

/// The input and the time of the last measurement, and of the last request for a snapshot.
#[derive(Default)]
struct SealingProgress {
    measured: Option<(u64, Instant)>,
    snapshot: Option<(u64, Instant)>,
}

impl MessageLog {
    pub(in crate::api) async fn run_sealing(self) {
        let mut progress = SealingProgress::default();
        loop {
            let unwritten = self.state().lock().first_unwritten().copied();
            let pause = match unwritten {
                Some(segment) => tokio::select! {
                    pause = self.write_when_ready(segment) => pause,
                    never = self.measure_log_repeatedly() => match never {},
                },
                None => self.seal_or_snapshot_if_due(&mut progress).await,
            };
            sleep(pause).await;
        }
    }

    /// Keeps the reported size of the log current while a segment's write is slow or hangs.
    async fn measure_log_repeatedly(&self) -> Infallible {
        loop {
            sleep(REPEAT_INTERVAL).await;
            self.measure_log(&self.0.log.truncation_points().await);
        }
    }

    fn measure_log(&self, truncation_points: &[u64]) {
        let newest_index = self.state().lock().last_applied_index();
        let start = truncation_points.first().copied().unwrap_or(newest_index);
        let log_bytes = self.0.log.disk_bytes(start + 1..newest_index + 1);

        self.lock_usage().log_bytes = log_bytes;
    }

    /// Returns the size at which this log is sealed. All logs of the queue share the files of the
    /// write-ahead log.
    fn seal_bytes(&self) -> u64 {
        self.settings().segment_bytes / self.all_logs().len() as u64
    }

    /// Requests the next snapshot or seal if one is due. Returns the pause before the next step.
    async fn seal_or_snapshot_if_due(&self, progress: &mut SealingProgress) -> Duration {
        self.lock_usage().is_sealing_failing = false;

        let (is_enabled, sealed_index, newest_index) = {
            let state = self.state().lock();
            (
                state.seals_segments(),
                state.last_sealed_index(),
                state.last_applied_index(),
            )
        };
        if !is_due(&mut progress.measured, newest_index, REPEAT_INTERVAL) {
            return POLL_INTERVAL;
        }

        let repair_target = self.0.log.truncation_target().await;
        let truncation_points = self.0.log.truncation_points().await;
        let started = Instant::now();
        self.measure_log(&truncation_points);

        // A repeated seal changes nothing, but its entry lets an idle log take another snapshot.
        let repair_seal = repair_target.filter(|target| {
            *target > sealed_index || truncation_points.last() >= Some(&newest_index)
        });

        let (needs_snapshot, through) = {
            let log = LogExtent {
                points: &truncation_points,
                sealed: sealed_index,
                newest: newest_index,
                bytes: &|range| self.0.log.disk_bytes(range),
                segment_bytes: self.seal_bytes(),
                is_leader: self.is_leader(),
                is_low_on_disk: self.low_disk_status().0,
            };
            (
                log.needs_snapshot(),
                log.seal_through().or(repair_seal).filter(|_| is_enabled),
            )
        };
        // The more the measurement costs, the less often it is repeated.
        let pause =
            (started.elapsed() * PAUSE_PER_MEASUREMENT).clamp(POLL_INTERVAL, REPEAT_INTERVAL);

        // The request is repeated, because a backup prevents the truncation.
        if needs_snapshot && is_due(&mut progress.snapshot, sealed_index, REPEAT_INTERVAL) {
            self.0.log.shorten();
        }

        if let Some(through) = through {
            match self.submit(Command::Seal { through }).await {
                // The new segment can be written immediately.
                Ok(_) if self.catch_up().await => return Duration::ZERO,
                Ok(_) => {}
                Err(error) => tracing::debug!(%error, "cannot seal the queue's log"),
            }
        }

        pause
    }

    async fn write_when_ready(&self, segment: Segment) -> Duration {
        if !self.catch_up().await || self.0.log.durable_index().await < segment.last {
            return POLL_INTERVAL;
        }

        let mut result = self.write_segment(segment).await;
        // This node's entries may be corrupt or deleted, while another member has the file.
        let is_repairable = result
            .as_ref()
            .is_err_and(|error| error.kind() != io::ErrorKind::StorageFull);
        if is_repairable && self.0.log.download_attachment(segment.file_name()).await {
            result = self.write_segment(segment).await;
        }

        self.lock_usage().is_sealing_failing = result.is_err();
        if let Err(error) = result {
            self.0.throttle.lift();
            self.measure_log(&self.0.log.truncation_points().await);

            let segment = segment.last;
            tracing::warn!(%error, segment, "cannot write a segment of the queue; its messages stay in the log");
            return RETRY_INTERVAL;
        }
        Duration::ZERO
    }

    /// Writes the file of a segment. The node must have caught up with the leader: a new
    /// member lacks the entries of segments that later commands move to the tier or remove.
    async fn write_segment(&self, segment: Segment) -> io::Result<()> {
        let points = self.0.log.truncation_points().await;
        let state = self.frozen_state();
        let store = self.0.store.clone();
        let log = self.0.log.clone();
        let Some(runs) = state.unwritten_runs(segment.last).cloned() else {
            return Ok(());
        };

        // Sends do not wait for a retry, which may fail again.
        let is_retry = self.lock_usage().is_sealing_failing;
        let throttle = (!is_retry).then(|| self.0.throttle.clone());
        if let Some(throttle) = &throttle {
            let backlog_bytes = log.disk_bytes(segment.first..state.last_applied_index() + 1);
            throttle.start_segment(backlog_bytes, self.seal_bytes());
        }

        run_blocking(move || {
            // The log may start after the segment's first entry. That is harmless unless a retained
            // message is in the missing part.
            let first = segment
                .first
                .max(points.first().map_or(0, |start| start + 1));
            if !store.has_file(&segment) && state.needs_file(&segment, first) {
                return Err(io::Error::other(
                    "the file is missing, and the log starts after its first message",
                ));
            }

            // Entries that are not commands, such as changes of membership, are skipped.
            let entries = (first..=segment.last).filter_map(|index| {
                let entry = log.read(index).transpose()?;
                if let (Some(throttle), Ok((_, data))) = (&throttle, &entry) {
                    throttle.record_sealed(data.len() as u64);
                }

                // The log's time is in microseconds.
                Some(entry.map(|(time, data)| LogEntry {
                    index,
                    stored_ms: state.stored_ms(index, time.0 / 1_000),
                    data,
                }))
            });

            // The log is truncated meanwhile if the segment is tiered or a snapshot is installed.
            // The file could then lack messages, so this is checked after the last entry is read.
            let truncation_error = std::iter::once_with(|| {
                let is_truncated = first <= segment.last && log.disk_bytes(first..first + 1) == 0;
                is_truncated.then(|| Err(io::Error::other("the log was truncated")))
            });
            let entries = entries.chain(truncation_error.flatten());
            store.write_segment(&segment, (&runs, &state.retained_in(segment.last)), entries)
        })
        .await?;

        self.state().lock().mark_written(segment.last);
        Ok(())
    }
}
