//! The expressions that may use a protected column: tests for equality and for NULL, and COUNT.

use std::sync::Arc;

use super::analysis::ProtectionAnalysis;
use super::rules::{ColumnRule, StoredColumn};
use super::scope::{Clause, ProtectedReference};
use crate::constant::Literal;
use crate::lexer::TokenKind;
use crate::rewrite::{EditPart, quote_identifier};
use crate::syntax::{Column, Comparison, Expression, ExpressionKind, Query, Span};
use crate::{Rejection, Value};

fn unsupported_use_error(rule: &ColumnRule) -> Rejection {
    // LIKE and ranges would let a client read a masked value character by character.
    let remedy = if rule.read_encryptor().is_some() {
        "Select the column itself, or use it with =, <>, IN, IS NULL or COUNT"
    } else {
        "Select the column itself, or use it with =, <>, IN, IS NULL or COUNT. Other uses, such as \
         LIKE, need a user in exemptUsers of the !MASK rule"
    };
    rule.reject("used in this expression", remedy)
}

/// Verifies that two values have the same encryptor and mask. Otherwise equal values would differ
/// on the server, or one of them would reveal the other.
pub(super) fn check_comparable(
    first: Option<&ColumnRule>,
    second: Option<&ColumnRule>,
) -> Result<(), Rejection> {
    match (first, second) {
        (None, None) => Ok(()),
        (Some(first), Some(second)) if first.read_encryptor() == second.read_encryptor() && first.mask == second.mask => Ok(()),
        (Some(rule), _) | (_, Some(rule)) => Err(rule.reject(
            "compared or combined with this value",
            "Compare it with a literal, a parameter, or a column that has the same encryptor and mask",
        )),
    }
}

impl ProtectionAnalysis<'_> {
    pub(super) fn analyze_expressions<'e>(
        &mut self,
        expressions: impl IntoIterator<Item = &'e Expression>,
    ) -> Result<(), Rejection> {
        expressions
            .into_iter()
            .try_for_each(|expression| self.analyze_expression(expression))
    }

    /// Analyses an expression whose value must be neither encrypted nor masked.
    pub(super) fn analyze_expression(&mut self, expression: &Expression) -> Result<(), Rejection> {
        // With PIPES_AS_CONCAT, `||` binds more tightly than the syntax tree shows.
        let span = expression.span;
        let is_exact =
            !self.lexed.token_is(span.to, "||") && !self.lexed.follows(span.from, &["||"]);

        // A protected column is accepted only where its stored form is enough: in an equality, in a
        // NULL test and in COUNT. Anywhere else, it reaches the first arm and is rejected.
        match &expression.kind {
            ExpressionKind::Column(column) => self
                .analyze_column_read(*column)?
                .map_or(Ok(()), |rule| Err(unsupported_use_error(&rule))),
            ExpressionKind::Compare(
                Comparison::Equal | Comparison::Different | Comparison::Same,
                sides,
            ) if is_exact => {
                if sides[0].is_constant() {
                    self.analyze_equality(&sides[1], &sides[..1])
                } else {
                    self.analyze_equality(&sides[0], &sides[1..])
                }
            }
            ExpressionKind::In(items) if is_exact => self.analyze_equality(&items[0], &items[1..]),
            ExpressionKind::InQuery(value, query) => {
                self.analyze_in_subquery(value, query, is_exact)
            }
            ExpressionKind::Query(query) => self
                .analyze_query(query)?
                .require_unprotected("the value of a subquery"),
            ExpressionKind::Exists(query) => self.analyze_query(query).map(drop),
            ExpressionKind::Other(items) if self.is_null_test(span, items) => {
                self.analyze_operand(&items[0]).map(drop)
            }
            ExpressionKind::Call(call) => {
                self.mark_visited([call.name]);
                // `db.COUNT(..)` would be a stored function, not the aggregate.
                if self.lexed.token_is(call.name, "COUNT")
                    && !self.lexed.follows(call.name, &["."])
                    && !call.window
                {
                    call.arguments
                        .iter()
                        .try_for_each(|argument| self.analyze_operand(argument).map(drop))
                } else {
                    self.analyze_expressions(&call.arguments)
                }
            }
            _ => self.analyze_expressions(expression.children()),
        }
    }

    fn is_null_test(&self, span: Span, operands: &[Expression]) -> bool {
        let [operand] = operands else {
            return false;
        };
        let operator = operand.span.to;
        let value = operator + 1 + usize::from(self.lexed.token_is(operator + 1, "NOT"));
        span.contains(value)
            && self.lexed.token_is(operator, "IS")
            && self.lexed.token_is(value, "NULL")
    }

    /// Returns the column if an expression has nothing else but parentheses. The parser also
    /// represents `BINARY column` as a column.
    pub(super) fn bare_column(&self, expression: &Expression) -> Option<Column> {
        let ExpressionKind::Column(column) = expression.kind else {
            return None;
        };
        let first = column.database.or(column.table).unwrap_or(column.name);
        (expression.span.from..first)
            .all(|index| self.lexed.token_is(index, "("))
            .then_some(column)
    }

    /// Analyses an expression that may be a protected column, and returns the rule of its values.
    pub(super) fn analyze_operand(
        &mut self,
        expression: &Expression,
    ) -> Result<Option<Arc<ColumnRule>>, Rejection> {
        match self.bare_column(expression) {
            Some(column) => self.analyze_column_read(column),
            None => self.analyze_expression(expression).map(|()| None),
        }
    }

    fn analyze_column_read(
        &mut self,
        column: Column,
    ) -> Result<Option<Arc<ColumnRule>>, Rejection> {
        let Some(reference) = self.resolve_reference(column)? else {
            return Ok(None);
        };
        if let Some(stored) = reference.rule.column_for_reads() {
            self.use_stored_column(&reference, stored);
        }
        Ok(Some(reference.rule).filter(|rule| rule.changes_values()))
    }

    /// Replaces a logical column of a stored table with one of its stored columns.
    fn use_stored_column(&mut self, reference: &ProtectedReference, stored: &StoredColumn) {
        let Some(table) = reference.stored_in else {
            return;
        };

        // Another table or an alias may also have the stored name.
        let mut name = Vec::new();
        if reference.column.table.is_none() {
            name.extend([
                EditPart::Text(" ".to_owned()),
                self.copy_token(table),
                EditPart::Text(".".to_owned()),
            ]);
        }
        name.push(EditPart::Text(quote_identifier(&stored.name)));
        self.replace_token(reference.column.name, name);
    }

    /// Analyses the comparison of `subject` with each of `values`.
    fn analyze_equality(
        &mut self,
        subject: &Expression,
        values: &[Expression],
    ) -> Result<(), Rejection> {
        if let Some(column) = self
            .bare_column(subject)
            .filter(|_| values.iter().all(Expression::is_constant))
        {
            return self.rewrite_search(column, values);
        }

        let rule = self.analyze_operand(subject)?;
        for value in values {
            check_comparable(rule.as_deref(), self.analyze_operand(value)?.as_deref())?;
        }
        Ok(())
    }

    fn rewrite_search(
        &mut self,
        column: Column,
        constants: &[Expression],
    ) -> Result<(), Rejection> {
        let Some(reference) = self.resolve_reference(column)? else {
            return Ok(());
        };

        let rule = &reference.rule;
        let can_assist =
            reference.stored_in.is_some() && self.innermost_scope().clause == Clause::Filter;
        let stored = if can_assist {
            rule.column_for_searches()
        } else {
            rule.column_for_reads()
        };
        let Some(stored) = stored else {
            return Ok(());
        };

        self.use_stored_column(&reference, stored);
        for constant in constants {
            let ciphertext = self.encrypt_constant(rule, stored, constant)?;
            self.replace_span(
                constant.span,
                vec![self.constant_replacement(constant, ciphertext)],
            );
        }
        Ok(())
    }

    fn analyze_in_subquery(
        &mut self,
        value: &Expression,
        query: &Query,
        is_exact: bool,
    ) -> Result<(), Rejection> {
        let fields = self.analyze_query(query)?;
        if let [field] = &fields.known[..]
            && is_exact
            && !fields.is_partial
        {
            return check_comparable(
                self.analyze_operand(value)?.as_deref(),
                field.rule.as_deref(),
            );
        }

        fields.require_unprotected("compared as part of a row")?;
        self.analyze_expression(value)
    }

    /// Encrypts a constant for a stored column. Returns `None` if the constant stays as it is.
    pub(super) fn encrypt_constant(
        &self,
        rule: &ColumnRule,
        stored: &StoredColumn,
        value: &Expression,
    ) -> Result<Option<String>, Rejection> {
        let is_unbound = self.has_parameter(value) && self.constants.parameters.is_empty();
        let Some(encryptor) = stored.encryptor.as_ref().filter(|_| !is_unbound) else {
            return Ok(None);
        };

        let cannot_encrypt = || {
            rule.reject(
                "given a value that the proxy cannot encrypt",
                "Pass a number or a UTF-8 string, as a literal or a parameter",
            )
        };

        let text = match self.constants.value(value).ok_or_else(cannot_encrypt)? {
            Literal::Null => return Ok(None),
            Literal::Text(bytes) => String::from_utf8(bytes).map_err(|_| cannot_encrypt())?,
            Literal::Integer(number) => number.to_string(),
            Literal::Double(number) => number.to_string(),
            Literal::Decimal(digits, scale) => format_decimal(digits, scale as usize),
        };
        Ok(Some(encryptor.encrypt(&text)))
    }

    /// Returns the replacement of a constant. A parameter stays a parameter, so that the server's
    /// prepared statement can be reused.
    pub(super) fn constant_replacement(
        &self,
        value: &Expression,
        ciphertext: Option<String>,
    ) -> EditPart {
        match ciphertext {
            None => EditPart::Copy(self.lexed.byte_range(value.span.from, value.span.to)),
            Some(text) if self.has_parameter(value) => {
                EditPart::Value(Value::Text(text.into_bytes()))
            }
            Some(text) => EditPart::Text(format!("'{text}'")),
        }
    }

    fn has_parameter(&self, value: &Expression) -> bool {
        matches!(value.kind, ExpressionKind::Constant(index) | ExpressionKind::Negative(index) if self.lexed.kind(index) == Some(TokenKind::Parameter))
    }
}

fn format_decimal(digits: i128, scale: usize) -> String {
    let sign = if digits < 0 { "-" } else { "" };
    let magnitude = digits.unsigned_abs().to_string();
    let padded = "0".repeat((scale + 1).saturating_sub(magnitude.len())) + &magnitude;
    let (integer, fraction) = padded.split_at(padded.len() - scale);
    format!("{sign}{integer}.{fraction}")
}
