//! Randomised test of a group that alternates between pull and pop consumers. Every message must be
//! consumed, pending or a dead letter.

use std::collections::BTreeSet;

use diwan_mq::state::{
    Back, Command, CommandResult, GroupConfig, Pop, Position, Receipt, Rejection, retry_topic,
};
use diwan_sim::Random;

use crate::log::{Log, message};

const RETRIES_MAX: u32 = 3;

struct World {
    log: Log,
    random: Random,
    sent: u32,
    done: BTreeSet<String>,
    given: Vec<(String, Receipt)>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut log = Log::default();
        log.apply(Command::Group(GroupConfig {
            retries_max: RETRIES_MAX,
            ..GroupConfig::new("g")
        }));
        Self {
            log,
            random: Random::new(seed),
            sent: 0,
            done: BTreeSet::new(),
            given: Vec::new(),
        }
    }

    fn send(&mut self) {
        self.sent += 1;
        self.log.put(message(&self.sent.to_string()));
    }

    fn pop(&mut self) -> usize {
        self.log.load("g", 0, 1 + self.random.below(8) as usize);
        let popped = self.log.apply(Command::Pop(Pop {
            group: "g".into(),
            topic: "t".into(),
            queue: None,
            client: 1,
            count: 1 + self.random.below(4) as u32,
            tags: Vec::new(),
            hide_ms: 1_000 + self.random.below(5_000),
            renews: false,
            from_first: false,
            attempt: 0,
            is_ordered: false,
            id: 0,
        }));
        let CommandResult::Popped(found) = popped else {
            panic!("{popped:?}");
        };
        for one in &found {
            let given = (self.log.body(one.place), self.log.receipt("g", one));
            self.given.push(given);
        }
        found.len()
    }

    /// Acknowledges a random in-flight message or changes its invisible time.
    fn end(&mut self) {
        if self.given.is_empty() {
            return;
        }
        let nth = self.random.below(self.given.len() as u64) as usize;
        let (body, receipt) = self.given.swap_remove(nth);
        if self.random.chance(1, 4) {
            let ms = self.random.below(5_000);
            self.log.apply(Command::Hide { receipt, ms });
            return;
        }
        match self.log.apply(Command::Ack(vec![receipt])) {
            CommandResult::Each(outcomes) if outcomes[0] == Ok(()) => drop(self.done.insert(body)),
            CommandResult::Each(outcomes) => assert_eq!(outcomes[0], Err(Rejection::OldReceipt)),
            other => panic!("{other:?}"),
        }
    }

    /// Reads some messages as a pull consumer does: queries the offset, pulls, then commits.
    fn read(&mut self, topic: &str) {
        let asked = self.offset(topic);
        let claim = Command::Claim {
            group: "g".into(),
            topic: topic.into(),
            queue: 0,
            ms: 60_000,
        };
        let from = match self.log.apply(claim) {
            CommandResult::Claimed(from) => from,
            // The retry topic does not exist until the first retry.
            CommandResult::Refused(Rejection::NoTopic(_)) => return,
            other => panic!("{other:?}"),
        };
        let count = 1 + self.random.below(6) as usize;
        let records = self
            .log
            .records(topic, 0, asked.max(from))
            .into_iter()
            .take(count);
        let found: Vec<(u64, Position)> = records.map(|(offset, it)| (offset, it.place)).collect();
        for (offset, place) in &found {
            if self.random.chance(1, 4) {
                let back = Back {
                    group: "g".into(),
                    place: *place,
                    tag: 0,
                    id: 0,
                    after_ms: Some(self.random.below(5_000)),
                    times_max: RETRIES_MAX,
                    bytes: 0,
                    from: Some((topic.into(), 0, *offset)),
                };
                assert_eq!(self.log.apply(Command::Back(back)), CommandResult::Done);
            } else {
                self.done.insert(self.log.body(*place));
            }
        }
        if let Some((last, _)) = found.last() {
            self.log.apply(Command::Consumed {
                group: "g".into(),
                offsets: vec![(topic.into(), 0, last + 1)],
            });
        }
    }

    fn offset(&self, topic: &str) -> u64 {
        let state = self.log.state.lock();
        let progress = state.group("g").and_then(|group| group.progress(topic, 0));
        progress.and_then(|progress| progress.offset).unwrap_or(0)
    }

    fn step(&mut self) {
        match self.random.below(12) {
            0..=3 => self.send(),
            4 | 5 => drop(self.pop()),
            6 | 7 => self.end(),
            8 => self.read("t"),
            9 => self.read(&retry_topic("g")),
            10 => drop(self.log.apply(Command::Unclaim("g".into()))),
            _ => {
                let ms = self.random.below(8_000);
                self.log.wait(ms);
            }
        }
        if self.random.chance(1, 40) {
            self.log.seal();
        }
        if self.random.chance(1, 20) {
            self.log.restore();
        }
    }

    /// Checks that every message before the committed offset is consumed, scheduled for a retry, or
    /// a dead letter.
    fn check(&self) -> Result<(), String> {
        let passed = self.offset("t");
        let state = self.log.state.lock().frozen();
        let group = "g".into();
        for (offset, record) in self.log.records("t", 0, 0) {
            let body = (offset + 1).to_string();
            let comes_again = state.copies_of(record.place, &group).next().is_some();
            if offset < passed && !self.done.contains(&body) && !comes_again {
                return Err(format!("message {body} is lost, the group is at {passed}"));
            }
        }
        Ok(())
    }
}

#[test]
fn no_message_is_lost_between_both_kinds_of_consumers() {
    let mut dead = 0;
    for seed in 0..diwan_sim::sample_size(200) {
        let mut world = World::new(seed);
        for step in 0..200 {
            world.step();
            world
                .check()
                .unwrap_or_else(|why| panic!("seed {seed}, step {step}: {why}"));
        }
        // Finally, a pop consumer must receive all remaining messages.
        world.log.apply(Command::Unclaim("g".into()));
        for _ in 0..100 {
            while world.pop() > 0 {}
            for (body, receipt) in std::mem::take(&mut world.given) {
                if let CommandResult::Each(outcomes) = world.log.apply(Command::Ack(vec![receipt]))
                    && outcomes[0].is_ok()
                {
                    world.done.insert(body);
                }
            }
            world.log.wait(1_000);
        }
        let letters: BTreeSet<String> = world.log.bodies("%DLQ%g", 0).into_iter().collect();
        dead += letters.len();
        for number in 1..=world.sent {
            let body = number.to_string();
            assert!(
                world.done.contains(&body) || letters.contains(&body),
                "seed {seed}: message {body} never came"
            );
        }
        assert!(world.log.bodies("%RETRY%g", 0).is_empty(), "seed {seed}");
    }
    assert!(dead > 0);
}
