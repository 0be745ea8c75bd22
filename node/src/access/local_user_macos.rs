//! The version of `local_user` for macOS, where the owner of a TCP connection is not looked up.

use std::net::SocketAddr;

/// Returns `None`, so that the audit log records a local request without a login like a remote one.
/// The name never grants access.
pub(crate) fn connection_owner_name(_from: SocketAddr, _listener: SocketAddr) -> Option<String> {
    None
}
