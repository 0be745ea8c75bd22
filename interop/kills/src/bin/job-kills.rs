//! Repeatedly kills the leader of a job scheduler cluster. Every due time must produce exactly one
//! run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use clap::Parser;
use diwan_kills::BoxError;
use diwan_kills::node::{Node, configure_cluster, loopback_address};
use diwan_load::executor::{Executor, ReceivedRun, SchedulerNodes};
use diwan_load::http::Connection;
use diwan_sim_cluster::Random;

/// Kills the leader of three nodes while jobs are due, and checks the runs that an executor
/// receives.
#[derive(Parser)]
struct Arguments {
    /// Path of the `diwan` binary
    #[arg(long)]
    diwan: PathBuf,
    /// Directory for the nodes' data and logs
    #[arg(long)]
    place: PathBuf,
    /// First port of a free range. Each node uses ten ports
    #[arg(long)]
    port: u16,
    #[arg(long, default_value_t = 5)]
    kills: u32,
    #[arg(long, default_value_t = 20)]
    jobs: u64,
    #[arg(long, default_value_t = 100)]
    every_ms: u64,
    /// Random seed
    #[arg(long)]
    seed: Option<u64>,
}

/// Maximum time for a new leader to start dispatching runs. It allows for a slow host.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The runs that the executor received. Maps each job and due time to the number of deliveries of
/// each run ID.
#[derive(Default)]
struct ReceivedRuns {
    runs: BTreeMap<(u64, u64), BTreeMap<u64, u32>>,
    count: u64,
}

impl ReceivedRuns {
    fn add(&mut self, runs: Vec<ReceivedRun>) {
        self.count += runs.len() as u64;
        for run in runs {
            let ids = self.runs.entry((run.job, run.due_ms)).or_default();
            *ids.entry(run.id).or_default() += 1;
        }
    }

    /// Checks that every due time has exactly one run. Returns the number of runs that were
    /// delivered more than once.
    fn check(&self, every_ms: u64) -> Result<usize, BoxError> {
        let mut last_due_by_job = BTreeMap::new();
        for ((job, due_ms), ids) in &self.runs {
            if ids.len() > 1 {
                return Err(format!("job {job} has several runs for {due_ms}: {ids:?}").into());
            }
            let previous_due = last_due_by_job.insert(job, due_ms);
            if let Some(previous_due) =
                previous_due.filter(|previous_due| *previous_due + every_ms != *due_ms)
            {
                return Err(
                    format!("job {job} did not run between {previous_due} and {due_ms}").into(),
                );
            }
        }

        let deliveries = self.runs.values().flat_map(BTreeMap::values);
        Ok(deliveries.filter(|deliveries| **deliveries > 1).count())
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let seed = diwan_kills::seed_or_random(arguments.seed);
    diwan_kills::report_outcome(seed, run_scenario(&arguments, seed))
}

/// Repeatedly kills the scheduler's leader while periodic jobs run. Then checks that no due time
/// was lost or scheduled twice, and returns a summary.
fn run_scenario(arguments: &Arguments, seed: u64) -> Result<String, BoxError> {
    let mut random = Random::new(seed);
    let location = (&*arguments.place, arguments.port);
    let config = |port| format!("[job]\nlisten = \"{}\"\n", loopback_address(port + 2));
    let mut nodes = configure_cluster("job", location, None, config)?;
    // Each node has a range of ten ports, of which the scheduler uses the third.
    let ports = (arguments.port..).step_by(10).take(nodes.len());
    let scheduler_nodes = SchedulerNodes {
        addresses: ports.map(|port| loopback_address(port + 2)).collect(),
        token: String::new(),
    };

    for node in &mut nodes {
        node.start(&arguments.diwan)?;
    }

    let executor = Executor::start("load", Arc::new(scheduler_nodes))?;
    let mut received = ReceivedRuns::default();
    let jobs: BTreeSet<u64> = (0..arguments.jobs).collect();
    let body = format!(
        "{{\"app\":\"load\",\"handler\":\"x\",\"misfire\":\"FIRE_ALL\",\"schedule\":{{\"every_ms\":{}}}}}",
        arguments.every_ms
    );
    for job in &jobs {
        request_any_node(&nodes, &format!("PUT /job/v1/jobs/load-{job}"), &body)?;
    }

    let mut longest_gap = Duration::ZERO;
    let mut killed = 0;
    while killed < arguments.kills {
        thread::sleep(Duration::from_millis(random.between(100, 1_500)));
        let Some(leader) = nodes.iter().position(|node| node.is_leader_of("job")) else {
            continue;
        };

        received.add(executor.take_runs());
        let killed_at = Instant::now();
        nodes[leader].kill();
        killed += 1;

        // Runs that were in flight during the kill do not show that a new leader is working.
        thread::sleep(Duration::from_millis(50));
        received.add(executor.take_runs());
        let count_before = received.count;
        while received.count == count_before {
            if killed_at.elapsed() > WAIT_TIMEOUT {
                let log_tails = nodes.iter().map(|node| node.process.log_tail());
                let log_tails: Vec<String> = log_tails.collect();
                return Err(
                    format!("no run for {WAIT_TIMEOUT:?}\n{}", log_tails.join("\n")).into(),
                );
            }
            thread::sleep(Duration::from_millis(5));
            received.add(executor.take_runs());
        }

        longest_gap = longest_gap.max(killed_at.elapsed());
        nodes[leader].start(&arguments.diwan)?;
    }

    for job in &jobs {
        request_any_node(&nodes, &format!("POST /job/v1/jobs/load-{job}/pause"), "")?;
    }

    // Collect the remaining runs, until none has arrived for three seconds.
    let is_quiet = |received: &mut ReceivedRuns| {
        let count_before = received.count;
        thread::sleep(Duration::from_secs(3));
        received.add(executor.take_runs());
        received.count == count_before
    };
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !is_quiet(&mut received) && Instant::now() < deadline {}

    let redelivered = received.check(arguments.every_ms)?;
    Ok(format!(
        "{killed} leader kills, {} due times: none lost, none scheduled twice; {redelivered} runs \
         redelivered, longest gap between runs {longest_gap:.1?}",
        received.runs.len()
    ))
}

/// Sends a request to each node in turn until one succeeds.
fn request_any_node(nodes: &[Node], request: &str, body: &str) -> Result<String, BoxError> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    for node in nodes.iter().cycle() {
        let connection = Connection::open(&node.admin);
        match connection.and_then(|mut admin| admin.send_json(request, "", body)) {
            Ok(response) => return Ok(response),
            Err(error) if Instant::now() > deadline => {
                return Err(format!("{request}: {error}").into());
            }
            Err(_) => thread::sleep(Duration::from_millis(50)),
        }
    }
    Err("the cluster has no nodes".into())
}
