//! Cross-origin requests, with which pages in browsers send spans or query metrics.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};

/// Time for which a browser may cache a preflight response, in seconds. Chromium allows no more.
const CACHE_SECONDS: u32 = 7_200;

/// The requests that pages of other origins may send to a port.
#[derive(Debug)]
pub struct CorsPolicy {
    /// The allowed origins. One `*` in an origin stands for any text.
    pub origins: Vec<String>,
    /// Returns whether pages may call a path.
    pub covers_path: fn(&str) -> bool,
    /// The allowed methods, separated by commas.
    pub methods: &'static str,
    /// Whether a browser may add its cookies and logins. This is safe only if the responses reveal
    /// nothing about stored data.
    pub allows_credentials: bool,
}

impl CorsPolicy {
    /// Applies the policy. `router` must include the check of the login or token, because a
    /// preflight request has neither.
    pub fn apply(self, router: Router) -> Router {
        router.layer(from_fn_with_state(Arc::new(self), handle_cors))
    }
}

/// Returns whether `origin` matches a pattern, in which one `*` stands for any text.
fn matches_origin(pattern: &str, origin: &str) -> bool {
    let pattern = pattern.trim_end_matches('/').to_ascii_lowercase();
    match pattern.split_once('*') {
        Some((start, end)) => origin
            .strip_prefix(start)
            .is_some_and(|rest| rest.ends_with(end)),
        None => pattern == origin,
    }
}

async fn handle_cors(
    State(policy): State<Arc<CorsPolicy>>,
    request: Request,
    next: Next,
) -> Response {
    let is_allowed = |origin: &&HeaderValue| {
        let origin = origin.to_str().unwrap_or_default();
        let mut patterns = policy.origins.iter();
        (policy.covers_path)(request.uri().path())
            && patterns.any(|pattern| matches_origin(pattern, origin))
    };

    let Some(origin) = request
        .headers()
        .get(header::ORIGIN)
        .filter(is_allowed)
        .cloned()
    else {
        return next.run(request).await;
    };

    let mut response = if request.method() == Method::OPTIONS {
        let requested = request
            .headers()
            .get(header::ACCESS_CONTROL_REQUEST_HEADERS);
        let allowed = requested.map(|it| [(header::ACCESS_CONTROL_ALLOW_HEADERS, it.clone())]);
        let fixed_headers = [
            (
                header::ACCESS_CONTROL_ALLOW_METHODS,
                HeaderValue::from_static(policy.methods),
            ),
            (header::ACCESS_CONTROL_MAX_AGE, CACHE_SECONDS.into()),
        ];
        (StatusCode::NO_CONTENT, fixed_headers, allowed, ()).into_response()
    } else {
        next.run(request).await
    };

    let headers = response.headers_mut();
    // A browser rejects the origin `*` in the response to a request with credentials.
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    if policy.allows_credentials {
        headers.insert(
            header::ACCESS_CONTROL_ALLOW_CREDENTIALS,
            HeaderValue::from_static("true"),
        );
    }
    for (name, value) in [
        (header::ACCESS_CONTROL_EXPOSE_HEADERS, "retry-after"),
        (header::VARY, "origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use tower::ServiceExt as _;

    use super::*;

    #[tokio::test]
    async fn cors_is_allowed_only_for_listed_origins_and_covered_paths() {
        let origins = [
            "https://*.example.com".to_owned(),
            "http://A:3000/".to_owned(),
        ];
        let policy = CorsPolicy {
            origins: origins.into(),
            covers_path: |path| ["/v1/traces", "/api/v2/spans"].contains(&path),
            methods: "POST",
            allows_credentials: true,
        };
        let router = policy.apply(Router::new().fallback(async || StatusCode::UNAUTHORIZED));

        for (method, path, origin, status, is_allowed) in [
            (
                "OPTIONS",
                "/v1/traces",
                "https://shop.example.com",
                204,
                true,
            ),
            ("POST", "/api/v2/spans", "http://a:3000", 401, true),
            (
                "OPTIONS",
                "/v1/traces",
                "https://example.com.other",
                401,
                false,
            ),
            ("OPTIONS", "/diwan/v1/kept", "http://a:3000", 401, false),
        ] {
            let request = Request::builder()
                .method(method)
                .uri(path)
                .header("origin", origin);
            let request = request.header("access-control-request-headers", "authorization");
            let response = router
                .clone()
                .oneshot(request.body(Body::empty()).unwrap())
                .await
                .unwrap();

            let get = |name| response.headers().get(name).map(|it| it.to_str().unwrap());
            assert_eq!(response.status(), status, "{origin}");
            assert_eq!(
                get("access-control-allow-origin"),
                is_allowed.then_some(origin)
            );
            let allowed = (status == 204).then_some("authorization");
            assert_eq!(get("access-control-allow-headers"), allowed);
        }
    }
}
