//! The targets that the node's settings select: fixed ones, and instances of the registry.

use std::collections::BTreeMap;
use std::sync::Arc;

use diwan_service_role::RegisteredInstance;
use diwan_storage_spool::{Endpoint, EndpointError};

use super::ScrapeOptions;
use super::client::TargetClient;
use super::target::{ScrapeSource, Target};

/// Maximum number of targets from the registry.
const DISCOVERED_MAX: usize = 10_000;

/// Error from parsing a [`StaticTarget`].
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    /// The job name or the `=` is missing.
    #[error("expected JOB=URL, such as node=http://10.0.0.5:9100/metrics")]
    Syntax,
    /// The URL or a header is invalid.
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
}

/// A target from the settings.
#[derive(Clone, Debug)]
pub struct StaticTarget {
    job: String,
    endpoint: Endpoint,
}

impl StaticTarget {
    /// Parses `JOB=URL`. The path defaults to `/metrics`. `headers` has one header on each line.
    ///
    /// # Errors
    ///
    /// The target or a header is invalid.
    pub fn parse(text: &str, headers: &str) -> Result<Self, TargetError> {
        let parts = text
            .split_once('=')
            .filter(|(job, _)| !job.trim().is_empty() && !job.contains("://"));
        let (job, url) = parts.ok_or(TargetError::Syntax)?;

        let mut endpoint = Endpoint::parse(url.trim(), headers)?;
        if endpoint.path.len() <= 1 {
            "/metrics".clone_into(&mut endpoint.path);
        }

        Ok(Self {
            job: job.trim().to_owned(),
            endpoint,
        })
    }
}

/// Returns the port and path of an instance's page. Spring Cloud Alibaba registers the
/// `management` entries.
fn page_location(instance: &RegisteredInstance, default_path: &str) -> (u16, String) {
    let metadata_value = |key| instance.metadata.get(key).map(String::as_str);
    let port = metadata_value("prometheus.io/port")
        .or(metadata_value("management.port"))
        .and_then(|text| text.parse().ok())
        .unwrap_or(instance.port);
    if let Some(path) = metadata_value("prometheus.io/path") {
        return (port, path.to_owned());
    }

    let context = metadata_value("management.context-path")
        .unwrap_or_default()
        .trim_end_matches('/');
    let path = match metadata_value("management.endpoints.web.base-path") {
        Some(base) => format!("{}/prometheus", base.trim_end_matches('/')),
        None => default_path.to_owned(),
    };
    (port, format!("{context}/{}", path.trim_start_matches('/')))
}

fn target_for_instance(
    instance: &RegisteredInstance,
    options: &ScrapeOptions,
) -> Option<StaticTarget> {
    let metadata_value = |key| instance.metadata.get(key).map(String::as_str);
    let is_secure = match metadata_value("prometheus.io/scheme") {
        Some(scheme) => scheme == "https",
        None => metadata_value("secure") == Some("true"),
    };
    let scheme = if is_secure { "https" } else { "http" };
    let (port, path) = page_location(instance, &options.path);
    let address = super::join_address(&instance.host, port);
    let url = format!("{scheme}://{address}/{}", path.trim_start_matches('/'));

    let job = match &*instance.namespace {
        "" | "public" => instance.service.clone(),
        namespace => format!("{namespace}/{}", instance.service),
    };
    let endpoint = Endpoint::parse(&url, &options.registry_headers).ok()?;
    Some(StaticTarget { job, endpoint })
}

impl ScrapeOptions {
    pub(super) fn uses_registry(&self) -> bool {
        !self.services.is_empty() || !self.metadata.is_empty()
    }

    fn selects_instance(&self, instance: &RegisteredInstance) -> bool {
        let RegisteredInstance {
            namespace,
            service,
            metadata,
            ..
        } = instance;
        let is_named = |name: &String| {
            name == "*" || name == service || name.split_once('/') == Some((namespace, service))
        };
        let has_entry = |(key, value): &(String, String)| metadata.get(key) == Some(value);
        self.services.iter().any(is_named) || self.metadata.iter().any(has_entry)
    }

    /// Returns the fixed targets and those of the selected instances.
    pub(super) fn select_targets(
        &self,
        instances: &[RegisteredInstance],
        client: &Arc<TargetClient>,
    ) -> Vec<Arc<Target>> {
        let selected = instances
            .iter()
            .filter(|instance| self.selects_instance(instance))
            .take(DISCOVERED_MAX);
        let discovered = selected.filter_map(|instance| target_for_instance(instance, self));

        // The pages of each job and address, by their URLs.
        let mut pages = BTreeMap::<(String, String), BTreeMap<String, Endpoint>>::new();
        for StaticTarget { job, endpoint } in self.targets.iter().cloned().chain(discovered) {
            let key = (job, endpoint.origin.address().to_owned());
            pages
                .entry(key)
                .or_default()
                .insert(endpoint.url(), endpoint);
        }

        let mut targets = Vec::new();
        for ((job, address), endpoints) in pages {
            // Pages with the same labels would write to the same series.
            let shares_address = endpoints.len() > 1;
            for endpoint in endpoints.into_values() {
                let path = if shares_address { &endpoint.path } else { "" };
                let instance = format!("{address}{path}");
                let source = ScrapeSource::Http(endpoint, client.clone());
                targets.push(Arc::new(Target::with_defaults(
                    source,
                    &job,
                    &instance,
                    self.interval,
                )));
            }
        }
        targets
    }
}
