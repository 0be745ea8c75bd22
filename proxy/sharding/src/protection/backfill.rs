//! Planning of `BACKFILL ENCRYPTED COLUMNS table`, which encrypts the values of plain columns.
//!
//! A row is pending while one of its encrypted columns is empty. The statement therefore stores no
//! progress of its own, and can be repeated after a failure.

use std::sync::Arc;

use super::rules::{ColumnRule, StoredColumn};
use crate::lexer::Lexed;
use crate::names::{TableLocation, locate_table};
use crate::rewrite::{quote_identifier, string_literal};
use crate::{Access, Action, Argument, Context, Merge, Part, Plan, Planner, Rejection, Value};

const KEYWORDS: [&str; 3] = ["BACKFILL", "ENCRYPTED", "COLUMNS"];
/// Maximum number of rows in one transaction.
const BATCH_ROWS: usize = 200;

/// The backfill of one encrypted column in one physical table.
#[derive(Clone, Debug)]
pub struct Backfill {
    source: Arc<str>,
    table: Arc<str>,
    rule: Arc<ColumnRule>,
    /// An expression for the UTF-8 bytes of the plain column.
    plaintext: String,
    /// The columns of the primary key. Set them from [`Self::primary_key_query`].
    pub primary_key: Vec<String>,
    /// The columns that an update must not advance. Set them from [`Self::timestamps_query`].
    pub timestamps: Vec<String>,
}

impl Planner {
    /// Returns the work of a `BACKFILL` statement, or `None` for any other statement.
    ///
    /// # Errors
    ///
    /// Fails if the statement is malformed, or if its table has no plain column.
    pub fn backfills(
        &self,
        sql: &[u8],
        context: &Context,
    ) -> Result<Option<Vec<Backfill>>, Rejection> {
        // Fast path: other statements are recognized without tokenizing them.
        let verb = KEYWORDS[0].as_bytes();
        if !sql
            .trim_ascii_start()
            .get(..verb.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(verb))
        {
            return Ok(None);
        }

        let lexed = Lexed::read(sql, context)?;
        if lexed.tokens.len() != KEYWORDS.len() + 1
            || !KEYWORDS
                .iter()
                .enumerate()
                .all(|(index, word)| lexed.token_is(index, word))
        {
            return Err(Rejection::syntax(
                "expected BACKFILL ENCRYPTED COLUMNS table",
            ));
        }

        // There is one backfill for each column with a plain copy, in each physical table.
        let name = lexed.unquoted_name(KEYWORDS.len());
        let mut backfills = Vec::new();
        for rule in self
            .rules
            .protection
            .table(name.as_bytes())
            .iter()
            .flat_map(|table| &table.columns)
        {
            let Some(plain) = rule
                .stored_columns()
                .find(|column| column.encryptor.is_none())
            else {
                continue;
            };

            backfills.extend(
                self.stored_tables(&name)
                    .into_iter()
                    .map(|(source, table)| Backfill {
                        source: self.rules.sources[source].clone(),
                        table,
                        rule: rule.clone(),
                        plaintext: format!(
                            "CAST(CONVERT({} USING utf8mb4) AS BINARY)",
                            quote_identifier(&plain.name)
                        ),
                        primary_key: Vec::new(),
                        timestamps: Vec::new(),
                    }),
            );
        }

        if backfills.is_empty() {
            return Err(Rejection::unsupported(
                format!("{name} is not a table whose !ENCRYPT rule has a plainColumn"),
                "",
            ));
        }
        Ok(Some(backfills))
    }

    /// Returns the data source index and physical name of each shard or copy of a table.
    fn stored_tables(&self, name: &str) -> Vec<(usize, Arc<str>)> {
        match locate_table(&self.rules, &self.schema(), name).0 {
            TableLocation::Sharded(table) => self.rules.tables[table]
                .nodes
                .iter()
                .map(|node| (node.source, node.table.clone()))
                .collect(),
            TableLocation::Broadcast => (0..self.rules.sources.len())
                .map(|source| (source, name.into()))
                .collect(),
            TableLocation::Single(source) => vec![(source, name.into())],
            TableLocation::Several | TableLocation::Unknown => Vec::new(),
        }
    }
}

impl Backfill {
    /// Returns the query for the names of the primary key's columns.
    pub fn primary_key_query(&self) -> Plan {
        self.column_query("STATISTICS", "INDEX_NAME = 'PRIMARY' ORDER BY SEQ_IN_INDEX")
    }

    /// Returns the query for the names of the columns with `ON UPDATE CURRENT_TIMESTAMP`.
    pub fn timestamps_query(&self) -> Plan {
        self.column_query("COLUMNS", "EXTRA LIKE '%on update%'")
    }

    /// Returns the query for a batch of pending rows, each with its key and then its plaintext. If
    /// `continues` is set, its parameters are the last row of the previous batch.
    ///
    /// # Errors
    ///
    /// Fails if the table has no primary key.
    pub fn batch_query(&self, continues: bool) -> Result<Plan, Rejection> {
        let keys: Vec<String> = self
            .primary_key
            .iter()
            .map(|name| quote_identifier(name))
            .collect();
        let first_key = keys.first().ok_or_else(|| {
            self.rule
                .reject("backfilled without a primary key", "Add a primary key")
        })?;

        // Only the first key column bounds the batch. Rows that are done no longer match anyway.
        let start_condition = if continues {
            format!(" AND {first_key} >= ?")
        } else {
            String::new()
        };
        // A row is pending while one of its encrypted columns is empty.
        let empty_condition = |column: &StoredColumn| {
            format!("COALESCE({}, '') = ''", quote_identifier(&column.name))
        };
        let pending: Vec<String> = self
            .rule
            .stored_columns()
            .filter(|column| column.encryptor.is_some())
            .map(empty_condition)
            .collect();

        let sql = format!(
            "SELECT {keys}, {plaintext} FROM {table} WHERE {plaintext} IS NOT NULL AND ({pending}){start_condition} \
             ORDER BY {keys} LIMIT {BATCH_ROWS}",
            keys = keys.join(", "),
            plaintext = self.plaintext,
            table = quote_identifier(&self.table),
            pending = pending.join(" OR "),
        );

        Ok(self.single_part_plan(
            sql,
            Vec::from_iter(continues.then_some(Argument::Client(0))),
            Access::Lock,
        ))
    }

    /// Returns the update whose parameters are one row of a batch. It has no effect if a client has
    /// changed the value since the batch was read.
    ///
    /// # Errors
    ///
    /// Fails if a ciphertext does not fit into its column.
    pub fn update(&self, planner: &Planner, plaintext: &str) -> Result<Plan, Rejection> {
        // Assigning a timestamp column to itself prevents its `ON UPDATE CURRENT_TIMESTAMP`.
        let mut assignments: Vec<String> = self
            .timestamps
            .iter()
            .map(|name| format!("{0} = {0}", quote_identifier(name)))
            .collect();
        let mut arguments = Vec::new();

        for column in self.rule.stored_columns() {
            if let Some(ciphertext) = column
                .encryptor
                .as_ref()
                .map(|encryptor| encryptor.encrypt(plaintext))
            {
                planner.check_capacity(&self.rule, column, ciphertext.len())?;
                assignments.push(format!("{} = ?", quote_identifier(&column.name)));
                arguments.push(Argument::New(Value::Text(ciphertext.into())));
            }
        }

        // Hexadecimal digits are the same in every character set of the session.
        let plaintext_hex: String = plaintext
            .bytes()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        arguments.extend((0..self.primary_key.len()).map(Argument::Client));
        arguments.push(Argument::New(Value::Text(plaintext_hex.into())));

        let key_condition: String = self
            .primary_key
            .iter()
            .map(|name| quote_identifier(name) + " = ? AND ")
            .collect();
        let sql = format!(
            "UPDATE {} SET {} WHERE {key_condition}{} = UNHEX(?)",
            quote_identifier(&self.table),
            assignments.join(", "),
            self.plaintext
        );
        Ok(self.single_part_plan(sql, arguments, Access::Write))
    }

    fn column_query(&self, view: &str, condition: &str) -> Plan {
        let table = string_literal(self.table.as_bytes());
        let sql = format!(
            "SELECT COLUMN_NAME FROM information_schema.{view} \
             WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = {table} AND {condition}"
        );
        self.single_part_plan(sql, Vec::new(), Access::Lock)
    }

    fn single_part_plan(&self, sql: String, parameters: Vec<Argument>, access: Access) -> Plan {
        let parts = vec![Part {
            source: self.source.clone(),
            sql: sql.into(),
            parameters,
        }];
        Plan::new(
            Action::Run {
                parts,
                merge: Merge::Pass,
            },
            access,
        )
    }
}
