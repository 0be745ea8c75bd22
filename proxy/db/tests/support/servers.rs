//! MariaDB servers with private data directories, which end with the test program, however that ends.

use std::fs::File;
use std::io::Write as _;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::Client;

const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

pub struct Server {
    folder: TempDir,
    port: u16,
    options: String,
    /// Ends the server when nobody holds its standard input any more.
    guard: Option<Child>,
}

fn install(folder: &Path) {
    let log = File::create(folder.join("install.log")).unwrap();
    let user = String::from_utf8(Command::new("id").arg("-un").output().unwrap().stdout).unwrap();
    let status = Command::new("mariadb-install-db")
        .arg("--no-defaults")
        .arg(format!("--datadir={}", folder.join("data").display()))
        .arg(format!("--tmpdir={}", folder.display()))
        .arg(format!("--user={}", user.trim()))
        .args(["--auth-root-authentication-method=normal", "--skip-test-db"])
        .stdout(log)
        .status();
    assert!(status.unwrap().success(), "mariadb-install-db");
}

impl Server {
    /// One of a test's own, with these options beside the usual ones.
    pub fn with(options: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let copied = Command::new("cp")
            .arg("-a")
            .arg(template())
            .arg(folder.path().join("data"))
            .status();
        assert!(copied.unwrap().success());
        let port = TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap()
            .port();
        let mut server = Self {
            folder,
            port,
            options: options.to_owned(),
            guard: None,
        };
        server.run();
        server
    }

    /// Starts it, or starts it again on the same data.
    pub fn run(&mut self) {
        let folder = self.folder.path().display();
        let user =
            String::from_utf8(Command::new("id").arg("-un").output().unwrap().stdout).unwrap();
        // The server does not see that its parent ends; `cat` does.
        let script = format!(
            "mariadbd --no-defaults --datadir={folder}/data --tmpdir={folder} --user={} --bind-address=127.0.0.1 --port={} --socket={folder}/socket \
             --pid-file={folder}/pid --innodb-buffer-pool-size=32M --innodb-lock-wait-timeout=30 --max-connections=300 {} \
             >{folder}/log 2>&1 </dev/null & server=$!; read -r word; kill -9 $server; [ \"$word\" = keep ] || rm -rf {folder}",
            user.trim(),
            self.port,
            self.options
        );
        let guard = Command::new("sh")
            .args(["-c", &script])
            .stdin(Stdio::piped())
            .spawn();
        self.guard = Some(guard.unwrap());
        let began = Instant::now();
        while let Err(error) = Client::connect(self.address(), "root", "", "") {
            assert!(
                began.elapsed() < WAIT_TIMEOUT,
                "MariaDB does not start: {error}"
            );
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// As a loss of power would end it.
    pub fn kill(&mut self) {
        if let Some(mut guard) = self.guard.take() {
            guard.stdin.take().unwrap().write_all(b"keep\n").unwrap();
            guard.wait().unwrap();
        }
    }

    pub fn address(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.port))
    }

    pub fn client(&self, database: &str) -> Client {
        Client::connect(self.address(), "root", "", database).unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

/// An empty data directory, made once.
fn template() -> PathBuf {
    static TEMPLATE: OnceLock<(PathBuf, Child)> = OnceLock::new();
    let (template, _) = TEMPLATE.get_or_init(|| {
        let folder = tempfile::tempdir().unwrap().keep();
        install(&folder);
        // What is static is never dropped.
        let script = format!("cat >/dev/null; rm -rf '{}'", folder.display());
        let guard = Command::new("sh")
            .args(["-c", &script])
            .stdin(Stdio::piped())
            .spawn();
        (folder, guard.unwrap())
    });
    template.join("data")
}

/// Three servers that all tests share: each test has databases of its own there.
pub fn servers() -> [&'static Server; 3] {
    static SERVERS: OnceLock<[Server; 3]> = OnceLock::new();
    let servers = SERVERS.get_or_init(|| {
        // With a binary log, a server prepares and commits in another way.
        ["", "--log-bin --server-id=7 --sync-binlog=1", ""].map(Server::with)
    });
    servers.each_ref()
}
