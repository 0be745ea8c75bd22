//! Parsing of routing hints of the form `/* SHARDINGSPHERE_HINT: key=value, .. */`. Source:
//! apache/shardingsphere:infra/common/src/main/java/org/apache/shardingsphere/infra/hint/SQLHintUtils.java

use std::sync::Arc;

use crate::Rejection;
use crate::key::Key;
use crate::lexer::Lexed;

/// The routing hints in a statement's comments.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hint<'a> {
    /// Names of all data sources.
    pub sources: &'a [Arc<str>],
    /// Index of the data source selected by DATA_SOURCE_NAME.
    pub source: Option<usize>,
    /// Whether SKIP_SQL_REWRITE disables rewriting.
    pub skips_rewrite: bool,
    /// Whether DISABLE_AUDIT_NAMES exempts the statement from the auditors.
    pub skips_auditors: bool,
    /// Whether WRITE_ROUTE_ONLY routes the statement to the primary.
    pub to_primary: bool,
    /// Hinted shard keys: the lower-case table name (`None` for all tables), whether the key
    /// selects the database, and the key.
    values: Vec<(Option<String>, bool, [Key; 1])>,
}

impl<'a> Hint<'a> {
    /// Parses the hints of a statement.
    ///
    /// # Errors
    ///
    /// Fails if a hint key or a data source name is unknown.
    pub(crate) fn read(lexed: &Lexed<'_>, sources: &'a [Arc<str>]) -> Result<Self, Rejection> {
        let mut hint = Self {
            sources,
            ..Self::default()
        };

        for range in &lexed.hints {
            let comment = String::from_utf8_lossy(&lexed.sql[range.clone()]);
            let text = comment.trim_end_matches("*/");
            let pairs = text.split_once(':').map_or("", |(_, pairs)| pairs);
            for pair in pairs
                .split(',')
                .map(str::trim)
                .filter(|pair| !pair.is_empty())
            {
                let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
                hint.apply_hint(key.trim(), value.trim())?;
            }
        }

        Ok(hint)
    }

    fn apply_hint(&mut self, key: &str, value: &str) -> Result<(), Rejection> {
        let is_true = value.eq_ignore_ascii_case("true");
        let reject =
            |message: String| Err(Rejection::syntax(format!("SHARDINGSPHERE_HINT: {message}")));
        let (table, name) = match key.rsplit_once('.') {
            Some((table, name)) => (Some(table.to_lowercase()), name),
            None => (None, key),
        };

        match name.to_ascii_uppercase().replace('_', "").as_str() {
            "DATASOURCENAME" => match self.sources.iter().position(|source| **source == *value) {
                Some(index) => self.source = Some(index),
                None => return reject(format!("unknown data source '{value}'")),
            },
            "SKIPSQLREWRITE" => self.skips_rewrite = is_true,
            "DISABLEAUDITNAMES" => self.skips_auditors = !value.is_empty(),
            "WRITEROUTEONLY" => self.to_primary = is_true,
            "SKIPMETADATAVALIDATE" => {}
            "SHARDINGDATABASEVALUE" | "SHARDINGTABLEVALUE" => {
                let is_source = name.to_ascii_uppercase().contains("DATABASE");
                let key = match value.parse() {
                    Ok(number) => Key::from_integer(number),
                    Err(_) => Key::Text(value.to_owned()),
                };
                self.values.push((table, is_source, [key]));
            }
            _ => return reject(format!("unknown key {key}")),
        }

        Ok(())
    }

    /// Returns the hinted key, if any, that selects a table's database (`is_source`) or its
    /// physical table.
    pub(crate) fn hinted_keys(&self, table: &str, is_source: bool) -> &[Key] {
        let table_name = table.to_lowercase();
        let mut values = self.values.iter().filter(|value| value.1 == is_source);
        let named = values
            .clone()
            .rfind(|value| value.0.as_ref() == Some(&table_name));
        let hint = named.or_else(|| values.rfind(|value| value.0.is_none()));
        hint.map_or(&[], |value| &value.2)
    }
}
