//! Nodes that run jobs, and whose leader is killed again and again: no due time may be lost, none decided twice.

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

/// Kills the leader of three nodes while jobs are due, and looks at what an executor was given.
#[derive(Parser)]
struct Arguments {
    /// The `diwan` program
    #[arg(long)]
    diwan: PathBuf,
    /// A directory for everything
    #[arg(long)]
    place: PathBuf,
    /// Ten ports for each node from here on are free
    #[arg(long)]
    port: u16,
    #[arg(long, default_value_t = 5)]
    kills: u32,
    #[arg(long, default_value_t = 20)]
    jobs: u64,
    #[arg(long, default_value_t = 100)]
    every_ms: u64,
    /// All chance follows from it
    #[arg(long)]
    seed: Option<u64>,
}

/// By then a new leader sends runs, on a slow machine, too.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// What the executor was given: by job and due time the runs, and how often each came.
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

    /// How many runs came again, after a node had died.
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
        // What was on its way when it died is no sign of life.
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
        "{killed} kills of the leader, {} due times: none lost, none decided twice; {twice} runs sent again, at most {longest:.1?} without one",
        given.runs.len()
    ))
}

/// Asks one node after the other until one has done it.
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
    Err("there is no node".to_owned())
}
