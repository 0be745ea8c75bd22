//! Cross-origin requests, with which the SDKs in browsers send their spans.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};

/// The routes that pages may call. Their responses reveal nothing about stored data.
const CORS_PATHS: [&str; 4] = ["/v1/traces", "/v1/logs", "/v1/metrics", "/api/v2/spans"];
/// Time for which a browser may cache a preflight response, in seconds. Chromium allows no more.
const CACHE_SECONDS: u32 = 7_200;

/// Returns a router that accepts spans from pages with these origins. It must wrap the check of the
/// token, because a preflight request has none.
pub(super) fn with_cors(origins: &[String], router: Router) -> Router {
    router.layer(from_fn_with_state(
        Arc::<[String]>::from(origins),
        handle_cors,
    ))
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
    State(origins): State<Arc<[String]>>,
    request: Request,
    next: Next,
) -> Response {
    let is_allowed = |origin: &&HeaderValue| {
        let origin = origin.to_str().unwrap_or_default();
        CORS_PATHS.contains(&request.uri().path())
            && origins.iter().any(|it| matches_origin(it, origin))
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
                HeaderValue::from_static("POST"),
            ),
            (header::ACCESS_CONTROL_MAX_AGE, CACHE_SECONDS.into()),
        ];
        (StatusCode::NO_CONTENT, fixed_headers, allowed, ()).into_response()
    } else {
        next.run(request).await
    };

    let headers = response.headers_mut();
    // `navigator.sendBeacon` always includes credentials, and a browser then rejects the origin
    // `*`. These routes ignore cookies.
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    for (name, value) in [
        (header::ACCESS_CONTROL_ALLOW_CREDENTIALS, "true"),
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
    async fn cors_is_allowed_only_for_listed_origins_and_ingestion_routes() {
        let origins = [
            "https://*.example.com".to_owned(),
            "http://A:3000/".to_owned(),
        ];
        let router = with_cors(
            &origins,
            Router::new().fallback(async || StatusCode::UNAUTHORIZED),
        );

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
            let response = router.clone().oneshot(request.body(Body::empty()).unwrap());
            let response = response.await.unwrap();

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
