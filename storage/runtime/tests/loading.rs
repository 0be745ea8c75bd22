//! Tests that a node keeps running while a state machine slowly loads a snapshot, and that the
//! machine receives the missed events afterwards.
#![allow(clippy::unwrap_used, reason = "a test")]

use diwan_storage_log::Event;
use diwan_storage_raft::PeerId;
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

    let (slow, event_receiver, finish_load) = diwan_testkit::SlowMachine::new();
    let mut with_slow = groups();
    with_slow[0].machine = Box::new(|| Box::new(slow));
    nodes.push(TestNode::start(&ids[2], with_slow, |_| {}));
    let late = &nodes[2];
    late.wait_for_metrics("loading", |metrics| metrics.groups[1].snapshot_loading)
        .await;

    // Meanwhile the node applies another group's commands, and the loading group gets a new leader.
    let count = commit_on_any(&nodes, "other").await;
    late.wait_for_metrics("the other group's commands", |metrics| {
        metrics.groups[0].status.applied > count
    })
    .await;

    let leader =
        |metrics: &diwan_storage_runtime::NodeMetrics| metrics.groups[1].status.leader.clone();
    let old_leader = leader(&late.metrics().await);
    let new_leader: PeerId = ids[..2]
        .iter()
        .find(|id| Some(*id) != old_leader.as_ref())
        .unwrap()
        .clone();
    eventually_async("the leadership transfer", async || {
        let current = leader(&late.metrics().await);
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

    late.handle.run(|node| node.snapshot("slow"));
    assert_eq!(late.metrics().await.groups[1].status.applied, 0);

    finish_load.send(()).unwrap();
    late.wait_for_metrics("its own state", |metrics| {
        metrics.groups[1].status.applied > 10
    })
    .await;
    let count = commit_on_any(&nodes, "slow").await;
    assert_eq!(count, 11);

    let events: Vec<Event> = event_receiver.try_iter().collect();
    let follows = events.iter().rposition(
        |event| matches!(event, Event::Following { leader, .. } if *leader == new_leader.to_string()),
    );
    let restored = events
        .iter()
        .position(|event| matches!(event, Event::Restored { .. }));
    assert!(follows.is_some() && follows < restored, "{events:?}");
}
