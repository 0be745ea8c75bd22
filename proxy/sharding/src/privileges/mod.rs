//! Authorisation of the statements of a user who is restricted to some logical databases.
//!
//! All users share the accounts of the data sources, so the servers cannot enforce the restriction.
//! The checks work on tokens, because statements that the parser does not cover also reach a server.

mod locks;
mod objects;
mod statements;

use crate::ambiguity::check_tokens;
use crate::catalog::find_view;
use crate::hint::Hint;
use crate::lexer::Lexed;
use crate::names::{NameResolver, TableLocation, locate_table};
use crate::planner::statement_tables;
use crate::syntax::{InspectionKind, Statement, TokenIndex};
use crate::{Context, Planner, Rejection};
pub(crate) use locks::is_reserved_lock_name;

/// Views of `information_schema` and `performance_schema` that describe no database and no other
/// session.
const PUBLIC_VIEWS: [&str; 15] = [
    "CHARACTER_SETS",
    "COLLATIONS",
    "COLLATION_CHARACTER_SET_APPLICABILITY",
    "ENGINES",
    "GLOBAL_STATUS",
    "GLOBAL_VARIABLES",
    "KEYWORDS",
    "PLUGINS",
    // Navicat reads it after each query. It has durations, but no statements or names.
    "PROFILING",
    "SESSION_STATUS",
    "SESSION_VARIABLES",
    "SQL_FUNCTIONS",
    "ST_SPATIAL_REFERENCE_SYSTEMS",
    "ST_UNITS_OF_MEASURE",
    "SYSTEM_VARIABLES",
];

/// The reason why a restricted user may not run a statement.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// The statement names this database, which is not the user's.
    #[error("cannot use the database {0}")]
    Database(String),
    /// The statement performs this operation, whose effect is not limited to one database.
    #[error("cannot use {0}")]
    Operation(String),
    /// The statement is malformed or cannot be checked.
    #[error(transparent)]
    Unreadable(#[from] Rejection),
}

/// One statement and the database to which it must be confined.
struct Confinement<'a> {
    planner: &'a Planner,
    lexed: &'a Lexed<'a>,
    physical_databases: &'a [String],
    statement: Option<&'a Statement>,
    /// Whether a hint sends the statement to a server without rewriting.
    is_verbatim: bool,
}

impl Planner {
    /// Verifies that a statement affects and reveals only this logical database.
    /// `physical_databases` holds the database name of each data source.
    ///
    /// # Errors
    ///
    /// Fails if the statement reaches another database, another session or the server itself.
    pub fn authorize(
        &self,
        sql: &[u8],
        context: &Context,
        physical_databases: &[String],
    ) -> Result<(), Denial> {
        let lexed = Lexed::read(sql, context)?;
        if lexed.tokens.is_empty() {
            return Ok(());
        }
        check_tokens(&lexed, context)?;

        let hint = Hint::read(&lexed, &self.rules.sources)?;
        let statement = self.cache.parse(&lexed).ok();
        let confinement = Confinement {
            planner: self,
            lexed: &lexed,
            physical_databases,
            statement: statement.as_deref(),
            is_verbatim: hint.source.is_some() || hint.skips_rewrite,
        };

        let start = confinement.check_operation()?;
        confinement.check_inspection()?;
        confinement.check_lock_names(context)?;
        for tokens in [0..start, start..lexed.tokens.len()] {
            confinement.check_qualifiers(&objects::database_qualifiers(
                &lexed,
                tokens,
                self.is_mariadb,
            ))?;
        }
        Ok(())
    }
}

impl Confinement<'_> {
    /// Checks the database name at `index`. `is_translated` is whether the planner replaces a
    /// logical name there. Otherwise a server resolves the name, and may find an unrelated
    /// database.
    fn check_database(&self, index: TokenIndex, is_translated: bool) -> Result<(), Denial> {
        let name = self.lexed.unquoted_name(index);
        let is_logical = name.eq_ignore_ascii_case(&self.planner.database);
        let physical = self.physical_databases;
        let is_physical = !physical.is_empty() && physical.iter().all(|other| *other == name);

        if is_physical || is_logical && is_translated && !self.is_verbatim {
            Ok(())
        } else if is_logical {
            Err(Denial::Operation(format!(
                "the name {name} here, because the servers have another name for that database"
            )))
        } else {
            Err(Denial::Database(name))
        }
    }

    fn check_inspection(&self) -> Result<(), Denial> {
        let Some(Statement::Inspect(inspection)) = self.statement else {
            return Ok(());
        };

        let lists_all_databases = matches!(
            inspection.kind,
            InspectionKind::Databases | InspectionKind::Procedures | InspectionKind::Functions
        );
        if lists_all_databases && self.is_verbatim {
            return Err(Denial::Operation(
                "this SHOW statement with a hint".to_owned(),
            ));
        }

        match inspection.database.map(|clause| clause.to - 1) {
            Some(index) if !self.is_named(index, "information_schema") => {
                self.check_database(index, true)
            }
            _ => Ok(()),
        }
    }

    fn check_qualifiers(&self, qualifiers: &[TokenIndex]) -> Result<(), Denial> {
        if qualifiers.is_empty() {
            return Ok(());
        }

        let planner = self.planner;
        let schema = planner.schema();
        let names = NameResolver::new(self.lexed, &planner.rules, &schema, &planner.database);
        let tables = self
            .statement
            .map(|statement| statement_tables(statement, names));
        // In an unparsed statement, the planner keeps a qualifier that is also a table's name.
        let is_table_name =
            locate_table(&planner.rules, &schema, &planner.database).0 != TableLocation::Unknown;
        // The session runs the subquery of `SET @name = (SELECT ..)` as a query, and checks it then.
        let is_checked_later = self.assigns_query_to_user_variable();

        for &index in qualifiers {
            let is_translated = match &tables {
                Some(tables) => tables.iter().any(|table| table.database == Some(index)),
                None => is_checked_later || !is_table_name && !self.lexed.token_is(0, "SET"),
            };

            if self.is_named(index, "information_schema")
                || self.is_named(index, "performance_schema")
            {
                let is_query = matches!(self.statement, Some(Statement::Query(_)));
                self.check_system_view(index, is_checked_later || is_query && is_translated)?;
            } else {
                self.check_database(index, is_translated)?;
            }
        }

        Ok(())
    }

    /// Checks a view of a system database. The proxy limits the rows of a catalog view to the
    /// user's databases, but only in a query that it plans.
    fn check_system_view(&self, database: TokenIndex, is_planned: bool) -> Result<(), Denial> {
        let view = self.lexed.unquoted_name(database + 2);
        let is_public = PUBLIC_VIEWS
            .iter()
            .any(|public| public.eq_ignore_ascii_case(&view))
            && self.lexed.token_is_any(0, &["SELECT", "WITH", "(", "SET"]);
        let is_filtered = is_planned
            && !self.is_verbatim
            && !self.planner.is_transparent
            && self.is_named(database, "information_schema")
            && find_view(&view).is_some();

        if is_public || is_filtered {
            return Ok(());
        }
        let database = self.lexed.unquoted_name(database);
        Err(Denial::Operation(format!(
            "{database}.{view} in this statement"
        )))
    }

    fn is_named(&self, index: TokenIndex, name: &str) -> bool {
        self.lexed.unquoted_name(index).eq_ignore_ascii_case(name)
    }
}
