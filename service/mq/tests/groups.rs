//! Tests of consumer groups: offsets, pops, retries and dead letters.

use diwan_service_mq::state::{
    Command, CommandResult, Delivery, FilterSelection, GroupConfig, Pop, Position, READABLE,
    Receipt, Rejection, SendBack, VERSION, checksum,
};

use crate::log::{TestLog, test_message};

pub const INVISIBLE_MS: u64 = 10_000;

pub fn pop_request(count: u32) -> Pop {
    Pop {
        group: "g".into(),
        topic: "t".into(),
        queue: None,
        client: 1,
        count,
        tags: Vec::new(),
        hide_ms: INVISIBLE_MS,
        renews: false,
        from_first: false,
        attempt: 0,
        is_ordered: false,
        id: 0,
    }
}

impl TestLog {
    pub fn pop(&mut self, pop: Pop) -> Vec<Delivery> {
        match self.apply(Command::Pop(pop)) {
            CommandResult::Popped(deliveries) => deliveries,
            other => panic!("{other:?}"),
        }
    }

    /// Pops messages and returns each body with its delivery attempt.
    pub fn pop_bodies(&mut self, count: u32) -> Vec<(String, u32)> {
        let deliveries = self.pop(pop_request(count));
        deliveries
            .iter()
            .map(|delivery| (self.body(delivery.place), delivery.attempt))
            .collect()
    }

    pub fn ack(&mut self, receipt: Receipt) -> Result<(), Rejection> {
        match self.apply(Command::Ack(vec![receipt])) {
            CommandResult::Each(outcomes) => outcomes[0].clone(),
            other => panic!("{other:?}"),
        }
    }

    pub fn committed_offset(&self) -> Option<u64> {
        let state = self.state.lock();
        state.group("g")?.progress("t", 0)?.offset
    }
}

pub fn group_command(retries_max: u32, is_ordered: bool) -> Command {
    Command::Group(GroupConfig {
        retries_max,
        is_ordered,
        ..GroupConfig::new("g")
    })
}

#[test]
fn unacknowledged_message_is_redelivered_and_then_dead_lettered() {
    let mut log = TestLog::default();
    log.apply(group_command(1, false));
    for body in ["done", "forgotten"] {
        log.put(test_message(body));
    }

    let deliveries = log.pop(pop_request(9));
    assert_eq!(deliveries.len(), 2);
    assert!(log.pop_bodies(9).is_empty());
    assert_eq!(log.committed_offset(), Some(0));

    let receipt = log.receipt_for("g", &deliveries[0]);
    log.restore_from_snapshot();
    assert_eq!(log.ack(receipt.clone()), Ok(()));
    assert_eq!(log.ack(receipt), Err(Rejection::OldReceipt));
    assert_eq!(log.committed_offset(), Some(1));

    log.advance_time(INVISIBLE_MS);
    assert_eq!(log.pop_bodies(9), [("forgotten".to_owned(), 2)]);
    let stale_receipt = log.receipt_for("g", &deliveries[1]);
    assert_eq!(log.ack(stale_receipt), Err(Rejection::OldReceipt));

    log.advance_time(INVISIBLE_MS);
    assert!(log.pop_bodies(9).is_empty());
    assert_eq!(log.bodies("%DLQ%g", 0), ["forgotten"]);
    assert_eq!(log.committed_offset(), Some(2));
}

#[test]
fn changing_the_invisible_time_invalidates_the_old_receipt() {
    let mut log = TestLog::default();
    log.put(test_message("m"));
    let deliveries = log.pop(pop_request(1));
    let receipt = log.receipt_for("g", &deliveries[0]);

    let hide = |receipt: &Receipt, ms| Command::Hide {
        receipt: receipt.clone(),
        ms,
    };
    let CommandResult::Receipt(number) = log.apply(hide(&receipt, 25_000)) else {
        panic!("refused");
    };
    assert_eq!(
        log.apply(hide(&receipt, 1)),
        CommandResult::Refused(Rejection::OldReceipt)
    );

    log.advance_time(24_999);
    assert!(log.pop_bodies(1).is_empty());
    let newer = Receipt { number, ..receipt };
    assert_eq!(log.apply(Command::Bury(newer)), CommandResult::Done);
    assert_eq!(log.bodies("%DLQ%g", 0), ["m"]);
    log.advance_time(INVISIBLE_MS);
    assert!(log.pop_bodies(1).is_empty());
}

#[test]
fn heartbeats_renew_invisibility_for_at_most_three_hours() {
    let mut log = TestLog::default();
    log.put(test_message("m"));
    let renewing_pop = Pop {
        renews: true,
        ..pop_request(1)
    };
    log.pop(renewing_pop);

    for _ in 1..3 * 3_600 / 8 {
        log.advance_time(8_000);
        assert!(log.pop_bodies(1).is_empty());
        log.apply(Command::Renew {
            group: "g".into(),
            client: 1,
            ms: INVISIBLE_MS,
        });
    }

    log.advance_time(8_000);
    assert_eq!(log.pop_bodies(1), [("m".to_owned(), 2)]);
}

#[test]
fn ordered_group_waits_for_acknowledgement_before_the_next_message() {
    assert_ordered_delivery_blocks_later_messages(VERSION, 4);
    // Log version 2 has no dead letters for ordered groups.
    assert_ordered_delivery_blocks_later_messages(2, 1);
}

/// Checks that an ordered group gets no later message while an earlier one is unacknowledged.
fn assert_ordered_delivery_blocks_later_messages(version: u32, retries_max: u32) {
    let mut log = TestLog::default();
    log.version = version;
    log.apply(group_command(retries_max, true));
    for body in ["a", "b", "c"] {
        log.put(test_message(body));
    }

    let attempt = Pop {
        attempt: 7,
        ..pop_request(2)
    };
    let first = log.pop(attempt.clone());
    assert_eq!(first.len(), 2);
    assert!(log.pop_bodies(9).is_empty());

    // Repeating the attempt after a lost response returns the same messages.
    let repeated = log.pop(attempt);
    assert_eq!(
        repeated
            .iter()
            .map(|delivery| delivery.offset)
            .collect::<Vec<_>>(),
        [0, 1]
    );

    // Acknowledging only `a` leaves `b` in flight. It is redelivered after each timeout.
    let receipt = log.receipt_for("g", &repeated[0]);
    assert_eq!(log.ack(receipt), Ok(()));
    assert!(log.pop_bodies(9).is_empty());

    for attempt in 2..5 {
        log.advance_time(INVISIBLE_MS);
        assert_eq!(log.pop_bodies(9), [("b".to_owned(), attempt)]);
    }

    // Once `b` is acknowledged, `c` is delivered.
    log.advance_time(INVISIBLE_MS);
    let last = log.pop(pop_request(1));
    let receipt = log.receipt_for("g", &last[0]);
    assert_eq!(log.ack(receipt), Ok(()));
    assert_eq!(log.pop_bodies(9), [("c".to_owned(), 1)]);
}

#[test]
fn an_ordered_retry_is_followed_by_the_messages_that_were_acknowledged_early() {
    for (version, repeated) in [(3, &["a"][..]), (4, &["a", "b", "c"])] {
        let mut log = TestLog::at_version(version);
        log.apply(group_command(1, true));
        for body in ["a", "b", "c", "d"] {
            log.put(test_message(body));
        }

        for expected in [&["a", "b", "c"][..], repeated] {
            let deliveries = log.pop(pop_request(3));
            let bodies: Vec<_> = deliveries
                .iter()
                .map(|delivery| log.body(delivery.place))
                .collect();
            assert_eq!(bodies, expected);
            for delivery in &deliveries[1..] {
                assert_eq!(log.ack(log.receipt_for("g", delivery)), Ok(()));
            }
            log.restore_from_snapshot();
            log.advance_time(INVISIBLE_MS);
        }

        // The first message has used its retry. The acknowledged ones are not repeated after that.
        assert_eq!(log.pop_bodies(3), [("d".to_owned(), 1)]);
        assert_eq!(log.bodies("%DLQ%g", 0), ["a"]);
        let is_readable = log.topic("%DLQ%g").config.perm & READABLE != 0;
        assert_eq!(is_readable, version == 4);
    }
}

#[test]
fn filtered_pop_never_skips_an_unevaluated_message() {
    let mut log = TestLog::default();
    let positions = ["a", "b", "c", "d", "e"].map(|body| log.put(test_message(body)).place);
    for (offsets, first, matches, expected, next) in [
        // These selections start too late, or describe other messages.
        (1..3, positions[1], vec![2], vec![], 0),
        (0..3, positions[4], vec![2], vec![], 0),
        (0..3, positions[0], vec![1], vec![1], 3),
        // A concurrent consumer has selected some of the same messages.
        (0..4, positions[0], vec![1, 3], vec![3], 4),
    ] {
        let selection = FilterSelection {
            queue: 0,
            offsets,
            first,
            matches,
        };

        let result = log.apply(Command::PopSelected(pop_request(9), vec![selection]));
        let CommandResult::Popped(deliveries) = result else {
            panic!("{result:?}");
        };

        assert_eq!(
            Vec::from_iter(deliveries.iter().map(|delivery| delivery.offset)),
            expected
        );
        let state = log.state.lock();
        let progress = state.group("g").unwrap().progress("t", 0).unwrap();
        assert_eq!(progress.first_undelivered(), Some(next));
    }
}

#[test]
fn pop_filters_by_the_tag_checksum_in_the_index() {
    let mut log = TestLog::default();
    for (body, tag) in [("a", "x"), ("b", "y"), ("c", "x")] {
        let mut put = test_message(body);
        put.tag = checksum(tag);
        log.put(put);
    }

    let deliveries = log.pop(Pop {
        tags: vec![checksum("y")],
        ..pop_request(9)
    });
    assert_eq!(
        deliveries
            .iter()
            .map(|delivery| delivery.offset)
            .collect::<Vec<_>>(),
        [1]
    );

    // Messages that the filter skipped count as consumed.
    let receipt = log.receipt_for("g", &deliveries[0]);
    assert_eq!(log.ack(receipt), Ok(()));
    assert_eq!(log.committed_offset(), Some(3));
}

#[test]
fn sent_back_message_is_retried_until_it_becomes_a_dead_letter() {
    let mut log = TestLog::default();
    log.apply(group_command(16, false));
    let mut position = log.put(test_message("m")).place;

    let send_back = |position| {
        Command::Back(SendBack {
            group: "g".into(),
            place: position,
            tag: 0,
            id: 0,
            after_ms: Some(1_000),
            level: 0,
            times_max: 2,
            bytes: 0,
            from: None,
        })
    };

    // Each of the two retries enters the retry topic exactly when its delay has passed.
    for times in 1..=2 {
        assert_eq!(log.apply(send_back(position)), CommandResult::Done);
        log.advance_time(999);
        assert_eq!(log.bodies("%RETRY%g", 0).len(), times - 1);
        log.advance_time(1);
        log.restore_from_snapshot();
        let topic = log.topic("%RETRY%g");
        position = topic
            .queue(0)
            .unwrap()
            .unsealed_record(times as u64 - 1)
            .unwrap()
            .place;
        assert_eq!(log.body(position), "m");
    }

    // The third send-back exceeds the limit.
    assert_eq!(log.apply(send_back(position)), CommandResult::Done);
    assert_eq!(log.bodies("%DLQ%g", 0), ["m"]);

    // Consumed retries are deleted, because no other group reads them.
    log.apply(Command::Consumed {
        group: "g".into(),
        offsets: vec![("%RETRY%g".into(), 0, 2)],
    });
    assert!(log.bodies("%RETRY%g", 0).is_empty());

    // A deleted or unknown copy cannot be sent back.
    assert_eq!(
        log.apply(send_back(position)),
        CommandResult::Refused(Rejection::OldReceipt)
    );
    assert_eq!(
        log.apply(send_back(Position::copy(99))),
        CommandResult::Refused(Rejection::OldReceipt)
    );
}

#[test]
fn queue_lock_excludes_other_consumers_until_it_expires() {
    let mut log = TestLog::default();
    let lock = |client: &str, ms| Command::Lock {
        group: "g".into(),
        client: client.to_owned(),
        queues: vec![("t".into(), 0), ("t".into(), 1)],
        ms,
    };

    let both_locked = CommandResult::Locked(vec![("t".into(), 0), ("t".into(), 1)]);
    assert_eq!(log.apply(lock("one", 60_000)), both_locked);
    assert_eq!(
        log.apply(lock("two", 60_000)),
        CommandResult::Locked(Vec::new())
    );
    assert_eq!(log.apply(lock("two", 0)), CommandResult::Locked(Vec::new()));

    log.advance_time(59_999);
    assert_eq!(log.apply(lock("one", 60_000)), both_locked);

    log.advance_time(60_000);
    assert_eq!(log.apply(lock("two", 60_000)), both_locked);
    assert_eq!(log.apply(lock("two", 0)), both_locked);
    assert_eq!(log.apply(lock("one", 60_000)), both_locked);
}

#[test]
fn commits_are_ignored_until_a_reset_is_acknowledged() {
    let mut log = TestLog::default();
    for body in ["a", "b", "c"] {
        log.put(test_message(body));
    }

    let commit = |offset| Command::Consumed {
        group: "g".into(),
        offsets: vec![("t".into(), 0, offset)],
    };

    log.apply(commit(3));
    log.apply(Command::Reset {
        group: "g".into(),
        offsets: vec![("t".into(), 0, 1)],
    });
    log.apply(commit(3));
    assert_eq!(log.committed_offset(), Some(1));

    log.apply(Command::ResetKnown {
        group: "g".into(),
        topic: "t".into(),
        queue: 0,
    });
    log.apply(commit(2));
    assert_eq!(log.committed_offset(), Some(2));

    // A pop consumer also resumes from that offset.
    assert_eq!(log.pop_bodies(9), [("c".to_owned(), 1)]);
}

fn claim_command(queue: u32) -> Command {
    Command::Claim {
        group: "g".into(),
        topic: "t".into(),
        queue,
        ms: 60_000,
    }
}

#[test]
fn message_sent_back_by_a_pull_consumer_reaches_a_pop_consumer() {
    let mut log = TestLog::default();
    log.apply(group_command(2, false));
    let position = log.put(test_message("refused")).place;
    log.apply(Command::Consumed {
        group: "g".into(),
        offsets: vec![("t".into(), 0, 1)],
    });

    // A pull consumer has committed the message and sends it back.
    log.apply(Command::Back(SendBack {
        group: "g".into(),
        place: position,
        tag: 0,
        id: 0,
        after_ms: Some(1_000),
        level: 0,
        times_max: 2,
        bytes: 0,
        from: None,
    }));

    // The retry is delivered after its delay, and before a new message.
    assert!(log.pop_bodies(9).is_empty());
    log.advance_time(1_000);
    log.put(test_message("new"));

    let deliveries = log.pop(pop_request(9));
    let received: Vec<_> = deliveries
        .iter()
        .map(|delivery| (log.body(delivery.place), delivery.is_retry))
        .collect();
    assert_eq!(
        received,
        [("refused".to_owned(), true), ("new".to_owned(), false)]
    );

    log.restore_from_snapshot();
    let receipt = log.receipt_for("g", &deliveries[1]);
    assert_eq!(log.ack(receipt), Ok(()));

    // One pull and two pops exhaust the message's retries.
    log.advance_time(INVISIBLE_MS);
    assert_eq!(log.pop_bodies(9), [("refused".to_owned(), 2)]);
    log.advance_time(INVISIBLE_MS);
    assert!(log.pop_bodies(9).is_empty());
    assert_eq!(log.bodies("%DLQ%g", 0), ["refused"]);
    assert!(log.bodies("%RETRY%g", 0).is_empty());
}

#[test]
fn claim_turns_unacknowledged_popped_messages_into_retries() {
    let mut log = TestLog::default();
    log.apply(group_command(2, false));
    for body in ["a", "b", "c"] {
        log.put(test_message(body));
    }

    let deliveries = log.pop(pop_request(2));
    let receipt = log.receipt_for("g", &deliveries[1]);
    assert_eq!(log.ack(receipt), Ok(()));

    log.restore_from_snapshot();
    assert_eq!(log.apply(claim_command(0)), CommandResult::Claimed(2));
    let stale_receipt = log.receipt_for("g", &deliveries[0]);
    assert_eq!(log.ack(stale_receipt), Err(Rejection::OldReceipt));

    // A stale commit from before the claim does not move the offset back.
    log.apply(Command::Consumed {
        group: "g".into(),
        offsets: vec![("t".into(), 0, 0)],
    });
    assert_eq!(log.committed_offset(), Some(2));
    assert!(log.pop_bodies(9).is_empty());
    assert!(log.bodies("%RETRY%g", 0).is_empty());

    log.advance_time(INVISIBLE_MS);
    assert_eq!(log.bodies("%RETRY%g", 0), ["a"]);
    log.apply(Command::Unclaim("g".into()));
    assert_eq!(
        log.pop_bodies(9),
        [("a".to_owned(), 1), ("c".to_owned(), 1)]
    );
}

#[test]
fn ordered_claim_starts_at_the_first_unacknowledged_message() {
    let mut log = TestLog::default();
    log.apply(group_command(2, true));
    for body in ["a", "b", "c"] {
        log.put(test_message(body));
    }

    let deliveries = log.pop(pop_request(2));
    let receipt = log.receipt_for("g", &deliveries[0]);
    assert_eq!(log.ack(receipt), Ok(()));

    assert_eq!(
        log.apply(claim_command(0)),
        CommandResult::Refused(Rejection::InUse)
    );

    log.advance_time(INVISIBLE_MS);
    assert_eq!(log.apply(claim_command(0)), CommandResult::Claimed(1));
    assert!(log.pop_bodies(9).is_empty());

    log.advance_time(60_000);
    assert_eq!(
        log.pop_bodies(9),
        [("b".to_owned(), 1), ("c".to_owned(), 1)]
    );
}

#[test]
fn receipt_can_identify_a_delivery_by_its_invisibility_deadline() {
    let mut log = TestLog::default();
    log.put(test_message("m"));
    let deliveries = log.pop(pop_request(1));
    assert_eq!(deliveries[0].until_ms, log.now_ms + INVISIBLE_MS);

    let receipt = |until_ms| Receipt {
        number: 0,
        until_ms: Some(until_ms),
        ..log.receipt_for("g", &deliveries[0])
    };
    let stale = receipt(1);
    let current = receipt(deliveries[0].until_ms);
    assert_eq!(log.ack(stale), Err(Rejection::OldReceipt));

    let result = log.apply(Command::Hide {
        receipt: current.clone(),
        ms: 500,
    });
    assert_eq!(result, CommandResult::Receipt(log.now_ms + 500));
    assert_eq!(log.ack(current.clone()), Err(Rejection::OldReceipt));

    let newer = Receipt {
        until_ms: Some(log.now_ms + 500),
        ..current
    };
    assert_eq!(log.ack(newer), Ok(()));
}

#[test]
fn ordered_group_redelivers_in_order_until_dead_lettering() {
    let mut log = TestLog::default();
    log.apply(group_command(1, true));
    let [position, ..] = ["a", "b", "c"].map(|body| log.put(test_message(body)).place);

    let deliveries = log.pop(pop_request(2));
    let receipt = log.receipt_for("g", &deliveries[1]);
    log.apply(Command::Hide { receipt, ms: 1 });

    log.advance_time(INVISIBLE_MS);
    assert_eq!(log.pop_bodies(2), [("a".into(), 2), ("b".into(), 1)]);
    log.advance_time(INVISIBLE_MS);
    assert_eq!(log.pop_bodies(2), [("b".into(), 1)]);
    assert_eq!(log.bodies("%DLQ%g", 0), ["a"]);

    // An operator resends the dead letter.
    log.apply(Command::Back(SendBack {
        group: "g".into(),
        place: position,
        tag: 0,
        id: 0,
        after_ms: Some(0),
        level: 0,
        times_max: u32::MAX,
        bytes: 0,
        from: None,
    }));
    assert_eq!(log.pop_bodies(2), [("a".into(), 1)]);
}

#[test]
fn new_group_starts_with_old_messages_only_if_requested() {
    for from_first in [false, true] {
        let mut log = TestLog::default();
        log.put(test_message("old"));
        log.advance_time(7_200_000);
        assert_eq!(
            log.pop(Pop {
                from_first,
                ..pop_request(1)
            })
            .len(),
            usize::from(from_first)
        );
    }
}

#[test]
fn full_pop_still_records_start_offsets_in_the_other_queues() {
    let mut log = TestLog::default();
    log.put(test_message("first"));
    assert_eq!(log.pop_bodies(1).len(), 1);
    let mut later = test_message("while it is away");
    later.queue = 1;
    log.put(later);
    log.advance_time(7_200_000);
    assert!(log.pop_bodies(9).contains(&("while it is away".into(), 1)));
}
