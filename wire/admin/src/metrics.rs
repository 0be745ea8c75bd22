//! The metrics store, below `/metrics/v1`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A PromQL expression and the times at which it is evaluated.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MetricsQuery {
    pub query: String,
    /// The time of the last evaluation, in milliseconds since the Unix epoch. The default is now.
    pub time_ms: Option<i64>,
    /// The length of the period before `time_ms`. Without it, there is one evaluation.
    pub since_ms: Option<i64>,
    /// The time between evaluations. The default gives 240 steps of at least one second.
    pub step_ms: Option<i64>,
    /// Maximum number of series.
    pub limit: Option<u64>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct QueryResult {
    /// The series of the result. A scalar or a string is one series without labels.
    pub series: Vec<ResultSeries>,
    /// The reasons why the result may be incomplete or not what was intended.
    pub warnings: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ResultSeries {
    pub labels: BTreeMap<String, String>,
    pub times_ms: Vec<i64>,
    /// The value at each time. They are strings, because JSON has no `NaN` or `+Inf`.
    pub values: Vec<String>,
}

/// Selects the exemplars of the series that a PromQL expression reads.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ExemplarQuery {
    pub query: String,
    /// The end of the period, in milliseconds since the Unix epoch. The default is now.
    pub time_ms: Option<i64>,
    /// The length of the period.
    pub since_ms: i64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ExemplarList {
    /// The exemplar with the highest value in each sixtieth of the period, the oldest first.
    pub exemplars: Vec<TraceExemplar>,
    /// The reasons why exemplars may be missing.
    pub warnings: Vec<String>,
}

/// One observed value, with the trace in which it was observed.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TraceExemplar {
    /// The labels of the series.
    pub labels: BTreeMap<String, String>,
    /// The ID of the trace.
    pub trace: String,
    pub time_ms: i64,
    pub value: f64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct MetricsStatus {
    pub nodes: Vec<NodeMetricsStatus>,
    /// One message for each node that has not responded.
    pub warnings: Vec<String>,
}

/// The metrics store of one node. Counters start at zero when the node starts.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NodeMetricsStatus {
    pub node: String,
    /// Number of series that have received a sample since the last block was written.
    pub series: u64,
    /// Number of samples on disk.
    pub samples: u64,
    pub bytes: u64,
    pub blocks: u64,
    /// Number of corrupt blocks and log records found.
    pub corrupt: u64,
    /// Number of samples stored since the start.
    pub stored: u64,
    /// Dropped samples by reason.
    pub dropped: BTreeMap<String, u64>,
    pub sources: BTreeMap<String, SourceCounts>,
    /// The numbers of series of the ten largest metrics.
    pub largest: BTreeMap<String, u64>,
    /// The numbers of series of the ten largest jobs.
    pub largest_jobs: BTreeMap<String, u64>,
    /// The numbers of values of the ten labels that have the most.
    pub largest_labels: BTreeMap<String, u64>,
    /// Number of targets that the node scrapes, including itself.
    pub targets: u64,
    pub failing_targets: u64,
    /// The reasons why targets of `prometheus.yml` may be missing or outdated.
    pub discovery_errors: Vec<String>,
    /// Present if `metrics.remote_write` is set.
    pub remote_write: Option<Forwarding>,
}

/// The requests or scrapes of one source of samples.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SourceCounts {
    pub requests: u64,
    /// Requests that could not be decoded or were too large.
    pub malformed: u64,
    /// Requests that were rejected because the store was overloaded or its disk failed.
    pub unavailable: u64,
    /// Number of samples received, including the dropped ones.
    pub samples: u64,
    /// The last reason why a request was rejected or a sample was dropped.
    pub last_error: Option<String>,
}

/// The state of the buffer for a remote target.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Forwarding {
    pub queued_bytes: u64,
    /// Size of the data that was dropped because the buffer was full.
    pub dropped_bytes: u64,
    /// Requests that were dropped because the target rejected them for good. A rejected request is
    /// first divided until the rejected samples are alone.
    pub rejected_requests: u64,
    /// The reason why the last request failed, if it did.
    pub error: Option<String>,
}

/// A request to delete all samples of some series.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SeriesDeletion {
    /// A PromQL selector such as `requests_total{job="search"}`.
    pub selector: String,
    /// Whether to only count the series.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DeletedSeries {
    /// The number of selected series on each node that has finished.
    pub series: BTreeMap<String, u64>,
    /// One message for each node that may still have the series. The request can be repeated.
    pub errors: Vec<String>,
}

/// The cluster's `prometheus.yml`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PrometheusFileText {
    pub text: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PrometheusFileSummary {
    /// The names of the scrape jobs.
    pub jobs: Vec<String>,
    pub ignored_keys: Vec<IgnoredKey>,
}

/// A key of `prometheus.yml` that has no effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct IgnoredKey {
    pub line: u32,
    pub key: String,
    /// The behaviour that applies instead, or the setting that replaces the key.
    pub advice: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ScrapeTargetList {
    pub targets: Vec<ScrapeTargetStatus>,
    /// The reasons why targets may be missing.
    pub warnings: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ScrapeTargetStatus {
    /// The node that scrapes the target.
    pub node: String,
    pub url: String,
    pub labels: BTreeMap<String, String>,
    /// `up`, `down`, or `unknown` before the first scrape.
    pub health: String,
    /// The reason why the last scrape failed or dropped samples.
    pub error: Option<String>,
}
