//! The lexical rules that the readers of fastjson's dialects share.
//!
//! Saga definitions, RocketMQ's bodies and configuration files each have their own reader. They
//! differ in whitespace, bare words, escapes and commas, because each matches a different peer.

#![warn(missing_docs)]

/// A comment at the start of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comment {
    /// A complete comment with its length in bytes. A line comment excludes its line feed.
    Complete(usize),
    /// A block comment without `*/`.
    Unterminated,
}

/// Returns the `//` or `/* */` comment that `text` starts with, if there is one.
pub fn leading_comment(text: &str) -> Option<Comment> {
    if text.starts_with("//") {
        return Some(Comment::Complete(text.find('\n').unwrap_or(text.len())));
    }

    let end = text.strip_prefix("/*")?.find("*/");
    Some(end.map_or(Comment::Unterminated, |end| {
        Comment::Complete(end + "/**/".len())
    }))
}

/// Returns the length of the string at the start of `bytes`, including its quotes, or `None` if it
/// is unterminated. The first byte is the quote.
pub fn quoted_length(bytes: &[u8]) -> Option<usize> {
    let quote = *bytes.first()?;
    let mut offset = 1;
    while *bytes.get(offset)? != quote {
        offset += if bytes[offset] == b'\\' { 2 } else { 1 };
    }
    Some(offset + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_end_at_a_line_feed_or_their_terminator() {
        assert_eq!(leading_comment("// a\n1"), Some(Comment::Complete(4)));
        assert_eq!(leading_comment("//"), Some(Comment::Complete(2)));
        assert_eq!(leading_comment("/* a */1"), Some(Comment::Complete(7)));
        assert_eq!(leading_comment("/*/"), Some(Comment::Unterminated));
        assert_eq!(leading_comment("/1"), None);
    }

    #[test]
    fn strings_end_at_their_own_unescaped_quote() {
        assert_eq!(quoted_length(br#""a\"b":1"#), Some(6));
        assert_eq!(quoted_length(br#"'a"b':1"#), Some(5));
        assert_eq!(quoted_length(br#""a\"#), None);
        assert_eq!(quoted_length(b""), None);
    }
}
