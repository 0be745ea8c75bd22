//! Tests of the host with a small service: reminders that ring at least once when due, until they
//! are acknowledged. It runs on three real nodes with a leader failure, and in the simulator with
//! all faults.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::iter::repeat;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use diwan_sim_cluster::service::{Script, run_simulation};
use diwan_sim_cluster::{BoxError, Random};
use diwan_storage_log::{LogTime, SnapshotWriter};
use diwan_storage_raft::{Configuration, PeerId};
use diwan_storage_runtime::{GroupOptions, NodeHandle, NodeOptions};
use diwan_storage_service_host::{
    AttemptError, Context, Host, Output, Service, State, SubmitError, barrier_fn, json, proposer_fn,
};
use diwan_testkit::{eventually_async, free_port, wait_timeout};
use serde::{Deserialize, Serialize};

/// Reminders by name, each with its due time and the leader epoch in which it rang.
#[derive(Default, Serialize, Deserialize)]
struct Reminders(BTreeMap<String, (u64, Option<u64>)>);

#[derive(Clone, Serialize, Deserialize)]
enum Command {
    Remind { name: String, after_ms: u64 },
    Heard(String),
    Tick,
}

impl Service for Reminders {
    type Command = Command;
    type Response = bool;
    type Effect = String;
    type Event = ();

    fn encode(commands: &[Command]) -> Bytes {
        json::encode(commands)
    }

    fn decode(entry: &[u8]) -> Vec<Command> {
        json::decode(entry)
    }

    fn encode_responses(responses: &[bool]) -> Bytes {
        json::encode(responses)
    }

    fn decode_responses(content: &[u8]) -> Vec<bool> {
        json::decode(content)
    }

    fn apply(&mut self, context: Context, command: Command, output: &mut Output<Self>) -> bool {
        let is_applied = match command {
            Command::Remind { name, after_ms } => {
                let due_us = context.now.0 + after_ms * 1_000;
                self.0.entry(name).or_insert((due_us, None));
                true
            }
            Command::Heard(name) => self.0.remove(&name).is_some(),
            Command::Tick => true,
        };

        for (name, (due_us, rang)) in &mut self.0 {
            if *due_us <= context.now.0 && rang.is_none() {
                *rang = Some(context.epoch);
                output.effect(name.clone());
            }
        }

        is_applied
    }

    fn due(&self) -> Option<LogTime> {
        let waiting = self.0.values().filter(|(_, rang)| rang.is_none());
        waiting.map(|(due_us, _)| LogTime(*due_us)).min()
    }

    fn tick() -> Command {
        Command::Tick
    }

    fn outstanding(&self, epoch: u64, page: usize) -> Option<Vec<String>> {
        let rang_before = |rang: &Option<u64>| rang.is_some_and(|rang| rang < epoch);
        let names = self.0.iter().filter(|(_, (_, rang))| rang_before(rang));
        (page == 0).then(|| names.map(|(name, _)| name.clone()).collect())
    }

    fn snapshot(state: &State<Self>) -> SnapshotWriter {
        let bytes = serde_json::to_vec(&*state.lock()).unwrap();
        Box::new(move |out: &mut dyn Write| out.write_all(&bytes))
    }

    fn restore(_: &State<Self>, snapshot: &mut dyn Read, _: &mut Vec<()>) -> io::Result<Self> {
        Ok(serde_json::from_reader(snapshot)?)
    }
}

/// Workload that creates reminders and records which ones rang.
#[derive(Clone, Default)]
struct ReminderWorkload {
    acknowledged: BTreeSet<String>,
    rung: BTreeSet<String>,
    /// Seeded bug: effects are reported as done without being executed.
    skips_effects: bool,
}

impl Script for ReminderWorkload {
    type Service = Reminders;

    fn initial_service(&self) -> Reminders {
        Reminders::default()
    }

    fn next_command(&mut self, random: &mut Random) -> Command {
        let name = format!("{:x}", random.bits());
        let after_ms = random.below(20_000);
        Command::Remind { name, after_ms }
    }

    fn on_response(&mut self, command: &Command, _: bool) {
        if let Command::Remind { name, .. } = command {
            self.acknowledged.insert(name.clone());
        }
    }

    fn perform_effect(&mut self, name: String) -> Command {
        if !self.skips_effects {
            self.rung.insert(name.clone());
        }
        Command::Heard(name)
    }

    fn check(&self, state: &Reminders) -> Result<(), BoxError> {
        match self.acknowledged.difference(&self.rung).next() {
            Some(name) => Err(format!("reminder {name} never rang").into()),
            None if !state.0.is_empty() => Err("reminders are left".into()),
            None => Ok(()),
        }
    }
}

#[test]
fn every_reminder_rings_under_simulated_faults() {
    for seed in 0..diwan_sim_cluster::sample_size(200) {
        let report = run_simulation(seed, ReminderWorkload::default());
        assert!(report.violation.is_none(), "{report}");
        assert!(report.counts.get("leaders crashed") > 0);
    }
    let skips_effects = true;
    let broken_workload = ReminderWorkload {
        skips_effects,
        ..ReminderWorkload::default()
    };
    assert!(run_simulation(1, broken_workload).violation.is_some());
}

/// Returns host options whose read barrier always succeeds immediately.
fn host_options(
    state: State<Reminders>,
    signals: diwan_storage_service_host::Signals<Reminders>,
    propose: Arc<dyn diwan_storage_service_host::Proposer>,
) -> diwan_storage_service_host::Options<Reminders> {
    diwan_storage_service_host::Options {
        state,
        signals,
        propose,
        barrier: barrier_fn(|| true),
    }
}

fn start_host(
    node: &NodeHandle,
    state: State<Reminders>,
    signals: diwan_storage_service_host::Signals<Reminders>,
    rings: mpsc::Sender<String>,
) -> Host<Reminders> {
    let node = node.clone();
    let propose = proposer_fn(move |entry: Bytes, _| {
        let node = node.clone();
        Box::pin(async move {
            let committed = node
                .propose("reminders", entry)
                .await
                .map_err(|error| AttemptError::Unknown(error.to_string()));
            Ok(committed?.answer)
        })
    });

    let options = host_options(state, signals, propose);
    let ring = move |host: &Host<Reminders>, name: String| {
        rings.send(name.clone()).unwrap();
        let host = host.clone();
        tokio::spawn(async move {
            let acknowledgement = Command::Heard(name);
            host.submit_repeatedly(acknowledgement, Duration::from_secs(10))
                .await
        });
    };

    diwan_storage_service_host::start(options, ring, |()| {})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reminders_ring_after_the_leader_stops() {
    let root = tempfile::tempdir().unwrap();
    let ids = Vec::from_iter((0..3).map(|_| PeerId::new("127.0.0.1", free_port())));
    let (rings, rung) = mpsc::channel();

    let mut nodes = Vec::new();
    for id in &ids {
        let (state, signals) = State::new(Reminders::default(), None);
        let machine = state.clone();
        let group = GroupOptions::new("reminders", Configuration::of(ids.clone()), move || {
            machine.machine()
        });
        let node = diwan_storage_runtime::start(
            NodeOptions::new(id.clone(), root.path().join(id.to_string())),
            vec![group],
        )
        .unwrap();
        let host = start_host(&node, state, signals, rings.clone());
        nodes.push((node, host));
    }

    let remind = |name: &str, after_ms| Command::Remind {
        name: name.into(),
        after_ms,
    };
    let timeout = wait_timeout();

    // A reminder that is due rings.
    nodes[0]
        .1
        .submit_repeatedly(remind("now", 0), timeout)
        .await
        .unwrap();
    assert_eq!(rung.recv_timeout(timeout).unwrap(), "now");

    // A member that started empty votes only once it has caught up.
    for (node, _) in &nodes {
        eventually_async("the member to catch up", async || {
            let status = node.query(|node| node.status("reminders")).await.flatten();
            status.is_some_and(|status| status.applied > 0 && status.catching_up_to.is_none())
        })
        .await;
    }

    // Another one is still pending when the leader stops.
    nodes[1]
        .1
        .submit_repeatedly(remind("later", 1_500), timeout)
        .await
        .unwrap();

    let status = nodes[0].0.query(|node| node.status("reminders")).await;
    let leader = status.flatten().unwrap().leader.unwrap();
    let leader_index = ids.iter().position(|id| *id == leader).unwrap();
    nodes.remove(leader_index).0.stop().await;

    // The new leader rings it. The first reminder may ring again before that.
    while rung.recv_timeout(timeout).unwrap() != "later" {}
}

/// A reminder must ring even if the node has only a snapshot, which does not contain the log time.
#[tokio::test]
async fn reminder_restored_from_a_snapshot_rings_without_new_commands() {
    let (state, signals) = State::new(Reminders::default(), None);
    let mut machine = state.machine();
    machine
        .restore(&mut &br#"{"tea":[1800000000000000,null]}"#[..])
        .unwrap();
    machine.event(&diwan_storage_log::Event::StartLeading { epoch: 2 });

    let machine = Arc::new(parking_lot::Mutex::new(machine));
    let propose = proposer_fn(move |entry: Bytes, _| {
        let response = machine.lock().apply(diwan_storage_log::Command {
            index: 9,
            epoch: 2,
            time: LogTime(1_800_000_000_000_001),
            version: 1,
            data: &entry,
        });
        Box::pin(async move { Ok(response) })
    });

    let options = host_options(state, signals, propose);
    let (ring, mut rings) = tokio::sync::mpsc::unbounded_channel();
    diwan_storage_service_host::start(options, move |_, name| ring.send(name).unwrap(), |()| {});

    let rung = tokio::time::timeout(wait_timeout(), rings.recv()).await;
    assert_eq!(rung.unwrap().unwrap(), "tea");
}

/// The timer needs up to one interval to see an entry's time, and up to another one to see that a
/// reminder is due.
#[tokio::test(start_paused = true)]
async fn a_reminder_is_never_early_and_at_most_two_timer_intervals_late() {
    let (state, signals) = State::new(Reminders::default(), None);
    let mut machine = state.machine();
    machine.event(&diwan_storage_log::Event::StartLeading { epoch: 1 });

    let started = tokio::time::Instant::now();
    let machine = Arc::new(parking_lot::Mutex::new(machine));
    let propose = proposer_fn(move |entry: Bytes, _| {
        let response = machine.lock().apply(diwan_storage_log::Command {
            index: 1,
            epoch: 1,
            time: LogTime(1_800_000_000_000_000 + started.elapsed().as_micros() as u64),
            version: 1,
            data: &entry,
        });
        Box::pin(async move { Ok(response) })
    });

    let options = host_options(state, signals, propose);
    let (ring, mut rings) = tokio::sync::mpsc::unbounded_channel();
    let on_effect = move |_: &Host<Reminders>, name: String| ring.send(name).unwrap();
    let host = diwan_storage_service_host::start(options, on_effect, |()| {});

    // The reminders are created, and become due, at all distances from a tick of the timer.
    for offset_ms in 0..Reminders::TIMER_INTERVAL.as_millis() as u64 {
        tokio::time::advance(Duration::from_millis(offset_ms)).await;
        let name = offset_ms.to_string();
        let after_ms = 1_000 + offset_ms;
        let due = tokio::time::Instant::now() + Duration::from_millis(after_ms);

        host.submit(Command::Remind { name, after_ms })
            .await
            .unwrap();
        let rung = tokio::time::timeout(wait_timeout(), rings.recv()).await;
        assert_eq!(rung.unwrap(), Some(offset_ms.to_string()));

        let lateness = tokio::time::Instant::now().checked_duration_since(due);
        assert!(
            lateness.is_some_and(|lateness| lateness <= 2 * Reminders::TIMER_INTERVAL),
            "offset {offset_ms} ms: late by {lateness:?}"
        );
    }
}

#[tokio::test]
async fn merged_batches_respect_the_size_limit() {
    let (state, signals) = State::new(Reminders::default(), None);
    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
    let propose = proposer_fn(move |entry: Bytes, _| {
        let count = Reminders::decode(&entry).len();
        sender.send(count).unwrap();
        let responses = Reminders::encode_responses(&vec![true; count]);
        Box::pin(async { Ok(responses) })
    });

    let options = host_options(state, signals, propose);
    let host = diwan_storage_service_host::start(options, |_, _| {}, |()| {});

    let submit_commands = |count| host.submit_all(vec![Command::Heard("tea".to_owned()); count]);
    let responses = tokio::join!(
        submit_commands(600),
        submit_commands(400),
        submit_commands(1_001),
        submit_commands(1)
    );
    let responses = [responses.0, responses.1, responses.2, responses.3];
    let counts = responses.map(|responses| responses.unwrap().len());
    assert_eq!(counts, [600, 400, 1_001, 1]);

    for entry in [1_000, 1_001, 1] {
        assert_eq!(receiver.recv().await, Some(entry));
    }

    let host = host.without_batching();
    let submit_commands = |count| host.submit_all(vec![Command::Heard("tea".to_owned()); count]);
    let (first, second) = tokio::join!(submit_commands(2), submit_commands(3));
    assert_eq!((first, second), (Ok(vec![true; 2]), Ok(vec![true; 3])));

    for entry in [2, 3] {
        assert_eq!(receiver.recv().await, Some(entry));
    }
}

#[tokio::test]
async fn early_submission_returns_before_the_entry_is_durable() {
    let (state, signals) = State::new(Reminders::default(), None);
    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();

    // Simulate a leader with a slow disk: the test decides when each entry completes.
    let propose = proposer_fn(move |_: Bytes, on_accepted| {
        let (durable, response) = tokio::sync::oneshot::channel::<Bytes>();
        sender.send(durable).unwrap();
        on_accepted.unwrap()();
        Box::pin(async {
            response
                .await
                .map_err(|_| AttemptError::Unknown("died".into()))
        })
    });

    let options = host_options(state, signals, propose);
    let host = diwan_storage_service_host::start(options, |_, _| {}, |()| {});
    let command = || Command::Heard("tea".to_owned());

    let Ok(diwan_storage_service_host::EarlyResult::Accepted(outcome)) =
        host.submit_early(vec![command()], Duration::ZERO).await
    else {
        panic!("expected an immediate result");
    };

    drop(receiver.recv().await);
    assert!(matches!(outcome.await, Err(SubmitError::Unknown(_))));
}

#[tokio::test(start_paused = true)]
async fn submissions_retry_only_safe_failures_until_their_deadline() {
    use AttemptError::{Rejected, Unavailable, Unknown};
    let timeout = Duration::from_secs(3);

    // The milliseconds until `submit`, `submit_once` and `submit_repeatedly` fail.
    for (error, expected_ms) in [
        (Unavailable("no leader".into()), [2_000, 3_000, 3_000]),
        (Rejected("disk full".into()), [0, 3_000, 3_100]),
        (Unknown("leader changed".into()), [0, 0, 3_100]),
    ] {
        let (state, signals) = State::new(Reminders::default(), None);
        let failure = error.clone();
        let propose = proposer_fn(move |entry, _| {
            assert_eq!(Reminders::decode(&entry).len(), 1);
            std::future::ready(Err(failure.clone()))
        });
        let host = diwan_storage_service_host::start(
            host_options(state, signals, propose),
            |_, _| {},
            |()| {},
        );

        let hosts = [host.without_batching(), host];
        let kinds = expected_ms.into_iter().enumerate();
        for (host, (kind, expected_ms)) in hosts
            .iter()
            .flat_map(|host| repeat(host).zip(kinds.clone()))
        {
            let started = tokio::time::Instant::now();
            let command = Command::Heard("tea".into());
            let result = match kind {
                0 => host.submit(command).await,
                1 => host.submit_once(command, timeout).await,
                _ => host.submit_repeatedly(command, timeout).await,
            };
            assert_eq!(result, Err(error.clone().into()));
            assert_eq!(
                started.elapsed().as_millis(),
                expected_ms,
                "{error}, {kind}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_accepted_command_is_retried_if_it_was_not_applied() {
    let (state, signals) = State::new(Reminders::default(), None);
    let propose = proposer_fn(|_, on_accepted| async {
        let Some(on_accepted) = on_accepted else {
            return Ok(Reminders::encode_responses(&[true]));
        };
        on_accepted();
        tokio::time::sleep(Duration::from_millis(1)).await;
        Err(AttemptError::Unavailable("no leader".into()))
    });

    let host = diwan_storage_service_host::start(
        host_options(state, signals, propose),
        |_, _| {},
        |()| {},
    );
    let early = host.submit_early(vec![Command::Heard("tea".into())], Duration::from_secs(1));
    let Ok(diwan_storage_service_host::EarlyResult::Accepted(outcome)) = early.await else {
        panic!("it was not accepted");
    };

    assert_eq!(outcome.await, Ok(vec![true]));
}
