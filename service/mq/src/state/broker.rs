//! All topics and groups of a log, and what its commands do to them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_log::{LogTime, SnapshotWriter};
use diwan_service_host::{Context, Output, Service, State};
use serde::{Deserialize, Serialize};

use super::arrivals::LateArrivals;
use super::clock::TimerCorrection;
use super::command::{Addresses, Command, CommandResult, Event, Rejection, is_default};
use super::compaction::{Compaction, Locations};
use super::configure::too_many_groups;
use super::group::{Group, GroupConfig};
use super::position::{Name, Position, key_checksum};
use super::queue::Queue;
use super::recent::{Recent, Withdrawn};
use super::retention::{Batch, Retention};
use super::shared_map::{self, SharedMap};
use super::store_times::StoreTimes;
use super::topic::Topic;
use super::{entry, result, snapshot};

/// The newest version of the log. From 3 on:
/// - messages that no group reads do not go before their time, which counts from when they came into their queue;
/// - a group with order gets messages again in their order, has dead letters, and gets those that are sent again;
/// - a message that was rolled back or recalled may be sent anew, and says itself when its producer is asked first.
///
/// From version 4 on:
/// - retained messages are copied forward, and the log is truncated only up to the released start;
/// - the index records the size of each message, and expiry runs in bounded batches;
/// - a group that has offsets in a topic starts at the first message of each added queue;
/// - entries carry a wall time, and future times are corrected when the clock is set back;
/// - locks, invisibility and transaction checks advance with the log's time;
/// - a restore is marked in the log, and a commit beyond the end of a queue is not accepted.
pub const VERSION: u32 = 4;
/// More messages that wait for their time or their transaction are refused.
pub(super) const WAITING_MAX: usize = 10_000_000;
/// How far from its time a message is looked for that is recalled.
const RECALL_MS: u64 = 60_000;

/// When producers are asked what became of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checks {
    /// So long after its half message came.
    pub first_ms: u64,
    /// Then again and again.
    pub every_ms: u64,
    /// So often.
    pub count_max: u32,
}

impl Default for Checks {
    fn default() -> Self {
        Self {
            first_ms: 6_000,
            every_ms: 30_000,
            count_max: 15,
        }
    }
}

/// All topics and groups of a log.
#[derive(Clone, Debug, Default)]
pub struct Broker {
    pub(super) head: Head,
    pub(super) topics: SharedMap<Name, Arc<Topic>>,
    pub(super) groups: SharedMap<Name, Arc<Group>>,
    pub(super) waiting: Waiting,
    pub(super) copies: SharedMap<u64, Copied>,
    pub(super) locations: Locations,
    /// Messages by the checksum of each of their keys, which stands for the tag.
    pub(super) keys: Queue,
    pub(super) recent: Recent,
}

/// What there is one of.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) nodes: BTreeMap<String, Addresses>,
    /// The newest entry.
    pub(super) index: u64,
    pub(super) receipts: u64,
    pub(super) copies: u64,
    pub(super) halves: u64,
    pub(super) checks: Checks,
    /// Which entry the log had come to at which time, oldest first.
    pub(super) marks: VecDeque<(u64, u64)>,
    pub(super) totals: Totals,
    /// Nodes whose disks have hardly any room.
    #[serde(default)]
    short_of_room: BTreeSet<String>,
    #[serde(default)]
    pub(super) clock: StoreTimes,
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub(super) timer_corrections: VecDeque<TimerCorrection>,
    #[serde(default)]
    pub(super) late: LateArrivals,
    #[serde(default)]
    pub(super) withdrawn: Withdrawn,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) compaction: Compaction,
    /// The end of each non-empty queue at the last restore, or `None` if there was no restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) restored_ends: Option<SharedMap<(Name, u32), u64>>,
}

/// What has happened since the log began.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Messages that came.
    pub messages: u64,
    /// Repetitions of messages that were there already.
    pub repeated: u64,
    /// Dead letters.
    pub dead: u64,
    /// Transactions committed, and rolled back.
    pub committed: u64,
    /// See `committed`.
    pub rolled_back: u64,
    /// Messages that went although a group had not consumed them.
    pub lost: u64,
    /// Messages that went, when their time was over, from queues in which no group has an offset.
    #[serde(default)]
    pub unread: u64,
}

/// Messages that no queue has yet.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Waiting {
    /// Until their time has come, by that and their place.
    pub(super) timed: SharedMap<(u64, Position), Waiter>,
    /// Until their transaction is decided.
    pub(super) halves: SharedMap<Position, Half>,
    /// When their producers are to be asked.
    #[serde(with = "shared_map::keys")]
    pub(super) checks: SharedMap<(u64, Position), ()>,
}

/// What is known of a message that no queue has yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiter {
    /// Where it will come.
    pub topic: Name,
    /// The queue there.
    pub queue: u32,
    pub(super) tag: u32,
    /// The checksum of its producer's id for it.
    pub id: u32,
    /// The entry in which it was first stored.
    pub(super) oldest: u64,
    /// Its size in the log, or 0 if it was stored before log version 4.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) bytes: u32,
    /// Whether the producer specified a delivery time instead of a delay. Recorded from log version 4 on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) has_fixed_time: bool,
}

/// A message whose transaction is not decided.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Half {
    /// What will be delivered.
    pub waiter: Waiter,
    /// When it came.
    pub since_ms: u64,
    /// How often its producer was asked.
    pub checks: u32,
    /// The time of the next check, on the timeout clock.
    pub(super) check_ms: u64,
    pub(super) due_ms: u64,
}

/// A message that a group has again, or has given up: the same bytes under another topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copied {
    /// The first one.
    pub of: Position,
    /// Whose it is.
    pub group: Name,
    /// How often the group had it before.
    pub times: u32,
    /// It has been given up.
    pub is_dead: bool,
}

impl Broker {
    /// Whether the log has come to version 3, see [`VERSION`].
    pub(super) fn has_version_3(&self) -> bool {
        self.head.clock.version >= 3
    }

    /// Returns true once the log has reached version 4. See [`VERSION`].
    pub fn has_version_4(&self) -> bool {
        self.head.clock.version >= 4
    }

    /// Returns a read-only view that can be scanned without the state lock. The cost does not
    /// depend on the number of messages, topics or groups. The view omits the data that only
    /// commands use, such as the deduplication window and the ages of entries.
    pub fn frozen(&self) -> Self {
        Self {
            head: Head {
                index: self.head.index,
                copies: self.head.copies,
                clock: self.head.clock.clone(),
                compaction: self.head.compaction,
                ..Head::default()
            },
            topics: self.topics.clone(),
            groups: self.groups.clone(),
            waiting: self.waiting.clone(),
            copies: self.copies.clone(),
            locations: self.locations.clone(),
            keys: self.keys.clone(),
            recent: Recent::default(),
        }
    }

    /// The number of messages whose transaction is undecided.
    pub fn half_count(&self) -> usize {
        self.waiting.halves.len()
    }

    /// The number of messages that wait for their delivery time.
    pub fn timed_count(&self) -> usize {
        self.waiting.timed.len()
    }

    /// The oldest entry in which a retained message may have been stored first. This is a scan.
    pub(super) fn oldest_origin(&self) -> Option<u64> {
        let queues = self.topics.values().flat_map(|topic| &topic.queues);
        let queues = queues.filter_map(Queue::oldest);
        let timed = self.waiting.timed.values().map(|waiter| waiter.oldest);
        let halves = self.waiting.halves.values().map(|half| half.waiter.oldest);
        queues.chain(timed).chain(halves).min()
    }

    /// Whether a group's members are given what stands in its topic of retries.
    pub fn pops_retries(&self, group: &str) -> bool {
        self.has_version_3()
            || self
                .group(group)
                .is_none_or(|group| !group.config.is_ordered)
    }

    /// The first offset of a message that had waited, and came into a queue at a time or after it.
    pub fn first_late_since(&self, topic: &Name, queue: u32, from_ms: u64) -> Option<u64> {
        self.head.late.first_since(topic, queue, from_ms)
    }

    /// A topic.
    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(name)
    }

    /// All topics.
    pub fn topics(&self) -> impl Iterator<Item = (&Name, &Arc<Topic>)> {
        self.topics.iter()
    }

    /// A group.
    pub fn group(&self, name: &str) -> Option<&Arc<Group>> {
        self.groups.get(name)
    }

    /// All groups.
    pub fn groups(&self) -> impl Iterator<Item = (&Name, &Arc<Group>)> {
        self.groups.iter()
    }

    /// The nodes, and where their clients find them.
    pub fn nodes(&self) -> &BTreeMap<String, Addresses> {
        &self.head.nodes
    }

    /// When producers are asked what became of a transaction.
    pub fn checks(&self) -> Checks {
        self.head.checks
    }

    /// The newest entry that it has seen.
    pub fn newest(&self) -> u64 {
        self.head.index
    }

    /// A copy, by its number.
    pub fn copied(&self, number: u64) -> Option<&Copied> {
        self.copies.get(&number)
    }

    /// What a group has had again, or given up, of a message.
    pub fn copies_of<'a>(
        &'a self,
        place: Position,
        group: &'a Name,
    ) -> impl Iterator<Item = &'a Copied> + Clone {
        let copies = self.copies.values();
        copies.filter(move |copied| copied.of == place && copied.group == *group)
    }

    /// Messages whose transaction is not decided.
    pub fn halves(&self) -> impl Iterator<Item = (Position, &Half)> {
        self.waiting
            .halves
            .iter()
            .map(|(place, half)| (*place, half))
    }

    /// A message whose transaction is not decided.
    pub fn half(&self, place: Position) -> Option<&Half> {
        self.waiting.halves.get(&place)
    }

    /// Messages whose time has not come, the next one first.
    pub fn timed(&self) -> impl Iterator<Item = (u64, Position, &Waiter)> {
        let timed = self.waiting.timed.iter();
        timed.map(|((due_ms, place), waiter)| (*due_ms, *place, waiter))
    }

    /// Places of messages that may have a key, the newest first.
    pub fn by_key(&self, topic: &str, key: &str) -> Vec<Position> {
        let sum = key_checksum(topic, key);
        let keyed = self.keys.iter(0).filter(|(_, record)| record.tag == sum);
        let mut places: Vec<Position> = keyed.map(|(_, record)| record.place).collect();
        places.reverse();
        places
    }

    /// What has happened since the log began.
    pub fn totals(&self) -> &Totals {
        &self.head.totals
    }

    /// Producers' ids that are remembered, and how many were forgotten before their time.
    pub fn remembered(&self) -> (usize, u64) {
        (self.recent.len(), self.recent.forgotten_early)
    }

    /// Returns the leadership of the last entry and the wall time at the log time `time`, or `None`
    /// before log version 2.
    pub fn wall_clock(&self, time: LogTime) -> Option<(u64, u64)> {
        let clock = &self.head.clock;
        (clock.version >= 2).then(|| (clock.epoch, clock.offset.wall_ms(time)))
    }

    /// When an entry came, by the log's time in it, in milliseconds since 1970.
    pub fn stored_ms(&self, index: u64, log_ms: u64) -> u64 {
        self.head.clock.of_entry(index, log_ms)
    }

    /// Nodes whose disks have hardly any room.
    pub fn short_of_room(&self) -> &BTreeSet<String> {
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
        command.bytes()
    }

    fn encode(commands: &[Command]) -> Bytes {
        entry::encode(commands).into()
    }

    fn decode(entry: &[u8]) -> Vec<Command> {
        entry::decode(entry)
    }

    fn encode_answers(answers: &[CommandResult]) -> Bytes {
        result::encode(answers).into()
    }

    fn decode_answers(content: &[u8]) -> Vec<CommandResult> {
        result::decode(content)
    }

    fn apply(
        &mut self,
        context: Context,
        command: Command,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let reported_ms = match command {
            Command::Clock { epoch, wall_ms } if epoch == context.epoch => Some(wall_ms),
            _ => None,
        };
        let now_ms = self.update_clock(context, reported_ms);
        let now = self.moment(now_ms);
        self.mark(context.index, now_ms);
        self.head.index = context.index;
        // Older releases apply a command that they cannot decode as a tick.
        let command = if command.needs_version_4() && !self.has_version_4() {
            Command::Tick
        } else {
            command
        };
        match command {
            Command::Put(put) => {
                let put = Arc::unwrap_or_clone(put);
                match self.put(context.index, now_ms, put, output) {
                    Ok(stored) => CommandResult::Stored(stored),
                    Err(refusal) => CommandResult::Refused(refusal),
                }
            }
            Command::Topic(config) => self.set_topic(config, true),
            Command::NewTopic(config) => self.set_topic(config, false),
            Command::DeleteTopic(name) => self.drop_topic(&name),
            Command::Group(config) => self.set_group(config, true),
            Command::NewGroup(name) => self.set_group(GroupConfig::new(&name), false),
            Command::DeleteGroup(name) => match self.groups.remove(&name) {
                Some(_) => CommandResult::Done,
                None => CommandResult::Refused(Rejection::NoGroup(name)),
            },
            Command::Consumed { group, offsets } => self.consumed(&group, offsets),
            Command::Reset { group, offsets } => {
                let offsets = self.known(offsets);
                let Some(progress) = self.group_mut(&group) else {
                    return too_many_groups();
                };
                for (topic, queue, offset) in offsets {
                    progress.of(&topic, queue).reset(offset);
                }
                output.event(Event::Reset(group));
                CommandResult::Done
            }
            Command::ResetKnown {
                group,
                topic,
                queue,
            } => {
                if self.has_queue(&topic, queue)
                    && let Some(group) = self.group_mut(&group)
                {
                    group.of(&topic, queue).reset = None;
                }
                CommandResult::Done
            }
            Command::Lock {
                group,
                client,
                mut queues,
                ms,
            } => {
                queues.retain(|(topic, queue)| self.has_queue(topic, *queue));
                let Some(group) = self.group_mut(&group) else {
                    return too_many_groups();
                };
                queues.retain(|(topic, queue)| {
                    group.of(topic, *queue).lock(&client, now.timeout_ms, ms)
                });
                CommandResult::Locked(queues)
            }
            Command::Back(back) => self.back(back, now_ms, output),
            Command::End { place, commit } => self.end(place, commit, now_ms, output),
            Command::Pop(pop) => self.pop(&pop, now_ms, output),
            Command::Ack(receipts) => self.ack(&receipts, output),
            Command::Claim {
                group,
                topic,
                queue,
                ms,
            } => self.claim((&group, &topic, queue), ms, now_ms, output),
            Command::Unclaim(group) => {
                if let Some(group) = self.groups.get_mut(&group) {
                    Arc::make_mut(group).unclaim();
                }
                CommandResult::Done
            }
            Command::Room { node, is_short } => {
                if is_short {
                    self.head.short_of_room.insert(node)
                } else {
                    self.head.short_of_room.remove(&node)
                };
                CommandResult::Done
            }
            Command::Hide { receipt, ms } => {
                self.head.receipts += 1;
                let next = self.head.receipts;
                let until = now.after(ms);
                let Some(group) = self.groups.get_mut(&receipt.group) else {
                    return CommandResult::Refused(Rejection::NoGroup(receipt.group));
                };
                match Arc::make_mut(group).hide(&receipt, until, next) {
                    Ok(()) => {
                        output.event(Event::Arrived(receipt.topic, receipt.queue));
                        CommandResult::Receipt(receipt.until_ms.map_or(next, |_| until.wall_ms))
                    }
                    Err(refusal) => CommandResult::Refused(refusal),
                }
            }
            Command::Bury(receipt) => self.give_up(receipt, now_ms, output),
            Command::Renew { group, client, ms } => {
                if let Some(group) = self.groups.get_mut(&group) {
                    Arc::make_mut(group).renew(client, now.timeout_ms, ms);
                }
                CommandResult::Done
            }
            Command::Recall { topic, due_ms, id } => {
                let timed = &mut self.waiting.timed;
                // Who was told the time may have counted from another moment than the log.
                let from = due_ms.saturating_sub(RECALL_MS);
                let to = due_ms.saturating_add(RECALL_MS);
                let found = timed
                    .iter_from((from, Position(0)))
                    .take_while(|((due_ms, _), _)| *due_ms < to)
                    .find(|(_, waiter)| waiter.topic == topic && waiter.id == id)
                    .map(|(key, _)| *key);
                match found {
                    Some(key) => {
                        timed.remove(&key);
                        self.withdraw(key.1, now_ms);
                        CommandResult::Done
                    }
                    None => CommandResult::Refused(Rejection::NotWaiting),
                }
            }
            Command::Node { name, at } => {
                self.head.nodes.insert(name, at);
                CommandResult::Done
            }
            Command::Drop {
                topic,
                queue,
                before,
            } => {
                self.trim(&topic, queue, before);
                CommandResult::Done
            }
            Command::Expire {
                keep_ms,
                even_unconsumed,
                keeps_unread,
            } => {
                let rule = Retention {
                    keep_ms,
                    even_unconsumed,
                    keeps_unread,
                };
                self.expire(now_ms, rule, None)
            }
            Command::ExpireBatch {
                rule,
                horizon_ms,
                from,
            } => self.expire(now_ms, rule, Some(Batch { horizon_ms, from })),
            Command::Compact { before } => self.request_compaction(before),
            Command::Move(moved) => self.relocate(&moved),
            Command::Release { before, last_copy } => self.release(before, last_copy),
            Command::Restored => self.restored(output),
            Command::Checks(checks) => {
                self.head.checks = checks;
                CommandResult::Done
            }
            // Who hears what the time is finds out what is due.
            Command::Tick | Command::Clock { .. } => {
                self.correct_timers();
                self.tick(now, output);
                CommandResult::Done
            }
        }
    }

    fn due(&self) -> Option<LogTime> {
        if !self.head.timer_corrections.is_empty() {
            return Some(LogTime(0));
        }
        let clock = &self.head.clock;
        let timed = self.waiting.timed.first_key();
        let timed = timed.map(|(due_ms, _)| clock.offset.log_time(*due_ms));
        let timeout_offset = clock.timeout_offset.unwrap_or(clock.offset);
        let check = self.waiting.checks.first_key();
        let check = check.map(|(check_ms, _)| timeout_offset.log_time(*check_ms));
        timed.into_iter().chain(check).min()
    }

    fn clock_command(epoch: u64, wall_ms: u64) -> Option<Command> {
        Some(Command::Clock { epoch, wall_ms })
    }

    fn oldest_needed(&self) -> Option<u64> {
        if self.has_version_4() {
            Some(self.head.compaction.released)
        } else {
            self.oldest_origin()
        }
    }

    fn tick() -> Command {
        Command::Tick
    }

    /// Producers are asked again in time, whoever leads.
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
