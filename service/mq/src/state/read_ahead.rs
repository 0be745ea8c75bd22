//! The sealed index records that pops need.
//!
//! The state machine cannot read segment files. A group therefore keeps the records of its sealed
//! messages in flight, and a node supplies the next records with a [`RecordLoad`] before it pops.

use super::command::{Postpone, RecordLoad};
use super::group::{ConsumerProgress, Group};
use super::in_flight::{InFlightMessage, PopState};
use super::pop::IN_FLIGHT_MAX;
use super::position::Position;
use super::queue::{IndexRecord, Queue};
use super::sealing::RunRecords;

/// Number of undelivered records that a group keeps at sealing. A group that is nearly up to date
/// then needs no load.
const KEPT_AT_SEALING: u64 = 64;

impl Group {
    /// Keeps the records of `runs` that the group's pops still need.
    pub(super) fn retain_needed_records(&mut self, runs: &[RunRecords]) {
        for ((topic, queue), progress) in &mut self.progress {
            let run_index =
                runs.binary_search_by(|run| (&run.topic, run.queue).cmp(&(topic, *queue)));
            let (Ok(run_index), Some(pop_state)) = (run_index, &mut progress.handed) else {
                continue;
            };

            let run = &runs[run_index];
            let outstanding = pop_state
                .flying
                .keys()
                .chain(&pop_state.acked_early)
                .copied();
            let needed = outstanding.chain(pop_state.next..pop_state.next + KEPT_AT_SEALING);
            pop_state.sealed.extend(needed.filter_map(|offset| {
                let record = run.records.get(offset.checked_sub(run.start)? as usize)?;
                Some((offset, *record))
            }));
            pop_state.drop_unneeded_records();
        }
    }

    pub(super) fn load_records(&mut self, load: &RecordLoad) {
        let progress = self.progress.get_mut(&(load.topic.clone(), load.queue));
        if let Some(pop_state) = progress.and_then(|progress| progress.handed.as_mut()) {
            let records = load.records.iter().copied();
            pop_state.sealed.extend((load.from..).zip(records));

            let loaded = load.from..load.from + load.records.len() as u64;
            for offset in pop_state.postponed.take(loaded) {
                pop_state.flying.insert(offset, InFlightMessage::unsent());
                pop_state.due.insert((0, offset));
            }
            pop_state.drop_unneeded_records();
        }
    }

    /// Passes over the rest of an unreadable run, which ends at `run_end`.
    pub(super) fn postpone(&mut self, postpone: &Postpone, run_end: u64, first: u64, now_ms: u64) {
        if self.is_ordered_in(&postpone.topic, postpone.queue) {
            return;
        }
        let key = (postpone.topic.clone(), postpone.queue);
        let progress = self.progress.get_mut(&key);
        let Some(pop_state) = progress.and_then(|progress| progress.handed.as_mut()) else {
            return;
        };

        if postpone.offset == pop_state.next.max(first) {
            pop_state.postponed.add(postpone.offset..run_end, now_ms);
            pop_state.next = run_end;
        } else {
            pop_state.postponed.back_off(postpone.offset, now_ms);
        }
    }
}

impl ConsumerProgress {
    /// Returns the record at `offset` if it is available to the state machine.
    pub(super) fn record_at(&self, queue: &Queue, offset: u64) -> Option<IndexRecord> {
        self.handed.as_ref()?.record_at(queue, offset)
    }

    /// Returns the offset from which records must be loaded so that a pop can take `count` new
    /// messages.
    pub fn next_offset_to_load(&self, queue: &Queue, count: u32) -> Option<u64> {
        let pop_state = self.handed.as_ref()?;
        let next = pop_state.next.max(queue.first_offset());
        let mut wanted = next..queue.first_unsealed().min(next + u64::from(count));
        wanted.find(|offset| !pop_state.sealed.contains_key(offset))
    }

    /// Returns the offset from which the records of postponed messages should be loaded now.
    pub fn postponed_to_load(&self, queue: &Queue, now_ms: u64) -> Option<u64> {
        let pop_state = self.handed.as_ref()?;
        let has_due_message = pop_state.due.first().is_some_and(|(ms, _)| *ms <= now_ms);
        let is_due = pop_state.postponed_due_ms()? <= now_ms && !has_due_message;

        let offset = pop_state.postponed.next_load().filter(|_| is_due)?;
        Some(offset.max(queue.first_offset()))
    }

    /// Returns the positions of the first due redelivery and of the next new message.
    pub fn upcoming_positions(&self, queue: &Queue, now_ms: u64) -> impl Iterator<Item = Position> {
        self.handed.iter().flat_map(move |pop_state| {
            let due = pop_state.due.first().filter(|(ms, _)| *ms <= now_ms);
            let offsets = due
                .map(|(_, offset)| *offset)
                .into_iter()
                .chain([pop_state.next]);
            offsets.filter_map(move |offset| Some(pop_state.record_at(queue, offset)?.place))
        })
    }
}

impl PopState {
    pub(super) fn record_at(&self, queue: &Queue, offset: u64) -> Option<IndexRecord> {
        let sealed = || {
            self.sealed
                .get(&offset)
                .filter(|_| offset >= queue.first_offset())
        };
        queue.unsealed_record(offset).or_else(|| sealed().copied())
    }

    /// Returns the time at which postponed messages are loaded, if they can be put in flight.
    pub(super) fn postponed_due_ms(&self) -> Option<u64> {
        let has_capacity = self.flying.len() < IN_FLIGHT_MAX;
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
