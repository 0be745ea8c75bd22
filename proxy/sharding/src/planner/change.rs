//! Planning of UPDATE, DELETE and other statements that modify rows in place.

use std::sync::Arc;

use super::shard_selection::Placement;
use super::{PlanRequest, select};
use crate::constant::{Literal, stored_key};
use crate::lexer::TokenKind;
use crate::names::{BlockRole, Constraint, MemberKind, NameResolver, TableLocation};
use crate::rewrite::{Edit, EditPart, Rewriter, RewrittenStatement, quote_identifier, table_edits};
use crate::route::TableRouter;
use crate::schema::{RANDOM_FUNCTIONS, TypeClass};
use crate::syntax::{Column, Delete, Expression, ExpressionKind, RowFilter, Update};
use crate::{Access, Guard, Merge, Part, Plan, Rejection};

fn reject<T>(reason: impl Into<String>, remedy: &str) -> Result<T, Rejection> {
    Err(Rejection::unsupported(reason, remedy))
}

impl<'s> NameResolver<'s, '_> {
    pub(crate) fn analyze_assignments(
        &mut self,
        assignments: &'s [(Column, Expression)],
        block: usize,
    ) {
        for (column, value) in assignments {
            if let Some(table) = column.table {
                self.record_qualifier(column.database, table, block);
            }
            self.analyze_expression(value, block);
        }
    }

    pub(crate) fn analyze_selection(&mut self, filter: &'s RowFilter, block: usize) {
        self.analyze_where(filter.condition.as_ref(), block);
        for order in &filter.order {
            self.analyze_expression(&order.value, block);
        }
    }
}

impl<'s> PlanRequest<'s> {
    /// Plans an UPDATE. It must not move a row to another shard, so an assignment to a shard key
    /// must either provably keep the shard, or be verified against the stored rows.
    pub(super) fn plan_update(&self, update: &'s Update) -> Result<Plan, Rejection> {
        let mut names = self.name_resolver();
        let block = names.add_block(None, BlockRole::Top);
        names.analyze_source(&update.source, block, false);
        names.analyze_assignments(&update.set, block);
        names.analyze_selection(&update.filter, block);

        let mut target_members = Vec::new();
        for (column, _) in &update.set {
            match names.resolve_column(block, column) {
                Some((member, _)) => target_members.push(member),
                None => {
                    return reject(
                        "cannot determine the table of a column in SET",
                        "Qualify it as table.column",
                    );
                }
            }
        }

        if let Some(plan) = self.plan_broadcast_change(&names, &target_members, &update.filter)? {
            return Ok(plan);
        }

        let placement = self.select_shards(&names)?;
        self.check_multi_shard_change(&names, &placement, &target_members, &update.filter)?;

        // Collect the assignments to shard keys that only the stored rows can show to be harmless.
        let mut unproven_assignments = Vec::new();
        for (position, assignment @ (column, value)) in update.set.iter().enumerate() {
            if let Err(rejection) =
                self.check_row_stays_in_shard(&names, &placement, block, column, value)
            {
                if update.filter.condition.is_none()
                    || !self.is_comparable(&names, block, assignment)
                    || self.reads_assigned_column(&names, update, position)
                {
                    return Err(rejection);
                }
                unproven_assignments.push((assignment, rejection));
            }
        }

        match (
            &update.filter.condition,
            unproven_assignments
                .first()
                .map(|(_, rejection)| rejection.clone()),
        ) {
            (Some(condition), Some(rejection)) => {
                let key_assignments: Vec<_> = unproven_assignments
                    .into_iter()
                    .map(|(assignment, _)| assignment)
                    .collect();
                self.plan_guarded_update(
                    &names,
                    &placement,
                    (update, condition),
                    &key_assignments,
                    rejection,
                )
            }
            _ => self.plan_change(&names, placement, Vec::new(), false),
        }
    }

    /// Returns whether comparing a shard key with its new value shows that the assignment keeps it.
    fn is_comparable(
        &self,
        names: &NameResolver<'s, '_>,
        block: usize,
        (column, value): &(Column, Expression),
    ) -> bool {
        let Some(key) = names.resolve_column(block, column) else {
            return false;
        };
        let Some(definition) = names.member_column_definition(key.0, &key.1) else {
            return false;
        };

        let results = value.possible_results(self.lexed);
        let is_case = !results.iter().any(|result| std::ptr::eq(*result, value));
        let is_comparable_result = |result: &&Expression| {
            if let ExpressionKind::Column(other) = &result.kind {
                return names.resolve_column(block, other).as_ref() == Some(&key);
            }
            let Some(literal) = self.constants().known_value(result) else {
                return false;
            };

            let is_converted = match (&definition.class, &literal) {
                (_, Literal::Null) => return true,
                // The number 7 equals the string '07', which belongs to another shard than '7'.
                (TypeClass::Text { .. } | TypeClass::Binary, _) => {
                    !matches!(literal, Literal::Text(_))
                }
                // Such a result is compared as a DOUBLE, which equals several large keys.
                (
                    TypeClass::Integer { .. } | TypeClass::Decimal(_),
                    Literal::Text(_) | Literal::Double(_),
                ) => is_case,
                _ => false,
            };
            !is_converted && stored_key(&literal, Some(definition), false).is_ok()
        };
        (!is_case || self.is_repeatable(value)) && results.iter().all(is_comparable_result)
    }

    /// Returns whether an expression has the same value each time that it is evaluated for a row.
    fn is_repeatable(&self, value: &Expression) -> bool {
        let has_variable = (value.span.from..value.span.to)
            .any(|index| self.lexed.kind(index) == Some(TokenKind::UserVariable));
        let has_call_or_query = matches!(
            value.kind,
            ExpressionKind::Call(_)
                | ExpressionKind::Query(_)
                | ExpressionKind::Exists(_)
                | ExpressionKind::InQuery(..)
        );
        !has_variable
            && !has_call_or_query
            && value.children().all(|child| self.is_repeatable(child))
    }

    /// Returns whether the assignment at `position` may see the new value of another column, which
    /// a read before the UPDATE cannot.
    fn reads_assigned_column(
        &self,
        names: &NameResolver<'s, '_>,
        update: &Update,
        position: usize,
    ) -> bool {
        let lexed = self.lexed;
        let span = update.set[position].1.span;
        let is_read = |column: &Column| {
            let name = lexed.unquoted_name(column.name).to_lowercase();
            (span.from..span.to).any(|index| {
                lexed.is_identifier(index) && lexed.unquoted_name(index).to_lowercase() == name
            })
        };

        // The assignments are evaluated in order only if there is one table.
        let may_precede =
            |other: usize| other < position || other > position && names.members.len() > 1;
        (0..update.set.len()).any(|other| may_precede(other) && is_read(&update.set[other].0))
    }

    /// Plans an UPDATE that assigns shard keys, as an ORM does when it saves a whole row. A locking
    /// read verifies that all matching rows already have these values.
    fn plan_guarded_update(
        &self,
        names: &NameResolver<'s, '_>,
        placement: &Placement,
        (update, condition): (&Update, &Expression),
        keys: &[&(Column, Expression)],
        rejection: Rejection,
    ) -> Result<Plan, Rejection> {
        let lexed = self.lexed;
        let condition_range = lexed.byte_range(condition.span.from, condition.span.to);

        // Extends the condition to `(condition) AND (key <=> (value) AND ...)`, where `prefix` is
        // the text between the two parts.
        let rewriter_with_comparisons = |prefix: &str| {
            let mut edit_parts = vec![EditPart::Text(prefix.to_owned())];
            for (column, value) in keys {
                let first_token = column.database.or(column.table).unwrap_or(column.name);
                edit_parts.push(EditPart::Copy(
                    lexed.byte_range(first_token, column.name + 1),
                ));
                edit_parts.push(EditPart::Text(" <=> (".to_owned()));
                edit_parts.push(EditPart::Copy(
                    lexed.byte_range(value.span.from, value.span.to),
                ));
                edit_parts.push(EditPart::Text(") AND ".to_owned()));
            }
            // Drop the last `) AND `.
            edit_parts.pop();
            edit_parts.push(EditPart::Text("))".to_owned()));

            // Session values are part of the table edits, so that the copies also have them.
            let edits = vec![
                Edit::replace(condition_range.start..condition_range.start, "("),
                Edit {
                    range: condition_range.end..condition_range.end,
                    replacement: edit_parts,
                },
            ];
            Ok::<_, Rejection>(Rewriter::new(
                lexed,
                [table_edits(names), self.session_edits()?].concat(),
                edits,
            ))
        };

        // Under READ COMMITTED, a row with another key may appear after the read. The UPDATE skips
        // it.
        let update_rewriter = rewriter_with_comparisons(") AND (")?;
        let guard_rewriter = rewriter_with_comparisons(") AND NOT (")?;
        let mut parts = Vec::new();
        let mut guard_parts = Vec::new();
        for shard in &placement.parts {
            let name = |member: usize| shard.physical_table(self, names, member);
            parts.push(self.new_part(shard.source, update_rewriter.write(0..lexed.end, &name)));

            // The guard looks for a matching row whose key differs from the new value.
            let mut read = RewrittenStatement::default();
            read.push_sql("SELECT 1 FROM ");
            guard_rewriter.write_range(
                lexed.byte_range(update.source_span.from, update.source_span.to),
                &name,
                &mut read,
            );
            read.push_sql(" WHERE ");
            guard_rewriter.write_range(condition_range.clone(), &name, &mut read);
            read.push_sql(" LIMIT 1 FOR UPDATE");
            guard_parts.push(self.new_part(shard.source, read));
        }

        let guard = Some(Box::new(Guard {
            parts: guard_parts,
            rejection,
        }));
        Ok(Plan {
            guard,
            ..self.plan_from_parts(parts, Merge::Sum, Access::Write)
        })
    }

    pub(super) fn plan_delete(&self, delete: &'s Delete) -> Result<Plan, Rejection> {
        let mut names = self.name_resolver();
        let block = names.add_block(None, BlockRole::Top);
        names.analyze_source(&delete.source, block, false);

        let mut targets = Vec::new();
        for name in &delete.targets {
            names.record_qualifier(name.database, name.name, block);
            let target_name = self.lexed.unquoted_name(name.name).to_lowercase();
            match names
                .members
                .iter()
                .position(|member| member.name == target_name)
            {
                Some(member) => targets.push(member),
                None => return reject(format!("{target_name} is not a table of the DELETE"), ""),
            }
        }
        if targets.is_empty() {
            targets.push(0);
        }

        names.analyze_selection(&delete.filter, block);
        for value in delete.returning.iter().flatten() {
            names.analyze_expression(value, block);
        }

        if let Some(plan) = self.plan_broadcast_change(&names, &targets, &delete.filter)? {
            return Ok(plan);
        }
        let placement = self.select_shards(&names)?;

        self.check_multi_shard_change(&names, &placement, &targets, &delete.filter)?;
        self.plan_change(&names, placement, Vec::new(), delete.returning.is_some())
    }

    /// Plans a change whose target is a broadcast table. Returns `None` for other targets.
    fn plan_broadcast_change(
        &self,
        names: &NameResolver<'s, '_>,
        targets: &[usize],
        filter: &RowFilter,
    ) -> Result<Option<Plan>, Rejection> {
        let is_broadcast = |member: usize| {
            matches!(
                names.members[member].kind,
                MemberKind::Table {
                    location: TableLocation::Broadcast,
                    ..
                }
            )
        };
        if !targets.iter().any(|&member| is_broadcast(member)) {
            return Ok(None);
        }

        let edits = Vec::from_iter(self.total_order_edit(names, filter)?);
        self.plan_for_all_sources(names, edits, false).map(Some)
    }

    /// Returns the edit that adds the primary key to the order of a change with LIMIT, so that it
    /// selects the same rows in each copy of a broadcast table.
    fn total_order_edit(
        &self,
        names: &NameResolver<'s, '_>,
        filter: &RowFilter,
    ) -> Result<Option<Edit>, Rejection> {
        if filter.limit.is_none() || self.rules.sources.len() == 1 {
            return Ok(None);
        }

        let primary_key = match names.members[0].kind {
            MemberKind::Table {
                columns: Some(table),
                ..
            } => table.primary_key(),
            _ => Vec::new(),
        };
        if primary_key.is_empty() {
            return reject(
                "LIMIT may select different rows in each data source",
                "Give the table a primary key",
            );
        }

        let columns: Vec<String> = primary_key
            .iter()
            .map(|column| quote_identifier(&column.name))
            .collect();
        let separator = if filter.order.is_empty() {
            " ORDER BY"
        } else {
            ","
        };
        // The last two tokens are `LIMIT n`.
        let start = self
            .lexed
            .byte_range(filter.span.to - 2, filter.span.to)
            .start;
        Ok(Some(Edit::replace(
            start..start,
            format!("{separator} {} ", columns.join(", ")),
        )))
    }

    /// Plans a statement on broadcast tables for every data source.
    pub(super) fn plan_for_all_sources(
        &self,
        names: &NameResolver<'s, '_>,
        mut edits: Vec<Edit>,
        generates_keys: bool,
    ) -> Result<Plan, Rejection> {
        let non_broadcast = names.members.iter().find(|member| {
            matches!(
                &member.kind,
                MemberKind::Table { location, .. } if *location != TableLocation::Broadcast
            )
        });
        if let Some(non_broadcast) = non_broadcast.filter(|_| self.rules.sources.len() > 1) {
            return reject(
                format!(
                    "a change of a broadcast table cannot read {}, which is not a broadcast table",
                    non_broadcast.name
                ),
                "Read the values in a separate statement",
            );
        }

        // All copies must receive the same values, so inspect each function call.
        edits.extend(self.session_edits()?);
        let calls = (0..self.lexed.tokens.len())
            .filter(|&index| self.rules.sources.len() > 1 && self.lexed.token_is(index + 1, "("));
        for index in calls {
            if self.lexed.token_is(index, "SYSDATE") {
                // Unlike SYSDATE(), NOW() returns the timestamp that all copies share.
                edits.push(Edit::replace(
                    self.lexed.byte_range(index, index + 1),
                    "NOW",
                ));
            } else if self.lexed.token_is_any(index, &RANDOM_FUNCTIONS) {
                return reject(
                    "a non-deterministic function would write a different value to each data source",
                    "Generate the value in the application",
                );
            }
        }

        let rewriter = Rewriter::new(self.lexed, table_edits(names), edits);
        let parts = (0..self.rules.sources.len())
            .map(|source| self.new_part(source, rewriter.write(0..self.lexed.end, &|_| None)));
        let parts: Vec<Part> = parts.collect();
        Ok(self.plan_from_parts(parts, Merge::Copies { generates_keys }, Access::Write))
    }

    /// Verifies that a change can safely run on several shards.
    fn check_multi_shard_change(
        &self,
        names: &NameResolver<'_, '_>,
        placement: &Placement,
        targets: &[usize],
        filter: &RowFilter,
    ) -> Result<(), Rejection> {
        if placement.parts.len() < 2 {
            return Ok(());
        }

        select::check_derived_tables(names)?;
        if self.effects.sets_variables {
            return reject(
                "each shard would assign its own value to a user variable",
                "Add a condition on the shard key, or compute the values in the application",
            );
        }
        // `Planner::write_step` plans such a statement in two steps.
        if filter.limit.is_some() {
            return reject(
                "LIMIT cannot be divided among the shards of this UPDATE or DELETE",
                "Select the rows by their key, or add a condition on the shard key",
            );
        }

        // Each changed row must belong to exactly one of the parts.
        let is_sharded = |member: usize| match &names.members[member].kind {
            MemberKind::Table { location, .. } => location.is_sharded(),
            MemberKind::Derived { .. } => false,
        };
        let has_root = placement.root.is_some_and(|root| targets.contains(&root));
        if targets.iter().all(|&member| is_sharded(member)) && (has_root || targets.len() == 1) {
            Ok(())
        } else {
            reject(
                "a table that is not sharded would be changed once for each shard",
                "Change it in a separate statement",
            )
        }
    }

    /// Verifies that an assignment to a shard key keeps the row in its shard.
    fn check_row_stays_in_shard(
        &self,
        names: &NameResolver<'s, '_>,
        placement: &Placement,
        block: usize,
        column: &Column,
        value: &'s Expression,
    ) -> Result<(), Rejection> {
        let Some((member, name)) = names.resolve_column(block, column) else {
            return Ok(());
        };

        let MemberKind::Table {
            location: TableLocation::Sharded(table),
            ..
        } = names.members[member].kind
        else {
            return Ok(());
        };

        let table = &self.rules.tables[table];
        let is_key = table.routing_columns().contains(&&*name);
        let is_self_assignment = match &value.kind {
            ExpressionKind::Column(other) => {
                names.resolve_column(block, other) == Some((member, name.clone()))
            }
            _ => false,
        };
        if !is_key || is_self_assignment || table.nodes.len() == 1 {
            return Ok(());
        }

        let literal = self.constants().known_value(value);
        let has_alternatives = !table.alternative_keys.is_empty();
        if literal == Some(Literal::Null)
            && !table.key_columns().contains(&&*name)
            && names
                .member_column_definition(member, &name)
                .is_some_and(|column| column.is_nullable)
        {
            return Ok(());
        }

        // Route the row with the new value of this key and the conditions on its other keys.
        let column = |name: &str| names.member_column_definition(member, name);
        let router = TableRouter {
            table,
            hint: self.hint,
            constants: self.constants(),
            column: &column,
        };
        let selected = router.matching_nodes(&|key| {
            if key == name {
                vec![Constraint::Values(std::slice::from_ref(value))]
            } else if has_alternatives {
                // The new value must select the row's shard without the help of the other keys.
                Vec::new()
            } else {
                names.constraints_on(member, key)
            }
        });

        let nodes: Vec<usize> = (0..selected.len())
            .filter(|&index| selected[index])
            .collect();
        // The row stays only if that yields one node, and the statement runs on just that node.
        let stays_in_shard = match (&nodes[..], &placement.parts[..]) {
            ([node], [part]) => {
                part.physical_table(self, names, member) == Some(table.nodes[*node].table.clone())
                    && part.source == table.nodes[*node].source
            }
            _ => false,
        };

        // A lenient server would clamp or truncate a value that does not fit.
        if stays_in_shard && router.row_key(&name, literal, false).is_ok() {
            Ok(())
        } else {
            reject(
                format!(
                    "{}.{name} is a shard key, and the new value may belong to another shard",
                    table.name
                ),
                "Delete the row and insert it again, in one transaction",
            )
        }
    }

    /// Plans a statement for its shards, with physical names, session values and further edits.
    pub(super) fn plan_change(
        &self,
        names: &NameResolver<'s, '_>,
        placement: Placement,
        mut edits: Vec<Edit>,
        is_returning: bool,
    ) -> Result<Plan, Rejection> {
        edits.extend(self.session_edits()?);

        let rewriter = Rewriter::new(self.lexed, table_edits(names), edits);
        let parts = placement.parts.iter().map(|shard| {
            let name =
                |member: usize| -> Option<Arc<str>> { shard.physical_table(self, names, member) };
            self.new_part(shard.source, rewriter.write(0..self.lexed.end, &name))
        });
        let parts: Vec<Part> = parts.collect();

        let merge = if is_returning {
            Merge::Returning
        } else {
            Merge::Sum
        };
        Ok(self.plan_from_parts(parts, merge, Access::Write))
    }
}
