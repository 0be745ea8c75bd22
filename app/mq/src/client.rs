//! Client code shared by producers and consumers: connections, topic routes and heartbeats.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use diwan_rocketmq::codes::{request as code, response};
use diwan_rocketmq::{Command, Route};
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::connection::{Connection, ServerRequest};
use crate::heartbeat::Membership;
use crate::message::new_id;
use crate::{MqError, MqOptions};

/// Interval between heartbeats, and lifetime of cached routes. Matches RocketMQ's clients.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(30);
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
    known: Mutex<ClientState>,
    requests: mpsc::UnboundedSender<ServerRequest>,
}

impl Client {
    /// Creates a client and returns it with the channel of server-initiated requests.
    pub(crate) fn new(
        options: MqOptions,
        membership: Membership,
    ) -> (Arc<Self>, mpsc::UnboundedReceiver<ServerRequest>) {
        let (requests, wanted) = mpsc::unbounded_channel();
        let client = Arc::new(Self {
            id: format!("{}@{}", std::process::id(), new_id()),
            options,
            membership,
            known: Mutex::default(),
            requests,
        });
        tokio::spawn(live(Arc::downgrade(&client)));
        (client, wanted)
    }

    fn known(&self) -> MutexGuard<'_, ClientState> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connected(&self, address: &str) -> Option<Arc<Connection>> {
        let known = self.known();
        let connection = known.connections.get(address);
        connection
            .filter(|connection| !connection.is_closed())
            .cloned()
    }

    async fn connect(&self, address: &str) -> Result<(Arc<Connection>, bool), MqError> {
        if let Some(connection) = self.connected(address) {
            return Ok((connection, false));
        }
        let (access, timeout) = (self.options.access.clone(), self.options.request_timeout);
        let connection = Connection::open(address, access, timeout, self.requests.clone()).await?;
        if let Some(other) = self.connected(address) {
            // Another task connected first.
            return Ok((other, false));
        }
        self.known()
            .connections
            .insert(address.to_owned(), connection.clone());
        Ok((connection, true))
    }

    /// Returns a connection to a broker. A new connection starts with a heartbeat, which registers
    /// this client.
    pub(crate) async fn broker(&self, address: &str) -> Result<Arc<Connection>, MqError> {
        let (connection, is_new) = self.connect(address).await?;
        if is_new {
            self.known().brokers.insert(address.to_owned());
            self.greet(&connection).await?;
        }
        Ok(connection)
    }

    async fn greet(&self, connection: &Connection) -> Result<(), MqError> {
        let body = self.membership.heartbeat(&self.id);
        let command = Command::request(code::HEART_BEAT, 0);
        let timeout = self.options.request_timeout;
        let (answer, _) = connection.ask(command, body.as_bytes(), timeout).await?;
        accepted(answer).map(drop)
    }

    /// Sends a request to a broker. An unsuccessful response code is returned as an error.
    pub(crate) async fn ask(
        &self,
        address: &str,
        command: Command,
        body: &[u8],
    ) -> Result<(Command, Bytes), MqError> {
        let broker = self.broker(address).await?;
        let answered = broker.ask(command, body, self.options.request_timeout);
        let (answer, body) = answered.await?;
        Ok((accepted(answer)?, body))
    }

    async fn ask_name_servers(&self, topic: &str) -> Result<Option<Route>, MqError> {
        let mut failure = None;
        for address in &self.options.name_servers {
            let mut command = Command::request(code::GET_ROUTEINFO_BY_TOPIC, 0);
            command.fields.add("topic", topic);
            command.fields.add("acceptStandardJsonOnly", true);
            let answer = async {
                let (connection, _) = self.connect(address).await?;
                connection
                    .ask(command, b"", self.options.request_timeout)
                    .await
            };
            let (answer, body) = match answer.await {
                Ok(answer) => answer,
                Err(error) => {
                    failure = Some(error);
                    continue;
                }
            };
            if answer.code == response::TOPIC_NOT_EXIST {
                return Ok(None);
            }
            accepted(answer)?;
            let route = Route::read(&body);
            return route
                .map(Some)
                .ok_or_else(|| MqError::Answer("malformed topic route".to_owned()));
        }
        Err(failure.unwrap_or_else(|| MqError::Options("no name server is configured".to_owned())))
    }

    /// Returns the route of a topic. If the topic does not exist and `may_make` is true, returns
    /// the route for automatic topic creation.
    pub(crate) async fn route(&self, topic: &str, may_make: bool) -> Result<Arc<Route>, MqError> {
        let known = self.known().routes.get(topic).cloned();
        if let Some(route) = known {
            return Ok(route);
        }
        let mut route = self.ask_name_servers(topic).await?;
        if route.is_none() && may_make {
            route = self.ask_name_servers(AUTO_TOPIC).await?;
            for (_, read, write, _) in route.iter_mut().flat_map(|route| &mut route.queues) {
                (*read, *write) = ((*read).min(AUTO_QUEUES), (*write).min(AUTO_QUEUES));
            }
        }
        let route = route.ok_or_else(|| MqError::NoTopic(topic.to_owned()))?;
        let route = Arc::new(route);
        self.known().routes.insert(topic.to_owned(), route.clone());
        Ok(route)
    }

    /// Drops the cached route, so that the next lookup queries the name servers.
    pub(crate) fn forget_route(&self, topic: &str) {
        self.known().routes.remove(topic);
    }

    /// Unregisters this client from its group on all connected brokers.
    pub(crate) async fn leave(&self) {
        let (field, group) = match &self.membership {
            Membership::Producer(group) => ("producerGroup", group),
            Membership::Consumer { group, .. } => ("consumerGroup", group),
        };
        let connections: Vec<Arc<Connection>> = self
            .known()
            .connections
            .drain()
            .map(|(_, one)| one)
            .collect();
        for connection in connections {
            let mut command = Command::request(code::UNREGISTER_CLIENT, 0);
            command.fields.add("clientID", &self.id);
            command.fields.add(field, group);
            // Errors can be ignored, because brokers also notice the closed connection.
            let _ = connection
                .ask(command, b"", self.options.request_timeout)
                .await;
        }
    }
}

/// Periodically sends heartbeats and clears the route cache.
async fn live(client: Weak<Client>) {
    loop {
        sleep(HEARTBEAT_EVERY).await;
        let Some(client) = client.upgrade() else {
            return;
        };
        let connections: Vec<Arc<Connection>> = {
            let mut known = client.known();
            known.routes.clear();
            known
                .connections
                .retain(|_, connection| !connection.is_closed());
            let brokers = known.brokers.iter();
            let connections = brokers.filter_map(|address| known.connections.get(address));
            connections.cloned().collect()
        };
        for connection in connections {
            if let Err(error) = client.greet(&connection).await {
                tracing::debug!(%error, "failed to send a heartbeat to a broker");
            }
        }
    }
}

/// Returns the response if its code is `SUCCESS`, and an error otherwise.
pub(crate) fn accepted(answer: Command) -> Result<Command, MqError> {
    match answer.code {
        response::SUCCESS => Ok(answer),
        code => Err(MqError::Refused {
            code,
            why: answer.remark.unwrap_or_default(),
        }),
    }
}
