//! The task that drives the ZooKeeper session with a clock and a connection. It runs on a shared
//! network worker.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::super::client::{ProviderLists, RegistryOptions};
use super::super::dial::ConnectStep;
use super::super::driver_base::DriverBase;
use super::super::event::RegistryStats;
use super::super::input::Input;
use super::super::provider_lists::ListPublisher;
use super::super::servers::resolve_servers;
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
    base: DriverBase,
    state: SessionStateMachine,
    link: LinkState,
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

        let (publisher, saved) = ListPublisher::new(options, inputs.clone(), lists, stats);
        Self {
            servers: zookeeper.servers,
            inputs,
            base: DriverBase::new(publisher),
            state: SessionStateMachine::new(config, saved),
            link: LinkState::Waiting(Duration::ZERO),
        }
    }

    pub(in super::super) async fn run(mut self, mut inputs: mpsc::UnboundedReceiver<Input>) {
        loop {
            self.advance();
            if self.base.is_unused(self.state.publisher_count()) {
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

    fn time_until_next_deadline(&self) -> Duration {
        let next_attempt = match self.link {
            LinkState::Waiting(until) => Some(until),
            _ => None,
        };
        self.base
            .time_until_next_deadline(next_attempt, self.state.next_deadline())
    }

    fn handle_input(&mut self, input: Input) {
        let now = self.base.now();

        match input {
            Input::Register {
                id,
                service,
                purpose,
            } => self.state.register(id, &service, purpose, now),
            Input::Unregister { id, done_sender } => {
                self.base.notify_when_ended(&id, done_sender);
                self.state.unregister(&id, now);
            }
            Input::Servers(servers) => {
                self.link = LinkState::Waiting(self.base.on_servers(servers))
            }
            Input::Dialed(addr, Ok(stream)) => {
                self.link = LinkState::Connected(Connection::new(addr, stream));
                self.state.on_opened(now);
            }
            Input::Dialed(addr, Err(reason)) => self.on_connect_failed(addr, reason),
            Input::ListResolved(service, number, providers, unreadable) => {
                self.base
                    .publisher
                    .on_list_resolved(&service, number, providers, unreadable);
            }
            Input::SnapshotWritten(result) => self.base.publisher.on_snapshot_written(result),
            Input::Abandoned => self.base.is_abandoned = true,
            // Only the SOFARegistry driver uses these inputs.
            Input::Connection(..)
            | Input::Pushed(..)
            | Input::PushRefused(_)
            | Input::Response(..) => {}
        }
    }

    /// Advances the state machine and performs its pending actions.
    fn advance(&mut self) {
        let now = self.base.now();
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

        self.base.deliver_outputs(
            self.state.take_changed_lists(),
            self.state.take_events(),
            self.state.take_ended(),
        );
        self.base
            .publisher
            .write_snapshot_if_due(self.state.lists(), now);
    }

    fn take_connect_step(&mut self) {
        let inputs = self.inputs.clone();

        match self.base.dial.next_step() {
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
                    let dialed = timeout(CONNECT_TIMEOUT, TcpStream::connect(addr))
                        .await
                        .unwrap_or_else(|elapsed| Err(elapsed.into()))
                        .and_then(|stream| {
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

    fn on_connect_failed(&mut self, addr: SocketAddr, reason: String) {
        self.link = LinkState::Waiting(self.base.on_connect_failed(addr, reason));
    }

    /// Handles received data or the loss of the connection.
    fn on_io(&mut self, io_result: io::Result<()>) {
        let now = self.base.now();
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
            self.base.on_connected(addr);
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
        self.link = LinkState::Waiting(self.base.on_connection_lost(addr, reason));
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
