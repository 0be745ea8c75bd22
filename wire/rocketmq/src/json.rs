//! Parser for RocketMQ's non-standard JSON, in which keys may be bare words, numbers or objects.
//! The result is standard JSON with string keys.

use diwan_wire_lenient_json::quoted_length;
use serde_json::{Map, Number, Value};

/// Maximum nesting depth.
const DEPTH_MAX: usize = 64;

/// Error from parsing RocketMQ's JSON.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("byte {at}: {what}")]
pub struct JsonError {
    /// Byte offset of the error.
    pub at: usize,
    /// Description of the error.
    pub what: &'static str,
}

/// Parses `text` as a single value.
///
/// # Errors
///
/// Returns an error if the input is malformed or has too many elements.
pub fn parse(text: &[u8]) -> Result<Value, JsonError> {
    diwan_wire_limits::check_json(text).map_err(|_| JsonError {
        at: 0,
        what: "too many elements: decoding them would exceed the limit of 48 MiB of memory",
    })?;

    // Most clients send standard JSON.
    if let Ok(value) = serde_json::from_slice(text) {
        return Ok(value);
    }

    let mut reader = LenientParser {
        text,
        position: 0,
        in_key: false,
    };
    let value = reader.read_value(0)?;
    reader.skip_whitespace();
    if reader.position == text.len() {
        Ok(value)
    } else {
        Err(reader.syntax_error("trailing characters after the value"))
    }
}

struct LenientParser<'a> {
    text: &'a [u8],
    position: usize,
    /// Whether an object that is used as a key is being read.
    in_key: bool,
}

impl<'a> LenientParser<'a> {
    fn syntax_error(&self, what: &'static str) -> JsonError {
        JsonError {
            at: self.position,
            what,
        }
    }

    fn skip_whitespace(&mut self) {
        while self.peek().is_some_and(|byte| byte.is_ascii_whitespace()) {
            self.position += 1;
        }
    }

    fn peek(&self) -> Option<u8> {
        self.text.get(self.position).copied()
    }

    /// Consumes the next non-whitespace character if it is `expected_byte`, and returns whether it
    /// was.
    fn consume_byte(&mut self, expected_byte: u8) -> bool {
        self.skip_whitespace();
        let is_match = self.peek() == Some(expected_byte);
        self.position += usize::from(is_match);
        is_match
    }

    fn read_value(&mut self, depth: usize) -> Result<Value, JsonError> {
        if depth == DEPTH_MAX {
            return Err(self.syntax_error("nested too deeply"));
        }

        if self.consume_byte(b'{') {
            return self.read_object(depth);
        }

        if self.consume_byte(b'[') {
            let mut list = Vec::new();
            while !self.consume_byte(b']') {
                if !list.is_empty() && !self.consume_byte(b',') {
                    return Err(self.syntax_error("neither , nor ]"));
                }
                list.push(self.read_value(depth + 1)?);
            }
            return Ok(Value::Array(list));
        }

        match self.peek() {
            Some(b'"') => Ok(Value::String(self.read_string()?)),
            _ => self.read_word().map(|word| match word {
                "null" => Value::Null,
                "true" => Value::Bool(true),
                "false" => Value::Bool(false),
                word => match word.parse::<Number>() {
                    Ok(number) => Value::Number(number),
                    Err(_) => Value::String(word.to_owned()),
                },
            }),
        }
    }

    /// Reads an object that is used as a key. Such keys must not nest: every level would escape
    /// the quotes of the previous one and double its length.
    fn read_object_key(&mut self, depth: usize) -> Result<String, JsonError> {
        if std::mem::replace(&mut self.in_key, true) {
            return Err(self.syntax_error("an object key inside an object key"));
        }
        let key = self.read_value(depth + 1)?.to_string();
        self.in_key = false;
        Ok(key)
    }

    fn read_object(&mut self, depth: usize) -> Result<Value, JsonError> {
        let mut object = Map::new();
        while !self.consume_byte(b'}') {
            if !object.is_empty() && !self.consume_byte(b',') {
                return Err(self.syntax_error("neither , nor }"));
            }

            self.skip_whitespace();
            let key = match self.peek() {
                Some(b'"') => self.read_string()?,
                Some(b'{') => self.read_object_key(depth)?,
                _ => self.read_word()?.to_owned(),
            };

            if !self.consume_byte(b':') {
                return Err(self.syntax_error("expected `:` after a key"));
            }
            object.insert(key, self.read_value(depth + 1)?);
        }
        Ok(Value::Object(object))
    }

    fn read_word(&mut self) -> Result<&'a str, JsonError> {
        let rest = &self.text[self.position..];
        let is_delimiter = |byte: &u8| b",:{}[]\"".contains(byte) || byte.is_ascii_whitespace();
        let bytes = rest.iter().position(is_delimiter).unwrap_or(rest.len());
        let word = std::str::from_utf8(&rest[..bytes]);
        let word = word.map_err(|_| self.syntax_error("invalid UTF-8"))?;
        if word.is_empty() {
            return Err(self.syntax_error("expected a value"));
        }
        self.position += bytes;
        Ok(word)
    }

    fn read_string(&mut self) -> Result<String, JsonError> {
        let rest = &self.text[self.position..];
        let length = quoted_length(rest).ok_or_else(|| self.syntax_error("unterminated string"))?;

        let string = serde_json::from_slice(&rest[..length]);
        let string = string.map_err(|_| self.syntax_error("invalid string"))?;
        self.position += length;
        Ok(string)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn bare_numeric_and_object_keys_become_strings() {
        let text = br#"{"t":{{"brokerName":"b","queueId":0}:17, 0:"a:1"},word:[1.5,null,true, x]}"#;
        let value = parse(text).unwrap();
        let expected = json!({"t": {"{\"brokerName\":\"b\",\"queueId\":0}": 17, "0": "a:1"}, "word": [1.5, null, true, "x"]});
        assert_eq!(value, expected);
    }

    #[test]
    fn invalid_json_is_rejected_with_its_offset() {
        for (text, offset) in [
            ("{a}", 2),
            ("[1 2]", 3),
            ("{\"a\":\"b", 5),
            ("", 0),
            ("1 1", 2),
        ] {
            assert_eq!(parse(text.as_bytes()).unwrap_err().at, offset, "{text}");
        }
        let deep = "{a:".repeat(100_000);
        assert_eq!(
            parse(deep.as_bytes()).unwrap_err().what,
            "nested too deeply"
        );
    }

    #[test]
    fn input_that_grows_when_it_is_decoded_is_rejected() {
        let keys = format!(r#"{}{{"a":1}}{}"#, "{".repeat(40), ":1}".repeat(40));
        assert!(parse(keys.as_bytes()).unwrap_err().what.contains("key"));
        let dense = format!("[{}]", vec!["{a:1}"; 200_000].join(","));
        assert!(
            parse(dense.as_bytes())
                .unwrap_err()
                .what
                .contains("too many")
        );
    }
}
