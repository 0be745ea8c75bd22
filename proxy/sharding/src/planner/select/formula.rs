//! Translation of expressions over aggregates into formulas that the merger evaluates.

use super::{Builder, refuse};
use crate::Rejection;
use crate::constant::Literal;
use crate::key::Key;
use crate::merge::{ColumnPosition, Formula, Function, Operation};
use crate::rewrite::Bit;
use crate::schema::Class;
use crate::syntax::{
    Call, Column, Comparison, Expression, ExpressionKind, ItemValue, Order, has_aggregate,
};

/// An operand of a formula that the shards must supply.
pub(super) struct Leaf<'r> {
    /// The operand's expression in the statement, used to reuse a column that is already selected.
    whole: Option<&'r Expression>,
    /// SQL text to select for the operand.
    text: Vec<Bit>,
    /// Aggregate function that merges the operand, or `None` if it is constant within a group.
    function: Option<Function>,
    /// The argument of a DISTINCT aggregate.
    distinct: Option<&'r Expression>,
}

/// A formula whose operands have not been assigned to columns yet.
pub(super) type Draft<'r> = Formula<Leaf<'r>>;

/// The scope in which names are resolved.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Names {
    /// Names refer to table columns.
    Columns,
    /// Names refer to select items first, as in HAVING.
    Answer,
}

/// Maximum number of decimals for ROUND, equal to MySQL's limit.
const ROUND_DIGITS_MAX: i128 = 30;

fn both<'r>(operation: Operation, one: Draft<'r>, other: Draft<'r>) -> Draft<'r> {
    Formula::Call(operation, vec![one, other])
}

impl<'r> Builder<'r, '_, '_> {
    /// Translates an expression, or returns `None` if only a server can evaluate it, as with
    /// strings.
    pub(super) fn formula(&self, value: &'r Expression, names: Names) -> Option<Draft<'r>> {
        if let Some(literal) = self.request.constants().value(value) {
            return Some(Formula::Constant(match literal {
                Literal::Null => None,
                Literal::Integer(value) => Some(value.to_string()),
                Literal::Decimal(digits, scale) => Some(Key::Decimal(digits, scale).to_string()),
                Literal::Double(value) => Some(format!("{value:e}")),
                Literal::Text(_) => return None,
            }));
        }
        if let Some((call, function)) = self.aggregate(value) {
            return self.aggregated(value, call, function);
        }
        let all = |items: &'r [Expression]| -> Option<Vec<Draft<'r>>> {
            items.iter().map(|item| self.formula(item, names)).collect()
        };
        let found = match &value.kind {
            ExpressionKind::Column(column) if names == Names::Answer => {
                return self.named(value, column);
            }
            ExpressionKind::And(items) => Some(Formula::Call(Operation::And, all(items)?)),
            ExpressionKind::Or(items) => Some(Formula::Call(Operation::Or, all(items)?)),
            ExpressionKind::Compare(comparison, sides) => {
                let operation = Operation::Compare(*comparison);
                Some(Formula::Call(operation, all(&**sides)?))
            }
            ExpressionKind::In(items) => {
                let (first, rest) = items.split_first()?;
                let equal = |item| {
                    let operation = Operation::Compare(Comparison::Equal);
                    let sides = (self.formula(first, names)?, self.formula(item, names)?);
                    Some(both(operation, sides.0, sides.1))
                };
                let items: Option<Vec<_>> = rest.iter().map(equal).collect();
                Some(Formula::Call(Operation::Or, items?))
            }
            ExpressionKind::Between(sides) => {
                let [value, low, high] = &**sides;
                let end = |comparison, end| {
                    let sides = (self.formula(value, names)?, self.formula(end, names)?);
                    Some(both(Operation::Compare(comparison), sides.0, sides.1))
                };
                let low = end(Comparison::GreaterOrEqual, low)?;
                Some(both(
                    Operation::And,
                    low,
                    end(Comparison::LessOrEqual, high)?,
                ))
            }
            ExpressionKind::Call(call) if call.is_plain && !call.window && !call.distinct => {
                self.function(call, names)
            }
            ExpressionKind::Other(items) => match &items[..] {
                [item] => self.prefixed(value, item, names),
                _ => self
                    .arithmetic(items, names)
                    .or_else(|| self.case(items, names)),
            },
            _ => None,
        };
        found.or_else(|| self.of_group(value, names))
    }

    fn aggregated(
        &self,
        value: &'r Expression,
        call: &'r Call,
        function: Function,
    ) -> Option<Draft<'r>> {
        if !self.is_number(value) {
            return None;
        }
        let argument = call.arguments.first();
        let copy = |value: &Expression| Bit::Copy(self.bytes(value.span));
        let once = |function, whole| {
            Some(Formula::Value(Leaf {
                whole,
                text: vec![copy(argument?)],
                function: Some(function),
                distinct: argument,
            }))
        };
        let part = |name: &str, function| {
            let text = vec![
                Bit::Text(format!("{name}(")),
                copy(argument?),
                Bit::Text(")".to_owned()),
            ];
            Some(Formula::Value(Leaf {
                whole: None,
                text,
                function: Some(function),
                distinct: None,
            }))
        };
        match function {
            // Divide SUM by COUNT, because the intermediate quotient has more digits than AVG
            // displays.
            Function::Average(..) => Some(both(
                Operation::Divide,
                part("SUM", Function::Sum)?,
                part("COUNT", Function::Count)?,
            )),
            Function::AverageDistinct => Some(both(
                Operation::Divide,
                once(Function::SumDistinct, None)?,
                once(Function::CountDistinct(None), None)?,
            )),
            Function::CountDistinct(_) | Function::SumDistinct => once(function, Some(value)),
            _ => Some(Formula::Value(Leaf {
                whole: Some(value),
                text: vec![copy(value)],
                function: Some(function),
                distinct: None,
            })),
        }
    }

    fn function(&self, call: &'r Call, names: Names) -> Option<Draft<'r>> {
        let is = |name: &str| self.names.lexed.is(call.name, name);
        let items = || -> Option<Vec<Draft<'r>>> {
            let items = call.arguments.iter();
            items.map(|item| self.formula(item, names)).collect()
        };
        match &call.arguments[..] {
            [_, ..] if is("IFNULL") || is("COALESCE") => {
                Some(Formula::Call(Operation::First, items()?))
            }
            [_, _, _] if is("IF") => Some(Formula::Call(Operation::Choose, items()?)),
            [value, other] if is("NULLIF") => {
                let sides = (self.formula(value, names)?, self.formula(other, names)?);
                let is_equal = both(Operation::Compare(Comparison::Equal), sides.0, sides.1);
                let items = vec![
                    is_equal,
                    Formula::Constant(None),
                    self.formula(value, names)?,
                ];
                Some(Formula::Call(Operation::Choose, items))
            }
            [value, rest @ ..] if is("ROUND") => {
                let digits = match rest {
                    [] => 0,
                    [digits] => match self.request.constants().value(digits)? {
                        Literal::Integer(digits @ 0..=ROUND_DIGITS_MAX) => digits,
                        _ => return None,
                    },
                    _ => return None,
                };
                let items = vec![self.formula(value, names)?];
                Some(Formula::Call(Operation::Round(digits as usize), items))
            }
            _ => None,
        }
    }

    /// Translates `NOT x`, `-x`, `x IS NULL` and `x NOT IN (..)`.
    fn prefixed(
        &self,
        value: &'r Expression,
        item: &'r Expression,
        names: Names,
    ) -> Option<Draft<'r>> {
        let lexed = self.names.lexed;
        let not = |inner| Formula::Call(Operation::Not, vec![inner]);
        let first = match &item.kind {
            ExpressionKind::In(items) => items.first(),
            ExpressionKind::Between(sides) => sides.first(),
            _ => None,
        };
        let end = item.span.to;
        if lexed.is(end, "IS") && value.span.to > end + 1 {
            let is_not = lexed.is(end + 1, "NOT");
            if !lexed.is(end + 1 + usize::from(is_not), "NULL") {
                return None;
            }
            let inner = Formula::Call(Operation::IsNull, vec![self.formula(item, names)?]);
            return Some(if is_not { not(inner) } else { inner });
        }
        if first.is_some_and(|first| lexed.is(first.span.to, "NOT")) {
            return Some(not(self.formula(item, names)?));
        }
        let before = item.span.from.checked_sub(1)?;
        let is = |sign: &str| before >= value.span.from && lexed.is(before, sign);
        if is("NOT") || is("!") {
            return Some(not(self.formula(item, names)?));
        }
        let zero = Formula::Constant(Some("0".to_owned()));
        is("-").then(|| Some(both(Operation::Subtract, zero, self.formula(item, names)?)))?
    }

    /// Translates `CASE WHEN a THEN b ELSE c END`.
    fn case(&self, items: &'r [Expression], names: Names) -> Option<Draft<'r>> {
        let is_behind = |(at, item): (usize, &Expression)| {
            let word = match at % 2 {
                _ if at == items.len() - 1 && at % 2 == 0 => "ELSE",
                0 => "WHEN",
                _ => "THEN",
            };
            let before = item.span.from.checked_sub(1);
            before.is_some_and(|before| self.names.lexed.is(before, word))
        };
        if !items.iter().enumerate().all(is_behind) {
            return None;
        }
        let items = items.iter().map(|item| self.formula(item, names));
        Some(Formula::Call(
            Operation::Choose,
            items.collect::<Option<_>>()?,
        ))
    }

    /// Translates arithmetic such as `a + b * c`, reading the operators from the tokens between the
    /// items.
    fn arithmetic(&self, items: &'r [Expression], names: Names) -> Option<Draft<'r>> {
        const SIGNS: [(&str, Operation); 4] = [
            ("+", Operation::Add),
            ("-", Operation::Subtract),
            ("*", Operation::Multiply),
            ("/", Operation::Divide),
        ];
        let (first, rest) = items.split_first()?;
        // Apply precedence by tracking the sum so far and the product that is added to it next.
        let mut sum: Option<(Draft<'r>, Operation)> = None;
        let mut product = self.formula(first, names)?;
        let mut last = first;
        for item in rest {
            let next = self.formula(item, names)?;
            let is_sign = |(sign, _): &&(&str, _)| self.names.lexed.is(last.span.to, sign);
            let (_, sign) = SIGNS.iter().find(is_sign)?;
            if last.span.to + 1 != item.span.from {
                return None;
            }
            last = item;
            if matches!(sign, Operation::Multiply | Operation::Divide) {
                product = both(*sign, product, next);
                continue;
            }
            let whole = match sum.take() {
                Some((sum, before)) => both(before, sum, product),
                None => product,
            };
            (sum, product) = (Some((whole, *sign)), next);
        }
        Some(match sum {
            Some((sum, sign)) => both(sign, sum, product),
            None => product,
        })
    }

    /// Translates a name in HAVING.
    fn named(&self, value: &'r Expression, column: &Column) -> Option<Draft<'r>> {
        if self.is_two_things(column) {
            return None;
        }
        let item = self.item(value, false);
        let select = self.select;
        match item.map(|item| &select.items[item].value) {
            Some(ItemValue::Expression(meant)) => match &meant.kind {
                ExpressionKind::Column(_) => self.of_group(meant, Names::Columns),
                _ => self.formula(meant, Names::Columns),
            },
            _ => self.of_group(value, Names::Columns),
        }
    }

    /// Translates a numeric expression that is constant within a group.
    fn of_group(&self, value: &'r Expression, names: Names) -> Option<Draft<'r>> {
        let is_known = names == Names::Columns || !self.has_names_of_items(value);
        let is_one = is_known
            && !self.select.group.is_empty()
            && !has_aggregate(self.names.lexed, value)
            && self.is_number(value)
            && self.is_grouped(value);
        is_one.then(|| {
            Formula::Value(Leaf {
                whole: Some(value),
                text: vec![Bit::Copy(self.bytes(value.span))],
                function: None,
                distinct: None,
            })
        })
    }

    fn has_names_of_items(&self, value: &Expression) -> bool {
        let is_item = match &value.kind {
            ExpressionKind::Column(column) => self.is_two_things(column),
            _ => false,
        };
        is_item || self.check_aliases(value).is_err()
    }

    fn is_number(&self, value: &Expression) -> bool {
        matches!(
            self.class(value),
            Some(Class::Integer { .. } | Class::Decimal(_) | Class::Double)
        )
    }

    /// Returns whether an expression depends only on the GROUP BY expressions.
    fn is_grouped(&self, value: &Expression) -> bool {
        let column = |value: &Expression| match &value.kind {
            ExpressionKind::Column(column) => self.names.column(self.block, column),
            _ => None,
        };
        let is_it = |other: &Expression| {
            let own = column(value);
            own.is_some() && own == column(other) || self.text(other.span) == self.text(value.span)
        };
        let is_group = |group: &Order| {
            let position = self.request.constants().value(&group.value);
            let position = match position {
                Some(Literal::Integer(position)) => usize::try_from(position - 1).ok(),
                _ => self.item(&group.value, true),
            };
            let item = position.and_then(|at| self.select.items.get(at));
            let meant = match item.map(|item| &item.value) {
                Some(ItemValue::Expression(meant)) => meant,
                _ => &group.value,
            };
            is_it(meant)
        };
        let is_part = match &value.kind {
            ExpressionKind::Column(_) | ExpressionKind::Query(_) | ExpressionKind::Exists(_) => {
                false
            }
            _ => value.children().all(|child| self.is_grouped(child)),
        };
        is_part || self.select.group.iter().any(is_group)
    }

    /// Assigns columns to a formula's operands, adding helper columns where needed.
    pub(super) fn with_columns(&mut self, draft: Draft<'r>) -> Result<Formula, Rejection> {
        draft.map(&mut |leaf| self.leaf(leaf))
    }

    fn leaf(&mut self, leaf: Leaf<'r>) -> Result<ColumnPosition, Rejection> {
        if let Some(place) = leaf.whole.and_then(|whole| self.selected(whole)) {
            return Ok(place);
        }
        let is_it = |(text, function, _): &&(Vec<Bit>, Option<Function>, ColumnPosition)| {
            *text == leaf.text && *function == leaf.function
        };
        if let Some((_, _, place)) = self.needed.iter().find(is_it) {
            return Ok(place.clone());
        }
        let number = self.derived.len();
        let place = self.derive("EXPRESSION_DERIVED", number, leaf.text.clone());
        self.needed
            .push((leaf.text, leaf.function.clone(), place.clone()));
        let function = match (leaf.function, leaf.distinct) {
            (Some(function), Some(argument)) => Some(self.once(function, argument)?),
            (function, _) => function,
        };
        if let Some(function) = function {
            self.merge.functions.push((place.clone(), function));
        }
        Ok(place)
    }

    /// Returns the selected column whose merged value equals this expression.
    fn selected(&self, whole: &Expression) -> Option<ColumnPosition> {
        let text = self.text(whole.span);
        let is_it = |value: &ItemValue| match value {
            ItemValue::Expression(value) if self.text(value.span) == text => {
                let is_merged = |(_, function): (&Call, Function)| {
                    !matches!(function, Function::Average(..) | Function::AverageDistinct)
                };
                !has_aggregate(self.names.lexed, value)
                    || self.aggregate(value).is_some_and(is_merged)
            }
            _ => false,
        };
        let item = self.select.items.iter().position(|item| is_it(&item.value));
        item.and_then(|item| self.place(item))
    }

    /// Registers the argument of a DISTINCT aggregate, whose values the shards return individually.
    pub(super) fn once(
        &mut self,
        function: Function,
        argument: &Expression,
    ) -> Result<Function, Rejection> {
        if matches!(&argument.kind, ExpressionKind::Column(column) if self.is_two_things(column)) {
            return refuse(
                format!(
                    "{} is both a column and the alias of another expression",
                    self.text(argument.span)
                ),
                "Rename the alias",
            );
        }
        let text = self.text(argument.span);
        if !self.values.iter().any(|other| self.text(*other) == text) {
            self.values.push(argument.span);
        }
        Ok(match function {
            Function::CountDistinct(_) => Function::CountDistinct(self.weight(argument)?),
            other => other,
        })
    }
}
