use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use crate::address::{UNIX_PEER_ADDR, into_tcp_stream, peer_address};
use crate::connection::{Connection, ConnectionLimits, SharedServerState};
use crate::stats::Stats;
use crate::stream::Stream;
use crate::{Address, ClientTls, CloseReason, Socket};

/// Opens outgoing connections for any [`Session`](crate::Session). A connection stays on the worker
/// that opened it.
#[derive(Clone, Debug)]
pub struct Dialer {
    shared: Arc<SharedServerState>,
    limits: ConnectionLimits,
}

impl Dialer {
    /// Creates a dialer with the given limits and its own counters.
    pub fn new(limits: ConnectionLimits) -> Self {
        let shared = SharedServerState {
            in_flight_max: usize::MAX,
            ..SharedServerState::default()
        };
        Self {
            shared: Arc::new(shared),
            limits,
        }
    }

    /// Returns the counters of all connections that this dialer has opened.
    pub fn stats(&self) -> &Arc<Stats> {
        &self.shared.stats
    }

    /// Connects to `addr`, and performs a TLS handshake if `tls` is given.
    ///
    /// # Errors
    ///
    /// Fails if connecting or the handshake fails, or if they take longer than `connect_timeout`.
    pub async fn connect(
        &self,
        addr: impl Into<Address>,
        tls: Option<&ClientTls>,
        connect_timeout: Duration,
    ) -> Result<Socket, CloseReason> {
        let addr = addr.into();
        let outcome = match timeout(connect_timeout, open_stream(&addr, tls)).await {
            Ok(outcome) => outcome,
            Err(_) => Err(CloseReason::Io(std::io::Error::new(
                std::io::ErrorKind::TimedOut,
                format!("no connection within {connect_timeout:?}"),
            ))),
        };

        let stats = self.stats();
        match outcome {
            Ok(stream) => {
                Stats::add(&stats.connections_opened, 1);
                let peer = addr.port().unwrap_or(UNIX_PEER_ADDR);
                let connection = Connection::new(peer, self.limits, self.shared.clone());
                Ok(Socket::new(stream, connection, Vec::new()))
            }
            Err(reason) => {
                Stats::add(&stats.connect_failed, 1);
                Err(reason)
            }
        }
    }

    /// Adopts a connection from another process. `unread` holds bytes that were received but not
    /// processed.
    ///
    /// # Errors
    ///
    /// Fails if the socket is no longer usable.
    pub fn adopt(&self, stream: std::net::TcpStream, unread: Vec<u8>) -> std::io::Result<Socket> {
        let peer = peer_address(&stream)?;
        stream.set_nonblocking(true)?;
        let stream = Stream::Plain(TcpStream::from_std(stream)?);
        Stats::add(&self.stats().connections_opened, 1);
        let connection = Connection::new(peer, self.limits, self.shared.clone());
        Ok(Socket::new(stream, connection, unread))
    }
}

async fn open_stream(addr: &Address, tls: Option<&ClientTls>) -> Result<Stream, CloseReason> {
    let stream = match addr {
        Address::Tcp(addr) => {
            let stream = TcpStream::connect(addr).await?;
            stream.set_nodelay(true)?;
            stream
        }
        Address::Unix(path) => {
            let stream = UnixStream::connect(path).await?;
            TcpStream::from_std(into_tcp_stream(stream.into_std()?))?
        }
    };

    let Some(tls) = tls else {
        return Ok(Stream::Plain(stream));
    };
    let connecting = tls.connector().connect(tls.server_name.clone(), stream);
    match connecting.await {
        Ok(stream) => Ok(Stream::Tls(Box::new(stream.into()))),
        Err(error) => Err(CloseReason::Tls(error.to_string())),
    }
}
