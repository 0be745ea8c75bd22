//! The task that scrapes one target.
//!
//! Source: prometheus/prometheus:scrape/scrape.go

use std::collections::HashSet;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use axum::http::{Method, header};
use bytes::Bytes;
use diwan_core_http::client::{Client, Limits};
use diwan_core_http::server::{DECOMPRESSED_BYTES_MAX, content_encoding, decompress};
use diwan_service_role::{LocalMetrics, SamplesError};
use diwan_storage_spool::Endpoint;
use diwan_wire_samples::exposition::{self, Scrape};
use diwan_wire_samples::{Batch, METRIC_NAME, STALE_MARKER, Sample};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::{TargetReport, stable_hash};
use crate::Metrics;
use crate::ingest::from_decode_error;
use crate::service::now_ms;

const SCRAPE_TIMEOUT: Duration = Duration::from_secs(10);
const FIRST_OWN_SCRAPE_MS: i64 = 2_000;
const ACCEPT: &str =
    "application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5,*/*;q=0.1";
/// The responses that are being received or wait to be decoded. The limit bounds their memory.
static DOWNLOAD_PERMITS: Semaphore = Semaphore::const_new(256);
/// The targets share one client, so that the certificate authorities are loaded once.
static CLIENT: LazyLock<Client> = LazyLock::new(Client::default);

pub(super) enum ScrapeSource {
    Http(Endpoint),
    Own(Arc<LocalMetrics>),
}

/// The reason why this node stops scraping a target.
pub(super) enum StopReason {
    /// Another node continues its series.
    Moved,
    Removed,
}

struct ScrapeResponse {
    /// The permit from [`DOWNLOAD_PERMITS`].
    _slot: Option<SemaphorePermit<'static>>,
    body: Bytes,
    encoding: String,
    is_open_metrics: bool,
}

pub(super) struct ScrapeTarget {
    pub(super) id: u64,
    source: ScrapeSource,
    labels: Arc<[(String, String)]>,
    /// The compressed keys of the last scrape, each followed by two NULs.
    keys: Vec<u8>,
}

/// Adds a stale marker for each series in `previous` that the batch lacks. Returns the keys of the
/// batch. Series with timestamps of their own get no markers, as in Prometheus.
fn mark_stale(batch: &mut Batch, previous: &[u8], time_ms: i64) -> Vec<u8> {
    let tracked = batch
        .series()
        .filter(|it| it.samples.iter().all(|it| it.time_ms == time_ms));
    let keys = String::from_iter(tracked.flat_map(|it| [it.key, "\0"]));
    let compressed = snap::raw::Encoder::new()
        .compress_vec(keys.as_bytes())
        .unwrap_or_default();

    // If the compressed keys are unchanged, no series has disappeared.
    if compressed != previous {
        let previous = snap::raw::Decoder::new()
            .decompress_vec(previous)
            .unwrap_or_default();
        let current = HashSet::<&str>::from_iter(keys.split_terminator("\0\0"));
        for key in String::from_utf8_lossy(&previous)
            .split_terminator("\0\0")
            .filter(|it| !current.contains(it))
        {
            batch.start_key(&format!("{key}\0"));
            batch.push(Sample {
                time_ms,
                value: STALE_MARKER,
            });
        }
    }

    compressed
}

impl ScrapeTarget {
    pub(super) fn new(source: ScrapeSource, labels: &[(&str, &str)]) -> Self {
        let labels = labels
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let mut target = Self {
            id: 0,
            source,
            labels: labels.collect(),
            keys: Vec::new(),
        };

        target.id = stable_hash(&String::from_iter(
            target
                .labels
                .iter()
                .flat_map(|(_, value)| [value, " "])
                .chain([&*target.url()]),
        ));
        target
    }

    fn url(&self) -> String {
        match &self.source {
            ScrapeSource::Http(Endpoint { origin, path, .. }) => {
                format!(
                    "http{}://{}{path}",
                    if origin.is_tls() { "s" } else { "" },
                    origin.address()
                )
            }
            ScrapeSource::Own(_) => "self".to_owned(),
        }
    }

    fn source_name(&self) -> &'static str {
        match self.source {
            ScrapeSource::Http(_) => "scrape",
            ScrapeSource::Own(_) => "node",
        }
    }

    async fn fetch_response(&self, timeout: Duration) -> Result<ScrapeResponse, String> {
        let endpoint = match &self.source {
            ScrapeSource::Http(endpoint) => endpoint,
            ScrapeSource::Own(local) => {
                let shutdown_message = "the node is shutting down";
                let text = local.own.get().ok_or(shutdown_message)?()
                    .await
                    .ok_or(shutdown_message)?;
                return Ok(ScrapeResponse {
                    _slot: None,
                    body: text.into(),
                    encoding: String::new(),
                    is_open_metrics: true,
                });
            }
        };

        let request = endpoint
            .request(Method::GET)
            .header(header::ACCEPT, ACCEPT)
            .header(header::ACCEPT_ENCODING, "gzip");
        let request = request.header(
            "x-prometheus-scrape-timeout-seconds",
            timeout.as_secs_f64().to_string(),
        );

        let slot = DOWNLOAD_PERMITS.acquire().await.ok();
        let sending = CLIENT.send(
            &endpoint.origin,
            request,
            Bytes::new(),
            Limits::new(timeout, DECOMPRESSED_BYTES_MAX),
        );
        let (head, body) = sending
            .await
            .map_err(|error| error.to_string())?
            .into_parts();

        if !head.status.is_success() {
            return Err(format!("server returned HTTP status {}", head.status));
        }

        let content_type = head
            .headers
            .get(header::CONTENT_TYPE)
            .map(|value| value.as_bytes().to_ascii_lowercase());
        let is_open_metrics =
            content_type.is_some_and(|value| value.starts_with(b"application/openmetrics-text"));

        Ok(ScrapeResponse {
            _slot: slot,
            body,
            encoding: content_encoding(&head.headers).to_owned(),
            is_open_metrics,
        })
    }

    /// Decodes a page. Returns its samples with the stale markers, their number without the
    /// markers, and their keys.
    async fn decode_response(
        &self,
        metrics: &Metrics,
        response: ScrapeResponse,
        time_ms: i64,
    ) -> Result<(Batch, usize, Vec<u8>), String> {
        let labels = self.labels.clone();
        let previous = self.keys.clone();
        let decode = move || {
            let body = decompress(&response.encoding, response.body)
                .map_err(|error| SamplesError::Malformed(error.to_string()))?;
            let scrape = Scrape {
                time_ms,
                is_open_metrics: response.is_open_metrics,
                labels: &labels,
            };

            let mut batch = exposition::decode(&body, scrape).map_err(from_decode_error)?;
            let count = batch.sample_count();
            let keys = mark_stale(&mut batch, &previous, time_ms);
            Ok((batch, count, keys))
        };

        metrics
            .run_decoder(self.source_name(), decode)
            .await
            .map_err(|error| error.to_string())
    }

    fn mark_all_stale(&mut self, time_ms: i64) -> Batch {
        let mut batch = Batch::default();
        self.keys = mark_stale(&mut batch, &self.keys, time_ms);
        batch
    }

    /// Returns the series that describe a scrape.
    fn summary_batch(&self, time_ms: i64, values: [f64; 3]) -> Batch {
        let mut batch = Batch::default();
        for (name, value) in ["up", "scrape_duration_seconds", "scrape_samples_scraped"]
            .into_iter()
            .zip(values)
        {
            let labels = self.labels.iter().map(|(name, value)| (&**name, &**value));
            batch.start(&mut Vec::from_iter(labels.chain([(METRIC_NAME, name)])));
            batch.push(Sample { time_ms, value });
        }
        batch
    }

    /// Stores a summary and its samples with one sync. Returns the reason why samples were dropped.
    async fn store_scrape(
        &self,
        metrics: &Metrics,
        summary: Batch,
        samples: Batch,
    ) -> Option<String> {
        // The summary is first, so that it gets its series before a flood reaches the limit.
        let (_, result) = tokio::join!(biased; metrics.store.append(summary, now_ms()), metrics.store_batch(self.source_name(), samples));
        result.map_or_else(|error| Some(error.to_string()), |drops| drops.message())
    }

    async fn scrape_once(
        &mut self,
        metrics: &Metrics,
        (time_ms, timeout): (i64, Duration),
        report: &mut TargetReport,
    ) {
        let start = Instant::now();
        let response = self.fetch_response(timeout).await;
        report.last_scrape_duration = start.elapsed().as_micros() as f64 / 1e6;

        let (batch, count, error) =
            match async { self.decode_response(metrics, response?, time_ms).await }.await {
                Ok((batch, count, keys)) => {
                    self.keys = keys;
                    (batch, count, None)
                }
                Err(error) => (self.mark_all_stale(time_ms), 0, Some(error)),
            };

        let summary = self.summary_batch(
            time_ms,
            [
                f64::from(error.is_none()),
                report.last_scrape_duration,
                count as f64,
            ],
        );
        let drop_reason = self.store_scrape(metrics, summary, batch).await;

        report.health = if error.is_none() { "up" } else { "down" }.to_owned();
        report.last_error = error.or(drop_reason).unwrap_or_default();
        report.last_scrape = jiff::Timestamp::from_millisecond(time_ms)
            .unwrap_or_default()
            .to_string();
    }

    /// Scrapes the target at each interval until `stop_reason` resolves.
    pub(super) async fn run(
        mut self,
        metrics: Metrics,
        interval: Duration,
        stop_reason: impl Future<Output = StopReason>,
    ) {
        let interval_ms = interval.as_millis() as i64;
        let timeout = SCRAPE_TIMEOUT.min(interval);
        let labels = std::collections::BTreeMap::from_iter(self.labels.iter().cloned());
        let mut report = TargetReport {
            scrape_pool: labels.get("job").cloned().unwrap_or_default(),
            scrape_url: self.url(),
            global_url: self.url(),
            last_scrape: "0001-01-01T00:00:00Z".to_owned(),
            health: "unknown".to_owned(),
            scrape_interval: format!("{interval:?}"),
            scrape_timeout: format!("{timeout:?}"),
            labels,
            ..TargetReport::default()
        };

        // The times depend only on the target. Scrapes are thus spread over the interval, their
        // timestamps compress well, and two nodes that overlap during a move store the same ones.
        let offset_ms = (self.id % interval_ms as u64) as i64;
        let mut stop_reason = std::pin::pin!(stop_reason);
        let mut time_ms = 0;
        let stop_reason = loop {
            metrics
                .targets
                .lock()
                .reports
                .insert(self.id, report.clone());

            let now_ms = now_ms();
            // A timer can fire just before the wall clock reaches its time.
            let after_ms = if time_ms - now_ms < interval_ms {
                now_ms.max(time_ms)
            } else {
                now_ms
            };

            // A node that has just started should soon have something to show.
            let wait_ms_max = if time_ms == 0 && matches!(self.source, ScrapeSource::Own(_)) {
                FIRST_OWN_SCRAPE_MS
            } else {
                interval_ms
            };
            time_ms = after_ms
                + wait_ms_max.min(interval_ms - (after_ms - offset_ms).rem_euclid(interval_ms));

            tokio::select! {
                stop_reason = &mut stop_reason => break stop_reason,
                () = tokio::time::sleep(Duration::from_millis((time_ms - now_ms) as u64)) => {}
            }
            self.scrape_once(&metrics, (time_ms, timeout), &mut report)
                .await;
        };

        metrics.targets.lock().reports.remove(&self.id);
        if matches!(stop_reason, StopReason::Removed) {
            let time_ms = now_ms().max(time_ms - interval_ms + 1);
            let stale = self.mark_all_stale(time_ms);
            self.store_scrape(
                &metrics,
                self.summary_batch(time_ms, [STALE_MARKER; 3]),
                stale,
            )
            .await;
        }
    }
}
