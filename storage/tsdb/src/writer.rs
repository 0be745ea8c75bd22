//! The thread that validates samples, adds them to the head and syncs the log.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, SyncSender};

use diwan_storage_spool::RecordWriter;
use diwan_wire_samples::{Batch, DropReason, Drops, METRIC_NAME, Sample, Series, key};
use foldhash::fast::RandomState;
use tokio::sync::oneshot;

use crate::directory::wal_path;
use crate::head::{Head, SharedHead};
use crate::store::StoreState;
use crate::wal::RecordBuilder;
use crate::{SampleTap, StoreError};

/// Maximum distance by which a sample may be ahead of the node's clock, in milliseconds.
pub const FUTURE_MS_MAX: i64 = 600_000;
/// Age at which a head becomes a block, in milliseconds.
const HEAD_AGE_MS_MAX: i64 = 2 * 3_600_000;
/// Size of the log at which a head becomes a block.
const WAL_BYTES_MAX: u64 = 256 << 20;
/// Size of the log above which a shutdown writes a block, so that the next start is quick.
const SHUTDOWN_WAL_BYTES: u64 = 8 << 20;
/// Time for which a new head remembers the last samples of the previous one, in milliseconds.
const CARRY_MS: i64 = 600_000;
/// Interval of retention checks and of retries after a disk error, in milliseconds.
const MAINTENANCE_INTERVAL_MS: u64 = 10_000;
/// Average length of a key at which the limit on series is reached by their size.
const KEY_BYTES_AVERAGE_MAX: usize = 512;
/// Maximum number of appends that share one sync.
const GROUP_MAX: usize = 256;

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
}

/// The output of the appends that share one sync.
struct SyncGroup {
    record: RecordBuilder,
    /// The stored samples, if the store has a tap.
    accepted: Option<Batch>,
    stored: u64,
}

impl SampleWriter {
    /// Handles appends until it receives `None`.
    pub(crate) fn run(mut self, queue: &Receiver<Option<AppendRequest>>) {
        let mut is_stopping = false;
        while !is_stopping && let Ok(Some(first)) = queue.recv() {
            let queued = queue.try_iter().take(GROUP_MAX).map_while(|next| {
                is_stopping = next.is_none();
                next
            });
            let mut appends = Vec::from_iter([first].into_iter().chain(queued));

            let bytes = appends.iter().map(|append| append.batch.bytes()).sum();
            let result = self
                .append_group(&mut appends)
                .map_err(|error| error.to_string());
            self.shared.queued_bytes.fetch_sub(bytes, Relaxed);

            for AppendRequest { batch, reply, .. } in appends {
                let result = result
                    .clone()
                    .map(|()| batch.drops)
                    .map_err(StoreError::Disk);
                let _ = reply.send(result);
            }
        }

        if self.wal.bytes() > SHUTDOWN_WAL_BYTES && self.rotate_head().is_ok() {
            let _ = self.maintenance.send(self.maintained_ms);
        }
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
        let age_ms = self
            .head
            .read()
            .started_ms
            .map_or(0, |started_ms| (now_ms - started_ms).abs());
        if age_ms > CARRY_MS {
            self.carried_samples = HashMap::default();
        }

        let wal_bytes_max = WAL_BYTES_MAX.min(self.shared.options.bytes_max / 8);
        let has_failed = self
            .failure
            .as_ref()
            .is_some_and(|(number, _)| *number == self.head_number);
        let is_due = age_ms >= HEAD_AGE_MS_MAX || self.wal.bytes() >= wal_bytes_max || has_failed;
        let is_behind = !self.shared.lock_storage().full_heads.is_empty();
        let is_rotated = is_due && !is_behind && self.rotate_head().is_ok();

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
            for series in batch.series() {
                let id = head.find_series(series.key, likely_id);
                likely_id = self
                    .add_series_samples(&mut head, id, series, *now_ms, (&mut group, &mut drops))
                    .map_or(likely_id, |id| id + 1);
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

    /// Returns the reason why the head cannot take a new series.
    fn exceeded_limit(&self, head: &Head, key: &str) -> Option<&'static str> {
        let options = &self.shared.options;
        if head.series.len() >= options.series_max
            || head.key_bytes >= options.series_max * KEY_BYTES_AVERAGE_MAX
        {
            return Some("the node has reached metrics.series_max");
        }
        let metric_series = head.postings.get(METRIC_NAME, key::label(key, METRIC_NAME));
        (metric_series.len() >= options.series_per_metric_max)
            .then_some("its metric has reached metrics.series_per_metric_max")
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
        let mut last = match id {
            Some(id) => Some(head.series[id as usize].samples.last_sample()),
            None => self.carried_samples.get(series.key).copied(),
        };

        let mut reject = |reason, message: &str| {
            drops.add(reason, 1, || {
                format!("{}: {message}", key::describe(series.key))
            })
        };

        if let Some(accepted) = &mut group.accepted {
            accepted.start_key(series.key);
        }

        for mut sample in series.samples.iter().copied() {
            if sample.time_ms > now_ms + FUTURE_MS_MAX {
                reject(
                    DropReason::InFuture,
                    "the sample is more than 10 minutes ahead of the node's clock",
                );
                continue;
            } else if sample.time_ms < now_ms - self.shared.options.keep_ms {
                reject(
                    DropReason::TooOld,
                    "the sample is older than metrics.keep_hours",
                );
                continue;
            } else if let Some(last) = last.filter(|last| sample.time_ms <= last.time_ms) {
                let is_repeated = sample.time_ms == last.time_ms
                    && (series.is_delta || sample.value.to_bits() == last.value.to_bits());
                if !is_repeated {
                    reject(
                        DropReason::OutOfOrder,
                        "out of order sample: the series already has one at the same or a later time",
                    );
                }
                continue;
            }

            if id.is_none() {
                if let Some(message) = self.exceeded_limit(head, series.key) {
                    reject(DropReason::SeriesLimit, message);
                    continue;
                }
                let carried = self.carried_samples.remove_entry(series.key);
                id = Some(
                    head.create_series(carried.map_or_else(|| series.key.into(), |(key, _)| key)),
                );
                group.record.add_series(id?, series.key);
            }

            if series.is_delta && !sample.is_stale() {
                sample.value += last
                    .map(|previous| previous.value)
                    .filter(|previous| previous.is_finite())
                    .unwrap_or(0.0);
            }

            head.push(id?, sample);
            group.record.add_sample(id?, sample);
            group.stored += 1;
            group
                .accepted
                .iter_mut()
                .for_each(|batch| batch.push(sample));
            last = Some(sample);
        }

        for exemplar in series.exemplars {
            if head.push_exemplar(id?, exemplar) {
                group.record.add_exemplar(id?, exemplar);
                if let Some(accepted) = &mut group.accepted {
                    accepted.push_exemplar(
                        &mut Vec::from_iter(key::labels(&exemplar.labels)),
                        exemplar.sample,
                    );
                }
            }
        }

        id
    }
}
