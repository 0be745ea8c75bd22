use std::fmt;
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use socket2::SockRef;

use crate::listen;

/// A TCP address or Unix socket path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Address {
    /// A TCP address.
    Tcp(SocketAddr),
    /// The path of a Unix domain socket.
    Unix(PathBuf),
}

impl From<SocketAddr> for Address {
    fn from(addr: SocketAddr) -> Self {
        Self::Tcp(addr)
    }
}

impl Address {
    /// Returns the TCP address, or `None` for a Unix socket.
    pub fn port(&self) -> Option<SocketAddr> {
        match self {
            Self::Tcp(addr) => Some(*addr),
            Self::Unix(_) => None,
        }
    }

    /// Parses the format that [`Display`](fmt::Display) writes.
    pub fn parse(text: &str) -> Option<Self> {
        match text.strip_prefix("unix:") {
            Some(path) => Some(Self::Unix(path.into())),
            None => text.parse().ok().map(Self::Tcp),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(addr) => addr.fmt(f),
            Self::Unix(path) => write!(f, "unix:{}", path.display()),
        }
    }
}

/// A listening socket.
#[derive(Debug)]
pub enum Listening {
    /// A TCP listener.
    Tcp(TcpListener),
    /// A Unix domain socket listener.
    Unix(UnixListener),
}

impl Listening {
    /// Binds `address` and listens on it.
    ///
    /// # Errors
    ///
    /// Fails if the address cannot be bound.
    pub fn open(address: &Address) -> io::Result<Self> {
        match address {
            Address::Tcp(addr) => listen(*addr, false).map(Self::Tcp),
            Address::Unix(path) => {
                remove_stale_socket(path)?;
                let listener = UnixListener::bind(path)?;
                listener.set_nonblocking(true)?;
                Ok(Self::Unix(listener))
            }
        }
    }

    /// Wraps a listening socket inherited from another process.
    pub fn inherited(fd: OwnedFd, address: &Address) -> Self {
        match address {
            Address::Tcp(_) => Self::Tcp(fd.into()),
            Address::Unix(_) => Self::Unix(fd.into()),
        }
    }

    /// Duplicates the socket. Both handles share one accept queue.
    ///
    /// # Errors
    ///
    /// Fails if the process has no free file descriptor.
    pub fn try_clone(&self) -> io::Result<Self> {
        match self {
            Self::Tcp(listener) => listener.try_clone().map(Self::Tcp),
            Self::Unix(listener) => listener.try_clone().map(Self::Unix),
        }
    }
}

impl From<TcpListener> for Listening {
    fn from(listener: TcpListener) -> Self {
        Self::Tcp(listener)
    }
}

impl AsFd for Listening {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Tcp(listener) => listener.as_fd(),
            Self::Unix(listener) => listener.as_fd(),
        }
    }
}

/// Removes a stale socket file that an exited process left behind.
fn remove_stale_socket(path: &Path) -> io::Result<()> {
    match UnixStream::connect(path) {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            std::fs::remove_file(path)
        }
        _ => Ok(()),
    }
}

/// Wraps a Unix stream as a `TcpStream`. Both use the same system calls, so the rest of the crate
/// needs only one type.
pub(crate) fn into_tcp_stream(stream: UnixStream) -> TcpStream {
    TcpStream::from(OwnedFd::from(stream))
}

/// Returns the peer's address. A Unix socket peer is reported as 127.0.0.1 with port 0.
pub(crate) fn peer_address(stream: &TcpStream) -> io::Result<SocketAddr> {
    let peer = SockRef::from(stream).peer_addr()?;
    Ok(peer.as_socket().unwrap_or(UNIX_PEER_ADDR))
}

pub(crate) const UNIX_PEER_ADDR: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 0);

/// Sets `TCP_NODELAY` on TCP streams. Unix sockets do not need it.
pub(crate) fn set_nodelay(stream: &tokio::net::TcpStream) -> io::Result<()> {
    let is_tcp = SockRef::from(stream).local_addr()?.as_socket().is_some();
    if is_tcp {
        stream.set_nodelay(true)
    } else {
        Ok(())
    }
}
