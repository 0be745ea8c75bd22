//! Evaluation of expressions over merged aggregates, such as `SUM(a) / COUNT(*)`,
//! `COALESCE(MAX(id), 0) + 1` and HAVING conditions.
//!
//! A server computes with more digits than it displays, so a third times 30000 is 10000, not 9999.
//! Comparisons use the displayed precision. Source: MariaDB/server:sql/item_func.cc,
//! sql/item_cmpfunc.cc (Arg_comparator::compare_decimal)

use std::cmp::Ordering;

use super::decimal::{AVERAGE_DIGITS, Decimal};
use super::value::{Double, Sortable};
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
enum Kind {
    Whole { is_unsigned: bool },
    Decimal,
    Double,
}

/// An intermediate value with its type and display precision.
#[derive(Clone, Debug)]
pub(super) struct Number {
    value: Sortable,
    kind: Kind,
    /// Number of decimals that a server displays. The value may have more.
    decimals: usize,
}

/// Function that reads an operand from a merged row. Returns `None` if the value does not match its
/// column's type.
pub(super) type Read<'a> = &'a dyn Fn(&ColumnPosition) -> Option<Number>;

pub(super) fn malformed() -> Rejection {
    Rejection::new(
        2027,
        b"HY000",
        "a server sent a value that does not match its column type",
        "",
    )
}

fn out_of_range() -> Rejection {
    let text = "BIGINT value is out of range in an expression of aggregates";
    Rejection::new(1690, b"22003", text, "")
}

impl<L> Formula<L> {
    /// Converts the leaves of the formula with `change`.
    pub(crate) fn map<M>(
        self,
        change: &mut dyn FnMut(L) -> Result<M, Rejection>,
    ) -> Result<Formula<M>, Rejection> {
        Ok(match self {
            Self::Value(value) => Formula::Value(change(value)?),
            Self::Constant(text) => Formula::Constant(text),
            Self::Call(operation, items) => {
                let items: Result<_, _> = items.into_iter().map(|item| item.map(change)).collect();
                Formula::Call(operation, items?)
            }
        })
    }
}

impl Formula {
    /// Calls `visit` for every column position in the formula.
    pub(crate) fn places(&mut self, visit: &dyn Fn(&mut ColumnPosition)) {
        match self {
            Self::Value(place) => visit(place),
            Self::Constant(_) => {}
            Self::Call(_, items) => items.iter_mut().for_each(|item| item.places(visit)),
        }
    }

    /// Evaluates the formula for a group.
    ///
    /// # Errors
    ///
    /// Fails if a value is malformed or an integer overflows.
    pub(super) fn value(&self, read: Read<'_>) -> Result<Number, Rejection> {
        match self {
            Self::Value(place) => read(place).ok_or_else(malformed),
            Self::Constant(text) => Ok(Number::constant(text.as_deref())),
            Self::Call(operation, items) => {
                let items: Result<Vec<Number>, _> =
                    items.iter().map(|item| item.value(read)).collect();
                operation.of(items?)
            }
        }
    }

    /// Returns whether the condition is true for a group. NULL counts as false.
    pub(super) fn holds(&self, read: Read<'_>) -> Result<bool, Rejection> {
        Ok(self.value(read)?.truth() == Some(true))
    }
}

impl Operation {
    fn of(self, items: Vec<Number>) -> Result<Number, Rejection> {
        let kind = items
            .iter()
            .map(|item| item.kind)
            .fold(Kind::Whole { is_unsigned: false }, Kind::max);
        let most = items.iter().map(|item| item.decimals).max().unwrap_or(0);
        match (self, &items[..]) {
            (Self::Add | Self::Subtract | Self::Multiply | Self::Divide, [one, other]) => {
                self.calculate(one, other, kind)
            }
            (Self::Compare(comparison), [one, other]) => {
                let has_null = [one, other].map(|it| it.value == Sortable::Null);
                Ok(Number::truth_value(match (comparison, has_null) {
                    (Comparison::Same, [true, other]) => Some(other),
                    (Comparison::Same, [_, true]) => Some(false),
                    (_, [false, false]) => {
                        Some(comparison.holds(one.shown().compare(&other.shown())))
                    }
                    _ => None,
                }))
            }
            (Self::And | Self::Or, _) => {
                // Three-valued logic: a decisive operand wins; otherwise any NULL makes the result
                // NULL.
                let decides = self == Self::Or;
                let truths = || items.iter().map(Number::truth);
                Ok(Number::truth_value(match () {
                    () if truths().any(|truth| truth == Some(decides)) => Some(decides),
                    () if truths().any(|truth| truth.is_none()) => None,
                    () => Some(!decides),
                }))
            }
            (Self::Not, [item]) => Ok(Number::truth_value(item.truth().map(|truth| !truth))),
            (Self::IsNull, [item]) => Ok(Number::truth_value(Some(item.value == Sortable::Null))),
            (Self::First, _) => {
                let found = items.into_iter().find(|item| item.value != Sortable::Null);
                Ok(Number::of(found, kind, most))
            }
            (Self::Choose, _) => {
                // Only the result values determine the type, not the conditions.
                let values = || {
                    let pairs = items.chunks(2);
                    pairs.filter_map(<[Number]>::last)
                };
                let kind = values().map(|item| item.kind).max().unwrap_or(kind);
                let most = values().map(|item| item.decimals).max().unwrap_or(0);
                let found = items.chunks(2).find_map(|pair| match pair {
                    [condition, value] => (condition.truth() == Some(true)).then_some(value),
                    rest => rest.first(),
                });
                Ok(Number::of(found.cloned(), kind, most))
            }
            (Self::Round(digits), [item]) => {
                let value = match &item.value {
                    Sortable::Decimal(value) if value.scale() > digits => {
                        Sortable::Decimal(value.with_scale(digits))
                    }
                    Sortable::Double(value) => {
                        let power = 10f64.powi(digits as i32);
                        let scaled = value.0 * power;
                        let rounded = scaled.round_ties_even() / power;
                        let rounded = if scaled.is_finite() { rounded } else { value.0 };
                        Sortable::Double(Double(rounded))
                    }
                    value => value.clone(),
                };
                Ok(Number {
                    value,
                    decimals: digits,
                    ..item.clone()
                })
            }
            _ => Err(malformed()),
        }
    }

    fn calculate(self, one: &Number, other: &Number, kind: Kind) -> Result<Number, Rejection> {
        let (kind, decimals) = match (self, kind) {
            (Self::Divide, Kind::Whole { .. } | Kind::Decimal) => {
                (Kind::Decimal, one.decimals + AVERAGE_DIGITS)
            }
            (Self::Multiply, kind) => (kind, one.decimals + other.decimals),
            (_, kind) => (kind, one.decimals.max(other.decimals)),
        };
        let decimals = decimals.min(DECIMALS_MAX);
        let null = Number {
            value: Sortable::Null,
            kind,
            decimals,
        };
        if one.value == Sortable::Null || other.value == Sortable::Null {
            return Ok(null);
        }
        let value = match kind {
            Kind::Double => {
                let (one, other) = (one.value.double(), other.value.double());
                Some(Sortable::Double(Double(match self {
                    Self::Add => one + other,
                    Self::Subtract => one - other,
                    Self::Multiply => one * other,
                    _ if other == 0.0 => return Ok(null),
                    _ => one / other,
                })))
            }
            Kind::Decimal => {
                let numbers = (one.value.decimal(), other.value.decimal());
                let (Some(one), Some(other)) = numbers else {
                    return Err(malformed());
                };
                Some(Sortable::Decimal(match self {
                    Self::Add => one.add(&other),
                    Self::Subtract => one.add(&other.negated()),
                    Self::Multiply => one.multiply(&other),
                    _ if other.is_zero() => return Ok(null),
                    _ => one.divide(&other).ok_or_else(out_of_range)?,
                }))
            }
            Kind::Whole { is_unsigned } => {
                let (Sortable::Integer(one), Sortable::Integer(other)) = (&one.value, &other.value)
                else {
                    return Err(malformed());
                };
                let range = if is_unsigned {
                    0..=i128::from(u64::MAX)
                } else {
                    i128::from(i64::MIN)..=i128::from(i64::MAX)
                };
                let value = match self {
                    Self::Add => one.checked_add(*other),
                    Self::Subtract => one.checked_sub(*other),
                    _ => one.checked_mul(*other),
                };
                value
                    .filter(|value| range.contains(value))
                    .map(Sortable::Integer)
            }
        };
        let value = value.ok_or_else(out_of_range)?;
        Ok(Number { value, ..null })
    }
}

impl Number {
    /// Wraps a column's value with the column's numeric type and scale.
    pub(super) fn read(column: &Column, value: Sortable) -> Self {
        let kind = match () {
            () if column.is_double() => Kind::Double,
            () if column.is_integer() => Kind::Whole {
                is_unsigned: column.flags & super::value::UNSIGNED != 0,
            },
            () => Kind::Decimal,
        };
        Self {
            value,
            kind,
            decimals: usize::from(column.decimals),
        }
    }

    fn constant(text: Option<&str>) -> Self {
        let value = text.map_or(Sortable::Null, |text| {
            match (text.parse(), Decimal::read(text.as_bytes())) {
                (Ok(whole), _) => Sortable::Integer(whole),
                (_, Some(value)) => Sortable::Decimal(value),
                _ => Sortable::Double(Double(text.parse().unwrap_or_default())),
            }
        });
        let (kind, decimals) = match &value {
            Sortable::Decimal(value) => (Kind::Decimal, value.scale()),
            Sortable::Double(_) => (Kind::Double, 0),
            _ => (Kind::Whole { is_unsigned: false }, 0),
        };
        Self {
            value,
            kind,
            decimals,
        }
    }

    fn truth_value(truth: Option<bool>) -> Self {
        Self {
            value: truth.map_or(Sortable::Null, |truth| Sortable::Integer(i128::from(truth))),
            kind: Kind::Whole { is_unsigned: false },
            decimals: 0,
        }
    }

    /// Converts the selected alternative to the common type of all alternatives.
    fn of(found: Option<Self>, kind: Kind, decimals: usize) -> Self {
        let value = found.map_or(Sortable::Null, |found| found.value);
        let value = match (kind, value.decimal()) {
            (Kind::Double, Some(value)) => Sortable::Double(Double(value.to_f64())),
            (Kind::Decimal, Some(value)) => Sortable::Decimal(value),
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
            Sortable::Null => None,
            Sortable::Double(value) => Some(value.0 != 0.0),
            value => Some(value.decimal().is_some_and(|value| !value.is_zero())),
        }
    }

    /// Returns the value rounded to the precision that a server displays.
    fn shown(&self) -> Sortable {
        match &self.value {
            Sortable::Decimal(value) if value.scale() > self.decimals => {
                Sortable::Decimal(value.with_scale(self.decimals))
            }
            value => value.clone(),
        }
    }

    pub(super) fn into_value(self) -> Sortable {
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

impl Sortable {
    pub(super) fn decimal(&self) -> Option<Decimal> {
        match self {
            Self::Integer(value) => Decimal::read(value.to_string().as_bytes()),
            Self::Decimal(value) => Some(value.clone()),
            _ => None,
        }
    }

    fn double(&self) -> f64 {
        match self {
            Self::Double(value) => value.0,
            value => value.decimal().unwrap_or_default().to_f64(),
        }
    }

    /// Compares two numbers by value, regardless of their types.
    fn compare(&self, other: &Self) -> Ordering {
        match (self.decimal(), other.decimal()) {
            (Some(one), Some(other)) => one.cmp(&other),
            _ => Double(self.double()).cmp(&Double(other.double())),
        }
    }
}
