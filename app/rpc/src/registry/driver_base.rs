//! The part of a driver task that does not depend on the registry's protocol.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use diwan_core_random::random;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::dial::ServerRotation;
use super::event::RegistryEvent;
use super::provider_lists::ListPublisher;
use super::servers::ServerListError;
use super::state::{DeliverableList, RegistId};

/// Interval at which a client with no remaining handles checks whether it is still needed.
const ABANDONED_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_WAIT: Duration = Duration::from_secs(3600);

/// A driver's clock, its rotation of servers, and its outputs. Times are measured from its start.
pub(super) struct DriverBase {
    pub(super) publisher: ListPublisher,
    pub(super) dial: ServerRotation,
    /// Whether the last client handle was dropped.
    pub(super) is_abandoned: bool,
    started_at: Instant,
    deregistration_waiters: BTreeMap<RegistId, oneshot::Sender<bool>>,
}

impl DriverBase {
    pub(super) fn new(publisher: ListPublisher) -> Self {
        Self {
            publisher,
            dial: ServerRotation::default(),
            is_abandoned: false,
            started_at: Instant::now(),
            deregistration_waiters: BTreeMap::new(),
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Returns true if no handle, subscriber or publication needs the task.
    pub(super) fn is_unused(&self, publication_count: usize) -> bool {
        self.is_abandoned && !self.publisher.has_subscribers() && publication_count == 0
    }

    /// Returns the time until the next connection attempt, or other work that is due earlier.
    pub(super) fn time_until_next_deadline(
        &self,
        next_attempt: Option<Duration>,
        state_deadline: Option<Duration>,
    ) -> Duration {
        let now = self.now();
        let check = self.is_abandoned.then_some(now + ABANDONED_CHECK_INTERVAL);
        let deadlines = [
            next_attempt,
            state_deadline,
            check,
            self.publisher.deadline(),
        ];
        let next = deadlines.into_iter().flatten().min();
        next.map_or(IDLE_WAIT, |deadline| deadline.saturating_sub(now))
    }

    pub(super) fn notify_when_ended(
        &mut self,
        id: &RegistId,
        waiter: Option<oneshot::Sender<bool>>,
    ) {
        if let Some(waiter) = waiter {
            self.deregistration_waiters.insert(id.clone(), waiter);
        }
    }

    /// Passes on the outputs of a state machine. `ended` has a flag for whether the registry has
    /// confirmed each deregistration.
    pub(super) fn deliver_outputs(
        &mut self,
        lists: Vec<DeliverableList>,
        events: Vec<RegistryEvent>,
        ended: Vec<(RegistId, bool)>,
    ) {
        for list in lists {
            self.publisher.deliver_list(list);
        }
        for event in events {
            self.publisher.emit_event(&event);
        }

        for (id, is_confirmed) in ended {
            if let Some(waiter) = self.deregistration_waiters.remove(&id) {
                let _ = waiter.send(is_confirmed);
            }
        }
    }

    /// Starts a round with the servers of a lookup. Returns the time of the next attempt.
    pub(super) fn on_servers(
        &mut self,
        servers: Result<Vec<SocketAddr>, ServerListError>,
    ) -> Duration {
        let servers = servers.unwrap_or_else(|error| {
            let reason = error.to_string();
            self.publisher
                .emit_event(&RegistryEvent::NoServers { reason });
            Vec::new()
        });

        let wait = if servers.is_empty() {
            // Retry the previously known servers after a backoff.
            self.dial.on_attempt_failed(random())
        } else {
            Duration::ZERO
        };

        self.dial.set_servers(servers, random());
        self.now() + wait
    }

    pub(super) fn on_connected(&mut self, addr: SocketAddr) {
        self.dial.on_connected();
        self.publisher
            .emit_event(&RegistryEvent::Connected { addr });
    }

    /// Returns the time of the next attempt.
    pub(super) fn on_connect_failed(&mut self, addr: SocketAddr, reason: String) -> Duration {
        self.publisher
            .emit_event(&RegistryEvent::ConnectFailed { addr, reason });
        self.now() + self.dial.on_attempt_failed(random())
    }

    /// Returns the time of the next attempt.
    pub(super) fn on_connection_lost(&mut self, addr: SocketAddr, reason: String) -> Duration {
        self.publisher
            .emit_event(&RegistryEvent::Lost { addr, reason });
        self.now() + self.dial.on_connection_lost(addr, random())
    }
}
