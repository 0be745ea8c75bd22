//! The names of a cluster's directories, and of the files in them.

use std::fmt;

use diwan_service_role::Epoch;
use diwan_storage_backup::UploadId;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

const EPOCH_INFIX: &str = "-epoch-";
const FORK_INFIX: &str = "-fork-";
const PREFIX: &str = "scheduled-";
const EXTENSION: &str = ".diwan";
const DRAFT_EXTENSION: &str = ".part";
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";
const MANIFEST_PREFIX: &str = "manifests/";
const MANIFEST_EXTENSION: &str = ".json";
pub(super) const UPLOAD_DIRECTORY: &str = "logs";
const UPLOAD_PREFIX: &str = "logs/";
const UPLOAD_EXTENSION: &str = ".entries";
const UPLOAD_TIME_FORMAT: &str = "%Y%m%dT%H%M%S%.3fZ";

/// Returns the name under which `file` is listed while it is being written.
pub(super) fn draft_of(file: &str) -> String {
    format!("{file}{DRAFT_EXTENSION}")
}

/// Returns the file that `draft` will become, or `None` if it is not a draft.
pub(super) fn strip_draft(draft: &str) -> Option<&str> {
    draft.strip_suffix(DRAFT_EXTENSION)
}

fn parse_time(format: &str, text: &str) -> Option<Timestamp> {
    let time = DateTime::strptime(format, text).ok()?;
    TimeZone::UTC.to_timestamp(time).ok()
}

/// Identifies a scheduled backup, whose file is named like
/// `scheduled-000012-20270101T094500Z.diwan`. Names are ordered from oldest to newest, even if the
/// clock was set back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct BackupName {
    /// The position among the cluster's backups, from 1. All attempts at one backup share it.
    pub(super) sequence: u64,
    /// The start of the attempt, in seconds since the Unix epoch.
    pub(super) started_s: u64,
}

impl BackupName {
    /// Returns `None` for the name of any other file, including a draft.
    pub(super) fn from_file(file: &str) -> Option<Self> {
        let stem = file.strip_prefix(PREFIX)?.strip_suffix(EXTENSION)?;
        let (sequence, time) = stem.split_once('-')?;
        let time = parse_time(TIME_FORMAT, time)?;

        let name = Self {
            sequence: sequence.parse().ok()?,
            started_s: time.as_second().try_into().ok()?,
        };
        // The parsers also accept spellings that no node writes.
        (name.to_string() == file).then_some(name)
    }

    /// Returns the backup whose manifest is `file`, or `None` for any other file.
    pub(super) fn from_manifest_file(file: &str) -> Option<Self> {
        let stem = file.strip_prefix(MANIFEST_PREFIX)?;
        Self::from_file(stem.strip_suffix(MANIFEST_EXTENSION)?)
    }

    pub(super) fn manifest_file(self) -> String {
        format!("{MANIFEST_PREFIX}{self}{MANIFEST_EXTENSION}")
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let started =
            Timestamp::from_second(self.started_s.cast_signed()).unwrap_or(Timestamp::MAX);
        let time = started.strftime(TIME_FORMAT);
        write!(f, "{PREFIX}{:06}-{time}{EXTENSION}", self.sequence)
    }
}

/// Identifies the file of an upload, such as `logs/0001-000000042-20270101T094515.250Z.entries`.
/// Two leaders can each write an upload with the same ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct UploadName {
    pub(super) id: UploadId,
    /// The end of the upload's last mark, in milliseconds since the Unix epoch.
    pub(super) until_ms: u64,
}

impl UploadName {
    /// Returns `None` for the name of any other file, including a draft.
    pub(super) fn from_file(file: &str) -> Option<Self> {
        let stem = file.strip_prefix(UPLOAD_PREFIX)?;
        let (chain, rest) = stem.strip_suffix(UPLOAD_EXTENSION)?.split_once('-')?;
        let (number, time) = rest.split_once('-')?;
        let time = parse_time(UPLOAD_TIME_FORMAT, time)?;

        let name = Self {
            id: UploadId {
                chain: chain.parse().ok()?,
                number: number.parse().ok()?,
            },
            until_ms: time.as_millisecond().try_into().ok()?,
        };
        (name.to_string() == file).then_some(name)
    }
}

impl fmt::Display for UploadName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = Timestamp::from_millisecond(self.until_ms.cast_signed())
            .unwrap_or(Timestamp::MAX)
            .strftime(UPLOAD_TIME_FORMAT);
        write!(f, "{}{time}{UPLOAD_EXTENSION}", upload_prefix(self.id))
    }
}

/// Returns the start of the names of all uploads with an ID.
pub(super) fn upload_prefix(UploadId { chain, number }: UploadId) -> String {
    format!("{UPLOAD_PREFIX}{chain:04}-{number:09}-")
}

/// A restore creates a new cluster ID. A forced recovery keeps the ID, but it loses writes and may
/// leave the old members running. Each epoch therefore has a directory of its own.
pub(super) fn cluster_directory_name(cluster_id: &str, epoch: &Epoch) -> String {
    if epoch.number == 0 {
        return cluster_id.to_owned();
    }

    // Some object stores need a tilde to be escaped.
    let suffix = epoch.to_suffix().replace('~', "-");
    format!(
        "{cluster_id}{EPOCH_INFIX}{}",
        suffix.trim_start_matches('-')
    )
}

/// Returns a new directory for a cluster that has found another history in `directory`.
pub(super) fn fork_directory_name(directory: &str, now_s: u64, random: u16) -> String {
    let time = Timestamp::from_second(now_s.cast_signed())
        .unwrap_or(Timestamp::MAX)
        .strftime(TIME_FORMAT);
    format!("{}{FORK_INFIX}{time}-{random:04x}", strip_fork(directory))
}

/// Returns the first directory of the cluster and the epoch that `directory` belongs to.
pub(super) fn strip_fork(directory: &str) -> &str {
    directory.split(FORK_INFIX).next().unwrap_or(directory)
}

/// Returns the cluster's ID and the number of its epoch.
pub(super) fn parse_directory_name(directory: &str) -> (&str, u64) {
    let name = strip_fork(directory);
    let (cluster_id, suffix) = name.split_once(EPOCH_INFIX).unwrap_or((name, ""));
    let epoch = suffix
        .split('-')
        .next()
        .and_then(|number| number.parse().ok());
    (cluster_id, epoch.unwrap_or(0))
}

/// Returns whether a node could have given this name to its cluster's directory.
pub(super) fn is_cluster_directory(name: &str) -> bool {
    let (cluster_id, _) = parse_directory_name(name);
    cluster_id.len() == 16 && cluster_id.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn upload_names_round_trip(chain: u64, number: u64, until_ms in 0..1_u64 << 45) {
            let id = UploadId { chain, number };
            let name = UploadName { id, until_ms };

            prop_assert_eq!(UploadName::from_file(&name.to_string()), Some(name));
            prop_assert_eq!(UploadName::from_file(&draft_of(&name.to_string())), None);
        }

        #[test]
        fn a_changed_upload_name_is_rejected_or_names_that_file(
            position: prop::sample::Index,
            replacement in "[-+.0-9TZé]{0,2}",
        ) {
            let mut file = "logs/0001-000000042-20270101T094515.250Z.entries".to_owned();
            prop_assert!(UploadName::from_file(&file).is_some());

            let position = position.index(file.len());
            file.replace_range(position..=position, &replacement);
            prop_assert!(UploadName::from_file(&file).is_none_or(|name| name.to_string() == file));
        }
    }

    #[test]
    fn each_forced_recovery_and_each_fork_has_its_own_directory() {
        let first = Epoch::default();

        for (epoch, expected) in [
            (first.clone(), "c1"),
            (first.next(5, 7), "c1-epoch-1-5-7"),
            (first.next(5, 8), "c1-epoch-1-5-8"),
        ] {
            assert_eq!(cluster_directory_name("c1", &epoch), expected);

            let fork = fork_directory_name(&fork_directory_name(expected, 0, 1), 60, 2);
            assert_eq!(fork, format!("{expected}-fork-19700101T000100Z-0002"));
            assert_eq!(parse_directory_name(&fork), ("c1", epoch.number));
        }
    }

    #[test]
    fn only_the_names_that_a_node_writes_are_recognised() {
        let file = "scheduled-000012-20270101T094500Z.diwan";
        let name = BackupName {
            sequence: 12,
            started_s: 1_798_796_700,
        };

        assert_eq!(BackupName::from_file(file), Some(name));
        assert_eq!(
            BackupName::from_manifest_file(&name.manifest_file()),
            Some(name)
        );
        assert_eq!(BackupName::from_manifest_file(file), None);

        for other in [
            "monday.diwan",
            "scheduled-12-20270101T094500Z.diwan",
            "scheduled-000012-20271301T094500Z.diwan",
            "scheduled-000012-20270101T094500Z-keep.diwan",
            "scheduled-000012-20270101T094500Z.diwan.part",
            "saved/scheduled-000012-20270101T094500Z.diwan",
        ] {
            assert_eq!(BackupName::from_file(other), None, "{other}");
        }
    }
}
