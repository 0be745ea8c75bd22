//! A node's process: starting it, sending it signals and reading its log.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use rustix::process::{Pid, Signal, kill_process};

/// A child process that may be running. It is killed on drop.
pub struct Process {
    log: PathBuf,
    child: Option<diwan_testkit::Process>,
}

impl Process {
    /// Creates a process that is not started yet and will log to `log`.
    pub fn new(log: PathBuf) -> Process {
        Process { log, child: None }
    }

    /// Starts the process and appends all its output to the log.
    ///
    /// # Errors
    ///
    /// Fails if the process cannot be spawned.
    pub fn start(&mut self, command: &mut Command) -> io::Result<()> {
        let output = File::options().create(true).append(true).open(&self.log)?;
        command.stdout(output);

        self.child = Some(diwan_testkit::Process::spawn(command, &self.log)?);
        Ok(())
    }

    /// Returns the path of the log.
    pub fn log_path(&self) -> &Path {
        &self.log
    }

    /// Returns true if the process was started and `wait` has not been called since.
    pub fn is_started(&self) -> bool {
        self.child.is_some()
    }

    /// Returns the exit status if the process has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.as_mut()?.exit_status()
    }

    /// Returns the last eight lines of the log.
    pub fn log_tail(&self) -> String {
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(8)..].join("\n    ")
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) {
        let child = self.child.as_ref();
        if let Some(pid) = child.and_then(|child| Pid::from_raw(child.pid() as i32)) {
            // The process may already have exited. Callers detect that with `exit_status`.
            let _ = kill_process(pid, signal);
        }
    }

    /// Waits for the process to exit.
    pub fn wait(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.wait_for_exit();
        }
    }
}

/// Returns a command that runs `program`, inside `namespace` if one is given.
pub fn command_in_namespace(namespace: Option<&Path>, program: impl AsRef<Path>) -> Command {
    let program = program.as_ref();
    match namespace {
        Some(namespace) => {
            let mut command = Command::new("nsenter");
            command
                .arg(format!("--net={}", namespace.display()))
                .arg(program);
            command
        }
        None => Command::new(program),
    }
}
