//! Delivers a queue's records in order, and retries them as the protocol specifies.

use std::collections::VecDeque;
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
/// Maximum number of divisions of one rejected request. It bounds the delay that a target causes if
/// it rejects everything.
const SPLITS_MAX: usize = 1_000;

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
    /// Divides the records of a request whose content was rejected, so that one invalid item does
    /// not lose the others. It returns no parts if they cannot be divided further.
    pub split: fn(Records) -> Vec<Records>,
}

/// The records of one request.
pub type Records = Vec<Vec<u8>>;

/// A [`Protocol::split`] for records that are not decoded.
pub fn split_between_records(mut records: Records) -> Vec<Records> {
    if records.len() < 2 {
        return Vec::new();
    }
    let second_half = records.split_off(records.len() / 2);
    vec![records, second_half]
}

/// The result of one request.
enum Attempt {
    Delivered,
    /// The request must be repeated, after at least this time.
    Retry(Duration),
    /// The target will never accept the request. The string describes its response.
    Rejected(StatusCode, String),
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

    /// Sends one request, and records its result unless it was rejected.
    async fn send_request(&self, client: &Client, endpoint: &Endpoint, body: Bytes) -> Attempt {
        let headers = self.0.protocol.headers.iter();
        let request = headers.fold(endpoint.request(Method::POST), |request, (name, value)| {
            request.header(*name, *value)
        });

        let address = endpoint.origin.address();
        let retry = |error: String, delay: Duration| {
            self.record_result(Some(error), |status| &mut status.retried_requests);
            Attempt::Retry(delay)
        };
        let response = match client.send(&endpoint.origin, request, body, LIMITS).await {
            Ok(response) => response,
            Err(error) => return retry(format!("{address}: {error}"), Duration::ZERO),
        };

        let status = response.status();
        if status.is_success() {
            self.record_result(None, |status| &mut status.delivered_requests);
            return Attempt::Delivered;
        }

        let text = endpoint.redact_query(&String::from_utf8_lossy(response.body()));
        let text = format!("{:.200}", text.trim());
        let error = format!("{address}: {status}: {text:?}");
        if (self.0.protocol.is_retried)(status) {
            return retry(
                error,
                parse_retry_after(response.headers()).unwrap_or_default(),
            );
        }
        Attempt::Rejected(status, error)
    }

    /// Repeats a request until the target accepts it or rejects it for good.
    async fn send_until_settled(
        &self,
        client: &Client,
        endpoint: &Endpoint,
        body: Bytes,
    ) -> Attempt {
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        loop {
            let delay_min = match self.send_request(client, endpoint, body.clone()).await {
                Attempt::Retry(delay_min) => delay_min,
                settled => return settled,
            };

            // The jitter keeps the nodes of a cluster from retrying at the same moment.
            let jitter = 0.5 + (diwan_core_random::random() % 500) as f64 / 1e3;
            tokio::time::sleep(delay_min.max(backoff.next_delay().mul_f64(jitter))).await;
        }
    }

    /// Delivers consecutive records, except for the parts that the target rejects by themselves.
    async fn deliver_records(
        &self,
        client: &Client,
        endpoint: &Endpoint,
        records: Records,
    ) -> io::Result<()> {
        let protocol = self.0.protocol;
        // Large parts are sent before small ones, which saves the most within `SPLITS_MAX`.
        let mut parts = VecDeque::from([records]);
        let mut splits = 0;

        while let Some(part) = parts.pop_front() {
            let (body, part) = spawn_blocking(move || ((protocol.body)(&part), part)).await?;
            let attempt = self.send_until_settled(client, endpoint, body.into()).await;
            let Attempt::Rejected(status, error) = attempt else {
                continue;
            };

            // Other statuses, such as 401, concern the request and not its content.
            let is_about_content = matches!(status.as_u16(), 400 | 409 | 413 | 422);
            let smaller_parts = if is_about_content && splits < SPLITS_MAX {
                splits += 1;
                spawn_blocking(move || (protocol.split)(part)).await?
            } else {
                Vec::new()
            };

            if smaller_parts.is_empty() {
                self.record_result(Some(error), |status| &mut status.rejected_requests);
            }
            parts.extend(smaller_parts);
        }
        Ok(())
    }

    /// Delivers the oldest records of the queue, or waits until there are any.
    async fn deliver_oldest(&self, client: &Client, endpoint: &Endpoint) -> io::Result<()> {
        let shared = self.0.clone();
        let peek = move || {
            let mut queue = shared.queue.lock();
            let oldest = queue.peek(shared.protocol.request_bytes);
            shared.status.lock().queued_bytes = queue.undelivered_bytes();
            oldest
        };
        let (records, end) = spawn_blocking(peek).await??;
        if records.is_empty() {
            self.0.pushed.notified().await;
            return Ok(());
        }

        self.deliver_records(client, endpoint, records).await?;

        let shared = self.0.clone();
        Ok(spawn_blocking(move || shared.queue.lock().mark_delivered(end)).await?)
    }

    async fn deliver_queue(self, endpoint: Endpoint) {
        let client = Client::default().with_reuse(ReusePolicy {
            idle_timeout: Duration::from_secs(30),
            needs_keep_alive_header: false,
        });

        loop {
            if let Err(error) = self.deliver_oldest(&client, &endpoint).await {
                let error = format!("cannot read the buffer: {error}");
                self.record_result(Some(error), |status| &mut status.retried_requests);
                tokio::time::sleep(BACKOFF_MAX).await;
            }
        }
    }
}
