//! A mover's connection to a shard.

use std::time::Duration;

use bytes::Bytes;
use diwan_wire_hash::java_string_hash;
use diwan_wire_mysql::read_text_row;

use super::primary::{Primary, SideConfig};
use super::replicas::Replica;
use super::{LogReader, key_counter, quote_name, text_rows};
use crate::moves::shard::{
    Changes, Chunk, LogPosition, Physical, ReadMode, Scan, Shard, WatchedTable,
};
use crate::moves::sync::BATCH_KEYS;
use crate::moves::{MoveError, Side};
use crate::xa::Branch;

/// The table with the checkpoints. Both sides can be in one database, so each has a row.
pub(crate) const STATE_TABLE: &str = "diwan_move_state";
/// Maximum size of the rows of one read, unless a single row is larger.
const READ_BYTES_MAX: usize = 8 << 20;
const INSERT_BYTES_MAX: usize = 1 << 20;
/// Maximum wait for the connection of a former mover to end.
const TAKEOVER_SECONDS: u64 = 10;
/// `ER_NO_SUCH_TABLE`.
const NO_SUCH_TABLE: u16 = 1146;

pub(crate) struct MysqlShard {
    pub(super) primary: Primary,
    side: Side,
    replicas: Vec<Replica>,
    log: Option<LogReader>,
}

impl MysqlShard {
    /// Connects to a shard's primary, and ends the connection of any other mover to it.
    pub(crate) async fn connect(config: &SideConfig, shard: &str) -> Result<Self, MoveError> {
        let (mut primary, replicas) = config.connect(shard).await?;

        // A server releases the lock only after the statement and the transaction have ended.
        let database = java_string_hash(&primary.source.database);
        let lock = format!("'diwan.move.{}.{database:08x}'", config.side.name());
        let holder = primary
            .query_value(&format!("SELECT IS_USED_LOCK({lock})"))
            .await?;
        if let Ok(holder) = holder.parse::<u64>() {
            // The connection may have just ended.
            let _ = primary.query(format!("KILL {holder}")).await;
        }
        let sql = format!("SELECT GET_LOCK({lock}, {TAKEOVER_SECONDS})");
        if primary.query_value(&sql).await? != "1" {
            let label = &primary.label;
            return Err(MoveError::Refused(format!(
                "{label}: the connection {holder} of an earlier mover has not ended"
            )));
        }

        Ok(Self {
            primary,
            side: config.side,
            replicas: replicas.into_iter().map(Replica::new).collect(),
            log: None,
        })
    }

    pub(crate) async fn drop_state_table(&mut self) -> Result<(), MoveError> {
        let sql = format!("DROP TABLE IF EXISTS {STATE_TABLE}");
        self.primary.query(sql).await.map(drop)
    }

    /// Returns the result of `SHOW CREATE TABLE`.
    pub(super) async fn definition(&mut self, table: &str) -> Result<Vec<u8>, MoveError> {
        let rows = self
            .primary
            .query(format!("SHOW CREATE TABLE {}", quote_name(table)))
            .await?;
        let definition = rows
            .first()
            .and_then(|row| *read_text_row(row).ok()?.get(1)?);
        Ok(definition.unwrap_or_default().to_vec())
    }

    async fn run_transaction(&mut self, statements: &[Vec<u8>]) -> Result<(), MoveError> {
        self.primary.query("BEGIN").await?;
        for sql in statements {
            if let Err(error) = self.primary.query(sql).await {
                self.primary.query("ROLLBACK").await?;
                return Err(error);
            }
        }
        self.primary.query("COMMIT").await.map(drop)
    }
}

impl Shard for MysqlShard {
    async fn log_end(&mut self) -> Result<LogPosition, MoveError> {
        self.primary.log_end().await
    }

    async fn read_changes(
        &mut self,
        from: &LogPosition,
        until: &LogPosition,
        watched: &[WatchedTable<'_>],
    ) -> Result<Changes, MoveError> {
        let log = match &mut self.log {
            Some(log) => log,
            None if watched.is_empty() || from == until => {
                return Ok(Changes {
                    keys: Vec::new(),
                    resume_at: until.clone(),
                    is_complete: true,
                });
            }
            closed => closed.insert(LogReader::open(&self.primary, from).await?),
        };
        log.read(until, watched).await
    }

    fn close_log(&mut self) {
        self.log = None;
    }

    async fn scan(&mut self, table: &Physical<'_>, scan: Scan<'_>) -> Result<Chunk, MoveError> {
        let sql = table.scan_statement(&scan, self.primary.is_mariadb);
        let (rows, is_complete) = self.primary.query_limited(&sql, READ_BYTES_MAX).await?;
        let is_last = is_complete && rows.len() < scan.limit;
        Ok(Chunk { rows, is_last })
    }

    async fn read(
        &mut self,
        table: &Physical<'_>,
        keys: &[&[u8]],
        mode: ReadMode,
    ) -> Result<Vec<Bytes>, MoveError> {
        let sql = table.read_statement(keys, mode, self.primary.is_mariadb);
        match self.primary.query_limited(&sql, READ_BYTES_MAX).await? {
            (rows, true) => Ok(rows),
            (_, false) => Err(MoveError::TooLarge),
        }
    }

    async fn write(
        &mut self,
        table: &Physical<'_>,
        deleted: &[&[u8]],
        rows: &[Bytes],
    ) -> Result<(), MoveError> {
        let bytes_max = INSERT_BYTES_MAX.min(self.primary.packet_bytes_max - 1);
        let mut statements = Vec::new();
        for keys in deleted.chunks(BATCH_KEYS) {
            statements.push(table.delete_statement(keys));
        }
        statements.extend(table.insert_statements(rows, bytes_max));

        match &statements[..] {
            [] => Ok(()),
            [sql] => self.primary.query(sql).await.map(drop),
            _ => self.run_transaction(&statements).await,
        }
    }

    async fn table_names(&mut self) -> Result<Vec<String>, MoveError> {
        let rows = text_rows::<1>(self.primary.query("SHOW TABLES").await?);
        Ok(rows.into_iter().flatten().collect())
    }

    async fn rename(&mut self, names: &[(String, String)]) -> Result<(), MoveError> {
        let pairs: Vec<String> = names
            .iter()
            .map(|(from, to)| format!("{} TO {}", quote_name(from), quote_name(to)))
            .collect();
        let sql = format!("RENAME TABLE {}", pairs.join(", "));
        self.primary.query(sql).await.map(drop)
    }

    async fn load_checkpoint(&mut self) -> Result<Option<String>, MoveError> {
        let side = self.side.name();
        let sql = format!("SELECT checkpoint FROM {STATE_TABLE} WHERE side = '{side}'");
        match self.primary.query_value(&sql).await {
            Err(error) if error.error_number() == Some(NO_SUCH_TABLE) => Ok(None),
            text => Ok(Some(text?)),
        }
    }

    async fn store_checkpoint(&mut self, checkpoint: &str) -> Result<(), MoveError> {
        self.primary.require_writable().await?;
        let side = self.side.name();
        let bytes = hex::encode(checkpoint);
        let sql = format!("REPLACE INTO {STATE_TABLE} VALUES ('{side}', X'{bytes}')");
        self.primary.query(sql).await.map(drop)
    }

    async fn prepared_branches(&mut self) -> Result<Vec<String>, MoveError> {
        let branch = |row: &Bytes| match read_text_row(row).ok()?[..] {
            [Some(format), Some(gtrid_length), _, Some(data)] => {
                Branch::from_recover_row(format, gtrid_length, data).map(|id| id.to_string())
            }
            _ => None,
        };

        match self.primary.query("XA RECOVER").await {
            Ok(rows) => Ok(rows.iter().filter_map(branch).collect()),
            // The proxies prepare no branch on a server where they may not list them.
            Err(error) if matches!(error.error_number(), Some(1227 | 1401)) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    async fn key_counter(&mut self, table: &str) -> Result<u64, MoveError> {
        let definition = self.definition(table).await?;
        Ok(key_counter(&String::from_utf8_lossy(&definition)))
    }

    async fn set_key_counter(&mut self, table: &str, value: u64) -> Result<(), MoveError> {
        let sql = format!("ALTER TABLE {} AUTO_INCREMENT = {value}", quote_name(table));
        self.primary.query(sql).await.map(drop)
    }

    async fn replica_lag(&mut self) -> Option<(String, Duration)> {
        let mut lags = Vec::new();
        for replica in &mut self.replicas {
            if let Some(state) = replica.check(None).await {
                lags.push((replica.source.name.clone(), state.lag));
            }
        }
        lags.into_iter().max_by_key(|(_, lag)| *lag)
    }

    async fn replica_without(&mut self, table: &str) -> Option<String> {
        for replica in &mut self.replicas {
            let state = replica.check(Some(table)).await;
            if state.is_some_and(|state| !state.has_table) {
                return Some(replica.source.name.clone());
            }
        }
        None
    }
}
