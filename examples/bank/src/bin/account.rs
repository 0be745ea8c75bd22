//! The account service as a standalone binary.

use clap::Parser;
use diwan_bank::account::{AccountOptions, run};

/// Stores balances and serves com.diwan.bank.Accounts:1.0 over Bolt.
#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    options: AccountOptions,
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    run(&Arguments::parse().options)
}
