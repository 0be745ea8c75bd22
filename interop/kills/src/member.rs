//! A member of the Raft group: its process, its directories and its faults.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use diwan_kills::BoxError;
use diwan_kills::process::{Process, command_in_namespace};
use diwan_kills::rewind::{LossShare, Losses, undo_unsynced_changes};
use diwan_sim_cluster::Random;
use rustix::process::Signal;

/// Settings for starting a member.
pub struct LaunchSettings {
    /// Path of the `kv` binary.
    pub path: PathBuf,
    /// Path of the library built from `disk.c`, which is preloaded.
    pub disk: PathBuf,
    /// While this file exists, the preloaded library makes `fdatasync` a no-op.
    pub fake_sync_marker: PathBuf,
    /// Size of a log segment, in bytes.
    pub segment_bytes: u32,
    /// Addresses of all members, in the format of `--peers`.
    pub peers: String,
    /// URL of the external log store, if one is used.
    pub log: Option<String>,
}

/// A member of the Raft group.
pub struct Member {
    /// Address that the member listens on.
    pub address: SocketAddrV4,
    namespace: Option<PathBuf>,
    /// While this file exists, it contains the number of free bytes on the member's disk.
    free_space_file: PathBuf,
    root: PathBuf,
    journal_directory: PathBuf,
    process: Process,
}

impl Member {
    /// Creates a member whose files are in the directory `directory`, without starting it.
    pub fn new(
        directory: PathBuf,
        address: SocketAddrV4,
        namespace: Option<PathBuf>,
    ) -> io::Result<Member> {
        let member = Member {
            address,
            namespace,
            free_space_file: directory.join("full"),
            root: directory.join("data"),
            journal_directory: directory.join("journal"),
            process: Process::new(directory.join("log")),
        };
        fs::create_dir_all(&member.journal_directory)?;
        Ok(member)
    }

    /// Starts the member and waits until it is ready.
    ///
    /// # Errors
    ///
    /// Fails if the member exits or is not ready within 20 s.
    pub fn start(&mut self, program: &LaunchSettings) -> Result<(), BoxError> {
        // Empty the log, so that no line of an earlier run is taken for the start of this one.
        File::create(self.process.log_path())?;

        // Use `env`, so that the library is preloaded into the member but not into `nsenter`.
        let mut command = command_in_namespace(self.namespace.as_deref(), "env");
        let variable = |name: &str, value: &PathBuf| format!("{name}={}", value.display());
        // Timeouts and the snapshot interval are short, so that elections and snapshots are
        // frequent.
        command
            .arg(variable("LD_PRELOAD", &program.disk))
            .arg(variable("DISK_ROOT", &self.root))
            .arg(variable("DISK_JOURNAL", &self.journal_directory))
            .arg(variable("DISK_LIES", &program.fake_sync_marker))
            .arg(variable("DISK_FULL", &self.free_space_file))
            .arg("LOG_LEVEL=info")
            .arg(&program.path)
            .args(["--group", "kv", "--self", &self.address.to_string()])
            .args(["--peers", &program.peers, "--election-timeout-ms", "300"])
            .args([
                "--snapshot-interval-s",
                "2",
                "--snapshot-keep-entries",
                "100",
            ])
            .args([
                "--segment-bytes",
                &program.segment_bytes.to_string(),
                "--data",
            ])
            .arg(&self.root);
        if let Some(log) = &program.log {
            command.args(["--log", log, "--lease-ms", "500"]);
        }

        self.process.start(&mut command)?;
        let deadline = Instant::now() + Duration::from_secs(20);
        while Instant::now() < deadline {
            if let Some(status) = self.exit_status() {
                return Err(format!(
                    "the member on {} failed to start ({status}): {}",
                    self.address,
                    self.log_tail()
                )
                .into());
            }
            if fs::read_to_string(self.process.log_path())?.contains("READY") {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Err(format!(
            "the member on {} is not ready after 20 s: {}",
            self.address,
            self.log_tail()
        )
        .into())
    }

    /// Returns the member's exit status if it has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.process.exit_status()
    }

    /// Returns the last lines of the member's log.
    pub fn log_tail(&self) -> String {
        self.process.log_tail()
    }

    /// Limits the free space on the member's disk to `bytes`.
    pub fn limit_free_space(&self, bytes: u64) -> io::Result<()> {
        fs::write(&self.free_space_file, bytes.to_string())
    }

    /// Removes the limit on free space. Returns true if a write failed because of the limit.
    pub fn remove_space_limit(&self) -> io::Result<bool> {
        fs::remove_file(&self.free_space_file)?;
        Ok(fs::remove_file(self.free_space_file.with_extension("felt")).is_ok())
    }

    /// Pauses the member with SIGSTOP.
    pub fn pause(&self) {
        self.process.signal(Signal::STOP);
    }

    /// Resumes the member with SIGCONT.
    pub fn resume(&self) {
        self.process.signal(Signal::CONT);
    }

    /// Kills the member with SIGKILL.
    pub fn kill(&self) {
        self.process.signal(Signal::KILL);
    }

    /// Sends SIGTERM and waits for a clean exit.
    pub fn stop(&mut self) -> Result<(), BoxError> {
        self.process.signal(Signal::TERM);
        let deadline = Instant::now() + Duration::from_secs(10);
        while self.process.is_started() {
            match self.exit_status() {
                Some(status) if status.success() => break,
                Some(status) => {
                    return Err(format!(
                        "the member on {} exited with {status} after SIGTERM: {}",
                        self.address,
                        self.log_tail()
                    )
                    .into());
                }
                None => {}
            }

            if Instant::now() > deadline {
                return Err(format!(
                    "the member on {} did not stop within 10 s: {}",
                    self.address,
                    self.log_tail()
                )
                .into());
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }

    /// Waits for the member to exit, and then discards unsynced writes as a power failure would.
    pub fn discard_unsynced_writes(
        &mut self,
        loss: LossShare,
        random: &mut Random,
    ) -> Result<Losses, BoxError> {
        self.process.wait();
        undo_unsynced_changes(&self.root, &self.journal_directory, loss, random)
            .map_err(|error| format!("{}: {error}", self.root.display()).into())
    }
}
