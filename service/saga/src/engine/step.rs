//! Advances a saga from state to state until it waits or stops.

use std::collections::VecDeque;
use std::sync::Arc;

use serde_json::{Map, Value};

use super::command::{Effect, SagaKey};
use super::config::Config;
use super::decide;
use super::exception::{Code, Exception};
use super::saga::Saga;
use super::signals::Mailbox;
use super::status::Status;
use super::timers::Timers;
use crate::expr::Root;
use crate::lang::{Choice, Machine, Settlements, StateId, StateKind};
use crate::version::REQUESTS_SINCE;

/// Engine state shared by all sagas.
#[derive(Debug)]
pub(super) struct EngineContext {
    pub config: Config,
    pub now_ms: u64,
    /// Wall time minus `now_ms`.
    pub wall_offset_ms: i64,
    /// Leader epoch of the commands being applied.
    pub epoch: u64,
    /// Feature version of the log, which determines how definitions and requests are interpreted.
    pub version: u32,
    pub effects: Vec<Effect>,
    pub timers: Timers,
    pub work: VecDeque<QueuedWork>,
}

impl EngineContext {
    /// Returns the current date. Timeouts use `now_ms` instead.
    pub fn date_ms(&self) -> u64 {
        self.now_ms.saturating_add_signed(self.wall_offset_ms)
    }

    /// Returns whether finished sagas are remembered and operators' commands are checked.
    pub fn pays_once(&self) -> bool {
        self.version >= REQUESTS_SINCE
    }
}

/// Queued work that concerns more than one saga.
#[derive(Debug)]
pub(super) enum QueuedWork {
    /// Starts a child saga.
    Start {
        parent: SagaKey,
        record: u32,
        machine: Arc<str>,
        params: Map<String, Value>,
    },
    /// Resumes a child saga.
    Forward {
        parent: SagaKey,
        record: u32,
        child: SagaKey,
        params: Map<String, Value>,
    },
    /// Compensates a child saga.
    Compensate {
        parent: SagaKey,
        record: u32,
        child: SagaKey,
        params: Map<String, Value>,
    },
    /// Stops a child saga whose parent no longer waits for it.
    Abandon(SagaKey),
    /// Handles a saga that has stopped.
    Stopped(SagaKey),
    /// Handles a saga that has entered a `Wait` state.
    Waits(SagaKey),
}

/// Next action of a saga.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Flow {
    /// Enter a state.
    Next(StateId),
    /// Run the next compensation.
    Undo,
    /// Start the next element of a loop.
    Repeat(StateId),
    /// Wait for a result or a timer.
    Wait,
    /// Stop running.
    Stop,
}

/// Context for advancing one saga.
pub(super) struct Step<'a> {
    pub saga: &'a mut Saga,
    pub machine: &'a Machine,
    pub settlements: &'a Settlements,
    pub shared: &'a mut EngineContext,
    /// Whether automatic recovery triggered this step.
    pub is_automatic: bool,
    /// Whether a child saga has called a credit. See [`super::recover`].
    pub is_child_past_pivot: bool,
    /// In a sub-saga, the signals that its root saga keeps.
    pub root_mailbox: Option<&'a Mailbox>,
    /// Current state.
    pub current_state: Option<StateId>,
    /// Branches to run when the current one waits. The next one is last.
    pub ready_branches: Vec<StateId>,
}

impl Step<'_> {
    pub fn run_until_blocked(&mut self, mut flow: Flow) {
        for _ in 0..self.shared.config.steps_max {
            flow = match flow {
                Flow::Next(state) => self.enter_state(state),
                Flow::Undo => self.compensate_next(),
                Flow::Repeat(state) => self.advance_loop(state),
                Flow::Wait => match self.ready_branches.pop() {
                    Some(state) => {
                        self.current_state = Some(state);
                        Flow::Next(state)
                    }
                    None => return,
                },
                Flow::Stop => return,
            };
        }

        self.saga.run.forks.clear();
        self.ready_branches.clear();
        self.throw(
            Code::TooLarge,
            "the saga exceeded the maximum number of consecutive states without waiting",
        );
    }

    pub fn enter_state(&mut self, id: StateId) -> Flow {
        let state = self.machine.state(id);
        if let Some(fork) = self.enclosing_fork()
            && matches!(
                state.kind,
                StateKind::CompensationTrigger | StateKind::Succeed | StateKind::Fail { .. }
            )
        {
            let exception = self.saga.run.exception.take();
            return self.leave_branch(fork, exception, Some(id));
        }

        self.current_state = Some(id);
        match &state.kind {
            StateKind::Task(task) => match &task.repeat {
                Some(repeat) => self.start_loop(id, repeat),
                None => self.start_task(id, None, None),
            },
            StateKind::Choice(choice) => self.evaluate_choice(id, choice),
            StateKind::CompensationTrigger => self.trigger_compensation(state.next),
            StateKind::Succeed => self.end(),
            StateKind::Fail { code, message } => {
                self.saga.run.has_failed = true;
                let vars = &mut self.saga.vars;
                vars.set(
                    &"_statemachine_error_code_".into(),
                    Value::from(code.clone()),
                );
                vars.set(
                    &"_statemachine_error_message_".into(),
                    Value::from(message.clone()),
                );
                self.end()
            }
            StateKind::Fork(fork) => self.start_fork(id, fork),
            StateKind::Join => self.enter_join(id),
        }
    }

    /// Evaluates a `Choice` state (`ChoiceStateHandler.java`). The state's own `Next` takes
    /// precedence over the choice (`TaskStateRouter.java`).
    fn evaluate_choice(&mut self, id: StateId, choice: &Choice) -> Flow {
        let state = self.machine.state(id);
        let root = Root::vars(&self.saga.vars);
        let mut chosen = choice.default;

        for (expression, target) in &choice.choices {
            match expression.holds(root) {
                Ok(true) => {
                    chosen = Some(*target);
                    break;
                }
                Ok(false) => {}
                Err(error) => {
                    let message = format!("Choice [{}]: {error}", state.name);
                    return self.throw(Code::VariablesAssign, message);
                }
            }
        }

        match (state.next, chosen) {
            (Some(next), Some(_)) | (None, Some(next)) => Flow::Next(next),
            (_, None) => {
                let name = &state.name;
                let message =
                    format!("No choice matched, maybe it is a bug. Choice state name: {name}");
                self.throw(Code::NoChoiceMatched, message)
            }
        }
    }

    /// Ends the saga or the current branch, like Seata's `EngineUtils.endStateMachine`.
    pub fn end(&mut self) -> Flow {
        if let Some(fork) = self.enclosing_fork() {
            return self.leave_branch(fork, None, None);
        }
        let exception = self.saga.run.exception.take();
        decide::set_statuses_on_end(self.saga, self.machine, exception.as_deref());
        if exception.is_some() {
            self.saga.exception = exception;
        }
        self.stop()
    }

    /// Fails the saga or the current branch, like Seata's `EngineUtils.failStateMachine`.
    pub fn fail(&mut self, exception: Box<Exception>) -> Flow {
        if let Some(fork) = self.enclosing_fork() {
            return self.leave_branch(fork, Some(exception), None);
        }
        decide::set_statuses_on_failure(self.saga, self.machine, &exception);
        self.saga.exception = Some(exception);
        self.stop()
    }

    /// Fails the saga with an engine error. A parent saga also receives the exception.
    #[cold]
    pub fn throw(&mut self, code: Code, message: impl Into<String>) -> Flow {
        self.saga.thrown = true;
        self.fail(Exception::from_engine(code, message).into())
    }

    pub fn stop(&mut self) -> Flow {
        self.abandon_calls();
        let saga = &mut *self.saga;
        if saga.status == Status::Succeeded {
            saga.exception = None;
        }
        saga.is_running = false;
        saga.is_held = false;
        saga.ended_ms = Some(self.shared.date_ms());
        saga.run.undoing = None;
        self.ready_branches.clear();
        self.shared.work.push_back(QueuedWork::Stopped(saga.key));
        Flow::Stop
    }
}
