//! The entry point for requests.

use serde_json::Map;

use super::command::{CallId, Command, Effect, Outcome, Refused, Reply, SagaKey};
use super::operate;
use super::request::{Request, RequestError, Response};
use super::sagas::Sagas;
use super::step::{Flow, Step};
use crate::expr::Vars;
use crate::operator_rules::OperatorCommand;

/// The additions with which a [`Request`] wraps a [`Command`].
#[derive(Default)]
struct CommandOptions {
    allows_unbalanced: bool,
    plain_params: Option<Vars>,
}

impl Sagas {
    /// Applies a command like [`Sagas::execute`], whose errors are more specific.
    ///
    /// # Errors
    ///
    /// Returns the reason if the command is rejected. A rejected command has no effect.
    pub fn apply(
        &mut self,
        now_ms: u64,
        command: Command,
        effects: &mut Vec<Effect>,
    ) -> Result<Reply, Refused> {
        let options = CommandOptions::default();
        self.run_at(now_ms, effects, |sagas| {
            sagas.execute_command(command, options)
        })
        .map_err(RequestError::into_refused)
    }

    /// Executes a request at time `now_ms` and appends the resulting effects to `effects`. The
    /// engine's time never moves backward.
    ///
    /// # Errors
    ///
    /// Returns the reason if the request is rejected. A rejected request has no effect.
    pub fn execute(
        &mut self,
        now_ms: u64,
        request: Request,
        effects: &mut Vec<Effect>,
    ) -> Result<Response, RequestError> {
        self.run_at(now_ms, effects, |sagas| sagas.execute_request(request))
    }

    /// Runs `change` and all the work that it queues.
    fn run_at<T>(
        &mut self,
        now_ms: u64,
        effects: &mut Vec<Effect>,
        change: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.shared.now_ms = self.shared.now_ms.max(now_ms);

        std::mem::swap(&mut self.shared.effects, effects);
        let result = change(self);
        if !self.shared.work.is_empty() {
            self.process_queued_work();
        }
        std::mem::swap(&mut self.shared.effects, effects);

        self.slots.park_waiting_sagas();
        result
    }

    fn execute_request(&mut self, request: Request) -> Result<Response, RequestError> {
        let mut options = CommandOptions::default();
        let command = match request {
            Request::Command(command) => command,
            Request::AllowUnbalanced(command) => {
                options.allows_unbalanced = true;
                command
            }
            Request::StartWithPlainForm {
                start,
                plain_params,
            } => {
                options.plain_params = Some(plain_params);
                start
            }
            Request::Signal { saga, name, value } => {
                return Ok(Response::Signal(self.accept_signal(&saga, name, value)?));
            }
            Request::Remember(limits) => {
                self.remembered.set_limits(limits);
                Command::Tick
            }
            Request::Restored(wall_ms) => {
                self.mark_restored(wall_ms);
                return Ok(Response::Reply(Reply::Done));
            }
        };
        self.execute_command(command, options).map(Response::Reply)
    }

    /// Executes one command. Work that it queues for parent or child sagas is not processed here.
    fn execute_command(
        &mut self,
        command: Command,
        options: CommandOptions,
    ) -> Result<Reply, RequestError> {
        let is_checked = self.shared.pays_once() && !options.allows_unbalanced;
        let target_of = |sagas: &Self, id: &str, command, params: &Map<_, _>| {
            let key = sagas.root_saga_key(id)?;
            sagas.check_params_size(params.iter())?;
            if is_checked {
                sagas.check_operator_command(key, command, params)?;
            }
            Ok::<_, RequestError>(key)
        };

        Ok(match command {
            Command::Define { tenant, text } => {
                Reply::Defined(self.register_definition(&tenant, &text)?)
            }
            Command::DefineIf {
                tenant,
                name,
                replaces,
                text,
            } => {
                let latest = self.latest_machine(&tenant, &name);
                if latest.map(|machine| &*machine.text) != replaces.as_deref() {
                    return Err(Refused::MachineChanged(name).into());
                }
                Reply::Defined(self.register_definition(&tenant, &text)?)
            }
            Command::Start {
                id,
                machine,
                tenant,
                business_key,
                params,
            } => {
                let plain_params = options.plain_params;
                self.start_saga(id, &machine, &tenant, business_key, params, plain_params)?
            }
            Command::Returned { call, outcome } => self.apply_call_outcome(call, outcome),
            Command::Tick => {
                self.tick();
                self.remembered.evict(self.shared.now_ms);
                Reply::Done
            }
            Command::Forward { saga, params, skip } => {
                let command = if skip {
                    OperatorCommand::Skip
                } else {
                    OperatorCommand::Forward
                };
                let key = target_of(self, &saga, command, &params)?;
                if !skip && params.is_empty() && self.confirm_restored(key) {
                    return Ok(Reply::Done);
                }
                self.apply_manual_operation(key, |step, child| {
                    step.resume_forward(params, skip, child)
                })?
            }
            Command::Compensate { saga, params } => {
                let key = target_of(self, &saga, OperatorCommand::Compensate, &params)?;
                self.apply_manual_operation(key, |step, _| {
                    step.compensate(params, options.allows_unbalanced)
                })?
            }
            Command::Forget { saga } => {
                let key = target_of(self, &saga, OperatorCommand::Forget, &Map::new())?;
                // A restored saga may have finished since the backup.
                if options.allows_unbalanced && self.waits_unconfirmed(key) {
                    self.abandon_saga(key);
                    self.process_queued_work();
                }
                self.forget(key)?
            }
            Command::Spread { logs } => self.record_log_count(logs)?,
            Command::Reload(ended) => self.restore_archived(*ended)?,
        })
    }

    fn forget(&mut self, key: SagaKey) -> Result<Reply, Refused> {
        let result = self.with_step(key, |step| {
            if step.saga.is_running || step.saga.waiting() > 0 {
                return Err(Refused::Running(step.saga.id.to_string()));
            }
            step.saga.is_forgotten |= step.shared.pays_once() && !step.saga.is_finished();
            step.saga.is_held = false;
            step.cancel_recovery();
            Ok(())
        });

        result.transpose()?;
        self.retire_saga(key);
        Ok(Reply::Done)
    }

    fn record_log_count(&mut self, logs: u32) -> Result<Reply, Refused> {
        // A log that is in use but has no recorded count was the only log.
        let is_used = !self.machines.is_empty() || !self.is_empty();
        let recorded = self.logs.or(is_used.then_some(1)).unwrap_or(logs);
        self.logs = Some(recorded);
        if recorded == logs {
            Ok(Reply::Done)
        } else {
            Err(Refused::Spread(recorded))
        }
    }

    fn apply_call_outcome(&mut self, call: CallId, outcome: Outcome) -> Reply {
        match self.with_step(call.saga, |step| {
            step.apply_call_outcome(call.number, outcome)
        }) {
            Some(true) => Reply::Done,
            _ => Reply::Late,
        }
    }

    /// Applies a manual operation to a saga. If the saga runs again, its scheduled recovery is
    /// canceled.
    fn apply_manual_operation(
        &mut self,
        key: SagaKey,
        operation: impl FnOnce(&mut Step<'_>, operate::ChildCompensation<'_>) -> Result<Flow, Refused>,
    ) -> Result<Reply, Refused> {
        let result = self.with_step_and_children(key, false, |step, child| {
            let flow = operation(step, child)?;
            if step.saga.is_running {
                step.cancel_recovery();
            }
            step.run_until_blocked(flow);
            Ok(())
        });
        result.unwrap_or(Ok(())).map(|()| Reply::Done)
    }

    fn root_saga_key(&self, id: &str) -> Result<SagaKey, Refused> {
        let key = self
            .by_id
            .get(id)
            .copied()
            .ok_or_else(|| Refused::NoSuchSaga(id.into()))?;
        match self.slots.get(key).and_then(|saga| saga.active()?.parent) {
            Some((parent, _)) => {
                let parent = self.saga(parent).map(|parent| parent.id.to_string());
                Err(Refused::NotARoot(id.into(), parent.unwrap_or_default()))
            }
            None => Ok(key),
        }
    }
}
