//! Recursive-descent parser for expressions.
//!
//! Every recursion counts toward the depth limit. So do operator chains, because `a + a + ...`
//! builds a left-deep tree.

use super::lex::{ParseError, Token, tokenize};
use super::node::{Method, Node, Operator, SelectionKind};
use super::{DEPTH_MAX, Dialect, Language};
use regex_lite::RegexBuilder;
use serde_json::Value;

pub(super) fn parse_expression(text: &str, language: Language) -> Result<Node, ParseError> {
    let mode = match language.dialect {
        Dialect::Spring => Mode::Spring,
        Dialect::Cel => Mode::Cel,
    };
    let mut parser = Parser::new(text, mode, language.has_java)?;
    let node = parser.parse_conditional(0)?.0;
    parser.expect_end()?;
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
pub(super) type NodeWithDepth = (Node, usize);

impl Parser {
    pub fn new(text: &str, mode: Mode, has_java: bool) -> Result<Self, ParseError> {
        Ok(Self {
            tokens: tokenize(text, mode == Mode::Cel)?,
            next: 0,
            end: text.len(),
            mode,
            has_java,
        })
    }

    pub fn position(&self) -> usize {
        self.next
    }

    pub fn rewind_to(&mut self, position: usize) {
        self.next = position;
    }

    pub fn is_at_end(&self) -> bool {
        self.next == self.tokens.len()
    }

    pub fn expect_end(&self) -> Result<(), ParseError> {
        if self.is_at_end() {
            return Ok(());
        }
        Err(self.error("expected the end of the expression"))
    }

    pub fn error(&self, message: impl Into<String>) -> ParseError {
        let position = self
            .tokens
            .get(self.next)
            .map_or(self.end, |(position, _)| *position);
        ParseError::new(position, message)
    }

    pub fn peek(&self) -> Option<&Token> {
        self.tokens.get(self.next).map(|(_, token)| token)
    }

    pub fn take_symbol(&mut self, symbol: &str) -> bool {
        let found = matches!(self.peek(), Some(Token::Symbol(next)) if *next == symbol);
        self.next += usize::from(found);
        found
    }

    pub fn expect(&mut self, symbol: &str) -> Result<(), ParseError> {
        if self.take_symbol(symbol) {
            return Ok(());
        }
        Err(self.error(format!("expected `{symbol}`")))
    }

    pub fn take_word(&mut self, word: &str) -> bool {
        let found = matches!(self.peek(), Some(Token::Word(next)) if next == word);
        self.next += usize::from(found);
        found
    }

    pub fn expect_word(&mut self) -> Result<String, ParseError> {
        let Some(Token::Word(word)) = self.peek() else {
            return Err(self.error("expected a name"));
        };
        let word = word.clone();
        self.next += 1;
        Ok(word)
    }

    pub(super) fn check_depth(&self, depth: usize) -> Result<usize, ParseError> {
        if depth > DEPTH_MAX {
            let message = format!("the expression is nested more than {DEPTH_MAX} levels deep");
            return Err(self.error(message));
        }
        Ok(depth)
    }

    /// Parses a conditional expression. `outer_depth` is the current nesting depth.
    pub fn parse_conditional(&mut self, outer_depth: usize) -> Result<NodeWithDepth, ParseError> {
        self.check_depth(outer_depth)?;
        let (condition, depth) = self.parse_binary(outer_depth + 1, 0)?;

        if self.has_java && self.mode != Mode::Cel && self.take_symbol("?:") {
            let (otherwise, depth_otherwise) = self.parse_conditional(outer_depth + 1)?;
            let depth = self.check_depth(depth.max(depth_otherwise) + 1)?;
            return Ok((Node::Elvis(Box::new([condition, otherwise])), depth));
        }

        if !self.take_symbol("?") {
            return Ok((condition, depth));
        }

        let (then, depth_then) = self.parse_conditional(outer_depth + 1)?;
        self.expect(":")?;
        let (otherwise, depth_otherwise) = self.parse_conditional(outer_depth + 1)?;
        let depth = self.check_depth(depth.max(depth_then).max(depth_otherwise) + 1)?;
        Ok((Node::Either(Box::new([condition, then, otherwise])), depth))
    }

    fn parse_binary(
        &mut self,
        outer_depth: usize,
        level: usize,
    ) -> Result<NodeWithDepth, ParseError> {
        let Some(operators) = PRECEDENCE_LEVELS.get(level) else {
            return self.parse_unary(outer_depth);
        };

        let (mut left, mut depth) = self.parse_binary(outer_depth, level + 1)?;
        while let Some(operator) = self.take_operator(operators)? {
            let (right, depth_right) = self.parse_binary(outer_depth + 1, level + 1)?;
            depth = self.check_depth(depth.max(depth_right) + 1)?;
            left = Node::Binary(operator, Box::new(left), Box::new(right));
        }

        let is_relation =
            operators.len() == RELATION_COUNT && matches!(self.peek(), Some(Token::Word(_)));
        if is_relation && self.has_java && self.mode == Mode::Spring {
            self.parse_relation(left, depth)
        } else {
            Ok((left, depth))
        }
    }

    /// Parses a relational keyword, such as `parse_matches`, after an operand.
    fn parse_relation(&mut self, left: Node, depth: usize) -> Result<NodeWithDepth, ParseError> {
        if self.take_word("matches") {
            return Ok((self.parse_matches(left)?, self.check_depth(depth + 1)?));
        }

        for (word, hint) in [
            ("between", "write `x >= 1 and x <= 5`"),
            (
                "instanceof",
                "compare a property that distinguishes the types",
            ),
        ] {
            if matches!(self.peek(), Some(Token::Word(next)) if next == word) {
                return Err(self.error(format!("`{word}` is not supported: {hint}")));
            }
        }
        Ok((left, depth))
    }

    /// Parses the pattern of `parse_matches`. It must be a string literal, so that an invalid
    /// pattern fails when the definition is loaded. Matching takes time linear in the input.
    fn parse_matches(&mut self, operand: Node) -> Result<Node, ParseError> {
        let Some(Token::Text(pattern)) = self.peek() else {
            return Err(self.error("`matches` requires a quoted pattern"));
        };

        // Anchor the pattern, because Java's `Matcher.matches` matches the whole string.
        let pattern = RegexBuilder::new(&format!("^(?:{pattern})$"))
            .size_limit(PATTERN_BYTES_MAX)
            .build()
            .map_err(|message| {
                self.error(format!(
                    "unsupported pattern (lookaround, backreferences and very large patterns \
                     are not supported): {message}"
                ))
            })?;

        self.next += 1;
        Ok(Node::Matches {
            of: Box::new(operand),
            pattern: Box::new(pattern),
        })
    }

    fn take_operator(
        &mut self,
        candidates: &[(&str, &str, Operator)],
    ) -> Result<Option<Operator>, ParseError> {
        let found = match self.peek() {
            Some(Token::Symbol(symbol)) => {
                candidates.iter().find(|(spelling, ..)| spelling == symbol)
            }
            Some(Token::Word(word)) if self.mode == Mode::Spring => candidates
                .iter()
                .find(|(_, spelling, _)| spelling.eq_ignore_ascii_case(word)),
            Some(Token::Word(word)) if self.mode == Mode::Cel && word == "in" => {
                IN.iter().find(|_| candidates.len() == RELATION_COUNT)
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

    fn parse_unary(&mut self, outer_depth: usize) -> Result<NodeWithDepth, ParseError> {
        self.check_depth(outer_depth)?;
        let is_negated = self.take_symbol("!")
            || self.mode == Mode::Spring
                && matches!(self.peek(), Some(Token::Word(word)) if word.eq_ignore_ascii_case("not"))
                && self.skip_token();

        if is_negated {
            let (node, depth) = self.parse_unary(outer_depth + 1)?;
            return Ok((Node::Not(Box::new(node)), self.check_depth(depth + 1)?));
        }

        if self.take_symbol("-") {
            let (node, depth) = self.parse_unary(outer_depth + 1)?;
            return Ok((Node::Minus(Box::new(node)), self.check_depth(depth + 1)?));
        }

        if self.mode != Mode::Cel && self.take_symbol("+") {
            return self.parse_unary(outer_depth + 1);
        }
        self.parse_postfix(outer_depth)
    }

    fn skip_token(&mut self) -> bool {
        self.next += 1;
        true
    }

    /// Parses a primary expression and the indexes, selections, projections, properties and method
    /// calls that follow it.
    fn parse_postfix(&mut self, outer_depth: usize) -> Result<NodeWithDepth, ParseError> {
        // An expression that starts with a method call applies it to `#this`, without a dot.
        let mut lacks_dot = self.starts_with_method_call();
        let (mut node, mut depth) = if lacks_dot {
            (Node::This, 1)
        } else {
            self.parse_primary(outer_depth)?
        };

        loop {
            let inner_depth;
            if self.take_symbol("[") {
                let index;
                (index, inner_depth) = self.parse_until_bracket(outer_depth)?;
                node = Node::Index {
                    of: Box::new(node),
                    index,
                };
            } else if let Some(which) = self.take_selection_start() {
                let predicate;
                (predicate, inner_depth) = self.parse_until_bracket(outer_depth)?;
                node = Node::Select {
                    of: Box::new(node),
                    predicate,
                    which,
                };
            } else if self.has_java && self.mode == Mode::Spring && self.take_symbol(".![") {
                let expression;
                (expression, inner_depth) = self.parse_until_bracket(outer_depth)?;
                node = Node::Project {
                    of: Box::new(node),
                    expression,
                };
            } else if lacks_dot || matches!(self.peek(), Some(Token::Symbol("." | "?."))) {
                let has_dot = !std::mem::take(&mut lacks_dot);
                (node, inner_depth) = self.parse_member(node, has_dot, outer_depth)?;
            } else {
                return Ok((node, depth));
            }

            depth = self.check_depth(depth.max(inner_depth) + 1)?;
        }
    }

    /// Parses the expression after an opening bracket, and the closing bracket. Returns it with its
    /// depth.
    fn parse_until_bracket(
        &mut self,
        outer_depth: usize,
    ) -> Result<(Box<Node>, usize), ParseError> {
        let (node, depth) = self.parse_conditional(outer_depth + 1)?;
        self.expect("]")?;
        Ok((Box::new(node), depth))
    }

    /// Parses a property or a method call of `target`. Returns it with the depth of its arguments.
    fn parse_member(
        &mut self,
        target: Node,
        has_dot: bool,
        outer_depth: usize,
    ) -> Result<(Node, usize), ParseError> {
        let safe = self.peek() == Some(&Token::Symbol("?."));
        if safe && self.mode == Mode::Cel {
            return Err(self.error("`?.` is not valid in CEL"));
        }
        self.next += usize::from(has_dot);
        if self.mode == Mode::Spring && self.take_symbol("[") {
            return Err(self.error("`.[` is not valid here: write `[`"));
        }

        let of = Box::new(target);
        let name = self.expect_word()?;
        if !self.take_symbol("(") {
            let name = name.into();
            return Ok((Node::Property { of, name, safe }, 0));
        }

        let (arguments, arguments_depth) = self.parse_arguments(outer_depth + 1, ")")?;
        // A getter reads the property of its name.
        if let Some(name) = self.getter_property(&name, arguments.len()) {
            let name = name.into();
            return Ok((Node::Property { of, name, safe }, 0));
        }

        let method = self.resolve_method(&name, arguments.len())?;
        Ok((
            Node::Call {
                of,
                method,
                arguments,
                safe,
            },
            arguments_depth,
        ))
    }

    /// Returns whether a bare call such as `isSuccess()` follows, which is a method of `#this`.
    fn starts_with_method_call(&self) -> bool {
        let name =
            |token: &Token| matches!(token, Token::Word(word) if word != "new" && word != "T");
        let next = self.tokens.get(self.next + 1).map(|(_, token)| token);
        self.has_java
            && self.mode == Mode::Spring
            && next == Some(&Token::Symbol("("))
            && self.peek().is_some_and(name)
    }

    fn resolve_method(&self, name: &str, arguments: usize) -> Result<Method, ParseError> {
        let method = match self.mode {
            Mode::Cel => Method::lookup_cel(name, arguments),
            _ => Method::lookup(name, arguments)
                .or_else(|| Method::lookup_extended(name, arguments).filter(|_| self.has_java)),
        };

        method.ok_or_else(|| {
            let hint = match (arguments, name) {
                (0, "getClass") => String::new(),
                _ if self.mode == Mode::Cel => String::new(),
                (0, name) => format!("; to read a field, write `.{name}`"),
                _ => "; call it from a ServiceTask and use the task's Output".to_owned(),
            };
            self.error(format!(
                "unknown method `{name}` with {arguments} arguments{hint}"
            ))
        })
    }

    /// Parses the start of a selection: `.?[`, `.^[` or `.$[`.
    fn take_selection_start(&mut self) -> Option<SelectionKind> {
        if self.mode == Mode::Cel {
            return None;
        }
        if self.take_symbol(".?[") {
            return Some(SelectionKind::All);
        }
        let is_extended = self.has_java && self.mode == Mode::Spring;
        if is_extended && self.take_symbol(".^[") {
            return Some(SelectionKind::First);
        }
        (is_extended && self.take_symbol(".$[")).then_some(SelectionKind::Last)
    }

    /// Returns the property that a getter such as `getCode()` or `isSuccess()` reads.
    fn getter_property(&self, name: &str, arguments: usize) -> Option<String> {
        let is_known = Method::lookup(name, arguments).is_some() || name == "getClass";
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

    pub(super) fn parse_arguments(
        &mut self,
        outer_depth: usize,
        end: &str,
    ) -> Result<(Vec<Node>, usize), ParseError> {
        let mut arguments = Vec::new();
        let mut deepest = 0;

        if self.take_symbol(end) {
            return Ok((arguments, deepest));
        }

        loop {
            let (argument, depth) = self.parse_conditional(outer_depth)?;
            arguments.push(argument);
            deepest = deepest.max(depth);
            if self.take_symbol(end) {
                return Ok((arguments, deepest));
            }
            self.expect(",")?;
        }
    }

    /// Parses an expression in parentheses, a list, a variable, a literal or a name.
    fn parse_primary(&mut self, outer_depth: usize) -> Result<NodeWithDepth, ParseError> {
        if self.take_symbol("(") {
            let inner = self.parse_conditional(outer_depth + 1)?;
            self.expect(")")?;
            return Ok(inner);
        }

        if self.mode == Mode::Cel
            && let Some(primary) = self.parse_cel_primary(outer_depth)?
        {
            return Ok(primary);
        }

        if self.has_java && self.mode == Mode::Spring && self.take_symbol("{") {
            let (parts, depth) = self.parse_arguments(outer_depth + 1, "}")?;
            return Ok((Node::List(parts), self.check_depth(depth + 1)?));
        }

        if self.mode == Mode::Spring && self.take_symbol("#") {
            let node = match self.expect_word()?.as_str() {
                "root" => Node::Root,
                "this" => Node::This,
                // Seata defines no other variables, and Spring evaluates an undefined one to null.
                _ => Node::Literal(Value::Null),
            };
            return Ok((node, 1));
        }

        // A leading `[` indexes `#this`. The caller consumes it.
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
                    let hint = "write a literal such as `1.50` or `'PAID'`";
                    return Err(self.error(format!("`{word}` is not supported: {hint}")));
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
const RELATION_COUNT: usize = 6;
const IN: &[(&str, &str, Operator)] = &[("", "in", Operator::In)];

/// Binary operators from lowest to highest precedence, each with its symbol and its SpEL keyword.
const PRECEDENCE_LEVELS: &[&[(&str, &str, Operator)]] = &[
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
