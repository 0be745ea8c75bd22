//! A role's ports: their fixed properties, and the node's interface for opening them.

use std::io;
use std::net::SocketAddr;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::map_request_with_state;
use diwan_core_net::{Listener, PortPolicy};

use crate::{RoleError, Task};

/// The TLS support of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsSupport {
    /// The port has no TLS, because its clients have none.
    None,
    /// The port offers TLS, but must also accept plaintext because its stock clients have no TLS.
    Offered,
    /// The port follows all TLS settings of the `[security]` table.
    Full,
    /// The port has TLS settings of its own, and ignores the `[security]` table.
    Separate,
    /// The port is always on loopback, and ignores the `[security]` table.
    Loopback,
}

/// The behaviour of a port while its node has no majority. A fenced node closes all client ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WithoutMajority {
    /// The port stays open, and its role decides on each request.
    Serve,
    /// The port is suspended for a few seconds if a majority may exist elsewhere. Clients that find
    /// no other node can then return.
    Pause,
    /// The port is suspended, so that its clients use another node.
    Close,
}

/// Makes `router` respond with 503 while its port is suspended.
pub fn reject_while_suspended(policy: PortPolicy, router: Router) -> Router {
    let check = async |State(policy): State<PortPolicy>, request: Request| {
        if policy.is_suspended() {
            let message = "this node is not part of a majority of the cluster; use another node\n";
            return Err((StatusCode::SERVICE_UNAVAILABLE, message));
        }
        Ok(request)
    };
    router.layer(map_request_with_state(policy, check))
}

/// The fixed properties of a port.
#[derive(Debug)]
pub struct PortKind {
    /// The setting that contains the port's address.
    pub key: &'static str,
    pub tls: TlsSupport,
    /// The settings that turn authentication on. Each inner list needs one setting that is set.
    /// The outer list is empty if some of the port's requests never need a credential.
    pub authentication: &'static [&'static [&'static str]],
    /// Keys of the port's table, one of which must be set for `--host` to move the port off
    /// loopback. The list is empty if the port always moves.
    pub leaves_loopback_with: &'static [&'static str],
    pub without_majority: WithoutMajority,
}

impl PortKind {
    pub const fn new(
        key: &'static str,
        tls: TlsSupport,
        authentication: &'static [&'static [&'static str]],
    ) -> Self {
        Self {
            key,
            tls,
            authentication,
            leaves_loopback_with: &[],
            without_majority: WithoutMajority::Serve,
        }
    }

    /// Sets [`leaves_loopback_with`](Self::leaves_loopback_with).
    pub const fn on_loopback_unless(mut self, keys: &'static [&'static str]) -> Self {
        self.leaves_loopback_with = keys;
        self
    }

    pub const fn without_majority(mut self, behaviour: WithoutMajority) -> Self {
        self.without_majority = behaviour;
        self
    }

    /// Returns the table that contains the port's setting.
    pub fn table(&self) -> &'static str {
        self.key.split_once('.').map_or("", |(table, _)| table)
    }

    /// Returns true if the `[security]` table applies to the port.
    pub fn is_for_clients(&self) -> bool {
        !matches!(self.tls, TlsSupport::Separate | TlsSupport::Loopback)
    }
}

/// Records a change in the audit log. The arguments are the client's address, its user, the change
/// and whether it succeeded.
pub type AuditHook = Box<dyn Fn(SocketAddr, Option<&str>, &str, bool) + Send + Sync>;

/// Opens ports with the node's allow lists, TLS and limits. Each `key` must be that of a
/// [`PortKind`] in the role's descriptor.
pub trait Listeners: Send + Sync {
    fn policy(&self, key: &str) -> PortPolicy;

    /// Returns true if the port rejects plaintext.
    fn requires_tls(&self, key: &str) -> bool;

    fn listen(&self, key: &str, addr: SocketAddr) -> io::Result<Listener> {
        Listener::bind(addr, self.policy(key))
    }

    /// Serves the HTTP requests whose path starts with one of `paths`, and returns the bound
    /// address. Roles can share a port. The longest matching path wins.
    fn serve_under<'a>(
        &'a self,
        key: &'a str,
        addr: SocketAddr,
        paths: &'a [&'static str],
        router: Router,
    ) -> Task<'a, io::Result<SocketAddr>>;

    /// Installs a rewrite for the paths of the HTTP port that is bound to `addr`. Body limits, the
    /// audit log and routing all see the rewritten path. A port has at most one rewrite.
    fn rewrite_paths(&self, addr: SocketAddr, rewrite: PathRewrite) -> Task<'_, ()>;

    /// Checks the result of opening a port. A default port that is in use causes only a warning.
    fn served(
        &self,
        what: &str,
        port: (&'static str, SocketAddr),
        result: io::Result<()>,
    ) -> Result<(), RoleError>;

    /// Returns true if [`served`](Self::served) has found the default port in use.
    fn is_in_use(&self, key: &str) -> bool;

    /// Returns true if the settings or the command line give the port's address.
    fn is_configured(&self, key: &str) -> bool;

    /// Records that a role does not open one of its ports.
    fn leave_closed(&self, key: &'static str);

    /// Returns the hook for changes that arrive at `addr` over a protocol other than HTTP.
    fn audit(&self, addr: SocketAddr, protocol: &'static str) -> AuditHook;
}

/// Returns the path that replaces a request's path, or `None` to keep it.
pub type PathRewrite = Box<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// An extension for a response that has status 200 but whose body reports that the change failed.
/// The audit log then records a failure.
#[derive(Clone)]
pub struct ChangeFailed;
