//! The passes over all rows, in chunks of the primary key.

use std::collections::BTreeSet;

use bytes::Bytes;
use diwan_core_clock::unix_ms;
use tokio::time::Instant;

use super::checkpoint::{Cursor, Pass};
use super::shard::{Chunk, ReadMode, Scan, Shard};
use super::table::{Key, Table};
use super::{MoveError, Mover, Side};

/// Number of rows in the first chunk of a table, whose rows may be large.
pub(super) const FIRST_SCAN_ROWS: usize = 64;
/// Maximum number of rows in a chunk. A writer of one of them waits until the chunk is read.
const SCAN_ROWS_MAX: usize = 8192;
const SCAN_BYTES: usize = 2 << 20;
/// Minimum number of chunks per second at the full rate, which keeps the load even.
const CHUNKS_PER_SECOND: u64 = 10;

impl<S: Shard> Mover<S> {
    /// Returns the number of rows that the rate allows without a pause.
    pub(super) fn chunk_rows_max(&self) -> u64 {
        (self.shards.record.rows_per_second_max / CHUNKS_PER_SECOND).max(1)
    }

    fn side_of(&self, pass: Pass) -> Side {
        match pass {
            Pass::Copy | Pass::VerifySources => self.source_side(),
            Pass::Sweep | Pass::VerifyTargets => self.target_side(),
        }
    }

    /// Handles the next chunk of a pass, or moves on to the next table or pass.
    pub(super) async fn advance_pass(&mut self, mut cursor: Cursor) -> Result<(), MoveError> {
        let tables = self.tables.clone();
        let Some(table) = tables.get(cursor.table) else {
            return self.finish_pass(cursor.pass).await;
        };

        let side = self.side_of(cursor.pass);
        let is_read = match table.nodes[side].get(cursor.node) {
            None => {
                (cursor.table, cursor.node) = (cursor.table + 1, 0);
                self.progress.cursor = Some(cursor);
                return Ok(());
            }
            Some(_) if side == self.source_side() => cursor.node < table.source_count(side),
            Some(node) => !node.is_shared,
        };
        let chunk = if is_read {
            self.scan_chunk(table, &cursor).await?
        } else {
            Some(Chunk {
                rows: Vec::new(),
                is_last: true,
            })
        };
        let Some(Chunk { rows, is_last }) = chunk else {
            return Ok(());
        };

        if let Some(row) = rows.last() {
            cursor.after = Some(table.key_of(row));
            self.handle_chunk(&cursor, rows).await?;
        }
        // Later rows are in the binary log. Another scan would find more of them for as long as
        // clients append to the table.
        if is_last {
            (cursor.node, cursor.after) = (cursor.node + 1, None);
            self.scan_rows = FIRST_SCAN_ROWS;
        }
        self.progress.cursor = Some(cursor);
        Ok(())
    }

    async fn handle_chunk(&mut self, cursor: &Cursor, rows: Vec<Bytes>) -> Result<(), MoveError> {
        let count = rows.len() as u64;
        let place = (cursor.table, cursor.node);
        match cursor.pass {
            Pass::Sweep => {
                let (keys, _) = self.remove_strays(place, &rows).await?;
                return self.sync(keys).await;
            }
            Pass::Copy => self.replace(place, &[], rows).await?,
            Pass::VerifySources => self.verify_source_rows(place, &rows).await?,
            Pass::VerifyTargets => self.verify_target_rows(place, &rows).await?,
        }

        self.step_rows += count;
        self.progress.rows_done += count;
        Ok(())
    }

    /// Returns the next rows, or `None` if they are locked.
    async fn scan_chunk(
        &mut self,
        table: &Table,
        cursor: &Cursor,
    ) -> Result<Option<Chunk>, MoveError> {
        let started = Instant::now();
        // The copy needs locks, because a branch that was prepared before the first log position
        // commits without another event.
        let mode = match cursor.pass {
            Pass::Copy if self.scan_rows == 1 && self.may_wait_at <= started => ReadMode::Waiting,
            Pass::Copy => ReadMode::Locking,
            _ => ReadMode::Committed,
        };
        let scan = Scan {
            after: cursor.after.as_deref(),
            limit: self.scan_rows,
            mode,
        };

        let side = self.side_of(cursor.pass);
        let (physical, connection) = self.physical(table, side, cursor.node);
        let outcome = connection.scan(&physical, scan).await;
        if mode == ReadMode::Waiting {
            self.note_wait(started);
        }

        match outcome {
            Ok(chunk) => {
                let bytes = chunk.rows.iter().map(Bytes::len).sum::<usize>();
                let fitting_rows = SCAN_BYTES * chunk.rows.len() / bytes.max(1);
                self.scan_rows = (2 * self.scan_rows)
                    .min(fitting_rows)
                    .min(self.chunk_rows_max() as usize)
                    .clamp(1, SCAN_ROWS_MAX);
                Ok(Some(chunk))
            }
            Err(MoveError::Locked) => {
                if self.scan_rows == 1 {
                    let node = &table.nodes[side][cursor.node];
                    self.yields_to = Some(format!("a transaction that locks a row of {node}"));
                }
                self.scan_rows = self.scan_rows.div_ceil(4);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Deletes the rows of a target that no row of the sources can have put there. Returns the keys
    /// of the other rows, and those of the deleted ones.
    pub(super) async fn remove_strays(
        &mut self,
        (table_index, target): (usize, usize),
        rows: &[Bytes],
    ) -> Result<(BTreeSet<Key>, Vec<Vec<u8>>), MoveError> {
        let tables = self.tables.clone();
        let table = &tables[table_index];
        let side = self.target_side();

        let mut keys = BTreeSet::new();
        let mut strays = Vec::new();
        for row in rows {
            let values = table.key_of(row);
            let targets = table.targets(side, &values).unwrap_or_default();
            match table.route(side.other(), &values) {
                Ok(node) if targets.contains(&target) => {
                    keys.insert(Key {
                        table: table_index,
                        node,
                        values,
                    });
                }
                _ => strays.push(values),
            }
        }

        if !strays.is_empty() {
            let deleted: Vec<&[u8]> = strays.iter().map(Vec::as_slice).collect();
            let (physical, connection) = self.physical(table, side, target);
            connection.write(&physical, &deleted, &[]).await?;
        }
        Ok((keys, strays))
    }

    async fn finish_pass(&mut self, pass: Pass) -> Result<(), MoveError> {
        match pass {
            Pass::Sweep => self.start_pass(Pass::Copy),
            Pass::VerifySources => self.progress.cursor = Some(Cursor::start(Pass::VerifyTargets)),
            Pass::Copy => self.progress.cursor = None,
            Pass::VerifyTargets => {
                self.progress.cursor = None;
                self.progress.verified_ms = Some(unix_ms());
            }
        }
        self.store_progress().await
    }
}
