//! The files in the directory `audit`. All methods block.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use diwan_core_cold::ColdSort as _;
use diwan_storage_backup::AUDIT_DIRECTORY;

use super::chain_file::{ChainEnd, ChainFile, read_lines};
use super::kind::Kind;
use super::line::{Line, is_chain_name};
use super::unchained;

/// The positions of all chains must fit into one value of the node's key-value store.
const COPIES_MAX: usize = 1_000;

/// A chain that this node writes.
pub(super) struct OwnChain {
    pub(super) file: ChainFile,
    /// The lines that a power failure or a reverted disk has removed from the end of `file`, and
    /// that another member has returned.
    pub(super) recovered: ChainFile,
    /// The last line before this process, and its first one. Any lost lines are between them.
    last_old_sequence: u64,
    pub(super) first_new_sequence: Option<u64>,
}

impl OwnChain {
    fn open(directory: &Path, kind: Kind) -> Self {
        let file = ChainFile::open(directory, kind.name());
        Self {
            last_old_sequence: file.end.as_ref().map_or(0, |end| end.sequence),
            first_new_sequence: None,
            recovered: ChainFile::open(&directory.join("recovered"), kind.name()),
            file,
        }
    }

    /// Returns the sequence number after which this node may have lost lines.
    pub(super) fn recovery_position(&self) -> u64 {
        let recovered = self.recovered.end.as_ref().map_or(0, |end| end.sequence);
        recovered.max(self.last_old_sequence)
    }

    fn recover(&mut self, text: &str, end: ChainEnd) -> io::Result<()> {
        let position = self.recovery_position();
        let is_old = self
            .first_new_sequence
            .is_none_or(|first| end.sequence < first);
        if is_old && end.sequence > position {
            if position == self.last_old_sequence {
                tracing::warn!(
                    end.chain,
                    "another member has lines that this node's audit log has lost"
                );
            }
            self.recovered.append(text, end)?;
        }
        Ok(())
    }
}

pub(super) struct Chains {
    pub(super) own: [OwnChain; Kind::ALL.len()],
    pub(super) copies: BTreeMap<String, ChainFile>,
    copies_directory: PathBuf,
}

impl Chains {
    pub(super) fn open(directory: &Path) -> Self {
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
            own: Kind::ALL.map(|kind| OwnChain::open(directory, kind)),
            copies,
            copies_directory,
        }
    }

    /// Returns one file for each chain.
    pub(super) fn all(&self) -> impl Iterator<Item = &ChainFile> {
        self.own
            .iter()
            .map(|own| &own.file)
            .chain(self.copies.values())
    }

    pub(super) fn ends(&self) -> impl Iterator<Item = &ChainEnd> {
        self.all().filter_map(|file| file.end.as_ref())
    }

    /// Stores a line, unless it is corrupt or this node has it.
    pub(super) fn import(&mut self, text: &str) -> io::Result<()> {
        let Some(end) = Line::decode(text).map(ChainEnd::of) else {
            return Ok(());
        };
        let is_own = |own: &&mut OwnChain| {
            own.file
                .end
                .as_ref()
                .is_some_and(|own| own.chain == end.chain)
        };
        if let Some(own) = self.own.iter_mut().find(is_own) {
            return own.recover(text.trim_end(), end);
        }
        if self.copies.len() >= COPIES_MAX && !self.copies.contains_key(&end.chain) {
            return Err(io::Error::other(format!(
                "there are {COPIES_MAX} chains already"
            )));
        }

        let open = |name: &String| ChainFile::open(&self.copies_directory, name);
        let copy = self
            .copies
            .entry(end.chain.clone())
            .or_insert_with_key(open);
        if copy
            .end
            .as_ref()
            .is_none_or(|last| last.sequence < end.sequence)
        {
            copy.append(text.trim_end(), end)?;
        }
        Ok(())
    }

    fn import_durably(&mut self, lines: &mut dyn Iterator<Item = String>) -> io::Result<()> {
        for line in lines {
            self.import(&line)?;
        }
        let mut files = self.copies.values().filter_map(ChainFile::current_file);
        files.try_for_each(|file| diwan_core_directories::sync_data(&file))
    }

    /// Moves the lines of an earlier release, and those that a restore has left, to the copies.
    pub(super) fn adopt_leftovers(&mut self, data: &Path, node: &str) -> io::Result<()> {
        for path in self.own[Kind::Admin as usize].file.paths.clone() {
            if unchained::has_unchained_lines(&path) {
                self.import_durably(&mut unchained::chain_lines(File::open(&path)?, node))?;
                unchained::remove_unchained_lines(&path)?;
            }
        }

        let restored = fs::read_dir(data.join(AUDIT_DIRECTORY))
            .into_iter()
            .flatten()
            .flatten();
        let mut paths = Vec::from_iter(restored.map(|file| file.path()));
        paths.cold_sort();
        for path in paths {
            self.import_durably(&mut read_lines(File::open(&path)?))?;
            fs::remove_file(path)?;
        }
        Ok(())
    }
}
