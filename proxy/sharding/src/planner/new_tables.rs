//! Planning of the DDL that derives a table from another one: CREATE TABLE .. LIKE and RENAME
//! TABLE.

use std::collections::BTreeMap;

use super::PlanRequest;
use crate::names::TableLocation;
use crate::rewrite::{RewrittenStatement, quote_identifier};
use crate::syntax::{DdlStatement, TableName, renamed_tables};
use crate::{Access, Merge, Part, Plan, Rejection};

impl PlanRequest<'_> {
    /// Returns the statements of CREATE TABLE .. LIKE, and the quoted name of each new table. Any
    /// shard of the template in the same data source supplies the definition.
    pub(super) fn create_like_parts(
        &self,
        definition: &DdlStatement,
        template: TableName,
    ) -> Result<(Vec<Part>, Vec<String>), Rejection> {
        let target = definition.tables[0];
        let logical = self.lexed.unquoted_name(target.name);
        let templates = self.physical_tables(template);
        let template_in = |source: usize| {
            templates
                .iter()
                .find(|(template_source, _)| *template_source == source)
        };

        let mut targets = self.physical_tables(target);
        // A new table that no rule places is created where its template is, if the default data
        // source lacks the template.
        let has_no_location =
            self.location(target) == TableLocation::Unknown && !definition.is_temporary;
        if has_no_location && template_in(targets[0].0).is_none() {
            targets[0].0 = templates[0].0;
        }

        let mut parts = Vec::new();
        let mut tables = Vec::new();
        for (source, physical) in targets {
            let Some((_, physical_template)) = template_in(source) else {
                return Err(Rejection::unsupported(
                    format!(
                        "{} is not in data source {}, where {logical} must be created",
                        self.lexed.unquoted_name(template.name),
                        self.rules.sources[source]
                    ),
                    "Use the definition that SHOW CREATE TABLE returns",
                ));
            };

            tables.push(quote_identifier(physical.as_deref().unwrap_or(&logical)));
            let edits = [
                self.name_edit(target, physical),
                self.name_edit(template, physical_template.clone()),
            ];
            parts.push(self.new_part(
                source,
                self.edited_statement(edits.into_iter().flatten().collect()),
            ));
        }

        Ok((parts, tables))
    }

    /// Plans the renaming of sharded or broadcast tables as one atomic statement for each data
    /// source. Returns `None` for all other statements.
    pub(super) fn plan_rename(&self) -> Result<Option<Plan>, Rejection> {
        let pairs = renamed_tables(self.lexed).unwrap_or_default();
        let has_rule = |name: &TableName| {
            matches!(
                self.location(*name),
                TableLocation::Sharded(_) | TableLocation::Broadcast
            )
        };

        if self.rules.is_plain() || !pairs.iter().flatten().any(has_rule) {
            return Ok(None);
        }

        let mut renames_by_source: BTreeMap<usize, Vec<[String; 2]>> = BTreeMap::new();
        for [old, new] in pairs {
            self.check_rename(old, new)?;
            for ((source, old), (_, new)) in self.stored_tables(old).zip(self.stored_tables(new)) {
                renames_by_source
                    .entry(source)
                    .or_default()
                    .push([quote_identifier(&old), quote_identifier(&new)]);
            }
        }

        let mut parts = Vec::new();
        let mut tables = Vec::new();
        for (&source, renames) in &renames_by_source {
            // After a partial failure, a name that only exists afterwards shows which parts are
            // done.
            let witness = renames
                .iter()
                .find(|[_, new]| renames.iter().all(|[old, _]| old != new));
            if witness.is_none() && renames_by_source.len() > 1 {
                return Err(Rejection::unsupported(
                    "an exchange of table names across data sources could not be completed after a failure",
                    "Move the last renaming to a separate statement",
                ));
            }
            tables.extend(witness.map(|[_, new]| new.clone()));

            let clauses: Vec<String> = renames.iter().map(|pair| pair.join(" TO ")).collect();
            let mut written = RewrittenStatement::default();
            written.push_sql(format!("RENAME TABLE {}", clauses.join(", ")));
            parts.push(self.new_part(source, written));
        }

        let merge = Merge::Definitions {
            tables,
            is_sharded: false,
        };
        Ok(Some(Plan {
            changes_schema: true,
            ..self.plan_from_parts(parts, merge, Access::Define)
        }))
    }

    /// Returns the data source and the name of each shard or copy of a table.
    pub(super) fn stored_tables(&self, name: TableName) -> impl Iterator<Item = (usize, String)> {
        let logical = self.lexed.unquoted_name(name.name);
        self.physical_tables(name)
            .into_iter()
            .map(move |(source, physical)| {
                (source, physical.as_deref().unwrap_or(&logical).to_owned())
            })
    }

    /// Verifies that the rule of the new name finds every row where it is.
    fn check_rename(&self, old: TableName, new: TableName) -> Result<(), Rejection> {
        let old_name = self.lexed.unquoted_name(old.name);
        let new_name = self.lexed.unquoted_name(new.name);
        let has_same_rule = match (self.sharded_table(old), self.sharded_table(new)) {
            (Some(old), Some(new)) => {
                old.is_sharded_like(new)
                    && old.key_columns() == new.key_columns()
                    && new.has_only_alternative_keys_of(old)
            }
            _ => [old, new].map(|name| self.location(name)) == [TableLocation::Broadcast; 2],
        };

        if !has_same_rule {
            return Err(Rejection::unsupported(
                format!(
                    "{old_name} and {new_name} do not have the same sharding or broadcast rule, so the rows would not be found"
                ),
                "Give both names the same rule first, and rename single tables in a separate statement",
            ));
        }

        for (source, physical) in self
            .stored_tables(old)
            .filter(|(_, physical)| !physical.eq_ignore_ascii_case(&old_name))
        {
            let suffix = format!("_{}", physical.to_lowercase());
            let stored = self.schema.table(&self.rules.sources[source], &physical);
            let names = stored.into_iter().flat_map(|table| &table.names);
            if let Some(constraint) = names.filter_map(|name| name.strip_suffix(&suffix)).min() {
                return Err(Rejection::unsupported(
                    format!(
                        "the stored name of the constraint or index {constraint} contains the name of {old_name}"
                    ),
                    "Drop it, rename the table, and add it again",
                ));
            }
        }

        Ok(())
    }
}
