//! Interaction between parent and child sagas (`apache/incubator-seata:saga/seata-saga-engine`,
//! `SubStateMachineHandler.java`).

use std::sync::Arc;

use serde_json::{Map, Value};

use super::command::{Refused, SagaKey};
use super::exception::{Code, Exception};
use super::operate;
use super::recover::is_past_pivot;
use super::saga::{Operation, Saga, approximate_json_size};
use super::sagas::{RegisteredDefinition, Sagas};
use super::settle::TaskResult;
use super::slots::Slots;
use super::start::Origin;
use super::status::Status;
use super::step::{Flow, QueuedWork};

impl Sagas {
    /// Processes the queued work between parent and child sagas until the queue is empty.
    pub(super) fn process_queued_work(&mut self) {
        while let Some(work) = self.shared.work.pop_front() {
            match work {
                QueuedWork::Start {
                    parent,
                    record,
                    machine,
                    params,
                } => self.start_child(parent, record, &machine, params),
                QueuedWork::Forward {
                    parent,
                    record,
                    child,
                    params,
                } => self.forward_child(parent, record, child, params),
                QueuedWork::Compensate {
                    parent,
                    record,
                    child,
                    params,
                } => self.compensate_child(parent, record, child, params),
                QueuedWork::Abandon(key) => self.abandon_saga(key),
                QueuedWork::Stopped(key) => self.handle_stopped_saga(key),
                QueuedWork::Waits(key) => self.handle_waiting_saga(key),
            }
        }
    }

    /// Stops a running saga without waiting for its calls, so that their outcome is unknown.
    pub(super) fn abandon_saga(&mut self, key: SagaKey) {
        self.with_step(key, |step| {
            if step.saga.is_running {
                step.abandon_calls();
                if step.saga.status == Status::Running {
                    step.saga.status = Status::Unknown;
                }
                if step.saga.compensation == Some(Status::Running) {
                    step.saga.compensation = Some(Status::Unknown);
                }
                step.saga.is_running = false;
                step.saga.ended_ms = Some(step.shared.date_ms());
            }
        });
    }

    /// Starts the child saga of history record `record` of `parent`. If it cannot be started, that
    /// state of the parent fails with an exception.
    fn start_child(
        &mut self,
        parent: SagaKey,
        record: u32,
        machine: &str,
        params: Map<String, Value>,
    ) {
        let Some(parent_saga) = self.saga_mut(parent) else {
            return;
        };

        let tenant = Arc::clone(&parent_saga.tenant);
        let depth = parent_saga.depth + 1;
        let mut id = format!("{}:{}", parent_saga.id, parent_saga.sequence);
        parent_saga.sequence = parent_saga.sequence.wrapping_add(1);
        let business_key = parent_saga.records[record as usize]
            .business_key
            .clone()
            .map(Into::into);

        // An application may have given this ID to another saga.
        let is_used = |id: &str| {
            self.by_id.contains_key(id) || self.remembered.by_id(id, self.shared.now_ms).is_some()
        };
        while self.shared.pays_once() && is_used(&id) {
            id.push('~');
        }

        let root = self.saga(self.slots.root_of(parent));
        let created = match root.and_then(|root| self.find_child_machine(root, machine)) {
            None => Err(Refused::NoSuchMachine(machine.into())),
            Some(_) if depth > self.shared.config.depth_max => {
                let depth_max = self.shared.config.depth_max as usize;
                Err(Refused::TooMuch("nesting depth of child sagas", depth_max))
            }
            Some(machine) => self.check_params_size(params.iter()).and_then(|()| {
                let origin = Origin::Parent {
                    parent: (parent, record),
                    depth,
                };
                self.create_saga(
                    id.into(),
                    machine,
                    tenant,
                    business_key,
                    origin,
                    params.into(),
                )
            }),
        };

        match created {
            Ok(child) => {
                if let Some(parent_saga) = self.saga_mut(parent) {
                    parent_saga.records[record as usize].child = Some(child);
                }
            }
            Err(rejection) => {
                let exception = Exception::from_engine(Code::SubMachine, rejection.to_string());
                self.with_step(parent, |step| {
                    step.apply_child_result(record, TaskResult::from_exception(exception))
                });
            }
        }
    }

    fn forward_child(
        &mut self,
        parent: SagaKey,
        record: u32,
        child: SagaKey,
        params: Map<String, Value>,
    ) {
        let compensation = self.saga(child).map(|child| child.compensation);
        let Some(compensation) = compensation else {
            return;
        };

        if compensation == Some(Status::Succeeded) {
            // The child was compensated, so start a new one.
            let machine = self.saga(child).map(|child| child.machine);
            if let Some(machine) = machine {
                let name = Arc::clone(&self.machines[machine.0 as usize].machine.name);
                self.start_child(parent, record, &name, params);
            }
            return;
        }

        if let Some(child) = self.saga_mut(child) {
            child.parent = Some((parent, record));
        }
        if let Err(rejection) = self.check_params_size(params.iter()) {
            return self.notify_parent_if_unchanged(parent, record, child, Some(Err(rejection)));
        }

        let outcome = self.with_step_and_children(child, false, |step, child| {
            let flow = step.resume_forward(params, false, child)?;
            let is_unchanged = flow == Flow::Wait;
            step.run_until_blocked(flow);
            Ok(is_unchanged)
        });

        self.notify_parent_if_unchanged(parent, record, child, outcome);
    }

    fn compensate_child(
        &mut self,
        parent: SagaKey,
        record: u32,
        child: SagaKey,
        params: Map<String, Value>,
    ) {
        if let Some(child) = self.saga_mut(child) {
            child.parent = Some((parent, record));
        }
        if let Err(rejection) = self.check_params_size(params.iter()) {
            return self.notify_parent_if_unchanged(parent, record, child, Some(Err(rejection)));
        }

        let is_forced = self
            .saga(parent)
            .is_some_and(|parent| parent.is_compensation_forced);
        let outcome = self.with_step_and_children(child, false, |step, _| {
            let flow = step.compensate(params, is_forced)?;
            let is_unchanged = flow == Flow::Wait && !step.saga.is_running;
            step.run_until_blocked(flow);
            Ok(is_unchanged)
        });

        self.notify_parent_if_unchanged(parent, record, child, outcome);
    }

    /// Notifies the parent immediately if the child had nothing to do or rejected the operation.
    fn notify_parent_if_unchanged(
        &mut self,
        parent: SagaKey,
        record: u32,
        child: SagaKey,
        outcome: Option<Result<bool, Refused>>,
    ) {
        match outcome {
            Some(Ok(true)) => self.notify_parent(child),
            Some(Ok(false)) | None => {}
            Some(Err(rejection)) => {
                let exception = operate::rejection_exception(&rejection);
                self.with_step(parent, |step| {
                    step.apply_child_result(record, TaskResult::from_exception(exception))
                });
            }
        }
    }

    fn report_child_failure(
        &mut self,
        parent: SagaKey,
        record: u32,
        exception: Exception,
        status: Option<Status>,
    ) {
        let result = TaskResult {
            status,
            ..TaskResult::from_exception(exception)
        };
        self.with_step(parent, |step| step.apply_child_result(record, result));
    }

    /// Passes a child's result to its parent, like Seata's `SubStateMachineHandler.decideStatus`
    /// and `ServiceTaskStateHandler.compensateSubStateMachine`.
    pub(super) fn notify_parent(&mut self, key: SagaKey) {
        let Some(child) = self.saga(key) else {
            return;
        };
        let Some((parent, record)) = child.parent else {
            return;
        };
        let Some(parent_saga) = self.saga(parent) else {
            return;
        };

        let is_compensation = parent_saga.records[record as usize].compensates.is_some();
        let is_forward = parent_saga.run.operation == Operation::Forward;
        let result = if child.thrown {
            let unknown =
                || Exception::from_engine(Code::SubMachine, "the child saga failed").into();
            TaskResult::from_exception(child.exception.clone().unwrap_or_else(unknown))
        } else {
            let status = if is_compensation {
                child.compensation
            } else {
                // A child that was compensated counts as failed, and one whose compensation is
                // incomplete as unknown.
                Some(match (child.status, child.compensation) {
                    (Status::Succeeded, _) if is_forward => Status::Succeeded,
                    (status, None | Some(Status::Failed)) => status,
                    (_, Some(Status::Succeeded)) => Status::Failed,
                    _ => Status::Unknown,
                })
            };

            // The result is the child's variables, with its status under Seata's key.
            let mut output = child.vars.to_map();
            if let (Some(status), false) = (status, is_compensation) {
                output.insert(
                    "_sub_statemachine_execution_status_".into(),
                    status.name().into(),
                );
            }

            let output = Value::Object(output);
            let is_too_large = approximate_json_size(&output) > self.shared.config.value_bytes_max;
            if is_too_large && !is_compensation {
                // Keep the child's status, because its calls have taken effect.
                let message = "the variables of the child saga exceed the size or nesting limit";
                return self.report_child_failure(
                    parent,
                    record,
                    Exception::from_engine(Code::TooLarge, message),
                    status,
                );
            }

            TaskResult {
                output: (!is_too_large).then(|| output.into()),
                status,
                ..TaskResult::default()
            }
        };

        self.with_step(parent, |step| step.apply_child_result(record, result));
    }
}

/// Returns whether any descendant of `saga` has called a credit that may have been executed.
pub(super) fn children_past_pivot(
    slots: &Slots,
    machines: &[RegisteredDefinition],
    saga: &Saga,
) -> bool {
    saga.records
        .iter()
        .filter(|record| record.compensates.is_none())
        .filter_map(|record| record.child)
        .filter_map(|key| slots.get(key)?.active())
        .any(|child| {
            // A compensated child's credit no longer counts.
            child.compensation != Some(Status::Succeeded)
                && (is_past_pivot(child, &machines[child.machine.0 as usize].machine)
                    || children_past_pivot(slots, machines, child))
        })
}
