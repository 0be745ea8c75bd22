//! The task that drives the registry state machine with a clock and a connection. It runs on a
//! shared network worker.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_clock::unix_ms;
use diwan_core_net::Workers;
use diwan_core_net::bolt::{Client, ClientEvent, ClientOptions, Handler, HandlerFactory};
use diwan_core_random::random;
use diwan_wire_registry::{ReceivedData, RegisterResponse};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::client::{ProviderLists, RegistryOptions, Servers};
use super::dial::{ConnectStep, ServerRotation};
use super::event::{RegistryEvent, RegistryStats};
use super::exchange::{PushHandler, send_registration};
use super::provider_lists::ListPublisher;
use super::servers::{ServerListError, fetch_server_list, resolve_servers};
use super::state::{Config, Now, Purpose, RegistId, RegistryStateMachine, Ticket};
use super::zookeeper::ZooKeeper;
use crate::client::Provider;

/// Interval at which a client with no remaining handles checks whether it is still needed.
pub(super) const ABANDONED_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A message to the driver task.
pub(super) enum Input {
    Register {
        id: RegistId,
        service: String,
        purpose: Purpose,
    },
    Unregister {
        id: RegistId,
        done_sender: Option<oneshot::Sender<bool>>,
    },
    Servers(Result<Vec<SocketAddr>, ServerListError>),
    /// Result of connecting to a ZooKeeper server.
    Dialed(SocketAddr, Result<TcpStream, String>),
    /// An event of the connection with the given number.
    Connection(u64, ClientEvent),
    Pushed(u64, ReceivedData),
    PushRefused(String),
    Response(Ticket, Result<RegisterResponse, String>),
    /// Result of resolving a list: the service, the list's number, the valid providers, and errors
    /// for the invalid entries.
    ListResolved(String, u64, Vec<Provider>, Vec<String>),
    SnapshotWritten(Result<(), String>),
    /// The last client handle was dropped.
    Abandoned,
}

enum LinkState {
    /// Waiting until this time before the next attempt.
    Waiting(Duration),
    FetchingServers,
    Connecting(Client),
    Connected(Client),
}

pub(super) struct Driver {
    options: RegistryOptions,
    inputs: mpsc::UnboundedSender<Input>,
    display: ListPublisher,
    state: RegistryStateMachine,
    started_at: Instant,
    dial: ServerRotation,
    link: LinkState,
    /// Number of the newest connection.
    connection: u64,
    /// Callers that are waiting for a deregistration to complete.
    deregistration_waiters: BTreeMap<RegistId, oneshot::Sender<bool>>,
    abandoned: bool,
}

impl Driver {
    pub(super) fn new(
        options: RegistryOptions,
        inputs: mpsc::UnboundedSender<Input>,
        lists: ProviderLists,
        stats: Arc<RegistryStats>,
    ) -> Self {
        let config = Config {
            identity: options.identity(),
            guard: options.guard,
            snapshot_after: options.snapshot_after,
            ..Config::default()
        };

        let (display, saved) = ListPublisher::new(&options, inputs.clone(), lists, stats);
        Self {
            state: RegistryStateMachine::new(config, saved),
            options,
            inputs,
            display,
            started_at: Instant::now(),
            dial: ServerRotation::default(),
            link: LinkState::Waiting(Duration::ZERO),
            connection: 0,
            deregistration_waiters: BTreeMap::new(),
            abandoned: false,
        }
    }

    pub(super) async fn run(mut self, mut inputs: mpsc::UnboundedReceiver<Input>) {
        loop {
            self.advance();
            if self.abandoned && self.is_unused() {
                return;
            }

            let wait = self.time_until_next_deadline();
            if let Ok(Some(input)) = timeout(wait, inputs.recv()).await {
                self.handle_input(input);
                while let Ok(input) = inputs.try_recv() {
                    self.handle_input(input);
                }
            }
        }
    }

    fn now(&self) -> Now {
        Now {
            monotonic: self.started_at.elapsed(),
            unix_ms: i64::try_from(unix_ms()).unwrap_or(i64::MAX),
        }
    }

    /// Returns true if there are no subscribers and no publications.
    fn is_unused(&self) -> bool {
        !self.display.has_subscribers() && self.state.publisher_count() == 0
    }

    fn time_until_next_deadline(&self) -> Duration {
        let link = match self.link {
            LinkState::Waiting(until) => Some(until),
            _ => None,
        };

        let now = self.started_at.elapsed();
        let check = self.abandoned.then_some(now + ABANDONED_CHECK_INTERVAL);
        let deadlines = [
            link,
            self.display.deadline(),
            check,
            self.state.next_deadline(),
        ];
        let next = deadlines.into_iter().flatten().min();
        next.map_or(Duration::from_secs(3600), |deadline| {
            deadline.saturating_sub(now)
        })
    }

    /// Applies one input from the client's handles, the connection or a background task.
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
            Input::Servers(servers) => self.on_servers(servers, now),
            Input::Connection(sequence, event) if sequence == self.connection => {
                self.on_connection_event(event, now);
            }
            Input::Pushed(sequence, push) if sequence == self.connection => {
                if let Err(error) = self.state.on_push(push, now) {
                    self.display.emit_event(&RegistryEvent::PushRefused {
                        reason: error.to_string(),
                    });
                }
            }
            // Ignore input from an earlier connection.
            Input::Connection(..) | Input::Pushed(..) => {}
            // Only the ZooKeeper driver uses this input.
            Input::Dialed(..) => {}
            Input::PushRefused(reason) => self
                .display
                .emit_event(&RegistryEvent::PushRefused { reason }),
            Input::Response(ticket, response) => self.state.on_response(&ticket, response, now),
            Input::ListResolved(service, sequence, providers, unreadable) => {
                self.display
                    .on_list_resolved(&service, sequence, providers, unreadable);
            }
            Input::SnapshotWritten(result) => self.display.on_snapshot_written(result),
            Input::Abandoned => self.abandoned = true,
        }
    }

    /// Advances the state machine and performs its pending actions.
    fn advance(&mut self) {
        let now = self.now();
        self.state.advance(now);

        if let LinkState::Waiting(until) = self.link
            && until <= now.monotonic
        {
            self.take_connect_step();
        }

        if let LinkState::Connected(client) = &self.link {
            for (ticket, request) in self.state.take_due_requests(now) {
                send_registration(client, ticket, request, self.inputs.clone());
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

        self.display
            .write_snapshot_if_due(self.state.lists(), now.monotonic);
    }

    fn take_connect_step(&mut self) {
        match self.dial.next_step() {
            ConnectStep::FetchServers => {
                let servers = self.options.servers.clone();
                let inputs = self.inputs.clone();
                let query = self.identity_query();
                tokio::task::spawn_local(async move {
                    let result = match &servers {
                        Servers::Ask(endpoints) => fetch_server_list(endpoints, &query).await,
                        Servers::Fixed(names)
                        | Servers::ZooKeeper(ZooKeeper { servers: names, .. }) => {
                            resolve_servers(names.iter().map(String::as_str).collect()).await
                        }
                    };
                    let _ = inputs.send(Input::Servers(result));
                });
                self.link = LinkState::FetchingServers;
            }
            ConnectStep::Connect(addr) => self.connect(addr),
        }
    }

    /// Returns the query string that identifies this client to an HTTP endpoint, as SOFARegistry's
    /// client sends it.
    fn identity_query(&self) -> String {
        let pairs = [
            ("zone", Some(self.options.zone.as_str())),
            ("appName", self.options.app.as_deref()),
            ("instanceId", self.options.instance_id.as_deref()),
        ];
        let text: Vec<String> = pairs
            .into_iter()
            .filter_map(|(key, value)| Some(format!("{key}={}", encode_query_value(value?))))
            .collect();
        text.join("&")
    }

    fn on_servers(&mut self, servers: Result<Vec<SocketAddr>, ServerListError>, now: Now) {
        let servers = servers.unwrap_or_else(|error| {
            let reason = error.to_string();
            self.display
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
        self.link = LinkState::Waiting(now.monotonic + wait);
    }

    fn connect(&mut self, addr: SocketAddr) {
        self.connection += 1;
        let number = self.connection;
        let inputs = self.inputs.clone();
        let event_sender = self.inputs.clone();

        let handler: HandlerFactory = Arc::new(move || {
            let inputs = inputs.clone();
            Rc::new(PushHandler { number, inputs }) as Rc<dyn Handler>
        });

        let options = ClientOptions {
            connections: 1,
            lazy: false,
            handler: Some(handler),
            events: Some(Arc::new(move |event| {
                let _ = event_sender.send(Input::Connection(number, event.clone()));
            })),
            ..self.options.connection.clone()
        };

        // This task runs on the first shared worker, so put its connection on the same one.
        match Workers::shared() {
            Ok(workers) => {
                self.link = LinkState::Connecting(Client::connect_on(workers, 0, addr, options));
            }
            Err(error) => {
                let event = ClientEvent::ConnectFailed(addr, error.to_string());
                let _ = self.inputs.send(Input::Connection(number, event));
            }
        }
    }

    fn on_connection_event(&mut self, event: ClientEvent, now: Now) {
        match event {
            ClientEvent::Connected(addr) => {
                let waiting = LinkState::Waiting(Duration::MAX);
                match std::mem::replace(&mut self.link, waiting) {
                    LinkState::Connecting(client) => self.link = LinkState::Connected(client),
                    other => {
                        self.link = other;
                        return;
                    }
                }

                self.dial.on_connected();
                self.display.emit_event(&RegistryEvent::Connected { addr });
                self.state.on_connected(now);
            }
            ClientEvent::ConnectFailed(addr, reason) => {
                self.display
                    .emit_event(&RegistryEvent::ConnectFailed { addr, reason });
                let wait = self.dial.on_attempt_failed(random());
                self.link = LinkState::Waiting(now.monotonic + wait);
            }
            ClientEvent::Closed(addr, reason) => {
                self.display
                    .emit_event(&RegistryEvent::Lost { addr, reason });
                self.state.on_disconnected();
                let wait = self.dial.on_connection_lost(addr, random());
                // Drop the client, which would otherwise reconnect to the same server.
                self.link = LinkState::Waiting(now.monotonic + wait);
            }
        }
    }
}

/// Characters to percent-encode in a query value: all except the unreserved ones.
const QUERY_ENCODE_SET: AsciiSet = NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

fn encode_query_value(value: &str) -> PercentEncode<'_> {
    utf8_percent_encode(value, &QUERY_ENCODE_SET)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_values_are_percent_encoded() {
        let query = encode_query_value("shop-1 \r\n&x=ä").to_string();
        assert_eq!(query, "shop-1%20%0D%0A%26x%3D%C3%A4");
    }
}
