//! Tests of a node with two logs in a real store, where one log is slow to load a snapshot.

use std::rc::Rc;
use std::sync::mpsc;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_external_runtime::{Host, LogOptions, LogStatus, Options};
use diwan_storage_log::Event;
use diwan_storage_log::provider::{ExternalLog, Kind};
use diwan_testkit::{Etcd, Postgres, eventually_async};
use tokio::sync::oneshot;
use tokio::task::LocalSet;

use super::connect_client;

const LEASE: Duration = Duration::from_millis(600);

/// Starts a node with the logs `slow` and `other_log`. Also returns the events of `slow` and a
/// sender that lets it finish loading a snapshot.
async fn start_host(url: &str, node: &str) -> (Host, mpsc::Receiver<Event>, mpsc::Sender<()>) {
    let client = connect_client(url).await.unwrap();
    let options = Options {
        node: node.into(),
        members: vec![node.into()],
        lease: LEASE,
        lease_reads: false,
        snapshot_log_bytes: 1 << 20,
        snapshot_bytes_max: 1 << 20,
        seed: 1,
    };

    let slow = |name: &str| {
        let (slow, events, finish_load) = diwan_testkit::BlockingLoadStateMachine::new();
        let log = LogOptions {
            name: name.into(),
            plain: false,
            machine: Box::new(|| Box::new(slow)),
        };
        (log, events, finish_load)
    };

    let (log, events, finish_load) = slow("slow");
    let (other_log, ..) = slow("other");
    let failed = |reason| panic!("{reason}");
    let host = Host::start(client, options, vec![log, other_log], failed).await;
    (host.unwrap(), events, finish_load)
}

/// Retries a proposal until it is applied, and returns the number of commands in the log. An
/// attempt with an unknown outcome may be one of them.
async fn commit_with_retries(host: &Host, name: &str) -> u64 {
    let log = log_by_name(host, name);
    eventually_async(&format!("a commit in {name}"), async || {
        let (sender, receiver) = oneshot::channel();
        let done = Box::new(|result| drop(sender.send(result)));
        log.propose(Kind::Command, Bytes::new(), done);

        match receiver.await.unwrap() {
            Ok(committed) => Ok(str::from_utf8(&committed.answer).unwrap().parse().unwrap()),
            Err(error) => Err((error, host.status())),
        }
    })
    .await
}

fn log_by_name(host: &Host, name: &str) -> Rc<dyn ExternalLog> {
    host.logs()
        .find(|(log_name, _)| *log_name == name)
        .unwrap()
        .1
}

#[track_caller]
fn wait_for_logs(
    host: &Host,
    expected: &str,
    is_expected: impl Fn(&[LogStatus]) -> bool,
) -> impl Future<Output = ()> {
    eventually_async(expected, async move || {
        let logs = host.status();
        is_expected(&logs).then_some(()).ok_or(logs)
    })
}

/// Checks that a node keeps serving one log while the state machine of another is loading a
/// snapshot.
async fn check_node_serves_during_snapshot_load(url: String) {
    // The first node leaves a snapshot of the log `slow`.
    let (first, ..) = start_host(&url, "first").await;
    let mut count = 0;
    while count < 10 {
        count = commit_with_retries(&first, "slow").await;
    }

    first.snapshot("slow");
    wait_for_logs(&first, "a snapshot", |logs| {
        logs[0].status.snapshot.is_some()
    })
    .await;
    first.stop(LEASE).await;

    // The second node blocks while it loads that snapshot.
    let (second, event_receiver, finish_load) = start_host(&url, "second").await;
    wait_for_logs(&second, "the other log", |logs| logs[1].leading).await;

    // Keep writing for longer than the lease.
    for _ in 0..20 {
        commit_with_retries(&second, "other").await;
        tokio::time::sleep(LEASE / 10).await;
    }

    // It has never lost the other log, and has not restored `slow` yet.
    let logs = second.status();
    assert_eq!(
        (logs[1].counts.leaderships, logs[0].counts.snapshots.1),
        (1, 0)
    );

    // It leads `slow` only after the restore, and continues after the snapshot's commands.
    finish_load.send(()).unwrap();
    assert!(commit_with_retries(&second, "slow").await > count);

    let events: Vec<Event> = event_receiver.try_iter().collect();
    let position_of = |is_match: fn(&Event) -> bool| events.iter().position(is_match);
    let restored = position_of(|event| matches!(event, Event::Restored { .. }));
    let started_leading = position_of(|event| matches!(event, Event::StartLeading { .. }));
    assert!(
        restored.is_some() && restored < started_leading,
        "{events:?}"
    );
}

#[tokio::test]
#[ignore = "needs etcd and PostgreSQL"]
async fn etcd_node_serves_other_logs_while_a_snapshot_loads() {
    let etcd = Etcd::start(&[]);
    let test = check_node_serves_during_snapshot_load(etcd.url());
    LocalSet::new().run_until(test).await;
}

#[tokio::test]
#[ignore = "needs etcd and PostgreSQL"]
async fn postgres_node_serves_other_logs_while_a_snapshot_loads() {
    let postgres = Postgres::start("");
    let test = check_node_serves_during_snapshot_load(postgres.url());
    LocalSet::new().run_until(test).await;
}
