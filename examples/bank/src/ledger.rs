use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc;
use std::thread;

use redb::{Database, ReadableDatabase, ReadableTable, Table, TableDefinition, WriteTransaction};
use thiserror::Error;
use tokio::sync::oneshot;

use diwan::tx::fence::{FenceKey, Operation, Rejection};

use crate::fence;
use crate::money::account_name;

/// Balance and held amount of each account, in cents.
const ACCOUNTS: TableDefinition<'_, &str, (i64, i64)> = TableDefinition::new("accounts");
/// Account and amount of each applied entry, by transfer ID and side. This table makes steps
/// idempotent.
const ENTRIES: TableDefinition<'_, (&str, u8), (&str, i64)> = TableDefinition::new("entries");
/// IDs of the transfers whose debit was reversed or must be rejected.
const CANCELLED: TableDefinition<'_, &str, ()> = TableDefinition::new("cancelled");
/// Account and amount of each hold, by transfer ID.
const HOLDS: TableDefinition<'_, &str, (&str, i64)> = TableDefinition::new("holds");

/// Maximum number of steps per commit.
const BATCH_MAX: usize = 1024;

/// The side of a transfer that an entry books.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Side {
    /// Money left the account.
    Debit = 0,
    /// Money was added to the account.
    Credit = 1,
}

/// The balance of one account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Balance {
    /// Account name.
    pub account: String,
    /// Balance in cents, including the held amount.
    pub cents: i64,
    /// Amount reserved for transfers in progress, in cents.
    pub held_cents: i64,
}

/// One applied side of a transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Transfer ID.
    pub transfer: String,
    /// Whether the entry is a debit or a credit.
    pub side: Side,
    /// Account name.
    pub account: String,
    /// Amount in cents.
    pub cents: i64,
}

/// An idempotent change to the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Reserves money, if enough is available.
    Hold {
        /// Transfer ID.
        transfer: String,
        /// Account name.
        account: String,
        /// Amount in cents.
        cents: i64,
    },
    /// Releases a hold.
    Release {
        /// Transfer ID.
        transfer: String,
    },
    /// Books one side of a transfer. A debit consumes its hold.
    Book(Entry),
    /// Reverses a transfer's debit. If the debit has not arrived yet, it will be rejected.
    Cancel {
        /// Transfer ID.
        transfer: String,
    },
    /// A try, commit or rollback of one side of a transfer. The operations may arrive in any order.
    Branch {
        /// Key of the branch in the fence.
        key: FenceKey,
        /// The TCC operation to apply.
        operation: Operation,
        /// The entry that the branch books.
        entry: Entry,
    },
}

/// A rejected step or a storage failure.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum LedgerError {
    /// This ledger does not store the account.
    #[error("account {0} does not exist")]
    NoSuchAccount(String),
    /// The available balance is less than the amount.
    #[error(
        "insufficient funds: account {account} has {available} cents available, needs {wanted}"
    )]
    InsufficientFunds {
        /// Account name.
        account: String,
        /// Balance minus the held amount, in cents.
        available: i64,
        /// Requested amount, in cents.
        wanted: i64,
    },
    /// The transfer was applied before with another account or amount.
    #[error("transfer {0} already exists with a different account or amount")]
    Conflict(String),
    /// The transfer was cancelled, so its debit is rejected.
    #[error("transfer {0} is cancelled")]
    Cancelled(String),
    /// Another transaction holds the money for the same transfer.
    #[error("transfer {0} is in progress")]
    UnderWay(String),
    /// The side was booked by another transaction.
    #[error("transfer {0} is already booked")]
    Booked(String),
    /// The fence rejected the operation.
    #[error("a branch of transfer {transfer} was rejected: {refusal}")]
    Refused {
        /// Transfer ID.
        transfer: String,
        /// The reason for the rejection.
        refusal: Rejection,
    },
    /// The amount is zero or negative, or would overflow the balance.
    #[error("invalid amount {0}: it must be positive, and must not overflow the balance")]
    Amount(i64),
    /// The store failed.
    #[error("store: {0}")]
    Store(String),
}

impl From<redb::Error> for LedgerError {
    fn from(error: redb::Error) -> Self {
        Self::Store(error.to_string())
    }
}

/// Converts any of redb's error types to a `LedgerError`.
pub(crate) fn store_result<T, E: Into<redb::Error>>(
    result: Result<T, E>,
) -> Result<T, LedgerError> {
    result.map_err(|error| LedgerError::Store(error.into().to_string()))
}

type ResultSender = oneshot::Sender<Result<(), LedgerError>>;

/// Account balances in an embedded database. A step completes once it is durable. Steps that arrive
/// during a commit share the next commit.
#[derive(Clone)]
pub struct Ledger {
    database: Arc<Database>,
    steps: mpsc::Sender<(Step, ResultSender)>,
}

impl Ledger {
    /// Opens or creates the store at `path`. Missing accounts in the range are created with the
    /// opening balance.
    ///
    /// # Errors
    ///
    /// Fails if the store cannot be opened or written.
    pub fn open(
        path: &Path,
        accounts: Range<u32>,
        opening_cents: i64,
    ) -> Result<Self, LedgerError> {
        let database = store_result(Database::create(path))?;

        let opening = store_result(database.begin_write())?;
        {
            let mut table = store_result(opening.open_table(ACCOUNTS))?;
            for number in accounts {
                let name = account_name(number);
                if store_result(table.get(name.as_str()))?.is_none() {
                    store_result(table.insert(name.as_str(), (opening_cents, 0)))?;
                }
            }
            store_result(opening.open_table(ENTRIES))?;
            store_result(opening.open_table(HOLDS))?;
            store_result(opening.open_table(CANCELLED))?;
            store_result(opening.open_table(fence::FENCE_TABLE))?;
        }
        store_result(opening.commit())?;

        let database = Arc::new(database);
        let (steps, to_apply) = mpsc::channel();
        let writer = database.clone();
        thread::Builder::new()
            .name("ledger".into())
            .spawn(move || run_writer(&writer, &to_apply))
            .map_err(|error| LedgerError::Store(error.to_string()))?;
        Ok(Self { database, steps })
    }

    /// Applies a step and waits until it is durable.
    ///
    /// # Errors
    ///
    /// Fails if the step is rejected, in which case nothing has changed.
    pub async fn apply(&self, step: Step) -> Result<(), LedgerError> {
        let (done, applied) = oneshot::channel();
        let stopped = || LedgerError::Store("the ledger has stopped".into());
        self.steps.send((step, done)).map_err(|_| stopped())?;
        applied.await.map_err(|_| stopped())?
    }

    /// Returns the balance of an account.
    ///
    /// # Errors
    ///
    /// Fails if this ledger does not store the account, or if the store fails.
    pub fn balance(&self, account: &str) -> Result<Balance, LedgerError> {
        let read = store_result(self.database.begin_read())?;
        let table = store_result(read.open_table(ACCOUNTS))?;
        match store_result(table.get(account))? {
            None => Err(LedgerError::NoSuchAccount(account.to_owned())),
            Some(row) => {
                let (cents, held_cents) = row.value();
                Ok(Balance {
                    account: account.to_owned(),
                    cents,
                    held_cents,
                })
            }
        }
    }

    /// Returns the balances of all accounts.
    ///
    /// # Errors
    ///
    /// Fails if the store cannot be read.
    pub fn balances(&self) -> Result<Vec<Balance>, LedgerError> {
        let read = store_result(self.database.begin_read())?;
        let table = store_result(read.open_table(ACCOUNTS))?;
        store_result(table.iter())?
            .map(|row| {
                let (account, amounts) = store_result(row)?;
                let (cents, held_cents) = amounts.value();
                Ok(Balance {
                    account: account.value().to_owned(),
                    cents,
                    held_cents,
                })
            })
            .collect()
    }

    /// Returns up to `limit` entries that follow `after`, ordered by transfer ID and side.
    ///
    /// # Errors
    ///
    /// Fails if the store cannot be read.
    pub fn entries(
        &self,
        after: Option<(&str, Side)>,
        limit: usize,
    ) -> Result<Vec<Entry>, LedgerError> {
        let read = store_result(self.database.begin_read())?;
        let table = store_result(read.open_table(ENTRIES))?;
        let (transfer, side) = after.map_or(("", 0), |(transfer, side)| (transfer, side as u8 + 1));
        store_result(table.range((transfer, side)..))?
            .take(limit)
            .map(|row| {
                let (key, value) = store_result(row)?;
                let (transfer, side) = key.value();
                let (account, cents) = value.value();
                Ok(Entry {
                    transfer: transfer.to_owned(),
                    side: if side == 0 { Side::Debit } else { Side::Credit },
                    account: account.to_owned(),
                    cents,
                })
            })
            .collect()
    }
}

/// Runs the writer thread, which commits the queued steps in batches.
fn run_writer(database: &Database, steps: &mpsc::Receiver<(Step, ResultSender)>) {
    while let Ok(first) = steps.recv() {
        let batch: Vec<_> = std::iter::once(first)
            .chain(steps.try_iter().take(BATCH_MAX - 1))
            .collect();
        match commit_batch(database, &batch) {
            Ok(results) => {
                for ((_, done), result) in batch.into_iter().zip(results) {
                    let _ = done.send(result);
                }
            }
            Err(error) => {
                // The batch may or may not be on disk, so it is unsafe to respond or to apply
                // further steps.
                eprintln!("account: cannot write the ledger: {error}");
                std::process::exit(1);
            }
        }
    }
}

fn commit_batch(
    database: &Database,
    batch: &[(Step, ResultSender)],
) -> Result<Vec<Result<(), LedgerError>>, LedgerError> {
    let transaction = store_result(database.begin_write())?;
    let mut results = Vec::with_capacity(batch.len());
    for (step, _) in batch {
        match apply_step(&transaction, step) {
            Err(LedgerError::Store(problem)) => return Err(LedgerError::Store(problem)),
            result => results.push(result),
        }
    }
    store_result(transaction.commit())?;
    Ok(results)
}

/// Applies one step. If the step is rejected, nothing changes.
pub(crate) fn apply_step(transaction: &WriteTransaction, step: &Step) -> Result<(), LedgerError> {
    let mut tables = Tables::open(transaction)?;
    match step {
        Step::Branch {
            key,
            operation,
            entry,
        } => {
            // The fence calls this function again, and redb allows a table to be open only once at
            // a time.
            drop(tables);
            fence::apply_fenced(transaction, key, *operation, entry)
        }
        Step::Cancel { transfer } => tables.cancel(transfer),
        Step::Hold {
            transfer,
            account,
            cents,
        } => tables.hold(transfer, account, *cents),
        Step::Release { transfer } => tables.release(transfer),
        Step::Book(entry) => tables.book(entry),
    }
}

/// The ledger's tables, open in one write transaction.
struct Tables<'t> {
    accounts: Table<'t, &'static str, (i64, i64)>,
    entries: Table<'t, (&'static str, u8), (&'static str, i64)>,
    holds: Table<'t, &'static str, (&'static str, i64)>,
    cancelled: Table<'t, &'static str, ()>,
}

impl<'t> Tables<'t> {
    fn open(transaction: &'t WriteTransaction) -> Result<Self, LedgerError> {
        Ok(Self {
            accounts: store_result(transaction.open_table(ACCOUNTS))?,
            entries: store_result(transaction.open_table(ENTRIES))?,
            holds: store_result(transaction.open_table(HOLDS))?,
            cancelled: store_result(transaction.open_table(CANCELLED))?,
        })
    }

    /// Reverses a transfer's debit if it is booked, and prevents it from being booked later.
    fn cancel(&mut self, transfer: &str) -> Result<(), LedgerError> {
        store_result(self.cancelled.insert(transfer, ()))?;

        let debit =
            store_result(self.entries.remove((transfer, Side::Debit as u8)))?.map(|entry| {
                let (account, cents) = entry.value();
                (account.to_owned(), cents)
            });
        if let Some((account, cents)) = debit {
            let (balance, held) = read_amounts(&self.accounts, &account)?;
            store_result(
                self.accounts
                    .insert(account.as_str(), (balance + cents, held)),
            )?;
        }
        Ok(())
    }

    /// Reserves money for a transfer's debit. Repeating the same hold changes nothing.
    fn hold(&mut self, transfer: &str, account: &str, cents: i64) -> Result<(), LedgerError> {
        let matches_earlier_hold =
            match store_result(self.entries.get((transfer, Side::Debit as u8)))? {
                // The debit is already booked, so the hold was consumed.
                Some(entry) => Some(entry.value() == (account, cents)),
                None => store_result(self.holds.get(transfer))?
                    .map(|hold| hold.value() == (account, cents)),
            };
        match matches_earlier_hold {
            Some(true) => return Ok(()),
            Some(false) => return Err(LedgerError::Conflict(transfer.to_owned())),
            None => {}
        }

        let (balance, held) = read_amounts(&self.accounts, account)?;
        let held = reserve_funds(account, balance, held, cents)?;
        store_result(self.accounts.insert(account, (balance, held)))?;
        store_result(self.holds.insert(transfer, (account, cents)))?;
        Ok(())
    }

    /// Releases a transfer's hold, if it has one.
    fn release(&mut self, transfer: &str) -> Result<(), LedgerError> {
        let hold = store_result(self.holds.remove(transfer))?.map(|hold| {
            let (account, cents) = hold.value();
            (account.to_owned(), cents)
        });
        if let Some((account, cents)) = hold {
            let (balance, held) = read_amounts(&self.accounts, &account)?;
            store_result(
                self.accounts
                    .insert(account.as_str(), (balance, held - cents)),
            )?;
        }
        Ok(())
    }

    /// Books one side of a transfer. Repeating the same entry changes nothing.
    fn book(&mut self, entry: &Entry) -> Result<(), LedgerError> {
        let Entry {
            transfer,
            side,
            account,
            cents,
        } = entry;
        let key = (transfer.as_str(), *side as u8);
        let content = (account.as_str(), *cents);
        if let Some(booked) = store_result(self.entries.get(key))? {
            return if booked.value() == content {
                Ok(())
            } else {
                Err(LedgerError::Conflict(transfer.clone()))
            };
        }

        if *side == Side::Debit && store_result(self.cancelled.get(transfer.as_str()))?.is_some() {
            return Err(LedgerError::Cancelled(transfer.clone()));
        }

        let (balance, held) = read_amounts(&self.accounts, account)?;
        let new_amounts = match side {
            Side::Credit if *cents <= 0 => return Err(LedgerError::Amount(*cents)),
            Side::Credit => (
                balance
                    .checked_add(*cents)
                    .ok_or(LedgerError::Amount(*cents))?,
                held,
            ),
            // A debit consumes its hold. Without one, the funds must be available now.
            Side::Debit => {
                let matches_hold = store_result(self.holds.get(transfer.as_str()))?
                    .map(|hold| hold.value() == content);
                match matches_hold {
                    Some(true) => {
                        store_result(self.holds.remove(transfer.as_str()))?;
                        (balance - cents, held - cents)
                    }
                    Some(false) => return Err(LedgerError::Conflict(transfer.clone())),
                    None => {
                        reserve_funds(account, balance, held, *cents)?;
                        (balance - cents, held)
                    }
                }
            }
        };

        store_result(self.accounts.insert(account.as_str(), new_amounts))?;
        store_result(self.entries.insert(key, content))?;
        Ok(())
    }
}

/// Checks that a branch's try may proceed. No other transaction may have booked or reserved the
/// same side of the transfer.
pub(crate) fn check_try_allowed(
    transaction: &WriteTransaction,
    entry: &Entry,
) -> Result<(), LedgerError> {
    let Entry {
        transfer,
        side,
        account,
        cents,
    } = entry;

    let content = (account.as_str(), *cents);
    let entries = store_result(transaction.open_table(ENTRIES))?;
    if let Some(booked) = store_result(entries.get((transfer.as_str(), *side as u8)))? {
        return Err(if booked.value() == content {
            LedgerError::Booked(transfer.clone())
        } else {
            LedgerError::Conflict(transfer.clone())
        });
    }

    let accounts = store_result(transaction.open_table(ACCOUNTS))?;
    let (balance, _) = read_amounts(&accounts, account)?;
    match side {
        Side::Credit if *cents <= 0 || balance.checked_add(*cents).is_none() => {
            Err(LedgerError::Amount(*cents))
        }
        Side::Credit => Ok(()),
        Side::Debit => {
            let holds = store_result(transaction.open_table(HOLDS))?;
            let matches_hold =
                store_result(holds.get(transfer.as_str()))?.map(|hold| hold.value() == content);
            match matches_hold {
                None => Ok(()),
                Some(true) => Err(LedgerError::UnderWay(transfer.clone())),
                Some(false) => Err(LedgerError::Conflict(transfer.clone())),
            }
        }
    }
}

fn read_amounts(
    accounts: &impl ReadableTable<&'static str, (i64, i64)>,
    account: &str,
) -> Result<(i64, i64), LedgerError> {
    let row = store_result(accounts.get(account))?;
    row.map(|row| row.value())
        .ok_or_else(|| LedgerError::NoSuchAccount(account.to_owned()))
}

/// Checks that `cents` are available, and returns the held amount after reserving them.
fn reserve_funds(account: &str, balance: i64, held: i64, cents: i64) -> Result<i64, LedgerError> {
    if cents <= 0 {
        return Err(LedgerError::Amount(cents));
    }

    let available = balance - held;
    if available < cents {
        return Err(LedgerError::InsufficientFunds {
            account: account.to_owned(),
            available,
            wanted: cents,
        });
    }
    Ok(held + cents)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn book_step(transfer: &str, side: Side, account: &str, cents: i64) -> Step {
        Step::Book(Entry {
            transfer: transfer.into(),
            side,
            account: account.into(),
            cents,
        })
    }

    fn hold_step(transfer: &str, account: &str, cents: i64) -> Step {
        Step::Hold {
            transfer: transfer.into(),
            account: account.into(),
            cents,
        }
    }

    fn balance_and_hold(ledger: &Ledger, account: &str) -> (i64, i64) {
        let balance = ledger.balance(account).unwrap();
        (balance.cents, balance.held_cents)
    }

    #[tokio::test]
    async fn cancel_reverses_a_debit_once_and_rejects_later_debits() {
        let directory = tempfile::tempdir().unwrap();
        let ledger = Ledger::open(&directory.path().join("l.redb"), 1..3, 1000).unwrap();
        let cancel = |transfer: &str| Step::Cancel {
            transfer: transfer.into(),
        };
        let debit = |transfer| book_step(transfer, Side::Debit, "A0001", 300);

        ledger.apply(debit("t1")).await.unwrap();
        for _ in 0..2 {
            ledger.apply(cancel("t1")).await.unwrap();
            assert_eq!(balance_and_hold(&ledger, "A0001"), (1000, 0));
        }

        // Cancel a transfer whose debit has not arrived.
        ledger.apply(cancel("t2")).await.unwrap();
        for transfer in ["t1", "t2"] {
            let result = ledger.apply(debit(transfer)).await;
            assert_eq!(result, Err(LedgerError::Cancelled(transfer.into())));
        }
        assert_eq!(balance_and_hold(&ledger, "A0001"), (1000, 0));
        assert_eq!(ledger.entries(None, 10).unwrap(), []);
    }

    #[tokio::test]
    async fn repeated_steps_are_applied_once() {
        let directory = tempfile::tempdir().unwrap();
        let ledger = Ledger::open(&directory.path().join("l.redb"), 1..3, 1000).unwrap();
        for _ in 0..3 {
            ledger.apply(hold_step("t1", "A0001", 300)).await.unwrap();
            assert_eq!(balance_and_hold(&ledger, "A0001"), (1000, 300));
        }

        for _ in 0..3 {
            ledger
                .apply(book_step("t1", Side::Debit, "A0001", 300))
                .await
                .unwrap();
            ledger
                .apply(book_step("t1", Side::Credit, "A0002", 300))
                .await
                .unwrap();
            ledger.apply(hold_step("t1", "A0001", 300)).await.unwrap();
            assert_eq!(balance_and_hold(&ledger, "A0001"), (700, 0));
            assert_eq!(balance_and_hold(&ledger, "A0002"), (1300, 0));
        }

        let entries = ledger.entries(None, 10).unwrap();
        assert_eq!(entries.len(), 2);
        assert_eq!(
            ledger.entries(Some(("t1", Side::Debit)), 10).unwrap(),
            entries[1..]
        );
    }

    #[tokio::test]
    async fn rejected_steps_change_nothing() {
        // Both accounts start with 1,000 cents. The first has 900 on hold.
        let directory = tempfile::tempdir().unwrap();
        let ledger = Ledger::open(&directory.path().join("l.redb"), 1..3, 1000).unwrap();
        ledger.apply(hold_step("t1", "A0001", 900)).await.unwrap();
        ledger
            .apply(book_step("t0", Side::Credit, "A0002", 1))
            .await
            .unwrap();

        let before = ledger.balances().unwrap();
        let conflict = |id: &str| LedgerError::Conflict(id.into());
        for (step, error) in [
            (
                hold_step("t2", "A0001", 101),
                LedgerError::InsufficientFunds {
                    account: "A0001".into(),
                    available: 100,
                    wanted: 101,
                },
            ),
            (
                book_step("t2", Side::Debit, "A0001", 101),
                LedgerError::InsufficientFunds {
                    account: "A0001".into(),
                    available: 100,
                    wanted: 101,
                },
            ),
            (hold_step("t1", "A0002", 900), conflict("t1")),
            (book_step("t1", Side::Debit, "A0001", 899), conflict("t1")),
            (book_step("t0", Side::Credit, "A0002", 2), conflict("t0")),
            (
                book_step("t3", Side::Credit, "A0009", 1),
                LedgerError::NoSuchAccount("A0009".into()),
            ),
            (
                book_step("t3", Side::Credit, "A0001", i64::MAX),
                LedgerError::Amount(i64::MAX),
            ),
            (
                book_step("t3", Side::Credit, "A0001", -5),
                LedgerError::Amount(-5),
            ),
            (hold_step("t3", "A0001", 0), LedgerError::Amount(0)),
        ] {
            assert_eq!(ledger.apply(step).await, Err(error));
            assert_eq!(ledger.balances().unwrap(), before);
        }

        // Releasing the hold twice frees the money once.
        ledger
            .apply(Step::Release {
                transfer: "t1".into(),
            })
            .await
            .unwrap();
        ledger
            .apply(Step::Release {
                transfer: "t1".into(),
            })
            .await
            .unwrap();
        assert_eq!(balance_and_hold(&ledger, "A0001"), (1000, 0));
    }

    #[tokio::test]
    async fn acknowledged_steps_survive_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("l.redb");
        let ledger = Ledger::open(&path, 1..3, 1000).unwrap();
        let steps: Vec<_> = (0..100)
            .map(|n| ledger.apply(book_step(&format!("t{n}"), Side::Debit, "A0001", 1)))
            .collect();
        for step in steps {
            step.await.unwrap();
        }

        drop(ledger);
        // Retry until the writer thread has closed the file.
        let reopened = loop {
            match Ledger::open(&path, 1..3, 1000) {
                Ok(ledger) => break ledger,
                Err(_) => tokio::task::yield_now().await,
            }
        };
        assert_eq!(balance_and_hold(&reopened, "A0001"), (900, 0));
        assert_eq!(reopened.entries(None, 1000).unwrap().len(), 100);
    }
}
