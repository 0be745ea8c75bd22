use std::str;

use thiserror::Error;

/// The header block of a SOFARPC frame: pairs of length-prefixed UTF-8 strings, with length -1 for
/// null (`sofastack/sofa-rpc:remoting/remoting-bolt/.../SimpleMapSerializer.java`).
///
/// Iteration does not copy. Like SOFARPC, it skips pairs with a null key or value.
#[derive(Clone, Copy, Debug)]
pub struct HeaderMap<'a> {
    block: &'a [u8],
}

/// Error from decoding a header block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum HeaderError {
    /// A string extends past the end of the block.
    #[error("header truncated at byte {offset}: {wanted} bytes needed, {left} left")]
    Truncated {
        /// Byte offset in the block.
        offset: usize,
        /// Number of bytes needed.
        wanted: usize,
        /// Number of bytes left in the block.
        left: usize,
    },
    /// A string is not UTF-8.
    #[error("header byte {offset}: invalid UTF-8")]
    Utf8 {
        /// Byte offset in the block.
        offset: usize,
    },
}

impl<'a> HeaderMap<'a> {
    /// Creates a view of a header block.
    pub fn new(block: &'a [u8]) -> Self {
        Self { block }
    }

    /// Returns the pairs as bytes, in wire order. Iteration stops after the first error.
    pub fn raw(&self) -> impl Iterator<Item = Result<(&'a [u8], &'a [u8]), HeaderError>> + use<'a> {
        let block = self.block;
        let mut position = 0;
        std::iter::from_fn(move || {
            while position < block.len() {
                let pair = read_nullable_string(block, &mut position)
                    .and_then(|key| Ok((key, read_nullable_string(block, &mut position)?)));
                match pair {
                    Ok((Some(key), Some(value))) => return Some(Ok((key, value))),
                    Ok(_) => {}
                    Err(error) => {
                        position = block.len();
                        return Some(Err(error));
                    }
                }
            }
            None
        })
    }

    /// Returns the pairs as strings, in wire order.
    pub fn iter(&self) -> impl Iterator<Item = Result<(&'a str, &'a str), HeaderError>> + use<'a> {
        let block = self.block;
        // Keys and values are slices of the block, so pointer subtraction gives their offsets.
        let to_str = move |bytes: &'a [u8]| {
            let offset = bytes.as_ptr().addr() - block.as_ptr().addr();
            str::from_utf8(bytes).map_err(|_| HeaderError::Utf8 { offset })
        };
        self.raw().map(move |pair| {
            let (key, value) = pair?;
            Ok((to_str(key)?, to_str(value)?))
        })
    }

    /// Returns the last value of `key`. Returns `None` if the key is absent, or if the block is
    /// malformed before it.
    pub fn get(&self, key: &str) -> Option<&'a str> {
        self.iter()
            .map_while(Result::ok)
            .filter(|(name, _)| *name == key)
            .last()
            .map(|(_, value)| value)
    }
}

#[inline]
fn read_nullable_string<'a>(
    block: &'a [u8],
    position: &mut usize,
) -> Result<Option<&'a [u8]>, HeaderError> {
    let remaining = block.len() - *position;
    let Some(prefix) = block[*position..].first_chunk::<4>() else {
        return Err(HeaderError::Truncated {
            offset: *position,
            wanted: 4,
            left: remaining,
        });
    };

    *position += 4;
    // SOFARPC treats every negative length as null.
    let Ok(length) = usize::try_from(i32::from_be_bytes(*prefix)) else {
        return Ok(None);
    };

    let Some(text) = block[*position..].get(..length) else {
        return Err(HeaderError::Truncated {
            offset: *position,
            wanted: length,
            left: block.len() - *position,
        });
    };

    *position += length;
    Ok(Some(text))
}

/// Appends one pair to a header block.
pub fn write_entry(out: &mut Vec<u8>, key: &str, value: &str) {
    for text in [key, value] {
        out.extend_from_slice(&(text.len() as u32).to_be_bytes());
        out.extend_from_slice(text.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_entries_are_read_in_order_and_the_last_value_wins() {
        let mut block = Vec::new();
        write_entry(&mut block, "service", "com.x.Hello:1.0");
        write_entry(&mut block, "", "");
        write_entry(&mut block, "service", "com.x.Other:1.0");

        let pairs: Vec<_> = HeaderMap::new(&block)
            .iter()
            .collect::<Result<_, _>>()
            .unwrap();
        assert_eq!(
            pairs,
            [
                ("service", "com.x.Hello:1.0"),
                ("", ""),
                ("service", "com.x.Other:1.0")
            ]
        );

        assert_eq!(
            HeaderMap::new(&block).get("service"),
            Some("com.x.Other:1.0")
        );
        assert_eq!(HeaderMap::new(&block).get("missing"), None);
    }

    #[test]
    fn a_pair_with_a_null_value_is_skipped() {
        let mut block = b"\0\0\0\x01k\xff\xff\xff\xff".to_vec();
        write_entry(&mut block, "a", "b");
        let pairs: Vec<_> = HeaderMap::new(&block).iter().collect();
        assert_eq!(pairs, [Ok(("a", "b"))]);
    }

    #[test]
    fn a_malformed_block_reports_the_error_offset() {
        let cases: [(&[u8], HeaderError); 4] = [
            (
                b"\0\0",
                HeaderError::Truncated {
                    offset: 0,
                    wanted: 4,
                    left: 2,
                },
            ),
            (
                b"\0\0\0\x05ab",
                HeaderError::Truncated {
                    offset: 4,
                    wanted: 5,
                    left: 2,
                },
            ),
            (
                b"\0\0\0\x01a",
                HeaderError::Truncated {
                    offset: 5,
                    wanted: 4,
                    left: 0,
                },
            ),
            (b"\0\0\0\x01\xff\0\0\0\0", HeaderError::Utf8 { offset: 4 }),
        ];

        for (block, expected) in cases {
            let results: Vec<_> = HeaderMap::new(block).iter().collect();
            assert_eq!(results, [Err(expected)], "{block:02x?}");
        }
    }
}
