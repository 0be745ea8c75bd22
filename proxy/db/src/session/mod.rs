//! A client's session with several databases: the proxy's own, with connections that it takes as it needs them.
//!
//! # Why it is so
//! - Between transactions a session has no connection, so that few of them serve many clients. What it has set is set again on the next one
//!   (`Variables`); what cannot be set again (a temporary table, GET_LOCK) keeps its connection for it.
//! - A connection on which a branch has begun stays with its session until the branch is over, and is closed if that is not certain:
//!   MariaDB answers OK to XA COMMIT, and does not commit, once a connection with a prepared branch was reset.

mod bulk;
mod client;
mod command;
mod comments;
mod cursor;
mod error;
mod merge;
mod parameters;
mod prepared;
mod registry;
mod savepoint;
mod settings;
mod show;
mod split;
mod statement;
mod transaction;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use diwan_mysql::{Capabilities, Login, ServerError, Status};
use diwan_sharding::Context;
use tokio::time::sleep;

use crate::User;
use crate::backend::{Backend, BackendError, Kind, Variables};
use crate::cluster::Cluster;
use crate::packets::Packets;
use crate::xa::Branch;

use client::Client;
pub(crate) use comments::Dialect;
pub(crate) use error::CommandError;
pub(crate) use registry::{Registry, Visible};
use transaction::Transaction;

/// As MariaDB's `wait_timeout`.
const IDLE_SECONDS: u64 = 28_800;

/// A connection that a session has.
pub(crate) struct Held {
    backend: Backend,
    /// It is part of the open transaction: by XA's name, or plain.
    branch: Option<Option<Branch>>,
    /// A statement of the open transaction has changed something.
    has_changed: bool,
    /// The statement after which others could not stand in for it.
    pin: Option<String>,
}

/// How a session ends.
enum Next {
    Command,
    End,
}

pub(crate) struct Session {
    cluster: Arc<Cluster>,
    client: Client,
    /// The number of the thread that it lives on.
    core: usize,
    visible: Arc<Visible>,
    user: User,
    kind: Kind,
    variables: Arc<Variables>,
    context: Context,
    /// `@@autocommit`
    commits_itself: bool,
    /// The statement may ask for it where it is off: servers have it on, because the proxy begins transactions.
    shows_autocommit: bool,
    last_insert_id: u64,
    idle_max: Duration,
    transaction: Option<Transaction>,
    /// What SET TRANSACTION has said for the next one.
    next_characteristics: Option<Vec<u8>>,
    held: BTreeMap<usize, Held>,
    /// A connection is gone that could not be replaced: the statement that had made it so.
    lost_pin: Option<String>,
    prepared: prepared::All,
    /// What SHOW WARNINGS tells of the last statement: level, number, text.
    notes: Vec<Vec<Option<Vec<u8>>>>,
    /// How many of them no server has counted.
    own_warnings: u16,
    /// COMMIT RELEASE, ROLLBACK RELEASE: the client wants no more.
    is_released: bool,
}

/// However a session ends, others no longer see it.
impl Drop for Session {
    fn drop(&mut self) {
        self.cluster.sessions.remove(self.visible.id);
    }
}

impl Session {
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        packets: Packets,
        (id, peer): (u32, SocketAddr),
        core: usize,
        user: User,
        login: &Login,
    ) -> Self {
        let visible = cluster.sessions.add(id, &user.name, peer);
        let client = Client {
            packets,
            capabilities: login.capabilities & cluster.greeting.capabilities,
            status: Status::AUTOCOMMIT,
            tracked: Vec::new(),
            cursor: None,
        };
        let status = cluster.greeting.status;
        let context = Context {
            ansi_quotes: status & Status::ANSI_QUOTES != 0,
            no_backslash_escapes: status & Status::NO_BACKSLASH_ESCAPES != 0,
            collation: login.charset.into(),
            connection_id: id.into(),
            ..Context::default()
        };
        Self {
            kind: Kind::new(client.capabilities, login.charset),
            cluster,
            client,
            core,
            visible,
            user,
            variables: Arc::default(),
            context,
            commits_itself: true,
            shows_autocommit: false,
            last_insert_id: 0,
            idle_max: Duration::from_secs(IDLE_SECONDS),
            transaction: None,
            next_characteristics: None,
            held: BTreeMap::new(),
            lost_pin: None,
            prepared: prepared::All::default(),
            notes: Vec::new(),
            own_warnings: 0,
            is_released: false,
        }
    }

    /// Serves the client until it leaves.
    pub(crate) async fn run(mut self) -> std::io::Result<()> {
        let outcome = loop {
            self.client.packets.rest();
            let visible = self.visible.clone();
            let payload = tokio::select! {
                // What has come is answered, also if the proxy is stopping.
                biased;
                payload = self.client.packets.read() => payload,
                () = visible.ended.notified() => break Ok(()),
                () = sleep(self.idle_max) => break Ok(()),
            };
            let payload = match payload {
                Ok(_) if visible.is_killed() => break Ok(()),
                Ok(payload) => payload,
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => break Ok(()),
                Err(error) if error.kind() == ErrorKind::FileTooLarge => {
                    self.tell(ServerError::new(1153, b"08S01", error.to_string()));
                    match self.client.packets.flush().await {
                        Ok(()) => continue,
                        Err(error) => break Err(error),
                    }
                }
                Err(error) => break Err(error),
            };
            // In a box, so that a session that waits has no room for what it might do.
            match Box::pin(self.serve(payload)).await {
                Ok(Next::Command) => {}
                Ok(Next::End) => break Ok(()),
                Err(error) => break Err(error),
            }
        };
        Box::pin(self.leave()).await;
        outcome
    }

    async fn serve(&mut self, payload: Bytes) -> std::io::Result<Next> {
        let outcome = self.dispatch(&payload).await;
        let next = match outcome {
            Ok(next) => next,
            Err(CommandError::Client(error)) => return Err(error),
            Err(CommandError::Told(error)) => {
                self.tell(error);
                Next::Command
            }
            Err(CommandError::Ended(error)) => {
                self.tell(error);
                Next::End
            }
        };
        self.release();
        self.visible.begin(None);
        if self.visible.activity().is_interrupted {
            // A KILL QUERY that is on its way must not meet the next statement on a connection that stays.
            drop(self.visible.killing.lock().await);
        }
        self.client.packets.flush().await?;
        if self.visible.is_ended() || self.lost_pin.is_some() {
            Ok(Next::End)
        } else {
            Ok(next)
        }
    }

    fn tell(&mut self, error: ServerError) {
        self.cluster.counters.errors.fetch_add(1, Relaxed);
        tracing::debug!(session = self.visible.id, %error, "refused");
        self.client.error(&error);
        self.forget_notes();
        self.note("Error", &error);
    }

    /// The client has gone: what it had not committed is undone.
    async fn leave(mut self) {
        self.roll_back().await;
        for held in self.held.values_mut() {
            // What others must not see ends with the connection.
            if held.pin.is_some() {
                held.backend.close();
            }
            held.pin = None;
        }
        self.release();
    }

    /// A connection to a data source, as part of the transaction if one is open. It is given back by [`Self::keep`].
    async fn take(&mut self, source: usize) -> Result<Held, BackendError> {
        let mut held = match self.held.remove(&source) {
            Some(mut held) => {
                if let Err(error) = held.backend.adopt(&self.variables).await {
                    self.keep(held);
                    return Err(error);
                }
                held
            }
            None => {
                let pool = &self.cluster.pool;
                let backend = pool
                    .take(source, self.core, self.kind, &self.variables)
                    .await?;
                Held {
                    backend,
                    branch: None,
                    has_changed: false,
                    pin: None,
                }
            }
        };
        let version = self.cluster.schema_version.load(Relaxed);
        held.backend.expect_schema(version);
        let place = (source, held.backend.id);
        let is_cancelled = {
            let mut activity = self.visible.activity();
            if !activity.backends.contains(&place) {
                activity.backends.push(place);
            }
            activity.is_cancelled
        };
        let mut joined = if is_cancelled {
            Err(ServerError::new(1317, b"70100", "Query execution was interrupted").into())
        } else {
            self.join(&mut held).await
        };
        if joined.is_ok() && self.shows_autocommit && held.backend.commits_itself {
            joined = held.backend.control(&["SET SESSION autocommit = 0"]).await;
        }
        match joined {
            Ok(()) => Ok(held),
            Err(error) => {
                self.keep(held);
                Err(error)
            }
        }
    }

    /// Takes a connection back, unless something is under way on it that nobody will end.
    fn keep(&mut self, held: Held) {
        if held.backend.is_answered() {
            self.held.insert(held.backend.source, held);
        } else if let Some(pin) = held.pin {
            self.lost_pin = Some(pin);
        }
    }

    /// From now on the session needs these connections, and no others.
    async fn pin(&mut self, sources: &[usize], sql: &[u8]) -> Result<(), CommandError> {
        let shown = String::from_utf8_lossy(&sql[..sql.len().min(60)]).into_owned();
        for source in sources {
            if let Some(held) = self.held.get_mut(source) {
                held.pin.get_or_insert_with(|| shown.clone());
            }
        }
        self.visible.activity().pins = self.held.values().filter_map(|it| it.pin.clone()).collect();
        self.learn_user_variables(sources, sql).await
    }

    /// Gives all connections back that the session does not need.
    fn release(&mut self) {
        let is_needed = |held: &Held| {
            held.branch.is_some() || held.pin.is_some() || held.backend.has_locked_tables()
        };
        let mut activity = self.visible.activity();
        let (needed, free) = std::mem::take(&mut self.held)
            .into_iter()
            .partition::<BTreeMap<_, _>, _>(|(_, held)| is_needed(held));
        self.held = needed;
        for (_, held) in free {
            // A KILL QUERY that comes late must not meet somebody else's statement.
            if !activity.is_interrupted {
                self.cluster.pool.give(held.backend);
            }
        }
        let held = &self.held;
        activity
            .backends
            .retain(|(source, _)| held.contains_key(source));
        activity.has_cursors = !self.prepared.cursors.is_empty();
        activity.is_interrupted &= !held.is_empty();
    }

    /// What SHOW WARNINGS would tell is over.
    fn forget_notes(&mut self) {
        self.notes.clear();
        self.own_warnings = 0;
    }

    fn note(&mut self, level: &str, error: &ServerError) {
        let row = [
            level.into(),
            error.number.to_string().into_bytes(),
            error.text.clone(),
        ];
        self.notes.push(row.map(Some).to_vec());
    }

    fn can(&self, capability: u32) -> bool {
        self.client.capabilities & capability != 0
    }

    /// Whether several statements may come at once.
    fn takes_several(&self) -> bool {
        self.can(Capabilities::MULTI_STATEMENTS)
    }
}
