//! Recursive-descent parser of filter expressions.
//!
//! The operators, from the lowest precedence to the highest:
//! 1. `OR`
//! 2. `AND`
//! 3. `=`, `<>`, `IS [NOT] NULL`
//! 4. `<`, `<=`, `>`, `>=`, `[NOT] BETWEEN`, `[NOT] IN`, `[NOT] CONTAINS` and its variants
//! 5. the prefixes `+`, `-` and `NOT`

use std::collections::BTreeSet;

use super::lexer::{self, Token};
use super::{DEPTH_MAX, ExpressionNode, NodeKind, SyntaxError};

type ParseResult = Result<ExpressionNode, SyntaxError>;

pub(super) fn parse_expression(text: &str) -> ParseResult {
    let mut parser = FilterParser {
        text,
        token: Token::End,
        offset: 0,
        end: 0,
        depth: 0,
    };
    parser.advance()?;
    let node = parser.parse_or()?;
    parser.expect(Token::End, "an operator or the end of the expression")?;
    check_condition(node, 0)
}

struct FilterParser<'a> {
    text: &'a str,
    /// The next token, which starts at `offset` and ends at `end`.
    token: Token<'a>,
    offset: usize,
    end: usize,
    /// Number of enclosing parentheses and prefix operators.
    depth: usize,
}

impl FilterParser<'_> {
    fn advance(&mut self) -> Result<(), SyntaxError> {
        (self.token, self.offset, self.end) = lexer::next_token(self.text, self.end)?;
        Ok(())
    }

    /// Consumes the next token if it is `token`.
    fn accept(&mut self, token: Token<'_>) -> Result<bool, SyntaxError> {
        let is_next = self.token == token;
        if is_next {
            self.advance()?;
        }
        Ok(is_next)
    }

    fn expect(&mut self, token: Token<'_>, expected: &'static str) -> Result<(), SyntaxError> {
        if self.accept(token)? {
            Ok(())
        } else {
            Err(self.expected_error(expected))
        }
    }

    fn expected_error(&self, expected: &'static str) -> SyntaxError {
        let offset = self.offset;
        SyntaxError::Expected { offset, expected }
    }

    fn parse_or(&mut self) -> ParseResult {
        self.parse_sequence(Token::Or, Self::parse_and, NodeKind::Or)
    }

    fn parse_and(&mut self) -> ParseResult {
        self.parse_sequence(Token::And, Self::parse_equality, NodeKind::And)
    }

    /// Parses operands that are separated by `operator` into one node.
    fn parse_sequence(
        &mut self,
        operator: Token<'_>,
        operand: fn(&mut Self) -> ParseResult,
        kind: fn(Vec<ExpressionNode>) -> NodeKind,
    ) -> ParseResult {
        let start = self.offset;
        let first = operand(self)?;
        if self.token != operator {
            return Ok(first);
        }

        let mut operands = vec![check_condition(first, start)?];
        while self.accept(operator)? {
            let offset = self.offset;
            operands.push(check_condition(operand(self)?, offset)?);
        }
        build_node(kind(operands), start)
    }

    fn parse_equality(&mut self) -> ParseResult {
        let mut left = self.parse_comparison()?;
        loop {
            let operator = self.token;
            let offset = self.offset;
            let (kind, is_negated) = match operator {
                Token::Equal | Token::NotEqual => {
                    self.advance()?;
                    let kind = build_equality(left, self.parse_comparison()?, offset)?;
                    (kind, operator == Token::NotEqual)
                }
                Token::Is => {
                    self.advance()?;
                    let is_negated = self.accept(Token::Not)?;
                    self.expect(Token::Null, "NULL")?;
                    (NodeKind::IsNull(Box::new(left)), is_negated)
                }
                _ => return Ok(left),
            };

            left = build_node(kind, offset)?;
            if is_negated {
                left = build_node(NodeKind::Not(Box::new(left)), offset)?;
            }
        }
    }

    fn parse_comparison(&mut self) -> ParseResult {
        let mut left = self.parse_unary()?;
        loop {
            let offset = self.offset;
            let is_negated = self.accept(Token::Not)?;

            let kind = match self.token {
                Token::Compare(comparison) if !is_negated => {
                    self.advance()?;
                    NodeKind::Compare(
                        comparison,
                        check_numeric_operands([left, self.parse_unary()?], offset)?,
                    )
                }
                Token::Between => self.parse_between(left, is_negated)?,
                Token::In => self.parse_in_list(left, is_negated)?,
                Token::Search(anchor) => {
                    self.advance()?;
                    NodeKind::Search {
                        operand: Box::new(left),
                        anchor,
                        pattern: self.parse_string()?,
                        is_negated,
                    }
                }
                _ if is_negated => {
                    return Err(
                        self.expected_error("BETWEEN, IN, CONTAINS, STARTSWITH or ENDSWITH")
                    );
                }
                _ => return Ok(left),
            };

            left = build_node(kind, offset)?;
        }
    }

    fn parse_between(
        &mut self,
        value: ExpressionNode,
        is_negated: bool,
    ) -> Result<NodeKind, SyntaxError> {
        let offset = self.offset;
        self.advance()?;
        let low = self.parse_unary()?;
        self.expect(Token::And, "AND")?;
        let high = self.parse_unary()?;

        if let (NodeKind::Number(low), NodeKind::Number(high)) = (&low.kind, &high.kind)
            && low.compare(*high).is_gt()
            && !is_negated
        {
            let rule = "the lower bound must not exceed the upper bound";
            return Err(SyntaxError::Operand { offset, rule });
        }

        Ok(NodeKind::Between {
            operands: check_numeric_operands([value, low, high], offset)?,
            is_negated,
        })
    }

    fn parse_in_list(
        &mut self,
        left: ExpressionNode,
        is_negated: bool,
    ) -> Result<NodeKind, SyntaxError> {
        let NodeKind::Property(property) = left.kind else {
            let offset = self.offset;
            let rule = "IN must follow a property name";
            return Err(SyntaxError::Operand { offset, rule });
        };

        self.advance()?;
        self.expect(Token::Open, "'('")?;
        let mut values = BTreeSet::from([self.parse_string()?]);
        while self.accept(Token::Comma)? {
            values.insert(self.parse_string()?);
        }
        self.expect(Token::Close, "',' or ')'")?;

        Ok(NodeKind::In {
            property,
            values,
            is_negated,
        })
    }

    fn parse_string(&mut self) -> Result<String, SyntaxError> {
        let Token::String(quoted) = self.token else {
            return Err(self.expected_error("a string in single quotes"));
        };
        self.advance()?;
        Ok(quoted.replace("''", "'"))
    }

    fn parse_unary(&mut self) -> ParseResult {
        let offset = self.offset;
        let kind = match self.token {
            Token::Plus => return self.parse_nested(Self::parse_unary),
            Token::Open => {
                let inner = self.parse_nested(Self::parse_or)?;
                self.expect(Token::Close, "an operator or ')'")?;
                return Ok(inner);
            }
            Token::Minus => NodeKind::Negate(Box::new(self.parse_nested(Self::parse_unary)?)),
            Token::Not => NodeKind::Not(Box::new(check_condition(
                self.parse_nested(Self::parse_unary)?,
                offset,
            )?)),
            Token::String(_) => NodeKind::String(self.parse_string()?),
            _ => self.parse_atom()?,
        };
        build_node(kind, offset)
    }

    fn parse_atom(&mut self) -> Result<NodeKind, SyntaxError> {
        let kind = match self.token {
            Token::Identifier(name) => NodeKind::Property(name.to_owned()),
            Token::Number(number) => NodeKind::Number(number),
            Token::Boolean(value) => NodeKind::Boolean(value),
            Token::Null => NodeKind::Null,
            _ => return Err(self.expected_error("a property name, a literal or '('")),
        };
        self.advance()?;
        Ok(kind)
    }

    /// Consumes a prefix operator or an opening parenthesis, and parses what it encloses.
    fn parse_nested(&mut self, inner: fn(&mut Self) -> ParseResult) -> ParseResult {
        if self.depth == DEPTH_MAX {
            return Err(SyntaxError::TooDeep(self.offset));
        }
        self.advance()?;
        self.depth += 1;
        let parsed = inner(self);
        self.depth -= 1;
        parsed
    }
}

/// Builds a node and checks its height. A chain such as `a = b = c` makes the tree deeper without
/// any recursion in the parser.
fn build_node(kind: NodeKind, offset: usize) -> ParseResult {
    let operands: &[ExpressionNode] = match &kind {
        NodeKind::Null
        | NodeKind::Boolean(_)
        | NodeKind::Number(_)
        | NodeKind::String(_)
        | NodeKind::Property(_)
        | NodeKind::In { .. } => &[],
        NodeKind::Negate(operand)
        | NodeKind::Not(operand)
        | NodeKind::IsNull(operand)
        | NodeKind::Search { operand, .. } => std::slice::from_ref(operand),
        NodeKind::And(operands) | NodeKind::Or(operands) => operands,
        NodeKind::Equal(operands) | NodeKind::Compare(_, operands) => &**operands,
        NodeKind::Between { operands, .. } => &**operands,
    };

    let height = 1 + operands
        .iter()
        .map(|operand| operand.height)
        .max()
        .unwrap_or(0);
    if height > DEPTH_MAX {
        return Err(SyntaxError::TooDeep(offset));
    }
    Ok(ExpressionNode { kind, height })
}

/// Checks that a node can be used as a truth value.
fn check_condition(node: ExpressionNode, offset: usize) -> ParseResult {
    match node.kind {
        NodeKind::Number(_) | NodeKind::String(_) | NodeKind::Negate(_) => {
            Err(SyntaxError::Expected {
                offset,
                expected: "a condition",
            })
        }
        _ => Ok(node),
    }
}

/// Checks the operands of an operator that compares by order.
fn check_numeric_operands<const N: usize>(
    operands: [ExpressionNode; N],
    offset: usize,
) -> Result<Box<[ExpressionNode; N]>, SyntaxError> {
    let is_numeric = |operand: &ExpressionNode| {
        matches!(
            operand.kind,
            NodeKind::Number(_) | NodeKind::Property(_) | NodeKind::Negate(_)
        )
    };
    if operands.iter().all(is_numeric) {
        Ok(Box::new(operands))
    } else {
        let rule = "only numbers and properties can be compared by order";
        Err(SyntaxError::Operand { offset, rule })
    }
}

fn build_equality(
    left: ExpressionNode,
    right: ExpressionNode,
    offset: usize,
) -> Result<NodeKind, SyntaxError> {
    let rule = match (&left.kind, &right.kind) {
        (NodeKind::Null, _) | (_, NodeKind::Null) => {
            "use IS NULL or IS NOT NULL to compare with NULL"
        }
        (NodeKind::Boolean(_), NodeKind::Number(_) | NodeKind::String(_)) => {
            "TRUE and FALSE cannot be compared with a number or a string"
        }
        _ => return Ok(NodeKind::Equal(Box::new([left, right]))),
    };
    Err(SyntaxError::Operand { offset, rule })
}
