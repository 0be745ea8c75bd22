use std::borrow::Cow;

use diwan_wire_hessian::{Decoder, Dialect, Limits};
use thiserror::Error;

use crate::fastjson2::{self, Fastjson2Error};
use crate::{FASTJSON2, HESSIAN2};

/// The leading fields of a request body, which identify the called method.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestHead<'a> {
    /// The caller's Dubbo protocol version. Java sends `2.0.2`.
    pub protocol: Cow<'a, str>,
    /// Interface name or path of the service.
    pub path: Cow<'a, str>,
    /// Version of the service, or `0.0.0` if the caller specifies none.
    pub version: Cow<'a, str>,
    /// Name of the method.
    pub method: Cow<'a, str>,
}

/// Error from decoding a request body. The frame can still be forwarded.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum BodyError {
    /// The serialization is neither Hessian 2 nor fastjson2.
    #[error("unsupported serialization {0}")]
    Serialization(u8),
    /// The body is not valid Hessian 2.
    #[error("request body: {0}")]
    Hessian(#[from] diwan_wire_hessian::Error),
    /// The body is not valid fastjson2.
    #[error("request body: {0}")]
    Fastjson2(#[from] Fastjson2Error),
    /// The parameter types are not a valid JVM descriptor, so the number of arguments is unknown.
    #[error("invalid parameter type descriptor {0:?}")]
    Types(String),
}

/// A request body that is decoded lazily.
#[derive(Clone, Copy, Debug)]
pub struct RequestBody<'a> {
    serialization: u8,
    body: &'a [u8],
}

impl<'a> RequestBody<'a> {
    /// Wraps a frame's body, which is encoded with `serialization`.
    pub fn new(serialization: u8, body: &'a [u8]) -> Self {
        Self {
            serialization,
            body,
        }
    }

    /// Returns the called service and method.
    ///
    /// # Errors
    ///
    /// Returns an error if the body cannot be decoded.
    pub fn head(&self) -> Result<RequestHead<'a>, BodyError> {
        let mut fields = [const { Cow::Borrowed("") }; 4];
        match self.serialization {
            HESSIAN2 => {
                let mut position = 0;
                for field in &mut fields {
                    match read_short_ascii(self.body, &mut position) {
                        Some(text) => *field = Cow::Borrowed(text),
                        None => {
                            fields = read_hessian_head_fields(&mut self.hessian_decoder())?;
                            break;
                        }
                    }
                }
            }
            FASTJSON2 => {
                let mut values = fastjson2::ValueCursor::new(self.body);
                for field in &mut fields {
                    *field = values.next_string()?.unwrap_or_default();
                }
            }
            other => return Err(BodyError::Serialization(other)),
        }

        let [protocol, path, mut version, method] = fields;
        if version.is_empty() {
            version = Cow::Borrowed("0.0.0");
        }
        Ok(RequestHead {
            protocol,
            path,
            version,
            method,
        })
    }

    /// Returns the attachment `key` if it exists and is a string. The arguments are skipped without
    /// being deserialized.
    ///
    /// # Errors
    ///
    /// Returns an error if the body cannot be decoded.
    pub fn attachment(&self, key: &str) -> Result<Option<Cow<'a, str>>, BodyError> {
        match self.serialization {
            HESSIAN2 => self.find_hessian_attachment(key),
            FASTJSON2 => {
                let mut values = fastjson2::ValueCursor::new(self.body);
                for _ in 0..4 {
                    values.next_string()?;
                }

                let types = values.next_string()?.unwrap_or_default();
                for _ in 0..count_parameters(&types)? {
                    values.next_value()?;
                }

                Ok(values.find_in_next_map(key)?)
            }
            other => Err(BodyError::Serialization(other)),
        }
    }

    fn hessian_decoder(&self) -> Decoder<'a> {
        Decoder::with(self.body, Some(Dialect::Final), Limits::default())
    }

    fn find_hessian_attachment(&self, key: &str) -> Result<Option<Cow<'a, str>>, BodyError> {
        let mut decoder = self.hessian_decoder();
        read_hessian_head_fields(&mut decoder)?;

        let types = decoder.str()?.unwrap_or_default();
        for _ in 0..count_parameters(&types)? {
            decoder.skip()?;
        }

        let Some(mut map) = decoder.map_begin()? else {
            return Ok(None);
        };

        let mut attachment = None;
        while decoder.map_more(&mut map)? {
            let is_requested_key = decoder.str()?.as_deref() == Some(key);
            let tag = self.body.get(decoder.position());
            // Only string values are returned.
            if is_requested_key && matches!(tag, Some(0x00..=0x1f | 0x30..=0x33 | b'R' | b'S')) {
                attachment = decoder.str()?;
            } else {
                decoder.skip()?;
            }
        }
        Ok(attachment)
    }
}

pub(crate) fn read_hessian_head_fields<'a>(
    decoder: &mut Decoder<'a>,
) -> Result<[Cow<'a, str>; 4], BodyError> {
    let mut fields = [const { Cow::Borrowed("") }; 4];
    for field in &mut fields {
        *field = decoder.str()?.unwrap_or_default();
    }
    Ok(fields)
}

/// Fast path for an ASCII string of up to 1,023 characters, with which nearly every request starts.
/// Returns `None` for any other value.
fn read_short_ascii<'a>(body: &'a [u8], position: &mut usize) -> Option<&'a str> {
    let (start, len) = match *body.get(*position..)? {
        [len @ 0..=0x1f, ..] => (*position + 1, usize::from(len)),
        [tag @ 0x30..=0x33, low, ..] => (
            *position + 2,
            usize::from(tag - 0x30) << 8 | usize::from(low),
        ),
        _ => return None,
    };
    let text = body.get(start..start + len)?;
    if !text.is_ascii() {
        return None;
    }
    *position = start + len;
    std::str::from_utf8(text).ok()
}

/// Returns the number of parameters in a JVM descriptor such as `Ljava/lang/String;I[J`.
pub(crate) fn count_parameters(types: &str) -> Result<usize, BodyError> {
    let mut rest = types.as_bytes();
    let mut count = 0;

    while let Some((&first, tail)) = rest.split_first() {
        rest = tail;
        match first {
            b'[' => continue,
            b'L' => {
                let end = rest.iter().position(|&byte| byte == b';');
                rest = &rest[end.ok_or_else(|| BodyError::Types(types.to_owned()))? + 1..];
            }
            b'B' | b'C' | b'D' | b'F' | b'I' | b'J' | b'S' | b'Z' | b'V' => {}
            _ => return Err(BodyError::Types(types.to_owned())),
        }
        count += 1;
    }
    Ok(count)
}
