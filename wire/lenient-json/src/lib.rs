//! A tokenizer for the dialects of JSON that fastjson reads and writes.
//!
//! Saga definitions, RocketMQ's bodies and configuration files each match a different peer. Their
//! readers pass a [`Dialect`], and decide which sequences of tokens are valid.

#![warn(missing_docs)]

/// The lexical rules in which the dialects differ.
#[derive(Clone, Copy, Debug)]
pub struct Dialect {
    /// Whether a character between two tokens is whitespace.
    pub is_space: fn(char) -> bool,
    /// Whether a character ends a bare word. Punctuation, quotes and comments always do.
    pub ends_word: fn(char) -> bool,
    /// Whether `//` and `/*` start a comment.
    pub has_comments: bool,
    /// Whether `'` starts a string.
    pub has_single_quotes: bool,
}

impl Dialect {
    fn is_quote(&self, character: char) -> bool {
        character == '"' || character == '\'' && self.has_single_quotes
    }

    /// Returns the length of the bare word at the start of `text`. A character that ends words is a
    /// word by itself, so that a no-break space does not become part of a key.
    fn word_length(&self, text: &str) -> usize {
        let is_delimiter = |character| {
            is_punctuation(character)
                || self.is_quote(character)
                || character == '/' && self.has_comments
                || (self.ends_word)(character)
        };

        let first_length = text.ceil_char_boundary(1);
        if text.starts_with(self.ends_word) {
            return first_length;
        }
        let rest = &text[first_length..];
        first_length + rest.find(is_delimiter).unwrap_or(rest.len())
    }
}

/// The kind of a [`Token`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenKind {
    /// One or more characters of whitespace.
    Space,
    /// A block comment, or a line comment without its line feed.
    Comment,
    /// A block comment without `*/`. It reaches to the end of the text.
    UnterminatedComment,
    /// A bracket, a comma or a colon.
    Punctuation(char),
    /// A string with its quotes. Its escapes are not checked.
    Quoted,
    /// A string without its closing quote. It reaches to the end of the text.
    UnterminatedString,
    /// A number, a literal such as `true`, or an unquoted key.
    Word,
    /// The end of the text.
    End,
}

/// A token with its position in the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token<'a> {
    /// The kind of the token.
    pub kind: TokenKind,
    /// The characters of the token.
    pub text: &'a str,
    /// The position of the token, in bytes.
    pub offset: usize,
}

/// Splits its input into tokens. Every byte belongs to exactly one token.
#[derive(Clone, Debug)]
pub struct Tokenizer<'a> {
    dialect: Dialect,
    text: &'a str,
    offset: usize,
}

impl<'a> Tokenizer<'a> {
    /// Starts at the beginning of `text`.
    pub fn new(text: &'a str, dialect: Dialect) -> Self {
        Self {
            dialect,
            text,
            offset: 0,
        }
    }

    /// Returns the text that has not been read.
    pub fn rest(&self) -> &'a str {
        &self.text[self.offset..]
    }

    /// Continues at `rest`, which must be a suffix of [`Self::rest`].
    pub fn skip_to(&mut self, rest: &str) {
        self.offset = self.text.len() - rest.len();
    }

    /// Reads the next token, which may be whitespace or a comment.
    pub fn next_token(&mut self) -> Token<'a> {
        let (kind, length) = self.classify_rest();
        let token = Token {
            kind,
            text: &self.rest()[..length],
            offset: self.offset,
        };

        self.offset += length;
        token
    }

    /// Reads the next token that is neither whitespace nor a comment.
    pub fn next_significant_token(&mut self) -> Token<'a> {
        use TokenKind::{Comment, Space, UnterminatedComment};

        loop {
            let token = self.next_token();
            if !matches!(token.kind, Space | Comment | UnterminatedComment) {
                return token;
            }
        }
    }

    /// Returns the kind and the length of the next token.
    fn classify_rest(&self) -> (TokenKind, usize) {
        let dialect = &self.dialect;
        let rest = self.rest();
        let Some(first) = rest.chars().next() else {
            return (TokenKind::End, 0);
        };

        if (dialect.is_space)(first) {
            let after_space = rest.trim_start_matches(dialect.is_space);
            (TokenKind::Space, rest.len() - after_space.len())
        } else if is_punctuation(first) {
            (TokenKind::Punctuation(first), 1)
        } else if dialect.is_quote(first) {
            match quoted_length(rest.as_bytes()) {
                Some(length) => (TokenKind::Quoted, length),
                None => (TokenKind::UnterminatedString, rest.len()),
            }
        } else if dialect.has_comments && rest.starts_with("//") {
            (TokenKind::Comment, rest.find('\n').unwrap_or(rest.len()))
        } else if dialect.has_comments
            && let Some(comment) = rest.strip_prefix("/*")
        {
            match comment.find("*/") {
                Some(length) => (TokenKind::Comment, length + "/**/".len()),
                None => (TokenKind::UnterminatedComment, rest.len()),
            }
        } else {
            (TokenKind::Word, dialect.word_length(rest))
        }
    }
}

fn is_punctuation(character: char) -> bool {
    matches!(character, '{' | '}' | '[' | ']' | ',' | ':')
}

/// Returns the length of the string at the start of `bytes`, including its quotes, or `None` if it
/// is unterminated. The first byte is the quote.
fn quoted_length(bytes: &[u8]) -> Option<usize> {
    let quote = *bytes.first()?;
    let mut offset = 1;
    while *bytes.get(offset)? != quote {
        offset += if bytes[offset] == b'\\' { 2 } else { 1 };
    }
    Some(offset + 1)
}

#[cfg(test)]
mod tests {
    use super::TokenKind::*;
    use super::*;

    fn tokenize(text: &str, is_extended: bool) -> Vec<(TokenKind, &str)> {
        let dialect = Dialect {
            is_space: char::is_whitespace,
            ends_word: char::is_whitespace,
            has_comments: is_extended,
            has_single_quotes: is_extended,
        };

        let mut tokenizer = Tokenizer::new(text, dialect);
        std::iter::repeat_with(|| tokenizer.next_token())
            .take_while(|token| token.kind != End)
            .map(|token| (token.kind, token.text))
            .collect()
    }

    #[test]
    fn comments_end_at_a_line_feed_or_their_terminator() {
        let line_comment = [(Comment, "// a"), (Space, "\n"), (Word, "1")];
        assert_eq!(tokenize("// a\n1", true), line_comment);
        assert_eq!(
            tokenize("é/* a */", true),
            [(Word, "é"), (Comment, "/* a */")]
        );
        assert_eq!(tokenize("/*/", true), [(UnterminatedComment, "/*/")]);
        assert_eq!(tokenize("/1", true), [(Word, "/1")]);
    }

    #[test]
    fn strings_end_at_their_own_unescaped_quote() {
        let key = [(Quoted, r#""a\"b""#), (Punctuation(':'), ":")];
        assert_eq!(tokenize(r#""a\"b":"#, true), key);
        assert_eq!(tokenize(r#"'a"b'"#, true), [(Quoted, r#"'a"b'"#)]);
        assert_eq!(tokenize(r#""a\"#, true), [(UnterminatedString, r#""a\"#)]);
    }

    #[test]
    fn slashes_and_single_quotes_belong_to_a_word_unless_the_dialect_uses_them() {
        assert_eq!(tokenize("//a'b'", false), [(Word, "//a'b'")]);
    }
}
