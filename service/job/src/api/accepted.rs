//! Records in the log that executors have accepted runs.
//!
//! A log entry costs as much CPU time as ten runs. On a busy node the records therefore share
//! entries, and a run whose result arrives first needs no record.

use std::time::Duration;

use diwan_storage_service_host::{Host, Service as _};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::OUTCOME_TIMEOUT;
use super::watch::SentRun;
use crate::state::{Command, Scheduler};

/// Minimum interval between two entries. After a quiet period, a run is recorded immediately.
const RECORD_INTERVAL: Duration = Duration::from_millis(50);

/// A run that the executor which the log has chosen for it has accepted.
pub(super) struct AcceptedRun {
    pub(super) run: u64,
    pub(super) executor: String,
    pub(super) watch: SentRun,
}

/// Records runs until the channel is closed, and passes those without a result to `watched`.
pub(super) async fn record_accepted_runs(
    host: Host<Scheduler>,
    mut accepted: mpsc::UnboundedReceiver<AcceptedRun>,
    watched: mpsc::UnboundedSender<SentRun>,
) {
    let mut runs = Vec::new();
    while accepted.recv_many(&mut runs, usize::MAX).await > 0 {
        // A run whose result has already arrived needs no record. One that is not in the state may
        // have been withdrawn, and its record restores it.
        let ended = {
            let scheduler = host.state().lock();
            let has_ended = |run_entry: &mut AcceptedRun| {
                scheduler
                    .run(run_entry.run)
                    .is_some_and(|run| !run.state.is_open())
            };
            Vec::from_iter(runs.extract_if(.., has_ended))
        };
        // Dropping a run releases its dispatch guard, which is done outside the state's lock.
        drop(ended);

        // Each batch is one log entry. Its runs are watched only after that has been submitted.
        while !runs.is_empty() {
            let batch = runs.drain(..runs.len().min(Scheduler::BATCH_MAX));
            let split = |AcceptedRun {
                             run,
                             executor,
                             watch,
                         }| (Command::Sent { run, executor }, watch);
            let (commands, watches): (Vec<_>, Vec<_>) = batch.map(split).unzip();
            let host = host.clone();
            let watched = watched.clone();
            tokio::spawn(async move {
                let _ = host.submit_all_repeatedly(commands, OUTCOME_TIMEOUT).await;
                // The receiver is dropped when the node shuts down.
                watches
                    .into_iter()
                    .for_each(|run_entry| drop(watched.send(run_entry)));
            });
        }

        sleep(RECORD_INTERVAL).await;
    }
}
