//! Console logins through an OpenID Connect provider: the authorization code flow with PKCE.
//!
//! The node stores nothing about a login in progress. The browser carries one random secret in a
//! cookie, so the callback may arrive at any node.

mod claims;
mod client;
mod error;
mod flow;
mod id_token;
mod provider;

use std::net::SocketAddr;

use axum::extract::Query;
use axum::http::{Uri, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use diwan_core_auth::{Authenticator, ExternalUser};
use diwan_core_metrics::{Counter, Named};
use serde::Deserialize;
use tokio::sync::Semaphore;

pub(crate) use self::error::LoginError;
pub(crate) use self::flow::COOKIE as FLOW_COOKIE;
use self::flow::LoginFlow;
use self::provider::Provider;
use crate::settings::oidc::OidcSettings;

/// The maximum number of logins that wait for the provider at the same time.
const CONCURRENT_LOGINS_MAX: usize = 32;

/// The node's client of one provider.
#[derive(Debug)]
pub(crate) struct Oidc {
    settings: OidcSettings,
    provider: Provider,
    permits: Semaphore,
}

/// The query with which the provider redirects the browser back.
#[derive(Deserialize)]
struct CallbackQuery {
    #[serde(default)]
    state: String,
    code: Option<String>,
    error: Option<String>,
    iss: Option<String>,
}

impl Oidc {
    /// Creates the client. The provider is not contacted before the first login.
    pub(crate) fn new(settings: OidcSettings) -> Self {
        Self {
            provider: Provider::new(&settings),
            settings,
            permits: Semaphore::new(CONCURRENT_LOGINS_MAX),
        }
    }

    /// Returns the URL that starts a login. It is absolute, because the flow's cookie must be set
    /// for the host that receives the callback.
    pub(crate) fn start_url(&self) -> String {
        format!("{}/login/oidc", self.settings.public_url)
    }

    /// Redirects the browser to the provider.
    pub(crate) async fn start_login(&self) -> Result<Response, LoginError> {
        let _permit = self.permits.try_acquire().map_err(|_| LoginError::Busy)?;
        let flow = LoginFlow::new();
        let url = self.provider.authorization_url(&self.settings, &flow);
        let redirect = Redirect::to(&url.await?);
        let headers = [
            (header::SET_COOKIE, flow.cookie()),
            (header::CACHE_CONTROL, "no-store".to_owned()),
        ];
        Ok((headers, redirect).into_response())
    }

    /// Handles the callback and returns a session token. `secret` is the value of [`FLOW_COOKIE`].
    pub(crate) async fn finish_login(
        &self,
        uri: &Uri,
        secret: Option<&str>,
        users: &Authenticator,
        remote: SocketAddr,
    ) -> Result<String, LoginError> {
        static LOGINS: Named<Counter> = Named::new(
            "diwan_console_oidc_logins",
            "Successful console logins through OpenID Connect",
        );

        let Query(callback) =
            Query::<CallbackQuery>::try_from_uri(uri).map_err(|_| LoginError::State)?;
        let flow = LoginFlow::resume(secret, &callback.state).ok_or(LoginError::State)?;
        // A different `iss` parameter means that the response came from another provider (RFC
        // 9207).
        if callback.iss.is_some_and(|iss| iss != self.settings.issuer) {
            return Err(LoginError::State);
        }
        let Some(code) = callback.code else {
            return Err(LoginError::denied(&callback.error.unwrap_or_default()));
        };

        let _permit = self.permits.try_acquire().map_err(|_| LoginError::Busy)?;
        let claims = self
            .provider
            .redeem_code(&self.settings, &flow, &code)
            .await?;

        // The prefix distinguishes these users from local users in the audit log.
        let name = format!("oidc:{}", claims.user_name(&self.settings.name_claim));
        let groups = claims
            .groups(&self.settings.groups_claim)
            .unwrap_or_default();
        let role = self.settings.highest_role(&groups);
        let user = ExternalUser {
            name: &name,
            role,
            groups: &groups,
        };
        let Some(token) = users.external_session(user).await? else {
            return Err(LoginError::NoRole(name));
        };

        LOGINS.add(1);
        tracing::info!(name, role = role.map(|role| role.name()), %remote, "console login succeeded");
        Ok(token)
    }

    /// Returns the `Set-Cookie` value that ends a flow.
    pub(crate) fn expired_cookie() -> String {
        flow::format_flow_cookie("", 0)
    }
}
