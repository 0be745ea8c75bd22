//! The replicated state machine that stores topics, queues and consumer groups.

mod arrivals;
mod backlog;
mod broker;
mod clock;
mod command;
mod configure;
mod consume;
mod dead_letters;
mod entry;
mod group;
mod in_flight;
mod incoming;
mod pop;
mod position;
mod postponed;
mod queue;
mod read_ahead;
mod recent;
mod references;
mod restore;
mod result;
mod retention;
mod run;
mod sealing;
mod shared_map;
mod snapshot;
mod store_times;
mod thinning;
mod time;
mod topic;
mod transactions;

pub use backlog::Backlog;
pub use broker::{Broker, Copied, Totals, VERSION, Waiter};
pub use command::{
    Addresses, Attributes, Back, Command, CommandResult, Content, Delivery, DeliveryTime, Event,
    Load, NewMessage, Pop, Postpone, Put, Receipt, Rejection, Release, Selection, Stored, Unique,
};
pub use entry::StoredMessage;
pub(crate) use entry::{message_parts, part_at, part_checksums};
pub use group::{Group, GroupConfig, Progress, first_offset};
pub use position::{Name, Position, Target, checksum, dead_topic, key_checksum, retry_topic};
pub use queue::{Queue, Record};
pub use references::Retained;
pub use retention::Retention;
pub use run::Run;
pub use sealing::{Location, Object, Records, RunRecords, Segment, Unwritten};
pub(crate) use snapshot::{read as read_snapshot, write as write_snapshot};
pub use topic::{QUEUES_MAX, READABLE, RETENTION_ATTRIBUTE, Topic, TopicConfig, WRITABLE};
pub use transactions::{Checks, Half, UNDECIDED_TOPIC};
