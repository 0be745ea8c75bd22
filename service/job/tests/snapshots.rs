//! Tests for the snapshot formats of this release and of earlier ones.

use diwan_service_job::Schedule;
use diwan_service_job::state::{Command, Job, Misfire, Route, Scheduler, Script, Spec};
use diwan_storage_service_host::{Service as _, State};

use crate::harness::{START_MS, SchedulerHarness};

pub fn snapshot_round_trip(
    state: &Scheduler,
    change: impl Fn(String) -> String,
) -> (Scheduler, String) {
    let (state, _signals) = State::new(state.clone(), None);
    let mut snapshot = Vec::new();
    Scheduler::snapshot(&state)(&mut snapshot).unwrap();
    let snapshot = change(String::from_utf8(snapshot).unwrap());
    let restored = Scheduler::restore(&state, &mut snapshot.as_bytes(), &mut Vec::new());
    (restored.unwrap(), snapshot)
}

fn all_jobs(state: &Scheduler) -> Vec<Job> {
    state.jobs().iter().cloned().collect()
}

/// Builds a state with jobs of all kinds, some of which have run.
fn harness_with_varied_jobs(version: u32) -> SchedulerHarness {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.version = version;
    for port in 1..=2 {
        let register = Command::Register {
            app: "bank".into(),
            address: format!("http://10.0.0.{port}:9999"),
        };
        harness.apply(register).unwrap();
    }

    // The jobs cycle through four schedules: once, cron, fixed delay and on demand.
    for number in 0..200 {
        let schedule = match number % 4 {
            0 => Schedule {
                at: Some(START_MS + 100_000 + number),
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
        harness.apply(put).unwrap();
    }

    // Plan the jobs, let some of them run, and remove one.
    for effect in harness.outstanding() {
        if let diwan_service_job::state::Effect::Plan(request) = effect {
            harness.apply(request.compute_plan()).unwrap();
        }
    }

    harness.advance_time(12_000);
    harness.apply(Command::Remove("job-8".into())).unwrap();
    harness
}

#[test]
fn state_is_unchanged_by_a_snapshot_round_trip() {
    for version in [1, Scheduler::version()] {
        let mut harness = harness_with_varied_jobs(version);
        let (mut restored_state, text) = snapshot_round_trip(&harness.state, |text| text);
        assert_eq!(text.contains("\"Timer\""), version > 1);
        assert_eq!(all_jobs(&restored_state), all_jobs(&harness.state));
        assert!(restored_state.runs(0).eq(harness.state.runs(0)));
        assert_eq!(
            (restored_state.due(), restored_state.job_count()),
            (harness.state.due(), 200)
        );
        assert!(restored_state.job("job-8").is_none() && restored_state.job("job-199").is_some());

        // The restored state behaves identically.
        std::mem::swap(&mut harness.state, &mut restored_state);
        for state in [&mut harness.state, &mut restored_state] {
            assert!(state.due().is_some());
        }
        harness.advance_time(100_000);
        let after = all_jobs(&harness.state);

        std::mem::swap(&mut harness.state, &mut restored_state);
        harness.now_ms -= 100_000;
        harness.advance_time(100_000);
        assert_eq!(all_jobs(&harness.state), after);
    }
}

#[test]
fn a_snapshot_without_the_history_of_scripts_is_read() {
    let harness = harness_with_varied_jobs(1);
    let remove_scripts = |text: String| {
        let (before, rest) = text.split_once("\"scripts\":[").unwrap();
        let (_, after) = rest.split_once("],").unwrap();
        format!("{before}{after}")
    };
    let (restored_state, _) = snapshot_round_trip(&harness.state, remove_scripts);
    let scripts = restored_state.job("job-3").unwrap().scripts();
    assert_eq!(scripts[0].script.source, "date");
}

#[test]
fn corrupt_snapshot_is_rejected() {
    let harness = harness_with_varied_jobs(Scheduler::version());
    let (state, _signals) = State::new(Scheduler::default(), None);
    let (_, text) = snapshot_round_trip(&harness.state, |text| text);
    for (from, to) in [("{\"Timer\":[0,", "{\"Timer\":[99,"), ("}", "")] {
        let damaged = text.replace(from, to);
        let result = Scheduler::restore(&state, &mut damaged.as_bytes(), &mut Vec::new());
        assert!(result.is_err(), "{from}");
    }
}

#[test]
fn a_finished_run_keeps_a_bounded_part_of_its_definition() {
    // Before version 4, a finished run keeps nothing of its definition.
    for (version, run_bytes_max) in [(3, 500), (4, 4_500)] {
        let mut harness = SchedulerHarness::new(Misfire::DoNothing);
        harness.version = version;
        harness.put_poll_job(Spec {
            handler: "h".repeat(50_000),
            params: "p".repeat(50_000),
            ..Spec::default()
        });
        let (_, before) = snapshot_round_trip(&harness.state, |snapshot| snapshot);

        let run = harness.trigger("poll");
        harness.report_success(run);

        let (_, after) = snapshot_round_trip(&harness.state, |snapshot| snapshot);
        assert!(after.len() - before.len() < run_bytes_max, "{version}");
    }
}
