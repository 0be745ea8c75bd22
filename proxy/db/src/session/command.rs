//! Dispatch of protocol commands and of statements that change the session.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use diwan_mysql::{Capabilities, Change, ChangeUser, Command as Code, Done, ServerError, Status};
use diwan_sharding::{Command, DistSql, Format, first_statement};

use super::client::Ending;
use super::comments::resolved;
use super::{CommandError, Next, Session};
use crate::backend::{Kind, joined};
use crate::login::{LoginError, Side, change_user};

impl Session {
    /// Handles one command from the client.
    pub(super) async fn dispatch(&mut self, payload: &Bytes) -> Result<Next, CommandError> {
        let Some((code, argument)) = payload.split_first() else {
            return Err(unknown());
        };
        // These commands have no response that could carry an error.
        if !matches!(
            *code,
            Code::QUIT | Code::STMT_CLOSE | Code::STMT_SEND_LONG_DATA
        ) {
            self.refresh().await?;
        }

        match *code {
            Code::QUIT => return Ok(Next::End),
            Code::QUERY => return self.query(&payload.slice(1..)).await,
            Code::INIT_DB => self.use_database(argument)?,
            Code::PING => self.done(),
            Code::STMT_PREPARE => {
                self.visible.begin(Some(argument));
                self.prepare(payload.slice(1..)).await?;
            }
            Code::STMT_EXECUTE => self.execute(payload).await?,
            // Box this large future so that it does not increase the future size of every command.
            Code::STMT_BULK_EXECUTE => Box::pin(self.execute_bulk(payload)).await?,
            Code::STMT_FETCH => self.fetch(payload).await?,
            Code::STMT_SEND_LONG_DATA => self.add_long_data(payload),
            Code::STMT_CLOSE => self.close_statement(payload),
            Code::STMT_RESET => {
                self.reset_statement(payload)?;
                self.done();
            }
            Code::SET_OPTION => {
                let Some(&[off, 0]) = argument.get(..2) else {
                    return Err(unknown());
                };
                match off {
                    0 => self.client.capabilities |= Capabilities::MULTI_STATEMENTS,
                    1 => self.client.capabilities &= !Capabilities::MULTI_STATEMENTS,
                    _ => return Err(unknown()),
                }
                self.finish(Ending::Rows, Done::default());
            }
            Code::STATISTICS => {
                let sessions = self.cluster.sessions.all().len();
                let questions = self.cluster.counters.statements.load(Relaxed);
                let text = format!("Threads: {sessions}  Questions: {questions}");
                self.client.packets.write(text.as_bytes());
            }
            Code::FIELD_LIST => self.fields(argument).await?,
            Code::PROCESS_KILL => {
                let Some(id) = argument.get(..4) else {
                    return Err(unknown());
                };
                let id = id
                    .iter()
                    .rev()
                    .fold(0, |id, byte| id << 8 | u64::from(*byte));
                self.kill(id, false)?;
                self.done();
            }
            Code::RESET_CONNECTION => {
                self.reset().await;
                self.done();
            }
            Code::CHANGE_USER => return self.change_user(payload).await,
            _ => return Err(unknown()),
        }
        Ok(Next::Command)
    }

    /// Sends an empty OK packet.
    fn done(&mut self) {
        self.finish(Ending::Ok, Done::default());
    }

    async fn query(&mut self, sql: &Bytes) -> Result<Next, CommandError> {
        let mut rest = &sql[..];
        loop {
            // Split off one statement at a time, because each can change how the next is read.
            let statement;
            (statement, rest) = if self.takes_several() && rest.contains(&b';') {
                first_statement(rest, &self.context)
            } else {
                (rest, &[][..])
            };
            self.visible.begin(Some(statement));
            if !rest.is_empty() {
                self.client.status |= Status::MORE_RESULTS;
            }
            let answered = self.text_statement(statement).await;
            self.client.status &= !Status::MORE_RESULTS;
            answered?;
            if self.is_released || self.visible.is_killed() {
                return Ok(Next::End);
            }
            if rest.is_empty() {
                return Ok(Next::Command);
            }
            self.refresh().await?;
        }
    }

    async fn text_statement(&mut self, sql: &[u8]) -> Result<(), CommandError> {
        if sql.trim_ascii().is_empty() {
            return Err(ServerError::new(1065, b"42000", "Query was empty").into());
        }
        let sql = resolved(sql, self.cluster.dialect, &self.context);
        if let Some(statement) = DistSql::parse(&sql, &self.context)? {
            return Box::pin(self.run_distsql(statement)).await;
        }

        self.choose_database(&sql)?;
        self.protected_statement(&sql, None).await
    }

    fn use_database(&mut self, name: &[u8]) -> Result<(), CommandError> {
        let database = self.cluster.open_database(&self.user, name)?;
        let changes = vec![Change::Schema(database.name.clone().into())];
        self.select(Some(database));
        self.finish(
            Ending::Ok,
            Done {
                changes,
                ..Done::default()
            },
        );
        Ok(())
    }

    /// Executes a statement that the planner delegates to the session.
    pub(super) async fn command(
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
                self.commit_or_tell().await?;
                if self.has_table_locks() {
                    self.unlock_tables().await?;
                }
                if snapshot {
                    Box::pin(self.begin_snapshot(read_only)).await?;
                } else {
                    self.begin(read_only, false);
                }
            }
            Command::Commit { chain, release } => {
                let again = self.again(chain);
                self.commit_or_tell().await?;
                self.begin_again(again);
                self.is_released = release;
            }
            Command::Rollback { chain, release } => {
                let again = self.again(chain);
                self.roll_back().await;
                self.begin_again(again);
                self.is_released = release;
            }
            Command::Savepoint(name) => self.save(&name).await?,
            Command::RollbackTo(name) => self.back_to(&name, false).await?,
            Command::ReleaseSavepoint(name) => self.back_to(&name, true).await?,
            Command::Set(assignments) => {
                let done = self.set(&assignments).await?;
                self.finish(Ending::Ok, done);
                return Ok(());
            }
            Command::Nothing => {}
            Command::Use(name) => return self.use_database(&name),
            Command::Kill { id, query } => self.kill(id, query)?,
            Command::ShowDatabases => return self.show_databases(format).await,
            Command::ShowProcesses => return self.show_processes(format).await,
            Command::ShowDiagnostics => return self.show_diagnostics(sql, format).await,
        }
        self.done();
        Ok(())
    }

    /// Returns the characteristics of the transaction that `AND CHAIN` starts, if any.
    fn again(&self, chain: bool) -> Option<(bool, bool)> {
        let open = self.transaction.as_ref().filter(|_| chain);
        open.map(|open| (open.is_read_only, false))
    }

    fn begin_again(&mut self, again: Option<(bool, bool)>) {
        if let Some((is_read_only, is_snapshot)) = again {
            self.begin(is_read_only, is_snapshot);
        }
    }

    /// Resets the session to its initial state.
    async fn reset(&mut self) {
        self.roll_back().await;
        for held in self.held.values_mut().filter(|held| held.pin.is_some()) {
            held.backend.close();
            held.pin = None;
        }
        self.forget_notes();
        self.release();
        self.variables = Arc::default();
        self.prepared = super::prepared::All::default();
        self.commits_itself = true;

        self.next_characteristics = None;
        self.client.tracked.clear();
        self.visible.activity().pins.clear();
        self.reset_context();
    }

    async fn change_user(&mut self, payload: &[u8]) -> Result<Next, CommandError> {
        let wish = ChangeUser::read(payload)?;
        self.reset().await;
        let sequence = self.client.packets.sequence;
        let stream = self.client.packets.stream();
        let mut side = Side::new(stream, sequence);
        let settings = &self.cluster.settings;
        let changed = change_user(settings, &mut side, self.visible.peer.ip(), &wish).await;
        self.client.packets.sequence = side.sequence;
        match changed {
            Ok(user) => self.user = user,
            // The client has received the error. MariaDB also closes the connection in this case.
            Err(LoginError::Refused(why)) => {
                tracing::warn!(session = self.visible.id, why, "COM_CHANGE_USER failed");
                return Ok(Next::End);
            }
            Err(error) => return Err(std::io::Error::other(error.to_string()).into()),
        }
        self.visible.set_user(&self.user.name);
        if let Some(charset) = wish.charset.and_then(|charset| u8::try_from(charset).ok())
            && charset != 0
        {
            self.kind = Kind::new(self.client.capabilities, charset);
            self.reset_context();
        }
        // The new user must not keep a database that only the previous one may use.
        self.select(None);
        let selected = self
            .cluster
            .initial_database(&self.user, &wish.database)
            .map_err(CommandError::Ended)?;
        self.select(selected);
        self.done();
        Ok(Next::Command)
    }

    /// Handles `KILL`. A session may also kill itself.
    fn kill(&mut self, id: u64, only_query: bool) -> Result<(), CommandError> {
        let Some(session) = self.cluster.sessions.get(id) else {
            let text = format!("Unknown thread id: {id}");
            return Err(ServerError::new(1094, b"HY000", text).into());
        };
        if session.user() != self.user.name && !self.user.is_admin {
            let text = format!("You are not owner of thread {id}");
            return Err(ServerError::new(1095, b"HY000", text).into());
        }
        tracing::info!(
            session = id,
            by = self.visible.id,
            only_query,
            "killing a session or its query"
        );
        if !only_query {
            session.kill();
        }
        self.cluster.interrupt(&session);
        Ok(())
    }

    /// Handles `COM_FIELD_LIST`. The argument is a table name, a zero byte and a pattern that only
    /// old clients send.
    async fn fields(&mut self, argument: &[u8]) -> Result<(), CommandError> {
        let table = argument.split(|byte| *byte == 0).next().unwrap_or_default();
        let name = super::transaction::identifier(table);
        let sql = joined(&[b"SELECT * FROM ", &name[..], b" LIMIT 0"]);
        self.choose_database(&sql)?;
        for column in self.describe(&sql).await?.columns {
            self.client.field_definition(&column);
        }
        self.finish(Ending::Rows, Done::default());
        Ok(())
    }
}

fn unknown() -> CommandError {
    ServerError::new(1047, b"08S01", "Unknown command").into()
}
