//! Lists of targets, and the places where a job looks for more.
//!
//! Source: prometheus/prometheus:discovery/{targetgroup,file,dns,http}

use std::path::PathBuf;
use std::time::Duration;

use diwan_core_document::{Node, Value};
use diwan_storage_spool::Endpoint;

use super::keys::{self, FileReader};
use super::{HttpSettings, LabelSet, read_interval_ms};
use crate::yaml::{ObjectFields, ParseResult, error_at_line, parse_yaml, scalar_text};

pub(crate) const ADDRESS_LABEL: &str = "__address__";

/// Prometheus also watches files for changes, so they are read more often than it would.
const FILE_INTERVAL_MS_MAX: i64 = 5_000;
const DEFAULT_DNS_INTERVAL_MS: i64 = 30_000;
const DEFAULT_HTTP_INTERVAL_MS: i64 = 60_000;

/// Targets that have the same labels.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct TargetGroup {
    pub(crate) addresses: Vec<String>,
    pub(crate) labels: LabelSet,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum RecordType {
    Srv,
    A,
    Aaaa,
    Mx,
    Ns,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Lookup {
    /// A path whose last part may contain wildcards.
    Files(PathBuf),
    Dns {
        name: String,
        record_type: RecordType,
        port: u16,
    },
    Http(Box<(Endpoint, HttpSettings)>),
}

/// A lookup that is repeated at an interval.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct DiscoverySource {
    pub(crate) lookup: Lookup,
    pub(crate) interval: Duration,
}

impl DiscoverySource {
    fn new(lookup: Lookup, interval_ms: i64) -> Self {
        Self {
            lookup,
            interval: Duration::from_millis(interval_ms as u64),
        }
    }
}

pub(super) fn read_labels(fields: &ObjectFields<'_>, key: &str) -> ParseResult<LabelSet> {
    let Some(entry) = fields.get(key) else {
        return Ok(LabelSet::new());
    };

    let mut labels = LabelSet::new();
    for (name, entry) in ObjectFields::new(&entry.node, &format!("`{key}`"))?.entries {
        if name.is_empty() || name.contains(char::is_control) {
            return Err(error_at_line(
                entry.line,
                "a label name is empty or has a control character",
            ));
        }
        labels.insert(name.to_owned(), scalar_text(entry)?.to_owned());
    }
    Ok(labels)
}

pub(super) fn read_target_group(node: &Node) -> ParseResult<TargetGroup> {
    let fields = ObjectFields::with_keys(node, "a group of targets", &["targets", "labels"])?;
    Ok(TargetGroup {
        addresses: fields.get_texts("targets")?,
        labels: read_labels(&fields, "labels")?,
    })
}

/// Parses a discovery file or the response of a discovery server.
pub(crate) fn parse_target_groups(text: &str, is_yaml: bool) -> ParseResult<Vec<TargetGroup>> {
    let root = if is_yaml {
        parse_yaml(text)?
    } else {
        diwan_core_document::parse(text, false)
            .map_err(|error| error_at_line(error.line, error.problem))?
    };

    match &root.value {
        Value::Null => Ok(Vec::new()),
        Value::List(groups) => groups.iter().map(read_target_group).collect(),
        _ => Err(error_at_line(
            root.line,
            "expected a list of groups of targets",
        )),
    }
}

fn read_file_sources(fields: &ObjectFields<'_>) -> ParseResult<Vec<DiscoverySource>> {
    let interval_ms = read_interval_ms(fields, "refresh_interval")?.unwrap_or(i64::MAX);
    let patterns = fields.get_texts("files")?;

    let is_valid = |pattern: &String| {
        let (directory, name) = pattern.rsplit_once('/').unwrap_or(("", pattern));
        let extension = name
            .rsplit_once('.')
            .map(|(_, extension)| extension.to_ascii_lowercase());
        !directory.contains('*') && matches!(extension.as_deref(), Some("json" | "yml" | "yaml"))
    };
    if patterns.is_empty() || !patterns.iter().all(is_valid) {
        let message =
            "expected paths that end in .json, .yml or .yaml, with `*` only in the last part";
        return Err(fields.error_at("files", message));
    }

    let lookups = patterns
        .into_iter()
        .map(|pattern| Lookup::Files(pattern.into()));
    Ok(lookups
        .map(|lookup| DiscoverySource::new(lookup, interval_ms.min(FILE_INTERVAL_MS_MAX)))
        .collect())
}

fn read_dns_sources(fields: &ObjectFields<'_>) -> ParseResult<Vec<DiscoverySource>> {
    let record_type = match &*fields
        .get_text("type")?
        .unwrap_or("SRV")
        .to_ascii_uppercase()
    {
        "SRV" => RecordType::Srv,
        "A" => RecordType::A,
        "AAAA" => RecordType::Aaaa,
        "MX" => RecordType::Mx,
        "NS" => RecordType::Ns,
        _ => return Err(fields.error_at("type", "expected SRV, A, AAAA, MX or NS")),
    };
    let port = fields.get_number("port")?.unwrap_or(0);
    if port == 0 && record_type != RecordType::Srv {
        return Err(fields.error_at("port", "only the type SRV does not need one"));
    }

    let names = fields.get_texts("names")?;
    if names.is_empty() {
        return Err(fields.error_at("names", "expected at least one name"));
    }

    let interval_ms =
        read_interval_ms(fields, "refresh_interval")?.unwrap_or(DEFAULT_DNS_INTERVAL_MS);
    let lookups = names.into_iter().map(|name| Lookup::Dns {
        name,
        record_type,
        port,
    });
    Ok(lookups
        .map(|lookup| DiscoverySource::new(lookup, interval_ms))
        .collect())
}

impl FileReader {
    fn read_http_source(&mut self, node: &Node) -> ParseResult<DiscoverySource> {
        let fields = self.read_object(node, &keys::HTTP_DISCOVERY)?;
        let url = fields.get_text("url")?.filter(|url| url.contains("://"));
        let endpoint = url
            .and_then(|url| Endpoint::parse(url, "").ok())
            .ok_or_else(|| {
                fields.error_at("url", "expected a URL that begins with http:// or https://")
            })?;

        let lookup = Lookup::Http(Box::new((endpoint, self.read_http_settings(&fields)?)));
        let interval_ms = read_interval_ms(&fields, "refresh_interval")?;
        Ok(DiscoverySource::new(
            lookup,
            interval_ms.unwrap_or(DEFAULT_HTTP_INTERVAL_MS),
        ))
    }

    pub(super) fn read_sources(
        &mut self,
        job: &ObjectFields<'_>,
    ) -> ParseResult<Vec<DiscoverySource>> {
        let mut sources = Vec::new();
        for node in job.get_list("file_sd_configs")? {
            sources.extend(read_file_sources(
                &self.read_object(node, &keys::FILE_DISCOVERY)?,
            )?);
        }
        for node in job.get_list("dns_sd_configs")? {
            sources.extend(read_dns_sources(
                &self.read_object(node, &keys::DNS_DISCOVERY)?,
            )?);
        }
        for node in job.get_list("http_sd_configs")? {
            sources.push(self.read_http_source(node)?);
        }
        Ok(sources)
    }
}
