use super::tree::{DEPTH_MAX, Entry, Node, SyntaxError, Value};

/// Reads a JSON file and keeps the line of every value.
pub(crate) fn parse_json(text: &str) -> Result<Node, SyntaxError> {
    let mut parser = JsonParser {
        text,
        offset: 0,
        line: 1,
        depth: 0,
    };

    let node = parser.parse_value()?;
    parser.skip_whitespace();
    match parser.peek() {
        None => Ok(node),
        Some(byte) => Err(parser.unexpected_character(byte, "the end of the file")),
    }
}

struct JsonParser<'a> {
    text: &'a str,
    offset: usize,
    line: u32,
    depth: u32,
}

impl JsonParser<'_> {
    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.offset).copied()
    }

    fn skip_whitespace(&mut self) {
        while let Some(byte @ (b' ' | b'\t' | b'\r' | b'\n')) = self.peek() {
            self.line += u32::from(byte == b'\n');
            self.offset += 1;
        }
    }

    fn fail<T>(&self, message: impl Into<String>) -> Result<T, SyntaxError> {
        Err(self.syntax_error(&message.into()))
    }

    fn unexpected_character(&self, _: u8, expected: &str) -> SyntaxError {
        let found = self.text[self.offset..].chars().next().unwrap_or_default();
        self.syntax_error(&format!("expected {expected}, found {found:?}"))
    }

    fn syntax_error(&self, message: &str) -> SyntaxError {
        let before = &self.text[..self.text.floor_char_boundary(self.offset)];
        let line_start = before.rfind('\n').map_or(0, |offset| offset + 1);
        let column = before[line_start..].chars().count() + 1;
        SyntaxError {
            line: self.line,
            problem: format!("invalid JSON at column {column}: {message}"),
        }
    }

    /// Skips whitespace and returns the next byte without consuming it.
    fn peek_token(&mut self, expected: &str) -> Result<u8, SyntaxError> {
        self.skip_whitespace();
        match self.peek() {
            Some(byte) => Ok(byte),
            None => self.fail(format!("expected {expected}, but the file ends here")),
        }
    }

    fn parse_value(&mut self) -> Result<Node, SyntaxError> {
        let first = self.peek_token("a value")?;
        let line = self.line;
        let value = match first {
            b'{' => self.parse_container(Self::parse_map)?,
            b'[' => self.parse_container(Self::parse_list)?,
            b'"' => Value::Text(self.parse_string()?),
            b'-' | b'0'..=b'9' => self.parse_number()?,
            _ => self.parse_literal(first)?,
        };
        Ok(Node { line, value })
    }

    fn parse_container(
        &mut self,
        parse_items: impl FnOnce(&mut Self) -> Result<Value, SyntaxError>,
    ) -> Result<Value, SyntaxError> {
        if self.depth == DEPTH_MAX {
            return self.fail(format!("nested more than {DEPTH_MAX} levels deep"));
        }
        self.depth += 1;
        self.offset += 1;
        let value = parse_items(self)?;
        self.depth -= 1;
        Ok(value)
    }

    /// Consumes a comma or the closing bracket. Returns true if another item follows.
    fn has_next_item(&mut self, is_first: bool, closing_bracket: u8) -> Result<bool, SyntaxError> {
        let expected = if closing_bracket == b'}' {
            "',' or '}'"
        } else {
            "',' or ']'"
        };

        let byte = self.peek_token(expected)?;
        if byte == closing_bracket {
            self.offset += 1;
            return Ok(false);
        }
        if is_first {
            return Ok(true);
        }

        if byte != b',' {
            return Err(self.unexpected_character(byte, expected));
        }
        self.offset += 1;
        if self.peek_token("a value")? == closing_bracket {
            return self.fail("trailing comma after the last value");
        }
        Ok(true)
    }

    fn parse_list(&mut self) -> Result<Value, SyntaxError> {
        let mut items = Vec::new();
        while self.has_next_item(items.is_empty(), b']')? {
            items.push(self.parse_value()?);
        }
        Ok(Value::List(items))
    }

    fn parse_map(&mut self) -> Result<Value, SyntaxError> {
        let mut entries = Vec::new();
        while self.has_next_item(entries.is_empty(), b'}')? {
            let byte = self.peek_token("a key")?;
            if byte != b'"' {
                return Err(self.unexpected_character(byte, "a key in quotes"));
            }

            let line = self.line;
            let key = self.parse_string()?;

            let byte = self.peek_token("':'")?;
            if byte != b':' {
                return Err(self.unexpected_character(byte, "':'"));
            }
            self.offset += 1;

            let node = self.parse_value()?;
            entries.push(Entry { key, line, node });
        }
        Ok(Value::Map(entries))
    }

    fn parse_literal(&mut self, first: u8) -> Result<Value, SyntaxError> {
        let rest = &self.text[self.offset..];
        let literals = [
            ("true", Value::Bool(true)),
            ("false", Value::Bool(false)),
            ("null", Value::Null),
        ];

        for (literal, value) in literals {
            let after_literal = rest.strip_prefix(literal);
            if after_literal.is_some_and(|rest| !rest.starts_with(|c: char| c.is_alphanumeric())) {
                self.offset += literal.len();
                return Ok(value);
            }
        }
        Err(self.unexpected_character(first, "a value"))
    }

    fn parse_number(&mut self) -> Result<Value, SyntaxError> {
        let rest = &self.text[self.offset..];
        let end = rest.find(|c: char| !matches!(c, '0'..='9' | '-' | '+' | '.' | 'e' | 'E'));
        let number = &rest[..end.unwrap_or(rest.len())];
        if number.parse::<f64>().is_err() {
            return self.fail(format!("{number} is not a valid number"));
        }
        self.offset += number.len();
        Ok(Value::Number(number.to_owned()))
    }

    fn parse_string(&mut self) -> Result<String, SyntaxError> {
        self.offset += 1;
        let mut text = String::new();

        loop {
            let rest = &self.text[self.offset..];
            let Some(plain_bytes) = rest.find(|c: char| c == '"' || c == '\\' || c < ' ') else {
                return self.fail("the file ends inside a string");
            };

            text.push_str(&rest[..plain_bytes]);
            self.offset += plain_bytes + 1;
            match rest.as_bytes()[plain_bytes] {
                b'"' => return Ok(text),
                b'\\' => text.push(self.parse_escape()?),
                b'\n' => return self.fail("the line ends inside a string"),
                byte => {
                    return self.fail(format!("control character {byte:#04x} inside a string"));
                }
            }
        }
    }

    fn parse_escape(&mut self) -> Result<char, SyntaxError> {
        let Some(byte) = self.peek() else {
            return self.fail("the file ends inside a string");
        };
        self.offset += 1;

        Ok(match byte {
            b'"' | b'\\' | b'/' => char::from(byte),
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => {
                let unit = self.parse_utf16_unit()?;
                let is_surrogate_pair = matches!(unit, 0xd800..=0xdbff)
                    && self.text.as_bytes()[self.offset..].starts_with(b"\\u");
                let mut units = vec![unit];
                if is_surrogate_pair {
                    self.offset += 2;
                    units.push(self.parse_utf16_unit()?);
                }
                // As in Go, an unpaired surrogate becomes the replacement character.
                let mut text = char::decode_utf16(units);
                text.next().and_then(Result::ok).unwrap_or('\u{fffd}')
            }
            _ => {
                self.offset -= 1;
                return Err(self.unexpected_character(byte, "an escaped character"));
            }
        })
    }

    fn parse_utf16_unit(&mut self) -> Result<u16, SyntaxError> {
        let digits = self
            .text
            .as_bytes()
            .get(self.offset..self.offset + 4)
            .filter(|digits| digits.iter().all(u8::is_ascii_hexdigit));
        let unit = digits.and_then(|digits| {
            let digits = std::str::from_utf8(digits).ok()?;
            u16::from_str_radix(digits, 16).ok()
        });
        let Some(unit) = unit else {
            return self.fail("\\u must be followed by four hexadecimal digits");
        };
        self.offset += 4;
        Ok(unit)
    }
}
