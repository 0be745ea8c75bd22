//! Client connections of the token server.

use std::sync::Arc;
use std::time::Duration;

use diwan_net::admission::CLIENT_CONNECTIONS;
use diwan_net::{ClientStream, Listener};
use diwan_sentinel::{Body, FRAME_MAX, Status, read, write_answer, write_pong};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::{Quota, lock};
use crate::share::{TokenDemand, Tokens};

const CONNECTIONS_MAX: usize = 20_000;
/// Maximum number of bytes per socket read.
const BUFFER: usize = 32 << 10;
/// Idle timeout of a client connection. Sentinel has the same default.
const IDLE: Duration = Duration::from_secs(600);
/// Timeout for writing responses to a client.
const WRITE: Duration = Duration::from_secs(10);

pub(super) async fn serve(quota: Quota, listener: Listener) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let Ok(place) = places.clone().acquire_owned().await else {
            return;
        };
        let incoming = listener.accept(&CLIENT_CONNECTIONS).await;
        let quota = quota.clone();
        tokio::spawn(async move {
            let Some((stream, _)) = incoming.negotiate().await else {
                return;
            };
            let mut client = Client {
                quota,
                namespace: None,
            };
            if let Err(error) = client.run(stream).await {
                tracing::debug!(%error, "token client connection failed");
            }
            drop(place);
        });
    }
}

/// A response that is waiting to be written. Responses are written in request order.
enum PendingResponse {
    Pong(i32, i32),
    /// A response that carries the next token decision.
    Grant(i32, u8),
    BadRequest(i32, u8),
}

struct Client {
    quota: Quota,
    /// Namespace that the client announced in its ping.
    namespace: Option<String>,
}

impl Client {
    async fn run(&mut self, mut stream: ClientStream) -> std::io::Result<()> {
        let mut buffer = Vec::new();
        let mut out = Vec::new();
        loop {
            buffer.reserve(BUFFER);
            let mut room = (&mut stream).take(BUFFER as u64);
            let read = timeout(IDLE, room.read_buf(&mut buffer)).await??;
            if read == 0 {
                return Ok(());
            }
            let used = self.answer(&buffer, &mut out).await?;
            buffer.drain(..used);
            if buffer.is_empty() && buffer.capacity() > 2 * BUFFER {
                buffer = Vec::new();
            }
            timeout(WRITE, stream.write_all(&out)).await??;
            out.clear();
        }
    }

    /// Handles all complete requests in `bytes` and appends the responses to `out`. Returns the
    /// number of bytes consumed.
    async fn answer(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> std::io::Result<usize> {
        let (mut used, mut asks, mut answers) = (0, Vec::new(), Vec::new());
        loop {
            let (request, length) = match read(&bytes[used..]) {
                Ok(Some(request)) => request,
                Ok(None) => break,
                Err(error) => {
                    lock(&self.quota.inner.totals).garbled += 1;
                    return Err(std::io::Error::other(error));
                }
            };
            used += length;
            let (id, kind) = (request.id, request.kind);
            let mut ask = |flow_id, count, tokens| {
                asks.push(TokenDemand {
                    flow_id,
                    count,
                    tokens,
                    wish: 0,
                });
                PendingResponse::Grant(id, kind)
            };
            answers.push(match request.body {
                Body::Ping { namespace } => PendingResponse::Pong(id, self.joins(namespace)),
                Body::Flow {
                    flow_id,
                    count,
                    has_priority,
                } => ask(flow_id, count, Tokens::Flow { has_priority }),
                Body::Param {
                    flow_id,
                    count,
                    values,
                } => {
                    let values = values.into_iter().map(<[u8]>::to_vec).collect();
                    ask(flow_id, count, Tokens::Param(values))
                }
                // Sentinel also sends no response to an unknown request type. The client times out.
                Body::Unknown => continue,
                Body::Malformed => PendingResponse::BadRequest(id, kind),
            });
        }
        debug_assert!(bytes.len() - used <= FRAME_MAX + 2);
        let grants = if asks.is_empty() {
            Vec::new()
        } else {
            self.quota.decide(asks).await
        };
        let mut grants = grants.into_iter();
        for answer in answers {
            match answer {
                PendingResponse::Pong(id, clients) => write_pong(out, id, clients),
                PendingResponse::BadRequest(id, kind) => {
                    write_answer(out, (id, kind), Status::BadRequest, 0, 0);
                }
                PendingResponse::Grant(id, kind) => {
                    if let Some(grant) = grants.next() {
                        let (remaining, wait_ms) = (grant.remaining, grant.wait_ms);
                        write_answer(out, (id, kind), grant.status, remaining, wait_ms);
                    }
                }
            }
        }
        Ok(used)
    }

    /// Registers the client in a namespace and returns that namespace's client count.
    fn joins(&mut self, namespace: &str) -> i32 {
        if self.namespace.as_deref() != Some(namespace) {
            self.leaves();
            let mut clients = lock(&self.quota.inner.clients);
            *clients.entry(namespace.to_owned()).or_default() += 1;
            drop(clients);
            self.namespace = Some(namespace.to_owned());
            self.quota.inner.wanted.notify_one();
        }
        i32::try_from(self.quota.clients_of(namespace)).unwrap_or(i32::MAX)
    }

    fn leaves(&mut self) {
        let Some(namespace) = self.namespace.take() else {
            return;
        };
        let mut clients = lock(&self.quota.inner.clients);
        if let Some(count) = clients.get_mut(&namespace) {
            *count -= 1;
            if *count == 0 {
                clients.remove(&namespace);
            }
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.leaves();
    }
}
