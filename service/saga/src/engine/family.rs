//! Interaction between parent and child sagas (`apache/incubator-seata:saga/seata-saga-engine`,
//! `SubStateMachineHandler.java`).

use std::sync::Arc;

use serde_json::{Map, Value};

use super::command::{Refused, SagaKey};
use super::exception::{Code, Exception};
use super::operate;
use super::recover::is_past_pivot;
use super::saga::{Operation, Saga, bytes};
use super::sagas::{Defined, Sagas};
use super::settle::Result as Came;
use super::slots::Slots;
use super::status::Status;
use super::step::{Flow, Work};

impl Sagas {
    /// Processes the queued work between parent and child sagas until the queue is empty.
    pub(super) fn work(&mut self) {
        while let Some(work) = self.world.work.pop_front() {
            match work {
                Work::Start {
                    parent,
                    record,
                    machine,
                    params,
                } => self.start_child(parent, record, &machine, params),
                Work::Forward {
                    parent,
                    record,
                    child,
                    params,
                } => self.forward_child(parent, record, child, params),
                Work::Compensate {
                    parent,
                    record,
                    child,
                    params,
                } => self.compensate_child(parent, record, child, params),
                Work::Abandon(key) => {
                    self.with(key, |step| {
                        if step.saga.is_running {
                            step.abandon();
                            if step.saga.status == Status::Running {
                                step.saga.status = Status::Unknown;
                            }
                            if step.saga.compensation == Some(Status::Running) {
                                step.saga.compensation = Some(Status::Unknown);
                            }
                            step.saga.is_running = false;
                            step.saga.ended_ms = Some(step.world.date_ms());
                        }
                    });
                }
                Work::Stopped(key) => self.stopped(key),
            }
        }
    }

    fn start_child(
        &mut self,
        parent: SagaKey,
        record: u32,
        machine: &str,
        params: Map<String, Value>,
    ) {
        let Some(above) = self.saga_mut(parent) else {
            return;
        };
        let tenant = Arc::clone(&above.tenant);
        let depth = above.depth + 1;
        let id: Arc<str> = format!("{}:{}", above.id, above.sequence).into();
        above.sequence = above.sequence.wrapping_add(1);
        let business_key = above.records[record as usize]
            .business_key
            .clone()
            .map(Into::into);
        let created = match self.find_machine(&tenant, machine) {
            None => Err(Refused::NoSuchMachine(machine.into())),
            Some(_) if depth > self.world.config.depth_max => {
                let most = self.world.config.depth_max as usize;
                Err(Refused::TooMuch("nesting depth of child sagas", most))
            }
            Some(machine) => self.check_size(params.iter()).and_then(|()| {
                self.create(
                    id,
                    machine,
                    tenant,
                    business_key,
                    Some((parent, record)),
                    depth,
                    params.into(),
                )
            }),
        };
        match created {
            Ok(child) => {
                if let Some(above) = self.saga_mut(parent) {
                    above.records[record as usize].child = Some(child);
                }
            }
            Err(refused) => {
                let exception = Exception::engine(Code::SubMachine, refused.to_string());
                self.with(parent, |step| {
                    step.child_came_to(record, Came::threw(exception))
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
        if let Err(refused) = self.check_size(params.iter()) {
            return self.child_done(parent, record, child, Some(Err(refused)));
        }
        let done = self.with_children(child, false, |step, child| {
            let flow = step.forward(params, false, child)?;
            let stays = flow == Flow::Wait;
            step.proceed(flow);
            Ok(stays)
        });
        self.child_done(parent, record, child, done);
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
        if let Err(refused) = self.check_size(params.iter()) {
            return self.child_done(parent, record, child, Some(Err(refused)));
        }
        let done = self.with_children(child, false, |step, _| {
            let flow = step.compensate(params)?;
            let stays = flow == Flow::Wait && !step.saga.is_running;
            step.proceed(flow);
            Ok(stays)
        });
        self.child_done(parent, record, child, done);
    }

    /// Notifies the parent immediately if the child had nothing to do or rejected the operation.
    fn child_done(
        &mut self,
        parent: SagaKey,
        record: u32,
        child: SagaKey,
        done: Option<Result<bool, Refused>>,
    ) {
        match done {
            Some(Ok(true)) => self.tell_parent(child),
            Some(Ok(false)) | None => {}
            Some(Err(refused)) => {
                let exception = operate::refused(&refused);
                self.with(parent, |step| {
                    step.child_came_to(record, Came::threw(exception))
                });
            }
        }
    }

    fn child_failed(
        &mut self,
        parent: SagaKey,
        record: u32,
        exception: Exception,
        status: Option<Status>,
    ) {
        let came = Came {
            status,
            ..Came::threw(exception)
        };
        self.with(parent, |step| step.child_came_to(record, came));
    }

    /// Passes a child's result to its parent, like Seata's `SubStateMachineHandler.decideStatus`
    /// and `ServiceTaskStateHandler.compensateSubStateMachine`.
    pub(super) fn tell_parent(&mut self, key: SagaKey) {
        let Some(child) = self.saga(key) else {
            return;
        };
        let Some((parent, record)) = child.parent else {
            return;
        };
        let Some(above) = self.saga(parent) else {
            return;
        };
        let compensates = above.records[record as usize].compensates.is_some();
        let is_forward = above.run.operation == Operation::Forward;
        let came = if child.thrown {
            let unknown = || Exception::engine(Code::SubMachine, "the child saga failed").into();
            Came::threw(child.exception.clone().unwrap_or_else(unknown))
        } else {
            let status = if compensates {
                child.compensation
            } else {
                Some(match (child.status, child.compensation) {
                    (Status::Succeeded, _) if is_forward => Status::Succeeded,
                    (status, None | Some(Status::Failed)) => status,
                    (_, Some(Status::Succeeded)) => Status::Failed,
                    _ => Status::Unknown,
                })
            };
            let mut output = child.vars.to_map();
            if let (Some(status), false) = (status, compensates) {
                output.insert(
                    "_sub_statemachine_execution_status_".into(),
                    status.name().into(),
                );
            }
            let output = Value::Object(output);
            let is_too_large = bytes(&output) > self.world.config.value_bytes_max;
            if is_too_large && !compensates {
                // Keep the child's status, because its calls have taken effect.
                let message = "the variables of the child saga exceed the size or nesting limit";
                return self.child_failed(
                    parent,
                    record,
                    Exception::engine(Code::TooLarge, message),
                    status,
                );
            }
            Came {
                output: (!is_too_large).then(|| output.into()),
                status,
                ..Came::default()
            }
        };
        self.with(parent, |step| step.child_came_to(record, came));
    }
}

/// Returns whether any descendant of `saga` has called a credit that may have been executed.
pub(super) fn children_past_pivot(slots: &Slots, machines: &[Defined], saga: &Saga) -> bool {
    saga.records
        .iter()
        .filter(|record| record.compensates.is_none())
        .filter_map(|record| record.child)
        .filter_map(|key| slots.get(key))
        .any(|child| {
            // A compensated child's credit no longer counts.
            child.compensation != Some(Status::Succeeded)
                && (is_past_pivot(child, &machines[child.machine.0 as usize].machine)
                    || children_past_pivot(slots, machines, child))
        })
}
