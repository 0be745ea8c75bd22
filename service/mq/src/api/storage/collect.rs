//! Frees disk space: removes segments without retained messages, rewrites files that are mostly
//! garbage, and moves files to object storage.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{RETRY_INTERVAL, is_due, plan, run_blocking};
use crate::api::{MessageLog, disk_retention};
use crate::segment::{SegmentError, SegmentStore};
use crate::state::{Broker, Command, Segment};

const PASS_INTERVAL: Duration = Duration::from_millis(500);
/// A pass scans the index in memory. The pause after it is this many times as long as the scan.
const PAUSE_PER_SCAN: u32 = 50;
/// Time after which a pass starts no further upload or rewrite, so that its state is not stale.
const PASS_TIME_MAX: Duration = Duration::from_secs(5);
/// Maximum number of segments that one command removes.
const FORGET_MAX: usize = 256;

/// The newest entry, the first unwritten segment, and whether the disk is short of space.
type PassInputs = (u64, Option<Segment>, bool);

/// The state that the collector keeps between passes.
#[derive(Default)]
struct CollectorState {
    /// By segment number: the estimate of its retained bytes when its file was last examined, and
    /// whether the disk was short of space then.
    examined: BTreeMap<u64, (u64, bool)>,
    /// The inputs and the time of the last pass. An idle node repeats it rarely.
    last_pass: Option<(PassInputs, Instant)>,
    /// Time of the last failure of the object store.
    tier_failed: Option<Instant>,
    /// Whether the node has caught up with the leader since its start. Before that, a segment may
    /// seem tiered although a restore has returned it to the disk, so its file must stay.
    has_caught_up: bool,
}

/// One pass over the segments.
struct CollectionPass {
    messages: MessageLog,
    state: Arc<Broker>,
    /// Estimated size of the retained messages, by segment number.
    retained: BTreeMap<u64, u64>,
    /// Size of this node's files, by segment number.
    files: BTreeMap<u64, u64>,
    deadline: Instant,
}

impl MessageLog {
    pub(in crate::api) async fn run_garbage_collection(self) {
        let mut collector = CollectorState::default();
        let mut pause = PASS_INTERVAL;
        loop {
            sleep(pause).await;
            pause = self.run_collection_pass(&mut collector).await.unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot free the disk space of the queue's deleted messages");
                RETRY_INTERVAL
            });
        }
    }

    /// Runs one pass, which frees the space of deleted messages and uploads segments to the tier.
    /// Returns the pause before the next pass.
    async fn run_collection_pass(&self, collector: &mut CollectorState) -> io::Result<Duration> {
        if self.0.store.has_tier() && !collector.has_caught_up {
            collector.has_caught_up = self.catch_up().await;
        }

        let state = Arc::new(self.frozen_state());
        // While these inputs are unchanged, a pass runs only once per retry interval.
        let inputs = (
            state.last_applied_index(),
            state.first_unwritten().copied(),
            self.low_disk_status().0,
        );
        if !is_due(&mut collector.last_pass, inputs, RETRY_INTERVAL) {
            return Ok(PASS_INTERVAL);
        }

        // A backup that starts after this check has a newer state, so it needs nothing that this
        // pass deletes.
        if self.0.log.is_being_copied().await {
            collector.last_pass = None;
            return Ok(PASS_INTERVAL);
        }

        let started = Instant::now();
        let store = self.0.store.clone();
        let scanned_state = state.clone();
        let (retained, files) = run_blocking(move || {
            Ok((
                scanned_state.retained_bytes(),
                store.delete_forgotten_files(&scanned_state)?,
            ))
        })
        .await?;
        // The pause grows with the duration of the scan, up to 30 s.
        let pause = PASS_INTERVAL
            .max(started.elapsed() * PAUSE_PER_SCAN)
            .min(PASS_TIME_MAX * 6);
        self.record_usage(&state, &retained, &files);

        let pass = CollectionPass {
            messages: self.clone(),
            state,
            retained,
            files,
            deadline: Instant::now() + PASS_TIME_MAX,
        };

        let is_tier_due = collector
            .tier_failed
            .is_none_or(|time| time.elapsed() >= RETRY_INTERVAL);
        if self.0.store.has_tier() && collector.has_caught_up && is_tier_due {
            let tiered = pass.synchronize_tier().await;
            self.lock_usage().is_tier_failing = tiered.is_err();
            collector.tier_failed = tiered.is_err().then(Instant::now);
            if let Err(error) = tiered {
                tracing::warn!(%error, "cannot use mq.tier; sealed segments stay on the local disk");
            }
        }

        // Without a working tier, the space is reclaimed on the local disk.
        if !self.0.store.has_tier() || collector.tier_failed.is_some() {
            let local = pass
                .unneeded_segments()
                .filter(|segment| segment.object.is_none());
            pass.forget_segments(local.map(|segment| segment.last).collect())
                .await;
            pass.rewrite_sparse_files(&mut collector.examined).await?;
        }

        // A pass that ran out of time continues immediately, unless the tier is failing.
        let has_more = Instant::now() >= pass.deadline && collector.tier_failed.is_none();
        Ok(if has_more { Duration::ZERO } else { pause })
    }

    /// Updates the disk usage that the metrics report. Both maps have bytes by segment number.
    fn record_usage(
        &self,
        state: &Broker,
        retained: &BTreeMap<u64, u64>,
        files: &BTreeMap<u64, u64>,
    ) {
        let mut usage = self.lock_usage();
        usage.retained_bytes = retained.values().sum();
        usage.segment_bytes = files.values().sum();
        usage.tiered_bytes = state
            .segments()
            .filter_map(|segment| segment.object)
            .map(|object| object.bytes)
            .sum();
    }
}

impl CollectionPass {
    async fn run_on_store<T: Send + 'static>(
        &self,
        segment: &Segment,
        work: impl FnOnce(&SegmentStore, &Segment) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let store = self.messages.0.store.clone();
        let segment = *segment;
        run_blocking(move || work(&store, &segment)).await
    }

    /// Returns the segments that this node should remove because they hold no retained message.
    fn unneeded_segments(&self) -> impl Iterator<Item = &Segment> {
        let count = if self.messages.is_leader() {
            FORGET_MAX
        } else {
            0
        };
        let segments = self.state.segments();
        segments
            .filter(|segment| !self.retained.contains_key(&segment.last))
            .take(count)
    }

    /// Returns the segments with retained messages that exist only on the members' disks.
    fn local_only_segments(&self) -> impl Iterator<Item = (&Segment, u64)> {
        let segments = self.state.segments();
        let local = segments
            .filter(|segment| segment.object.is_none() && self.files.contains_key(&segment.last));
        local.filter_map(|segment| Some((segment, *self.retained.get(&segment.last)?)))
    }

    async fn forget_segments(&self, segments: Vec<u64>) {
        if !segments.is_empty() {
            self.submit_and_catch_up(Command::Forget(segments)).await;
        }
    }

    async fn submit_and_catch_up(&self, command: Command) {
        // After a failure, the next pass submits the command again.
        if self.messages.submit(command).await.is_ok() {
            self.messages.catch_up().await;
        }
    }

    async fn rewrite_sparse_files(
        &self,
        examined: &mut BTreeMap<u64, (u64, bool)>,
    ) -> io::Result<()> {
        let is_low_on_disk = self.messages.low_disk_status().0;
        let mut result = Ok(());
        examined.retain(|segment, _| self.files.contains_key(segment));

        let deadline = Instant::now() + PASS_TIME_MAX;
        for (segment, estimate) in self.local_only_segments() {
            if Instant::now() >= deadline {
                break;
            } else if examined.get(&segment.last) == Some(&(estimate, is_low_on_disk)) {
                continue;
            }

            let free = disk_retention::free_and_total_bytes(&self.messages.settings().data);
            let state = self.state.clone();
            let free = free.map_or(u64::MAX, |(free, _)| free);
            let rewrite = self.run_on_store(segment, move |store, segment| {
                let bytes = store.message_bytes(segment)?;
                let limit = plan::rewrite_limit(bytes, free, is_low_on_disk);
                let is_limited_by_space =
                    limit < plan::rewrite_limit(bytes, u64::MAX, is_low_on_disk);
                let is_rewritten = estimate <= limit
                    && store.rewrite_segment(segment, &state.retained_in(segment.last), limit)?;
                Ok(is_rewritten || !is_limited_by_space)
            });

            // One corrupt file must not keep the others from being rewritten.
            match rewrite.await {
                Ok(true) => drop(examined.insert(segment.last, (estimate, is_low_on_disk))),
                Ok(false) => {}
                Err(error) => result = Err(error),
            }
        }

        result
    }

    async fn synchronize_tier(&self) -> io::Result<()> {
        self.release_copies()
            .await
            .and(self.upload_segments().await)
            .and(self.release_objects().await)
    }

    /// Keeps the newest tiered segments on the disk up to `mq.tier_local_mb`, and deletes the rest.
    async fn release_copies(&self) -> io::Result<()> {
        let messages = &self.messages;
        let mut result = Ok(());
        // The logs share the limit equally. A disk that is short of space keeps no copies.
        let mut budget_bytes =
            messages.settings().tier_local_bytes / messages.all_logs().len() as u64;
        if messages.low_disk_status().0 {
            budget_bytes = 0;
        }

        let tiered = self
            .state
            .segments()
            .rev()
            .filter(|segment| segment.object.is_some());
        for segment in tiered.filter(|segment| self.retained.contains_key(&segment.last)) {
            let Some(&bytes) = self.files.get(&segment.last) else {
                continue;
            };
            let is_kept = bytes <= budget_bytes;
            budget_bytes = budget_bytes.saturating_sub(bytes);
            let is_corrupt = messages
                .0
                .log
                .is_damaged(&messages.0.store.copy_path(segment));

            let release = self.run_on_store(segment, move |store, segment| {
                if !is_kept || is_corrupt {
                    store.delete_copy(segment)
                } else if store.has_file(segment) {
                    store.keep_as_copy(segment)
                } else {
                    Ok(())
                }
            });
            match release.await {
                // One missing object does not keep the other copies from being released.
                Err(error) if error.kind() == io::ErrorKind::NotFound => result = Err(error),
                released => released?,
            }
        }

        result
    }

    async fn upload_segments(&self) -> io::Result<()> {
        let mut result = Ok(());
        for (segment, _) in self.local_only_segments() {
            if !self.messages.is_leader() || Instant::now() >= self.deadline {
                break;
            }

            let epoch = self.messages.log_epoch().await?;
            let upload = self.run_on_store(segment, move |store, segment| {
                Ok(store.upload(segment, &epoch))
            });
            match upload.await? {
                Ok(object) => {
                    self.submit_and_catch_up(Command::Tiered {
                        segment: segment.last,
                        object,
                    })
                    .await
                }
                Err(error @ SegmentError::Unavailable(..)) => {
                    return Err(error.into());
                }
                // A corrupt file must not keep the later ones from being uploaded.
                Err(error) => {
                    self.messages.repair_segment(&error).await;
                    result = Err(self.messages.count_failed_read(error));
                }
            }
        }

        result
    }

    /// Schedules the deletion of the objects before their segments are forgotten, so that a crash
    /// leaves none behind.
    async fn release_objects(&self) -> io::Result<()> {
        let messages = &self.messages;
        let grace_ms = messages.tier_grace_ms();

        let mut released = Vec::new();
        for &segment in self.unneeded_segments() {
            let inventory = messages.object_inventory().await?;
            let due_ms = messages.now_ms().saturating_add(grace_ms);
            run_blocking(move || inventory.release_segment(&segment, due_ms)).await?;
            released.push(segment.last);
        }

        let is_deletion_due = grace_ms == 0 && !released.is_empty();
        self.forget_segments(released).await;
        if is_deletion_due {
            messages.0.review_requested.notify_one();
        }
        Ok(())
    }
}
