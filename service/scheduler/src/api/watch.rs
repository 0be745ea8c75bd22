//! Watches dispatched runs until they have a result, and detects lost runs. Most runs finish before
//! their executor is first polled.

use std::time::Duration;

use diwan_service_host::Host;
use diwan_timer::Wheel;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::dispatch_queue::Mark;
use super::executor::{Callee, Caller};
use super::{last_entry_ms, submit};
use crate::state::{Command, Outcome, Run, RunState, Scheduler, Trigger};

/// Delay before an executor is first polled about a run. It doubles, up to the maximum, while the
/// run is still active.
const PAUSE: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(40);
/// Interval at which due polls are started.
const TICK: Duration = Duration::from_millis(250);

/// A dispatched run that awaits its result.
pub(super) struct SentRun {
    run: u64,
    job: i32,
    is_repeated: bool,
    /// The wall time at which the log recorded that an executor has accepted the run.
    taken_ms: u64,
    /// Delay until the executor is polled next.
    pause: Duration,
    times_over: u8,
    times_silent: u8,
    /// Guard that prevents this node from dispatching the run again.
    _mark: Mark,
}

impl SentRun {
    pub(super) fn new(trigger: &Trigger, mark: Mark) -> Self {
        let mut sent = Self {
            run: trigger.run.id,
            job: trigger.run.job,
            is_repeated: trigger.is_repeated,
            taken_ms: u64::MAX,
            pause: PAUSE,
            times_over: 0,
            times_silent: 0,
            _mark: mark,
        };
        sent.pause = sent.first_pause();
        sent
    }

    /// Returns the initial polling delay. It is longer after a leader change, because the Java
    /// executor resends an undelivered result only after 30 s.
    fn first_pause(&self) -> Duration {
        if self.is_repeated { PAUSE_MAX } else { PAUSE }
    }
}

/// Watches dispatched runs until the channel is closed.
pub(super) async fn watch(
    host: Host<Scheduler>,
    caller: Caller,
    mut sent: mpsc::UnboundedReceiver<SentRun>,
) {
    let began = Instant::now();
    let tick = |after: Duration| ((began.elapsed() + after).as_millis() / TICK.as_millis()) as u64;
    let (mut waiting, mut asked) = (Wheel::new(0), JoinSet::<Option<SentRun>>::new());
    let mut timer = interval(TICK);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            run = sent.recv() => match run {
                Some(run) => {
                    let run = SentRun { taken_ms: last_entry_ms(&host), ..run };
                    waiting.insert(tick(run.pause), run);
                }
                None => return,
            },
            Some(run) = asked.join_next() => if let Ok(Some(run)) = run {
                waiting.insert(tick(run.pause), run);
            },
            _ = timer.tick() => {
                let mut due: Vec<SentRun> = Vec::new();
                waiting.advance(tick(Duration::ZERO), |run| due.push(run));
                let is_running = |sent: &SentRun, all: &Scheduler| {
                    all.run(sent.run).is_some_and(|run| run.state == RunState::Running)
                };
                let (running, ended): (Vec<_>, Vec<_>) = {
                    let all = host.state().lock();
                    due.into_iter().partition(|sent| is_running(sent, &all))
                };
                drop(ended);
                for run in running {
                    asked.spawn(ask(host.clone(), caller.clone(), run));
                }
            }
        }
    }
}

/// Polls the executor of a run, and returns the run if it must be polled again.
///
/// An executor may forget a run or lose its result. The run is marked as lost if the executor is
/// twice found idle or on later runs, or fails to respond three times. A result that arrives later
/// is still applied.
async fn ask(host: Host<Scheduler>, caller: Caller, mut sent: SentRun) -> Option<SentRun> {
    let (app, address) = {
        let all = host.state().lock();
        let run = all.run(sent.run)?;
        (all.app_of(run).to_owned(), run.executor.clone()?)
    };
    let executor = caller.executor(&app, &address);
    let message = match executor.is_busy(sent.job).await {
        Ok(false) => {
            sent.times_over += 1;
            "the executor is idle but reported no result"
        }
        Ok(true) if is_past(&host, &executor, &sent).await => {
            sent.times_over += 1;
            "the executor has started later runs but reported no result for this one"
        }
        Ok(true) => {
            (sent.times_over, sent.times_silent) = (0, 0);
            sent.pause = (sent.pause * 2).min(PAUSE_MAX);
            return Some(sent);
        }
        Err(_) => {
            sent.times_silent += 1;
            "the executor is not responding and reported no result"
        }
    };
    if sent.times_over < 2 && sent.times_silent < 3 {
        sent.pause = sent.first_pause();
        return Some(sent);
    }
    let run = sent.run;
    let outcome = Outcome {
        code: 500,
        message: message.to_owned(),
    };
    // The command is rejected if the run has ended in the meantime.
    let _ = submit(&host, Command::Lost { run, outcome }).await;
    None
}

/// Returns whether a busy executor has moved on to a later run of the job. It executes runs one at
/// a time, in order of arrival. The log's end marker cannot be used, because some executors set it
/// whenever they reach the end of the file.
async fn is_past(host: &Host<Scheduler>, executor: &Callee<'_>, sent: &SentRun) -> bool {
    let later = host.state().lock().later(sent.run, sent.taken_ms);
    match later.as_deref() {
        None => false,
        Some(Run {
            state: RunState::Running,
            id,
            due_ms,
            ..
        }) => executor.has_begun(*id, *due_ms).await,
        Some(_) => true,
    }
}
