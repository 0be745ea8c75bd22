//! Log storage in a PostgreSQL-compatible database, in a schema with the tables `format`,
//! `decode_head`, `block` and `piece`.
//!
//! Each request is one statement. Each log has its own connection for writes, and reads share
//! another, so that no request waits for another log's fsync. A further connection receives change
//! notifications.
//!
//! An append is announced afterwards in a separate, unsynced transaction, because PostgreSQL
//! serializes the commits of transactions that contain a NOTIFY
//! (`postgres/postgres:src/backend/commands/async.c`, `PreCommit_Notify`).

mod changes;
mod number;
mod session;
mod tls;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_external_protocol::{Failure, Head, Reply, Request, Seen};
use tokio::sync::{Mutex, watch};
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::ToSql;

use crate::address::{PostgresAddress, format_error_chain};
use crate::client::LogOrigin;
use changes::ChangeNotifier;
use number::AnyInteger;
use session::{Dialer, Session};

/// Version of the table schema.
const FORMAT: i64 = 1;
/// Maximum number of blocks deleted per request.
const CLEAN_BLOCKS_MAX: i64 = 1000;
const CLEAN_CHUNKS_MAX: i64 = 64;
/// Maximum number of blocks read per request.
const READ_BLOCKS_MAX: i64 = 256;

/// Error message for a connection pooler in transaction mode.
pub(super) const POOLER_ERROR: &str = "a connection pooler such as PgBouncer gives each transaction a different connection; connect \
     to the database directly or set pool_mode = session";

/// Client for logs in PostgreSQL.
#[derive(Clone)]
pub(crate) struct Postgres {
    dialer: Arc<Dialer>,
    write_session: Arc<Mutex<Option<Arc<Session>>>>,
    read_session: Arc<Mutex<Option<Arc<Session>>>>,
    changes: Arc<ChangeNotifier>,
}

/// A SQL statement in which `$SCHEMA` is a placeholder for the schema name.
///
/// Numeric parameters are cast to `bigint`, because compatible databases may use other types for
/// columns and expressions. For example, CockroachDB uses 64 bits for `integer` and a decimal for a
/// sum of integers.
pub(super) struct Sql(pub(super) &'static str);

const READ_HEAD: Sql =
    Sql("SELECT term, beat, next, owner, snapshot FROM $SCHEMA.head WHERE log = $1");
const TAKE: Sql = Sql(
    "WITH taken AS (UPDATE $SCHEMA.head SET term = term + 1, beat = beat + 1, owner = $5 \
     WHERE log = $1 AND term = $2::bigint AND beat = $3::bigint AND next = $4::bigint RETURNING term) \
     SELECT term, $NOTIFY FROM taken",
);
const BEAT: Sql = Sql(
    "UPDATE $SCHEMA.head SET beat = beat + 1 WHERE log = $1 AND term = $2::bigint AND owner IS NOT NULL",
);
const RESIGN: Sql = Sql(
    "WITH free AS (UPDATE $SCHEMA.head SET beat = beat + 1, owner = NULL \
     WHERE log = $1 AND term = $2::bigint AND owner IS NOT NULL RETURNING term) SELECT term, $NOTIFY FROM free",
);
const APPEND: Sql = Sql("WITH moved AS (UPDATE $SCHEMA.head SET next = next + 1 \
     WHERE log = $1 AND term = $2::bigint AND next = $3::bigint AND owner IS NOT NULL RETURNING term) \
     INSERT INTO $SCHEMA.block (log, number, term, data) SELECT $1, $3::bigint, $2::bigint, $4 FROM moved");
const NOTIFY_CHANGE: Sql = Sql("SELECT set_config('synchronous_commit', 'off', true), $NOTIFY");
/// Selects blocks up to a total size of `$3` bytes, but at least one block.
const READ: Sql = Sql(
    "SELECT number, data FROM (SELECT number, data, sum(octet_length(data)) OVER (ORDER BY number) AS bytes \
     FROM (SELECT number, data FROM $SCHEMA.block WHERE log = $1 AND number >= $2::bigint ORDER BY number LIMIT $4::bigint) AS found) \
     AS counted WHERE bytes <= $3::bigint OR number = $2::bigint ORDER BY number",
);
const PUT_PIECE: Sql = Sql("INSERT INTO $SCHEMA.piece (log, snapshot, piece, data) \
     SELECT $1, $3::bigint, $4::bigint, $5 FROM $SCHEMA.head WHERE log = $1 AND term = $2::bigint AND owner IS NOT NULL FOR SHARE \
     ON CONFLICT (log, snapshot, piece) DO UPDATE SET data = excluded.data");
const SEAL: Sql = Sql(
    "UPDATE $SCHEMA.head SET snapshot = $3 WHERE log = $1 AND term = $2::bigint AND owner IS NOT NULL \
     AND snapshot IS NOT DISTINCT FROM $4",
);
const GET_PIECE: Sql = Sql(
    "SELECT data FROM $SCHEMA.piece WHERE log = $1 AND snapshot = $2::bigint AND piece = $3::bigint",
);
const CLEAN: Sql = Sql(
    "WITH owned AS (SELECT log FROM $SCHEMA.head WHERE log = $1 AND term = $2::bigint AND owner IS NOT NULL FOR SHARE), \
     blocks AS (DELETE FROM $SCHEMA.block WHERE log IN (SELECT log FROM owned) AND number IN \
     (SELECT number FROM $SCHEMA.block WHERE log = $1 AND number < $4::bigint ORDER BY number LIMIT $5::bigint) RETURNING 1), \
     pieces AS (DELETE FROM $SCHEMA.piece WHERE log IN (SELECT log FROM owned) AND (snapshot, piece) IN \
     (SELECT snapshot, piece FROM $SCHEMA.piece WHERE log = $1 AND snapshot < $3::bigint ORDER BY snapshot, piece LIMIT $6::bigint) \
     RETURNING 1) \
     SELECT (SELECT count(*) FROM owned), (SELECT count(*) FROM blocks), (SELECT count(*) FROM pieces)",
);
const OPEN: Sql = Sql(
    "INSERT INTO $SCHEMA.head (log, term, beat, next) VALUES ($1, $2::bigint, 0, $3::bigint) ON CONFLICT (log) DO NOTHING",
);

/// Converts a number to PostgreSQL's `bigint`. A larger number cannot match any stored row.
fn to_i64(number: u64) -> Option<i64> {
    i64::try_from(number).ok()
}

impl Postgres {
    pub(crate) async fn connect(
        address: &PostgresAddress,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let dialer = Arc::new(Dialer::new(address, timeout)?);
        let session = dialer.dial().await?;
        dialer.reject_transaction_pooler(&session).await?;
        session.prepare_schema(&dialer).await?;

        Ok(Self {
            dialer,
            write_session: Arc::new(Mutex::new(Some(Arc::new(session)))),
            read_session: Arc::default(),
            changes: Arc::default(),
        })
    }

    /// Returns a client with its own write connection, so that one log's writes do not wait for
    /// another's.
    pub(crate) fn with_own_write_session(&self) -> Self {
        Self {
            write_session: Arc::default(),
            ..self.clone()
        }
    }

    /// Creates the log at `origin` if it does not exist. Returns whether the log was created.
    pub(crate) async fn open(&self, log: &str, origin: LogOrigin) -> Result<bool, Failure> {
        let to_i64 = |number| i64::try_from(number).unwrap_or(i64::MAX);
        let term = to_i64(origin.term);
        let next = to_i64(origin.next);
        let inserted_rows = self.execute(&OPEN, &[&log, &term, &next]).await?;
        Ok(inserted_rows > 0)
    }

    pub(crate) async fn has_log(&self, log: &str) -> Result<bool, Failure> {
        let rows = self.query_on_read_session(&READ_HEAD, &[&log]).await?;
        Ok(!rows.is_empty())
    }

    /// Executes one request of the store protocol, as a single SQL statement.
    pub(crate) async fn call(&self, log: &str, request: Request) -> Result<Reply, Failure> {
        // Terms are stored as `bigint`. A larger term cannot be the owner's, so its request is
        // rejected without a query.
        let to_i64 = |number: u64| i64::try_from(number).ok();
        match request {
            Request::Look => self.read_head(log).await,
            Request::Take { seen, owner } => self.take_over(log, seen, &owner).await,

            Request::Beat { term } => match to_i64(term) {
                Some(term) => self
                    .execute(&BEAT, &[&log, &term])
                    .await
                    .map(reply_for_row_count),
                None => Ok(Reply::Refused),
            },

            Request::Resign { term } => match to_i64(term) {
                // Unlike the other updates, this one also notifies the nodes, so it returns rows
                // instead of a row count.
                Some(term) => self
                    .query_on_write_session(&RESIGN, &[&log, &term])
                    .await
                    .map(reply_for_rows),
                None => Ok(Reply::Refused),
            },

            Request::Append {
                term,
                number,
                block,
            } => self.append_block(log, term, number, &block).await,
            Request::Read { from, bytes_max } => self.read_blocks(log, from, bytes_max).await,
            Request::PutPiece {
                term,
                snapshot,
                piece,
                data,
            } => self.put_chunk(log, term, snapshot, piece, &data).await,

            Request::Seal {
                term,
                over,
                snapshot,
            } => match to_i64(term) {
                Some(term) => self
                    .execute(&SEAL, &[&log, &term, &snapshot, &over])
                    .await
                    .map(reply_for_row_count),
                None => Ok(Reply::Refused),
            },

            Request::GetPiece { snapshot, piece } => self.get_chunk(log, snapshot, piece).await,
            Request::Clean { term, keep, below } => {
                self.delete_obsolete_rows(log, term, keep, below).await
            }
        }
    }

    async fn read_head(&self, log: &str) -> Result<Reply, Failure> {
        let rows = self.query_on_read_session(&READ_HEAD, &[&log]).await?;
        let row = rows.first().ok_or_else(|| {
            let schema = &self.dialer.schema;
            Failure::Foreign(format!("log {log} no longer exists in schema {schema}"))
        })?;
        decode_head(row).map(Reply::Head)
    }

    /// Makes `owner` the log's owner in a new term, if the head is still in the state `seen`.
    async fn take_over(&self, log: &str, seen: Seen, owner: &str) -> Result<Reply, Failure> {
        let seen = (to_i64(seen.term), to_i64(seen.beat), to_i64(seen.next));
        let (Some(term), Some(beat), Some(next)) = seen else {
            return Ok(Reply::Refused);
        };

        let rows = self
            .query_on_write_session(&TAKE, &[&log, &term, &beat, &next, &owner])
            .await?;
        let Some(row) = rows.first() else {
            return Ok(Reply::Refused);
        };
        let term = decode_u64_column(row, 0)?;
        Ok(Reply::Taken { term })
    }

    async fn append_block(
        &self,
        log: &str,
        term: u64,
        number: u64,
        block: &[u8],
    ) -> Result<Reply, Failure> {
        let (Some(term), Some(number)) = (to_i64(term), to_i64(number)) else {
            return Ok(Reply::Refused);
        };

        let appended = self
            .execute(&APPEND, &[&log, &term, &number, &block])
            .await?;

        if appended > 0 {
            self.notify_change(log);
        }
        Ok(reply_for_row_count(appended))
    }

    /// Reads blocks starting at `from`, and stops at the first one that is missing.
    async fn read_blocks(&self, log: &str, from: u64, bytes_max: usize) -> Result<Reply, Failure> {
        let Some(first) = to_i64(from) else {
            return Ok(Reply::Blocks(vec![]));
        };

        let bytes = i64::try_from(bytes_max).unwrap_or(i64::MAX);
        let rows = self
            .query_on_read_session(&READ, &[&log, &first, &bytes, &READ_BLOCKS_MAX])
            .await?;

        let mut blocks = Vec::new();
        for (expected, row) in (from..).zip(&rows) {
            if decode_u64_column(row, 0)? != expected {
                break;
            }
            blocks.push(decode_bytes_column(row, 1)?);
        }
        Ok(Reply::Blocks(blocks))
    }

    async fn put_chunk(
        &self,
        log: &str,
        term: u64,
        snapshot: u64,
        piece: u32,
        data: &[u8],
    ) -> Result<Reply, Failure> {
        let (Some(term), Some(snapshot)) = (to_i64(term), to_i64(snapshot)) else {
            return Ok(Reply::Refused);
        };

        let piece: i64 = piece.into();
        self.execute(&PUT_PIECE, &[&log, &term, &snapshot, &piece, &data])
            .await
            .map(reply_for_row_count)
    }

    async fn get_chunk(&self, log: &str, snapshot: u64, piece: u32) -> Result<Reply, Failure> {
        let Some(snapshot) = to_i64(snapshot) else {
            return Ok(Reply::Piece(None));
        };

        let piece: i64 = piece.into();
        let rows = self
            .query_on_read_session(&GET_PIECE, &[&log, &snapshot, &piece])
            .await?;
        let piece = rows
            .first()
            .map(|row| decode_bytes_column(row, 0))
            .transpose()?;
        Ok(Reply::Piece(piece))
    }

    /// Deletes a bounded number of blocks before `below`, and of chunks of snapshots before `keep`.
    async fn delete_obsolete_rows(
        &self,
        log: &str,
        term: u64,
        keep: u64,
        below: u64,
    ) -> Result<Reply, Failure> {
        let Some(term) = to_i64(term) else {
            return Ok(Reply::Refused);
        };

        let keep = to_i64(keep).unwrap_or(i64::MAX);
        let below = to_i64(below).unwrap_or(i64::MAX);
        let parameters: [&(dyn ToSql + Sync); 6] = [
            &log,
            &term,
            &keep,
            &below,
            &CLEAN_BLOCKS_MAX,
            &CLEAN_CHUNKS_MAX,
        ];
        let rows = self.query_on_write_session(&CLEAN, &parameters).await?;

        // The row has three counts: 1 if the caller owns the log, and the deleted blocks and
        // chunks.
        let Some(row) = rows
            .first()
            .filter(|row| matches!(row.try_get(0), Ok(AnyInteger(1))))
        else {
            return Ok(Reply::Refused);
        };

        let more = decode_u64_column(row, 1)? == CLEAN_BLOCKS_MAX.unsigned_abs()
            || decode_u64_column(row, 2)? == CLEAN_CHUNKS_MAX.unsigned_abs();
        Ok(Reply::Cleaned { more })
    }

    /// Returns a receiver that is notified when the log changes. Notifications may be spurious.
    pub(crate) fn watch_changes(&self, log: &str) -> watch::Receiver<()> {
        let receiver = self.changes.subscribe(log);
        if self.changes.claim_listener() {
            tokio::spawn(changes::listen_for_changes(
                self.dialer.clone(),
                Arc::downgrade(&self.changes),
            ));
        }
        receiver
    }

    /// Notifies other nodes of a change in the background. Changes made in the meantime share one
    /// further notification.
    fn notify_change(&self, log: &str) {
        if !self.dialer.supports_notify() || !self.changes.claim_notify(log) {
            return;
        }

        let client = self.clone();
        let log = log.to_owned();
        tokio::spawn(async move {
            loop {
                // Ignore errors, because the other nodes also poll.
                let _ = client.query_on_read_session(&NOTIFY_CHANGE, &[&log]).await;
                if !client.changes.has_changed_again(&log) {
                    return;
                }
            }
        });
    }

    async fn execute(
        &self,
        sql: &'static Sql,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<u64, Failure> {
        self.with_session(&self.write_session, async |session: &Session| {
            let statement = session.prepare_cached(&self.dialer, sql).await?;
            session.client.execute(&statement, parameters).await
        })
        .await
    }

    async fn query_on_write_session(
        &self,
        sql: &'static Sql,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, Failure> {
        self.query(&self.write_session, sql, parameters).await
    }

    async fn query_on_read_session(
        &self,
        sql: &'static Sql,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, Failure> {
        self.query(&self.read_session, sql, parameters).await
    }

    async fn query(
        &self,
        slot: &Mutex<Option<Arc<Session>>>,
        sql: &'static Sql,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, Failure> {
        self.with_session(slot, async |session: &Session| {
            let statement = session.prepare_cached(&self.dialer, sql).await?;
            session.client.query(&statement, parameters).await
        })
        .await
    }

    /// Runs `work` on the session in `slot` with a timeout, connecting first if necessary.
    async fn with_session<T>(
        &self,
        slot: &Mutex<Option<Arc<Session>>>,
        work: impl AsyncFnOnce(&Session) -> Result<T, tokio_postgres::Error>,
    ) -> Result<T, Failure> {
        let request = async {
            let session = {
                let mut slot = slot.lock().await;
                match slot.as_ref().filter(|session| !session.client.is_closed()) {
                    Some(session) => session.clone(),
                    None => {
                        let session = Arc::new(self.dialer.dial().await?);
                        *slot = Some(session.clone());
                        session
                    }
                }
            };
            work(&session).await.map_err(|error| classify_error(&error))
        };

        match tokio::time::timeout(self.dialer.timeout, request).await {
            Ok(result) => result,
            Err(_) => {
                // The statement may still be running. Drop the session so that the next request
                // reconnects.
                slot.lock().await.take();
                Err(Failure::Unknown("request timed out".into()))
            }
        }
    }
}

fn reply_for_row_count(rows: u64) -> Reply {
    match rows {
        0 => Reply::Refused,
        _ => Reply::Done,
    }
}

fn reply_for_rows(rows: Vec<Row>) -> Reply {
    reply_for_row_count(rows.len() as u64)
}

fn decode_head(row: &Row) -> Result<Head, Failure> {
    Ok(Head {
        seen: Seen {
            term: decode_u64_column(row, 0)?,
            beat: decode_u64_column(row, 1)?,
            next: decode_u64_column(row, 2)?,
        },
        owner: row
            .try_get(3)
            .map_err(|error| unexpected_column_failure(&error))?,
        snapshot: row
            .try_get(4)
            .map_err(|error| unexpected_column_failure(&error))?,
    })
}

fn decode_u64_column(row: &Row, column: usize) -> Result<u64, Failure> {
    let AnyInteger(number) = row
        .try_get(column)
        .map_err(|error| unexpected_column_failure(&error))?;
    u64::try_from(number)
        .map_err(|_| Failure::Foreign(format!("unexpected negative value {number} in a log table")))
}

fn decode_bytes_column(row: &Row, column: usize) -> Result<Bytes, Failure> {
    let data: &[u8] = row
        .try_get(column)
        .map_err(|error| unexpected_column_failure(&error))?;
    Ok(Bytes::copy_from_slice(data))
}

fn unexpected_column_failure(error: &tokio_postgres::Error) -> Failure {
    let message = format_error_chain(error);
    Failure::Foreign(format!(
        "a log table has an unexpected column type or value: {message}"
    ))
}

/// Classifies a PostgreSQL error by its SQLSTATE code (PostgreSQL manual, appendix A).
pub(super) fn classify_error(error: &tokio_postgres::Error) -> Failure {
    let message = format_error_chain(error);
    let Some(code) = error.code() else {
        return Failure::Unknown(message);
    };

    let message = format!("{message} ({})", code.code());
    match *code {
        SqlState::DISK_FULL => Failure::NoSpace(message),
        SqlState::READ_ONLY_SQL_TRANSACTION => Failure::ReadOnly(message),
        SqlState::INSUFFICIENT_PRIVILEGE
        | SqlState::INVALID_PASSWORD
        | SqlState::INVALID_AUTHORIZATION_SPECIFICATION
        | SqlState::INVALID_CATALOG_NAME => Failure::Denied(message),
        SqlState::UNDEFINED_TABLE | SqlState::UNDEFINED_COLUMN | SqlState::INVALID_SCHEMA_NAME => {
            Failure::Foreign(message)
        }
        // Prepared statements belong to one connection, so these errors reveal a pooler in
        // transaction mode.
        SqlState::INVALID_SQL_STATEMENT_NAME | SqlState::DUPLICATE_PSTATEMENT => {
            Failure::Denied(format!("{POOLER_ERROR} ({message})"))
        }
        SqlState::PROGRAM_LIMIT_EXCEEDED => Failure::TooLarge(message),
        // This includes 40001. A serializable database reports it for conflicting transactions, and
        // also for some that committed.
        _ => Failure::Unknown(message),
    }
}
