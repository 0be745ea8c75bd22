//! Storage of a group's Raft state in the write-ahead log.

use std::collections::BTreeMap;

use diwan_storage_raft::{Configuration, Entry, LogId, LogState, SnapshotMeta, Start, Write};
use diwan_storage_wal::{Batch, File, GroupId, Reader, RecoveredGroup};

use crate::hard_state;
use crate::wire::{self, CONFIGURATION_KIND, WireError};

/// Number of bytes read at a time while scanning the log for configurations.
const SCAN_BYTES: u64 = 4 << 20;

/// Error from recovering or reading a group's stored state.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The write-ahead log failed.
    #[error(transparent)]
    Wal(#[from] diwan_storage_wal::Error),
    /// A stored entry cannot be decoded.
    #[error("the write-ahead log contains an invalid entry: {0}")]
    Entry(#[from] WireError),
    /// The stored vote is not a valid peer ID.
    #[error("the write-ahead log contains a vote for the invalid peer ID `{0}`")]
    Vote(String),
    /// The log is compacted beyond the latest snapshot.
    #[error(
        "a snapshot is missing: the log starts after entry {compacted}, but the latest \
         snapshot ends at entry {snapshot}. If this is the only member, restore a backup"
    )]
    SnapshotMissing {
        /// Index of the last compacted entry.
        compacted: u64,
        /// Index of the last entry in the latest snapshot, or 0 if there is none.
        snapshot: u64,
    },
}

/// Adds `write` to a batch.
pub fn add_to_batch(batch: &mut Batch, group: GroupId, write: &Write) {
    if let Some(state) = &write.hard_state {
        hard_state::write_hard_state(batch, group, state);
    }

    if let Some(reset) = write.reset {
        batch.reset(group, reset.index, reset.term);
    }

    if let Some(first) = write.append.first() {
        let entries: Vec<diwan_storage_wal::Entry> =
            write.append.iter().map(to_wal_entry).collect();
        batch.append(group, first.id.index, &entries);
    }

    if let Some(compact) = write.compact {
        batch.compact(group, compact.index, compact.term);
    }
}

fn to_wal_entry(entry: &Entry) -> diwan_storage_wal::Entry {
    let (kind, data) = wire::entry_to_disk(entry);
    diwan_storage_wal::Entry {
        index: entry.id.index,
        term: entry.id.term,
        kind,
        data,
    }
}

fn from_wal_entry(entry: diwan_storage_wal::Entry) -> Result<Entry, WireError> {
    wire::entry_from_disk(
        LogId {
            term: entry.term,
            index: entry.index,
        },
        entry.kind,
        entry.data,
    )
}

/// Reads entries `low..=high` from the log, up to `bytes_max` but at least one. Returns no entries
/// if they were compacted or truncated in the meantime.
///
/// # Errors
///
/// Fails if the entries are corrupt or unreadable.
pub fn read_back<F: File>(
    reader: &Reader<F>,
    group: GroupId,
    low: u64,
    high: u64,
    bytes_max: u64,
) -> Result<Vec<Entry>, StoreError> {
    match reader.read(group, low..high + 1, bytes_max) {
        Ok(entries) => entries
            .into_iter()
            .map(|entry| Ok(from_wal_entry(entry)?))
            .collect(),
        // The log has changed since the request. The core will request what it still needs.
        Err(diwan_storage_wal::Error::Compacted { .. } | diwan_storage_wal::Error::Gap { .. }) => {
            Ok(Vec::new())
        }
        Err(error) => Err(error.into()),
    }
}

/// Builds a group's start state from the recovered log and the snapshot that its state machine has
/// loaded.
///
/// # Errors
///
/// Fails if the log is corrupt or has a gap after the snapshot.
pub fn build_start_state<F: File>(
    reader: &Reader<F>,
    group: GroupId,
    groups: &BTreeMap<GroupId, RecoveredGroup>,
    snapshot: Option<SnapshotMeta>,
) -> Result<Start, StoreError> {
    let Some(recovered) = groups.get(&group) else {
        return Ok(Start {
            snapshot,
            ..Start::default()
        });
    };

    let compacted = LogId {
        term: recovered.compacted.term,
        index: recovered.compacted.index,
    };
    let snapshot_index = snapshot.as_ref().map_or(0, |snapshot| snapshot.last.index);
    if compacted.index > snapshot_index {
        return Err(StoreError::SnapshotMissing {
            compacted: compacted.index,
            snapshot: snapshot_index,
        });
    }

    let hard_state = hard_state::read_hard_state(groups, group)?;
    let last = recovered.last.index;
    let mut configurations: Vec<(u64, Configuration)> = snapshot
        .iter()
        .map(|snapshot| (snapshot.last.index, snapshot.configuration.clone()))
        .collect();

    // Skip entries that the snapshot covers, because it has its own configuration.
    let first = compacted.index.max(snapshot_index) + 1;
    configurations.extend(read_configurations(reader, group, first, last)?);

    configurations.sort_by_key(|(index, _)| *index);
    let log = LogState {
        compacted,
        last,
        terms: recovered.terms.clone(),
        configurations,
    };
    Ok(Start {
        hard_state,
        log,
        snapshot,
    })
}

/// Scans the entries from `first` to `last`, and returns each configuration with its index.
fn read_configurations<F: File>(
    reader: &Reader<F>,
    group: GroupId,
    first: u64,
    last: u64,
) -> Result<Vec<(u64, Configuration)>, StoreError> {
    let mut configurations = Vec::new();
    let mut next_index = first;
    while next_index <= last {
        let entries = reader.read(group, next_index..last + 1, SCAN_BYTES)?;
        let Some(end) = entries.last().map(|entry| entry.index) else {
            break;
        };

        for entry in entries
            .into_iter()
            .filter(|entry| entry.kind == CONFIGURATION_KIND)
        {
            if let Entry {
                id,
                payload: diwan_storage_raft::Payload::Configuration(configuration),
            } = from_wal_entry(entry)?
            {
                configurations.push((id.index, Configuration::clone(&configuration)));
            }
        }

        next_index = end + 1;
    }
    Ok(configurations)
}
