//! Real etcd and PostgreSQL servers with temporary data directories and free ports. They stop when
//! the test ends.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::{free_port, wait_for_listener};

/// A single-member etcd cluster.
pub struct Etcd {
    directory: TempDir,
    pub port: u16,
    peer_port: u16,
    pub arguments: Vec<String>,
    child: Option<Child>,
}

impl Etcd {
    pub fn start(arguments: &[&str]) -> Self {
        let mut etcd = Self {
            directory: TempDir::new().unwrap(),
            port: free_port(),
            peer_port: free_port(),
            arguments: arguments.iter().map(ToString::to_string).collect(),
            child: None,
        };
        etcd.launch();
        etcd
    }

    pub fn launch(&mut self) {
        let uses_tls = self
            .arguments
            .iter()
            .any(|argument| argument.starts_with("--cert-file"));
        let scheme = if uses_tls { "https" } else { "http" };
        let client = format!("{scheme}://127.0.0.1:{}", self.port);
        let peer = format!("http://127.0.0.1:{}", self.peer_port);

        let log = std::fs::File::create(self.directory.path().join("log")).unwrap();
        let child = Command::new("etcd")
            .args(["--name", "one", "--data-dir"])
            .arg(self.directory.path().join("data"))
            .args([
                "--listen-client-urls",
                &client,
                "--advertise-client-urls",
                &client,
            ])
            .args([
                "--listen-peer-urls",
                &peer,
                "--initial-advertise-peer-urls",
                &peer,
            ])
            .args(["--initial-cluster", &format!("one={peer}")])
            .args(&self.arguments)
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();

        self.child = Some(child);
        wait_for_listener(("127.0.0.1", self.port));
    }

    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    pub fn url(&self) -> String {
        format!("etcd://127.0.0.1:{}/test", self.port)
    }

    /// Runs `etcdctl` against this server.
    pub fn etcdctl(&self, arguments: &[&str]) -> String {
        let endpoint = format!("127.0.0.1:{}", self.port);
        let output = Command::new("etcdctl")
            .env("ETCDCTL_API", "3")
            .args(["--endpoints", &endpoint])
            .args(arguments)
            .output()
            .unwrap();
        assert!(output.status.success(), "etcdctl {arguments:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A PostgreSQL server.
pub struct Postgres {
    directory: TempDir,
    pub port: u16,
}

impl Postgres {
    /// Starts a server with `settings` added to `postgresql.conf`.
    pub fn start(settings: &str) -> Self {
        let directory = TempDir::new().unwrap();
        let permissions = std::fs::Permissions::from_mode(0o755);
        std::fs::set_permissions(directory.path(), permissions).unwrap();
        let postgres = Self {
            directory,
            port: free_port(),
        };

        if is_root() {
            let chown_status = Command::new("chown")
                .arg("postgres")
                .arg(postgres.directory.path())
                .status()
                .unwrap();
            assert!(chown_status.success());
        }

        let data_path = postgres.data_directory();
        let data = data_path.to_str().unwrap();
        postgres.run_tool(
            "initdb",
            &["-D", data, "-A", "trust", "-U", "postgres", "-N"],
        );

        let configuration = postgres.data_directory().join("postgresql.conf");
        let mut text = std::fs::read_to_string(&configuration).unwrap();
        text += settings;
        std::fs::write(&configuration, text).unwrap();

        postgres.launch();
        postgres
    }

    pub fn data_directory(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    pub fn launch(&self) {
        let sockets = self.directory.path().display();
        let options = format!(
            "-p {} -k {sockets} -c listen_addresses=127.0.0.1",
            self.port
        );
        let data = self.data_directory();
        let log = self.directory.path().join("log");
        let data = data.to_str().unwrap();
        let log = log.to_str().unwrap();
        self.run_tool(
            "pg_ctl",
            &["-D", data, "-w", "-l", log, "-o", &options, "start"],
        );
    }

    /// Makes a file in the data directory accessible only to the server's user.
    pub fn restrict_to_server_user(&self, name: &str) {
        let path = self.data_directory().join(name);
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        if is_root() {
            let chown_status = Command::new("chown").arg("postgres").arg(path).status();
            assert!(chown_status.unwrap().success());
        }
    }

    /// Stops the server immediately, discarding its unwritten buffers.
    pub fn kill(&self) {
        let data = self.data_directory();
        self.run_tool(
            "pg_ctl",
            &[
                "-D",
                data.to_str().unwrap(),
                "-m",
                "immediate",
                "-w",
                "stop",
            ],
        );
    }

    pub fn url(&self) -> String {
        format!(
            "postgres://postgres@127.0.0.1:{}/postgres?sslmode=disable",
            self.port
        )
    }

    /// Runs SQL with `psql` and returns the output.
    pub fn run_sql(&self, sql: &str) -> String {
        let port = self.port.to_string();
        let arguments = [
            "-X",
            "-q",
            "-t",
            "-A",
            "-h",
            "127.0.0.1",
            "-p",
            &port,
            "-U",
            "postgres",
            "-c",
            sql,
        ];
        self.run_tool("psql", &arguments)
    }

    fn run_tool(&self, name: &str, arguments: &[&str]) -> String {
        let path = Path::new("/usr/lib/postgresql/15/bin").join(name);
        let path = if path.exists() { path } else { name.into() };
        let mut command = if is_root() {
            let mut command = Command::new("runuser");
            command.args(["-u", "postgres", "--"]).arg(path);
            command
        } else {
            Command::new(path)
        };

        let log = std::fs::File::create(self.directory.path().join(format!("{name}.out"))).unwrap();
        // The server outlives `pg_ctl`, so it must not inherit a pipe from this process.
        let status = command
            .args(arguments)
            // Allow writes even if the server defaults to read-only transactions.
            .env("PGOPTIONS", "-c default_transaction_read_only=off")
            .current_dir(self.directory.path())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .status()
            .unwrap();

        let output =
            std::fs::read_to_string(self.directory.path().join(format!("{name}.out"))).unwrap();
        assert!(status.success(), "{name} {arguments:?}: {output}");
        output
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        let data = self.data_directory();
        if data.join("postmaster.pid").exists() {
            self.kill();
        }
    }
}

/// PgBouncer in front of a PostgreSQL server.
pub struct PgBouncer {
    directory: TempDir,
    port: u16,
    child: Child,
}

impl PgBouncer {
    pub fn start(postgres: &Postgres, mode: &str) -> Self {
        let directory = TempDir::new().unwrap();
        let port = free_port();
        let permissions = std::fs::Permissions::from_mode(0o755);
        std::fs::set_permissions(directory.path(), permissions).unwrap();

        let text = format!(
            "[databases]\npostgres = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n\
             unix_socket_dir =\nauth_type = any\npool_mode = {mode}\n",
            postgres.port
        );
        // PgBouncer does not authenticate clients here, so it needs a fixed user.
        let text = text.replace("port=", "user=postgres port=");
        let configuration = directory.path().join("pgbouncer.ini");
        std::fs::write(&configuration, text).unwrap();

        let log = std::fs::File::create(directory.path().join("log")).unwrap();
        let mut command = Command::new("pgbouncer");
        if is_root() {
            command.args(["-u", "postgres"]);
        }
        let child = command
            .arg(&configuration)
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();

        wait_for_listener(("127.0.0.1", port));
        Self {
            directory,
            port,
            child,
        }
    }

    pub fn url(&self) -> String {
        assert!(self.directory.path().exists());
        format!(
            "postgres://postgres@127.0.0.1:{}/postgres?sslmode=disable",
            self.port
        )
    }
}

impl Drop for PgBouncer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn is_root() -> bool {
    let output = Command::new("id").arg("-u").output().unwrap();
    output.stdout == b"0\n"
}
