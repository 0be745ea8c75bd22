//! Tests for what happens when a run ends.

use diwan_service_job::state::{
    Command, Effect, Misfire, OnUnknown, Outcome, Route, RunState, Spec,
};

use crate::harness::SchedulerHarness;

fn run_states(harness: &SchedulerHarness) -> Vec<RunState> {
    harness.runs().iter().map(|run| run.state).collect()
}

fn trigger_poll(harness: &mut SchedulerHarness) -> u64 {
    let trigger = Command::Trigger {
        name: "poll".into(),
        params: None,
        request_id: None,
    };
    harness.now_ms += 1;
    harness.apply(trigger).unwrap()
}

fn lost_command(run: u64) -> Command {
    let outcome = Outcome {
        code: 500,
        message: "gone".into(),
    };
    Command::Lost { run, outcome }
}

#[test]
fn lost_run_is_retried_only_if_on_unknown_is_retry() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.put_poll_job(Spec::default());
    let run = trigger_poll(&mut harness);
    harness.apply(lost_command(run)).unwrap();
    assert_eq!(run_states(&harness), [RunState::Unknown]);

    harness.put_poll_job(Spec {
        on_unknown: OnUnknown::Retry,
        ..Spec::default()
    });
    let run = trigger_poll(&mut harness);
    harness.apply(lost_command(run)).unwrap();
    assert_eq!(harness.runs().len(), 3);

    harness.report_result(run, 500);
    assert_eq!(
        harness.runs().len(),
        3,
        "a late failure brings no further one"
    );

    let second = harness.runs()[2].id;
    harness.apply(lost_command(second)).unwrap();
    assert_eq!(
        harness.runs().len(),
        3,
        "once, unless there are more retries"
    );
}

#[test]
fn child_jobs_start_after_all_shards_succeed() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    let report = Command::Put {
        name: "report".into(),
        spec: Box::default(),
        paused: None,
    };
    harness.apply(report).unwrap();
    for port in 1..=2 {
        let register = Command::Register {
            app: "bank".into(),
            address: format!("http://10.0.0.{port}:9999"),
        };
        harness.apply(register).unwrap();
    }

    harness.put_poll_job(Spec {
        app: "bank".into(),
        route: Route::ShardingBroadcast,
        children: vec!["report".into()],
        retries: 1,
        ..Spec::default()
    });

    // Two executors get one shard each. One fails, so the third run is its retry, not the child.
    let first = trigger_poll(&mut harness);
    harness.report_success(first);
    harness.report_result(first + 1, 500);
    assert_eq!(harness.runs().len(), 3);

    // The child starts when the retry succeeds.
    harness.report_success(first + 2);
    let runs = harness.runs();
    assert_eq!((runs.len(), &*runs[3].name), (4, "report"));

    // The child cannot have its parent as a child.
    let cyclic_put = Command::Put {
        name: "report".into(),
        spec: Box::new(Spec {
            children: vec!["poll".into()],
            ..Spec::default()
        }),
        paused: None,
    };
    let error = harness.apply(cyclic_put).unwrap_err();
    assert!(
        error.to_string().contains("would trigger itself"),
        "{error}"
    );
}

#[test]
fn alarm_stays_outstanding_until_it_is_acknowledged() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.put_poll_job(Spec {
        alarm: Some("http://10.0.0.9/".into()),
        retries: 1,
        ..Spec::default()
    });
    let run = trigger_poll(&mut harness);
    let alarms = |effects: &[Effect]| -> Vec<(u64, String)> {
        let alarms = effects.iter().filter_map(|effect| match effect {
            Effect::Alarm(alarm) => Some((alarm.id, alarm.what.clone())),
            _ => None,
        });
        alarms.collect()
    };

    harness.report_result(run, 500);
    assert_eq!(
        alarms(&harness.outstanding()),
        [],
        "there is another attempt"
    );
    harness.report_result(run + 1, 500);
    assert_eq!(alarms(&harness.outstanding()), [(1, "FAILED".into())]);
    harness.apply(Command::Alarmed(1)).unwrap();
    assert_eq!(alarms(&harness.outstanding()), []);
}

#[test]
fn runs_are_distributed_according_to_the_route() {
    for (route, distinct_executors) in [
        (Route::LeastFrequentlyUsed, 3),
        (Route::LeastRecentlyUsed, 3),
        (Route::Round, 3),
        (Route::ConsistentHash, 1),
        (Route::Last, 1),
    ] {
        let mut harness = SchedulerHarness::new(Misfire::DoNothing);
        for port in 1..=3 {
            let register = Command::Register {
                app: "bank".into(),
                address: format!("http://10.0.0.{port}:9999"),
            };
            harness.apply(register).unwrap();
        }

        harness.put_poll_job(Spec {
            app: "bank".into(),
            route,
            ..Spec::default()
        });

        for _ in 0..3 {
            trigger_poll(&mut harness);
        }

        let executors = harness.runs().into_iter().filter_map(|run| run.executor);
        let executors: std::collections::BTreeSet<String> = executors.collect();
        assert_eq!(executors.len(), distinct_executors, "{route:?}");
    }
}

#[test]
fn a_retry_is_not_earlier_than_its_due_time() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    let spec = (*harness.poll_job().spec()).clone();
    harness.put_poll_job(Spec { retries: 1, ..spec });
    harness.advance_time(9_900);
    let first = harness.runs()[0].clone();
    assert!(first.due_ms > harness.now_ms);
    // An executor reports a result for a run that it was never sent.
    harness.report_result(first.id, 500);
    let second = harness.runs()[1].clone();
    assert_eq!((second.attempt, second.send_at_ms), (2, first.due_ms));
}

#[test]
fn later_run_lookup_finds_only_runs_certainly_sent_afterwards() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.put_poll_job(Spec::default());
    let executor = "http://10.0.0.1:9999";
    let send = |harness: &mut SchedulerHarness, pause_ms| {
        harness.now_ms += pause_ms;
        let run = trigger_poll(harness);
        let executor = executor.into();
        harness.apply(Command::Sent { run, executor }).unwrap();
        run
    };

    let first = send(&mut harness, 0);
    let accepted_ms = harness.now_ms;
    let later = |harness: &SchedulerHarness, run| {
        harness
            .state
            .find_later_run(run, accepted_ms)
            .map(|run| run.id)
    };

    // This run may have been decided before the first was accepted, and may have overtaken it.
    let second = send(&mut harness, 100);
    assert_eq!(later(&harness, first), None);
    assert_eq!(
        harness.state.blocking_run(&harness.runs()[1], executor),
        Some(first)
    );

    let third = send(&mut harness, 1_000);
    let fourth = send(&mut harness, 1_000);
    assert_eq!(later(&harness, first), Some(third));
    harness.report_success(fourth);
    assert_eq!(later(&harness, first), Some(fourth));
    assert_eq!(later(&harness, second), Some(fourth));
}

#[test]
fn result_may_arrive_before_the_sent_command() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.put_poll_job(Spec::default());
    let run = trigger_poll(&mut harness);
    harness.report_success(run);

    let executor = "http://10.0.0.2:9999".to_owned();
    let sent = Command::Sent {
        run,
        executor: executor.clone(),
    };
    assert!(harness.apply(sent).is_err());

    let run = harness.runs()[0].clone();
    assert_eq!(
        (run.state, run.executor),
        (RunState::Succeeded, Some(executor))
    );
}
