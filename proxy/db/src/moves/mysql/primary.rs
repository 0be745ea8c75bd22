//! The servers of one side, and the connection to a shard's primary.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use diwan_proxy_sharding::Rules;
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::backend::{Backend, BackendError, ResponseStart, Row, is_on};
use crate::cluster::SERVER_IDENTITY;
use crate::moves::shard::LogPosition;
use crate::moves::{MoveError, Side};
use crate::{DataSource, Settings};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of each request, after which the connection is abandoned.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The settings under which values are read and written unchanged. A paused mover must not keep its
/// shared locks for long, so the server waits only briefly for its result to be read.
const SESSION_SETTINGS: &str = "SET SESSION time_zone = '+00:00', character_set_results = binary, \
    sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES,NO_ENGINE_SUBSTITUTION', \
    foreign_key_checks = 0, unique_checks = 1, sql_safe_updates = 0, sql_big_selects = 1, \
    sql_quote_show_create = 1, innodb_lock_wait_timeout = 1, lock_wait_timeout = 1, \
    net_write_timeout = 10";
const ISOLATION: &str = "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED";
/// Settings that only some servers have.
const OPTIONAL_SETTINGS: [&str; 6] = [
    "SET SESSION restrict_fk_on_non_standard_key = OFF",
    "SET SESSION information_schema_stats_expiry = 0",
    "SET SESSION max_execution_time = 0",
    "SET SESSION max_statement_time = 0",
    "SET SESSION explicit_defaults_for_timestamp = 1",
    "SET SESSION session_track_transaction_info = 'OFF'",
];

/// The servers of a data source or of a replica group.
#[derive(Clone)]
struct ShardConfig {
    /// The members, starting with the configured primary.
    members: Vec<DataSource>,
    follows_primary: bool,
}

/// The rules and the servers of one side.
#[derive(Clone)]
pub(crate) struct SideConfig {
    pub(crate) side: Side,
    pub(crate) rules: Rules,
    /// The proxy's settings while this side is active.
    pub(crate) settings: Settings,
    shards: BTreeMap<String, ShardConfig>,
}

impl SideConfig {
    /// Returns `None` if the settings do not have the database.
    pub(crate) fn new(side: Side, settings: &Settings, database: &str) -> Option<Self> {
        let mut databases = settings.databases.iter();
        let database = databases.find(|other| other.name.eq_ignore_ascii_case(database))?;
        let source = |name: &str| {
            let (_, index) = database.sources.iter().find(|(other, _)| other == name)?;
            Some(settings.sources[*index].clone())
        };

        let mut shards = BTreeMap::new();
        for name in database.rules.sources() {
            let group = database.groups.iter().find(|group| *group.name == **name);
            let primary = group.map_or(&**name, |group| &group.primary);
            let mut members = vec![source(primary)?];
            for replica in group.iter().flat_map(|group| &group.replicas) {
                members.extend(source(replica).filter(|_| replica != primary));
            }

            let config = ShardConfig {
                members,
                follows_primary: group.is_some_and(|group| group.follows_primary),
            };
            shards.insert(name.to_string(), config);
        }

        Some(Self {
            side,
            rules: database.rules.clone(),
            settings: settings.clone(),
            shards,
        })
    }

    pub(crate) fn shard_names(&self) -> impl Iterator<Item = &str> {
        self.shards.keys().map(String::as_str)
    }

    /// Returns the address and the database of a shard's configured primary.
    pub(crate) fn location(&self, shard: &str) -> String {
        let source = &self.shards[shard].members[0];
        format!("{}/{}", source.address, source.database)
    }

    /// Connects to the only writable member that may be a shard's primary, and returns the other
    /// members too.
    pub(in crate::moves) async fn connect(
        &self,
        shard: &str,
    ) -> Result<(Primary, Vec<DataSource>), MoveError> {
        let label = format!("the {} {shard}", self.side.name());
        let Some(config) = self.shards.get(shard) else {
            return Err(MoveError::Refused(format!("{label} has been removed")));
        };
        let candidates = if config.follows_primary {
            &config.members[..]
        } else {
            &config.members[..1]
        };

        let attempts: Vec<_> = candidates
            .iter()
            .map(|source| Primary::connect(&label, source))
            .collect();
        let mut writable = Vec::new();
        let mut first_error = None;
        for outcome in join_all(attempts).await {
            match outcome {
                Ok(primary) => writable.push(primary),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }

        match (writable.pop(), first_error) {
            (Some(primary), _) if writable.is_empty() => {
                let mut replicas = config.members.clone();
                replicas.retain(|member| member.name != primary.source.name);
                Ok((primary, replicas))
            }
            (None, Some(error)) => Err(error),
            _ => Err(MoveError::Refused(format!(
                "{label} has several writable members"
            ))),
        }
    }
}

/// A connection to a writable server, with the session settings of a move.
pub(in crate::moves) struct Primary {
    /// The side and the name of the shard, for messages.
    pub(in crate::moves) label: String,
    pub(in crate::moves) source: DataSource,
    pub(in crate::moves) identity: String,
    pub(in crate::moves) is_mariadb: bool,
    /// Whether a crash leaves the binary log and the tables with the same transactions.
    pub(super) is_durable: bool,
    pub(super) packet_bytes_max: usize,
    backend: Backend,
    has_new_status_statement: bool,
}

pub(super) async fn connect_backend(source: &DataSource) -> Result<Backend, BackendError> {
    timeout(CONNECT_TIMEOUT, Backend::connect_internal(0, source))
        .await
        .unwrap_or_else(|_| {
            Err(BackendError::Unavailable {
                name: source.name.as_str().into(),
                reason: format!("{}: no response", source.address),
            })
        })
}

impl Primary {
    async fn connect(label: &str, source: &DataSource) -> Result<Self, MoveError> {
        let with_label = |error| MoveError::Server {
            shard: label.to_owned(),
            error,
        };
        let mut backend = connect_backend(source).await.map_err(with_label)?;
        backend
            .run_control(&[SESSION_SETTINGS, ISOLATION])
            .await
            .map_err(with_label)?;
        let _ = backend.run_control(&OPTIONAL_SETTINGS).await;

        let sql = format!(
            "SELECT {SERVER_IDENTITY}, VERSION(), @@max_allowed_packet, \
             @@sync_binlog = 1 AND @@innodb_flush_log_at_trx_commit IN (1, 3)"
        );
        let [identity, version, packet_bytes_max, is_durable] =
            backend.query_control_row(&sql).await.map_err(with_label)?;
        let packet_bytes_max = packet_bytes_max.parse().unwrap_or(usize::MAX);
        backend.command_bytes_max = packet_bytes_max;

        let mut primary = Self {
            label: label.to_owned(),
            source: source.clone(),
            identity,
            is_mariadb: version.contains("MariaDB"),
            is_durable: is_on(&is_durable),
            packet_bytes_max,
            backend,
            has_new_status_statement: false,
        };
        primary.require_writable().await?;
        Ok(primary)
    }

    /// Ends the connection in such a way that the server does not log it as aborted.
    pub(in crate::moves) async fn quit(&mut self) {
        let _ = self.backend.send(&[diwan_wire_mysql::Command::QUIT]).await;
    }

    /// Fails on a read-only server, even if the account may write there.
    pub(super) async fn require_writable(&mut self) -> Result<(), MoveError> {
        if is_on(&self.query_value("SELECT @@read_only").await?) {
            let label = &self.label;
            let name = &self.source.name;
            return Err(MoveError::Refused(format!("{label}: {name} is read-only")));
        }
        Ok(())
    }

    pub(super) fn convert_error(&self, error: BackendError) -> MoveError {
        match &error {
            // A lock wait has timed out, has ended a deadlock, or was not allowed.
            BackendError::Server(server) if matches!(server.number, 1205 | 1213 | 3572) => {
                MoveError::Locked
            }
            BackendError::Server(server) if matches!(server.number, 1062 | 1586) => {
                MoveError::Duplicate(String::from_utf8_lossy(&server.text).into_owned())
            }
            _ => MoveError::Server {
                shard: self.label.clone(),
                error,
            },
        }
    }

    /// Runs a statement, and returns its first rows. Those beyond `bytes_max` are discarded, and
    /// the second result is then false.
    pub(super) async fn query_limited(
        &mut self,
        sql: &[u8],
        bytes_max: usize,
    ) -> Result<(Vec<Bytes>, bool), MoveError> {
        let backend = &mut self.backend;
        let name = backend.name.clone();
        let lost = |reason: &str| BackendError::Lost {
            name,
            reason: reason.into(),
        };
        if !backend.is_ready() {
            return Err(self.convert_error(lost("an earlier request has not finished")));
        }

        let request = async {
            let mut rows = Vec::new();
            let mut bytes = 0;
            let mut is_complete = true;
            backend.send_query(sql).await?;
            if let ResponseStart::Columns(_) = backend.read_response_start().await? {
                while let Row::Row(row) = backend.read_row().await? {
                    bytes += row.len();
                    is_complete &= rows.is_empty() || bytes <= bytes_max;
                    rows.extend(is_complete.then_some(row));
                }
            }
            Ok((rows, is_complete))
        };

        let outcome = timeout(REQUEST_TIMEOUT, request).await;
        outcome
            .unwrap_or_else(|_| Err(lost("no response")))
            .map_err(|error| self.convert_error(error))
    }

    pub(in crate::moves) async fn query(
        &mut self,
        sql: impl AsRef<[u8]>,
    ) -> Result<Vec<Bytes>, MoveError> {
        Ok(self.query_limited(sql.as_ref(), usize::MAX).await?.0)
    }

    /// Returns the first value of a query, or an empty string if it has none.
    pub(in crate::moves) async fn query_value(&mut self, sql: &str) -> Result<String, MoveError> {
        let rows = super::text_rows::<1>(self.query(sql).await?);
        Ok(rows.into_iter().flatten().next().unwrap_or_default())
    }

    /// Returns the file, the offset, and the lists of the included and the excluded databases.
    pub(in crate::moves) async fn log_status(&mut self) -> Result<[String; 4], MoveError> {
        let rows = loop {
            // MySQL 8.4 has only the new name of the statement.
            if self.has_new_status_statement {
                break self.query("SHOW BINARY LOG STATUS").await?;
            }
            match self.query("SHOW MASTER STATUS").await {
                Err(error) if error.error_number() == Some(1064) => {
                    self.has_new_status_statement = true;
                }
                rows => break rows?,
            }
        };

        super::text_rows(rows).pop().ok_or_else(|| {
            MoveError::Refused(format!("{} has no binary log: set log_bin", self.label))
        })
    }

    pub(in crate::moves) async fn log_end(&mut self) -> Result<LogPosition, MoveError> {
        let [file, offset, ..] = self.log_status().await?;
        self.require_writable().await?;
        Ok(LogPosition {
            server: self.identity.clone(),
            file,
            offset: offset.parse().unwrap_or_default(),
        })
    }
}
