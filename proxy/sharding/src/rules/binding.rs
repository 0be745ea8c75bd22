//! Validation of `bindingTables`. Bound tables must be sharded identically, so that rows with equal
//! keys are colocated.

use std::collections::HashMap;
use std::sync::Arc;

use super::{ShardedTable, Strategy};
use crate::algorithm::Algorithm;

/// Reorders the nodes of `table` to match those of `first`.
///
/// # Errors
///
/// Returns a description of the difference if the tables are not sharded identically.
pub(super) fn align(first: &ShardedTable, table: &mut ShardedTable) -> Result<(), String> {
    let place = |table: &ShardedTable, at: usize| {
        let node = &table.nodes[at];
        let suffix = node.table.get(table.table_naming.prefix.len()..);
        (node.source, suffix.unwrap_or_default().to_owned())
    };
    let differs = |what: &str| Err(format!("{} and {} have {what}", first.name, table.name));
    let places: HashMap<_, _> = (0..table.nodes.len())
        .map(|at| (place(table, at), at))
        .collect();
    let mut nodes = Vec::with_capacity(table.nodes.len());
    for at in 0..first.nodes.len() {
        match places.get(&place(first, at)) {
            Some(&other) => nodes.push(table.nodes[other].clone()),
            None => return differs("different data nodes"),
        }
    }
    if nodes.len() != table.nodes.len() {
        return differs("different data nodes");
    }
    let is_alike = is_alike(&first.by_source, &table.by_source, ["", ""])
        && is_alike(
            &first.by_table,
            &table.by_table,
            [&first.table_naming.prefix, &table.table_naming.prefix],
        );
    if !is_alike {
        return differs("different sharding algorithms");
    }
    table.nodes = nodes;
    table.binding = first.binding;
    Ok(())
}

fn is_alike(left: &Strategy, right: &Strategy, prefixes: [&str; 2]) -> bool {
    let inner = |left: &Arc<Algorithm>, right: &Arc<Algorithm>, columns: [&[String]; 2]| {
        match (&**left, &**right) {
            (Algorithm::Inline(left), Algorithm::Inline(right)) => {
                let column = |at: usize| columns[at].first().map_or("value", |it| it);
                // Expressions over several columns must use the same column names.
                let is_single = columns.iter().all(|it| it.len() <= 1) || columns[0] == columns[1];
                is_single
                    && left.is_alike(right, [(prefixes[0], column(0)), (prefixes[1], column(1))])
            }
            (left, right) => left == right,
        }
    };
    match (left, right) {
        (Strategy::None, Strategy::None) => true,
        (Strategy::Columns(one, left), Strategy::Columns(other, right)) => {
            one.len() == other.len() && inner(left, right, [one, other])
        }
        (Strategy::Hint(left), Strategy::Hint(right)) => inner(left, right, [&[], &[]]),
        _ => false,
    }
}
