//! The replicated state machine that stores topics, queues and consumer groups.

mod append;
mod apply;
mod arrivals;
mod backlog;
mod broker;
mod clock;
mod command;
mod configure;
mod consume;
mod dead_letters;
mod deduplication;
mod entry;
mod group;
mod in_flight;
mod incoming;
mod log_versions;
mod new_messages;
mod pop;
mod position;
mod postponed;
mod queue;
mod read_ahead;
mod references;
mod restore;
mod result;
mod retention;
mod run;
mod sealing;
mod shared_map;
mod snapshot;
mod store_times;
mod subscriptions;
mod thinning;
mod timers;
mod topic;
mod transactions;

pub use backlog::Backlog;
pub use broker::{Broker, MessageCopy, PendingMessage, Totals};
pub use command::{
    Addresses, Append, Attributes, Command, CommandResult, DeduplicationKey, Delivery,
    DeliveryTime, Event, FilterSelection, Pop, Postpone, Put, Receipt, RecordLoad, Rejection,
    Release, ResetReached, SendBack, StoredLocation,
};
pub use entry::StoredMessage;
pub(crate) use entry::{message_parts, part_at, part_checksums};
pub use group::{
    ConsumerProgress, Group, GroupConfig, PRIORITY_FACTOR_ATTRIBUTE, start_offset_for_new_group,
};
pub use log_versions::VERSION;
pub use new_messages::{EncodedMessages, NewMessage};
pub use position::{
    Name, Position, PositionTarget, checksum, dead_letter_topic, key_checksum, retry_topic,
};
pub use queue::{IndexRecord, Queue};
pub use references::RetainedMessages;
pub use retention::RetentionRule;
pub use run::SealedRun;
pub use sealing::{
    MessageLocation, RecordLookup, RunRecords, Segment, TieredObject, UnwrittenRuns,
};
pub(crate) use snapshot::{read as read_snapshot, write as write_snapshot};
pub use subscriptions::UnusedRule;
pub use topic::{
    PRIORITY, QUEUES_MAX, READABLE, RETENTION_ATTRIBUTE, Topic, TopicConfig, WRITABLE,
};
pub use transactions::{CheckSchedule, HalfMessageState, UNDECIDED_TOPIC};
