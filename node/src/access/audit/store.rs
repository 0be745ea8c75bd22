//! The audit log of a node: its own chains of lines, and its copies of all other chains.
//!
//! All methods block. The directory is first accessed when it is needed.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use diwan_core_cold::ColdSort as _;
use diwan_storage_backup::AUDIT_DIRECTORY;
use diwan_wire_admin::node::AuditEntry;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::sync::Notify;

use super::chain_file::{ChainEnd, ChainFile, read_lines_after};
use super::chains::Chains;
use super::collector::Collector;
use super::kind::Kind;
use super::line::{Line, strip_braces};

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
    pub(super) has_written: Notify,
}

/// The files of one chain, for a search.
pub(super) struct OpenChain {
    /// The path of the current file.
    pub(super) path: PathBuf,
    pub(super) files: Vec<File>,
    pub(super) coverage: Coverage,
}

/// The part of a chain that some files must have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Coverage {
    Whole,
    Newest,
    Fragments,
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
            has_written: Notify::new(),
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
                let own = &self.chains().own[kind as usize].file;
                (
                    own.current_file(),
                    own.end.as_ref().map_or(0, |end| end.sequence),
                )
            };
            file.map_or(Ok(()), |file| diwan_core_directories::sync_data(&file))?;
            *synced = last_sequence;
        }
        Ok(())
    }

    fn append(&self, kind: Kind, json: &str, time_us: u64) -> io::Result<u64> {
        let mut chains = self.chains();
        let own = &mut chains.own[kind as usize];
        let last = own.file.end.clone().unwrap_or_else(|| ChainEnd {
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
        own.first_new_sequence.get_or_insert(sequence);
        own.file
            .append(&text, end.ok_or(io::ErrorKind::InvalidData)?)?;
        self.positions.lock().insert(last.chain, sequence);
        self.has_written.notify_one();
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

    /// Like [`Self::last_positions`], but also requests the lines that this node may have lost.
    pub(super) fn recovery_positions(&self) -> Positions {
        let chains = self.chains();
        let mut positions = self.last_positions();
        for own in &chains.own {
            positions.extend(
                own.file
                    .end
                    .as_ref()
                    .map(|end| (end.chain.clone(), own.recovery_position())),
            );
        }
        positions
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

    /// Opens all chains, or only those that were written under this node's name.
    pub(super) fn open_chains(&self, is_own_only: bool) -> Vec<OpenChain> {
        let open = |chain: &ChainFile, coverage| OpenChain {
            path: chain.paths[1].clone(),
            files: chain.open_files(),
            coverage,
        };

        let chains = self.chains();
        let mut opened = Vec::new();
        for own in &chains.own {
            let is_rotated = own.file.paths[0].exists();
            opened.push(open(
                &own.file,
                if is_rotated {
                    Coverage::Newest
                } else {
                    Coverage::Whole
                },
            ));
            opened.push(open(&own.recovered, Coverage::Fragments));
        }
        for copy in chains.copies.values() {
            if !is_own_only || copy.end.as_ref().is_some_and(|end| end.node == self.node) {
                opened.push(open(copy, Coverage::Newest));
            }
        }
        opened
    }

    pub(crate) fn has_lines_of(&self, node: &str) -> bool {
        self.chains().ends().any(|end| end.node == node)
    }

    /// Waits until standard output has accepted all lines.
    pub(super) fn drain_collector(&self, timeout: Duration) {
        if let Some(collector) = &self.collector {
            collector.drain(timeout);
        }
    }

    /// Returns the number of lines that standard output was too slow for.
    pub(crate) fn uncollected_lines(&self) -> u64 {
        self.collector.as_ref().map_or(0, Collector::dropped_lines)
    }

    #[cfg(test)]
    pub(super) fn set_file_bytes_max(&self, bytes: u64) {
        for own in &mut self.chains().own {
            own.file.file_bytes_max = bytes;
        }
    }
}
