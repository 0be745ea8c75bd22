//! Tests of storing messages: deduplication, delays, transactions and expiry.

use diwan_service_mq::state::{
    Command, CommandResult, DeduplicationKey, DeliveryTime, Event, Position, Rejection,
    TopicConfig, WRITABLE, checksum,
};

use crate::log::{TestLog, TestMessage, test_message};

fn half_message(body: &str) -> TestMessage {
    TestMessage {
        is_half: true,
        ..test_message(body)
    }
}

/// The log has no leader for an hour, during which its time does not advance.
#[test]
fn timers_fire_on_time_after_a_period_without_a_leader() {
    let mut log = TestLog::default();
    let due_ms = log.now_ms + 60_000;
    for due in [
        DeliveryTime::At(due_ms),
        DeliveryTime::At(due_ms + 3_600_000),
        DeliveryTime::After(1_000),
    ] {
        log.put(TestMessage {
            due,
            ..test_message("timed")
        });
    }

    let wall_ms = log.now_ms + 3_600_000;
    log.apply(Command::Clock { epoch: 0, wall_ms });
    assert!(log.bodies("t", 0).is_empty(), "an old leader's clock");

    log.apply(Command::Clock { epoch: 1, wall_ms });
    assert_eq!(log.bodies("t", 0).len(), 2);
    log.advance_time(59_999);
    assert_eq!(log.bodies("t", 0).len(), 2);
    log.advance_time(1);
    assert_eq!(log.bodies("t", 0).len(), 3);
}

#[test]
fn messages_get_consecutive_offsets_and_are_read_from_the_log() {
    let mut log = TestLog::at_version(3);
    for number in 0..1_200 {
        let stored = log.put(test_message(&number.to_string()));
        assert_eq!((stored.queue, stored.offset), (0, number));
    }

    log.restore_from_snapshot();
    let expected: Vec<String> = (0..1_200).map(|number| number.to_string()).collect();
    assert_eq!(log.bodies("t", 0), expected);
    assert!(log.bodies("t", 1).is_empty());
    // The first entry created the topic.
    assert_eq!(
        diwan_storage_service_host::Service::oldest_needed(&*log.state.lock()),
        Some(2)
    );
}

#[test]
fn send_to_a_missing_or_read_only_topic_is_rejected() {
    let mut log = TestLog::default();
    log.apply(Command::Topic(TopicConfig {
        perm: 4,
        ..TopicConfig::new("read-only", 1)
    }));

    let put_to = |topic: &str, queue| TestMessage {
        topic: topic.into(),
        queue,
        ..test_message("x")
    };

    for (put, rejection) in [
        (put_to("nowhere", 0), Rejection::NoTopic("nowhere".into())),
        (
            put_to("read-only", 0),
            Rejection::NotWritable("read-only".into()),
        ),
    ] {
        let result = log.apply(put.command());
        assert_eq!(result, CommandResult::Refused(rejection));
    }
}

#[test]
fn a_message_for_a_removed_write_queue_is_stored_from_version_4_on() {
    for (version, expected) in [(3, [None, None]), (4, [Some(1), Some(0)])] {
        let mut log = TestLog::at_version(version);
        log.apply(Command::Topic(TopicConfig {
            write_queues: 1,
            ..TopicConfig::new("t", 2)
        }));

        let queues = [1, 2].map(|queue| {
            let put = TestMessage {
                queue,
                ..test_message("x")
            };
            match log.apply(put.command()) {
                CommandResult::Stored(stored) => Some(stored.queue),
                CommandResult::Refused(Rejection::NoQueue { .. }) => None,
                other => panic!("{other:?}"),
            }
        });
        assert_eq!(queues, expected);
    }
}

#[test]
fn duplicate_send_returns_the_original_position() {
    let mut log = TestLog::default();
    let unique = DeduplicationKey {
        id: [7; 16],
        body_crc: 1,
    };
    let put = |body: &str, unique| TestMessage {
        unique: Some(unique),
        ..test_message(body)
    };

    let first = log.put(put("a", unique));
    log.restore_from_snapshot();
    let retried = log.put(put("a", unique));
    assert!(retried.is_repeated && retried.place == first.place && retried.offset == 0);

    // A different body is a new message, and the deduplication window ends after ten minutes.
    let other_body = DeduplicationKey {
        body_crc: 2,
        ..unique
    };
    assert!(!log.put(put("b", other_body)).is_repeated);

    log.advance_time(600_001);
    log.put(test_message("c"));
    log.put(put(
        "d",
        DeduplicationKey {
            id: [8; 16],
            ..unique
        },
    ));
    assert!(!log.put(put("b", other_body)).is_repeated);
    assert_eq!(log.state.lock().totals().repeated, 1);
}

#[test]
fn delayed_message_is_never_early_and_can_be_recalled() {
    let mut log = TestLog::default();
    let due_ms = log.now_ms + 5_000;
    for (body, due) in [
        ("after", DeliveryTime::After(2_000)),
        ("at", DeliveryTime::At(due_ms)),
        ("recalled", DeliveryTime::At(due_ms)),
        ("past", DeliveryTime::At(1)),
        ("never", DeliveryTime::At(253_402_300_799_000)),
    ] {
        log.put(TestMessage {
            due,
            ..test_message(body)
        });
    }

    log.restore_from_snapshot();
    assert_eq!(log.bodies("t", 0), ["past"]);
    log.advance_time(1_999);
    assert_eq!(log.bodies("t", 0), ["past"]);
    log.advance_time(1);
    assert_eq!(log.bodies("t", 0), ["past", "after"]);

    let recall = || Command::Recall {
        topic: "t".into(),
        due_ms,
        id: checksum("recalled"),
    };
    assert_eq!(log.apply(recall()), CommandResult::Done);
    assert_eq!(
        log.apply(recall()),
        CommandResult::Refused(Rejection::NotWaiting)
    );

    log.advance_time(86_400_000);
    assert_eq!(log.bodies("t", 0), ["past", "after", "at"]);
    assert_eq!(log.state.lock().delayed_messages().count(), 1);
}

#[test]
fn half_messages_are_visible_only_after_their_commit() {
    let mut log = TestLog::default();
    let end = |position, commit| Command::End {
        place: position,
        commit,
    };
    let [committed, rolled_back, forgotten] =
        ["committed", "rolled back", "forgotten"].map(|body| log.put(half_message(body)).place);
    assert!(log.bodies("t", 0).is_empty());
    log.restore_from_snapshot();

    assert!(matches!(
        log.apply(end(committed, true)),
        CommandResult::Stored(_)
    ));
    assert_eq!(log.apply(end(rolled_back, false)), CommandResult::Done);

    // A transaction that is decided or unknown cannot be decided.
    for decided in [committed, rolled_back, Position(99)] {
        let result = log.apply(end(decided, true));
        assert_eq!(result, CommandResult::Refused(Rejection::NoHalf));
    }
    assert_eq!(log.bodies("t", 0), ["committed"]);

    // The first check is after 6 s. Further checks follow every 30 s, up to 15 in total.
    let check_count = |log: &mut TestLog| {
        let events = log.take_events().into_iter();
        let check_count = events.filter(|event| *event == Event::Check(forgotten));
        check_count.count()
    };
    log.advance_time(5_999);
    assert_eq!(check_count(&mut log), 0);
    log.advance_time(1);
    assert_eq!(check_count(&mut log), 1);

    // Checks that no node has sent do not count.
    log.advance_time(100 * 30_000);
    assert_eq!(check_count(&mut log), 100);

    // A check that is reported twice counts once. After the fifteenth, the message is moved aside.
    for sent in 1..=15 {
        assert_eq!(
            log.state.lock().half_message(forgotten).unwrap().checks,
            sent - 1
        );
        log.apply_all(&[Command::Checked(forgotten), Command::Checked(forgotten)]);
        log.restore_from_snapshot();
        log.advance_time(30_000);
        assert_eq!(check_count(&mut log), usize::from(sent < 15));
    }

    assert_eq!(log.bodies("t", 0), ["committed"]);
    assert_eq!(log.bodies("TRANS_CHECK_MAX_TIME_TOPIC", 0), ["forgotten"]);
    assert_eq!(log.state.lock().half_messages().count(), 0);
}

#[test]
fn before_version_5_every_due_check_counts() {
    let mut log = TestLog::at_version(4);
    let position = log.put(half_message("forgotten")).place;
    log.advance_time(6_000);
    log.apply(Command::Checked(position));
    assert_eq!(log.state.lock().half_message(position).unwrap().checks, 1);

    log.advance_time(15 * 30_000);
    assert_eq!(log.bodies("TRANS_CHECK_MAX_TIME_TOPIC", 0), ["forgotten"]);
}

#[test]
fn expired_messages_are_deleted_only_if_consumed_or_forced() {
    const HOUR_MS: u64 = 3_600_000;
    let mut log = TestLog::default();
    for body in ["old", "also expired"] {
        log.put(test_message(body));
    }

    log.apply(Command::Consumed {
        group: "g".into(),
        offsets: vec![("t".into(), 0, 1)],
    });
    log.advance_time(HOUR_MS);
    log.put(test_message("new"));
    log.advance_time(HOUR_MS);

    let expire = |even_unconsumed| Command::Expire {
        keep_ms: 3 * HOUR_MS / 2,
        even_unconsumed,
        keeps_unread: false,
    };
    log.apply(expire(false));
    log.restore_from_snapshot();
    assert_eq!(log.topic("t").queue(0).unwrap().first_offset(), 1);
    assert_eq!(log.state.lock().totals().lost, 0);

    let mut log = TestLog::default();
    log.put(test_message("lost"));
    log.apply(Command::Consumed {
        group: "g".into(),
        offsets: vec![("t".into(), 0, 0)],
    });
    log.advance_time(2 * HOUR_MS);
    log.put(test_message("kept"));
    log.apply(expire(true));
    assert_eq!(log.bodies("t", 0), ["kept"]);
    assert_eq!(log.state.lock().totals().lost, 1);
}

#[test]
fn deleting_a_topic_releases_its_messages_and_log_entries() {
    let mut log = TestLog::at_version(3);
    log.put(test_message("x"));
    assert_eq!(
        log.apply(Command::DeleteTopic("t".into())),
        CommandResult::Done
    );

    let config = TopicConfig {
        perm: WRITABLE,
        ..TopicConfig::new("t", 1)
    };
    log.apply(Command::Topic(config));
    assert!(log.bodies("t", 0).is_empty());
    assert_eq!(
        diwan_storage_service_host::Service::oldest_needed(&*log.state.lock()),
        None
    );
}

#[test]
fn unread_messages_are_kept_for_the_retention_time_and_then_counted() {
    const HOUR_MS: u64 = 3_600_000;
    let expire = |keep_ms, keeps_unread| Command::Expire {
        keep_ms,
        even_unconsumed: false,
        keeps_unread,
    };

    let mut log = TestLog::default();
    log.put(test_message("at once"));
    log.put(TestMessage {
        due: DeliveryTime::After(100 * HOUR_MS),
        ..test_message("late")
    });
    log.advance_time(101 * HOUR_MS);

    // Expire early, as the node does when the disk fills up.
    log.apply(expire(60_000, true));
    log.restore_from_snapshot();
    assert_eq!(log.bodies("t", 0), ["at once", "late"]);
    assert_eq!(log.state.lock().oldest_topic(), Some(&"t".into()));

    log.apply(expire(72 * HOUR_MS, false));
    assert_eq!(log.bodies("t", 0), ["late"]);
    log.advance_time(72 * HOUR_MS);
    log.apply(expire(72 * HOUR_MS, false));
    assert!(log.bodies("t", 0).is_empty());
    assert_eq!(log.state.lock().totals().unread, 2);

    // While a member runs an older release, all members use that release's behaviour.
    log.version = 2;
    log.put(test_message("unread"));
    log.advance_time(HOUR_MS);
    log.apply(expire(60_000, true));
    assert!(log.bodies("t", 0).is_empty());
}

#[test]
fn rolled_back_message_can_be_sent_again() {
    let mut log = TestLog::default();
    let half = TestMessage {
        is_half: true,
        unique: Some(DeduplicationKey::default()),
        ..test_message("order")
    };

    for commit in [false, true] {
        let position = log.put(half.clone()).place;
        log.apply(Command::End {
            place: position,
            commit,
        });
        log.restore_from_snapshot();
    }

    assert!(log.put(half).is_repeated);
    assert_eq!(log.bodies("t", 0), ["order"]);
}

#[test]
fn first_transaction_check_waits_for_the_requested_delay() {
    let mut log = TestLog::default();
    let half = log.put(TestMessage {
        is_half: true,
        check_after_s: 600,
        ..test_message("slow")
    });
    log.advance_time(599_999);
    assert_eq!(log.take_events(), []);
    log.advance_time(1);
    assert_eq!(log.take_events(), [Event::Check(half.place)]);
}
