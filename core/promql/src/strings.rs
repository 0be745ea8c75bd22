//! Rewrites the string literals of a query where the parser's rules differ from Go's.
//!
//! The parser treats a backslash between backquotes as an escape, and compiles the pattern of a
//! matcher with the syntax of the `regex` crate.

use promql_parser::util::{escape_string, unquote_string};

use crate::durations::split_tokens;
use crate::{QueryError, translate_go_regex};

/// A query whose strings the parser reads as Prometheus would read the original ones.
#[derive(Default)]
pub(crate) struct RewrittenQuery {
    pub(crate) text: String,
    /// Each pattern that has changed, as a literal: the translation and then the original.
    pub(crate) patterns: Vec<(String, String)>,
}

fn quote_string(value: &str) -> String {
    format!("\"{}\"", escape_string(value))
}

/// Returns the value of a token if it is a valid string literal.
fn string_value(token: &str) -> Option<String> {
    let literal = Some(token).filter(|token| token.starts_with(['"', '\'', '`']))?;
    unquote_string(literal).ok()
}

/// Rewrites the strings. Invalid literals are left for the parser to report.
pub(crate) fn rewrite_strings(query: &str) -> Result<RewrittenQuery, QueryError> {
    let mut rewritten = RewrittenQuery::default();
    // The tilde occurs only in the operators `=~` and `!~`.
    let mut follows_tilde = false;

    for token in split_tokens(query) {
        match string_value(token) {
            Some(pattern) if follows_tilde => {
                let translation = translate_go_regex(&pattern).map_err(|error| {
                    QueryError::Invalid(format!("parse error: error parsing regexp: {error}"))
                })?;
                let literal = quote_string(&translation);
                rewritten.text.push_str(&literal);
                if translation != pattern {
                    rewritten.patterns.push((literal, quote_string(&pattern)));
                }
            }
            Some(value) => rewritten.text.push_str(&quote_string(&value)),
            None => rewritten.text.push_str(token),
        }

        if !token.starts_with(|first: char| first.is_whitespace() || first == '#') {
            follows_tilde = token == "~";
        }
    }
    Ok(rewritten)
}
