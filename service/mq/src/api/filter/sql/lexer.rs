//! Splits a filter expression into tokens.

use super::{Comparison, Number, SearchAnchor, SyntaxError};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Token<'a> {
    Identifier(&'a str),
    /// The text between the quotes, in which quotes are still doubled.
    String(&'a str),
    Number(Number),
    Boolean(bool),
    Null,
    Not,
    And,
    Or,
    Between,
    In,
    Is,
    Search(SearchAnchor),
    Equal,
    NotEqual,
    Compare(Comparison),
    Plus,
    Minus,
    Open,
    Close,
    Comma,
    End,
}

const KEYWORDS: [(&str, Token<'_>); 12] = [
    ("TRUE", Token::Boolean(true)),
    ("FALSE", Token::Boolean(false)),
    ("NULL", Token::Null),
    ("NOT", Token::Not),
    ("AND", Token::And),
    ("OR", Token::Or),
    ("BETWEEN", Token::Between),
    ("IN", Token::In),
    ("IS", Token::Is),
    ("CONTAINS", Token::Search(SearchAnchor::Anywhere)),
    ("STARTSWITH", Token::Search(SearchAnchor::Start)),
    ("ENDSWITH", Token::Search(SearchAnchor::End)),
];

/// Operators and punctuation. A symbol comes before any symbol that is its prefix.
const SYMBOLS: [(&str, Token<'_>); 11] = [
    ("<>", Token::NotEqual),
    ("<=", Token::Compare(Comparison::LessOrEqual)),
    (">=", Token::Compare(Comparison::GreaterOrEqual)),
    ("<", Token::Compare(Comparison::Less)),
    (">", Token::Compare(Comparison::Greater)),
    ("=", Token::Equal),
    ("+", Token::Plus),
    ("-", Token::Minus),
    ("(", Token::Open),
    (")", Token::Close),
    (",", Token::Comma),
];

/// Returns the first token at or after `from`, with its start and end offsets.
pub(super) fn next_token(
    text: &str,
    from: usize,
) -> Result<(Token<'_>, usize, usize), SyntaxError> {
    let offset = skip_whitespace_and_comments(text, from)?;
    let rest = &text[offset..];
    let Some(character) = rest.chars().next() else {
        return Ok((Token::End, offset, offset));
    };

    let (token, length) = match rest.as_bytes() {
        [b'\'', ..] => lex_string(rest).ok_or(SyntaxError::Unterminated(offset))?,
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
            lex_number(rest).ok_or(SyntaxError::Number(offset))?
        }
        [b'a'..=b'z' | b'A'..=b'Z' | b'_' | b'$', ..] => lex_word(rest),
        _ => {
            let symbol = SYMBOLS.iter().find(|(text, _)| rest.starts_with(text));
            let (text, token) = symbol.ok_or(SyntaxError::Character { offset, character })?;
            (*token, text.len())
        }
    };

    Ok((token, offset, offset + length))
}

/// Returns the offset after the white space and comments that start at `offset`.
fn skip_whitespace_and_comments(text: &str, mut offset: usize) -> Result<usize, SyntaxError> {
    loop {
        let rest = text[offset..].trim_ascii_start();
        offset = text.len() - rest.len();
        if let Some(comment) = rest.strip_prefix("/*") {
            let length = comment.find("*/");
            offset += 4 + length.ok_or(SyntaxError::Unterminated(offset))?;
        } else if rest.starts_with("--")
            // Without a line break, RocketMQ reads two minus signs.
            && let Some(length) = rest.find(['\n', '\r'])
        {
            offset += length;
        } else {
            return Ok(offset);
        }
    }
}

fn lex_string(text: &str) -> Option<(Token<'_>, usize)> {
    let mut end = 1;
    loop {
        end += text[end..].find('\'')? + 1;
        if !text[end..].starts_with('\'') {
            return Some((Token::String(&text[1..end - 1]), end));
        }
        end += 1;
    }
}

fn lex_word(text: &str) -> (Token<'_>, usize) {
    let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || b"_$".contains(byte);
    let word = &text[..text.bytes().take_while(is_part).count()];
    let keyword = KEYWORDS
        .iter()
        .find(|(keyword, _)| keyword.eq_ignore_ascii_case(word));
    let token = keyword.map_or(Token::Identifier(word), |(_, token)| *token);
    (token, word.len())
}

fn lex_number(text: &str) -> Option<(Token<'_>, usize)> {
    let bytes = text.as_bytes();
    let after_digits = |from: usize| {
        let digits = bytes[from..].iter().take_while(|it| it.is_ascii_digit());
        from + digits.count()
    };

    let integer_end = after_digits(0);
    let mut end = integer_end;
    if bytes.get(end) == Some(&b'.') {
        end = after_digits(end + 1);
    }
    end = match bytes[end..] {
        [b'e' | b'E', b'0'..=b'9', ..] => after_digits(end + 1),
        [b'e' | b'E', b'+' | b'-', b'0'..=b'9', ..] => after_digits(end + 2),
        _ => end,
    };

    if end > integer_end {
        let value = text[..end].parse().ok().filter(|it: &f64| it.is_finite())?;
        return Some((Token::Number(Number::Double(value)), end));
    }

    if bytes[0] == b'0' && integer_end > 1 {
        return None;
    }

    // The value alone determines the type. The suffix `L` has no effect.
    let value: i64 = text[..integer_end].parse().ok()?;
    let number = i32::try_from(value).map_or(Number::Long(value), Number::Int);
    let suffix = usize::from(matches!(bytes.get(integer_end), Some(b'l' | b'L')));
    Some((Token::Number(number), integer_end + suffix))
}
