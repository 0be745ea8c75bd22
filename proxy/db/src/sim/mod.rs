//! Deterministic simulation of proxies, decision logs and databases.
//!
//! Clients transfer money while proxies and databases crash at any step, and messages are lost or
//! delayed. Time is virtual, and each run is determined by its seed.
//!
//! The simulation runs the production code of `xa/`. Use
//! `SEEDS=1..100000 cargo test -p diwan-db --lib sim::` to run more seeds.

mod database;
mod simulation;
mod store;

use simulation::Simulation;

#[test]
fn money_is_conserved_whatever_dies() {
    let (mut committed, mut late) = (0, 0);
    for seed in diwan_sim::seeds(1..11) {
        let report = Simulation::live(seed, false)
            .unwrap_or_else(|what| panic!("SEEDS={seed}..{}: {what}", seed + 1));
        committed += report.committed;
        late += report.ended_late;
        if seed % 1000 == 0 {
            println!("{seed}: {committed} transfers, {late} branches resolved by recovery");
        }
    }
    assert!(committed > 0 && late > 0, "{committed} {late}");
}

#[test]
fn the_same_seed_is_the_same_world() {
    for seed in [3, 4] {
        assert_eq!(Simulation::live(seed, false), Simulation::live(seed, false));
    }
}

/// Verifies that the simulation detects a log that loses decisions.
#[test]
fn a_log_that_forgets_is_noticed() {
    assert!((1..50).any(|seed| Simulation::live(seed, true).is_err()));
}
