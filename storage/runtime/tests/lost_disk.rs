//! A member that has lost its disk follows only a leader that a majority of the others confirms.

use std::time::Duration;

use crate::support::*;

#[tokio::test]
async fn empty_member_does_not_follow_an_unconfirmed_leader() {
    let ids = free_peer_ids("127.0.0.1", 3);
    let start = |id| {
        let mut options = counter_group("g", &ids);
        // The leader must still be in office when the empty member starts.
        options.election_timeout = Duration::from_secs(5);
        TestNode::start(id, vec![options], |_| {})
    };

    let nodes: Vec<TestNode> = ids.iter().map(start).collect();
    commit_on_any(&nodes, "g").await;
    wait_until_all_can_vote(&nodes).await;

    let leader_id = nodes[0].metrics().await.groups[0].status.leader.clone();
    let (leader, followers): (Vec<_>, Vec<_>) = nodes
        .iter()
        .partition(|node| Some(&node.id) == leader_id.as_ref());

    // For all that the leader knows, one follower has elected the other and then lost its disk.
    for follower in &followers {
        follower.handle.stop().await;
    }
    let empty = start(&followers[0].id);

    leader[0]
        .wait_for_metrics("the leader to step down", |metrics| {
            !metrics.groups[0].leading
        })
        .await;
    let status = &empty.metrics().await.groups[0].status;
    assert_eq!((status.term, status.last.index), (0, 0));
}
