//! The task that drives the ZooKeeper session with a clock and a connection. It runs on a shared
//! network worker.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_random::random;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::super::client::{ProviderLists, RegistryOptions};
use super::super::dial::{ConnectStep, ServerRotation};
use super::super::driver::{ABANDONED_CHECK_INTERVAL, Input};
use super::super::event::{RegistryEvent, RegistryStats};
use super::super::provider_lists::ListPublisher;
use super::super::servers::{ServerListError, resolve_servers};
use super::super::state::RegistId;
use super::ZooKeeper;
use super::connection::Connection;
use super::state::{Config, SessionStateMachine};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Minimum session timeout that the client requests.
const SESSION_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// Timeout for closing the session. After that, the server expires the session by itself.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(1);
const IN_FLIGHT_MAX: usize = 64;

enum LinkState {
    /// Waiting until this time before the next attempt.
    Waiting(Duration),
    /// Resolving the server addresses.
    FetchingServers,
    Dialing,
    Connected(Connection),
}

impl LinkState {
    /// Waits until data arrives. Never completes while there is no connection.
    async fn flush_and_read(&mut self) -> std::io::Result<()> {
        match self {
            Self::Connected(connection) => connection.flush_and_read().await,
            _ => std::future::pending().await,
        }
    }
}

pub(in super::super) struct Driver {
    servers: Vec<String>,
    inputs: mpsc::UnboundedSender<Input>,
    display: ListPublisher,
    state: SessionStateMachine,
    started_at: Instant,
    dial: ServerRotation,
    link: LinkState,
    /// Callers that are waiting for a deregistration to complete.
    deregistration_waiters: BTreeMap<RegistId, oneshot::Sender<bool>>,
    abandoned: bool,
}

impl Driver {
    pub(in super::super) fn new(
        zookeeper: ZooKeeper,
        options: &RegistryOptions,
        inputs: mpsc::UnboundedSender<Input>,
        lists: ProviderLists,
        stats: Arc<RegistryStats>,
    ) -> Self {
        let config = Config {
            root: zookeeper.root,
            session_timeout: zookeeper.session_timeout.max(SESSION_TIMEOUT_MIN),
            guard: options.guard,
            snapshot_after: options.snapshot_after,
            retry_after: RETRY_AFTER,
            in_flight_max: IN_FLIGHT_MAX,
        };

        let (display, saved) = ListPublisher::new(options, inputs.clone(), lists, stats);
        Self {
            servers: zookeeper.servers,
            inputs,
            display,
            state: SessionStateMachine::new(config, saved),
            started_at: Instant::now(),
            dial: ServerRotation::default(),
            link: LinkState::Waiting(Duration::ZERO),
            deregistration_waiters: BTreeMap::new(),
            abandoned: false,
        }
    }

    pub(in super::super) async fn run(mut self, mut inputs: mpsc::UnboundedReceiver<Input>) {
        loop {
            self.advance();
            if self.abandoned
                && !self.display.has_subscribers()
                && self.state.publisher_count() == 0
            {
                return self.close_session().await;
            }

            let wait = self.time_until_next_deadline();
            tokio::select! {
                input = inputs.recv() => {
                    let mut next = input;
                    while let Some(input) = next {
                        self.handle_input(input);
                        next = inputs.try_recv().ok();
                    }
                }
                io_result = self.link.flush_and_read() => self.on_io(io_result),
                () = sleep(wait) => {}
            }
        }
    }

    fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    fn time_until_next_deadline(&self) -> Duration {
        let link = match self.link {
            LinkState::Waiting(until) => Some(until),
            _ => None,
        };

        let now = self.now();
        let check = self.abandoned.then_some(now + ABANDONED_CHECK_INTERVAL);
        let deadlines = [
            link,
            check,
            self.display.deadline(),
            self.state.next_deadline(),
        ];
        let next = deadlines.into_iter().flatten().min();
        next.map_or(Duration::from_secs(3600), |deadline| {
            deadline.saturating_sub(now)
        })
    }

    fn handle_input(&mut self, input: Input) {
        let now = self.now();

        match input {
            Input::Register {
                id,
                service,
                purpose,
            } => self.state.register(id, &service, purpose, now),
            Input::Unregister { id, done_sender } => {
                if let Some(done_sender) = done_sender {
                    self.deregistration_waiters.insert(id.clone(), done_sender);
                }
                self.state.unregister(&id, now);
            }
            Input::Servers(servers) => self.on_servers(servers),
            Input::Dialed(addr, Ok(stream)) => {
                self.link = LinkState::Connected(Connection::new(addr, stream));
                self.state.on_opened(now);
            }
            Input::Dialed(addr, Err(reason)) => self.on_connect_failed(addr, reason),
            Input::ListResolved(service, number, providers, unreadable) => {
                self.display
                    .on_list_resolved(&service, number, providers, unreadable);
            }
            Input::SnapshotWritten(result) => self.display.on_snapshot_written(result),
            Input::Abandoned => self.abandoned = true,
            // Only the SOFARegistry driver uses these inputs.
            Input::Connection(..)
            | Input::Pushed(..)
            | Input::PushRefused(_)
            | Input::Response(..) => {}
        }
    }

    /// Advances the state machine and performs its pending actions.
    fn advance(&mut self) {
        let now = self.now();
        if let Err(error) = self.state.advance(now) {
            self.on_connection_lost(error.to_string());
        }

        if let LinkState::Waiting(until) = self.link
            && until <= now
        {
            self.take_connect_step();
        }

        for packet in self.state.take_packets() {
            if let LinkState::Connected(connection) = &mut self.link {
                packet.write(connection.write_buffer());
            }
        }

        for shown in self.state.take_changed_lists() {
            self.display.deliver_list(shown);
        }
        for event in self.state.take_events() {
            self.display.emit_event(&event);
        }

        for (id, is_confirmed) in self.state.take_ended() {
            if let Some(done_sender) = self.deregistration_waiters.remove(&id) {
                let _ = done_sender.send(is_confirmed);
            }
        }

        self.display.write_snapshot_if_due(self.state.lists(), now);
    }

    fn take_connect_step(&mut self) {
        let inputs = self.inputs.clone();

        match self.dial.next_step() {
            ConnectStep::FetchServers => {
                let servers = self.servers.clone();
                tokio::task::spawn_local(async move {
                    let names = servers.iter().map(String::as_str).collect();
                    let result = resolve_servers(names).await;
                    let _ = inputs.send(Input::Servers(result));
                });
                self.link = LinkState::FetchingServers;
            }
            ConnectStep::Connect(addr) => {
                tokio::task::spawn_local(async move {
                    let dialed = timeout(CONNECT_TIMEOUT, TcpStream::connect(addr)).await;
                    let dialed = dialed.unwrap_or_else(|elapsed| Err(elapsed.into()));
                    let dialed = dialed.and_then(|stream| {
                        stream.set_nodelay(true)?;
                        Ok(stream)
                    });
                    let dialed = dialed.map_err(|error| error.to_string());
                    let _ = inputs.send(Input::Dialed(addr, dialed));
                });
                self.link = LinkState::Dialing;
            }
        }
    }

    fn on_servers(&mut self, servers: Result<Vec<SocketAddr>, ServerListError>) {
        let servers = servers.unwrap_or_else(|error| {
            let reason = error.to_string();
            self.display
                .emit_event(&RegistryEvent::NoServers { reason });
            Vec::new()
        });
        let wait = if servers.is_empty() {
            self.dial.on_attempt_failed(random())
        } else {
            Duration::ZERO
        };
        self.dial.set_servers(servers, random());
        self.link = LinkState::Waiting(self.now() + wait);
    }

    fn on_connect_failed(&mut self, addr: SocketAddr, reason: String) {
        self.display
            .emit_event(&RegistryEvent::ConnectFailed { addr, reason });
        let wait = self.dial.on_attempt_failed(random());
        self.link = LinkState::Waiting(self.now() + wait);
    }

    /// Handles received data or the loss of the connection.
    fn on_io(&mut self, io_result: io::Result<()>) {
        let now = self.now();
        let LinkState::Connected(connection) = &mut self.link else {
            return;
        };

        if let Err(error) = io_result {
            return self.on_connection_lost(error.to_string());
        }

        let was_open = self.state.is_open();
        let read = connection.drain_packets(|packet| self.state.on_packet(packet, now));

        if !was_open && self.state.is_open() {
            let addr = connection.addr;
            self.dial.on_connected();
            self.display.emit_event(&RegistryEvent::Connected { addr });
        }

        if let Err(error) = read {
            self.on_connection_lost(error.to_string());
        }
    }

    fn on_connection_lost(&mut self, reason: String) {
        let LinkState::Connected(connection) = &self.link else {
            return;
        };
        let addr = connection.addr;
        let was_open = self.state.is_open();
        self.state.on_closed();
        if !was_open {
            return self
                .on_connect_failed(addr, format!("failed to establish a session: {reason}"));
        }
        self.display
            .emit_event(&RegistryEvent::Lost { addr, reason });
        let wait = self.dial.on_connection_lost(addr, random());
        self.link = LinkState::Waiting(self.now() + wait);
    }

    /// Closes the session, so that its nodes are removed without waiting for the session timeout.
    async fn close_session(mut self) {
        self.state.close();
        self.advance();
        let ended = async { while self.link.flush_and_read().await.is_ok() {} };
        if self.state.is_open() {
            let _ = timeout(CLOSE_TIMEOUT, ended).await;
        }
    }
}
