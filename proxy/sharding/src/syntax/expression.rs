//! Expression parser. It is exact for what affects routing (AND, OR, comparisons, IN, BETWEEN) and
//! lenient otherwise.

use super::{Call, Column, Comparison, Expression, ExpressionKind, Parser, is_reserved};
use crate::Rejection;
use crate::lexer::TokenKind;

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
const ARGUMENT_KEYWORDS: [&str; 20] = [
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
    pub(super) fn parse_expression(&mut self) -> Result<Expression, Rejection> {
        self.parse_nested(|parser| {
            let from = parser.position;
            let mut items = vec![parser.parse_conjunction()?];
            let mut is_plain = true;
            loop {
                match () {
                    () if parser.accept("OR") => {}
                    () if parser.accept("||") || parser.accept("XOR") || parser.accept(":=") => {
                        is_plain = false
                    }
                    () => break,
                }
                items.push(parser.parse_conjunction()?);
            }

            Ok(parser.combine_items(from, items, if is_plain { Or } else { Other }))
        })
    }

    fn combine_items(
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
                    span: self.span_from(from),
                    kind: kind(items),
                }
            }
        }
    }

    fn parse_conjunction(&mut self) -> Result<Expression, Rejection> {
        let from = self.position;
        let mut items = vec![self.parse_negation()?];
        while self.accept("AND") || self.accept("&&") {
            items.push(self.parse_negation()?);
        }
        Ok(self.combine_items(from, items, And))
    }

    fn parse_negation(&mut self) -> Result<Expression, Rejection> {
        let from = self.position;
        if self.accept("NOT") {
            let value = self.parse_nested(Self::parse_negation)?;
            return Ok(self.opaque_expression(from, vec![value]));
        }
        self.parse_comparison()
    }

    fn opaque_expression(&self, from: usize, items: Vec<Expression>) -> Expression {
        Expression {
            span: self.span_from(from),
            kind: Other(items),
        }
    }

    fn parse_comparison(&mut self) -> Result<Expression, Rejection> {
        let from = self.position;
        let mut value = self.parse_predicate()?;

        loop {
            if self.accept("IS") {
                self.accept("NOT");
                if !self.accept_any(&["NULL", "TRUE", "FALSE", "UNKNOWN"]) {
                    return Err(self.unexpected_token());
                }
                value = self.opaque_expression(from, vec![value]);
                continue;
            }

            let operator = COMPARISONS.iter().find(|(sign, _)| self.next_is(sign));
            let Some((_, operator)) = operator else {
                return Ok(value);
            };
            self.position += 1;

            let is_first = !matches!(value.kind, Compare(..));
            let is_subquery = self.accept_any(&["ALL", "ANY", "SOME"]);
            let right = self.parse_predicate()?;
            value = if is_first && !is_subquery {
                Expression {
                    span: self.span_from(from),
                    kind: Compare(*operator, Box::new([value, right])),
                }
            } else {
                // In `a = b = c`, the left operand is a boolean result, so it cannot restrict
                // routing.
                self.opaque_expression(from, vec![value, right])
            };
        }
    }

    /// Parses an arithmetic expression, which IN, BETWEEN, LIKE or a similar operator may follow.
    fn parse_predicate(&mut self) -> Result<Expression, Rejection> {
        let from = self.position;
        let value = self.parse_arithmetic()?;
        let is_negated = self.accept("NOT");

        let kind = if self.accept("IN") {
            self.expect("(")?;
            let kind = if self.is_query() {
                InQuery(Box::new(value), Box::new(self.parse_query()?))
            } else {
                let mut items = vec![value, self.parse_expression()?];
                while self.accept(",") {
                    items.push(self.parse_expression()?);
                }
                In(items)
            };
            self.expect(")")?;
            kind
        } else if self.accept("BETWEEN") {
            let low = self.parse_arithmetic()?;
            self.expect("AND")?;
            let high = self.parse_predicate()?;
            Between(Box::new([value, low, high]))
        } else if self.accept_any(&["LIKE", "REGEXP", "RLIKE"]) {
            let mut items = vec![value, self.parse_arithmetic()?];
            if self.accept("ESCAPE") {
                items.push(self.parse_arithmetic()?);
            }
            Other(items)
        } else if self.next_is("SOUNDS") || self.next_is("MEMBER") {
            // `SOUNDS LIKE` and `MEMBER OF` have two words.
            self.position += 2;
            Other(vec![value, self.parse_arithmetic()?])
        } else if is_negated {
            return Err(self.unexpected_token());
        } else {
            return Ok(value);
        };

        let predicate = Expression {
            span: self.span_from(from),
            kind,
        };
        // A negated predicate must not be used for routing, so it is wrapped.
        Ok(if is_negated {
            self.opaque_expression(from, vec![predicate])
        } else {
            predicate
        })
    }

    /// Parses arithmetic as a flat list, because operator precedence does not affect routing.
    fn parse_arithmetic(&mut self) -> Result<Expression, Rejection> {
        let from = self.position;
        let mut items = vec![self.parse_simple_expression()?];
        while self.accept_any(&ARITHMETIC) {
            items.push(self.parse_simple_expression()?);
        }
        Ok(self.combine_items(from, items, Other))
    }

    fn parse_simple_expression(&mut self) -> Result<Expression, Rejection> {
        let from = self.position;
        let value = self.parse_primary()?;
        if self.accept("COLLATE") {
            self.position += 1;
            return Ok(self.opaque_expression(from, vec![value]));
        }
        Ok(value)
    }

    /// Parses an operand without binary operators: a literal, a variable, a column, a call or an
    /// expression in parentheses.
    fn parse_primary(&mut self) -> Result<Expression, Rejection> {
        let from = self.position;
        let kind = match self.next_kind() {
            Some(
                TokenKind::Integer
                | TokenKind::Decimal
                | TokenKind::Float
                | TokenKind::Bits
                | TokenKind::Parameter,
            ) => {
                self.position += 1;
                Constant(from)
            }
            Some(TokenKind::Text) => {
                self.position += 1;
                if self.next_kind() == Some(TokenKind::Text) {
                    // Adjacent string literals are concatenated: 'a' 'b' is 'ab'.
                    while self.next_kind() == Some(TokenKind::Text) {
                        self.position += 1;
                    }
                    Other(Vec::new())
                } else {
                    Constant(from)
                }
            }
            Some(TokenKind::UserVariable | TokenKind::SystemVariable) => {
                self.position += 1;
                Other(Vec::new())
            }
            Some(TokenKind::Name) => return self.parse_column_or_call(),
            Some(TokenKind::Word) => return self.parse_word_operand(),
            Some(TokenKind::Sign) => return self.parse_punctuation_operand(),
            None => return Err(self.unexpected_token()),
        };

        Ok(Expression {
            span: self.span_from(from),
            kind,
        })
    }

    /// Parses an operand that starts with punctuation: parentheses around a subquery, a row or an
    /// expression, an ODBC escape, or a prefix operator.
    fn parse_punctuation_operand(&mut self) -> Result<Expression, Rejection> {
        let from = self.position;
        if self.accept("(") {
            let mut inner = if self.is_query() {
                let query = self.parse_nested(Self::parse_query)?;
                Expression {
                    span: query.span,
                    kind: ExpressionKind::Query(Box::new(query)),
                }
            } else {
                let mut items = vec![self.parse_expression()?];
                while self.accept(",") {
                    items.push(self.parse_expression()?);
                }
                self.combine_items(from, items, Row)
            };
            self.expect(")")?;
            inner.span = self.span_from(from);
            return Ok(inner);
        }

        // An ODBC escape such as `{d '2026-01-01'}`.
        if self.accept("{") {
            // Skip the escape's type, such as `d`.
            self.position += 1;
            let value = self.parse_expression()?;
            self.expect("}")?;
            return Ok(self.opaque_expression(from, vec![value]));
        }

        let is_minus = self.accept("-");
        if !is_minus && !self.accept_any(&["+", "~", "!"]) {
            return Err(self.unexpected_token());
        }
        let value = self.parse_nested(Self::parse_simple_expression)?;
        // A negated constant gets its own kind, so that its value is still known.
        let kind = match value.kind {
            Constant(index) if is_minus => Negative(index),
            _ => Other(vec![value]),
        };
        Ok(Expression {
            span: self.span_from(from),
            kind,
        })
    }

    /// Parses an operand that starts with an unquoted word: a keyword with a syntax of its own, or
    /// else a column or a function call.
    ///
    /// An expression that routing cannot use becomes `Other`, which keeps only its operands.
    fn parse_word_operand(&mut self) -> Result<Expression, Rejection> {
        let from = self.position;
        let word = self.lexed.text(from).to_ascii_uppercase();
        let is_call = self.lookahead_is(1, "(");
        let next_kind = self.lexed.kind(from + 1);

        let kind = match &*word {
            b"NULL" | b"TRUE" | b"FALSE" => {
                self.position += 1;
                Constant(from)
            }
            b"DEFAULT" if !is_call => {
                self.position += 1;
                Other(Vec::new())
            }
            b"EXISTS" => {
                self.position += 1;
                self.expect("(")?;
                let query = self.parse_nested(Self::parse_query)?;
                self.expect(")")?;
                ExpressionKind::Exists(Box::new(query))
            }
            b"CASE" => {
                self.position += 1;
                Other(self.parse_case_operands()?)
            }
            // `BINARY x` can be routed like `x`, because it matches a subset of the same rows.
            b"BINARY" => {
                self.position += 1;
                let mut value = self.parse_nested(Self::parse_simple_expression)?;
                value.span = self.span_from(from);
                return Ok(value);
            }
            // `INTERVAL 1 DAY`, as opposed to the function `INTERVAL(..)`. The name is the unit.
            b"INTERVAL" if !is_call || self.is_interval() => {
                self.position += 1;
                let value = self.parse_nested(Self::parse_expression)?;
                self.parse_name()?;
                Other(vec![value])
            }
            // A typed literal, such as `DATE '2026-01-01'`.
            b"DATE" | b"TIME" | b"TIMESTAMP" if next_kind == Some(TokenKind::Text) => {
                self.position += 2;
                Other(Vec::new())
            }
            // A string with a character set introducer, such as `_utf8mb4'..'` or `N'..'`.
            word if matches!(next_kind, Some(TokenKind::Text | TokenKind::Bits))
                && (word[0] == b'_' || word == b"N") =>
            {
                self.position += 2;
                Constant(from + 1)
            }
            // These functions may be called without parentheses.
            b"CURRENT_TIMESTAMP" | b"CURRENT_DATE" | b"CURRENT_TIME" | b"CURRENT_USER"
            | b"LOCALTIME" | b"LOCALTIMESTAMP" | b"UTC_DATE" | b"UTC_TIME" | b"UTC_TIMESTAMP"
                if !is_call =>
            {
                self.position += 1;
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
            // Some reserved words are also the names of functions.
            word if is_reserved(word) && !(is_call && is_function_keyword(word)) => {
                return Err(self.unexpected_token());
            }
            _ => return self.parse_column_or_call(),
        };

        Ok(Expression {
            span: self.span_from(from),
            kind,
        })
    }

    /// Parses a CASE expression after its first keyword, and returns all of its operands in order.
    fn parse_case_operands(&mut self) -> Result<Vec<Expression>, Rejection> {
        let mut items = Vec::new();
        while !self.accept("END") {
            // Only the first operand, as in `CASE x WHEN`, may come without a keyword.
            if !self.accept_any(&["WHEN", "THEN", "ELSE"]) && !items.is_empty() {
                return Err(self.unexpected_token());
            }
            items.push(self.parse_expression()?);
        }
        Ok(items)
    }

    /// Distinguishes the time interval `INTERVAL (1) DAY` from the function call
    /// `INTERVAL(1, 2, 3)`.
    fn is_interval(&self) -> bool {
        let mut depth = 0u32;
        for index in self.position + 1.. {
            match self.lexed.text(index) {
                b"(" => depth += 1,
                b"," if depth == 1 => return false,
                b")" if depth == 1 => return self.lexed.kind(index + 1) == Some(TokenKind::Word),
                b")" => depth -= 1,
                b"" => return false,
                _ => {}
            }
        }
        false
    }

    /// Parses a name with up to two qualifiers. It is a function call if a parenthesis follows, and
    /// a column otherwise.
    fn parse_column_or_call(&mut self) -> Result<Expression, Rejection> {
        let from = self.position;
        let first = self.parse_name()?;
        if self.next_is("(") {
            return self.parse_call(from);
        }

        let mut names = vec![first];
        // A column has at most three parts: `database.table.name`.
        while names.len() < 3 && self.next_is(".") && !self.lookahead_is(1, "*") {
            self.position += 1;
            names.push(self.parse_name()?);
        }
        if self.next_is("(") {
            // A qualified call: `database.function(..)`.
            return self.parse_call(from);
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
            span: self.span_from(from),
            kind: ExpressionKind::Column(column),
        })
    }

    /// Parses a window specification after its opening parenthesis. The frame is skipped.
    /// Appends its expressions to `values`, and returns the indexes of those in PARTITION BY.
    pub(super) fn parse_window(
        &mut self,
        values: &mut Vec<Expression>,
    ) -> Result<std::ops::Range<usize>, Rejection> {
        let is_clause = self
            .lexed
            .token_is_any(self.position, &["PARTITION", "ORDER", "ROWS", "RANGE", ")"]);
        if !is_clause {
            self.parse_name()?;
        }

        let mut partition = 0..0;
        for clause in ["PARTITION", "ORDER"] {
            let first = values.len();
            if self.accept(clause) {
                self.expect("BY")?;
                values.extend(
                    self.parse_order_list()?
                        .into_iter()
                        .map(|order| order.value),
                );
            }
            if clause == "PARTITION" {
                partition = first..values.len();
            }
        }
        self.skip_parentheses()?;
        Ok(partition)
    }

    /// Parses a function call after its name, including any AGAINST or OVER clause. `from` is the
    /// first token of the call, which may be a qualifier.
    fn parse_call(&mut self, from: usize) -> Result<Expression, Rejection> {
        let name = self.position - 1;
        let is_cast = self.lexed.token_is(name, "CAST") || self.lexed.token_is(name, "CONVERT");
        self.expect("(")?;

        let mut call = Call {
            name,
            distinct: self.accept("DISTINCT"),
            star: false,
            arguments: Vec::new(),
            is_plain: true,
            window: false,
            partition: 0..0,
        };

        self.accept("ALL");
        if self.next_is("*") && self.lookahead_is(1, ")") {
            call.star = true;
            self.position += 1;
        }

        while !self.accept(")") {
            if self.accept(",") {
                // CONVERT(x, CHAR(10)) and CAST(x AS CHAR(10)) end with a type.
                if is_cast {
                    self.skip_parentheses()?;
                    break;
                }
                continue;
            }
            // Keywords may separate the arguments, as in `TRIM(BOTH 'x' FROM y)`. After some of
            // them only a type follows, which is skipped.
            if self.accept_any(&ARGUMENT_KEYWORDS) {
                call.is_plain = false;
                if is_cast
                    || self.lexed.token_is(self.position - 1, "AS")
                    || self.lexed.token_is(self.position - 1, "RETURNING")
                {
                    self.skip_parentheses()?;
                    break;
                }
                continue;
            }
            if self.next_is("SELECT") || self.next_is("WITH") {
                let query = self.parse_nested(Self::parse_query)?;
                call.arguments.push(Expression {
                    span: query.span,
                    kind: ExpressionKind::Query(Box::new(query)),
                });
                continue;
            }
            call.arguments.push(self.parse_expression()?);
        }

        // `MATCH (..) AGAINST (text [modifiers])`. The text becomes the last argument.
        if self.accept("AGAINST") {
            self.expect("(")?;
            call.arguments.push(self.parse_arithmetic()?);
            self.skip_parentheses()?;
        }
        // A window is either specified here, or referred to by name.
        if self.accept("OVER") {
            call.window = true;
            if self.accept("(") {
                call.partition = self.parse_window(&mut call.arguments)?;
            } else {
                self.parse_name()?;
            }
        }

        Ok(Expression {
            span: self.span_from(from),
            kind: ExpressionKind::Call(call),
        })
    }
}

/// Returns whether a reserved word is a function name when a parenthesis follows.
fn is_function_keyword(word: &[u8]) -> bool {
    [
        "IF", "LEFT", "RIGHT", "MOD", "INSERT", "VALUES", "MATCH", "INTERVAL", "REPLACE", "ANY",
    ]
    .iter()
    .any(|function| word == function.as_bytes())
}
