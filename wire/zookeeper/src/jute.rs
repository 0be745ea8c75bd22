//! Jute's binary encoding
//! (apache/zookeeper:zookeeper-jute/src/main/java/org/apache/jute/BinaryInputArchive.java).
//!
//! Numbers are big-endian. Strings, buffers and vectors have a length prefix. A length of -1 means
//! null, which is decoded as empty.

use crate::DecodeError;

/// Maximum number of elements in a vector.
pub const ELEMENTS_MAX: usize = 200_000;

/// A type with a Jute encoding.
pub trait Record: Sized {
    /// Appends the encoded value.
    fn write(&self, out: &mut Vec<u8>);

    /// Decodes a value at the reader's position.
    ///
    /// # Errors
    ///
    /// Returns an error if the bytes are malformed.
    #[doc(hidden)]
    fn read(reader: &mut PacketReader<'_>) -> Result<Self, DecodeError>;

    /// Decodes a value that fills `bytes`.
    ///
    /// # Errors
    ///
    /// Returns an error if the bytes are malformed or continue after the value.
    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = PacketReader::new(bytes);
        let record = Self::read(&mut reader)?;
        reader.expect_end()?;
        Ok(record)
    }
}

/// Sequential reader of a packet.
#[doc(hidden)]
pub struct PacketReader<'a> {
    bytes: &'a [u8],
    position: usize,
}

impl<'a> PacketReader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, position: 0 }
    }

    fn take(&mut self, needed: usize) -> Result<&'a [u8], DecodeError> {
        let rest = self.bytes.get(self.position..).unwrap_or_default();
        let Some(slice) = rest.get(..needed) else {
            return Err(DecodeError::Truncated {
                offset: self.position,
                needed,
                left: rest.len(),
            });
        };
        self.position += needed;
        Ok(slice)
    }

    fn read_array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }

    fn read_length(&mut self, limit: usize) -> Result<usize, DecodeError> {
        let offset = self.position;
        let length = i32::read(self)?;
        match usize::try_from(length) {
            Ok(length) if length <= limit => Ok(length),
            Err(_) if length == -1 => Ok(0),
            _ => Err(DecodeError::Length {
                offset,
                length,
                limit,
            }),
        }
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.position == self.bytes.len()
    }

    pub(crate) fn expect_end(&self) -> Result<(), DecodeError> {
        match self.bytes.len().saturating_sub(self.position) {
            0 => Ok(()),
            left => Err(DecodeError::Trailing {
                offset: self.position,
                left,
            }),
        }
    }
}

macro_rules! numbers {
    ($($number:ty)*) => {$(
        impl Record for $number {
            fn write(&self, out: &mut Vec<u8>) {
                out.extend(self.to_be_bytes());
            }

            fn read(reader: &mut PacketReader<'_>) -> Result<Self, DecodeError> {
                Ok(Self::from_be_bytes(reader.read_array()?))
            }
        }
    )*};
}

numbers! { i32 i64 }

impl Record for bool {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn read(reader: &mut PacketReader<'_>) -> Result<Self, DecodeError> {
        let offset = reader.position;
        match reader.read_array()? {
            [0] => Ok(false),
            [1] => Ok(true),
            [value] => Err(DecodeError::Bool { offset, value }),
        }
    }
}

/// An opaque byte buffer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Buffer(pub Vec<u8>);

impl Record for Buffer {
    fn write(&self, out: &mut Vec<u8>) {
        write_bytes(&self.0, out);
    }

    fn read(reader: &mut PacketReader<'_>) -> Result<Self, DecodeError> {
        let length = reader.read_length(i32::MAX as usize)?;
        Ok(Self(reader.take(length)?.to_vec()))
    }
}

impl Record for String {
    fn write(&self, out: &mut Vec<u8>) {
        write_bytes(self.as_bytes(), out);
    }

    fn read(reader: &mut PacketReader<'_>) -> Result<Self, DecodeError> {
        let length = reader.read_length(i32::MAX as usize)?;
        let offset = reader.position;
        let text = std::str::from_utf8(reader.take(length)?);
        Ok(text.map_err(|_| DecodeError::Text { offset })?.to_owned())
    }
}

impl<T: Record> Record for Vec<T> {
    fn write(&self, out: &mut Vec<u8>) {
        write_length(self.len(), out);
        for element in self {
            element.write(out);
        }
    }

    fn read(reader: &mut PacketReader<'_>) -> Result<Self, DecodeError> {
        // Do not preallocate, because the count is untrusted. Each element consumes input.
        let count = reader.read_length(ELEMENTS_MAX)?;
        (0..count).map(|_| T::read(reader)).collect()
    }
}

fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_length(bytes.len(), out);
    out.extend(bytes);
}

/// Writes a length. Saturation is harmless, because no server accepts packets near that size.
fn write_length(length: usize, out: &mut Vec<u8>) {
    i32::try_from(length).unwrap_or(i32::MAX).write(out);
}
