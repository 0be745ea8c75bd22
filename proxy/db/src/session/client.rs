//! Writing of responses to a client.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use diwan_proxy_sharding::{Column, Format, LogicalNames, write_row};
use diwan_wire_mysql::{
    Capabilities, OkPacket, ServerError, ServerStatus, SessionChange, write_column_count,
};

use super::cursor::Cursor;
use super::federation::ScratchConnection;
use super::result_filter::ResultFilter;
use crate::packets::PacketStream;

/// System variables whose changes MariaDB reports to clients by default. Source:
/// MariaDB/server:sql/sys_vars.cc, session_track_system_variables
const TRACKED_VARIABLES: [&[u8]; 5] = [
    b"autocommit",
    b"character_set_client",
    b"character_set_connection",
    b"character_set_results",
    b"time_zone",
];
/// Status flags that the proxy sets from its session state instead of copying them from a server.
const PROXY_STATUS_FLAGS: u16 = ServerStatus::IN_TRANSACTION
    | ServerStatus::AUTOCOMMIT
    | ServerStatus::READ_ONLY
    | ServerStatus::MORE_RESULTS
    | ServerStatus::NO_BACKSLASH_ESCAPES
    | ServerStatus::ANSI_QUOTES;
const VAR_STRING: u8 = 253;
const LONGLONG: u8 = 8;
const BINARY: u16 = 63;
const UTF8MB4: u16 = 45;

/// Kind of packet that terminates a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResponseEnd {
    /// An OK packet for a response without a result set.
    Ok,
    /// The end of a result set.
    Rows,
}

/// A destination for columns and rows other than the client.
pub(crate) enum RowSink {
    Cursor(Box<Cursor>),
    /// A temporary table of a federated query.
    Table(Box<ScratchConnection>),
}

/// A client's connection and its response state.
pub(crate) struct Client {
    pub(crate) packets: PacketStream,
    pub(crate) capabilities: u32,
    /// Whether the client has negotiated MariaDB's extended metadata.
    pub(crate) has_extended_metadata: bool,
    /// The decryption and masking of the current result. It does not apply to a sink.
    pub(crate) filter: Option<Box<ResultFilter>>,
    /// The [`PROXY_STATUS_FLAGS`] status flags to send in the next responses.
    pub(crate) status: u16,
    /// Variables that the client asked to track in addition to [`TRACKED_VARIABLES`].
    pub(crate) tracked: Vec<Vec<u8>>,
    /// The destination of columns and rows while they must not reach the client.
    pub(crate) sink: Option<RowSink>,
    /// The logical names of the current statement's database.
    pub(crate) names: Arc<LogicalNames>,
    /// Number of result sets that have been started.
    pub(crate) results: u64,
    /// Number of rows in the most recent result set.
    pub(crate) rows: u64,
}

impl Client {
    fn has_capability(&self, capability: u32) -> bool {
        self.capabilities & capability != 0
    }

    /// Writes the column count and the column definitions of a result set.
    pub(crate) async fn write_columns(
        &mut self,
        definitions: &[impl AsRef<[u8]>],
    ) -> io::Result<()> {
        (self.results, self.rows) = (self.results + 1, 0);
        match &mut self.sink {
            Some(RowSink::Cursor(cursor)) => {
                cursor.columns = definitions
                    .iter()
                    .map(|item| item.as_ref().to_vec())
                    .collect()
            }
            Some(RowSink::Table(scratch)) => scratch.set_columns(definitions),
            None => match self
                .filter
                .as_mut()
                .map(|filter| filter.filter_columns(definitions))
            {
                None => self.start_result(definitions),
                Some(Ok(converted)) => self.start_result(&converted),
                // The filter keeps the error until the statement has finished.
                Some(Err(_)) => {}
            },
        }

        self.packets.flush_if_full().await
    }

    fn start_result(&mut self, definitions: &[impl AsRef<[u8]>]) {
        self.packets.write(&write_column_count(definitions.len()));
        self.write_definitions(definitions);
    }

    /// Writes one column definition, with logical names.
    pub(crate) fn write_definition(&mut self, definition: &[u8]) {
        self.write_definition_with_suffix(definition, &[]);
    }

    /// Writes a column definition for `COM_FIELD_LIST`, with NULL as the column's default value.
    pub(crate) fn write_field_definition(&mut self, definition: &[u8]) {
        self.write_definition_with_suffix(definition, &[0xfb]);
    }

    fn write_definition_with_suffix(&mut self, definition: &[u8], suffix: &[u8]) {
        self.packets.write_with(|out| {
            let start = out.len();
            if self.names.is_empty() {
                out.extend_from_slice(definition);
            } else {
                self.names.write_column(definition, out);
            }

            Column::negotiate_extended(out, start, self.has_extended_metadata);
            out.extend_from_slice(suffix);
        });
    }

    /// Writes column or parameter definitions without the preceding count.
    pub(crate) fn write_definitions(&mut self, definitions: &[impl AsRef<[u8]>]) {
        for definition in definitions {
            self.write_definition(definition.as_ref());
        }
        if !definitions.is_empty() && !self.has_capability(Capabilities::DEPRECATE_EOF) {
            let done = OkPacket {
                status: self.status & !ServerStatus::MORE_RESULTS,
                ..OkPacket::default()
            };
            self.packets.write(&done.write_eof());
        }
    }

    pub(crate) async fn write_row(&mut self, row: &Bytes) -> io::Result<()> {
        self.rows += 1;
        match &mut self.sink {
            Some(RowSink::Cursor(cursor)) => cursor.push(row).await,
            Some(RowSink::Table(scratch)) => {
                // Nothing is written to the client for a long time, so check that it is still there.
                if scratch.push(row).await && self.packets.is_closed().await {
                    return Err(io::ErrorKind::ConnectionAborted.into());
                }
            }
            None => match self.filter.as_mut().map(|filter| filter.filter_row(row)) {
                None => self.packets.write(row),
                Some(Some(converted)) => self.packets.write(&converted),
                Some(None) => {}
            },
        }
        self.packets.flush_if_full().await
    }

    /// Returns whether further rows of the current result would be discarded.
    pub(crate) fn is_full(&self) -> bool {
        matches!(&self.sink, Some(RowSink::Table(scratch)) if scratch.has_failed())
    }

    /// Writes the final packet of a response, using the server's status except for the flags that
    /// the proxy manages.
    pub(crate) fn write_end(&mut self, ending: ResponseEnd, mut done: OkPacket) {
        if self.sink.is_some()
            || self
                .filter
                .as_ref()
                .is_some_and(|filter| filter.check_failure().is_err())
        {
            return;
        }

        done.status = done.status & !PROXY_STATUS_FLAGS | self.status & PROXY_STATUS_FLAGS;
        done.changes.retain(|change| match change {
            SessionChange::Variable(name, _) => {
                TRACKED_VARIABLES.contains(&&**name)
                    || self.tracked.iter().any(|item| item == name || item == b"*")
            }
            SessionChange::Schema(_) => true,
            _ => false,
        });

        let tracks = self.has_capability(Capabilities::SESSION_TRACK);
        let payload = match ending {
            ResponseEnd::Ok => done.write(false, tracks),
            ResponseEnd::Rows if self.has_capability(Capabilities::DEPRECATE_EOF) => {
                done.write(true, tracks)
            }
            ResponseEnd::Rows => done.write_eof(),
        };
        self.packets.write(&payload);
    }

    pub(crate) fn write_error(&mut self, error: &ServerError) {
        self.packets.write(&error.write());
    }

    /// Writes the columns and rows of a result set that the proxy generates. Each column has a name
    /// and is either an integer or a string.
    pub(crate) async fn write_table(
        &mut self,
        columns: &[(&str, bool)],
        rows: &[Vec<Option<Vec<u8>>>],
        format: Format,
    ) -> io::Result<()> {
        let column = |(name, is_number): &(&str, bool)| Column {
            name: name.as_bytes().to_vec(),
            collation: if *is_number { BINARY } else { UTF8MB4 },
            length: if *is_number { 21 } else { 4096 },
            kind: if *is_number { LONGLONG } else { VAR_STRING },
            ..Column::default()
        };

        let columns: Vec<Column> = columns.iter().map(column).collect();
        self.write_columns(&columns.iter().map(Column::write).collect::<Vec<_>>())
            .await?;
        for row in rows {
            self.write_row(&write_row(row, &columns, format).into())
                .await?;
        }
        Ok(())
    }
}
