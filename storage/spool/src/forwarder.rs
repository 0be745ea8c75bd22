//! Delivers a queue's records in order, and retries them as the protocol specifies.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_core_http::client::{Client, Limits, ReusePolicy};
use diwan_core_metrics::Readings;
use diwan_core_timer::Backoff;
use http::{HeaderMap, Method, StatusCode, header};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;

use crate::Endpoint;
use crate::queue::Queue;

const LIMITS: Limits = Limits::new(Duration::from_secs(30), 1 << 20);
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Maximum wait that a `Retry-After` header can cause.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);

/// The rules of the protocol in which records are delivered.
#[derive(Debug)]
pub struct Protocol {
    /// The name of the forwarded data in messages and metrics.
    pub signal: &'static str,
    pub headers: &'static [(&'static str, &'static str)],
    /// Size up to which queued records are combined into one request.
    pub request_bytes: usize,
    /// Builds the body of one request from consecutive records.
    pub body: fn(&[Vec<u8>]) -> Vec<u8>,
    /// Returns true if a request must be repeated after this status. Otherwise it is dropped.
    pub is_retried: fn(StatusCode) -> bool,
}

/// The state of a forwarder, and its counters since the start.
#[derive(Clone, Debug, Default)]
pub struct Status {
    pub queued_bytes: u64,
    pub delivered_requests: u64,
    pub retried_requests: u64,
    /// Requests that were dropped, because the target rejected them for good.
    pub rejected_requests: u64,
    /// Size of the records that were dropped, because the queue or the disk was full.
    pub dropped_bytes: u64,
    /// The reason why the last request failed, if it did.
    pub error: Option<String>,
}

#[derive(Debug)]
struct ForwarderState {
    protocol: &'static Protocol,
    queue: Mutex<Queue>,
    status: Mutex<Status>,
    pushed: Notify,
}

/// The handle of a queue and of the task that delivers it. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct Forwarder(Arc<ForwarderState>);

/// Reads a `Retry-After` header, which holds seconds or a date.
fn parse_retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    let delay = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let date = jiff::fmt::rfc2822::parse(text).ok()?.timestamp();
            date.duration_since(jiff::Timestamp::now())
                .try_into()
                .ok()?
        }
    };
    Some(delay.min(RETRY_AFTER_MAX))
}

impl Forwarder {
    /// Opens the queue in `directory`, and starts to deliver it on the current Tokio runtime.
    ///
    /// # Errors
    ///
    /// The directory cannot be created or read.
    pub fn start(
        directory: PathBuf,
        bytes_max: u64,
        endpoint: Endpoint,
        protocol: &'static Protocol,
    ) -> io::Result<Self> {
        let queue = Queue::open(directory, bytes_max)?;
        let status = Status {
            queued_bytes: queue.undelivered_bytes(),
            ..Status::default()
        };

        let forwarder = Self(Arc::new(ForwarderState {
            protocol,
            queue: Mutex::new(queue),
            status: Mutex::new(status),
            pushed: Notify::new(),
        }));

        tokio::spawn(forwarder.clone().deliver_queue(endpoint));
        Ok(forwarder)
    }

    /// Queues a record. This writes to a file, so it blocks.
    pub fn push(&self, record: &[u8]) {
        let mut queue = self.0.queue.lock();
        let dropped = queue.push(record).unwrap_or(record.len() as u64);

        let mut status = self.0.status.lock();
        if dropped > 0 && status.dropped_bytes == 0 {
            tracing::warn!(
                "the buffer for forwarded {} is full or cannot be written; some are not forwarded",
                self.0.protocol.signal
            );
        }

        status.dropped_bytes += dropped;
        status.queued_bytes = queue.undelivered_bytes();
        self.0.pushed.notify_one();
    }

    pub fn status(&self) -> Status {
        self.0.status.lock().clone()
    }

    /// Adds the forwarder's metrics to `readings`.
    pub fn read_metrics(&self, readings: &Readings) {
        let status = self.status();
        let signal = ("signal", self.0.protocol.signal);

        let help = "Size of the data that waits to be forwarded, in bytes";
        readings.add(
            "diwan_forward_queued_bytes",
            help,
            &[signal],
            status.queued_bytes as f64,
        );

        let help = "Size of the data that was not forwarded because the buffer was full, in bytes";
        readings.add(
            "diwan_forward_dropped_bytes_total",
            help,
            &[signal],
            status.dropped_bytes as f64,
        );

        for (result, count) in [
            ("delivered", status.delivered_requests),
            ("retried", status.retried_requests),
            ("rejected", status.rejected_requests),
        ] {
            let help = "Requests to the remote target, by result";
            readings.add(
                "diwan_forward_requests_total",
                help,
                &[signal, ("result", result)],
                count as f64,
            );
        }
    }

    /// Records the result of a request, and logs when forwarding starts or stops failing.
    fn record_result(&self, error: Option<String>, counter: fn(&mut Status) -> &mut u64) {
        let mut status = self.0.status.lock();
        let signal = self.0.protocol.signal;
        match (&status.error, &error) {
            (None, Some(error)) => tracing::warn!(%error, "cannot forward {signal}"),
            (Some(_), None) => tracing::info!("forwarding {signal} again"),
            _ => {}
        }
        *counter(&mut status) += 1;
        status.error = error;
    }

    /// Sends one request. If it must be repeated, the error is the minimum wait.
    async fn send_request(
        &self,
        client: &Client,
        endpoint: &Endpoint,
        body: Bytes,
    ) -> Result<(), Duration> {
        let headers = self.0.protocol.headers.iter();
        let request = headers.fold(endpoint.request(Method::POST), |target, (name, value)| {
            target.header(*name, *value)
        });

        let address = endpoint.origin.address();
        let response = client
            .send(&endpoint.origin, request, body, LIMITS)
            .await
            .map_err(|error| {
                self.record_result(Some(format!("{address}: {error}")), |target| {
                    &mut target.retried_requests
                });
                Duration::ZERO
            })?;

        let status = response.status();
        let text = String::from_utf8_lossy(response.body());
        let error = Some(format!(
            "{address}: {status}: {:?}",
            format!("{:.200}", text.trim())
        ));

        if status.is_success() {
            self.record_result(None, |target| &mut target.delivered_requests);
        } else if (self.0.protocol.is_retried)(status) {
            self.record_result(error, |target| &mut target.retried_requests);
            return Err(parse_retry_after(response.headers()).unwrap_or_default());
        } else {
            self.record_result(error, |target| &mut target.rejected_requests);
        }
        Ok(())
    }

    async fn deliver_queue(self, endpoint: Endpoint) {
        let client = Client::default().with_reuse(ReusePolicy {
            idle_timeout: Duration::from_secs(30),
            needs_keep_alive_header: false,
        });
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        let mut delivered = None;

        loop {
            let shared = self.0.clone();
            let end = delivered.take();
            let next_request = spawn_blocking(move || {
                let mut queue = shared.queue.lock();
                end.into_iter().for_each(|end| queue.mark_delivered(end));
                let (records, end) = queue.peek(shared.protocol.request_bytes)?;
                shared.status.lock().queued_bytes = queue.undelivered_bytes();
                drop(queue);
                io::Result::Ok(
                    (!records.is_empty()).then(|| ((shared.protocol.body)(&records), end)),
                )
            });

            let delay = match next_request.await.map_err(io::Error::other).flatten() {
                Ok(None) => {
                    self.0.pushed.notified().await;
                    continue;
                }
                Ok(Some((body, end))) => {
                    match self.send_request(&client, &endpoint, body.into()).await {
                        Ok(()) => {
                            backoff.reset();
                            delivered = Some(end);
                            continue;
                        }
                        Err(delay) => delay,
                    }
                }
                Err(error) => {
                    self.record_result(Some(format!("cannot read the buffer: {error}")), |it| {
                        &mut it.retried_requests
                    });
                    BACKOFF_MAX
                }
            };

            // The jitter keeps the nodes of a cluster from retrying at the same moment.
            let jitter = 0.5 + (diwan_core_random::random() % 500) as f64 / 1e3;
            tokio::time::sleep(delay.max(backoff.next_delay().mul_f64(jitter))).await;
        }
    }
}
