//! Checks that a backup has an intact copy of each file that its logs need, and collects the objects
//! that they need.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use diwan_storage_log::provider::{self, Applier};
use diwan_storage_log::{RequiredObject, StateMachine};
use diwan_storage_runtime::{AttachmentChecksum, attachment_directory};

use crate::format::{Entry, Log, Part};
use crate::objects::ObjectsByLog;

/// Creates the empty state machine of a log that has attachments. Backups of earlier releases do
/// not list their files and objects, so the lists are obtained by replaying the log.
pub type MachineFactory = fn(&str) -> Option<Box<dyn StateMachine>>;

/// The replay of a log without lists of files and objects.
struct Replay {
    log: Log,
    machine: Applier,
    /// The part of the snapshot that has been read but not loaded.
    snapshot: Vec<u8>,
}

impl Replay {
    fn load_snapshot(&mut self) -> io::Result<()> {
        let snapshot = std::mem::take(&mut self.snapshot);
        if snapshot.is_empty() {
            return Ok(());
        }
        self.machine.restore(&mut snapshot.as_slice())
    }

    fn apply(&mut self, entries: &[Entry]) -> io::Result<()> {
        self.load_snapshot()?;

        let commands = entries.iter().filter_map(|entry| {
            Some(provider::Entry {
                index: entry.id.index,
                epoch: entry.id.term,
                data: entry.command.as_ref()?,
            })
        });
        self.machine
            .apply(&commands.collect::<Vec<_>>())
            .map_err(io::Error::other)?;
        Ok(())
    }
}

/// Observes the parts of a backup. Paths are relative to the data directory.
pub(crate) struct AttachmentCheck {
    machines: MachineFactory,
    is_self_contained: bool,
    replay: Option<Replay>,
    directories: Vec<String>,
    required: BTreeSet<String>,
    checksums: BTreeMap<String, AttachmentChecksum>,
    current_file: String,
    pub(crate) objects: ObjectsByLog,
}

impl AttachmentCheck {
    pub(crate) fn new(machines: MachineFactory, is_self_contained: bool) -> Self {
        Self {
            machines,
            is_self_contained,
            replay: None,
            directories: Vec::new(),
            required: BTreeSet::new(),
            checksums: BTreeMap::new(),
            current_file: String::new(),
            objects: ObjectsByLog::new(),
        }
    }

    /// Processes the next part. Fails if a log cannot be replayed.
    pub(crate) fn observe(&mut self, part: &Part) -> io::Result<()> {
        if matches!(part, Part::Log(_) | Part::End(_)) {
            self.finish_replay()?;
        }

        match (part, &mut self.replay) {
            (Part::Log(log), _) if log.keeps_entries => self.start_log(log),
            (Part::State(data), Some(replay)) => replay.snapshot.extend_from_slice(data),
            (Part::Entries(entries), Some(replay)) => replay.apply(entries)?,
            (Part::File(path), _) => {
                self.current_file.clone_from(path);
                if self
                    .directories
                    .iter()
                    .any(|directory| path.starts_with(directory))
                {
                    self.checksums
                        .insert(path.clone(), AttachmentChecksum::default());
                }
            }
            (Part::Data(data), _) => {
                if let Some(checksum) = self.checksums.get_mut(&self.current_file) {
                    checksum.update(data);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn start_log(&mut self, log: &Log) {
        self.directories.push(attachment_directory(&log.name));

        if let (Some(names), Some(objects)) = (&log.required_files, &log.required_objects) {
            self.require_files(log, names);
            self.require_objects(log, objects.iter().map(|listed| listed.0.clone()));
        } else {
            self.replay = (self.machines)(&log.name).map(|machine| Replay {
                log: log.clone(),
                machine: Applier::new(machine, false),
                snapshot: Vec::new(),
            });
        }
    }

    fn finish_replay(&mut self) -> io::Result<()> {
        if let Some(mut replay) = self.replay.take() {
            replay.load_snapshot()?;
            let first_entry = replay.log.after.0.saturating_add(1);
            self.require_files(&replay.log, &replay.machine.required_files(first_entry));
            self.require_objects(&replay.log, replay.machine.required_objects());
        }
        Ok(())
    }

    fn require_files(&mut self, log: &Log, names: &[String]) {
        let directory = attachment_directory(&log.name);
        self.required
            .extend(names.iter().map(|name| format!("{directory}/{name}")));
    }

    fn require_objects(&mut self, log: &Log, objects: impl IntoIterator<Item = RequiredObject>) {
        for object in objects {
            if self.is_self_contained {
                self.require_files(log, &[object.file]);
            } else {
                let log_objects = self.objects.entry(log.name.clone()).or_default();
                log_objects.insert(object.name, object.bytes);
            }
        }
    }

    /// Describes each missing or corrupt file, after the last part.
    pub(crate) fn defects(&self) -> Vec<String> {
        let missing = self
            .required
            .iter()
            .filter(|path| !self.checksums.contains_key(*path))
            .map(|path| format!("{path} is missing"));
        let corrupt = self
            .checksums
            .iter()
            .filter(|(_, checksum)| !checksum.is_intact())
            .map(|(path, _)| format!("{path} is corrupt"));

        missing.chain(corrupt).collect()
    }
}
