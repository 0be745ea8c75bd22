//! Processing of task results (`apache/incubator-seata:saga/seata-saga-engine`,
//! `ServiceTaskHandlerInterceptor.postProcess`).

use std::sync::Arc;

use serde_json::Value;

use super::decide;
use super::exception::{Code, Exception};
use super::status::Status;
use super::step::{Flow, Step};
use super::task::evaluate_outputs;
use crate::expr::{EvalError, Root, Sequence, Vars};
use crate::lang::{Catch, Money, StateId, StatusWhen, Task, Work};

/// Result of a task.
#[derive(Debug, Default)]
pub(super) struct TaskResult {
    pub output: Option<Arc<Value>>,
    pub exception: Option<Box<Exception>>,
    /// Status to use if no status rule matches.
    pub status: Option<Status>,
    /// Whether an earlier attempt may have been executed.
    pub may_have_executed: bool,
}

impl TaskResult {
    pub fn from_exception(exception: impl Into<Box<Exception>>) -> Self {
        Self {
            exception: Some(exception.into()),
            ..Self::default()
        }
    }
}

impl Step<'_> {
    /// Applies a task's result: decides its status, records it, assigns the outputs and selects the
    /// next state.
    pub fn apply_task_result(&mut self, number: u32, result: TaskResult) -> Flow {
        let machine = self.machine;
        let id = self.saga.records[number as usize].state;
        self.current_state = Some(id);
        let Some(task) = machine.state(id).task() else {
            return Flow::Wait;
        };

        let loop_member = self.loop_member(number);
        let mut exception = result.exception;
        let is_doubtful =
            result.may_have_executed || self.saga.records[number as usize].is_doubtful;
        let decision = if exception.is_none() && self.settlements.settled_by(id).is_some() {
            // The rules of a settling state give the status of its payment, not its own.
            Ok(Status::Succeeded)
        } else {
            let output = result.output.as_deref();
            self.decide_status(task, output, exception.as_deref(), result.status)
        };
        let (status, status_error) = match decision {
            // This attempt reached no participant, but an earlier one may have been executed. Seata
            // ignores the earlier attempt.
            Ok(Status::Failed)
                if is_doubtful
                    && task.is_for_update
                    && exception.as_deref().is_some_and(Exception::is_of_network) =>
            {
                (Status::Unknown, None)
            }
            Ok(status) => (status, None),
            Err((status, status_error)) => (status, Some(status_error)),
        };

        let record = &mut self.saga.records[number as usize];
        record.status = status;
        // A provider may reject a credit only because an earlier attempt has paid it.
        record.is_doubtful |= is_doubtful
            && status == Status::Failed
            && machine.state(id).money == Some(Money::Credit)
            && self.shared.pays_once();
        record.ended_ms = Some(self.shared.date_ms());
        record.exception = exception.clone();
        record.output = result.output;
        self.saga.run.last = Some(number);
        self.track_payment(number, task);

        // A status that cannot be decided is an error of the engine, which no `Catch` rule handles.
        if let Some(status_error) = status_error {
            if let Some(member) = loop_member {
                return self.leave_loop(member, Some(status_error), None);
            }
            self.saga.thrown = true;
            return self.fail(status_error);
        }

        // `Some(None)` is an exception that no `Catch` rule matches.
        let caught = exception
            .as_ref()
            .map(|exception| catch_target(task, exception));
        if let Some(member) = loop_member {
            let exception = exception.filter(|_| status != Status::Succeeded);
            return self.leave_loop(member, exception, caught.flatten().flatten());
        }

        // Keep a caught exception only for the saga's final status. Seata also lets it turn the
        // next state's success into a failure.
        if status != Status::Succeeded && exception.is_some() {
            self.saga.run.exception.clone_from(&exception);
        }

        let saga = &mut *self.saga;
        if let Some(output) = &saga.records[number as usize].output
            && let Err(error) =
                assign_outputs(task, output, &saga.id, &mut saga.sequence, &mut saga.vars)
        {
            return self.on_assignment_error(id, &error);
        }

        // An uncaught exception fails the saga. A caught one continues at its `Catch` target.
        if let (Some(exception), Some(None)) = (exception.take(), caught) {
            return self.fail(exception);
        }
        self.follow_transition(id, caught.flatten().flatten())
    }

    pub fn follow_transition(&mut self, id: StateId, caught: Option<StateId>) -> Flow {
        if self.saga.run.undoing.is_some() {
            return Flow::Undo;
        }
        match (caught, self.machine.state(id).next) {
            (Some(caught), _) => self.follow_catch(caught),
            (None, Some(next)) => Flow::Next(next),
            (None, None) => self.end(),
        }
    }

    #[cold]
    pub fn on_assignment_error(&mut self, id: StateId, error: &EvalError) -> Flow {
        let message = format!(
            "Task [{}] output parameters assign failed, please check 'Output' expression:{error}",
            self.machine.state(id).name
        );
        self.throw(Code::VariablesAssign, message)
    }

    /// Returns whether, by the state's own rules, a call that threw may have been executed.
    pub fn may_have_been_executed(&self, task: &Task, exception: &Exception) -> bool {
        !matches!(
            self.decide_status(task, None, Some(exception), None),
            Ok(Status::Failed)
        )
    }

    /// Decides the status of a task, like Seata's
    /// `ServiceTaskHandlerInterceptor.decideExecutionStatus`. An error includes the status to
    /// record.
    fn decide_status(
        &self,
        task: &Task,
        output: Option<&Value>,
        exception: Option<&Exception>,
        preset: Option<Status>,
    ) -> std::result::Result<Status, (Status, Box<Exception>)> {
        let mut status = preset;
        let is_async = matches!(&task.work, Work::Service(service) if service.is_async);
        let fallback = if task.is_for_update {
            Status::Unknown
        } else {
            Status::Failed
        };

        // The first `Status` rule that matches decides. If there are rules, a result must match
        // one.
        if !task.status.is_empty() && !is_async {
            let root = Root::Value(output.unwrap_or(&Value::Null));
            for rule in &task.status {
                let holds = match &rule.when {
                    StatusWhen::Exception(class) => {
                        Ok(exception.is_some_and(|exception| exception.is_a(class)))
                    }
                    StatusWhen::Expr(expression) => expression.holds(root),
                };
                match holds {
                    Ok(true) => {
                        status = Some(rule.status);
                        break;
                    }
                    Ok(false) => {}
                    Err(error) => {
                        let message = format!("a 'Status' expression cannot be evaluated: {error}");
                        let error = Exception::from_engine(Code::VariablesAssign, message);
                        // The call may have been executed.
                        return Err((fallback, error.into()));
                    }
                }
            }

            if exception.is_none() && matches!(status, None | Some(Status::Running)) {
                let message =
                    "execute finished, but cannot matching status, pls check its status manually";
                let error = Exception::from_engine(Code::NoMatchedStatus, message);
                return Err((fallback, error.into()));
            }
        }

        // Without a matching rule, a result is a success, and an exception is classified by its
        // kind.
        Ok(match (status, exception) {
            (Some(status), _) if status != Status::Running => status,
            (_, None) => Status::Succeeded,
            (_, Some(exception)) => {
                let changes_data = task.is_for_update || task.is_for_compensation;
                decide::status_from_exception(changes_data, exception)
            }
        })
    }
}

/// Assigns a task's result to the variables in its `Output`.
pub(super) fn assign_outputs(
    task: &Task,
    output: &Arc<Value>,
    saga: &str,
    sequence: &mut u32,
    vars: &mut Vars,
) -> std::result::Result<(), EvalError> {
    // Fast path: most tasks have a single output, which needs no list.
    if let [(name, template)] = &*task.output {
        let mut sequence = Sequence {
            saga,
            next: sequence,
            first: None,
        };
        let value = template.of_value(output, &mut sequence)?;
        vars.set(name, value);
        return Ok(());
    }

    for (name, value) in evaluate_outputs(&task.output, output, saga, sequence)? {
        vars.set(&name, value);
    }
    Ok(())
}

/// Returns the target of the first `Catch` rule that matches. `None` means that no rule matches,
/// and `Some(None)` that the rule has no target.
pub(super) fn catch_target(task: &Task, exception: &Exception) -> Option<Option<StateId>> {
    let matches_exception =
        |catch: &&Catch| catch.exceptions.iter().any(|class| exception.is_a(class));
    task.catch
        .iter()
        .find(matches_exception)
        .map(|catch| catch.next)
}
