//! Per-connection cache of prepared statements.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::RandomState;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Number of prepared statements that every connection may keep. A server allows 16,382 by default.
/// That limit is enough for a few hundred connections.
const STATEMENTS_MIN: usize = 40;
/// Maximum number of prepared statements per connection. Each physical table needs its own.
const STATEMENTS_MAX: usize = 256;

/// Permits for the statements beyond [`STATEMENTS_MIN`], shared by all connections of the process.
static EXTRA_STATEMENTS: Semaphore = Semaphore::const_new(2048);

/// Size above which only one statement is cached, in bytes. Such statements rarely repeat.
const LARGE_BYTES: usize = 16 << 10;

/// A statement prepared on a server.
#[derive(Clone, Debug)]
pub(crate) struct Statement {
    /// Statement ID on this connection.
    pub(crate) id: u32,
    /// Column definition packets.
    pub(crate) columns: Arc<[Bytes]>,
}

/// Prepared statements keyed by SQL text, with least-recently-used eviction.
#[derive(Debug, Default)]
pub(crate) struct StatementCache {
    entries: HashMap<Vec<u8>, (Statement, u64), RandomState>,
    extra_permits: Vec<SemaphorePermit<'static>>,
    use_counter: u64,
}

impl StatementCache {
    pub(crate) fn get(&mut self, sql: &[u8]) -> Option<Statement> {
        self.use_counter += 1;
        let (statement, last_used) = self.entries.get_mut(sql)?;
        *last_used = self.use_counter;
        Some(statement.clone())
    }

    /// Adds a statement and returns the ID of the evicted one, which the caller must close.
    pub(crate) fn add(&mut self, sql: &[u8], statement: Statement) -> Option<u32> {
        let is_full =
            self.entries.len() >= STATEMENTS_MIN + self.extra_permits.len() && !self.try_grow();
        let large = self
            .entries
            .iter()
            .find(|(cached_sql, _)| cached_sql.len() > LARGE_BYTES);
        let oldest = if large.is_some() && sql.len() > LARGE_BYTES {
            large
        } else if is_full {
            self.entries
                .iter()
                .min_by_key(|(_, (_, last_used))| *last_used)
        } else {
            None
        };

        let oldest = oldest.map(|(sql, _)| sql.clone());
        let evicted = oldest.and_then(|sql| self.entries.remove(&sql));
        self.entries
            .insert(sql.to_vec(), (statement, self.use_counter));
        evicted.map(|(statement, _)| statement.id)
    }

    /// Obtains a permit for one more statement, and returns whether that succeeded.
    fn try_grow(&mut self) -> bool {
        self.entries.len() < STATEMENTS_MAX
            && EXTRA_STATEMENTS
                .try_acquire()
                .map(|permit| self.extra_permits.push(permit))
                .is_ok()
    }

    /// Removes all statements and returns their IDs.
    pub(crate) fn clear(&mut self) -> Vec<u32> {
        self.extra_permits.clear();
        let entries = std::mem::take(&mut self.entries);
        entries
            .into_values()
            .map(|(statement, _)| statement.id)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn least_recently_used_statement_is_evicted() {
        let mut cache = StatementCache::default();
        let statement_with_id = |id: usize| Statement {
            id: id as u32,
            columns: Arc::default(),
        };

        for id in 0..STATEMENTS_MAX {
            assert!(cache.get(&[id as u8]).is_none());
            assert_eq!(cache.add(&[id as u8], statement_with_id(id)), None);
        }

        assert_eq!(cache.get(&[0]).unwrap().id, 0);
        assert_eq!(cache.add(b"another", statement_with_id(99)), Some(1));
        assert!(cache.get(&[1]).is_none() && cache.get(&[0]).is_some());
    }
}
