//! Tokenizer for expressions.

use super::TEXT_BYTES_MAX;

/// Syntax error in an expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("at byte {at}: {why}")]
pub struct ParseError {
    /// Byte offset of the error.
    pub at: usize,
    /// Description of the error.
    pub why: String,
}

impl ParseError {
    pub(super) fn new(offset: usize, message: impl Into<String>) -> Self {
        Self {
            at: offset,
            why: message.into(),
        }
    }

    pub(super) fn unsupported_kind(kind: &str) -> Self {
        let kind: String = kind.chars().take(40).collect();
        Self::new(0, format!("unsupported expression type `${kind}`"))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token {
    Word(String),
    Text(String),
    Whole(i64),
    Real(f64),
    /// One of [`SYMBOLS`].
    Symbol(&'static str),
}

/// All symbols. A longer symbol must come before any symbol that is its prefix.
const SYMBOLS: &[&str] = &[
    "?.", "?:", ".?[", ".![", ".^[", ".$[", "==", "!=", "<=", ">=", "&&", "||", "<", ">", "!", "+",
    "-", "*", "/", "%", "(", ")", "[", "]", "{", "}", ".", ",", "?", ":", "#", ";", "=",
];

/// Splits an expression into tokens, each with its byte offset.
pub(super) fn tokenize(text: &str, is_cel: bool) -> Result<Vec<(usize, Token)>, ParseError> {
    if text.len() > TEXT_BYTES_MAX {
        let message = format!(
            "the expression has {} bytes, but the maximum is {TEXT_BYTES_MAX}",
            text.len()
        );
        return Err(ParseError::new(0, message));
    }

    let mut tokens = Vec::new();
    let mut offset = 0;
    while let Some(first) = text[offset..].chars().next() {
        let rest = &text[offset..];
        let (token, length) = if first.is_whitespace() {
            offset += first.len_utf8();
            continue;
        } else if first.is_alphabetic() || first == '_' || first == '$' {
            let length = rest
                .find(|c: char| !(c.is_alphanumeric() || c == '_' || c == '$'))
                .unwrap_or(rest.len());
            (Token::Word(rest[..length].into()), length)
        } else if first.is_ascii_digit() {
            read_number(rest, is_cel).map_err(|message| ParseError::new(offset, message))?
        } else if is_cel && matches!(first, '\'' | '"') {
            read_cel_string(rest, first).map_err(|message| ParseError::new(offset, message))?
        } else if first == '\'' || first == '"' {
            read_quoted_string(rest, first)
                .ok_or_else(|| ParseError::new(offset, "unterminated string"))?
        } else if let Some(symbol) = SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol)) {
            (Token::Symbol(symbol), symbol.len())
        } else {
            let hint = match first {
                '@' => ": bean references are not supported, use a ServiceTask to call a bean",
                _ => "",
            };
            return Err(ParseError::new(
                offset,
                format!("unexpected `{first}`{hint}"),
            ));
        };

        tokens.push((offset, token));
        offset += length;
    }

    Ok(tokens)
}

/// Reads the number at the start of `rest`: digits, then an optional fraction, exponent and type
/// suffix. Returns its token and its length in bytes.
fn read_number(rest: &str, is_cel: bool) -> Result<(Token, usize), &'static str> {
    let end_of_digits = |from: usize| {
        rest[from..]
            .find(|c: char| !c.is_ascii_digit())
            .map_or(rest.len(), |end| from + end)
    };

    let mut end = end_of_digits(0);
    let mut is_real = false;
    // A dot without a following digit is not part of the number, as in `1.toString()`.
    if rest[end..].starts_with('.') && rest[end + 1..].starts_with(|c: char| c.is_ascii_digit()) {
        is_real = true;
        end = end_of_digits(end + 1);
    }

    if rest[end..].starts_with(['e', 'E']) {
        let sign_length = usize::from(rest[end + 1..].starts_with(['+', '-']));
        if rest[end + 1 + sign_length..].starts_with(|c: char| c.is_ascii_digit()) {
            is_real = true;
            end = end_of_digits(end + 1 + sign_length);
        }
    }

    let text = &rest[..end];
    let token = if is_real {
        let number: f64 = text.parse().map_err(|_| "invalid number")?;
        if !number.is_finite() {
            return Err("the number is too large");
        }
        Token::Real(number)
    } else {
        Token::Whole(text.parse().map_err(|_| "the number is too large")?)
    };

    // Java's suffixes: `L` marks an integer, and `F` or `D` a floating-point number.
    match (rest[end..].chars().next(), token) {
        // CEL has only the suffix `u`, for unsigned integers.
        (Some('u' | 'U'), Token::Whole(number)) if is_cel => Ok((Token::Whole(number), end + 1)),
        (Some(c), _) if is_cel && c.is_alphanumeric() => Err("invalid suffix after a number"),
        (Some('l' | 'L'), Token::Whole(number)) => Ok((Token::Whole(number), end + 1)),
        (Some('f' | 'F' | 'd' | 'D'), Token::Whole(number)) => {
            Ok((Token::Real(number as f64), end + 1))
        }
        (Some('f' | 'F' | 'd' | 'D'), token) => Ok((token, end + 1)),
        (Some(c), _) if c.is_alphanumeric() => Err("invalid suffix after a number"),
        (_, token) => Ok((token, end)),
    }
}

/// Reads a quoted string. A quote is escaped by doubling it or, as in scripts, with a backslash.
fn read_quoted_string(rest: &str, quote: char) -> Option<(Token, usize)> {
    let mut text = String::new();
    let mut chars = rest.char_indices().skip(1).peekable();
    while let Some((offset, c)) = chars.next() {
        if c == quote {
            if chars.peek().is_some_and(|(_, next)| *next == quote) {
                text.push(quote);
                chars.next();
                continue;
            }
            return Some((Token::Text(text), offset + 1));
        }

        match (c, chars.peek()) {
            ('\\', Some((_, next))) if *next == quote || *next == '\\' => {
                text.push(*next);
                chars.next();
            }
            _ => text.push(c),
        }
    }

    None
}

/// Reads a CEL string with backslash escapes.
fn read_cel_string(rest: &str, quote: char) -> Result<(Token, usize), &'static str> {
    let mut text = String::new();
    let mut chars = rest.char_indices().skip(1);
    while let Some((offset, c)) = chars.next() {
        match c {
            _ if c == quote && offset == 1 && rest[2..].starts_with(quote) => {
                return Err("triple-quoted strings are not supported");
            }
            _ if c == quote => return Ok((Token::Text(text), offset + 1)),
            '\n' | '\r' => break,
            '\\' => text.push(match chars.next().map(|(_, c)| c) {
                Some('n') => '\n',
                Some('r') => '\r',
                Some('t') => '\t',
                Some(c @ ('\\' | '\'' | '"' | '`' | '?')) => c,
                Some('u') => {
                    let digits: String = chars.by_ref().take(4).map(|(_, c)| c).collect();
                    let is_hex = digits.len() == 4 && digits.chars().all(|c| c.is_ascii_hexdigit());
                    let code = u32::from_str_radix(&digits, 16).ok().filter(|_| is_hex);
                    code.and_then(char::from_u32)
                        .ok_or("invalid Unicode escape")?
                }
                _ => return Err("unsupported escape sequence"),
            }),
            c => text.push(c),
        }
    }

    Err("unterminated string")
}
