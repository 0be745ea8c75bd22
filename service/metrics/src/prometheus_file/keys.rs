//! The keys of each object in `prometheus.yml`, and the report of those that have no effect.

use diwan_core_cold::ColdSort as _;
use diwan_core_document::{Node, Value};
use diwan_wire_admin::metrics::IgnoredKey;

use crate::yaml::{ObjectFields, ParseResult, error_at_line};

/// The keys that Prometheus accepts in an object. Each string is a list of words.
pub(super) struct ObjectKeys {
    description: &'static str,
    supported: &'static [&'static str],
    ignored: &'static [&'static str],
}

const LIMITS: &str = "body_size_limit sample_limit target_limit label_limit \
    label_name_length_limit label_value_length_limit";
const IGNORED_SCRAPE_OPTIONS: &str = "scrape_protocols scrape_failure_log_file \
    keep_dropped_targets metric_name_validation_scheme metric_name_escaping_scheme \
    scrape_native_histograms convert_classic_histograms_to_nhcb always_scrape_classic_histograms \
    extra_scrape_metrics";
const HTTP_OPTIONS: &str = "basic_auth authorization bearer_token bearer_token_file tls_config \
    http_headers follow_redirects proxy_url";
const IGNORED_HTTP_OPTIONS: &str =
    "oauth2 enable_http2 no_proxy proxy_from_environment proxy_connect_header";

pub(super) const FILE: ObjectKeys = ObjectKeys {
    description: "the file",
    supported: &["global scrape_configs otlp"],
    ignored: &[
        "runtime alerting rule_files scrape_config_files storage tracing remote_write remote_read",
    ],
};
pub(super) const GLOBAL: ObjectKeys = ObjectKeys {
    description: "`global`",
    supported: &[
        "scrape_interval scrape_timeout evaluation_interval external_labels",
        LIMITS,
    ],
    ignored: &["rule_query_offset query_log_file", IGNORED_SCRAPE_OPTIONS],
};
pub(super) const OTLP: ObjectKeys = ObjectKeys {
    description: "`otlp`",
    supported: &["promote_resource_attributes"],
    ignored: &[
        "promote_all_resource_attributes ignore_resource_attributes translation_strategy",
        "keep_identifying_resource_attributes convert_histograms_to_nhcb promote_scope_metadata",
        "label_name_underscore_sanitization label_name_preserve_multiple_underscores",
    ],
};
pub(super) const JOB: ObjectKeys = ObjectKeys {
    description: "a job",
    supported: &[
        "job_name honor_labels honor_timestamps params scrape_interval scrape_timeout",
        "metrics_path scheme enable_compression relabel_configs metric_relabel_configs",
        "static_configs file_sd_configs dns_sd_configs http_sd_configs",
        LIMITS,
        HTTP_OPTIONS,
    ],
    ignored: &[
        "track_timestamps_staleness fallback_scrape_protocol scrape_classic_histograms",
        "native_histogram_bucket_limit native_histogram_min_bucket_factor",
        DISCOVERY_SUFFIX,
        IGNORED_SCRAPE_OPTIONS,
        IGNORED_HTTP_OPTIONS,
    ],
};
pub(super) const RELABEL_RULE: ObjectKeys = ObjectKeys {
    description: "a relabelling rule",
    supported: &["source_labels separator regex modulus target_label replacement action"],
    ignored: &[],
};
pub(super) const FILE_DISCOVERY: ObjectKeys = ObjectKeys {
    description: "`file_sd_configs`",
    supported: &["files refresh_interval"],
    ignored: &[],
};
pub(super) const DNS_DISCOVERY: ObjectKeys = ObjectKeys {
    description: "`dns_sd_configs`",
    supported: &["names type port refresh_interval"],
    ignored: &[],
};
pub(super) const HTTP_DISCOVERY: ObjectKeys = ObjectKeys {
    description: "`http_sd_configs`",
    supported: &["url refresh_interval", HTTP_OPTIONS],
    ignored: &[IGNORED_HTTP_OPTIONS],
};
pub(super) const BASIC_AUTH: ObjectKeys = ObjectKeys {
    description: "`basic_auth`",
    supported: &["username username_file password password_file"],
    ignored: &["username_ref password_ref"],
};
pub(super) const AUTHORIZATION: ObjectKeys = ObjectKeys {
    description: "`authorization`",
    supported: &["type credentials credentials_file"],
    ignored: &["credentials_ref"],
};
pub(super) const HEADER: ObjectKeys = ObjectKeys {
    description: "a header",
    supported: &["values secrets files"],
    ignored: &[],
};
pub(super) const TLS: ObjectKeys = ObjectKeys {
    description: "`tls_config`",
    supported: &["ca ca_file cert cert_file key key_file server_name insecure_skip_verify"],
    ignored: &["ca_ref cert_ref key_ref min_version max_version"],
};

/// Stands for all kinds of discovery that are not supported.
const DISCOVERY_SUFFIX: &str = "_sd_configs";

/// The value of an object that the file omits.
static ABSENT: Node = Node {
    line: 1,
    value: Value::Null,
};

fn list_words(lists: &[&'static str]) -> impl Iterator<Item = &'static str> {
    lists.iter().flat_map(|list| list.split_ascii_whitespace())
}

fn advice_for(key: &str) -> &'static str {
    match key {
        "rule_files" => "store each file with `diwan metrics rules put`",
        "alerting" => "add a receiver with `diwan metrics receivers`",
        "remote_write" => "set metrics.remote_write",
        "remote_read" => "metrics.remote_query sends whole queries to another server",
        "storage" => "set metrics.keep_hours and metrics.bytes_max; samples must arrive in order",
        "scrape_config_files" => "move the jobs into this file",
        "rule_query_offset" => "set `query_offset` in each rule group",
        "oauth2" => "no token is requested; use `authorization` with a `credentials_file`",
        "no_proxy" | "proxy_from_environment" => {
            "only `proxy_url` selects a proxy, for all targets of the job"
        }
        "scrape_protocols" | "fallback_scrape_protocol" => {
            "the text format and OpenMetrics are accepted"
        }
        "nacos_sd_configs" => "set metrics.scrape_services",
        _ if key.ends_with(DISCOVERY_SUFFIX) => {
            "these targets are not scraped; run Prometheus as an agent with remote write"
        }
        _ => "it is not supported",
    }
}

/// The state of reading one file.
#[derive(Default)]
pub(super) struct FileReader {
    ignored_keys: Vec<IgnoredKey>,
    /// The number of relabelling rules so far.
    pub(super) relabel_rules: usize,
}

impl FileReader {
    /// Reads an object, and notes its keys that have no effect.
    pub(super) fn read_object<'a>(
        &mut self,
        node: &'a Node,
        keys: &ObjectKeys,
    ) -> ParseResult<ObjectFields<'a>> {
        let fields = ObjectFields::new(node, keys.description)?;
        for (&key, entry) in &fields.entries {
            if list_words(keys.supported).any(|word| word == key) {
                continue;
            }

            let covers_key =
                |word: &str| word == key || word == DISCOVERY_SUFFIX && key.ends_with(word);
            if !list_words(keys.ignored).any(covers_key) {
                // Without a space after its colon, a key includes its value, which may be a password.
                let key = key.split_inclusive(':').next().unwrap_or_default();
                let expected = Vec::from_iter(list_words(keys.supported)).join(", ");
                let message = format!(
                    "unknown key `{key:.100}` in {}: expected {expected}",
                    keys.description
                );
                return Err(error_at_line(entry.line, message));
            }

            if entry.node.value != Value::Null {
                self.ignored_keys.push(IgnoredKey {
                    line: entry.line,
                    key: format!("{key:.100}"),
                    advice: advice_for(key).to_owned(),
                });
            }
        }
        Ok(fields)
    }

    /// Reads the object under `key`, which is empty if the key is absent.
    pub(super) fn read_child<'a>(
        &mut self,
        parent: &ObjectFields<'a>,
        key: &str,
        keys: &ObjectKeys,
    ) -> ParseResult<ObjectFields<'a>> {
        self.read_object(parent.get(key).map_or(&ABSENT, |entry| &entry.node), keys)
    }

    pub(super) fn into_ignored_keys(mut self) -> Vec<IgnoredKey> {
        // An alias makes a key appear more than once.
        self.ignored_keys.cold_sort();
        self.ignored_keys.dedup();
        self.ignored_keys
    }
}
