//! Planning of the statements that the parser does not cover, from their tokens alone.

use super::PlanRequest;
use crate::names::TableLocation;
use crate::rewrite::{Edit, Rewriter, RewrittenStatement, quote_identifier, string_literal};
use crate::syntax::TableName;
use crate::{Access, Action, Command, FoundRows, LastId, Merge, Part, Plan, Rejection};

const READ_VERBS: [&str; 8] = [
    "SELECT", "SHOW", "EXPLAIN", "DESC", "DESCRIBE", "HELP", "DO", "(",
];
const DDL_VERBS: [&str; 7] = [
    "CREATE", "ALTER", "DROP", "TRUNCATE", "RENAME", "GRANT", "REVOKE",
];

/// Statements that may leave state on their connection.
const STATEFUL_VERBS: [&str; 7] = [
    "PREPARE",
    "EXECUTE",
    "DEALLOCATE",
    "LOCK",
    "UNLOCK",
    "HANDLER",
    "CALL",
];

impl PlanRequest<'_> {
    /// Plans the statement for one data source without rewriting it, except for removing hints.
    pub(super) fn plan_verbatim(&self, source: usize) -> Plan {
        self.plan_for_source(source, Vec::new())
    }

    fn plan_for_source(&self, source: usize, edits: Vec<Edit>) -> Plan {
        let access = if self.lexed.token_is_any(0, &READ_VERBS) {
            Access::Read
        } else if self.lexed.token_is_any(0, &DDL_VERBS) {
            Access::Define
        } else {
            Access::Write
        };

        let mut plan = self.plan_from_parts(
            vec![self.new_part(source, self.edited_statement(edits))],
            Merge::Pass,
            access,
        );

        plan.pins_connection |= self.lexed.token_is_any(0, &STATEFUL_VERBS);
        plan.changes_schema = access == Access::Define;
        if access == Access::Define {
            // The body of a stored program does not run now.
            (plan.pins_connection, plan.sets_variables) = (false, false);
            (plan.last_id, plan.found_rows) = (LastId::Unchanged, FoundRows::Sent { offset: 0 });
        } else if access == Access::Write {
            plan.last_id = LastId::OnServer;
            plan.sets_variables |= self
                .lexed
                .token_is_any(0, &["CALL", "EXECUTE", "SET", "GET"]);
        }

        plan
    }

    /// Returns the whole statement with these edits.
    pub(super) fn edited_statement(&self, edits: Vec<Edit>) -> RewrittenStatement {
        Rewriter::new(self.lexed, edits, Vec::new()).write(0..self.lexed.end, &|_| None)
    }

    pub(super) fn is_own_database(&self, index: usize) -> bool {
        self.lexed.is_identifier(index)
            && self
                .lexed
                .unquoted_name(index)
                .eq_ignore_ascii_case(self.database)
    }

    /// Returns the location of the table that has the name of this token.
    pub(super) fn location_of_token(&self, index: usize) -> TableLocation {
        if !self.lexed.is_identifier(index) {
            return TableLocation::Unknown;
        }
        self.location(TableName {
            database: None,
            name: index,
        })
    }

    /// Plans the statement for one data source, with session values and without the logical
    /// database's name.
    fn plan_passthrough(&self, source: usize) -> Result<Plan, Rejection> {
        let lexed = self.lexed;
        let mut edits = if lexed.token_is_any(0, &DDL_VERBS) {
            Vec::new()
        } else {
            self.session_edits()?
        };

        for index in 1..lexed.tokens.len() {
            let is_qualifier = lexed.token_is(index + 1, ".")
                && !lexed.token_is(index - 1, ".")
                && self.is_own_database(index);
            if is_qualifier && self.location_of_token(index) == TableLocation::Unknown {
                edits.push(Edit::replace(lexed.byte_range(index, index + 2), ""));
            }
        }

        Ok(self.plan_for_source(source, edits))
    }

    /// Handles a statement that the parser rejected, by passing it through if one data source holds
    /// all of its tables and stored programs.
    pub(super) fn plan_unparsed(&self, rejection: Rejection) -> Result<Plan, Rejection> {
        let lexed = self.lexed;
        if lexed.token_is(0, "LOCK") && lexed.token_is_any(1, &["TABLE", "TABLES"]) {
            return self.plan_lock_tables();
        }
        if let Some(plan) = self.plan_rename()? {
            return Ok(plan);
        }
        if let Some(plan) = self.plan_database_statement() {
            return plan;
        }

        if self.rules.is_plain() {
            return self.plan_passthrough(0);
        }

        self.check_dynamic_sql()?;

        // Without a syntax tree, any identifier may be a table or a stored program. All that are
        // known must be in the same data source.
        let mut common_source = None;
        for index in (0..lexed.tokens.len()).filter(|&index| lexed.is_identifier(index)) {
            let program = self.schema.program_source(&lexed.unquoted_name(index));
            let source = match (self.location_of_token(index), program) {
                (_, Some(source)) => self.rules.source_index(source),
                (TableLocation::Unknown, None) => continue,
                (TableLocation::Single(source), None) => Some(source),
                _ => None,
            };
            if source.is_none()
                || common_source.is_some_and(|common_source| Some(common_source) != source)
            {
                return Err(self.multi_source_error(rejection));
            }
            common_source = source;
        }

        // A FLUSH without tables concerns all servers. `WITH READ LOCK` stays with its connection.
        if common_source.is_none() && lexed.token_is(0, "FLUSH") {
            let plan = self.plan_from_parts(
                self.parts_for_all_sources(&self.edited_statement(Vec::new())),
                Merge::Same,
                Access::Define,
            );
            let pins_connection = lexed.token_is(lexed.tokens.len() - 1, "LOCK");
            return Ok(Plan {
                pins_connection,
                ..plan
            });
        }

        // Without a known table, only these statements and program definitions may run on the
        // default data source.
        let is_harmless =
            lexed.token_is_any(0, &["SELECT", "SHOW", "HELP", "DO", "UNLOCK", "CALL"]);
        match common_source {
            Some(source) => self.plan_passthrough(source),
            None if is_harmless || self.defines_program() => {
                self.plan_passthrough(self.available_source(self.rules.default_source))
            }
            None => Err(Rejection {
                remedy: "To send the statement unchanged to one server, prefix it with /* \
                         SHARDINGSPHERE_HINT: DATA_SOURCE_NAME=.. */"
                    .to_owned(),
                ..rejection
            }),
        }
    }

    fn defines_program(&self) -> bool {
        crate::compound::is_stored_program(self.lexed)
    }

    fn multi_source_error(&self, rejection: Rejection) -> Rejection {
        if !self.defines_program() {
            return rejection;
        }
        Rejection::unsupported(
            "a stored program can use only the single tables of one data source",
            "Remove the names of sharded tables, broadcast tables and tables of other data sources",
        )
    }

    fn parts_for_all_sources(&self, written: &RewrittenStatement) -> Vec<Part> {
        let sources = 0..self.rules.sources.len();
        sources
            .map(|source| self.new_part(source, written.clone()))
            .collect()
    }

    /// Plans CREATE DATABASE, ALTER DATABASE and SHOW CREATE DATABASE for the logical database.
    fn plan_database_statement(&self) -> Option<Result<Plan, Rejection>> {
        let lexed = self.lexed;
        let is_show = lexed.token_is(0, "SHOW") && lexed.token_is(1, "CREATE");
        let keyword_index = 1 + usize::from(is_show);
        if !lexed.token_is_any(keyword_index, &["DATABASE", "SCHEMA"]) {
            return None;
        }

        let is_conditional = lexed.token_is(keyword_index + 1, "IF");
        // `IF NOT EXISTS` has three tokens.
        let name_index = keyword_index + if is_conditional { 4 } else { 1 };
        let names_own_database = self.is_own_database(name_index);

        // ALTER applies to each physical database. Without a name, it uses the connection's
        // default.
        if lexed.token_is(0, "ALTER")
            && (names_own_database
                || lexed.token_is_any(name_index, &["DEFAULT", "CHARACTER", "CHARSET", "COLLATE"]))
        {
            let edit = names_own_database
                .then(|| Edit::replace(lexed.byte_range(name_index, name_index + 1), ""));
            let parts = self.parts_for_all_sources(&self.edited_statement(Vec::from_iter(edit)));
            return Some(Ok(self.plan_from_parts(parts, Merge::Same, Access::Define)));
        }

        if !names_own_database || !is_show && !lexed.token_is(0, "CREATE") {
            return None;
        }

        // SHOW builds the definition with the logical name. CREATE finds that the database exists.
        Some(if is_show {
            let condition = if is_conditional {
                "/*!32312 IF NOT EXISTS*/ "
            } else {
                ""
            };
            let statement_start = format!(
                "CREATE DATABASE {condition}{} /*!40100 DEFAULT CHARACTER SET ",
                quote_identifier(self.database)
            );
            let mut written = RewrittenStatement::default();
            written.push_sql(format!(
                "SELECT {} AS `Database`, CONCAT({}, @@character_set_database, ' COLLATE ', \
                 @@collation_database, ' */') AS `Create Database`",
                string_literal(self.database.as_bytes()),
                string_literal(statement_start.as_bytes()),
            ));
            Ok(self.plan_from_parts(
                vec![self.new_part(self.rules.default_source, written)],
                Merge::Pass,
                Access::Read,
            ))
        } else if is_conditional {
            Ok(Plan::new(Action::Session(Command::Nothing), Access::Read))
        } else {
            let text = format!("Can't create database '{}'; database exists", self.database);
            // 1007 is ER_DB_CREATE_EXISTS.
            Err(Rejection::new(1007, b"HY000", text, ""))
        })
    }

    /// Plans LOCK TABLES as one statement for each data source that holds one of the tables.
    fn plan_lock_tables(&self) -> Result<Plan, Rejection> {
        let lexed = self.lexed;
        let mut statements = vec![RewrittenStatement::default(); self.rules.sources.len()];
        // After `LOCK TABLES`, each comma-separated item is `[database.]table`, followed by an
        // optional alias and the lock type.
        let mut item_start = 2;

        while item_start <= lexed.tokens.len() {
            let item_end =
                (item_start..lexed.tokens.len()).find(|&index| lexed.token_is(index, ","));
            let item_end = item_end.unwrap_or(lexed.tokens.len());
            let database = lexed.token_is(item_start + 1, ".").then_some(item_start);
            let table = TableName {
                database,
                name: item_start + 2 * usize::from(database.is_some()),
            };
            if !lexed.is_identifier(table.name) || table.name + 1 >= item_end {
                return Err(lexed.syntax_error(item_start));
            }

            // A table of another database keeps its qualifier.
            let is_foreign = self.name_resolver().is_in_other_database(table);
            let name_text = &lexed.sql[lexed.byte_range(
                if is_foreign { item_start } else { table.name },
                table.name + 1,
            )];
            for (source, physical) in self.physical_tables(table) {
                let written = &mut statements[source];
                written.push_sql(if written.sql.is_empty() {
                    "LOCK TABLES "
                } else {
                    ", "
                });
                match physical {
                    Some(name) => written.push_sql(quote_identifier(&name)),
                    None => written.push_sql(name_text),
                }
                written.push_sql(" ");
                written.push_sql(&lexed.sql[lexed.byte_range(table.name + 1, item_end)]);
            }

            item_start = item_end + 1;
        }

        let statements = statements
            .into_iter()
            .enumerate()
            .filter(|(_, written)| !written.sql.is_empty());
        let parts = statements.map(|(source, written)| self.new_part(source, written));
        Ok(self.plan_from_parts(parts.collect(), Merge::Locks, Access::Define))
    }
}
