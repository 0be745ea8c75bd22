//! The task that repeats one lookup of `prometheus.yml`. A failed lookup keeps its last targets.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderName, header};
use diwan_core_http::client::Limits;
use diwan_core_net::admission::TelemetryWork;
use diwan_storage_spool::Endpoint;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use super::client::{FetchError, TargetClient};
use super::dns::Resolver;
use super::files::{FileAccessError, PermittedFiles};
use crate::Metrics;
use crate::prometheus_file::{
    DiscoverySource, HttpSettings, Lookup, RecordType, TargetGroup, parse_target_groups,
};
use crate::yaml::FileError;

const RESPONSE_BYTES_MAX: usize = 4 << 20;
const HTTP_TIMEOUT: Duration = Duration::from_secs(10);
/// A failed lookup is repeated after this time if its interval is longer.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
enum LookupError {
    #[error(transparent)]
    Access(#[from] FileAccessError),
    #[error("{0}: {1}")]
    Syntax(String, FileError),
    #[error("cannot look up {0}: {1}")]
    Dns(String, io::Error),
    #[error("cannot get the targets from {0}: {1}")]
    Http(String, FetchError),
    #[error("the node is shutting down")]
    Stopped(#[from] tokio::task::JoinError),
}

/// The outcome of the lookups so far.
#[derive(Clone, Default, PartialEq)]
pub(super) struct LookupState {
    /// The groups of each file. Other lookups have one entry with an empty path.
    groups: BTreeMap<PathBuf, Vec<TargetGroup>>,
    pub(super) errors: Vec<String>,
}

impl LookupState {
    pub(super) fn groups(&self) -> impl Iterator<Item = &TargetGroup> {
        self.groups.values().flatten()
    }

    fn from_groups(groups: Vec<TargetGroup>) -> Self {
        Self {
            groups: [(PathBuf::new(), groups)].into(),
            errors: Vec::new(),
        }
    }
}

/// Parses groups, and gives them the label that says where they are from.
fn parse_groups(
    text: &str,
    is_yaml: bool,
    (label, origin): (&str, &str),
) -> Result<Vec<TargetGroup>, FileError> {
    let mut groups = parse_target_groups(text, is_yaml)?;
    for group in &mut groups {
        group.labels.insert(label.to_owned(), origin.to_owned());
    }
    Ok(groups)
}

fn read_file_groups(files: &PermittedFiles, path: &Path) -> Result<Vec<TargetGroup>, LookupError> {
    let is_json = path
        .extension()
        .is_some_and(|extension| extension.eq_ignore_ascii_case("json"));
    let name = path.display().to_string();
    parse_groups(
        &files.read_text(path)?,
        !is_json,
        ("__meta_filepath", &name),
    )
    .map_err(|error| LookupError::Syntax(name, error))
}

fn look_up_files(
    files: &PermittedFiles,
    pattern: &Path,
    previous: &LookupState,
) -> Result<LookupState, LookupError> {
    let mut state = LookupState::default();
    for path in files.list_matches(pattern)? {
        let groups = read_file_groups(files, &path).unwrap_or_else(|error| {
            state.errors.push(error.to_string());
            previous.groups.get(&path).cloned().unwrap_or_default()
        });
        state.groups.insert(path, groups);
    }
    Ok(state)
}

async fn look_up_dns(
    name: &str,
    record_type: RecordType,
    port: u16,
) -> Result<LookupState, LookupError> {
    let to_error = |error| LookupError::Dns(name.to_owned(), error);
    let settings = spawn_blocking(|| std::fs::read_to_string("/etc/resolv.conf")).await?;
    let resolver = Resolver::parse(&settings.map_err(to_error)?);

    let groups = resolver.look_up(name, record_type, port).await;
    Ok(LookupState::from_groups(groups.map_err(to_error)?))
}

/// The parts of a node that a lookup needs.
#[derive(Clone)]
pub(super) struct LookupContext {
    pub(super) metrics: Metrics,
    pub(super) files: PermittedFiles,
}

impl LookupContext {
    async fn look_up_http(
        &self,
        (endpoint, settings): &(Endpoint, HttpSettings),
        interval: Duration,
    ) -> Result<LookupState, LookupError> {
        let client = TargetClient::new(settings.clone(), self.files.clone(), RESPONSE_BYTES_MAX);
        let interval_seconds = interval.as_secs_f64().to_string();
        let headers = [
            (header::ACCEPT, "application/json"),
            (
                HeaderName::from_static("x-prometheus-refresh-interval-seconds"),
                &interval_seconds,
            ),
        ];

        // Errors name only the server, because the query of the URL can contain a token.
        let server = endpoint.origin.address().to_owned();
        let limits = Limits::new(HTTP_TIMEOUT, RESPONSE_BYTES_MAX);
        let mut memory = self.metrics.reserve_memory(TelemetryWork::Ingestion);
        let response = client.fetch(endpoint, &headers, limits, &mut memory).await;
        let body = response
            .map_err(|error| LookupError::Http(server.clone(), error))?
            .into_body();

        let url = endpoint.url();
        let parse =
            move || parse_groups(&String::from_utf8_lossy(&body), false, ("__meta_url", &url));
        let groups = spawn_blocking(parse)
            .await?
            .map_err(|error| LookupError::Syntax(server, error))?;
        Ok(LookupState::from_groups(groups))
    }

    async fn look_up(
        &self,
        source: &DiscoverySource,
        previous: Arc<LookupState>,
    ) -> Result<LookupState, LookupError> {
        match &source.lookup {
            Lookup::Files(pattern) => {
                let files = self.files.clone();
                let pattern = pattern.clone();
                spawn_blocking(move || look_up_files(&files, &pattern, &previous)).await?
            }
            Lookup::Dns {
                name,
                record_type,
                port,
            } => look_up_dns(name, *record_type, *port).await,
            Lookup::Http(server) => self.look_up_http(server, source.interval).await,
        }
    }

    /// Publishes the state whenever it changes, until `output` has no receiver.
    pub(super) async fn repeat_lookup(
        self,
        source: DiscoverySource,
        output: watch::Sender<Option<Arc<LookupState>>>,
    ) {
        loop {
            let previous = output.borrow().clone().unwrap_or_default();
            let state = self
                .look_up(&source, previous.clone())
                .await
                .unwrap_or_else(|error| LookupState {
                    groups: previous.groups.clone(),
                    errors: vec![error.to_string()],
                });

            let pause = if state.errors.is_empty() {
                source.interval
            } else {
                source.interval.min(RETRY_INTERVAL)
            };
            if output.borrow().as_deref() != Some(&state) {
                output.send_replace(Some(Arc::new(state)));
            }
            if tokio::time::timeout(pause, output.closed()).await.is_ok() {
                return;
            }
        }
    }
}
