//! The movers of a simulation, which verify and switch again and again, and the final checks.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use diwan_wire_admin::db::MovePhase;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::clients::run_client;
use super::connection::Term;
use super::world::{Faults, Report, SeededBug, State, TABLE, World, describe_table};
use crate::moves::{MoveError, Mover, Shards};

const PROXY_CLIENTS: usize = 3;
const FAULT_PERIOD: Duration = Duration::from_secs(60);
/// Time within which the move must make progress once the faults have ended.
const RECOVERY_PERIOD: Duration = Duration::from_secs(60);
/// Time for the last transactions to finish and to be copied.
const QUIET_PERIOD: Duration = Duration::from_secs(6);
const TICK: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);

tokio::task_local! {
    /// The time until which the current mover's process stands still.
    static FROZEN_UNTIL: Arc<Mutex<Instant>>;
}

/// Waits. During a long wait, the whole mover stands still, including its timers.
pub(super) async fn freeze(duration: Duration) {
    if duration > TICK {
        FROZEN_UNTIL.with(|until| *until.lock() = Instant::now() + duration);
    }
    sleep(duration).await;
}

/// Runs a future as a process that [`freeze`] can stop.
async fn run_process(process: impl Future<Output = ()>) {
    let until = Arc::new(Mutex::new(Instant::now()));
    let mut process = pin!(FROZEN_UNTIL.scope(until.clone(), process));
    loop {
        let is_finished = poll_fn(|context| match process.as_mut().poll(context) {
            Poll::Pending if *until.lock() > Instant::now() => Poll::Ready(false),
            poll => poll.map(|()| true),
        });
        if is_finished.await {
            return;
        }
        let thaw = *until.lock();
        sleep_until(thaw).await;
    }
}

/// Runs one term, as the supervisor and an impatient operator would.
async fn run_term(term: &Term) -> Result<(), MoveError> {
    let world = &term.world;
    let record = world.lock().record.clone();
    let shards = Shards::open(term, record).await?;
    let mut mover = Mover::resume(shards, vec![describe_table()]).await?;

    // A replaced mover continues until a server or the log store rejects it.
    loop {
        let pause = mover.step().await?;
        sleep(pause.max(Duration::from_millis(1))).await;

        let status = mover.status();
        if status.differences > 0 {
            let examples = status.examples;
            world.lock().fail(format!(
                "a verification has found differences: {examples:?}"
            ));
        }
        let acts = status.phase == MovePhase::Following && world.lock().below(5) == 0;
        if !acts || !world.lock().has_clients {
            continue;
        }
        if status.verified_ms.is_none() || world.lock().below(3) == 0 {
            mover.start_verification().await?;
            continue;
        }

        mover.approach(PAUSE_MAX).await?;
        let run = {
            let mut state = world.lock();
            state.report.attempts += 1;
            state.switch_operations = (state.report.attempts == 1).then_some(0);
            state.below(u64::MAX)
        };
        let interrupted_after = {
            let mut state = world.lock();
            if state.has_fault(10) {
                state.delay(300)
            } else {
                RECOVERY_PERIOD
            }
        };
        let outcome = mover
            .switch(term, PAUSE_MAX, run, sleep(interrupted_after))
            .await;
        world.lock().switch_operations = None;
        return outcome;
    }
}

fn spawn_mover(world: &World, tasks: &mut JoinSet<()>) {
    let mut state = world.lock();
    state.needs_mover = false;
    state.switch_operations = None;
    state.term += 1;

    let term = Term {
        world: world.clone(),
        number: state.term,
        run: state.record.run,
    };
    tasks.spawn(run_process(async move {
        let _ = run_term(&term).await;
        let mut state = term.world.lock();
        state.needs_mover |= state.term == term.number;
    }));
}

/// Lets time pass until `is_done` holds, and returns whether that happened within `period`.
async fn run_until(
    world: &World,
    tasks: &mut JoinSet<()>,
    period: Duration,
    is_done: impl Fn(&State) -> bool,
) -> bool {
    let end = Instant::now() + period;
    while !is_done(&world.lock()) && world.lock().violation.is_none() {
        if Instant::now() > end {
            return false;
        }
        if world.lock().needs_mover {
            spawn_mover(world, tasks);
        }

        {
            let mut state = world.lock();
            if state.has_fault(20) {
                state.disturb_server();
            }
        }
        sleep(TICK).await;
    }
    true
}

async fn simulate(world: &World, faults: Faults) {
    let mut tasks = JoinSet::new();
    for client in 0..=PROXY_CLIENTS {
        tasks.spawn(run_client(world.clone(), client == 0));
    }
    if faults == Faults::Random {
        run_until(world, &mut tasks, FAULT_PERIOD, |_| false).await;
        world.lock().faults = None;
    }

    // The way there and the way back must both work.
    let switches = world.lock().report.switches + 2;
    let has_switched = |state: &State| state.report.switches >= switches;
    if !run_until(world, &mut tasks, RECOVERY_PERIOD, has_switched).await {
        world
            .lock()
            .fail("no switch succeeds without faults".into());
    }

    world.lock().has_clients = false;
    run_until(world, &mut tasks, QUIET_PERIOD, |_| false).await;
    let mut state = world.lock();
    let active = state.record.active;
    state.compare(active, "at the end");
    state.compare(active.other(), "at the end");

    let has_name = |side| {
        state.servers[side]
            .iter()
            .map(|server| server.data.name == TABLE)
            .collect::<Vec<_>>()
    };
    if has_name(active).contains(&false)
        || has_name(active.other()).contains(&true)
        || state.is_held
    {
        state.fail("the names of the tables or the hold are wrong at the end".into());
    }
}

pub(super) fn run_seed(
    seed: u64,
    faults: Faults,
    bug: Option<SeededBug>,
) -> Result<Report, String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    let world = Arc::new(Mutex::new(State::new(seed, faults, bug)));
    runtime.block_on(simulate(&world, faults));

    let mut state = world.lock();
    state.violation.take().map_or(Ok(state.report.clone()), Err)
}
