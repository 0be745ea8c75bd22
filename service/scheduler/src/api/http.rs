//! Calls over HTTP, to executors and to those who are told of alarms.

use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use diwan_net::ClientTls;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST};
use hyper::http::request::Builder;
use hyper::{StatusCode, Uri};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::shares::Shares;

const CONNECT_WITHIN: Duration = Duration::from_secs(2);
/// The same with TLS, for which several messages go back and forth.
const SECURE_WITHIN: Duration = Duration::from_secs(5);
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// How long a connection waits for another call: executors keep them for several seconds.
const IDLE: Duration = Duration::from_secs(1);

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CallError {
    /// The peer has heard nothing.
    #[error("{0}")]
    NotSent(String),
    /// It may have heard it.
    #[error("{0}")]
    NoAnswer(String),
}

/// Where somebody is.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Endpoint {
    is_secure: bool,
    /// With its port.
    host: String,
    /// Without a slash at the end.
    pub(super) path: String,
}

impl Endpoint {
    /// `http://HOST:PORT/PATH`, of which some executors leave out the scheme, or `https://`.
    pub(super) fn new(address: &str) -> Result<Self, String> {
        let (scheme, rest) = address.split_once("://").unwrap_or(("http", address));
        let is_secure = scheme.eq_ignore_ascii_case("https");
        if !is_secure && !scheme.eq_ignore_ascii_case("http") {
            return Err(format!("{address:?}: begins with http:// or https://"));
        }
        let uri: Uri = format!("http://{rest}")
            .parse()
            .map_err(|error| format!("{address:?}: {error}"))?;
        let authority = uri
            .authority()
            .filter(|authority| !authority.host().is_empty());
        let authority = authority.ok_or_else(|| format!("{address:?} names no host"))?;
        let port = authority.port_u16();
        let port = port.unwrap_or(if is_secure { 443 } else { 80 });
        let path = uri.path_and_query().map_or("", |path| path.as_str());
        Ok(Self {
            is_secure,
            host: format!("{}:{port}", authority.host()),
            path: path.trim_end_matches('/').to_owned(),
        })
    }

    /// What a certificate must be for.
    fn name(&self) -> &str {
        let name = self.host.rsplit_once(':').map_or("", |(name, _)| name);
        name.trim_matches(['[', ']'])
    }
}

type Connection = SendRequest<Full<Bytes>>;
type Idle = (Connection, Instant);

/// Connections that wait for another call, the one that was used last at the end.
#[derive(Default)]
struct Peer(Mutex<Vec<Idle>>);

impl Peer {
    fn idle(&self) -> MutexGuard<'_, Vec<Idle>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The connection that was used last, unless that is too long ago.
    fn connection(&self) -> Option<Connection> {
        let mut idle = self.idle();
        let is_good = |(one, since): &Idle| since.elapsed() < IDLE && !one.is_closed();
        while let Some(last) = idle.pop() {
            if is_good(&last) {
                return Some(last.0);
            }
        }
        None
    }
}

/// Makes calls. Cheap to clone.
#[derive(Clone)]
pub(super) struct Client {
    shares: Shares,
    peers: Arc<Mutex<HashMap<Endpoint, Arc<Peer>>>>,
    /// Whom to trust: the system's authorities, once somebody has to be, unless it was said before.
    trust: Arc<OnceLock<Result<ClientTls, String>>>,
    /// Peers that were not trusted, or did not speak TLS.
    pub(super) distrusted: Arc<AtomicU64>,
}

/// Trusts whom the system trusts.
fn system_trust() -> Result<ClientTls, String> {
    ClientTls::from_system_roots("localhost").map_err(|error| format!("{error}; set job.ca_file"))
}

async fn begin(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> io::Result<Connection> {
    let shaken = handshake(TokioIo::new(stream)).await;
    let (connection, task) = shaken.map_err(io::Error::other)?;
    tokio::spawn(task);
    Ok(connection)
}

impl Client {
    pub(super) fn new(trust: Option<ClientTls>) -> Self {
        Self {
            shares: Shares::default(),
            peers: Arc::default(),
            trust: Arc::new(trust.map_or_else(OnceLock::new, |trust| Ok(trust).into())),
            distrusted: Arc::default(),
        }
    }

    fn peer(&self, place: &Endpoint) -> Arc<Peer> {
        let mut peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(peer) = peers.get(place) {
            return peer.clone();
        }
        // Others may have gone for good.
        let is_fresh = |peer: &Peer| {
            let idle = peer.idle();
            idle.last().is_some_and(|(_, since)| since.elapsed() < IDLE)
        };
        peers.retain(|_, peer| Arc::strong_count(peer) > 1 || is_fresh(peer));
        let peer = Arc::<Peer>::default();
        peers.insert(place.clone(), peer.clone());
        peer
    }

    async fn connect(&self, place: &Endpoint) -> io::Result<Connection> {
        let stream = TcpStream::connect(&place.host).await?;
        let _ = stream.set_nodelay(true);
        if !place.is_secure {
            return begin(stream).await;
        }
        let trust = self.trust.get_or_init(system_trust).as_ref();
        let trust = trust.map_err(|why| io::Error::other(why.clone()))?;
        let trust = trust.to_server(place.name()).map_err(io::Error::other)?;
        let stream = trust.connect(stream).await.inspect_err(|_| {
            self.distrusted.fetch_add(1, Relaxed);
        })?;
        begin(stream).await
    }

    /// Sends a request and reads so many bytes of its answer at most.
    pub(super) async fn exchange(
        &self,
        place: &Endpoint,
        request: Builder,
        body: &impl Serialize,
        bytes_max: usize,
    ) -> Result<(StatusCode, Bytes), CallError> {
        let host = &*place.host;
        let not_sent = |why: &dyn std::fmt::Display| CallError::NotSent(format!("{host}: {why}"));
        let no_answer = |why: &dyn std::fmt::Display| CallError::NoAnswer(format!("{host}: {why}"));
        let _call = self.shares.begin(host).await;
        let peer = self.peer(place);
        let body = serde_json::to_vec(body).map_err(|error| not_sent(&error))?;
        let request = request
            .header(HOST, host)
            .header(CONTENT_TYPE, "application/json;charset=UTF-8")
            .body(Full::new(Bytes::from(body)))
            .map_err(|error| not_sent(&error))?;
        let mut idle = peer.connection();
        if let Some(connection) = &mut idle
            && connection.ready().await.is_err()
        {
            idle = None;
        }
        let within = match place.is_secure {
            true => SECURE_WITHIN,
            false => CONNECT_WITHIN,
        };
        let connected = match idle {
            Some(connection) => Ok(connection),
            None => timeout(within, self.connect(place))
                .await
                .map_err(|_| not_sent(&format_args!("no connection within {within:?}")))?,
        };
        let mut sender = connected.map_err(|error| not_sent(&error))?;
        let exchange = async {
            let response = sender.try_send_request(request).await;
            let response = response.map_err(|mut error| match error.take_message() {
                // It comes back if nothing of it was written: the peer is about to stop.
                Some(_) => not_sent(error.error()),
                None => no_answer(error.error()),
            })?;
            let status = response.status();
            // One that says nothing may close the connection while the next request is on its way: that one might run or not.
            let is_kept = response
                .headers()
                .get(CONNECTION)
                .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"keep-alive"));
            let body = Limited::new(response.into_body(), bytes_max);
            let body = body.collect().await.map_err(|error| no_answer(&error))?;
            if is_kept {
                peer.idle().push((sender, Instant::now()));
            }
            Ok((status, body.to_bytes()))
        };
        let answer = timeout(ANSWER_WITHIN, exchange).await;
        answer.map_err(|_| no_answer(&"no answer within 5 s"))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_say_where_they_are_in_several_ways() {
        for (address, is_secure, host, path) in [
            ("http://10.0.0.1:9999/", false, "10.0.0.1:9999", ""),
            ("http://10.0.0.1:9999", false, "10.0.0.1:9999", ""),
            ("http://h:9999/job", false, "h:9999", "/job"),
            ("10.0.0.1:9999", false, "10.0.0.1:9999", ""),
            ("http://[::1]:9999/", false, "[::1]:9999", ""),
            ("https://h/hook?to=me", true, "h:443", "/hook?to=me"),
        ] {
            let (host, path) = (host.into(), path.into());
            let place = Endpoint {
                is_secure,
                host,
                path,
            };
            assert_eq!(Endpoint::new(address), Ok(place));
        }
        assert_eq!(Endpoint::new("https://[::1]:1/").unwrap().name(), "::1");
        for wrong in ["https://", "http://", "", "http://a b", "ftp://h"] {
            assert!(Endpoint::new(wrong).is_err(), "{wrong}");
        }
    }
}
