//! Tests that the runs of a deleted job neither start nor affect a later job.

use diwan_service_job::state::{Command, Misfire, RunState, Spec};
use diwan_wire_admin::job::StepAction;
use diwan_wire_admin::job::StepState::*;
use serde_json::json;

use crate::harness::SchedulerHarness;
use crate::migration::{import_jobs, imported_job};
use crate::snapshots::snapshot_round_trip;
use crate::workflows::WorkflowHarness;

fn delete_job_and_restore(harness: &mut SchedulerHarness, name: &str) {
    harness.apply(Command::Remove(name.into())).unwrap();
    harness.state = snapshot_round_trip(&harness.state, |snapshot| snapshot).0;
}

#[test]
fn result_of_a_deleted_job_does_not_affect_a_job_reusing_its_id() {
    for (is_lost, code) in [(false, 500), (true, 500), (false, 200), (true, 200)] {
        let mut harness = SchedulerHarness::new(Misfire::DoNothing);
        harness.put_job("child", Spec::default()).unwrap();
        let mut imported = imported_job(20, "old");
        imported.spec.retries = 2;
        imported.spec.children = vec!["child".into()];
        import_jobs(&mut harness, &[imported.clone()], false).unwrap();

        let run = harness.trigger("old");
        let executor = "http://a/".to_owned();
        harness.apply(Command::Sent { run, executor }).unwrap();
        if is_lost {
            harness.report_lost(run);
        }

        delete_job_and_restore(&mut harness, "old");
        imported.name = "new".into();
        imported.spec.app = "shop".into();
        import_jobs(&mut harness, &[imported], false).unwrap();
        harness.state = snapshot_round_trip(&harness.state, |snapshot| snapshot).0;
        harness.report_result(run, code);

        assert_eq!(harness.runs().len(), 1);
        assert_eq!(harness.state.job("new").unwrap().open, 0);
    }
}

#[test]
fn a_waiting_retry_is_cancelled_from_version_4_on() {
    for version in [3, 4] {
        let mut harness = SchedulerHarness::new(Misfire::DoNothing);
        harness.version = version;
        harness.put_poll_job(Spec {
            retries: 1,
            retry_ms: 15_000,
            ..Spec::default()
        });

        let run = harness.trigger("poll");
        harness.report_result(run, 500);

        delete_job_and_restore(&mut harness, "poll");

        assert_eq!(
            harness.state.pending_dispatch(run + 1).is_some(),
            version == 3
        );
    }
}

#[test]
fn triggered_run_is_still_sent_after_its_job_is_deleted() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    let run = harness.trigger("poll");

    delete_job_and_restore(&mut harness, "poll");

    assert!(harness.state.pending_dispatch(run).is_some());
}

#[test]
fn a_retry_that_was_in_flight_keeps_its_result() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.put_poll_job(Spec {
        retries: 1,
        ..Spec::default()
    });

    let first = harness.trigger("poll");
    harness.report_result(first, 500);
    let run = first + 1;
    delete_job_and_restore(&mut harness, "poll");

    harness.report_success(run);

    assert_eq!(harness.state.run(run).unwrap().state, RunState::Succeeded);
}

#[test]
fn deleting_a_job_fails_its_step_that_waits_for_an_executor() {
    let mut flow = WorkflowHarness::start(json!([{ "name": "only", "job": "work" }]));

    delete_job_and_restore(&mut flow.harness, "work");

    assert_eq!(flow.states(), [Failed]);
    assert_eq!(flow.harness.state.open_run_count(), 0);
}

#[test]
fn step_does_not_start_a_new_job_with_a_deleted_jobs_name() {
    for (app, after_retry) in [("shop", Failed), ("bank", Running)] {
        let mut flow = WorkflowHarness::start(json!([
            { "name": "sign-off", "approval": true },
            { "name": "pay", "job": "work", "after": ["sign-off"] },
        ]));
        delete_job_and_restore(&mut flow.harness, "work");
        let namesake = Spec {
            app: app.into(),
            ..Spec::default()
        };
        flow.harness.put_job("work", namesake).unwrap();

        flow.apply_action("sign-off", StepAction::Approve).unwrap();
        assert_eq!(flow.states(), [Succeeded, Failed]);

        flow.apply_action("pay", StepAction::Retry).unwrap();
        assert_eq!(flow.states(), [Succeeded, after_retry]);
    }
}
