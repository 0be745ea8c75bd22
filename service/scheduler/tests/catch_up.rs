//! Tests that the runs for past due times wait for each other.

use diwan_scheduler::state::{Block, Command, Misfire, Route, RunState, Spec};
use serde_json::json;

use crate::migration::{job, resume, run_for};
use crate::workflows::steps;
use crate::world::{BEGINNING_MS, World};

/// Resumes the job `poll` from a time since which it was due three times.
fn catch_up(world: &mut World, spec: Spec) {
    world.set(Spec {
        schedule: job(1, "poll").spec.schedule,
        ..spec
    });
    world.apply(Command::Pause("poll".into())).unwrap();
    world.sleep(31_000);
    resume(world, BEGINNING_MS + 10_000).unwrap();
    run_for(world, 0);
}

/// Returns whether each unfinished run waits for the earlier ones.
fn waiting_flags(world: &World) -> Vec<bool> {
    let open = world.state.runs(0).filter(|run| run.state.is_open());
    open.map(|run| world.state.waits_for_catch_up(run))
        .collect()
}

#[test]
fn the_strategy_applies_again_after_the_last_past_due_time() {
    for (block, route) in [
        (Block::DiscardLater, Route::First),
        (Block::CoverEarly, Route::First),
        (Block::SerialExecution, Route::Busyover),
    ] {
        let mut world = World::new(Misfire::DoNothing);
        catch_up(
            &mut world,
            Spec {
                block,
                route,
                ..Spec::default()
            },
        );
        run_for(&mut world, 10);
        assert_eq!(waiting_flags(&world), [true; 4]);

        for run in &world.runs()[..3] {
            world.succeed(run.id);
        }
        assert_eq!(waiting_flags(&world), [false]);
    }
}

#[test]
fn missed_times_their_retries_and_their_children_wait_from_version_4_on() {
    for version in [3, 4] {
        let mut world = World::new(Misfire::FireAll);
        world.version = version;
        let block = Block::CoverEarly;
        world
            .define(
                "child",
                Spec {
                    block,
                    ..Spec::default()
                },
            )
            .unwrap();
        world.set(Spec {
            block,
            retries: 1,
            children: vec!["child".into()],
            ..(*world.job().spec()).clone()
        });

        world.sleep(27_000);
        let runs = world.runs();
        world.succeed(runs[0].id);
        world.end(runs[1].id, 500);

        assert_eq!(waiting_flags(&world), [version == 4; 2]);
    }
}

#[test]
fn a_workflow_that_discards_later_runs_catches_up_one_at_a_time() {
    let mut world = World::new(Misfire::DoNothing);
    world.define("work", Spec::default()).unwrap();
    let steps = steps(json!([{ "name": "only", "job": "work" }])).into();
    catch_up(
        &mut world,
        Spec {
            steps,
            block: Block::DiscardLater,
            ..Spec::default()
        },
    );

    let runs = world.runs();
    assert_eq!(runs.len(), 3);
    for (index, run) in runs.iter().enumerate() {
        for pending in &runs[index..] {
            world.apply(Command::Begin(pending.id)).unwrap();
        }
        assert_eq!(world.state.job("work").unwrap().open, 1);

        world.succeed(world.state.open_step_runs(run.id)[0].id);
        assert_eq!(world.state.run(run.id).unwrap().state, RunState::Succeeded);
    }
}

#[test]
fn a_pause_holds_the_past_due_times_of_a_workflow_and_a_deletion_cancels_them() {
    let mut world = World::new(Misfire::DoNothing);
    world.define("work", Spec::default()).unwrap();
    let steps = steps(json!([{ "name": "only", "job": "work" }])).into();
    catch_up(
        &mut world,
        Spec {
            steps,
            block: Block::DiscardLater,
            ..Spec::default()
        },
    );
    let runs = world.runs();

    world.apply(Command::Pause("poll".into())).unwrap();
    world.apply(Command::Begin(runs[0].id)).unwrap();
    assert_eq!(world.state.job("work").unwrap().runs, 0);

    world.apply(Command::Resume("poll".into())).unwrap();
    world.apply(Command::Begin(runs[0].id)).unwrap();
    world.apply(Command::Remove("poll".into())).unwrap();
    world.succeed(world.state.open_step_runs(runs[0].id)[0].id);

    assert_eq!(
        world.state.run(runs[0].id).unwrap().state,
        RunState::Succeeded
    );
    assert_eq!(world.state.open(), 0);
}
