//! Executes the statements of a dump that concern the tables of Nacos.

use std::collections::{BTreeMap, BTreeSet};
use std::io::BufRead;

use diwan_wire_sql_dump::{
    Chunk, ChunkReader, DumpError, Row, StatementError, Token, Tokens, parse_insert_columns,
    parse_row, parse_table_columns,
};

use super::changes::Change;
use super::schema::Table;
use super::spool::{OnDuplicate, Spool, StoredRow};
use crate::import::SourceError;

/// The start of a statement that is searched for its table.
const HEAD_BYTES: usize = 256;
/// The words that can come between a statement's verb and its table.
const MODIFIERS: [&str; 10] = [
    "into",
    "delayed",
    "low_priority",
    "high_priority",
    "quick",
    "table",
    "if",
    "not",
    "exists",
    "from",
];
/// The first words of the other statements that a dump may contain. They add no row.
const IGNORED_VERBS: [&str; 23] = [
    "alter",
    "analyze",
    "begin",
    "change",
    "comment",
    "commit",
    "create",
    "deallocate",
    "drop",
    "execute",
    "flush",
    "grant",
    "lock",
    "optimize",
    "prepare",
    "reset",
    "revoke",
    "select",
    "set",
    "show",
    "start",
    "stop",
    "unlock",
];
const VERBS_WITHOUT_PARENTHESES: [&str; 5] = ["begin", "commit", "lock", "start", "unlock"];
/// Settings with which a backslash in a string is not an escape.
const LITERAL_BACKSLASH_SETTINGS: [&str; 2] =
    ["no_backslash_escapes", "standard_conforming_strings"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verb {
    Create,
    Insert(OnDuplicate),
    Update,
    Delete,
    /// `DROP TABLE` or `TRUNCATE`.
    Clear,
}

/// The start of a statement on a table.
#[derive(Clone)]
struct Head {
    verb: Verb,
    database: Option<String>,
    table: String,
}

fn parse_name(tokens: &mut Tokens) -> Option<String> {
    match tokens.next()? {
        Token::Word(name) | Token::Name(name) | Token::String(name) => Some(name.to_lowercase()),
        Token::Symbol(_) => None,
    }
}

fn parse_head(tokens: &mut Tokens) -> Option<Head> {
    let Token::Word(verb) = tokens.next()? else {
        return None;
    };
    let mut verb = match &*verb {
        "create" => {
            // MariaDB has `CREATE OR REPLACE TABLE`.
            while tokens.accept_word(&["or", "replace"]) {}
            tokens.accept_word(&["table"]).then_some(Verb::Create)?
        }
        "drop" if tokens.accept_word(&["table"]) => Verb::Clear,
        "truncate" => Verb::Clear,
        "insert" => Verb::Insert(OnDuplicate::Fail),
        "replace" => Verb::Insert(OnDuplicate::Replace),
        "update" => Verb::Update,
        "delete" => Verb::Delete,
        _ => return None,
    };

    while tokens.accept_word(&MODIFIERS) {}
    if tokens.accept_word(&["ignore"]) && matches!(verb, Verb::Insert(_)) {
        verb = Verb::Insert(OnDuplicate::Ignore);
    }
    while tokens.accept_word(&MODIFIERS) {}

    let mut database = None;
    let mut table = parse_name(tokens)?;
    if tokens.accept_symbol('.') {
        database = Some(std::mem::replace(&mut table, parse_name(tokens)?));
    }
    Some(Head {
        verb,
        database,
        table,
    })
}

fn read_head(statement: &[u8]) -> Option<Head> {
    let start = String::from_utf8_lossy(&statement[..statement.len().min(HEAD_BYTES)]);
    parse_head(&mut Tokens::new(&start))
}

/// Returns whether rows for Nacos follow the start of a statement that is otherwise ignored.
fn contains_insert(mut tokens: Tokens) -> bool {
    let is_nacos_table = |name: &str| Table::from_name(name).is_some();

    while tokens.next().is_some() {
        let mut rest = tokens.clone();
        if tokens.clone().accept_word(&["insert", "replace"])
            && parse_head(&mut tokens.clone()).is_some_and(|head| is_nacos_table(&head.table))
        {
            return true;
        }

        // The verb itself may be corrupt.
        if rest.accept_word(&["into"])
            && parse_name(&mut rest).is_some_and(|name| is_nacos_table(&name))
            && (rest.accept_word(&["values"]) || rest.accept_symbol('('))
        {
            return true;
        }
    }
    false
}

/// Returns whether a statement continues with rows whose `INSERT` is missing.
fn contains_rows(statement: &str) -> bool {
    let starts_row = |line: &str| {
        let values = line.trim_start().strip_prefix('(').unwrap_or_default();
        values.starts_with(|first: char| first.is_ascii_digit() || first == '\'')
    };
    let has_no_parentheses = Tokens::new(statement).accept_word(&VERBS_WITHOUT_PARENTHESES);
    has_no_parentheses && statement.contains('(') || statement.lines().any(starts_row)
}

#[derive(Default)]
pub(super) struct Database {
    pub(super) rows: BTreeMap<Table, Vec<StoredRow>>,
    /// The columns of each table that the dump defines.
    columns: BTreeMap<Table, Vec<String>>,
    /// The tables that have rows and do not belong to Nacos.
    pub(super) other_tables: BTreeSet<String>,
    /// The first invalid statement. It matters only if this database is imported, because another
    /// application can also have a table named `users`.
    pub(super) error: Option<SourceError>,
}

impl Database {
    pub(super) fn has_rows(&self) -> bool {
        self.error.is_some()
            || !self.other_tables.is_empty()
            || self.rows.values().any(|rows| !rows.is_empty())
    }

    pub(super) fn rows_of(&self, table: Table) -> &[StoredRow] {
        self.rows.get(&table).map_or(&[], Vec::as_slice)
    }
}

/// The state of a server that has executed a dump.
#[derive(Default)]
pub(super) struct Script {
    pub(super) spool: Spool,
    /// The databases by lower-case name. The name is empty until the dump selects one.
    pub(super) databases: BTreeMap<String, Database>,
    current_database: String,
    /// The columns of the current `INSERT`. Empty if they are unknown.
    insert_columns: Vec<String>,
    /// Whether another delimiter than the semicolon is in effect, as around a stored routine.
    is_in_routine: bool,
}

impl Script {
    pub(super) fn execute(input: impl BufRead) -> Result<Self, SourceError> {
        let mut chunks = ChunkReader::new(input)?;
        let mut script = Self::default();
        let mut head = None;
        let is_wanted = |start: &[u8]| {
            read_head(start).is_none_or(|head| Table::from_name(&head.table).is_some())
        };

        while let Some(chunk) = chunks.next_chunk(is_wanted)? {
            if !chunk.is_row {
                head = read_head(&chunk.bytes);
            }
            match &head {
                Some(head) => script.execute_on_table(head, &chunk)?,
                None => script.execute_other(&chunk)?,
            }
        }
        Ok(script)
    }

    /// Executes a statement that names no table. An unknown one is an error, because it may be a
    /// damaged `INSERT`.
    fn execute_other(&mut self, chunk: &Chunk) -> Result<(), SourceError> {
        let text = String::from_utf8_lossy(&chunk.bytes);
        let mut tokens = Tokens::new(&text);
        if contains_insert(tokens.clone()) {
            return Err(missing_semicolon_error(chunk));
        }

        let statement = text.trim().to_lowercase();
        let last_name = statement
            .rsplit(['`', '"', ' ', '\n'])
            .find(|name| !name.is_empty());
        let last_name = last_name.unwrap_or_default();
        let invalid = |reason: &str| DumpError::Invalid(chunk.line, reason.to_owned()).into();

        // One `DELIMITER` precedes the routines, and another follows them.
        let is_delimiter = |line: &&str| line.split_whitespace().next() == Some("delimiter");
        let delimiter_count = statement.lines().filter(is_delimiter).count();
        if delimiter_count > 0 {
            self.is_in_routine ^= delimiter_count % 2 == 1;
        } else if tokens.accept_word(&["use"]) {
            let name = statement["use".len()..].trim().trim_matches(['`', '"']);
            name.clone_into(&mut self.current_database);
        } else if !self.is_in_routine && !tokens.clone().accept_word(&IGNORED_VERBS) {
            return Err(invalid(
                "this is not a statement of a MySQL dump; check the line before it too",
            ));
        } else if !self.is_in_routine && contains_rows(&statement) {
            return Err(missing_insert_error(chunk));
        } else if tokens.accept_word(&["drop"]) && tokens.accept_word(&["database", "schema"]) {
            self.databases.remove(last_name);
        } else if LITERAL_BACKSLASH_SETTINGS
            .iter()
            .any(|setting| statement.contains(setting))
        {
            return Err(invalid(
                "strings without backslash escapes are not supported; load the file into MySQL \
                 and dump that",
            ));
        }
        Ok(())
    }

    fn execute_on_table(&mut self, head: &Head, chunk: &Chunk) -> Result<(), SourceError> {
        // A dump without `USE` can name its database in only some statements, as DBeaver's does.
        if let Some(name) = &head.database
            && self.current_database.is_empty()
        {
            self.current_database.clone_from(name);
            if let Some(unnamed) = self.databases.remove("") {
                self.databases.insert(name.clone(), unnamed);
            }
        }

        let name = head.database.as_ref().unwrap_or(&self.current_database);
        let database = self.databases.entry(name.clone()).or_default();
        let Some(table) = Table::from_name(&head.table) else {
            if chunk.has_inner_insert {
                return Err(missing_semicolon_error(chunk));
            }
            if matches!(head.verb, Verb::Insert(_)) {
                database.other_tables.insert(head.table.clone());
            }
            return Ok(());
        };

        database.rows.entry(table).or_default();
        if database.error.is_some() {
            return Ok(());
        }

        let mut statement = Statement {
            database,
            spool: &mut self.spool,
            table,
            chunk,
        };
        let result = match head.verb {
            Verb::Create | Verb::Clear => statement.define(head.verb),
            Verb::Insert(on_duplicate) => statement.insert(on_duplicate, &mut self.insert_columns),
            Verb::Update | Verb::Delete => statement.change(head.verb),
        };
        match result {
            Err(error @ SourceError::Dump(_)) => database.error = Some(error),
            result => result?,
        }
        Ok(())
    }
}

fn missing_semicolon_error(chunk: &Chunk) -> SourceError {
    let reason = "this statement has no semicolon before the next INSERT, or is a corrupt INSERT";
    DumpError::Invalid(chunk.line, reason.to_owned()).into()
}

fn missing_insert_error(chunk: &Chunk) -> SourceError {
    let reason = "rows follow this statement without an INSERT";
    DumpError::Invalid(chunk.line, reason.to_owned()).into()
}

/// A statement, or a further row of an `INSERT`, on a table of Nacos.
struct Statement<'a> {
    database: &'a mut Database,
    spool: &'a mut Spool,
    table: Table,
    chunk: &'a Chunk,
}

impl Statement<'_> {
    fn error_after(&self, tokens: &Tokens, reason: impl std::fmt::Display) -> SourceError {
        let line = self.chunk.line + tokens.lines_read();
        DumpError::Invalid(line, format!("{}: {reason}", self.table.name())).into()
    }

    fn define(&mut self, verb: Verb) -> Result<(), SourceError> {
        // Comments on columns may have another encoding, and are not needed.
        let text = String::from_utf8_lossy(&self.chunk.bytes);
        let mut tokens = Tokens::new(&text);
        parse_head(&mut tokens);
        if contains_insert(tokens.clone()) {
            return Err(missing_semicolon_error(self.chunk));
        }
        if contains_rows(&text) {
            return Err(missing_insert_error(self.chunk));
        }

        if verb == Verb::Clear {
            self.database.rows.insert(self.table, Vec::new());
        } else {
            let columns = parse_table_columns(&mut tokens)
                .map_err(|error| self.error_after(&tokens, error))?;
            self.database.columns.insert(self.table, columns);
        }
        Ok(())
    }

    fn insert(
        &mut self,
        on_duplicate: OnDuplicate,
        columns: &mut Vec<String>,
    ) -> Result<(), SourceError> {
        let mut tokens = Tokens::new(self.chunk.text()?);
        if !self.chunk.is_row {
            *columns = parse_insert_columns(&mut tokens)
                .map_err(|error| self.error_after(&tokens, error))?;
            if columns.is_empty() {
                *columns = self
                    .database
                    .columns
                    .get(&self.table)
                    .cloned()
                    .unwrap_or_default();
            }
        }

        let mut start = tokens.clone();
        start.next();
        let mut location = StoredRow::new(
            self.table,
            self.chunk.line + start.lines_read(),
            on_duplicate,
        );

        let row = if columns.is_empty() {
            parse_standard_row(self.table, &mut tokens)
        } else {
            parse_row(&mut tokens, columns)
        };
        let row = row.map_err(|error| self.error_after(&tokens, error))?;
        self.spool.write(&mut location, &row)?;
        self.database
            .rows
            .entry(self.table)
            .or_default()
            .push(location);
        Ok(())
    }

    fn change(&mut self, verb: Verb) -> Result<(), SourceError> {
        let mut tokens = Tokens::new(self.chunk.text()?);
        parse_head(&mut tokens);
        let start = tokens.clone();
        let change =
            Change::parse(&mut tokens).map_err(|error| self.error_after(&tokens, error))?;

        let mut kept = Vec::new();
        for mut location in self.database.rows_of(self.table).to_vec() {
            let mut row = self.spool.read(&location)?;
            if change
                .selects(&row)
                .map_err(|error| self.error_after(&start, error))?
            {
                if verb == Verb::Delete {
                    continue;
                }
                change
                    .update(&mut row)
                    .map_err(|error| self.error_after(&start, error))?;
                self.spool.write(&mut location, &row)?;
            }
            kept.push(location);
        }

        self.database.rows.insert(self.table, kept);
        Ok(())
    }
}

/// Reads a row of a dump without table definitions, whose columns must be those of a release.
fn parse_standard_row(table: Table, tokens: &mut Tokens) -> Result<Row, StatementError> {
    let count = match parse_row(&mut tokens.clone(), &[]) {
        Err(StatementError::ValueCount { values, .. }) => values,
        other => return other,
    };
    let columns = table
        .standard_columns(count)
        .ok_or(StatementError::UnknownColumns)?;
    let row = parse_row(tokens, &columns)?;

    // A table whose columns were reordered must not be misread.
    let is_time = |text: &String| {
        text.len() >= 10 && text.bytes().all(|byte| b"0123456789-: .".contains(&byte))
    };
    if ["gmt_create", "gmt_modified"]
        .iter()
        .filter_map(|column| row.get(*column))
        .all(is_time)
    {
        Ok(row)
    } else {
        Err(StatementError::UnknownColumns)
    }
}
