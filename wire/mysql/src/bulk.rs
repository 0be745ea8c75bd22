//! MariaDB's COM_STMT_BULK_EXECUTE, which executes a prepared statement for many rows of
//! parameters.
//!
//! Source:
//! mariadb-corporation/mariadb-connector-j:src/main/java/org/mariadb/jdbc/message/client/BulkExecutePacket.java

use crate::reader::{Malformed, Reader};
use crate::{Kind, Parameter};

/// Flag indicating that parameter types precede the rows. It is the only flag that needs no
/// additional capability.
const WITH_TYPES: u64 = 128;
/// Indicator byte that precedes a parameter with a value.
const VALUE: u8 = 0;
const NULL: u8 = 1;

/// Reader for the rows of a bulk execute packet.
///
/// Rows are decoded one at a time, because a NULL takes one byte on the wire but much more in
/// memory.
#[derive(Clone)]
pub struct Bulk<'a> {
    /// Type and unsigned flag of each parameter, shared by all rows.
    pub types: Vec<(u8, bool)>,
    reader: Reader<'a>,
}

impl<'a> Bulk<'a> {
    /// Parses the header of a payload for a statement with `count` parameters. `before` holds the
    /// types from the previous execution.
    ///
    /// # Errors
    ///
    /// Returns an error if the payload is malformed, the statement has no parameters, or no types
    /// are available.
    pub fn read(payload: &'a [u8], count: usize, before: &[(u8, bool)]) -> Result<Self, Malformed> {
        let mut reader = Reader::new("bulk execute", payload);
        reader.take(5)?;
        let types = match reader.number(2)? {
            0 => before.to_vec(),
            WITH_TYPES => reader.types(count)?,
            _ => return reader.fail(),
        };
        if count > 0 && types.len() == count {
            Ok(Self { types, reader })
        } else {
            reader.fail()
        }
    }

    /// Returns the next row, or `None` after the last one.
    ///
    /// # Errors
    ///
    /// Returns an error if the row is malformed, or uses the DEFAULT or IGNORE indicator, which a
    /// parameter cannot represent.
    pub fn row(&mut self) -> Result<Option<Vec<Parameter>>, Malformed> {
        if self.reader.is_empty() {
            return Ok(None);
        }
        let parameters = self.types.iter().map(|&(kind, is_unsigned)| {
            let value = match self.reader.number(1)? as u8 {
                VALUE if kind != Kind::NULL => Some(self.reader.value(kind)?.to_vec()),
                VALUE | NULL => None,
                _ => return self.reader.fail(),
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
