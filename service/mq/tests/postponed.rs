//! Pops while the index of a sealed segment is unreadable.

use diwan_service_mq::state::{Command, CommandResult, Pop, Postpone};

use crate::groups::{group_command, pop_request};
use crate::log::{TestLog, test_message};

const BACKOFF_MAX_MS: u64 = 30_000;

/// Returns a log with the sealed messages 0 to 2 and 3 to 5, and the unsealed message 6.
fn log_with_two_segments(is_ordered: bool) -> TestLog {
    let mut log = TestLog::default();
    log.apply(group_command(0, is_ordered));
    for offset in 0..7 {
        log.put(test_message(&offset.to_string()));
        if offset % 3 == 2 {
            log.seal_and_write();
        }
    }

    assert_eq!(consume_available(&mut log), [0; 0], "no records are loaded");
    log
}

fn postpone_at(log: &mut TestLog, offset: u64) {
    log.apply(Command::Postpone(Postpone {
        group: "g".into(),
        topic: "t".into(),
        queue: 0,
        offset,
    }));
    log.restore_from_snapshot();
}

/// Pops and acknowledges all available messages, and returns their offsets.
fn consume_available(log: &mut TestLog) -> Vec<u64> {
    let deliveries = log.pop(Pop {
        from_first: true,
        ..pop_request(9)
    });
    for delivery in &deliveries {
        assert_eq!(delivery.attempt, 1);
        assert_eq!(log.body(delivery.place), delivery.offset.to_string());
        log.ack(log.receipt_for("g", delivery)).unwrap();
    }
    deliveries.iter().map(|delivery| delivery.offset).collect()
}

fn committed_offset(log: &TestLog) -> Option<u64> {
    log.state.lock().group("g")?.progress("t", 0)?.offset
}

fn log_with_both_postponed() -> TestLog {
    let mut log = log_with_two_segments(false);
    postpone_at(&mut log, 0);
    postpone_at(&mut log, 3);

    assert_eq!(consume_available(&mut log), [6]);
    assert_eq!(committed_offset(&log), Some(0));
    log
}

#[test]
fn postponed_messages_are_delivered_once_despite_a_lost_segment() {
    let mut log = log_with_both_postponed();
    log.load_records_if_needed("g", 0, 2);
    assert_eq!(consume_available(&mut log), [0; 0], "during the backoff");

    postpone_at(&mut log, 0);
    log.advance_time(BACKOFF_MAX_MS);
    let batches = [(); 5].map(|()| {
        log.load_records_if_needed("g", 0, 2);
        consume_available(&mut log)
    });

    assert_eq!(batches, [&[3, 4][..], &[5], &[0, 1], &[2], &[]]);
    assert_eq!(committed_offset(&log), Some(7));
}

#[test]
fn postponed_messages_that_were_deleted_release_the_offset() {
    let mut log = log_with_both_postponed();
    log.apply(Command::Drop {
        topic: "t".into(),
        queue: 0,
        before: 4,
    });
    log.advance_time(BACKOFF_MAX_MS);
    assert_eq!(consume_available(&mut log), [0; 0]);

    log.load_records_if_needed("g", 0, 9);
    assert_eq!(consume_available(&mut log), [4, 5]);
    assert_eq!(committed_offset(&log), Some(7));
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
    postpone_at(&mut log, 0);

    log.load_records_if_needed("g", 0, 9);
    assert_eq!(consume_available(&mut log), [0, 1, 2]);
}
