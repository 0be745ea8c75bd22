use std::time::Duration;

use diwan_wire_seata::IdentifyRequest;

use crate::TxSetupError;
use crate::state::{Config, Role};

/// Seata version reported to coordinators. From 1.5 on they may batch responses, and from 2.0 on
/// they use the current message format.
const VERSION: &str = "2.0.0";

/// Options of a [`TxClient`](crate::TxClient). The default timeouts match Seata's, where it has an
/// equivalent.
#[derive(Clone, Debug)]
pub struct TxOptions {
    /// Coordinator addresses (`host:port`). The client stays connected to all of them.
    pub coordinators: Vec<String>,
    /// Application name. The coordinator sends a branch's commit or rollback to a process of the
    /// same application.
    pub application: String,
    /// Transaction service group. Coordinators only display it.
    pub group: String,
    /// Timeout of a request, including the wait for a connection.
    pub request_timeout: Duration,
    /// Timeout for establishing a connection, and for the coordinator to accept the registration.
    pub connect_timeout: Duration,
    /// Idle time after which the client sends a heartbeat.
    pub ping_after: Duration,
    /// Time without incoming data after which the client reconnects.
    pub silent_max: Duration,
    /// Maximum number of pending requests. Further requests fail with
    /// [`TxError::TooManyRequests`](crate::TxError::TooManyRequests).
    pub requests_max: usize,
    /// Maximum number of concurrent branch commits and rollbacks. The coordinator must retry any
    /// beyond this limit.
    pub orders_max: usize,
    /// Maximum number of attempts for a global commit or rollback request.
    pub end_attempts: u32,
}

impl TxOptions {
    /// Returns the default options for an application and its coordinators.
    pub fn new<A: Into<String>>(
        application: impl Into<String>,
        coordinators: impl IntoIterator<Item = A>,
    ) -> Self {
        Self {
            coordinators: coordinators.into_iter().map(Into::into).collect(),
            application: application.into(),
            group: "default_tx_group".to_owned(),
            // apache/incubator-seata:common/src/main/java/org/apache/seata/common/DefaultValues.java (DEFAULT_RPC_TM_REQUEST_TIMEOUT,
            // DEFAULT_TM_COMMIT_RETRY_COUNT).
            request_timeout: Duration::from_secs(30),
            end_attempts: 5,
            connect_timeout: Duration::from_secs(10),
            // apache/incubator-seata:core/src/main/java/org/apache/seata/core/rpc/netty/NettyBaseConfig.java
            // (DEFAULT_WRITE_IDLE_SECONDS and three times as long).
            ping_after: Duration::from_secs(5),
            silent_max: Duration::from_secs(15),
            requests_max: 10_000,
            orders_max: 10_000,
        }
    }

    pub(crate) fn validate(&self) -> Result<(), TxSetupError> {
        if self.coordinators.is_empty() {
            return Err(TxSetupError::NoCoordinator);
        }

        let is_invalid = |address: &&String| {
            let port = address
                .rsplit_once(':')
                .map(|(_, port)| port.parse::<u16>());
            !matches!(port, Some(Ok(1..)))
        };
        match self.coordinators.iter().find(is_invalid) {
            Some(address) => Err(TxSetupError::Address(address.clone())),
            None => Ok(()),
        }
    }

    pub(crate) fn config_for(&self, role: Role) -> Config {
        Config {
            role,
            identify: IdentifyRequest {
                version: VERSION.to_owned(),
                application_id: self.application.clone(),
                transaction_group: self.group.clone(),
                extra_data: String::new(),
            },
            servers: self.coordinators.clone(),
            request_timeout: self.request_timeout,
            connect_timeout: self.connect_timeout,
            ping_after: self.ping_after,
            silent_max: self.silent_max,
            requests_max: self.requests_max,
            orders_max: self.orders_max,
        }
    }
}
