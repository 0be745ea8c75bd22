//! Applies the fence's decision table to a store.

use std::future::Future;

use thiserror::Error;

use super::rule::{Decision, FenceStatus, Operation, Rejection, decide};
use crate::Branch;

/// Column widths of Seata's fence table, in characters.
const XID_MAX: usize = 128;
const ACTION_MAX: usize = 64;

/// Identifies a fence row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FenceKey {
    xid: String,
    branch: i64,
    action: String,
}

impl FenceKey {
    /// Creates the key of a TCC branch.
    ///
    /// # Errors
    ///
    /// Fails if the xid exceeds 128 characters or the action name exceeds 64.
    pub fn branch(branch: &Branch) -> Result<Self, KeyTooLong> {
        Self::new(branch.xid.clone(), branch.id, &branch.resource)
    }

    /// Creates the key of a saga step. `saga` is the saga's ID, or any other ID that its calls
    /// share.
    ///
    /// # Errors
    ///
    /// Fails if `saga` and `step` together exceed 127 characters or `step` exceeds 64.
    pub fn step(saga: &str, step: &str) -> Result<Self, KeyTooLong> {
        Self::new(format!("{saga}/{step}"), 0, step)
    }

    fn new(xid: String, branch: i64, action: &str) -> Result<Self, KeyTooLong> {
        if xid.chars().count() > XID_MAX || action.chars().count() > ACTION_MAX {
            return Err(KeyTooLong);
        }
        Ok(Self {
            xid,
            branch,
            action: action.to_owned(),
        })
    }

    /// Returns the `xid` column, which forms the primary key with [`branch_id`](Self::branch_id).
    pub fn xid(&self) -> &str {
        &self.xid
    }

    /// Returns the `branch_id` column.
    pub fn branch_id(&self) -> i64 {
        self.branch
    }

    /// Returns the `action_name` column.
    pub fn action(&self) -> &str {
        &self.action
    }
}

/// Error returned when a key does not fit the columns of Seata's fence table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "fence key too long: the xid is limited to {XID_MAX} characters and the action name to {ACTION_MAX}"
)]
pub struct KeyTooLong;

/// Access to fence rows within a local transaction. The caller owns that transaction and commits or
/// rolls it back together with the business update.
pub trait FenceStore: Send {
    /// Error type of the store.
    type Error: Send;

    /// Returns the row's status, or `None` if there is no row. The row must stay locked until the
    /// local transaction ends.
    fn row(
        &mut self,
        key: &FenceKey,
    ) -> impl Future<Output = Result<Option<FenceStatus>, Self::Error>> + Send;

    /// Inserts a row. Returns false, and changes nothing, if the row already exists.
    fn insert(
        &mut self,
        key: &FenceKey,
        status: FenceStatus,
    ) -> impl Future<Output = Result<bool, Self::Error>> + Send;

    /// Updates a row that [`row`](Self::row) returned. Returns false if the row no longer exists.
    fn update(
        &mut self,
        key: &FenceKey,
        from: FenceStatus,
        to: FenceStatus,
    ) -> impl Future<Output = Result<bool, Self::Error>> + Send;
}

/// Tells the caller whether to run the business update. In both cases, commit the local
/// transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "this value determines whether the business update must run"]
pub enum Entered {
    /// Run the business update.
    Do,
    /// Skip the business update: it was already applied, or there is nothing to undo.
    Nothing,
}

/// Error of a fence operation. The caller must roll back the local transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum FenceError<E> {
    /// The fence rejected the operation.
    #[error("{0}")]
    Refused(Rejection),
    /// Other transactions are modifying the same row. Retry later.
    #[error("the branch's fence row is being modified concurrently; retry later")]
    Contended,
    /// The store returned an error.
    #[error("{0}")]
    Store(E),
}

/// Records `operation` in the fence and returns whether the business update must run. Call it
/// before that update, in the same local transaction.
///
/// # Errors
///
/// Fails if the operation is rejected, the row is contended, or the store fails.
pub async fn enter<S: FenceStore>(
    store: &mut S,
    key: &FenceKey,
    operation: Operation,
) -> Result<Entered, FenceError<S::Error>> {
    // A try normally has no row yet. Skip the lookup, because a locking read of a missing row can
    // take a gap lock.
    let mut row = match operation {
        Operation::Try | Operation::Act => None,
        Operation::Commit | Operation::Rollback | Operation::Compensate => {
            store.row(key).await.map_err(FenceError::Store)?
        }
    };

    // An insert can conflict with a concurrently created row. That row then stays, so one more
    // round suffices.
    for _ in 0..2 {
        let (status, entered) = match decide(row, operation) {
            Decision::Do(status) => (status, Entered::Do),
            Decision::Only(status) => (status, Entered::Nothing),
            Decision::Done => return Ok(Entered::Nothing),
            Decision::Refuse(rejection) => return Err(FenceError::Refused(rejection)),
        };

        let written = match row {
            None => store.insert(key, status).await,
            Some(from) => store.update(key, from, status).await,
        };
        if written.map_err(FenceError::Store)? {
            return Ok(entered);
        }
        row = store.row(key).await.map_err(FenceError::Store)?;
    }

    Err(FenceError::Contended)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// An in-memory store. `concurrent_writes` simulates concurrent changes just before each write.
    #[derive(Default)]
    struct MemoryStore {
        rows: BTreeMap<FenceKey, FenceStatus>,
        concurrent_writes: Vec<Option<FenceStatus>>,
    }

    impl MemoryStore {
        fn apply_concurrent_write(&mut self, key: &FenceKey) {
            match self.concurrent_writes.pop() {
                Some(Some(status)) => drop(self.rows.insert(key.clone(), status)),
                Some(None) => drop(self.rows.remove(key)),
                None => {}
            }
        }
    }

    impl FenceStore for MemoryStore {
        type Error = ();

        async fn row(&mut self, key: &FenceKey) -> Result<Option<FenceStatus>, ()> {
            Ok(self.rows.get(key).copied())
        }

        async fn insert(&mut self, key: &FenceKey, status: FenceStatus) -> Result<bool, ()> {
            self.apply_concurrent_write(key);
            let is_new = !self.rows.contains_key(key);
            if is_new {
                self.rows.insert(key.clone(), status);
            }
            Ok(is_new)
        }

        async fn update(
            &mut self,
            key: &FenceKey,
            from: FenceStatus,
            to: FenceStatus,
        ) -> Result<bool, ()> {
            self.apply_concurrent_write(key);
            let is_present = self.rows.get(key) == Some(&from);
            if is_present {
                self.rows.insert(key.clone(), to);
            }
            Ok(is_present)
        }
    }

    fn test_key() -> FenceKey {
        let branch = Branch {
            xid: "x".into(),
            id: 7,
            resource: "debit".into(),
        };
        FenceKey::branch(&branch).unwrap()
    }

    #[tokio::test]
    async fn enter_follows_the_decision_table() {
        let rows = [
            None,
            Some(FenceStatus::Tried),
            Some(FenceStatus::Committed),
            Some(FenceStatus::RolledBack),
            Some(FenceStatus::Suspended),
        ];

        for (row, operation) in rows
            .into_iter()
            .flat_map(|row| Operation::ALL.map(|operation| (row, operation)))
        {
            let mut memory = MemoryStore::default();
            memory.rows.extend(row.map(|status| (test_key(), status)));
            let entered = enter(&mut memory, &test_key(), operation).await;

            let (expected, after) = match decide(row, operation) {
                Decision::Do(status) => (Ok(Entered::Do), Some(status)),
                Decision::Only(status) => (Ok(Entered::Nothing), Some(status)),
                Decision::Done => (Ok(Entered::Nothing), row),
                Decision::Refuse(rejection) => (Err(FenceError::Refused(rejection)), row),
            };
            assert_eq!(entered, expected, "{operation:?} of {row:?}");
            assert_eq!(
                memory.rows.get(&test_key()).copied(),
                after,
                "{operation:?} of {row:?}"
            );
        }
    }

    #[tokio::test]
    async fn enter_decides_again_after_a_concurrent_write() {
        let overtaken = |by| MemoryStore {
            concurrent_writes: vec![Some(by)],
            ..MemoryStore::default()
        };

        // The rollback arrived just before the try's insert.
        let mut memory = overtaken(FenceStatus::Suspended);
        let tried = enter(&mut memory, &test_key(), Operation::Try).await;
        assert_eq!(tried, Err(FenceError::Refused(Rejection::RolledBackBefore)));

        // The try arrived between the rollback's read and its insert.
        let mut memory = overtaken(FenceStatus::Tried);
        let undone = enter(&mut memory, &test_key(), Operation::Rollback).await;
        assert_eq!(undone, Ok(Entered::Do));
        assert_eq!(memory.rows[&test_key()], FenceStatus::RolledBack);

        // Another transaction keeps deleting and inserting the row.
        let mut memory = MemoryStore {
            concurrent_writes: vec![None, Some(FenceStatus::Tried)],
            ..MemoryStore::default()
        };
        let undone = enter(&mut memory, &test_key(), Operation::Rollback).await;
        assert_eq!(undone, Err(FenceError::Contended));
    }

    #[test]
    fn keys_must_fit_the_columns_of_seata() {
        assert!(FenceKey::step(&"s".repeat(122), "Debit").is_ok());
        assert_eq!(FenceKey::step(&"s".repeat(123), "Debit"), Err(KeyTooLong));
        assert_eq!(FenceKey::step("s", &"d".repeat(65)), Err(KeyTooLong));
        assert_ne!(FenceKey::step("s", "a"), FenceKey::step("s", "b"));
    }
}
