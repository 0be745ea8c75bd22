//! Tests that links and imports follow a job's ID instead of its description.

use diwan_scheduler::state::{Command, ImportedJob, Misfire, Spec};
use serde_json::json;

use crate::migration::{import, job};
use crate::snapshots::restored;
use crate::workflows::steps;
use crate::world::{BEGINNING_MS, World};

fn parent_of(child: &str) -> Spec {
    Spec {
        children: vec![child.into()],
        ..Spec::default()
    }
}

fn imported_parent(id: i32, name: &str, child: &str) -> ImportedJob {
    let mut parent = job(id, name);
    parent.spec.children = vec![child.into()];
    parent
}

#[test]
fn a_link_ends_with_its_child_from_version_4_on() {
    for (version, child_runs) in [(3, 2), (4, 0)] {
        let mut world = World::new(Misfire::DoNothing);
        world.version = version;
        world.create("clean up", Spec::default());
        world.create("settle", parent_of("clean up"));
        let earlier = world.trigger("settle");
        world.state = restored(&world.state, |snapshot| snapshot).0;

        world.apply(Command::Remove("clean up".into())).unwrap();
        let other = world.create("clean up", Spec::default());
        let later = world.trigger("settle");
        world.succeed(earlier);
        world.succeed(later);

        assert_eq!(world.state.job(&other).unwrap().runs, child_runs);
    }
}

#[test]
fn only_a_job_that_a_user_names_takes_over_a_dangling_link() {
    let mut world = World::new(Misfire::DoNothing);
    let workflow = Spec {
        steps: steps(json!([{ "name": "only", "job": "step" }])).into(),
        ..Spec::default()
    };
    world.define("child", Spec::default()).unwrap();
    world.define("step", Spec::default()).unwrap();
    world.define("parent", parent_of("child")).unwrap();
    world.define("flow", workflow).unwrap();

    for name in ["child", "step"] {
        world.apply(Command::Remove(name.into())).unwrap();
        assert_ne!(world.create(name, Spec::default()), name);
    }

    world.define("child", Spec::default()).unwrap();
    let run = world.trigger("parent");
    world.succeed(run);
    assert_eq!(world.state.job("child").unwrap().runs, 1);
}

#[test]
fn a_repeated_import_follows_ids_through_swapped_descriptions_and_links() {
    let mut world = World::new(Misfire::DoNothing);
    // The ID 1 is in use, so this job becomes job 8.
    import(
        &mut world,
        &[imported_parent(1, "a", "b"), job(7, "b")],
        true,
    )
    .unwrap();
    world.state = restored(&world.state, |snapshot| snapshot).0;

    import(
        &mut world,
        &[imported_parent(7, "a", "b"), job(1, "b")],
        false,
    )
    .unwrap();

    let parent = world.state.job_by_id(7).unwrap();
    let child = world.state.job_by_id(8).unwrap();
    assert_eq!(world.state.job_count(), 3);
    assert_eq!([parent.description(), child.description()], ["a", "b"]);
    assert_eq!(parent.spec().children, [child.name()]);
}

#[test]
fn an_import_replaces_only_the_same_job() {
    for version in [3, 4] {
        for (id, name, app, created_later_ms, is_same) in [
            (7, "renamed", "bank", 0, true),
            // The rehearsal used a wrong time zone.
            (7, "renamed", "bank", 8 * 3_600_000, true),
            (7, "renamed", "bank", 26 * 3_600_000, true),
            (7, "renamed", "bank", 27 * 3_600_000, false),
            (7, "report", "shop", 0, false),
            (9, "report", "shop", 0, false),
            (7, "report", "bank", 61_000, false),
            (9, "report", "bank", 61_000, false),
        ] {
            let mut world = World::new(Misfire::DoNothing);
            world.version = version;
            let first = ImportedJob {
                created_ms: BEGINNING_MS,
                ..job(7, "report")
            };
            import(&mut world, &[first], false).unwrap();

            world.version = 4;
            let mut second = job(id, name);
            second.created_ms = BEGINNING_MS + created_later_ms;
            second.spec.app = app.into();
            second.spec.handler = "second".into();
            for _ in 0..2 {
                import(&mut world, &[second.clone()], true).unwrap();
            }

            let is_replaced = world.state.job_by_id(7).unwrap().handler() == "second";
            assert_eq!(is_replaced, is_same, "{second:?}");
            assert_eq!(world.state.job_count(), if is_same { 2 } else { 3 });
        }
    }
}
