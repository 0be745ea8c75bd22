//! Server rotation and reconnect backoff for the registry connection.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum random delay before reconnecting, so that the clients of a failed server do not all
/// reconnect at once. It is short because the registry keeps a disconnected client's registrations
/// only briefly (1.5 s in Diwan).
const AFTER_LOSS_MAX: Duration = Duration::from_millis(100);
/// Initial and maximum backoff after all servers have failed.
const AFTER_ROUND: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));

/// The next step in establishing a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Fetch the list of servers.
    Ask,
    /// Connect to this server.
    Connect(SocketAddr),
}

/// Servers in the order in which they are tried.
#[derive(Debug, Default)]
pub(super) struct Dial {
    known: Vec<SocketAddr>,
    untried: VecDeque<SocketAddr>,
    /// Number of failed rounds since the last successful connection.
    rounds: u32,
}

impl Dial {
    pub(super) fn step(&mut self) -> Step {
        self.untried.pop_front().map_or(Step::Ask, Step::Connect)
    }

    /// Starts a new round with `servers`, or with the previous servers if the list is empty.
    /// `random` picks the first server, which spreads the clients.
    pub(super) fn set_servers(&mut self, servers: Vec<SocketAddr>, random: u64) {
        if !servers.is_empty() {
            self.known = servers;
        }
        self.untried = self.known.iter().copied().collect();
        let count = self.untried.len().max(1) as u64;
        self.untried.rotate_left((random % count) as usize);
    }

    pub(super) fn connected(&mut self) {
        self.rounds = 0;
    }

    /// Handles a lost connection by moving `addr` to the end of the round. Returns the delay before
    /// reconnecting.
    pub(super) fn lost(&mut self, addr: SocketAddr, random: u64) -> Duration {
        self.set_servers(Vec::new(), random);
        self.untried.retain(|other| *other != addr);
        self.untried.push_back(addr);
        part(AFTER_LOSS_MAX, random)
    }

    /// Handles a failed connection attempt or server lookup. Returns the delay before the next
    /// attempt.
    pub(super) fn failed(&mut self, random: u64) -> Duration {
        if !self.untried.is_empty() {
            return Duration::ZERO;
        }
        let (first, largest) = AFTER_ROUND;
        let wait = (first * 2_u32.saturating_pow(self.rounds.min(16))).min(largest);
        self.rounds += 1;
        wait / 2 + part(wait / 2, random)
    }
}

fn part(of: Duration, random: u64) -> Duration {
    of.mul_f64((random >> 11) as f64 / (u64::MAX >> 11) as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn after_a_loss_the_others_come_first_and_then_everybody_is_asked() {
        let mut dial = Dial::default();
        assert_eq!(dial.step(), Step::Ask);
        dial.set_servers(vec![addr(1), addr(2), addr(3)], 1);
        assert_eq!(dial.step(), Step::Connect(addr(2)));
        dial.connected();
        assert!(dial.lost(addr(2), u64::MAX) <= AFTER_LOSS_MAX);
        let mut tried = vec![];
        while let Step::Connect(addr) = dial.step() {
            tried.push(addr);
        }
        assert_eq!(tried.len(), 3);
        assert_eq!(tried[2], addr(2));
    }

    #[test]
    fn waits_grow_to_five_seconds_and_a_known_server_is_tried_though_nobody_answers() {
        let mut dial = Dial::default();
        let waits: Vec<u128> = (0..7).map(|_| dial.failed(0).as_millis()).collect();
        assert_eq!(waits, [100, 200, 400, 800, 1600, 2500, 2500]);
        assert_eq!(dial.failed(u64::MAX), Duration::from_secs(5));
        dial.set_servers(vec![addr(1)], 7);
        assert_eq!(dial.step(), Step::Connect(addr(1)));
        dial.connected();
        assert_eq!(dial.failed(0).as_millis(), 100);
        dial.set_servers(Vec::new(), 7);
        assert_eq!(dial.step(), Step::Connect(addr(1)));
    }
}
