//! Tests of rejected approvals, conditions on shards, and late results in workflows.

use diwan_service_job::state::{Command, RunState};
use diwan_wire_admin::job::StepAction;
use diwan_wire_admin::job::StepState::*;
use serde_json::json;

use crate::snapshots::snapshot_round_trip;
use crate::workflows::WorkflowHarness;

#[test]
fn a_rejection_excludes_every_join_except_one_with_its_handler() {
    for (version, after, expected) in [
        (4, ["reserve", "rates"], NotSelected),
        (4, ["confirm", "rates"], NotSelected),
        (4, ["reserve", "audit"], NotSelected),
        (4, ["sign-off", "notify"], NotSelected),
        (4, ["confirm", "archive"], Running),
        (4, ["audit", "rates"], Running),
        (3, ["reserve", "rates"], Running),
    ] {
        let mut flow = WorkflowHarness::start(json!([
            { "name": "sign-off", "approval": true },
            { "name": "rates", "job": "work" },
            { "name": "notify", "job": "work", "after": ["sign-off"], "when": { "step": "sign-off", "failed": true } },
            { "name": "archive", "job": "work", "after": ["notify"] },
            { "name": "audit", "job": "work", "after": ["reserve", "notify"] },
            { "name": "reserve", "job": "work", "after": ["sign-off"] },
            { "name": "confirm", "job": "work", "after": ["reserve"] },
            { "name": "join", "job": "work", "after": after },
        ]));
        flow.harness.version = version;

        flow.apply_action("sign-off", StepAction::Reject).unwrap();
        flow.harness.state = snapshot_round_trip(&flow.harness.state, |snapshot| snapshot).0;
        for index in 1..=4 {
            flow.finish_step(index, 200, "");
        }

        assert_eq!(flow.states()[7], expected, "{after:?}");
    }
}

#[test]
fn a_rejected_approval_can_be_requested_again_but_not_skipped() {
    let mut flow = WorkflowHarness::start(json!([{ "name": "sign-off", "approval": true }]));
    flow.apply_action("sign-off", StepAction::Reject).unwrap();

    assert!(flow.apply_action("sign-off", StepAction::Skip).is_err());
    flow.apply_action("sign-off", StepAction::Retry).unwrap();
    assert_eq!(flow.states(), [AwaitingApproval]);
}

#[test]
fn a_condition_compares_the_result_of_each_shard() {
    for (job, results, expected) in [
        ("work", &["ok"][..], [Running, NotSelected, NotSelected]),
        (
            "sharded",
            &["ok", "ok"],
            [Running, NotSelected, NotSelected],
        ),
        ("work", &["a,b"], [NotSelected, Running, Running]),
        ("sharded", &["ok", "a,b"], [NotSelected, Running, Running]),
        ("work", &[r#"["ok"]"#], [NotSelected, Running, NotSelected]),
    ] {
        // An approval passes the result on.
        for step in ["check", "sign-off"] {
            let mut flow = WorkflowHarness::start(json!([
                { "name": "check", "job": job },
                { "name": "sign-off", "approval": true, "after": ["check"] },
                { "name": "a", "job": "work", "after": [step], "when": { "step": step, "equals": "ok" } },
                { "name": "b", "job": "work", "after": [step], "when": { "step": step, "not_equals": "ok" } },
                { "name": "c", "job": "work", "after": [step], "when": { "step": step, "contains": "," } },
            ]));

            for result in results {
                flow.finish_step(0, 200, result);
            }
            flow.apply_action("sign-off", StepAction::Approve).unwrap();

            assert_eq!(flow.states()[2..], expected, "{step}: {results:?}");
        }
    }
}

/// Starts a workflow whose first step loses the result of its first shard. Also returns that run.
fn workflow_with_lost_run(job: &str, retries: u32, version: u32) -> (WorkflowHarness, u64) {
    let mut flow = WorkflowHarness::start(json!([
        { "name": "pay", "job": job, "retries": retries },
        { "name": "ship", "job": "work", "after": ["pay"] },
    ]));
    let lost = flow.run + 1;
    flow.harness.version = version;
    flow.harness.report_lost(lost);
    (flow, lost)
}

#[test]
fn a_late_result_continues_the_workflow() {
    for (version, retries, code, steps, state) in [
        (4, 0, 200, [Succeeded, Running], RunState::Running),
        (4, 1, 500, [Running, Waiting], RunState::Running),
        (4, 0, 500, [Failed, Waiting], RunState::Failed),
        (3, 0, 200, [Unknown, Waiting], RunState::Failed),
    ] {
        let (mut flow, lost) = workflow_with_lost_run("work", retries, version);
        flow.harness.report_result(lost, code);
        assert_eq!(
            (flow.states(), flow.workflow_run().state),
            (steps.into(), state)
        );
    }
}

#[test]
fn a_late_success_does_not_hide_the_result_of_another_shard() {
    for (code, expected) in [(Some(200), Succeeded), (Some(500), Failed), (None, Unknown)] {
        let (mut flow, lost) = workflow_with_lost_run("sharded", 0, 4);
        match code {
            Some(code) => flow.harness.report_result(lost + 1, code),
            None => flow.harness.report_lost(lost + 1),
        }

        flow.harness.report_success(lost);
        assert_eq!(flow.states()[0], expected);
    }
}

#[test]
fn a_late_result_never_overrides_an_operator() {
    for code in [200, 500] {
        for action in [Some(StepAction::Retry), Some(StepAction::Skip), None] {
            let (mut flow, lost) = workflow_with_lost_run("sharded", 1, 4);
            if let Some(action) = action {
                flow.harness.report_success(lost + 1);
                flow.apply_action("pay", action).unwrap();
            } else {
                flow.harness.apply(Command::KillRun(flow.run)).unwrap();
            }
            let before = (flow.workflow_run().state, flow.harness.runs().len());

            flow.harness.report_result(lost, code);
            assert_eq!(
                (flow.workflow_run().state, flow.harness.runs().len()),
                before
            );
        }
    }
}

/// Runs a check with the given result, which an approval examines before a payment.
fn workflow_after_check(version: u32, comparison: &str, result: &str) -> WorkflowHarness {
    let mut flow = WorkflowHarness::start(json!([
        { "name": "check", "job": "work" },
        { "name": "sign-off", "approval": true, "after": ["check"], "when": { "step": "check", comparison: "MISMATCH" } },
        { "name": "pay", "job": "work", "after": ["check", "sign-off"] },
    ]));
    flow.harness.version = version;
    flow.finish_step(0, 200, result);
    flow
}

#[test]
fn a_condition_that_a_truncated_result_cannot_decide_fails_its_step() {
    let filler = "€".repeat(700);
    let late = format!("{filler}MISMATCH");
    let early = format!("MISMATCH{filler}");

    for (version, comparison, result, expected) in [
        (4, "contains", &late, [Failed, Waiting]),
        (4, "contains", &early, [AwaitingApproval, Waiting]),
        (4, "not_equals", &late, [AwaitingApproval, Waiting]),
        (4, "equals", &early, [NotSelected, Running]),
        (3, "contains", &late, [NotSelected, Running]),
    ] {
        assert_eq!(
            workflow_after_check(version, comparison, result).states()[1..],
            expected,
            "{comparison}"
        );
    }
}

#[test]
fn only_a_retry_of_the_step_overrides_an_undecided_condition() {
    let mut flow = workflow_after_check(4, "contains", &"x".repeat(2_100));

    flow.harness.apply(Command::ResumeRun(flow.run)).unwrap();
    assert_eq!(flow.states()[1..], [Failed, Waiting]);

    flow.apply_action("sign-off", StepAction::Retry).unwrap();
    assert_eq!(flow.states()[1..], [AwaitingApproval, Waiting]);
}

#[test]
fn resuming_a_killed_run_retries_the_killed_step() {
    let mut flow = WorkflowHarness::start(json!([
        { "name": "pay", "job": "work" },
        { "name": "undo", "job": "work", "after": ["pay"], "when": { "step": "pay", "failed": true } },
    ]));

    flow.harness.apply(Command::KillRun(flow.run)).unwrap();
    flow.harness.apply(Command::ResumeRun(flow.run)).unwrap();
    assert_eq!(flow.states(), [Running, Waiting]);

    flow.finish_step(0, 500, "");
    assert_eq!(flow.states(), [Failed, Running]);
}
