//! ShardingSphere's configuration, as far as it is served.
//! Source: apache/shardingsphere:proxy/bootstrap/src/main/resources/conf

mod groups;
mod reader;
mod url;

use std::fmt;

pub use groups::{Group, InTransaction, LoadBalancer};
pub use reader::load;

use diwan_mysql::rsa::PublicKey;
use diwan_net::ClientTls;
use diwan_sharding::Rules;

/// Something in a configuration that its author should know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// The file.
    pub file: String,
    /// The line in it.
    pub line: u32,
    /// What is wrong.
    pub text: String,
    /// Whether nothing runs with it.
    pub is_fatal: bool,
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.file, self.line, self.text)
    }
}

/// Who may log in at the proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The name.
    pub name: String,
    /// `%` for everywhere, or an address.
    pub host: String,
    /// The password.
    pub password: String,
    /// May end the sessions of others.
    pub is_admin: bool,
}

/// A database's server.
#[derive(Clone, Debug)]
pub struct DataSource {
    /// What the configuration calls it.
    pub name: String,
    /// `HOST:PORT`
    pub address: String,
    /// The database there.
    pub database: String,
    /// The proxy's name there.
    pub user: String,
    /// The proxy's password there.
    pub password: String,
    /// Connections to it have TLS.
    pub tls: Option<ClientTls>,
    /// How a password reaches it encrypted without TLS.
    pub server_key: ServerKey,
    /// How many connections there may be to it.
    pub connections_max: usize,
}

/// The public key of a server that wants a password itself, and not only a proof, over a connection without TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ServerKey {
    /// The password does not leave.
    #[default]
    Unknown,
    /// Whoever answers for the server is asked for it.
    Asked,
    /// It is in a file.
    Known(PublicKey),
}

/// What a transaction over several databases is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TransactionKind {
    /// All of it or nothing, whatever fails.
    #[default]
    Xa,
    /// One transaction on each database: a failure in the middle of COMMIT leaves some committed.
    Local,
}

/// What a proxy needs to know.
#[derive(Clone, Debug)]
pub struct Settings {
    /// What clients call the database.
    pub database: String,
    /// The databases' servers, in the configuration's order. Never empty.
    pub sources: Vec<DataSource>,
    /// Primaries with their replicas, which rules know as one source.
    pub groups: Vec<Group>,
    /// Where tables are. None: there is one database, which answers everything itself.
    pub rules: Option<Rules>,
    /// How transactions over several databases end.
    pub transactions: TransactionKind,
    /// Who may come in.
    pub users: Vec<User>,
}

impl Settings {
    /// The same with clients that share their connections also where there is one database.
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

    /// The numbers of those data sources that have tables of their own.
    pub(crate) fn primaries(&self) -> impl Iterator<Item = usize> {
        let sources = self.sources.iter().enumerate();
        let own = sources.filter(|(_, source)| !self.is_replica(&source.name));
        own.map(|(number, _)| number)
    }
}
