//! MariaDB's COM_STMT_BULK_EXECUTE, which executes a prepared statement for many rows of
//! parameters.
//!
//! Source:
//! mariadb-corporation/mariadb-connector-j:src/main/java/org/mariadb/jdbc/message/client/BulkExecutePacket.java

use crate::reader::{MalformedPacket, PayloadReader};
use crate::{ColumnType, Parameter};

/// Flag indicating that parameter types precede the rows. It is the only flag that needs no
/// additional capability.
const WITH_TYPES: u64 = 128;
/// Indicator byte that precedes a parameter with a value.
const VALUE_INDICATOR: u8 = 0;
const NULL_INDICATOR: u8 = 1;

/// Reader for the rows of a bulk execute packet.
///
/// Rows are decoded one at a time, because a NULL takes one byte on the wire but much more in
/// memory.
#[derive(Clone)]
pub struct BulkExecute<'a> {
    /// Type and unsigned flag of each parameter, shared by all rows.
    pub types: Vec<(u8, bool)>,
    reader: PayloadReader<'a>,
}

impl<'a> BulkExecute<'a> {
    /// Parses the header of a payload for a statement with `count` parameters. `previous_types`
    /// holds the types from the previous execution.
    ///
    /// # Errors
    ///
    /// Returns an error if the payload is malformed, the statement has no parameters, or no types
    /// are available.
    pub fn read(
        payload: &'a [u8],
        count: usize,
        previous_types: &[(u8, bool)],
    ) -> Result<Self, MalformedPacket> {
        let mut reader = PayloadReader::new("bulk execute", payload);

        // The command code and the statement ID are skipped.
        reader.take(5)?;
        let types = match reader.read_uint(2)? {
            0 => previous_types.to_vec(),
            WITH_TYPES => reader.read_parameter_types(count)?,
            _ => return reader.malformed_error(),
        };

        if count > 0 && types.len() == count {
            Ok(Self { types, reader })
        } else {
            reader.malformed_error()
        }
    }

    /// Returns the next row, or `None` after the last one.
    ///
    /// # Errors
    ///
    /// Returns an error if the row is malformed, or uses the DEFAULT or IGNORE indicator, which a
    /// parameter cannot represent.
    pub fn next_row(&mut self) -> Result<Option<Vec<Parameter>>, MalformedPacket> {
        if self.reader.is_empty() {
            return Ok(None);
        }

        let parameters = self.types.iter().map(|&(kind, is_unsigned)| {
            let value = match self.reader.read_uint(1)? as u8 {
                VALUE_INDICATOR if kind != ColumnType::NULL => {
                    Some(self.reader.read_value(kind)?.to_vec())
                }
                VALUE_INDICATOR | NULL_INDICATOR => None,
                _ => return self.reader.malformed_error(),
            };
            Ok(Parameter {
                kind,
                is_unsigned,
                value,
            })
        });
        parameters.collect::<Result<_, _>>().map(Some)
    }
}
