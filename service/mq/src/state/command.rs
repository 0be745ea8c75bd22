//! What can be done, and what comes of it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::broker::Checks;
use super::entry::Move;
use super::group::GroupConfig;
use super::position::{Name, Position};
use super::retention::Retention;
use super::topic::TopicConfig;

/// A change that somebody asks for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// A message. It is not written as JSON.
    #[serde(skip)]
    Put(Arc<Put>),
    /// A topic, or another form of one.
    Topic(TopicConfig),
    /// A topic that somebody sends to: one that is there stays as it is.
    NewTopic(TopicConfig),
    /// No such topic any more, with all that is in it.
    DeleteTopic(Name),
    /// A group, or another form of one.
    Group(GroupConfig),
    /// A group that somebody belongs to: one that is there stays as it is.
    NewGroup(Name),
    /// No such group any more.
    DeleteGroup(Name),
    /// What a group has consumed.
    Consumed {
        /// The group.
        group: Name,
        /// Topic, queue, and the offset of the next message.
        offsets: Vec<(Name, u32, u64)>,
    },
    /// A group goes on elsewhere, whatever its members say until they know it.
    Reset {
        /// The group.
        group: Name,
        /// Topic, queue, and the offset of the next message.
        offsets: Vec<(Name, u32, u64)>,
    },
    /// A member knows of a reset.
    ResetKnown {
        /// The group.
        group: Name,
        /// The topic.
        topic: Name,
        /// The queue.
        queue: u32,
    },
    /// Queues for one member of a group alone, or no more.
    Lock {
        /// The group.
        group: Name,
        /// The member.
        client: String,
        /// Topics and queues.
        queues: Vec<(Name, u32)>,
        /// For so long; 0 ends it.
        ms: u64,
    },
    /// A group wants a message again, later.
    Back(Back),
    /// What becomes of a half message.
    End {
        /// The message.
        place: Position,
        /// Whether consumers are to have it.
        commit: bool,
    },
    /// Messages for a member of a group, hidden from the others.
    Pop(Pop),
    /// Messages of a group are done.
    Ack(Vec<Receipt>),
    /// A message stays hidden for another time.
    Hide {
        /// The message.
        receipt: Receipt,
        /// From now on.
        ms: u64,
    },
    /// A message becomes a dead letter.
    Bury(Receipt),
    /// A member lives: what it has stays hidden.
    Renew {
        /// The group.
        group: Name,
        /// The member.
        client: u64,
        /// For so long.
        ms: u64,
    },
    /// A message is not to be delivered when its time comes.
    Recall {
        /// The topic.
        topic: Name,
        /// Its time.
        due_ms: u64,
        /// The checksum of its producer's id for it.
        id: u32,
    },
    /// A member of a group reads a queue by offsets, while others of the group are given messages one by one: those are given none of this
    /// queue for so long.
    Claim {
        /// The group.
        group: Name,
        /// The topic.
        topic: Name,
        /// The queue.
        queue: u32,
        /// From now on.
        ms: u64,
    },
    /// Nobody reads a group's queues by offsets any more.
    Unclaim(Name),
    /// Whether a node's disk has hardly any room.
    Room {
        /// Its name.
        node: String,
        /// Whether it is so.
        is_short: bool,
    },
    /// A node and where its clients find it.
    Node {
        /// Its name.
        name: String,
        /// Where.
        at: Addresses,
    },
    /// What stands before an offset of a queue is gone.
    Drop {
        /// The topic.
        topic: Name,
        /// The queue.
        queue: u32,
        /// The offset.
        before: u64,
    },
    /// What is older is gone.
    Expire {
        /// How old messages may get.
        keep_ms: u64,
        /// Whether those go, too, that some group has not consumed.
        even_unconsumed: bool,
        /// Those stay in whose queue no group has an offset.
        #[serde(default)]
        keeps_unread: bool,
    },
    /// Deletes expired messages with a bounded amount of work. It replaces `Expire` from log
    /// version 4 on. The response is [`CommandResult::Resume`] until all queues have been visited.
    ExpireBatch {
        /// The retention rule.
        rule: Retention,
        /// The longest retention time in use. The ages of older messages are no longer tracked.
        horizon_ms: u64,
        /// The topic and queue at which to resume, or `None` to start with the first queue.
        from: Option<(Name, u32)>,
    },
    /// Requests that the retained messages before an entry are copied forward.
    Compact {
        /// The requested start of the log.
        before: u64,
    },
    /// A new copy of a retained message. It is not written as JSON.
    #[serde(skip)]
    Move(Move),
    /// Confirms that no retained message is located before an entry.
    Release {
        /// The new start of the log.
        before: u64,
        /// The number of the newest retry or dead letter that the leader's scan has seen.
        last_copy: u64,
    },
    /// Marks the point at which the log was restored from a backup or lost its newest entries.
    Restored,
    /// When producers are asked what became of a transaction, from now on.
    Checks(Checks),
    /// Time has passed.
    Tick,
    /// The leader's wall clock. Entries that carry their own wall time ignore the fields.
    Clock {
        /// Its leadership: what an earlier one says counts no more.
        epoch: u64,
        /// In milliseconds since 1970.
        wall_ms: u64,
    },
}

/// A message on its way into the log, or what the state has to know of one that is there.
#[derive(Clone, Debug, PartialEq)]
pub struct Put {
    /// The topic.
    pub topic: Name,
    /// The queue.
    pub queue: u32,
    /// The checksum of its tag.
    pub tag: u32,
    /// That of its producer's id for it.
    pub id: u32,
    /// Those of its keys.
    pub keys: Vec<u32>,
    /// When it is to be delivered.
    pub due: DeliveryTime,
    /// Whether consumers have it only once its transaction is committed.
    pub is_half: bool,
    /// Its producer is not asked about its transaction before so many seconds; 0 for the usual time.
    pub check_after_s: u32,
    /// By which a repetition is known.
    pub unique: Option<Unique>,
    /// The message itself.
    pub content: Content,
}

/// When a message is to be delivered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DeliveryTime {
    /// At once.
    #[default]
    Now,
    /// After so many milliseconds.
    After(u64),
    /// At this time, in milliseconds since 1970.
    At(u64),
}

/// What tells a producer's repetition from another message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unique {
    /// Its id for it.
    pub id: [u8; 16],
    /// A checksum of the body, the properties and the producer. A message with the same ID and a
    /// different checksum is a new message.
    pub body_crc: u32,
}

/// A message itself.
#[derive(Clone, Debug, PartialEq)]
pub enum Content {
    /// To be written.
    New(NewMessage),
    /// The message is in the log.
    Stored {
        /// The offset of its part in the entry.
        at: usize,
        /// Its size in the log.
        bytes: u32,
    },
}

/// A message that comes.
#[derive(Clone, Debug, PartialEq)]
pub struct NewMessage {
    /// The application's.
    pub flag: i32,
    /// See [`diwan_rocketmq::sys_flag`].
    pub sys_flag: i32,
    /// When its producer sent it.
    pub born_ms: u64,
    /// From where.
    pub born_host: SocketAddr,
    /// How often it was consumed before, as its producer says.
    pub reconsume_times: u32,
    /// Its properties as one text.
    pub properties: String,
    /// Its body.
    pub body: Bytes,
}

/// A message that a group wants again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Back {
    /// The group.
    pub group: Name,
    /// The message, which may be a copy.
    pub place: Position,
    /// The checksum of its tag.
    pub tag: u32,
    /// That of its producer's id for it.
    pub id: u32,
    /// After so long; None for a dead letter.
    pub after_ms: Option<u64>,
    /// It is a dead letter after so many times.
    pub times_max: u32,
    /// The size of the message in the log, or 0 if it is unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub bytes: u32,
}

/// Who wants messages, and which.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pop {
    /// The group.
    pub group: Name,
    /// The topic.
    pub topic: Name,
    /// The queue; None for any.
    pub queue: Option<u32>,
    /// The member.
    pub client: u64,
    /// So many at most.
    pub count: u32,
    /// Checksums of tags; none for all.
    pub tags: Vec<u32>,
    /// Hidden from others for so long.
    pub hide_ms: u64,
    /// They stay hidden while the member lives.
    pub renews: bool,
    /// The same attempt again is given the same messages, where order counts.
    pub attempt: u64,
    /// A group that is new in a queue begins with its first message, however old that is.
    #[serde(default)]
    pub from_first: bool,
}

/// A message that a member of a group has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The group.
    pub group: Name,
    /// The topic.
    pub topic: Name,
    /// The queue.
    pub queue: u32,
    /// The message.
    pub offset: u64,
    /// Another one for each time that it was given to somebody, or hidden.
    pub number: u64,
    /// In place of the number, until when it was hidden: clients of the first generation carry only that about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
}

/// Where a node's clients find it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    /// Clients of the first generation.
    pub broker: String,
    /// Those of the second.
    pub grpc: String,
}

/// What came of a command.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum CommandResult {
    /// It is done.
    Done,
    /// It was not done.
    Refused(Rejection),
    /// A message has come, now or before.
    Stored(Stored),
    /// Those of the queues that the member has.
    Locked(Vec<(Name, u32)>),
    /// Messages that a member has now.
    Popped(Vec<Delivery>),
    /// How it went with each.
    Each(Vec<Result<(), Rejection>>),
    /// The number of the new receipt, or until when the message is hidden if the old one said that.
    Receipt(u64),
    /// The member has the queue, and goes on with this offset at least.
    Claimed(u64),
    /// Expiry has used its budget, and must be resumed at this topic and queue.
    Resume(Name, u32),
}

/// Where a message has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    /// The queue.
    pub queue: u32,
    /// Its offset there; 0 for one that is not there yet.
    pub offset: u64,
    /// Where it stands.
    pub place: Position,
    /// It was there before.
    pub is_repeated: bool,
}

/// A message that a member of a group has now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The queue.
    pub queue: u32,
    /// Its offset there.
    pub offset: u64,
    /// Where it stands.
    pub place: Position,
    /// The how manieth time it is given to somebody.
    pub attempt: u32,
    /// See [`Receipt::number`].
    pub receipt: u64,
    /// Nobody else has it until then.
    #[serde(default)]
    pub until_ms: u64,
    /// It is one that the group wants again, and stands in the topic for those.
    #[serde(default)]
    pub is_retry: bool,
}

/// Why a command changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// There is no such topic.
    #[error("there is no topic {0}")]
    NoTopic(Name),
    /// There is no such group.
    #[error("there is no group {0}")]
    NoGroup(Name),
    /// The topic has no such queue.
    #[error("the topic {topic} has no queue {queue} to write to, it has {queues}")]
    NoQueue {
        /// The topic.
        topic: Name,
        /// The queue.
        queue: u32,
        /// How many there are.
        queues: u32,
    },
    /// Nobody may send to the topic.
    #[error("nobody may send to the topic {0}")]
    NotWritable(Name),
    /// A topic without the permission to read it, or a group that is turned off.
    #[error("consuming is turned off for {0}")]
    NotReadable(Name),
    /// There is no such half message: it is decided, or never was.
    #[error("there is no half message that this could decide")]
    NoHalf,
    /// The receipt is of another time.
    #[error("the message was given to somebody else meanwhile, or is done")]
    OldReceipt,
    /// No message waits for its time that this could be.
    #[error("no such message waits for its time")]
    NotWaiting,
    /// There are too many.
    #[error("there are too many {0}")]
    TooMany(String),
    /// Somebody else has what is wanted.
    #[error("another member of the group has messages of this queue, whose order counts")]
    InUse,
    /// Hardly any room is left.
    #[error("the disk is full: no messages are taken until there is room")]
    DiskFull,
    /// A retained message is located before the requested start of the log.
    #[error("the log entries are still needed")]
    StillNeeded,
}

/// What every node is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// There may be something for those who wait for a queue's messages.
    Arrived(Name, u32),
    /// A group's offsets were reset.
    Reset(Name),
    /// Producers that are there are to be asked what became of the transaction of a half message.
    Check(Position),
}

/// Attributes and the like, by name.
pub type Attributes = BTreeMap<String, String>;

impl Command {
    /// The bytes of a message; the others are small.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Put(put) => put.bytes(),
            Self::Move(moved) => moved.bytes(),
            _ => 0,
        }
    }

    /// Returns true for the commands that were added in log version 4.
    pub(super) fn needs_version_4(&self) -> bool {
        matches!(
            self,
            Self::ExpireBatch { .. }
                | Self::Compact { .. }
                | Self::Move(_)
                | Self::Release { .. }
                | Self::Restored
        )
    }
}

/// Keeps unused fields out of the JSON, so that older log versions retain their format.
pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
