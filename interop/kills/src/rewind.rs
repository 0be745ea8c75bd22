//! Simulates a power failure by undoing unsynced changes in a data directory, using the journal
//! that `disk.c` wrote.
//!
//! Each unsynced sector of a file may revert to any state that it has had since the last sync. A
//! directory loses a suffix of its unsynced changes.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use diwan_sim_cluster::Random;

const SECTOR_BYTES: u64 = 512;

/// Counts of the unsynced changes and of those that were undone.
#[derive(Clone, Copy, Debug, Default)]
pub struct Losses {
    /// Number of sectors with unsynced changes.
    pub sectors: u64,
    /// Number of sectors that were reverted.
    pub sectors_lost: u64,
    /// Number of files whose length was reverted.
    pub lengths_lost: u64,
    /// Number of unsynced directory changes.
    pub names: u64,
    /// Number of directory changes that were undone.
    pub names_lost: u64,
}

impl Losses {
    /// Adds the counts of another power failure.
    pub fn add(&mut self, other: Losses) {
        self.sectors += other.sectors;
        self.sectors_lost += other.sectors_lost;
        self.lengths_lost += other.lengths_lost;
        self.names += other.names;
        self.names_lost += other.names_lost;
    }
}

/// The share of unsynced changes that is lost.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LossShare {
    /// No change is lost, as in a process crash.
    Nothing,
    /// All unsynced changes are lost.
    Everything,
    /// A random subset is lost.
    Some,
}

struct FileChange {
    number: u64,
    offset: u64,
    old_length: u64,
    new_length: u64,
    old: Vec<u8>,
}

enum NameChange {
    Create(String),
    Unlink {
        kept: u64,
        name: String,
    },
    Rename {
        inode: u64,
        kept: u64,
        from: String,
        to: String,
    },
}

#[derive(Default)]
struct Journal {
    changes: BTreeMap<u64, Vec<FileChange>>,
    names: Vec<(u64, u64, NameChange)>,
    /// For each inode, the number of the first journal record that is not durable.
    durable: HashMap<u64, u64>,
}

impl Journal {
    fn is_durable(&self, inode: u64, number: u64) -> bool {
        self.durable.get(&inode).is_some_and(|end| number < *end)
    }
}

impl LossShare {
    /// Picks a random share, which is `Some` in 70% of the cases.
    pub fn random(random: &mut Random) -> LossShare {
        match random.below(10) {
            0 => LossShare::Nothing,
            1 | 2 => LossShare::Everything,
            _ => LossShare::Some,
        }
    }
}

/// Undoes unsynced changes in `root` and empties the journal directory `journal_directory`. The
/// process that wrote them must have exited.
pub fn undo_unsynced_changes(
    root: &Path,
    journal_directory: &Path,
    share: LossShare,
    random: &mut Random,
) -> io::Result<Losses> {
    let journal = parse_journal(&fs::read(journal_directory.join("journal"))?)?;
    let mut losses = Losses::default();
    let paths = paths_by_inode(&[root, journal_directory])?;

    for (inode, changes) in &journal.changes {
        let unsynced: Vec<&FileChange> = changes
            .iter()
            .filter(|change| !journal.is_durable(*inode, change.number))
            .collect();
        if let Some(path) = paths.get(inode).filter(|_| !unsynced.is_empty()) {
            rewind_file(path, &unsynced, share, random, &mut losses)?;
        }
    }

    rewind_names(
        root,
        journal_directory,
        &journal,
        share,
        random,
        &mut losses,
    )?;
    fs::remove_dir_all(journal_directory)?;
    fs::create_dir(journal_directory)?;
    Ok(losses)
}

/// Simulates a power failure for one file: its length and each changed sector may revert to an
/// earlier state. `unsynced` has the file's changes since its last sync, oldest first.
fn rewind_file(
    path: &Path,
    unsynced: &[&FileChange],
    share: LossShare,
    random: &mut Random,
    losses: &mut Losses,
) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let current = fs::read(path)?;

    let states = sector_states(&current, unsynced);

    // This is the file's length at its last sync.
    let durable_length = unsynced[0].old_length;
    let length = match share {
        LossShare::Nothing => current.len() as u64,
        LossShare::Everything => durable_length,
        LossShare::Some if random.chance(1, 2) => durable_length,
        LossShare::Some => current.len() as u64,
    };
    if length != current.len() as u64 {
        losses.lengths_lost += 1;
        file.set_len(length)?;
    }

    for (sector, states) in states {
        let start = sector * SECTOR_BYTES;
        if states.len() == 1 || start >= length {
            continue;
        }

        losses.sectors += 1;
        // The states are ordered newest first, so choosing 0 loses nothing.
        let chosen = match share {
            LossShare::Nothing => 0,
            LossShare::Everything => states.len() - 1,
            LossShare::Some => random.below(states.len() as u64) as usize,
        };
        if chosen > 0 {
            losses.sectors_lost += 1;
            let bytes = (length - start).min(SECTOR_BYTES);
            file.write_all_at(&states[chosen][..bytes as usize], start)?;
        }
    }
    Ok(())
}

/// Returns the states of each changed sector, newest first. They result from undoing the changes
/// one by one, starting from the file's `current` content.
fn sector_states(current: &[u8], unsynced: &[&FileChange]) -> BTreeMap<u64, Vec<Vec<u8>>> {
    let mut states: BTreeMap<u64, Vec<Vec<u8>>> = BTreeMap::new();
    for change in unsynced.iter().rev() {
        // Undoing a change restores the overwritten bytes, and zeroes those that it appended.
        let grown_bytes = change.new_length.saturating_sub(change.old_length);
        let zeros = vec![0; grown_bytes as usize];
        for (offset, old) in [
            (change.offset, &change.old),
            (change.old_length.min(change.new_length), &zeros),
        ] {
            let mut consumed = 0;
            while consumed < old.len() as u64 {
                let sector = (offset + consumed) / SECTOR_BYTES;
                let sector_offset = (offset + consumed) % SECTOR_BYTES;
                let bytes = (SECTOR_BYTES - sector_offset).min(old.len() as u64 - consumed);

                let versions = states.entry(sector).or_insert_with(|| {
                    let start = current.len().min((sector * SECTOR_BYTES) as usize);
                    let end = current.len().min(start + SECTOR_BYTES as usize);
                    let mut state = current[start..end].to_vec();
                    state.resize(SECTOR_BYTES as usize, 0);
                    vec![state]
                });
                let mut state = versions[versions.len() - 1].clone();
                state[sector_offset as usize..(sector_offset + bytes) as usize]
                    .copy_from_slice(&old[consumed as usize..(consumed + bytes) as usize]);
                if state != versions[versions.len() - 1] {
                    versions.push(state);
                }
                consumed += bytes;
            }
        }
    }
    states
}

/// Undoes a share of the unsynced directory changes. Each directory loses its newest ones.
fn rewind_names(
    root: &Path,
    journal_directory: &Path,
    journal: &Journal,
    share: LossShare,
    random: &mut Random,
    losses: &mut Losses,
) -> io::Result<()> {
    let mut unsynced_counts: BTreeMap<u64, u64> = BTreeMap::new();
    for (number, directory, _) in &journal.names {
        if !journal.is_durable(*directory, *number) {
            *unsynced_counts.entry(*directory).or_default() += 1;
        }
    }
    losses.names += unsynced_counts.values().sum::<u64>();

    // Number of changes to undo in each directory, newest first.
    let mut lost: BTreeMap<u64, u64> = unsynced_counts
        .into_iter()
        .map(|(directory, count)| {
            let lost = match share {
                LossShare::Nothing => 0,
                LossShare::Everything => count,
                LossShare::Some => random.between(0, count),
            };
            (directory, lost)
        })
        .collect();

    for (_, directory, change) in journal.names.iter().rev() {
        let Some(remaining) = lost.get_mut(directory).filter(|remaining| **remaining > 0) else {
            continue;
        };
        *remaining -= 1;

        // Include the parent of the root, because the root's own directory entry may be unsynced.
        let mut paths = paths_by_inode(&[root, journal_directory])?;
        if let Some(parent) = root.parent() {
            paths.insert(fs::metadata(parent)?.ino(), parent.to_owned());
        }
        let Some(path) = paths.get(directory) else {
            continue;
        };
        if undo_name_change(path, journal_directory, change)? {
            losses.names_lost += 1;
        }
    }
    Ok(())
}

/// Undoes a directory change. Returns false if the change was journaled but never executed.
fn undo_name_change(
    directory: &Path,
    journal_directory: &Path,
    change: &NameChange,
) -> io::Result<bool> {
    // `disk.c` keeps a deleted or overwritten file under a number. 0 means that there is none.
    let kept = |number: &u64| journal_directory.join(number.to_string());
    let restore = |number: &u64, name: &Path| {
        if *number != 0 && kept(number).exists() {
            fs::rename(kept(number), name)?;
        }
        Ok::<_, io::Error>(())
    };

    match change {
        NameChange::Create(name) => {
            let path = directory.join(name);
            match fs::symlink_metadata(&path) {
                Err(_) => return Ok(false),
                Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path)?,
                Ok(_) => fs::remove_file(path)?,
            }
        }
        NameChange::Unlink { kept, name } => {
            let path = directory.join(name);
            if path.exists() {
                return Ok(false);
            }
            restore(kept, &path)?;
        }
        NameChange::Rename {
            inode,
            kept,
            from,
            to,
        } => {
            let from = directory.join(from);
            let to = directory.join(to);
            // The rename was executed only if the new name refers to the moved file.
            if fs::symlink_metadata(&to).map_or(0, |metadata| metadata.ino()) != *inode {
                return Ok(false);
            }
            fs::rename(&to, from)?;
            restore(kept, &to)?;
        }
    }
    Ok(true)
}

/// Returns the path of each inode below `roots`.
fn paths_by_inode(roots: &[&Path]) -> io::Result<HashMap<u64, PathBuf>> {
    let mut paths = HashMap::new();
    let mut pending: Vec<PathBuf> = roots.iter().map(|root| (*root).to_owned()).collect();
    while let Some(path) = pending.pop() {
        let Ok(metadata) = fs::symlink_metadata(&path) else {
            continue;
        };
        if metadata.is_dir() {
            for entry in fs::read_dir(&path)? {
                pending.push(entry?.path());
            }
        }

        paths.insert(metadata.ino(), path);
    }
    Ok(paths)
}

/// Parses the journal that `disk.c` writes. Each record has a length, a kind and an inode. The
/// kinds are write (`w`), sync (`s`), create (`c`), unlink (`u`) and rename (`r`).
fn parse_journal(mut bytes: &[u8]) -> io::Result<Journal> {
    let malformed = || io::Error::new(io::ErrorKind::InvalidData, "malformed disk.c journal");
    let mut journal = Journal::default();
    // Records are numbered in the order of the journal. A sync refers to these numbers.
    let mut number = 0;
    // A truncated record belongs to a change that was never executed.
    while let Some((length, rest)) = bytes.split_first_chunk::<4>() {
        let length = u32::from_le_bytes(*length) as usize;
        let Some((record, rest)) = rest.split_at_checked(length) else {
            break;
        };
        bytes = rest;

        let mut fields = RecordFields(record);
        let kind = fields.0.split_off_first().copied().ok_or_else(malformed)?;
        // For a create, an unlink or a rename, this is the inode of the directory.
        let inode = fields.read_u64().ok_or_else(malformed)?;
        match kind {
            b'w' => {
                let mut next = || fields.read_u64().ok_or_else(malformed);
                let change = FileChange {
                    number,
                    offset: next()?,
                    old_length: next()?,
                    new_length: next()?,
                    old: fields.0.to_vec(),
                };
                journal.changes.entry(inode).or_default().push(change);
            }

            b's' => {
                // The sync covers only the records that preceded its start. Syncs may overlap, so
                // the largest count applies.
                let end = fields.read_u64().ok_or_else(malformed)?;
                let durable_end = journal.durable.entry(inode).or_default();
                *durable_end = end.max(*durable_end);
            }
            b'c' => {
                journal
                    .names
                    .push((number, inode, NameChange::Create(fields.rest_as_string())))
            }

            b'u' => {
                // The inode of the unlinked file is not needed. `kept` is the number under which
                // `disk.c` has preserved the file.
                fields.read_u64().ok_or_else(malformed)?;
                let change = NameChange::Unlink {
                    kept: fields.read_u64().ok_or_else(malformed)?,
                    name: fields.rest_as_string(),
                };
                journal.names.push((number, inode, change));
            }

            b'r' => {
                let moved_inode = fields.read_u64().ok_or_else(malformed)?;
                // `kept` identifies the preserved file that the rename has replaced, or is 0.
                let kept = fields.read_u64().ok_or_else(malformed)?;
                let text = fields.rest_as_string();
                let (from, to) = text.split_once('\0').ok_or_else(malformed)?;
                let change = NameChange::Rename {
                    inode: moved_inode,
                    kept,
                    from: from.to_owned(),
                    to: to.to_owned(),
                };
                journal.names.push((number, inode, change));
            }
            _ => return Err(malformed()),
        }

        number += 1;
    }
    Ok(journal)
}

struct RecordFields<'a>(&'a [u8]);

impl RecordFields<'_> {
    fn read_u64(&mut self) -> Option<u64> {
        let (number, rest) = self.0.split_first_chunk::<8>()?;
        self.0 = rest;
        Some(u64::from_le_bytes(*number))
    }

    fn rest_as_string(&self) -> String {
        String::from_utf8_lossy(self.0).into_owned()
    }
}
