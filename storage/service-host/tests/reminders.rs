//! Tests of the host with a small service: reminders that ring at least once when due, until they
//! are acknowledged. It runs on three real nodes with a leader failure, and in the simulator with
//! all faults.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use diwan_log::{LogTime, SnapshotWriter};
use diwan_raft::{Configuration, PeerId};
use diwan_runtime::{GroupOptions, NodeHandle, NodeOptions};
use diwan_service_host::{
    AttemptError, Context, Host, Output, Service, State, SubmitError, barrier_fn, json, proposer_fn,
};
use diwan_sim::Random;
use diwan_sim::service::{Script, live};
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

    fn encode_answers(answers: &[bool]) -> Bytes {
        json::encode(answers)
    }

    fn decode_answers(content: &[u8]) -> Vec<bool> {
        json::decode(content)
    }

    fn apply(&mut self, at: Context, command: Command, output: &mut Output<Self>) -> bool {
        let done = match command {
            Command::Remind { name, after_ms } => {
                let due_us = at.now.0 + after_ms * 1_000;
                self.0.entry(name).or_insert((due_us, None));
                true
            }
            Command::Heard(name) => self.0.remove(&name).is_some(),
            Command::Tick => true,
        };
        for (name, (due_us, rang)) in &mut self.0 {
            if *due_us <= at.now.0 && rang.is_none() {
                *rang = Some(at.epoch);
                output.effect(name.clone());
            }
        }
        done
    }

    fn due(&self) -> Option<LogTime> {
        let waiting = self.0.values().filter(|(_, rang)| rang.is_none());
        waiting.map(|(due_us, _)| LogTime(*due_us)).min()
    }

    fn tick() -> Command {
        Command::Tick
    }

    fn outstanding(&self, epoch: u64, piece: usize) -> Option<Vec<String>> {
        let rang_before = |rang: &Option<u64>| rang.is_some_and(|rang| rang < epoch);
        let names = self.0.iter().filter(|(_, (_, rang))| rang_before(rang));
        (piece == 0).then(|| names.map(|(name, _)| name.clone()).collect())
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
struct Clients {
    promised: BTreeSet<String>,
    heard: BTreeSet<String>,
    /// Seeded bug: effects are reported as done without being executed.
    is_deaf: bool,
}

impl Script for Clients {
    type Service = Reminders;

    fn service(&self) -> Reminders {
        Reminders::default()
    }

    fn command(&mut self, random: &mut Random) -> Command {
        let name = format!("{:x}", random.bits());
        let after_ms = random.below(20_000);
        Command::Remind { name, after_ms }
    }

    fn answered(&mut self, command: &Command, _: bool) {
        if let Command::Remind { name, .. } = command {
            self.promised.insert(name.clone());
        }
    }

    fn perform(&mut self, name: String) -> Command {
        if !self.is_deaf {
            self.heard.insert(name.clone());
        }
        Command::Heard(name)
    }

    fn check(&self, state: &Reminders) -> Result<(), String> {
        match self.promised.difference(&self.heard).next() {
            Some(name) => Err(format!("reminder {name} never rang")),
            None if !state.0.is_empty() => Err("reminders are left".into()),
            None => Ok(()),
        }
    }
}

#[test]
fn every_reminder_is_heard_whatever_happens() {
    for seed in 0..diwan_sim::sample_size(200) {
        let report = live(seed, Clients::default());
        assert!(report.violation.is_none(), "{report}");
        assert!(report.counts.get("leaders crashed") > 0);
    }
    let is_deaf = true;
    let deaf = Clients {
        is_deaf,
        ..Clients::default()
    };
    assert!(live(1, deaf).violation.is_some());
}

/// Returns host options whose read barrier always succeeds immediately.
fn options(
    state: State<Reminders>,
    signals: diwan_service_host::Signals<Reminders>,
    propose: Arc<dyn diwan_service_host::Proposer>,
) -> diwan_service_host::Options<Reminders> {
    diwan_service_host::Options {
        state,
        signals,
        propose,
        barrier: barrier_fn(|| true),
    }
}

fn host(
    node: &NodeHandle,
    state: State<Reminders>,
    signals: diwan_service_host::Signals<Reminders>,
    rings: mpsc::Sender<String>,
) -> Host<Reminders> {
    let node = node.clone();
    let propose = proposer_fn(move |entry: Bytes, _| {
        let node = node.clone();
        Box::pin(async move {
            let committed = node.propose("reminders", entry).await;
            let committed = committed.map_err(|error| AttemptError::Unknown(error.to_string()));
            Ok(committed?.answer)
        })
    });
    let options = options(state, signals, propose);
    let ring = move |host: &Host<Reminders>, name: String| {
        rings.send(name.clone()).unwrap();
        let host = host.clone();
        tokio::spawn(async move {
            let heard = Command::Heard(name);
            host.submit_repeatedly(heard, Duration::from_secs(10)).await
        });
    };
    diwan_service_host::start(options, ring, |()| {})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reminders_survive_the_node_that_leads() {
    let root = tempfile::tempdir().unwrap();
    let ids = Vec::from_iter((0..3).map(|_| PeerId::new("127.0.0.1", free_port())));
    let (rings, heard) = mpsc::channel();
    let mut nodes = Vec::new();
    for id in &ids {
        let (state, signals) = State::new(Reminders::default(), None);
        let machine = state.clone();
        let group = GroupOptions::new("reminders", Configuration::of(ids.clone()), move || {
            machine.machine()
        });
        let node = diwan_runtime::start(
            NodeOptions::new(id.clone(), root.path().join(id.to_string())),
            vec![group],
        )
        .unwrap();
        nodes.push((node.clone(), host(&node, state, signals, rings.clone())));
    }
    let remind = |name: &str, after_ms| Command::Remind {
        name: name.into(),
        after_ms,
    };
    let timeout = wait_timeout();
    nodes[0]
        .1
        .submit_repeatedly(remind("now", 0), timeout)
        .await
        .unwrap();
    assert_eq!(heard.recv_timeout(timeout).unwrap(), "now");
    // A member that started empty votes only once it has caught up.
    for (node, _) in &nodes {
        eventually_async("the member to catch up", async || {
            let status = node.ask(|node| node.status("reminders")).await.flatten();
            status.is_some_and(|status| status.applied > 0 && status.catching_up_to.is_none())
        })
        .await;
    }
    nodes[1]
        .1
        .submit_repeatedly(remind("later", 1_500), timeout)
        .await
        .unwrap();
    let status = nodes[0].0.ask(|node| node.status("reminders")).await;
    let leader = status.flatten().unwrap().leader.unwrap();
    let place = ids.iter().position(|id| *id == leader).unwrap();
    nodes.remove(place).0.stop().await;
    while heard.recv_timeout(timeout).unwrap() != "later" {}
}

/// A reminder must ring even if the node has only a snapshot, which does not contain the log time.
#[tokio::test]
async fn what_a_snapshot_holds_rings_though_nobody_asks() {
    let (state, signals) = State::new(Reminders::default(), None);
    let mut machine = state.machine();
    machine
        .restore(&mut &br#"{"tea":[1800000000000000,null]}"#[..])
        .unwrap();
    machine.event(&diwan_log::Event::StartLeading { epoch: 2 });
    let machine = Arc::new(std::sync::Mutex::new(machine));
    let propose = proposer_fn(move |entry: Bytes, _| {
        let answer = machine.lock().unwrap().apply(diwan_log::Command {
            index: 9,
            epoch: 2,
            time: LogTime(1_800_000_000_000_001),
            version: 1,
            data: &entry,
        });
        Box::pin(async move { Ok(answer) })
    });
    let options = options(state, signals, propose);
    let (ring, mut rings) = tokio::sync::mpsc::unbounded_channel();
    diwan_service_host::start(options, move |_, name| ring.send(name).unwrap(), |()| {});
    let heard = tokio::time::timeout(wait_timeout(), rings.recv()).await;
    assert_eq!(heard.unwrap().unwrap(), "tea");
}

#[tokio::test]
async fn what_comes_together_makes_no_entry_too_large_for_others() {
    let (state, signals) = State::new(Reminders::default(), None);
    let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
    let propose = proposer_fn(move |entry: Bytes, _| {
        let count = Reminders::decode(&entry).len();
        tell.send(count).unwrap();
        let answers = Reminders::encode_answers(&vec![true; count]);
        Box::pin(async { Ok(answers) })
    });
    let options = options(state, signals, propose);
    let host = diwan_service_host::start(options, |_, _| {}, |()| {});
    let heard = |count| host.submit_all(vec![Command::Heard("tea".to_owned()); count]);
    let answers = tokio::join!(heard(600), heard(400), heard(1_001), heard(1));
    let answers = [answers.0, answers.1, answers.2, answers.3];
    let counts = answers.map(|answers| answers.unwrap().len());
    assert_eq!(counts, [600, 400, 1_001, 1]);
    for entry in [1_000, 1_001, 1] {
        assert_eq!(told.recv().await, Some(entry));
    }
}

#[tokio::test]
async fn a_command_that_may_be_lost_waits_for_no_disk() {
    let (state, signals) = State::new(Reminders::default(), None);
    let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
    // Simulate a leader with a slow disk: the test decides when each entry completes.
    let propose = proposer_fn(move |_: Bytes, taken| {
        let (durable, answer) = tokio::sync::oneshot::channel::<Bytes>();
        tell.send(durable).unwrap();
        taken.unwrap()();
        Box::pin(async {
            answer
                .await
                .map_err(|_| AttemptError::Unknown("died".into()))
        })
    });
    let options = options(state, signals, propose);
    let host = diwan_service_host::start(options, |_, _| {}, |()| {});
    let heard = || Command::Heard("tea".to_owned());
    let Ok(diwan_service_host::Early::Accepted(rest)) =
        host.submit_early(vec![heard()], Duration::ZERO).await
    else {
        panic!("it waited");
    };
    drop(told.recv().await);
    assert!(matches!(rest.await, Err(SubmitError::Unknown(_))));
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_submission_retries_only_what_is_safe_and_keeps_its_deadline() {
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
        let host = diwan_service_host::start(options(state, signals, propose), |_, _| {}, |()| {});
        for (kind, expected_ms) in expected_ms.into_iter().enumerate() {
            let (started, command) = (tokio::time::Instant::now(), Command::Heard("tea".into()));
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
            return Ok(Reminders::encode_answers(&[true]));
        };
        on_accepted();
        tokio::time::sleep(Duration::from_millis(1)).await;
        Err(AttemptError::Unavailable("no leader".into()))
    });
    let host = diwan_service_host::start(options(state, signals, propose), |_, _| {}, |()| {});
    let early = host.submit_early(vec![Command::Heard("tea".into())], Duration::from_secs(1));
    let Ok(diwan_service_host::Early::Accepted(outcome)) = early.await else {
        panic!("it was not accepted");
    };
    assert_eq!(outcome.await, Ok(vec![true]));
}
