//! Tests of the write queue on disks that fill up and lose power.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeMap;

use diwan_sim_cluster::{Random, SimDisk};
use diwan_storage_raft::{Entry, HardState, LogId, Payload, Write};
use diwan_storage_replica::WriteQueue;
use diwan_storage_wal::{GroupId, Options, Wal};

const OPTIONS: Options = Options {
    segment_bytes: 512 << 10,
    salt: 1,
};

/// Writes that a group has submitted, and which of them were reported as durable.
#[derive(Clone, Default)]
struct GroupModel {
    sequence: u64,
    term: u64,
    last: u64,
    compacted: u64,
    /// Term and last index of each write, by sequence.
    writes: BTreeMap<u64, (u64, u64)>,
    durable: u64,
    durable_hard_state: u64,
}

impl GroupModel {
    fn durable_last_index(&self) -> u64 {
        self.writes.get(&self.durable).map_or(0, |(_, last)| *last)
    }

    fn next_write(&mut self, random: &mut Random) -> Write {
        self.sequence += 1;
        let hard_state = random.chance(1, 3).then(|| {
            self.term += 1;
            HardState {
                term: self.term,
                ..HardState::default()
            }
        });

        let first = self.last + 1;
        let entries_max = if random.chance(1, 20) { 60 } else { 4 };
        self.last += random.below(entries_max);
        let append = (first..=self.last).map(|index| Entry {
            id: LogId { term: 1, index },
            payload: Payload::Data(vec![index as u8; random.below(6000) as usize].into()),
        });
        let append = append.collect();

        let compact =
            (random.chance(1, 40) && self.durable_last_index() > self.compacted).then(|| {
                self.compacted = self.durable_last_index();
                LogId {
                    term: 1,
                    index: self.compacted,
                }
            });

        self.writes.insert(self.sequence, (self.term, self.last));
        Write {
            sequence: self.sequence,
            hard_state,
            reset: None,
            append,
            compact,
        }
    }
}

/// Checks that writes reported as durable survive a crash, that no term is lost, and that all
/// writes complete once there is space.
///
/// Returns the number of steps with a full disk, and of hard states that were written ahead of
/// their entries.
fn run_simulation(seed: u64) -> (u64, u64) {
    let mut random = Random::new(seed);
    let mut disk = SimDisk::new(seed);
    let (mut wal, _) = Wal::open(disk.clone(), OPTIONS).unwrap();
    let mut queue = WriteQueue::new(16 << 10);
    let mut groups = vec![GroupModel::default(); 3];
    let mut full_steps = 0;
    let mut early_hard_states = 0;

    for step in 0..600 {
        // With odd seeds, the queue yields to other logs from time to time.
        queue.limit_syncs((seed % 2 == 1 && step % 7 < 4).then_some(2 << 10));

        // Usually queue a write. Sometimes limit the disk's capacity, or lift the limit.
        match random.below(60) {
            0 => disk.set_capacity(Some(disk.used_bytes() + random.below(300_000))),
            1 => disk.set_capacity(None),
            _ => {
                let index = random.below(3) as usize;
                queue.push(GroupId(index as u64), groups[index].next_write(&mut random));
            }
        }

        let flushed = queue.flush(&mut wal).unwrap();

        // Crash before the sync, so only part of the flushed data may survive.
        if random.chance(1, 60) {
            disk = disk.crash();
            let (reopened, recovery) = Wal::open(disk.clone(), OPTIONS).unwrap();
            for (index, group) in groups.iter_mut().enumerate() {
                let recovered = recovery.groups.get(&GroupId(index as u64));
                *group = check_recovered_group(group, recovered, seed, step);
            }

            wal = reopened;
            queue = WriteQueue::new(16 << 10);
            continue;
        }

        wal.sync().unwrap();
        wal.maintain(128 << 10).unwrap();
        full_steps += u64::from(queue.is_disk_full());

        for (id, sequence) in flushed.groups {
            groups[id.0 as usize].durable = sequence;
        }
        for (id, sequence) in flushed.hard_states {
            groups[id.0 as usize].durable_hard_state = sequence;
            early_hard_states += 1;
        }
    }

    // With enough space, every queued write completes.
    disk.set_capacity(None);
    for _ in 0..3 {
        wal.maintain(1 << 20).unwrap();
        let flushed = queue.flush(&mut wal).unwrap();
        wal.sync().unwrap();
        for (id, sequence) in flushed.groups {
            groups[id.0 as usize].durable = sequence;
        }
    }

    assert!(
        groups.iter().all(|group| group.durable == group.sequence),
        "seed {seed}"
    );
    (full_steps, early_hard_states)
}

/// Asserts that a group has recovered everything that was reported as durable. Returns the model
/// from which the restarted group continues.
fn check_recovered_group(
    group: &GroupModel,
    recovered: Option<&diwan_storage_wal::RecoveredGroup>,
    seed: u64,
    step: u32,
) -> GroupModel {
    let term = recovered
        .and_then(|state| state.hard_state.as_ref())
        .map_or(0, |state| state.term);
    let last = recovered.map_or(0, |state| state.last.index);

    let last_durable = group
        .writes
        .get(&group.durable_hard_state.max(group.durable));
    let (durable_term, _) = last_durable.copied().unwrap_or_default();
    assert!(
        term >= durable_term,
        "seed {seed}, step {step}: term {term} < {durable_term}"
    );
    assert!(
        last >= group.durable_last_index(),
        "seed {seed}, step {step}: {last}"
    );

    GroupModel {
        term,
        last,
        compacted: recovered.map_or(0, |state| state.compacted.index),
        writes: [(0, (term, last))].into(),
        ..GroupModel::default()
    }
}

#[test]
fn durable_writes_survive_full_disks_and_crashes() {
    let mut full_steps = 0;
    let mut early_hard_states = 0;
    for seed in 0..diwan_sim_cluster::sample_size(60) {
        let counts = run_simulation(seed);
        full_steps += counts.0;
        early_hard_states += counts.1;
    }
    assert!(
        full_steps > diwan_sim_cluster::sample_size(1000)
            && early_hard_states > diwan_sim_cluster::sample_size(1000),
        "{full_steps} {early_hard_states}"
    );
}

#[test]
fn a_limit_syncs_a_large_write_in_parts_and_reports_it_once() {
    for (limit, expected_syncs) in [(None, 0), (Some(4 << 10), 9)] {
        let disk = SimDisk::new(1);
        let (mut wal, _) = Wal::open(disk.clone(), OPTIONS).unwrap();
        wal.maintain(u64::MAX).unwrap();
        wal.maintain(u64::MAX).unwrap();
        let mut queue = WriteQueue::new(64 << 10);
        queue.limit_syncs(limit);

        let append = (1..=10).map(|index| Entry {
            id: LogId { term: 1, index },
            payload: Payload::Data(vec![7; 5_000].into()),
        });
        let write = Write {
            sequence: 1,
            hard_state: None,
            reset: None,
            append: append.collect(),
            compact: None,
        };
        queue.push(GroupId(0), write);

        let syncs_before = disk.counts().syncs;
        let flushed = queue.flush(&mut wal).unwrap();
        assert_eq!(disk.counts().syncs - syncs_before, expected_syncs);
        assert_eq!(flushed.groups, BTreeMap::from([(GroupId(0), 1)]));
    }
}
