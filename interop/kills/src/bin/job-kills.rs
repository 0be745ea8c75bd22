//! Repeatedly kills the leader of a job scheduler cluster. Every due time must produce exactly one
//! run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use clap::Parser;
use diwan_kills::node::{Node, address, cluster};
use diwan_load::executor::{Admins, Executor, Run};
use diwan_load::http::Connection;
use diwan_sim::Random;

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
struct Given {
    runs: BTreeMap<(u64, u64), BTreeMap<u64, u32>>,
    count: u64,
}

impl Given {
    fn add(&mut self, new: Vec<Run>) {
        self.count += new.len() as u64;
        for run in new {
            let ids = self.runs.entry((run.job, run.due_ms)).or_default();
            *ids.entry(run.id).or_default() += 1;
        }
    }

    /// Checks that every due time has exactly one run. Returns the number of runs that were
    /// delivered more than once.
    fn check(&self, every_ms: u64) -> Result<usize, String> {
        let mut last = BTreeMap::new();
        for ((job, due_ms), ids) in &self.runs {
            if ids.len() > 1 {
                return Err(format!("job {job} has several runs for {due_ms}: {ids:?}"));
            }
            let before = last.insert(job, due_ms);
            if let Some(before) = before.filter(|before| *before + every_ms != *due_ms) {
                return Err(format!(
                    "job {job} did not run between {before} and {due_ms}"
                ));
            }
        }
        let times = self.runs.values().flat_map(BTreeMap::values);
        Ok(times.filter(|times| **times > 1).count())
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let seed = diwan_kills::seed(arguments.seed);
    diwan_kills::report(seed, live(&arguments, seed))
}

fn live(arguments: &Arguments, seed: u64) -> Result<String, String> {
    let mut random = Random::new(seed);
    let place = (&*arguments.place, arguments.port);
    let config = |port| format!("[job]\nlisten = \"{}\"\n", address(port + 2));
    let mut nodes = cluster("job", place, None, config)?;
    let ports = (arguments.port..).step_by(10).take(nodes.len());
    let admins = Admins {
        addresses: ports.map(|port| address(port + 2)).collect(),
        token: String::new(),
    };
    for node in &mut nodes {
        node.start(&arguments.diwan)?;
    }
    let executor = Executor::start("load", Arc::new(admins)).map_err(|error| error.to_string())?;
    let mut given = Given::default();
    let jobs: BTreeSet<u64> = (0..arguments.jobs).collect();
    let body = format!(
        "{{\"app\":\"load\",\"handler\":\"x\",\"misfire\":\"FIRE_ALL\",\"schedule\":{{\"every_ms\":{}}}}}",
        arguments.every_ms
    );
    for job in &jobs {
        ask(&nodes, &format!("PUT /job/v1/jobs/load-{job}"), &body)?;
    }
    let (mut longest, mut killed) = (Duration::ZERO, 0);
    while killed < arguments.kills {
        thread::sleep(Duration::from_millis(random.between(100, 1_500)));
        let Some(leader) = nodes.iter().position(|node| node.leads("job")) else {
            continue;
        };
        given.add(executor.take());
        let began = Instant::now();
        nodes[leader].kill();
        killed += 1;
        // Runs that were in flight during the kill do not show that a new leader is working.
        thread::sleep(Duration::from_millis(50));
        given.add(executor.take());
        let before = given.count;
        while given.count == before {
            if began.elapsed() > WAIT_TIMEOUT {
                let words = nodes.iter().map(|node| node.process.last_words());
                let words: Vec<String> = words.collect();
                return Err(format!("no run for {WAIT_TIMEOUT:?}\n{}", words.join("\n")));
            }
            thread::sleep(Duration::from_millis(5));
            given.add(executor.take());
        }
        longest = longest.max(began.elapsed());
        nodes[leader].start(&arguments.diwan)?;
    }
    for job in &jobs {
        ask(&nodes, &format!("POST /job/v1/jobs/load-{job}/pause"), "")?;
    }
    let quiet = |given: &mut Given| {
        let before = given.count;
        thread::sleep(Duration::from_secs(3));
        given.add(executor.take());
        given.count == before
    };
    let until = Instant::now() + WAIT_TIMEOUT;
    while !quiet(&mut given) && Instant::now() < until {}
    let twice = given.check(arguments.every_ms)?;
    Ok(format!(
        "{killed} leader kills, {} due times: none lost, none scheduled twice; {twice} runs \
         redelivered, longest gap between runs {longest:.1?}",
        given.runs.len()
    ))
}

/// Sends a request to each node in turn until one succeeds.
fn ask(nodes: &[Node], what: &str, body: &str) -> Result<String, String> {
    let until = Instant::now() + WAIT_TIMEOUT;
    for node in nodes.iter().cycle() {
        let asked = Connection::open(&node.admin);
        match asked.and_then(|mut admin| admin.ask(what, "", body)) {
            Ok(answer) => return Ok(answer),
            Err(error) if Instant::now() > until => return Err(format!("{what}: {error}")),
            Err(_) => thread::sleep(Duration::from_millis(50)),
        }
    }
    Err("the cluster has no nodes".to_owned())
}
