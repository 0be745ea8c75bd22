//! Authorisation of requests to the admin API, according to the route table.

use axum::Extension;
use axum::extract::{Query, Request};
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::Response;
use diwan_core_auth::{Principal, Role, json_rejection};
use diwan_wire_admin::routes::node::WATCH_PATHS;
use diwan_wire_admin::routes::{self, Access, all_routes, declared_access};

/// Rejects a request to the admin API that neither its caller's role nor a grant allows.
pub(crate) async fn authorize_request(
    Extension(caller): Extension<Principal>,
    request: Request,
    next: Next,
) -> Response {
    let method = request.method();
    let uri = request.uri();

    // The query is not logged, because it can contain a secret.
    if let Err(denied) = caller.require_access(required_access(method, uri)) {
        tracing::debug!(%method, path = uri.path(), user = caller.name(), %denied, "denied an admin request");
        return json_rejection(StatusCode::FORBIDDEN, &denied.to_string());
    }

    tracing::debug!(%method, path = uri.path(), user = caller.name(), "accepted an admin request");
    next.run(request).await
}

fn required_access(method: &Method, uri: &Uri) -> Access {
    let path = uri.path();
    let access =
        declared_access(method.as_str(), path).unwrap_or_else(|| undeclared_access(method, path));
    if path != WATCH_PATHS.path {
        return access;
    }

    // Each watched path is authorised again. Checking here rejects the whole stream at once, but a
    // user who is limited to some objects gets an error only for the paths that they may not read.
    let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri).unwrap_or_default();
    let watched = pairs.iter().filter_map(|(_, path)| path.parse().ok());
    watched
        .map(|uri| required_access(&Method::GET, &uri))
        .filter(|watched_access| *watched_access > Access::Viewer)
        .fold(access, Access::max)
}

/// Returns the access of a request without a route. It is at least that of any route which starts
/// with the same segment, so a handler that is missing from the table is protected like those.
fn undeclared_access(method: &Method, path: &str) -> Access {
    let is_read = Role::for_method(method) == Role::Viewer;
    let minimum = if is_read {
        Access::Viewer
    } else {
        Access::Operator
    };

    let requested_area = first_segment(path);
    all_routes()
        .filter(|route| !is_read || route.method == routes::Method::Get)
        .filter(|route| requested_area.starts_with(first_segment(route.path)))
        .map(|route| route.access)
        .fold(minimum, Access::max)
}

fn first_segment(path: &str) -> &str {
    path.split('/').nth(1).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(request: &str) -> Access {
        let (method, uri) = request.split_once(' ').unwrap();
        required_access(&method.parse().unwrap(), &uri.parse().unwrap())
    }

    #[test]
    fn every_route_needs_its_declared_access() {
        for route in all_routes().filter(|route| route.access > Access::Login) {
            let path = route.path.replace(['{', '}'], "");
            let request = format!("{} {path}", route.method.as_str());
            assert_eq!(access(&request), route.access, "{request}");
            assert_eq!(access(&request.replace("GET", "HEAD")), route.access);
        }
    }

    /// An independent list, so that a mistake in the route table cannot open these paths.
    #[test]
    fn sensitive_paths_need_an_administrator_with_any_suffix() {
        let changes = ["POST", "PUT", "DELETE", "PATCH", "OPTIONS"];
        let all_methods = [&["GET", "HEAD"][..], &changes[..]].concat();

        for (methods, prefix) in [
            (&all_methods[..], "/access-keys"),
            (&all_methods[..], "/audit"),
            (&all_methods[..], "/backup"),
            (&all_methods[..], "/config/v1/access-keys"),
            (&all_methods[..], "/config/v1/grants"),
            (&all_methods[..], "/config/v1/message-keys"),
            (&all_methods[..], "/config/v1/users"),
            (&all_methods[..], "/job/v1/tokens"),
            (&all_methods[..], "/log-level"),
            (&all_methods[..], "/settings"),
            (&changes[..], "/clock/"),
            (&changes[..], "/cluster/"),
            (&changes[..], "/meta/"),
            (&changes[..], "/metrics/v1/receivers"),
            (&changes[..], "/mq/v1/tier/"),
            (&changes[..], "/raft/"),
            (&changes[..], "/registry/v1/keys"),
        ] {
            for method in methods {
                for suffix in ["", "x", "/", "/x", "x/x", "/x/x/x", "/../livez"] {
                    let request = format!("{method} {prefix}{suffix}");
                    assert_eq!(access(&request), Access::Admin, "{request}");
                }
            }
        }
    }

    #[test]
    fn other_unknown_requests_need_the_role_of_their_method() {
        for (request, expected) in [
            ("GET /unknown", Access::Viewer),
            ("GET /cluster/unknown", Access::Viewer),
            ("GET /whoami", Access::Viewer),
            ("POST /unknown", Access::Operator),
            ("POST /logout", Access::Operator),
            ("PATCH /saga/v1/machines", Access::Operator),
        ] {
            assert_eq!(access(request), expected, "{request}");
        }
    }

    #[test]
    fn watching_needs_the_highest_role_of_the_watched_paths() {
        for (query, expected) in [
            ("path=/cluster&path=/job/v1/jobs", Access::AnyRight),
            ("path=%2Fconfig%2Fv1%2Fusers&path=/cluster", Access::Admin),
            ("path=http://x/audit", Access::Admin),
        ] {
            assert_eq!(access(&format!("GET /watch?{query}")), expected, "{query}");
        }
    }
}
