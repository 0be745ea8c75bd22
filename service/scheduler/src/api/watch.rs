//! Runs that an executor has, until there is a result. There may be many, and most have one before anybody asks.

use std::time::Duration;

use diwan_service_host::Host;
use diwan_timer::Wheel;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::dispatch_queue::Mark;
use super::executor::Caller;
use super::submit;
use crate::state::{Command, Outcome, Run, RunState, Scheduler};

/// An executor is asked whether it still has a run: after so long, and while it has, ever more seldom.
const PAUSE: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(40);
/// How often it is looked whom to ask.
const TICK: Duration = Duration::from_millis(250);

/// A run whose result is waited for.
pub(super) struct SentRun {
    run: u64,
    job: i32,
    is_repeated: bool,
    /// The wall time at which an executor accepted the run.
    taken_ms: u64,
    /// Until its executor is asked.
    pause: Duration,
    times_over: u8,
    times_silent: u8,
    /// As long as it is kept, this node does not begin with the run again.
    _mark: Mark,
}

impl SentRun {
    pub(super) fn new(run: u64, job: i32, is_repeated: bool, taken_ms: u64, mark: Mark) -> Self {
        let mut sent = Self {
            run,
            job,
            is_repeated,
            taken_ms,
            pause: PAUSE,
            times_over: 0,
            times_silent: 0,
            _mark: mark,
        };
        sent.pause = sent.first_pause();
        sent
    }

    /// Java's executor sends a result again after 30 s that found no node: while another one led, say.
    fn first_pause(&self) -> Duration {
        if self.is_repeated { PAUSE_MAX } else { PAUSE }
    }
}

/// Looks after runs until nobody sends any.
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
                Some(run) => drop(waiting.insert(tick(run.pause), run)),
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

/// An executor may forget a run, or lose its result. There is none to come from one that is idle twice or has gone on to later runs, or has
/// not answered three times; if it comes all the same, it counts. Returns a run that is to be asked for again.
async fn ask(host: Host<Scheduler>, caller: Caller, mut sent: SentRun) -> Option<SentRun> {
    let executor = host.state().lock().run(sent.run)?.executor.clone()?;
    let message = match caller.is_busy(&executor, sent.job).await {
        Ok(false) => {
            sent.times_over += 1;
            "the executor is idle, and there is no result"
        }
        Ok(true) if is_past(&host, &caller, &sent).await => {
            sent.times_over += 1;
            "the executor has gone on to later runs, and there is no result"
        }
        Ok(true) => {
            (sent.times_over, sent.times_silent) = (0, 0);
            sent.pause = (sent.pause * 2).min(PAUSE_MAX);
            return Some(sent);
        }
        Err(_) => {
            sent.times_silent += 1;
            "the executor does not answer, and there is no result"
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
    // It may have ended meanwhile.
    let _ = submit(&host, Command::Lost { run, outcome }).await;
    None
}

/// Whether an executor that is busy is so with another run of the job: it runs one at a time, in the order in which they come. What its log
/// says of the end does not help: some say so of each log that they have read to its end.
async fn is_past(host: &Host<Scheduler>, caller: &Caller, sent: &SentRun) -> bool {
    let later = host.state().lock().later(sent.run, sent.taken_ms);
    match later.as_deref() {
        None => false,
        Some(Run {
            state: RunState::Running,
            executor: Some(executor),
            id,
            due_ms,
            ..
        }) => caller.has_begun(executor, *id, *due_ms).await,
        Some(_) => true,
    }
}
