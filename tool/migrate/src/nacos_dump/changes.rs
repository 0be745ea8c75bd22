//! `UPDATE` and `DELETE`, with which the installation scripts of applications correct their rows.

use diwan_wire_sql_dump::{Row, StatementError, Tokens, parse_column_name, parse_value};

/// Maximum size of a computed value. Repeated replacements could otherwise exhaust the memory.
const VALUE_BYTES_MAX: usize = 16 << 20;
const EXPRESSION_DEPTH_MAX: usize = 16;

#[derive(Debug, thiserror::Error)]
pub(super) enum ChangeError {
    #[error(
        "only values, REPLACE, MD5 and `WHERE column = value AND ...` are supported here; load the \
         file into a database and dump that"
    )]
    Unsupported,
    #[error("the result is larger than {VALUE_BYTES_MAX} bytes")]
    TooLarge,
    #[error("a row matches only if letter case is ignored, which depends on the database")]
    AmbiguousCase,
}

impl From<StatementError> for ChangeError {
    fn from(_: StatementError) -> Self {
        Self::Unsupported
    }
}

fn require_supported(condition: bool) -> Result<(), ChangeError> {
    condition.then_some(()).ok_or(ChangeError::Unsupported)
}

enum Expression {
    Value(Option<String>),
    Column(String),
    Md5(Box<Self>),
    /// A string, the part to find in it, and the replacement.
    Replace(Box<[Self; 3]>),
}

impl Expression {
    fn parse(tokens: &mut Tokens, depth: usize) -> Result<Self, ChangeError> {
        require_supported(depth < EXPRESSION_DEPTH_MAX)?;
        let argument = |tokens: &mut Tokens, delimiter| {
            let argument = Self::parse(tokens, depth + 1)?;
            require_supported(tokens.accept_symbol(delimiter)).map(|()| argument)
        };

        let mut lookahead = tokens.clone();
        if let Ok(value) = parse_value(&mut lookahead, "") {
            *tokens = lookahead;
            return Ok(Self::Value(value));
        }

        let name = parse_column_name(tokens)?;
        match (&*name, tokens.accept_symbol('(')) {
            (_, false) => Ok(Self::Column(name)),
            ("md5", true) => Ok(Self::Md5(Box::new(argument(tokens, ')')?))),
            ("replace", true) => {
                let arguments = [
                    argument(tokens, ',')?,
                    argument(tokens, ',')?,
                    argument(tokens, ')')?,
                ];
                Ok(Self::Replace(Box::new(arguments)))
            }
            _ => Err(ChangeError::Unsupported),
        }
    }

    fn evaluate(&self, row: &Row) -> Result<Option<String>, ChangeError> {
        Ok(match self {
            Self::Value(value) => value.clone(),
            Self::Column(name) => row.get(name).cloned(),
            Self::Md5(argument) => argument
                .evaluate(row)?
                .map(|text| format!("{:x}", md5::compute(text))),
            Self::Replace(arguments) => {
                let [text, part, replacement] = &**arguments;
                match (
                    text.evaluate(row)?,
                    part.evaluate(row)?,
                    replacement.evaluate(row)?,
                ) {
                    (Some(text), Some(part), Some(_)) if part.is_empty() => Some(text),
                    (Some(text), Some(part), Some(replacement)) => {
                        let growth = text
                            .matches(&part)
                            .count()
                            .saturating_mul(replacement.len());
                        if growth > VALUE_BYTES_MAX.saturating_sub(text.len()) {
                            return Err(ChangeError::TooLarge);
                        }
                        Some(text.replace(&part, &replacement))
                    }
                    _ => None,
                }
            }
        })
    }
}

/// The assignments and the condition of an `UPDATE`, or the condition of a `DELETE`.
#[derive(Default)]
pub(super) struct Change {
    assignments: Vec<(String, Expression)>,
    /// The value that each of these columns must have.
    conditions: Vec<(String, Option<String>)>,
}

impl Change {
    /// Reads a statement after the name of its table.
    pub(super) fn parse(tokens: &mut Tokens) -> Result<Self, ChangeError> {
        let mut change = Self::default();

        let mut has_more = tokens.accept_word(&["set"]);
        while has_more {
            let column = parse_column_name(tokens)?;
            require_supported(tokens.accept_symbol('='))?;
            change
                .assignments
                .push((column, Expression::parse(tokens, 0)?));
            has_more = tokens.accept_symbol(',');
        }

        has_more = tokens.accept_word(&["where"]);
        while has_more {
            let mut lookahead = tokens.clone();
            require_supported(parse_value(&mut lookahead, "").is_err())?;
            let column = parse_column_name(tokens)?;
            require_supported(tokens.accept_symbol('='))?;
            let value = parse_value(tokens, &column)?;
            change.conditions.push((column, value));
            has_more = tokens.accept_word(&["and"]);
        }

        require_supported(tokens.next().is_none())?;
        Ok(change)
    }

    pub(super) fn selects(&self, row: &Row) -> Result<bool, ChangeError> {
        let mut differs_in_case = false;
        for (column, value) in &self.conditions {
            let stored = match (row.get(column), &**column) {
                (Some(stored), _) => Some(&**stored),
                // The database would have generated the number.
                (None, "id" | "nid") => return Err(ChangeError::Unsupported),
                (None, "tenant_id") => Some(""),
                (None, _) => None,
            };
            match stored.zip(value.as_deref()) {
                Some((stored, value)) if stored.eq_ignore_ascii_case(value) => {
                    differs_in_case |= stored != value;
                }
                _ => return Ok(false),
            }
        }

        if differs_in_case {
            return Err(ChangeError::AmbiguousCase);
        }
        Ok(true)
    }

    /// Makes the assignments. As in MySQL, each sees the results of the earlier ones.
    pub(super) fn update(&self, row: &mut Row) -> Result<(), ChangeError> {
        for (column, expression) in &self.assignments {
            match expression.evaluate(row)? {
                Some(value) => row.insert(column.clone(), value),
                None => row.remove(column),
            };
        }
        Ok(())
    }
}
