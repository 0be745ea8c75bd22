//! The sealed index records that pops need.
//!
//! The state machine cannot read segment files. A group therefore keeps the records of its sealed
//! messages in flight, and a node supplies the next records with a [`Load`] before it pops.

use super::command::Load;
use super::group::{Group, Progress};
use super::in_flight::PopState;
use super::position::Position;
use super::queue::{Queue, Record};
use super::sealing::RunRecords;

/// Number of undelivered records that a group keeps at sealing. A group that is nearly up to date
/// then needs no load.
const KEPT_AT_SEALING: u64 = 64;

impl Group {
    /// Keeps the records of `runs` that the group's pops still need.
    pub(super) fn keep_sealed(&mut self, runs: &[RunRecords]) {
        for ((topic, queue), progress) in &mut self.progress {
            let at = runs.binary_search_by(|run| (&run.topic, run.queue).cmp(&(topic, *queue)));
            let (Ok(at), Some(handed)) = (at, &mut progress.handed) else {
                continue;
            };
            let run = &runs[at];
            let open = handed.flying.keys().chain(&handed.acked_early).copied();
            let needed = open.chain(handed.next..handed.next + KEPT_AT_SEALING);
            handed.sealed.extend(needed.filter_map(|offset| {
                let record = run.records.get(offset.checked_sub(run.start)? as usize)?;
                Some((offset, *record))
            }));
            handed.drop_unneeded_records();
        }
    }

    pub(super) fn load(&mut self, load: &Load) {
        let progress = self.progress.get_mut(&(load.topic.clone(), load.queue));
        if let Some(handed) = progress.and_then(|progress| progress.handed.as_mut()) {
            let records = load.records.iter().copied();
            handed.sealed.extend((load.from..).zip(records));
            handed.drop_unneeded_records();
        }
    }
}

impl Progress {
    /// Returns the record at `offset` if it is available to the state machine.
    pub(super) fn record(&self, queue: &Queue, offset: u64) -> Option<Record> {
        self.handed.as_ref()?.record(queue, offset)
    }

    /// Returns the offset from which records must be loaded so that a pop can take `count` new
    /// messages.
    pub fn to_load(&self, queue: &Queue, count: u32) -> Option<u64> {
        let handed = self.handed.as_ref()?;
        let next = handed.next.max(queue.first());
        let mut wanted = next..queue.first_unsealed().min(next + u64::from(count));
        wanted.find(|offset| !handed.sealed.contains_key(offset))
    }

    /// Returns the positions of the first due redelivery and of the next new message.
    pub fn upcoming(&self, queue: &Queue, now_ms: u64) -> impl Iterator<Item = Position> {
        self.handed.iter().flat_map(move |handed| {
            let due = handed.due.first().filter(|(ms, _)| *ms <= now_ms);
            let offsets = due.map(|(_, offset)| *offset).into_iter();
            let offsets = offsets.chain([handed.next]);
            offsets.filter_map(move |offset| Some(handed.record(queue, offset)?.place))
        })
    }
}

impl PopState {
    pub(super) fn record(&self, queue: &Queue, offset: u64) -> Option<Record> {
        let sealed = || self.sealed.get(&offset).filter(|_| offset >= queue.first());
        queue.unsealed(offset).or_else(|| sealed().copied())
    }

    fn drop_unneeded_records(&mut self) {
        self.sealed.retain(|offset, _| {
            *offset >= self.next
                || self.flying.contains_key(offset)
                || self.acked_early.contains(offset)
        });
    }
}
