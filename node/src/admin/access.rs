//! Role-based authorisation of requests to the admin API.

use axum::Extension;
use axum::extract::{Query, Request};
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::Response;
use diwan_core_auth::{Denied, Principal, Role, json_rejection};

/// Prefixes of the routes that only an administrator may use.
const ADMIN_ONLY_PREFIXES: [&str; 8] = [
    "/access-keys",
    "/audit",
    "/backup",
    "/config/v1/access-keys",
    "/config/v1/grants",
    "/config/v1/message-keys",
    "/config/v1/users",
    "/settings",
];

/// Prefixes of the routes on which only an administrator may make changes.
const ADMIN_WRITE_PREFIXES: [&str; 7] = [
    "/clock/",
    "/cluster/",
    "/meta/",
    "/metrics/v1/receivers",
    "/mq/v1/tier/",
    "/raft/",
    "/registry/v1/keys",
];

/// Routes that a viewer who is restricted to namespaces may read.
///
/// These routes either return no application data, or their handlers authorise each resource name.
const NAMESPACED_ROUTES: [&str; 20] = [
    "/",
    "/cluster",
    "/config/v1/items",
    "/config/v1/listeners",
    "/config/v1/namespaces",
    "/console.js",
    "/livez",
    "/openapi.json",
    "/overview",
    "/password",
    "/readyz",
    "/registry/v1/catalog",
    "/registry/v1/endpoints",
    "/registry/v1/instances",
    "/registry/v1/proxies",
    "/registry/v1/push-history",
    "/registry/v1/services",
    "/registry/v1/subscribers",
    "/search",
    "/watch",
];
/// Prefixes of further such routes.
const NAMESPACED_PREFIXES: [&str; 3] = ["/assets/", "/config/v1/items/", "/config/v1/namespaces/"];

/// Rejects a request to the admin API that its caller's role does not allow.
pub(crate) async fn authorize_request(
    Extension(caller): Extension<Principal>,
    request: Request,
    next: Next,
) -> Response {
    match check_access(&caller, request.method(), request.uri()) {
        Ok(()) => next.run(request).await,
        Err(denied) => json_rejection(StatusCode::FORBIDDEN, &denied.to_string()),
    }
}

fn check_access(caller: &Principal, method: &Method, uri: &Uri) -> Result<(), Denied> {
    let role = required_role(method, uri);
    let path = uri.path();
    let is_namespaced = NAMESPACED_ROUTES.contains(&path)
        || NAMESPACED_PREFIXES
            .iter()
            .any(|prefix| path.starts_with(prefix));
    if role == Role::Viewer && is_namespaced && caller.role().is_some() {
        return Ok(());
    }
    caller.require(role)
}

fn required_role(method: &Method, uri: &Uri) -> Role {
    let matches_any =
        |prefixes: &[&str]| prefixes.iter().any(|prefix| uri.path().starts_with(prefix));
    // Every user may change their own password.
    let role = if uri.path() == "/password" {
        Role::Viewer
    } else {
        Role::for_method(method)
    };
    if matches_any(&ADMIN_ONLY_PREFIXES)
        || role > Role::Viewer && matches_any(&ADMIN_WRITE_PREFIXES)
    {
        return Role::Admin;
    }

    if uri.path() != "/watch" {
        return role;
    }

    // Each watched path is authorised again. Checking here rejects the whole stream at once.
    let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri).unwrap_or_default();
    let watched = pairs.iter().filter_map(|(_, path)| path.parse().ok());
    watched
        .map(|uri| required_role(&Method::GET, &uri))
        .fold(role, Role::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watching_needs_the_highest_role_of_the_watched_paths() {
        for (uri, role) in [
            ("/watch?path=/cluster&path=/job/v1/jobs", Role::Viewer),
            (
                "/watch?path=%2Fconfig%2Fv1%2Fusers&path=/cluster",
                Role::Admin,
            ),
            ("/watch?path=http://x/audit", Role::Admin),
        ] {
            assert_eq!(
                required_role(&Method::GET, &uri.parse().unwrap()),
                role,
                "{uri}"
            );
        }
    }
}
