//! Simulated banks. Each change to an account shares a local transaction with its fence record.

use std::collections::BTreeMap;
use std::future::{Future, ready};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use diwan_app_tx::fence::{
    Entered, FenceError, FenceKey, FenceStatus, FenceStore, Operation, Rejection, enter,
};

use crate::simulation::SeededBug;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Side {
    Debit,
    Credit,
}

/// A request to a bank.
#[derive(Clone, Debug)]
pub(crate) struct BankOrder {
    pub(crate) key: FenceKey,
    pub(crate) operation: Operation,
    pub(crate) side: Side,
    pub(crate) account: usize,
    pub(crate) cents: i64,
}

/// A bank's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BankReply {
    /// The operation was executed, by this request or an earlier one.
    Done(Entered),
    /// A business rule rejected the operation. No account changed.
    Refused,
    /// The fence rejected the operation.
    Fenced(Rejection),
}

#[derive(Debug, Default)]
pub(crate) struct Account {
    pub(crate) balance: i64,
    pub(crate) reserved: i64,
    pub(crate) closed: bool,
}

/// Accounts and fence records of all banks. Which bank owns an account is irrelevant here.
#[derive(Debug)]
pub(crate) struct Banks {
    pub(crate) accounts: Vec<Account>,
    rows: BTreeMap<FenceKey, FenceStatus>,
}

/// Fence records as seen by one local transaction.
struct FenceTransaction<'a> {
    rows: &'a mut BTreeMap<FenceKey, FenceStatus>,
    undo: Option<(FenceKey, Option<FenceStatus>)>,
}

impl FenceTransaction<'_> {
    fn compare_and_set(
        &mut self,
        key: &FenceKey,
        from: Option<FenceStatus>,
        to: FenceStatus,
    ) -> bool {
        let previous = self.rows.get(key).copied();
        let is_expected = previous == from;
        if is_expected {
            self.undo = Some((key.clone(), previous));
            self.rows.insert(key.clone(), to);
        }
        is_expected
    }

    fn roll_back(self) {
        match self.undo {
            Some((key, Some(status))) => drop(self.rows.insert(key, status)),
            Some((key, None)) => drop(self.rows.remove(&key)),
            None => {}
        }
    }
}

enum Never {}

impl FenceStore for FenceTransaction<'_> {
    type Error = Never;

    fn row(
        &mut self,
        key: &FenceKey,
    ) -> impl Future<Output = Result<Option<FenceStatus>, Never>> + Send {
        ready(Ok(self.rows.get(key).copied()))
    }

    fn insert(
        &mut self,
        key: &FenceKey,
        status: FenceStatus,
    ) -> impl Future<Output = Result<bool, Never>> + Send {
        ready(Ok(self.compare_and_set(key, None, status)))
    }

    fn update(
        &mut self,
        key: &FenceKey,
        from: FenceStatus,
        to: FenceStatus,
    ) -> impl Future<Output = Result<bool, Never>> + Send {
        ready(Ok(self.compare_and_set(key, Some(from), to)))
    }
}

/// Returns the output of a future that is immediately ready, as all futures of the fence store are.
fn poll_ready<T>(future: impl Future<Output = T>) -> T {
    let mut context = Context::from_waker(Waker::noop());
    match pin!(future).poll(&mut context) {
        Poll::Ready(value) => value,
        Poll::Pending => unreachable!("the simulated fence store never blocks"),
    }
}

impl Banks {
    pub(crate) fn new(accounts: Vec<Account>) -> Self {
        let rows = BTreeMap::new();
        Self { accounts, rows }
    }

    /// Executes an order in one local transaction.
    pub(crate) fn execute(
        &mut self,
        order: &BankOrder,
        seeded_bug: Option<SeededBug>,
    ) -> BankReply {
        if seeded_bug == Some(SeededBug::NoFence) {
            self.rows.remove(&order.key);
        }

        let is_credit = order.side == Side::Credit;
        let was_tried = self.rows.get(&order.key) == Some(&FenceStatus::Tried);
        if order.operation == Operation::Compensate && is_credit && was_tried {
            // A credit cannot be compensated because the money may already be spent.
            return BankReply::Refused;
        }

        // The fence decides whether the order must be executed, is a repetition, or comes too late.
        let mut rows = FenceTransaction {
            rows: &mut self.rows,
            undo: None,
        };
        let entered = match poll_ready(enter(&mut rows, &order.key, order.operation)) {
            Ok(Entered::Nothing) => return BankReply::Done(Entered::Nothing),
            Ok(Entered::Do) => Entered::Do,
            Err(FenceError::Refused(rejection)) => return BankReply::Fenced(rejection),
            Err(FenceError::Contended) => {
                unreachable!("orders execute sequentially, so the fence has no contention")
            }
            Err(FenceError::Store(never)) => match never {},
        };

        let account = &mut self.accounts[order.account];
        let BankOrder { side, cents, .. } = *order;
        let lacks_funds = side == Side::Debit && account.balance - account.reserved < cents;
        let is_closed = is_credit && account.closed;
        match order.operation {
            Operation::Try | Operation::Act if lacks_funds || is_closed => {
                // Undo the fence's row, as the rollback of the local transaction would.
                rows.roll_back();
                if order.operation == Operation::Act
                    && seeded_bug != Some(SeededBug::RefusalsForgotten)
                {
                    // Make the rejection permanent: a delayed earlier attempt must not be executed.
                    self.rows.insert(order.key.clone(), FenceStatus::Suspended);
                }
                return BankReply::Refused;
            }
            // A debit is reserved by its try. A credit takes effect only when it is committed.
            Operation::Try if side == Side::Debit => account.reserved += cents,
            Operation::Commit if side == Side::Debit => {
                account.reserved -= cents;
                account.balance -= cents;
            }
            Operation::Rollback if side == Side::Debit => account.reserved -= cents,
            Operation::Act if side == Side::Debit => account.balance -= cents,
            Operation::Compensate if side == Side::Debit => account.balance += cents,
            Operation::Commit | Operation::Act => account.balance += cents,
            Operation::Try | Operation::Rollback | Operation::Compensate => {}
        }

        BankReply::Done(entered)
    }

    /// Returns whether the order credited an account.
    pub(crate) fn has_credited(order: &BankOrder, reply: BankReply) -> bool {
        let pays = matches!(order.operation, Operation::Commit | Operation::Act);
        order.side == Side::Credit && pays && reply == BankReply::Done(Entered::Do)
    }

    /// Returns an overdrawn account, if any.
    pub(crate) fn overdrawn_account(&self) -> Option<usize> {
        let lacks_funds =
            |account: &Account| account.reserved < 0 || account.balance < account.reserved;
        self.accounts.iter().position(lacks_funds)
    }

    /// Returns the fence status of a TCC branch or saga step.
    pub(crate) fn fence_status(&self, key: &FenceKey) -> Option<FenceStatus> {
        self.rows.get(key).copied()
    }
}
