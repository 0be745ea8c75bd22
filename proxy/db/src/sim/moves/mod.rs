//! Deterministic simulation of a move from two shards to three, with the production code of
//! `moves/`.
//!
//! One plain table receives the same committed transactions. At each commit of a switch, the side
//! that becomes active must equal it. Movers crash and pause at any operation, responses are lost,
//! servers fail over, logs are purged, and transactions stay open or prepared across switches.

mod clients;
mod connection;
mod operator;
mod world;

use operator::run_seed;
use world::{Faults, SeededBug};

#[test]
fn no_row_is_lost_doubled_or_changed_under_faults() {
    let mut switches = 0;
    let mut failed_switches = 0;
    for seed in diwan_sim_cluster::seed_range(1..1 + diwan_sim_cluster::sample_size(50)) {
        let report = run_seed(seed, Faults::Random, None)
            .unwrap_or_else(|violation| panic!("SEEDS={seed}..{}: {violation}", seed + 1));
        switches += report.switches;
        failed_switches += report.attempts - report.switches;
    }
    assert!(
        switches > 0 && failed_switches > 0,
        "{switches} {failed_switches}"
    );
}

#[test]
fn a_switch_survives_a_crash_or_a_pause_at_each_operation() {
    let stride = if diwan_sim_cluster::is_long_tier() {
        1
    } else {
        11
    };
    for is_pause in [false, true] {
        for operation in (0..).step_by(stride) {
            let faults = Faults::InSwitch {
                operation,
                is_pause,
            };
            let report = run_seed(7, faults, None)
                .unwrap_or_else(|violation| panic!("{faults:?}: {violation}"));
            if !report.was_interrupted {
                assert!(operation > 20, "a switch has only {operation} operations");
                break;
            }
        }
    }
}

#[test]
fn same_seed_produces_the_same_run() {
    assert_eq!(
        run_seed(3, Faults::Random, None),
        run_seed(3, Faults::Random, None)
    );
}

#[test]
fn each_safeguard_is_needed() {
    for bug in [
        SeededBug::ReadsWithoutLocks,
        SeededBug::KeepsFormerConnections,
        SeededBug::RenamesWithoutWaiting,
    ] {
        let is_found = (1..200).any(|seed| run_seed(seed, Faults::Random, Some(bug)).is_err());
        assert!(is_found, "{bug:?} is not detected");
    }
}
