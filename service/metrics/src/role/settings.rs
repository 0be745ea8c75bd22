//! The `[metrics]` table.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use diwan_core_http::client::Proxy;
use diwan_core_net::admission::TELEMETRY_MEMORY;
use diwan_service_role::settings::{ConfigError, check_in_range};
use diwan_service_role::{role_section, secrets};
use diwan_storage_spool::Endpoint;

use crate::scrape::PAGE_BYTES_MAX;
use crate::{Options, ScrapeOptions, StaticTarget};

role_section! { metrics: Config {
    /// store metrics and evaluate PromQL
    enabled: bool = true,
    /// Prometheus' query API and remote write
    listen: SocketAddr = (Ipv4Addr::LOCALHOST, 9090).into(),
    /// retention time of samples, in hours
    keep_hours: u64 = 360,
    /// the oldest samples are deleted when the store exceeds this size
    bytes_max: u64 = 2 << 30,
    /// maximum number of series that receive samples on this node within two hours
    series_max: u64 = 1_000_000,
    /// maximum number of such series in one job; 0 for four fifths of what the other jobs leave free
    series_per_job_max: u64 = 0,
    /// maximum number of such series with one metric name in one job
    series_per_metric_max: u64 = 200_000,
    /// attributes of an OTLP resource that become labels of all its series, such as service.version
    promote_resource_attributes: Vec<String> = Vec::new(),
    /// URL of the console in the links of notifications; the default is the node's own
    external_url: Option<String> = None,
    /// URL of an HTTP proxy for the messages to DingTalk, Feishu and WeCom
    chat_proxy: Option<String> = None,
    /// origins of the web pages that may send queries to `listen`; `*` stands for any text
    cors_origins: Vec<String> = Vec::new(),
    /// a query is cancelled after this time
    query_timeout_ms: u64 = 60_000,
    /// maximum number of samples that one query reads
    query_samples_max: u64 = 500_000_000,
    /// require a login (see `diwan user`) for queries
    login: bool = false,
    /// file with the bearer token that clients need to send samples to `listen`
    write_token_file: Option<PathBuf> = None,
    /// targets to scrape, each as JOB=URL
    scrape: Vec<String> = Vec::new(),
    /// file with the headers that are sent to the targets of `scrape`, one on each line
    scrape_headers_file: Option<PathBuf> = None,
    /// services of the registry whose instances are scraped: NAME, NAMESPACE/NAME or `*`
    scrape_services: Vec<String> = Vec::new(),
    /// instances of the registry with one of these KEY=VALUE entries are scraped
    scrape_metadata: Vec<String> = Vec::new(),
    /// file with the headers that are sent to the instances of the registry, one on each line
    scrape_registry_headers_file: Option<PathBuf> = None,
    /// path of the metrics of an instance of the registry
    scrape_path: String = "/actuator/prometheus".to_owned(),
    /// interval of scrapes, including that of the node's own metrics
    scrape_interval_ms: u64 = 15_000,
    /// maximum size of a scraped page, unless its job in prometheus.yml specifies one
    scrape_bytes_max: u64 = 16 << 20,
    /// directory of the discovery files, passwords and certificates that prometheus.yml may refer to
    prometheus_directory: PathBuf = "/etc/prometheus".into(),
    /// interval at which rules are evaluated, unless their group or prometheus.yml specifies one
    evaluation_interval_ms: u64 = 15_000,
    /// URL that receives all samples by remote write
    remote_write: Option<String> = None,
    /// size of the disk buffer for `remote_write`
    remote_write_buffer_bytes: u64 = 512 << 20,
    /// base URL of a Prometheus API that executes the queries
    remote_query: Option<String> = None,
    /// file with the headers that are sent to `remote_write` and `remote_query`, one on each line
    remote_headers_file: Option<PathBuf> = None,
} }

impl Config {
    /// Reads the table, and checks everything that the start of the role needs.
    pub(super) fn read_and_validate(text: &str) -> Result<Self, ConfigError> {
        let table = Self::read(text)?;

        for (key, value, minimum, maximum) in [
            ("keep_hours", table.keep_hours, 1, 24 * 36_500),
            ("bytes_max", table.bytes_max, 16 << 20, 1 << 50),
            ("series_max", table.series_max, 1_000, 1 << 30),
            ("series_per_job_max", table.series_per_job_max, 0, 1 << 30),
            (
                "series_per_metric_max",
                table.series_per_metric_max,
                100,
                1 << 30,
            ),
            ("query_timeout_ms", table.query_timeout_ms, 100, 3_600_000),
            ("query_samples_max", table.query_samples_max, 1_000, 1 << 50),
            ("scrape_interval_ms", table.scrape_interval_ms, 100, 240_000),
            (
                "scrape_bytes_max",
                table.scrape_bytes_max,
                1 << 10,
                PAGE_BYTES_MAX as u64,
            ),
            (
                "remote_write_buffer_bytes",
                table.remote_write_buffer_bytes,
                1 << 20,
                1 << 50,
            ),
            (
                "evaluation_interval_ms",
                table.evaluation_interval_ms,
                100,
                240_000,
            ),
        ] {
            check_in_range(&format!("metrics.{key}"), value, minimum, maximum)?;
        }

        if let Some(url) = &table.external_url
            && !(url.contains("://") && Endpoint::parse(url, "").is_ok())
        {
            return Err(ConfigError(format!(
                "metrics.external_url: {url:?} is not a URL such as https://diwan.example.com/"
            )));
        }

        // The results are discarded, because these calls only validate the settings.
        table.write_token()?;
        table.options(PathBuf::new())?;
        table.scrape_options()?;
        table.parse_chat_proxy()?;

        Ok(table)
    }

    pub(super) fn write_token(&self) -> Result<Option<std::sync::Arc<str>>, ConfigError> {
        secrets::read_shared_token("metrics.write_token_file", self.write_token_file.as_deref())
    }

    pub(super) fn parse_chat_proxy(&self) -> Result<Option<Proxy>, ConfigError> {
        let proxy = self
            .chat_proxy
            .as_deref()
            .map(Endpoint::parse_proxy)
            .transpose();
        proxy.map_err(|reason| ConfigError(format!("metrics.chat_proxy: {reason}")))
    }

    /// Returns the options of the service, whose store is in `directory`.
    pub(super) fn options(&self, directory: PathBuf) -> Result<Options, ConfigError> {
        let headers = secrets::read_optional_secret_text(
            "metrics.remote_headers_file",
            self.remote_headers_file.as_deref(),
        )?;

        let parse_endpoint = |key: &str, url: &Option<String>| {
            let parsed = url
                .as_deref()
                .map(|url| Endpoint::parse(url, &headers)?.reject_own_port(self.listen))
                .transpose();
            parsed.map_err(|reason| ConfigError(format!("metrics.{key}: {reason}")))
        };

        // Prometheus and VictoriaMetrics both have this path.
        let with_default_path = |endpoint: Endpoint| {
            if endpoint.path.len() <= 1 {
                endpoint.with_route(crate::api::WRITE_PATH)
            } else {
                endpoint
            }
        };

        Ok(Options {
            store: diwan_storage_tsdb::Options {
                directory,
                keep_ms: self.keep_hours as i64 * 3_600_000,
                bytes_max: self.bytes_max,
                series_max: self.series_max as usize,
                series_per_job_max: match self.series_per_job_max {
                    0 => usize::MAX,
                    limit => limit as usize,
                },
                series_per_metric_max: self.series_per_metric_max as usize,
                // While a head becomes a block, the next one grows beside it.
                head_bytes_max: TELEMETRY_MEMORY.limit() / 2,
            },
            query_timeout: Duration::from_millis(self.query_timeout_ms),
            query_samples_max: self.query_samples_max,
            remote_write: parse_endpoint("remote_write", &self.remote_write)?
                .map(|endpoint| (with_default_path(endpoint), self.remote_write_buffer_bytes)),
            remote_query: parse_endpoint("remote_query", &self.remote_query)?,
            promoted_attributes: self.promote_resource_attributes.clone(),
            memory: &TELEMETRY_MEMORY,
        })
    }

    /// Returns the targets that the settings select, with the headers from their files.
    pub(super) fn scrape_options(&self) -> Result<ScrapeOptions, ConfigError> {
        let headers = secrets::read_optional_secret_text(
            "metrics.scrape_headers_file",
            self.scrape_headers_file.as_deref(),
        )?;

        let registry_key = "metrics.scrape_registry_headers_file";
        let registry_headers = secrets::read_optional_secret_text(
            registry_key,
            self.scrape_registry_headers_file.as_deref(),
        )?;
        // The headers are checked now, although their URLs are known only when instances register.
        Endpoint::parse("localhost", &registry_headers)
            .map_err(|reason| ConfigError(format!("{registry_key}: {reason}")))?;

        let parse_target = |(number, text): (usize, &String)| {
            StaticTarget::parse(text, &headers)
                .map_err(|reason| ConfigError(format!("metrics.scrape, entry {number}: {reason}")))
        };
        let parse_entry = |text: &String| match text.split_once('=') {
            Some((key, value)) => Ok((key.trim().to_owned(), value.trim().to_owned())),
            None => Err(ConfigError(format!(
                "metrics.scrape_metadata: expected KEY=VALUE instead of {text:?}"
            ))),
        };

        Ok(ScrapeOptions {
            interval: Duration::from_millis(self.scrape_interval_ms),
            targets: (1..)
                .zip(&self.scrape)
                .map(parse_target)
                .collect::<Result<_, _>>()?,
            services: self.scrape_services.clone(),
            metadata: self
                .scrape_metadata
                .iter()
                .map(parse_entry)
                .collect::<Result<_, _>>()?,
            path: self.scrape_path.clone(),
            registry_headers,
            page_bytes_max: self.scrape_bytes_max as usize,
            directory: self.prometheus_directory.clone(),
        })
    }
}
