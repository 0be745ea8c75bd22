use thiserror::Error;

use crate::Key;

/// Error of a Nacos client.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum NacosError {
    /// The client cannot be created.
    #[error("invalid Nacos client: {0}")]
    Setup(String),
    /// No server has responded. A change may or may not have been applied.
    #[error("Nacos is unavailable: {0}")]
    Unavailable(String),
    /// The server has rejected the request.
    #[error("Nacos rejected the request with code {code}: {message}")]
    Rejected {
        /// Nacos' error code, such as 403.
        code: i64,
        /// The server's error message.
        message: String,
    },
    /// The configuration does not exist.
    #[error("configuration {0} does not exist")]
    Missing(Key),
    /// The configuration does not fit its Rust type.
    #[error("configuration {key} is invalid: {problem}")]
    Invalid {
        /// The configuration.
        key: Key,
        /// Description of the problem.
        problem: String,
    },
}
