//! Cache of parsed statements, keyed by their tokens without literal values.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::Rejection;
use crate::lexer::{Lexed, TokenKind};
use crate::syntax::{self, Statement};

/// Maximum number of tokens of a cached statement. Longer ones are typically multi-row INSERTs that
/// do not repeat.
const TOKENS_MAX: usize = 2000;
/// Estimated memory per token of a parsed statement, in bytes.
const TOKEN_BYTES: usize = 150;

type StatementMap = HashMap<Box<[u8]>, Arc<Statement>>;

/// A two-generation cache. Entries that were not used while the young generation filled up are
/// evicted.
#[derive(Debug)]
pub(crate) struct StatementCache {
    bytes_max: usize,
    generations: Mutex<Generations>,
}

#[derive(Debug, Default)]
struct Generations {
    young: StatementMap,
    old: StatementMap,
    young_bytes: usize,
}

impl StatementCache {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            generations: Mutex::default(),
        }
    }

    pub(crate) fn parse(&self, lexed: &Lexed<'_>) -> Result<Arc<Statement>, Rejection> {
        if lexed.tokens.len() > TOKENS_MAX || self.bytes_max == 0 {
            return syntax::parse_statement(lexed).map(Arc::new);
        }

        let key = fingerprint(lexed);
        if let Some(statement) = self.find(&key) {
            return Ok(statement);
        }

        let statement = Arc::new(syntax::parse_statement(lexed)?);
        let mut generations = self.generations.lock();
        generations.add(
            key.into(),
            statement.clone(),
            lexed.tokens.len(),
            self.bytes_max,
        );

        Ok(statement)
    }

    fn find(&self, key: &[u8]) -> Option<Arc<Statement>> {
        let mut generations = self.generations.lock();
        if let Some(statement) = generations.young.get(key) {
            return Some(statement.clone());
        }
        let (key, statement) = generations.old.remove_entry(key)?;
        let tokens = key.len() / 4;
        generations.add(key, statement.clone(), tokens, self.bytes_max);
        Some(statement)
    }
}

impl Generations {
    fn add(&mut self, key: Box<[u8]>, statement: Arc<Statement>, tokens: usize, bytes_max: usize) {
        let bytes = key.len() + tokens * TOKEN_BYTES;
        if self.young_bytes + bytes > bytes_max / 2 {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        if bytes <= bytes_max / 2 {
            self.young_bytes += bytes;
            self.young.insert(key, statement);
        }
    }
}

/// Returns the cache key: each token's kind, plus its text unless it is a literal. The syntax tree
/// depends on nothing else.
fn fingerprint(lexed: &Lexed<'_>) -> Vec<u8> {
    let mut key = Vec::with_capacity(lexed.end + lexed.tokens.len());
    for (index, token) in lexed.tokens.iter().enumerate() {
        key.push(token.kind as u8);
        if matches!(
            token.kind,
            TokenKind::Word | TokenKind::Name | TokenKind::Sign
        ) {
            key.extend(lexed.text(index));
            key.push(0);
        }
    }
    key
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Context;

    #[test]
    fn cache_ignores_literal_values_and_bounds_its_memory() {
        let cache = StatementCache::new(100_000);
        let context = Context::default();
        let parse = |sql: &str| {
            let lexed = Lexed::read(sql.as_bytes(), &context).unwrap();
            cache.parse(&lexed).unwrap()
        };

        let first = parse("SELECT a FROM t WHERE b = 1");
        assert!(Arc::ptr_eq(&first, &parse("SELECT  a FROM t WHERE b = 22")));
        assert!(!Arc::ptr_eq(
            &first,
            &parse("SELECT a FROM t WHERE b = '1'")
        ));
        assert!(!Arc::ptr_eq(&first, &parse("SELECT a FROM t WHERE c = 1")));

        for number in 0..10_000 {
            parse(&format!("SELECT a{number} FROM t"));
        }
        let generations = cache.generations.lock();
        let bytes = |parsed: &StatementMap| {
            parsed
                .keys()
                .map(|key| key.len() + 4 * TOKEN_BYTES)
                .sum::<usize>()
        };
        assert!(bytes(&generations.young) + bytes(&generations.old) <= 100_000);
    }
}
