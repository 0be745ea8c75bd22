//! The error response of all routes.

use std::fmt::Display;

use serde::{Deserialize, Serialize};

/// The stable, machine-readable reason of an error. Later releases may add codes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ErrorCode {
    /// A parameter or the body is invalid.
    InvalidRequest,
    /// The caller has not logged in, or its credentials are wrong.
    Unauthenticated,
    /// The caller lacks the permission.
    Forbidden,
    NotFound,
    /// The current state does not allow the operation.
    Conflict,
    /// A short name matches several objects.
    AmbiguousName,
    /// The operation is available once all nodes of the cluster are upgraded.
    NotUpgraded,
    /// The body exceeds the route's limit.
    TooLarge,
    /// A limit on concurrent operations is reached.
    TooManyRequests,
    Internal,
    /// Another node or an executor did not respond.
    UpstreamFailed,
    /// The node or the log is unavailable. A change may or may not have been applied.
    Unavailable,
    DiskFull,
    /// A missing code, or one from a newer release. Only clients use this value; servers never send
    /// it.
    #[default]
    #[serde(other)]
    Unknown,
}

impl ErrorCode {
    /// Returns the usual HTTP status of this code.
    pub fn status(self) -> u16 {
        match self {
            Self::InvalidRequest => 400,
            Self::Unauthenticated => 401,
            Self::Forbidden => 403,
            Self::NotFound => 404,
            Self::Conflict | Self::AmbiguousName | Self::NotUpgraded => 409,
            Self::TooLarge => 413,
            Self::TooManyRequests => 429,
            Self::Internal | Self::Unknown => 500,
            Self::UpstreamFailed => 502,
            Self::Unavailable => 503,
            Self::DiskFull => 507,
        }
    }

    /// Returns the general code of an HTTP error status.
    pub fn of_status(status: u16) -> Self {
        match status {
            401 => Self::Unauthenticated,
            403 => Self::Forbidden,
            404 => Self::NotFound,
            409 => Self::Conflict,
            413 => Self::TooLarge,
            429 => Self::TooManyRequests,
            400..500 => Self::InvalidRequest,
            502 | 504 => Self::UpstreamFailed,
            503 => Self::Unavailable,
            507 => Self::DiskFull,
            _ => Self::Internal,
        }
    }
}

/// The body of every unsuccessful response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[error("{message}")]
pub struct ApiError {
    /// The HTTP status. It is not part of the body.
    #[serde(skip)]
    pub status: u16,
    /// Human-readable description of the error. Its wording may change between releases.
    #[serde(rename = "error")]
    pub message: String,
    #[serde(default)]
    pub code: ErrorCode,
}

impl ApiError {
    pub fn new(code: ErrorCode, message: impl Display) -> Self {
        Self {
            status: code.status(),
            message: message.to_string(),
            code,
        }
    }

    /// Creates an error with the general code of `status`.
    pub fn with_status(status: impl Into<u16>, message: impl Display) -> Self {
        let status = status.into();
        Self {
            status,
            message: message.to_string(),
            code: ErrorCode::of_status(status),
        }
    }

    pub fn invalid(message: impl Display) -> Self {
        Self::new(ErrorCode::InvalidRequest, message)
    }

    pub fn not_found(message: impl Display) -> Self {
        Self::new(ErrorCode::NotFound, message)
    }

    pub fn internal(message: impl Display) -> Self {
        Self::new(ErrorCode::Internal, message)
    }

    pub fn unavailable(message: impl Display) -> Self {
        Self::new(ErrorCode::Unavailable, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_body_has_the_message_and_the_code() {
        let body = serde_json::to_string(&ApiError::not_found("no job")).unwrap();
        assert_eq!(body, r#"{"error":"no job","code":"not_found"}"#);
    }

    #[test]
    fn errors_of_other_releases_are_readable() {
        for body in [r#"{"error":"x"}"#, r#"{"error":"x","code":"newer"}"#] {
            let error: ApiError = serde_json::from_str(body).unwrap();
            assert_eq!((&*error.message, error.code), ("x", ErrorCode::Unknown));
        }
    }
}
