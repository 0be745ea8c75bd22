//! The connection that holds the temporary tables of a federated query.

use bytes::Bytes;
use diwan_proxy_sharding::{
    Column, Federation, Fragment, FragmentRows, Part, Value, is_invalid_date, json_expression,
};
use diwan_wire_mysql::{ColumnType, MalformedPacket, Parameter, ServerError, read_binary_row};

use super::FederationError;
use crate::FederationBudget;
use crate::backend::{Backend, BackendError, ResponseStart, Row};
use crate::session::parameters::{UNSIGNED, parameter_to_value};
use crate::session::statement::send_part;
use crate::session::transaction::quote_identifier;

/// Size at which an INSERT is sent, in bytes.
const BATCH_BYTES: usize = 256 << 10;

/// Limits on the join keys of one fragment. With more keys, the whole table is read.
const KEYS_MAX: usize = 100_000;
const KEYS_BYTES_MAX: usize = 4 << 20;

/// Size of the temporary tables above which the connection is closed afterwards, in bytes. MySQL
/// frees their disk space only then.
const REUSE_BYTES_MAX: u64 = 32 << 20;

/// The amounts by which time zones change their clocks.
const CLOCK_CHANGES_SECONDS: [i32; 6] = [-7200, -3600, -1800, 1800, 3600, 7200];

const BINARY_COLLATION: u16 = 63;
const TIMESTAMP: u8 = 7;
const BIT: u8 = 16;
const JSON: u8 = 245;
const DECIMAL: u8 = 246;

const ENUM_FLAG: u16 = 256;

/// The column flags that describe keys and defaults: PRI_KEY, UNIQUE_KEY, MULTIPLE_KEY and
/// AUTO_INCREMENT.
const KEY_FLAGS: u16 = 2 | 4 | 8 | 512;

/// Settings for the whole query. Temporary tables need a writable transaction, and `CREATE ..
/// SELECT` must neither lock rows nor wait indefinitely behind DDL that waits for the session.
const SETUP_STATEMENTS: [&str; 2] = [
    "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE",
    "SET lock_wait_timeout = 30, @diwan_mode = @@sql_mode, @diwan_client = @@character_set_client, \
     @diwan_results = @@character_set_results, @diwan_collation = @@collation_connection",
];

/// Settings that need a privilege or exist only in MySQL, and whose errors are ignored.
const OPTIONAL_SETUP_STATEMENTS: [&str; 2] =
    ["SET sql_log_bin = 0", "SET sql_require_primary_key = 0"];

/// The errors of `sql_require_primary_key` and of MariaDB's `innodb_force_primary_key`.
const MISSING_KEY_ERRORS: [u16; 2] = [3750, 1173];

/// A primary key that affects neither `*` nor an INSERT without a column list.
const HIDDEN_KEY: &str = "diwan_row_id BIGINT AUTO_INCREMENT INVISIBLE PRIMARY KEY";

/// Size above which a loaded string is escaped, in bytes. In hexadecimal it would be twice as long,
/// and could exceed `max_allowed_packet`.
const HEX_BYTES_MAX: usize = 64 << 10;

/// Settings for loading, under which every stored value is valid.
const SET_LOAD_MODE: &str = "SET NAMES utf8mb4, sql_mode = 'ALLOW_INVALID_DATES'";

/// MySQL's SQL mode for a query on copies that hold an invalid date. Under a stricter one, it
/// replaces that date with zero whenever it materialises a subquery or a derived table.
const MODE_WITH_INVALID_DATES: &str = "CONCAT('ALLOW_INVALID_DATES,', REPLACE(REPLACE(REPLACE(\
    @diwan_mode, 'ONLY_FULL_GROUP_BY', ''), 'NO_ZERO_IN_DATE', ''), 'TRADITIONAL', ''))";

const RESTORE_SETTINGS_PREFIX: &str = "SET character_set_client = @diwan_client, character_set_results = @diwan_results, \
    collation_connection = @diwan_collation, sql_mode = ";

/// Appends a string literal that has the same meaning in every character set and SQL mode.
fn write_string(text: &[u8], is_binary: bool, out: &mut Vec<u8>) {
    let is_plain = |byte: &u8| (b' '..=b'~').contains(byte) && !b"'\\".contains(byte);
    if !is_binary && !text.is_empty() && text.iter().all(is_plain) {
        out.push(b'\'');
        out.extend_from_slice(text);
    } else {
        out.extend_from_slice(if is_binary {
            b"_binary x'"
        } else {
            b"_utf8mb4 x'"
        });
        out.extend_from_slice(hex::encode(text).as_bytes());
    }
    out.push(b'\'');
}

/// Appends a string literal for a connection that has the settings for loading.
fn write_escaped_string(text: &[u8], is_binary: bool, out: &mut Vec<u8>) {
    out.extend_from_slice(if is_binary { b"_binary'" } else { b"'" });
    for &byte in text {
        if matches!(byte, b'\'' | b'\\') {
            out.push(byte);
        }
        out.push(byte);
    }
    out.push(b'\'');
}

/// Returns the definition of a fragment's table with [`HIDDEN_KEY`].
fn with_primary_key(fragment: &Fragment) -> Vec<u8> {
    let table = &fragment.table;
    let sql = &fragment.create.sql;
    let Some(rest) = sql.strip_prefix(format!("CREATE TEMPORARY TABLE {table}").as_bytes()) else {
        return sql.clone();
    };

    // The first attempt has created the tables whose engine needs no key.
    let start = format!("CREATE TEMPORARY TABLE IF NOT EXISTS {table} ({HIDDEN_KEY}");
    match rest.strip_prefix(b" (") {
        Some(definitions) => [start.as_bytes(), b", ", definitions].concat(),
        None => [start.as_bytes(), b")", rest].concat(),
    }
}

/// The values of a copied row that need special treatment.
#[derive(Default)]
struct UnusualValues {
    /// Number of empty ENUM values. A server stores them unchanged, but with a warning.
    empty_enums: usize,
    /// Whether a date other than the zero date does not exist in the calendar.
    has_invalid_date: bool,
}

/// Conversion of binary rows to SQL literals.
#[derive(Default)]
pub(super) struct RowLiterals {
    pub(super) columns: Vec<Column>,
    types: Vec<(u8, bool)>,
    /// Whether the literals are for a connection that has the settings for loading.
    is_loading: bool,
}

impl RowLiterals {
    pub(super) fn new(definitions: &[impl AsRef<[u8]>]) -> Self {
        let columns = definitions
            .iter()
            .map(|item| Column::read(item.as_ref()).unwrap_or_default());
        let columns: Vec<Column> = columns.collect();
        let types = columns
            .iter()
            .map(|column| (column.kind, column.flags & UNSIGNED != 0))
            .collect();
        Self {
            columns,
            types,
            is_loading: false,
        }
    }

    fn write_value(&self, column: &Column, value: &Parameter, out: &mut Vec<u8>) {
        match parameter_to_value(value) {
            Value::Null => out.extend_from_slice(b"NULL"),
            Value::Integer(number) => out.extend_from_slice(number.to_string().as_bytes()),
            Value::Double(number) => out.extend_from_slice(format!("{number:e}").as_bytes()),
            Value::Text(digits) if column.kind == DECIMAL => out.extend(digits),
            Value::Text(time)
                if [
                    ColumnType::DATETIME,
                    ColumnType::TIMESTAMP,
                    ColumnType::TIME,
                ]
                .contains(&column.kind)
                    && (1..=6).contains(&column.decimals) =>
            {
                // A literal has as many fractional digits as its column.
                let time = String::from_utf8_lossy(&time);
                let (seconds, fraction) = time.split_once('.').unwrap_or((&time, "000000"));
                let digits = usize::from(column.decimals);
                write_string(
                    format!("{seconds}.{fraction:.digits$}").as_bytes(),
                    false,
                    out,
                );
            }
            Value::Text(text) => {
                if column.kind == JSON
                    && let Some(expression) = json_expression(&text)
                {
                    return out.extend(expression.bytes());
                }
                let is_binary = column.collation == BINARY_COLLATION
                    && ColumnType::is_text(column.kind)
                    && column.kind != JSON;
                if self.is_loading && text.len() > HEX_BYTES_MAX {
                    write_escaped_string(&text, is_binary, out);
                } else {
                    write_string(&text, is_binary, out);
                }
            }
        }
    }

    /// Appends the values of a row, separated by commas.
    fn write_row(&self, row: &[u8], out: &mut Vec<u8>) -> Result<UnusualValues, MalformedPacket> {
        let values = read_binary_row(row, &self.types)?;
        let mut unusual = UnusualValues::default();

        for (index, (column, value)) in self.columns.iter().zip(values).enumerate() {
            if index > 0 {
                out.push(b',');
            }
            let start = out.len();
            self.write_value(column, &value, out);

            let literal = &out[start..];
            unusual.has_invalid_date |=
                is_invalid_date(column, literal) && !literal.starts_with(b"'0000-00-00");
            unusual.empty_enums += usize::from(
                column.flags & ENUM_FLAG != 0
                    && parameter_to_value(&value) == Value::Text(Vec::new()),
            );
        }
        Ok(unusual)
    }

    /// Returns the literals of a row's values. Strings are left empty unless they are requested.
    pub(super) fn scalar_literals(
        &self,
        row: &[u8],
        with_strings: bool,
    ) -> Result<Vec<String>, MalformedPacket> {
        let literal = |(column, value): (&Column, Parameter)| {
            let mut out = Vec::new();
            if with_strings
                || !ColumnType::is_text(column.kind)
                || column.kind == DECIMAL
                || value.value.is_none()
            {
                self.write_value(column, &value, &mut out);
            }
            String::from_utf8_lossy(&out).into_owned()
        };

        Ok(self
            .columns
            .iter()
            .zip(read_binary_row(row, &self.types)?)
            .map(literal)
            .collect())
    }
}

/// A connection with temporary tables, and the state of the one that is being filled.
pub(crate) struct ScratchConnection {
    pub(super) backend: Backend,
    budget: FederationBudget,
    /// The rows and bytes of all tables so far.
    used: FederationBudget,
    /// Number of rows that have not been added to the metrics.
    new_rows: u64,
    /// The start of an INSERT into the current table.
    insert: String,
    is_subquery: bool,
    has_invalid_date: bool,
    literals: RowLiterals,
    batch: Vec<u8>,
    /// Number of harmless warnings that the batch may cause.
    batch_warnings: usize,
    /// Number of harmless warnings of the previous INSERT, while its response is outstanding.
    pending_warnings: Option<usize>,
    /// The first failure. Later rows are discarded, so that the shards' connections stay usable.
    failure: Option<FederationError>,
}

impl ScratchConnection {
    pub(super) fn new(backend: Backend, budget: FederationBudget) -> Self {
        Self {
            backend,
            budget,
            used: FederationBudget { rows: 0, bytes: 0 },
            new_rows: 0,
            insert: String::new(),
            is_subquery: false,
            has_invalid_date: false,
            literals: RowLiterals::default(),
            batch: Vec::new(),
            batch_warnings: 0,
            pending_warnings: None,
            failure: None,
        }
    }

    /// Creates the empty tables, and leaves the connection with the settings for loading.
    pub(super) async fn create_tables(
        &mut self,
        federation: &Federation,
        parameters: &[Parameter],
    ) -> Result<(), BackendError> {
        self.backend.run_control(&SETUP_STATEMENTS).await?;
        if let Err(error @ BackendError::Lost { .. }) =
            self.backend.run_control(&OPTIONAL_SETUP_STATEMENTS).await
        {
            return Err(error);
        }

        match self
            .run_definitions(federation, parameters, |fragment| {
                fragment.create.sql.clone()
            })
            .await
        {
            Err(BackendError::Server(error)) if MISSING_KEY_ERRORS.contains(&error.number) => {
                self.run_definitions(federation, parameters, with_primary_key)
                    .await
            }
            outcome => outcome,
        }
    }

    async fn run_definitions(
        &mut self,
        federation: &Federation,
        parameters: &[Parameter],
        definition: fn(&Fragment) -> Vec<u8>,
    ) -> Result<(), BackendError> {
        let mut statements = vec![SET_LOAD_MODE.as_bytes().to_vec()];
        for fragment in &federation.fragments {
            let FragmentRows::Subquery(_) = fragment.rows else {
                statements.push(definition(fragment));
                continue;
            };

            let part = Part {
                source: federation.query.source.clone(),
                sql: definition(fragment),
                parameters: fragment.create.parameters.clone(),
            };
            send_part(
                &mut self.backend,
                &part,
                (!part.parameters.is_empty()).then_some(parameters),
            )
            .await?;
            self.backend.discard_response().await?;
        }

        self.backend.run_control(&statements).await
    }

    /// Restores the session's settings for the query.
    pub(super) async fn restore_settings(&mut self, is_mariadb: bool) -> Result<(), BackendError> {
        // MySQL allows ungrouped columns that depend on a grouped primary key. The copies have no
        // such keys, and preparing the query on the real tables has already applied this rule.
        let mode = if is_mariadb {
            "@diwan_mode"
        } else if self.has_invalid_date {
            MODE_WITH_INVALID_DATES
        } else {
            "REPLACE(@diwan_mode, 'ONLY_FULL_GROUP_BY', '')"
        };
        self.backend
            .run_control(&[format!("{RESTORE_SETTINGS_PREFIX}{mode}")])
            .await
    }

    /// Drops the tables, and returns the connection if another query may use it.
    pub(super) async fn drop_tables(mut self, federation: &Federation) -> Option<Backend> {
        if self.used.bytes > REUSE_BYTES_MAX {
            return None;
        }

        let tables = federation
            .fragments
            .iter()
            .map(|fragment| format!("DROP TEMPORARY TABLE {}", fragment.table));
        let statements: Vec<String> = tables
            .chain(["SET sql_mode = @diwan_mode".to_owned()])
            .collect();
        self.backend.run_control(&statements).await.ok()?;
        // The next query has other columns under the same table names.
        self.backend.close_statements();
        Some(self.backend)
    }

    /// Directs the following rows to a table.
    pub(super) fn begin_table(&mut self, fragment: &Fragment) {
        let table = &fragment.table;
        self.is_subquery = matches!(fragment.rows, FragmentRows::Subquery(_));
        self.insert = match &fragment.rows {
            FragmentRows::Table { columns, .. } => {
                format!("INSERT INTO {table} ({columns}) VALUES ")
            }
            _ => format!("INSERT INTO {table} VALUES "),
        };
    }

    pub(super) async fn configure(&mut self, sql: &str) -> Result<(), ServerError> {
        self.backend
            .run_control(&[sql])
            .await
            .map_err(|error| error.to_client_error())
    }

    /// Verifies that no TIMESTAMP in the result of a subquery has a local time that occurs twice.
    /// Otherwise the tables of the subquery must be copied, which happens in UTC.
    pub(super) async fn check_local_times(&mut self, table: &str) -> Result<(), FederationError> {
        for column in self
            .literals
            .columns
            .iter()
            .filter(|column| column.kind == TIMESTAMP)
        {
            let name = String::from_utf8_lossy(&quote_identifier(&column.name)).into_owned();
            let shifted = CLOCK_CHANGES_SECONDS
                .map(|shift| format!("CONCAT(FROM_UNIXTIME(UNIX_TIMESTAMP({name}) + {shift}))"));
            let sql = format!(
                "SELECT 1 FROM {table} WHERE CONCAT({name}) IN ({}) LIMIT 1",
                shifted.join(", ")
            );

            let rows = self
                .backend
                .query_rows(sql.as_bytes())
                .await
                .map_err(|error| FederationError::Plan(error.to_client_error()))?;
            if !rows.is_empty() {
                let text = "a subquery returns a TIMESTAMP whose local time is ambiguous";
                return Err(FederationError::Plan(ServerError::new(
                    1235, b"42000", text,
                )));
            }
        }
        Ok(())
    }

    /// Sets the column definitions of the following rows.
    pub(crate) fn set_columns(&mut self, definitions: &[impl AsRef<[u8]>]) {
        self.literals = RowLiterals {
            is_loading: true,
            ..RowLiterals::new(definitions)
        };
        // Servers encode the result of an expression on BIT values in different ways.
        if self.is_subquery
            && self
                .literals
                .columns
                .iter()
                .any(|column| column.kind == BIT)
        {
            self.failure = Some(FederationError::Plan(ServerError::new(
                1235,
                b"42000",
                "a subquery returns a BIT value",
            )));
        }
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    pub(super) fn rows_left(&self) -> u64 {
        self.budget.rows.saturating_sub(self.used.rows)
    }

    pub(super) fn is_over_budget(&self) -> bool {
        self.used.rows > self.budget.rows || self.used.bytes > self.budget.bytes
    }

    pub(super) fn take_new_rows(&mut self) -> u64 {
        std::mem::take(&mut self.new_rows)
    }

    /// Inserts a binary row, and returns whether a batch was sent.
    pub(crate) async fn push(&mut self, row: &[u8]) -> bool {
        self.used.rows += 1;
        self.used.bytes += row.len() as u64;
        if self.is_over_budget() && self.failure.is_none() {
            let FederationBudget { rows, bytes } = self.budget;
            let text = format!(
                "the query needs to copy more than {rows} rows or {bytes} bytes from the shards to one server. \
                 Add conditions, join on the shard keys, or raise federation-max-rows and federation-max-bytes"
            );
            self.failure = Some(ServerError::new(1104, b"42000", text).into());
        }
        self.append_row(|literals, out| literals.write_row(row, out))
            .await
    }

    /// Inserts a row of UTF-8 text. Such rows describe the schema and do not count for the budget.
    pub(super) async fn push_texts(&mut self, row: &[Option<Vec<u8>>]) {
        let write = |_: &RowLiterals, out: &mut Vec<u8>| {
            for value in row {
                match value {
                    Some(text) => write_string(text, std::str::from_utf8(text).is_err(), out),
                    None => out.extend_from_slice(b"NULL"),
                }
                out.push(b',');
            }
            out.pop();
            Ok(UnusualValues::default())
        };
        self.append_row(write).await;
    }

    async fn append_row(
        &mut self,
        write: impl FnOnce(&RowLiterals, &mut Vec<u8>) -> Result<UnusualValues, MalformedPacket>,
    ) -> bool {
        if self.failure.is_some() {
            return false;
        }

        let start = if self.batch.is_empty() {
            self.insert.as_bytes()
        } else {
            b","
        };
        self.batch.extend_from_slice(start);
        self.batch.push(b'(');
        match write(&self.literals, &mut self.batch) {
            Ok(unusual) => {
                self.batch_warnings += unusual.empty_enums;
                self.has_invalid_date |= unusual.has_invalid_date;
            }
            Err(error) => self.failure = Some(error.into()),
        }
        self.batch.push(b')');
        self.new_rows += 1;

        let is_full = self.batch.len() >= BATCH_BYTES && self.failure.is_none();
        if is_full {
            self.failure = Box::pin(self.flush()).await.err();
        }
        is_full
    }

    /// Sends the current batch after the previous one has finished. The server then inserts it
    /// while the proxy reads further rows.
    async fn flush(&mut self) -> Result<(), FederationError> {
        if let Some(harmless) = self.pending_warnings.take() {
            match self.backend.discard_response().await {
                Ok(done) if usize::from(done.warnings) <= harmless => {}
                // The columns of the shards differ from those of the temporary table.
                Ok(_) => {
                    return Err(FederationError::Plan(ServerError::new(
                        1265,
                        b"01000",
                        "a value changed when it was copied into a temporary table; verify that all shards have the same definition",
                    )));
                }
                Err(BackendError::Server(error)) if [1048, 1136].contains(&error.number) => {
                    return Err(FederationError::Plan(error));
                }
                Err(error) => return Err(error.to_client_error().into()),
            }
        }

        if !self.batch.is_empty() {
            self.backend
                .send_query(&self.batch)
                .await
                .map_err(|error| error.to_client_error())?;
            self.batch.clear();
            self.pending_warnings = Some(std::mem::take(&mut self.batch_warnings));
        }
        Ok(())
    }

    /// Waits until all rows are in their table.
    pub(super) async fn finish_rows(&mut self) -> Result<(), FederationError> {
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
        self.flush().await?;
        self.flush().await
    }

    /// Returns the values of a query as literals, or `None` if there are too many or if a shard
    /// might not match one of them.
    pub(super) async fn query_literals(
        &mut self,
        query: &str,
    ) -> Result<Option<Vec<String>>, BackendError> {
        // One more row than the maximum reveals that there are too many.
        let sql = format!("{query} LIMIT {}", KEYS_MAX + 1).into_bytes();
        let statement = self.backend.prepare(&sql).await?;
        self.backend
            .send(&diwan_wire_mysql::ExecuteRequest::write(statement.id, &[]))
            .await?;

        let ResponseStart::Columns(definitions) = self.backend.read_response_start().await? else {
            return Ok(None);
        };

        let literals = RowLiterals::new(&definitions);
        // `values` becomes `None` at the first row that exceeds a limit or has no usable literal.
        // The remaining rows are still read, so that the connection stays usable.
        let mut values = Some(Vec::new());
        let mut total_bytes = 0;
        while let Row::Row(row) = self.backend.read_row().await? {
            let mut literal = Vec::new();
            total_bytes += row.len();
            values.take_if(|values| {
                values.len() == KEYS_MAX
                    || total_bytes > KEYS_BYTES_MAX
                    || literals.write_row(&row, &mut literal).is_err()
            });

            let literal = String::from_utf8_lossy(&literal).into_owned();
            if literals
                .columns
                .iter()
                .any(|column| is_invalid_date(column, literal.as_bytes()))
            {
                values = None;
            }
            if let Some(values) = &mut values {
                values.push(literal);
            }
        }
        Ok(values)
    }
}

/// Replaces the names of temporary tables in the definitions of a result. `described` holds the
/// definitions of the same query on real tables, or nothing.
pub(super) fn with_real_names(
    definitions: Vec<Bytes>,
    described: &[Bytes],
    federation: &Federation,
) -> Vec<Bytes> {
    let described = if described.len() == definitions.len() {
        described
    } else {
        &[]
    };

    let renamed = |(index, definition): (usize, Bytes)| {
        let Some(mut column) = Column::read(&definition) else {
            return definition;
        };
        if let Some(real) = described.get(index).and_then(|real| Column::read(real)) {
            let flags = column.flags & !KEY_FLAGS | real.flags & KEY_FLAGS;
            column = Column {
                kind: column.kind,
                collation: column.collation,
                length: column.length,
                decimals: column.decimals,
                flags,
                ..real
            };
        } else if let Some(fragment) = federation
            .fragments
            .iter()
            .find(|item| item.table.as_bytes() == column.original_table)
        {
            column.original_table = fragment.origin.clone().into_bytes();
            column.flags &= !KEY_FLAGS;
        }
        column.write().into()
    };

    definitions.into_iter().enumerate().map(renamed).collect()
}
