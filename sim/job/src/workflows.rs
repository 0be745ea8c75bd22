//! Simulation of random workflows, whose leaders crash while operators and executors act on them.

use std::collections::{BTreeMap, BTreeSet};

use diwan_service_job::Schedule;
use diwan_service_job::state::{
    Command, CommandResult, Effect, Outcome, Progress, Route, Run, RunState, Scheduler, Spec,
    StepChange, check_graph,
};
use diwan_sim_cluster::service::{Script, run_simulation};
use diwan_sim_cluster::{BoxError, Random, Report};
use diwan_storage_log::LogTime;
use diwan_storage_service_host::Service as _;
use diwan_wire_admin::job::{StepAction, StepCondition, StepState, WorkflowStep};

const JOB_COUNT: u64 = 3;

/// Executes one simulation run with workflows. Checks that each step is decided exactly once, after
/// its predecessors, and that every workflow ends or waits for an approval.
#[must_use]
pub fn run_workflows(seed: u64) -> Report {
    run_simulation(seed, WorkflowWorkload::default())
}

/// A workflow's run, the position of a step, the number of its start, a shard and an attempt.
type Decision = (u64, usize, u32, u32, u32);

#[derive(Clone, Default)]
struct WorkflowWorkload {
    requests: u64,
    /// The run that an executor has received for each decision.
    sent: BTreeMap<Decision, u64>,
    violation: Option<String>,
    /// The run and the name of each step on which an operator can act.
    actionable_steps: Vec<(u64, String, StepState)>,
    /// The runs in which an operator has tried to start a step again.
    retried: BTreeSet<u64>,
}

fn random_step_graph(random: &mut Random) -> Vec<WorkflowStep> {
    let step = |index: u64| {
        let after = Vec::from_iter(
            (0..index)
                .filter(|_| random.below(2) == 0)
                .map(|other| format!("s{other}")),
        );
        let approval = random.below(8) == 0;
        let when = after
            .first()
            .filter(|_| random.below(3) == 0)
            .map(|step| StepCondition {
                step: step.clone(),
                failed: random.below(3) == 0,
                equals: (random.below(2) == 0).then(|| "0".to_owned()),
                ..StepCondition::default()
            });

        WorkflowStep {
            name: format!("s{index}"),
            job: (!approval).then(|| format!("job-{}", random.below(JOB_COUNT))),
            retries: (!approval).then(|| random.below(2) as u32),
            approval,
            after,
            when,
            ..WorkflowStep::default()
        }
    };
    // The order of the list must not matter.
    (0..6)
        .map(step)
        .collect::<Vec<_>>()
        .into_iter()
        .rev()
        .collect()
}

fn put_command(name: String, spec: Spec) -> Command {
    Command::Put {
        name,
        spec: Box::new(spec),
        paused: None,
    }
}

impl WorkflowWorkload {
    fn random_operator_action(&mut self, random: &mut Random) -> Command {
        let (run, step, state) = random.pick(&self.actionable_steps).clone();
        let action = match (state, random.below(6)) {
            (_, 0) => return Command::KillRun(run),
            (StepState::AwaitingApproval, 1) => StepAction::Reject,
            (StepState::AwaitingApproval, _) => StepAction::Approve,
            (_, 1 | 2) => StepAction::Skip,
            (_, choice) => {
                self.retried.insert(run);
                if choice == 3 {
                    return Command::ResumeRun(run);
                }
                StepAction::Retry
            }
        };

        Command::ChangeStep(Box::new(StepChange {
            run,
            step,
            action,
            note: String::new(),
            result: String::new(),
        }))
    }

    /// Checks one run of a workflow at the end: each step started once, after its predecessors, and
    /// has finished. Only an operator's retry may start a step again.
    fn check_steps(
        &self,
        state: &Scheduler,
        run: &Run,
        progress: &Progress,
    ) -> Result<(), BoxError> {
        let awaits_approval = progress
            .states
            .iter()
            .any(|status| status.state == StepState::AwaitingApproval);
        if run.state.is_open() && !awaits_approval {
            return Err(format!("run {} of a workflow is stuck", run.id).into());
        }

        for (index, (step, status)) in progress.steps.iter().zip(&progress.states).enumerate() {
            let fail =
                |reason: &str| Err(format!("step {} of run {} {reason}", step.name, run.id).into());
            let step_runs = state
                .runs(run.id)
                .filter_map(|step_run| Some((step_run.step.as_ref()?, step_run)));
            let step_runs = Vec::from_iter(
                step_runs.filter(|(step_ref, _)| (step_ref.run, step_ref.index) == (run.id, index)),
            );
            // Two runs with the same start, shard and attempt are duplicates.
            let decisions =
                BTreeSet::from_iter(step_runs.iter().map(|(step_ref, step_run)| {
                    (step_ref.start, step_run.shard, step_run.attempt)
                }));
            let succeeded = Vec::from_iter(
                step_runs
                    .iter()
                    .filter(|(_, step_run)| step_run.state == RunState::Succeeded),
            );

            if decisions.len() < step_runs.len()
                || status.starts > 1 && !self.retried.contains(&run.id)
            {
                return fail("was decided twice");
            }
            if status.state == StepState::Succeeded
                && step.job.is_some()
                && succeeded
                    .first()
                    .is_none_or(|(_, step_run)| step_run.shards as usize != succeeded.len())
            {
                return fail("does not have exactly one successful run for each shard");
            }
            if status.state == StepState::Running
                || run.state == RunState::Succeeded && status.state == StepState::Waiting
            {
                return fail("was never finished");
            }

            let predecessors = progress
                .steps
                .iter()
                .zip(&progress.states)
                .filter(|(other, _)| step.after.contains(&other.name));
            let is_unfinished = |state| {
                matches!(
                    state,
                    StepState::Waiting
                        | StepState::Running
                        | StepState::AwaitingApproval
                        | StepState::Unknown
                )
            };
            // The braces move the iterator into a temporary, which `any` can borrow mutably.
            if status.starts > 0 && { predecessors }.any(|(_, other)| is_unfinished(other.state)) {
                return fail("has started before its predecessors");
            }
        }
        Ok(())
    }
}

impl Script for WorkflowWorkload {
    type Service = Scheduler;

    fn faults_s(&self) -> u64 {
        20
    }

    fn version(&self) -> u32 {
        Scheduler::version()
    }

    fn initial_service(&self) -> Scheduler {
        Scheduler::default()
    }

    /// Returns a random command: a job, an executor, a workflow, an operator's action or, most
    /// often, a trigger. The first commands create the jobs that the steps refer to.
    fn next_command(&mut self, random: &mut Random) -> Command {
        self.requests += 1;
        let workflow = format!("workflow-{}", random.below(2));
        match random.below(12) {
            choice if choice == 0 || self.requests <= JOB_COUNT => {
                let route = *random.pick(&[Route::First, Route::ShardingBroadcast]);
                let spec = Spec {
                    app: "bank".into(),
                    handler: "pay".into(),
                    route,
                    ..Spec::default()
                };
                put_command(format!("job-{}", self.requests % JOB_COUNT), spec)
            }

            1 => Command::Register {
                app: "bank".into(),
                address: format!("http://10.0.0.{}:9999", random.below(3)),
            },

            2 | 3 => {
                let steps = random_step_graph(random);
                assert_eq!(check_graph(&steps), Ok(()));
                // Half of the workflows are also due every 2 s in the simulation's first 20 s.
                let cron = (random.below(2) == 0).then(|| "0-20/2 0 8 15 1 ? 2027".to_owned());
                put_command(
                    workflow,
                    Spec {
                        steps: steps.into(),
                        schedule: Schedule {
                            cron,
                            ..Schedule::default()
                        },
                        ..Spec::default()
                    },
                )
            }

            7.. if !self.actionable_steps.is_empty() => self.random_operator_action(random),
            _ => Command::Trigger {
                name: workflow,
                params: None,
                request_id: Some(format!("request-{}", self.requests)),
            },
        }
    }

    fn on_response(&mut self, _: &Command, _: CommandResult) {}

    fn perform_effect(&mut self, effect: Effect) -> Command {
        let run = match effect {
            Effect::Plan(request) => return request.compute_plan(),
            Effect::Alarm(alarm) => return Command::Alarmed(alarm.id),
            Effect::Send(trigger) => trigger.run,
        };
        let Some(step) = &run.step else {
            return Command::Begin(run.id);
        };

        let decision = (step.run, step.index, step.start, run.shard, run.attempt);
        if *self.sent.entry(decision).or_insert(run.id) != run.id {
            self.violation = Some(format!("executors have received two runs for {decision:?}"));
        }

        let outcome = Outcome::new(
            if run.id.is_multiple_of(5) { 500 } else { 200 },
            (run.id % 2).to_string(),
        );
        if run.id.is_multiple_of(23) {
            return Command::Lost {
                run: run.id,
                outcome,
            };
        }
        Command::Result {
            run: run.id,
            outcome,
        }
    }

    fn observe(&mut self, _: LogTime, state: &Scheduler) -> Result<(), BoxError> {
        self.actionable_steps.clear();

        let recent = state
            .runs(0)
            .rev()
            .filter_map(|run| Some((run.id, run.progress.as_ref()?)));
        for (run, progress) in recent.take(4) {
            for (step, status) in progress.steps.iter().zip(&progress.states) {
                if let StepState::AwaitingApproval | StepState::Failed | StepState::Unknown =
                    status.state
                {
                    self.actionable_steps
                        .push((run, step.name.clone(), status.state));
                }
            }
        }
        self.violation
            .take()
            .map_or(Ok(()), |violation| Err(violation.into()))
    }

    fn check(&self, state: &Scheduler) -> Result<(), BoxError> {
        let mut due_times = BTreeSet::new();
        for run in state.runs(0) {
            match &run.progress {
                Some(_) if run.request_id.is_none() && !due_times.insert((run.job, run.due_ms)) => {
                    return Err(format!(
                        "workflow {} ran twice for due time {}",
                        run.name, run.due_ms
                    )
                    .into());
                }
                Some(progress) => self.check_steps(state, run, progress)?,
                None if run.state.is_open() => {
                    return Err(format!("run {} has no result", run.id).into());
                }
                None => {}
            }
        }
        self.violation
            .clone()
            .map_or(Ok(()), |violation| Err(violation.into()))
    }
}
