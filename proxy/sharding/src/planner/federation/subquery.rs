//! Subqueries that the shards can answer apart from the rest of their query.

use super::{Analysis, Fragment, FragmentRows};
use crate::merge::{Column, kind};
use crate::names::{MemberKind, Role};
use crate::planner::Planner;
use crate::rewrite::{Bit, Edit, Written};
use crate::syntax::{Body, ExpressionKind, Query, Select, Span};
use crate::{Context, Rejection, Value};

/// Maximum number of values that replace the subquery of an IN predicate.
const VALUES_MAX: usize = 10_000;

/// The way in which a subquery's rows are used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Usage {
    Exists,
    In,
    Scalar,
    /// A scalar AVG, read as a sum and a count. A server compares with more digits than it shows.
    Average,
    /// A derived table, a branch of a UNION, or the operand of ALL or ANY.
    Table,
}

/// An uncorrelated subquery in a condition, whose value can take its place.
#[derive(Clone, Debug, PartialEq)]
pub struct Subquery {
    /// The query to run, with logical names.
    pub query: Written,
    before: Written,
    after: Written,
    usage: Usage,
}

impl Subquery {
    /// Maximum number of rows that [`Self::substitute`] accepts.
    pub const ROWS_MAX: usize = VALUES_MAX;

    /// Returns the whole statement with the subquery's result in its place. `rows` holds the values
    /// as SQL literals. Returns `None` if no literal behaves like the subquery.
    pub fn substitute(&self, columns: &[Column], rows: &[Vec<String>]) -> Option<Written> {
        // A string literal would not have the collation and coercibility of the column.
        let prefix = |column: &Column| match column.kind {
            _ if column.is_number() => Some(""),
            kind::DATE => Some("DATE "),
            kind::DATETIME | kind::TIMESTAMP => Some("TIMESTAMP "),
            _ => None,
        };
        let literal = |row: &Vec<String>| match (&row[..], columns) {
            ([value], [_]) if value == "NULL" => Some(value.clone()),
            ([value], [column]) if !value.contains("-00") => {
                Some(format!("{}{value}", prefix(column)?))
            }
            _ => None,
        };
        let text = match (self.usage, rows) {
            (Usage::Exists, []) => "SELECT 1 FROM DUAL WHERE FALSE".to_owned(),
            (Usage::Exists, _) => "SELECT 1".to_owned(),
            (Usage::Average, [row]) => match &row[..] {
                [sum, count] if sum != "NULL" => format!("{sum} / {count}"),
                _ => "NULL".to_owned(),
            },
            _ if columns.len() != 1 || rows.len() > VALUES_MAX => return None,
            (Usage::In, []) => "SELECT NULL FROM DUAL WHERE FALSE".to_owned(),
            (Usage::In, _) | (Usage::Scalar, [_]) => rows
                .iter()
                .map(literal)
                .collect::<Option<Vec<_>>>()?
                .join(", "),
            (Usage::Scalar, []) => "NULL".to_owned(),
            _ => return None,
        };
        Some(self.with_text(&text))
    }

    /// Returns the whole statement with `text` in the place of the subquery.
    pub fn with_text(&self, text: &str) -> Written {
        let mut written = self.before.clone();
        written.push(
            if self.usage == Usage::Exists && !text.starts_with("SELECT") {
                "SELECT "
            } else {
                ""
            },
        );
        written.push(text);
        written.push(&self.after.sql);
        written.parameters.extend_from_slice(&self.after.parameters);
        written
    }
}

impl Planner {
    /// Returns the subqueries of a rejected query that can be replaced with their values, the
    /// innermost first.
    ///
    /// # Errors
    ///
    /// Fails if the statement is malformed.
    pub fn subqueries(
        &self,
        sql: &[u8],
        parameters: &[Value],
        context: &Context,
    ) -> Result<Vec<Subquery>, Rejection> {
        let found = self.with_analysis(sql, parameters, context, |analysis| {
            let queries = analysis
                .trace
                .queries
                .iter()
                .rev()
                .take(super::FRAGMENTS_MAX);
            let queries = queries.filter(|(_, role)| *role == Role::Expression);
            Ok(queries
                .filter_map(|(query, _)| analysis.replaceable(query))
                .collect())
        })?;
        Ok(found.unwrap_or_default())
    }
}

fn only_select(query: &Query) -> Option<&Select> {
    match &query.first {
        Body::Select(select) if query.others.is_empty() => Some(select),
        _ => None,
    }
}

impl<'s> Analysis<'_, 's> {
    /// Returns whether a block belongs to the query with these tokens.
    pub(super) fn is_inside(&self, block: usize, span: Span) -> bool {
        self.names.blocks[block]
            .select
            .is_some_and(|select| span.contains(select.end - 1))
    }

    /// Returns whether a query reads a sharded or single table and refers to nothing outside itself.
    fn is_independent(&self, query: &Query) -> bool {
        let (names, span) = (&self.names, query.span);
        let is_own = |&(block, column): &(usize, &crate::syntax::Column)| match names
            .column(block, column)
        {
            Some((member, _)) => self.is_inside(names.members[member].block, span),
            // The name is an alias or a keyword, unless an outer query provides it.
            None => {
                self.trace.queries.iter().all(|(outer, role)| {
                    *role != Role::Expression || !outer.span.contains(span.from)
                })
            }
        };
        let mut columns = self
            .trace
            .columns
            .iter()
            .filter(|(_, column)| span.contains(column.name));
        let mut reads = self
            .trace
            .common_reads
            .iter()
            .filter(|read| span.contains(read.at));
        let has_table = names.members.iter().any(|member| matches!(member.kind, MemberKind::Table { name, .. } if span.contains(name.name)));
        has_table
            && !self.request.effects.sets_variables
            && columns.all(is_own)
            && reads.all(|read| span.contains(read.definition.from))
    }

    fn usage(&self, query: &Query, role: Role) -> Usage {
        let (lexed, span) = (self.request.lexed, query.span);
        let is_operand = role == Role::Expression
            && span.from >= 2
            && lexed.is(span.from - 1, "(")
            && lexed.is(span.to, ")");
        if !is_operand || lexed.is_any(span.from - 2, &["ALL", "ANY", "SOME", "LATERAL", "UNION", "INTERSECT", "EXCEPT", "DISTINCT"])
            || lexed.is_any(span.to + 1, &["UNION", "INTERSECT", "EXCEPT", "ORDER", "LIMIT"]) && lexed.is(span.from - 2, "(")
            // In `IN ((SELECT ..))`, the inner parentheses do not make the query a scalar.
            || self.trace.queries.iter().any(|(outer, _)| outer.span.from + 1 == span.from)
        {
            Usage::Table
        } else if lexed.is(span.from - 2, "EXISTS") {
            Usage::Exists
        } else if lexed.is(span.from - 2, "IN") {
            Usage::In
        } else {
            Usage::Scalar
        }
    }

    /// Returns whether a query's values may have more digits inside a server than in a result.
    fn has_hidden_digits(&self, query: &Query) -> bool {
        let (lexed, mut tokens) = (self.request.lexed, query.span.from..query.span.to);
        tokens.any(|at| lexed.is(at, "/") || lexed.is(at, "AVG") && lexed.is(at + 1, "("))
    }

    /// Returns a subquery as a statement of its own, if the shards can run it.
    fn alone(&self, query: &Query, mut edits: Vec<Edit>, limit: Option<usize>) -> Option<Written> {
        let request = self.request;
        edits.extend(request.session_edits().ok()?);
        let mut written = self.hinted();
        self.copy(query.span, edits, &mut written);
        if let Some(limit) = limit.filter(|_| query.limit.is_none()) {
            written.push(format!(" LIMIT {limit}"));
        }
        let context = Context {
            select_limit: None,
            ..request.context.clone()
        };
        let plan =
            request
                .planner
                .plan(&written.sql, &written.values(request.parameters), &context);
        plan.ok().map(|_| written)
    }

    fn replaceable(&self, query: &'s Query) -> Option<Subquery> {
        let (lexed, span) = (self.request.lexed, query.span);
        // Elsewhere, a literal would change the type of a result column or denote a position.
        let is_in_result = self.names.blocks.iter().any(|block| {
            let items = block.select.iter().flat_map(|select| {
                select
                    .items
                    .iter()
                    .map(|item| item.span)
                    .chain([select.group_span])
            });
            let order = block
                .query
                .iter()
                .flat_map(|query| query.order.iter().map(|order| order.value.span));
            items.chain(order).any(|clause| clause.contains(span.from))
        });
        let mut usage = self.usage(query, Role::Expression);
        if is_in_result || usage == Usage::Table || !self.is_independent(query) {
            return None;
        }
        let select = only_select(query).filter(|select| {
            select.having.is_none()
                && select.group.is_empty()
                && query.order.is_empty()
                && query.limit.is_none()
        });
        let mut edits = Vec::new();
        if usage != Usage::Exists && self.has_hidden_digits(query) {
            let [item] = &select?.items[..] else {
                return None;
            };
            let value = select?.values().next()?;
            let ExpressionKind::Call(call) = &value.kind else {
                return None;
            };
            if usage != Usage::Scalar || !lexed.is(call.name, "AVG") || call.window {
                return None;
            }
            let arguments = Bit::Copy(lexed.bytes(call.name + 1, value.span.to));
            let with = vec![
                Bit::Text("SUM".to_owned()),
                arguments.clone(),
                Bit::Text(", COUNT".to_owned()),
                arguments,
            ];
            edits.push(Edit {
                range: lexed.bytes(item.span.from, item.span.to),
                with,
            });
            usage = Usage::Average;
        } else if let Some(select) =
            select.filter(|it| usage == Usage::In && it.distinct.is_none() && !it.is_one_row(lexed))
        {
            let start = lexed
                .bytes(select.items[0].span.from, select.items[0].span.to)
                .start;
            edits.push(Edit::replace(start..start, " DISTINCT "));
        }
        let limit = if usage == Usage::Exists {
            1
        } else {
            VALUES_MAX + 1
        };
        let alone = self.alone(query, edits, Some(limit))?;
        let (mut before, mut after) = (self.hinted(), Written::default());
        self.copy(
            Span {
                from: 0,
                to: span.from,
            },
            Vec::new(),
            &mut before,
        );
        self.copy(
            Span {
                from: span.to,
                to: lexed.tokens.len(),
            },
            Vec::new(),
            &mut after,
        );
        Some(Subquery {
            query: alone,
            before,
            after,
            usage,
        })
    }

    /// Returns the fragment for a subquery that has fewer rows than its tables.
    pub(super) fn subquery_fragment(
        &self,
        query: &'s Query,
        role: Role,
        source: usize,
        table: &str,
    ) -> Result<Option<Fragment>, Rejection> {
        let (request, lexed) = (self.request, self.request.lexed);
        let usage = self.usage(query, role);
        let is_grouped = |select: &Select| {
            !select.group.is_empty() || select.distinct.is_some() || select.is_one_row(lexed)
        };
        let is_smaller = usage == Usage::Exists
            || query.limit.is_some()
            || only_select(query).is_some_and(is_grouped);
        let is_whole = role == Role::Top
            && (self.query.others.is_empty()
                || query.span == self.query.span
                || request.effects.counts_rows);
        let loses_digits =
            role == Role::Expression && usage != Usage::Exists && self.has_hidden_digits(query);
        if !is_smaller || is_whole || loses_digits || !self.is_independent(query) {
            return Ok(None);
        }
        let Some(rows) = self.alone(query, Vec::new(), (usage == Usage::Exists).then_some(1))
        else {
            return Ok(None);
        };
        // The server derives the column types from the same query on one shard, without running it.
        let range = lexed.bytes(query.span.from, query.span.to);
        let Some((_, shard)) = request.on_any_shard(query, range, Some(source))? else {
            return Ok(None);
        };
        let mut create = Written {
            parameters: shard.parameters,
            ..Written::default()
        };
        create.push(format!("CREATE TEMPORARY TABLE {table} SELECT * FROM ("));
        create.push(shard.sql);
        create.push(") AS fragment LIMIT 0");
        Ok(Some(Fragment {
            table: table.to_owned(),
            origin: String::new(),
            create,
            rows: FragmentRows::Subquery(rows),
        }))
    }
}
