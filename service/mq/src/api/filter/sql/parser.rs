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
use super::{DEPTH_MAX, Kind, Node, SyntaxError};

type Parsed = Result<Node, SyntaxError>;

pub(super) fn parse(text: &str) -> Parsed {
    let mut parser = Parser {
        text,
        token: Token::End,
        offset: 0,
        end: 0,
        depth: 0,
    };
    parser.advance()?;
    let node = parser.or()?;
    parser.expect(Token::End, "an operator or the end of the expression")?;
    condition(node, 0)
}

struct Parser<'a> {
    text: &'a str,
    /// The next token, which starts at `offset` and ends at `end`.
    token: Token<'a>,
    offset: usize,
    end: usize,
    /// Number of enclosing parentheses and prefix operators.
    depth: usize,
}

impl Parser<'_> {
    fn advance(&mut self) -> Result<(), SyntaxError> {
        (self.token, self.offset, self.end) = lexer::next(self.text, self.end)?;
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
            Err(self.expected(expected))
        }
    }

    fn expected(&self, expected: &'static str) -> SyntaxError {
        let offset = self.offset;
        SyntaxError::Expected { offset, expected }
    }

    fn or(&mut self) -> Parsed {
        self.sequence(Token::Or, Self::and, Kind::Or)
    }

    fn and(&mut self) -> Parsed {
        self.sequence(Token::And, Self::equality, Kind::And)
    }

    /// Parses operands that are separated by `operator` into one node.
    fn sequence(
        &mut self,
        operator: Token<'_>,
        operand: fn(&mut Self) -> Parsed,
        kind: fn(Vec<Node>) -> Kind,
    ) -> Parsed {
        let start = self.offset;
        let first = operand(self)?;
        if self.token != operator {
            return Ok(first);
        }
        let mut operands = vec![condition(first, start)?];
        while self.accept(operator)? {
            let offset = self.offset;
            operands.push(condition(operand(self)?, offset)?);
        }
        node(kind(operands), start)
    }

    fn equality(&mut self) -> Parsed {
        let mut left = self.comparison()?;
        loop {
            let (operator, offset) = (self.token, self.offset);
            let (kind, is_negated) = match operator {
                Token::Equal | Token::NotEqual => {
                    self.advance()?;
                    let kind = equal(left, self.comparison()?, offset)?;
                    (kind, operator == Token::NotEqual)
                }
                Token::Is => {
                    self.advance()?;
                    let is_negated = self.accept(Token::Not)?;
                    self.expect(Token::Null, "NULL")?;
                    (Kind::IsNull(Box::new(left)), is_negated)
                }
                _ => return Ok(left),
            };
            left = node(kind, offset)?;
            if is_negated {
                left = node(Kind::Not(Box::new(left)), offset)?;
            }
        }
    }

    fn comparison(&mut self) -> Parsed {
        let mut left = self.unary()?;
        loop {
            let offset = self.offset;
            let is_negated = self.accept(Token::Not)?;
            let kind = match self.token {
                Token::Compare(comparison) if !is_negated => {
                    self.advance()?;
                    Kind::Compare(comparison, numeric([left, self.unary()?], offset)?)
                }
                Token::Between => self.between(left, is_negated)?,
                Token::In => self.list(left, is_negated)?,
                Token::Search(anchor) => {
                    self.advance()?;
                    Kind::Search {
                        operand: Box::new(left),
                        anchor,
                        pattern: self.string()?,
                        is_negated,
                    }
                }
                _ if is_negated => {
                    return Err(self.expected("BETWEEN, IN, CONTAINS, STARTSWITH or ENDSWITH"));
                }
                _ => return Ok(left),
            };
            left = node(kind, offset)?;
        }
    }

    fn between(&mut self, value: Node, is_negated: bool) -> Result<Kind, SyntaxError> {
        let offset = self.offset;
        self.advance()?;
        let low = self.unary()?;
        self.expect(Token::And, "AND")?;
        let high = self.unary()?;
        if let (Kind::Number(low), Kind::Number(high)) = (&low.kind, &high.kind)
            && low.compare(*high).is_gt()
            && !is_negated
        {
            let rule = "the lower bound must not exceed the upper bound";
            return Err(SyntaxError::Operand { offset, rule });
        }
        Ok(Kind::Between {
            operands: numeric([value, low, high], offset)?,
            is_negated,
        })
    }

    fn list(&mut self, left: Node, is_negated: bool) -> Result<Kind, SyntaxError> {
        let Kind::Property(property) = left.kind else {
            let (offset, rule) = (self.offset, "IN must follow a property name");
            return Err(SyntaxError::Operand { offset, rule });
        };
        self.advance()?;
        self.expect(Token::Open, "'('")?;
        let mut values = BTreeSet::from([self.string()?]);
        while self.accept(Token::Comma)? {
            values.insert(self.string()?);
        }
        self.expect(Token::Close, "',' or ')'")?;
        Ok(Kind::In {
            property,
            values,
            is_negated,
        })
    }

    fn string(&mut self) -> Result<String, SyntaxError> {
        let Token::String(quoted) = self.token else {
            return Err(self.expected("a string in single quotes"));
        };
        self.advance()?;
        Ok(quoted.replace("''", "'"))
    }

    fn unary(&mut self) -> Parsed {
        let offset = self.offset;
        let kind = match self.token {
            Token::Plus => return self.nested(Self::unary),
            Token::Open => {
                let inner = self.nested(Self::or)?;
                self.expect(Token::Close, "an operator or ')'")?;
                return Ok(inner);
            }
            Token::Minus => Kind::Negate(Box::new(self.nested(Self::unary)?)),
            Token::Not => Kind::Not(Box::new(condition(self.nested(Self::unary)?, offset)?)),
            Token::String(_) => Kind::String(self.string()?),
            _ => self.atom()?,
        };
        node(kind, offset)
    }

    fn atom(&mut self) -> Result<Kind, SyntaxError> {
        let kind = match self.token {
            Token::Identifier(name) => Kind::Property(name.to_owned()),
            Token::Number(number) => Kind::Number(number),
            Token::Boolean(value) => Kind::Boolean(value),
            Token::Null => Kind::Null,
            _ => return Err(self.expected("a property name, a literal or '('")),
        };
        self.advance()?;
        Ok(kind)
    }

    /// Consumes a prefix operator or an opening parenthesis, and parses what it encloses.
    fn nested(&mut self, inner: fn(&mut Self) -> Parsed) -> Parsed {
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
fn node(kind: Kind, offset: usize) -> Parsed {
    let operands: &[Node] = match &kind {
        Kind::Null
        | Kind::Boolean(_)
        | Kind::Number(_)
        | Kind::String(_)
        | Kind::Property(_)
        | Kind::In { .. } => &[],
        Kind::Negate(operand)
        | Kind::Not(operand)
        | Kind::IsNull(operand)
        | Kind::Search { operand, .. } => std::slice::from_ref(operand),
        Kind::And(operands) | Kind::Or(operands) => operands,
        Kind::Equal(operands) | Kind::Compare(_, operands) => &**operands,
        Kind::Between { operands, .. } => &**operands,
    };
    let height = 1 + operands.iter().map(|it| it.height).max().unwrap_or(0);
    if height > DEPTH_MAX {
        return Err(SyntaxError::TooDeep(offset));
    }
    Ok(Node { kind, height })
}

/// Checks that a node can be used as a truth value.
fn condition(node: Node, offset: usize) -> Parsed {
    match node.kind {
        Kind::Number(_) | Kind::String(_) | Kind::Negate(_) => Err(SyntaxError::Expected {
            offset,
            expected: "a condition",
        }),
        _ => Ok(node),
    }
}

/// Checks the operands of an operator that compares by order.
fn numeric<const N: usize>(
    operands: [Node; N],
    offset: usize,
) -> Result<Box<[Node; N]>, SyntaxError> {
    let is_numeric = |it: &Node| {
        matches!(
            it.kind,
            Kind::Number(_) | Kind::Property(_) | Kind::Negate(_)
        )
    };
    if operands.iter().all(is_numeric) {
        Ok(Box::new(operands))
    } else {
        let rule = "only numbers and properties can be compared by order";
        Err(SyntaxError::Operand { offset, rule })
    }
}

fn equal(left: Node, right: Node, offset: usize) -> Result<Kind, SyntaxError> {
    let rule = match (&left.kind, &right.kind) {
        (Kind::Null, _) | (_, Kind::Null) => "use IS NULL or IS NOT NULL to compare with NULL",
        (Kind::Boolean(_), Kind::Number(_) | Kind::String(_)) => {
            "TRUE and FALSE cannot be compared with a number or a string"
        }
        _ => return Ok(Kind::Equal(Box::new([left, right]))),
    };
    Err(SyntaxError::Operand { offset, rule })
}
