//! The supported subset of ShardingSphere's configuration. Source:
//! apache/shardingsphere:proxy/bootstrap/src/main/resources/conf

mod groups;
mod reader;
mod url;

use std::fmt;

pub use groups::{Group, InTransaction, LoadBalancer};
pub use reader::load;

use diwan_mysql::rsa::PublicKey;
use diwan_net::ClientTls;
use diwan_sharding::Rules;

/// An error or warning about a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// Name of the configuration file.
    pub file: String,
    /// Line number in the file.
    pub line: u32,
    /// Description of the problem.
    pub text: String,
    /// Whether the problem prevents the proxy from starting.
    pub is_fatal: bool,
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
}

/// Connection settings of a database server.
#[derive(Clone, Debug)]
pub struct DataSource {
    /// Name of the data source in the configuration.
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

/// Parsed configuration of a proxy.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Logical database name that clients use.
    pub database: String,
    /// Data sources in configuration order. Never empty.
    pub sources: Vec<DataSource>,
    /// Read-write splitting groups. Rules treat each group as one data source.
    pub groups: Vec<Group>,
    /// Sharding rules, or `None` if all traffic is relayed to a single database.
    pub rules: Option<Rules>,
    /// Commit protocol for transactions across databases.
    pub transactions: TransactionKind,
    /// Accounts that may log in to the proxy.
    pub users: Vec<User>,
}

impl Settings {
    /// Enables connection pooling even if there is only one database.
    #[must_use]
    pub fn pooled(mut self) -> Self {
        let name = &self.sources[0].name;
        self.rules
            .get_or_insert_with(|| Rules::read(&[], &[name]).0);
        self
    }

    pub(crate) fn is_replica(&self, name: &str) -> bool {
        let mut replicas = self.groups.iter().flat_map(|group| &group.replicas);
        replicas.any(|replica| replica == name)
    }

    /// Returns the indexes of the data sources that are not replicas.
    pub(crate) fn primaries(&self) -> impl Iterator<Item = usize> {
        let sources = self.sources.iter().enumerate();
        let own = sources.filter(|(_, source)| !self.is_replica(&source.name));
        own.map(|(number, _)| number)
    }
}
