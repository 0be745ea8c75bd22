//! Tests for due times that are missed because there is no leader or a job's runs do not end.

use diwan_service_job::Schedule;
use diwan_service_job::state::{Command, Misfire, OPEN_MAX, RunState, Spec};

use crate::harness::{START_MS, SchedulerHarness};

#[test]
fn missed_due_times_follow_the_misfire_policy() {
    for (misfire, dues, missed) in [
        (Misfire::DoNothing, vec![1, 361], 359),
        (Misfire::FireOnceNow, vec![1, 2, 361], 0),
        (Misfire::FireAll, (1..=361).collect(), 0),
    ] {
        let mut harness = SchedulerHarness::new(misfire);
        harness.advance_time(10_000);
        harness.advance_time(3_600_000);
        assert_eq!(
            (harness.due_periods(), harness.poll_job().missed()),
            (dues, missed),
            "{misfire:?}"
        );
        // The fixed rate keeps its phase.
        harness.advance_time(10_000);
        assert_eq!(harness.due_periods().last(), Some(&362));
    }
}

#[test]
fn each_missed_due_time_of_a_cron_expression_is_counted_from_version_5() {
    for (version, outage_s, missed) in [(4, 48, 1), (5, 48, 4), (5, 1_000_000, 1_000)] {
        let mut harness = SchedulerHarness::new(Misfire::DoNothing);
        harness.version = version;
        harness.put_poll_job(Spec {
            schedule: Schedule {
                cron: Some("0/10 * * * * ?".into()),
                ..Schedule::default()
            },
            ..Spec::default()
        });

        harness.advance_time(outage_s * 1_000);
        assert_eq!(harness.poll_job().missed(), missed, "version {version}");
        assert_eq!(harness.state.totals().missed, 1);
    }
}

#[test]
fn slightly_late_due_time_is_not_missed() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.advance_time(14_900);
    assert_eq!(
        (harness.due_periods(), harness.poll_job().missed()),
        (vec![1], 0)
    );
}

#[test]
fn job_waits_at_the_open_run_limit_and_continues_when_runs_end() {
    for misfire in [Misfire::FireAll, Misfire::DoNothing, Misfire::FireOnceNow] {
        let mut harness = SchedulerHarness::new(misfire);
        for _ in 0..OPEN_MAX + 100 {
            harness.advance_time(10_000);
        }

        let open = harness.runs();
        assert!(open.iter().all(|run| run.state == RunState::Decided));
        assert!((OPEN_MAX..=OPEN_MAX + 1).contains(&(open.len() as u32)));

        for run in open {
            harness.report_success(run.id);
        }
        harness.advance_time(10_000);

        let dues = harness.due_periods();
        assert_eq!(
            dues.last(),
            Some(&(u64::from(OPEN_MAX) + 101)),
            "{misfire:?}"
        );
        assert!(dues.windows(2).all(|pair| pair[0] < pair[1]), "none twice");
        if misfire == Misfire::FireAll {
            assert_eq!(dues.len(), OPEN_MAX as usize + 101, "all of them");
        }
    }
}

#[test]
fn catching_up_on_a_million_missed_due_times_is_bounded() {
    const WEEK_MS: u64 = 7 * 24 * 3_600_000;
    for (misfire, count) in [
        (Misfire::DoNothing, 0),
        (Misfire::FireOnceNow, 1),
        (Misfire::FireAll, OPEN_MAX as usize),
    ] {
        let mut harness = SchedulerHarness::new(misfire);
        harness.put_fixed_rate_job(misfire, 500);
        harness.advance_time(WEEK_MS);

        let is_missed = |due_ms: u64| due_ms < START_MS + WEEK_MS - 5_000;
        let missed = |harness: &SchedulerHarness| -> Vec<u64> {
            let dues = harness.runs().into_iter().map(|run| run.due_ms);
            dues.filter(|due_ms| is_missed(*due_ms)).collect()
        };

        assert_eq!(missed(&harness).len(), count, "{misfire:?}");
        assert!(harness.poll_job().planned.len() < 100);

        if misfire == Misfire::FireAll {
            for run in harness.runs() {
                harness.report_success(run.id);
            }
            harness.apply_plans();
            let dues = missed(&harness);
            assert_eq!(dues.len(), 2 * count);
            let is_one_period_apart = |pair: &[u64]| pair[1] == pair[0] + 500;
            assert!(dues.windows(2).all(is_one_period_apart), "each, in order");
        }
    }
}

#[test]
fn ten_thousand_jobs_that_are_due_at_one_moment_all_run() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    let at_ms = START_MS + 5_000;
    let schedule = Schedule {
        at: Some(at_ms),
        ..Schedule::default()
    };

    for number in 0..10_000 {
        let put = Command::Put {
            name: format!("job-{number}"),
            spec: Box::new(Spec {
                schedule: schedule.clone(),
                ..Spec::default()
            }),
            paused: None,
        };
        let id = i32::try_from(harness.apply(put).unwrap()).unwrap();

        let planned = Command::Planned {
            job: id,
            version: 1,
            after_ms: START_MS,
            missed_ms: None,
            missed_count: 0,
            times: vec![at_ms],
            is_over: true,
            now_ms: START_MS,
        };
        harness.apply(planned).unwrap();
    }

    assert!(harness.runs().is_empty());

    harness.now_ms = at_ms;
    harness.apply(Command::Tick).unwrap();
    let runs = harness.runs();
    assert!(runs.iter().all(|run| run.due_ms == at_ms));
    assert_eq!(runs.len(), 10_000);
}
