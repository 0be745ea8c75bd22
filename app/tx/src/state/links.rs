//! State machine for the connections of a TM or RM to its coordinators, including request routing.

use std::time::Duration;

use diwan_core_random::SplitMix64;
use diwan_wire_seata::frame::Kind;
use diwan_wire_seata::{
    BranchEndRequest, BranchEndResponse, BranchStatus, ExceptionCode, IdentifyRequest, Message,
    Outcome,
};

use super::orders::{Admission, OrderId, OrderKey, Orders};
use super::requests::{Failure, Requests, Stage, Ticket};
use super::server::{Connection, Coordinator, LinkState, Pending};

/// Maximum random delay before reconnecting, so that the clients of a failed coordinator do not all
/// reconnect at once.
const RECONNECT_JITTER_MAX: Duration = Duration::from_millis(100);
/// Initial and maximum backoff after failed connection attempts.
const CONNECT_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// Time for which a coordinator is skipped after it reports that it is not the Raft leader.
const FOLLOWER_SKIP_DURATION: Duration = Duration::from_secs(1);

/// The client's role. As in Seata, each role has its own connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Transaction manager, which begins and ends global transactions.
    Tm,
    /// Resource manager, which owns branches. It connects once a resource is registered.
    Rm,
}

impl Role {
    /// Returns the role's name for logs.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Tm => "TM",
            Self::Rm => "RM",
        }
    }
}

/// Limits and timeouts of a client.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) role: Role,
    pub(crate) identify: IdentifyRequest,
    /// Coordinator addresses, as `host:port`.
    pub(crate) servers: Vec<String>,
    pub(crate) request_timeout: Duration,
    /// Timeout for connecting, applied again to the registration.
    pub(crate) connect_timeout: Duration,
    /// Idle time after which a ping is sent.
    pub(crate) ping_after: Duration,
    /// Time without incoming data after which a connection is closed.
    pub(crate) silent_max: Duration,
    /// Maximum number of pending requests.
    pub(crate) requests_max: usize,
    /// Maximum number of concurrent branch commits and rollbacks.
    pub(crate) orders_max: usize,
}

/// An action for the driver to perform.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Output {
    /// Open a connection.
    Dial(Connection),
    /// Send a frame. Pings and pongs have no message.
    Send {
        connection: Connection,
        kind: Kind,
        id: i32,
        message: Option<Message>,
    },
    /// Close a connection. The driver must not report on it further.
    Close(Connection),
    /// Deliver the result of a request.
    Respond(Ticket, Result<Message, Failure>),
    /// Commit or roll back a branch, then call [`ClientStateMachine::on_order_finished`].
    Order {
        order: OrderId,
        commit: bool,
        end: BranchEndRequest,
    },
    /// Log and count an event.
    Event(Event),
}

/// An event for logs and counters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// A coordinator has accepted a connection.
    Registered { server: String, version: String },
    /// A connection was lost or could not be established.
    NotConnected { server: String, reason: String },
    /// A response arrived that matches no pending request.
    Late { server: String, id: i32 },
    /// A branch commit or rollback was not started, because it is a duplicate or the limit is
    /// reached.
    Held {
        server: String,
        end: BranchEndRequest,
    },
    /// The coordinator sent a message of an unexpected type.
    Unexpected { server: String, message: Message },
}

pub(crate) struct ClientStateMachine {
    config: Config,
    servers: Vec<Coordinator>,
    resources: Vec<String>,
    requests: Requests,
    orders: Orders,
    next_ticket: Ticket,
    /// Round-robin position for requests that have no preferred coordinator.
    next_server: usize,
    random: SplitMix64,
    outputs: Vec<Output>,
}

impl ClientStateMachine {
    /// Creates the state. `seed` randomizes the backoff and the first coordinator, which spreads
    /// the load of many clients.
    pub(crate) fn new(config: Config, seed: u64) -> Self {
        let servers: Vec<Coordinator> = config
            .servers
            .iter()
            .cloned()
            .map(Coordinator::new)
            .collect();
        let count = servers.len().max(1) as u64;
        Self {
            config,
            servers,
            resources: Vec::new(),
            requests: Requests::default(),
            orders: Orders::default(),
            next_ticket: 0,
            next_server: (seed % count) as usize,
            random: SplitMix64::new(seed),
            outputs: Vec::new(),
        }
    }

    /// Drains the pending actions, in order.
    pub(crate) fn take_outputs(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.outputs)
    }

    /// Queues a request from the application. If too many are pending, it fails immediately.
    pub(crate) fn request(&mut self, message: Message, repeatable: bool, now: Duration) -> Ticket {
        self.next_ticket += 1;
        let ticket = self.next_ticket;
        let limit = self.config.requests_max;
        if self.requests.len() >= limit {
            self.complete_request(ticket, Err(Failure::TooMany(limit)));
            return ticket;
        }
        let deadline = now + self.config.request_timeout;
        self.requests.add(ticket, message, repeatable, deadline);
        self.send_waiting(now);
        ticket
    }

    /// Adds a resource and registers it with the connected coordinators.
    pub(crate) fn add_resource(&mut self, resource: String, now: Duration) {
        self.resources.push(resource);
        for server in 0..self.servers.len() {
            if self.servers[server].is_ready() {
                self.send_registration(server, now);
            }
        }
        self.advance(now);
    }

    /// Handles an established connection by sending the registration.
    pub(crate) fn on_connected(&mut self, connection: Connection, now: Duration) {
        let until = now + self.config.connect_timeout;
        let server = &mut self.servers[connection.server];
        if server.number != connection.number || !matches!(server.link, LinkState::Dialing { .. }) {
            return;
        }
        server.link = LinkState::Registering { until };
        server.received_at = now;
        self.send_registration(connection.server, now);
    }

    /// Handles a failed or closed connection.
    pub(crate) fn on_connection_ended(
        &mut self,
        connection: Connection,
        reason: &str,
        now: Duration,
    ) {
        if self.servers[connection.server].is_current(connection) {
            self.handle_connection_loss(connection.server, reason, now);
        }
    }

    /// Handles a received frame. Pings and pongs have no message.
    pub(crate) fn on_frame(
        &mut self,
        connection: Connection,
        kind: Kind,
        id: i32,
        message: Option<Message>,
        now: Duration,
    ) {
        let server = &mut self.servers[connection.server];
        if !server.is_current(connection) {
            return;
        }

        server.received_at = now;
        match (kind, message) {
            (Kind::Ping, _) => self.send(connection.server, Kind::Pong, id, None, now),
            (Kind::Pong, _) | (_, None) => {}
            (_, Some(Message::BranchCommit(end))) => {
                self.on_branch_order(connection, id, true, end, now)
            }
            (_, Some(Message::BranchRollback(end))) => {
                self.on_branch_order(connection, id, false, end, now);
            }
            // Only AT-mode resource managers have undo logs.
            (_, Some(Message::UndoLogDelete { .. })) => {}
            (_, Some(Message::BatchResult { messages, ids })) => {
                for (message, id) in messages.into_iter().zip(ids) {
                    self.on_response(connection, id, message, now);
                }
            }
            (Kind::Response, Some(message)) => self.on_response(connection, id, message, now),
            (Kind::Request | Kind::Oneway, Some(message)) => {
                let server = self.servers[connection.server].name.clone();
                self.emit_event(Event::Unexpected { server, message });
            }
        }
    }

    /// Sends the result of a branch commit or rollback to each requester. If a requester's
    /// connection has closed, its coordinator will retry.
    pub(crate) fn on_order_finished(
        &mut self,
        order: OrderId,
        ended: &BranchEndResponse,
        now: Duration,
    ) {
        let Some((key, requesters)) = self.orders.finish(order) else {
            return;
        };
        for (connection, id) in requesters {
            self.reply(connection, id, key.commit, ended.clone(), now);
        }
    }

    /// Processes expired deadlines.
    pub(crate) fn advance(&mut self, now: Duration) {
        while let Some((ticket, request)) = self.requests.pop_expired(now) {
            if let Stage::Sent { server, id } = request.stage {
                self.servers[server].pending.remove(&id);
            }
            let timeout = self.config.request_timeout;
            // A request that was sent may have been executed, so it gets a different error.
            let failure = if request.was_sent {
                Failure::TimedOut(timeout)
            } else {
                Failure::NotConnected(timeout)
            };
            self.complete_request(ticket, Err(failure));
        }

        // A resource manager connects only once it has a resource to register.
        let needs_connection = self.config.role == Role::Tm || !self.resources.is_empty();
        for index in 0..self.servers.len() {
            let server = &mut self.servers[index];
            server.skipped_until.take_if(|until| *until <= now);
            let connect_timeout = self.config.connect_timeout;
            match server.link {
                LinkState::Idle { until } if until <= now && needs_connection => {
                    self.dial(index, now)
                }
                LinkState::Dialing { until } if until <= now => {
                    self.close_connection(
                        index,
                        &format!("connecting timed out after {connect_timeout:?}"),
                        now,
                    );
                }
                LinkState::Registering { until } if until <= now => {
                    let reason = format!("registration timed out after {connect_timeout:?}");
                    self.close_connection(index, &reason, now);
                }
                LinkState::Ready if server.received_at + self.config.silent_max <= now => {
                    let reason = format!("no data received for {:?}", self.config.silent_max);
                    self.close_connection(index, &reason, now);
                }
                LinkState::Ready if server.sent_at + self.config.ping_after <= now => {
                    let id = self.servers[index].next_frame_id();
                    self.send(index, Kind::Ping, id, None, now);
                }
                _ => {}
            }
        }

        self.send_waiting(now);
    }

    /// Returns the next time at which the state machine has work to do.
    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        let is_wanted = self.config.role == Role::Tm || !self.resources.is_empty();
        let links = self.servers.iter().filter_map(|server| match server.link {
            LinkState::Idle { until } => is_wanted.then_some(until),
            LinkState::Dialing { until } | LinkState::Registering { until } => Some(until),
            LinkState::Ready => {
                let silent = server.received_at + self.config.silent_max;
                let retry_at = server.skipped_until.unwrap_or(silent);
                Some(
                    silent
                        .min(server.sent_at + self.config.ping_after)
                        .min(retry_at),
                )
            }
        });
        links.chain(self.requests.next_deadline()).min()
    }

    fn dial(&mut self, index: usize, now: Duration) {
        let until = now + self.config.connect_timeout;
        let server = &mut self.servers[index];
        server.number += 1;
        server.link = LinkState::Dialing { until };
        let number = server.number;
        self.outputs.push(Output::Dial(Connection {
            server: index,
            number,
        }));
    }

    /// Sends the client's identity and all its resources to a coordinator.
    fn send_registration(&mut self, index: usize, now: Duration) {
        let identify = self.config.identify.clone();
        let message = match self.config.role {
            Role::Tm => Message::RegisterTm(identify),
            Role::Rm => Message::RegisterRm {
                identify,
                resource_ids: self.resources.join(","),
            },
        };

        let server = &mut self.servers[index];
        server.resources = self.resources.len();
        let id = server.next_frame_id();
        server.pending.insert(id, Pending::Registration);
        self.send(index, Kind::Request, id, Some(message), now);
    }

    fn on_response(&mut self, connection: Connection, id: i32, message: Message, now: Duration) {
        let server = &mut self.servers[connection.server];
        match server.pending.remove(&id) {
            None => {
                let server = server.name.clone();
                self.emit_event(Event::Late { server, id });
            }
            Some(Pending::Request(ticket))
                if let Some(is_certain) = rejection_by_follower(&message)
                    && self.requests.requeue_after_rejection(ticket, is_certain) =>
            {
                self.servers[connection.server].skipped_until = Some(now + FOLLOWER_SKIP_DURATION);
                self.send_waiting(now);
            }
            Some(Pending::Request(ticket)) => {
                self.requests.remove(ticket);
                self.complete_request(ticket, Ok(message));
            }
            Some(Pending::Registration) => self.on_registration_response(connection, message, now),
        }
    }

    /// Marks the connection as ready and sends the waiting requests, or closes it if the
    /// coordinator has not accepted the registration.
    fn on_registration_response(
        &mut self,
        connection: Connection,
        message: Message,
        now: Duration,
    ) {
        let identified = match message {
            Message::RegisterTmResult(identified) | Message::RegisterRmResult(identified) => {
                identified
            }
            _ => {
                return self.close_connection(
                    connection.server,
                    "unexpected response to the registration",
                    now,
                );
            }
        };

        if !identified.accepted {
            return self.close_connection(
                connection.server,
                "the coordinator rejected the registration",
                now,
            );
        }

        let server = &mut self.servers[connection.server];
        // The response to a later registration, of additional resources, changes nothing.
        if !matches!(server.link, LinkState::Registering { .. }) {
            return;
        }

        server.link = LinkState::Ready;
        server.failures = 0;
        let is_complete = server.resources == self.resources.len();
        let event = Event::Registered {
            server: server.name.clone(),
            version: identified.version,
        };
        self.emit_event(event);

        if !is_complete {
            // A resource was added while the registration was in flight.
            self.send_registration(connection.server, now);
        }
        self.send_waiting(now);
    }

    fn on_branch_order(
        &mut self,
        connection: Connection,
        id: i32,
        commit: bool,
        end: BranchEndRequest,
        now: Duration,
    ) {
        let key = OrderKey::new(&end, commit);
        let limit = self.config.orders_max;
        let server = || self.servers[connection.server].name.clone();

        match self.orders.admit(key, connection, id, limit) {
            Admission::New(order) => self.outputs.push(Output::Order { order, commit, end }),
            Admission::Duplicate => {
                let server = server();
                self.emit_event(Event::Held { server, end });
            }
            Admission::TooMany => {
                let server = server();
                let reason = format!("{limit} branches are being committed or rolled back");
                let ended = retryable_failure(&end, commit, reason);
                self.emit_event(Event::Held { server, end });
                self.reply(connection, id, commit, ended, now);
            }
        }
    }

    fn reply(
        &mut self,
        connection: Connection,
        id: i32,
        commit: bool,
        ended: BranchEndResponse,
        now: Duration,
    ) {
        if !self.servers[connection.server].is_current(connection) {
            return;
        }

        let message = if commit {
            Message::BranchCommitResult(ended)
        } else {
            Message::BranchRollbackResult(ended)
        };
        self.send(connection.server, Kind::Response, id, Some(message), now);
    }

    fn send_waiting(&mut self, now: Duration) {
        while let Some((ticket, request)) = self.requests.next_waiting() {
            let message = request.message.clone();
            let Some(index) = self.choose_coordinator(&message) else {
                return;
            };

            let id = self.servers[index].next_frame_id();
            self.servers[index]
                .pending
                .insert(id, Pending::Request(ticket));
            self.requests.mark_sent(index, id);
            self.send(index, Kind::Request, id, Some(message), now);
        }
    }

    /// Selects the coordinator named in the request's xid if it is available, and otherwise the
    /// next available one. Source:
    /// apache/incubator-seata:discovery/seata-discovery-core/src/main/java/org/apache/seata/discovery/loadbalance/
    /// XIDLoadBalance.java.
    fn choose_coordinator(&mut self, message: &Message) -> Option<usize> {
        let preferred = xid_of(message).and_then(|xid| xid.rsplit_once(':'));
        let mut servers = self.servers.iter();
        if let Some((preferred, _)) = preferred
            && let Some(index) =
                servers.position(|server| server.name == preferred && server.accepts_requests())
        {
            return Some(index);
        }

        let count = self.servers.len();
        let mut round = (0..count).map(|step| (self.next_server + step) % count);
        let index = round.find(|index| self.servers[*index].accepts_requests())?;
        self.next_server = (index + 1) % count;
        Some(index)
    }

    fn send(&mut self, index: usize, kind: Kind, id: i32, message: Option<Message>, now: Duration) {
        let server = &mut self.servers[index];
        server.sent_at = now;
        let connection = Connection {
            server: index,
            number: server.number,
        };
        self.outputs.push(Output::Send {
            connection,
            kind,
            id,
            message,
        });
    }

    /// Closes a connection from the client side.
    fn close_connection(&mut self, index: usize, reason: &str, now: Duration) {
        let number = self.servers[index].number;
        self.outputs.push(Output::Close(Connection {
            server: index,
            number,
        }));
        self.handle_connection_loss(index, reason, now);
    }

    fn handle_connection_loss(&mut self, index: usize, reason: &str, now: Duration) {
        let random = self.random.next_u64();
        let server = &mut self.servers[index];
        let wait = if server.is_ready() {
            random_fraction(RECONNECT_JITTER_MAX, random)
        } else {
            let (first, longest) = CONNECT_BACKOFF;
            let wait = (first * 2_u32.saturating_pow(server.failures.min(16))).min(longest);
            server.failures += 1;
            wait / 2 + random_fraction(wait / 2, random)
        };

        server.link = LinkState::Idle { until: now + wait };
        let name = server.name.clone();

        let pending = std::mem::take(&mut server.pending);
        for pending in pending.into_values() {
            if let Pending::Request(ticket) = pending
                && !self.requests.requeue_after_loss(ticket)
            {
                self.requests.remove(ticket);
                self.complete_request(ticket, Err(Failure::Lost(format!("{name}: {reason}"))));
            }
        }

        self.emit_event(Event::NotConnected {
            server: name,
            reason: reason.to_owned(),
        });
        self.send_waiting(now);
    }

    fn complete_request(&mut self, ticket: Ticket, result: Result<Message, Failure>) {
        self.outputs.push(Output::Respond(ticket, result));
    }

    fn emit_event(&mut self, event: Event) {
        self.outputs.push(Output::Event(event));
    }
}

/// Builds a retryable failure response to a branch commit or rollback.
pub(crate) fn retryable_failure(
    end: &BranchEndRequest,
    commit: bool,
    reason: String,
) -> BranchEndResponse {
    BranchEndResponse {
        outcome: Outcome::failure(ExceptionCode::Unknown, reason),
        xid: end.xid.clone(),
        branch_id: end.branch_id,
        status: retryable_status(commit),
    }
}

/// Returns the branch status that makes the coordinator retry a commit or rollback.
pub(crate) fn retryable_status(commit: bool) -> BranchStatus {
    if commit {
        BranchStatus::PhaseTwoCommitFailedRetryable
    } else {
        BranchStatus::PhaseTwoRollbackFailedRetryable
    }
}

fn xid_of(message: &Message) -> Option<&str> {
    match message {
        Message::GlobalCommit(request)
        | Message::GlobalRollback(request)
        | Message::GlobalStatus(request) => Some(&request.xid),
        Message::GlobalReport { xid, .. } => Some(&xid.xid),
        Message::BranchRegister(request) => Some(&request.xid),
        Message::BranchReport(request) => Some(&request.xid),
        _ => None,
    }
}

/// Detects the response of a Seata server in Raft mode that is not the leader. Returns `Some(true)`
/// if the request was certainly not executed, and `Some(false)` if that is unknown. Sources:
/// apache/incubator-seata:server/src/main/java/org/apache/seata/server/coordinator/RaftCoordinator.java,
/// server/.../storage/raft/session/RaftSessionManager.java.
fn rejection_by_follower(message: &Message) -> Option<bool> {
    let (Message::GlobalBeginResult { outcome, .. }
    | Message::GlobalCommitResult(outcome, _)
    | Message::GlobalRollbackResult(outcome, _)
    | Message::GlobalStatusResult(outcome, _)
    | Message::GlobalReportResult(outcome, _)
    | Message::BranchRegisterResult { outcome, .. }
    | Message::BranchReportResult(outcome)
    | Message::GlobalLockQueryResult { outcome, .. }) = message
    else {
        return None;
    };
    let reason = outcome.failure.as_deref()?;
    (outcome.code == ExceptionCode::NotRaftLeader).then(|| reason.contains("interrupt processing"))
}

fn random_fraction(duration: Duration, random: u64) -> Duration {
    duration.mul_f64((random >> 11) as f64 / (u64::MAX >> 11) as f64)
}
