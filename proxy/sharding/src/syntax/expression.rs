//! Expression parser. It is exact for what affects routing (AND, OR, comparisons, IN, BETWEEN) and
//! lenient otherwise.

use super::{Call, Column, Comparison, Expression, ExpressionKind, Parser, is_reserved};
use crate::Rejection;
use crate::lexer::Kind;

use ExpressionKind::{And, Between, Compare, Constant, In, InQuery, Negative, Or, Other, Row};

const COMPARISONS: [(&str, Comparison); 8] = [
    ("=", Comparison::Equal),
    ("<", Comparison::Less),
    ("<=", Comparison::LessOrEqual),
    (">", Comparison::Greater),
    (">=", Comparison::GreaterOrEqual),
    ("<>", Comparison::Different),
    ("!=", Comparison::Different),
    ("<=>", Comparison::Same),
];

const ARITHMETIC: [&str; 14] = [
    "+", "-", "*", "/", "%", "DIV", "MOD", "|", "&", "^", "<<", ">>", "->", "->>",
];

/// Keywords that may appear between the arguments of a function call.
const IN_CALLS: [&str; 20] = [
    "FROM",
    "FOR",
    "AS",
    "USING",
    "SEPARATOR",
    "ORDER",
    "BY",
    "ASC",
    "DESC",
    "BOTH",
    "LEADING",
    "TRAILING",
    "LIMIT",
    "IN",
    "BOOLEAN",
    "MODE",
    "NATURAL",
    "LANGUAGE",
    "LEVEL",
    "RETURNING",
];

impl Parser<'_> {
    /// Parses an expression, starting with OR and `||`, which have the lowest precedence. `||`
    /// never restricts routing, because PIPES_AS_CONCAT changes its meaning.
    pub(super) fn expression(&mut self) -> Result<Expression, Rejection> {
        self.deeper(|it| {
            let from = it.at;
            let mut items = vec![it.conjunction()?];
            let mut is_plain = true;
            loop {
                match () {
                    () if it.takes("OR") => {}
                    () if it.takes("||") || it.takes("XOR") || it.takes(":=") => is_plain = false,
                    () => break,
                }
                items.push(it.conjunction()?);
            }
            Ok(it.joined(from, items, if is_plain { Or } else { Other }))
        })
    }

    fn joined(
        &self,
        from: usize,
        mut items: Vec<Expression>,
        kind: fn(Vec<Expression>) -> ExpressionKind,
    ) -> Expression {
        match items.pop() {
            Some(only) if items.is_empty() => only,
            last => {
                items.extend(last);
                Expression {
                    span: self.span(from),
                    kind: kind(items),
                }
            }
        }
    }

    fn conjunction(&mut self) -> Result<Expression, Rejection> {
        let from = self.at;
        let mut items = vec![self.negation()?];
        while self.takes("AND") || self.takes("&&") {
            items.push(self.negation()?);
        }
        Ok(self.joined(from, items, And))
    }

    fn negation(&mut self) -> Result<Expression, Rejection> {
        let from = self.at;
        if self.takes("NOT") {
            let value = self.deeper(Self::negation)?;
            return Ok(self.other(from, vec![value]));
        }
        self.comparison()
    }

    fn other(&self, from: usize, items: Vec<Expression>) -> Expression {
        Expression {
            span: self.span(from),
            kind: Other(items),
        }
    }

    fn comparison(&mut self) -> Result<Expression, Rejection> {
        let from = self.at;
        let mut value = self.predicate()?;
        loop {
            if self.takes("IS") {
                self.takes("NOT");
                if !self.takes_any(&["NULL", "TRUE", "FALSE", "UNKNOWN"]) {
                    return Err(self.unexpected());
                }
                value = self.other(from, vec![value]);
                continue;
            }
            let operator = COMPARISONS.iter().find(|(sign, _)| self.is(sign));
            let Some((_, operator)) = operator else {
                return Ok(value);
            };
            self.at += 1;
            let is_first = !matches!(value.kind, Compare(..));
            let is_subquery = self.takes_any(&["ALL", "ANY", "SOME"]);
            let other = self.predicate()?;
            value = if is_first && !is_subquery {
                Expression {
                    span: self.span(from),
                    kind: Compare(*operator, Box::new([value, other])),
                }
            } else {
                // In `a = b = c`, the left operand is a boolean result, so it cannot restrict
                // routing.
                self.other(from, vec![value, other])
            };
        }
    }

    fn predicate(&mut self) -> Result<Expression, Rejection> {
        let from = self.at;
        let value = self.arithmetic()?;
        let is_negated = self.takes("NOT");
        let kind = if self.takes("IN") {
            self.needs("(")?;
            let kind = if self.is_query() {
                InQuery(Box::new(value), Box::new(self.query()?))
            } else {
                let mut items = vec![value, self.expression()?];
                while self.takes(",") {
                    items.push(self.expression()?);
                }
                In(items)
            };
            self.needs(")")?;
            kind
        } else if self.takes("BETWEEN") {
            let low = self.arithmetic()?;
            self.needs("AND")?;
            let high = self.predicate()?;
            Between(Box::new([value, low, high]))
        } else if self.takes_any(&["LIKE", "REGEXP", "RLIKE"]) {
            let mut items = vec![value, self.arithmetic()?];
            if self.takes("ESCAPE") {
                items.push(self.arithmetic()?);
            }
            Other(items)
        } else if self.is("SOUNDS") || self.is("MEMBER") {
            self.at += 2;
            Other(vec![value, self.arithmetic()?])
        } else if is_negated {
            return Err(self.unexpected());
        } else {
            return Ok(value);
        };
        let predicate = Expression {
            span: self.span(from),
            kind,
        };
        Ok(if is_negated {
            self.other(from, vec![predicate])
        } else {
            predicate
        })
    }

    /// Parses arithmetic as a flat list, because operator precedence does not affect routing.
    fn arithmetic(&mut self) -> Result<Expression, Rejection> {
        let from = self.at;
        let mut items = vec![self.simple()?];
        while self.takes_any(&ARITHMETIC) {
            items.push(self.simple()?);
        }
        Ok(self.joined(from, items, Other))
    }

    fn simple(&mut self) -> Result<Expression, Rejection> {
        let from = self.at;
        let value = self.primary()?;
        if self.takes("COLLATE") {
            self.at += 1;
            return Ok(self.other(from, vec![value]));
        }
        Ok(value)
    }

    fn primary(&mut self) -> Result<Expression, Rejection> {
        let from = self.at;
        let kind = match self.kind() {
            Some(Kind::Integer | Kind::Decimal | Kind::Float | Kind::Bits | Kind::Parameter) => {
                self.at += 1;
                Constant(from)
            }
            Some(Kind::Text) => {
                self.at += 1;
                if self.kind() == Some(Kind::Text) {
                    // Adjacent string literals are concatenated: 'a' 'b' is 'ab'.
                    while self.kind() == Some(Kind::Text) {
                        self.at += 1;
                    }
                    Other(Vec::new())
                } else {
                    Constant(from)
                }
            }
            Some(Kind::UserVariable | Kind::SystemVariable) => {
                self.at += 1;
                Other(Vec::new())
            }
            Some(Kind::Name) => return self.column_or_call(),
            Some(Kind::Word) => return self.word(),
            Some(Kind::Sign) => return self.sign(),
            None => return Err(self.unexpected()),
        };
        Ok(Expression {
            span: self.span(from),
            kind,
        })
    }

    fn sign(&mut self) -> Result<Expression, Rejection> {
        let from = self.at;
        if self.takes("(") {
            let mut inner = if self.is_query() {
                let query = self.deeper(Self::query)?;
                Expression {
                    span: query.span,
                    kind: ExpressionKind::Query(Box::new(query)),
                }
            } else {
                let mut items = vec![self.expression()?];
                while self.takes(",") {
                    items.push(self.expression()?);
                }
                self.joined(from, items, Row)
            };
            self.needs(")")?;
            inner.span = self.span(from);
            return Ok(inner);
        }
        // An ODBC escape such as `{d '2026-01-01'}`.
        if self.takes("{") {
            self.at += 1;
            let value = self.expression()?;
            self.needs("}")?;
            return Ok(self.other(from, vec![value]));
        }
        let is_minus = self.takes("-");
        if !is_minus && !self.takes_any(&["+", "~", "!"]) {
            return Err(self.unexpected());
        }
        let value = self.deeper(Self::simple)?;
        let kind = match value.kind {
            Constant(at) if is_minus => Negative(at),
            _ => Other(vec![value]),
        };
        Ok(Expression {
            span: self.span(from),
            kind,
        })
    }

    fn word(&mut self) -> Result<Expression, Rejection> {
        let from = self.at;
        let word = self.lexed.text(from).to_ascii_uppercase();
        let is_call = self.is_after(1, "(");
        let next = self.lexed.kind(from + 1);
        let kind = match &*word {
            b"NULL" | b"TRUE" | b"FALSE" => {
                self.at += 1;
                Constant(from)
            }
            b"DEFAULT" if !is_call => {
                self.at += 1;
                Other(Vec::new())
            }
            b"EXISTS" => {
                self.at += 1;
                self.needs("(")?;
                let query = self.deeper(Self::query)?;
                self.needs(")")?;
                ExpressionKind::Exists(Box::new(query))
            }
            b"CASE" => {
                self.at += 1;
                let mut items = Vec::new();
                while !self.takes("END") {
                    if !self.takes_any(&["WHEN", "THEN", "ELSE"]) && !items.is_empty() {
                        return Err(self.unexpected());
                    }
                    items.push(self.expression()?);
                }
                Other(items)
            }
            // `BINARY x` can be routed like `x`, because it matches a subset of the same rows.
            b"BINARY" => {
                self.at += 1;
                let mut value = self.deeper(Self::simple)?;
                value.span = self.span(from);
                return Ok(value);
            }
            b"INTERVAL" if !is_call || self.is_interval() => {
                self.at += 1;
                let value = self.deeper(Self::expression)?;
                self.name()?;
                Other(vec![value])
            }
            b"DATE" | b"TIME" | b"TIMESTAMP" if next == Some(Kind::Text) => {
                self.at += 2;
                Other(Vec::new())
            }
            // A string with a character set introducer, such as `_utf8mb4'..'` or `N'..'`.
            word if matches!(next, Some(Kind::Text | Kind::Bits))
                && (word[0] == b'_' || word == b"N") =>
            {
                self.at += 2;
                Constant(from + 1)
            }
            b"CURRENT_TIMESTAMP" | b"CURRENT_DATE" | b"CURRENT_TIME" | b"CURRENT_USER"
            | b"LOCALTIME" | b"LOCALTIMESTAMP" | b"UTC_DATE" | b"UTC_TIME" | b"UTC_TIMESTAMP"
                if !is_call =>
            {
                self.at += 1;
                ExpressionKind::Call(Call {
                    name: from,
                    distinct: false,
                    star: false,
                    arguments: Vec::new(),
                    is_plain: true,
                    window: false,
                    partition: 0..0,
                })
            }
            word if is_reserved(word) && !(is_call && is_function(word)) => {
                return Err(self.unexpected());
            }
            _ => return self.column_or_call(),
        };
        Ok(Expression {
            span: self.span(from),
            kind,
        })
    }

    /// Distinguishes the time interval `INTERVAL (1) DAY` from the function call
    /// `INTERVAL(1, 2, 3)`.
    fn is_interval(&self) -> bool {
        let mut depth = 0u32;
        for at in self.at + 1.. {
            match self.lexed.text(at) {
                b"(" => depth += 1,
                b"," if depth == 1 => return false,
                b")" if depth == 1 => return self.lexed.kind(at + 1) == Some(Kind::Word),
                b")" => depth -= 1,
                b"" => return false,
                _ => {}
            }
        }
        false
    }

    fn column_or_call(&mut self) -> Result<Expression, Rejection> {
        let from = self.at;
        let first = self.name()?;
        if self.is("(") {
            return self.call(from);
        }
        let mut names = vec![first];
        while names.len() < 3 && self.is(".") && !self.is_after(1, "*") {
            self.at += 1;
            names.push(self.name()?);
        }
        if self.is("(") {
            // A qualified call: `database.function(..)`.
            return self.call(from);
        }
        let column = match names[..] {
            [database, table, name] => Column {
                database: Some(database),
                table: Some(table),
                name,
            },
            [table, name] => Column {
                database: None,
                table: Some(table),
                name,
            },
            _ => Column {
                database: None,
                table: None,
                name: first,
            },
        };
        Ok(Expression {
            span: self.span(from),
            kind: ExpressionKind::Column(column),
        })
    }

    /// Parses a window specification after its opening parenthesis. The frame is skipped.
    /// Appends its expressions to `values`, and returns the indexes of those in PARTITION BY.
    pub(super) fn window(
        &mut self,
        values: &mut Vec<Expression>,
    ) -> Result<std::ops::Range<usize>, Rejection> {
        let is_clause = self
            .lexed
            .is_any(self.at, &["PARTITION", "ORDER", "ROWS", "RANGE", ")"]);
        if !is_clause {
            self.name()?;
        }

        let mut partition = 0..0;
        for clause in ["PARTITION", "ORDER"] {
            let first = values.len();
            if self.takes(clause) {
                self.needs("BY")?;
                values.extend(self.order()?.into_iter().map(|order| order.value));
            }
            if clause == "PARTITION" {
                partition = first..values.len();
            }
        }
        self.skip_parentheses()?;
        Ok(partition)
    }

    fn call(&mut self, from: usize) -> Result<Expression, Rejection> {
        let name = self.at - 1;
        let is_cast = self.lexed.is(name, "CAST") || self.lexed.is(name, "CONVERT");
        self.needs("(")?;
        let mut call = Call {
            name,
            distinct: self.takes("DISTINCT"),
            star: false,
            arguments: Vec::new(),
            is_plain: true,
            window: false,
            partition: 0..0,
        };
        self.takes("ALL");
        if self.is("*") && self.is_after(1, ")") {
            call.star = true;
            self.at += 1;
        }
        while !self.takes(")") {
            if self.takes(",") {
                // CONVERT(x, CHAR(10)) and CAST(x AS CHAR(10)) end with a type.
                if is_cast {
                    self.skip_parentheses()?;
                    break;
                }
                continue;
            }
            if self.takes_any(&IN_CALLS) {
                call.is_plain = false;
                if is_cast
                    || self.lexed.is(self.at - 1, "AS")
                    || self.lexed.is(self.at - 1, "RETURNING")
                {
                    self.skip_parentheses()?;
                    break;
                }
                continue;
            }
            if self.is("SELECT") || self.is("WITH") {
                let query = self.deeper(Self::query)?;
                call.arguments.push(Expression {
                    span: query.span,
                    kind: ExpressionKind::Query(Box::new(query)),
                });
                continue;
            }
            call.arguments.push(self.expression()?);
        }
        if self.takes("AGAINST") {
            self.needs("(")?;
            call.arguments.push(self.arithmetic()?);
            self.skip_parentheses()?;
        }
        if self.takes("OVER") {
            call.window = true;
            if self.takes("(") {
                call.partition = self.window(&mut call.arguments)?;
            } else {
                self.name()?;
            }
        }
        Ok(Expression {
            span: self.span(from),
            kind: ExpressionKind::Call(call),
        })
    }
}

/// Returns whether a reserved word is a function name when a parenthesis follows.
fn is_function(word: &[u8]) -> bool {
    [
        "IF", "LEFT", "RIGHT", "MOD", "INSERT", "VALUES", "MATCH", "INTERVAL", "REPLACE", "ANY",
    ]
    .iter()
    .any(|function| word == function.as_bytes())
}
