//! Dispatch of a run to an executor.

use std::time::Duration;

use diwan_service_host::Host;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use super::dispatch_queue::Mark;
use super::executor::{Caller, Reply};
use super::http::CallError;
use super::submit;
use super::watch::SentRun;
use crate::state::{Block, Command, LATE_MS, Outcome, Route, RunState, Scheduler, Trigger};

/// Delay between attempts to find an executor.
const PAUSE: Duration = Duration::from_millis(200);
/// Delay before a run is offered to a busy executor again.
const BUSY_PAUSE: Duration = Duration::from_secs(1);
/// Part of the Java executor's response if the run is already in its queue.
const HAS_IT: &str = "repeate trigger";

/// Returns the delay until a run is sent, in milliseconds. It follows the wall clock, unless that
/// clock was set back after the run was decided at `decided_ms`.
fn wait_ms(send_at_ms: u64, decided_ms: u64, wall_ms: u64) -> u64 {
    let longest_ms = send_at_ms.saturating_sub(decided_ms);
    match send_at_ms.saturating_sub(wall_ms) {
        wait_ms if wait_ms > longest_ms + LATE_MS => longest_ms,
        wait_ms => wait_ms,
    }
}

/// Returns the time to send a run, on the monotonic clock.
pub(super) fn send_at(host: &Host<Scheduler>, trigger: &Trigger) -> Instant {
    let decided_ms = host.state().lock().now_ms();
    let wait_ms = wait_ms(trigger.run.send_at_ms, decided_ms, host.state().wall_ms());
    Instant::now() + Duration::from_millis(wait_ms)
}

/// Sends a run to an executor after the job's earlier runs, unless one already has it. Then passes
/// it to the task that watches for its result.
pub(super) async fn run(
    host: Host<Scheduler>,
    caller: Caller,
    trigger: Box<Trigger>,
    mark: Mark,
    sent: mpsc::UnboundedSender<SentRun>,
) {
    let (run, job, is_repeated) = (trigger.run.id, trigger.run.job, trigger.is_repeated);
    if trigger.run.state == RunState::Decided {
        let at = send_at(&host, &trigger);
        // Free the memory while sleeping, because many runs may be waiting.
        drop(trigger);
        sleep_until(at).await;
        if !Box::pin(deliver(&host, &caller, (run, is_repeated), &mark)).await {
            return;
        }
    }
    // The receiver is dropped when the node shuts down.
    let _ = sent.send(SentRun::new(
        run,
        job,
        is_repeated,
        last_entry_ms(&host),
        mark,
    ));
}

/// Returns the wall time of the last entry, or `u64::MAX` if this node has not applied one yet.
fn last_entry_ms(host: &Host<Scheduler>) -> u64 {
    match host.state().now().0 {
        0 => u64::MAX,
        _ => host.state().lock().now_ms(),
    }
}

/// Dispatches a run and records the outcome. Returns false if the run no longer needs to be sent,
/// for example because its job was changed.
async fn deliver(
    host: &Host<Scheduler>,
    caller: &Caller,
    (run, is_repeated): (u64, bool),
    mark: &Mark,
) -> bool {
    let due = Instant::now();
    // If the previous run found no executor, its search time counts toward this run's timeout.
    let looks_since = if mark.turn().await {
        due
    } else {
        Instant::now()
    };
    let Some(current) = host.state().lock().to_send(run) else {
        return false;
    };
    let trigger = Trigger {
        is_repeated,
        ..current
    };
    let outcome = bring(host, caller, &trigger, looks_since).await;
    mark.leave(matches!(
        outcome,
        Some(Command::Refused { executor: None, .. })
    ));
    let Some(outcome) = outcome else {
        return true;
    };
    let executor = match &outcome {
        Command::Sent { executor, .. } => Some(executor.clone()),
        _ => None,
    };
    let is_refused = matches!(submit(host, outcome).await, Ok(Err(_)));
    if let Some(executor) = executor.filter(|_| is_refused)
        && state(host, run).is_some_and(|it| it == RunState::Killed)
    {
        // An operator killed the run while it was being sent.
        let _ = caller.kill(&executor, trigger.run.job).await;
    }
    true
}

fn state(host: &Host<Scheduler>, run: u64) -> Option<RunState> {
    host.state().lock().run(run).map(|run| run.state)
}

/// Returns the executors of the run's application, with the chosen executor first.
fn addresses(host: &Host<Scheduler>, trigger: &Trigger) -> Vec<String> {
    let chosen = trigger.run.executor.as_deref();
    let state = host.state().lock();
    let mut addresses: Vec<String> = state
        .addresses(&trigger.spec.app)
        .map(str::to_owned)
        .collect();
    addresses.sort_by_key(|address| Some(&**address) != chosen);
    addresses
}

/// Offers a run to executors and returns the command that records the outcome. Returns `None` if
/// the run was resolved in the meantime.
async fn bring(
    host: &Host<Scheduler>,
    caller: &Caller,
    trigger: &Trigger,
    looks_since: Instant,
) -> Option<Command> {
    let run = trigger.run.id;
    let sent = |executor: &str| {
        let executor = executor.to_owned();
        Some(Command::Sent { run, executor })
    };
    if trigger.is_repeated {
        for address in addresses(host, trigger) {
            if caller.has_begun(&address, run, trigger.run.due_ms).await {
                return sent(&address);
            }
        }
    }
    let mut until = looks_since + Duration::from_millis(LATE_MS);
    let mut was_refused = false;
    let mut why = format!("no executor of {:?} is registered", trigger.spec.app);
    loop {
        let mut pause = PAUSE;
        for address in addresses(host, trigger) {
            if state(host, run)? != RunState::Decided {
                return None;
            }
            let is_fit = match trigger.spec.route {
                Route::Failover => caller.is_alive(&address).await,
                Route::Busyover => caller.is_busy(&address, trigger.run.job).await == Ok(false),
                _ => true,
            };
            if !is_fit {
                why = format!("executor {address} is busy or not responding");
                continue;
            }
            match caller.run(&address, trigger).await {
                Ok(Reply { code: 200, .. }) => return sent(&address),
                Ok(reply) if reply.message.contains(HAS_IT) => return sent(&address),
                Ok(reply) => {
                    let code = i32::try_from(reply.code).unwrap_or(500);
                    let is_busy = trigger.spec.block != Block::CoverEarly
                        && caller.is_busy(&address, trigger.run.job).await == Ok(true);
                    if is_busy && trigger.spec.block == Block::DiscardLater {
                        let on = host.state().lock().running(&trigger.run, &address);
                        let message = match on {
                            Some(on) => format!("run {on} was still running: {}", reply.message),
                            None => reply.message,
                        };
                        let message = super::xxl_admin::shortened(message);
                        return Some(Command::Skipped {
                            run,
                            executor: address,
                            outcome: Outcome { code, message },
                        });
                    }
                    // The Go and Node.js executors have no queue. One that is idle now may have
                    // been busy when it rejected the run, so retry once.
                    let is_first = !std::mem::replace(&mut was_refused, true);
                    if is_busy || (is_first && trigger.spec.block == Block::SerialExecution) {
                        pause = if is_busy { BUSY_PAUSE } else { PAUSE };
                        until = Instant::now() + Duration::from_millis(LATE_MS);
                        break;
                    }
                    return Some(refused(run, Some(address), code, reply.message));
                }
                Err(CallError::NotSent(error)) => why = error,
                // The executor may have started the run, so sending it again could run it twice.
                Err(CallError::NoAnswer(error)) => {
                    tracing::warn!(run, %error, "no valid response from the executor: it may or may not have started the run");
                    return sent(&address);
                }
            }
        }
        if Instant::now() > until {
            return Some(refused(run, None, 500, why));
        }
        sleep(pause).await;
    }
}

fn refused(run: u64, executor: Option<String>, code: i32, message: String) -> Command {
    let message = super::xxl_admin::shortened(message);
    Command::Refused {
        run,
        executor,
        outcome: Outcome { code, message },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_jumps_neither_delays_a_run_nor_hurries_it() {
        const HOUR_MS: u64 = 3_600_000;
        let (decided_ms, due_ms) = (100 * HOUR_MS, 100 * HOUR_MS + 200);
        for (send_at_ms, wall_ms, expected_ms) in [
            // The time spent writing the log is deducted.
            (due_ms, decided_ms + 7, 193),
            (due_ms, due_ms + 50, 0),
            // A small clock correction does not make the run early.
            (due_ms, decided_ms - 300, 500),
            // The clock was set back.
            (due_ms, decided_ms - HOUR_MS, 200),
            (decided_ms, decided_ms - HOUR_MS, 0),
            // A retry.
            (decided_ms + HOUR_MS, decided_ms, HOUR_MS),
        ] {
            assert_eq!(wait_ms(send_at_ms, decided_ms, wall_ms), expected_ms);
        }
    }
}
