//! Expiry, the removal of dead letters and the restore marker.

use std::collections::BTreeSet;

use diwan_service_mq::state::{
    Broker, Command, CommandResult, Position, RetentionRule, SendBack, TopicConfig,
};
use diwan_storage_service_host::Service as _;

use crate::log::{TestLog, TestMessage, test_message};

const HOUR_MS: u64 = 3_600_000;

pub fn commit_offset(log: &mut TestLog, group: &str, queue: u32, offset: u64) {
    log.apply(Command::Consumed {
        group: group.into(),
        offsets: vec![("t".into(), queue, offset)],
    });
}

pub fn committed_offset(log: &TestLog, group: &str, queue: u32) -> Option<u64> {
    log.state.lock().group(group)?.progress("t", queue)?.offset
}

pub fn dead_letter_command(position: Position) -> Command {
    Command::Back(SendBack {
        group: "g".into(),
        place: position,
        tag: 0,
        id: 0,
        after_ms: None,
        level: 0,
        times_max: 0,
        bytes: 0,
        from: None,
    })
}

pub fn drop_queue(log: &mut TestLog, queue: u32) {
    log.apply(Command::Drop {
        topic: "t".into(),
        queue,
        before: u64::MAX,
    });
}

/// Runs expiry to completion, and returns the number of commands.
pub fn run_expiry(log: &mut TestLog, keep_ms: u64) -> usize {
    run_expiry_with_limit(log, keep_ms, None)
}

pub fn run_expiry_with_limit(log: &mut TestLog, keep_ms: u64, keep_ms_max: Option<u64>) -> usize {
    let rule = RetentionRule {
        keep_ms,
        even_unconsumed: false,
        keeps_unread: false,
    };
    let mut from = None;
    let mut count = 1;

    let batch = |from| Command::ExpireBatch {
        unused: None,
        rule,
        horizon_ms: 72 * HOUR_MS,
        keep_ms_max,
        from,
    };
    while let CommandResult::Resume(topic, queue) = log.apply(batch(from)) {
        (from, count) = (Some((topic, queue)), count + 1);
    }
    count
}

#[test]
fn sealed_messages_expire_by_runs_and_only_when_consumed() {
    let mut log = TestLog::default();
    commit_offset(&mut log, "g", 0, 0);
    for bodies in [["a", "b"], ["c", "d"]] {
        for body in bodies {
            log.put(test_message(body));
            log.advance_time(10 * HOUR_MS);
        }
        log.seal_and_write();
    }

    // The ages are now 40, 30, 20 and 10 hours.
    run_expiry(&mut log, 15 * HOUR_MS);
    assert_eq!(log.bodies("t", 0), ["a", "b", "c", "d"]);

    commit_offset(&mut log, "g", 0, 1);
    run_expiry(&mut log, 15 * HOUR_MS);
    assert_eq!(log.bodies("t", 0), ["b", "c", "d"]);

    commit_offset(&mut log, "g", 0, 4);
    run_expiry(&mut log, 15 * HOUR_MS);
    log.collect_garbage();
    assert_eq!(log.bodies("t", 0), ["c", "d"]);
    assert_eq!(log.segments.files().len(), 1);

    run_expiry(&mut log, 5 * HOUR_MS);
    log.collect_garbage();
    assert!(log.bodies("t", 0).is_empty() && log.segments.files().is_empty());
}

#[test]
fn expiry_deletes_a_large_backlog_in_bounded_batches() {
    // Log version 4 also expires the keys.
    for (version, batches) in [(4, 3), (5, 2)] {
        assert_large_backlog_expires_in_batches(TestLog::at_version(version), batches);
    }
}

fn assert_large_backlog_expires_in_batches(mut log: TestLog, batches: usize) {
    for queue in [0, 1] {
        let put = TestMessage {
            queue,
            keys: vec![7],
            ..test_message("x")
        }
        .command();
        log.apply_all(&vec![put; 30_000]);
    }

    commit_offset(&mut log, "g", 1, 29_999);
    log.advance_time(2 * HOUR_MS);

    let before = log.state.lock().frozen_view();
    assert_eq!(run_expiry(&mut log, HOUR_MS), batches);

    let first_offsets = |state: &Broker| -> Vec<u64> {
        let queues = state.topic("t").unwrap().queues();
        queues.map(|(_, queue)| queue.first_offset()).collect()
    };
    assert_eq!(first_offsets(&log.state.lock()), [30_000, 29_999]);
    assert_eq!(log.state.lock().totals().unread, 30_000);
    assert_eq!(
        first_offsets(&before),
        [0, 0],
        "a frozen state does not change"
    );
}

#[test]
fn a_group_starts_at_the_first_message_of_an_added_queue() {
    let mut log = TestLog::default();
    commit_offset(&mut log, "offline", 0, 0);
    log.apply(Command::NewGroup("unrelated".into()));
    log.apply(Command::Topic(TopicConfig::new("t", 3)));
    log.put(TestMessage {
        queue: 2,
        ..test_message("added")
    });

    log.advance_time(100 * HOUR_MS);
    run_expiry(&mut log, 72 * HOUR_MS);
    assert_eq!(committed_offset(&log, "offline", 2), Some(0));
    assert_eq!(committed_offset(&log, "unrelated", 2), None);
    assert_eq!(log.bodies("t", 2), ["added"]);
}

#[test]
fn offsets_from_before_a_restore_skip_no_new_messages() {
    let mut log = TestLog::default();
    log.put(test_message("in the backup"));
    log.put(test_message("also in the backup"));
    commit_offset(&mut log, "known", 0, 1);
    log.apply(Command::Restored);
    log.restore_from_snapshot();

    for _ in 0..5 {
        log.put(test_message("after the restore"));
    }

    // The queue has already grown past this stale offset.
    commit_offset(&mut log, "known", 0, 4);
    assert_eq!(committed_offset(&log, "known", 0), Some(1));
    commit_offset(&mut log, "created later", 0, 100);
    assert_eq!(committed_offset(&log, "created later", 0), Some(2));
    assert_eq!(
        log.state.lock().resume_offset("broadcast", &"t".into(), 0),
        2
    );
}

#[test]
fn version_3_is_not_affected_by_the_commands_of_version_4() {
    // Version 3 neither limits a committed offset to its queue, nor gives an added queue an offset.
    let snapshot_after = |commands: [Command; 3]| {
        let mut log = TestLog::at_version(3);
        log.put(test_message("queued"));
        log.put(TestMessage {
            is_half: true,
            ..test_message("half")
        });
        commit_offset(&mut log, "g", 0, 9);

        log.apply_all(&commands);
        log.apply(Command::Topic(TopicConfig::new("t", 3)));
        assert_eq!(
            (
                committed_offset(&log, "g", 0),
                committed_offset(&log, "g", 2)
            ),
            (Some(9), None)
        );
        assert_eq!(log.state.lock().oldest_needed(), Some(2));
        log.snapshot()
    };

    // The newer commands must have no effect, and the snapshot must have none of the newer keys.
    let bytes = snapshot_after([
        Command::Seal { through: 3 },
        Command::Forget(vec![3]),
        Command::Restored,
    ]);
    assert_eq!(
        bytes,
        snapshot_after([Command::Tick, Command::Tick, Command::Tick])
    );

    let text = String::from_utf8_lossy(&bytes);
    assert!(
        ["\"bytes\"", "sealed", "restored"]
            .iter()
            .all(|key| !text.contains(key))
    );
}

/// Compares random removals of dead letters with a model. Sealing, expiry and snapshots happen
/// in between, and the queue spans several chunks of the index.
#[test]
fn removing_selected_dead_letters_loses_no_other_message() {
    for seed in 1..=4_u64 {
        let mut generator_state = seed;
        // A linear congruential generator.
        let mut random_below = |bound: usize| {
            generator_state = generator_state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (generator_state >> 33) as usize % bound
        };

        let mut log = TestLog::default();
        let mut sent = 0;
        let mut dead = Vec::<String>::new();
        let mut resent = Vec::<String>::new();
        for round in 0..12 {
            for _ in 0..if round == 0 { 520 } else { random_below(20) } {
                sent += 1;
                dead.push(format!("message {sent}"));
                let position = log.put(test_message(&dead[dead.len() - 1])).place;
                log.apply(dead_letter_command(position));
            }

            // From now on, only the dead letters and retries keep the messages.
            drop_queue(&mut log, 0);
            if random_below(2) == 0 {
                log.seal_and_write();
            }

            // Remove a random selection. Repeating the command removes nothing more.
            let stale = log.state.lock().frozen_view();
            let records = log.records("%DLQ%g", 0, 0);
            let chosen =
                BTreeSet::from_iter((0..random_below(30)).map(|_| random_below(dead.len())));
            let positions = chosen.iter().map(|index| records[*index].1.place).collect();
            let resends = random_below(2) == 0;

            let remove = Command::RemoveDead {
                group: "g".into(),
                places: positions,
                resends,
            };
            assert_eq!(
                log.apply(remove.clone()),
                CommandResult::Each(vec![Ok(()); chosen.len()])
            );
            assert_eq!(
                log.apply(remove),
                CommandResult::Each(Vec::new()),
                "a repetition"
            );

            // Update the model.
            resent.extend(
                chosen
                    .iter()
                    .filter(|_| resends)
                    .map(|index| dead[*index].clone()),
            );
            chosen
                .iter()
                .rev()
                .for_each(|index| drop(dead.remove(*index)));

            // Garbage collection with an outdated state, and expiry, must leave all remaining
            // messages.
            log.collect_garbage_as_of(&stale);
            log.advance_time(HOUR_MS);
            run_expiry(&mut log, 72 * HOUR_MS);
            if random_below(2) == 0 {
                log.restore_from_snapshot();
            }
            assert_eq!(log.bodies("%DLQ%g", 0), dead, "seed {seed}, round {round}");
            assert_eq!(
                log.bodies("%RETRY%g", 0),
                resent,
                "seed {seed}, round {round}"
            );
        }
        assert!(log.state.lock().last_sealed_index() > 1, "seed {seed}");
    }
}
