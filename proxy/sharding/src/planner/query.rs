//! Planning of a query that runs on its shards.

use std::ops::Range;
use std::sync::Arc;

use super::shard_selection::Shard;
use super::{PlanRequest, SourceStatement, select};
use crate::merge::RowMerge;
use crate::names::{BlockRole, MemberKind, NameResolver};
use crate::rewrite::{Edit, Rewriter, RewrittenStatement, table_edits};
use crate::syntax::{ItemValue, Query, QueryBody, SelectItem, Span};
use crate::{Access, FoundRows, Merge, Plan, Rejection};

/// Rewritten statements with their data source indexes, and the merge for their rows.
pub(super) type RewrittenParts = (Vec<(usize, RewrittenStatement)>, Option<RowMerge>);

fn has_limit(query: &Query) -> bool {
    query.limit.is_some()
        || matches!(&query.first, QueryBody::Query(inner) if query.further_operands.is_empty() && has_limit(inner))
}

impl<'a> PlanRequest<'a> {
    /// Returns the query with `sql_select_limit` as its LIMIT, if that setting applies to it.
    pub(super) fn with_select_limit(&self, query: &Query) -> Option<RewrittenStatement> {
        let limit = self.context.select_limit.filter(|_| !has_limit(query))?;
        let end = self.lexed.byte_range(0, query.limit_position).end;
        let mut written = RewrittenStatement::default();
        written.push_sql(&self.lexed.sql[..end]);
        written.push_sql(format!(" LIMIT {limit} "));
        written.push_sql(&self.lexed.sql[end..self.lexed.end]);
        Some(written)
    }

    /// Returns the source of the value of FOUND_ROWS() after a query.
    pub(super) fn found_rows_source(&self, query: &Query) -> FoundRows {
        if self.effects.counts_rows {
            return FoundRows::OnServer;
        }
        let limit = query.limit.filter(|limit| limit.offset.is_some());
        let offset = limit
            .and_then(|limit| self.evaluate_limit(limit).ok())
            .map_or(0, |(offset, _)| offset);
        FoundRows::Sent { offset }
    }

    /// Returns the edits that add aliases to rewritten select items, because a column without an
    /// alias is named after its text.
    fn alias_edits(&self, names: &NameResolver<'_, '_>, query: &Query) -> Vec<(usize, Edit)> {
        let is_sharded = |member: usize| matches!(names.members[member].kind, MemberKind::Table { location: place, .. } if place.is_sharded());
        let has_mention = |span: Span| {
            names
                .mentions
                .iter()
                .any(|mention| span.contains(mention.name.name) && is_sharded(mention.member))
        };
        self.alias_edits_where(query, &has_mention)
    }

    /// Returns the edits that add aliases to the select items whose tokens satisfy `is_rewritten`
    /// or refer to a session value, each with the start of its item.
    pub(super) fn alias_edits_where(
        &self,
        query: &Query,
        is_rewritten: &dyn Fn(Span) -> bool,
    ) -> Vec<(usize, Edit)> {
        let select = match &query.first {
            QueryBody::Select(select) => select,
            QueryBody::Query(query) => return self.alias_edits_where(query, is_rewritten),
        };

        let needs_alias = |item: &&SelectItem| {
            let is_plain = item.column().is_some() || matches!(item.value, ItemValue::All(_));
            let has_value = || {
                self.effects
                    .values
                    .iter()
                    .any(|(span, _)| item.span.contains(span.from))
                    || self
                        .function_qualifiers()
                        .any(|index| item.span.contains(index))
            };
            item.alias.is_none() && !is_plain && (is_rewritten(item.span) || has_value())
        };

        let alias_edit = |item: &SelectItem| {
            let range = self.lexed.byte_range(item.span.from, item.span.to);
            let text = String::from_utf8_lossy(&self.lexed.sql[range.clone()]).into_owned();
            let text = format!(" AS `{}`", text.replace('`', "``"));
            (range.start, Edit::replace(range.end..range.end, text))
        };
        select
            .items
            .iter()
            .filter(needs_alias)
            .map(alias_edit)
            .collect()
    }

    pub(super) fn plan_query(&self, query: &'a Query) -> Result<Plan, Rejection> {
        let access = if query.locks {
            Access::Lock
        } else {
            Access::Read
        };

        let (parts, merge) = if self.context.locks_reads && !query.locks {
            self.locking_parts(query)?
        } else if query.further_operands.is_empty() {
            self.rewrite_for_shards(query, 0..self.lexed.end)?
        } else {
            self.plan_union(query)?
        };

        let parts = parts
            .into_iter()
            .map(|(source, written)| self.new_part(source, written));
        let merge = merge.map_or(Merge::Pass, |merge| Merge::Rows(Arc::new(merge)));
        Ok(Plan {
            found_rows: self.found_rows_source(query),
            ..self.plan_from_parts(parts.collect(), merge, access)
        })
    }

    /// Rewrites a query so that it takes shared locks. A locking clause covers only its own SELECT,
    /// so a query with several is rejected here and runs as a federation.
    fn locking_parts(&self, query: &'a Query) -> Result<RewrittenParts, Rejection> {
        let selects =
            (0..self.lexed.tokens.len()).filter(|&index| self.lexed.token_is(index, "SELECT"));
        if selects.count() > 1 || !matches!(query.first, QueryBody::Select(_)) {
            return Err(Rejection::unsupported(
                "cannot lock the rows of a nested subquery",
                "Read its values in a separate statement",
            ));
        }

        let (mut parts, merge) =
            self.rewrite_for_shards(query, self.lexed.byte_range(0, query.span.to))?;
        for (_, written) in &mut parts {
            written.push_sql(" LOCK IN SHARE MODE");
        }
        Ok((parts, merge))
    }

    /// Rewrites the query in `range` for each shard, and returns the merge if there are several.
    pub(super) fn rewrite_for_shards(
        &self,
        query: &'a Query,
        range: Range<usize>,
    ) -> Result<RewrittenParts, Rejection> {
        let mut names = self.name_resolver();
        names.analyze_query(query, None, BlockRole::Top);
        let placement = self.select_shards(&names)?;

        let mut edits = self.session_edits()?;
        let aliases = self.alias_edits(&names, query);

        // A single shard returns the final result, so only names are replaced.
        if placement.parts.len() == 1 {
            edits.extend(aliases.into_iter().map(|(_, edit)| edit));
            let rewriter = Rewriter::new(self.lexed, table_edits(&names), edits);
            let shard = &placement.parts[0];
            let name = |member: usize| shard.physical_table(self, &names, member);
            return Ok((vec![(shard.source, rewriter.write(range, &name))], None));
        }

        if self.effects.sets_variables || self.effects.takes_lock || self.effects.sets_last_id {
            return Err(Rejection::unsupported(
                "a statement across shards cannot set a user variable or LAST_INSERT_ID(), or call GET_LOCK",
                "Add a condition on the shard key, or keep the value in the application",
            ));
        }

        let merge_plan = select::plan_merge(self, &names, query, &placement)?;
        // Select items that are replaced entirely already have their names.
        let is_unreplaced = |start: usize| {
            let mut edits = merge_plan.edits.iter();
            !edits.any(|edit| edit.range.start == start && !edit.range.is_empty())
        };
        let aliases = aliases
            .into_iter()
            .filter(|(start, _)| is_unreplaced(*start));
        edits.extend(aliases.map(|(_, edit)| edit));
        edits.extend(merge_plan.edits);
        let rewriter = Rewriter::new(self.lexed, table_edits(&names), edits);

        // The queries for one data source can be joined with UNION ALL, which saves round trips.
        // They must end at their last token, because a trailing comment could hide the next query.
        let may_unite = merge_plan.may_unite && !self.explains && !self.context.locks_reads;
        let last_token_end = self.lexed.byte_range(0, self.lexed.tokens.len()).end;
        let range = if may_unite {
            range.start..range.end.min(last_token_end)
        } else {
            range
        };

        let mut parts: Vec<(usize, RewrittenStatement)> = Vec::with_capacity(placement.parts.len());
        for shard in &placement.parts {
            let name = |member: usize| shard.physical_table(self, &names, member);
            let is_same_source =
                |part: &&mut (usize, RewrittenStatement)| may_unite && part.0 == shard.source;
            match parts.iter_mut().find(is_same_source) {
                Some((_, written)) => {
                    written.sql.extend(b" UNION ALL ");
                    rewriter.write_range(range.clone(), &name, written);
                }
                None => parts.push((shard.source, rewriter.write(range.clone(), &name))),
            }
        }

        let mut merge = merge_plan.merge;
        // The merged result uses the column definitions of the first part.
        merge.tables = self.physical_names(&names, &placement.parts[0]);
        Ok((parts, Some(merge)))
    }

    fn physical_names(&self, names: &NameResolver<'_, '_>, shard: &Shard) -> Vec<(String, String)> {
        let name = |(member, table): (usize, usize)| {
            let physical = shard.physical_table(self, names, member)?;
            Some((physical.to_string(), self.rules.tables[table].name.clone()))
        };
        names.sharded_members().filter_map(name).collect()
    }

    /// Rewrites a query for an arbitrary shard, from which its result columns can be obtained.
    pub(super) fn describe_statement(
        &self,
        query: &'a Query,
    ) -> Result<Option<SourceStatement>, Rejection> {
        let rewritten = self.rewrite_for_any_shard(query, 0..self.lexed.end, None)?;
        let part = rewritten.map(|(source, written)| self.new_part(source, written));
        Ok(part.map(|part| (part.source, part.sql)))
    }

    /// Rewrites the query in `range` for a shard that has all of its tables, if there is one.
    /// `source` restricts the search to one data source.
    pub(super) fn rewrite_for_any_shard(
        &self,
        query: &'a Query,
        range: Range<usize>,
        source: Option<usize>,
    ) -> Result<Option<(usize, RewrittenStatement)>, Rejection> {
        let mut names = self.name_resolver();
        names.analyze_query(query, None, BlockRole::Top);

        let mut edits = self.session_edits()?;
        edits.extend(
            self.alias_edits(&names, query)
                .into_iter()
                .map(|(_, edit)| edit),
        );
        let rewriter = Rewriter::new(self.lexed, table_edits(&names), edits);

        Ok(self.any_shard(&names, source).map(|shard| {
            let name = |member: usize| shard.physical_table(self, &names, member);
            (shard.source, rewriter.write(range, &name))
        }))
    }
}
