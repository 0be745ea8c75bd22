use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use hyper::client::conn::{http1, http2};
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};

use super::OnWorker;
use super::body::ProxyBody;
use crate::cluster::{Cluster, Host, Permit, Resource};
use crate::worker::Worker;

/// Maximum number of idle connections per worker and host.
const IDLE_MAX: usize = 256;

/// A map keyed by host ID.
type ByHost<T> = RefCell<HashMap<usize, (Arc<Host>, T)>>;

/// A worker's upstream HTTP connections, by host.
#[derive(Default)]
pub(crate) struct Pool {
    /// Idle HTTP/1 connections. Each carries one request at a time.
    idle: ByHost<Vec<http1::SendRequest<ProxyBody>>>,
    /// One HTTP/2 connection per host, shared by all requests.
    shared: ByHost<http2::SendRequest<ProxyBody>>,
}

/// An HTTP/1 connection that is checked out of the pool.
pub(crate) struct Lease {
    worker: Rc<Worker>,
    host: Arc<Host>,
    sender: http1::SendRequest<ProxyBody>,
}

impl Lease {
    /// Returns the connection to the pool.
    pub(super) fn give_back(self) {
        let mut idle = self.worker.http.idle.borrow_mut();
        if self.host.has_left() || self.sender.is_closed() {
            return;
        }
        let id = self.host.id;
        let (_, idle) = idle.entry(id).or_insert_with(|| (self.host, Vec::new()));
        if idle.len() < IDLE_MAX {
            idle.push(self.sender);
        }
    }
}

/// Reason why a request received no response.
pub(super) enum Unanswered {
    /// The request was not sent, so it can be passed to another host.
    NotSent(Box<Request<ProxyBody>>, String),
    /// The cluster's limit of connections or of pending requests was reached.
    Full(&'static str),
    /// The request may or may not have been executed.
    Lost(String),
}

impl Pool {
    /// Drops closed connections and connections to removed hosts.
    pub(crate) fn sweep(&self) {
        self.idle.borrow_mut().retain(|_, (host, idle)| {
            idle.retain(|sender| !sender.is_closed());
            !host.has_left() && !idle.is_empty()
        });
        self.shared
            .borrow_mut()
            .retain(|_, (host, _)| !host.has_left());
    }

    pub(super) async fn send(
        worker: &Rc<Worker>,
        cluster: &Arc<Cluster>,
        host: &Arc<Host>,
        request: Request<ProxyBody>,
    ) -> Result<Response<ProxyBody>, Unanswered> {
        if request.version() == hyper::Version::HTTP_2 {
            send_shared(worker, cluster, host, request).await
        } else {
            send_alone(worker, cluster, host, request).await
        }
    }
}

/// Reason why a connection could not be established.
enum NoConnection {
    Failed(String),
    Full(&'static str),
}

impl NoConnection {
    fn for_request(self, request: Request<ProxyBody>) -> Unanswered {
        match self {
            Self::Failed(problem) => Unanswered::NotSent(Box::new(request), problem),
            Self::Full(of_what) => Unanswered::Full(of_what),
        }
    }
}

/// Connects to a host and returns the connection with its circuit breaker permit.
async fn dial(
    cluster: &Arc<Cluster>,
    host: &Host,
    alpn: &[&[u8]],
) -> Result<(TokioIo<diwan_net::Socket>, Permit), NoConnection> {
    let waits = cluster.take(Resource::PendingRequests);
    let _waits = waits.ok_or(NoConnection::Full("pending requests"))?;
    let place = cluster.take(Resource::Connections);
    let place = place.ok_or(NoConnection::Full("connections"))?;
    match host.connect(cluster, alpn).await {
        Ok(socket) => Ok((TokioIo::new(socket), place)),
        Err(reason) => {
            host.avoid();
            Err(failed(host, &reason))
        }
    }
}

fn failed(host: &Host, reason: &dyn std::fmt::Display) -> NoConnection {
    NoConnection::Failed(format!("host {}: {reason}", host.address))
}

async fn send_alone(
    worker: &Rc<Worker>,
    cluster: &Arc<Cluster>,
    host: &Arc<Host>,
    mut request: Request<ProxyBody>,
) -> Result<Response<ProxyBody>, Unanswered> {
    loop {
        let idle = worker
            .http
            .idle
            .borrow_mut()
            .get_mut(&host.id)
            .and_then(|(_, idle)| idle.pop());
        let was_idle = idle.is_some();
        let mut sender = match idle {
            Some(sender) => sender,
            None => match connect(cluster, host).await {
                Ok(sender) => sender,
                Err(problem) => return Err(problem.for_request(request)),
            },
        };
        // An idle connection is ready, unless the host closed it or the last response has only just
        // ended.
        if sender.ready().await.is_err() && was_idle {
            continue;
        }
        match sender.try_send_request(request).await {
            Ok(answer) => {
                let (head, body) = answer.into_parts();
                let lease = Lease {
                    worker: worker.clone(),
                    host: host.clone(),
                    sender,
                };
                return Ok(Response::from_parts(
                    head,
                    ProxyBody::from_host(body, lease),
                ));
            }
            Err(mut error) => match error.take_message() {
                Some(back) if was_idle => request = back,
                back => return Err(unanswered(host, back, error.into_error())),
            },
        }
    }
}

fn unanswered(host: &Host, back: Option<Request<ProxyBody>>, error: hyper::Error) -> Unanswered {
    let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}"));
    let problem = format!(
        "host {}: {error}{}",
        host.address,
        cause.unwrap_or_default()
    );
    match back {
        Some(request) => Unanswered::NotSent(Box::new(request), problem),
        None => Unanswered::Lost(problem),
    }
}

async fn connect(
    cluster: &Arc<Cluster>,
    host: &Host,
) -> Result<http1::SendRequest<ProxyBody>, NoConnection> {
    let (socket, place) = dial(cluster, host, &[]).await?;
    let (sender, connection) = http1::Builder::new()
        .handshake(socket)
        .await
        .map_err(|error| failed(host, &error))?;
    tokio::task::spawn_local(async move {
        // The pending request receives the error itself.
        let _ = connection.await;
        drop(place);
    });
    Ok(sender)
}

async fn send_shared(
    worker: &Rc<Worker>,
    cluster: &Arc<Cluster>,
    host: &Arc<Host>,
    mut request: Request<ProxyBody>,
) -> Result<Response<ProxyBody>, Unanswered> {
    loop {
        let shared = {
            let all = worker.http.shared.borrow();
            all.get(&host.id).map(|(_, sender)| sender.clone())
        };
        let was_there = shared.is_some();
        let mut sender = match shared {
            Some(sender) if !sender.is_closed() => sender,
            _ => match connect_shared(cluster, host).await {
                Ok(sender) => {
                    let mut shared = worker.http.shared.borrow_mut();
                    shared.insert(host.id, (host.clone(), sender.clone()));
                    sender
                }
                Err(problem) => return Err(problem.for_request(request)),
            },
        };
        match sender.try_send_request(request).await {
            Ok(answer) => {
                let (head, body) = answer.into_parts();
                return Ok(Response::from_parts(head, ProxyBody::streaming(body)));
            }
            Err(mut error) => {
                let back = error.take_message();
                if back.is_some() || sender.is_closed() {
                    worker.http.shared.borrow_mut().remove(&host.id);
                }
                match back {
                    // The cached connection was stale, so retry on a new one.
                    Some(back) if was_there => request = back,
                    back => return Err(unanswered(host, back, error.into_error())),
                }
            }
        }
    }
}

async fn connect_shared(
    cluster: &Arc<Cluster>,
    host: &Host,
) -> Result<http2::SendRequest<ProxyBody>, NoConnection> {
    let (socket, place) = dial(cluster, host, &[b"h2"]).await?;
    let (sender, connection) = http2::Builder::new(OnWorker)
        .timer(TokioTimer::new())
        .adaptive_window(true)
        .keep_alive_interval(Duration::from_secs(30))
        .handshake(socket)
        .await
        .map_err(|error| failed(host, &error))?;
    tokio::task::spawn_local(async move {
        let _ = connection.await;
        drop(place);
    });
    Ok(sender)
}
