//! An entry of `scrape_configs`.

use std::collections::BTreeMap;
use std::sync::Arc;

use diwan_core_document::Node;

use super::keys::{self, FileReader};
use super::relabel::RelabelRule;
use super::sources::read_target_group;
use super::{DiscoverySource, HttpSettings, TargetGroup, read_interval_ms};
use crate::yaml::{ObjectFields, ParseResult};

const DEFAULT_INTERVAL_MS: i64 = 60_000;
const DEFAULT_TIMEOUT_MS: i64 = 10_000;

/// The limits of a job. A scrape that exceeds one fails.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ScrapeLimits {
    pub(crate) body_bytes: Option<usize>,
    pub(crate) samples: Option<usize>,
    pub(crate) targets: Option<usize>,
    pub(crate) labels: Option<usize>,
    pub(crate) label_name_bytes: Option<usize>,
    pub(crate) label_value_bytes: Option<usize>,
}

/// The way in which the page of a target becomes samples.
#[derive(Debug, Default)]
pub(crate) struct PageSettings {
    pub(crate) prefers_exposed_labels: bool,
    pub(crate) ignores_timestamps: bool,
    pub(crate) refuses_compression: bool,
    pub(crate) relabelling: Vec<RelabelRule>,
    pub(crate) limits: ScrapeLimits,
}

#[derive(Debug)]
pub(crate) struct ScrapeJob {
    pub(crate) name: String,
    pub(crate) interval_ms: i64,
    pub(crate) timeout_ms: i64,
    pub(crate) scheme: String,
    pub(crate) path: String,
    pub(crate) parameters: BTreeMap<String, Vec<String>>,
    pub(crate) static_groups: Vec<TargetGroup>,
    pub(crate) sources: Vec<DiscoverySource>,
    /// The rules for the labels of a target.
    pub(crate) relabelling: Vec<RelabelRule>,
    pub(crate) http: HttpSettings,
    pub(crate) page: Arc<PageSettings>,
}

/// The settings that `global` and a job have in common.
pub(super) struct JobDefaults {
    interval_ms: i64,
    timeout_ms: i64,
    limits: ScrapeLimits,
}

/// Parses a size such as `100MB`. As in Prometheus, the units are powers of 1,024.
fn parse_size(text: &str) -> Option<usize> {
    let unit =
        text.trim_start_matches(|character: char| character.is_ascii_digit() || character == '.');
    let number: f64 = text[..text.len() - unit.len()].parse().ok()?;
    let shift = match unit {
        "" if text == "0" => 0,
        "B" => 0,
        "KB" | "KiB" => 10,
        "MB" | "MiB" => 20,
        "GB" | "GiB" => 30,
        _ => return None,
    };
    Some((number * f64::from(1_u32 << shift)) as usize)
}

impl ScrapeLimits {
    /// Returns these limits with those that `fields` sets. Zero counts as not set.
    fn overridden_by(self, fields: &ObjectFields<'_>) -> ParseResult<Self> {
        let choose = |limit: Option<usize>, default| limit.filter(|limit| *limit > 0).or(default);
        let body_bytes = fields.get_text("body_size_limit")?.map(|text| {
            parse_size(text)
                .ok_or_else(|| fields.error_at("body_size_limit", "expected a size such as 10MB"))
        });

        Ok(Self {
            body_bytes: choose(body_bytes.transpose()?, self.body_bytes),
            samples: choose(fields.get_number("sample_limit")?, self.samples),
            targets: choose(fields.get_number("target_limit")?, self.targets),
            labels: choose(fields.get_number("label_limit")?, self.labels),
            label_name_bytes: choose(
                fields.get_number("label_name_length_limit")?,
                self.label_name_bytes,
            ),
            label_value_bytes: choose(
                fields.get_number("label_value_length_limit")?,
                self.label_value_bytes,
            ),
        })
    }
}

impl JobDefaults {
    pub(super) fn read(global: &ObjectFields<'_>) -> ParseResult<Self> {
        let defaults = Self {
            interval_ms: DEFAULT_INTERVAL_MS,
            timeout_ms: DEFAULT_TIMEOUT_MS,
            limits: ScrapeLimits::default(),
        };
        defaults.overridden_by(global)
    }

    fn overridden_by(&self, fields: &ObjectFields<'_>) -> ParseResult<Self> {
        let interval_ms = read_interval_ms(fields, "scrape_interval")?.unwrap_or(self.interval_ms);
        let timeout_ms = match fields.duration_ms("scrape_timeout")? {
            ..=0 => self.timeout_ms.min(interval_ms),
            timeout_ms if timeout_ms <= interval_ms => timeout_ms,
            _ => return Err(fields.error_at("scrape_timeout", "it exceeds the interval")),
        };
        Ok(Self {
            interval_ms,
            timeout_ms,
            limits: self.limits.overridden_by(fields)?,
        })
    }
}

fn read_parameters(fields: &ObjectFields<'_>) -> ParseResult<BTreeMap<String, Vec<String>>> {
    let Some(entry) = fields.get("params") else {
        return Ok(BTreeMap::new());
    };
    let parameters = ObjectFields::new(&entry.node, "`params`")?;
    let names = parameters.entries.keys();
    names
        .map(|&name| Ok((name.to_owned(), parameters.get_texts(name)?)))
        .collect()
}

impl FileReader {
    /// Reads one entry of `scrape_configs`.
    pub(super) fn read_job(
        &mut self,
        node: &Node,
        defaults: &JobDefaults,
    ) -> ParseResult<ScrapeJob> {
        let fields = self.read_object(node, &keys::JOB)?;
        let name = fields
            .get_text("job_name")?
            .filter(|name| !name.is_empty())
            .ok_or_else(|| fields.error_at("job_name", "each job needs one"))?;

        let scheme = fields
            .get_text("scheme")?
            .unwrap_or("http")
            .to_ascii_lowercase();
        if !["http", "https"].contains(&&*scheme) {
            return Err(fields.error_at("scheme", "expected http or https"));
        }

        // Relabelling can turn any text into an address, as for the sites of a probe.
        let relabelling = self.read_relabelling(&fields, "relabel_configs")?;
        let static_groups = fields
            .get_list("static_configs")?
            .iter()
            .map(read_target_group);
        let static_groups: Vec<_> = static_groups.collect::<ParseResult<_>>()?;
        let mut addresses = static_groups.iter().flat_map(|group| &group.addresses);
        if relabelling.is_empty() && addresses.any(|address| address.contains('/')) {
            return Err(fields.error_at(
                "static_configs",
                "a target is HOST:PORT; use `scheme` and `metrics_path` for the rest",
            ));
        }

        let JobDefaults {
            interval_ms,
            timeout_ms,
            limits,
        } = defaults.overridden_by(&fields)?;
        let page = PageSettings {
            prefers_exposed_labels: fields.get_flag("honor_labels")? == Some(true),
            ignores_timestamps: fields.get_flag("honor_timestamps")? == Some(false),
            refuses_compression: fields.get_flag("enable_compression")? == Some(false),
            relabelling: self.read_relabelling(&fields, "metric_relabel_configs")?,
            limits,
        };

        Ok(ScrapeJob {
            name: name.to_owned(),
            interval_ms,
            timeout_ms,
            scheme,
            path: fields
                .get_text("metrics_path")?
                .unwrap_or("/metrics")
                .to_owned(),
            parameters: read_parameters(&fields)?,
            static_groups,
            sources: self.read_sources(&fields)?,
            relabelling,
            http: self.read_http_settings(&fields)?,
            page: Arc::new(page),
        })
    }
}
