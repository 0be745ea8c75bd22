//! The envelope of Prometheus' responses.

use std::fmt::Display;

use axum::Json;
use axum::body::Bytes;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use diwan_core_promql::{Annotation, QueryError};
use serde::Serialize;
use serde_json::json;

/// The warning for a result that the parameter `limit` has shortened.
pub(crate) const TRUNCATED_WARNING: &str = "results truncated due to limit";

/// The JSON body of a successful response.
pub(crate) struct SuccessResponse(pub(crate) Bytes);

impl SuccessResponse {
    pub(crate) fn new(data: &impl Serialize, warnings: impl IntoIterator<Item = String>) -> Self {
        Self::with_annotations(data, warnings.into_iter().map(Annotation::Warning))
    }

    pub(crate) fn with_annotations(
        data: &impl Serialize,
        annotations: impl IntoIterator<Item = Annotation>,
    ) -> Self {
        #[derive(Serialize)]
        struct Envelope<'a, T> {
            status: &'static str,
            data: &'a T,
            #[serde(skip_serializing_if = "Vec::is_empty")]
            warnings: Vec<String>,
            #[serde(skip_serializing_if = "Vec::is_empty")]
            infos: Vec<String>,
        }

        let mut envelope = Envelope {
            status: "success",
            data,
            warnings: Vec::new(),
            infos: Vec::new(),
        };

        for annotation in annotations {
            match annotation {
                Annotation::Warning(text) => envelope.warnings.push(text),
                Annotation::Info(text) => envelope.infos.push(text),
            }
        }

        Self(serde_json::to_vec(&envelope).unwrap_or_default().into())
    }
}

impl IntoResponse for SuccessResponse {
    fn into_response(self) -> Response {
        ([(header::CONTENT_TYPE, "application/json")], self.0).into_response()
    }
}

#[derive(Debug)]
pub(crate) struct ErrorResponse {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
}

impl ErrorResponse {
    pub(crate) fn new(status: StatusCode, message: impl Display) -> Self {
        Self {
            status,
            message: message.to_string(),
        }
    }

    pub(crate) fn invalid_parameter(name: &str, reason: impl Display) -> Self {
        Self::new(
            StatusCode::BAD_REQUEST,
            format_args!("invalid parameter {name:?}: {reason}"),
        )
    }
}

impl From<QueryError> for ErrorResponse {
    fn from(error: QueryError) -> Self {
        let status = match error {
            QueryError::Invalid(_) | QueryError::Unsupported(_) => StatusCode::BAD_REQUEST,
            QueryError::Cancelled => StatusCode::SERVICE_UNAVAILABLE,
            QueryError::Storage(_) => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::UNPROCESSABLE_ENTITY,
        };
        Self::new(status, error)
    }
}

impl IntoResponse for ErrorResponse {
    fn into_response(self) -> Response {
        let kind = match self.status.as_u16() {
            400 => "bad_data",
            401 | 403 => "unauthorized",
            404 => "not_found",
            422 => "execution",
            502 => "unavailable",
            503 => "timeout",
            _ => "internal",
        };

        (
            self.status,
            Json(json!({ "status": "error", "errorType": kind, "error": self.message })),
        )
            .into_response()
    }
}
