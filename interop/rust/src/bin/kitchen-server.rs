//! A server for the `Kitchen` test services.

use clap::Parser;
use diwan_interop::{serve_until_terminated, server_builder};

/// Serves Kitchen (also with the unique ID `annex`), PbKitchen and Echo on 127.0.0.1. SIGTERM stops
/// it gracefully.
#[derive(Parser)]
struct Arguments {
    /// Port to listen on.
    port: u16,
    /// Maximum number of threads for blocking methods.
    #[arg(long)]
    pool: Option<usize>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments = Arguments::parse();
    diwan::trace::Tracer::global().connect_by_environment("kitchen")?;
    let mut server = server_builder(format!("127.0.0.1:{}", arguments.port));
    if let Some(threads) = arguments.pool {
        server = server.blocking_threads_max(threads);
    }
    let server = server.start()?;
    Ok(serve_until_terminated(server).await?)
}
