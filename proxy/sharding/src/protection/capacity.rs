//! Checks that ciphertexts fit into their columns. With IGNORE or a lenient SQL mode, a server
//! would store a prefix that cannot be decrypted.

use super::rules::{ColumnRule, StoredColumn, TableRule, is_same_name};
use crate::lexer::Lexed;
use crate::names::locate_table;
use crate::schema::{declared_type, type_length};
use crate::syntax::{Clause, DdlStatement};
use crate::{Planner, Rejection};

/// Returns the number of ASCII characters that a column type holds.
fn column_capacity(sql_type: &str) -> usize {
    let length = type_length(sql_type).map(|length| length as usize);
    match sql_type.split('(').next().unwrap_or_default() {
        "char" | "varchar" | "binary" | "varbinary" => length.unwrap_or(1),
        "tinytext" | "tinyblob" => 0xff,
        "text" | "blob" => length.unwrap_or(0xffff),
        "mediumtext" | "mediumblob" => 0xff_ffff,
        "longtext" | "longblob" => usize::MAX,
        _ => 0,
    }
}

impl Planner {
    /// Verifies that a ciphertext of `length` characters fits into its column.
    pub(super) fn check_capacity(
        &self,
        rule: &ColumnRule,
        stored: &StoredColumn,
        length: usize,
    ) -> Result<(), Rejection> {
        if self
            .stored_capacity(rule, &stored.name)
            .is_some_and(|capacity| length > capacity)
        {
            return Err(Rejection::new(
                1406,
                b"22001",
                format!("Data too long for column '{}'", rule.name),
                format!("The column {} must hold {length} characters", stored.name),
            ));
        }
        Ok(())
    }

    /// Rejects DDL that would truncate or pad the ciphertexts of a table.
    pub(super) fn check_type_changes(
        &self,
        lexed: &Lexed<'_>,
        definition: &DdlStatement,
        table: &TableRule,
    ) -> Result<(), Rejection> {
        for clause in definition.clauses(lexed) {
            // Only a clause that redefines an existing column has an old name.
            let Clause::Column {
                old_name: Some(name),
                attributes,
                ..
            } = clause
            else {
                continue;
            };

            let name = lexed.unquoted_name(name);
            let Some(rule) = table.owning_rule(&name) else {
                continue;
            };

            let new_type = declared_type(lexed, attributes);
            let is_narrower = self
                .stored_capacity(rule, &name)
                .is_some_and(|capacity| column_capacity(&new_type) < capacity);
            // A BINARY column pads shorter values with zero bytes.
            let is_padded = new_type.starts_with("binary");
            if (is_narrower || is_padded)
                && rule
                    .stored_columns()
                    .any(|stored| is_same_name(&stored.name, &name))
            {
                return Err(rule.reject(
                    "changed to a type that could truncate or pad its stored values",
                    "Use a VARCHAR or TEXT type that is at least as long",
                ));
            }
        }

        Ok(())
    }

    /// Returns the capacity of a column of the rule's table, if the column exists.
    fn stored_capacity(&self, rule: &ColumnRule, name: &str) -> Option<usize> {
        let schema = self.schema();
        let (_, table) = locate_table(&self.rules, &schema, &rule.table);
        let column = table?
            .columns
            .iter()
            .find(|column| is_same_name(&column.name, name))?;
        Some(column_capacity(&column.sql_type))
    }
}
