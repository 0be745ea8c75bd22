//! The rules that depend on the log's version.
//!
//! The version rises once all members support it. Until then, and whenever older entries are
//! replayed, the state machine must behave like the release that wrote them.

use super::Broker;

/// The newest log version that this release supports.
///
/// Some changes need no predicate. From version 4 on, entries carry a wall time, a restore is
/// marked in the log, and selected dead letters can be resent or dropped. From version 7 on, a
/// retry also records the delay level that its consumer has requested.
pub const VERSION: u32 = 7;

impl Broker {
    /// An ordered group gets its redeliveries in order, has dead letters, and receives resent
    /// messages.
    pub(super) fn redelivers_in_order(&self) -> bool {
        self.head.clock.version >= 3
    }

    /// A pop records the start offset of each queue that is new to its group, and can start at the
    /// first message.
    pub(super) fn records_start_offsets(&self) -> bool {
        self.head.clock.version >= 3
    }

    /// Messages that no group reads stay for their retention time, which starts when they enter
    /// their queue. Retention also counts each lost message only once.
    pub(super) fn keeps_unread_messages(&self) -> bool {
        self.head.clock.version >= 3
    }

    /// A message that was rolled back or recalled may be sent again.
    pub(super) fn accepts_withdrawn_messages_again(&self) -> bool {
        self.head.clock.version >= 3
    }

    /// The number of messages that wait for a retry is not limited.
    pub(super) fn has_unlimited_copies(&self) -> bool {
        self.head.clock.version >= 3
    }

    /// A half message may specify the delay of its first transaction check.
    pub(super) fn honours_first_check_delay(&self) -> bool {
        self.head.clock.version >= 3
    }

    /// Messages and their index move from the log to sealed segments.
    pub(crate) fn seals_segments(&self) -> bool {
        self.head.clock.version >= 4
    }

    /// The index records the size of each message.
    pub(super) fn records_message_sizes(&self) -> bool {
        self.head.clock.version >= 4
    }

    /// Expiry runs in bounded batches.
    pub(crate) fn expires_in_batches(&self) -> bool {
        self.head.clock.version >= 4
    }

    /// A group that has offsets in a topic starts at the first message of each added queue.
    pub(super) fn subscribes_groups_to_added_queues(&self) -> bool {
        self.head.clock.version >= 4
    }

    /// Locks, invisibility and transaction checks advance with the log's time.
    pub(super) fn has_monotonic_timeouts(&self) -> bool {
        self.head.clock.version >= 4
    }

    /// A delivery time that the producer has chosen stays the same when the clock is set back.
    pub(super) fn keeps_fixed_delivery_times(&self) -> bool {
        self.head.clock.version >= 4
    }

    /// New dead-letter topics are readable.
    pub(super) fn has_readable_dead_letters(&self) -> bool {
        self.head.clock.version >= 4
    }

    /// A pop can carry the result of an SQL92 filter.
    pub(crate) fn pops_with_sql_filters(&self) -> bool {
        self.head.clock.version >= 4
    }

    /// A message for a queue beyond the topic's write queues is stored instead of being rejected.
    pub(crate) fn stores_beyond_write_queues(&self) -> bool {
        self.head.clock.version >= 4
    }

    /// An ordered group that receives a message again also receives the later ones again.
    pub(super) fn repeats_later_ordered_messages(&self) -> bool {
        self.head.clock.version >= 4
    }

    /// A commit beyond the end of a queue, as after a restore, is not accepted.
    pub(super) fn ignores_commits_beyond_the_end(&self) -> bool {
        self.head.clock.version >= 4
    }

    /// Every member hides the system topics in its lists.
    pub(crate) fn has_system_topics(&self) -> bool {
        self.head.clock.version >= 4
    }

    /// A delivery attempt or a transaction check counts only if it was sent. A pop can therefore
    /// release or skip a message that it cannot read.
    pub(crate) fn counts_only_sent_attempts(&self) -> bool {
        self.head.clock.version >= 5
    }

    /// A half message records its producer group.
    pub(super) fn records_producer_groups(&self) -> bool {
        self.head.clock.version >= 5
    }

    /// A pop can request ordered delivery.
    pub(crate) fn has_ordered_pops(&self) -> bool {
        self.head.clock.version >= 5
    }

    /// A topic can have its own retention time, which always starts when a message enters its
    /// queue.
    pub(crate) fn has_topic_retention(&self) -> bool {
        self.head.clock.version >= 5
    }

    /// The ages of old messages are kept with less precision.
    pub(super) fn thins_time_marks(&self) -> bool {
        self.head.clock.version >= 5
    }

    /// A delayed or half message does not recreate its deleted topic.
    pub(super) fn drops_messages_of_deleted_topics(&self) -> bool {
        self.head.clock.version >= 5
    }

    /// A deleted group can leave its offsets behind.
    pub(crate) fn keeps_offsets_of_deleted_groups(&self) -> bool {
        self.head.clock.version >= 5
    }

    /// A change of a topic or group can depend on its current configuration.
    pub(crate) fn has_conditional_changes(&self) -> bool {
        self.head.clock.version >= 6
    }

    /// A group records when each subscription was last used. Retention can ignore unused ones, and
    /// an operator can delete their offsets.
    pub(crate) fn tracks_subscription_use(&self) -> bool {
        self.head.clock.version >= 7
    }

    /// Commits from before a reset are also ignored after the reset has reached a consumer.
    pub(crate) fn tracks_reached_resets(&self) -> bool {
        self.head.clock.version >= 7
    }

    /// A pop from a priority topic starts at the highest queue.
    pub(crate) fn has_priority_topics(&self) -> bool {
        self.head.clock.version >= 7
    }
}
