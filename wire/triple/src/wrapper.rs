//! The protobuf messages that carry serialized Java objects. Dubbo and SOFARPC use the same fields
//! (`sofastack/sofa-rpc:remoting/remoting-triple/src/main/proto/transformer.proto`).

use prost::encoding::{WireType, decode_varint, encode_key, encode_varint};
use thiserror::Error;

/// A Java method has at most this many parameters.
const ARGUMENTS_MAX: usize = 255;

/// Error from decoding a wrapper.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("byte {offset}: invalid Triple wrapper: {problem}")]
pub struct WrapperError {
    /// Offset of the invalid field.
    pub offset: usize,
    /// Description of the problem.
    pub problem: &'static str,
}

/// The arguments of a call, or one message of a request stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestWrapper<'a> {
    /// Name of the serialization.
    pub serialization: &'a str,
    /// The arguments, each serialized on its own.
    pub arguments: Vec<&'a [u8]>,
    /// The Java type of each parameter.
    pub types: Vec<&'a str>,
}

/// The result of a call, or one message of a response stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResponseWrapper<'a> {
    /// Name of the serialization.
    pub serialization: &'a str,
    /// The serialized value.
    pub data: &'a [u8],
    /// The Java type of the value.
    pub java_type: &'a str,
}

impl<'a> RequestWrapper<'a> {
    /// Decodes a message.
    ///
    /// # Errors
    ///
    /// Returns an error if the message is not a wrapper.
    pub fn read(message: &'a [u8]) -> Result<Self, WrapperError> {
        let mut wrapper = Self::default();
        read_fields(message, |number, content| {
            match number {
                1 => wrapper.serialization = parse_utf8(content)?,
                2 => wrapper.arguments.push(content),
                3 => wrapper.types.push(parse_utf8(content)?),
                _ => {}
            }
            if wrapper.arguments.len().max(wrapper.types.len()) > ARGUMENTS_MAX {
                return Err("too many arguments");
            }
            Ok(())
        })?;
        Ok(wrapper)
    }

    /// Appends the message.
    pub fn write(&self, out: &mut Vec<u8>) {
        write_field(1, self.serialization.as_bytes(), out);
        for argument in &self.arguments {
            write_field(2, argument, out);
        }
        for name in &self.types {
            write_field(3, name.as_bytes(), out);
        }
    }
}

impl<'a> ResponseWrapper<'a> {
    /// Decodes a message.
    ///
    /// # Errors
    ///
    /// Returns an error if the message is not a wrapper.
    pub fn read(message: &'a [u8]) -> Result<Self, WrapperError> {
        let mut wrapper = Self::default();
        read_fields(message, |number, content| {
            match number {
                1 => wrapper.serialization = parse_utf8(content)?,
                2 => wrapper.data = content,
                3 => wrapper.java_type = parse_utf8(content)?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(wrapper)
    }

    /// Appends the message.
    pub fn write(&self, out: &mut Vec<u8>) {
        const KEYS_AND_LENGTHS: usize = 16;
        let content = self.serialization.len() + self.data.len() + self.java_type.len();
        out.reserve(content + KEYS_AND_LENGTHS);
        write_field(1, self.serialization.as_bytes(), out);
        write_field(2, self.data, out);
        write_field(3, self.java_type.as_bytes(), out);
    }
}

fn parse_utf8(content: &[u8]) -> Result<&str, &'static str> {
    str::from_utf8(content).map_err(|_| "a string is not UTF-8")
}

fn write_field(number: u32, content: &[u8], out: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(content.len() as u64, out);
    out.extend_from_slice(content);
}

/// Passes the number and content of each field to `visit_field`. All fields must be
/// length-delimited.
fn read_fields<'a>(
    message: &'a [u8],
    mut visit_field: impl FnMut(u64, &'a [u8]) -> Result<(), &'static str>,
) -> Result<(), WrapperError> {
    let mut rest = message;
    while !rest.is_empty() {
        let offset = message.len() - rest.len();
        let invalid = |problem| WrapperError { offset, problem };
        let key = decode_varint(&mut rest).map_err(|_| invalid("truncated key"))?;
        if key & 7 != WireType::LengthDelimited as u64 {
            return Err(invalid("a field is not length-delimited"));
        }

        let length = decode_varint(&mut rest).ok();
        let parts = length.and_then(|length| rest.split_at_checked(length.try_into().ok()?));
        let content;
        (content, rest) = parts.ok_or(invalid("truncated field"))?;
        visit_field(key >> 3, content).map_err(invalid)?;
    }
    Ok(())
}
