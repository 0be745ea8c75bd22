//! Translation of expressions over aggregates into formulas that the merger evaluates.

use super::{MergeBuilder, reject};
use crate::Rejection;
use crate::constant::Literal;
use crate::key::Key;
use crate::merge::{ColumnPosition, Formula, Function, Operation};
use crate::rewrite::EditPart;
use crate::schema::TypeClass;
use crate::syntax::{
    Call, Column, Comparison, Expression, ExpressionKind, ItemValue, OrderItem, has_aggregate,
};

/// An operand of a formula that the shards must supply.
pub(super) struct FormulaOperand<'r> {
    /// The operand's expression in the statement, used to reuse a column that is already selected.
    expression: Option<&'r Expression>,
    /// SQL text to select for the operand.
    text: Vec<EditPart>,
    /// Aggregate function that merges the operand, or `None` if it is constant within a group.
    function: Option<Function>,
    /// The argument of a DISTINCT aggregate.
    distinct: Option<&'r Expression>,
}

/// A formula whose operands have not been assigned to columns yet.
pub(super) type DraftFormula<'r> = Formula<FormulaOperand<'r>>;

/// The scope in which names are resolved.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NameScope {
    /// Names refer to table columns.
    Columns,
    /// Names refer to select items first, as in HAVING.
    SelectItems,
}

/// Maximum number of decimals for ROUND, equal to MySQL's limit.
const ROUND_DIGITS_MAX: i128 = 30;

fn binary_formula<'r>(
    operation: Operation,
    left: DraftFormula<'r>,
    right: DraftFormula<'r>,
) -> DraftFormula<'r> {
    Formula::Call(operation, vec![left, right])
}

impl<'r> MergeBuilder<'r, '_, '_> {
    /// Translates an expression, or returns `None` if only a server can evaluate it, as with
    /// strings.
    pub(super) fn translate_expression(
        &self,
        value: &'r Expression,
        scope: NameScope,
    ) -> Option<DraftFormula<'r>> {
        if let Some(literal) = self.request.constants().value(value) {
            return Some(Formula::Constant(match literal {
                Literal::Null => None,
                Literal::Integer(value) => Some(value.to_string()),
                Literal::Decimal(digits, scale) => Some(Key::Decimal(digits, scale).to_string()),
                Literal::Double(value) => Some(format!("{value:e}")),
                Literal::Text(_) => return None,
            }));
        }

        if let Some((call, function)) = self.mergeable_aggregate(value) {
            return self.translate_aggregate(value, call, function);
        }

        let translate_all = |items: &'r [Expression]| -> Option<Vec<DraftFormula<'r>>> {
            items
                .iter()
                .map(|item| self.translate_expression(item, scope))
                .collect()
        };
        let translated = match &value.kind {
            ExpressionKind::Column(column) if scope == NameScope::SelectItems => {
                return self.translate_having_name(value, column);
            }
            ExpressionKind::And(items) => {
                Some(Formula::Call(Operation::And, translate_all(items)?))
            }
            ExpressionKind::Or(items) => Some(Formula::Call(Operation::Or, translate_all(items)?)),
            ExpressionKind::Compare(comparison, sides) => {
                let operation = Operation::Compare(*comparison);
                Some(Formula::Call(operation, translate_all(&**sides)?))
            }

            // `x IN (a, b)` becomes `x = a OR x = b`.
            ExpressionKind::In(items) => {
                let (first, rest) = items.split_first()?;
                let equal = |item| self.translate_comparison(Comparison::Equal, first, item, scope);
                let items: Option<Vec<_>> = rest.iter().map(equal).collect();
                Some(Formula::Call(Operation::Or, items?))
            }

            // `x BETWEEN a AND b` becomes `x >= a AND x <= b`.
            ExpressionKind::Between(sides) => {
                let [value, low, high] = &**sides;
                let low =
                    self.translate_comparison(Comparison::GreaterOrEqual, value, low, scope)?;
                let high =
                    self.translate_comparison(Comparison::LessOrEqual, value, high, scope)?;
                Some(binary_formula(Operation::And, low, high))
            }

            ExpressionKind::Call(call) if call.is_plain && !call.window && !call.distinct => {
                self.translate_function(call, scope)
            }
            ExpressionKind::Other(items) => match &items[..] {
                [item] => self.translate_unary(value, item, scope),
                _ => self
                    .translate_arithmetic(items, scope)
                    .or_else(|| self.translate_case(items, scope)),
            },
            _ => None,
        };

        // An expression without a translation is still usable if it is constant within a group.
        translated.or_else(|| self.translate_group_constant(value, scope))
    }

    fn translate_comparison(
        &self,
        comparison: Comparison,
        left: &'r Expression,
        right: &'r Expression,
        scope: NameScope,
    ) -> Option<DraftFormula<'r>> {
        Some(binary_formula(
            Operation::Compare(comparison),
            self.translate_expression(left, scope)?,
            self.translate_expression(right, scope)?,
        ))
    }

    /// Translates a numeric aggregate into the operands that the shards must return for it.
    fn translate_aggregate(
        &self,
        value: &'r Expression,
        call: &'r Call,
        function: Function,
    ) -> Option<DraftFormula<'r>> {
        if !self.is_number(value) {
            return None;
        }

        let argument = call.arguments.first();
        let copy = |value: &Expression| EditPart::Copy(self.byte_range(value.span));
        // For a DISTINCT aggregate, the shards return the values of its argument.
        let distinct_operand = |function, expression| {
            Some(Formula::Value(FormulaOperand {
                expression,
                text: vec![copy(argument?)],
                function: Some(function),
                distinct: argument,
            }))
        };

        let aggregate_operand = |name: &str, function| {
            let text = vec![
                EditPart::Text(format!("{name}(")),
                copy(argument?),
                EditPart::Text(")".to_owned()),
            ];
            Some(Formula::Value(FormulaOperand {
                expression: None,
                text,
                function: Some(function),
                distinct: None,
            }))
        };

        match function {
            // Divide SUM by COUNT, because the intermediate quotient has more digits than AVG
            // displays.
            Function::Average(..) => Some(binary_formula(
                Operation::Divide,
                aggregate_operand("SUM", Function::Sum)?,
                aggregate_operand("COUNT", Function::Count)?,
            )),
            Function::AverageDistinct => Some(binary_formula(
                Operation::Divide,
                distinct_operand(Function::SumDistinct, None)?,
                distinct_operand(Function::CountDistinct(None), None)?,
            )),
            Function::CountDistinct(_) | Function::SumDistinct => {
                distinct_operand(function, Some(value))
            }
            _ => Some(Formula::Value(FormulaOperand {
                expression: Some(value),
                text: vec![copy(value)],
                function: Some(function),
                distinct: None,
            })),
        }
    }

    /// Translates a call of IFNULL, COALESCE, IF, NULLIF or ROUND.
    fn translate_function(&self, call: &'r Call, scope: NameScope) -> Option<DraftFormula<'r>> {
        let has_name = |name: &str| self.names.lexed.token_is(call.name, name);
        let items = || -> Option<Vec<DraftFormula<'r>>> {
            let items = call.arguments.iter();
            items
                .map(|item| self.translate_expression(item, scope))
                .collect()
        };

        match &call.arguments[..] {
            [_, ..] if has_name("IFNULL") || has_name("COALESCE") => {
                Some(Formula::Call(Operation::First, items()?))
            }
            [_, _, _] if has_name("IF") => Some(Formula::Call(Operation::Choose, items()?)),
            [value, other] if has_name("NULLIF") => {
                // `NULLIF(a, b)` is `IF(a = b, NULL, a)`.
                let is_equal = self.translate_comparison(Comparison::Equal, value, other, scope)?;
                let items = vec![
                    is_equal,
                    Formula::Constant(None),
                    self.translate_expression(value, scope)?,
                ];
                Some(Formula::Call(Operation::Choose, items))
            }
            [value, rest @ ..] if has_name("ROUND") => {
                let digits = match rest {
                    [] => 0,
                    [digits] => match self.request.constants().value(digits)? {
                        Literal::Integer(digits @ 0..=ROUND_DIGITS_MAX) => digits,
                        _ => return None,
                    },
                    _ => return None,
                };
                let items = vec![self.translate_expression(value, scope)?];
                Some(Formula::Call(Operation::Round(digits as usize), items))
            }
            _ => None,
        }
    }

    /// Translates `NOT x`, `-x`, `x IS NULL` and `x NOT IN (..)`.
    /// The syntax tree has only the operand `item`, so the operator is read from the tokens around
    /// it.
    fn translate_unary(
        &self,
        value: &'r Expression,
        item: &'r Expression,
        scope: NameScope,
    ) -> Option<DraftFormula<'r>> {
        let lexed = self.names.lexed;
        let not = |inner| Formula::Call(Operation::Not, vec![inner]);
        let tested_value = match &item.kind {
            ExpressionKind::In(items) => items.first(),
            ExpressionKind::Between(sides) => sides.first(),
            _ => None,
        };

        // `x IS [NOT] NULL`.
        let item_end = item.span.to;
        if lexed.token_is(item_end, "IS") && value.span.to > item_end + 1 {
            let is_not = lexed.token_is(item_end + 1, "NOT");
            if !lexed.token_is(item_end + 1 + usize::from(is_not), "NULL") {
                return None;
            }
            let inner = Formula::Call(
                Operation::IsNull,
                vec![self.translate_expression(item, scope)?],
            );
            return Some(if is_not { not(inner) } else { inner });
        }

        // `x NOT IN (..)` and `x NOT BETWEEN ..`.
        if tested_value.is_some_and(|tested_value| lexed.token_is(tested_value.span.to, "NOT")) {
            return Some(not(self.translate_expression(item, scope)?));
        }

        // Prefix operators.
        let previous_token = item.span.from.checked_sub(1)?;
        let has_prefix =
            |sign: &str| previous_token >= value.span.from && lexed.token_is(previous_token, sign);
        if has_prefix("NOT") || has_prefix("!") {
            return Some(not(self.translate_expression(item, scope)?));
        }
        // `-x` is computed as `0 - x`.
        let zero = Formula::Constant(Some("0".to_owned()));
        has_prefix("-").then(|| {
            Some(binary_formula(
                Operation::Subtract,
                zero,
                self.translate_expression(item, scope)?,
            ))
        })?
    }

    /// Translates `CASE WHEN a THEN b ELSE c END`.
    fn translate_case(
        &self,
        items: &'r [Expression],
        names: NameScope,
    ) -> Option<DraftFormula<'r>> {
        let follows_keyword = |(index, item): (usize, &Expression)| {
            let word = match index % 2 {
                _ if index == items.len() - 1 && index % 2 == 0 => "ELSE",
                0 => "WHEN",
                _ => "THEN",
            };
            let previous_token = item.span.from.checked_sub(1);
            previous_token
                .is_some_and(|previous_token| self.names.lexed.token_is(previous_token, word))
        };

        if !items.iter().enumerate().all(follows_keyword) {
            return None;
        }
        let items = items
            .iter()
            .map(|item| self.translate_expression(item, names));
        Some(Formula::Call(
            Operation::Choose,
            items.collect::<Option<_>>()?,
        ))
    }

    /// Translates arithmetic such as `a + b * c`, reading the operators from the tokens between the
    /// items.
    fn translate_arithmetic(
        &self,
        items: &'r [Expression],
        scope: NameScope,
    ) -> Option<DraftFormula<'r>> {
        const SIGNS: [(&str, Operation); 4] = [
            ("+", Operation::Add),
            ("-", Operation::Subtract),
            ("*", Operation::Multiply),
            ("/", Operation::Divide),
        ];
        let (first, rest) = items.split_first()?;

        // Apply precedence by tracking the sum so far and the product that is added to it next.
        let mut sum: Option<(DraftFormula<'r>, Operation)> = None;
        let mut product = self.translate_expression(first, scope)?;
        let mut previous_item = first;
        for item in rest {
            let operand = self.translate_expression(item, scope)?;
            let is_sign =
                |(sign, _): &&(&str, _)| self.names.lexed.token_is(previous_item.span.to, sign);
            let (_, sign) = SIGNS.iter().find(is_sign)?;
            // The operator must be the only token between the items.
            if previous_item.span.to + 1 != item.span.from {
                return None;
            }
            previous_item = item;

            if matches!(sign, Operation::Multiply | Operation::Divide) {
                product = binary_formula(*sign, product, operand);
                continue;
            }

            let total = match sum.take() {
                Some((sum, previous_sign)) => binary_formula(previous_sign, sum, product),
                None => product,
            };
            (sum, product) = (Some((total, *sign)), operand);
        }

        Some(match sum {
            Some((sum, sign)) => binary_formula(sign, sum, product),
            None => product,
        })
    }

    /// Translates a name in HAVING.
    fn translate_having_name(
        &self,
        value: &'r Expression,
        column: &Column,
    ) -> Option<DraftFormula<'r>> {
        if self.is_column_and_alias(column) {
            return None;
        }
        let item = self.find_select_item(value, false);
        let select = self.select;
        match item.map(|item| &select.items[item].value) {
            Some(ItemValue::Expression(target)) => match &target.kind {
                ExpressionKind::Column(_) => {
                    self.translate_group_constant(target, NameScope::Columns)
                }
                _ => self.translate_expression(target, NameScope::Columns),
            },
            _ => self.translate_group_constant(value, NameScope::Columns),
        }
    }

    /// Translates a numeric expression that is constant within a group.
    fn translate_group_constant(
        &self,
        value: &'r Expression,
        names: NameScope,
    ) -> Option<DraftFormula<'r>> {
        let is_known = names == NameScope::Columns || !self.uses_select_aliases(value);
        let is_constant_in_group = is_known
            && !self.select.group.is_empty()
            && !has_aggregate(self.names.lexed, value)
            && self.is_number(value)
            && self.is_grouped(value);

        is_constant_in_group.then(|| {
            Formula::Value(FormulaOperand {
                expression: Some(value),
                text: vec![EditPart::Copy(self.byte_range(value.span))],
                function: None,
                distinct: None,
            })
        })
    }

    fn uses_select_aliases(&self, value: &Expression) -> bool {
        let is_item = match &value.kind {
            ExpressionKind::Column(column) => self.is_column_and_alias(column),
            _ => false,
        };
        is_item || self.check_aliases(value).is_err()
    }

    fn is_number(&self, value: &Expression) -> bool {
        matches!(
            self.value_class(value),
            Some(TypeClass::Integer { .. } | TypeClass::Decimal(_) | TypeClass::Double)
        )
    }

    /// Returns whether an expression depends only on the GROUP BY expressions.
    fn is_grouped(&self, value: &Expression) -> bool {
        let column = |value: &Expression| match &value.kind {
            ExpressionKind::Column(column) => self.names.resolve_column(self.block, column),
            _ => None,
        };

        let is_same_expression = |other: &Expression| {
            let resolved = column(value);
            resolved.is_some() && resolved == column(other)
                || self.span_text(other.span) == self.span_text(value.span)
        };

        let is_group = |group: &OrderItem| {
            let position = self.request.constants().value(&group.value);
            let position = match position {
                Some(Literal::Integer(position)) => usize::try_from(position - 1).ok(),
                _ => self.find_select_item(&group.value, true),
            };
            let item = position.and_then(|index| self.select.items.get(index));
            let target = match item.map(|item| &item.value) {
                Some(ItemValue::Expression(target)) => target,
                _ => &group.value,
            };
            is_same_expression(target)
        };

        let are_children_grouped = match &value.kind {
            ExpressionKind::Column(_) | ExpressionKind::Query(_) | ExpressionKind::Exists(_) => {
                false
            }
            _ => value.children().all(|child| self.is_grouped(child)),
        };
        are_children_grouped || self.select.group.iter().any(is_group)
    }

    /// Assigns columns to a formula's operands, adding helper columns where needed.
    pub(super) fn assign_columns(&mut self, draft: DraftFormula<'r>) -> Result<Formula, Rejection> {
        draft.map(&mut |leaf| self.operand_column(leaf))
    }

    fn operand_column(&mut self, leaf: FormulaOperand<'r>) -> Result<ColumnPosition, Rejection> {
        if let Some(position) = leaf
            .expression
            .and_then(|expression| self.selected_column(expression))
        {
            return Ok(position);
        }

        let is_same_operand =
            |(text, function, _): &&(Vec<EditPart>, Option<Function>, ColumnPosition)| {
                *text == leaf.text && *function == leaf.function
            };
        if let Some((_, _, position)) = self.formula_columns.iter().find(is_same_operand) {
            return Ok(position.clone());
        }

        let number = self.helper_columns.len();
        let position = self.add_helper_column("EXPRESSION_DERIVED", number, leaf.text.clone());
        self.formula_columns
            .push((leaf.text, leaf.function.clone(), position.clone()));

        let function = match (leaf.function, leaf.distinct) {
            (Some(function), Some(argument)) => {
                Some(self.register_distinct_argument(function, argument)?)
            }
            (function, _) => function,
        };
        if let Some(function) = function {
            self.merge.functions.push((position.clone(), function));
        }
        Ok(position)
    }

    /// Returns the selected column whose merged value equals this expression.
    fn selected_column(&self, expression: &Expression) -> Option<ColumnPosition> {
        let text = self.span_text(expression.span);
        let is_same_expression = |value: &ItemValue| match value {
            ItemValue::Expression(value) if self.span_text(value.span) == text => {
                let is_merged = |(_, function): (&Call, Function)| {
                    !matches!(function, Function::Average(..) | Function::AverageDistinct)
                };
                !has_aggregate(self.names.lexed, value)
                    || self.mergeable_aggregate(value).is_some_and(is_merged)
            }
            _ => false,
        };

        let item = self
            .select
            .items
            .iter()
            .position(|item| is_same_expression(&item.value));
        item.and_then(|item| self.item_position(item))
    }

    /// Registers the argument of a DISTINCT aggregate, whose values the shards return individually.
    pub(super) fn register_distinct_argument(
        &mut self,
        function: Function,
        argument: &Expression,
    ) -> Result<Function, Rejection> {
        if matches!(&argument.kind, ExpressionKind::Column(column) if self.is_column_and_alias(column))
        {
            return reject(
                format!(
                    "{} is both a column and the alias of another expression",
                    self.span_text(argument.span)
                ),
                "Rename the alias",
            );
        }

        let text = self.span_text(argument.span);
        if !self
            .distinct_arguments
            .iter()
            .any(|other| self.span_text(*other) == text)
        {
            self.distinct_arguments.push(argument.span);
        }
        Ok(match function {
            Function::CountDistinct(_) => {
                Function::CountDistinct(self.add_weight_column(argument)?)
            }
            other => other,
        })
    }
}
