//! The reads that make a rejected write possible. The session runs them in the write's transaction.

use super::portable::{CLOCK_FUNCTIONS, portable_columns};
use super::subquery::Destination;
use super::{Analysis, Subquery, rebase};
use crate::names::{Role, Trace};
use crate::planner::{Planner, Request};
use crate::rewrite::Written;
use crate::schema::Class;
use crate::syntax::{Expression, ExpressionKind, Filter, Insert, Source, Span, Statement};
use crate::{Action, Context, Part, Plan, Rejection, Value};

/// The number that denotes the first shard. All numbers have the same length and column type.
const FIRST_SHARD: usize = 1_000_000;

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
        let part = value.parse::<usize>().ok()?.checked_sub(FIRST_SHARD)?;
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
                Statement::Insert(insert) => request.clock_key(insert).map(WriteStep::Value),
                Statement::Update(update) => {
                    request.limited_write(&update.source, update.source_span, &update.filter)
                }
                Statement::Delete(delete) if delete.returning.is_none() => {
                    request.limited_write(&delete.source, delete.source_span, &delete.filter)
                }
                _ => None,
            };
            Ok(step.or_else(|| request.write_subquery(&statement).map(WriteStep::Value)))
        })
    }
}

impl<'s> Request<'s> {
    /// Plans a statement that was derived from this one, with references to the client's parameters.
    fn plan_derived(&self, written: &Written) -> Option<Plan> {
        let mut plan = self
            .planner
            .plan(&written.sql, &written.values(self.parameters), self.context)
            .ok()?;
        for part in parts_mut(&mut plan)? {
            rebase(&mut part.parameters, &written.parameters);
        }
        Some(plan)
    }

    fn limited_write(
        &self,
        source: &Source,
        source_span: Span,
        filter: &Filter,
    ) -> Option<WriteStep> {
        let limit = filter
            .limit
            .filter(|limit| limit.offset.is_none() && matches!(source, Source::Table { .. }))?;

        let mut unlimited = self.hinted();
        self.copy(
            Span {
                from: 0,
                to: limit.count - 1,
            },
            Vec::new(),
            &mut unlimited,
        );
        let mut write = self.plan_derived(&unlimited)?;

        let start = format!("SELECT {FIRST_SHARD}");
        let mut query = self.hinted();
        query.push(format!("{start} AS diwan_shard FROM "));
        self.copy(source_span, Vec::new(), &mut query);
        query.push(" ");
        self.copy(filter.span, Vec::new(), &mut query);
        query.push(" FOR UPDATE");
        let mut selection = self.plan_derived(&query)?;

        // Both statements have the same table and condition, so their parts correspond.
        let counts = vec![0; parts_mut(&mut write)?.len()];
        let reads = parts_mut(&mut selection).filter(|reads| reads.len() == counts.len())?;
        for (number, read) in (FIRST_SHARD..).zip(reads) {
            let rest = read.sql.strip_prefix(start.as_bytes())?;
            read.sql = [format!("SELECT {number}").as_bytes(), rest].concat();
        }
        Some(WriteStep::Limit(Box::new(LimitedWrite {
            selection,
            write,
            counts,
        })))
    }

    /// Returns the query for a shard key that an INSERT computes from the current time.
    fn clock_key(&self, insert: &Insert) -> Option<Subquery> {
        let lexed = self.lexed;
        let Source::Table { name, .. } = insert.target else {
            return None;
        };
        let table = self.names().place(name).1?;
        let given = self.given_columns(insert, Some(table))?;
        let rows = insert.value_rows()?;

        let is_clock = |value: &&&Expression| {
            (value.span.from..value.span.to)
                .any(|at| lexed.is_any(at, CLOCK_FUNCTIONS) || lexed.is(at, "SYSDATE"))
                && portable_columns(lexed, value, &["SYSDATE"])
                    .is_some_and(|columns| columns.is_empty())
        };
        let content = |span: Span| {
            let mut written = Written::default();
            self.copy(span, Vec::new(), &mut written);
            (written.values(self.parameters), written.sql)
        };

        self.sharded_table(name)?
            .key_columns()
            .into_iter()
            .find_map(|key| {
                let position = given.iter().position(|column| column == key)?;
                let values = rows.iter().filter_map(|row| row.get(position));
                let mut spans: Vec<Span> =
                    values.filter(is_clock).map(|value| value.span).collect();
                let first = content(*spans.first()?);
                spans.retain(|span| content(*span) == first);

                // The cast rounds the value as the column does.
                let (before, after) = match table.column(key)?.class {
                    Class::Time {
                        has_clock: true,
                        digits,
                    } => ("CAST(", format!(" AS DATETIME({digits}))")),
                    Class::Time { .. } => ("CAST(", " AS DATE)".to_owned()),
                    Class::Integer { .. } => ("CAST(", " AS SIGNED)".to_owned()),
                    _ => ("CONCAT(", ")".to_owned()),
                };
                let mut query = Written::default();
                query.push(format!("SELECT {before}"));
                self.copy(spans[0], Vec::new(), &mut query);
                query.push(after);
                Some(self.key_subquery(query, &spans))
            })
    }

    /// Returns the outermost uncorrelated subquery in the conditions or values of a write.
    fn write_subquery(&self, statement: &'s Statement) -> Option<Subquery> {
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

        let mut names = self.names();
        names.trace = Some(Trace::default());
        let block = names.block(None, Role::Top);
        names.source(source, block, false);
        names.condition(condition, block);
        for value in &values {
            names.expression(value, block);
        }

        let trace = names.trace.take()?;
        let analysis = Analysis {
            request: self,
            query: trace.queries.first()?.0,
            names,
            trace,
        };
        let queries = analysis.trace.queries.iter().take(super::FRAGMENTS_MAX);
        queries.filter(|(_, role)| *role == Role::Expression).find_map(|(query, _)| {
            let is_stored = values.iter().any(|value| matches!(&value.kind, ExpressionKind::Query(own) if own.span == query.span));
            analysis.replaceable(query, if is_stored { Destination::Column } else { Destination::Write })
        })
    }
}
