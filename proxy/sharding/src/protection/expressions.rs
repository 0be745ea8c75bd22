//! The expressions that may use a protected column: tests for equality and for NULL, and COUNT.

use std::sync::Arc;

use super::analysis::Analysis;
use super::rules::{ColumnRule, StoredColumn};
use super::scope::{Clause, Reference};
use crate::constant::Literal;
use crate::lexer::Kind;
use crate::rewrite::{Bit, identifier};
use crate::syntax::{Column, Comparison, Expression, ExpressionKind, Query, Span};
use crate::{Rejection, Value};

fn unsupported_use(rule: &ColumnRule) -> Rejection {
    rule.reject(
        "used in this expression",
        "Select the column itself, or use it with =, <>, IN, IS NULL or COUNT",
    )
}

/// Verifies that two values have the same encryptor and mask. Otherwise equal values would differ
/// on the server, or one of them would reveal the other.
pub(super) fn check_comparable(
    one: Option<&ColumnRule>,
    other: Option<&ColumnRule>,
) -> Result<(), Rejection> {
    match (one, other) {
        (None, None) => Ok(()),
        (Some(one), Some(other)) if one.read_encryptor() == other.read_encryptor() && one.mask == other.mask => Ok(()),
        (Some(rule), _) | (_, Some(rule)) => Err(rule.reject(
            "compared or combined with this value",
            "Compare it with a literal, a parameter, or a column that has the same encryptor and mask",
        )),
    }
}

impl Analysis<'_> {
    pub(super) fn expressions<'e>(
        &mut self,
        all: impl IntoIterator<Item = &'e Expression>,
    ) -> Result<(), Rejection> {
        all.into_iter()
            .try_for_each(|expression| self.expression(expression))
    }

    /// Analyses an expression whose value must be neither encrypted nor masked.
    pub(super) fn expression(&mut self, expression: &Expression) -> Result<(), Rejection> {
        // With PIPES_AS_CONCAT, `||` binds more tightly than the syntax tree shows.
        let span = expression.span;
        let is_exact = !self.lexed.is(span.to, "||") && !self.lexed.follows(span.from, &["||"]);

        match &expression.kind {
            ExpressionKind::Column(column) => self
                .read(*column)?
                .map_or(Ok(()), |rule| Err(unsupported_use(&rule))),
            ExpressionKind::Compare(
                Comparison::Equal | Comparison::Different | Comparison::Same,
                sides,
            ) if is_exact => {
                if sides[0].is_constant() {
                    self.equality(&sides[1], &sides[..1])
                } else {
                    self.equality(&sides[0], &sides[1..])
                }
            }
            ExpressionKind::In(items) if is_exact => self.equality(&items[0], &items[1..]),
            ExpressionKind::InQuery(value, query) => self.in_query(value, query, is_exact),
            ExpressionKind::Query(query) => {
                self.query(query)?.require_clear("the value of a subquery")
            }
            ExpressionKind::Exists(query) => self.query(query).map(drop),
            ExpressionKind::Other(items) if self.is_null_test(span, items) => {
                self.operand(&items[0]).map(drop)
            }
            ExpressionKind::Call(call) => {
                self.visit([call.name]);
                if self.lexed.is(call.name, "COUNT")
                    && !self.lexed.follows(call.name, &["."])
                    && !call.window
                {
                    call.arguments
                        .iter()
                        .try_for_each(|argument| self.operand(argument).map(drop))
                } else {
                    self.expressions(&call.arguments)
                }
            }
            _ => self.expressions(expression.children()),
        }
    }

    fn is_null_test(&self, span: Span, operands: &[Expression]) -> bool {
        let [operand] = operands else {
            return false;
        };
        let operator = operand.span.to;
        let value = operator + 1 + usize::from(self.lexed.is(operator + 1, "NOT"));
        span.contains(value) && self.lexed.is(operator, "IS") && self.lexed.is(value, "NULL")
    }

    /// Returns the column if an expression has nothing else but parentheses. The parser also
    /// represents `BINARY column` as a column.
    pub(super) fn bare_column(&self, expression: &Expression) -> Option<Column> {
        let ExpressionKind::Column(column) = expression.kind else {
            return None;
        };
        let first = column.database.or(column.table).unwrap_or(column.name);
        (expression.span.from..first)
            .all(|at| self.lexed.is(at, "("))
            .then_some(column)
    }

    /// Analyses an expression that may be a protected column, and returns the rule of its values.
    pub(super) fn operand(
        &mut self,
        expression: &Expression,
    ) -> Result<Option<Arc<ColumnRule>>, Rejection> {
        match self.bare_column(expression) {
            Some(column) => self.read(column),
            None => self.expression(expression).map(|()| None),
        }
    }

    fn read(&mut self, column: Column) -> Result<Option<Arc<ColumnRule>>, Rejection> {
        let Some(reference) = self.resolve(column)? else {
            return Ok(None);
        };
        if let Some(stored) = reference.rule.read_column() {
            self.rename(&reference, stored);
        }
        Ok(Some(reference.rule).filter(|rule| rule.changes_values()))
    }

    /// Replaces a logical column of a stored table with one of its stored columns.
    fn rename(&mut self, reference: &Reference, stored: &StoredColumn) {
        let Some(table) = reference.stored_in else {
            return;
        };

        // Another table or an alias may also have the stored name.
        let mut name = Vec::new();
        if reference.column.table.is_none() {
            name.extend([
                Bit::Text(" ".to_owned()),
                self.copy_token(table),
                Bit::Text(".".to_owned()),
            ]);
        }
        name.push(Bit::Text(identifier(&stored.name)));
        self.replace_token(reference.column.name, name);
    }

    /// Analyses the comparison of `subject` with each of `values`.
    fn equality(&mut self, subject: &Expression, values: &[Expression]) -> Result<(), Rejection> {
        if let Some(column) = self
            .bare_column(subject)
            .filter(|_| values.iter().all(Expression::is_constant))
        {
            return self.search(column, values);
        }

        let rule = self.operand(subject)?;
        for value in values {
            check_comparable(rule.as_deref(), self.operand(value)?.as_deref())?;
        }
        Ok(())
    }

    fn search(&mut self, column: Column, constants: &[Expression]) -> Result<(), Rejection> {
        let Some(reference) = self.resolve(column)? else {
            return Ok(());
        };
        let rule = &reference.rule;
        let can_assist = reference.stored_in.is_some() && self.scope().clause == Clause::Filter;
        let stored = if can_assist {
            rule.search_column()
        } else {
            rule.read_column()
        };
        let Some(stored) = stored else {
            return Ok(());
        };

        self.rename(&reference, stored);
        for constant in constants {
            let ciphertext = self.ciphertext(rule, stored, constant)?;
            self.replace(constant.span, vec![self.stored_value(constant, ciphertext)]);
        }
        Ok(())
    }

    fn in_query(
        &mut self,
        value: &Expression,
        query: &Query,
        is_exact: bool,
    ) -> Result<(), Rejection> {
        let fields = self.query(query)?;
        if let [field] = &fields.known[..]
            && is_exact
            && !fields.is_partial
        {
            return check_comparable(self.operand(value)?.as_deref(), field.rule.as_deref());
        }

        fields.require_clear("compared as part of a row")?;
        self.expression(value)
    }

    /// Encrypts a constant for a stored column. Returns `None` if the constant stays as it is.
    pub(super) fn ciphertext(
        &self,
        rule: &ColumnRule,
        stored: &StoredColumn,
        value: &Expression,
    ) -> Result<Option<String>, Rejection> {
        let is_unbound = self.has_parameter(value) && self.constants.parameters.is_empty();
        let Some(encryptor) = stored.encryptor.as_ref().filter(|_| !is_unbound) else {
            return Ok(None);
        };
        let unknown = || {
            rule.reject(
                "given a value that the proxy cannot encrypt",
                "Pass a number or a UTF-8 string, as a literal or a parameter",
            )
        };

        let text = match self.constants.value(value).ok_or_else(unknown)? {
            Literal::Null => return Ok(None),
            Literal::Text(bytes) => String::from_utf8(bytes).map_err(|_| unknown())?,
            Literal::Integer(number) => number.to_string(),
            Literal::Double(number) => number.to_string(),
            Literal::Decimal(digits, scale) => decimal_text(digits, scale as usize),
        };
        Ok(Some(encryptor.encrypt(&text)))
    }

    /// Returns the replacement of a constant. A parameter stays a parameter, so that the server's
    /// prepared statement can be reused.
    pub(super) fn stored_value(&self, value: &Expression, ciphertext: Option<String>) -> Bit {
        match ciphertext {
            None => Bit::Copy(self.lexed.bytes(value.span.from, value.span.to)),
            Some(text) if self.has_parameter(value) => Bit::Value(Value::Text(text.into_bytes())),
            Some(text) => Bit::Text(format!("'{text}'")),
        }
    }

    fn has_parameter(&self, value: &Expression) -> bool {
        matches!(value.kind, ExpressionKind::Constant(at) | ExpressionKind::Negative(at) if self.lexed.kind(at) == Some(Kind::Parameter))
    }
}

fn decimal_text(digits: i128, scale: usize) -> String {
    let sign = if digits < 0 { "-" } else { "" };
    let magnitude = digits.unsigned_abs().to_string();
    let padded = "0".repeat((scale + 1).saturating_sub(magnitude.len())) + &magnitude;
    let (whole, fraction) = padded.split_at(padded.len() - scale);
    format!("{sign}{whole}.{fraction}")
}
