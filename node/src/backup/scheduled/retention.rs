//! Decides which files of a cluster's directory are deleted. It performs no I/O.

use std::collections::BTreeSet;

use diwan_core_cold::ColdSort as _;
use diwan_storage_backup::{SHARED_DIRECTORY, UploadId};
use serde::{Deserialize, Serialize};

use super::name::{BackupName, UploadName, strip_draft};
use super::record::Attempt;

/// The other files that a backup needs. It is stored next to the backup without encryption, so that
/// retention needs neither to read whole backups nor to have their keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) segments: BTreeSet<String>,
    pub(super) first_upload: Option<UploadId>,
}

fn is_segment(file: &str) -> bool {
    let directory = file.split_once('/').map(|(directory, _)| directory);
    directory == Some(SHARED_DIRECTORY) && strip_draft(file).is_none()
}

/// Returns the complete scheduled backups among `files`, newest first.
pub(super) fn complete_backups(files: &[String]) -> Vec<BackupName> {
    let mut backups = Vec::from_iter(files.iter().filter_map(|file| BackupName::from_file(file)));
    backups.cold_sort_by(|left, right| right.cmp(left));
    backups
}

/// Returns the backups to delete, so that `verified` and those before it are at most `keep`.
///
/// Nothing expires unless `verified` is among `files`. It may be on another node's disk.
pub(super) fn expired_backups(
    files: &[String],
    verified: BackupName,
    keep: usize,
) -> Vec<BackupName> {
    let backups = complete_backups(files).into_iter();
    backups
        .skip_while(|backup| *backup != verified)
        .skip(keep)
        .collect()
}

/// Returns the segments, uploads and manifests that no kept backup needs. `kept` has each backup
/// among `files` that has not expired.
///
/// With fewer than `keep` backups, the older uploads stay. They may continue a backup that is on
/// another node's disk.
pub(super) fn unneeded_files<'a>(
    files: &'a [String],
    kept: &[(BackupName, Manifest)],
    keep: usize,
) -> Vec<&'a str> {
    let manifests = || kept.iter().map(|(_, manifest)| manifest);
    let needed_segments = BTreeSet::from_iter(manifests().flat_map(|manifest| &manifest.segments));
    let first_needed_upload = manifests()
        .filter_map(|manifest| manifest.first_upload)
        .min();

    let is_unneeded = |file: &&String| {
        if let Some(upload) = UploadName::from_file(file) {
            kept.len() >= keep && first_needed_upload.is_none_or(|first| upload.id < first)
        } else if let Some(backup) = BackupName::from_manifest_file(file) {
            kept.iter().all(|(name, _)| *name != backup)
        } else {
            is_segment(file) && !needed_segments.contains(*file)
        }
    };
    files
        .iter()
        .filter(is_unneeded)
        .map(String::as_str)
        .collect()
}

/// Returns the files whose drafts no node is writing. The caller, `own_node`, is writing no backup.
///
/// `current` and `next_upload` must have been read after `files`. An attempt is recorded before its
/// drafts are created, so every other draft is then from an attempt that has ended.
pub(super) fn abandoned_drafts<'a>(
    files: &'a [String],
    current: Option<&Attempt>,
    next_upload: Option<UploadId>,
    own_node: &str,
) -> Vec<&'a str> {
    let in_use = current
        .filter(|attempt| attempt.node != own_node)
        .map(|attempt| attempt.name);

    let is_abandoned = |file: &&str| {
        let backup = BackupName::from_file(file).or_else(|| BackupName::from_manifest_file(file));
        if backup.is_some() {
            backup != in_use
        } else if let Some(upload) = UploadName::from_file(file) {
            next_upload.is_some_and(|next| upload.id < next)
        } else {
            is_segment(file) && in_use.is_none()
        }
    };

    let drafts = files.iter().filter_map(|file| strip_draft(file));
    drafts.filter(is_abandoned).collect()
}

#[cfg(test)]
mod tests {
    use super::super::name::draft_of;
    use super::*;

    /// Later backups have earlier times, as if the clock had been set back each time.
    fn name(sequence: u64) -> BackupName {
        BackupName {
            sequence,
            started_s: 1_000 - sequence,
        }
    }

    /// Returns a listing with these backups and drafts, and with files of an operator.
    fn listing(backups: &[u64], drafts: &[u64]) -> Vec<String> {
        let backups = backups.iter().map(|sequence| name(*sequence).to_string());
        let drafts = drafts
            .iter()
            .map(|sequence| draft_of(&name(*sequence).to_string()));
        let others = ["monday.diwan", "monday.diwan.part"].map(str::to_owned);
        backups.chain(drafts).chain(others).collect()
    }

    fn sequences(names: Vec<BackupName>) -> Vec<u64> {
        names.iter().map(|name| name.sequence).collect()
    }

    #[test]
    fn only_backups_before_a_verified_one_expire() {
        for (case, backups, verified, keep, expected) in [
            ("as many as are kept", &[1, 2][..], 2, 2, &[][..]),
            ("too many", &[3, 1, 4, 2], 4, 2, &[2, 1]),
            ("only one is kept", &[1, 2], 2, 1, &[1]),
            ("other nodes have the rest", &[1, 5, 9], 9, 2, &[1]),
            ("a later one is not verified", &[1, 2, 3], 2, 2, &[]),
            ("the verified one is elsewhere", &[1, 2, 3], 4, 1, &[]),
        ] {
            let expired = expired_backups(&listing(backups, &[4, 7]), name(verified), keep);
            assert_eq!(sequences(expired), expected, "{case}");
        }
    }

    fn upload_id(number: u64) -> UploadId {
        UploadId { chain: 1, number }
    }

    fn upload(number: u64) -> String {
        let name = UploadName {
            id: upload_id(number),
            until_ms: 5,
        };
        name.to_string()
    }

    #[test]
    fn only_the_drafts_that_a_node_may_be_writing_stay() {
        let old_backup = &*name(2).to_string();
        let new_backup = &*name(3).to_string();
        let old_upload = &*upload(4);
        let segment = "segments/a.seg";

        let mut files = listing(&[1], &[2, 3]);
        files.extend([old_upload, &upload(5), segment].map(draft_of));

        for (writing_node, expected) in [
            (None, &[old_backup, new_backup, old_upload, segment][..]),
            (Some("other"), &[old_backup, old_upload]),
            (Some("own"), &[old_backup, new_backup, old_upload, segment]),
        ] {
            let current = writing_node.map(|node| Attempt {
                name: name(3),
                node: node.to_owned(),
                first_upload: None,
            });

            let abandoned = abandoned_drafts(&files, current.as_ref(), Some(upload_id(5)), "own");
            assert_eq!(abandoned, expected, "{writing_node:?}");
        }
    }

    #[test]
    fn a_file_stays_while_a_kept_backup_needs_it() {
        let kept =
            [(2, "segments/b", 5), (3, "segments/c", 7)].map(|(sequence, segment, first)| {
                let manifest = Manifest {
                    segments: [segment.to_owned()].into(),
                    first_upload: Some(upload_id(first)),
                };
                (name(sequence), manifest)
            });

        let mut files = listing(&[2, 3], &[4]);
        files.extend(["a", "b", "c", "d.part"].map(|segment| format!("segments/{segment}")));
        files.extend([1, 2, 3].map(|sequence| name(sequence).manifest_file()));
        files.extend([4, 5, 8].map(upload));
        files.push("logs/notes.txt".to_owned());

        let expected = ["segments/a".to_owned(), name(1).manifest_file(), upload(4)];
        assert_eq!(unneeded_files(&files, &kept, 2), expected);
        assert_eq!(unneeded_files(&files, &kept, 3), expected[..2]);
    }
}
