//! Tests of workflows in the state machine.

use diwan_service_job::state::{
    Block, Command, CommandResult, ENDED_KEPT, Misfire, Outcome, Route, Run, RunState, Spec,
    StepChange, check_graph,
};
use diwan_wire_admin::job::StepState::*;
use diwan_wire_admin::job::{StepAction, StepState, WorkflowStep};
use serde_json::{Value, json};

use crate::harness::SchedulerHarness;
use crate::snapshots::snapshot_round_trip;

pub fn parse_steps(steps: Value) -> Vec<WorkflowStep> {
    serde_json::from_value(steps).unwrap()
}

/// A scheduler with the jobs `work` and `sharded`, and a run of a workflow.
pub struct WorkflowHarness {
    pub harness: SchedulerHarness,
    pub run: u64,
}

impl WorkflowHarness {
    pub fn start(definition: Value) -> Self {
        let mut harness = SchedulerHarness::new(Misfire::DoNothing);
        harness.register("http://a/");
        harness.register("http://b/");

        let work = Spec {
            app: "bank".into(),
            params: "own".into(),
            ..Spec::default()
        };
        harness.put_job("work", work.clone()).unwrap();
        harness
            .put_job(
                "sharded",
                Spec {
                    route: Route::ShardingBroadcast,
                    ..work
                },
            )
            .unwrap();

        let steps = parse_steps(definition);
        check_graph(&steps).unwrap();
        harness
            .put_job(
                "flow",
                Spec {
                    steps: steps.into(),
                    params: "in".into(),
                    ..Spec::default()
                },
            )
            .unwrap();

        let run = harness.trigger("flow");
        harness.apply(Command::Begin(run)).unwrap();
        Self { harness, run }
    }

    pub fn workflow_run(&self) -> &Run {
        self.harness.state.run(self.run).unwrap()
    }

    pub fn states(&self) -> Vec<StepState> {
        self.workflow_run()
            .progress
            .as_ref()
            .unwrap()
            .states
            .iter()
            .map(|status| status.state)
            .collect()
    }

    /// Ends the oldest unfinished run of a step, and returns the parameters that it had.
    pub fn finish_step(&mut self, index: usize, code: i32, message: &str) -> Option<String> {
        let open = self.harness.state.open_step_runs(self.run);
        let run = open
            .iter()
            .find(|run| run.step.as_ref().unwrap().index == index)
            .unwrap();

        self.harness
            .apply(Command::Result {
                run: run.id,
                outcome: Outcome::new(code, message.into()),
            })
            .unwrap();
        run.params.clone()
    }

    pub fn apply_action(&mut self, step: &str, action: StepAction) -> CommandResult {
        let change = StepChange {
            run: self.run,
            step: step.into(),
            action,
            note: "by ann".into(),
            result: "manual".into(),
        };
        self.harness.apply(Command::ChangeStep(Box::new(change)))
    }

    fn outcome(&self) -> (RunState, &str) {
        (
            self.workflow_run().state,
            self.workflow_run()
                .outcome
                .as_ref()
                .map_or("", |outcome| &outcome.message),
        )
    }
}

#[test]
fn results_flow_through_branches_joins_and_approvals() {
    let mut flow = WorkflowHarness::start(json!([
        { "name": "load", "job": "work" },
        { "name": "book", "job": "sharded", "after": ["load"], "when": { "step": "load", "not_equals": "0" } },
        { "name": "empty", "job": "work", "after": ["load"], "when": { "step": "load", "equals": "0" } },
        { "name": "notify", "job": "work", "after": ["empty"] },
        { "name": "audit", "job": "work", "after": ["load"], "params": "${input}/${load}/$${x}" },
        { "name": "sign", "approval": true, "after": ["book", "notify", "audit"] },
        { "name": "close", "job": "work", "after": ["sign"] },
    ]));

    // `finish_step` returns the parameters that the step received. The result "7" selects `book`,
    // and deselects `empty` with its successor.
    assert_eq!(flow.finish_step(0, 200, "7").unwrap(), "in");
    assert_eq!(
        flow.states(),
        [
            Succeeded,
            Running,
            NotSelected,
            NotSelected,
            Running,
            Waiting,
            Waiting
        ]
    );

    // `audit` gets its substituted template, and both shards of `book` get the result of `load`.
    assert_eq!(flow.finish_step(4, 200, "ok").unwrap(), "in/7/${x}");
    assert_eq!(
        [flow.finish_step(1, 200, "3"), flow.finish_step(1, 200, "4")].map(Option::unwrap),
        ["7", "7"]
    );
    assert_eq!(flow.states()[5..], [AwaitingApproval, Waiting]);

    // The pending approval survives a snapshot, and can be given only once.
    flow.harness.state = snapshot_round_trip(&flow.harness.state, |snapshot| snapshot).0;
    flow.apply_action("sign", StepAction::Approve).unwrap();
    assert!(flow.apply_action("sign", StepAction::Approve).is_err());

    // A join passes on the results of its selected predecessors by name.
    assert_eq!(
        flow.finish_step(6, 200, "closed").unwrap(),
        r#"{"audit":"ok","book":"[\"3\",\"4\"]"}"#
    );
    assert_eq!(flow.outcome(), (RunState::Succeeded, "closed"));
    assert_eq!(flow.harness.state.open_run_count(), 0);
}

#[test]
fn failed_run_stays_resumable_and_repeats_only_its_failed_shard() {
    let mut flow = WorkflowHarness::start(json!([
        { "name": "book", "job": "sharded", "retries": 1 },
        { "name": "close", "job": "work", "after": ["book"] },
    ]));

    for (code, message) in [(200, "a"), (500, "first"), (500, "second")] {
        flow.finish_step(0, code, message);
    }
    assert_eq!(
        flow.outcome(),
        (RunState::Failed, r#"step "book" has not succeeded: second"#)
    );

    for _ in 0..=ENDED_KEPT {
        let run = flow.harness.trigger("work");
        flow.harness.report_success(run);
    }

    flow.harness.apply(Command::ResumeRun(flow.run)).unwrap();
    let open = flow.harness.state.open_step_runs(flow.run);
    assert_eq!(
        open.iter()
            .map(|run| (run.shard, run.shards))
            .collect::<Vec<_>>(),
        [(1, 2)]
    );

    flow.finish_step(0, 200, "b");
    assert_eq!(flow.finish_step(1, 500, "no").unwrap(), r#"["a","b"]"#);
    flow.apply_action("close", StepAction::Skip).unwrap();
    assert_eq!(flow.outcome(), (RunState::Succeeded, "manual"));
    assert!(flow.apply_action("close", StepAction::Retry).is_err());
}

#[test]
fn a_condition_handles_a_failure_but_never_a_lost_result() {
    let definition = json!([
        { "name": "pay", "job": "work" },
        { "name": "ship", "job": "work", "after": ["pay"] },
        { "name": "refund", "job": "work", "after": ["pay"], "when": { "step": "pay", "failed": true } },
    ]);
    let mut flow = WorkflowHarness::start(definition.clone());
    flow.finish_step(0, 500, "declined");
    assert_eq!(flow.states(), [Failed, NotSelected, Running]);
    assert!(flow.apply_action("pay", StepAction::Retry).is_err());
    assert_eq!(flow.finish_step(2, 200, "").unwrap(), "declined");
    assert_eq!(flow.workflow_run().state, RunState::Succeeded);

    let mut flow = WorkflowHarness::start(definition);
    flow.harness
        .apply(Command::Lost {
            run: flow.run + 1,
            outcome: Outcome::new(500, String::new()),
        })
        .unwrap();
    assert_eq!(
        (flow.states(), flow.workflow_run().state),
        (vec![Unknown, Waiting, Waiting], RunState::Failed)
    );
}

#[test]
fn a_run_keeps_its_version_and_only_an_operator_can_end_it() {
    let mut flow = WorkflowHarness::start(
        json!([{ "name": "a", "job": "work" }, { "name": "b", "job": "work", "after": ["a"] }]),
    );
    // The workflow is redefined while its first run is in progress.
    let new_definition = Spec {
        steps: parse_steps(json!([{ "name": "c", "job": "work" }])).into(),
        block: Block::DiscardLater,
        ..Spec::default()
    };
    flow.harness.put_job("flow", new_definition).unwrap();

    // The new block strategy skips a second run.
    let later = flow.harness.trigger("flow");
    flow.harness.apply(Command::Begin(later)).unwrap();
    assert_eq!(
        flow.harness.state.run(later).unwrap().state,
        RunState::Skipped
    );

    // The first run cannot be started again, or be ended by an executor's result.
    assert!(flow.harness.apply(Command::Begin(flow.run)).is_err());
    assert!(
        flow.harness
            .apply(Command::Result {
                run: flow.run,
                outcome: Outcome::new(200, String::new())
            })
            .is_err()
    );

    // An operator kills and resumes it. It continues with the steps of version 1.
    flow.harness.apply(Command::KillRun(flow.run)).unwrap();
    assert_eq!(
        (
            flow.states(),
            flow.workflow_run().state,
            flow.harness.state.open_run_count()
        ),
        (vec![Failed, Waiting], RunState::Killed, 0)
    );

    flow.harness.apply(Command::ResumeRun(flow.run)).unwrap();
    flow.finish_step(0, 200, "");
    // Without a result, the next job gets its own parameters.
    assert_eq!(flow.finish_step(1, 200, ""), None);
    assert_eq!(
        (
            flow.workflow_run().state,
            flow.workflow_run().progress.as_ref().unwrap().version
        ),
        (RunState::Succeeded, 1)
    );
}

#[test]
fn errors_for_invalid_definitions_name_the_step() {
    let step = |name: &str, after: &[&str]| json!({ "name": name, "job": "work", "after": after });
    for (definition, expected) in [
        (
            json!([
                step("a", &[]),
                step("b", &["a", "d"]),
                step("c", &["b"]),
                step("d", &["c"])
            ]),
            "cycle: b -> c -> d -> b",
        ),
        (json!([step("a", &["a"])]), "cycle: a -> a"),
        (
            json!([step("a", &["x"])]),
            "steps[0] (a): after: there is no step x",
        ),
        (
            json!([step("a", &[]), step("a", &[])]),
            "steps[0] (a): name: a later step",
        ),
        (json!([{ "name": "a" }]), "exactly one of"),
        (
            json!([step("a", &[]), { "name": "b", "job": "work", "params": "${a}" }]),
            "steps[1] (b): params: a is not an earlier",
        ),
        (
            json!([step("a", &[]), { "name": "b", "job": "work", "when": { "step": "a" } }]),
            "when.step",
        ),
        (
            (0..10_000)
                .map(|number| step(&number.to_string(), &[]))
                .collect(),
            "at most 500 steps, and this one has 10000",
        ),
    ] {
        let error = check_graph(&parse_steps(definition))
            .unwrap_err()
            .to_string();
        assert!(error.contains(expected), "{error}");
    }

    // A step's job must exist, and must not be a workflow.
    let mut harness = WorkflowHarness::start(json!([step("a", &[])])).harness;
    let workflow_with_job = |job: &str| Spec {
        steps: parse_steps(json!([{ "name": "s", "job": job }])).into(),
        ..Spec::default()
    };
    for job in ["missing", "flow"] {
        assert!(
            harness
                .put_job("outer", workflow_with_job(job))
                .unwrap_err()
                .to_string()
                .starts_with("step \"s\": job")
        );
    }

    // The job of a step cannot have the workflow as its child.
    let error = harness.put_job(
        "work",
        Spec {
            children: vec!["flow".into()],
            ..Spec::default()
        },
    );
    assert!(error.unwrap_err().to_string().contains("cycle"));
}
