//! The stored values that must agree before a change of `!ENCRYPT` makes queries use other ones.

use std::collections::BTreeSet;

use super::rules::{ColumnRule, Protection, StoredColumn, is_same_name};
use crate::rewrite::quote_identifier;
use crate::schema::Table;

/// A stored column that queries start to use, and the one that has had the current values so far.
#[derive(Clone, Debug)]
pub(crate) struct ColumnHandover {
    origin: StoredColumn,
    target: StoredColumn,
}

impl Protection {
    fn column_rule(&self, table: &str, column: &str) -> Option<&ColumnRule> {
        Some(self.table(table.as_bytes())?.column(column)?)
    }

    /// Returns the handovers in one table if these rules replace `former`.
    pub(crate) fn handovers(&self, former: &Self, table: &str) -> Vec<ColumnHandover> {
        let rules = [self, former]
            .into_iter()
            .filter_map(|rules| rules.table(table.as_bytes()));
        let names: BTreeSet<&String> = rules
            .flat_map(|rule| &rule.columns)
            .map(|column| &column.name)
            .collect();

        let mut handovers = Vec::new();
        for name in names {
            let plain_column = StoredColumn {
                name: name.clone(),
                encryptor: None,
            };
            let [old, mut new] = [former, self].map(|rules| {
                let rule = rules.column_rule(table, name);
                let used = [
                    rule.and_then(ColumnRule::column_for_reads),
                    rule.and_then(ColumnRule::column_for_searches),
                ];
                used.map(|column| column.unwrap_or(&plain_column)).to_vec()
            });

            new.dedup();
            new.retain(|target| !old.contains(target));
            handovers.extend(new.into_iter().map(|target| ColumnHandover {
                origin: old[0].clone(),
                target: target.clone(),
            }));
        }

        handovers
    }

    /// Returns whether queries use the same stored values as under `former`.
    pub(crate) fn reads_same_columns(&self, former: &Self) -> bool {
        let mut tables = self.tables.keys().chain(former.tables.keys());
        tables.all(|table| self.handovers(former, table).is_empty())
    }
}

impl ColumnHandover {
    /// Returns the select list for [`Self::describe_mismatch`], or `None` if no value is at risk.
    pub(crate) fn select_list(&self, definition: &Table) -> Option<String> {
        let stored =
            |column: &StoredColumn| Some(quote_identifier(&definition.column(&column.name)?.name));
        let target = match stored(&self.target) {
            // Without the rule, a query for the logical column fails.
            None if self.target.encryptor.is_none() => return None,
            target => target.unwrap_or_else(|| "NULL".to_owned()),
        };
        Some(format!("{}, {target}", stored(&self.origin)?))
    }

    /// Describes the difference if the two columns of a row do not represent the same value.
    pub(crate) fn describe_mismatch(&self, row: &[Option<Vec<u8>>]) -> Option<String> {
        let is_equal = match row {
            [Some(origin), Some(target)] => self.are_equal(origin, target),
            _ => row.iter().all(Option::is_none),
        };
        (!is_equal).then(|| {
            format!(
                "under the new !ENCRYPT rule, the column {} would not have the values that {} has now",
                self.target.name, self.origin.name
            )
        })
    }

    fn are_equal(&self, origin: &[u8], target: &[u8]) -> bool {
        // A new rule may describe a column that another program has encrypted.
        let adopted = self
            .target
            .encryptor
            .as_ref()
            .filter(|_| is_same_name(&self.origin.name, &self.target.name));
        let plaintext = match self.origin.encryptor.as_ref().or(adopted) {
            Some(encryptor) => encryptor.decrypt(origin),
            None => String::from_utf8(origin.to_vec()).ok(),
        };

        plaintext.is_some_and(|plaintext| match &self.target.encryptor {
            Some(encryptor) => encryptor.encrypt(&plaintext).as_bytes() == target.trim_ascii(),
            None => plaintext.as_bytes() == target,
        })
    }
}
