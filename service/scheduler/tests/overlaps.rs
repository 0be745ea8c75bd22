//! Tests that shards and edits do not disturb the runs that an executor already has.

use diwan_scheduler::state::{Block, Command, Misfire, Outcome, Overlap, Route, Script, Spec};

use crate::world::World;

fn script(source: &str, timeout_ms: u64) -> Spec {
    let script = Some(Script {
        kind: "GLUE_SHELL".into(),
        source: source.into(),
    });
    Spec {
        app: "bank".into(),
        script,
        timeout_ms,
        ..Spec::default()
    }
}

fn overlap(world: &World, run: u64) -> Option<Overlap> {
    let run = world.state.run(run).unwrap();
    world.state.overlap(run, run.executor.as_ref().unwrap())
}

#[test]
fn only_a_new_script_changes_its_time_and_waits_for_the_old_one() {
    let mut world = World::new(Misfire::DoNothing);
    world.register("http://a/");
    let mut run_with = |spec| {
        world.now_ms += 1_000;
        world.set(spec);
        let run = world.trigger("poll");
        (
            world.state.to_send(run).unwrap().changed_ms,
            overlap(&world, run),
        )
    };
    let (first_ms, _) = run_with(script("date", 0));
    assert_eq!(run_with(script("date", 5_000)), (first_ms, None));
    assert_eq!(run_with(script("date", 9_000)), (first_ms, None));
    assert_eq!(
        run_with(script("true", 9_000)),
        (first_ms + 3_000, Some(Overlap::OtherCode))
    );
}

#[test]
fn the_retry_of_an_undelivered_shard_moves_and_is_known_to_both_shards() {
    let mut world = World::new(Misfire::DoNothing);
    world.register("http://a/");
    world.register("http://b/");
    let (route, block) = (Route::ShardingBroadcast, Block::CoverEarly);
    world.set(Spec {
        app: "bank".into(),
        route,
        block,
        retries: 1,
        ..Spec::default()
    });
    let first = world.trigger("poll");
    assert_eq!(overlap(&world, first), None);
    let outcome = Outcome::new(500, "connection refused".into());
    world
        .apply(Command::Refused {
            run: first + 1,
            executor: None,
            outcome,
        })
        .unwrap();
    let retry = world.state.run(first + 2).unwrap();
    assert_eq!(
        (retry.shard, retry.executor.as_deref()),
        (1, Some("http://a/"))
    );
    assert_eq!(
        [first, first + 2].map(|run| overlap(&world, run)),
        [Some(Overlap::OtherShard); 2]
    );
    world.succeed(first);
    assert_eq!(overlap(&world, first + 2), None);
}
