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
const PERIOD: Duration = Duration::from_millis(200);
/// Timeout of a deadlock check, so that a hung server does not block the later ones.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum time that a statement must have been waiting to be included in a deadlock check.
const SUSPICIOUS: Duration = Duration::from_millis(300);
/// Query that returns pairs of waiting and blocking connection IDs.
const WAITS: &str = "SELECT r.trx_mysql_thread_id, b.trx_mysql_thread_id FROM information_schema.INNODB_LOCK_WAITS w \
     JOIN information_schema.INNODB_TRX r ON r.trx_id = w.requesting_trx_id \
     JOIN information_schema.INNODB_TRX b ON b.trx_id = w.blocking_trx_id";
/// Lock wait query for MySQL 8, which has no `INNODB_LOCK_WAITS` table.
const WAITS_MYSQL: &str = "SELECT waiting_pid, blocking_pid FROM sys.innodb_lock_waits";

/// A session that is in a transaction and is waiting for a database response.
#[derive(Clone, Debug)]
struct Waiting {
    session: u32,
    since: Instant,
}

/// Checks for deadlocks periodically until the cluster is dropped.
pub(super) async fn watch(cluster: Weak<Cluster>) {
    let mut connections: HashMap<usize, Backend> = HashMap::new();
    loop {
        sleep(PERIOD).await;
        let Some(cluster) = cluster.upgrade() else {
            return;
        };
        if cluster.waiting().0.len() < 2 {
            connections.clear();
            continue;
        }
        let outcome = timeout(CHECK_TIMEOUT, cluster.look_for_deadlock(&mut connections)).await;
        if !matches!(outcome, Ok(Ok(()))) {
            tracing::debug!(?outcome, "failed to read lock waits for deadlock detection");
            connections.clear();
        }
    }
}

impl Cluster {
    /// Returns the waiting sessions and a map from each of their database connections to the
    /// session ID.
    fn waiting(&self) -> (Vec<Waiting>, HashMap<(usize, u32), u32>) {
        let mut waiting = Vec::new();
        let mut owners = HashMap::new();
        self.sessions.each(|session| {
            let activity = session.activity();
            let is_suspicious = activity.is_in_transaction
                && activity.statement.is_some()
                && activity.since.elapsed() > SUSPICIOUS;
            if is_suspicious {
                waiting.push(Waiting {
                    session: session.id,
                    since: activity.since,
                });
                let backends = activity.backends.iter();
                owners.extend(backends.map(|backend| (*backend, session.id)));
            }
        });
        (waiting, owners)
    }

    async fn look_for_deadlock(
        self: &Arc<Self>,
        connections: &mut HashMap<usize, Backend>,
    ) -> Result<(), BackendError> {
        let (waiting, owners) = self.waiting();
        let mut waits = Vec::new();
        for source in self.reachable_primaries() {
            let mut backend = match connections.remove(&source) {
                Some(backend) => backend,
                // Bypass the pool, because the waiting sessions may have exhausted it.
                None => self.connect(source).await?,
            };
            let rows = match backend.rows(WAITS.as_bytes()).await {
                Err(BackendError::Server(_)) => backend.rows(WAITS_MYSQL.as_bytes()).await?,
                other => other?,
            };
            connections.insert(source, backend);
            let number = |value: &Option<Vec<u8>>| {
                let text = std::str::from_utf8(value.as_deref()?).ok()?;
                owners.get(&(source, text.parse().ok()?)).copied()
            };
            waits.extend(rows.iter().filter_map(|row| match &row[..] {
                [waits, owns] => Some((number(waits)?, number(owns)?)),
                _ => None,
            }));
        }
        let Some(circle) = circle(&waits) else {
            return Ok(());
        };
        // The databases were queried at different times. The cycle is real only if none of its
        // sessions has made progress since.
        let (now, _) = self.waiting();
        let has_stayed = |session: &u32| {
            let of = |all: &[Waiting]| {
                let mut all = all.iter();
                all.find(|it| it.session == *session).map(|it| it.since)
            };
            of(&now).is_some() && of(&now) == of(&waiting)
        };
        if !circle.iter().all(has_stayed) {
            return Ok(());
        }
        let in_circle = now.iter().filter(|it| circle.contains(&it.session));
        let last = in_circle.max_by_key(|it| it.since).map(|it| it.session);
        if let Some(victim) = last.and_then(|session| self.sessions.get(session.into())) {
            tracing::info!(
                session = victim.id,
                ?circle,
                "detected a deadlock across databases; interrupting the session"
            );
            victim.activity().is_deadlocked = true;
            self.interrupt(&victim);
        }
        Ok(())
    }
}

/// Returns a cycle in the wait-for graph, if there is one.
fn circle(waits: &[(u32, u32)]) -> Option<Vec<u32>> {
    let mut next: HashMap<u32, Vec<u32>> = HashMap::new();
    for (waiting, owner) in waits {
        next.entry(*waiting).or_default().push(*owner);
    }
    // Repeatedly remove sessions that wait for no remaining session, because they cannot be in a
    // cycle. Every path among the remaining sessions then leads to a cycle.
    loop {
        let left: Vec<u32> = next.keys().copied().collect();
        let before = next.len();
        next.retain(|_, owners| {
            owners.retain(|owner| left.contains(owner));
            !owners.is_empty()
        });
        if next.len() == before {
            break;
        }
    }
    let mut path = vec![*next.keys().min()?];
    loop {
        let owner = next.get(path.last()?)?.first()?;
        if let Some(begin) = path.iter().position(|it| it == owner) {
            return Some(path.split_off(begin));
        }
        path.push(*owner);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_circle_is_found_among_those_who_wait() {
        assert_eq!(circle(&[]), None);
        assert_eq!(circle(&[(1, 2), (2, 3), (4, 2)]), None);
        assert_eq!(circle(&[(1, 2), (2, 1)]), Some(vec![1, 2]));
        assert_eq!(circle(&[(1, 2), (2, 3), (3, 2), (3, 9)]), Some(vec![2, 3]));
        assert_eq!(circle(&[(5, 5)]), Some(vec![5]));
        assert_eq!(
            circle(&[(7, 8), (1, 7), (8, 1), (8, 3)]),
            Some(vec![1, 7, 8])
        );
    }
}
