use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{self, ChildStdout, Command, ExitStatus, Stdio};

/// A child process that does not outlive the proxy, even if the proxy is killed.
///
/// The child runs in the process group of a watchdog, a shell that reads from a pipe of the proxy.
/// When the pipe closes, the watchdog kills its whole group, which includes the child's own children.
pub(super) struct Child {
    process: process::Child,
    /// The watchdog, or `None` on a system without a shell.
    watchdog: Option<process::Child>,
}

impl Child {
    pub(super) fn spawn(mut command: Command) -> io::Result<Self> {
        let mut watchdog = Command::new("/bin/sh");
        watchdog
            .args(["-c", "trap '' HUP INT TERM; read line; kill -9 0"])
            .process_group(0);
        let mut watchdog = watchdog
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();

        match &watchdog {
            Ok(watchdog) => _ = command.process_group(watchdog.id() as i32),
            Err(error) => {
                tracing::warn!(%error, "cannot run /bin/sh, so a plugin stays if the proxy is killed")
            }
        }

        match command.spawn() {
            Ok(process) => Ok(Self {
                process,
                watchdog: watchdog.ok(),
            }),
            Err(error) => {
                // `wait` closes the pipe first.
                let _ = watchdog.as_mut().map(process::Child::wait);
                Err(error)
            }
        }
    }

    pub(super) fn take_stdout(&mut self) -> Option<ChildStdout> {
        self.process.stdout.take()
    }

    pub(super) fn kill(&mut self) {
        // An error means that the process has already exited.
        let _ = self.process.kill();
        let _ = self.watchdog.as_mut().map(process::Child::wait);
    }

    /// Waits for the child to exit.
    pub(super) fn wait_for_exit(&mut self) -> Option<ExitStatus> {
        self.process.wait().ok()
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.kill();
        self.wait_for_exit();
    }
}
