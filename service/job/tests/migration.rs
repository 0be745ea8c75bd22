//! Tests of imports, executor groups, and schedules that start at an exact instant.

use diwan_service_job::Schedule;
use diwan_service_job::state::{
    Command, CommandResult, Effect, Import, ImportedJob, Misfire, Spec,
};
use diwan_wire_admin::job::ExecutorGroup;

use crate::harness::{START_MS, SchedulerHarness};
use crate::snapshots::snapshot_round_trip;

pub fn imported_job(id: i32, name: &str) -> ImportedJob {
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

fn executor_group(id: i32, app: &str, addresses: &[&str]) -> ExecutorGroup {
    let addresses = addresses.iter().map(|address| (*address).into()).collect();
    ExecutorGroup {
        id,
        app: app.into(),
        addresses,
        ..ExecutorGroup::default()
    }
}

pub fn import_jobs(
    harness: &mut SchedulerHarness,
    jobs: &[ImportedJob],
    renumber: bool,
) -> CommandResult {
    let groups = vec![executor_group(4, "bank", &["http://b/", "http://a/"])];
    harness.apply(Command::Import(Box::new(Import {
        zone: None,
        groups,
        jobs: jobs.to_vec(),
        renumber,
    })))
}

/// Advances the time in seconds, and applies the plans that the state machine has requested.
pub fn run_for(harness: &mut SchedulerHarness, seconds: u64) {
    for _ in 0..=seconds {
        while let Some(Effect::Plan(request)) = harness
            .outstanding()
            .into_iter()
            .find(|effect| matches!(effect, Effect::Plan(_)))
        {
            harness.apply(request.compute_plan()).unwrap();
        }
        harness.now_ms += 1_000;
        harness.apply(Command::Tick).unwrap();
    }
}

pub fn resume_poll_from(harness: &mut SchedulerHarness, from_ms: u64) -> CommandResult {
    harness.apply(Command::ResumeFrom {
        name: "poll".into(),
        from_ms,
    })
}

#[test]
fn an_import_keeps_ids_and_is_all_or_nothing() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    let jobs = [
        imported_job(1_900_000_000, "far"),
        imported_job(1, "clashes"),
    ];
    let error = import_jobs(&mut harness, &jobs, false)
        .unwrap_err()
        .to_string();
    assert!(
        error.contains(r#""clashes" has the ID 1, which belongs to "poll""#),
        "{error}"
    );
    assert_eq!(
        (
            harness.state.job_count(),
            harness.state.groups().iter().count()
        ),
        (1, 0)
    );

    assert_eq!(import_jobs(&mut harness, &jobs, true), Ok(2));
    let before = harness.state.jobs().iter().cloned().collect::<Vec<_>>();
    assert_eq!(import_jobs(&mut harness, &jobs, true), Ok(2));
    let (state, _) = snapshot_round_trip(&harness.state, |snapshot| snapshot);
    assert_eq!(state.jobs().iter().cloned().collect::<Vec<_>>(), before);
    assert_eq!(
        ["far", "clashes"].map(|name| state.job(name).unwrap().id),
        [1_900_000_000, 1_900_000_001]
    );
    assert_eq!(state.groups().id("bank"), 4);
}

#[test]
fn static_addresses_replace_registrations_and_jobs_follow_a_renamed_group() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.register("http://c/");
    import_jobs(&mut harness, &[imported_job(7, "pay")], false).unwrap();
    assert_eq!(
        harness.state.candidates("bank", &[]),
        ["http://b/", "http://a/"]
    );

    let renamed = Command::PutGroup {
        group: Box::new(executor_group(4, "shop", &[])),
        renames: Some("bank".into()),
    };
    harness.apply(renamed).unwrap();
    assert_eq!(harness.state.job("pay").unwrap().app(), "shop");
    assert_eq!(harness.state.candidates("bank", &[]), ["http://c/"]);
}

#[test]
fn future_start_keeps_the_fixed_rate_phase_and_can_be_moved() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    let paused = ImportedJob {
        phase_ms: START_MS - 70_000,
        ..imported_job(1, "poll")
    };
    import_jobs(&mut harness, &[paused], false).unwrap();

    assert_eq!(resume_poll_from(&mut harness, START_MS + 15_000), Ok(1));
    run_for(&mut harness, 3);
    assert_eq!(resume_poll_from(&mut harness, START_MS + 30_000), Ok(1));
    run_for(&mut harness, 40);

    assert_eq!(harness.due_periods(), [3, 4]);
    assert_eq!(resume_poll_from(&mut harness, START_MS), Ok(0));
}

#[test]
fn a_past_start_runs_each_due_time_once_and_later_misfires_apply_again() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    run_for(&mut harness, 21);
    harness.apply(Command::Pause("poll".into())).unwrap();
    run_for(&mut harness, 40);

    import_jobs(
        &mut harness,
        &[ImportedJob {
            phase_ms: START_MS,
            ..imported_job(1, "poll")
        }],
        false,
    )
    .unwrap();

    resume_poll_from(&mut harness, START_MS).unwrap();
    run_for(&mut harness, 1);
    assert_eq!(harness.due_periods(), [1, 2, 3, 4, 5, 6]);

    harness.now_ms += 32_000;
    run_for(&mut harness, 5);
    assert_eq!(
        (harness.due_periods(), harness.poll_job().missed()),
        (vec![1, 2, 3, 4, 5, 6, 10], 3)
    );
}

#[test]
fn long_weekday_names_from_version_2_are_abbreviated_on_upgrade() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.version = 2;
    let schedule = Schedule {
        cron: Some("0 0 9 ? * MONDAY-FRIDAY".into()),
        ..Schedule::default()
    };
    harness.put_poll_job(Spec {
        schedule,
        ..Spec::default()
    });

    harness.version = 3;
    harness.apply(Command::Tick).unwrap();
    assert_eq!(
        harness.poll_job().schedule().cron.unwrap(),
        "0 0 9 ? * MON-FRI"
    );
}

#[test]
fn only_a_repeated_import_changes_the_executors_of_imported_jobs() {
    for (version, second, address, is_accepted) in [
        (4, imported_job(11, "clean"), "http://c/", false),
        (4, imported_job(7, "pay"), "http://c/", true),
        (3, imported_job(11, "clean"), "http://c/", true),
    ] {
        let mut harness = SchedulerHarness::new(Misfire::DoNothing);
        harness.version = version;
        import_jobs(
            &mut harness,
            &[imported_job(7, "pay"), imported_job(8, "report")],
            false,
        )
        .unwrap();

        let result = harness.apply(Command::Import(Box::new(Import {
            zone: None,
            groups: vec![executor_group(4, "bank", &[address])],
            jobs: vec![second],
            renumber: false,
        })));

        assert_eq!(result.is_ok(), is_accepted, "{result:?}");
        assert_eq!(
            harness.state.candidates("bank", &[]) == [address],
            is_accepted
        );
    }
}

#[test]
fn a_repeated_import_keeps_a_webhook() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    import_jobs(&mut harness, &[imported_job(7, "pay")], false).unwrap();
    let spec = Spec {
        alarm: Some("receivers".into()),
        ..imported_job(7, "pay").spec
    };
    harness.put_job("pay", spec.clone()).unwrap();

    import_jobs(&mut harness, &[imported_job(7, "pay")], false).unwrap();

    assert_eq!(*harness.state.job("pay").unwrap().spec(), spec);
}
