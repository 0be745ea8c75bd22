//! The engine's top-level state, and read access to it.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::Range;
use std::sync::Arc;

use foldhash::quality::RandomState;

use super::calls::build_pending_call;
use super::child_sagas::children_past_pivot;
use super::command::{Call, MachineId, SagaKey};
use super::config::Config;
use super::operate;
use super::parked::SagaRef;
use super::remembered::Remembered;
use super::restored::Restore;
use super::saga::{Record, Saga};
use super::slots::Slots;
use super::step::{EngineContext, Step};
use super::timers::Timers;
use crate::lang::{self, Machine, Recover, Settlements};
use crate::version;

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
    pub(super) remembered: Remembered,
    pub(super) restore: Option<Restore>,
    /// Number of saga logs in the cluster. Set only in the first log.
    pub(super) logs: Option<u32>,
}

#[derive(Debug)]
pub(super) struct RegisteredDefinition {
    pub tenant: Arc<str>,
    pub machine: Arc<Machine>,
    pub settlements: Settlements,
    /// Number of live sagas that execute this definition.
    pub live_count: usize,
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
                version: version::NEWEST,
                effects: Vec::new(),
                timers: Timers::default(),
                work: VecDeque::new(),
            },
            machines: Vec::new(),
            latest: BTreeMap::new(),
            slots: Slots::default(),
            by_id: HashMap::default(),
            by_business_key: BTreeMap::new(),
            remembered: Remembered::default(),
            restore: None,
            logs: None,
        }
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
        if self.shared.version == version {
            return;
        }
        self.shared.version = version;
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
        self.shared.version
    }

    pub(super) fn saga(&self, key: SagaKey) -> Option<&Saga> {
        self.slots.get(key).map(SagaRef::retain)
    }

    pub(super) fn definition_of(&self, saga: &Saga) -> &Machine {
        &self.machines[saga.machine.0 as usize].machine
    }

    /// Returns the live saga with this ID, without unpacking it.
    pub(crate) fn find(&self, id: &str) -> Option<SagaRef<'_>> {
        self.slots.get(*self.by_id.get(id)?)
    }

    /// Like [`Sagas::in_slots`], without unpacking the sagas.
    pub(crate) fn refs_in_slots(
        &self,
        slots: Range<usize>,
    ) -> Option<impl Iterator<Item = SagaRef<'_>>> {
        self.slots.iter_range(slots)
    }

    /// Iterates over the sagas that are not parked.
    fn active(&self) -> impl Iterator<Item = &Saga> {
        self.slots.iter().filter_map(|(_, saga)| saga?.active())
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
        let RegisteredDefinition {
            machine,
            settlements,
            ..
        } = &machines[saga.machine.0 as usize];
        let is_child_past_pivot =
            machine.recover == Some(Recover::Pivot) && children_past_pivot(slots, machines, &saga);
        let child = |record: &Record| slots.get(record.child?)?.active()?.compensation;
        let mailbox = saga.parent.and_then(|(parent, _)| {
            let root = slots.get(slots.root_of(parent))?.active()?;
            root.mailbox.as_deref()
        });

        let mut step = Step {
            saga: &mut saga,
            machine,
            settlements,
            shared: &mut self.shared,
            is_automatic,
            is_child_past_pivot,
            root_mailbox: mailbox,
            current_state: None,
            ready_branches: Vec::new(),
        };

        let result = run(&mut step, &child);
        self.slots.put(saga);
        Some(result)
    }

    /// Returns whether any finished saga is remembered.
    pub(crate) fn remembers_any(&self) -> bool {
        self.remembered.status(self.shared.now_ms).count > 0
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

    /// Iterates over all live sagas. Those that wait for a signal are stored compressed, and need
    /// their full memory from this call until they next change.
    pub fn iter(&self) -> impl Iterator<Item = &Saga> {
        self.slots
            .iter()
            .filter_map(|(_, saga)| Some(saga?.retain()))
    }

    /// Iterates over the sagas in a range of slots. Returns `None` beyond the last slot.
    #[must_use]
    pub fn in_slots(&self, slots: Range<usize>) -> Option<impl Iterator<Item = &Saga>> {
        Some(self.slots.iter_range(slots)?.map(SagaRef::retain))
    }

    /// Iterates over the unsuccessful sagas that are scheduled for automatic recovery.
    pub fn recovering(&self) -> impl Iterator<Item = &Saga> {
        self.active().filter(|saga| saga.recovery.is_some())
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

    /// Returns the definitions that live sagas execute although a newer one has replaced them.
    pub(crate) fn replaced_machines_in_use(&self) -> Vec<(Arc<str>, Arc<Machine>)> {
        let in_use = (0..).zip(&self.machines).filter(|(id, defined)| {
            defined.live_count > 0
                && self.find_machine(&defined.tenant, &defined.machine.name) != Some(MachineId(*id))
        });
        in_use
            .map(|(_, defined)| (defined.tenant.clone(), defined.machine.clone()))
            .collect()
    }

    /// Iterates over the calls that have no outcome yet.
    pub fn outstanding(&self) -> impl Iterator<Item = Call> {
        self.active().flat_map(|saga| self.calls_of(saga, u64::MAX))
    }

    /// Returns the outstanding calls from before `epoch` in a range of slots, which the new leader
    /// must resend. Returns `None` beyond the last slot.
    pub fn left_over(&self, epoch: u64, slots: Range<usize>) -> Option<Vec<Call>> {
        let sagas = self.slots.iter_range(slots)?.filter_map(SagaRef::active);
        Some(sagas.flat_map(|saga| self.calls_of(saga, epoch)).collect())
    }

    fn calls_of(&self, saga: &Saga, before_epoch: u64) -> impl Iterator<Item = Call> {
        let machine = self.definition_of(saga);
        let calls = saga
            .pending
            .iter()
            .filter(move |pending| pending.epoch < before_epoch);
        calls.filter_map(move |pending| {
            build_pending_call(saga, machine, pending, self.shared.now_ms)
        })
    }

    /// Returns the time at which the next [`super::Command::Tick`] is due. The time may be early, because
    /// timers are not canceled when their work completes.
    #[must_use]
    pub fn due_ms(&self) -> Option<u64> {
        self.shared.timers.first().map(|timer| timer.at_ms)
    }
}
