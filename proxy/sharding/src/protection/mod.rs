//! Encrypted and masked columns, as configured by `!ENCRYPT` and `!MASK`.
//!
//! # Design
//!
//! [`Planner::protect`] runs before planning. It replaces logical columns with stored ones and
//! values with their ciphertexts, so routing, merging and temporary tables see only stored values.
//! The proxy decrypts and masks the result last, as [`ResultRules`] specifies.
//!
//! Only the uses that are known to be correct are accepted. A protected name that the analysis has
//! not visited causes a rejection, so syntax that the parser skips cannot bypass a rule.

mod analysis;
mod backfill;
mod capacity;
mod changes;
mod encryptor;
mod exemptions;
mod expressions;
mod mask;
mod queries;
mod read;
mod results;
mod rules;
mod scope;
mod unparsed;
mod writes;
mod written_masks;

use std::sync::Arc;

use crate::ambiguity::check_tokens;
use crate::constant::Constants;
use crate::lexer::Lexed;
use crate::syntax::{Inspection, InspectionKind, Statement, TableName, TokenIndex};
use crate::{Context, Planner, Rejection, RewrittenStatement, Value};
use analysis::ProtectionAnalysis;
pub use backfill::Backfill;
pub(crate) use changes::ColumnHandover;
pub use exemptions::ExemptUser;
pub(crate) use read::read_rules;
pub use results::{ResultRules, ValueError, ValueRule};
pub(crate) use rules::Protection;
use rules::TableRule;

/// A statement on tables that have encrypted or masked columns.
#[derive(Clone, Debug, Default)]
pub struct Protected {
    /// The statement to plan instead of the client's, if they differ.
    pub statement: Option<RewrittenStatement>,
    /// The changes to the result set, if there are any.
    pub result: Option<ResultRules>,
    /// Whether the errors and warnings of a server may quote a value that must be masked.
    pub has_masks: bool,
    /// Number of placeholders in the client's statement.
    pub placeholders: usize,
}

impl Planner {
    /// Returns whether the database has encrypted or masked columns.
    pub fn has_protected_columns(&self) -> bool {
        self.rules.has_protected_columns()
    }

    /// Applies the `!ENCRYPT` and `!MASK` rules to a statement. Returns `None` if it uses none of
    /// their tables. Missing parameters count as NULL.
    ///
    /// # Errors
    ///
    /// Fails if the statement could return a wrong or unmasked result, or store a clear value.
    pub fn protect(
        &self,
        sql: &[u8],
        parameters: &[Value],
        context: &Context,
    ) -> Result<Option<Protected>, Rejection> {
        self.protect_with(&self.rules.protection, sql, parameters, context)
    }

    /// Like [`Self::protect`], but without the masks if `exemptUsers` lists the account, which is
    /// given by its name and its configured host.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::protect`].
    pub fn protect_for_user(
        &self,
        (name, host): (&str, &str),
        sql: &[u8],
        parameters: &[Value],
        context: &Context,
    ) -> Result<Option<Protected>, Rejection> {
        let protection = self.rules.protection.for_user(name, host);
        self.protect_with(protection, sql, parameters, context)
    }

    fn protect_with(
        &self,
        user_rules: &Protection,
        sql: &[u8],
        parameters: &[Value],
        context: &Context,
    ) -> Result<Option<Protected>, Rejection> {
        if !self.has_protected_columns() {
            return Ok(None);
        }

        let mut lexed = Lexed::read(sql, context)?;
        check_tokens(&lexed, context)?;
        unparsed::reject_indirect_sql(&lexed)?;
        // The rewritten statement keeps its hints as ordinary comments.
        lexed.hints.clear();

        // A view or a new name would also show the clear values to the users who are not exempt.
        let protection = if lexed.token_is_any(0, &["CREATE", "ALTER", "RENAME"]) {
            &self.rules.protection
        } else {
            user_rules
        };

        // Any token may name a protected table, even in a statement that cannot be parsed.
        let mut tables: Vec<&Arc<TableRule>> = Vec::new();
        for table in (0..lexed.tokens.len())
            .filter_map(|index| self.rule_for_token(protection, &lexed, index))
        {
            if !tables.iter().any(|existing| Arc::ptr_eq(existing, table)) {
                tables.push(table);
            }
        }
        if tables.is_empty() {
            return Ok(None);
        }

        let mut protected = Protected::default();
        // Queries and writes are analysed and rewritten. Other statements are only checked.
        match self.cache.parse(&lexed).as_deref() {
            Ok(Statement::Define(definition)) if unparsed::cannot_expose_rows(&lexed) => {
                for table in definition
                    .tables
                    .iter()
                    .filter_map(|name| self.rule_for_table(protection, &lexed, *name))
                {
                    unparsed::check_definition(&lexed, table)?;
                    self.check_type_changes(&lexed, definition, table)?;
                }
            }
            Ok(Statement::Inspect(inspection)) if unparsed::cannot_expose_rows(&lexed) => {
                protected.result = self.column_listing_rules(&lexed, inspection)?;
            }
            Ok(Statement::Define(_) | Statement::Inspect(_)) | Err(_) => {
                for table in &tables {
                    unparsed::check_unanalysed(&lexed, table)?;
                }
            }
            Ok(statement) => {
                let schema = self.schema();
                let constants = Constants {
                    lexed: &lexed,
                    parameters,
                    context,
                };
                protected = ProtectionAnalysis::new(self, protection, &schema, constants, &tables)
                    .run(statement)?;
            }
        }

        protected.placeholders = lexed.parameters.len();
        protected.has_masks = tables.iter().any(|table| table.has_masks());
        Ok(Some(protected))
    }

    /// Returns the rule of the logical or physical table that has the name of this token.
    fn rule_for_token<'p>(
        &self,
        protection: &'p Protection,
        lexed: &Lexed<'_>,
        index: TokenIndex,
    ) -> Option<&'p Arc<TableRule>> {
        let name = lexed
            .is_identifier(index)
            .then(|| lexed.unquoted_name(index).to_lowercase())?;
        protection
            .table(name.as_bytes())
            .or_else(|| protection.table(self.names.logical_table(name.as_bytes())))
    }

    /// Returns the rule of a table, unless its qualifier names an unrelated database.
    fn rule_for_table<'p>(
        &self,
        protection: &'p Protection,
        lexed: &Lexed<'_>,
        name: TableName,
    ) -> Option<&'p Arc<TableRule>> {
        let is_this_database = name.database.is_none_or(|index| {
            let qualifier = lexed.unquoted_name(index);
            self.names
                .logical_database(qualifier.as_bytes())
                .eq_ignore_ascii_case(self.database.as_bytes())
        });
        self.rule_for_token(protection, lexed, name.name)
            .filter(|_| is_this_database)
    }

    /// Returns the rules that give SHOW COLUMNS the logical names of encrypted columns.
    fn column_listing_rules(
        &self,
        lexed: &Lexed<'_>,
        inspection: &Inspection,
    ) -> Result<Option<ResultRules>, Rejection> {
        let Some(name) = inspection
            .table
            .filter(|_| inspection.kind == InspectionKind::Columns)
        else {
            return Ok(None);
        };

        let database = inspection
            .database
            .map(|clause| clause.to - 1)
            .or(name.database);
        let table = self.rule_for_table(
            &self.rules.protection,
            lexed,
            TableName { database, ..name },
        );
        let Some(table) = table.filter(|table| table.has_encryption()) else {
            return Ok(None);
        };

        let end = inspection
            .database
            .map_or(name.name + 1, |clause| clause.to);
        if end < lexed.tokens.len() {
            return Err(Rejection::unsupported(
                format!(
                    "a filter would apply to the stored columns of {}, which has encrypted columns",
                    table.name
                ),
                "List all columns, or query information_schema.COLUMNS",
            ));
        }
        Ok(Some(ResultRules::column_listing(table.clone())))
    }
}
