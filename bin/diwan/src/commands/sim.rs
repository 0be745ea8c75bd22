//! `diwan sim`: runs the production code in deterministic simulations with injected faults.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_core_terminal::time::parse_duration;
use diwan_sim_cluster::{Counts, Options, Report, engine, run_simulation};

#[derive(Args)]
pub(super) struct Sim {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Simulate Raft groups of up to six members with failing disks, networks and clocks
    Raft {
        #[command(flatten)]
        seeds: Seeds,
        /// Simulated time with faults in each run, rounded up to minutes
        #[arg(long, alias = "minutes", default_value = "2m")]
        #[arg(value_parser = |text: &str| parse_duration(text, Duration::from_secs(60)))]
        duration: Duration,
    },
    /// Simulate bank transfers as sagas and TCC transactions, and check that no money is lost
    Tx(Seeds),
    /// Simulate the scheduler with failing leaders and executors, and check each due time's runs
    Job(Seeds),
    /// Simulate workflows with failing leaders, and check that each step starts once
    Workflow(Seeds),
    /// Simulate logs in a failing external store, and check that reads are linearizable
    Log(Seeds),
}

#[derive(Args)]
struct Seeds {
    /// Seed of the first run
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of runs, with consecutive seeds
    #[arg(long, aliases = ["schedules", "worlds"], value_name = "N", default_value_t = 1)]
    runs: u64,
}

impl super::RunCommand for Sim {
    const ABOUT: &'static str = "Run the production code in a simulator that injects faults";

    fn run(self) -> crate::Result<ExitCode> {
        Ok(match self.command {
            Command::Raft { seeds, duration } => {
                let minutes = duration.as_secs().div_ceil(60);
                run_seeds(&seeds, |seed| {
                    run_simulation(&Options {
                        minutes,
                        ..Options::new(seed)
                    })
                })
            }
            Command::Tx(seeds) => run_seeds(&seeds, |seed| {
                diwan_sim_tx::run_simulation(&diwan_sim_tx::Options {
                    seed,
                    seeded_bug: None,
                })
            }),
            Command::Job(seeds) => run_seeds(&seeds, |seed| diwan_sim_job::run(seed, false)),
            Command::Workflow(seeds) => run_seeds(&seeds, diwan_sim_job::run_workflows),
            Command::Log(seeds) => run_seeds(&seeds, |seed| {
                engine::run_simulation(&engine::Options {
                    seed,
                    seeded_bug: None,
                })
            }),
        })
    }
}

/// Runs the seeds on one thread, and stops at the first violated invariant.
fn run_seeds(&Seeds { seed, runs }: &Seeds, run: impl Fn(u64) -> Report) -> ExitCode {
    let started = std::time::Instant::now();
    let mut total = Counts::default();
    let mut digest = 0_u64;
    let mut simulated_us = 0;

    for (number, seed) in (1_u64..).zip(seed..seed.saturating_add(runs)) {
        let report = run(seed);
        if report.violation.is_some() || runs == 1 {
            println!("{report}");
        }
        if report.violation.is_some() {
            return ExitCode::FAILURE;
        }

        digest = digest.rotate_left(1) ^ report.digest;
        simulated_us += report.duration_micros;
        total.merge(&report.counts);
        if number % 10_000 == 0 {
            eprintln!("{number} runs, {:.0?}", started.elapsed());
        }
    }

    if runs > 1 {
        total
            .iter()
            .for_each(|(name, count)| println!("{count:>10} {name}"));
        let hours = simulated_us as f64 / 3.6e9;
        let elapsed = started.elapsed();
        println!(
            "{runs} runs, {hours:.1} simulated hours in {elapsed:.0?}: no invariant was violated"
        );
        println!("digest {digest:016x}");
    }

    ExitCode::SUCCESS
}
