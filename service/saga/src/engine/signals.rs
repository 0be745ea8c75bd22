//! Delivery of signals. A root saga keeps the signals for itself and its sub-sagas.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::command::{MachineId, SagaKey};
use super::fingerprint;
use super::remembered::Entry;
use super::request::{SagaName, SignalError, SignalOutcome};
use super::saga::{Saga, WaitState, approximate_json_size};
use super::sagas::Sagas;
use super::task::evaluate_outputs;
use crate::expr::Root;
use crate::lang::{State, StateId, StatusWhen, Work, successors};

/// Maximum size of a signal's value.
pub(crate) const SIGNAL_BYTES_MAX: usize = 64 << 10;
/// Maximum number of early signals per saga.
const KEPT_SIGNALS_MAX: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Mailbox {
    /// Hashes of all accepted signals. The limit on a saga's history bounds their number.
    pub accepted: Vec<u64>,
    /// Names and values of the signals that no state has taken yet, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<(String, Arc<Value>)>,
}

/// A `Wait` state in which a saga or one of its sub-sagas is.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenWait {
    /// Name of the state. In a sub-saga, it follows the name of the calling state and a slash.
    pub state: String,
    /// Name of the signal.
    pub signal: String,
    /// Engine time at which the saga continues without the signal, in milliseconds.
    pub deadline_ms: u64,
    saga: SagaKey,
    record: u32,
    pub(super) position: Position,
}

/// A state of a registered definition.
pub(super) type Position = (MachineId, StateId);

/// The saga that a name selects.
enum Recipient<'a> {
    Live(SagaKey),
    Finished(&'a Entry),
}

impl Saga {
    /// Iterates over the names of the signals that have arrived early, and that no state has taken.
    pub fn kept_signals(&self) -> impl Iterator<Item = &str> {
        let kept = self.mailbox.iter().flat_map(|mailbox| &mailbox.kept);
        kept.map(|(name, _)| name.as_str())
    }
}

impl Sagas {
    /// Returns the `Wait` states in which a saga and its sub-sagas are.
    #[must_use]
    pub fn open_waits(&self, saga: &Saga) -> Vec<OpenWait> {
        let machine = self.definition_of(saga);
        let mut waits = Vec::new();

        for pending in &saga.pending {
            let record = &saga.records[pending.record as usize];
            let state = machine.state(record.state);
            if let (WaitState::Signal(deadline_ms), Some(wait)) = (pending.waits, state.wait()) {
                waits.push(OpenWait {
                    state: state.name.to_string(),
                    signal: wait.signal.to_owned(),
                    deadline_ms,
                    saga: saga.key,
                    record: pending.record,
                    position: (saga.machine, record.state),
                });
            } else if let Some(child) = record.child.and_then(|child| self.saga(child)) {
                waits.extend(self.open_waits(child).into_iter().map(|wait| OpenWait {
                    state: format!("{}/{}", state.name, wait.state),
                    ..wait
                }));
            }
        }
        waits
    }

    /// Returns whether a name selects a live or a remembered saga.
    pub(crate) fn has_recipient(&self, name: &SagaName) -> bool {
        !matches!(self.find_recipient(name), Err(SignalError::NoSuchSaga(_)))
    }

    fn find_recipient(&self, name: &SagaName) -> Result<Recipient<'_>, SignalError> {
        let now_ms = self.shared.now_ms;
        let by_id = |id: &str| match self.by_id.get(id) {
            Some(key) => self
                .slots
                .get(*key)?
                .is_root()
                .then_some(Recipient::Live(*key)),
            None => self.remembered.by_id(id, now_ms).map(Recipient::Finished),
        };
        let by_key = |tenant: &str, key: &str| {
            let live = self.by_business_key.get(&(tenant.into(), key.into()));
            live.copied().map(Recipient::Live).or_else(|| {
                let key = fingerprint::of_business_key(tenant, key);
                Some(Recipient::Finished(self.remembered.by_key(&key, now_ms)?))
            })
        };

        let found = match name {
            SagaName::Id(id) => by_id(id),
            SagaName::BusinessKey { tenant, key } => by_key(tenant, key),
            SagaName::IdOrBusinessKey { tenant, name } => match (by_id(name), by_key(tenant, name))
            {
                (Some(Recipient::Live(first)), Some(Recipient::Live(second)))
                    if first == second =>
                {
                    Some(Recipient::Live(first))
                }
                (Some(Recipient::Finished(first)), Some(Recipient::Finished(second)))
                    if first.id == second.id =>
                {
                    Some(Recipient::Finished(first))
                }
                (Some(_), Some(_)) => return Err(SignalError::Ambiguous(name.clone())),
                (by_id, by_key) => by_id.or(by_key),
            },
        };
        found.ok_or_else(|| SignalError::NoSuchSaga(name.as_str().to_owned()))
    }

    pub(super) fn accept_signal(
        &mut self,
        saga: &SagaName,
        name: String,
        value: Arc<Value>,
    ) -> Result<SignalOutcome, SignalError> {
        if approximate_json_size(&value) > SIGNAL_BYTES_MAX {
            return Err(SignalError::TooLarge(SIGNAL_BYTES_MAX));
        }

        let hash = fingerprint::of_signal(&name, &value);
        let key = match self.find_recipient(saga)? {
            Recipient::Live(key) => key,
            Recipient::Finished(entry) if entry.has_signal(hash) => {
                return Ok(SignalOutcome::Repeated);
            }
            Recipient::Finished(_) => return Err(late_error(name, "the saga has finished")),
        };

        // This unparks the saga.
        self.saga_mut(key);
        let missing = || SignalError::NoSuchSaga(saga.as_str().to_owned());
        let root = self.saga(key).ok_or_else(missing)?;
        let mailbox = root.mailbox.as_deref();
        if mailbox.is_some_and(|mailbox| mailbox.accepted.contains(&hash)) {
            return Ok(SignalOutcome::Repeated);
        }

        let mut waits = self.open_waits(root).into_iter();
        let wait = waits.find(|wait| wait.signal == name);
        let outcome = match &wait {
            Some(wait) if self.needs_confirmation(root, wait) => {
                check_value(self.state_at(wait.position), &value)?;
                check_room(root)?;
                SignalOutcome::Kept
            }
            Some(wait) => {
                check_value(self.state_at(wait.position), &value)?;
                SignalOutcome::Delivered
            }
            None => {
                self.check_early_signal(root, &name, &value)?;
                SignalOutcome::Kept
            }
        };

        let root = self.saga_mut(key).ok_or_else(missing)?;
        let mailbox = root.mailbox.get_or_insert_default();
        mailbox.accepted.push(hash);
        mailbox.kept.push((name, value));
        if wait.is_some() {
            self.deliver_kept_signals(key);
        }
        Ok(outcome)
    }

    /// Checks that a state can still take a signal for which no state waits now.
    fn check_early_signal(
        &self,
        root: &Saga,
        name: &str,
        value: &Arc<Value>,
    ) -> Result<(), SignalError> {
        let has_name = |position: &Position| {
            let wait = self.state_at(*position).wait();
            wait.is_some_and(|wait| wait.signal == name)
        };
        let mut waits = self.reachable_waits(root, self.next_positions(root));
        waits.retain(has_name);

        let Some(&(machine, state)) = waits.first() else {
            let start = (root.machine, self.definition_of(root).start);
            let all = self.reachable_waits(root, vec![start]);
            if !all.iter().any(has_name) {
                let waits = all.iter().filter_map(|wait| self.state_at(*wait).wait());
                let known = BTreeSet::from_iter(waits.map(|wait| wait.signal.to_owned()));
                return Err(SignalError::Unknown {
                    name: name.to_owned(),
                    known: known.into_iter().collect(),
                });
            }

            let is_finished = !root.is_running && root.recovery.is_none();
            let reason = match root.compensation {
                _ if is_finished => "the saga has finished",
                Some(_) => "the saga is being compensated",
                None => "the saga has passed the state that waits for it",
            };
            return Err(late_error(name.to_owned(), reason));
        };

        let next_states = successors(self.state_at((machine, state))).into_iter();
        let after_wait = next_states.map(|next| (machine, next)).collect();
        let can_take_another = waits.len() > 1
            || machine != root.machine
            || self.reachable_waits(root, after_wait).iter().any(has_name);
        if !can_take_another && root.kept_signals().any(|kept| kept == name) {
            let reason = "the saga already has this signal with another value";
            return Err(late_error(name.to_owned(), reason));
        }
        check_room(root)?;

        let mut states = waits.iter().map(|wait| self.state_at(*wait));
        states.try_for_each(|state| check_value(state, value))
    }

    /// Returns the states at which a saga and its sub-sagas can continue.
    fn next_positions(&self, saga: &Saga) -> Vec<Position> {
        let machine = self.definition_of(saga);
        let mut states = Vec::new();
        let mut positions = Vec::new();

        if saga.is_running {
            for pending in saga.pending.iter().filter(|pending| !pending.is_detached) {
                let record = &saga.records[pending.record as usize];
                if record.element.is_some() {
                    states.push(record.state);
                } else if record.compensates.is_none() {
                    states.extend(successors(machine.state(record.state)));
                }
                let child = record.child.and_then(|child| self.saga(child));
                positions.extend(
                    child
                        .into_iter()
                        .flat_map(|child| self.next_positions(child)),
                );
            }
            for fork in &saga.run.forks {
                states.extend(fork.waiting.iter().chain(&fork.route));
                // Recovery will resume the branch that has failed.
                states.extend(fork.exception.is_some().then_some(fork.fork));
            }
            states.extend(saga.run.undoing.iter().filter_map(|undoing| undoing.next));
        } else if saga.recovery.is_some() && saga.compensation.is_none() {
            let last = saga.records.iter().rfind(|record| !record.is_ignored);
            states.extend(last.into_iter().flat_map(|last| {
                match machine.outermost_fork_of(last.state) {
                    None if last.is_complete() => successors(machine.state(last.state)),
                    fork => vec![fork.unwrap_or(last.state)],
                }
            }));
        }

        positions.extend(states.into_iter().map(|state| (saga.machine, state)));
        positions
    }

    /// Returns the `Wait` states among and after `pending`, including those of sub-sagas.
    fn reachable_waits(&self, root: &Saga, mut pending: Vec<Position>) -> Vec<Position> {
        let mut reached = BTreeSet::new();
        while let Some((machine, id)) = pending.pop() {
            if !reached.insert((machine, id)) {
                continue;
            }

            let state = self.state_at((machine, id));
            pending.extend(successors(state).into_iter().map(|next| (machine, next)));
            if let Some(Work::SubMachine(name)) = state.task().map(|task| &task.work)
                && let Some(child) = self.find_child_machine(root, name)
            {
                pending.push((child, self.machines[child.0 as usize].machine.start));
            }
        }

        reached.retain(|position| self.state_at(*position).wait().is_some());
        reached.into_iter().collect()
    }

    fn state_at(&self, (machine, state): Position) -> &State {
        self.machines[machine.0 as usize].machine.state(state)
    }

    /// Handles a saga that has entered a `Wait` state.
    pub(super) fn handle_waiting_saga(&mut self, key: SagaKey) {
        let key = self.slots.root_of(key);
        let definition_count = self.machines.len() as u32;
        self.with_step(key, |step| {
            if step.saga.definition_count == 0 {
                step.saga.definition_count = definition_count;
            }
            // A recovery that reaches a `Wait` has succeeded, so the saga is no longer stuck.
            if step.saga.is_running {
                step.cancel_recovery();
            }
        });
        self.deliver_kept_signals(key);
    }

    /// Passes the kept signals of a root saga to the states that wait for them.
    pub(super) fn deliver_kept_signals(&mut self, key: SagaKey) {
        while let Some(root) = self.saga(key) {
            let waits = self.open_waits(root);
            let mut deliveries = root.kept_signals().enumerate().filter_map(|(index, name)| {
                let wait = waits.iter().find(|wait| wait.signal == name)?;
                Some((index, wait, self.needs_confirmation(root, wait)))
            });

            let mut has_held_signal = false;
            let delivery = deliveries.find(|(.., is_held)| {
                has_held_signal |= is_held;
                !is_held
            });
            drop(deliveries);
            if has_held_signal {
                self.hold(key);
            }

            let mailbox = self.saga_mut(key).and_then(|root| root.mailbox.as_mut());
            let (Some((index, wait, _)), Some(mailbox)) = (delivery, mailbox) else {
                let last_deadline_ms = waits.iter().map(|wait| wait.deadline_ms).max();
                return self.restart_default_timeout(key, last_deadline_ms);
            };
            let (_, value) = mailbox.kept.remove(index);
            self.with_step(wait.saga, |step| step.receive_signal(wait.record, value));
        }
    }

    /// Lets the default timeout of a saga count from the end of its waits. A timeout that the
    /// definition sets includes the waits.
    fn restart_default_timeout(&mut self, key: SagaKey, last_deadline_ms: Option<u64>) {
        self.with_step(key, |step| {
            if step.machine.timeout_ms().is_none() && !step.saga.is_timed_out {
                let from_ms = last_deadline_ms.unwrap_or(step.shared.now_ms);
                let deadline_ms = from_ms.saturating_add(step.shared.config.transaction_timeout_ms);
                step.saga.deadline_ms = deadline_ms;
                step.shared.arm_timer(step.saga, deadline_ms);
            }
        });
    }
}

fn check_room(root: &Saga) -> Result<(), SignalError> {
    if root.kept_signals().count() >= KEPT_SIGNALS_MAX {
        return Err(SignalError::TooMany(KEPT_SIGNALS_MAX));
    }
    Ok(())
}

fn late_error(name: String, reason: &str) -> SignalError {
    let reason = reason.to_owned();
    SignalError::Late { name, reason }
}

/// Checks that the expressions of a `Wait` state can be evaluated on a value, so that a malformed
/// signal is an error of its sender and not of the saga.
fn check_value(state: &State, value: &Arc<Value>) -> Result<(), SignalError> {
    let Some(task) = state.task() else {
        return Ok(());
    };
    let evaluate = || {
        evaluate_outputs(&task.output, value, "", &mut 0)?;
        for rule in &task.status {
            if let StatusWhen::Expr(condition) = &rule.when
                && condition.holds(Root::Value(value))?
            {
                break;
            }
        }
        Ok(())
    };

    evaluate().map_err(|error: crate::expr::EvalError| SignalError::InvalidValue {
        state: state.name.to_string(),
        reason: error.to_string(),
    })
}
