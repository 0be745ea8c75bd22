//! Reserves the ports of the demo's nodes.
//!
//! A TCP port is unbound before its node starts and while it restarts. To keep other demos away, a
//! demo binds the UDP port with the first number of each block that it uses.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;

/// Number of ports in the block of one node.
pub(super) const ADDRESSES_PER_NODE: usize = 17;

/// These ports and their gRPC ports are above all default ports, which a node binds if they are
/// free. They are below the ephemeral ports, which start at 32,768 on Linux.
const PORTS: Range<u16> = 25_000..26_000;
/// Offset of Nacos' gRPC port from its HTTP port.
const NACOS_GRPC_PORT_OFFSET: u16 = 1000;

/// Consecutive ports that no other demo uses until this value is dropped.
pub(super) struct PortBlock {
    pub(super) addresses: [SocketAddr; ADDRESSES_PER_NODE],
    _reservation: UdpSocket,
}

/// Reserves a block of free ports for each node.
pub(super) fn reserve_blocks(nodes: usize) -> io::Result<Vec<PortBlock>> {
    let ports: Vec<u16> = PORTS.collect();
    let (candidates, _) = ports.as_chunks();

    // Start at a different block in each process, because the services of a killed demo may still
    // try to reach its nodes.
    let (before, after) = candidates.split_at(std::process::id() as usize % candidates.len());
    let blocks: Vec<PortBlock> = after
        .iter()
        .chain(before)
        .filter_map(reserve_block)
        .take(nodes)
        .collect();

    if blocks.len() < nodes {
        return Err(io::Error::other(format!(
            "there are not enough free ports between {} and {}",
            PORTS.start, PORTS.end
        )));
    }
    Ok(blocks)
}

fn reserve_block(ports: &[u16; ADDRESSES_PER_NODE]) -> Option<PortBlock> {
    let reservation = UdpSocket::bind(loopback_address(ports[0])).ok()?;
    let is_free = ports
        .iter()
        .flat_map(|&port| [port, port + NACOS_GRPC_PORT_OFFSET])
        .all(|port| TcpListener::bind(loopback_address(port)).is_ok());

    is_free.then(|| PortBlock {
        addresses: ports.map(loopback_address),
        _reservation: reservation,
    })
}

fn loopback_address(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn two_demos_get_different_ports_before_their_nodes_start() {
        let demos = [reserve_blocks(3).unwrap(), reserve_blocks(3).unwrap()];

        let ports: BTreeSet<u16> = demos
            .iter()
            .flatten()
            .flat_map(|block| block.addresses)
            .flat_map(|address| [address.port(), address.port() + NACOS_GRPC_PORT_OFFSET])
            .collect();
        assert_eq!(ports.len(), 2 * 6 * ADDRESSES_PER_NODE);
    }

    #[test]
    fn a_block_is_skipped_if_another_program_listens_on_one_of_its_ports() {
        let block = reserve_blocks(1).unwrap().remove(0);
        let _listener = TcpListener::bind(block.addresses[5]).unwrap();
        let ports = block.addresses.map(|address| address.port());
        drop(block);

        assert!(reserve_block(&ports).is_none());
    }

    #[test]
    fn no_default_port_of_a_node_is_chosen() {
        let default_ports: Vec<u16> = include_str!("../../../../docs/reference/settings.md")
            .split("`\"127.0.0.1:")
            .filter_map(|rest| rest.split_once('"')?.0.parse().ok())
            .collect();

        assert!(default_ports.contains(&16686));
        assert!(default_ports.iter().all(|&port| port < PORTS.start));
    }
}
