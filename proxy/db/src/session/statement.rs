//! Execution of a statement, from planning to the response.

use std::sync::atomic::Ordering::Relaxed;

use diwan_clock::unix_ms;
use diwan_mysql::{Done, Execute, Parameter, ServerError, Status};
use diwan_sharding::{Access, Action, Argument, Merge, Part, Plan, Rejection};

use super::client::{Client, Ending};
use super::comments::resolved;
use super::parameters::{parameter_of, value_of};
use super::transaction::TransactionMode;
use super::{CommandError, Session};
use crate::backend::{Backend, BackendError, ResponseStart, Row};
use crate::cluster::ReadPreference;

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
    let null = parameter_of(&diwan_sharding::Value::Null);
    let own: Vec<Parameter> = part
        .parameters
        .iter()
        .map(|argument| match argument {
            Argument::Client(at) => parameters.get(*at).unwrap_or(&null).clone(),
            Argument::New(value) => parameter_of(value),
        })
        .collect();
    let own: Vec<&Parameter> = own.iter().collect();
    backend.send(&Execute::write(statement.id, &own)).await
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
async fn relay(client: &mut Client, backend: &mut Backend) -> Result<(Ending, Done), Interruption> {
    let mut first = backend.answer().await.map_err(Interruption::Silence)?;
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
        // These statements bypass the planner.
        if is_just(sql, ["SHOW", "SESSIONS"]) {
            return self.show_sessions().await;
        }
        if is_just(sql, ["UNLOCK", "TABLES"]) {
            return self.unlock_tables().await;
        }
        let is_empty = sql.trim_ascii().is_empty();
        let meant = resolved(sql, self.cluster.dialect, &self.context);
        let sql = &*meant;
        let plan = match self.plan(sql, parameters.unwrap_or_default()) {
            // A statement that contains only comments succeeds without running.
            Err(refusal) if refusal.number == 1065 && !is_empty => {
                self.finish(Ending::Ok, Done::default());
                return Ok(());
            }
            plan => plan?,
        };
        match plan.action {
            Action::Session(command) => {
                if !matches!(command, diwan_sharding::Command::ShowDiagnostics) {
                    self.forget_notes();
                }
                self.command(command, sql).await
            }
            Action::Run { .. } => {
                self.forget_notes();
                let (ending, done) = self.run_plan(plan, sql, parameters).await?;
                self.finish(ending, done);
                Ok(())
            }
        }
    }

    pub(super) fn plan(&mut self, sql: &[u8], parameters: &[Parameter]) -> Result<Plan, Rejection> {
        let names_autocommit = sql
            .windows(10)
            .any(|it| it.eq_ignore_ascii_case(b"autocommit"));
        self.shows_autocommit = !self.commits_itself && names_autocommit;
        self.context.last_insert_id = self.last_insert_id;
        self.context.now_ms = unix_ms();
        let values: Vec<_> = parameters.iter().map(value_of).collect();
        self.cluster.planner.plan(sql, &values, &self.context)
    }

    /// Executes a plan and writes its response, except for the final packet.
    pub(super) async fn run_plan(
        &mut self,
        plan: Plan,
        sql: &[u8],
        parameters: Option<&[Parameter]>,
    ) -> Result<(Ending, Done), CommandError> {
        let Action::Run { parts, merge } = plan.action else {
            return Ok((Ending::Ok, Done::default()));
        };
        // DDL commits implicitly, except for DDL on temporary tables.
        if plan.access == Access::Define && !plan.pins_connection {
            self.commit_or_tell().await?;
        } else if !self.commits_itself && self.transaction.is_none() {
            self.begin(false, false);
        }
        let sources = self.sources(&parts, plan.access)?;
        self.refuse_torn_write(&sources, plan.access)?;
        // A write with several parts needs a transaction to be atomic.
        let is_divided = plan.access == Access::Write && parts.len() > 1;
        // `SET TRANSACTION` applies to the next transaction, even if that is a single autocommit
        // statement.
        let is_special = plan.access != Access::Define && self.next_characteristics.is_some();
        let is_own = self.transaction.is_none() && (is_divided || is_special);
        if is_own {
            self.begin(false, false);
        }
        let answered = match &merge {
            Merge::Rows(merge) => self.run_merged(&parts, &sources, merge, parameters).await,
            _ if parts.len() == 1 => {
                self.run_one(&parts[0], sources[0], plan.access, parameters)
                    .await
            }
            merge => self.run_all(&parts, &sources, merge, parameters).await,
        };
        let (ending, mut done) = match answered {
            Ok(answered) => answered,
            Err(trouble) => {
                if is_own {
                    self.roll_back().await;
                }
                return Err(trouble);
            }
        };
        if done.warnings > 0 {
            // Read the warnings now, before another session reuses these connections.
            self.read_warnings(&sources).await;
        }
        if plan.access == Access::Write {
            for source in &sources {
                if let Some(held) = self.held.get_mut(source) {
                    held.has_changed = true;
                }
            }
        }
        if plan.pins_connection {
            self.pin(&sources, sql).await?;
        }
        if is_own {
            self.commit_or_tell().await?;
        }
        if plan.changes_schema {
            self.read_schemas(&sources).await;
        }
        if let Some(key) = plan.generated_key {
            done.insert_id = key;
        }
        if done.insert_id != 0 {
            self.last_insert_id = done.insert_id;
        }
        Ok((ending, done))
    }

    /// Writes the final packet of a response.
    pub(crate) fn finish(&mut self, ending: Ending, mut done: Done) {
        done.warnings = done.warnings.saturating_add(self.own_warnings);
        self.client.end(ending, done);
    }

    pub(super) fn sources(
        &self,
        parts: &[Part],
        access: Access,
    ) -> Result<Vec<usize>, CommandError> {
        let wish = ReadPreference {
            access,
            is_in_transaction: self.transaction.is_some(),
            needs_primary: self.held.values().any(|held| held.has_changed),
        };
        let source = |part: &Part| {
            let Some(chosen) = self.cluster.source(&part.source, &wish) else {
                let text = format!("unknown data source {}", part.source);
                return Err(ServerError::new(1105, b"HY000", text).into());
            };
            // A transaction keeps its replica so that it reads one consistent snapshot.
            let is_replica = |source: &usize| self.cluster.is_replica_of(&part.source, *source);
            let kept = self.held.keys().copied().find(is_replica);
            Ok(kept.filter(|_| is_replica(&chosen)).unwrap_or(chosen))
        };
        parts.iter().map(source).collect()
    }

    /// Rejects writes to several databases in a non-XA transaction, unless the transaction type is
    /// LOCAL.
    fn refuse_torn_write(&self, sources: &[usize], access: Access) -> Result<(), CommandError> {
        let is_plain = self.transaction.as_ref().is_some_and(|open| {
            matches!(open.manner, TransactionMode::Plain(_)) && self.cluster.logs.is_some()
        });
        if !is_plain || !matches!(access, Access::Write) {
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
                "a transaction WITH CONSISTENT SNAPSHOT cannot write to several databases; use BEGIN instead",
            )
            .into()),
        }
    }

    /// Runs a single-part statement and relays its response.
    async fn run_one(
        &mut self,
        part: &Part,
        source: usize,
        access: Access,
        parameters: Option<&[Parameter]>,
    ) -> Result<(Ending, Done), CommandError> {
        let mut is_repeatable = access == Access::Read && self.transaction.is_none();
        loop {
            let mut held = match self.take(source).await {
                Ok(held) => held,
                Err(error) => return Err(self.fail(error).await),
            };
            is_repeatable &= held.pin.is_none();
            let answered = match send(&mut held.backend, part, parameters).await {
                Ok(()) => relay(&mut self.client, &mut held.backend).await,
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
        let was_in_transaction = self.transaction.is_some();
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

    /// Handles `UNLOCK TABLES`. Locks exist only if a hint routed `LOCK TABLES` to one server, but
    /// backup tools send this statement regardless.
    async fn unlock_tables(&mut self) -> Result<(), CommandError> {
        for held in self.held.values_mut() {
            if held.backend.has_locked_tables()
                && let Err(error) = held.backend.control(&["UNLOCK TABLES"]).await
            {
                return Err(self.fail(error).await);
            }
        }
        self.finish(Ending::Ok, Done::default());
        Ok(())
    }

    async fn read_schemas(&mut self, sources: &[usize]) {
        let mut sources = sources.to_vec();
        sources.sort_unstable();
        sources.dedup();
        for source in sources {
            let Ok(mut held) = self.take(source).await else {
                continue;
            };
            // On failure, the monitoring task reads the schema later.
            if let Err(error) = self.cluster.read_schema(&mut held.backend).await {
                tracing::warn!(%error, "failed to read the database schema; will retry later");
            }
            self.keep(held);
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
