//! A simulated disk that keeps synced data and a random part of unsynced data after a crash.
//!
//! A file consists of its synced content plus, for each 512-byte sector, the versions written since
//! the last sync. A crash keeps either the synced version or one of the later versions,
//! independently for each sector. Each create, rename or remove since the last directory sync is
//! also kept or lost independently. Faults are injected on demand and counted.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use diwan_storage_wal::{Directory, File};
use parking_lot::{Mutex, MutexGuard};

use crate::random::Random;

/// Unit of atomic writes, in bytes.
const SECTOR_BYTES: usize = 512;
/// Unit of page cache writeback, in bytes.
const BLOCK_BYTES: u64 = 4096;

type Sector = [u8; SECTOR_BYTES];

/// Counters of disk operations and injected faults.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskCounts {
    pub reads: u64,
    pub writes: u64,
    pub syncs: u64,
    pub directory_operations: u64,
    pub directory_syncs: u64,
    pub crashes: u64,
    /// Number of unsynced sectors lost in crashes.
    pub sectors_lost: u64,
    /// Number of unsynced sectors for which a version survived a crash.
    pub sectors_kept: u64,
    /// Number of blocks that crashes filled with random bytes.
    pub blocks_garbled: u64,
    pub names_lost: u64,
    pub syncs_failed: u64,
    pub writes_failed: u64,
    pub writes_misdirected: u64,
    pub writes_refused_full: u64,
    pub writes_refused_read_only: u64,
    pub sectors_corrupted: u64,
}

#[derive(Default)]
struct FileState {
    durable: Vec<u8>,
    /// File length visible to readers.
    bytes: usize,
    /// Versions of each sector written since the last sync, oldest first.
    pending: BTreeMap<usize, Vec<Sector>>,
    /// Sectors dropped by a failed sync. They remain visible to readers but never become durable.
    dropped: BTreeMap<usize, Sector>,
}

impl FileState {
    fn visible_sector(&self, sector_index: usize) -> Sector {
        if let Some(newest) = self
            .pending
            .get(&sector_index)
            .and_then(|versions| versions.last())
        {
            return *newest;
        }
        if let Some(dropped) = self.dropped.get(&sector_index) {
            return *dropped;
        }
        let mut sector = [0; SECTOR_BYTES];
        let from = (sector_index * SECTOR_BYTES).min(self.durable.len());
        let to = (from + SECTOR_BYTES).min(self.durable.len());
        sector[..to - from].copy_from_slice(&self.durable[from..to]);
        sector
    }

    fn make_sector_durable(&mut self, sector_index: usize, sector: &Sector) {
        let end = (sector_index + 1) * SECTOR_BYTES;
        if self.durable.len() < end {
            self.resize_durable(end);
        }
        self.durable[end - SECTOR_BYTES..end].copy_from_slice(sector);
    }

    fn write(&mut self, bytes: &[u8], offset: usize) {
        let mut position = 0;
        while position < bytes.len() {
            let sector_index = (offset + position) / SECTOR_BYTES;
            let from = (offset + position) % SECTOR_BYTES;
            let count = (SECTOR_BYTES - from).min(bytes.len() - position);
            let mut sector = self.visible_sector(sector_index);
            sector[from..from + count].copy_from_slice(&bytes[position..position + count]);
            self.pending.entry(sector_index).or_default().push(sector);
            self.dropped.remove(&sector_index);
            position += count;
        }

        self.bytes = self.bytes.max(offset + bytes.len());
    }

    fn sync(&mut self) {
        for (sector_index, versions) in std::mem::take(&mut self.pending) {
            if let Some(newest) = versions.last() {
                self.make_sector_durable(sector_index, newest);
            }
        }
        self.resize_durable(self.bytes);
    }

    /// Like `Vec::resize`, which writes one byte at a time in an unoptimised build.
    fn resize_durable(&mut self, bytes: usize) {
        self.durable.truncate(bytes);
        self.durable
            .append(&mut vec![0; bytes - self.durable.len()]);
    }
}

enum NameChange {
    Set(String, u64),
    Unset(String),
}

#[derive(Default)]
struct DiskState {
    files: BTreeMap<u64, FileState>,
    names: BTreeMap<String, u64>,
    durable_names: BTreeMap<String, u64>,
    /// Directory changes that are not yet durable. Each element is one atomic operation.
    name_changes: Vec<Vec<NameChange>>,
    next_file_id: u64,
    /// Number of restarts. Handles from before the last restart are invalid.
    incarnation: u64,
    capacity_bytes: Option<u64>,
    read_only: bool,
    /// Number of modifying operations left until the simulated power failure.
    operations_until_power_failure: Option<u64>,
    power_failed: bool,
    sync_failures: u64,
    write_failures: u64,
    misdirections: u64,
    keeps_dropped_sectors: bool,
    random: Option<Random>,
    counts: DiskCounts,
}

impl DiskState {
    fn check_handle(&self, incarnation: u64) -> io::Result<()> {
        if self.power_failed || incarnation != self.incarnation {
            return Err(io::Error::other("simulated power failure"));
        }
        Ok(())
    }

    /// Checks that a modifying operation may proceed, and triggers a scheduled power failure.
    fn check_modification(&mut self, incarnation: u64) -> io::Result<()> {
        self.check_handle(incarnation)?;
        if let Some(operations_until_power_failure) = &mut self.operations_until_power_failure {
            if *operations_until_power_failure == 0 {
                self.power_failed = true;
                return self.check_handle(incarnation);
            }
            *operations_until_power_failure -= 1;
        }

        if self.read_only {
            self.counts.writes_refused_read_only += 1;
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }
        Ok(())
    }

    fn used_bytes(&self) -> u64 {
        let named_ids = self.names.values();
        named_ids.map(|id| self.files[id].bytes as u64).sum()
    }

    fn fork_random(&mut self) -> Random {
        let mut random = self.random.take().unwrap_or(Random::new(0));
        let child = Random::new(random.bits());
        self.random = Some(random);
        child
    }
}

/// Handle to a simulated disk. Clones share the disk. As a [`Directory`], a handle is valid until
/// the next crash.
#[derive(Clone)]
pub struct SimDisk {
    state: Arc<Mutex<DiskState>>,
    incarnation: u64,
}

/// A file of a [`SimDisk`].
pub struct SimFile {
    state: Arc<Mutex<DiskState>>,
    id: u64,
    incarnation: u64,
}

impl SimDisk {
    /// Creates an empty disk. The seed determines which data survives crashes.
    pub fn new(seed: u64) -> SimDisk {
        let state = DiskState {
            random: Some(Random::new(seed)),
            ..DiskState::default()
        };
        SimDisk {
            state: Arc::new(Mutex::new(state)),
            incarnation: 0,
        }
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock()
    }

    /// Returns a valid handle. Handles from before the last crash are invalid.
    pub fn current_handle(&self) -> SimDisk {
        SimDisk {
            state: self.state.clone(),
            incarnation: self.state().incarnation,
        }
    }

    /// Returns the operation and fault counters.
    pub fn counts(&self) -> DiskCounts {
        self.state().counts
    }

    /// Schedules a power failure after `operations` more modifying operations. All later operations
    /// fail until [`SimDisk::crash`] is called.
    pub fn fail_power_after(&self, operations: u64) {
        self.state().operations_until_power_failure = Some(operations);
    }

    /// Returns whether the simulated power failure has occurred.
    pub fn has_power_failed(&self) -> bool {
        self.state().power_failed
    }

    /// Simulates a power loss and a restart. Returns a new valid handle.
    pub fn crash(&self) -> SimDisk {
        self.lose_power(false)
    }

    /// Simulates a power loss on a disk without atomic sector writes. A 4096-byte block that was
    /// being written may contain arbitrary bytes afterwards, even where it held synced data.
    pub fn crash_garbling(&self) -> SimDisk {
        self.lose_power(true)
    }

    /// Simulates a process crash without power loss. All writes and directory changes remain
    /// visible, whether or not they were synced.
    pub fn kill(&self) -> SimDisk {
        let mut state = self.state();
        state.incarnation += 1;
        state.operations_until_power_failure = None;
        state.power_failed = false;
        drop(state);
        self.current_handle()
    }

    /// Discards a random part of the unsynced changes, and returns a handle for the restarted node.
    /// With `garbling`, a block that was being written may also be filled with random bytes.
    fn lose_power(&self, garbling: bool) -> SimDisk {
        let mut state = self.state();
        let mut random = state.fork_random();
        let DiskState {
            files,
            names,
            durable_names,
            name_changes,
            counts,
            ..
        } = &mut *state;

        counts.crashes += 1;
        // Each unsynced directory operation survives as a whole or not at all. It cannot survive if
        // it removes a name that did not become durable.
        for change in name_changes.drain(..) {
            let applies = change.iter().all(|change| match change {
                NameChange::Set(..) => true,
                NameChange::Unset(name) => durable_names.contains_key(name),
            });
            if !applies || random.chance(1, 2) {
                counts.names_lost += 1;
                continue;
            }
            for change in change {
                match change {
                    NameChange::Set(name, id) => durable_names.insert(name, id),
                    NameChange::Unset(name) => durable_names.remove(&name),
                };
            }
        }

        *names = durable_names.clone();
        // Vary the survival rate between crashes, from none of the unsynced sectors to all.
        let survival_eighths = random.below(9);
        for file in files.values_mut() {
            file.dropped.clear();
            for (sector_index, versions) in std::mem::take(&mut file.pending) {
                let version = random.below(versions.len() as u64) as usize;
                if random.chance(survival_eighths, 8) {
                    // The newest version is the most likely to survive.
                    let version = if random.chance(3, 4) {
                        versions.len() - 1
                    } else {
                        version
                    };
                    file.make_sector_durable(sector_index, &versions[version]);
                    counts.sectors_kept += 1;
                } else {
                    counts.sectors_lost += 1;
                    // The new file length may survive even if the content does not.
                    if random.chance(1, 2) && file.durable.len() < (sector_index + 1) * SECTOR_BYTES
                    {
                        file.durable.resize((sector_index + 1) * SECTOR_BYTES, 0);
                    }
                }
                if garbling && random.chance(1, 16) {
                    let sectors_per_block = BLOCK_BYTES as usize / SECTOR_BYTES;
                    let first = sector_index / sectors_per_block * sectors_per_block;
                    for sector_index in first..first + sectors_per_block {
                        let mut garbage = [0; SECTOR_BYTES];
                        garbage.fill_with(|| random.bits() as u8);
                        file.make_sector_durable(sector_index, &garbage);
                    }
                    counts.blocks_garbled += 1;
                }
            }
            file.bytes = file.durable.len();
        }
        // A file without a name is gone.
        files.retain(|id, _| names.values().any(|named_id| named_id == id));

        state.incarnation += 1;
        state.operations_until_power_failure = None;
        state.power_failed = false;
        drop(state);
        self.current_handle()
    }

    /// Makes the next `count` file syncs fail. A failed sync loses some of the unsynced data, and
    /// later syncs do not write that data.
    pub fn fail_syncs(&self, count: u64) {
        self.state().sync_failures = count;
    }

    /// Makes the next `count` writes fail after writing a random prefix.
    pub fn fail_writes(&self, count: u64) {
        self.state().write_failures = count;
    }

    /// Redirects the next `count` writes to a random offset in the same file.
    pub fn misdirect_writes(&self, count: u64) {
        self.state().misdirections = count;
    }

    /// Makes `File::sync_earlier_writes` only sync, so that data dropped by a failed sync stays in
    /// the page cache.
    pub fn set_keep_dropped_sectors(&self, keeps_sectors: bool) {
        self.state().keeps_dropped_sectors = keeps_sectors;
    }

    /// Sets the disk capacity. `None` means unlimited.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state().capacity_bytes = bytes;
    }

    /// Enables or disables read-only mode.
    pub fn set_read_only(&self, read_only: bool) {
        self.state().read_only = read_only;
    }

    /// Returns the total size of all files.
    pub fn used_bytes(&self) -> u64 {
        self.state().used_bytes()
    }

    /// Returns the names of all files, sorted.
    pub fn names(&self) -> Vec<String> {
        self.state().names.keys().cloned().collect()
    }

    /// Returns the content of a file as visible to readers.
    pub fn content(&self, name: &str) -> Option<Vec<u8>> {
        let state = self.state();
        let file = &state.files[state.names.get(name)?];
        let sectors = file.bytes.div_ceil(SECTOR_BYTES);
        let sectors: Vec<Sector> = (0..sectors)
            .map(|sector_index| file.visible_sector(sector_index))
            .collect();
        let mut content = sectors.into_flattened();
        content.truncate(file.bytes);
        Some(content)
    }

    /// Creates a durable file, replacing any file with the same name.
    pub fn put_file(&self, name: &str, content: &[u8]) {
        let mut state = self.state();
        let id = state.next_file_id;
        state.next_file_id += 1;
        let file = FileState {
            durable: content.to_vec(),
            bytes: content.len(),
            ..FileState::default()
        };
        state.files.insert(id, file);
        state.names.insert(name.to_owned(), id);
        state.durable_names.insert(name.to_owned(), id);
    }

    /// Corrupts the byte at `offset` by XOR with `mask`, in both the synced and the unsynced data.
    pub fn corrupt(&self, name: &str, offset: u64, mask: u8) {
        let mut state = self.state();
        let Some(&id) = state.names.get(name) else {
            return;
        };

        state.counts.sectors_corrupted += 1;
        let sector_index = offset as usize / SECTOR_BYTES;
        let position = offset as usize % SECTOR_BYTES;
        if let Some(file) = state.files.get_mut(&id) {
            if let Some(byte) = file.durable.get_mut(offset as usize) {
                *byte ^= mask;
            }
            for version in file.pending.get_mut(&sector_index).into_iter().flatten() {
                version[position] ^= mask;
            }
        }
    }

    /// Deletes a file durably, simulating a deletion from outside the process.
    pub fn delete(&self, name: &str) {
        let mut state = self.state();
        state.names.remove(name);
        state.durable_names.remove(name);
    }
}

impl Directory for SimDisk {
    type File = SimFile;

    fn list(&self) -> io::Result<Vec<String>> {
        self.state().check_handle(self.incarnation)?;
        Ok(self.names())
    }

    fn create(&self, name: &str) -> io::Result<SimFile> {
        let mut state = self.state();
        state.check_modification(self.incarnation)?;
        state.counts.directory_operations += 1;
        if state.names.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }

        let id = state.next_file_id;
        state.next_file_id += 1;
        state.files.insert(id, FileState::default());
        state.names.insert(name.to_owned(), id);
        let change = vec![NameChange::Set(name.to_owned(), id)];
        state.name_changes.push(change);

        Ok(SimFile {
            state: self.state.clone(),
            id,
            incarnation: self.incarnation,
        })
    }

    fn open(&self, name: &str) -> io::Result<SimFile> {
        let state = self.state();
        state.check_handle(self.incarnation)?;
        if state.read_only {
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }
        let id = state.names.get(name).copied();
        Ok(SimFile {
            state: self.state.clone(),
            id: id.ok_or(io::ErrorKind::NotFound)?,
            incarnation: self.incarnation,
        })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state();
        state.check_modification(self.incarnation)?;
        state.counts.directory_operations += 1;
        let id = state.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        state.names.insert(to.to_owned(), id);
        let unset = NameChange::Unset(from.to_owned());
        let set = NameChange::Set(to.to_owned(), id);
        state.name_changes.push(vec![unset, set]);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.state();
        state.check_modification(self.incarnation)?;
        state.counts.directory_operations += 1;
        state.names.remove(name).ok_or(io::ErrorKind::NotFound)?;
        let change = vec![NameChange::Unset(name.to_owned())];
        state.name_changes.push(change);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.state();
        state.check_modification(self.incarnation)?;
        state.counts.directory_syncs += 1;
        state.name_changes.clear();
        state.durable_names = state.names.clone();
        let DiskState { files, names, .. } = &mut *state;
        files.retain(|id, _| names.values().any(|named_ids| named_ids == id));
        Ok(())
    }
}

impl SimFile {
    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock()
    }
}

impl File for SimFile {
    fn size_bytes(&self) -> io::Result<u64> {
        let state = self.state();
        state.check_handle(self.incarnation)?;
        let file = state.files.get(&self.id).ok_or(io::ErrorKind::NotFound)?;
        Ok(file.bytes as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let mut state = self.state();
        state.check_handle(self.incarnation)?;
        state.counts.reads += 1;
        let file = state.files.get(&self.id).ok_or(io::ErrorKind::NotFound)?;
        let offset = offset as usize;
        if offset + buffer.len() > file.bytes {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        let mut position = 0;
        while position < buffer.len() {
            let from = (offset + position) % SECTOR_BYTES;
            let count = (SECTOR_BYTES - from).min(buffer.len() - position);
            let sector = file.visible_sector((offset + position) / SECTOR_BYTES);
            buffer[position..position + count].copy_from_slice(&sector[from..from + count]);
            position += count;
        }
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.state();
        let power_fails_now =
            state.operations_until_power_failure == Some(0) && !state.power_failed;
        if power_fails_now && state.incarnation == self.incarnation && !state.read_only {
            // The power fails during this write, so only a prefix is written.
            let bytes = &bytes[..state.fork_random().below(bytes.len() as u64 + 1) as usize];
            if let Some(file) = state.files.get_mut(&self.id) {
                file.write(bytes, offset as usize);
            }
        }

        state.check_modification(self.incarnation)?;
        state.counts.writes += 1;
        // An injected failure may also leave a prefix behind.
        if state.write_failures > 0 {
            state.write_failures -= 1;
            state.counts.writes_failed += 1;
            let prefix_bytes = state.fork_random().below(bytes.len() as u64 + 1) as usize;
            if let Some(file) = state.files.get_mut(&self.id) {
                file.write(&bytes[..prefix_bytes], offset as usize);
            }
            return Err(io::Error::other("simulated write failure"));
        }

        let used = state.used_bytes();
        let file = state.files.get(&self.id).ok_or(io::ErrorKind::NotFound)?;
        let growth_bytes = (offset + bytes.len() as u64).saturating_sub(file.bytes as u64);
        // A full disk still accepts writes that do not grow the file.
        if state
            .capacity_bytes
            .is_some_and(|bytes| used + growth_bytes > bytes)
            && growth_bytes > 0
        {
            state.counts.writes_refused_full += 1;
            return Err(io::ErrorKind::StorageFull.into());
        }

        let mut offset = offset as usize;
        // A misdirected write reports success, but lands in a random block of the file.
        if state.misdirections > 0 {
            state.misdirections -= 1;
            state.counts.writes_misdirected += 1;
            let blocks = state.files[&self.id].bytes as u64 / BLOCK_BYTES;
            offset = (state.fork_random().below(blocks.max(1)) * BLOCK_BYTES) as usize;
        }

        if let Some(file) = state.files.get_mut(&self.id) {
            file.write(bytes, offset);
        }
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.state();
        state.check_modification(self.incarnation)?;
        state.counts.syncs += 1;
        let fails = state.sync_failures > 0;
        let mut random = state.fork_random();
        let file = state
            .files
            .get_mut(&self.id)
            .ok_or(io::ErrorKind::NotFound)?;

        if !fails {
            file.sync();
            return Ok(());
        }

        for (sector_index, versions) in std::mem::take(&mut file.pending) {
            let Some(newest) = versions.last() else {
                continue;
            };
            if random.chance(1, 2) {
                file.make_sector_durable(sector_index, newest);
            } else {
                file.dropped.insert(sector_index, *newest);
            }
        }

        state.sync_failures -= 1;
        state.counts.syncs_failed += 1;
        Err(io::Error::other("simulated sync failure"))
    }

    fn sync_earlier_writes(&self) -> io::Result<()> {
        self.sync()?;
        let mut state = self.state();
        let keeps_dropped_sectors = state.keeps_dropped_sectors;
        if let Some(file) = state
            .files
            .get_mut(&self.id)
            .filter(|_| !keeps_dropped_sectors)
        {
            file.dropped.clear();
        }
        Ok(())
    }
}
