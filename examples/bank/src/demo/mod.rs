//! `diwan demo` starts a node and the bank's services as processes and runs a file of transfers
//! through them. It kills a service and the node under load, and then verifies from disk that every
//! balance matches the result file.

mod drive;
mod limit;
mod mesh;
mod notices;
mod overload;
mod ports;
mod processes;
mod progress;
mod report;
mod showcase;
mod summary;
mod verify;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;

use crate::generate::TRANSFERS_CSV;
use crate::transfers_file::{Line, read_lines};
use drive::Outcome;
pub use processes::Programs;
use processes::{BankProcesses, OptionalParts};
use report::Report;
use summary::Summary;

/// Whether this binary was built without optimisation, as `cargo run` does by default.
const UNOPTIMISED: bool = cfg!(debug_assertions);
/// The number of lines of the built-in file that an unoptimised build runs.
const UNOPTIMISED_LINES: usize = 2_000;

/// Options of `diwan demo`.
#[derive(Args, Clone, Debug)]
pub struct DemoOptions {
    /// CSV file of transfers with the header id,from,to,amount,currency,memo, instead of the built-in file
    #[arg(long)]
    file: Option<PathBuf>,
    /// Keep the services running at the end, with sample data and traffic for the web console
    #[arg(long)]
    pub keep: bool,
    /// Directory for the balances and the result file, instead of a new temporary directory
    #[arg(long)]
    data: Option<PathBuf>,
    /// Number of concurrent transfers
    #[arg(long, default_value_t = 64)]
    in_flight: usize,
    /// Run each transfer as a TCC transaction with two branches instead of a saga
    #[arg(long)]
    tcc: bool,
    /// Call the services directly instead of through the network proxy
    #[arg(long)]
    no_mesh: bool,
    /// Number of nodes in the cluster; the leader is the one that is killed
    #[arg(long, default_value_t = 1, conflicts_with = "log", value_parser = 1..=7)]
    nodes: i64,
    /// Store the node's logs in a running external log store: etcd://... or postgres://...
    #[arg(long, value_name = "URL")]
    pub log: Option<String>,
    /// Also print addresses, timings, rejected transfers and the result of every check
    #[arg(long, short)]
    verbose: bool,
}

/// The mechanism that executes transfers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Sagas,
    Tcc,
}

impl Mode {
    fn name(self) -> &'static str {
        match self {
            Self::Sagas => "sagas",
            Self::Tcc => "TCC transactions",
        }
    }
}

/// Names the node that the demo kills in a cluster of `nodes` nodes.
fn describe_killed_node(nodes: usize) -> String {
    match nodes {
        1 => "the Diwan node".to_owned(),
        _ => format!("the leader of the {nodes} Diwan nodes"),
    }
}

/// The overall result of the demo's checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All checks passed.
    Passed,
    /// At least one check failed.
    Failed,
}

/// Runs the demo.
///
/// # Errors
///
/// Fails if a service cannot be started or the transfer file cannot be read.
pub fn run(
    options: &DemoOptions,
    programs: Programs,
) -> Result<Verdict, Box<dyn std::error::Error>> {
    crate::build_runtime()?.block_on(run_demo(options, programs))
}

/// Starts the bank, runs the transfers while its processes are killed, and checks the balances.
async fn run_demo(
    options: &DemoOptions,
    programs: Programs,
) -> Result<Verdict, Box<dyn std::error::Error>> {
    let started = Instant::now();
    let mut lines = read_transfers(options)?;
    print_introduction(options, &mut lines);

    let directory = match &options.data {
        Some(directory) => directory.clone(),
        None => std::env::temp_dir().join(format!("diwan-demo-{}", std::process::id())),
    };
    std::fs::create_dir_all(&directory)?;

    let mode = if options.tcc { Mode::Tcc } else { Mode::Sagas };
    // The message queue is not available with an external log store.
    let has_notices = options.log.is_none();
    let parts = OptionalParts {
        mesh: !options.no_mesh,
        notices: has_notices,
        all_roles: options.keep,
    };
    let nodes = usize::try_from(options.nodes)?;
    let diwan = programs.invoked_as.clone();

    println!("\n[1/3] Starting Diwan, two account services and a gateway.");
    let mut bank = BankProcesses::start(programs, mode, parts, (&directory, nodes)).await?;
    if options.verbose {
        println!("      Started {}.", bank.describe());
        println!("      The data is in {}.", directory.display());
    }
    let notice_consumer = if has_notices {
        Some(notices::NotificationConsumer::start(bank.name_server_addr()).await?)
    } else {
        None
    };

    let before = verify::read_books(&bank).await?;
    println!("[2/3] Running the transfers as {}.", mode.name());
    let results = drive::run_transfers(&mut bank, &lines, options.in_flight.max(1)).await?;
    let result_file = directory.join("result.csv");
    drive::write_result(&result_file, &results.outcomes)?;

    println!("[3/3] Restarting both account services and checking every balance on disk.");
    let open_transactions = match mode {
        Mode::Sagas => None,
        Mode::Tcc => Some(drive::wait_until_settled(&bank).await?),
    };

    let notices = match notice_consumer {
        Some(notice_consumer) => Some(notice_consumer.wait_and_compare(&results.outcomes).await),
        None => None,
    };

    // Kill and replace both account services, so that the balances are read from disk.
    bank.replace_accounts().await?;
    let after = verify::read_books(&bank).await?;

    let report = Report::new(
        &lines,
        &results,
        &before,
        &after,
        (open_transactions, notices),
        started.elapsed(),
        options.file.is_some(),
    );

    let passed = report.verdict() == Verdict::Passed;
    print_report(&report, options, &result_file);

    // With `--keep`, the bank keeps running with sample traffic until the user stops it.
    if options.keep {
        let _traffic = showcase::start_showcase(bank.showcase_addresses(has_notices)).await?;
        print!("{}", bank.usage_hints());
        crate::wait_for_stop_signal().await;
    } else if passed {
        print!("{}", summary::next_steps(&diwan));
    }

    bank.stop().await;
    if options.data.is_none() && passed {
        // Keep the result file for the user to inspect.
        bank.remove_stores(&directory)?;
    }
    Ok(report.verdict())
}

/// Reads the user's transfer file, or the built-in one.
fn read_transfers(options: &DemoOptions) -> Result<Vec<Line>, Box<dyn std::error::Error>> {
    let file = match &options.file {
        Some(path) => {
            std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()))?
        }
        None => TRANSFERS_CSV.to_vec(),
    };
    Ok(read_lines(&file))
}

/// Prints the opening lines. An unoptimised build also shortens the built-in transfers, and says
/// so.
fn print_introduction(options: &DemoOptions, lines: &mut Vec<Line>) {
    println!("Diwan demo: a small bank moves money while its processes are killed.");
    if UNOPTIMISED {
        println!("This build is unoptimised, so its timings are not representative.");
        if options.file.is_none() {
            println!(
                "It runs {UNOPTIMISED_LINES} of the {} built-in transfers.",
                lines.len()
            );
            lines.truncate(UNOPTIMISED_LINES);
        }
    }
}

/// Prints the summary. The full report precedes it if it was requested or a check has failed.
fn print_report(report: &Report, options: &DemoOptions, result_file: &std::path::Path) {
    if options.verbose || report.verdict() != Verdict::Passed {
        print!("{report}");
    } else if options.file.is_some() {
        print!("\n{}", report.rejections());
    }
    print!(
        "{}",
        Summary {
            report,
            result_file
        }
    );
}

/// Time for which a transfer is retried before it is reported as unknown.
const WAIT_TIMEOUT: Duration = Duration::from_secs(15);

impl Outcome {
    /// Returns the value of the `outcome` column in the result file.
    fn column_value(&self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Rejected(_) => "rejected",
            Self::Unknown(_) => "unknown",
            Self::BadLine(_) => "bad line",
        }
    }
}
