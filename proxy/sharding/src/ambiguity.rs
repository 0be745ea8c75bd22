//! Detection of text that a server may split into other tokens than the proxy does.
//!
//! Privileges and column rules are checked on the proxy's tokens, so they reject such text.

use crate::constant::is_utf8;
use crate::lexer::{Kind, Lexed, TWO_BYTES};
use crate::{Context, Rejection};

/// Verifies that a server reads the same tokens. Executable comments must already be resolved.
pub(crate) fn check_tokens(lexed: &Lexed<'_>, context: &Context) -> Result<(), Rejection> {
    let mut gap_start = 0;

    for (at, token) in lexed.tokens.iter().enumerate() {
        let gap = &lexed.sql[gap_start..token.range().start];
        let is_executable = |part: &[u8]| part == b"/*!" || part == b"*M!";
        if gap.windows(3).any(is_executable) || is_ambiguous(lexed, at, context) {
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

fn is_ambiguous(lexed: &Lexed<'_>, at: usize, context: &Context) -> bool {
    let token = lexed.tokens[at];
    let text = lexed.text(at);
    // Some character sets have a space outside ASCII, such as 0xA0 in latin1.
    let may_have_space = || !text.is_ascii() && !is_utf8(context.collation);

    match token.kind {
        // MariaDB reads `\N` as NULL, and `[name]` as an identifier in one SQL mode.
        Kind::Sign => text == b"\\" || text == b"[",
        // Servers skip a number with an incomplete exponent, such as `1.e`.
        Kind::Decimal => matches!(lexed.sql.get(token.range().end), Some(b'e' | b'E')),
        Kind::Word => may_have_space(),
        // The session would not recognise a quoted variable as one that it manages.
        Kind::SystemVariable => !text.is_ascii() || text.iter().any(|byte| b"`'\"".contains(byte)),
        Kind::UserVariable => may_have_space() || text.contains(&b'\\'),
        // The double-byte character sets differ in the bytes that start a character.
        Kind::Text | Kind::Name if TWO_BYTES.contains(&context.collation) => {
            let is_unclear = |pair: &[u8]| !pair[0].is_ascii() && b"\\`".contains(&pair[1]);
            text.windows(2).any(is_unclear)
        }
        _ => false,
    }
}
