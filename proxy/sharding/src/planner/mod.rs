//! The planner, which turns a statement into an execution plan.

mod cache;
mod change;
mod connection_state;
mod define;
mod definition_checks;
mod derived_plans;
mod dynamic_sql;
mod effects;
mod federation;
mod forecast;
mod functions;
mod insert;
mod insert_keys;
mod inspect;
mod keys;
mod new_tables;
mod qualifiers;
mod query;
mod select;
mod sequences;
mod shard_selection;
mod stored_keys;
mod union;
mod unparsed;

use std::sync::Arc;

use parking_lot::RwLock;

use crate::hint::Hint;
use crate::lexer::Lexed;
use crate::merge::RowMerge;
use crate::names::{NameResolver, TableLocation};
use crate::rewrite::RewrittenStatement;
use crate::route_template::RouteTemplates;
use crate::rules::{Options, Rules};
use crate::schema::{FunctionEffect, Schema};
use crate::syntax::{self, Statement, TableName};
use crate::{
    Access, Action, CatalogRead, CatalogRows, Command, Context, FoundRows, LastId, LogicalNames,
    MOVE_TABLE_PREFIX, Merge, Part, Plan, Prepared, Rejection, Value,
};
use cache::StatementCache;
pub use connection_state::ConnectionState;
use effects::SessionEffects;
pub use federation::{
    Claim, Federation, Fragment, FragmentRows, JoinKeys, LimitedWrite, Subquery, WriteStep,
    is_invalid_date, json_expression,
};
pub use forecast::Forecast;
pub use keys::{Keys, Worker};
pub use qualifiers::Qualifier;
pub(crate) use qualifiers::statement_tables;
use sequences::Sequences;
pub use sequences::{SEQUENCE_EXHAUSTED, SEQUENCE_EXHAUSTED_STATE, SequenceDemand};

/// Statement planner, shared by all sessions of a logical database.
#[derive(Debug)]
pub struct Planner {
    pub(crate) rules: Rules,
    pub(crate) database: String,
    pub(crate) schema: RwLock<Arc<Schema>>,
    pub(crate) keys: Keys,
    sequences: Sequences,
    pub(crate) cache: StatementCache,
    pub(crate) templates: RouteTemplates,
    pub(crate) names: Arc<LogicalNames>,
    /// Whether the server's own `information_schema` is correct for clients.
    pub(crate) is_transparent: bool,
    pub(crate) is_mariadb: bool,
}

/// A statement and everything that its plan depends on.
struct PlanRequest<'a> {
    planner: &'a Planner,
    effects: &'a SessionEffects<'a>,
    rules: &'a Rules,
    schema: &'a Schema,
    database: &'a str,
    keys: &'a Keys,
    lexed: &'a Lexed<'a>,
    parameters: &'a [Value],
    context: &'a Context,
    hint: &'a Hint<'a>,
    /// Whether the statement is wrapped in EXPLAIN.
    explains: bool,
}

impl Planner {
    /// Creates a planner for a logical database.
    pub fn new(rules: Rules, options: Options) -> Self {
        let names = LogicalNames::new(&rules, &options.database, &options.physical_databases);
        Self {
            is_transparent: rules.is_plain()
                && !rules.has_protected_columns()
                && names.is_empty()
                && !options.has_other_databases,
            is_mariadb: options.is_mariadb,
            names: Arc::new(names),
            schema: RwLock::new(Arc::new(
                options.schema.with_exact_keys(&rules).with_view_effects(),
            )),
            rules,
            database: options.database,
            keys: Keys::new(options.worker, options.seed),
            sequences: Sequences::default(),
            templates: RouteTemplates::default(),
            cache: StatementCache::new(options.cache_bytes_max),
        }
    }

    /// Returns the planner's rules.
    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// Returns the planner's key generator.
    pub fn keys(&self) -> Keys {
        self.keys.clone()
    }

    /// Replaces the key generator, so that it can be shared with a planner that is still in use.
    #[must_use]
    pub fn with_keys(self, keys: Keys) -> Self {
        Self { keys, ..self }
    }

    /// Returns the translation of physical names into logical ones.
    pub fn names(&self) -> &Arc<LogicalNames> {
        &self.names
    }

    /// Returns the queries that read this database's part of a view of `information_schema`.
    pub fn catalog_parts(&self, read: &CatalogRead) -> Vec<Part> {
        let Some(sql) = read.source_query(&self.rules, &self.database) else {
            return Vec::new();
        };
        let part = |source: &Arc<str>| Part {
            source: source.clone(),
            sql: sql.clone().into_bytes(),
            parameters: Vec::new(),
        };
        self.rules.sources.iter().map(part).collect()
    }

    /// Adds a row that the query with index `part` has returned to `rows`, with logical names.
    pub fn add_catalog_row(
        &self,
        read: &CatalogRead,
        part: usize,
        columns: &[String],
        row: Vec<Option<Vec<u8>>>,
        rows: &mut CatalogRows,
    ) {
        read.add_row((&self.rules, &self.names), part, columns, row, rows);
    }

    /// Replaces the table metadata.
    pub fn set_schema(&self, schema: Schema) {
        let schema = schema.with_exact_keys(&self.rules).with_view_effects();
        *self.schema.write() = Arc::new(schema);
    }

    pub(crate) fn schema(&self) -> Arc<Schema> {
        self.schema.read().clone()
    }

    /// Routes and rewrites a statement, and determines how its results are merged.
    ///
    /// # Errors
    ///
    /// Fails if the statement is malformed, or if its result could differ from that of a single
    /// database.
    pub fn plan(
        &self,
        sql: &[u8],
        parameters: &[Value],
        context: &Context,
    ) -> Result<Plan, Rejection> {
        self.with_request(sql, parameters, context, |request| {
            if let Some(mut command) = request.session_command()? {
                request.route_assignments(&mut command)?;
                return Ok(Plan::new(Action::Session(command), Access::Read));
            }

            if let Some(source) = request.hinted_source() {
                return Ok(request.plan_verbatim(source));
            }

            match self.cache.parse(request.lexed) {
                Ok(statement) => match request.equivalent_statement(&statement) {
                    Some(rewritten) => self.plan(&rewritten.sql, parameters, context),
                    None => match request.with_stored_keys(&statement) {
                        Some(converted) => request.plan_derived(&converted),
                        None => request.check_functions(request.plan_statement(&statement)?),
                    },
                },
                Err(rejection) => request.check_functions(request.plan_unparsed(rejection)?),
            }
        })
    }

    /// Tokenises a statement and calls `action` with it.
    fn with_request<T>(
        &self,
        sql: &[u8],
        parameters: &[Value],
        context: &Context,
        action: impl FnOnce(&PlanRequest<'_>) -> Result<T, Rejection>,
    ) -> Result<T, Rejection> {
        let lexed = self.tokenize(sql, context)?;
        let schema = self.schema();
        action(&PlanRequest {
            planner: self,
            effects: &SessionEffects::scan(&lexed, &schema),
            rules: &self.rules,
            schema: &schema,
            database: &self.database,
            keys: &self.keys,
            lexed: &lexed,
            parameters,
            context,
            hint: &Hint::read(&lexed, &self.rules.sources)?,
            explains: false,
        })
    }

    pub(crate) fn tokenize<'s>(
        &self,
        sql: &'s [u8],
        context: &Context,
    ) -> Result<Lexed<'s>, Rejection> {
        let lexed = Lexed::read(sql, context)?;

        if lexed.tokens.is_empty() {
            return Err(Rejection::new(1065, b"42000", "Query was empty", ""));
        }

        let rest = sql.get(lexed.end + 1..).unwrap_or_default();
        if !rest.is_empty() && !Lexed::read(rest, context)?.tokens.is_empty() {
            return Err(Rejection::syntax(
                "the query contains more than one statement",
            ));
        }

        if lexed.is_ambiguous && !self.rules.is_plain() {
            return Err(Rejection::unsupported(
                "MySQL and MariaDB interpret a comment such as /*!80000 .. */ differently",
                "Remove the comment",
            ));
        }

        // The column rules do not apply to a move's copy of a table.
        let is_copy = |index| {
            lexed.is_identifier(index)
                && lexed
                    .unquoted_name(index)
                    .to_lowercase()
                    .starts_with(MOVE_TABLE_PREFIX)
        };
        if self.rules.has_protected_columns()
            && (0..lexed.tokens.len())
                .any(|index| lexed.text(index).len() > MOVE_TABLE_PREFIX.len() && is_copy(index))
        {
            let text = "The tables of a move can only be used directly on their servers";
            // 1142 is ER_TABLEACCESS_DENIED_ERROR.
            return Err(Rejection::new(1142, b"42000", text, ""));
        }
        Ok(lexed)
    }

    /// Returns the information needed to respond to COM_STMT_PREPARE.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::plan_statement`], for problems that can be detected without parameter
    /// values.
    pub fn prepare(&self, sql: &[u8], context: &Context) -> Result<Prepared, Rejection> {
        self.with_request(sql, &[], context, |request| {
            let describe = if request.session_command()?.is_some() {
                None
            } else if let Some(source) = request.hinted_source() {
                first_part(request.plan_verbatim(source))
            } else {
                match self.cache.parse(request.lexed).as_deref() {
                    Ok(Statement::Query(query)) => request.describe_statement(query)?,
                    Ok(statement @ Statement::Inspect(_)) => {
                        match request.equivalent_statement(statement) {
                            Some(rewritten) => self.prepare(&rewritten.sql, context)?.describe,
                            None => first_part(request.plan_statement(statement)?),
                        }
                    }
                    Ok(statement @ Statement::Explain(_)) => {
                        request.plan_statement(statement).ok().and_then(first_part)
                    }
                    Ok(_) => None,
                    Err(rejection) => first_part(request.plan_unparsed(rejection.clone())?),
                }
            };

            Ok(Prepared {
                parameters: request.lexed.parameters.len(),
                describe,
            })
        })
    }
}

/// A data source name and a statement to run there.
type SourceStatement = (Arc<str>, Vec<u8>);

fn first_part(plan: Plan) -> Option<SourceStatement> {
    match plan.action {
        Action::Run { parts, .. } => parts.into_iter().next().map(|part| (part.source, part.sql)),
        Action::Session(_) => None,
    }
}

impl<'a> PlanRequest<'a> {
    fn name_resolver(&self) -> NameResolver<'a, 'a> {
        NameResolver::new(self.lexed, self.rules, self.schema, self.database)
    }

    fn location(&self, name: TableName) -> TableLocation {
        self.name_resolver().table_location(name).0
    }

    /// Returns the data source to which a hint sends the statement unchanged.
    fn hinted_source(&self) -> Option<usize> {
        self.hint
            .source
            .or(self.hint.skips_rewrite.then_some(self.rules.default_source))
    }

    /// Parses a session command, with the session's values in the place of references to them.
    fn session_command(&self) -> Result<Option<Command>, Rejection> {
        if self.effects.values.is_empty() || !self.lexed.token_is(0, "SET") {
            return syntax::parse_session_command(self.lexed, self.context);
        }
        let written = self.edited_statement(self.session_edits()?);
        syntax::parse_session_command(&Lexed::read(&written.sql, self.context)?, self.context)
    }

    /// Returns another statement to plan instead, which has the same parameters.
    fn equivalent_statement(&self, statement: &Statement) -> Option<RewrittenStatement> {
        match statement {
            Statement::Query(query) => self.with_select_limit(query),
            Statement::Inspect(inspection) => self.show_as_select(inspection),
            _ => None,
        }
    }

    fn plan_statement(&self, statement: &'a Statement) -> Result<Plan, Rejection> {
        match statement {
            Statement::Query(query) => self
                .plan_query(query)
                .or_else(|rejection| self.plan_count_without_join().ok_or(rejection)),
            Statement::Insert(insert) => self.plan_insert(insert),
            Statement::Update(update) => self.plan_update(update),
            Statement::Delete(delete) => self.plan_delete(delete),
            Statement::Define(definition) => self.plan_definition(definition),
            Statement::Inspect(inspection) => self.plan_inspection(inspection),
            Statement::Explain(statement) => {
                let request = PlanRequest {
                    explains: true,
                    ..*self
                };
                let mut plan = request.plan_statement(statement)?;
                if let Action::Run { parts, merge } = &mut plan.action
                    && parts.len() > 1
                {
                    *merge = Merge::Rows(Arc::new(RowMerge::default()));
                }
                Ok(Plan::new(plan.action, Access::Read))
            }
        }
    }

    fn new_part(&self, source: usize, written: RewrittenStatement) -> Part {
        Part {
            source: self.rules.sources.get(source).cloned().unwrap_or_default(),
            sql: written.sql,
            parameters: written.parameters,
        }
    }

    fn plan_from_parts(&self, parts: Vec<Part>, merge: Merge, access: Access) -> Plan {
        let merge = match merge {
            Merge::Sum
            | Merge::Same
            | Merge::Copies { .. }
            | Merge::Returning
            | Merge::Definitions { .. }
                if parts.len() == 1 =>
            {
                Merge::Pass
            }
            merge => merge,
        };

        let access = match access {
            Access::Read => self.read_access(),
            Access::Lock if self.read_access() == Access::Write => Access::Write,
            access => access,
        };

        let effects = self.effects;
        let mut plan = Plan::new(Action::Run { parts, merge }, access);
        (plan.pins_connection, plan.sets_variables) = (effects.takes_lock, effects.sets_variables);
        // A stored function can read LAST_INSERT_ID().
        if effects.sets_last_id
            || !effects.functions.is_empty()
            || effects.function_effect >= FunctionEffect::Writes
        {
            plan.last_id = LastId::OnServer;
        }
        if effects.counts_rows {
            plan.found_rows = FoundRows::OnServer;
        }

        plan
    }
}
