//! Tests of archive lookup, idempotence and retention, including restarts and disk errors.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::path::Path;

use diwan_storage_archive::{Archive, Entry, Position, Record, Retention};
use diwan_testkit::eventually;
use proptest::prelude::*;

const LONG: Retention = Retention {
    keep_ms: 1_000,
    entries_max: 1_000,
};

fn test_entry(index: u64, number: u32, id: &str, ended_ms: u64) -> Entry {
    let value = format!("{id} at {index}.{number}").into_bytes();
    Entry {
        place: Position { index, number },
        id: id.into(),
        ended_ms,
        value: Box::new(|| value),
    }
}

fn listed_ids(archive: &Archive) -> Vec<String> {
    let page = archive.list(None, 1_000, Some).unwrap();
    assert_eq!(page.more, None);
    page.entries.into_iter().map(|record| record.id).collect()
}

fn open_archive(path: &Path, retention: Retention) -> Archive {
    let archive = Archive::new(path.to_owned(), retention).unwrap();
    archive.open().unwrap();
    archive
}

/// Reopens an archive. The writer thread releases the file shortly after the last clone is dropped,
/// so this retries.
fn reopen_archive(path: &Path, retention: Retention) -> Archive {
    let archive = Archive::new(path.to_owned(), retention).unwrap();
    eventually("the archive to open", || archive.open());
    archive
}

#[test]
fn records_are_found_by_id_and_listed_in_order_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.redb");
    let archive = open_archive(&path, LONG);

    archive.add(test_entry(7, 0, "a", 100));
    archive.add(test_entry(7, 1, "b", 100));
    archive.add(test_entry(9, 0, "a", 200));
    archive.settle();

    let check = |archive: &Archive| {
        assert_eq!(listed_ids(archive), ["a", "b", "a"]);
        let record = archive.get("a").unwrap().unwrap();
        assert_eq!(
            (record.value.as_slice(), record.ended_ms),
            (&b"a at 9.0"[..], 200)
        );
        assert_eq!(archive.get("c").unwrap(), None);

        let is_a = |record: Record| (record.id == "a").then_some(record);
        let page = archive.list(None, 1, is_a).unwrap();
        assert_eq!(page.entries[0].place.index, 9);
        let page = archive.list(page.more, 9, is_a).unwrap();
        assert_eq!((page.entries[0].place.index, page.more), (7, None));
    };

    check(&archive);
    drop(archive);
    check(&reopen_archive(&path, LONG));
}

#[test]
fn added_record_is_readable_immediately() {
    let directory = tempfile::tempdir().unwrap();
    let archive = open_archive(&directory.path().join("a.redb"), LONG);
    for index in 0..200 {
        let id = format!("e{index}");
        archive.add(test_entry(index, 0, &id, 100));
        match index % 2 {
            0 => assert!(archive.get(&id).unwrap().is_some(), "{id}"),
            _ => assert_eq!(listed_ids(&archive)[0], id),
        }
    }
}

#[test]
fn adding_the_same_record_again_is_idempotent() {
    let directory = tempfile::tempdir().unwrap();
    let archive = open_archive(&directory.path().join("a.redb"), LONG);
    for _ in 0..3 {
        archive.add(test_entry(7, 0, "a", 100));
        archive.add(test_entry(8, 0, "b", 100));
        archive.settle();
        assert_eq!(listed_ids(&archive), ["b", "a"]);
    }
    let status = archive.status();
    assert_eq!((status.entries, status.written, status.lost), (2, 6, 0));
}

#[test]
fn retention_deletes_records_by_age_and_by_count() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.redb");
    let archive = open_archive(&path, LONG);

    for (index, ended_ms) in [(1, 0), (2, 999), (3, 1_000), (4, 1_001)] {
        archive.add(test_entry(index, 0, &format!("e{index}"), ended_ms));
    }
    archive.settle();
    assert_eq!(listed_ids(&archive), ["e4", "e3", "e2"]);
    assert_eq!(archive.get("e1").unwrap(), None);

    drop(archive);
    let fewer = Retention {
        entries_max: 2,
        ..LONG
    };
    let archive = reopen_archive(&path, fewer);

    archive.add(test_entry(5, 0, "e3", 1_001));
    archive.settle();
    assert_eq!(listed_ids(&archive), ["e3", "e4"]);
    assert_eq!(archive.get("e3").unwrap().unwrap().place.index, 5);

    // The ID now refers to a later record, which must survive the deletion of the earlier one.
    archive.add(test_entry(6, 0, "e6", 1_001));
    archive.settle();
    assert_eq!(listed_ids(&archive), ["e6", "e3"]);
    assert!(archive.get("e3").unwrap().is_some());
}

#[test]
fn a_path_that_cannot_be_opened_is_rejected_and_named() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.redb");
    std::fs::create_dir(&path).unwrap();
    let archive = Archive::new(path.clone(), LONG).unwrap();

    let error = archive.open().err().unwrap().to_string();
    assert!(error.contains("a.redb"), "{error}");

    // Callers are not blocked, dropped records are counted, and writing resumes once the file is
    // usable.
    archive.add(test_entry(1, 0, "a", 100));
    archive.settle();
    assert_eq!((archive.status().written, archive.status().lost), (0, 1));
    assert!(archive.get("a").is_err());

    std::fs::remove_dir(&path).unwrap();
    archive.add(test_entry(2, 0, "b", 100));
    archive.settle();
    assert_eq!(listed_ids(&archive), ["b"]);

    let second_handle = Archive::new(path, LONG).unwrap();
    assert!(second_handle.open().is_err());
}

#[test]
fn a_flipped_bit_is_harmless_or_sets_the_file_aside() {
    let directory = tempfile::tempdir().unwrap();
    let original = open_archive(&directory.path().join("original.redb"), LONG);

    for index in 0..200 {
        original.add(test_entry(index, 0, &format!("id{index}"), 100));
    }
    original.settle();

    let records = original.read_after(None, u64::MAX, usize::MAX).unwrap();
    let path = original.path().to_owned();
    let after_crash = std::fs::read(&path).unwrap();

    drop(original);
    eventually("the archive to close", || {
        redb::Database::open(&path).map(drop)
    });
    let after_shutdown = std::fs::read(&path).unwrap();

    assert_flips_are_detected(&after_crash, &records);
    assert_flips_are_detected(&after_shutdown, &records);
}

fn assert_flips_are_detected(intact: &[u8], records: &[Record]) {
    // The start of a page describes its structure, which redb trusts.
    let offsets = (0..intact.len())
        .filter(|offset| intact[*offset] != 0)
        .filter(|offset| {
            offset % 4_096 < 3 || offset % 997 == 0 || (*offset < 320 && offset % 16 == 0)
        });

    for offset in offsets {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("copy.redb");
        let mut bytes = intact.to_vec();
        bytes[offset] ^= 1 << (offset % 7);
        std::fs::write(&path, bytes).unwrap();

        let archive = open_archive(&path, LONG);
        if archive.damaged_file().is_some() {
            assert_eq!(archive.status().entries, 0, "byte {offset}");
        } else {
            assert!(
                archive.read_after(None, u64::MAX, usize::MAX).unwrap() == records,
                "byte {offset}"
            );
        }
    }
}

#[test]
fn a_read_rejects_a_changed_record_and_accepts_one_without_a_checksum() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("archive.redb");
    let archive = open_archive(&path, LONG);
    archive.add(test_entry(1, 0, "changed", 100));
    archive.settle();
    drop(archive);

    // A write through redb keeps the file valid, so that the check at the opening finds nothing.
    let database = eventually("the archive to close", || redb::Database::open(&path));
    let transaction = database.begin_write().unwrap();
    let table = redb::TableDefinition::<(u64, u32), (u64, &str, &[u8])>::new("entries");
    let mut entries = transaction.open_table(table).unwrap();
    entries.insert((1, 0), (100, "changed", &b"?"[..])).unwrap();
    entries.insert((2, 0), (100, "old", &b"!"[..])).unwrap();
    drop(entries);
    transaction.commit().unwrap();
    drop(database);

    let archive = open_archive(&path, LONG);
    let error = archive.get("changed").unwrap_err().to_string();
    assert!(error.contains("wrong checksum"), "{error}");
    assert!(archive.read_after(None, u64::MAX, 1).is_err());

    let after = Position {
        index: 1,
        number: 0,
    };
    let old = archive.read_after(Some(after), u64::MAX, 1).unwrap();
    assert_eq!(old[0].value, b"!");
}

#[test]
fn merged_records_do_not_hide_later_ones() {
    let directory = tempfile::tempdir().unwrap();
    let source = open_archive(&directory.path().join("source.redb"), LONG);
    source.add(test_entry(1, 0, "a", 100));
    source.add(test_entry(2, 0, "b", 100));
    let archive = open_archive(&directory.path().join("archive.redb"), LONG);
    archive.add(test_entry(3, 0, "a", 100));
    archive.settle();

    let first_page = source.read_after(None, 2, 1).unwrap();
    let second_page = source.read_after(Some(first_page[0].place), 2, 1).unwrap();
    archive.merge(&[first_page, second_page].concat()).unwrap();

    assert_eq!(listed_ids(&archive), ["a", "b", "a"]);
    assert_eq!(archive.get("a").unwrap().unwrap().place.index, 3);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]
    /// Replaying the log from any position produces the same archive as applying it once.
    #[test]
    fn replaying_the_log_produces_the_same_archive(count in 1_usize..40, names in 1_u64..20, from in 0_usize..40) {
        let folder = tempfile::tempdir().unwrap();
        let entries = |from: usize| (from..count).map(|number| {
            let index = number as u64;
            test_entry(index, 0, &format!("n{}", index * 7 % names), index * 50)
        });
        let all = |name: &str, from: Option<usize>| {
            let archive = open_archive(&folder.path().join(name), LONG);
            entries(0).for_each(|entry| archive.add(entry));
            archive.settle();
            if let Some(from) = from {
                entries(from).for_each(|entry| archive.add(entry));
                archive.settle();
            }
            archive.list(None, 1_000, Some).unwrap()
        };
        prop_assert_eq!(all("once", None), all("again", Some(from.min(count))));
    }
}

#[cfg(target_os = "linux")]
#[test]
fn most_records_of_a_large_archive_do_not_stay_in_memory() {
    const VALUE_BYTES: usize = 16 << 10;

    let bytes_read_by_this_thread = || -> u64 {
        let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        let mut lines = counters.lines();
        let count = lines.find_map(|line| line.strip_prefix("rchar: "));
        count.unwrap().parse().unwrap()
    };

    let directory = tempfile::tempdir().unwrap();
    let archive = open_archive(&directory.path().join("a.redb"), LONG);
    for index in 0..LONG.entries_max {
        archive.add(Entry {
            value: Box::new(|| vec![7; VALUE_BYTES]),
            ..test_entry(index, 0, &index.to_string(), 100)
        });
    }
    archive.settle();
    assert_eq!(listed_ids(&archive).len(), 1_000);

    let before = bytes_read_by_this_thread();
    assert_eq!(listed_ids(&archive).len(), 1_000);
    let read_bytes = bytes_read_by_this_thread() - before;
    assert!(read_bytes > 10 << 20, "{read_bytes} bytes");
}
