//! Recovery: determines which segments form the log, where it ends, and whether that end is a torn
//! tail or corruption.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::directory::{Directory, File};
use crate::entry::{GroupId, HardState, LogPoint, Position};
use crate::error::Error;
use crate::files::{SegmentFiles, SpareFile, UNFINISHED_FILE, parse_file_number};
use crate::format::{
    BATCH_HEADER_BYTES, BATCHES_BEGIN, BLOCK_BYTES, BatchHeader, ChecksumSeed, HEADER_BYTES,
    HEADER_COPIES, Record, SegmentHeader, SegmentHeaderError, VERSION,
};
use crate::index::{GroupIndex, Location, LogIndex, Segment};
use crate::scan::SegmentScanner;

/// State and statistics recovered when the log was opened.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Recovery {
    /// State of every group that has data in the log.
    pub groups: BTreeMap<GroupId, RecoveredGroup>,
    /// Unsynced writes that were discarded from the end, if any.
    pub torn: Option<TornTail>,
    /// End position of the recovered log.
    pub end: Position,
    /// Position up to which the log's own content proves that it was synced.
    pub mark: Position,
    /// Number of batches replayed.
    pub batches: u64,
    /// Number of records replayed.
    pub records: u64,
    /// Number of segments replayed.
    pub segments: u64,
    /// Number of segments with one corrupt or outdated header copy. The other copy was used.
    pub headers_damaged: u64,
    /// Number of times that the log has been opened, including this time.
    pub epoch: u64,
}

/// Recovered state of one group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecoveredGroup {
    /// Term and vote, if they were ever written.
    pub hard_state: Option<HardState>,
    /// The last compacted entry.
    pub compacted: LogPoint,
    /// The last entry, or the compacted point if there is none.
    pub last: LogPoint,
    /// Runs of equal terms in the entries, as (first index, term).
    pub terms: Vec<(u64, u64)>,
}

impl RecoveredGroup {
    fn from_group(group: &GroupIndex) -> RecoveredGroup {
        RecoveredGroup {
            hard_state: group.hard_state.as_ref().map(|(state, _)| state.clone()),
            compacted: group.base,
            last: group.last_point(),
            terms: group.terms(),
        }
    }
}

/// Remains of batches found after the end of the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TornTail {
    /// Name of the file in which the log ends.
    pub file: String,
    /// End position of the log.
    pub position: Position,
    /// Number of discarded batches whose headers were found.
    pub batches: u64,
    /// Total size of those batches.
    pub bytes: u64,
}

/// The last batch of a log, to which the next one is chained.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ChainTip {
    pub number: u64,
    pub checksum: u32,
    pub epoch: u64,
    pub head: u64,
    pub mark: Position,
}

impl ChainTip {
    pub(crate) fn from_header(header: &BatchHeader) -> ChainTip {
        ChainTip {
            number: header.number,
            checksum: header.checksum,
            epoch: header.epoch,
            head: header.head,
            mark: header.mark,
        }
    }

    pub(crate) fn is_followed_by(&self, header: &BatchHeader) -> bool {
        header.previous == self.checksum
            && self.number.checked_add(1) == Some(header.number)
            && header.epoch >= self.epoch
    }
}

/// Result of replaying the log.
pub(crate) struct ReplayedLog<F> {
    /// Recovered index. It has all consecutive segments, including those after the end of the log.
    pub index: LogIndex<F>,
    pub chain: Option<ChainTip>,
    pub end: Position,
    pub epoch_max: u64,
    pub recovery: Recovery,
}

fn corruption_error(file: &str, segment: u64, offset: u64, what: impl Into<String>) -> Error {
    Error::Corrupt {
        file: file.to_owned(),
        segment,
        offset,
        what: what.into(),
    }
}

fn read_error(file: &str) -> impl Fn(std::io::Error) -> Error {
    let file = file.to_owned();
    move |source| Error::Io {
        operation: "read",
        file: file.clone(),
        source,
    }
}

/// Opens all segment files and returns them by sequence number. Spares are added to `files`.
pub(crate) fn load_segments<D: Directory>(
    files: &mut SegmentFiles<D>,
    recovery: &mut Recovery,
) -> Result<BTreeMap<u64, Segment<D::File>>, Error> {
    let mut names = files
        .directory
        .list()
        .map_err(read_error("the directory"))?;
    names.sort();

    let mut segments = BTreeMap::<u64, Segment<D::File>>::new();
    for name in names {
        // A file that was still being preallocated never held any records.
        if name == UNFINISHED_FILE {
            let removed = files.directory.remove(UNFINISHED_FILE);
            removed.map_err(|source| Error::Io {
                operation: "remove",
                file: name,
                source,
            })?;
            continue;
        }

        let Some(number) = parse_file_number(&name) else {
            continue;
        };
        files.next_file_number = files.next_file_number.max(number.saturating_add(1));

        let opened = files.directory.open(&name);
        let file = opened.map_err(|source| Error::Io {
            operation: "open",
            file: name.clone(),
            source,
        })?;

        // Sync what a killed process left in the page cache before relying on it.
        let settled = file.sync_earlier_writes();
        settled.map_err(|error| {
            Error::Failed(format!("cannot sync {name} while opening the log: {error}"))
        })?;

        let header = read_segment_header(&file, &name, recovery)?;
        let sequence = header.sequence;
        let bytes = header.segment_bytes;
        let file = Arc::new(file);
        // Sequence number 0 marks a spare file.
        if sequence == 0 {
            files.spares.push(SpareFile { name, file, bytes });
            continue;
        }

        let segment = Segment {
            sequence,
            name,
            file,
            seed: ChecksumSeed::for_segment(header.salt, sequence),
            bytes,
            live_bytes: 0,
        };

        // The log never creates two files with one sequence number, and there is no safe way to
        // choose between them.
        if let Some(other) = segments.get(&sequence) {
            let what = format!("{} is the same segment of the log", other.name);
            return Err(corruption_error(&segment.name, sequence, 0, what));
        }
        segments.insert(sequence, segment);
    }

    Ok(segments)
}

/// Reads a segment's header and repairs a bad copy. The copies are updated one at a time, so the
/// one with the higher sequence number wins.
fn read_segment_header<F: File>(
    file: &F,
    name: &str,
    recovery: &mut Recovery,
) -> Result<SegmentHeader, Error> {
    let size = file.size_bytes().map_err(read_error(name))?;

    let mut newest: Option<SegmentHeader> = None;
    let mut matching_copies = 0;
    for offset in HEADER_COPIES {
        if size < u64::from(offset) + HEADER_BYTES as u64 {
            continue;
        }

        let mut bytes = [0; HEADER_BYTES];
        let read = file.read_at(&mut bytes, offset.into());
        read.map_err(read_error(name))?;
        match SegmentHeader::decode(&bytes, offset) {
            Ok(header) => {
                // The first valid copy counts, and the second only if it is identical.
                matching_copies += u32::from(newest.is_none_or(|other| other == header));
                if newest.is_none_or(|other| other.sequence < header.sequence) {
                    newest = Some(header);
                }
            }
            Err(SegmentHeaderError::Damaged) => {}
            Err(SegmentHeaderError::Version(version)) => {
                return Err(Error::Version {
                    file: name.to_owned(),
                    found: version,
                    expected: VERSION,
                });
            }
        }
    }

    let Some(header) = newest else {
        return Err(corruption_error(
            name,
            0,
            0,
            "both copies of the segment header are corrupt",
        ));
    };

    if size != u64::from(header.segment_bytes) {
        let what = format!(
            "the file has {size} bytes, but its header specifies {}",
            header.segment_bytes
        );
        return Err(corruption_error(name, header.sequence, size, what));
    }

    if matching_copies != 2 {
        // Repair the copy now, because the next update may tear the only intact one.
        recovery.headers_damaged += 1;
        repair_header_copies(file, &header).map_err(|error| {
            Error::Failed(format!("cannot repair the header of {name}: {error}"))
        })?;
    }

    Ok(header)
}

/// Rewrites the header copies that differ from `header`. At least one copy is already correct.
fn repair_header_copies<F: File>(file: &F, header: &SegmentHeader) -> std::io::Result<()> {
    for offset in HEADER_COPIES {
        let mut stored = [0; HEADER_BYTES];
        file.read_at(&mut stored, offset.into())?;
        let expected = header.encode(offset);
        if stored != expected {
            file.write_at(&expected, offset.into())?;
            file.sync()?;
        }
    }
    Ok(())
}

/// Summary of the batch headers found after the end of the log.
#[derive(Default)]
struct BatchesAfterEnd {
    batches: u64,
    bytes: u64,
    mark: Position,
    /// Lowest head beyond the end's segment that these batches record. The highest is not used: it
    /// may come from a torn batch, and the log may still need earlier segments.
    head: Option<u64>,
    epoch: u64,
}

/// Replays the log in `segments`. Segments before its head are added to `files` as spares.
pub(crate) fn replay_segments<D: Directory>(
    files: &mut SegmentFiles<D>,
    mut segments: BTreeMap<u64, Segment<D::File>>,
    mut recovery: Recovery,
) -> Result<ReplayedLog<D::File>, Error> {
    // The log is in the consecutive run that ends with the highest sequence number. Segments below
    // a gap have already left the log.
    let Some(&highest_sequence) = segments.keys().next_back() else {
        return Ok(ReplayedLog {
            index: LogIndex::new(),
            chain: None,
            end: Position::default(),
            epoch_max: 0,
            recovery,
        });
    };

    let mut first = highest_sequence;
    while first > 1 && segments.contains_key(&(first - 1)) {
        first -= 1;
    }
    let mut run = segments.split_off(&first);
    let mut spares = Vec::from_iter(segments.into_values());

    let (mut index, chain, end, after_end) = loop {
        let mut index = LogIndex::new();
        index.segments.0 = std::mem::take(&mut run).into_values().collect();
        let (chain, end) = apply_batch_chain(&mut index, &mut recovery)?;
        let next_number = chain.map_or(1, |chain| chain.number.saturating_add(1));
        let after_end = scan_after_end(
            &index,
            end,
            chain.map_or(0, |chain| chain.epoch),
            next_number,
        )?;

        // Unless a later batch records a sync beyond the end, what follows is at most a torn tail.
        if after_end.mark <= end {
            break (index, chain, end, after_end);
        }

        // The chain broke in durable data. That is harmless only in a segment that had already left
        // the log, in which case the replay starts again from the newer head.
        let Some(head) = after_end.head else {
            let what = format!(
                "no valid batch, although the log was synced up to {}",
                after_end.mark
            );
            let position = likely_corruption_position(&index, chain, end)?;
            let (file, _) = segment_name_at(&index, position);
            return Err(corruption_error(
                &file,
                position.segment,
                position.offset.into(),
                what,
            ));
        };
        run = take_segments_from(index, head, &mut spares)?;
        first = head;
    };

    let (end_file, _) = segment_name_at(&index, end);
    let corrupt_at_end =
        |what: &str| corruption_error(&end_file, end.segment, end.offset.into(), what);

    let Some(last_batch) = chain else {
        // Only a new log, which starts at segment 1, can be empty. Any other log starts with a
        // batch.
        if first > 1 {
            let what = "the segment has no valid first batch, and the previous segment is missing";
            return Err(corrupt_at_end(what));
        }
        return Ok(finish_replay(index, chain, end, after_end, recovery));
    };

    // The last valid batch names the first segment that recovery needs. Without that segment,
    // live records would be lost silently.
    if last_batch.head < first || last_batch.head > end.segment {
        let what = format!(
            "either the log's first segment, {}, is missing, or the last batch is corrupt at this offset",
            last_batch.head
        );
        return Err(corrupt_at_end(&what));
    }

    // Gaps can be judged only now, because rewritten entries appear after their successors.
    if let Err((group, what)) = index.finish_recovery() {
        return Err(corrupt_at_end(&format!("group {group} has {what}")));
    }

    remove_segments_before(&mut index, last_batch.head, &mut spares)?;
    files
        .spares
        .extend(spares.into_iter().map(|segment| SpareFile {
            name: segment.name,
            file: segment.file,
            bytes: segment.bytes,
        }));
    Ok(finish_replay(index, chain, end, after_end, recovery))
}

/// Discards a replay, and returns its segments from `head` on for another one. The earlier
/// segments are added to `spares`.
fn take_segments_from<F>(
    mut index: LogIndex<F>,
    head: u64,
    spares: &mut Vec<Segment<F>>,
) -> Result<BTreeMap<u64, Segment<F>>, Error> {
    let mut run = BTreeMap::new();
    while let Some(mut segment) = index.segments.0.pop_front() {
        segment.live_bytes = 0;
        if segment.sequence < head {
            spares.push(segment);
        } else {
            run.insert(segment.sequence, segment);
        }
    }

    if run.first_key_value().map(|(&first, _)| first) != Some(head) {
        let what = format!("the log's first segment, {head}, is missing");
        return Err(corruption_error("the directory", head, 0, what));
    }
    Ok(run)
}

/// Moves the segments before `head` to `spares`. They were replayed only because their files had
/// not been recycled yet, so later records must have superseded all of their content.
fn remove_segments_before<F>(
    index: &mut LogIndex<F>,
    head: u64,
    spares: &mut Vec<Segment<F>>,
) -> Result<(), Error> {
    while let Some(segment) = index.segments.0.front()
        && segment.sequence < head
    {
        if segment.live_bytes > 0 {
            let what = "a segment before the log's head still has live records";
            return Err(corruption_error(&segment.name, segment.sequence, 0, what));
        }
        spares.extend(index.segments.0.pop_front());
    }
    Ok(())
}

fn segment_name_at<F>(index: &LogIndex<F>, end: Position) -> (String, u64) {
    let mut segments = index.segments.0.iter();
    let segment = segments.find(|segment| segment.sequence == end.segment);
    segment.map_or((String::new(), 0), |segment| {
        (segment.name.clone(), segment.sequence)
    })
}

fn finish_replay<F>(
    index: LogIndex<F>,
    chain: Option<ChainTip>,
    end: Position,
    after_end: BatchesAfterEnd,
    mut recovery: Recovery,
) -> ReplayedLog<F> {
    if after_end.batches > 0 {
        recovery.torn = Some(TornTail {
            file: segment_name_at(&index, end).0,
            position: end,
            batches: after_end.batches,
            bytes: after_end.bytes,
        });
    }

    recovery.end = end;
    recovery.mark = chain.map_or(Position::default(), |chain| chain.mark);
    let groups = index.groups.iter();
    recovery.groups = groups
        .map(|(&id, group)| (id, RecoveredGroup::from_group(group)))
        .collect();

    ReplayedLog {
        epoch_max: after_end.epoch.max(chain.map_or(0, |chain| chain.epoch)),
        index,
        chain,
        end,
        recovery,
    }
}

/// Returns the likely position of the corrupt batch that should continue the log. It is the start
/// of the next segment, unless the end's segment has further batches or the next one starts with an
/// unrelated batch.
fn likely_corruption_position<F: File>(
    index: &LogIndex<F>,
    chain: Option<ChainTip>,
    end: Position,
) -> Result<Position, Error> {
    let mut later = index.segments.0.iter();
    let last_segment = later.find(|segment| segment.sequence == end.segment);
    let (Some(last_segment), Some(next)) = (last_segment, later.next()) else {
        return Ok(end);
    };

    let later_header = SegmentScanner::new(last_segment).next_header(end.offset.into());
    if later_header
        .map_err(read_error(&last_segment.name))?
        .is_some()
    {
        return Ok(end);
    }

    let first = SegmentScanner::new(next).header_at(BATCHES_BEGIN.into());
    match first.map_err(read_error(&next.name))? {
        Some(first) if !chain.is_some_and(|chain| chain.is_followed_by(&first)) => Ok(end),
        _ => Ok(Position {
            segment: next.sequence,
            offset: BATCHES_BEGIN,
        }),
    }
}

/// Applies batches for as long as they form a valid chain. Returns the last one and its end
/// position.
fn apply_batch_chain<F: File>(
    index: &mut LogIndex<F>,
    recovery: &mut Recovery,
) -> Result<(Option<ChainTip>, Position), Error> {
    let mut chain: Option<ChainTip> = None;
    let mut end = Position::default();
    (recovery.batches, recovery.records, recovery.segments) = (0, 0, 0);

    for segment_position in 0..index.segments.0.len() {
        let segment = &index.segments.0[segment_position];
        let sequence = segment.sequence;
        let name = segment.name.clone();
        let mut scan = SegmentScanner::new(segment);
        let mut offset = u64::from(BATCHES_BEGIN);
        let mut batches = 0;
        while let Some(header) = scan.header_at(offset).map_err(read_error(&name))? {
            // A valid header is not enough: it may be left over from a tail that an earlier
            // recovery discarded.
            if chain.is_some_and(|chain| !chain.is_followed_by(&header)) {
                break;
            }

            // Verify the whole batch before applying any record, so that batches are atomic.
            let body = scan
                .verified_body(offset, &header)
                .map_err(read_error(&name))?;
            let Some(body) = body else {
                break;
            };

            recovery.records += apply_batch_body(index, body, &name, sequence, offset)?;

            offset += header.extent_bytes();
            chain = Some(ChainTip::from_header(&header));
            batches += 1;
        }

        if batches > 0 || segment_position == 0 {
            end = Position {
                segment: sequence,
                offset: offset as u32,
            };
        }

        // A segment with no batch that continues the log was only prepared, or its first batch is
        // corrupt.
        if batches == 0 {
            break;
        }
        recovery.batches += batches;
        recovery.segments += 1;
    }

    Ok((chain, end))
}

/// Applies the records of the verified batch at `offset` of a segment. Returns their number.
fn apply_batch_body<F>(
    index: &mut LogIndex<F>,
    body: &[u8],
    name: &str,
    sequence: u64,
    offset: u64,
) -> Result<u64, Error> {
    let mut records = 0;
    let mut body_offset = 0;
    while let Some((record, bytes)) = Record::decode(&body[body_offset..]) {
        let location = Location {
            segment: sequence as u32,
            offset: offset as u32 + (BATCH_HEADER_BYTES + body_offset) as u32,
            bytes: bytes as u32,
        };
        if let Err(what) = index.apply(&record, location) {
            let what = format!("group {} has {what}", record.group);
            return Err(corruption_error(
                name,
                sequence,
                location.offset.into(),
                what,
            ));
        }
        body_offset += bytes;
        records += 1;
    }
    Ok(records)
}

/// Scans for batch headers after the end of the log. Their marks show whether the log had been
/// synced further.
fn scan_after_end<F: File>(
    index: &LogIndex<F>,
    end: Position,
    epoch: u64,
    next_number: u64,
) -> Result<BatchesAfterEnd, Error> {
    let mut after_end = BatchesAfterEnd::default();
    for segment in &index.segments.0 {
        let mut offset = match segment.sequence.cmp(&end.segment) {
            std::cmp::Ordering::Less => continue,
            std::cmp::Ordering::Equal => u64::from(end.offset),
            std::cmp::Ordering::Greater => u64::from(BATCHES_BEGIN),
        };

        let mut scan = SegmentScanner::new(segment);
        while let Some((header_offset, header)) = scan
            .next_header(offset)
            .map_err(read_error(&segment.name))?
        {
            after_end.mark = after_end.mark.max(header.mark);
            if header.head > end.segment {
                let head = after_end.head.unwrap_or(header.head).min(header.head);
                after_end.head = Some(head);
            }
            after_end.epoch = after_end.epoch.max(header.epoch);

            // Do not count batches that an earlier recovery has already discarded.
            if header.epoch >= epoch && header.number >= next_number {
                after_end.batches += 1;
                after_end.bytes += header.extent_bytes();
            }
            // Advance by one block rather than by the batch size, because a torn batch may overlap
            // the headers of other batches.
            offset = header_offset + u64::from(BLOCK_BYTES);
        }
    }

    Ok(after_end)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A stale batch may match the chain by chance or repetition, but its lower epoch excludes it.
    #[test]
    fn batch_from_an_earlier_epoch_does_not_continue_the_chain() {
        let header = BatchHeader {
            checksum: 0,
            previous: 5,
            digest: 0,
            body_bytes: 0,
            records: 0,
            number: 8,
            epoch: 3,
            head: 1,
            mark: Position::default(),
        };

        let chain = |number, checksum, epoch| ChainTip {
            number,
            checksum,
            epoch,
            ..ChainTip::default()
        };

        assert!(chain(7, 5, 3).is_followed_by(&header));
        assert!(chain(7, 5, 2).is_followed_by(&header));
        assert!(!chain(7, 5, 4).is_followed_by(&header));
        assert!(!chain(6, 5, 3).is_followed_by(&header));
        assert!(!chain(7, 6, 3).is_followed_by(&header));
    }
}
