//! Commands of the remoting protocol: frames with a JSON or binary header and a body.
//!
//! Source:
//! apache/rocketmq:remoting/src/main/java/org/apache/rocketmq/remoting/protocol/{RemotingCommand,RocketMQSerializable}.java

use std::borrow::Cow;
use std::fmt;
use std::io::Write as _;

use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor,
};

/// Maximum size of a command, the same as in RocketMQ.
pub const COMMAND_BYTES_MAX: usize = 16 << 20;
/// Maximum number of extension fields in a header.
const FIELDS_MAX: usize = 1024;

const IS_RESPONSE: i32 = 1;
const IS_ONEWAY: i32 = 2;

/// Serialization format of a header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Form {
    /// JSON.
    #[default]
    Json,
    /// RocketMQ's binary format, which cannot represent codes above 32767.
    Binary,
}

/// Code of a client's programming language.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Language(pub u8);

/// Language names used in JSON headers, indexed by code.
const LANGUAGES: [&str; 14] = [
    "JAVA", "CPP", "DOTNET", "PYTHON", "DELPHI", "ERLANG", "RUBY", "OTHER", "HTTP", "GO", "PHP",
    "OMS", "RUST", "NODE_JS",
];

impl Language {
    /// The language that Diwan reports.
    pub const RUST: Self = Self(12);

    /// Returns the language's name.
    pub fn name(self) -> &'static str {
        LANGUAGES
            .get(usize::from(self.0))
            .copied()
            .unwrap_or("OTHER")
    }

    fn from_name(name: &str) -> Self {
        let index = LANGUAGES.iter().position(|candidate| *candidate == name);
        Self(index.map_or(7, |index| index as u8))
    }
}

/// The extension fields of a header.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fields {
    /// All names and values, concatenated.
    text: String,
    /// End offsets of each name and value in `text`.
    ends: Vec<(usize, usize)>,
}

impl Fields {
    /// Returns the value of a field.
    pub fn get(&self, name: &str) -> Option<&str> {
        let text = self.text.as_bytes();
        let name = name.as_bytes();
        let mut start = 0;
        let (name_end, end) = self.ends.iter().find(|(name_end, end)| {
            let field_name = &text[std::mem::replace(&mut start, *end)..*name_end];
            // The names in a send request are single letters, so the first byte usually decides.
            field_name.first() == name.first() && field_name == name
        })?;
        Some(&self.text[*name_end..*end])
    }

    /// Adds a field.
    pub fn add(&mut self, name: &'static str, value: impl ToString) {
        self.push(name, &value.to_string());
    }

    /// Returns all fields in wire order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let mut start = 0;
        self.ends.iter().map(move |(name, value)| {
            let field = (&self.text[start..*name], &self.text[*name..*value]);
            start = *value;
            field
        })
    }

    pub(crate) fn without_empty(&self) -> Self {
        let mut non_empty = Self::default();
        for (name, value) in self.iter().filter(|(_, value)| !value.is_empty()) {
            non_empty.push(name, value);
        }
        non_empty
    }

    /// Reserves enough memory for a typical send request and for its response.
    fn with_typical_capacity() -> Self {
        Self {
            text: String::with_capacity(256),
            ends: Vec::with_capacity(16),
        }
    }

    fn push(&mut self, name: &str, value: &str) {
        if self.ends.is_empty() {
            *self = Self::with_typical_capacity();
        }
        self.text.push_str(name);
        let end = self.text.len();
        self.text.push_str(value);
        self.ends.push((end, self.text.len()));
    }
}

/// The header of a request or response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Command {
    /// Request or response code; see [`crate::codes`].
    pub code: i32,
    /// The sender's programming language.
    pub language: Language,
    /// The sender's RocketMQ version code, which increases with each release.
    pub version: i32,
    /// Request ID, which the response echoes.
    pub opaque: i32,
    /// Flag bits that mark a response or a oneway request.
    pub flag: i32,
    /// Human-readable message, usually an error.
    pub remark: Option<String>,
    /// Extension fields.
    pub fields: Fields,
    /// Serialization format of the header.
    pub form: Form,
}

/// Result of decoding the start of a buffer.
#[derive(Debug, PartialEq, Eq)]
pub enum Decoded<'a> {
    /// A complete command.
    Whole {
        /// The command's header.
        command: Command,
        /// The command's body.
        body: &'a [u8],
        /// Total length of the command in bytes.
        bytes: usize,
    },
    /// The buffer does not contain a complete command yet.
    Incomplete {
        /// Lower bound of the command's length in bytes.
        bytes: usize,
    },
}

/// A framing error. The rest of the stream cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The command's length is out of range.
    #[error("invalid command length {0}; expected 4 to {COMMAND_BYTES_MAX} bytes")]
    Length(i64),
    /// The header is longer than its command.
    #[error("byte 4: header length {header} exceeds the command length {command}")]
    HeaderLength {
        /// Length of the header.
        header: usize,
        /// Length of the command, excluding its length field.
        command: usize,
    },
    /// The header's serialization format is unknown.
    #[error("byte 4: unknown header serialization type {0}")]
    Form(u8),
    /// The header is malformed.
    #[error("byte {at}: {what}")]
    Header {
        /// Byte offset in the frame.
        at: usize,
        /// Description of the problem.
        what: String,
    },
}

/// Decodes the command at the start of `input`.
///
/// # Errors
///
/// Returns an error if the bytes are not a valid command.
pub fn decode(input: &[u8]) -> Result<Decoded<'_>, FrameError> {
    let Some(length) = read_i32_at(input, 0) else {
        return Ok(Decoded::Incomplete { bytes: 8 });
    };

    let command_bytes = usize::try_from(length)
        .ok()
        .filter(|bytes| (4..=COMMAND_BYTES_MAX).contains(bytes))
        .ok_or(FrameError::Length(length.into()))?;

    // This field holds the header's format in its high byte, and its length in the other three.
    let Some(header_field) = read_i32_at(input, 4) else {
        return Ok(Decoded::Incomplete {
            bytes: 4 + command_bytes,
        });
    };
    let header_bytes = (header_field & 0x00ff_ffff) as usize;
    if header_bytes > command_bytes - 4 {
        return Err(FrameError::HeaderLength {
            header: header_bytes,
            command: command_bytes,
        });
    }

    let Some(rest) = input.get(8..4 + command_bytes) else {
        return Ok(Decoded::Incomplete {
            bytes: 4 + command_bytes,
        });
    };
    let (header, body) = rest.split_at(header_bytes);
    let command = match (header_field as u32 >> 24) as u8 {
        0 => read_json_header(header)?,
        1 => read_binary_header(header)?,
        other => return Err(FrameError::Form(other)),
    };

    Ok(Decoded::Whole {
        command,
        body,
        bytes: 4 + command_bytes,
    })
}

fn read_i32_at(bytes: &[u8], offset: usize) -> Option<i32> {
    let field = bytes.get(offset..offset + 4)?;
    Some(i32::from_be_bytes(field.try_into().ok()?))
}

/// The protocol specifies string values. Numbers and booleans are also accepted, and converted to
/// strings.
impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct FieldsVisitor;
        impl<'de> Visitor<'de> for FieldsVisitor {
            type Value = Fields;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a map of header fields")
            }

            fn visit_unit<E>(self) -> Result<Fields, E> {
                Ok(Fields::default())
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields, A::Error> {
                let mut fields = Fields::with_typical_capacity();
                let text = &mut fields.text;
                let mut start = 0;
                while map.next_key_seed(AppendToString(text))?.is_some() {
                    let name = text.len();
                    if !map.next_value_seed(AppendToString(text))? {
                        text.truncate(start)
                    } else if fields.ends.len() == FIELDS_MAX {
                        return Err(serde::de::Error::custom("too many fields"));
                    } else {
                        fields.ends.push((name, text.len()))
                    }
                    start = text.len();
                }
                Ok(fields)
            }
        }
        deserializer.deserialize_any(FieldsVisitor)
    }
}

/// Deserializer that appends a value to a string, using the JSON text for non-strings. It returns
/// false for null.
struct AppendToString<'a>(&'a mut String);

impl AppendToString<'_> {
    fn append_json<E>(self, value: impl Into<serde_json::Value>) -> Result<bool, E> {
        self.0.push_str(&value.into().to_string());
        Ok(true)
    }
}

impl<'de> DeserializeSeed<'de> for AppendToString<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for AppendToString<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_str<E>(self, text: &str) -> Result<bool, E> {
        self.0.push_str(text);
        Ok(true)
    }

    fn visit_unit<E>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_bool<E>(self, value: bool) -> Result<bool, E> {
        self.append_json(value)
    }

    fn visit_i64<E>(self, value: i64) -> Result<bool, E> {
        self.append_json(value)
    }

    fn visit_u64<E>(self, value: u64) -> Result<bool, E> {
        self.append_json(value)
    }

    fn visit_f64<E>(self, value: f64) -> Result<bool, E> {
        self.append_json(value)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<bool, A::Error> {
        let value = serde_json::Value::deserialize(SeqAccessDeserializer::new(list))?;
        self.append_json(value)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<bool, A::Error> {
        let value = serde_json::Value::deserialize(MapAccessDeserializer::new(map))?;
        self.append_json(value)
    }
}

#[derive(serde::Deserialize)]
#[serde(rename_all = "camelCase")]
struct JsonHeader<'a> {
    code: i32,
    #[serde(borrow, default)]
    language: Option<Cow<'a, str>>,
    #[serde(default)]
    version: i32,
    #[serde(default)]
    opaque: i32,
    #[serde(default)]
    flag: i32,
    #[serde(default)]
    remark: Option<String>,
    #[serde(default)]
    ext_fields: Fields,
    #[serde(default, rename = "serializeTypeCurrentRPC")]
    _form: IgnoredAny,
}

fn read_json_header(header: &[u8]) -> Result<Command, FrameError> {
    diwan_wire_limits::check_json(header).map_err(|error| FrameError::Header {
        at: 8,
        what: error.to_string(),
    })?;

    let parsed: JsonHeader<'_> =
        serde_json::from_slice(header).map_err(|error| FrameError::Header {
            at: 8 + error.column().saturating_sub(1),
            what: error.to_string(),
        })?;

    Ok(Command {
        code: parsed.code,
        language: parsed
            .language
            .map_or(Language(7), |name| Language::from_name(&name)),
        version: parsed.version,
        opaque: parsed.opaque,
        flag: parsed.flag,
        remark: parsed.remark,
        fields: parsed.ext_fields,
        form: Form::Json,
    })
}

/// Sequential reader of a binary header.
struct HeaderCursor<'a> {
    header: &'a [u8],
    position: usize,
}

impl<'a> HeaderCursor<'a> {
    fn take(&mut self, bytes: usize) -> Result<&'a [u8], FrameError> {
        let end = self.position.checked_add(bytes);
        let slice = end
            .and_then(|end| self.header.get(self.position..end))
            .ok_or_else(|| {
                self.header_error(format!("header truncated: {bytes} more bytes expected"))
            })?;
        self.position += bytes;
        Ok(slice)
    }

    fn header_error(&self, what: String) -> FrameError {
        FrameError::Header {
            at: 8 + self.position,
            what,
        }
    }

    fn read_u16(&mut self) -> Result<u16, FrameError> {
        let bytes = self.take(2)?;
        Ok(u16::from_be_bytes([bytes[0], bytes[1]]))
    }

    fn read_i32(&mut self) -> Result<i32, FrameError> {
        let bytes = self.take(4)?;
        Ok(i32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
    }

    fn read_length(&mut self) -> Result<usize, FrameError> {
        let length = self.read_i32()?;
        usize::try_from(length).map_err(|_| self.header_error(format!("invalid length {length}")))
    }

    fn read_str(&mut self, bytes: usize) -> Result<&'a str, FrameError> {
        let text = std::str::from_utf8(self.take(bytes)?);
        text.map_err(|error| self.header_error(error.to_string()))
    }
}

fn read_binary_header(header: &[u8]) -> Result<Command, FrameError> {
    let mut cursor = HeaderCursor {
        header,
        position: 0,
    };
    let mut command = Command {
        code: i32::from(cursor.read_u16()? as i16),
        language: Language(cursor.take(1)?[0]),
        version: i32::from(cursor.read_u16()? as i16),
        opaque: cursor.read_i32()?,
        flag: cursor.read_i32()?,
        form: Form::Binary,
        ..Command::default()
    };

    let remark = cursor.read_length()?;
    command.remark = match remark {
        0 => None,
        bytes => Some(cursor.read_str(bytes)?.to_owned()),
    };

    let end = cursor.read_length()?;
    let end = cursor.position.saturating_add(end).min(header.len());
    while cursor.position < end {
        if command.fields.ends.len() == FIELDS_MAX {
            return Err(cursor.header_error("too many fields".to_owned()));
        }
        let name = cursor.read_u16()?;
        let name = cursor.read_str(name.into())?;
        let value = cursor.read_length()?;
        let value = cursor.read_str(value)?;
        command.fields.push(name, value);
    }
    Ok(command)
}

impl Command {
    /// Creates a request.
    pub fn request(code: i32, opaque: i32) -> Self {
        Self {
            code,
            opaque,
            language: Language::RUST,
            ..Self::default()
        }
    }

    /// Creates the response to this request.
    pub fn answer(&self, code: i32, remark: Option<String>) -> Self {
        Self {
            code,
            opaque: self.opaque,
            flag: IS_RESPONSE,
            remark,
            form: self.form,
            ..Self::default()
        }
    }

    /// Returns whether this command is a response.
    pub fn is_response(&self) -> bool {
        self.flag & IS_RESPONSE != 0
    }

    /// Returns whether this request expects no response.
    pub fn is_oneway(&self) -> bool {
        self.flag & IS_ONEWAY != 0
    }

    /// Marks the request as oneway.
    pub fn oneway(mut self) -> Self {
        self.flag |= IS_ONEWAY;
        self
    }

    /// Appends the encoded command with its body.
    pub fn write(&self, body: &[u8], out: &mut Vec<u8>) {
        let start = out.len();

        // The two length fields are filled in once the header and the body have been written.
        out.extend([0; 8]);

        let fits_binary = i16::try_from(self.code).is_ok() && i16::try_from(self.version).is_ok();
        let form = match self.form {
            Form::Binary if fits_binary => {
                self.write_binary_header(out);
                1
            }
            _ => {
                self.write_json_header(out);
                0
            }
        };

        let header = (out.len() - start - 8) as u32;
        out.extend_from_slice(body);
        let length = (out.len() - start - 4) as u32;
        out[start..start + 4].copy_from_slice(&length.to_be_bytes());
        out[start + 4..start + 8].copy_from_slice(&(form << 24 | header).to_be_bytes());
    }

    fn write_binary_header(&self, out: &mut Vec<u8>) {
        out.extend((self.code as i16).to_be_bytes());
        out.push(self.language.0);
        out.extend((self.version as i16).to_be_bytes());
        out.extend(self.opaque.to_be_bytes());
        out.extend(self.flag.to_be_bytes());

        let remark = self.remark.as_deref().unwrap_or_default();
        out.extend((remark.len() as u32).to_be_bytes());
        out.extend(remark.as_bytes());

        let length_offset = out.len();
        out.extend([0; 4]);
        for (name, value) in self.fields.iter() {
            out.extend((name.len() as u16).to_be_bytes());
            out.extend(name.as_bytes());
            out.extend((value.len() as u32).to_be_bytes());
            out.extend(value.as_bytes());
        }

        let bytes = (out.len() - length_offset - 4) as u32;
        out[length_offset..length_offset + 4].copy_from_slice(&bytes.to_be_bytes());
    }

    fn write_json_header(&self, out: &mut Vec<u8>) {
        // Writing to a `Vec` cannot fail.
        let _ = write!(out, "{{\"code\":{}", self.code);

        let mut has_fields = false;
        for (name, value) in self.fields.iter() {
            out.extend(if has_fields {
                &b","[..]
            } else {
                b",\"extFields\":{"
            });
            has_fields = true;
            write_json_string(name, out);
            out.push(b':');
            write_json_string(value, out);
        }
        if has_fields {
            out.push(b'}');
        }

        let _ = write!(
            out,
            ",\"flag\":{},\"language\":\"{}\",\"opaque\":{}",
            self.flag,
            self.language.name(),
            self.opaque
        );
        if let Some(remark) = &self.remark {
            out.extend(b",\"remark\":");
            write_json_string(remark, out);
        }
        let _ = write!(
            out,
            ",\"serializeTypeCurrentRPC\":\"JSON\",\"version\":{}}}",
            self.version
        );
    }
}

fn write_json_string(text: &str, out: &mut Vec<u8>) {
    // Writing to a `Vec` cannot fail.
    let _ = serde_json::to_writer(out, text);
}
