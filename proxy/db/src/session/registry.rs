//! Registry of all sessions, through which they can be listed and killed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use tokio::time::Instant;

/// Maximum length of the statement text shown to other sessions, in bytes.
pub(crate) const SHOWN_BYTES: usize = 1024;

/// The current activity of a session.
#[derive(Debug)]
pub(crate) struct Activity {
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
pub(crate) struct Visible {
    pub(crate) id: u32,
    pub(crate) user: Mutex<String>,
    pub(crate) peer: SocketAddr,
    is_ended: AtomicBool,
    is_killed: AtomicBool,
    pub(crate) ended: Notify,
    /// Lock held while a `KILL QUERY` is in flight.
    pub(crate) killing: tokio::sync::Mutex<()>,
    activity: Mutex<Activity>,
}

impl Visible {
    pub(crate) fn activity(&self) -> MutexGuard<'_, Activity> {
        self.activity.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn user(&self) -> String {
        let user = self.user.lock().unwrap_or_else(PoisonError::into_inner);
        user.clone()
    }

    pub(crate) fn set_user(&self, name: &str) {
        let mut user = self.user.lock().unwrap_or_else(PoisonError::into_inner);
        name.clone_into(&mut user);
    }

    /// Records the start of a statement, or of an idle period if `statement` is `None`.
    pub(crate) fn begin(&self, statement: Option<&[u8]>) {
        let mut activity = self.activity();
        activity.since = Instant::now();
        activity.is_cancelled = statement.is_some() && self.is_killed();
        activity.is_deadlocked = false;
        activity.statement = statement.map(|sql| sql[..sql.len().min(SHOWN_BYTES)].to_vec());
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
    pub(crate) fn is_ended(&self) -> bool {
        self.is_ended.load(Relaxed)
    }

    /// Asks the session to close once its current command has finished.
    pub(crate) fn end(&self) {
        self.is_ended.store(true, Relaxed);
        self.ended.notify_one();
    }

    /// Asks the session to close without starting any further statement.
    pub(crate) fn kill(&self) {
        self.is_killed.store(true, Relaxed);
        self.end();
    }

    pub(crate) fn is_killed(&self) -> bool {
        self.is_killed.load(Relaxed)
    }
}

/// All sessions, keyed by the ID that `CONNECTION_ID()` returns.
#[derive(Default)]
pub(crate) struct Registry {
    next: AtomicU32,
    sessions: Mutex<BTreeMap<u32, Arc<Visible>>>,
}

impl Registry {
    fn sessions(&self) -> MutexGuard<'_, BTreeMap<u32, Arc<Visible>>> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Allocates a connection ID for a handshake.
    pub(crate) fn number(&self) -> u32 {
        loop {
            let id = self.next.fetch_add(1, Relaxed).wrapping_add(1);
            if id != 0 && !self.sessions().contains_key(&id) {
                return id;
            }
        }
    }

    pub(crate) fn add(&self, id: u32, user: &str, peer: SocketAddr) -> Arc<Visible> {
        let session = Arc::new(Visible {
            id,
            user: Mutex::new(user.to_owned()),
            peer,
            is_ended: AtomicBool::new(false),
            is_killed: AtomicBool::new(false),
            ended: Notify::new(),
            killing: tokio::sync::Mutex::default(),
            activity: Mutex::new(Activity {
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

    pub(crate) fn get(&self, id: u64) -> Option<Arc<Visible>> {
        let id = u32::try_from(id).ok()?;
        self.sessions().get(&id).cloned()
    }

    /// Calls `look` for every session. Keep it short, because the registry is locked meanwhile.
    pub(crate) fn each(&self, mut look: impl FnMut(&Visible)) {
        self.sessions().values().for_each(|session| look(session));
    }

    pub(crate) fn all(&self) -> Vec<Arc<Visible>> {
        self.sessions().values().cloned().collect()
    }
}
