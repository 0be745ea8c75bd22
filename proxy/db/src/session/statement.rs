//! Execution of a statement, from planning to the response.

use std::sync::atomic::Ordering::Relaxed;

use diwan_core_clock::unix_ms;
use diwan_proxy_sharding::{
    Access, Action, Command, Format, FoundRows, Guard, LastId, Merge, Part, Plan, Rejection,
};
use diwan_wire_mysql::{OkPacket, Parameter, ServerError, ServerStatus};
use futures_util::future::join_all;

use super::client::{Client, ResponseEnd};
use super::literals::with_literals;
use super::parameters::execute_payload;
use super::transaction::{TransactionMode, TransactionScope};
use super::{CommandError, Session};
use crate::backend::{Backend, BackendError, ResponseStart, Row};
use crate::cluster::ReadPreference;

/// The errors of a query that the shards cannot answer, or whose merge needs too much memory.
const UNMERGEABLE_ERRORS: [u16; 2] = [1235, 1038];

/// The errors that an outdated schema can cause: an unknown column, a wrong number of values, and
/// an unknown table.
const SCHEMA_ERRORS: [u16; 3] = [1054, 1136, 1146];
/// The errors of a server that is shutting down, of a lost connection, and of an unreachable
/// server.
const CONNECTION_ERRORS: [u16; 3] = [1053, 1158, 1429];
const READ_ONLY_ERROR: u16 = 1290;
/// `ER_DUP_ENTRY`, which is frequent and never rolls back a transaction.
const DUPLICATE_KEY_ERROR: u16 = 1062;
/// `ER_EMPTY_QUERY`.
const EMPTY_QUERY_ERROR: u16 = 1065;

/// Returns the value of FOUND_ROWS() after a query on `backend` has sent this many rows.
pub(super) async fn found_rows(
    source: FoundRows,
    sent: u64,
    backend: Option<&mut Backend>,
) -> Option<u64> {
    match source {
        // Without a row, the number of rows that the offset has skipped is unknown.
        FoundRows::Sent { offset } => {
            (sent > 0 || offset == 0).then(|| offset.saturating_add(sent))
        }
        FoundRows::OnServer => Box::pin(backend?.query_number(b"SELECT FOUND_ROWS()"))
            .await
            .ok()?,
    }
}

/// Sends one part of a statement to a server, as a prepared statement if there are parameters.
pub(crate) async fn send_part(
    backend: &mut Backend,
    part: &Part,
    parameters: Option<&[Parameter]>,
) -> Result<(), BackendError> {
    let Some(parameters) = parameters else {
        return backend.send_query(&part.sql).await;
    };
    let statement = backend.prepare(&part.sql).await?;
    backend
        .send(&execute_payload(statement.id, &part.parameters, parameters))
        .await
}

/// Returns whether a statement consists of exactly these words, ignoring case.
fn is_exact_statement(sql: &[u8], wanted: [&str; 2]) -> bool {
    let mut words = sql
        .split(|byte| b" \t\r\n;".contains(byte))
        .filter(|word| !word.is_empty());
    let is_same = |wanted: &str| {
        let word = words.next().unwrap_or_default();
        word.eq_ignore_ascii_case(wanted.as_bytes())
    };
    wanted.into_iter().all(is_same) && words.next().is_none()
}

/// Reason why a response was not relayed completely.
pub(crate) enum RelayError {
    Client(std::io::Error),
    Backend(BackendError),
    /// The request failed before any part of the response was relayed.
    NoResponse(BackendError),
}

impl From<std::io::Error> for RelayError {
    fn from(error: std::io::Error) -> Self {
        Self::Client(error)
    }
}

impl From<BackendError> for RelayError {
    fn from(error: BackendError) -> Self {
        Self::Backend(error)
    }
}

/// Relays a response unchanged, except for its final packet, which is returned. A slow client
/// applies backpressure to the server.
pub(super) async fn relay_response(
    client: &mut Client,
    backend: &mut Backend,
    mut response_start: ResponseStart,
) -> Result<(ResponseEnd, OkPacket), RelayError> {
    loop {
        let (ending, done) = match response_start {
            ResponseStart::Done(done) => (ResponseEnd::Ok, done),
            // `LOAD DATA LOCAL`: forward the request, then the file, which an empty packet ends.
            ResponseStart::File(request) => {
                client.packets.write(&request);
                client.packets.flush().await?;
                loop {
                    let chunk = client.packets.read().await?;
                    backend.send_continuation(&chunk).await?;
                    if chunk.is_empty() {
                        break;
                    }
                }
                response_start = backend.read_response_start().await?;
                continue;
            }
            ResponseStart::Columns(definitions) => {
                client.write_columns(&definitions).await?;
                loop {
                    match backend.read_row().await? {
                        Row::Row(row) => client.write_row(&row).await?,
                        Row::End(done) => break (ResponseEnd::Rows, done),
                    }
                }
            }
        };

        if done.status & ServerStatus::MORE_RESULTS == 0 {
            return Ok((ending, done));
        }

        // Another result follows, so end this one here, with the flag that announces the next.
        let status = client.status;
        client.status |= ServerStatus::MORE_RESULTS;
        client.write_end(ending, done);
        client.status = status;
        response_start = backend.read_response_start().await?;
    }
}

impl Session {
    /// Executes one statement and writes its response, or returns the error.
    pub(crate) async fn run_statement(
        &mut self,
        sql: &[u8],
        parameters: Option<&[Parameter]>,
    ) -> Result<(), CommandError> {
        self.cluster.counters.statements.fetch_add(1, Relaxed);
        let format = if parameters.is_some() {
            Format::Binary
        } else {
            Format::Text
        };

        // These statements bypass the planner.
        if is_exact_statement(sql, ["SHOW", "SESSIONS"]) {
            return self.show_sessions(format).await;
        }
        if is_exact_statement(sql, ["UNLOCK", "TABLES"])
            || is_exact_statement(sql, ["UNLOCK", "TABLE"])
        {
            self.unlock_tables().await?;
            self.finish_response(ResponseEnd::Ok, OkPacket::default());
            return Ok(());
        }

        let plan = self.plan_statement(sql, parameters.unwrap_or_default());
        if let Ok(plan) = &plan
            && plan.access == Access::Define
            && Box::pin(self.lacks_periods(plan)).await
        {
            self.adopt_configuration().map_err(CommandError::Fatal)?;
            self.choose_database(sql)?;
            return Box::pin(self.run_statement(sql, parameters)).await;
        }

        // `SHOW WARNINGS` and its variants report the diagnostics of the previous statement.
        if !matches!(
            plan,
            Ok(Plan {
                action: Action::Session(Command::ShowDiagnostics),
                ..
            })
        ) {
            self.clear_diagnostics();
        }

        let (ending, done) = match plan {
            // A statement that contains only comments succeeds without running.
            Err(rejection) if rejection.number == EMPTY_QUERY_ERROR => {
                (ResponseEnd::Ok, OkPacket::default())
            }
            // The session evaluates `SET` from its text, so the parameters become literals.
            Ok(Plan {
                action: Action::Session(Command::Set(_)),
                ..
            }) if parameters.is_some_and(|values| !values.is_empty()) => {
                let sql = with_literals(sql, parameters.unwrap_or_default(), &self.context)?;
                return Box::pin(self.run_statement(&sql, None)).await;
            }
            // The rare paths are boxed, so that they do not enlarge the future of every statement.
            Ok(Plan {
                action: Action::Session(command),
                ..
            }) => return Box::pin(self.run_session_command(command, sql, format)).await,
            plan => self.run_or_federate(plan, sql, parameters).await?,
        };

        self.finish_response(ending, done);
        Ok(())
    }

    pub(super) fn plan_statement(
        &mut self,
        sql: &[u8],
        parameters: &[Parameter],
    ) -> Result<Plan, Rejection> {
        self.shows_autocommit = !self.is_autocommit
            && sql
                .windows(10)
                .any(|window| window.eq_ignore_ascii_case(b"autocommit"));
        let is_error = |diagnostic: &&Vec<Option<Vec<u8>>>| matches!(diagnostic.first(), Some(Some(level)) if level == b"Error");
        self.context.warning_count = self.diagnostics.len();
        self.context.error_count = self.diagnostics.iter().filter(is_error).count();
        self.context.now_ms = unix_ms();
        self.plan_with_template(sql, parameters)
    }

    /// Executes a plan, or runs the statement as a federation if the shards cannot answer it.
    pub(super) async fn run_or_federate(
        &mut self,
        mut plan: Result<Plan, Rejection>,
        sql: &[u8],
        parameters: Option<&[Parameter]>,
    ) -> Result<(ResponseEnd, OkPacket), CommandError> {
        let outcome = loop {
            let outcome = match self.try_plan(plan, sql, parameters).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(rejection)) => Box::pin(self.federate(sql, parameters, rejection)).await,
                Err(error) => Err(error),
            };
            match &outcome {
                Err(error) if self.reserve_missing_keys(error).await? => {}
                _ => break outcome,
            }
            plan = self.plan_statement(sql, parameters.unwrap_or_default());
        };

        if matches!(
            &outcome,
            Err(CommandError::Recoverable(error)) if SCHEMA_ERRORS.contains(&error.number)
        ) {
            Box::pin(self.cluster.read_suspect_schemas(&self.database, self.core)).await;
        }
        outcome
    }

    /// Executes a plan. The inner error means that the statement was rejected before it had any
    /// effect, so that another plan may be tried.
    pub(super) async fn try_plan(
        &mut self,
        plan: Result<Plan, Rejection>,
        sql: &[u8],
        parameters: Option<&[Parameter]>,
    ) -> Result<Result<(ResponseEnd, OkPacket), ServerError>, CommandError> {
        let results = self.client.results;
        let may_repeat = matches!(
            plan,
            Err(_)
                | Ok(Plan {
                    action: Action::Run {
                        merge: Merge::Rows(_),
                        ..
                    },
                    ..
                })
        );

        let outcome = match plan {
            Ok(plan) => self.run_plan(plan, sql, parameters).await,
            Err(rejection) => Err(rejection.into()),
        };
        match outcome {
            Err(CommandError::Recoverable(error))
                if may_repeat
                    && UNMERGEABLE_ERRORS.contains(&error.number)
                    && results == self.client.results =>
            {
                Ok(Err(error))
            }
            outcome => outcome.map(Ok),
        }
    }

    /// Executes a plan and writes its response, except for the final packet.
    pub(super) async fn run_plan(
        &mut self,
        mut plan: Plan,
        sql: &[u8],
        parameters: Option<&[Parameter]>,
    ) -> Result<(ResponseEnd, OkPacket), CommandError> {
        self.add_time_limit(&mut plan);
        let Action::Run { parts, .. } = &plan.action else {
            return Ok((ResponseEnd::Ok, OkPacket::default()));
        };
        if plan.access == Access::Write {
            self.cluster.admit_write(sql)?;
            // A transaction may still use an earlier configuration's periods.
            if self.cluster.is_retired() {
                self.live.cluster().admit_write(sql)?;
            }
        }
        if plan.access == Access::Define {
            self.cluster.admit_definition(&self.database.name, sql)?;
        }
        if plan.access != Access::Read {
            self.wait_for_primaries(parts).await?;
        }

        // DDL commits implicitly, except for DDL on temporary tables.
        if plan.access == Access::Define && (!plan.pins_connection || !plan.changes_schema) {
            Box::pin(self.commit_or_report()).await?;
        } else if !self.is_autocommit && self.transaction.is_none() {
            self.begin_transaction(false, false);
        }

        // A write with several statements needs a transaction to be atomic.
        let is_multi_statement_write =
            plan.access == Access::Write && (parts.len() > 1 || plan.guard.is_some());
        // `SET TRANSACTION` applies to the next transaction, even if that is a single autocommit
        // statement.
        let has_characteristics =
            plan.access != Access::Define && self.next_characteristics.is_some();
        let is_implicit =
            self.transaction.is_none() && (is_multi_statement_write || has_characteristics);
        let mut sources = self.sources_for(parts, plan.access)?;
        if is_implicit {
            self.begin_transaction(false, false);
        }

        let mut outcome = self
            .run_on_healthy_sources(&plan, parts, &mut sources, sql, parameters)
            .await;

        if self.may_change_pins(&plan) {
            let parameters = parameters.unwrap_or_default();
            Box::pin(self.update_pins(&plan, &sources, sql, parameters)).await;
        }
        if plan.sets_variables {
            let read_back = Box::pin(self.read_back_user_variables(sources[0], sql)).await;
            outcome = outcome.and_then(|response| read_back.map(|()| response));
        }

        if is_implicit && outcome.is_ok() {
            Box::pin(self.commit_or_report()).await?;
        } else if is_implicit {
            Box::pin(self.roll_back()).await;
        }

        if plan.changes_schema && !plan.pins_connection {
            Box::pin(self.publish_schema(&sources)).await;
        }
        outcome
    }

    async fn wait_for_primaries(&self, parts: &[Part]) -> Result<(), CommandError> {
        for parts in parts.chunk_by(|left, right| left.source == right.source) {
            let name = &parts[0].source;
            let primary = self.database.primary(name)?;
            if !self.cluster.health(primary).accepts_writes() {
                Box::pin(self.cluster.wait_for_primary(&self.database, name)).await?;
                self.require_connections()?;
            }
        }
        Ok(())
    }

    /// Runs the parts of a plan. A read outside a transaction is repeated once if its server fails
    /// and another one can serve it.
    async fn run_on_healthy_sources(
        &mut self,
        plan: &Plan,
        parts: &[Part],
        sources: &mut Vec<usize>,
        sql: &[u8],
        parameters: Option<&[Parameter]>,
    ) -> Result<(ResponseEnd, OkPacket), CommandError> {
        let is_plain_read = plan.access == Access::Read && plan.last_id != LastId::OnServer;
        let mut may_repeat = is_plain_read && self.transaction.is_none();
        let results_before = self.client.results;
        loop {
            // Parts that run one after another on the same server must see the same snapshot.
            let shares_server =
                || (1..sources.len()).any(|part| sources[..part].contains(&sources[part]));
            let has_snapshot = is_plain_read && shares_server() && self.begin_statement_snapshot();
            let outcome = self.run_parts(plan, sources, sql, parameters).await;
            if has_snapshot {
                Box::pin(self.roll_back()).await;
            }

            let Err(CommandError::Recoverable(error)) = &outcome else {
                return outcome;
            };
            // The server may no longer be the primary, so do not reuse its connections.
            if error.number == READ_ONLY_ERROR {
                self.discard_connections(sources);
            }
            // A read can be repeated only if the client has received no part of its result.
            if !may_repeat
                || results_before != self.client.results
                || !CONNECTION_ERRORS.contains(&error.number)
            {
                return outcome;
            }

            // Update the health of the servers, and retry only if that changes the routing.
            self.release_connections();
            join_all(
                sources
                    .iter()
                    .map(|source| self.cluster.health(*source).recheck()),
            )
            .await;
            let new_sources = self.sources_for(parts, plan.access)?;
            if new_sources == *sources {
                return outcome;
            }
            *sources = new_sources;
            may_repeat = false;
        }
    }

    /// Closes the unused connections to servers that may have become read-only. Their addresses may
    /// lead to new primaries by now.
    fn discard_connections(&mut self, sources: &[usize]) {
        self.held.retain(|source, held| {
            !sources.contains(source) || held.branch.is_some() || held.pin.is_some()
        });
        for source in sources {
            self.cluster.close_idle(*source);
            self.cluster.wake_health_check(*source);
        }
    }

    /// Runs the parts of a plan, and reads what they have left on their connections before another
    /// session can use those.
    async fn run_parts(
        &mut self,
        plan: &Plan,
        sources: &[usize],
        sql: &[u8],
        parameters: Option<&[Parameter]>,
    ) -> Result<(ResponseEnd, OkPacket), CommandError> {
        let Action::Run { parts, merge } = &plan.action else {
            return Ok((ResponseEnd::Ok, OkPacket::default()));
        };

        self.reject_non_atomic_write(sources, plan.access, sql)?;
        self.work.shards += parts.len() as u64;
        if let Some(guard) = &plan.guard {
            Box::pin(self.check_guard(guard, parameters)).await?;
        }
        if plan.last_id == LastId::OnServer {
            Box::pin(self.share_last_id(sources)).await?;
        }

        let (ending, mut done) = match merge {
            Merge::Pass => {
                self.run_single_part(&parts[0], sources[0], plan, parameters)
                    .await?
            }
            Merge::Rows(merge) => {
                Box::pin(self.run_merged(parts, sources, merge, parameters)).await?
            }
            Merge::Locks => (
                ResponseEnd::Ok,
                Box::pin(self.lock_tables(parts, sources)).await?,
            ),
            Merge::Definitions { tables, is_sharded } => {
                let new_shards = Box::pin(self.find_new_shards(sql, sources, tables)).await?;
                let done = Box::pin(self.run_sharded_ddl(
                    (parts, sources),
                    (tables, *is_sharded),
                    sql,
                    parameters,
                ))
                .await?;
                Box::pin(self.verify_new_shards(new_shards)).await?;
                (ResponseEnd::Ok, done)
            }
            merge => Box::pin(self.run_all_parts(parts, sources, merge, parameters)).await?,
        };

        // Remember which connections have written, because only those take part in the commit.
        if plan.access == Access::Write {
            for source in sources {
                if let Some(held) = self.held.get_mut(source) {
                    held.has_changed = true;
                }
            }
        }

        if ending == ResponseEnd::Rows {
            let backend = self.held.get_mut(&sources[0]).map(|held| &mut held.backend);
            self.context.found_rows = found_rows(plan.found_rows, self.client.rows, backend).await;
        }

        // These two strategies run further statements, and so read their warnings themselves.
        if done.warnings > 0 && !matches!(merge, Merge::Copies { .. } | Merge::Definitions { .. }) {
            Box::pin(self.read_warnings(sources)).await;
        }
        if plan.generated_key.is_some() || plan.last_id != LastId::Unchanged {
            Box::pin(self.update_last_insert_id(plan, sources, &mut done)).await?;
        }
        Ok((ending, done))
    }

    async fn check_guard(
        &mut self,
        guard: &Guard,
        parameters: Option<&[Parameter]>,
    ) -> Result<(), CommandError> {
        let sources = self.sources_for(&guard.parts, Access::Lock)?;
        let responses = self
            .query_all_parts(&guard.parts, &sources, parameters)
            .await?;
        if responses.iter().all(|response| response.rows.is_empty()) {
            Ok(())
        } else {
            Err(guard.rejection.clone().into())
        }
    }

    /// Writes the final packet of a response.
    pub(crate) fn finish_response(&mut self, ending: ResponseEnd, mut done: OkPacket) {
        done.warnings = done.warnings.saturating_add(self.proxy_warnings);
        self.context.row_count = if ending == ResponseEnd::Ok {
            done.affected_rows as i64
        } else {
            -1
        };
        self.client.write_end(ending, done);
    }

    pub(super) fn sources_for(
        &self,
        parts: &[Part],
        access: Access,
    ) -> Result<Vec<usize>, CommandError> {
        let preference = ReadPreference {
            access,
            is_in_transaction: self.is_in_transaction(),
            needs_primary: self.scope() == Some(TransactionScope::Snapshot)
                || self
                    .held
                    .values()
                    .any(|held| held.has_changed || held.pin.is_some()),
        };
        let source = |part: &Part| {
            Ok(self.cluster.choose_source(
                &self.database,
                &part.source,
                &preference,
                self.held.keys().copied(),
            )?)
        };
        parts.iter().map(source).collect()
    }

    /// Rejects writes to several databases in a non-XA transaction, unless the transaction type is
    /// LOCAL. An INSERT under `LOCK TABLES` is exempt, because that is how a dump is restored.
    fn reject_non_atomic_write(
        &self,
        sources: &[usize],
        access: Access,
        sql: &[u8],
    ) -> Result<(), CommandError> {
        let is_plain = self.transaction.as_ref().is_some_and(|open| {
            matches!(open.mode, TransactionMode::Plain(_)) && self.cluster.logs.is_some()
        });
        let is_insert = || {
            sql.trim_ascii_start()
                .get(..6)
                .is_some_and(|word| word.eq_ignore_ascii_case(b"INSERT"))
        };

        if !is_plain || access != Access::Write || self.has_table_locks() && is_insert() {
            return Ok(());
        }

        let mut written: Vec<usize> = self
            .held
            .iter()
            .filter(|(_, held)| held.has_changed)
            .map(|(source, _)| *source)
            .chain(sources.iter().copied())
            .collect();
        written.sort_unstable();
        written.dedup();
        match written.len() {
            0 | 1 => Ok(()),
            _ => Err(ServerError::new(
                1235,
                b"42000",
                "a transaction under LOCK TABLES or WITH CONSISTENT SNAPSHOT, or one that a procedure has started, cannot write to several databases; use BEGIN instead",
            )
            .into()),
        }
    }

    /// Runs a single-part statement and relays its response.
    async fn run_single_part(
        &mut self,
        part: &Part,
        source: usize,
        plan: &Plan,
        parameters: Option<&[Parameter]>,
    ) -> Result<(ResponseEnd, OkPacket), CommandError> {
        let mut is_repeatable = plan.access == Access::Read
            && plan.last_id != LastId::OnServer
            && self.transaction.is_none();
        loop {
            let mut held = self.acquire_connection(source).await?;
            // A pinned connection has state that a new connection would lack.
            is_repeatable &= held.pin.is_none();

            let response_start = match send_part(&mut held.backend, part, parameters).await {
                Ok(()) => held.backend.read_response_start().await,
                Err(error) => Err(error),
            };
            let relay_result = match response_start {
                Ok(response_start) => {
                    relay_response(&mut self.client, &mut held.backend, response_start).await
                }
                Err(error) => Err(RelayError::NoResponse(error)),
            };

            match relay_result {
                Ok(relay_result) => {
                    self.hold_connection(held);
                    return Ok(relay_result);
                }
                Err(RelayError::Client(error)) => return Err(error.into()),
                // The server probably closed the connection while it was idle, so retry the read
                // once.
                Err(RelayError::NoResponse(BackendError::Lost { .. })) if is_repeatable => {
                    is_repeatable = false;
                }
                Err(RelayError::NoResponse(error) | RelayError::Backend(error)) => {
                    self.hold_connection(held);
                    return Err(self.handle_backend_error(error).await);
                }
            }
        }
    }

    /// Converts a database error into the client's error, and rolls back the transaction if it
    /// cannot continue.
    pub(crate) async fn handle_backend_error(&mut self, error: BackendError) -> CommandError {
        let was_in_transaction = self.is_in_transaction();
        let error = match error.error_number() {
            // The proxy interrupted the statement to break a deadlock across databases, so report a
            // deadlock.
            Some(1317) if self.handle.activity().is_deadlocked => {
                let text = "Deadlock found when trying to get lock; try restarting transaction";
                ServerError::new(1213, b"40001", text).into()
            }
            _ => error,
        };

        let is_aborted = match &error {
            BackendError::Lost { .. } => true,
            BackendError::Unavailable { .. } => false,
            // After a deadlock or an XA rollback error, the server has rolled back its branch. Roll
            // back the others, as a single database would.
            BackendError::Server(error) => matches!(error.number, 1213 | 1402 | 1613 | 1614),
        };

        if was_in_transaction && is_aborted {
            self.roll_back().await;
        } else if was_in_transaction
            && error
                .error_number()
                .is_some_and(|number| number != DUPLICATE_KEY_ERROR)
        {
            Box::pin(self.follow_server_rollback()).await;
        }
        self.convert_backend_error(error, was_in_transaction)
    }

    pub(crate) fn convert_backend_error(
        &mut self,
        error: BackendError,
        was_in_transaction: bool,
    ) -> CommandError {
        let client_error = error.to_client_error();
        match error {
            BackendError::Lost { .. } if was_in_transaction || self.has_lost_pin => {
                CommandError::Fatal(client_error)
            }
            _ => CommandError::Recoverable(client_error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_statement_match_requires_all_words_and_no_others() {
        let is_show_sessions = |sql: &str| is_exact_statement(sql.as_bytes(), ["SHOW", "SESSIONS"]);
        assert!(is_show_sessions(" show\n sessions ;"));
        assert!(
            !is_show_sessions("show sessions like 'x'")
                && !is_show_sessions("show")
                && !is_show_sessions("")
        );
    }
}
