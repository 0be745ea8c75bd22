//! Watches dispatched runs until they have a result, and detects lost runs. Most runs finish before
//! their executor is first polled.

use std::time::Duration;

use diwan_core_timer::Wheel;
use diwan_storage_service_host::Host;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::dispatch_queue::DispatchGuard;
use super::executor::{ExecutorClient, ExecutorHandle};
use super::poll_schedule::{PollOutcome, PollSchedule};
use super::{last_entry_ms, submit_until_applied};
use crate::state::{Command, Outcome, Run, RunDispatch, RunState, Scheduler};

/// Interval at which due polls are started.
const TICK: Duration = Duration::from_millis(250);

/// A dispatched run that awaits its result.
pub(super) struct SentRun {
    run: u64,
    job: i32,
    /// The wall time at which the log recorded that an executor has accepted the run.
    accepted_ms: u64,
    /// Whether the request for the run got no response from the executor.
    is_unconfirmed: bool,
    schedule: PollSchedule,
    /// Guard that prevents this node from dispatching the run again.
    _guard: DispatchGuard,
}

impl SentRun {
    pub(super) fn new(trigger: &RunDispatch, guard: DispatchGuard, is_unconfirmed: bool) -> Self {
        Self {
            run: trigger.run.id,
            job: trigger.run.job,
            accepted_ms: u64::MAX,
            is_unconfirmed,
            schedule: PollSchedule::new(trigger.is_repeated),
            _guard: guard,
        }
    }
}

/// Watches dispatched runs until the channel is closed.
pub(super) async fn watch_sent_runs(
    host: Host<Scheduler>,
    caller: ExecutorClient,
    mut sent: mpsc::UnboundedReceiver<SentRun>,
) {
    let started_at = Instant::now();
    let tick_after =
        |after: Duration| ((started_at.elapsed() + after).as_millis() / TICK.as_millis()) as u64;

    let mut poll_wheel = Wheel::new(0);
    let mut polls = JoinSet::<Option<SentRun>>::new();
    let mut timer = interval(TICK);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        tokio::select! {
            // A new run waits for its first poll.
            run = sent.recv() => match run {
                Some(run) => {
                    let run = SentRun { accepted_ms: last_entry_ms(&host), ..run };
                    poll_wheel.insert(tick_after(run.schedule.delay()), run);
                }
                None => return,
            },
            // A finished poll returns its run if that needs another one.
            Some(run) = polls.join_next() => if let Ok(Some(run)) = run {
                poll_wheel.insert(tick_after(run.schedule.delay()), run);
            },
            _ = timer.tick() => {
                let mut due = Vec::new();
                poll_wheel.advance(tick_after(Duration::ZERO), |run| due.push(run));
                for run in still_running(&host, due) {
                    polls.spawn(poll_executor(host.clone(), caller.clone(), run));
                }
            }
        }
    }
}

/// Returns those of `runs` that still have no result, and drops the others.
fn still_running(host: &Host<Scheduler>, runs: Vec<SentRun>) -> Vec<SentRun> {
    let is_running = |sent: &SentRun, scheduler: &Scheduler| {
        scheduler
            .run(sent.run)
            .is_some_and(|run| run.state == RunState::Running)
    };
    let (running, ended): (Vec<_>, Vec<_>) = {
        let scheduler = host.state().lock();
        runs.into_iter()
            .partition(|sent| is_running(sent, &scheduler))
    };

    // Dropping a run releases its dispatch guard, which is done outside the state's lock.
    drop(ended);
    running
}

/// Polls the executor of a run, and returns the run if it must be polled again.
///
/// An executor may forget a run or lose its result. The run is then marked as lost, but a result
/// that arrives later is still applied.
async fn poll_executor(
    host: Host<Scheduler>,
    caller: ExecutorClient,
    mut sent: SentRun,
) -> Option<SentRun> {
    let (app, address, due_ms) = {
        let scheduler = host.state().lock();
        let run = scheduler.run(sent.run)?;
        (
            scheduler.app_of(run).to_owned(),
            run.executor.clone()?,
            run.due_ms,
        )
    };

    let executor = caller.executor(&app, &address);
    let found = match executor.is_busy(sent.job).await {
        Ok(false) => PollOutcome::ExecutorIdle,
        Ok(true) if has_moved_on(&host, &executor, &sent).await => PollOutcome::LaterRunStarted,
        Ok(true) => PollOutcome::Active,
        Err(_) => PollOutcome::NoResponse,
    };
    let Some(message) = sent.schedule.record(found) else {
        return Some(sent);
    };

    let run = sent.run;
    let has_not_arrived = sent.is_unconfirmed
        && !matches!(found, PollOutcome::NoResponse)
        && !executor.has_started_run(run, due_ms).await;
    let failure = has_not_arrived.then(|| fail_undelivered_run(&host.state().lock(), run));

    let outcome = Outcome::new(500, message.to_owned());
    let command = failure.flatten().unwrap_or(Command::Lost { run, outcome });
    // The command is rejected if the run has ended in the meantime.
    let _ = submit_until_applied(&host, command).await;
    None
}

/// Returns the command that fails a run which never reached its executor, if the run follows
/// XXL-JOB's rules. A gateway's error arrives after the timeout if its upstream is gone.
fn fail_undelivered_run(scheduler: &Scheduler, id: u64) -> Option<Command> {
    let run = scheduler
        .run(id)
        .filter(|run| scheduler.fails_on_gateway_error(run))?;
    let appname = scheduler.groups().appname(scheduler.app_of(run));
    let outcome = Outcome::new(
        500,
        "the request timed out, and the executor does not have the run".to_owned(),
    );

    Some(match scheduler.app_tokens().get(appname) {
        Some(_) => Command::AppResult {
            app: appname.to_owned(),
            run: id,
            outcome,
        },
        None => Command::Result { run: id, outcome },
    })
}

/// Returns whether a busy executor has moved on to a later run of the job. It executes runs one at
/// a time, in order of arrival. The log's end marker cannot be used, because some executors set it
/// whenever they reach the end of the file.
async fn has_moved_on(
    host: &Host<Scheduler>,
    executor: &ExecutorHandle<'_>,
    sent: &SentRun,
) -> bool {
    let later = host
        .state()
        .lock()
        .find_later_run(sent.run, sent.accepted_ms);
    match later.as_deref() {
        None => false,
        Some(Run {
            state: RunState::Running,
            id,
            due_ms,
            ..
        }) => executor.has_started_run(*id, *due_ms).await,
        Some(_) => true,
    }
}
