//! Tests of the log's disk usage and its behavior on a full disk.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use bytes::Bytes;
use diwan_sim_cluster::{Random, SimDisk};
use diwan_storage_wal::{Batch, Entry, Error, GroupId, Options, Wal};

use crate::support::{
    self, Model, Operation, assert_reads, copy_disk, finish_maintenance, recovered_model,
};

/// Options with segments large enough that their headers are negligible.
const LARGE_SEGMENTS: Options = Options {
    segment_bytes: 256 << 10,
    salt: 1,
};

/// Data size of an entry that exactly fills a block together with the headers.
const DENSE_BYTES: usize = 4096 - 64 - 36;

fn entry_of_size(index: u64, bytes: usize) -> Entry {
    Entry {
        index,
        term: 1,
        kind: 0,
        data: Bytes::from(vec![index as u8; bytes]),
    }
}

/// Ten thousand idle groups have entries and a vote, while one group keeps writing and compacting.
/// Disk usage stays within twice the live bytes plus four segments, and the idle groups lose
/// nothing across restarts and power loss.
#[test]
fn disk_usage_stays_bounded_with_many_idle_groups() {
    let options = LARGE_SEGMENTS;
    let disk = SimDisk::new(1);
    let (mut wal, _) = Wal::open(disk.clone(), options).unwrap();
    let mut model = Model::new();
    let mut batch = Batch::new();

    write_idle_groups(&mut wal, &mut model);
    let idle_stats = wal.stats();
    assert!(idle_stats.live_bytes > 1_500_000, "{idle_stats:?}");

    let mut busy_last_index = 0;
    let mut rewritten = 0;
    let mut freed = 0;
    // Group 0 keeps its latest 40 entries. Each round ends with a restart.
    for round in 0..3 {
        for _ in 0..600 {
            let entries: Vec<Entry> = (busy_last_index + 1..=busy_last_index + 20)
                .map(|index| entry_of_size(index, 700))
                .collect();
            batch.append(GroupId(0), busy_last_index + 1, &entries);
            busy_last_index += 20;
            if busy_last_index > 40 {
                batch.compact(GroupId(0), busy_last_index - 40, 1);
            }

            let bytes = batch.bytes();
            wal.write(&mut batch).unwrap();
            wal.sync().unwrap();
            // Use the same budget as the disk thread: twice the size of the batch.
            let maintenance = wal.maintain(2 * bytes).unwrap();
            if maintenance.awaits_sync {
                wal.sync().unwrap();
                wal.maintain(0).unwrap();
            }

            let stats = wal.stats();
            let bound = 2 * stats.live_bytes + 4 * u64::from(options.segment_bytes);
            assert!(stats.disk_bytes <= bound, "{stats:?}");
            assert!(disk.used_bytes() <= bound, "{} {bound}", disk.used_bytes());
        }

        let stats = wal.stats();
        assert_eq!(disk.used_bytes(), stats.disk_bytes);
        println!("{stats:?}");
        rewritten += stats.rewritten_bytes;
        freed += stats.segments_freed;
        assert!(
            stats.rewritten_bytes < stats.written_bytes * 2 / 3,
            "{stats:?}"
        );
        assert_eq!(stats.stalls, 0, "the next segment was always there");

        // Everything was synced, so nothing may be lost.
        let restarted_disk = if round == 1 {
            disk.crash()
        } else {
            disk.kill()
        };
        let (reopened, recovery) = Wal::open(restarted_disk, options).unwrap();
        wal = reopened;
        let mut state = recovered_model(&wal, &recovery);
        assert_eq!(state.remove(&0).unwrap().last(), busy_last_index);
        assert!(state == model, "cold groups are as they were");
    }

    // Many segments were recycled, so the idle groups' records were rewritten several times.
    println!("{:?}", wal.stats());
    assert!(
        freed > 60 && rewritten > 2 * idle_stats.live_bytes,
        "{freed} {rewritten}"
    );
}

/// Gives each of 10,000 groups a vote and up to three entries.
fn write_idle_groups(wal: &mut Wal<SimDisk>, model: &mut Model) {
    let mut batch = Batch::new();

    for group in 1..=10_000 {
        Operation::HardState {
            group,
            term: 2,
            vote: 5,
        }
        .apply(model, &mut batch);
        Operation::Append {
            group,
            back: 0,
            count: group % 4,
            bytes: 40,
            term: 2,
        }
        .apply(model, &mut batch);
        if batch.bytes() > 16_000 {
            wal.write(&mut batch).unwrap();
            wal.sync().unwrap();
            wal.maintain(32_000).unwrap();
        }
    }

    wal.write(&mut batch).unwrap();
    finish_maintenance(wal);
}

/// Returns an operation that appends `count` entries of `DENSE_BYTES` to a group.
fn dense_append(group: u64, count: u64) -> Operation {
    Operation::Append {
        group,
        back: 0,
        count,
        bytes: DENSE_BYTES,
        term: 1,
    }
}

/// Appends single entries to group 1 until one is rejected. Returns how many were accepted.
fn append_until_full(wal: &mut Wal<SimDisk>, model: &mut Model) -> u64 {
    let mut batch = Batch::new();
    for accepted in 0..400 {
        let mut expected_model = model.clone();
        dense_append(1, 1).apply(&mut expected_model, &mut batch);
        match wal.write(&mut batch) {
            Ok(_) => *model = expected_model,
            Err(Error::Full) => return accepted,
            Err(error) => panic!("{error}"),
        }
        wal.sync().unwrap();
        wal.maintain(1 << 20).unwrap();
    }
    panic!("the disk never became full");
}

/// Exhausts the reserve with votes on a copy of `disk`, and checks that the log still opens.
fn check_opening_without_reserve(disk: &SimDisk, options: Options) {
    drop(Wal::open(copy_disk(disk), options).unwrap());
    let full_disk = copy_disk(disk);
    full_disk.set_capacity(Some(full_disk.used_bytes()));
    let (mut full_wal, _) = Wal::open(full_disk.clone(), options).unwrap();

    let mut batch = Batch::new();
    let mut written = 0;
    loop {
        batch.set_hard_state(GroupId(1), 9, b"");
        match full_wal.write(&mut batch) {
            Ok(_) => written += 1,
            Err(Error::Full) => break,
            Err(error) => panic!("{error}"),
        }
    }
    assert!(written > 40, "{written}");

    for _ in 0..8 {
        let (wal, recovery) = Wal::open(full_disk.kill(), options).unwrap();
        let state = recovery.groups[&GroupId(1)].hard_state.clone().unwrap();
        assert_eq!(state.term, 9);
        assert_eq!(wal.stats().spares, 0);
    }
}

#[test]
fn a_log_that_deletes_free_segments_keeps_only_two_of_them() {
    const ENTRIES: u64 = 1_000;
    let disk = SimDisk::new(1);
    let (mut wal, _) = Wal::open(disk.clone(), LARGE_SEGMENTS).unwrap();
    wal.delete_free_segments();
    let mut batch = Batch::new();

    for index in 1..=ENTRIES {
        batch.append(GroupId(0), index, &[entry_of_size(index, DENSE_BYTES)]);
        wal.write(&mut batch).unwrap();
        finish_maintenance(&mut wal);
    }

    for compacted in [ENTRIES / 2, ENTRIES - 1] {
        batch.compact(GroupId(0), compacted, 1);
        wal.write(&mut batch).unwrap();
        finish_maintenance(&mut wal);
        let used = wal.stats().segments;
        let expected = (used + 2) * u64::from(LARGE_SEGMENTS.segment_bytes);
        assert_eq!(disk.used_bytes(), expected, "{:?}", wal.stats());
    }

    let (wal, recovery) = Wal::open(disk.crash(), LARGE_SEGMENTS).unwrap();
    assert_eq!(recovered_model(&wal, &recovery)[&0].last(), ENTRIES);
}

#[test]
fn a_busy_log_reuses_its_free_segments_and_deletes_them_afterwards() {
    // The queue keeps one to two segments of entries, and one to five under a flood.
    check_busy_log(1);
    check_busy_log(4);
}

fn check_busy_log(segments_per_compaction: u64) {
    let disk = SimDisk::new(1);
    let (mut wal, _) = Wal::open(disk.clone(), LARGE_SEGMENTS).unwrap();
    wal.delete_free_segments();
    wal.set_busy(true);

    let segment_bytes = u64::from(LARGE_SEGMENTS.segment_bytes);
    let entries_per_segment = segment_bytes / DENSE_BYTES as u64;
    let mut batch = Batch::new();
    for index in 1..=40 * entries_per_segment {
        batch.append(GroupId(0), index, &[entry_of_size(index, DENSE_BYTES)]);
        if index % (segments_per_compaction * entries_per_segment) == 0
            && index > entries_per_segment
        {
            batch.compact(GroupId(0), index - entries_per_segment, 1);
        }
        wal.write(&mut batch).unwrap();
        finish_maintenance(&mut wal);
    }
    assert!(wal.stats().files_made < 10, "{:?}", wal.stats());
    assert_eq!(wal.stats().files_removed, 0, "{:?}", wal.stats());

    wal.set_busy(false);
    finish_maintenance(&mut wal);
    assert_eq!(
        disk.used_bytes(),
        (wal.stats().segments + 2) * segment_bytes
    );
}

#[test]
fn full_disk_rejects_entries_but_accepts_other_writes() {
    let options = LARGE_SEGMENTS;
    let disk = SimDisk::new(1);
    let (mut wal, _) = Wal::open(disk.clone(), options).unwrap();
    let segment = u64::from(options.segment_bytes);
    disk.set_capacity(Some(6 * segment));

    let mut model = Model::new();
    let mut batch = Batch::new();
    let count = append_until_full(&mut wal, &mut model);
    assert!(count > 250, "{count}");
    assert!(wal.stats().full && disk.counts().writes_refused_full > 0);

    // Hard state writes keep succeeding through the reserve. Entries are rejected, and reads still
    // work.
    for term in 1..=4 {
        Operation::HardState {
            group: 1,
            term,
            vote: 3,
        }
        .apply(&mut model, &mut batch);
        wal.write(&mut batch).unwrap();
        wal.sync().unwrap();
        wal.maintain(1 << 20).unwrap();
        batch.append(
            GroupId(1),
            count + 1,
            &[entry_of_size(count + 1, DENSE_BYTES)],
        );
        assert!(matches!(wal.write(&mut batch), Err(Error::Full)));
        assert!(!batch.is_empty(), "a refused batch stays as it is");
        batch.clear();
        assert_reads(&wal, &model);
    }

    let crashed_disk = disk.crash();
    check_opening_without_reserve(&crashed_disk, options);

    // Opening also succeeds on the full disk.
    let (reopened, recovery) = Wal::open(crashed_disk, options).unwrap();
    wal = reopened;
    assert_eq!(recovered_model(&wal, &recovery), model);
    batch.append(
        GroupId(1),
        count + 1,
        &[entry_of_size(count + 1, DENSE_BYTES)],
    );
    assert!(matches!(wal.write(&mut batch), Err(Error::Full)));
    batch.clear();

    // Truncation and compaction also succeed, and they free space without a larger disk.
    batch.append(GroupId(1), count, &[]);
    model.get_mut(&1).unwrap().entries.remove(&count);
    wal.write(&mut batch).unwrap();
    Operation::Compact {
        group: 1,
        ahead: count - 2,
    }
    .apply(&mut model, &mut batch);
    wal.write(&mut batch).unwrap();
    finish_maintenance(&mut wal);
    wal.sync().unwrap();

    // Entries are accepted again, as long as compaction keeps up.
    for _ in 0..100 {
        dense_append(1, 3).apply(&mut model, &mut batch);
        Operation::Compact { group: 1, ahead: 3 }.apply(&mut model, &mut batch);
        wal.write(&mut batch).unwrap();
        wal.sync().unwrap();
        finish_maintenance(&mut wal);
    }

    assert!(!wal.stats().full);
    assert_reads(&wal, &model);
}

#[test]
fn a_full_disk_recovers_when_space_returns() {
    let options = LARGE_SEGMENTS;
    let disk = SimDisk::new(1);
    disk.set_capacity(Some(5 * u64::from(options.segment_bytes)));
    let (mut wal, _) = Wal::open(disk.clone(), options).unwrap();
    let mut next_index = 1;
    let mut batch = Batch::new();

    for capacity in [5, 8, 12] {
        disk.set_capacity(Some(capacity * u64::from(options.segment_bytes)));
        finish_maintenance(&mut wal);
        loop {
            batch.append(
                GroupId(1),
                next_index,
                &[entry_of_size(next_index, DENSE_BYTES)],
            );
            match wal.write(&mut batch) {
                Ok(_) => next_index += 1,
                Err(Error::Full) => break,
                Err(error) => panic!("{error}"),
            }
            wal.sync().unwrap();
            wal.maintain(1 << 20).unwrap();
        }

        batch.clear();
        // All segments except the reserve are full.
        let full_segments = capacity - 1;
        assert!(next_index >= full_segments * 58, "{capacity}: {next_index}");
    }
}

/// A log that has exhausted its space in any way accepts entries again once space is freed.
#[test]
fn log_with_exhausted_reserve_recovers_when_space_returns() {
    let options = Options {
        segment_bytes: 64 << 10,
        salt: 1,
    };
    let mut rejected_votes = 0;

    for seed in 0..diwan_sim_cluster::sample_size(100) {
        let mut random = Random::new(seed);
        let mut disk = SimDisk::new(seed);
        let (mut wal, _) = Wal::open(disk.clone(), options).unwrap();
        let mut model = Model::new();
        let mut batch = Batch::new();
        let capacity = random.between(6, 20) * u64::from(options.segment_bytes);
        disk.set_capacity(Some(capacity));

        // Approximate number of live bytes per block.
        let live_bytes_per_block = random.between(100, 3_400) as usize;
        let mut rejected = 0;
        for _ in 0..1_000 {
            let mut expected_model = model.clone();
            let op = random_filling_op(&mut random, rejected, live_bytes_per_block);

            let is_vote = matches!(op, Operation::HardState { .. });
            op.apply(&mut expected_model, &mut batch);
            match wal.write(&mut batch) {
                Ok(_) => model = expected_model,
                Err(Error::Full) => {
                    batch.clear();
                    rejected += 1;
                    rejected_votes += u64::from(is_vote);
                }
                Err(error) => panic!("seed {seed}: {error}"),
            }

            wal.sync().unwrap();
            wal.maintain(random.below(32 << 10)).unwrap();
            // Sometimes restart the process.
            if random.chance(1, 200) {
                drop(wal);
                disk = disk.kill();
                wal = match Wal::open(disk.clone(), options) {
                    Ok((opened, _)) => opened,
                    // The space reserved for opening is exhausted.
                    Err(Error::Full) => {
                        disk.set_capacity(None);
                        Wal::open(disk.clone(), options).unwrap().0
                    }
                    Err(error) => panic!("seed {seed}: {error}"),
                };
            }
        }

        // With space again, maintenance restores the reserve and an entry is accepted.
        disk.set_capacity(None);
        for _ in 0..40 {
            wal.maintain(1 << 20).unwrap();
            wal.sync().unwrap();
        }

        dense_append(9, 1).apply(&mut model, &mut batch);

        let written = wal.write(&mut batch);
        assert!(
            written.is_ok(),
            "seed {seed}: {written:?}, {:?}",
            wal.stats()
        );
        assert_reads(&wal, &model);
    }

    // The runs must have exhausted the reserve often enough.
    assert!(
        rejected_votes > diwan_sim_cluster::sample_size(1_000),
        "{rejected_votes}"
    );
}

/// Returns an operation that fills the disk: mostly an append, and mostly a vote once 30 writes
/// have been rejected.
fn random_filling_op(random: &mut Random, rejected: u32, live_bytes_per_block: usize) -> Operation {
    match random.below(if rejected < 30 { 50 } else { 2_000 }) {
        // Keep writing votes after entries are rejected, until votes are also rejected.
        50.. => Operation::HardState {
            group: 1 + random.below(6),
            term: 3,
            vote: random.below(9) as usize,
        },
        0..2 => Operation::Compact {
            group: 1 + random.below(6),
            ahead: random.below(4),
        },
        _ => Operation::Append {
            group: 1 + random.below(6),
            back: 0,
            count: 1,
            bytes: live_bytes_per_block + random.below(500) as usize,
            term: 1,
        },
    }
}

/// A log can be reopened with a different segment size.
#[test]
fn log_can_be_reopened_with_a_different_segment_size() {
    let disk = SimDisk::new(1);
    let mut model = Model::new();
    let mut random = Random::new(9);

    for segment_bytes in [32 << 10, 128 << 10, 24 << 10, 64 << 10] {
        let options = Options {
            segment_bytes,
            salt: segment_bytes.into(),
        };
        let (mut wal, recovery) = Wal::open(disk.kill(), options).unwrap();
        assert_eq!(recovered_model(&wal, &recovery), model);

        let mut batch = Batch::new();
        for _ in 0..100 {
            support::random_op(&mut random, 5).apply(&mut model, &mut batch);
            if batch.bytes() > 4096 {
                match wal.write(&mut batch) {
                    Ok(_) => {}
                    Err(error) => panic!("{error}"),
                }
                wal.sync().unwrap();
                wal.maintain(10_000).unwrap();
            }
        }
        wal.write(&mut batch).unwrap();

        // Write the largest batch that the options allow: a segment without its two header blocks,
        // a batch header and a record header.
        let max = segment_bytes as usize - 8192 - 64 - 36;
        let last = model.get(&3).map_or(0, support::GroupModel::last);
        let large = Entry {
            index: last + 1,
            term: 7,
            kind: 0,
            data: vec![9; max].into(),
        };
        batch.append(GroupId(3), last + 1, std::slice::from_ref(&large));
        wal.write(&mut batch).unwrap();
        model.entry(3).or_default().entries.insert(last + 1, large);

        finish_maintenance(&mut wal);
        assert_reads(&wal, &model);
    }
}
