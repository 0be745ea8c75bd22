//! The `[metrics]` table.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use diwan_service_role::settings::{ConfigError, check_in_range};
use diwan_service_role::{role_section, secrets};
use diwan_storage_spool::Endpoint;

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
    /// maximum number of such series with one metric name
    series_per_metric_max: u64 = 200_000,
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
    /// path of the metrics of an instance of the registry
    scrape_path: String = "/actuator/prometheus".to_owned(),
    /// interval of scrapes, including that of the node's own metrics
    scrape_interval_ms: u64 = 15_000,
    /// interval at which rules are evaluated, unless their group specifies one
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

        check_in_range("metrics.keep_hours", table.keep_hours, 1, 24 * 36_500)?;
        check_in_range("metrics.bytes_max", table.bytes_max, 16 << 20, 1 << 50)?;
        check_in_range("metrics.series_max", table.series_max, 1_000, 1 << 30)?;
        check_in_range(
            "metrics.series_per_metric_max",
            table.series_per_metric_max,
            100,
            1 << 30,
        )?;
        check_in_range(
            "metrics.query_timeout_ms",
            table.query_timeout_ms,
            100,
            3_600_000,
        )?;
        check_in_range(
            "metrics.query_samples_max",
            table.query_samples_max,
            1_000,
            1 << 50,
        )?;
        check_in_range(
            "metrics.scrape_interval_ms",
            table.scrape_interval_ms,
            100,
            240_000,
        )?;
        check_in_range(
            "metrics.remote_write_buffer_bytes",
            table.remote_write_buffer_bytes,
            1 << 20,
            1 << 50,
        )?;
        check_in_range(
            "metrics.evaluation_interval_ms",
            table.evaluation_interval_ms,
            100,
            240_000,
        )?;

        // The results are discarded, because these calls only validate the settings.
        table.write_token()?;
        table.options(PathBuf::new())?;
        table.scrape_options()?;

        Ok(table)
    }

    pub(super) fn write_token(&self) -> Result<Option<std::sync::Arc<str>>, ConfigError> {
        secrets::read_shared_token("metrics.write_token_file", self.write_token_file.as_deref())
    }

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
                series_per_metric_max: self.series_per_metric_max as usize,
            },
            query_timeout: Duration::from_millis(self.query_timeout_ms),
            query_samples_max: self.query_samples_max,
            remote_write: parse_endpoint("remote_write", &self.remote_write)?
                .map(|endpoint| (with_default_path(endpoint), self.remote_write_buffer_bytes)),
            remote_query: parse_endpoint("remote_query", &self.remote_query)?,
        })
    }

    pub(super) fn scrape_options(&self) -> Result<ScrapeOptions, ConfigError> {
        let headers = secrets::read_optional_secret_text(
            "metrics.scrape_headers_file",
            self.scrape_headers_file.as_deref(),
        )?;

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
        })
    }
}
