//! Tests for what happens when a run ends.

use diwan_scheduler::state::{Command, Effect, Misfire, OnUnknown, Outcome, Route, RunState, Spec};

use crate::world::World;

fn states(world: &World) -> Vec<RunState> {
    world.runs().iter().map(|run| run.state).collect()
}

fn trigger(world: &mut World) -> u64 {
    let trigger = Command::Trigger {
        name: "poll".into(),
        params: None,
        request_id: None,
    };
    world.now_ms += 1;
    world.apply(trigger).unwrap()
}

fn lost(run: u64) -> Command {
    let outcome = Outcome {
        code: 500,
        message: "gone".into(),
    };
    Command::Lost { run, outcome }
}

#[test]
fn a_lost_run_is_tried_again_if_its_job_says_so() {
    let mut world = World::new(Misfire::DoNothing);
    world.set(Spec::default());
    let run = trigger(&mut world);
    world.apply(lost(run)).unwrap();
    assert_eq!(states(&world), [RunState::Unknown]);

    world.set(Spec {
        on_unknown: OnUnknown::Retry,
        ..Spec::default()
    });
    let run = trigger(&mut world);
    world.apply(lost(run)).unwrap();
    assert_eq!(world.runs().len(), 3);
    world.end(run, 500);
    assert_eq!(
        world.runs().len(),
        3,
        "a late failure brings no further one"
    );
    let second = world.runs()[2].id;
    world.apply(lost(second)).unwrap();
    assert_eq!(world.runs().len(), 3, "once, unless there are more retries");
}

#[test]
fn jobs_follow_one_that_has_succeeded_with_all_its_shards() {
    let mut world = World::new(Misfire::DoNothing);
    let report = Command::Put {
        name: "report".into(),
        spec: Box::default(),
        paused: None,
    };
    world.apply(report).unwrap();
    for port in 1..=2 {
        let register = Command::Register {
            app: "bank".into(),
            address: format!("http://10.0.0.{port}:9999"),
        };
        world.apply(register).unwrap();
    }
    world.set(Spec {
        app: "bank".into(),
        route: Route::ShardingBroadcast,
        children: vec!["report".into()],
        retries: 1,
        ..Spec::default()
    });
    let first = trigger(&mut world);
    world.succeed(first);
    world.end(first + 1, 500);
    assert_eq!(world.runs().len(), 3);
    world.succeed(first + 2);
    let runs = world.runs();
    assert_eq!((runs.len(), &*runs[3].name), (4, "report"));

    let round = Command::Put {
        name: "report".into(),
        spec: Box::new(Spec {
            children: vec!["poll".into()],
            ..Spec::default()
        }),
        paused: None,
    };
    let refusal = world.apply(round).unwrap_err();
    assert!(
        refusal.to_string().contains("would trigger itself"),
        "{refusal}"
    );
}

#[test]
fn an_alarm_is_told_until_somebody_has_taken_it() {
    let mut world = World::new(Misfire::DoNothing);
    world.set(Spec {
        alarm: Some("http://10.0.0.9/".into()),
        retries: 1,
        ..Spec::default()
    });
    let run = trigger(&mut world);
    let alarms = |effects: &[Effect]| -> Vec<(u64, String)> {
        let alarms = effects.iter().filter_map(|effect| match effect {
            Effect::Alarm(alarm) => Some((alarm.id, alarm.what.clone())),
            _ => None,
        });
        alarms.collect()
    };
    world.end(run, 500);
    assert_eq!(alarms(&world.outstanding()), [], "there is another attempt");
    world.end(run + 1, 500);
    assert_eq!(alarms(&world.outstanding()), [(1, "FAILED".into())]);
    world.apply(Command::Alarmed(1)).unwrap();
    assert_eq!(alarms(&world.outstanding()), []);
}

#[test]
fn executors_get_their_runs_as_the_route_says() {
    for (route, differ) in [
        (Route::LeastFrequentlyUsed, 3),
        (Route::LeastRecentlyUsed, 3),
        (Route::Round, 3),
        (Route::ConsistentHash, 1),
        (Route::Last, 1),
    ] {
        let mut world = World::new(Misfire::DoNothing);
        for port in 1..=3 {
            let register = Command::Register {
                app: "bank".into(),
                address: format!("http://10.0.0.{port}:9999"),
            };
            world.apply(register).unwrap();
        }
        world.set(Spec {
            app: "bank".into(),
            route,
            ..Spec::default()
        });
        for _ in 0..3 {
            trigger(&mut world);
        }
        let executors = world.runs().into_iter().filter_map(|run| run.executor);
        let executors: std::collections::BTreeSet<String> = executors.collect();
        assert_eq!(executors.len(), differ, "{route:?}");
    }
}

#[test]
fn a_retry_is_not_earlier_than_its_due_time() {
    let mut world = World::new(Misfire::DoNothing);
    let spec = (*world.job().spec()).clone();
    world.set(Spec { retries: 1, ..spec });
    world.sleep(9_900);
    let first = world.runs()[0].clone();
    assert!(first.due_ms > world.now_ms);
    // An executor reports a result for a run that it was never sent.
    world.end(first.id, 500);
    let second = world.runs()[1].clone();
    assert_eq!((second.attempt, second.send_at_ms), (2, first.due_ms));
}

#[test]
fn an_executor_that_has_gone_on_to_later_runs_has_none_of_the_earlier_ones() {
    let mut world = World::new(Misfire::DoNothing);
    world.set(Spec::default());
    let executor = "http://10.0.0.1:9999";
    let send = |world: &mut World, pause_ms| {
        world.now_ms += pause_ms;
        let run = trigger(world);
        let executor = executor.into();
        world.apply(Command::Sent { run, executor }).unwrap();
        run
    };
    let first = send(&mut world, 0);
    let taken_ms = world.now_ms;
    let later = |world: &World, run| world.state.later(run, taken_ms).map(|run| run.id);
    // This run may have been decided before the first was accepted, and may have overtaken it.
    let second = send(&mut world, 100);
    assert_eq!(later(&world, first), None);
    assert_eq!(world.state.running(&world.runs()[1], executor), Some(first));
    let third = send(&mut world, 1_000);
    let fourth = send(&mut world, 1_000);
    assert_eq!(later(&world, first), Some(third));
    world.succeed(fourth);
    assert_eq!(later(&world, first), Some(fourth));
    assert_eq!(later(&world, second), Some(fourth));
}

#[test]
fn a_result_may_come_before_the_log_says_who_has_the_run() {
    let mut world = World::new(Misfire::DoNothing);
    world.set(Spec::default());
    let run = trigger(&mut world);
    world.succeed(run);
    let executor = "http://10.0.0.2:9999".to_owned();
    let sent = Command::Sent {
        run,
        executor: executor.clone(),
    };
    assert!(world.apply(sent).is_err());
    let run = world.runs()[0].clone();
    assert_eq!(
        (run.state, run.executor),
        (RunState::Succeeded, Some(executor))
    );
}
