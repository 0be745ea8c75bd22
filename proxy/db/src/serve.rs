//! Acceptance of client connections, configuration reload and graceful shutdown.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use diwan_core_net::{ServerTls, Workers};
use diwan_wire_mysql::{CommandScanner, OkPacket, ServerHandshake};
use parking_lot::RwLock;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::Settings;
use crate::cluster::{Cluster, StartError, StartOptions, Verification};
use crate::live::{ChangeError, LiveConfig};
use crate::login::{
    ClientHandshake, LoginChannel, LoginError, authenticate_client, client_handshake,
    configure_socket, exchange_handshake,
};
use crate::packets::PacketStream;
use crate::session::Session;
use crate::single::log_in_relayed;

/// Maximum number of client connections, equal to the upper limit of MariaDB's `max_connections`.
const CLIENTS_MAX: usize = 100_000;
/// Maximum time for which a reload waits until the outdated relayed connections have closed.
const RELAY_CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Client counters since the proxy started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientTotals {
    /// Number of currently connected clients.
    pub open: u64,
    /// Number of successful logins.
    pub logins: u64,
    /// Number of connections that were rejected or failed to log in.
    pub refused: u64,
    /// Number of sessions that were closed because of an internal proxy error.
    pub defects: u64,
    /// Number of commands. With a single database, they are counted when the client disconnects.
    pub commands: u64,
    /// Number of errors returned to clients in pooled or sharded mode.
    pub errors: u64,
}

#[derive(Default)]
struct Counters {
    open: AtomicU64,
    logins: AtomicU64,
    refused: AtomicU64,
    defects: AtomicU64,
    commands: AtomicU64,
}

#[derive(Clone)]
enum ProxyMode {
    /// A single database to which all traffic is relayed, and the signal that closes each of its
    /// connections once that is idle.
    Database(Arc<Settings>, watch::Sender<bool>),
    Cluster(Arc<LiveConfig>),
}

impl ProxyMode {
    async fn start(settings: Settings, options: &StartOptions) -> Result<Self, StartError> {
        if settings.is_relay {
            return Ok(Self::Database(
                Arc::new(settings),
                watch::Sender::new(false),
            ));
        }
        Ok(Self::Cluster(LiveConfig::start(settings, options).await?))
    }
}

/// Returns whether relayed connections that were opened under `old` also conform to `new`.
fn keeps_relayed_connections(old: &Settings, new: &Settings) -> bool {
    new.is_relay
        && old.sources[0].has_location_of(&new.sources[0])
        && old.sources[0].user == new.sources[0].user
        && old.users.iter().all(|user| new.users.contains(user))
}

/// A database proxy. Cheap to clone.
#[derive(Clone)]
pub struct Proxy {
    mode: Arc<RwLock<ProxyMode>>,
    options: Arc<StartOptions>,
    /// Certificate that enables TLS for clients.
    tls: Option<ServerTls>,
    counters: Arc<Counters>,
}

impl Proxy {
    /// Creates a proxy that does not accept clients yet. With several databases, waits until one is
    /// reachable and recovers the transactions of an earlier run.
    ///
    /// # Errors
    ///
    /// Fails if the decision log is not configured or cannot be opened.
    pub async fn start(settings: Settings, options: &StartOptions) -> Result<Self, StartError> {
        Ok(Self {
            mode: Arc::new(RwLock::new(ProxyMode::start(settings, options).await?)),
            options: Arc::new(options.clone()),
            tls: options.tls.clone(),
            counters: Arc::default(),
        })
    }

    /// Applies new settings to all connections, and to all proxies that share the decision logs.
    /// A relayed connection cannot change, so it is closed if necessary, once it is idle.
    ///
    /// # Errors
    ///
    /// Fails if the decision log is not configured or cannot be opened, if the settings would
    /// misplace existing rows, or if another proxy has not confirmed them.
    pub async fn reload(&self, settings: Settings) -> Result<(), StartError> {
        let (former, close_signal) = match self.mode() {
            ProxyMode::Cluster(live) => return live.reload(settings.files).await,
            ProxyMode::Database(former, close_signal) => (former, close_signal),
        };

        let keeps_connections = keeps_relayed_connections(&former, &settings);
        let mode = if keeps_connections {
            ProxyMode::Database(Arc::new(settings), close_signal.clone())
        } else {
            Verification::verify_from_relay(&former, &settings).await?;
            ProxyMode::start(settings, &self.options).await?
        };
        *self.mode.write() = mode;

        if !keeps_connections {
            close_signal.send_replace(true);
            if timeout(RELAY_CLOSE_TIMEOUT, close_signal.closed())
                .await
                .is_err()
            {
                return Err(ChangeError::BusyConnections(close_signal.receiver_count()).into());
            }
        }
        Ok(())
    }

    fn mode(&self) -> ProxyMode {
        self.mode.read().clone()
    }

    /// Returns the client counters.
    #[must_use]
    pub fn totals(&self) -> ClientTotals {
        let load = |counter: &AtomicU64| counter.load(Relaxed);
        let (commands, errors) = match self.cluster() {
            None => (load(&self.counters.commands), 0),
            Some(cluster) => {
                let counters = &cluster.counters;
                (load(&counters.statements), load(&counters.errors))
            }
        };

        ClientTotals {
            open: load(&self.counters.open),
            logins: load(&self.counters.logins),
            refused: load(&self.counters.refused),
            defects: load(&self.counters.defects),
            commands,
            errors,
        }
    }

    pub(crate) fn live_config(&self) -> Option<Arc<LiveConfig>> {
        match self.mode() {
            ProxyMode::Database(..) => None,
            ProxyMode::Cluster(live) => Some(live),
        }
    }

    pub(crate) fn cluster(&self) -> Option<Arc<Cluster>> {
        Some(self.live_config()?.cluster())
    }

    /// Accepts clients until the future is dropped. Existing connections stay open.
    pub async fn serve(&self, listener: &TcpListener) {
        let client_permits = Arc::new(Semaphore::new(CLIENTS_MAX));
        loop {
            let permit = client_permits.clone().acquire_owned().await;
            let accepted = listener.accept().await;
            let spawned =
                accepted.and_then(|(client, peer)| self.spawn_session(client, peer, permit.ok()));
            if let Err(error) = spawned {
                tracing::warn!(%error, "failed to accept a connection");
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Starts a session on a worker. An async function is compiled with its caller's crate, so this
    /// plain function keeps the session's code here, where it is optimised for speed.
    #[inline(never)]
    fn spawn_session(
        &self,
        client: TcpStream,
        peer: SocketAddr,
        permit: Option<OwnedSemaphorePermit>,
    ) -> std::io::Result<()> {
        let proxy = self.clone();
        let client = client.into_std()?;
        let workers = Workers::shared()?;
        let counters = proxy.counters.clone();
        counters.open.fetch_add(1, Relaxed);

        workers.spawn_connection(async move |core| {
            let outcome = tokio::spawn(async move { proxy.serve_client(client, peer, core).await });
            if let Err(error) = outcome.await {
                tracing::error!(%peer, %error, "session closed because of an internal proxy error");
                counters.defects.fetch_add(1, Relaxed);
            }
            counters.open.fetch_sub(1, Relaxed);
            drop(permit);
        });
        Ok(())
    }

    /// Waits until the decision log fails and returns the reason. The process must then exit; the
    /// next run reads the decisions from the log.
    pub async fn wait_for_log_failure(&self) -> String {
        match self
            .cluster()
            .and_then(|cluster| cluster.recovery_logs.clone())
        {
            Some(logs) => logs.wait_for_failure().await,
            None => std::future::pending().await,
        }
    }

    /// Closes client connections once they are between commands and outside a transaction, waiting
    /// up to `timeout`. Returns the number of connections still open.
    ///
    /// Transactions across databases cannot be committed after this returns.
    pub async fn drain(&self, timeout: Duration) -> u64 {
        let deadline = Instant::now() + timeout;
        if let ProxyMode::Database(_, close_signal) = self.mode() {
            close_signal.send_replace(true);
        }

        while self.totals().open > 0 && Instant::now() < deadline {
            if let Some(cluster) = self.cluster() {
                // An idle session can be closed without losing work.
                cluster.sessions.for_each(|session| {
                    if session.is_idle() {
                        session.request_close();
                    }
                });
            }
            sleep(POLL_INTERVAL).await;
        }

        let remaining = self.totals().open;
        if let ProxyMode::Cluster(live) = self.mode() {
            live.leave().await;
        }
        remaining
    }

    async fn serve_client(&self, client: std::net::TcpStream, peer: SocketAddr, core: usize) {
        let client = TcpStream::from_std(client).inspect(|client| drop(configure_socket(client)));
        let outcome = match (client, self.mode()) {
            (Err(error), _) => Err(error.into()),
            (Ok(client), ProxyMode::Database(settings, close_signal)) => {
                self.serve_relayed(&settings, close_signal.subscribe(), client, peer)
                    .await
            }
            (Ok(client), ProxyMode::Cluster(live)) => {
                self.serve_managed(live, client, peer, core).await
            }
        };

        let Err(error) = outcome else {
            return;
        };
        self.counters.refused.fetch_add(1, Relaxed);
        match error {
            // Health checks of load balancers connect without sending anything.
            LoginError::Io(error) => {
                tracing::debug!(%peer, %error, "client disconnected during login")
            }
            error => tracing::warn!(%peer, %error, "client login failed"),
        }
    }

    /// Serves a client by relaying its traffic to the single database.
    async fn serve_relayed(
        &self,
        settings: &Settings,
        close_signal: watch::Receiver<bool>,
        client: TcpStream,
        peer: SocketAddr,
    ) -> Result<(), LoginError> {
        // Box the login future so that its memory is freed once the client has logged in.
        let login = Box::pin(log_in_relayed(
            settings,
            self.tls.as_ref(),
            client,
            peer.ip(),
        ));
        let single = login.await?;
        self.counters.logins.fetch_add(1, Relaxed);

        let mut commands = CommandScanner::default();
        let outcome = single.run(settings, peer.ip(), &mut commands, close_signal);
        log_connection_end(peer, outcome.await);
        self.counters
            .commands
            .fetch_add(commands.command_count(), Relaxed);
        Ok(())
    }

    /// Serves a client with a proxy-managed session.
    async fn serve_managed(
        &self,
        live: Arc<LiveConfig>,
        client: TcpStream,
        peer: SocketAddr,
        core: usize,
    ) -> Result<(), LoginError> {
        let session = Box::pin(self.log_in_session(live, client, peer, core)).await?;
        log_connection_end(peer, session.run().await.map_err(LoginError::Io));
        Ok(())
    }

    /// Runs the handshake with a new client, authenticates it and selects its initial database.
    /// Returns its session, which has no database connection yet.
    async fn log_in_session(
        &self,
        live: Arc<LiveConfig>,
        client: TcpStream,
        peer: SocketAddr,
        core: usize,
    ) -> Result<Session, LoginError> {
        let cluster = live.cluster();
        let settings = &cluster.settings;
        let id = cluster.sessions.allocate_connection_id(live.worker_id());
        let greeting = ServerHandshake {
            connection: id,
            ..client_handshake(&cluster.greeting, cluster.greeting.capabilities)
        };

        let ClientHandshake {
            mut connection,
            login,
            sequence,
        } = exchange_handshake(client, &greeting, self.tls.as_ref()).await?;

        let mut channel = LoginChannel::new(&mut connection, sequence);
        let user =
            authenticate_client(settings, &mut channel, peer.ip(), &greeting, &login).await?;
        let selected_database = match cluster.initial_database(&user, &login.database) {
            Ok(selected_database) => selected_database,
            Err(error) => return channel.reject(error).await,
        };

        let ok_packet = OkPacket {
            status: cluster.greeting.status,
            ..OkPacket::default()
        };
        channel.write(&ok_packet.write(false, false)).await?;
        self.counters.logins.fetch_add(1, Relaxed);
        tracing::debug!(session = id, %peer, user = user.name, "client logged in");

        let packets = PacketStream::new(connection.into_duplex());
        Ok(Session::new(
            live,
            cluster,
            packets,
            (id, peer),
            core,
            (user, selected_database),
            &login,
        ))
    }
}

fn log_connection_end(peer: SocketAddr, outcome: Result<(), LoginError>) {
    if let Err(error) = outcome {
        tracing::debug!(%peer, %error, "client connection closed with an error");
    }
}
