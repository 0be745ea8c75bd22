//! Converts fastjson's lenient syntax to strict JSON, because Seata parses definitions with
//! fastjson.
//!
//! It accepts comments, single-quoted strings, unquoted keys, extra commas and multi-line strings
//! (`alibaba/fastjson:src/main/java/com/alibaba/fastjson/parser`, `JSONLexerBase.java`, and the default features in `JSON.java`).

use std::fmt::Write as _;

use diwan_wire_lenient_json::{Comment, leading_comment};

/// Lenient input converted to strict JSON.
pub(super) struct StrictJson {
    pub json: String,
    /// Pairs of corresponding offsets in the JSON and in the source, recorded wherever their
    /// lengths diverge.
    offsets: Vec<(usize, usize)>,
}

/// A syntax error, as byte offset and message.
pub(super) type SyntaxError = (usize, &'static str);

impl StrictJson {
    /// Converts `text`. Valid JSON is left unchanged.
    pub fn from_lenient(text: &str) -> Result<Self, SyntaxError> {
        let start = if text.starts_with('\u{feff}') { 3 } else { 0 };
        let mut reader = LenientReader {
            text,
            offset: start,
            out: Self {
                json: String::with_capacity(text.len()),
                offsets: vec![(0, start)],
            },
            last: None,
            objects: Vec::new(),
        };

        while reader.offset < text.len() {
            reader.convert_token()?;
        }
        Ok(reader.out)
    }

    /// Maps a byte offset in the JSON to the offset in the source.
    pub fn source_offset(&self, offset: usize) -> usize {
        let next = self.offsets.partition_point(|(json, _)| *json <= offset);
        let (json, text) = self.offsets[next.saturating_sub(1)];
        text + offset - json
    }
}

/// Returns the 1-based line and column of a byte offset.
pub(super) fn line_and_column(text: &str, offset: usize) -> (usize, usize) {
    let before = &text.as_bytes()[..offset.min(text.len())];
    let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
    let column = before.iter().rev().take_while(|b| **b != b'\n').count() + 1;
    (line, column)
}

struct LenientReader<'a> {
    text: &'a str,
    offset: usize,
    out: StrictJson,
    /// First byte and output offset of the last token, ignoring whitespace and comments.
    last: Option<(u8, usize)>,
    /// Stack of open containers: true for an object, false for a list.
    objects: Vec<bool>,
}

impl LenientReader<'_> {
    fn rest(&self) -> &str {
        &self.text[self.offset..]
    }

    /// Copies `bytes` bytes of the source unchanged.
    fn copy_bytes(&mut self, bytes: usize) {
        let part = &self.text[self.offset..self.offset + bytes];
        self.out.json.push_str(part);
        self.offset += bytes;
    }

    /// Records the current pair of output and source offsets.
    fn record_offsets(&mut self) {
        self.out.offsets.push((self.out.json.len(), self.offset));
    }

    fn convert_token(&mut self) -> Result<(), SyntaxError> {
        let first = self.text.as_bytes()[self.offset];
        match first {
            b'/' => return self.skip_comment(),
            b'"' | b'\'' => {
                self.last = Some((b'"', self.out.json.len()));
                return self.convert_string(first);
            }
            b'{' | b'[' => self.objects.push(first == b'{'),
            b'}' | b']' => {
                self.objects.pop();
                if let Some((b',', offset)) = self.last {
                    self.out.json.replace_range(offset..=offset, " ");
                }
            }
            b',' if matches!(self.last, Some((b',' | b'{' | b'[', _))) => {
                self.out.json.push(' ');
                self.offset += 1;
                return Ok(());
            }
            b',' | b':' => {}
            _ if first.is_ascii_whitespace() => {
                self.copy_bytes(1);
                return Ok(());
            }
            _ => {
                self.convert_word();
                return Ok(());
            }
        }

        self.last = Some((first, self.out.json.len()));
        self.copy_bytes(1);
        Ok(())
    }

    fn skip_comment(&mut self) -> Result<(), SyntaxError> {
        let length = match leading_comment(self.rest()) {
            Some(Comment::Complete(length)) => length,
            Some(Comment::Unterminated) => return Err((self.offset, "unterminated comment")),
            None => return Err((self.offset, "unexpected `/` that does not start a comment")),
        };

        self.offset += length;
        // Emit a space to keep the surrounding tokens apart.
        self.out.json.push(' ');
        self.record_offsets();
        Ok(())
    }

    /// Reads a number, a keyword such as `true` or `null`, or an unquoted key.
    fn convert_word(&mut self) {
        let ends = |c: char| c.is_whitespace() || ",:{}[]\"'/".contains(c);
        let first = self.rest().chars().next().map_or(1, char::len_utf8);
        let length = self.rest().find(ends).unwrap_or(self.rest().len());
        let length = length.max(first);

        let is_key = self.objects.last() == Some(&true)
            && matches!(self.last, Some((b'{' | b',', _)))
            && !self.rest().starts_with('\\');
        self.last = Some((b'a', self.out.json.len()));

        if !is_key {
            self.copy_bytes(length);
            return;
        }

        self.out.json.push('"');
        self.record_offsets();
        self.copy_bytes(length);
        self.out.json.push('"');
        self.record_offsets();
    }

    fn convert_string(&mut self, quote: u8) -> Result<(), SyntaxError> {
        let start = self.offset;
        self.out.json.push('"');
        self.offset += 1;

        while let Some(first) = self.text.as_bytes().get(self.offset).copied() {
            match first {
                _ if first == quote => {
                    self.out.json.push('"');
                    self.offset += 1;
                    return Ok(());
                }
                b'\\' => self.convert_escape(),
                b'"' => {
                    self.out.json.push('\\');
                    self.record_offsets();
                    self.copy_bytes(1);
                }
                0..=0x1f => {
                    let _ = write!(self.out.json, "\\u{first:04x}");
                    self.offset += 1;
                    self.record_offsets();
                }
                _ => {
                    let rest = self.rest().as_bytes();
                    let plain =
                        |byte: &u8| *byte != quote && !matches!(*byte, 0..=0x1f | b'\\' | b'"');
                    let length = rest.iter().take_while(|byte| plain(byte)).count();
                    self.copy_bytes(length);
                }
            }
        }

        Err((start, "unterminated string"))
    }

    /// Reads an escape sequence and converts those that JSON lacks: `\'`, `\v`, `\x41` and `\0`.
    fn convert_escape(&mut self) {
        let rest = self.rest();
        let hex = rest
            .get(2..4)
            .and_then(|hex| u8::from_str_radix(hex, 16).ok());
        let (character, length) = match (rest.as_bytes().get(1), hex) {
            (Some(b'\''), _) => (b'\'', 2),
            (Some(b'v'), _) => (0x0b, 2),
            (Some(digit @ b'0'..=b'7'), _) => (digit - b'0', 2),
            (Some(b'x'), Some(hex)) => (hex, 4),
            (Some(next), _) if next.is_ascii() => return self.copy_bytes(2),
            _ => return self.copy_bytes(1),
        };

        let _ = write!(self.out.json, "\\u{character:04x}");
        self.offset += length;
        self.record_offsets();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_lenient(
        text: &str,
    ) -> Result<serde_json::Value, Box<dyn std::error::Error + Send + Sync>> {
        let strict = StrictJson::from_lenient(text)
            .map_err(|(offset, message)| format!("{offset}: {message}"))?;
        Ok(serde_json::from_str(&strict.json)?)
    }

    #[test]
    fn lenient_fastjson_syntax_is_accepted() {
        let text = "\u{feff}{// a\n name: 'it\\'s \"it\"', /* b */ 'list': [1,, 2, ], \"deep\":{a-b:true,1:null,},\n\"text\":\"a\nb\\x41\"}";

        let parsed = parse_lenient(text).unwrap();
        let expected = serde_json::json!({
            "name": "it's \"it\"", "list": [1, 2], "deep": {"a-b": true, "1": null}, "text": "a\nbA",
        });
        assert_eq!(parsed, expected);

        let strict = StrictJson::from_lenient(text).unwrap();
        let offset_of = |needle: &str, haystack: &str| haystack.find(needle).unwrap();
        for needle in ["list", "deep", "true", "null", "text"] {
            assert_eq!(
                strict.source_offset(offset_of(needle, &strict.json)),
                offset_of(needle, text),
                "{needle}"
            );
        }
    }

    #[test]
    fn strict_json_is_left_unchanged() {
        for text in [
            r#"{"a": [1, -2.5e3, true, null, "x\"\\y\u00e9\/"], "b//c": {"/*": "*/"}}"#,
            "[]",
            "\"\"",
            " { } ",
        ] {
            let strict = StrictJson::from_lenient(text).unwrap();
            assert_eq!(strict.json, text);
        }
    }

    #[test]
    fn unterminated_tokens_report_their_start_offset() {
        for (text, message) in [
            ("{ /* a", "2: unterminated comment"),
            ("{'a", "1: unterminated string"),
            ("{ / }", "2: unexpected `/` that does not start a comment"),
            ("{\"a\\", "1: unterminated string"),
        ] {
            assert_eq!(parse_lenient(text).unwrap_err().to_string(), message);
        }
    }

    proptest::proptest! {
        #[test]
        fn nothing_panics_and_places_stay_within(text in "[{}\\[\\]:,/*'\"\\\\ a1\n\u{e9}\u{2000}x]{0,60}") {
            if let Ok(strict) = StrictJson::from_lenient(&text) {
                for at in 0..strict.json.len() {
                    assert!(strict.source_offset(at) <= text.len() + 8);
                }
            }
        }
    }
}
