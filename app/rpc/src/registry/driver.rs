//! The task that drives the registry state machine with a clock and a connection. It runs on a
//! shared network worker.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_clock::unix_ms;
use diwan_core_net::Workers;
use diwan_core_net::bolt::{Client, ClientEvent, ClientOptions, Handler, HandlerFactory};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::client::{ProviderLists, RegistryOptions, Servers};
use super::dial::ConnectStep;
use super::driver_base::DriverBase;
use super::event::{RegistryEvent, RegistryStats};
use super::exchange::{PushHandler, send_registration};
use super::input::Input;
use super::provider_lists::ListPublisher;
use super::servers::{fetch_server_list, resolve_servers};
use super::state::{Config, Now, RegistryStateMachine};
use super::zookeeper::ZooKeeper;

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
    base: DriverBase,
    state: RegistryStateMachine,
    link: LinkState,
    /// Number of the newest connection.
    connection: u64,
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

        let (publisher, saved) = ListPublisher::new(&options, inputs.clone(), lists, stats);
        Self {
            state: RegistryStateMachine::new(config, saved),
            options,
            inputs,
            base: DriverBase::new(publisher),
            link: LinkState::Waiting(Duration::ZERO),
            connection: 0,
        }
    }

    pub(super) async fn run(mut self, mut inputs: mpsc::UnboundedReceiver<Input>) {
        loop {
            self.advance();
            if self.base.is_unused(self.state.publisher_count()) {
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
            monotonic: self.base.now(),
            unix_ms: i64::try_from(unix_ms()).unwrap_or(i64::MAX),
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
                self.base.notify_when_ended(&id, done_sender);
                self.state.unregister(&id, now);
            }
            Input::Servers(servers) => {
                self.link = LinkState::Waiting(self.base.on_servers(servers))
            }
            Input::Connection(sequence, event) if sequence == self.connection => {
                self.on_connection_event(event, now);
            }
            Input::Pushed(sequence, push) if sequence == self.connection => {
                if let Err(error) = self.state.on_push(push, now) {
                    self.base.publisher.emit_event(&RegistryEvent::PushRefused {
                        reason: error.to_string(),
                    });
                }
            }
            // Ignore input from an earlier connection.
            Input::Connection(..) | Input::Pushed(..) => {}
            // Only the ZooKeeper driver uses this input.
            Input::Dialed(..) => {}
            Input::PushRefused(reason) => self
                .base
                .publisher
                .emit_event(&RegistryEvent::PushRefused { reason }),
            Input::Response(ticket, response) => self.state.on_response(&ticket, response, now),
            Input::ListResolved(service, sequence, providers, unreadable) => {
                self.base
                    .publisher
                    .on_list_resolved(&service, sequence, providers, unreadable);
            }
            Input::SnapshotWritten(result) => self.base.publisher.on_snapshot_written(result),
            Input::Abandoned => self.base.is_abandoned = true,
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

        self.base.deliver_outputs(
            self.state.take_changed_lists(),
            self.state.take_events(),
            self.state.take_ended(),
        );
        self.base
            .publisher
            .write_snapshot_if_due(self.state.lists(), now.monotonic);
    }

    fn take_connect_step(&mut self) {
        match self.base.dial.next_step() {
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

                self.base.on_connected(addr);
                self.state.on_connected(now);
            }
            ClientEvent::ConnectFailed(addr, reason) => {
                self.link = LinkState::Waiting(self.base.on_connect_failed(addr, reason));
            }
            ClientEvent::Closed(addr, reason) => {
                let next_attempt = self.base.on_connection_lost(addr, reason);
                self.state.on_disconnected();
                // Drop the client, which would otherwise reconnect to the same server.
                self.link = LinkState::Waiting(next_attempt);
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
