//! Detection of the end of a compound statement, such as `CREATE PROCEDURE .. BEGIN ..; END`, whose
//! body contains semicolons.

use crate::lexer::{Lexed, TokenKind};

const PROGRAM_KINDS: [&str; 5] = ["PROCEDURE", "FUNCTION", "TRIGGER", "EVENT", "PACKAGE"];

/// Maximum number of tokens before the kind of program, which `OR REPLACE DEFINER = ..` can fill.
const HEAD_TOKENS: usize = 12;

/// The nesting of blocks in the tokens that have been examined so far.
#[derive(Default)]
pub(crate) struct BlockNesting {
    examined: usize,
    depth: usize,
    /// Whether the body is a bare `IF` or loop. Such a body extends to the end of the text.
    is_unbounded: bool,
}

/// Returns whether a statement creates, changes or drops a stored program.
pub(crate) fn is_stored_program(lexed: &Lexed<'_>) -> bool {
    let is_object = |index: &usize| lexed.token_is_any(*index, &["TABLE", "VIEW", "INDEX"]);
    let mut head = (1..HEAD_TOKENS).take_while(|index| !is_object(index));
    lexed.token_is_any(0, &["CREATE", "ALTER", "DROP"])
        && head.any(|index| lexed.token_is_any(index, &PROGRAM_KINDS))
}

/// Returns whether a statement or the body of its program runs SQL from a string.
pub(crate) fn runs_dynamic_sql(lexed: &Lexed<'_>) -> bool {
    (0..lexed.tokens.len()).any(|index| {
        lexed.token_is(index, "PREPARE") && lexed.token_is(index + 2, "FROM")
            || lexed.token_is(index, "EXECUTE") && lexed.token_is(index + 1, "IMMEDIATE")
    })
}

/// Returns the lower-case words of a string that could be the names of tables.
pub(crate) fn words_in(text: &[u8]) -> impl Iterator<Item = String> {
    text.split(|byte| byte.is_ascii() && !byte.is_ascii_alphanumeric() && !b"_$".contains(byte))
        .map(|word| String::from_utf8_lossy(word).to_lowercase())
}

impl BlockNesting {
    /// Returns whether a semicolon after the tokens of `lexed` belongs to the body of a program.
    pub(crate) fn is_open(&mut self, lexed: &Lexed<'_>) -> bool {
        let is_block =
            lexed.token_is(0, "BEGIN") && lexed.token_is(1, "NOT") && lexed.token_is(2, "ATOMIC");
        if !is_block && !is_stored_program(lexed) {
            return false;
        }

        for index in self.examined..lexed.tokens.len() {
            let follows = |word: &str| index > 0 && lexed.token_is(index - 1, word);
            if lexed.kind(index) != Some(TokenKind::Word) || follows(".") || follows("END") {
                continue;
            }

            let is_any = |index: usize, words: &[&str]| lexed.token_is_any(index, words);
            if is_any(index, &["BEGIN", "CASE"]) {
                self.depth += 1;
            } else if lexed.token_is(index, "END") {
                // `end` is not reserved, so it can also be the name of a column.
                let is_column = follows(",") || follows("(") || is_any(index + 1, &["=", ","]);
                let closes = !is_any(index + 1, &["IF", "LOOP", "WHILE", "REPEAT", "FOR"])
                    && (!is_column || self.depth > 1);
                self.depth = self.depth.saturating_sub(usize::from(closes));
            } else if self.depth == 0 {
                self.is_unbounded |= is_any(index, &["THEN", "LOOP", "WHILE", "PACKAGE"])
                    || lexed.token_is(index, "REPEAT") && !lexed.token_is(index + 1, "(");
            }
        }

        self.examined = lexed.tokens.len();
        self.depth > 0 || self.is_unbounded
    }
}
