//! Load generator for the job scheduler. It creates frequent jobs and a no-op executor, and reports
//! runs per second, dispatch delay and the node's CPU time.
//!
//! With `--created`, the jobs must already exist. Use it with `--grid-ms 1000` for a scheduler that
//! dispatches on whole seconds.
//!
//! ```text
//! jobload --admin 127.0.0.1:8790 --listen 127.0.0.1:8080 --pid PID [--jobs 1000] [--every-ms 100] [--seconds 10]
//! jobload ... --armed 1000000      schedules this many timers and reports memory usage
//! ```

use std::process::ExitCode;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use clap::Parser;
use diwan_load::BoxError;
use diwan_load::executor::{Executor, SchedulerNodes};
use diwan_load::histogram::Histogram;
use diwan_load::http::Connection;
use diwan_load::process;

#[derive(Clone, Parser)]
struct Arguments {
    /// Address of the node's admin API
    #[arg(long, default_value = "127.0.0.1:8790")]
    admin: String,
    /// Address of the node's port for executors
    #[arg(long, default_value = "127.0.0.1:8080")]
    listen: String,
    #[arg(long, default_value = "")]
    token: String,
    /// Process ID of the node
    #[arg(long)]
    pid: u32,
    #[arg(long, default_value_t = 1_000)]
    jobs: u32,
    #[arg(long, default_value_t = 100)]
    every_ms: u32,
    /// Schedule the jobs with this cron expression instead of an interval
    #[arg(long)]
    cron: Option<String>,
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Create this many jobs that are due in the far future, and report memory usage
    #[arg(long)]
    armed: Option<u32>,
    /// Use existing jobs instead of creating them
    #[arg(long)]
    created: bool,
    /// Measure the delay from the last multiple of this interval, in milliseconds
    #[arg(long)]
    grid_ms: Option<u64>,
}

/// Number of connections used to create jobs.
const CREATORS: u32 = 256;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match run_benchmark(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs periodic jobs on an in-process executor, and prints their rate, their delay and the node's
/// resource usage. With `--armed`, it measures only the memory of jobs that are not due.
fn run_benchmark(arguments: &Arguments) -> Result<(), BoxError> {
    if let Some(count) = arguments.armed {
        let rss_before = process::rss_mb(arguments.pid)?;
        let started = Instant::now();
        create_jobs(arguments, count, "{\"at\":\"2099-01-01T00:00:00Z\"}")?;
        println!(
            "{count} timers scheduled in {:.1} s: {:.0} MiB, {rss_before:.0} MiB before",
            started.elapsed().as_secs_f64(),
            process::rss_mb(arguments.pid)?
        );
        return Ok(());
    }

    let scheduler_nodes = SchedulerNodes {
        addresses: vec![arguments.listen.clone()],
        token: arguments.token.clone(),
    };
    let executor = Executor::start("load", Arc::new(scheduler_nodes))?;
    if !arguments.created {
        let schedule = match &arguments.cron {
            Some(expression) => format!("{{\"cron\":{expression:?}}}"),
            None => format!("{{\"every_ms\":{}}}", arguments.every_ms),
        };
        create_jobs(arguments, arguments.jobs, &schedule)?;
    }

    // Skip the initial burst of runs.
    thread::sleep(Duration::from_secs(3));
    drop(executor.take_runs());

    let cpu_before_us = process::cpu_us(arguments.pid)?;
    let started = Instant::now();
    thread::sleep(Duration::from_secs(arguments.seconds));
    let runs = executor.take_runs();
    let elapsed_s = started.elapsed().as_secs_f64();
    let cpu_us = process::cpu_us(arguments.pid)? - cpu_before_us;

    let mut delays = Histogram::new();
    for run in &runs {
        let late_us = match arguments.grid_ms {
            // With `--grid-ms`, a run was due at the last multiple of the interval before it
            // arrived.
            Some(grid_ms) => (run.due_ms * 1_000 + run.late_us) % (grid_ms * 1_000),
            None => run.late_us,
        };
        delays.record(late_us * 1_000);
    }

    println!(
        "{:.0} runs/s, delay p50 {:.1} ms, p99 {:.1} ms, max {:.1} ms; {:.1} us of node CPU \
         per run, {:.2} cores, {:.0} MiB",
        runs.len() as f64 / elapsed_s,
        delays.quantile_us(0.5) / 1e3,
        delays.quantile_us(0.99) / 1e3,
        delays.max_us() / 1e3,
        cpu_us as f64 / runs.len().max(1) as f64,
        cpu_us as f64 / 1e6 / elapsed_s,
        process::rss_mb(arguments.pid)?
    );
    Ok(())
}

fn create_jobs(arguments: &Arguments, count: u32, schedule: &str) -> Result<(), BoxError> {
    let creators: Vec<_> = (0..CREATORS)
        .map(|creator| {
            let admin = arguments.admin.clone();
            let schedule = schedule.to_owned();
            thread::spawn(move || {
                let body = format!(
                    "{{\"app\":\"load\",\"handler\":\"x\",\"misfire\":\"FIRE_ALL\",\"schedule\":{schedule}}}"
                );
                let mut connection = Connection::open(&admin)?;
                for job in (creator..count).step_by(CREATORS as usize) {
                    connection.send_json(&format!("PUT /job/v1/jobs/load-{job}"), "", &body)?;
                }
                Ok::<(), std::io::Error>(())
            })
        })
        .collect();

    for creator in creators {
        let result = creator.join().map_err(|_| "a thread panicked".to_owned())?;
        result.map_err(|error| format!("{}: {error}", arguments.admin))?;
    }
    Ok(())
}
