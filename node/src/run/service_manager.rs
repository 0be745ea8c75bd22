//! Status notifications to systemd, for a service with `Type=notify`.

#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Sends lines such as `READY=1` to `$NOTIFY_SOCKET`, without blocking. Does nothing if the
/// variable is not set.
///
/// Source: systemd/systemd:man/sd_notify.xml
pub fn notify_status(lines: &str) {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else {
        return;
    };

    let address = match path.as_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name),
        _ => SocketAddr::from_pathname(&path),
    };

    let result = address.and_then(|address| {
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        socket.send_to_addr(lines.as_bytes(), &address)
    });
    if let Err(error) = result {
        tracing::warn!(%error, "failed to notify the service manager at $NOTIFY_SOCKET: {lines}");
    }
}
