//! The reservation of key blocks for SEQUENCE generators.
//!
//! The end of the last block is stored twice. A row on the table's first data source serves proxies
//! that share no log store. The proxies' own store survives a failover that loses that row's
//! latest changes, and a move to other servers.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use diwan_proxy_sharding::{SEQUENCE_TABLE, SequenceDemand};
use diwan_service_db_decisions::SEQUENCE_LOG;
use diwan_wire_mysql::ServerError;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::record::{edit_record, read_record};
use super::stored::{read_file, write_file};
use super::{ChangeError, LiveConfig};
use crate::backend::{Backend, BackendError};
use crate::cluster::{Cluster, Database};
use crate::moves::mysql::{key_counter, quote_name};

const FILE_NAME: &str = "sequences.json";
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(15);
/// `ER_NO_SUCH_TABLE`.
const NO_SUCH_TABLE: u16 = 1146;

/// The end of each table's last block, by `DATABASE.TABLE` in lower case.
type Marks = BTreeMap<String, u64>;

/// The locks of this proxy's reservations. A table that is blocked does not delay the others.
#[derive(Default)]
pub(super) struct Reservations {
    tables: parking_lot::Mutex<BTreeMap<String, Arc<Mutex<()>>>>,
    marks: Mutex<()>,
}

#[derive(Debug, thiserror::Error)]
enum ReservationError {
    #[error(transparent)]
    Backend(#[from] BackendError),
    #[error(transparent)]
    Store(#[from] ChangeError),
    #[error("its first key cannot be generated under LOCK TABLES")]
    Locked,
    #[error("the table is locked, or a server or the log store has not responded in time")]
    Timeout,
}

/// Returns the first key above those that a physical table has, or has had.
async fn read_floor(
    backend: &mut Backend,
    table: &str,
    demand: &SequenceDemand,
) -> Result<u64, BackendError> {
    let column = quote_name(&demand.column);
    let table = quote_name(table);
    let sql = format!("SELECT MAX({column}) FROM {table}");
    let largest = backend.query_number(sql.as_bytes()).await?;
    let floor = largest.map_or(1, |key| key.saturating_add(1));
    if !demand.is_first {
        return Ok(floor);
    }

    let sql = format!("SHOW CREATE TABLE {table}");
    let row = backend.query_column(sql.as_bytes(), "Create Table").await?;
    let definition = row.flatten().unwrap_or_default();
    Ok(floor.max(key_counter(&String::from_utf8_lossy(&definition))))
}

/// Reserves keys from `floor` or above in a server's table of sequences, and returns their end.
async fn reserve_on_server(
    backend: &mut Backend,
    demand: &SequenceDemand,
    floor: u64,
) -> Result<u64, BackendError> {
    let name = hex::encode(demand.table.to_lowercase());
    let keys = demand.keys;
    let reserve = [format!(
        "INSERT INTO {SEQUENCE_TABLE} VALUES (X'{name}', LAST_INSERT_ID({floor} + {keys})) \
         ON DUPLICATE KEY UPDATE next_key = LAST_INSERT_ID(GREATEST(next_key, {floor}) + {keys})"
    )];

    match backend.run_control(&reserve).await {
        Err(error) if error.error_number() == Some(NO_SUCH_TABLE) => {
            let columns = "name VARBINARY(255) PRIMARY KEY, next_key BIGINT UNSIGNED NOT NULL";
            let create =
                format!("CREATE TABLE IF NOT EXISTS {SEQUENCE_TABLE} ({columns}) ENGINE = InnoDB");
            backend.run_control(&[create]).await?;
            backend.run_control(&reserve).await?;
        }
        outcome => outcome?,
    }
    Ok(backend
        .query_number(b"SELECT LAST_INSERT_ID()")
        .await?
        .unwrap_or(0))
}

impl LiveConfig {
    /// Gives a planner the block that a table lacks. `has_table_locks` tells that the session's own
    /// locks would block a read of the table.
    pub(crate) async fn reserve_sequence_block(
        &self,
        (cluster, database): (&Cluster, &Database),
        table: &str,
        has_table_locks: bool,
    ) -> Result<(), ServerError> {
        let name = format!("{}.{table}", database.name).to_lowercase();
        let table_lock = self
            .reservations
            .tables
            .lock()
            .entry(name.clone())
            .or_default()
            .clone();
        let reserve = async {
            let _reserving = table_lock.lock().await;
            // Another session may have made the reservation in the meantime.
            if let Some(demand) = database.planner.sequence_demand(table) {
                let block = self
                    .reserve_block((cluster, database), &name, &demand, has_table_locks)
                    .await?;
                database.planner.add_sequence_block(table, block);
            }
            Ok(())
        };

        timeout(RESERVATION_TIMEOUT, reserve)
            .await
            .unwrap_or(Err(ReservationError::Timeout))
            .map_err(|error| {
                let text = format!("cannot reserve keys for {table}: {error}");
                // 1467 is ER_AUTOINC_READ_FAILED.
                ServerError::new(1467, b"HY000", text)
            })
    }

    async fn reserve_block(
        &self,
        (cluster, database): (&Cluster, &Database),
        name: &str,
        demand: &SequenceDemand,
        has_table_locks: bool,
    ) -> Result<Range<u64>, ReservationError> {
        let mut mark = self.read_marks().await?.get(name).copied().unwrap_or(0);
        if has_table_locks && mark == 0 && demand.is_first {
            return Err(ReservationError::Locked);
        }

        // A shared mark is above all generated keys, so a shard that is down need not be read.
        let is_optional = self.options.logs.is_some() && mark > 0;
        let mut nodes = Vec::new();
        for (shard, table) in database.planner.rules().table_layout(&demand.table).nodes {
            let source = database.primary(&shard).map_err(BackendError::from)?;
            let is_skipped = is_optional && !cluster.health(source).accepts_writes();
            nodes.push((!is_skipped).then_some((source, table)));
        }

        let mut floor = demand.floor.max(1);
        for (source, table) in nodes.iter().flatten().filter(|_| !has_table_locks) {
            let mut backend = cluster.check_out_internal(*source, 0).await?;
            let outcome = read_floor(&mut backend, table, demand).await;
            cluster.scratch.check_in(backend);
            floor = floor.max(outcome?);
        }

        loop {
            floor = floor.max(mark);
            let mut end = floor.saturating_add(demand.keys);
            if let Some((source, _)) = &nodes[0] {
                let mut backend = cluster.check_out_internal(*source, 0).await?;
                let outcome = reserve_on_server(&mut backend, demand, floor).await;
                cluster.scratch.check_in(backend);
                end = end.max(outcome?);
            }

            let block = end - demand.keys..end;
            mark = self.advance_mark(name, &block).await?;
            if mark <= block.start {
                return Ok(block);
            }
        }
    }

    async fn read_marks(&self) -> Result<Marks, ChangeError> {
        match (&self.options.logs, &self.options.data) {
            (Some(logs), _) => {
                logs.open(SEQUENCE_LOG).await?;
                read_record(logs, SEQUENCE_LOG).await
            }
            (None, Some(directory)) => Ok(read_file(directory, FILE_NAME)?.unwrap_or_default()),
            (None, None) => Ok(Marks::new()),
        }
    }

    /// Raises a mark to the end of a block, and returns its previous value. The block is free only
    /// if that is not above its start.
    async fn advance_mark(&self, name: &str, block: &Range<u64>) -> Result<u64, ChangeError> {
        let advance = |marks: &mut Marks| {
            let mark = marks.entry(name.to_owned()).or_default();
            std::mem::replace(mark, block.end.max(*mark))
        };
        let _editing = self.reservations.marks.lock().await;
        if let Some(logs) = &self.options.logs {
            return edit_record(logs, SEQUENCE_LOG, advance).await;
        }

        let mut marks = self.read_marks().await?;
        let previous = advance(&mut marks);
        if let Some(directory) = &self.options.data {
            write_file(directory, FILE_NAME, &marks)?;
        }
        Ok(previous)
    }
}
