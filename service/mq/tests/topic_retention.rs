//! Retention times of single topics, and of messages that enter their queue late.

use diwan_service_mq::state::{Command, DeliveryTime, RETENTION_ATTRIBUTE, TopicConfig};

use crate::log::{TestLog, TestMessage, test_message};
use crate::retention::{commit_offset, run_expiry, run_expiry_with_limit};

const HOUR_MS: u64 = 3_600_000;
const DEFAULT_RETENTION_MS: u64 = 72 * HOUR_MS;
/// The name of each topic is also the value of its attribute.
const TOPICS: [&str; 5] = ["1", "720", "-1", "0", "invalid"];

fn log_with_topics(is_sealed: bool) -> TestLog {
    let mut log = TestLog::default();
    for name in TOPICS {
        log.apply(Command::Topic(TopicConfig {
            attributes: [(RETENTION_ATTRIBUTE.to_owned(), name.to_owned())].into(),
            ..TopicConfig::new(name, 1)
        }));
        log.put(TestMessage {
            topic: name.into(),
            keys: vec![7],
            ..test_message("x")
        });
    }

    if is_sealed {
        log.seal_and_write();
    }
    log
}

fn topics_with_messages(log: &TestLog) -> Vec<&'static str> {
    let topics = TOPICS.into_iter();
    topics
        .filter(|name| !log.bodies(name, 0).is_empty())
        .collect()
}

#[test]
fn each_topic_applies_its_own_retention_time() {
    for is_sealed in [false, true] {
        let mut log = log_with_topics(is_sealed);
        let mut last_hours = TOPICS.map(|_| 0);

        for hour in 1..=730 {
            log.advance_time(HOUR_MS);
            run_expiry(&mut log, DEFAULT_RETENTION_MS);
            for name in topics_with_messages(&log) {
                last_hours[TOPICS.iter().position(|topic| *topic == name).unwrap()] = hour;
            }
        }

        assert_eq!(
            [last_hours[0], last_hours[2], last_hours[3], last_hours[4]],
            [1, 72, 72, 72]
        );
        assert!((720..=726).contains(&last_hours[1]), "{last_hours:?}");
    }
}

#[test]
fn a_message_is_found_by_its_key_beyond_the_default_retention_time() {
    let mut log = log_with_topics(false);
    log.advance_time(100 * HOUR_MS);
    run_expiry(&mut log, DEFAULT_RETENTION_MS);

    let state = log.state.lock();
    let position = state
        .topic("720")
        .unwrap()
        .queue(0)
        .unwrap()
        .unsealed_record(0)
        .unwrap()
        .place;
    assert!(state.unsealed_keys().any(|key| key == (7, position)));
}

#[test]
fn full_disk_shortens_retention_but_keeps_unconsumed_messages() {
    let mut log = log_with_topics(false);
    log.put(test_message("unconsumed"));
    commit_offset(&mut log, "g", 0, 0);
    log.advance_time(10 * HOUR_MS);

    run_expiry_with_limit(&mut log, DEFAULT_RETENTION_MS, Some(20 * HOUR_MS));
    assert_eq!(topics_with_messages(&log), TOPICS[1..]);

    run_expiry_with_limit(&mut log, DEFAULT_RETENTION_MS, Some(5 * HOUR_MS));
    assert!(topics_with_messages(&log).is_empty());
    assert_eq!(log.bodies("t", 0), ["unconsumed"]);
}

#[test]
fn the_retention_of_a_consumed_delayed_message_starts_at_its_delivery() {
    for is_sealed in [false, true] {
        let mut log = TestLog::default();
        log.put(TestMessage {
            due: DeliveryTime::After(100 * HOUR_MS),
            ..test_message("late")
        });
        log.advance_time(100 * HOUR_MS);
        commit_offset(&mut log, "g", 0, 1);
        if is_sealed {
            log.seal_and_write();
        }

        log.advance_time(71 * HOUR_MS);
        run_expiry(&mut log, DEFAULT_RETENTION_MS);
        assert_eq!(log.bodies("t", 0), ["late"]);

        log.advance_time(2 * HOUR_MS);
        run_expiry(&mut log, DEFAULT_RETENTION_MS);
        assert!(log.bodies("t", 0).is_empty());
    }
}

#[test]
fn the_state_does_not_grow_with_each_second_of_retained_delayed_messages() {
    let mut log = TestLog::default();
    let mut snapshot_bytes_after = |seconds: u64| {
        for _ in 0..seconds {
            log.put(TestMessage {
                due: DeliveryTime::After(500),
                ..test_message("x")
            });
            log.advance_time(1_000);
        }
        log.seal_and_write();
        log.snapshot().len()
    };

    let first = snapshot_bytes_after(2_000);
    let growth = snapshot_bytes_after(2_000).saturating_sub(first);
    assert!(growth < 2_000 * 4, "{first} bytes grew by {growth}");
}
