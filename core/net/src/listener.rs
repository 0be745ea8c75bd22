//! A listener that applies a [`PortPolicy`], for protocols that another library implements.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};

use crate::admission::{ConnectionPool, ConnectionSlot};
use crate::closable::ClosableListener;
use crate::policy::{ClientScope, is_own_host};
use crate::stream::Stream;
use crate::{Binding, PortPolicy, RequestRejection, listen};

/// Time allowed for each of a PROXY protocol header, a client's first byte, and its TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A TCP listener with an allow list and TLS.
#[derive(Debug)]
pub struct Listener {
    tcp: ClosableListener,
    policy: PortPolicy,
    _binding: Option<Binding>,
}

/// Wraps a listener with the default policy: plaintext from every address.
impl From<TcpListener> for Listener {
    fn from(tcp: TcpListener) -> Self {
        let policy = PortPolicy::default();
        Self {
            tcp: ClosableListener::new(tcp, false, policy.clone()),
            policy,
            _binding: None,
        }
    }
}

impl Listener {
    /// Listens on `address`. Must be called inside a Tokio runtime.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub fn bind(address: SocketAddr, policy: PortPolicy) -> io::Result<Self> {
        let tcp = TcpListener::from_std(listen(address, false)?)?;
        let _binding = Some(policy.register(tcp.local_addr()?));
        Ok(Self {
            tcp: ClosableListener::new(tcp, false, policy.clone()),
            policy,
            _binding,
        })
    }

    /// Returns the bound address.
    ///
    /// # Errors
    /// The operating system does not report it.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.tcp.local_addr()
    }

    /// Accepts the next connection that the allow list admits and that fits into `pool`.
    pub async fn accept(&self, pool: &'static ConnectionPool) -> Incoming {
        self.accept_in_scope(pool, ClientScope::Connection).await
    }

    /// Like [`accept`](Self::accept), but also admits trusted HTTP proxies. The caller must pass
    /// each request to [`HttpPeer::identify_request`].
    pub async fn accept_http(&self, pool: &'static ConnectionPool) -> Incoming {
        self.accept_in_scope(pool, ClientScope::Request).await
    }

    async fn accept_in_scope(&self, pool: &'static ConnectionPool, scope: ClientScope) -> Incoming {
        loop {
            let (stream, remote) = pool.accept_unchecked(&self.tcp).await;
            if self
                .policy
                .admits(remote, || stream.local_addr().ok(), scope)
                && let Some(slot) = pool.admit(remote)
                && stream.set_nodelay(true).is_ok()
            {
                return Incoming {
                    stream,
                    remote,
                    scope,
                    slot,
                    policy: self.policy.clone(),
                };
            }
        }
    }
}

/// An accepted connection before its TLS handshake.
#[derive(Debug)]
pub struct Incoming {
    stream: TcpStream,
    remote: SocketAddr,
    scope: ClientScope,
    slot: ConnectionSlot,
    policy: PortPolicy,
}

impl Incoming {
    /// Reads the PROXY protocol header and performs the TLS handshake, if the connection has them.
    /// Returns the stream with the client's address, or `None` if the client has disconnected or
    /// was rejected. This waits for the client, so it belongs in the connection's own task.
    pub async fn negotiate(mut self) -> Option<(ClientStream, SocketAddr)> {
        let policy = self.policy;
        let client = policy.identify_connection(
            &mut self.stream,
            self.remote,
            self.scope,
            HANDSHAKE_TIMEOUT,
        );
        let client = client.await?;

        let stream = policy.negotiate(self.stream, client, HANDSHAKE_TIMEOUT);
        let stream = ClientStream {
            stream: stream.await?,
            _slot: self.slot,
        };
        Some((stream, client))
    }

    /// Like [`negotiate`](Self::negotiate), for a connection from [`Listener::accept_http`].
    pub async fn negotiate_http(self) -> Option<(ClientStream, HttpPeer)> {
        let policy = self.policy.clone();
        let is_own_host = is_own_host(self.remote, self.stream.local_addr().ok());

        let (stream, address) = self.negotiate().await?;
        let peer = HttpPeer {
            address,
            is_own_host,
            policy,
        };
        Some((stream, peer))
    }
}

/// The other end of an HTTP connection, which is a client or an HTTP proxy.
#[derive(Debug)]
pub struct HttpPeer {
    address: SocketAddr,
    is_own_host: bool,
    policy: PortPolicy,
}

/// Describes a client that no policy applies to.
impl From<SocketAddr> for HttpPeer {
    fn from(address: SocketAddr) -> Self {
        Self {
            address,
            is_own_host: false,
            policy: PortPolicy::default(),
        }
    }
}

impl HttpPeer {
    /// Returns the peer's address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the client of a request whose `X-Forwarded-For` header has the lines
    /// `forwarded_for`. The header counts only if the peer is a trusted HTTP proxy.
    ///
    /// # Errors
    /// The header is invalid, or the port's allow list does not admit the client.
    pub fn identify_request<'a>(
        &self,
        forwarded_for: impl DoubleEndedIterator<Item = &'a [u8]>,
    ) -> Result<SocketAddr, RequestRejection> {
        self.policy
            .identify_request(self.address, self.is_own_host, forwarded_for)
    }
}

/// Request extension that marks an HTTP request as received over TLS.
#[derive(Clone, Copy, Debug)]
pub struct OverTls;

/// A plaintext or TLS connection that holds a slot of a [`ConnectionPool`] until it is dropped.
#[derive(Debug)]
pub struct ClientStream {
    stream: Stream,
    _slot: ConnectionSlot,
}

impl ClientStream {
    /// Returns true if the connection uses TLS.
    pub fn is_tls(&self) -> bool {
        matches!(self.stream, Stream::Tls(_))
    }

    fn pinned_stream(self: Pin<&mut Self>) -> Pin<&mut Stream> {
        Pin::new(&mut self.get_mut().stream)
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.pinned_stream().poll_read(cx, buffer)
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.pinned_stream().poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.pinned_stream().poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.pinned_stream().poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.pinned_stream().poll_shutdown(cx)
    }
}
