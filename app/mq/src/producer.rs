//! Sends messages, some of them as parts of a transaction.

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

/// Before a message is sent again.
const PAUSE: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// With these a message is stored, but the broker does not say that it is on disk, or on another one's.
const STORED: std::ops::RangeInclusive<i32> = 10..=12;

/// What became of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Consumers see its message.
    Commit,
    /// Nobody sees it.
    Rollback,
    /// The producer is asked again later.
    Unknown,
}

/// Where a message has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendReceipt {
    /// Its id, which consumers see, too.
    pub id: String,
    /// The queue.
    pub queue: u32,
    /// Its offset there.
    pub offset: u64,
    /// Whether the broker says that it keeps it whatever happens: `diwan server` always does.
    pub is_durable: bool,
}

type Checked = Pin<Box<dyn Future<Output = Decision> + Send>>;
type Check = dyn Fn(ReceivedMessage) -> Checked + Send + Sync;

/// Sends messages. Cheap to clone.
#[derive(Clone)]
pub struct Producer {
    client: Arc<Client>,
    group: Arc<str>,
    next: Arc<AtomicUsize>,
}

/// A stored message that nobody sees until its transaction is committed. Whoever drops it leaves that to the check.
#[must_use = "it is to be committed or rolled back"]
pub struct HalfMessage {
    producer: Producer,
    address: String,
    /// Where it has come; its offset counts half messages.
    pub receipt: SendReceipt,
    place: i64,
}

/// A queue that may be sent to, and where.
struct Target {
    broker: String,
    address: String,
    queue: u32,
}

impl Producer {
    /// A producer of a group. It asks its name servers when it sends.
    /// # Errors
    /// The options cannot be.
    pub async fn start(group: &str, options: MqOptions) -> Result<Self, MqError> {
        Self::with_checks(group, options, async |_| Decision::Unknown).await
    }

    /// A producer that knows what became of its group's transactions: `check` is asked for what nobody has decided in time, also after a
    /// restart, and about what another member of the group has sent.
    /// # Errors
    /// The options cannot be.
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

    /// Lets brokers know this producer before it sends: whoever has been restarted is asked then about transactions of the topic that nobody
    /// has decided.
    /// # Errors
    /// The topic is not there, or its broker is not reached.
    pub async fn attend(&self, topic: &str) -> Result<(), MqError> {
        let route = self.client.route(topic, false).await?;
        for broker in &route.brokers {
            if let Some(address) = broker.addresses.get(&0) {
                self.client.broker(address).await?;
            }
        }
        Ok(())
    }

    /// Sends a message and waits until it is stored. A lost answer is no second message: it is sent again with its id.
    /// # Errors
    /// Nobody has taken it in [`MqOptions::send_timeout`], or it is refused.
    pub async fn send(&self, message: Message) -> Result<SendReceipt, MqError> {
        let (receipt, ..) = self.store(message, 0).await?;
        Ok(receipt)
    }

    /// Sends a message that nobody sees until [`HalfMessage::commit`]. Begin the transaction that it belongs to when this has returned.
    /// # Errors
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
                    tracing::debug!(%error, topic = message.topic, "a message is sent again");
                    // Somebody else may lead now.
                    self.client.forget_route(&message.topic);
                }
                outcome => return outcome,
            }
            sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
        }
    }

    /// The next queue in turn, at a broker that has not failed if there is one; for a group of messages always the same.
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

/// Whether another try may go better.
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
    /// Lets consumers see it.
    /// # Errors
    /// The broker has not said that it does: the producer will be asked.
    pub async fn commit(self) -> Result<(), MqError> {
        self.end(sys_flag::COMMIT).await
    }

    /// Nobody will see it.
    /// # Errors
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

/// Answers brokers that want to know what became of transactions.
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
                tracing::warn!(%error, "a broker asks about a message that cannot be read");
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
                tracing::debug!(%error, "a broker that asks has gone: it will ask again");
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
