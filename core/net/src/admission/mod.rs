//! Limits that all ports of a process share: open connections and the memory of requests in flight.
//!
//! File descriptors and memory belong to the process, so the limits are statics. They are
//! unlimited until the process sets them, which `diwan server` does at startup.

mod body;
mod connections;
mod frames;
pub mod http2;
mod memory;
mod telemetry;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

pub use body::{BodyError, GrpcMessage, GrpcReader, read_body};
pub use connections::{ConnectionPool, ConnectionSlot};
pub(crate) use frames::FrameMemory;
pub(crate) use memory::UNCHARGED_BYTES;
pub use memory::{MemoryBudget, MemoryExhausted, Reservation};
pub use telemetry::{TELEMETRY_MEMORY, TelemetryMemory, TelemetryMemoryError, TelemetryWork};

/// Connections of applications, on all of their ports together.
pub static CLIENT_CONNECTIONS: ConnectionPool = ConnectionPool::new("client");
/// Connections to the node-to-node port.
pub static PEER_CONNECTIONS: ConnectionPool = ConnectionPool::new("peer");
/// Memory of the requests on all ports except the node-to-node port.
pub static CLIENT_MEMORY: MemoryBudget = MemoryBudget::new("client");
/// Memory of incomplete frames on the node-to-node port. Clients cannot use it up.
pub static PEER_MEMORY: MemoryBudget = MemoryBudget::new("peer");
/// Memory of the open streams on all HTTP/2 ports. Long polls hold it for a long time, so it is
/// separate from the memory of requests.
pub static STREAM_MEMORY: MemoryBudget = MemoryBudget::new("streams");

/// The shared limits that apply to a [`Server`](crate::Server).
#[derive(Clone, Copy, Debug)]
pub struct Admission {
    /// The pool in which the server's connections are counted.
    pub connections: &'static ConnectionPool,
    /// The budget to which the server's frames are charged.
    pub memory: &'static MemoryBudget,
}

impl Admission {
    /// The limits of a port for applications.
    pub const CLIENT: Self = Self {
        connections: &CLIENT_CONNECTIONS,
        memory: &CLIENT_MEMORY,
    };
    /// The limits of the node-to-node port.
    pub const PEER: Self = Self {
        connections: &PEER_CONNECTIONS,
        memory: &PEER_MEMORY,
    };
}

/// Increments `counter`. Returns the new count if the event should be logged: a flood must not
/// fill the disk with log lines, so only powers of two are.
pub(crate) fn count_for_log(counter: &AtomicU64) -> Option<u64> {
    let count = counter.fetch_add(1, Relaxed) + 1;
    count.is_power_of_two().then_some(count)
}
