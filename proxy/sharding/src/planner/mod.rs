//! The planner, which turns a statement into an execution plan.

mod cache;
mod change;
mod define;
mod insert;
mod keys;
mod place;
mod select;
mod union;

use std::ops::Range;
use std::sync::{Arc, PoisonError, RwLock};

use crate::hint::Hint;
use crate::lexer::{Kind, Lexed};
use crate::merge::RowMerge;
use crate::names::{MemberKind, Names, Role, TableLocation};
use crate::rewrite::{Edit, Rewriter, Written, table_edits};
use crate::rules::{Options, Rules};
use crate::schema::Schema;
use crate::syntax::{self, Body, Item, ItemValue, Query, Statement, TableName};
use crate::{Access, Action, Context, Merge, Part, Plan, Prepared, Rejection, Value};
use cache::Cache;
pub use keys::{Keys, Worker};

/// Statement planner, shared by all sessions of a logical database.
#[derive(Debug)]
pub struct Planner {
    rules: Rules,
    database: String,
    schema: RwLock<Arc<Schema>>,
    keys: Keys,
    cache: Cache,
}

/// A statement and everything that its plan depends on.
struct Request<'a> {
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
        Self {
            rules,
            database: options.database,
            schema: RwLock::new(Arc::new(options.schema)),
            keys: Keys::new(options.worker, options.seed),
            cache: Cache::new(options.cache_bytes_max),
        }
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

    /// Replaces the table metadata.
    pub fn set_schema(&self, schema: Schema) {
        *self.schema.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(schema);
    }

    fn schema(&self) -> Arc<Schema> {
        self.schema
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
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
        let lexed = self.read(sql, context)?;
        if let Some(command) = syntax::command(&lexed, context)? {
            return Ok(Plan {
                action: Action::Session(command),
                access: Access::Read,
                pins_connection: false,
                generated_key: None,
                changes_schema: false,
            });
        }
        let hint = Hint::read(&lexed, &self.rules.sources)?;
        let schema = self.schema();
        let request = self.request(&lexed, &schema, parameters, context, &hint);
        if hint.source.is_some() || hint.as_written {
            return Ok(request.as_written(hint.source.unwrap_or(self.rules.default_source)));
        }
        match self.cache.parse(&lexed) {
            Ok(statement) => request.plan(&statement),
            Err(refusal) => request.unread(refusal),
        }
    }

    fn request<'a>(
        &'a self,
        lexed: &'a Lexed<'a>,
        schema: &'a Schema,
        parameters: &'a [Value],
        context: &'a Context,
        hint: &'a Hint<'a>,
    ) -> Request<'a> {
        Request {
            rules: &self.rules,
            schema,
            database: &self.database,
            keys: &self.keys,
            lexed,
            parameters,
            context,
            hint,
            explains: false,
        }
    }

    fn read<'s>(&self, sql: &'s [u8], context: &Context) -> Result<Lexed<'s>, Rejection> {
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
        Ok(lexed)
    }

    /// Returns the information needed to respond to COM_STMT_PREPARE.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::plan`], for problems that can be detected without parameter values.
    pub fn prepare(&self, sql: &[u8], context: &Context) -> Result<Prepared, Rejection> {
        let lexed = self.read(sql, context)?;
        let mut prepared = Prepared {
            parameters: lexed.parameters.len(),
            describe: None,
        };
        if syntax::command(&lexed, context)?.is_some() {
            return Ok(prepared);
        }
        let hint = Hint::read(&lexed, &self.rules.sources)?;
        let schema = self.schema();
        let request = self.request(&lexed, &schema, &[], context, &hint);
        let statement = match self.cache.parse(&lexed) {
            _ if hint.source.is_some() || hint.as_written => None,
            Ok(statement) => Some(statement),
            Err(refusal) => {
                request.unread(refusal)?;
                None
            }
        };
        match statement.as_deref() {
            Some(Statement::Query(query)) => prepared.describe = request.describe(query)?,
            Some(
                Statement::Insert(_)
                | Statement::Update(_)
                | Statement::Delete(_)
                | Statement::Define(_),
            ) => {}
            Some(statement) => prepared.describe = first_part(request.plan(statement)?),
            None => {
                let source = hint.source.unwrap_or(self.rules.default_source);
                prepared.describe = first_part(request.as_written(source));
            }
        }
        Ok(prepared)
    }
}

/// Rewritten statements with their data source indexes, and the merge for their rows.
type Parts = (Vec<(usize, Written)>, Option<RowMerge>);

/// A data source name and a statement to run there.
type SourceStatement = (Arc<str>, Vec<u8>);

fn first_part(plan: Plan) -> Option<SourceStatement> {
    match plan.action {
        Action::Run { parts, .. } => parts.into_iter().next().map(|part| (part.source, part.sql)),
        Action::Session(_) => None,
    }
}

impl<'a> Request<'a> {
    fn names(&self) -> Names<'a, 'a> {
        Names::new(self.lexed, self.rules, self.schema, self.database)
    }

    fn plan(&self, statement: &'a Statement) -> Result<Plan, Rejection> {
        match statement {
            Statement::Query(query) => self.query(query),
            Statement::Insert(insert) => self.insert(insert),
            Statement::Update(update) => self.update(update),
            Statement::Delete(delete) => self.delete(delete),
            Statement::Define(definition) => self.define(definition),
            Statement::Inspect(inspection) => self.inspect(inspection),
            Statement::Explain(statement) => {
                let request = Request {
                    explains: true,
                    ..*self
                };
                let mut plan = request.plan(statement)?;
                if let Action::Run { parts, merge } = &mut plan.action
                    && parts.len() > 1
                {
                    *merge = Merge::Rows(Arc::new(RowMerge::default()));
                }
                Ok(Plan {
                    access: Access::Read,
                    generated_key: None,
                    ..plan
                })
            }
        }
    }

    fn part(&self, source: usize, written: Written) -> Part {
        Part {
            source: self.rules.sources.get(source).cloned().unwrap_or_default(),
            sql: written.sql,
            parameters: written.parameters,
        }
    }

    fn run(&self, parts: Vec<Part>, merge: Merge, access: Access) -> Plan {
        let merge = match merge {
            Merge::Sum | Merge::Same if parts.len() == 1 => Merge::Pass,
            merge => merge,
        };
        // WRITE_ROUTE_ONLY sends reads to the primary, so that they see recent writes.
        let access = match access {
            Access::Read if self.hint.to_primary => Access::Lock,
            access => access,
        };
        Plan {
            action: Action::Run { parts, merge },
            access,
            pins_connection: self.pins_connection(),
            generated_key: None,
            changes_schema: false,
        }
    }

    /// Returns whether the statement leaves state on its connection, as `@a := 1`, INTO @a and
    /// GET_LOCK do.
    fn pins_connection(&self) -> bool {
        let tokens = self.lexed.tokens.iter().enumerate();
        tokens.clone().any(|(at, token)| match token.kind {
            Kind::Sign => self.lexed.text(at) == b":=",
            Kind::UserVariable => at > 0 && self.lexed.is(at - 1, "INTO"),
            Kind::Word => token.range().len() == 8 && self.lexed.is(at, "GET_LOCK"),
            _ => false,
        })
    }

    /// Plans the statement for one data source without rewriting it, except for removing hints.
    fn as_written(&self, source: usize) -> Plan {
        let written =
            Rewriter::new(self.lexed, Vec::new(), Vec::new()).write(0..self.lexed.end, &|_| None);
        let first = |words: &[&str]| words.iter().any(|word| self.lexed.is(0, word));
        let access = if first(&[
            "SELECT", "SHOW", "EXPLAIN", "DESC", "DESCRIBE", "HELP", "DO", "(",
        ]) {
            Access::Read
        } else if first(&[
            "CREATE", "ALTER", "DROP", "TRUNCATE", "RENAME", "GRANT", "REVOKE",
        ]) {
            Access::Define
        } else {
            Access::Write
        };
        let stays = [
            "PREPARE",
            "EXECUTE",
            "DEALLOCATE",
            "LOCK",
            "UNLOCK",
            "HANDLER",
            "CALL",
        ];
        let plan = self.run(vec![self.part(source, written)], Merge::Pass, access);
        Plan {
            pins_connection: plan.pins_connection || first(&stays),
            changes_schema: access == Access::Define,
            ..plan
        }
    }

    /// Handles a statement that the parser rejected, by passing it through if one data source holds
    /// all of its tables.
    fn unread(&self, refusal: Rejection) -> Result<Plan, Rejection> {
        if self.rules.is_plain() {
            return Ok(self.as_written(0));
        }
        if self.lexed.is(0, "LOCK") {
            return Err(Rejection::unsupported(
                "LOCK TABLES is not supported with several data sources",
                "Use a transaction, or create dumps with --skip-add-locks",
            ));
        }
        if self.lexed.is(0, "SHOW") && self.lexed.is(1, "TABLE") {
            return Err(Rejection::unsupported(
                "SHOW TABLE STATUS is not supported with several data sources",
                "Select one with /* SHARDINGSPHERE_HINT: DATA_SOURCE_NAME=.. */",
            ));
        }
        let names = self.names();
        let mut home = None;
        for at in 0..self.lexed.tokens.len() {
            if !matches!(self.lexed.kind(at), Some(Kind::Word | Kind::Name)) {
                continue;
            }
            let place = names.place(TableName {
                database: None,
                name: at,
            });
            match place.0 {
                TableLocation::Unknown => {}
                TableLocation::Single(source) if home.is_none_or(|home| home == source) => {
                    home = Some(source)
                }
                _ => return Err(refusal),
            }
        }
        let is_harmless = ["SELECT", "SHOW", "HELP", "DO", "UNLOCK"]
            .iter()
            .any(|word| self.lexed.is(0, word));
        match home {
            Some(source) => Ok(self.as_written(source)),
            None if is_harmless => Ok(self.as_written(self.rules.default_source)),
            None => Err(Rejection {
                remedy: "To send the statement unchanged to one server, prefix it with /* \
                     SHARDINGSPHERE_HINT: DATA_SOURCE_NAME=.. */"
                    .to_owned(),
                ..refusal
            }),
        }
    }

    /// Returns the edits that replace session functions, such as LAST_INSERT_ID(), with their
    /// values.
    fn call_edits(&self, names: &Names<'_, '_>) -> Result<Vec<Edit>, Rejection> {
        let mut edits = Vec::new();
        for call in &names.calls {
            let at = call.span.from;
            let is = |name: &str| self.lexed.is(at, name);
            let text = if is("LAST_INSERT_ID") {
                self.context.last_insert_id.to_string()
            } else if is("CONNECTION_ID") {
                self.context.connection_id.to_string()
            } else if is("DATABASE") || is("SCHEMA") {
                format!("'{}'", self.database.replace('\'', "''"))
            } else if self.rules.sources.len() == 1 {
                continue;
            } else {
                let name = String::from_utf8_lossy(self.lexed.text(at)).into_owned();
                return Err(Rejection::unsupported(
                    format!(
                        "{name}() refers to the previous statement, which may have run on several servers"
                    ),
                    "Read the number from that statement's response, or count the rows",
                ));
            };
            edits.push(Edit::replace(self.lexed.bytes(at, call.span.to), text));
        }
        Ok(edits)
    }

    /// Returns the edits that add aliases to rewritten select items, because a column without an
    /// alias is named after its text.
    fn titles(&self, names: &Names<'_, '_>, query: &Query) -> Vec<(usize, Edit)> {
        let select = match &query.first {
            Body::Select(select) => select,
            Body::Query(query) => return self.titles(names, query),
        };
        let changes = |item: &&Item| {
            let span = item.span;
            let has = |at: usize| (span.from..span.to).contains(&at);
            let is_sharded = |member: usize| matches!(names.members[member].kind, MemberKind::Table { place, .. } if place.is_sharded());
            let has_mention = names
                .mentions
                .iter()
                .any(|it| has(it.name.name) && is_sharded(it.member));
            let is_plain = item.column().is_some() || matches!(item.value, ItemValue::All(_));
            let has_call = || names.calls.iter().any(|call| has(call.span.from));
            item.alias.is_none() && !is_plain && (has_mention || has_call())
        };
        let title = |item: &Item| {
            let range = self.lexed.bytes(item.span.from, item.span.to);
            let text = String::from_utf8_lossy(&self.lexed.sql[range.clone()]).into_owned();
            let text = format!(" AS `{}`", text.replace('`', "``"));
            (range.start, Edit::replace(range.end..range.end, text))
        };
        select.items.iter().filter(changes).map(title).collect()
    }

    fn query(&self, query: &'a Query) -> Result<Plan, Rejection> {
        let access = if query.locks {
            Access::Lock
        } else {
            Access::Read
        };
        let (parts, merge) = if query.others.is_empty() {
            self.parts(query, 0..self.lexed.end)?
        } else {
            self.union(query)?
        };
        let parts = parts
            .into_iter()
            .map(|(source, written)| self.part(source, written));
        let merge = merge.map_or(Merge::Pass, |merge| Merge::Rows(Arc::new(merge)));
        Ok(self.run(parts.collect(), merge, access))
    }

    /// Rewrites the query in `range` for each shard, and returns the merge if there are several.
    fn parts(&self, query: &'a Query, range: Range<usize>) -> Result<Parts, Rejection> {
        let mut names = self.names();
        names.query(query, None, Role::Top);
        let placement = self.place(&names)?;
        let mut edits = self.call_edits(&names)?;
        let titles = self.titles(&names, query);
        if placement.parts.len() == 1 {
            edits.extend(titles.into_iter().map(|(_, edit)| edit));
            let rewriter = Rewriter::new(self.lexed, table_edits(&names), edits);
            let shard = &placement.parts[0];
            let name = |member: usize| shard.table(self, &names, member);
            return Ok((vec![(shard.source, rewriter.write(range, &name))], None));
        }
        if self.pins_connection() {
            return Err(Rejection::unsupported(
                "a statement across shards cannot set a user variable or call GET_LOCK",
                "Add a condition on the shard key, or keep the value in the application",
            ));
        }
        let merging = select::merging(self, &names, query, &placement)?;
        // Select items that are replaced entirely already have their names.
        let is_free = |start: usize| {
            let mut edits = merging.edits.iter();
            !edits.any(|edit| edit.range.start == start && !edit.range.is_empty())
        };
        let titles = titles.into_iter().filter(|(start, _)| is_free(*start));
        edits.extend(titles.map(|(_, edit)| edit));
        edits.extend(merging.edits);
        let rewriter = Rewriter::new(self.lexed, table_edits(&names), edits);
        let may_unite = merging.may_unite && !self.explains;
        let last = self.lexed.bytes(0, self.lexed.tokens.len()).end;
        let range = if may_unite {
            range.start..range.end.min(last)
        } else {
            range
        };
        let mut parts: Vec<(usize, Written)> = Vec::with_capacity(placement.parts.len());
        for shard in &placement.parts {
            let name = |member: usize| shard.table(self, &names, member);
            let is_beside = |part: &&mut (usize, Written)| may_unite && part.0 == shard.source;
            match parts.iter_mut().find(is_beside) {
                Some((_, written)) => {
                    written.sql.extend(b" UNION ALL ");
                    rewriter.write_range(range.clone(), &name, written);
                }
                None => parts.push((shard.source, rewriter.write(range.clone(), &name))),
            }
        }
        let mut merge = merging.merge;
        // The merged result uses the column definitions of the first part.
        merge.tables = self.physical_names(&names, &placement.parts[0]);
        Ok((parts, Some(merge)))
    }

    fn physical_names(&self, names: &Names<'_, '_>, shard: &place::Shard) -> Vec<(String, String)> {
        let name = |(member, table): (usize, usize)| {
            let physical = shard.table(self, names, member)?;
            Some((physical.to_string(), self.rules.tables[table].name.clone()))
        };
        names.sharded().filter_map(name).collect()
    }

    /// Rewrites a query for an arbitrary shard, from which its result columns can be obtained.
    fn describe(&self, query: &'a Query) -> Result<Option<SourceStatement>, Rejection> {
        let mut names = self.names();
        names.query(query, None, Role::Top);
        let mut edits = self.call_edits(&names)?;
        edits.extend(self.titles(&names, query).into_iter().map(|(_, edit)| edit));
        let rewriter = Rewriter::new(self.lexed, table_edits(&names), edits);
        let shard = self.any_shard(&names);
        Ok(shard.map(|shard| {
            let name = |member: usize| shard.table(self, &names, member);
            let part = self.part(shard.source, rewriter.write(0..self.lexed.end, &name));
            (part.source, part.sql)
        }))
    }
}
