//! `diwan server` nodes that can be killed and can lose their unsynced writes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use diwan_load::http::Connection;
use diwan_sim_cluster::Random;
use rustix::process::Signal;

use crate::BoxError;
use crate::process::Process;
use crate::rewind::{LossShare, Losses, undo_unsynced_changes};

/// Number of nodes in a cluster.
const NODES: u16 = 3;
/// The roles that a node runs by default.
const ROLES: [&str; 9] = [
    "registry", "tx", "saga", "config", "quota", "job", "mq", "observe", "metrics",
];

/// A simulated disk that journals unsynced writes, so that they can be undone.
#[derive(Clone, Debug)]
pub struct SimulatedDisk {
    /// Path of the library built from `disk.c`, which is preloaded.
    pub library: PathBuf,
    /// The node's data directory.
    pub data: PathBuf,
    /// Directory of the journal.
    pub journal_directory: PathBuf,
}

/// A `diwan server` process and its settings.
pub struct Node {
    /// Command-line arguments.
    pub arguments: Vec<String>,
    /// Address of the admin API.
    pub admin: String,
    /// The node's process.
    pub process: Process,
    /// The simulated disk, or `None` if a kill loses no writes.
    pub disk: Option<SimulatedDisk>,
}

/// Creates the files of a cluster whose nodes run only `role`.
///
/// Each node has ten ports, starting at `first_port`. The first two are the node port and the admin
/// port. `config` returns a node's configuration, given its first port. With `library`, the nodes
/// use simulated disks.
///
/// # Errors
///
/// Fails if the files cannot be written.
pub fn configure_cluster(
    role: &str,
    (root, first_port): (&Path, u16),
    library: Option<&Path>,
    config: impl Fn(u16) -> String,
) -> Result<Vec<Node>, BoxError> {
    let ports: Vec<u16> = (0..NODES).map(|node| first_port + 10 * node).collect();
    let peers: Vec<String> = ports.iter().copied().map(loopback_address).collect();
    let disabled_roles = ROLES.iter().filter(|other| **other != role);
    let disabled_roles: Vec<String> = disabled_roles.map(|role| format!("--no-{role}")).collect();

    let node = |port: u16| {
        let directory = root.join(port.to_string());
        let data = directory.join("data");
        let file = directory.join("config.toml");
        fs::create_dir_all(&data)
            .and_then(|()| fs::write(&file, config(port)))
            .map_err(|error| format!("{}: {error}", directory.display()))?;

        let node_arguments = [
            ("--node", loopback_address(port)),
            ("--admin", loopback_address(port + 1)),
            ("--peers", peers.join(",")),
            ("--data", data.to_string_lossy().into_owned()),
            ("--config", file.to_string_lossy().into_owned()),
        ];
        let node_arguments = node_arguments
            .into_iter()
            .flat_map(|(name, value)| [name.to_owned(), value]);

        Ok(Node {
            arguments: disabled_roles
                .iter()
                .cloned()
                .chain(node_arguments)
                .collect(),
            admin: loopback_address(port + 1),
            process: Process::new(directory.join("log")),
            disk: library.map(|library| SimulatedDisk {
                library: library.to_owned(),
                data,
                journal_directory: directory.join("journal"),
            }),
        })
    };

    ports.iter().copied().map(node).collect()
}

/// Returns the loopback address with this port.
pub fn loopback_address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

impl Node {
    /// Starts the node with its existing data.
    ///
    /// # Errors
    ///
    /// Fails if the process cannot be started.
    pub fn start(&mut self, program: &Path) -> Result<(), BoxError> {
        let describe_error = |error: std::io::Error| format!("{}: {error}", program.display());
        let mut command = Command::new(program);
        command.arg("server").args(&self.arguments);
        if let Some(disk) = &self.disk {
            fs::create_dir_all(&disk.journal_directory).map_err(describe_error)?;
            command
                .env("LD_PRELOAD", &disk.library)
                .env("DISK_ROOT", &disk.data)
                .env("DISK_JOURNAL", &disk.journal_directory);
        }
        Ok(self.process.start(&mut command).map_err(describe_error)?)
    }

    /// Returns true if the node is the leader of `group`.
    pub fn is_leader_of(&self, group: &str) -> bool {
        let connection = Connection::open(&self.admin);
        let group =
            connection.and_then(|mut admin| admin.send_json(&format!("GET /raft/{group}"), "", ""));
        group.is_ok_and(|group| group.contains("\"role\":\"leader\""))
    }

    /// Returns the value of one of the node's metrics without labels, or 0 if it is not available.
    pub fn metric(&self, name: &str) -> u64 {
        let metrics = Connection::open(&self.admin)
            .and_then(|mut source| source.send_json("GET /metrics", "", ""));
        let value = |line: &str| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok();
        metrics
            .ok()
            .and_then(|source| source.lines().find_map(value))
            .unwrap_or(0)
    }

    /// Kills the node with SIGKILL and waits for it to exit.
    pub fn kill(&mut self) {
        self.process.signal(Signal::KILL);
        self.process.wait();
    }

    /// Discards unsynced writes of the killed node, as a power failure would.
    ///
    /// # Errors
    ///
    /// Fails if the node's files cannot be read or written.
    pub fn discard_unsynced_writes(&self, random: &mut Random) -> Result<Losses, BoxError> {
        let Some(disk) = &self.disk else {
            return Ok(Losses::default());
        };
        let lost = undo_unsynced_changes(
            &disk.data,
            &disk.journal_directory,
            LossShare::random(random),
            random,
        );
        lost.map_err(|error| format!("{}: {error}", disk.data.display()).into())
    }
}
