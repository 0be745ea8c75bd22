//! Randomised test of a group that alternates between pull and pop consumers. Every message must be
//! consumed, pending or a dead letter.

use std::collections::BTreeSet;

use diwan_service_mq::state::{
    Command, CommandResult, GroupConfig, Pop, Position, Receipt, Rejection, SendBack, retry_topic,
};
use diwan_sim_cluster::Random;

use crate::log::{TestLog, test_message};

const RETRIES_MAX: u32 = 3;

struct MixedConsumers {
    log: TestLog,
    random: Random,
    sent: u32,
    consumed: BTreeSet<String>,
    in_flight: Vec<(String, Receipt)>,
}

/// A message that the group's committed offset has passed although it was never handled.
#[derive(Debug, thiserror::Error)]
#[error("message {body} is lost, the group is at {committed}")]
struct Violation {
    body: String,
    committed: u64,
}

impl MixedConsumers {
    fn new(seed: u64) -> Self {
        let mut log = TestLog::default();
        log.apply(Command::Group(GroupConfig {
            retries_max: RETRIES_MAX,
            ..GroupConfig::new("g")
        }));

        Self {
            log,
            random: Random::new(seed),
            sent: 0,
            consumed: BTreeSet::new(),
            in_flight: Vec::new(),
        }
    }

    fn send_message(&mut self) {
        self.sent += 1;
        self.log.put(test_message(&self.sent.to_string()));
    }

    fn pop_some(&mut self) -> usize {
        self.log
            .load_records_if_needed("g", 0, 1 + self.random.below(8) as usize);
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

        let CommandResult::Popped(deliveries) = popped else {
            panic!("{popped:?}");
        };
        for delivery in &deliveries {
            let entry = (
                self.log.body(delivery.place),
                self.log.receipt_for("g", delivery),
            );
            self.in_flight.push(entry);
        }

        deliveries.len()
    }

    /// Acknowledges a random in-flight message or changes its invisible time.
    fn finish_random_delivery(&mut self) {
        if self.in_flight.is_empty() {
            return;
        }

        let index = self.random.below(self.in_flight.len() as u64) as usize;
        let (body, receipt) = self.in_flight.swap_remove(index);
        if self.random.chance(1, 4) {
            let ms = self.random.below(5_000);
            self.log.apply(Command::Hide { receipt, ms });
            return;
        }

        match self.log.apply(Command::Ack(vec![receipt])) {
            CommandResult::Each(outcomes) if outcomes[0] == Ok(()) => {
                self.consumed.insert(body);
            }
            CommandResult::Each(outcomes) => assert_eq!(outcomes[0], Err(Rejection::OldReceipt)),
            other => panic!("{other:?}"),
        }
    }

    /// Reads some messages as a pull consumer does: queries the offset, pulls, then commits.
    fn pull_some(&mut self, topic: &str) {
        let committed = self.committed_offset(topic);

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
            .records(topic, 0, committed.max(from))
            .into_iter()
            .take(count);
        let pulled: Vec<(u64, Position)> = records
            .map(|(offset, record)| (offset, record.place))
            .collect();

        // One message in four is sent back for a retry.
        for (offset, position) in &pulled {
            if self.random.chance(1, 4) {
                let back = SendBack {
                    group: "g".into(),
                    place: *position,
                    tag: 0,
                    id: 0,
                    after_ms: Some(self.random.below(5_000)),
                    level: 0,
                    times_max: RETRIES_MAX,
                    bytes: 0,
                    from: Some((topic.into(), 0, *offset)),
                };
                assert_eq!(self.log.apply(Command::Back(back)), CommandResult::Done);
            } else {
                self.consumed.insert(self.log.body(*position));
            }
        }

        if let Some((last, _)) = pulled.last() {
            self.log.apply(Command::Consumed {
                group: "g".into(),
                offsets: vec![(topic.into(), 0, last + 1)],
            });
        }
    }

    fn committed_offset(&self, topic: &str) -> u64 {
        let state = self.log.state.lock();
        let progress = state.group("g").and_then(|group| group.progress(topic, 0));
        progress.and_then(|progress| progress.offset).unwrap_or(0)
    }

    fn run_random_step(&mut self) {
        match self.random.below(12) {
            0..=3 => self.send_message(),
            4 | 5 => drop(self.pop_some()),
            6 | 7 => self.finish_random_delivery(),
            8 => self.pull_some("t"),
            9 => self.pull_some(&retry_topic("g")),
            10 => drop(self.log.apply(Command::Unclaim("g".into()))),
            _ => {
                let ms = self.random.below(8_000);
                self.log.advance_time(ms);
            }
        }

        if self.random.chance(1, 40) {
            self.log.seal_and_write();
        }
        if self.random.chance(1, 20) {
            self.log.restore_from_snapshot();
        }
    }

    /// Checks that every message before the committed offset is consumed, scheduled for a retry, or
    /// a dead letter.
    fn check_no_message_is_lost(&self) -> Result<(), Violation> {
        let committed = self.committed_offset("t");
        let state = self.log.state.lock().frozen_view();
        let group = "g".into();
        for (offset, record) in self.log.records("t", 0, 0) {
            let body = (offset + 1).to_string();
            let is_retried = state.copies_of(record.place, &group).next().is_some();
            if offset < committed && !self.consumed.contains(&body) && !is_retried {
                return Err(Violation { body, committed });
            }
        }
        Ok(())
    }
}

#[test]
fn no_message_is_lost_when_pull_and_pop_consumers_alternate() {
    let mut dead_letter_count = 0;
    for seed in 0..diwan_sim_cluster::sample_size(200) {
        let mut simulation = MixedConsumers::new(seed);
        for step in 0..200 {
            simulation.run_random_step();
            simulation
                .check_no_message_is_lost()
                .unwrap_or_else(|error| panic!("seed {seed}, step {step}: {error}"));
        }

        // Finally, a pop consumer must receive all remaining messages.
        simulation.log.apply(Command::Unclaim("g".into()));
        for _ in 0..100 {
            while simulation.pop_some() > 0 {}
            for (body, receipt) in std::mem::take(&mut simulation.in_flight) {
                if let CommandResult::Each(outcomes) =
                    simulation.log.apply(Command::Ack(vec![receipt]))
                    && outcomes[0].is_ok()
                {
                    simulation.consumed.insert(body);
                }
            }
            simulation.log.advance_time(1_000);
        }

        let dead_letters: BTreeSet<String> =
            simulation.log.bodies("%DLQ%g", 0).into_iter().collect();
        dead_letter_count += dead_letters.len();
        for number in 1..=simulation.sent {
            let body = number.to_string();
            assert!(
                simulation.consumed.contains(&body) || dead_letters.contains(&body),
                "seed {seed}: message {body} never came"
            );
        }
        assert!(
            simulation.log.bodies("%RETRY%g", 0).is_empty(),
            "seed {seed}"
        );
    }

    assert!(dead_letter_count > 0);
}
