//! Ports and loopback addresses for servers that a test starts later or restarts.
//!
//! A port from `bind("127.0.0.1:0")` is not safe once it is released, because the kernel can give
//! it to another test. Instead, a process reserves a block of TCP ports by binding the UDP port
//! with the block's first number. That works across users and temporary directories, and ends with
//! the process even if it is killed.

use std::fs::File;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;

use parking_lot::Mutex;

use crate::builder::NODE_PORT;

/// The ranges avoid Linux's ephemeral ports, the demo's ports (from 25,000) and the default ports
/// 10,911 and 12,200. The ports at [`NACOS_GRPC_OFFSET`] above each range belong to no range.
const PORT_RANGES: [Range<u16>; 4] = [
    10_000..10_900,
    12_220..13_000,
    61_000..62_000,
    63_000..64_000,
];
const BLOCK_PORTS: u16 = 20;
const NACOS_GRPC_OFFSET: u16 = 1_000;

struct PortAllocator {
    reservations: Vec<UdpSocket>,
    /// The rest of the newest block.
    unused: Range<u16>,
}

impl PortAllocator {
    const fn new() -> Self {
        Self {
            reservations: Vec::new(),
            unused: 0..0,
        }
    }

    fn allocate<const N: usize>(&mut self) -> [u16; N] {
        const { assert!(N <= BLOCK_PORTS as usize) };

        loop {
            if self.unused.len() < N {
                self.reserve_block();
            }

            let ports = std::array::from_fn(|_| self.unused.next().unwrap());
            if ports
                .iter()
                .all(|&port| can_bind(port) && can_bind(port + NACOS_GRPC_OFFSET))
            {
                return ports;
            }
        }
    }

    fn reserve_block(&mut self) {
        for range in PORT_RANGES {
            // Start at a different block in each process, so that a port is rarely reused while
            // the clients of a finished test are still exiting.
            let mut first_ports: Vec<u16> = range.step_by(BLOCK_PORTS.into()).collect();
            let offset = std::process::id() as usize % first_ports.len();
            first_ports.rotate_left(offset);

            for first_port in first_ports {
                if let Ok(reservation) = UdpSocket::bind((Ipv4Addr::LOCALHOST, first_port)) {
                    self.reservations.push(reservation);
                    self.unused = first_port..first_port + BLOCK_PORTS;
                    return;
                }
            }
        }

        panic!("all test ports in {PORT_RANGES:?} are reserved");
    }
}

fn can_bind(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
}

/// Returns `N` consecutive ports, each with the guarantees of [`free_port`].
pub fn free_ports<const N: usize>() -> [u16; N] {
    static ALLOCATOR: Mutex<PortAllocator> = Mutex::new(PortAllocator::new());
    ALLOCATOR.lock().allocate()
}

/// Returns an unused TCP port of 127.0.0.1 that no other test gets while this process runs. The
/// port 1,000 above it, which Nacos uses for gRPC, also belongs to the caller.
pub fn free_port() -> u16 {
    let [port] = free_ports();
    port
}

/// Returns `127.0.0.1:PORT` with a port from [`free_port`].
pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// Returns a loopback IP address that no other test gets while this process runs, so that a node
/// can bind all its default ports there.
pub fn free_host() -> String {
    loop {
        // The address is unique because the port is.
        let [high, low] = free_port().to_be_bytes();
        let host = Ipv4Addr::new(127, high, low, 1);

        // A killed test may have left a node behind.
        match TcpListener::bind((host, NODE_PORT)) {
            Ok(_) => return host.to_string(),
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {}
            Err(error) => panic!("cannot bind the loopback address {host}: {error}"),
        }
    }
}

/// Excludes other tests that need a fixed port of 127.0.0.1, until the returned file is dropped.
#[must_use]
pub fn lock_fixed_port(port: u16) -> File {
    let path = std::env::temp_dir().join(format!("diwan-test-port-{port}.lock"));
    // An existing file may belong to another user. Read access is enough to lock it.
    let file = File::create_new(&path)
        .or_else(|_| File::open(&path))
        .unwrap();

    file.lock().unwrap();
    file
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Two allocators share only the kernel, as two processes do.
    #[test]
    fn independent_allocators_return_distinct_consecutive_ports() {
        let mut allocators = [PortAllocator::new(), PortAllocator::new()];
        let mut seen = BTreeSet::new();

        for round in 0..30 {
            let ports = allocators[round % 2].allocate::<3>();
            assert_eq!(ports[2], ports[0] + 2);
            assert!(ports.into_iter().all(|port| seen.insert(port)));
        }
    }

    #[test]
    fn a_port_that_is_in_use_is_skipped() {
        let mut allocator = PortAllocator::new();
        allocator.reserve_block();
        let next_port = allocator.unused.start;
        let _listener = TcpListener::bind((Ipv4Addr::LOCALHOST, next_port));

        assert_ne!(allocator.allocate(), [next_port]);
    }

    #[test]
    fn grpc_ports_are_never_allocated() {
        for port in PORT_RANGES.into_iter().flatten() {
            assert!(
                !PORT_RANGES
                    .iter()
                    .any(|range| range.contains(&(port + NACOS_GRPC_OFFSET)))
            );
        }
    }
}
