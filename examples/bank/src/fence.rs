//! The TCC fence of the account services. Fence rows are written in the same database transaction
//! as the ledger change.

use std::future::{Future, ready};

use diwan::rpc::client::block_on;
use diwan::tx::fence::{Entered, FenceError, FenceKey, FenceStatus, FenceStore, Operation, enter};
use redb::{ReadableTable, TableDefinition, WriteTransaction};

use crate::ledger::{self, Entry, LedgerError, Side, Step, store_result};

/// Status of each branch, by XID and branch ID.
pub(crate) const FENCE_TABLE: TableDefinition<'_, (&str, i64), u8> = TableDefinition::new("fence");

/// The fence row of one step. Several steps share a database transaction, and a rejected step must
/// leave no row. The row is therefore written only after the ledger change has succeeded.
struct FenceRow<'t> {
    transaction: &'t WriteTransaction,
    to_write: Option<FenceStatus>,
}

fn row_key(key: &FenceKey) -> (&str, i64) {
    (key.xid(), key.branch_id())
}

impl FenceRow<'_> {
    fn read(&self, key: &FenceKey) -> Result<Option<FenceStatus>, LedgerError> {
        let rows = store_result(self.transaction.open_table(FENCE_TABLE))?;
        let number = store_result(rows.get(row_key(key)))?.map(|row| row.value());
        let status = |number| {
            let status = FenceStatus::from_number(number);
            status.ok_or_else(|| LedgerError::Store(format!("invalid fence status {number}")))
        };
        number.map(status).transpose()
    }

    fn write(&self, key: &FenceKey) -> Result<(), LedgerError> {
        if let Some(status) = self.to_write {
            let mut rows = store_result(self.transaction.open_table(FENCE_TABLE))?;
            store_result(rows.insert(row_key(key), status.number()))?;
        }
        Ok(())
    }

    fn compare_and_set(
        &mut self,
        key: &FenceKey,
        from: Option<FenceStatus>,
        to: FenceStatus,
    ) -> Result<bool, LedgerError> {
        let is_expected = self.read(key)? == from;
        self.to_write = is_expected.then_some(to);
        Ok(is_expected)
    }
}

impl FenceStore for FenceRow<'_> {
    type Error = LedgerError;

    fn row(
        &mut self,
        key: &FenceKey,
    ) -> impl Future<Output = Result<Option<FenceStatus>, LedgerError>> + Send {
        ready(self.read(key))
    }

    fn insert(
        &mut self,
        key: &FenceKey,
        status: FenceStatus,
    ) -> impl Future<Output = Result<bool, LedgerError>> + Send {
        ready(self.compare_and_set(key, None, status))
    }

    fn update(
        &mut self,
        key: &FenceKey,
        from: FenceStatus,
        to: FenceStatus,
    ) -> impl Future<Output = Result<bool, LedgerError>> + Send {
        ready(self.compare_and_set(key, Some(from), to))
    }
}

/// Applies one TCC operation behind the fence. The try of a debit reserves the money, and the try
/// of a credit checks that the account can receive it. The commit books the entry.
pub(crate) fn apply_fenced(
    transaction: &WriteTransaction,
    key: &FenceKey,
    operation: Operation,
    entry: &Entry,
) -> Result<(), LedgerError> {
    let mut row = FenceRow {
        transaction,
        to_write: None,
    };

    let transfer = entry.transfer.clone();
    // This runs on the ledger's writer thread, and the futures are always ready.
    let entered = match block_on(enter(&mut row, key, operation)) {
        Ok(entered) => entered,
        Err(FenceError::Store(error)) => return Err(error),
        Err(FenceError::Refused(refusal)) => {
            return Err(LedgerError::Refused { transfer, refusal });
        }
        Err(FenceError::Contended) => return Err(LedgerError::UnderWay(transfer)),
    };

    if entered == Entered::Do {
        let step = match (operation, entry.side) {
            (Operation::Try | Operation::Act, side) => {
                ledger::check_try_allowed(transaction, entry)?;
                (side == Side::Debit).then(|| Step::Hold {
                    transfer,
                    account: entry.account.clone(),
                    cents: entry.cents,
                })
            }
            (Operation::Commit, _) => Some(Step::Book(entry.clone())),
            (Operation::Rollback | Operation::Compensate, Side::Debit) => {
                Some(Step::Release { transfer })
            }
            (Operation::Rollback | Operation::Compensate, Side::Credit) => None,
        };
        if let Some(step) = step {
            ledger::apply_step(transaction, &step)?;
        }
    }

    row.write(key)
}

#[cfg(test)]
mod tests {
    use diwan::tx::Branch;
    use diwan::tx::fence::Rejection;

    use super::*;
    use crate::ledger::Ledger;

    fn fence_key(branch: i64) -> FenceKey {
        let branch = Branch {
            xid: "tc:1:1".into(),
            id: branch,
            resource: "debit".into(),
        };
        FenceKey::branch(&branch).unwrap()
    }

    fn branch_step(branch: i64, operation: Operation, side: Side, cents: i64) -> Step {
        Step::Branch {
            key: fence_key(branch),
            operation,
            entry: Entry {
                transfer: "t1".into(),
                side,
                account: "A0001".into(),
                cents,
            },
        }
    }

    fn rejected(refusal: Rejection) -> Result<(), LedgerError> {
        Err(LedgerError::Refused {
            transfer: "t1".into(),
            refusal,
        })
    }

    fn open_ledger() -> (tempfile::TempDir, Ledger) {
        let directory = tempfile::tempdir().unwrap();
        let ledger = Ledger::open(&directory.path().join("l.redb"), 1..3, 1000).unwrap();
        (directory, ledger)
    }

    fn balance_and_hold(ledger: &Ledger) -> (i64, i64) {
        let balance = ledger.balance("A0001").unwrap();
        (balance.cents, balance.held_cents)
    }

    #[tokio::test]
    async fn debit_is_held_then_booked_and_each_operation_applies_once() {
        let (_directory, ledger) = open_ledger();
        let debit = |operation| ledger.apply(branch_step(1, operation, Side::Debit, 300));
        assert_eq!(debit(Operation::Try).await, Ok(()));
        assert_eq!(balance_and_hold(&ledger), (1000, 300));
        assert_eq!(
            debit(Operation::Try).await,
            rejected(Rejection::TriedBefore)
        );

        for _ in 0..2 {
            assert_eq!(debit(Operation::Commit).await, Ok(()));
            assert_eq!(balance_and_hold(&ledger), (700, 0));
        }
        assert_eq!(
            debit(Operation::Rollback).await,
            rejected(Rejection::CommittedBefore)
        );

        // Another transaction for the same transfer finds that it is already booked.
        let again = ledger
            .apply(branch_step(2, Operation::Try, Side::Debit, 300))
            .await;
        assert_eq!(again, Err(LedgerError::Booked("t1".into())));
        assert_eq!(balance_and_hold(&ledger), (700, 0));
    }

    #[tokio::test]
    async fn rollback_before_the_try_rejects_the_late_try() {
        let (_directory, ledger) = open_ledger();
        let debit = |operation| ledger.apply(branch_step(1, operation, Side::Debit, 300));
        assert_eq!(debit(Operation::Rollback).await, Ok(()));
        assert_eq!(
            debit(Operation::Try).await,
            rejected(Rejection::RolledBackBefore)
        );
        assert_eq!(balance_and_hold(&ledger), (1000, 0));
    }

    #[tokio::test]
    async fn only_the_holding_transaction_releases_a_transfers_hold() {
        let (_directory, ledger) = open_ledger();
        let debit =
            |branch, operation| ledger.apply(branch_step(branch, operation, Side::Debit, 300));
        assert_eq!(debit(1, Operation::Try).await, Ok(()));
        let second = debit(2, Operation::Try).await;
        assert_eq!(second, Err(LedgerError::UnderWay("t1".into())));
        // The try of this branch failed, so its rollback releases nothing.
        assert_eq!(debit(2, Operation::Rollback).await, Ok(()));
        assert_eq!(balance_and_hold(&ledger), (1000, 300));
        assert_eq!(debit(1, Operation::Rollback).await, Ok(()));
        assert_eq!(balance_and_hold(&ledger), (1000, 0));
        assert_eq!(debit(3, Operation::Try).await, Ok(()));
    }

    /// A rejected try shares its database transaction with other steps.
    #[tokio::test]
    async fn rejected_try_leaves_no_fence_row() {
        let (_directory, ledger) = open_ledger();
        let [poor, rich] = [2_000, 300]
            .map(|cents| ledger.apply(branch_step(1, Operation::Try, Side::Debit, cents)));
        let (poor, rich) = tokio::join!(poor, rich);
        assert!(
            matches!(poor, Err(LedgerError::InsufficientFunds { .. })),
            "{poor:?}"
        );
        assert_eq!(rich, Ok(()));
        assert_eq!(balance_and_hold(&ledger), (1000, 300));
    }

    #[tokio::test]
    async fn a_credit_is_booked_by_its_commit_only() {
        let (_directory, ledger) = open_ledger();
        let credit = |branch, operation, cents| {
            ledger.apply(branch_step(branch, operation, Side::Credit, cents))
        };
        assert_eq!(credit(1, Operation::Try, 5).await, Ok(()));
        assert_eq!(balance_and_hold(&ledger), (1000, 0));
        assert_eq!(credit(1, Operation::Rollback, 5).await, Ok(()));
        assert_eq!(credit(2, Operation::Try, 5).await, Ok(()));
        assert_eq!(credit(2, Operation::Commit, 5).await, Ok(()));
        assert_eq!(balance_and_hold(&ledger), (1005, 0));

        let too_much = credit(3, Operation::Try, i64::MAX).await;
        assert_eq!(too_much, Err(LedgerError::Conflict("t1".into())));
        let untried = credit(4, Operation::Commit, 5).await;
        assert_eq!(untried, rejected(Rejection::NotTried));
    }
}
