//! Decides when a backup is due. It reads no clock and performs no I/O.

use super::name::BackupName;
use super::record::{Attempt, Record};
use super::uploads::Chain;

/// The delay after the first failure. It doubles with each further failure.
const RETRY_DELAY_S_MIN: u64 = 2;
const RETRY_DELAY_S_MAX: u64 = 30 * 60;
/// A recorded time that is further in the future shows that the clock was set back. Waiting for
/// that time could suspend the backups for years.
const CLOCK_SKEW_S_MAX: u64 = 60;

/// The next action of the leader.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Wait,
    Start(BackupName),
    /// Asks for the outcome of an attempt, which may run on another node.
    Follow(Attempt),
}

pub(super) fn next_step(record: &Record, interval_s: u64, now_s: u64) -> Step {
    if let Some(attempt) = &record.attempt {
        return Step::Follow(attempt.clone());
    }

    let (last_event_s, delay_s) = match (&record.failure, record.newest) {
        (Some(failure), _) => (failure.failed_s, retry_delay_s(failure.count, interval_s)),
        (None, Some(newest)) => {
            let lateness_s = lateness_s(newest.started_s, record.first_started_s, interval_s);
            (newest.started_s, interval_s - lateness_s)
        }
        (None, None) => (now_s, 0),
    };

    let defect = record.defect.as_ref().filter(|_| record.failure.is_none());
    let is_replacement_due = defect.is_some_and(|defect| now_s >= defect.backup_due_s);
    if is_replacement_due || has_passed(last_event_s, delay_s, now_s) {
        Step::Start(next_name(record, now_s))
    } else {
        Step::Wait
    }
}

/// Returns whether the delay after an event is over, or the clock was set back.
pub(super) fn has_passed(event_s: u64, delay_s: u64, now_s: u64) -> bool {
    event_s > now_s + CLOCK_SKEW_S_MAX || now_s >= event_s + delay_s
}

/// Like [`next_step`], for a cluster that uploads its logs. A backup can be continued only by a
/// chain that has started before it, and each chain needs a backup.
pub(super) fn next_step_with_uploads(
    record: &Record,
    chain: Option<&Chain>,
    interval_s: u64,
    now_s: u64,
) -> Step {
    let is_extra_backup_due = chain.is_some_and(|chain| {
        !chain.has_backup(record) && now_s >= chain.backup_due_s && record.failure.is_none()
    });

    match next_step(record, interval_s, now_s) {
        Step::Start(_) if chain.is_none() => Step::Wait,
        Step::Wait if is_extra_backup_due => Step::Start(next_name(record, now_s)),
        step => step,
    }
}

fn next_name(record: &Record, now_s: u64) -> BackupName {
    BackupName {
        sequence: record
            .newest
            .map_or(1, |newest| newest.sequence.saturating_add(1)),
        started_s: now_s,
    }
}

/// Returns how long after its due time a backup has started. Due times are whole intervals away
/// from the first backup, so that delays do not add up.
fn lateness_s(started_s: u64, first_started_s: u64, interval_s: u64) -> u64 {
    (started_s % interval_s + interval_s - first_started_s % interval_s) % interval_s
}

pub(super) fn retry_delay_s(failures: u32, interval_s: u64) -> u64 {
    let factor = 2_u64.saturating_pow(failures.saturating_sub(1));
    let delay_s = RETRY_DELAY_S_MIN.saturating_mul(factor);
    delay_s.min(RETRY_DELAY_S_MAX).min(interval_s)
}

#[cfg(test)]
mod tests {
    use diwan_storage_backup::Mark;

    use super::*;

    const HOUR_S: u64 = 3_600;
    /// The start of the first backup, which is not at a full hour.
    const FIRST_S: u64 = 1_000 * HOUR_S + 700;

    fn name(sequence: u64, started_s: u64) -> BackupName {
        BackupName {
            sequence,
            started_s,
        }
    }

    /// Returns the record after backups that have started at these times.
    fn record_with_backups(starts_s: &[u64]) -> Record {
        let names = (1..).zip(starts_s);
        names.fold(Record::default(), |record, (sequence, started_s)| {
            record.after_success(name(sequence, *started_s))
        })
    }

    #[test]
    fn backups_are_due_at_whole_intervals_after_the_first() {
        for (case, starts_s, due_s) in [
            ("second backup", &[FIRST_S][..], FIRST_S + HOUR_S),
            (
                "on time",
                &[FIRST_S, FIRST_S + HOUR_S],
                FIRST_S + 2 * HOUR_S,
            ),
            (
                "late",
                &[FIRST_S, FIRST_S + HOUR_S + 900],
                FIRST_S + 2 * HOUR_S,
            ),
            (
                "after an outage",
                &[FIRST_S, FIRST_S + 9 * HOUR_S + 5],
                FIRST_S + 10 * HOUR_S,
            ),
            (
                "clock set back",
                &[FIRST_S, FIRST_S - 5 * HOUR_S + 5],
                FIRST_S - 4 * HOUR_S,
            ),
        ] {
            let record = record_with_backups(starts_s);
            let sequence = starts_s.len() as u64 + 1;

            assert_eq!(next_step(&record, HOUR_S, due_s - 1), Step::Wait, "{case}");
            let expected = Step::Start(name(sequence, due_s));
            assert_eq!(next_step(&record, HOUR_S, due_s), expected, "{case}");
        }
    }

    #[test]
    fn a_backup_starts_immediately_if_there_is_none_or_the_clock_was_set_back() {
        for (case, starts_s, now_s, expected_sequence) in [
            ("no backup", &[][..], FIRST_S, Some(1)),
            (
                "a leader with a slower clock",
                &[FIRST_S],
                FIRST_S - 5,
                None,
            ),
            ("clock set back", &[FIRST_S], FIRST_S - HOUR_S, Some(2)),
        ] {
            let start = |sequence| Step::Start(name(sequence, now_s));
            let step = next_step(&record_with_backups(starts_s), HOUR_S, now_s);
            assert_eq!(step, expected_sequence.map_or(Step::Wait, start), "{case}");
        }
    }

    #[test]
    fn no_backup_starts_while_an_attempt_has_no_outcome() {
        let attempt = Attempt {
            name: name(1, FIRST_S),
            node: "a".to_owned(),
            first_upload: None,
        };
        let record = Record::default().after_start(attempt.clone());

        let step = next_step(&record, HOUR_S, FIRST_S + 9 * HOUR_S);
        assert_eq!(step, Step::Follow(attempt));
    }

    #[test]
    fn a_gap_causes_an_extra_backup_at_most_four_times_in_an_interval() {
        let mark_at = |time_s: u64| Mark {
            ended_ms: time_s * 1_000,
            ..Mark::default()
        };
        let back_up = |record: &Record, chain: &Chain, now_s| {
            let Step::Start(name) = next_step_with_uploads(record, Some(chain), HOUR_S, now_s)
            else {
                return None;
            };
            let attempt = Attempt {
                name,
                node: "a".to_owned(),
                first_upload: Some(chain.next),
            };
            Some(record.after_start(attempt).after_success(name))
        };
        let start_chain = |previous: Option<&Chain>, record: &Record, time_s| {
            Chain::start(previous, record, &mark_at(time_s), String::new(), HOUR_S)
        };

        let record = Record::default();
        assert_eq!(
            next_step_with_uploads(&record, None, HOUR_S, FIRST_S),
            Step::Wait
        );

        let chain = start_chain(None, &record, FIRST_S);
        let record = back_up(&record, &chain, FIRST_S).unwrap();
        assert_eq!(back_up(&record, &chain, FIRST_S + 5), None);

        let chain = start_chain(Some(&chain), &record, FIRST_S + 10);
        let record = back_up(&record, &chain, FIRST_S + 10).unwrap();

        // Further gaps do not postpone the backup that the first of them has caused.
        let chain = start_chain(Some(&chain), &record, FIRST_S + 20);
        let chain = start_chain(Some(&chain), &record, FIRST_S + 30);
        let due_s = FIRST_S + 10 + HOUR_S / 4;
        assert_eq!(back_up(&record, &chain, due_s - 1), None);

        let record = back_up(&record, &chain, due_s).unwrap();
        assert_eq!(back_up(&record, &chain, FIRST_S + HOUR_S - 1), None);
        assert!(back_up(&record, &chain, FIRST_S + HOUR_S).is_some());
    }

    #[test]
    fn four_defects_in_an_interval_are_repaired_immediately() {
        let mut record = record_with_backups(&[FIRST_S]);
        for sequence in 2..6 {
            let now_s = FIRST_S + sequence;
            record = record.after_defect("missing", true, now_s, HOUR_S);
            assert_eq!(
                next_step(&record, HOUR_S, now_s),
                Step::Start(name(sequence, now_s))
            );
            record = record.after_success(name(sequence, now_s));
        }

        for (has_backups, now_s, is_due) in [
            (false, FIRST_S + 6, true),
            (true, FIRST_S + 4 + HOUR_S / 4, false),
            (true, FIRST_S + 5 + HOUR_S / 4, true),
        ] {
            let record = record.after_defect("missing", has_backups, FIRST_S + 6, HOUR_S);
            assert_eq!(
                next_step(&record, HOUR_S, now_s) != Step::Wait,
                is_due,
                "{now_s}"
            );
        }
    }

    #[test]
    fn the_delay_of_a_retry_doubles_up_to_half_an_hour_or_the_interval() {
        let failed_s = FIRST_S + HOUR_S;

        for (failures, interval_s, delay_s) in [
            (1, HOUR_S, 2),
            (2, HOUR_S, 4),
            (10, HOUR_S, 1_024),
            (11, HOUR_S, 1_800),
            (100, HOUR_S, 1_800),
            (10, 60, 60),
        ] {
            let record = (0..failures).fold(record_with_backups(&[FIRST_S]), |record, _| {
                record.after_failure("a", "disk full", failed_s)
            });
            let retry_s = failed_s + delay_s;

            assert_eq!(next_step(&record, interval_s, retry_s - 1), Step::Wait);
            let expected = Step::Start(name(2, retry_s));
            assert_eq!(next_step(&record, interval_s, retry_s), expected);
        }
    }
}
