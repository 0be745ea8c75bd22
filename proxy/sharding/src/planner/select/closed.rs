//! Checks that each shard can compute its part of the result independently.

use super::refuse;
use crate::Rejection;
use crate::names::{Block, MemberKind, Names, Role};
use crate::syntax::{Body, Expression, ExpressionKind, Query, Select};

/// Verifies that running INSERT .. SELECT per shard inserts the same rows as running it on a single
/// database.
pub(in crate::planner) fn check_rows(
    names: &Names<'_, '_>,
    query: &Query,
    root: usize,
) -> Result<(), Rejection> {
    closed(names)?;
    let Body::Select(select) = &query.first else {
        return refuse(
            "INSERT .. SELECT across shards does not support a SELECT in parentheses",
            "Remove the parentheses",
        );
    };
    let is_source = |block: &Block<'_>| block.role == Role::Top && block.select.is_some();
    let block = names.blocks.iter().position(is_source).unwrap_or_default();
    match undivided(names, query, select, block, Some(root)) {
        None => Ok(()),
        Some(what) => refuse(
            format!("{what} in an INSERT .. SELECT would apply to each shard separately"),
            "Add a condition on the shard key, or read the rows in a separate statement",
        ),
    }
}

/// Verifies that every derived table can be evaluated per shard. A group or LIMIT that spans shards
/// cannot.
pub(in crate::planner) fn closed(names: &Names<'_, '_>) -> Result<(), Rejection> {
    check_searches(names)?;

    for (at, block) in names.blocks.iter().enumerate() {
        let (Role::Derived, Some(select), Some(query)) = (block.role, block.select, block.query)
        else {
            continue;
        };
        let root = source(names, at);
        let has_tables = names.members.iter().any(|member| {
            let is_whole = matches!(
                member.kind,
                MemberKind::Table { place, .. } if !place.is_sharded()
            );
            member.block == at && !is_whole
        });
        let what = if has_tables {
            undivided(names, query, select, at, root)
        } else if query.limit.is_some() && query.order.is_empty() {
            // Without an order, each copy of a table may return different rows.
            Some("LIMIT without ORDER BY")
        } else {
            None
        };
        if let Some(what) = what {
            return refuse(
                format!("{what} in a subquery is not supported across shards"),
                "Group by the shard key in the subquery, or add a condition on it",
            );
        }
    }
    Ok(())
}

/// Rejects a statement that needs the full-text relevance of rows in several shards.
fn check_searches(names: &Names<'_, '_>) -> Result<(), Rejection> {
    for &(block, search) in &names.searches {
        let member = names.searched_member(block, search);
        if names.uses_relevance(search)
            && names.sharded().any(|(sharded, _)| Some(sharded) == member)
        {
            return refuse(
                "each shard computes the relevance of MATCH from its own rows, so the values are not comparable",
                "Use MATCH only as a condition, without query expansion",
            );
        }
    }
    Ok(())
}

/// Returns whether MySQL returns the rows of a block in the order of its only derived table.
pub(super) fn inherits_order(names: &Names<'_, '_>, block: usize) -> bool {
    let is_ordered = |block: usize| {
        names.blocks[block]
            .query
            .is_some_and(|query| !query.order.is_empty())
    };
    let keeps_rows = |select: &Select| {
        select.group.is_empty() && select.distinct.is_none() && !select.is_one_row(names.lexed)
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
fn source(names: &Names<'_, '_>, block: usize) -> Option<usize> {
    let members = names.members.iter().enumerate();
    let own = members.filter(|(_, member)| member.block == block && !member.nullable);
    own.into_iter().find_map(|(at, member)| match &member.kind {
        MemberKind::Table { place, .. } => place.is_sharded().then_some(at),
        MemberKind::Derived { blocks, .. } => match blocks[..] {
            [inner] => source(names, inner),
            _ => None,
        },
    })
}

/// Returns the clause of a SELECT that needs rows from several shards, if there is one.
fn undivided(
    names: &Names<'_, '_>,
    query: &Query,
    select: &Select,
    block: usize,
    root: Option<usize>,
) -> Option<&'static str> {
    let covered = |values: &mut dyn Iterator<Item = &Expression>| {
        root.is_some_and(|root| covers(names, root, block, values))
    };
    match () {
        () if query.limit.is_some() => Some("LIMIT"),
        () if !query.others.is_empty() => Some("UNION"),
        () if !root.is_some_and(|root| windows_are_local(names, root, block))
            && select.has_windows(query) =>
        {
            Some("a window function")
        }
        () if select.rollup => Some("WITH ROLLUP"),
        () if select.is_one_row(names.lexed) => Some("an aggregate"),
        () if !select.group.is_empty() => {
            let is_whole = covered(&mut select.group.iter().map(|group| &group.value));
            // With DISTINCT, groups from different shards may produce equal rows.
            let is_plain = select.distinct.is_none() || covered(&mut select.values());
            (!is_whole || !is_plain).then_some("GROUP BY")
        }
        () if select.distinct.is_some() && !covered(&mut select.values()) => Some("DISTINCT"),
        () => None,
    }
}

/// Returns whether every window function of a block is partitioned by the shard key.
pub(super) fn windows_are_local(names: &Names<'_, '_>, root: usize, block: usize) -> bool {
    fn is_local(names: &Names<'_, '_>, root: usize, block: usize, value: &Expression) -> bool {
        let is_own = match &value.kind {
            ExpressionKind::Call(call) if call.window => covers(
                names,
                root,
                block,
                call.arguments[call.partition.clone()].iter(),
            ),
            _ => true,
        };
        is_own
            && value
                .children()
                .all(|child| is_local(names, root, block, child))
    }
    let Block {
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
pub(super) fn covers<'e>(
    names: &Names<'_, '_>,
    root: usize,
    block: usize,
    values: impl Iterator<Item = &'e Expression>,
) -> bool {
    let MemberKind::Table {
        place: crate::names::TableLocation::Sharded(_),
        ..
    } = names.members[root].kind
    else {
        return false;
    };
    let columns: Vec<(usize, String)> = values
        .filter_map(|value| match &value.kind {
            ExpressionKind::Column(column) => names.column(block, column),
            _ => None,
        })
        .collect();
    let keys = names.key_columns(root);
    !keys.is_empty()
        && keys.iter().all(|key| {
            let is_exact = names
                .definition(root, key)
                .is_some_and(|column| column.class.is_exact());
            is_exact
                && columns.iter().any(|(member, name)| {
                    names.is_equal((root, key), (*member, name))
                        && names
                            .definition(*member, name)
                            .is_some_and(|it| it.class.is_exact())
                })
        })
}
