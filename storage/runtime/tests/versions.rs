//! Tests of a rolling upgrade under load. The new command version takes effect at the same index on
//! all replicas, and only after the last node is upgraded.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use diwan_storage_log::provider::{ExternalLog, Kind, Proposed, Read as ReadCallback, Versions};
use diwan_storage_log::{Command, SnapshotWriter, StateMachine};
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::{GroupOptions, NodeMetrics, NodeOptions, StartError};
use diwan_testkit::eventually_async;
use tokio::sync::mpsc;

use crate::support::*;

const GROUP: &str = "sum";

/// State machine that adds 1 per command in version 1, and 1000 from version 2 on.
struct VersionedSum {
    supported_version: u32,
    sum: Arc<AtomicU64>,
}

impl StateMachine for VersionedSum {
    fn version(&self) -> u32 {
        self.supported_version
    }

    fn apply(&mut self, command: Command<'_>) -> Bytes {
        let increment = match (self.supported_version, command.version) {
            // A version 1 binary always uses the old behavior.
            (1, _) | (_, 1) => 1,
            _ => 1000,
        };
        self.sum.fetch_add(increment, Relaxed);
        increment.to_string().into()
    }

    fn snapshot(&mut self) -> SnapshotWriter {
        let sum = self.sum.load(Relaxed).to_be_bytes();
        Box::new(move |out: &mut dyn io::Write| out.write_all(&sum))
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut sum = [0; 8];
        snapshot.read_exact(&mut sum)?;
        self.sum.store(u64::from_be_bytes(sum), Relaxed);
        Ok(())
    }
}

/// An external log that never reaches version 2 and reports each upgrade attempt.
struct NeverUpgradedLog(mpsc::UnboundedSender<Kind>);

impl ExternalLog for NeverUpgradedLog {
    fn propose(&self, kind: Kind, _: Bytes, _: Proposed) {
        let _ = self.0.send(kind);
    }

    fn read(&self, _: ReadCallback) {}

    fn members(&self) -> Vec<String> {
        Vec::new()
    }

    fn leads(&self) -> bool {
        true
    }

    fn versions(&self) -> Versions {
        Versions { log: 1, program: 2 }
    }
}

/// Waits until a node has queried the members' versions for all logs that it leads.
async fn wait_for_version_round(node: &TestNode) {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    node.handle
        .run(|node| node.host("waiting", std::rc::Rc::new(NeverUpgradedLog(sender))));
    // All logs are queried in each round, so a second attempt here shows that a full round has
    // finished.
    for _ in 0..2 {
        assert_eq!(receiver.recv().await, Some(Kind::Version(2)));
    }
}

/// Transfers leadership until `id` is the leader.
async fn transfer_leadership_to(nodes: &[TestNode], id: &PeerId) {
    let is_leader = |observed: &NodeMetrics| observed.id == *id && observed.groups[0].leading;
    eventually_async("the leadership transfer", async || {
        let metrics = nodes[2].metrics().await;
        if is_leader(&metrics) {
            return Ok(());
        }

        for node in nodes {
            let id = id.clone();
            node.handle.run(move |node| drop(node.transfer(GROUP, &id)));
        }
        Err(metrics)
    })
    .await;
}

#[tokio::test]
async fn new_version_takes_effect_after_the_last_node_is_upgraded() {
    let data = tempfile::tempdir().unwrap();
    let ids = free_peer_ids("127.0.0.1", 3);
    let path = |id: &PeerId| data.path().join(id.port().to_string());
    let sums: Vec<Arc<AtomicU64>> = ids.iter().map(|_| Arc::default()).collect();

    let group_options = |index: usize, supported_version| -> GroupOptions {
        let sum = sums[index].clone();
        sum.store(0, Relaxed);
        let mut group = counter_group(GROUP, &ids);
        group.machine = Box::new(move || {
            Box::new(VersionedSum {
                supported_version,
                sum,
            })
        });
        group
    };

    let start = |index: usize, supported_version| {
        TestNode::start(
            &ids[index],
            vec![group_options(index, supported_version)],
            |options| options.data = path(&ids[index]),
        )
    };

    let add_ones = async |nodes: &[TestNode]| {
        for _ in 0..20 {
            assert_eq!(commit_on_any(nodes, GROUP).await, 1);
        }
    };

    // Upgrade the nodes one at a time. Until the last one, a command adds 1, even under an upgraded
    // leader.
    let mut nodes: Vec<TestNode> = (0..3).map(|index| start(index, 1)).collect();
    wait_until_all_can_vote(&nodes).await;
    for (index, id) in ids.iter().enumerate() {
        let old = nodes.remove(0);
        tokio::join!(add_ones(&nodes), old.handle.stop());
        nodes.push(start(index, 2));
        if index < 2 {
            transfer_leadership_to(&nodes, id).await;
            wait_for_version_round(&nodes[2]).await;
            add_ones(&nodes).await;
        }
    }

    // Now the log's version rises, and a command adds 1000.
    while commit_on_any(&nodes, GROUP).await == 1 {}
    assert_eq!(commit_on_any(&nodes, GROUP).await, 1000);

    // All nodes have switched at the same entry, so their sums agree.
    let mut last_index = 0;
    for node in &nodes {
        last_index = last_index.max(node.metrics().await.groups[0].status.last.index);
    }
    for node in &nodes {
        let applied = |observed: &NodeMetrics| observed.groups[0].status.applied >= last_index;
        node.wait_for_metrics("all is applied", applied).await;
    }

    let sums: Vec<u64> = sums.iter().map(|sum| sum.load(Relaxed)).collect();
    assert_eq!(sums, [sums[0]; 3]);

    // Restart the old release, first on the upgraded log and then on a snapshot of it.
    nodes[0].handle.stop().await;
    let failed = start(0, 1).handle.failed().await;
    assert!(
        failed.contains("start a release that supports version 2"),
        "{failed}"
    );

    nodes[1].handle.run(|node| node.snapshot(GROUP));
    let has_snapshot = |observed: &NodeMetrics| observed.groups[0].snapshots_taken == 1;
    nodes[1].wait_for_metrics("a snapshot", has_snapshot).await;
    nodes[1].handle.stop().await;

    let options = NodeOptions::new(ids[1].clone(), path(&ids[1]));
    let restart = diwan_storage_runtime::start(options, vec![group_options(1, 1)]);
    assert!(matches!(restart, Err(StartError::Version { .. })));
}
