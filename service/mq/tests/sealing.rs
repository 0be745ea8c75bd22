//! Sealing and tiering with real segment files. The test log deletes the entries of written
//! segments.

use std::collections::BTreeMap;
use std::fs;

use diwan_mq::segment::{Access, SegmentError};
use diwan_mq::state::{
    Back, Command, CommandResult, DeliveryTime, Pop, Position, Put, Rejection, Segment,
    TopicConfig, checksum,
};
use diwan_sim::Random;

use crate::log::{Log, message};
use crate::retention::{dead_letter, drop_queue};
use crate::segments::Fault;

/// Makes the message at an offset of a queue of topic `t` a dead letter.
fn bury(log: &mut Log, place: Position, queue: u32, offset: u64) -> CommandResult {
    let Command::Back(back) = dead_letter(place) else {
        unreachable!()
    };
    let from = Some(("t".into(), queue, offset));
    log.apply(Command::Back(Back { from, ..back }))
}

fn pop(log: &mut Log, count: u32) -> Vec<diwan_mq::state::Delivery> {
    log.load("g", 0, 100);
    let CommandResult::Popped(found) = log.apply(Command::Pop(Pop {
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
    found
}

#[test]
fn a_pop_group_receives_a_sealed_backlog_in_order_and_again_after_a_timeout() {
    let mut log = Log::default();
    let all: Vec<String> = (0..900).map(|number| number.to_string()).collect();
    for bodies in all.chunks(300) {
        let puts = bodies.iter().map(|it| Command::Put(message(it).into()));
        log.apply_all(&puts.collect::<Vec<_>>());
        if bodies[0] == "0" {
            assert_eq!(
                pop(&mut log, 1).len(),
                1,
                "this message is never acknowledged"
            );
        }
        log.seal();
    }
    log.restore();
    let mut received = Vec::new();
    while let found @ [_, ..] = &pop(&mut log, 32)[..] {
        received.extend(found.iter().map(|one| log.body(one.place)));
        log.apply(Command::Ack(
            found.iter().map(|one| log.receipt("g", one)).collect(),
        ));
    }
    assert_eq!(received, all[1..]);
    assert!(
        log.snapshot().len() < 20_000,
        "consumed records are dropped"
    );
    log.wait(2_000);
    let again = pop(&mut log, 32);
    assert_eq!((again.len(), log.body(again[0].place)), (1, "0".into()));
    log.apply(Command::Bury(log.receipt("g", &again[0])));
    drop_queue(&mut log, 0);
    log.collect();
    assert_eq!(log.bodies("%DLQ%g", 0), ["0"]);
}

#[test]
fn a_sealed_message_cannot_be_sent_back_after_it_has_expired() {
    let mut log = Log::default();
    let [early, late] = ["early", "late"].map(|body| log.put(message(body)).place);
    log.seal();
    assert_eq!(bury(&mut log, early, 0, 0), CommandResult::Done);
    drop_queue(&mut log, 0);
    let rejected = CommandResult::Refused(Rejection::OldReceipt);
    assert_eq!(bury(&mut log, late, 0, 1), rejected);
    log.apply(Command::DeleteTopic("t".into()));
    log.apply(Command::Topic(TopicConfig::new("t", 1)));
    for body in ["new", "newer"] {
        log.put(message(body));
    }
    assert_eq!(bury(&mut log, late, 0, 1), rejected);
    log.seal();
    assert_eq!(bury(&mut log, late, 0, 1), rejected);
    log.collect();
    assert_eq!(log.bodies("%DLQ%g", 0), ["early"]);
}

#[test]
fn a_segment_that_would_lack_a_message_is_not_written() {
    let mut log = Log::default();
    log.put(message("a"));
    log.apply(Command::Seal { through: 2 });
    let state = log.state.lock().frozen();
    let (segment, retained) = (state.first_unwritten().unwrap(), state.retained_in(2));
    let content = (&state.unwritten(2).unwrap()[..], &retained);
    assert!(
        log.segments
            .store
            .write(segment, content, [].into_iter())
            .is_err()
    );
    assert!(log.segments.files().is_empty());
}

/// Reads everything that a segment with the messages `a` and `b` in queue 0 contains.
fn read_all(log: &Log, segment: &Segment) -> Result<Vec<Vec<u8>>, SegmentError> {
    let state = log.state.lock().frozen();
    let (reader, topic) = (log.segments.reader(&state), state.topic("t").unwrap());
    let found = reader.search(
        Some(&topic.config.name),
        &[checksum("b")].into(),
        0..=u64::MAX,
        9,
    )?;
    assert_eq!(found.len(), 1);
    let records = reader.records("t", 0, 0, 9)?.into_iter();
    let read = |place| log.segments.store.message(segment, place, Access::Blocking);
    records
        .map(|(_, it)| Ok(read(it.place)?.unwrap().1.body.to_vec()))
        .collect()
}

#[test]
fn every_fault_of_a_file_or_an_object_is_an_error_and_never_a_wrong_result() {
    let mut log = Log::default();
    log.put(message("a"));
    log.put(message("b"));
    let local = log.seal();
    let path = log.segments.files().remove(0);
    let intact = fs::read(&path).unwrap();
    // The last four bytes are the checksum of the whole file, which only a transfer verifies.
    for at in 0..intact.len() - 4 {
        let mut flipped = intact.clone();
        flipped[at] ^= 1 << (at % 8);
        for bytes in [&flipped[..], &intact[..at]] {
            fs::write(&path, bytes).unwrap();
            log.segments.reopen();
            let read = read_all(&log, &local);
            assert!(
                matches!(read, Err(SegmentError::Corrupt(..))),
                "{at}: {read:?}"
            );
        }
    }
    assert!(
        log.upload(&local).is_err(),
        "a corrupt file is not accepted as uploaded"
    );
    fs::write(&path, &intact).unwrap();
    let tiered = log.upload(&local).unwrap();

    fs::write(&path, b"corrupt").unwrap();
    log.segments.reopen();
    assert_eq!(
        read_all(&log, &tiered).unwrap(),
        [b"a", b"b"],
        "the object replaces the file"
    );
    assert!(log.segments.files().is_empty());
    let tier = log.segments.tier.clone();
    let mut read = || {
        log.segments.reopen();
        read_all(&log, &tiered)
    };
    *tier.fault.lock().unwrap() = Fault::Down;
    assert!(matches!(read(), Err(SegmentError::Unavailable(..))));
    *tier.fault.lock().unwrap() = Fault::None;
    tier.objects
        .lock()
        .unwrap()
        .values_mut()
        .for_each(|object| object[9] ^= 1);
    assert!(matches!(read(), Err(SegmentError::Corrupt(..))));
    tier.objects.lock().unwrap().clear();
    assert!(matches!(read(), Err(SegmentError::Missing(_))));
}

/// A log under random commands and faults, with the expected content of its queues.
struct Simulation {
    log: Log,
    random: Random,
    /// Body and store time of each message.
    sent: BTreeMap<Position, (String, u64)>,
    /// The retained messages of each queue by offset.
    queues: [BTreeMap<u64, Position>; 2],
    /// The half messages, each with its queue.
    halves: Vec<(Position, u32)>,
    dead: Vec<String>,
}

impl Simulation {
    fn send(&mut self) {
        let (number, queue) = (self.sent.len(), self.random.below(2) as u32);
        let body = format!("{number}:{}", "x".repeat(self.random.below(9_000) as usize));
        let is_half = self.random.chance(1, 4);
        let stored = self.log.put(Put {
            queue,
            is_half,
            keys: vec![1 + number as u32 % 3],
            check_after_s: 1_000_000,
            due: DeliveryTime::Now,
            ..message(&body)
        });
        self.sent.insert(stored.place, (body, self.log.now_ms));
        if is_half {
            self.halves.push((stored.place, queue));
        } else {
            self.queues[queue as usize].insert(stored.offset, stored.place);
        }
    }

    fn use_tier(&mut self) {
        let faults = [
            Fault::None,
            Fault::None,
            Fault::Down,
            Fault::LostResponse,
            Fault::FlippedBit,
            Fault::Truncated,
        ];
        let (fault, tier) = (*self.random.pick(&faults), self.log.segments.tier.clone());
        *tier.fault.lock().unwrap() = fault;
        let state = self.log.state.lock().frozen();
        for segment in state.segments().filter(|_| self.random.chance(1, 2)) {
            let store = &self.log.segments.store;
            if segment.object.is_none() {
                assert!(store.delete_copy(segment).is_err());
                if store.has(segment) {
                    assert_eq!(self.log.upload(segment).is_ok(), fault == Fault::None);
                }
            } else if store.has(segment) && segment.last % 2 == 0 {
                assert_eq!(store.keep_as_copy(segment).is_err(), fault == Fault::Down);
            } else {
                assert_eq!(store.delete_copy(segment).is_err(), fault == Fault::Down);
            }
        }
        self.log.collect();
        *tier.fault.lock().unwrap() = Fault::None;
    }

    fn step(&mut self) {
        self.log.wait(self.random.below(100));
        let queue = self.random.below(2) as u32;
        let retained = &mut self.queues[queue as usize];
        let chosen = retained.iter().nth(self.random.below(4) as usize);
        match (
            self.random.below(16),
            chosen.map(|(offset, place)| (*offset, *place)),
        ) {
            (0, _) if !self.halves.is_empty() => {
                let ((place, queue), commit) = (self.halves.remove(0), self.random.chance(3, 4));
                if let CommandResult::Stored(stored) =
                    self.log.apply(Command::End { place, commit })
                {
                    self.queues[queue as usize].insert(stored.offset, place);
                }
            }
            (1, Some((offset, place))) => {
                assert_eq!(
                    bury(&mut self.log, place, queue, offset),
                    CommandResult::Done
                );
                self.dead.push(self.sent[&place].0.clone());
            }
            (2 | 3, Some((before, _))) => {
                *retained = retained.split_off(&before);
                self.log.apply(Command::Drop {
                    topic: "t".into(),
                    queue,
                    before,
                });
            }
            (4, _) => {
                let through = (self.log.entries.len() as u64).saturating_sub(self.random.below(4));
                self.log.apply(Command::Seal { through });
            }
            (5, _) => drop(self.log.write_segment()),
            (6, _) => self.log.collect(),
            (7, _) => self.use_tier(),
            (8, _) => {
                self.log.restore();
                self.log.segments.reopen();
            }
            _ => self.send(),
        }
    }

    fn check(&self) {
        let (log, state) = (&self.log, self.log.state.lock().frozen());
        let (reader, topic) = (log.segments.reader(&state), state.topic("t").unwrap());
        for (queue, expected) in (0..).zip(&self.queues) {
            let records = log.records("t", queue, 0).into_iter();
            assert_eq!(
                BTreeMap::from_iter(records.map(|(at, it)| (at, it.place))),
                *expected
            );
            for (offset, place) in expected {
                assert_eq!(log.body(*place), self.sent[place].0);
                let found = reader
                    .find(Some(&topic.config.name), *place)
                    .unwrap()
                    .unwrap();
                assert_eq!((found.queue, found.offset), (queue, *offset));
                if let Some(diwan_mq::state::Location::Segment(segment, _)) = state.locate(*place) {
                    let ms = reader.store.stored_ms(&segment, *place, Access::Blocking);
                    assert_eq!(ms.unwrap(), Some(self.sent[place].1));
                }
            }
        }
        for (place, _) in &self.halves {
            assert_eq!(log.body(*place), self.sent[place].0);
        }
        assert_eq!(log.bodies("%DLQ%g", 0), self.dead);
        if state.first_unwritten().is_none() {
            let is_queued = |place| {
                self.queues
                    .iter()
                    .any(|it| it.values().any(|it| it == place))
            };
            let keyed = self
                .sent
                .keys()
                .step_by(3)
                .filter(|place| is_queued(*place));
            let found = reader
                .search(Some(&topic.config.name), &[1].into(), 0..=u64::MAX, 1_000)
                .unwrap();
            assert!(found.iter().rev().map(|it| &it.place).eq(keyed));
        }
    }
}

#[test]
fn no_message_is_lost_under_sealing_rewrites_restarts_and_faults_of_the_tier() {
    for seed in diwan_sim::seeds(0..8) {
        println!("seed {seed}");
        let mut simulation = Simulation {
            log: Log::default(),
            random: Random::new(seed),
            sent: BTreeMap::new(),
            queues: Default::default(),
            halves: Vec::new(),
            dead: Vec::new(),
        };
        for step in 0..400 {
            simulation.step();
            if step % 10 == 0 {
                simulation.check();
            }
        }
        let Simulation {
            mut log, halves, ..
        } = simulation;
        for (place, _) in halves {
            log.apply(Command::End {
                place,
                commit: false,
            });
        }
        for topic in ["t", "%DLQ%g"] {
            log.apply(Command::DeleteTopic(topic.into()));
        }
        log.collect();
        assert!(log.segments.files().is_empty());
        assert!(log.segments.tier.objects.lock().unwrap().is_empty());
    }
}
