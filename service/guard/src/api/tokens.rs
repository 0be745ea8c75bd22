//! Client connections of the token server.

use std::sync::Arc;
use std::time::Duration;

use diwan_core_net::admission::CLIENT_CONNECTIONS;
use diwan_core_net::{ClientStream, Listener};
use diwan_wire_sentinel::{
    Body, FRAME_BYTES_MAX, Status, read_request, write_pong, write_token_response,
};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::Quota;
use crate::share::{TokenDemand, TokenKind};

const CONNECTIONS_MAX: usize = 20_000;
/// Maximum number of bytes per socket read.
const READ_BYTES_MAX: usize = 32 << 10;
/// Idle timeout of a client connection. Sentinel has the same default.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// Interval at which an idle client is sent a frame. NAT devices and load balancers commonly drop a
/// connection after a minute without one.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
/// Timeout for writing responses to a client.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn accept_token_clients(quota: Quota, listener: Listener) {
    let connection_slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let Ok(slot) = connection_slots.clone().acquire_owned().await else {
            return;
        };

        let incoming = listener.accept(&CLIENT_CONNECTIONS).await;
        let quota = quota.clone();
        tokio::spawn(async move {
            let Some((stream, _)) = incoming.negotiate().await else {
                return;
            };

            let mut client = TokenClient {
                quota,
                namespace: None,
            };
            if let Err(error) = client.run(stream).await {
                tracing::debug!(%error, "token client connection failed");
            }
            drop(slot);
        });
    }
}

/// Appends a client's next bytes to `buffer`, and returns their number.
///
/// Sentinel's client pings only when it connects, and does not reconnect when its requests time
/// out. It would therefore use its local rules for a long time after a link has silently dropped
/// the connection. The response to its ping is repeated to prevent that, and the client only logs
/// it (`TokenClientHandler` in `alibaba/Sentinel:sentinel-cluster/sentinel-cluster-client-default`).
/// `client_count` returns the content of that response, or `None` if the client has not pinged.
async fn read_with_keepalive(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    buffer: &mut Vec<u8>,
    client_count: impl Fn() -> Option<i32>,
) -> std::io::Result<usize> {
    buffer.reserve(READ_BYTES_MAX);
    let mut idle_time = Duration::ZERO;
    loop {
        let mut limited_stream = (&mut *stream).take(READ_BYTES_MAX as u64);
        if let Ok(result) = timeout(KEEPALIVE_INTERVAL, limited_stream.read_buf(buffer)).await {
            return result;
        }

        idle_time += KEEPALIVE_INTERVAL;
        if idle_time >= IDLE_TIMEOUT {
            return Err(std::io::ErrorKind::TimedOut.into());
        }

        if let Some(clients) = client_count() {
            // No client gives a token request the ID 0.
            let mut pong = Vec::new();
            write_pong(&mut pong, 0, clients);
            timeout(WRITE_TIMEOUT, stream.write_all(&pong)).await??;
        }
    }
}

/// A response that is waiting to be written. Responses are written in request order.
enum PendingResponse {
    Pong(i32, i32),
    /// A response that carries the next token decision.
    Grant(i32, u8),
    BadRequest(i32, u8),
}

struct TokenClient {
    quota: Quota,
    /// Namespace that the client announced in its ping.
    namespace: Option<String>,
}

impl TokenClient {
    async fn run(&mut self, mut stream: ClientStream) -> std::io::Result<()> {
        let mut buffer = Vec::new();
        let mut out = Vec::new();
        loop {
            let client_count = || Some(self.client_count(self.namespace.as_deref()?));
            if read_with_keepalive(&mut stream, &mut buffer, client_count).await? == 0 {
                return Ok(());
            }

            let consumed = self.handle_requests(&buffer, &mut out).await?;
            buffer.drain(..consumed);

            // A buffer that has grown for a large frame is released.
            if buffer.is_empty() && buffer.capacity() > 2 * READ_BYTES_MAX {
                buffer = Vec::new();
            }

            timeout(WRITE_TIMEOUT, stream.write_all(&out)).await??;
            out.clear();
        }
    }

    /// Handles all complete requests in `bytes` and appends the responses to `out`. Returns the
    /// number of bytes consumed.
    async fn handle_requests(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> std::io::Result<usize> {
        let mut consumed = 0;
        let mut demands = Vec::new();
        let mut responses = Vec::new();
        loop {
            let (request, length) = match read_request(&bytes[consumed..]) {
                Ok(Some(request)) => request,
                Ok(None) => break,
                Err(error) => {
                    self.quota.inner.totals.lock().malformed += 1;
                    return Err(std::io::Error::other(error));
                }
            };

            consumed += length;
            let id = request.id;
            let kind = request.kind;
            let mut add_demand = |flow_id, count, tokens| {
                demands.push(TokenDemand {
                    flow_id,
                    count,
                    tokens,
                    wish: 0,
                });
                PendingResponse::Grant(id, kind)
            };

            responses.push(match request.body {
                Body::Ping { namespace } => {
                    PendingResponse::Pong(id, self.join_namespace(namespace))
                }
                Body::Flow {
                    flow_id,
                    count,
                    has_priority,
                } => add_demand(flow_id, count, TokenKind::Flow { has_priority }),
                Body::Param {
                    flow_id,
                    count,
                    values,
                } => {
                    let values = values.into_iter().map(<[u8]>::to_vec).collect();
                    add_demand(flow_id, count, TokenKind::Param(values))
                }
                // Sentinel also sends no response to an unknown request type. The client times out.
                Body::Unknown => continue,
                Body::Malformed => PendingResponse::BadRequest(id, kind),
            });
        }

        // At most one incomplete frame remains, with its two-byte length prefix.
        assert!(bytes.len() - consumed <= FRAME_BYTES_MAX + 2);

        // All token requests of one read are decided together, so a follower contacts the leader
        // once.
        let grants = if demands.is_empty() {
            Vec::new()
        } else {
            self.quota.decide(demands).await
        };

        // Responses are written in request order, which is also the order of the grants.
        let mut grants = grants.into_iter();
        for response in responses {
            match response {
                PendingResponse::Pong(id, clients) => write_pong(out, id, clients),
                PendingResponse::BadRequest(id, kind) => {
                    write_token_response(out, (id, kind), Status::BadRequest, 0, 0);
                }
                PendingResponse::Grant(id, kind) => {
                    if let Some(grant) = grants.next() {
                        let remaining = grant.remaining;
                        let wait_ms = grant.wait_ms;
                        write_token_response(out, (id, kind), grant.status, remaining, wait_ms);
                    }
                }
            }
        }

        Ok(consumed)
    }

    /// Registers the client in a namespace and returns that namespace's client count.
    fn join_namespace(&mut self, namespace: &str) -> i32 {
        if self.namespace.as_deref() != Some(namespace) {
            self.leave_namespace();
            let mut clients = self.quota.inner.clients.lock();
            *clients.entry(namespace.to_owned()).or_default() += 1;
            drop(clients);
            self.namespace = Some(namespace.to_owned());
            self.quota.inner.confirmation_requested.notify_one();
        }
        self.client_count(namespace)
    }

    fn client_count(&self, namespace: &str) -> i32 {
        i32::try_from(self.quota.cluster_client_count(namespace)).unwrap_or(i32::MAX)
    }

    fn leave_namespace(&mut self) {
        let Some(namespace) = self.namespace.take() else {
            return;
        };
        let mut clients = self.quota.inner.clients.lock();
        if let Some(count) = clients.get_mut(&namespace) {
            *count -= 1;
            if *count == 0 {
                clients.remove(&namespace);
            }
        }
    }
}

impl Drop for TokenClient {
    fn drop(&mut self) {
        self.leave_namespace();
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_idle_client_that_has_pinged_gets_pongs_until_the_idle_timeout() {
        let mut pong = Vec::new();
        write_pong(&mut pong, 0, 3);

        for (client_count, expected) in [(Some(3), pong.repeat(19)), (None, Vec::new())] {
            let (mut client, mut server) = duplex(READ_BYTES_MAX);
            let start = Instant::now();
            let result = read_with_keepalive(&mut server, &mut Vec::new(), || client_count).await;
            assert_eq!(result.unwrap_err().kind(), std::io::ErrorKind::TimedOut);
            assert_eq!(start.elapsed(), IDLE_TIMEOUT);

            drop(server);
            let mut received = Vec::new();
            client.read_to_end(&mut received).await.unwrap();
            assert_eq!(received, expected);
        }
    }
}
