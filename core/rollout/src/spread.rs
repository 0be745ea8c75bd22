//! Decides how many clients a node sends away, so that a restarted node gets its share again.
//!
//! A node cannot choose where a client goes. Nacos' clients take the next address in their lists, so
//! they may need several moves, and a client with one address simply returns. The moves therefore
//! happen in a few passes, in each of which a client moves at most once.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The time for which a node must have served before it gets other nodes' clients. It lets the next
/// step of a rolling restart begin first.
const SETTLING_TIME: Duration = Duration::from_secs(30);
const PASS_DURATION: Duration = Duration::from_secs(60);
const PASS_COUNT: u32 = 5;
/// The largest share of a node's connections that moves in one round is one in this many.
const MOVED_SHARE_DIVISOR: usize = 50;
const MOVED_MAX: usize = 50;

/// The connections of one protocol on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientLoad {
    pub connections: usize,
    /// The time for which the node has served these clients without an interruption.
    pub served_for: Duration,
}

/// The connections that a node closes in one round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientMoves {
    pub count: usize,
    /// Younger connections stay.
    pub age_min: Duration,
}

/// Returns the moves of a node with `own` connections, if it is above the average by more than a
/// tenth while another node is as far below it.
pub fn plan_moves(own: usize, others: &[ClientLoad]) -> Option<ClientMoves> {
    let total = own + others.iter().map(|it| it.connections).sum::<usize>();
    let node_count = others.len() + 1;
    let high = (total * 11).div_ceil(node_count * 10);
    let low = total * 9 / (node_count * 10);
    if own <= high || others.iter().any(|it| it.served_for < SETTLING_TIME) {
        return None;
    }

    let idle = others.iter().filter(|it| it.connections < low);
    let served_for = idle.map(|it| it.served_for).min()?;
    // A node that still has nearly all clients is probably the only one that they know.
    let last_pass = if own * 10 < total * 9 {
        PASS_COUNT - 1
    } else {
        0
    };
    let mut pass_ages = (0..=last_pass)
        .rev()
        .map(|pass| served_for.checked_sub(PASS_DURATION * pass));

    let round_max = (own / MOVED_SHARE_DIVISOR).clamp(1, MOVED_MAX);
    Some(ClientMoves {
        count: round_max.min(own - high),
        age_min: pass_ages.find_map(|age| age)?,
    })
}
