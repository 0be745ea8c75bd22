//! Server rotation and reconnect backoff for the registry connection.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum random delay before reconnecting, so that the clients of a failed server do not all
/// reconnect at once. It is short because the registry keeps a disconnected client's registrations
/// only briefly (1.5 s in Diwan).
const RECONNECT_JITTER_MAX: Duration = Duration::from_millis(100);
/// Initial and maximum backoff after all servers have failed.
const ROUND_BACKOFF: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));

/// The next step in establishing a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ConnectStep {
    /// Fetch the list of servers.
    FetchServers,
    /// Connect to this server.
    Connect(SocketAddr),
}

/// Servers in the order in which they are tried.
#[derive(Debug, Default)]
pub(super) struct ServerRotation {
    servers: Vec<SocketAddr>,
    untried: VecDeque<SocketAddr>,
    /// Number of failed rounds since the last successful connection.
    rounds: u32,
}

impl ServerRotation {
    pub(super) fn next_step(&mut self) -> ConnectStep {
        self.untried
            .pop_front()
            .map_or(ConnectStep::FetchServers, ConnectStep::Connect)
    }

    /// Starts a new round with `servers`, or with the previous servers if the list is empty.
    /// `random` picks the first server, which spreads the clients.
    pub(super) fn set_servers(&mut self, servers: Vec<SocketAddr>, random: u64) {
        if !servers.is_empty() {
            self.servers = servers;
        }
        self.untried = self.servers.iter().copied().collect();
        let count = self.untried.len().max(1) as u64;
        self.untried.rotate_left((random % count) as usize);
    }

    pub(super) fn on_connected(&mut self) {
        self.rounds = 0;
    }

    /// Handles a lost connection by moving `addr` to the end of the round. Returns the delay before
    /// reconnecting.
    pub(super) fn on_connection_lost(&mut self, addr: SocketAddr, random: u64) -> Duration {
        self.set_servers(Vec::new(), random);
        self.untried.retain(|other| *other != addr);
        self.untried.push_back(addr);
        random_fraction(RECONNECT_JITTER_MAX, random)
    }

    /// Handles a failed connection attempt or server lookup. Returns the delay before the next
    /// attempt.
    pub(super) fn on_attempt_failed(&mut self, random: u64) -> Duration {
        if !self.untried.is_empty() {
            return Duration::ZERO;
        }
        let (first, largest) = ROUND_BACKOFF;
        let wait = (first * 2_u32.saturating_pow(self.rounds.min(16))).min(largest);
        self.rounds += 1;
        wait / 2 + random_fraction(wait / 2, random)
    }
}

fn random_fraction(duration: Duration, random: u64) -> Duration {
    duration.mul_f64((random >> 11) as f64 / (u64::MAX >> 11) as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn lost_server_is_tried_last_in_the_next_round() {
        let mut dial = ServerRotation::default();
        assert_eq!(dial.next_step(), ConnectStep::FetchServers);
        dial.set_servers(vec![addr(1), addr(2), addr(3)], 1);
        assert_eq!(dial.next_step(), ConnectStep::Connect(addr(2)));

        dial.on_connected();
        assert!(dial.on_connection_lost(addr(2), u64::MAX) <= RECONNECT_JITTER_MAX);

        let mut tried = vec![];
        while let ConnectStep::Connect(addr) = dial.next_step() {
            tried.push(addr);
        }
        assert_eq!(tried.len(), 3);
        assert_eq!(tried[2], addr(2));
    }

    #[test]
    fn backoff_grows_to_five_seconds_and_failed_lookup_keeps_old_servers() {
        let mut dial = ServerRotation::default();
        let waits: Vec<u128> = (0..7)
            .map(|_| dial.on_attempt_failed(0).as_millis())
            .collect();
        assert_eq!(waits, [100, 200, 400, 800, 1600, 2500, 2500]);
        assert_eq!(dial.on_attempt_failed(u64::MAX), Duration::from_secs(5));
        dial.set_servers(vec![addr(1)], 7);
        assert_eq!(dial.next_step(), ConnectStep::Connect(addr(1)));
        dial.on_connected();
        assert_eq!(dial.on_attempt_failed(0).as_millis(), 100);
        dial.set_servers(Vec::new(), 7);
        assert_eq!(dial.next_step(), ConnectStep::Connect(addr(1)));
    }
}
