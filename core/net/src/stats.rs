use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

macro_rules! stats {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Counters of a server or client, including one for each kind of rejection. Read them with
        /// [`snapshot`](Self::snapshot).
        #[derive(Debug, Default)]
        pub struct Stats {
            $($(#[$doc])* pub $name: AtomicU64,)*
        }

        impl Stats {
            /// Returns the name and value of every counter.
            pub fn snapshot(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name.load(Relaxed)),)*]
            }
        }
    };
}

stats! {
    /// Number of connections accepted or established.
    connections_opened,
    /// Number of connections closed.
    connections_closed,
    /// Number of connections rejected because of the connection limit.
    connections_refused,
    /// Number of failed connection attempts.
    connect_failed,
    /// Number of accepted connections that failed before any data could be read.
    setup_failed,
    /// TLS handshakes that failed.
    tls_failed,
    /// Number of connections whose first bytes matched no protocol.
    protocol_unknown,
    /// Number of connections closed because of an invalid frame.
    framing_lost,
    /// Number of connections closed because a frame arrived too slowly.
    frame_slow,
    /// Connections closed because the peer did not read.
    reader_slow,
    /// Number of connections closed by the idle timeout.
    idle_closed,
    /// Number of connections closed because heartbeats got no response.
    heartbeat_lost,
    /// Frames received.
    frames_in,
    /// Bytes received.
    bytes_in,
    /// Bytes sent.
    bytes_out,
    /// Number of frames skipped because they exceeded the size limit.
    frames_too_large,
    /// Number of requests rejected as busy because too many were in flight.
    requests_busy,
    /// Number of requests rejected as busy because the server was stopping.
    requests_draining,
    /// Number of requests for which there was no handler.
    requests_unserved,
    /// Number of responses that matched no pending call.
    responses_unknown,
    /// Oneway requests lost because there was no connection or the peer did not read.
    oneways_dropped,
    /// Number of calls that timed out.
    calls_timed_out,
}

impl Stats {
    /// Adds `count` to a counter. Protocols use it to update their connections' counters.
    pub fn add(counter: &AtomicU64, count: u64) {
        counter.fetch_add(count, Relaxed);
    }
}
