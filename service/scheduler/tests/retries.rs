//! Tests of XXL-JOB's retry rules, and of results that arrive after a run was declared lost.

use diwan_scheduler::state::{Command, ENDED_KEPT, Misfire, OnUnknown, Outcome, RunState, Spec};
use diwan_service_host::Service as _;

use crate::snapshots::restored;
use crate::world::{BEGINNING_MS, World};

const EXECUTOR: &str = "http://a/";

fn with_two_retries() -> Spec {
    Spec {
        app: "bank".into(),
        retries: 2,
        retry_ms: 10_000,
        ..Spec::default()
    }
}

/// Returns a world with the job `settle` from XXL-JOB, and the same job `poll` from Diwan's API.
fn world_with_jobs(version: u32) -> World {
    let mut world = World::new(Misfire::DoNothing);
    world.version = version;
    world.set(with_two_retries());
    world.create("settle", with_two_retries());
    world.register(EXECUTOR);
    world
}

/// Ends the first attempt as the scenario says, fails all retries, and counts the attempts.
fn count_attempts(mut world: World, job: &str, scenario: &str) -> usize {
    let run = world.trigger(job);
    let outcome = Outcome::new(500, String::new());
    let executor = EXECUTOR.to_owned();
    match scenario {
        "failure" => world.end(run, 500),
        "timeout" => world.end(run, 502),
        "killed" => _ = world.apply(Command::KillAttempt(run)),
        "killed in Diwan" => _ = world.apply(Command::KillRun(run)),
        "discarded" => {
            _ = world.apply(Command::Skipped {
                run,
                executor,
                outcome,
            })
        }
        "missing handler" => {
            _ = world.apply(Command::Refused {
                run,
                executor: Some(executor),
                outcome,
            })
        }
        _ => world.lose(run),
    }
    match scenario {
        "late failure" => world.end(run, 500),
        "late success" => world.succeed(run),
        _ => {}
    }

    for _ in 0..24 {
        world.sleep(30_000);
        if scenario != "no result, executor offline" {
            world.register(EXECUTOR);
        }
        for retry in world.runs().iter().filter(|run| run.state.is_open()) {
            world.end(retry.id, 500);
        }
    }
    assert_eq!(world.state.open(), 0);
    world.runs().len()
}

#[test]
fn a_job_from_xxl_job_has_as_many_attempts_as_there() {
    for line in include_str!("xxl_job/attempts.tsv")
        .lines()
        .filter(|line| !line.starts_with('#'))
    {
        let (scenario, observed) = line.split_once('\t').unwrap();
        let count = count_attempts(world_with_jobs(4), "settle", scenario).to_string();
        assert_eq!(count, observed, "{scenario}");
    }
}

#[test]
fn older_logs_and_other_jobs_keep_their_rules() {
    for (scenario, of_other_job) in [
        ("discarded", 1),
        ("no result, executor offline", 1),
        ("late failure", 3),
    ] {
        assert_eq!(
            count_attempts(world_with_jobs(3), "settle", scenario),
            1,
            "{scenario}"
        );
        assert_eq!(
            count_attempts(world_with_jobs(4), "poll", scenario),
            of_other_job,
            "{scenario}"
        );
    }
}

#[test]
fn a_lost_run_outlasts_the_history_until_its_retry_after_ten_minutes() {
    let mut world = world_with_jobs(4);
    let run = world.trigger("settle");
    world.lose(run);
    for _ in 0..=ENDED_KEPT {
        let other = world.trigger("poll");
        world.succeed(other);
    }

    world.sleep(599_999);
    assert_eq!(world.state.open(), 0);
    assert_eq!(
        world.state.due().unwrap().0,
        (BEGINNING_MS + 600_000) * 1_000
    );

    world.sleep(1);
    let retry = world.state.runs(0).next_back().unwrap();
    assert_eq!(
        (retry.attempt, retry.send_at_ms),
        (2, BEGINNING_MS + 610_000)
    );
}

#[test]
fn a_late_success_starts_the_children_once_and_cancels_an_unsent_retry() {
    for (delay_ms, state) in [(5_000, RunState::Skipped), (10_000, RunState::Decided)] {
        let mut world = world_with_jobs(4);
        world.set(Spec {
            on_unknown: OnUnknown::Retry,
            children: vec!["settle".into()],
            ..with_two_retries()
        });
        let run = world.trigger("poll");
        world.lose(run);
        world.state = restored(&world.state, |snapshot| snapshot).0;

        world.sleep(delay_ms);
        world.succeed(run);
        assert_eq!(world.runs()[1].state, state);

        if state.is_open() {
            world.succeed(run + 1);
        }
        assert_eq!(world.state.job("settle").unwrap().runs, 1);
        assert_eq!(world.state.open(), 1);
    }
}

#[test]
fn a_kill_is_final_unless_xxl_job_would_retry_the_run() {
    assert_eq!(
        count_attempts(world_with_jobs(4), "settle", "killed in Diwan"),
        1
    );
    assert_eq!(count_attempts(world_with_jobs(4), "poll", "killed"), 1);

    // The second kill hits a retry that has not been sent yet.
    let mut world = world_with_jobs(4);
    let run = world.trigger("settle");
    world.apply(Command::KillAttempt(run)).unwrap();
    world.apply(Command::KillAttempt(run + 1)).unwrap();
    assert_eq!(world.state.open(), 0);
}

#[test]
fn a_copy_has_the_rules_of_a_job_from_xxl_job_but_not_its_identity() {
    let mut world = world_with_jobs(4);
    let copy = Command::PutWithXxlRules {
        name: "copy".into(),
        spec: Box::new(with_two_retries()),
        paused: None,
        version: Some(0),
    };
    world.apply(copy.clone()).unwrap();
    assert!(world.apply(copy).is_err());
    world.state = restored(&world.state, |snapshot| snapshot).0;

    assert!(!world.state.job("copy").unwrap().is_from_xxl_job());
    assert_eq!(count_attempts(world, "copy", "discarded"), 3);
}
