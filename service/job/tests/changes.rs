//! Tests for jobs that are changed just before they are due.

use diwan_service_job::Schedule;
use diwan_service_job::state::{Command, DueTimeHistory, Misfire, RunState, Script, Spec};

use crate::harness::{START_MS, SchedulerHarness};

fn cron_spec(expression: &str) -> Spec {
    let schedule = Schedule {
        cron: Some(expression.into()),
        ..Schedule::default()
    };
    Spec {
        schedule,
        misfire: Misfire::FireAll,
        ..Spec::default()
    }
}

#[test]
fn changing_a_job_withdraws_runs_that_are_not_due_yet() {
    let mut harness = SchedulerHarness::new(Misfire::FireAll);
    harness.advance_time(9_900);
    assert_eq!(harness.due_periods(), [1], "it is decided ahead");

    harness.put_fixed_rate_job(Misfire::FireAll, 50_000);
    assert!(harness.due_periods().is_empty());
    harness.advance_time(50_000);
    assert_eq!(harness.due_periods(), [5]);

    harness.apply(Command::Pause("poll".into())).unwrap();
    harness.advance_time(100_000);
    harness.apply(Command::Resume("poll".into())).unwrap();
    harness.apply_plans();
    harness.advance_time(50_000);
    assert_eq!(harness.due_periods(), [5, 20], "a pause misses nothing");

    harness.advance_time(49_900);
    assert_eq!(harness.due_periods(), [5, 20, 25]);
    harness.apply(Command::Remove("poll".into())).unwrap();
    assert_eq!(harness.due_periods(), [5, 20]);
}

#[test]
fn due_time_kept_by_a_new_schedule_reuses_its_run() {
    let mut harness = SchedulerHarness::new(Misfire::FireAll);
    harness.put_poll_job(cron_spec("0/10 * * * * ?"));
    harness.advance_time(9_900);
    let first = harness.runs()[0].id;

    harness.put_poll_job(cron_spec("0/5 * * * * ?"));
    assert_eq!(harness.runs()[0].id, first);
    harness.advance_time(100);
    assert_eq!(harness.due_periods(), [1]);

    // A run that was sent just before the change is kept and is not decided again.
    harness.advance_time(4_900);
    let next = harness.runs()[1].id;
    harness.apply(Command::Pause("poll".into())).unwrap();
    assert_eq!(harness.runs().len(), 1);

    let executor = "http://10.0.0.1:9999".into();
    harness
        .apply(Command::Sent {
            run: next,
            executor,
        })
        .unwrap();
    assert_eq!(harness.runs()[1].state, RunState::Running);

    harness.apply(Command::Resume("poll".into())).unwrap();
    harness.apply_plans();
    harness.advance_time(100);
    let due_offsets: Vec<u64> = harness
        .runs()
        .iter()
        .map(|run| run.due_ms - START_MS)
        .collect();
    assert_eq!(due_offsets, [10_000, 15_000]);
}

#[test]
fn history_explains_why_a_job_ran_or_did_not_run() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.advance_time(10_000);
    harness.apply(Command::Pause("poll".into())).unwrap();
    harness.advance_time(20_000);
    harness.apply(Command::Resume("poll".into())).unwrap();
    harness.apply_plans();
    harness.advance_time(3_600_000);

    let history_at = |ms: u64| harness.state.history_at("poll", START_MS + ms).unwrap();
    assert!(matches!(history_at(10_000), DueTimeHistory::Runs(runs) if runs.len() == 1));
    assert!(
        matches!(history_at(20_000), DueTimeHistory::Gap(gap) if format!("{gap:?}").contains("Paused"))
    );
    assert!(
        matches!(history_at(50_000), DueTimeHistory::Gap(gap) if format!("{gap:?}").contains("Missed"))
    );
    assert_eq!(history_at(9_000_000), DueTimeHistory::NotYet);
    let since_ms = START_MS + 30_000;
    assert_eq!(history_at(5_000), DueTimeHistory::TooEarly { since_ms });
}

#[test]
fn a_job_keeps_its_last_ten_scripts() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    let script = |number: u32| Spec {
        script: Some(Script {
            kind: "GLUE_SHELL".into(),
            source: format!("echo {number}"),
        }),
        ..Spec::default()
    };

    for number in 1..=12 {
        harness.now_ms += 1_000;
        harness.put_poll_job(script(number));
        harness.put_poll_job(Spec {
            params: "x".into(),
            ..script(number)
        });
    }

    let scripts = harness.poll_job().scripts().into_iter();
    let stored =
        scripts.map(|version| (version.changed_ms - START_MS, version.script.source.clone()));
    let expected: Vec<_> = (3..=12)
        .map(|number| (number * 1_000, format!("echo {number}")))
        .collect();
    assert_eq!(stored.collect::<Vec<_>>(), expected);
}
