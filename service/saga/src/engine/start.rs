//! Registration of saga definitions and creation of sagas.

use std::sync::Arc;

use serde_json::Value;
use smallvec::SmallVec;

use super::command::{MachineId, Refused, Reply, SagaKey};
use super::saga::{Run, Saga, approximate_json_size};
use super::sagas::{RegisteredDefinition, Sagas};
use super::status::Status;
use super::step::Flow;
use crate::expr::Vars;
use crate::lang::{self, Machine};

impl Sagas {
    pub(super) fn register_definition(
        &mut self,
        tenant: &str,
        text: &str,
    ) -> Result<MachineId, Refused> {
        let limit = self.shared.config.machines_max;
        let machine = lang::load_at_version(self.version, None, text)
            .map_err(|error| Refused::Machine(Box::new(error)))?;

        let existing = self
            .latest
            .get(tenant)
            .and_then(|names| names.get(&machine.name));
        if let Some(existing) = existing
            && self.machines[existing.0 as usize].machine.digest == machine.digest
        {
            return Ok(*existing);
        }

        let id = match u32::try_from(self.machines.len()) {
            Ok(id) if self.machines.len() < limit => MachineId(id),
            _ => return Err(Refused::TooMuch("saga definitions", limit)),
        };
        self.add_machine(tenant.into(), machine, id);
        Ok(id)
    }

    pub(super) fn add_machine(&mut self, tenant: Arc<str>, machine: Machine, id: MachineId) {
        let names = self.latest.entry(Arc::clone(&tenant)).or_default();
        names.insert(Arc::clone(&machine.name), id);
        let machine = Arc::new(machine);
        self.machines.push(RegisteredDefinition { tenant, machine });
    }

    pub(super) fn find_machine(&self, tenant: &str, name: &str) -> Option<MachineId> {
        self.latest.get(tenant)?.get(name).copied()
    }

    pub(super) fn start_saga(
        &mut self,
        id: Arc<str>,
        machine: &str,
        tenant: &str,
        business_key: Option<String>,
        params: Vars,
    ) -> Result<Reply, Refused> {
        if self.by_id.contains_key(&id) {
            return Err(Refused::SagaExists(id.to_string()));
        }
        let Some(machine) = self.find_machine(tenant, machine) else {
            return Err(Refused::NoSuchMachine(machine.into()));
        };

        let tenant = Arc::clone(&self.machines[machine.0 as usize].tenant);
        let business_key: Option<Arc<str>> = business_key
            .filter(|key| !key.trim().is_empty())
            .map(Into::into);
        if let Some(key) = &business_key
            && self
                .by_business_key
                .contains_key(&(Arc::clone(&tenant), Arc::clone(key)))
        {
            return Err(Refused::BusinessKeyInUse(key.to_string()));
        }

        self.check_params_size(params.iter())?;
        let key = self.create_saga(id, machine, tenant, business_key, None, 0, params)?;
        Ok(Reply::Started(key))
    }

    pub(super) fn check_params_size<'a, K: AsRef<str>>(
        &self,
        params: impl ExactSizeIterator<Item = (K, &'a Value)>,
    ) -> Result<(), Refused> {
        let limit = self.shared.config.variables_max;
        if params.len() > limit {
            return Err(Refused::TooMuch("variables", limit));
        }

        let limit = self.shared.config.value_bytes_max;
        let size = params.fold(0_usize, |sum, (key, value)| {
            sum.saturating_add(key.as_ref().len() + 4)
                .saturating_add(approximate_json_size(value))
        });
        if size > limit {
            return Err(Refused::TooMuch("size of the parameters in bytes", limit));
        }

        Ok(())
    }

    #[allow(
        clippy::too_many_arguments,
        reason = "a new saga needs all these values"
    )]
    /// Creates a saga and runs it until it waits. `parent` is the saga and the history record that
    /// start a child. Only a root saga has a timeout and is indexed by its business key.
    pub(super) fn create_saga(
        &mut self,
        id: Arc<str>,
        machine: MachineId,
        tenant: Arc<str>,
        business_key: Option<Arc<str>>,
        parent: Option<(SagaKey, u32)>,
        depth: u32,
        mut vars: Vars,
    ) -> Result<SagaKey, Refused> {
        let key = self.allocate_slot()?;

        if let Some(business_key) = &business_key {
            vars.set(&"_business_key_".into(), Value::from(&**business_key));
            if parent.is_none() {
                let index_key = (Arc::clone(&tenant), Arc::clone(business_key));
                self.by_business_key.insert(index_key, key);
            }
        }
        self.by_id.insert(Arc::clone(&id), key);

        let now_ms = self.shared.now_ms;
        let deadline_ms = now_ms.saturating_add(self.shared.config.transaction_timeout_ms);
        let saga = Saga {
            id,
            key,
            machine,
            tenant,
            business_key,
            parent,
            depth,
            started_ms: self.shared.date_ms(),
            ended_ms: None,
            status: Status::Running,
            compensation: None,
            is_running: true,
            vars,
            exception: None,
            records: Vec::new(),
            recovery: None,
            deadline_ms,
            is_timed_out: false,
            leaves_ms: None,
            armed_ms: None,
            thrown: false,
            sequence: 0,
            calls: 0,
            run: Run::default(),
            pending: SmallVec::new(),
        };

        self.slots.put(Box::new(saga));
        let start = self.machines[machine.0 as usize].machine.start;
        self.with_step(key, |step| {
            step.run_until_blocked(Flow::Next(start));
            // The first call usually has an earlier timer already, so this rarely adds one.
            if parent.is_none() {
                step.shared.arm_timer(step.saga, deadline_ms);
            }
        });

        Ok(key)
    }

    /// Allocates a slot for a new saga.
    pub(super) fn allocate_slot(&mut self) -> Result<SagaKey, Refused> {
        let limit = self.shared.config.sagas_max;
        if self.len() >= limit {
            return Err(Refused::TooMuch("live sagas", limit));
        }
        self.slots
            .allocate()
            .ok_or(Refused::TooMuch("live sagas", limit))
    }
}
