//! Tests that the runs for past due times wait for each other.

use diwan_service_job::state::{Block, Command, Misfire, Route, RunState, Spec};
use serde_json::json;

use crate::harness::{START_MS, SchedulerHarness};
use crate::migration::{imported_job, resume_poll_from, run_for};
use crate::workflows::parse_steps;

/// Resumes the job `poll` from a time since which it was due three times.
fn resume_with_past_due_times(harness: &mut SchedulerHarness, spec: Spec) {
    harness.put_poll_job(Spec {
        schedule: imported_job(1, "poll").spec.schedule,
        ..spec
    });
    harness.apply(Command::Pause("poll".into())).unwrap();
    harness.advance_time(31_000);
    resume_poll_from(harness, START_MS + 10_000).unwrap();
    run_for(harness, 0);
}

/// Returns whether each unfinished run waits for the earlier ones.
fn waiting_flags(harness: &SchedulerHarness) -> Vec<bool> {
    let open = harness.state.runs(0).filter(|run| run.state.is_open());
    open.map(|run| harness.state.waits_for_catch_up(run))
        .collect()
}

#[test]
fn block_strategy_applies_again_after_catching_up() {
    for (block, route) in [
        (Block::DiscardLater, Route::First),
        (Block::CoverEarly, Route::First),
        (Block::SerialExecution, Route::Busyover),
    ] {
        let mut harness = SchedulerHarness::new(Misfire::DoNothing);
        resume_with_past_due_times(
            &mut harness,
            Spec {
                block,
                route,
                ..Spec::default()
            },
        );
        run_for(&mut harness, 10);
        assert_eq!(waiting_flags(&harness), [true; 4]);

        for run in &harness.runs()[..3] {
            harness.report_success(run.id);
        }
        assert_eq!(waiting_flags(&harness), [false]);
    }
}

#[test]
fn catch_up_runs_retries_and_children_wait_from_version_4() {
    for version in [3, 4] {
        let mut harness = SchedulerHarness::new(Misfire::FireAll);
        harness.version = version;
        let block = Block::CoverEarly;

        harness
            .put_job(
                "child",
                Spec {
                    block,
                    ..Spec::default()
                },
            )
            .unwrap();
        harness.put_poll_job(Spec {
            block,
            retries: 1,
            children: vec!["child".into()],
            ..(*harness.poll_job().spec()).clone()
        });

        harness.advance_time(27_000);
        let runs = harness.runs();
        harness.report_success(runs[0].id);
        harness.report_result(runs[1].id, 500);

        assert_eq!(waiting_flags(&harness), [version == 4; 2]);
    }
}

#[test]
fn a_workflow_that_discards_later_runs_catches_up_one_at_a_time() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.put_job("work", Spec::default()).unwrap();
    let steps = parse_steps(json!([{ "name": "only", "job": "work" }])).into();
    resume_with_past_due_times(
        &mut harness,
        Spec {
            steps,
            block: Block::DiscardLater,
            ..Spec::default()
        },
    );

    let runs = harness.runs();
    assert_eq!(runs.len(), 3);
    for (index, run) in runs.iter().enumerate() {
        for pending in &runs[index..] {
            harness.apply(Command::Begin(pending.id)).unwrap();
        }
        assert_eq!(harness.state.job("work").unwrap().open, 1);

        harness.report_success(harness.state.open_step_runs(run.id)[0].id);
        assert_eq!(
            harness.state.run(run.id).unwrap().state,
            RunState::Succeeded
        );
    }
}

#[test]
fn pause_holds_workflow_catch_up_runs_and_deletion_cancels_them() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.put_job("work", Spec::default()).unwrap();
    let steps = parse_steps(json!([{ "name": "only", "job": "work" }])).into();
    resume_with_past_due_times(
        &mut harness,
        Spec {
            steps,
            block: Block::DiscardLater,
            ..Spec::default()
        },
    );

    let runs = harness.runs();

    harness.apply(Command::Pause("poll".into())).unwrap();
    harness.apply(Command::Begin(runs[0].id)).unwrap();
    assert_eq!(harness.state.job("work").unwrap().runs, 0);

    harness.apply(Command::Resume("poll".into())).unwrap();
    harness.apply(Command::Begin(runs[0].id)).unwrap();
    harness.apply(Command::Remove("poll".into())).unwrap();
    harness.report_success(harness.state.open_step_runs(runs[0].id)[0].id);

    assert_eq!(
        harness.state.run(runs[0].id).unwrap().state,
        RunState::Succeeded
    );
    assert_eq!(harness.state.open_run_count(), 0);
}
