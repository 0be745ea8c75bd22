//! Evaluation of expressions over merged aggregates, such as `SUM(a) / COUNT(*)`,
//! `COALESCE(MAX(id), 0) + 1` and HAVING conditions.
//!
//! A server computes with more digits than it displays, so a third times 30000 is 10000, not 9999.
//! Comparisons use the displayed precision. Source: MariaDB/server:sql/item_func.cc,
//! sql/item_cmpfunc.cc (Arg_comparator::compare_decimal)

use std::cmp::Ordering;

use super::decimal::{DIV_PRECISION_INCREMENT, Decimal};
use super::value::{Double, SortableValue};
use super::{Column, ColumnPosition};
use crate::Rejection;
use crate::syntax::Comparison;

/// An expression tree. Its leaves `L` become column positions once the select list is final.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Formula<L = ColumnPosition> {
    Value(L),
    /// A numeric literal such as `-1.50` or `1e3`, or `None` for NULL.
    Constant(Option<String>),
    Call(Operation, Vec<Self>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Add,
    Subtract,
    Multiply,
    Divide,
    Compare(Comparison),
    And,
    Or,
    Not,
    IsNull,
    /// IFNULL and COALESCE: the first operand that is not NULL.
    First,
    /// IF and CASE: pairs of condition and value, followed by the ELSE value.
    Choose,
    /// ROUND to this number of decimals.
    Round(usize),
}

/// Maximum scale of a DECIMAL in MariaDB (DECIMAL_MAX_SCALE). MySQL's is 30.
const DECIMALS_MAX: usize = 38;

/// Numeric type of an intermediate value. An operation uses the wider type of its operands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum NumberKind {
    Integer { is_unsigned: bool },
    Decimal,
    Double,
}

/// An intermediate value with its type and display precision.
#[derive(Clone, Debug)]
pub(super) struct Number {
    value: SortableValue,
    kind: NumberKind,
    /// Number of decimals that a server displays. The value may have more.
    decimals: usize,
}

/// Function that reads an operand from a merged row. Returns `None` if the value does not match its
/// column's type.
pub(super) type ReadOperand<'a> = &'a dyn Fn(&ColumnPosition) -> Option<Number>;

pub(super) fn malformed_value_error() -> Rejection {
    Rejection::new(
        2027,
        b"HY000",
        "a server sent a value that does not match its column type",
        "",
    )
}

fn out_of_range_error() -> Rejection {
    let text = "BIGINT value is out of range in an expression of aggregates";
    Rejection::new(1690, b"22003", text, "")
}

impl<L> Formula<L> {
    /// Converts the leaves of the formula with `convert`.
    pub(crate) fn map<M>(
        self,
        convert: &mut dyn FnMut(L) -> Result<M, Rejection>,
    ) -> Result<Formula<M>, Rejection> {
        Ok(match self {
            Self::Value(value) => Formula::Value(convert(value)?),
            Self::Constant(text) => Formula::Constant(text),
            Self::Call(operation, items) => {
                let items: Result<_, _> = items.into_iter().map(|item| item.map(convert)).collect();
                Formula::Call(operation, items?)
            }
        })
    }
}

impl Formula {
    /// Calls `visit` for every column position in the formula.
    pub(crate) fn visit_positions(&mut self, visit: &dyn Fn(&mut ColumnPosition)) {
        match self {
            Self::Value(position) => visit(position),
            Self::Constant(_) => {}
            Self::Call(_, items) => items
                .iter_mut()
                .for_each(|item| item.visit_positions(visit)),
        }
    }

    /// Evaluates the formula for a group.
    ///
    /// # Errors
    ///
    /// Fails if a value is malformed or an integer overflows.
    pub(super) fn evaluate(&self, read: ReadOperand<'_>) -> Result<Number, Rejection> {
        match self {
            Self::Value(position) => read(position).ok_or_else(malformed_value_error),
            Self::Constant(text) => Ok(Number::constant(text.as_deref())),
            Self::Call(operation, items) => {
                let items: Result<Vec<Number>, _> =
                    items.iter().map(|item| item.evaluate(read)).collect();
                operation.apply(items?)
            }
        }
    }

    /// Returns whether the condition is true for a group. NULL counts as false.
    pub(super) fn holds(&self, read: ReadOperand<'_>) -> Result<bool, Rejection> {
        Ok(self.evaluate(read)?.truth() == Some(true))
    }
}

impl Operation {
    /// Applies the operator to its evaluated operands, with MySQL's rules for NULL and for the type
    /// and precision of the result.
    fn apply(self, operands: Vec<Number>) -> Result<Number, Rejection> {
        // By default, the result has the widest type and the most decimals of its operands.
        let kind = operands
            .iter()
            .map(|item| item.kind)
            .fold(NumberKind::Integer { is_unsigned: false }, NumberKind::max);
        let decimals_max = operands.iter().map(|item| item.decimals).max().unwrap_or(0);

        match (self, &operands[..]) {
            (Self::Add | Self::Subtract | Self::Multiply | Self::Divide, [left, right]) => {
                self.calculate(left, right, kind)
            }

            (Self::Compare(comparison), [left, right]) => {
                Ok(Number::from_truth(compare_numbers(comparison, left, right)))
            }
            (Self::And, _) => Ok(Number::from_truth(combine_truths(&operands, false))),
            (Self::Or, _) => Ok(Number::from_truth(combine_truths(&operands, true))),

            (Self::Not, [item]) => Ok(Number::from_truth(item.truth().map(|truth| !truth))),
            (Self::IsNull, [item]) => {
                Ok(Number::from_truth(Some(item.value == SortableValue::Null)))
            }
            (Self::First, _) => {
                let selected = operands
                    .into_iter()
                    .find(|item| item.value != SortableValue::Null);
                Ok(Number::with_common_type(selected, kind, decimals_max))
            }

            (Self::Choose, _) => {
                // Only the result values determine the type, not the conditions.
                let values = || {
                    let pairs = operands.chunks(2);
                    pairs.filter_map(<[Number]>::last)
                };
                let kind = values().map(|item| item.kind).max().unwrap_or(kind);
                let decimals_max = values().map(|item| item.decimals).max().unwrap_or(0);
                let selected = operands.chunks(2).find_map(|pair| match pair {
                    [condition, value] => (condition.truth() == Some(true)).then_some(value),
                    rest => rest.first(),
                });
                Ok(Number::with_common_type(
                    selected.cloned(),
                    kind,
                    decimals_max,
                ))
            }

            (Self::Round(digits), [item]) => Ok(round_number(item, digits)),

            _ => Err(malformed_value_error()),
        }
    }

    /// Applies `+`, `-`, `*` or `/` to operands whose common type is `kind`. A NULL operand or a
    /// division by zero yields NULL, and an overflow is an error.
    fn calculate(
        self,
        left: &Number,
        right: &Number,
        kind: NumberKind,
    ) -> Result<Number, Rejection> {
        // The type and precision of the result follow MySQL's rules: dividing integers gives a
        // decimal.
        let (kind, decimals) = match (self, kind) {
            (Self::Divide, NumberKind::Integer { .. } | NumberKind::Decimal) => {
                (NumberKind::Decimal, left.decimals + DIV_PRECISION_INCREMENT)
            }
            (Self::Multiply, kind) => (kind, left.decimals + right.decimals),
            (_, kind) => (kind, left.decimals.max(right.decimals)),
        };
        let decimals = decimals.min(DECIMALS_MAX);

        let null = Number {
            value: SortableValue::Null,
            kind,
            decimals,
        };
        if left.value == SortableValue::Null || right.value == SortableValue::Null {
            return Ok(null);
        }

        let value = match kind {
            NumberKind::Double => {
                let left = left.value.to_double();
                let right = right.value.to_double();
                Some(SortableValue::Double(Double(match self {
                    Self::Add => left + right,
                    Self::Subtract => left - right,
                    Self::Multiply => left * right,
                    _ if right == 0.0 => return Ok(null),
                    _ => left / right,
                })))
            }

            NumberKind::Decimal => {
                let numbers = (left.value.to_decimal(), right.value.to_decimal());
                let (Some(left), Some(right)) = numbers else {
                    return Err(malformed_value_error());
                };
                Some(SortableValue::Decimal(match self {
                    Self::Add => left.add(&right),
                    Self::Subtract => left.add(&right.negated()),
                    Self::Multiply => left.multiply(&right),
                    _ if right.is_zero() => return Ok(null),
                    _ => left.divide(&right).ok_or_else(out_of_range_error)?,
                }))
            }

            NumberKind::Integer { is_unsigned } => {
                let (SortableValue::Integer(left), SortableValue::Integer(right)) =
                    (&left.value, &right.value)
                else {
                    return Err(malformed_value_error());
                };
                let range = if is_unsigned {
                    0..=i128::from(u64::MAX)
                } else {
                    i128::from(i64::MIN)..=i128::from(i64::MAX)
                };
                // A division never gets here, because its result is a decimal.
                let value = match self {
                    Self::Add => left.checked_add(*right),
                    Self::Subtract => left.checked_sub(*right),
                    _ => left.checked_mul(*right),
                };
                value
                    .filter(|value| range.contains(value))
                    .map(SortableValue::Integer)
            }
        };

        let value = value.ok_or_else(out_of_range_error)?;
        Ok(Number { value, ..null })
    }
}

/// Compares two numbers. The result is unknown if one is NULL, except for `<=>`.
fn compare_numbers(comparison: Comparison, left: &Number, right: &Number) -> Option<bool> {
    let has_null = [left, right].map(|operand| operand.value == SortableValue::Null);
    match (comparison, has_null) {
        (Comparison::Same, [true, is_right_null]) => Some(is_right_null),
        (Comparison::Same, [_, true]) => Some(false),
        (_, [false, false]) => {
            Some(comparison.holds(left.displayed_value().compare(&right.displayed_value())))
        }
        _ => None,
    }
}

/// Evaluates AND or OR in three-valued logic. One operand with the `decisive_value` (false for AND,
/// true for OR) determines the result. Otherwise any NULL makes it unknown.
fn combine_truths(operands: &[Number], decisive_value: bool) -> Option<bool> {
    let truths = || operands.iter().map(Number::truth);
    if truths().any(|truth| truth == Some(decisive_value)) {
        Some(decisive_value)
    } else if truths().any(|truth| truth.is_none()) {
        None
    } else {
        Some(!decisive_value)
    }
}

/// Implements `ROUND(item, digits)`.
fn round_number(item: &Number, digits: usize) -> Number {
    let value = match &item.value {
        SortableValue::Decimal(value) if value.scale() > digits => {
            SortableValue::Decimal(value.with_scale(digits))
        }
        SortableValue::Double(value) => {
            let power = 10f64.powi(digits as i32);
            let scaled = value.0 * power;
            let rounded = scaled.round_ties_even() / power;
            let rounded = if scaled.is_finite() { rounded } else { value.0 };
            SortableValue::Double(Double(rounded))
        }
        value => value.clone(),
    };
    Number {
        value,
        decimals: digits,
        ..item.clone()
    }
}

impl Number {
    /// Wraps a column's value with the column's numeric type and scale.
    pub(super) fn read(column: &Column, value: SortableValue) -> Self {
        let kind = match () {
            () if column.is_double() => NumberKind::Double,
            () if column.is_integer() => NumberKind::Integer {
                is_unsigned: column.flags & super::value::UNSIGNED != 0,
            },
            () => NumberKind::Decimal,
        };

        Self {
            value,
            kind,
            decimals: usize::from(column.decimals),
        }
    }

    fn constant(text: Option<&str>) -> Self {
        let value = text.map_or(SortableValue::Null, |text| {
            match (text.parse(), Decimal::read(text.as_bytes())) {
                (Ok(integer), _) => SortableValue::Integer(integer),
                (_, Some(value)) => SortableValue::Decimal(value),
                _ => SortableValue::Double(Double(text.parse().unwrap_or_default())),
            }
        });

        let (kind, decimals) = match &value {
            SortableValue::Decimal(value) => (NumberKind::Decimal, value.scale()),
            SortableValue::Double(_) => (NumberKind::Double, 0),
            _ => (NumberKind::Integer { is_unsigned: false }, 0),
        };
        Self {
            value,
            kind,
            decimals,
        }
    }

    fn from_truth(truth: Option<bool>) -> Self {
        Self {
            value: truth.map_or(SortableValue::Null, |truth| {
                SortableValue::Integer(i128::from(truth))
            }),
            kind: NumberKind::Integer { is_unsigned: false },
            decimals: 0,
        }
    }

    /// Converts the selected alternative to the common type of all alternatives.
    fn with_common_type(selected: Option<Self>, kind: NumberKind, decimals: usize) -> Self {
        let value = selected.map_or(SortableValue::Null, |selected| selected.value);
        let value = match (kind, value.to_decimal()) {
            (NumberKind::Double, Some(value)) => SortableValue::Double(Double(value.to_f64())),
            (NumberKind::Decimal, Some(value)) => SortableValue::Decimal(value),
            _ => value,
        };
        Self {
            value,
            kind,
            decimals,
        }
    }

    fn truth(&self) -> Option<bool> {
        match &self.value {
            SortableValue::Null => None,
            SortableValue::Double(value) => Some(value.0 != 0.0),
            value => Some(value.to_decimal().is_some_and(|value| !value.is_zero())),
        }
    }

    /// Returns the value rounded to the precision that a server displays.
    fn displayed_value(&self) -> SortableValue {
        match &self.value {
            SortableValue::Decimal(value) if value.scale() > self.decimals => {
                SortableValue::Decimal(value.with_scale(self.decimals))
            }
            value => value.clone(),
        }
    }

    pub(super) fn into_value(self) -> SortableValue {
        self.value
    }
}

impl Comparison {
    fn holds(self, order: Ordering) -> bool {
        match self {
            Self::Equal | Self::Same => order.is_eq(),
            Self::Different => order.is_ne(),
            Self::Less => order.is_lt(),
            Self::LessOrEqual => order.is_le(),
            Self::Greater => order.is_gt(),
            Self::GreaterOrEqual => order.is_ge(),
        }
    }
}

impl SortableValue {
    pub(super) fn to_decimal(&self) -> Option<Decimal> {
        match self {
            Self::Integer(value) => Decimal::read(value.to_string().as_bytes()),
            Self::Decimal(value) => Some(value.clone()),
            _ => None,
        }
    }

    fn to_double(&self) -> f64 {
        match self {
            Self::Double(value) => value.0,
            value => value.to_decimal().unwrap_or_default().to_f64(),
        }
    }

    /// Compares two numbers by value, regardless of their types.
    fn compare(&self, other: &Self) -> Ordering {
        match (self.to_decimal(), other.to_decimal()) {
            (Some(left), Some(other)) => left.cmp(&other),
            _ => Double(self.to_double()).cmp(&Double(other.to_double())),
        }
    }
}
