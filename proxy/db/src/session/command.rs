//! Dispatch of protocol commands and of statements that change the session.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use diwan_proxy_sharding::{Command, DistSql, Format, first_statement};
use diwan_wire_mysql::{
    Capabilities, ChangeUser, Command as Code, OkPacket, ServerError, ServerStatus, SessionChange,
    read_statement_id,
};

use super::client::ResponseEnd;
use super::comments::resolve_executable_comments;
use super::{CommandError, Session, SessionFlow};
use crate::backend::{ConnectionOptions, concat_bytes};
use crate::login::{LoginChannel, LoginError, authenticate_change_user};

impl Session {
    /// Handles one command from the client.
    pub(super) async fn dispatch(&mut self, payload: &Bytes) -> Result<SessionFlow, CommandError> {
        let Some((code, argument)) = payload.split_first() else {
            return Err(unknown_command());
        };
        // These commands have no response that could carry an error.
        if !matches!(
            *code,
            Code::QUIT | Code::STMT_CLOSE | Code::STMT_SEND_LONG_DATA
        ) {
            // A pool's health check uses no table.
            if *code != Code::PING {
                self.pass_gate().await;
            }
            self.refresh_configuration().await?;
        }

        match *code {
            Code::QUIT => return Ok(SessionFlow::End),
            Code::QUERY => return self.handle_query(&payload.slice(1..)).await,
            Code::INIT_DB => self.use_database(argument)?,
            Code::PING => self.send_ok(),
            Code::STMT_PREPARE => {
                self.handle.begin_activity(Some(argument));
                self.prepare_statement(payload.slice(1..)).await?;
            }
            Code::STMT_EXECUTE | Code::STMT_BULK_EXECUTE => {
                let statement_id = read_statement_id(payload)?;
                let measurement = self.measure_prepared(statement_id)?;
                let limits = self.prepared.get(statement_id)?.limits;
                let former_limit = self.enter_limits(limits);
                let outcome = if *code == Code::STMT_EXECUTE {
                    self.execute_statement(payload).await
                } else {
                    // This large future must not increase the future size of every command.
                    Box::pin(self.execute_bulk(payload)).await
                };
                self.leave_limits(former_limit);
                self.record_statement(measurement, &outcome);
                outcome?;
            }
            Code::STMT_FETCH => self.fetch(payload).await?,
            Code::STMT_SEND_LONG_DATA => self.add_long_data(payload),
            Code::STMT_CLOSE => self.close_statement(payload),
            Code::STMT_RESET => {
                self.reset_statement(payload)?;
                self.send_ok();
            }
            Code::SET_OPTION => {
                // The argument is a 16-bit option: 0 enables multiple statements, 1 disables them.
                let Some(&[option, 0]) = argument.get(..2) else {
                    return Err(unknown_command());
                };
                match option {
                    0 => self.client.capabilities |= Capabilities::MULTI_STATEMENTS,
                    1 => self.client.capabilities &= !Capabilities::MULTI_STATEMENTS,
                    _ => return Err(unknown_command()),
                }
                self.finish_response(ResponseEnd::Rows, OkPacket::default());
            }
            Code::STATISTICS => {
                let sessions = self.cluster.sessions.all().len();
                let statement_count = self.cluster.counters.statements.load(Relaxed);
                let text = format!("Threads: {sessions}  Questions: {statement_count}");
                self.client.packets.write(text.as_bytes());
            }
            Code::FIELD_LIST => self.list_fields(argument).await?,
            Code::PROCESS_KILL => {
                // The argument is a 32-bit little-endian connection ID.
                let Some(id) = argument.get(..4) else {
                    return Err(unknown_command());
                };
                let id = id
                    .iter()
                    .rev()
                    .fold(0, |id, byte| id << 8 | u64::from(*byte));
                Box::pin(self.kill_session(id, false)).await?;
                self.send_ok();
            }
            Code::RESET_CONNECTION => {
                self.reset().await;
                self.send_ok();
            }
            Code::CHANGE_USER => return self.change_user(payload).await,
            _ => return Err(unknown_command()),
        }
        Ok(SessionFlow::Command)
    }

    /// Sends an empty OK packet.
    fn send_ok(&mut self) {
        self.finish_response(ResponseEnd::Ok, OkPacket::default());
    }

    async fn handle_query(&mut self, sql: &Bytes) -> Result<SessionFlow, CommandError> {
        let mut rest = &sql[..];
        loop {
            // Split off one statement at a time, because each can change how the next is read.
            let statement;
            (statement, rest) = if self.allows_multi_statements() && rest.contains(&b';') {
                first_statement(rest, &self.context)
            } else {
                (rest, &[][..])
            };

            self.handle.begin_activity(Some(statement));
            if !rest.is_empty() {
                self.client.status |= ServerStatus::MORE_RESULTS;
            }
            let (limits, inner) = self.split_limits(statement);
            let measurement = self.measure_text(inner);
            let former_limit = self.enter_limits(limits);
            let outcome = self.run_text_statement(inner).await;
            self.leave_limits(former_limit);
            self.record_statement(measurement, &outcome);
            self.client.status &= !ServerStatus::MORE_RESULTS;
            outcome?;

            if self.is_released || self.handle.is_killed() {
                return Ok(SessionFlow::End);
            }
            if rest.is_empty() {
                return Ok(SessionFlow::Command);
            }
            self.pass_gate().await;
            self.refresh_configuration().await?;
        }
    }

    async fn run_text_statement(&mut self, sql: &[u8]) -> Result<(), CommandError> {
        if sql.trim_ascii().is_empty() {
            return Err(ServerError::new(1065, b"42000", "Query was empty").into());
        }
        let sql = resolve_executable_comments(sql, self.cluster.dialect, &self.context);
        if let Some(statement) = DistSql::parse(&sql, &self.context)? {
            return Box::pin(self.run_distsql(statement)).await;
        }

        self.choose_database(&sql)?;
        self.run_protected_statement(&sql, None).await
    }

    fn use_database(&mut self, name: &[u8]) -> Result<(), CommandError> {
        let database = self.cluster.open_database(&self.user, name)?;
        let changes = vec![SessionChange::Schema(database.name.clone().into())];
        self.select_database(Some(database));
        self.finish_response(
            ResponseEnd::Ok,
            OkPacket {
                changes,
                ..OkPacket::default()
            },
        );
        Ok(())
    }

    /// Executes a statement that the planner delegates to the session.
    pub(super) async fn run_session_command(
        &mut self,
        command: Command,
        sql: &[u8],
        format: Format,
    ) -> Result<(), CommandError> {
        match command {
            Command::Begin {
                read_only,
                snapshot,
            } => {
                // As in MySQL, starting a transaction commits the open one and releases table
                // locks.
                self.commit_or_report().await?;
                if self.has_table_locks() {
                    self.unlock_tables().await?;
                }
                if snapshot {
                    Box::pin(self.begin_snapshot(read_only)).await?;
                } else {
                    self.begin_transaction(read_only, false);
                }
            }
            Command::Commit { chain, release } => {
                let chained = self.chained_transaction(chain);
                self.commit_or_report().await?;
                self.begin_chained(chained);
                self.is_released = release;
            }
            Command::Rollback { chain, release } => {
                let chained = self.chained_transaction(chain);
                self.roll_back().await;
                self.begin_chained(chained);
                self.is_released = release;
            }
            Command::Savepoint(name) => self.create_savepoint(&name).await?,
            Command::RollbackTo(name) => self.rollback_or_release_savepoint(&name, false).await?,
            Command::ReleaseSavepoint(name) => {
                self.rollback_or_release_savepoint(&name, true).await?
            }
            Command::Set(assignments) => {
                let done = self.apply_assignments(&assignments).await?;
                self.finish_response(ResponseEnd::Ok, done);
                return Ok(());
            }
            Command::Nothing => {}
            Command::Use(name) => return self.use_database(&name),
            Command::Kill { id, query } => self.kill_session(id, query).await?,
            Command::ShowDatabases => return self.show_databases(format).await,
            Command::ShowProcesses => return self.show_processes(format).await,
            Command::ShowDiagnostics => return self.show_diagnostics(sql, format).await,
        }

        self.send_ok();
        Ok(())
    }

    /// Returns the characteristics of the transaction that `AND CHAIN` starts, if any.
    fn chained_transaction(&self, chain: bool) -> Option<(bool, bool)> {
        let open = self.transaction.as_ref().filter(|_| chain);
        open.map(|open| (open.is_read_only, false))
    }

    fn begin_chained(&mut self, chained: Option<(bool, bool)>) {
        if let Some((is_read_only, is_snapshot)) = chained {
            self.begin_transaction(is_read_only, is_snapshot);
        }
    }

    /// Resets the session to its initial state.
    async fn reset(&mut self) {
        self.roll_back().await;

        // A pinned connection has session state that the next user must not see, so it is not
        // pooled.
        for held in self.held.values_mut().filter(|held| held.pin.is_some()) {
            held.backend.mark_broken();
            held.pin = None;
        }

        self.clear_diagnostics();
        self.release_connections();
        self.variables = Arc::default();
        self.prepared = super::prepared::PreparedStatements::default();
        self.is_autocommit = true;

        self.next_characteristics = None;
        self.client.tracked.clear();
        self.handle.activity().pins.clear();
        self.reset_context();
    }

    /// Handles `COM_CHANGE_USER`: resets the session, authenticates the new user, and selects the
    /// requested character set and database.
    async fn change_user(&mut self, payload: &[u8]) -> Result<SessionFlow, CommandError> {
        let request = ChangeUser::read(payload)?;
        self.reset().await;

        // The authentication exchange uses the raw stream, and continues the packet sequence.
        let sequence = self.client.packets.sequence;
        let stream = self.client.packets.stream();
        let mut channel = LoginChannel::new(stream, sequence);
        let settings = &self.cluster.settings;
        let authentication =
            authenticate_change_user(settings, &mut channel, self.handle.peer.ip(), &request).await;
        self.client.packets.sequence = channel.sequence;

        match authentication {
            Ok(user) => self.user = user,
            // The client has received the error. MariaDB also closes the connection in this case.
            Err(LoginError::Rejected(reason)) => {
                tracing::warn!(session = self.handle.id, reason, "COM_CHANGE_USER failed");
                return Ok(SessionFlow::End);
            }
            Err(error) => return Err(std::io::Error::other(error.to_string()).into()),
        }

        self.handle.set_user(&self.user.name);
        if let Some(charset) = request
            .charset
            .and_then(|charset| u8::try_from(charset).ok())
            && charset != 0
        {
            self.kind = ConnectionOptions::new(self.client.capabilities, charset);
            self.reset_context();
        }

        // The new user must not keep a database that only the previous one may use.
        self.select_database(None);
        let selected = self
            .cluster
            .initial_database(&self.user, &request.database)
            .map_err(CommandError::Fatal)?;
        self.select_database(selected);
        self.send_ok();
        Ok(SessionFlow::Command)
    }

    /// Handles `COM_FIELD_LIST`. The argument is a table name, a zero byte and a pattern that only
    /// old clients send.
    async fn list_fields(&mut self, argument: &[u8]) -> Result<(), CommandError> {
        let table = argument.split(|byte| *byte == 0).next().unwrap_or_default();
        let name = super::transaction::quote_identifier(table);
        let sql = concat_bytes(&[b"SELECT * FROM ", &name[..], b" LIMIT 0"]);
        self.choose_database(&sql)?;
        for column in self.describe_statement(&sql).await?.columns {
            self.client.write_field_definition(&column);
        }
        self.finish_response(ResponseEnd::Rows, OkPacket::default());
        Ok(())
    }
}

fn unknown_command() -> CommandError {
    ServerError::new(1047, b"08S01", "Unknown command").into()
}
