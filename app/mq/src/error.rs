//! The error type of the messaging client.

/// Error of a producer or consumer operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MqError {
    /// The options are invalid.
    #[error("{0}")]
    Options(String),
    /// The topic does not exist and cannot be created automatically.
    #[error("topic {0} does not exist")]
    NoTopic(String),
    /// The server is unreachable or did not respond, so the outcome is unknown. `diwan server`
    /// stores a message only once when it is resent.
    #[error("no response from {address}: {why}")]
    NoAnswer {
        /// Address of the server.
        address: String,
        /// Cause of the failure.
        why: String,
    },
    /// The broker rejected the request.
    #[error("rejected with code {code}: {why}")]
    Refused {
        /// RocketMQ response code. See [`diwan_wire_rocketmq::codes::response`].
        code: i32,
        /// The broker's reason.
        why: String,
    },
    /// The response is malformed.
    #[error("invalid response: {0}")]
    Answer(String),
}

impl MqError {
    pub(crate) fn no_response(address: &str, reason: impl ToString) -> Self {
        Self::NoAnswer {
            address: address.to_owned(),
            why: reason.to_string(),
        }
    }
}
