//! Parser for the expressions between `${` and `}`.

use super::Value;
use crate::key::Key;

/// Maximum nesting depth of expressions.
const DEPTH_MAX: u32 = 50;

/// An inline expression is malformed.
#[derive(Debug, thiserror::Error)]
#[error("{message} at '{excerpt}'")]
pub(crate) struct SyntaxError {
    message: &'static str,
    /// The start of the text that could not be parsed.
    excerpt: String,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Expression {
    Constant(Value),
    Variable(String),
    List(Vec<Expression>),
    Unary(char, Box<Expression>),
    /// A binary operation, identified by its symbol, such as `%`, `==` or `..`.
    Binary(&'static str, Box<Expression>, Box<Expression>),
    Choice(Box<Expression>, Box<Expression>, Box<Expression>),
    /// A conversion: `value as type`.
    As(Box<Expression>, String),
    /// `list.collect { .. }`, with the name of the closure's parameter and its body.
    Collect(Box<Expression>, String, Box<Expression>),
    /// A method call: `value.method(..)`. The call is static if the value is a capitalised name
    /// such as `Math`.
    Call(Box<Expression>, String, Vec<Expression>),
}

/// Binary operators, from lowest to highest precedence.
const OPERATORS: [&[&str]; 11] = [
    &["||"],
    &["&&"],
    &["|"],
    &["^"],
    &["&"],
    &["==", "!="],
    &["<=", ">=", "<", ">"],
    &["..<", "..", "<<", ">>>", ">>"],
    &["+", "-"],
    &["*", "/", "%"],
    &["**"],
];

impl Expression {
    /// Parses an expression up to its closing brace, and returns it with the number of bytes
    /// consumed.
    pub(super) fn read(text: &str) -> Result<(Self, usize), SyntaxError> {
        let mut parser = ExpressionParser {
            text,
            position: 0,
            depth: 0,
        };
        let expression = parser.parse_conditional()?;
        if parser.accept("}") {
            Ok((expression, parser.position))
        } else {
            Err(parser.syntax_error("expected '}'"))
        }
    }

    /// Returns a copy of the expression with a variable renamed.
    pub(super) fn with_renamed_variable(&self, from: &str, to: &str) -> Self {
        let rename = |expression: &Self| Box::new(expression.with_renamed_variable(from, to));
        let rename_all = |items: &[Self]| {
            items
                .iter()
                .map(|expression| expression.with_renamed_variable(from, to))
                .collect()
        };

        match self {
            Self::Constant(_) => self.clone(),
            Self::Variable(name) if name == from => Self::Variable(to.to_owned()),
            Self::Variable(_) => self.clone(),
            Self::List(items) => Self::List(rename_all(items)),
            Self::Unary(operator, value) => Self::Unary(*operator, rename(value)),
            Self::Binary(operator, left, right) => {
                Self::Binary(operator, rename(left), rename(right))
            }
            Self::Choice(condition, left, right) => {
                Self::Choice(rename(condition), rename(left), rename(right))
            }
            Self::As(value, kind) => Self::As(rename(value), kind.clone()),
            Self::Collect(list, name, body) => {
                Self::Collect(rename(list), name.clone(), rename(body))
            }
            Self::Call(value, name, arguments) => {
                Self::Call(rename(value), name.clone(), rename_all(arguments))
            }
        }
    }
}

struct ExpressionParser<'a> {
    text: &'a str,
    position: usize,
    depth: u32,
}

impl<'a> ExpressionParser<'a> {
    fn syntax_error(&self, message: &'static str) -> SyntaxError {
        SyntaxError {
            message,
            excerpt: self.text[self.position..].chars().take(20).collect(),
        }
    }

    fn skip_whitespace(&mut self) -> &'a str {
        let rest = &self.text[self.position..];
        self.position += rest.len() - rest.trim_start().len();
        &self.text[self.position..]
    }

    fn accept(&mut self, sign: &str) -> bool {
        let is_next = self.skip_whitespace().starts_with(sign);
        self.position += if is_next { sign.len() } else { 0 };
        is_next
    }

    fn parse_name(&mut self) -> Option<String> {
        let rest = self.skip_whitespace();
        let is_part = |letter: char| letter.is_alphanumeric() || letter == '_';
        let end = rest.find(|letter| !is_part(letter)).unwrap_or(rest.len());
        let name = rest[..end].to_owned();
        let is_name = name.starts_with(|letter: char| letter.is_alphabetic() || letter == '_');
        self.position += if is_name { end } else { 0 };
        is_name.then_some(name)
    }

    fn increase_depth(&mut self) -> Result<(), SyntaxError> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            Err(self.syntax_error("the expression is nested too deeply"))
        } else {
            Ok(())
        }
    }

    fn parse_conditional(&mut self) -> Result<Expression, SyntaxError> {
        self.increase_depth()?;
        let condition = self.parse_binary(0)?;
        let expression = if self.accept("?") {
            let left = self.parse_conditional()?;
            if !self.accept(":") {
                return Err(self.syntax_error("expected ':'"));
            }
            Expression::Choice(
                Box::new(condition),
                Box::new(left),
                Box::new(self.parse_conditional()?),
            )
        } else {
            condition
        };

        self.depth -= 1;
        Ok(expression)
    }

    fn parse_binary(&mut self, level: usize) -> Result<Expression, SyntaxError> {
        let Some(operators) = OPERATORS.get(level) else {
            return self.parse_unary();
        };

        let mut left = self.parse_binary(level + 1)?;
        let mut count = 0;
        loop {
            let operator = operators.iter().copied().find(|sign| {
                // Do not match `*` as the first half of `**`, and likewise for `&&` and `||`.
                let is_doubled = ["*", "&", "|"].contains(sign)
                    && self.skip_whitespace().starts_with(&sign.repeat(2));
                !is_doubled && self.accept(sign)
            });

            let Some(operator) = operator else {
                return Ok(left);
            };
            count += 1;
            if count > DEPTH_MAX {
                return Err(self.syntax_error("the expression is too long"));
            }

            let right = self.parse_binary(level + 1)?;
            left = Expression::Binary(operator, Box::new(left), Box::new(right));
        }
    }

    fn parse_unary(&mut self) -> Result<Expression, SyntaxError> {
        self.increase_depth()?;
        let sign = ['-', '!']
            .into_iter()
            .find(|sign| self.accept(&sign.to_string()));
        let value = match sign {
            Some(sign) => Expression::Unary(sign, Box::new(self.parse_unary()?)),
            None => self.parse_postfix()?,
        };
        self.depth -= 1;
        Ok(value)
    }

    fn parse_postfix(&mut self) -> Result<Expression, SyntaxError> {
        let mut value = self.parse_primary()?;

        for _ in 0..DEPTH_MAX {
            let rest = self.skip_whitespace();
            if rest.starts_with('.') && !rest.starts_with("..") {
                self.position += 1;
                let name = self
                    .parse_name()
                    .ok_or_else(|| self.syntax_error("expected a method name"))?;
                if name == "collect" && self.accept("{") {
                    value = self.parse_closure(value)?;
                    continue;
                }

                if !self.accept("(") {
                    return Err(self.syntax_error("expected '('"));
                }
                let arguments = self.parse_list(")")?;
                value = Expression::Call(Box::new(value), name, arguments);
            } else if rest.starts_with("as ") {
                self.position += 2;
                let kind = self
                    .parse_name()
                    .ok_or_else(|| self.syntax_error("expected a type name"))?;
                value = Expression::As(Box::new(value), kind);
            } else {
                return Ok(value);
            }
        }

        Err(self.syntax_error("the expression is too long"))
    }

    /// Parses the closure of `collect`, after its opening brace.
    fn parse_closure(&mut self, list: Expression) -> Result<Expression, SyntaxError> {
        let start = self.position;
        let parameter = self.parse_name().filter(|_| self.accept("->"));
        if parameter.is_none() {
            self.position = start;
        }

        let body = self.parse_conditional()?;
        if !self.accept("}") {
            return Err(self.syntax_error("expected '}'"));
        }
        let parameter = parameter.unwrap_or_else(|| "it".to_owned());
        Ok(Expression::Collect(
            Box::new(list),
            parameter,
            Box::new(body),
        ))
    }

    /// Parses a string after its opening quote. `${..}` in double quotes becomes a concatenation.
    fn parse_string(&mut self, quote: char) -> Result<Expression, SyntaxError> {
        let mut value: Option<Expression> = None;
        for _ in 0..DEPTH_MAX {
            let rest = &self.text[self.position..];
            let end = rest
                .find([quote, '\\', '$'])
                .ok_or_else(|| self.syntax_error("unterminated string"))?;

            let append = |value: Option<Expression>, next| match value {
                Some(value) => Expression::Binary("+", Box::new(value), Box::new(next)),
                None => next,
            };
            let text = append(
                value,
                constant_expression(Key::Text(rest[..end].to_owned())),
            );
            self.position += end;

            if self.accept(&quote.to_string()) {
                return Ok(text);
            }
            if quote != '"' || !self.accept("${") && !self.accept("$->{") {
                return Err(self.syntax_error("escapes and `$name` in strings are not supported"));
            }

            value = Some(append(Some(text), self.parse_conditional()?));
            if !self.accept("}") {
                return Err(self.syntax_error("expected '}'"));
            }
        }

        Err(self.syntax_error("the expression is too long"))
    }

    fn parse_list(&mut self, end: &str) -> Result<Vec<Expression>, SyntaxError> {
        let mut items = Vec::new();
        while !self.accept(end) {
            if !items.is_empty() && !self.accept(",") {
                return Err(self.syntax_error("expected ','"));
            }
            items.push(self.parse_conditional()?);
        }
        Ok(items)
    }

    /// Parses an operand: an expression in parentheses, a cast, a list, a literal or a variable.
    fn parse_primary(&mut self) -> Result<Expression, SyntaxError> {
        if self.accept("(") {
            let value = self.parse_conditional()?;
            if !self.accept(")") {
                return Err(self.syntax_error("expected ')'"));
            }
            // `(long) id` is a cast.
            return match &value {
                Expression::Variable(kind) if is_type(kind) => {
                    Ok(Expression::As(Box::new(self.parse_unary()?), kind.clone()))
                }
                _ => Ok(value),
            };
        }

        if self.accept("[") {
            return Ok(Expression::List(self.parse_list("]")?));
        }
        for quote in ['\'', '"'] {
            if self.accept(&quote.to_string()) {
                return self.parse_string(quote);
            }
        }

        if self
            .skip_whitespace()
            .starts_with(|letter: char| letter.is_ascii_digit())
        {
            return self.parse_number();
        }

        match self.parse_name() {
            Some(name) => Ok(match &*name {
                "true" => Expression::Constant(Value::Bool(true)),
                "false" => Expression::Constant(Value::Bool(false)),
                "null" => Expression::Constant(Value::Null),
                _ => Expression::Variable(name),
            }),
            None => Err(self.syntax_error("expected a value")),
        }
    }

    fn parse_number(&mut self) -> Result<Expression, SyntaxError> {
        let rest = self.skip_whitespace();
        let digits = |text: &str| {
            text.find(|letter: char| !letter.is_ascii_digit())
                .unwrap_or(text.len())
        };

        let mut end = digits(rest);
        // `0..3` is a range, `0.5` is a number.
        let fraction = match rest[end..].strip_prefix('.') {
            Some(tail) => digits(tail),
            None => 0,
        };
        if fraction > 0 {
            end += 1 + fraction;
        }

        let text = rest[..end].replace('.', "");
        let value: i128 = text
            .parse()
            .map_err(|_| self.syntax_error("the number is too long"))?;
        self.position += end;

        let is_long = ["L", "l"].iter().any(|suffix| self.accept(suffix));
        Ok(constant_expression(match fraction {
            0 if is_long => Key::Long(value as i64),
            0 => Key::from_integer(value),
            scale => Key::Decimal(value, scale as u32),
        }))
    }
}

fn constant_expression(key: Key) -> Expression {
    Expression::Constant(Value::Key(key))
}

fn is_type(name: &str) -> bool {
    matches!(
        name,
        "int" | "long" | "Integer" | "Long" | "String" | "BigInteger" | "double" | "Double"
    )
}
