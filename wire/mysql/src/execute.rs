//! Parameters of prepared statements.

use crate::Command;
use crate::reader::{MalformedPacket, PayloadReader, write_length_encoded_bytes};

/// A parameter of a prepared statement, as sent by the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parameter {
    /// Column type code (`MYSQL_TYPE_*`).
    pub kind: u8,
    /// Whether a numeric value is unsigned.
    pub is_unsigned: bool,
    /// The value in wire format, including the length prefix of a string. `None` is NULL.
    pub value: Option<Vec<u8>>,
}

/// Column type codes. Source: MariaDB/server:include/mysql.h.pp, enum_field_types
pub struct ColumnType;

impl ColumnType {
    /// One-byte integer.
    pub const TINY: u8 = 1;
    /// Two-byte integer.
    pub const SHORT: u8 = 2;
    /// Four-byte integer.
    pub const LONG: u8 = 3;
    /// Four-byte floating-point number.
    pub const FLOAT: u8 = 4;
    /// Eight-byte floating-point number.
    pub const DOUBLE: u8 = 5;
    /// NULL, which has no value bytes.
    pub const NULL: u8 = 6;
    /// `TIMESTAMP` value.
    pub const TIMESTAMP: u8 = 7;
    /// Eight-byte integer.
    pub const LONGLONG: u8 = 8;
    /// Three-byte integer, sent as four bytes.
    pub const INT24: u8 = 9;
    /// Calendar date.
    pub const DATE: u8 = 10;
    /// Duration or time of day.
    pub const TIME: u8 = 11;
    /// Date and time.
    pub const DATETIME: u8 = 12;
    /// Year, sent as two bytes.
    pub const YEAR: u8 = 13;
    /// Variable-length string.
    pub const VAR_STRING: u8 = 253;

    /// Returns whether values of this type are length-prefixed strings of arbitrary bytes.
    pub fn is_text(kind: u8) -> bool {
        !matches!(kind, Self::TINY..=Self::YEAR)
    }
}

/// A COM_STMT_EXECUTE request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExecuteRequest {
    /// ID of the prepared statement.
    pub statement: u32,
    /// Cursor type flags.
    pub flags: u8,
    /// The types of all parameters, if the client has sent them.
    pub types: Option<Vec<(u8, bool)>>,
    /// One parameter for each `?` placeholder.
    pub parameters: Vec<Parameter>,
}

/// Returns the statement ID of a prepared statement command.
///
/// # Errors
///
/// Returns an error if the packet is too short.
pub fn read_statement_id(payload: &[u8]) -> Result<u32, MalformedPacket> {
    let mut reader = PayloadReader::new("prepared statement", payload);
    reader.take(1)?;
    Ok(reader.read_uint(4)? as u32)
}

/// Parses a row of the binary protocol, whose values have the same encoding as parameters. `types`
/// holds each column's type code and whether it is unsigned.
///
/// # Errors
///
/// Returns an error if the payload does not match the types.
pub fn read_binary_row(
    payload: &[u8],
    types: &[(u8, bool)],
) -> Result<Vec<Parameter>, MalformedPacket> {
    let mut reader = PayloadReader::new("row", payload);
    reader.take(1)?;
    // The first two bits of the NULL bitmap are reserved.
    let null_bitmap = reader.take((types.len() + 2).div_ceil(8))?;

    let value = |(index, &(kind, is_unsigned)): (usize, &(u8, bool))| {
        let is_null = null_bitmap[(index + 2) / 8] >> ((index + 2) % 8) & 1 != 0;
        let value = if is_null {
            None
        } else {
            Some(reader.read_value(kind)?.to_vec())
        };
        Ok(Parameter {
            kind,
            is_unsigned,
            value,
        })
    };
    types.iter().enumerate().map(value).collect()
}

/// A COM_STMT_FETCH request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchRequest {
    /// ID of the statement whose cursor is read.
    pub statement: u32,
    /// Maximum number of rows to return.
    pub rows: u32,
}

impl FetchRequest {
    /// Parses a payload.
    ///
    /// # Errors
    ///
    /// Returns an error if the payload is too short.
    pub fn read(payload: &[u8]) -> Result<Self, MalformedPacket> {
        let mut reader = PayloadReader::new("fetch", payload);
        reader.take(1)?;
        Ok(Self {
            statement: reader.read_uint(4)? as u32,
            rows: reader.read_uint(4)? as u32,
        })
    }

    /// Writes the payload.
    pub fn write(&self) -> Vec<u8> {
        let statement = self.statement.to_le_bytes();
        let rows = self.rows.to_le_bytes();
        [&[Command::STMT_FETCH][..], &statement, &rows].concat()
    }
}

impl ExecuteRequest {
    /// Flag that opens a cursor, whose rows are then read with [`FetchRequest`]. Source:
    /// MariaDB/server:include/mysql_com.h, CURSOR_TYPE_READ_ONLY
    pub const CURSOR: u8 = 1;

    /// Parses a payload.
    ///
    /// `long_data` holds each parameter's data from COM_STMT_SEND_LONG_DATA, and `previous_types`
    /// the types from the previous execution.
    ///
    /// # Errors
    ///
    /// Returns an error if the payload is malformed or no types are available.
    pub fn read(
        payload: &[u8],
        long_data: &[Option<Vec<u8>>],
        previous_types: &[(u8, bool)],
    ) -> Result<Self, MalformedPacket> {
        let count = long_data.len();
        let mut reader = PayloadReader::new("statement execution", payload);
        // The command byte.
        reader.take(1)?;
        let statement = reader.read_uint(4)? as u32;
        let flags = reader.read_uint(1)? as u8;

        // The iteration count is always 1.
        reader.take(4)?;

        if count == 0 {
            return Ok(Self {
                statement,
                flags,
                types: None,
                parameters: Vec::new(),
            });
        }

        let null_bitmap = reader.take(count.div_ceil(8))?;
        // A flag shows whether the types follow, or are those of the previous execution.
        let types = match reader.read_uint(1)? {
            0 => None,
            _ => Some(reader.read_parameter_types(count)?),
        };
        let effective_types = types.as_deref().unwrap_or(previous_types);
        if effective_types.len() != count {
            return reader.malformed_error();
        }

        let mut parameters = Vec::with_capacity(count);
        for (index, (&(kind, is_unsigned), long_data)) in
            effective_types.iter().zip(long_data).enumerate()
        {
            let is_null = null_bitmap[index / 8] >> (index % 8) & 1 != 0;
            let kind = match long_data {
                // Long data is forwarded as a string, regardless of the declared type.
                Some(_) if !ColumnType::is_text(kind) => ColumnType::VAR_STRING,
                _ => kind,
            };
            let value = match long_data {
                Some(long_data) => {
                    let mut value = Vec::with_capacity(long_data.len() + 9);
                    write_length_encoded_bytes(&mut value, long_data);
                    Some(value)
                }
                None if is_null || kind == ColumnType::NULL => None,
                None => Some(reader.read_value(kind)?.to_vec()),
            };
            parameters.push(Parameter {
                kind,
                is_unsigned,
                value,
            });
        }

        Ok(Self {
            statement,
            flags,
            types,
            parameters,
        })
    }

    /// Encodes a request that executes a statement with these parameters, without a cursor.
    pub fn write(statement: u32, parameters: &[&Parameter]) -> Vec<u8> {
        // Each parameter has two bytes for its type and one bit in the NULL bitmap.
        let sizes = parameters
            .iter()
            .map(|parameter| 3 + parameter.value.as_ref().map_or(0, Vec::len));

        let mut out = Vec::with_capacity(11 + sizes.sum::<usize>());
        out.push(Command::STMT_EXECUTE);
        out.extend_from_slice(&statement.to_le_bytes());

        // No cursor flags, and an iteration count of 1.
        out.extend_from_slice(&[0, 1, 0, 0, 0]);
        if parameters.is_empty() {
            return out;
        }

        let bitmap_offset = out.len();
        out.resize(bitmap_offset + parameters.len().div_ceil(8), 0);

        // This flag announces that the parameter types follow.
        out.push(1);
        for (index, parameter) in parameters.iter().enumerate() {
            if parameter.value.is_none() {
                out[bitmap_offset + index / 8] |= 1 << (index % 8);
            }
            let sign = if parameter.is_unsigned { 0x80 } else { 0 };
            out.extend_from_slice(&[parameter.kind, sign]);
        }

        for parameter in parameters {
            out.extend_from_slice(parameter.value.as_deref().unwrap_or_default());
        }
        out
    }
}

/// The server's response to COM_STMT_PREPARE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrepareResponse {
    /// Statement ID, valid on this connection.
    pub statement: u32,
    /// Number of result columns.
    pub columns: u16,
    /// Number of `?` placeholders.
    pub parameters: u16,
    /// Number of warnings.
    pub warnings: u16,
}

impl PrepareResponse {
    /// Parses a payload.
    ///
    /// # Errors
    ///
    /// Returns an error if the payload is not a successful prepare response.
    pub fn read(payload: &[u8]) -> Result<Self, MalformedPacket> {
        let mut reader = PayloadReader::new("prepared statement", payload);
        if reader.read_uint(1)? != 0 {
            return reader.malformed_error();
        }

        let statement = reader.read_uint(4)? as u32;
        let columns = reader.read_uint(2)? as u16;
        let parameters = reader.read_uint(2)? as u16;
        reader.take(1)?;
        let warnings = if reader.is_empty() {
            0
        } else {
            reader.read_uint(2)? as u16
        };

        Ok(Self {
            statement,
            columns,
            parameters,
            warnings,
        })
    }

    /// Writes the payload.
    pub fn write(&self) -> Vec<u8> {
        let mut out = vec![0];
        out.extend_from_slice(&self.statement.to_le_bytes());
        out.extend_from_slice(&self.columns.to_le_bytes());
        out.extend_from_slice(&self.parameters.to_le_bytes());
        out.push(0);
        out.extend_from_slice(&self.warnings.to_le_bytes());
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn execute_parameters_round_trip() {
        let number = Parameter {
            kind: ColumnType::LONGLONG,
            is_unsigned: true,
            value: Some(vec![7, 0, 0, 0, 0, 0, 0, 0]),
        };
        let null = Parameter {
            kind: ColumnType::NULL,
            is_unsigned: false,
            value: None,
        };
        let text = Parameter {
            kind: ColumnType::VAR_STRING,
            is_unsigned: false,
            value: Some(b"\x03abc".to_vec()),
        };
        let date_time = Parameter {
            kind: ColumnType::DATETIME,
            is_unsigned: false,
            value: Some(vec![4, 0xea, 7, 12, 21]),
        };

        let parameters = [number, null, text, date_time];
        let payload = ExecuteRequest::write(9, &parameters.iter().collect::<Vec<_>>());
        let request = ExecuteRequest::read(&payload, &[None, None, None, None], &[]).unwrap();
        assert_eq!(
            (request.statement, &request.parameters[..]),
            (9, &parameters[..])
        );

        // Later executions may omit the types, and a string may have been sent as long data.
        let types = request.types.unwrap();
        let mut later_payload = payload[..11].to_vec();
        later_payload.push(0);
        later_payload.extend_from_slice(&[7, 0, 0, 0, 0, 0, 0, 0]);
        later_payload.extend_from_slice(&[4, 0xea, 7, 12, 21]);
        let long_data = [None, None, Some(b"abc".to_vec()), None];
        assert_eq!(
            ExecuteRequest::read(&later_payload, &long_data, &types)
                .unwrap()
                .parameters,
            parameters
        );
        assert!(ExecuteRequest::read(&later_payload, &long_data, &[]).is_err());
        assert!(ExecuteRequest::read(&payload[..20], &[None, None, None, None], &[]).is_err());
    }
}
