//! A single connection from the proxy to a database.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_proxy_sharding::Column;
use diwan_wire_mysql::{
    Capabilities, Command, Login, MalformedPacket, OkPacket, PrepareResponse, ServerError,
    ServerHandshake, ServerStatus, SessionChange, read_column_count, read_text_row,
};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout};

use super::breaker::{InterruptibleStream, Interruption};
use super::pool::PoolSlot;
use super::profile::ConnectionProfile;
use super::statements::{Statement, StatementCache};
use super::variables::{Variables, concat_bytes, is_server_maintained};
use crate::DataSource;
use crate::login::{LoginError, connect_and_read_handshake, log_in_to_server};
use crate::packets::{MESSAGE_BYTES_MAX, PacketStream};

/// Timeout for statements that the proxy issues itself. The connection is abandoned when it
/// expires.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(15);
/// Capability flags that the proxy requests on every database connection.
const CAPABILITIES: u32 = Capabilities::LONG_FLAG
    | Capabilities::PROTOCOL_41
    | Capabilities::TRANSACTIONS
    | Capabilities::SECURE_CONNECTION
    | Capabilities::MULTI_STATEMENTS
    | Capabilities::MULTI_RESULTS
    | Capabilities::PREPARED_MULTI_RESULTS
    | Capabilities::PLUGIN_AUTH
    | Capabilities::PLUGIN_AUTH_LENGTH_ENCODED
    | Capabilities::ATTRIBUTES
    | Capabilities::SESSION_TRACK
    | Capabilities::DEPRECATE_EOF;

/// Error of a request to a database.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum BackendError {
    /// The server returned an error packet.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// The connection was lost, so the request may or may not have been executed.
    #[error("{name}: {reason}")]
    Lost { name: Arc<str>, reason: String },
    /// The database is unavailable, and the request was not sent.
    #[error("{name}: {reason}")]
    Unavailable { name: Arc<str>, reason: String },
}

impl BackendError {
    /// Returns the MySQL error to send to the client.
    pub(crate) fn to_client_error(&self) -> ServerError {
        match self {
            Self::Server(error) => error.clone(),
            Self::Lost { .. } => ServerError::new(1158, b"08S01", self.to_string()),
            Self::Unavailable { .. } => ServerError::new(1429, b"HY000", self.to_string()),
        }
    }

    pub(crate) fn error_number(&self) -> Option<u16> {
        match self {
            Self::Server(error) => Some(error.number),
            _ => None,
        }
    }
}

/// Options negotiated in the handshake. Connections with different options are not interchangeable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ConnectionOptions {
    /// Client capability flags that affect the semantics of statements.
    capabilities: u32,
    pub(crate) charset: u8,
}

impl ConnectionOptions {
    /// The options for the proxy's own queries. 45 is the collation `utf8mb4_general_ci`.
    pub(crate) const INTERNAL: Self = Self {
        capabilities: 0,
        charset: 45,
    };

    pub(crate) fn new(capabilities: u32, charset: u8) -> Self {
        const SEMANTIC_FLAGS: u32 =
            Capabilities::FOUND_ROWS | Capabilities::IGNORE_SPACE | Capabilities::LOCAL_FILES;
        Self {
            capabilities: capabilities & SEMANTIC_FLAGS,
            charset,
        }
    }
}

/// The first part of a server response.
pub(crate) enum ResponseStart {
    /// An OK packet without a result set.
    Done(OkPacket),
    /// The packet with which the server requests a client file for `LOAD DATA LOCAL`.
    File(Bytes),
    /// Column definitions of a result set whose rows follow.
    Columns(Vec<Bytes>),
}

/// A row of a result set, or the packet that terminates it.
pub(crate) enum Row {
    Row(Bytes),
    End(OkPacket),
}

/// A connection to a database.
///
/// Dropping it closes the connection, and the server rolls back any transaction that is not
/// prepared.
pub(crate) struct Backend {
    pub(super) packets: PacketStream,
    /// Index of the data source.
    pub(crate) source: usize,
    pub(crate) name: Arc<str>,
    /// Connection ID assigned by the server.
    pub(crate) id: u32,
    pub(crate) kind: ConnectionOptions,
    pub(crate) variables: Arc<Variables>,
    pub(super) profile: ConnectionProfile,
    /// The connection's `auto_increment_increment` under its profile, once it has been read.
    pub(super) key_step: Option<u64>,
    /// The statements that restore the effect of the server's `init_connect`.
    pub(super) initial_statements: Vec<Vec<u8>>,
    /// Number of outstanding responses.
    pub(super) pending_responses: usize,
    /// Statement that starts a transaction, to be sent with the next command.
    pub(super) pending_begin: Option<Vec<u8>>,
    /// Statement that starts a transaction, once it has been sent and until its response is read.
    pub(super) sent_begin: Option<Vec<u8>>,
    /// Whether multi-statement queries are enabled.
    pub(super) allows_multi_statements: bool,
    is_broken: bool,
    /// The signal with which the pool's circuit breaker interrupts the connection.
    interruption: Option<Arc<Interruption>>,
    /// Value of `@@autocommit` on this connection.
    pub(crate) is_autocommit: bool,
    /// Transaction state string, as reported by session state tracking.
    pub(crate) transaction: Vec<u8>,
    /// Whether the session has run `LOCK TABLES` here. MySQL stops reporting the locks after DDL.
    pub(crate) is_locked: bool,
    /// Names and values of the variables that recent statements changed.
    pub(crate) changed_variables: Vec<(Vec<u8>, Vec<u8>)>,
    statements: StatementCache,
    /// Schema version for which the cached statements were prepared.
    schema_version: u64,
    pub(crate) idle_since: Instant,
    /// Pool slot that this connection occupies.
    pub(super) slot: Option<PoolSlot>,
    /// Pool permit, held while a session uses the connection.
    pub(super) permit: Option<OwnedSemaphorePermit>,
    /// The server's `max_allowed_packet`, if known. The server closes a connection that sends a
    /// larger command.
    pub(crate) command_bytes_max: usize,
}

impl Backend {
    /// Opens a connection for the proxy's own queries, outside the pools.
    pub(crate) async fn connect_internal(
        source_index: usize,
        source: &DataSource,
    ) -> Result<Self, BackendError> {
        let profile = ConnectionProfile::internal(source);
        Self::connect(source_index, source, ConnectionOptions::INTERNAL, profile).await
    }

    /// Connects and logs in.
    ///
    /// An error packet from the server is returned as [`BackendError::Server`]. Any other failure
    /// to log in is reported as an unavailable data source.
    pub(super) async fn connect(
        source_index: usize,
        source: &DataSource,
        kind: ConnectionOptions,
        profile: ConnectionProfile,
    ) -> Result<Self, BackendError> {
        let name: Arc<str> = source.name.as_str().into();

        let unavailable = |reason: String| BackendError::Unavailable {
            name: name.clone(),
            reason: format!("{}: {reason}", source.address),
        };
        let map_login_error = |error: LoginError| match error {
            LoginError::Server(error) => BackendError::Server(error),
            error => unavailable(error.to_string()),
        };

        let (stream, first_packet) = connect_and_read_handshake(source)
            .await
            .map_err(map_login_error)?;
        let handshake = match ServerHandshake::read(&first_packet) {
            Ok(handshake) => handshake,
            Err(malformed) => {
                // A server that rejects the connection sends an error instead of its handshake.
                return Err(match ServerError::read(&first_packet) {
                    Ok(error) => error.into(),
                    Err(_) => unavailable(malformed.to_string()),
                });
            }
        };

        let missing_capabilities = CAPABILITIES & !handshake.capabilities;
        if missing_capabilities & (Capabilities::SESSION_TRACK | Capabilities::DEPRECATE_EOF) != 0 {
            return Err(unavailable(
                "the server lacks session state tracking; MariaDB 10.2, MySQL 5.7 or later is required".into(),
            ));
        }

        let login = Login {
            capabilities: CAPABILITIES | kind.capabilities,
            extended_capabilities: handshake.extended_capabilities
                & Capabilities::EXTENDED_METADATA,
            packet_bytes_max: MESSAGE_BYTES_MAX as u32,
            charset: kind.charset,
            database: source.database.clone().into_bytes(),
            // One connection attribute, as a length-prefixed key and value.
            attributes: b"\x0c_client_name\x05diwan".to_vec(),
            ..Login::default()
        };

        let (transport, _) = match log_in_to_server(source, stream, &handshake, login).await {
            // The server accepts this password only over TLS, so start again with a TLS connection.
            Err(LoginError::NeedsTls) => {
                let tls_source = source
                    .with_tls()
                    .ok_or_else(|| map_login_error(LoginError::NeedsTls))?;
                return Box::pin(Self::connect(source_index, &tls_source, kind, profile)).await;
            }
            result => result.map_err(map_login_error)?,
        };

        let mut backend = Self {
            packets: PacketStream::new(transport.into_duplex()),
            source: source_index,
            name,
            id: handshake.connection,
            kind,
            variables: Arc::default(),
            profile,
            key_step: None,
            initial_statements: Vec::new(),
            pending_responses: 0,
            pending_begin: None,
            sent_begin: None,
            allows_multi_statements: true,
            is_broken: false,
            interruption: None,
            is_autocommit: true,
            transaction: Vec::new(),
            is_locked: false,
            changed_variables: Vec::new(),
            statements: StatementCache::default(),
            schema_version: 0,
            idle_since: Instant::now(),
            slot: None,
            permit: None,
            command_bytes_max: usize::MAX,
        };

        if backend.profile.is_pooled {
            backend.record_initial_variables().await?;
        }
        backend.apply_profile().await?;
        Ok(backend)
    }

    pub(super) fn allow_interruption(&mut self, interruption: Arc<Interruption>) {
        self.interruption = Some(interruption.clone());
        let stream = std::mem::replace(self.packets.stream(), Box::new(tokio::io::empty()));
        *self.packets.stream() = Box::new(InterruptibleStream {
            stream,
            interruption,
        });
    }

    /// Lifts the limit on the size of a packet. An event of the binary log has two versions of a
    /// row, which may belong to any database.
    pub(crate) fn accept_any_packet_size(&mut self) {
        self.packets.payload_bytes_max = usize::MAX;
    }

    /// Returns whether the circuit breaker has made the connection unusable.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.interruption
            .as_deref()
            .is_some_and(Interruption::is_requested)
    }

    pub(super) fn connection_lost(&mut self, reason: impl ToString) -> BackendError {
        self.is_broken = true;
        BackendError::Lost {
            name: self.name.clone(),
            reason: reason.to_string(),
        }
    }

    fn protocol_error(&mut self, malformed: &MalformedPacket) -> BackendError {
        self.connection_lost(malformed)
    }

    /// Returns whether the connection is intact and no response is outstanding.
    pub(crate) fn is_ready(&self) -> bool {
        self.pending_responses == 0 && !self.is_broken
    }

    /// Returns whether no response is outstanding and no transaction is open.
    pub(crate) fn is_clean(&self) -> bool {
        self.is_ready()
            && self.pending_begin.is_none()
            && !self.is_locked
            && self.transaction.iter().all(|letter| *letter == b'_')
    }

    /// Returns whether the open transaction may have modified or locked data.
    pub(crate) fn has_written(&self) -> bool {
        SessionChange::has_written(&self.transaction)
    }

    /// Returns whether the server has rolled back the open transaction after a failed statement.
    /// An error packet does not report that, and the server's settings decide it.
    pub(crate) async fn has_ended_transaction(&mut self) -> bool {
        if self.pending_begin.is_some() || self.has_locked_tables() {
            return false;
        }

        let response = async {
            self.send_query(b"DO 0").await?;
            self.discard_response().await
        };
        match response.await {
            Ok(done) => done.status & ServerStatus::IN_TRANSACTION == 0,
            // An XA branch that was rolled back rejects further statements.
            Err(error) => matches!(error.error_number(), Some(1399 | 1402 | 1613 | 1614)),
        }
    }

    /// Returns whether `LOCK TABLES` is in effect.
    pub(crate) fn has_locked_tables(&self) -> bool {
        self.is_locked || self.transaction.contains(&b'L')
    }

    /// Returns whether the idle connection is still open and has received no unexpected data.
    pub(crate) async fn is_idle_and_open(&mut self) -> bool {
        self.is_ready() && self.packets.is_idle_and_open().await
    }

    /// Waits until the server closes the idle connection, or the circuit breaker interrupts it.
    pub(crate) async fn closed(&mut self) {
        self.packets.closed().await;
    }

    /// Marks the connection as broken, so that it is not returned to the pool.
    pub(crate) fn mark_broken(&mut self) {
        self.is_broken = true;
    }

    /// Closes the connection in such a way that the server does not log it as aborted.
    pub(crate) async fn quit(mut self) {
        let _ = self.send(&[Command::QUIT]).await;
    }

    /// Releases large buffers and marks the connection as idle.
    pub(crate) fn mark_idle(&mut self) {
        self.packets.shrink_buffers();
        self.changed_variables.clear();
        self.idle_since = Instant::now();
    }

    /// Sends a command that has a response.
    pub(crate) async fn send(&mut self, payload: &[u8]) -> Result<(), BackendError> {
        self.send_pending_begin().await?;
        if payload.len() > self.command_bytes_max {
            let name = &self.name;
            let bytes = payload.len();
            let limit = self.command_bytes_max;
            let text = format!(
                "the command has {bytes} bytes, but max_allowed_packet of {name} is {limit}"
            );
            return Err(ServerError::new(1153, b"08S01", text).into());
        }
        self.pending_responses += 1;
        self.packets.write_command(payload);
        self.packets
            .flush()
            .await
            .map_err(|error| self.connection_lost(error))
    }

    /// Sends a further packet of the current command, such as a chunk of a file.
    pub(crate) async fn send_continuation(&mut self, payload: &[u8]) -> Result<(), BackendError> {
        self.packets.write(payload);
        self.packets
            .flush()
            .await
            .map_err(|error| self.connection_lost(error))
    }

    pub(crate) async fn next_packet(&mut self) -> Result<Bytes, BackendError> {
        if let Some(pending_begin) = self.sent_begin.take() {
            let begin_result = match self.read_packet().await {
                Ok(payload) => self.apply_ok_packet(&payload)?,
                Err(error) => {
                    self.pending_begin = Some(pending_begin);
                    return Err(error);
                }
            };
            if begin_result.status & ServerStatus::MORE_RESULTS == 0 {
                return Err(self.connection_lost("the server started the transaction but returned no result for its first statement"));
            }
        }
        self.read_packet().await
    }

    async fn read_packet(&mut self) -> Result<Bytes, BackendError> {
        let payload = match self.packets.read().await {
            Ok(payload) => payload,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Err(self.connection_lost("the server closed the connection"));
            }
            Err(error) => return Err(self.connection_lost(error)),
        };

        if payload.first() == Some(&0xff) {
            self.pending_responses = self.pending_responses.saturating_sub(1);
            let error = ServerError::read(&payload);
            return Err(match error {
                Ok(error) => error.into(),
                Err(malformed) => self.protocol_error(&malformed),
            });
        }
        Ok(payload)
    }

    fn apply_ok_packet(&mut self, payload: &[u8]) -> Result<OkPacket, BackendError> {
        let done = OkPacket::read(payload).map_err(|malformed| self.protocol_error(&malformed))?;
        if done.status & ServerStatus::MORE_RESULTS == 0 {
            self.pending_responses = self.pending_responses.saturating_sub(1);
        }

        self.is_autocommit = done.status & ServerStatus::AUTOCOMMIT != 0;
        for change in &done.changes {
            match change {
                SessionChange::Transaction(state) => self.transaction.clone_from(state),
                SessionChange::Variable(name, _) if is_server_maintained(name) => {}
                SessionChange::Variable(name, value) => {
                    self.changed_variables.push((name.clone(), value.clone()))
                }
                _ => {}
            }
        }
        Ok(done)
    }

    /// Reads the start of the next response.
    pub(crate) async fn read_response_start(&mut self) -> Result<ResponseStart, BackendError> {
        let payload = self.next_packet().await?;
        match payload.first() {
            Some(0x00) => Ok(ResponseStart::Done(self.apply_ok_packet(&payload)?)),
            Some(0xfb) => Ok(ResponseStart::File(payload)),
            _ => {
                let count = read_column_count(&payload)
                    .map_err(|malformed| self.protocol_error(&malformed))?;
                Ok(ResponseStart::Columns(self.read_definitions(count).await?))
            }
        }
    }

    async fn read_definitions(&mut self, count: usize) -> Result<Vec<Bytes>, BackendError> {
        let mut definitions = Vec::with_capacity(count);
        for _ in 0..count {
            definitions.push(self.next_packet().await?);
        }
        Ok(definitions)
    }

    /// Reads the next row of the current result set.
    pub(crate) async fn read_row(&mut self) -> Result<Row, BackendError> {
        let payload = self.next_packet().await?;
        if OkPacket::ends_rows(&payload) {
            Ok(Row::End(self.apply_ok_packet(&payload)?))
        } else {
            Ok(Row::Row(payload))
        }
    }

    /// Reads the next response to its end and discards its rows.
    pub(crate) async fn discard_response(&mut self) -> Result<OkPacket, BackendError> {
        loop {
            let done = match self.read_response_start().await? {
                ResponseStart::Done(done) => done,
                // No client can supply the file here, so send an empty one.
                ResponseStart::File(_) => {
                    self.send_continuation(&[]).await?;
                    continue;
                }
                ResponseStart::Columns(_) => loop {
                    if let Row::End(done) = self.read_row().await? {
                        break done;
                    }
                },
            };
            if done.status & ServerStatus::MORE_RESULTS == 0 {
                return Ok(done);
            }
        }
    }

    /// Runs internal statements, pipelined in one round trip.
    ///
    /// Statements after a failed one still run, so they must be harmless in that case.
    pub(crate) async fn run_control<T: AsRef<[u8]>>(
        &mut self,
        statements: &[T],
    ) -> Result<(), BackendError> {
        self.send_control(statements).await?;
        self.finish_control(statements.len()).await
    }

    /// Sends internal statements. Call [`Self::finish_control`] to read their responses.
    pub(crate) async fn send_control<T: AsRef<[u8]>>(
        &mut self,
        statements: &[T],
    ) -> Result<(), BackendError> {
        self.send_pending_begin().await?;
        for sql in statements {
            self.guard_against_multi_statements(sql.as_ref()).await?;
        }

        for sql in statements {
            self.pending_responses += 1;
            let payload = concat_bytes(&[&[Command::QUERY], sql.as_ref()]);
            self.packets.write_command(&payload);
        }

        let sent = timeout(CONTROL_TIMEOUT, self.packets.flush()).await;
        sent.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .map_err(|error| self.connection_lost(error))
    }

    /// Reads the responses to `count` statements and returns the first error.
    pub(crate) async fn finish_control(&mut self, count: usize) -> Result<(), BackendError> {
        let name = self.name.clone();
        let finishing = async {
            let mut outcome = Ok(());
            for _ in 0..count {
                match self.discard_response().await {
                    Ok(_) => {}
                    Err(error @ BackendError::Server(_)) => outcome = outcome.and(Err(error)),
                    Err(error) => return Err(error),
                }
            }
            outcome
        };

        let finished = timeout(CONTROL_TIMEOUT, finishing).await;
        finished.unwrap_or_else(|_| {
            Err(BackendError::Lost {
                name,
                reason: format!("no response within {} s", CONTROL_TIMEOUT.as_secs()),
            })
        })
    }

    /// Runs an internal query, and calls `visit` with the column names and each row in text format.
    pub(crate) async fn for_each_row(
        &mut self,
        sql: &[u8],
        visit: impl FnMut(&[String], Vec<Option<Vec<u8>>>),
    ) -> Result<(), BackendError> {
        self.send_query(sql).await?;
        self.read_rows(visit).await
    }

    /// Reads the response to a query of [`Self::send_control`], and returns the values of its only
    /// row. NULL becomes an empty string.
    pub(crate) async fn finish_control_row<const N: usize>(
        &mut self,
    ) -> Result<[String; N], BackendError> {
        let mut values = Vec::new();
        match timeout(CONTROL_TIMEOUT, self.read_rows(|_, row| values = row)).await {
            Ok(outcome) => outcome?,
            Err(elapsed) => return Err(self.connection_lost(elapsed)),
        }

        let values =
            <[_; N]>::try_from(values).map_err(|_| self.connection_lost("unexpected result"))?;
        Ok(values.map(|value| String::from_utf8_lossy(&value.unwrap_or_default()).into_owned()))
    }

    /// Runs an internal query that has one row. NULL becomes an empty string.
    pub(crate) async fn query_control_row<const N: usize>(
        &mut self,
        sql: &str,
    ) -> Result<[String; N], BackendError> {
        self.send_control(&[sql]).await?;
        self.finish_control_row().await
    }

    async fn read_rows(
        &mut self,
        mut visit: impl FnMut(&[String], Vec<Option<Vec<u8>>>),
    ) -> Result<(), BackendError> {
        if let ResponseStart::Columns(definitions) = self.read_response_start().await? {
            let name = |payload: &Bytes| {
                String::from_utf8_lossy(&Column::read(payload).unwrap_or_default().name)
                    .into_owned()
            };
            let names: Vec<String> = definitions.iter().map(name).collect();
            while let Row::Row(row) = self.read_row().await? {
                let values =
                    read_text_row(&row).map_err(|malformed| self.protocol_error(&malformed))?;
                visit(
                    &names,
                    values
                        .into_iter()
                        .map(|bytes| bytes.map(<[u8]>::to_vec))
                        .collect(),
                );
            }
        }
        Ok(())
    }

    /// Runs an internal query and returns all rows in text format.
    pub(crate) async fn query_rows(
        &mut self,
        sql: &[u8],
    ) -> Result<Vec<Vec<Option<Vec<u8>>>>, BackendError> {
        let mut rows = Vec::new();
        self.for_each_row(sql, |_, row| rows.push(row)).await?;
        Ok(rows)
    }

    /// Runs an internal query and returns its first value, if that is a number.
    pub(crate) async fn query_number(&mut self, sql: &[u8]) -> Result<Option<u64>, BackendError> {
        let rows = self.query_rows(sql).await?;
        let value = rows.first().and_then(|row| row.first()?.as_deref());
        Ok(value.and_then(|bytes| std::str::from_utf8(bytes).ok()?.parse().ok()))
    }

    /// Returns the value of column `name` in the first row of a query, or `None` if there is no
    /// row.
    pub(crate) async fn query_column(
        &mut self,
        sql: &[u8],
        name: &str,
    ) -> Result<Option<Option<Vec<u8>>>, BackendError> {
        let mut found = None;
        let visit = |names: &[String], row: Vec<Option<Vec<u8>>>| {
            found.get_or_insert_with(|| {
                names
                    .iter()
                    .zip(row)
                    .find(|(column_name, _)| *column_name == name)?
                    .1
            });
        };
        self.for_each_row(sql, visit).await?;
        Ok(found)
    }

    /// Applies a session's variables to this connection.
    pub(crate) async fn apply_variables(
        &mut self,
        variables: &Arc<Variables>,
    ) -> Result<(), BackendError> {
        if Arc::ptr_eq(&self.variables, variables) {
            return Ok(());
        }
        if variables.set_statement_from(&self.variables).is_none() {
            self.reset().await?;
        }

        let mut wanted = variables.clone();
        let mut present = self.variables.clone();
        while let Some(set) = wanted.set_statement_from(&present).flatten() {
            let error = match self.run_control(&[set]).await {
                Ok(()) => break,
                Err(BackendError::Server(error)) => error,
                Err(other) => return Err(other),
            };
            // A rejected SET statement assigns nothing, so it can be repeated without the variable.
            let Some(settable) = wanted.without_read_only(&error) else {
                return Err(BackendError::Server(error));
            };
            wanted = Arc::new(settable);
            present = present.without_read_only(&error).map_or(present, Arc::new);
        }

        self.changed_variables.clear();
        self.variables = variables.clone();
        Ok(())
    }

    /// Resets the connection to its initial state.
    ///
    /// Never call this while an XA branch is prepared on the connection: MariaDB would later report
    /// the branch as committed without committing it.
    async fn reset(&mut self) -> Result<(), BackendError> {
        if !self.is_clean() {
            return Err(
                self.connection_lost("cannot reset the connection while a transaction is open")
            );
        }

        self.send(&[Command::RESET_CONNECTION]).await?;
        self.finish_control(1).await?;
        self.statements.clear();
        self.variables = Arc::default();

        // MySQL resets the character set to the server's default instead of the login's. If the
        // server rejects this collation, it has also used its default at login.
        let id = self.kind.charset;
        let names = format!(
            "SET character_set_client = {id}, character_set_results = {id}, collation_connection = {id}"
        );
        let statements = [&[names.into_bytes()], &self.initial_statements[..]].concat();
        match self.run_control(&statements).await {
            Ok(()) | Err(BackendError::Server(_)) => self.apply_profile().await,
            Err(error) => Err(error),
        }
    }

    /// Prepares a statement, or returns it from the connection's cache.
    pub(crate) async fn prepare(&mut self, sql: &[u8]) -> Result<Statement, BackendError> {
        if let Some(statement) = self.statements.get(sql) {
            return Ok(statement);
        }

        self.guard_against_multi_statements(sql).await?;
        self.send(&concat_bytes(&[&[Command::STMT_PREPARE], sql]))
            .await?;
        let payload = self.next_packet().await?;
        let prepared =
            PrepareResponse::read(&payload).map_err(|malformed| self.protocol_error(&malformed))?;
        // The parameter definitions are not needed, because the client sends the parameter types.
        self.read_definitions(prepared.parameters.into()).await?;
        let columns = self.read_definitions(prepared.columns.into()).await?;
        self.pending_responses = self.pending_responses.saturating_sub(1);

        let statement = Statement {
            id: prepared.statement,
            columns: columns.into(),
        };
        if let Some(closed) = self.statements.add(sql, statement.clone()) {
            self.close_statement(closed);
        }
        Ok(statement)
    }

    /// Queues `COM_STMT_CLOSE`, which has no response. The packet is sent with the next command.
    fn close_statement(&mut self, statement: u32) {
        let id = statement.to_le_bytes();
        let close = [Command::STMT_CLOSE, id[0], id[1], id[2], id[3]];
        self.packets.write_command(&close);
    }

    /// Closes the cached statements if the schema version changed, because their column definitions
    /// may be stale.
    pub(crate) fn expect_schema(&mut self, version: u64) {
        if self.schema_version != version {
            self.schema_version = version;
            self.close_statements();
        }
    }

    pub(crate) fn close_statements(&mut self) {
        for statement in self.statements.clear() {
            self.close_statement(statement);
        }
    }
}
