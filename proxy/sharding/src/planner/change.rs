//! Planning of UPDATE, DELETE and other statements that modify rows in place.

use std::sync::Arc;

use super::place::Placement;
use super::{Request, select};
use crate::constant::{Literal, written};
use crate::names::{Limit, MemberKind, Names, Role, TableLocation};
use crate::rewrite::{Bit, Edit, Rewriter, Written, identifier, table_edits};
use crate::route::Route;
use crate::schema::{Class, RANDOM_FUNCTIONS};
use crate::syntax::{Column, Delete, Expression, ExpressionKind, Filter, Update};
use crate::{Access, Guard, Merge, Part, Plan, Rejection};

fn refuse<T>(reason: impl Into<String>, remedy: &str) -> Result<T, Rejection> {
    Err(Rejection::unsupported(reason, remedy))
}

impl<'s> Names<'s, '_> {
    pub(crate) fn assignments(&mut self, all: &'s [(Column, Expression)], block: usize) {
        for (column, value) in all {
            if let Some(table) = column.table {
                self.qualifier(column.database, table, block);
            }
            self.expression(value, block);
        }
    }

    pub(crate) fn selection(&mut self, filter: &'s Filter, block: usize) {
        self.condition(filter.condition.as_ref(), block);
        for order in &filter.order {
            self.expression(&order.value, block);
        }
    }
}

impl<'s> Request<'s> {
    pub(super) fn update(&self, update: &'s Update) -> Result<Plan, Rejection> {
        let mut names = self.names();
        let block = names.block(None, Role::Top);
        names.source(&update.source, block, false);
        names.assignments(&update.set, block);
        names.selection(&update.filter, block);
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
        if let Some(plan) = self.broadcast(&names, &targets, &update.filter)? {
            return Ok(plan);
        }
        let placement = self.place(&names)?;
        self.check(&names, &placement, &targets, &update.filter)?;
        let mut unproven = Vec::new();
        for assignment @ (column, value) in &update.set {
            if let Err(rejection) = self.check_stays(&names, &placement, block, column, value) {
                if update.filter.condition.is_none()
                    || !self.is_comparable(&names, block, assignment)
                {
                    return Err(rejection);
                }
                unproven.push((assignment, rejection));
            }
        }
        match (
            &update.filter.condition,
            unproven.first().map(|(_, rejection)| rejection.clone()),
        ) {
            (Some(condition), Some(rejection)) => {
                let keys: Vec<_> = unproven
                    .into_iter()
                    .map(|(assignment, _)| assignment)
                    .collect();
                self.guarded(&names, &placement, (update, condition), &keys, rejection)
            }
            _ => self.change(&names, placement, Vec::new(), false),
        }
    }

    /// Returns whether comparing a shard key with its new value shows that the assignment keeps it.
    fn is_comparable(
        &self,
        names: &Names<'s, '_>,
        block: usize,
        (column, value): &(Column, Expression),
    ) -> bool {
        let definition = names
            .column(block, column)
            .and_then(|(member, name)| names.definition(member, &name));
        let (Some(definition), Some(literal)) = (definition, self.constants().known(value)) else {
            return false;
        };
        // The number 7 equals the string '07', which belongs to another shard than '7'.
        let is_converted = matches!(definition.class, Class::Text { .. } | Class::Binary)
            && !matches!(literal, Literal::Text(_));
        !is_converted && written(&literal, Some(definition), false).is_ok()
    }

    /// Plans an UPDATE that assigns shard keys, as an ORM does when it saves a whole row. A locking read
    /// verifies that all matching rows already have these values.
    fn guarded(
        &self,
        names: &Names<'s, '_>,
        placement: &Placement,
        (update, condition): (&Update, &Expression),
        keys: &[&(Column, Expression)],
        rejection: Rejection,
    ) -> Result<Plan, Rejection> {
        let lexed = self.lexed;
        let range = lexed.bytes(condition.span.from, condition.span.to);
        let comparisons = |before: &str| {
            let mut bits = vec![Bit::Text(before.to_owned())];
            for (column, value) in keys {
                let first = column.database.or(column.table).unwrap_or(column.name);
                bits.push(Bit::Copy(lexed.bytes(first, column.name + 1)));
                bits.push(Bit::Text(" <=> (".to_owned()));
                bits.push(Bit::Copy(lexed.bytes(value.span.from, value.span.to)));
                bits.push(Bit::Text(") AND ".to_owned()));
            }
            bits.pop();
            bits.push(Bit::Text("))".to_owned()));
            // Session values are part of the table edits, so that the copies also have them.
            let edits = vec![
                Edit::replace(range.start..range.start, "("),
                Edit {
                    range: range.end..range.end,
                    with: bits,
                },
            ];
            Ok::<_, Rejection>(Rewriter::new(
                lexed,
                [table_edits(names), self.session_edits()?].concat(),
                edits,
            ))
        };
        // Under READ COMMITTED, a row with another key may appear after the read. The UPDATE skips it.
        let (unchanged, changed) = (comparisons(") AND (")?, comparisons(") AND NOT (")?);
        let (mut parts, mut reads) = (Vec::new(), Vec::new());
        for shard in &placement.parts {
            let name = |member: usize| shard.table(self, names, member);
            parts.push(self.part(shard.source, unchanged.write(0..lexed.end, &name)));
            let mut read = Written::default();
            read.push("SELECT 1 FROM ");
            changed.write_range(
                lexed.bytes(update.source_span.from, update.source_span.to),
                &name,
                &mut read,
            );
            read.push(" WHERE ");
            changed.write_range(range.clone(), &name, &mut read);
            read.push(" LIMIT 1 FOR UPDATE");
            reads.push(self.part(shard.source, read));
        }
        let guard = Some(Box::new(Guard {
            parts: reads,
            rejection,
        }));
        Ok(Plan {
            guard,
            ..self.run(parts, Merge::Sum, Access::Write)
        })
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
        names.selection(&delete.filter, block);
        for value in delete.returning.iter().flatten() {
            names.expression(value, block);
        }
        if let Some(plan) = self.broadcast(&names, &targets, &delete.filter)? {
            return Ok(plan);
        }
        let placement = self.place(&names)?;

        self.check(&names, &placement, &targets, &delete.filter)?;
        self.change(&names, placement, Vec::new(), delete.returning.is_some())
    }

    /// Plans a change whose target is a broadcast table. Returns `None` for other targets.
    fn broadcast(
        &self,
        names: &Names<'s, '_>,
        targets: &[usize],
        filter: &Filter,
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

        let edits = Vec::from_iter(self.total_order(names, filter)?);
        self.change_everywhere(names, edits, false).map(Some)
    }

    /// Returns the edit that adds the primary key to the order of a change with LIMIT, so that it
    /// selects the same rows in each copy of a broadcast table.
    fn total_order(
        &self,
        names: &Names<'s, '_>,
        filter: &Filter,
    ) -> Result<Option<Edit>, Rejection> {
        if filter.limit.is_none() || self.rules.sources.len() == 1 {
            return Ok(None);
        }
        let key = match names.members[0].kind {
            MemberKind::Table {
                columns: Some(table),
                ..
            } => table.primary_key(),
            _ => Vec::new(),
        };
        if key.is_empty() {
            return refuse(
                "LIMIT may select different rows in each data source",
                "Give the table a primary key",
            );
        }

        let columns: Vec<String> = key.iter().map(|column| identifier(&column.name)).collect();
        let separator = if filter.order.is_empty() {
            " ORDER BY"
        } else {
            ","
        };
        let start = self.lexed.bytes(filter.span.to - 2, filter.span.to).start;
        Ok(Some(Edit::replace(
            start..start,
            format!("{separator} {} ", columns.join(", ")),
        )))
    }

    /// Plans a statement on broadcast tables for every data source.
    pub(super) fn change_everywhere(
        &self,
        names: &Names<'s, '_>,
        mut edits: Vec<Edit>,
        generates_keys: bool,
    ) -> Result<Plan, Rejection> {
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

        edits.extend(self.session_edits()?);
        let calls = (0..self.lexed.tokens.len())
            .filter(|&at| self.rules.sources.len() > 1 && self.lexed.is(at + 1, "("));
        for at in calls {
            if self.lexed.is(at, "SYSDATE") {
                // Unlike SYSDATE(), NOW() returns the timestamp that all copies share.
                edits.push(Edit::replace(self.lexed.bytes(at, at + 1), "NOW"));
            } else if self.lexed.is_any(at, &RANDOM_FUNCTIONS) {
                return refuse(
                    "a non-deterministic function would write a different value to each data source",
                    "Generate the value in the application",
                );
            }
        }

        let rewriter = Rewriter::new(self.lexed, table_edits(names), edits);
        let parts = (0..self.rules.sources.len())
            .map(|source| self.part(source, rewriter.write(0..self.lexed.end, &|_| None)));
        let parts: Vec<Part> = parts.collect();
        Ok(self.run(parts, Merge::Copies { generates_keys }, Access::Write))
    }

    /// Verifies that a change can safely run on several shards.
    fn check(
        &self,
        names: &Names<'_, '_>,
        placement: &Placement,
        targets: &[usize],
        filter: &Filter,
    ) -> Result<(), Rejection> {
        if placement.parts.len() < 2 {
            return Ok(());
        }
        select::closed(names)?;
        if self.effects.sets_variables {
            return refuse(
                "each shard would assign its own value to a user variable",
                "Add a condition on the shard key, or compute the values in the application",
            );
        }
        // `Planner::write_step` plans such a statement in two steps.
        if filter.limit.is_some() {
            return refuse(
                "LIMIT cannot be divided among the shards of this UPDATE or DELETE",
                "Select the rows by their key, or add a condition on the shard key",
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
                    "{}.{name} is a shard key, and the new value may belong to another shard",
                    table.name
                ),
                "Delete the row and insert it again, in one transaction",
            )
        }
    }

    /// Plans a statement for its shards, with physical names, session values and further edits.
    pub(super) fn change(
        &self,
        names: &Names<'s, '_>,
        placement: Placement,
        mut edits: Vec<Edit>,
        is_returning: bool,
    ) -> Result<Plan, Rejection> {
        edits.extend(self.session_edits()?);
        let rewriter = Rewriter::new(self.lexed, table_edits(names), edits);
        let parts = placement.parts.iter().map(|shard| {
            let name = |member: usize| -> Option<Arc<str>> { shard.table(self, names, member) };
            self.part(shard.source, rewriter.write(0..self.lexed.end, &name))
        });
        let parts: Vec<Part> = parts.collect();
        let merge = if is_returning {
            Merge::Returning
        } else {
            Merge::Sum
        };
        Ok(self.run(parts, merge, Access::Write))
    }
}
