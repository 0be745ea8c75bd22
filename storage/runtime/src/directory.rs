//! A node's data directory. It is locked by one process and records its node name and layout
//! version.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use diwan_core_directories::create_durably;
use rustix::fs::FlockOperation;

/// Version of the directory layout.
const LAYOUT_VERSION: &str = "1";
/// Line in the `node` file that marks the write-ahead log as created.
const LOG_CREATED_LINE: &str = "log begun";
/// Line that replaces `LOG_CREATED_LINE` while logs are being copied into the directory.
const COPYING_LINE: &str = "logs being copied";
/// Line that marks the second write-ahead log as created. That log is for groups that retain their
/// entries.
const ENTRIES_CREATED_LINE: &str = "entries begun";
/// Prefix of the line that names a cluster restored from a backup.
const CLUSTER_PREFIX: &str = "cluster ";
/// Prefix of the last line, which has the CRC-32C of the others. Earlier releases ignore it.
const CHECKSUM_PREFIX: &str = "checksum ";
/// Subdirectory of the write-ahead log for groups that retain their entries.
pub(crate) const ENTRIES_DIRECTORY: &str = "entries";

/// Reason why a data directory cannot be used. Its data was left unchanged.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// A file operation failed. The error's kind is `InvalidData` if the `node` file is corrupt.
    #[error("{path}: {error}")]
    Io {
        /// Path of the file or directory.
        path: PathBuf,
        /// Underlying I/O error.
        error: io::Error,
    },
    /// Another process has locked the directory.
    #[error("{0} is used by another process; each node needs its own data directory")]
    Locked(PathBuf),
    /// The directory has an unsupported layout version.
    #[error(
        "{path} has layout {found}, but this release uses layout {LAYOUT_VERSION}; run the release that wrote it"
    )]
    Version {
        /// Path of the data directory.
        path: PathBuf,
        /// Layout version found in the directory.
        found: String,
    },
    /// The directory belongs to another node.
    #[error(
        "{path} belongs to node {found}, not to {wanted}; never start a node with another \
         node's data. To rename a single-node cluster, use --rename"
    )]
    OtherNode {
        /// Path of the data directory.
        path: PathBuf,
        /// Node name stored in the directory.
        found: String,
        /// Name of the node that tried to open it.
        wanted: String,
    },
    /// The directory is not empty but has no `node` file.
    #[error(
        "{0} is not empty but has no `node` file: it is not a data directory, or it is incomplete. \
         If a member has lost that file, remove the member, move the directory away and add it again"
    )]
    Foreign(PathBuf),
    /// The write-ahead log is missing, so this node's votes and acknowledged writes are lost.
    #[error(
        "{0} belongs to this node, but its write-ahead log is missing, so acknowledged writes \
         may be lost; move the directory away, remove this member from its groups and add it \
         again as a new member"
    )]
    LogGone(PathBuf),
    /// The node cannot be renamed because a log has other members.
    #[error(
        "{path} belongs to node {node}, which shares {log} with {others}: only the sole \
         member of a cluster can be renamed; remove the other members first, or remove this \
         node and rejoin with an empty directory"
    )]
    NotAlone {
        /// Path of the data directory.
        path: PathBuf,
        /// Node name stored in the directory.
        node: String,
        /// Name of a log that has other members.
        log: String,
        /// The other members.
        others: String,
    },
    /// The directory has no `node` file.
    #[error("{0} is not a data directory: it has no `node` file")]
    NoNode(PathBuf),
    /// The destination of a copy already contains logs.
    #[error(
        "{0} has logs already; copy to an empty directory, or to the directory of a node that \
         uses an external log store"
    )]
    HasLogs(PathBuf),
    /// A copy into the directory did not finish.
    #[error("{0} contains an incomplete copy of the logs; copy them again")]
    HalfCopied(PathBuf),
}

/// Initialization state of the write-ahead log in a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LogStage {
    /// The log may not have been created yet.
    New,
    /// The log's files have been created.
    Created,
    /// Logs are being copied into the directory.
    Copying,
}

/// Entry that a new file system contains. A directory with only this entry is considered empty.
pub const OF_FILE_SYSTEM: &str = "lost+found";

/// Returns the name of the node that owns the data directory at `path`, if any.
pub fn node_of(path: &Path) -> Option<String> {
    DataDirectory::node_of(path).ok()
}

/// Returns whether the directory at `path` contains an unfinished copy of logs.
pub fn is_half_copied(path: &Path) -> bool {
    let text = fs::read_to_string(path.join("node")).unwrap_or_default();
    text.lines().nth(2) == Some(COPYING_LINE)
}

/// Returns a function that attributes an I/O error to `path`.
fn io_error_at(path: &Path) -> impl FnOnce(std::io::Error) -> DirectoryError + use<> {
    let path = path.to_owned();
    move |error| DirectoryError::Io { path, error }
}

/// Returns whether the directory is empty, except for what an interrupted first start leaves
/// behind.
fn is_unused_directory(path: &Path) -> Result<bool, DirectoryError> {
    let entries = fs::read_dir(path).map_err(io_error_at(path))?;
    Ok(entries.flatten().all(|entry| {
        let name = entry.file_name();
        let is_leftover = name == "lock"
            || name == "node.tmp"
            || (name == "wal" && is_empty_directory(&path.join("wal")));
        is_leftover || name == OF_FILE_SYSTEM
    }))
}

/// Locks the directory against other processes, for as long as the returned file is open.
fn acquire_lock(path: &Path) -> Result<File, DirectoryError> {
    let lock_path = path.join("lock");
    let lock = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&lock_path)
        .map_err(io_error_at(&lock_path))?;
    rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive).map_err(
        |error| match error {
            rustix::io::Errno::WOULDBLOCK => DirectoryError::Locked(path.to_owned()),
            other => DirectoryError::Io {
                path: lock_path.clone(),
                error: other.into(),
            },
        },
    )?;
    Ok(lock)
}

/// A data directory locked by this process.
#[derive(Debug)]
pub(crate) struct DataDirectory {
    path: PathBuf,
    node: String,
    stage: LogStage,
    has_entries_log: bool,
    /// Name of a cluster restored from a backup. It distinguishes the members from those of the old
    /// cluster.
    cluster: Option<String>,
    /// The lock lasts as long as the file is open.
    _lock: File,
}

impl DataDirectory {
    /// Returns the name of the node that owns the directory at `path`.
    pub(crate) fn node_of(path: &Path) -> Result<String, DirectoryError> {
        let text = read_identity(&path.join("node")).map_err(|error| match error {
            DirectoryError::Io { .. } => DirectoryError::NoNode(path.to_owned()),
            corrupt => corrupt,
        })?;
        Ok(text.lines().nth(1).unwrap_or_default().to_owned())
    }

    /// Locks the directory at `path` for `node`, creating it if necessary.
    pub(crate) fn lock(path: &Path, node: &str) -> Result<Self, DirectoryError> {
        let directory = Self::lock_allowing_incomplete_copy(path, node)?;
        match directory.stage {
            LogStage::Copying => Err(DirectoryError::HalfCopied(path.to_owned())),
            LogStage::New | LogStage::Created => Ok(directory),
        }
    }

    /// Locks the directory like `lock`, but also accepts an unfinished copy.
    pub(crate) fn lock_allowing_incomplete_copy(
        path: &Path,
        node: &str,
    ) -> Result<Self, DirectoryError> {
        if !path.is_dir() {
            create_durably(path).map_err(io_error_at(path))?;
            // Restrict access, because logs contain secrets.
            fs::set_permissions(path, Permissions::from_mode(0o700)).map_err(io_error_at(path))?;
        }

        let has_identity = path.join("node").exists();
        let is_unused = is_unused_directory(path)?;
        if !has_identity && !is_unused {
            return Err(DirectoryError::Foreign(path.to_owned()));
        }

        let lock = acquire_lock(path)?;

        if has_identity {
            Self::open_existing(path, node, lock)
        } else {
            Self::initialize(path, node, lock)
        }
    }

    /// Reads the directory's identity file. Checks that the directory has this release's layout,
    /// belongs to `node`, and still has its write-ahead log.
    fn open_existing(path: &Path, node: &str, lock: File) -> Result<Self, DirectoryError> {
        let text = read_identity(&path.join("node"))?;
        let mut lines = text.lines();
        let version = lines.next().unwrap_or_default();
        let owner = lines.next().unwrap_or_default();

        if version != format!("diwan {LAYOUT_VERSION}") {
            return Err(DirectoryError::Version {
                path: path.to_owned(),
                found: version.to_owned(),
            });
        }
        if owner != node {
            return Err(DirectoryError::OtherNode {
                path: path.to_owned(),
                found: owner.to_owned(),
                wanted: node.to_owned(),
            });
        }

        // The third line is the stage of the log. The optional lines follow in any order.
        let stage = match lines.next() {
            Some(LOG_CREATED_LINE) => LogStage::Created,
            Some(COPYING_LINE) => LogStage::Copying,
            _ => LogStage::New,
        };
        let rest: Vec<&str> = lines.collect();
        let has_entries_log = rest.contains(&ENTRIES_CREATED_LINE);
        let cluster = rest
            .iter()
            .find_map(|line| line.strip_prefix(CLUSTER_PREFIX));

        let log_path = path.join("wal");
        // An empty log directory is an error only if the log was created. During a copy, the
        // directory may be missing.
        let is_log_missing =
            !log_path.exists() || stage == LogStage::Created && is_empty_directory(&log_path);
        if is_log_missing && stage != LogStage::Copying {
            return Err(DirectoryError::LogGone(path.to_owned()));
        }

        Ok(Self {
            path: path.to_owned(),
            node: node.to_owned(),
            stage,
            has_entries_log,
            cluster: cluster.map(str::to_owned),
            _lock: lock,
        })
    }

    /// Creates the log's directory and the identity file in an unused directory.
    fn initialize(path: &Path, node: &str, lock: File) -> Result<Self, DirectoryError> {
        let log_path = path.join("wal");
        create_durably(&log_path).map_err(io_error_at(&log_path))?;
        let directory = Self {
            path: path.to_owned(),
            node: node.to_owned(),
            stage: LogStage::New,
            has_entries_log: false,
            cluster: None,
            _lock: lock,
        };
        directory.write_identity()?;
        Ok(directory)
    }

    /// Records that the log's files exist. From now on, their absence is treated as data loss.
    pub(crate) fn mark_log_created(&mut self) -> Result<(), DirectoryError> {
        self.set_stage(LogStage::Created)
    }

    /// Returns the directory of the log for groups that retain their entries, creating it if
    /// necessary.
    pub(crate) fn entries_directory(&self) -> Result<PathBuf, DirectoryError> {
        let path = self.path.join(ENTRIES_DIRECTORY);
        crate::relocate::check_mounted(&path).map_err(io_error_at(&self.path))?;
        if self.has_entries_log && (!path.exists() || is_empty_directory(&path)) {
            return Err(DirectoryError::LogGone(self.path.clone()));
        }
        let created = create_durably(&path);
        created.map_err(|error| DirectoryError::Io {
            path: path.clone(),
            error,
        })?;
        Ok(path)
    }

    /// Records that the log for retained entries has been created.
    pub(crate) fn mark_entries_created(&mut self) -> Result<(), DirectoryError> {
        if !std::mem::replace(&mut self.has_entries_log, true) {
            self.write_identity()?;
        }
        Ok(())
    }

    /// Records that the log for retained entries was copied. [`DataDirectory::mark_log_created`]
    /// persists this.
    pub(crate) fn mark_entries_copied(&mut self) {
        self.has_entries_log = true;
    }

    pub(crate) fn has_entries_log(&self) -> bool {
        self.has_entries_log
    }

    pub(crate) fn cluster(&self) -> Option<&str> {
        self.cluster.as_deref()
    }

    /// Records that the node belongs to the named cluster, which was restored from a backup.
    pub(crate) fn set_cluster(&mut self, cluster: &str) -> Result<(), DirectoryError> {
        self.cluster = Some(cluster.to_owned());
        self.write_identity()
    }

    /// Changes the node name stored in the directory.
    pub(crate) fn rename(&mut self, node: &str) -> Result<(), DirectoryError> {
        node.clone_into(&mut self.node);
        self.write_identity()
    }

    /// Marks the directory as an unfinished copy until `mark_log_created` is called.
    pub(crate) fn mark_copy_started(&mut self) -> Result<(), DirectoryError> {
        self.set_stage(LogStage::Copying)
    }

    pub(crate) fn is_half_copied(&self) -> bool {
        self.stage == LogStage::Copying
    }

    fn set_stage(&mut self, stage: LogStage) -> Result<(), DirectoryError> {
        if self.stage != stage {
            self.stage = stage;
            self.write_identity()?;
        }
        Ok(())
    }

    /// Returns the content of the `node` file.
    pub(crate) fn identity_text(&self) -> String {
        let mut lines = vec![format!("diwan {LAYOUT_VERSION}"), self.node.clone()];

        match self.stage {
            LogStage::New => {}
            LogStage::Created => lines.push(LOG_CREATED_LINE.to_owned()),
            LogStage::Copying => lines.push(COPYING_LINE.to_owned()),
        }
        if self.has_entries_log {
            lines.push(ENTRIES_CREATED_LINE.to_owned());
        }
        if let Some(cluster) = &self.cluster {
            lines.push(format!("{CLUSTER_PREFIX}{cluster}"));
        }

        with_checksum(&(lines.join("\n") + "\n"))
    }

    /// Returns the directories of the main write-ahead log and of the one for retained entries.
    pub(crate) fn wal_directories(&self) -> [PathBuf; 2] {
        ["wal", ENTRIES_DIRECTORY].map(|name| self.path.join(name))
    }

    pub(crate) fn write_identity(&self) -> Result<(), DirectoryError> {
        let path = self.path.join("node");
        let temporary = self.path.join("node.tmp");
        let write = || {
            let mut file = File::create(&temporary)?;
            file.write_all(self.identity_text().as_bytes())?;
            diwan_core_directories::replace_durably(&file, &temporary, &path)
        };

        write().map_err(|error| DirectoryError::Io {
            path: path.clone(),
            error,
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn node(&self) -> &str {
        &self.node
    }
}

fn with_checksum(lines: &str) -> String {
    format!(
        "{lines}{CHECKSUM_PREFIX}{:08x}\n",
        crc32c::crc32c(lines.as_bytes())
    )
}

/// Reads a `node` file, and verifies its checksum if it has one.
fn read_identity(path: &Path) -> Result<String, DirectoryError> {
    let bytes = fs::read(path).map_err(|error| DirectoryError::Io {
        path: path.to_owned(),
        error,
    })?;

    let is_intact = |text: &String| match text.rsplit_once(CHECKSUM_PREFIX) {
        Some((lines, _)) => with_checksum(lines) == *text,
        None => !text.is_empty(),
    };
    let text = String::from_utf8(bytes).ok().filter(is_intact);
    let message = "the file is corrupt. Remove the node with `diwan cluster remove`, move its data \
                   directory away, start it with --join, and add it with `diwan cluster add`. If it \
                   is the only member, correct the file and delete its checksum line";
    text.ok_or_else(|| DirectoryError::Io {
        path: path.to_owned(),
        error: io::Error::new(io::ErrorKind::InvalidData, message),
    })
}

fn is_empty_directory(directory: &Path) -> bool {
    fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_that_lost_its_log_is_rejected() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("data");
        drop(DataDirectory::lock(&path, "a:1").unwrap());

        // The first start was interrupted before the log had any files.
        let mut directory = DataDirectory::lock(&path, "a:1").unwrap();
        fs::write(path.join("wal/1"), "").unwrap();
        directory.mark_log_created().unwrap();
        drop(directory);
        drop(DataDirectory::lock(&path, "a:1").unwrap());

        for damage in [
            |file: &Path| fs::remove_file(file),
            |file: &Path| fs::remove_dir(file.parent().unwrap()),
        ] {
            let _ = damage(&path.join("wal/1"));
            assert!(matches!(
                DataDirectory::lock(&path, "a:1"),
                Err(DirectoryError::LogGone(_))
            ));
        }
    }

    #[test]
    fn directory_rejects_another_process_node_or_layout_version() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("data");
        let locked = DataDirectory::lock(&path, "a:1").unwrap();
        assert!(matches!(
            DataDirectory::lock(&path, "a:1"),
            Err(DirectoryError::Locked(_))
        ));

        drop(locked);
        assert!(matches!(
            DataDirectory::lock(&path, "a:2"),
            Err(DirectoryError::OtherNode { .. })
        ));
        drop(DataDirectory::lock(&path, "a:1").unwrap());

        fs::write(path.join("node"), "diwan 9\na:1\n").unwrap();
        assert!(matches!(
            DataDirectory::lock(&path, "a:1"),
            Err(DirectoryError::Version { .. })
        ));

        fs::remove_file(path.join("node")).unwrap();
        fs::write(path.join("precious"), "").unwrap();
        assert!(matches!(
            DataDirectory::lock(&path, "a:1"),
            Err(DirectoryError::Foreign(_))
        ));
    }
}
