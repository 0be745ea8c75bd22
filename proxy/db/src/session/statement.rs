//! Execution of a statement, from planning to the response.

use std::sync::atomic::Ordering::Relaxed;

use diwan_clock::unix_ms;
use diwan_mysql::{Done, Parameter, ServerError, Status};
use diwan_sharding::{
    Access, Action, Command, Format, FoundRows, Guard, LastId, Merge, Part, Plan, Rejection,
};
use futures_util::future::join_all;

use super::client::{Client, Ending};
use super::literals::with_literals;
use super::parameters::execute_payload;
use super::transaction::{Scope, TransactionMode};
use super::{CommandError, Session};
use crate::backend::{Backend, BackendError, ResponseStart, Row};
use crate::cluster::ReadPreference;

/// The errors of a query that the shards cannot answer, or whose merge needs too much memory.
const UNMERGEABLE: [u16; 2] = [1235, 1038];

/// The errors that an outdated schema can cause: an unknown column, a wrong number of values, and
/// an unknown table.
const SCHEMA_ERRORS: [u16; 3] = [1054, 1136, 1146];
/// The errors of a server that is shutting down, of a lost connection, and of an unreachable server.
const CONNECTION_ERRORS: [u16; 3] = [1053, 1158, 1429];
const READ_ONLY: u16 = 1290;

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
        FoundRows::OnServer => Box::pin(backend?.number(b"SELECT FOUND_ROWS()"))
            .await
            .ok()?,
    }
}

/// Sends one part of a statement to a server, as a prepared statement if there are parameters.
pub(crate) async fn send(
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
fn is_just(sql: &[u8], wanted: [&str; 2]) -> bool {
    let words = sql.split(|byte| b" \t\r\n;".contains(byte));
    let mut words = words.filter(|word| !word.is_empty());
    let is_same = |wanted: &str| {
        let word = words.next().unwrap_or_default();
        word.eq_ignore_ascii_case(wanted.as_bytes())
    };
    wanted.into_iter().all(is_same) && words.next().is_none()
}

/// Reason why a response was not relayed completely.
pub(crate) enum Interruption {
    Client(std::io::Error),
    Backend(BackendError),
    /// The request failed before any part of the response was relayed.
    Silence(BackendError),
}

impl From<std::io::Error> for Interruption {
    fn from(error: std::io::Error) -> Self {
        Self::Client(error)
    }
}

impl From<BackendError> for Interruption {
    fn from(error: BackendError) -> Self {
        Self::Backend(error)
    }
}

/// Relays a response unchanged, except for its final packet, which is returned. A slow client
/// applies backpressure to the server.
pub(super) async fn relay(
    client: &mut Client,
    backend: &mut Backend,
    mut first: ResponseStart,
) -> Result<(Ending, Done), Interruption> {
    loop {
        let (ending, done) = match first {
            ResponseStart::Done(done) => (Ending::Ok, done),
            ResponseStart::File(request) => {
                client.packets.write(&request);
                client.packets.flush().await?;
                loop {
                    let piece = client.packets.read().await?;
                    backend.send_on(&piece).await?;
                    if piece.is_empty() {
                        break;
                    }
                }
                first = backend.answer().await?;
                continue;
            }
            ResponseStart::Columns(definitions) => {
                client.columns(&definitions).await?;
                loop {
                    match backend.row().await? {
                        Row::Row(row) => client.row(&row).await?,
                        Row::End(done) => break (Ending::Rows, done),
                    }
                }
            }
        };
        if done.status & Status::MORE_RESULTS == 0 {
            return Ok((ending, done));
        }
        let status = client.status;
        client.status |= Status::MORE_RESULTS;
        client.end(ending, done);
        client.status = status;
        first = backend.answer().await?;
    }
}

impl Session {
    /// Executes one statement and writes its response, or returns the error.
    pub(crate) async fn statement(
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
        if is_just(sql, ["SHOW", "SESSIONS"]) {
            return self.show_sessions(format).await;
        }
        if is_just(sql, ["UNLOCK", "TABLES"]) || is_just(sql, ["UNLOCK", "TABLE"]) {
            self.unlock_tables().await?;
            self.finish(Ending::Ok, Done::default());
            return Ok(());
        }
        let plan = self.plan(sql, parameters.unwrap_or_default());
        if !matches!(
            plan,
            Ok(Plan {
                action: Action::Session(Command::ShowDiagnostics),
                ..
            })
        ) {
            self.forget_notes();
        }
        let (ending, done) = match plan {
            // A statement that contains only comments succeeds without running.
            Err(rejection) if rejection.number == 1065 => (Ending::Ok, Done::default()),
            Ok(Plan {
                action: Action::Session(Command::Set(_)),
                ..
            }) if parameters.is_some_and(|all| !all.is_empty()) => {
                let sql = with_literals(sql, parameters.unwrap_or_default(), &self.context)?;
                return Box::pin(self.statement(&sql, None)).await;
            }
            // The rare paths are boxed, so that they do not enlarge the future of every statement.
            Ok(Plan {
                action: Action::Session(command),
                ..
            }) => return Box::pin(self.command(command, sql, format)).await,
            plan => self.run_or_federate(plan, sql, parameters).await?,
        };
        self.finish(ending, done);
        Ok(())
    }

    pub(super) fn plan(&mut self, sql: &[u8], parameters: &[Parameter]) -> Result<Plan, Rejection> {
        self.shows_autocommit = !self.commits_itself
            && sql
                .windows(10)
                .any(|it| it.eq_ignore_ascii_case(b"autocommit"));
        let is_error = |note: &&Vec<Option<Vec<u8>>>| matches!(note.first(), Some(Some(level)) if level == b"Error");
        self.context.warning_count = self.notes.len();
        self.context.error_count = self.notes.iter().filter(is_error).count();
        self.context.now_ms = unix_ms();
        self.plan_with_template(sql, parameters)
    }

    /// Executes a plan, or runs the statement as a federation if the shards cannot answer it.
    pub(super) async fn run_or_federate(
        &mut self,
        plan: Result<Plan, Rejection>,
        sql: &[u8],
        parameters: Option<&[Parameter]>,
    ) -> Result<(Ending, Done), CommandError> {
        let outcome = match self.attempt(plan, sql, parameters).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(rejection)) => Box::pin(self.federate(sql, parameters, rejection)).await,
            Err(error) => Err(error),
        };

        if matches!(&outcome, Err(CommandError::Told(error)) if SCHEMA_ERRORS.contains(&error.number))
        {
            Box::pin(self.cluster.read_suspect_schemas(&self.database, self.core)).await;
        }
        outcome
    }

    /// Executes a plan. The inner error means that the statement was rejected before it had any
    /// effect, so that another plan may be tried.
    pub(super) async fn attempt(
        &mut self,
        plan: Result<Plan, Rejection>,
        sql: &[u8],
        parameters: Option<&[Parameter]>,
    ) -> Result<Result<(Ending, Done), ServerError>, CommandError> {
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
            Err(CommandError::Told(error))
                if may_repeat
                    && UNMERGEABLE.contains(&error.number)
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
        plan: Plan,
        sql: &[u8],
        parameters: Option<&[Parameter]>,
    ) -> Result<(Ending, Done), CommandError> {
        let Action::Run { parts, .. } = &plan.action else {
            return Ok((Ending::Ok, Done::default()));
        };
        if plan.access == Access::Write {
            self.cluster.admit_write(sql)?;
        }
        if plan.access != Access::Read {
            self.wait_for_primaries(parts).await?;
        }

        // DDL commits implicitly, except for DDL on temporary tables.
        if plan.access == Access::Define && (!plan.pins_connection || !plan.changes_schema) {
            Box::pin(self.commit_or_tell()).await?;
        } else if !self.commits_itself && self.transaction.is_none() {
            self.begin(false, false);
        }
        // A write with several statements needs a transaction to be atomic.
        let is_divided = plan.access == Access::Write && (parts.len() > 1 || plan.guard.is_some());
        // `SET TRANSACTION` applies to the next transaction, even if that is a single autocommit
        // statement.
        let is_special = plan.access != Access::Define && self.next_characteristics.is_some();
        let is_own = self.transaction.is_none() && (is_divided || is_special);
        let mut sources = self.sources(parts, plan.access)?;
        if is_own {
            self.begin(false, false);
        }
        let mut outcome = self
            .run_on_healthy_sources(&plan, parts, &mut sources, sql, parameters)
            .await;
        // A statement that has failed may also have left state on its connections.
        if plan.pins_connection {
            self.pin(&sources, sql);
        }
        if plan.sets_variables {
            let learned = Box::pin(self.learn_user_variables(sources[0], sql)).await;
            outcome = outcome.and_then(|response| learned.map(|()| response));
        }
        if is_own && outcome.is_ok() {
            Box::pin(self.commit_or_tell()).await?;
        } else if is_own {
            Box::pin(self.roll_back()).await;
        }
        if plan.changes_schema && !plan.pins_connection {
            Box::pin(self.publish_schema(&sources)).await;
        }
        outcome
    }

    async fn wait_for_primaries(&self, parts: &[Part]) -> Result<(), CommandError> {
        for parts in parts.chunk_by(|one, other| one.source == other.source) {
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
    ) -> Result<(Ending, Done), CommandError> {
        let is_plain_read = plan.access == Access::Read && plan.last_id != LastId::OnServer;
        let mut may_repeat = is_plain_read && self.transaction.is_none();
        let results = self.client.results;
        loop {
            let shares_server =
                || (1..sources.len()).any(|part| sources[..part].contains(&sources[part]));
            let has_snapshot = is_plain_read && shares_server() && self.begin_statement_snapshot();
            let outcome = self.run_parts(plan, sources, sql, parameters).await;
            if has_snapshot {
                Box::pin(self.roll_back()).await;
            }

            let Err(CommandError::Told(error)) = &outcome else {
                return outcome;
            };
            if error.number == READ_ONLY {
                self.discard_connections(sources);
            }
            if !may_repeat
                || results != self.client.results
                || !CONNECTION_ERRORS.contains(&error.number)
            {
                return outcome;
            }

            self.release();
            join_all(
                sources
                    .iter()
                    .map(|source| self.cluster.health(*source).recheck()),
            )
            .await;
            let others = self.sources(parts, plan.access)?;
            if others == *sources {
                return outcome;
            }
            *sources = others;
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
            self.cluster.wake(*source);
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
    ) -> Result<(Ending, Done), CommandError> {
        let Action::Run { parts, merge } = &plan.action else {
            return Ok((Ending::Ok, Done::default()));
        };
        self.refuse_torn_write(sources, plan.access, sql)?;
        if let Some(guard) = &plan.guard {
            Box::pin(self.verify(guard, parameters)).await?;
        }
        if plan.last_id == LastId::OnServer {
            Box::pin(self.share_last_id(sources)).await?;
        }
        let (ending, mut done) = match merge {
            Merge::Pass => {
                self.run_one(&parts[0], sources[0], plan, parameters)
                    .await?
            }
            Merge::Rows(merge) => {
                Box::pin(self.run_merged(parts, sources, merge, parameters)).await?
            }
            Merge::Locks => (
                Ending::Ok,
                Box::pin(self.lock_tables(parts, sources)).await?,
            ),
            Merge::Definitions { tables, is_sharded } => {
                let new_shards = Box::pin(self.find_new_shards(sql, sources, tables)).await?;
                let done = Box::pin(self.run_definitions(
                    (parts, sources),
                    (tables, *is_sharded),
                    sql,
                    parameters,
                ))
                .await?;
                Box::pin(self.verify_new_shards(new_shards)).await?;
                (Ending::Ok, done)
            }
            merge => Box::pin(self.run_all(parts, sources, merge, parameters)).await?,
        };
        if plan.access == Access::Write {
            for source in sources {
                if let Some(held) = self.held.get_mut(source) {
                    held.has_changed = true;
                }
            }
        }
        if ending == Ending::Rows {
            let backend = self.held.get_mut(&sources[0]).map(|held| &mut held.backend);
            self.context.found_rows = found_rows(plan.found_rows, self.client.rows, backend).await;
        }
        // These two strategies run further statements, and so read their warnings themselves.
        if done.warnings > 0 && !matches!(merge, Merge::Copies { .. } | Merge::Definitions { .. }) {
            Box::pin(self.read_warnings(sources)).await;
        }
        if plan.generated_key.is_some() || plan.last_id != LastId::Unchanged {
            Box::pin(self.settle_keys(plan, sources, &mut done)).await?;
        }
        Ok((ending, done))
    }

    async fn verify(
        &mut self,
        guard: &Guard,
        parameters: Option<&[Parameter]>,
    ) -> Result<(), CommandError> {
        let sources = self.sources(&guard.parts, Access::Lock)?;
        let responses = self.read_all(&guard.parts, &sources, parameters).await?;
        if responses.iter().all(|response| response.rows.is_empty()) {
            Ok(())
        } else {
            Err(guard.rejection.clone().into())
        }
    }

    /// Writes the final packet of a response.
    pub(crate) fn finish(&mut self, ending: Ending, mut done: Done) {
        done.warnings = done.warnings.saturating_add(self.own_warnings);
        self.context.row_count = if ending == Ending::Ok {
            done.affected_rows as i64
        } else {
            -1
        };
        self.client.end(ending, done);
    }

    pub(super) fn sources(
        &self,
        parts: &[Part],
        access: Access,
    ) -> Result<Vec<usize>, CommandError> {
        let wish = ReadPreference {
            access,
            is_in_transaction: self.is_in_transaction(),
            needs_primary: self.scope() == Some(Scope::Snapshot)
                || self
                    .held
                    .values()
                    .any(|held| held.has_changed || held.pin.is_some()),
        };
        let source = |part: &Part| {
            Ok(self.cluster.source(
                &self.database,
                &part.source,
                &wish,
                self.held.keys().copied(),
            )?)
        };
        parts.iter().map(source).collect()
    }

    /// Rejects writes to several databases in a non-XA transaction, unless the transaction type is
    /// LOCAL. An INSERT under `LOCK TABLES` is exempt, because that is how a dump is restored.
    fn refuse_torn_write(
        &self,
        sources: &[usize],
        access: Access,
        sql: &[u8],
    ) -> Result<(), CommandError> {
        let is_plain = self.transaction.as_ref().is_some_and(|open| {
            matches!(open.manner, TransactionMode::Plain(_)) && self.cluster.logs.is_some()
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
                "a transaction under LOCK TABLES or WITH CONSISTENT SNAPSHOT cannot write to several databases; use BEGIN instead",
            )
            .into()),
        }
    }

    /// Runs a single-part statement and relays its response.
    async fn run_one(
        &mut self,
        part: &Part,
        source: usize,
        plan: &Plan,
        parameters: Option<&[Parameter]>,
    ) -> Result<(Ending, Done), CommandError> {
        let mut is_repeatable = plan.access == Access::Read
            && plan.last_id != LastId::OnServer
            && self.transaction.is_none();
        loop {
            let mut held = self.acquire(source).await?;
            is_repeatable &= held.pin.is_none();
            let first = match send(&mut held.backend, part, parameters).await {
                Ok(()) => held.backend.answer().await,
                Err(error) => Err(error),
            };
            let answered = match first {
                Ok(first) => relay(&mut self.client, &mut held.backend, first).await,
                Err(error) => Err(Interruption::Silence(error)),
            };
            match answered {
                Ok(answered) => {
                    self.keep(held);
                    return Ok(answered);
                }
                Err(Interruption::Client(error)) => return Err(error.into()),
                // The server probably closed the connection while it was idle, so retry the read
                // once.
                Err(Interruption::Silence(BackendError::Lost { .. })) if is_repeatable => {
                    is_repeatable = false;
                }
                Err(Interruption::Silence(error) | Interruption::Backend(error)) => {
                    self.keep(held);
                    return Err(self.fail(error).await);
                }
            }
        }
    }

    /// Converts a database error into the client's error, and rolls back the transaction if it
    /// cannot continue.
    pub(crate) async fn fail(&mut self, error: BackendError) -> CommandError {
        let was_in_transaction = self.is_in_transaction();
        let error = match error.number() {
            // The proxy interrupted the statement to break a deadlock across databases, so report a
            // deadlock.
            Some(1317) if self.visible.activity().is_deadlocked => {
                let text = "Deadlock found when trying to get lock; try restarting transaction";
                ServerError::new(1213, b"40001", text).into()
            }
            _ => error,
        };
        let is_over = match &error {
            BackendError::Lost { .. } => true,
            BackendError::Away { .. } => false,
            // After a deadlock or an XA rollback error, the server has rolled back its branch. Roll
            // back the others, as a single database would.
            BackendError::Server(error) => matches!(error.number, 1213 | 1402 | 1613 | 1614),
        };
        if was_in_transaction && is_over {
            self.roll_back().await;
        }
        self.after(error, was_in_transaction)
    }

    pub(crate) fn after(&mut self, error: BackendError, was_in_transaction: bool) -> CommandError {
        let told = error.to_client();
        match error {
            BackendError::Lost { .. } if was_in_transaction || self.lost_pin.is_some() => {
                CommandError::Ended(told)
            }
            _ => CommandError::Told(told),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_are_known_by_all_their_words() {
        let is_it = |sql: &str| is_just(sql.as_bytes(), ["SHOW", "SESSIONS"]);
        assert!(is_it(" show\n sessions ;"));
        assert!(!is_it("show sessions like 'x'") && !is_it("show") && !is_it(""));
    }
}
