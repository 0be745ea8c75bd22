//! What a server answers to commands.

use crate::reader::{Malformed, Reader, write_counted, write_number};

/// The status that ends each answer: a bit for each.
/// Source: MariaDB/server:include/mysql_com.h, SERVER_STATUS_*
pub struct Status;

impl Status {
    /// A transaction is open.
    pub const IN_TRANSACTION: u16 = 1;
    /// Statements commit by themselves.
    pub const AUTOCOMMIT: u16 = 1 << 1;
    /// Another answer to the same command follows.
    pub const MORE_RESULTS: u16 = 1 << 3;
    /// Rows wait to be fetched.
    pub const CURSOR_EXISTS: u16 = 1 << 6;
    /// There are no more to be fetched.
    pub const LAST_ROW_SENT: u16 = 1 << 7;
    /// `sql_mode` has NO_BACKSLASH_ESCAPES.
    pub const NO_BACKSLASH_ESCAPES: u16 = 1 << 9;
    /// The open transaction only reads.
    pub const READ_ONLY: u16 = 1 << 13;
    /// The packet tells what has changed in the session.
    pub const STATE_CHANGED: u16 = 1 << 14;
    /// `sql_mode` has ANSI_QUOTES. Only MariaDB says so.
    pub const ANSI_QUOTES: u16 = 1 << 15;
}

/// What has changed in a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A system variable has a new value.
    Variable(Vec<u8>, Vec<u8>),
    /// Another database is in use.
    Schema(Vec<u8>),
    /// What the open transaction has done: a letter or `_` in each of eight places.
    Transaction(Vec<u8>),
    /// Something else: its number and data.
    Other(u8, Vec<u8>),
}

impl Change {
    /// Whether the open transaction may have changed rows, or locked some: `w` for tables without transactions, `W` for others.
    /// Source: MariaDB/server:sql/session_tracker.cc, Transaction_state_tracker::store
    pub fn has_written(state: &[u8]) -> bool {
        state.contains(&b'w') || state.contains(&b'W')
    }
}

/// A command is done: an OK packet, or the one that ends rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Done {
    /// Rows that were changed.
    pub affected_rows: u64,
    /// The first generated key.
    pub insert_id: u64,
    /// Bits of [`Status`].
    pub status: u16,
    /// How many warnings there are.
    pub warnings: u16,
    /// For people.
    pub info: Vec<u8>,
    /// What has changed in the session.
    pub changes: Vec<Change>,
}

const VARIABLE: u8 = 0;
const SCHEMA: u8 = 1;
const TRANSACTION: u8 = 5;

impl Done {
    /// Whether a packet that may also be a row is the end of rows. Only for connections that have agreed on DEPRECATE_EOF.
    pub fn ends_rows(payload: &[u8]) -> bool {
        payload.first() == Some(&0xfe) && payload.len() < crate::PAYLOAD_BYTES_MAX
    }

    /// Reads the payload of a connection that has agreed on SESSION_TRACK.
    /// # Errors
    /// It is another packet.
    pub fn read(payload: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new("OK packet", payload);
        if !matches!(reader.number(1)?, 0x00 | 0xfe) {
            return reader.fail();
        }
        let mut done = Self {
            affected_rows: reader.counted_number()?,
            insert_id: reader.counted_number()?,
            status: reader.number(2)? as u16,
            warnings: reader.number(2)? as u16,
            ..Self::default()
        };
        if !reader.is_empty() {
            done.info = reader.counted()?.to_vec();
        }
        if done.status & Status::STATE_CHANGED != 0 && !reader.is_empty() {
            let mut changes = Reader::new("session state", reader.counted()?);
            while !changes.is_empty() {
                let kind = changes.number(1)? as u8;
                let data = changes.counted()?;
                let mut data_reader = Reader::new("session state", data);
                match kind {
                    VARIABLE => {
                        while !data_reader.is_empty() {
                            let name = data_reader.counted()?.to_vec();
                            let value = data_reader.counted()?.to_vec();
                            done.changes.push(Change::Variable(name, value));
                        }
                    }
                    SCHEMA => {
                        let name = data_reader.counted()?.to_vec();
                        done.changes.push(Change::Schema(name));
                    }
                    TRANSACTION => {
                        let state = data_reader.counted()?.to_vec();
                        done.changes.push(Change::Transaction(state));
                    }
                    kind => done.changes.push(Change::Other(kind, data.to_vec())),
                }
            }
        }
        Ok(done)
    }

    /// Writes an OK packet, or with `ends_rows` the end of rows as those clients want it that have agreed on DEPRECATE_EOF.
    /// `tracks` says whether the client has agreed on SESSION_TRACK.
    pub fn write(&self, ends_rows: bool, tracks: bool) -> Vec<u8> {
        let mut out = vec![if ends_rows { 0xfe } else { 0x00 }];
        write_number(&mut out, self.affected_rows);
        write_number(&mut out, self.insert_id);
        let has_changes = tracks && !self.changes.is_empty();
        let status = if has_changes {
            self.status | Status::STATE_CHANGED
        } else {
            self.status & !Status::STATE_CHANGED
        };
        out.extend_from_slice(&status.to_le_bytes());
        out.extend_from_slice(&self.warnings.to_le_bytes());
        if has_changes || !self.info.is_empty() {
            write_counted(&mut out, &self.info);
        }
        if has_changes {
            let mut all = Vec::new();
            for change in &self.changes {
                let mut data = Vec::new();
                let kind = match change {
                    Change::Variable(name, value) => {
                        write_counted(&mut data, name);
                        write_counted(&mut data, value);
                        VARIABLE
                    }
                    Change::Schema(name) => {
                        write_counted(&mut data, name);
                        SCHEMA
                    }
                    Change::Transaction(state) => {
                        write_counted(&mut data, state);
                        TRANSACTION
                    }
                    Change::Other(kind, other) => {
                        data.clone_from(other);
                        *kind
                    }
                };
                all.push(kind);
                write_counted(&mut all, &data);
            }
            write_counted(&mut out, &all);
        }
        out
    }

    /// Writes the end of columns or rows for a client that has not agreed on DEPRECATE_EOF.
    pub fn write_eof(&self) -> Vec<u8> {
        let [low, high] = self.warnings.to_le_bytes();
        let status = (self.status & !Status::STATE_CHANGED).to_le_bytes();
        vec![0xfe, low, high, status[0], status[1]]
    }
}

/// An error that a server tells.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{number} ({}): {}", String::from_utf8_lossy(.state), String::from_utf8_lossy(.text))]
pub struct ServerError {
    /// MySQL's number of it.
    pub number: u16,
    /// The SQL state.
    pub state: [u8; 5],
    /// What is said, in the connection's character set.
    pub text: Vec<u8>,
}

impl ServerError {
    /// An error of the proxy's own.
    pub fn new(number: u16, state: &[u8; 5], text: impl Into<String>) -> Self {
        Self {
            number,
            state: *state,
            text: text.into().into_bytes(),
        }
    }

    /// Reads a payload.
    /// # Errors
    /// It is another packet.
    pub fn read(payload: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new("error packet", payload);
        if reader.number(1)? != 0xff {
            return reader.fail();
        }
        let number = reader.number(2)? as u16;
        let rest = reader.rest();
        let (state, text) = match rest.split_first() {
            Some((b'#', rest)) if rest.len() >= 5 => rest.split_at(5),
            _ => (&b"HY000"[..], rest),
        };
        let mut own = [0; 5];
        own.copy_from_slice(state);
        Ok(Self {
            number,
            state: own,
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

/// The values of a row as COM_QUERY gets them. None is NULL.
/// # Errors
/// It is another packet.
pub fn read_text_row(payload: &[u8]) -> Result<Vec<Option<&[u8]>>, Malformed> {
    let mut reader = Reader::new("row", payload);
    let mut values = Vec::new();
    while !reader.is_empty() {
        if reader.peek() == Some(0xfb) {
            reader.take(1)?;
            values.push(None);
        } else {
            values.push(Some(reader.counted()?));
        }
    }
    Ok(values)
}

/// Writes a row as COM_QUERY gets it.
pub fn write_text_row(values: &[Option<&[u8]>]) -> Vec<u8> {
    let mut out = Vec::new();
    for value in values {
        match value {
            Some(value) => write_counted(&mut out, value),
            None => out.push(0xfb),
        }
    }
    out
}

/// How many columns an answer has that begins with this payload.
/// # Errors
/// It is another packet.
pub fn read_column_count(payload: &[u8]) -> Result<usize, Malformed> {
    let mut reader = Reader::new("number of columns", payload);
    let count = reader.counted_number()?;
    match usize::try_from(count) {
        Ok(count) if count <= 4096 && reader.is_empty() => Ok(count),
        _ => reader.fail(),
    }
}

/// Writes how many columns follow.
pub fn write_column_count(count: usize) -> Vec<u8> {
    let mut out = Vec::new();
    write_number(&mut out, count as u64);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What MariaDB 10.11.19 sends to a client with SESSION_TRACK.
    #[test]
    fn answers_of_mariadb_are_read_and_written() {
        let set = b"\x00\x00\x00\x02@\x00\x00\x00\x1e\x00\x1c\x0ctx_isolation\x0eREAD-COMMITTED";
        let done = Done::read(set).unwrap();
        let change = Change::Variable(b"tx_isolation".to_vec(), b"READ-COMMITTED".to_vec());
        assert_eq!(done.changes, [change]);
        assert_eq!(done.write(false, true), set);
        let update = b"\x00\x01\x00\x03@\x00\x00(Rows matched: 1  Changed: 1  Warnings: 0\x0b\x05\t\x08T___W___";
        let done = Done::read(update).unwrap();
        assert_eq!((done.affected_rows, done.status), (1, 0x4003));
        assert_eq!(done.changes, [Change::Transaction(b"T___W___".to_vec())]);
        assert!(Change::has_written(b"T___W___") && !Change::has_written(b"T_R___S_"));
        assert_eq!(done.write(false, true), update);
        let plain = b"\x00\x01\x00\x03\x00\x00\x00(Rows matched: 1  Changed: 1  Warnings: 0";
        assert_eq!(done.write(false, false), plain);
        let rows = b"\xfe\x00\x00\x03@\x00\x00\x00\x0b\x05\t\x08T_R___S_";
        assert!(Done::ends_rows(rows));
        assert_eq!(Done::read(rows).unwrap().write(true, true), rows);
        assert_eq!(done.write_eof(), [0xfe, 0, 0, 3, 0]);
    }

    #[test]
    fn an_error_keeps_its_state() {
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
    fn a_row_has_values_and_nulls() {
        let row = [Some(&b"7"[..]), None, Some(b"")];
        assert_eq!(read_text_row(&write_text_row(&row)).unwrap(), row);
        assert!(read_text_row(b"\x05abc").is_err());
    }
}
