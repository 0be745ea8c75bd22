//! The producer, which sends plain and transactional messages.

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use diwan_rocketmq::codes::{request as code, response};
use diwan_rocketmq::{Command, OffsetId, key, sys_flag};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::client::{AUTO_QUEUES, AUTO_TOPIC, Client};
use crate::connection::ServerRequest;
use crate::heartbeat::Membership;
use crate::message::new_id;
use crate::{Message, MqError, MqOptions, ReceivedMessage};

/// Initial backoff before resending a message.
const PAUSE: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// Response codes which mean that the message is stored, but flushing or replication is not
/// confirmed.
const STORED: std::ops::RangeInclusive<i32> = 10..=12;

/// Outcome of a local transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The transaction committed. The message is delivered to consumers.
    Commit,
    /// The transaction rolled back. The message is discarded.
    Rollback,
    /// The outcome is not known yet. The broker checks again later.
    Unknown,
}

/// The ID and position of a stored message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendReceipt {
    /// Message ID, which consumers also see.
    pub id: String,
    /// ID of the queue that stores the message.
    pub queue: u32,
    /// Offset of the message in its queue.
    pub offset: u64,
    /// Whether the broker confirmed that the message is durable. Always true with `diwan server`.
    pub is_durable: bool,
}

type Checked = Pin<Box<dyn Future<Output = Decision> + Send>>;
type Check = dyn Fn(ReceivedMessage) -> Checked + Send + Sync;

/// A message producer. Cheap to clone.
#[derive(Clone)]
pub struct Producer {
    client: Arc<Client>,
    group: Arc<str>,
    next: Arc<AtomicUsize>,
}

/// A stored message that is hidden from consumers until its transaction commits. If this value is
/// dropped, the broker's transaction check decides the outcome.
#[must_use = "a half message should be committed or rolled back"]
pub struct HalfMessage {
    producer: Producer,
    address: String,
    /// The message's ID and position. The offset is that in the queue of half messages.
    pub receipt: SendReceipt,
    place: i64,
}

/// A writable queue and the address of its broker.
struct Target {
    broker: String,
    address: String,
    queue: u32,
}

impl Producer {
    /// Creates a producer in the producer group `group`. The name servers are not contacted until
    /// the first send.
    ///
    /// # Errors
    ///
    /// Fails if the options or the group name are invalid.
    pub async fn start(group: &str, options: MqOptions) -> Result<Self, MqError> {
        Self::with_checks(group, options, async |_| Decision::Unknown).await
    }

    /// Creates a producer that responds to transaction checks.
    ///
    /// `check` is called for each half message that was not committed or rolled back in time. This
    /// includes messages sent before a restart or by another member of the group.
    ///
    /// # Errors
    ///
    /// Fails if the options or the group name are invalid.
    pub async fn with_checks<F>(
        group: &str,
        options: MqOptions,
        check: impl Fn(ReceivedMessage) -> F + Send + Sync + 'static,
    ) -> Result<Self, MqError>
    where
        F: Future<Output = Decision> + Send + 'static,
    {
        options.check(group)?;
        let (client, requests) = Client::new(options, Membership::Producer(group.to_owned()));
        let check: Arc<Check> = Arc::new(move |message| -> Checked { Box::pin(check(message)) });
        tokio::spawn(serve(group.into(), requests, check));
        Ok(Self {
            client,
            group: group.into(),
            next: Arc::default(),
        })
    }

    /// Registers this producer with the brokers of `topic` without sending a message. Call it after
    /// a restart to receive checks for undecided transactions.
    ///
    /// # Errors
    ///
    /// Fails if the topic does not exist or one of its brokers is unreachable.
    pub async fn attend(&self, topic: &str) -> Result<(), MqError> {
        let route = self.client.route(topic, false).await?;
        for broker in &route.brokers {
            if let Some(address) = broker.addresses.get(&0) {
                self.client.broker(address).await?;
            }
        }
        Ok(())
    }

    /// Sends a message and waits until it is stored. A retry after a lost response can store the
    /// message twice. Both copies have the same message ID.
    ///
    /// # Errors
    ///
    /// Fails if the broker rejects the message, or if no broker accepts it within
    /// [`MqOptions::send_timeout`].
    pub async fn send(&self, message: Message) -> Result<SendReceipt, MqError> {
        let (receipt, ..) = self.store(message, 0).await?;
        Ok(receipt)
    }

    /// Sends a half message, which is hidden from consumers until [`HalfMessage::commit`]. Start
    /// the local transaction after this method returns.
    ///
    /// # Errors
    ///
    /// See [`Producer::send`].
    pub async fn begin(&self, mut message: Message) -> Result<HalfMessage, MqError> {
        message.properties.set(key::TRANSACTION, "true");
        message.properties.set(key::PRODUCER_GROUP, &*self.group);
        let (receipt, address, place) = self.store(message, sys_flag::PREPARED).await?;
        Ok(HalfMessage {
            producer: self.clone(),
            address,
            receipt,
            place,
        })
    }

    async fn store(
        &self,
        mut message: Message,
        flags: i32,
    ) -> Result<(SendReceipt, String, i64), MqError> {
        let id = new_id();
        message.properties.set(key::UNIQUE_ID, &*id);
        let until = Instant::now() + self.client.options.send_timeout;
        let (mut pause, mut failed) = (PAUSE, BTreeSet::new());
        loop {
            let tried = match self.target(&message, &failed).await {
                Ok(target) => {
                    let stored = self.send_to(&target, &message, &id, flags).await;
                    failed.insert(target.broker);
                    stored
                }
                Err(error) => Err(error),
            };
            match tried {
                Err(error) if is_passing(&error) && Instant::now() + pause < until => {
                    tracing::debug!(%error, topic = message.topic, "failed to send a message; retrying");
                    // The leader may have changed, so refresh the route.
                    self.client.forget_route(&message.topic);
                }
                outcome => return outcome,
            }
            sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
        }
    }

    /// Selects a queue by round robin, preferring brokers that have not failed. A message group
    /// always maps to the same queue.
    async fn target(
        &self,
        message: &Message,
        failed: &BTreeSet<String>,
    ) -> Result<Target, MqError> {
        let route = self.client.route(&message.topic, true).await?;
        let writable = |only_healthy: bool| {
            let queues = route.queues.iter().filter(move |(broker, _, write, perm)| {
                perm & 2 != 0 && *write > 0 && !(only_healthy && failed.contains(broker))
            });
            queues.collect::<Vec<_>>()
        };
        let of = |broker: &str, queue| {
            let known = route.brokers.iter().find(|known| known.name == broker);
            let address = known.and_then(|known| known.addresses.get(&0));
            address.map(|address| Target {
                broker: broker.to_owned(),
                address: address.clone(),
                queue,
            })
        };
        let none = || MqError::NoTopic(message.topic.clone());
        if let Some(group) = message.properties.get(key::SHARDING_KEY) {
            let all = writable(false);
            let largest = all
                .iter()
                .max_by(|one, other| (one.2, &one.0).cmp(&(other.2, &other.0)));
            let (broker, _, write, _) = largest.ok_or_else(none)?;
            let place = crc32fast::hash(group.as_bytes()) % write;
            return of(broker, place).ok_or_else(none);
        }
        let mut queues = writable(true);
        if queues.is_empty() {
            queues = writable(false);
        }
        let all = queues
            .iter()
            .flat_map(|(broker, _, write, _)| (0..*write).map(move |queue| (broker, queue)));
        let all: Vec<(&String, u32)> = all.collect();
        let next = self.next.fetch_add(1, Relaxed);
        let (broker, queue) = all.get(next % all.len().max(1)).ok_or_else(none)?;
        of(broker, *queue).ok_or_else(none)
    }

    async fn send_to(
        &self,
        target: &Target,
        message: &Message,
        id: &str,
        flags: i32,
    ) -> Result<(SendReceipt, String, i64), MqError> {
        let mut command = Command::request(code::SEND_MESSAGE_V2, 0);
        let now_ms = diwan_clock::unix_ms();
        for (name, value) in [
            ("a", self.group.to_string()),
            ("b", message.topic.clone()),
            ("c", AUTO_TOPIC.to_owned()),
            ("d", AUTO_QUEUES.to_string()),
            ("e", target.queue.to_string()),
            ("f", flags.to_string()),
            ("g", now_ms.to_string()),
            ("h", "0".to_owned()),
            ("i", message.properties.write()),
            ("j", "0".to_owned()),
            ("k", "false".to_owned()),
            ("m", "false".to_owned()),
            ("n", target.broker.clone()),
        ] {
            command.fields.add(name, value);
        }
        let broker = self.client.broker(&target.address).await?;
        let timeout = self.client.options.request_timeout;
        let (answer, _) = broker.ask(command, &message.body, timeout).await?;
        if answer.code != response::SUCCESS && !STORED.contains(&answer.code) {
            return Err(MqError::Refused {
                code: answer.code,
                why: answer.remark.unwrap_or_default(),
            });
        }
        let field = |name: &str| answer.fields.get(name).unwrap_or_default();
        let wrong = |name: &str| MqError::Answer(format!("{name} is {:?}", field(name)));
        let place: OffsetId = field("msgId").parse().map_err(|_| wrong("msgId"))?;
        let number = |name: &str| field(name).parse::<u64>().map_err(|_| wrong(name));
        let receipt = SendReceipt {
            id: id.to_owned(),
            queue: number("queueId")? as u32,
            offset: number("queueOffset")?,
            is_durable: answer.code == response::SUCCESS,
        };
        Ok((receipt, target.address.clone(), place.offset))
    }
}

/// Returns true if the error is transient, so that a retry may succeed.
fn is_passing(error: &MqError) -> bool {
    const BUSY: [i32; 5] = [
        response::SYSTEM_ERROR,
        response::SYSTEM_BUSY,
        response::SERVICE_NOT_AVAILABLE,
        204,
        205,
    ];
    match error {
        MqError::NoAnswer { .. } => true,
        MqError::Refused { code, .. } => BUSY.contains(code),
        _ => false,
    }
}

impl HalfMessage {
    /// Commits the transaction, which makes the message visible to consumers.
    ///
    /// # Errors
    ///
    /// Fails if the broker does not confirm the commit. The broker then resolves the message with a
    /// transaction check.
    pub async fn commit(self) -> Result<(), MqError> {
        self.end(sys_flag::COMMIT).await
    }

    /// Rolls back the transaction, which discards the message.
    ///
    /// # Errors
    ///
    /// See [`HalfMessage::commit`].
    pub async fn rollback(self) -> Result<(), MqError> {
        self.end(sys_flag::ROLLBACK).await
    }

    async fn end(self, decision: i32) -> Result<(), MqError> {
        let mut command = Command::request(code::END_TRANSACTION, 0);
        for (name, value) in [
            ("producerGroup", self.producer.group.to_string()),
            ("tranStateTableOffset", self.receipt.offset.to_string()),
            ("commitLogOffset", self.place.to_string()),
            ("commitOrRollback", decision.to_string()),
            ("fromTransactionCheck", "false".to_owned()),
            ("msgId", self.receipt.id.clone()),
            ("transactionId", self.receipt.id.clone()),
        ] {
            command.fields.add(name, value);
        }
        let ended = self.producer.client.ask(&self.address, command, b"");
        ended.await.map(drop)
    }
}

/// Responds to the brokers' transaction checks.
async fn serve(
    group: Arc<str>,
    mut requests: mpsc::UnboundedReceiver<ServerRequest>,
    check: Arc<Check>,
) {
    while let Some(request) = requests.recv().await {
        let command = &request.command;
        if command.code != code::CHECK_TRANSACTION_STATE {
            request
                .connection
                .answer(command, response::REQUEST_CODE_NOT_SUPPORTED, None);
            continue;
        }
        let message = match ReceivedMessage::read_all(&request.body) {
            Ok(messages) => messages.into_iter().next(),
            Err(error) => {
                tracing::warn!(%error, "received a transaction check with a malformed message");
                None
            }
        };
        let Some(message) = message else {
            continue;
        };
        let (group, check) = (group.clone(), check.clone());
        tokio::spawn(async move {
            let decision = check(message).await;
            if let Err(error) = decide(&group, &request, decision) {
                tracing::debug!(%error, "failed to respond to a transaction check; the broker will check again");
            }
        });
    }
}

fn decide(group: &str, request: &ServerRequest, decision: Decision) -> Result<(), MqError> {
    let flag = match decision {
        Decision::Commit => sys_flag::COMMIT,
        Decision::Rollback => sys_flag::ROLLBACK,
        Decision::Unknown => 0,
    };
    let mut command = Command::request(code::END_TRANSACTION, 0);
    command.fields.add("producerGroup", group);
    command.fields.add("commitOrRollback", flag);
    command.fields.add("fromTransactionCheck", true);
    for name in [
        "tranStateTableOffset",
        "commitLogOffset",
        "msgId",
        "transactionId",
    ] {
        let value = request.command.fields.get(name).unwrap_or_default();
        command.fields.add(name, value);
    }
    request.connection.say(command, b"")
}
