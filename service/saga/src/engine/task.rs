//! Start of a task: evaluates its input and dispatches its work
//! (`apache/incubator-seata:saga/seata-saga-engine`, `ServiceTaskHandlerInterceptor.java` and the
//! handlers).

use std::sync::Arc;

use serde_json::{Map, Value};

use super::command::Args;
use super::exception::{Code, Exception};
use super::saga::{Operation, PendingCall, Saga, WaitState, approximate_json_size};
use super::settle::TaskResult;
use super::step::{Flow, QueuedWork, Step};
use crate::expr::{EvalError, Sequence, Template, Variable};
use crate::lang::{Machine, StateId, Task, Work};

/// Index and value of a loop element.
pub(super) type Element = (u32, Arc<Value>);

impl Step<'_> {
    /// Starts a task, optionally for a loop element or as the compensation of a record.
    pub fn start_task(
        &mut self,
        id: StateId,
        element: Option<Element>,
        compensates: Option<u32>,
    ) -> Flow {
        let machine = self.machine;
        let state = machine.state(id);
        let Some(task) = state.task() else {
            return self.throw(Code::VariablesAssign, "the state to execute is not a task");
        };

        // Without automatic recovery, a saga that has timed out stops before its next call, as in
        // Seata.
        if self.saga.is_timed_out
            && !self.shared.config.recovers
            && self.saga.run.operation == Operation::Start
            && !matches!(task.work, Work::Script(_))
        {
            let message = format!(
                "Saga Transaction [stateMachineInstanceId:{}] has timed out, stop execution now.",
                self.saga.id
            );
            return self.fail_before_call(id, element, Code::Timeout, message);
        }

        // Compensation must not fail because forward states have filled the history.
        let records_max =
            self.shared.config.records_max * if compensates.is_some() { 2 } else { 1 };
        if self.saga.records.len() >= records_max {
            return self.fail_before_call(
                id,
                element,
                Code::TooLarge,
                "the saga's history has reached the maximum number of records".into(),
            );
        }

        // Evaluate the input. The first sequence number that it draws is the state's business key.
        let overrides =
            loop_variable_overrides(self.saga, machine, id, element.as_ref(), compensates);
        let mut sequence = Sequence {
            saga: &self.saga.id,
            next: &mut self.saga.sequence,
            first: None,
        };
        let mut input = Args::new();
        let mut input_bytes = 0_usize;
        for template in &task.input {
            match template.of_vars(&self.saga.vars, &overrides, &mut sequence) {
                Ok(value) => {
                    input_bytes = input_bytes.saturating_add(approximate_json_size(&value));
                    input.push(value);
                }
                Err(error) => {
                    let message = format!(
                        "Task [{}] input parameters assign failed, please check 'Input' expression:{error}",
                        state.name
                    );
                    return self.fail_before_call(id, element, Code::VariablesAssign, message);
                }
            }
        }

        let business_key = sequence.first;
        if input_bytes > self.shared.config.value_bytes_max {
            let message = format!(
                "Task [{}]: the input exceeds the size or nesting limit",
                state.name
            );
            return self.fail_before_call(id, element, Code::TooLarge, message);
        }

        if let Work::Script(script) = &task.work {
            return self.run_script(id, task, script, &input, element);
        }
        // Later states can read the key from this variable.
        if let Some(key) = &business_key {
            let name = format!("{}_business_key_", state.name);
            self.saga.vars.set(&name.into(), Value::from(key.as_str()));
        }

        let number = self.write_history_record(id, element, compensates, input, business_key);
        if self.saga.records[number as usize].element.is_some() && compensates.is_none() {
            self.join_loop(id, number);
        }
        self.dispatch_work(number, task)
    }

    /// Handles an error before a task's call. In a loop, the saga fails when the loop ends, whereas
    /// Seata ignores the error.
    #[cold]
    fn fail_before_call(
        &mut self,
        id: StateId,
        element: Option<Element>,
        code: Code,
        message: String,
    ) -> Flow {
        match (self.running_loop(id), element) {
            (Some(repeat), Some(_)) => {
                repeat.has_failed = true;
                repeat.active -= 1;
                repeat
                    .error
                    .get_or_insert_with(|| Exception::from_engine(code, message).into());
                Flow::Repeat(id)
            }
            _ => self.throw(code, message),
        }
    }

    /// Dispatches the work of the task with history record `number`: a service call, a wait or an
    /// operation on a child saga.
    fn dispatch_work(&mut self, number: u32, task: &Task) -> Flow {
        self.saga.run.last = Some(number);
        if let Some(wait) = task.wait() {
            return self.start_wait(number, wait);
        }

        match &task.work {
            Work::Service(service) => {
                self.start_first_attempt(number, task, service.is_async);
                if service.is_async {
                    return self.apply_task_result(number, TaskResult::default());
                }
                Flow::Wait
            }
            Work::SubMachine(machine) => {
                let record = &self.saga.records[number as usize];
                let params = first_object(&record.input);
                let parent = self.saga.key;
                // A retried state resumes the child that it has already started.
                let queued = match record.child {
                    Some(child) => QueuedWork::Forward {
                        parent,
                        record: number,
                        child,
                        params,
                    },
                    None => QueuedWork::Start {
                        parent,
                        record: number,
                        machine: Arc::clone(machine),
                        params,
                    },
                };
                self.add_pending(number, WaitState::Child, queued)
            }
            Work::CompensateSubMachine => {
                let record = &self.saga.records[number as usize];
                let child = record
                    .compensates
                    .and_then(|compensated| self.saga.records[compensated as usize].child);
                match child {
                    Some(child) => {
                        let queued = QueuedWork::Compensate {
                            parent: self.saga.key,
                            record: number,
                            child,
                            params: first_object(&record.input),
                        };
                        self.add_pending(number, WaitState::Child, queued)
                    }
                    // A child that never started needs no compensation. Seata fails permanently
                    // here (apache/incubator-seata#3324).
                    None => self.apply_task_result(number, TaskResult::default()),
                }
            }
            // A script has no record, and was run by `start_task`.
            Work::Script(_) => Flow::Wait,
        }
    }

    /// Makes the saga wait for a child saga or a signal, and queues the work that this needs.
    pub fn add_pending(&mut self, record: u32, waits: WaitState, queued: QueuedWork) -> Flow {
        let number = self.saga.calls;
        self.saga.calls += 1;
        self.saga.pending.push(PendingCall {
            record,
            number,
            attempt: 1,
            retries: Vec::new(),
            is_doubtful: false,
            epoch: 0,
            waits,
            is_detached: false,
            thrown: None,
        });

        self.shared.work.push_back(queued);
        Flow::Wait
    }
}

/// Returns the variables of a loop element, which override the saga's.
///
/// A compensation sees the element and the output of the record that it compensates. Seata
/// loses both, so its compensation cannot tell what to undo.
pub(super) fn loop_variable_overrides(
    saga: &Saga,
    machine: &Machine,
    id: StateId,
    element: Option<&Element>,
    compensates: Option<u32>,
) -> Vec<Variable> {
    let loop_variables = |state: StateId, (index, value): &Element| {
        let repeat = machine.state(state).task()?.repeat.as_ref()?;
        Some(vec![
            (Arc::clone(&repeat.index), Value::from(*index).into()),
            (Arc::clone(&repeat.element), value.clone()),
        ])
    };

    if let Some(element) = element {
        return loop_variables(id, element).unwrap_or_default();
    }

    let Some(record) = compensates.map(|number| &saga.records[number as usize]) else {
        return Vec::new();
    };
    let Some(mut overrides) = record
        .element
        .as_ref()
        .and_then(|element| loop_variables(record.state, element))
    else {
        return Vec::new();
    };

    if let (Some(task), Some(output)) = (machine.state(record.state).task(), &record.output) {
        overrides
            .extend(evaluate_outputs(&task.output, output, &saga.id, &mut 0).unwrap_or_default());
    }
    overrides
}

pub(super) fn evaluate_outputs(
    templates: &[(Arc<str>, Template)],
    output: &Arc<Value>,
    saga: &str,
    next: &mut u32,
) -> std::result::Result<Vec<Variable>, EvalError> {
    let mut sequence = Sequence {
        saga,
        next,
        first: None,
    };

    templates
        .iter()
        .map(|(name, template)| {
            let value = template.of_value(output, &mut sequence)?;
            Ok((Arc::clone(name), value))
        })
        .collect()
}

/// Returns the first argument as an object. It holds the parameters of a child saga or script.
pub(super) fn first_object(input: &[Arc<Value>]) -> Map<String, Value> {
    match input.first().map(|first| &**first) {
        Some(Value::Object(map)) => map.clone(),
        _ => Map::new(),
    }
}
