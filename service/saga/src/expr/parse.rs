//! Recursive-descent parser for expressions.
//!
//! Every recursion counts toward the depth limit. So do operator chains, because `a + a + ...`
//! builds a left-deep tree.

use super::lex::{ParseError, Token, tokens};
use super::node::{Method, Node, Operator, Which};
use super::{DEPTH_MAX, Dialect, Language};
use regex_lite::RegexBuilder;
use serde_json::Value;

pub(super) fn expression(text: &str, language: Language) -> Result<Node, ParseError> {
    let mode = match language.dialect {
        Dialect::Spring => Mode::Spring,
        Dialect::Cel => Mode::Cel,
    };
    let mut parser = Parser::new(text, mode, language.has_java)?;
    let node = parser.either(0)?.0;
    parser.end()?;
    Ok(node)
}

/// Syntax that the parser accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Spring,
    Groovy,
    Cel,
}

pub(super) struct Parser {
    tokens: Vec<(usize, Token)>,
    next: usize,
    end: usize,
    mode: Mode,
    /// Whether the extended syntax is enabled. See [`Language`].
    has_java: bool,
}

/// A node and the depth of its subtree.
pub(super) type Deep = (Node, usize);

impl Parser {
    pub fn new(text: &str, mode: Mode, has_java: bool) -> Result<Self, ParseError> {
        Ok(Self {
            tokens: tokens(text, mode == Mode::Cel)?,
            next: 0,
            end: text.len(),
            mode,
            has_java,
        })
    }

    pub fn at(&self) -> usize {
        self.next
    }

    pub fn back_to(&mut self, at: usize) {
        self.next = at;
    }

    pub fn is_at_end(&self) -> bool {
        self.next == self.tokens.len()
    }

    pub fn end(&self) -> Result<(), ParseError> {
        if self.is_at_end() {
            return Ok(());
        }
        Err(self.error("expected the end of the expression"))
    }

    pub fn error(&self, why: impl Into<String>) -> ParseError {
        let at = self.tokens.get(self.next).map_or(self.end, |(at, _)| *at);
        ParseError::new(at, why)
    }

    pub fn peek(&self) -> Option<&Token> {
        self.tokens.get(self.next).map(|(_, token)| token)
    }

    pub fn take(&mut self, symbol: &str) -> bool {
        let found = matches!(self.peek(), Some(Token::Symbol(next)) if *next == symbol);
        self.next += usize::from(found);
        found
    }

    pub fn expect(&mut self, symbol: &str) -> Result<(), ParseError> {
        if self.take(symbol) {
            return Ok(());
        }
        Err(self.error(format!("expected `{symbol}`")))
    }

    pub fn take_word(&mut self, word: &str) -> bool {
        let found = matches!(self.peek(), Some(Token::Word(next)) if next == word);
        self.next += usize::from(found);
        found
    }

    pub fn word(&mut self) -> Result<String, ParseError> {
        let Some(Token::Word(word)) = self.peek() else {
            return Err(self.error("expected a name"));
        };
        let word = word.clone();
        self.next += 1;
        Ok(word)
    }

    pub(super) fn check(&self, depth: usize) -> Result<usize, ParseError> {
        if depth > DEPTH_MAX {
            let why = format!("the expression is nested more than {DEPTH_MAX} levels deep");
            return Err(self.error(why));
        }
        Ok(depth)
    }

    /// Parses a conditional expression. `outer` is the current nesting depth.
    pub fn either(&mut self, outer: usize) -> Result<Deep, ParseError> {
        self.check(outer)?;
        let (condition, depth) = self.binary(outer + 1, 0)?;
        if self.has_java && self.mode != Mode::Cel && self.take("?:") {
            let (otherwise, depth_otherwise) = self.either(outer + 1)?;
            let depth = self.check(depth.max(depth_otherwise) + 1)?;
            return Ok((Node::Elvis(Box::new([condition, otherwise])), depth));
        }
        if !self.take("?") {
            return Ok((condition, depth));
        }
        let (then, depth_then) = self.either(outer + 1)?;
        self.expect(":")?;
        let (otherwise, depth_otherwise) = self.either(outer + 1)?;
        let depth = self.check(depth.max(depth_then).max(depth_otherwise) + 1)?;
        Ok((Node::Either(Box::new([condition, then, otherwise])), depth))
    }

    fn binary(&mut self, outer: usize, level: usize) -> Result<Deep, ParseError> {
        let Some(operators) = LEVELS.get(level) else {
            return self.unary(outer);
        };
        let (mut left, mut depth) = self.binary(outer, level + 1)?;
        while let Some(operator) = self.operator(operators)? {
            let (right, depth_right) = self.binary(outer + 1, level + 1)?;
            depth = self.check(depth.max(depth_right) + 1)?;
            left = Node::Binary(operator, Box::new(left), Box::new(right));
        }
        let is_relation =
            operators.len() == RELATIONS && matches!(self.peek(), Some(Token::Word(_)));
        if is_relation && self.has_java && self.mode == Mode::Spring {
            self.relation(left, depth)
        } else {
            Ok((left, depth))
        }
    }

    /// Parses a relational keyword, such as `matches`, after an operand.
    fn relation(&mut self, left: Node, depth: usize) -> Result<Deep, ParseError> {
        if self.take_word("matches") {
            return Ok((self.matches(left)?, self.check(depth + 1)?));
        }
        for (word, instead) in [
            ("between", "write `x >= 1 and x <= 5`"),
            (
                "instanceof",
                "compare a property that distinguishes the types",
            ),
        ] {
            if matches!(self.peek(), Some(Token::Word(next)) if next == word) {
                return Err(self.error(format!("`{word}` is not supported: {instead}")));
            }
        }
        Ok((left, depth))
    }

    /// Parses the pattern of `matches`. It must be a string literal, so that an invalid pattern
    /// fails when the definition is loaded. Matching takes time linear in the input.
    fn matches(&mut self, of: Node) -> Result<Node, ParseError> {
        let Some(Token::Text(pattern)) = self.peek() else {
            return Err(self.error("`matches` requires a quoted pattern"));
        };
        // Anchor the pattern, because Java's `Matcher.matches` matches the whole string.
        let pattern = RegexBuilder::new(&format!("^(?:{pattern})$"))
            .size_limit(PATTERN_BYTES_MAX)
            .build()
            .map_err(|why| {
                self.error(format!(
                    "unsupported pattern (lookaround, backreferences and very large patterns \
                     are not supported): {why}"
                ))
            })?;
        self.next += 1;
        Ok(Node::Matches {
            of: Box::new(of),
            pattern: Box::new(pattern),
        })
    }

    fn operator(
        &mut self,
        among: &[(&str, &str, Operator)],
    ) -> Result<Option<Operator>, ParseError> {
        let found = match self.peek() {
            Some(Token::Symbol(symbol)) => among.iter().find(|(known, ..)| known == symbol),
            Some(Token::Word(word)) if self.mode == Mode::Spring => among
                .iter()
                .find(|(_, known, _)| known.eq_ignore_ascii_case(word)),
            Some(Token::Word(word)) if self.mode == Mode::Cel && word == "in" => {
                IN.iter().find(|_| among.len() == RELATIONS)
            }
            _ => None,
        };
        let Some((.., operator)) = found else {
            return Ok(None);
        };
        if self.mode == Mode::Groovy && *operator == Operator::Divided {
            return Err(self.error(
                "division is not supported in Groovy scripts, where it produces a BigDecimal",
            ));
        }
        self.next += 1;
        Ok(Some(*operator))
    }

    fn unary(&mut self, outer: usize) -> Result<Deep, ParseError> {
        self.check(outer)?;
        let not = self.take("!")
            || self.mode == Mode::Spring
                && matches!(self.peek(), Some(Token::Word(word)) if word.eq_ignore_ascii_case("not"))
                && self.take_any();
        if not {
            let (node, depth) = self.unary(outer + 1)?;
            return Ok((Node::Not(Box::new(node)), self.check(depth + 1)?));
        }
        if self.take("-") {
            let (node, depth) = self.unary(outer + 1)?;
            return Ok((Node::Minus(Box::new(node)), self.check(depth + 1)?));
        }
        if self.mode != Mode::Cel && self.take("+") {
            return self.unary(outer + 1);
        }
        self.postfix(outer)
    }

    fn take_any(&mut self) -> bool {
        self.next += 1;
        true
    }

    fn postfix(&mut self, outer: usize) -> Result<Deep, ParseError> {
        let mut is_method = self.begins_with_method();
        let (mut node, mut depth) = if is_method {
            (Node::This, 1)
        } else {
            self.primary(outer)?
        };
        loop {
            let of = |node| Box::new(node);
            let inner;
            if self.take("[") {
                let index;
                (index, inner) = self.either(outer + 1)?;
                self.expect("]")?;
                node = Node::Index {
                    of: of(node),
                    index: Box::new(index),
                };
            } else if let Some(which) = self.selection() {
                let predicate;
                (predicate, inner) = self.either(outer + 1)?;
                self.expect("]")?;
                node = Node::Select {
                    of: of(node),
                    predicate: Box::new(predicate),
                    which,
                };
            } else if self.has_java && self.mode == Mode::Spring && self.take(".![") {
                let expression;
                (expression, inner) = self.either(outer + 1)?;
                self.expect("]")?;
                node = Node::Project {
                    of: of(node),
                    expression: Box::new(expression),
                };
            } else if is_method || matches!(self.peek(), Some(Token::Symbol("." | "?."))) {
                let safe = self.peek() == Some(&Token::Symbol("?."));
                if safe && self.mode == Mode::Cel {
                    return Err(self.error("`?.` is not valid in CEL"));
                }
                self.next += usize::from(!std::mem::take(&mut is_method));
                if self.mode == Mode::Spring && self.take("[") {
                    return Err(self.error("`.[` is not valid here: write `[`"));
                }
                let name = self.word()?;
                if self.take("(") {
                    let arguments;
                    (arguments, inner) = self.arguments(outer + 1, ")")?;
                    if let Some(name) = self.getter(&name, arguments.len()) {
                        node = Node::Property {
                            of: of(node),
                            name: name.into(),
                            safe,
                        };
                        depth = self.check(depth + 1)?;
                        continue;
                    }
                    let method = self.method(&name, arguments.len())?;
                    node = Node::Call {
                        of: of(node),
                        method,
                        arguments,
                        safe,
                    };
                } else {
                    inner = 0;
                    let name = name.into();
                    node = Node::Property {
                        of: of(node),
                        name,
                        safe,
                    };
                }
            } else {
                return Ok((node, depth));
            }
            depth = self.check(depth.max(inner) + 1)?;
        }
    }

    /// Returns whether a bare call such as `isSuccess()` follows, which is a method of `#this`.
    fn begins_with_method(&self) -> bool {
        let name =
            |token: &Token| matches!(token, Token::Word(word) if word != "new" && word != "T");
        let next = self.tokens.get(self.next + 1).map(|(_, token)| token);
        self.has_java
            && self.mode == Mode::Spring
            && next == Some(&Token::Symbol("("))
            && self.peek().is_some_and(name)
    }

    fn method(&self, name: &str, arguments: usize) -> Result<Method, ParseError> {
        let method = match self.mode {
            Mode::Cel => Method::named_in_cel(name, arguments),
            _ => Method::named(name, arguments)
                .or_else(|| Method::of_values(name, arguments).filter(|_| self.has_java)),
        };
        method.ok_or_else(|| {
            let instead = match (arguments, name) {
                (0, "getClass") => String::new(),
                _ if self.mode == Mode::Cel => String::new(),
                (0, name) => format!("; to read a field, write `.{name}`"),
                _ => "; call it from a ServiceTask and use the task's Output".to_owned(),
            };
            self.error(format!(
                "unknown method `{name}` with {arguments} arguments{instead}"
            ))
        })
    }

    /// Parses the start of a selection: `.?[`, `.^[` or `.$[`.
    fn selection(&mut self) -> Option<Which> {
        if self.mode == Mode::Cel {
            return None;
        }
        if self.take(".?[") {
            return Some(Which::All);
        }
        let is_larger = self.has_java && self.mode == Mode::Spring;
        if is_larger && self.take(".^[") {
            return Some(Which::First);
        }
        (is_larger && self.take(".$[")).then_some(Which::Last)
    }

    /// Returns the property that a getter such as `getCode()` or `isSuccess()` reads.
    fn getter(&self, name: &str, arguments: usize) -> Option<String> {
        let is_known = Method::named(name, arguments).is_some() || name == "getClass";
        if !self.has_java || self.mode == Mode::Cel || arguments > 0 || is_known {
            return None;
        }
        let rest = name
            .strip_prefix("get")
            .or_else(|| name.strip_prefix("is"))?;
        let mut letters = rest.chars();
        let first = letters.next().filter(|first| first.is_uppercase())?;
        // As in `Introspector.decapitalize`, `getURL` reads `URL`.
        if letters.clone().next().is_some_and(char::is_uppercase) {
            return Some(rest.to_owned());
        }
        Some(first.to_lowercase().chain(letters).collect())
    }

    pub(super) fn arguments(
        &mut self,
        outer: usize,
        end: &str,
    ) -> Result<(Vec<Node>, usize), ParseError> {
        let mut arguments = Vec::new();
        let mut deepest = 0;
        if self.take(end) {
            return Ok((arguments, deepest));
        }
        loop {
            let (argument, depth) = self.either(outer)?;
            arguments.push(argument);
            deepest = deepest.max(depth);
            if self.take(end) {
                return Ok((arguments, deepest));
            }
            self.expect(",")?;
        }
    }

    fn primary(&mut self, outer: usize) -> Result<Deep, ParseError> {
        if self.take("(") {
            let inner = self.either(outer + 1)?;
            self.expect(")")?;
            return Ok(inner);
        }
        if self.mode == Mode::Cel
            && let Some(found) = self.cel_primary(outer)?
        {
            return Ok(found);
        }
        if self.has_java && self.mode == Mode::Spring && self.take("{") {
            let (parts, depth) = self.arguments(outer + 1, "}")?;
            return Ok((Node::List(parts), self.check(depth + 1)?));
        }
        if self.mode == Mode::Spring && self.take("#") {
            let node = match self.word()?.as_str() {
                "root" => Node::Root,
                "this" => Node::This,
                // Seata defines no other variables, and Spring evaluates an undefined one to null.
                _ => Node::Literal(Value::Null),
            };
            return Ok((node, 1));
        }
        if self.mode == Mode::Spring && self.peek() == Some(&Token::Symbol("[")) {
            return Ok((Node::This, 1));
        }
        let node = match self.peek() {
            Some(Token::Text(text)) => Node::Literal(text.as_str().into()),
            Some(Token::Whole(number)) => Node::Literal((*number).into()),
            Some(Token::Real(number)) => Node::Literal((*number).into()),
            Some(Token::Word(word)) => match word.as_str() {
                "true" => Node::Literal(true.into()),
                "false" => Node::Literal(false.into()),
                "null" => Node::Literal(Value::Null),
                "new" | "T" => {
                    let instead = "write a literal such as `1.50` or `'PAID'`";
                    return Err(self.error(format!("`{word}` is not supported: {instead}")));
                }
                "instanceof" | "matches" | "between" => {
                    return Err(self.error(format!("`{word}` is not supported")));
                }
                name => Node::Name(name.into()),
            },
            Some(Token::Symbol(symbol)) => {
                return Err(self.error(format!("unexpected `{symbol}`")));
            }
            None => return Err(self.error("unexpected end of the expression")),
        };
        self.next += 1;
        if matches!(
            (&node, self.peek()),
            (Node::Name(_), Some(Token::Symbol("(")))
        ) {
            return Err(self.error("functions are not supported"));
        }
        Ok((node, 1))
    }
}

/// Maximum size of a compiled pattern. Matching time is proportional to this size times the input
/// length.
const PATTERN_BYTES_MAX: usize = 1 << 16;
/// Number of comparison operators. It identifies their precedence level, which CEL's `in` shares.
const RELATIONS: usize = 6;
const IN: &[(&str, &str, Operator)] = &[("", "in", Operator::In)];

/// Binary operators from lowest to highest precedence, each with its symbol and its SpEL keyword.
const LEVELS: &[&[(&str, &str, Operator)]] = &[
    &[("||", "or", Operator::Or)],
    &[("&&", "and", Operator::And)],
    &[
        ("==", "eq", Operator::Equal),
        ("!=", "ne", Operator::Unequal),
        ("<", "lt", Operator::Less),
        ("<=", "le", Operator::LessOrEqual),
        (">", "gt", Operator::Greater),
        (">=", "ge", Operator::GreaterOrEqual),
    ],
    &[("+", "+", Operator::Plus), ("-", "-", Operator::Minus)],
    &[
        ("*", "*", Operator::Times),
        ("/", "div", Operator::Divided),
        ("%", "mod", Operator::Modulo),
    ],
];
