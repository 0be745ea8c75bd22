//! Sealing and tiering with real segment files. The test log deletes the entries of written
//! segments.

use std::collections::BTreeMap;
use std::fs;

use diwan_service_mq::segment::{Access, SegmentError};
use diwan_service_mq::state::{
    Command, CommandResult, DeliveryTime, Pop, Position, Rejection, Segment, SendBack, TopicConfig,
    checksum,
};
use diwan_sim_cluster::Random;

use crate::log::{TestLog, TestMessage, test_message};
use crate::retention::{dead_letter_command, drop_queue};
use crate::segments::TierFault;

/// Makes the message at an offset of a queue of topic `t` a dead letter.
fn send_back_as_dead_letter(
    log: &mut TestLog,
    position: Position,
    queue: u32,
    offset: u64,
) -> CommandResult {
    let Command::Back(back) = dead_letter_command(position) else {
        unreachable!()
    };
    let from = Some(("t".into(), queue, offset));
    log.apply(Command::Back(SendBack { from, ..back }))
}

fn load_and_pop(log: &mut TestLog, count: u32) -> Vec<diwan_service_mq::state::Delivery> {
    log.load_records_if_needed("g", 0, 100);

    let CommandResult::Popped(deliveries) = log.apply(Command::Pop(Pop {
        group: "g".into(),
        topic: "t".into(),
        queue: Some(0),
        client: 1,
        count,
        tags: Vec::new(),
        hide_ms: 1_000,
        renews: false,
        attempt: 0,
        is_ordered: false,
        id: 0,
        from_first: true,
    })) else {
        unreachable!()
    };
    deliveries
}

#[test]
fn sealed_backlog_is_popped_in_order_and_redelivered_after_a_timeout() {
    let mut log = TestLog::default();
    // Seal three segments of 300 messages. The first message is in flight during the seal.
    let all_bodies: Vec<String> = (0..900).map(|number| number.to_string()).collect();
    for bodies in all_bodies.chunks(300) {
        let puts = bodies.iter().map(|body| test_message(body).command());
        log.apply_all(&puts.collect::<Vec<_>>());
        if bodies[0] == "0" {
            assert_eq!(
                load_and_pop(&mut log, 1).len(),
                1,
                "this message is never acknowledged"
            );
        }
        log.seal_and_write();
    }
    log.restore_from_snapshot();

    // Consume all other messages.
    let mut received = Vec::new();
    while let deliveries @ [_, ..] = &load_and_pop(&mut log, 32)[..] {
        received.extend(deliveries.iter().map(|delivery| log.body(delivery.place)));
        log.apply(Command::Ack(
            deliveries
                .iter()
                .map(|delivery| log.receipt_for("g", delivery))
                .collect(),
        ));
    }

    assert_eq!(received, all_bodies[1..]);
    assert!(
        log.snapshot().len() < 20_000,
        "consumed records are dropped"
    );

    // The unacknowledged message is redelivered.
    log.advance_time(2_000);
    let redelivered = load_and_pop(&mut log, 32);
    assert_eq!(
        (redelivered.len(), log.body(redelivered[0].place)),
        (1, "0".into())
    );

    // As a dead letter, it keeps its bytes after its queue is emptied.
    log.apply(Command::Bury(log.receipt_for("g", &redelivered[0])));
    drop_queue(&mut log, 0);
    log.collect_garbage();
    assert_eq!(log.bodies("%DLQ%g", 0), ["0"]);
}

#[test]
fn a_sealed_message_cannot_be_sent_back_after_it_has_expired() {
    let mut log = TestLog::default();
    let [early, late] = ["early", "late"].map(|body| log.put(test_message(body)).place);
    log.seal_and_write();

    assert_eq!(
        send_back_as_dead_letter(&mut log, early, 0, 0),
        CommandResult::Done
    );
    drop_queue(&mut log, 0);
    let rejected = CommandResult::Refused(Rejection::OldReceipt);
    assert_eq!(send_back_as_dead_letter(&mut log, late, 0, 1), rejected);

    log.apply(Command::DeleteTopic("t".into()));
    log.apply(Command::Topic(TopicConfig::new("t", 1)));
    for body in ["new", "newer"] {
        log.put(test_message(body));
    }
    assert_eq!(send_back_as_dead_letter(&mut log, late, 0, 1), rejected);
    log.seal_and_write();
    assert_eq!(send_back_as_dead_letter(&mut log, late, 0, 1), rejected);

    log.collect_garbage();
    assert_eq!(log.bodies("%DLQ%g", 0), ["early"]);
}

#[test]
fn a_segment_that_would_lack_a_message_is_not_written() {
    let mut log = TestLog::default();
    log.put(test_message("a"));
    log.apply(Command::Seal { through: 2 });

    let state = log.state.lock().frozen_view();
    let segment = state.first_unwritten().unwrap();
    let retained = state.retained_in(2);
    let content = (&state.unwritten_runs(2).unwrap()[..], &retained);

    assert!(
        log.segments
            .store
            .write_segment(segment, content, [].into_iter())
            .is_err()
    );
    assert!(log.segments.files().is_empty());
}

/// Reads everything that a segment with the messages `a` and `b` in queue 0 contains.
fn read_all_bodies(log: &TestLog, segment: &Segment) -> Result<Vec<Vec<u8>>, SegmentError> {
    let state = log.state.lock().frozen_view();
    let reader = log.segments.reader(&state);
    let topic = state.topic("t").unwrap();
    let found = reader.search(
        Some(&topic.config.name),
        &[checksum("b")].into(),
        0..=u64::MAX,
        9,
    )?;
    assert_eq!(found.len(), 1);

    let records = reader.records("t", 0, 0, 9)?.into_iter();
    let read = |position| {
        log.segments
            .store
            .read_message(segment, position, Access::Blocking)
    };
    records
        .map(|(_, record)| Ok(read(record.place)?.unwrap().1.body.to_vec()))
        .collect()
}

#[test]
fn file_and_object_faults_cause_errors_instead_of_wrong_results() {
    let mut log = TestLog::default();
    log.put(test_message("a"));
    log.put(test_message("b"));
    let local = log.seal_and_write();
    let path = log.segments.files().remove(0);
    let intact = fs::read(&path).unwrap();

    // The last four bytes are the checksum of the whole file, which only a transfer verifies.
    for offset in 0..intact.len() - 4 {
        let mut flipped = intact.clone();
        flipped[offset] ^= 1 << (offset % 8);
        for bytes in [&flipped[..], &intact[..offset]] {
            fs::write(&path, bytes).unwrap();
            log.segments.reopen();
            let read = read_all_bodies(&log, &local);
            assert!(
                matches!(read, Err(SegmentError::Corrupt(..))),
                "{offset}: {read:?}"
            );
        }
    }

    assert!(
        log.upload_segment(&local).is_err(),
        "a corrupt file is not accepted as uploaded"
    );

    fs::write(&path, &intact).unwrap();
    let tiered = log.upload_segment(&local).unwrap();

    // With an intact object in the tier, a corrupt local file is deleted.
    fs::write(&path, b"corrupt").unwrap();
    log.segments.reopen();
    assert_eq!(
        read_all_bodies(&log, &tiered).unwrap(),
        [b"a", b"b"],
        "the object replaces the file"
    );
    assert!(log.segments.files().is_empty());

    // An unreachable, corrupt or missing object each has its own error.
    let tier = log.segments.tier.clone();
    let mut read = || {
        log.segments.reopen();
        read_all_bodies(&log, &tiered)
    };
    *tier.fault.lock() = TierFault::Down;
    assert!(matches!(read(), Err(SegmentError::Unavailable(..))));

    *tier.fault.lock() = TierFault::None;
    tier.objects
        .lock()
        .values_mut()
        .for_each(|object| object[9] ^= 1);
    assert!(matches!(read(), Err(SegmentError::Corrupt(..))));

    tier.objects.lock().clear();
    assert!(matches!(read(), Err(SegmentError::Missing(_))));
}

/// A log under random commands and faults, with the expected content of its queues.
struct SealingSimulation {
    log: TestLog,
    random: Random,
    /// Body and store time of each message.
    sent: BTreeMap<Position, (String, u64)>,
    /// The retained messages of each queue by offset.
    queues: [BTreeMap<u64, Position>; 2],
    /// The half messages, each with its queue.
    halves: Vec<(Position, u32)>,
    dead_letters: Vec<String>,
}

impl SealingSimulation {
    fn send_random_message(&mut self) {
        let number = self.sent.len();
        let queue = self.random.below(2) as u32;
        let body = format!("{number}:{}", "x".repeat(self.random.below(9_000) as usize));
        let is_half = self.random.chance(1, 4);
        let stored = self.log.put(TestMessage {
            queue,
            is_half,
            keys: vec![1 + number as u32 % 3],
            check_after_s: 1_000_000,
            due: DeliveryTime::Now,
            ..test_message(&body)
        });

        self.sent.insert(stored.place, (body, self.log.now_ms));
        if is_half {
            self.halves.push((stored.place, queue));
        } else {
            self.queues[queue as usize].insert(stored.offset, stored.place);
        }
    }

    /// Uploads or releases a random half of the segments while the tier has a random fault, and
    /// checks which of these operations fail.
    fn exercise_tier_with_fault(&mut self) {
        let faults = [
            TierFault::None,
            TierFault::None,
            TierFault::Down,
            TierFault::LostResponse,
            TierFault::FlippedBit,
            TierFault::Truncated,
        ];

        let fault = *self.random.pick(&faults);
        let tier = self.log.segments.tier.clone();
        *tier.fault.lock() = fault;

        let state = self.log.state.lock().frozen_view();
        for segment in state.segments().filter(|_| self.random.chance(1, 2)) {
            let store = &self.log.segments.store;
            if segment.object.is_none() {
                // A segment that is not in the tier must keep its file. Any fault fails its upload.
                assert!(store.delete_copy(segment).is_err());
                if store.has_file(segment) {
                    assert_eq!(
                        self.log.upload_segment(segment).is_ok(),
                        fault == TierFault::None
                    );
                }
            } else if store.has_file(segment) && segment.last % 2 == 0 {
                // Releasing a tiered segment's file fails only if the tier is unreachable.
                assert_eq!(
                    store.keep_as_copy(segment).is_err(),
                    fault == TierFault::Down
                );
            } else {
                assert_eq!(
                    store.delete_copy(segment).is_err(),
                    fault == TierFault::Down
                );
            }
        }

        self.log.collect_garbage();
        *tier.fault.lock() = TierFault::None;
    }

    /// Performs one random operation, and updates the model. Most operations are sends.
    fn run_random_step(&mut self) {
        self.log.advance_time(self.random.below(100));

        let queue = self.random.below(2) as u32;
        let retained = &mut self.queues[queue as usize];
        let early_message = retained.iter().nth(self.random.below(4) as usize);

        match (
            self.random.below(16),
            early_message.map(|(offset, position)| (*offset, *position)),
        ) {
            // Decide the oldest transaction.
            (0, _) if !self.halves.is_empty() => {
                let (position, queue) = self.halves.remove(0);
                let commit = self.random.chance(3, 4);
                if let CommandResult::Stored(stored) = self.log.apply(Command::End {
                    place: position,
                    commit,
                }) {
                    self.queues[queue as usize].insert(stored.offset, position);
                }
            }
            (1, Some((offset, position))) => {
                assert_eq!(
                    send_back_as_dead_letter(&mut self.log, position, queue, offset),
                    CommandResult::Done
                );
                self.dead_letters.push(self.sent[&position].0.clone());
            }
            // Delete the start of the queue.
            (2 | 3, Some((before, _))) => {
                *retained = retained.split_off(&before);
                self.log.apply(Command::Drop {
                    topic: "t".into(),
                    queue,
                    before,
                });
            }
            // Seal up to one of the newest entries.
            (4, _) => {
                let through = (self.log.entries.len() as u64).saturating_sub(self.random.below(4));
                self.log.apply(Command::Seal { through });
            }
            (5, _) => drop(self.log.write_segment()),
            (6, _) => self.log.collect_garbage(),
            (7, _) => self.exercise_tier_with_fault(),
            // Restart the node.
            (8, _) => {
                self.log.restore_from_snapshot();
                self.log.segments.reopen();
            }
            _ => self.send_random_message(),
        }
    }

    /// Checks that the queues, half messages, dead letters and the index of keys agree with the
    /// model.
    fn assert_matches_model(&self) {
        let log = &self.log;
        let state = self.log.state.lock().frozen_view();
        let reader = log.segments.reader(&state);
        let topic = state.topic("t").unwrap();

        for (queue, expected) in (0..).zip(&self.queues) {
            let records = log.records("t", queue, 0).into_iter();
            assert_eq!(
                BTreeMap::from_iter(records.map(|(offset, record)| (offset, record.place))),
                *expected
            );
            // Each message can be read, can be found by its position, and has kept its store time.
            for (offset, position) in expected {
                assert_eq!(log.body(*position), self.sent[position].0);
                let found = reader
                    .find_message(Some(&topic.config.name), *position)
                    .unwrap()
                    .unwrap();
                assert_eq!((found.queue, found.offset), (queue, *offset));
                if let Some(diwan_service_mq::state::MessageLocation::Segment(segment, _)) =
                    state.locate(*position)
                {
                    let stored_ms = reader
                        .store
                        .stored_ms(&segment, *position, Access::Blocking);
                    assert_eq!(stored_ms.unwrap(), Some(self.sent[position].1));
                }
            }
        }

        for (position, _) in &self.halves {
            assert_eq!(log.body(*position), self.sent[position].0);
        }
        assert_eq!(log.bodies("%DLQ%g", 0), self.dead_letters);

        // Every third message has the key 1. A search needs the files of all segments.
        if state.first_unwritten().is_none() {
            let is_queued = |position| {
                self.queues
                    .iter()
                    .any(|queue| queue.values().any(|queued| queued == position))
            };
            let keyed = self
                .sent
                .keys()
                .step_by(3)
                .filter(|position| is_queued(*position));
            let found = reader
                .search(Some(&topic.config.name), &[1].into(), 0..=u64::MAX, 1_000)
                .unwrap();
            assert!(
                found
                    .iter()
                    .rev()
                    .map(|message| &message.position)
                    .eq(keyed)
            );
        }
    }
}

#[test]
fn no_message_is_lost_under_sealing_restarts_and_tier_faults() {
    for seed in diwan_sim_cluster::seed_range(0..8) {
        println!("seed {seed}");
        let mut simulation = SealingSimulation {
            log: TestLog::default(),
            random: Random::new(seed),
            sent: BTreeMap::new(),
            queues: Default::default(),
            halves: Vec::new(),
            dead_letters: Vec::new(),
        };

        for step in 0..400 {
            simulation.run_random_step();
            if step % 10 == 0 {
                simulation.assert_matches_model();
            }
        }

        let SealingSimulation {
            mut log, halves, ..
        } = simulation;
        for (position, _) in halves {
            log.apply(Command::End {
                place: position,
                commit: false,
            });
        }
        for topic in ["t", "%DLQ%g"] {
            log.apply(Command::DeleteTopic(topic.into()));
        }

        log.collect_garbage();
        assert!(log.segments.files().is_empty());
        assert!(log.segments.tier.objects.lock().is_empty());
    }
}
