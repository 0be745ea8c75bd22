//! The directory `audit`: this node's chains of lines, and its copies of all other chains.
//!
//! All methods block. The directory is first accessed when it is needed.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use diwan_core_cold::ColdSort as _;
use diwan_storage_backup::AUDIT_DIRECTORY;
use diwan_wire_admin::node::AuditEntry;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use super::chain_file::{ChainEnd, ChainFile, read_lines, read_lines_after};
use super::collector::Collector;
use super::kind::Kind;
use super::line::{Line, is_chain_name, strip_braces};
use super::unchained;

/// The positions of all chains must fit into one value of the node's key-value store.
const COPIES_MAX: usize = 1_000;

/// The sequence number of one line in each chain, by the name of the chain.
pub(crate) type Positions = BTreeMap<String, u64>;

pub(crate) struct AuditStore {
    data: PathBuf,
    node: String,
    collector: Option<Collector>,
    chains: Mutex<Option<Chains>>,
    /// The ends of the chains, for callers that must not wait for the disk.
    positions: Mutex<Positions>,
    /// The last line of each kind that is known to be on disk.
    synced: Mutex<[u64; Kind::ALL.len()]>,
}

struct Chains {
    own: [ChainFile; Kind::ALL.len()],
    copies: BTreeMap<String, ChainFile>,
    copies_directory: PathBuf,
}

impl Chains {
    fn open(directory: &Path) -> Self {
        let copies_directory = directory.join("copies");
        let files = fs::read_dir(&copies_directory)
            .into_iter()
            .flatten()
            .flatten();
        let names = files.filter_map(|file| {
            let name = file.file_name().into_string().ok()?;
            let chain = name.strip_suffix(".jsonl")?.trim_end_matches(".old");
            is_chain_name(chain).then(|| chain.to_owned())
        });

        let mut copies = BTreeMap::new();
        for name in names {
            copies.insert(name.clone(), ChainFile::open(&copies_directory, &name));
        }
        Self {
            own: Kind::ALL.map(|kind| ChainFile::open(directory, kind.name())),
            copies,
            copies_directory,
        }
    }

    fn all(&self) -> impl Iterator<Item = &ChainFile> {
        self.own.iter().chain(self.copies.values())
    }

    fn ends(&self) -> impl Iterator<Item = &ChainEnd> {
        self.all().filter_map(|file| file.end.as_ref())
    }

    /// Appends a line to the copy of its chain, unless it is corrupt or the copy is past it.
    fn import(&mut self, text: &str) -> io::Result<()> {
        let Some(end) = Line::decode(text).map(ChainEnd::of) else {
            return Ok(());
        };
        let mut own_ends = self.own.iter().filter_map(|file| file.end.as_ref());
        if own_ends.any(|own| own.chain == end.chain) {
            return Ok(());
        }
        if self.copies.len() >= COPIES_MAX && !self.copies.contains_key(&end.chain) {
            return Err(io::Error::other(format!(
                "there are {COPIES_MAX} chains already"
            )));
        }

        let copy = self
            .copies
            .entry(end.chain.clone())
            .or_insert_with_key(|name| ChainFile::open(&self.copies_directory, name));
        if copy
            .end
            .as_ref()
            .is_none_or(|last| last.sequence < end.sequence)
        {
            copy.append(text.trim_end(), end)?;
        }
        Ok(())
    }

    /// Imports `lines`, and then deletes the files that they came from.
    fn adopt(&mut self, lines: impl Iterator<Item = String>, paths: &[PathBuf]) -> io::Result<()> {
        for line in lines {
            self.import(&line)?;
        }
        for file in self.copies.values().filter_map(ChainFile::current_file) {
            file.sync_data()?;
        }
        paths
            .iter()
            .filter(|path| path.exists())
            .try_for_each(fs::remove_file)
    }

    /// Adopts the log of an earlier release, and the lines that a restore has left.
    fn adopt_leftovers(&mut self, data: &Path, node: &str) -> io::Result<()> {
        let changes = &self.own[Kind::Admin as usize];
        let files = changes.open_files();
        if changes.end.is_none() && files.iter().any(unchained::is_unchained) {
            let paths = changes.paths.clone();
            self.adopt(unchained::chain_lines(files, node), &paths)?;
        }

        let restored = fs::read_dir(data.join(AUDIT_DIRECTORY))
            .into_iter()
            .flatten()
            .flatten();
        let mut paths = Vec::from_iter(restored.map(|file| file.path()));
        paths.cold_sort();
        for path in paths {
            self.adopt(read_lines(File::open(&path)?), &[path])?;
        }
        Ok(())
    }
}

impl AuditStore {
    pub(crate) fn new(data: &Path, node: String, is_sent_to_stdout: bool) -> Self {
        Self {
            data: data.to_owned(),
            node,
            collector: is_sent_to_stdout.then(Collector::start),
            chains: Mutex::default(),
            positions: Mutex::default(),
            synced: Mutex::default(),
        }
    }

    fn chains(&self) -> MappedMutexGuard<'_, Chains> {
        MutexGuard::map(self.chains.lock(), |chains| {
            chains.get_or_insert_with(|| {
                let mut chains = Chains::open(&self.data.join("audit"));
                if let Err(error) = chains.adopt_leftovers(&self.data, &self.node) {
                    tracing::error!(%error, "cannot import the earlier lines of the audit log");
                }
                self.publish_positions(&chains);
                chains
            })
        })
    }

    fn publish_positions(&self, chains: &Chains) {
        let mut positions = self.positions.lock();
        for end in chains.ends() {
            positions.insert(end.chain.clone(), end.sequence);
        }
    }

    /// Appends an entry that was made at `time_us`.
    ///
    /// If `should_sync` is true, the entry is on disk when this returns. Otherwise it survives a
    /// process crash, but reaches the disk only when the OS flushes it.
    pub(super) fn write(
        &self,
        kind: Kind,
        entry: &AuditEntry,
        time_us: u64,
        should_sync: bool,
    ) -> io::Result<()> {
        let sequence = self.append(kind, &serde_json::to_string(entry)?, time_us)?;
        if !should_sync {
            return Ok(());
        }

        let synced = &mut self.synced.lock()[kind as usize];
        if *synced < sequence {
            // Group commit: one sync also covers the lines that other threads have appended
            // meanwhile.
            let (file, last_sequence) = {
                let own = &self.chains().own[kind as usize];
                (
                    own.current_file(),
                    own.end.as_ref().map_or(0, |end| end.sequence),
                )
            };
            file.map_or(Ok(()), |file| file.sync_data())?;
            *synced = last_sequence;
        }
        Ok(())
    }

    fn append(&self, kind: Kind, json: &str, time_us: u64) -> io::Result<u64> {
        let mut chains = self.chains();
        let own = &mut chains.own[kind as usize];
        let last = own.end.clone().unwrap_or_else(|| ChainEnd {
            chain: format!("{}-{:016x}", kind.name(), diwan_core_random::random()),
            ..ChainEnd::default()
        });

        // A power failure can lose lines that other nodes have copied. The time is beyond them.
        let sequence = time_us.max(last.sequence + 1);
        let line = Line {
            sequence,
            chain: &last.chain,
            previous: &last.hash,
            node: &self.node,
            fields: strip_braces(json).unwrap_or_default(),
        };
        let text = line.encode();
        let end = Line::decode(&text).map(ChainEnd::of);

        // The collector also receives a line that a full disk rejects.
        if let Some(collector) = &self.collector {
            collector.send(text.clone());
        }
        own.append(&text, end.ok_or(io::ErrorKind::InvalidData)?)?;
        self.positions.lock().insert(last.chain, sequence);
        Ok(sequence)
    }

    /// Stores the lines that this node does not have yet.
    pub(super) fn import(&self, lines: &[String]) -> io::Result<()> {
        let mut chains = self.chains();
        let imported = lines.iter().try_for_each(|line| chains.import(line));
        self.publish_positions(&chains);
        imported
    }

    /// Returns the ends of all chains. It does not block, and is empty before the first access.
    pub(crate) fn last_positions(&self) -> Positions {
        self.positions.lock().clone()
    }

    /// Returns whether [`Self::read_after`] would find lines. It does not block.
    pub(crate) fn has_lines_after(&self, positions: &Positions) -> bool {
        let ends = self.positions.lock();
        ends.iter()
            .any(|(chain, end)| positions.get(chain) < Some(end))
    }

    /// Returns lines after `positions` with their times in milliseconds, and advances `positions`.
    /// The chains of the admin API come first, and the lines end soon after `bytes_max`.
    pub(crate) fn read_after(
        &self,
        positions: &mut Positions,
        bytes_max: usize,
    ) -> Vec<(u64, String)> {
        let mut outdated = Vec::new();
        for file in self.chains().all() {
            let end = file
                .end
                .as_ref()
                .filter(|end| positions.get(&end.chain) < Some(&end.sequence));
            outdated.extend(end.map(|end| (end.clone(), file.open_files())));
        }
        outdated.cold_sort_by_key(|(end, _)| !end.chain.starts_with(Kind::Admin.name()));

        let mut lines = Vec::new();
        let mut bytes = 0;
        for (end, files) in outdated {
            let position = positions.entry(end.chain).or_default();
            let start = *position;

            for (sequence, text) in files.iter().flat_map(|file| read_lines_after(file, start)) {
                if bytes >= bytes_max {
                    return lines;
                }
                bytes += text.len();
                *position = sequence;
                lines.push((sequence / 1_000, text));
            }
            // The last lines may have been damaged since they were written.
            *position = end.sequence.max(*position);
        }
        lines
    }

    /// Returns the name in a backup and the path of each file.
    pub(crate) fn files_for_backup(&self) -> Vec<(String, PathBuf)> {
        let chains = self.chains();
        let paths = chains
            .all()
            .flat_map(|file| &file.paths)
            .filter(|path| path.exists());
        let name = |number: usize| format!("{AUDIT_DIRECTORY}/{number:06}.jsonl");
        paths
            .enumerate()
            .map(|(number, path)| (name(number), path.clone()))
            .collect()
    }

    /// Returns the path of the current file and the open files of each chain.
    pub(super) fn open_chains(&self, is_own_only: bool) -> Vec<(PathBuf, Vec<File>)> {
        let chains = self.chains();
        let count = if is_own_only {
            chains.own.len()
        } else {
            usize::MAX
        };
        let files = chains.all().take(count);
        files
            .map(|file| (file.paths[1].clone(), file.open_files()))
            .collect()
    }

    pub(crate) fn has_lines_of(&self, node: &str) -> bool {
        self.chains().ends().any(|end| end.node == node)
    }

    /// Returns the number of lines that standard output was too slow for.
    pub(crate) fn uncollected_lines(&self) -> u64 {
        self.collector.as_ref().map_or(0, Collector::dropped_lines)
    }

    #[cfg(test)]
    pub(super) fn set_file_bytes_max(&self, bytes: u64) {
        for file in &mut self.chains().own {
            file.file_bytes_max = bytes;
        }
    }
}
