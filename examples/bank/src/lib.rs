//! A small bank built on Diwan.
//!
//! The `account` service stores balances. It runs as two instances, each with a range of accounts.
//! The `gateway` accepts transfers over HTTP, and a node runs each transfer as a saga that calls
//! the instances in its registry. The demo sends transfers, kills and replaces one instance and the
//! node, and then checks all balances.
//!
//! Start reading at [`saga`], which defines the calls of a transfer. [`tcc`] is the alternative, in
//! which the gateway runs each transfer as a transaction that the node coordinates.

pub mod account;
pub mod demo;
mod fence;
pub mod gateway;
mod generate;
mod http;
mod ledger;
mod lifeline;
mod limit;
mod money;
mod notices;
mod saga;
mod shard;
pub mod tcc;
mod transfers_file;

pub use generate::{TRANSFERS_CSV, generate_transfers_file};
pub use ledger::{Ledger, LedgerError, Side};
pub use money::{Cents, MoneyError, account_name, account_number};
pub use shard::{ParseShardError, Shard};
pub use transfers_file::{BadLine, Line, Transfer, read_lines};

/// Builds the Tokio runtime of a service.
fn build_runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
}

/// Completes when the process receives SIGINT or SIGTERM.
async fn wait_for_stop_signal() {
    let interrupted = tokio::signal::ctrl_c();
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        if let Ok(mut terminated) = signal(SignalKind::terminate()) {
            tokio::select! {
                _ = interrupted => {}
                _ = terminated.recv() => {}
            }
            return;
        }
    }
    let _ = interrupted.await;
}
