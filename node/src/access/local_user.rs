//! Identifies the OS user behind a local TCP connection, using Linux's `sock_diag` netlink API.

use std::io;
use std::net::{IpAddr, SocketAddr};

use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketType, netlink::SOCK_DIAG, recv, send, socket,
};

/// `SOCK_DIAG_BY_FAMILY`. Source: torvalds/linux:include/uapi/linux/sock_diag.h
const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// `NLM_F_REQUEST`. Source: torvalds/linux:include/uapi/linux/netlink.h
const NLM_F_REQUEST: u16 = 1;
const TCP: u8 = 6;
/// Offset of the user ID in a response: after the 16-byte netlink header and 64 bytes of
/// `inet_diag_msg`.
const UID_OFFSET: usize = 16 + 64;

/// Returns the name of the local user who owns the connection from `from` to `listener`.
pub(crate) fn connection_owner_name(from: SocketAddr, listener: SocketAddr) -> Option<String> {
    socket_owner_uid(from, listener)
        .ok()?
        .map(diwan_core_platform::user_name)
}

/// Returns the user ID that owns a socket.
///
/// Querying one socket is cheaper than reading `/proc/net/tcp`, which lists all sockets.
fn socket_owner_uid(from: SocketAddr, listener: SocketAddr) -> io::Result<Option<u32>> {
    let ip = from.ip().to_canonical();
    // By default, a local connection has the same source and destination IP address.
    let to = match listener.ip() {
        any if any.is_unspecified() => ip,
        address => address.to_canonical(),
    };

    let request = encode_diag_request((ip, from.port()), (to, listener.port()));
    let netlink = socket(AddressFamily::NETLINK, SocketType::DGRAM, Some(SOCK_DIAG))?;
    send(&netlink, &request, SendFlags::empty())?;
    let mut response = [0; 512];
    let (_, length) = recv(&netlink, &mut response[..], RecvFlags::DONTWAIT)?;

    let is_socket = response[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes();
    let uid = response[..length]
        .get(UID_OFFSET..)
        .and_then(|rest| rest.first_chunk());
    Ok(uid
        .filter(|_| is_socket)
        .map(|uid| u32::from_ne_bytes(*uid)))
}

/// Builds an `inet_diag_req_v2` request. Source: torvalds/linux:include/uapi/linux/inet_diag.h
fn encode_diag_request(from: (IpAddr, u16), to: (IpAddr, u16)) -> Vec<u8> {
    let address = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => [&ip.octets()[..], &[0; 12]].concat(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let family = match from.0 {
        IpAddr::V4(_) => AddressFamily::INET,
        IpAddr::V6(_) => AddressFamily::INET6,
    };
    let family = u8::try_from(family.as_raw()).unwrap_or_default();
    let any = u32::MAX.to_ne_bytes();

    let content = [
        &[family, TCP, 0, 0][..],
        &any, // states
        &from.1.to_be_bytes(),
        &to.1.to_be_bytes(),
        &address(from.0),
        &address(to.0),
        &[0; 4], // interface
        &any,    // cookie
        &any,
    ]
    .concat();

    let length = u32::try_from(16 + content.len()).unwrap_or_default();
    [
        &length.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &[0; 8], // sequence, port
        &content,
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn owner_of_a_local_connection_is_identified() {
        for bind_address in ["127.0.0.1:0", "0.0.0.0:0", "[::1]:0", "[::]:0"] {
            let Ok(listener) = TcpListener::bind(bind_address) else {
                assert!(bind_address.starts_with('['), "{bind_address}");
                continue;
            };
            let listener = listener.local_addr().unwrap();
            for ip in ["127.0.0.1", "::1"] {
                let Ok(client) = TcpStream::connect((ip, listener.port())) else {
                    continue;
                };
                let from = client.local_addr().unwrap();
                assert!(
                    !connection_owner_name(from, listener).unwrap().is_empty(),
                    "{bind_address}"
                );
                let unused_address = SocketAddr::new(from.ip(), 1);
                assert_eq!(connection_owner_name(unused_address, listener), None);
            }
        }
    }
}
