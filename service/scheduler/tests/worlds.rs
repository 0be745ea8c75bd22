use diwan_scheduler::sim::{run, run_briefly};

#[test]
fn each_due_time_is_decided_once_while_leaders_die() {
    let mut runs = 0;
    for seed in diwan_sim::seeds(0..100) {
        let report = run(seed, false);
        assert!(report.violation.is_none(), "{report}");
        assert!(report.counts.get("leaders dead") > 0);
        runs += report.counts.get("effects");
    }
    assert!(runs > 3_000, "{runs}");
    assert!(run(1, true).violation.is_some());
}

#[test]
fn brief_schedules_hold() {
    let mut deaths = 0;
    for seed in diwan_sim::seeds(0..2_000) {
        let report = run_briefly(seed);
        assert!(report.violation.is_none(), "{report}");
        deaths += report.counts.get("leaders dead");
    }
    assert!(deaths > 200, "{deaths}");
}
