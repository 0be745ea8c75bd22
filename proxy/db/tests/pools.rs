//! Tests that sessions cannot stall each other through small pools.

use diwan_testkit::eventually;

use crate::support::{RunningProxy, Server, TestClient, shared_servers};

fn start_with_one_connection(name: &str) -> RunningProxy {
    let [first, second, _] = shared_servers();
    for server in [first, second] {
        server.client("").recreate_database(name);
    }

    let addresses = [first, second].map(Server::address);
    let shrink = |text: String| text.replace("maxPoolSize: 20", "maxPoolSize: 1");
    let running = RunningProxy::start_with(&addresses, name, shrink, None);
    let mut client = running.client();
    client.query_ok("CREATE TABLE account (id INT PRIMARY KEY, balance INT)");
    client.query_ok("INSERT INTO account VALUES (0, 0), (1, 0), (2, 0), (3, 0)");
    running
}

fn is_pinned(client: &mut TestClient) -> bool {
    let id = client.id.to_string();
    let sessions = client.query_ok("SHOW SESSIONS").rows;
    sessions
        .iter()
        .any(|row| row[0] == id && !row[3].is_empty())
}

#[test]
#[ignore = "needs a database server"]
fn a_connection_is_pinned_only_while_it_has_state() {
    let running = start_with_one_connection("pools_pins");
    let mut client = running.client();
    let mut other = running.client();
    client.query_ok("CREATE PROCEDURE nothing() BEGIN END");
    client.query_ok("CREATE PROCEDURE outer_call() CALL nothing()");
    client.query_ok("CREATE PROCEDURE locker() DO GET_LOCK('pools_inner', 0)");
    other.query_ok("SELECT GET_LOCK('pools_taken', 0)");

    for (sql, stays_pinned) in [
        ("CALL outer_call()", false),
        ("SELECT GET_LOCK('pools_taken', 0)", false),
        (
            "SELECT GET_LOCK('pools_a', 0), GET_LOCK(CONCAT('pools_', 7), 0)",
            true,
        ),
        ("SELECT GET_LOCK('pools_a', 0)", true),
        (
            "SELECT RELEASE_LOCK('pools_7'), RELEASE_LOCK('pools_a')",
            true,
        ),
        ("DO RELEASE_LOCK('pools_a')", false),
        (
            "CREATE TEMPORARY TABLE IF NOT EXISTS `scratch` (id INT)",
            true,
        ),
        ("DROP TABLE IF EXISTS unrelated", true),
        ("DROP TEMPORARY TABLE scratch", false),
        ("CALL locker()", true),
    ] {
        client.query_ok(sql);
        assert_eq!(is_pinned(&mut client), stays_pinned, "{sql}");
    }

    // Two sessions are pinned to the first data source, whose pool has one connection.
    assert_eq!(
        running.client().query_text("SELECT COUNT(*) FROM account"),
        "4"
    );
    assert_eq!(other.query_text("SELECT IS_FREE_LOCK('pools_inner')"), "0");
}

#[test]
#[ignore = "needs a database server"]
fn a_transaction_always_gets_its_next_connection_and_readiness_shows_who_waits() {
    let running = start_with_one_connection("pools_transactions");
    let mut clients = [running.client(), running.client()];
    let update = |id: usize| format!("UPDATE account SET balance = 1 WHERE id = {id}");

    for (id, client) in clients.iter_mut().enumerate() {
        client.query_ok("BEGIN");
        client.query_ok(&update(id));
    }
    for (id, client) in clients.iter_mut().enumerate() {
        client.query_ok(&update(3 - id));
    }

    let mut reader = running.client();
    let read =
        std::thread::spawn(move || reader.query_text("SELECT balance FROM account WHERE id = 0"));
    eventually("the pool to be exhausted", || {
        let problems = running.proxy.readiness_problems();
        problems
            .iter()
            .any(|problem| problem.contains("connections to ds_0 are in use"))
    });

    for client in &mut clients {
        client.query_ok("COMMIT");
    }
    assert_eq!(read.join().unwrap(), "1");
    assert!(running.proxy.readiness_problems().is_empty());
    for source in running.proxy.databases() {
        assert!(
            source.connections.in_use + source.connections.idle <= 1,
            "{source:?}"
        );
    }
}

#[test]
#[ignore = "needs a database server"]
fn the_client_ends_a_transaction_that_a_procedure_has_started() {
    let running = start_with_one_connection("pools_procedure");
    let mut client = running.client();
    client.query_ok("CREATE TABLE note (id INT)");
    client.query_ok(
        "CREATE PROCEDURE open_note() BEGIN START TRANSACTION; INSERT INTO note VALUES (1); END",
    );

    for (ending, expected) in [("ROLLBACK", "0"), ("COMMIT", "2")] {
        client.query_ok("CALL open_note()");
        client.query_ok("INSERT INTO note VALUES (2)");
        client.query_ok(ending);
        assert!(!is_pinned(&mut client));
        assert_eq!(
            running.client().query_text("SELECT COUNT(*) FROM note"),
            expected
        );
    }
}
