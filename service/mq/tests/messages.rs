//! Tests of storing messages: deduplication, delays, transactions and expiry.

use std::sync::Arc;

use diwan_mq::state::{
    Command, CommandResult, DeliveryTime, Event, Position, Put, Rejection, TopicConfig, Unique,
    WRITABLE, checksum,
};

use crate::log::{Log, message};

fn half(body: &str) -> Put {
    Put {
        is_half: true,
        ..message(body)
    }
}

/// The log has no leader for an hour, during which its time does not advance.
#[test]
fn a_timer_is_on_time_however_long_nobody_led() {
    let mut log = Log::default();
    let due_ms = log.now_ms + 60_000;
    for due in [
        DeliveryTime::At(due_ms),
        DeliveryTime::At(due_ms + 3_600_000),
        DeliveryTime::After(1_000),
    ] {
        log.put(Put {
            due,
            ..message("timed")
        });
    }
    let wall_ms = log.now_ms + 3_600_000;
    log.apply(Command::Clock { epoch: 0, wall_ms });
    assert!(log.bodies("t", 0).is_empty(), "an old leader's clock");
    log.apply(Command::Clock { epoch: 1, wall_ms });
    assert_eq!(log.bodies("t", 0).len(), 2);
    log.wait(59_999);
    assert_eq!(log.bodies("t", 0).len(), 2);
    log.wait(1);
    assert_eq!(log.bodies("t", 0).len(), 3);
}

#[test]
fn a_queue_is_an_index_into_the_log() {
    let mut log = Log::at_version(3);
    for number in 0..1_200 {
        let stored = log.put(message(&number.to_string()));
        assert_eq!((stored.queue, stored.offset), (0, number));
    }
    log.restore();
    let expected: Vec<String> = (0..1_200).map(|number| number.to_string()).collect();
    assert_eq!(log.bodies("t", 0), expected);
    assert!(log.bodies("t", 1).is_empty());
    // The first entry created the topic.
    assert_eq!(
        diwan_service_host::Service::oldest_needed(&*log.state.lock()),
        Some(2)
    );
}

#[test]
fn what_cannot_be_sent_is_refused() {
    let mut log = Log::default();
    log.apply(Command::Topic(TopicConfig {
        perm: 4,
        ..TopicConfig::new("read-only", 1)
    }));
    let to = |topic: &str, queue| Put {
        topic: topic.into(),
        queue,
        ..message("x")
    };
    for (put, refusal) in [
        (to("nowhere", 0), Rejection::NoTopic("nowhere".into())),
        (
            to("read-only", 0),
            Rejection::NotWritable("read-only".into()),
        ),
    ] {
        let answer = log.apply(Command::Put(Arc::new(put)));
        assert_eq!(answer, CommandResult::Refused(refusal));
    }
}

#[test]
fn a_message_for_a_removed_write_queue_is_stored_from_version_4_on() {
    for (version, expected) in [(3, [None, None]), (4, [Some(1), Some(0)])] {
        let mut log = Log::at_version(version);
        log.apply(Command::Topic(TopicConfig {
            write_queues: 1,
            ..TopicConfig::new("t", 2)
        }));
        let queues = [1, 2].map(|queue| {
            let put = Put {
                queue,
                ..message("x")
            };
            match log.apply(Command::Put(Arc::new(put))) {
                CommandResult::Stored(stored) => Some(stored.queue),
                CommandResult::Refused(Rejection::NoQueue { .. }) => None,
                other => panic!("{other:?}"),
            }
        });
        assert_eq!(queues, expected);
    }
}

#[test]
fn a_repetition_is_answered_with_the_first_place() {
    let mut log = Log::default();
    let unique = Unique {
        id: [7; 16],
        body_crc: 1,
    };
    let put = |body: &str, unique| Put {
        unique: Some(unique),
        ..message(body)
    };
    let first = log.put(put("a", unique));
    log.restore();
    let again = log.put(put("a", unique));
    assert!(again.is_repeated && again.place == first.place && again.offset == 0);
    // A different body is a new message, and the deduplication window ends after ten minutes.
    let other = Unique {
        body_crc: 2,
        ..unique
    };
    assert!(!log.put(put("b", other)).is_repeated);
    log.wait(600_001);
    log.put(message("c"));
    log.put(put(
        "d",
        Unique {
            id: [8; 16],
            ..unique
        },
    ));
    assert!(!log.put(put("b", other)).is_repeated);
    assert_eq!(log.state.lock().totals().repeated, 1);
}

#[test]
fn a_timer_is_never_early_and_can_be_recalled() {
    let mut log = Log::default();
    let due_ms = log.now_ms + 5_000;
    for (body, due) in [
        ("after", DeliveryTime::After(2_000)),
        ("at", DeliveryTime::At(due_ms)),
        ("recalled", DeliveryTime::At(due_ms)),
        ("past", DeliveryTime::At(1)),
        ("never", DeliveryTime::At(253_402_300_799_000)),
    ] {
        log.put(Put {
            due,
            ..message(body)
        });
    }
    log.restore();
    assert_eq!(log.bodies("t", 0), ["past"]);
    log.wait(1_999);
    assert_eq!(log.bodies("t", 0), ["past"]);
    log.wait(1);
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
    log.wait(86_400_000);
    assert_eq!(log.bodies("t", 0), ["past", "after", "at"]);
    assert_eq!(log.state.lock().timed().count(), 1);
}

#[test]
fn half_messages_are_seen_only_once_committed() {
    let mut log = Log::default();
    let end = |place, commit| Command::End { place, commit };
    let [committed, rolled_back, forgotten] =
        ["committed", "rolled back", "forgotten"].map(|body| log.put(half(body)).place);
    assert!(log.bodies("t", 0).is_empty());
    log.restore();
    assert!(matches!(
        log.apply(end(committed, true)),
        CommandResult::Stored(_)
    ));
    assert_eq!(log.apply(end(rolled_back, false)), CommandResult::Done);
    for decided in [committed, rolled_back, Position(99)] {
        let answer = log.apply(end(decided, true));
        assert_eq!(answer, CommandResult::Refused(Rejection::NoHalf));
    }
    assert_eq!(log.bodies("t", 0), ["committed"]);

    // The first check is after 6 s. Further checks follow every 30 s, up to 15 in total.
    let asked = |log: &mut Log| {
        let events = log.events().into_iter();
        let asked = events.filter(|event| *event == Event::Check(forgotten));
        asked.count()
    };
    log.wait(5_999);
    assert_eq!(asked(&mut log), 0);
    log.wait(1);
    assert_eq!(asked(&mut log), 1);

    // Checks that no node has sent do not count.
    log.wait(100 * 30_000);
    assert_eq!(asked(&mut log), 100);
    for sent in 1..=15 {
        assert_eq!(log.state.lock().half(forgotten).unwrap().checks, sent - 1);
        log.apply_all(&[Command::Checked(forgotten), Command::Checked(forgotten)]);
        log.restore();
        log.wait(30_000);
        assert_eq!(asked(&mut log), usize::from(sent < 15));
    }
    assert_eq!(log.bodies("t", 0), ["committed"]);
    assert_eq!(log.bodies("TRANS_CHECK_MAX_TIME_TOPIC", 0), ["forgotten"]);
    assert_eq!(log.state.lock().halves().count(), 0);
}

#[test]
fn before_version_5_every_due_check_counts() {
    let mut log = Log::at_version(4);
    let place = log.put(half("forgotten")).place;
    log.wait(6_000);
    log.apply(Command::Checked(place));
    assert_eq!(log.state.lock().half(place).unwrap().checks, 1);

    log.wait(15 * 30_000);
    assert_eq!(log.bodies("TRANS_CHECK_MAX_TIME_TOPIC", 0), ["forgotten"]);
}

#[test]
fn old_messages_go_once_they_are_consumed() {
    const HOUR: u64 = 3_600_000;
    let mut log = Log::default();
    for body in ["old", "also expired"] {
        log.put(message(body));
    }
    log.apply(Command::Consumed {
        group: "g".into(),
        offsets: vec![("t".into(), 0, 1)],
    });
    log.wait(HOUR);
    log.put(message("new"));
    log.wait(HOUR);
    let expire = |even_unconsumed| Command::Expire {
        keep_ms: 3 * HOUR / 2,
        even_unconsumed,
        keeps_unread: false,
    };
    log.apply(expire(false));
    log.restore();
    assert_eq!(log.topic("t").queue(0).unwrap().first(), 1);
    assert_eq!(log.state.lock().totals().lost, 0);

    let mut log = Log::default();
    log.put(message("lost"));
    log.apply(Command::Consumed {
        group: "g".into(),
        offsets: vec![("t".into(), 0, 0)],
    });
    log.wait(2 * HOUR);
    log.put(message("kept"));
    log.apply(expire(true));
    assert_eq!(log.bodies("t", 0), ["kept"]);
    assert_eq!(log.state.lock().totals().lost, 1);
}

#[test]
fn a_deleted_topic_leaves_nothing() {
    let mut log = Log::at_version(3);
    log.put(message("x"));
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
        diwan_service_host::Service::oldest_needed(&*log.state.lock()),
        None
    );
}

#[test]
fn what_no_group_reads_stays_for_its_whole_time_and_is_counted_then() {
    const HOUR: u64 = 3_600_000;
    let expire = |keep_ms, keeps_unread| Command::Expire {
        keep_ms,
        even_unconsumed: false,
        keeps_unread,
    };
    let mut log = Log::default();
    log.put(message("at once"));
    log.put(Put {
        due: DeliveryTime::After(100 * HOUR),
        ..message("late")
    });
    log.wait(101 * HOUR);
    // Expire early, as the node does when the disk fills up.
    log.apply(expire(60_000, true));
    log.restore();
    assert_eq!(log.bodies("t", 0), ["at once", "late"]);
    assert_eq!(log.state.lock().oldest_topic(), Some(&"t".into()));
    log.apply(expire(72 * HOUR, false));
    assert_eq!(log.bodies("t", 0), ["late"]);
    log.wait(72 * HOUR);
    log.apply(expire(72 * HOUR, false));
    assert!(log.bodies("t", 0).is_empty());
    assert_eq!(log.state.lock().totals().unread, 2);

    // While a member runs an older release, all members use that release's behaviour.
    log.version = 2;
    log.put(message("unread"));
    log.wait(HOUR);
    log.apply(expire(60_000, true));
    assert!(log.bodies("t", 0).is_empty());
}

#[test]
fn a_message_that_was_rolled_back_may_be_sent_anew() {
    let mut log = Log::default();
    let half = Put {
        is_half: true,
        unique: Some(Unique::default()),
        ..message("order")
    };
    for commit in [false, true] {
        let place = log.put(half.clone()).place;
        log.apply(Command::End { place, commit });
        log.restore();
    }
    assert!(log.put(half).is_repeated);
    assert_eq!(log.bodies("t", 0), ["order"]);
}

#[test]
fn a_producer_is_not_asked_before_the_time_that_it_has_named() {
    let mut log = Log::default();
    let half = log.put(Put {
        is_half: true,
        check_after_s: 600,
        ..message("slow")
    });
    log.wait(599_999);
    assert_eq!(log.events(), []);
    log.wait(1);
    assert_eq!(log.events(), [Event::Check(half.place)]);
}
