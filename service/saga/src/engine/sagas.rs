//! The engine's top-level state, and the entry point for commands.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::Range;
use std::sync::Arc;

use foldhash::quality::RandomState;

use super::calls::build_pending_call;
use super::child_sagas::children_past_pivot;
use super::command::{Call, CallId, Command, Effect, MachineId, Outcome, Refused, Reply, SagaKey};
use super::config::Config;
use super::operate;
use super::saga::{Record, Saga};
use super::slots::Slots;
use super::step::{EngineContext, Flow, Step};
use super::timers::Timers;
use crate::expr;
use crate::lang::{self, Machine, Recover};

/// The saga engine: all live sagas and their definitions.
#[derive(Debug)]
pub struct Sagas {
    pub(super) shared: EngineContext,
    pub(super) machines: Vec<RegisteredDefinition>,
    /// Latest definition, by tenant and name.
    pub(super) latest: BTreeMap<Arc<str>, BTreeMap<Arc<str>, MachineId>>,
    pub(super) slots: Slots,
    /// Index by saga ID. It is never iterated, so its random order does not affect determinism.
    pub(super) by_id: HashMap<Arc<str>, SagaKey, RandomState>,
    pub(super) by_business_key: BTreeMap<(Arc<str>, Arc<str>), SagaKey>,
    /// Feature version of the log, which determines how definitions are interpreted.
    pub(super) version: u32,
    /// Number of saga logs in the cluster. Set only in the first log.
    pub(super) logs: Option<u32>,
}

#[derive(Debug)]
pub(super) struct RegisteredDefinition {
    pub tenant: Arc<str>,
    pub machine: Arc<Machine>,
}

impl Sagas {
    /// Creates an engine without definitions or sagas.
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self {
            shared: EngineContext {
                config,
                now_ms: 0,
                wall_offset_ms: 0,
                epoch: 0,
                effects: Vec::new(),
                timers: Timers::default(),
                work: VecDeque::new(),
            },
            machines: Vec::new(),
            latest: BTreeMap::new(),
            slots: Slots::default(),
            by_id: HashMap::default(),
            by_business_key: BTreeMap::new(),
            version: expr::VERSION,
            logs: None,
        }
    }

    /// Applies a command at time `now_ms` and appends the resulting effects to `effects`. The
    /// engine's time never moves backward.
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
        self.shared.now_ms = self.shared.now_ms.max(now_ms);

        std::mem::swap(&mut self.shared.effects, effects);
        let reply = self.execute_command(command);
        if !self.shared.work.is_empty() {
            self.process_queued_work();
        }
        std::mem::swap(&mut self.shared.effects, effects);

        reply
    }

    /// Sets the leader epoch of subsequent commands. Each new leader resends the calls that have no
    /// outcome, so a call from an earlier epoch may have been sent more than once.
    pub fn in_leadership(&mut self, epoch: u64) {
        self.shared.epoch = epoch;
    }

    /// Sets the difference between the wall clock and the times that are passed to [`Sagas::apply`].
    /// It is added to the start and end dates of sagas, and does not affect timeouts.
    pub fn set_wall_offset(&mut self, offset_ms: i64) {
        self.shared.wall_offset_ms = offset_ms;
    }

    /// Converts a time of the kind that is passed to [`Sagas::apply`] to a date.
    #[must_use]
    pub fn date_ms(&self, time_ms: u64) -> u64 {
        time_ms.saturating_add_signed(self.shared.wall_offset_ms)
    }

    /// Sets the log's feature version for subsequent commands. The initial value is the newest
    /// version.
    ///
    /// All definitions are parsed again, and running sagas continue with the new interpretation.
    pub fn in_version(&mut self, version: u32) {
        if self.version == version {
            return;
        }
        self.version = version;
        for defined in &mut self.machines {
            // A newer version accepts every definition that an older one accepts.
            if let Ok(machine) = lang::load_at_version(version, None, &defined.machine.text) {
                defined.machine = Arc::new(machine);
            }
        }
    }

    /// Returns the log's current feature version.
    #[must_use]
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Executes one command. Work that it queues for parent or child sagas is not processed here.
    fn execute_command(&mut self, command: Command) -> Result<Reply, Refused> {
        match command {
            Command::Define { tenant, text } => {
                self.register_definition(&tenant, &text).map(Reply::Defined)
            }
            Command::DefineIf {
                tenant,
                name,
                replaces,
                text,
            } => {
                let latest = self.latest_machine(&tenant, &name);
                if latest.map(|machine| &*machine.text) != replaces.as_deref() {
                    return Err(Refused::MachineChanged(name));
                }
                self.register_definition(&tenant, &text).map(Reply::Defined)
            }
            Command::Start {
                id,
                machine,
                tenant,
                business_key,
                params,
            } => self.start_saga(id, &machine, &tenant, business_key, params),
            Command::Returned { call, outcome } => Ok(self.apply_call_outcome(call, outcome)),
            Command::Tick => {
                self.tick();
                Ok(Reply::Done)
            }
            Command::Forward { saga, params, skip } => {
                let key = self.root_saga_key(&saga)?;
                self.check_params_size(params.iter())?;
                self.apply_manual_operation(key, |step, child| {
                    step.resume_forward(params, skip, child)
                })
            }
            Command::Compensate { saga, params } => {
                let key = self.root_saga_key(&saga)?;
                self.check_params_size(params.iter())?;
                self.apply_manual_operation(key, |step, _| step.compensate(params))
            }
            Command::Spread { logs } => self.record_log_count(logs),
            Command::Reload(ended) => self.restore_archived(*ended),
            Command::Forget { saga } => {
                let key = self.root_saga_key(&saga)?;

                if self
                    .saga(key)
                    .is_some_and(|saga| saga.is_running || saga.waiting() > 0)
                {
                    return Err(Refused::Running(saga));
                }

                self.with_step(key, |step| step.cancel_recovery());
                self.retire_saga(key);
                Ok(Reply::Done)
            }
        }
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
        let key = self.by_id.get(id).copied();
        let key = key.ok_or_else(|| Refused::NoSuchSaga(id.into()))?;
        match self.saga(key).and_then(|saga| saga.parent) {
            Some((parent, _)) => {
                let parent = self.saga(parent).map(|parent| parent.id.to_string());
                Err(Refused::NotARoot(id.into(), parent.unwrap_or_default()))
            }
            None => Ok(key),
        }
    }

    pub(super) fn saga(&self, key: SagaKey) -> Option<&Saga> {
        self.slots.get(key)
    }

    pub(super) fn saga_mut(&mut self, key: SagaKey) -> Option<&mut Saga> {
        self.slots.get_mut(key)
    }

    pub(super) fn with_step<T>(
        &mut self,
        key: SagaKey,
        run: impl FnOnce(&mut Step<'_>) -> T,
    ) -> Option<T> {
        self.with_step_and_children(key, false, |step, _| run(step))
    }

    pub(super) fn with_step_and_children<T>(
        &mut self,
        key: SagaKey,
        is_automatic: bool,
        run: impl FnOnce(&mut Step<'_>, operate::ChildCompensation<'_>) -> T,
    ) -> Option<T> {
        let mut saga = self.slots.take(key)?;

        let slots = &self.slots;
        let machines = &self.machines;
        let machine = &machines[saga.machine.0 as usize].machine;
        let is_child_past_pivot =
            machine.recover == Some(Recover::Pivot) && children_past_pivot(slots, machines, &saga);
        let child = |record: &Record| slots.get(record.child?)?.compensation;

        let mut step = Step {
            saga: &mut saga,
            machine,
            shared: &mut self.shared,
            is_automatic,
            is_child_past_pivot,
            current_state: None,
            ready_branches: Vec::new(),
        };

        let result = run(&mut step, &child);
        self.slots.put(saga);
        Some(result)
    }

    /// Returns the number of live sagas.
    #[must_use]
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Returns the time of the last command, in milliseconds.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.shared.now_ms
    }

    /// Returns whether there are no live sagas.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the live saga with this ID.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<&Saga> {
        self.saga(*self.by_id.get(id)?)
    }

    /// Returns the live saga with this key.
    #[must_use]
    pub fn by_key(&self, key: SagaKey) -> Option<&Saga> {
        self.saga(key)
    }

    /// Iterates over all live sagas.
    pub fn iter(&self) -> impl Iterator<Item = &Saga> {
        self.slots.iter()
    }

    /// Iterates over the sagas in a range of slots. Returns `None` beyond the last slot.
    #[must_use]
    pub fn in_slots(&self, slots: Range<usize>) -> Option<impl Iterator<Item = &Saga>> {
        self.slots.iter_range(slots)
    }

    /// Iterates over the unsuccessful sagas that are scheduled for automatic recovery.
    pub fn recovering(&self) -> impl Iterator<Item = &Saga> {
        self.iter().filter(|saga| saga.recovery.is_some())
    }

    /// Returns the saga definition with this ID.
    #[must_use]
    pub fn machine(&self, id: MachineId) -> Option<&Arc<Machine>> {
        Some(&self.machines.get(id.0 as usize)?.machine)
    }

    /// Iterates over the latest definitions with their tenants, ordered by tenant and name. It
    /// starts after the tenant and name in `after`.
    pub fn latest_machines<'a>(
        &'a self,
        after: Option<(&'a str, &'a str)>,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Arc<Machine>)> {
        let first_tenant = after.map_or(Unbounded, |(tenant, _)| Included(tenant));
        let tenants = self.latest.range::<str, _>((first_tenant, Unbounded));
        tenants.flat_map(move |(tenant, names)| {
            let after = after.filter(|(last, _)| **last == **tenant);
            let first_name = after.map_or(Unbounded, |(_, name)| Excluded(name));
            let names = names.range::<str, _>((first_name, Unbounded));
            names.filter_map(move |(_, id)| Some((tenant, self.machine(*id)?)))
        })
    }

    /// Returns the latest definition of a name.
    #[must_use]
    pub fn latest_machine(&self, tenant: &str, name: &str) -> Option<&Arc<Machine>> {
        self.machine(self.find_machine(tenant, name)?)
    }

    /// Returns all stored definitions with a tenant and name. The latest is the last.
    pub(crate) fn versions(&self, tenant: &str, name: &str) -> Vec<Arc<Machine>> {
        let matching = self
            .machines
            .iter()
            .filter(|defined| *defined.machine.name == *name && *defined.tenant == *tenant);
        let mut versions: Vec<_> = matching.map(|defined| defined.machine.clone()).collect();
        // Storing an earlier definition again makes it the latest, but does not move it.
        let latest = self.latest_machine(tenant, name);
        versions.sort_by_key(|machine| latest.is_some_and(|latest| Arc::ptr_eq(machine, latest)));
        versions
    }

    /// Iterates over the calls that have no outcome yet.
    pub fn outstanding(&self) -> impl Iterator<Item = Call> {
        self.iter().flat_map(|saga| self.calls_of(saga, u64::MAX))
    }

    /// Returns the outstanding calls from before `epoch` in a range of slots, which the new leader
    /// must resend. Returns `None` beyond the last slot.
    pub fn left_over(&self, epoch: u64, slots: Range<usize>) -> Option<Vec<Call>> {
        let sagas = self.slots.iter_range(slots)?;
        Some(sagas.flat_map(|saga| self.calls_of(saga, epoch)).collect())
    }

    fn calls_of(&self, saga: &Saga, before_epoch: u64) -> impl Iterator<Item = Call> {
        let machine = &self.machines[saga.machine.0 as usize].machine;
        let calls = saga
            .pending
            .iter()
            .filter(move |pending| pending.epoch < before_epoch);
        calls.filter_map(move |pending| {
            build_pending_call(saga, machine, pending, self.shared.now_ms)
        })
    }

    /// Returns the time at which the next [`Command::Tick`] is due. The time may be early, because
    /// timers are not canceled when their work completes.
    #[must_use]
    pub fn due_ms(&self) -> Option<u64> {
        self.shared.timers.first().map(|timer| timer.at_ms)
    }
}
