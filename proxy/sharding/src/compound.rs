//! Detection of the end of a compound statement, such as `CREATE PROCEDURE .. BEGIN ..; END`, whose
//! body contains semicolons.

use crate::lexer::{Kind, Lexed};

const PROGRAMS: [&str; 5] = ["PROCEDURE", "FUNCTION", "TRIGGER", "EVENT", "PACKAGE"];

/// Maximum number of tokens before the kind of program, which `OR REPLACE DEFINER = ..` can fill.
const HEAD_TOKENS: usize = 12;

/// The nesting of blocks in the tokens that have been examined so far.
#[derive(Default)]
pub(crate) struct Blocks {
    examined: usize,
    depth: usize,
    /// Whether the body is a bare `IF` or loop. Such a body extends to the end of the text.
    is_unbounded: bool,
}

/// Returns whether a statement creates, changes or drops a stored program.
pub(crate) fn is_program(lexed: &Lexed<'_>) -> bool {
    let is_object = |at: &usize| lexed.is_any(*at, &["TABLE", "VIEW", "INDEX"]);
    let mut head = (1..HEAD_TOKENS).take_while(|at| !is_object(at));
    lexed.is_any(0, &["CREATE", "ALTER", "DROP"]) && head.any(|at| lexed.is_any(at, &PROGRAMS))
}

impl Blocks {
    /// Returns whether a semicolon after the tokens of `lexed` belongs to the body of a program.
    pub(crate) fn is_open(&mut self, lexed: &Lexed<'_>) -> bool {
        let is_block = lexed.is(0, "BEGIN") && lexed.is(1, "NOT") && lexed.is(2, "ATOMIC");
        if !is_block && !is_program(lexed) {
            return false;
        }
        for at in self.examined..lexed.tokens.len() {
            let follows = |word: &str| at > 0 && lexed.is(at - 1, word);
            if lexed.kind(at) != Some(Kind::Word) || follows(".") || follows("END") {
                continue;
            }
            let is_any = |at: usize, words: &[&str]| lexed.is_any(at, words);
            if is_any(at, &["BEGIN", "CASE"]) {
                self.depth += 1;
            } else if lexed.is(at, "END") {
                // `end` is not reserved, so it can also be the name of a column.
                let is_column = follows(",") || follows("(") || is_any(at + 1, &["=", ","]);
                let closes = !is_any(at + 1, &["IF", "LOOP", "WHILE", "REPEAT", "FOR"])
                    && (!is_column || self.depth > 1);
                self.depth = self.depth.saturating_sub(usize::from(closes));
            } else if self.depth == 0 {
                self.is_unbounded |= is_any(at, &["THEN", "LOOP", "WHILE", "PACKAGE"])
                    || lexed.is(at, "REPEAT") && !lexed.is(at + 1, "(");
            }
        }
        self.examined = lexed.tokens.len();
        self.depth > 0 || self.is_unbounded
    }
}
