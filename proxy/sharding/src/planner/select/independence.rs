//! Checks that each shard can compute its part of the result independently.

use super::reject;
use crate::Rejection;
use crate::names::{BlockRole, MemberKind, NameResolver, QueryBlock};
use crate::syntax::{Expression, ExpressionKind, Query, QueryBody, Select};

/// Verifies that running INSERT .. SELECT per shard inserts the same rows as running it on a single
/// database.
pub(in crate::planner) fn check_insert_select(
    names: &NameResolver<'_, '_>,
    query: &Query,
    root: usize,
) -> Result<(), Rejection> {
    check_derived_tables(names)?;
    let QueryBody::Select(select) = &query.first else {
        return reject(
            "INSERT .. SELECT across shards does not support a SELECT in parentheses",
            "Remove the parentheses",
        );
    };

    let is_source = |block: &QueryBlock<'_>| block.role == BlockRole::Top && block.select.is_some();
    let block = names.blocks.iter().position(is_source).unwrap_or_default();
    match cross_shard_clause(names, query, select, block, Some(root)) {
        None => Ok(()),
        Some(clause) => reject(
            format!("{clause} in an INSERT .. SELECT would apply to each shard separately"),
            "Add a condition on the shard key, or read the rows in a separate statement",
        ),
    }
}

/// Verifies that every derived table can be evaluated per shard. A group or LIMIT that spans shards
/// cannot.
pub(in crate::planner) fn check_derived_tables(
    names: &NameResolver<'_, '_>,
) -> Result<(), Rejection> {
    check_searches(names)?;

    for (index, block) in names.blocks.iter().enumerate() {
        let (BlockRole::Derived, Some(select), Some(query)) =
            (block.role, block.select, block.query)
        else {
            continue;
        };

        let root = sharded_origin(names, index);
        let has_tables = names.members.iter().any(|member| {
            let is_unsharded = matches!(
                member.kind,
                MemberKind::Table { location: place, .. } if !place.is_sharded()
            );
            member.block == index && !is_unsharded
        });

        let clause = if has_tables {
            cross_shard_clause(names, query, select, index, root)
        } else if query.limit.is_some() && query.order.is_empty() {
            // Without an order, each copy of a table may return different rows.
            Some("LIMIT without ORDER BY")
        } else {
            None
        };

        if let Some(clause) = clause {
            return reject(
                format!("{clause} in a subquery is not supported across shards"),
                "Group by the shard key in the subquery, or add a condition on it",
            );
        }
    }

    Ok(())
}

/// Rejects a statement that needs the full-text relevance of rows in several shards.
fn check_searches(names: &NameResolver<'_, '_>) -> Result<(), Rejection> {
    for &(block, search) in &names.searches {
        let member = names.searched_member(block, search);
        if names.uses_relevance(search)
            && names
                .sharded_members()
                .any(|(sharded, _)| Some(sharded) == member)
        {
            return reject(
                "each shard computes the relevance of MATCH from its own rows, so the values are not comparable",
                "Use MATCH only as a condition, without query expansion",
            );
        }
    }
    Ok(())
}

/// Returns whether MySQL returns the rows of a block in the order of its only derived table.
pub(super) fn inherits_order(names: &NameResolver<'_, '_>, block: usize) -> bool {
    let is_ordered = |block: usize| {
        names.blocks[block]
            .query
            .is_some_and(|query| !query.order.is_empty())
    };

    let keeps_rows = |select: &Select| {
        select.group.is_empty()
            && select.distinct.is_none()
            && !select.aggregates_to_one_row(names.lexed)
    };

    let inner = names
        .only_member(block)
        .and_then(|member| names.derived_block(member));
    inner.is_some_and(|inner| {
        !is_ordered(block)
            && names.blocks[block].select.is_some_and(keeps_rows)
            && (is_ordered(inner) || inherits_order(names, inner))
    })
}

/// Returns the sharded member from which a block's rows originate.
fn sharded_origin(names: &NameResolver<'_, '_>, block: usize) -> Option<usize> {
    let members = names.members.iter().enumerate();
    let members_in_block = members.filter(|(_, member)| member.block == block && !member.nullable);
    members_in_block
        .into_iter()
        .find_map(|(index, member)| match &member.kind {
            MemberKind::Table {
                location: place, ..
            } => place.is_sharded().then_some(index),
            MemberKind::Derived { blocks, .. } => match blocks[..] {
                [inner] => sharded_origin(names, inner),
                _ => None,
            },
        })
}

/// Returns the clause of a SELECT that needs rows from several shards, if there is one.
fn cross_shard_clause(
    names: &NameResolver<'_, '_>,
    query: &Query,
    select: &Select,
    block: usize,
    root: Option<usize>,
) -> Option<&'static str> {
    let covers_keys = |values: &mut dyn Iterator<Item = &Expression>| {
        root.is_some_and(|root| covers_shard_keys(names, root, block, values))
    };

    match () {
        () if query.limit.is_some() => Some("LIMIT"),
        () if !query.further_operands.is_empty() => Some("UNION"),
        () if !root.is_some_and(|root| windows_are_local(names, root, block))
            && select.has_windows(query) =>
        {
            Some("a window function")
        }
        () if select.rollup => Some("WITH ROLLUP"),
        () if select.aggregates_to_one_row(names.lexed) => Some("an aggregate"),
        () if !select.group.is_empty() => {
            let is_group_local = covers_keys(&mut select.group.iter().map(|group| &group.value));
            // With DISTINCT, groups from different shards may produce equal rows.
            let is_plain = select.distinct.is_none() || covers_keys(&mut select.values());
            (!is_group_local || !is_plain).then_some("GROUP BY")
        }
        () if select.distinct.is_some() && !covers_keys(&mut select.values()) => Some("DISTINCT"),
        () => None,
    }
}

/// Returns whether every window function of a block is partitioned by the shard key.
pub(super) fn windows_are_local(names: &NameResolver<'_, '_>, root: usize, block: usize) -> bool {
    fn is_local(
        names: &NameResolver<'_, '_>,
        root: usize,
        block: usize,
        value: &Expression,
    ) -> bool {
        let is_call_local = match &value.kind {
            ExpressionKind::Call(call) if call.window => covers_shard_keys(
                names,
                root,
                block,
                call.arguments[call.partition.clone()].iter(),
            ),
            _ => true,
        };
        is_call_local
            && value
                .children()
                .all(|child| is_local(names, root, block, child))
    }

    let QueryBlock {
        select: Some(select),
        query: Some(query),
        ..
    } = names.blocks[block]
    else {
        return false;
    };

    let mut values = select
        .values()
        .chain(query.order.iter().map(|order| &order.value));
    !select.windows && values.all(|value| is_local(names, root, block, value))
}

/// Returns whether the expressions include all shard keys, so that rows with equal values are in
/// one shard.
pub(super) fn covers_shard_keys<'e>(
    names: &NameResolver<'_, '_>,
    root: usize,
    block: usize,
    values: impl Iterator<Item = &'e Expression>,
) -> bool {
    let MemberKind::Table {
        location: crate::names::TableLocation::Sharded(_),
        ..
    } = names.members[root].kind
    else {
        return false;
    };

    let columns: Vec<(usize, String)> = values
        .filter_map(|value| match &value.kind {
            ExpressionKind::Column(column) => names.resolve_column(block, column),
            _ => None,
        })
        .collect();

    let keys = names.key_columns(root);
    !keys.is_empty()
        && keys.iter().all(|key| {
            let is_exact = names
                .member_column_definition(root, key)
                .is_some_and(|column| column.class.is_exact());
            is_exact
                && columns.iter().any(|(member, name)| {
                    names.is_equal((root, key), (*member, name))
                        && names
                            .member_column_definition(*member, name)
                            .is_some_and(|column| column.class.is_exact())
                })
        })
}
