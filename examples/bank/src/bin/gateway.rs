//! The gateway as a standalone binary.

use clap::Parser;
use diwan_bank::gateway::{GatewayOptions, run};

/// Accepts transfers over HTTP and executes them through the account services.
#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    options: GatewayOptions,
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    run(&Arguments::parse().options)
}
