//! The grammar that all DistSQL definitions share: lists of `NAME`, `NAME = VALUE` and `NAME (..)`.

use crate::lexer::{Lexed, TokenKind};
use crate::{Context, Rejection};

const DEPTH_MAX: usize = 8;
/// Maximum number of tokens in a definition.
const TOKENS_MAX: usize = 1 << 16;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Clause {
    pub(super) name: String,
    /// The values after `=`. Only `SHARDING_COLUMNS` and `CHECK_PRIVILEGES` can have several, which
    /// are joined by commas.
    pub(super) value: Option<String>,
    pub(super) children: Vec<Clause>,
}

impl Clause {
    pub(super) fn has_name(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }

    pub(super) fn find_child(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|child| child.has_name(name))
    }

    pub(super) fn required_child(&self, name: &str) -> Result<&Self, Rejection> {
        self.find_child(name)
            .ok_or_else(|| Rejection::syntax(format!("{}: {name} is missing", self.name)))
    }

    pub(super) fn required_value(&self) -> Result<&str, Rejection> {
        self.value
            .as_deref()
            .ok_or_else(|| Rejection::syntax(format!("{} has no value", self.name)))
    }

    pub(super) fn child_value(&self, name: &str) -> Result<&str, Rejection> {
        self.required_child(name)?.required_value()
    }

    /// Returns the names of the children, joined by commas.
    pub(super) fn joined_child_names(&self) -> String {
        self.children
            .iter()
            .map(|child| &*child.name)
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Fails if a child is repeated, or is not one of the space-separated `names`.
    pub(super) fn check_children(&self, names: &str) -> Result<(), Rejection> {
        let mut unused: Vec<&str> = names.split(' ').collect();
        for child in &self.children {
            let Some(position) = unused.iter().position(|name| child.has_name(name)) else {
                let expected = names.replace(' ', ", ");
                return Err(Rejection::syntax(format!(
                    "{}: unexpected {}; expected at most one each of {expected}",
                    self.name, child.name
                )));
            };
            unused.swap_remove(position);
        }
        Ok(())
    }
}

pub(super) struct ClauseParser<'a> {
    lexed: &'a Lexed<'a>,
    context: &'a Context,
    position: usize,
}

impl<'a> ClauseParser<'a> {
    pub(super) fn new(lexed: &'a Lexed<'a>, context: &'a Context) -> Self {
        Self {
            lexed,
            context,
            position: 0,
        }
    }

    /// Skips the space-separated `words` if they are the next tokens.
    pub(super) fn accept(&mut self, words: &str) -> bool {
        let is_match = words
            .split(' ')
            .zip(self.position..)
            .all(|(word, token)| self.lexed.token_is(token, word));
        if is_match {
            self.position += words.split(' ').count();
        }
        is_match
    }

    /// Reads an identifier or a literal.
    fn parse_value(&mut self) -> Result<String, Rejection> {
        let sign = if self.accept("-") { "-" } else { "" };
        let token = self.position;
        self.position += 1;

        let value = match self.lexed.kind(token).filter(|_| token < TOKENS_MAX) {
            Some(TokenKind::Word | TokenKind::Name) => self.lexed.unquoted_name(token).into_bytes(),
            Some(TokenKind::Text) => self.lexed.string_value(token, self.context),
            Some(TokenKind::Integer | TokenKind::Decimal) => self.lexed.text(token).to_vec(),
            _ => return Err(self.lexed.syntax_error(token)),
        };
        let value = String::from_utf8(value)
            .map_err(|_| Rejection::syntax("DistSQL must be sent as UTF-8"))?;
        Ok(format!("{sign}{value}"))
    }

    pub(super) fn parse_value_after(&mut self, words: &str) -> Result<Option<String>, Rejection> {
        self.accept(words).then(|| self.parse_value()).transpose()
    }

    pub(super) fn parse_clauses(&mut self, depth: usize) -> Result<Vec<Clause>, Rejection> {
        let mut clauses = vec![self.parse_clause(depth)?];
        while self.accept(",") {
            clauses.push(self.parse_clause(depth)?);
        }
        Ok(clauses)
    }

    fn parse_clause(&mut self, depth: usize) -> Result<Clause, Rejection> {
        let mut clause = Clause {
            name: self.parse_value()?,
            value: self.parse_value_after("=")?,
            children: Vec::new(),
        };
        let is_list = clause.has_name("SHARDING_COLUMNS") || clause.has_name("CHECK_PRIVILEGES");

        if let Some(value) = &mut clause.value {
            while is_list
                && !self.lexed.token_is_any(self.position + 2, &["=", "("])
                && self.accept(",")
            {
                value.extend([",", &self.parse_value()?]);
            }
        } else if !self.accept("( )") && depth < DEPTH_MAX && self.accept("(") {
            clause.children = self.parse_clauses(depth + 1)?;
            if !self.accept(")") {
                return Err(self.lexed.syntax_error(self.position));
            }
        }
        Ok(clause)
    }

    /// Fails unless the whole text has been read.
    pub(super) fn finish(self) -> Result<(), Rejection> {
        let rest = self.lexed.sql.get(self.lexed.end + 1..).unwrap_or_default();
        if self.position < self.lexed.tokens.len()
            || !Lexed::read(rest, self.context)?.tokens.is_empty()
        {
            return Err(self.lexed.syntax_error(self.position));
        }
        Ok(())
    }
}
