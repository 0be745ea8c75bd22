//! The two background threads that search for damage.
//!
//! The *presence check* verifies every few seconds that all files exist, and repeats failed repairs.
//! The *scrub* reads all files at a limited rate. Both work from a list that may be outdated, so the
//! node verifies a suspect snapshot or attachment again before it reports the file.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use diwan_core_platform::evict_cached_pages;
use diwan_core_timer::BytePacer;
use diwan_storage_wal::{OsFile, Reader};
use tokio::sync::oneshot;

use super::checksum::{describe_damage, read_chunks, verify_attachment};
use super::damage::{Damage, DamageKind, DamageList};
use super::wal_check::wal_damage;
use crate::handle::NodeHandle;
use crate::node::Node;
use crate::{attachments, snapshot};

const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(2);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// The pause after a round of the presence check is this many times as long as the round.
const PAUSE_PER_ROUND: u32 = 50;

/// Settings of the scrub.
#[derive(Clone, Copy, Debug)]
pub struct ScrubOptions {
    /// Time between the starts of two passes. With `None`, only the presence of files is checked.
    pub interval: Option<Duration>,
    /// Maximum read rate.
    pub bytes_per_second: u64,
}

/// The files that a group needs.
struct GroupFiles {
    name: String,
    directory: PathBuf,
    snapshots: Vec<u64>,
    attachments: Vec<String>,
}

/// The files that one thread of a node needs.
struct FileInventory {
    groups: Vec<GroupFiles>,
    wals: Vec<Reader<OsFile>>,
    has_other_members: bool,
}

impl Node {
    fn file_inventory(&self) -> FileInventory {
        let mut groups = Vec::new();
        self.for_each_group(|hosted| {
            groups.push(GroupFiles {
                name: hosted.name.clone(),
                directory: hosted.snapshots.directory.clone(),
                snapshots: hosted.snapshots.indexes().collect(),
                attachments: hosted.required_files(),
            });
        });

        FileInventory {
            groups,
            wals: self.wal_readers(),
            has_other_members: self.member_nodes().len() > 1,
        }
    }
}

impl NodeHandle {
    /// Starts the threads that search for damaged files and repair them. The first pass of the
    /// scrub follows the start. The threads exit after the node has stopped.
    ///
    /// # Errors
    ///
    /// A thread cannot be started.
    pub fn start_scrub(&self, options: ScrubOptions) -> io::Result<()> {
        let node = self.clone();
        thread::Builder::new()
            .name("diwan-presence".to_owned())
            .spawn(move || node.run_presence_check())?;

        if let Some(interval) = options.interval {
            let node = self.clone();
            thread::Builder::new()
                .name("diwan-scrub".to_owned())
                .spawn(move || node.run_scrub(interval, options.bytes_per_second))?;
        }
        Ok(())
    }

    /// Runs `task` on the node's thread and waits for it. Returns `None` if the node has stopped.
    fn run_and_wait<T: Send + 'static>(&self, task: fn(&Node) -> T) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        self.run(move |node| drop(sender.send(task(node))));
        receiver.blocking_recv().ok()
    }

    /// Returns the files of all threads. The main write-ahead log comes first.
    fn file_inventory(&self) -> Option<FileInventory> {
        let mut inventory = self.run_and_wait(Node::file_inventory)?;
        for companion in &self.thread_handles()[1..] {
            let files = companion.run_and_wait(Node::file_inventory)?;
            inventory.groups.extend(files.groups);
            inventory.wals.extend(files.wals);
        }
        Some(inventory)
    }

    fn run_presence_check(&self) {
        let mut handled_wal_files = BTreeSet::new();
        while let Some(inventory) = self.file_inventory() {
            let started = Instant::now();
            self.check_identity();
            self.check_wal_files(&inventory);
            self.bypass_damaged_wal_files(&inventory, &mut handled_wal_files);
            for group in &inventory.groups {
                self.check_presence(group);
            }
            self.repeat_repairs();

            let pause = started.elapsed() * PAUSE_PER_ROUND;
            thread::sleep(pause.clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX));
        }
    }

    /// Writes the `node` file again if it differs from the identity in memory.
    fn check_identity(&self) {
        let Some(shared) = self.run_and_wait(|node| node.shared.clone()) else {
            return;
        };
        let path = shared.directory().path().join("node");
        let expected = shared.directory().identity_text();
        let stored = match fs::read(&path) {
            Err(error) if describe_damage(&error).is_none() => return,
            stored => stored.unwrap_or_default(),
        };

        let directory = shared.directory();
        if stored == expected.as_bytes() || directory.identity_text() != expected {
            return;
        }

        // Earlier releases wrote the same lines without the checksum.
        let is_damaged = stored.is_empty() || !expected.as_bytes().starts_with(&stored);
        match directory.write_identity() {
            Ok(()) if is_damaged => self.damage.mark_repaired(&path),
            Ok(()) => {}
            Err(error) => tracing::warn!(%error, "cannot rewrite the node's identity file"),
        }
    }

    fn check_wal_files(&self, inventory: &FileInventory) {
        for (reader, directory) in inventory.wals.iter().zip(self.wal_directories.iter()) {
            let exists = |file: &str| directory.join(file).try_exists().unwrap_or(true);
            let Err(error) = reader.verify_presence(exists) else {
                continue;
            };

            if inventory.has_other_members {
                // Writes to a deleted file succeed, but they must not count towards a majority.
                let reason = format!("write-ahead log {}: {error}", directory.display());
                self.run(move |node| node.fail(reason));
            } else if let Some(damage) = wal_damage(directory, &error) {
                // The open file is the only copy, and a backup can still read it.
                self.damage.report(&damage);
            }
        }
    }

    /// Moves the data of all groups out of the write-ahead log once for each damaged file, and
    /// dismisses the files that have left the log.
    fn bypass_damaged_wal_files(&self, inventory: &FileInventory, handled: &mut BTreeSet<PathBuf>) {
        for damage in self.damage() {
            if damage.kind != DamageKind::WriteAheadLog {
                continue;
            }

            let mut wals = inventory.wals.iter().zip(self.wal_directories.iter());
            let is_in_use = wals.any(|(reader, directory)| {
                reader
                    .segment_files()
                    .iter()
                    .any(|(_, file)| directory.join(file) == damage.file)
            });
            if !is_in_use {
                handled.remove(&damage.file);
                self.damage.mark_repaired(&damage.file);
            } else if handled.insert(damage.file) {
                for group in &inventory.groups {
                    drop(
                        self.spawn_on_group_thread(&group.name, |node, group_index| async move {
                            node.with_group(group_index, |hosted| {
                                let applied = hosted.group.raft().applied_index();
                                node.request_truncation(group_index, hosted, applied);
                            });
                        }),
                    );
                }
            }
        }
    }

    fn check_presence(&self, group: &GroupFiles) {
        for &index in &group.snapshots {
            if snapshot::has_missing_files(&snapshot::snapshot_path(&group.directory, index)) {
                self.inspect_snapshot(&group.name, index);
            }
        }

        for name in &group.attachments {
            let path = attachments::attachment_path(&group.directory, name);
            if !path.exists() && self.damage.get(&path).is_none() {
                self.inspect_attachment(&group.name, name);
            }
        }
    }

    fn repeat_repairs(&self) {
        for damage in self.damage() {
            if damage.kind == DamageKind::Attachment {
                let name = damage.file.file_name().unwrap_or_default();
                self.inspect_attachment(&damage.owner, &name.to_string_lossy());
            } else if damage.kind == DamageKind::TieredCopy && !damage.file.exists() {
                self.damage.mark_repaired(&damage.file);
            } else if damage.kind == DamageKind::Snapshot {
                drop(
                    self.spawn_on_group_thread(&damage.owner, |node, group_index| async move {
                        node.with_group(group_index, |hosted| {
                            node.replace_damaged_snapshots(group_index, hosted)
                        });
                    }),
                );
            }
        }
    }

    fn inspect_snapshot(&self, group: &str, index: u64) {
        let task = self.spawn_on_group_thread(group, move |node, group_index| {
            node.verify_snapshot(group_index, index)
        });
        let _ = task.blocking_recv();
    }

    /// Verifies and repairs an attachment, and waits for the outcome.
    pub(crate) fn inspect_attachment(&self, group: &str, name: &str) {
        let name = name.to_owned();
        let task = self.spawn_on_group_thread(group, |node, group_index| {
            node.repair_attachment(group_index, name)
        });
        let _ = task.blocking_recv();
    }

    fn run_scrub(&self, interval: Duration, bytes_per_second: u64) {
        let mut throttle = ScrubThrottle {
            damage: self.damage.clone(),
            pacer: BytePacer::new(bytes_per_second),
        };

        // Until the logs are replayed, the states do not list their newest files.
        thread::sleep(CHECK_INTERVAL_MIN);
        while let Some(inventory) = self.file_inventory() {
            let started = Instant::now();
            self.scrub_wals(&inventory, &mut throttle);
            for group in &inventory.groups {
                self.scrub_group(group, &mut throttle);
            }
            self.damage.count_pass();
            tracing::debug!(took = ?started.elapsed(), "scrub pass completed");

            while started.elapsed() < interval && !self.tasks.is_closed() {
                thread::sleep(
                    interval
                        .saturating_sub(started.elapsed())
                        .min(CHECK_INTERVAL_MAX),
                );
            }
        }
    }

    fn scrub_wals(&self, inventory: &FileInventory, throttle: &mut ScrubThrottle) {
        for (reader, directory) in inventory.wals.iter().zip(self.wal_directories.iter()) {
            for (sequence, file) in reader.segment_files() {
                let path = directory.join(file);
                match reader.verify_segment(sequence, |bytes| throttle.throttle_read(bytes)) {
                    // A file that was damaged may have been recycled since.
                    Ok(()) if path.exists() => self.damage.dismiss(&path),
                    Ok(()) => {}
                    Err(error) => {
                        if let Some(damage) = wal_damage(directory, &error) {
                            self.damage.report(&damage);
                        }
                    }
                }
            }
        }
    }

    fn scrub_group(&self, group: &GroupFiles, throttle: &mut ScrubThrottle) {
        for &index in &group.snapshots {
            let verified =
                snapshot::open_verified_state(&group.directory, index).and_then(|mut state| {
                    read_chunks(&mut state, |chunk| {
                        throttle.throttle_read(chunk.len() as u64)
                    })
                });
            if verified.is_err() {
                self.inspect_snapshot(&group.name, index);
            }
        }

        // The directory also has the files of entries that are not replayed yet.
        let stored = attachments::list_sizes(&group.directory).unwrap_or_default();
        for name in stored.keys().take_while(|_| !self.tasks.is_closed()) {
            let path = attachments::attachment_path(&group.directory, name);
            if scrub_file(&path, throttle).is_err() {
                self.inspect_attachment(&group.name, name);
            }
        }

        for path in attachments::tiered_copies(&group.directory) {
            if let Err(error) = scrub_file(&path, throttle)
                && let Some(problem) = describe_damage(&error)
                && path.exists()
            {
                self.damage.report(&Damage {
                    owner: group.name.clone(),
                    file: path,
                    kind: DamageKind::TieredCopy,
                    problem,
                });
            }
        }
    }
}

fn scrub_file(path: &Path, throttle: &mut ScrubThrottle) -> io::Result<()> {
    verify_attachment(path, |bytes| throttle.throttle_read(bytes))?;

    // Old files must not displace the page cache, and the next pass must read the disk.
    let _ = evict_cached_pages(&File::open(path)?);
    Ok(())
}

/// Limits the read rate of the scrub, and counts its bytes.
struct ScrubThrottle {
    damage: DamageList,
    pacer: BytePacer,
}

impl ScrubThrottle {
    fn throttle_read(&mut self, bytes: u64) {
        self.damage.count_scrubbed(bytes);
        thread::sleep(self.pacer.pause_after(bytes));
    }
}
