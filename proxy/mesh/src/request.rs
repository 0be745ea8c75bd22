use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

use tokio::time::Instant;

use crate::config::Listener;

/// Protocol-independent view of a request for routes and filters.
pub(crate) trait Request {
    /// Returns the parts that only an HTTP request has.
    fn http(&self) -> Option<HttpParts<'_>> {
        None
    }

    /// Returns the decoded and normalised path, without the query. RPC calls have none, so path
    /// rules never match them.
    fn path(&self) -> Option<&str> {
        None
    }

    /// Returns a header. For an RPC call, this is a header or attachment of its protocol.
    fn header(&self, name: &str) -> Option<Cow<'_, str>>;

    /// Returns the values of all headers with this name.
    fn header_values(&self, name: &str) -> Vec<Cow<'_, str>> {
        self.header(name).into_iter().collect()
    }

    /// Returns the protocol's name in the configuration.
    fn protocol(&self) -> &str;

    fn listener(&self) -> &Listener;

    /// Returns the remote address of the connection.
    fn peer(&self) -> SocketAddr;

    /// Returns the client's address, which a trusted proxy may have reported.
    fn client_address(&self) -> IpAddr {
        self.peer().ip().to_canonical()
    }

    /// Returns the claims of each token that a filter has verified.
    fn claims(&self) -> &[serde_json::Value] {
        &[]
    }

    /// Returns the time at which processing last resumed. The value is cached to avoid reading the
    /// clock.
    fn resumed_at(&self) -> Instant;

    /// Returns the body size in bytes, or 0 if it is not known in advance.
    fn body_bytes(&self) -> u64;

    /// Returns all headers, for plugins and tracing.
    fn headers(&self) -> Vec<(String, String)>;

    /// Returns the headers that a filter can change, which include all attachments of a Dubbo call.
    fn editable_headers(&self) -> Vec<(String, String)> {
        self.headers()
    }

    /// Returns the HTTP authority. RPC calls have none.
    fn authority(&self) -> Option<Cow<'_, str>> {
        self.http().and_then(|_| self.header("host"))
    }

    /// Returns whether this is an RPC call instead of an HTTP request.
    fn is_rpc_call(&self) -> bool {
        self.path().is_none()
    }

    /// Returns the normalised path, or `/SERVICE` for an RPC call. Access rules use it, so that a
    /// call cannot bypass them on a listener with several protocols.
    fn rule_path(&self) -> Cow<'_, str> {
        let service_path = || format!("/{}", self.target()).into();
        self.path().map_or_else(service_path, Cow::Borrowed)
    }

    /// Returns the method and path, or the service, for use in messages.
    fn target(&self) -> String {
        match self.http() {
            Some(http) => format!("{} {}", http.method, http.raw_path()),
            None => self
                .header("service")
                .map_or_else(|| "a call without a service".to_owned(), Cow::into_owned),
        }
    }
}

/// The request line of an HTTP request, as the caller sent it.
#[derive(Clone, Copy)]
pub(crate) struct HttpParts<'a> {
    pub(crate) method: &'a str,
    pub(crate) scheme: &'static str,
    /// The path and the query.
    pub(crate) target: &'a str,
}

impl<'a> HttpParts<'a> {
    pub(crate) fn raw_path(self) -> &'a str {
        self.target
            .split_once('?')
            .map_or(self.target, |(path, _)| path)
    }

    pub(crate) fn query(self) -> Option<&'a str> {
        self.target.split_once('?').map(|(_, query)| query)
    }

    /// Returns the decoded value of a query parameter.
    pub(crate) fn parameter(self, name: &str) -> Option<Cow<'a, str>> {
        let mut parameters = form_urlencoded::parse(self.query()?.as_bytes());
        parameters
            .find(|(key, _)| key == name)
            .map(|(_, value)| value)
    }
}

/// Returns a claim of the first verified token that has it.
pub(crate) fn claim_value(request: &dyn Request, name: &str) -> Option<String> {
    let mut tokens = request.claims().iter();
    tokens.find_map(|claims| crate::filter::claim_text(claims, name))
}

/// Returns the value of a cookie.
pub(crate) fn cookie_value(request: &dyn Request, name: &str) -> Option<String> {
    let cookie_header = request.header("cookie")?;
    let mut cookies = cookie_header
        .split(';')
        .filter_map(|pair| pair.trim().split_once('='));
    cookies
        .find(|(key, _)| *key == name)
        .map(|(_, value)| value.to_owned())
}
