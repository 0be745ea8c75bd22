//! Global row locks. While a transaction may still be rolled back, no other transaction can modify
//! the rows that it has changed.

use foldhash::quality::RandomState;
use hashbrown::{HashMap, HashSet};

/// A lock key does not start with a table name.
#[derive(Debug, thiserror::Error)]
#[error("invalid lock key: it starts with {part:?}, which names no table")]
pub(crate) struct InvalidLockKey {
    part: String,
}

/// Owner of a row lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LockOwner {
    pub(super) transaction: i64,
    /// First branch of the transaction that locked the row.
    pub(super) branch: i64,
}

/// Table of all row locks. It is not stored in snapshots but rebuilt from the lock keys of the
/// branches.
#[derive(Debug, Default)]
pub(super) struct Locks {
    /// Lock owners by resource ID and row (`table:key`).
    resources: HashMap<Box<str>, HashMap<Box<str>, LockOwner, RandomState>, RandomState>,
    count: usize,
}

/// Iterates over the rows of a lock key, `table:key,key;table:key`. It stops at the first malformed
/// part, which [`normalize_lock_key`] prevents.
pub(crate) fn parse_rows(lock_key: &str) -> impl Iterator<Item = (&str, &str)> {
    let tables = lock_key.split(';').map_while(|table| table.split_once(':'));
    tables.flat_map(|(table, keys)| {
        let keys = keys.split(',').filter(|key| !key.trim().is_empty());
        keys.map(move |key| (table, key))
    })
}

/// Normalizes a lock key so that [`parse_rows`] reads all of it.
///
/// Clients do not escape separators in primary keys. A part after `;` that names no table is
/// therefore treated as more keys of the previous table. This may lock an extra row but never
/// misses one. The key is normalized before it enters the log, so that replicas of all versions
/// read it identically.
///
/// Source:
/// apache/incubator-seata:rm-datasource/src/main/java/org/apache/seata/rm/datasource/exec/BaseTransactionalExecutor.java
/// (`buildLockKey`). Seata's server stops at the first part without a table
/// (server/.../lock/AbstractLockManager.java).
///
/// # Errors
///
/// Returns an error if the first part names no table.
pub(crate) fn normalize_lock_key(lock_key: &str) -> Result<String, InvalidLockKey> {
    let mut normalized = String::with_capacity(lock_key.len());
    for part in lock_key.split(';').filter(|part| !part.trim().is_empty()) {
        let table = part.split_once(':').map(|(table, _)| table);
        let is_table = table.is_some_and(|name| !name.trim().is_empty() && !name.contains(','));
        match (is_table, normalized.is_empty()) {
            (true, true) => {}
            (true, false) => normalized.push(';'),
            (false, false) => normalized.push(','),
            (false, true) => {
                let part: String = part.chars().take(100).collect();
                return Err(InvalidLockKey { part });
            }
        }
        normalized.push_str(part);
    }

    Ok(normalized)
}

/// Returns `lock_key` without the given row (`table:key`).
pub(super) fn without_row(lock_key: &str, row: &str) -> String {
    let kept = parse_rows(lock_key).map(|(table, key)| format!("{table}:{key}"));
    let kept: Vec<String> = kept.filter(|locked_row| locked_row != row).collect();
    kept.join(";")
}

/// Writes the lookup key of a row, `table:key`, into `buffer`.
fn write_row_key((table, key): (&str, &str), buffer: &mut String) {
    buffer.clear();
    buffer.push_str(table);
    buffer.push(':');
    buffer.push_str(key);
}

impl Locks {
    /// Returns the number of locked rows.
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Iterates over those of these rows (`table:key`) that another transaction has locked, with
    /// their owners.
    pub(super) fn conflicts<'a>(
        &'a self,
        resource: &str,
        lock_key: &'a str,
        transaction: i64,
    ) -> impl Iterator<Item = (&'a str, LockOwner)> + use<'a> {
        let locked = self.resources.get(resource);
        let mut buffer = String::new();
        let rows = parse_rows(if locked.is_some() { lock_key } else { "" });
        rows.filter_map(move |locked_row| {
            write_row_key(locked_row, &mut buffer);
            let (row, owner) = locked?.get_key_value(buffer.as_str())?;
            (owner.transaction != transaction).then_some((&**row, *owner))
        })
    }

    /// Returns whether `transaction` holds the lock on `row` (`table:key`).
    pub(super) fn is_held_by(&self, resource: &str, row: &str, transaction: i64) -> bool {
        let owner = self.resources.get(resource).and_then(|rows| rows.get(row));
        owner.is_some_and(|owner| owner.transaction == transaction)
    }

    /// Locks the rows in `lock_key` that are not locked yet.
    pub(super) fn lock(&mut self, resource: &str, lock_key: &str, owner: LockOwner) {
        let mut rows = parse_rows(lock_key).peekable();
        if rows.peek().is_none() {
            return;
        }

        if !self.resources.contains_key(resource) {
            self.resources.insert(resource.into(), HashMap::default());
        }
        let Some(locked) = self.resources.get_mut(resource) else {
            return;
        };

        let mut buffer = String::new();
        for locked_row in rows {
            write_row_key(locked_row, &mut buffer);
            if !locked.contains_key(buffer.as_str()) {
                locked.insert(buffer.as_str().into(), owner);
                self.count += 1;
            }
        }
    }

    /// Releases the rows in `lock_key` that `owner` holds.
    pub(super) fn release(&mut self, resource: &str, lock_key: &str, owner: LockOwner) {
        let Some(locked) = self.resources.get_mut(resource) else {
            return;
        };

        let mut buffer = String::new();
        for locked_row in parse_rows(lock_key) {
            write_row_key(locked_row, &mut buffer);
            if locked.get(buffer.as_str()) == Some(&owner) {
                locked.remove(buffer.as_str());
                self.count -= 1;
            }
        }

        if locked.is_empty() {
            self.resources.remove(resource);
        }
    }

    /// Iterates over the locks as resource ID, row (`table:key`) and owner.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str, LockOwner)> {
        self.resources.iter().flat_map(|(resource, rows)| {
            let rows = rows.iter();
            rows.map(move |(row, owner)| (&**resource, &**row, *owner))
        })
    }

    /// Returns whether a lock key has more than `limit` different rows. It stops counting there.
    pub(super) fn has_more_rows(lock_key: &str, limit: usize) -> bool {
        let mut seen = HashSet::<_, RandomState>::default();
        parse_rows(lock_key).any(|row| seen.insert(row) && seen.len() > limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalized_lock_key_keeps_rows_with_unescaped_separators() {
        let table = [
            ("", ""),
            ("t:1", "t:1"),
            ("t:1,2;u:3", "t:1 t:2 u:3"),
            ("t:1;t:2;", "t:1 t:2"),
            (
                "sku:AE100;M,AE200;t_order:5",
                "sku:AE100 sku:M sku:AE200 t_order:5",
            ),
            ("t:a;;b;u:1", "t:a t:b u:1"),
            ("t:10:30:00,11:00", "t:10:30:00 t:11:00"),
            ("t:a;,b", "t:a t:b"),
            ("t:a;:b;u:1", "t:a t::b u:1"),
            ("t:a;b,c:d;u:1", "t:a t:b t:c:d u:1"),
            ("t:a_1,b_2", "t:a_1 t:b_2"),
        ];

        for (lock_key, expected) in table {
            let normalized = normalize_lock_key(lock_key).unwrap();
            let parsed: Vec<String> = parse_rows(&normalized)
                .map(|(table, key)| format!("{table}:{key}"))
                .collect();
            assert_eq!(parsed.join(" "), expected, "{lock_key}");
        }

        for lock_key in ["5", "a,b:c", ":5", ";5;t:1"] {
            assert!(normalize_lock_key(lock_key).is_err(), "{lock_key}");
        }
    }
}
