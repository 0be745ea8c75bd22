//! Receives metrics from SOFALookout clients for the metrics store, and also exposes them in the
//! Prometheus format.
//!
//! A client reports its values once per step (reporting interval). Counters are accumulated here.
//!
//! Source:
//! sofastack/sofa-lookout:client/lookout-client/lookout-reg-server/.../LookoutMeasurement.java,
//! .../poller/AddressService.java

mod page;
mod report;
mod steps;

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use diwan_core_http::server::content_encoding;
use diwan_core_metrics::Format;
use diwan_wire_hash::fnv1a;
use diwan_wire_samples::{Batch, Delta, METRIC_NAME, Sample};
use parking_lot::Mutex;

use super::{CompressedBody, IngestError, IngestProtocol, REQUEST_BYTES_MAX, TraceService};
use page::MetricFamilies;
use report::ReportedMetric;
use steps::StepLengths;

/// Number of recent reports whose repetition is recognised.
const REMEMBERED_REPORTS: usize = 1_000;
/// Minutes that a client without an application name must wait before it retries.
const WAIT_MINUTES: &str = "5";

/// Error in the body of a SOFALookout client's report.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReportError {
    #[error(transparent)]
    NotUtf8(#[from] std::str::Utf8Error),
    #[error("invalid JSON object number {number}: {reason}")]
    Json { number: usize, reason: String },
    #[error(transparent)]
    Samples(#[from] diwan_wire_samples::Error),
}

/// The state of the gateway.
#[derive(Debug, Default)]
pub(super) struct LookoutMetrics {
    state: Mutex<GatewayState>,
}

#[derive(Debug, Default)]
struct GatewayState {
    page: MetricFamilies,
    steps: StepLengths,
    /// The hashes of the recent reports, the newest last.
    recent_reports: VecDeque<u64>,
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

/// Takes a client's report, and stores its samples if the node has a metrics store.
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

    let body = CompressedBody {
        bytes: body,
        encoding: content_encoding(&headers).to_owned(),
    };
    let gateway = observe.metrics.clone();
    let decode = move |report: Bytes| {
        let batch = gateway.apply_body(&report, &instance);
        batch.map_err(|error| IngestError::Malformed(error.to_string()))
    };

    let store = async {
        let (batch, _memory) = observe.decode_request(body, decode).await?;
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
    match tokio::task::spawn_blocking(move || observe.metrics.render_page()).await {
        Ok(text) => (kind, text).into_response(),
        Err(error) => IngestError::Unavailable(error.to_string()).into_text_response(),
    }
}

/// Decodes the tab-separated JSON objects of a report one at a time. Keeping them all would take 70
/// times their size.
fn read_metrics(text: &str) -> impl Iterator<Item = Result<ReportedMetric, ReportError>> {
    let objects = text.split('\t').filter(|object| !object.trim().is_empty());
    objects.zip(1..).map(|(object, number)| {
        let invalid = |reason: &dyn ToString| ReportError::Json {
            number,
            reason: reason.to_string(),
        };
        diwan_wire_limits::check_json(object.as_bytes()).map_err(|error| invalid(&error))?;
        serde_json::from_str(object)
            .map(ReportedMetric)
            .map_err(|error| invalid(&error))
    })
}

/// Adds the samples of a metric. `instance` keeps the hosts of one application apart.
fn add_samples(
    metric: &ReportedMetric,
    instance: &str,
    (step_ms, is_new): (i64, bool),
    batch: &mut Batch,
) -> Result<(), diwan_wire_samples::Error> {
    let time_ms = metric
        .time_ms()
        .unwrap_or_else(|| diwan_core_clock::unix_ms() as i64);
    let delta = Delta {
        start_ms: Some(time_ms - step_ms),
        previous: None,
        is_new,
    };

    let labels = metric.labels();
    let labels = labels.iter().take(diwan_wire_samples::key::LABELS_MAX);
    let mut labels = Vec::from_iter(labels.map(|(name, value)| (&**name, &**value)));
    if labels.iter().all(|(name, _)| *name != "instance") {
        labels.push(("instance", instance));
    }

    for measurement in metric.measurements(step_ms) {
        batch.start(&mut [&labels[..], &[(METRIC_NAME, &*measurement.name)]].concat());
        batch.set_delta(measurement.is_counter.then_some(delta));
        batch.push(Sample {
            time_ms,
            value: measurement.value,
        });
        batch.check_size()?;
    }
    Ok(())
}

impl GatewayState {
    /// Remembers a report, and returns whether it repeats a recent one.
    fn is_repeated(&mut self, body: &[u8], instance: &str) -> bool {
        let hash = fnv1a(instance.bytes().chain(body.iter().copied()));
        let is_repeated = self.recent_reports.contains(&hash);
        if self.recent_reports.len() == REMEMBERED_REPORTS {
            self.recent_reports.pop_front();
        }
        self.recent_reports.push_back(hash);
        is_repeated
    }
}

impl LookoutMetrics {
    /// Applies a report, and returns its samples. No value is applied if any object is invalid.
    pub(super) fn apply_body(&self, body: &[u8], instance: &str) -> Result<Batch, ReportError> {
        let text = std::str::from_utf8(body)?;
        let mut state = self.state.lock();

        // Any counter of the report can reveal the step that its summaries need.
        let mut has_exact_time = false;
        let mut has_timer = false;
        for metric in read_metrics(text) {
            let metric = metric?;
            state.steps.observe(instance, &metric);
            has_exact_time |= metric.has_exact_step_time();
            has_timer |= metric.has_timer();
        }

        // Two equal reports with nothing but timers are two steps with the same values.
        let is_always_new = has_timer && !has_exact_time;
        let mut batch = Batch::default();
        for metric in read_metrics(text) {
            let metric = metric?;
            let step_ms = state.steps.step_ms(instance, &metric);
            add_samples(&metric, instance, (step_ms, is_always_new), &mut batch)?;
        }

        if is_always_new || !state.is_repeated(body, instance) {
            for metric in read_metrics(text) {
                let metric = metric?;
                let step_ms = state.steps.step_ms(instance, &metric);
                let measurements = Vec::from_iter(metric.measurements(step_ms));
                state
                    .page
                    .apply_measurements(&metric.labels(), &measurements);
            }
        }
        Ok(batch)
    }

    pub(super) fn render_page(&self) -> String {
        self.state.lock().page.render_page()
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
    fn counters_accumulate_each_report_once() {
        let metrics = LookoutMetrics::default();
        metrics.apply_body(CAPTURED_BODY.as_bytes(), "").unwrap();
        metrics.apply_body(CAPTURED_BODY.as_bytes(), "").unwrap();
        let next = CAPTURED_BODY.replace("05:37:38", "05:37:40");
        metrics.apply_body(next.as_bytes(), "").unwrap();

        let text = metrics.render_page();
        for line in [
            "shop_stock{app=\"shop\",region=\"north\"} 42",
            "# TYPE shop_orders_total counter",
            "shop_orders_total{app=\"shop\",region=\"north\"} 108",
            "shop_orders_rate{app=\"shop\",region=\"north\"} 27",
            "shop_pay_seconds_total{app=\"shop\",region=\"north\"} 0.5",
            "lookout_scheduler_poller_skipped_total{app=\"shop\"} 6",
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

    /// Reports a summary at each second of the minute, and returns the amounts of the reports.
    fn summary_amounts(seconds: &[u32], rate: f64, other_object: &str) -> Vec<f64> {
        let metrics = LookoutMetrics::default();
        let report = |second: &u32| {
            let time = format!("2026-12-20T05:37:{second:02}+00:00");
            let summary = format!(
                r#"{{"time":"{time}","tags":{{"_type_":"d"}},"a":{{"totalAmount":{rate}}}}}"#
            );
            let body = format!("{summary}\t{other_object}");
            let batch = metrics.apply_body(body.as_bytes(), "").unwrap();
            batch.series().next().unwrap().samples[0].value
        };
        seconds.iter().map(report).collect()
    }

    #[test]
    fn the_rate_of_a_summary_is_multiplied_by_the_inferred_step() {
        assert_eq!(summary_amounts(&[0, 30], 27.5, ""), [825.0, 825.0]);
        assert_eq!(summary_amounts(&[5, 10, 15], 2.0, ""), [10.0; 3]);

        let counter = r#"{"tags":{"_type_":"c"},"b":{"count":6,"rate":0.6}}"#;
        assert_eq!(summary_amounts(&[0], 2.0, counter), [20.0]);
    }

    #[test]
    fn two_equal_steps_of_a_timer_with_the_same_time_both_count() {
        let metrics = LookoutMetrics::default();
        let timer = CAPTURED_BODY.split('\t').nth(2).unwrap();
        for _ in 0..2 {
            let batch = metrics.apply_body(timer.as_bytes(), "").unwrap();
            assert!(
                batch
                    .series()
                    .filter_map(|series| series.delta)
                    .all(|delta| delta.is_new)
            );
        }
        assert!(metrics.render_page().contains("region=\"north\"} 0.5\n"));
    }
}
