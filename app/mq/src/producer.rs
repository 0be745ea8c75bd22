//! The producer, which sends plain and transactional messages.

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use diwan_core_timer::Backoff;
use diwan_wire_rocketmq::codes::{request as code, response};
use diwan_wire_rocketmq::{Command, OffsetId, key, sys_flag};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::client::{AUTO_QUEUES, AUTO_TOPIC, Client};
use crate::connection::ServerRequest;
use crate::heartbeat::Membership;
use crate::message::new_id;
use crate::{Message, MqError, MqOptions, ReceivedMessage};

/// Initial backoff before resending a message.
const BACKOFF_INITIAL: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// Response codes which mean that the message is stored, but flushing or replication is not
/// confirmed.
const STORED_CODES: std::ops::RangeInclusive<i32> = 10..=12;

/// The bit of a route's permissions that allows writing.
const PERMISSION_WRITE: u32 = 2;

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

type CheckFuture = Pin<Box<dyn Future<Output = Decision> + Send>>;
type TransactionCheck = dyn Fn(ReceivedMessage) -> CheckFuture + Send + Sync;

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
    physical_offset: i64,
}

/// A writable queue and the address of its broker.
struct TargetQueue {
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
        options.validate(group)?;

        let (client, requests) = Client::new(options, Membership::Producer(group.to_owned()));
        let check: Arc<TransactionCheck> =
            Arc::new(move |message| -> CheckFuture { Box::pin(check(message)) });
        tokio::spawn(handle_transaction_checks(group.into(), requests, check));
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
    pub async fn register_for_checks(&self, topic: &str) -> Result<(), MqError> {
        let route = self.client.route(topic, false).await?;
        for broker in &route.brokers {
            if let Some(address) = broker.addresses.get(&0) {
                self.client.broker_connection(address).await?;
            }
        }
        Ok(())
    }

    /// The former name of [`Self::register_for_checks`].
    #[doc(hidden)]
    pub async fn attend(&self, topic: &str) -> Result<(), MqError> {
        self.register_for_checks(topic).await
    }

    /// Sends a message and waits until it is stored. A retry after a lost response can store the
    /// message twice. Both copies have the same message ID.
    ///
    /// # Errors
    ///
    /// Fails if the broker rejects the message, or if no broker accepts it within
    /// [`MqOptions::send_timeout`].
    pub async fn send(&self, message: Message) -> Result<SendReceipt, MqError> {
        let (receipt, ..) = self.send_with_retries(message, 0).await?;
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
        let (receipt, address, physical_offset) =
            self.send_with_retries(message, sys_flag::PREPARED).await?;
        Ok(HalfMessage {
            producer: self.clone(),
            address,
            receipt,
            physical_offset,
        })
    }

    async fn send_with_retries(
        &self,
        mut message: Message,
        flags: i32,
    ) -> Result<(SendReceipt, String, i64), MqError> {
        let id = new_id();
        message.properties.set(key::UNIQUE_ID, &*id);

        let deadline = Instant::now() + self.client.options.send_timeout;
        let mut backoff = Backoff::new(BACKOFF_INITIAL, BACKOFF_MAX);
        let mut failed_brokers = BTreeSet::new();
        loop {
            let result = match self.select_queue(&message, &failed_brokers).await {
                Ok(target) => {
                    let stored = self.send_to(&target, &message, &id, flags).await;
                    failed_brokers.insert(target.broker);
                    stored
                }
                Err(error) => Err(error),
            };

            match result {
                Err(error)
                    if is_transient(&error) && Instant::now() + backoff.peek() < deadline =>
                {
                    tracing::debug!(%error, topic = message.topic, "failed to send a message; retrying");
                    // The leader may have changed, so refresh the route.
                    self.client.forget_route(&message.topic);
                }
                outcome => return outcome,
            }

            sleep(backoff.next_delay()).await;
        }
    }

    /// Selects a queue by round robin, preferring brokers that have not failed. A message group
    /// always maps to the same queue.
    async fn select_queue(
        &self,
        message: &Message,
        failed_brokers: &BTreeSet<String>,
    ) -> Result<TargetQueue, MqError> {
        let route = self.client.route(&message.topic, true).await?;
        let writable = |only_healthy: bool| {
            let queues =
                route
                    .queues
                    .iter()
                    .filter(move |(broker, _, write_queues, permissions)| {
                        let is_writable = permissions & PERMISSION_WRITE != 0 && *write_queues > 0;
                        is_writable && !(only_healthy && failed_brokers.contains(broker))
                    });
            queues.collect::<Vec<_>>()
        };

        let target_for = |broker: &str, queue| {
            let candidate = route
                .brokers
                .iter()
                .find(|candidate| candidate.name == broker);
            // Broker ID 0 is the master.
            let address = candidate.and_then(|candidate| candidate.addresses.get(&0));
            address.map(|address| TargetQueue {
                broker: broker.to_owned(),
                address: address.clone(),
                queue,
            })
        };
        let no_topic = || MqError::NoTopic(message.topic.clone());

        // A message group goes to the broker with the most queues, whether or not it has failed.
        if let Some(group) = message.properties.get(key::SHARDING_KEY) {
            let all_queues = writable(false);
            // Compare the number of write queues. The broker's name breaks ties.
            let largest = all_queues
                .iter()
                .max_by(|left, right| (left.2, &left.0).cmp(&(right.2, &right.0)));
            let (broker, _, queue_count, _) = largest.ok_or_else(no_topic)?;
            let queue_index = crc32fast::hash(group.as_bytes()) % queue_count;
            return target_for(broker, queue_index).ok_or_else(no_topic);
        }

        // If all brokers have failed, try them again.
        let mut queues = writable(true);
        if queues.is_empty() {
            queues = writable(false);
        }

        let all_queues = queues.iter().flat_map(|(broker, _, queue_count, _)| {
            (0..*queue_count).map(move |queue| (broker, queue))
        });
        let all_queues: Vec<(&String, u32)> = all_queues.collect();
        let next = self.next.fetch_add(1, Relaxed);
        let (broker, queue) = all_queues
            .get(next % all_queues.len().max(1))
            .ok_or_else(no_topic)?;
        target_for(broker, *queue).ok_or_else(no_topic)
    }

    /// Sends one message to `target`. Returns the receipt, the broker's address and the message's
    /// offset in the commit log.
    async fn send_to(
        &self,
        target: &TargetQueue,
        message: &Message,
        id: &str,
        flags: i32,
    ) -> Result<(SendReceipt, String, i64), MqError> {
        let mut command = Command::request(code::SEND_MESSAGE_V2, 0);
        let now_ms = diwan_core_clock::unix_ms();
        // Version 2 of this request shortens each field name to one letter.
        for (name, value) in [
            ("a", self.group.to_string()),     // producerGroup
            ("b", message.topic.clone()),      // topic
            ("c", AUTO_TOPIC.to_owned()),      // defaultTopic
            ("d", AUTO_QUEUES.to_string()),    // defaultTopicQueueNums
            ("e", target.queue.to_string()),   // queueId
            ("f", flags.to_string()),          // sysFlag
            ("g", now_ms.to_string()),         // bornTimestamp
            ("h", "0".to_owned()),             // flag
            ("i", message.properties.write()), // properties
            ("j", "0".to_owned()),             // reconsumeTimes
            ("k", "false".to_owned()),         // unitMode
            ("m", "false".to_owned()),         // batch
            ("n", target.broker.clone()),      // brokerName
        ] {
            command.fields.add(name, value);
        }

        let broker = self.client.broker_connection(&target.address).await?;
        let timeout = self.client.options.request_timeout;
        let (response, _) = broker.request(command, &message.body, timeout).await?;
        if response.code != response::SUCCESS && !STORED_CODES.contains(&response.code) {
            return Err(MqError::Refused {
                code: response.code,
                why: response.remark.unwrap_or_default(),
            });
        }

        let field = |name: &str| response.fields.get(name).unwrap_or_default();
        let invalid_field = |name: &str| MqError::Answer(format!("{name} is {:?}", field(name)));
        let offset_id: OffsetId = field("msgId").parse().map_err(|_| invalid_field("msgId"))?;
        let number = |name: &str| field(name).parse::<u64>().map_err(|_| invalid_field(name));

        let receipt = SendReceipt {
            id: id.to_owned(),
            queue: number("queueId")? as u32,
            offset: number("queueOffset")?,
            is_durable: response.code == response::SUCCESS,
        };
        Ok((receipt, target.address.clone(), offset_id.offset))
    }
}

/// Returns true if the error is transient, so that a retry may succeed.
fn is_transient(error: &MqError) -> bool {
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
        self.end_transaction(sys_flag::COMMIT).await
    }

    /// Rolls back the transaction, which discards the message.
    ///
    /// # Errors
    ///
    /// See [`HalfMessage::commit`].
    pub async fn rollback(self) -> Result<(), MqError> {
        self.end_transaction(sys_flag::ROLLBACK).await
    }

    async fn end_transaction(self, decision: i32) -> Result<(), MqError> {
        let mut command = Command::request(code::END_TRANSACTION, 0);
        for (name, value) in [
            ("producerGroup", self.producer.group.to_string()),
            ("tranStateTableOffset", self.receipt.offset.to_string()),
            ("commitLogOffset", self.physical_offset.to_string()),
            ("commitOrRollback", decision.to_string()),
            ("fromTransactionCheck", "false".to_owned()),
            ("msgId", self.receipt.id.clone()),
            ("transactionId", self.receipt.id.clone()),
        ] {
            command.fields.add(name, value);
        }

        let pending = self.producer.client.request(&self.address, command, b"");
        pending.await.map(drop)
    }
}

/// Responds to the brokers' transaction checks.
async fn handle_transaction_checks(
    group: Arc<str>,
    mut requests: mpsc::UnboundedReceiver<ServerRequest>,
    check: Arc<TransactionCheck>,
) {
    while let Some(request) = requests.recv().await {
        let command = &request.command;
        if command.code != code::CHECK_TRANSACTION_STATE {
            request
                .connection
                .respond(command, response::REQUEST_CODE_NOT_SUPPORTED, None);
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

        let group = group.clone();
        let check = check.clone();
        tokio::spawn(async move {
            let decision = check(message).await;
            if let Err(error) = send_check_decision(&group, &request, decision) {
                tracing::debug!(%error, "failed to respond to a transaction check; the broker will check again");
            }
        });
    }
}

fn send_check_decision(
    group: &str,
    request: &ServerRequest,
    decision: Decision,
) -> Result<(), MqError> {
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

    request.connection.send_oneway(command, b"")
}
