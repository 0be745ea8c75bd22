//! The supported subset of ShardingSphere's configuration. Source:
//! apache/shardingsphere:proxy/bootstrap/src/main/resources/conf

mod authority;
mod database;
mod file;
mod groups;
mod reader;
mod url;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use file::{
    ConfigFile, content_fingerprint, database_definition, edit_database, export_database,
    omits_changes, replace_definition, routing_rules, rules_text,
};
pub use groups::{Group, InTransaction, LoadBalancer};
pub use reader::load_settings;
pub(crate) use reader::read_files;

use diwan_core_net::ClientTls;
use diwan_proxy_sharding::Rules;
use diwan_wire_mysql::rsa::PublicKey;

use crate::moves::MoveRecord;

/// An error or warning about a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// Name of the configuration file.
    pub file: String,
    /// Line number in the file.
    pub line: u32,
    /// Description of the problem.
    pub text: String,
    /// The consequence of the problem.
    pub severity: Severity,
}

/// The consequence of a [`Diagnostic`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// An option of Java's driver or connection pool that the proxy does not need.
    Note,
    /// A setting that has no effect, although it has one in ShardingSphere.
    Warning,
    /// A problem that prevents the proxy from starting.
    Error,
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.file, self.line, self.text)
    }
}

/// An account that may log in to the proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    pub name: String,
    /// Client address from which the user may connect, or `%` for any address.
    pub host: String,
    pub password: String,
    /// Whether the user may kill the sessions of other users.
    pub is_admin: bool,
    /// Names of the logical databases that the user may use, or `None` for all.
    pub databases: Option<Vec<String>>,
}

impl User {
    /// Returns whether the user is limited to some databases, and so cannot administer a server.
    #[must_use]
    pub fn is_restricted(&self) -> bool {
        self.databases.is_some()
    }

    pub(crate) fn may_connect_from(&self, peer: IpAddr) -> bool {
        self.host == "%"
            || self.host.parse() == Ok(peer)
            || self.host == "localhost" && peer.is_loopback()
    }

    /// Returns whether the user may use a logical database.
    #[must_use]
    pub fn may_use(&self, database: &str) -> bool {
        self.databases.as_ref().is_none_or(|allowed| {
            allowed
                .iter()
                .any(|name| name.eq_ignore_ascii_case(database))
        })
    }
}

/// Connection settings of a database server.
#[derive(Clone, Debug)]
pub struct DataSource {
    /// Name of the data source in the configuration. If several logical databases use the same
    /// name, it has the form `DATABASE.NAME`.
    pub name: String,
    /// Server address as `HOST:PORT`.
    pub address: String,
    /// Name of the database on the server.
    pub database: String,
    /// User name with which the proxy logs in to the server.
    pub user: String,
    /// Password with which the proxy logs in to the server.
    pub password: String,
    /// TLS settings for connections to the server, if TLS is enabled.
    pub tls: Option<ClientTls>,
    /// Source of the RSA key that encrypts the password when TLS is disabled.
    pub server_key: ServerKey,
    /// Maximum number of pooled connections to the server.
    pub connections_max: usize,
    /// Whether a login may use TLS if the server requires the full password.
    pub allows_tls: bool,
    /// Assignments of session variables for each new connection, or an empty string.
    pub session_variables: String,
    /// Whether the data source is configured only as a replica in read-write splitting groups.
    pub is_replica: bool,
    /// A name that all servers with the same rows have in common: `DATABASE.GROUP`, or
    /// `DATABASE.NAME` outside a group.
    pub shard: String,
}

/// Source of the server's public key, used when the server requires the full password over a
/// connection without TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ServerKey {
    /// No key is available, so the password is not sent.
    #[default]
    Unknown,
    /// The key is requested from the server, whose identity is not verified.
    Asked,
    /// The key was read from a file.
    Known(PublicKey),
}

/// Commit protocol for transactions across databases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TransactionKind {
    /// XA two-phase commit, which is atomic despite failures.
    #[default]
    Xa,
    /// One local transaction per database. A failure during `COMMIT` can leave only some of them
    /// committed.
    Local,
}

/// Limits on the rows that one query may copy into temporary tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FederationBudget {
    /// Maximum number of rows.
    pub rows: u64,
    /// Maximum size of the rows, in bytes.
    pub bytes: u64,
}

impl Default for FederationBudget {
    fn default() -> Self {
        Self {
            rows: 20_000_000,
            bytes: 2 << 30,
        }
    }
}

/// A database as clients see it.
#[derive(Clone, Debug)]
pub struct LogicalDatabase {
    /// Name that clients use.
    pub name: String,
    /// The name that the rules use for each data source, and its index in [`Settings::sources`].
    /// Never empty.
    pub sources: Vec<(String, usize)>,
    /// Read-write splitting groups. Rules treat each group as one data source.
    pub groups: Vec<Group>,
    /// Routing rules.
    pub rules: Rules,
}

/// Parsed configuration of a proxy.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The logical databases. Never empty.
    pub databases: Vec<LogicalDatabase>,
    /// The data sources of all logical databases, in configuration order.
    pub sources: Vec<DataSource>,
    /// Whether each client has its own connection to the only data source.
    pub is_relay: bool,
    /// Commit protocol for transactions across databases.
    pub transactions: TransactionKind,
    /// Accounts that may log in to the proxy.
    pub users: Vec<User>,
    /// Limits for queries that combine the rows of several shards on one server.
    pub budget: FederationBudget,
    /// The `worker-id` of the SNOWFLAKE key generators.
    pub worker: Option<u16>,
    /// Whether a change to these settings is rejected if it would misplace existing rows.
    pub verifies_changes: bool,
    /// The duration from which a statement is written to the slow log.
    pub slow_statement: Duration,
    /// The files from which the settings were read.
    pub(crate) files: Vec<ConfigFile>,
    /// The move that is in progress.
    pub(crate) moving: Option<Arc<MoveRecord>>,
    /// Number of times that a move has switched the tables.
    pub(crate) switches: u64,
}

impl Settings {
    /// Enables connection pooling even if there is only one database.
    #[must_use]
    pub fn pooled(self) -> Self {
        Self {
            is_relay: false,
            ..self
        }
    }

    /// Returns the name and the text of each file, without comments.
    #[must_use]
    pub fn file_texts(&self) -> Vec<(String, String)> {
        let to_pair = |file: &ConfigFile| (file.name.clone(), file.text.clone());
        self.files.iter().map(to_pair).collect()
    }

    /// Returns the indexes of the data sources that a logical database uses.
    pub(crate) fn active_sources(&self) -> impl Iterator<Item = usize> {
        let sources = self.databases.iter().flat_map(|database| &database.sources);
        sources.map(|(_, index)| *index)
    }

    /// Gives each data source the index that it has in `former`, so that sessions can keep their
    /// connections. Removed data sources stay in the list, but no database refers to them.
    pub(crate) fn keep_indexes(&mut self, former: &[DataSource]) {
        let mut sources = former.to_vec();
        for (_, index) in self
            .databases
            .iter_mut()
            .flat_map(|database| &mut database.sources)
        {
            let source = self.sources[*index].clone();
            let is_same =
                |other: &DataSource| other.name == source.name && other.has_location_of(&source);
            if let Some(position) = sources.iter().position(is_same) {
                *index = position;
                sources[position] = source;
            } else {
                *index = sources.len();
                sources.push(source);
            }
        }

        self.sources = sources;
    }
}

impl DataSource {
    /// Returns whether both data sources name the same database at the same address.
    pub(crate) fn has_location_of(&self, other: &Self) -> bool {
        self.address == other.address && self.database == other.database
    }
}
