//! Execution of script tasks (`apache/incubator-seata:saga/seata-saga-engine`,
//! `ScriptTaskStateHandler.java`).

use std::sync::Arc;

use serde_json::Value;

use super::exception::Exception;
use super::settle::{assign_outputs, catch_target};
use super::step::{Flow, Step};
use super::task::{Element, first_object};
use crate::expr::{Template, Vars};
use crate::lang::{Script, StateId, Task};

impl Step<'_> {
    /// Runs a script task. As in Seata, a script adds no history record
    /// (`ScriptTaskStateHandler.java`).
    pub fn run_script(
        &mut self,
        id: StateId,
        task: &Task,
        script: &Script,
        input: &[Arc<Value>],
        element: Option<Element>,
    ) -> Flow {
        let mut bindings = Vars::default();
        bindings.extend(first_object(input));
        // Also bind the names whose value is null.
        if let Some(Template::Map(parts)) = task.input.first() {
            for name in parts.names() {
                bindings.define_if_absent(name);
            }
        }

        // The script may throw an exception of its own, or fail to evaluate.
        let result = match script.program.run(&bindings) {
            Ok(Ok(output)) => Ok(output),
            Ok(Err(thrown)) => Err(Exception::business(&thrown.class, thrown.message)),
            Err(error) => Err(Exception::business(
                "javax.script.ScriptException",
                error.to_string(),
            )),
        };

        let (output, exception) = match result {
            Ok(output) => {
                let output = Some(output).filter(|value| !value.is_null());
                (output.map(Arc::new), None)
            }
            Err(exception) => (None, Some(Box::new(exception))),
        };

        // `Some(None)` is an exception that no `Catch` rule matches.
        let caught = exception
            .as_ref()
            .map(|exception| catch_target(task, exception));

        // An element of a loop only updates the loop's counters.
        if element.is_some() {
            if let Some(repeat) = self.running_loop(id) {
                repeat.active -= 1;
                if let Some(exception) = exception {
                    repeat.has_failed = true;
                    repeat.error.get_or_insert(exception);
                } else {
                    repeat.completed += 1;
                }
            }
            return Flow::Repeat(id);
        }

        let saga = &mut *self.saga;
        if let Some(output) = &output
            && let Err(error) =
                assign_outputs(task, output, &saga.id, &mut saga.sequence, &mut saga.vars)
        {
            return self.on_assignment_error(id, &error);
        }

        match (exception, caught) {
            (Some(exception), Some(None)) => self.fail(exception),
            (exception, caught) => {
                if exception.is_some() {
                    self.saga.run.exception = exception;
                }
                self.follow_transition(id, caught.flatten().flatten())
            }
        }
    }
}
