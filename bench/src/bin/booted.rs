//! The `echo` service started by `#[diwan::main]`. It measures the overhead of the framework
//! compared with a manually configured server.

use diwan::boot::{App, Result};
use diwan_bench::{EchoServer, EchoService};
use serde_json::Value;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[diwan::main]
async fn main(app: App<Value>) -> Result<App> {
    Ok(app.serve(EchoServer::new(EchoService)))
}
