//! Handling of `SET`.
//!
//! The proxy stores the variables that it manages itself. All others are first set on a server,
//! which validates them and reports the resulting values.

use std::time::Duration;

use diwan_proxy_sharding::{Assignment, Context, Target};
use diwan_wire_mysql::{OkPacket, ServerError};

use super::transaction::quote_identifier;
use super::{CommandError, DEFAULT_IDLE_TIMEOUT_SECONDS, Session};
use crate::backend::{Backend, BackendError, Variables, concat_bytes};
use crate::cluster::has_mode;

/// Variables that apply only to the next statement on the same connection, and therefore cannot be
/// supported.
const SINGLE_USE_VARIABLES: [&[u8]; 3] = [b"insert_id", b"rand_seed1", b"rand_seed2"];
const CHARACTERISTICS: [&str; 6] = [
    "ISOLATION LEVEL READ UNCOMMITTED",
    "ISOLATION LEVEL READ COMMITTED",
    "ISOLATION LEVEL REPEATABLE READ",
    "ISOLATION LEVEL SERIALIZABLE",
    "READ ONLY",
    "READ WRITE",
];

fn invalid_value_error(name: &str, value: &str) -> CommandError {
    let text = format!("Variable '{name}' can't be set to the value of '{value}'");
    ServerError::new(1231, b"42000", text).into()
}

impl Session {
    /// Executes the assignments of a `SET` statement, and returns its OK packet.
    ///
    /// The proxy handles the variables that it manages itself, in order. The others are then set on
    /// a server in one statement. A change of `autocommit` takes effect last.
    pub(crate) async fn apply_assignments(
        &mut self,
        assignments: &[Assignment],
    ) -> Result<OkPacket, CommandError> {
        let mut autocommit = None;
        let mut server_assignments = Vec::new();

        for assignment @ Assignment {
            target,
            value,
            sql,
            has_query,
        } in assignments
        {
            match target {
                Target::Session(name) if name == b"autocommit" => {
                    autocommit = Some(match &*self.evaluate_assignment(assignment).await? {
                        "1" | "ON" | "TRUE" | "DEFAULT" => true,
                        "0" | "OFF" | "FALSE" => false,
                        value => return Err(invalid_value_error("autocommit", value)),
                    });
                }
                // A server would apply this limit to each shard's part of a result.
                Target::Session(name) if name == b"sql_select_limit" => {
                    self.set_select_limit(assignment).await?;
                }
                // The query in the value may read sharded tables, so it must be planned.
                Target::User(name) if *has_query => {
                    let query = concat_bytes(&[
                        b"SELECT ",
                        &value[..],
                        b" INTO @",
                        &quote_identifier(name),
                    ]);
                    self.choose_database(&query)?;
                    let plan = self.plan_statement(&query, &[]);
                    self.run_or_federate(plan, &query, None).await?;
                }
                Target::Session(name) if name == b"session_track_system_variables" => {
                    // The value may be an expression that extends the default, so extract only the
                    // names from it.
                    let words =
                        value.split(|byte| !byte.is_ascii_alphanumeric() && !b"_*".contains(byte));
                    self.client.tracked = words
                        .filter(|word| !word.is_empty())
                        .map(<[u8]>::to_ascii_lowercase)
                        .collect();
                }
                // The proxy depends on session tracking, so clients cannot change it on the
                // servers.
                Target::Session(name) if name.starts_with(b"session_track_") => {}
                Target::Session(name) if SINGLE_USE_VARIABLES.contains(&&**name) => {
                    let name = String::from_utf8_lossy(name);
                    let text = format!(
                        "setting {name} is not supported, because it would apply to only one of \
                         several connections"
                    );
                    // 1235 is ER_NOT_SUPPORTED_YET.
                    return Err(ServerError::new(1235, b"42000", text).into());
                }
                Target::Session(name) if name == b"last_insert_id" || name == b"identity" => {
                    let value = self.evaluate_assignment(assignment).await?;
                    self.context.last_insert_id = value
                        .parse()
                        .map_err(|_| invalid_value_error("last_insert_id", &value))?;
                }
                Target::Transaction { session: false } => self.set_next_characteristics(value)?,
                // A global variable is set on every primary.
                Target::Global(_) => {
                    for source in self.database.primaries() {
                        self.run_on_server(source, &concat_bytes(&[b"SET ", &sql[..]]))
                            .await?;
                    }
                }
                _ => server_assignments.push(assignment),
            }
        }

        let done = if server_assignments.is_empty() {
            OkPacket::default()
        } else {
            self.set_on_server(&server_assignments).await?
        };

        if let Some(autocommit) = autocommit {
            // As in MySQL, enabling autocommit commits the open transaction.
            if autocommit && !self.is_autocommit {
                self.commit_or_report().await?;
            }
            self.is_autocommit = autocommit;
            self.update_status_flags();
        }
        Ok(done)
    }

    /// Handles an assignment to `sql_select_limit`. The maximum value means that there is no limit.
    async fn set_select_limit(&mut self, assignment: &Assignment) -> Result<(), CommandError> {
        let limit = match &*self.evaluate_assignment(assignment).await? {
            "DEFAULT" => self.cluster.defaults.select_limit.unwrap_or(u64::MAX),
            value => value
                .parse::<i128>()
                .map_err(|_| invalid_value_error("sql_select_limit", value))?
                .clamp(0, u64::MAX.into()) as u64,
        };
        self.context.select_limit = Some(limit).filter(|limit| *limit < u64::MAX);
        Ok(())
    }

    /// Handles `SET TRANSACTION`, which applies to the next transaction.
    fn set_next_characteristics(&mut self, value: &[u8]) -> Result<(), CommandError> {
        if self.transaction.is_some() {
            let text =
                "Transaction characteristics can't be changed while a transaction is in progress";
            return Err(ServerError::new(1568, b"25001", text).into());
        }

        let text = String::from_utf8_lossy(value).to_ascii_uppercase();
        for part in text.split(',') {
            let part = part.split_whitespace().collect::<Vec<_>>().join(" ");
            if !CHARACTERISTICS.contains(&&*part) {
                let text = format!("You have an error in your SQL syntax near '{part}'");
                return Err(ServerError::new(1064, b"42000", text).into());
            }
        }

        self.next_characteristics = Some(text.into_bytes());
        Ok(())
    }

    /// Runs a statement that returns no rows on one data source.
    async fn run_on_server(&mut self, source: usize, sql: &[u8]) -> Result<OkPacket, CommandError> {
        let mut held = self.acquire_connection(source).await?;
        held.backend.changed_variables.clear();
        let outcome = match held.backend.send_query(sql).await {
            Ok(()) => held.backend.discard_response().await,
            Err(error) => Err(error),
        };
        self.hold_and_check(held, outcome).await
    }

    /// Returns the data source for statements without a table: one that the session already holds,
    /// or else a reachable one.
    fn any_source(&self) -> usize {
        self.held
            .keys()
            .next()
            .copied()
            .unwrap_or_else(|| self.cluster.any_source(&self.database))
    }

    /// Returns the value to assign to a variable that the proxy manages, in upper case.
    async fn evaluate_assignment(
        &mut self,
        Assignment { value, sql, .. }: &Assignment,
    ) -> Result<String, CommandError> {
        let is_string = matches!(sql.last(), Some(b'\'' | b'"'));
        let mut value = value.clone();

        if !is_string && !value.iter().all(u8::is_ascii_alphanumeric) {
            let mut held = self.acquire_connection(self.any_source()).await?;
            let rows = held
                .backend
                .query_rows(&concat_bytes(&[b"SELECT ", &value[..]]))
                .await;
            let first = self
                .hold_and_check(held, rows)
                .await?
                .into_iter()
                .flatten()
                .next();
            value = first.flatten().unwrap_or_else(|| b"NULL".to_vec());
        }
        Ok(String::from_utf8_lossy(&value).to_ascii_uppercase())
    }

    async fn set_on_server(
        &mut self,
        assignments: &[&Assignment],
    ) -> Result<OkPacket, CommandError> {
        let clauses: Vec<&[u8]> = assignments
            .iter()
            .map(|assignment| &assignment.sql[..])
            .collect();
        let source = self.any_source();
        let sql = concat_bytes(&[b"SET ", &clauses.join(&b", "[..])[..]]);

        let done = self.run_on_server(source, &sql).await?;
        if done.warnings > 0 {
            self.read_warnings(&[source]).await;
        }

        let Some(mut held) = self.held.remove(&source) else {
            return Ok(done);
        };
        let outcome = self
            .read_back_assignments(&mut held.backend, assignments)
            .await;
        self.hold_and_check(held, outcome).await.map(|()| done)
    }

    /// Copies the values that `assignments` have produced on `backend` to the session, so that they
    /// can be replayed on its other connections.
    async fn read_back_assignments(
        &mut self,
        backend: &mut Backend,
        assignments: &[&Assignment],
    ) -> Result<(), BackendError> {
        let mut variables = self.variables_with_changes(backend);
        let mut user_variable_names = Vec::new();
        let had_collation = self
            .variables
            .system_literal("collation_connection")
            .is_some();

        for Assignment {
            target, value, sql, ..
        } in assignments
        {
            let mentions = |word: &[u8]| {
                sql.windows(word.len())
                    .any(|part| part.eq_ignore_ascii_case(word))
            };
            match target {
                Target::User(name) => user_variable_names.push(quote_identifier(name)),
                // The server reports the current time then, which would stop the clock elsewhere.
                Target::Session(name)
                    if name == b"timestamp"
                        && (value.eq_ignore_ascii_case(b"DEFAULT") || value == b"0") =>
                {
                    variables = variables.with_system("timestamp", "DEFAULT");
                }
                // Session tracking does not report the collation that these statements select.
                _ if mentions(b"collat")
                    || *target == Target::Names && (had_collation || !mentions(b"NAMES")) =>
                {
                    let rows = backend.query_rows(b"SELECT @@collation_connection").await?;
                    if let Some([Some(collation)]) = rows.first().map(|row| &row[..]) {
                        variables.set_system(b"collation_connection", collation);
                    }
                }
                _ => {}
            }
        }

        self.store_variables(backend, variables, &user_variable_names)
            .await?;

        // SET NAMES also gives the results a collation, which appears in column definitions but
        // cannot be replayed. Mark the variable as unknown, so that this connection also replays it
        // and all shards describe their columns alike.
        if assignments
            .iter()
            .any(|assignment| assignment.target == Target::Names)
            && self
                .variables
                .system_literal("character_set_results")
                .is_some()
        {
            backend.variables = self
                .variables
                .with_system("character_set_results", "")
                .into();
        }
        Ok(())
    }

    /// Returns the session's variables with the changes that a connection has reported.
    pub(super) fn variables_with_changes(&self, backend: &mut Backend) -> Variables {
        let mut variables = (*self.variables).clone();
        for (name, value) in std::mem::take(&mut backend.changed_variables) {
            variables.set_system(&name, &value);
        }
        variables
    }

    /// Restores the initial values of the state that the proxy manages.
    pub(super) fn reset_context(&mut self) {
        self.context = Context {
            connection_id: self.handle.id.into(),
            found_rows: Some(0),
            select_limit: self.cluster.defaults.select_limit,
            default_database: self.context.default_database.take(),
            ..Context::default()
        };
        self.apply_variables();
    }

    /// Derives the state that the proxy itself needs from the session's variables.
    pub(super) fn apply_variables(&mut self) {
        let defaults = &self.cluster.defaults;
        let context = &mut self.context;
        let unquoted_value = |name: &str| {
            Some(
                self.variables
                    .system_literal(name)?
                    .split(|byte| *byte == b'\'')
                    .flatten()
                    .copied()
                    .collect::<Vec<u8>>(),
            )
        };

        let sql_mode = self
            .variables
            .system_literal("sql_mode")
            .unwrap_or(&defaults.sql_mode);
        let division_digits = self
            .variables
            .system_literal("div_precision_increment")
            .unwrap_or(&defaults.div_precision_increment);

        context.ansi_quotes = has_mode(sql_mode, "ANSI_QUOTES");
        context.no_backslash_escapes = has_mode(sql_mode, "NO_BACKSLASH_ESCAPES");
        context.no_auto_value_on_zero = has_mode(sql_mode, "NO_AUTO_VALUE_ON_ZERO");
        context.has_other_fraction_mode = has_mode(sql_mode, "TIME_TRUNCATE_FRACTIONAL")
            || has_mode(sql_mode, "TIME_ROUND_FRACTIONAL");
        // 4 is the server's default for `div_precision_increment`.
        context.has_unusual_arithmetic = division_digits != b"4"
            || ["HIGH_NOT_PRECEDENCE", "NO_UNSIGNED_SUBTRACTION", "ORACLE"]
                .iter()
                .any(|flag| has_mode(sql_mode, flag));

        let collation = unquoted_value("character_set_client")
            .and_then(|name| defaults.collations.get(&name).copied());
        context.collation = collation.unwrap_or(self.kind.charset.into());

        let key_step = unquoted_value("auto_increment_increment")
            .and_then(|step| String::from_utf8_lossy(&step).parse().ok());
        context.key_step = key_step.unwrap_or(defaults.key_step);

        let seconds = unquoted_value("wait_timeout")
            .and_then(|seconds| String::from_utf8_lossy(&seconds).parse().ok());
        self.idle_timeout = Duration::from_secs(seconds.unwrap_or(DEFAULT_IDLE_TIMEOUT_SECONDS));
        self.update_status_flags();
    }
}
