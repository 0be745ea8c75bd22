//! Removal of the LEFT JOINs that cannot change a count, as in the query for the total of a paged
//! list. Without them, the shards can usually count their rows themselves.

use super::QueryAnalysis;
use crate::Plan;
use crate::planner::PlanRequest;
use crate::rewrite::{Edit, RewrittenStatement};
use crate::syntax::{ExpressionKind, JoinKind, TableSource};

impl PlanRequest<'_> {
    /// Plans a count without its last join, if that join keeps the number of rows.
    pub(in crate::planner) fn plan_count_without_join(&self) -> Option<Plan> {
        if !self.lexed.token_is(1, "COUNT") && !self.explains {
            return None;
        }
        let planner = self.planner;
        let written =
            planner.with_analysis(self.lexed.sql, self.parameters, self.context, |analysis| {
                Ok(analysis.without_neutral_join())
            });
        self.plan_derived(&written.ok()???).ok()
    }
}

impl QueryAnalysis<'_, '_> {
    fn without_neutral_join(&self) -> Option<RewrittenStatement> {
        let lexed = self.request.lexed;
        let [block] = &self.names.blocks[..] else {
            return None;
        };
        let select = block.select?;
        let Some(TableSource::Join(join)) = &select.from else {
            return None;
        };
        let (TableSource::Table { name, .. }, Some(on), JoinKind::Left) =
            (&join.right, &join.on, join.kind)
        else {
            return None;
        };

        let is_count = |kind: &ExpressionKind| matches!(kind, ExpressionKind::Call(call) if lexed.token_is(call.name, "COUNT"));
        if select
            .values()
            .filter(|value| is_count(&value.kind))
            .count()
            != select.items.len()
        {
            return None;
        }

        // Only the join's own condition may use the table.
        let joined = self.names.members_of(0).last()?;
        let is_unaffected = self.trace.columns.iter().all(|(_, column)| {
            self.resolve_unambiguous(0, column)
                .is_some_and(|(member, _)| member != joined || on.span.contains(column.name))
        });
        if !is_unaffected || !self.joins_at_most_one_row(joined, &self.collect_filters()) {
            return None;
        }

        let start = (0..name.name)
            .rfind(|&index| lexed.token_is(index, "LEFT") && !lexed.follows(index, &["."]))?;
        let edit = Edit::replace(lexed.byte_range(start, on.span.to), " ");
        Some(self.request.derived_statement(vec![edit]))
    }
}
