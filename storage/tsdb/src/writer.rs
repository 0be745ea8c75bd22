//! The thread that validates samples, adds them to the head and syncs the log.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, SyncSender};
use std::time::Instant;

use diwan_storage_spool::RecordWriter;
use diwan_wire_samples::{
    Batch, DropReason, Drops, Exemplar, RenamedSeries, STALE_MARKER, Sample, Series, key,
};
use foldhash::fast::RandomState;
use tokio::sync::oneshot;

use crate::deltas::accumulate_delta;
use crate::directory::wal_path;
use crate::head::{Head, SharedHead};
use crate::native_histograms::{find_all_parts, find_last_bucket};
use crate::store::{StoreState, WriterActivity};
use crate::wal::RecordBuilder;
use crate::{SampleTap, Selection, StoreError};

/// Maximum distance by which a sample may be ahead of the node's clock, in milliseconds.
pub const FUTURE_MS_MAX: i64 = 600_000;
/// Age at which a head becomes a block, in milliseconds.
pub(crate) const HEAD_AGE_MS_MAX: i64 = 2 * 3_600_000;
/// Size of the log at which a head becomes a block.
const WAL_BYTES_MAX: u64 = 256 << 20;
/// Size of the log above which a shutdown writes a block, so that the next start is quick.
const SHUTDOWN_WAL_BYTES: u64 = 8 << 20;
/// Time for which a new head remembers the last samples of the previous one, in milliseconds.
const CARRY_MS: i64 = 600_000;
/// Interval of retention checks and of retries after a disk error, in milliseconds.
const MAINTENANCE_INTERVAL_MS: u64 = 10_000;
/// Distance by which the time must go back to count as a correction of the clock, in milliseconds.
const CLOCK_CORRECTION_MS_MIN: i64 = 30_000;
/// Maximum number of appends that share one sync.
const GROUP_MAX: usize = 256;
/// Maximum distance by which a sample may precede the newest one of its series, in milliseconds.
const LATE_MS_MAX: i64 = 600_000;
const TOO_LATE_MESSAGE: &str =
    "out of order sample: the series has one that is more than 10 minutes newer";
const LATE_DELTA_MESSAGE: &str = "out of order sample: the series already has a later delta";
const CONFLICT_MESSAGE: &str = "out of order sample: the series has another value at the same time";

/// A message to the writer's thread.
#[expect(
    clippy::large_enum_variant,
    reason = "nearly every message is an append"
)]
pub(crate) enum WriterRequest {
    Append(AppendRequest),
    /// Starts a new head that has no memory of the selected series.
    Forget(Selection, SyncSender<io::Result<()>>),
    Stop,
}

pub(crate) struct AppendRequest {
    pub(crate) batch: Batch,
    pub(crate) now_ms: i64,
    pub(crate) reply: oneshot::Sender<Result<Drops, StoreError>>,
}

pub(crate) struct SampleWriter {
    pub(crate) shared: Arc<StoreState>,
    pub(crate) head: SharedHead,
    pub(crate) head_number: u64,
    pub(crate) wal: RecordWriter,
    pub(crate) tap: Option<SampleTap>,
    pub(crate) maintenance: SyncSender<i64>,
    pub(crate) maintained_ms: i64,
    /// The last sample of each series of the previous head that the current one does not have yet.
    pub(crate) carried_samples: HashMap<Arc<str>, Sample, RandomState>,
    /// A failed write or sync. The head then has samples that are not on disk, and a repeated
    /// request must not be acknowledged as their duplicate until the head has become a block.
    pub(crate) failure: Option<(u64, String)>,
    /// The time of the newest sample that an earlier process has stored. Only its sender knows
    /// whether a delta up to this time is a repetition.
    pub(crate) replayed_until_ms: i64,
}

/// The output of the appends that share one sync.
struct SyncGroup {
    record: RecordBuilder,
    /// The stored samples, if the store has a tap.
    accepted: Option<Batch>,
    stored: u64,
}

impl SampleWriter {
    /// Handles requests until it receives [`WriterRequest::Stop`].
    pub(crate) fn run(mut self, queue: &Receiver<WriterRequest>) {
        let mut is_stopping = false;
        while !is_stopping && let Ok(first) = queue.recv() {
            let mut appends = Vec::new();
            for request in [first].into_iter().chain(queue.try_iter().take(GROUP_MAX)) {
                match request {
                    WriterRequest::Append(append) => appends.push(append),
                    WriterRequest::Forget(selection, reply) => {
                        let _ = reply.send(self.forget_series(&selection));
                    }
                    WriterRequest::Stop => is_stopping = true,
                }
            }

            if !appends.is_empty() {
                self.append_and_reply(appends);
            }
        }

        if self.wal.bytes() > SHUTDOWN_WAL_BYTES && self.rotate_head().is_ok() {
            let _ = self.maintenance.send(self.maintained_ms);
        }
    }

    fn append_and_reply(&mut self, mut appends: Vec<AppendRequest>) {
        let bytes = appends.iter().map(|append| append.batch.bytes()).sum();
        self.shared.writer.lock().busy_since = Some(Instant::now());
        let result = self.append_group(&mut appends);
        *self.shared.writer.lock() = WriterActivity {
            busy_since: None,
            has_failed: result.is_err(),
        };
        self.shared.queued_bytes.fetch_sub(bytes, Relaxed);

        for AppendRequest { batch, reply, .. } in appends {
            let _ = reply.send(match &result {
                Ok(()) => Ok(batch.drops),
                Err(error) => Err(StoreError::Disk(error.to_string())),
            });
        }
    }

    fn forget_series(&mut self, selection: &Selection) -> io::Result<()> {
        // The head may be too young to have all series. Their totals must survive this rotation.
        let earlier_samples = self.carried_samples.clone();
        self.rotate_head()?;
        for (key, sample) in earlier_samples {
            self.carried_samples.entry(key).or_insert(sample);
        }

        self.carried_samples
            .retain(|key, _| !selection.matches(key));
        Ok(())
    }

    /// Starts a new head, and passes the current one on to become a block.
    fn rotate_head(&mut self) -> io::Result<()> {
        self.wal = RecordWriter::open(
            &wal_path(&self.shared.options.directory, self.head_number + 1),
            0,
        )?;

        let full_head = std::mem::take(&mut self.head);
        self.carried_samples = full_head
            .read()
            .series
            .iter()
            .map(|series| (series.key.clone(), series.samples.last_sample()))
            .collect();

        let mut parts = self.shared.lock_storage();
        parts.full_heads.push((self.head_number, full_head));
        parts.head = self.head.clone();

        self.head_number += 1;
        self.shared.wal_bytes.store(0, Relaxed);
        Ok(())
    }

    /// Rotates the head if that is due, and fails while the disk cannot take more samples.
    fn prepare_for_append(&mut self, now_ms: i64) -> io::Result<()> {
        let (started_ms, appended_ms) = {
            let head = self.head.read();
            (head.started_ms, head.appended_ms)
        };
        let age_ms = started_ms.map_or(0, |started_ms| (now_ms - started_ms).abs());
        if age_ms > CARRY_MS {
            self.carried_samples = HashMap::default();
        }

        // The samples of a clock that was ahead would make all correct ones out of order.
        let is_clock_corrected = now_ms + CLOCK_CORRECTION_MS_MIN < appended_ms;

        let options = &self.shared.options;
        let wal_bytes_max = WAL_BYTES_MAX
            .min(options.bytes_max / 8)
            .min(options.head_bytes_max as u64);
        // After a failed write, appends continue in a new log. Rotation waits for the previous
        // block, so that at most two heads are in memory.
        let has_failed = self
            .failure
            .as_ref()
            .is_some_and(|(number, _)| *number == self.head_number);
        let is_due = age_ms >= HEAD_AGE_MS_MAX || self.wal.bytes() >= wal_bytes_max || has_failed;
        let is_behind = !self.shared.lock_storage().full_heads.is_empty();
        let is_rotated = (is_due && !is_behind || is_clock_corrected) && self.rotate_head().is_ok();
        if is_clock_corrected {
            self.carried_samples
                .retain(|_, sample| sample.time_ms < now_ms);
            self.replayed_until_ms = self.replayed_until_ms.min(now_ms);
        }

        if is_rotated || now_ms.abs_diff(self.maintained_ms) >= MAINTENANCE_INTERVAL_MS {
            self.maintained_ms = now_ms;
            let _ = self.maintenance.try_send(now_ms);
        }

        match &self.failure {
            Some((_, message)) if has_failed || is_behind => Err(io::Error::other(message.clone())),
            _ if self.wal.bytes() >= 2 * wal_bytes_max => Err(io::Error::other(
                "the previous block has not been written yet",
            )),
            _ => {
                self.failure = None;
                Ok(())
            }
        }
    }

    /// Adds the samples of several requests to the head, and writes them with one record and one
    /// sync.
    fn append_group(&mut self, appends: &mut [AppendRequest]) -> io::Result<()> {
        let now_ms = appends[0].now_ms;
        self.prepare_for_append(now_ms)?;

        let mut group = SyncGroup {
            record: RecordBuilder::new(now_ms),
            accepted: self.tap.is_some().then(Batch::default),
            stored: 0,
        };
        let shared_head = self.head.clone();
        for AppendRequest { batch, now_ms, .. } in appends {
            let mut head = shared_head.write();
            let mut drops = std::mem::take(&mut batch.drops);
            let mut likely_id = 0;
            head.started_ms.get_or_insert(*now_ms);
            head.appended_ms = *now_ms;
            for series in batch.series() {
                let id = head.find_series(series.key, likely_id);
                if let [marker] = series.samples
                    && marker.is_stale()
                    && self
                        .last_sample(&head, id, &series)
                        .is_none_or(|last| last.is_stale())
                    && self.end_histogram(&mut head, series.key, *marker, *now_ms, &mut group)
                {
                    continue;
                }
                likely_id = self
                    .add_series_samples(&mut head, id, series, *now_ms, (&mut group, &mut drops))
                    .map_or(likely_id, |id| id + 1);
            }

            for series in batch.renamed_series() {
                self.end_renamed_series(&mut head, series, *now_ms, &mut group);
            }

            for (reason, _) in DropReason::ALL {
                self.shared.counters.dropped[reason as usize]
                    .fetch_add(drops.count(reason), Relaxed);
            }
            batch.drops = drops;
        }

        // The samples are visible from here on, so the tap gets them even if the sync fails.
        if let (Some(tap), Some(accepted)) = (&mut self.tap, &group.accepted) {
            tap(accepted);
        }
        self.shared.counters.stored.fetch_add(group.stored, Relaxed);

        let written = self
            .wal
            .append(&group.record.bytes)
            .and_then(|()| self.wal.sync());
        self.shared.wal_bytes.store(self.wal.bytes(), Relaxed);
        written.inspect_err(|error| {
            tracing::error!(%error, "cannot write the log of metrics; samples are rejected until the disk works again");
            self.failure = Some((self.head_number, error.to_string()));
        })
    }

    /// Returns the reason why the store does not accept a sample at this time.
    fn check_sample_time(&self, time_ms: i64, now_ms: i64) -> Option<(DropReason, &'static str)> {
        if time_ms > now_ms + FUTURE_MS_MAX {
            let message = "the sample is more than 10 minutes ahead of the node's clock";
            return Some((DropReason::InFuture, message));
        }
        let is_too_old = time_ms < now_ms - self.shared.options.keep_ms;
        is_too_old.then_some((
            DropReason::TooOld,
            "the sample is older than metrics.keep_hours",
        ))
    }

    /// Returns the newest sample of a series. That of a delta series may be on another node.
    fn last_sample(&self, head: &Head, id: Option<u32>, series: &Series<'_>) -> Option<Sample> {
        let local = match id {
            Some(id) => Some(head.series[id as usize].samples.last_sample()),
            None => self.carried_samples.get(series.key).copied(),
        };
        let remote = series.delta.and_then(|delta| delta.previous);
        remote
            .into_iter()
            .chain(local)
            .max_by_key(|sample| sample.time_ms)
    }

    /// Returns whether a sample is a delta that no process or node has added before.
    fn is_new_delta(&self, series: &Series<'_>, sample: Sample) -> bool {
        series.delta.is_some_and(|delta| {
            let is_on_other_node = delta
                .previous
                .is_some_and(|previous| previous.time_ms == sample.time_ms);
            delta.is_new
                && !sample.is_stale()
                && sample.time_ms > self.replayed_until_ms
                && !is_on_other_node
        })
    }

    /// Marks a series as stale, unless it does not exist, has ended or has another sender.
    fn end_renamed_series(
        &mut self,
        head: &mut Head,
        renamed: &RenamedSeries,
        now_ms: i64,
        group: &mut SyncGroup,
    ) {
        let marker = Sample {
            time_ms: renamed.replaced_ms,
            value: STALE_MARKER,
        };
        let series = Series {
            key: &renamed.key,
            samples: &[marker],
            exemplars: &[],
            delta: None,
        };

        let id = head.find_series(series.key, 0);
        let last = self.last_sample(head, id, &series);
        let last_used_ms = renamed.last_used_ms.min(marker.time_ms.saturating_sub(1));
        if last.is_some_and(|last| !last.is_stale() && last.time_ms <= last_used_ms) {
            // The sender has not sent the marker, so its response does not report a rejection.
            self.add_series_samples(head, id, series, now_ms, (group, &mut Drops::default()));
        }
    }

    /// Passes a stale marker on to the series of the native histogram with this key. Returns false
    /// if there is no such histogram.
    fn end_histogram(
        &mut self,
        head: &mut Head,
        histogram_key: &str,
        marker: Sample,
        now_ms: i64,
        group: &mut SyncGroup,
    ) -> bool {
        let parts = find_all_parts(head, histogram_key);
        for id in &parts {
            // A series with a sample at the marker's time continues as that of a classic histogram.
            let part = RenamedSeries {
                key: head.series[*id as usize].key.to_string(),
                last_used_ms: marker.time_ms,
                replaced_ms: marker.time_ms,
            };
            self.end_renamed_series(head, &part, now_ms, group);
        }
        !parts.is_empty()
    }

    /// Adds the valid samples of a series. Returns its ID, if the head has the series afterwards.
    fn add_series_samples(
        &mut self,
        head: &mut Head,
        mut id: Option<u32>,
        series: Series<'_>,
        now_ms: i64,
        (group, drops): (&mut SyncGroup, &mut Drops),
    ) -> Option<u32> {
        let mut last = self.last_sample(head, id, &series);
        let mut reject = |reason, message: &str| {
            drops.add(reason, 1, || {
                format!("{}: {message}", key::describe(series.key))
            })
        };

        if let Some(accepted) = &mut group.accepted {
            accepted.start_key(series.key);
        }

        let mut decoded = Vec::new();
        for mut sample in series.samples.iter().copied() {
            if let Some((reason, message)) = self.check_sample_time(sample.time_ms, now_ms) {
                reject(reason, message);
                continue;
            }

            if let Some(last) = last.filter(|last| sample.time_ms <= last.time_ms)
                && !self.is_new_delta(&series, sample)
            {
                let stored = || head.sample_at(id?, sample.time_ms, &mut decoded);
                match classify_late_sample(&series, sample, last, stored) {
                    LateSample::New => {}
                    LateSample::Repeated => continue,
                    LateSample::Rejected(message) => {
                        reject(DropReason::OutOfOrder, message);
                        continue;
                    }
                }
            }

            if id.is_none() {
                if let Some(message) = head.counts.exceeded_limit(series.key, &self.shared.options)
                {
                    reject(DropReason::SeriesLimit, message);
                    continue;
                }
                // The key of the previous head is shared, to save memory while both exist.
                let carried = self.carried_samples.remove_entry(series.key);
                let key = carried.map_or_else(|| series.key.into(), |(key, _)| key);
                id = Some(head.create_series(key));
                group.record.add_series(id?, series.key);
            }

            if let Some(delta) = series.delta.filter(|_| !sample.is_stale()) {
                let totals = accumulate_delta(last, sample, delta);
                if let Some(baseline) = totals.baseline {
                    group.store_sample(head, id?, baseline);
                }
                sample = totals.total;
            }
            group.store_sample(head, id?, sample);
            if decoded.last().is_some_and(|it| it.time_ms < sample.time_ms) {
                decoded.push(sample);
            }
            last = last
                .filter(|last| last.time_ms > sample.time_ms)
                .or(Some(sample));
        }

        for exemplar in series.exemplars {
            let owner = id.or_else(|| find_last_bucket(head, series.key));
            group.store_exemplar(head, owner?, exemplar);
        }
        id
    }
}

/// The meaning of a sample that is not newer than the last one of its series.
enum LateSample {
    New,
    /// A sender repeats its request if the response was lost, which is not an error.
    Repeated,
    Rejected(&'static str),
}

/// `stored` returns the sample that the series has at the same time.
fn classify_late_sample(
    series: &Series<'_>,
    sample: Sample,
    last: Sample,
    stored: impl FnOnce() -> Option<Sample>,
) -> LateSample {
    let is_at_last = sample.time_ms == last.time_ms;
    match series.delta {
        Some(_) if is_at_last => LateSample::Repeated,
        Some(_) => LateSample::Rejected(LATE_DELTA_MESSAGE),
        None if sample.time_ms < last.time_ms - LATE_MS_MAX => {
            LateSample::Rejected(TOO_LATE_MESSAGE)
        }
        None => match is_at_last.then_some(last).or_else(stored) {
            None => LateSample::New,
            Some(stored) if stored.value.to_bits() == sample.value.to_bits() => {
                LateSample::Repeated
            }
            Some(_) => LateSample::Rejected(CONFLICT_MESSAGE),
        },
    }
}

impl SyncGroup {
    fn store_sample(&mut self, head: &mut Head, id: u32, sample: Sample) {
        head.push(id, sample);
        self.record.add_sample(id, sample);
        self.stored += 1;
        if let Some(accepted) = &mut self.accepted {
            accepted.push(sample);
        }
    }

    fn store_exemplar(&mut self, head: &mut Head, id: u32, exemplar: &Exemplar) {
        if !head.push_exemplar(id, exemplar) {
            return;
        }

        self.record.add_exemplar(id, exemplar);
        if let Some(accepted) = &mut self.accepted {
            let mut labels = Vec::from_iter(key::labels(&exemplar.labels));
            accepted.push_exemplar(&mut labels, exemplar.sample);
        }
    }
}
