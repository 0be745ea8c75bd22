//! Validation of `bindingTables`. Bound tables must be sharded identically, so that rows with equal
//! keys are colocated.

use std::collections::HashMap;
use std::sync::Arc;

use super::{ShardedTable, Strategy};
use crate::algorithm::Algorithm;

/// Two tables cannot be bound because they are sharded differently.
#[derive(Debug, thiserror::Error)]
#[error("{first} and {second} have {difference}")]
pub(super) struct BindingError {
    first: String,
    second: String,
    difference: &'static str,
}

/// Reorders the nodes of `table` to match those of `first`.
///
/// # Errors
///
/// Returns a description of the difference if the tables are not sharded identically.
pub(super) fn align_nodes(
    first: &ShardedTable,
    table: &mut ShardedTable,
) -> Result<(), BindingError> {
    // Two nodes correspond if they have the same data source and the same table suffix.
    let node_identity = |table: &ShardedTable, index: usize| {
        let node = &table.nodes[index];
        let suffix = node.table.get(table.table_naming.prefix.len()..);
        (node.source, suffix.unwrap_or_default().to_owned())
    };

    let difference = |description: &'static str| {
        Err(BindingError {
            first: first.name.to_string(),
            second: table.name.to_string(),
            difference: description,
        })
    };
    let index_by_identity: HashMap<_, _> = (0..table.nodes.len())
        .map(|index| (node_identity(table, index), index))
        .collect();

    let mut nodes = Vec::with_capacity(table.nodes.len());
    for index in 0..first.nodes.len() {
        match index_by_identity.get(&node_identity(first, index)) {
            Some(&other_index) => nodes.push(table.nodes[other_index].clone()),
            None => return difference("different data nodes"),
        }
    }
    if nodes.len() != table.nodes.len() {
        return difference("different data nodes");
    }

    let is_equivalent = are_strategies_equivalent(&first.by_source, &table.by_source, ["", ""])
        && are_strategies_equivalent(
            &first.by_table,
            &table.by_table,
            [&first.table_naming.prefix, &table.table_naming.prefix],
        );
    if !is_equivalent {
        return difference("different sharding algorithms");
    }

    if first.create_ahead != table.create_ahead {
        return difference("different values of createAhead");
    }

    table.nodes = nodes;
    table.binding = first.binding;
    Ok(())
}

fn are_strategies_equivalent(left: &Strategy, right: &Strategy, prefixes: [&str; 2]) -> bool {
    let are_algorithms_equivalent = |left: &Arc<Algorithm>,
                                     right: &Arc<Algorithm>,
                                     columns: [&[String]; 2]| {
        match (&**left, &**right) {
            (Algorithm::Inline(left), Algorithm::Inline(right)) => {
                let column = |index: usize| columns[index].first().map_or("value", |names| names);
                // Expressions over several columns must use the same column names.
                let is_single =
                    columns.iter().all(|names| names.len() <= 1) || columns[0] == columns[1];
                is_single
                    && left
                        .is_equivalent(right, [(prefixes[0], column(0)), (prefixes[1], column(1))])
            }
            (left, right) => left == right,
        }
    };

    match (left, right) {
        (Strategy::None, Strategy::None) => true,
        (Strategy::Columns(left_columns, left), Strategy::Columns(right_columns, right)) => {
            left_columns.len() == right_columns.len()
                && are_algorithms_equivalent(left, right, [left_columns, right_columns])
        }
        (Strategy::Hint(left), Strategy::Hint(right)) => {
            are_algorithms_equivalent(left, right, [&[], &[]])
        }
        _ => false,
    }
}
