//! The errors of the registry of MCP servers and agents.

use diwan_core_auth::Denied;
use diwan_wire_admin::{ApiError, ErrorCode};
use diwan_wire_nacos::{Code, Failure};

use crate::api::{ChangeError, UnconfirmedRead, forbidden_failure};
use crate::state::KeyError;

#[derive(Clone, Debug, thiserror::Error)]
pub(in crate::api) enum AiError {
    #[error("MCP server `{0:.200}` not found")]
    NoServer(String),
    #[error("MCP server `{0}` for version `{1:.200}` not found")]
    NoServerVersion(String, String),
    #[error("Agent not found: {0:.200}")]
    NoAgent(String),
    #[error("Agent {0} version {1:.200} not found")]
    NoAgentVersion(String, String),
    /// The Java client searches this message for the names of fields.
    #[error("Required parameter `{0}` not present")]
    Missing(&'static str),
    #[error("{0}")]
    Invalid(String),
    #[error("{0} already exists")]
    Exists(String),
    #[error(transparent)]
    Change(#[from] ChangeError),
    #[error("{}", .0.message)]
    Other(Failure),
}

impl AiError {
    pub(in crate::api) fn is_not_found(&self) -> bool {
        matches!(
            self,
            Self::NoServer(_)
                | Self::NoServerVersion(..)
                | Self::NoAgent(_)
                | Self::NoAgentVersion(..)
        )
    }
}

/// Returns `value`, unless it is blank.
pub(super) fn require_field<'a>(name: &'static str, value: &'a str) -> Result<&'a str, AiError> {
    if value.trim().is_empty() {
        return Err(AiError::Missing(name));
    }
    Ok(value)
}

impl From<Failure> for AiError {
    fn from(failure: Failure) -> Self {
        Self::Other(failure)
    }
}

impl From<Denied> for AiError {
    fn from(denied: Denied) -> Self {
        Self::Other(forbidden_failure(denied))
    }
}

impl From<UnconfirmedRead> for AiError {
    fn from(error: UnconfirmedRead) -> Self {
        Self::Other(error.into())
    }
}

impl From<KeyError> for AiError {
    fn from(error: KeyError) -> Self {
        Self::Invalid(format!("the name or the version cannot be stored: {error}"))
    }
}

impl From<AiError> for Failure {
    fn from(error: AiError) -> Self {
        match error {
            AiError::Other(failure) => failure,
            AiError::Change(error) => error.into(),
            AiError::Missing(_) | AiError::Invalid(_) => Self::new(Code::BadParameter, error),
            AiError::Exists(_) => Self::new(Code::Conflict, error),
            _ => Self::new(Code::NoResource, error),
        }
    }
}

impl From<AiError> for ApiError {
    fn from(error: AiError) -> Self {
        if let AiError::Change(error) = error {
            return error.into();
        }

        let failure = Failure::from(error);
        let code = match failure.code {
            Code::NoResource => ErrorCode::NotFound,
            Code::Forbidden => ErrorCode::Forbidden,
            Code::BadParameter => ErrorCode::InvalidRequest,
            Code::Conflict => ErrorCode::Conflict,
            _ => ErrorCode::Unavailable,
        };
        Self::new(code, failure.message)
    }
}
