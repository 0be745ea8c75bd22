//! What remains after a topic or a consumer group is deleted.

use diwan_service_mq::state::{Command, CommandResult, DeliveryTime, Rejection, TopicConfig};

use crate::log::{TestLog, TestMessage, test_message};
use crate::retention::{commit_offset, committed_offset, run_expiry};

const HOUR_MS: u64 = 3_600_000;

#[test]
fn waiting_messages_do_not_recreate_their_deleted_topic() {
    let mut log = TestLog::default();
    log.put(TestMessage {
        due: DeliveryTime::After(1_000),
        ..test_message("delayed")
    });
    let half = log.put(TestMessage {
        is_half: true,
        ..test_message("half")
    });
    log.apply(Command::DeleteTopic("t".into()));

    log.advance_time(1_000);
    let result = log.apply(Command::End {
        place: half.place,
        commit: true,
    });

    assert_eq!(
        result,
        CommandResult::Refused(Rejection::NoTopic("t".into()))
    );
    let state = log.state.lock();
    assert!(state.topic("t").is_none());
    assert_eq!((state.delayed_count(), state.half_count()), (0, 0));
}

#[test]
fn recreated_group_resumes_at_kept_offsets_unless_they_were_deleted() {
    let recreate_topic = vec![
        Command::DeleteTopic("t".into()),
        Command::Topic(TopicConfig::new("t", 2)),
    ];
    let cases = [
        (vec![Command::Tick], Some(1)),
        (vec![Command::DeleteGroup("g".into())], None),
        (recreate_topic, None),
    ];

    for (commands, expected) in cases {
        let mut log = TestLog::default();
        log.put(test_message("consumed"));
        commit_offset(&mut log, "g", 0, 1);
        log.apply(Command::DeleteGroupKeepingOffsets("g".into()));
        assert!(log.state.lock().group("g").is_none());

        log.restore_from_snapshot();
        log.apply_all(&commands);
        log.apply(Command::NewGroup("g".into()));
        assert_eq!(committed_offset(&log, "g", 0), expected, "{commands:?}");
    }
}

#[test]
fn the_offsets_of_a_deleted_group_do_not_delay_retention() {
    let mut log = TestLog::default();
    log.put(test_message("unconsumed"));
    commit_offset(&mut log, "g", 0, 0);
    log.apply(Command::DeleteGroupKeepingOffsets("g".into()));

    log.advance_time(2 * HOUR_MS);
    run_expiry(&mut log, HOUR_MS);
    assert!(log.bodies("t", 0).is_empty());
}
