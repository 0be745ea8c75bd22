//! Authorization of job management requests on the executor port.

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use diwan_core_auth::{
    AuthError, Authenticator, LOCAL_ONLY, Login, Principal, Role, bearer_token, json_rejection,
    reject_foreign_pages,
};
use diwan_wire_admin::routes::{Access, declared_access};

use super::tokens::TokenHolder;
use super::{Jobs, TOKEN_HEADER};

pub(super) const SHARED_TOKEN_DENIED: &str = "the executors' token may not manage jobs \
    (job.token_manages_jobs = false); use the application's own token, log in as a user \
    (job.login), or use the admin port";

/// The callers that may manage jobs on the executor port.
#[derive(Clone)]
pub(crate) struct JobAccess {
    pub(crate) users: Authenticator,
    pub(crate) login: Login,
    pub(crate) jobs: Jobs,
}

impl JobAccess {
    /// Protects the routes below `/job/v1`.
    pub(crate) fn protect_routes(self, routes: Router) -> Router {
        let is_open = !self.jobs.tokens().is_required();
        let routes = routes.layer(from_fn_with_state(self, authorize_request));
        if is_open {
            return routes.layer(from_fn_with_state(LOCAL_ONLY, reject_foreign_pages));
        }
        routes
    }

    /// Returns the holder of the token in a request, if it has a valid one.
    pub(super) fn token_holder(&self, headers: &HeaderMap) -> Option<TokenHolder> {
        let xxl_token = headers
            .get(TOKEN_HEADER)
            .and_then(|value| value.to_str().ok());
        let mut sent = xxl_token.into_iter().chain(bearer_token(headers));
        sent.find_map(|sent| self.jobs.identify(sent.as_bytes()))
    }

    /// Returns the rights of a token's holder, or `None` if it may not manage jobs.
    pub(super) fn token_principal(&self, holder: &TokenHolder) -> Option<Principal> {
        match holder {
            TokenHolder::Shared => self
                .jobs
                .shared_token_manages_jobs
                .then(Principal::unrestricted),
            TokenHolder::Application(appname) => Some(self.jobs.with_state(|scheduler| {
                Principal::job_token(appname, scheduler.groups().apps_with_appname(appname))
            })),
        }
    }
}

async fn authorize_request(
    State(access): State<JobAccess>,
    mut request: Request,
    next: Next,
) -> Response {
    let method = request.method();
    let declared = declared_access(method.as_str(), request.uri().path());
    let needed_access = declared.unwrap_or(Role::for_method(method).into());

    if let Some(holder) = access.token_holder(request.headers()) {
        let Some(principal) = access.token_principal(&holder) else {
            return json_rejection(StatusCode::FORBIDDEN, SHARED_TOKEN_DENIED);
        };

        if needed_access == Access::Admin {
            let message = "a job token may not manage tokens; log in as an administrator \
                           (job.login), or use the admin port";
            return json_rejection(StatusCode::FORBIDDEN, message);
        }

        request.extensions_mut().insert(principal.clone());
        let mut response = match principal.require_access(needed_access) {
            Ok(()) => next.run(request).await,
            Err(denied) => json_rejection(StatusCode::FORBIDDEN, &denied.to_string()),
        };
        // The audit log takes the caller from the response.
        response.extensions_mut().insert(principal);
        return response;
    }

    if !access.login.is_enabled() && access.jobs.tokens().is_required() {
        AuthError::InvalidToken.counted();
        return json_rejection(StatusCode::UNAUTHORIZED, "invalid access token");
    }

    access
        .login
        .admit(needed_access, json_rejection, request, next)
        .await
}
