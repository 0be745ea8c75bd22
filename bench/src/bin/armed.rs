//! Measures the cost of scheduled jobs in the scheduler's state machine, without a node:
//! `armed [COUNT]`.
//!
//! For each kind of schedule, it prints the bytes per job in memory and in a snapshot, how long a
//! snapshot blocks the log, and how long it takes to load.

use std::time::{Duration, Instant};

use diwan_load::process::{cpu_us, rss_mb};
use diwan_service_job::state::{Command, Scheduler, Spec};
use diwan_service_job::{PlanRequest, Schedule};
use diwan_storage_log::LogTime;
use diwan_storage_service_host::{Context, Output, Service as _, State};
use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

const NOW_MS: u64 = 1_800_000_000_000;

/// Runs `action` and measures its CPU time, which other processes do not affect.
fn measure_cpu_time<T>(action: impl FnOnce() -> T) -> (T, Duration) {
    let cpu = || cpu_us(std::process::id()).expect("cannot read the CPU time from /proc");
    let cpu_before = cpu();
    let value = action();
    (value, Duration::from_micros(cpu() - cpu_before))
}

fn resident_bytes() -> f64 {
    rss_mb(std::process::id()).expect("cannot read the memory usage from /proc") * 1_048_576.0
}

fn apply_command(state: &mut Scheduler, command: Command) {
    let context = Context {
        index: 1,
        now: LogTime(NOW_MS * 1_000),
        wall: None,
        epoch: 1,
        version: Scheduler::version(),
    };
    let result = state.apply(context, command, &mut Output::default());
    result.expect("the scheduler rejected the command");
}

/// Returns a schedule of the given kind and the parameters for the job's handler.
fn schedule_and_params(kind: &str, number: u64) -> (Schedule, String) {
    let cron = |cron: String| Schedule {
        cron: Some(cron),
        zone: Some("Asia/Shanghai".into()),
        ..Schedule::default()
    };
    let time_fields = format!(
        "{} {} {}",
        number % 60,
        number / 60 % 60,
        number / 3_600 % 24
    );

    let schedule = match kind {
        "once" => Schedule {
            at: Some(NOW_MS + 1_000_000_000 + number * 977),
            ..Schedule::default()
        },
        "hourly" => Schedule {
            every_ms: Some(3_600_000),
            ..Schedule::default()
        },
        "daily" => cron(format!("{time_fields} * * ?")),
        "weekdays" => cron(format!("{time_fields} ? * MON-FRI")),
        _ => cron(format!("{time_fields} 1 * ?")),
    };

    let params = match kind {
        "once" => format!("order {number}"),
        _ => String::new(),
    };
    (schedule, params)
}

/// Schedules `count` jobs of one kind, and prints their memory usage and the cost of a snapshot.
fn measure_schedule_kind(kind: &str, count: u64) {
    let resident_before = resident_bytes();
    let (state, _signals) = State::new(Scheduler::default(), None);

    for number in 0..count {
        let (schedule, params) = schedule_and_params(kind, number);
        let spec = Spec {
            app: "bank".into(),
            handler: "interest".into(),
            params,
            schedule,
            ..Spec::default()
        };
        let plan = PlanRequest {
            job: number as i32 + 1,
            version: 1,
            schedule: spec.schedule.clone(),
            misfire: spec.misfire,
            after_ms: NOW_MS,
            now_ms: NOW_MS,
        };

        let put = Command::Put {
            name: format!("{kind}-{number}"),
            spec: Box::new(spec),
            paused: None,
        };
        apply_command(&mut state.lock(), put);
        apply_command(&mut state.lock(), plan.compute_plan());
    }

    let bytes_per_job = (resident_bytes() - resident_before) / count as f64;
    // Only freezing the state blocks the log. The returned function writes the snapshot later.
    let started = Instant::now();
    let write_snapshot = Scheduler::snapshot(&state);
    let freeze_time = started.elapsed();

    let mut snapshot = Vec::new();
    let (written, write_time) = measure_cpu_time(|| write_snapshot(&mut snapshot));
    written.expect("cannot write the snapshot to memory");

    let (restored, load_time) =
        measure_cpu_time(|| Scheduler::restore(&state, &mut &snapshot[..], &mut Vec::new()));
    let restored = restored.expect("cannot restore the snapshot");
    assert!(
        restored.due().is_some(),
        "no job is scheduled after the restore"
    );

    println!(
        "{count} {kind}: {bytes_per_job:.0} B of memory each, {} B in a snapshot; log blocked for \
         {freeze_time:.1?}, written in {write_time:.2?}, loaded in {load_time:.2?}",
        snapshot.len() as u64 / count
    );
}

fn main() {
    let count = std::env::args()
        .nth(1)
        .map_or(Ok(1_000_000), |count| count.parse());
    let count = count.expect("COUNT must be a number");

    if let Some(kind) = std::env::args().nth(2) {
        return measure_schedule_kind(&kind, count);
    }
    // Each kind runs in a new process, so that reused memory does not distort the measurement.
    for kind in ["once", "hourly", "daily", "weekdays", "monthly"] {
        let executable = std::env::current_exe().expect("cannot find the current executable");
        let run = std::process::Command::new(executable)
            .args([&count.to_string(), kind])
            .status();
        assert!(run.is_ok_and(|status| status.success()), "{kind}");
    }
}
