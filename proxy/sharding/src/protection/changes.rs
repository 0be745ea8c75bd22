//! The stored values that a change of `!ENCRYPT` would make unreadable.

use super::rules::{ColumnRule, Protection, is_same_name};
use crate::placement::quoted;
use crate::schema::Table;

impl Protection {
    /// Returns an SQL condition for the rows of a table that `former` could read and find, and these
    /// rules could not. Returns `None` if there cannot be any.
    pub(crate) fn unreadable_rows(
        &self,
        former: &Self,
        name: &str,
        definition: &Table,
    ) -> Option<String> {
        let former = former.table(name.as_bytes());
        let columns = self.table(name.as_bytes())?.columns.iter();
        let conditions: Vec<String> = columns
            .flat_map(|new| {
                unreadable_values(
                    new,
                    former.and_then(|table| Some(&**table.column(&new.name)?)),
                    definition,
                )
            })
            .collect();

        (!conditions.is_empty()).then(|| conditions.join(" OR "))
    }
}

fn unreadable_values(
    new: &ColumnRule,
    old: Option<&ColumnRule>,
    definition: &Table,
) -> Vec<String> {
    let exists = |name: &str| {
        definition
            .columns
            .iter()
            .any(|column| is_same_name(&column.name, name))
    };
    let mut conditions = Vec::new();

    for before in old.iter().flat_map(|old| old.stored_columns()) {
        let has_other_key = new.stored_columns().any(|after| {
            is_same_name(&after.name, &before.name) && after.encryptor != before.encryptor
        });
        if has_other_key && exists(&before.name) {
            conditions.push(format!("{} <> ''", quoted(&before.name)));
        }
    }

    // A column that queries start to use must have been filled.
    let origin = old
        .and_then(ColumnRule::read_column)
        .map_or(&new.name, |column| &column.name);
    for after in new.read_column().into_iter().chain(new.search_column()) {
        let was_used = is_same_name(&after.name, origin)
            || old.and_then(ColumnRule::search_column) == Some(after);
        if !was_used && exists(origin) && exists(&after.name) {
            conditions.push(format!(
                "{} IS NOT NULL AND {} IS NULL",
                quoted(origin),
                quoted(&after.name)
            ));
        }
    }
    conditions.dedup();
    conditions
}
