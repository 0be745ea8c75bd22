//! Tests that a retrying client's commands are applied once, and that log time is continuous, while
//! the leader of three nodes restarts repeatedly.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_log::{
    Command, Committed, LogTime, Once, ProposalError, Sequences, SessionId, SnapshotWriter,
    StateMachine,
};
use diwan_storage_raft::{Configuration, PeerId};
use diwan_storage_runtime::{GroupOptions, NodeHandle, NodeOptions};
use diwan_testkit::eventually_async;
use parking_lot::Mutex;
use tokio::sync::oneshot;

const GROUP: &str = "sum";

/// The sum of all commands, and the time of the last one.
#[derive(Clone, Default)]
struct SumMachine(Arc<Mutex<(u64, u64)>>);

impl StateMachine for SumMachine {
    fn apply(&mut self, command: Command<'_>) -> Bytes {
        let mut state = self.0.lock();
        assert!(command.time.0 >= state.1, "time went back");
        state.0 += u64::from(command.data[0]);
        state.1 = command.time.0;
        state.0.to_string().into()
    }

    fn snapshot(&mut self) -> SnapshotWriter {
        let state = *self.0.lock();
        Box::new(move |out: &mut dyn Write| {
            out.write_all(&state.0.to_be_bytes())?;
            out.write_all(&state.1.to_be_bytes())
        })
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut number = [0; 8];
        let mut next = || {
            snapshot.read_exact(&mut number)?;
            io::Result::Ok(u64::from_be_bytes(number))
        };
        *self.0.lock() = (next()?, next()?);
        Ok(())
    }
}

fn start_member(id: &PeerId, members: &[PeerId], data: &Path) -> (NodeHandle, SumMachine) {
    let sum = SumMachine::default();
    let machine = sum.clone();
    let mut group = GroupOptions::new(GROUP, Configuration::of(members.to_vec()), move || {
        Box::new(machine)
    });
    group.election_timeout = Duration::from_millis(200);
    let options = NodeOptions::new(id.clone(), data.join(id.port().to_string()));
    (
        diwan_storage_runtime::start(options, vec![group]).unwrap(),
        sum,
    )
}

async fn add_once(node: &NodeHandle, once: Once, number: u8) -> Result<Committed, ProposalError> {
    let (sender, receiver) = oneshot::channel();
    node.run(move |node| {
        node.propose_once(GROUP, once, Bytes::copy_from_slice(&[number]), |result| {
            let _ = sender.send(result);
        });
    });
    // A stopping node may never respond.
    match tokio::time::timeout(Duration::from_secs(2), receiver).await {
        Ok(Ok(result)) => result,
        _ => Err(ProposalError::Unknown),
    }
}

async fn open_client_session(nodes: &[(NodeHandle, SumMachine)]) -> SessionId {
    let mut candidates = nodes.iter().cycle();
    eventually_async("a session", async || {
        let (node, _) = candidates.next().unwrap();

        let (sender, receiver) = oneshot::channel();
        node.run(move |node| {
            node.open_session(GROUP, |result| {
                let _ = sender.send(result);
            });
        });
        receiver.await.unwrap_or(Err(ProposalError::Unknown))
    })
    .await
}

async fn leader_index(nodes: &[(NodeHandle, SumMachine)]) -> Option<usize> {
    for (index, (node, _)) in nodes.iter().enumerate() {
        if node.query(|node| node.metrics().groups[0].leading).await? {
            return Some(index);
        }
    }
    None
}

#[tokio::test]
async fn retried_commands_are_applied_once_across_leader_restarts() {
    let data = tempfile::tempdir().unwrap();
    let members = crate::support::free_peer_ids("127.0.0.1", 3);
    let mut nodes: Vec<_> = members
        .iter()
        .map(|id| start_member(id, &members, data.path()))
        .collect();

    // Each round adds a number with at least two attempts. The sum shows that it was added only
    // once.
    let mut sequences = Sequences::new(open_client_session(&nodes).await);
    let mut sum = 0;
    let mut attempts = 0;
    for round in 0..120u64 {
        let number = (round % 7) as u8;
        sum += u64::from(number);
        let sequence = sequences.begin().sequence;
        let mut first_commit = None;

        if round % 40 == 20
            && let Some(index) = leader_index(&nodes).await
        {
            // Stop the leader while the command is in flight, then restart it.
            let node = nodes[index].0.clone();
            let (_, result) = tokio::join!(
                node.stop(),
                add_once(&nodes[index].0, sequences.again(sequence), number)
            );
            first_commit = result.ok();
            nodes[index] = start_member(&members[index], &members, data.path());
        }

        // Retry once more even after receiving the response.
        let mut retry_once_more = true;
        for (node, _) in nodes.clone().iter().cycle() {
            attempts += 1;
            match add_once(node, sequences.again(sequence), number).await {
                Ok(committed) => {
                    let first = first_commit.get_or_insert_with(|| committed.clone());
                    assert_eq!(committed.answer, first.answer);
                    if !std::mem::take(&mut retry_once_more) {
                        break;
                    }
                }
                Err(ProposalError::NotLeader { .. } | ProposalError::Unknown) => {
                    tokio::time::sleep(Duration::from_millis(2)).await;
                }
                Err(error) => panic!("{error}"),
            }
        }

        sequences.settle(sequence);
        assert_eq!(first_commit.unwrap().answer, sum.to_string());
    }
    assert!(attempts >= 240, "{attempts} tries");

    let leader_position = leader_index(&nodes).await.unwrap();
    let metrics = nodes[leader_position]
        .0
        .query(|node| node.metrics())
        .await
        .unwrap();
    assert_eq!(metrics.groups[0].sessions, 1);
    assert_ne!(metrics.groups[0].time, LogTime(0));

    // The response to a settled command is discarded, but its retry gets a distinct error.
    let settled_command = Once {
        sequence: 3,
        ..sequences.again(0)
    };
    assert_eq!(
        add_once(&nodes[leader_position].0, settled_command, 1).await,
        Err(ProposalError::Settled { sequence: 3 })
    );

    for (node, _) in &nodes {
        node.stop().await;
    }
}
