//! Turns the discovered addresses of a job into targets.
//!
//! Source: prometheus/prometheus:scrape/target.go

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_promql::parse_duration_ms;
use diwan_storage_spool::Endpoint;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::client::TargetClient;
use super::target::{ScrapeSource, Target};
use crate::prometheus_file::{
    ADDRESS_LABEL, LabelSet, RelabelError, ScrapeJob, TargetGroup, apply_relabelling,
};
use crate::rules::INTERVAL_MS_MIN;

const INTERVAL_LABEL: &str = "__scrape_interval__";
const TIMEOUT_LABEL: &str = "__scrape_timeout__";
const PATH_LABEL: &str = "__metrics_path__";
const SCHEME_LABEL: &str = "__scheme__";
const PARAMETER_PREFIX: &str = "__param_";

const TARGETS_PER_JOB_MAX: usize = 10_000;
/// Maximum number of a job's dropped targets, and of its errors, that are kept for display.
const EXAMPLES_MAX: usize = 20;

/// The characters that Go escapes in a path.
const ESCAPED_IN_PATH: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~')
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'@');

#[derive(Debug, thiserror::Error)]
enum ResolveError {
    #[error(transparent)]
    Relabel(#[from] RelabelError),
    #[error("{0:?} is not an address of the form HOST:PORT, or its scheme is not http or https")]
    Address(String),
    #[error("its interval or timeout is invalid")]
    Timing,
}

/// The outcome of discovery for one job.
#[derive(Default)]
pub(crate) struct JobTargets {
    pub(super) active: Vec<Arc<Target>>,
    /// The labels of some targets that relabelling has dropped.
    pub(super) dropped: Vec<LabelSet>,
    pub(super) dropped_count: usize,
    pub(super) errors: Vec<String>,
}

/// Formats a duration as Prometheus does, such as `1m30s`.
pub(super) fn format_duration(mut remaining_ms: i64) -> String {
    let mut text = String::new();
    for (unit, unit_ms) in [
        ("d", 86_400_000),
        ("h", 3_600_000),
        ("m", 60_000),
        ("s", 1_000),
        ("ms", 1),
    ] {
        if remaining_ms >= unit_ms {
            text += &format!("{}{unit}", remaining_ms / unit_ms);
            remaining_ms %= unit_ms;
        }
    }
    text
}

/// Returns the labels of an address before relabelling.
fn discovered_labels(job: &ScrapeJob, group: &TargetGroup, address: &str) -> LabelSet {
    let mut labels = group.labels.clone();
    labels.insert(ADDRESS_LABEL.to_owned(), address.to_owned());
    labels.retain(|_, value| !value.is_empty());

    let settings = [
        ("job", job.name.clone()),
        (INTERVAL_LABEL, format_duration(job.interval_ms)),
        (TIMEOUT_LABEL, format_duration(job.timeout_ms)),
        (PATH_LABEL, job.path.clone()),
        (SCHEME_LABEL, job.scheme.clone()),
    ];
    for (name, value) in settings {
        labels.entry(name.to_owned()).or_insert(value);
    }
    for (name, values) in &job.parameters {
        if let Some(value) = values.first() {
            labels
                .entry(format!("{PARAMETER_PREFIX}{name}"))
                .or_insert_with(|| value.clone());
        }
    }
    labels
}

/// Removes the query of a discovery server's URL, which can contain a token.
fn labels_for_display(mut labels: LabelSet) -> LabelSet {
    if let Some(url) = labels.get_mut("__meta_url") {
        url.truncate(url.find('?').unwrap_or(url.len()));
    }
    labels
}

/// Returns the query of a target's URL. A label replaces the first value of its parameter.
fn build_query(job: &ScrapeJob, labels: &LabelSet) -> String {
    let mut parameters = job.parameters.clone();
    for (label, value) in labels {
        if let Some(name) = label.strip_prefix(PARAMETER_PREFIX) {
            let values = parameters.entry(name.to_owned()).or_default();
            values.splice(..values.len().min(1), [value.clone()]);
        }
    }

    let pairs = parameters
        .iter()
        .flat_map(|(name, values)| values.iter().map(move |value| (name, value)));
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs)
        .finish()
}

fn build_endpoint(job: &ScrapeJob, labels: &LabelSet) -> Result<Endpoint, ResolveError> {
    let [scheme, address, path] = [SCHEME_LABEL, ADDRESS_LABEL, PATH_LABEL]
        .map(|name| labels.get(name).map_or("", String::as_str));
    let path = utf8_percent_encode(path.strip_prefix('/').unwrap_or(path), ESCAPED_IN_PATH);
    let query = build_query(job, labels);
    let separator = if query.is_empty() { "" } else { "?" };

    let has_valid_port =
        |(_, port): (&str, &str)| port.ends_with(']') || port.parse::<u16>().is_ok();
    let is_address = !address.contains(['/', '?', '#', '@'])
        && address.rsplit_once(':').is_none_or(has_valid_port);
    let endpoint = Endpoint::parse(
        &format!("{scheme}://{address}/{path}{separator}{query}"),
        "",
    )
    .ok();

    // The part before an `@` would be a password.
    let shown_address = address.rsplit('@').next().unwrap_or_default();
    endpoint
        .filter(|_| is_address)
        .ok_or_else(|| ResolveError::Address(format!("{shown_address:.200}")))
}

/// Returns the interval and the timeout that a target's labels specify.
fn read_timing(labels: &LabelSet) -> Option<(Duration, Duration)> {
    let interval_ms = parse_duration_ms(labels.get(INTERVAL_LABEL)?)?;
    let timeout_ms = parse_duration_ms(labels.get(TIMEOUT_LABEL)?)?;
    let is_valid = interval_ms >= INTERVAL_MS_MIN && (1..=interval_ms).contains(&timeout_ms);
    is_valid.then(|| {
        (
            Duration::from_millis(interval_ms as u64),
            Duration::from_millis(timeout_ms as u64),
        )
    })
}

/// Returns `None` if relabelling drops the target.
fn resolve_target(
    job: &ScrapeJob,
    discovered_labels: &LabelSet,
    client: &Arc<TargetClient>,
) -> Result<Option<Target>, ResolveError> {
    let mut labels = discovered_labels.clone();
    if !apply_relabelling(&job.relabelling, &mut labels)? {
        return Ok(None);
    }

    let endpoint = build_endpoint(job, &labels)?;
    let (interval, timeout) = read_timing(&labels).ok_or(ResolveError::Timing)?;
    let address = labels.remove(ADDRESS_LABEL).unwrap_or_default();
    labels.entry("instance".to_owned()).or_insert(address);
    labels.retain(|name, _| !name.starts_with("__"));

    Ok(Some(Target {
        pool: job.name.clone(),
        source: ScrapeSource::Http(endpoint, client.clone()),
        labels: labels.into_iter().collect(),
        discovered_labels: labels_for_display(discovered_labels.clone()),
        interval,
        timeout,
        page: job.page.clone(),
    }))
}

/// Relabels each address of a job. Addresses that end with the same labels and URL are one target.
pub(crate) fn resolve_job<'a>(
    job: &ScrapeJob,
    groups: impl Iterator<Item = &'a TargetGroup>,
    client: &Arc<TargetClient>,
) -> JobTargets {
    let mut result = JobTargets::default();
    let mut targets = BTreeMap::new();
    for (group, address) in
        groups.flat_map(|group| group.addresses.iter().map(move |address| (group, address)))
    {
        if targets.len() == TARGETS_PER_JOB_MAX {
            result.errors.insert(
                0,
                format!("only its first {TARGETS_PER_JOB_MAX} targets are scraped"),
            );
            break;
        }

        let labels = discovered_labels(job, group, address);
        match resolve_target(job, &labels, client) {
            Ok(Some(target)) => drop(targets.entry(target.id()).or_insert(target)),
            Ok(None) => {
                result.dropped_count += 1;
                result.dropped.push(labels_for_display(labels));
            }
            Err(error) => result
                .errors
                .push(format!("a target is not scraped: {error}")),
        }
        result.dropped.truncate(EXAMPLES_MAX);
        result.errors.truncate(EXAMPLES_MAX);
    }

    // As in Prometheus, all targets of a job that exceeds `target_limit` count as down.
    let is_over_limit = job
        .page
        .limits
        .targets
        .is_some_and(|limit| targets.len() > limit);
    for mut target in targets.into_values() {
        if is_over_limit && let ScrapeSource::Http(endpoint, _) = target.source {
            target.source = ScrapeSource::OverLimit(endpoint);
        }
        result.active.push(Arc::new(target));
    }
    result
}
