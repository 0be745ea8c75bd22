//! Client code shared by producers and consumers: connections, topic routes and heartbeats.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use diwan_wire_rocketmq::codes::{request as code, response};
use diwan_wire_rocketmq::{Command, Route};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::connection::{Connection, ServerRequest};
use crate::heartbeat::Membership;
use crate::message::new_id;
use crate::{MqError, MqOptions};

/// Interval between heartbeats, and lifetime of cached routes. Matches RocketMQ's clients.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(30);
/// The topic whose route lists the brokers that create topics automatically. Source:
/// apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/topic/TopicValidator.java
pub(crate) const AUTO_TOPIC: &str = "TBW102";
/// Number of queues per broker of an automatically created topic.
pub(crate) const AUTO_QUEUES: u32 = 4;

#[derive(Default)]
struct ClientState {
    connections: HashMap<String, Arc<Connection>>,
    /// Addresses of the brokers that receive this client's heartbeats.
    brokers: HashSet<String>,
    routes: HashMap<String, Arc<Route>>,
}

pub(crate) struct Client {
    pub(crate) id: String,
    pub(crate) options: MqOptions,
    membership: Membership,
    state: Mutex<ClientState>,
    requests: mpsc::UnboundedSender<ServerRequest>,
}

impl Client {
    /// Creates a client and returns it with the channel of server-initiated requests.
    pub(crate) fn new(
        options: MqOptions,
        membership: Membership,
    ) -> (Arc<Self>, mpsc::UnboundedReceiver<ServerRequest>) {
        let (requests, server_requests) = mpsc::unbounded_channel();
        let client = Arc::new(Self {
            id: format!("{}@{}", std::process::id(), new_id()),
            options,
            membership,
            state: Mutex::default(),
            requests,
        });

        tokio::spawn(run_heartbeats(Arc::downgrade(&client)));
        (client, server_requests)
    }

    fn lock_state(&self) -> MutexGuard<'_, ClientState> {
        self.state.lock()
    }

    fn existing_connection(&self, address: &str) -> Option<Arc<Connection>> {
        let state = self.lock_state();
        let connection = state.connections.get(address);
        connection
            .filter(|connection| !connection.is_closed())
            .cloned()
    }

    async fn connect(&self, address: &str) -> Result<(Arc<Connection>, bool), MqError> {
        if let Some(connection) = self.existing_connection(address) {
            return Ok((connection, false));
        }

        let access = self.options.access.clone();
        let timeout = self.options.request_timeout;
        let connection = Connection::open(address, access, timeout, self.requests.clone()).await?;
        if let Some(existing) = self.existing_connection(address) {
            // Another task connected first.
            return Ok((existing, false));
        }

        self.lock_state()
            .connections
            .insert(address.to_owned(), connection.clone());
        Ok((connection, true))
    }

    /// Returns a connection to a broker. A new connection starts with a heartbeat, which registers
    /// this client.
    pub(crate) async fn broker_connection(
        &self,
        address: &str,
    ) -> Result<Arc<Connection>, MqError> {
        let (connection, is_new) = self.connect(address).await?;
        if is_new {
            self.lock_state().brokers.insert(address.to_owned());
            self.send_heartbeat(&connection).await?;
        }
        Ok(connection)
    }

    async fn send_heartbeat(&self, connection: &Connection) -> Result<(), MqError> {
        let body = self.membership.heartbeat_body(&self.id);
        let command = Command::request(code::HEART_BEAT, 0);
        let timeout = self.options.request_timeout;
        let (response, _) = connection
            .request(command, body.as_bytes(), timeout)
            .await?;
        ensure_success(response).map(drop)
    }

    /// Sends a request to a broker. An unsuccessful response code is returned as an error.
    pub(crate) async fn request(
        &self,
        address: &str,
        command: Command,
        body: &[u8],
    ) -> Result<(Command, Bytes), MqError> {
        let broker = self.broker_connection(address).await?;
        let pending = broker.request(command, body, self.options.request_timeout);
        let (response, body) = pending.await?;
        Ok((ensure_success(response)?, body))
    }

    async fn query_route(&self, topic: &str) -> Result<Option<Route>, MqError> {
        let mut failure = None;
        for address in &self.options.name_servers {
            let mut command = Command::request(code::GET_ROUTEINFO_BY_TOPIC, 0);
            command.fields.add("topic", topic);
            command.fields.add("acceptStandardJsonOnly", true);

            let response = async {
                let (connection, _) = self.connect(address).await?;
                connection
                    .request(command, b"", self.options.request_timeout)
                    .await
            };
            let (response, body) = match response.await {
                Ok(response) => response,
                Err(error) => {
                    failure = Some(error);
                    continue;
                }
            };

            if response.code == response::TOPIC_NOT_EXIST {
                return Ok(None);
            }
            ensure_success(response)?;
            let route = Route::read(&body);
            return route
                .map(Some)
                .ok_or_else(|| MqError::Answer("malformed topic route".to_owned()));
        }

        Err(failure.unwrap_or_else(|| MqError::Options("no name server is configured".to_owned())))
    }

    /// Returns the route of a topic. If the topic does not exist and `may_create` is true, returns
    /// the route for automatic topic creation.
    pub(crate) async fn route(&self, topic: &str, may_create: bool) -> Result<Arc<Route>, MqError> {
        let cached = self.lock_state().routes.get(topic).cloned();
        if let Some(route) = cached {
            return Ok(route);
        }

        let mut route = self.query_route(topic).await?;
        if route.is_none() && may_create {
            route = self.query_route(AUTO_TOPIC).await?;
            for (_, read, write, _) in route.iter_mut().flat_map(|route| &mut route.queues) {
                (*read, *write) = ((*read).min(AUTO_QUEUES), (*write).min(AUTO_QUEUES));
            }
        }

        let route = route.ok_or_else(|| MqError::NoTopic(topic.to_owned()))?;
        let route = Arc::new(route);
        self.lock_state()
            .routes
            .insert(topic.to_owned(), route.clone());
        Ok(route)
    }

    /// Drops the cached route, so that the next lookup queries the name servers.
    pub(crate) fn forget_route(&self, topic: &str) {
        self.lock_state().routes.remove(topic);
    }

    /// Unregisters this client from its group on all connected brokers.
    pub(crate) async fn unregister(&self) {
        let (field, group) = match &self.membership {
            Membership::Producer(group) => ("producerGroup", group),
            Membership::Consumer { group, .. } => ("consumerGroup", group),
        };

        let connections: Vec<Arc<Connection>> = self
            .lock_state()
            .connections
            .drain()
            .map(|(_, connection)| connection)
            .collect();
        for connection in connections {
            let mut command = Command::request(code::UNREGISTER_CLIENT, 0);
            command.fields.add("clientID", &self.id);
            command.fields.add(field, group);
            // Errors can be ignored, because brokers also notice the closed connection.
            let _ = connection
                .request(command, b"", self.options.request_timeout)
                .await;
        }
    }
}

/// Periodically sends heartbeats and clears the route cache.
async fn run_heartbeats(client: Weak<Client>) {
    loop {
        sleep(HEARTBEAT_INTERVAL).await;
        let Some(client) = client.upgrade() else {
            return;
        };

        let connections: Vec<Arc<Connection>> = {
            let mut state = client.lock_state();
            state.routes.clear();
            state
                .connections
                .retain(|_, connection| !connection.is_closed());
            let brokers = state.brokers.iter();
            let connections = brokers.filter_map(|address| state.connections.get(address));
            connections.cloned().collect()
        };

        for connection in connections {
            if let Err(error) = client.send_heartbeat(&connection).await {
                tracing::debug!(%error, "failed to send a heartbeat to a broker");
            }
        }
    }
}

/// Returns the response if its code is `SUCCESS`, and an error otherwise.
pub(crate) fn ensure_success(response: Command) -> Result<Command, MqError> {
    match response.code {
        response::SUCCESS => Ok(response),
        code => Err(MqError::Refused {
            code,
            why: response.remark.unwrap_or_default(),
        }),
    }
}
