//! Tests that links and imports follow a job's ID instead of its description.

use diwan_service_job::state::{Command, ImportedJob, Misfire, Spec};
use serde_json::json;

use crate::harness::{START_MS, SchedulerHarness};
use crate::migration::{import_jobs, imported_job};
use crate::snapshots::snapshot_round_trip;
use crate::workflows::parse_steps;

fn parent_of(child: &str) -> Spec {
    Spec {
        children: vec![child.into()],
        ..Spec::default()
    }
}

fn imported_parent(id: i32, name: &str, child: &str) -> ImportedJob {
    let mut parent = imported_job(id, name);
    parent.spec.children = vec![child.into()];
    parent
}

#[test]
fn deleting_a_child_removes_its_link_from_version_4() {
    for (version, child_runs) in [(3, 2), (4, 0)] {
        let mut harness = SchedulerHarness::new(Misfire::DoNothing);
        harness.version = version;
        harness.create_xxl_job("clean up", Spec::default());
        harness.create_xxl_job("settle", parent_of("clean up"));
        let earlier = harness.trigger("settle");
        harness.state = snapshot_round_trip(&harness.state, |snapshot| snapshot).0;

        harness.apply(Command::Remove("clean up".into())).unwrap();
        let replacement = harness.create_xxl_job("clean up", Spec::default());
        let later = harness.trigger("settle");
        harness.report_success(earlier);
        harness.report_success(later);

        assert_eq!(harness.state.job(&replacement).unwrap().runs, child_runs);
    }
}

#[test]
fn only_a_user_named_job_takes_over_a_dangling_link() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    let workflow = Spec {
        steps: parse_steps(json!([{ "name": "only", "job": "step" }])).into(),
        ..Spec::default()
    };
    harness.put_job("child", Spec::default()).unwrap();
    harness.put_job("step", Spec::default()).unwrap();
    harness.put_job("parent", parent_of("child")).unwrap();
    harness.put_job("flow", workflow).unwrap();

    for name in ["child", "step"] {
        harness.apply(Command::Remove(name.into())).unwrap();
        assert_ne!(harness.create_xxl_job(name, Spec::default()), name);
    }

    harness.put_job("child", Spec::default()).unwrap();
    let run = harness.trigger("parent");
    harness.report_success(run);
    assert_eq!(harness.state.job("child").unwrap().runs, 1);
}

#[test]
fn a_repeated_import_follows_ids_through_swapped_descriptions_and_links() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    // The ID 1 is in use, so this job becomes job 8.
    import_jobs(
        &mut harness,
        &[imported_parent(1, "a", "b"), imported_job(7, "b")],
        true,
    )
    .unwrap();
    harness.state = snapshot_round_trip(&harness.state, |snapshot| snapshot).0;

    import_jobs(
        &mut harness,
        &[imported_parent(7, "a", "b"), imported_job(1, "b")],
        false,
    )
    .unwrap();

    let parent = harness.state.job_by_id(7).unwrap();
    let child = harness.state.job_by_id(8).unwrap();
    assert_eq!(harness.state.job_count(), 3);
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
            let mut harness = SchedulerHarness::new(Misfire::DoNothing);
            harness.version = version;
            let first = ImportedJob {
                created_ms: START_MS,
                ..imported_job(7, "report")
            };
            import_jobs(&mut harness, &[first], false).unwrap();

            harness.version = 4;
            let mut second = imported_job(id, name);
            second.created_ms = START_MS + created_later_ms;
            second.spec.app = app.into();
            second.spec.handler = "second".into();
            for _ in 0..2 {
                import_jobs(&mut harness, &[second.clone()], true).unwrap();
            }

            let is_replaced = harness.state.job_by_id(7).unwrap().handler() == "second";
            assert_eq!(is_replaced, is_same, "{second:?}");
            assert_eq!(harness.state.job_count(), if is_same { 2 } else { 3 });
        }
    }
}
