//! Logins, logouts and sessions on the console's port.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::to_bytes;
use axum::extract::{ConnectInfo, Query, Request, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{AppendHeaders, IntoResponse as _, Redirect, Response};
use diwan_core_auth::{
    AuthError, Authenticator, Principal, TOKEN_SECONDS, basic_credentials, bearer_token,
    displayed_namespace,
};
use diwan_core_metrics::{Counter, Named};
use diwan_wire_admin::ApiError;
use diwan_wire_admin::node::Identity;

use super::assets;
use super::login_page::{Alert, html_response, render_login_page};
use crate::access::oidc::{FLOW_COOKIE, LoginError, Oidc};

const SESSION_COOKIE: &str = "diwan-session";
const LOGIN_BYTES_MAX: usize = 4096;

pub(super) async fn warn_without_users(users: Authenticator) {
    let users = users.store().await.users();
    if !users.all().values().any(|user| user.role().is_some()) {
        tracing::warn!(
            "no user can log in at console.listen yet; run: diwan user put NAME --role admin"
        );
    }
}

fn session_token(headers: &HeaderMap) -> Option<&str> {
    bearer_token(headers).or_else(|| cookie_value(headers, SESSION_COOKIE))
}

fn cookie_value<'h>(headers: &'h HeaderMap, wanted: &str) -> Option<&'h str> {
    // HTTP/2 may send each cookie in a header of its own.
    let lines = headers.get_all(header::COOKIE).into_iter();
    let cookies = lines
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split("; "));
    let mut cookies = cookies.filter_map(|cookie| cookie.split_once('='));
    Some(cookies.find(|(name, _)| *name == wanted)?.1)
}

/// A `preStop` hook makes a single request, and cannot store a token because that expires.
fn is_drain_hook(request: &Request) -> bool {
    let segments = Vec::from_iter(request.uri().path().split('/'));
    request.method() == Method::POST && matches!(segments[..], ["", "instances", _, "drain"])
}

/// Serves the login routes and `/whoami`, and passes any other request on with its authenticated
/// caller. Without a valid session, a browser is redirected to the login page.
pub(super) async fn require_login(
    State((users, oidc)): State<(Authenticator, Option<Arc<Oidc>>)>,
    ConnectInfo(remote): ConnectInfo<SocketAddr>,
    mut request: Request,
    next: Next,
) -> Response {
    static REJECTED_TOKENS: Named<Counter> = Named::new(
        "diwan_console_tokens_refused",
        "Requests to console.listen with an invalid or expired token",
    );

    let token = session_token(request.headers()).unwrap_or_default();
    // These routes work without a session.
    match (request.method(), request.uri().path()) {
        (&Method::GET, "/login") => {
            let is_wrong = request.uri().query() == Some("wrong");
            let alert = if is_wrong {
                Alert::WrongPassword
            } else {
                Alert::None
            };
            return render_login_page(request.headers(), alert, oidc.as_deref());
        }
        (&Method::GET, "/login/oidc") => {
            return start_oidc(oidc.as_deref(), remote, request.headers().clone()).await;
        }
        (&Method::GET, "/login/oidc/callback") => {
            return finish_oidc(oidc.as_deref(), &users, remote, request).await;
        }
        (&Method::POST, "/login") => return log_in(&users, remote, request).await,
        (&Method::GET, "/console.css") => {
            return assets::serve_asset("/console.css", request.headers());
        }
        (&Method::POST, "/logout") => return log_out(&users, token).await,
        _ => {}
    }

    let credentials = basic_credentials(request.headers()).filter(|_| is_drain_hook(&request));
    let authentication = match credentials {
        Some((name, password)) => users.authenticate_basic(&name, &password).await,
        None => users.authenticate(token),
    };

    let caller = match authentication {
        Ok(caller) => caller,
        Err(AuthError::Unavailable) => return unavailable_response(AuthError::Unavailable),
        Err(reason) => {
            // A missing token is not counted.
            REJECTED_TOKENS.add((reason != AuthError::Missing).into());
            let accepted = request.headers().get(header::ACCEPT);
            if accepted.is_some_and(|value| value.as_bytes().starts_with(b"text/html")) {
                return Redirect::to("/login").into_response();
            }
            let message = format!("{reason}; log in first: POST /login with name and password");
            return ApiError::with_status(StatusCode::UNAUTHORIZED, message).into_response();
        }
    };

    if request.uri().path() == "/whoami" {
        return axum::Json(describe_caller(&caller)).into_response();
    }

    request.extensions_mut().insert(caller);
    next.run(request).await
}

fn describe_caller(caller: &Principal) -> Identity {
    let namespaces = caller.namespaces().map(displayed_namespace);
    let namespaces: Vec<String> = namespaces.map(str::to_owned).collect();

    Identity {
        has_password: caller
            .name()
            .is_some_and(|name| caller.is_stored_user(name)),
        name: caller.name().map(str::to_owned),
        role: caller.role().map(|role| role.name().to_owned()),
        namespaces: (!namespaces.is_empty()).then_some(namespaces),
        rights: caller.rights(),
    }
}

fn unavailable_response(message: impl std::fmt::Display) -> Response {
    ApiError::with_status(StatusCode::SERVICE_UNAVAILABLE, message).into_response()
}

/// Revokes the token on all nodes. The browser drops its cookie even if that fails.
async fn log_out(users: &Authenticator, token: &str) -> Response {
    match users.log_out(token).await {
        Ok(()) => redirect_with_cookie("", 0, "/login"),
        Err(message) => {
            let message = format!(
                "the token could not be revoked and stays valid until it expires: {message}"
            );
            (
                [(header::SET_COOKIE, session_cookie("", 0))],
                unavailable_response(message),
            )
                .into_response()
        }
    }
}

async fn log_in(users: &Authenticator, remote: SocketAddr, request: Request) -> Response {
    let body = to_bytes(request.into_body(), LOGIN_BYTES_MAX).await;
    let form = format!("/?{}", String::from_utf8_lossy(&body.unwrap_or_default()));
    let form: Option<Uri> = form.parse().ok();
    let form = form.and_then(|form| Query::<Vec<(String, String)>>::try_from_uri(&form).ok());
    let Query(form) = form.unwrap_or_default();

    let field_value = |wanted: &str| {
        let field = form.iter().find(|(name, _)| name == wanted);
        field.map_or("", |(_, value)| value.as_str())
    };
    let name = field_value("name");
    let has_any_right = |token: &str| {
        users
            .authenticate(token)
            .is_ok_and(|user| user.has_any_right())
    };

    match users.log_in(name, field_value("password")).await {
        Ok(token) if has_any_right(&token) => {
            tracing::info!(name, %remote, "console login succeeded");
            redirect_with_cookie(&token, TOKEN_SECONDS, "/")
        }
        Err(message @ AuthError::Unavailable) => unavailable_response(message),
        _ => {
            tracing::warn!(name, %remote, "console login failed");
            Redirect::to("/login?wrong").into_response()
        }
    }
}

fn oidc_disabled_response() -> Response {
    ApiError::with_status(StatusCode::NOT_FOUND, "console.oidc is not set").into_response()
}

fn oidc_failure_response(
    oidc: &Oidc,
    error: &LoginError,
    remote: SocketAddr,
    headers: &HeaderMap,
) -> Response {
    let alert = Alert::Failed(error.report(remote).to_string());
    (
        error.status(),
        render_login_page(headers, alert, Some(oidc)),
    )
        .into_response()
}

async fn start_oidc(oidc: Option<&Oidc>, remote: SocketAddr, headers: HeaderMap) -> Response {
    let Some(oidc) = oidc else {
        return oidc_disabled_response();
    };
    let started = oidc.start_login().await;
    started.unwrap_or_else(|error| oidc_failure_response(oidc, &error, remote, &headers))
}

async fn finish_oidc(
    oidc: Option<&Oidc>,
    users: &Authenticator,
    remote: SocketAddr,
    request: Request,
) -> Response {
    let Some(oidc) = oidc else {
        return oidc_disabled_response();
    };
    let (head, _) = request.into_parts();
    let secret = cookie_value(&head.headers, FLOW_COOKIE);
    match oidc.finish_login(&head.uri, secret, users, remote).await {
        Ok(token) => {
            let cookies = [
                session_cookie(&token, TOKEN_SECONDS),
                Oidc::expired_cookie(),
            ];
            let cookies = AppendHeaders(cookies.map(|cookie| (header::SET_COOKIE, cookie)));
            // A redirect would continue the provider's cross-site navigation, and the browser would
            // withhold the `SameSite=Strict` cookie. A page starts a new navigation.
            (
                cookies,
                html_response(include_str!("logged_in.html").to_owned()),
            )
                .into_response()
        }
        Err(error) => oidc_failure_response(oidc, &error, remote, &head.headers),
    }
}

fn session_cookie(token: &str, seconds: u64) -> String {
    format!(
        "{SESSION_COOKIE}={token}; Path=/; Max-Age={seconds}; HttpOnly; Secure; SameSite=Strict"
    )
}

/// Returns a redirect to `to` that sets the session cookie.
fn redirect_with_cookie(token: &str, seconds: u64, to: &str) -> Response {
    (
        [(header::SET_COOKIE, session_cookie(token, seconds))],
        Redirect::to(to),
    )
        .into_response()
}
