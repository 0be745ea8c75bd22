//! Compares the head of a cluster's directory with what the cluster has recorded. It performs no
//! I/O.

use diwan_storage_backup::UploadId;

use super::Chain;
use crate::backup::scheduled::name::{BackupName, UploadName, upload_prefix};
use crate::backup::scheduled::record::Record;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Finding {
    Consistent,
    /// The newest moment cannot be restored without this file.
    Missing(String),
    /// Only another history of the cluster can have written this file.
    Foreign(String),
}

pub(super) fn inspect_backups(record: &Record, backups: &[BackupName]) -> Finding {
    let newest_sequence = record.newest.map_or(0, |newest| newest.sequence);
    let has_next = record.attempt.is_some() || record.failed_attempts() > 0;
    let own_sequence_max = newest_sequence + u64::from(has_next);

    let is_foreign = |backup: &&BackupName| {
        let is_twin = backup.sequence == newest_sequence && Some(**backup) != record.newest;
        backup.sequence > own_sequence_max || is_twin && !record.may_have_twin
    };
    if let Some(backup) = backups.iter().find(is_foreign) {
        return Finding::Foreign(backup.to_string());
    }

    match record.newest {
        Some(newest) if !backups.contains(&newest) => Finding::Missing(newest.to_string()),
        _ => Finding::Consistent,
    }
}

/// Returns the oldest upload that an inspection looks for. A quick one needs only the last.
/// `first_needed` is the first upload after the newest backup.
pub(super) fn first_inspected_upload(
    first_needed: Option<UploadId>,
    chain: &Chain,
    is_full: bool,
) -> UploadId {
    let last = UploadId {
        number: chain.next.number.saturating_sub(1),
        ..chain.next
    };

    match first_needed {
        Some(first) if first.chain == chain.next.chain && is_full => first,
        Some(first) if first.chain == chain.next.chain => first.max(last),
        _ => chain.next,
    }
}

/// `uploads` must be sorted, and have those from `first` on. One with the chain's next ID may be
/// from an earlier leader, which only its content can show.
pub(super) fn inspect_uploads(chain: &Chain, first: UploadId, uploads: &[UploadName]) -> Finding {
    if let Some(upload) = uploads.iter().find(|upload| upload.id > chain.next) {
        return Finding::Foreign(upload.to_string());
    }

    let mut needed = (first.number..chain.next.number).map(|number| UploadId { number, ..first });
    let is_missing = |id: &UploadId| {
        uploads
            .binary_search_by_key(id, |upload| upload.id)
            .is_err()
    };
    if let Some(id) = needed.find(is_missing) {
        return Finding::Missing(format!("{}*", upload_prefix(id)));
    }

    let last = chain
        .last
        .as_ref()
        .and_then(|last| UploadName::from_file(&last.name));
    match last.filter(|last| last.id >= first && !uploads.contains(last)) {
        Some(last) => Finding::Missing(last.to_string()),
        None => Finding::Consistent,
    }
}

#[cfg(test)]
mod tests {
    use diwan_storage_backup::UploadLink;

    use super::*;
    use crate::backup::scheduled::record::Attempt;

    fn summarize(finding: Finding) -> &'static str {
        match finding {
            Finding::Consistent => "consistent",
            Finding::Missing(_) => "missing",
            Finding::Foreign(_) => "foreign",
        }
    }

    #[test]
    fn only_a_recorded_attempt_explains_an_unknown_backup() {
        let name = |sequence, started_s| BackupName {
            sequence,
            started_s,
        };
        let start = |record: &Record, name| {
            record.after_start(Attempt {
                name,
                node: "a".to_owned(),
                first_upload: None,
            })
        };
        let idle = Record::default().after_success(name(2, 20));
        let running = start(&idle, name(3, 30));
        let failed = running.after_failure("a", "crash", 31);
        let not_started = idle.after_failure("a", "unreachable", 31);
        let repeated = start(&failed, name(3, 35)).after_success(name(3, 35));

        for (record, backups, expected) in [
            (&idle, &[(1, 10), (2, 20)][..], "consistent"),
            (&idle, &[(1, 10)], "missing"),
            (&idle, &[(2, 20), (2, 21)], "foreign"),
            (&idle, &[(2, 20), (3, 30)], "foreign"),
            (&not_started, &[(2, 20), (3, 30)], "foreign"),
            (&running, &[(2, 20), (3, 30)], "consistent"),
            (&failed, &[(2, 20), (3, 30)], "consistent"),
            (&failed, &[(2, 20), (4, 40)], "foreign"),
            (&repeated, &[(3, 30), (3, 35)], "consistent"),
            (&Record::default(), &[], "consistent"),
        ] {
            let names = Vec::from_iter(backups.iter().map(|&(number, time)| name(number, time)));
            let finding = inspect_backups(record, &names);
            assert_eq!(summarize(finding), expected, "{backups:?} {record:?}");
        }
    }

    #[test]
    fn the_uploads_must_lead_from_the_newest_backup_to_the_next_upload() {
        let id = |number| UploadId { chain: 1, number };
        let upload = |&(number, until_ms): &(u64, u64)| UploadName {
            id: id(number),
            until_ms,
        };
        let chain = Chain {
            next: id(5),
            last: Some(UploadLink {
                name: upload(&(4, 40)).to_string(),
                sha256: String::new(),
            }),
            ..Chain::default()
        };

        for (backup_start, is_full, uploads, expected) in [
            (3, true, &[(3, 30), (4, 40), (4, 41)][..], "consistent"),
            (3, true, &[(4, 40)], "missing"),
            (3, false, &[(4, 40)], "consistent"),
            (3, false, &[(4, 41)], "missing"),
            (3, false, &[], "missing"),
            (5, true, &[], "consistent"),
            (3, false, &[(4, 40), (5, 50)], "consistent"),
            (3, false, &[(4, 40), (5, 50), (6, 60)], "foreign"),
        ] {
            let first = first_inspected_upload(Some(id(backup_start)), &chain, is_full);
            let finding =
                inspect_uploads(&chain, first, &Vec::from_iter(uploads.iter().map(upload)));
            assert_eq!(
                summarize(finding),
                expected,
                "{backup_start} {is_full} {uploads:?}"
            );
        }
    }
}
