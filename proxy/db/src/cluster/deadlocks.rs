//! Detection of deadlocks that span several databases.
//!
//! No single database can detect them. The proxy combines the lock waits of all databases into a
//! wait-for graph and searches it for a cycle.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::Cluster;
use crate::backend::{Backend, BackendError};

/// Interval between deadlock checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout of a deadlock check, so that a hung server does not block the later ones.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum time that a statement must have been waiting to be included in a deadlock check.
const SUSPICIOUS_WAIT_MIN: Duration = Duration::from_millis(300);
/// Query that returns pairs of waiting and blocking connection IDs.
const LOCK_WAITS_QUERY: &str = "SELECT r.trx_mysql_thread_id, b.trx_mysql_thread_id FROM information_schema.INNODB_LOCK_WAITS w \
     JOIN information_schema.INNODB_TRX r ON r.trx_id = w.requesting_trx_id \
     JOIN information_schema.INNODB_TRX b ON b.trx_id = w.blocking_trx_id";
/// Lock wait query for MySQL 8, which has no `INNODB_LOCK_WAITS` table.
const LOCK_WAITS_QUERY_MYSQL: &str = "SELECT r.trx_mysql_thread_id, b.trx_mysql_thread_id FROM performance_schema.data_lock_waits w \
     JOIN information_schema.INNODB_TRX r ON r.trx_id = w.REQUESTING_ENGINE_TRANSACTION_ID \
     JOIN information_schema.INNODB_TRX b ON b.trx_id = w.BLOCKING_ENGINE_TRANSACTION_ID";

/// A session that is in a transaction and is waiting for a database response.
#[derive(Clone, Debug)]
struct WaitingSession {
    session: u32,
    since: Instant,
}

/// Returns the pairs of a waiting and a blocking connection ID on one server.
pub(super) async fn query_lock_waits(
    backend: &mut Backend,
) -> Result<Vec<Vec<Option<Vec<u8>>>>, BackendError> {
    match backend.query_rows(LOCK_WAITS_QUERY.as_bytes()).await {
        // MySQL reports lock waits in different tables than MariaDB.
        Err(BackendError::Server(_)) => backend.query_rows(LOCK_WAITS_QUERY_MYSQL.as_bytes()).await,
        other => other,
    }
}

/// Checks for deadlocks periodically until the cluster is dropped.
pub(super) async fn monitor_deadlocks(cluster: Weak<Cluster>) {
    let mut connections: HashMap<usize, Backend> = HashMap::new();
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some(cluster) = cluster.upgrade() else {
            return;
        };
        if cluster.waiting_sessions().0.len() < 2 {
            connections.clear();
            continue;
        }

        let outcome = timeout(CHECK_TIMEOUT, cluster.break_deadlock(&mut connections)).await;
        if !matches!(outcome, Ok(Ok(()))) {
            tracing::debug!(?outcome, "failed to read lock waits for deadlock detection");
            connections.clear();
        }
    }
}

impl Cluster {
    /// Returns the waiting sessions and a map from each of their database connections to the
    /// session ID.
    fn waiting_sessions(&self) -> (Vec<WaitingSession>, HashMap<(usize, u32), u32>) {
        let mut waiting = Vec::new();
        let mut owners = HashMap::new();
        self.sessions.for_each(|session| {
            let activity = session.activity();
            let is_suspicious = activity.is_in_transaction
                && activity.statement.is_some()
                && activity.since.elapsed() > SUSPICIOUS_WAIT_MIN;
            if is_suspicious {
                waiting.push(WaitingSession {
                    session: session.id,
                    since: activity.since,
                });
                let backends = activity.backends.iter();
                owners.extend(backends.map(|backend| (*backend, session.id)));
            }
        });
        (waiting, owners)
    }

    /// Looks for a cycle of lock waits among this proxy's sessions, and interrupts the session in
    /// it that started to wait last.
    ///
    /// No single database can detect a cycle that spans several of them. `connections` keeps one
    /// connection per data source between calls.
    async fn break_deadlock(
        self: &Arc<Self>,
        connections: &mut HashMap<usize, Backend>,
    ) -> Result<(), BackendError> {
        let (waiting, owners) = self.waiting_sessions();
        let waits = self.query_session_waits(connections, &owners).await?;
        let Some(cycle) = find_cycle(&waits) else {
            return Ok(());
        };

        // The databases were queried at different times. The cycle is real only if none of its
        // sessions has made progress since.
        let (still_waiting, _) = self.waiting_sessions();
        let is_still_waiting = |session: &u32| {
            let waiting_since = |sessions: &[WaitingSession]| {
                let mut sessions = sessions.iter();
                sessions
                    .find(|entry| entry.session == *session)
                    .map(|entry| entry.since)
            };
            waiting_since(&still_waiting).is_some()
                && waiting_since(&still_waiting) == waiting_since(&waiting)
        };
        if !cycle.iter().all(is_still_waiting) {
            return Ok(());
        }

        let in_cycle = still_waiting
            .iter()
            .filter(|entry| cycle.contains(&entry.session));
        let latest_waiter = in_cycle
            .max_by_key(|entry| entry.since)
            .map(|entry| entry.session);
        if let Some(victim) = latest_waiter.and_then(|session| self.sessions.get(session.into())) {
            tracing::info!(
                session = victim.id,
                ?cycle,
                "detected a deadlock across databases; interrupting the session"
            );
            victim.activity().is_deadlocked = true;
            self.cancel_statement(&victim);
        }
        Ok(())
    }

    /// Queries the lock waits of all reachable primaries, and returns them as pairs of the waiting
    /// and the blocking session. `owners` maps a data source and a connection ID to a session.
    async fn query_session_waits(
        self: &Arc<Self>,
        connections: &mut HashMap<usize, Backend>,
        owners: &HashMap<(usize, u32), u32>,
    ) -> Result<Vec<(u32, u32)>, BackendError> {
        let mut waits = Vec::new();
        for source in self.reachable_primaries() {
            let mut backend = match connections.remove(&source) {
                Some(backend) => backend,
                // Bypass the pool, because the waiting sessions may have exhausted it.
                None => self.connect(source).await?,
            };
            let rows = query_lock_waits(&mut backend).await?;
            connections.insert(source, backend);

            let session_of = |value: &Option<Vec<u8>>| {
                let text = std::str::from_utf8(value.as_deref()?).ok()?;
                owners.get(&(source, text.parse().ok()?)).copied()
            };
            waits.extend(rows.iter().filter_map(|row| match &row[..] {
                [waiter, blocker] => Some((session_of(waiter)?, session_of(blocker)?)),
                _ => None,
            }));
        }
        Ok(waits)
    }
}

/// Returns a cycle in the wait-for graph, if there is one.
fn find_cycle(waits: &[(u32, u32)]) -> Option<Vec<u32>> {
    let mut waits_for: HashMap<u32, Vec<u32>> = HashMap::new();
    for (waiting, owner) in waits {
        waits_for.entry(*waiting).or_default().push(*owner);
    }

    // Repeatedly remove sessions that wait for no remaining session, because they cannot be in a
    // cycle. Every path among the remaining sessions then leads to a cycle.
    loop {
        let remaining: Vec<u32> = waits_for.keys().copied().collect();
        let before = waits_for.len();
        waits_for.retain(|_, owners| {
            owners.retain(|owner| remaining.contains(owner));
            !owners.is_empty()
        });
        if waits_for.len() == before {
            break;
        }
    }

    let mut path = vec![*waits_for.keys().min()?];
    loop {
        let owner = waits_for.get(path.last()?)?.first()?;
        if let Some(cycle_start) = path.iter().position(|entry| entry == owner) {
            return Some(path.split_off(cycle_start));
        }
        path.push(*owner);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cycles_are_found_in_the_wait_for_graph() {
        assert_eq!(find_cycle(&[]), None);
        assert_eq!(find_cycle(&[(1, 2), (2, 3), (4, 2)]), None);
        assert_eq!(find_cycle(&[(1, 2), (2, 1)]), Some(vec![1, 2]));
        assert_eq!(
            find_cycle(&[(1, 2), (2, 3), (3, 2), (3, 9)]),
            Some(vec![2, 3])
        );
        assert_eq!(find_cycle(&[(5, 5)]), Some(vec![5]));
        assert_eq!(
            find_cycle(&[(7, 8), (1, 7), (8, 1), (8, 3)]),
            Some(vec![1, 7, 8])
        );
    }
}
