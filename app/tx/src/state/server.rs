//! Connection state and in-flight requests of one coordinator.

use std::collections::BTreeMap;
use std::time::Duration;

use super::requests::Ticket;

/// Identifies a connection by its server index and its sequence number for that server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Connection {
    pub(crate) server: usize,
    pub(crate) number: u64,
}

/// State of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkState {
    /// Disconnected. The next attempt starts at `until`.
    Idle { until: Duration },
    /// Connecting. The attempt times out at `until`.
    Dialing { until: Duration },
    /// Waiting for the coordinator to accept the registration. The attempt times out at `until`.
    Registering { until: Duration },
    /// Registered and ready for requests.
    Ready,
}

/// The in-flight message that a response belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pending {
    /// The client's registration.
    Registration,
    /// A request from the application.
    Request(Ticket),
}

pub(super) struct Coordinator {
    /// The coordinator's `host:port`.
    pub(super) name: String,
    pub(super) link: LinkState,
    /// Number of the newest connection.
    pub(super) number: u64,
    /// Number of failed attempts since the last working connection.
    pub(super) failures: u32,
    pub(super) pending: BTreeMap<i32, Pending>,
    next_id: i32,
    pub(super) sent_at: Duration,
    pub(super) received_at: Duration,
    /// Time until which this server is skipped, because it reported that it is not the Raft leader.
    pub(super) skipped_until: Option<Duration>,
    /// Number of resources registered on this connection.
    pub(super) resources: usize,
}

impl Coordinator {
    pub(super) fn new(name: String) -> Self {
        Self {
            name,
            link: LinkState::Idle {
                until: Duration::ZERO,
            },
            number: 0,
            failures: 0,
            pending: BTreeMap::new(),
            next_id: 1,
            sent_at: Duration::ZERO,
            received_at: Duration::ZERO,
            skipped_until: None,
            resources: 0,
        }
    }

    /// Returns a frame ID that no in-flight request uses.
    pub(super) fn next_frame_id(&mut self) -> i32 {
        loop {
            let id = self.next_id;
            self.next_id = id.checked_add(1).unwrap_or(1);
            if !self.pending.contains_key(&id) {
                return id;
            }
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.link == LinkState::Ready
    }

    /// Returns true if requests may be sent to this server.
    pub(super) fn accepts_requests(&self) -> bool {
        self.is_ready() && self.skipped_until.is_none()
    }

    /// Returns true if `connection` is this server's current connection.
    pub(super) fn is_current(&self, connection: Connection) -> bool {
        self.number == connection.number && !matches!(self.link, LinkState::Idle { .. })
    }
}
