//! Reading of user variables from a connection, so that they can be replayed on others.

use std::sync::Arc;

use diwan_proxy_sharding::Column;
use diwan_wire_mysql::{ColumnType, read_text_row};

use super::parameters::UNSIGNED;
use super::transaction::quote_identifier;
use super::{CommandError, Session};
use crate::backend::{Backend, BackendError, ResponseStart, Row, Variables, concat_bytes};

impl Session {
    /// Reads the user variables that a statement such as `SELECT @x := 1` has set on a data source.
    pub(super) async fn read_back_user_variables(
        &mut self,
        source: usize,
        sql: &[u8],
    ) -> Result<(), CommandError> {
        let Some(mut held) = self.held.remove(&source) else {
            return Ok(());
        };
        let outcome = self.read_back_from(&mut held.backend, sql).await;
        self.hold_and_check(held, outcome).await
    }

    /// Reads the user variables that `sql` may have set on a connection.
    pub(super) async fn read_back_from(
        &mut self,
        backend: &mut Backend,
        sql: &[u8],
    ) -> Result<(), BackendError> {
        let mut names = user_variable_names(sql);
        // A procedure can also set variables that the statement does not name.
        if sql
            .trim_ascii_start()
            .get(..4)
            .is_some_and(|word| word.eq_ignore_ascii_case(b"CALL"))
        {
            names.extend(self.variables.user_names().cloned());
        }
        let variables = self.variables_with_changes(backend);
        self.store_variables(backend, variables, &names).await
    }

    /// Makes `variables`, with the connection's values of these user variables, the session's.
    pub(super) async fn store_variables(
        &mut self,
        backend: &mut Backend,
        mut variables: Variables,
        names: &[Vec<u8>],
    ) -> Result<(), BackendError> {
        for name in names {
            let (literal, integer) = query_user_variable(backend, name).await?;
            variables.set_user(name, literal);
            let unquoted = name[1..name.len() - 1].to_vec();
            match integer {
                Some(integer) => self.context.integers.insert(unquoted, integer),
                None => self.context.integers.remove(&unquoted),
            };
        }

        if variables != *self.variables {
            self.variables = Arc::new(variables);
            self.apply_variables();
        }
        backend.variables = self.variables.clone();
        Ok(())
    }
}

/// Returns the quoted name after each `@` that is not part of `@@`. False positives are harmless.
fn user_variable_names(sql: &[u8]) -> Vec<Vec<u8>> {
    let mut names = Vec::new();
    for (offset, byte) in sql.iter().enumerate() {
        let is_system = sql.get(offset + 1) == Some(&b'@') || offset > 0 && sql[offset - 1] == b'@';
        if *byte != b'@' || is_system {
            continue;
        }

        let rest = &sql[offset + 1..];
        let quote = rest.first().copied().filter(|byte| b"`'\"".contains(byte));
        let name: Vec<u8> = match quote {
            Some(quote) => {
                let inside = rest[1..].iter().take_while(|byte| **byte != quote);
                inside.copied().collect()
            }
            None => {
                let is_part = |byte: &&u8| {
                    byte.is_ascii_alphanumeric() || b"_.$".contains(byte) || **byte >= 0x80
                };
                rest.iter().take_while(is_part).copied().collect()
            }
        };

        let name = quote_identifier(&name.to_ascii_lowercase());
        if name.len() > 2 && !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

/// Returns a user variable's value as an SQL literal that preserves its type and collation, and as
/// a number if it is an integer.
async fn query_user_variable(
    backend: &mut Backend,
    name: &[u8],
) -> Result<(Vec<u8>, Option<i128>), BackendError> {
    // HEX yields the bytes of a string without converting them to `character_set_results`.
    let parts: [&[u8]; 5] = [
        b"SELECT @",
        b", HEX(CONCAT(@",
        b")), CHARSET(@",
        b"), COLLATION(@",
        b")",
    ];

    backend.send_query(&parts.join(name)).await?;
    let mut found = (b"NULL".to_vec(), None);

    if let ResponseStart::Columns(columns) = backend.read_response_start().await? {
        let column = columns
            .first()
            .and_then(|definition| Column::read(definition));
        while let Row::Row(row) = backend.read_row().await? {
            if let (Some(column), Ok([Some(value), Some(hex), Some(charset), Some(collation)])) =
                (&column, read_text_row(&row).as_deref())
            {
                let is_integer = matches!(column.kind, ColumnType::LONG | ColumnType::LONGLONG);
                let integer = String::from_utf8_lossy(value)
                    .parse()
                    .ok()
                    .filter(|_| is_integer);
                found = (
                    typed_literal(column, [value, hex, charset, collation]),
                    integer,
                );
            }
        }
    }
    Ok(found)
}

fn typed_literal(column: &Column, [value, hex, charset, collation]: [&[u8]; 4]) -> Vec<u8> {
    const DECIMAL: u8 = 246;
    match column.kind {
        ColumnType::LONG | ColumnType::LONGLONG if column.flags & UNSIGNED != 0 => {
            concat_bytes(&[b"CAST(", value, b" AS UNSIGNED)"])
        }
        ColumnType::LONG | ColumnType::LONGLONG => value.to_vec(),
        DECIMAL if value.contains(&b'.') => value.to_vec(),
        DECIMAL => concat_bytes(&[b"CAST(", value, b" AS DECIMAL(65))"]),
        ColumnType::DOUBLE if value.contains(&b'e') => value.to_vec(),
        ColumnType::DOUBLE => concat_bytes(&[value, b"e0"]),
        _ => concat_bytes(&[
            b"_",
            charset,
            b" x'",
            hex,
            b"' COLLATE ",
            &quote_identifier(collation),
        ]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_variables_are_found_in_statements() {
        let found = user_variable_names(b"SELECT @x := @@y, @`A b`, @X, a@b");
        assert_eq!(found, [&b"`x`"[..], b"`a b`", b"`b`"]);
    }

    #[test]
    fn literals_preserve_the_type_of_a_variable() {
        let literal_for = |kind, flags, value: &str| {
            let column = Column {
                kind,
                flags,
                ..Column::default()
            };
            let literal =
                typed_literal(&column, [value.as_bytes(), b"E9", b"latin1", b"latin1_bin"]);
            String::from_utf8(literal).unwrap()
        };
        assert_eq!(literal_for(ColumnType::LONGLONG, 0, "-5"), "-5");
        assert_eq!(
            literal_for(ColumnType::LONGLONG, UNSIGNED, "5"),
            "CAST(5 AS UNSIGNED)"
        );
        assert_eq!(literal_for(246, 0, "5"), "CAST(5 AS DECIMAL(65))");
        assert_eq!(literal_for(ColumnType::DOUBLE, 0, "0.1"), "0.1e0");
        assert_eq!(
            literal_for(ColumnType::VAR_STRING, 0, "é"),
            "_latin1 x'E9' COLLATE `latin1_bin`"
        );
    }
}
