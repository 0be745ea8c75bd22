use std::fmt;
use std::time::Duration;

use diwan_wire_bolt::FRAME_BYTES_MAX_DEFAULT;

use super::client::ClientEvents;
use super::{HandlerFactory, OpeningFactory};
use crate::{ClientTls, ConnectionLimits};

/// Options that apply to both sides of a Bolt connection.
#[derive(Clone, Copy, Debug)]
pub struct SessionOptions {
    /// Maximum frame size. Larger frames are skipped and rejected.
    pub frame_bytes_max: usize,
    /// Maximum number of pending outgoing calls. Further calls fail immediately.
    pub calls_max: usize,
}

impl Default for SessionOptions {
    fn default() -> Self {
        Self {
            frame_bytes_max: FRAME_BYTES_MAX_DEFAULT,
            calls_max: 65_536,
        }
    }
}

/// Connection options of a [`Client`](super::Client). The defaults match SOFABolt
/// (`sofastack/sofa-bolt:com/alipay/remoting/config/Configs.java`).
#[derive(Clone)]
pub struct ClientOptions {
    /// Frame and call limits.
    pub session: SessionOptions,
    /// Limits of each connection. Clients rely on heartbeats instead of the idle timeout.
    pub limits: ConnectionLimits,
    /// Number of connections. Calls use them in round-robin order.
    pub connections: usize,
    /// Connects on the first call instead of immediately.
    pub lazy: bool,
    /// Timeout for establishing a connection.
    pub connect_timeout: Duration,
    /// Initial and maximum reconnect backoff. It doubles after each failure, with up to 50% jitter.
    pub reconnect: (Duration, Duration),
    /// Time without incoming data after which a heartbeat is sent.
    pub heartbeat_interval: Duration,
    /// Time after which a heartbeat without a response counts as lost.
    pub heartbeat_timeout: Duration,
    /// Number of consecutive lost heartbeats after which the connection is closed.
    pub heartbeat_failures_max: u32,
    /// TLS settings. `None` means plaintext.
    pub tls: Option<ClientTls>,
    /// Handshake to perform on each new connection. It counts toward the connect timeout.
    pub opening: Option<OpeningFactory>,
    /// Handler for requests that the server sends on the connection.
    pub handler: Option<HandlerFactory>,
    /// Callback for connection events.
    pub events: Option<ClientEvents>,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            session: SessionOptions::default(),
            limits: ConnectionLimits {
                idle_timeout: Duration::from_secs(365 * 24 * 3600),
                outbox_bytes_max: 256 << 20,
                ..ConnectionLimits::default()
            },
            connections: 1,
            lazy: false,
            connect_timeout: Duration::from_secs(1),
            reconnect: (Duration::from_millis(50), Duration::from_secs(10)),
            heartbeat_interval: Duration::from_secs(15),
            heartbeat_timeout: Duration::from_secs(1),
            heartbeat_failures_max: 3,
            tls: None,
            opening: None,
            handler: None,
            events: None,
        }
    }
}

impl fmt::Debug for ClientOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientOptions")
            .field("session", &self.session)
            .field("limits", &self.limits)
            .field("connections", &self.connections)
            .field("lazy", &self.lazy)
            .field("connect_timeout", &self.connect_timeout)
            .field("reconnect", &self.reconnect)
            .field("heartbeat_interval", &self.heartbeat_interval)
            .field("heartbeat_timeout", &self.heartbeat_timeout)
            .field("heartbeat_failures_max", &self.heartbeat_failures_max)
            .field("tls", &self.tls)
            .field("opening", &self.opening.is_some())
            .field("handler", &self.handler.is_some())
            .field("events", &self.events.is_some())
            .finish()
    }
}
