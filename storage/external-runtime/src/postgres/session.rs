//! PostgreSQL connections, checks of the server's settings, and schema creation.

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use diwan_storage_external_protocol::Failure;
use parking_lot::Mutex;
use tokio_postgres::config::SslMode;
use tokio_postgres::{AsyncMessage, Client, NoTls, SimpleQueryMessage, Statement};

use super::tls::TlsFactory;
use super::{AnyInteger, FORMAT, POOLER_ERROR, Sql, classify_error};
use crate::address::{PostgresAddress, format_error_chain};

/// Factory for database connections.
pub(super) struct Dialer {
    config: tokio_postgres::Config,
    pub(super) schema: String,
    tls: Option<TlsFactory>,
    pub(super) timeout: Duration,
    /// Whether the database supports LISTEN and NOTIFY. Some compatible databases do not.
    supports_notify: AtomicBool,
}

/// A connection and its prepared statements.
pub(super) struct Session {
    pub(super) client: Client,
    statements: Mutex<HashMap<&'static str, Statement>>,
}

impl Dialer {
    pub(super) fn new(address: &PostgresAddress, timeout: Duration) -> Result<Self, Failure> {
        let mut config = address.config.clone();
        if config.get_connect_timeout().is_none() {
            config.connect_timeout(timeout);
        }

        let tls = match config.get_ssl_mode() {
            SslMode::Disable => None,
            _ => {
                Some(TlsFactory::new(address).map_err(|error| Failure::Denied(error.to_string()))?)
            }
        };

        Ok(Self {
            config,
            schema: address.schema.clone(),
            tls,
            timeout,
            supports_notify: AtomicBool::new(true),
        })
    }

    pub(super) fn supports_notify(&self) -> bool {
        self.supports_notify.load(Relaxed)
    }

    /// Returns the name of the notification channel.
    fn channel_name(&self) -> String {
        format!("{}_log", self.schema)
    }

    fn expand_sql(&self, sql: &Sql) -> String {
        let notify = if self.supports_notify() {
            format!("pg_notify('{}', $1)", self.channel_name())
        } else {
            "NULL".to_owned()
        };
        sql.0
            .replace("$SCHEMA", &self.schema)
            .replace("$NOTIFY", &notify)
    }

    /// Opens a connection. Asynchronous messages, such as notifications, are passed to
    /// `on_message`.
    async fn open_connection(
        &self,
        mut on_message: impl FnMut(AsyncMessage) + Send + 'static,
    ) -> Result<Client, Failure> {
        macro_rules! drive {
            ($connected:expr) => {{
                let (client, mut connection) = $connected.map_err(|error| dial_failure(&error))?;
                tokio::spawn(async move {
                    while let Some(Ok(message)) = poll_fn(|cx| connection.poll_message(cx)).await {
                        on_message(message);
                    }
                });
                client
            }};
        }
        Ok(match &self.tls {
            None => drive!(self.config.connect(NoTls).await),
            Some(tls) => drive!(self.config.connect(tls.clone()).await),
        })
    }

    /// Opens a session with synchronous commits. Fails if the server is read-only or does not write
    /// to disk durably.
    pub(super) async fn dial(&self) -> Result<Session, Failure> {
        let dialed = async {
            let client = self.open_connection(drop).await?;

            // The default isolation level is sufficient, because each request is a single
            // statement.
            let checks = "SET synchronous_commit = on; SELECT version(), current_setting('fsync', true), \
                          current_setting('transaction_read_only', true)";
            let rows = client
                .simple_query(checks)
                .await
                .map_err(|error| classify_error(&error))?;
            let row = rows.iter().find_map(|row| match row {
                SimpleQueryMessage::Row(row) => Some(row),
                _ => None,
            });
            let setting = |column| row.and_then(|row| row.get(column)).unwrap_or_default();
            let version = setting(0);
            let fsync = setting(1);
            let read_only = setting(2);

            if fsync == "off" {
                return Err(Failure::Denied(
                    "PostgreSQL runs with fsync = off, so committed writes are lost if its \
                     host crashes; set fsync = on"
                        .into(),
                ));
            }

            if read_only == "on" {
                return Err(Failure::ReadOnly(
                    "the server is a standby or has default_transaction_read_only = on; \
                     connect to the primary"
                        .into(),
                ));
            }

            // CockroachDB and YugabyteDB do not support `NOTIFY`.
            let without_notify = ["CockroachDB", "-YB-"];
            if without_notify.iter().any(|name| version.contains(name)) {
                self.supports_notify.store(false, Relaxed);
            }

            Ok(Session {
                client,
                statements: Mutex::default(),
            })
        };

        let dialed = tokio::time::timeout(self.timeout, dialed).await;
        dialed.unwrap_or_else(|_| Err(Failure::Unknown("connection timed out".into())))
    }

    /// Rejects a connection pooler in transaction mode. Such a pooler loses settings, prepared
    /// statements and LISTEN, and a node would wait forever.
    ///
    /// The check relies on an open transaction keeping its server connection exclusively.
    pub(super) async fn reject_transaction_pooler(&self, session: &Session) -> Result<(), Failure> {
        let other_client = self.open_connection(drop).await?;
        let pid_before = backend_pid(&session.client).await?;

        let begin_result = other_client.batch_execute("BEGIN").await;
        begin_result.map_err(|error| classify_error(&error))?;
        let other_pid = backend_pid(&other_client).await?;
        let pid_after = backend_pid(&session.client).await?;

        // A database without backend processes reports the same ID for all connections.
        let has_processes = pid_before > 0 && other_pid > 0;
        if has_processes && (pid_before == other_pid || pid_before != pid_after) {
            Err(Failure::Denied(POOLER_ERROR.to_owned()))
        } else {
            Ok(())
        }
    }

    /// Listens for notifications until the connection closes.
    pub(super) async fn listen(
        &self,
        mut on_message: impl FnMut(AsyncMessage),
    ) -> Result<(), Failure> {
        let (sender, mut messages) = tokio::sync::mpsc::unbounded_channel();
        let client = self
            .open_connection(move |message| drop(sender.send(message)))
            .await?;
        let listen = format!("LISTEN {}", self.channel_name());
        let listen_result = client.batch_execute(&listen).await;
        listen_result.map_err(|error| classify_error(&error))?;
        while let Some(message) = messages.recv().await {
            on_message(message);
        }
        Ok(())
    }
}

/// Returns the ID of the backend process that currently serves the connection, or 0 if unknown.
async fn backend_pid(client: &Client) -> Result<i64, Failure> {
    let rows = client
        .simple_query("SELECT pg_backend_pid()")
        .await
        .map_err(|error| classify_error(&error))?;
    let number = rows.iter().find_map(|row| match row {
        SimpleQueryMessage::Row(row) => row.get(0)?.parse().ok(),
        _ => None,
    });
    Ok(number.unwrap_or(0))
}

impl Session {
    pub(super) async fn prepare_cached(
        &self,
        dialer: &Dialer,
        sql: &'static Sql,
    ) -> Result<Statement, tokio_postgres::Error> {
        let cache = || self.statements.lock();

        let cached = cache().get(sql.0).cloned();
        if let Some(statement) = cached {
            return Ok(statement);
        }

        let statement = self.client.prepare(&dialer.expand_sql(sql)).await?;
        cache().insert(sql.0, statement.clone());
        Ok(statement)
    }

    /// Creates the tables if they do not exist, and checks the schema version.
    pub(super) async fn prepare_schema(&self, dialer: &Dialer) -> Result<(), Failure> {
        let schema = &dialer.schema;
        let version = format!("SELECT version FROM {schema}.format");
        let result = self.client.query(&version, &[]).await;
        let rows = match result {
            Ok(rows) => rows,
            Err(error) if matches!(classify_error(&error), Failure::Foreign(_)) => {
                self.create_schema(schema, dialer.config.get_user()).await?;
                let result = self.client.query(&version, &[]).await;
                result.map_err(|error| classify_error(&error))?
            }
            Err(error) => return Err(classify_error(&error)),
        };

        let version = rows
            .first()
            .and_then(|row| row.try_get(0).ok())
            .map(|AnyInteger(version)| version);
        match version {
            Some(FORMAT) => Ok(()),
            version => Err(Failure::Foreign(format!(
                "schema {schema} has version {}, but this release supports {FORMAT}; use \
                 another schema or the Diwan release that created it",
                version.map_or("none".to_owned(), |version| version.to_string())
            ))),
        }
    }

    /// Creates the schema and its tables. If that is denied, the error contains the SQL that an
    /// administrator has to run for `user`.
    async fn create_schema(&self, schema: &str, user: Option<&str>) -> Result<(), Failure> {
        // Nodes that start together may race to create the tables. Compression is disabled for
        // blocks and chunks, because it would cost the database more than it saves.
        let tables = format!(
            "CREATE SCHEMA IF NOT EXISTS {schema};
             CREATE TABLE IF NOT EXISTS {schema}.head (log text PRIMARY KEY, term bigint NOT NULL, beat bigint NOT NULL,
               next bigint NOT NULL, owner text, snapshot text);
             CREATE TABLE IF NOT EXISTS {schema}.block (log text, number bigint, term bigint NOT NULL, data bytea NOT NULL,
               PRIMARY KEY (log, number));
             CREATE TABLE IF NOT EXISTS {schema}.piece (log text, snapshot bigint, piece bigint, data bytea NOT NULL,
               PRIMARY KEY (log, snapshot, piece));
             CREATE TABLE IF NOT EXISTS {schema}.format (one boolean PRIMARY KEY, version integer NOT NULL);
             INSERT INTO {schema}.format VALUES (true, {FORMAT}) ON CONFLICT DO NOTHING"
        );

        let storage_settings = format!(
            "ALTER TABLE {schema}.block ALTER data SET STORAGE EXTERNAL;
             ALTER TABLE {schema}.piece ALTER data SET STORAGE EXTERNAL;
             ALTER TABLE {schema}.head SET (fillfactor = 50)"
        );

        let create_result = self.client.batch_execute(&tables).await;
        if let Err(error) = create_result {
            // Either another node created the tables concurrently, or this user lacks the
            // privilege. Retry once to tell the cases apart.
            let retry_result = self.client.batch_execute(&tables).await;
            if retry_result.is_err() {
                let user = user.unwrap_or("PUBLIC").replace('"', "\"\"");
                let user = if user == "PUBLIC" {
                    user
                } else {
                    format!("\"{user}\"")
                };

                return Err(Failure::Denied(format!(
                    "cannot create the tables: {}; ask a database administrator to \
                     run:\n{tables};\n{storage_settings};\nGRANT USAGE ON SCHEMA {schema} TO \
                     {user};\nGRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA \
                     {schema} TO {user};",
                    format_error_chain(&error)
                )));
            }
        }

        // The storage parameters are optional, and not every compatible database supports them.
        if let Err(error) = self.client.batch_execute(&storage_settings).await {
            tracing::debug!(
                error = format_error_chain(&error),
                "cannot set the tables' storage parameters; using the defaults"
            );
        }
        Ok(())
    }
}

/// Classifies an error that occurred while connecting, before any request was sent.
fn dial_failure(error: &tokio_postgres::Error) -> Failure {
    match classify_error(error) {
        Failure::Unknown(message) if error.code().is_some() => Failure::Unknown(message),
        Failure::Unknown(message) => Failure::Unknown(format!("cannot connect: {message}")),
        other => other,
    }
}
