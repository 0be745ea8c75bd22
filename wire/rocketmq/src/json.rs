//! Parser for RocketMQ's non-standard JSON, in which keys may be bare words, numbers or objects.
//! The result is standard JSON with string keys.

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
pub fn read(text: &[u8]) -> Result<Value, JsonError> {
    diwan_limits::check_json(text).map_err(|_| JsonError {
        at: 0,
        what: "too many elements: decoding them would exceed the limit of 48 MiB of memory",
    })?;
    // Most clients send standard JSON.
    if let Ok(value) = serde_json::from_slice(text) {
        return Ok(value);
    }
    let mut reader = Reader {
        text,
        at: 0,
        in_key: false,
    };
    let value = reader.value(0)?;
    reader.space();
    if reader.at == text.len() {
        Ok(value)
    } else {
        Err(reader.wrong("trailing characters after the value"))
    }
}

struct Reader<'a> {
    text: &'a [u8],
    at: usize,
    /// Whether an object that is used as a key is being read.
    in_key: bool,
}

impl<'a> Reader<'a> {
    fn wrong(&self, what: &'static str) -> JsonError {
        JsonError { at: self.at, what }
    }

    fn space(&mut self) {
        while self.peek().is_some_and(|byte| byte.is_ascii_whitespace()) {
            self.at += 1;
        }
    }

    fn peek(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }

    /// Consumes the next non-whitespace character if it is `sign`, and returns whether it was.
    fn skip(&mut self, sign: u8) -> bool {
        self.space();
        let is = self.peek() == Some(sign);
        self.at += usize::from(is);
        is
    }

    fn value(&mut self, depth: usize) -> Result<Value, JsonError> {
        if depth == DEPTH_MAX {
            return Err(self.wrong("nested too deeply"));
        }
        if self.skip(b'{') {
            return self.object(depth);
        }
        if self.skip(b'[') {
            let mut list = Vec::new();
            while !self.skip(b']') {
                if !list.is_empty() && !self.skip(b',') {
                    return Err(self.wrong("neither , nor ]"));
                }
                list.push(self.value(depth + 1)?);
            }
            return Ok(Value::Array(list));
        }
        match self.peek() {
            Some(b'"') => Ok(Value::String(self.string()?)),
            _ => self.word().map(|word| match word {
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
    fn object_key(&mut self, depth: usize) -> Result<String, JsonError> {
        if std::mem::replace(&mut self.in_key, true) {
            return Err(self.wrong("an object key inside an object key"));
        }
        let key = self.value(depth + 1)?.to_string();
        self.in_key = false;
        Ok(key)
    }

    fn object(&mut self, depth: usize) -> Result<Value, JsonError> {
        let mut object = Map::new();
        while !self.skip(b'}') {
            if !object.is_empty() && !self.skip(b',') {
                return Err(self.wrong("neither , nor }"));
            }
            self.space();
            let key = match self.peek() {
                Some(b'"') => self.string()?,
                Some(b'{') => self.object_key(depth)?,
                _ => self.word()?.to_owned(),
            };
            if !self.skip(b':') {
                return Err(self.wrong("expected `:` after a key"));
            }
            object.insert(key, self.value(depth + 1)?);
        }
        Ok(Value::Object(object))
    }

    fn word(&mut self) -> Result<&'a str, JsonError> {
        let rest = &self.text[self.at..];
        let ends = |byte: &u8| b",:{}[]\"".contains(byte) || byte.is_ascii_whitespace();
        let bytes = rest.iter().position(ends).unwrap_or(rest.len());
        let word = std::str::from_utf8(&rest[..bytes]);
        let word = word.map_err(|_| self.wrong("invalid UTF-8"))?;
        if word.is_empty() {
            return Err(self.wrong("expected a value"));
        }
        self.at += bytes;
        Ok(word)
    }

    fn string(&mut self) -> Result<String, JsonError> {
        let mut end = self.at + 1;
        loop {
            match self.text.get(end) {
                Some(b'\\') => end += 2,
                Some(b'"') => break,
                Some(_) => end += 1,
                None => return Err(self.wrong("unterminated string")),
            }
        }
        let string = serde_json::from_slice(&self.text[self.at..=end]);
        let string = string.map_err(|_| self.wrong("invalid string"))?;
        self.at = end + 1;
        Ok(string)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_are_whatever_clients_write() {
        let text = br#"{"t":{{"brokerName":"b","queueId":0}:17, 0:"a:1"},word:[1.5,null,true, x]}"#;
        let value = read(text).unwrap();
        let expected = json!({"t": {"{\"brokerName\":\"b\",\"queueId\":0}": 17, "0": "a:1"}, "word": [1.5, null, true, "x"]});
        assert_eq!(value, expected);
    }

    #[test]
    fn what_is_none_is_refused_with_its_place() {
        for (text, at) in [
            ("{a}", 2),
            ("[1 2]", 3),
            ("{\"a\":\"b", 5),
            ("", 0),
            ("1 1", 2),
        ] {
            assert_eq!(read(text.as_bytes()).unwrap_err().at, at, "{text}");
        }
        let deep = "{a:".repeat(100_000);
        assert_eq!(read(deep.as_bytes()).unwrap_err().what, "nested too deeply");
    }

    #[test]
    fn input_that_grows_when_it_is_decoded_is_rejected() {
        let keys = format!(r#"{}{{"a":1}}{}"#, "{".repeat(40), ":1}".repeat(40));
        assert!(read(keys.as_bytes()).unwrap_err().what.contains("key"));
        let dense = format!("[{}]", vec!["{a:1}"; 200_000].join(","));
        assert!(
            read(dense.as_bytes())
                .unwrap_err()
                .what
                .contains("too many")
        );
    }
}
