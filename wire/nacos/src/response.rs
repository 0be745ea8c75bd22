//! Responses and pushes from the server.

use serde::Serialize;

use crate::Payload;

/// Error codes, which map to Nacos' numeric codes. Sources:
/// alibaba/nacos:api/src/main/java/com/alibaba/nacos/api/{exception/NacosException,config/remote/response/ConfigQueryResponse}.java
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    /// The configuration does not exist.
    NotFound,
    /// The MCP server or the agent does not exist.
    NoResource,
    /// The connection has too many fuzzy watches.
    TooManyPatterns,
    /// The client's connection has no registered stream. The client reconnects.
    Unregistered,
    /// The server has no handler for this request.
    NoHandler,
    /// A parameter is missing or invalid.
    BadParameter,
    /// Access is denied. The client logs in again.
    Forbidden,
    /// The request exceeds a size limit.
    TooLarge,
    /// The request exceeds a limit on the number of items.
    TooMany,
    /// The request conflicts with the current state.
    Conflict,
    /// The server failed to execute the request.
    ServerError,
    /// The node cannot confirm that its data is current. Clients keep their snapshot and retry.
    Unavailable,
}

impl Code {
    fn nacos_code(self) -> i32 {
        match self {
            Self::NotFound => 300,
            Self::NoResource => 404,
            Self::TooManyPatterns => 50_310,
            Self::Unregistered => 301,
            Self::NoHandler => 302,
            Self::BadParameter | Self::TooLarge | Self::TooMany => 400,
            Self::Forbidden => 403,
            Self::Conflict => 409,
            Self::ServerError | Self::Unavailable => 500,
        }
    }
}

/// An error response, with a code and a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Machine-readable error code.
    pub code: Code,
    /// Human-readable error message.
    pub message: String,
}

impl Failure {
    /// Creates an error response.
    pub fn new(code: Code, message: impl ToString) -> Self {
        Self {
            code,
            message: message.to_string(),
        }
    }
}

/// Envelope of a response. The Java client reads `resultCode`, and the Go client reads `success`
/// (nacos-group/nacos-sdk-go:common/remote/rpc/rpc_response/rpc_response.go).
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ResponseEnvelope<'a, T> {
    result_code: i32,
    error_code: i32,
    /// Omitted if absent, because the Python client rejects null.
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<&'a str>,
    success: bool,
    #[serde(flatten)]
    content: Option<T>,
}

/// Builds a response with the class name that the client expects.
pub fn response_payload<T: Serialize>(class: &str, result: Result<T, Failure>) -> Payload {
    let (content, failure) = match result {
        Ok(content) => (Some(content), None),
        Err(failure) => (None, Some(failure)),
    };

    let response = ResponseEnvelope {
        result_code: if failure.is_some() { 500 } else { 200 },
        error_code: failure
            .as_ref()
            .map_or(0, |failure| failure.code.nacos_code()),
        message: failure.as_ref().map(|failure| failure.message.as_str()),
        success: failure.is_none(),
        content,
    };
    Payload::new(class, to_json_bytes(&response))
}

/// Builds a server push for a client's stream. The client's response echoes `request_id`.
pub fn push_payload<T: Serialize>(class: &str, request_id: u64, content: T) -> Payload {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Push<T> {
        request_id: String,
        #[serde(flatten)]
        content: T,
    }
    let request_id = request_id.to_string();
    let push = Push {
        request_id,
        content,
    };
    Payload::new(class, to_json_bytes(&push))
}

/// Serializes a message. This cannot fail for plain data types.
fn to_json_bytes(message: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(message).unwrap_or_default()
}
