//! A command: a frame with a header in one of two forms, and a body.
//! Source: apache/rocketmq:remoting/src/main/java/org/apache/rocketmq/remoting/protocol/{RemotingCommand,RocketMQSerializable}.java

use std::borrow::Cow;
use std::fmt;
use std::io::Write as _;

use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor,
};

/// Longer ones are refused, as by the original.
pub const COMMAND_BYTES_MAX: usize = 16 << 20;
/// More fields are refused.
const FIELDS_MAX: usize = 1024;

const IS_RESPONSE: i32 = 1;
const IS_ONEWAY: i32 = 2;

/// How a header is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Form {
    /// As JSON.
    #[default]
    Json,
    /// In RocketMQ's own form, which has no codes above 32767.
    Binary,
}

/// What a client is written in, by its number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Language(pub u8);

/// Their names in JSON, by number.
const LANGUAGES: [&str; 14] = [
    "JAVA", "CPP", "DOTNET", "PYTHON", "DELPHI", "ERLANG", "RUBY", "OTHER", "HTTP", "GO", "PHP",
    "OMS", "RUST", "NODE_JS",
];

impl Language {
    /// What this program says of itself.
    pub const RUST: Self = Self(12);

    /// Its name.
    pub fn name(self) -> &'static str {
        LANGUAGES
            .get(usize::from(self.0))
            .copied()
            .unwrap_or("OTHER")
    }

    fn of(name: &str) -> Self {
        let place = LANGUAGES.iter().position(|known| *known == name);
        Self(place.map_or(7, |place| place as u8))
    }
}

/// The fields of a header, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fields {
    /// Names and values, one behind the other.
    text: String,
    /// Where each name ends, and its value.
    ends: Vec<(usize, usize)>,
}

impl Fields {
    /// The value of a field.
    pub fn get(&self, name: &str) -> Option<&str> {
        let mut fields = self.iter();
        fields.find(|(its, _)| *its == name).map(|(_, value)| value)
    }

    /// Adds a field.
    pub fn add(&mut self, name: &'static str, value: impl ToString) {
        self.push(name, &value.to_string());
    }

    /// All of them, in the order in which they stood.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let mut begin = 0;
        self.ends.iter().map(move |(name, value)| {
            let field = (&self.text[begin..*name], &self.text[*name..*value]);
            begin = *value;
            field
        })
    }

    fn push(&mut self, name: &str, value: &str) {
        self.text.push_str(name);
        let end = self.text.len();
        self.text.push_str(value);
        self.ends.push((end, self.text.len()));
    }
}

/// A request or its answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Command {
    /// What is wanted, or how it went: see [`crate::codes`].
    pub code: i32,
    /// Who speaks.
    pub language: Language,
    /// Its version, as a number that grows with each.
    pub version: i32,
    /// What an answer and its request have in common.
    pub opaque: i32,
    /// Whether it is an answer, or wants none.
    pub flag: i32,
    /// For people.
    pub remark: Option<String>,
    /// The rest of the header.
    pub fields: Fields,
    /// How the header was written.
    pub form: Form,
}

/// What stands at the front of some bytes.
#[derive(Debug, PartialEq, Eq)]
pub enum Decoded<'a> {
    /// A whole command.
    Whole {
        /// Its header.
        command: Command,
        /// Its body.
        body: &'a [u8],
        /// All of its bytes.
        bytes: usize,
    },
    /// The beginning of one that has at least so many bytes.
    Incomplete {
        /// The bytes.
        bytes: usize,
    },
}

/// Why bytes are no command. Where the next one begins cannot be said.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// It is longer than any may be, or shorter.
    #[error("a command of {0} bytes; 4 to {COMMAND_BYTES_MAX} are possible")]
    Length(i64),
    /// The header is longer than its command.
    #[error("byte 4: a header of {header} bytes in a command of {command}")]
    HeaderLength {
        /// The header.
        header: usize,
        /// The command, without its length.
        command: usize,
    },
    /// The header has neither form.
    #[error("byte 4: no header has the form {0}")]
    Form(u8),
    /// The header cannot be read.
    #[error("byte {at}: {what}")]
    Header {
        /// Where.
        at: usize,
        /// What is wrong.
        what: String,
    },
}

/// Reads the command at the front of `input`.
/// # Errors
/// There is none.
pub fn decode(input: &[u8]) -> Result<Decoded<'_>, FrameError> {
    let Some(length) = int(input, 0) else {
        return Ok(Decoded::Incomplete { bytes: 8 });
    };
    let command_bytes = usize::try_from(length).ok();
    let command_bytes = command_bytes.filter(|bytes| (4..=COMMAND_BYTES_MAX).contains(bytes));
    let command_bytes = command_bytes.ok_or(FrameError::Length(length.into()))?;
    let Some(mark) = int(input, 4) else {
        return Ok(Decoded::Incomplete {
            bytes: 4 + command_bytes,
        });
    };
    let header_bytes = (mark & 0x00ff_ffff) as usize;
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
    let command = match (mark as u32 >> 24) as u8 {
        0 => read_json(header)?,
        1 => read_binary(header)?,
        other => return Err(FrameError::Form(other)),
    };
    Ok(Decoded::Whole {
        command,
        body,
        bytes: 4 + command_bytes,
    })
}

fn int(bytes: &[u8], at: usize) -> Option<i32> {
    let four = bytes.get(at..at + 4)?;
    Some(i32::from_be_bytes(four.try_into().ok()?))
}

/// Fields are strings by the book; numbers and truth values are taken for what they are written as.
impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Reader;
        impl<'de> Visitor<'de> for Reader {
            type Value = Fields;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("fields by name")
            }

            fn visit_unit<E>(self) -> Result<Fields, E> {
                Ok(Fields::default())
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields, A::Error> {
                let mut fields = Fields::default();
                let text = &mut fields.text;
                let mut begin = 0;
                while map.next_key_seed(Append(text))?.is_some() {
                    let name = text.len();
                    if !map.next_value_seed(Append(text))? {
                        text.truncate(begin)
                    } else if fields.ends.len() == FIELDS_MAX {
                        return Err(serde::de::Error::custom("too many fields"));
                    } else {
                        fields.ends.push((name, text.len()))
                    }
                    begin = text.len();
                }
                Ok(fields)
            }
        }
        deserializer.deserialize_any(Reader)
    }
}

/// Appends a text to another, or what is none as it is written. Whether there is one.
struct Append<'a>(&'a mut String);

impl Append<'_> {
    fn value<E>(self, value: impl Into<serde_json::Value>) -> Result<bool, E> {
        self.0.push_str(&value.into().to_string());
        Ok(true)
    }
}

impl<'de> DeserializeSeed<'de> for Append<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Append<'_> {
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
        self.value(value)
    }

    fn visit_i64<E>(self, value: i64) -> Result<bool, E> {
        self.value(value)
    }

    fn visit_u64<E>(self, value: u64) -> Result<bool, E> {
        self.value(value)
    }

    fn visit_f64<E>(self, value: f64) -> Result<bool, E> {
        self.value(value)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<bool, A::Error> {
        let value = serde_json::Value::deserialize(SeqAccessDeserializer::new(list))?;
        self.value(value)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<bool, A::Error> {
        let value = serde_json::Value::deserialize(MapAccessDeserializer::new(map))?;
        self.value(value)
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

fn read_json(header: &[u8]) -> Result<Command, FrameError> {
    diwan_limits::check_json(header).map_err(|error| FrameError::Header {
        at: 8,
        what: error.to_string(),
    })?;
    let read: JsonHeader<'_> =
        serde_json::from_slice(header).map_err(|error| FrameError::Header {
            at: 8 + error.column().saturating_sub(1),
            what: error.to_string(),
        })?;
    Ok(Command {
        code: read.code,
        language: read
            .language
            .map_or(Language(7), |name| Language::of(&name)),
        version: read.version,
        opaque: read.opaque,
        flag: read.flag,
        remark: read.remark,
        fields: read.ext_fields,
        form: Form::Json,
    })
}

/// Takes a binary header apart.
struct Cursor<'a> {
    header: &'a [u8],
    at: usize,
}

impl<'a> Cursor<'a> {
    fn take(&mut self, bytes: usize) -> Result<&'a [u8], FrameError> {
        let end = self.at.checked_add(bytes);
        let taken = end.and_then(|end| self.header.get(self.at..end));
        let taken = taken.ok_or_else(|| self.wrong(format!("{bytes} bytes are not there")))?;
        self.at += bytes;
        Ok(taken)
    }

    fn wrong(&self, what: String) -> FrameError {
        FrameError::Header {
            at: 8 + self.at,
            what,
        }
    }

    fn short(&mut self) -> Result<u16, FrameError> {
        let bytes = self.take(2)?;
        Ok(u16::from_be_bytes([bytes[0], bytes[1]]))
    }

    fn int(&mut self) -> Result<i32, FrameError> {
        let bytes = self.take(4)?;
        Ok(i32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
    }

    fn length(&mut self) -> Result<usize, FrameError> {
        let length = self.int()?;
        usize::try_from(length).map_err(|_| self.wrong(format!("a length of {length}")))
    }

    fn text(&mut self, bytes: usize) -> Result<&'a str, FrameError> {
        let text = std::str::from_utf8(self.take(bytes)?);
        text.map_err(|error| self.wrong(error.to_string()))
    }
}

fn read_binary(header: &[u8]) -> Result<Command, FrameError> {
    let mut cursor = Cursor { header, at: 0 };
    let mut command = Command {
        code: i32::from(cursor.short()? as i16),
        language: Language(cursor.take(1)?[0]),
        version: i32::from(cursor.short()? as i16),
        opaque: cursor.int()?,
        flag: cursor.int()?,
        form: Form::Binary,
        ..Command::default()
    };
    let remark = cursor.length()?;
    command.remark = match remark {
        0 => None,
        bytes => Some(cursor.text(bytes)?.to_owned()),
    };
    let end = cursor.length()?;
    let end = cursor.at.saturating_add(end).min(header.len());
    while cursor.at < end {
        if command.fields.ends.len() == FIELDS_MAX {
            return Err(cursor.wrong("too many fields".to_owned()));
        }
        let name = cursor.short()?;
        let name = cursor.text(name.into())?;
        let value = cursor.length()?;
        let value = cursor.text(value)?;
        command.fields.push(name, value);
    }
    Ok(command)
}

impl Command {
    /// A request.
    pub fn request(code: i32, opaque: i32) -> Self {
        Self {
            code,
            opaque,
            language: Language::RUST,
            ..Self::default()
        }
    }

    /// The answer to this request.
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

    /// Whether it answers a request.
    pub fn is_response(&self) -> bool {
        self.flag & IS_RESPONSE != 0
    }

    /// Whether nobody waits for an answer.
    pub fn is_oneway(&self) -> bool {
        self.flag & IS_ONEWAY != 0
    }

    /// Nobody is to answer it.
    pub fn oneway(mut self) -> Self {
        self.flag |= IS_ONEWAY;
        self
    }

    /// Appends it with its body.
    pub fn write(&self, body: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        out.extend([0; 8]);
        let fits = i16::try_from(self.code).is_ok() && i16::try_from(self.version).is_ok();
        let form = match self.form {
            Form::Binary if fits => {
                self.write_binary(out);
                1
            }
            _ => {
                self.write_json(out);
                0
            }
        };
        let header = (out.len() - start - 8) as u32;
        out.extend_from_slice(body);
        let length = (out.len() - start - 4) as u32;
        out[start..start + 4].copy_from_slice(&length.to_be_bytes());
        out[start + 4..start + 8].copy_from_slice(&(form << 24 | header).to_be_bytes());
    }

    fn write_binary(&self, out: &mut Vec<u8>) {
        out.extend((self.code as i16).to_be_bytes());
        out.push(self.language.0);
        out.extend((self.version as i16).to_be_bytes());
        out.extend(self.opaque.to_be_bytes());
        out.extend(self.flag.to_be_bytes());
        let remark = self.remark.as_deref().unwrap_or_default();
        out.extend((remark.len() as u32).to_be_bytes());
        out.extend(remark.as_bytes());
        let at = out.len();
        out.extend([0; 4]);
        for (name, value) in self.fields.iter() {
            out.extend((name.len() as u16).to_be_bytes());
            out.extend(name.as_bytes());
            out.extend((value.len() as u32).to_be_bytes());
            out.extend(value.as_bytes());
        }
        let bytes = (out.len() - at - 4) as u32;
        out[at..at + 4].copy_from_slice(&bytes.to_be_bytes());
    }

    fn write_json(&self, out: &mut Vec<u8>) {
        // A vector takes everything.
        let _ = write!(out, "{{\"code\":{}", self.code);
        let mut comma = false;
        for (name, value) in self.fields.iter() {
            out.extend(if comma {
                &b","[..]
            } else {
                b",\"extFields\":{"
            });
            comma = true;
            string(name, out);
            out.push(b':');
            string(value, out);
        }
        if comma {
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
            string(remark, out);
        }
        let _ = write!(
            out,
            ",\"serializeTypeCurrentRPC\":\"JSON\",\"version\":{}}}",
            self.version
        );
    }
}

fn string(text: &str, out: &mut Vec<u8>) {
    // A vector takes everything.
    let _ = serde_json::to_writer(out, text);
}
