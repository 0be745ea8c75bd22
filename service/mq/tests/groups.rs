//! Tests of consumer groups: offsets, pops, retries and dead letters.

use diwan_mq::state::{
    Back, Command, CommandResult, Delivery, GroupConfig, Pop, Position, READABLE, Receipt,
    Rejection, Selection, VERSION, checksum,
};

use crate::log::{Log, message};

pub const HIDDEN_MS: u64 = 10_000;

pub fn pop(count: u32) -> Pop {
    Pop {
        group: "g".into(),
        topic: "t".into(),
        queue: None,
        client: 1,
        count,
        tags: Vec::new(),
        hide_ms: HIDDEN_MS,
        renews: false,
        from_first: false,
        attempt: 0,
        is_ordered: false,
        id: 0,
    }
}

impl Log {
    pub fn pop(&mut self, pop: Pop) -> Vec<Delivery> {
        match self.apply(Command::Pop(pop)) {
            CommandResult::Popped(found) => found,
            other => panic!("{other:?}"),
        }
    }

    /// Pops messages and returns each body with its delivery attempt.
    pub fn popped(&mut self, count: u32) -> Vec<(String, u32)> {
        let found = self.pop(pop(count));
        found
            .iter()
            .map(|one| (self.body(one.place), one.attempt))
            .collect()
    }

    pub fn ack(&mut self, receipt: Receipt) -> Result<(), Rejection> {
        match self.apply(Command::Ack(vec![receipt])) {
            CommandResult::Each(outcomes) => outcomes[0].clone(),
            other => panic!("{other:?}"),
        }
    }

    pub fn offset(&self) -> Option<u64> {
        let state = self.state.lock();
        state.group("g")?.progress("t", 0)?.offset
    }
}

pub fn group(retries_max: u32, is_ordered: bool) -> Command {
    Command::Group(GroupConfig {
        retries_max,
        is_ordered,
        ..GroupConfig::new("g")
    })
}

#[test]
fn what_is_not_acknowledged_comes_again_and_is_a_dead_letter_in_the_end() {
    let mut log = Log::default();
    log.apply(group(1, false));
    for body in ["done", "forgotten"] {
        log.put(message(body));
    }
    let found = log.pop(pop(9));
    assert_eq!(found.len(), 2);
    assert!(log.popped(9).is_empty());
    assert_eq!(log.offset(), Some(0));
    let receipt = log.receipt("g", &found[0]);
    log.restore();
    assert_eq!(log.ack(receipt.clone()), Ok(()));
    assert_eq!(log.ack(receipt), Err(Rejection::OldReceipt));
    assert_eq!(log.offset(), Some(1));
    log.wait(HIDDEN_MS);
    assert_eq!(log.popped(9), [("forgotten".to_owned(), 2)]);
    let late = log.receipt("g", &found[1]);
    assert_eq!(log.ack(late), Err(Rejection::OldReceipt));
    log.wait(HIDDEN_MS);
    assert!(log.popped(9).is_empty());
    assert_eq!(log.bodies("%DLQ%g", 0), ["forgotten"]);
    assert_eq!(log.offset(), Some(2));
}

#[test]
fn a_new_time_to_hide_makes_the_old_receipt_void() {
    let mut log = Log::default();
    log.put(message("m"));
    let found = log.pop(pop(1));
    let receipt = log.receipt("g", &found[0]);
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
    log.wait(24_999);
    assert!(log.popped(1).is_empty());
    let newer = Receipt { number, ..receipt };
    assert_eq!(log.apply(Command::Bury(newer)), CommandResult::Done);
    assert_eq!(log.bodies("%DLQ%g", 0), ["m"]);
    log.wait(HIDDEN_MS);
    assert!(log.popped(1).is_empty());
}

#[test]
fn a_member_that_lives_keeps_its_messages_for_three_hours_at_most() {
    let mut log = Log::default();
    log.put(message("m"));
    let mine = Pop {
        renews: true,
        ..pop(1)
    };
    log.pop(mine);
    for _ in 1..3 * 3_600 / 8 {
        log.wait(8_000);
        assert!(log.popped(1).is_empty());
        log.apply(Command::Renew {
            group: "g".into(),
            client: 1,
            ms: HIDDEN_MS,
        });
    }
    log.wait(8_000);
    assert_eq!(log.popped(1), [("m".to_owned(), 2)]);
}

#[test]
fn where_order_counts_the_next_one_waits() {
    the_next_one_waits(VERSION, 4);
    // Log version 2 has no dead letters for ordered groups.
    the_next_one_waits(2, 1);
}

fn the_next_one_waits(version: u32, retries_max: u32) {
    let mut log = Log::default();
    log.version = version;
    log.apply(group(retries_max, true));
    for body in ["a", "b", "c"] {
        log.put(message(body));
    }
    let attempt = Pop {
        attempt: 7,
        ..pop(2)
    };
    let first = log.pop(attempt.clone());
    assert_eq!(first.len(), 2);
    assert!(log.popped(9).is_empty());
    // Repeating the attempt after a lost response returns the same messages.
    let again = log.pop(attempt);
    assert_eq!(
        again.iter().map(|one| one.offset).collect::<Vec<_>>(),
        [0, 1]
    );
    let done = log.receipt("g", &again[0]);
    assert_eq!(log.ack(done), Ok(()));
    assert!(log.popped(9).is_empty());
    for attempt in 2..5 {
        log.wait(HIDDEN_MS);
        assert_eq!(log.popped(9), [("b".to_owned(), attempt)]);
    }
    log.wait(HIDDEN_MS);
    let last = log.pop(pop(1));
    let done = log.receipt("g", &last[0]);
    assert_eq!(log.ack(done), Ok(()));
    assert_eq!(log.popped(9), [("c".to_owned(), 1)]);
}

#[test]
fn an_ordered_retry_is_followed_by_the_messages_that_were_acknowledged_early() {
    for (version, repeated) in [(3, &["a"][..]), (4, &["a", "b", "c"])] {
        let mut log = Log::at_version(version);
        log.apply(group(1, true));
        for body in ["a", "b", "c", "d"] {
            log.put(message(body));
        }
        for expected in [&["a", "b", "c"][..], repeated] {
            let found = log.pop(pop(3));
            let bodies: Vec<_> = found.iter().map(|one| log.body(one.place)).collect();
            assert_eq!(bodies, expected);
            for one in &found[1..] {
                assert_eq!(log.ack(log.receipt("g", one)), Ok(()));
            }
            log.restore();
            log.wait(HIDDEN_MS);
        }
        // The first message has used its retry. The acknowledged ones are not repeated after that.
        assert_eq!(log.popped(3), [("d".to_owned(), 1)]);
        assert_eq!(log.bodies("%DLQ%g", 0), ["a"]);
        let is_readable = log.topic("%DLQ%g").config.perm & READABLE != 0;
        assert_eq!(is_readable, version == 4);
    }
}

#[test]
fn a_filtered_pop_never_passes_a_message_that_was_not_evaluated() {
    let mut log = Log::default();
    let places = ["a", "b", "c", "d", "e"].map(|body| log.put(message(body)).place);
    for (offsets, first, matches, expected, next) in [
        // These selections start too late, or describe other messages.
        (1..3, places[1], vec![2], vec![], 0),
        (0..3, places[4], vec![2], vec![], 0),
        (0..3, places[0], vec![1], vec![1], 3),
        // A concurrent consumer has selected some of the same messages.
        (0..4, places[0], vec![1, 3], vec![3], 4),
    ] {
        let selection = Selection {
            queue: 0,
            offsets,
            first,
            matches,
        };
        let result = log.apply(Command::PopSelected(pop(9), vec![selection]));
        let CommandResult::Popped(found) = result else {
            panic!("{result:?}");
        };
        assert_eq!(Vec::from_iter(found.iter().map(|it| it.offset)), expected);
        let state = log.state.lock();
        let progress = state.group("g").unwrap().progress("t", 0).unwrap();
        assert_eq!(progress.untouched(), Some(next));
    }
}

#[test]
fn tags_are_chosen_by_the_index() {
    let mut log = Log::default();
    for (body, tag) in [("a", "x"), ("b", "y"), ("c", "x")] {
        let mut put = message(body);
        put.tag = checksum(tag);
        log.put(put);
    }
    let found = log.pop(Pop {
        tags: vec![checksum("y")],
        ..pop(9)
    });
    assert_eq!(found.iter().map(|one| one.offset).collect::<Vec<_>>(), [1]);
    // Messages that the filter skipped count as consumed.
    let receipt = log.receipt("g", &found[0]);
    assert_eq!(log.ack(receipt), Ok(()));
    assert_eq!(log.offset(), Some(3));
}

#[test]
fn a_message_that_is_sent_back_comes_again_later_and_then_never() {
    let mut log = Log::default();
    log.apply(group(16, false));
    let mut place = log.put(message("m")).place;
    let back = |place| {
        Command::Back(Back {
            group: "g".into(),
            place,
            tag: 0,
            id: 0,
            after_ms: Some(1_000),
            times_max: 2,
            bytes: 0,
            from: None,
        })
    };
    for times in 1..=2 {
        assert_eq!(log.apply(back(place)), CommandResult::Done);
        log.wait(999);
        assert_eq!(log.bodies("%RETRY%g", 0).len(), times - 1);
        log.wait(1);
        log.restore();
        let topic = log.topic("%RETRY%g");
        place = topic
            .queue(0)
            .unwrap()
            .unsealed(times as u64 - 1)
            .unwrap()
            .place;
        assert_eq!(log.body(place), "m");
    }
    assert_eq!(log.apply(back(place)), CommandResult::Done);
    assert_eq!(log.bodies("%DLQ%g", 0), ["m"]);
    // Consumed retries are deleted, because no other group reads them.
    log.apply(Command::Consumed {
        group: "g".into(),
        offsets: vec![("%RETRY%g".into(), 0, 2)],
    });
    assert!(log.bodies("%RETRY%g", 0).is_empty());
    assert_eq!(
        log.apply(back(place)),
        CommandResult::Refused(Rejection::OldReceipt)
    );
    assert_eq!(
        log.apply(back(Position::copy(99))),
        CommandResult::Refused(Rejection::OldReceipt)
    );
}

#[test]
fn a_queue_is_locked_for_a_minute() {
    let mut log = Log::default();
    let lock = |client: &str, ms| Command::Lock {
        group: "g".into(),
        client: client.to_owned(),
        queues: vec![("t".into(), 0), ("t".into(), 1)],
        ms,
    };
    let both = CommandResult::Locked(vec![("t".into(), 0), ("t".into(), 1)]);
    assert_eq!(log.apply(lock("one", 60_000)), both);
    assert_eq!(
        log.apply(lock("two", 60_000)),
        CommandResult::Locked(Vec::new())
    );
    assert_eq!(log.apply(lock("two", 0)), CommandResult::Locked(Vec::new()));
    log.wait(59_999);
    assert_eq!(log.apply(lock("one", 60_000)), both);
    log.wait(60_000);
    assert_eq!(log.apply(lock("two", 60_000)), both);
    assert_eq!(log.apply(lock("two", 0)), both);
    assert_eq!(log.apply(lock("one", 60_000)), both);
}

#[test]
fn a_reset_counts_until_members_know_it() {
    let mut log = Log::default();
    for body in ["a", "b", "c"] {
        log.put(message(body));
    }
    let said = |offset| Command::Consumed {
        group: "g".into(),
        offsets: vec![("t".into(), 0, offset)],
    };
    log.apply(said(3));
    log.apply(Command::Reset {
        group: "g".into(),
        offsets: vec![("t".into(), 0, 1)],
    });
    log.apply(said(3));
    assert_eq!(log.offset(), Some(1));
    log.apply(Command::ResetKnown {
        group: "g".into(),
        topic: "t".into(),
        queue: 0,
    });
    log.apply(said(2));
    assert_eq!(log.offset(), Some(2));
    // A pop consumer also resumes from that offset.
    assert_eq!(log.popped(9), [("c".to_owned(), 1)]);
}

fn claim(queue: u32) -> Command {
    Command::Claim {
        group: "g".into(),
        topic: "t".into(),
        queue,
        ms: 60_000,
    }
}

#[test]
fn what_one_reads_by_offsets_and_refuses_another_is_given() {
    let mut log = Log::default();
    log.apply(group(2, false));
    let place = log.put(message("refused")).place;
    log.apply(Command::Consumed {
        group: "g".into(),
        offsets: vec![("t".into(), 0, 1)],
    });
    log.apply(Command::Back(Back {
        group: "g".into(),
        place,
        tag: 0,
        id: 0,
        after_ms: Some(1_000),
        times_max: 2,
        bytes: 0,
        from: None,
    }));
    assert!(log.popped(9).is_empty());
    log.wait(1_000);
    log.put(message("new"));
    let found = log.pop(pop(9));
    let given: Vec<_> = found
        .iter()
        .map(|one| (log.body(one.place), one.is_retry))
        .collect();
    assert_eq!(
        given,
        [("refused".to_owned(), true), ("new".to_owned(), false)]
    );
    log.restore();
    let done = log.receipt("g", &found[1]);
    assert_eq!(log.ack(done), Ok(()));
    // One pull and two pops exhaust the message's retries.
    log.wait(HIDDEN_MS);
    assert_eq!(log.popped(9), [("refused".to_owned(), 2)]);
    log.wait(HIDDEN_MS);
    assert!(log.popped(9).is_empty());
    assert_eq!(log.bodies("%DLQ%g", 0), ["refused"]);
    assert!(log.bodies("%RETRY%g", 0).is_empty());
}

#[test]
fn what_one_was_given_and_has_not_done_another_reads() {
    let mut log = Log::default();
    log.apply(group(2, false));
    for body in ["a", "b", "c"] {
        log.put(message(body));
    }
    let found = log.pop(pop(2));
    let done = log.receipt("g", &found[1]);
    assert_eq!(log.ack(done), Ok(()));
    log.restore();
    assert_eq!(log.apply(claim(0)), CommandResult::Claimed(2));
    let late = log.receipt("g", &found[0]);
    assert_eq!(log.ack(late), Err(Rejection::OldReceipt));
    // A stale commit from before the claim does not move the offset back.
    log.apply(Command::Consumed {
        group: "g".into(),
        offsets: vec![("t".into(), 0, 0)],
    });
    assert_eq!(log.offset(), Some(2));
    assert!(log.popped(9).is_empty());
    assert!(log.bodies("%RETRY%g", 0).is_empty());
    log.wait(HIDDEN_MS);
    assert_eq!(log.bodies("%RETRY%g", 0), ["a"]);
    log.apply(Command::Unclaim("g".into()));
    assert_eq!(log.popped(9), [("a".to_owned(), 1), ("c".to_owned(), 1)]);
}

#[test]
fn where_order_counts_the_next_reader_begins_with_what_is_not_done() {
    let mut log = Log::default();
    log.apply(group(2, true));
    for body in ["a", "b", "c"] {
        log.put(message(body));
    }
    let found = log.pop(pop(2));
    let done = log.receipt("g", &found[0]);
    assert_eq!(log.ack(done), Ok(()));
    assert_eq!(
        log.apply(claim(0)),
        CommandResult::Refused(Rejection::InUse)
    );
    log.wait(HIDDEN_MS);
    assert_eq!(log.apply(claim(0)), CommandResult::Claimed(1));
    assert!(log.popped(9).is_empty());
    log.wait(60_000);
    assert_eq!(log.popped(9), [("b".to_owned(), 1), ("c".to_owned(), 1)]);
}

#[test]
fn a_receipt_may_say_until_when_a_message_was_hidden() {
    let mut log = Log::default();
    log.put(message("m"));
    let found = log.pop(pop(1));
    assert_eq!(found[0].until_ms, log.now_ms + HIDDEN_MS);
    let receipt = |until_ms| Receipt {
        number: 0,
        until_ms: Some(until_ms),
        ..log.receipt("g", &found[0])
    };
    let (wrong, right) = (receipt(1), receipt(found[0].until_ms));
    assert_eq!(log.ack(wrong), Err(Rejection::OldReceipt));
    let hidden = log.apply(Command::Hide {
        receipt: right.clone(),
        ms: 500,
    });
    assert_eq!(hidden, CommandResult::Receipt(log.now_ms + 500));
    assert_eq!(log.ack(right.clone()), Err(Rejection::OldReceipt));
    let newer = Receipt {
        until_ms: Some(log.now_ms + 500),
        ..right
    };
    assert_eq!(log.ack(newer), Ok(()));
}

#[test]
fn a_group_with_order_gets_messages_again_in_order_until_they_are_dead_letters() {
    let mut log = Log::default();
    log.apply(group(1, true));
    let [place, ..] = ["a", "b", "c"].map(|body| log.put(message(body)).place);
    let given = log.pop(pop(2));
    let receipt = log.receipt("g", &given[1]);
    log.apply(Command::Hide { receipt, ms: 1 });
    log.wait(HIDDEN_MS);
    assert_eq!(log.popped(2), [("a".into(), 2), ("b".into(), 1)]);
    log.wait(HIDDEN_MS);
    assert_eq!(log.popped(2), [("b".into(), 1)]);
    assert_eq!(log.bodies("%DLQ%g", 0), ["a"]);
    // An operator resends the dead letter.
    log.apply(Command::Back(Back {
        group: "g".into(),
        place,
        tag: 0,
        id: 0,
        after_ms: Some(0),
        times_max: u32::MAX,
        bytes: 0,
        from: None,
    }));
    assert_eq!(log.popped(2), [("a".into(), 1)]);
}

#[test]
fn a_new_group_begins_with_old_messages_if_it_says_so() {
    for from_first in [false, true] {
        let mut log = Log::default();
        log.put(message("old"));
        log.wait(7_200_000);
        assert_eq!(
            log.pop(Pop {
                from_first,
                ..pop(1)
            })
            .len(),
            usize::from(from_first)
        );
    }
}

#[test]
fn a_group_that_had_enough_of_one_queue_misses_nothing_in_the_next() {
    let mut log = Log::default();
    log.put(message("first"));
    assert_eq!(log.popped(1).len(), 1);
    let mut later = message("while it is away");
    later.queue = 1;
    log.put(later);
    log.wait(7_200_000);
    assert!(log.popped(9).contains(&("while it is away".into(), 1)));
}
