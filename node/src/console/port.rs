//! The `console.listen` port, which serves the console and the admin API to remote users. It
//! requires TLS and a login.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::{Router, middleware};
use diwan_core_auth::{Authenticator, BrowserPolicy, reject_foreign_pages};
use diwan_core_http::server::{serve_connection, with_body_rules};
use diwan_core_metrics::{Counter, Named};
use diwan_core_net::{ClientStream, Encryption, HttpPeer, Listener, PortPolicy};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use super::login::{require_login, warn_without_users};
use crate::access::certificate;
use crate::access::oidc::Oidc;
use crate::error::{ServeError, io_error};
use crate::ports::limits::{CONSOLE_CONNECTIONS, admin_body_rules};
use crate::settings::{ConsolePort, load_server_tls};

/// Time allowed for the oldest TLS handshake when `HANDSHAKES_MAX` handshakes are in progress.
const HANDSHAKE_TIMEOUT_UNDER_LOAD: Duration = Duration::from_secs(1);
/// Maximum number of connections that have completed the TLS handshake and wait to be served.
const READY_MAX: usize = 16;
/// Maximum number of concurrent TLS handshakes.
const HANDSHAKES_MAX: usize = 256;

/// A listener whose connections are encrypted.
pub(crate) struct TlsListener {
    local: SocketAddr,
    connections: mpsc::Receiver<(ClientStream, HttpPeer)>,
    oidc: Option<Oidc>,
}

impl TlsListener {
    pub(crate) async fn bind(port: ConsolePort, policy: &PortPolicy) -> Result<Self, ServeError> {
        let encryption = Encryption::Required(port.tls.clone());
        let listener = Listener::bind(port.address, policy.with_encryption(encryption))
            .map_err(io_error(format!("console.listen = {}", port.address)))?;
        let local = listener.local_addr().map_err(io_error("console.listen"))?;

        let (ready, connections) = mpsc::channel(READY_MAX);
        let files = port.files.clone();
        let active_tls = port.tls;
        diwan_core_cold::spawn(certificate::reload_on_change(
            port.files.into(),
            move || {
                active_tls.replace(&load_server_tls(&files)?);
                Ok(())
            },
        ));
        diwan_core_cold::spawn(accept_tls_connections(listener, ready));

        Ok(Self {
            local,
            connections,
            oidc: port.oidc.map(Oidc::new),
        })
    }
}

/// Accepts connections and performs their handshakes. If too many are in progress, the oldest one
/// is aborted.
async fn accept_tls_connections(listener: Listener, ready: mpsc::Sender<(ClientStream, HttpPeer)>) {
    static DROPPED: Named<Counter> = Named::new(
        "diwan_console_handshakes_dropped",
        "Connections to console.listen that were dropped because their TLS handshake was too slow under load",
    );

    let mut handshakes = VecDeque::<(Instant, JoinHandle<()>)>::new();
    loop {
        let incoming = listener.accept_http(&CONSOLE_CONNECTIONS).await;

        handshakes.retain(|(_, handshake)| !handshake.is_finished());
        if handshakes.len() >= HANDSHAKES_MAX
            && let Some((since, mut oldest)) = handshakes.pop_front()
            && timeout_at(since + HANDSHAKE_TIMEOUT_UNDER_LOAD, &mut oldest)
                .await
                .is_err()
        {
            oldest.abort();
            DROPPED.add(1);
        }

        let ready = ready.clone();
        let handshake = diwan_core_cold::spawn(async move {
            if let Some(connection) = incoming.negotiate_http().await {
                let _ = ready.send(connection).await;
            }
        });
        handshakes.push_back((Instant::now(), handshake));
    }
}

/// Serves `routes` to logged-in users until the process exits.
pub(crate) async fn serve_console(mut listener: TlsListener, routes: Router, users: Authenticator) {
    tracing::info!(listen = %listener.local, "console is listening for remote users");
    let oidc = listener.oidc.take().map(Arc::new);
    if oidc.is_none() {
        diwan_core_cold::spawn(warn_without_users(users.clone()));
    }

    let login = middleware::from_fn_with_state((users, oidc), require_login);
    let own_pages = BrowserPolicy {
        serves_pages: true,
        loopback_only: false,
    };
    let router = routes.layer(login).layer(middleware::from_fn_with_state(
        own_pages,
        reject_foreign_pages,
    ));
    let router = with_body_rules(router, admin_body_rules);

    while let Some((stream, peer)) = listener.connections.recv().await {
        diwan_core_cold::spawn(serve_connection(stream, peer, router.clone()));
    }
}
