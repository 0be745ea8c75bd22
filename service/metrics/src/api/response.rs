//! The envelope of Prometheus' responses.

use std::fmt::Display;

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use diwan_core_http::server::StreamedJson;
use diwan_core_net::admission::TelemetryMemory;
use diwan_core_promql::{Annotation, QueryError};
use serde::Serialize;
use serde_json::json;

/// The warning for a result that the parameter `limit` has shortened.
pub(crate) const TRUNCATED_WARNING: &str = "results truncated due to limit";

/// The JSON body of a successful response.
pub(crate) struct SuccessResponse(pub(crate) StreamedJson);

/// Appends a value whose serialisation cannot fail.
pub(super) fn write_json(value: &impl Serialize, out: &mut Vec<u8>) {
    let _ = serde_json::to_writer(out, value);
}

/// Returns the text of the envelope that follows its data.
fn envelope_end(annotations: impl IntoIterator<Item = Annotation>) -> Vec<u8> {
    let mut warnings = Vec::new();
    let mut infos = Vec::new();
    for annotation in annotations {
        match annotation {
            Annotation::Warning(text) => warnings.push(text),
            Annotation::Info(text) => infos.push(text),
        }
    }

    let mut end = Vec::new();
    for (key, messages) in [(r#","warnings":"#, warnings), (r#","infos":"#, infos)] {
        if !messages.is_empty() {
            end.extend(key.as_bytes());
            write_json(&messages, &mut end);
        }
    }
    end.push(b'}');
    end
}

impl SuccessResponse {
    /// Returns a response with a small amount of data.
    pub(crate) fn new(data: &impl Serialize, warnings: impl IntoIterator<Item = String>) -> Self {
        let mut text = Vec::new();
        write_json(data, &mut text);
        let write_text = |mut text: Vec<u8>, out: &mut Vec<u8>| out.append(&mut text);
        let annotations = warnings.into_iter().map(Annotation::Warning);
        Self::streamed(["", ""], vec![text], write_text, annotations)
    }

    /// Returns a response whose data is a list.
    pub(crate) fn list<T: Send + 'static>(
        items: Vec<T>,
        write_item: impl FnMut(T, &mut Vec<u8>) + Send + 'static,
        warnings: impl IntoIterator<Item = String>,
    ) -> Self {
        Self::streamed(
            ["[", "]"],
            items,
            write_item,
            warnings.into_iter().map(Annotation::Warning),
        )
    }

    /// Returns a response whose data consists of `before`, the items with commas, and `after`.
    pub(crate) fn streamed<T: Send + 'static>(
        [before, after]: [&str; 2],
        items: Vec<T>,
        write_item: impl FnMut(T, &mut Vec<u8>) + Send + 'static,
        annotations: impl IntoIterator<Item = Annotation>,
    ) -> Self {
        let start = format!(r#"{{"status":"success","data":{before}"#);
        let end = [after.as_bytes(), &envelope_end(annotations)].concat();
        Self(StreamedJson::list(
            start.into(),
            items.into_iter(),
            write_item,
            end,
        ))
    }

    /// Keeps the memory of the data reserved until it has been sent.
    pub(crate) fn holding(self, memory: TelemetryMemory) -> Self {
        Self(self.0.holding(memory))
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
            QueryError::Cancelled | QueryError::Busy(_) => StatusCode::SERVICE_UNAVAILABLE,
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
