//! The holding of new transactions while a move switches its tables.
//!
//! The hold only spares the clients errors. The data is safe without it, because the tables are
//! renamed. A hold can therefore lapse when the proxy hears nothing more of the switch.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::cluster::Cluster;
use crate::session::SessionHandle;

/// Time after the deadline at which another proxy takes over the move, and undoes the switch.
const TAKEOVER_DELAY: Duration = Duration::from_secs(3);
/// Time after the deadline at which the transactions continue in any case.
const LAPSE_DELAY: Duration = Duration::from_secs(5);
const REPORTED_SESSIONS_MAX: usize = 10;

/// A mover's order to all proxies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hold {
    /// The term of the mover, which has at most one hold.
    pub(super) term: u64,
    pub(super) database: String,
    pub(super) deadline_ms: u64,
    pub(super) kills_sessions: bool,
}

#[derive(Clone)]
struct Closure {
    hold: Hold,
    since: Instant,
}

impl Closure {
    fn deadline(&self) -> Instant {
        self.since + Duration::from_millis(self.hold.deadline_ms)
    }

    /// Returns whether the hold applies to the sessions with this default database.
    fn concerns(&self, database: Option<&str>) -> bool {
        database.is_none_or(|name| name == self.hold.database)
    }
}

#[derive(Default)]
pub(crate) struct TransactionGate {
    /// Whether there is a closure. Each statement reads this.
    is_closed: AtomicBool,
    closure: watch::Sender<Option<Closure>>,
}

impl TransactionGate {
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(SeqCst)
    }

    pub(super) fn close(&self, hold: &Hold) {
        self.closure.send_if_modified(|closure| {
            let is_new = closure.as_ref().is_none_or(|known| known.hold != *hold);
            if is_new {
                *closure = Some(Closure {
                    hold: hold.clone(),
                    since: Instant::now(),
                });
            }
            is_new
        });
        self.is_closed.store(true, SeqCst);
    }

    pub(super) fn open(&self) {
        self.is_closed.store(false, SeqCst);
        self.closure.send_replace(None);
    }

    /// Returns whether the mover should have ended the hold by now.
    pub(super) fn is_overdue(&self) -> bool {
        let closure = self.closure.borrow();
        let takeover = closure
            .as_ref()
            .map(|closure| closure.deadline() + TAKEOVER_DELAY);
        takeover.is_some_and(|time| time < Instant::now())
    }

    /// Waits until a session that is outside a transaction may run a statement.
    ///
    /// The session marks itself as admitted before it checks the gate. A switch that has closed the
    /// gate therefore finds each session that has passed it.
    pub(crate) async fn wait(&self, session: &SessionHandle, database: Option<&str>) {
        let mut changes = self.closure.subscribe();
        loop {
            session.set_admitted(true);
            let closure = changes.borrow_and_update().clone();
            let lapse = closure
                .filter(|closure| closure.concerns(database))
                .map(|closure| closure.deadline() + LAPSE_DELAY);
            let Some(lapse) = lapse.filter(|time| Instant::now() < *time) else {
                return;
            };

            session.set_admitted(false);
            let _ = timeout_at(lapse, changes.changed()).await;
        }
    }

    /// Describes the sessions for which the switch must wait, and closes them if that is due.
    pub(super) fn open_sessions(&self, cluster: &Arc<Cluster>) -> Vec<String> {
        let Some(closure) = self.closure.borrow().clone() else {
            return Vec::new();
        };
        let mut databases = cluster.settings.databases.iter();
        let database = databases.find(|database| database.name == closure.hold.database);
        let sources = database.map_or(&[][..], |database| &database.sources);
        let is_open = |session: &Arc<SessionHandle>| {
            let activity = session.activity();
            let mut held = activity.backends.iter();
            session.is_admitted()
                && (closure.concerns(activity.database.as_deref())
                    || held.any(|(source, _)| sources.iter().any(|(_, index)| index == source)))
        };

        let mut sessions = cluster.sessions.all();
        sessions.retain(is_open);
        let kills_at = closure.since + (closure.deadline() - closure.since) / 2;
        if closure.hold.kills_sessions && (kills_at..closure.deadline()).contains(&Instant::now()) {
            for session in sessions.iter().filter(|session| !session.is_killed()) {
                tracing::warn!(
                    session = session.id,
                    "closing a session for the switch of a move"
                );
                session.kill();
                cluster.cancel_statement(session);
            }
        }

        let describe = |session: &Arc<SessionHandle>| {
            format!(
                "session {} of {}@{}",
                session.id,
                session.user(),
                session.peer.ip()
            )
        };
        sessions
            .iter()
            .take(REPORTED_SESSIONS_MAX)
            .map(describe)
            .collect()
    }
}
