//! Pops whose messages were not sent, and pops that request ordered delivery.

use diwan_service_mq::state::{Command, Delivery, Pop, Release};

use crate::groups::{INVISIBLE_MS, group_command, pop_request};
use crate::log::{TestLog, test_message};

const BACKOFF_MAX_MS: u64 = 30_000;
const REPORT_TIMEOUT_MS: u64 = 5_000;

fn log_with_messages(version: u32, group: Command, bodies: &[&str]) -> TestLog {
    let mut log = TestLog::at_version(version);
    log.apply(group);
    for body in bodies {
        log.put(test_message(body));
    }
    log
}

fn release_command(pop: u64, sent: &[Delivery]) -> Command {
    Command::Release(Release {
        group: "g".into(),
        topic: "t".into(),
        pop,
        sent: sent.iter().map(|delivery| delivery.receipt).collect(),
    })
}

fn offsets_and_attempts(deliveries: &[Delivery]) -> Vec<(u64, u32)> {
    deliveries
        .iter()
        .map(|delivery| (delivery.offset, delivery.attempt))
        .collect()
}

#[test]
fn only_attempts_that_were_sent_lead_to_a_dead_letter() {
    for is_ordered in [false, true] {
        let mut log = log_with_messages(5, group_command(1, is_ordered), &["a"]);

        for attempt in 1..=2 {
            for id in 1..=20 {
                assert_eq!(
                    offsets_and_attempts(&log.pop(Pop {
                        id,
                        ..pop_request(9)
                    })),
                    [(0, attempt)]
                );
                log.apply_all(&[release_command(id, &[]), release_command(id, &[])]);
                log.restore_from_snapshot();
                log.advance_time(BACKOFF_MAX_MS);
            }
            assert_eq!(log.pop_bodies(9), [("a".to_owned(), attempt)]);
            log.advance_time(INVISIBLE_MS);
        }

        assert_eq!(log.pop_bodies(9), []);
        assert_eq!(log.bodies("%DLQ%g", 0), ["a"]);
    }
}

#[test]
fn an_attempt_counts_only_if_its_node_or_its_consumer_has_reported_it() {
    for is_ordered in [false, true] {
        let mut log = log_with_messages(5, group_command(2, is_ordered), &["a"]);

        // The node crashes after each of these pops.
        for id in 1..=5 {
            assert_eq!(
                offsets_and_attempts(&log.pop(Pop {
                    id,
                    ..pop_request(9)
                })),
                [(0, 1)]
            );
            log.restore_from_snapshot();
            log.advance_time(INVISIBLE_MS + REPORT_TIMEOUT_MS);
        }

        let reported_late = log.pop(Pop {
            id: 6,
            ..pop_request(9)
        });
        log.advance_time(INVISIBLE_MS + 1);
        assert_eq!(log.pop(pop_request(9)), []);
        log.apply(release_command(6, &reported_late));

        let returned = log.pop(Pop {
            id: 7,
            ..pop_request(9)
        });
        assert_eq!(offsets_and_attempts(&returned), [(0, 2)]);
        let receipt = log.receipt_for("g", &returned[0]);
        log.apply_all(&[
            Command::Hide { receipt, ms: 0 },
            release_command(7, &returned),
        ]);
        assert_eq!(offsets_and_attempts(&log.pop(pop_request(9))), [(0, 3)]);
    }
}

#[test]
fn a_release_affects_neither_sent_messages_nor_other_pops() {
    let mut log = log_with_messages(5, group_command(16, false), &["a", "b", "c", "d"]);
    let first = log.pop(Pop {
        id: 1,
        ..pop_request(2)
    });
    log.pop(Pop {
        id: 2,
        ..pop_request(1)
    });

    log.apply(release_command(1, &first[1..]));
    assert_eq!(
        offsets_and_attempts(&log.pop(pop_request(1))),
        [(3, 1)],
        "during the backoff"
    );

    log.advance_time(500);
    assert_eq!(offsets_and_attempts(&log.pop(pop_request(9))), [(0, 1)]);
    assert_eq!(log.ack(log.receipt_for("g", &first[1])), Ok(()));
}

#[test]
fn a_pull_consumer_takes_over_a_released_message_without_its_attempt() {
    let mut log = log_with_messages(5, group_command(0, false), &["a"]);
    log.pop(Pop {
        id: 1,
        ..pop_request(1)
    });
    log.apply(release_command(1, &[]));

    log.apply(Command::Claim {
        group: "g".into(),
        topic: "t".into(),
        queue: 0,
        ms: 1_000,
    });
    log.advance_time(BACKOFF_MAX_MS);
    assert_eq!(log.bodies("%RETRY%g", 0), ["a"]);
}

#[test]
fn an_ordered_pop_waits_for_the_previous_messages_in_any_group() {
    let mut log = log_with_messages(5, group_command(16, false), &["a", "b"]);
    let ordered = Pop {
        is_ordered: true,
        ..pop_request(1)
    };

    let first = log.pop(ordered.clone());
    assert_eq!(log.pop(ordered.clone()), []);

    log.ack(log.receipt_for("g", &first[0])).unwrap();
    assert_eq!(offsets_and_attempts(&log.pop(ordered)), [(1, 1)]);
}

#[test]
fn version_4_ignores_the_commands_and_fields_of_version_5() {
    let snapshot = |commands: &[Command]| {
        let mut log = log_with_messages(4, group_command(16, false), &["a", "b"]);
        log.apply_all(commands);
        log.snapshot()
    };
    let new_pop = Command::Pop(Pop {
        is_ordered: true,
        id: 1,
        ..pop_request(1)
    });
    let deletion = Command::DeleteGroupKeepingOffsets("g".into());

    assert_eq!(
        snapshot(&[new_pop.clone(), new_pop, release_command(1, &[]), deletion]),
        snapshot(&[
            Command::Pop(pop_request(1)),
            Command::Pop(pop_request(1)),
            Command::Tick,
            Command::Tick
        ])
    );
}
