//! Pops while the index of a sealed segment is unreadable.

use diwan_mq::state::{Command, CommandResult, Pop, Postpone};

use crate::groups::{group, pop};
use crate::log::{Log, message};

const BACKOFF_MAX_MS: u64 = 30_000;

/// Returns a log with the sealed messages 0 to 2 and 3 to 5, and the unsealed message 6.
fn log_with_two_segments(is_ordered: bool) -> Log {
    let mut log = Log::default();
    log.apply(group(0, is_ordered));
    for offset in 0..7 {
        log.put(message(&offset.to_string()));
        if offset % 3 == 2 {
            log.seal();
        }
    }

    assert_eq!(consume(&mut log), [0; 0], "no records are loaded");
    log
}

fn postpone(log: &mut Log, offset: u64) {
    log.apply(Command::Postpone(Postpone {
        group: "g".into(),
        topic: "t".into(),
        queue: 0,
        offset,
    }));
    log.restore();
}

/// Pops and acknowledges all available messages, and returns their offsets.
fn consume(log: &mut Log) -> Vec<u64> {
    let deliveries = log.pop(Pop {
        from_first: true,
        ..pop(9)
    });
    for delivery in &deliveries {
        assert_eq!(delivery.attempt, 1);
        assert_eq!(log.body(delivery.place), delivery.offset.to_string());
        log.ack(log.receipt("g", delivery)).unwrap();
    }
    deliveries.iter().map(|delivery| delivery.offset).collect()
}

fn committed(log: &Log) -> Option<u64> {
    log.state.lock().group("g")?.progress("t", 0)?.offset
}

fn log_with_both_postponed() -> Log {
    let mut log = log_with_two_segments(false);
    postpone(&mut log, 0);
    postpone(&mut log, 3);

    assert_eq!(consume(&mut log), [6]);
    assert_eq!(committed(&log), Some(0));
    log
}

#[test]
fn postponed_messages_are_delivered_once_and_a_lost_segment_blocks_no_other() {
    let mut log = log_with_both_postponed();
    log.load("g", 0, 2);
    assert_eq!(consume(&mut log), [0; 0], "during the backoff");

    postpone(&mut log, 0);
    log.wait(BACKOFF_MAX_MS);
    let batches = [(); 5].map(|()| {
        log.load("g", 0, 2);
        consume(&mut log)
    });

    assert_eq!(batches, [&[3, 4][..], &[5], &[0, 1], &[2], &[]]);
    assert_eq!(committed(&log), Some(7));
}

#[test]
fn postponed_messages_that_were_deleted_release_the_offset() {
    let mut log = log_with_both_postponed();
    log.apply(Command::Drop {
        topic: "t".into(),
        queue: 0,
        before: 4,
    });
    log.wait(BACKOFF_MAX_MS);
    assert_eq!(consume(&mut log), [0; 0]);

    log.load("g", 0, 9);
    assert_eq!(consume(&mut log), [4, 5]);
    assert_eq!(committed(&log), Some(7));
}

#[test]
fn a_pull_consumer_takes_over_at_the_first_postponed_message() {
    let claimed = log_with_both_postponed().apply(Command::Claim {
        group: "g".into(),
        topic: "t".into(),
        queue: 0,
        ms: 1_000,
    });
    assert_eq!(claimed, CommandResult::Claimed(0));
}

#[test]
fn an_ordered_group_waits_at_an_unreadable_index() {
    let mut log = log_with_two_segments(true);
    postpone(&mut log, 0);

    log.load("g", 0, 9);
    assert_eq!(consume(&mut log), [0, 1, 2]);
}
