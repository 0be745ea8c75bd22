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
pub(crate) struct Statements {
    known: HashMap<Vec<u8>, (Statement, u64), RandomState>,
    extra: Vec<SemaphorePermit<'static>>,
    uses: u64,
}

impl Statements {
    pub(crate) fn get(&mut self, sql: &[u8]) -> Option<Statement> {
        self.uses += 1;
        let (statement, used) = self.known.get_mut(sql)?;
        *used = self.uses;
        Some(statement.clone())
    }

    /// Adds a statement and returns the ID of the evicted one, which the caller must close.
    pub(crate) fn add(&mut self, sql: &[u8], statement: Statement) -> Option<u32> {
        let is_full = self.known.len() >= STATEMENTS_MIN + self.extra.len() && !self.grow();
        let large = self
            .known
            .iter()
            .find(|(known, _)| known.len() > LARGE_BYTES);
        let oldest = if large.is_some() && sql.len() > LARGE_BYTES {
            large
        } else if is_full {
            self.known.iter().min_by_key(|(_, (_, used))| *used)
        } else {
            None
        };
        let oldest = oldest.map(|(sql, _)| sql.clone());
        let closed = oldest.and_then(|sql| self.known.remove(&sql));
        self.known.insert(sql.to_vec(), (statement, self.uses));
        closed.map(|(statement, _)| statement.id)
    }

    /// Obtains a permit for one more statement, and returns whether that succeeded.
    fn grow(&mut self) -> bool {
        self.known.len() < STATEMENTS_MAX
            && EXTRA_STATEMENTS
                .try_acquire()
                .map(|permit| self.extra.push(permit))
                .is_ok()
    }

    /// Removes all statements and returns their IDs.
    pub(crate) fn clear(&mut self) -> Vec<u32> {
        self.extra.clear();
        let known = std::mem::take(&mut self.known);
        known
            .into_values()
            .map(|(statement, _)| statement.id)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_statement_that_was_not_used_for_longest_leaves() {
        let mut all = Statements::default();
        let of = |id: usize| Statement {
            id: id as u32,
            columns: Arc::default(),
        };
        for id in 0..STATEMENTS_MAX {
            assert!(all.get(&[id as u8]).is_none());
            assert_eq!(all.add(&[id as u8], of(id)), None);
        }
        assert_eq!(all.get(&[0]).unwrap().id, 0);
        assert_eq!(all.add(b"another", of(99)), Some(1));
        assert!(all.get(&[1]).is_none() && all.get(&[0]).is_some());
    }
}
