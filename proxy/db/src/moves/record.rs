//! The stored description of a move, which changes together with the configuration.

use std::collections::BTreeSet;
use std::ops::{Index, IndexMut};

use diwan_proxy_sharding::MOVE_TABLE_PREFIX;
use serde::{Deserialize, Serialize};

/// Maximum length of a parked name, in characters. InnoDB appends `_ibfk_N` to it for a foreign
/// key, and the result may have 64.
const NAME_CHARS_MAX: usize = 56;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Side {
    Old,
    New,
}

impl Side {
    pub(crate) fn other(self) -> Self {
        match self {
            Self::Old => Self::New,
            Self::New => Self::Old,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Old => "old",
            Self::New => "new",
        }
    }
}

/// One value for each side.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BySide<T> {
    pub(crate) old: T,
    pub(crate) new: T,
}

impl<T> BySide<T> {
    pub(crate) fn with_active(side: Side, active: T, inactive: T) -> Self {
        let (old, new) = match side {
            Side::Old => (active, inactive),
            Side::New => (inactive, active),
        };
        Self { old, new }
    }

    pub(crate) fn map<U>(&self, convert: impl Fn(&T) -> U) -> BySide<U> {
        BySide {
            old: convert(&self.old),
            new: convert(&self.new),
        }
    }
}

impl<T> Index<Side> for BySide<T> {
    type Output = T;

    fn index(&self, side: Side) -> &T {
        match side {
            Side::Old => &self.old,
            Side::New => &self.new,
        }
    }
}

impl<T> IndexMut<Side> for BySide<T> {
    fn index_mut(&mut self, side: Side) -> &mut T {
        match side {
            Side::Old => &mut self.old,
            Side::New => &mut self.new,
        }
    }
}

/// A physical table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Node {
    /// Name of the data source or replica group in the rules of its side.
    pub(crate) shard: String,
    pub(crate) table: String,
    /// Whether both sides use this copy of a broadcast table. It is neither written nor renamed.
    pub(crate) is_shared: bool,
}

impl Node {
    /// Returns the name that the table has while its side is inactive.
    pub(crate) fn parked_name(&self, side: Side) -> String {
        let name = format!("{MOVE_TABLE_PREFIX}{}_{}", side.name(), self.table);
        if name.chars().count() <= NAME_CHARS_MAX {
            return name;
        }

        let start: String = name.chars().take(NAME_CHARS_MAX - 9).collect();
        let hash = diwan_wire_hash::java_string_hash(&self.table);
        format!("{start}_{hash:08x}")
    }
}

impl std::fmt::Display for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.shard, self.table)
    }
}

/// A logical table, and its physical tables on both sides in the order of the rules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MovedTable {
    pub(crate) name: String,
    pub(crate) nodes: BySide<Vec<Node>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MoveRecord {
    /// Name of the logical database.
    pub(crate) database: String,
    /// The side that clients use. The stored files define it.
    pub(crate) active: Side,
    /// The data sources and rules of the other side, as YAML.
    pub(crate) inactive_definition: String,
    pub(crate) tables: Vec<MovedTable>,
    /// A random number that each switch and each requested copy replaces. Checkpoints with another
    /// one are void.
    pub(crate) run: u64,
    pub(crate) rows_per_second_max: u64,
}

impl MoveRecord {
    pub(crate) fn nodes(&self, side: Side) -> impl Iterator<Item = &Node> {
        self.tables.iter().flat_map(move |table| &table.nodes[side])
    }

    /// Returns the shards of one side that have a moved table.
    pub(crate) fn shards(&self, side: Side) -> BTreeSet<&str> {
        let mut shards = BTreeSet::new();
        shards.extend(self.nodes(side).map(|node| &*node.shard));
        shards
    }

    /// Returns the tables of a shard that belong to only one side.
    pub(crate) fn own_nodes(&self, side: Side, shard: &str) -> Vec<&Node> {
        self.nodes(side)
            .filter(|node| node.shard == shard && !node.is_shared)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_stay_distinct_when_they_are_parked() {
        let parked = |table: String| {
            let node = Node {
                shard: "ds".into(),
                table,
                is_shared: false,
            };
            node.parked_name(Side::New)
        };
        let [first, second] = [0, 1].map(|number| parked(format!("{}_{number}", "é".repeat(62))));

        assert_eq!(parked("account_0".into()), "diwan_move_new_account_0");
        assert_ne!(first, second);
        assert_eq!(first.chars().count(), NAME_CHARS_MAX);
    }
}
