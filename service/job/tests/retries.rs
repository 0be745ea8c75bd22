//! Tests of XXL-JOB's retry rules, and of results that arrive after a run was declared lost.

use diwan_service_job::state::{Command, ENDED_KEPT, Misfire, OnUnknown, Outcome, RunState, Spec};
use diwan_storage_service_host::Service as _;

use crate::harness::{START_MS, SchedulerHarness};
use crate::snapshots::snapshot_round_trip;

const EXECUTOR: &str = "http://a/";

fn with_two_retries() -> Spec {
    Spec {
        app: "bank".into(),
        retries: 2,
        retry_ms: 10_000,
        ..Spec::default()
    }
}

/// Returns a harness with the job `settle` from XXL-JOB, and the same job `poll` from Diwan's API.
fn harness_with_jobs(version: u32) -> SchedulerHarness {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.version = version;
    harness.put_poll_job(with_two_retries());
    harness.create_xxl_job("settle", with_two_retries());
    harness.register(EXECUTOR);
    harness
}

/// Ends the first attempt as the scenario says, fails all retries, and counts the attempts.
fn count_attempts(mut harness: SchedulerHarness, job: &str, scenario: &str) -> usize {
    let run = harness.trigger(job);
    let outcome = Outcome::new(500, String::new());
    let executor = EXECUTOR.to_owned();

    match scenario {
        "failure" => harness.report_result(run, 500),
        "timeout" => harness.report_result(run, 502),
        "killed" => _ = harness.apply(Command::KillAttempt(run)),
        "killed in Diwan" => _ = harness.apply(Command::KillRun(run)),
        "discarded" => {
            _ = harness.apply(Command::Skipped {
                run,
                executor,
                outcome,
            })
        }
        "missing handler" => {
            _ = harness.apply(Command::Refused {
                run,
                executor: Some(executor),
                outcome,
            })
        }
        _ => harness.report_lost(run),
    }

    // These scenarios report a result after the run was marked as lost above.
    match scenario {
        "late failure" => harness.report_result(run, 500),
        "late success" => harness.report_success(run),
        _ => {}
    }

    // Let twelve minutes pass, and fail each retry that appears.
    for _ in 0..24 {
        harness.advance_time(30_000);
        if scenario != "no result, executor offline" {
            harness.register(EXECUTOR);
        }
        for retry in harness.runs().iter().filter(|run| run.state.is_open()) {
            harness.report_result(retry.id, 500);
        }
    }

    assert_eq!(harness.state.open_run_count(), 0);
    harness.runs().len()
}

#[test]
fn attempt_counts_match_those_observed_in_xxl_job() {
    for line in include_str!("xxl_job/attempts.tsv")
        .lines()
        .filter(|line| !line.starts_with('#'))
    {
        let (scenario, observed) = line.split_once('\t').unwrap();
        let count = count_attempts(harness_with_jobs(4), "settle", scenario).to_string();
        assert_eq!(count, observed, "{scenario}");
    }
}

#[test]
fn xxl_job_retry_rules_do_not_apply_to_old_logs_or_native_jobs() {
    for (scenario, native_job_attempts) in [
        ("discarded", 1),
        ("no result, executor offline", 1),
        ("late failure", 3),
    ] {
        assert_eq!(
            count_attempts(harness_with_jobs(3), "settle", scenario),
            1,
            "{scenario}"
        );
        assert_eq!(
            count_attempts(harness_with_jobs(4), "poll", scenario),
            native_job_attempts,
            "{scenario}"
        );
    }
}

#[test]
fn lost_run_stays_in_memory_and_is_retried_after_ten_minutes() {
    let mut harness = harness_with_jobs(4);
    let run = harness.trigger("settle");
    harness.report_lost(run);
    for _ in 0..=ENDED_KEPT {
        let other_run = harness.trigger("poll");
        harness.report_success(other_run);
    }

    harness.advance_time(599_999);
    assert_eq!(harness.state.open_run_count(), 0);
    assert_eq!(harness.state.due().unwrap().0, (START_MS + 600_000) * 1_000);

    harness.advance_time(1);
    let retry = harness.state.runs(0).next_back().unwrap();
    assert_eq!((retry.attempt, retry.send_at_ms), (2, START_MS + 610_000));
}

#[test]
fn a_late_success_starts_the_children_once_and_cancels_an_unsent_retry() {
    for (delay_ms, state) in [(5_000, RunState::Skipped), (10_000, RunState::Decided)] {
        let mut harness = harness_with_jobs(4);
        harness.put_poll_job(Spec {
            on_unknown: OnUnknown::Retry,
            children: vec!["settle".into()],
            ..with_two_retries()
        });
        let run = harness.trigger("poll");
        harness.report_lost(run);
        harness.state = snapshot_round_trip(&harness.state, |snapshot| snapshot).0;

        harness.advance_time(delay_ms);
        harness.report_success(run);
        assert_eq!(harness.runs()[1].state, state);

        if state.is_open() {
            harness.report_success(run + 1);
        }
        assert_eq!(harness.state.job("settle").unwrap().runs, 1);
        assert_eq!(harness.state.open_run_count(), 1);
    }
}

#[test]
fn a_kill_is_final_unless_xxl_job_would_retry_the_run() {
    assert_eq!(
        count_attempts(harness_with_jobs(4), "settle", "killed in Diwan"),
        1
    );
    assert_eq!(count_attempts(harness_with_jobs(4), "poll", "killed"), 1);

    // The second kill hits a retry that has not been sent yet.
    let mut harness = harness_with_jobs(4);
    let run = harness.trigger("settle");
    harness.apply(Command::KillAttempt(run)).unwrap();
    harness.apply(Command::KillAttempt(run + 1)).unwrap();
    assert_eq!(harness.state.open_run_count(), 0);
}

#[test]
fn a_copy_has_the_rules_of_a_job_from_xxl_job_but_not_its_identity() {
    let mut harness = harness_with_jobs(4);
    let copy = Command::PutWithXxlRules {
        name: "copy".into(),
        spec: Box::new(with_two_retries()),
        paused: None,
        version: Some(0),
    };
    harness.apply(copy.clone()).unwrap();
    assert!(harness.apply(copy).is_err());
    harness.state = snapshot_round_trip(&harness.state, |snapshot| snapshot).0;

    assert!(!harness.state.job("copy").unwrap().is_from_xxl_job());
    assert_eq!(count_attempts(harness, "copy", "discarded"), 3);
}
