//! COM_STMT_BULK_EXECUTE: many rows of parameters for one prepared statement.
//! Source: mariadb-corporation/mariadb-connector-j:src/main/java/org/mariadb/jdbc/message/client/BulkExecutePacket.java

use crate::reader::{Malformed, Reader};
use crate::{Kind, Parameter};

/// Types stand before the rows. The only flag that needs no further capability.
const WITH_TYPES: u64 = 128;
/// Before each parameter.
const VALUE: u8 = 0;
const NULL: u8 = 1;

/// The rows of such a packet, read one at a time: a NULL has one byte there, and many more once it is read.
#[derive(Clone)]
pub struct Bulk<'a> {
    /// Of all rows.
    pub types: Vec<(u8, bool)>,
    reader: Reader<'a>,
}

impl<'a> Bulk<'a> {
    /// Reads the head of a payload for a statement with `count` parameters. `before`: the types of the last time.
    /// # Errors
    /// It is malformed, has no parameters, or has no types and there are none from before.
    pub fn read(payload: &'a [u8], count: usize, before: &[(u8, bool)]) -> Result<Self, Malformed> {
        let mut reader = Reader::new("rows of values and NULLs", payload);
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

    /// The next row; None after the last one.
    /// # Errors
    /// It is malformed, or asks for a column's default or present value, which no parameter can stand for.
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
