use super::tree::{DEPTH_MAX, Entry, Malformed, Node, Value};

/// Reads a JSON file and keeps the line of every value.
pub(crate) fn parse(text: &str) -> Result<Node, Malformed> {
    let mut reader = Reader {
        text,
        at: 0,
        line: 1,
        depth: 0,
    };
    let node = reader.value()?;
    reader.space();
    match reader.peek() {
        None => Ok(node),
        Some(byte) => Err(reader.unexpected(byte, "the end of the file")),
    }
}

struct Reader<'a> {
    text: &'a str,
    at: usize,
    line: u32,
    depth: u32,
}

impl Reader<'_> {
    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn space(&mut self) {
        while let Some(byte @ (b' ' | b'\t' | b'\r' | b'\n')) = self.peek() {
            self.line += u32::from(byte == b'\n');
            self.at += 1;
        }
    }

    fn error<T>(&self, problem: impl Into<String>) -> Result<T, Malformed> {
        Err(self.malformed(&problem.into()))
    }

    fn unexpected(&self, _: u8, expected: &str) -> Malformed {
        let found = self.text[self.at..].chars().next().unwrap_or_default();
        self.malformed(&format!("expected {expected}, found {found:?}"))
    }

    fn malformed(&self, problem: &str) -> Malformed {
        let before = &self.text[..self.text.floor_char_boundary(self.at)];
        let line_start = before.rfind('\n').map_or(0, |at| at + 1);
        let column = before[line_start..].chars().count() + 1;
        Malformed {
            line: self.line,
            problem: format!("invalid JSON at column {column}: {problem}"),
        }
    }

    /// Skips whitespace and returns the next byte without consuming it.
    fn next(&mut self, expected: &str) -> Result<u8, Malformed> {
        self.space();
        match self.peek() {
            Some(byte) => Ok(byte),
            None => self.error(format!("expected {expected}, but the file ends here")),
        }
    }

    fn value(&mut self) -> Result<Node, Malformed> {
        let first = self.next("a value")?;
        let line = self.line;
        let value = match first {
            b'{' => self.container(Self::map)?,
            b'[' => self.container(Self::list)?,
            b'"' => Value::Text(self.string()?),
            b'-' | b'0'..=b'9' => self.number()?,
            _ => self.word(first)?,
        };
        Ok(Node { line, value })
    }

    fn container(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<Value, Malformed>,
    ) -> Result<Value, Malformed> {
        if self.depth == DEPTH_MAX {
            return self.error(format!("nested more than {DEPTH_MAX} levels deep"));
        }
        self.depth += 1;
        self.at += 1;
        let value = read(self)?;
        self.depth -= 1;
        Ok(value)
    }

    /// Consumes a comma or the closing bracket. Returns true if another item follows.
    fn more(&mut self, first: bool, end: u8) -> Result<bool, Malformed> {
        let expected = if end == b'}' {
            "',' or '}'"
        } else {
            "',' or ']'"
        };
        let byte = self.next(expected)?;
        if byte == end {
            self.at += 1;
            return Ok(false);
        }
        if first {
            return Ok(true);
        }
        if byte != b',' {
            return Err(self.unexpected(byte, expected));
        }
        self.at += 1;
        if self.next("a value")? == end {
            return self.error("trailing comma after the last value");
        }
        Ok(true)
    }

    fn list(&mut self) -> Result<Value, Malformed> {
        let mut items = Vec::new();
        while self.more(items.is_empty(), b']')? {
            items.push(self.value()?);
        }
        Ok(Value::List(items))
    }

    fn map(&mut self) -> Result<Value, Malformed> {
        let mut entries = Vec::new();
        while self.more(entries.is_empty(), b'}')? {
            let byte = self.next("a key")?;
            if byte != b'"' {
                return Err(self.unexpected(byte, "a key in quotes"));
            }
            let line = self.line;
            let key = self.string()?;
            let byte = self.next("':'")?;
            if byte != b':' {
                return Err(self.unexpected(byte, "':'"));
            }
            self.at += 1;
            let node = self.value()?;
            entries.push(Entry { key, line, node });
        }
        Ok(Value::Map(entries))
    }

    fn word(&mut self, first: u8) -> Result<Value, Malformed> {
        let rest = &self.text[self.at..];
        let words = [
            ("true", Value::Bool(true)),
            ("false", Value::Bool(false)),
            ("null", Value::Null),
        ];
        for (word, value) in words {
            let behind = rest.strip_prefix(word);
            if behind.is_some_and(|rest| !rest.starts_with(|c: char| c.is_alphanumeric())) {
                self.at += word.len();
                return Ok(value);
            }
        }
        Err(self.unexpected(first, "a value"))
    }

    fn number(&mut self) -> Result<Value, Malformed> {
        let rest = &self.text[self.at..];
        let end = rest.find(|c: char| !matches!(c, '0'..='9' | '-' | '+' | '.' | 'e' | 'E'));
        let number = &rest[..end.unwrap_or(rest.len())];
        if number.parse::<f64>().is_err() {
            return self.error(format!("{number} is not a valid number"));
        }
        self.at += number.len();
        Ok(Value::Number(number.to_owned()))
    }

    fn string(&mut self) -> Result<String, Malformed> {
        self.at += 1;
        let mut text = String::new();
        loop {
            let rest = &self.text[self.at..];
            let Some(plain) = rest.find(|c: char| c == '"' || c == '\\' || c < ' ') else {
                return self.error("the file ends inside a string");
            };
            text.push_str(&rest[..plain]);
            self.at += plain + 1;
            match rest.as_bytes()[plain] {
                b'"' => return Ok(text),
                b'\\' => text.push(self.escape()?),
                b'\n' => return self.error("the line ends inside a string"),
                byte => {
                    return self.error(format!("control character {byte:#04x} inside a string"));
                }
            }
        }
    }

    fn escape(&mut self) -> Result<char, Malformed> {
        let Some(byte) = self.peek() else {
            return self.error("the file ends inside a string");
        };
        self.at += 1;
        Ok(match byte {
            b'"' | b'\\' | b'/' => char::from(byte),
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => {
                let unit = self.unit()?;
                let pair = matches!(unit, 0xd800..=0xdbff)
                    && self.text.as_bytes()[self.at..].starts_with(b"\\u");
                let mut units = vec![unit];
                if pair {
                    self.at += 2;
                    units.push(self.unit()?);
                }
                // As in Go, an unpaired surrogate becomes the replacement character.
                let mut text = char::decode_utf16(units);
                text.next().and_then(Result::ok).unwrap_or('\u{fffd}')
            }
            _ => {
                self.at -= 1;
                return Err(self.unexpected(byte, "an escaped character"));
            }
        })
    }

    fn unit(&mut self) -> Result<u16, Malformed> {
        let digits = self.text.as_bytes().get(self.at..self.at + 4);
        let digits = digits.filter(|digits| digits.iter().all(u8::is_ascii_hexdigit));
        let unit = digits.and_then(|digits| {
            let digits = std::str::from_utf8(digits).ok()?;
            u16::from_str_radix(digits, 16).ok()
        });
        let Some(unit) = unit else {
            return self.error("\\u must be followed by four hexadecimal digits");
        };
        self.at += 4;
        Ok(unit)
    }
}
