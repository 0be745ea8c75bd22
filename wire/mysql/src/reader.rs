use crate::execute::Kind;

/// Error for a malformed packet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}: malformed at byte {offset}")]
pub struct Malformed {
    /// Name of the expected packet type.
    pub what: &'static str,
    /// Byte offset at which parsing failed.
    pub offset: usize,
}

/// Sequential reader of a payload.
#[derive(Clone)]
pub(crate) struct Reader<'a> {
    what: &'static str,
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(what: &'static str, bytes: &'a [u8]) -> Self {
        Self { what, bytes, at: 0 }
    }

    pub(crate) fn fail<T>(&self) -> Result<T, Malformed> {
        Err(Malformed {
            what: self.what,
            offset: self.at,
        })
    }

    pub(crate) fn take(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        let end = self.at.checked_add(count);
        match end.and_then(|end| self.bytes.get(self.at..end)) {
            Some(taken) => {
                self.at += count;
                Ok(taken)
            }
            None => self.fail(),
        }
    }

    /// Reads a little-endian integer of up to eight bytes.
    pub(crate) fn number(&mut self, bytes: usize) -> Result<u64, Malformed> {
        let taken = self.take(bytes)?.iter().rev();
        Ok(taken.fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    pub(crate) fn until_zero(&mut self) -> Result<&'a [u8], Malformed> {
        let rest = &self.bytes[self.at..];
        let Some(length) = rest.iter().position(|byte| *byte == 0) else {
            return self.fail();
        };
        self.at += length + 1;
        Ok(&rest[..length])
    }

    /// Reads a length-encoded integer.
    pub(crate) fn counted_number(&mut self) -> Result<u64, Malformed> {
        match self.number(1)? {
            number @ 0..=250 => Ok(number),
            0xfc => self.number(2),
            0xfd => self.number(3),
            0xfe => self.number(8),
            _ => self.fail(),
        }
    }

    /// Reads a length-encoded byte string.
    pub(crate) fn counted(&mut self) -> Result<&'a [u8], Malformed> {
        match usize::try_from(self.counted_number()?) {
            Ok(length) => self.take(length),
            Err(_) => self.fail(),
        }
    }

    /// Reads the type and the unsigned flag of `count` parameters.
    pub(crate) fn types(&mut self, count: usize) -> Result<Vec<(u8, bool)>, Malformed> {
        let pairs = self.take(count * 2)?.chunks_exact(2);
        Ok(pairs.map(|pair| (pair[0], pair[1] & 0x80 != 0)).collect())
    }

    /// Reads a parameter's value, including its length prefix if it has one.
    pub(crate) fn value(&mut self, kind: u8) -> Result<&'a [u8], Malformed> {
        let begin = self.at;
        match kind {
            Kind::TINY => self.take(1)?,
            Kind::SHORT | Kind::YEAR => self.take(2)?,
            Kind::LONG | Kind::INT24 | Kind::FLOAT => self.take(4)?,
            Kind::LONGLONG | Kind::DOUBLE => self.take(8)?,
            Kind::DATE | Kind::DATETIME | Kind::TIMESTAMP | Kind::TIME => {
                let length = self.number(1)?;
                let is_known = match kind {
                    Kind::TIME => matches!(length, 0 | 8 | 12),
                    _ => matches!(length, 0 | 4 | 7 | 11),
                };
                if !is_known {
                    return self.fail();
                }
                self.take(length as usize)?
            }
            _ => self.counted()?,
        };
        Ok(&self.bytes[begin..self.at])
    }

    pub(crate) fn peek(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    pub(crate) fn rest(&mut self) -> &'a [u8] {
        let rest = &self.bytes[self.at..];
        self.at = self.bytes.len();
        rest
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.at == self.bytes.len()
    }
}

/// Writes a length-encoded integer.
pub(crate) fn write_number(out: &mut Vec<u8>, number: u64) {
    let bytes = number.to_le_bytes();
    match number {
        0..=250 => out.push(bytes[0]),
        251..=0xffff => {
            out.push(0xfc);
            out.extend_from_slice(&bytes[..2]);
        }
        0x1_0000..=0xff_ffff => {
            out.push(0xfd);
            out.extend_from_slice(&bytes[..3]);
        }
        _ => {
            out.push(0xfe);
            out.extend_from_slice(&bytes);
        }
    }
}

/// Writes a length-encoded byte string.
pub fn write_counted(out: &mut Vec<u8>, bytes: &[u8]) {
    write_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}
