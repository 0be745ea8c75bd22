//! Tests that corruption is detected, located and distinguished from a torn tail, that I/O failures
//! stop the log, and that invalid directories are rejected.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use diwan_sim::{Random, SimDisk};
use diwan_wal::{Batch, Entry, Error, GroupId, Options, Position, Recovery, Wal};

use crate::support::{self, Model, OPTIONS, Step, copy, observed, random_script};

fn open(disk: &SimDisk) -> Result<(Wal<SimDisk>, Recovery), Error> {
    Wal::open(disk.current(), OPTIONS)
}

/// Runs a script with a sync after each write. Returns the state and the start and end of the last
/// batch.
fn fill(disk: &SimDisk, script: &[Step]) -> (Model, Position, Position) {
    let (mut wal, _) = open(disk).unwrap();
    let mut model = Model::new();
    let mut batch = Batch::new();
    for step in script {
        match step {
            Step::Write(ops) => {
                ops.iter().for_each(|op| op.apply(&mut model, &mut batch));
                wal.write(&mut batch).unwrap();
            }
            Step::Sync => {}
            Step::Maintain(budget) => drop(wal.maintain(*budget).unwrap()),
        }
        wal.sync().unwrap();
    }
    // Prepare the next segment, so that a missing current segment is detectable.
    support::settle(&mut wal);
    wal.sync().unwrap();
    let last = wal.end();
    batch.hard_state(GroupId(99), 1, b"the last batch");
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

fn append(index: u64, bytes: usize) -> Batch {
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
fn damage_anywhere_is_found() {
    for seed in 0..diwan_sim::sample_size(8) {
        damage_is_found(seed);
    }
}

fn damage_is_found(seed: u64) {
    let mut random = Random::new(seed);
    let disk = SimDisk::new(seed);
    let (mut model, last, end) = fill(&disk, &random_script(&mut random, 120, 4));
    let without_last = model.clone();
    let batch = &mut Batch::new();
    support::Op::HardState {
        group: 99,
        term: 1,
        vote: 0,
    }
    .apply(&mut model, batch);
    model.get_mut(&99).unwrap().hard_state = Some((1, b"the last batch".to_vec()));
    let (mut refused, mut unharmed, mut headers, mut cut) = (0, 0, 0, 0);
    let names = disk.names();
    for nth in 0..2000 {
        let disk = copy(&disk);
        let name = &names[random.below(names.len() as u64) as usize];
        // Aim half of the corruptions at headers.
        let mut offset = random.below(OPTIONS.segment_bytes.into());
        if nth % 2 == 0 {
            offset = offset / 4096 * 4096 + random.below(120);
        }
        disk.corrupt(name, offset, 1 << random.below(8));
        match open(&disk) {
            Ok((wal, recovery)) => {
                let state = observed(&wal, &recovery);
                if state == model {
                    unharmed += 1;
                    headers += recovery.headers_damaged;
                } else {
                    assert_eq!(state, without_last, "seed {seed} {name} {offset}");
                    let place = Position {
                        segment: last.segment,
                        offset: offset as u32,
                    };
                    assert!((last..end).contains(&place), "seed {seed} {name} {offset}");
                    cut += 1;
                }
            }
            Err(Error::Corrupt {
                file,
                segment,
                offset: at,
                what,
            }) => {
                assert!(
                    &file == name && segment > 0,
                    "seed {seed} {name} {offset}: {file} {what}"
                );
                assert!(
                    at <= offset && offset < at + u64::from(OPTIONS.segment_bytes),
                    "seed {seed} {name} {offset}: {at}"
                );
                refused += 1;
            }
            Err(error) => panic!("seed {seed} {name} {offset}: {error}"),
        }
    }
    println!(
        "seed {seed}: refused {refused}, unharmed {unharmed}, headers {headers}, last batch cut {cut}"
    );
    assert!(refused > 100 && unharmed > 100 && headers > 10 && cut > 5);
}

/// Intact batches after a truncated tail must not reappear, although their chain matches once the
/// lost batch is rewritten.
#[test]
fn what_lies_behind_a_cut_tail_never_comes_back() {
    for again in [0, 1, 2] {
        let disk = SimDisk::new(1);
        let (mut wal, _) = open(&disk).unwrap();
        wal.write(&mut append(1, 10)).unwrap();
        let lost = wal.sync().unwrap();
        for index in 2..6 {
            wal.write(&mut append(index, 10)).unwrap();
        }
        // Simulate a disk that lost the first of the four batches and kept the others.
        let disk = copy(&disk);
        let name = disk.names().into_iter().next().unwrap();
        let mut content = disk.content(&name).unwrap();
        let lost = lost.offset as usize;
        content[lost..lost + 4096].fill(0);
        disk.put(&name, &content);

        let (mut wal, recovery) = open(&disk).unwrap();
        let torn = recovery.torn.unwrap();
        assert_eq!((torn.batches, torn.bytes), (3, 3 * 4096));
        assert_eq!((torn.file, torn.position.offset as usize), (name, lost));
        assert_eq!(wal.stats().torn_batches, 3);
        for index in 2..2 + again {
            wal.write(&mut append(index, 10)).unwrap();
            wal.sync().unwrap();
        }
        drop(wal);
        let (_, recovery) = open(&disk).unwrap();
        assert_eq!(recovery.groups[&GroupId(1)].last.index, 1 + again);
        // The torn tail is not reported a second time.
        assert_eq!(recovery.torn, None);
    }
}

/// Corruption in a segment that has left the log is harmless, even if a batch that was not durable
/// records a still later head.
#[test]
fn damage_before_the_head_is_not_the_logs() {
    let disk = SimDisk::new(1);
    let options = Options {
        segment_bytes: 64 << 10,
        ..OPTIONS
    };
    let (mut wal, _) = Wal::open(disk.current(), options).unwrap();
    // Track the last entry of each segment.
    let (mut index, mut lasts) = (0, [0; 4]);
    while lasts[3] == 0 {
        index += 1;
        wal.write(&mut append(index, 2_000)).unwrap();
        let segment = wal.sync().unwrap().segment;
        lasts[segment as usize] = index;
        // Prepares the next segment and rewrites nothing.
        wal.maintain(0).unwrap();
    }
    let compact = |wal: &mut Wal<SimDisk>, index: u64| {
        let mut batch = Batch::new();
        batch.compact(GroupId(1), index, 1);
        wal.write(&mut batch).unwrap();
        wal.maintain(0).unwrap();
    };
    compact(&mut wal, lasts[1]);
    wal.write(&mut append(index + 1, 2_000)).unwrap();
    let durable = wal.sync().unwrap();
    compact(&mut wal, lasts[2]);
    wal.write(&mut append(index + 2, 2_000)).unwrap();
    assert_eq!((wal.stats().segments, wal.end().segment), (1, 3));
    drop(wal);

    let disk = copy(&disk);
    let name_of = |sequence: u64| {
        let is_it = |name: &String| disk.content(name).unwrap()[24..32] == sequence.to_le_bytes();
        disk.names().into_iter().find(is_it).unwrap()
    };
    disk.corrupt(&name_of(1), 3 * 4096 + 200, 1);
    let name = name_of(durable.segment);
    let mut content = disk.content(&name).unwrap();
    content[durable.offset as usize..][..4096].fill(0);
    disk.put(&name, &content);
    let (_, recovery) = Wal::open(disk, options).unwrap();
    let group = &recovery.groups[&GroupId(1)];
    assert_eq!(
        (group.compacted.index, group.last.index),
        (lasts[1], index + 1)
    );
    assert_eq!(recovery.torn.unwrap().position, durable);
}

/// Corruption of a synced batch in the middle of the log is reported with its location and a
/// remedy.
#[test]
fn corruption_names_the_place_and_says_what_to_do() {
    let disk = SimDisk::new(1);
    let (mut wal, _) = open(&disk).unwrap();
    wal.write(&mut append(1, 10)).unwrap();
    let place = wal.sync().unwrap();
    for index in 2..4 {
        wal.write(&mut append(index, 10)).unwrap();
        wal.sync().unwrap();
    }
    let name = disk.names().into_iter().next().unwrap();
    disk.corrupt(&name, u64::from(place.offset) + 105, 1);
    // The reader also detects the corruption.
    let error = wal.reader().read(GroupId(1), 1..4, 1000).unwrap_err();
    assert!(
        matches!(error, Error::Corrupt { segment: 1, .. }),
        "{error}"
    );
    let error = open(&disk).err().unwrap();
    assert_eq!(
        error.to_string(),
        format!(
            "{name} (segment 1 of the log), byte {}: no valid batch, although the log was \
             synced up to 1:{}. Acknowledged data is corrupt, so this node must not continue \
             with it. Remove the node with `diwan cluster remove`, move its data directory away, \
             start it with --join, and add it with `diwan cluster add`. It can keep its name. If \
             it is the only member, restore a backup",
            place.offset,
            place.offset + 4096
        )
    );
}

#[test]
fn a_directory_with_missing_cut_or_doubled_files_is_refused() {
    for seed in 0..8 {
        missing_cut_or_doubled_files(seed);
    }
}

fn missing_cut_or_doubled_files(seed: u64) {
    let disk = SimDisk::new(seed);
    let script = random_script(&mut Random::new(seed), 150, 40);
    let (_, last, end) = fill(&disk, &script);
    assert!(end.segment > 6);
    let (wal, recovery) = open(&copy(&disk)).unwrap();
    let state = observed(&wal, &recovery);
    // The batch written by opening may have started another segment.
    let used = wal.stats().segments - (wal.durable().segment - end.segment);
    assert!(used >= 2);
    let (mut refused, mut unharmed) = (0, 0);
    for name in disk.names() {
        let damaged = copy(&disk);
        damaged.delete(&name);
        match open(&damaged) {
            Ok((wal, recovery)) => {
                let same = observed(&wal, &recovery) == state;
                assert!(same || last.offset == 8192, "seed {seed} without {name}");
                unharmed += u64::from(same);
            }
            Err(Error::Corrupt { .. }) => refused += 1,
            Err(error) => panic!("{error}"),
        }
        let damaged = copy(&disk);
        let content = disk.content(&name).unwrap();
        damaged.put(&name, &content[..content.len() - 512]);
        assert!(matches!(open(&damaged), Err(Error::Corrupt { .. })));
    }
    // Only deleted spares go unnoticed. A missing tail segment is detected only if the next one was
    // prepared.
    let noticed = used - u64::from(last.offset == 8192);
    assert_eq!(refused, noticed);
    assert_eq!(unharmed, disk.names().len() as u64 - used);

    let doubled = copy(&disk);
    let names = disk.names();
    let used = names.iter().find(|name| {
        let content = disk.content(name).unwrap();
        content[24..32] == end.segment.to_le_bytes()
    });
    doubled.put("99999999.segment", &disk.content(used.unwrap()).unwrap());
    let error = open(&doubled).err().unwrap();
    assert!(error.to_string().contains("is the same segment"), "{error}");
}

#[test]
fn another_version_and_a_read_only_disk_are_refused() {
    let disk = SimDisk::new(1);
    drop(open(&disk).unwrap());
    disk.set_read_only(true);
    let error = open(&disk).err().unwrap();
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
    drop(open(&disk).unwrap());
    // Change the version in both header copies and fix their checksums, as a later release would
    // write them.
    let name = disk.names().into_iter().next().unwrap();
    let mut content = disk.content(&name).unwrap();
    for copy in [0, 4096] {
        content[copy + 12] = 2;
        let checksum = crc32c::crc32c_append(copy as u32, &content[copy + 12..copy + 40]);
        content[copy + 8..copy + 12].copy_from_slice(&checksum.to_le_bytes());
    }
    disk.put(&name, &content);
    let error = open(&disk).err().unwrap();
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
    for (seed, sync) in (0..40).flat_map(|seed| [(seed, true), (seed, false)]) {
        let disk = SimDisk::new(seed);
        let (mut wal, _) = open(&disk).unwrap();
        wal.write(&mut append(1, 10_000)).unwrap();
        wal.sync().unwrap();
        let reader = wal.reader();
        if sync {
            wal.write(&mut append(2, 10_000)).unwrap();
            disk.fail_syncs(1);
            assert!(matches!(wal.sync(), Err(Error::Failed(_))));
        } else {
            disk.fail_writes(1);
            assert!(matches!(
                wal.write(&mut append(2, 10_000)),
                Err(Error::Failed(_))
            ));
        }
        let before = disk.counts();
        assert!(matches!(wal.sync(), Err(Error::Failed(_))));
        assert!(matches!(
            wal.write(&mut append(2, 10)),
            Err(Error::Failed(_))
        ));
        assert!(matches!(wal.maintain(1 << 20), Err(Error::Failed(_))));
        assert!(matches!(
            reader.read(GroupId(1), 1..2, 1),
            Err(Error::Failed(_))
        ));
        assert_eq!(disk.counts(), before, "nothing is tried again");
        let (_, recovery) = Wal::open(disk.crash(), OPTIONS).unwrap();
        assert!(recovery.groups[&GroupId(1)].last.index >= 1);
    }
}

/// A misdirected batch is missing at its own offset and invalid at any other.
#[test]
fn a_misdirected_write_is_found() {
    let (mut refused, mut reads_refused) = (0, 0);
    for seed in 0..60 {
        let disk = SimDisk::new(seed);
        let (mut wal, _) = open(&disk).unwrap();
        for index in 1..5 {
            if index == 3 {
                disk.misdirect_writes(1);
            }
            wal.write(&mut append(index, 100)).unwrap();
            wal.sync().unwrap();
        }
        let read = wal.reader().read(GroupId(1), 1..5, 1000);
        reads_refused += u64::from(read.is_err());
        match open(&disk) {
            Ok((_, recovery)) => assert_eq!(recovery.groups[&GroupId(1)].last.index, 4),
            Err(Error::Corrupt { .. }) => refused += 1,
            Err(error) => panic!("{error}"),
        }
        assert_eq!(disk.counts().writes_misdirected, 1);
    }
    assert!(
        refused >= 45 && reads_refused >= 45,
        "{refused} {reads_refused}"
    );
}

#[test]
fn an_open_log_finds_corruption_in_each_of_its_files() {
    let disk = SimDisk::new(1);
    let (mut wal, _) = open(&disk).unwrap();
    let mut batch_ends = Vec::new();
    for index in 1.. {
        wal.write(&mut append(index, 10)).unwrap();
        batch_ends.push(wal.sync().unwrap());
        if wal.end().segment == 3 {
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
