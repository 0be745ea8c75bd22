//! Test fixtures: real databases, proxies and the relays between them.

mod client;
mod relay;
mod servers;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use diwan_db::{Proxy, StartOptions, load};
use diwan_net::ServerTls;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

pub use client::{Client, QueryResult};
pub use relay::{Relay, Watch};
pub use servers::{Server, is_mysql, servers};

/// Returns a ShardingSphere configuration. `account`, `transfer` and `item` are sharded by ID,
/// `rate` is a broadcast table, and other tables are on a single database.
pub fn configuration(addresses: &[SocketAddr], database: &str) -> String {
    let mut text = "databaseName: bank\ndataSources:\n".to_owned();
    for (at, address) in addresses.iter().enumerate() {
        text += &format!(
            "  ds_{at}:\n    url: jdbc:mysql://{address}/{database}?useSSL=false\n    username: root\n    password:\n    maxPoolSize: 20\n"
        );
    }
    let last = addresses.len() - 1;
    text += "rules:\n- !SHARDING\n  tables:\n";
    for table in ["account", "transfer", "item"] {
        text += &format!(
            "    {table}:\n      actualDataNodes: ds_${{0..{last}}}.{table}\n      databaseStrategy:\n        standard:\n          shardingColumn: \
             id\n          shardingAlgorithmName: by_id\n"
        );
    }
    text += &format!(
        "  shardingAlgorithms:\n    by_id:\n      type: MOD\n      props:\n        sharding-count: {}\n",
        addresses.len()
    );
    text += "- !BROADCAST\n  tables: [rate]\n- !SINGLE\n  tables: [\"*.*\"]\n";
    text += "authority:\n  users:\n  - user: root@%\n    password: diwan\n    admin: true\n  - user: ann@%\n    password: ann\n";
    text
}

/// Removes the rules from a configuration, for use with a single database.
pub fn alone(text: String) -> String {
    let (sources, _) = text.split_once("rules:").unwrap();
    let (_, users) = text.split_once("authority:").unwrap();
    format!("{sources}authority:{users}")
}

/// Writes a configuration file into a directory.
pub fn write(folder: &Path, text: &str) -> PathBuf {
    let path = folder.join("database-bank.yaml");
    std::fs::write(&path, text).unwrap();
    path
}

/// A proxy that runs in the test process.
pub struct Running {
    pub address: SocketAddr,
    pub proxy: Proxy,
    pub runtime: Runtime,
    pub folder: TempDir,
}

impl Running {
    /// Creates the database `name` on each shared server and starts a proxy for them.
    pub fn start(name: &str) -> Self {
        Self::in_front_of(&servers().map(Server::address), name)
    }

    pub fn in_front_of(addresses: &[SocketAddr], name: &str) -> Self {
        for server in servers() {
            let mut client = server.client("");
            client.recreate(name);
        }
        Self::with(addresses, name, |text| text, None)
    }

    /// Starts a proxy for existing databases, with a modified [`configuration`].
    pub fn with(
        addresses: &[SocketAddr],
        name: &str,
        change: impl Fn(String) -> String,
        tls: Option<ServerTls>,
    ) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = write(folder.path(), &change(configuration(addresses, name)));
        let (settings, _) = load(&path).unwrap();
        let runtime = Runtime::new().unwrap();
        let options = StartOptions {
            data: Some(folder.path().join("data")),
            tls,
            ..StartOptions::default()
        };
        let proxy = runtime.block_on(Proxy::start(settings, &options)).unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap();
        let served = proxy.clone();
        runtime.spawn(async move { served.serve(&listener).await });
        Self {
            address,
            proxy,
            runtime,
            folder,
        }
    }

    /// Edits the configuration file and reloads it.
    pub fn reload(&self, change: impl Fn(String) -> String) -> Result<(), diwan_db::StartError> {
        let text = std::fs::read_to_string(self.folder.path().join("database-bank.yaml")).unwrap();
        let (settings, _) = load(&write(self.folder.path(), &change(text))).unwrap();
        self.runtime.block_on(self.proxy.reload(settings))
    }

    pub fn client(&self) -> Client {
        Client::connect(self.address, "root", "diwan", "bank").unwrap()
    }
}

/// Starts one proxy for a single database and one for three databases.
pub fn both(name: &str) -> [Running; 2] {
    let several = Running::start(name);
    let first = [servers()[0].address()];
    [Running::with(&first, name, alone, None), several]
}
