//! The admin API's list of exemplars, which leads from a chart to traces.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use axum::Json;
use diwan_storage_spool::Endpoint;
use diwan_wire_admin::ApiError;
use diwan_wire_admin::metrics::{ExemplarList, ExemplarQuery, TraceExemplar};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_samples::key;
use serde::Deserialize;

use super::Parameters;
use super::admin::{reserve_for_conversion, to_api_error};
use super::remote::RemoteResponse;
use crate::Metrics;
use crate::service::now_ms;

/// Number of equal parts of the period. Each has at most one exemplar, so that a chart stays
/// readable.
const SLOTS: i64 = 60;
/// The names that client libraries give the label with the trace ID.
const TRACE_LABELS: [&str; 4] = ["trace_id", "traceID", "traceId", "TraceID"];

type Labels = BTreeMap<String, String>;

#[derive(Deserialize)]
struct RemoteExemplar {
    labels: Labels,
    value: String,
    timestamp: f64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RemoteSeries {
    series_labels: Labels,
    exemplars: Vec<RemoteExemplar>,
}

/// A response of `metrics.remote_query`.
#[derive(Deserialize)]
struct RemoteExemplars {
    data: Option<Vec<RemoteSeries>>,
    #[serde(default)]
    warnings: Vec<String>,
}

/// The exemplar with the highest value in each part of a period.
struct HighestExemplars {
    range_ms: RangeInclusive<i64>,
    by_slot: BTreeMap<i64, TraceExemplar>,
}

impl HighestExemplars {
    fn new(range_ms: RangeInclusive<i64>) -> Self {
        Self {
            range_ms,
            by_slot: BTreeMap::new(),
        }
    }

    /// Ignores an exemplar that names no trace or cannot be drawn.
    fn add(&mut self, series: &Labels, labels: &Labels, time_ms: i64, value: &str) {
        let Some(trace) = TRACE_LABELS.iter().find_map(|name| labels.get(*name)) else {
            return;
        };
        let Some(value) = value.parse().ok().filter(|value: &f64| value.is_finite()) else {
            return;
        };
        if !self.range_ms.contains(&time_ms) {
            return;
        }

        let start_ms = *self.range_ms.start();
        let slot_ms = self.range_ms.end().saturating_sub(start_ms) / SLOTS + 1;
        let slot = time_ms.saturating_sub(start_ms) / slot_ms;
        let highest = self.by_slot.get(&slot);
        if highest.is_none_or(|highest| highest.value < value) {
            let exemplar = TraceExemplar {
                labels: series.clone(),
                trace: trace.clone(),
                time_ms,
                value,
            };
            self.by_slot.insert(slot, exemplar);
        }
    }

    fn into_list(self, warnings: Vec<String>) -> ExemplarList {
        ExemplarList {
            exemplars: self.by_slot.into_values().collect(),
            warnings,
        }
    }
}

fn labels_of_key(key: &str) -> Labels {
    let labels = key::labels(key).map(|(name, value)| (name.to_owned(), value.to_owned()));
    labels.collect()
}

async fn read_local_exemplars(
    metrics: &Metrics,
    parameters: &Parameters,
    mut highest: HighestExemplars,
) -> Result<ExemplarList, ApiError> {
    let found = metrics.find_exemplars(parameters).await;
    let (exemplars, warnings) = found.map_err(to_api_error)?;

    let select = move || {
        for series_exemplars in exemplars.chunk_by(|left, right| left.0 == right.0) {
            let series = labels_of_key(&series_exemplars[0].0);
            for (_, time_ms, labels, value) in series_exemplars {
                highest.add(&series, &labels_of_key(labels), *time_ms, value);
            }
        }
        highest.into_list(warnings.into_iter().collect())
    };
    let list = tokio::task::spawn_blocking(select).await;
    list.map_err(ApiError::internal)
}

async fn read_remote_exemplars(
    metrics: &Metrics,
    remote: &Endpoint,
    parameters: &Parameters,
    mut highest: HighestExemplars,
) -> Result<ExemplarList, ApiError> {
    let response = metrics.forward_query(remote, ("query_exemplars", None), parameters);
    let RemoteResponse { body, mut memory } = response.await.map_err(to_api_error)?;
    reserve_for_conversion(&mut memory, &body)?;

    let select = move || {
        let RemoteExemplars { data, warnings } = serde_json::from_slice(&body)?;
        for series in data.unwrap_or_default() {
            for exemplar in series.exemplars {
                let time_ms = (exemplar.timestamp * 1e3).round() as i64;
                highest.add(
                    &series.series_labels,
                    &exemplar.labels,
                    time_ms,
                    &exemplar.value,
                );
            }
        }
        Ok::<_, serde_json::Error>(highest.into_list(warnings))
    };
    let list = tokio::task::spawn_blocking(select).await;
    list.map_err(ApiError::internal)?
        .map_err(|reason| ApiError::unavailable(format!("cannot read the exemplars: {reason}")))
}

pub(super) async fn list_exemplars(metrics: Metrics, call: ApiRequest) -> Reply<ExemplarList> {
    let request: ExemplarQuery = call.query()?;
    if request.since_ms < 0 {
        return Err(ApiError::invalid_field("since_ms", "must not be negative"));
    }

    let end_ms = request.time_ms.unwrap_or_else(now_ms);
    let start_ms = end_ms.saturating_sub(request.since_ms);
    let seconds = |ms: i64| (ms as f64 / 1e3).to_string();
    let pairs = [
        ("query", request.query),
        ("start", seconds(start_ms)),
        ("end", seconds(end_ms)),
    ];
    let parameters = Parameters(pairs.map(|(name, value)| (name.to_owned(), value)).into());

    let highest = HighestExemplars::new(start_ms..=end_ms);
    let list = match &metrics.options.remote_query {
        Some(remote) => read_remote_exemplars(&metrics, remote, &parameters, highest).await?,
        None => read_local_exemplars(&metrics, &parameters, highest).await?,
    };
    Ok(Json(list))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slot_keeps_its_highest_exemplar_with_a_trace() {
        let mut highest = HighestExemplars::new(0..=60_000);
        for (label, trace, time_ms, value) in [
            ("trace_id", "low", 10, "1"),
            ("traceID", "high", 20, "3"),
            ("trace_id", "middle", 30, "2"),
            ("span_id", "no trace", 40, "9"),
            ("trace_id", "infinite", 50, "+Inf"),
            ("trace_id", "last", 60_000, "0.5"),
            ("trace_id", "late", 60_001, "9"),
        ] {
            let labels = Labels::from([(label.to_owned(), trace.to_owned())]);
            highest.add(&Labels::new(), &labels, time_ms, value);
        }

        let exemplars = highest.into_list(Vec::new()).exemplars;
        let traces = Vec::from_iter(exemplars.iter().map(|exemplar| &*exemplar.trace));
        assert_eq!(traces, ["high", "last"]);
    }
}
