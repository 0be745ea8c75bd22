//! Sealing, which moves messages and their index from the log and from memory to segment files.
//!
//! 1. [`Command::Seal`] ends a range of log entries. Each queue replaces the records of that range
//!    with one [`SealedRun`]. The records stay in memory as an [`UnwrittenRuns`] segment.
//! 2. Each node writes its own file of the segment and calls [`Broker::mark_written`]. Only then
//!    does it delete the entries.
//! 3. [`Command::Tiered`] records that a verified copy is in object storage. The restore of a
//!    self-contained backup reverses this step with [`Command::Untiered`].
//! 4. [`Command::Forget`] removes a segment that holds no retained message.
//!
//! Nodes drop messages from their files without coordination. This is safe because a sealed message
//! that nothing refers to never gets a reference again.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use diwan_storage_log::RequiredObject;
use serde::{Deserialize, Serialize};

use super::broker::Broker;
use super::command::{Command, CommandResult, Postpone, RecordLoad};
use super::position::{Name, Position, PositionTarget};
use super::queue::IndexRecord;
use super::run::SealedRun;

/// A sealed range of log entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// Index of the first entry.
    pub first: u64,
    /// Index of the last entry. It is also the number of the segment.
    pub last: u64,
    /// Time of sealing, in milliseconds since the Unix epoch. It distinguishes a segment from an
    /// earlier one with its number, which can exist after a restore.
    pub sealed_ms: u64,
    /// The copy in object storage, if there is one.
    pub object: Option<TieredObject>,
}

impl Segment {
    /// Returns the name of the segment. Its file and its objects are named after it.
    pub fn name(&self) -> String {
        format!("{:020}-{}", self.last, self.sealed_ms)
    }

    /// Returns the name of the segment's file.
    pub fn file_name(&self) -> String {
        format!("{}.seg", self.name())
    }

    /// Returns the name of an object of this segment. Members and clusters may upload different
    /// files of a segment, so the name includes the checksum.
    pub fn object_name(&self, object: TieredObject) -> String {
        format!("{}/{:08x}.seg", self.name(), object.checksum)
    }

    pub(super) fn required_object(&self) -> Option<RequiredObject> {
        self.object.map(|object| RequiredObject {
            name: self.object_name(object),
            bytes: object.bytes,
            file: self.file_name(),
        })
    }

    /// Returns the command after which a tiered segment is stored in its file again, or `None` if
    /// `file_name` is not that of a segment. Only a restore may append this command to the log.
    pub fn return_to_disk(file_name: &str) -> Option<Command> {
        let (number, _) = file_name.split_once('-')?;
        Some(Command::Untiered(number.parse().ok()?))
    }
}

/// A verified copy of a segment in object storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TieredObject {
    pub bytes: u64,
    /// CRC-32C of the object without its last four bytes, which repeat this value.
    pub checksum: u32,
}

/// The index records of one [`SealedRun`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunRecords {
    pub topic: Name,
    pub queue: u32,
    /// Offset of the first record.
    pub start: u64,
    pub records: Vec<IndexRecord>,
}

/// The records of a segment whose file this node has not written yet, by topic and queue.
pub type UnwrittenRuns = Arc<Vec<RunRecords>>;

/// The current location of a message's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageLocation {
    /// The message is at byte `at` of a log entry.
    Log { index: u64, at: usize },
    /// The message is in a segment file, under the position at which it was first stored.
    Segment(Segment, Position),
}

/// Consecutive index records of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordLookup {
    /// The offsets and records. The list is empty at the end of the queue.
    InMemory(Vec<(u64, IndexRecord)>),
    /// The records of these offsets must be read from a segment file.
    Sealed(Segment, Range<u64>),
}

impl Broker {
    /// Returns the index of the last sealed entry, or 0 if nothing is sealed.
    pub fn last_sealed_index(&self) -> u64 {
        self.head.sealed
    }

    /// Returns all segments, the oldest first.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = &Segment> {
        self.segments.iter().map(|(_, segment)| segment)
    }

    /// Returns the segment that contains the entry `index`.
    pub fn segment_containing(&self, index: u64) -> Option<&Segment> {
        let (_, segment) = self.segments.iter_from(index).next()?;
        (segment.first <= index).then_some(segment)
    }

    /// Returns the records of a segment whose file this node has not written yet.
    pub fn unwritten_runs(&self, segment: u64) -> Option<&UnwrittenRuns> {
        self.unwritten.get(&segment)
    }

    /// Returns the oldest segment whose file this node has not written yet.
    pub fn first_unwritten(&self) -> Option<&Segment> {
        self.segments.get(self.unwritten.first_key()?)
    }

    /// Returns whether a segment has messages that are neither in object storage nor readable from
    /// a log that starts at `first_entry`.
    pub fn needs_file(&self, segment: &Segment, first_entry: u64) -> bool {
        let Some(runs) = self.unwritten_runs(segment.last) else {
            return segment.object.is_none();
        };
        let deleted_entries = segment.first..first_entry;
        if deleted_entries.is_empty() {
            return false;
        }

        // Releases without segments have deleted entries that nothing refers to.
        let queued = runs
            .iter()
            .flat_map(|run| &run.records)
            .map(|record| record.place);
        let mut positions = queued.chain(self.retained_in(segment.last).positions);
        positions.any(|position| deleted_entries.contains(&self.origin_entry_index(position)))
    }

    /// Records that this node's file of a segment is durable. This is the only change of the state
    /// that is not replicated, and no command's result depends on it.
    pub fn mark_written(&mut self, segment: u64) {
        self.unwritten.remove(&segment);
    }

    /// Returns the position at which a message was first stored. It differs from `position` for
    /// retries and dead letters.
    pub fn origin_of(&self, position: Position) -> Option<Position> {
        match position.target() {
            PositionTarget::Entry { .. } => Some(position),
            PositionTarget::Copy(number) => self.copies.get(&number).map(|copy| copy.of),
        }
    }

    /// Returns the location of a message's bytes, or `None` if they have been deleted.
    pub fn locate(&self, position: Position) -> Option<MessageLocation> {
        let origin = self.origin_of(position)?;
        let PositionTarget::Entry {
            index,
            entry_offset: at,
        } = origin.target()
        else {
            return None;
        };
        if index <= self.head.sealed {
            let segment = self.segment_containing(index)?;
            if !self.unwritten.contains_key(&segment.last) {
                return Some(MessageLocation::Segment(*segment, origin));
            }
        }
        Some(MessageLocation::Log { index, at })
    }

    /// Returns up to `count` records of a queue, from offset `from` or from the queue's start. The
    /// result may end early, at the end of a run.
    pub fn look_up_records(
        &self,
        topic: &str,
        number: u32,
        from: u64,
        count: usize,
    ) -> RecordLookup {
        let Some(queue) = self.topic(topic).and_then(|topic| topic.queue(number)) else {
            return RecordLookup::InMemory(Vec::new());
        };

        let from = from.max(queue.first_offset());
        let run = queue.run_at(from);
        let Some((run, segment)) =
            run.and_then(|run| Some((run, self.segments.get(&run.segment)?)))
        else {
            return RecordLookup::InMemory(queue.unsealed_from(from).take(count).collect());
        };

        let offsets = from..run.end.min(from.saturating_add(count as u64));
        let unwritten = self.unwritten_runs(run.segment).and_then(|runs| {
            let run_index = runs.binary_search_by(|candidate| {
                (&*candidate.topic, candidate.queue).cmp(&(topic, number))
            });
            runs.get(run_index.ok()?)
        });
        match unwritten {
            Some(run) => {
                let records = run.records.iter().skip((from - run.start) as usize);
                RecordLookup::InMemory(offsets.zip(records.copied()).collect())
            }
            None => RecordLookup::Sealed(*segment, offsets),
        }
    }

    /// Turns the entries up to index `through` into a segment, whose index records leave memory
    /// once its file is written. A repeated or premature seal changes nothing.
    pub(super) fn seal(&mut self, through: u64, now_ms: u64) -> CommandResult {
        let first = self.head.sealed + 1;
        if !(first..self.head.index).contains(&through) {
            return CommandResult::Done;
        }

        let runs = self.sealable_runs(through);
        // Groups that pop keep their own copies of the records that they still need.
        for (name, group) in self.groups.clone().iter() {
            if group
                .all_progress()
                .any(|(.., progress)| progress.has_pop_state())
            {
                let mut group = Arc::clone(group);
                Arc::make_mut(&mut group).retain_needed_records(&runs);
                self.groups.insert(name.clone(), group);
            }
        }

        // Each queue replaces the records by a summary of their run.
        for records in &runs {
            let run = self.summarize_run(records, first..through + 1);
            if let Some(topic) = self.topics.get_mut(&records.topic) {
                Arc::make_mut(topic).queues[records.queue as usize].seal(run);
            }
        }

        // A segment file has its own index of keys.
        let end = Position::entry(through + 1, 0);
        let unsealed = self
            .keys
            .unsealed_from(0)
            .find(|(_, key)| key.place >= end)
            .map_or(u64::MAX, |(offset, _)| offset);
        self.keys.trim(unsealed, |_| {});

        let segment = Segment {
            first,
            last: through,
            sealed_ms: now_ms,
            object: None,
        };
        self.segments.insert(through, segment);
        self.unwritten.insert(through, Arc::new(runs));
        self.head.sealed = through;
        CommandResult::Done
    }

    /// Returns the leading unsealed records of each queue that were stored up to entry `through`.
    /// The queues of retries and dead letters stay in memory, because commands edit them.
    fn sealable_runs(&self, through: u64) -> Vec<RunRecords> {
        let end = Position::entry(through + 1, 0);
        let is_copy_topic = |name: &Name| name.starts_with("%RETRY%") || name.starts_with("%DLQ%");
        let mut runs = Vec::new();
        for (name, topic) in self.topics().filter(|(name, _)| !is_copy_topic(name)) {
            for (number, queue) in topic.queues() {
                let records = queue.unsealed_from(0).map(|(_, record)| record);
                let records: Vec<_> = records.take_while(|record| record.place < end).collect();
                if !records.is_empty() {
                    runs.push(RunRecords {
                        topic: name.clone(),
                        queue: number,
                        start: queue.first_unsealed(),
                        records,
                    });
                }
            }
        }
        runs
    }

    fn summarize_run(&self, sealed: &RunRecords, entries: Range<u64>) -> SealedRun {
        let mut oldest = u64::MAX;
        let mut newest = 0;
        let mut bytes = 0;
        let mut late = BTreeMap::<u64, u64>::new();
        for record in &sealed.records {
            let index = self.origin_entry_index(record.place);
            (oldest, newest) = (oldest.min(index), newest.max(index));
            if entries.contains(&index) {
                bytes += u64::from(record.bytes);
            } else if let Some(segment) = self.segment_containing(index) {
                *late.entry(segment.last).or_default() += u64::from(record.bytes);
            }
        }

        SealedRun {
            start: sealed.start,
            end: sealed.start + sealed.records.len() as u64,
            segment: entries.end - 1,
            oldest,
            newest,
            bytes,
            late: late.into_iter().collect(),
        }
    }

    pub(super) fn mark_tiered(&mut self, number: u64, object: TieredObject) -> CommandResult {
        if let Some(segment) = self.segments.get_mut(&number) {
            // After a change of leader, two nodes may have uploaded the segment. The first copy
            // stays.
            segment.object.get_or_insert(object);
            self.unwritten.remove(&number);
        }
        CommandResult::Done
    }

    pub(super) fn mark_untiered(&mut self, number: u64) -> CommandResult {
        if let Some(segment) = self.segments.get_mut(&number) {
            segment.object = None;
        }
        CommandResult::Done
    }

    pub(super) fn forget_segments(&mut self, numbers: &[u64]) -> CommandResult {
        for number in numbers {
            self.segments.remove(number);
            self.unwritten.remove(number);
        }
        CommandResult::Done
    }

    /// Hands sealed records to a group's pop state, unless the topic has been recreated.
    pub(super) fn load_records(&mut self, load: RecordLoad) -> CommandResult {
        let queue = self
            .topic(&load.topic)
            .and_then(|topic| topic.queue(load.queue));
        let run = queue.and_then(|queue| queue.run_at(load.from));
        let end = load.from.saturating_add(load.records.len() as u64);
        if run.is_some_and(|run| run.segment == load.segment && end <= run.end)
            && let Some(group) = self.groups.get_mut(&load.group)
        {
            Arc::make_mut(group).load_records(&load);
        }
        CommandResult::Done
    }

    pub(super) fn postpone(&mut self, postpone: &Postpone, now_ms: u64) -> CommandResult {
        let topic = self.topics.get(&postpone.topic);
        if let Some(queue) = topic.and_then(|topic| topic.queue(postpone.queue))
            && let Some(run) = queue.run_at(postpone.offset)
            && let Some(group) = self.groups.get_mut(&postpone.group)
        {
            Arc::make_mut(group).postpone(postpone, run.end, queue.first_offset(), now_ms);
        }
        CommandResult::Done
    }

    /// Returns whether a send-back may refer to the message at `position`, which the sender has
    /// found at `from`. A sealed message must still be in its queue, or its bytes may be deleted.
    pub(super) fn may_refer_to(&self, position: Position, from: Option<&(Name, u32, u64)>) -> bool {
        let PositionTarget::Entry { index, .. } = position.target() else {
            return true;
        };

        let is_queued = |(topic, number, offset): &(Name, u32, u64)| {
            let queue = self.topic(topic).and_then(|topic| topic.queue(*number));
            queue.is_some_and(|queue| match queue.unsealed_record(*offset) {
                Some(record) => self.origin_of(record.place) == Some(position),
                None => queue
                    .run_at(*offset)
                    .is_some_and(|run| (run.oldest..=run.newest).contains(&index)),
            })
        };

        index > self.head.sealed || from.is_some_and(is_queued)
    }
}
