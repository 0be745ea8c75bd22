//! Receives metrics from SOFALookout clients for the metrics store, and also exposes them in the
//! Prometheus format.
//!
//! A client reports its values once per step (reporting interval). Counters are accumulated here.
//!
//! Source:
//! sofastack/sofa-lookout:client/lookout-client/lookout-reg-server/.../LookoutMeasurement.java,
//! .../poller/AddressService.java

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use diwan_core_http::server::{content_encoding, decompress};
use diwan_core_metrics::{Format, Text};
use diwan_wire_samples::{Batch, METRIC_NAME};
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::{IngestError, IngestProtocol, REQUEST_BYTES_MAX, TraceService};

/// Maximum number of series. New series beyond it are dropped.
const SERIES_MAX: usize = 50_000;
/// Maximum number of series per metric name, so that one high-cardinality metric cannot displace
/// the others.
const SERIES_PER_NAME_MAX: usize = 5_000;
/// Maximum size of a series' name and labels. Every series has its own copy of the labels.
const SERIES_BYTES_MAX: usize = 4 << 10;
/// Time without updates after which a series is removed.
const SERIES_IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// Minutes that a client without an application name must wait before it retries.
const WAIT_MINUTES: &str = "5";
/// Tags that describe how a metric was reported. They are not exported as labels.
const TRANSPORT_TAGS: [&str; 2] = ["_type_", "priority"];

/// Error in the body of a SOFALookout client's report.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReportError {
    #[error(transparent)]
    NotUtf8(#[from] std::str::Utf8Error),
    #[error("invalid JSON object number {number}: {reason}")]
    Json { number: usize, reason: String },
    #[error("{0}")]
    Samples(String),
}

/// Latest metric values from all clients.
#[derive(Debug, Default)]
pub(super) struct LookoutMetrics {
    families: Mutex<MetricFamilies>,
    /// Limits the blocking work to one request at a time, which bounds its memory.
    work_lock: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug, Default)]
struct MetricFamilies {
    by_name: BTreeMap<String, MetricFamily>,
    series: usize,
    dropped_samples: u64,
    last_sweep: Option<Instant>,
}

#[derive(Debug)]
struct MetricFamily {
    is_counter: bool,
    series: BTreeMap<Vec<(String, String)>, LatestSample>,
}

#[derive(Debug)]
struct LatestSample {
    value: f64,
    /// Timestamp of the reporting step, as sent by the client.
    step: String,
    updated_at: Instant,
}

impl TraceService {
    /// Returns the routes of the SOFALookout gateway, and `/metrics` for Prometheus.
    pub fn lookout_routes(&self) -> Router {
        Router::new()
            // Clients send a GET request first, as a health check.
            .route("/datas", get(async || StatusCode::OK).post(ingest_metrics))
            .route("/metrics", get(serve_metrics))
            .layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX))
            .with_state(self.clone())
    }
}

async fn ingest_metrics(
    State(observe): State<TraceService>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    if headers.get("app").is_none_or(|app| app.is_empty()) {
        let wait = [("wait-minutes", WAIT_MINUTES)];
        return (StatusCode::FORBIDDEN, wait, "the App header is required\n").into_response();
    }

    let protocol_index = IngestProtocol::Lookout as usize;
    observe.received.requests[protocol_index].fetch_add(1, Relaxed);
    let instance = headers
        .get("client-ip")
        .and_then(|value| value.to_str().ok());
    let instance = instance.unwrap_or_default().to_owned();

    let add = move |metrics: &LookoutMetrics| {
        let body = decompress(content_encoding(&headers), body)?;
        metrics
            .apply_body(&body, &instance)
            .map_err(|error| IngestError::Malformed(error.to_string()))
    };
    let store = async {
        let batch = observe.metrics.run_blocking(add).await??;
        if let Some(store) = observe.samples.get()? {
            // The protocol has no partial success. The store counts the samples that it drops.
            store.append("lookout", batch).await?;
        }
        Ok::<(), IngestError>(())
    };

    match store.await {
        Ok(()) => StatusCode::OK.into_response(),
        Err(error @ IngestError::Unavailable(_)) => error.into_text_response(),
        Err(error) => {
            observe.received.malformed[protocol_index].fetch_add(1, Relaxed);
            (StatusCode::BAD_REQUEST, format!("{error}\n")).into_response()
        }
    }
}

/// Serves the metrics in the Prometheus text format. OpenMetrics is not offered: there are no
/// exemplars, and it would merge a client's gauge `a` and counter `a_total` into one family.
async fn serve_metrics(State(observe): State<TraceService>) -> Response {
    let kind = [(header::CONTENT_TYPE, Format::Text.content_type())];
    match observe
        .metrics
        .run_blocking(LookoutMetrics::to_prometheus_text)
        .await
    {
        Ok(text) => (kind, text).into_response(),
        Err(error) => error.into_text_response(),
    }
}

/// Maps a field of a SOFALookout metric to its Prometheus name, whether it is a counter, and its
/// value.
fn map_field(metric: &str, field: &str, value: f64) -> (String, bool, f64) {
    let (prefix, last) = match field.rsplit_once('.') {
        Some((prefix, last)) => (format!("{metric}.{prefix}"), last),
        None => (metric.to_owned(), field),
    };

    let (suffix, is_counter) = match last {
        "value" => ("", false),
        "count" => (".total", true),
        "totalTime" => (".seconds.total", true),
        "totalAmount" => (".amount.total", true),
        "elapPerExec" => (".seconds.mean", false),
        "max" => (".max", false),
        "rate" => (".rate", false),
        other => return (format!("{prefix}.{other}"), false, value),
    };
    (prefix + suffix, is_counter, value)
}

/// Converts `name` to a valid Prometheus name.
fn sanitize_name(name: &str) -> String {
    let is_valid = |char: char| char.is_ascii_alphanumeric() || char == '_';
    let name: String = name
        .chars()
        .map(|char| if is_valid(char) { char } else { '_' })
        .collect();
    if name.starts_with(|first: char| first.is_ascii_digit()) || name.is_empty() {
        format!("_{name}")
    } else {
        name
    }
}

fn read_object(text: &str) -> Result<Map<String, Value>, String> {
    diwan_wire_limits::check_json(text.as_bytes()).map_err(|error| error.to_string())?;
    serde_json::from_str(text).map_err(|error| error.to_string())
}

fn step_timestamp(object: &Map<String, Value>) -> &str {
    object.get("time").and_then(Value::as_str).unwrap_or("")
}

fn object_labels(object: &Map<String, Value>) -> Vec<(String, String)> {
    let tags = object.get("tags").and_then(Value::as_object);
    let mut labels: Vec<(String, String)> = (tags.into_iter().flatten())
        .filter(|(key, _)| !TRANSPORT_TAGS.contains(&key.as_str()))
        .filter_map(|(key, value)| Some((sanitize_name(key), value.as_str()?.to_owned())))
        .collect();
    labels.sort();
    labels.dedup_by(|next, first| next.0 == first.0);
    labels
}

/// Returns the metric, the field and the value of each number in an object.
fn numeric_fields(object: &Map<String, Value>) -> impl Iterator<Item = (&str, &str, f64)> {
    let metrics = object.iter().filter(|(metric, _)| *metric != "tags");
    metrics.flat_map(|(metric, fields)| {
        let fields = fields.as_object().into_iter().flatten();
        fields.filter_map(move |(field, value)| Some((&**metric, &**field, value.as_f64()?)))
    })
}

/// Adds the samples of an object. `instance` keeps the hosts of one application apart.
fn add_samples(
    object: &Map<String, Value>,
    instance: &str,
    batch: &mut Batch,
) -> Result<(), String> {
    let time = step_timestamp(object)
        .parse()
        .unwrap_or_else(|_| jiff::Timestamp::now());

    let labels = object_labels(object);
    let labels = labels.iter().take(diwan_wire_samples::key::LABELS_MAX);
    let mut labels = Vec::from_iter(labels.map(|(name, value)| (&**name, &**value)));
    if labels.iter().all(|(name, _)| *name != "instance") {
        labels.push(("instance", instance));
    }

    for (metric, field, value) in numeric_fields(object) {
        let (name, is_counter, value) = map_field(
            &metric[..metric.floor_char_boundary(SERIES_BYTES_MAX)],
            field,
            value,
        );
        batch.start(&mut [&labels[..], &[(METRIC_NAME, &*sanitize_name(&name))]].concat());
        batch.set_delta(is_counter);
        let value = if is_counter { value.max(0.0) } else { value };
        batch.push(diwan_wire_samples::Sample {
            time_ms: time.as_millisecond(),
            value,
        });
        batch.check_size().map_err(|error| error.to_string())?;
    }

    Ok(())
}

impl LookoutMetrics {
    /// Runs `work` off the node's main thread, so that a large request delays no other role.
    async fn run_blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T, IngestError> {
        let metrics = self.clone();
        let work_lock = self.work_lock.clone().lock_owned().await;
        let task = tokio::task::spawn_blocking(move || {
            let _turn = work_lock;
            work(&metrics)
        });
        let result = task.await;
        result.map_err(|error| IngestError::Unavailable(error.to_string()))
    }

    /// Applies a body of tab-separated JSON objects, and returns its samples. Nothing is applied if
    /// any object is invalid.
    pub(super) fn apply_body(&self, body: &[u8], instance: &str) -> Result<Batch, ReportError> {
        let text = std::str::from_utf8(body)?;
        let objects = || {
            let objects = text
                .split('\t')
                .filter(|object_text| !object_text.trim().is_empty());
            objects.enumerate().map(|(index, object_text)| {
                read_object(object_text).map_err(|error| ReportError::Json {
                    number: index + 1,
                    reason: error.to_string(),
                })
            })
        };

        // Objects are decoded twice, because keeping them all would take 70 times their size.
        let mut batch = Batch::default();
        objects().try_for_each(|object| {
            add_samples(&object?, instance, &mut batch).map_err(ReportError::Samples)
        })?;

        let mut families = self.families.lock();
        for object in objects() {
            families.apply_object(&object?);
        }
        Ok(batch)
    }

    pub(super) fn to_prometheus_text(&self) -> String {
        let mut families = self.families.lock();
        families.remove_idle_series();

        let mut text = Text::default();
        for (name, family) in &families.by_name {
            let kind = if family.is_counter {
                "counter"
            } else {
                "gauge"
            };
            let series = family.series.iter().map(|(labels, sample)| {
                let labels = labels.iter();
                let labels = labels.map(|(key, value)| (key.as_str(), value.clone()));
                (labels.collect(), sample.value)
            });
            text.family(
                (name, kind, "Metric reported by a SOFALookout client"),
                series,
            );
        }

        text.one(
            "diwan_observe_lookout_refused_total",
            "counter",
            "SOFALookout samples dropped because there are too many series or their labels are too long",
            families.dropped_samples,
        );
        text.0
    }
}

impl MetricFamilies {
    fn apply_object(&mut self, object: &Map<String, Value>) {
        let step = step_timestamp(object);
        let labels = object_labels(object);
        let label_bytes = labels
            .iter()
            .map(|(key, value)| size_of::<(String, String)>() + key.len() + value.len());
        let shared_bytes = label_bytes.sum::<usize>() + step.len();

        for (metric, field, value) in numeric_fields(object) {
            if shared_bytes + metric.len() + field.len() > SERIES_BYTES_MAX {
                self.dropped_samples += 1;
            } else {
                self.apply_value(map_field(metric, field, value), &labels, step);
            }
        }
    }

    fn apply_value(
        &mut self,
        (name, is_counter, value): (String, bool, f64),
        labels: &[(String, String)],
        step: &str,
    ) {
        let name = sanitize_name(&name);

        let existing = self.by_name.get(&name);
        if existing.is_none_or(|family| !family.series.contains_key(labels)) {
            if self.is_full(&name) {
                self.remove_idle_series();
            }
            if self.is_full(&name) {
                self.dropped_samples += 1;
                return;
            }
            self.series += 1;
        }

        let family = self.by_name.entry(name).or_insert_with(|| MetricFamily {
            is_counter,
            series: BTreeMap::new(),
        });
        let sample = family
            .series
            .entry(labels.to_vec())
            .or_insert_with(|| LatestSample {
                value: 0.0,
                step: String::new(),
                updated_at: Instant::now(),
            });

        sample.updated_at = Instant::now();
        if !family.is_counter {
            sample.value = value
        } else if sample.step != step || step.is_empty() {
            // Add each step only once, because a repeated step carries the same values.
            sample.value += value.max(0.0)
        }
        step.clone_into(&mut sample.step);
    }

    fn is_full(&self, name: &str) -> bool {
        let series_of_name = self
            .by_name
            .get(name)
            .map_or(0, |family| family.series.len());
        self.series >= SERIES_MAX || series_of_name >= SERIES_PER_NAME_MAX
    }

    fn remove_idle_series(&mut self) {
        const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
        if self
            .last_sweep
            .is_some_and(|time| time.elapsed() < SWEEP_INTERVAL)
        {
            return;
        }

        self.last_sweep = Some(Instant::now());
        self.by_name.retain(|_, family| {
            family
                .series
                .retain(|_, sample| sample.updated_at.elapsed() < SERIES_IDLE_TIMEOUT);
            !family.series.is_empty()
        });
        self.series = self
            .by_name
            .values()
            .map(|family| family.series.len())
            .sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Request body captured from the Java client 1.6.1.
    const CAPTURED_BODY: &str = concat!(
        r#"{"time":"2026-12-20T05:37:38+00:00","tags":{"app":"shop","_type_":"g","region":"north"},"shop.stock":{"value":42.0}}"#,
        "\t",
        r#"{"time":"2026-12-20T05:37:38+00:00","tags":{"app":"shop","_type_":"c","region":"north"},"shop.orders":{"rate":27.0,"count":54}}"#,
        "\t",
        r#"{"time":"2026-12-20T05:37:38+00:00","tags":{"app":"shop","_type_":"t","region":"north"},"shop.pay":{"max":0.014,"elapPerExec":0.013,"totalTime":0.25}}"#,
        "\t",
        r#"{"time":"2026-12-20T05:37:00+00:00","tags":{"app":"shop","_type_":"m"},"lookout.scheduler.poller":{"skipped.rate":0.0,"skipped.count":3}}"#,
    );

    #[test]
    fn counters_accumulate_each_step_once() {
        let metrics = LookoutMetrics::default();
        metrics.apply_body(CAPTURED_BODY.as_bytes(), "").unwrap();
        metrics.apply_body(CAPTURED_BODY.as_bytes(), "").unwrap();
        let next = CAPTURED_BODY.replace("05:37:38", "05:37:40");
        metrics.apply_body(next.as_bytes(), "").unwrap();

        let text = metrics.to_prometheus_text();
        for line in [
            "shop_stock{app=\"shop\",region=\"north\"} 42",
            "# TYPE shop_orders_total counter",
            "shop_orders_total{app=\"shop\",region=\"north\"} 108",
            "shop_orders_rate{app=\"shop\",region=\"north\"} 27",
            "shop_pay_seconds_total{app=\"shop\",region=\"north\"} 0.5",
            "lookout_scheduler_poller_skipped_total{app=\"shop\"} 3",
        ] {
            assert!(
                text.lines().any(|candidate| candidate == line),
                "{line}: {text}"
            );
        }

        let error = metrics
            .apply_body(b"{}\t{\"a\":", "")
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with("invalid JSON object number 2: "),
            "{error}"
        );
    }

    #[test]
    fn number_of_series_is_limited() {
        let mut families = MetricFamilies::default();
        for number in 0..SERIES_MAX + 3 {
            let labels = [("id".to_owned(), number.to_string())];
            families.apply_value((format!("a{}", number % 20), false, 1.0), &labels, "");
        }
        assert_eq!((families.series, families.dropped_samples), (SERIES_MAX, 3));
    }

    #[test]
    fn high_cardinality_metric_does_not_displace_other_metrics() {
        let mut families = MetricFamilies::default();
        for number in 0..SERIES_MAX {
            let labels = [("id".to_owned(), number.to_string())];
            families.apply_value(("a".to_owned(), false, 1.0), &labels, "");
        }
        families.apply_value(("b".to_owned(), false, 1.0), &[], "");
        assert!(families.by_name.contains_key("b"));
        assert_eq!(
            families.dropped_samples as usize,
            SERIES_MAX - SERIES_PER_NAME_MAX
        );
    }
}
