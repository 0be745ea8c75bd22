//! Server-side cursors, which buffer rows until the client fetches them.
//!
//! # Design
//!
//! MariaDB computes all rows when a cursor is opened and stores them in a temporary table. The
//! proxy does the same with an unnamed temporary file. The session can therefore run other
//! statements, and an open cursor holds no database connection.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Seek as _};
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use diwan_proxy_sharding::{Format, Plan, Rejection};
use diwan_wire_mysql::{FetchRequest, OkPacket, ServerError, ServerStatus, write_column_count};

use super::client::{ResponseEnd, RowSink};
use super::protection::StoredStatement;
use super::result_filter::ResultFilter;
use super::{CommandError, Session};
use crate::packets::PacketStream;

/// Maximum size of a cursor's rows in memory, in bytes. Further rows are written to a file.
const MEMORY_BYTES_MAX: u64 = 256 << 10;
const CURSOR_BYTES_MAX: u64 = 4 << 30;

#[derive(Default)]
pub(crate) struct Cursor {
    pub(super) columns: Vec<Vec<u8>>,
    /// The conversion of fetched rows. The stored rows are not decrypted, because they may be on disk.
    filter: Option<ResultFilter>,
    memory_rows: VecDeque<Bytes>,
    /// The rows that did not fit in memory, and a second handle to their file for rewinding.
    spill_file: Option<(PacketStream, File)>,
    /// Number of rows not yet fetched.
    rows: u64,
    bytes: u64,
    /// Error from writing the file. It is reported after all rows have been read, so that the
    /// database connections stay usable.
    failure: Option<io::Error>,
}

fn storage_error(error: &io::Error) -> ServerError {
    let directory = std::env::temp_dir();
    let text = format!(
        "cannot store the rows of a cursor in {}: {error}",
        directory.display()
    );
    ServerError::new(1114, b"HY000", text)
}

impl Cursor {
    pub(super) async fn push(&mut self, row: &[u8]) {
        self.rows += 1;
        self.bytes += (row.len() + size_of::<Bytes>()) as u64;
        if self.bytes <= MEMORY_BYTES_MAX {
            self.memory_rows.push_back(Bytes::copy_from_slice(row));
        } else if self.failure.is_none() {
            self.failure = self.spill(row).await.err();
        }
    }

    async fn spill(&mut self, row: &[u8]) -> io::Result<()> {
        if self.bytes > CURSOR_BYTES_MAX {
            return Err(io::Error::other(format!(
                "the result exceeds {CURSOR_BYTES_MAX} bytes"
            )));
        }

        let (packets, _) = match &mut self.spill_file {
            Some(spill_file) => spill_file,
            None => {
                let file = tempfile::tempfile()?;
                let stream = tokio::fs::File::from_std(file.try_clone()?);
                self.spill_file
                    .insert((PacketStream::new(Box::new(stream)), file))
            }
        };
        packets.write(row);
        packets.flush_if_full().await
    }

    /// Prepares the cursor for reading after all rows have been stored.
    async fn rewind(&mut self) -> io::Result<()> {
        match (self.failure.take(), &mut self.spill_file) {
            (Some(failure), _) => Err(failure),
            (None, Some((packets, file))) => packets.flush().await.and_then(|()| file.rewind()),
            (None, None) => Ok(()),
        }
    }

    /// Returns the next row as the client receives it.
    async fn next_filtered(&mut self) -> Result<Option<Bytes>, ServerError> {
        while let Some(row) = self.next().await? {
            let Some(filter) = &mut self.filter else {
                return Ok(Some(row));
            };
            match filter.filter_row(&row) {
                Some(converted) => return Ok(Some(converted.into())),
                None => filter.check_failure()?,
            }
        }
        Ok(None)
    }

    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, ServerError> {
        if self.rows == 0 {
            return Ok(None);
        }
        self.rows -= 1;
        match (self.memory_rows.pop_front(), &mut self.spill_file) {
            (None, Some((packets, _))) => packets
                .read()
                .await
                .map(Some)
                .map_err(|item| storage_error(&item)),
            (row, _) => Ok(row),
        }
    }
}

impl Session {
    /// Redirects result rows into a cursor until [`Self::finish_collecting`] is called. Returns the
    /// previous destination, which that call restores.
    pub(super) fn start_collecting(&mut self) -> Option<RowSink> {
        self.client.sink.replace(RowSink::Cursor(Box::default()))
    }

    pub(super) async fn finish_collecting(
        &mut self,
        previous: Option<RowSink>,
    ) -> Result<Box<Cursor>, ServerError> {
        let mut cursor = match std::mem::replace(&mut self.client.sink, previous) {
            Some(RowSink::Cursor(cursor)) => cursor,
            _ => Box::default(),
        };
        cursor
            .rewind()
            .await
            .map_err(|error| storage_error(&error))?;
        Ok(cursor)
    }

    /// Runs a query into a cursor and sends only its column definitions to the client.
    pub(super) async fn open_cursor(
        &mut self,
        plan: Result<Plan, Rejection>,
        statement: StoredStatement<'_>,
    ) -> Result<Option<Box<Cursor>>, CommandError> {
        self.clear_diagnostics();
        self.cluster.counters.statements.fetch_add(1, Relaxed);

        let previous = self.start_collecting();
        let outcome = self
            .run_or_federate(plan, &statement.sql, Some(&statement.parameters))
            .await;
        let cursor = self.finish_collecting(previous).await;
        let (ending, mut done) = self.hide_values(&statement, outcome)?;
        let mut cursor = cursor?;

        cursor.filter = statement
            .result
            .map(|rules| ResultFilter::new(rules, Format::Binary));
        if let Some(filter) = &mut cursor.filter {
            cursor.columns = filter.filter_columns(&cursor.columns)?;
        }

        if ending == ResponseEnd::Rows {
            self.client
                .packets
                .write(&write_column_count(cursor.columns.len()));
            cursor
                .columns
                .iter()
                .for_each(|item| self.client.write_definition(item));
            done.status |= ServerStatus::CURSOR_EXISTS;
        }

        self.finish_response(ending, done);
        Ok((ending == ResponseEnd::Rows).then_some(cursor))
    }

    /// Handles `COM_STMT_FETCH`. As in MariaDB, the first fetch that returns fewer rows than
    /// requested closes the cursor.
    pub(super) async fn fetch(&mut self, payload: &[u8]) -> Result<(), CommandError> {
        let fetch = FetchRequest::read(payload)?;
        let statement_id = self.prepared.resolve_id(fetch.statement);
        self.prepared.get(statement_id)?;
        let Some(mut cursor) = self.prepared.cursors.remove(&statement_id) else {
            let text = format!("The statement ({statement_id}) has no open cursor");
            return Err(ServerError::new(1421, b"HY000", text).into());
        };

        let mut done = OkPacket {
            status: ServerStatus::CURSOR_EXISTS,
            ..OkPacket::default()
        };
        for _ in 0..fetch.rows {
            let Some(row) = cursor.next_filtered().await? else {
                done.status = ServerStatus::LAST_ROW_SENT;
                break;
            };
            self.client.write_row(&row).await?;
        }

        if done.status == ServerStatus::CURSOR_EXISTS {
            self.prepared.cursors.insert(statement_id, cursor);
        }
        self.client.write_end(ResponseEnd::Rows, done);
        Ok(())
    }
}
