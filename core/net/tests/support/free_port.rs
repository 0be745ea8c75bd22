//! Ports for servers that a test starts later or restarts. The tests of several crates include
//! this file.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// Returns a loopback port that is unused, and that this process does not get again.
///
/// The port is below the ephemeral range. A port from `bind("127.0.0.1:0")` is not safe once it is
/// released, because the kernel can give it to another test before the server binds it.
pub fn free_port() -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    // Processes with neighbouring IDs start far apart.
    let first = std::process::id() % 12_000 * 2_531;
    loop {
        let port = (10_000 + (first + NEXT.fetch_add(1, Relaxed)) % 12_000) as u16;
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}
