//! Connections of clients.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError, RwLock, Weak};
use std::time::Duration;

use diwan_mysql::{Commands, Done, Greeting, ServerError, Status};
use diwan_net::{ServerTls, Workers};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep};

use crate::Settings;
use crate::cluster::{Cluster, StartError, StartOptions};
use crate::login::{Arrival, LoginError, Side, admit, greet, own_greeting, prepare};
use crate::packets::Packets;
use crate::session::Session;
use crate::single::enter_single;

/// As many as MariaDB would take if it were told to.
const CLIENTS_MAX: usize = 100_000;
const PAUSE: Duration = Duration::from_millis(20);

/// What there was since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Clients that are there now.
    pub open: u64,
    /// Clients that have logged in.
    pub logins: u64,
    /// Clients that have not come in.
    pub refused: u64,
    /// Clients whose session a defect of this program has ended.
    pub defects: u64,
    /// Their commands: of one database, counted when they leave.
    pub commands: u64,
    /// Errors that clients of several databases were told.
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
    /// One database, which answers everything itself.
    Database(Arc<Settings>),
    Cluster(Arc<Cluster>),
}

/// A proxy. Cheap to clone.
#[derive(Clone)]
pub struct Proxy {
    behind: Arc<RwLock<Behind>>,
    /// Those that still have clients from before a reload.
    former: Arc<Mutex<Vec<Weak<Cluster>>>>,
    options: Arc<StartOptions>,
    /// Clients may have TLS.
    tls: Option<ServerTls>,
    counters: Arc<Counters>,
    /// Clients of a single database are to leave.
    ending: watch::Sender<bool>,
}

impl Proxy {
    /// One that serves nobody yet. With several databases, it waits until one of them answers, and finishes what an earlier run has left.
    /// # Errors
    /// Transactions have no place for their decisions.
    pub async fn start(settings: Settings, options: &StartOptions) -> Result<Self, StartError> {
        let behind = match settings.rules {
            None => Behind::Database(Arc::new(settings)),
            Some(_) => Behind::Cluster(Cluster::start(settings, options, None).await?),
        };
        Ok(Self {
            behind: Arc::new(RwLock::new(behind)),
            former: Arc::default(),
            options: Arc::new(options.clone()),
            tls: options.tls.clone(),
            counters: Arc::default(),
            ending: watch::Sender::new(false),
        })
    }

    /// Clients that come from now on have other settings; those who are there keep theirs, and lose nothing.
    /// # Errors
    /// Transactions have no place for their decisions, or a primary that they name has another address. Nothing has changed then.
    pub async fn reload(&self, settings: Settings) -> Result<(), StartError> {
        let former = self.cluster();
        let behind = match settings.rules {
            None => Behind::Database(Arc::new(settings)),
            Some(_) => {
                let cluster = Cluster::start(settings, &self.options, former.as_deref()).await?;
                Behind::Cluster(cluster)
            }
        };
        *self.behind.write().unwrap_or_else(PoisonError::into_inner) = behind;
        let mut all = self.former.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|cluster| cluster.strong_count() > 0);
        all.extend(former.as_ref().map(Arc::downgrade));
        Ok(())
    }

    fn former(&self) -> Vec<Arc<Cluster>> {
        let former = self.former.lock().unwrap_or_else(PoisonError::into_inner);
        former.iter().filter_map(Weak::upgrade).collect()
    }

    fn behind(&self) -> Behind {
        let behind = self.behind.read();
        behind.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// What there was.
    #[must_use]
    pub fn totals(&self) -> Totals {
        let of = |counter: &AtomicU64| counter.load(Relaxed);
        let (commands, errors) = match self.behind() {
            Behind::Database(_) => (of(&self.counters.commands), 0),
            Behind::Cluster(cluster) => {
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
            Behind::Database(_) => None,
            Behind::Cluster(cluster) => Some(cluster),
        }
    }

    /// Takes clients until it is dropped; those who are there stay.
    pub async fn serve(&self, listener: &TcpListener) {
        let free = Arc::new(Semaphore::new(CLIENTS_MAX));
        loop {
            let permit = free.clone().acquire_owned().await;
            let accepted = listener.accept().await;
            let begun = accepted.and_then(|(client, peer)| {
                let (proxy, client, workers) = (self.clone(), client.into_std()?, Workers::shared()?);
                let counters = proxy.counters.clone();
                counters.open.fetch_add(1, Relaxed);
                workers.spawn_connection(async move |core| {
                    let attended = tokio::spawn(async move { proxy.attend(client, peer, core).await });
                    if let Err(error) = attended.await {
                        tracing::error!(%peer, %error, "a session has ended by a defect of the proxy");
                        counters.defects.fetch_add(1, Relaxed);
                    }
                    counters.open.fetch_sub(1, Relaxed);
                    drop(permit);
                });
                Ok(())
            });
            if let Err(error) = begun {
                tracing::warn!(%error, "a connection cannot be taken");
                sleep(PAUSE).await;
            }
        }
    }

    /// Comes back with the reason when the log of decisions has failed: the process has to end then, and the next one knows what is
    /// decided.
    pub async fn failed(&self) -> String {
        match self.cluster().and_then(|cluster| cluster.logs.clone()) {
            Some(logs) => logs.failed().await,
            None => std::future::pending().await,
        }
    }

    /// Ends clients between two commands and outside of a transaction, and waits for the others, for so long at most; how many are left.
    /// Transactions over several databases cannot be committed from then on.
    pub async fn drain(&self, timeout: Duration) -> u64 {
        let until = Instant::now() + timeout;
        self.ending.send_replace(true);
        while self.totals().open > 0 && Instant::now() < until {
            for cluster in self.former().into_iter().chain(self.cluster()) {
                // Who does nothing loses nothing.
                cluster.sessions.each(|session| {
                    if session.is_idle() {
                        session.end();
                    }
                });
            }
            sleep(PAUSE).await;
        }
        let left = self.totals().open;
        if let Some(logs) = self.cluster().and_then(|cluster| cluster.logs.clone()) {
            logs.leave().await;
        }
        left
    }

    async fn attend(&self, client: std::net::TcpStream, peer: SocketAddr, core: usize) {
        let client = TcpStream::from_std(client).inspect(|client| drop(prepare(client)));
        let attended = match (client, self.behind()) {
            (Err(error), _) => Err(error.into()),
            (Ok(client), Behind::Database(settings)) => self.pass_on(&settings, client, peer).await,
            (Ok(client), Behind::Cluster(cluster)) => {
                self.converse(&cluster, client, peer, core).await
            }
        };
        let Err(error) = attended else {
            return;
        };
        self.counters.refused.fetch_add(1, Relaxed);
        match error {
            // Health checks of balancers connect and say nothing.
            LoginError::Io(error) => tracing::debug!(%peer, %error, "a client has left"),
            error => tracing::warn!(%peer, %error, "a client has not come in"),
        }
    }

    /// A client of the only database.
    async fn pass_on(
        &self,
        settings: &Settings,
        client: TcpStream,
        peer: SocketAddr,
    ) -> Result<(), LoginError> {
        // In a box: what a login takes is not kept for as long as the client stays.
        let entering = Box::pin(enter_single(settings, self.tls.as_ref(), client, peer.ip()));
        let single = entering.await?;
        self.counters.logins.fetch_add(1, Relaxed);
        let mut commands = Commands::default();
        let ending = self.ending.subscribe();
        let ended = single.run(settings, peer.ip(), &mut commands, ending);
        note_end(peer, ended.await);
        self.counters.commands.fetch_add(commands.count(), Relaxed);
        Ok(())
    }

    /// A client of several databases.
    async fn converse(
        &self,
        cluster: &Arc<Cluster>,
        client: TcpStream,
        peer: SocketAddr,
        core: usize,
    ) -> Result<(), LoginError> {
        let session = Box::pin(self.come_in(cluster, client, peer, core)).await?;
        note_end(peer, session.run().await.map_err(LoginError::Io));
        Ok(())
    }

    async fn come_in(
        &self,
        cluster: &Arc<Cluster>,
        client: TcpStream,
        peer: SocketAddr,
        core: usize,
    ) -> Result<Session, LoginError> {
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
        let database = String::from_utf8_lossy(&login.database).into_owned();
        if !database.is_empty() && !database.eq_ignore_ascii_case(&settings.database) {
            let text = format!("Unknown database '{database}'");
            return side.refuse(ServerError::new(1049, b"42000", text)).await;
        }
        let done = Done {
            status: Status::AUTOCOMMIT,
            ..Done::default()
        };
        side.write(&done.write(false, false)).await?;
        self.counters.logins.fetch_add(1, Relaxed);
        tracing::debug!(session = id, %peer, user = user.name, "has come in");
        let packets = Packets::new(line.into_duplex());
        let cluster = cluster.clone();
        Ok(Session::new(
            cluster,
            packets,
            (id, peer),
            core,
            user,
            &login,
        ))
    }
}

fn note_end(peer: SocketAddr, ended: Result<(), LoginError>) {
    if let Err(error) = ended {
        tracing::debug!(%peer, %error, "a connection has ended");
    }
}
