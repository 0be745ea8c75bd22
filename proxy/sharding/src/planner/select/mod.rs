//! Rewriting of a SELECT across shards, and planning of its merge. Source for the rewritten form:
//! apache/shardingsphere:test/it/rewriter (names and positions of the helper columns)

mod closed;
mod columns;
mod formula;
mod groups;
mod having;

use std::ops::Range;

use closed::{covers, inherits_order, windows_are_local};
use formula::Names as Meaning;

use super::Request;
use super::place::Placement;
use crate::Rejection;
use crate::merge::{ColumnPosition, Function, Grouping, RowMerge, SortKey};
use crate::names::{Member, MemberKind, Names, Role};
use crate::rewrite::{Bit, Edit};
use crate::schema::{Class, Column};
use crate::syntax::{
    Expression, Item, ItemValue, Limit, Query, Select, Span, has_aggregate, has_distinct_aggregate,
};
use crate::{Value, lexer::Kind};

/// LIMIT that ShardingSphere uses to fetch all rows: Integer.MAX_VALUE.
const ROWS_MAX: i128 = 2_147_483_647;

/// The edits to a statement for its shards, and the merge for their rows.
pub(super) struct Merging {
    pub edits: Vec<Edit>,
    pub merge: RowMerge,
    /// Whether parts in the same data source may be combined with UNION ALL.
    pub may_unite: bool,
}

struct Builder<'r, 's, 'l> {
    request: &'r Request<'s>,
    names: &'r Names<'s, 'l>,
    query: &'r Query,
    select: &'r Select,
    block: usize,
    /// SQL fragments of the helper columns appended to the select list.
    derived: Vec<Vec<Bit>>,
    /// Sort keys that have helper columns, by their expression text.
    added: Vec<(String, SortKey)>,
    /// Helper columns for formulas, with their SQL and merge function.
    needed: Vec<(Vec<Bit>, Option<Function>, ColumnPosition)>,
    /// Arguments of the DISTINCT aggregates.
    values: Vec<Span>,
    /// Whether the shards return one row per group and distinct value.
    splits_groups: bool,
    /// Whether GROUP BY is removed, so that the shards return distinct rows instead of groups.
    drops_group: bool,
    merge: RowMerge,
    edits: Vec<Edit>,
}

fn refuse<T>(reason: impl Into<String>, remedy: &str) -> Result<T, Rejection> {
    Err(Rejection::unsupported(reason, remedy))
}

/// Plans the merge of a SELECT whose rows come from several shards.
pub(super) fn merging<'s>(
    request: &Request<'s>,
    names: &Names<'s, '_>,
    query: &Query,
    placement: &Placement,
) -> Result<Merging, Rejection> {
    let root = placement.root.unwrap_or_default();
    closed(names)?;
    let tops = (0..names.blocks.len()).filter(|&at| names.blocks[at].role == Role::Top);
    let tops: Vec<usize> = tops.collect();
    let ([block], crate::syntax::Body::Select(select)) = (&tops[..], &query.first) else {
        return refuse(
            "UNION, INTERSECT or EXCEPT is not supported here across shards",
            "Run the SELECTs separately, or restrict them to the same shard key value",
        );
    };
    let what = match () {
        () if select.rollup => Some("WITH ROLLUP"),
        () if select.counts => Some("SQL_CALC_FOUND_ROWS"),
        () if select.windows => Some("WINDOW"),
        () if !request.planner.is_mariadb && inherits_order(names, *block) => {
            Some("the order of a derived table")
        }
        () if query.into.is_some() => Some("INTO"),
        () => None,
    };
    if let Some(what) = what {
        return refuse(
            format!("{what} is not supported across shards"),
            "Add a condition on the shard key",
        );
    }
    let builder = Builder {
        request,
        names,
        query,
        select,
        block: *block,
        derived: Vec::new(),
        added: Vec::new(),
        needed: Vec::new(),
        values: Vec::new(),
        splits_groups: false,
        drops_group: false,
        merge: RowMerge::default(),
        edits: Vec::new(),
    };
    builder.build(root)
}

pub(super) use closed::{check_rows, closed};

impl Request<'_> {
    /// Returns the offset and row count of a LIMIT clause.
    pub(super) fn limit(&self, limit: Limit) -> Result<(u64, Option<u64>), Rejection> {
        let number = |at: usize| {
            let value = self
                .constants()
                .token(at)
                .and_then(|literal| literal.whole());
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
enum Mode {
    /// Each shard row is a result row.
    Rows,
    /// Duplicate rows are removed.
    Distinct,
    /// Rows are aggregated, with or without GROUP BY.
    Grouped,
    /// Rows are aggregated, and at least one aggregate uses DISTINCT.
    DistinctValues,
}

impl Builder<'_, '_, '_> {
    fn bytes(&self, span: Span) -> Range<usize> {
        self.request.lexed.bytes(span.from, span.to)
    }

    fn text(&self, span: Span) -> String {
        String::from_utf8_lossy(&self.request.lexed.sql[self.bytes(span)]).into_owned()
    }

    fn build(mut self, root: usize) -> Result<Merging, Rejection> {
        let mode = self.mode(root)?;
        let select = self.select;
        let has_group = !select.group.is_empty();
        match mode {
            Mode::Rows => self.order(false)?,
            Mode::Distinct => {
                self.order(true)?;
                self.distinct()?;
            }
            Mode::Grouped | Mode::DistinctValues => {
                if mode == Mode::DistinctValues {
                    let lexed = self.names.lexed;
                    let is_other = |value: &Expression| {
                        let own = self.aggregate(value);
                        has_aggregate(lexed, value) && !own.is_some_and(|(call, _)| call.distinct)
                    };
                    let mut order = self.query.order.iter();
                    self.splits_groups = select.having.is_some()
                        || select.values().any(is_other)
                        || order.any(|order| has_aggregate(lexed, &order.value));
                    self.drops_group = !self.splits_groups;
                    self.distinct_values()?;
                } else {
                    self.aggregates()?;
                }
                self.merge.grouping = Grouping::All;
                self.having()?;
                if has_group {
                    self.group(mode)?;
                }
                self.split_groups();
                if let Some(distinct) = select.distinct {
                    let word = self.request.lexed.bytes(distinct, distinct + 1);
                    self.edits.push(Edit::replace(word, ""));
                    self.merge.distinct_parts = usize::from(!self.has_groups_apart());
                }
            }
        }
        let has_formulas = !self.merge.formulas.is_empty() || self.merge.filter.is_some();
        let has_average = |(_, function): &(_, Function)| {
            matches!(function, Function::Average(..) | Function::AverageDistinct)
        };
        if self.request.context.has_unusual_arithmetic
            && (has_formulas || self.merge.functions.iter().any(has_average))
        {
            return refuse(
                "the session's settings change how expressions of aggregates are evaluated",
                "Select the plain aggregates and compute the expression in the application",
            );
        }
        self.merge.is_uniform = true;
        self.limit()?;
        self.finish_derived();
        let is_ordered = !self.query.order.is_empty() || !self.merge.order.is_empty();
        let has_others = self.names.blocks.len() > 1 || self.names.members.len() > 1;
        let may_unite = !is_ordered
            && !has_others
            && !has_group
            && self.query.limit.is_none()
            && !self.query.locks
            && !self.changes_in_union()
// These options are valid only in the first SELECT of a UNION.
&& !(0..select.items[0].span.from).any(|at| self.names.lexed.is_any(at, &["SQL_NO_CACHE", "SQL_CACHE", "SQL_BUFFER_RESULT", "HIGH_PRIORITY"]));
        Ok(Merging {
            edits: self.edits,
            merge: self.merge,
            may_unite,
        })
    }

    fn mode(&self, root: usize) -> Result<Mode, Rejection> {
        let (select, lexed) = (self.select, self.names.lexed);

        let is_grouped = !select.group.is_empty();
        let has_aggregates = select.values().any(|value| has_aggregate(lexed, value))
            || (self.query.order.iter()).any(|order| has_aggregate(lexed, &order.value));
        if select.has_windows(self.query) {
            let groups = select.group.iter().map(|group| &group.value);
            let are_groups_local = if is_grouped {
                covers(self.names, root, self.block, groups)
            } else {
                !has_aggregates && select.having.is_none()
            };
            if are_groups_local
                && select.distinct.is_none()
                && windows_are_local(self.names, root, self.block)
            {
                return Ok(Mode::Rows);
            }
            return refuse(
                "a window function is not supported across shards",
                "Partition the window by the shard key",
            );
        }
        if !is_grouped && !has_aggregates {
            if select.having.is_some() {
                return refuse(
                    "HAVING without grouping is not supported across shards",
                    "Use WHERE instead",
                );
            }
            let is_all = |item: &Item| matches!(item.value, ItemValue::All(None));
            return match select.distinct {
                None => Ok(Mode::Rows),
                Some(_) if self.is_star_free() => Ok(Mode::Distinct),
                // Complete rows include the shard key, so duplicates are always in the same shard.
                Some(_) if select.items.iter().any(is_all) && self.has_exact_key(root) => {
                    Ok(Mode::Rows)
                }
                Some(_) => refuse(
                    "DISTINCT * is not supported across shards",
                    "List the columns explicitly",
                ),
            };
        }
        let (mut mixed, mut plain, mut constants) = (0, 0, 0);
        for value in select.values() {
            let is_aggregate = has_aggregate(lexed, value);
            let is_known = || {
                self.aggregate(value).is_some() || self.formula(value, Meaning::Columns).is_some()
            };
            match () {
                () if is_aggregate && !is_known() => mixed += 1,
                () if is_aggregate => {}
                () if value.has_column() => plain += 1,
                () => constants += 1,
            }
        }
        let all = select.values().chain(&select.having);
        let mut all = all.chain(self.query.order.iter().map(|order| &order.value));
        let has_distinct = all.any(|value| has_distinct_aggregate(lexed, value));
        plain += select.items.len() - select.values().count();
        // With a DISTINCT aggregate, the shards may return no row to supply a constant's value.
        plain += if has_distinct { constants } else { 0 };
        let what = if !self.has_plain_filters() {
            "HAVING"
        } else if select.distinct.is_some() && (has_distinct || !self.may_leave_groups_out()) {
            "DISTINCT together with aggregates"
        } else if mixed > 0 {
            "this expression of aggregates"
        } else if !is_grouped && plain > 0 {
            // A shard without matching rows returns NULL for such a column.
            "a non-aggregated value without GROUP BY"
        } else if has_distinct {
            return Ok(Mode::DistinctValues);
        } else {
            return Ok(Mode::Grouped);
        };
        // If the groups include the shard key, each shard computes its groups completely.
        let mut groups = select.group.iter().map(|group| &group.value);
        if is_grouped
            && select.distinct.is_none()
            && covers(self.names, root, self.block, &mut groups)
        {
            return Ok(Mode::Rows);
        }
        refuse(
            format!("{what} is not supported across shards"),
            "Group by the shard key, or select plain aggregates and compute the rest in the application",
        )
    }

    /// Returns whether all GROUP BY expressions are selected, so that no two groups produce equal
    /// rows.
    fn has_groups_apart(&self) -> bool {
        let mut groups = self.select.group.iter();
        groups.all(|group| self.item(&group.value, true).is_some())
    }

    /// Returns whether DISTINCT can keep any one of several equal groups without affecting the
    /// order.
    fn may_leave_groups_out(&self) -> bool {
        let mut order = self.query.order.iter();
        let is_selected =
            |value: &Expression| value.is_constant() || self.item(value, false).is_some();
        self.has_groups_apart() || order.all(|order| is_selected(&order.value))
    }

    /// Returns whether a UNION would change a column's type, for example from ENUM to a string.
    fn changes_in_union(&self) -> bool {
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
                    .any(|column| matches!(column.class, Class::Listed | Class::Other)),
                _ => false,
            })
    }

    /// Returns whether the result has a DATE or DATETIME column. In a UNION, MySQL replaces a stored
    /// date with zero if the session's SQL mode does not allow it.
    fn selects_date(&self) -> bool {
        let is_date =
            |column: &Column| matches!(column.class, Class::Time { .. }) && !column.is_timestamp();
        let has_date = |member: &Member<'_>| matches!(member.kind, MemberKind::Table { columns: Some(table), .. } if table.columns.iter().any(is_date));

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
                .definition(root, key)
                .is_some_and(|column| column.class.is_exact())
        };
        !keys.is_empty() && keys.iter().all(is_exact)
    }

    fn limit(&mut self) -> Result<(), Rejection> {
        let Some(limit) = self.query.limit else {
            return Ok(());
        };
        (self.merge.offset, self.merge.limit) = self.request.limit(limit)?;
        let count = i128::from(self.merge.limit.unwrap_or_default());
        let offset = i128::from(self.merge.offset);
        let rows = match self.merge.grouping {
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
        let mut write = |at: usize, value: i128| {
            let range = self.request.lexed.bytes(at, at + 1);
            let with = match self.names.lexed.kind(at) {
                Some(Kind::Parameter) => Bit::Value(Value::Integer(value)),
                _ => Bit::Text(value.to_string()),
            };
            self.edits.push(Edit {
                range,
                with: vec![with],
            });
        };
        // Any shard may hold all of the skipped rows. Each one therefore returns `offset + count`
        // rows from the start, and the merger applies the offset.
        if let Some(offset) = limit.offset {
            write(offset, 0);
        }
        if rows != count {
            write(limit.count, rows);
        }
        Ok(())
    }
}
