//! Searches for queued messages by key or unique ID, from the newest to the oldest.
//!
//! A search opens only the segments that can contain a result. It fails if one of them is
//! unreadable, so it never omits a message silently.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::error::SegmentError;
use super::file::SegmentFile;
use super::reader::{IndexReader, QueuedMessage, selected_topics};
use crate::state::{Position, PositionTarget, Segment};

/// Maximum number of messages in a page.
const PAGE_MESSAGES: usize = 10_000;
/// Time by which a store time may exceed the time at which its segment was sealed. Store times are
/// derived from the log's time, with a precision of 200 ms.
const STORE_TIME_ERROR_MS: u64 = 200;

/// The conditions of a search. Its results are only candidates: checksums can collide, and the
/// index does not have the time of every message. The caller must check each message.
#[derive(Clone, Debug)]
pub struct KeySearch<'a> {
    /// The only topic to search, or `None` for all topics.
    pub topic: Option<&'a str>,
    /// Checksums of the wanted keys and unique IDs.
    pub checksums: &'a BTreeSet<u32>,
    /// Period in which the messages were stored or became due, in milliseconds since the Unix
    /// epoch.
    pub period_ms: RangeInclusive<u64>,
}

#[expect(clippy::missing_errors_doc, reason = "the type documents its errors")]
impl IndexReader<'_> {
    /// Returns the newest `count` candidates of a [`KeySearch`].
    pub fn search(
        self,
        topic: Option<&str>,
        checksums: &BTreeSet<u32>,
        period_ms: RangeInclusive<u64>,
        count: usize,
    ) -> Result<Vec<QueuedMessage>, SegmentError> {
        let search = KeySearch {
            topic,
            checksums,
            period_ms,
        };

        let mut candidates = Vec::<QueuedMessage>::new();
        while candidates.len() < count {
            let page =
                self.search_page(&search, candidates.last().map(|queued| queued.position))?;
            if page.is_empty() {
                break;
            }
            candidates.extend(page);
        }

        candidates.truncate(count);
        Ok(candidates)
    }

    /// Returns the next candidates, the newest first. `before` is the position of the last
    /// candidate of the previous page. The page is empty only at the end of the search.
    ///
    /// A page ends with its segment, so a caller that has enough results opens no older one.
    pub fn search_page(
        self,
        search: &KeySearch<'_>,
        before: Option<Position>,
    ) -> Result<Vec<QueuedMessage>, SegmentError> {
        let before = before.unwrap_or(Position(u64::MAX));
        let unsealed = self.search_unsealed(search, before);
        if !unsealed.is_empty() {
            return Ok(unsealed);
        }

        let numbers = self.segments_to_search(search).into_iter().rev();
        let segments = numbers.filter_map(|number| self.state.segment_containing(number));
        for segment in segments.filter(|segment| Position::entry(segment.first, 0) < before) {
            let page = self.search_segment(search, segment, before)?;
            if !page.is_empty() {
                return Ok(page);
            }
        }
        Ok(Vec::new())
    }

    /// Searches the records in memory. It omits messages that were first stored in a segment,
    /// because the search of that segment finds them.
    fn search_unsealed(self, search: &KeySearch<'_>, before: Position) -> Vec<QueuedMessage> {
        let keys = self
            .state
            .unsealed_keys()
            .filter(|(checksum, _)| search.checksums.contains(checksum));
        let keyed: BTreeSet<_> = keys.map(|(_, position)| position).collect();
        let positions = Position::entry(self.state.last_sealed_index() + 1, 0)..before;

        let mut candidates = Vec::new();
        for topic in selected_topics(self.state, search.topic) {
            for (number, queue) in topic.queues() {
                let matches = queue.unsealed_from(0).filter(|(_, record)| {
                    positions.contains(&record.place)
                        && (search.checksums.contains(&record.id) || keyed.contains(&record.place))
                });
                candidates.extend(matches.map(|(offset, record)| QueuedMessage {
                    topic: topic.config.name.clone(),
                    queue: number,
                    offset,
                    position: record.place,
                }));
            }
        }

        candidates.sort_unstable_by_key(|queued| Reverse(queued.position));
        candidates.truncate(PAGE_MESSAGES);
        candidates
    }

    /// Returns the numbers of the segments with messages that may have entered a searched queue
    /// since the start of the period. A delayed message can be in a much older segment.
    fn segments_to_search(self, search: &KeySearch<'_>) -> BTreeSet<u64> {
        let from_ms = search.period_ms.start().saturating_sub(STORE_TIME_ERROR_MS);
        let is_recent = |number| {
            let segment = self.state.segment_containing(number);
            segment.is_some_and(|segment| segment.sealed_ms >= from_ms)
        };

        let mut numbers = BTreeSet::new();
        let topics = selected_topics(self.state, search.topic).into_iter();
        for (_, queue) in topics.flat_map(|topic| topic.queues()) {
            for run in queue.runs().filter(|run| is_recent(run.segment)) {
                numbers.insert(run.segment);
                numbers.extend(run.late.iter().map(|(number, _)| *number));
            }
            for (_, record) in queue.unsealed_from(0) {
                if let PositionTarget::Entry { index, .. } = record.place.target()
                    && index <= self.state.last_sealed_index()
                {
                    numbers.extend(
                        self.state
                            .segment_containing(index)
                            .map(|segment| segment.last),
                    );
                }
            }
        }
        numbers
    }

    fn search_segment(
        self,
        search: &KeySearch<'_>,
        segment: &Segment,
        before: Position,
    ) -> Result<Vec<QueuedMessage>, SegmentError> {
        let mut positions = BTreeSet::new();
        for checksum in search.checksums {
            let read =
                |file: &SegmentFile| file.find_by_checksum(*checksum, usize::MAX, self.access);
            positions.extend(self.store.with_segment_file(segment, self.access, read)?);
        }

        let mut candidates = Vec::new();
        for &position in positions.range(..before).rev() {
            // An earlier store time proves nothing, because the message may have become due later.
            let stored_ms = self.store.stored_ms(segment, position, self.access)?;
            if stored_ms.is_some_and(|ms| ms <= *search.period_ms.end()) {
                candidates.extend(self.find_message(search.topic, position)?);
            }
            if candidates.len() == PAGE_MESSAGES {
                break;
            }
        }
        Ok(candidates)
    }
}
