//! Runs with all fault types. No money may be lost, no transfer may be partial, and every transfer
//! must finish.
#![allow(clippy::unwrap_used, reason = "tests")]

use diwan_sim_tx::{Counts, Options, SeededBug, run_simulation};

#[test]
fn no_fault_schedule_loses_money() {
    let mut counts = Counts::default();
    for seed in diwan_sim_cluster::seed_range(1..diwan_sim_cluster::sample_size(2_001)) {
        let report = run_simulation(&Options {
            seed,
            seeded_bug: None,
        });
        assert!(report.violation.is_none(), "{report}");
        counts.merge(&report.counts);
    }
    for (name, count) in counts.iter() {
        println!("{count:>10} {name}");
        assert!(count > 0, "{name}");
    }
}

#[test]
fn same_seed_produces_the_same_digest() {
    for seed in 1..20 {
        let options = Options {
            seed,
            seeded_bug: None,
        };
        assert_eq!(
            run_simulation(&options).digest,
            run_simulation(&options).digest
        );
    }
}

/// The simulation detects every seeded bug.
#[test]
fn every_seeded_bug_is_detected() {
    for (seeded_bug, seeds) in [
        (SeededBug::NoFence, 50),
        (SeededBug::RefusalsForgotten, 20_000),
        (SeededBug::CallsForgotten, 200),
        (SeededBug::AnswersTooEarly, 2_000),
        (SeededBug::EarlierCallsForgotten, 5_000),
    ] {
        let violation = (1..seeds).find_map(|seed| {
            let options = Options {
                seed,
                seeded_bug: Some(seeded_bug),
            };
            run_simulation(&options).violation
        });

        println!("{seeded_bug:?}: {violation:?}");
        assert!(violation.is_some(), "{seeded_bug:?}");
    }
}
