//! Child processes that end with their test.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output};

use rustix::process::{Pid, Signal, kill_process};

use crate::eventually;

/// Number of lines that a failing test prints from the end of each log.
const PRINTED_LINES_MAX: usize = 200;

/// A child process that is killed when dropped.
pub struct KillOnDrop(pub Child);

impl KillOnDrop {
    /// Kills the process with SIGKILL, unless it has exited, and waits for it.
    pub fn kill(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A child process with a log file. It is killed when dropped, and prints the end of its log if the
/// thread is panicking.
pub struct Process {
    child: KillOnDrop,
    log_path: PathBuf,
    /// Stays open, because a failing test may remove its directory before it drops the process.
    log_file: File,
    /// Length of the output of earlier processes in the same file.
    log_offset: u64,
}

impl Process {
    /// Starts `command`, and appends its standard error to the file at `log_path`.
    pub fn spawn(command: &mut Command, log_path: &Path) -> io::Result<Self> {
        let log_file = File::options()
            .create(true)
            .read(true)
            .append(true)
            .open(log_path)?;
        let log_offset = log_file.metadata()?.len();

        let child = command.stderr(log_file.try_clone()?).spawn()?;
        Ok(Self {
            child: KillOnDrop(child),
            log_path: log_path.to_owned(),
            log_file,
            log_offset,
        })
    }

    pub fn pid(&self) -> u32 {
        self.child.0.id()
    }

    /// Sends a signal. The process must not have been waited for.
    #[track_caller]
    pub fn signal(&self, signal: Signal) {
        send_signal(self.pid(), signal);
    }

    /// Kills the process with SIGKILL, unless it has exited, and waits for it.
    pub fn kill(&mut self) {
        self.child.kill();
    }

    /// Returns the exit status, or `None` while the process is running.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.0.try_wait().unwrap()
    }

    #[track_caller]
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        eventually("the process to exit", || self.exit_status())
    }

    pub fn log_path(&self) -> &Path {
        &self.log_path
    }

    /// Returns the output that was logged since this process started.
    pub fn log(&self) -> String {
        self.read_log_from(self.log_offset).unwrap()
    }

    /// Waits until [`Self::log`] contains `text` at least `count` times.
    #[track_caller]
    pub fn wait_for_log(&self, text: &str, count: usize) {
        eventually(
            &format!("{count} of {text:?} in {}", self.log_path.display()),
            || {
                let matches = self.log().matches(text).count();
                (matches >= count).then_some(()).ok_or(matches)
            },
        );
    }

    fn read_log_from(&self, offset: u64) -> io::Result<String> {
        let length = self.log_file.metadata()?.len().saturating_sub(offset);
        let mut bytes = vec![0; length as usize];

        self.log_file.read_exact_at(&mut bytes, offset)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Describes the state of the process and the end of its log. This must not panic.
    fn failure_report(&mut self) -> String {
        let state = match self.child.0.try_wait() {
            Ok(Some(status)) => status.to_string(),
            _ => "running".to_owned(),
        };

        let log = self
            .read_log_from(0)
            .unwrap_or_else(|error| error.to_string());
        let lines: Vec<&str> = log.lines().collect();
        let omitted = lines.len().saturating_sub(PRINTED_LINES_MAX);

        format!(
            "---- {} ({state}; {omitted} earlier lines omitted) ----\n{}",
            self.log_path.display(),
            lines[omitted..].join("\n")
        )
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.failure_report());
        }
    }
}

/// Sends a signal to a process that the test has started.
#[track_caller]
pub fn send_signal(pid: u32, signal: Signal) {
    let target = Pid::from_raw(pid.try_into().unwrap()).unwrap();
    if let Err(error) = kill_process(target, signal) {
        panic!("cannot send {signal:?} to process {pid}: {error}");
    }
}

/// Returns the exit code (-1 after a signal), standard output and standard error of a process.
pub fn decode_output(output: Output) -> (i32, String, String) {
    let stdout = String::from_utf8(output.stdout).unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    (output.status.code().unwrap_or(-1), stdout, stderr)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spawn_shell(script: &str, directory: &Path) -> Process {
        Process::spawn(
            Command::new("sh").args(["-c", script]),
            &directory.join("log"),
        )
        .unwrap()
    }

    #[test]
    fn a_failure_report_includes_earlier_runs_and_outlives_the_directory() {
        let directory = tempfile::tempdir().unwrap();
        spawn_shell("echo first >&2", directory.path()).wait_for_exit();
        let mut process = spawn_shell("echo second >&2; exit 3", directory.path());
        assert_eq!(process.wait_for_exit().code(), Some(3));

        drop(directory);

        assert_eq!(process.log(), "second\n");
        let report = process.failure_report();
        assert!(report.contains("exit status: 3"), "{report}");
        assert!(report.ends_with("first\nsecond"), "{report}");
    }

    #[test]
    fn a_paused_process_is_killed_when_dropped() {
        let directory = tempfile::tempdir().unwrap();
        let process = spawn_shell("echo started >&2; exec sleep 600", directory.path());
        let pid = Pid::from_child(&process.child.0);
        process.wait_for_log("started", 1);
        process.signal(Signal::STOP);

        drop(process);

        assert!(rustix::process::test_kill_process(pid).is_err());
    }
}
