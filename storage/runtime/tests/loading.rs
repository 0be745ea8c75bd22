//! Tests that a node keeps running while a state machine slowly loads a snapshot, and that the
//! machine receives the missed events afterwards.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::io::ErrorKind;
use std::time::Duration;

use diwan_storage_log::Event;
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::CopyError;
use diwan_testkit::eventually_async;

use crate::support::*;

#[tokio::test]
async fn node_serves_other_groups_while_a_snapshot_loads() {
    let ids = free_peer_ids("127.0.0.1", 3);
    let groups = || {
        let mut slow = counter_group("slow", &ids);
        slow.snapshot_keep_entries = 0;
        vec![slow, counter_group("other", &ids)]
    };

    // Two of three members commit ten commands, and compact their logs completely. The metrics sort
    // the groups by name, so `other` is group 0 and `slow` is group 1.
    let mut nodes: Vec<TestNode> = ids[..2]
        .iter()
        .map(|id| TestNode::start(id, groups(), |_| {}))
        .collect();
    for _ in 0..10 {
        commit_on_any(&nodes, "slow").await;
    }

    for node in &nodes {
        node.wait_for_metrics("all commands", |metrics| {
            metrics.groups[1].status.applied > 10
        })
        .await;
        node.handle.run(|node| node.snapshot("slow"));
        node.wait_for_metrics("a snapshot", |metrics| {
            metrics.groups[1].snapshot_index > 10
        })
        .await;
    }

    // The third member fetches the snapshot, and blocks while loading it.
    let (slow, event_receiver, finish_load) = diwan_testkit::BlockingLoadStateMachine::new();
    let mut with_slow = groups();
    with_slow[0].machine = Box::new(|| Box::new(slow));
    nodes.push(TestNode::start(&ids[2], with_slow, |_| {}));
    let late_node = &nodes[2];
    late_node
        .wait_for_metrics("loading", |metrics| metrics.groups[1].snapshot_loading)
        .await;

    // Meanwhile the node applies another group's commands, and the loading group gets a new leader.
    let count = commit_on_any(&nodes, "other").await;
    late_node
        .wait_for_metrics("the other group's commands", |metrics| {
            metrics.groups[0].status.applied > count
        })
        .await;

    let leader_of =
        |metrics: &diwan_storage_runtime::NodeMetrics| metrics.groups[1].status.leader.clone();
    let old_leader = leader_of(&late_node.metrics().await);
    let new_leader: PeerId = ids[..2]
        .iter()
        .find(|id| Some(*id) != old_leader.as_ref())
        .unwrap()
        .clone();
    eventually_async("the leadership transfer", async || {
        let current = leader_of(&late_node.metrics().await);
        if current.as_ref() == Some(&new_leader) {
            return Ok(());
        }

        for node in &nodes[..2] {
            let new_leader = new_leader.clone();
            node.handle
                .run(move |node| drop(node.transfer("slow", &new_leader)));
        }
        Err(current)
    })
    .await;

    // A snapshot request during the load is harmless, and nothing has been applied yet.
    late_node.handle.run(|node| node.snapshot("slow"));
    assert_eq!(late_node.metrics().await.groups[1].status.applied, 0);

    // A backup fails instead of waiting for a node that applies nothing.
    eventually_async("a failed copy", async || {
        let node = late_node.handle.clone();
        let copy = move || node.copy_log("slow", Duration::from_millis(300)).map(drop);
        match tokio::task::spawn_blocking(copy).await.unwrap() {
            Err(CopyError::Io(_, error)) if error.kind() == ErrorKind::TimedOut => Ok(()),
            Err(error) => Err(error),
            Ok(()) => panic!("the copy lacks acknowledged writes"),
        }
    })
    .await;

    // After the load, the group continues at the eleventh command.
    finish_load.send(()).unwrap();
    late_node
        .wait_for_metrics("its own state", |metrics| {
            metrics.groups[1].status.applied > 10
        })
        .await;
    let count = commit_on_any(&nodes, "slow").await;
    assert_eq!(count, 11);

    // The state machine learned of the new leader before the event of the restore.
    let events: Vec<Event> = event_receiver.try_iter().collect();
    let following_position = events.iter().rposition(
|event| matches!(event, Event::Following { leader, .. } if *leader == new_leader.to_string()),
);
    let restored_position = events
        .iter()
        .position(|event| matches!(event, Event::Restored { .. }));
    assert!(
        following_position.is_some() && following_position < restored_position,
        "{events:?}"
    );
}
