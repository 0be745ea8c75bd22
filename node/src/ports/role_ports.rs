//! The HTTP ports of a node's roles.
//!
//! Several roles can share a port. The path prefix determines which role handles a request, for
//! both plain HTTP and gRPC.

use std::collections::{BTreeSet, HashMap};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{from_fn_with_state, map_request_with_state};
use axum::response::{IntoResponse as _, Response};
use diwan_core_net::admission::CLIENT_CONNECTIONS;
use diwan_core_net::{Binding, Listener, PortPolicy};
use diwan_service_role::{
    AuditHook, Listeners, PathRewrite, RoleError, Task, reject_while_suspended,
};
use parking_lot::{MutexGuard, RwLock};
use tokio::sync::Mutex;
use tower::ServiceExt as _;

use super::console_link::{ConsoleLink, redirect_to_console};
use super::limits::client_body_rules;
use crate::access::audit::Audit;
use crate::settings::Settings;
use crate::settings::enabled_role_ports;
use crate::settings::transport::Transport;
use diwan_core_http::server::{serve_with_pool, with_body_rules};

/// The path prefixes served on one port, each with the router of its role.
type PrefixRouters = Arc<RwLock<Vec<(&'static str, Router)>>>;

/// A bound port.
struct SharedPort {
    routers: PrefixRouters,
    rewrite: Arc<OnceLock<PathRewrite>>,
    /// Registrations that list the port under the settings of the other roles that share it.
    bindings: Vec<Binding>,
}

/// The ports of all roles.
pub(crate) struct RolePorts {
    ports_by_address: Arc<Mutex<HashMap<SocketAddr, SharedPort>>>,
    transport: Transport,
    audit: Audit,
    console: ConsoleLink,
    /// Keys that are set explicitly in the settings.
    explicit_keys: BTreeSet<String>,
    /// The keys of default ports that another process is using.
    taken: parking_lot::Mutex<BTreeSet<&'static str>>,
    /// The keys of the ports that their role does not open.
    closed: parking_lot::Mutex<BTreeSet<&'static str>>,
    /// Keys and addresses of the ports configured with a wildcard address, including those not
    /// bound yet.
    wildcard_ports: Vec<(String, SocketAddr)>,
}

impl RolePorts {
    /// Creates the ports of a node. Changes that clients make through them are recorded in `audit`.
    pub(crate) fn new(settings: &Settings, audit: Audit, console: ConsoleLink) -> Self {
        let role_ports = enabled_role_ports(settings).into_iter();
        let wildcard_ports =
            role_ports.filter(|(_, addr, _)| addr.ip().is_unspecified() && addr.port() > 0);
        Self {
            audit,
            console,
            explicit_keys: settings.explicit_keys.clone(),
            transport: settings.transport.clone(),
            wildcard_ports: wildcard_ports.map(|(key, addr, _)| (key, addr)).collect(),
            ports_by_address: Arc::default(),
            taken: Default::default(),
            closed: Default::default(),
        }
    }

    /// Returns the keys of the default ports that were in use.
    pub(crate) fn keys_in_use(&self) -> MutexGuard<'_, BTreeSet<&'static str>> {
        self.taken.lock()
    }

    /// Names the default ports that were in use, if there are any.
    pub(crate) fn describe_ports_in_use(&self) -> Option<String> {
        let keys = Vec::from_iter(self.keys_in_use().iter().copied()).join(", ");
        (!keys.is_empty()).then(|| format!("another process uses the default port of {keys}"))
    }

    /// Returns the keys of the ports that are in use or that their role has left closed.
    pub(crate) fn unopened_keys(&self) -> BTreeSet<&'static str> {
        &*self.keys_in_use() | &*self.closed.lock()
    }

    /// Serves `router` under the prefixes `paths` at `addr`, and returns the bound address. The
    /// port is opened unless another role already uses it. `key` is the name of the port's setting.
    async fn add_routes(
        &self,
        key: &str,
        addr: SocketAddr,
        paths: &[&'static str],
        router: Router,
    ) -> io::Result<SocketAddr> {
        let mut ports = self.ports_by_address.lock().await;
        let policy = self.transport.policy(key);
        let router = reject_while_suspended(policy.clone(), router);

        // Share an open port, unless a prefix is already in use.
        if let Some(SharedPort {
            routers, bindings, ..
        }) = ports.get_mut(&addr)
        {
            let mut routers = routers.write();
            if let Some((path, _)) = routers.iter().find(|(path, _)| paths.contains(path)) {
                let reason =
                    format!("another role of this node already serves {path} on this port");
                return Err(io::Error::new(ErrorKind::AddrInUse, reason));
            }
            routers.extend(paths.iter().map(|path| (*path, router.clone())));
            if !policy.addresses().contains(&addr) {
                bindings.push(policy.register(addr));
            }
            return Ok(addr);
        }

        // Another role listens on this port of all addresses, so the two would conflict.
        let covers = |wildcard: SocketAddr| {
            wildcard != addr
                && wildcard.port() == addr.port()
                && wildcard.is_ipv4() == addr.is_ipv4()
        };
        if let Some((key, wildcard)) = self
            .wildcard_ports
            .iter()
            .find(|(_, wildcard)| covers(*wildcard))
        {
            let reason = format!(
                "{key} of this node uses the same port; set both to {wildcard} to share it"
            );
            return Err(io::Error::new(ErrorKind::AddrInUse, reason));
        }

        let listener = Listener::bind(addr, policy)?;
        let addr = listener.local_addr()?;
        let routers = paths.iter().map(|path| (*path, router.clone()));
        let routers = PrefixRouters::new(RwLock::new(routers.collect()));
        let rewrite = Arc::<OnceLock<PathRewrite>>::default();
        let port = SharedPort {
            rewrite: rewrite.clone(),
            routers: routers.clone(),
            bindings: Vec::new(),
        };
        ports.insert(addr, port);

        let state = (routers, self.audit.for_listener(addr));
        let service = Router::new()
            .fallback(dispatch_by_prefix)
            .with_state(state)
            .layer(from_fn_with_state(
                (self.console.clone(), key.into()),
                redirect_to_console,
            ));
        let service = with_body_rules(service, client_body_rules)
            .layer(map_request_with_state(rewrite, rewrite_path));

        diwan_core_cold::spawn(serve_with_pool(&CLIENT_CONNECTIONS, listener, service));
        Ok(addr)
    }
}

impl Listeners for RolePorts {
    fn policy(&self, key: &str) -> PortPolicy {
        self.transport.policy(key)
    }

    fn requires_tls(&self, key: &str) -> bool {
        self.transport.requires_tls(key)
    }

    fn serve_under<'a>(
        &'a self,
        key: &'a str,
        addr: SocketAddr,
        paths: &'a [&'static str],
        router: Router,
    ) -> Task<'a, io::Result<SocketAddr>> {
        Box::pin(self.add_routes(key, addr, paths, router))
    }

    fn rewrite_paths(&self, addr: SocketAddr, rewrite: PathRewrite) -> Task<'_, ()> {
        Box::pin(async move {
            let ports = self.ports_by_address.lock().await;
            let is_set = ports
                .get(&addr)
                .is_some_and(|port| port.rewrite.set(rewrite).is_ok());
            assert!(is_set, "{addr} is bound and has no other rewrite");
        })
    }

    fn served(
        &self,
        what: &str,
        (key, addr): (&'static str, SocketAddr),
        result: io::Result<()>,
    ) -> Result<(), RoleError> {
        match result {
            Err(error)
                if error.kind() == ErrorKind::AddrInUse && !self.explicit_keys.contains(key) =>
            {
                tracing::warn!(%addr, key, %error, "port not served: the default port is in use; set another address, or stop \
                     the process that uses the port");
                self.keys_in_use().insert(key);
                Ok(())
            }
            result => result.map_err(RoleError::io(format!(
                "{what} cannot listen on {addr} ({key})"
            ))),
        }
    }

    fn is_in_use(&self, key: &str) -> bool {
        self.keys_in_use().contains(key)
    }

    fn is_configured(&self, key: &str) -> bool {
        self.explicit_keys.contains(key)
    }

    fn leave_closed(&self, key: &'static str) {
        self.closed.lock().insert(key);
    }

    fn audit(&self, addr: SocketAddr, protocol: &'static str) -> AuditHook {
        Box::new(self.audit.for_listener(addr).change_recorder(protocol))
    }
}

async fn rewrite_path(
    State(rewrite): State<Arc<OnceLock<PathRewrite>>>,
    mut request: Request,
) -> Request {
    if let Some(path) = rewrite
        .get()
        .and_then(|rewrite| rewrite(request.uri().path()))
    {
        let target = match request.uri().query() {
            Some(query) => format!("{path}?{query}"),
            None => path,
        };
        if let Ok(uri) = target.parse() {
            *request.uri_mut() = uri;
        }
    }
    request
}

async fn dispatch_by_prefix(
    State((routers, audit)): State<(PrefixRouters, Audit)>,
    request: Request,
) -> Response {
    let router = {
        let routers = routers.read();
        let matching = routers
            .iter()
            .filter(|(path, _)| request.uri().path().starts_with(path));
        let longest = matching.max_by_key(|(path, _)| path.len());
        longest.map(|(_, router)| router.clone())
    };

    let Some(router) = router else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let handler = async |request| match router.oneshot(request).await {
        Ok(response) => response,
        Err(never) => match never {},
    };
    audit.audit_client_request(request, handler).await
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Returns the body of a successful response.
    async fn fetch(addr: SocketAddr, path: &str) -> Option<String> {
        let mut stream = tokio::net::TcpStream::connect(addr).await.unwrap();
        let request = format!("GET {path} HTTP/1.0\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        head.contains(" 200 ").then(|| body.to_owned())
    }

    #[tokio::test]
    async fn roles_share_a_port_by_path() {
        const KEY: &str = "job.listen";
        let responds_with = |word: &'static str| Router::new().fallback(get(async move || word));
        let data = tempfile::tempdir().unwrap();
        let settings = Settings::from_text(&Default::default(), "").unwrap();
        let audit = Audit::new(
            crate::access::audit::AuditStore::new(data.path(), String::new(), false),
            settings.admin,
            crate::logs::clock::create_node_clock(&settings.clock),
        );
        let ports = RolePorts::new(&settings, audit, ConsoleLink::new(&settings));

        let any = "127.0.0.1:0".parse().unwrap();
        let addr = ports
            .serve_under(KEY, any, &["/configs/"], responds_with("1"))
            .await;
        let addr = addr.unwrap();
        let jobs = ["/api/", "/configs/jobs/"];
        ports
            .serve_under(KEY, addr, &jobs, responds_with("2"))
            .await
            .unwrap();

        let get_body = async |path| fetch(addr, path).await;
        assert_eq!(get_body("/configs/app/default").await.unwrap(), "1");
        assert_eq!(get_body("/configs/jobs/7").await.unwrap(), "2");
        assert_eq!(get_body("/api/registry").await.unwrap(), "2");
        assert!(get_body("/else").await.is_none());

        let taken = ports
            .serve_under(KEY, addr, &["/x/", "/api/"], responds_with("3"))
            .await;
        assert_eq!(taken.unwrap_err().kind(), ErrorKind::AddrInUse);
        assert!(get_body("/x/").await.is_none());

        // Only one role can claim the root path of a port.
        ports
            .serve_under(KEY, addr, &["/"], responds_with("4"))
            .await
            .unwrap();
        assert_eq!(get_body("/else").await.unwrap(), "4");
        assert!(
            ports
                .serve_under(KEY, addr, &["/"], responds_with("5"))
                .await
                .is_err()
        );
    }
}
