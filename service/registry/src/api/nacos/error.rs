//! The errors of naming requests, with Nacos' status codes and error codes.
//!
//! Source: alibaba/nacos:api/src/main/java/com/alibaba/nacos/api/model/v2/ErrorCode.java

use axum::http::StatusCode;
use diwan_core_auth::Denied;
use diwan_wire_nacos::{Code, Failure};

/// The number and standard message of an error in versions 2 and 3 of the HTTP API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ErrorCode(pub(super) u32, pub(super) &'static str);

pub(super) const PARAMETER_MISSING: ErrorCode = ErrorCode(10000, "parameter missing");
const ACCESS_DENIED: ErrorCode = ErrorCode(10001, "access denied");
const INVALID_PARAMETER: ErrorCode = ErrorCode(20002, "parameter validate error");
const NOT_FOUND: ErrorCode = ErrorCode(20004, "resource not found");
pub(super) const INVALID_SERVICE_NAME: ErrorCode = ErrorCode(21000, "service name error");
pub(super) const INVALID_WEIGHT: ErrorCode = ErrorCode(21001, "weight error");
pub(super) const INVALID_METADATA: ErrorCode = ErrorCode(21002, "instance metadata error");
pub(super) const INSTANCE_NOT_FOUND: ErrorCode = ErrorCode(21003, "instance not found");
pub(super) const INVALID_INSTANCE: ErrorCode = ErrorCode(21004, "instance error");
pub(super) const INVALID_SELECTOR: ErrorCode = ErrorCode(21006, "selector error");
pub(super) const SERVICE_EXISTS: ErrorCode = ErrorCode(21007, "service already exist");
pub(super) const SERVICE_NOT_FOUND: ErrorCode = ErrorCode(21008, "service not exist");
pub(super) const SERVICE_NOT_EMPTY: ErrorCode = ErrorCode(21009, "service delete failure");
pub(super) const SERVER_ERROR: ErrorCode = ErrorCode(30000, "server error");

/// A failed naming request. Messages that Nacos also sends have its wording, because users search
/// for them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(super) struct ApiError {
    pub(super) status: StatusCode,
    pub(super) code: ErrorCode,
    pub(super) message: String,
}

impl ApiError {
    /// Creates an error with status 400.
    pub(super) fn new(code: ErrorCode, message: impl ToString) -> Self {
        Self {
            status: StatusCode::BAD_REQUEST,
            code,
            message: message.to_string(),
        }
    }

    pub(super) fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    pub(super) fn invalid(message: impl ToString) -> Self {
        Self::new(INVALID_PARAMETER, message)
    }

    pub(super) fn not_found(message: impl ToString) -> Self {
        Self::new(NOT_FOUND, message).with_status(StatusCode::NOT_FOUND)
    }

    pub(super) fn server_error(message: impl ToString) -> Self {
        Self::new(SERVER_ERROR, message).with_status(StatusCode::INTERNAL_SERVER_ERROR)
    }

    pub(super) fn unavailable(message: impl ToString) -> Self {
        Self::new(SERVER_ERROR, message).with_status(StatusCode::SERVICE_UNAVAILABLE)
    }
}

impl From<Denied> for ApiError {
    fn from(denied: Denied) -> Self {
        Self::new(ACCESS_DENIED, denied).with_status(StatusCode::FORBIDDEN)
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        let code = match error.status {
            StatusCode::FORBIDDEN => Code::Forbidden,
            StatusCode::SERVICE_UNAVAILABLE => Code::Unavailable,
            status if status.is_client_error() => Code::BadParameter,
            _ => Code::ServerError,
        };
        Self::new(code, error.message)
    }
}
