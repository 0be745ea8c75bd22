//! Options of producers and consumers.

use std::fmt;
use std::time::Duration;

use crate::MqError;

/// Credentials with which a client signs its requests.
#[derive(Clone)]
pub struct Access {
    /// The access key.
    pub key: String,
    /// The secret key. It is used for signing and is never sent.
    pub secret: String,
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access")
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}

/// Position at which a consumer group starts in a queue for which it has no committed offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StartAt {
    /// Start at the oldest message.
    #[default]
    First,
    /// Start at the next message that arrives.
    Next,
}

/// Options of a [`Producer`](crate::Producer) or a [`Consumer`](crate::Consumer).
#[derive(Clone, Debug)]
pub struct MqOptions {
    /// Name server addresses (`host:port`). For Diwan, list the `mq.name_server` address of each
    /// node.
    pub name_servers: Vec<String>,
    /// Timeout of a single request. After a timeout, the request is retried on the same or another
    /// broker.
    pub request_timeout: Duration,
    /// Total time allowed for sending a message, including retries.
    pub send_timeout: Duration,
    /// Credentials. Required if the broker has access control enabled.
    pub access: Option<Access>,
    /// Starting position of a new consumer group.
    pub start_at: StartAt,
}

impl MqOptions {
    /// Returns the default options with the given name servers.
    pub fn new<A: Into<String>>(name_servers: impl IntoIterator<Item = A>) -> Self {
        Self {
            name_servers: name_servers.into_iter().map(Into::into).collect(),
            request_timeout: Duration::from_secs(3),
            send_timeout: Duration::from_secs(10),
            access: None,
            start_at: StartAt::First,
        }
    }

    pub(crate) fn validate(&self, group: &str) -> Result<(), MqError> {
        if self.name_servers.is_empty() {
            return Err(MqError::Options("no name server is configured".to_owned()));
        }
        diwan_wire_rocketmq::check_group(group).map_err(|error| MqError::Options(error.to_string()))
    }
}
