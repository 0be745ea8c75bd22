//! The subset of Groovy used in ShardingSphere's inline expressions, such as
//! `ds_${0..1}.t_${['a', 'b']}` and `t_${id % 4}`. Source for the numeric semantics:
//! apache/groovy:src/main/java/org/codehaus/groovy/runtime/typehandling

mod evaluate;
mod parse;

use crate::key::Key;
use evaluate::EvaluationError;
use parse::SyntaxError;

pub(crate) use parse::Expression;

/// Error from parsing or evaluating an inline expression.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExpressionError {
    #[error(transparent)]
    Syntax(#[from] SyntaxError),
    #[error(transparent)]
    Evaluation(#[from] EvaluationError),
    #[error("the expression expands to more than {NAMES_MAX} names")]
    TooManyNames,
}

/// A string with embedded expressions.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Template {
    parts: Vec<TemplatePart>,
    /// Whether an expression calls `hashCode`.
    pub is_hashed: bool,
}

#[derive(Clone, Debug, PartialEq)]
enum TemplatePart {
    Text(String),
    Expression(Expression),
}

/// The result of an expression.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value {
    Null,
    Bool(bool),
    Key(Key),
    List(Vec<Value>),
}

/// Maximum number of names that one expression may expand to.
pub(crate) const NAMES_MAX: usize = 100_000;

impl Template {
    /// Parses a template of the form `text${..}text$->{..}`.
    pub(crate) fn read(text: &str) -> Result<Self, ExpressionError> {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some(start) = rest.find("${").or_else(|| rest.find("$->{")) {
            // Use whichever of the two markers comes first.
            let start = rest
                .find("$->{")
                .map_or(start, |arrow_start| start.min(arrow_start));
            if start > 0 {
                parts.push(TemplatePart::Text(rest[..start].to_owned()));
            }

            let body = &rest[start..];
            let body = &body[body.find('{').unwrap_or_default() + 1..];
            let (expression, consumed) = Expression::read(body)?;
            parts.push(TemplatePart::Expression(expression));
            rest = &body[consumed..];
        }

        if !rest.is_empty() {
            parts.push(TemplatePart::Text(rest.to_owned()));
        }
        Ok(Self {
            parts,
            is_hashed: text.contains("hashCode"),
        })
    }

    /// Evaluates the template with the given variables.
    pub(crate) fn evaluate(&self, variables: &[(&str, &Key)]) -> Result<String, ExpressionError> {
        let mut text = String::new();
        for part in &self.parts {
            match part {
                TemplatePart::Text(part) => text.push_str(part),
                TemplatePart::Expression(expression) => {
                    text.push_str(&expression.evaluate(variables)?.to_string());
                }
            }
        }
        Ok(text)
    }

    /// Expands the template to the Cartesian product of its lists. The first expression varies
    /// slowest.
    fn expand(&self) -> Result<Vec<String>, ExpressionError> {
        let mut texts = vec![String::new()];
        for part in &self.parts {
            let choices = match part {
                TemplatePart::Text(text) => vec![text.clone()],
                TemplatePart::Expression(expression) => match expression.evaluate(&[])? {
                    Value::List(items) => items.iter().map(ToString::to_string).collect(),
                    value => vec![value.to_string()],
                },
            };

            if texts.len().saturating_mul(choices.len()) > NAMES_MAX {
                return Err(ExpressionError::TooManyNames);
            }
            texts = texts
                .iter()
                .flat_map(|text| choices.iter().map(move |choice| format!("{text}{choice}")))
                .collect();
        }
        Ok(texts)
    }

    /// Returns whether two templates are equal apart from their name prefix and key column. `uses`
    /// holds the prefix and column of each.
    pub(crate) fn is_equivalent(&self, other: &Self, uses: [(&str, &str); 2]) -> bool {
        let normalize = |template: &Self, (prefix, column): (&str, &str)| -> Vec<TemplatePart> {
            let parts = template
                .parts
                .iter()
                .enumerate()
                .map(|(index, part)| match part {
                    TemplatePart::Text(text) if index == 0 => {
                        TemplatePart::Text(text.strip_prefix(prefix).unwrap_or(text).to_owned())
                    }
                    TemplatePart::Expression(expression) => {
                        TemplatePart::Expression(expression.with_renamed_variable(column, "key"))
                    }
                    part => part.clone(),
                });
            parts
                .filter(|part| *part != TemplatePart::Text(String::new()))
                .collect()
        };

        normalize(self, uses[0]) == normalize(other, uses[1])
    }

    /// Returns whether the template refers to a variable.
    pub(crate) fn has_variable(&self, name: &str) -> bool {
        self.parts.iter().any(|part| match part {
            TemplatePart::Text(_) => false,
            TemplatePart::Expression(expression) => {
                expression.with_renamed_variable(name, "") != *expression
            }
        })
    }
}

/// Expands a list of names such as `ds_${0..1}.t_${0..3}, ds_2.t_9`.
pub(crate) fn expand_names(text: &str) -> Result<Vec<String>, ExpressionError> {
    let mut names = Vec::new();
    for part in split_top_level_commas(text) {
        let part = part.trim().trim_matches('"');
        if part.is_empty() {
            continue;
        }
        names.extend(Template::read(part)?.expand()?);
        if names.len() > NAMES_MAX {
            return Err(ExpressionError::TooManyNames);
        }
    }

    Ok(names)
}

/// Splits a list at the commas outside of braces.
fn split_top_level_commas(text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut depth = 0u32;
    let mut from = 0;
    for (offset, byte) in text.bytes().enumerate() {
        match byte {
            b'{' => depth += 1,
            b'}' => depth = depth.saturating_sub(1),
            b',' if depth == 0 => {
                parts.push(&text[from..offset]);
                from = offset + 1;
            }
            _ => {}
        }
    }

    parts.push(&text[from..]);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_and_lists_expand_to_their_cartesian_product() {
        let cases: [(&str, &[&str]); 9] = [
            ("ds_0.t", &["ds_0.t"]),
            (
                "ds_${0..1}.t_${['a', 'b']}",
                &["ds_0.t_a", "ds_0.t_b", "ds_1.t_a", "ds_1.t_b"],
            ),
            ("ds_$->{1..0}.t", &["ds_1.t", "ds_0.t"]),
            ("a.t_${0..1}, b.t_${2}", &["a.t_0", "a.t_1", "b.t_2"]),
            (
                r#"$->{(0..1).collect{"d${it % 2}.t_${it << 1 | 1}"}}"#,
                &["d0.t_1", "d1.t_3"],
            ),
            (
                "t_${[6, -1].collect { n -> n >>> 1 & 3 ^ 1 }}",
                &["t_2", "t_2"],
            ),
            ("t_${(1..2).collect { (1..2).collect { it } }}", &[]),
            ("t_${[1, 2] + [3]}", &["t_1", "t_2", "t_3"]),
            ("ds.t_$->{['x','y']}_${7}", &["ds.t_x_7", "ds.t_y_7"]),
        ];

        for (text, names) in cases {
            if names.is_empty() {
                assert!(expand_names(text).is_err(), "{text}")
            } else {
                assert_eq!(expand_names(text).unwrap(), names, "{text}")
            }
        }

        assert!(expand_names("t_${0..99999999}").is_err());
        let largest = i128::MAX;
        assert!(expand_names(&format!("t_${{-{largest}..{largest}}}")).is_err());
        assert!(expand_names("t_${0..999}_${0..999}").is_err());
    }

    #[test]
    fn templates_are_equivalent_up_to_table_and_column_names() {
        let read = |text| Template::read(text).unwrap();
        let order = read("t_order_${order_id % 2}");
        let item = read("t_item_${ id%2 }");
        assert!(order.is_equivalent(&item, [("t_order_", "order_id"), ("t_item_", "id")]));
        assert!(!order.is_equivalent(
            &read("t_item_${id % 3}"),
            [("t_order_", "order_id"), ("t_item_", "id")]
        ));
        assert!(order.has_variable("order_id") && !order.has_variable("order"));
    }
}
