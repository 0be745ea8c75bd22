//! What remains after a topic or a consumer group is deleted.

use diwan_mq::state::{Command, CommandResult, DeliveryTime, Put, Rejection, TopicConfig};

use crate::log::{Log, message};
use crate::retention::{commit, committed, expire};

const HOUR_MS: u64 = 3_600_000;

#[test]
fn waiting_messages_do_not_recreate_their_deleted_topic() {
    let mut log = Log::default();
    log.put(Put {
        due: DeliveryTime::After(1_000),
        ..message("delayed")
    });
    let half = log.put(Put {
        is_half: true,
        ..message("half")
    });
    log.apply(Command::DeleteTopic("t".into()));

    log.wait(1_000);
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
    assert_eq!((state.timed_count(), state.half_count()), (0, 0));
}

#[test]
fn a_deleted_group_resumes_at_its_offsets_unless_they_or_their_topic_were_deleted() {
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
        let mut log = Log::default();
        log.put(message("consumed"));
        commit(&mut log, "g", 0, 1);
        log.apply(Command::DeleteGroupKeepingOffsets("g".into()));
        assert!(log.state.lock().group("g").is_none());

        log.restore();
        log.apply_all(&commands);
        log.apply(Command::NewGroup("g".into()));
        assert_eq!(committed(&log, "g", 0), expected, "{commands:?}");
    }
}

#[test]
fn the_offsets_of_a_deleted_group_do_not_delay_retention() {
    let mut log = Log::default();
    log.put(message("unconsumed"));
    commit(&mut log, "g", 0, 0);
    log.apply(Command::DeleteGroupKeepingOffsets("g".into()));

    log.wait(2 * HOUR_MS);
    expire(&mut log, HOUR_MS);
    assert!(log.bodies("t", 0).is_empty());
}
