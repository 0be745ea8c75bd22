//! Simulation of three nodes whose leaders crash.
//!
//! Acknowledged messages must be stored exactly once, uncommitted ones must not be delivered, and
//! each message must stay deliverable until it is acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use diwan_service_mq::state::{
    Broker, CheckSchedule, Command, CommandResult, DeduplicationKey, DeliveryTime, GroupConfig,
    IndexRecord, Pop, Position, Postpone, Receipt, RecordLoad, RecordLookup, Release,
    StoredMessage, TieredObject, TopicConfig, VERSION,
};
use diwan_sim_cluster::service::{Script, run_simulation};
use diwan_sim_cluster::{BoxError, Random};
use diwan_storage_log::LogTime;
use diwan_wire_rocketmq::sys_flag;

use crate::log::{TestMessage, test_message};

const QUEUES: u32 = 3;
const POP_GROUPS: [&str; 2] = ["any order", "in order"];
/// Name of the group whose consumers commit their own offsets.
const PULL_GROUP: &str = "by offsets";
/// A run has about 120 steps. No node sends checks, so the undecided half messages would keep it
/// running. They are given up at a step by which all earlier decisions have been applied.
const LAST_DECISION_STEP: u32 = 70;
const LAST_CHECK_STEP: u32 = 85;

/// Simulated producers and consumers.
#[derive(Clone, Default)]
struct QueueScript {
    messages: u32,
    /// Numbers of the messages that must end up in a queue.
    acknowledged_sends: BTreeSet<u32>,
    halves: Vec<(u32, Position)>,
    /// Outcome of each decided transaction, by message number. True means committed.
    decided: BTreeMap<u32, bool>,
    in_flight: Vec<Receipt>,
    /// Number of pops so far. It is also the ID of the last one.
    pops: u64,
    /// Group, queue and offset of each message that was, or may have been, acknowledged.
    acknowledged_deliveries: BTreeSet<(usize, u32, u64)>,
    /// Latest observed time of the log, in milliseconds.
    now_ms: u64,
    offset_ms: i64,
    epoch: u64,
    /// Earliest time at which each message may become visible, by message number.
    not_before_ms: BTreeMap<u32, u64>,
    /// Offset up to which each queue has been checked.
    checked_offsets: BTreeMap<u32, u64>,
    /// Last observed offset of each group in each queue.
    offsets: BTreeMap<(usize, u32), u64>,
    /// Queue and offset of each commit that the pull consumers sent.
    sent_commits: BTreeSet<(u32, u64)>,
    /// A seeded bug: unique IDs are ignored, so retries are not deduplicated.
    ignores_unique_ids: bool,
    /// A seeded bug: delayed messages become visible slightly earlier than expected.
    expects_later_delivery: bool,
    /// A seeded bug: the leader forgets segments that have retained messages.
    drops_segments: bool,
    step: u32,
    /// The newest entry that has been observed.
    newest: u64,
    /// The records of each queue. They replace the files of the segments.
    records: BTreeMap<u32, Vec<IndexRecord>>,
    /// The storage commands that the last scan produced. Other commands overtake them.
    storage_commands: Vec<Command>,
}

impl QueueScript {
    fn next_pop_id(&mut self) -> u64 {
        self.pops += 1;
        self.pops
    }

    /// Returns the records that have entered a queue since the last observation.
    fn new_records(&self, state: &Broker, queue: u32) -> Vec<IndexRecord> {
        let known_count = self.records.get(&queue).map_or(0, Vec::len);
        let mut new_entries = Vec::new();
        while let RecordLookup::InMemory(page) =
            state.look_up_records("t", queue, (known_count + new_entries.len()) as u64, 100)
            && !page.is_empty()
        {
            new_entries.extend(page.into_iter().map(|(_, record)| record));
        }
        new_entries
    }

    /// Checks that every retained message has bytes, and plans the next storage commands.
    fn observe_storage(&mut self, state: &Broker) -> Result<(), BoxError> {
        self.newest = state.last_applied_index();
        if !self.storage_commands.is_empty() {
            return Ok(());
        }

        self.check_all_bytes_exist(state)?;
        let retained = state.retained_bytes();
        let numbers = state.segments().map(|segment| segment.last);
        let unneeded =
            numbers.filter(|number| self.drops_segments || !retained.contains_key(number));
        self.storage_commands
            .push(Command::Forget(unneeded.collect()));

        // Pretend that the oldest local segment has been uploaded.
        if let Some(segment) = state.segments().find(|segment| segment.object.is_none()) {
            let object = TieredObject {
                bytes: 1,
                checksum: 1,
            };
            let segment = segment.last;
            self.storage_commands
                .push(Command::Tiered { segment, object });
        }

        self.plan_record_loads(state);
        Ok(())
    }

    /// Plans the commands that load the sealed records which each pop group needs next.
    fn plan_record_loads(&mut self, state: &Broker) {
        for (name, group) in state.groups() {
            for (_, number, progress) in group.all_progress().filter(|(topic, ..)| ***topic == *"t")
            {
                let queue = state.topic("t").unwrap().queue(number).unwrap();
                let postponed = progress.postponed_to_load(queue, state.timeout_ms(self.now_ms));
                if let Some(from) = postponed.or(progress.next_offset_to_load(queue, 1)) {
                    // Every third read of an index fails.
                    if (self.newest + from).is_multiple_of(3) {
                        self.storage_commands.push(Command::Postpone(Postpone {
                            group: name.clone(),
                            topic: "t".into(),
                            queue: number,
                            offset: from,
                        }));
                        continue;
                    }
                    let run = queue.run_at(from).unwrap();
                    self.storage_commands.push(Command::Load(RecordLoad {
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
    }

    /// Returns a command that sends the next message. One in four is delayed, and one in four is a
    /// half message.
    fn random_put(&mut self, random: &mut Random) -> Command {
        self.messages += 1;
        let number = self.messages;
        let unique = DeduplicationKey {
            id: u128::from(number).to_be_bytes(),
            body_crc: 0,
        };
        let after_ms = match random.below(4) {
            0 => random.below(20_000),
            _ => 0,
        };

        let hurry_ms = if self.expects_later_delivery {
            1_000
        } else {
            0
        };
        self.not_before_ms
            .insert(number, self.now_ms + after_ms + hurry_ms);
        TestMessage {
            queue: random.below(QUEUES.into()) as u32,
            id: number,
            unique: (!self.ignores_unique_ids).then_some(unique),
            due: match after_ms {
                0 => DeliveryTime::Now,
                after_ms => DeliveryTime::After(after_ms),
            },
            is_half: random.chance(1, 4) && self.step < LAST_DECISION_STEP,
            ..test_message(&number.to_string())
        }
        .command()
    }

    /// Returns a command that pops a few messages for a random group.
    fn random_pop(&mut self, random: &mut Random) -> Command {
        Command::Pop(Pop {
            group: (*random.pick(&POP_GROUPS)).into(),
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
        })
    }

    /// Checks that no pop group's offset in queue `number` has gone back, and that the pull group's
    /// offset is one that was committed.
    fn observe_offsets(&mut self, state: &Broker, number: u32) -> Result<(), BoxError> {
        for (index, name) in POP_GROUPS.iter().enumerate() {
            let progress = state
                .group(name)
                .and_then(|group| group.progress("t", number));
            let offset = progress.and_then(|progress| progress.offset).unwrap_or(0);
            let previous_offset = self.offsets.insert((index, number), offset).unwrap_or(0);
            if offset < previous_offset {
                return Err(format!(
                    "{name} was at {previous_offset} in queue {number}, and is at {offset}"
                )
                .into());
            }
        }

        let readers = state.group(PULL_GROUP);
        let progress = readers.and_then(|group| group.progress("t", number));
        let offset = progress.and_then(|progress| progress.offset);
        if let Some(offset) = offset
            && !self.sent_commits.contains(&(number, offset))
        {
            return Err(format!(
                "the pull consumers of queue {number} are at offset {offset}, which was never committed"
            ).into());
        }

        Ok(())
    }

    /// Checks that a pop group's offset has passed no message that is neither acknowledged nor a
    /// dead letter.
    fn check_no_message_is_skipped(&self, state: &Broker) -> Result<(), BoxError> {
        for (index, name) in POP_GROUPS.iter().enumerate() {
            for (_, queue, progress) in state
                .group(name)
                .into_iter()
                .flat_map(|group| group.all_progress())
            {
                let offset = progress.offset.unwrap_or(0);
                let is_done = |offset: u64| {
                    self.acknowledged_deliveries
                        .contains(&(index, queue, offset))
                };
                let unacknowledged: Vec<_> =
                    (0..offset).filter(|offset| !is_done(*offset)).collect();
                let dead = state
                    .topic(&format!("%DLQ%{name}"))
                    .and_then(|topic| topic.queue(0))
                    .map_or(0, |queue| queue.next_offset());
                if unacknowledged.len() as u64 > dead {
                    return Err(format!(
                        "{name} has passed over the offsets {unacknowledged:?} of queue {queue}, {dead} are dead letters"
                    ).into());
                }
            }
        }

        Ok(())
    }

    fn check_all_bytes_exist(&self, state: &Broker) -> Result<(), BoxError> {
        let queues = state.topics().flat_map(|(_, topic)| topic.queues());
        let unsealed = queues.flat_map(|(_, queue)| queue.unsealed_from(0).map(|(_, it)| it.place));
        let queued = self.records.values().flatten().map(|record| record.place);
        let timed = state.delayed_messages().map(|(_, position, _)| position);
        let halves = state.half_messages().map(|(position, _)| position);
        let mut positions = unsealed.chain(queued).chain(timed).chain(halves);
        match positions.find(|position| state.locate(*position).is_none()) {
            Some(position) => Err(format!("the bytes of {position:?} have been deleted").into()),
            None => Ok(()),
        }
    }
}

impl Script for QueueScript {
    type Service = Broker;

    fn version(&self) -> u32 {
        VERSION
    }

    fn initial_service(&self) -> Broker {
        Broker::default()
    }

    fn next_command(&mut self, random: &mut Random) -> Command {
        self.step += 1;

        // The first steps create the topic and the two pop groups, of which the second is ordered.
        match self.step {
            1 => return Command::Topic(TopicConfig::new("t", QUEUES)),
            2 | 3 => {
                let index = self.step as usize - 2;
                return Command::Group(GroupConfig {
                    is_ordered: index == 1,
                    // The order check relies on acknowledgements, so the ordered group must have no
                    // dead letters.
                    retries_max: if index == 1 { u32::MAX } else { 2 },
                    ..GroupConfig::new(POP_GROUPS[index])
                });
            }
            LAST_CHECK_STEP => {
                return Command::Checks(CheckSchedule {
                    count_max: 0,
                    ..CheckSchedule::default()
                });
            }
            _ => {}
        }

        if random.chance(1, 3)
            && let Some(command) = self.storage_commands.pop()
        {
            return command;
        }

        match random.below(15) {
            14 => Command::Seal {
                through: self.newest.saturating_sub(random.below(8)),
            },
            0..=5 => self.random_put(random),
            // Decide a transaction.
            6 | 7 if !self.halves.is_empty() && self.step < LAST_DECISION_STEP => {
                let index = random.below(self.halves.len() as u64) as usize;
                let (number, position) = self.halves.swap_remove(index);
                let commit = random.chance(1, 2);
                self.decided.insert(number, commit);
                Command::End {
                    place: position,
                    commit,
                }
            }
            // Acknowledge a delivery.
            8 | 9 if !self.in_flight.is_empty() => {
                let index = random.below(self.in_flight.len() as u64) as usize;
                let receipt = self.in_flight.swap_remove(index);
                let group = POP_GROUPS
                    .iter()
                    .position(|group| **group == *receipt.group);
                self.acknowledged_deliveries.insert((
                    group.unwrap(),
                    receipt.queue,
                    receipt.offset,
                ));
                Command::Ack(vec![receipt])
            }
            // Simulate a period without a leader.
            11 => Command::Clock {
                epoch: self.epoch,
                wall_ms: self.now_ms + random.below(2_000),
            },
            // Commit an offset of the pull group.
            10 => {
                let queue = random.below(QUEUES.into()) as u32;
                let offset =
                    random.below(1 + self.checked_offsets.get(&queue).copied().unwrap_or(0));
                self.sent_commits.insert((queue, offset));
                Command::Consumed {
                    group: PULL_GROUP.into(),
                    offsets: vec![("t".into(), queue, offset)],
                }
            }
            // The pop may be unknown, or belong to the other group.
            12 if random.chance(1, 2) => Command::Release(Release {
                group: (*random.pick(&POP_GROUPS)).into(),
                topic: "t".into(),
                pop: self.pops.saturating_sub(random.below(3)).max(1),
                sent: Vec::new(),
            }),
            _ => self.random_pop(random),
        }
    }

    fn on_response(&mut self, command: &Command, result: CommandResult) {
        match (command, result) {
            (Command::Store(messages), CommandResult::Stored(stored)) => {
                let message = StoredMessage::read(&messages.as_bytes().to_vec().into(), 0).unwrap();
                let number = std::str::from_utf8(&message.body).unwrap().parse().unwrap();
                if message.sys_flag == sys_flag::PREPARED {
                    self.halves.push((number, stored.place));
                } else {
                    self.acknowledged_sends.insert(number);
                }
            }
            (Command::Pop(pop), CommandResult::Popped(deliveries)) => {
                let group = POP_GROUPS
                    .iter()
                    .position(|group| **group == *pop.group)
                    .unwrap();
                for delivery in deliveries {
                    // The ordered group must not get a new message while much earlier ones are
                    // unacknowledged.
                    if group == 1 && delivery.attempt == 1 {
                        let mut unacknowledged_offsets = (0..delivery.offset).filter(|offset| {
                            !self.acknowledged_deliveries.contains(&(
                                group,
                                delivery.queue,
                                *offset,
                            ))
                        });
                        // A consumer processes the messages of one response in order, so a small
                        // gap is allowed.
                        let first = unacknowledged_offsets.next();
                        assert!(
                            first.is_none_or(|first| first + 4 > delivery.offset),
                            "{delivery:?} before {first:?}"
                        );
                    }

                    self.in_flight.push(Receipt {
                        group: pop.group.clone(),
                        topic: "t".into(),
                        queue: delivery.queue,
                        offset: delivery.offset,
                        number: delivery.receipt,
                        until_ms: None,
                    });
                }
            }
            _ => {}
        }
    }

    fn perform_effect(&mut self, effect: std::convert::Infallible) -> Command {
        match effect {}
    }

    fn observe(&mut self, now: LogTime, state: &Broker) -> Result<(), BoxError> {
        let Some(clock) = state.wall_clock(now) else {
            // The node has restarted and has not applied any entry yet.
            return Ok(());
        };
        (self.epoch, self.now_ms) = clock;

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

        // No message may enter a queue before its time, and no queue may shrink.
        for (number, queue) in topic.queues() {
            let new_entries = self.new_records(state, number);
            let checked_offset = self.checked_offsets.entry(number).or_default();
            for record in new_entries {
                self.records.entry(number).or_default().push(record);
                let not_before_ms = self.not_before_ms[&record.id];
                if self.now_ms < not_before_ms {
                    let early_ms = not_before_ms - self.now_ms;
                    return Err(format!("message {} is {early_ms} ms too early", record.id).into());
                }
            }

            if queue.next_offset() < *checked_offset {
                return Err(format!("queue {number} had {checked_offset} messages").into());
            }
            *checked_offset = queue.next_offset();

            self.observe_offsets(state, number)?;
        }

        self.observe_storage(state)
    }

    fn check(&self, state: &Broker) -> Result<(), BoxError> {
        self.check_all_bytes_exist(state)?;

        // Count how often each message has entered a queue. An acknowledged or committed one must
        // have entered once, and one that was rolled back never.
        let topic = state.topic("t").ok_or("there is no topic")?;
        let mut occurrences = BTreeMap::<u32, u32>::new();
        for (number, queue) in topic.queues() {
            let mut records = self.records.get(&number).cloned().unwrap_or_default();
            records.extend(self.new_records(state, number));
            if records.len() as u64 != queue.next_offset() {
                return Err(format!("queue {number} has records that were never readable").into());
            }
            for record in records {
                *occurrences.entry(record.id).or_default() += 1;
            }
        }

        if let Some((number, count)) = occurrences.iter().find(|(_, count)| **count > 1) {
            return Err(format!("message {number} is there {count} times").into());
        }
        if let Some(lost) = self
            .acknowledged_sends
            .iter()
            .find(|number| !occurrences.contains_key(number))
        {
            return Err(format!("message {lost} was acknowledged and is lost").into());
        }

        for (number, commit) in &self.decided {
            match (commit, occurrences.contains_key(number)) {
                (false, true) => {
                    return Err(format!("message {number} was rolled back and is seen").into());
                }
                (true, false) => {
                    return Err(format!("message {number} was committed and is lost").into());
                }
                _ => {}
            }
        }

        self.check_no_message_is_skipped(state)
    }
}

#[test]
fn acknowledged_messages_are_stored_exactly_once_despite_leader_crashes() {
    let mut leader_crashes = 0;
    for seed in diwan_sim_cluster::seed_range(0..diwan_sim_cluster::sample_size(100)) {
        let report = run_simulation(seed, QueueScript::default());
        assert!(report.violation.is_none(), "{report}");
        leader_crashes += report.counts.get("leaders crashed");
    }
    assert!(
        leader_crashes > diwan_sim_cluster::sample_size(100),
        "{leader_crashes}"
    );

    for seeded_bug in [
        QueueScript {
            drops_segments: true,
            ..QueueScript::default()
        },
        QueueScript {
            ignores_unique_ids: true,
            ..QueueScript::default()
        },
        QueueScript {
            expects_later_delivery: true,
            ..QueueScript::default()
        },
    ] {
        let mut reports = (0..20).map(|seed| run_simulation(seed, seeded_bug.clone()));
        assert!(reports.any(|report| report.violation.is_some()));
    }
}
