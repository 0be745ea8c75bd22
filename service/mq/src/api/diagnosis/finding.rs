//! The kinds of findings, each with its explanation and its remedy.

use diwan_wire_admin::mq::GroupFinding;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FindingKind {
    DuplicateClientId,
    DifferentSubscriptions,
    NoConsumer,
    UnreadQueues,
    BlockedQueue,
    UnusedSubscription,
    HeldMessages,
}

#[derive(Debug)]
pub(in crate::api) struct Finding {
    pub(super) kind: FindingKind,
    pub(super) topic: Option<String>,
    pub(super) subjects: Vec<String>,
    pub(super) command: Option<String>,
}

impl FindingKind {
    /// Returns the name in the admin API and in metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::DuplicateClientId => "duplicate_client_id",
            Self::DifferentSubscriptions => "different_subscriptions",
            Self::NoConsumer => "no_consumer",
            Self::UnreadQueues => "unread_queues",
            Self::BlockedQueue => "blocked_queue",
            Self::UnusedSubscription => "unused_subscription",
            Self::HeldMessages => "held_messages",
        }
    }

    fn problem_and_remedy(self) -> (&'static str, &'static str) {
        match self {
            Self::DuplicateClientId => (
                "Several consumers have the same client ID, so they read the same queues.",
                "Give each process its own instanceName, or remove that setting.",
            ),
            Self::DifferentSubscriptions => (
                "The members subscribe differently, so messages are skipped or queues stay unread.",
                "Give all members the same topics and filters, or use a separate group for each \
                 application.",
            ),
            Self::NoConsumer => (
                "The group has unconsumed messages, but no connected consumer subscribes to them.",
                "Start a consumer. If the group no longer needs the topic, unsubscribe it.",
            ),
            Self::UnreadQueues => (
                "These queues have unconsumed messages, but no consumer has read them for a minute.",
                "A queue's last reader stops when its buffer is full: check its listener for a call \
                 that hangs or is slow. If there is no reader, check the members' subscriptions and allocation \
                 strategies.",
            ),
            Self::BlockedQueue => (
                "An ordered queue waits for one message, whose listener fails or does not return.",
                "Fix the listener or limit its retries. If it receives batches, a later message of \
                 the batch may be the cause. To give up this message, skip it.",
            ),
            Self::UnusedSubscription => (
                "No consumer has named this topic for mq.unused_subscription_hours.",
                "If the group no longer needs the topic, unsubscribe it. Its offsets keep messages \
                 on the disk unless mq.release_unused_subscriptions is set.",
            ),
            Self::HeldMessages => (
                "Messages that would otherwise be deleted stay on the disk for this group.",
                "Let the consumers catch up. To give up the messages, skip them.",
            ),
        }
    }
}

impl Finding {
    pub(super) fn new(kind: FindingKind, topic: Option<&str>, subjects: Vec<String>) -> Self {
        Self {
            kind,
            topic: topic.map(str::to_owned),
            subjects,
            command: None,
        }
    }

    /// Adds the command `diwan mq ARGUMENTS`. Names may contain `|`, which a shell would interpret.
    pub(super) fn with_command(mut self, arguments: &[&str]) -> Self {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_%.".contains(&byte);
        let words = arguments.iter().map(|word| {
            if word.bytes().all(is_plain) {
                (*word).to_owned()
            } else {
                format!("'{}'", word.replace('\'', r"'\''"))
            }
        });

        self.command = Some(format!("diwan mq {}", Vec::from_iter(words).join(" ")));
        self
    }

    /// Converts the finding for the admin API. `bytes_of` returns the size of a topic's lag.
    pub(in crate::api) fn describe(self, bytes_of: &dyn Fn(&str) -> u64) -> GroupFinding {
        let (problem, remedy) = self.kind.problem_and_remedy();
        let keeps_messages = matches!(
            self.kind,
            FindingKind::NoConsumer | FindingKind::UnusedSubscription | FindingKind::HeldMessages
        );

        GroupFinding {
            kind: self.kind.name().to_owned(),
            bytes: self
                .topic
                .as_deref()
                .filter(|_| keeps_messages)
                .map(bytes_of),
            topic: self.topic,
            subjects: self.subjects,
            problem: problem.to_owned(),
            remedy: remedy.to_owned(),
            command: self.command,
        }
    }
}
