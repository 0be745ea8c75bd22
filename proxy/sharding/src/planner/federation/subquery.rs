//! Subqueries that the shards can answer apart from the rest of their query.

use super::filters::have_compatible_types;
use super::{Fragment, FragmentRows, QueryAnalysis};
use crate::merge::{Column, ENUM, SET, kind};
use crate::names::{BlockRole, MemberKind};
use crate::planner::{PlanRequest, Planner};
use crate::rewrite::{Edit, EditPart, RewrittenStatement};
use crate::schema;
use crate::syntax::{ExpressionKind, Query, QueryBody, Select, Span};
use crate::{Context, Rejection, Value};

/// Maximum number of values that replace the subquery of an IN predicate.
const VALUES_MAX: usize = 10_000;

/// The way in which a subquery's rows are used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SubqueryUsage {
    Exists,
    In,
    Scalar,
    /// A scalar AVG, read as a sum and a count. A server compares with more digits than it shows.
    Average,
    /// A derived table, a branch of a UNION, or the operand of ALL or ANY.
    Table,
    /// The value of a shard key, which must become a plain literal.
    Key,
}

/// The place where a subquery's value is used.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueDestination {
    /// A condition of a query.
    Query,
    /// An expression of a write.
    Write,
    /// A column in which a write stores the value as it is.
    Column,
}

/// An uncorrelated subquery in a condition, whose value can take its place.
#[derive(Clone, Debug, PartialEq)]
pub struct Subquery {
    /// The query to run, with logical names.
    pub query: RewrittenStatement,
    /// Whether a string literal behaves like a string that the query returns.
    pub accepts_strings: bool,
    /// The text of the statement around each occurrence of the subquery.
    surroundings: Vec<RewrittenStatement>,
    usage: SubqueryUsage,
}

impl Subquery {
    /// Maximum number of rows that [`Self::substitute`] accepts.
    pub const ROWS_MAX: usize = VALUES_MAX;

    /// Returns the whole statement with the subquery's result in its place. `rows` holds the values
    /// as SQL literals.
    ///
    /// # Errors
    ///
    /// Fails if there are too many rows, or if no literal behaves like the subquery.
    pub fn substitute(
        &self,
        columns: &[Column],
        rows: &[Vec<String>],
    ) -> Result<RewrittenStatement, Rejection> {
        if self.usage == SubqueryUsage::Scalar && rows.len() > 1 {
            return Err(Rejection::new(
                1242,
                b"21000",
                "Subquery returns more than 1 row",
                "",
            ));
        }

        if let Some(text) = self.result_as_literals(columns, rows) {
            return Ok(self.with_text(&text));
        }

        let reason = if rows.len() > VALUES_MAX {
            format!("a subquery across shards returns more than {VALUES_MAX} values")
        } else {
            "the result of a subquery across shards would compare differently as a list of literals"
                .to_owned()
        };
        Err(Rejection::unsupported(
            reason,
            "Read the values in a separate statement",
        ))
    }

    /// Returns the SQL that replaces the subquery's text, given its result. Each value in `rows` is
    /// already a literal. Returns `None` if no literal has the same meaning.
    fn result_as_literals(&self, columns: &[Column], rows: &[Vec<String>]) -> Option<String> {
        // In general, a string literal would not have the collation and coercibility of the column.
        let type_prefix = |column: &Column| match column.kind {
            _ if column.is_number() || self.usage == SubqueryUsage::Key => Some(""),
            kind::DATE => Some("DATE "),
            kind::DATETIME | kind::TIMESTAMP => Some("TIMESTAMP "),
            _ => None,
        };

        let literal = |row: &Vec<String>| match (&row[..], columns) {
            ([value], [_]) if value == "NULL" => Some(value.clone()),
            ([value], [column])
                if self.accepts_strings
                    && column.is_string()
                    && column.flags & (ENUM | SET) == 0 =>
            {
                Some(value.clone())
            }
            ([value], [column]) if !is_invalid_date(column, value.as_bytes()) => {
                Some(format!("{}{value}", type_prefix(column)?))
            }
            _ => None,
        };

        // The text goes inside the subquery's parentheses. SQL has no empty list, so an empty
        // result is written as a SELECT without rows.
        let text = match (self.usage, rows) {
            (SubqueryUsage::Exists, []) => "SELECT 1 FROM DUAL WHERE FALSE".to_owned(),
            (SubqueryUsage::Exists, _) => "SELECT 1".to_owned(),
            (SubqueryUsage::Average, [row]) => match &row[..] {
                [sum, count] if sum != "NULL" => format!("{sum} / {count}"),
                _ => "NULL".to_owned(),
            },
            _ if columns.len() != 1 || rows.len() > VALUES_MAX => return None,
            (SubqueryUsage::In, []) => "SELECT NULL FROM DUAL WHERE FALSE".to_owned(),
            (SubqueryUsage::In, _) | (SubqueryUsage::Scalar | SubqueryUsage::Key, [_]) => rows
                .iter()
                .map(literal)
                .collect::<Option<Vec<_>>>()?
                .join(", "),
            (SubqueryUsage::Scalar, []) => "NULL".to_owned(),
            _ => return None,
        };
        Some(text)
    }

    /// Returns the whole statement with `text` in the place of the subquery.
    pub fn with_text(&self, text: &str) -> RewrittenStatement {
        let separator = match self.usage {
            SubqueryUsage::Exists if !text.starts_with("SELECT") => format!("SELECT {text}"),
            SubqueryUsage::Key => format!("({text})"),
            _ => text.to_owned(),
        };

        let mut written = RewrittenStatement::default();
        for (index, surrounding) in self.surroundings.iter().enumerate() {
            if index > 0 {
                written.push_sql(&separator);
            }
            written.push_sql(&surrounding.sql);
            written
                .parameters
                .extend_from_slice(&surrounding.parameters);
        }

        written
    }
}

/// Returns whether the quoted value of a column is a date that the calendar lacks, such as
/// `'2026-02-31'` or the zero date. A server can store it, but whether it accepts or matches the
/// literal depends on the session's SQL mode.
pub fn is_invalid_date(column: &Column, literal: &[u8]) -> bool {
    if ![kind::DATE, kind::DATETIME, kind::TIMESTAMP].contains(&column.kind) {
        return false;
    }

    let date = literal.strip_prefix(b"'").and_then(|text| text.get(..10));
    date.is_some_and(|date| {
        String::from_utf8_lossy(date)
            .parse::<jiff::civil::Date>()
            .is_err()
    })
}

impl PlanRequest<'_> {
    /// Returns the text of the statement before, between and after these spans.
    fn text_around(&self, spans: &[Span]) -> Vec<RewrittenStatement> {
        let starts = [0].into_iter().chain(spans.iter().map(|span| span.to));
        let ends = spans
            .iter()
            .map(|span| span.from)
            .chain([self.lexed.tokens.len()]);

        let text = |(from, to)| {
            let mut written = if from == 0 {
                self.start_with_hints()
            } else {
                RewrittenStatement::default()
            };
            self.copy_tokens(Span { from, to }, Vec::new(), &mut written);
            written
        };
        starts.zip(ends).map(text).collect()
    }

    /// Returns a subquery whose value replaces the shard keys in `spans`.
    pub(super) fn key_subquery(&self, query: RewrittenStatement, spans: &[Span]) -> Subquery {
        Subquery {
            query,
            accepts_strings: true,
            surroundings: self.text_around(spans),
            usage: SubqueryUsage::Key,
        }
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
        let subqueries = self.with_analysis(sql, parameters, context, |analysis| {
            let queries = analysis
                .trace
                .queries
                .iter()
                .rev()
                .take(super::FRAGMENTS_MAX);
            let queries = queries.filter(|(_, role)| *role == BlockRole::Expression);
            Ok(queries
                .filter_map(|(query, _)| {
                    analysis.replaceable_subquery(query, ValueDestination::Query)
                })
                .collect())
        })?;
        Ok(subqueries.unwrap_or_default())
    }
}

fn only_select(query: &Query) -> Option<&Select> {
    match &query.first {
        QueryBody::Select(select) if query.further_operands.is_empty() => Some(select),
        _ => None,
    }
}

impl<'s> QueryAnalysis<'_, 's> {
    /// Returns whether a block belongs to the query with these tokens.
    pub(super) fn is_block_inside(&self, block: usize, span: Span) -> bool {
        self.names.blocks[block]
            .select
            .is_some_and(|select| span.contains(select.end - 1))
    }

    /// Returns whether a query reads a sharded or single table and refers to nothing outside
    /// itself.
    fn is_independent(&self, query: &Query) -> bool {
        let names = &self.names;
        let span = query.span;
        let is_inner_column = |&(block, column): &(usize, &crate::syntax::Column)| match names
            .resolve_column(block, column)
        {
            Some((member, _)) => self.is_block_inside(names.members[member].block, span),
            // The name is an alias or a keyword, unless an outer query provides it.
            None => self.trace.queries.iter().all(|(outer, role)| {
                *role != BlockRole::Expression || !outer.span.contains(span.from)
            }),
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
            && columns.all(is_inner_column)
            && reads.all(|read| span.contains(read.definition.from))
    }

    fn subquery_usage(&self, query: &Query, role: BlockRole) -> SubqueryUsage {
        let lexed = self.request.lexed;
        let span = query.span;
        let is_operand = role == BlockRole::Expression
            && span.from >= 2
            && lexed.token_is(span.from - 1, "(")
            && lexed.token_is(span.to, ")");

        if !is_operand || lexed.token_is_any(span.from - 2, &["ALL", "ANY", "SOME", "LATERAL", "UNION", "INTERSECT", "EXCEPT", "DISTINCT"])
            || lexed.token_is_any(span.to + 1, &["UNION", "INTERSECT", "EXCEPT", "ORDER", "LIMIT"]) && lexed.token_is(span.from - 2, "(")
            // In `IN ((SELECT ..))`, the inner parentheses do not make the query a scalar.
            || self.trace.queries.iter().any(|(outer, _)| outer.span.from + 1 == span.from)
        {
            SubqueryUsage::Table
        } else if lexed.token_is(span.from - 2, "EXISTS") {
            SubqueryUsage::Exists
        } else if lexed.token_is(span.from - 2, "IN") {
            SubqueryUsage::In
        } else {
            SubqueryUsage::Scalar
        }
    }

    /// Returns whether a query's values may have more digits inside a server than in a result.
    pub(super) fn has_hidden_digits(&self, query: &Query) -> bool {
        let lexed = self.request.lexed;
        let mut tokens = query.span.from..query.span.to;
        tokens.any(|index| {
            lexed.token_is(index, "/")
                || lexed.token_is(index, "AVG") && lexed.token_is(index + 1, "(")
        })
    }

    /// Returns a subquery as a statement of its own.
    fn standalone_statement(
        &self,
        query: &Query,
        mut edits: Vec<Edit>,
        limit: Option<usize>,
    ) -> Option<RewrittenStatement> {
        let request = self.request;
        edits.extend(request.session_edits().ok()?);
        let mut written = self.request.start_with_hints();
        self.request.copy_tokens(query.span, edits, &mut written);
        if let Some(limit) = limit.filter(|_| query.limit.is_none()) {
            written.push_sql(format!(" LIMIT {limit}"));
        }
        Some(written)
    }

    fn runs_on_shards(&self, written: &RewrittenStatement) -> bool {
        let request = self.request;
        let context = Context {
            select_limit: None,
            ..request.context.clone()
        };
        let plan =
            request
                .planner
                .plan(&written.sql, &written.values(request.parameters), &context);
        plan.is_ok()
    }

    /// Returns the definition of the column whose values a block with one select item returns.
    fn result_column(&self, block: usize) -> Option<&'s schema::Column> {
        let names = &self.names;
        let Some(mut value) = names.blocks[block].select?.values().next() else {
            return self.result_column(names.derived_block(names.only_member(block)?)?);
        };

        if let ExpressionKind::Call(call) = &value.kind
            && names.lexed.token_is_any(call.name, &["MIN", "MAX"])
        {
            value = call.arguments.first()?;
        }

        match &value.kind {
            ExpressionKind::Column(column) if !names.lexed.token_is(value.span.from, "BINARY") => {
                names.column_definition(block, column)
            }
            _ => None,
        }
    }

    /// Returns whether a subquery has the type and collation of the column that it is compared
    /// with, or `None` if one side is not a known column.
    fn matches_operand(&self, query: &Query) -> Option<bool> {
        let names = &self.names;
        let own_block = names.blocks.iter().position(|block| {
            block
                .query
                .is_some_and(|block_query| block_query.span == query.span)
        })?;

        // Descend through the conditions to the IN or the comparison that contains the subquery.
        let mut pending: Vec<_> = self
            .trace
            .conditions
            .iter()
            .map(|&(block, condition, _)| (block, condition))
            .collect();

        while let Some((block, value)) = pending.pop() {
            let operand = match &value.kind {
                ExpressionKind::InQuery(operand, inner) if inner.span == query.span => {
                    Some(&**operand)
                }
                ExpressionKind::Compare(_, sides) if matches!(&sides[1].kind, ExpressionKind::Query(inner) if inner.span == query.span) => {
                    Some(&sides[0])
                }
                _ => None,
            };

            // `BINARY x` is parsed as a column, but does not have that column's collation.
            let operand = operand.filter(|operand| {
                !(operand.span.from..operand.span.to)
                    .any(|index| names.lexed.token_is(index, "BINARY"))
            });
            if let Some(ExpressionKind::Column(column)) = operand.map(|operand| &operand.kind) {
                return Some(have_compatible_types(
                    names.column_definition(block, column)?,
                    self.result_column(own_block)?,
                ));
            }

            pending.extend(
                value
                    .children()
                    .filter(|child| child.span.contains(query.span.from))
                    .map(|child| (block, child)),
            );
        }
        None
    }

    /// Returns a subquery as a statement of its own, if it can run first and be replaced by its
    /// result as literals.
    pub(super) fn replaceable_subquery(
        &self,
        query: &'s Query,
        destination: ValueDestination,
    ) -> Option<Subquery> {
        let lexed = self.request.lexed;
        let span = query.span;
        // A literal would change the type of a result column, or be a position as in `ORDER BY 1`.
        let is_in_result = self.is_in_result_clause(span);

        let mut usage = self.subquery_usage(query, BlockRole::Expression);
        if is_in_result || usage == SubqueryUsage::Table || !self.is_independent(query) {
            return None;
        }

        // Between unlike types, a server converts a list of literals in another way than a column.
        let matches_operand = self.matches_operand(query);
        if usage == SubqueryUsage::In && matches_operand == Some(false) {
            return None;
        }

        let simple_select = only_select(query).filter(|select| {
            select.having.is_none()
                && select.group.is_empty()
                && query.order.is_empty()
                && query.limit.is_none()
        });

        let mut edits = Vec::new();
        // A server keeps more digits of a quotient than it returns, so a literal would be less exact.
        // The only supported case is an average, which is passed on as its sum and count.
        if usage != SubqueryUsage::Exists && self.has_hidden_digits(query) {
            if usage != SubqueryUsage::Scalar {
                return None;
            }
            edits.push(self.average_as_sum_and_count(simple_select?)?);
            usage = SubqueryUsage::Average;
        } else if let Some(select) = simple_select.filter(|select| {
            usage == SubqueryUsage::In
                && select.distinct.is_none()
                && !select.aggregates_to_one_row(lexed)
        }) {
            // IN ignores duplicates, so remove them to stay within the limit of values.
            let start = lexed
                .byte_range(select.items[0].span.from, select.items[0].span.to)
                .start;
            edits.push(Edit::replace(start..start, " DISTINCT "));
        }

        // One more row than the maximum reveals that there are too many.
        let limit = if usage == SubqueryUsage::Exists {
            1
        } else {
            VALUES_MAX + 1
        };
        let standalone = self.standalone_statement(query, edits, Some(limit))?;

        // A write has no other plan, so only its subquery may itself run as a federation.
        if destination == ValueDestination::Query && !self.runs_on_shards(&standalone) {
            return None;
        }

        // A string literal does not keep the collation of its column, which a comparison needs.
        let accepts_strings = match destination {
            ValueDestination::Query => false,
            ValueDestination::Write => matches_operand == Some(true),
            ValueDestination::Column => true,
        };

        Some(Subquery {
            query: standalone,
            accepts_strings,
            surroundings: self.request.text_around(&[span]),
            usage,
        })
    }

    /// Returns whether `span` is in a select list, a GROUP BY clause or an ORDER BY clause.
    fn is_in_result_clause(&self, span: Span) -> bool {
        self.names.blocks.iter().any(|block| {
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
        })
    }

    /// Returns the edit that replaces `AVG(x)` by `SUM(x), COUNT(x)`, or `None` if `select` has any
    /// other select list.
    fn average_as_sum_and_count(&self, select: &Select) -> Option<Edit> {
        let lexed = self.request.lexed;
        let [item] = &select.items[..] else {
            return None;
        };
        let value = select.values().next()?;
        let ExpressionKind::Call(call) = &value.kind else {
            return None;
        };
        if !lexed.token_is(call.name, "AVG") || call.window {
            return None;
        }

        let arguments = EditPart::Copy(lexed.byte_range(call.name + 1, value.span.to));
        let replacement = vec![
            EditPart::Text("SUM".to_owned()),
            arguments.clone(),
            EditPart::Text(", COUNT".to_owned()),
            arguments,
        ];
        Some(Edit {
            range: lexed.byte_range(item.span.from, item.span.to),
            replacement,
        })
    }

    /// Returns the fragment for a subquery that has fewer rows than its tables.
    pub(super) fn subquery_fragment(
        &self,
        query: &'s Query,
        role: BlockRole,
        source: usize,
        table: &str,
    ) -> Result<Option<Fragment>, Rejection> {
        let request = self.request;
        let lexed = self.request.lexed;
        let usage = self.subquery_usage(query, role);

        let is_grouped = |select: &Select| {
            !select.group.is_empty()
                || select.distinct.is_some()
                || select.aggregates_to_one_row(lexed)
        };
        let is_smaller = usage == SubqueryUsage::Exists
            || query.limit.is_some()
            || only_select(query).is_some_and(is_grouped);
        // The statement itself is not a fragment, but a branch of its UNION may be one.
        let is_whole_statement = role == BlockRole::Top
            && (self.query.further_operands.is_empty()
                || query.span == self.query.span
                || request.effects.counts_rows);
        let loses_digits = role == BlockRole::Expression
            && usage != SubqueryUsage::Exists
            && self.has_hidden_digits(query);

        if !is_smaller || is_whole_statement || loses_digits || !self.is_independent(query) {
            return Ok(None);
        }

        // EXISTS needs at most one row.
        let Some(rows) = self
            .standalone_statement(
                query,
                Vec::new(),
                (usage == SubqueryUsage::Exists).then_some(1),
            )
            .filter(|rows| self.runs_on_shards(rows))
        else {
            return Ok(None);
        };

        // The server derives the column types from the same query on one shard, without running it.
        let range = lexed.byte_range(query.span.from, query.span.to);
        let Some((_, shard_query)) = request.rewrite_for_any_shard(query, range, Some(source))?
        else {
            return Ok(None);
        };

        let mut create = RewrittenStatement {
            parameters: shard_query.parameters,
            ..RewrittenStatement::default()
        };
        create.push_sql(format!("CREATE TEMPORARY TABLE {table} SELECT * FROM ("));
        create.push_sql(shard_query.sql);
        create.push_sql(") AS fragment LIMIT 0");

        Ok(Some(Fragment {
            table: table.to_owned(),
            origin: String::new(),
            create,
            rows: FragmentRows::Subquery(rows),
        }))
    }
}
