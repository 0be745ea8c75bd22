//! Lookups that cover both the records in memory and the sealed segments.

use std::collections::BTreeSet;

use super::error::SegmentError;
use super::file::{Access, SegmentFile};
use super::format::{NONE, Placement};
use super::store::Store;
use crate::state::{
    Broker, Name, Position, Record, Records, Segment, StoredMessage, Target, Topic,
};

/// A message's location in its topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Queued {
    pub topic: Name,
    pub queue: u32,
    pub offset: u64,
    pub place: Position,
}

/// Returns the placement of a message whose bytes are in this file.
fn stored(
    file: &SegmentFile,
    at: Position,
    access: Access,
) -> Result<Option<Placement>, SegmentError> {
    Ok(file.placement(at, access)?.filter(|it| it.block != NONE))
}

#[expect(
    clippy::missing_errors_doc,
    reason = "the error type lists the reasons"
)]
impl Store {
    /// Reads a message and its store time. Returns `None` if the segment has no such message.
    pub fn message(
        &self,
        segment: &Segment,
        origin: Position,
        access: Access,
    ) -> Result<Option<(u64, StoredMessage)>, SegmentError> {
        self.with(segment, access, |file| {
            let Some(placement) = stored(file, origin, access)? else {
                return Ok(None);
            };
            let block = file.block(&placement, access)?;
            let message = StoredMessage::read(&block, placement.at as usize);
            let message = message.ok_or_else(|| file.corrupt("invalid message"))?;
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
        let placement = self.with(segment, access, |file| stored(file, origin, access))?;
        Ok(placement.map(|it| it.stored_ms))
    }
}

/// A view of all messages of a log. Its methods fail if a segment cannot be read.
#[derive(Clone, Copy)]
pub struct Reader<'a> {
    /// A [frozen](Broker::frozen) state.
    pub state: &'a Broker,
    pub store: &'a Store,
    pub access: Access,
}

#[expect(clippy::missing_errors_doc, reason = "the type documents its errors")]
impl Reader<'_> {
    /// Like [`Broker::records`], but also reads sealed records.
    pub fn records(
        self,
        topic: &str,
        queue: u32,
        from: u64,
        count: usize,
    ) -> Result<Vec<(u64, Record)>, SegmentError> {
        match self.state.records(topic, queue, from, count) {
            Records::InMemory(records) => Ok(records),
            Records::Sealed(segment, offsets) => {
                let read =
                    |file: &SegmentFile| file.records((topic, queue), offsets.clone(), self.access);
                let records = self.store.with(&segment, self.access, read)?;
                Ok(offsets.zip(records).collect())
            }
        }
    }

    /// Finds the message at `place` in the queues of `topic`, or of all topics.
    pub fn find(
        self,
        topic: Option<&str>,
        place: Position,
    ) -> Result<Option<Queued>, SegmentError> {
        let origin = self.state.origin_of(place).map(Position::target);
        let Some(Target::Entry { index, .. }) = origin else {
            return Ok(None);
        };
        let is_wanted = |it: &Queued| topic.is_none_or(|name| name == &*it.topic);
        let own = self
            .state
            .segment_of(index)
            .filter(|_| place < Position::copy(0));
        if let Some(own) = own
            && let Some(found) = self.find_in(own, place)?
        {
            return Ok(Some(found).filter(is_wanted));
        }
        let mut later = BTreeSet::new();
        for topic in selected(self.state, topic) {
            for (number, queue) in topic.queues() {
                if let Some(offset) = queue.find(place, index) {
                    return Ok(Some(Queued {
                        topic: topic.config.name.clone(),
                        queue: number,
                        offset,
                        place,
                    }));
                }
                let runs = own.into_iter().flat_map(|own| {
                    let runs = queue
                        .runs()
                        .filter(|it| (it.oldest..=it.newest).contains(&index));
                    runs.filter(|run| run.late.iter().any(|(segment, _)| *segment == own.last))
                });
                later.extend(runs.map(|run| run.segment));
            }
        }
        for segment in later.into_iter().filter_map(|it| self.state.segment_of(it)) {
            if let Some(found) = self.find_in(segment, place)? {
                return Ok(Some(found).filter(is_wanted));
            }
        }
        Ok(None)
    }

    /// Finds a message among the retained runs of one segment.
    fn find_in(self, segment: &Segment, place: Position) -> Result<Option<Queued>, SegmentError> {
        let found = match self.state.unwritten(segment.last) {
            Some(runs) => runs.iter().find_map(|run| {
                let at = run.records.iter().position(|it| it.place == place)?;
                Some((run.topic.clone(), run.queue, run.start + at as u64))
            }),
            None => self.store.with(segment, self.access, |file| {
                let placement = file.placement(place, self.access)?;
                let run = placement.and_then(|it| file.directory.run_of(it.record));
                Ok(run.map(|(run, offset)| (run.topic.clone(), run.queue, offset)))
            })?,
        };
        Ok(found.and_then(|(topic, queue, offset)| {
            let run = self.state.topic(&topic)?.queue(queue)?.run_at(offset)?;
            (run.segment == segment.last).then_some(Queued {
                topic,
                queue,
                offset,
                place,
            })
        }))
    }
}

/// Returns the topic with this name, or all topics if there is no name.
pub(super) fn selected<'a>(state: &'a Broker, name: Option<&str>) -> Vec<&'a Topic> {
    match name {
        Some(name) => Vec::from_iter(state.topic(name).map(|topic| &**topic)),
        None => Vec::from_iter(state.topics().map(|(_, topic)| &**topic)),
    }
}
