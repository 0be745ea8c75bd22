//! Tests for clocks. The log's time pauses while there is no leader, whereas wall clocks keep
//! running and can jump.

use diwan_log::LogTime;
use diwan_scheduler::state::{Command, Misfire, Reason, Spec, Why};
use diwan_scheduler::{PlanRequest, Schedule};
use diwan_service_host::Service as _;

use crate::world::{BEGINNING_MS, World};

const HOUR_MS: u64 = 3_600_000;
const YEAR_MS: u64 = 366 * 24 * HOUR_MS;

#[test]
fn what_was_due_while_nobody_led_is_missed() {
    for (misfire, dues, missed) in [
        (Misfire::DoNothing, vec![1], 1),
        (Misfire::FireOnceNow, vec![1, 2], 0),
        (Misfire::FireAll, (1..=361).collect(), 0),
    ] {
        let mut world = World::new(misfire);
        world.sleep(10_000);
        world.tell_wall(BEGINNING_MS + HOUR_MS + 14_000);
        let seen = (world.dues(), world.job().missed());
        let first: Vec<u64> = { seen.0.iter().copied() }.take(dues.len()).collect();
        assert_eq!((first, seen.1), (dues, missed), "{misfire:?}");
        // Later runs are on time, although the log's clock lags.
        let due_ms = world.state.due().unwrap().0 / 1_000;
        assert_eq!(due_ms, world.now_ms + 6_000 - 200, "{misfire:?}");
        world.sleep(6_000);
        assert_eq!(world.dues().last(), Some(&362), "{misfire:?}");
    }
}

#[test]
fn a_clock_that_is_set_back_brings_nothing_again() {
    for version in [2, 3] {
        nothing_runs_twice(version);
    }
}

fn nothing_runs_twice(version: u32) {
    let mut world = World::new(Misfire::FireAll);
    world.version = version;
    world.tell_wall(BEGINNING_MS + HOUR_MS);
    let dues = world.dues();
    assert_eq!(dues.len(), 360);
    world.tell_wall(BEGINNING_MS);
    for _ in 0..359 {
        world.sleep(10_000);
    }
    assert_eq!(world.dues(), dues);
    world.sleep(20_000);
    assert_eq!(world.dues().len(), 361);
    let trigger = Command::Trigger {
        name: "poll".into(),
        params: None,
        request_id: None,
    };
    assert!(world.apply(trigger).is_ok());
}

#[test]
fn executors_that_nobody_could_hear_are_not_silent() {
    let mut world = World::new(Misfire::DoNothing);
    let register = Command::Register {
        app: "bank".into(),
        address: "http://10.0.0.1:9999".into(),
    };
    world.apply(register).unwrap();
    world.tell_wall(BEGINNING_MS + HOUR_MS);
    world.sleep(60_000);
    assert_eq!(world.state.executors().count(), 1);
    world.sleep(60_000);
    assert_eq!(world.state.executors().count(), 0);
}

#[test]
fn a_leader_from_before_says_nothing_of_the_time() {
    let mut world = World::new(Misfire::DoNothing);
    world.version = 2;
    let wall_ms = BEGINNING_MS + HOUR_MS;
    let late = Command::Time { epoch: 7, wall_ms };
    world.apply(late).unwrap();
    assert_eq!(world.state.now_ms(), BEGINNING_MS);
}

#[test]
fn jobs_continue_at_once_after_a_future_time_is_corrected() {
    let first_future = YEAR_MS / 10_000;
    // The run that `FireOnceNow` made for due time 1 is not repeated.
    for (misfire, early, afterwards) in [
        (Misfire::DoNothing, vec![first_future], vec![1, 2, 3]),
        (Misfire::FireOnceNow, vec![1, first_future], vec![2, 3]),
    ] {
        for version_during_jump in [2, 3] {
            let mut world = World::new(misfire);
            world.version = version_during_jump;
            world.tell_wall(BEGINNING_MS + YEAR_MS);
            assert_eq!(world.dues(), early, "{misfire:?}");
            world.version = 3;
            world.tell_wall(BEGINNING_MS);
            (0..3).for_each(|_| world.sleep(10_000));
            assert_eq!(world.dues()[early.len()..], afterwards, "{misfire:?}");
        }
    }
}

#[test]
fn due_times_that_ran_early_run_again_only_after_a_repair() {
    let mut world = World::new(Misfire::FireAll);
    world.tell_wall(BEGINNING_MS + HOUR_MS);
    world.tell_wall(BEGINNING_MS);
    world.sleep(10_000);
    assert_eq!(world.dues().len(), 360);
    let why = world.state.why("poll", BEGINNING_MS + 10_001).unwrap();
    assert!(matches!(why, Why::Gap(gap) if gap.reason == Reason::RanEarly));
    world.repair();
    world.sleep(10_000);
    assert_eq!(world.dues()[360..], [2]);
}

#[test]
fn many_jobs_are_corrected_in_batches_with_the_same_result() {
    let outcome = |other_jobs: usize, pauses: bool| {
        let mut world = World::new(Misfire::FireAll);
        world.apply(Command::Remove("poll".into())).unwrap();
        for number in 0..other_jobs {
            let (name, spec) = (format!("other-{number}"), Box::default());
            world
                .apply(Command::Put {
                    name,
                    spec,
                    paused: None,
                })
                .unwrap();
        }
        // This job is in the last batch.
        world.put(Misfire::FireAll, 10_000);
        let chunks = (0..).map_while(|chunk| world.state.outstanding(2, chunk));
        assert_eq!(chunks.count(), other_jobs / 10_000 + 1);
        world.tell_wall(BEGINNING_MS + 60_000);
        world.set_wall(BEGINNING_MS);
        world.apply(Command::Tick).unwrap();
        let is_corrected = world.job().decided_until_ms <= BEGINNING_MS;
        assert_eq!(is_corrected, other_jobs == 0);
        if pauses {
            world.apply(Command::Pause("poll".into())).unwrap();
        }
        while world.state.due() == Some(LogTime(0)) {
            world.apply(Command::Tick).unwrap();
        }
        world.sleep(75_000);
        world.apply(Command::Resume("poll".into())).unwrap();
        (0..3).for_each(|_| world.sleep(10_000));
        world.dues()
    };
    assert_eq!(outcome(0, false), [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
    for pauses in [false, true] {
        assert_eq!(outcome(25_000, pauses), outcome(0, pauses), "{pauses}");
    }
}

#[test]
fn delays_retries_and_plans_do_not_wait_for_a_future_time() {
    let mut world = World::new(Misfire::DoNothing);
    world.tell_wall(BEGINNING_MS + YEAR_MS);
    let schedule = Schedule {
        delay_ms: Some(10_000),
        ..Schedule::default()
    };
    world.set(Spec {
        schedule,
        retries: 1,
        ..Spec::default()
    });
    world.succeed(world.runs()[0].id);
    world.sleep(10_000);
    let future_run = world.runs().pop().unwrap();
    world.tell_wall(BEGINNING_MS + 10_000);
    world.end(future_run.id, 500);
    let retry = world.runs().pop().unwrap();
    assert_eq!(
        (retry.attempt, retry.send_at_ms),
        (2, BEGINNING_MS + 10_000)
    );
    world.succeed(retry.id);
    world.sleep(10_000);
    assert_eq!(world.dues().last(), Some(&2));

    // A plan that was computed under the wrong clock arrives after the correction.
    world.put(Misfire::DoNothing, 10_000);
    world.apply(Command::Pause("poll".into())).unwrap();
    world.apply(Command::Resume("poll".into())).unwrap();
    let job = world.job();
    let request = PlanRequest {
        job: job.id,
        version: job.version,
        schedule: job.schedule(),
        misfire: Misfire::DoNothing,
        after_ms: job.decided_until_ms,
        now_ms: BEGINNING_MS + YEAR_MS,
    };
    world.apply(request.answer()).unwrap();
    world.plan();
    assert_eq!(world.job().planned.first(), Some(BEGINNING_MS + 30_000));
}

#[test]
fn runs_after_a_restore_have_numbers_that_the_lost_ones_had_not() {
    let last_after = |command: Command, ms: u64| {
        let mut world = World::new(Misfire::DoNothing);
        world.sleep(10_000);
        world.apply(command).unwrap();
        world.sleep(ms);
        world.runs().iter().map(|run| run.id).max().unwrap()
    };
    let wall_ms = BEGINNING_MS + 10_001 + 60_000;
    assert!(last_after(Command::Restored { wall_ms }, 10_000) > last_after(Command::Tick, 60_000));
}
