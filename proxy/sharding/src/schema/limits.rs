//! The values that a column type can store.

use super::Column;
use crate::Rejection;
use crate::key::Key;
use crate::lexer::{Lexed, TokenKind};
use crate::syntax::Span;

/// Returns the type of a column definition in the notation of `information_schema`.
pub(crate) fn declared_type(lexed: &Lexed<'_>, attributes: Span) -> String {
    let mut sql_type = lexed.unquoted_name(attributes.from).to_lowercase();
    let mut index = attributes.from + 1;
    while index < attributes.to && lexed.kind(index) != Some(TokenKind::Word) {
        sql_type += &String::from_utf8_lossy(lexed.text(index));
        index += 1;
    }

    if lexed.token_is_any(index, &["UNSIGNED", "ZEROFILL"]) {
        sql_type += " unsigned";
    }
    sql_type
}

/// Returns the smallest and the largest value of an integer type.
pub(crate) fn integer_range(sql_type: &str) -> Option<(i128, i128)> {
    let bits = match sql_type.split(['(', ' ']).next()? {
        "tinyint" => 8,
        "smallint" => 16,
        "mediumint" => 24,
        "int" | "integer" => 32,
        "bigint" => 64,
        _ => return None,
    };

    Some(if sql_type.contains("unsigned") {
        (0, (1 << bits) - 1)
    } else {
        (-(1 << (bits - 1)), (1 << (bits - 1)) - 1)
    })
}

/// Returns the first number of a type such as `varchar(20)` or `decimal(10,2)`.
pub(crate) fn type_length(sql_type: &str) -> Option<u32> {
    sql_type.split(['(', ',', ')']).nth(1)?.parse().ok()
}

impl Column {
    /// Rejects a shard key as a strict server would. With IGNORE or a lax SQL mode, a server would
    /// store another value, which belongs in another shard.
    pub(crate) fn check_fits(&self, key: &Key) -> Result<(), Rejection> {
        if let Some(((min, max), value)) =
            integer_range(&self.sql_type).zip(key.to_string().parse().ok())
            && !(min..=max).contains(&value)
        {
            return Err(Rejection::new(
                1264,
                b"22003",
                format!("Out of range value for column '{}'", self.name),
                "",
            ));
        }

        let length = match (key, self.sql_type.split('(').next()) {
            (Key::Text(text), Some("char" | "varchar")) => text.chars().count(),
            (Key::Text(text), Some("binary" | "varbinary")) => text.len(),
            _ => 0,
        };
        if type_length(&self.sql_type).is_some_and(|length_max| length > length_max as usize) {
            return Err(Rejection::new(
                1406,
                b"22001",
                format!("Data too long for column '{}'", self.name),
                "",
            ));
        }

        Ok(())
    }
}
