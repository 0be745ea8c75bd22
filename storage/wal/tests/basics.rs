//! Tests of the log without faults, on the simulated disk and on a real one.

#![allow(clippy::unwrap_used, reason = "a test may")]

use bytes::Bytes;
use diwan_sim_cluster::SimDisk;
use diwan_storage_wal::{
    Batch, Directory, Entry, Error, GroupId, LogPoint, Options, OsDirectory, Wal,
};

const OPTIONS: Options = Options {
    segment_bytes: 64 << 10,
    salt: 7,
};
const GROUP: GroupId = GroupId(5);

fn test_entry(index: u64, term: u64, data: &str) -> Entry {
    Entry {
        index,
        term,
        kind: 3,
        data: Bytes::copy_from_slice(data.as_bytes()),
    }
}

/// Written entries are readable and survive reopening.
fn check_write_and_recover<D: Directory>(open: impl Fn() -> D) {
    let entries = [
        test_entry(1, 1, "a"),
        test_entry(2, 1, "b"),
        test_entry(3, 2, ""),
    ];
    let (mut wal, recovery) = Wal::open(open(), OPTIONS).unwrap();
    assert!(recovery.groups.is_empty());

    let mut batch = Batch::new();
    batch.set_hard_state(GROUP, 2, b"node");
    batch.append(GROUP, 1, &entries);
    wal.write(&mut batch).unwrap();
    assert!(wal.durable_position() < wal.end_position());
    assert_eq!(wal.sync().unwrap(), wal.end_position());

    let reader = wal.reader();
    assert_eq!(reader.read(GROUP, 1..4, 1 << 20).unwrap(), entries);
    // The three entries share one block.
    let sizes = [1..4, 2..3, 4..9].map(|range| reader.disk_bytes(GROUP, range));
    assert_eq!(sizes, [4096, 4096, 0]);
    drop(wal);

    // Everything is recovered, with the runs of equal terms as (first index, term).
    let (mut wal, recovery) = Wal::open(open(), OPTIONS).unwrap();
    let group = &recovery.groups[&GROUP];
    let state = group.hard_state.clone().unwrap();
    assert_eq!((state.term, &state.vote[..]), (2, &b"node"[..]));
    assert_eq!(group.last, LogPoint { index: 3, term: 2 });
    assert_eq!(group.terms, [(1, 1), (3, 2)]);
    assert_eq!(recovery.torn, None);
    assert_eq!(wal.reader().read(GROUP, 1..4, 1 << 20).unwrap(), entries);

    // Appending at an existing index truncates the log, and compaction keeps later entries.
    let mut batch = Batch::new();
    batch.append(GROUP, 2, &[test_entry(2, 3, "new")]);
    batch.compact(GROUP, 1, 1);
    wal.write(&mut batch).unwrap();
    wal.sync().unwrap();
    drop(wal);

    let (wal, recovery) = Wal::open(open(), OPTIONS).unwrap();
    let group = &recovery.groups[&GROUP];
    assert_eq!(group.compacted, LogPoint { index: 1, term: 1 });
    assert_eq!(group.terms, [(2, 3)]);
    assert_eq!(recovery.epoch, 3);
    let read = wal.reader().read(GROUP, 2..3, 0).unwrap();
    assert_eq!(read, [test_entry(2, 3, "new")]);
}

#[test]
fn writes_and_recovers_on_the_simulated_disk() {
    let disk = SimDisk::new(1);
    check_write_and_recover(|| disk.kill());
    check_recovery_after_power_loss();
}

fn check_recovery_after_power_loss() {
    let disk = SimDisk::new(1);
    check_write_and_recover(|| disk.crash());
}

#[test]
fn writes_and_recovers_on_the_real_disk() {
    let root = tempfile::tempdir().unwrap();
    check_write_and_recover(|| OsDirectory::open(root.path().join("wal")).unwrap());
}

#[test]
fn directory_cannot_be_opened_twice() {
    let root = tempfile::tempdir().unwrap();
    let first = OsDirectory::open(root.path()).unwrap();
    let second = OsDirectory::open(root.path()).unwrap_err();
    assert_eq!(second.kind(), std::io::ErrorKind::WouldBlock);
    drop(first);
    OsDirectory::open(root.path()).unwrap();
}

#[test]
fn invalid_batches_are_rejected_before_anything_is_written() {
    let (mut wal, _) = Wal::open(SimDisk::new(1), OPTIONS).unwrap();
    // The log has entries 2 and 3, after a compacted entry 1.
    let mut batch = Batch::new();
    batch.append(
        GROUP,
        1,
        &[
            test_entry(1, 1, "a"),
            test_entry(2, 1, "b"),
            test_entry(3, 1, "c"),
        ],
    );
    batch.compact(GROUP, 1, 1);
    wal.write(&mut batch).unwrap();

    // Each case names the expected error, and adds an invalid record to a batch.
    type Fill = fn(&mut Batch);
    let cases: [(&str, Fill); 10] = [
        ("Gap", |batch| {
            batch.append(GROUP, 5, &[test_entry(5, 1, "")])
        }),
        ("Gap", |batch| batch.append(GROUP, 5, &[])),
        ("Gap", |batch| batch.compact(GROUP, 4, 1)),
        ("Gap", |batch| {
            batch.append(GroupId(9), 2, &[test_entry(2, 1, "")])
        }),
        ("Compacted", |batch| {
            batch.append(GROUP, 1, &[test_entry(1, 1, "")])
        }),
        ("Compacted", |batch| batch.append(GroupId(9), 0, &[])),
        ("Term", |batch| batch.compact(GROUP, 2, 2)),
        ("Term", |batch| batch.reset(GROUP, 0, 1)),
        ("Misuse", |batch| {
            batch.append(GROUP, 4, &[test_entry(5, 1, "")])
        }),
        ("Misuse", |batch| batch.set_hard_state(GROUP, 1, &[0; 256])),
    ];

    let end = wal.end_position();
    for (expected, fill) in cases {
        let mut batch = Batch::new();
        batch.set_hard_state(GROUP, 9, b"");
        fill(&mut batch);
        let error = wal.write(&mut batch).unwrap_err();
        assert!(format!("{error:?}").starts_with(expected), "{error:?}");
    }

    // A batch must fit in one segment.
    let mut batch = Batch::new();
    let large = Bytes::from(vec![0; 60 << 10]);
    batch.append(
        GROUP,
        4,
        &[Entry {
            data: large,
            ..test_entry(4, 1, "")
        }],
    );
    let error = wal.write(&mut batch).unwrap_err();
    assert!(
        matches!(
            error,
            Error::TooLarge {
                bytes: 65536,
                max: 57344
            }
        ),
        "{error}"
    );

    assert_eq!(wal.end_position(), end);

    // Reads outside the log fail. A size limit never excludes the first entry.
    let reader = wal.reader();
    let error = reader.read(GROUP, 1..2, 1).unwrap_err();
    assert!(matches!(error, Error::Compacted { compacted: 1, .. }));
    let error = reader.read(GROUP, 3..5, 1 << 20).unwrap_err();
    assert!(matches!(
        error,
        Error::Gap {
            index: 4,
            last: 3,
            ..
        }
    ));
    assert_eq!(reader.read(GROUP, 2..2, 1).unwrap(), []);
    assert_eq!(reader.read(GROUP, 2..4, 0).unwrap().len(), 1);
}

/// Each batch costs exactly one write and one fdatasync.
#[test]
fn a_batch_costs_one_write_and_one_sync() {
    let disk = SimDisk::new(1);
    let (mut wal, _) = Wal::open(disk.clone(), OPTIONS).unwrap();

    let before = disk.counts();
    let mut batch = Batch::new();
    for index in 1..=8 {
        batch.append(GROUP, index, &[test_entry(index, 1, "x")]);
        wal.write(&mut batch).unwrap();
        wal.sync().unwrap();
    }

    let mut expected = before;
    expected.writes += 8;
    expected.syncs += 8;
    assert_eq!(disk.counts(), expected);
}

/// Readers on other threads get intact entries while segments are written, compacted, rewritten and
/// recycled.
#[test]
fn concurrent_readers_get_intact_entries_or_a_compacted_error() {
    const IDLE_GROUP: GroupId = GroupId(6);
    let root = tempfile::tempdir().unwrap();
    let directory = OsDirectory::open(root.path()).unwrap();
    let (mut wal, _) = Wal::open(directory, OPTIONS).unwrap();
    let text = |index: u64| format!("{index}-").repeat(100);

    // The idle group's only entry has to be rewritten whenever its segment is recycled.
    let mut batch = Batch::new();
    batch.append(IDLE_GROUP, 1, &[test_entry(1, 1, &text(1))]);
    batch.append(GROUP, 1, &[test_entry(1, 1, &text(1))]);
    wal.write(&mut batch).unwrap();

    let reader = wal.reader();
    let done = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        let read_until_done = || {
            let mut entries_read = 0;
            while !done.load(std::sync::atomic::Ordering::Acquire) {
                let idle_entries = reader.read(IDLE_GROUP, 1..2, 1).unwrap();
                assert_eq!(idle_entries, [test_entry(1, 1, &text(1))]);
                let (compacted, last) = reader.bounds(GROUP);
                match reader.read(GROUP, compacted.index + 1..last.index + 1, 1 << 20) {
                    Ok(entries) => {
                        assert!(
                            entries
                                .iter()
                                .all(|stored| stored.data == text(stored.index).as_bytes())
                        );
                        entries_read += entries.len();
                    }
                    Err(Error::Compacted { .. }) => {}
                    Err(error) => panic!("{error}"),
                }
            }
            entries_read
        };

        let threads = [scope.spawn(read_until_done), scope.spawn(read_until_done)];
        for index in 2..3000 {
            batch.append(GROUP, index, &[test_entry(index, 1, &text(index))]);
            if index % 20 == 0 {
                batch.compact(GROUP, index - 10, 1);
            }
            wal.write(&mut batch).unwrap();
            if index % 20 == 0 {
                wal.sync().unwrap();
            }
            wal.maintain(8192).unwrap();
        }

        done.store(true, std::sync::atomic::Ordering::Release);
        for thread in threads {
            assert!(thread.join().unwrap() > 0);
        }
    });

    assert!(wal.stats().rewrites > 10 && wal.stats().segments_freed > 50);
}
