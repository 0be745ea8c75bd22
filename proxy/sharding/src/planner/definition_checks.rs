//! Checks that DDL keeps the rules valid, every row in its shard, and broadcast copies equal.

use super::PlanRequest;
use crate::names::TableLocation;
use crate::rewrite::{RewrittenStatement, quote_identifier};
use crate::rules::ShardedTable;
use crate::schema::{
    Column, RANDOM_FUNCTIONS, TypeClass, declared_type, integer_range, type_length,
};
use crate::syntax::{Clause, DdlStatement, DdlVerb, ForeignKey, Span, TableName, TokenIndex};
use crate::{Guard, Rejection};

const ALL_ROWS: &str = "TRUE";

/// A change that is correct only if no stored row satisfies a condition.
struct Hazard {
    condition: String,
    reason: String,
}

/// Returns the condition for the rows whose shard may change if a shard key gets another type.
fn moved_rows_condition(table: &ShardedTable, old: &Column, new_type: &str) -> Option<String> {
    if old.sql_type == new_type {
        return None;
    }
    let name = quote_identifier(&old.name);
    let new_class = TypeClass::from_sql_type(new_type, None);
    let length = type_length(new_type);

    // Between integer types, only the values outside the new range change.
    if let (Some(_), Some((low, high))) = (integer_range(&old.sql_type), integer_range(new_type)) {
        // A negative number has different hash codes as a Java int and as a long.
        let low = if old.class != new_class && table.is_hashed() {
            0
        } else {
            low
        };
        return Some(format!("{name} < {low} OR {name} > {high}"));
    }

    // A shorter string type truncates long values. Other changes keep all values or may alter any.
    let keeps_values = match (&old.class, &new_class) {
        (TypeClass::Text { .. }, TypeClass::Text { .. }) => {
            return Some(format!("CHAR_LENGTH({name}) > {}", length?));
        }
        (TypeClass::Binary, TypeClass::Binary) if !new_type.starts_with("binary") => {
            return Some(format!("LENGTH({name}) > {}", length?));
        }
        (
            TypeClass::Time {
                has_clock: true,
                digits: old,
            },
            TypeClass::Time {
                has_clock: true,
                digits: new,
            },
        ) => new >= old,
        (TypeClass::Decimal(_), _) => {
            old.class == new_class && length >= type_length(&old.sql_type)
        }
        _ => false,
    };

    (!keeps_values).then(|| ALL_ROWS.to_owned())
}

impl PlanRequest<'_> {
    /// Rejects DDL that contradicts the rules. Returns a guard if that depends on the stored rows.
    pub(super) fn check_definition(
        &self,
        definition: &DdlStatement,
    ) -> Result<Option<Box<Guard>>, Rejection> {
        let name = definition.tables[0];
        // With one physical table, the server itself enforces the definition.
        if self.physical_tables(name).len() < 2 {
            return Ok(None);
        }

        let (location, stored_table) = self.name_resolver().table_location(name);
        let sharded_table = self.sharded_table(name);

        // A hazard is a change that is harmful only if certain rows exist, which the guard checks.
        let mut hazards = Vec::new();
        for clause in definition.clauses(self.lexed) {
            match (clause, sharded_table) {
                (Clause::Removal(column), Some(table)) => self.check_removal(table, column)?,
                (Clause::ForeignKey(key), Some(table)) => self.check_foreign_key(table, &key)?,
                (
                    Clause::Column {
                        old_name,
                        name,
                        attributes,
                    },
                    _,
                ) => {
                    let old_column = old_name
                        .and_then(|index| stored_table?.column(&self.lexed.unquoted_name(index)));
                    let name = self.lexed.unquoted_name(name).to_lowercase();
                    if let Some(table) =
                        sharded_table.filter(|table| table.routing_columns().contains(&&*name))
                    {
                        hazards.extend(self.key_hazard(table, &name, old_column, attributes)?);
                    }
                    hazards.extend(self.value_hazard(location, &name, old_column, attributes));
                }
                _ => {}
            }
        }

        // Only an altered table can already have rows.
        let needs_guard = definition.verb == DdlVerb::Alter && !hazards.is_empty();
        Ok(needs_guard.then(|| Box::new(self.hazard_guard(name, &hazards))))
    }

    pub(super) fn sharded_table(&self, name: TableName) -> Option<&ShardedTable> {
        match self.location(name) {
            TableLocation::Sharded(table) => Some(&self.rules.tables[table]),
            _ => None,
        }
    }

    fn check_removal(&self, table: &ShardedTable, column: TokenIndex) -> Result<(), Rejection> {
        let name = self.lexed.unquoted_name(column).to_lowercase();
        let (role, remedy) = if table.routing_columns().contains(&&*name) {
            (
                "a shard key",
                "Copy the rows into a table with another rule",
            )
        } else if table
            .key
            .as_ref()
            .is_some_and(|key| key.column.to_lowercase() == name)
        {
            ("a generated key", "Remove its keyGenerateStrategy first")
        } else {
            return Ok(());
        };

        Err(Rejection::unsupported(
            format!(
                "{}.{name} is {role}, so it cannot be dropped or renamed",
                table.name
            ),
            remedy,
        ))
    }

    /// Verifies that the parent of every row is in the shard that enforces the foreign key.
    fn check_foreign_key(&self, child: &ShardedTable, key: &ForeignKey) -> Result<(), Rejection> {
        let Some(parent) = self
            .sharded_table(key.parent)
            .filter(|parent| parent.nodes.len() > 1)
        else {
            return Ok(());
        };

        let is_named =
            |index: TokenIndex, name: &str| self.lexed.unquoted_name(index).to_lowercase() == name;
        let is_paired = |(child_key, parent_key): (&str, &str)| {
            let mut pairs = key.columns.iter().zip(&key.parent_columns);
            pairs.any(|(&column, &referenced)| {
                is_named(column, child_key) && is_named(referenced, parent_key)
            })
        };

        let is_colocated = child.is_sharded_like(parent)
            && child
                .key_columns()
                .into_iter()
                .zip(parent.key_columns())
                .all(is_paired);
        if is_colocated || key.is_inline && !self.planner.is_mariadb {
            return Ok(());
        }

        Err(Rejection::unsupported(
            format!(
                "a foreign key from {} to {} would reject rows whose parent is in another shard",
                child.name, parent.name
            ),
            "Omit the foreign key, or bind the tables and include their shard keys in it",
        ))
    }

    /// Examines the new definition of a shard key.
    fn key_hazard(
        &self,
        table: &ShardedTable,
        name: &str,
        old_column: Option<&Column>,
        attributes: Span,
    ) -> Result<Option<Hazard>, Rejection> {
        let lexed = self.lexed;
        let mut tokens = (attributes.from..attributes.to)
            .take_while(|&index| !lexed.token_is_any(index, &["REFERENCES", "CHECK"]));
        if tokens.any(|index| {
            lexed.token_is(index, "UPDATE")
                || lexed.token_is(index, "AS") && lexed.token_is(index + 1, "(")
        }) {
            return Err(Rejection::unsupported(
                format!(
                    "a server would change the shard key {}.{name} without moving the row",
                    table.name
                ),
                "Define the column without ON UPDATE or a generation expression",
            ));
        }

        let condition = match old_column {
            Some(old_column) => {
                moved_rows_condition(table, old_column, &declared_type(lexed, attributes))
            }
            None => Some(ALL_ROWS.to_owned()),
        };
        Ok(condition.map(|condition| Hazard {
            condition,
            reason: format!("the new definition of the shard key {name} could assign stored rows to other shards"),
        }))
    }

    /// Examines the values that each server would give to a column in the stored rows.
    fn value_hazard(
        &self,
        location: TableLocation,
        name: &str,
        old_column: Option<&Column>,
        attributes: Span,
    ) -> Option<Hazard> {
        let lexed = self.lexed;
        let mut tokens =
            (attributes.from..attributes.to).take_while(|&index| !lexed.token_is(index, "AFTER"));

        if tokens
            .clone()
            .any(|index| lexed.token_is_any(index, &["AUTO_INCREMENT", "SERIAL"]))
        {
            let condition = match old_column {
                Some(old_column) if old_column.is_auto_increment => return None,
                Some(old_column) => {
                    format!("{0} = 0 OR {0} IS NULL", quote_identifier(&old_column.name))
                }
                None => ALL_ROWS.to_owned(),
            };
            let reason = format!("each shard would number the stored rows separately for {name}");
            return Some(Hazard { condition, reason });
        }

        let is_random = tokens.any(|index| {
            lexed.token_is_any(index, &RANDOM_FUNCTIONS) && lexed.token_is(index + 1, "(")
        });
        (is_random && old_column.is_none() && location == TableLocation::Broadcast).then(|| {
            Hazard {
                condition: ALL_ROWS.to_owned(),
                reason: format!("each data source would compute its own values for {name}"),
            }
        })
    }

    fn hazard_guard(&self, name: TableName, hazards: &[Hazard]) -> Guard {
        let conditions: Vec<&str> = hazards.iter().map(|hazard| &*hazard.condition).collect();
        let reasons: Vec<&str> = hazards.iter().map(|hazard| &*hazard.reason).collect();
        let logical = self.lexed.unquoted_name(name.name);

        let parts = self
            .physical_tables(name)
            .into_iter()
            .map(|(source, physical)| {
                let table = quote_identifier(physical.as_deref().unwrap_or(&logical));
                let mut read = RewrittenStatement::default();
                read.push_sql(format!(
                    "SELECT 1 FROM {table} WHERE {} LIMIT 1",
                    conditions.join(" OR ")
                ));
                self.new_part(source, read)
            });

        Guard {
            parts: parts.collect(),
            rejection: Rejection::unsupported(
                reasons.join(", or "),
                "Create a table with the new definition, and insert the rows through the proxy",
            ),
        }
    }
}
