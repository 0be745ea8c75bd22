//! Continues the logs of a backup with uploaded entries, up to a chosen moment.

use std::collections::BTreeMap;
use std::io::{BufReader, Read};

use bytes::Bytes;
use diwan_storage_raft::LogId;

use crate::attachments::AttachmentCheck;
use crate::error::BackupError;
use crate::format::{Entry, Head, Total};
use crate::shared::FileStore;
use crate::upload::{Mark, Origin, UploadHead};
use crate::upload_reader::UploadReader;

/// The moment to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// The end of the newest upload.
    Latest,
    /// A time in milliseconds since the Unix epoch.
    Time(u64),
}

impl Until {
    /// Returns whether a write at `time_ms` belongs to the restored state.
    pub fn includes(self, time_ms: u64) -> bool {
        match self {
            Self::Latest => true,
            Self::Time(until_ms) => time_ms <= until_ms,
        }
    }
}

/// Returns the position of the time in `times_ms` with which a clock has reached `target_ms`, or
/// `None` if it has not. The clock has shown `start_ms` before the first of them.
///
/// A clock that was corrected can reach a time twice. The smaller step counts then, because the
/// other one is the jump.
pub fn find_crossing(
    start_ms: u64,
    times_ms: impl Iterator<Item = u64>,
    target_ms: u64,
) -> Option<usize> {
    let mut crossings = Vec::new();
    let mut previous_ms = start_ms;
    for (position, time_ms) in times_ms.enumerate() {
        if time_ms >= target_ms && (previous_ms < target_ms || position == 0) {
            crossings.push((time_ms.saturating_sub(previous_ms), Some(position)));
        }
        previous_ms = time_ms;
    }

    if previous_ms < target_ms {
        crossings.push((target_ms - previous_ms, None));
    }
    crossings.into_iter().min()?.1
}

/// The uploads that continue a backup.
#[derive(Clone, Copy)]
pub struct Uploads<'a> {
    /// The directory of the backup.
    pub store: &'a dyn FileStore,
    /// The names of the uploads, oldest first. They may overlap each other and the backup.
    pub names: &'a [String],
    /// The moment after which the entries of the last upload are ignored.
    pub until: Until,
}

/// The last entry of a log.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogEnd {
    pub(crate) id: LogId,
    /// The entry's command, if it has one and is not part of a snapshot.
    pub(crate) command: Option<Bytes>,
}

impl From<&Entry> for LogEnd {
    fn from(entry: &Entry) -> Self {
        Self {
            id: entry.id,
            command: entry.command.clone(),
        }
    }
}

/// The last entry of each log, by the name of the log.
pub(crate) type LogEnds = BTreeMap<String, LogEnd>;

/// Consumer of the content of uploads.
pub(crate) trait UploadSink {
    type Error: From<BackupError>;

    fn append_entries(&mut self, log: &str, entries: Vec<Entry>) -> Result<(), Self::Error>;
    fn append_audit_lines(&mut self, lines: Vec<String>) -> Result<(), Self::Error>;
}

/// Continues a backup that has been read, and returns the time that its logs reach.
pub(crate) fn continue_backup<S: UploadSink>(
    (head, total): (&Head, &mut Total),
    ends: LogEnds,
    attachments: &mut AttachmentCheck,
    uploads: Uploads<'_>,
    sink: &mut S,
) -> Result<u64, S::Error> {
    let origin = head.origin.clone().unwrap_or_default();
    let mut logs = RollForward::new(origin, ends, uploads.until);

    for name in uploads.names {
        let is_last = uploads.names.last() == Some(name);
        let until = if is_last {
            uploads.until
        } else {
            Until::Latest
        };

        let audit_lines = logs.read_upload(uploads.store, name, until, |log, entries| {
            attachments.observe_later_entries(log, &entries)?;
            total.entries += entries.len() as u64;
            sink.append_entries(log, entries)
        })?;
        sink.append_audit_lines(audit_lines)?;
    }

    let last_indexes = logs
        .ends
        .iter()
        .map(|(log, end)| (log.clone(), end.id.index));
    total.logs = last_indexes.collect();
    Ok(logs.reached_ms())
}

/// The state of the logs while uploads are appended to them.
pub(crate) struct RollForward {
    cluster: String,
    until: Until,
    /// The last entry of each log so far.
    ends: LogEnds,
    /// The hash of each upload so far, by its name.
    hashes: BTreeMap<String, String>,
    /// The newest mark that the logs include.
    mark: Mark,
    /// The first mark after `until`, once an upload has had one.
    next_mark: Option<Mark>,
}

impl RollForward {
    /// Starts at a backup whose logs end with `ends`.
    pub(crate) fn new(origin: Origin, ends: LogEnds, until: Until) -> Self {
        Self {
            cluster: origin.cluster,
            until,
            ends,
            hashes: BTreeMap::new(),
            mark: origin.mark,
            next_mark: None,
        }
    }

    /// Returns the time before which the logs have every acknowledged write.
    pub(crate) fn reached_ms(&self) -> u64 {
        match (self.until, &self.next_mark) {
            // Nothing was written between the two marks.
            (Until::Time(until_ms), Some(next)) if next.indexes == self.mark.indexes => {
                until_ms.min(next.started_ms)
            }
            _ => self.mark.started_ms,
        }
    }

    /// Verifies a whole upload, and passes its new entries up to `until` to `append`. Returns its
    /// audit lines up to the chosen moment. The errors of the upload name it.
    pub(crate) fn read_upload<E: From<BackupError>>(
        &mut self,
        store: &dyn FileStore,
        name: &str,
        until: Until,
        mut append: impl FnMut(&str, Vec<Entry>) -> Result<(), E>,
    ) -> Result<Vec<String>, E> {
        let in_upload = |error: BackupError| error.in_file(name);
        let input = BufReader::new(store.open(name).map_err(in_upload)?);
        let mut reader = UploadReader::begin(input).map_err(in_upload)?;
        self.check_link(&reader.head).map_err(in_upload)?;
        let (target, next_mark) = self.choose_marks(&reader.head, until).map_err(in_upload)?;

        while let Some((log, mut entries)) = self.read_batch(&mut reader).map_err(in_upload)? {
            let last_index = target.indexes.get(&log).copied().unwrap_or(0);
            entries.retain(|entry| entry.id.index <= last_index);

            if let Some(last) = entries.last() {
                self.ends.insert(log.clone(), last.into());
                append(&log, entries)?;
            }
        }

        // A mark that the entries do not reach would be a false promise.
        for (log, end) in &self.ends {
            if target
                .indexes
                .get(log)
                .is_none_or(|index| *index > end.id.index)
            {
                return Err(in_upload(discontinuity(log, end.id)).into());
            }
        }

        // The indexes are compared first, because the clock may have been set back.
        if (&target.indexes, target.started_ms) >= (&self.mark.indexes, self.mark.started_ms) {
            self.mark = target;
        }
        self.next_mark = next_mark;
        self.hashes.insert(name.to_owned(), reader.sha256());

        let lines = reader.head.audit_lines.into_iter();
        let included = lines.filter(|(time_ms, _)| self.until.includes(*time_ms));
        Ok(included.map(|(_, line)| line).collect())
    }

    /// The upload before the first one is older than the backup, and is not read.
    fn check_link(&self, head: &UploadHead) -> Result<(), BackupError> {
        let Some(previous) = head.previous.as_ref() else {
            return Ok(());
        };

        let is_linked = match self.hashes.get(&previous.name) {
            Some(sha256) => *sha256 == previous.sha256,
            // Two leaders can each have written the first upload.
            None => self.hashes.keys().all(|name| *name > previous.name),
        };
        if is_linked {
            Ok(())
        } else {
            Err(BackupError::BrokenChain(previous.name.clone()))
        }
    }

    /// Returns the mark up to which an upload is appended, and the mark after it. The first is the
    /// current one if the upload starts after `until`.
    fn choose_marks(
        &self,
        head: &UploadHead,
        until: Until,
    ) -> Result<(Mark, Option<Mark>), BackupError> {
        if head.cluster != self.cluster {
            return Err(BackupError::OtherCluster {
                expected: self.cluster.clone(),
                found: head.cluster.clone(),
            });
        }

        let times_ms = head.marks.iter().map(|mark| mark.ended_ms);
        let first_excluded = match until {
            Until::Latest => None,
            Until::Time(until_ms) => {
                find_crossing(self.mark.ended_ms, times_ms, until_ms.saturating_add(1))
            }
        };

        let (included, excluded) = head
            .marks
            .split_at(first_excluded.unwrap_or(head.marks.len()));
        let target = included.last().unwrap_or(&self.mark);
        Ok((target.clone(), excluded.first().cloned()))
    }

    /// Returns the next entries of the upload without those that the log already has.
    fn read_batch(
        &self,
        reader: &mut UploadReader<impl Read>,
    ) -> Result<Option<(String, Vec<Entry>)>, BackupError> {
        let Some((log, after, mut entries)) = reader.read_entries()? else {
            return Ok(None);
        };
        let Some(LogEnd { id: end, command }) = self.ends.get(&log) else {
            return Err(discontinuity(&log, LogId::default()));
        };

        // Two histories that have started from one disk can have the same terms, but a command
        // includes its time.
        let is_gap = reader.log_start_index() > end.index;
        let mut ids = entries.iter().map(|entry| entry.id).chain([after]);
        let has_other_term = ids.any(|id| id.index == end.index && id.term != end.term);
        let has_other_command = command.is_some()
            && entries
                .iter()
                .any(|entry| entry.id == *end && entry.command != *command);
        if is_gap || has_other_term || has_other_command {
            return Err(discontinuity(&log, *end));
        }

        entries.retain(|entry| entry.id.index > end.index);
        Ok(Some((log, entries)))
    }
}

fn discontinuity(log: &str, end: LogId) -> BackupError {
    BackupError::Discontinuous {
        log: log.to_owned(),
        index: end.index,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::digest::Digesting;
    use crate::format::{Log, Part};
    use crate::framing::{PartWriter, VERSION_2};
    use crate::upload::UploadLink;

    const LOG: &str = "tx";

    fn id(index: u64) -> LogId {
        LogId { term: 1, index }
    }

    /// Returns the mark at `second`, which takes 10 ms.
    fn mark(second: u64, index: u64) -> Mark {
        Mark {
            started_ms: second * 1_000,
            ended_ms: second * 1_000 + 10,
            indexes: [(LOG.to_owned(), index)].into(),
        }
    }

    /// Encodes an upload with one entry in each part.
    fn upload(cluster: &str, after: LogId, marks: &[Mark]) -> Vec<u8> {
        let head = UploadHead {
            cluster: cluster.to_owned(),
            marks: marks.to_vec(),
            ..UploadHead::default()
        };
        encode_upload(head, after, b"command")
    }

    fn encode_upload(head: UploadHead, after: LogId, command: &'static [u8]) -> Vec<u8> {
        let last_index = head.marks.last().unwrap().indexes[LOG];
        let head = Part::Upload(head);
        let log = Part::Log(Log {
            name: LOG.to_owned(),
            after: (after.index, after.term),
            last: (last_index, 0),
            ..Log::default()
        });
        let entries = (after.index + 1..=last_index).map(|index| {
            Part::Entries(vec![Entry {
                id: id(index),
                command: Some(Bytes::from_static(command)),
            }])
        });

        let mut out = Vec::new();
        let mut writer = PartWriter::begin(&mut out, VERSION_2).unwrap();
        let end = Part::End(Total::default());
        for part in [head, log].into_iter().chain(entries).chain([end]) {
            writer.write_part(&part).unwrap();
        }
        out
    }

    /// Continues a backup at `start`. Returns the appended indexes and the time that is reached.
    fn roll_forward(
        start: Mark,
        uploads: Vec<Vec<u8>>,
        until: Until,
    ) -> Result<(Vec<u64>, u64), BackupError> {
        let end = LogEnd {
            id: id(start.indexes[LOG]),
            command: Some(Bytes::from_static(b"command")),
        };
        let ends = [(LOG.to_owned(), end)].into();
        let origin = Origin {
            cluster: "c".to_owned(),
            first_upload: None,
            mark: start,
        };

        let mut logs = RollForward::new(origin, ends, until);
        let mut appended = Vec::new();
        for (number, content) in (1..).zip(uploads) {
            let name = format!("upload-{number}");
            let store = BTreeMap::from([(name.clone(), content)]);
            logs.read_upload(&store, &name, until, |_, entries| {
                appended.extend(entries.iter().map(|entry| entry.id.index));
                Ok::<(), BackupError>(())
            })?;
            if logs.next_mark.is_some() {
                break;
            }
        }
        Ok((appended, logs.reached_ms()))
    }

    #[test]
    fn the_logs_end_at_the_last_mark_before_the_time() {
        let uploads = vec![
            upload("c", id(1), &[mark(1, 2), mark(3, 4)]),
            upload("c", id(4), &[mark(4, 4), mark(60, 4), mark(61, 6)]),
        ];

        for (until, expected, reached_ms) in [
            (Until::Time(2_500), &[][..], 2_000),
            (Until::Time(3_005), &[], 2_000),
            (Until::Time(3_010), &[4], 3_010),
            (Until::Time(30_000), &[4], 30_000),
            (Until::Time(60_500), &[4], 60_000),
            (Until::Latest, &[4, 5, 6], 61_000),
        ] {
            let result = roll_forward(mark(2, 3), uploads.clone(), until).unwrap();
            assert_eq!(result, (expected.to_vec(), reached_ms), "{until:?}");
        }
    }

    #[test]
    fn a_brief_error_of_the_clock_does_not_move_the_restored_moment() {
        for wrong_second in [1, 9_000] {
            let seconds = [5_001, wrong_second, 5_003, 5_004, 5_005];
            let marks = Vec::from_iter(seconds.into_iter().zip(1..).map(|(at, n)| mark(at, n)));
            let uploads = vec![upload("c", id(0), &marks)];

            for (until_ms, count) in [(5_004_500, 4), (5_005_500, 5)] {
                let result = roll_forward(mark(5_000, 0), uploads.clone(), Until::Time(until_ms));
                let expected = (Vec::from_iter(1..=count), until_ms - 500);
                assert_eq!(result.unwrap(), expected, "{wrong_second}");
            }
        }
    }

    #[test]
    fn an_upload_that_does_not_fit_is_named() {
        let marks = [mark(3, 6)];
        let other_history = LogId { term: 2, index: 3 };
        let mut truncated = upload("c", id(3), &marks);
        truncated.pop();

        for (content, expected) in [
            (upload("c", id(4), &marks), "log tx after entry 3"),
            (upload("c", id(6), &marks), "log tx after entry 3"),
            (upload("c", other_history, &marks), "log tx after entry 3"),
            (upload("d", id(3), &marks), "from the cluster d"),
            (truncated, "truncated"),
        ] {
            let error = roll_forward(mark(2, 3), vec![content], Until::Latest)
                .unwrap_err()
                .to_string();
            assert!(
                error.starts_with("upload-1: ") && error.contains(expected),
                "{error}"
            );
        }
    }

    #[test]
    fn two_histories_with_the_same_terms_do_not_mix() {
        let head_after = |previous: Option<(&str, &[u8])>, index| UploadHead {
            cluster: "c".to_owned(),
            marks: vec![mark(index, index)],
            previous: previous.map(|(name, content)| {
                let mut digest = Digesting::new(content);
                std::io::copy(&mut digest, &mut std::io::sink()).unwrap();
                UploadLink {
                    name: name.to_owned(),
                    sha256: digest.sha256(),
                }
            }),
            ..UploadHead::default()
        };
        let first = encode_upload(head_after(Some(("upload-0", b"")), 4), id(3), b"command");
        let second =
            |name, content| encode_upload(head_after(Some((name, content)), 5), id(4), b"");

        for (next, expected) in [
            (second("upload-1", &first), None),
            (
                second("upload-1", b"other"),
                Some("follows another upload-1"),
            ),
            (
                second("upload-1b", &first),
                Some("follows another upload-1b"),
            ),
            // Release 0.3.0 has no links, but its second history repeats the indexes of the first.
            (
                encode_upload(head_after(None, 5), id(3), b"other"),
                Some("log tx after entry 4"),
            ),
        ] {
            let result = roll_forward(mark(2, 3), vec![first.clone(), next], Until::Latest);
            match expected {
                None => assert_eq!(result.unwrap().0, [4, 5]),
                Some(expected) => {
                    let error = result.unwrap_err().to_string();
                    assert!(error.contains(expected), "{error}");
                }
            }
        }
    }

    proptest! {
        /// Each second has a mark. An upload may repeat entries, as after a change of the leader.
        #[test]
        fn each_entry_before_the_time_is_appended_once(
            steps in proptest::collection::vec((0..3_u64, any::<bool>(), 0..3_u64), 1..20),
            backup: prop::sample::Index,
            until: prop::sample::Index,
        ) {
            let mut marks = vec![mark(0, 0)];
            let mut uploads = Vec::new();
            let mut uploaded = 0;
            for (second, (entries, ends_upload, overlap)) in (1..).zip(&steps) {
                marks.push(mark(second, marks[marks.len() - 1].indexes[LOG] + entries));
                if *ends_upload || marks.len() > steps.len() {
                    let after = marks[uploaded].indexes[LOG].saturating_sub(*overlap);
                    uploads.push(upload("c", id(after), &marks[uploaded + 1..]));
                    uploaded = marks.len() - 1;
                }
            }

            let later_marks = &marks[backup.index(marks.len())..];
            let start = later_marks[0].clone();
            let end = until.get(later_marks);
            let expected = Vec::from_iter(start.indexes[LOG] + 1..=end.indexes[LOG]);

            let until_ms = end.ended_ms + 500;
            let (appended, reached_ms) = roll_forward(start, uploads, Until::Time(until_ms)).unwrap();
            prop_assert_eq!(appended, expected);
            prop_assert!((end.started_ms..=until_ms).contains(&reached_ms));
        }
    }
}
