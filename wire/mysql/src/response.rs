//! The server's responses to commands.

use crate::reader::{
    MalformedPacket, PayloadReader, write_length_encoded_bytes, write_length_encoded_int,
};

/// Server status flags, sent at the end of each response. Source:
/// MariaDB/server:include/mysql_com.h, SERVER_STATUS_*
pub struct ServerStatus;

impl ServerStatus {
    /// A transaction is open.
    pub const IN_TRANSACTION: u16 = 1;
    /// Autocommit is enabled.
    pub const AUTOCOMMIT: u16 = 1 << 1;
    /// Another result of the same command follows.
    pub const MORE_RESULTS: u16 = 1 << 3;
    /// A cursor is open.
    pub const CURSOR_EXISTS: u16 = 1 << 6;
    /// The cursor has no more rows.
    pub const LAST_ROW_SENT: u16 = 1 << 7;
    /// `sql_mode` has NO_BACKSLASH_ESCAPES.
    pub const NO_BACKSLASH_ESCAPES: u16 = 1 << 9;
    /// The open transaction is read-only.
    pub const READ_ONLY: u16 = 1 << 13;
    /// The packet contains session state changes.
    pub const STATE_CHANGED: u16 = 1 << 14;
    /// `sql_mode` has ANSI_QUOTES. Only MariaDB sets this flag.
    pub const ANSI_QUOTES: u16 = 1 << 15;
}

/// A change of session state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionChange {
    /// A system variable has a new value.
    Variable(Vec<u8>, Vec<u8>),
    /// The default database has changed.
    Schema(Vec<u8>),
    /// State of the open transaction, as eight characters that are each a letter or `_`.
    Transaction(Vec<u8>),
    /// Any other change, with its type code and data.
    Other(u8, Vec<u8>),
}

impl SessionChange {
    /// Returns whether the open transaction may have changed or locked rows. `w` marks a write to a
    /// non-transactional table, and `W` to a transactional one.
    ///
    /// Source: MariaDB/server:sql/session_tracker.cc, Transaction_state_tracker::store
    pub fn has_written(state: &[u8]) -> bool {
        state.contains(&b'w') || state.contains(&b'W')
    }
}

/// An OK packet, which completes a command or terminates a result set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OkPacket {
    /// Number of affected rows.
    pub affected_rows: u64,
    /// The first generated key.
    pub insert_id: u64,
    /// Server status flags; see [`ServerStatus`].
    pub status: u16,
    /// Number of warnings.
    pub warnings: u16,
    /// Human-readable status message.
    pub info: Vec<u8>,
    /// Changes of session state.
    pub changes: Vec<SessionChange>,
}

const VARIABLE: u8 = 0;
const SCHEMA: u8 = 1;
const TRANSACTION: u8 = 5;

impl OkPacket {
    /// Returns whether a packet terminates a result set rather than being a row. Valid only if
    /// DEPRECATE_EOF was negotiated.
    pub fn ends_rows(payload: &[u8]) -> bool {
        payload.first() == Some(&0xfe) && payload.len() < crate::PAYLOAD_BYTES_MAX
    }

    /// Parses a payload from a connection that negotiated SESSION_TRACK.
    ///
    /// # Errors
    ///
    /// Returns an error if the payload is not an OK packet.
    pub fn read(payload: &[u8]) -> Result<Self, MalformedPacket> {
        let mut reader = PayloadReader::new("OK packet", payload);
        // An OK packet that ends a result set starts with 0xfe.
        if !matches!(reader.read_uint(1)?, 0x00 | 0xfe) {
            return reader.malformed_error();
        }

        let mut packet = Self {
            affected_rows: reader.read_length_encoded_int()?,
            insert_id: reader.read_length_encoded_int()?,
            status: reader.read_uint(2)? as u16,
            warnings: reader.read_uint(2)? as u16,
            ..Self::default()
        };
        if !reader.is_empty() {
            packet.info = reader.read_length_encoded_bytes()?.to_vec();
        }

        if packet.status & ServerStatus::STATE_CHANGED != 0 && !reader.is_empty() {
            packet.changes = read_session_changes(reader.read_length_encoded_bytes()?)?;
        }

        Ok(packet)
    }

    /// Encodes an OK packet.
    ///
    /// With `ends_rows`, it terminates a result set for a client that negotiated DEPRECATE_EOF.
    /// `tracks_session` specifies whether the client negotiated SESSION_TRACK.
    pub fn write(&self, ends_rows: bool, tracks_session: bool) -> Vec<u8> {
        let mut out = vec![if ends_rows { 0xfe } else { 0x00 }];
        write_length_encoded_int(&mut out, self.affected_rows);
        write_length_encoded_int(&mut out, self.insert_id);

        let has_changes = tracks_session && !self.changes.is_empty();
        let status = if has_changes {
            self.status | ServerStatus::STATE_CHANGED
        } else {
            self.status & !ServerStatus::STATE_CHANGED
        };
        out.extend_from_slice(&status.to_le_bytes());
        out.extend_from_slice(&self.warnings.to_le_bytes());

        if has_changes || !self.info.is_empty() {
            write_length_encoded_bytes(&mut out, &self.info);
        }

        if has_changes {
            write_length_encoded_bytes(&mut out, &encode_session_changes(&self.changes));
        }

        out
    }

    /// Encodes the EOF packet that follows columns or rows, for a client that did not negotiate
    /// DEPRECATE_EOF.
    pub fn write_eof(&self) -> Vec<u8> {
        let [low, high] = self.warnings.to_le_bytes();
        let status = (self.status & !ServerStatus::STATE_CHANGED).to_le_bytes();
        vec![0xfe, low, high, status[0], status[1]]
    }
}

/// Parses the session state of an OK packet. Each change has a kind and length-encoded data.
fn read_session_changes(state: &[u8]) -> Result<Vec<SessionChange>, MalformedPacket> {
    let mut changes = Vec::new();
    let mut reader = PayloadReader::new("session state", state);
    while !reader.is_empty() {
        let kind = reader.read_uint(1)? as u8;
        let data = reader.read_length_encoded_bytes()?;
        let mut data_reader = PayloadReader::new("session state", data);
        match kind {
            VARIABLE => {
                while !data_reader.is_empty() {
                    let name = data_reader.read_length_encoded_bytes()?.to_vec();
                    let value = data_reader.read_length_encoded_bytes()?.to_vec();
                    changes.push(SessionChange::Variable(name, value));
                }
            }
            SCHEMA => {
                let name = data_reader.read_length_encoded_bytes()?.to_vec();
                changes.push(SessionChange::Schema(name));
            }
            TRANSACTION => {
                let state = data_reader.read_length_encoded_bytes()?.to_vec();
                changes.push(SessionChange::Transaction(state));
            }
            kind => changes.push(SessionChange::Other(kind, data.to_vec())),
        }
    }
    Ok(changes)
}

/// Encodes the session state of an OK packet.
fn encode_session_changes(changes: &[SessionChange]) -> Vec<u8> {
    let mut encoded_changes = Vec::new();
    for change in changes {
        let mut data = Vec::new();
        let kind = match change {
            SessionChange::Variable(name, value) => {
                write_length_encoded_bytes(&mut data, name);
                write_length_encoded_bytes(&mut data, value);
                VARIABLE
            }
            SessionChange::Schema(name) => {
                write_length_encoded_bytes(&mut data, name);
                SCHEMA
            }
            SessionChange::Transaction(state) => {
                write_length_encoded_bytes(&mut data, state);
                TRANSACTION
            }
            SessionChange::Other(kind, other_data) => {
                data.clone_from(other_data);
                *kind
            }
        };
        encoded_changes.push(kind);
        write_length_encoded_bytes(&mut encoded_changes, &data);
    }
    encoded_changes
}

/// An error packet from a server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{number} ({}): {}", String::from_utf8_lossy(.state), String::from_utf8_lossy(.text))]
pub struct ServerError {
    /// MySQL error number.
    pub number: u16,
    /// The SQL state.
    pub state: [u8; 5],
    /// Error message, in the connection's character set.
    pub text: Vec<u8>,
}

impl ServerError {
    /// Creates an error that originates in the proxy.
    pub fn new(number: u16, state: &[u8; 5], text: impl Into<String>) -> Self {
        Self {
            number,
            state: *state,
            text: text.into().into_bytes(),
        }
    }

    /// Parses a payload.
    ///
    /// # Errors
    ///
    /// Returns an error if the payload is not an error packet.
    pub fn read(payload: &[u8]) -> Result<Self, MalformedPacket> {
        let mut reader = PayloadReader::new("error packet", payload);
        if reader.read_uint(1)? != 0xff {
            return reader.malformed_error();
        }

        let number = reader.read_uint(2)? as u16;
        let rest = reader.take_rest();
        let (state, text) = match rest.split_first() {
            Some((b'#', rest)) if rest.len() >= 5 => rest.split_at(5),
            _ => (&b"HY000"[..], rest),
        };

        let mut sql_state = [0; 5];
        sql_state.copy_from_slice(state);
        Ok(Self {
            number,
            state: sql_state,
            text: text.to_vec(),
        })
    }

    /// Writes the payload.
    pub fn write(&self) -> Vec<u8> {
        let mut out = vec![0xff];
        out.extend_from_slice(&self.number.to_le_bytes());
        out.push(b'#');
        out.extend_from_slice(&self.state);
        out.extend_from_slice(&self.text);
        out
    }
}

/// Parses a row of the text protocol. `None` is NULL.
///
/// # Errors
///
/// Returns an error if the payload is not a valid row.
pub fn read_text_row(payload: &[u8]) -> Result<Vec<Option<&[u8]>>, MalformedPacket> {
    let mut reader = PayloadReader::new("row", payload);
    let mut values = Vec::new();
    while !reader.is_empty() {
        if reader.peek() == Some(0xfb) {
            reader.take(1)?;
            values.push(None);
        } else {
            values.push(Some(reader.read_length_encoded_bytes()?));
        }
    }
    Ok(values)
}

/// Encodes a row of the text protocol.
pub fn write_text_row(values: &[Option<&[u8]>]) -> Vec<u8> {
    let mut out = Vec::new();
    for value in values {
        match value {
            Some(value) => write_length_encoded_bytes(&mut out, value),
            None => out.push(0xfb),
        }
    }
    out
}

/// Parses the column count that starts a result set.
///
/// # Errors
///
/// Returns an error if the payload is not a valid column count.
pub fn read_column_count(payload: &[u8]) -> Result<usize, MalformedPacket> {
    let mut reader = PayloadReader::new("number of columns", payload);
    let count = reader.read_length_encoded_int()?;
    match usize::try_from(count) {
        Ok(count) if count <= usize::from(u16::MAX) && reader.is_empty() => Ok(count),
        _ => reader.malformed_error(),
    }
}

/// Encodes the column count that starts a result set.
pub fn write_column_count(count: usize) -> Vec<u8> {
    let mut out = Vec::new();
    write_length_encoded_int(&mut out, count as u64);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tests with packets that MariaDB 10.11.19 sends to a client with SESSION_TRACK.
    #[test]
    fn ok_packets_from_mariadb_round_trip() {
        let set_response =
            b"\x00\x00\x00\x02@\x00\x00\x00\x1e\x00\x1c\x0ctx_isolation\x0eREAD-COMMITTED";
        let packet = OkPacket::read(set_response).unwrap();
        let change = SessionChange::Variable(b"tx_isolation".to_vec(), b"READ-COMMITTED".to_vec());
        assert_eq!(packet.changes, [change]);
        assert_eq!(packet.write(false, true), set_response);

        let update_response = b"\x00\x01\x00\x03@\x00\x00(Rows matched: 1  Changed: 1  Warnings: 0\x0b\x05\t\x08T___W___";
        let packet = OkPacket::read(update_response).unwrap();
        assert_eq!((packet.affected_rows, packet.status), (1, 0x4003));
        assert_eq!(
            packet.changes,
            [SessionChange::Transaction(b"T___W___".to_vec())]
        );
        assert!(
            SessionChange::has_written(b"T___W___") && !SessionChange::has_written(b"T_R___S_")
        );
        assert_eq!(packet.write(false, true), update_response);

        let untracked_response =
            b"\x00\x01\x00\x03\x00\x00\x00(Rows matched: 1  Changed: 1  Warnings: 0";
        assert_eq!(packet.write(false, false), untracked_response);

        let end_of_rows = b"\xfe\x00\x00\x03@\x00\x00\x00\x0b\x05\t\x08T_R___S_";
        assert!(OkPacket::ends_rows(end_of_rows));
        assert_eq!(
            OkPacket::read(end_of_rows).unwrap().write(true, true),
            end_of_rows
        );
        assert_eq!(packet.write_eof(), [0xfe, 0, 0, 3, 0]);
    }

    #[test]
    fn error_packet_round_trips_with_its_sql_state() {
        let packet = b"\xff&\x04#23000Duplicate entry '1' for key 'PRIMARY'";
        let error = ServerError::read(packet).unwrap();
        assert_eq!((error.number, &error.state), (1062, b"23000"));
        assert_eq!(error.write(), packet);
        assert_eq!(
            error.to_string(),
            "1062 (23000): Duplicate entry '1' for key 'PRIMARY'"
        );
    }

    #[test]
    fn text_row_round_trips_with_values_and_nulls() {
        let row = [Some(&b"7"[..]), None, Some(b"")];
        assert_eq!(read_text_row(&write_text_row(&row)).unwrap(), row);
        assert!(read_text_row(b"\x05abc").is_err());
    }
}
