//! Registry of all sessions, through which they can be listed and killed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed, Ordering::SeqCst};

use diwan_core_random::random;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::backend::Admission;

/// Maximum length of the statement text shown to other sessions, in bytes.
pub(crate) const SHOWN_STATEMENT_BYTES_MAX: usize = 1024;

/// Number of bits of a session ID that follow the 10 bits of the worker ID. Some drivers read the
/// ID as a signed 32-bit number.
const COUNTER_BITS: u32 = 21;

/// The current activity of a session.
#[derive(Debug)]
pub(crate) struct SessionActivity {
    /// Time at which the current statement or idle period started.
    pub(crate) since: Instant,
    pub(crate) statement: Option<Vec<u8>>,
    /// Name of the default database.
    pub(crate) database: Option<String>,
    /// Data source index and server connection ID of each connection that the session holds.
    pub(crate) backends: Vec<(usize, u32)>,
    /// Whether `KILL QUERY` was issued for these connections. Other sessions must not reuse them,
    /// because the kill may arrive late.
    pub(crate) is_interrupted: bool,
    /// Whether the current statement has been cancelled.
    pub(crate) is_cancelled: bool,
    /// Whether the current statement was cancelled as a deadlock victim.
    pub(crate) is_deadlocked: bool,
    /// The statements that pinned connections to the session.
    pub(crate) pins: Vec<String>,
    pub(crate) is_in_transaction: bool,
    /// Whether the session has open cursors.
    pub(crate) has_cursors: bool,
}

/// The state of a session that other sessions and background tasks can access.
#[derive(Debug)]
pub(crate) struct SessionHandle {
    pub(crate) id: u32,
    pub(crate) user: Mutex<String>,
    pub(crate) peer: SocketAddr,
    is_close_requested: AtomicBool,
    is_killed: AtomicBool,
    /// Whether the session runs a statement or has a transaction, so that a switch must wait for
    /// it.
    is_admitted: AtomicBool,
    pub(crate) close_requested: Notify,
    /// Lock held while a `KILL QUERY` is in flight.
    pub(crate) kill_lock: tokio::sync::Mutex<()>,
    activity: Mutex<SessionActivity>,
}

impl SessionHandle {
    pub(crate) fn activity(&self) -> MutexGuard<'_, SessionActivity> {
        self.activity.lock()
    }

    /// Returns how the session may wait for a further connection.
    pub(crate) fn admission(&self) -> Admission {
        if self.activity().backends.is_empty() {
            Admission::Queued
        } else {
            Admission::Holder
        }
    }

    /// Registers connections again, which a cancellation may have reached in the meantime.
    pub(crate) fn restore_backends(&self, backends: Vec<(usize, u32)>) {
        let mut activity = self.activity();
        activity.backends = backends;
        activity.is_interrupted |= activity.is_cancelled;
    }

    pub(crate) fn user(&self) -> String {
        let user = self.user.lock();
        user.clone()
    }

    pub(crate) fn set_user(&self, name: &str) {
        let mut user = self.user.lock();
        name.clone_into(&mut user);
    }

    /// Records the start of a statement, or of an idle period if `statement` is `None`.
    pub(crate) fn begin_activity(&self, statement: Option<&[u8]>) {
        let mut activity = self.activity();
        activity.since = Instant::now();
        activity.is_cancelled = statement.is_some() && self.is_killed();
        activity.is_deadlocked = false;
        activity.statement =
            statement.map(|sql| sql[..sql.len().min(SHOWN_STATEMENT_BYTES_MAX)].to_vec());
    }

    /// Returns whether the session has no running statement, transaction, pinned connection or
    /// cursor.
    pub(crate) fn is_idle(&self) -> bool {
        let activity = self.activity();
        activity.statement.is_none()
            && !activity.is_in_transaction
            && activity.pins.is_empty()
            && !activity.has_cursors
    }

    /// Returns whether the session has been asked to close.
    pub(crate) fn is_close_requested(&self) -> bool {
        self.is_close_requested.load(Relaxed)
    }

    /// Asks the session to close once its current command has finished.
    pub(crate) fn request_close(&self) {
        self.is_close_requested.store(true, Relaxed);
        self.close_requested.notify_one();
    }

    /// Asks the session to close without starting any further statement.
    pub(crate) fn kill(&self) {
        self.is_killed.store(true, Relaxed);
        self.request_close();
    }

    pub(crate) fn is_killed(&self) -> bool {
        self.is_killed.load(Relaxed)
    }

    pub(crate) fn is_admitted(&self) -> bool {
        self.is_admitted.load(SeqCst)
    }

    pub(crate) fn set_admitted(&self, is_admitted: bool) {
        self.is_admitted.store(is_admitted, SeqCst);
    }
}

/// All sessions, keyed by the ID that `CONNECTION_ID()` returns.
pub(crate) struct SessionRegistry {
    next: AtomicU32,
    /// The prefix of the IDs of a proxy that has no worker ID.
    random_prefix: u16,
    sessions: Mutex<BTreeMap<u32, Arc<SessionHandle>>>,
}

/// The counter starts at a random value, so that a client's late `KILL` does not hit a session of a
/// restarted proxy.
impl Default for SessionRegistry {
    fn default() -> Self {
        Self {
            next: AtomicU32::new(random() as u32),
            random_prefix: random() as u16 % 1024,
            sessions: Mutex::default(),
        }
    }
}

impl SessionRegistry {
    fn sessions(&self) -> MutexGuard<'_, BTreeMap<u32, Arc<SessionHandle>>> {
        self.sessions.lock()
    }

    /// Allocates a connection ID for a handshake. The ID starts with the proxy's worker ID, so that
    /// no other proxy has the same one.
    pub(crate) fn allocate_connection_id(&self, worker: Option<u16>) -> u32 {
        let prefix = u32::from(worker.unwrap_or(self.random_prefix)) << COUNTER_BITS;
        loop {
            let id = prefix | (self.next.fetch_add(1, Relaxed) % (1 << COUNTER_BITS));
            if id != 0 && !self.sessions().contains_key(&id) {
                return id;
            }
        }
    }

    pub(crate) fn add(&self, id: u32, user: &str, peer: SocketAddr) -> Arc<SessionHandle> {
        let session = Arc::new(SessionHandle {
            id,
            user: Mutex::new(user.to_owned()),
            peer,
            is_close_requested: AtomicBool::new(false),
            is_killed: AtomicBool::new(false),
            is_admitted: AtomicBool::new(false),
            close_requested: Notify::new(),
            kill_lock: tokio::sync::Mutex::default(),
            activity: Mutex::new(SessionActivity {
                since: Instant::now(),
                statement: None,
                database: None,
                backends: Vec::new(),
                is_interrupted: false,
                is_cancelled: false,
                is_deadlocked: false,
                has_cursors: false,
                pins: Vec::new(),
                is_in_transaction: false,
            }),
        });
        self.sessions().insert(id, session.clone());
        session
    }

    pub(crate) fn remove(&self, id: u32) {
        self.sessions().remove(&id);
    }

    pub(crate) fn get(&self, id: u64) -> Option<Arc<SessionHandle>> {
        let id = u32::try_from(id).ok()?;
        self.sessions().get(&id).cloned()
    }

    /// Calls `visit` for every session. Keep it short, because the registry is locked meanwhile.
    pub(crate) fn for_each(&self, mut visit: impl FnMut(&SessionHandle)) {
        self.sessions().values().for_each(|session| visit(session));
    }

    pub(crate) fn all(&self) -> Vec<Arc<SessionHandle>> {
        self.sessions().values().cloned().collect()
    }
}
