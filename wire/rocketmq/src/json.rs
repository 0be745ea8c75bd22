//! Parser for RocketMQ's non-standard JSON, in which keys may be bare words, numbers or objects.
//! The result is standard JSON with string keys.

use diwan_wire_lenient_json::{Dialect, Token, TokenKind, Tokenizer};
use serde_json::{Map, Number, Value};

/// Maximum nesting depth.
const DEPTH_MAX: usize = 64;
const DIALECT: Dialect = Dialect {
    is_space: |character| character.is_ascii_whitespace(),
    ends_word: |character| character.is_ascii_whitespace(),
    has_comments: false,
    has_single_quotes: false,
};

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

    let text = std::str::from_utf8(text).map_err(|error| JsonError {
        at: error.valid_up_to(),
        what: "invalid UTF-8",
    })?;
    let mut tokens = Tokenizer::new(text, DIALECT);
    let mut parser = LenientParser {
        current: tokens.next_significant_token(),
        tokens,
        in_key: false,
    };

    let value = parser.read_value(0)?;
    if parser.current.kind == TokenKind::End {
        Ok(value)
    } else {
        Err(parser.syntax_error("trailing characters after the value"))
    }
}

struct LenientParser<'a> {
    /// The first token that has not been consumed.
    current: Token<'a>,
    tokens: Tokenizer<'a>,
    /// Whether an object that is used as a key is being read.
    in_key: bool,
}

impl<'a> LenientParser<'a> {
    fn syntax_error(&self, what: &'static str) -> JsonError {
        JsonError {
            at: self.current.offset,
            what,
        }
    }

    /// Consumes the current token, and returns its text.
    fn consume_token(&mut self) -> &'a str {
        std::mem::replace(&mut self.current, self.tokens.next_significant_token()).text
    }

    /// Consumes the current token if it is `punctuation`, and returns whether it was.
    fn consume_punctuation(&mut self, punctuation: char) -> bool {
        let is_match = self.current.kind == TokenKind::Punctuation(punctuation);
        if is_match {
            self.consume_token();
        }
        is_match
    }

    fn read_value(&mut self, depth: usize) -> Result<Value, JsonError> {
        if depth == DEPTH_MAX {
            return Err(self.syntax_error("nested too deeply"));
        }

        if self.consume_punctuation('{') {
            return self.read_object(depth);
        }

        if self.consume_punctuation('[') {
            let mut list = Vec::new();
            while !self.consume_punctuation(']') {
                if !list.is_empty() && !self.consume_punctuation(',') {
                    return Err(self.syntax_error("neither , nor ]"));
                }
                list.push(self.read_value(depth + 1)?);
            }
            return Ok(Value::Array(list));
        }

        if self.current.kind != TokenKind::Word {
            return self.read_string().map(Value::String);
        }
        Ok(match self.consume_token() {
            "null" => Value::Null,
            "true" => Value::Bool(true),
            "false" => Value::Bool(false),
            word => match word.parse::<Number>() {
                Ok(number) => Value::Number(number),
                Err(_) => Value::String(word.to_owned()),
            },
        })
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
        while !self.consume_punctuation('}') {
            if !object.is_empty() && !self.consume_punctuation(',') {
                return Err(self.syntax_error("neither , nor }"));
            }

            let key = match self.current.kind {
                TokenKind::Punctuation('{') => self.read_object_key(depth)?,
                TokenKind::Word => self.consume_token().to_owned(),
                _ => self.read_string()?,
            };

            if !self.consume_punctuation(':') {
                return Err(self.syntax_error("expected `:` after a key"));
            }
            object.insert(key, self.read_value(depth + 1)?);
        }
        Ok(Value::Object(object))
    }

    fn read_string(&mut self) -> Result<String, JsonError> {
        match self.current.kind {
            TokenKind::Quoted => {}
            TokenKind::UnterminatedString => return Err(self.syntax_error("unterminated string")),
            _ => return Err(self.syntax_error("expected a value")),
        }

        let string = serde_json::from_str(self.current.text)
            .map_err(|_| self.syntax_error("invalid string"))?;
        self.consume_token();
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
