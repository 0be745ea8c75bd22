//! Tests for due times that are missed because there is no leader or a job's runs do not end.

use diwan_scheduler::Schedule;
use diwan_scheduler::state::{Command, Misfire, OPEN_MAX, RunState, Spec};

use crate::world::{BEGINNING_MS, World};

#[test]
fn what_was_missed_is_counted_or_runs_once_or_runs_each() {
    for (misfire, dues, missed) in [
        (Misfire::DoNothing, vec![1, 361], 1),
        (Misfire::FireOnceNow, vec![1, 2, 361], 0),
        (Misfire::FireAll, (1..=361).collect(), 0),
    ] {
        let mut world = World::new(misfire);
        world.sleep(10_000);
        world.sleep(3_600_000);
        assert_eq!(
            (world.dues(), world.job().missed()),
            (dues, missed),
            "{misfire:?}"
        );
        // The fixed rate keeps its phase.
        world.sleep(10_000);
        assert_eq!(world.dues().last(), Some(&362));
    }
}

#[test]
fn what_is_a_little_late_is_not_missed() {
    let mut world = World::new(Misfire::DoNothing);
    world.sleep(14_900);
    assert_eq!((world.dues(), world.job().missed()), (vec![1], 0));
}

#[test]
fn a_job_whose_runs_do_not_end_is_held_up_and_goes_on() {
    for misfire in [Misfire::FireAll, Misfire::DoNothing, Misfire::FireOnceNow] {
        let mut world = World::new(misfire);
        for _ in 0..OPEN_MAX + 100 {
            world.sleep(10_000);
        }
        let open = world.runs();
        assert!(open.iter().all(|run| run.state == RunState::Decided));
        assert!((OPEN_MAX..=OPEN_MAX + 1).contains(&(open.len() as u32)));
        for run in open {
            world.succeed(run.id);
        }
        world.sleep(10_000);
        let dues = world.dues();
        assert_eq!(
            dues.last(),
            Some(&(u64::from(OPEN_MAX) + 101)),
            "{misfire:?}"
        );
        assert!(dues.windows(2).all(|pair| pair[0] < pair[1]), "none twice");
        if misfire == Misfire::FireAll {
            assert_eq!(dues.len(), OPEN_MAX as usize + 101, "all of them");
        }
    }
}

#[test]
fn a_week_off_with_a_million_due_times_stays_bounded() {
    const WEEK_MS: u64 = 7 * 24 * 3_600_000;
    for (misfire, count) in [
        (Misfire::DoNothing, 0),
        (Misfire::FireOnceNow, 1),
        (Misfire::FireAll, OPEN_MAX as usize),
    ] {
        let mut world = World::new(misfire);
        world.put(misfire, 500);
        world.sleep(WEEK_MS);
        let is_missed = |due_ms: u64| due_ms < BEGINNING_MS + WEEK_MS - 5_000;
        let missed = |world: &World| -> Vec<u64> {
            let dues = world.runs().into_iter().map(|run| run.due_ms);
            dues.filter(|due_ms| is_missed(*due_ms)).collect()
        };
        assert_eq!(missed(&world).len(), count, "{misfire:?}");
        assert!(world.job().planned.len() < 100);
        if misfire == Misfire::FireAll {
            for run in world.runs() {
                world.succeed(run.id);
            }
            world.plan();
            let dues = missed(&world);
            assert_eq!(dues.len(), 2 * count);
            let is_even = |pair: &[u64]| pair[1] == pair[0] + 500;
            assert!(dues.windows(2).all(is_even), "each, in order");
        }
    }
}

#[test]
fn ten_thousand_jobs_that_are_due_at_one_moment_all_run() {
    let mut world = World::new(Misfire::DoNothing);
    let at_ms = BEGINNING_MS + 5_000;
    let schedule = Schedule {
        at: Some(at_ms),
        ..Schedule::default()
    };
    for number in 0..10_000 {
        let put = Command::Put {
            name: format!("job-{number}"),
            spec: Box::new(Spec {
                schedule: schedule.clone(),
                ..Spec::default()
            }),
            paused: None,
        };
        let id = i32::try_from(world.apply(put).unwrap()).unwrap();
        let planned = Command::Planned {
            job: id,
            version: 1,
            after_ms: BEGINNING_MS,
            missed_ms: None,
            times: vec![at_ms],
            is_over: true,
            now_ms: BEGINNING_MS,
        };
        world.apply(planned).unwrap();
    }
    assert!(world.runs().is_empty());
    world.now_ms = at_ms;
    world.apply(Command::Tick).unwrap();
    let runs = world.runs();
    assert!(runs.iter().all(|run| run.due_ms == at_ms));
    assert_eq!(runs.len(), 10_000);
}
