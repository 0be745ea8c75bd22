//! The leader's timer: it appends an entry when something is due or when the wall clock was set.

use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::host::Host;
use crate::service::Service;

/// A larger step of the wall clock is written to the log, because it moves all due times.
const CLOCK_STEP_MS_MAX: u64 = 50;
/// Without a wall time in each entry, the offset drifts by up to 1 % and is refreshed this often.
const UNDATED_INTERVAL: Duration = Duration::from_secs(5);

/// Runs until it is aborted at the end of the leadership `epoch`.
pub(crate) async fn run_leader_timer<S: Service>(host: Host<S>, epoch: u64) {
    let state = host.state();
    let mut timer = interval(S::TIMER_INTERVAL);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last_written: Option<(Instant, u64)> = None;

    loop {
        timer.tick().await;
        let now = Instant::now();
        let wall_ms = state.wall_ms();
        let is_current = last_written.is_some_and(|(written_at, written_ms)| {
            let expected_ms = written_ms + (now - written_at).as_millis() as u64;
            wall_ms.abs_diff(expected_ms) <= CLOCK_STEP_MS_MAX
                && (state.is_dated() || now - written_at < UNDATED_INTERVAL)
        });

        // A failed submission is repeated at the next tick, because its cause is still there.
        if !is_current && let Some(command) = S::clock_command(epoch, wall_ms) {
            last_written = host.submit(command).await.ok().map(|_| (now, wall_ms));
        }

        let clock = state.clock();
        let due = state.lock().due();
        if due.is_some_and(|due| clock.is_due(due)) {
            let _ = host.submit(S::tick()).await;
        }
    }
}
