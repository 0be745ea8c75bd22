//! Planning of `SELECT .. LIMIT n FOR UPDATE SKIP LOCKED` across shards, with which workers poll a
//! queue.
//!
//! Each shard would lock its own n rows, and leave none for other workers. The session therefore
//! reads candidate keys without locks, and runs the query for one key after another.

use crate::planner::{PlanRequest, Planner};
use crate::rewrite::{RewrittenStatement, quote_identifier};
use crate::syntax::{
    ExpressionKind, ItemValue, OrderItem, Query, QueryBody, Select, Span, Statement, TableSource,
    has_aggregate,
};
use crate::{Context, Rejection, Value};

/// The parts of a query that claims rows, from which the session's statements are built.
#[derive(Clone, Debug, PartialEq)]
pub struct Claim {
    /// The value of LIMIT.
    pub count: usize,
    /// The quoted columns of the primary key.
    key: Vec<String>,
    hints: RewrittenStatement,
    /// The text up to the table's name.
    select_list: RewrittenStatement,
    table: RewrittenStatement,
    condition: RewrittenStatement,
    order: RewrittenStatement,
    locking_clause: RewrittenStatement,
}

fn join_parts(parts: &[&RewrittenStatement]) -> RewrittenStatement {
    let mut written = RewrittenStatement::default();
    for part in parts {
        written.push_sql(&part.sql);
        written.push_sql(" ");
        written.parameters.extend_from_slice(&part.parameters);
    }
    written
}

fn plain_sql(sql: impl Into<Vec<u8>>) -> RewrittenStatement {
    RewrittenStatement {
        sql: sql.into(),
        parameters: Vec::new(),
    }
}

impl Claim {
    /// Returns the query for the keys of the first `count` matching rows, which locks nothing.
    pub fn candidates(&self, count: usize) -> RewrittenStatement {
        join_parts(&[
            &self.hints,
            &plain_sql(format!("SELECT {} FROM", self.key.join(", "))),
            &self.table,
            &plain_sql("WHERE"),
            &self.condition,
            &self.order,
            &plain_sql(format!("LIMIT {count}")),
        ])
    }

    /// Returns the client's query for the row with a key, which is given as literals. Without a
    /// key, the query returns no row.
    ///
    /// For a list of keys, a server may scan an index and lock rows that it does not return.
    pub fn row(&self, key: Option<&[String]>) -> RewrittenStatement {
        let selection: String = match key {
            Some(values) => {
                let pairs = self.key.iter().zip(values);
                pairs
                    .map(|(column, value)| format!("{column} = {value} AND "))
                    .collect()
            }
            None => "FALSE AND".to_owned(),
        };
        join_parts(&[
            &self.hints,
            &self.select_list,
            &self.table,
            &plain_sql(format!("WHERE {selection}")),
            &self.condition,
            &self.locking_clause,
        ])
    }
}

impl Planner {
    /// Returns the steps of a query that [`Self::plan`] has rejected because it claims rows.
    ///
    /// # Errors
    ///
    /// Fails if the statement is malformed.
    pub fn claim(
        &self,
        sql: &[u8],
        parameters: &[Value],
        context: &Context,
    ) -> Result<Option<Claim>, Rejection> {
        self.with_request(sql, parameters, context, |request| {
            Ok(match self.cache.parse(request.lexed).as_deref() {
                Ok(Statement::Query(query)) => request.claim(query),
                _ => None,
            })
        })
    }
}

impl PlanRequest<'_> {
    /// Returns `None` unless a query claims plain rows of one sharded table with a primary key.
    pub(in crate::planner) fn claim(&self, query: &Query) -> Option<Claim> {
        let lexed = self.lexed;
        let limit = query.limit.filter(|limit| limit.offset.is_none())?;
        let skips_locked = (limit.count..query.span.to)
            .any(|index| lexed.token_is(index, "LOCKED") && lexed.follows(index, &["SKIP"]));
        let QueryBody::Select(select) = &query.first else {
            return None;
        };
        let Some(TableSource::Table { name, alias }) = select.from else {
            return None;
        };

        // Only index hints may follow the table, because they are dropped.
        let table_start = name.database.unwrap_or(name.name);
        let table_end = alias.unwrap_or(name.name) + 1;
        let is_plain_table = table_end == select.condition_position
            || lexed.token_is_any(table_end, &["USE", "FORCE", "IGNORE"]);
        if !skips_locked
            || self.context.locks_as_written
            || self.explains
            || self.effects.needs_primary()
            || self.effects.sets_variables
            || !is_plain_table
            || !lexed.follows(limit.count, &["LIMIT"])
            || !self.selects_plain_rows(query, select)
        {
            return None;
        }

        self.sharded_table(name)?;
        let count = self.constants().token_value(limit.count)?.as_integer()?;
        // A server also marks the columns of a unique index as primary if there is no such key.
        let (_, definition) = self.name_resolver().table_location(name);
        let table = definition.filter(|table| table.names.contains("primary"))?;
        let key_columns = table
            .columns
            .iter()
            .filter(|column| column.is_in_primary_key);
        let key: Vec<String> = key_columns
            .map(|column| quote_identifier(&column.name))
            .collect();

        let copy = |from, to| {
            let mut written = RewrittenStatement::default();
            self.copy_tokens(Span { from, to }, Vec::new(), &mut written);
            written
        };
        let condition = select
            .condition
            .as_ref()
            .map_or(plain_sql("TRUE"), |condition| {
                join_parts(&[
                    &plain_sql("("),
                    &copy(condition.span.from, condition.span.to),
                    &plain_sql(")"),
                ])
            });

        Some(Claim {
            count: usize::try_from(count).ok()?,
            key,
            hints: self.start_with_hints(),
            select_list: copy(query.span.from, table_start),
            table: copy(table_start, table_end),
            condition,
            order: copy(select.end, limit.count - 1),
            locking_clause: copy(limit.count + 1, query.span.to),
        })
    }

    /// Returns whether each result row is one row of the table, and the order does not refer to the
    /// select list.
    fn selects_plain_rows(&self, query: &Query, select: &Select) -> bool {
        let lexed = self.lexed;
        let is_alias = |token: usize| {
            let mut aliases = select.items.iter().filter_map(|item| item.alias);
            aliases.any(|alias| {
                lexed
                    .unquoted_name(alias)
                    .eq_ignore_ascii_case(&lexed.unquoted_name(token))
            })
        };
        let uses_select_list = |OrderItem { value, .. }: &OrderItem| {
            matches!(value.kind, ExpressionKind::Constant(_))
                || (value.span.from..value.span.to)
                    .any(|token| !lexed.follows(token, &["."]) && is_alias(token))
        };
        let aggregates = select.items.iter().any(|item| {
            matches!(&item.value, ItemValue::Expression(value) if has_aggregate(lexed, value))
        });

        query.with.is_empty()
            && query.further_operands.is_empty()
            && select.distinct.is_none()
            && select.group.is_empty()
            && select.having.is_none()
            && !select.calc_found_rows
            && !select.has_windows(query)
            && !aggregates
            && !query.order.iter().any(uses_select_list)
    }
}
