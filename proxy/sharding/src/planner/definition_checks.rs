//! Checks that DDL keeps the rules valid, every row in its shard, and broadcast copies equal.

use super::Request;
use crate::names::TableLocation;
use crate::rewrite::{Written, identifier};
use crate::rules::ShardedTable;
use crate::schema::{Class, Column, RANDOM_FUNCTIONS, declared_type, integer_range, type_length};
use crate::syntax::{At, Clause, Definition, ForeignKey, Span, TableName, Verb};
use crate::{Guard, Rejection};

const ALL_ROWS: &str = "TRUE";

/// A change that is correct only if no stored row satisfies a condition.
struct Hazard {
    condition: String,
    reason: String,
}

/// Returns the condition for the rows whose shard may change if a shard key gets another type.
fn moved_rows(table: &ShardedTable, old: &Column, new_type: &str) -> Option<String> {
    if old.sql_type == new_type {
        return None;
    }
    let name = identifier(&old.name);
    let new_class = Class::of(new_type, None);
    let length = type_length(new_type);

    if let (Some(_), Some((low, high))) = (integer_range(&old.sql_type), integer_range(new_type)) {
        // A negative number has different hash codes as a Java int and as a long.
        let low = if old.class != new_class && table.is_hashed() {
            0
        } else {
            low
        };
        return Some(format!("{name} < {low} OR {name} > {high}"));
    }

    let keeps_values = match (&old.class, &new_class) {
        (Class::Text { .. }, Class::Text { .. }) => {
            return Some(format!("CHAR_LENGTH({name}) > {}", length?));
        }
        (Class::Binary, Class::Binary) if !new_type.starts_with("binary") => {
            return Some(format!("LENGTH({name}) > {}", length?));
        }
        (
            Class::Time {
                has_clock: true,
                digits: old,
            },
            Class::Time {
                has_clock: true,
                digits: new,
            },
        ) => new >= old,
        (Class::Decimal(_), _) => old.class == new_class && length >= type_length(&old.sql_type),
        _ => false,
    };
    (!keeps_values).then(|| ALL_ROWS.to_owned())
}

impl Request<'_> {
    /// Rejects DDL that contradicts the rules. Returns a guard if that depends on the stored rows.
    pub(super) fn check_definition(
        &self,
        definition: &Definition,
    ) -> Result<Option<Box<Guard>>, Rejection> {
        let name = definition.tables[0];
        if self.physical_tables(name).len() < 2 {
            return Ok(None);
        }
        let (location, stored) = self.names().place(name);
        let sharded = self.sharded_table(name);

        let mut hazards = Vec::new();
        for clause in definition.clauses(self.lexed) {
            match (clause, sharded) {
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
                    let old = old_name.and_then(|at| stored?.column(&self.lexed.name(at)));
                    let name = self.lexed.name(name).to_lowercase();
                    if let Some(table) =
                        sharded.filter(|table| table.key_columns().contains(&&*name))
                    {
                        hazards.extend(self.key_hazard(table, &name, old, attributes)?);
                    }
                    hazards.extend(self.value_hazard(location, &name, old, attributes));
                }
                _ => {}
            }
        }

        let needs_guard = definition.verb == Verb::Alter && !hazards.is_empty();
        Ok(needs_guard.then(|| Box::new(self.hazard_guard(name, &hazards))))
    }

    pub(super) fn sharded_table(&self, name: TableName) -> Option<&ShardedTable> {
        match self.location(name) {
            TableLocation::Sharded(table) => Some(&self.rules.tables[table]),
            _ => None,
        }
    }

    fn check_removal(&self, table: &ShardedTable, column: At) -> Result<(), Rejection> {
        let name = self.lexed.name(column).to_lowercase();
        let (role, remedy) = if table.key_columns().contains(&&*name) {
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
        let is_named = |at: At, name: &str| self.lexed.name(at).to_lowercase() == name;
        let is_paired = |(child_key, parent_key): (&str, &str)| {
            let mut pairs = key.columns.iter().zip(&key.parent_columns);
            pairs.any(|(&own, &referenced)| {
                is_named(own, child_key) && is_named(referenced, parent_key)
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
        old: Option<&Column>,
        attributes: Span,
    ) -> Result<Option<Hazard>, Rejection> {
        let lexed = self.lexed;
        let mut tokens = (attributes.from..attributes.to)
            .take_while(|&at| !lexed.is_any(at, &["REFERENCES", "CHECK"]));
        if tokens.any(|at| lexed.is(at, "UPDATE") || lexed.is(at, "AS") && lexed.is(at + 1, "(")) {
            return Err(Rejection::unsupported(
                format!(
                    "a server would change the shard key {}.{name} without moving the row",
                    table.name
                ),
                "Define the column without ON UPDATE or a generation expression",
            ));
        }

        let condition = match old {
            Some(old) => moved_rows(table, old, &declared_type(lexed, attributes)),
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
        old: Option<&Column>,
        attributes: Span,
    ) -> Option<Hazard> {
        let lexed = self.lexed;
        let mut tokens = (attributes.from..attributes.to).take_while(|&at| !lexed.is(at, "AFTER"));

        if tokens
            .clone()
            .any(|at| lexed.is_any(at, &["AUTO_INCREMENT", "SERIAL"]))
        {
            let condition = match old {
                Some(old) if old.is_auto_increment => return None,
                Some(old) => format!("{0} = 0 OR {0} IS NULL", identifier(&old.name)),
                None => ALL_ROWS.to_owned(),
            };
            let reason = format!("each shard would number the stored rows separately for {name}");
            return Some(Hazard { condition, reason });
        }

        let is_random =
            tokens.any(|at| lexed.is_any(at, &RANDOM_FUNCTIONS) && lexed.is(at + 1, "("));
        (is_random && old.is_none() && location == TableLocation::Broadcast).then(|| Hazard {
            condition: ALL_ROWS.to_owned(),
            reason: format!("each data source would compute its own values for {name}"),
        })
    }

    fn hazard_guard(&self, name: TableName, hazards: &[Hazard]) -> Guard {
        let conditions: Vec<&str> = hazards.iter().map(|hazard| &*hazard.condition).collect();
        let reasons: Vec<&str> = hazards.iter().map(|hazard| &*hazard.reason).collect();
        let logical = self.lexed.name(name.name);

        let parts = self
            .physical_tables(name)
            .into_iter()
            .map(|(source, physical)| {
                let table = identifier(physical.as_deref().unwrap_or(&logical));
                let mut read = Written::default();
                read.push(format!(
                    "SELECT 1 FROM {table} WHERE {} LIMIT 1",
                    conditions.join(" OR ")
                ));
                self.part(source, read)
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
