//! Runs the test cases against a Bolt server without SOFARPC.

use std::net::SocketAddr;
use std::process::ExitCode;

use clap::Parser;
use diwan_interop::cases::{CaseRunner, run_greeting_cases};

/// Sends requests in every Bolt version. The exit code is 1 if a response is wrong.
#[derive(Parser)]
struct Arguments {
    /// Address of the server.
    host: std::net::IpAddr,
    /// Port of the server.
    port: u16,
    /// Run only these cases.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Skip these cases.
    #[arg(long, value_delimiter = ',')]
    skip: Vec<String>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let mut run = CaseRunner::new(arguments.only, arguments.skip);
    run_greeting_cases(&mut run, SocketAddr::new(arguments.host, arguments.port)).await;
    if run.finish() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
