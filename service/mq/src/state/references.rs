//! Finds the retained messages of each segment. These functions scan the index that is in memory,
//! so call them on a [frozen](Broker::frozen) state.

use std::collections::{BTreeMap, BTreeSet};

use super::broker::Broker;
use super::position::{Name, Position};

/// The messages that a segment's file must keep.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetainedMessages {
    /// The first retained offset of each queue that has a run in the segment.
    pub queues: BTreeMap<(Name, u32), u64>,
    /// Messages that timers, open transactions and records in memory refer to.
    pub positions: BTreeSet<Position>,
    /// Whether runs of later segments refer to this one. It must then keep every message that is
    /// not in one of its own runs.
    pub has_late: bool,
}

enum Reference<'a> {
    Run(&'a Name, u32, u64),
    Late,
    Message(Position),
}

impl Broker {
    /// Passes each reference to `visit`, with a log index in its segment and its estimated size.
    fn for_each_reference(&self, mut visit: impl FnMut(u64, Reference<'_>, u64)) {
        let timed = self
            .delayed_messages()
            .map(|(_, position, waiter)| (position, waiter.bytes));
        let halves = self
            .half_messages()
            .map(|(position, half)| (position, half.waiter.bytes));
        let queues = self.topics.values().flat_map(|topic| &topic.queues);
        let queued = queues
            .flat_map(|queue| queue.unsealed_from(0))
            .map(|(_, record)| (record.place, record.bytes));

        for (position, bytes) in timed.chain(halves).chain(queued) {
            if let Some(origin) = self.origin_of(position) {
                let index = self.origin_entry_index(origin);
                visit(index, Reference::Message(origin), bytes.into());
            }
        }

        for (name, topic) in self.topics() {
            for (number, queue) in topic.queues() {
                for run in queue.runs() {
                    let first = run.start.max(queue.first_offset());
                    let bytes = run.bytes * (run.end - first) / (run.end - run.start);
                    visit(run.segment, Reference::Run(name, number, first), bytes);
                    for (segment, bytes) in &run.late {
                        visit(*segment, Reference::Late, *bytes);
                    }
                }
            }
        }
    }

    /// Returns the estimated size of the retained messages by segment number. A segment is absent
    /// if nothing refers to it. The unsealed messages have the number `u64::MAX`.
    pub fn retained_bytes(&self) -> BTreeMap<u64, u64> {
        let mut sizes = BTreeMap::new();
        self.for_each_reference(|index, _, bytes| {
            let segment = self
                .segment_containing(index)
                .map_or(u64::MAX, |segment| segment.last);
            *sizes.entry(segment).or_default() += bytes;
        });
        sizes
    }

    /// Returns the retained messages of a segment.
    pub fn retained_in(&self, segment: u64) -> RetainedMessages {
        let mut retained = RetainedMessages::default();
        let Some(segment) = self.segment_containing(segment) else {
            return retained;
        };

        self.for_each_reference(|index, reference, _| match reference {
            _ if !(segment.first..=segment.last).contains(&index) => {}
            Reference::Run(topic, queue, first) => {
                retained.queues.insert((topic.clone(), queue), first);
            }
            Reference::Late => retained.has_late = true,
            Reference::Message(position) => drop(retained.positions.insert(position)),
        });
        retained
    }
}
