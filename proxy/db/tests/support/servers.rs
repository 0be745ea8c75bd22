//! Database servers with private data directories. They stop when the test process exits, even if
//! it is killed. They are MariaDB, unless `MYSQLD` names the program of a MySQL server.

use std::fs::File;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

use diwan_testkit::{eventually_within, free_port, wait_timeout};
use tempfile::TempDir;

use super::TestClient;

pub struct Server {
    directory: TempDir,
    port: u16,
    options: String,
    /// Guard process that stops the server when its standard input is closed.
    guard: Option<Child>,
}

/// Options that make a MySQL server small and quick to start.
const MYSQL_OPTIONS: &str =
    "--mysqlx=OFF --innodb-redo-log-capacity=8M --innodb-doublewrite=OFF --skip-log-bin";

fn mysqld_path() -> Option<String> {
    std::env::var("MYSQLD").ok()
}

pub fn is_mysql() -> bool {
    mysqld_path().is_some()
}

fn init_data_directory(directory: &Path) {
    let log = File::create(directory.join("install.log")).unwrap();
    let user = String::from_utf8(Command::new("id").arg("-un").output().unwrap().stdout).unwrap();
    let options = if is_mysql() {
        format!("--initialize-insecure {MYSQL_OPTIONS}")
    } else {
        "--auth-root-authentication-method=normal --skip-test-db".to_owned()
    };

    let status = Command::new(mysqld_path().unwrap_or_else(|| "mariadb-install-db".to_owned()))
        .arg("--no-defaults")
        .arg(format!("--datadir={}", directory.join("data").display()))
        .arg(format!("--tmpdir={}", directory.display()))
        .arg(format!("--user={}", user.trim()))
        .args(options.split(' '))
        .stderr(log.try_clone().unwrap())
        .stdout(log)
        .status();

    assert!(status.unwrap().success(), "cannot create a data directory");
    // Each copy of a MySQL directory must get its own server UUID.
    let _ = std::fs::remove_file(directory.join("data/auto.cnf"));
}

impl Server {
    /// Starts a server for one test, with these additional options.
    pub fn start_with(options: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let copied = Command::new("cp")
            .arg("-a")
            .arg(template_directory())
            .arg(directory.path().join("data"))
            .status();
        assert!(copied.unwrap().success());

        let port = free_port();
        let mut server = Self {
            directory,
            port,
            options: options.to_owned(),
            guard: None,
        };
        server.run();
        server
    }

    /// Starts the server, or restarts it on the same data.
    pub fn run(&mut self) {
        let directory = self.directory.path().display();
        let user =
            String::from_utf8(Command::new("id").arg("-un").output().unwrap().stdout).unwrap();
        let program = mysqld_path().map_or("mariadbd --no-defaults".to_owned(), |path| {
            format!("{path} --no-defaults {MYSQL_OPTIONS}")
        });
        // The server does not notice that its parent exits, but `read` does.
        let script = format!(
            "{program} --datadir={directory}/data --tmpdir={directory} --user={} --bind-address=127.0.0.1 --port={} --socket={directory}/socket \
             --pid-file={directory}/pid --innodb-buffer-pool-size=32M --max-allowed-packet=16M --innodb-lock-wait-timeout=30 --max-connections=300 {} \
             >{directory}/log 2>&1 </dev/null & server=$!; read -r word; kill -9 $server; wait $server 2>/dev/null; [ \"$word\" = keep ] || rm -rf {directory}",
            user.trim(),
            self.port,
            self.options
        );

        let guard = Command::new("sh")
            .args(["-c", &script])
            .stdin(Stdio::piped())
            .spawn();
        self.guard = Some(guard.unwrap());

        // A start can include crash recovery.
        eventually_within(2 * wait_timeout(), "the database server", || {
            TestClient::connect(self.address(), "root", "", "")
        });
    }

    /// Kills the server without a clean shutdown.
    pub fn kill(&mut self) {
        if let Some(mut guard) = self.guard.take() {
            guard.stdin.take().unwrap().write_all(b"keep\n").unwrap();
            guard.wait().unwrap();
        }
    }

    /// Freezes the server, so that its connections stay open without a response.
    pub fn pause(&self) {
        let pid = std::fs::read_to_string(self.directory.path().join("pid")).unwrap();
        assert!(
            Command::new("sh")
                .args(["-c", &format!("kill -STOP {pid}")])
                .status()
                .unwrap()
                .success()
        );

        // The signal is asynchronous. Until it arrives, the server still responds to queries.
        let status_path = format!("/proc/{}/status", pid.trim());
        diwan_testkit::eventually("the server to stop", || {
            let status = std::fs::read_to_string(&status_path).unwrap();
            status.contains("(stopped)")
        });
    }

    pub fn address(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.port))
    }

    pub fn client(&self, database: &str) -> TestClient {
        TestClient::connect(self.address(), "root", "", database).unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns an empty data directory, which is initialised once.
fn template_directory() -> PathBuf {
    static TEMPLATE: OnceLock<(PathBuf, Child)> = OnceLock::new();
    let (template, _) = TEMPLATE.get_or_init(|| {
        let directory = tempfile::tempdir().unwrap().keep();
        init_data_directory(&directory);
        // Statics are never dropped, so a guard process removes the directory.
        let script = format!("cat >/dev/null; rm -rf '{}'", directory.display());
        let guard = Command::new("sh")
            .args(["-c", &script])
            .stdin(Stdio::piped())
            .spawn();
        (directory, guard.unwrap())
    });
    template.join("data")
}

/// Returns three servers that all tests share. Each test uses its own databases on them.
pub fn shared_servers() -> [&'static Server; 3] {
    static SERVERS: OnceLock<[Server; 3]> = OnceLock::new();
    let servers = SERVERS.get_or_init(|| {
        // A server with a binary log uses a different code path to prepare and commit.
        ["", "--log-bin --server-id=7 --sync-binlog=1", ""].map(Server::start_with)
    });
    servers.each_ref()
}
