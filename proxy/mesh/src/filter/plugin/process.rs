use std::io::{BufRead as _, BufReader, Read};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, thread};

use diwan_core_timer::Backoff;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::child::Child;

/// Timeout for the plugin to print its handshake line (`hashicorp/go-plugin:client.go`,
/// StartTimeout).
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Initial and maximum backoff before a plugin that exited is restarted.
const RESTART_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
const LINE_BYTES_MAX: u64 = 4096;

/// The reason why a plugin's process cannot be called.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnavailableError {
    #[error("the plugin is disabled")]
    Disabled,
    #[error("{0}")]
    Failed(String),
    #[error("the plugin was shut down")]
    ShutDown,
}

/// A plugin's executable cannot be started.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", program.display())]
struct SpawnError {
    program: PathBuf,
    source: std::io::Error,
}

/// A plugin process, started on first use and restarted after it exits.
pub(crate) struct Process {
    pub(crate) name: String,
    args: Vec<String>,
    log_base: String,
    state: Mutex<ProcessState>,
    /// Status of the process, including its listen address.
    status_sender: watch::Sender<Status>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Status {
    Stopped,
    Starting,
    /// The process is listening. The address changes with each restart.
    Running(Address),
    Failed(String),
}

/// The TCP or Unix socket address of one incarnation of a plugin.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Address {
    pub(super) is_unix: bool,
    pub(super) address: String,
    pub(super) incarnation: u64,
}

struct ProcessState {
    child: Option<Child>,
    incarnation: u64,
    backoff: Backoff,
    not_before: Option<Instant>,
    /// Whether the plugin has been disabled through the admin API.
    is_disabled: bool,
}

impl Process {
    pub(super) fn new(name: String, args: Vec<String>, log_base: &str) -> Arc<Self> {
        Arc::new(Self {
            name,
            args,
            log_base: log_base.to_owned(),
            state: Mutex::new(ProcessState {
                child: None,
                incarnation: 0,
                backoff: RESTART_BACKOFF,
                not_before: None,
                is_disabled: false,
            }),
            status_sender: watch::Sender::new(Status::Stopped),
        })
    }

    fn lock(&self) -> MutexGuard<'_, ProcessState> {
        self.state.lock()
    }

    /// Starts the plugin if necessary and waits for its listen address.
    pub(super) async fn wait_for_address(self: &Arc<Self>) -> Result<Address, UnavailableError> {
        if self.lock().is_disabled {
            return Err(UnavailableError::Disabled);
        }

        self.start_if_needed();
        let mut status = self.status_sender.subscribe();
        loop {
            match &*status.borrow_and_update() {
                Status::Running(address) => return Ok(address.clone()),
                Status::Failed(error) => return Err(UnavailableError::Failed(error.clone())),
                Status::Stopped | Status::Starting => {}
            }
            if status.changed().await.is_err() {
                return Err(UnavailableError::ShutDown);
            }
        }
    }

    /// Starts the plugin's process, unless it is already running or its restart backoff has not
    /// expired. The outcome is published through `status_sender`.
    fn start_if_needed(self: &Arc<Self>) {
        let mut state = self.lock();
        if matches!(
            *self.status_sender.borrow(),
            Status::Starting | Status::Running(_)
        ) {
            return;
        }
        if state
            .not_before
            .is_some_and(|earliest_start| Instant::now() < earliest_start)
        {
            return;
        }

        state.incarnation += 1;
        state.not_before = Some(Instant::now() + state.backoff.next_delay());
        self.status_sender.send_replace(Status::Starting);

        match self.spawn() {
            Err(error) => {
                self.status_sender
                    .send_replace(Status::Failed(error.to_string()));
            }
            Ok(mut child) => {
                let output = child.take_stdout();
                state.child = Some(child);

                self.spawn_output_reader(state.incarnation, output);
                self.spawn_start_timer(state.incarnation);
            }
        }
    }

    /// Starts a thread that handles the child's handshake line, logs its further output, and
    /// reports its exit when the output ends.
    fn spawn_output_reader(
        self: &Arc<Self>,
        incarnation: u64,
        output: Option<impl Read + Send + 'static>,
    ) {
        let process = Arc::downgrade(self);
        thread::spawn(move || {
            let Some(output) = output else { return };
            let mut output = BufReader::new(output);
            // If the child prints nothing, the start timer kills it, which ends this read.
            let first_line = read_line(&mut output);
            if let Some(process) = process.upgrade() {
                process.handle_handshake_line(incarnation, first_line.as_deref());
            }

            while let Some(line) = read_line(&mut output) {
                tracing::info!(target: "plugin", "{line}");
            }
            if let Some(process) = process.upgrade() {
                process.handle_exit(incarnation);
            }
        });
    }

    /// Starts a thread that kills the child if it has not completed its handshake in time.
    fn spawn_start_timer(self: &Arc<Self>, incarnation: u64) {
        let process = Arc::downgrade(self);
        thread::spawn(move || {
            thread::sleep(START_TIMEOUT);
            if let Some(process) = process.upgrade()
                && *process.status_sender.borrow() == Status::Starting
                && process.lock().incarnation == incarnation
            {
                process.kill();
            }
        });
    }

    fn spawn(&self) -> Result<Child, SpawnError> {
        // Like MOSN, prefer a plugin in the directory of the proxy's executable.
        let sibling_path = env::current_exe()
            .ok()
            .and_then(|exe| Some(exe.parent()?.join(&self.name)));
        let program = sibling_path
            .filter(|path| path.is_file())
            .unwrap_or_else(|| PathBuf::from(&self.name));
        let cores = thread::available_parallelism().map_or(1, usize::from);

        let mut command = Command::new(&program);
        command
            .args(&self.args)
            .env("MOSN_PLUGIN", "ON")
            .env("MOSN_PROCS", cores.to_string())
            .env("MOSN_LOGBASE", &self.log_base)
            .env("PLUGIN_MIN_PORT", "10000")
            .env("PLUGIN_MAX_PORT", "25000")
            .env("PLUGIN_PROTOCOL_VERSIONS", "1")
            .stdin(Stdio::null())
            .stdout(Stdio::piped());
        Child::spawn(command).map_err(|source| SpawnError { program, source })
    }

    /// Parses the handshake line `CORE-VERSION|PLUGIN-VERSION|tcp or unix|ADDRESS|grpc`, which may
    /// be followed by a certificate.
    fn handle_handshake_line(&self, incarnation: u64, line: Option<&str>) {
        let mut state = self.lock();
        if state.incarnation != incarnation {
            return;
        }

        let fields: Vec<_> = line.unwrap_or_default().trim().split('|').collect();
        let status = match fields.as_slice() {
            ["1", _, network @ ("tcp" | "unix"), address, "grpc", ..] => {
                state.backoff.reset();
                Status::Running(Address {
                    is_unix: *network == "unix",
                    address: (*address).to_owned(),
                    incarnation,
                })
            }
            _ => {
                let line = line.unwrap_or("nothing");
                Status::Failed(format!("invalid plugin handshake line: {line}"))
            }
        };

        let failed = matches!(status, Status::Failed(_));
        self.status_sender.send_replace(status);
        drop(state);
        if failed {
            self.kill();
        }
    }

    fn handle_exit(&self, incarnation: u64) {
        let mut state = self.lock();
        if state.incarnation != incarnation {
            return;
        }
        let code = state
            .child
            .take()
            .and_then(|mut child| child.wait_for_exit());
        let code = code.map_or_else(|| "?".to_owned(), |code| code.to_string());
        tracing::warn!(plugin = %self.name, %code, "plugin exited; it will be restarted on the next request");
        if !matches!(*self.status_sender.borrow(), Status::Failed(_)) {
            self.status_sender
                .send_replace(Status::Failed(format!("the plugin exited: {code}")));
        }
    }

    /// Returns whether the plugin is enabled, and whether it is running.
    pub(crate) fn status(&self) -> (bool, bool) {
        let is_enabled = !self.lock().is_disabled;
        let is_running = matches!(*self.status_sender.borrow(), Status::Running(_));
        (is_enabled, is_enabled && is_running)
    }

    /// Enables and starts the plugin, skipping any restart backoff.
    pub(crate) fn enable(self: &Arc<Self>) {
        {
            let mut state = self.lock();
            state.is_disabled = false;
            state.not_before = None;
            state.backoff.reset();
        }
        self.start_if_needed();
    }

    /// Kills the plugin and prevents calls to it until it is enabled.
    pub(crate) fn disable(&self) {
        self.lock().is_disabled = true;
        self.kill();
    }

    pub(crate) fn kill(&self) {
        if let Some(child) = &mut self.lock().child {
            child.kill();
        }
    }
}

/// Reads a line, up to a maximum length.
fn read_line(output: &mut BufReader<impl Read>) -> Option<String> {
    let mut line = Vec::new();
    let count = output
        .take(LINE_BYTES_MAX)
        .read_until(b'\n', &mut line)
        .ok()?;
    (count > 0).then(|| String::from_utf8_lossy(&line).trim_end().to_owned())
}
