//! Consumer groups and their progress in each queue.
//!
//! All deadlines are on the timeout clock. See [`super::Broker::timeout_ms`].

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::clock::Moment;
use super::command::{Attributes, Delivery, Pop, Receipt, Rejection};
use super::position::{Name, Position};
use super::queue::Queue;

/// Maximum total time for which heartbeats can keep a message invisible, in milliseconds.
const RENEWED_MAX_MS: u64 = 3 * 3_600_000;
/// Maximum number of unacknowledged messages per group and queue. At this limit, no new messages
/// are delivered.
const FLYING_MAX: usize = 20_000;

/// Configuration of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupConfig {
    pub name: Name,
    /// Whether the group may consume messages.
    pub is_enabled: bool,
    /// Whether a queue's next messages are delivered only after the previous ones are acknowledged.
    pub is_ordered: bool,
    /// Maximum number of retries before a message becomes a dead letter.
    pub retries_max: u32,
    /// Backoff before each retry, in milliseconds. The last value applies to all further retries.
    /// An empty list selects the default backoffs.
    #[serde(default)]
    pub retry_ms: Vec<u64>,
    #[serde(default)]
    pub attributes: Attributes,
}

impl GroupConfig {
    /// Returns the default configuration for a group.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            is_enabled: true,
            is_ordered: false,
            retries_max: 16,
            retry_ms: Vec::new(),
            attributes: Attributes::new(),
        }
    }
}

/// A consumer group: its configuration and its progress in each queue.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Group {
    pub config: GroupConfig,
    /// Progress by topic and queue.
    #[serde(with = "entries")]
    pub(super) progress: BTreeMap<(Name, u32), Progress>,
    /// Time of the group's last pop, in milliseconds on the timeout clock.
    #[serde(default)]
    pub popped_ms: u64,
}

/// A consumer group's progress in one queue.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    /// Committed offset: the next message to consume. `None` if the group has no offset yet.
    pub offset: Option<u64>,
    /// Offset of a reset that no consumer has acknowledged yet.
    pub reset: Option<u64>,
    /// Offset at which a pull consumer took over the queue. Commits of lower offsets are stale and
    /// are ignored.
    #[serde(default)]
    claimed_from: u64,
    /// Client ID of the consumer that has locked the queue, and the lock's deadline.
    lock: Option<(String, u64)>,
    /// State of pop consumption, if the queue is consumed that way.
    #[serde(default)]
    handed: Option<PopState>,
    /// Deadline of a pull consumer's claim. Until then, pop consumers receive nothing from this
    /// queue.
    #[serde(default)]
    pub claimed_until_ms: u64,
}

/// State of pop consumption in one queue.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct PopState {
    /// Offset of the first message that has never been delivered.
    next: u64,
    /// Delivered but unacknowledged messages, by offset.
    #[serde(with = "entries")]
    flying: BTreeMap<u64, InFlightMessage>,
    /// Redelivery time and offset of each unacknowledged message, in time order.
    due: BTreeSet<(u64, u64)>,
    /// Attempt ID of the last pop that returned messages.
    attempt: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct InFlightMessage {
    attempts: u32,
    receipt: u64,
    hidden_until_ms: u64,
    /// The deadline as a wall time, if that differs. Remoting clients compare it with their
    /// own clock, and return it as their receipt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    wall_until_ms: Option<u64>,
    client: u64,
    /// Deadline until which heartbeats may extend the invisibility, or 0 if the message is not
    /// auto-renewed.
    renewed_until_ms: u64,
}

impl InFlightMessage {
    fn hide(&mut self, until: Moment) {
        self.hidden_until_ms = until.timeout_ms;
        self.wall_until_ms = Some(until.wall_ms).filter(|ms| *ms != until.timeout_ms);
    }
}

/// Accumulated result of [`Group::pop`].
#[derive(Debug, Default)]
pub(super) struct Popped {
    pub(super) deliveries: Vec<Delivery>,
    /// Number of the last receipt issued.
    pub(super) receipts: u64,
    /// Queue and offset of each message that has exhausted its retries.
    pub(super) dead: Vec<(u32, u64)>,
}

/// Result of [`Group::claim`].
pub(super) struct QueueClaim {
    /// Minimum offset from which the pull consumer must read.
    pub(super) from: u64,
    /// Messages that were in flight: offset, number of delivery attempts, and end of the invisible
    /// time.
    pub(super) given: Vec<(u64, u32, u64)>,
}

impl Group {
    pub(super) fn new(config: GroupConfig) -> Self {
        Self {
            config,
            progress: BTreeMap::new(),
            popped_ms: 0,
        }
    }

    /// Checks that the group may consume messages.
    ///
    /// # Errors
    ///
    /// The group is disabled.
    pub fn may_consume(&self) -> Result<(), Rejection> {
        if self.config.is_enabled {
            Ok(())
        } else {
            Err(Rejection::NotReadable(self.config.name.clone()))
        }
    }

    /// Returns the group's progress in a queue.
    pub fn progress(&self, topic: &str, queue: u32) -> Option<&Progress> {
        self.progress.get(&(topic.into(), queue))
    }

    /// Returns true if the group has an offset in any queue of a topic.
    pub fn has_offset_in(&self, topic: &Name) -> bool {
        let mut queues = self
            .progress
            .range((topic.clone(), 0)..=(topic.clone(), u32::MAX));
        queues.any(|(_, progress)| progress.offset.is_some())
    }

    /// Returns the group's progress in every queue, with the topic and queue number.
    pub fn all(&self) -> impl Iterator<Item = (&Name, u32, &Progress)> {
        let all = self.progress.iter();
        all.map(|((topic, queue), progress)| (topic, *queue, progress))
    }

    pub(super) fn of(&mut self, topic: &Name, queue: u32) -> &mut Progress {
        self.progress.entry((topic.clone(), queue)).or_default()
    }

    /// Assigns messages of one queue to a consumer: due redeliveries first, then new messages.
    /// `times` returns the number of retries that a message had before it entered this queue.
    pub(super) fn pop(
        &mut self,
        pop: &Pop,
        (number, queue): (u32, &Queue),
        times: &dyn Fn(Position) -> u32,
        now: Moment,
        has_version_3: bool,
        popped: &mut Popped,
    ) {
        let (now_ms, until) = (now.timeout_ms, now.after(pop.hide_ms));
        let (is_ordered, retries_max) = (self.config.is_ordered, self.config.retries_max);
        let progress = self.of(&pop.topic, number);
        if progress.claimed_until_ms > now_ms {
            return;
        }
        if let Some(reset) = progress.reset.take() {
            progress.offset = Some(reset);
            progress.handed = None;
        }
        let start = match progress.offset {
            Some(offset) => offset,
            None if pop.from_first && has_version_3 => queue.first(),
            None => beginning(&pop.topic, queue, now.wall_ms),
        };
        let handed = progress.handed.get_or_insert_with(|| PopState {
            next: start,
            ..PopState::default()
        });
        handed.next = handed.next.clamp(queue.first(), queue.next());
        handed.forget_before(queue.first());
        let wanted = (pop.count as usize).saturating_sub(popped.deliveries.len());
        let mut give = |flying: &mut InFlightMessage, offset: u64| {
            let Some(record) = queue.get(offset) else {
                return;
            };
            popped.receipts += 1;
            flying.receipt = popped.receipts;
            flying.hide(until);
            flying.client = pop.client;
            flying.renewed_until_ms = if pop.renews {
                now_ms + RENEWED_MAX_MS
            } else {
                0
            };
            popped.deliveries.push(Delivery {
                queue: number,
                offset,
                place: record.place,
                attempt: flying.attempts,
                receipt: flying.receipt,
                until_ms: until.wall_ms,
                is_retry: false,
            });
        };
        let is_repeated = pop.attempt != 0 && handed.attempt == pop.attempt;
        if is_ordered && !handed.flying.is_empty() && is_repeated {
            // The consumer repeats its attempt because the response was lost, so return the same
            // messages.
            for (offset, flying) in &mut handed.flying {
                give(flying, *offset);
            }
            handed.sort();
            return;
        }
        let due = handed.due.range(..(now_ms.saturating_add(1), 0));
        let mut due: Vec<u64> = due.map(|(_, offset)| *offset).collect();
        if is_ordered && due.len() < handed.flying.len() {
            return;
        }
        if is_ordered && has_version_3 {
            due.sort_unstable();
        }
        let mut given = 0;
        for (nth, offset) in due.into_iter().enumerate() {
            if given == wanted {
                break;
            }
            let Some(flying) = handed.flying.get_mut(&offset) else {
                continue;
            };
            handed.due.remove(&(flying.hidden_until_ms, offset));
            let before = queue.get(offset).map_or(0, |record| times(record.place));
            // In an ordered group, only the first message was attempted. The others were just
            // waiting for it.
            let was_tried = nth == 0 || !(is_ordered && has_version_3);
            if was_tried
                && flying.attempts.saturating_add(before) > retries_max
                && (has_version_3 || !is_ordered)
            {
                handed.flying.remove(&offset);
                popped.dead.push((number, offset));
                continue;
            }
            flying.attempts += u32::from(was_tried);
            give(flying, offset);
            handed.due.insert((flying.hidden_until_ms, offset));
            given += 1;
        }
        let has_room = !is_ordered || handed.flying.is_empty();
        while has_room && given < wanted && handed.flying.len() < FLYING_MAX {
            let Some(record) = queue.get(handed.next) else {
                break;
            };
            if pop.tags.is_empty() || pop.tags.contains(&record.tag) {
                let mut flying = InFlightMessage {
                    attempts: 1,
                    receipt: 0,
                    hidden_until_ms: 0,
                    wall_until_ms: None,
                    client: 0,
                    renewed_until_ms: 0,
                };
                give(&mut flying, handed.next);
                handed.due.insert((flying.hidden_until_ms, handed.next));
                handed.flying.insert(handed.next, flying);
                given += 1;
            }
            handed.next += 1;
        }
        if given > 0 {
            handed.attempt = pop.attempt;
        }
        progress.settle();
    }

    /// Checks whether a pop would have an effect now. If not, the error is the time at which it
    /// will, unless a new message arrives first.
    pub fn is_ready(
        &self,
        topic: &str,
        number: u32,
        queue: &Queue,
        now_ms: u64,
    ) -> Result<(), u64> {
        let Some(progress) = self.progress(topic, number) else {
            // Pop even if the queue is empty, so that the group's start offset is recorded in the
            // log. Otherwise the group would skip messages that arrive while it is offline.
            return Ok(());
        };
        if progress.claimed_until_ms > now_ms {
            return Err(progress.claimed_until_ms);
        }
        let due = match &progress.handed {
            Some(handed) => {
                let due = handed.due.first().map(|(ms, _)| *ms);
                let waits = self.config.is_ordered && !handed.flying.is_empty();
                let last = handed.due.last().map(|(ms, _)| *ms);
                if waits {
                    last
                } else if handed.next < queue.next() && handed.flying.len() < FLYING_MAX {
                    Some(0)
                } else {
                    due
                }
            }
            None => progress
                .offset
                .is_none_or(|start| start < queue.next())
                .then_some(0),
        };
        match due.unwrap_or(u64::MAX) {
            due if due <= now_ms || progress.reset.is_some() => Ok(()),
            due => Err(due),
        }
    }

    /// Returns the in-flight message for a receipt, or `None` if the receipt is not the message's
    /// latest.
    fn flying(&mut self, receipt: &Receipt) -> Option<&mut InFlightMessage> {
        let queue = (receipt.topic.clone(), receipt.queue);
        let progress = self.progress.get_mut(&queue)?;
        let flying = progress.handed.as_mut()?.flying.get_mut(&receipt.offset)?;
        let is_newest = match receipt.until_ms {
            Some(until_ms) => flying.wall_until_ms.unwrap_or(flying.hidden_until_ms) == until_ms,
            None => flying.receipt == receipt.number,
        };
        is_newest.then_some(flying)
    }

    /// Acknowledges a message and advances the committed offset if possible.
    pub(super) fn ack(&mut self, receipt: &Receipt) -> Result<(), Rejection> {
        let flying = self.flying(receipt).ok_or(Rejection::OldReceipt)?;
        let until = flying.hidden_until_ms;
        let progress = self.of(&receipt.topic, receipt.queue);
        if let Some(handed) = &mut progress.handed {
            handed.flying.remove(&receipt.offset);
            handed.due.remove(&(until, receipt.offset));
        }
        progress.settle();
        Ok(())
    }

    /// Makes a message invisible until `until` and gives it the receipt number `next`.
    pub(super) fn hide(
        &mut self,
        receipt: &Receipt,
        until: Moment,
        next: u64,
    ) -> Result<(), Rejection> {
        let flying = self.flying(receipt).ok_or(Rejection::OldReceipt)?;
        let before = flying.hidden_until_ms;
        flying.hide(until);
        flying.receipt = next;
        // Stop auto-renewal: the consumer has either released the message or now manages its
        // invisible time itself.
        flying.renewed_until_ms = 0;
        if let Some(handed) = &mut self.of(&receipt.topic, receipt.queue).handed {
            handed.due.remove(&(before, receipt.offset));
            handed.due.insert((until.timeout_ms, receipt.offset));
        }
        Ok(())
    }

    /// Reserves a queue for a pull consumer for `ms` milliseconds. Returns `None` while ordered
    /// messages of the queue are in flight.
    pub(super) fn claim(
        &mut self,
        topic: &Name,
        queue: u32,
        now_ms: u64,
        ms: u64,
    ) -> Option<QueueClaim> {
        let is_ordered = self.config.is_ordered;
        let progress = self.of(topic, queue);
        let mut claimed = QueueClaim {
            from: 0,
            given: Vec::new(),
        };
        if let Some(handed) = &progress.handed {
            if is_ordered && handed.due.last().is_some_and(|(ms, _)| *ms > now_ms) {
                return None;
            }
            let first = handed.flying.first_key_value().map(|(offset, _)| *offset);
            claimed.from = if is_ordered {
                first.unwrap_or(handed.next)
            } else {
                handed.next
            };
            if !is_ordered {
                let flying = handed.flying.iter();
                let given =
                    flying.map(|(offset, one)| (*offset, one.attempts, one.hidden_until_ms));
                claimed.given = given.collect();
            }
            progress.offset = Some(claimed.from);
            progress.claimed_from = claimed.from;
            progress.handed = None;
        }
        progress.claimed_until_ms = now_ms.saturating_add(ms);
        Some(claimed)
    }

    /// Releases all of the group's queue claims.
    pub(super) fn unclaim(&mut self) {
        for progress in self.progress.values_mut() {
            progress.claimed_until_ms = 0;
        }
    }

    /// Returns whether a pull consumer has a current claim on any of the group's queues.
    pub fn is_claimed(&self, now_ms: u64) -> bool {
        let mut progress = self.progress.values();
        progress.any(|progress| progress.claimed_until_ms > now_ms)
    }

    /// Returns whether a consumer has unacknowledged messages that its heartbeats renew.
    pub fn is_renewed(&self, client: u64, now_ms: u64) -> bool {
        let handed = self
            .progress
            .values()
            .filter_map(|progress| progress.handed.as_ref());
        let mut flying = handed.flat_map(|handed| handed.flying.values());
        flying.any(|one| one.client == client && one.renewed_until_ms > now_ms)
    }

    /// Extends the invisibility of a consumer's auto-renewed messages to `ms` milliseconds from
    /// now.
    pub(super) fn renew(&mut self, client: u64, now_ms: u64, ms: u64) {
        for progress in self.progress.values_mut() {
            let Some(handed) = &mut progress.handed else {
                continue;
            };
            let mine = handed
                .flying
                .values_mut()
                .filter(|one| one.client == client);
            let mut changed = false;
            for flying in mine.filter(|one| one.renewed_until_ms > now_ms) {
                flying.hidden_until_ms = (now_ms + ms).min(flying.renewed_until_ms);
                changed = true;
            }
            if changed {
                handed.sort();
            }
        }
    }
}

/// Returns the start offset of a group that has none in this queue. A retry topic is always
/// consumed from its first message.
fn beginning(topic: &str, queue: &Queue, now_ms: u64) -> u64 {
    if topic.starts_with("%RETRY%") {
        queue.first()
    } else {
        first_offset(queue, now_ms)
    }
}

/// Returns the start offset for a new consumer group, as RocketMQ does: the first message of a
/// recently created queue, and otherwise the end of the queue.
pub fn first_offset(queue: &Queue, now_ms: u64) -> u64 {
    const YOUNG_MS: u64 = 3_600_000;
    if queue.first() == 0 && now_ms < queue.since_ms + YOUNG_MS {
        0
    } else {
        queue.next()
    }
}

impl Progress {
    /// Returns the client ID of the consumer that currently holds the queue's lock.
    pub fn owner(&self, now_ms: u64) -> Option<&str> {
        let lock = self.lock.as_ref().filter(|(_, until)| *until > now_ms);
        lock.map(|(client, _)| &**client)
    }

    /// Returns the number of delivered but unacknowledged messages.
    pub fn flying(&self) -> usize {
        self.handed.as_ref().map_or(0, |handed| handed.flying.len())
    }

    /// Returns the offset of the first message that has never been delivered, if the queue is
    /// consumed by pop.
    pub fn untouched(&self) -> Option<u64> {
        self.handed.as_ref().map(|handed| handed.next)
    }

    /// Returns whether the queue has pop consumption state.
    pub fn is_handed(&self) -> bool {
        self.handed.is_some()
    }

    /// Returns the number of delivery attempts of a message that is in flight.
    pub fn attempts(&self, offset: u64) -> Option<u32> {
        let flying = self.handed.as_ref()?.flying.get(&offset)?;
        Some(flying.attempts)
    }

    /// Locks the queue for `client`, or unlocks it if `ms` is 0. Returns false if another consumer
    /// holds the lock.
    pub(super) fn lock(&mut self, client: &str, now_ms: u64, ms: u64) -> bool {
        let is_free = self.owner(now_ms).is_none_or(|owner| owner == client);
        if is_free {
            self.lock = (ms > 0).then(|| (client.to_owned(), now_ms + ms));
        }
        is_free
    }

    /// Commits a pull consumer's offset, unless it is stale or a reset is pending.
    pub(super) fn consumed(&mut self, offset: u64) {
        if offset < self.claimed_from {
            return;
        }
        self.claimed_from = 0;
        if self.reset.is_none() {
            self.offset = Some(offset);
            // Discard the idle pop state, so that pop consumers resume from the committed offset.
            if let Some(handed) = &self.handed
                && handed.flying.is_empty()
            {
                self.handed = None;
            }
        }
    }

    pub(super) fn reset(&mut self, offset: u64) {
        self.offset = Some(offset);
        self.reset = Some(offset);
        self.claimed_from = 0;
        self.handed = None;
    }

    /// Sets the committed offset to the first message that is not acknowledged.
    fn settle(&mut self) {
        if let Some(handed) = &self.handed {
            let first = handed.flying.first_key_value();
            self.offset = Some(first.map_or(handed.next, |(offset, _)| *offset));
        }
    }
}

impl PopState {
    fn sort(&mut self) {
        let flying = self.flying.iter();
        let due = flying.map(|(offset, flying)| (flying.hidden_until_ms, *offset));
        self.due = due.collect();
    }

    /// Drops the in-flight messages before `first`, which have been deleted from the queue.
    fn forget_before(&mut self, first: u64) {
        if self
            .flying
            .first_key_value()
            .is_some_and(|(offset, _)| *offset < first)
        {
            self.flying = self.flying.split_off(&first);
            self.sort();
        }
    }
}

/// Serde adapter that encodes a map as a list of pairs, because JSON allows only string keys.
pub(super) mod entries {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(in crate::state) fn serialize<K: Serialize, V: Serialize, S: Serializer>(
        map: &BTreeMap<K, V>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(map)
    }

    pub(in crate::state) fn deserialize<
        'de,
        K: Deserialize<'de> + Ord,
        V: Deserialize<'de>,
        D: Deserializer<'de>,
    >(
        deserializer: D,
    ) -> Result<BTreeMap<K, V>, D::Error> {
        let entries = Vec::<(K, V)>::deserialize(deserializer)?;
        Ok(entries.into_iter().collect())
    }
}
