//! Lookups in the index, whose older part is in segment files.

use std::collections::BTreeSet;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::{MessageLog, POLL_INTERVAL};
use crate::segment::{Access, IndexReader, QueuedMessage, SegmentError, SegmentStore};
use crate::state::{Broker, IndexRecord, Name, Position, RecordLookup};

/// Maximum time that a search waits for this node to write a segment that was just sealed.
const UNWRITTEN_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time that a read waits for a good copy of a segment. The repair continues afterwards.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(10);

impl MessageLog {
    /// Runs a lookup on cached data, or else on the local disk, or else on the object store.
    pub(super) async fn read_from_store<T: Send + 'static>(
        &self,
        lookup: impl Fn(&SegmentStore, Access) -> Result<T, SegmentError> + Send + Sync + 'static,
    ) -> io::Result<Result<T, SegmentError>> {
        match lookup(&self.0.store, Access::Cached) {
            Err(SegmentError::NotCached) => {}
            result => return Ok(result),
        }

        let lookup = Arc::new(lookup);
        let readers = &self.0.readers;
        let lookup_with = |access| {
            let store = self.0.store.clone();
            let lookup = lookup.clone();
            move || lookup(&store, access)
        };

        let must_yield = self.0.log.are_other_logs_active();
        let share = must_yield.then(|| readers.share.clone());
        let lookup_locally = lookup_with(Access::Local);
        let local_read = readers.disk.run(move || match share {
            Some(share) => share.run(lookup_locally),
            None => lookup_locally(),
        });

        let result = match local_read.await? {
            Err(SegmentError::NotCached) => {
                let read = readers
                    .tier_outage
                    .run_read(&readers.store, lookup_with(Access::Blocking));
                let result = read.await;
                result.inspect_err(|_| self.0.store.errors().add_timeout())?
            }
            result => result,
        };

        match result {
            Err(error) if self.repair_segment(&error).await => {
                readers.store.run(lookup_with(Access::Blocking)).await
            }
            result => Ok(result),
        }
    }

    /// Replaces the file behind a failed read with another member's copy. Returns whether the read
    /// should be repeated.
    pub(super) async fn repair_segment(&self, error: &SegmentError) -> bool {
        let Some(file) = error.file_name() else {
            return false;
        };
        timeout(REPAIR_TIMEOUT, self.0.log.repair_attachment(file)).await == Ok(true)
    }

    /// Counts a failed read of a segment.
    pub(super) fn count_failed_read(&self, error: SegmentError) -> io::Error {
        self.0.store.errors().add(&error);
        error.into()
    }

    /// Runs a short lookup on the current state.
    pub(super) async fn look_up_index<T: Send + 'static>(
        &self,
        lookup: impl Fn(IndexReader<'_>) -> Result<T, SegmentError> + Send + Sync + 'static,
    ) -> io::Result<T> {
        let lookup = Arc::new(lookup);
        let attempt = || {
            let state = self.frozen_state();
            let lookup = lookup.clone();
            self.read_from_store(move |store, access| {
                let state = &state;
                lookup(IndexReader {
                    state,
                    store,
                    access,
                })
            })
        };

        match attempt().await? {
            // The messages may have expired since the state was frozen.
            Err(SegmentError::Missing(_) | SegmentError::Corrupt(..)) => attempt().await?,
            result => result,
        }
        .map_err(|error| self.count_failed_read(error))
    }

    /// Runs a lookup that may visit many segments.
    pub(super) async fn scan_segments<T: Send + 'static>(
        &self,
        scan: impl FnOnce(IndexReader<'_>) -> Result<T, SegmentError> + Clone + Send + 'static,
    ) -> io::Result<T> {
        let mut repaired_files = BTreeSet::new();
        loop {
            let store = self.0.store.clone();
            let scan = scan.clone();
            let attempt = self.scan_state(move |state| {
                scan(IndexReader {
                    state,
                    store: &store,
                    access: Access::Blocking,
                })
            });

            let error = match attempt.await? {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };

            if !repaired_files.insert(error.file_name()) || !self.repair_segment(&error).await {
                return Err(self.count_failed_read(error));
            }
        }
    }

    /// Returns up to `count` consecutive records of a queue, from offset `from` or from the queue's
    /// start. The result is empty only at the end of the queue.
    pub(super) async fn read_records(
        &self,
        topic: &str,
        queue: u32,
        from: u64,
        count: usize,
    ) -> io::Result<Vec<(u64, IndexRecord)>> {
        if let RecordLookup::InMemory(records) = self
            .state()
            .lock()
            .look_up_records(topic, queue, from, count)
        {
            return Ok(records);
        }

        let topic = Name::from(topic);
        self.look_up_index(move |reader| reader.records(&topic, queue, from, count))
            .await
    }

    /// Returns the position of the message at an offset of a queue.
    pub(super) async fn position_at(
        &self,
        topic: &str,
        queue: u32,
        offset: u64,
    ) -> io::Result<Option<Position>> {
        let records = self.read_records(topic, queue, offset, 1).await?;
        let found = records.first().filter(|(found, _)| *found == offset);
        Ok(found.map(|(_, record)| record.place))
    }

    /// Returns the store time of the message at an offset of a queue.
    pub(super) async fn stored_ms_at(
        &self,
        topic: &str,
        queue: u32,
        offset: u64,
    ) -> io::Result<Option<u64>> {
        match self.position_at(topic, queue, offset).await? {
            Some(position) => self.read_stored_ms(position).await,
            None => Ok(None),
        }
    }

    /// Searches the messages of `topic`, or of all topics, as [`IndexReader::search`] describes.
    pub(super) async fn search_by_key(
        &self,
        topic: Option<Name>,
        checksums: impl Fn(&Broker) -> BTreeSet<u32> + Send + Sync + 'static,
        period_ms: RangeInclusive<u64>,
        count: usize,
    ) -> io::Result<Vec<QueuedMessage>> {
        let checksums = Arc::new(checksums);
        self.scan_keys(move |reader| {
            reader.search(topic.as_deref(), &checksums(reader.state), period_ms, count)
        })
        .await
    }

    /// Runs a scan that needs the index of keys. The keys of a sealed segment are only in its file,
    /// so the scan waits until this node has written all files.
    pub(super) async fn scan_keys<T: Send + 'static>(
        &self,
        scan: impl FnOnce(IndexReader<'_>) -> Result<T, SegmentError> + Clone + Send + 'static,
    ) -> io::Result<T> {
        let deadline = Instant::now() + UNWRITTEN_TIMEOUT;
        while Instant::now() < deadline {
            let scan = scan.clone();
            let attempt = self.scan_segments(move |reader| {
                let is_written = reader.state.first_unwritten().is_none();
                is_written.then(|| scan(reader)).transpose()
            });

            if let Some(result) = attempt.await? {
                return Ok(result);
            }
            sleep(POLL_INTERVAL).await;
        }

        Err(io::Error::other(
            "the index of keys is being written; retry later",
        ))
    }
}
