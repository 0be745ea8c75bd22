//! The errors of the client, and their mapping from responses.

use diwan_core_http::StatusCode;
use serde::Deserialize;

/// The number of bytes of an unexpected response that an error quotes.
const QUOTED_BYTES_MAX: usize = 200;

/// The reason why a request has failed. Each variant has a description, usually the node's.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SagaError {
    /// The list of nodes is empty, or an address is malformed.
    #[error("invalid address of a saga node: {0}")]
    InvalidAddress(String),
    /// The parameters or the value are invalid, or the waiting state cannot read the value.
    #[error("invalid saga request: {0}")]
    InvalidRequest(String),
    /// The login is missing or wrong, or the user lacks the role.
    #[error("access to the saga API denied: {0}")]
    Denied(String),
    /// The saga does not exist, or its definition has no such signal.
    #[error("{0}")]
    NotFound(String),
    /// The engine has rejected the request. For example, the definition is invalid or unknown,
    /// another saga has the ID or the business key, or the signal is late.
    #[error("{0}")]
    Conflict(String),
    /// The request exceeds a size limit.
    #[error("{0}")]
    TooLarge(String),
    /// No node has completed the request within the timeout. It may have taken effect, and it is
    /// safe to repeat.
    #[error("no saga node is available, and the request may have taken effect: {0}")]
    Unavailable(String),
    /// The response is not one of the saga API. The request may have taken effect.
    #[error("invalid response from the saga API: {0}")]
    InvalidResponse(String),
}

#[derive(Deserialize)]
struct ErrorBody {
    error: String,
    #[serde(default)]
    code: String,
}

impl SagaError {
    /// Converts an unsuccessful response of the node at `address`.
    pub(crate) fn from_response(address: &str, status: StatusCode, body: &[u8]) -> Self {
        let parsed = serde_json::from_slice::<ErrorBody>(body).ok();
        let code = parsed.as_ref().map(|body| body.code.as_str());
        let message = match &parsed {
            Some(body) => body.error.clone(),
            None => {
                let start = String::from_utf8_lossy(&body[..body.len().min(QUOTED_BYTES_MAX)]);
                format!("HTTP {status} {start:?}")
            }
        };

        match (status.as_u16(), code) {
            // A caller drops a signal after a conflict, so the temporary one must not look final.
            (408 | 429 | 500.., _) | (409, Some("not_upgraded")) => {
                Self::Unavailable(format!("{address}: {message}"))
            }
            (401 | 403, _) => Self::Denied(message),
            (413, _) => Self::TooLarge(message),
            (404, Some(_)) => Self::NotFound(message),
            (409, Some(_)) => Self::Conflict(message),
            (400..500, Some(_)) => Self::InvalidRequest(message),
            // The 404 of another server, for example, says nothing about the saga.
            _ => Self::InvalidResponse(format!("{address}: {message}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_final_responses_of_a_node_are_final_errors() {
        for (status, body, expected) in [
            (404, r#"{"error": "m", "code": "not_found"}"#, "NotFound"),
            (404, "<html>", "InvalidResponse"),
            (409, r#"{"error": "m", "code": "conflict"}"#, "Conflict"),
            (
                409,
                r#"{"error": "m", "code": "not_upgraded"}"#,
                "Unavailable",
            ),
            (422, r#"{"error": "m"}"#, "InvalidRequest"),
            (502, "<html>", "Unavailable"),
            (302, "", "InvalidResponse"),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            let error = SagaError::from_response("node:8792", status, body.as_bytes());
            assert!(format!("{error:?}").starts_with(expected), "{error:?}");
        }
    }
}
