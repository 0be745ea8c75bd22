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
fn world(version: u32) -> World {
    let mut world = World::new(Misfire::DoNothing);
    world.version = version;
    world.set(with_two_retries());
    world.create("settle", with_two_retries());
    world.register(EXECUTOR);
    world
}

/// Ends the first attempt as the scenario says, fails all retries, and counts the attempts.
fn attempts(mut world: World, job: &str, scenario: &str) -> usize {
    let run = world.trigger(job);
    let outcome = Outcome::new(500, String::new());
    let executor = EXECUTOR.to_owned();
    match scenario {
        "failure" => world.end(run, 500),
        "timeout" => world.end(run, 502),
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
        let count = attempts(world(4), "settle", scenario).to_string();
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
        assert_eq!(attempts(world(3), "settle", scenario), 1, "{scenario}");
        assert_eq!(
            attempts(world(4), "poll", scenario),
            of_other_job,
            "{scenario}"
        );
    }
}

#[test]
fn a_lost_run_outlasts_the_history_until_its_retry_after_ten_minutes() {
    let mut world = world(4);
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
        let mut world = world(4);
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
