//! Conversion of the shard keys in a write to the values that their columns will store.
//!
//! A server rounds or trims some values, which can move them to another shard. The planner writes
//! the converted value into the statement, so the stored key is the routed one on every server.

use jiff::civil::{DateTime, DateTimeRound};
use jiff::{RoundMode, Unit};

use super::PlanRequest;
use crate::Value;
use crate::constant::{
    Literal, is_rounded, parse_datetime, parse_decimal, without_trailing_spaces,
};
use crate::key::Key;
use crate::names::BlockRole;
use crate::rewrite::{Edit, EditPart, RewrittenStatement, string_literal};
use crate::schema::{Column, TypeClass};
use crate::syntax::{Expression, ExpressionKind, Insert, Statement, TableSource, Update};

/// Rounds a decimal to fewer fractional digits, with halves away from zero.
fn round_decimal(literal: &Literal, column_scale: u32) -> Option<Key> {
    let (digits, scale) = match literal {
        Literal::Decimal(digits, scale) => (*digits, *scale),
        Literal::Text(text) if text.contains(&b'.') => {
            return round_decimal(&parse_decimal(text)?, column_scale);
        }
        _ => return None,
    };

    let excess = scale
        .checked_sub(column_scale)
        .filter(|&excess| excess > 0)?;
    let divisor = 10i128.checked_pow(excess)?;
    // Routing already treats 7.0 as the integer 7.
    if column_scale == 0 && digits % divisor == 0 {
        return None;
    }
    let rounded = digits.checked_add(digits.signum() * (divisor / 2))? / divisor;
    Some(Key::Decimal(rounded, column_scale))
}

fn reduce_fraction(time: DateTime, digits: u8, mode: RoundMode) -> Option<DateTime> {
    let (unit, unit_digits) = match digits {
        0 => (Unit::Second, 0),
        1..=3 => (Unit::Millisecond, 3),
        _ => (Unit::Microsecond, 6),
    };
    let increment = 10i64.pow(u32::from(u8::checked_sub(unit_digits, digits)?));
    time.round(
        DateTimeRound::new()
            .smallest(unit)
            .increment(increment)
            .mode(mode),
    )
    .ok()
}

impl<'s> PlanRequest<'s> {
    /// Returns a write with its shard keys as they will be stored, if any of them differs.
    pub(super) fn with_stored_keys(&self, statement: &'s Statement) -> Option<RewrittenStatement> {
        let values = match statement {
            Statement::Insert(insert) => self.inserted_keys(insert)?,
            Statement::Update(update) => self.assigned_keys(update),
            _ => return None,
        };

        let edits: Vec<Edit> = values
            .into_iter()
            .filter_map(|(column, value)| self.conversion_edit(column, value))
            .collect();
        (!edits.is_empty()).then(|| self.derived_statement(edits))
    }

    fn inserted_keys(&self, insert: &'s Insert) -> Option<Vec<(&'s Column, &'s Expression)>> {
        let TableSource::Table { name, .. } = insert.target else {
            return None;
        };
        let rule = self
            .sharded_table(name)
            .filter(|rule| rule.nodes.len() > 1)?;
        let table = self.name_resolver().table_location(name).1?;
        let given_columns = self.given_columns(insert, Some(table))?;
        let rows = insert.value_rows()?;

        let mut values = Vec::new();
        for key in rule.routing_columns() {
            let position = given_columns.iter().position(|name| name == key);
            let Some((column, position)) = table.column(key).zip(position) else {
                continue;
            };
            let inserted = rows.iter().filter_map(|row| row.get(position).copied());
            let updated = insert.update.iter().filter_map(|(target, value)| {
                self.lexed
                    .unquoted_name(target.name)
                    .eq_ignore_ascii_case(key)
                    .then_some(value)
            });
            values.extend(inserted.chain(updated).map(|value| (column, value)));
        }
        Some(values)
    }

    fn assigned_keys(&self, update: &'s Update) -> Vec<(&'s Column, &'s Expression)> {
        let mut names = self.name_resolver();
        let block = names.add_block(None, BlockRole::Top);
        names.analyze_source(&update.source, block, false);

        let mut values = Vec::new();
        for (target, value) in &update.set {
            if let Some((member, name)) = names.resolve_column(block, target)
                && names.routing_columns(member).contains(&&*name)
                && let Some(column) = names.member_column_definition(member, &name)
            {
                let results = value.possible_results(self.lexed);
                values.extend(results.into_iter().map(|result| (column, result)));
            }
        }
        values
    }

    /// Returns the edit that replaces a constant with its stored value, if that differs.
    fn conversion_edit(&self, column: &Column, value: &Expression) -> Option<Edit> {
        let (ExpressionKind::Constant(token) | ExpressionKind::Negative(token)) = value.kind else {
            return None;
        };
        let stored = match (&column.class, self.constants().value(value)?) {
            (TypeClass::Integer { .. }, literal) => round_decimal(&literal, 0)?,
            (TypeClass::Decimal(scale), literal) => round_decimal(&literal, *scale)?,
            (TypeClass::Time { has_clock, digits }, Literal::Text(text)) => {
                Key::Text(self.stored_time(&text, *has_clock, *digits)?)
            }
            (TypeClass::Text { .. }, Literal::Text(text))
                if column.is_char() && text.ends_with(b" ") =>
            {
                Key::Text(String::from_utf8(without_trailing_spaces(&text).to_vec()).ok()?)
            }
            _ => return None,
        };

        // A parameter stays a parameter, so that the server's prepared statement can be reused.
        let text = stored.to_string();
        let replacement = if self.lexed.parameter_index(token).is_some() {
            EditPart::Value(match stored {
                Key::Decimal(number, 0) => Value::Integer(number),
                _ => Value::Text(text.into_bytes()),
            })
        } else if matches!(stored, Key::Text(_)) {
            EditPart::Text(string_literal(text.as_bytes()))
        } else {
            EditPart::Text(format!(" {text} "))
        };
        Some(Edit {
            range: self.lexed.byte_range(value.span.from, value.span.to),
            replacement: vec![replacement],
        })
    }

    /// Returns a time with the column's precision, if it has a finer one.
    fn stored_time(&self, text: &[u8], has_clock: bool, digits: u8) -> Option<String> {
        if has_clock && !is_rounded(text, digits) {
            return None;
        }
        let time = parse_datetime(std::str::from_utf8(text).ok()?, true)?;
        if !has_clock && time == time.start_of_day() {
            return None;
        }

        let has_other_mode = self.context.has_other_fraction_mode;
        let rounds = if self.planner.is_mariadb {
            has_other_mode && has_clock
        } else {
            !has_other_mode
        };
        let stored = if rounds {
            // A server rounds to microseconds when it parses the value, and again when it stores it.
            let parsed = reduce_fraction(time, 6, RoundMode::HalfExpand)?;
            reduce_fraction(parsed, digits, RoundMode::HalfExpand)?
        } else {
            reduce_fraction(time, digits, RoundMode::Trunc)?
        };
        let format = if has_clock {
            "%Y-%m-%d %H:%M:%S%.f"
        } else {
            "%Y-%m-%d"
        };
        Some(stored.strftime(format).to_string())
    }
}
