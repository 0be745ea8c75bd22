//! The task that scrapes one target.
//!
//! Source: prometheus/prometheus:scrape/scrape.go

use std::collections::HashSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::{HeaderName, header};
use diwan_core_http::client::{self, Limits};
use diwan_core_http::server::content_encoding;
use diwan_core_net::admission::{TelemetryMemory, TelemetryWork};
use diwan_core_promql::{Matcher, Operator};
use diwan_service_role::{LocalMetrics, SamplesError};
use diwan_storage_spool::Endpoint;
use diwan_storage_tsdb::Selection;
use diwan_wire_samples::{Batch, METRIC_NAME, STALE_MARKER, Sample};
use serde::de::IgnoredAny;
use tokio::sync::{Semaphore, watch};

use super::client::{FetchError, TargetClient};
use super::page::{Page, PageCounts, TrackedSeries, page_too_large};
use super::resolve::format_duration;
use super::target::{ScrapeSource, Target};
use super::{PAGE_BYTES_MAX, TargetReport};
use crate::Metrics;
use crate::download::DownloadError;
use crate::ingest::DecodedBatch;
use crate::peers::PeerRequest;
use crate::service::now_ms;

const FIRST_OWN_SCRAPE_MS: i64 = 2_000;
const ACCEPT: &str = "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8,\
    text/plain;version=1.0.0;escaping=allow-utf-8;q=0.6,text/plain;version=0.0.4;q=0.5,*/*;q=0.1";
/// A timer that is later than this shows that the node's process was paused.
const PAUSE_MIN: Duration = Duration::from_secs(2);
/// Maximum wait for a target that continues the series of a removed one. Instant queries ignore
/// older samples anyway.
const SUCCESSOR_WAIT_MAX: Duration = Duration::from_secs(300);
/// The series that describe each scrape.
const SUMMARY_METRICS: [&str; 5] = [
    "up",
    "scrape_duration_seconds",
    "scrape_samples_scraped",
    "scrape_samples_post_metric_relabeling",
    "scrape_series_added",
];

/// The responses that are being received or wait to be decoded. The limit spreads a burst of them.
static DOWNLOAD_PERMITS: Semaphore = Semaphore::const_new(256);
/// The time after which a download continues without its permit, so that targets that hang do not
/// delay the others. The memory budget still limits its response.
const PERMIT_TIMEOUT: Duration = Duration::from_millis(500);

/// The work of this node for a target.
#[derive(Clone)]
pub(super) enum Assignment {
    /// The settings of the target can change, but not its labels or its URL.
    Scrape(Arc<Target>),
    /// Another node continues its series.
    Moved,
    Removed,
}

/// The reason why a scrape has no samples.
#[derive(Debug, thiserror::Error)]
enum ScrapeError {
    #[error(transparent)]
    Fetch(FetchError),
    /// The page is invalid or too large, or this node cannot take it at the moment.
    #[error(transparent)]
    Samples(#[from] SamplesError),
    #[error("the job has more targets than its target_limit")]
    TargetLimit,
    #[error("this node was paused during the scrape")]
    Paused,
}

impl From<FetchError> for ScrapeError {
    fn from(error: FetchError) -> Self {
        match error {
            FetchError::Download(DownloadError::Memory(error)) => Self::Samples(error.into()),
            FetchError::Download(DownloadError::Http(client::Error::TooLarge(limit))) => {
                Self::Samples(page_too_large(limit))
            }
            error => Self::Fetch(error),
        }
    }
}

async fn read_own_page(local: &LocalMetrics) -> Result<Page, SamplesError> {
    let stopped = || SamplesError::Unavailable("the node is shutting down".to_owned());
    let text = local.own.get().ok_or_else(stopped)?()
        .await
        .ok_or_else(stopped)?;
    Ok(Page {
        body: text.into(),
        encoding: String::new(),
        is_open_metrics: true,
        bytes_max: PAGE_BYTES_MAX,
    })
}

/// Requests the page of a target. It is decompressed later, off the node's main thread.
async fn download_page(
    target: &Target,
    endpoint: &Endpoint,
    client: &Arc<TargetClient>,
    memory: &mut TelemetryMemory,
) -> Result<Page, FetchError> {
    let encoding = if target.page.refuses_compression {
        "identity"
    } else {
        "gzip"
    };
    let timeout_seconds = target.timeout.as_secs_f64().to_string();
    let headers = [
        (header::ACCEPT, ACCEPT),
        (header::ACCEPT_ENCODING, encoding),
        (
            HeaderName::from_static("x-prometheus-scrape-timeout-seconds"),
            &timeout_seconds,
        ),
    ];

    let bytes_max = target
        .page
        .limits
        .body_bytes
        .unwrap_or(client.response_bytes_max)
        .min(PAGE_BYTES_MAX);
    let limits = Limits::new(target.timeout, bytes_max);
    let (head, body) = client
        .fetch(endpoint, &headers, limits, memory)
        .await?
        .into_parts();

    let content_type = head
        .headers
        .get(header::CONTENT_TYPE)
        .map(|value| value.as_bytes().to_ascii_lowercase());
    Ok(Page {
        body,
        encoding: content_encoding(&head.headers).to_owned(),
        is_open_metrics: content_type
            .is_some_and(|value| value.starts_with(b"application/openmetrics-text")),
        bytes_max,
    })
}

pub(super) struct Scraper {
    metrics: Metrics,
    target: Arc<Target>,
    id: u64,
    tracked: TrackedSeries,
    report: TargetReport,
    /// The time of the last scrape, or zero.
    last_time_ms: i64,
}

impl Scraper {
    pub(super) fn new(metrics: Metrics, target: Arc<Target>) -> Self {
        let report = TargetReport {
            scrape_url: target.url(),
            global_url: target.url(),
            last_scrape: "0001-01-01T00:00:00Z".to_owned(),
            health: "unknown".to_owned(),
            labels: target.labels.iter().cloned().collect(),
            ..TargetReport::default()
        };
        Self {
            metrics,
            id: target.id(),
            target,
            tracked: TrackedSeries::default(),
            report,
            last_time_ms: 0,
        }
    }

    /// Downloads and decodes the page, and notes how long the download took.
    async fn read_samples(
        &mut self,
        time_ms: i64,
    ) -> Result<(DecodedBatch, PageCounts), ScrapeError> {
        let target = self.target.clone();
        let mut page_memory = self.metrics.reserve_memory(TelemetryWork::Ingestion);
        let mut permit = match target.source {
            ScrapeSource::Http(..) => DOWNLOAD_PERMITS.acquire().await.ok(),
            _ => None,
        };

        let start = Instant::now();
        let page = match &target.source {
            ScrapeSource::Http(endpoint, client) => {
                let mut download = pin!(download_page(&target, endpoint, client, &mut page_memory));
                let result = match tokio::time::timeout(PERMIT_TIMEOUT, &mut download).await {
                    Ok(result) => result,
                    Err(_) => {
                        drop(permit.take());
                        download.await
                    }
                };
                result.map_err(ScrapeError::from)
            }
            ScrapeSource::Own(local) => read_own_page(local).await.map_err(ScrapeError::from),
            ScrapeSource::OverLimit(_) => Err(ScrapeError::TargetLimit),
        };
        self.report.last_scrape_duration = start.elapsed().as_micros() as f64 / 1e6;
        if matches!(target.source, ScrapeSource::Http(..))
            && start.elapsed() > target.timeout + PAUSE_MIN
        {
            return Err(ScrapeError::Paused);
        }
        let page = page?;

        // The tracked series must stay as they are if the batch does not fit in the memory budget.
        let mut tracked = self.tracked.clone();
        let decode = move |memory: &mut TelemetryMemory| {
            let (batch, counts) = page.decode(&target, time_ms, &mut tracked, memory)?;
            Ok((batch, (counts, tracked)))
        };
        let (batch, (counts, tracked)) = self
            .metrics
            .run_decoder(self.target.source_name(), decode)
            .await?;
        self.tracked = tracked;
        Ok((batch, counts))
    }

    fn mark_all_stale(&mut self, time_ms: i64) -> Batch {
        let mut batch = Batch::default();
        self.tracked.mark_stale(&mut batch, time_ms);
        batch
    }

    fn summary_batch(&self, time_ms: i64, summary_values: [f64; 5]) -> Batch {
        let mut summary = Batch::default();
        for (name, value) in SUMMARY_METRICS.into_iter().zip(summary_values) {
            let labels = self
                .target
                .labels
                .iter()
                .map(|(name, value)| (&**name, &**value));
            summary.start(&mut Vec::from_iter(labels.chain([(METRIC_NAME, name)])));
            summary.push(Sample { time_ms, value });
        }
        summary
    }

    /// Stores the values of [`SUMMARY_METRICS`] and the samples with one sync. Returns the reason why
    /// samples were dropped.
    async fn store_scrape(
        &self,
        time_ms: i64,
        summary_values: [f64; 5],
        samples: Batch,
    ) -> Option<String> {
        let summary = self.summary_batch(time_ms, summary_values);

        // The summary is first, so that it gets its series before a flood reaches the limit.
        let store_summary = self.metrics.store.append(summary, now_ms());
        let store_samples = self.metrics.store_batch(self.target.source_name(), samples);
        let (_, result) = tokio::join!(biased; store_summary, store_samples);
        result.map_or_else(|error| Some(error.to_string()), |drops| drops.message())
    }

    async fn scrape_once(&mut self, time_ms: i64) {
        let start = Instant::now();
        let mut result = self.read_samples(time_ms).await;

        // If the fault is this node's, the target must not count as down.
        let is_own_fault = match &result {
            Err(ScrapeError::Paused | ScrapeError::Samples(SamplesError::Unavailable(_))) => true,
            Err(ScrapeError::Fetch(_)) => !self.metrics.has_majority_since(start).await,
            _ => false,
        };
        let (batch, counts, error) = match &mut result {
            Ok((decoded, counts)) => (std::mem::take(&mut decoded.batch), *counts, None),
            Err(error) if is_own_fault => {
                self.report.last_error = error.to_string();
                return;
            }
            Err(error) => (
                self.mark_all_stale(time_ms),
                PageCounts::default(),
                Some(error.to_string()),
            ),
        };

        let summary_values = [
            f64::from(error.is_none()),
            self.report.last_scrape_duration,
            counts.scraped as f64,
            counts.kept as f64,
            counts.added as f64,
        ];
        let drop_reason = self.store_scrape(time_ms, summary_values, batch).await;

        self.report.health = if error.is_none() { "up" } else { "down" }.to_owned();
        self.report.last_error = error.or(drop_reason).unwrap_or_default();
        self.report.last_scrape = jiff::Timestamp::from_millisecond(time_ms)
            .unwrap_or_default()
            .to_string();
    }

    /// Returns the time of the next scrape. It can be slightly in the past.
    ///
    /// The times depend only on the target. Scrapes are thus spread over the interval, their
    /// timestamps compress well, and two nodes that overlap during a move store the same ones.
    fn next_time_ms(&self, now_ms: i64) -> i64 {
        let interval_ms = self.target.interval.as_millis() as i64;
        let offset_ms = (self.id % interval_ms as u64) as i64;

        // A timer can fire just before the wall clock reaches its time.
        let was_set_back = self.last_time_ms - now_ms >= interval_ms;
        let after_ms = if was_set_back || self.last_time_ms == 0 {
            now_ms
        } else {
            // A scrape whose timeout equals the interval ends just after the time of the next one.
            // Skipping that one would halve the samples of an outage.
            let overrun_ms_max = (interval_ms / 4).min(PAUSE_MIN.as_millis() as i64);
            (now_ms - overrun_ms_max).max(self.last_time_ms)
        };
        let wait_ms = interval_ms - (after_ms - offset_ms).rem_euclid(interval_ms);

        // A node that has just started should soon have something to show.
        if self.last_time_ms == 0 && matches!(self.target.source, ScrapeSource::Own(_)) {
            return after_ms + wait_ms.min(FIRST_OWN_SCRAPE_MS);
        }
        after_ms + wait_ms
    }

    fn publish_report(&self) {
        let report = TargetReport {
            scrape_pool: self.target.pool.clone(),
            discovered_labels: self.target.discovered_labels.clone(),
            scrape_interval: format_duration(self.target.interval.as_millis() as i64),
            scrape_timeout: format_duration(self.target.timeout.as_millis() as i64),
            ..self.report.clone()
        };
        self.metrics.targets.lock().reports.insert(self.id, report);
    }

    /// Scrapes the target at each interval while it is assigned to this node.
    pub(super) async fn run(mut self, mut assignment: watch::Receiver<Assignment>) {
        let is_removed = loop {
            match &*assignment.borrow_and_update() {
                Assignment::Scrape(target) => self.target = target.clone(),
                Assignment::Moved => break false,
                Assignment::Removed => break true,
            }
            self.publish_report();

            let now_ms = now_ms();
            let time_ms = self.next_time_ms(now_ms);
            let pause = Duration::from_millis((time_ms - now_ms).max(0) as u64);
            match tokio::time::timeout(pause, assignment.changed()).await {
                Ok(Ok(())) => continue,
                Ok(Err(_)) => break false,
                Err(_) => self.last_time_ms = time_ms,
            }

            // After a pause, the page would be stored with a time long before its values.
            let delay_ms = crate::service::now_ms() - time_ms;
            if delay_ms > PAUSE_MIN.max(self.target.interval / 2).as_millis() as i64 {
                continue;
            }

            // Changes other than that of the interval do not wake the task.
            if let Assignment::Scrape(target) = &*assignment.borrow() {
                self.target = target.clone();
            }
            self.scrape_once(time_ms).await;
        };

        self.metrics.targets.lock().reports.remove(&self.id);
        if is_removed && self.last_time_ms != 0 {
            self.end_series().await;
        }
    }

    /// Marks the series of a removed target as stale, unless another target continues them. That
    /// happens if only the URL has changed, or if the target returns.
    async fn end_series(&mut self) {
        let time_ms = now_ms().max(self.last_time_ms + 1);
        // A successor starts its first scrape within one interval, and finishes it within another.
        tokio::time::sleep(SUCCESSOR_WAIT_MAX.min(2 * self.target.interval)).await;

        let continued = self.find_continued_series().await;
        let summary = self.summary_batch(time_ms, [STALE_MARKER; 5]);
        let page = self.mark_all_stale(time_ms);
        let mut markers = Batch::default();
        for series in summary.series().chain(page.series()) {
            if !continued.contains(series.key) {
                markers.push_series(series);
            }
        }

        let source = self.target.source_name();
        let _ = self.metrics.store_batch(source, markers).await;
    }

    /// Returns the keys of the series with this target's labels that have a sample after its last
    /// scrape, on any node. A series that this misses only gets a gap in its history, because the
    /// marker is older than its next sample.
    async fn find_continued_series(&self) -> HashSet<String> {
        let labels = self.target.labels.iter();
        let matchers = Vec::from_iter(
            labels.filter_map(|(name, value)| Matcher::new(name, Operator::Equal, value).ok()),
        );
        let selection = Selection::new(&matchers, self.last_time_ms + 1..=i64::MAX);
        let (responses, _) = self
            .metrics
            .gather_from_all_nodes::<Vec<(String, IgnoredAny)>>(PeerRequest::LastSamples(
                (&selection).into(),
            ))
            .await;

        let samples = responses.into_iter().flat_map(|(_, samples)| samples);
        samples.map(|(key, _)| key).collect()
    }
}
