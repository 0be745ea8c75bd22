//! A reference model of the log's content, and scripts that change both the log and the model.
#![allow(clippy::unwrap_used, dead_code, reason = "helpers of tests")]

use std::collections::BTreeMap;

use bytes::Bytes;
use diwan_sim_cluster::{Random, SimDisk};
use diwan_storage_wal::{Batch, Entry, GroupId, LogPoint, Options, Recovery, Wal};

pub const OPTIONS: Options = Options {
    segment_bytes: 32 << 10,
    salt: 0x5a17,
};

#[derive(Clone, PartialEq, Debug, Default)]
pub struct GroupModel {
    pub hard_state: Option<(u64, Vec<u8>)>,
    pub base: LogPoint,
    pub entries: BTreeMap<u64, Entry>,
}

impl GroupModel {
    pub fn last(&self) -> u64 {
        let last = self.entries.last_key_value();
        last.map_or(self.base.index, |(&index, _)| index)
    }
}

/// Expected content of the log, by group.
pub type Model = BTreeMap<u64, GroupModel>;

/// A change relative to the current state, so that it is always valid.
#[derive(Clone, Debug)]
pub enum Operation {
    HardState {
        group: u64,
        term: u64,
        vote: usize,
    },
    /// Truncates the last `back` entries, then appends `count` entries of `bytes` bytes.
    Append {
        group: u64,
        back: u64,
        count: u64,
        bytes: usize,
        term: u64,
    },
    Compact {
        group: u64,
        ahead: u64,
    },
    Reset {
        group: u64,
        index: u64,
        term: u64,
    },
    Remove {
        group: u64,
    },
}

#[derive(Clone, Debug)]
pub enum ScriptStep {
    Write(Vec<Operation>),
    Sync,
    Maintain(u64),
}

impl Operation {
    fn group(&self) -> u64 {
        match *self {
            Operation::HardState { group, .. }
            | Operation::Append { group, .. }
            | Operation::Compact { group, .. }
            | Operation::Reset { group, .. }
            | Operation::Remove { group } => group,
        }
    }

    /// Applies the change to the model and the batch. Entry data is deterministic, so a write lost
    /// in a crash is repeated with the same bytes.
    pub fn apply(&self, model: &mut Model, batch: &mut Batch) {
        match *self {
            Operation::HardState { group, term, vote } => {
                let vote = vec![term as u8; vote];
                batch.set_hard_state(GroupId(group), term, &vote);
                model.entry(group).or_default().hard_state = Some((term, vote));
            }

            Operation::Append {
                group,
                back,
                count,
                bytes,
                term,
            } => {
                let state = model.entry(group).or_default();
                let first = state.last().saturating_sub(back).max(state.base.index) + 1;
                state.entries.split_off(&first);
                let entries: Vec<Entry> = (first..first + count)
                    .map(|index| Entry {
                        index,
                        term,
                        kind: index as u8,
                        data: Bytes::from(vec![(index ^ term) as u8; bytes]),
                    })
                    .collect();

                batch.append(GroupId(group), first, &entries);
                let entries = entries.into_iter().map(|entry| (entry.index, entry));
                state.entries.extend(entries);
            }

            Operation::Compact { group, ahead } => {
                let state = model.entry(group).or_default();
                let index = (state.base.index + ahead).min(state.last());
                let term = state
                    .entries
                    .get(&index)
                    .map_or(state.base.term, |entry| entry.term);
                batch.compact(GroupId(group), index, term);
                state.entries = state.entries.split_off(&(index + 1));
                state.base = LogPoint { index, term };
            }

            Operation::Reset { group, index, term } => {
                batch.reset(GroupId(group), index, term);
                let state = model.entry(group).or_default();
                state.entries.clear();
                state.base = LogPoint { index, term };
            }

            Operation::Remove { group } => {
                batch.remove(GroupId(group));
                model.remove(&group);
            }
        }

        // Recovery does not report a group without any state.
        if let Some(group) = model.get(&self.group())
            && *group == GroupModel::default()
        {
            model.remove(&self.group());
        }
    }
}

pub fn random_op(random: &mut Random, groups: u64) -> Operation {
    let group = random.below(groups);
    // Four operations of four entries each must fit in a segment.
    let bytes_max = if random.chance(1, 6) { 1400 } else { 200 };

    match random.below(20) {
        0..4 => Operation::HardState {
            group,
            term: 1 + random.below(9),
            vote: random.below(20) as usize,
        },
        4..15 => Operation::Append {
            group,
            back: if random.chance(1, 4) {
                random.below(6)
            } else {
                0
            },
            count: random.below(5),
            bytes: random.below(bytes_max) as usize,
            term: 1 + random.below(4),
        },
        15..18 => Operation::Compact {
            group,
            ahead: random.below(12),
        },
        18 => Operation::Reset {
            group,
            index: 1 + random.below(50),
            term: 1 + random.below(4),
        },
        _ => Operation::Remove { group },
    }
}

pub fn random_script(random: &mut Random, steps: u64, groups: u64) -> Vec<ScriptStep> {
    (0..steps)
        .map(|_| match random.below(10) {
            0..6 => ScriptStep::Write(
                (0..1 + random.below(4))
                    .map(|_| random_op(random, groups))
                    .collect(),
            ),
            6..9 => ScriptStep::Sync,
            _ => ScriptStep::Maintain(1 + random.below(40_000)),
        })
        .collect()
}

/// Builds a model from the recovery result and the entries that the reader returns.
pub fn recovered_model(wal: &Wal<SimDisk>, recovery: &Recovery) -> Model {
    let reader = wal.reader();
    let mut model = Model::new();
    for (&id, recovered) in &recovery.groups {
        let from = recovered.compacted.index + 1;
        let to = recovered.last.index + 1;
        let mut group = GroupModel {
            hard_state: recovered
                .hard_state
                .clone()
                .map(|state| (state.term, state.vote.to_vec())),
            base: recovered.compacted,
            entries: BTreeMap::new(),
        };

        for entry in reader.read(id, from..to, u64::MAX).unwrap() {
            let run = recovered
                .terms
                .iter()
                .rev()
                .find(|run| run.0 <= entry.index);
            assert_eq!(run.unwrap().1, entry.term, "runs of terms");
            group.entries.insert(entry.index, entry);
        }
        model.insert(id.0, group);
    }

    model
}

/// Asserts that the open log's entries match the model.
pub fn assert_reads(wal: &Wal<SimDisk>, model: &Model) {
    let reader = wal.reader();
    for (&id, group) in model {
        let (base, last) = reader.bounds(GroupId(id));
        assert_eq!((base, last.index), (group.base, group.last()), "group {id}");
        let read = reader
            .read(GroupId(id), base.index + 1..last.index + 1, u64::MAX)
            .unwrap();
        assert_eq!(read, Vec::from_iter(group.entries.values().cloned()));
    }
}

/// Runs maintenance until no work is left.
pub fn finish_maintenance(wal: &mut Wal<SimDisk>) {
    for _ in 0..1000 {
        let maintenance = wal.maintain(1 << 20).unwrap();
        if maintenance.awaits_sync {
            wal.sync().unwrap();
        } else if !maintenance.has_more_work {
            return;
        }
    }
    panic!("maintenance never ends: {:?}", wal.stats());
}

/// Copies all files to a new simulated disk.
pub fn copy_disk(disk: &SimDisk) -> SimDisk {
    let copy = SimDisk::new(0);
    for name in disk.names() {
        copy.put_file(&name, &disk.content(&name).unwrap());
    }
    copy
}
