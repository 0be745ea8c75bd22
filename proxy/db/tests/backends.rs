//! Tests with databases that have another version, are too old, unresponsive or read-only, or
//! restart.

use std::io::Write as _;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;

use diwan_testkit::eventually;
use diwan_wire_mysql::auth::{NATIVE_PASSWORD, SALT_BYTES};
use diwan_wire_mysql::{Capabilities, ServerHandshake, write_packet};

use crate::support::{RunningProxy, Server, TestClient, is_mysql, shared_servers};

/// Starts a proxy for one shared and one private server, each with an account that holds 100.
fn start_bank(
    name: &str,
    private_server: &Server,
    change: impl Fn(String) -> String,
) -> RunningProxy {
    for (index, server) in [shared_servers()[0], private_server]
        .into_iter()
        .enumerate()
    {
        let mut client = server.client("");
        client.recreate_database(name);
        client.query_ok(&format!(
            "CREATE TABLE {name}.account (id BIGINT PRIMARY KEY, balance BIGINT)"
        ));
        client.query_ok(&format!("INSERT INTO {name}.account VALUES ({index}, 100)"));
    }
    RunningProxy::start_with(
        &[shared_servers()[0].address(), private_server.address()],
        name,
        change,
        None,
    )
}

fn begin_transfer(client: &mut TestClient) {
    client.query_ok("BEGIN");
    client.query_ok("UPDATE account SET balance = balance - 10 WHERE id = 0");
    client.query_ok("UPDATE account SET balance = balance + 10 WHERE id = 1");
}

const BALANCES: &str = "SELECT balance FROM account ORDER BY id";

#[test]
#[ignore = "needs MariaDB"]
fn databases_of_other_versions_work_together() {
    for (name, version) in [("five", "5.7.44-log"), ("eight", "8.0.36")] {
        let private_server = Server::start_with(&format!("--version={version}"));
        assert_eq!(
            private_server.client("").query_text("SELECT VERSION()"),
            version
        );
        let running = start_bank(name, &private_server, |text| text);
        let mut client = running.client();

        begin_transfer(&mut client);
        client.query_ok("COMMIT");
        assert_eq!(client.query_text(BALANCES), "90, 110");
        // Executable comments resolve the same way for all shards.
        let sum = client.query_text("SELECT /*!50701 1 + */ /*M! 2 + */ COUNT(*) FROM account");
        assert_eq!(sum, "4", "{version}");
        let prepared = client
            .prepare("SELECT balance FROM account WHERE id IN (?, ?)")
            .unwrap();
        assert_eq!((prepared.parameters, prepared.columns), (2, 1));

        // With only this server, clients see its version, and comments follow its dialect.
        let single_server =
            RunningProxy::start_with(&[private_server.address()], name, |text| text, None);
        let mut client = single_server.client();
        assert_eq!(client.query_text("SELECT VERSION()"), version);
        assert_eq!(client.query_text("SELECT balance FROM account"), "110");
    }
}

/// Starts a mock that sends the handshake of this MySQL version and then never responds.
fn start_handshake_only_server(version: &'static str, capabilities: u32) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();

    thread::spawn(move || {
        let mut connections: Vec<TcpStream> = Vec::new();
        for client in listener.incoming() {
            let mut client = client.unwrap();
            let handshake = ServerHandshake {
                version: version.into(),
                connection: 1,
                capabilities,
                charset: 8,
                status: 2,
                extended_capabilities: 0,
                salt: [b'x'; SALT_BYTES],
                plugin: NATIVE_PASSWORD.into(),
            };

            let mut packet = Vec::new();
            write_packet(&mut packet, 0, &handshake.write());
            // The proxy may have disconnected.
            let _ = client.write_all(&packet);
            connections.push(client);
        }
    });
    address
}

#[test]
#[ignore = "needs a database server"]
fn old_or_unresponsive_database_fails_only_its_own_statements() {
    const OLD: u32 = Capabilities::MYSQL
        | Capabilities::PROTOCOL_41
        | Capabilities::SECURE_CONNECTION
        | Capabilities::PLUGIN_AUTH;
    // The second data source is a mock that is too old, or that never completes the login.
    for (name, expected_cause, capabilities) in [
        ("old", "5.7 or later is required", OLD),
        ("silent", "timed out during login", u32::MAX),
    ] {
        let mut root = shared_servers()[0].client("");
        root.recreate_database(name);
        root.query_ok(&format!(
            "CREATE TABLE {name}.account (id BIGINT PRIMARY KEY, balance BIGINT)"
        ));
        root.query_ok(&format!("INSERT INTO {name}.account VALUES (0, 100)"));

        let mock = start_handshake_only_server("5.5.62", capabilities);
        let running = RunningProxy::start_with(
            &[shared_servers()[0].address(), mock],
            name,
            |text| text,
            None,
        );
        let mut client = running.client();
        // Even IDs are on the real server, and odd ones on the mock.
        let balance = "SELECT balance FROM account WHERE id = ";
        assert_eq!(client.query_text(&format!("{balance}0")), "100");

        let error = client.query(&format!("{balance}1")).unwrap_err();
        // 1429 is `ER_CONNECT_TO_FOREIGN_DATA_SOURCE`.
        assert_eq!(error.number, 1429, "{error}");
        // The circuit breaker replaces the cause after ten seconds of silence.
        let causes = [expected_cause, "stopped responding"];
        assert!(
            causes.iter().any(|cause| error.to_string().contains(cause)),
            "{error}"
        );
        assert_eq!(client.query_text(&format!("{balance}0")), "100");

        let up: Vec<bool> = running
            .proxy
            .databases()
            .iter()
            .map(|status| status.is_up)
            .collect();
        assert_eq!(up, [true, false]);
    }
}

#[test]
#[ignore = "needs a database server"]
fn transactions_stay_atomic_when_a_server_becomes_read_only() {
    let private_server = Server::start_with("");
    // `read_only` does not apply to users with all privileges, so create a restricted user.
    let mut root = private_server.client("");
    for server in [shared_servers()[0], &private_server] {
        server
            .client("")
            .query_ok("CREATE USER IF NOT EXISTS teller@'127.0.0.1', teller@localhost");
        server
            .client("")
            .query_ok("GRANT ALL ON closing.* TO teller@'127.0.0.1', teller@localhost");
        if is_mysql() {
            let grant = "GRANT XA_RECOVER_ADMIN ON *.* TO teller@'127.0.0.1', teller@localhost";
            server.client("").query_ok(grant);
        }
    }

    let running = start_bank("closing", &private_server, |text| {
        text.replace("username: root", "username: teller")
    });
    let mut client = running.client();

    // The server would still prepare the branch, but a promoted replica might never receive it.
    begin_transfer(&mut client);
    root.query_ok("SET GLOBAL read_only = ON");
    assert_eq!(&client.query("COMMIT").unwrap_err().state, b"40001");
    assert_eq!(client.query_text(BALANCES), "100, 100");
    // 1290 is `ER_OPTION_PREVENTS_STATEMENT`, the error of a read-only server.
    assert_eq!(
        client.query_error("INSERT INTO account VALUES (3, 100)"),
        1290
    );

    // Transfers succeed again once the server is writable.
    root.query_ok("SET GLOBAL read_only = OFF");
    begin_transfer(&mut client);
    client.query_ok("COMMIT");
    assert_eq!(client.query_text(BALANCES), "90, 110");

    // A one-phase commit prepares nothing, so it is rolled back.
    client.query_ok("BEGIN");
    client.query_ok("UPDATE account SET balance = 0 WHERE id = 1");
    root.query_ok("SET GLOBAL read_only = ON");
    let error = client.query("COMMIT").unwrap_err();
    assert_eq!(&error.state, b"40001", "{error}");

    // Reads still work, and so do writes to other databases.
    client.query_ok("BEGIN");
    client.query_ok("UPDATE account SET balance = 80 WHERE id = 0");
    assert_eq!(
        client.query_error("UPDATE account SET balance = 120 WHERE id = 1"),
        1290
    );
    client.query_ok("COMMIT");
    assert_eq!(client.query_text(BALANCES), "80, 110");
}

#[test]
#[ignore = "needs a database server"]
fn restarted_server_is_used_again() {
    let mut private_server = Server::start_with("");
    let running = start_bank("again", &private_server, |text| text);
    let mut client = running.client();
    begin_transfer(&mut client);
    client.query_ok("COMMIT");
    assert_eq!(client.query_text(BALANCES), "90, 110");

    private_server.kill();
    let error = client.query(BALANCES).unwrap_err();
    assert!([1429, 1158].contains(&error.number), "{error}");
    assert_eq!(
        client.query_text("SELECT balance FROM account WHERE id = 0"),
        "90"
    );

    private_server.run();
    // The existing session uses the restarted server without reconnecting.
    eventually("the restarted server to be used", || client.query(BALANCES));
    begin_transfer(&mut client);
    client.query_ok("COMMIT");
    assert_eq!(client.query_text(BALANCES), "80, 120");
}
