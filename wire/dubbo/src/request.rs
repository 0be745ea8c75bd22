use std::borrow::Cow;

use diwan_hessian::{Decoder, Dialect, Limits};
use thiserror::Error;

use crate::fastjson2::{self, Malformed};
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
    Hessian(#[from] diwan_hessian::Error),
    /// The body is not valid fastjson2.
    #[error("request body: {0}")]
    Fastjson2(#[from] Malformed),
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
        let mut words = [const { Cow::Borrowed("") }; 4];
        match self.serialization {
            HESSIAN2 => {
                let mut at = 0;
                for word in &mut words {
                    match short_text(self.body, &mut at) {
                        Some(text) => *word = Cow::Borrowed(text),
                        None => {
                            words = hessian_words(&mut self.decoder())?;
                            break;
                        }
                    }
                }
            }
            FASTJSON2 => {
                let mut values = fastjson2::Values::new(self.body);
                for word in &mut words {
                    *word = values.next_text()?.unwrap_or_default();
                }
            }
            other => return Err(BodyError::Serialization(other)),
        }
        let [protocol, path, mut version, method] = words;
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
            HESSIAN2 => self.hessian_attachment(key),
            FASTJSON2 => {
                let mut values = fastjson2::Values::new(self.body);
                for _ in 0..4 {
                    values.next_text()?;
                }
                let types = values.next_text()?.unwrap_or_default();
                for _ in 0..arguments(&types)? {
                    values.next_value()?;
                }
                Ok(values.next_entry(key)?)
            }
            other => Err(BodyError::Serialization(other)),
        }
    }

    fn decoder(&self) -> Decoder<'a> {
        Decoder::with(self.body, Some(Dialect::Final), Limits::default())
    }

    fn hessian_attachment(&self, key: &str) -> Result<Option<Cow<'a, str>>, BodyError> {
        let mut decoder = self.decoder();
        hessian_words(&mut decoder)?;
        let types = decoder.str()?.unwrap_or_default();
        for _ in 0..arguments(&types)? {
            decoder.skip()?;
        }
        let Some(mut map) = decoder.map_begin()? else {
            return Ok(None);
        };
        let mut found = None;
        while decoder.map_more(&mut map)? {
            let wanted = decoder.str()?.as_deref() == Some(key);
            let tag = self.body.get(decoder.position());
            // Only string values are returned.
            if wanted && matches!(tag, Some(0x00..=0x1f | 0x30..=0x33 | b'R' | b'S')) {
                found = decoder.str()?;
            } else {
                decoder.skip()?;
            }
        }
        Ok(found)
    }
}

pub(crate) fn hessian_words<'a>(decoder: &mut Decoder<'a>) -> Result<[Cow<'a, str>; 4], BodyError> {
    let mut words = [const { Cow::Borrowed("") }; 4];
    for word in &mut words {
        *word = decoder.str()?.unwrap_or_default();
    }
    Ok(words)
}

/// Fast path for an ASCII string of up to 1,023 characters, with which nearly every request starts.
/// Returns `None` for any other value.
fn short_text<'a>(body: &'a [u8], at: &mut usize) -> Option<&'a str> {
    let (start, len) = match *body.get(*at..)? {
        [len @ 0..=0x1f, ..] => (*at + 1, usize::from(len)),
        [tag @ 0x30..=0x33, low, ..] => (*at + 2, usize::from(tag - 0x30) << 8 | usize::from(low)),
        _ => return None,
    };
    let text = body.get(start..start + len)?;
    if !text.is_ascii() {
        return None;
    }
    *at = start + len;
    std::str::from_utf8(text).ok()
}

/// Returns the number of parameters in a JVM descriptor such as `Ljava/lang/String;I[J`.
pub(crate) fn arguments(types: &str) -> Result<usize, BodyError> {
    let mut rest = types.as_bytes();
    let mut count = 0;
    while let Some((&first, behind)) = rest.split_first() {
        rest = behind;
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
