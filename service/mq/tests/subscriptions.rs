//! The offsets that keep messages: unused subscriptions, skipped messages and resets.

use diwan_service_mq::state::{Command, ResetReached, RetentionRule, UnusedRule};

use crate::log::{TestLog, test_message};
use crate::retention::{commit_offset, committed_offset};

const HOUR_MS: u64 = 3_600_000;

/// Returns a log with three messages, of which the group `g` has consumed the first.
fn log_with_backlog() -> TestLog {
    let mut log = TestLog::default();
    for body in ["a", "b", "c"] {
        log.put(test_message(body));
    }
    commit_offset(&mut log, "g", 0, 1);
    log
}

/// Deletes the messages that are older than an hour, and returns the remaining ones.
fn expire(log: &mut TestLog, unused: Option<UnusedRule>) -> Vec<String> {
    log.restore_from_snapshot();
    log.apply(Command::ExpireBatch {
        rule: RetentionRule {
            keep_ms: HOUR_MS,
            even_unconsumed: false,
            keeps_unread: false,
        },
        horizon_ms: HOUR_MS,
        keep_ms_max: None,
        unused,
        from: None,
    });
    log.bodies("t", 0)
}

fn reset(log: &mut TestLog, group: &str, offset: u64) {
    log.apply(Command::Reset {
        group: group.into(),
        offsets: vec![("t".into(), 0, offset)],
    });
}

fn reach_reset(log: &mut TestLog, group: &str, offset: u64, is_broadcasting: bool) {
    log.apply(Command::ResetReached(ResetReached {
        group: group.into(),
        topic: "t".into(),
        queue: 0,
        offset,
        is_broadcasting,
    }));
}

#[test]
fn only_a_released_subscription_stops_keeping_messages() {
    let rule = |hours, includes_offline_groups| {
        Some(UnusedRule {
            after_ms: hours * HOUR_MS,
            includes_offline_groups,
        })
    };

    // After ten hours, the group's consumers name these topics.
    for (named, unused, kept_count) in [
        (&["other"][..], None, 2),
        (&["other"], rule(5, false), 0),
        (&["other"], rule(20, true), 2),
        (&["other", "t"], rule(5, true), 2),
        (&[], rule(5, false), 2),
        (&[], rule(5, true), 0),
    ] {
        let mut log = log_with_backlog();
        log.advance_time(10 * HOUR_MS);
        log.apply(Command::Named {
            group: "g".into(),
            topics: named.iter().map(|topic| (*topic).into()).collect(),
        });

        assert_eq!(
            expire(&mut log, unused).len(),
            kept_count,
            "{named:?}, {unused:?}"
        );
        assert_eq!(committed_offset(&log, "g", 0), Some(1));
    }
}

#[test]
fn subscription_of_an_earlier_release_counts_as_used_at_the_upgrade() {
    let mut log = TestLog::at_version(6);
    log.put(test_message("a"));
    commit_offset(&mut log, "g", 0, 0);
    log.advance_time(10 * HOUR_MS);
    let unused = Some(UnusedRule {
        after_ms: 5 * HOUR_MS,
        includes_offline_groups: true,
    });

    log.version = 7;
    assert_eq!(expire(&mut log, unused), ["a"]);

    log.apply(Command::Named {
        group: "g".into(),
        topics: Vec::new(),
    });
    assert_eq!(expire(&mut log, unused), ["a"]);

    log.advance_time(6 * HOUR_MS);
    assert!(expire(&mut log, unused).is_empty());
}

#[test]
fn unsubscribing_deletes_only_the_offsets_of_that_group() {
    let mut log = log_with_backlog();
    commit_offset(&mut log, "other", 0, 2);
    log.advance_time(10 * HOUR_MS);

    log.apply(Command::Unsubscribe {
        group: "g".into(),
        topic: "t".into(),
    });

    assert_eq!(committed_offset(&log, "g", 0), None);
    assert_eq!(expire(&mut log, None), ["c"]);
}

#[test]
fn skipped_messages_expire_only_if_no_unconsumed_one_precedes_them() {
    for (offsets, kept_count) in [(1..3, 0), (1..2, 1), (2..3, 2), (1..9, 2)] {
        let mut log = log_with_backlog();
        log.advance_time(10 * HOUR_MS);
        log.apply(Command::Skipped {
            group: "g".into(),
            topic: "t".into(),
            queue: 0,
            offsets: offsets.clone(),
        });

        assert_eq!(expire(&mut log, None).len(), kept_count, "{offsets:?}");
    }
}

#[test]
fn skipped_ranges_are_joined_until_the_consumer_commits_another_offset() {
    for (committed, kept_count) in [(1, 0), (2, 1)] {
        let mut log = log_with_backlog();
        log.advance_time(10 * HOUR_MS);
        for offsets in [1..2, 2..3] {
            log.apply(Command::Skipped {
                group: "g".into(),
                topic: "t".into(),
                queue: 0,
                offsets,
            });
        }

        commit_offset(&mut log, "g", 0, committed);

        assert_eq!(expire(&mut log, None).len(), kept_count, "{committed}");
    }
}

#[test]
fn commits_from_before_a_reset_cannot_undo_it() {
    let mut log = log_with_backlog();
    let commit = |log: &mut TestLog, offset| {
        commit_offset(log, "g", 0, offset);
        committed_offset(log, "g", 0)
    };

    reset(&mut log, "g", 0);
    assert_eq!(commit(&mut log, 3), Some(0));

    // The confirmation of the first reset arrives after a second one.
    reset(&mut log, "g", 2);
    reach_reset(&mut log, "g", 0, false);
    assert_eq!(commit(&mut log, 3), Some(2));

    reach_reset(&mut log, "g", 2, false);
    assert_eq!(commit(&mut log, 1), Some(2));
    assert_eq!(commit(&mut log, 3), Some(3));
}

#[test]
fn reset_of_a_broadcasting_group_leaves_no_offset() {
    let mut log = log_with_backlog();

    // The group `g` also has a consumer that commits.
    for (group, expected) in [("broadcasting", None), ("g", Some(0))] {
        reset(&mut log, group, 0);
        reach_reset(&mut log, group, 0, true);
        assert_eq!(committed_offset(&log, group, 0), expected);
    }
}
