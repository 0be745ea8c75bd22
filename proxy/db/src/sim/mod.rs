//! Deterministic simulation of proxies, decision logs and databases.
//!
//! Clients transfer money while proxies and databases crash at any step, and messages are lost or
//! delayed. Time is virtual, and each run is determined by its seed.
//!
//! The simulation runs the production code of `xa/`, and `moves/` has a second one. Use
//! `SEEDS=1..100000 cargo test -p diwan-proxy-db --lib sim::` to run more seeds.

mod database;
mod moves;
mod simulation;
mod store;

use simulation::Simulation;

#[test]
fn total_balance_is_conserved_under_crashes() {
    let mut committed = 0;
    let mut late = 0;
    for seed in diwan_sim_cluster::seed_range(1..11) {
        let report = Simulation::run_seed(seed, false)
            .unwrap_or_else(|violation| panic!("SEEDS={seed}..{}: {violation}", seed + 1));
        committed += report.committed;
        late += report.recovered_branches;
        if seed % 1000 == 0 {
            println!("{seed}: {committed} transfers, {late} branches resolved by recovery");
        }
    }
    assert!(committed > 0 && late > 0, "{committed} {late}");
}

#[test]
fn same_seed_produces_the_same_run() {
    for seed in [3, 4] {
        assert_eq!(
            Simulation::run_seed(seed, false),
            Simulation::run_seed(seed, false)
        );
    }
}

/// Verifies that the simulation detects a log that loses decisions.
#[test]
fn log_that_loses_decisions_is_detected() {
    assert!((1..50).any(|seed| Simulation::run_seed(seed, true).is_err()));
}
