//! The push consumer. Members of a consumer group divide the queues among themselves.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use diwan_wire_rocketmq::codes::{request as code, response};
use diwan_wire_rocketmq::{Command, assigned_queues};
use serde_json::Value;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::connection::ServerRequest;
use crate::heartbeat::{Membership, parse_tags};
use crate::{MqError, MqOptions, ReceivedMessage, StartAt};

/// Rebalance interval. `LONG_POLL_TIMEOUT` is the long-polling timeout. Both match RocketMQ's
/// clients.
const REBALANCE_INTERVAL: Duration = Duration::from_secs(20);
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of messages per pull response.
const PULL_BATCH_MAX: u32 = 32;
/// Delay before retrying a failed operation.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Flags of a pull request: it carries a commit offset, it allows long polling, and it carries the
/// subscription. Source:
/// apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/sysflag/PullSysFlag.java
const FLAG_COMMIT_OFFSET: i32 = 1;
const FLAG_LONG_POLL: i32 = 2;
const FLAG_SUBSCRIPTION: i32 = 4;

/// Error that a message handler returns to have the message redelivered later. Any error type
/// converts into it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandlerFailure(pub String);

impl<E: std::error::Error> From<E> for HandlerFailure {
    fn from(error: E) -> Self {
        Self(error.to_string())
    }
}

type HandlerFuture = Pin<Box<dyn Future<Output = Result<(), HandlerFailure>> + Send>>;
type Handler = dyn Fn(ReceivedMessage) -> HandlerFuture + Send + Sync;

struct ConsumerState {
    client: Arc<Client>,
    group: String,
    /// Tag expression of each subscribed topic.
    subscriptions: BTreeMap<String, String>,
    handler: Box<Handler>,
    /// Notified when the group's membership changes.
    changed: Notify,
}

/// A message queue. The sort order is the same on all group members, which rebalancing relies on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Queue {
    topic: String,
    broker: String,
    number: u32,
}

impl fmt::Display for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}:{}", self.topic, self.broker, self.number)
    }
}

/// A member of a consumer group.
///
/// Dropping it stops the consumer. Messages that it consumed after its last offset commit are
/// redelivered to another member.
pub struct Consumer {
    stop: watch::Sender<bool>,
    task: Option<JoinHandle<()>>,
}

impl Consumer {
    /// Joins the consumer group `group` and calls `handler` for each message.
    ///
    /// Each subscription is a topic and a tag expression, such as `a || b` or `*`. If the handler
    /// returns an error, the message is redelivered with increasing delays.
    ///
    /// # Errors
    ///
    /// Fails if the options or the group name are invalid, or if there is no subscription.
    pub async fn start<T: Into<String>, E: Into<String>, F>(
        group: &str,
        options: MqOptions,
        subscriptions: impl IntoIterator<Item = (T, E)>,
        handler: impl Fn(ReceivedMessage) -> F + Send + Sync + 'static,
    ) -> Result<Self, MqError>
    where
        F: Future<Output = Result<(), HandlerFailure>> + Send + 'static,
    {
        options.validate(group)?;

        let subscriptions = subscriptions
            .into_iter()
            .map(|(topic, tags)| (topic.into(), tags.into()));
        let mut subscriptions: BTreeMap<String, String> = subscriptions.collect();
        if subscriptions.is_empty() {
            return Err(MqError::Options(
                "at least one topic subscription is required".to_owned(),
            ));
        }

        // Also subscribe to the group's retry topic, which redelivers failed messages.
        subscriptions.insert(format!("%RETRY%{group}"), "*".to_owned());
        let membership = Membership::Consumer {
            group: group.to_owned(),
            subscriptions: subscriptions.clone(),
            start_at: options.start_at,
        };

        let (client, requests) = Client::new(options, membership);
        let shared = Arc::new(ConsumerState {
            client,
            group: group.to_owned(),
            subscriptions,
            handler: Box::new(move |message| -> HandlerFuture { Box::pin(handler(message)) }),
            changed: Notify::new(),
        });

        tokio::spawn(handle_broker_requests(Arc::downgrade(&shared), requests));
        let (stop, stopped) = watch::channel(false);
        Ok(Self {
            stop,
            task: Some(tokio::spawn(run_rebalancing(shared, stopped))),
        })
    }

    /// Waits for the running handlers to finish, commits the offsets, and stops the consumer.
    pub async fn stop(mut self) {
        let _ = self.stop.send(true);
        if let Some(task) = self.task.take() {
            let _ = task.await;
        }
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        let _ = self.stop.send(true);
    }
}

/// Handles the brokers' notifications that the group's membership has changed.
async fn handle_broker_requests(
    shared: std::sync::Weak<ConsumerState>,
    mut requests: mpsc::UnboundedReceiver<ServerRequest>,
) {
    while let Some(request) = requests.recv().await {
        let Some(shared) = shared.upgrade() else {
            return;
        };
        match request.command.code {
            code::NOTIFY_CONSUMER_IDS_CHANGED => shared.changed.notify_one(),
            _ => request.connection.respond(
                &request.command,
                response::REQUEST_CODE_NOT_SUPPORTED,
                None,
            ),
        }
    }
}

/// Rebalances periodically and runs a reader for each queue that is assigned to this member.
async fn run_rebalancing(shared: Arc<ConsumerState>, mut stopped: watch::Receiver<bool>) {
    let mut readers = Readers::new();
    while !*stopped.borrow() {
        let assigned = tokio::select! {
            assigned = shared.assigned_queues() => assigned,
            _ = stopped.changed() => break,
        };

        let delay = match assigned {
            Ok((assigned, has_all_topics)) => {
                update_readers(&shared, &mut readers, assigned).await;
                if has_all_topics {
                    REBALANCE_INTERVAL
                } else {
                    RETRY_DELAY
                }
            }
            Err(error) => {
                tracing::debug!(%error, group = shared.group, "rebalancing failed; retrying");
                RETRY_DELAY
            }
        };

        tokio::select! {
            () = sleep(delay) => {}
            () = shared.changed.notified() => {}
            _ = stopped.changed() => {}
        }
    }

    // Signal all readers before waiting for any, so that they stop concurrently.
    for (stop, _) in readers.values() {
        let _ = stop.send(true);
    }
    for (_, reader) in readers.into_values() {
        let _ = reader.await;
    }

    shared.client.unregister().await;
}

/// The stop signal and the task of each queue that this member consumes.
type Readers = HashMap<Queue, (watch::Sender<bool>, JoinHandle<()>)>;

/// Stops the readers of the queues that are no longer assigned, and starts those of new queues.
async fn update_readers(shared: &Arc<ConsumerState>, readers: &mut Readers, assigned: Vec<Queue>) {
    let revoked: Vec<Queue> = readers
        .keys()
        .filter(|queue| !assigned.contains(queue))
        .cloned()
        .collect();
    for queue in revoked {
        if let Some((stop, reader)) = readers.remove(&queue) {
            let _ = stop.send(true);
            // Wait for the reader to commit its offset, so that the next owner can
            // resume from it.
            let _ = reader.await;
        }
    }

    for queue in assigned {
        let shared = shared.clone();
        readers.entry(queue.clone()).or_insert_with(|| {
            let (stop, stopped) = watch::channel(false);
            (stop, tokio::spawn(consume_queue(shared, queue, stopped)))
        });
    }
}

impl ConsumerState {
    /// Returns the queues assigned to this member, and whether all subscribed topics exist.
    async fn assigned_queues(&self) -> Result<(Vec<Queue>, bool), MqError> {
        let mut assigned = Vec::new();
        let mut has_all_topics = true;
        for topic in self.subscriptions.keys() {
            let route = match self.client.route(topic, false).await {
                // The topic may be created later.
                Err(MqError::NoTopic(_)) => {
                    has_all_topics = false;
                    continue;
                }
                route => route?,
            };

            let readable = route.queues.iter().filter(|(_, _, _, perm)| perm & 4 != 0);
            let queues = readable.flat_map(|(broker, count, ..)| {
                (0..*count).map(|number| Queue {
                    topic: topic.clone(),
                    broker: broker.clone(),
                    number,
                })
            });
            let mut queues: Vec<Queue> = queues.collect();
            queues.sort();
            let Some(first) = queues.first() else {
                continue;
            };

            let address = self.broker_address(topic, &first.broker).await?;
            let mut members = self.group_members(&address).await?;
            members.sort();
            let range = assigned_queues(&members, &self.client.id, queues.len());
            assigned.extend(queues.drain(range));
        }

        Ok((assigned, has_all_topics))
    }

    async fn broker_address(&self, topic: &str, broker: &str) -> Result<String, MqError> {
        let route = self.client.route(topic, false).await?;
        let candidate = route
            .brokers
            .iter()
            .find(|candidate| candidate.name == broker);
        let address = candidate
            .and_then(|candidate| candidate.addresses.first_key_value())
            .map(|(_, address)| address.clone());
        address.ok_or_else(|| MqError::NoTopic(topic.to_owned()))
    }

    async fn group_members(&self, address: &str) -> Result<Vec<String>, MqError> {
        let mut command = Command::request(code::GET_CONSUMER_LIST_BY_GROUP, 0);
        command.fields.add("consumerGroup", &self.group);
        let (_, body) = self.client.request(address, command, b"").await?;
        let body: Value = diwan_wire_rocketmq::json::parse(&body)
            .map_err(|error| MqError::Answer(error.to_string()))?;
        let members = body["consumerIdList"].as_array().into_iter().flatten();
        Ok(members
            .filter_map(|member| Some(member.as_str()?.to_owned()))
            .collect())
    }

    fn queue_command(&self, code: i32, queue: &Queue) -> Command {
        let mut command = Command::request(code, 0);
        command.fields.add("consumerGroup", &self.group);
        command.fields.add("topic", &queue.topic);
        command.fields.add("queueId", queue.number);
        command
    }

    /// Returns the offset at which to start reading: the group's committed offset, or else the
    /// position given by `start_at`.
    async fn start_offset(&self, address: &str, queue: &Queue) -> Result<u64, MqError> {
        let is_new = |code| [response::QUERY_NOT_FOUND, response::PULL_NOT_FOUND].contains(&code);
        let parse_offset = |response: &Command| {
            let offset = response.fields.get("offset").unwrap_or_default();
            let offset: Result<i64, _> = offset.parse();
            let offset =
                offset.map_err(|_| MqError::Answer("the offset is not a number".to_owned()))?;
            Ok(offset.max(0) as u64)
        };

        let command = self.queue_command(code::QUERY_CONSUMER_OFFSET, queue);
        match self.client.request(address, command, b"").await {
            Ok((response, _)) => parse_offset(&response),
            Err(MqError::Refused { code, .. }) if is_new(code) => {
                let is_retry = queue.topic.starts_with("%RETRY%");
                if is_retry || self.client.options.start_at == StartAt::First {
                    return Ok(0);
                }
                let command = self.queue_command(code::GET_MAX_OFFSET, queue);
                parse_offset(&self.client.request(address, command, b"").await?.0)
            }
            Err(error) => Err(error),
        }
    }

    async fn commit(&self, queue: &Queue, offset: u64) -> Result<(), MqError> {
        let address = self.broker_address(&queue.topic, &queue.broker).await?;
        let mut command = self.queue_command(code::UPDATE_CONSUMER_OFFSET, queue);
        command.fields.add("commitOffset", offset);
        self.client.request(&address, command, b"").await.map(drop)
    }

    /// Pulls messages starting at `offset`. Returns them with the next offset and the broker's
    /// address.
    async fn pull(
        &self,
        queue: &Queue,
        offset: u64,
    ) -> Result<(Vec<ReceivedMessage>, u64, String), MqError> {
        let address = self.broker_address(&queue.topic, &queue.broker).await?;
        let mut command = self.queue_command(code::PULL_MESSAGE, queue);
        let tags = self.subscriptions.get(&queue.topic);
        // The request also commits `offset`. The broker holds it until a message arrives or the
        // long poll times out.
        for (name, value) in [
            ("queueOffset", offset.to_string()),
            ("maxMsgNums", PULL_BATCH_MAX.to_string()),
            (
                "sysFlag",
                (FLAG_COMMIT_OFFSET | FLAG_LONG_POLL | FLAG_SUBSCRIPTION).to_string(),
            ),
            ("commitOffset", offset.to_string()),
            (
                "suspendTimeoutMillis",
                LONG_POLL_TIMEOUT.as_millis().to_string(),
            ),
            ("subVersion", "0".to_owned()),
            ("subscription", tags.cloned().unwrap_or_default()),
            ("expressionType", "TAG".to_owned()),
        ] {
            command.fields.add(name, value);
        }

        let broker = self.client.broker_connection(&address).await?;
        let wait_max = LONG_POLL_TIMEOUT + self.client.options.request_timeout;
        let (response, body) = broker.request(command, b"", wait_max).await?;

        let next_offset = response
            .fields
            .get("nextBeginOffset")
            .and_then(|text| text.parse().ok());
        match response.code {
            response::SUCCESS => {
                let messages = ReceivedMessage::read_all(&body)?;
                let after_last = messages.last().map(|last| last.offset.max(0) as u64 + 1);
                Ok((
                    messages,
                    next_offset.or(after_last).unwrap_or(offset),
                    address,
                ))
            }
            response::PULL_NOT_FOUND
            | response::PULL_RETRY_IMMEDIATELY
            | response::PULL_OFFSET_MOVED => {
                Ok((Vec::new(), next_offset.unwrap_or(offset), address))
            }
            code => Err(MqError::Refused {
                code,
                why: response.remark.unwrap_or_default(),
            }),
        }
    }

    /// Runs the handler, and sends the message back to the broker for a retry if the handler fails.
    /// Returns an error only if sending it back fails.
    async fn handle_message(&self, address: &str, message: ReceivedMessage) -> Result<(), MqError> {
        let physical_offset = message.physical_offset;
        let topic = message.topic.clone();
        let id = message.id.clone();
        let Err(HandlerFailure(why)) = (self.handler)(message).await else {
            return Ok(());
        };

        tracing::warn!(
            why,
            topic,
            id,
            group = self.group,
            "the message handler failed; the message will be redelivered"
        );

        let mut command = Command::request(code::CONSUMER_SEND_MSG_BACK, 0);
        for (name, value) in [
            ("group", self.group.clone()),
            ("offset", physical_offset.to_string()),
            ("delayLevel", "0".to_owned()),
            ("originMsgId", id),
            ("originTopic", topic),
            ("unitMode", "false".to_owned()),
        ] {
            command.fields.add(name, value);
        }
        self.client.request(address, command, b"").await.map(drop)
    }
}

/// Consumes a queue until it is reassigned or the consumer stops.
async fn consume_queue(
    shared: Arc<ConsumerState>,
    queue: Queue,
    mut stopped: watch::Receiver<bool>,
) {
    let wanted_tags = shared
        .subscriptions
        .get(&queue.topic)
        .map(|tags| parse_tags(tags))
        .unwrap_or_default();

    // The first pull asks the broker where the group has to start.
    let mut resume_offset = None;
    let mut committed_offset = None;
    while !*stopped.borrow() {
        let pull = async {
            let offset = match resume_offset {
                Some(offset) => offset,
                None => {
                    let address = shared.broker_address(&queue.topic, &queue.broker).await?;
                    shared.start_offset(&address, &queue).await?
                }
            };
            Ok::<_, MqError>((offset, shared.pull(&queue, offset).await?))
        };

        let pulled = tokio::select! {
            pulled = pull => pulled,
            _ = stopped.changed() => break,
        };
        let (offset, (messages, next_offset, address)) = match pulled {
            Ok(pulled) => pulled,
            Err(error) => {
                tracing::debug!(%error, %queue, "failed to pull messages; retrying");
                // The leader may have changed, so refresh the route.
                shared.client.forget_route(&queue.topic);
                let _ = timeout(RETRY_DELAY, stopped.changed()).await;
                continue;
            }
        };

        // The pull has committed its start offset.
        committed_offset = Some(offset);
        resume_offset = Some(next_offset);

        // If this loop ends early, consumption resumes at the first message that was not handled.
        for message in messages {
            let message_offset = message.offset.max(0) as u64;
            if *stopped.borrow() {
                resume_offset = Some(message_offset);
                break;
            }
            // Filter again, because brokers may compare only the tags' hashes.
            if !wanted_tags.is_empty()
                && !message.tag().is_some_and(|tag| wanted_tags.contains(&tag))
            {
                continue;
            }
            if let Err(error) = shared.handle_message(&address, message).await {
                tracing::debug!(%error, %queue, "failed to send a message back to the broker; it will be handled again");
                resume_offset = Some(message_offset);
                let _ = timeout(RETRY_DELAY, stopped.changed()).await;
                break;
            }
        }
    }

    // Commit the progress since the last pull.
    if let Some(offset) = resume_offset.filter(|offset| committed_offset != Some(*offset))
        && let Err(error) = shared.commit(&queue, offset).await
    {
        tracing::debug!(%error, %queue, "failed to commit the consumer offset; the queue's next owner may receive duplicates");
    }
}
