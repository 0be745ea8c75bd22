//! Whether each shard's answer is its own part of the whole one.

use super::refuse;
use crate::Rejection;
use crate::names::{Block, MemberKind, Names, Role};
use crate::syntax::{Body, Expression, ExpressionKind, Query, Select};

/// The rows of a SELECT that are inserted shard by shard must be the same as if all were read first.
pub(in crate::planner) fn check_rows(
    names: &Names<'_, '_>,
    query: &Query,
    root: usize,
) -> Result<(), Rejection> {
    closed(names)?;
    let Body::Select(select) = &query.first else {
        return refuse(
            "INSERT .. SELECT of a SELECT in parentheses",
            "Leave the parentheses out",
        );
    };
    let is_source = |block: &Block<'_>| block.role == Role::Top && block.select.is_some();
    let block = names.blocks.iter().position(is_source).unwrap_or_default();
    match undivided(names, query, select, block, Some(root)) {
        None => Ok(()),
        Some(what) => refuse(
            format!("{what} of an INSERT .. SELECT would count for each shard on its own"),
            "Give the shard key a value, or read the rows first",
        ),
    }
}

/// Derived tables must be divided over the shards as their tables are: a group or a LIMIT of several shards is none of one.
pub(in crate::planner) fn closed(names: &Names<'_, '_>) -> Result<(), Rejection> {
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
            // Each copy of a table may give other rows.
            Some("LIMIT without ORDER BY")
        } else {
            None
        };
        if let Some(what) = what {
            return refuse(
                format!("{what} in a subquery over several shards"),
                "Group by the shard key there, or give it a value",
            );
        }
    }
    Ok(())
}

/// The sharded table that gives a block its rows.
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

/// What of a SELECT is about rows of several shards.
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
        () if select.has_windows() => Some("a window function"),
        () if select.rollup => Some("WITH ROLLUP"),
        () if select.is_one_row(names.lexed) => Some("an aggregate"),
        () if !select.group.is_empty() => {
            let is_whole = covered(&mut select.group.iter().map(|group| &group.value));
            // Groups of several shards may look the same.
            let is_plain = select.distinct.is_none() || covered(&mut select.values());
            (!is_whole || !is_plain).then_some("GROUP BY")
        }
        () if select.distinct.is_some() && !covered(&mut select.values()) => Some("DISTINCT"),
        () => None,
    }
}

/// Whether equal values of these expressions lie in one shard: the shard keys are among them.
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
