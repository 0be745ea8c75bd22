//! A connection for admin requests to one broker or name server.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_wire_rocketmq::Command;
use tokio::sync::mpsc;

use crate::client::ensure_success;
use crate::connection::Connection;
use crate::{Access, MqError};

/// A connection for admin requests to one broker or name server. It sends no heartbeats, and does
/// not reconnect.
pub struct AdminConnection {
    connection: Arc<Connection>,
    timeout: Duration,
}

impl AdminConnection {
    /// Connects to `address`. `timeout` applies to connecting and to each request.
    ///
    /// # Errors
    /// The server is unreachable.
    pub async fn open(
        address: &str,
        access: Option<Access>,
        timeout: Duration,
    ) -> Result<Self, MqError> {
        // Servers send requests only to producers and consumers, so the receiver is not needed.
        let (requests, _) = mpsc::unbounded_channel();
        let connection = Connection::open(address, access, timeout, requests).await?;
        Ok(Self {
            connection,
            timeout,
        })
    }

    /// Sends a request, and returns the header and the body of its response.
    ///
    /// # Errors
    /// The server did not respond, or its response code is not `SUCCESS`.
    pub async fn request(
        &self,
        command: Command,
        body: &[u8],
    ) -> Result<(Command, Bytes), MqError> {
        let (response, body) = self.connection.request(command, body, self.timeout).await?;
        Ok((ensure_success(response)?, body))
    }
}
