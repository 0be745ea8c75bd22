//! The `Wait` state, which waits for a signal or a deadline.
//!
//! The released enums of states and of their work cannot gain a variant. A `Wait` is therefore
//! compiled to a service task that no definition can spell: its `ServiceType` is empty, its service
//! is the signal, and its one `Catch` rule is the transition at the deadline.

use std::sync::Arc;

use serde_json::Value;

use super::attributes::{JsonObject, Rejection, Warnings};
use super::location::Path;
use super::machine::{
    Catch, Machine, Service, State, StateId, StateKind, StatusRule, StatusWhen, Task, Work,
};
use super::state::ParseContext;
use super::{Fault, task};
use crate::engine::Status;

/// Maximum time for which a state waits: ten years.
const TIMEOUT_SECONDS_MAX: f64 = 10.0 * 366.0 * 86_400.0;
const SIGNAL_NAME_BYTES_MAX: usize = 100;

/// The attributes of a `Wait` state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Wait<'a> {
    /// Name of the signal.
    pub signal: &'a str,
    /// Time for which the state waits, in milliseconds.
    pub timeout_ms: u64,
    /// State at which the saga continues if the signal does not arrive in time.
    pub on_timeout: StateId,
}

impl Task {
    /// Returns the attributes of a `Wait` state, or `None` for any other task.
    #[must_use]
    pub fn wait(&self) -> Option<Wait<'_>> {
        match &self.work {
            Work::Service(service) if service.kind.is_empty() => Some(Wait {
                signal: &service.name,
                timeout_ms: self.call.timeout_ms?,
                on_timeout: self.catch.first()?.next?,
            }),
            _ => None,
        }
    }
}

impl State {
    /// Returns the attributes of a `Wait` state, or `None` for any other state.
    #[must_use]
    pub fn wait(&self) -> Option<Wait<'_>> {
        self.task()?.wait()
    }

    /// Returns the state that follows a finished execution. A `Wait` that was skipped has not
    /// received its signal.
    pub(crate) fn next_after(&self, status: Status) -> Option<StateId> {
        match self.wait() {
            Some(wait) if status == Status::Skipped => Some(wait.on_timeout),
            _ => self.next,
        }
    }

    /// Returns the value of `Extensions.settles`.
    fn settled_name(&self) -> Option<&Value> {
        self.extensions.as_ref()?.get("settles")
    }
}

pub(super) fn read_wait(
    state: &str,
    object: &JsonObject<'_>,
    names: ParseContext<'_>,
    warnings: &mut Warnings,
) -> Result<Box<Task>, Rejection> {
    let missing = |key| (object.path.clone(), Fault::Missing(key));
    let invalid = |key, value, expected| (object.path.key(key), Fault::Value { value, expected });

    let signal = object.required_text("Signal")?;
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if signal.len() > SIGNAL_NAME_BYTES_MAX
        || signal.starts_with('.')
        || !signal.bytes().all(is_name_byte)
    {
        let expected = "a name of at most 100 letters, digits, `-`, `_` and inner dots";
        return Err(invalid("Signal", signal.into(), expected));
    }

    let seconds = object
        .number("TimeoutSeconds")?
        .ok_or_else(|| missing("TimeoutSeconds"))?;
    if !(0.001..=TIMEOUT_SECONDS_MAX).contains(&seconds) {
        let expected = "a number of seconds from 0.001 to ten years";
        return Err(invalid("TimeoutSeconds", seconds.to_string(), expected));
    }

    let on_timeout = names
        .resolve_attribute(object, "OnTimeout")?
        .ok_or_else(|| missing("OnTimeout"))?;

    let mut task = Task::new(Work::Service(Arc::new(Service {
        state: state.into(),
        name: signal.into(),
        method: "".into(),
        kind: "".into(),
        parameter_types: None,
        is_async: false,
    })));
    task.call.timeout_ms = Some((seconds * 1_000.0).round() as u64);
    task.catch = vec![Catch {
        exceptions: Vec::new(),
        next: Some(on_timeout),
    }];
    task.output = task::read_output(object, names)?;
    if let Some(rules) = object.object("Status")? {
        task.status = task::read_status_rules(&rules, names, warnings)?;
    }
    Ok(Box::new(task))
}

/// The payments of a definition that complete after their call has returned, each with the states
/// that learn its result.
#[derive(Debug, Default)]
pub(crate) struct Settlements {
    /// Pairs of a settling state and its payment.
    pairs: Vec<(StateId, StateId)>,
}

impl Settlements {
    /// Reads the `settles` extensions. They mean nothing in a definition without a `Wait`, because
    /// earlier releases accept any extension.
    pub fn of(machine: &Machine) -> Self {
        if !has_wait(machine) {
            return Self::default();
        }

        let pairs = (0..).zip(&machine.states).filter_map(|(id, state)| {
            let payment = machine.by_name.get(state.settled_name()?.as_str()?)?;
            Some((StateId(id), *payment))
        });
        Self {
            pairs: pairs.collect(),
        }
    }

    /// Returns the payment whose result a state learns.
    pub fn settled_by(&self, state: StateId) -> Option<StateId> {
        let pair = self.pairs.iter().find(|(settler, _)| *settler == state);
        pair.map(|(_, payment)| *payment)
    }

    pub fn is_payment(&self, state: StateId) -> bool {
        self.pairs.iter().any(|(_, payment)| *payment == state)
    }
}

/// Returns the name of the variable that holds the status of a payment.
pub(crate) fn status_variable(payment: &State) -> Arc<str> {
    format!("{}_status_", payment.name).into()
}

fn has_wait(machine: &Machine) -> bool {
    machine.states.iter().any(|state| state.wait().is_some())
}

/// Checks the `Wait` states and the settling states of a definition against the other states.
pub(super) fn check_waits(machine: &Machine) -> Result<(), Rejection> {
    if !has_wait(machine) {
        return Ok(());
    }

    for state in &machine.states {
        if let Some(expected) = unmet_requirement(machine, state) {
            let value = state.name.to_string();
            let path = Path::root().key("States").key(&state.name);
            return Err((path, Fault::Value { value, expected }));
        }
    }
    Ok(())
}

/// Makes a rule for exceptions apply to every exception of a settling state. Its conditions read a
/// result, and would fail without one, which no `Catch` rule could handle.
pub(super) fn classify_exceptions_of_settlers(machine: &mut Machine) {
    for (settler, _) in Settlements::of(machine).pairs {
        let StateKind::Task(task) = &mut machine.states[usize::from(settler.0)].kind else {
            continue;
        };

        let rules = std::mem::take(&mut task.status).into_iter();
        let (mut rules, conditions): (Vec<_>, Vec<_>) =
            rules.partition(|rule| matches!(rule.when, StatusWhen::Exception(_)));
        rules.push(StatusRule {
            when: StatusWhen::Exception("java.lang.Throwable".into()),
            status: if task.is_for_update {
                Status::Unknown
            } else {
                Status::Failed
            },
        });
        rules.extend(conditions);
        task.status = rules;
    }
}

fn unmet_requirement(machine: &Machine, state: &State) -> Option<&'static str> {
    let is_wait = state.wait().is_some();
    let has_result_rule = state.task().is_some_and(|task| {
        let mut rules = task.status.iter();
        rules.any(|rule| matches!(rule.when, StatusWhen::Expr(_)))
    });
    if is_wait && (state.money.is_some() || !is_single_call(state)) {
        return Some("a call, so it can neither move money nor compensate a state");
    }

    let is_status_variable = |name: &str| {
        let settled = machine.states.iter().filter_map(State::settled_name);
        let mut payments = settled.filter_map(|payment| machine.by_name.get(payment.as_str()?));
        payments.any(|payment| *status_variable(machine.state(*payment)) == *name)
    };
    let mut outputs = state.task().into_iter().flat_map(|task| &task.output);
    if outputs.any(|(name, _)| is_status_variable(name)) {
        return Some("allowed to assign the variable that holds the status of a payment");
    }

    let Some(name) = state.settled_name() else {
        let has_rules = state.task().is_some_and(|task| !task.status.is_empty());
        return (is_wait && has_rules).then_some("declared to settle a payment, but has `Status`");
    };
    let payment = name
        .as_str()
        .and_then(|name| Some(machine.state(*machine.by_name.get(name)?)));
    let is_payment = payment.is_some_and(|payment| {
        is_single_call(payment) && payment.wait().is_none() && payment.settled_name().is_none()
    });

    if !is_payment {
        Some("valid: `settles` must name a synchronous ServiceTask without a Loop")
    } else if !is_single_call(state) || state.money.is_some() {
        Some("able to settle a payment: that needs a Wait or a plain ServiceTask without an effect")
    } else if !has_result_rule {
        Some("able to settle a payment without `Status` rules for the result")
    } else {
        None
    }
}

/// Returns whether a state is a `Wait`, or one awaited call on the forward path.
fn is_single_call(state: &State) -> bool {
    state.task().is_some_and(|task| {
        matches!(&task.work, Work::Service(service) if !service.is_async)
            && task.repeat.is_none()
            && !task.is_for_compensation
    })
}
