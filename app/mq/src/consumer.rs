//! Takes messages for a group of consumers, whose members share the queues.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use diwan_rocketmq::codes::{request as code, response};
use diwan_rocketmq::{Command, share};
use serde_json::Value;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::connection::ServerRequest;
use crate::heartbeat::{Membership, tags_of};
use crate::{MqError, MqOptions, ReceivedMessage, StartAt};

/// As the original's clients: how often queues are shared anew, and how long a broker holds a question for messages.
const SHARE_EVERY: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_secs(15);
/// Messages of one answer.
const BATCH: u32 = 32;
/// Before something is tried again that has failed.
const PAUSE: Duration = Duration::from_millis(200);
/// Bits of a question: offsets come with it, it may wait, and it says which messages are wanted.
/// Source: apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/sysflag/PullSysFlag.java
const COMMITS: i32 = 1;
const MAY_WAIT: i32 = 2;
const SUBSCRIBES: i32 = 4;

/// Why an application does not take a message now. Any error becomes one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused(pub String);

impl<E: std::error::Error> From<E> for Refused {
    fn from(error: E) -> Self {
        Self(error.to_string())
    }
}

type Taken = Pin<Box<dyn Future<Output = Result<(), Refused>> + Send>>;
type Handler = dyn Fn(ReceivedMessage) -> Taken + Send + Sync;

struct Shared {
    client: Arc<Client>,
    group: String,
    /// Tags by topic.
    subscriptions: BTreeMap<String, String>,
    handler: Box<Handler>,
    /// Other members have come or gone.
    changed: Notify,
}

/// A queue, in the order in which all members see them.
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

/// A member of a group of consumers. It ends when it is dropped; what it has taken since its last word comes to another member then.
pub struct Consumer {
    stop: watch::Sender<bool>,
    task: Option<JoinHandle<()>>,
}

impl Consumer {
    /// Belongs to `group` and calls `handler` for each message of the topics, each with the tags that are wanted, such as `a || b`, or `*`. What
    /// it refuses comes again, later each time.
    /// # Errors
    /// The options cannot be.
    pub async fn start<T: Into<String>, E: Into<String>, F>(
        group: &str,
        options: MqOptions,
        subscriptions: impl IntoIterator<Item = (T, E)>,
        handler: impl Fn(ReceivedMessage) -> F + Send + Sync + 'static,
    ) -> Result<Self, MqError>
    where
        F: Future<Output = Result<(), Refused>> + Send + 'static,
    {
        options.check(group)?;
        let subscriptions = subscriptions.into_iter();
        let subscriptions = subscriptions.map(|(topic, tags)| (topic.into(), tags.into()));
        let mut subscriptions: BTreeMap<String, String> = subscriptions.collect();
        if subscriptions.is_empty() {
            return Err(MqError::Options("no topic is given".to_owned()));
        }
        // What it has refused.
        subscriptions.insert(format!("%RETRY%{group}"), "*".to_owned());
        let membership = Membership::Consumer {
            group: group.to_owned(),
            subscriptions: subscriptions.clone(),
            start_at: options.start_at,
        };
        let (client, requests) = Client::new(options, membership);
        let shared = Arc::new(Shared {
            client,
            group: group.to_owned(),
            subscriptions,
            handler: Box::new(move |message| -> Taken { Box::pin(handler(message)) }),
            changed: Notify::new(),
        });
        tokio::spawn(serve(Arc::downgrade(&shared), requests));
        let (stop, stopped) = watch::channel(false);
        Ok(Self {
            stop,
            task: Some(tokio::spawn(run(shared, stopped))),
        })
    }

    /// Ends after the messages that the handler has now, and tells the broker how far it has come.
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

/// Hears from brokers that the group has other members now.
async fn serve(
    shared: std::sync::Weak<Shared>,
    mut requests: mpsc::UnboundedReceiver<ServerRequest>,
) {
    while let Some(request) = requests.recv().await {
        let Some(shared) = shared.upgrade() else {
            return;
        };
        match request.command.code {
            code::NOTIFY_CONSUMER_IDS_CHANGED => shared.changed.notify_one(),
            _ => request.connection.answer(
                &request.command,
                response::REQUEST_CODE_NOT_SUPPORTED,
                None,
            ),
        }
    }
}

/// Shares the queues with the others, again and again, and reads its own.
async fn run(shared: Arc<Shared>, mut stopped: watch::Receiver<bool>) {
    let mut readers: HashMap<Queue, (watch::Sender<bool>, JoinHandle<()>)> = HashMap::new();
    while !*stopped.borrow() {
        let own = tokio::select! {
            own = shared.own_queues() => own,
            _ = stopped.changed() => break,
        };
        let next = match own {
            Ok((own, is_whole)) => {
                let given_up: Vec<Queue> = readers
                    .keys()
                    .filter(|queue| !own.contains(queue))
                    .cloned()
                    .collect();
                for queue in given_up {
                    if let Some((stop, reader)) = readers.remove(&queue) {
                        let _ = stop.send(true);
                        // Its offset is to be there before the next owner asks for it.
                        let _ = reader.await;
                    }
                }
                for queue in own {
                    let shared = shared.clone();
                    readers.entry(queue.clone()).or_insert_with(|| {
                        let (stop, stopped) = watch::channel(false);
                        (stop, tokio::spawn(read(shared, queue, stopped)))
                    });
                }
                if is_whole { SHARE_EVERY } else { PAUSE }
            }
            Err(error) => {
                tracing::debug!(%error, group = shared.group, "queues cannot be shared now");
                PAUSE
            }
        };
        tokio::select! {
            () = sleep(next) => {}
            () = shared.changed.notified() => {}
            _ = stopped.changed() => {}
        }
    }
    for (stop, _) in readers.values() {
        let _ = stop.send(true);
    }
    for (_, reader) in readers.into_values() {
        let _ = reader.await;
    }
    shared.client.leave().await;
}

impl Shared {
    /// The queues that are this member's, and whether all topics are there.
    async fn own_queues(&self) -> Result<(Vec<Queue>, bool), MqError> {
        let (mut own, mut is_whole) = (Vec::new(), true);
        for topic in self.subscriptions.keys() {
            let route = match self.client.route(topic, false).await {
                // It may be made later.
                Err(MqError::NoTopic(_)) => {
                    is_whole = false;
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
            let address = self.address(topic, &first.broker).await?;
            let mut members = self.members(&address).await?;
            members.sort();
            let range = share(&members, &self.client.id, queues.len());
            own.extend(queues.drain(range));
        }
        Ok((own, is_whole))
    }

    async fn address(&self, topic: &str, broker: &str) -> Result<String, MqError> {
        let route = self.client.route(topic, false).await?;
        let known = route.brokers.iter().find(|known| known.name == broker);
        let address = known.and_then(|known| known.addresses.first_key_value());
        let address = address.map(|(_, address)| address.clone());
        address.ok_or_else(|| MqError::NoTopic(topic.to_owned()))
    }

    async fn members(&self, address: &str) -> Result<Vec<String>, MqError> {
        let mut command = Command::request(code::GET_CONSUMER_LIST_BY_GROUP, 0);
        command.fields.add("consumerGroup", &self.group);
        let (_, body) = self.client.ask(address, command, b"").await?;
        let body: Value = diwan_rocketmq::json::read(&body)
            .map_err(|error| MqError::Answer(error.to_string()))?;
        let members = body["consumerIdList"].as_array().into_iter().flatten();
        Ok(members
            .filter_map(|member| Some(member.as_str()?.to_owned()))
            .collect())
    }

    fn about(&self, code: i32, queue: &Queue) -> Command {
        let mut command = Command::request(code, 0);
        command.fields.add("consumerGroup", &self.group);
        command.fields.add("topic", &queue.topic);
        command.fields.add("queueId", queue.number);
        command
    }

    /// Where the group has come to in a queue.
    async fn beginning(&self, address: &str, queue: &Queue) -> Result<u64, MqError> {
        let is_new = |code| [response::QUERY_NOT_FOUND, response::PULL_NOT_FOUND].contains(&code);
        let number = |answer: &Command| {
            let offset = answer.fields.get("offset").unwrap_or_default();
            let offset: Result<i64, _> = offset.parse();
            let offset =
                offset.map_err(|_| MqError::Answer("an offset that is none".to_owned()))?;
            Ok(offset.max(0) as u64)
        };
        let command = self.about(code::QUERY_CONSUMER_OFFSET, queue);
        match self.client.ask(address, command, b"").await {
            Ok((answer, _)) => number(&answer),
            Err(MqError::Refused { code, .. }) if is_new(code) => {
                let is_retry = queue.topic.starts_with("%RETRY%");
                if is_retry || self.client.options.start_at == StartAt::First {
                    return Ok(0);
                }
                let command = self.about(code::GET_MAX_OFFSET, queue);
                number(&self.client.ask(address, command, b"").await?.0)
            }
            Err(error) => Err(error),
        }
    }

    async fn commit(&self, queue: &Queue, offset: u64) -> Result<(), MqError> {
        let address = self.address(&queue.topic, &queue.broker).await?;
        let mut command = self.about(code::UPDATE_CONSUMER_OFFSET, queue);
        command.fields.add("commitOffset", offset);
        self.client.ask(&address, command, b"").await.map(drop)
    }

    /// Messages from an offset on, and the offset behind them.
    async fn pull(
        &self,
        queue: &Queue,
        offset: u64,
    ) -> Result<(Vec<ReceivedMessage>, u64, String), MqError> {
        let address = self.address(&queue.topic, &queue.broker).await?;
        let mut command = self.about(code::PULL_MESSAGE, queue);
        let tags = self.subscriptions.get(&queue.topic);
        for (name, value) in [
            ("queueOffset", offset.to_string()),
            ("maxMsgNums", BATCH.to_string()),
            ("sysFlag", (COMMITS | MAY_WAIT | SUBSCRIBES).to_string()),
            ("commitOffset", offset.to_string()),
            ("suspendTimeoutMillis", POLL.as_millis().to_string()),
            ("subVersion", "0".to_owned()),
            ("subscription", tags.cloned().unwrap_or_default()),
            ("expressionType", "TAG".to_owned()),
        ] {
            command.fields.add(name, value);
        }
        let broker = self.client.broker(&address).await?;
        let wait_max = POLL + self.client.options.request_timeout;
        let (answer, body) = broker.ask(command, b"", wait_max).await?;
        let next = answer.fields.get("nextBeginOffset");
        let next = next.and_then(|next| next.parse().ok());
        match answer.code {
            response::SUCCESS => {
                let messages = ReceivedMessage::read_all(&body)?;
                let last = messages.last().map(|last| last.offset.max(0) as u64 + 1);
                Ok((messages, next.or(last).unwrap_or(offset), address))
            }
            response::PULL_NOT_FOUND
            | response::PULL_RETRY_IMMEDIATELY
            | response::PULL_OFFSET_MOVED => Ok((Vec::new(), next.unwrap_or(offset), address)),
            code => Err(MqError::Refused {
                code,
                why: answer.remark.unwrap_or_default(),
            }),
        }
    }

    /// Whether the handler has taken a message, or the broker has taken it back.
    async fn handle(&self, address: &str, message: ReceivedMessage) -> Result<(), MqError> {
        let (place, topic, id) = (message.place, message.topic.clone(), message.id.clone());
        let Err(Refused(why)) = (self.handler)(message).await else {
            return Ok(());
        };
        tracing::warn!(why, topic, id, group = self.group, "a message comes again");
        let mut command = Command::request(code::CONSUMER_SEND_MSG_BACK, 0);
        for (name, value) in [
            ("group", self.group.clone()),
            ("offset", place.to_string()),
            ("delayLevel", "0".to_owned()),
            ("originMsgId", id),
            ("originTopic", topic),
            ("unitMode", "false".to_owned()),
        ] {
            command.fields.add(name, value);
        }
        self.client.ask(address, command, b"").await.map(drop)
    }
}

/// Reads a queue to the end of its ownership.
async fn read(shared: Arc<Shared>, queue: Queue, mut stopped: watch::Receiver<bool>) {
    let wanted = shared.subscriptions.get(&queue.topic);
    let wanted = wanted.map(|tags| tags_of(tags)).unwrap_or_default();
    let (mut next, mut committed) = (None, None);
    while !*stopped.borrow() {
        let turn = async {
            let offset = match next {
                Some(offset) => offset,
                None => {
                    let address = shared.address(&queue.topic, &queue.broker).await?;
                    shared.beginning(&address, &queue).await?
                }
            };
            Ok::<_, MqError>((offset, shared.pull(&queue, offset).await?))
        };
        let pulled = tokio::select! {
            pulled = turn => pulled,
            _ = stopped.changed() => break,
        };
        let (offset, (messages, behind, address)) = match pulled {
            Ok(pulled) => pulled,
            Err(error) => {
                tracing::debug!(%error, %queue, "no messages now");
                // Somebody else may lead now.
                shared.client.forget_route(&queue.topic);
                let _ = timeout(PAUSE, stopped.changed()).await;
                continue;
            }
        };
        committed = Some(offset);
        next = Some(behind);
        for message in messages {
            let own = message.offset.max(0) as u64;
            if *stopped.borrow() {
                next = Some(own);
                break;
            }
            // Brokers may know tags by their hashes only.
            if !wanted.is_empty() && !message.tag().is_some_and(|tag| wanted.contains(&tag)) {
                continue;
            }
            if let Err(error) = shared.handle(&address, message).await {
                tracing::debug!(%error, %queue, "a message could not be given back: it is handled again");
                next = Some(own);
                let _ = timeout(PAUSE, stopped.changed()).await;
                break;
            }
        }
    }
    if let Some(offset) = next.filter(|next| committed != Some(*next))
        && let Err(error) = shared.commit(&queue, offset).await
    {
        tracing::debug!(%error, %queue, "the next owner may have messages once more");
    }
}
