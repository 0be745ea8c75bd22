//! Parser for the expressions between `${` and `}`.

use super::Value;
use crate::key::Key;

/// Maximum nesting depth of expressions.
const DEPTH_MAX: u32 = 50;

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
    pub(super) fn read(text: &str) -> Result<(Self, usize), String> {
        let mut parser = Parser {
            text,
            at: 0,
            depth: 0,
        };
        let expression = parser.choice()?;
        if parser.takes("}") {
            Ok((expression, parser.at))
        } else {
            Err(parser.problem("expected '}'"))
        }
    }

    /// Returns a copy of the expression with a variable renamed.
    pub(super) fn renamed(&self, from: &str, to: &str) -> Self {
        let again = |it: &Self| Box::new(it.renamed(from, to));
        let all = |items: &[Self]| items.iter().map(|it| it.renamed(from, to)).collect();
        match self {
            Self::Constant(_) => self.clone(),
            Self::Variable(name) if name == from => Self::Variable(to.to_owned()),
            Self::Variable(_) => self.clone(),
            Self::List(items) => Self::List(all(items)),
            Self::Unary(operator, value) => Self::Unary(*operator, again(value)),
            Self::Binary(operator, left, right) => {
                Self::Binary(operator, again(left), again(right))
            }
            Self::Choice(condition, left, right) => {
                Self::Choice(again(condition), again(left), again(right))
            }
            Self::As(value, kind) => Self::As(again(value), kind.clone()),
            Self::Collect(list, name, body) => {
                Self::Collect(again(list), name.clone(), again(body))
            }
            Self::Call(value, name, arguments) => {
                Self::Call(again(value), name.clone(), all(arguments))
            }
        }
    }
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
    depth: u32,
}

impl<'a> Parser<'a> {
    fn problem(&self, what: &str) -> String {
        format!(
            "{what} at '{}'",
            self.text[self.at..].chars().take(20).collect::<String>()
        )
    }

    fn rest(&mut self) -> &'a str {
        let rest = &self.text[self.at..];
        self.at += rest.len() - rest.trim_start().len();
        &self.text[self.at..]
    }

    fn takes(&mut self, sign: &str) -> bool {
        let is_next = self.rest().starts_with(sign);
        self.at += if is_next { sign.len() } else { 0 };
        is_next
    }

    fn name(&mut self) -> Option<String> {
        let rest = self.rest();
        let is_part = |it: char| it.is_alphanumeric() || it == '_';
        let end = rest.find(|it| !is_part(it)).unwrap_or(rest.len());
        let name = rest[..end].to_owned();
        let is_name = name.starts_with(|it: char| it.is_alphabetic() || it == '_');
        self.at += if is_name { end } else { 0 };
        is_name.then_some(name)
    }

    fn deeper(&mut self) -> Result<(), String> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            Err(self.problem("the expression is nested too deeply"))
        } else {
            Ok(())
        }
    }

    fn choice(&mut self) -> Result<Expression, String> {
        self.deeper()?;
        let condition = self.binary(0)?;
        let expression = if self.takes("?") {
            let left = self.choice()?;
            if !self.takes(":") {
                return Err(self.problem("expected ':'"));
            }
            Expression::Choice(
                Box::new(condition),
                Box::new(left),
                Box::new(self.choice()?),
            )
        } else {
            condition
        };
        self.depth -= 1;
        Ok(expression)
    }

    fn binary(&mut self, level: usize) -> Result<Expression, String> {
        let Some(operators) = OPERATORS.get(level) else {
            return self.unary();
        };
        let mut left = self.binary(level + 1)?;
        let mut count = 0;
        loop {
            let operator = operators.iter().copied().find(|sign| {
                // Do not match `*` as the first half of `**`, and likewise for `&&` and `||`.
                let is_doubled =
                    ["*", "&", "|"].contains(sign) && self.rest().starts_with(&sign.repeat(2));
                !is_doubled && self.takes(sign)
            });
            let Some(operator) = operator else {
                return Ok(left);
            };
            count += 1;
            if count > DEPTH_MAX {
                return Err(self.problem("the expression is too long"));
            }
            let right = self.binary(level + 1)?;
            left = Expression::Binary(operator, Box::new(left), Box::new(right));
        }
    }

    fn unary(&mut self) -> Result<Expression, String> {
        self.deeper()?;
        let sign = ['-', '!']
            .into_iter()
            .find(|sign| self.takes(&sign.to_string()));
        let value = match sign {
            Some(sign) => Expression::Unary(sign, Box::new(self.unary()?)),
            None => self.postfix()?,
        };
        self.depth -= 1;
        Ok(value)
    }

    fn postfix(&mut self) -> Result<Expression, String> {
        let mut value = self.primary()?;
        for _ in 0..DEPTH_MAX {
            let rest = self.rest();
            if rest.starts_with('.') && !rest.starts_with("..") {
                self.at += 1;
                let name = self
                    .name()
                    .ok_or_else(|| self.problem("expected a method name"))?;
                if name == "collect" && self.takes("{") {
                    value = self.closure(value)?;
                    continue;
                }
                if !self.takes("(") {
                    return Err(self.problem("expected '('"));
                }
                let arguments = self.list(")")?;
                value = Expression::Call(Box::new(value), name, arguments);
            } else if rest.starts_with("as ") {
                self.at += 2;
                let kind = self
                    .name()
                    .ok_or_else(|| self.problem("expected a type name"))?;
                value = Expression::As(Box::new(value), kind);
            } else {
                return Ok(value);
            }
        }
        Err(self.problem("the expression is too long"))
    }

    /// Parses the closure of `collect`, after its opening brace.
    fn closure(&mut self, list: Expression) -> Result<Expression, String> {
        let start = self.at;
        let parameter = self.name().filter(|_| self.takes("->"));
        if parameter.is_none() {
            self.at = start;
        }
        let body = self.choice()?;
        if !self.takes("}") {
            return Err(self.problem("expected '}'"));
        }
        let parameter = parameter.unwrap_or_else(|| "it".to_owned());
        Ok(Expression::Collect(
            Box::new(list),
            parameter,
            Box::new(body),
        ))
    }

    /// Parses a string after its opening quote. `${..}` in double quotes becomes a concatenation.
    fn string(&mut self, quote: char) -> Result<Expression, String> {
        let mut value: Option<Expression> = None;
        for _ in 0..DEPTH_MAX {
            let rest = &self.text[self.at..];
            let end = rest.find([quote, '\\', '$']);
            let end = end.ok_or_else(|| self.problem("unterminated string"))?;
            let append = |value: Option<Expression>, next| match value {
                Some(value) => Expression::Binary("+", Box::new(value), Box::new(next)),
                None => next,
            };
            let text = append(value, constant(Key::Text(rest[..end].to_owned())));
            self.at += end;
            if self.takes(&quote.to_string()) {
                return Ok(text);
            }
            if quote != '"' || !self.takes("${") && !self.takes("$->{") {
                return Err(self.problem("escapes and `$name` in strings are not supported"));
            }
            value = Some(append(Some(text), self.choice()?));
            if !self.takes("}") {
                return Err(self.problem("expected '}'"));
            }
        }
        Err(self.problem("the expression is too long"))
    }

    fn list(&mut self, end: &str) -> Result<Vec<Expression>, String> {
        let mut items = Vec::new();
        while !self.takes(end) {
            if !items.is_empty() && !self.takes(",") {
                return Err(self.problem("expected ','"));
            }
            items.push(self.choice()?);
        }
        Ok(items)
    }

    fn primary(&mut self) -> Result<Expression, String> {
        if self.takes("(") {
            let value = self.choice()?;
            if !self.takes(")") {
                return Err(self.problem("expected ')'"));
            }
            // `(long) id` is a cast.
            return match &value {
                Expression::Variable(kind) if is_type(kind) => {
                    Ok(Expression::As(Box::new(self.unary()?), kind.clone()))
                }
                _ => Ok(value),
            };
        }
        if self.takes("[") {
            return Ok(Expression::List(self.list("]")?));
        }
        for quote in ['\'', '"'] {
            if self.takes(&quote.to_string()) {
                return self.string(quote);
            }
        }
        if self.rest().starts_with(|it: char| it.is_ascii_digit()) {
            return self.number();
        }
        match self.name() {
            Some(name) => Ok(match &*name {
                "true" => Expression::Constant(Value::Bool(true)),
                "false" => Expression::Constant(Value::Bool(false)),
                "null" => Expression::Constant(Value::Null),
                _ => Expression::Variable(name),
            }),
            None => Err(self.problem("expected a value")),
        }
    }

    fn number(&mut self) -> Result<Expression, String> {
        let rest = self.rest();
        let digits = |text: &str| {
            text.find(|it: char| !it.is_ascii_digit())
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
            .map_err(|_| self.problem("the number is too long"))?;
        self.at += end;
        let is_long = ["L", "l"].iter().any(|suffix| self.takes(suffix));
        Ok(constant(match fraction {
            0 if is_long => Key::Long(value as i64),
            0 => Key::integer(value),
            scale => Key::Decimal(value, scale as u32),
        }))
    }
}

fn constant(key: Key) -> Expression {
    Expression::Constant(Value::Key(key))
}

fn is_type(name: &str) -> bool {
    matches!(
        name,
        "int" | "long" | "Integer" | "Long" | "String" | "BigInteger" | "double" | "Double"
    )
}
