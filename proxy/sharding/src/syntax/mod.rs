//! MySQL parser. Syntax trees refer to tokens by index, so one tree serves all statements that
//! differ only in their literals.

mod aggregate;
mod clauses;
mod definition;
mod expression;
mod query;
mod session;
mod tree;
mod write;

use crate::Rejection;
use crate::lexer::{Kind, Lexed};

pub(crate) use aggregate::{has_aggregate, has_distinct_aggregate, has_window};
pub(crate) use clauses::{Clause, ForeignKey, renamed_tables};
pub(crate) use session::command;
pub(crate) use tree::*;

/// Maximum nesting depth of parentheses and subqueries. Each level uses several kilobytes of stack.
const DEPTH_MAX: u32 = 60;

pub(crate) struct Parser<'a> {
    pub lexed: &'a Lexed<'a>,
    pub at: At,
    depth: u32,
}

/// Parses a statement that is not a session [`command`].
pub(crate) fn parse(lexed: &Lexed<'_>) -> Result<Statement, Rejection> {
    let mut parser = Parser {
        lexed,
        at: 0,
        depth: 0,
    };
    let statement = parser.statement()?;
    if parser.at == lexed.tokens.len() {
        Ok(statement)
    } else {
        Err(parser.unexpected())
    }
}

impl<'a> Parser<'a> {
    fn statement(&mut self) -> Result<Statement, Rejection> {
        let word = self.lexed.text(self.at).to_ascii_uppercase();
        match &*word {
            b"SELECT" | b"WITH" | b"(" => Ok(Statement::Query(self.query()?)),
            b"INSERT" | b"REPLACE" => Ok(Statement::Insert(self.insert()?)),
            b"UPDATE" => Ok(Statement::Update(self.update()?)),
            b"DELETE" => Ok(Statement::Delete(self.delete()?)),
            b"SHOW" => Ok(Statement::Inspect(self.show()?)),
            b"EXPLAIN" | b"DESCRIBE" | b"DESC" => self.explain(),
            _ => Ok(Statement::Define(self.definition()?)),
        }
    }

    pub(crate) fn unexpected(&self) -> Rejection {
        self.lexed.syntax(self.at)
    }

    fn is(&self, word: &str) -> bool {
        self.lexed.is(self.at, word)
    }

    fn is_after(&self, ahead: usize, word: &str) -> bool {
        self.lexed.is(self.at + ahead, word)
    }

    fn takes(&mut self, word: &str) -> bool {
        let is_next = self.is(word);
        self.at += usize::from(is_next);
        is_next
    }

    /// Consumes the next token if it is one of `words`, and returns whether it did.
    fn takes_any(&mut self, words: &[&str]) -> bool {
        words.iter().any(|word| self.takes(word))
    }

    fn needs(&mut self, word: &str) -> Result<(), Rejection> {
        if self.takes(word) {
            Ok(())
        } else {
            Err(self.unexpected())
        }
    }

    fn kind(&self) -> Option<Kind> {
        self.lexed.kind(self.at)
    }

    /// Parses a quoted or unquoted identifier.
    fn name(&mut self) -> Result<At, Rejection> {
        match self.kind() {
            Some(Kind::Word | Kind::Name) => {
                self.at += 1;
                Ok(self.at - 1)
            }
            _ => Err(self.unexpected()),
        }
    }

    /// Parses `name` or `database.name`.
    fn table_name(&mut self) -> Result<TableName, Rejection> {
        if self.kind() == Some(Kind::Word) && is_reserved(self.lexed.text(self.at)) {
            return Err(self.unexpected());
        }
        let name = self.name()?;
        if self.takes(".") {
            Ok(TableName {
                database: Some(name),
                name: self.name()?,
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
    fn alias(&mut self, may_be_text: bool) -> Result<Option<At>, Rejection> {
        let has_as = self.takes("AS");
        let is_alias = match self.kind() {
            Some(Kind::Name) => true,
            Some(Kind::Text) => may_be_text,
            Some(Kind::Word) => has_as || !is_reserved(self.lexed.text(self.at)),
            _ => false,
        };
        match (is_alias, has_as) {
            (true, _) => {
                self.at += 1;
                Ok(Some(self.at - 1))
            }
            (false, true) => Err(self.unexpected()),
            (false, false) => Ok(None),
        }
    }

    /// Parses a list of names such as `(a, b)`.
    fn names(&mut self) -> Result<Vec<At>, Rejection> {
        self.needs("(")?;
        let mut names = Vec::new();
        while !self.takes(")") {
            if !names.is_empty() {
                self.needs(",")?;
            }
            names.push(self.name()?);
        }
        Ok(names)
    }

    /// Skips past the `)` that matches the preceding `(`.
    fn skip_parentheses(&mut self) -> Result<(), Rejection> {
        let mut depth = 1u32;
        while depth > 0 {
            match self.lexed.text(self.at) {
                b"(" => depth += 1,
                b")" => depth -= 1,
                b"" => return Err(self.unexpected()),
                _ => {}
            }
            self.at += 1;
        }
        Ok(())
    }

    fn deeper<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, Rejection>,
    ) -> Result<T, Rejection> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(Rejection::unsupported(
                format!("the statement nests more than {DEPTH_MAX} levels of parentheses"),
                "Reduce the nesting",
            ));
        }
        let result = read(self);
        self.depth -= 1;
        result
    }

    fn span(&self, from: At) -> Span {
        Span { from, to: self.at }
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
