//! Registration of saga definitions and creation of sagas.

use std::sync::Arc;

use serde_json::Value;
use smallvec::SmallVec;

use super::command::{MachineId, Refused, Reply, SagaKey};
use super::fingerprint;
use super::request::RequestError;
use super::saga::{Run, Saga, approximate_json_size};
use super::sagas::{RegisteredDefinition, Sagas};
use super::status::Status;
use super::step::Flow;
use crate::expr::Vars;
use crate::lang::{self, Machine, Settlements};

/// Factor by which the number of live sagas may exceed [`super::Config::sagas_max`] if the
/// additional ones are parked.
const PARKED_SAGAS_FACTOR: usize = 5;

/// The cause of a saga's start.
#[derive(Clone, Copy)]
pub(super) enum Origin {
    Request {
        input_hash: u64,
    },
    /// A saga and the history record that start a child, which has `depth` ancestors.
    Parent {
        parent: (SagaKey, u32),
        depth: u32,
    },
}

impl Sagas {
    pub(super) fn register_definition(
        &mut self,
        tenant: &str,
        text: &str,
    ) -> Result<MachineId, Refused> {
        let limit = self.shared.config.machines_max;
        let machine = lang::load_at_version(self.shared.version, None, text)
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
        self.machines.push(RegisteredDefinition {
            tenant,
            settlements: Settlements::of(&machine),
            machine: Arc::new(machine),
            live_count: 0,
        });
    }

    pub(super) fn find_machine(&self, tenant: &str, name: &str) -> Option<MachineId> {
        self.latest.get(tenant)?.get(name).copied()
    }

    /// Returns the definition of a sub-saga. A root saga that has waited keeps the versions of that
    /// time, because it may continue after any number of deployments.
    pub(super) fn find_child_machine(&self, root: &Saga, name: &str) -> Option<MachineId> {
        let is_wanted = |defined: &RegisteredDefinition| {
            defined.tenant == root.tenant && *defined.machine.name == *name
        };
        let earlier = self.machines.get(..root.definition_count as usize);
        let kept = earlier.and_then(|earlier| earlier.iter().rposition(is_wanted));
        kept.map(|index| MachineId(index as u32))
            .or_else(|| self.find_machine(&root.tenant, name))
    }

    /// Starts a root saga. `plain_params` replace `params` if the definition asks for plain data.
    pub(super) fn start_saga(
        &mut self,
        id: Arc<str>,
        machine: &str,
        tenant: &str,
        business_key: Option<String>,
        params: Vars,
        plain_params: Option<Vars>,
    ) -> Result<Reply, RequestError> {
        let business_key: Option<Arc<str>> = business_key
            .filter(|key| !key.trim().is_empty())
            .map(Into::into);
        let input_hash = if self.shared.pays_once() {
            // This also bounds the nesting for the hash.
            self.check_params_size(params.iter())?;
            fingerprint::of_input(machine, tenant, business_key.as_deref(), &params)
        } else {
            0
        };
        self.check_unused_id(&id, (machine, tenant, business_key.as_deref()), input_hash)?;

        let Some(machine) = self.find_machine(tenant, machine) else {
            return Err(Refused::NoSuchMachine(machine.into()).into());
        };
        let definition = &self.machines[machine.0 as usize];
        let tenant = Arc::clone(&definition.tenant);
        if let Some(key) = &business_key {
            self.check_unused_business_key(&tenant, key)?;
        }

        let params = if self.shared.pays_once() && definition.machine.has_plain_parameters() {
            check_plain_names(&params)?;
            plain_params.unwrap_or(params)
        } else {
            params
        };
        self.check_params_size(params.iter())?;

        let origin = Origin::Request { input_hash };
        let key = self.create_saga(id, machine, tenant, business_key, origin, params)?;
        Ok(Reply::Started(key))
    }

    /// Rejects a start whose ID a live or a remembered saga has. [`Refused::SagaExists`] means that
    /// the request is a repetition.
    fn check_unused_id(
        &self,
        id: &str,
        (machine, tenant, business_key): (&str, &str, Option<&str>),
        input_hash: u64,
    ) -> Result<(), RequestError> {
        let is_repetition = if let Some(saga) = self.find(id) {
            let saga = saga.read();
            match saga.input_hash {
                _ if !self.shared.pays_once() => true,
                0 => {
                    saga.parent.is_none()
                        && *self.definition_of(&saga).name == *machine
                        && *saga.tenant == *tenant
                        && saga.business_key.as_deref() == business_key
                }
                first_hash => first_hash == input_hash,
            }
        } else if let Some(entry) = self.remembered.by_id(id, self.shared.now_ms) {
            let key = business_key.map(|key| fingerprint::of_business_key(tenant, key));
            entry.has_input(input_hash, key)
        } else {
            return Ok(());
        };

        Err(if is_repetition {
            Refused::SagaExists(id.to_owned()).into()
        } else {
            RequestError::OtherInput(id.to_owned())
        })
    }

    fn check_unused_business_key(
        &self,
        tenant: &Arc<str>,
        key: &Arc<str>,
    ) -> Result<(), RequestError> {
        let index_key = (Arc::clone(tenant), Arc::clone(key));
        if self.by_business_key.contains_key(&index_key) {
            return Err(Refused::BusinessKeyInUse(key.to_string()).into());
        }

        let fingerprint = fingerprint::of_business_key(tenant, key);
        match self.remembered.by_key(&fingerprint, self.shared.now_ms) {
            None => Ok(()),
            Some(entry) => Err(RequestError::BusinessKeyUsed {
                key: key.to_string(),
                status: entry.outcome().status,
                compensation: entry.outcome().compensation,
            }),
        }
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

    /// Creates a saga and runs it until it waits. Only a root saga has a timeout and is indexed by
    /// its business key.
    pub(super) fn create_saga(
        &mut self,
        id: Arc<str>,
        machine: MachineId,
        tenant: Arc<str>,
        business_key: Option<Arc<str>>,
        origin: Origin,
        mut vars: Vars,
    ) -> Result<SagaKey, Refused> {
        let key = self.allocate_slot()?;
        let (parent, depth, input_hash) = match origin {
            Origin::Request { input_hash } => (None, 0, input_hash),
            Origin::Parent { parent, depth } => (Some(parent), depth, 0),
        };

        if let Some(business_key) = &business_key {
            vars.set(&"_business_key_".into(), Value::from(&**business_key));
            if parent.is_none() {
                let index_key = (Arc::clone(&tenant), Arc::clone(business_key));
                self.by_business_key.insert(index_key, key);
            }
        }
        self.by_id.insert(Arc::clone(&id), key);

        let definition = &mut self.machines[machine.0 as usize];
        definition.live_count += 1;
        let own_timeout_ms = definition.machine.timeout_ms();
        let timeout_ms = own_timeout_ms
            .filter(|_| self.shared.pays_once())
            .unwrap_or(self.shared.config.transaction_timeout_ms);
        let deadline_ms = self.shared.now_ms.saturating_add(timeout_ms);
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
            input_hash,
            mailbox: None,
            is_forgotten: false,
            is_compensation_forced: false,
            definition_count: 0,
            confirmed_restore_ms: None,
            is_held: false,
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
        self.check_capacity(1)?;
        let limit = self.shared.config.sagas_max;
        self.slots
            .allocate()
            .ok_or(Refused::TooMuch("live sagas", limit))
    }

    /// Checks that the engine can hold `count` more sagas.
    pub(super) fn check_capacity(&self, count: usize) -> Result<(), Refused> {
        let limit = self.shared.config.sagas_max;
        let total_limit = limit.saturating_mul(PARKED_SAGAS_FACTOR);
        if self.len() - self.slots.parked_count() + count > limit {
            Err(Refused::TooMuch("live sagas", limit))
        } else if self.len() + count > total_limit {
            Err(Refused::TooMuch("live and waiting sagas", total_limit))
        } else {
            Ok(())
        }
    }
}

/// Rejects names that would be markers if a state sent all variables as one object.
fn check_plain_names(params: &Vars) -> Result<(), RequestError> {
    let mut names = params.iter().map(|(name, _)| name);
    match names.find(|name| name.starts_with('$') || *name == "@type") {
        Some(name) => Err(RequestError::ParameterName(name.to_owned())),
        None => Ok(()),
    }
}
