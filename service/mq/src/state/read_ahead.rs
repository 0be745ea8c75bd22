//! The sealed index records that pops need.
//!
//! The state machine cannot read segment files. A group therefore keeps the records of its sealed
//! messages in flight, and a node supplies the next records with a [`Load`] before it pops.

use super::command::{Load, Postpone};
use super::group::{Group, Progress};
use super::in_flight::{InFlightMessage, PopState};
use super::pop::FLYING_MAX;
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

            let loaded = load.from..load.from + load.records.len() as u64;
            for offset in handed.postponed.take(loaded) {
                handed.flying.insert(offset, InFlightMessage::unsent());
                handed.due.insert((0, offset));
            }
            handed.drop_unneeded_records();
        }
    }

    /// Passes over the rest of an unreadable run, which ends at `run_end`.
    pub(super) fn postpone(&mut self, postpone: &Postpone, run_end: u64, first: u64, now_ms: u64) {
        if self.is_ordered_in(&postpone.topic, postpone.queue) {
            return;
        }
        let key = (postpone.topic.clone(), postpone.queue);
        let progress = self.progress.get_mut(&key);
        let Some(handed) = progress.and_then(|progress| progress.handed.as_mut()) else {
            return;
        };

        if postpone.offset == handed.next.max(first) {
            handed.postponed.add(postpone.offset..run_end, now_ms);
            handed.next = run_end;
        } else {
            handed.postponed.back_off(postpone.offset, now_ms);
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

    /// Returns the offset from which the records of postponed messages should be loaded now.
    pub fn postponed_to_load(&self, queue: &Queue, now_ms: u64) -> Option<u64> {
        let handed = self.handed.as_ref()?;
        let has_due_message = handed.due.first().is_some_and(|(ms, _)| *ms <= now_ms);
        let is_due = handed.postponed_due_ms()? <= now_ms && !has_due_message;

        let offset = handed.postponed.next_load().filter(|_| is_due)?;
        Some(offset.max(queue.first()))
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

    /// Returns the time at which postponed messages are loaded, if they can be put in flight.
    pub(super) fn postponed_due_ms(&self) -> Option<u64> {
        let has_capacity = self.flying.len() < FLYING_MAX;
        self.postponed.due_ms().filter(|_| has_capacity)
    }

    fn drop_unneeded_records(&mut self) {
        self.sealed.retain(|offset, _| {
            *offset >= self.next
                || self.flying.contains_key(offset)
                || self.acked_early.contains(offset)
        });
    }
}
