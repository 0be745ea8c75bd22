//! A thread that accesses the destination. Backups, uploads and verifications each have one.
//!
//! A system call on a network file system can block forever, and cannot be interrupted. The worker
//! therefore reports a task without progress as failed, and starts no other until it has returned.

use std::io;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::name::BackupName;

/// Time without progress after which the destination counts as hung. It is longer than the time
/// that the client of an object store needs to report a failure.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// The state of an attempt. Nodes send it to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    Running,
    /// This backup is in the destination and is verified. An earlier attempt may have written it.
    Completed(BackupName),
    Failed(String),
}

/// The link between a task and its worker. It is cheap to clone.
#[derive(Clone)]
pub(super) struct Progress(Arc<Mutex<ProgressState>>);

struct ProgressState {
    advanced_at: Instant,
    outcome: Outcome,
    /// The channels that receive a message when the task gets its outcome.
    waiters: Vec<mpsc::Sender<()>>,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(ProgressState {
            advanced_at: Instant::now(),
            outcome: Outcome::Running,
            waiters: Vec::new(),
        })))
    }

    /// Notes that the task is not blocked by the destination. Fails if the task must stop.
    pub(super) fn advance(&self) -> io::Result<()> {
        self.0.lock().advanced_at = Instant::now();
        self.check_not_failed()
    }

    pub(super) fn check_not_failed(&self) -> io::Result<()> {
        match self.outcome() {
            Outcome::Failed(reason) => Err(io::Error::other(reason)),
            Outcome::Running | Outcome::Completed(_) => Ok(()),
        }
    }

    /// Sets the outcome, unless the task already has one.
    pub(super) fn finish(&self, outcome: Outcome) {
        let mut state = self.0.lock();
        if state.outcome == Outcome::Running {
            state.outcome = outcome;
        }

        for waiter in state.waiters.drain(..) {
            let _ = waiter.send(());
        }
    }

    /// Sends a message to `waiter` when [`finish`](Self::finish) is called next.
    pub(super) fn wake_on_finish(&self, waiter: mpsc::Sender<()>) {
        self.0.lock().waiters.push(waiter);
    }

    pub(super) fn outcome(&self) -> Outcome {
        self.0.lock().outcome.clone()
    }
}

/// A writer that reports each write as progress, and fails if its task must stop.
pub(super) struct ProgressWriter<'a> {
    pub(super) out: &'a mut dyn io::Write,
    pub(super) progress: &'a Progress,
}

impl io::Write for ProgressWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.progress.advance()?;
        self.out.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// A reader that reports each read as progress, and fails if its task must stop.
pub(super) struct ProgressReader<'a, R> {
    pub(super) input: R,
    pub(super) progress: &'a Progress,
}

impl<R: io::Read> io::Read for ProgressReader<'_, R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(out)?;
        self.progress.advance()?;
        Ok(count)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WorkerStatus {
    Idle,
    Busy,
    Stalled,
}

#[derive(Default)]
pub(super) struct Worker {
    task: Option<(JoinHandle<()>, Progress)>,
}

impl Worker {
    /// Fails the current task if it has crashed, or has not advanced for `stall_timeout`.
    pub(super) fn supervise(&mut self, stall_timeout: Duration) -> WorkerStatus {
        if let Some((_, progress)) = self.task.take_if(|(thread, _)| thread.is_finished()) {
            progress.finish(Outcome::Failed(
                "the backup's thread has crashed".to_owned(),
            ));
        }

        let Some((_, progress)) = &self.task else {
            return WorkerStatus::Idle;
        };
        if progress.0.lock().advanced_at.elapsed() < stall_timeout {
            return WorkerStatus::Busy;
        }

        progress.finish(Outcome::Failed(format!(
            "backup.destination has not responded for {} s",
            stall_timeout.as_secs()
        )));
        WorkerStatus::Stalled
    }

    /// Runs `task` on a new thread. It fails immediately if the previous task has not returned.
    pub(super) fn start(&mut self, progress: &Progress, task: impl FnOnce() + Send + 'static) {
        if self.task.is_some() {
            let reason = "an earlier access to backup.destination is still blocked";
            return progress.finish(Outcome::Failed(reason.to_owned()));
        }

        let thread = std::thread::Builder::new().name("backup-store".to_owned());
        match thread.spawn(task) {
            Ok(thread) => self.task = Some((thread, progress.clone())),
            Err(error) => {
                progress.finish(Outcome::Failed(format!("cannot start a thread: {error}")))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn a_blocked_task_fails_and_no_other_starts_until_it_returns() {
        let (mut reader, writer) = io::pipe().unwrap();
        let mut worker = Worker::default();
        let blocked = Progress::new();
        worker.start(&blocked, move || drop(reader.read(&mut [0])));

        assert_eq!(worker.supervise(Duration::MAX), WorkerStatus::Busy);
        assert_eq!(blocked.outcome(), Outcome::Running);
        assert_eq!(worker.supervise(Duration::ZERO), WorkerStatus::Stalled);
        let error = blocked.advance().unwrap_err().to_string();
        assert!(error.contains("has not responded"), "{error}");

        let rejected = Progress::new();
        worker.start(&rejected, || unreachable!("the worker is blocked"));
        let error = rejected.advance().unwrap_err().to_string();
        assert!(error.contains("is still blocked"), "{error}");

        drop(writer);
        while worker.supervise(Duration::MAX) != WorkerStatus::Idle {
            std::thread::yield_now();
        }
        let next = Progress::new();
        worker.start(&next, || {});
        assert_eq!(next.outcome(), Outcome::Running);
    }
}
