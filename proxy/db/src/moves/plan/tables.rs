//! The checks of each moved table, and of the places of its copies.

use diwan_wire_admin::db::PlannedTable;

use super::Survey;
use crate::moves::error::Unmovable;
use crate::moves::mysql::{Index, StoredColumn, TableInfo, describe_table, quote_name};
use crate::moves::table::ValueKind;
use crate::moves::{MoveError, MovedTable, Node, Side};

impl Survey<'_> {
    pub(super) async fn check_tables(&mut self) -> Result<(), MoveError> {
        for moved in self.tables.clone() {
            let original = match self.check_sources(&moved) {
                Ok(original) => original,
                Err(cause) => {
                    self.refuse(format!("{}: {cause}", moved.name));
                    continue;
                }
            };

            self.check_keys(&moved.name, &original);
            let recorded = self.record.map_or(&[][..], |record| &record.tables);
            if recorded.contains(&moved) {
                self.check_sides_are_apart(&moved);
            } else {
                self.check_leftovers(&moved);
                self.check_targets(&moved, &original).await?;
            }
        }
        Ok(())
    }

    /// Adds a table to the plan, and returns the definition of its sources.
    fn check_sources(&mut self, moved: &MovedTable) -> Result<TableInfo, Unmovable> {
        let names = |side: Side| moved.nodes[side].iter().map(Node::to_string).collect();
        let mut planned = PlannedTable {
            name: moved.name.clone(),
            from: names(self.active),
            to: names(self.inactive()),
            ..PlannedTable::default()
        };

        let mut sources = Vec::new();
        for node in &moved.nodes[self.active] {
            let info = self.stored_table(self.active, node);
            sources.push((
                node,
                info.ok_or_else(|| Unmovable(format!("{node} does not exist: create it")))?,
            ));
        }

        let original = sources[0].1.clone();
        if original.kind != "BASE TABLE" {
            return Err(Unmovable(format!(
                "its type is {}, which cannot be moved",
                original.kind
            )));
        }
        if original.engine != "InnoDB" {
            return Err(Unmovable(format!(
                "its engine is {}: convert it to InnoDB",
                original.engine
            )));
        }
        for (node, info) in &sources {
            if let Some(difference) = original.difference(info) {
                return Err(Unmovable(format!(
                    "{node} differs from {} in {difference}",
                    sources[0].0
                )));
            }
        }

        let table = describe_table(moved, &original, self.sides)?;
        for (_, info) in &sources[..table.source_count(self.active)] {
            planned.rows += info.rows;
            planned.bytes += info.bytes;
        }
        self.plan.tables.push(planned);
        Ok(original)
    }

    /// Reports what changes for a table that the other side splits.
    fn check_keys(&mut self, name: &str, table: &TableInfo) {
        let layout = self.sides[self.inactive()].rules.table_layout(name);
        let generated_key = layout.generated_key.as_deref().map(str::to_lowercase);

        if let Some(key) = &generated_key {
            let kind = table.column(key).map(|column| column.kind());
            let is_narrow = matches!(kind, Some(Some(ValueKind::Integer { bits: ..64, .. })));
            if kind.is_none() {
                self.refuse(format!("{name}: its generated key {key} does not exist"));
            } else if layout.has_snowflake_keys && is_narrow {
                self.refuse(format!(
                    "{name}: SNOWFLAKE keys do not fit into {key}. Use a SEQUENCE generator"
                ));
            }
        }
        if !layout.is_split {
            return;
        }

        for column in &table.columns {
            let column_name = column.name.to_lowercase();
            let is_shard_key = layout.shard_keys.contains(&column_name);
            if is_shard_key && column.extra.contains("on update") {
                self.refuse(format!("{name}: its shard key {column_name} has ON UPDATE"));
            } else if is_shard_key && column.is_nullable {
                self.warn(format!(
                    "{name}: its shard key {column_name} can be NULL. Such a row blocks the switch"
                ));
            }

            // Applications do not use the key that `sql_generate_invisible_primary_key` adds.
            let is_used = column.is_auto_increment() && column_name != "my_row_id";
            if is_used && generated_key.as_ref() != Some(&column_name) {
                self.warn(format!(
                    "{name}: an INSERT without {column_name} will be rejected. Give the table a \
                     keyGenerateStrategy with a SEQUENCE generator"
                ));
            }
        }

        let stays_unique = |index: &Index| {
            let has = |column: &String| index.columns.contains(column);
            // Strings that differ only in case are equal, but select different shards.
            let is_exact = |key: &String| table.column(key).is_some_and(StoredColumn::is_exact);
            layout
                .shard_keys
                .iter()
                .all(|key| has(key) && is_exact(key))
                || generated_key.as_ref().is_some_and(has)
        };
        for (index_name, index) in &table.indexes {
            if index.is_unique && !stays_unique(index) {
                self.warn(format!(
                    "{name}: the key {index_name} ({}) will be unique only within each shard",
                    index.columns.join(", ")
                ));
            }
        }
    }

    /// Refuses a changed address that leads to the tables in use, which the mover would park.
    fn check_sides_are_apart(&mut self, moved: &MovedTable) {
        let side = self.inactive();
        for node in moved.nodes[side].iter().filter(|node| !node.is_shared) {
            let shard = self.counterpart(side, &node.shard);
            if shard.is_some_and(|shard| self.moved_table(shard, &node.table).is_some()) {
                let side = side.name();
                let shard = &node.shard;
                self.refuse(format!("the {side} {shard} is a database that clients use"));
            }
        }
    }

    /// Refuses to use the names of tables that an earlier move has left.
    fn check_leftovers(&mut self, moved: &MovedTable) {
        for side in [Side::Old, Side::New] {
            for node in moved.nodes[side].iter().filter(|node| !node.is_shared) {
                let server = &self.servers[side][&node.shard];
                let parked = node.parked_name(side);
                if server.catalog.table(&parked).is_some() {
                    let label = &server.primary.label;
                    self.refuse(format!(
                        "{label} has {parked} from an earlier move: drop or rename it"
                    ));
                }
            }
        }
    }

    /// Checks the targets that the operator has created. They are used as they are.
    async fn check_targets(
        &mut self,
        moved: &MovedTable,
        original: &TableInfo,
    ) -> Result<(), MoveError> {
        let side = self.inactive();
        for node in moved.nodes[side].iter().filter(|node| !node.is_shared) {
            let Some(existing) = self.stored_table(side, node) else {
                if let Some(column) = original
                    .columns
                    .iter()
                    .find(|column| column.may_hide_members())
                {
                    self.refuse(format!(
                        "{}: the server prints some characters in the members of {} as '?', so \
                         create its new tables yourself",
                        moved.name, column.name
                    ));
                }
                continue;
            };
            let difference = original.difference(existing);
            let is_in_use = self.counterpart(side, &node.shard).is_some_and(|shard| {
                let rules = &self.sides[self.active].rules;
                rules.table_of_node(shard, &node.table).is_some()
            });

            let sql = format!("SELECT 1 FROM {} LIMIT 1", quote_name(&node.table));
            let Some(server) = self.servers[side].get_mut(&node.shard) else {
                continue;
            };
            let cause = if is_in_use {
                "is a shard of another table".to_owned()
            } else if !server.primary.query(sql).await?.is_empty() {
                "already has rows".to_owned()
            } else if let Some(difference) = difference {
                format!("exists, and differs in {difference}")
            } else {
                continue;
            };
            self.refuse(format!(
                "{}: the {} table {node} {cause}",
                moved.name,
                side.name()
            ));
        }
        Ok(())
    }
}
