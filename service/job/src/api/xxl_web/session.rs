//! The login of XXL-JOB's web API, with Diwan's users.

use axum::http::{HeaderMap, HeaderValue, header};
use diwan_core_auth::{AuthError, Principal};
use diwan_wire_admin::{ApiError, ErrorCode};

use super::form::Form;
use crate::api::admin::require_version;
use crate::api::{JobAccess, Jobs};
use crate::state::Scheduler;

/// The cookie of XXL-JOB up to 3.1.
pub(super) const OLD_COOKIE: &str = "XXL_JOB_LOGIN_IDENTITY";
/// The cookie of XXL-JOB since 3.2.
pub(super) const NEW_COOKIE: &str = "xxl_job_login_token";
/// The scope of this API's tokens. Clients log in once, because XXL-JOB's cookie does not expire.
///
/// Source (2.5.0):
/// xuxueli/xxl-job:xxl-job-admin/src/main/java/com/xxl/job/admin/service/impl/LoginService.java
const TOKEN_SCOPE: &str = "xxl-job";
/// The largest `Max-Age` that Java clients can parse.
const REMEMBERED_SECONDS: u64 = i32::MAX as u64;

pub(super) fn find_cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let lines = headers
        .get_all(header::COOKIE)
        .into_iter()
        .filter_map(|line| line.to_str().ok());
    let mut pairs = lines
        .flat_map(|line| line.split([';', ',']))
        .filter_map(|pair| pair.trim().split_once('='));
    pairs
        .find(|(key, _)| *key == name)
        .map(|(_, value)| value.trim_matches('"'))
}

fn session_token(headers: &HeaderMap) -> Option<&str> {
    // Since 3.2, a header can replace the cookie.
    let from_header = || headers.get(NEW_COOKIE)?.to_str().ok();
    find_cookie(headers, OLD_COOKIE)
        .or_else(|| find_cookie(headers, NEW_COOKIE))
        .or_else(from_header)
}

/// Returns the value of `Set-Cookie`. GET requests change jobs here, so a browser must not send the
/// cookie with a request from another site.
fn set_cookie(name: &str, token: &str, seconds: Option<u64>) -> Result<HeaderValue, ApiError> {
    let age = seconds
        .map(|seconds| format!("; Max-Age={seconds}"))
        .unwrap_or_default();
    let cookie = format!("{name}={token}{age}; Path=/; HttpOnly; SameSite=Strict");
    cookie.try_into().map_err(ApiError::internal)
}

impl JobAccess {
    /// Returns whether only loopback protects the port.
    pub(super) fn is_open(&self) -> bool {
        !self.jobs.tokens().is_required() && !self.login.is_enabled()
    }

    pub(super) async fn authenticate_caller(
        &self,
        headers: &HeaderMap,
    ) -> Result<Principal, AuthError> {
        let holder = self.token_holder(headers);
        if let Some(principal) = holder.and_then(|holder| self.token_principal(&holder)) {
            return Ok(principal);
        }
        if self.is_open() {
            return Ok(Principal::unrestricted());
        }
        match session_token(headers) {
            _ if !self.login.is_enabled() => Err(AuthError::Missing),
            Some(token) => self.users.authenticate_scoped(token, TOKEN_SCOPE),
            None => self.login.authenticate(headers).await,
        }
    }

    /// Checks the password, and returns the value of `Set-Cookie`.
    pub(super) async fn log_in(
        &self,
        jobs: &Jobs,
        cookie: &str,
        form: &Form,
    ) -> Result<HeaderValue, ApiError> {
        if !self.is_open() && !self.login.is_enabled() {
            return Err(ApiError::new(
                ErrorCode::Forbidden,
                "this port has no login; set job.login = true",
            ));
        }

        let token = self
            .login
            .log_in(form.text("userName"), form.text("password"))
            .await;
        let forbidden = |error| ApiError::new(ErrorCode::Forbidden, error);
        let mut token = token.map_err(forbidden)?;

        // A node without log version 4 would reject a scoped token.
        if self.login.is_enabled()
            && require_version(jobs, Scheduler::accepts_scoped_tokens)
                .await
                .is_ok()
        {
            token = self
                .users
                .scoped_token(&token, TOKEN_SCOPE)
                .map_err(forbidden)?;
        }

        set_cookie(
            cookie,
            &token,
            (form.text("ifRemember") == "on").then_some(REMEMBERED_SECONDS),
        )
    }

    /// Revokes the caller's token, and returns the value of `Set-Cookie`.
    pub(super) async fn log_out(
        &self,
        cookie: &str,
        headers: &HeaderMap,
    ) -> Result<HeaderValue, ApiError> {
        if let Some(token) = session_token(headers).filter(|_| self.login.is_enabled()) {
            self.users
                .log_out_scoped(token, TOKEN_SCOPE)
                .await
                .map_err(ApiError::unavailable)?;
        }
        set_cookie(cookie, "", Some(0))
    }
}
