//! Tests for clocks. The log's time pauses while there is no leader, whereas wall clocks keep
//! running and can jump.

use diwan_service_job::state::{Command, DueTimeHistory, GapReason, Misfire, Spec};
use diwan_service_job::{PlanRequest, Schedule};
use diwan_storage_log::LogTime;
use diwan_storage_service_host::Service as _;

use crate::harness::{START_MS, SchedulerHarness};

const HOUR_MS: u64 = 3_600_000;
const YEAR_MS: u64 = 366 * 24 * HOUR_MS;

#[test]
fn due_times_without_a_leader_follow_the_misfire_policy() {
    for (misfire, dues, missed) in [
        (Misfire::DoNothing, vec![1], 359),
        (Misfire::FireOnceNow, vec![1, 2], 0),
        (Misfire::FireAll, (1..=361).collect(), 0),
    ] {
        let mut harness = SchedulerHarness::new(misfire);
        harness.advance_time(10_000);
        harness.report_wall_time(START_MS + HOUR_MS + 14_000);

        let observed = (harness.due_periods(), harness.poll_job().missed());
        let first: Vec<u64> = { observed.0.iter().copied() }.take(dues.len()).collect();
        assert_eq!((first, observed.1), (dues, missed), "{misfire:?}");

        // Later runs are on time, although the log's clock lags.
        let due_ms = harness.state.due().unwrap().0 / 1_000;
        assert_eq!(due_ms, harness.now_ms + 6_000 - 200, "{misfire:?}");
        harness.advance_time(6_000);
        assert_eq!(harness.due_periods().last(), Some(&362), "{misfire:?}");
    }
}

#[test]
fn setting_the_clock_back_does_not_repeat_runs() {
    for version in [2, 3] {
        assert_no_due_time_runs_twice(version);
    }
}

fn assert_no_due_time_runs_twice(version: u32) {
    let mut harness = SchedulerHarness::new(Misfire::FireAll);
    harness.version = version;
    harness.report_wall_time(START_MS + HOUR_MS);
    let dues = harness.due_periods();
    assert_eq!(dues.len(), 360);

    harness.report_wall_time(START_MS);
    for _ in 0..359 {
        harness.advance_time(10_000);
    }
    assert_eq!(harness.due_periods(), dues);

    harness.advance_time(20_000);
    assert_eq!(harness.due_periods().len(), 361);

    let trigger = Command::Trigger {
        name: "poll".into(),
        params: None,
        request_id: None,
    };
    assert!(harness.apply(trigger).is_ok());
}

#[test]
fn executors_do_not_expire_while_there_is_no_leader() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    let register = Command::Register {
        app: "bank".into(),
        address: "http://10.0.0.1:9999".into(),
    };
    harness.apply(register).unwrap();
    harness.report_wall_time(START_MS + HOUR_MS);
    harness.advance_time(60_000);
    assert_eq!(harness.state.executors().count(), 1);
    harness.advance_time(60_000);
    assert_eq!(harness.state.executors().count(), 0);
}

#[test]
fn time_command_from_another_epoch_is_ignored() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.version = 2;
    let wall_ms = START_MS + HOUR_MS;
    let late = Command::Time { epoch: 7, wall_ms };
    harness.apply(late).unwrap();
    assert_eq!(harness.state.now_ms(), START_MS);
}

#[test]
fn jobs_continue_at_once_after_a_future_time_is_corrected() {
    let first_future = YEAR_MS / 10_000;
    // The run that `FireOnceNow` made for due time 1 is not repeated.
    for (misfire, early, afterwards) in [
        (Misfire::DoNothing, vec![first_future], vec![1, 2, 3]),
        (Misfire::FireOnceNow, vec![1, first_future], vec![2, 3]),
    ] {
        for version_during_jump in [2, 3] {
            let mut harness = SchedulerHarness::new(misfire);
            harness.version = version_during_jump;
            harness.report_wall_time(START_MS + YEAR_MS);
            assert_eq!(harness.due_periods(), early, "{misfire:?}");

            harness.version = 3;
            harness.report_wall_time(START_MS);
            (0..3).for_each(|_| harness.advance_time(10_000));
            assert_eq!(
                harness.due_periods()[early.len()..],
                afterwards,
                "{misfire:?}"
            );
        }
    }
}

#[test]
fn due_times_that_ran_early_run_again_only_after_a_repair() {
    let mut harness = SchedulerHarness::new(Misfire::FireAll);
    harness.report_wall_time(START_MS + HOUR_MS);
    harness.report_wall_time(START_MS);
    harness.advance_time(10_000);
    assert_eq!(harness.due_periods().len(), 360);
    let history = harness.state.history_at("poll", START_MS + 10_001).unwrap();
    assert!(matches!(history, DueTimeHistory::Gap(gap) if gap.reason == GapReason::RanEarly));
    harness.repair_clock();
    harness.advance_time(10_000);
    assert_eq!(harness.due_periods()[360..], [2]);
}

#[test]
fn many_jobs_are_corrected_in_batches_with_the_same_result() {
    // Returns the periods in which the job `poll` runs, when it shares the state with `other_jobs`
    // jobs and the clock is set back.
    let run_scenario = |other_jobs: usize, pauses: bool| {
        let mut harness = SchedulerHarness::new(Misfire::FireAll);
        harness.apply(Command::Remove("poll".into())).unwrap();
        for number in 0..other_jobs {
            let name = format!("other-{number}");
            let spec = Box::default();
            harness
                .apply(Command::Put {
                    name,
                    spec,
                    paused: None,
                })
                .unwrap();
        }

        // This job is in the last batch.
        harness.put_fixed_rate_job(Misfire::FireAll, 10_000);
        let chunks = (0..).map_while(|chunk| harness.state.outstanding(2, chunk));
        assert_eq!(chunks.count(), other_jobs / 10_000 + 1);

        // Set the clock back by a minute. One entry corrects the job only if it is in the first
        // batch.
        harness.report_wall_time(START_MS + 60_000);
        harness.set_wall_time(START_MS);
        harness.apply(Command::Tick).unwrap();
        let is_corrected = harness.poll_job().decided_until_ms <= START_MS;
        assert_eq!(is_corrected, other_jobs == 0);

        // A command for the job corrects it ahead of its batch. Ticks work off the other batches.
        if pauses {
            harness.apply(Command::Pause("poll".into())).unwrap();
        }
        while harness.state.due() == Some(LogTime(0)) {
            harness.apply(Command::Tick).unwrap();
        }

        harness.advance_time(75_000);
        harness.apply(Command::Resume("poll".into())).unwrap();
        (0..3).for_each(|_| harness.advance_time(10_000));
        harness.due_periods()
    };

    assert_eq!(run_scenario(0, false), [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
    for pauses in [false, true] {
        assert_eq!(
            run_scenario(25_000, pauses),
            run_scenario(0, pauses),
            "{pauses}"
        );
    }
}

#[test]
fn delays_retries_and_plans_do_not_wait_for_a_future_time() {
    // A job with a fixed delay starts while the clock is a year ahead.
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.report_wall_time(START_MS + YEAR_MS);
    let schedule = Schedule {
        delay_ms: Some(10_000),
        ..Schedule::default()
    };
    harness.put_poll_job(Spec {
        schedule,
        retries: 1,
        ..Spec::default()
    });

    harness.report_success(harness.runs()[0].id);
    harness.advance_time(10_000);
    let future_run = harness.runs().pop().unwrap();

    // After the clock is corrected, the retry and the next delay count from the corrected time.
    harness.report_wall_time(START_MS + 10_000);
    harness.report_result(future_run.id, 500);
    let retry = harness.runs().pop().unwrap();
    assert_eq!((retry.attempt, retry.send_at_ms), (2, START_MS + 10_000));

    harness.report_success(retry.id);
    harness.advance_time(10_000);
    assert_eq!(harness.due_periods().last(), Some(&2));

    // A plan that was computed under the wrong clock arrives after the correction.
    harness.put_fixed_rate_job(Misfire::DoNothing, 10_000);
    harness.apply(Command::Pause("poll".into())).unwrap();
    harness.apply(Command::Resume("poll".into())).unwrap();
    let job = harness.poll_job();
    let request = PlanRequest {
        job: job.id,
        version: job.version,
        schedule: job.schedule(),
        misfire: Misfire::DoNothing,
        after_ms: job.decided_until_ms,
        now_ms: START_MS + YEAR_MS,
    };

    harness.apply(request.compute_plan()).unwrap();
    harness.apply_plans();
    assert_eq!(harness.poll_job().planned.first(), Some(START_MS + 30_000));
}

#[test]
fn run_ids_after_a_restore_do_not_reuse_lost_ids() {
    let last_after = |command: Command, ms: u64| {
        let mut harness = SchedulerHarness::new(Misfire::DoNothing);
        harness.advance_time(10_000);
        harness.apply(command).unwrap();
        harness.advance_time(ms);
        harness.runs().iter().map(|run| run.id).max().unwrap()
    };
    let wall_ms = START_MS + 10_001 + 60_000;
    assert!(last_after(Command::Restored { wall_ms }, 10_000) > last_after(Command::Tick, 60_000));
}
