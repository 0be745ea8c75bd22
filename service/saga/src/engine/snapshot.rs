//! Snapshots of the engine's state.

use std::collections::BTreeSet;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::{MachineId, SagaKey};
use super::config::Config;
use super::remembered::{Remembered, Table};
use super::restored::Restore;
use super::saga::Saga;
use super::sagas::Sagas;
use super::slots::{Slot, Slots, View};
use super::timers::Timer;
use crate::lang::{self, Digest, LoadError};

/// Serializable state of the engine. `S` is the list of slots, or a substitute that serializes as
/// one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Snapshot<S = Vec<Slot>> {
    config: Config,
    now_ms: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    wall_offset_ms: i64,
    machines: Vec<Definition>,
    slots: S,
    free: Vec<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    logs: Option<u32>,
    /// Feature version of the log. Omitted for version 1.
    #[serde(default = "first_version", skip_serializing_if = "is_first_version")]
    version: u32,
    #[serde(default, skip_serializing_if = "is_unused")]
    remembered: Table,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    restore: Option<Restore>,
}

/// Size up to which the JSON of a snapshot is read into memory. Parsing from a reader needs less
/// memory, but takes three times as long.
const BUFFERED_JSON_BYTES_MAX: u64 = 256 << 20;

fn is_unused(table: &Table) -> bool {
    *table == Table::default()
}

fn is_zero(offset_ms: &i64) -> bool {
    *offset_ms == 0
}

fn first_version() -> u32 {
    1
}

fn is_first_version(version: &u32) -> bool {
    *version == first_version()
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Definition {
    tenant: Arc<str>,
    name: Arc<str>,
    version: String,
    digest: Digest,
    text: Arc<str>,
}

/// Reason why a snapshot cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// A saga definition no longer loads.
    #[error("cannot load saga definition `{0}`: {1}")]
    Machine(String, LoadError),
    /// The digest of a saga definition does not match its source.
    #[error("saga definition `{0}` does not match the digest recorded when it was registered")]
    Digest(String),
    /// The snapshot refers to data that it does not contain.
    #[error("inconsistent saga snapshot: {0}")]
    Broken(&'static str),
}

impl<S: Serialize> Snapshot<S> {
    /// Writes one line of JSON, followed by the remembered sagas in binary form.
    pub(crate) fn write(mut self, out: &mut dyn Write) -> io::Result<()> {
        let entries = self.remembered.detach_entries();
        serde_json::to_writer(&mut *out, &self)?;
        // An older release reads only snapshots that end with their JSON.
        if !entries.is_empty() {
            out.write_all(b"\n")?;
        }
        entries.write(out)
    }
}

impl Sagas {
    /// Returns a snapshot of the whole state.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        self.with_slots(self.slots.to_vec())
    }

    /// Freezes the current sagas in constant time. [`Sagas::frozen`] reads them in chunks while the
    /// engine keeps running.
    pub fn freeze(&mut self) -> View {
        self.slots.freeze()
    }

    /// Returns the next `count` slots as they were when frozen, or an empty list at the end.
    /// Returns `None` if the sagas were frozen again or replaced since.
    pub fn frozen(&mut self, view: &View, count: usize) -> Option<Vec<Slot>> {
        self.frozen_lazily(view, count).map(Iterator::collect)
    }

    /// Like [`Sagas::frozen`], but leaves the unpacking of parked sagas to the iterator.
    pub(crate) fn frozen_lazily(
        &mut self,
        view: &View,
        count: usize,
    ) -> Option<impl ExactSizeIterator<Item = Slot> + use<>> {
        self.slots.next_frozen_slots(view, count)
    }

    /// Returns a snapshot with `slots` in place of the sagas.
    pub fn with_slots<S>(&self, slots: S) -> Snapshot<S> {
        let definition = |defined: &super::sagas::RegisteredDefinition| Definition {
            tenant: Arc::clone(&defined.tenant),
            name: Arc::clone(&defined.machine.name),
            version: defined.machine.version.clone(),
            digest: defined.machine.digest,
            text: Arc::clone(&defined.machine.text),
        };

        Snapshot {
            config: self.shared.config.clone(),
            now_ms: self.shared.now_ms,
            wall_offset_ms: self.shared.wall_offset_ms,
            machines: self.machines.iter().map(definition).collect(),
            slots,
            free: self.slots.free_slots().to_vec(),
            logs: self.logs,
            version: self.shared.version,
            remembered: self.remembered.table().clone(),
            restore: self.restore,
        }
    }

    /// Restores an engine from a snapshot.
    ///
    /// # Errors
    ///
    /// Returns an error if a definition no longer loads or has changed, or if the snapshot is
    /// inconsistent.
    pub fn restore(mut snapshot: Snapshot) -> Result<Self, RestoreError> {
        let mut slots = Slots::default();
        for slot in std::mem::take(&mut snapshot.slots) {
            slots.append_restored(slot);
        }
        Self::restore_with_slots(snapshot, slots)
    }

    /// Restores an engine from the output of [`Snapshot::write`].
    pub(crate) fn read_snapshot(input: &mut dyn Read) -> io::Result<Self> {
        let mut input = BufReader::new(input);
        let mut json = Vec::new();
        let mut start = input.by_ref().take(BUFFERED_JSON_BYTES_MAX);
        start.read_until(b'\n', &mut json)?;

        let mut snapshot: Snapshot<Slots> = if start.limit() > 0 || json.ends_with(b"\n") {
            serde_json::from_slice(&json)?
        } else {
            let whole = json.as_slice().chain(&mut input);
            let snapshot =
                Snapshot::deserialize(&mut serde_json::Deserializer::from_reader(whole))?;
            input.skip_until(b'\n')?;
            snapshot
        };
        drop(json);

        snapshot.remembered.read_entries(&mut input)?;
        let slots = std::mem::take(&mut snapshot.slots);
        Self::restore_with_slots(snapshot, slots)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }

    fn restore_with_slots<S>(
        snapshot: Snapshot<S>,
        mut slots: Slots,
    ) -> Result<Self, RestoreError> {
        let mut sagas = Self::new(snapshot.config);
        sagas.shared.now_ms = snapshot.now_ms;
        sagas.shared.wall_offset_ms = snapshot.wall_offset_ms;
        sagas.shared.version = snapshot.version;
        sagas.restore = snapshot.restore;
        sagas.remembered = Remembered::restore(snapshot.remembered)
            .ok_or(RestoreError::Broken("the remembered sagas are incomplete"))?;

        // The snapshot has only the text of each definition, which is loaded again.
        for (id, definition) in (0_u32..).zip(snapshot.machines) {
            let name = || definition.name.to_string();
            let machine = lang::load_at_version(snapshot.version, None, &definition.text)
                .map_err(|error| RestoreError::Machine(name(), error))?;
            if machine.digest != definition.digest {
                return Err(RestoreError::Digest(name()));
            }
            sagas.add_machine(definition.tenant, machine, MachineId(id));
        }

        // Validate the sagas, and rebuild the indexes and timers.
        let mut empty_slots = BTreeSet::new();
        for (slot, (generation, saga)) in (0_u32..).zip(slots.iter()) {
            if let Some(saga) = saga {
                let saga = saga.read();
                if saga.key != (SagaKey { slot, generation }) {
                    return Err(RestoreError::Broken("a saga's key does not match its slot"));
                }
                sagas.validate_references(&saga)?;
                let definition = &mut sagas.machines[saga.machine.0 as usize];
                definition.live_count += 1;
                sagas.by_id.insert(Arc::clone(&saga.id), saga.key);
                // Only root sagas are indexed by business key.
                if let (Some(business_key), None) = (&saga.business_key, saga.parent) {
                    let key = (Arc::clone(&definition.tenant), Arc::clone(business_key));
                    sagas.by_business_key.insert(key, saga.key);
                }
                if let Some(at_ms) = saga.armed_ms {
                    let saga = saga.key;
                    sagas.shared.timers.insert(Timer { at_ms, saga });
                }
            } else {
                empty_slots.insert(slot);
            }
        }

        // Comparing the lengths detects a slot that the free list contains twice.
        if empty_slots != snapshot.free.iter().copied().collect()
            || empty_slots.len() != snapshot.free.len()
        {
            return Err(RestoreError::Broken(
                "the free list does not match the empty slots",
            ));
        }

        slots.restore_free_slots(snapshot.free);
        sagas.slots = slots;
        sagas.logs = snapshot.logs;
        Ok(sagas)
    }

    /// Checks that a saga refers only to states and records that exist.
    pub(super) fn validate_references(&self, saga: &Saga) -> Result<(), RestoreError> {
        let machine = self.machine(saga.machine).ok_or(RestoreError::Broken(
            "a saga refers to a missing definition",
        ))?;

        let is_record = |number: u32| (number as usize) < saga.records.len();
        let records_are_valid = saga.records.iter().all(|record| {
            usize::from(record.state.0) < machine.states.len()
                && [record.compensates, record.retries, record.compensation]
                    .into_iter()
                    .flatten()
                    .all(is_record)
        });

        let calls_are_valid = saga.pending.iter().all(|call| is_record(call.record));
        let compensation_is_valid = saga.run.undoing.iter().all(|undoing| {
            let done = undoing.done.iter().map(|(_, record)| *record);
            undoing.stack.iter().copied().chain(done).all(is_record)
        });

        let loops_are_valid = saga.run.repeats.iter().all(|repeat| {
            usize::from(repeat.state.0) < machine.states.len()
                && repeat.members.iter().all(|member| is_record(member.record))
        });

        let forks_are_valid = saga.run.forks.iter().all(|forked| {
            machine.states.get(usize::from(forked.fork.0)).is_some()
                && forked
                    .waiting
                    .iter()
                    .all(|state| usize::from(state.0) < machine.states.len())
        });

        let run_is_valid = saga
            .run
            .last
            .into_iter()
            .chain(saga.run.retried)
            .all(is_record);

        if records_are_valid
            && calls_are_valid
            && compensation_is_valid
            && loops_are_valid
            && forks_are_valid
            && run_is_valid
        {
            Ok(())
        } else {
            Err(RestoreError::Broken(
                "a saga refers to a missing state or history record",
            ))
        }
    }
}
