use std::time::Duration;

use diwan::hessian::Limits;
use diwan::rpc::server::Published;
use diwan::rpc::{Binding, Server, ServerBuilder};
use diwan_echo::{EchoServer, EchoService};
use tokio::signal::unix::{SignalKind, signal};

use crate::bindings::{BeltServer, CounterService, MenuServer, PbBeltServer, SofaBelt};
use crate::{KitchenServer, KitchenService, PbKitchenServer, PbService};

/// Maximum nesting depth. The `deep` case needs 400.
const DEPTH_MAX: u32 = 500;

/// Returns a server builder with two instances of `Kitchen` and the other test services, for all
/// bindings.
pub fn server_builder(addr: impl Into<String>) -> ServerBuilder {
    let annex = KitchenServer::new(KitchenService::default());
    Server::builder(addr)
        .publish(KitchenServer::new(KitchenService::default()))
        // The second instance has its own counter, so the tests detect a server that ignores the
        // unique ID.
        .publish(Published::from(annex).unique_id("annex"))
        .publish(PbKitchenServer::new(PbService))
        .publish(EchoServer::new(EchoService))
        .publish(BeltServer::new(CounterService))
        .publish(SofaBelt(BeltServer::new(CounterService)))
        .publish(PbBeltServer::new(CounterService))
        .publish(MenuServer::new(CounterService))
        .bindings(Binding::ALL)
        .hessian_limits(Limits {
            depth_max: DEPTH_MAX,
            ..Limits::default()
        })
}

/// Time for requests in flight to finish during shutdown, as in SOFARPC.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// Prints the server's address, serves until SIGTERM, and prints `stopped` after a graceful
/// shutdown.
///
/// # Errors
///
/// Fails if the signal handler cannot be installed.
pub async fn serve_until_terminated(server: Server) -> std::io::Result<()> {
    let mut terminated = signal(SignalKind::terminate())?;
    println!("listening on {}", server.local_addr());
    terminated.recv().await;
    server.stop(SHUTDOWN_TIMEOUT).await;
    println!("stopped");
    Ok(())
}
