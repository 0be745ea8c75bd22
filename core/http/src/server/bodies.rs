//! Reads the body of every HTTP request before its route sees it.
//!
//! This is the one place that applies the size limit, the memory budget, the receive deadline and
//! the limit on elements to HTTP. Routes get a complete body in a single chunk.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use diwan_core_net::admission::{
    BodyError, CLIENT_CONNECTIONS, CLIENT_MEMORY, Reservation, read_body,
};
use diwan_wire_admin::ApiError;
use diwan_wire_limits::{TooManyElements, check_estimate, json_tree_bytes};
use diwan_wire_nacos::{Parameters, TooManyParameters};
use diwan_wire_otlp::{Encoding, RpcStatus};
use http_body_util::BodyExt as _;
use tokio::net::TcpListener;

/// The limit of most routes, which is also axum's default.
pub const DEFAULT_BYTES_MAX: usize = 2 << 20;
/// A rejected body is discarded for this long. Many clients send the whole body before they read
/// the response, and would otherwise see only a connection reset.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

/// The check that keeps a route's decoded body in proportion to its size.
#[derive(Clone, Copy, Debug)]
pub enum Syntax {
    /// JSON or a form, depending on the request.
    Detect,
    /// JSON, whatever the content type is.
    Json,
    /// A form, whatever the content type is.
    Form,
    /// The route limits the number of elements itself.
    CheckedByRoute,
    /// Like `CheckedByRoute`, but errors have the form that OTLP specifies.
    Otlp,
}

/// Returns the size limit and the syntax of a request's body.
pub type BodyRules = fn(&Parts) -> (usize, Syntax);

/// The rules of a port without special routes.
pub fn default_rules(_: &Parts) -> (usize, Syntax) {
    (DEFAULT_BYTES_MAX, Syntax::Detect)
}

#[derive(Debug, thiserror::Error)]
enum BodyRejection {
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error(transparent)]
    Elements(#[from] TooManyElements),
    #[error(transparent)]
    Parameters(#[from] TooManyParameters),
}

/// Serves a port with the default limits until the process ends.
pub async fn serve(listener: TcpListener, router: Router) {
    let router = with_body_rules(router, default_rules);
    super::serve_with_pool(&CLIENT_CONNECTIONS, listener, router).await;
}

/// Returns a router that reads and checks each body before `router` gets the request.
pub fn with_body_rules(router: Router, rules: BodyRules) -> Router {
    router.layer(from_fn_with_state(rules, read_and_check_body))
}

async fn read_and_check_body(
    State(rules): State<BodyRules>,
    request: Request,
    next: Next,
) -> Response {
    let (head, mut body) = request.into_parts();
    let (limit, syntax) = rules(&head);

    let rejection = match read_body(&mut body, limit, &CLIENT_MEMORY).await {
        Ok((bytes, mut reservation)) => {
            match check_element_limits(&head, &bytes, syntax, &mut reservation) {
                Ok(()) => return next.run(Request::from_parts(head, bytes.into())).await,
                Err(rejection) => rejection,
            }
        }
        Err(error) => {
            // A client that expects `100 Continue` has not sent its body.
            if !head.headers.contains_key(header::EXPECT) {
                tokio::spawn(tokio::time::timeout(DISCARD_TIMEOUT, discard_body(body)));
            }
            error.into()
        }
    };

    let status = if let BodyRejection::Body(error) = &rejection {
        StatusCode::from_u16(error.http_status()).unwrap_or(StatusCode::BAD_REQUEST)
    } else {
        CLIENT_MEMORY.count_too_large();
        StatusCode::PAYLOAD_TOO_LARGE
    };

    let mut response = match syntax {
        Syntax::Otlp => otlp_error(&head.headers, status, &rejection),
        _ => ApiError::with_status(status, &rejection).into_response(),
    };

    if status == StatusCode::SERVICE_UNAVAILABLE {
        response.headers_mut().insert(header::RETRY_AFTER, 1.into());
    }
    response
}

/// Returns an OTLP error response in the encoding of the request with these headers.
pub fn otlp_error(request: &HeaderMap, status: StatusCode, message: impl ToString) -> Response {
    let content_type = request.get(header::CONTENT_TYPE);
    let encoding = Encoding::of(content_type.map_or(&[], |content_type| content_type.as_bytes()));
    let body = encoding.encode(&RpcStatus::new(status.as_u16(), message));
    (
        status,
        [(header::CONTENT_TYPE, encoding.content_type())],
        body,
    )
        .into_response()
}

fn check_element_limits(
    head: &Parts,
    body: &[u8],
    syntax: Syntax,
    reservation: &mut Reservation,
) -> Result<(), BodyRejection> {
    let (is_json, is_form) = match syntax {
        Syntax::Json => (true, false),
        Syntax::Form => (false, true),
        Syntax::CheckedByRoute | Syntax::Otlp => (false, false),
        Syntax::Detect => {
            let content_type = head
                .headers
                .get(header::CONTENT_TYPE)
                .map_or(&[][..], |content_type| content_type.as_bytes());
            (
                matches!(body.trim_ascii_start().first(), Some(b'{' | b'[')),
                content_type.starts_with(b"application/x-www-form-urlencoded"),
            )
        }
    };

    if is_form {
        Parameters::check_count(body)?;
    }

    if is_json {
        let tree_bytes = json_tree_bytes(body);
        check_estimate(body, tree_bytes)?;
        // Routes copy the decoded tree too, so it is charged like the body.
        let charged = reservation.try_grow(body.len().max(tree_bytes));
        charged.map_err(BodyError::from)?;
    }
    Ok(())
}

async fn discard_body(mut body: Body) {
    while let Some(Ok(_)) = body.frame().await {}
}
