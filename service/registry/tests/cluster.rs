//! Multi-node simulation. No live instance may be missing from a list, all nodes must converge, and
//! dead instances must be removed.
#![allow(clippy::unwrap_used, reason = "a test")]

use crate::simulation::{EventCounts, Faults, Simulation};

const NO_FAULTS: Faults = Faults {
    crashes: false,
    partitions: false,
    cuts: false,
    power: false,
    clocks: false,
};

/// Runs a period with faults and then a quiet period, and checks that all nodes have converged on
/// the live instances.
fn run_until_converged(seed: u64, nodes: usize, services: usize, faults: Faults) -> EventCounts {
    let mut simulation = Simulation::new(seed, nodes, 12, services, faults);
    let result = simulation
        .run(90_000, true)
        .and_then(|()| simulation.run(75_000, false))
        .and_then(|()| simulation.check_converged());

    if let Err(error) = result {
        panic!(
            "seed {seed}, {nodes} nodes, {services} services, {faults:?}: {error}\n{:?}",
            simulation.counts
        );
    }

    simulation.counts
}

#[test]
fn nodes_converge_without_faults() {
    for seed in diwan_sim_cluster::seed_range(1..6) {
        let counts = run_until_converged(seed, 3, 3, NO_FAULTS);
        assert!(
            counts.established > 10 && counts.withdrawn > 5,
            "{counts:?}"
        );
    }
}

#[test]
fn nodes_converge_despite_client_disconnects() {
    for seed in diwan_sim_cluster::seed_range(1..1 + diwan_sim_cluster::sample_size(10)) {
        let faults = Faults {
            cuts: true,
            clocks: true,
            ..NO_FAULTS
        };
        let counts = run_until_converged(seed, 3, 3, faults);
        assert!(counts.cuts > 20 && counts.clocks > 0, "{counts:?}");
    }
}

#[test]
fn nodes_converge_despite_crashes() {
    for seed in diwan_sim_cluster::seed_range(1..1 + diwan_sim_cluster::sample_size(10)) {
        let faults = Faults {
            crashes: true,
            cuts: true,
            clocks: true,
            ..NO_FAULTS
        };
        assert!(run_until_converged(seed, 3, 3, faults).crashes > 0);
    }
}

#[test]
fn nodes_converge_despite_partitions() {
    for seed in diwan_sim_cluster::seed_range(1..1 + diwan_sim_cluster::sample_size(10)) {
        let faults = Faults {
            partitions: true,
            cuts: true,
            clocks: true,
            ..NO_FAULTS
        };
        assert!(run_until_converged(seed, 5, 3, faults).partitions > 0);
    }
}

#[test]
fn nodes_converge_despite_power_failures() {
    for seed in diwan_sim_cluster::seed_range(1..1 + diwan_sim_cluster::sample_size(10)) {
        let faults = Faults {
            power: true,
            ..NO_FAULTS
        };
        assert!(run_until_converged(seed, 3, 2, faults).power > 0);
    }
}

#[test]
fn single_node_recovers_its_instances_after_crashes() {
    for seed in diwan_sim_cluster::seed_range(1..1 + diwan_sim_cluster::sample_size(10)) {
        let faults = Faults {
            crashes: true,
            cuts: true,
            ..NO_FAULTS
        };
        assert!(run_until_converged(seed, 1, 2, faults).crashes > 0);
    }
}

#[test]
fn nodes_converge_with_all_faults_combined() {
    for seed in diwan_sim_cluster::seed_range(1..1 + diwan_sim_cluster::sample_size(20)) {
        let faults = Faults {
            crashes: true,
            partitions: true,
            cuts: true,
            power: true,
            clocks: true,
        };
        run_until_converged(seed, if seed % 2 == 0 { 3 } else { 5 }, 4, faults);
    }
}

#[test]
fn rolling_restarts_lose_no_instances() {
    for seed in diwan_sim_cluster::seed_range(1..6) {
        let mut simulation = Simulation::new(seed, 3, 20, 2, NO_FAULTS);
        simulation.run(10_000, false).unwrap();
        assert!(simulation.established_count() > 10);
        simulation.rolling_restart().unwrap();
        simulation.run(75_000, false).unwrap();
        simulation.check_converged().unwrap();
    }
}
