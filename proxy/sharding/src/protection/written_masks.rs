//! Rejection of the writes that would store a mask in place of its value, as happens when a client
//! saves a row that it has read.

use std::ops::Range;

use super::analysis::ProtectionAnalysis;
use super::mask::Mask;
use super::rules::{ColumnRule, is_same_name};
use crate::lexer::TokenKind;
use crate::syntax::{Expression, Insert, InsertRows, TokenIndex};
use crate::{Rejection, Value};

/// The effect of a write on the stored values.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteKind {
    Adds,
    MayOverwrite,
}

impl ProtectionAnalysis<'_> {
    /// Checks the rows of an INSERT with VALUES or a query. The target must be in scope.
    pub(super) fn check_inserted_masks(&self, insert: &Insert) -> Result<(), Rejection> {
        let Some(target) = self.scopes.last().and_then(|scope| scope.relations.first()) else {
            return Ok(());
        };
        let Some(table) = &target.table else {
            return Ok(());
        };

        let names: Vec<String> = match insert.columns.as_ref().filter(|names| !names.is_empty()) {
            Some(names) => names
                .iter()
                .map(|&name| self.lexed.unquoted_name(name))
                .collect(),
            None => target
                .fields
                .known
                .iter()
                .map(|field| field.name.clone())
                .collect(),
        };
        for (position, name) in names.iter().enumerate() {
            let Some(rule) = table.column(name) else {
                continue;
            };
            let kind = self.insert_kind(insert, name);
            match &insert.rows {
                InsertRows::Values(rows) => {
                    for value in rows.iter().filter_map(|(_, row)| row.get(position)) {
                        self.check_written_mask(rule, value, kind)?;
                    }
                }
                InsertRows::Query(_) => self.check_indirect_masks(rule, kind)?,
                InsertRows::Set(_) => {}
            }
        }
        Ok(())
    }

    /// Returns the effect of an INSERT or REPLACE on one column.
    pub(super) fn insert_kind(&self, insert: &Insert, name: &str) -> WriteKind {
        let mut updated = insert.update.iter().map(|(column, _)| column.name);
        if self.lexed.token_is(0, "REPLACE")
            || updated.any(|index| is_same_name(&self.lexed.unquoted_name(index), name))
        {
            WriteKind::MayOverwrite
        } else {
            WriteKind::Adds
        }
    }

    /// Rejects a value for a masked column if it may be a mask, or has a constant that may be one.
    pub(super) fn check_written_mask(
        &self,
        rule: &ColumnRule,
        value: &Expression,
        kind: WriteKind,
    ) -> Result<(), Rejection> {
        for result in value.possible_results(self.lexed) {
            self.check_constants(rule, result.span.from..result.span.to, kind)?;
            let is_own_value = self.bare_column(result).is_some_and(|column| {
                column.table.is_none()
                    && is_same_name(&self.lexed.unquoted_name(column.name), &rule.name)
            });
            if result.has_column() && !is_own_value {
                self.check_indirect_masks(rule, kind)?;
            }
        }
        Ok(())
    }

    /// Checks a value that a query or a joined table supplies. Any constant of the statement can be
    /// its origin.
    fn check_indirect_masks(&self, rule: &ColumnRule, kind: WriteKind) -> Result<(), Rejection> {
        self.check_constants(rule, 0..self.lexed.tokens.len(), kind)
    }

    fn check_constants(
        &self,
        rule: &ColumnRule,
        tokens: Range<TokenIndex>,
        kind: WriteKind,
    ) -> Result<(), Rejection> {
        let mask = match &rule.mask {
            // Almost any value may be a random mask, so this check would prevent all new rows.
            Some(Mask::Random(_)) if kind == WriteKind::Adds => return Ok(()),
            Some(mask) => mask,
            None => return Ok(()),
        };

        let start = tokens.start;
        let is_compared = |index| index > start && self.lexed.follows(index, &["=", "WHEN"]);
        let mut texts = tokens
            .filter(|&index| !is_compared(index))
            .filter_map(|index| self.constant_text(index));
        if texts.any(|text| mask.may_have_produced(&text)) {
            return Err(rule.reject(
                "given a value that may be its mask, because the clear value would be lost",
                "Omit the column from the write, or add this user to exemptUsers of the !MASK rule",
            ));
        }
        Ok(())
    }

    /// Returns the text of a token that is a string, an integer or such a parameter.
    fn constant_text(&self, index: TokenIndex) -> Option<String> {
        let lexed = self.lexed;
        let bytes = match lexed.kind(index)? {
            TokenKind::Text => lexed.string_value(index, self.constants.context),
            TokenKind::Integer => lexed.text(index).to_vec(),
            TokenKind::Parameter => match self
                .constants
                .parameters
                .get(lexed.parameter_index(index)?)?
            {
                Value::Text(text) => text.clone(),
                Value::Integer(number) => number.to_string().into_bytes(),
                Value::Null | Value::Double(_) => return None,
            },
            _ => return None,
        };
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }
}
