//! The logs of recent runs, in memory.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

/// Maximum size of one run's log. Further lines are dropped.
const RUN_BYTES_MAX: usize = 1 << 20;
/// The logs of the oldest finished runs are deleted above this total.
const BYTES_MAX: usize = 32 << 20;
/// The size that is charged for each log in addition to its text.
const OVERHEAD_BYTES: usize = 256;

#[derive(Default)]
struct LogStore {
    by_run: HashMap<u64, String>,
    finished: VecDeque<u64>,
    bytes: usize,
}

/// The logs of all runs that this executor has accepted. It is cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Logs(Arc<Mutex<LogStore>>);

impl Logs {
    fn lock(&self) -> MutexGuard<'_, LogStore> {
        self.0.lock()
    }

    pub(crate) fn contains(&self, run: u64) -> bool {
        self.lock().by_run.contains_key(&run)
    }

    pub(crate) fn create(&self, run: u64) {
        let mut logs = self.lock();
        logs.by_run.insert(run, String::new());
        logs.bytes += OVERHEAD_BYTES;
    }

    pub(crate) fn append(&self, run: u64, line: &str) {
        let logs = &mut *self.lock();
        let Some(log) = logs
            .by_run
            .get_mut(&run)
            .filter(|log| log.len() < RUN_BYTES_MAX)
        else {
            return;
        };

        let old_len = log.len();
        log.extend([
            &line[..line.floor_char_boundary(RUN_BYTES_MAX - old_len)],
            "\n",
        ]);
        if log.len() >= RUN_BYTES_MAX {
            log.push_str("The log has reached its limit of 1 MiB.\n");
        }
        logs.bytes += log.len() - old_len;
    }

    /// Allows the log of a run to be deleted.
    pub(crate) fn finish(&self, run: u64) {
        let mut logs = self.lock();
        logs.finished.push_back(run);
        while logs.bytes > BYTES_MAX
            && let Some(oldest) = logs.finished.pop_front()
        {
            let log = logs.by_run.remove(&oldest);
            logs.bytes -= log.map_or(0, |log| log.len() + OVERHEAD_BYTES);
        }
    }

    /// Returns the text from line `from` on, and the number of the last line. Lines start at 1.
    pub(crate) fn read(&self, run: u64, from: usize) -> Option<(String, usize)> {
        let logs = self.lock();
        let lines = logs.by_run.get(&run)?.split_inclusive('\n');
        Some((
            lines.clone().skip(from.saturating_sub(1)).collect(),
            lines.count(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_bounded_and_unfinished_runs_keep_their_log() {
        let logs = Logs::default();
        let line = "é".repeat(300_000);
        for run in 0..100 {
            logs.create(run);
            (0..5).for_each(|_| logs.append(run, &line));
            if run > 0 {
                logs.finish(run);
            }
        }

        assert!(logs.lock().bytes <= BYTES_MAX);
        assert!(!logs.contains(1) && logs.contains(99));
        let expected = ("The log has reached its limit of 1 MiB.\n".to_owned(), 3);
        assert_eq!(logs.read(0, 3), Some(expected));
    }
}
