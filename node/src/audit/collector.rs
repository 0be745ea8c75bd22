//! Writes the audit log to standard output. A reader that stops does not delay any change.

use std::io::Write as _;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{self, SyncSender};

const QUEUED_LINES_MAX: usize = 10_000;

pub(super) struct Collector {
    lines: SyncSender<String>,
    dropped_lines: AtomicU64,
}

impl Collector {
    pub(super) fn start() -> Self {
        let (lines, queue) = mpsc::sync_channel::<String>(QUEUED_LINES_MAX);
        let thread = std::thread::Builder::new().name("audit-stdout".to_owned());

        // Without the thread, or after a failed write, each line counts as dropped.
        let _ = thread.spawn(move || {
            let write = |line| std::io::stdout().write_all(format!("{line}\n").as_bytes());
            queue.into_iter().try_for_each(write)
        });
        Self {
            lines,
            dropped_lines: AtomicU64::new(0),
        }
    }

    pub(super) fn send(&self, line: String) {
        if self.lines.try_send(line).is_err() {
            self.dropped_lines.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn dropped_lines(&self) -> u64 {
        self.dropped_lines.load(Relaxed)
    }
}
