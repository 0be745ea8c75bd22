//! Lookups that cover both the records in memory and the sealed segments.

use std::collections::BTreeSet;

use super::error::SegmentError;
use super::file::{Access, SegmentFile};
use super::format::{NONE, Placement};
use super::store::SegmentStore;
use crate::state::{
    Broker, IndexRecord, Name, Position, PositionTarget, RecordLookup, Segment, StoredMessage,
    Topic,
};

/// A message's location in its topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuedMessage {
    pub topic: Name,
    pub queue: u32,
    pub offset: u64,
    pub position: Position,
}

/// Returns the placement of a message whose bytes are in this file.
fn stored_placement(
    file: &SegmentFile,
    position: Position,
    access: Access,
) -> Result<Option<Placement>, SegmentError> {
    Ok(file
        .find_placement(position, access)?
        .filter(|placement| placement.block != NONE))
}

#[expect(
    clippy::missing_errors_doc,
    reason = "the error type lists the reasons"
)]
impl SegmentStore {
    /// Reads a message and its store time. Returns `None` if the segment has no such message.
    pub fn read_message(
        &self,
        segment: &Segment,
        origin: Position,
        access: Access,
    ) -> Result<Option<(u64, StoredMessage)>, SegmentError> {
        self.with_segment_file(segment, access, |file| {
            let Some(placement) = stored_placement(file, origin, access)? else {
                return Ok(None);
            };

            let block = file.read_block(&placement, access)?;
            let message = StoredMessage::read(&block, placement.offset_in_block as usize)
                .ok_or_else(|| file.corruption_error("invalid message"))?;
            Ok(Some((placement.stored_ms, message)))
        })
    }

    /// Returns the store time of a message without reading the message.
    pub fn stored_ms(
        &self,
        segment: &Segment,
        origin: Position,
        access: Access,
    ) -> Result<Option<u64>, SegmentError> {
        let placement = self.with_segment_file(segment, access, |file| {
            stored_placement(file, origin, access)
        })?;
        Ok(placement.map(|placement| placement.stored_ms))
    }
}

/// A view of all messages of a log. Its methods fail if a segment cannot be read.
#[derive(Clone, Copy)]
pub struct IndexReader<'a> {
    /// A [frozen](Broker::frozen) state.
    pub state: &'a Broker,
    pub store: &'a SegmentStore,
    pub access: Access,
}

#[expect(clippy::missing_errors_doc, reason = "the type documents its errors")]
impl IndexReader<'_> {
    /// Like [`Broker::look_up_records`], but also reads sealed records.
    pub fn records(
        self,
        topic: &str,
        queue: u32,
        from: u64,
        count: usize,
    ) -> Result<Vec<(u64, IndexRecord)>, SegmentError> {
        match self.state.look_up_records(topic, queue, from, count) {
            RecordLookup::InMemory(records) => Ok(records),
            RecordLookup::Sealed(segment, offsets) => {
                let read = |file: &SegmentFile| {
                    file.read_records((topic, queue), offsets.clone(), self.access)
                };
                let records = self.store.with_segment_file(&segment, self.access, read)?;
                Ok(offsets.zip(records).collect())
            }
        }
    }

    /// Finds the message at `position` in the queues of `topic`, or of all topics.
    pub fn find_message(
        self,
        topic: Option<&str>,
        position: Position,
    ) -> Result<Option<QueuedMessage>, SegmentError> {
        let origin = self.state.origin_of(position).map(Position::target);
        let Some(PositionTarget::Entry { index, .. }) = origin else {
            return Ok(None);
        };

        let is_wanted = |message: &QueuedMessage| topic.is_none_or(|name| name == &*message.topic);

        // Most sealed messages are indexed by the segment that has their bytes. Retries and dead
        // letters are never sealed.
        let origin_segment = self
            .state
            .segment_containing(index)
            .filter(|_| position < Position::copy(0));
        if let Some(origin_segment) = origin_segment
            && let Some(message) = self.find_in_segment(origin_segment, position)?
        {
            return Ok(Some(message).filter(is_wanted));
        }

        // Search the unsealed records. A delayed or half message may have entered its queue after
        // its bytes were sealed, so also collect the later segments that can index it.
        let mut later_segments = BTreeSet::new();
        for topic in selected_topics(self.state, topic) {
            for (number, queue) in topic.queues() {
                if let Some(offset) = queue.find_offset(position, index) {
                    return Ok(Some(QueuedMessage {
                        topic: topic.config.name.clone(),
                        queue: number,
                        offset,
                        position,
                    }));
                }

                let runs = origin_segment.into_iter().flat_map(|origin_segment| {
                    let runs = queue
                        .runs()
                        .filter(|run| (run.oldest..=run.newest).contains(&index));
                    runs.filter(|run| {
                        run.late
                            .iter()
                            .any(|(segment, _)| *segment == origin_segment.last)
                    })
                });
                later_segments.extend(runs.map(|run| run.segment));
            }
        }

        for segment in later_segments
            .into_iter()
            .filter_map(|number| self.state.segment_containing(number))
        {
            if let Some(message) = self.find_in_segment(segment, position)? {
                return Ok(Some(message).filter(is_wanted));
            }
        }

        Ok(None)
    }

    /// Finds a message among the retained runs of one segment.
    fn find_in_segment(
        self,
        segment: &Segment,
        position: Position,
    ) -> Result<Option<QueuedMessage>, SegmentError> {
        let found = match self.state.unwritten_runs(segment.last) {
            Some(runs) => runs.iter().find_map(|run| {
                let index = run.records.iter().position(|it| it.place == position)?;
                Some((run.topic.clone(), run.queue, run.start + index as u64))
            }),
            None => self.store.with_segment_file(segment, self.access, |file| {
                let placement = file.find_placement(position, self.access)?;
                let run = placement.and_then(|it| file.directory.run_and_offset_of_row(it.record));
                Ok(run.map(|(run, offset)| (run.topic.clone(), run.queue, offset)))
            })?,
        };

        Ok(found.and_then(|(topic, queue, offset)| {
            let run = self.state.topic(&topic)?.queue(queue)?.run_at(offset)?;
            (run.segment == segment.last).then_some(QueuedMessage {
                topic,
                queue,
                offset,
                position,
            })
        }))
    }
}

/// Returns the topic with this name, or all topics if there is no name.
pub(super) fn selected_topics<'a>(state: &'a Broker, name: Option<&str>) -> Vec<&'a Topic> {
    match name {
        Some(name) => Vec::from_iter(state.topic(name).map(|topic| &**topic)),
        None => Vec::from_iter(state.topics().map(|(_, topic)| &**topic)),
    }
}
