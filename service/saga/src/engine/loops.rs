//! Task loops (`apache/incubator-seata:saga/seata-saga-engine`, `LoopStartStateHandler.java`,
//! `LoopTaskUtils.java`).

use std::sync::Arc;

use serde_json::{Map, Value};

use super::exception::{Code, Exception};
use super::saga::{ActiveLoop, LoopMember, Operation};
use super::status::Status;
use super::step::{Flow, Step};
use super::task::evaluate_outputs;
use crate::expr::{Root, Sequence};
use crate::lang::{Loop, StateId, StateKind};

impl Step<'_> {
    /// Starts a loop. If the collection is empty or not a list, the state runs once as a plain
    /// task.
    pub fn start_loop(&mut self, id: StateId, repeat: &Loop) -> Flow {
        let mut sequence = Sequence {
            saga: &self.saga.id,
            next: &mut self.saga.sequence,
            first: None,
        };
        let root = Root::vars(&self.saga.vars);
        let collection = match repeat.collection.eval(root, &mut sequence) {
            Ok(Value::Array(collection)) if !collection.is_empty() => collection,
            Ok(_) => return self.start_task(id, None, None),
            Err(error) => {
                let name = &self.machine.state(id).name;
                return self.throw(Code::VariablesAssign, format!("Loop of [{name}]: {error}"));
            }
        };

        let total = match u32::try_from(collection.len()) {
            Ok(total) if collection.len() <= self.shared.config.loop_max => total,
            _ => {
                return self.throw(
                    Code::TooLarge,
                    "the loop's collection exceeds the maximum number of elements",
                );
            }
        };

        // Both lists are stacks, so the next element is the last.
        let mut waiting: Vec<u32> = (0..total).rev().collect();
        let mut to_retry = Vec::new();
        let mut completed = 0;
        if self.saga.run.operation == Operation::Forward {
            // Skip the elements that succeeded, and retry the failed ones first.
            for record in &self.saga.records {
                let Some(index) = record.element_index() else {
                    continue;
                };
                if record.state != id || record.is_ignored || record.compensates.is_some() {
                    continue;
                }
                if record.status == Status::Succeeded {
                    completed += 1;
                } else {
                    to_retry.insert(0, index);
                }
                waiting.retain(|other| *other != index);
            }
        }

        let to_start = total.saturating_sub(completed);
        self.saga.run.repeats.push(ActiveLoop {
            state: id,
            collection: collection.into_iter().map(Arc::new).collect(),
            waiting,
            again: to_retry,
            to_start,
            parallel: repeat.parallel.min(to_start),
            active: 0,
            completed,
            has_failed: false,
            is_satisfied: false,
            members: Vec::new(),
            error: None,
        });
        Flow::Repeat(id)
    }

    /// Returns the running loop of a state.
    pub fn running_loop(&mut self, id: StateId) -> Option<&mut ActiveLoop> {
        let mut loops = self.saga.run.repeats.iter_mut();
        loops.find(|repeat| repeat.state == id)
    }

    /// Starts elements up to the concurrency limit. Then waits for them, or ends the loop if none
    /// is running.
    pub fn advance_loop(&mut self, id: StateId) -> Flow {
        self.current_state = Some(id);
        loop {
            let Some(repeat) = self.running_loop(id) else {
                return Flow::Wait;
            };
            if repeat.to_start == 0 {
                break;
            }
            if repeat.active >= repeat.parallel {
                return Flow::Wait;
            }

            // An element to retry always starts. A new one starts only while no element has failed
            // and the completion condition does not hold.
            let mut index = repeat.again.pop();
            let has_failed = repeat.has_failed;
            if index.is_none() && !has_failed && !self.check_completion_condition(id) {
                index = self
                    .running_loop(id)
                    .and_then(|repeat| repeat.waiting.pop());
            }
            let Some(repeat) = self.running_loop(id) else {
                return Flow::Wait;
            };
            let Some(index) = index else {
                repeat.to_start = 0;
                break;
            };

            repeat.to_start -= 1;
            repeat.active += 1;
            let element = repeat
                .collection
                .get(index as usize)
                .cloned()
                .unwrap_or_default();
            let flow = self.start_task(id, Some((index, element)), None);
            if flow == Flow::Stop {
                return flow;
            }
        }

        let mut loops = self.saga.run.repeats.iter();
        match loops.position(|repeat| repeat.state == id && repeat.active == 0) {
            Some(finished) => {
                let repeat = self.saga.run.repeats.remove(finished);
                self.end_loop(repeat)
            }
            None => Flow::Wait,
        }
    }

    /// Returns whether the loop's completion condition is met. Also stores the loop counters as
    /// saga variables.
    fn check_completion_condition(&mut self, id: StateId) -> bool {
        let mut loops = self.saga.run.repeats.iter_mut();
        let Some(repeat) = loops.find(|repeat| repeat.state == id) else {
            return true;
        };
        if repeat.is_satisfied {
            return true;
        }

        for (name, number) in [
            ("nrOfInstances", repeat.collection.len() as f64),
            ("nrOfActiveInstances", f64::from(repeat.active)),
            ("nrOfCompletedInstances", f64::from(repeat.completed)),
        ] {
            self.saga.vars.set(&name.into(), Value::from(number));
        }

        let state = self.machine.state(repeat.state);
        let condition = state.task().and_then(|task| task.repeat.as_ref());
        let holds = match condition {
            Some(condition) => condition.completion.holds(Root::vars(&self.saga.vars)),
            None => Ok(true),
        };

        repeat.is_satisfied = repeat.completed as usize >= repeat.collection.len();
        match holds {
            Ok(holds) => repeat.is_satisfied |= holds,
            Err(error) => {
                let message = format!("Loop of [{}]: {error}", state.name);
                repeat.has_failed = true;
                repeat.is_satisfied = true;
                repeat.error.get_or_insert_with(|| {
                    Exception::from_engine(Code::VariablesAssign, message).into()
                });
            }
        }

        repeat.is_satisfied
    }

    /// Ends a loop whose elements have all finished: stores their outputs in the variable
    /// `loopResult`, and then fails, follows a `Catch` rule or continues with the next state.
    fn end_loop(&mut self, repeat: ActiveLoop) -> Flow {
        let machine = self.machine;
        let state = machine.state(repeat.state);
        if let Some(task) = state.task() {
            let no_output = Arc::default();
            let results = repeat
                .members
                .iter()
                .map(|member| {
                    let output = self.saga.records[member.record as usize]
                        .output
                        .as_ref()
                        .unwrap_or(&no_output);
                    // The output expressions may fail for an element that has no result.
                    let assignments = evaluate_outputs(&task.output, output, &self.saga.id, &mut 0)
                        .unwrap_or_default();
                    let map: Map<String, Value> = assignments
                        .into_iter()
                        .map(|(name, value)| (name.to_string(), Arc::unwrap_or_clone(value)))
                        .collect();
                    Value::Object(map)
                })
                .collect();

            self.saga
                .vars
                .set(&"loopResult".into(), Value::Array(results));
        }

        // An error of the engine or of a script cannot be caught.
        if let Some(error) = repeat.error {
            self.saga.thrown = error.code.is_some();
            return self.fail(error);
        }

        if repeat.has_failed {
            let exception = repeat
                .members
                .iter()
                .find_map(|member| member.exception.clone());
            let routes = || repeat.members.iter().filter_map(|member| member.route);
            // A transition to compensation takes precedence over any other.
            let route = routes()
                .find(|route| matches!(machine.state(*route).kind, StateKind::CompensationTrigger))
                .or_else(|| routes().next());
            match (route, exception) {
                (Some(route), exception) => {
                    self.saga.run.exception = exception;
                    return self.follow_catch(route);
                }
                (None, Some(exception)) => return self.fail(exception),
                (None, None) => {}
            }
        }

        match state.next {
            Some(next) => Flow::Next(next),
            None => self.end(),
        }
    }

    pub fn join_loop(&mut self, id: StateId, record: u32) {
        if let Some(repeat) = self.running_loop(id) {
            repeat.members.push(LoopMember {
                record,
                exception: None,
                route: None,
            });
        }
    }

    /// Returns the loop that a record belongs to, and its index among the loop's members.
    pub fn loop_member(&self, record: u32) -> Option<(StateId, usize)> {
        self.saga.run.repeats.iter().find_map(|repeat| {
            let mut members = repeat.members.iter();
            let member = members.position(|member| member.record == record)?;
            Some((repeat.state, member))
        })
    }

    /// Records the end of one loop element, like Seata's `LoopTaskHandlerInterceptor.postProcess`.
    pub fn leave_loop(
        &mut self,
        (id, member): (StateId, usize),
        exception: Option<Box<Exception>>,
        route: Option<StateId>,
    ) -> Flow {
        let saga = &mut *self.saga;
        let mut loops = saga.run.repeats.iter_mut();
        if let Some(repeat) = loops.find(|repeat| repeat.state == id) {
            let member = &mut repeat.members[member];
            let failed = saga.records[member.record as usize].status != Status::Succeeded;
            repeat.active -= 1;
            repeat.has_failed |= failed || exception.is_some();
            repeat.completed += u32::from(exception.is_none());
            member.exception = exception;
            member.route = route;
        }
        Flow::Repeat(id)
    }
}
