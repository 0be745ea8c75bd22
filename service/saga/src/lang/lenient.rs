//! Converts fastjson's lenient syntax to strict JSON, because Seata parses definitions with
//! fastjson.
//!
//! It accepts comments, single-quoted strings, unquoted keys, extra commas and multi-line strings
//! (`alibaba/fastjson:src/main/java/com/alibaba/fastjson/parser`, `JSONLexerBase.java`, and the default features in `JSON.java`).

use diwan_wire_lenient_json::{Dialect, Token, TokenKind, Tokenizer};

const DIALECT: Dialect = Dialect {
    is_space: |character| character.is_ascii_whitespace(),
    ends_word: char::is_whitespace,
    has_comments: true,
    has_single_quotes: true,
};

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
        let mut tokens = Tokenizer::new(text, DIALECT);
        tokens.skip_to(text.strip_prefix('\u{feff}').unwrap_or(text));
        let mut converter = Converter {
            out: Self {
                json: String::with_capacity(text.len()),
                offsets: vec![(0, text.len() - tokens.rest().len())],
            },
            last: None,
            objects: Vec::new(),
        };

        while !tokens.rest().is_empty() {
            converter.convert_token(tokens.next_token())?;
        }
        Ok(converter.out)
    }

    /// Appends text that replaces the source up to `source_end`, and may have another length.
    fn push_replacement(&mut self, replacement: &str, source_end: usize) {
        self.json.push_str(replacement);
        self.offsets.push((self.json.len(), source_end));
    }

    /// Appends a string token in double quotes, with only the escapes that JSON has.
    fn push_string(&mut self, token: Token<'_>) {
        let content_end = token.offset + token.text.len() - 1;
        let mut rest = &token.text[1..token.text.len() - 1];

        self.json.push('"');
        while let Some(first) = rest.chars().next() {
            let offset = content_end - rest.len();
            let length = if let Some((character, length)) = character_to_escape(rest) {
                self.push_replacement(&format!("\\u{character:04x}"), offset + length);
                length
            } else {
                if first == '"' {
                    self.push_replacement("\\", offset);
                }
                let is_escape = first == '\\' && rest.as_bytes().get(1).is_some_and(u8::is_ascii);
                let length = if is_escape { 2 } else { first.len_utf8() };
                self.json.push_str(&rest[..length]);
                length
            };
            rest = &rest[length..];
        }
        self.json.push('"');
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

/// Returns the character at the start of `text` and its length in the source, if JSON needs a
/// Unicode escape for it: a control character, `\'`, `\v`, `\x41` or `\0`.
fn character_to_escape(text: &str) -> Option<(u8, usize)> {
    match text.as_bytes() {
        [control @ 0..=0x1f, ..] => Some((*control, 1)),
        [b'\\', b'\'', ..] => Some((b'\'', 2)),
        [b'\\', b'v', ..] => Some((0x0b, 2)),
        [b'\\', digit @ b'0'..=b'7', ..] => Some((digit - b'0', 2)),
        [b'\\', b'x', ..] => Some((u8::from_str_radix(text.get(2..4)?, 16).ok()?, 4)),
        _ => None,
    }
}

struct Converter {
    out: StrictJson,
    /// Kind and output offset of the last token, ignoring whitespace and comments.
    last: Option<(TokenKind, usize)>,
    /// Stack of open containers: true for an object, false for a list.
    objects: Vec<bool>,
}

impl Converter {
    fn convert_token(&mut self, token: Token<'_>) -> Result<(), SyntaxError> {
        let Token { kind, text, offset } = token;
        match kind {
            TokenKind::UnterminatedComment => return Err((offset, "unterminated comment")),
            TokenKind::UnterminatedString => return Err((offset, "unterminated string")),
            TokenKind::Word if text.starts_with('/') => {
                return Err((offset, "unexpected `/` that does not start a comment"));
            }
            TokenKind::Space | TokenKind::End => self.out.json.push_str(text),
            // A space keeps the surrounding tokens apart.
            TokenKind::Comment => self.out.push_replacement(" ", offset + text.len()),
            TokenKind::Punctuation(character) => self.convert_punctuation(character),
            TokenKind::Word => self.convert_word(token),
            TokenKind::Quoted => {
                self.last = Some((kind, self.out.json.len()));
                self.out.push_string(token);
            }
        }
        Ok(())
    }

    /// Returns whether the last token is one of these punctuation characters.
    fn is_after(&self, characters: &[char]) -> bool {
        matches!(self.last, Some((TokenKind::Punctuation(last), _)) if characters.contains(&last))
    }

    /// Copies a bracket, a comma or a colon. Extra commas become spaces.
    fn convert_punctuation(&mut self, character: char) {
        match character {
            '{' | '[' => self.objects.push(character == '{'),
            '}' | ']' => {
                self.objects.pop();
                if let Some((TokenKind::Punctuation(','), offset)) = self.last {
                    self.out.json.replace_range(offset..=offset, " ");
                }
            }
            ',' if self.is_after(&[',', '{', '[']) => return self.out.json.push(' '),
            _ => {}
        }

        self.last = Some((TokenKind::Punctuation(character), self.out.json.len()));
        self.out.json.push(character);
    }

    /// Copies a number or a keyword such as `true`, or puts an unquoted key in quotes.
    fn convert_word(&mut self, Token { kind, text, offset }: Token<'_>) {
        let is_key = self.objects.last() == Some(&true)
            && self.is_after(&['{', ','])
            && !text.starts_with('\\');
        self.last = Some((kind, self.out.json.len()));

        if is_key {
            self.out.push_replacement("\"", offset);
            self.out.json.push_str(text);
            self.out.push_replacement("\"", offset + text.len());
        } else {
            self.out.json.push_str(text);
        }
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
    fn a_no_break_space_does_not_become_part_of_a_key() {
        assert!(parse_lenient("{\u{a0}Name: 1}").is_err());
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
        fn source_offsets_of_arbitrary_text_stay_within_it(text in "[{}\\[\\]:,/*'\"\\\\ a1\n\u{e9}\u{2000}x]{0,60}") {
            if let Ok(strict) = StrictJson::from_lenient(&text) {
                for at in 0..strict.json.len() {
                    assert!(strict.source_offset(at) <= text.len() + 8);
                }
            }
        }
    }
}
