//! Handling of stopped sagas: removal to the archive, and restoring from it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::command::{Effect, Ended, Refused, Reply, SagaKey};
use super::remembered::{FinalOutcome, RememberStatus};
use super::request::RequestError;
use super::saga::Saga;
use super::sagas::Sagas;

/// Minimum time for which a restored saga stays in the engine without an operation, in
/// milliseconds.
const RESTORED_RETENTION_MS: u64 = 60 * 60_000;

impl Sagas {
    /// Handles a stopped saga. A child notifies its parent. A root saga is scheduled for recovery
    /// or for removal.
    pub(super) fn handle_stopped_saga(&mut self, key: SagaKey) {
        let Some(saga) = self.saga(key) else {
            return;
        };
        if saga.is_running {
            return;
        }
        if saga.parent.is_some() {
            self.notify_parent(key);
            return;
        }

        let status = saga.status;
        let compensation = saga.compensation;
        let recovers_ms = self
            .with_step(key, |step| step.schedule_recovery())
            .flatten();
        self.shared.effects.push(Effect::Stopped {
            saga: key,
            status,
            compensation,
            recovers_ms,
        });

        // The saga stays in memory while a recovery or a call is outstanding.
        let Some(saga) = self.saga(key) else {
            return;
        };
        if recovers_ms.is_some() || !saga.pending.is_empty() {
            return;
        }

        let retention_ms = self.shared.config.retention_ms;
        if retention_ms == 0 {
            self.retire_saga(key);
        } else {
            let leaves_ms = self.shared.now_ms.saturating_add(retention_ms);
            self.with_step(key, |step| {
                step.saga.leaves_ms = Some(leaves_ms);
                step.shared.arm_timer(step.saga, leaves_ms);
            });
        }
    }

    /// Removes a saga and its descendants, unless it is running, awaits recovery or has pending
    /// calls.
    pub(super) fn retire_saga(&mut self, key: SagaKey) {
        let stays = self.saga(key).is_none_or(|saga| {
            saga.is_running || saga.recovery.is_some() || !saga.pending.is_empty()
        });
        if stays {
            return;
        }

        let Some(saga) = self.remove_saga(key) else {
            return;
        };

        if self.shared.pays_once() {
            self.remembered.insert(&saga, self.shared.now_ms);
        }

        let mut children = Vec::new();
        let mut pending = children_of(&saga);
        while let Some(key) = pending.pop() {
            if let Some(child) = self.remove_saga(key) {
                pending.extend(children_of(&child));
                children.push(*child);
            }
        }

        self.shared
            .effects
            .push(Effect::Ended(Ended { saga, children }));
    }

    /// Restores an archived saga and its descendants.
    pub(super) fn restore_archived(&mut self, ended: Ended) -> Result<Reply, RequestError> {
        let Ended { saga, children } = ended;
        let id = saga.id.to_string();
        self.check_capacity(1 + children.len())?;

        // A node's archive may have missed the saga's later changes.
        let outcome = self.final_outcome(&id);
        if outcome.is_some_and(|outcome| outcome != FinalOutcome::of(&saga)) {
            return Err(RequestError::OutdatedRecord(id));
        }

        // Validate everything before the first change. Only sagas that have ended can be restored.
        let mut sagas: Vec<Saga> = std::iter::once(*saga).chain(children).collect();
        for saga in &sagas {
            if self.by_id.contains_key(&saga.id) {
                return Err(Refused::SagaExists(saga.id.to_string()).into());
            }
            if saga.is_running
                || !saga.pending.is_empty()
                || self.validate_references(saga).is_err()
            {
                return Err(Refused::NotAnEnd(id).into());
            }
        }

        let business_key = sagas[0]
            .business_key
            .clone()
            .map(|key| (Arc::clone(&sagas[0].tenant), key));
        if let Some(key) = business_key
            .as_ref()
            .filter(|key| self.by_business_key.contains_key(key))
        {
            return Err(Refused::BusinessKeyInUse(key.1.to_string()).into());
        }

        // The sagas get new slots, so the keys by which they refer to each other are translated.
        let mut new_keys = BTreeMap::new();
        for saga in &mut sagas {
            let key = self.allocate_slot()?;
            new_keys.insert(saga.key, key);
            saga.key = key;
        }

        let root = sagas[0].key;
        let new_key_of = |key: SagaKey| new_keys.get(&key).copied();
        for mut saga in sagas {
            saga.parent = saga
                .parent
                .and_then(|(key, record)| Some((new_key_of(key)?, record)));
            for record in &mut saga.records {
                record.child = record.child.and_then(new_key_of);
            }
            saga.recovery = None;
            saga.armed_ms = None;
            saga.leaves_ms = None;
            self.by_id.insert(Arc::clone(&saga.id), saga.key);
            self.machines[saga.machine.0 as usize].live_count += 1;
            self.slots.put(Box::new(saga));
        }

        if let Some(key) = business_key {
            self.by_business_key.insert(key, root);
        }

        // The saga stays long enough for an operator to act on it.
        let leaves_ms =
            self.shared.now_ms + self.shared.config.retention_ms.max(RESTORED_RETENTION_MS);
        self.with_step(root, |step| {
            step.saga.leaves_ms = Some(leaves_ms);
            step.shared.arm_timer(step.saga, leaves_ms);
        });
        Ok(Reply::Started(root))
    }

    /// Returns the outcome of a saga that has left the engine and is still remembered.
    pub(crate) fn final_outcome(&self, id: &str) -> Option<FinalOutcome> {
        let entry = self.remembered.by_id(id, self.shared.now_ms)?;
        (!self.by_id.contains_key(id)).then(|| entry.outcome())
    }

    /// Returns the limits on remembered sagas, and whether their number shortens the period.
    #[must_use]
    pub fn remember_status(&self) -> RememberStatus {
        self.remembered.status(self.shared.now_ms)
    }

    fn remove_saga(&mut self, key: SagaKey) -> Option<Box<Saga>> {
        let mut saga = self.slots.remove(key)?;
        self.by_id.remove(&saga.id);
        self.machines[saga.machine.0 as usize].live_count -= 1;
        if let (Some(business_key), None) = (&saga.business_key, saga.parent) {
            let tenant = Arc::clone(&saga.tenant);
            self.by_business_key
                .remove(&(tenant, Arc::clone(business_key)));
        }
        self.shared.disarm_timer(&mut saga);
        Some(saga)
    }
}

/// Returns the children of a saga, newest first. A child appears more than once if its state was
/// retried.
fn children_of(saga: &Saga) -> Vec<SagaKey> {
    saga.records
        .iter()
        .rev()
        .filter_map(|record| record.child)
        .collect()
}
