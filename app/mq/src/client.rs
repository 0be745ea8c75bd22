//! What producers and consumers share: connections, routes, signs of life.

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

/// As the original's clients: how often brokers hear of a client, and how old routes get.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(30);
/// The topic whose route says where one may be made.
/// Source: apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/topic/TopicValidator.java
pub(crate) const AUTO_TOPIC: &str = "TBW102";
/// Queues that it gets then at each broker.
pub(crate) const AUTO_QUEUES: u32 = 4;

#[derive(Default)]
struct ClientState {
    connections: HashMap<String, Arc<Connection>>,
    /// Those that are told of this client.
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
    /// A client, and what servers will want of it.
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
            // Somebody else was quicker.
            return Ok((other, false));
        }
        self.known()
            .connections
            .insert(address.to_owned(), connection.clone());
        Ok((connection, true))
    }

    /// A broker that knows this client.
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

    /// Asks a broker, and takes a refusal for an error.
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
                .ok_or_else(|| MqError::Answer("a route that is none".to_owned()));
        }
        Err(failure.unwrap_or_else(|| MqError::Options("no name server is given".to_owned())))
    }

    /// Where a topic is. One that is not there has the route of those that are made when somebody sends to them, if `may_make` says so.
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

    /// The next question for a route is one to the name servers.
    pub(crate) fn forget_route(&self, topic: &str) {
        self.known().routes.remove(topic);
    }

    /// Tells brokers that this client leaves its group.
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
            // Brokers see the end of the connection, too.
            let _ = connection
                .ask(command, b"", self.options.request_timeout)
                .await;
        }
    }
}

/// Says again and again that a client lives, and forgets old routes.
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
                tracing::debug!(%error, "a broker does not hear this client");
            }
        }
    }
}

/// The answer, if it is no refusal.
pub(crate) fn accepted(answer: Command) -> Result<Command, MqError> {
    match answer.code {
        response::SUCCESS => Ok(answer),
        code => Err(MqError::Refused {
            code,
            why: answer.remark.unwrap_or_default(),
        }),
    }
}
