//! Acceptance of client connections, configuration reload and graceful shutdown.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use diwan_mysql::{Commands, Done, Greeting};
use diwan_net::{ServerTls, Workers};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::Settings;
use crate::cluster::{Cluster, StartError, StartOptions, Verification};
use crate::live::{ChangeError, Live};
use crate::login::{Arrival, LoginError, Side, admit, greet, own_greeting, prepare};
use crate::packets::Packets;
use crate::session::Session;
use crate::single::enter_single;

/// Maximum number of client connections, equal to the upper limit of MariaDB's `max_connections`.
const CLIENTS_MAX: usize = 100_000;
/// Maximum time for which a reload waits until the outdated relayed connections have closed.
const RELAY_CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(20);

/// Client counters since the proxy started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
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
enum Behind {
    /// A single database to which all traffic is relayed, and the signal that closes each of its
    /// connections once that is idle.
    Database(Arc<Settings>, watch::Sender<bool>),
    Cluster(Arc<Live>),
}

impl Behind {
    async fn start(settings: Settings, options: &StartOptions) -> Result<Self, StartError> {
        if settings.is_relay {
            return Ok(Self::Database(
                Arc::new(settings),
                watch::Sender::new(false),
            ));
        }
        Ok(Self::Cluster(Live::start(settings, options).await?))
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
    behind: Arc<RwLock<Behind>>,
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
            behind: Arc::new(RwLock::new(Behind::start(settings, options).await?)),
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
        let (former, ending) = match self.behind() {
            Behind::Cluster(live) => return live.reload(settings.files).await,
            Behind::Database(former, ending) => (former, ending),
        };

        let keeps_connections = keeps_relayed_connections(&former, &settings);
        let behind = if keeps_connections {
            Behind::Database(Arc::new(settings), ending.clone())
        } else {
            Verification::of_relay(&former, &settings).await?;
            Behind::start(settings, &self.options).await?
        };
        *self.behind.write().unwrap_or_else(PoisonError::into_inner) = behind;

        if !keeps_connections {
            ending.send_replace(true);
            if timeout(RELAY_CLOSE_TIMEOUT, ending.closed()).await.is_err() {
                return Err(ChangeError::BusyConnections(ending.receiver_count()).into());
            }
        }
        Ok(())
    }

    fn behind(&self) -> Behind {
        let behind = self.behind.read();
        behind.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the client counters.
    #[must_use]
    pub fn totals(&self) -> Totals {
        let of = |counter: &AtomicU64| counter.load(Relaxed);
        let (commands, errors) = match self.cluster() {
            None => (of(&self.counters.commands), 0),
            Some(cluster) => {
                let counters = &cluster.counters;
                (of(&counters.statements), of(&counters.errors))
            }
        };
        Totals {
            open: of(&self.counters.open),
            logins: of(&self.counters.logins),
            refused: of(&self.counters.refused),
            defects: of(&self.counters.defects),
            commands,
            errors,
        }
    }

    pub(crate) fn cluster(&self) -> Option<Arc<Cluster>> {
        match self.behind() {
            Behind::Database(..) => None,
            Behind::Cluster(live) => Some(live.cluster()),
        }
    }

    /// Accepts clients until the future is dropped. Existing connections stay open.
    pub async fn serve(&self, listener: &TcpListener) {
        let free = Arc::new(Semaphore::new(CLIENTS_MAX));
        loop {
            let permit = free.clone().acquire_owned().await;
            let accepted = listener.accept().await;
            let begun =
                accepted.and_then(|(client, peer)| self.spawn_session(client, peer, permit.ok()));
            if let Err(error) = begun {
                tracing::warn!(%error, "failed to accept a connection");
                sleep(PAUSE).await;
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
        let (proxy, client, workers) = (self.clone(), client.into_std()?, Workers::shared()?);
        let counters = proxy.counters.clone();
        counters.open.fetch_add(1, Relaxed);
        workers.spawn_connection(async move |core| {
            let attended = tokio::spawn(async move { proxy.attend(client, peer, core).await });
            if let Err(error) = attended.await {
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
    pub async fn failed(&self) -> String {
        match self
            .cluster()
            .and_then(|cluster| cluster.recovery_logs.clone())
        {
            Some(logs) => logs.failed().await,
            None => std::future::pending().await,
        }
    }

    /// Closes client connections once they are between commands and outside a transaction, waiting
    /// up to `timeout`. Returns the number of connections still open.
    ///
    /// Transactions across databases cannot be committed after this returns.
    pub async fn drain(&self, timeout: Duration) -> u64 {
        let until = Instant::now() + timeout;
        if let Behind::Database(_, ending) = self.behind() {
            ending.send_replace(true);
        }
        while self.totals().open > 0 && Instant::now() < until {
            if let Some(cluster) = self.cluster() {
                // An idle session can be closed without losing work.
                cluster.sessions.each(|session| {
                    if session.is_idle() {
                        session.end();
                    }
                });
            }
            sleep(PAUSE).await;
        }
        let left = self.totals().open;
        if let Behind::Cluster(live) = self.behind() {
            live.leave().await;
        }
        left
    }

    async fn attend(&self, client: std::net::TcpStream, peer: SocketAddr, core: usize) {
        let client = TcpStream::from_std(client).inspect(|client| drop(prepare(client)));
        let attended = match (client, self.behind()) {
            (Err(error), _) => Err(error.into()),
            (Ok(client), Behind::Database(settings, ending)) => {
                self.pass_on(&settings, ending.subscribe(), client, peer)
                    .await
            }
            (Ok(client), Behind::Cluster(live)) => self.converse(live, client, peer, core).await,
        };
        let Err(error) = attended else {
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
    async fn pass_on(
        &self,
        settings: &Settings,
        ending: watch::Receiver<bool>,
        client: TcpStream,
        peer: SocketAddr,
    ) -> Result<(), LoginError> {
        // Box the login future so that its memory is freed once the client has logged in.
        let entering = Box::pin(enter_single(settings, self.tls.as_ref(), client, peer.ip()));
        let single = entering.await?;
        self.counters.logins.fetch_add(1, Relaxed);
        let mut commands = Commands::default();
        let ended = single.run(settings, peer.ip(), &mut commands, ending);
        note_end(peer, ended.await);
        self.counters.commands.fetch_add(commands.count(), Relaxed);
        Ok(())
    }

    /// Serves a client with a proxy-managed session.
    async fn converse(
        &self,
        live: Arc<Live>,
        client: TcpStream,
        peer: SocketAddr,
        core: usize,
    ) -> Result<(), LoginError> {
        let session = Box::pin(self.come_in(live, client, peer, core)).await?;
        note_end(peer, session.run().await.map_err(LoginError::Io));
        Ok(())
    }

    async fn come_in(
        &self,
        live: Arc<Live>,
        client: TcpStream,
        peer: SocketAddr,
        core: usize,
    ) -> Result<Session, LoginError> {
        let cluster = live.cluster();
        let settings = &cluster.settings;
        let id = cluster.sessions.number();
        let greeting = Greeting {
            connection: id,
            ..own_greeting(&cluster.greeting, cluster.greeting.capabilities)
        };
        let Arrival {
            mut line,
            login,
            sequence,
        } = greet(client, &greeting, self.tls.as_ref()).await?;
        let mut side = Side::new(&mut line, sequence);
        let user = admit(settings, &mut side, peer.ip(), &greeting, &login).await?;
        let selected = match cluster.initial_database(&user, &login.database) {
            Ok(selected) => selected,
            Err(error) => return side.refuse(error).await,
        };
        let done = Done {
            status: cluster.greeting.status,
            ..Done::default()
        };
        side.write(&done.write(false, false)).await?;
        self.counters.logins.fetch_add(1, Relaxed);
        tracing::debug!(session = id, %peer, user = user.name, "client logged in");
        let packets = Packets::new(line.into_duplex());
        Ok(Session::new(
            live,
            cluster,
            packets,
            (id, peer),
            core,
            (user, selected),
            &login,
        ))
    }
}

fn note_end(peer: SocketAddr, ended: Result<(), LoginError>) {
    if let Err(error) = ended {
        tracing::debug!(%peer, %error, "client connection closed with an error");
    }
}
