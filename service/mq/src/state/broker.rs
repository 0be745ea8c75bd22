//! The broker state machine: all topics and consumer groups of one log.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_log::{LogTime, SnapshotWriter};
use diwan_storage_service_host::{Context, Output, Service, State};
use serde::{Deserialize, Serialize};

use super::arrivals::LateArrivals;
use super::clock::TimerCorrection;
use super::command::{Addresses, Command, CommandResult, Event, is_default};
use super::deduplication::{DeduplicationWindow, WithdrawnMessages};
use super::group::Group;
use super::log_versions::VERSION;
use super::position::{Name, Position};
use super::queue::Queue;
use super::sealing::{Segment, UnwrittenRuns};
use super::shared_map::{self, SharedMap};
use super::store_times::StoreTimes;
use super::topic::Topic;
use super::transactions::{CheckSchedule, HalfMessageState};
use super::{entry, result, snapshot};

/// Maximum number of delayed and half messages together. Further ones are rejected.
pub(super) const PENDING_MESSAGES_MAX: usize = 10_000_000;

/// The replicated state of one message log: its topics, consumer groups and pending messages.
#[derive(Clone, Debug, Default)]
pub struct Broker {
    pub(super) head: BrokerMetadata,
    pub(super) topics: SharedMap<Name, Arc<Topic>>,
    pub(super) groups: SharedMap<Name, Arc<Group>>,
    pub(super) waiting: PendingMessages,
    pub(super) copies: SharedMap<u64, MessageCopy>,
    /// The sealed segments by their number.
    pub(super) segments: SharedMap<u64, Segment>,
    /// The segments whose files this node still has to write. Replicas differ in this field.
    pub(super) unwritten: SharedMap<u64, UnwrittenRuns>,
    /// Index of the unsealed messages by key, with one record per key. Each record's `tag` field
    /// holds the key's checksum.
    pub(super) keys: Queue,
    pub(super) recent: DeduplicationWindow,
}

/// The counters, clocks and other small parts of the broker state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct BrokerMetadata {
    pub(super) nodes: BTreeMap<String, Addresses>,
    /// Index of the last applied log entry.
    pub(super) index: u64,
    pub(super) receipts: u64,
    pub(super) copies: u64,
    pub(super) halves: u64,
    pub(super) checks: CheckSchedule,
    /// Pairs of wall time and log index, oldest first. Retention uses them to find the entries that
    /// are older than a given time.
    pub(super) marks: VecDeque<(u64, u64)>,
    pub(super) totals: Totals,
    /// Names of the nodes that are low on disk space.
    #[serde(default)]
    pub(super) short_of_room: BTreeSet<String>,
    #[serde(default)]
    pub(super) clock: StoreTimes,
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub(super) timer_corrections: VecDeque<TimerCorrection>,
    #[serde(default)]
    pub(super) late: LateArrivals,
    #[serde(default)]
    pub(super) withdrawn: WithdrawnMessages,
    /// Index of the last sealed entry.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) sealed: u64,
    /// The end of each non-empty queue at the last restore, or `None` if there was no restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) restored_ends: Option<SharedMap<(Name, u32), u64>>,
    /// The topic, queue and offset that each deleted group has left behind.
    #[serde(default, skip_serializing_if = "SharedMap::is_empty")]
    pub(super) deleted_groups: SharedMap<Name, Vec<(Name, u32, u64)>>,
}

/// Counters since the creation of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Number of messages stored.
    pub messages: u64,
    /// Number of retried sends that were recognised as duplicates.
    pub repeated: u64,
    /// Number of dead letters created.
    pub dead: u64,
    /// Number of committed transactions.
    pub committed: u64,
    /// Number of rolled-back transactions.
    pub rolled_back: u64,
    /// Number of messages deleted before a consumer group had consumed them.
    pub lost: u64,
    /// Number of expired messages deleted from queues in which no group has an offset that counts.
    #[serde(default)]
    pub unread: u64,
}

/// Delayed and half messages, which are stored but not yet in a queue.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PendingMessages {
    /// Delayed messages, ordered by delivery time and position.
    pub(super) timed: SharedMap<(u64, Position), PendingMessage>,
    /// Half messages whose transaction is undecided.
    pub(super) halves: SharedMap<Position, HalfMessageState>,
    /// Half messages, ordered by the time of their next transaction check.
    #[serde(with = "shared_map::keys")]
    pub(super) checks: SharedMap<(u64, Position), ()>,
}

/// Index data of a message that is stored but not yet in a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingMessage {
    /// Topic to which the message will be delivered.
    pub topic: Name,
    /// Queue to which the message will be delivered.
    pub queue: u32,
    pub(super) tag: u32,
    /// Checksum of the message's unique ID.
    pub id: u32,
    /// Index of the log entry in which the message was first stored.
    pub(super) oldest: u64,
    /// Size of the message in the log, in bytes, or 0 if it was stored before log version 4.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) bytes: u32,
    /// Whether the producer specified a delivery time instead of a delay. Recorded from log version 4 on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) has_fixed_time: bool,
}

/// A retry or dead letter. It refers to the stored bytes of the source message, under another
/// topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageCopy {
    /// Position of the source message.
    pub of: Position,
    /// Consumer group that owns this retry or dead letter.
    pub group: Name,
    /// Number of retries so far.
    pub times: u32,
    /// Whether this is a dead letter rather than a retry.
    pub is_dead: bool,
    /// See [`SendBack::level`](super::SendBack::level).
    #[serde(default, skip_serializing_if = "is_default")]
    pub level: u16,
}

impl Broker {
    /// Returns a read-only view that can be scanned without the state lock. The cost does not
    /// depend on the number of messages, topics or groups. The view omits the data that only
    /// commands use, such as the deduplication window and the ages of entries.
    pub fn frozen_view(&self) -> Self {
        Self {
            head: BrokerMetadata {
                index: self.head.index,
                copies: self.head.copies,
                clock: self.head.clock.clone(),
                sealed: self.head.sealed,
                ..BrokerMetadata::default()
            },
            topics: self.topics.clone(),
            groups: self.groups.clone(),
            waiting: self.waiting.clone(),
            copies: self.copies.clone(),
            segments: self.segments.clone(),
            unwritten: self.unwritten.clone(),
            keys: self.keys.clone(),
            recent: DeduplicationWindow::default(),
        }
    }

    /// Returns the number of half messages whose transaction is undecided.
    pub fn half_count(&self) -> usize {
        self.waiting.halves.len()
    }

    /// Returns the number of messages that are waiting for their delivery time.
    pub fn delayed_count(&self) -> usize {
        self.waiting.timed.len()
    }

    /// Returns a lower bound for the log entries in which retained messages were first stored. This
    /// scans the index.
    pub(super) fn oldest_origin(&self) -> Option<u64> {
        let queues = self
            .topics
            .values()
            .flat_map(|topic| &topic.queues)
            .filter_map(Queue::oldest_entry_index);
        let timed = self.waiting.timed.values().map(|waiter| waiter.oldest);
        let halves = self.waiting.halves.values().map(|half| half.waiter.oldest);
        queues.chain(timed).chain(halves).min()
    }

    /// Returns whether a group's pop consumers also receive the messages in its retry topic.
    pub fn pops_retries(&self, group: &str) -> bool {
        self.redelivers_in_order()
            || self
                .group(group)
                .is_none_or(|group| !group.config.is_ordered)
    }

    /// Returns the first offset of a delayed, transactional or retried message that entered the
    /// queue at or after `from_ms`.
    pub fn first_late_since(&self, topic: &Name, queue: u32, from_ms: u64) -> Option<u64> {
        self.head.late.first_since(topic, queue, from_ms)
    }

    /// Returns the time at which a transactional message, a retry or a dead letter entered its queue.
    /// It may be too late by one second, or by 1 % of the message's age.
    pub fn late_arrival_ms(&self, topic: &Name, queue: u32, offset: u64) -> Option<u64> {
        self.head.late.time_at(topic, queue, offset)
    }

    /// Returns the topic with this name.
    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(name)
    }

    /// Returns all topics in name order.
    pub fn topics(&self) -> impl Iterator<Item = (&Name, &Arc<Topic>)> {
        self.topics.iter()
    }

    /// Returns the consumer group with this name.
    pub fn group(&self, name: &str) -> Option<&Arc<Group>> {
        self.groups.get(name)
    }

    /// Returns all consumer groups in name order.
    pub fn groups(&self) -> impl Iterator<Item = (&Name, &Arc<Group>)> {
        self.groups.iter()
    }

    /// Returns the advertised addresses of the nodes, by node name.
    pub fn nodes(&self) -> &BTreeMap<String, Addresses> {
        &self.head.nodes
    }

    /// Returns the schedule of transaction checks.
    pub fn check_schedule(&self) -> CheckSchedule {
        self.head.checks
    }

    /// Returns the index of the last applied log entry.
    pub fn last_applied_index(&self) -> u64 {
        self.head.index
    }

    /// Returns the retry or dead letter with this copy number.
    pub fn copy_by_number(&self, number: u64) -> Option<&MessageCopy> {
        self.copies.get(&number)
    }

    /// Returns a consumer group's retries and dead letters of the message at `position`.
    pub fn copies_of<'a>(
        &'a self,
        position: Position,
        group: &'a Name,
    ) -> impl Iterator<Item = &'a MessageCopy> + Clone {
        let copies = self.copies.values();
        copies.filter(move |copied| copied.of == position && copied.group == *group)
    }

    /// Returns all half messages whose transaction is undecided.
    pub fn half_messages(&self) -> impl Iterator<Item = (Position, &HalfMessageState)> {
        self.waiting
            .halves
            .iter()
            .map(|(position, half)| (*position, half))
    }

    /// Returns the half message at `position` if its transaction is undecided.
    pub fn half_message(&self, position: Position) -> Option<&HalfMessageState> {
        self.waiting.halves.get(&position)
    }

    /// Returns the delayed messages in order of delivery time.
    pub fn delayed_messages(&self) -> impl Iterator<Item = (u64, Position, &PendingMessage)> {
        let timed = self.waiting.timed.iter();
        timed.map(|((due_ms, position), waiter)| (*due_ms, *position, waiter))
    }

    /// Returns the key checksum and position of each key of an unsealed message, the oldest first.
    pub fn unsealed_keys(&self) -> impl Iterator<Item = (u32, Position)> {
        let keys = self.keys.unsealed_from(0);
        keys.map(|(_, record)| (record.tag, record.place))
    }

    /// Returns the counters since the creation of the log.
    pub fn totals(&self) -> &Totals {
        &self.head.totals
    }

    /// Returns the number of messages in the deduplication window, and the number evicted from it
    /// early.
    pub fn deduplication_counts(&self) -> (usize, u64) {
        (self.recent.len(), self.recent.evicted_early)
    }

    /// Returns the leader epoch of the last entry and the wall time at the log time `time`, or
    /// `None` before log version 2.
    pub fn wall_clock(&self, time: LogTime) -> Option<(u64, u64)> {
        let clock = &self.head.clock;
        (clock.version >= 2).then(|| (clock.epoch, clock.offset.wall_ms(time)))
    }

    /// Converts the log time of entry `index` to its store time in milliseconds since the Unix
    /// epoch.
    pub fn stored_ms(&self, index: u64, log_ms: u64) -> u64 {
        self.head.clock.store_time_ms(index, log_ms)
    }

    /// Returns the names of the nodes that are low on disk space.
    pub fn low_disk_nodes(&self) -> &BTreeSet<String> {
        &self.head.short_of_room
    }
}

impl Service for Broker {
    type Command = Command;
    type Response = CommandResult;
    type Effect = Infallible;
    type Event = Event;

    const WALL_TIME_VERSION: Option<u32> = Some(4);
    const TIMER_INTERVAL: Duration = Duration::from_millis(10);

    fn version() -> u32 {
        VERSION
    }

    fn bytes(command: &Command) -> usize {
        command.payload_bytes()
    }

    fn response_count(command: &Command) -> usize {
        match command {
            Command::Store(messages) => messages.count(),
            _ => 1,
        }
    }

    fn encode(commands: &[Command]) -> Bytes {
        entry::encode_commands(commands).into()
    }

    fn decode(entry: &[u8]) -> Vec<Command> {
        entry::decode_commands(entry)
    }

    fn encode_responses(results: &[CommandResult]) -> Bytes {
        result::encode_results(results).into()
    }

    fn decode_responses(content: &[u8]) -> Vec<CommandResult> {
        result::decode_results(content)
    }

    fn apply(
        &mut self,
        context: Context,
        command: Command,
        output: &mut Output<Self>,
    ) -> CommandResult {
        // Only the current leader's report of the wall time counts.
        let reported_ms = match command {
            Command::Clock { epoch, wall_ms } if epoch == context.epoch => Some(wall_ms),
            _ => None,
        };

        let now_ms = self.update_clock(context, reported_ms);
        let now = self.dual_clock_time(now_ms);
        self.record_time_mark(context.index, now_ms);
        self.head.index = context.index;

        self.execute_command(
            command.limited_to_version(context.version),
            now_ms,
            now,
            output,
        )
    }

    fn due(&self) -> Option<LogTime> {
        if !self.head.timer_corrections.is_empty() {
            return Some(LogTime(0));
        }
        let clock = &self.head.clock;
        let timed = self
            .waiting
            .timed
            .first_key()
            .map(|(due_ms, _)| clock.offset.log_time(*due_ms));
        let timeout_offset = clock.timeout_offset.unwrap_or(clock.offset);
        let check = self
            .waiting
            .checks
            .first_key()
            .map(|(check_ms, _)| timeout_offset.log_time(*check_ms));
        timed.into_iter().chain(check).min()
    }

    fn clock_command(epoch: u64, wall_ms: u64) -> Option<Command> {
        Some(Command::Clock { epoch, wall_ms })
    }

    fn oldest_needed(&self) -> Option<u64> {
        if self.seals_segments() {
            let unwritten = self.first_unwritten();
            Some(unwritten.map_or(self.head.sealed + 1, |segment| segment.first))
        } else {
            self.oldest_origin()
        }
    }

    fn required_files(&self, first_entry: u64) -> Vec<String> {
        self.segments()
            .filter(|segment| self.needs_file(segment, first_entry))
            .map(super::Segment::file_name)
            .collect()
    }

    fn required_objects(&self) -> Vec<diwan_storage_log::RequiredObject> {
        self.segments()
            .filter_map(super::Segment::required_object)
            .collect()
    }

    fn tick() -> Command {
        Command::Tick
    }

    /// Returns `None`: a new leader has no effects to replay, because transaction checks repeat on
    /// their own schedule.
    fn outstanding(&self, _: u64, _: usize) -> Option<Vec<Infallible>> {
        None
    }

    fn snapshot(state: &State<Self>) -> SnapshotWriter {
        let frozen = state.lock().clone();
        Box::new(move |out| snapshot::write(&frozen, out))
    }

    fn restore(_: &State<Self>, snapshot: &mut dyn Read, _: &mut Vec<Event>) -> io::Result<Self> {
        snapshot::read(snapshot)
    }
}
