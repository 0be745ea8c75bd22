//! The archive file: a redb database with the records by log position, and their positions by ID.

use std::ops::Bound;
use std::path::{Path, PathBuf};

use parking_lot::{Mutex, RwLock};
use redb::{
    Database, Durability, ReadableDatabase, ReadableTable, ReadableTableMetadata, TableDefinition,
    WriteTransaction,
};

use crate::file::{self, catch_panic};
use crate::records::{RecordReader, RecordWriter};
use crate::{Entry, Options};

/// Position in the log at which an item finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Index of the log entry.
    pub index: u64,
    /// Zero-based number among the items that this entry finished.
    pub number: u32,
}

/// Stored record of a finished item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Log position at which the item finished.
    pub place: Position,
    /// ID of the item.
    pub id: String,
    /// Time at which the item finished, in milliseconds of log time.
    pub ended_ms: u64,
    /// Serialized item.
    pub value: Vec<u8>,
}

/// One page of archive records, newest first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    /// Values that the filter selected.
    pub entries: Vec<T>,
    /// Position from which to continue the listing. `None` on the last page.
    pub more: Option<Position>,
}

/// Error from an archive operation.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The database file could not be opened, read or written.
    #[error("archive {path:?}: {error}")]
    Store {
        /// Path of the file.
        path: PathBuf,
        /// Underlying redb error.
        error: Box<redb::Error>,
    },
}

const IDS: TableDefinition<'static, &str, (u64, u32)> = TableDefinition::new("ids");
/// Maximum number of records scanned for one page.
const SCANNED_RECORDS_MAX: usize = 100_000;
/// Number of records that a transaction may delete beyond the number it adds. This lets the archive
/// shrink after the retention is reduced.
const EXTRA_DELETIONS_MAX: usize = 1_000;

pub(crate) struct Store {
    options: Options,
    /// The open database. `None` before first use and after a write error.
    database: RwLock<Option<Database>>,
    /// Finish time of the newest record.
    newest_ms: Mutex<u64>,
}

type Result<T> = std::result::Result<T, ArchiveError>;

impl Store {
    pub(crate) fn new(options: Options) -> Self {
        Self {
            options,
            database: RwLock::new(None),
            newest_ms: Mutex::new(0),
        }
    }

    /// Converts any redb error into an `ArchiveError`.
    fn store_error<T, E: Into<redb::Error>>(&self, result: std::result::Result<T, E>) -> Result<T> {
        result.map_err(|error| ArchiveError::Store {
            path: self.options.path.clone(),
            error: Box::new(error.into()),
        })
    }

    pub(crate) fn open(&self) -> Result<()> {
        if self.database.read().is_some() {
            return Ok(());
        }

        let mut database = self.database.write();
        if database.is_some() {
            return Ok(());
        }

        let opened = self.store_error(file::open_or_replace_database(&self.options))?;
        let transaction = self.begin_write(&opened)?;
        let last = {
            let writer = self.store_error(RecordWriter::open(&transaction))?;
            self.store_error(transaction.open_table(IDS))?;
            let last = self.store_error(writer.entries.last())?;
            last.map_or(0, |(_, row)| row.value().0)
        };
        self.store_error(transaction.commit())?;

        *self.newest_ms.lock() = last;
        *database = Some(opened);
        Ok(())
    }

    pub(crate) fn path(&self) -> &Path {
        &self.options.path
    }

    fn begin_write(&self, database: &Database) -> Result<WriteTransaction> {
        let mut transaction = self.store_error(database.begin_write())?;
        // Otherwise redb treats a corrupt last commit as a torn one, and silently rolls it back.
        transaction.set_two_phase_commit(true);
        Ok(transaction)
    }

    /// Runs an operation. A failure closes the database, because redb rejects all operations after
    /// an I/O error, and because the next opening verifies the file.
    fn with_database<T>(&self, operation: impl FnOnce(&Database) -> Result<T>) -> Result<T> {
        let attempt = catch_panic(|| {
            self.open()?;
            match &*self.database.read() {
                Some(database) => operation(database),
                // A concurrent operation failed and closed the database again.
                None => self.store_error(Err(redb::Error::PreviousIo)),
            }
        });

        let result = self.store_error(attempt).flatten();
        if result.is_err() {
            close_database(&mut self.database.write());
        }
        result
    }

    /// Verifies an open database, and closes it if it is damaged.
    pub(crate) fn verify(&self) -> Result<()> {
        // The check would silently roll back a corrupt commit that is not durable yet.
        let check = |database: &mut Database| -> std::result::Result<bool, redb::Error> {
            let mut transaction = database.begin_write()?;
            transaction.set_two_phase_commit(true);
            transaction.commit()?;
            Ok(database.check_integrity()?)
        };

        let mut slot = self.database.write();
        let Some(database) = slot.as_mut().filter(|_| self.options.path.exists()) else {
            close_database(&mut slot);
            return Ok(());
        };
        let error = match catch_panic(|| check(database)).flatten() {
            Ok(_) | Err(redb::Error::TransactionInProgress) => return Ok(()),
            Err(error) => error,
        };

        close_database(&mut slot);
        if file::is_corruption(&error) {
            self.store_error(file::set_aside(&self.options, &error))
        } else {
            self.store_error(Err(error))
        }
    }

    pub(crate) fn merge(&self, records: &[Record]) -> Result<()> {
        self.with_database(|database| {
            let transaction = self.begin_write(database)?;
            let mut writer = self.store_error(RecordWriter::open(&transaction))?;
            let mut ids = self.store_error(transaction.open_table(IDS))?;

            for record in records {
                let id = record.id.as_str();
                let key = (record.place.index, record.place.number);
                self.store_error(
                    writer.insert(key, (record.ended_ms, id, record.value.as_slice())),
                )?;

                let is_latest = self
                    .store_error(ids.get(id))?
                    .is_none_or(|latest| latest.value() < key);
                if is_latest {
                    self.store_error(ids.insert(id, key))?;
                }
            }

            drop((writer, ids));
            self.store_error(transaction.commit())
        })
    }

    pub(crate) fn read_after(
        &self,
        after: Option<Position>,
        last: u64,
        bytes_max: usize,
    ) -> Result<Vec<Record>> {
        let start = after.map_or(Bound::Unbounded, |position| {
            Bound::Excluded((position.index, position.number))
        });
        let range = (start, Bound::Included((last, u32::MAX)));

        self.with_database(|database| {
            let read = self.store_error(database.begin_read())?;
            let reader = self.store_error(RecordReader::open(&read))?;

            let mut records = Vec::new();
            let mut bytes = 0;
            for record in self.store_error(reader.range(range))? {
                let record = self.store_error(record)?;
                bytes += size_of::<Record>() + record.id.len() + record.value.len();
                records.push(record);
                if bytes >= bytes_max {
                    break;
                }
            }
            Ok(records)
        })
    }

    pub(crate) fn len(&self) -> Result<u64> {
        self.with_database(|database| {
            let read = self.store_error(database.begin_read())?;
            let reader = self.store_error(RecordReader::open(&read))?;
            self.store_error(reader.entries.len())
        })
    }

    /// Adds records and deletes expired ones. Returns the number of stored records.
    pub(crate) fn write(&self, batch: Vec<Entry>, sync: bool) -> Result<u64> {
        self.with_database(|database| self.write_batch(database, batch, sync))
    }

    /// Adds `batch` in one transaction, and deletes the oldest records beyond the retention limits.
    /// Returns the number of stored records.
    fn write_batch(&self, database: &Database, batch: Vec<Entry>, sync: bool) -> Result<u64> {
        let mut newest_ms = self.newest_ms.lock();

        let mut transaction = self.begin_write(database)?;
        if !sync {
            self.store_error(transaction.set_durability(Durability::None))?;
        }

        let retention = (self.options.retention)();
        let deletions_max = batch.len() + EXTRA_DELETIONS_MAX;
        let count = {
            let mut writer = self.store_error(RecordWriter::open(&transaction))?;
            let mut ids = self.store_error(transaction.open_table(IDS))?;

            for entry in batch {
                let key = (entry.place.index, entry.place.number);
                *newest_ms = entry.ended_ms.max(*newest_ms);
                let value = (entry.value)();
                let row = (entry.ended_ms, entry.id.as_str(), value.as_slice());
                self.store_error(writer.insert(key, row))?;
                self.store_error(ids.insert(entry.id.as_str(), key))?;
            }

            // A record's age is relative to the newest record, not to the clock.
            let mut count = self.store_error(writer.entries.len())?;
            let keep_from_ms = newest_ms.saturating_sub(retention.keep_ms);
            for _ in 0..deletions_max {
                let Some(oldest) = self.store_error(writer.entries.first())? else {
                    break;
                };
                let key = oldest.0.value();
                let (ended_ms, id, _) = oldest.1.value();
                if ended_ms >= keep_from_ms && count <= retention.entries_max {
                    break;
                }

                let id = id.to_owned();
                drop(oldest);
                self.store_error(writer.remove(key))?;

                // The ID may now refer to a later record.
                let is_latest = self
                    .store_error(ids.get(id.as_str()))?
                    .is_some_and(|stored_key| stored_key.value() == key);
                if is_latest {
                    self.store_error(ids.remove(id.as_str()))?;
                }
                count -= 1;
            }
            count
        };

        self.store_error(transaction.commit())?;
        Ok(count)
    }

    pub(crate) fn get(&self, id: &str) -> Result<Option<Record>> {
        self.with_database(|database| {
            let read = self.store_error(database.begin_read())?;
            let ids = self.store_error(read.open_table(IDS))?;
            let Some(key) = self
                .store_error(ids.get(id))?
                .map(|stored_key| stored_key.value())
            else {
                return Ok(None);
            };

            let reader = self.store_error(RecordReader::open(&read))?;
            let record = self.store_error(reader.range(key..=key))?.next();
            Ok(self
                .store_error(record.transpose())?
                .filter(|found| found.id == id))
        })
    }

    pub(crate) fn read_through<E: From<ArchiveError>>(
        &self,
        last: u64,
        mut each: impl FnMut(Record) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        // The callback may be slow, so hold the database lock only while starting the transaction.
        let read = self.with_database(|database| self.store_error(database.begin_read()))?;
        let reader = self.store_error(RecordReader::open(&read))?;
        for record in self.store_error(reader.range(..=(last, u32::MAX)))? {
            each(self.store_error(record)?)?;
        }
        Ok(())
    }

    pub(crate) fn list<T>(
        &self,
        before: Option<Position>,
        limit: usize,
        pick: impl Fn(Record) -> Option<T>,
    ) -> Result<Page<T>> {
        self.with_database(|database| {
            let read = self.store_error(database.begin_read())?;
            let reader = self.store_error(RecordReader::open(&read))?;
            let end = before.map_or((u64::MAX, u32::MAX), |position| {
                (position.index, position.number)
            });

            let mut page = Page {
                entries: Vec::new(),
                more: None,
            };
            let mut last = None;

            for (scanned, record) in self.store_error(reader.range(..end))?.rev().enumerate() {
                if page.entries.len() == limit || scanned == SCANNED_RECORDS_MAX {
                    page.more = last;
                    break;
                }
                let record = self.store_error(record)?;
                last = Some(record.place);
                page.entries.extend(pick(record));
            }
            Ok(page)
        })
    }
}

fn close_database(database: &mut Option<Database>) {
    // Closing writes to the file, so it can also panic.
    let _ = catch_panic(|| drop(database.take()));
}
