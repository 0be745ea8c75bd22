//! Scheduler simulation runs from fixed seeds.

use diwan_sim_job::{run, run_short_simulation, run_workflows};

#[test]
fn each_due_time_triggers_once_while_leaders_crash() {
    let mut runs = 0;
    for seed in diwan_sim_cluster::seed_range(0..diwan_sim_cluster::sample_size(100)) {
        let report = run(seed, false);
        assert!(report.violation.is_none(), "{report}");
        assert!(report.counts.get("leaders crashed") > 0);
        runs += report.counts.get("effects");
    }
    assert!(runs > diwan_sim_cluster::sample_size(3_000), "{runs}");
    assert!(run(1, true).violation.is_some());
}

#[test]
fn each_step_of_a_workflow_is_decided_once_while_leaders_crash() {
    let mut crashes = 0;
    let mut effects = 0;
    for seed in diwan_sim_cluster::seed_range(0..diwan_sim_cluster::sample_size(200)) {
        let report = run_workflows(seed);
        assert!(report.violation.is_none(), "{report}");
        crashes += report.counts.get("leaders crashed");
        effects += report.counts.get("effects");
    }
    assert!(
        crashes > diwan_sim_cluster::sample_size(100)
            && effects > diwan_sim_cluster::sample_size(10_000),
        "{crashes} crashes, {effects} effects"
    );
}

#[test]
fn short_simulations_violate_no_invariant() {
    let mut crashes = 0;
    for seed in diwan_sim_cluster::seed_range(0..diwan_sim_cluster::sample_size(2_000)) {
        let report = run_short_simulation(seed);
        assert!(report.violation.is_none(), "{report}");
        crashes += report.counts.get("leaders crashed");
    }
    assert!(crashes > diwan_sim_cluster::sample_size(200), "{crashes}");
}

#[test]
fn timers_fire_in_a_log_that_started_on_a_clock_that_was_ahead() {
    for report in [run_short_simulation(587_840_622), run(587_840_622, false)] {
        assert!(report.violation.is_none(), "{report}");
    }
}

#[test]
fn a_clock_that_is_set_back_neither_skips_nor_repeats_a_run() {
    for report in [
        run_short_simulation(9_388),
        run(221_320_738, false),
        run(221_321_038, false),
    ] {
        assert!(report.violation.is_none(), "{report}");
    }
}
