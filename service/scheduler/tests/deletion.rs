//! Tests that the runs of a deleted job neither start nor affect a later job.

use diwan_admin::job::StepAction;
use diwan_admin::job::StepState::*;
use diwan_scheduler::state::{Command, Misfire, RunState, Spec};
use serde_json::json;

use crate::migration::{import, job};
use crate::snapshots::restored;
use crate::workflows::Flow;
use crate::world::World;

fn delete(world: &mut World, name: &str) {
    world.apply(Command::Remove(name.into())).unwrap();
    world.state = restored(&world.state, |snapshot| snapshot).0;
}

#[test]
fn a_result_does_not_reach_the_job_that_takes_the_id() {
    for (is_lost, code) in [(false, 500), (true, 500), (false, 200), (true, 200)] {
        let mut world = World::new(Misfire::DoNothing);
        world.define("child", Spec::default()).unwrap();
        let mut imported = job(20, "old");
        imported.spec.retries = 2;
        imported.spec.children = vec!["child".into()];
        import(&mut world, &[imported.clone()], false).unwrap();
        let run = world.trigger("old");
        let executor = "http://a/".to_owned();
        world.apply(Command::Sent { run, executor }).unwrap();
        if is_lost {
            world.lose(run);
        }

        delete(&mut world, "old");
        imported.name = "new".into();
        imported.spec.app = "shop".into();
        import(&mut world, &[imported], false).unwrap();
        world.state = restored(&world.state, |snapshot| snapshot).0;
        world.end(run, code);

        assert_eq!(world.runs().len(), 1);
        assert_eq!(world.state.job("new").unwrap().open, 0);
    }
}

#[test]
fn a_waiting_retry_is_cancelled_from_version_4_on() {
    for version in [3, 4] {
        let mut world = World::new(Misfire::DoNothing);
        world.version = version;
        world.set(Spec {
            retries: 1,
            retry_ms: 15_000,
            ..Spec::default()
        });
        let run = world.trigger("poll");
        world.end(run, 500);

        delete(&mut world, "poll");

        assert_eq!(world.state.to_send(run + 1).is_some(), version == 3);
    }
}

#[test]
fn a_triggered_run_is_still_sent() {
    let mut world = World::new(Misfire::DoNothing);
    let run = world.trigger("poll");

    delete(&mut world, "poll");

    assert!(world.state.to_send(run).is_some());
}

#[test]
fn a_retry_that_was_in_flight_keeps_its_result() {
    let mut world = World::new(Misfire::DoNothing);
    world.set(Spec {
        retries: 1,
        ..Spec::default()
    });
    let first = world.trigger("poll");
    world.end(first, 500);
    let run = first + 1;
    delete(&mut world, "poll");

    world.succeed(run);

    assert_eq!(world.state.run(run).unwrap().state, RunState::Succeeded);
}

#[test]
fn a_step_that_waits_for_an_executor_fails() {
    let mut flow = Flow::start(json!([{ "name": "only", "job": "work" }]));

    delete(&mut flow.world, "work");

    assert_eq!(flow.states(), [Failed]);
    assert_eq!(flow.world.state.open(), 0);
}

#[test]
fn a_step_does_not_start_the_job_that_takes_the_name() {
    for (app, after_retry) in [("shop", Failed), ("bank", Running)] {
        let mut flow = Flow::start(json!([
            { "name": "sign-off", "approval": true },
            { "name": "pay", "job": "work", "after": ["sign-off"] },
        ]));
        delete(&mut flow.world, "work");
        let namesake = Spec {
            app: app.into(),
            ..Spec::default()
        };
        flow.world.define("work", namesake).unwrap();

        flow.act("sign-off", StepAction::Approve).unwrap();
        assert_eq!(flow.states(), [Succeeded, Failed]);

        flow.act("pay", StepAction::Retry).unwrap();
        assert_eq!(flow.states(), [Succeeded, after_retry]);
    }
}
