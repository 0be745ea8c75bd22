//! Tests that corruption is detected, located and distinguished from a torn tail, that I/O failures
//! stop the log, and that invalid directories are rejected.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use diwan_sim_cluster::{Random, SimDisk};
use diwan_storage_wal::{Batch, Entry, Error, GroupId, Options, Position, Recovery, Wal};

use crate::support::{self, Model, OPTIONS, ScriptStep, copy_disk, random_script, recovered_model};

fn open_wal(disk: &SimDisk) -> Result<(Wal<SimDisk>, Recovery), Error> {
    Wal::open(disk.current_handle(), OPTIONS)
}

/// Runs a script with a sync after each write. Returns the state and the start and end of the last
/// batch.
fn run_script_with_syncs(disk: &SimDisk, script: &[ScriptStep]) -> (Model, Position, Position) {
    let (mut wal, _) = open_wal(disk).unwrap();
    let mut model = Model::new();
    let mut batch = Batch::new();

    for step in script {
        match step {
            ScriptStep::Write(ops) => {
                ops.iter().for_each(|op| op.apply(&mut model, &mut batch));
                wal.write(&mut batch).unwrap();
            }
            ScriptStep::Sync => {}
            ScriptStep::Maintain(budget) => drop(wal.maintain(*budget).unwrap()),
        }
        wal.sync().unwrap();
    }

    // Prepare the next segment, so that a missing current segment is detectable.
    support::finish_maintenance(&mut wal);
    wal.sync().unwrap();

    let last = wal.end_position();
    batch.set_hard_state(GroupId(99), 1, b"the last batch");
    wal.write(&mut batch).unwrap();
    let end = wal.sync().unwrap();

    if last.segment != end.segment {
        let begin = Position {
            segment: end.segment,
            offset: 8192,
        };
        return (model, begin, end);
    }

    (model, last, end)
}

fn entry_batch(index: u64, bytes: usize) -> Batch {
    let mut batch = Batch::new();
    let data = vec![index as u8; bytes].into();
    batch.append(
        GroupId(1),
        index,
        &[Entry {
            index,
            term: 1,
            kind: 0,
            data,
        }],
    );
    batch
}

/// After any single byte is corrupted, opening either fails or recovers all durable data. Only
/// corruption of the last batch looks like a torn tail.
#[test]
fn corruption_of_any_byte_is_detected_or_harmless() {
    for seed in 0..diwan_sim_cluster::sample_size(8) {
        check_random_corruption(seed);
    }
}

/// Flips single bits in copies of a log. Each copy must recover the full state, lose only its last
/// batch, or be rejected with the position of the corruption.
fn check_random_corruption(seed: u64) {
    let mut random = Random::new(seed);
    let disk = SimDisk::new(seed);
    let (mut model, last, end) = run_script_with_syncs(&disk, &random_script(&mut random, 120, 4));

    // The log ends with one more batch, from `last` to `end`, which the model does not have yet.
    let without_last = model.clone();
    let batch = &mut Batch::new();
    support::Operation::HardState {
        group: 99,
        term: 1,
        vote: 0,
    }
    .apply(&mut model, batch);
    model.get_mut(&99).unwrap().hard_state = Some((1, b"the last batch".to_vec()));

    let mut rejected = 0;
    let mut unharmed = 0;
    let mut repaired_headers = 0;
    let mut last_batch_lost = 0;
    let names = disk.names();
    for attempt in 0..2000 {
        let disk = copy_disk(&disk);
        let name = &names[random.below(names.len() as u64) as usize];

        // Aim half of the corruptions at headers.
        let mut offset = random.below(OPTIONS.segment_bytes.into());
        if attempt % 2 == 0 {
            offset = offset / 4096 * 4096 + random.below(120);
        }
        disk.corrupt(name, offset, 1 << random.below(8));

        match open_wal(&disk) {
            Ok((wal, recovery)) => {
                let state = recovered_model(&wal, &recovery);
                if state == model {
                    unharmed += 1;
                    repaired_headers += recovery.headers_damaged;
                } else {
                    // Corruption in the last batch looks the same as a torn write.
                    assert_eq!(state, without_last, "seed {seed} {name} {offset}");
                    let position = Position {
                        segment: last.segment,
                        offset: offset as u32,
                    };
                    assert!(
                        (last..end).contains(&position),
                        "seed {seed} {name} {offset}"
                    );
                    last_batch_lost += 1;
                }
            }
            Err(Error::Corrupt {
                file,
                segment,
                offset: reported_offset,
                what,
            }) => {
                assert!(
                    &file == name && segment > 0,
                    "seed {seed} {name} {offset}: {file} {what}"
                );
                assert!(
                    reported_offset <= offset
                        && offset < reported_offset + u64::from(OPTIONS.segment_bytes),
                    "seed {seed} {name} {offset}: {reported_offset}"
                );
                rejected += 1;
            }
            Err(error) => panic!("seed {seed} {name} {offset}: {error}"),
        }
    }

    println!(
        "seed {seed}: refused {rejected}, unharmed {unharmed}, headers {repaired_headers}, last batch cut {last_batch_lost}"
    );
    assert!(rejected > 100 && unharmed > 100 && repaired_headers > 10 && last_batch_lost > 5);
}

/// Intact batches after a truncated tail must not reappear, although their chain matches once the
/// lost batch is rewritten.
#[test]
fn batches_after_a_truncated_tail_never_reappear() {
    for rewritten_batches in [0, 1, 2] {
        let disk = SimDisk::new(1);
        let (mut wal, _) = open_wal(&disk).unwrap();
        wal.write(&mut entry_batch(1, 10)).unwrap();
        let lost = wal.sync().unwrap();
        for index in 2..6 {
            wal.write(&mut entry_batch(index, 10)).unwrap();
        }

        // Simulate a disk that lost the first of the four batches and kept the others.
        let disk = copy_disk(&disk);
        let name = disk.names().into_iter().next().unwrap();
        let mut content = disk.content(&name).unwrap();
        let lost = lost.offset as usize;
        content[lost..lost + 4096].fill(0);
        disk.put_file(&name, &content);

        let (mut wal, recovery) = open_wal(&disk).unwrap();
        let torn = recovery.torn.unwrap();
        assert_eq!((torn.batches, torn.bytes), (3, 3 * 4096));
        assert_eq!((torn.file, torn.position.offset as usize), (name, lost));
        assert_eq!(wal.stats().torn_batches, 3);

        for index in 2..2 + rewritten_batches {
            wal.write(&mut entry_batch(index, 10)).unwrap();
            wal.sync().unwrap();
        }
        drop(wal);

        let (_, recovery) = open_wal(&disk).unwrap();
        assert_eq!(
            recovery.groups[&GroupId(1)].last.index,
            1 + rewritten_batches
        );
        // The torn tail is not reported a second time.
        assert_eq!(recovery.torn, None);
    }
}

/// Corruption in a segment that has left the log is harmless, even if a batch that was not durable
/// records a still later head.
#[test]
fn corruption_in_a_segment_before_the_head_is_ignored() {
    let disk = SimDisk::new(1);
    let options = Options {
        segment_bytes: 64 << 10,
        ..OPTIONS
    };
    let (mut wal, _) = Wal::open(disk.current_handle(), options).unwrap();

    // Track the last entry of each segment.
    let mut index = 0;
    let mut last_indexes = [0; 4];
    while last_indexes[3] == 0 {
        index += 1;
        wal.write(&mut entry_batch(index, 2_000)).unwrap();
        let segment = wal.sync().unwrap().segment;
        last_indexes[segment as usize] = index;
        // Prepares the next segment and rewrites nothing.
        wal.maintain(0).unwrap();
    }

    let compact = |wal: &mut Wal<SimDisk>, index: u64| {
        let mut batch = Batch::new();
        batch.compact(GroupId(1), index, 1);
        wal.write(&mut batch).unwrap();
        wal.maintain(0).unwrap();
    };

    // Segment 1 leaves the log durably. Segment 2 leaves it only in batches that are not synced.
    compact(&mut wal, last_indexes[1]);
    wal.write(&mut entry_batch(index + 1, 2_000)).unwrap();
    let durable = wal.sync().unwrap();
    compact(&mut wal, last_indexes[2]);
    wal.write(&mut entry_batch(index + 2, 2_000)).unwrap();
    assert_eq!((wal.stats().segments, wal.end_position().segment), (1, 3));
    drop(wal);

    let disk = copy_disk(&disk);
    let name_of = |sequence: u64| {
        // Bytes 24 to 32 of a segment hold its sequence number.
        let has_sequence =
            |name: &String| disk.content(name).unwrap()[24..32] == sequence.to_le_bytes();
        disk.names().into_iter().find(has_sequence).unwrap()
    };

    // Corrupt segment 1, and tear the first unsynced batch.
    disk.corrupt(&name_of(1), 3 * 4096 + 200, 1);
    let name = name_of(durable.segment);
    let mut content = disk.content(&name).unwrap();
    content[durable.offset as usize..][..4096].fill(0);
    disk.put_file(&name, &content);

    // Recovery ends at the last sync, and still has segment 2.
    let (_, recovery) = Wal::open(disk, options).unwrap();
    let group = &recovery.groups[&GroupId(1)];
    assert_eq!(
        (group.compacted.index, group.last.index),
        (last_indexes[1], index + 1)
    );
    assert_eq!(recovery.torn.unwrap().position, durable);
}

/// Corruption of a synced batch in the middle of the log is reported with its location and a
/// remedy.
#[test]
fn corruption_error_gives_the_location_and_a_remedy() {
    let disk = SimDisk::new(1);
    let (mut wal, _) = open_wal(&disk).unwrap();
    wal.write(&mut entry_batch(1, 10)).unwrap();
    let position = wal.sync().unwrap();
    for index in 2..4 {
        wal.write(&mut entry_batch(index, 10)).unwrap();
        wal.sync().unwrap();
    }

    let name = disk.names().into_iter().next().unwrap();
    disk.corrupt(&name, u64::from(position.offset) + 105, 1);

    // The reader also detects the corruption.
    let error = wal.reader().read(GroupId(1), 1..4, 1000).unwrap_err();
    assert!(
        matches!(error, Error::Corrupt { segment: 1, .. }),
        "{error}"
    );

    let error = open_wal(&disk).err().unwrap();
    assert_eq!(
        error.to_string(),
        format!(
            "{name} (segment 1 of the log), byte {}: no valid batch, although the log was \
             synced up to 1:{}. Acknowledged data is corrupt, so this node must not continue \
             with it. Remove the node with `diwan cluster remove`, move its data directory away, \
             start it with --join, and add it with `diwan cluster add`. It can keep its name. If \
             it is the only member, restore a backup",
            position.offset,
            position.offset + 4096
        )
    );
}

#[test]
fn missing_truncated_or_duplicate_segment_files_are_rejected() {
    for seed in 0..8 {
        check_missing_truncated_and_duplicate_files(seed);
    }
}

/// Deletes, truncates and duplicates segment files. Each change must be detected, unless it loses
/// no data or only a last batch that starts a segment.
fn check_missing_truncated_and_duplicate_files(seed: u64) {
    let disk = SimDisk::new(seed);
    let script = random_script(&mut Random::new(seed), 150, 40);
    let (_, last, end) = run_script_with_syncs(&disk, &script);
    assert!(end.segment > 6);

    let (wal, recovery) = open_wal(&copy_disk(&disk)).unwrap();
    let state = recovered_model(&wal, &recovery);
    // The batch written by opening may have started another segment.
    let used = wal.stats().segments - (wal.durable_position().segment - end.segment);
    assert!(used >= 2);

    let mut rejected = 0;
    let mut unharmed = 0;
    for name in disk.names() {
        let damaged = copy_disk(&disk);
        damaged.delete(&name);
        match open_wal(&damaged) {
            Ok((wal, recovery)) => {
                let is_unchanged = recovered_model(&wal, &recovery) == state;
                assert!(
                    is_unchanged || last.offset == 8192,
                    "seed {seed} without {name}"
                );
                unharmed += u64::from(is_unchanged);
            }
            Err(Error::Corrupt { .. }) => rejected += 1,
            Err(error) => panic!("{error}"),
        }

        let damaged = copy_disk(&disk);
        let content = disk.content(&name).unwrap();
        damaged.put_file(&name, &content[..content.len() - 512]);
        assert!(matches!(open_wal(&damaged), Err(Error::Corrupt { .. })));
    }

    // Only deleted spares go unnoticed. A missing tail segment is detected only if the next one was
    // prepared.
    let expected_rejections = used - u64::from(last.offset == 8192);
    assert_eq!(rejected, expected_rejections);
    assert_eq!(unharmed, disk.names().len() as u64 - used);

    // A second file with the tail's sequence number, which is stored in bytes 24 to 32.
    let duplicated = copy_disk(&disk);
    let names = disk.names();
    let tail_name = names.iter().find(|name| {
        let content = disk.content(name).unwrap();
        content[24..32] == end.segment.to_le_bytes()
    });
    duplicated.put_file(
        "99999999.segment",
        &disk.content(tail_name.unwrap()).unwrap(),
    );
    let error = open_wal(&duplicated).err().unwrap();
    assert!(error.to_string().contains("is the same segment"), "{error}");
}

#[test]
fn read_only_disk_and_unsupported_version_are_rejected() {
    let disk = SimDisk::new(1);
    drop(open_wal(&disk).unwrap());

    disk.set_read_only(true);
    let error = open_wal(&disk).err().unwrap();
    assert!(
        matches!(
            error,
            Error::Io {
                operation: "open",
                ..
            }
        ),
        "{error}"
    );

    disk.set_read_only(false);
    drop(open_wal(&disk).unwrap());

    // Change the version in both header copies and fix their checksums, as a later release would
    // write them.
    let name = disk.names().into_iter().next().unwrap();
    let mut content = disk.content(&name).unwrap();
    for copy in [0, 4096] {
        content[copy + 12] = 2;
        let checksum = crc32c::crc32c_append(copy as u32, &content[copy + 12..copy + 40]);
        content[copy + 8..copy + 12].copy_from_slice(&checksum.to_le_bytes());
    }
    disk.put_file(&name, &content);

    let error = open_wal(&disk).err().unwrap();
    assert!(
        matches!(
            error,
            Error::Version {
                found: 2,
                expected: 1,
                ..
            }
        ),
        "{error}"
    );
}

/// A failed sync or write is fatal, because the kernel may drop the data and a second sync would
/// succeed.
#[test]
fn a_failed_sync_or_write_stops_the_log() {
    for (seed, fails_sync) in (0..40).flat_map(|seed| [(seed, true), (seed, false)]) {
        let disk = SimDisk::new(seed);
        let (mut wal, _) = open_wal(&disk).unwrap();
        wal.write(&mut entry_batch(1, 10_000)).unwrap();
        wal.sync().unwrap();
        let reader = wal.reader();

        if fails_sync {
            wal.write(&mut entry_batch(2, 10_000)).unwrap();
            disk.fail_syncs(1);
            assert!(matches!(wal.sync(), Err(Error::Failed(_))));
        } else {
            disk.fail_writes(1);
            assert!(matches!(
                wal.write(&mut entry_batch(2, 10_000)),
                Err(Error::Failed(_))
            ));
        }

        let counts_before = disk.counts();
        assert!(matches!(wal.sync(), Err(Error::Failed(_))));
        assert!(matches!(
            wal.write(&mut entry_batch(2, 10)),
            Err(Error::Failed(_))
        ));
        assert!(matches!(wal.maintain(1 << 20), Err(Error::Failed(_))));
        assert!(matches!(
            reader.read(GroupId(1), 1..2, 1),
            Err(Error::Failed(_))
        ));
        assert_eq!(disk.counts(), counts_before, "nothing is tried again");

        let (_, recovery) = Wal::open(disk.crash(), OPTIONS).unwrap();
        assert!(recovery.groups[&GroupId(1)].last.index >= 1);
    }
}

/// A misdirected batch is missing at its own offset and invalid at any other.
#[test]
fn misdirected_write_is_detected() {
    let mut rejected = 0;
    let mut failed_reads = 0;
    for seed in 0..60 {
        let disk = SimDisk::new(seed);
        let (mut wal, _) = open_wal(&disk).unwrap();
        for index in 1..5 {
            if index == 3 {
                disk.misdirect_writes(1);
            }
            wal.write(&mut entry_batch(index, 100)).unwrap();
            wal.sync().unwrap();
        }

        let read = wal.reader().read(GroupId(1), 1..5, 1000);
        failed_reads += u64::from(read.is_err());
        match open_wal(&disk) {
            Ok((_, recovery)) => assert_eq!(recovery.groups[&GroupId(1)].last.index, 4),
            Err(Error::Corrupt { .. }) => rejected += 1,
            Err(error) => panic!("{error}"),
        }
        assert_eq!(disk.counts().writes_misdirected, 1);
    }

    assert!(
        rejected >= 45 && failed_reads >= 45,
        "{rejected} {failed_reads}"
    );
}

#[test]
fn an_open_log_finds_corruption_in_each_of_its_files() {
    let disk = SimDisk::new(1);
    let (mut wal, _) = open_wal(&disk).unwrap();
    let mut batch_ends = Vec::new();
    for index in 1.. {
        wal.write(&mut entry_batch(index, 10)).unwrap();
        batch_ends.push(wal.sync().unwrap());
        if wal.end_position().segment == 3 {
            break;
        }
    }
    let reader = wal.reader();

    for (segment, file) in reader.segment_files() {
        for end in batch_ends.iter().filter(|end| end.segment == segment) {
            // The bytes are in the header, the record and the padding of a batch.
            for byte in [10, 105, 4_000] {
                let offset = u64::from(end.offset) - 4_096 + byte;
                reader.verify_segment(segment, drop).unwrap();

                disk.corrupt(&file, offset, 1);
                assert!(
                    reader.verify_segment(segment, drop).is_err(),
                    "{file}, byte {offset}"
                );
                disk.corrupt(&file, offset, 1);
            }
        }
    }
}
