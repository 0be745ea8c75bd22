//! Tests of imports, executor groups, and schedules that start at an exact instant.

use diwan_admin::job::ExecutorGroup;
use diwan_scheduler::Schedule;
use diwan_scheduler::state::{Command, CommandResult, Effect, Import, ImportedJob, Misfire, Spec};

use crate::snapshots::restored;
use crate::world::{BEGINNING_MS, World};

pub fn job(id: i32, name: &str) -> ImportedJob {
    let schedule = Schedule {
        every_ms: Some(10_000),
        ..Schedule::default()
    };
    let spec = Spec {
        app: "bank".into(),
        schedule,
        ..Spec::default()
    };
    ImportedJob {
        id,
        name: name.into(),
        spec,
        is_paused: true,
        ..ImportedJob::default()
    }
}

fn group(id: i32, app: &str, addresses: &[&str]) -> ExecutorGroup {
    let addresses = addresses.iter().map(|address| (*address).into()).collect();
    ExecutorGroup {
        id,
        app: app.into(),
        addresses,
        ..ExecutorGroup::default()
    }
}

pub fn import(world: &mut World, jobs: &[ImportedJob], renumber: bool) -> CommandResult {
    let groups = vec![group(4, "bank", &["http://b/", "http://a/"])];
    world.apply(Command::Import(Box::new(Import {
        groups,
        jobs: jobs.to_vec(),
        renumber,
    })))
}

/// Advances the time in seconds, and applies the plans that the state machine has requested.
pub fn run_for(world: &mut World, seconds: u64) {
    for _ in 0..=seconds {
        while let Some(Effect::Plan(request)) = world
            .outstanding()
            .into_iter()
            .find(|it| matches!(it, Effect::Plan(_)))
        {
            world.apply(request.answer()).unwrap();
        }
        world.now_ms += 1_000;
        world.apply(Command::Tick).unwrap();
    }
}

pub fn resume(world: &mut World, from_ms: u64) -> CommandResult {
    world.apply(Command::ResumeFrom {
        name: "poll".into(),
        from_ms,
    })
}

#[test]
fn an_import_keeps_ids_and_is_all_or_nothing() {
    let mut world = World::new(Misfire::DoNothing);
    let jobs = [job(1_900_000_000, "far"), job(1, "clashes")];
    let error = import(&mut world, &jobs, false).unwrap_err().to_string();
    assert!(
        error.contains(r#""clashes" has the ID 1, which belongs to "poll""#),
        "{error}"
    );
    assert_eq!(
        (world.state.job_count(), world.state.groups().iter().count()),
        (1, 0)
    );

    assert_eq!(import(&mut world, &jobs, true), Ok(2));
    let before = world.state.jobs().iter().cloned().collect::<Vec<_>>();
    assert_eq!(import(&mut world, &jobs, true), Ok(2));
    let (state, _) = restored(&world.state, |snapshot| snapshot);
    assert_eq!(state.jobs().iter().cloned().collect::<Vec<_>>(), before);
    assert_eq!(
        ["far", "clashes"].map(|name| state.job(name).unwrap().id),
        [1_900_000_000, 1_900_000_001]
    );
    assert_eq!(state.groups().id("bank"), 4);
}

#[test]
fn static_addresses_replace_registrations_and_jobs_follow_a_renamed_group() {
    let mut world = World::new(Misfire::DoNothing);
    world.register("http://c/");
    import(&mut world, &[job(7, "pay")], false).unwrap();
    assert_eq!(
        world.state.candidates("bank", &[]),
        ["http://b/", "http://a/"]
    );
    let renamed = Command::PutGroup {
        group: Box::new(group(4, "shop", &[])),
        renames: Some("bank".into()),
    };
    world.apply(renamed).unwrap();
    assert_eq!(world.state.job("pay").unwrap().app(), "shop");
    assert_eq!(world.state.candidates("bank", &[]), ["http://c/"]);
}

#[test]
fn a_future_start_keeps_the_phase_and_can_be_moved() {
    let mut world = World::new(Misfire::DoNothing);
    let paused = ImportedJob {
        phase_ms: BEGINNING_MS - 70_000,
        ..job(1, "poll")
    };
    import(&mut world, &[paused], false).unwrap();
    assert_eq!(resume(&mut world, BEGINNING_MS + 15_000), Ok(1));
    run_for(&mut world, 3);
    assert_eq!(resume(&mut world, BEGINNING_MS + 30_000), Ok(1));
    run_for(&mut world, 40);
    assert_eq!(world.dues(), [3, 4]);
    assert_eq!(resume(&mut world, BEGINNING_MS), Ok(0));
}

#[test]
fn a_past_start_runs_each_due_time_once_and_later_misfires_apply_again() {
    let mut world = World::new(Misfire::DoNothing);
    run_for(&mut world, 21);
    world.apply(Command::Pause("poll".into())).unwrap();
    run_for(&mut world, 40);
    import(
        &mut world,
        &[ImportedJob {
            phase_ms: BEGINNING_MS,
            ..job(1, "poll")
        }],
        false,
    )
    .unwrap();
    resume(&mut world, BEGINNING_MS).unwrap();
    run_for(&mut world, 1);
    assert_eq!(world.dues(), [1, 2, 3, 4, 5, 6]);
    world.now_ms += 32_000;
    run_for(&mut world, 5);
    assert_eq!(
        (world.dues(), world.job().missed()),
        (vec![1, 2, 3, 4, 5, 6, 10], 1)
    );
}

#[test]
fn a_job_of_the_last_release_keeps_the_meaning_of_its_long_names() {
    let mut world = World::new(Misfire::DoNothing);
    world.version = 2;
    let schedule = Schedule {
        cron: Some("0 0 9 ? * MONDAY-FRIDAY".into()),
        ..Schedule::default()
    };
    world.set(Spec {
        schedule,
        ..Spec::default()
    });
    world.version = 3;
    world.apply(Command::Tick).unwrap();
    assert_eq!(world.job().schedule().cron.unwrap(), "0 0 9 ? * MON-FRI");
}

#[test]
fn only_a_repeated_import_changes_the_executors_of_imported_jobs() {
    for (version, second, address, is_accepted) in [
        (4, job(11, "clean"), "http://c/", false),
        (4, job(7, "pay"), "http://c/", true),
        (3, job(11, "clean"), "http://c/", true),
    ] {
        let mut world = World::new(Misfire::DoNothing);
        world.version = version;
        import(&mut world, &[job(7, "pay"), job(8, "report")], false).unwrap();

        let result = world.apply(Command::Import(Box::new(Import {
            groups: vec![group(4, "bank", &[address])],
            jobs: vec![second],
            renumber: false,
        })));

        assert_eq!(result.is_ok(), is_accepted, "{result:?}");
        assert_eq!(
            world.state.candidates("bank", &[]) == [address],
            is_accepted
        );
    }
}

#[test]
fn a_repeated_import_keeps_a_webhook() {
    let mut world = World::new(Misfire::DoNothing);
    import(&mut world, &[job(7, "pay")], false).unwrap();
    let spec = Spec {
        alarm: Some("receivers".into()),
        ..job(7, "pay").spec
    };
    world.define("pay", spec.clone()).unwrap();

    import(&mut world, &[job(7, "pay")], false).unwrap();

    assert_eq!(*world.state.job("pay").unwrap().spec(), spec);
}
