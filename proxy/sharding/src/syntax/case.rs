//! The results of a CASE expression, which the syntax tree stores among its other operands.

use super::{Expression, ExpressionKind};
use crate::lexer::Lexed;

impl Expression {
    /// Returns the values that the expression can have: the results of a CASE, or else itself.
    pub(crate) fn possible_results(&self, lexed: &Lexed<'_>) -> Vec<&Self> {
        let ExpressionKind::Other(operands) = &self.kind else {
            return vec![self];
        };
        let first_word = (self.span.from..self.span.to).find(|&index| !lexed.token_is(index, "("));
        // In `CASE .. END + 1`, the keyword belongs to the first operand.
        let is_case = first_word
            .zip(operands.first())
            .is_some_and(|(index, first)| lexed.token_is(index, "CASE") && index < first.span.from);
        if !is_case {
            return vec![self];
        }

        operands
            .iter()
            .filter(|operand| lexed.follows(operand.span.from, &["THEN", "ELSE"]))
            .collect()
    }
}
