//! Test fixtures: real databases, proxies and the relays between them.

mod client;
mod relay;
mod servers;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use diwan_core_net::ServerTls;
use diwan_proxy_db::{Proxy, StartOptions, load_settings};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

pub use client::{QueryResult, TestClient};
pub use relay::{Relay, Trigger};
pub use servers::{Server, is_mysql, shared_servers};

/// Returns a ShardingSphere configuration. `account`, `transfer` and `item` are sharded by ID,
/// `rate` is a broadcast table, and other tables are on a single database.
pub fn bank_configuration(addresses: &[SocketAddr], database: &str) -> String {
    let mut text = "databaseName: bank\ndataSources:\n".to_owned();
    for (index, address) in addresses.iter().enumerate() {
        text += &format!(
            "  ds_{index}:\n    url: jdbc:mysql://{address}/{database}?useSSL=false\n    username: root\n    password:\n    maxPoolSize: 20\n"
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
pub fn without_rules(text: String) -> String {
    let (sources, _) = text.split_once("rules:").unwrap();
    let (_, users) = text.split_once("authority:").unwrap();
    format!("{sources}authority:{users}")
}

/// Writes a configuration file into a directory.
pub fn write_config(directory: &Path, text: &str) -> PathBuf {
    let path = directory.join("database-bank.yaml");
    std::fs::write(&path, text).unwrap();
    path
}

/// A proxy that runs in the test process.
pub struct RunningProxy {
    pub address: SocketAddr,
    pub proxy: Proxy,
    pub runtime: Runtime,
    pub folder: TempDir,
}

impl RunningProxy {
    /// Creates the database `name` on each shared server and starts a proxy for them.
    pub fn start(name: &str) -> Self {
        Self::start_for_addresses(&shared_servers().map(Server::address), name)
    }

    pub fn start_for_addresses(addresses: &[SocketAddr], name: &str) -> Self {
        for server in shared_servers() {
            let mut client = server.client("");
            client.recreate_database(name);
        }
        Self::start_with(addresses, name, |text| text, None)
    }

    /// Starts a proxy for existing databases, with a modified [`bank_configuration`].
    pub fn start_with(
        addresses: &[SocketAddr],
        name: &str,
        change: impl Fn(String) -> String,
        tls: Option<ServerTls>,
    ) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = write_config(
            directory.path(),
            &change(bank_configuration(addresses, name)),
        );
        let (settings, _) = load_settings(&path).unwrap();

        let runtime = Runtime::new().unwrap();
        let options = StartOptions {
            data: Some(directory.path().join("data")),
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
            folder: directory,
        }
    }

    /// Edits the configuration file and reloads it.
    pub fn reload(
        &self,
        change: impl Fn(String) -> String,
    ) -> Result<(), diwan_proxy_db::StartError> {
        let text = std::fs::read_to_string(self.folder.path().join("database-bank.yaml")).unwrap();
        let (settings, _) =
            load_settings(&write_config(self.folder.path(), &change(text))).unwrap();
        self.runtime.block_on(self.proxy.reload(settings))
    }

    pub fn client(&self) -> TestClient {
        TestClient::connect(self.address, "root", "diwan", "bank").unwrap()
    }
}

/// Starts one proxy for a single database and one for three databases.
pub fn start_relayed_and_sharded(name: &str) -> [RunningProxy; 2] {
    let sharded = RunningProxy::start(name);
    let first = [shared_servers()[0].address()];
    [
        RunningProxy::start_with(&first, name, without_rules, None),
        sharded,
    ]
}
