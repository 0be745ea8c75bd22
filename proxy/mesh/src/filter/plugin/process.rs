use std::io::{BufRead as _, BufReader, Read};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{env, thread};

use tokio::sync::watch;

use super::child::Child;

/// Timeout for the plugin to print its handshake line (`hashicorp/go-plugin:client.go`,
/// StartTimeout).
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Initial and maximum backoff before a plugin that exited is restarted.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));
const LINE_BYTES_MAX: u64 = 4096;

/// A plugin process, started on first use and restarted after it exits.
pub(crate) struct Process {
    pub(crate) name: String,
    args: Vec<String>,
    log_base: String,
    state: Mutex<State>,
    /// Status of the process, including its listen address.
    address: watch::Sender<Status>,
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
    pub(super) life: u64,
}

struct State {
    child: Option<Child>,
    life: u64,
    pause: Duration,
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
            state: Mutex::new(State {
                child: None,
                life: 0,
                pause: PAUSE.0,
                not_before: None,
                is_disabled: false,
            }),
            address: watch::Sender::new(Status::Stopped),
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the plugin if necessary and waits for its listen address.
    pub(super) async fn address(self: &Arc<Self>) -> Result<Address, String> {
        if self.lock().is_disabled {
            return Err("the plugin is disabled".into());
        }
        self.start_if_needed();
        let mut status = self.address.subscribe();
        loop {
            match &*status.borrow_and_update() {
                Status::Running(address) => return Ok(address.clone()),
                Status::Failed(problem) => return Err(problem.clone()),
                Status::Stopped | Status::Starting => {}
            }
            if status.changed().await.is_err() {
                return Err("the plugin was shut down".into());
            }
        }
    }

    fn start_if_needed(self: &Arc<Self>) {
        let mut state = self.lock();
        if matches!(
            *self.address.borrow(),
            Status::Starting | Status::Running(_)
        ) {
            return;
        }
        if state
            .not_before
            .is_some_and(|moment| Instant::now() < moment)
        {
            return;
        }
        state.life += 1;
        state.not_before = Some(Instant::now() + state.pause);
        state.pause = (state.pause * 2).min(PAUSE.1);
        self.address.send_replace(Status::Starting);
        match self.spawn() {
            Err(problem) => {
                self.address.send_replace(Status::Failed(problem));
            }
            Ok(mut child) => {
                let output = child.take_stdout();
                state.child = Some(child);
                let (process, life) = (Arc::downgrade(self), state.life);
                thread::spawn(move || {
                    let Some(output) = output else { return };
                    let mut output = BufReader::new(output);
                    let first = read_line(&mut output);
                    // If the child prints nothing, the timeout thread below kills it, which ends
                    // the read above.
                    if let Some(process) = process.upgrade() {
                        process.on_first_line(life, first.as_deref());
                    }
                    while let Some(line) = read_line(&mut output) {
                        tracing::info!(target: "plugin", "{line}");
                    }
                    if let Some(process) = process.upgrade() {
                        process.on_end(life);
                    }
                });
                let (process, life) = (Arc::downgrade(self), state.life);
                thread::spawn(move || {
                    thread::sleep(START_TIMEOUT);
                    if let Some(process) = process.upgrade()
                        && *process.address.borrow() == Status::Starting
                        && process.lock().life == life
                    {
                        process.kill();
                    }
                });
            }
        }
    }

    fn spawn(&self) -> Result<Child, String> {
        // Like MOSN, prefer a plugin in the directory of the proxy's executable.
        let beside = env::current_exe()
            .ok()
            .and_then(|exe| Some(exe.parent()?.join(&self.name)));
        let program = beside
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
        Child::spawn(command).map_err(|error| format!("{}: {error}", program.display()))
    }

    /// Parses the handshake line `CORE-VERSION|PLUGIN-VERSION|tcp or unix|ADDRESS|grpc`, which may
    /// be followed by a certificate.
    fn on_first_line(&self, life: u64, line: Option<&str>) {
        let mut state = self.lock();
        if state.life != life {
            return;
        }
        let words: Vec<_> = line.unwrap_or_default().trim().split('|').collect();
        let status = match words.as_slice() {
            ["1", _, network @ ("tcp" | "unix"), address, "grpc", ..] => {
                state.pause = PAUSE.0;
                Status::Running(Address {
                    is_unix: *network == "unix",
                    address: (*address).to_owned(),
                    life,
                })
            }
            _ => {
                let line = line.unwrap_or("nothing");
                Status::Failed(format!("invalid plugin handshake line: {line}"))
            }
        };
        let failed = matches!(status, Status::Failed(_));
        self.address.send_replace(status);
        drop(state);
        if failed {
            self.kill();
        }
    }

    fn on_end(&self, life: u64) {
        let mut state = self.lock();
        if state.life != life {
            return;
        }
        let code = state.child.take().and_then(|mut child| child.finish());
        let code = code.map_or_else(|| "?".to_owned(), |code| code.to_string());
        tracing::warn!(plugin = %self.name, %code, "plugin exited; it will be restarted on the next request");
        if !matches!(*self.address.borrow(), Status::Failed(_)) {
            self.address
                .send_replace(Status::Failed(format!("the plugin exited: {code}")));
        }
    }

    /// Returns whether the plugin is enabled, and whether it is running.
    pub(crate) fn status(&self) -> (bool, bool) {
        let is_enabled = !self.lock().is_disabled;
        let runs = matches!(*self.address.borrow(), Status::Running(_));
        (is_enabled, is_enabled && runs)
    }

    /// Enables and starts the plugin, skipping any restart backoff.
    pub(crate) fn enable(self: &Arc<Self>) {
        {
            let mut state = self.lock();
            (state.is_disabled, state.not_before, state.pause) = (false, None, PAUSE.0);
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
