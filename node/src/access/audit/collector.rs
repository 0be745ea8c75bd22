//! Writes the audit log to standard output. A reader that stops does not delay any change.

use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{self, SyncSender};
use std::time::{Duration, Instant};

const QUEUED_LINES_MAX: usize = 10_000;
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) struct Collector {
    lines: SyncSender<String>,
    queued_lines: AtomicU64,
    printed_lines: Arc<AtomicU64>,
    dropped_lines: AtomicU64,
}

impl Collector {
    pub(super) fn start() -> Self {
        let (lines, queue) = mpsc::sync_channel::<String>(QUEUED_LINES_MAX);
        let printed_lines = Arc::<AtomicU64>::default();
        let printed = printed_lines.clone();

        // Without the thread, or after a failed write, each line counts as dropped.
        let thread = std::thread::Builder::new().name("audit-stdout".to_owned());
        let _ = thread.spawn(move || -> std::io::Result<()> {
            for line in queue {
                std::io::stdout().write_all(format!("{line}\n").as_bytes())?;
                printed.fetch_add(1, Relaxed);
            }
            Ok(())
        });

        Self {
            lines,
            queued_lines: AtomicU64::new(0),
            printed_lines,
            dropped_lines: AtomicU64::new(0),
        }
    }

    pub(super) fn send(&self, line: String) {
        let counter = match self.lines.try_send(line) {
            Ok(()) => &self.queued_lines,
            Err(_) => &self.dropped_lines,
        };
        counter.fetch_add(1, Relaxed);
    }

    /// Waits for the queued lines, and logs the number of those that remain.
    pub(super) fn drain(&self, timeout: Duration) {
        let waiting = || {
            self.queued_lines
                .load(Relaxed)
                .saturating_sub(self.printed_lines.load(Relaxed))
        };
        let started = Instant::now();
        while waiting() > 0 && started.elapsed() < timeout {
            std::thread::sleep(DRAIN_POLL_INTERVAL);
        }

        let lines = waiting();
        if lines > 0 {
            tracing::warn!(
                lines,
                "standard output has not accepted the last lines of the audit log"
            );
        }
    }

    pub(super) fn dropped_lines(&self) -> u64 {
        self.dropped_lines.load(Relaxed)
    }
}
