//! Tests of power failures at every point of a script. All synced batches and a prefix of the
//! others must survive.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use diwan_sim_cluster::{Random, SimDisk, is_long_tier};
use diwan_storage_wal::{Batch, Error, Wal};
use proptest::prelude::*;

use crate::support::{Model, OPTIONS, ScriptStep, assert_reads, random_script, recovered_model};

/// The way in which a run of the log is interrupted.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Interruption {
    PowerLoss,
    Garbling,
    Kill,
    /// A process crash or a power loss at random. Data recovered from the page cache after a crash
    /// must survive a later power loss.
    KillOrPowerLoss,
}

/// The states that recovery may produce, each with the next script step. `synced` is the index of
/// the last synced one.
struct History {
    states: Vec<(Model, usize)>,
    synced: usize,
}

/// Runs the script until it ends or the power fails.
fn run_script(
    wal: &mut Wal<SimDisk>,
    script: &[ScriptStep],
    history: &mut History,
) -> Result<(), Error> {
    let (mut model, from) = history.states.last().unwrap().clone();
    let mut batch = Batch::new();
    for (position, step) in script.iter().enumerate().skip(from) {
        match step {
            ScriptStep::Write(ops) => {
                batch.clear();
                ops.iter().for_each(|op| op.apply(&mut model, &mut batch));
                // Even a write that fails may have reached the disk.
                history.states.push((model.clone(), position + 1));
                wal.write(&mut batch)?;
            }
            ScriptStep::Sync => {
                wal.sync()?;
                history.synced = history.states.len() - 1;
            }
            ScriptStep::Maintain(budget) => drop(wal.maintain(*budget)?),
        }
    }

    assert_reads(wal, &model);
    Ok(())
}

/// Counters of events across all restarts. A test proves nothing about an event that never
/// occurred.
#[derive(Clone, Copy, Debug, Default)]
struct EventCounts {
    runs: u64,
    torn: u64,
    lost_batches: u64,
    kept_unsynced: u64,
    rewrites: u64,
    freed: u64,
    garbled: u64,
}

impl EventCounts {
    fn add(&mut self, other: EventCounts) {
        self.runs += other.runs;
        self.torn += other.torn;
        self.lost_batches += other.lost_batches;
        self.kept_unsynced += other.kept_unsynced;
        self.rewrites += other.rewrites;
        self.freed += other.freed;
        self.garbled += other.garbled;
    }
}

/// Runs the script to the end with repeated power failures. The first occurs after `operations`
/// disk operations.
fn run_with_crashes(
    script: &[ScriptStep],
    seed: u64,
    operations: u64,
    interruption: Interruption,
) -> EventCounts {
    let mut counts = EventCounts::default();
    let mut disk = SimDisk::new(seed);
    let mut history = History {
        states: vec![(Model::new(), 0)],
        synced: 0,
    };
    let mut random = Random::new(seed);

    for runs in 1.. {
        // Mix long runs, which let the script finish, with short ones, which leave stale batches
        // from the previous run after the tail.
        let operations_until_failure = match runs {
            1 => operations,
            _ => random.below(operations + 10 * runs),
        };
        disk.fail_power_after(operations_until_failure);

        let result = Wal::open(disk.clone(), OPTIONS).and_then(|(mut wal, recovery)| {
            // The recovered state must be the last synced one, or one that was written after it.
            let state = recovered_model(&wal, &recovery);
            let states = &history.states[history.synced..];
            let Some(position) = states.iter().rposition(|(model, _)| *model == state) else {
                let synced = &states[0].0;
                panic!("seed {seed}, {operations} operations: {state:?}, synced: {synced:?}");
            };

            // The recovered state is durable, so it is the new baseline.
            counts.torn += u64::from(recovery.torn.is_some());
            counts.lost_batches += (states.len() - 1 - position) as u64;
            counts.kept_unsynced += position as u64;
            history.states = vec![states[position].clone()];
            history.synced = 0;

            let result = run_script(&mut wal, script, &mut history);
            counts.runs += 1;
            counts.rewrites += wal.stats().rewrites;
            counts.freed += wal.stats().segments_freed;

            result
        });
        match result {
            Ok(()) => {
                counts.garbled = disk.counts().blocks_garbled;
                return counts;
            }
            // Only the power failure may cause an error.
            Err(error) => assert!(
                disk.has_power_failed(),
                "seed {seed}, {operations}: {error}"
            ),
        }

        disk = match interruption {
            Interruption::PowerLoss => disk.crash(),
            Interruption::Garbling => disk.crash_garbling(),
            Interruption::KillOrPowerLoss if random.chance(1, 2) => disk.crash(),
            Interruption::Kill | Interruption::KillOrPowerLoss => disk.kill(),
        };
    }
    unreachable!()
}

#[test]
fn synced_batches_survive_a_power_failure_at_every_point() {
    // Only the long tier has time for every point.
    let stride = if is_long_tier() { 1 } else { 5 };

    let mut random = Random::new(11);
    for interruption in [
        Interruption::PowerLoss,
        Interruption::Garbling,
        Interruption::Kill,
        Interruption::KillOrPowerLoss,
    ] {
        let script = random_script(&mut random, 200, 3);

        let mut totals = EventCounts::default();
        for operations in (0..).step_by(stride) {
            let counts = run_with_crashes(&script, operations, operations, interruption);
            totals.add(counts);
            if counts.runs == 1 && operations > 40 {
                break;
            }
        }

        println!("{interruption:?}: {totals:?}");
        assert!(totals.rewrites > 100 && totals.freed > 100 && totals.kept_unsynced > 10);
        if interruption != Interruption::Kill {
            assert!(totals.torn > 10 && totals.lost_batches > 10);
        }
        assert_eq!(totals.garbled > 0, interruption == Interruption::Garbling);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_script_survives_any_crashes(seed: u64, operations in 0u64..60, steps in 1u64..300, garbling: bool) {
        let script = random_script(&mut Random::new(seed), steps, 4);
        let end = if garbling { Interruption::Garbling } else { Interruption::PowerLoss };
        run_with_crashes(&script, seed, operations, end);
    }
}

/// Regression test: one header copy was corrupt, and the next update tore the other.
#[test]
fn corrupt_header_copy_is_repaired_before_the_other_is_updated() {
    let seed = 10_576_076_428_808_394_789;
    run_with_crashes(
        &random_script(&mut Random::new(seed), 255, 4),
        seed,
        26,
        Interruption::Garbling,
    );
}
