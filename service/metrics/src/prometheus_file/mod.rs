//! Parsing and validation of `prometheus.yml`.
//!
//! As in Prometheus, an unknown key is an error. A key that only Prometheus supports is accepted and
//! reported.
//!
//! Source: prometheus/prometheus:{config/config.go,docs/configuration/configuration.md}

mod applied;
mod http;
mod job;
mod keys;
mod relabel;
mod sources;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use diwan_core_document::Node;
use diwan_wire_admin::metrics::PrometheusFileSummary;

use crate::rules::{FILE_BYTES_MAX, INTERVAL_MS_MIN};
use crate::yaml::{FileError, ObjectFields, ParseResult, error_at_line, parse_yaml};
pub(crate) use applied::read_local_copy;
pub(crate) use http::{Authorization, HttpSettings, Secret};
pub(crate) use job::{PageSettings, ScrapeJob};
use keys::FileReader;
pub(crate) use relabel::{LabelSet, RelabelError, apply_relabelling};
pub(crate) use sources::{
    ADDRESS_LABEL, DiscoverySource, Lookup, RecordType, TargetGroup, parse_target_groups,
};

const JOBS_MAX: usize = 1_000;

/// The parts of the file that have an effect.
#[derive(Debug, Default)]
pub(crate) struct PrometheusFile {
    pub(crate) jobs: Vec<Arc<ScrapeJob>>,
    /// The labels that are added to forwarded samples and to notifications.
    pub(crate) external_labels: Arc<LabelSet>,
    pub(crate) promoted_attributes: Vec<String>,
    pub(crate) summary: PrometheusFileSummary,
    /// The interval of the rule groups that do not specify one.
    pub(crate) evaluation_interval_ms: Option<i64>,
}

/// Returns an interval, unless it is absent or zero.
fn read_interval_ms(fields: &ObjectFields<'_>, key: &str) -> ParseResult<Option<i64>> {
    match fields.duration_ms(key)? {
        0 => Ok(None),
        interval_ms @ INTERVAL_MS_MIN.. => Ok(Some(interval_ms)),
        _ => Err(fields.error_at(key, format_args!("the minimum is {INTERVAL_MS_MIN}ms"))),
    }
}

fn read_external_labels(global: &ObjectFields<'_>) -> ParseResult<LabelSet> {
    const KEY: &str = "external_labels";

    let mut labels = sources::read_labels(global, KEY)?;
    for (name, value) in &mut labels {
        // Prometheus would insert a variable of its own environment, where `$$` stands for `$`.
        if value.replace("$$", "").contains('$') {
            let message =
                format_args!("replace the environment variable in `{name:.100}` with its value");
            return Err(global.error_at(KEY, message));
        }
        *value = value.replace("$$", "$");
    }

    labels.retain(|_, value| !value.is_empty());
    Ok(labels)
}

impl FileReader {
    fn read_jobs(
        &mut self,
        nodes: &[Node],
        global: &ObjectFields<'_>,
    ) -> ParseResult<Vec<Arc<ScrapeJob>>> {
        if let Some(node) = nodes.get(JOBS_MAX) {
            return Err(error_at_line(
                node.line,
                format_args!("there are more than {JOBS_MAX} jobs"),
            ));
        }

        let defaults = job::JobDefaults::read(global)?;
        let mut jobs = Vec::<Arc<ScrapeJob>>::new();
        for node in nodes {
            let job = self.read_job(node, &defaults)?;
            if jobs.iter().any(|other| other.name == job.name) {
                let message = format_args!("the job name `{:.100}` is repeated", job.name);
                return Err(error_at_line(node.line, message));
            }
            jobs.push(Arc::new(job));
        }
        Ok(jobs)
    }
}

impl PrometheusFile {
    pub(crate) fn parse(text: &str) -> ParseResult<Self> {
        if text.len() > FILE_BYTES_MAX {
            return Err(error_at_line(
                1,
                "the file exceeds 256 KiB: move its targets to `file_sd_configs`",
            ));
        }

        let root = parse_yaml(text)?;
        let mut reader = FileReader::default();
        let file = reader.read_object(&root, &keys::FILE)?;
        let global = reader.read_child(&file, "global", &keys::GLOBAL)?;
        let otlp = reader.read_child(&file, "otlp", &keys::OTLP)?;
        let jobs = reader.read_jobs(file.get_list("scrape_configs")?, &global)?;

        Ok(Self {
            external_labels: Arc::new(read_external_labels(&global)?),
            promoted_attributes: otlp.get_texts("promote_resource_attributes")?,
            evaluation_interval_ms: read_interval_ms(&global, "evaluation_interval")?,
            summary: PrometheusFileSummary {
                jobs: jobs.iter().map(|job| job.name.clone()).collect(),
                ignored_keys: reader.into_ignored_keys(),
            },
            jobs,
        })
    }
}

/// Validates a `prometheus.yml`, and returns its jobs and the keys that have no effect.
///
/// # Errors
///
/// Returns the first error with its line.
pub fn check_prometheus_file(text: &str) -> Result<PrometheusFileSummary, FileError> {
    Ok(PrometheusFile::parse(text)?.summary)
}
