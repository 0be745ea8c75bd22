//! The spreading of clients after a rolling restart, on a simulated cluster.

use std::time::Duration;

use diwan_core_rollout::{ClientLoad, plan_moves};
use proptest::prelude::*;

const ROUND_S: u64 = 3;

/// Runs an hour after the nodes have restarted 10 s apart. `choose` returns the node to which a
/// moved client connects. Returns the final counts and the number of moves.
fn simulate_hour(
    counts: [usize; 3],
    mut choose: impl FnMut(usize) -> usize,
) -> ([usize; 3], usize) {
    let started_s = [0, 10, 20];
    // Each node has the times at which its clients connected.
    let mut nodes = counts.map(|count| vec![15; count]);
    let mut move_count = 0;

    for now_s in (21..3_600).step_by(ROUND_S as usize) {
        let loads = [0, 1, 2].map(|node| ClientLoad {
            connections: nodes[node].len(),
            served_for: Duration::from_secs(now_s - started_s[node]),
        });
        for node in 0..3 {
            let others = [loads[(node + 1) % 3], loads[(node + 2) % 3]];
            let Some(moves) = plan_moves(loads[node].connections, &others) else {
                continue;
            };
            assert!(now_s >= 50 && moves.count <= (loads[node].connections / 50).max(1));

            for _ in 0..moves.count {
                let is_old = |connected_s: &u64| now_s - connected_s > moves.age_min.as_secs();
                if let Some(index) = nodes[node].iter().position(is_old) {
                    nodes[node].remove(index);
                    nodes[choose(node)].push(now_s);
                    move_count += 1;
                }
            }
        }
    }
    (nodes.map(|clients| clients.len()), move_count)
}

#[test]
fn a_client_with_one_address_reconnects_once() {
    assert_eq!(simulate_hour([20, 0, 0], |node| node), ([20, 0, 0], 20));
}

#[test]
fn a_small_difference_moves_no_client() {
    for counts in [[1, 0, 0], [2, 1, 0], [105, 100, 95]] {
        assert_eq!(simulate_hour(counts, |_| 2), (counts, 0));
    }
}

#[test]
fn clients_that_take_the_next_address_reach_the_last_node() {
    let (counts, _) = simulate_hour([24, 0, 0], |node| (node + 1) % 3);
    assert_eq!(counts, [9, 9, 6]);
}

proptest! {
    #[test]
    fn the_last_node_gets_a_share(first in 30..600_usize, choices in prop::collection::vec(0..3_usize, 4_500)) {
        let counts = [first, first / 2, 0];
        let total = first + first / 2;
        let mut choices = choices.into_iter();

        let (in_order, _) = simulate_hour(counts, |node| (node + 1) % 3);
        let (random, _) = simulate_hour(counts, |_| choices.next().unwrap());
        prop_assert!(in_order[2] >= total / 4, "{in_order:?}");
        prop_assert!(random[2] >= total / 10, "{random:?}");
    }
}
