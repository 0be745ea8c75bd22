//! The transport rules of a port: the admitted client addresses, trusted proxies, and TLS.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::ServerTls;
use crate::admission::count_for_log;
use crate::proxies::{
    HeaderError, RequestRejection, TrustedProxies, find_forwarded_client, read_proxy_header,
};
use crate::stream::Stream;

/// Record type of a TLS handshake, which is the first byte that a TLS client sends (RFC 8446, 5.1).
pub(crate) const TLS_HANDSHAKE: u8 = 22;
/// Response to a plaintext HTTP request on a TLS-only port.
const TLS_REQUIRED_RESPONSE: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\n\
    Content-Length: 38\r\nConnection: close\r\n\r\nThis port requires TLS. Use https://.\n";
/// Limits on reading the rest of a rejected plaintext request.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);
const DISCARD_BYTES_MAX: u64 = 64 << 10;

/// Returns true for the client addresses that may connect.
pub type AddressFilter = Arc<dyn Fn(IpAddr) -> bool + Send + Sync>;

/// The kinds of connection that a port accepts.
#[derive(Clone, Debug, Default)]
pub enum Encryption {
    /// Plaintext only.
    #[default]
    Off,
    /// TLS and plaintext. The client's first byte selects one of them.
    Optional(ServerTls),
    /// TLS only.
    Required(ServerTls),
}

/// The unit for which a port identifies its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientScope {
    Connection,
    /// The server also checks each HTTP request.
    Request,
}

/// Connection counters of a [`PortPolicy`].
#[derive(Debug, Default)]
pub struct PortCounters {
    /// Accepted connections that use TLS.
    pub tls: AtomicU64,
    /// Accepted plaintext connections, on a port that also offers TLS.
    pub plaintext: AtomicU64,
    /// Connections from an address outside the allow list.
    pub rejected_address: AtomicU64,
    /// Plaintext connections to a TLS-only port.
    pub rejected_plaintext: AtomicU64,
    /// TLS handshakes that failed or timed out.
    pub rejected_handshake: AtomicU64,
    /// Connections from a load balancer without a valid PROXY protocol header.
    pub rejected_proxy_header: AtomicU64,
    /// Requests from an HTTP proxy with an invalid `X-Forwarded-For` header.
    pub rejected_forwarded_for: AtomicU64,
}

/// The transport rules of a port, with its counters. It is cheap to clone.
///
/// The default policy accepts plaintext connections from every address.
#[derive(Clone, Default)]
pub struct PortPolicy(Arc<PolicyState>);

#[derive(Default)]
struct PolicyState {
    name: &'static str,
    filter: Option<AddressFilter>,
    proxies: TrustedProxies,
    encryption: Encryption,
    counters: Arc<PortCounters>,
    bindings: Mutex<Vec<Weak<SocketAddr>>>,
    suspended: watch::Sender<bool>,
    closed: watch::Sender<bool>,
}

/// Keeps an address in [`PortPolicy::addresses`] until it is dropped.
#[derive(Debug)]
pub struct Binding(Arc<SocketAddr>);

impl Binding {
    /// Returns the bound address.
    pub fn address(&self) -> SocketAddr {
        *self.0
    }
}

impl fmt::Debug for PortPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PortPolicy").field(&self.0.name).finish()
    }
}

impl PortPolicy {
    /// Creates a policy. `name` appears in logs.
    ///
    /// Clients at 127.0.0.1, at ::1 and at the port's own address bypass `filter`, because a node
    /// connects to some of its own ports.
    pub fn new(name: &'static str, filter: Option<AddressFilter>, encryption: Encryption) -> Self {
        Self::behind_proxies(name, filter, encryption, TrustedProxies::default())
    }

    /// Creates a policy whose `filter` applies to the clients that `proxies` name.
    pub fn behind_proxies(
        name: &'static str,
        filter: Option<AddressFilter>,
        encryption: Encryption,
        proxies: TrustedProxies,
    ) -> Self {
        Self(Arc::new(PolicyState {
            name,
            filter,
            proxies,
            encryption,
            ..PolicyState::default()
        }))
    }

    /// Returns a policy with another encryption. It shares this policy's counters.
    #[must_use]
    pub fn with_encryption(&self, encryption: Encryption) -> Self {
        Self(Arc::new(PolicyState {
            name: self.0.name,
            filter: self.0.filter.clone(),
            proxies: self.0.proxies.clone(),
            encryption,
            counters: self.0.counters.clone(),
            ..PolicyState::default()
        }))
    }

    /// Returns the peers that may name another client.
    pub fn proxies(&self) -> &TrustedProxies {
        &self.0.proxies
    }

    /// Returns the kinds of connection that the port accepts.
    pub fn encryption(&self) -> &Encryption {
        &self.0.encryption
    }

    /// Suspends or resumes the port. A suspended [`Server`](crate::Server) closes its connections,
    /// and closes new ones immediately. The user of a [`Listener`](crate::Listener) must reject
    /// requests itself.
    pub fn set_suspended(&self, is_suspended: bool) {
        let update = |current: &mut bool| std::mem::replace(current, is_suspended) != is_suspended;
        self.0.suspended.send_if_modified(update);
    }

    /// Returns whether the port is suspended.
    pub fn is_suspended(&self) -> bool {
        *self.0.suspended.borrow()
    }

    pub(crate) fn watch_suspension(&self) -> watch::Receiver<bool> {
        self.0.suspended.subscribe()
    }

    /// Closes or reopens the listening TCP sockets. While they are closed, the host refuses new
    /// connections. Open connections are not affected.
    pub fn set_closed(&self, is_closed: bool) {
        let update = |current: &mut bool| std::mem::replace(current, is_closed) != is_closed;
        self.0.closed.send_if_modified(update);
    }

    pub(crate) fn watch_closure(&self) -> watch::Receiver<bool> {
        self.0.closed.subscribe()
    }

    /// Returns the connection counters.
    pub fn counters(&self) -> &PortCounters {
        &self.0.counters
    }

    /// Records that a listener with this policy is bound to `address`.
    #[must_use = "the address is removed when the binding is dropped"]
    pub fn register(&self, address: SocketAddr) -> Binding {
        let address = Arc::new(address);
        let mut bindings = self.0.bindings.lock();
        bindings.push(Arc::downgrade(&address));
        Binding(address)
    }

    /// Returns the addresses of the open listeners that have this policy.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        let bindings = self.0.bindings.lock();
        let open = bindings.iter().filter_map(Weak::upgrade);
        open.map(|address| *address).collect()
    }

    /// Checks a peer's address before anything is read from it. The clients of a proxy are checked
    /// later. `local` returns the address to which the peer has connected.
    pub(crate) fn admits(
        &self,
        remote: SocketAddr,
        local: impl FnOnce() -> Option<SocketAddr>,
        scope: ClientScope,
    ) -> bool {
        self.0.filter.is_none()
            || is_own_host(remote, local())
            || is_listed(&self.0.proxies.proxy_protocol, remote)
            || self.admits_client(remote, scope)
    }

    /// Checks an address against the allow list, without the exception for this host. A loopback
    /// address in a proxy's header is on the proxy's host.
    fn admits_client(&self, client: SocketAddr, scope: ClientScope) -> bool {
        let is_admitted = self.0.filter.is_none()
            || is_listed(&self.0.filter, client)
            || scope == ClientScope::Request && is_listed(&self.0.proxies.forwarded_for, client);

        if !is_admitted {
            let reason = RequestRejection::AddressNotAllowed;
            self.record_rejection(&self.0.counters.rejected_address, client, &reason);
        }
        is_admitted
    }

    /// Returns the address of the client behind `peer`, which is `peer` itself unless it must send
    /// a PROXY protocol header. Returns `None` if the peer has disconnected or was rejected.
    pub(crate) async fn identify_connection(
        &self,
        stream: &mut TcpStream,
        peer: SocketAddr,
        scope: ClientScope,
        header_timeout: Duration,
    ) -> Option<SocketAddr> {
        if !is_listed(&self.0.proxies.proxy_protocol, peer)
            || is_own_host(peer, stream.local_addr().ok())
        {
            return Some(peer);
        }

        // Connections without a header should not carry the state of reading one.
        let header = Box::pin(timeout(header_timeout, read_proxy_header(stream))).await;
        match header.unwrap_or(Err(HeaderError::TimedOut)) {
            Ok(client) => {
                let client = client.unwrap_or(peer);
                self.admits_client(client, scope).then_some(client)
            }
            Err(HeaderError::Closed) => None,
            Err(error) => {
                self.record_rejection(&self.0.counters.rejected_proxy_header, peer, &error);
                None
            }
        }
    }

    /// Returns the client of an HTTP request, which is `peer` itself unless that is a trusted HTTP
    /// proxy. `forwarded_for` has the lines of `X-Forwarded-For`.
    pub(crate) fn identify_request<'a>(
        &self,
        peer: SocketAddr,
        is_own_host: bool,
        forwarded_for: impl DoubleEndedIterator<Item = &'a [u8]>,
    ) -> Result<SocketAddr, RequestRejection> {
        let is_trusted = self.0.proxies.forwarded_for.as_ref();
        let Some(is_trusted) = is_trusted.filter(|is_trusted| is_trusted(peer.ip())) else {
            return Ok(peer);
        };

        let client =
            find_forwarded_client(peer, forwarded_for, is_trusted).inspect_err(|error| {
                self.record_rejection(&self.0.counters.rejected_forwarded_for, peer, error);
            })?;
        if is_own_host && client == peer || self.admits_client(client, ClientScope::Connection) {
            Ok(client)
        } else {
            Err(RequestRejection::AddressNotAllowed)
        }
    }

    /// Performs the TLS handshake if the client starts one. Returns `None` if the client has
    /// disconnected or was rejected.
    pub(crate) async fn negotiate(
        &self,
        mut stream: TcpStream,
        remote: SocketAddr,
        handshake_timeout: Duration,
    ) -> Option<Stream> {
        let (tls, is_required) = match &self.0.encryption {
            Encryption::Off => return Some(Stream::Plain(stream)),
            Encryption::Optional(tls) => (tls, false),
            Encryption::Required(tls) => (tls, true),
        };

        let counters = &self.0.counters;
        let mut first_byte = [0];
        let failure = match timeout(handshake_timeout, stream.peek(&mut first_byte)).await {
            // TCP health checks disconnect without sending anything.
            Ok(Ok(0) | Err(_)) => return None,
            Ok(Ok(_)) if first_byte == [TLS_HANDSHAKE] => {
                // The state of a handshake is large, and plaintext connections should not carry it.
                match timeout(handshake_timeout, Box::pin(tls.accept(stream))).await {
                    Ok(Ok(stream)) => {
                        counters.tls.fetch_add(1, Relaxed);
                        return Some(Stream::Tls(Box::new(stream.into())));
                    }
                    Ok(Err(error)) => format!("TLS handshake failed: {error}"),
                    Err(_) => "TLS handshake timed out".to_owned(),
                }
            }
            // A TLS client never waits before its handshake, so an idle client uses plaintext.
            _ if !is_required => {
                counters.plaintext.fetch_add(1, Relaxed);
                return Some(Stream::Plain(stream));
            }
            Ok(Ok(_)) => {
                let reason = "the port requires TLS and the client sent plaintext";
                self.record_rejection(&counters.rejected_plaintext, remote, &reason);
                // Only an HTTP method starts with a capital letter.
                if first_byte[0].is_ascii_uppercase() {
                    let _ = timeout(DISCARD_TIMEOUT, explain_rejection(&mut stream)).await;
                }
                return None;
            }
            Err(_) => "the client did not start a TLS handshake".to_owned(),
        };

        self.record_rejection(&counters.rejected_handshake, remote, &failure);
        None
    }

    fn record_rejection(&self, counter: &AtomicU64, remote: SocketAddr, reason: &dyn fmt::Display) {
        let port = self.0.name;
        if let Some(rejected) = count_for_log(counter) {
            tracing::warn!(port, %remote, rejected, "connection rejected: {reason}");
        } else {
            tracing::debug!(port, %remote, "connection rejected: {reason}");
        }
    }
}

fn is_listed(filter: &Option<AddressFilter>, address: SocketAddr) -> bool {
    filter
        .as_ref()
        .is_some_and(|filter| filter(address.ip().to_canonical()))
}

/// Returns whether a connection from `remote` to `local` may be one of this process's own.
pub(crate) fn is_own_host(remote: SocketAddr, local: Option<SocketAddr>) -> bool {
    let ip = remote.ip().to_canonical();
    ip == Ipv4Addr::LOCALHOST
        || ip == Ipv6Addr::LOCALHOST
        || local.is_some_and(|local| local.ip().to_canonical() == ip)
}

async fn explain_rejection(stream: &mut TcpStream) -> std::io::Result<u64> {
    stream.write_all(TLS_REQUIRED_RESPONSE).await?;
    stream.shutdown().await?;
    // Closing a socket that has unread data resets the connection, and the client loses the response.
    tokio::io::copy(&mut stream.take(DISCARD_BYTES_MAX), &mut tokio::io::sink()).await
}
