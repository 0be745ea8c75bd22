//! The reads that make a rejected write possible. The session runs them in the write's transaction.

use super::portable::{CLOCK_FUNCTIONS, portable_columns};
use super::subquery::ValueDestination;
use super::{QueryAnalysis, Subquery};
use crate::names::{AnalysisTrace, BlockRole};
use crate::planner::{PlanRequest, Planner};
use crate::rewrite::RewrittenStatement;
use crate::schema::TypeClass;
use crate::syntax::{Expression, ExpressionKind, Insert, RowFilter, Span, Statement, TableSource};
use crate::{Action, Context, Part, Plan, Rejection, Value};

/// The number that denotes the first shard. All numbers have the same length and column type.
const FIRST_SHARD_NUMBER: usize = 1_000_000;

/// A read that must precede a write.
#[derive(Clone, Debug, PartialEq)]
pub enum WriteStep {
    /// A value to read and substitute, after which the statement is planned again.
    Value(Subquery),
    /// The division of a LIMIT among the shards.
    Limit(Box<LimitedWrite>),
}

/// An UPDATE or DELETE with LIMIT across shards.
#[derive(Clone, Debug, PartialEq)]
pub struct LimitedWrite {
    /// A query that locks the rows to change, and returns a number for the shard of each.
    pub selection: Plan,
    /// The statement without its LIMIT.
    write: Plan,
    /// The number of selected rows in each part of `write`.
    counts: Vec<u64>,
}

fn parts_mut(plan: &mut Plan) -> Option<&mut Vec<Part>> {
    match &mut plan.action {
        Action::Run { parts, .. } => Some(parts),
        Action::Session(_) => None,
    }
}

impl LimitedWrite {
    /// Counts a row of the selection. Returns `None` if its value does not denote a shard.
    #[must_use]
    pub fn count_row(&mut self, value: &str) -> Option<()> {
        let part = value
            .parse::<usize>()
            .ok()?
            .checked_sub(FIRST_SHARD_NUMBER)?;
        *self.counts.get_mut(part)? += 1;
        Some(())
    }

    /// Returns the plan in which each shard changes as many rows as were selected there.
    pub fn into_plan(mut self) -> Plan {
        // Without any row, one shard still validates the statement.
        if self.counts.iter().all(|&count| count == 0) {
            self.counts.truncate(1);
        }
        let keeps_empty = self.counts.len() == 1;

        if let Some(parts) = parts_mut(&mut self.write) {
            for (mut part, count) in std::mem::take(parts).into_iter().zip(self.counts) {
                if count > 0 || keeps_empty {
                    part.sql.extend(format!(" LIMIT {count}").bytes());
                    parts.push(part);
                }
            }
        }
        self.write
    }
}

impl Planner {
    /// Returns the next read for a write that [`Self::plan`] has rejected, if one could help.
    ///
    /// # Errors
    ///
    /// Fails if the statement is malformed.
    pub fn write_step(
        &self,
        sql: &[u8],
        parameters: &[Value],
        context: &Context,
    ) -> Result<Option<WriteStep>, Rejection> {
        self.with_request(sql, parameters, context, |request| {
            let Ok(statement) = self.cache.parse(request.lexed) else {
                return Ok(None);
            };

            if request.effects.sets_variables || request.effects.uses_named_lock {
                return Ok(None);
            }

            let step = match &*statement {
                Statement::Insert(insert) => {
                    request.clock_key_subquery(insert).map(WriteStep::Value)
                }
                Statement::Update(update) => {
                    request.plan_limited_write(&update.source, update.source_span, &update.filter)
                }
                Statement::Delete(delete) if delete.returning.is_none() => {
                    request.plan_limited_write(&delete.source, delete.source_span, &delete.filter)
                }
                _ => None,
            };
            Ok(step.or_else(|| {
                request
                    .replaceable_write_subquery(&statement)
                    .map(WriteStep::Value)
            }))
        })
    }
}

impl<'s> PlanRequest<'s> {
    /// Plans an UPDATE or DELETE with LIMIT across shards in two steps. A locking query first finds
    /// out how many of the rows each shard has, and the write then runs with those limits.
    fn plan_limited_write(
        &self,
        source: &TableSource,
        source_span: Span,
        filter: &RowFilter,
    ) -> Option<WriteStep> {
        let limit = filter.limit.filter(|limit| {
            limit.offset.is_none() && matches!(source, TableSource::Table { .. })
        })?;

        // The write is the statement up to the keyword LIMIT.
        let mut unlimited = self.start_with_hints();
        self.copy_tokens(
            Span {
                from: 0,
                to: limit.count - 1,
            },
            Vec::new(),
            &mut unlimited,
        );
        let mut write = self.plan_derived(&unlimited).ok()?;

        let select_prefix = format!("SELECT {FIRST_SHARD_NUMBER}");
        let mut query = self.start_with_hints();
        query.push_sql(format!("{select_prefix} AS diwan_shard FROM "));
        self.copy_tokens(source_span, Vec::new(), &mut query);
        query.push_sql(" ");
        self.copy_tokens(filter.span, Vec::new(), &mut query);
        query.push_sql(" FOR UPDATE");
        let mut selection = self.plan_derived(&query).ok()?;

        // Both statements have the same table and condition, so their parts correspond.
        let counts = vec![0; parts_mut(&mut write)?.len()];
        let reads = parts_mut(&mut selection).filter(|reads| reads.len() == counts.len())?;
        // Make each part of the query return its own number.
        for (number, read) in (FIRST_SHARD_NUMBER..).zip(reads) {
            let rest = read.sql.strip_prefix(select_prefix.as_bytes())?;
            read.sql = [format!("SELECT {number}").as_bytes(), rest].concat();
        }

        Some(WriteStep::Limit(Box::new(LimitedWrite {
            selection,
            write,
            counts,
        })))
    }

    /// Returns the query for a shard key that an INSERT computes from the current time.
    fn clock_key_subquery(&self, insert: &Insert) -> Option<Subquery> {
        let lexed = self.lexed;
        let TableSource::Table { name, .. } = insert.target else {
            return None;
        };
        let table = self.name_resolver().table_location(name).1?;
        let given_columns = self.given_columns(insert, Some(table))?;
        let rows = insert.value_rows()?;

        // The value must depend on the clock, but on no column and on no state of a server.
        let reads_clock = |value: &&&Expression| {
            (value.span.from..value.span.to).any(|index| {
                lexed.token_is_any(index, CLOCK_FUNCTIONS) || lexed.token_is(index, "SYSDATE")
            }) && portable_columns(lexed, value, &["SYSDATE"])
                .is_some_and(|columns| columns.is_empty())
        };

        let expression_text = |span: Span| {
            let mut written = RewrittenStatement::default();
            self.copy_tokens(span, Vec::new(), &mut written);
            (written.values(self.parameters), written.sql)
        };

        self.sharded_table(name)?
            .routing_columns()
            .into_iter()
            .find_map(|key| {
                let position = given_columns.iter().position(|column| column == key)?;
                let values = rows.iter().filter_map(|row| row.get(position));
                let mut spans: Vec<Span> =
                    values.filter(reads_clock).map(|value| value.span).collect();
                // One query replaces all rows that have the same expression as the first.
                let first_expression = expression_text(*spans.first()?);
                spans.retain(|span| expression_text(*span) == first_expression);

                // The cast rounds the value as the column does.
                let (prefix, suffix) = match table.column(key)?.class {
                    TypeClass::Time {
                        has_clock: true,
                        digits,
                    } => ("CAST(", format!(" AS DATETIME({digits}))")),
                    TypeClass::Time { .. } => ("CAST(", " AS DATE)".to_owned()),
                    TypeClass::Integer { .. } => ("CAST(", " AS SIGNED)".to_owned()),
                    _ => ("CONCAT(", ")".to_owned()),
                };

                let mut query = RewrittenStatement::default();
                query.push_sql(format!("SELECT {prefix}"));
                self.copy_tokens(spans[0], Vec::new(), &mut query);
                query.push_sql(suffix);
                Some(self.key_subquery(query, &spans))
            })
    }

    /// Returns the outermost uncorrelated subquery in the conditions or values of a write.
    fn replaceable_write_subquery(&self, statement: &'s Statement) -> Option<Subquery> {
        let (source, condition, values): (_, _, Vec<&Expression>) = match statement {
            Statement::Insert(insert) => (&insert.target, None, insert.value_rows()?.concat()),
            Statement::Update(update) => (
                &update.source,
                update.filter.condition.as_ref(),
                update.set.iter().map(|(_, value)| value).collect(),
            ),
            Statement::Delete(delete) => {
                (&delete.source, delete.filter.condition.as_ref(), Vec::new())
            }
            _ => return None,
        };

        let mut names = self.name_resolver();
        names.trace = Some(AnalysisTrace::default());
        let block = names.add_block(None, BlockRole::Top);
        names.analyze_source(source, block, false);
        names.analyze_where(condition, block);
        for value in &values {
            names.analyze_expression(value, block);
        }

        let trace = names.trace.take()?;
        let analysis = QueryAnalysis {
            request: self,
            query: trace.queries.first()?.0,
            names,
            trace,
        };

        let queries = analysis.trace.queries.iter().take(super::FRAGMENTS_MAX);
        queries.filter(|(_, role)| *role == BlockRole::Expression).find_map(|(query, _)| {
            let is_stored = values.iter().any(|value| matches!(&value.kind, ExpressionKind::Query(subquery) if subquery.span == query.span));
            analysis.replaceable_subquery(query, if is_stored { ValueDestination::Column } else { ValueDestination::Write })
        })
    }
}
