//! Errors of an OpenID Connect login.

use std::net::SocketAddr;

use axum::http::StatusCode;
use diwan_core_auth::StoreError;
use diwan_core_metrics::{Counter, Named};

/// A login through the provider failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoginError {
    #[error("this login has expired or was started in another browser; log in again")]
    State,
    #[error("the identity provider rejected the login: {0}")]
    Denied(String),
    #[error("the identity provider's ID token is invalid: {0}")]
    Token(String),
    #[error("{0} is not in a group that has a role or a grant in Diwan; ask your administrator")]
    NoRole(String),
    #[error("the identity provider is unavailable or misconfigured: {0}")]
    Provider(String),
    #[error("too many logins are in progress; try again")]
    Busy,
    #[error("the session could not be created: {0}")]
    Session(#[from] StoreError),
}

impl LoginError {
    /// Creates a `Denied` error from an OAuth error code, keeping only letters, digits and
    /// underscores.
    pub(crate) fn denied(code: &str) -> Self {
        let plain = code
            .chars()
            .filter(|character| character.is_ascii_alphanumeric() || *character == '_');
        Self::Denied(plain.take(64).collect())
    }

    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::State => StatusCode::BAD_REQUEST,
            Self::Denied(_) | Self::Token(_) | Self::NoRole(_) => StatusCode::FORBIDDEN,
            Self::Provider(_) => StatusCode::BAD_GATEWAY,
            Self::Busy | Self::Session(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    /// Counts and logs the failure, and returns the message for the browser.
    pub(crate) fn report(&self, remote: SocketAddr) -> String {
        static FAILURES: Named<Counter> = Named::new(
            "diwan_console_oidc_failures",
            "Failed console logins through OpenID Connect",
        );

        FAILURES.add(1);
        tracing::warn!(%remote, reason = self.to_string(), "failed OpenID Connect login");

        match self {
            // Hide the details: they contain internal host names, and the user is not
            // authenticated.
            Self::Provider(_) => {
                "the identity provider is unavailable or misconfigured; see the node's log".into()
            }
            other => other.to_string(),
        }
    }
}
