//! The uses of `MATCH .. AGAINST`. A shard can decide whether a row matches, but its relevance
//! depends on the word frequencies of the whole table.

use super::NameResolver;
use crate::syntax::{Comparison, Expression, ExpressionKind};

impl<'s> NameResolver<'s, '_> {
    pub(crate) fn is_search(&self, value: &Expression) -> bool {
        matches!(&value.kind, ExpressionKind::Call(call) if self.lexed.token_is(call.name, "MATCH"))
    }

    /// Records an expression if it is a search, or if it tests one for a match.
    pub(super) fn record_search(&mut self, value: &'s Expression, block: usize) {
        let lexed = self.lexed;
        let is_zero = |value: &Expression| matches!(value.kind, ExpressionKind::Constant(index) if lexed.text(index) == b"0");

        match &value.kind {
            ExpressionKind::Call(_) if self.is_search(value) => self.searches.push((block, value)),
            ExpressionKind::And(items) | ExpressionKind::Or(items) => {
                items.iter().for_each(|item| self.record_boolean_use(item))
            }
            ExpressionKind::Other(items)
                if items.len() == 1
                    && lexed.token_is(items[0].span.from.saturating_sub(1), "NOT") =>
            {
                self.record_boolean_use(&items[0])
            }
            ExpressionKind::Compare(
                Comparison::Greater | Comparison::Equal | Comparison::Different,
                sides,
            ) if is_zero(&sides[1]) => self.record_boolean_use(&sides[0]),
            _ => {}
        }
    }

    /// Records that an expression is used as a boolean.
    pub(super) fn record_boolean_use(&mut self, value: &Expression) {
        if self.is_search(value) {
            self.tested_searches.push(value.span);
        }
    }

    /// Returns whether the statement depends on the relevance that a search computes.
    pub(crate) fn uses_relevance(&self, search: &Expression) -> bool {
        let expands_query = (search.span.from..search.span.to).any(|index| {
            self.lexed.token_is(index, "QUERY") && self.lexed.token_is(index + 1, "EXPANSION")
        });
        expands_query || !self.tested_searches.contains(&search.span)
    }

    /// Returns the member whose columns a search reads.
    pub(crate) fn searched_member(&self, block: usize, search: &Expression) -> Option<usize> {
        let ExpressionKind::Column(column) = &search.children().next()?.kind else {
            return None;
        };
        Some(self.resolve_column(block, column)?.0)
    }
}
