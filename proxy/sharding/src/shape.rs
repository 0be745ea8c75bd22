//! The shape of a statement: its text without values, comments and repetitions.

use crate::Context;
use crate::lexer::{Lexed, TokenKind};

/// Maximum length of a shape, in bytes. The rest of a longer one is replaced with `..`.
const SHAPE_BYTES_MAX: usize = 1024;
/// Capacity for the spaces that a shape adds, and for a suffix of the caller.
const SPARE_BYTES: usize = 48;
/// The shape of a list of values.
const LIST: &[u8] = b"?, ..";

/// Returns the shape of a statement, or `None` if it cannot be tokenised.
///
/// Statements have the same shape if they differ only in their values, in the length of their lists
/// of values, or in the number of their rows.
pub fn statement_shape(sql: &[u8], context: &Context) -> Option<Vec<u8>> {
    let lexed = Lexed::read(sql, context).ok()?;
    let mut shape = Vec::with_capacity(sql.len().min(SHAPE_BYTES_MAX) + SPARE_BYTES);
    // The offsets in `shape` of the parentheses that are open.
    let mut groups = Vec::new();

    for (index, token) in lexed.tokens.iter().enumerate() {
        let text = &sql[token.range()];
        if is_value(&lexed, index) {
            push_value(&mut shape);
        } else if is_sign_of_value(&lexed, index) {
            continue;
        } else {
            // `COUNT(*)` and `IN (?)` keep their spelling.
            let is_attached = match text {
                b"," | b")" | b"." => true,
                b"(" => index > 0 && lexed.is_identifier(index - 1) && is_adjacent(&lexed, index),
                _ => false,
            };
            if !is_attached {
                push_space(&mut shape);
            }
            if text == b"(" {
                groups.push(shape.len());
            }
            shape.extend_from_slice(&text[..text.len().min(SHAPE_BYTES_MAX)]);
            if text == b")"
                && let Some(start) = groups.pop()
            {
                drop_repeated_group(&mut shape, start);
            }
        }

        if shape.len() > SHAPE_BYTES_MAX {
            shape.truncate(SHAPE_BYTES_MAX);
            shape.extend_from_slice(b" ..");
            break;
        }
    }
    Some(shape)
}

fn is_value(lexed: &Lexed<'_>, index: usize) -> bool {
    match lexed.kind(index) {
        Some(TokenKind::Word) => {
            lexed.token_is_any(index, &["NULL", "TRUE", "FALSE"])
                && !lexed.follows(index, &["IS", "NOT"])
        }
        Some(
            TokenKind::Name | TokenKind::Sign | TokenKind::UserVariable | TokenKind::SystemVariable,
        )
        | None => false,
        Some(_) => true,
    }
}

/// Returns whether a token is the minus sign of a number, or the character set of a string.
fn is_sign_of_value(lexed: &Lexed<'_>, index: usize) -> bool {
    match lexed.text(index) {
        b"-" => {
            let follows_operator = index > 0
                && lexed.kind(index - 1) == Some(TokenKind::Sign)
                && lexed.text(index - 1) != b")";
            follows_operator && is_value(lexed, index + 1)
        }
        [b'_', ..] => matches!(
            lexed.kind(index + 1),
            Some(TokenKind::Text | TokenKind::Bits)
        ),
        _ => false,
    }
}

fn is_adjacent(lexed: &Lexed<'_>, index: usize) -> bool {
    lexed.tokens[index - 1].range().end == lexed.tokens[index].range().start
}

fn push_space(shape: &mut Vec<u8>) {
    if !matches!(shape.last(), None | Some(b'(' | b'.')) || shape.ends_with(LIST) {
        shape.push(b' ');
    }
}

fn push_value(shape: &mut Vec<u8>) {
    if shape.ends_with(b"?, ..,") {
        shape.pop();
    } else if shape.ends_with(b"?,") {
        shape.extend_from_slice(b" ..");
    } else {
        push_space(shape);
        shape.push(b'?');
    }
}

/// Removes the parenthesised group at `start` if it repeats the one before it, as the rows of an
/// INSERT do.
fn drop_repeated_group(shape: &mut Vec<u8>, start: usize) {
    let (before, group) = shape.split_at(start);
    if before
        .strip_suffix(b", ")
        .is_some_and(|before| before.ends_with(group))
    {
        shape.truncate(start - 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape_of(sql: &str) -> Option<String> {
        statement_shape(sql.as_bytes(), &Context::default())
            .map(|shape| String::from_utf8(shape).unwrap())
    }

    #[test]
    fn shapes_have_no_values_comments_or_repeated_rows() {
        for (sql, expected) in [
            (
                "SELECT COUNT(*), t.`a` FROM t /* ann */ WHERE id=-7 AND b IS NOT NULL -- 5",
                "SELECT COUNT(*), t.`a` FROM t WHERE id = ? AND b IS NOT NULL",
            ),
            (
                "select a - 1 from t where b in ('x''y', \"z\", 0x1F, 1e3) limit 5, 10 for update",
                "select a - ? from t where b in (?, ..) limit ?, .. for update",
            ),
            (
                "INSERT INTO t (a, b) VALUES (1, 'x'),(-2.5, NULL), (?, _binary'y');",
                "INSERT INTO t (a, b) VALUES (?, ..)",
            ),
            (
                "INSERT INTO t VALUES (1, NOW()), (2, NOW())",
                "INSERT INTO t VALUES (?, NOW())",
            ),
        ] {
            assert_eq!(shape_of(sql).as_deref(), Some(expected));
        }
        assert_eq!(shape_of("SELECT 'secret"), None);
    }

    #[test]
    fn a_long_shape_is_cut() {
        let sql = format!("SELECT {} FROM t", "a, ".repeat(5000));
        assert_eq!(shape_of(&sql).unwrap().len(), SHAPE_BYTES_MAX + 3);
    }
}
