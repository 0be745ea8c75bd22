//! The values that a column type can store.

use super::{Column, TypeClass};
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
    /// Returns whether the type is CHAR, which drops trailing spaces under every collation.
    pub(crate) fn is_char(&self) -> bool {
        self.sql_type.starts_with("char")
    }

    /// Returns whether the column would append zero bytes to a value.
    pub(crate) fn pads(&self, value: &[u8]) -> bool {
        self.sql_type.starts_with("binary")
            && type_length(&self.sql_type).is_some_and(|length| value.len() < length as usize)
    }

    /// Returns the range of a numeric type. For a decimal, it applies to the unscaled value.
    fn range(&self) -> Option<(i128, i128)> {
        if self.sql_type.starts_with("year") {
            // A server adds a century to smaller numbers.
            return Some((1901, 2155));
        }
        if !matches!(self.class, TypeClass::Decimal(_)) {
            return integer_range(&self.sql_type);
        }

        let max = 10i128.checked_pow(type_length(&self.sql_type)?)? - 1;
        let is_unsigned = self.sql_type.contains("unsigned");
        Some((if is_unsigned { 0 } else { -max }, max))
    }

    /// Rejects a shard key as a strict server would. With IGNORE or a lax SQL mode, a server would
    /// store another value, which belongs in another shard.
    pub(crate) fn check_fits(&self, key: &Key) -> Result<(), Rejection> {
        let number = match key {
            Key::Decimal(digits, _) | Key::Big(digits) => Some(*digits),
            key => key.long_value().map(i128::from),
        };
        if let Some(((min, max), value)) = self.range().zip(number)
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
