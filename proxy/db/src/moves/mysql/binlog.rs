//! The stream of a server's binary log, from which only the keys of changed rows are taken.
//! Source: mysql/mysql-server:sql/rpl_binlog_sender.cc

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use diwan_core_random::random;
use diwan_proxy_sharding::{TableChange, find_changed_table};
use diwan_wire_mysql::write_text_row;
use mysql_common::Value;
use mysql_common::binlog::EventStreamReader;
use mysql_common::binlog::consts::BinlogVersion;
use mysql_common::binlog::events::{Event, EventData, RowsEventData};
use mysql_common::binlog::row::BinlogRow;
use mysql_common::binlog::value::BinlogValue;
use tokio::time::timeout;

use super::primary::{Primary, REQUEST_TIMEOUT, connect_backend};
use crate::backend::{Backend, BackendError};
use crate::moves::MoveError;
use crate::moves::shard::{Changes, LogPosition, WatchedTable};
use crate::moves::table::{Key, Table};

const COM_BINLOG_DUMP: u8 = 0x12;
/// Declares that the client understands checksums and MariaDB's own events. Heartbeats let the
/// server notice a closed connection.
const DUMP_SETTINGS: &str = "SET @master_binlog_checksum = 'NONE', \
    @source_binlog_checksum = 'NONE', @mariadb_slave_capability = 4, \
    @master_heartbeat_period = 5000000000, @source_heartbeat_period = 5000000000";
/// `ER_MASTER_FATAL_ERROR_READING_BINLOG`, which a purged file also causes.
const UNREADABLE_LOG: u16 = 1236;

const HEADER_BYTES: usize = 19;
const ROTATE_EVENT: u8 = 4;
const HEARTBEAT_EVENTS: [u8; 2] = [27, 41];
/// The events that MariaDB writes with `log_bin_compress`.
const COMPRESSED_EVENTS: std::ops::RangeInclusive<u8> = 165..=171;

/// Number of keys or of bytes after which a read returns.
const READ_KEYS: usize = 5000;
const READ_BYTES: usize = 32 << 20;

/// The end of the advice in each error that needs a new copy.
const COPY_AGAIN: &str = "then run `diwan db move start --copy-again`";

/// Returns a position in a form that can be compared with others of its server.
fn sort_key(position: &LogPosition) -> (u64, u64) {
    let number = position.file.rsplit('.').next().unwrap_or_default();
    (number.parse().unwrap_or(0), position.offset)
}

pub(in crate::moves) struct LogReader {
    backend: Backend,
    decoder: Decoder,
}

/// The state of the stream, without its connection.
struct Decoder {
    label: String,
    database: String,
    is_durable: bool,
    events: EventStreamReader,
    /// The end of the last event.
    position: LogPosition,
    /// The end of the last transaction or statement.
    resume_at: LogPosition,
    /// Whether the server has written the last event of the file in an orderly shutdown.
    is_stopped: bool,
}

#[derive(Debug, thiserror::Error)]
enum DecodeError {
    #[error(transparent)]
    Malformed(#[from] io::Error),
    #[error(transparent)]
    Move(#[from] MoveError),
}

impl LogReader {
    /// Requests the log from a position, and waits for the server to accept that.
    pub(in crate::moves) async fn open(
        primary: &Primary,
        from: &LogPosition,
    ) -> Result<Self, MoveError> {
        // A server ends the stream of another client with the same ID.
        let server_id = random() as u32 | 1 << 31;
        let request = [
            &[COM_BINLOG_DUMP][..],
            &(from.offset as u32).to_le_bytes(),
            &[0, 0],
            &server_id.to_le_bytes(),
            from.file.as_bytes(),
        ]
        .concat();

        let connect = async {
            let mut backend = connect_backend(&primary.source).await?;
            let identity = format!("SELECT {}", crate::cluster::SERVER_IDENTITY);
            if backend.query_control_row(&identity).await? != [primary.identity.clone()] {
                let name = backend.name;
                let reason = "the address leads to another server".into();
                return Err(BackendError::Unavailable { name, reason });
            }
            backend.run_control(&[DUMP_SETTINGS]).await?;
            backend.accept_any_packet_size();
            backend.send(&request).await?;
            Ok(backend)
        };

        let mut reader = Self {
            backend: connect
                .await
                .map_err(|error| primary.convert_error(error))?,
            decoder: Decoder {
                label: primary.label.clone(),
                database: primary.source.database.clone(),
                is_durable: primary.is_durable,
                events: EventStreamReader::new(BinlogVersion::Version4),
                position: from.clone(),
                resume_at: from.clone(),
                is_stopped: false,
            },
        };
        // The first event only repeats the requested position.
        reader.next_event().await?;
        Ok(reader)
    }

    async fn next_event(&mut self) -> Result<bytes::Bytes, MoveError> {
        let label = &self.decoder.label;
        let name = self.backend.name.clone();
        let lost = |reason: &str| BackendError::Lost {
            name,
            reason: reason.into(),
        };

        let error = match timeout(REQUEST_TIMEOUT, self.backend.next_packet()).await {
            Ok(Ok(packet)) if packet.first() == Some(&0) => return Ok(packet.slice(1..)),
            Ok(Ok(_)) => lost("the server has ended its binary log"),
            Ok(Err(error)) if error.error_number() == Some(UNREADABLE_LOG) => {
                let cause = format!("the binary log of {label} is purged or unreadable: {error}");
                return Err(MoveError::LogGap(cause));
            }
            Ok(Err(error)) => error,
            Err(_) => lost("no event of the binary log has arrived"),
        };
        Err(MoveError::Server {
            shard: label.clone(),
            error,
        })
    }

    pub(super) async fn read(
        &mut self,
        until: &LogPosition,
        watched: &[WatchedTable<'_>],
    ) -> Result<Changes, MoveError> {
        if sort_key(until) < sort_key(&self.decoder.resume_at) {
            let cause = format!("the binary log of {} has been reset", self.decoder.label);
            return Err(MoveError::LogGap(cause));
        }

        let mut keys = Vec::new();
        let mut bytes = 0;
        let is_complete = |decoder: &Decoder| sort_key(&decoder.position) >= sort_key(until);
        while !is_complete(&self.decoder) && keys.len() < READ_KEYS && bytes < READ_BYTES {
            let event = self.next_event().await?;
            bytes += event.len();
            self.decoder.decode(&event, watched, &mut keys)?;
        }

        Ok(Changes {
            keys,
            resume_at: self.decoder.resume_at.clone(),
            is_complete: is_complete(&self.decoder),
        })
    }
}

impl Decoder {
    fn refuse(&self, cause: &str) -> MoveError {
        MoveError::Refused(format!("{}: {cause}, and {COPY_AGAIN}", self.label))
    }

    fn decode(
        &mut self,
        event: &[u8],
        watched: &[WatchedTable<'_>],
        keys: &mut Vec<Key>,
    ) -> Result<(), MoveError> {
        // The library panics on some malformed events.
        let outcome = catch_unwind(AssertUnwindSafe(|| self.try_decode(event, watched, keys)));
        let cause = match outcome {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(DecodeError::Move(error))) => return Err(error),
            Ok(Err(DecodeError::Malformed(error))) => error.to_string(),
            Err(_) => "it is malformed".to_owned(),
        };

        let LogPosition { file, offset, .. } = &self.position;
        Err(self.refuse(&format!(
            "cannot decode the event at {file}:{offset} ({cause}). Report this"
        )))
    }

    fn try_decode(
        &mut self,
        bytes: &[u8],
        watched: &[WatchedTable<'_>],
        keys: &mut Vec<Key>,
    ) -> Result<(), DecodeError> {
        // The header has a time, the type, a server ID, the length, the end position and flags.
        let header = bytes
            .first_chunk::<HEADER_BYTES>()
            .ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;
        let number = |at: usize| u32::from_le_bytes([0, 1, 2, 3].map(|byte| header[at + byte]));
        let kind = header[4];
        let length = number(9);
        let end = number(13);
        if HEARTBEAT_EVENTS.contains(&kind) {
            return Ok(());
        }
        if COMPRESSED_EVENTS.contains(&kind) {
            return Err(self
                .refuse("its log has compressed events. Set log_bin_compress to OFF")
                .into());
        }
        if length as usize != bytes.len() {
            return Err(io::Error::other("its length is wrong").into());
        }

        let Some(event) = self.events.read(bytes)? else {
            return Ok(());
        };
        let ends_group = self.handle(&event, watched, keys)?;

        // An event that the server makes up for the stream has no position. The others have only
        // its low 32 bits, and a request cannot name a higher one.
        if end != 0 && kind != ROTATE_EVENT {
            self.position.offset += u64::from(end.wrapping_sub(self.position.offset as u32));
        }
        if ends_group && u32::try_from(self.position.offset).is_ok() {
            self.resume_at = self.position.clone();
        }
        Ok(())
    }

    /// Returns whether a stream can start after the event.
    fn handle(
        &mut self,
        event: &Event,
        watched: &[WatchedTable<'_>],
        keys: &mut Vec<Key>,
    ) -> Result<bool, DecodeError> {
        // These events are frequent or large, and not needed.
        const SKIPPED_EVENTS: [u8; 6] = [19, 29, 33, 34, 35, 42];
        if SKIPPED_EVENTS.contains(&event.header().event_type_raw()) {
            return Ok(false);
        }

        match event.read_data()? {
            Some(EventData::RowsEvent(rows)) => self.add_keys(&rows, watched, keys)?,
            Some(EventData::XidEvent(_) | EventData::XaPrepareLogEvent(_)) => return Ok(true),
            Some(EventData::QueryEvent(query)) => {
                self.check_statement(query.query_raw(), query.schema_raw(), watched)?;
                return Ok(true);
            }
            Some(EventData::ExecuteLoadQueryEvent(load)) => {
                self.check_statement(load.query_raw(), load.schema_raw(), watched)?;
            }
            Some(EventData::TransactionPayloadEvent(payload)) => {
                let mut stream = payload.decompressed()?;
                while let Some(inner) = self.events.read_decompressed(&mut stream)? {
                    self.handle(&inner, watched, keys)?;
                }
                return Ok(true);
            }
            Some(EventData::StopEvent) => self.is_stopped = true,
            Some(EventData::RotateEvent(rotate)) => {
                let is_logged = event.header().log_pos() != 0;
                self.enter_file(&rotate.name(), is_logged)?;
                return Ok(true);
            }
            Some(EventData::IncidentEvent(_)) => {
                let cause = format!("{} reports that its binary log lacks changes", self.label);
                return Err(MoveError::LogGap(cause).into());
            }
            _ => {}
        }
        Ok(false)
    }

    /// Moves on to a file. `is_logged` tells whether the previous one has announced it.
    fn enter_file(&mut self, file: &str, is_logged: bool) -> Result<(), MoveError> {
        if file == self.position.file {
            return Ok(());
        }
        if !is_logged && !self.is_stopped && !self.is_durable {
            return Err(MoveError::LogGap(format!(
                "{} has crashed, and does not sync its logs at each commit",
                self.label
            )));
        }

        self.is_stopped = false;
        file.clone_into(&mut self.position.file);
        // A file starts with four magic bytes.
        self.position.offset = 4;
        Ok(())
    }

    fn is_own_database(&self, name: &[u8]) -> bool {
        name.eq_ignore_ascii_case(self.database.as_bytes())
    }

    /// Fails if a statement has changed a watched table.
    fn check_statement(
        &self,
        sql: &[u8],
        default_database: &[u8],
        watched: &[WatchedTable<'_>],
    ) -> Result<(), MoveError> {
        if sql == b"BEGIN" || sql.starts_with(b"XA ") {
            return Ok(());
        }

        let tables: Vec<&str> = watched.iter().map(|table| &*table.physical.name).collect();
        let database = (&*self.database, self.is_own_database(default_database));
        match find_changed_table(sql, database, &tables) {
            None => Ok(()),
            Some((table, TableChange::Definition)) => Err(self.refuse(&format!(
                "a client has run DDL on {table}. Give its copies the same definition"
            ))),
            Some((table, TableChange::Rows)) => Err(self.refuse(&format!(
                "a change of {table} was logged as a statement. Reconnect the clients whose \
                 binlog_format is not ROW"
            ))),
        }
    }

    fn add_keys(
        &self,
        rows: &RowsEventData<'_>,
        watched: &[WatchedTable<'_>],
        keys: &mut Vec<Key>,
    ) -> Result<(), DecodeError> {
        let map = self
            .events
            .get_tme(rows.table_id())
            .ok_or_else(|| io::Error::other("its table is unknown"))?;
        let is_named = |table: &&WatchedTable<'_>| {
            let name = table.physical.name.as_bytes();
            name.eq_ignore_ascii_case(map.table_name_raw())
        };
        let Some(watched) = watched
            .iter()
            .find(is_named)
            .filter(|_| self.is_own_database(map.database_name_raw()))
        else {
            return Ok(());
        };

        let name = &watched.physical.name;
        for images in rows.rows(map) {
            let (before, after) = images?;
            for row in before.iter().chain(&after) {
                if row.len() as u64 != rows.num_columns() {
                    let cause = format!(
                        "a logged row of {name} lacks columns. Set binlog_row_image to FULL"
                    );
                    return Err(self.refuse(&cause).into());
                }

                let Some(values) = key_values(watched.physical.table, row) else {
                    let cause =
                        format!("{name} has been changed. Give its copies the same definition");
                    return Err(self.refuse(&cause).into());
                };
                let (table, node) = watched.indexes;
                let key = Key {
                    table,
                    node,
                    values,
                };
                if keys.last() != Some(&key) {
                    keys.push(key);
                }
            }
        }
        Ok(())
    }
}

/// Returns the key of a logged row, or `None` if the row does not fit the table.
fn key_values(table: &Table, row: &BinlogRow) -> Option<Vec<u8>> {
    let mut texts = Vec::new();
    for column in &table.columns[..table.key_columns] {
        texts.push(match row.as_ref(column.position)? {
            BinlogValue::Value(Value::NULL) => None,
            BinlogValue::Value(value) => Some(column.kind.logged_text(value)?),
            _ => return None,
        });
    }
    let values: Vec<Option<&[u8]>> = texts.iter().map(Option::as_deref).collect();
    Some(write_text_row(&values))
}
