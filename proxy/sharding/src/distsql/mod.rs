//! The supported statements of DistSQL, ShardingSphere's management language. They are a second
//! syntax for the YAML configuration. Source:
//! apache/shardingsphere:docs/document/content/user-manual/shardingsphere-proxy/distsql/syntax

mod change;
mod clause;
mod show;
mod yaml;

use change::Operation;
pub use change::RuleChange;
use clause::ClauseParser;
pub use show::{TABLE_RULE_COLUMNS, describe_table_rules};
pub use yaml::write_yaml;

use crate::lexer::Lexed;
use crate::{Context, Rejection};

const FIRST_WORDS: [&str; 10] = [
    "PREVIEW",
    "REFRESH",
    "EXPORT",
    "REGISTER",
    "SHOW",
    "CREATE",
    "ALTER",
    "DROP",
    "UNREGISTER",
    "COUNT",
];

/// The words that follow the verb only in DistSQL.
const OBJECT_WORDS: [&str; 11] = [
    "SHARDING",
    "BROADCAST",
    "SINGLE",
    "READWRITE_SPLITTING",
    "ENCRYPT",
    "MASK",
    "SHADOW",
    "DIST",
    "COMPUTE",
    "UNUSED",
    "RULES",
];

/// Returns whether a statement is DistSQL that the proxy does not implement.
fn is_unsupported(lexed: &Lexed<'_>) -> bool {
    let object = 1 + usize::from(lexed.token_is(1, "DEFAULT"));
    lexed.token_is_any(object, &OBJECT_WORDS)
        || lexed.token_is(1, "STORAGE") && lexed.token_is_any(2, &["UNIT", "UNITS"])
}

/// A DistSQL statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DistSql {
    /// `PREVIEW`, with the statement whose routing is shown.
    Preview(Vec<u8>),
    /// `REFRESH TABLE METADATA`.
    Refresh,
    /// `EXPORT DATABASE CONFIGURATION`, with the database of its `FROM` clause.
    Export(Option<String>),
    /// `SHOW SHARDING TABLE RULES`, or `SHOW SHARDING TABLE RULE`.
    ShowRules {
        /// The only table to show.
        table: Option<String>,
        /// The database of the `FROM` clause.
        database: Option<String>,
    },
    /// A statement that changes the configuration of the default database.
    Change(RuleChange),
}

/// Returns the first word after any comments. This spares ordinary statements a second lexing.
fn first_word(mut sql: &[u8]) -> &[u8] {
    loop {
        sql = sql.trim_ascii_start();
        let terminator: &[u8] = match sql {
            [b'/', b'*', ..] => b"*/",
            [b'-', b'-', ..] | [b'#', ..] => b"\n",
            _ => {
                return sql
                    .split(|byte| !byte.is_ascii_alphabetic())
                    .next()
                    .unwrap_or_default();
            }
        };

        let end = sql
            .windows(terminator.len())
            .position(|text| text == terminator);
        sql = end.map_or(&[], |end| &sql[end + terminator.len()..]);
    }
}

impl DistSql {
    /// Parses a statement, or returns `None` if it is not DistSQL.
    ///
    /// # Errors
    ///
    /// Fails if the statement starts like a DistSQL statement and is malformed or unsupported.
    pub fn parse(sql: &[u8], context: &Context) -> Result<Option<Self>, Rejection> {
        // Fast path: most statements are recognized as ordinary SQL without tokenizing them.
        let first = first_word(sql);
        if !FIRST_WORDS
            .iter()
            .any(|word| first.eq_ignore_ascii_case(word.as_bytes()))
        {
            return Ok(None);
        }

        let Ok(lexed) = Lexed::read(sql, context) else {
            return Ok(None);
        };

        let mut parser = ClauseParser::new(&lexed, context);
        let statement = if parser.accept("PREVIEW") {
            // Remove only the keyword, so that a hint in front of it is kept.
            return Ok(Some(Self::Preview(
                [
                    &sql[..lexed.byte_range(0, 1).start],
                    &sql[lexed.byte_range(0, 1).end..],
                ]
                .concat(),
            )));
        } else if parser.accept("REFRESH TABLE METADATA") {
            // All tables are read, so the names of a table and its storage unit are not needed.
            return Ok(Some(Self::Refresh));
        } else if parser.accept("EXPORT DATABASE CONFIGURATION") {
            Self::Export(parser.parse_value_after("FROM")?)
        } else if parser.accept("SHOW SHARDING TABLE RULES") {
            Self::ShowRules {
                table: None,
                database: parser.parse_value_after("FROM")?,
            }
        } else if let Some(table) = parser.parse_value_after("SHOW SHARDING TABLE RULE")? {
            Self::ShowRules {
                table: Some(table),
                database: parser.parse_value_after("FROM")?,
            }
        } else if let Some((_, operation)) = Operation::ALL
            .into_iter()
            .find(|(words, _)| parser.accept(words))
        {
            Self::Change(RuleChange {
                operation,
                skips_existing: operation != Operation::AlterRule && parser.accept("IF NOT EXISTS"),
                definitions: parser.parse_clauses(0)?,
            })
        } else if is_unsupported(&lexed) {
            return Err(Rejection::unsupported(
                "this DistSQL statement is not supported",
                "EXPORT DATABASE CONFIGURATION shows the storage units and rules. To change them, edit \
                 the configuration and reload it",
            ));
        } else {
            return Ok(None);
        };

        parser.finish()?;
        Ok(Some(statement))
    }
}
