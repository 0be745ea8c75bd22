//! Rewriting of a SELECT across shards, and planning of its merge. Source for the rewritten form:
//! apache/shardingsphere:test/it/rewriter (names and positions of the helper columns)

mod columns;
mod formula;
mod groups;
mod having;
mod independence;

use std::ops::Range;

use formula::NameScope;
use independence::{covers_shard_keys, inherits_order, windows_are_local};

use super::PlanRequest;
use super::shard_selection::Placement;
use crate::Rejection;
use crate::merge::{ColumnPosition, Function, Grouping, RowMerge, SortKey};
use crate::names::{BlockRole, FromMember, MemberKind, NameResolver};
use crate::rewrite::{Edit, EditPart};
use crate::schema::{Column, TypeClass};
use crate::syntax::{
    Expression, ItemValue, LimitClause, Query, Select, SelectItem, Span, has_aggregate,
    has_distinct_aggregate,
};
use crate::{Value, lexer::TokenKind};

/// LIMIT that ShardingSphere uses to fetch all rows: Integer.MAX_VALUE.
const ROWS_MAX: i128 = 2_147_483_647;

/// The edits to a statement for its shards, and the merge for their rows.
pub(super) struct MergePlan {
    pub edits: Vec<Edit>,
    pub merge: RowMerge,
    /// Whether parts in the same data source may be combined with UNION ALL.
    pub may_unite: bool,
}

struct MergeBuilder<'r, 's, 'l> {
    request: &'r PlanRequest<'s>,
    names: &'r NameResolver<'s, 'l>,
    query: &'r Query,
    select: &'r Select,
    block: usize,
    /// SQL fragments of the helper columns appended to the select list.
    helper_columns: Vec<Vec<EditPart>>,
    /// Sort keys that have helper columns, by their expression text.
    helper_sort_keys: Vec<(String, SortKey)>,
    /// Helper columns for formulas, with their SQL and merge function.
    formula_columns: Vec<(Vec<EditPart>, Option<Function>, ColumnPosition)>,
    /// Arguments of the DISTINCT aggregates.
    distinct_arguments: Vec<Span>,
    /// Whether the shards return one row per group and distinct value.
    splits_groups: bool,
    /// Whether GROUP BY is removed, so that the shards return distinct rows instead of groups.
    drops_group: bool,
    merge: RowMerge,
    edits: Vec<Edit>,
}

fn reject<T>(reason: impl Into<String>, remedy: &str) -> Result<T, Rejection> {
    Err(Rejection::unsupported(reason, remedy))
}

/// Plans the merge of a SELECT whose rows come from several shards.
pub(super) fn plan_merge<'s>(
    request: &PlanRequest<'s>,
    names: &NameResolver<'s, '_>,
    query: &Query,
    placement: &Placement,
) -> Result<MergePlan, Rejection> {
    let root = placement.root.unwrap_or_default();
    check_derived_tables(names)?;

    let top_blocks =
        (0..names.blocks.len()).filter(|&index| names.blocks[index].role == BlockRole::Top);
    let top_blocks: Vec<usize> = top_blocks.collect();
    let ([block], crate::syntax::QueryBody::Select(select)) = (&top_blocks[..], &query.first)
    else {
        return reject(
            "UNION, INTERSECT or EXCEPT is not supported here across shards",
            "Run the SELECTs separately, or restrict them to the same shard key value",
        );
    };

    let unsupported = match () {
        () if select.rollup => Some("WITH ROLLUP"),
        () if select.calc_found_rows => Some("SQL_CALC_FOUND_ROWS"),
        () if select.windows => Some("WINDOW"),
        // MySQL may pass the order of a derived table on to the result, while MariaDB ignores it.
        () if !request.planner.is_mariadb && inherits_order(names, *block) => {
            Some("the order of a derived table")
        }
        () if query.into.is_some() => Some("INTO"),
        () => None,
    };
    if let Some(unsupported) = unsupported {
        return reject(
            format!("{unsupported} is not supported across shards"),
            "Add a condition on the shard key",
        );
    }

    if query.locks && request.claim(query).is_some() {
        return reject(
            "SKIP LOCKED with LIMIT across shards needs several steps",
            "Add a condition on the shard key",
        );
    }

    let builder = MergeBuilder {
        request,
        names,
        query,
        select,
        block: *block,
        helper_columns: Vec::new(),
        helper_sort_keys: Vec::new(),
        formula_columns: Vec::new(),
        distinct_arguments: Vec::new(),
        splits_groups: false,
        drops_group: false,
        merge: RowMerge::default(),
        edits: Vec::new(),
    };
    builder.build(root)
}

pub(super) use independence::{check_derived_tables, check_insert_select};

impl PlanRequest<'_> {
    /// Returns the offset and row count of a LIMIT clause.
    pub(super) fn evaluate_limit(
        &self,
        limit: LimitClause,
    ) -> Result<(u64, Option<u64>), Rejection> {
        let number = |index: usize| {
            let value = self
                .constants()
                .token_value(index)
                .and_then(|literal| literal.as_integer());
            value.filter(|&value| value >= 0).ok_or_else(|| {
                Rejection::new(1210, b"HY000", "LIMIT must be a non-negative integer", "")
            })
        };

        let offset = limit.offset.map_or(Ok(0), number)?;
        let clamp = |value: i128| u64::try_from(value).unwrap_or(u64::MAX);
        Ok((clamp(offset), Some(clamp(number(limit.count)?))))
    }
}

/// Merge strategy for a SELECT across shards.
#[derive(Clone, Copy, PartialEq)]
enum MergeMode {
    /// Each shard row is a result row.
    Rows,
    /// Duplicate rows are removed.
    Distinct,
    /// Rows are aggregated, with or without GROUP BY.
    Grouped,
    /// Rows are aggregated, and at least one aggregate uses DISTINCT.
    DistinctValues,
}

impl MergeBuilder<'_, '_, '_> {
    fn byte_range(&self, span: Span) -> Range<usize> {
        self.request.lexed.byte_range(span.from, span.to)
    }

    fn span_text(&self, span: Span) -> String {
        String::from_utf8_lossy(&self.request.lexed.sql[self.byte_range(span)]).into_owned()
    }

    /// Plans the merge and the edits of the shards' statement. `root` is the member whose rows are
    /// partitioned across the shards.
    fn build(mut self, root: usize) -> Result<MergePlan, Rejection> {
        let mode = self.choose_mode(root)?;

        match mode {
            MergeMode::Rows => self.plan_order(false)?,
            MergeMode::Distinct => {
                self.plan_order(true)?;
                self.plan_distinct()?;
            }
            MergeMode::Grouped | MergeMode::DistinctValues => self.plan_groups(mode)?,
        }

        // The merger implements only the server's default arithmetic.
        let has_formulas = !self.merge.formulas.is_empty() || self.merge.filter.is_some();
        let has_average = |(_, function): &(_, Function)| {
            matches!(function, Function::Average(..) | Function::AverageDistinct)
        };
        if self.request.context.has_unusual_arithmetic
            && (has_formulas || self.merge.functions.iter().any(has_average))
        {
            return reject(
                "the session's settings change how expressions of aggregates are evaluated",
                "Select the plain aggregates and compute the expression in the application",
            );
        }

        self.merge.is_uniform = true;
        self.plan_limit()?;
        self.finish_helper_columns();

        let may_unite = self.may_unite();
        Ok(MergePlan {
            edits: self.edits,
            merge: self.merge,
            may_unite,
        })
    }

    /// Plans the aggregates, HAVING, GROUP BY and DISTINCT of a query whose groups span shards.
    fn plan_groups(&mut self, mode: MergeMode) -> Result<(), Rejection> {
        let select = self.select;
        if mode == MergeMode::DistinctValues {
            // If other aggregates are needed as well, the shards must still group their rows.
            let lexed = self.names.lexed;
            let is_plain_aggregate = |value: &Expression| {
                let aggregate = self.mergeable_aggregate(value);
                has_aggregate(lexed, value) && !aggregate.is_some_and(|(call, _)| call.distinct)
            };
            let mut order = self.query.order.iter();
            self.splits_groups = select.having.is_some()
                || select.values().any(is_plain_aggregate)
                || order.any(|order| has_aggregate(lexed, &order.value));
            self.drops_group = !self.splits_groups;
            self.plan_distinct_aggregates()?;
        } else {
            self.plan_aggregates()?;
        }

        self.merge.grouping = Grouping::All;
        self.plan_having()?;
        if !select.group.is_empty() {
            self.plan_group_by(mode)?;
        }
        self.split_groups();

        // DISTINCT applies to the merged groups, so the shards must not remove any rows.
        if let Some(distinct) = select.distinct {
            let word = self.request.lexed.byte_range(distinct, distinct + 1);
            self.edits.push(Edit::replace(word, ""));
            self.merge.distinct_parts = usize::from(!self.selects_all_group_keys());
        }
        Ok(())
    }

    /// Returns whether the queries for the shards of one data source can be joined with UNION ALL.
    fn may_unite(&self) -> bool {
        const FIRST_SELECT_OPTIONS: [&str; 4] = [
            "SQL_NO_CACHE",
            "SQL_CACHE",
            "SQL_BUFFER_RESULT",
            "HIGH_PRIORITY",
        ];

        let is_ordered = !self.query.order.is_empty() || !self.merge.order.is_empty();
        let has_other_tables = self.names.blocks.len() > 1 || self.names.members.len() > 1;
        // These options are valid only in the first SELECT of a UNION.
        let has_options = || {
            (0..self.select.items[0].span.from)
                .any(|index| self.names.lexed.token_is_any(index, &FIRST_SELECT_OPTIONS))
        };

        !is_ordered
            && !has_other_tables
            && self.select.group.is_empty()
            && self.query.limit.is_none()
            && !self.query.locks
            && !self.union_changes_types()
            && !has_options()
    }

    /// Determines how the rows of the shards are merged, or rejects a query that cannot be merged.
    fn choose_mode(&self, root: usize) -> Result<MergeMode, Rejection> {
        let select = self.select;
        let lexed = self.names.lexed;

        let is_grouped = !select.group.is_empty();
        let has_aggregates = select.values().any(|value| has_aggregate(lexed, value))
            || (self.query.order.iter()).any(|order| has_aggregate(lexed, &order.value));

        // A window can be computed only on the shards, so it must not span them.
        if select.has_windows(self.query) {
            let groups = select.group.iter().map(|group| &group.value);
            let are_groups_local = if is_grouped {
                covers_shard_keys(self.names, root, self.block, groups)
            } else {
                !has_aggregates && select.having.is_none()
            };
            if are_groups_local
                && select.distinct.is_none()
                && windows_are_local(self.names, root, self.block)
            {
                return Ok(MergeMode::Rows);
            }
            return reject(
                "a window function is not supported across shards",
                "Partition the window by the shard key",
            );
        }

        if !is_grouped && !has_aggregates {
            return self.choose_ungrouped_mode(root);
        }

        self.choose_grouped_mode(root)
    }

    /// Determines the mode of a query that has neither groups nor aggregates.
    fn choose_ungrouped_mode(&self, root: usize) -> Result<MergeMode, Rejection> {
        let select = self.select;
        if select.having.is_some() {
            return reject(
                "HAVING without grouping is not supported across shards",
                "Use WHERE instead",
            );
        }

        let is_all = |item: &SelectItem| matches!(item.value, ItemValue::All(None));
        match select.distinct {
            None => Ok(MergeMode::Rows),
            Some(_) if self.is_star_free() => Ok(MergeMode::Distinct),
            // Complete rows include the shard key, so duplicates are always in the same shard.
            Some(_) if select.items.iter().any(is_all) && self.has_exact_key(root) => {
                Ok(MergeMode::Rows)
            }
            Some(_) => reject(
                "DISTINCT * is not supported across shards",
                "List the columns explicitly",
            ),
        }
    }

    /// Determines the mode of a query that has groups or aggregates.
    fn choose_grouped_mode(&self, root: usize) -> Result<MergeMode, Rejection> {
        let select = self.select;
        let lexed = self.names.lexed;

        let is_grouped = !select.group.is_empty();

        // Classify the select items. A plain one is a column outside an aggregate, or a `*`.
        let mut unmergeable_count = 0;
        let mut plain_count = 0;
        let mut constant_count = 0;
        for value in select.values() {
            if has_aggregate(lexed, value) {
                let is_mergeable = self.mergeable_aggregate(value).is_some()
                    || self
                        .translate_expression(value, NameScope::Columns)
                        .is_some();
                unmergeable_count += usize::from(!is_mergeable);
            } else if value.has_column() {
                plain_count += 1;
            } else {
                constant_count += 1;
            }
        }

        let mut all_values = select
            .values()
            .chain(&select.having)
            .chain(self.query.order.iter().map(|order| &order.value));
        let has_distinct = all_values.any(|value| has_distinct_aggregate(lexed, value));
        // `values` leaves out the `*` items, so the difference is their number.
        plain_count += select.items.len() - select.values().count();
        // With a DISTINCT aggregate, the shards may return no row to supply a constant's value.
        plain_count += if has_distinct { constant_count } else { 0 };

        let unsupported = if !self.can_merge_having() {
            "HAVING"
        } else if select.distinct.is_some() && (has_distinct || !self.can_drop_duplicate_groups()) {
            "DISTINCT together with aggregates"
        } else if unmergeable_count > 0 {
            "this expression of aggregates"
        } else if !is_grouped && plain_count > 0 {
            // A shard without matching rows returns NULL for such a column.
            "a non-aggregated value without GROUP BY"
        } else if has_distinct {
            return Ok(MergeMode::DistinctValues);
        } else {
            return Ok(MergeMode::Grouped);
        };

        // If the groups include the shard key, each shard computes its groups completely.
        let mut groups = select.group.iter().map(|group| &group.value);
        if is_grouped
            && select.distinct.is_none()
            && covers_shard_keys(self.names, root, self.block, &mut groups)
        {
            return Ok(MergeMode::Rows);
        }

        reject(
            format!("{unsupported} is not supported across shards"),
            "Group by the shard key, or select plain aggregates and compute the rest in the application",
        )
    }

    /// Returns whether all GROUP BY expressions are selected, so that no two groups produce equal
    /// rows.
    fn selects_all_group_keys(&self) -> bool {
        let mut groups = self.select.group.iter();
        groups.all(|group| self.find_select_item(&group.value, true).is_some())
    }

    /// Returns whether DISTINCT can keep any one of several equal groups without affecting the
    /// order.
    fn can_drop_duplicate_groups(&self) -> bool {
        let mut order = self.query.order.iter();
        let is_selected = |value: &Expression| {
            value.is_constant() || self.find_select_item(value, false).is_some()
        };
        self.selects_all_group_keys() || order.all(|order| is_selected(&order.value))
    }

    /// Returns whether a UNION would change a column's type, for example from ENUM to a string.
    fn union_changes_types(&self) -> bool {
        let is_concat =
            |(_, function): &(ColumnPosition, Function)| matches!(function, Function::Concat(_));
        self.merge.functions.iter().any(is_concat)
            || !self.request.planner.is_mariadb && self.selects_date()
            || self.names.members.iter().any(|member| match &member.kind {
                MemberKind::Table {
                    columns: Some(table),
                    ..
                } => table
                    .columns
                    .iter()
                    .any(|column| matches!(column.class, TypeClass::Listed | TypeClass::Other)),
                _ => false,
            })
    }

    /// Returns whether the result has a DATE or DATETIME column. In a UNION, MySQL replaces a
    /// stored date with zero if the session's SQL mode does not allow it.
    fn selects_date(&self) -> bool {
        let is_date = |column: &Column| {
            matches!(column.class, TypeClass::Time { .. }) && !column.is_timestamp()
        };
        let has_date = |member: &FromMember<'_>| matches!(member.kind, MemberKind::Table { columns: Some(table), .. } if table.columns.iter().any(is_date));

        self.select.items.iter().any(|item| match item.value {
            ItemValue::All(_) => self.names.members.iter().any(has_date),
            ItemValue::Expression(_) => item
                .column()
                .and_then(|column| self.names.column_definition(self.block, column))
                .is_some_and(is_date),
        })
    }

    fn is_star_free(&self) -> bool {
        self.select
            .items
            .iter()
            .all(|item| matches!(item.value, ItemValue::Expression(_)))
    }

    fn has_exact_key(&self, root: usize) -> bool {
        let keys = self.names.key_columns(root);
        let is_exact = |key: &&str| {
            self.names
                .member_column_definition(root, key)
                .is_some_and(|column| column.class.is_exact())
        };
        !keys.is_empty() && keys.iter().all(is_exact)
    }

    /// Moves LIMIT to the merger, and gives each shard the limit of the rows that the merger may
    /// need from it.
    fn plan_limit(&mut self) -> Result<(), Rejection> {
        let Some(limit) = self.query.limit else {
            return Ok(());
        };

        let (merge_offset, merge_limit) = self.request.evaluate_limit(limit)?;
        self.merge.offset = merge_offset;
        self.merge.limit = merge_limit;

        let count = i128::from(self.merge.limit.unwrap_or_default());
        let offset = i128::from(self.merge.offset);
        let shard_limit = match self.merge.grouping {
            Grouping::Unsorted(_) => ROWS_MAX,
            // The groups that HAVING or DISTINCT removes are known only after merging.
            _ if self.merge.filter.is_some() || self.merge.distinct_parts > 0 => ROWS_MAX,
            // With a DISTINCT aggregate, one group spans several rows.
            _ if self
                .merge
                .functions
                .iter()
                .any(|(_, function)| function.is_distinct()) =>
            {
                ROWS_MAX
            }
            _ => (offset + count).min(i128::from(u64::MAX)),
        };

        let mut replace_number = |index: usize, value: i128| {
            let range = self.request.lexed.byte_range(index, index + 1);
            let replacement = match self.names.lexed.kind(index) {
                Some(TokenKind::Parameter) => EditPart::Value(Value::Integer(value)),
                _ => EditPart::Text(value.to_string()),
            };
            self.edits.push(Edit {
                range,
                replacement: vec![replacement],
            });
        };

        // Any shard may hold all of the skipped rows. Each one therefore returns `offset + count`
        // rows from the start, and the merger applies the offset.
        if let Some(offset) = limit.offset {
            replace_number(offset, 0);
        }
        if shard_limit != count {
            replace_number(limit.count, shard_limit);
        }
        Ok(())
    }
}
