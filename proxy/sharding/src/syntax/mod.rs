//! MySQL parser. Syntax trees refer to tokens by index, so one tree serves all statements that
//! differ only in their literals.

mod aggregate;
mod case;
mod clauses;
mod definition;
mod expression;
mod query;
mod session;
mod tree;
mod write;

use crate::Rejection;
use crate::lexer::{Lexed, TokenKind};

pub(crate) use aggregate::{has_aggregate, has_distinct_aggregate, has_window};
pub(crate) use clauses::{Clause, ForeignKey, renamed_tables};
pub(crate) use session::parse_session_command;
pub(crate) use tree::*;

/// Maximum nesting depth of parentheses and subqueries. Each level uses several kilobytes of stack.
const DEPTH_MAX: u32 = 60;

pub(crate) struct Parser<'a> {
    pub lexed: &'a Lexed<'a>,
    pub position: TokenIndex,
    depth: u32,
}

/// Parses a statement that is not a session command.
pub(crate) fn parse_statement(lexed: &Lexed<'_>) -> Result<Statement, Rejection> {
    let mut parser = Parser {
        lexed,
        position: 0,
        depth: 0,
    };
    let statement = parser.parse_any_statement()?;
    if parser.position == lexed.tokens.len() {
        Ok(statement)
    } else {
        Err(parser.unexpected_token())
    }
}

impl<'a> Parser<'a> {
    fn parse_any_statement(&mut self) -> Result<Statement, Rejection> {
        let word = self.lexed.text(self.position).to_ascii_uppercase();
        match &*word {
            b"SELECT" | b"WITH" | b"(" => Ok(Statement::Query(self.parse_query()?)),
            b"INSERT" | b"REPLACE" => Ok(Statement::Insert(self.parse_insert()?)),
            b"UPDATE" => Ok(Statement::Update(self.parse_update()?)),
            b"DELETE" => Ok(Statement::Delete(self.parse_delete()?)),
            b"SHOW" => Ok(Statement::Inspect(self.parse_show()?)),
            b"EXPLAIN" | b"DESCRIBE" | b"DESC" => self.parse_explain(),
            _ => Ok(Statement::Define(self.parse_definition()?)),
        }
    }

    pub(crate) fn unexpected_token(&self) -> Rejection {
        self.lexed.syntax_error(self.position)
    }

    fn next_is(&self, word: &str) -> bool {
        self.lexed.token_is(self.position, word)
    }

    fn lookahead_is(&self, ahead: usize, word: &str) -> bool {
        self.lexed.token_is(self.position + ahead, word)
    }

    fn accept(&mut self, word: &str) -> bool {
        let is_next = self.next_is(word);
        self.position += usize::from(is_next);
        is_next
    }

    /// Consumes the next token if it is one of `words`, and returns whether it did.
    fn accept_any(&mut self, words: &[&str]) -> bool {
        words.iter().any(|word| self.accept(word))
    }

    fn expect(&mut self, word: &str) -> Result<(), Rejection> {
        if self.accept(word) {
            Ok(())
        } else {
            Err(self.unexpected_token())
        }
    }

    fn next_kind(&self) -> Option<TokenKind> {
        self.lexed.kind(self.position)
    }

    /// Parses a quoted or unquoted identifier.
    fn parse_name(&mut self) -> Result<TokenIndex, Rejection> {
        match self.next_kind() {
            Some(TokenKind::Word | TokenKind::Name) => {
                self.position += 1;
                Ok(self.position - 1)
            }
            _ => Err(self.unexpected_token()),
        }
    }

    /// Parses `name` or `database.name`.
    fn parse_table_name(&mut self) -> Result<TableName, Rejection> {
        if self.next_kind() == Some(TokenKind::Word) && is_reserved(self.lexed.text(self.position))
        {
            return Err(self.unexpected_token());
        }
        let name = self.parse_name()?;
        if self.accept(".") {
            Ok(TableName {
                database: Some(name),
                name: self.parse_name()?,
            })
        } else {
            Ok(TableName {
                database: None,
                name,
            })
        }
    }

    /// Parses an optional alias: `AS name`, or a name that is not reserved. A string literal is
    /// accepted if `may_be_text` is set.
    fn parse_alias(&mut self, may_be_text: bool) -> Result<Option<TokenIndex>, Rejection> {
        let has_as = self.accept("AS");
        let is_alias = match self.next_kind() {
            Some(TokenKind::Name) => true,
            Some(TokenKind::Text) => may_be_text,
            Some(TokenKind::Word) => has_as || !is_reserved(self.lexed.text(self.position)),
            _ => false,
        };

        match (is_alias, has_as) {
            (true, _) => {
                self.position += 1;
                Ok(Some(self.position - 1))
            }
            (false, true) => Err(self.unexpected_token()),
            (false, false) => Ok(None),
        }
    }

    /// Parses a list of names such as `(a, b)`.
    fn parse_name_list(&mut self) -> Result<Vec<TokenIndex>, Rejection> {
        self.expect("(")?;
        let mut names = Vec::new();
        while !self.accept(")") {
            if !names.is_empty() {
                self.expect(",")?;
            }
            names.push(self.parse_name()?);
        }
        Ok(names)
    }

    /// Skips past the `)` that matches the preceding `(`.
    fn skip_parentheses(&mut self) -> Result<(), Rejection> {
        let mut depth = 1u32;
        while depth > 0 {
            match self.lexed.text(self.position) {
                b"(" => depth += 1,
                b")" => depth -= 1,
                b"" => return Err(self.unexpected_token()),
                _ => {}
            }
            self.position += 1;
        }
        Ok(())
    }

    fn parse_nested<T>(
        &mut self,
        parse_inner: impl FnOnce(&mut Self) -> Result<T, Rejection>,
    ) -> Result<T, Rejection> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(Rejection::unsupported(
                format!("the statement nests more than {DEPTH_MAX} levels of parentheses"),
                "Reduce the nesting",
            ));
        }

        let result = parse_inner(self);
        self.depth -= 1;
        result
    }

    fn span_from(&self, from: TokenIndex) -> Span {
        Span {
            from,
            to: self.position,
        }
    }
}

/// Reserved words, which are identifiers only when quoted.
const RESERVED: [&str; 73] = [
    "ALL",
    "AND",
    "ANY",
    "AS",
    "ASC",
    "BETWEEN",
    "BY",
    "CASE",
    "COLLATE",
    "CROSS",
    "DELETE",
    "DESC",
    "DISTINCT",
    "DIV",
    "ELSE",
    "END",
    "EXCEPT",
    "EXISTS",
    "FETCH",
    "FOR",
    "FORCE",
    "FROM",
    "GROUP",
    "HAVING",
    "IGNORE",
    "IN",
    "INNER",
    "INSERT",
    "INTERSECT",
    "INTO",
    "IS",
    "JOIN",
    "LEFT",
    "LIKE",
    "LIMIT",
    "LOCK",
    "MATCH",
    "MINUS",
    "MOD",
    "NATURAL",
    "NOT",
    "NULL",
    "OFFSET",
    "ON",
    "OR",
    "ORDER",
    "OUTER",
    "PARTITION",
    "PROCEDURE",
    "REGEXP",
    "RETURNING",
    "RIGHT",
    "RLIKE",
    "SELECT",
    "SEPARATOR",
    "SET",
    "SOUNDS",
    "STRAIGHT_JOIN",
    "THEN",
    "UNION",
    "UPDATE",
    "USE",
    "USING",
    "VALUES",
    "WHEN",
    "WHERE",
    "WINDOW",
    "WITH",
    "XOR",
    "INTERVAL",
    "DUPLICATE",
    "TABLE",
    "OVER",
];

fn is_reserved(word: &[u8]) -> bool {
    RESERVED
        .iter()
        .any(|reserved| word.eq_ignore_ascii_case(reserved.as_bytes()))
}
