//! Tests with databases that have another version, are too old, unresponsive or read-only, or
//! restart.

use std::io::Write as _;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;

use diwan_mysql::auth::{NATIVE, SALT_BYTES};
use diwan_mysql::{Capabilities, Greeting, write_packet};
use diwan_testkit::eventually;

use crate::support::{Client, Running, Server, is_mysql, servers};

/// Starts a proxy for one shared and one private server, each with an account that holds 100.
fn bank(name: &str, own: &Server, change: impl Fn(String) -> String) -> Running {
    for (at, server) in [servers()[0], own].into_iter().enumerate() {
        let mut client = server.client("");
        client.recreate(name);
        client.ok(&format!(
            "CREATE TABLE {name}.account (id BIGINT PRIMARY KEY, balance BIGINT)"
        ));
        client.ok(&format!("INSERT INTO {name}.account VALUES ({at}, 100)"));
    }
    Running::with(&[servers()[0].address(), own.address()], name, change, None)
}

fn transfer(client: &mut Client) {
    client.ok("BEGIN");
    client.ok("UPDATE account SET balance = balance - 10 WHERE id = 0");
    client.ok("UPDATE account SET balance = balance + 10 WHERE id = 1");
}

const BALANCES: &str = "SELECT balance FROM account ORDER BY id";

#[test]
#[ignore = "needs MariaDB"]
fn databases_of_other_versions_work_together() {
    for (name, version) in [("five", "5.7.44-log"), ("eight", "8.0.36")] {
        let own = Server::with(&format!("--version={version}"));
        assert_eq!(own.client("").text("SELECT VERSION()"), version);
        let running = bank(name, &own, |text| text);
        let mut client = running.client();
        transfer(&mut client);
        client.ok("COMMIT");
        assert_eq!(client.text(BALANCES), "90, 110");
        // Executable comments resolve the same way for all shards.
        let sum = client.text("SELECT /*!50701 1 + */ /*M! 2 + */ COUNT(*) FROM account");
        assert_eq!(sum, "4", "{version}");
        let found = client
            .prepare("SELECT balance FROM account WHERE id IN (?, ?)")
            .unwrap();
        assert_eq!((found.parameters, found.columns), (2, 1));

        // With only this server, clients see its version, and comments follow its dialect.
        let alone = Running::with(&[own.address()], name, |text| text, None);
        let mut client = alone.client();
        assert_eq!(client.text("SELECT VERSION()"), version);
        assert_eq!(client.text("SELECT balance FROM account"), "110");
    }
}

/// Starts a mock that sends the handshake of this MySQL version and then never responds.
fn greeter(version: &'static str, capabilities: u32) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        let mut kept: Vec<TcpStream> = Vec::new();
        for client in listener.incoming() {
            let mut client = client.unwrap();
            let greeting = Greeting {
                version: version.into(),
                connection: 1,
                capabilities,
                charset: 8,
                status: 2,
                extended: 0,
                salt: [b'x'; SALT_BYTES],
                plugin: NATIVE.into(),
            };
            let mut packet = Vec::new();
            write_packet(&mut packet, 0, &greeting.write());
            // The proxy may have disconnected.
            let _ = client.write_all(&packet);
            kept.push(client);
        }
    });
    address
}

#[test]
#[ignore = "needs a database server"]
fn a_database_that_is_too_old_or_silent_is_named_and_others_work() {
    const OLD: u32 = Capabilities::MYSQL
        | Capabilities::PROTOCOL_41
        | Capabilities::SECURE_CONNECTION
        | Capabilities::PLUGIN_AUTH;
    for (name, told, capabilities) in [
        ("old", "5.7 or later is required", OLD),
        ("silent", "timed out during login", u32::MAX),
    ] {
        let mut own = servers()[0].client("");
        own.recreate(name);
        own.ok(&format!(
            "CREATE TABLE {name}.account (id BIGINT PRIMARY KEY, balance BIGINT)"
        ));
        own.ok(&format!("INSERT INTO {name}.account VALUES (0, 100)"));
        let other = greeter("5.5.62", capabilities);
        let running = Running::with(&[servers()[0].address(), other], name, |text| text, None);
        let mut client = running.client();
        let balance = "SELECT balance FROM account WHERE id = ";
        assert_eq!(client.text(&format!("{balance}0")), "100");
        let error = client.query(&format!("{balance}1")).unwrap_err();
        assert_eq!(error.number, 1429, "{error}");
        // The circuit breaker replaces the cause after ten seconds of silence.
        let causes = [told, "stopped responding"];
        assert!(
            causes.iter().any(|cause| error.to_string().contains(cause)),
            "{error}"
        );
        assert_eq!(client.text(&format!("{balance}0")), "100");
        let up: Vec<bool> = running
            .proxy
            .databases()
            .iter()
            .map(|it| it.is_up)
            .collect();
        assert_eq!(up, [true, false]);
    }
}

#[test]
#[ignore = "needs a database server"]
fn a_server_that_becomes_read_only_tears_no_transaction() {
    let own = Server::with("");
    // `read_only` does not apply to users with all privileges, so create a restricted user.
    let mut root = own.client("");
    for server in [servers()[0], &own] {
        server
            .client("")
            .ok("CREATE USER IF NOT EXISTS teller@'127.0.0.1', teller@localhost");
        server
            .client("")
            .ok("GRANT ALL ON closing.* TO teller@'127.0.0.1', teller@localhost");
        if is_mysql() {
            let grant = "GRANT XA_RECOVER_ADMIN ON *.* TO teller@'127.0.0.1', teller@localhost";
            server.client("").ok(grant);
        }
    }
    let running = bank("closing", &own, |text| {
        text.replace("username: root", "username: teller")
    });
    let mut client = running.client();
    // The server would still prepare the branch, but a promoted replica might never receive it.
    transfer(&mut client);
    root.ok("SET GLOBAL read_only = ON");
    assert_eq!(&client.query("COMMIT").unwrap_err().state, b"40001");
    assert_eq!(client.text(BALANCES), "100, 100");
    assert_eq!(client.error("INSERT INTO account VALUES (3, 100)"), 1290);
    root.ok("SET GLOBAL read_only = OFF");
    transfer(&mut client);
    client.ok("COMMIT");
    assert_eq!(client.text(BALANCES), "90, 110");

    // A one-phase commit prepares nothing, so it is rolled back.
    client.ok("BEGIN");
    client.ok("UPDATE account SET balance = 0 WHERE id = 1");
    root.ok("SET GLOBAL read_only = ON");
    let error = client.query("COMMIT").unwrap_err();
    assert_eq!(&error.state, b"40001", "{error}");
    // Reads still work, and so do writes to other databases.
    client.ok("BEGIN");
    client.ok("UPDATE account SET balance = 80 WHERE id = 0");
    assert_eq!(
        client.error("UPDATE account SET balance = 120 WHERE id = 1"),
        1290
    );
    client.ok("COMMIT");
    assert_eq!(client.text(BALANCES), "80, 110");
}

#[test]
#[ignore = "needs a database server"]
fn a_server_that_is_started_again_is_used_again() {
    let mut own = Server::with("");
    let running = bank("again", &own, |text| text);
    let mut client = running.client();
    transfer(&mut client);
    client.ok("COMMIT");
    assert_eq!(client.text(BALANCES), "90, 110");
    own.kill();
    let error = client.query(BALANCES).unwrap_err();
    assert!([1429, 1158].contains(&error.number), "{error}");
    assert_eq!(
        client.text("SELECT balance FROM account WHERE id = 0"),
        "90"
    );
    own.run();
    // The existing session uses the restarted server without reconnecting.
    eventually("the restarted server to be used", || client.query(BALANCES));
    transfer(&mut client);
    client.ok("COMMIT");
    assert_eq!(client.text(BALANCES), "80, 120");
}
