//! Converts fastjson's lenient syntax to strict JSON, because Seata parses definitions with
//! fastjson.
//!
//! It accepts comments, single-quoted strings, unquoted keys, extra commas and multi-line strings
//! (`alibaba/fastjson:src/main/java/com/alibaba/fastjson/parser`, `JSONLexerBase.java`, and the default features in `JSON.java`).

use std::fmt::Write as _;

/// Lenient input converted to strict JSON.
pub(super) struct Strict {
    pub json: String,
    /// Pairs of corresponding offsets in the JSON and in the source, recorded wherever their
    /// lengths diverge.
    moved: Vec<(usize, usize)>,
}

/// A syntax error, as byte offset and message.
pub(super) type Broken = (usize, &'static str);

impl Strict {
    /// Converts `text`. Valid JSON is left unchanged.
    pub fn of(text: &str) -> Result<Self, Broken> {
        let start = if text.starts_with('\u{feff}') { 3 } else { 0 };
        let mut reader = Reader {
            text,
            at: start,
            out: Self {
                json: String::with_capacity(text.len()),
                moved: vec![(0, start)],
            },
            last: None,
            objects: Vec::new(),
        };
        while reader.at < text.len() {
            reader.next()?;
        }
        Ok(reader.out)
    }

    /// Maps a byte offset in the JSON to the offset in the source.
    pub fn place(&self, at: usize) -> usize {
        let next = self.moved.partition_point(|(json, _)| *json <= at);
        let (json, text) = self.moved[next.saturating_sub(1)];
        text + at - json
    }
}

/// Returns the 1-based line and column of a byte offset.
pub(super) fn line_and_column(text: &str, at: usize) -> (usize, usize) {
    let before = &text.as_bytes()[..at.min(text.len())];
    let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
    let column = before.iter().rev().take_while(|b| **b != b'\n').count() + 1;
    (line, column)
}

struct Reader<'a> {
    text: &'a str,
    at: usize,
    out: Strict,
    /// First byte and output offset of the last token, ignoring whitespace and comments.
    last: Option<(u8, usize)>,
    /// Stack of open containers: true for an object, false for a list.
    objects: Vec<bool>,
}

impl Reader<'_> {
    fn rest(&self) -> &str {
        &self.text[self.at..]
    }

    /// Copies `bytes` bytes of the source unchanged.
    fn copy(&mut self, bytes: usize) {
        let part = &self.text[self.at..self.at + bytes];
        self.out.json.push_str(part);
        self.at += bytes;
    }

    /// Records the current pair of output and source offsets.
    fn mark(&mut self) {
        self.out.moved.push((self.out.json.len(), self.at));
    }

    fn next(&mut self) -> Result<(), Broken> {
        let first = self.text.as_bytes()[self.at];
        match first {
            b'/' => return self.comment(),
            b'"' | b'\'' => {
                self.last = Some((b'"', self.out.json.len()));
                return self.quoted(first);
            }
            b'{' | b'[' => self.objects.push(first == b'{'),
            b'}' | b']' => {
                self.objects.pop();
                if let Some((b',', at)) = self.last {
                    self.out.json.replace_range(at..=at, " ");
                }
            }
            b',' if matches!(self.last, Some((b',' | b'{' | b'[', _))) => {
                self.out.json.push(' ');
                self.at += 1;
                return Ok(());
            }
            b',' | b':' => {}
            _ if first.is_ascii_whitespace() => {
                self.copy(1);
                return Ok(());
            }
            _ => {
                self.word();
                return Ok(());
            }
        }
        self.last = Some((first, self.out.json.len()));
        self.copy(1);
        Ok(())
    }

    fn comment(&mut self) -> Result<(), Broken> {
        let rest = self.rest();
        let length = if rest.starts_with("//") {
            rest.find('\n').unwrap_or(rest.len())
        } else if let Some(comment) = rest.strip_prefix("/*") {
            let end = comment.find("*/");
            4 + end.ok_or((self.at, "unterminated comment"))?
        } else {
            return Err((self.at, "unexpected `/` that does not start a comment"));
        };
        self.at += length;
        // Emit a space to keep the surrounding tokens apart.
        self.out.json.push(' ');
        self.mark();
        Ok(())
    }

    /// Reads a number, a keyword such as `true` or `null`, or an unquoted key.
    fn word(&mut self) {
        let ends = |c: char| c.is_whitespace() || ",:{}[]\"'/".contains(c);
        let first = self.rest().chars().next().map_or(1, char::len_utf8);
        let length = self.rest().find(ends).unwrap_or(self.rest().len());
        let length = length.max(first);
        let is_key = self.objects.last() == Some(&true)
            && matches!(self.last, Some((b'{' | b',', _)))
            && !self.rest().starts_with('\\');
        self.last = Some((b'a', self.out.json.len()));
        if !is_key {
            self.copy(length);
            return;
        }
        self.out.json.push('"');
        self.mark();
        self.copy(length);
        self.out.json.push('"');
        self.mark();
    }

    fn quoted(&mut self, mark: u8) -> Result<(), Broken> {
        let start = self.at;
        self.out.json.push('"');
        self.at += 1;
        while let Some(first) = self.text.as_bytes().get(self.at).copied() {
            match first {
                _ if first == mark => {
                    self.out.json.push('"');
                    self.at += 1;
                    return Ok(());
                }
                b'\\' => self.escape(),
                b'"' => {
                    self.out.json.push('\\');
                    self.mark();
                    self.copy(1);
                }
                0..=0x1f => {
                    let _ = write!(self.out.json, "\\u{first:04x}");
                    self.at += 1;
                    self.mark();
                }
                _ => {
                    let rest = self.rest().as_bytes();
                    let plain =
                        |byte: &u8| *byte != mark && !matches!(*byte, 0..=0x1f | b'\\' | b'"');
                    let length = rest.iter().take_while(|byte| plain(byte)).count();
                    self.copy(length);
                }
            }
        }
        Err((start, "unterminated string"))
    }

    /// Reads an escape sequence and converts those that JSON lacks: `\'`, `\v`, `\x41` and `\0`.
    fn escape(&mut self) {
        let rest = self.rest();
        let hex = rest
            .get(2..4)
            .and_then(|hex| u8::from_str_radix(hex, 16).ok());
        let (character, length) = match (rest.as_bytes().get(1), hex) {
            (Some(b'\''), _) => (b'\'', 2),
            (Some(b'v'), _) => (0x0b, 2),
            (Some(digit @ b'0'..=b'7'), _) => (digit - b'0', 2),
            (Some(b'x'), Some(hex)) => (hex, 4),
            (Some(next), _) if next.is_ascii() => return self.copy(2),
            _ => return self.copy(1),
        };
        let _ = write!(self.out.json, "\\u{character:04x}");
        self.at += length;
        self.mark();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(text: &str) -> Result<serde_json::Value, String> {
        let strict = Strict::of(text).map_err(|(at, why)| format!("{at}: {why}"))?;
        serde_json::from_str(&strict.json).map_err(|error| error.to_string())
    }

    #[test]
    fn what_fastjson_reads_is_read() {
        let text = "\u{feff}{// a\n name: 'it\\'s \"it\"', /* b */ 'list': [1,, 2, ], \"deep\":{a-b:true,1:null,},\n\"text\":\"a\nb\\x41\"}";
        let found = json(text).unwrap();
        let wanted = serde_json::json!({
            "name": "it's \"it\"", "list": [1, 2], "deep": {"a-b": true, "1": null}, "text": "a\nbA",
        });
        assert_eq!(found, wanted);
        let strict = Strict::of(text).unwrap();
        let at = |what: &str, of: &str| of.find(what).unwrap();
        for what in ["list", "deep", "true", "null", "text"] {
            assert_eq!(
                strict.place(at(what, &strict.json)),
                at(what, text),
                "{what}"
            );
        }
    }

    #[test]
    fn what_is_json_stays_as_it_is() {
        for text in [
            r#"{"a": [1, -2.5e3, true, null, "x\"\\y\u00e9\/"], "b//c": {"/*": "*/"}}"#,
            "[]",
            "\"\"",
            " { } ",
        ] {
            let strict = Strict::of(text).unwrap();
            assert_eq!(strict.json, text);
        }
    }

    #[test]
    fn what_does_not_end_says_where_it_began() {
        for (text, why) in [
            ("{ /* a", "2: unterminated comment"),
            ("{'a", "1: unterminated string"),
            ("{ / }", "2: unexpected `/` that does not start a comment"),
            ("{\"a\\", "1: unterminated string"),
        ] {
            assert_eq!(json(text).unwrap_err(), why);
        }
    }

    proptest::proptest! {
        #[test]
        fn nothing_panics_and_places_stay_within(text in "[{}\\[\\]:,/*'\"\\\\ a1\n\u{e9}\u{2000}x]{0,60}") {
            if let Ok(strict) = Strict::of(&text) {
                for at in 0..strict.json.len() {
                    assert!(strict.place(at) <= text.len() + 8);
                }
            }
        }
    }
}
