//! Identifies the OS user behind a local TCP connection, using Linux's `sock_diag` netlink API.

use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr};

use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketType, netlink::SOCK_DIAG, recv, send, socket,
};

/// `SOCK_DIAG_BY_FAMILY`. Source: torvalds/linux:include/uapi/linux/sock_diag.h
const BY_FAMILY: u16 = 20;
/// `NLM_F_REQUEST`. Source: torvalds/linux:include/uapi/linux/netlink.h
const REQUEST: u16 = 1;
const TCP: u8 = 6;
/// Offset of the user ID in a response: after the 16-byte netlink header and 64 bytes of
/// `inet_diag_msg`.
const UID_AT: usize = 16 + 64;

/// Returns the name of the local user who owns the connection from `from` to `listener`.
pub(crate) fn user_at(from: SocketAddr, listener: SocketAddr) -> Option<String> {
    let uid = owner(from, listener).ok()??.to_string();
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let name = users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)? == uid).then(|| name.to_owned())
    });
    Some(name.unwrap_or_else(|| format!("uid {uid}")))
}

/// Returns the user ID that owns a socket.
///
/// Querying one socket is cheaper than reading `/proc/net/tcp`, which lists all sockets.
fn owner(from: SocketAddr, listener: SocketAddr) -> io::Result<Option<u32>> {
    let ip = from.ip().to_canonical();
    // By default, a local connection has the same source and destination IP address.
    let to = match listener.ip() {
        any if any.is_unspecified() => ip,
        one => one.to_canonical(),
    };
    let asked = request((ip, from.port()), (to, listener.port()));
    let system = socket(AddressFamily::NETLINK, SocketType::DGRAM, Some(SOCK_DIAG))?;
    send(&system, &asked, SendFlags::empty())?;
    let mut answer = [0; 512];
    let (_, length) = recv(&system, &mut answer[..], RecvFlags::DONTWAIT)?;
    let is_socket = answer[4..6] == BY_FAMILY.to_ne_bytes();
    let uid = answer[..length]
        .get(UID_AT..)
        .and_then(|rest| rest.first_chunk());
    Ok(uid
        .filter(|_| is_socket)
        .map(|uid| u32::from_ne_bytes(*uid)))
}

/// Builds an `inet_diag_req_v2` request. Source: torvalds/linux:include/uapi/linux/inet_diag.h
fn request(from: (IpAddr, u16), to: (IpAddr, u16)) -> Vec<u8> {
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
        &BY_FAMILY.to_ne_bytes(),
        &REQUEST.to_ne_bytes(),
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
    fn the_user_of_a_connection_is_known() {
        for own in ["127.0.0.1:0", "0.0.0.0:0", "[::1]:0", "[::]:0"] {
            let Ok(listener) = TcpListener::bind(own) else {
                assert!(own.starts_with('['), "{own}");
                continue;
            };
            let listener = listener.local_addr().unwrap();
            for ip in ["127.0.0.1", "::1"] {
                let Ok(client) = TcpStream::connect((ip, listener.port())) else {
                    continue;
                };
                let from = client.local_addr().unwrap();
                assert!(!user_at(from, listener).unwrap().is_empty(), "{own}");
                let nobody = SocketAddr::new(from.ip(), 1);
                assert_eq!(user_at(nobody, listener), None);
            }
        }
    }
}
