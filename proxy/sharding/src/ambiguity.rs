//! Detection of text that a server may split into other tokens than the proxy does.
//!
//! Privileges and column rules are checked on the proxy's tokens, so they reject such text.

use crate::constant::is_utf8;
use crate::lexer::{DOUBLE_BYTE_COLLATIONS, Lexed, TokenKind};
use crate::{Context, Rejection};

/// Verifies that a server reads the same tokens. Executable comments must already be resolved.
pub(crate) fn check_tokens(lexed: &Lexed<'_>, context: &Context) -> Result<(), Rejection> {
    let mut gap_start = 0;

    for (index, token) in lexed.tokens.iter().enumerate() {
        let gap = &lexed.sql[gap_start..token.range().start];
        let is_executable = |part: &[u8]| part == b"/*!" || part == b"*M!";
        if gap.windows(3).any(is_executable) || is_ambiguous(lexed, index, context) {
            return Err(Rejection::unsupported(
                format!(
                    "the text at byte {gap_start} is ambiguous, so the proxy cannot check the statement"
                ),
                "Use utf8mb4, and remove nested comments and unusual quoting",
            ));
        }
        gap_start = token.range().end;
    }

    Ok(())
}

fn is_ambiguous(lexed: &Lexed<'_>, index: usize, context: &Context) -> bool {
    let token = lexed.tokens[index];
    let text = lexed.text(index);
    // Some character sets have a space outside ASCII, such as 0xA0 in latin1.
    let may_have_space = || !text.is_ascii() && !is_utf8(context.collation);

    match token.kind {
        // MariaDB reads `\N` as NULL, and `[name]` as an identifier in one SQL mode.
        TokenKind::Sign => text == b"\\" || text == b"[",
        // Servers skip a number with an incomplete exponent, such as `1.e`.
        TokenKind::Decimal => matches!(lexed.sql.get(token.range().end), Some(b'e' | b'E')),
        TokenKind::Word => may_have_space(),
        // The session would not recognise a quoted variable as one that it manages.
        TokenKind::SystemVariable => {
            !text.is_ascii() || text.iter().any(|byte| b"`'\"".contains(byte))
        }
        TokenKind::UserVariable => may_have_space() || text.contains(&b'\\'),
        // The double-byte character sets differ in the bytes that start a character.
        TokenKind::Text | TokenKind::Name
            if DOUBLE_BYTE_COLLATIONS.contains(&context.collation) =>
        {
            let is_ambiguous_pair = |pair: &[u8]| !pair[0].is_ascii() && b"\\`".contains(&pair[1]);
            text.windows(2).any(is_ambiguous_pair)
        }
        _ => false,
    }
}
