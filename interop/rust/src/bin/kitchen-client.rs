//! Runs the test cases against a server of the `Kitchen` service.

use std::process::ExitCode;

use clap::Parser;
use diwan_interop::cases::{CaseRunner, Remote, run_kitchen_cases};

/// Runs every case, and then CALLS calls with random arguments. The exit code is 1 if a case fails.
#[derive(Parser)]
struct Arguments {
    /// Host of the server.
    host: String,
    /// Port of the server.
    port: u16,
    /// Number of calls with random arguments.
    calls: u32,
    /// Run only these cases.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Skip these cases.
    #[arg(long, value_delimiter = ',')]
    skip: Vec<String>,
    /// Scheme of the server's URL.
    #[arg(long, default_value = "bolt")]
    scheme: String,
    /// Use SOFARPC's variant of Triple.
    #[arg(long)]
    sofa: bool,
    /// Seed for the random arguments.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let tracer = diwan::trace::Tracer::global();
    if let Err(error) = tracer.connect_by_environment("guest") {
        eprintln!("{error}");
    }

    let variant = if arguments.sofa { "?variant=sofa" } else { "" };
    let url = format!(
        "{}://{}:{}{variant}",
        arguments.scheme, arguments.host, arguments.port
    );
    let remote = match Remote::from_url(url) {
        Ok(remote) => remote,
        Err(error) => {
            eprintln!("{error:?}");
            return ExitCode::FAILURE;
        }
    };

    let mut run = CaseRunner::new(arguments.only, arguments.skip);
    run_kitchen_cases(&mut run, &remote, arguments.calls, arguments.seed).await;
    tracer.flush(std::time::Duration::from_secs(5));
    if run.finish() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
