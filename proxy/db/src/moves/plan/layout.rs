//! The comparison of both sides' rules, which decides which tables are moved.

use std::collections::BTreeMap;

use diwan_proxy_sharding::is_internal_table;

use super::Survey;
use crate::moves::error::Unmovable;
use crate::moves::{BySide, MovedTable, Node, Side};

fn to_nodes(places: Vec<(String, String)>) -> Vec<Node> {
    let to_node = |(shard, table)| Node {
        shard,
        table,
        is_shared: false,
    };
    places.into_iter().map(to_node).collect()
}

impl Survey<'_> {
    /// Returns the logical tables of the active side, each with the shards that have it.
    pub(super) fn logical_tables(&self) -> Vec<(String, Vec<String>)> {
        let rules = &self.sides[self.active].rules;
        let mut tables = BTreeMap::<String, (String, Vec<String>)>::new();
        for (shard, server) in &self.servers[self.active] {
            for info in server.catalog.0.values() {
                // An empty table that the operator has created for the other side is not parked
                // yet.
                let other_rules = &self.sides[self.inactive()].rules;
                let is_of_other_side = self
                    .counterpart(self.active, shard)
                    .and_then(|other| other_rules.table_of_node(other, &info.name))
                    .is_some_and(|logical| !logical.eq_ignore_ascii_case(&info.name));
                let name = match rules.table_of_node(shard, &info.name) {
                    Some(logical) => logical,
                    None if is_of_other_side => continue,
                    None => &info.name,
                };

                if info.kind != "VIEW" && !is_internal_table(info.name.as_bytes()) {
                    let entry = tables.entry(name.to_lowercase());
                    let (_, shards) = entry.or_insert_with(|| (name.to_owned(), Vec::new()));
                    shards.push(shard.clone());
                }
            }
        }
        tables.into_values().collect()
    }

    /// Returns the physical tables of a logical one on both sides. `shards` have it now.
    pub(super) fn place_table(
        &self,
        name: &str,
        shards: &[String],
    ) -> Result<BySide<Vec<Node>>, Unmovable> {
        let active = self.active;
        let inactive = self.inactive();
        let mut from = self.sides[active].rules.table_layout(name).nodes;
        if from.is_empty() {
            let [shard] = shards else {
                return Err(Unmovable(
                    "it is in several data sources and has no rule".into(),
                ));
            };
            from.push((shard.clone(), name.to_owned()));
        }

        // A table without a rule stays in its database if the other side has that.
        let rules = &self.sides[inactive].rules;
        let mut to = rules.table_layout(name).nodes;
        if to.is_empty() {
            let shard = self
                .counterpart(active, &from[0].0)
                .unwrap_or(rules.default_source());
            to.push((shard.to_owned(), name.to_owned()));
        }

        let mut nodes = BySide::with_active(active, to_nodes(from), to_nodes(to));
        for side in [Side::Old, Side::New] {
            let others = nodes[side.other()].clone();
            for node in &mut nodes[side] {
                let counterpart = self.counterpart(side, &node.shard);
                node.is_shared = others.iter().any(|other| {
                    Some(&*other.shard) == counterpart
                        && other.table.eq_ignore_ascii_case(&node.table)
                });
            }
        }
        Ok(nodes)
    }

    /// Returns whether a table must be moved, or the reason why it cannot be.
    fn must_move(&self, name: &str, nodes: &BySide<Vec<Node>>) -> Result<bool, Unmovable> {
        let layouts = self.sides.map(|side| side.rules.table_layout(name));
        let is_split = layouts.old.is_split || layouts.new.is_split;
        let mut all_nodes = nodes.old.iter().chain(&nodes.new);

        if all_nodes.clone().all(|node| node.is_shared) {
            let is_same_place = |(old, new): (&Node, &Node)| {
                self.counterpart(Side::Old, &old.shard) == Some(&new.shard)
                    && old.table == new.table
            };
            let is_same_rule = self
                .sides
                .new
                .rules
                .routes_like(&self.sides.old.rules, name)
                && nodes.old.iter().zip(&nodes.new).all(is_same_place);
            if !is_split || is_same_rule {
                return Ok(false);
            }
        }

        if let Some(node) = all_nodes.find(|node| node.is_shared && is_split) {
            Err(Unmovable(format!(
                "both rules use the table {node}. Give the new shards other names or databases"
            )))
        } else if layouts.old.is_hinted || layouts.new.is_hinted {
            Err(Unmovable(
                "a hint selects the shard of its rows, which their values do not show".into(),
            ))
        } else if layouts.old.is_created_ahead || layouts.new.is_created_ahead {
            Err(Unmovable(
                "list its periods in actualDataNodes, and omit createAhead until the end".into(),
            ))
        } else {
            Ok(true)
        }
    }

    pub(super) fn find_tables(&mut self) {
        // The places of the recorded tables are known, and depend on no parked name.
        let recorded = self.record.map_or(&[][..], |record| &record.tables);
        for (name, shards) in self.logical_tables() {
            if let Some(table) = recorded
                .iter()
                .find(|table| table.name.eq_ignore_ascii_case(&name))
            {
                self.tables.push(table.clone());
                continue;
            }

            let outcome = self.place_table(&name, &shards).and_then(|nodes| {
                let must_move = self.must_move(&name, &nodes)?;
                Ok(must_move.then_some(nodes))
            });
            match outcome {
                Ok(Some(nodes)) => self.tables.push(MovedTable { name, nodes }),
                Ok(None) => {}
                Err(cause) => self.refuse(format!("{name}: {cause}")),
            }
        }

        if self.tables.is_empty() && self.plan.problems.is_empty() {
            self.refuse("no table changes its place, so reload the configuration instead".into());
        }
    }
}
