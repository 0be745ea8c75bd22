use std::borrow::Cow;
use std::net::SocketAddr;

use tokio::time::Instant;

/// Protocol-independent view of a request for routes and filters.
pub(crate) trait Request {
    /// Returns the HTTP authority. RPC calls have none.
    fn authority(&self) -> Option<&str> {
        None
    }

    /// Returns the path without its query. RPC calls have none, so path rules never match them.
    fn path(&self) -> Option<&str> {
        None
    }

    /// Returns a header. For an RPC call, this is a header or attachment of its protocol.
    fn header(&self, name: &str) -> Option<Cow<'_, str>>;

    /// Returns the remote address of the connection.
    fn peer(&self) -> SocketAddr;

    /// Returns the time at which processing last resumed. The value is cached to avoid reading the
    /// clock.
    fn moment(&self) -> Instant;

    /// Returns the body size in bytes, as far as it is known.
    fn body_bytes(&self) -> u64;

    /// Returns all headers, for plugins and tracing.
    fn headers(&self) -> Vec<(String, String)>;

    /// Returns whether this is an RPC call instead of an HTTP request.
    fn is_call(&self) -> bool {
        self.path().is_none()
    }

    /// Returns the service or path, for use in messages.
    fn target(&self) -> String {
        let service = self.header("service").map(Cow::into_owned);
        service.unwrap_or_else(|| self.path().unwrap_or("a call without a service").to_owned())
    }
}
