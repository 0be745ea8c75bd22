//! Planning of UPDATE, DELETE and other statements that modify rows in place.

use std::sync::Arc;

use super::place::Placement;
use super::{Request, select};
use crate::names::{Limit, MemberKind, Names, Role, TableLocation};
use crate::rewrite::{Rewriter, table_edits};
use crate::route::Route;
use crate::syntax::{Column, Delete, Expression, ExpressionKind, Update};
use crate::{Access, Merge, Part, Plan, Rejection};

fn refuse<T>(reason: impl Into<String>, remedy: &str) -> Result<T, Rejection> {
    Err(Rejection::unsupported(reason, remedy))
}

/// Non-deterministic functions, which would return a different value on each server.
const UNLIKE: [&str; 5] = ["RAND", "UUID", "UUID_SHORT", "SYSDATE", "RANDOM_BYTES"];

impl<'s> Request<'s> {
    pub(super) fn update(&self, update: &'s Update) -> Result<Plan, Rejection> {
        let mut names = self.names();
        let block = names.block(None, Role::Top);
        names.source(&update.source, block, false);
        for (column, value) in &update.set {
            if let Some(table) = column.table {
                names.qualifier(column.database, table, block);
            }
            names.expression(value, block);
        }
        names.condition(update.condition.as_ref(), block);
        let mut targets = Vec::new();
        for (column, _) in &update.set {
            match names.column(block, column) {
                Some((member, _)) => targets.push(member),
                None => {
                    return refuse(
                        "cannot determine the table of a column in SET",
                        "Qualify it as table.column",
                    );
                }
            }
        }
        if let Some(plan) = self.broadcast(&names, &targets, update.has_limit)? {
            return Ok(plan);
        }
        let placement = self.place(&names)?;
        self.check(
            &names,
            &placement,
            &targets,
            update.condition.as_ref(),
            update.has_limit,
        )?;
        for (column, value) in &update.set {
            self.check_stays(&names, &placement, block, column, value)?;
        }
        self.change(&names, placement, Access::Write)
    }

    pub(super) fn delete(&self, delete: &'s Delete) -> Result<Plan, Rejection> {
        let mut names = self.names();
        let block = names.block(None, Role::Top);
        names.source(&delete.source, block, false);
        let mut targets = Vec::new();
        for name in &delete.targets {
            names.qualifier(name.database, name.name, block);
            let wanted = self.lexed.name(name.name).to_lowercase();
            match names
                .members
                .iter()
                .position(|member| member.name == wanted)
            {
                Some(member) => targets.push(member),
                None => return refuse(format!("{wanted} is not a table of the DELETE"), ""),
            }
        }
        if targets.is_empty() {
            targets.push(0);
        }
        names.condition(delete.condition.as_ref(), block);
        if let Some(plan) = self.broadcast(&names, &targets, delete.has_limit)? {
            return Ok(plan);
        }
        let placement = self.place(&names)?;
        if delete.returning && placement.parts.len() > 1 {
            return refuse(
                "RETURNING across shards is not supported",
                "Select the rows before deleting them",
            );
        }
        self.check(
            &names,
            &placement,
            &targets,
            delete.condition.as_ref(),
            delete.has_limit,
        )?;
        self.change(&names, placement, Access::Write)
    }

    /// Plans a change whose target is a broadcast table. Returns `None` for other targets.
    fn broadcast(
        &self,
        names: &Names<'s, '_>,
        targets: &[usize],
        has_limit: bool,
    ) -> Result<Option<Plan>, Rejection> {
        let is_broadcast = |member: usize| {
            matches!(
                names.members[member].kind,
                MemberKind::Table {
                    place: TableLocation::Broadcast,
                    ..
                }
            )
        };
        if !targets.iter().any(|&member| is_broadcast(member)) {
            return Ok(None);
        }
        if has_limit && self.rules.sources.len() > 1 {
            return refuse(
                "LIMIT may select different rows in each data source",
                "Select the rows by their key",
            );
        }
        self.change_everywhere(names).map(Some)
    }

    /// Plans a statement on broadcast tables for every data source.
    pub(super) fn change_everywhere(&self, names: &Names<'s, '_>) -> Result<Plan, Rejection> {
        let other = names.members.iter().find(|member| {
            matches!(&member.kind, MemberKind::Table { place, .. } if *place != TableLocation::Broadcast)
        });
        if let Some(other) = other.filter(|_| self.rules.sources.len() > 1) {
            return refuse(
                format!(
                    "a change of a broadcast table cannot read {}, which is not a broadcast table",
                    other.name
                ),
                "Read the values in a separate statement",
            );
        }
        let is_unlike = |at: usize| {
            self.lexed.is(at + 1, "(") && UNLIKE.iter().any(|name| self.lexed.is(at, name))
        };
        if self.rules.sources.len() > 1 && (0..self.lexed.tokens.len()).any(is_unlike) {
            return refuse(
                "a non-deterministic function would write a different value to each data source",
                "Generate the value in the application",
            );
        }
        let rewriter = Rewriter::new(self.lexed, table_edits(names), self.call_edits(names)?);
        let parts = (0..self.rules.sources.len())
            .map(|source| self.part(source, rewriter.write(0..self.lexed.end, &|_| None)));
        let parts: Vec<Part> = parts.collect();
        Ok(self.run(parts, Merge::Same, Access::Write))
    }

    /// Verifies that a change can safely run on several shards.
    fn check(
        &self,
        names: &Names<'_, '_>,
        placement: &Placement,
        targets: &[usize],
        condition: Option<&Expression>,
        has_limit: bool,
    ) -> Result<(), Rejection> {
        if placement.parts.len() < 2 {
            return Ok(());
        }
        select::closed(names)?;
        if has_limit {
            return refuse(
                "LIMIT in an UPDATE or DELETE across shards is not supported",
                "Select the rows by their key, or add a condition on the shard key",
            );
        }
        if !condition.is_some_and(Expression::has_column) && !self.hint.allows_all {
            return refuse(
                "an UPDATE or DELETE without a condition would change all rows of all shards",
                "To allow this, prefix the statement with /* SHARDINGSPHERE_HINT: DISABLE_AUDIT_NAMES=all */",
            );
        }
        let is_divided = |member: usize| match &names.members[member].kind {
            MemberKind::Table { place, .. } => place.is_sharded(),
            MemberKind::Derived { .. } => false,
        };
        let has_root = placement.root.is_some_and(|root| targets.contains(&root));
        if targets.iter().all(|&member| is_divided(member)) && (has_root || targets.len() == 1) {
            Ok(())
        } else {
            refuse(
                "a table that is not sharded would be changed once for each shard",
                "Change it in a separate statement",
            )
        }
    }

    /// Verifies that an assignment to a shard key keeps the row in its shard.
    fn check_stays(
        &self,
        names: &Names<'s, '_>,
        placement: &Placement,
        block: usize,
        column: &Column,
        value: &'s Expression,
    ) -> Result<(), Rejection> {
        let Some((member, name)) = names.column(block, column) else {
            return Ok(());
        };
        let MemberKind::Table {
            place: TableLocation::Sharded(table),
            ..
        } = names.members[member].kind
        else {
            return Ok(());
        };
        let table = &self.rules.tables[table];
        let is_key = table.key_columns().contains(&&*name);
        let is_same = matches!(&value.kind, ExpressionKind::Column(other) if names.column(block, other) == Some((member, name.clone())));
        if !is_key || is_same || table.nodes.len() == 1 {
            return Ok(());
        }
        let column = |name: &str| names.definition(member, name);
        let route = Route {
            table,
            hint: self.hint,
            constants: self.constants(),
            column: &column,
        };
        let found = route.nodes(&|key| {
            if key == name {
                vec![Limit::Values(std::slice::from_ref(value))]
            } else {
                names.limits(member, key)
            }
        });
        let nodes: Vec<usize> = (0..found.len()).filter(|&at| found[at]).collect();
        let stays = match (&nodes[..], &placement.parts[..]) {
            ([node], [part]) => {
                part.table(self, names, member) == Some(table.nodes[*node].table.clone())
                    && part.source == table.nodes[*node].source
            }
            _ => false,
        };
        if stays {
            Ok(())
        } else {
            refuse(
                format!(
                    "{}.{name} is a shard key, and the new value belongs to another shard",
                    table.name
                ),
                "Delete the row and insert it again, in one transaction",
            )
        }
    }

    /// Plans a statement for its shards, rewriting only table names and session functions.
    pub(super) fn change(
        &self,
        names: &Names<'s, '_>,
        placement: Placement,
        access: Access,
    ) -> Result<Plan, Rejection> {
        let rewriter = Rewriter::new(self.lexed, table_edits(names), self.call_edits(names)?);
        let parts = placement.parts.iter().map(|shard| {
            let name = |member: usize| -> Option<Arc<str>> { shard.table(self, names, member) };
            self.part(shard.source, rewriter.write(0..self.lexed.end, &name))
        });
        let parts: Vec<Part> = parts.collect();
        Ok(self.run(parts, Merge::Sum, access))
    }
}
