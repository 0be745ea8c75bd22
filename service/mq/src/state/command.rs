//! Commands of the broker state machine, and their results, rejections and events.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::group::GroupConfig;
use super::new_messages::EncodedMessages;
use super::position::{Name, Position};
use super::queue::IndexRecord;
use super::retention::RetentionRule;
use super::sealing::TieredObject;
use super::subscriptions::UnusedRule;
use super::topic::TopicConfig;
use super::transactions::CheckSchedule;

/// Approximate size of an index record in a command, in bytes.
const RECORD_JSON_BYTES: usize = 72;

/// A change to the broker state, replicated through the log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Stores messages, each of which has a result. They have a binary encoding in the log instead
    /// of JSON, and are decoded as `Append` or `Put`.
    #[serde(skip)]
    Store(EncodedMessages),
    /// The decoded form of consecutive messages that enter the queues of one topic immediately.
    #[serde(skip)]
    Append(Append),
    /// The decoded form of any other message.
    #[serde(skip)]
    Put(Box<Put>),
    /// Creates a topic or replaces its configuration.
    Topic(TopicConfig),
    /// Like `Topic`, but only if the topic has the first configuration, or does not exist if that is
    /// `None`. Added in log version 6.
    TopicIf(Option<Box<TopicConfig>>, TopicConfig),
    /// Creates a topic if it does not exist. Used for automatic creation on send.
    NewTopic(TopicConfig),
    /// Deletes a topic and all of its messages.
    DeleteTopic(Name),
    /// Creates a consumer group or replaces its configuration.
    Group(GroupConfig),
    /// Like `Group`, but only if the group has the first configuration, or does not exist if that is
    /// `None`. Added in log version 6.
    GroupIf(Option<Box<GroupConfig>>, GroupConfig),
    /// Creates a consumer group with the default configuration if it does not exist.
    NewGroup(Name),
    /// Deletes a consumer group and its offsets.
    DeleteGroup(Name),
    /// Deletes a consumer group, but keeps its offsets for a later group of the same name. They do
    /// not delay retention. Added in log version 5.
    DeleteGroupKeepingOffsets(Name),
    /// Commits a consumer group's offsets.
    Consumed {
        group: Name,
        /// Topic, queue, and the offset of the next message to consume.
        offsets: Vec<(Name, u32, u64)>,
    },
    /// Resets a consumer group's offsets. Commits are ignored until a consumer has acknowledged the
    /// reset.
    Reset {
        group: Name,
        /// Topic, queue, and the offset of the next message to consume.
        offsets: Vec<(Name, u32, u64)>,
    },
    /// Records that a consumer has been informed of an offset reset.
    ResetKnown {
        group: Name,
        topic: Name,
        queue: u32,
    },
    /// Replaces `ResetKnown` from log version 7 on. It has no effect after another reset.
    ResetReached(ResetReached),
    /// Records that a group's connected consumers subscribe to these topics. The group's other
    /// subscriptions count as used now if they have no recorded use. Added in log version 7.
    Named { group: Name, topics: Vec<Name> },
    /// Records messages that a pull consumer's filter has passed over. Added in log version 7.
    Skipped {
        group: Name,
        topic: Name,
        queue: u32,
        offsets: Range<u64>,
    },
    /// Deletes a group's offsets in one topic. Added in log version 7.
    Unsubscribe { group: Name, topic: Name },
    /// Locks queues for exclusive use by one consumer of a group, or unlocks them.
    Lock {
        group: Name,
        /// Client ID of the consumer.
        client: String,
        /// Topic and number of each queue.
        queues: Vec<(Name, u32)>,
        /// Duration of the lock, in milliseconds. 0 unlocks the queues.
        ms: u64,
    },
    /// Sends a message back for a later retry, or to the dead-letter topic.
    Back(SendBack),
    /// Commits or rolls back a half message.
    End {
        /// Position of the half message.
        place: Position,
        /// True to commit, false to roll back.
        commit: bool,
    },
    /// Records that a producer was sent the due check of this half message. Added in log version 5.
    Checked(Position),
    /// Assigns messages to a consumer and makes them invisible to the rest of its group.
    Pop(Pop),
    /// Pops with a filter that the node has already evaluated. New messages are delivered only from
    /// the selections. Added in log version 4.
    PopSelected(Pop, Vec<FilterSelection>),
    /// Reports which messages of a pop were sent, and returns the others. Added in log version 5.
    Release(Release),
    /// Acknowledges popped messages.
    Ack(Vec<Receipt>),
    /// Changes the invisible time of a popped message.
    Hide {
        receipt: Receipt,
        /// New invisible time from now, in milliseconds.
        ms: u64,
    },
    /// Moves a popped message to the dead-letter topic.
    Bury(Receipt),
    /// Extends the invisibility of a consumer's auto-renewed messages after a heartbeat.
    Renew {
        group: Name,
        /// Number that identifies the consumer.
        client: u64,
        /// New invisible time from now, in milliseconds.
        ms: u64,
    },
    /// Cancels a delayed message before it is delivered.
    Recall {
        topic: Name,
        /// Delivery time from the recall handle, in milliseconds since the Unix epoch.
        due_ms: u64,
        /// Checksum of the message's unique ID.
        id: u32,
    },
    /// Reserves a queue for a pull consumer, so that the group's pop consumers receive none of its
    /// messages.
    Claim {
        group: Name,
        topic: Name,
        queue: u32,
        /// Duration of the claim from now, in milliseconds.
        ms: u64,
    },
    /// Releases all of a group's queue claims after its pull consumers have left.
    Unclaim(Name),
    /// Records whether a node is low on disk space.
    Room {
        node: String,
        /// Whether the node's free disk space is below the reserve.
        is_short: bool,
    },
    /// Registers a node's advertised addresses.
    Node { name: String, at: Addresses },
    /// Deletes the messages before an offset of a queue.
    Drop {
        topic: Name,
        queue: u32,
        /// Offset of the first message to keep.
        before: u64,
    },
    /// Removes selected dead letters of a group. Added in log version 4.
    RemoveDead {
        group: Name,
        /// Positions of the dead letters. Those that do not exist are ignored.
        places: Vec<Position>,
        /// Whether the group receives the messages again.
        resends: bool,
    },
    /// Deletes expired messages in one pass. Used before log version 4.
    Expire {
        /// Retention time, in milliseconds.
        keep_ms: u64,
        /// Whether to also delete messages that a consumer group has not consumed.
        even_unconsumed: bool,
        /// Whether to keep the messages of queues in which no group has an offset.
        #[serde(default)]
        keeps_unread: bool,
    },
    /// Deletes expired messages with a bounded amount of work. It replaces `Expire` from log
    /// version 4 on. The response is [`CommandResult::Resume`] until all queues have been visited.
    ExpireBatch {
        rule: RetentionRule,
        /// The configured retention time. Before log version 5, the ages of older messages are no
        /// longer tracked.
        horizon_ms: u64,
        /// An upper limit for the retention time of every topic, which frees disk space. Added in
        /// log version 5.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        keep_ms_max: Option<u64>,
        /// The subscriptions that do not keep messages. Added in log version 7.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        unused: Option<UnusedRule>,
        /// The topic and queue at which to resume, or `None` to start with the first queue.
        from: Option<(Name, u32)>,
    },
    /// Seals the entries that are not sealed yet, up to and including `through`, as one segment.
    Seal { through: u64 },
    /// Records that a segment has a verified copy in object storage.
    Tiered { segment: u64, object: TieredObject },
    /// Records that the segment with this number is stored in its file again. Only a restore appends
    /// it, to a log of version 4 or later.
    Untiered(u64),
    /// Removes the segments with these numbers. They must hold no retained message.
    Forget(Vec<u64>),
    /// Supplies sealed index records for a group's next pops.
    Load(RecordLoad),
    /// Lets an unordered group pass over messages whose index is unreadable. Added in log version 5.
    Postpone(Postpone),
    /// Marks the point at which the log was restored from a backup or lost its newest entries.
    Restored,
    /// Sets the schedule of transaction checks.
    Checks(CheckSchedule),
    /// Advances the clock and fires the timers that are due.
    Tick,
    /// Reports the leader's wall clock. Entries that carry their own wall time ignore the fields.
    Clock {
        /// Leader epoch of the sender. A report from an earlier epoch is ignored.
        epoch: u64,
        /// Wall time, in milliseconds since the Unix epoch.
        wall_ms: u64,
    },
}

/// The index data of a message that was decoded from the log.
#[derive(Clone, Debug, PartialEq)]
pub struct Put {
    pub topic: Name,
    pub queue: u32,
    /// Checksum of the message's tag.
    pub tag: u32,
    /// Checksum of the message's unique ID.
    pub id: u32,
    /// Checksums of the message's keys.
    pub keys: Vec<u32>,
    pub due: DeliveryTime,
    /// Whether this is a half message, which is delivered only after its transaction commits.
    pub is_half: bool,
    /// Delay before the first transaction check, in seconds. 0 selects the default.
    pub check_after_s: u32,
    /// Deduplication key, or `None` if the message is not deduplicated.
    pub unique: Option<DeduplicationKey>,
    /// Byte offset of the message in its log entry.
    pub entry_offset: usize,
    /// Size of the message in the log, in bytes.
    pub bytes: u32,
    /// Checksum of a half message's producer group, or 0 if it has none.
    pub producer_group: u32,
}

/// The index data of consecutive messages of a log entry. They have the same topic, and none is
/// delayed, transactional or deduplicated.
#[derive(Clone, Debug, PartialEq)]
pub struct Append {
    pub(super) topic: Name,
    pub(super) messages: Vec<AppendedMessage>,
    /// The key checksums of all messages, in their order.
    pub(super) keys: Vec<u32>,
}

/// The index data of one message of an [`Append`]. The fields are those of [`Put`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct AppendedMessage {
    pub(super) queue: u32,
    pub(super) tag: u32,
    pub(super) id: u32,
    pub(super) key_count: usize,
    pub(super) entry_offset: usize,
    pub(super) bytes: u32,
}

/// The time at which a message becomes available to consumers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DeliveryTime {
    /// Immediately.
    #[default]
    Now,
    /// After this many milliseconds, counted from when the message is stored.
    After(u64),
    /// At this time, in milliseconds since the Unix epoch.
    At(u64),
}

/// Deduplication key that distinguishes a retried send from a new message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeduplicationKey {
    /// Unique ID that the producer assigned to the message.
    pub id: [u8; 16],
    /// A checksum of the body, the properties and the producer. A message with the same ID and a
    /// different checksum is a new message.
    pub body_crc: u32,
}

/// The confirmation that a pull consumer has continued after an offset reset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResetReached {
    pub group: Name,
    pub topic: Name,
    pub queue: u32,
    /// The offset that the reset has set.
    pub offset: u64,
    /// Whether the consumer keeps its offsets itself, and will therefore never commit one.
    pub is_broadcasting: bool,
}

/// A request to retry a message later or to make it a dead letter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SendBack {
    pub group: Name,
    /// Position of the message, which may itself be a retry.
    pub place: Position,
    /// Checksum of the message's tag.
    pub tag: u32,
    /// Checksum of the message's unique ID.
    pub id: u32,
    /// Delay before the retry, in milliseconds. `None` makes the message a dead letter.
    pub after_ms: Option<u64>,
    /// The delay level that the consumer has requested, or 0. Added in log version 7.
    #[serde(default, skip_serializing_if = "is_default")]
    pub level: u16,
    /// Maximum number of retries before the message becomes a dead letter.
    pub times_max: u32,
    /// The size of the message in the log, or 0 if it is unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub bytes: u32,
    /// The topic, queue and offset at which the sender found the message. A sealed message can be
    /// sent back only while it is still there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<(Name, u32, u64)>,
}

/// Consecutive index records that a node has read from a segment for a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordLoad {
    pub group: Name,
    pub topic: Name,
    pub queue: u32,
    /// Number of the segment from which the records were read.
    pub segment: u64,
    /// Offset of the first record.
    pub from: u64,
    pub records: Vec<IndexRecord>,
}

/// The offset at which a node could not read the index of a queue for a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Postpone {
    pub group: Name,
    pub topic: Name,
    pub queue: u32,
    pub offset: u64,
}

/// A consumer's request to pop messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pop {
    pub group: Name,
    pub topic: Name,
    /// Queue to pop from, or `None` for any queue.
    pub queue: Option<u32>,
    /// Number that identifies the consumer.
    pub client: u64,
    /// Maximum number of messages to return.
    pub count: u32,
    /// Checksums of the subscribed tags. An empty list matches all messages.
    pub tags: Vec<u32>,
    /// Time for which the messages are invisible to other consumers, in milliseconds.
    pub hide_ms: u64,
    /// Whether the consumer's heartbeats extend the invisible time.
    pub renews: bool,
    /// Checksum of the attempt ID, or 0. In an ordered group, repeating an attempt returns the same
    /// messages.
    pub attempt: u64,
    /// Whether a group without an offset starts at the queue's first message, however old it is.
    #[serde(default)]
    pub from_first: bool,
    /// Whether the consumer requests ordered delivery, even if its group is not ordered. Added in
    /// log version 5.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_ordered: bool,
    /// Random number by which a [`Release`] refers to this pop. With 0, the messages count as sent
    /// immediately. Added in log version 5.
    #[serde(default, skip_serializing_if = "is_default")]
    pub id: u64,
}

/// The outcome of one pop. A delivery attempt counts only for the messages that were sent. The other
/// messages become visible again after a backoff.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub group: Name,
    pub topic: Name,
    /// The [`Pop::id`] of the pop. A node can release its messages even if the result was lost.
    pub pop: u64,
    /// Receipt numbers of the pop's messages that were sent, and therefore stay in flight.
    pub sent: Vec<u64>,
}

/// The result of evaluating a consumer's filter for consecutive messages of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterSelection {
    pub queue: u32,
    /// Offsets of the evaluated messages.
    pub offsets: Range<u64>,
    /// Position of the first evaluated message. If another message has its offset, the topic was
    /// recreated or dead letters were moved, and the selection is ignored.
    pub first: Position,
    /// Offsets of the messages that match, in ascending order.
    pub matches: Vec<u64>,
}

/// Identifies one delivery of a popped message, for acknowledging it or changing its invisible
/// time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    pub group: Name,
    pub topic: Name,
    pub queue: u32,
    /// Queue offset of the message.
    pub offset: u64,
    /// Receipt number. It changes whenever the message is redelivered or its invisible time is
    /// changed.
    pub number: u64,
    /// End of the invisible time, in milliseconds since the Unix epoch. Remoting clients return
    /// this instead of a receipt number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
}

/// The addresses that a node advertises to clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    /// Address for remoting clients.
    pub broker: String,
    /// Address for gRPC clients.
    pub grpc: String,
}

/// Result of applying a command.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum CommandResult {
    /// The command succeeded and returns no data.
    Done,
    /// The command was rejected.
    Refused(Rejection),
    /// The message was stored, either now or by an earlier attempt.
    Stored(StoredLocation),
    /// The result of each message of an [`Append`]. They are encoded as separate results.
    #[serde(skip)]
    Appended(Vec<CommandResult>),
    /// The requested queues that the consumer has locked.
    Locked(Vec<(Name, u32)>),
    /// The messages assigned to the consumer.
    Popped(Vec<Delivery>),
    /// One result for each acknowledged receipt.
    Each(Vec<Result<(), Rejection>>),
    /// The new receipt number, or the new end of the invisible time if the old receipt used that
    /// form.
    Receipt(u64),
    /// The claim succeeded. Holds the minimum offset from which the consumer must pull.
    Claimed(u64),
    /// Expiry has used its budget, and must be resumed at this topic and queue.
    Resume(Name, u32),
}

/// Location of a stored message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredLocation {
    pub queue: u32,
    /// Queue offset. It is 0 for a delayed message and a sequence number for a half message,
    /// because neither is in a queue yet.
    pub offset: u64,
    /// Permanent position of the message in the log.
    pub place: Position,
    /// Whether the send was a duplicate of a message that was already stored.
    pub is_repeated: bool,
}

/// A message assigned to a consumer by a pop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    pub queue: u32,
    /// Queue offset of the message.
    pub offset: u64,
    /// Permanent position of the message in the log.
    pub place: Position,
    /// Delivery attempt, starting at 1.
    pub attempt: u32,
    /// Receipt number of this delivery. See [`Receipt::number`].
    pub receipt: u64,
    /// End of the invisible time, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub until_ms: u64,
    /// Whether the message comes from the group's retry topic.
    #[serde(default)]
    pub is_retry: bool,
}

/// Reason why a command was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    #[error("topic {0} does not exist")]
    NoTopic(Name),
    #[error("consumer group {0} does not exist")]
    NoGroup(Name),
    /// The queue number is not one of the topic's write queues.
    #[error("cannot write to queue {queue}: topic {topic} has {queues} write queues")]
    NoQueue {
        topic: Name,
        queue: u32,
        /// Number of write queues that the topic has.
        queues: u32,
    },
    /// The topic lacks write permission.
    #[error("topic {0} is not writable")]
    NotWritable(Name),
    /// The topic lacks read permission, or the consumer group is disabled.
    #[error("consumption is disabled for {0}")]
    NotReadable(Name),
    /// The half message was already committed or rolled back, or never existed.
    #[error("the half message does not exist or its transaction is already decided")]
    NoHalf,
    /// The receipt is not for the message's current delivery.
    #[error("the message was already acknowledged or has been redelivered")]
    OldReceipt,
    /// No pending delayed message matches the recall.
    #[error("no pending delayed message matches the recall handle")]
    NotWaiting,
    /// A limit was reached. Holds the name of the limited resource.
    #[error("limit reached: too many {0}")]
    TooMany(String),
    /// The queue cannot be claimed, because another consumer has ordered messages in flight.
    #[error("another consumer in the group has ordered messages of this queue in flight")]
    InUse,
    /// Free disk space is below the reserve.
    #[error("the disk is full: sends are rejected until space is freed")]
    DiskFull,
    /// The topic or group does not have the expected configuration.
    #[error("the configuration was changed in the meantime")]
    Changed,
}

/// A notification that the state machine emits on every node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Messages may have become available in this topic and queue.
    Arrived(Name, u32),
    /// A group's offsets were reset.
    Reset(Name),
    /// A transaction check is due for the half message at this position.
    Check(Position),
}

/// Attributes of a topic or consumer group, by name.
pub type Attributes = BTreeMap<String, String>;

impl Command {
    /// Returns the size of the message or the records that the command carries, or 0 for the other
    /// commands, which are small.
    pub(crate) fn payload_bytes(&self) -> usize {
        match self {
            Self::Store(messages) => messages.as_bytes().len(),
            Self::Load(load) => load.records.len() * RECORD_JSON_BYTES,
            _ => 0,
        }
    }

    /// Returns the command as a release that supports only `version` decodes it. Such a release
    /// ignores unknown fields, and treats an unknown command as a tick.
    pub(super) fn limited_to_version(mut self, version: u32) -> Self {
        if version < self.minimum_version() {
            return Self::Tick;
        }

        match &mut self {
            Self::Pop(pop) | Self::PopSelected(pop, _) if version < 5 => {
                pop.is_ordered = false;
                pop.id = 0;
            }
            Self::Back(back) if version < 7 => back.level = 0,
            Self::ExpireBatch {
                keep_ms_max,
                unused,
                ..
            } => {
                *keep_ms_max = keep_ms_max.filter(|_| version >= 5);
                *unused = unused.filter(|_| version >= 7);
            }
            _ => {}
        }
        self
    }

    fn minimum_version(&self) -> u32 {
        match self {
            Self::ResetReached(_)
            | Self::Named { .. }
            | Self::Skipped { .. }
            | Self::Unsubscribe { .. } => 7,
            Self::TopicIf(..) | Self::GroupIf(..) => 6,
            Self::DeleteGroupKeepingOffsets(_)
            | Self::Checked(_)
            | Self::Release(_)
            | Self::Postpone(_) => 5,
            Self::ExpireBatch { .. }
            | Self::Seal { .. }
            | Self::Tiered { .. }
            | Self::Untiered(_)
            | Self::Forget(_)
            | Self::Load(_)
            | Self::Restored
            | Self::RemoveDead { .. }
            | Self::PopSelected(..) => 4,
            _ => 0,
        }
    }
}

/// Keeps unused fields out of the JSON, so that older log versions retain their format.
pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
