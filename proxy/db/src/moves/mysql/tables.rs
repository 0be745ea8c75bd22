//! The description of the moved tables, and the creation of their copies.

use std::collections::BTreeMap;

use diwan_proxy_sharding::{Schema, TableCopy};

use super::{Catalog, MysqlShard, STATE_TABLE, SideConfig, TableInfo};
use crate::moves::error::Unmovable;
use crate::moves::table::{Column, Table, ValueKind};
use crate::moves::{BySide, MoveError, MovedTable, Node, Shards, Side};

/// Returns the description of a table, or the reason why it cannot be moved.
pub(in crate::moves) fn describe_table(
    moved: &MovedTable,
    info: &TableInfo,
    sides: &BySide<SideConfig>,
) -> Result<Table, Unmovable> {
    let Some(primary_key) = info.primary_key() else {
        return Err(Unmovable("it has no primary key: add one".into()));
    };
    if primary_key.is_irregular {
        return Err(Unmovable(
            "its primary key has a prefix or a descending column".into(),
        ));
    }

    let mut columns = Vec::new();
    for (position, column) in info.columns.iter().enumerate() {
        let name = &column.name;
        let sql_type = &column.sql_type;
        let kind = column.kind().ok_or_else(|| {
            Unmovable(format!(
                "the column {name} has the type {sql_type}, which cannot be copied"
            ))
        })?;
        if !column.is_generated {
            columns.push(Column {
                name: name.clone(),
                kind,
                position,
            });
        }
    }

    let layouts = sides.map(|side| side.rules.table_layout(&moved.name));
    let shard_keys = [&layouts.old.shard_keys[..], &layouts.new.shard_keys].concat();
    let mut key_columns = 0;
    for name in primary_key.columns.iter().chain(&shard_keys) {
        let Some(index) = columns
            .iter()
            .position(|column| column.name.to_lowercase() == *name)
        else {
            return Err(Unmovable(format!(
                "its key column {name} is generated or does not exist"
            )));
        };

        check_key_column(&columns[index], shard_keys.contains(name))?;
        if index >= key_columns {
            columns[key_columns..=index].rotate_right(1);
            key_columns += 1;
        }
    }

    let mut schema = Schema::default();
    info.add_to(&mut schema, "", &moved.name);
    Ok(Table {
        name: moved.name.clone(),
        columns,
        compared_columns: info
            .columns
            .iter()
            .filter(|column| column.may_hide_members())
            .map(|column| column.name.clone())
            .collect(),
        primary_key_columns: primary_key.columns.len(),
        key_columns,
        has_key_counter: info.columns.iter().any(|column| column.is_auto_increment()),
        nodes: moved.nodes.clone(),
        routers: sides.map(|side| side.rules.row_router(&moved.name, &schema)),
        rows: 0,
    })
}

fn check_key_column(column: &Column, is_shard_key: bool) -> Result<(), Unmovable> {
    let name = &column.name;
    match column.kind {
        _ if !column.kind.can_be_key() => Err(Unmovable(format!(
            "its key column {name} must be an integer, a DECIMAL, a date or a string"
        ))),
        ValueKind::Timestamp(_) if is_shard_key => Err(Unmovable(format!(
            "the shard of a row would depend on the time zone: make {name} a DATETIME"
        ))),
        ValueKind::Enum if is_shard_key => {
            Err(Unmovable(format!("its shard key {name} is an ENUM")))
        }
        _ => Ok(()),
    }
}

/// Returns the physical table of `parent` that has the parents of the rows in a node of `child`.
pub(in crate::moves) fn parent_node<'t>(
    config: &SideConfig,
    (child, node): (&MovedTable, usize),
    parent: &'t MovedTable,
) -> Option<&'t Node> {
    let shard = &child.nodes[config.side][node].shard;
    let mut nodes = parent.nodes[config.side].iter();
    if config.rules.table_layout(&parent.name).is_split {
        let is_alike = config.rules.are_sharded_alike(&child.name, &parent.name);
        nodes
            .nth(node)
            .filter(|node| is_alike && node.shard == *shard)
    } else {
        nodes.find(|node| node.shard == *shard)
    }
}

/// Returns the name of a node of the inactive side.
fn inactive_name(node: &Node, side: Side) -> String {
    if node.is_shared {
        node.table.clone()
    } else {
        node.parked_name(side)
    }
}

async fn read_catalogs(
    shards: &mut Shards<MysqlShard>,
    side: Side,
) -> Result<BTreeMap<String, Catalog>, MoveError> {
    let mut catalogs = BTreeMap::new();
    for (name, shard) in &mut shards.connections[side] {
        let catalog = Catalog::read(&mut shard.primary).await?;
        if catalog.table(STATE_TABLE).is_none() {
            let columns = "side VARBINARY(3) PRIMARY KEY, checkpoint LONGBLOB NOT NULL";
            let sql =
                format!("CREATE TABLE IF NOT EXISTS {STATE_TABLE} ({columns}) ENGINE = InnoDB");
            shard.primary.query(sql).await?;
        }
        catalogs.insert(name.clone(), catalog);
    }
    Ok(catalogs)
}

/// Creates one copy of a table, with the definition of its first source.
async fn create_copy(
    shards: &mut Shards<MysqlShard>,
    sides: &BySide<SideConfig>,
    (moved, node): (&MovedTable, usize),
) -> Result<(), MoveError> {
    let active = shards.record.active;
    let inactive = active.other();
    let original = &moved.nodes[active][0];
    let target = &moved.nodes[inactive][node];
    let source = shards.connection(active, &original.shard);
    let definition = source.definition(&original.table).await?;

    let parent = |name: &str| {
        let is_named =
            |node: &Node| node.shard == original.shard && node.table.eq_ignore_ascii_case(name);
        let mut tables = shards.record.tables.iter();
        tables
            .find(|table| table.nodes[active].iter().any(is_named))
            .and_then(|parent| parent_node(&sides[inactive], (moved, node), parent))
            .map_or(name.to_owned(), |node| inactive_name(node, inactive))
    };
    let statement = TableCopy {
        rules: &sides[active].rules,
        logical: &moved.name,
        original: &original.table,
        node: (&target.table, node),
        name: &target.parked_name(inactive),
        parent: &parent,
    }
    .create_statement(&definition)
    .map_err(|error| {
        MoveError::Refused(format!("cannot read the definition of {original}: {error}"))
    })?;

    // A checkpoint describes the rows of a table that has been dropped since.
    let shard = shards.connection(inactive, &target.shard);
    let side = inactive.name();
    let forget = format!("DELETE FROM {STATE_TABLE} WHERE side = '{side}'");
    shard.primary.query(forget).await?;
    shard.primary.query(statement).await.map(drop)
}

/// Creates the missing copies, and describes the tables. Fails unless all physical tables of each
/// one have the same columns.
pub(crate) async fn prepare_tables(
    shards: &mut Shards<MysqlShard>,
    sides: &BySide<SideConfig>,
) -> Result<Vec<Table>, MoveError> {
    let active = shards.record.active;
    let inactive = active.other();
    let sources = read_catalogs(shards, active).await?;
    let targets = read_catalogs(shards, inactive).await?;

    let mut tables = Vec::new();
    for moved in &shards.record.tables.clone() {
        let refuse = |cause: String| MoveError::Refused(format!("{}: {cause}", moved.name));
        let mut originals = Vec::new();
        for node in &moved.nodes[active] {
            let info = sources[&node.shard].table(&node.table);
            originals.push(info.ok_or_else(|| refuse(format!("{node} does not exist")))?);
        }

        let mut table =
            describe_table(moved, originals[0], sides).map_err(|Unmovable(cause)| refuse(cause))?;
        let sizes = originals.iter().map(|info| info.rows);
        table.rows = sizes.take(table.source_count(active)).sum();
        for (node, info) in moved.nodes[active].iter().zip(&originals) {
            if let Some(difference) = originals[0].difference(info) {
                return Err(refuse(format!(
                    "{node} differs from the other shards in {difference}"
                )));
            }
        }

        for (index, node) in moved.nodes[inactive].iter().enumerate() {
            let name = inactive_name(node, inactive);
            let Some(copy) = targets[&node.shard].table(&name) else {
                create_copy(shards, sides, (moved, index)).await?;
                continue;
            };
            if let Some(difference) = originals[0].difference(copy) {
                return Err(refuse(format!(
                    "its copy {name} on the {} {} differs in {difference}. Give its copies the \
                     same definition or drop them, and then run `diwan db move start --copy-again`",
                    inactive.name(),
                    node.shard
                )));
            }
        }
        tables.push(table);
    }
    Ok(tables)
}
