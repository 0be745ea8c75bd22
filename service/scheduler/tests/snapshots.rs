//! Tests for the snapshot formats of this release and of earlier ones.

use diwan_scheduler::Schedule;
use diwan_scheduler::state::{Command, Job, Misfire, Route, Scheduler, Script, Spec};
use diwan_service_host::{Service as _, State};

use crate::world::{BEGINNING_MS, World};

pub fn restored(state: &Scheduler, change: impl Fn(String) -> String) -> (Scheduler, String) {
    let (state, _signals) = State::new(state.clone(), None);
    let mut snapshot = Vec::new();
    Scheduler::snapshot(&state)(&mut snapshot).unwrap();
    let snapshot = change(String::from_utf8(snapshot).unwrap());
    let restored = Scheduler::restore(&state, &mut snapshot.as_bytes(), &mut Vec::new());
    (restored.unwrap(), snapshot)
}

fn jobs(state: &Scheduler) -> Vec<Job> {
    state.jobs().iter().cloned().collect()
}

/// Builds a state with jobs of all kinds, some of which have run.
fn world(version: u32) -> World {
    let mut world = World::new(Misfire::DoNothing);
    world.version = version;
    for port in 1..=2 {
        let register = Command::Register {
            app: "bank".into(),
            address: format!("http://10.0.0.{port}:9999"),
        };
        world.apply(register).unwrap();
    }
    for number in 0..200 {
        let schedule = match number % 4 {
            0 => Schedule {
                at: Some(BEGINNING_MS + 100_000 + number),
                ..Schedule::default()
            },
            1 => Schedule {
                cron: Some("0 0 9 ? * MON-FRI".into()),
                zone: Some("Europe/Berlin".into()),
                ..Schedule::default()
            },
            2 => Schedule {
                delay_ms: Some(1_000),
                ..Schedule::default()
            },
            _ => Schedule::default(),
        };
        let spec = Spec {
            app: "bank".into(),
            params: format!("{}", number / 7),
            schedule,
            route: Route::LeastFrequentlyUsed,
            script: (number == 3).then(|| Script {
                kind: "GLUE_SHELL".into(),
                source: "date".into(),
            }),
            ..Spec::default()
        };
        let put = Command::Put {
            name: format!("job-{number}"),
            spec: Box::new(spec),
            paused: Some(number % 10 == 9),
        };
        world.apply(put).unwrap();
    }
    for effect in world.outstanding() {
        if let diwan_scheduler::state::Effect::Plan(request) = effect {
            world.apply(request.answer()).unwrap();
        }
    }
    world.sleep(12_000);
    world.apply(Command::Remove("job-8".into())).unwrap();
    world
}

#[test]
fn a_state_is_the_same_after_it_was_read_again() {
    for version in [1, Scheduler::version()] {
        let mut world = world(version);
        let (mut read, text) = restored(&world.state, |text| text);
        assert_eq!(text.contains("\"Timer\""), version > 1);
        assert_eq!(jobs(&read), jobs(&world.state));
        assert!(read.runs(0).eq(world.state.runs(0)));
        assert_eq!((read.due(), read.job_count()), (world.state.due(), 200));
        assert!(read.job("job-8").is_none() && read.job("job-199").is_some());
        // The restored state behaves identically.
        std::mem::swap(&mut world.state, &mut read);
        for state in [&mut world.state, &mut read] {
            assert!(state.due().is_some());
        }
        world.sleep(100_000);
        let after = jobs(&world.state);
        std::mem::swap(&mut world.state, &mut read);
        world.now_ms -= 100_000;
        world.sleep(100_000);
        assert_eq!(jobs(&world.state), after);
    }
}

#[test]
fn a_snapshot_without_the_history_of_scripts_is_read() {
    let world = world(1);
    let without = |text: String| {
        let (before, rest) = text.split_once("\"scripts\":[").unwrap();
        let (_, after) = rest.split_once("],").unwrap();
        format!("{before}{after}")
    };
    let (read, _) = restored(&world.state, without);
    let scripts = read.job("job-3").unwrap().scripts();
    assert_eq!(scripts[0].script.source, "date");
}

#[test]
fn a_damaged_snapshot_is_refused() {
    let world = world(Scheduler::version());
    let (state, _signals) = State::new(Scheduler::default(), None);
    let (_, text) = restored(&world.state, |text| text);
    for (from, to) in [("{\"Timer\":[0,", "{\"Timer\":[99,"), ("}", "")] {
        let damaged = text.replace(from, to);
        let read = Scheduler::restore(&state, &mut damaged.as_bytes(), &mut Vec::new());
        assert!(read.is_err(), "{from}");
    }
}

#[test]
fn a_finished_run_keeps_a_bounded_part_of_its_definition() {
    // Before version 4, a finished run keeps nothing of its definition.
    for (version, run_bytes_max) in [(3, 500), (4, 4_500)] {
        let mut world = World::new(Misfire::DoNothing);
        world.version = version;
        world.set(Spec {
            handler: "h".repeat(50_000),
            params: "p".repeat(50_000),
            ..Spec::default()
        });
        let (_, before) = restored(&world.state, |snapshot| snapshot);

        let run = world.trigger("poll");
        world.succeed(run);

        let (_, after) = restored(&world.state, |snapshot| snapshot);
        assert!(after.len() - before.len() < run_bytes_max, "{version}");
    }
}
