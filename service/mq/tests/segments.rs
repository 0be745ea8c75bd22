//! Segment files for the test log, and an object store in memory that can fail.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use diwan_service_mq::segment::{Access, IndexReader, LogEntry, SegmentError, SegmentStore, Tier};
use diwan_service_mq::state::{Broker, Command, RecordLoad, Segment};
use diwan_service_role::Epoch;
use diwan_storage_objects::ListedObject;
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::log::TestLog;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TierFault {
    #[default]
    None,
    /// Every request fails.
    Down,
    /// An upload is stored, but reports an error.
    LostResponse,
    /// An upload succeeds, but one bit of the object is wrong.
    FlippedBit,
    /// An upload succeeds, but the object lacks its last byte.
    Truncated,
}

#[derive(Default)]
pub struct MemoryTier {
    pub objects: Mutex<BTreeMap<String, Vec<u8>>>,
    pub fault: Mutex<TierFault>,
    /// The size of each read.
    pub reads: Mutex<Vec<u64>>,
}

impl MemoryTier {
    fn fail_if(&self, fault: TierFault) -> io::Result<()> {
        if *self.fault.lock() == fault {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(())
    }

    fn with_object<T>(&self, object: &str, read: impl FnOnce(&[u8]) -> T) -> io::Result<T> {
        self.fail_if(TierFault::Down)?;
        let objects = self.objects.lock();
        Ok(read(objects.get(object).ok_or(io::ErrorKind::NotFound)?))
    }
}

impl Tier for MemoryTier {
    fn size(&self, object: &str) -> io::Result<u64> {
        self.with_object(object, |bytes| bytes.len() as u64)
    }

    fn read(&self, object: &str, range: Range<u64>) -> io::Result<Bytes> {
        self.reads.lock().push(range.end - range.start);
        self.with_object(object, |bytes| {
            let [start, end] =
                [range.start, range.end].map(|offset| bytes.len().min(offset as usize));
            Bytes::copy_from_slice(&bytes[start..end])
        })
    }

    fn write(&self, object: &str, content: &mut dyn Read) -> io::Result<()> {
        self.fail_if(TierFault::Down)?;
        let mut bytes = Vec::new();
        content.read_to_end(&mut bytes)?;
        match *self.fault.lock() {
            _ if bytes.is_empty() => {}
            TierFault::FlippedBit => bytes[20] ^= 1,
            TierFault::Truncated => drop(bytes.pop()),
            _ => {}
        }
        self.objects.lock().insert(object.into(), bytes);
        self.fail_if(TierFault::LostResponse)
    }

    fn delete(&self, object: &str) -> io::Result<()> {
        self.fail_if(TierFault::Down)?;
        self.objects.lock().remove(object);
        Ok(())
    }

    fn list(&self, directory: &str) -> Box<dyn Iterator<Item = io::Result<ListedObject>>> {
        if let Err(error) = self.fail_if(TierFault::Down) {
            return Box::new(std::iter::once(Err(error)));
        }

        let objects = self.objects.lock();
        let in_directory = objects
            .iter()
            .filter(|(name, _)| name.starts_with(directory));
        let listed = in_directory.map(|(name, content)| ListedObject {
            name: name.clone(),
            bytes: content.len() as u64,
        });
        Box::new(listed.map(Ok).collect::<Vec<_>>().into_iter())
    }
}

pub struct TestSegmentStore {
    pub store: SegmentStore,
    pub tier: Arc<MemoryTier>,
    directory: TempDir,
}

impl Default for TestSegmentStore {
    fn default() -> Self {
        let tier = Arc::<MemoryTier>::default();
        let directory = tempfile::tempdir().unwrap();
        Self {
            store: SegmentStore::new(directory.path().to_owned(), Some(tier.clone())),
            tier,
            directory,
        }
    }
}

impl TestSegmentStore {
    /// Empties the caches, as a restart does.
    pub fn reopen(&mut self) {
        self.store = SegmentStore::new(self.directory.path().to_owned(), Some(self.tier.clone()));
    }

    pub fn reader<'a>(&'a self, state: &'a Broker) -> IndexReader<'a> {
        IndexReader {
            state,
            store: &self.store,
            access: Access::Blocking,
        }
    }

    pub fn files(&self) -> Vec<PathBuf> {
        let entries = self.directory.path().read_dir().unwrap();
        entries.map(|entry| entry.unwrap().path()).collect()
    }
}

impl TestLog {
    /// Seals all entries and writes the segment.
    pub fn seal_and_write(&mut self) -> Segment {
        let through = self.entries.len() as u64;
        self.apply(Command::Seal { through });
        while self.write_segment() {}
        *self.state.lock().segment_containing(through).unwrap()
    }

    /// Writes the oldest unwritten segment. Returns false if there is none.
    pub fn write_segment(&mut self) -> bool {
        let state = self.state.lock().frozen_view();
        let Some(segment) = state.first_unwritten() else {
            return false;
        };

        let entries = (segment.first..=segment.last).map(|index| {
            Ok(LogEntry {
                index,
                stored_ms: self.times[index as usize - 1],
                data: self.entries[index as usize - 1].clone(),
            })
        });

        let runs = state.unwritten_runs(segment.last);
        let retained = state.retained_in(segment.last);
        let content = (&runs.unwrap()[..], &retained);
        self.segments
            .store
            .write_segment(segment, content, entries)
            .unwrap();

        self.state.lock().mark_written(segment.last);
        true
    }

    pub fn collect_garbage(&mut self) {
        let state = self.state.lock().frozen_view();
        self.collect_garbage_as_of(&state);
    }

    /// Drops everything that `state` does not refer to. Later commands may have been applied.
    pub fn collect_garbage_as_of(&mut self, state: &Broker) {
        let retained = state.retained_bytes();
        for segment in state.segments() {
            let store = &self.segments.store;
            if !retained.contains_key(&segment.last) {
                if store
                    .inventory(Epoch::default())
                    .unwrap()
                    .release_segment(segment, 0)
                    .is_ok()
                {
                    self.apply(Command::Forget(vec![segment.last]));
                }
            } else if segment.object.is_none() && store.has_file(segment) {
                store
                    .rewrite_segment(segment, &state.retained_in(segment.last), u64::MAX)
                    .unwrap();
            }
        }

        let store = &self.segments.store;
        let state = self.state.lock().frozen_view();
        store.delete_forgotten_files(&state).unwrap();

        let reviewed = store.inventory(Epoch::default()).unwrap().review(&state, 0);
        let is_down = *self.segments.tier.fault.lock() == TierFault::Down;
        assert_eq!(reviewed.is_err(), is_down);
    }

    /// Uploads a segment and returns its new description.
    pub fn upload_segment(&mut self, segment: &Segment) -> Result<Segment, SegmentError> {
        let object = self.segments.store.upload(segment, &Epoch::default())?;
        let segment = segment.last;
        self.apply(Command::Tiered { segment, object });
        Ok(*self.state.lock().segment_containing(segment).unwrap())
    }

    /// Loads up to `count` records of a queue of topic `t`, if the group's next pop needs them.
    pub fn load_records_if_needed(&mut self, group: &str, number: u32, count: usize) {
        let state = self.state.lock().frozen_view();
        let queue = state.topic("t").unwrap().queue(number).unwrap();
        let progress = state.group(group).and_then(|it| it.progress("t", number));
        let now_ms = state.timeout_ms(self.now_ms);
        let from = progress.and_then(|it| {
            it.postponed_to_load(queue, now_ms)
                .or(it.next_offset_to_load(queue, 1))
        });

        if let Some(from) = from {
            let records = self
                .segments
                .reader(&state)
                .records("t", number, from, count);
            self.apply(Command::Load(RecordLoad {
                group: group.into(),
                topic: "t".into(),
                queue: number,
                segment: queue.run_at(from).unwrap().segment,
                from,
                records: records.unwrap().into_iter().map(|(_, it)| it).collect(),
            }));
        }
    }
}
