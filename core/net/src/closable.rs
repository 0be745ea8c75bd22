//! A listening socket that exists only while its port is open.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;

use crate::{PortPolicy, listen};

/// Pause after a failed attempt to open the port again.
const REOPEN_BACKOFF: Duration = Duration::from_secs(1);

/// Follows [`PortPolicy::set_closed`]. Accepting a connection and then closing it would not be
/// enough, because a load balancer's TCP check would still succeed.
#[derive(Debug)]
pub(crate) struct ClosableListener {
    /// The bound address, or `None` if the operating system has not reported it.
    address: Option<SocketAddr>,
    reuse_port: bool,
    policy: PortPolicy,
    socket: Mutex<Option<TcpListener>>,
}

impl ClosableListener {
    pub(crate) fn new(socket: TcpListener, reuse_port: bool, policy: PortPolicy) -> Self {
        Self {
            address: socket.local_addr().ok(),
            reuse_port,
            policy,
            socket: Mutex::new(Some(socket)),
        }
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.address
            .ok_or_else(|| io::Error::other("the listener has no address"))
    }

    /// Accepts the next connection. The socket is closed and opened only during this call, which is
    /// safe to cancel.
    pub(crate) async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let mut socket = self.socket.lock().await;
        let mut is_closed = self.policy.watch_closure();

        // The waits cannot fail, because `self.policy` has the sender.
        loop {
            if *is_closed.borrow_and_update() {
                *socket = None;
                let _ = is_closed.changed().await;
            } else if let Some(listener) = &*socket {
                tokio::select! {
                    accepted = listener.accept() => return accepted,
                    _ = is_closed.changed() => {}
                }
            } else {
                match self.reopen() {
                    Ok(listener) => *socket = Some(listener),
                    Err(error) => {
                        tracing::warn!(address = ?self.address, %error, "cannot open the port again; will retry");
                        tokio::time::sleep(REOPEN_BACKOFF).await;
                    }
                }
            }
        }
    }

    fn reopen(&self) -> io::Result<TcpListener> {
        TcpListener::from_std(listen(self.local_addr()?, self.reuse_port)?)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]
    use super::*;

    async fn wait_until_connecting(address: SocketAddr, is_accepted: bool) {
        while TcpStream::connect(address).await.is_ok() != is_accepted {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn closed_port_refuses_connections_until_it_is_opened_again() {
        // Other tests do not use this address, so none of them takes the closed port.
        let socket = TcpListener::bind("127.0.102.1:0").await.unwrap();
        let policy = PortPolicy::default();
        let listener = ClosableListener::new(socket, false, policy.clone());
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move { while listener.accept().await.is_ok() {} });

        for is_closed in [false, true, false, true] {
            policy.set_closed(is_closed);
            let reached = wait_until_connecting(address, !is_closed);
            let reached = tokio::time::timeout(Duration::from_secs(60), reached).await;
            assert!(reached.is_ok(), "is_closed: {is_closed}");
        }
    }
}
