//! Planning of the queries that the shards cannot answer independently.
//!
//! # Design
//!
//! The proxy has no SQL engine of its own. It copies the rows that a query needs into temporary
//! tables on one server, which then runs the query with its own collations, types and functions.
//!
//! - `subquery.rs` replaces an uncorrelated subquery in a condition with its value, after which the
//!   shards can often run the query themselves.
//! - A subquery that groups or limits its rows becomes one fragment if the shards can answer it.
//! - Every other occurrence of a table becomes one fragment, with the columns that the query names.
//!   `filters.rs` finds the conditions and join keys that reduce its rows. The query keeps those
//!   conditions, so a fragment may contain more rows than are needed.
//! - `derived.rs` first moves conditions and limits into derived tables, and `pages.rs` applies a
//!   LIMIT to the first table of a join.
//! - `claims.rs` lets a query with `SKIP LOCKED` lock only the rows that it returns.
//! - A write never runs on copies. `writes.rs` plans the reads after which the shards can run it.

mod claims;
mod columns;
mod counts;
mod derived;
mod filters;
mod json;
mod pages;
mod portable;
mod subquery;
mod tables;
mod writes;

use super::{PlanRequest, Planner};
use crate::names::{AnalysisTrace, BlockRole, MemberKind, NameResolver, TableLocation};
use crate::rewrite::{Edit, EditPart, Rewriter, RewrittenStatement};
use crate::schema::FunctionEffect;
use crate::syntax::{Query, Span, Statement};
use crate::{Argument, CatalogRead, Context, FoundRows, Part, Rejection, Value};
pub use claims::Claim;
pub use json::json_expression;
pub use subquery::{Subquery, is_invalid_date};
pub use writes::{LimitedWrite, WriteStep};

/// Maximum number of temporary tables of one query, which is also MySQL's limit for a join.
const FRAGMENTS_MAX: usize = 61;

/// Maximum size of a query after its common table expressions have been repeated, in bytes.
const EXPANDED_BYTES_MAX: usize = 16 << 20;

/// The plan of a query that runs on copies of its rows.
#[derive(Clone, Debug, PartialEq)]
pub struct Federation {
    /// The temporary tables, in the order in which they must be filled.
    pub fragments: Vec<Fragment>,
    /// The query on the temporary tables, and the data source that holds them.
    pub query: Part,
    /// The query on real tables of that data source, if it has them all. Preparing it detects
    /// errors early and yields the exact names of the result columns.
    pub describe: Option<Vec<u8>>,
    /// The source of the value of FOUND_ROWS().
    pub found_rows: FoundRows,
    /// Whether the query assigns user variables.
    pub sets_variables: bool,
    /// Whether the query also reads real tables, through a stored function or a view. It cannot see
    /// the session's uncommitted changes in those.
    pub reads_real_tables: bool,
    /// Whether the client wants the plan instead of the result.
    pub explains: bool,
}

/// A temporary table of a federation.
#[derive(Clone, Debug, PartialEq)]
pub struct Fragment {
    /// Name of the temporary table.
    pub table: String,
    /// Logical name of the table whose rows it holds. Empty for a subquery.
    pub origin: String,
    /// The statement that creates the table.
    pub create: RewrittenStatement,
    /// The rows to insert.
    pub rows: FragmentRows,
}

/// The source of a fragment's rows. Its queries use logical names and must be planned.
#[derive(Clone, Debug, PartialEq)]
pub enum FragmentRows {
    /// The result of a subquery. Its `create` contains the client's text, and so needs the
    /// session's character set and SQL mode. All other `create` statements are UTF-8.
    Subquery(RewrittenStatement),
    /// Rows of one table.
    Table {
        /// A query that ends with a WHERE clause, to which conditions can be added with AND.
        query: RewrittenStatement,
        /// The values to which a join restricts one column.
        keys: Option<JoinKeys>,
        /// The ORDER BY and LIMIT clauses to append, if the query needs only one page of the rows.
        page: Option<Vec<u8>>,
        /// The quoted names of the columns that receive the values, separated by commas.
        columns: String,
        /// Whether the rows have TIMESTAMP values, which the query returns in UTC.
        has_timestamps: bool,
    },
    /// Rows of a view of `information_schema`.
    Catalog(CatalogRead),
}

/// The values that a column must have in order to join with an earlier fragment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinKeys {
    /// The quoted name of the column.
    pub column: String,
    /// The query on the earlier fragment that returns the values.
    pub query: String,
}

/// A query with its resolved names.
struct QueryAnalysis<'r, 's> {
    request: &'r PlanRequest<'s>,
    query: &'s Query,
    names: NameResolver<'s, 's>,
    trace: AnalysisTrace<'s>,
}

/// Replaces the arguments that refer to a rewritten statement with those of the original.
pub(super) fn rebase_arguments(arguments: &mut [Argument], original: &[Argument]) {
    for argument in arguments {
        if let Argument::Client(index) = *argument {
            *argument = original
                .get(index)
                .cloned()
                .unwrap_or(Argument::New(Value::Null));
        }
    }
}

impl Planner {
    /// Plans a query as a federation, or returns `None` if the statement is not a plain read.
    /// Unless `uses_subqueries` is set, each fragment is a single table.
    ///
    /// # Errors
    ///
    /// Fails if the statement is malformed or has too many tables.
    pub fn federate(
        &self,
        sql: &[u8],
        parameters: &[Value],
        context: &Context,
        uses_subqueries: bool,
    ) -> Result<Option<Federation>, Rejection> {
        // The statement that is being planned, if it is not the client's.
        let mut rewritten: Option<RewrittenStatement> = None;
        loop {
            let (sql, values) = match &rewritten {
                Some(rewritten) => (&rewritten.sql[..], rewritten.values(parameters)),
                None => (sql, parameters.to_vec()),
            };

            // The inner `Err` carries a rewritten statement, which the next iteration plans
            // instead.
            let step = self.with_analysis(sql, &values, context, |analysis| {
                analysis.request.reject_side_effects()?;
                match analysis
                    .expand_common_table()?
                    .or_else(|| analysis.push_down())
                {
                    Some(expanded) => Ok(Err(expanded)),
                    None => analysis.build_federation(uses_subqueries).map(Ok),
                }
            })?;

            match (step, &rewritten) {
                (None, _) => return Ok(None),
                (Some(Ok(federation)), None) => return Ok(Some(federation)),
                (Some(Ok(federation)), Some(rewritten)) => {
                    // The placeholders of a rewritten statement must refer to the client's
                    // parameters.
                    return Ok(Some(
                        federation.with_rebased_arguments(&rewritten.parameters),
                    ));
                }
                (Some(Err(mut expanded)), _) => {
                    rewritten.iter().for_each(|rewritten| {
                        rebase_arguments(&mut expanded.parameters, &rewritten.parameters)
                    });
                    rewritten = Some(expanded);
                }
            }
        }
    }

    /// Calls `action` if the statement is a read without locks, or an EXPLAIN of one.
    fn with_analysis<T>(
        &self,
        sql: &[u8],
        parameters: &[Value],
        context: &Context,
        action: impl FnOnce(&QueryAnalysis<'_, '_>) -> Result<T, Rejection>,
    ) -> Result<Option<T>, Rejection> {
        self.with_request(sql, parameters, context, |request| {
            let Ok(statement) = self.cache.parse(request.lexed) else {
                return Ok(None);
            };

            if let Some(rewritten) = request.equivalent_statement(&statement) {
                return self.with_analysis(&rewritten.sql, parameters, context, action);
            }

            let (inner, explains) = match &*statement {
                Statement::Explain(inner) => (&**inner, true),
                other => (other, false),
            };
            let Statement::Query(query) = inner else {
                return Ok(None);
            };

            let request = &PlanRequest {
                explains,
                ..*request
            };

            let mut names = request.name_resolver();
            names.trace = Some(AnalysisTrace::default());
            names.analyze_query(query, None, BlockRole::Top);
            let trace = names.trace.take().unwrap_or_default();

            // A query on copies can neither lock rows, nor keep state on a connection, nor follow a
            // hint.
            let has_locks = request.effects.uses_named_lock
                || trace.queries.iter().any(|(query, _)| query.locks);
            if has_locks || request.effects.sets_last_id || request.hinted_source().is_some() {
                return Ok(None);
            }

            action(&QueryAnalysis {
                request,
                query,
                names,
                trace,
            })
            .map(Some)
        })
    }

    /// Returns the tables of a query that the schema does not list, which may be temporary ones.
    pub fn unknown_tables(&self, sql: &[u8], context: &Context) -> Vec<(Part, String)> {
        let tables = self.with_analysis(sql, &[], context, |analysis| {
            let names = &analysis.names;
            let unknown = names.members.iter().filter_map(|member| match member.kind {
                MemberKind::Table {
                    name,
                    columns: None,
                    location: place,
                    ..
                } if !names.is_in_other_database(name) && !place.is_sharded() => {
                    Some(names.lexed.unquoted_name(name.name))
                }
                _ => None,
            });

            let describe = |name: String| {
                let mut written = RewrittenStatement::default();
                written.push_sql(format!(
                    "SHOW FULL COLUMNS FROM {}",
                    crate::rewrite::quote_identifier(&name)
                ));
                (
                    analysis
                        .request
                        .new_part(self.rules.default_source, written),
                    name,
                )
            };
            Ok(unknown.map(describe).collect())
        });

        tables.ok().flatten().unwrap_or_default()
    }
}

impl Federation {
    fn with_rebased_arguments(mut self, original: &[Argument]) -> Self {
        rebase_arguments(&mut self.query.parameters, original);
        for fragment in &mut self.fragments {
            rebase_arguments(&mut fragment.create.parameters, original);
            if let FragmentRows::Subquery(query) | FragmentRows::Table { query, .. } =
                &mut fragment.rows
            {
                rebase_arguments(&mut query.parameters, original);
            }
        }
        self
    }
}

fn fragment_name(index: usize) -> String {
    format!("diwan_fragment_{index}")
}

fn too_many_tables_error() -> Rejection {
    Rejection::unsupported(
        format!("the query needs more than {FRAGMENTS_MAX} temporary tables"),
        "Split it into smaller queries",
    )
}

impl PlanRequest<'_> {
    /// Returns the start of a statement that has the client's routing hints.
    pub(super) fn start_with_hints(&self) -> RewrittenStatement {
        let lexed = self.lexed;
        let mut written = RewrittenStatement::default();
        for hint in &lexed.hints {
            written.push_sql(&lexed.sql[hint.clone()]);
        }
        written
    }

    /// Appends the tokens of `span` to `written`, with these edits.
    fn copy_tokens(&self, span: Span, edits: Vec<Edit>, written: &mut RewrittenStatement) {
        let lexed = self.lexed;
        let rewriter = Rewriter::new(lexed, Vec::new(), edits);
        rewriter.write_range(lexed.byte_range(span.from, span.to), &|_| None, written);
    }
}

impl QueryAnalysis<'_, '_> {
    /// Gives one reference to a common table expression its own copy of the definition, if it has
    /// several. MySQL cannot open a temporary table twice in one query.
    fn expand_common_table(&self) -> Result<Option<RewrittenStatement>, Rejection> {
        let lexed = self.request.lexed;
        // The reference of a recursive table to itself does not count.
        let reads = self
            .trace
            .common_reads
            .iter()
            .filter(|read| !read.definition.contains(read.at));

        let read_count = |definition: Span| {
            reads
                .clone()
                .filter(|read| read.definition == definition)
                .count()
        };

        let repeated_read = reads.clone().rfind(|read| read_count(read.definition) > 1);
        let Some(read) = repeated_read.filter(|_| !self.request.planner.is_mariadb) else {
            return Ok(None);
        };
        if self.trace.common_reads.len() > 2 * FRAGMENTS_MAX || lexed.end > EXPANDED_BYTES_MAX {
            return Err(too_many_tables_error());
        }

        // Replace `t` by `(WITH t AS (...) SELECT * FROM t) t`.
        let name_range = lexed.byte_range(read.at, read.at + 1);
        let mut replacement = vec![
            EditPart::Text(
                if read.is_recursive {
                    "(WITH RECURSIVE "
                } else {
                    "(WITH "
                }
                .to_owned(),
            ),
            EditPart::Copy(lexed.byte_range(read.definition.from, read.definition.to)),
            EditPart::Text(" SELECT * FROM ".to_owned()),
            EditPart::Copy(name_range.clone()),
            EditPart::Text(") ".to_owned()),
        ];
        replacement.extend((!read.has_alias).then(|| EditPart::Copy(name_range.clone())));

        let mut written = self.request.start_with_hints();
        let whole_statement = Span {
            from: 0,
            to: lexed.tokens.len(),
        };
        self.request.copy_tokens(
            whole_statement,
            vec![Edit {
                range: name_range,
                replacement,
            }],
            &mut written,
        );
        Ok(Some(written))
    }

    /// Returns the data source of the views that cannot be copied, if the query has any.
    fn required_source(&self) -> Result<Option<usize>, Rejection> {
        let mut required = None;
        for (member, from_member) in self.names.members.iter().enumerate() {
            if let MemberKind::Table {
                location: TableLocation::Single(source),
                ..
            } = from_member.kind
                && self.uses_quotient(member)
                && *required.get_or_insert(source) != source
            {
                return Err(Rejection::unsupported(
                    "the query computes with quotients from views in different data sources, which a copy would round",
                    "Divide in the query instead of the views",
                ));
            }
        }

        Ok(required)
    }

    /// Plans the federation: chooses the data source that runs the query, creates a fragment for
    /// each table or reducing subquery, and rewrites the query to read those.
    fn build_federation(&self, uses_subqueries: bool) -> Result<Federation, Rejection> {
        let request = self.request;
        let lexed = self.request.lexed;
        let query_range = lexed.byte_range(self.query.span.from, self.query.span.to);
        let required_source = self.required_source()?;
        // Prefer a data source that has all real tables, because it can describe the result
        // exactly.
        let described = request.rewrite_for_any_shard(self.query, query_range, required_source)?;

        let source = described
            .as_ref()
            .map(|(source, _)| *source)
            .or(required_source)
            .or(request.function_source())
            .unwrap_or_else(|| request.available_source(request.rules.default_source));
        request.require_functions(&request.rules.sources[source])?;

        let mut fragments = Vec::new();
        let mut edits = request.session_edits()?;
        // The subqueries that are fragments, each with its table.
        let mut replaced_subqueries: Vec<(&Query, String)> = Vec::new();
        // A subquery inside a replaced one is already part of that fragment.
        for &(query, role) in self.trace.queries.iter().filter(|_| uses_subqueries) {
            let table = fragment_name(fragments.len());
            if !replaced_subqueries
                .iter()
                .any(|(outer, _)| outer.span.contains(query.span.from))
                && let Some(fragment) = self.subquery_fragment(query, role, source, &table)?
            {
                edits.push(Edit::replace(
                    lexed.byte_range(query.span.from, query.span.to),
                    format!("SELECT * FROM {table}"),
                ));
                replaced_subqueries.push((query, table));
                fragments.push(fragment);
            }
        }

        self.table_fragments(source, &replaced_subqueries, &mut fragments, &mut edits)?;
        if fragments.len() > FRAGMENTS_MAX {
            return Err(too_many_tables_error());
        }

        // A rewritten select item needs an alias to keep the column name that the client expects.
        let is_rewritten = |span: Span| {
            let bytes = lexed.byte_range(span.from, span.to);
            edits.iter().any(|edit| bytes.contains(&edit.range.start))
        };
        let alias_edits = request.alias_edits_where(self.query, &is_rewritten);
        // A title inside a replaced branch of a UNION would be appended to its replacement.
        let is_kept = |start: &usize| {
            !replaced_subqueries.iter().any(|(query, _)| {
                lexed
                    .byte_range(query.span.from, query.span.to)
                    .contains(start)
            })
        };
        edits.extend(
            alias_edits
                .into_iter()
                .filter(|(start, _)| is_kept(start))
                .map(|(_, edit)| edit),
        );

        let mut written = RewrittenStatement::default();
        self.request
            .copy_tokens(self.query.span, edits, &mut written);
        let has_temporary = request.context.temporary.is_some();
        Ok(Federation {
            fragments,
            query: request.new_part(source, written),
            describe: described
                .filter(|_| !has_temporary)
                .map(|(_, written)| written.sql),
            found_rows: request.found_rows_source(self.query),
            sets_variables: request.effects.sets_variables,
            reads_real_tables: required_source.is_some()
                || request.effects.function_effect == FunctionEffect::Reads,
            explains: request.explains,
        })
    }
}
