//! Finds the targets: those in the settings, and the selected instances of the registry.

use std::collections::BTreeMap;

use diwan_service_role::{LocalRegistry, RegisteredInstance};
use diwan_storage_spool::{Endpoint, EndpointError};

use super::ScrapeOptions;
use super::target::{ScrapeSource, ScrapeTarget};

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

/// Builds the target of an instance. Spring Cloud Alibaba registers the `management` entries.
fn target_for_instance(instance: &RegisteredInstance, default_path: &str) -> Option<ScrapeTarget> {
    let metadata_value = |key| instance.metadata.get(key).map(String::as_str);
    let port = metadata_value("prometheus.io/port").or(metadata_value("management.port"));
    let port = port.and_then(|it| it.parse().ok()).unwrap_or(instance.port);
    let is_secure = metadata_value("prometheus.io/scheme")
        .map_or(metadata_value("secure") == Some("true"), |it| it == "https");

    let path = match (
        metadata_value("prometheus.io/path"),
        metadata_value("management.endpoints.web.base-path"),
    ) {
        (Some(path), _) => path.to_owned(),
        (None, Some(base)) => format!("{}/prometheus", base.trim_end_matches('/')),
        (None, None) => default_path.to_owned(),
    };

    let host = if instance.host.contains(':') {
        format!("[{}]", instance.host)
    } else {
        instance.host.clone()
    };
    let scheme = if is_secure { "https" } else { "http" };
    let endpoint = Endpoint::parse(
        &format!("{scheme}://{host}:{port}/{}", path.trim_start_matches('/')),
        "",
    )
    .ok()?;

    let address = endpoint.origin.address().to_owned();
    let namespace = Some(&*instance.namespace).filter(|it| !it.is_empty() && *it != "public");
    let job = namespace.map_or(instance.service.clone(), |it| {
        format!("{it}/{}", instance.service)
    });

    Some(ScrapeTarget::new(
        ScrapeSource::Http(endpoint),
        &[("instance", &address), ("job", &job)],
    ))
}

/// Returns the targets by their IDs, or `None` if the registry cannot be read at the moment.
pub(super) async fn discover_targets(
    options: &ScrapeOptions,
    registry: &LocalRegistry,
) -> Option<BTreeMap<u64, ScrapeTarget>> {
    let static_targets = options
        .targets
        .iter()
        .map(|StaticTarget { job, endpoint }| {
            ScrapeTarget::new(
                ScrapeSource::Http(endpoint.clone()),
                &[("instance", endpoint.origin.address()), ("job", job)],
            )
        });
    let mut targets = Vec::from_iter(static_targets);

    let uses_registry = !options.services.is_empty() || !options.metadata.is_empty();
    if let Some(registry) = registry.service.get().filter(|_| uses_registry) {
        let is_selected = |instance: &&RegisteredInstance| {
            let RegisteredInstance {
                namespace,
                service,
                metadata,
                ..
            } = instance;
            let is_named = |name: &String| {
                name == "*" || name == service || name.split_once('/') == Some((namespace, service))
            };
            options.services.iter().any(is_named)
                || options
                    .metadata
                    .iter()
                    .any(|(key, value)| metadata.get(key) == Some(value))
        };

        let instances = registry.instances().await?;
        let selected = instances.iter().filter(is_selected).take(DISCOVERED_MAX);
        targets
            .extend(selected.filter_map(|instance| target_for_instance(instance, &options.path)));
    }

    Some(
        targets
            .into_iter()
            .map(|target| (target.id, target))
            .collect(),
    )
}
