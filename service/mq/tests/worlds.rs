//! Simulation of three nodes whose leaders crash.
//!
//! Acknowledged messages must be stored exactly once, uncommitted ones must not be delivered, and
//! each message must stay deliverable until it is acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use diwan_log::LogTime;
use diwan_mq::state::{
    Broker, Checks, Command, CommandResult, DeliveryTime, GroupConfig, Load, Object, Pop, Position,
    Postpone, Put, Receipt, Record, Records, Release, TopicConfig, Unique, VERSION,
};
use diwan_sim::Random;
use diwan_sim::service::{Script, live};

use crate::log::message;

const QUEUES: u32 = 3;
const GROUPS: [&str; 2] = ["any order", "in order"];
/// Name of the group whose consumers commit their own offsets.
const READERS: &str = "by offsets";
/// A run has about 120 steps. No node sends checks, so the undecided half messages would keep it
/// running. They are given up at a step by which all earlier decisions have been applied.
const LAST_DECISION_STEP: u32 = 70;
const LAST_CHECK_STEP: u32 = 85;

/// Simulated producers and consumers.
#[derive(Clone, Default)]
struct World {
    messages: u32,
    /// Numbers of the messages that must end up in a queue.
    promised: BTreeSet<u32>,
    halves: Vec<(u32, Position)>,
    /// Outcome of each decided transaction, by message number. True means committed.
    decided: BTreeMap<u32, bool>,
    given: Vec<Receipt>,
    /// Number of pops so far. It is also the ID of the last one.
    pops: u64,
    /// Group, queue and offset of each message that was, or may have been, acknowledged.
    done: BTreeSet<(usize, u32, u64)>,
    /// Latest observed time of the log, in milliseconds.
    now_ms: u64,
    offset_ms: i64,
    epoch: u64,
    /// Earliest time at which each message may become visible, by message number.
    not_before_ms: BTreeMap<u32, u64>,
    /// Offset up to which each queue has been checked.
    seen: BTreeMap<u32, u64>,
    /// Last observed offset of each group in each queue.
    offsets: BTreeMap<(usize, u32), u64>,
    /// Queue and offset of each commit that the pull consumers sent.
    said: BTreeSet<(u32, u64)>,
    /// A seeded bug: unique IDs are ignored, so retries are not deduplicated.
    forgets: bool,
    /// A seeded bug: delayed messages become visible slightly earlier than expected.
    hurries: bool,
    /// A seeded bug: the leader forgets segments that have retained messages.
    drops_segments: bool,
    step: u32,
    /// The newest entry that has been observed.
    newest: u64,
    /// The records of each queue. They replace the files of the segments.
    records: BTreeMap<u32, Vec<Record>>,
    /// The storage commands that the last scan produced. Other commands overtake them.
    storage: Vec<Command>,
}

impl World {
    fn next_pop_id(&mut self) -> u64 {
        self.pops += 1;
        self.pops
    }

    /// Returns the records that have entered a queue since the last observation.
    fn new_records(&self, state: &Broker, queue: u32) -> Vec<Record> {
        let (known, mut new) = (self.records.get(&queue).map_or(0, Vec::len), Vec::new());
        while let Records::InMemory(more) =
            state.records("t", queue, (known + new.len()) as u64, 100)
            && !more.is_empty()
        {
            new.extend(more.into_iter().map(|(_, record)| record));
        }
        new
    }

    /// Checks that every retained message has bytes, and plans the next storage commands.
    fn observe_storage(&mut self, state: &Broker) -> Result<(), String> {
        self.newest = state.newest();
        if !self.storage.is_empty() {
            return Ok(());
        }
        self.has_all_bytes(state)?;
        let retained = state.retained_bytes();
        let numbers = state.segments().map(|segment| segment.last);
        let unneeded = numbers.filter(|it| self.drops_segments || !retained.contains_key(it));
        self.storage.push(Command::Forget(unneeded.collect()));
        if let Some(segment) = state.segments().find(|it| it.object.is_none()) {
            let object = Object {
                bytes: 1,
                checksum: 1,
            };
            let segment = segment.last;
            self.storage.push(Command::Tiered { segment, object });
        }
        for (name, group) in state.groups() {
            for (_, number, progress) in group.all().filter(|(topic, ..)| ***topic == *"t") {
                let queue = state.topic("t").unwrap().queue(number).unwrap();
                let postponed = progress.postponed_to_load(queue, state.timeout_ms(self.now_ms));
                if let Some(from) = postponed.or(progress.to_load(queue, 1)) {
                    // Every third read of an index fails.
                    if (self.newest + from).is_multiple_of(3) {
                        self.storage.push(Command::Postpone(Postpone {
                            group: name.clone(),
                            topic: "t".into(),
                            queue: number,
                            offset: from,
                        }));
                        continue;
                    }
                    let run = queue.run_at(from).unwrap();
                    self.storage.push(Command::Load(Load {
                        group: name.clone(),
                        topic: "t".into(),
                        queue: number,
                        segment: run.segment,
                        from,
                        records: self.records[&number][from as usize..run.end as usize].to_vec(),
                    }));
                }
            }
        }
        Ok(())
    }

    fn has_all_bytes(&self, state: &Broker) -> Result<(), String> {
        let queues = state.topics().flat_map(|(_, topic)| topic.queues());
        let unsealed = queues.flat_map(|(_, queue)| queue.unsealed_from(0).map(|(_, it)| it.place));
        let queued = self.records.values().flatten().map(|record| record.place);
        let timed = state.timed().map(|(_, place, _)| place);
        let halves = state.halves().map(|(place, _)| place);
        let mut places = unsealed.chain(queued).chain(timed).chain(halves);
        match places.find(|place| state.locate(*place).is_none()) {
            Some(place) => Err(format!("the bytes of {place:?} have been deleted")),
            None => Ok(()),
        }
    }
}

fn number_of(put: &Put) -> u32 {
    put.id
}

impl Script for World {
    type Service = Broker;

    fn version(&self) -> u32 {
        VERSION
    }

    fn service(&self) -> Broker {
        Broker::default()
    }

    fn command(&mut self, random: &mut Random) -> Command {
        self.step += 1;
        match self.step {
            1 => return Command::Topic(TopicConfig::new("t", QUEUES)),
            2 | 3 => {
                let nth = self.step as usize - 2;
                return Command::Group(GroupConfig {
                    is_ordered: nth == 1,
                    // The order check relies on acknowledgements, so the ordered group must have no
                    // dead letters.
                    retries_max: if nth == 1 { u32::MAX } else { 2 },
                    ..GroupConfig::new(GROUPS[nth])
                });
            }
            LAST_CHECK_STEP => {
                return Command::Checks(Checks {
                    count_max: 0,
                    ..Checks::default()
                });
            }
            _ => {}
        }
        if random.chance(1, 3)
            && let Some(command) = self.storage.pop()
        {
            return command;
        }
        match random.below(15) {
            14 => Command::Seal {
                through: self.newest.saturating_sub(random.below(8)),
            },
            0..=5 => {
                self.messages += 1;
                let number = self.messages;
                let unique = Unique {
                    id: u128::from(number).to_be_bytes(),
                    body_crc: 0,
                };
                let after_ms = match random.below(4) {
                    0 => random.below(20_000),
                    _ => 0,
                };
                let hurry_ms = if self.hurries { 1_000 } else { 0 };
                self.not_before_ms
                    .insert(number, self.now_ms + after_ms + hurry_ms);
                Command::Put(Arc::new(Put {
                    queue: random.below(QUEUES.into()) as u32,
                    id: number,
                    unique: (!self.forgets).then_some(unique),
                    due: match after_ms {
                        0 => DeliveryTime::Now,
                        after_ms => DeliveryTime::After(after_ms),
                    },
                    is_half: random.chance(1, 4) && self.step < LAST_DECISION_STEP,
                    ..message(&number.to_string())
                }))
            }
            6 | 7 if !self.halves.is_empty() && self.step < LAST_DECISION_STEP => {
                let nth = random.below(self.halves.len() as u64) as usize;
                let (number, place) = self.halves.swap_remove(nth);
                let commit = random.chance(1, 2);
                self.decided.insert(number, commit);
                Command::End { place, commit }
            }
            8 | 9 if !self.given.is_empty() => {
                let nth = random.below(self.given.len() as u64) as usize;
                let receipt = self.given.swap_remove(nth);
                let group = GROUPS.iter().position(|group| **group == *receipt.group);
                self.done
                    .insert((group.unwrap(), receipt.queue, receipt.offset));
                Command::Ack(vec![receipt])
            }
            // Simulate a period without a leader.
            11 => Command::Clock {
                epoch: self.epoch,
                wall_ms: self.now_ms + random.below(2_000),
            },
            10 => {
                let queue = random.below(QUEUES.into()) as u32;
                let offset = random.below(1 + self.seen.get(&queue).copied().unwrap_or(0));
                self.said.insert((queue, offset));
                Command::Consumed {
                    group: READERS.into(),
                    offsets: vec![("t".into(), queue, offset)],
                }
            }
            // The pop may be unknown, or belong to the other group.
            12 if random.chance(1, 2) => Command::Release(Release {
                group: (*random.pick(&GROUPS)).into(),
                topic: "t".into(),
                pop: self.pops.saturating_sub(random.below(3)).max(1),
                sent: Vec::new(),
            }),
            _ => Command::Pop(Pop {
                group: (*random.pick(&GROUPS)).into(),
                topic: "t".into(),
                queue: None,
                client: 1,
                count: 1 + random.below(4) as u32,
                tags: Vec::new(),
                hide_ms: 1_000 + random.below(10_000),
                renews: false,
                // After a clock jump of an hour, a new group would start at the end of a queue.
                from_first: true,
                attempt: 0,
                is_ordered: false,
                id: self.next_pop_id(),
            }),
        }
    }

    fn answered(&mut self, command: &Command, answer: CommandResult) {
        match (command, answer) {
            (Command::Put(put), CommandResult::Stored(stored)) if put.is_half => {
                self.halves.push((number_of(put), stored.place));
            }
            (Command::Put(put), CommandResult::Stored(_)) => {
                self.promised.insert(number_of(put));
            }
            (Command::Pop(pop), CommandResult::Popped(found)) => {
                let group = GROUPS
                    .iter()
                    .position(|group| **group == *pop.group)
                    .unwrap();
                for one in found {
                    if group == 1 && one.attempt == 1 {
                        let mut before = (0..one.offset)
                            .filter(|offset| !self.done.contains(&(group, one.queue, *offset)));
                        // A consumer processes the messages of one response in order, so a small
                        // gap is allowed.
                        let first = before.next();
                        assert!(
                            first.is_none_or(|first| first + 4 > one.offset),
                            "{one:?} before {first:?}"
                        );
                    }
                    self.given.push(Receipt {
                        group: pop.group.clone(),
                        topic: "t".into(),
                        queue: one.queue,
                        offset: one.offset,
                        number: one.receipt,
                        until_ms: None,
                    });
                }
            }
            _ => {}
        }
    }

    fn perform(&mut self, effect: std::convert::Infallible) -> Command {
        match effect {}
    }

    fn observe(&mut self, now: LogTime, state: &Broker) -> Result<(), String> {
        let Some(known) = state.wall_clock(now) else {
            // The node has restarted and has not applied any entry yet.
            return Ok(());
        };
        (self.epoch, self.now_ms) = known;
        // Delays shift when the clock is set back, within the precision of store times.
        let offset_ms = self.now_ms as i64 - (now.0 / 1_000) as i64;
        let step_ms = std::mem::replace(&mut self.offset_ms, offset_ms) - offset_ms;
        if step_ms > 1_000 {
            for ms in self.not_before_ms.values_mut() {
                *ms = ms.saturating_sub(step_ms as u64 + 1_000);
            }
        }
        let Some(topic) = state.topic("t") else {
            return Ok(());
        };
        for (number, queue) in topic.queues() {
            let new = self.new_records(state, number);
            let seen = self.seen.entry(number).or_default();
            for record in new {
                self.records.entry(number).or_default().push(record);
                let not_before_ms = self.not_before_ms[&record.id];
                if self.now_ms < not_before_ms {
                    let early_ms = not_before_ms - self.now_ms;
                    return Err(format!("message {} is {early_ms} ms too early", record.id));
                }
            }
            if queue.next() < *seen {
                return Err(format!("queue {number} had {seen} messages"));
            }
            *seen = queue.next();
            for (nth, name) in GROUPS.iter().enumerate() {
                let progress = state
                    .group(name)
                    .and_then(|group| group.progress("t", number));
                let offset = progress.and_then(|progress| progress.offset).unwrap_or(0);
                let before = self.offsets.insert((nth, number), offset).unwrap_or(0);
                if offset < before {
                    return Err(format!(
                        "{name} was at {before} in queue {number}, and is at {offset}"
                    ));
                }
            }
            let readers = state.group(READERS);
            let progress = readers.and_then(|group| group.progress("t", number));
            let offset = progress.and_then(|progress| progress.offset);
            if let Some(offset) = offset
                && !self.said.contains(&(number, offset))
            {
                return Err(format!(
                    "the pull consumers of queue {number} are at offset {offset}, which was never committed"
                ));
            }
        }
        self.observe_storage(state)
    }

    fn check(&self, state: &Broker) -> Result<(), String> {
        self.has_all_bytes(state)?;
        let topic = state.topic("t").ok_or("there is no topic")?;
        let mut there = BTreeMap::<u32, u32>::new();
        for (number, queue) in topic.queues() {
            let mut records = self.records.get(&number).cloned().unwrap_or_default();
            records.extend(self.new_records(state, number));
            if records.len() as u64 != queue.next() {
                return Err(format!(
                    "queue {number} has records that were never readable"
                ));
            }
            for record in records {
                *there.entry(record.id).or_default() += 1;
            }
        }
        if let Some((number, count)) = there.iter().find(|(_, count)| **count > 1) {
            return Err(format!("message {number} is there {count} times"));
        }
        if let Some(lost) = self
            .promised
            .iter()
            .find(|number| !there.contains_key(number))
        {
            return Err(format!("message {lost} was acknowledged and is lost"));
        }
        for (number, commit) in &self.decided {
            match (commit, there.contains_key(number)) {
                (false, true) => {
                    return Err(format!("message {number} was rolled back and is seen"));
                }
                (true, false) => return Err(format!("message {number} was committed and is lost")),
                _ => {}
            }
        }
        for (nth, name) in GROUPS.iter().enumerate() {
            for (_, queue, progress) in state.group(name).into_iter().flat_map(|group| group.all())
            {
                let offset = progress.offset.unwrap_or(0);
                let is_done = |offset: u64| self.done.contains(&(nth, queue, offset));
                let open: Vec<_> = (0..offset).filter(|offset| !is_done(*offset)).collect();
                let dead = state.topic(&format!("%DLQ%{name}"));
                let dead = dead
                    .and_then(|topic| topic.queue(0))
                    .map_or(0, |queue| queue.next());
                if open.len() as u64 > dead {
                    return Err(format!(
                        "{name} has passed over the offsets {open:?} of queue {queue}, {dead} are dead letters"
                    ));
                }
            }
        }
        Ok(())
    }
}

#[test]
fn an_acknowledged_message_is_there_once_while_leaders_die() {
    let mut repeated = 0;
    for seed in diwan_sim::seeds(0..diwan_sim::sample_size(100)) {
        let report = live(seed, World::default());
        assert!(report.violation.is_none(), "{report}");
        repeated += report.counts.get("leaders crashed");
    }
    assert!(repeated > diwan_sim::sample_size(100), "{repeated}");
    for flaw in [
        World {
            drops_segments: true,
            ..World::default()
        },
        World {
            forgets: true,
            ..World::default()
        },
        World {
            hurries: true,
            ..World::default()
        },
    ] {
        let mut worlds = (0..20).map(|seed| live(seed, flaw.clone()));
        assert!(worlds.any(|report| report.violation.is_some()));
    }
}
