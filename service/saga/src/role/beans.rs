//! Resolves Spring bean names to RPC services. Definitions written for Seata refer to the beans of
//! their own application.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use diwan_core_cold::ColdSort as _;
use diwan_service_role::LocalRegistry;
use http_body_util::{BodyExt as _, Limited};
use serde_json::Value;
use tower::ServiceExt as _;

/// Limits on the service list fetched from the registry: number of services, and size in bytes.
const SERVICES_MAX: usize = 100_000;
const LIST_BYTES_MAX: usize = 64 << 20;
/// Maximum number of service names listed in an error message.
const LISTED_MAX: usize = 20;

const MAPPING_HINT: &str = "map the bean to a service in saga.services or in the definition's \
    `\"Extensions\": {\"services\": ..}`";

/// The reason why a bean name does not resolve to one service.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BeanError {
    #[error("cannot resolve bean `{bean}`: {reason}; {MAPPING_HINT}")]
    Registry {
        bean: String,
        reason: ServiceListError,
    },
    #[error(
        "cannot resolve bean `{bean}`: no service ends with that name (registered: {registered}); {MAPPING_HINT}"
    )]
    NotFound { bean: String, registered: String },
    #[error("bean `{bean}` is ambiguous, matching {matches}; {MAPPING_HINT}")]
    Ambiguous { bean: String, matches: String },
}

/// The reason why this node's registry does not list its services.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServiceListError {
    #[error("the registry on this node is disabled or has not started yet")]
    NoRegistry,
    #[error(transparent)]
    Request(#[from] axum::http::Error),
    #[error(transparent)]
    Body(axum::BoxError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// Resolver for bean names.
#[derive(Clone)]
pub(crate) struct BeanResolver {
    /// Explicit mappings from `saga.services`.
    pub(crate) table: Arc<BTreeMap<String, String>>,
    pub(crate) registry: Arc<LocalRegistry>,
}

impl BeanResolver {
    /// Returns the configured service for a name: `interface:version`, optionally with an address.
    pub(crate) fn configured_service(&self, name: &str) -> Option<&str> {
        self.table.get(name).map(String::as_str)
    }

    /// Returns whether `name` must be a bean name, because it is not a service name or URL.
    pub(crate) fn is_bean(name: &str) -> bool {
        !name.is_empty() && !name.contains(['.', ':', '/'])
    }

    /// Finds the single registered service whose interface name ends with the bean's name.
    pub(crate) async fn find_service(&self, name: &str) -> Result<String, BeanError> {
        let bean = || name.to_owned();
        let services = self
            .registered_services()
            .await
            .map_err(|reason| BeanError::Registry {
                bean: bean(),
                reason,
            })?;

        match services_matching_bean(name, &services).as_slice() {
            [service] => Ok((*service).clone()),
            [] => Err(BeanError::NotFound {
                bean: bean(),
                registered: format_service_list(&services.iter().collect::<Vec<_>>()),
            }),
            several => Err(BeanError::Ambiguous {
                bean: bean(),
                matches: format_service_list(several),
            }),
        }
    }

    /// Returns `interface:version` of each service that has instances.
    async fn registered_services(&self) -> Result<Vec<String>, ServiceListError> {
        let http = self
            .registry
            .service
            .get()
            .ok_or(ServiceListError::NoRegistry)?;

        let path = format!("/registry/v1/services?limit={SERVICES_MAX}");
        let request = Request::get(path)
            .extension(diwan_core_auth::Principal::unrestricted())
            .body(Body::empty())?;
        let response = match http.admin_routes().oneshot(request).await {
            Ok(response) => response,
            Err(never) => match never {},
        };

        let body = Limited::new(response.into_body(), LIST_BYTES_MAX)
            .collect()
            .await;
        let body = body.map_err(ServiceListError::Body)?.to_bytes();
        let list: Value = serde_json::from_slice(&body)?;

        let services = list["services"].as_array().into_iter().flatten();
        let mut names: Vec<String> = services
            .filter(|service| service["instances"].as_u64() > Some(0))
            .filter_map(|service| Some(service["service"].as_str()?.split('@').next()?.to_owned()))
            .collect();

        names.cold_sort();
        names.dedup();
        Ok(names)
    }
}

fn format_service_list(services: &[&String]) -> String {
    if services.is_empty() {
        return "none".to_owned();
    }

    let shown: Vec<&str> = services
        .iter()
        .take(LISTED_MAX)
        .map(|candidate| candidate.as_str())
        .collect();
    let more = services.len() - shown.len();
    let more = if more > 0 {
        format!(" and {more} more")
    } else {
        String::new()
    };
    shown.join(", ") + &more
}

/// Returns the services that match a bean name. `demoService` matches `com.x.DemoService`, and
/// matches `com.x.RemoteDemoService` only if there is no exact match.
fn services_matching_bean<'a>(bean: &str, services: &'a [String]) -> Vec<&'a String> {
    let mut letters = bean.chars();
    let first = letters.next().map(|first| first.to_ascii_uppercase());
    let class = format!("{}{}", first.unwrap_or_default(), letters.as_str());

    let simple_name = |service: &str| {
        let interface = service.split(':').next().unwrap_or_default();
        interface
            .rsplit(['.', '$'])
            .next()
            .unwrap_or_default()
            .to_owned()
    };

    let is_exact =
        |service: &&String| simple_name(service) == class || simple_name(service) == bean;
    let exact: Vec<&String> = services.iter().filter(is_exact).collect();
    if exact.is_empty() {
        services
            .iter()
            .filter(|candidate| simple_name(candidate).ends_with(&class))
            .collect()
    } else {
        exact
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bean_resolves_to_the_services_whose_name_ends_with_it() {
        let services = [
            "com.x.DemoService:1.0",
            "com.y.OldDemoService:1.0",
            "com.x.Pay:1.0",
            "com.y.Pay:2.0:a",
        ];
        let services: Vec<String> = services.map(str::to_owned).into();

        let matching = |bean: &str| {
            services_matching_bean(bean, &services)
                .into_iter()
                .cloned()
                .collect::<Vec<_>>()
                .join(" ")
        };

        assert_eq!(matching("demoService"), "com.x.DemoService:1.0");
        assert_eq!(matching("oldDemoService"), "com.y.OldDemoService:1.0");
        assert_eq!(
            matching("service"),
            "com.x.DemoService:1.0 com.y.OldDemoService:1.0"
        );
        assert_eq!(matching("pay"), "com.x.Pay:1.0 com.y.Pay:2.0:a");
        assert_eq!(matching("order"), "");
    }
}
