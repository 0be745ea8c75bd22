//! Tests that three sharded databases behave like a single database.

use diwan_testkit::wait_timeout;
use diwan_wire_mysql::{ColumnType, Command, Parameter, ServerError, ServerStatus, SessionChange};

use crate::support::{
    RunningProxy, Server, TestClient, bank_configuration, shared_servers,
    start_relayed_and_sharded, write_config,
};

fn start_with_item_table(name: &str) -> (RunningProxy, TestClient) {
    let running = RunningProxy::start(name);
    let mut client = running.client();
    client.query_ok(
        "CREATE TABLE item (id BIGINT PRIMARY KEY, name VARCHAR(20), price DECIMAL(10,2))",
    );
    (running, client)
}

pub fn integer_parameter(value: i64) -> Parameter {
    Parameter {
        kind: ColumnType::LONGLONG,
        is_unsigned: false,
        value: Some(value.to_le_bytes().to_vec()),
    }
}

#[test]
#[ignore = "needs a database server"]
fn statements_behave_as_on_a_single_database() {
    let (_running, mut client) = start_with_item_table("statements");
    // Counts, rows and aggregates are combined over the shards.
    let inserted = client.query_ok(
        "INSERT INTO item VALUES (1, 'a', 1.5), (2, 'b', 2.5), (3, 'c', NULL), (4, 'd', 4)",
    );
    assert_eq!(inserted.done.affected_rows, 4);
    assert_eq!(inserted.done.status, ServerStatus::AUTOCOMMIT);
    assert_eq!(
        client.query_text("SELECT id, name, price FROM item ORDER BY id"),
        "1 a 1.50, 2 b 2.50, 3 c NULL, 4 d 4.00"
    );
    assert_eq!(client.query_text("SELECT name FROM item WHERE id = 3"), "c");
    assert_eq!(
        client.query_text("SELECT COUNT(*), SUM(price) FROM item"),
        "4 8.00"
    );

    let updated = client.query_ok("UPDATE item SET price = 7 WHERE id IN (1, 2)");
    assert_eq!(updated.done.affected_rows, 2);

    // An unknown column, a syntax error and an unknown table have the server's error numbers.
    assert_eq!(
        client.query_error("SELECT nope FROM item WHERE id = 1"),
        1054
    );
    assert_eq!(client.query_error("SELEC 1"), 1064);
    assert_eq!(client.query_error("SELECT * FROM no_such"), 1146);

    // Statements without tables, with executable comments, with only a comment, and without text.
    assert_eq!(client.query_text("SELECT 1 + 1"), "2");
    assert_eq!(
        client.query_text("/*!40101 SELECT */ /*M!999999 3, */ COUNT(*) FROM item /* x */"),
        "4"
    );
    assert_eq!(client.query_ok("/* nothing */").rows.len(), 0);
    assert_eq!(client.query_error(""), 1065);

    // One row has a duplicate key, so no row is inserted.
    assert_eq!(
        client.query_error("INSERT INTO item VALUES (5, 'e', 0), (6, 'f', 0), (1, 'x', 0)"),
        1062
    );
    assert_eq!(client.query_text("SELECT COUNT(*) FROM item"), "4");
}

#[test]
#[ignore = "needs a database server"]
fn prepared_statements_are_routed_to_their_shard() {
    let (_running, mut client) = start_with_item_table("prepared");
    let insert = client
        .prepare("INSERT INTO item (id, name) VALUES (?, ?)")
        .unwrap();
    assert_eq!((insert.parameters, insert.columns), (2, 0));

    // The rows are spread over all shards.
    for id in 0..9 {
        let name = Parameter {
            kind: ColumnType::VAR_STRING,
            is_unsigned: false,
            value: Some(vec![1, b'a' + id as u8]),
        };
        let done = client
            .execute(insert.statement, &[integer_parameter(id), name])
            .unwrap()
            .done;
        assert_eq!(done.affected_rows, 1);
    }

    let select = client.prepare("SELECT id FROM item WHERE id = ?").unwrap();
    assert_eq!((select.parameters, select.columns), (1, 1));
    let result = client
        .execute(select.statement, &[integer_parameter(7)])
        .unwrap();
    assert_eq!(result.rows.len(), 1);

    let statement = select.statement.to_le_bytes();
    let close = [
        Command::STMT_CLOSE,
        statement[0],
        statement[1],
        statement[2],
        statement[3],
    ];
    // `COM_STMT_CLOSE` has no response, so the next response belongs to the ping.
    client.send_command(&close);

    // After a schema change, a newly prepared statement reports the new columns.
    assert_eq!(client.prepare("SELECT * FROM item").unwrap().columns, 3);
    client.query_ok("ALTER TABLE item ADD extra INT");
    assert_eq!(client.prepare("SELECT * FROM item").unwrap().columns, 4);

    assert_eq!(client.command(&[Command::PING]).unwrap()[0], 0);
    // The closed statement no longer exists (`ER_UNKNOWN_STMT_HANDLER`).
    assert_eq!(
        client
            .execute(select.statement, &[integer_parameter(7)])
            .unwrap_err()
            .number,
        1243
    );
    assert_eq!(client.query_text("SELECT COUNT(*) FROM item"), "9");
}

#[test]
#[ignore = "needs a database server"]
fn transactions_and_savepoints_span_databases() {
    let (running, mut client) = start_with_item_table("savepoints");
    client.query_ok("INSERT INTO item (id, price) VALUES (0, 0), (1, 0), (2, 0)");

    // Two of the three databases join the transaction only after the savepoint.
    let begin_status = client.query_ok("BEGIN").done.status;
    assert_eq!(
        begin_status,
        ServerStatus::AUTOCOMMIT | ServerStatus::IN_TRANSACTION
    );
    client.query_ok("UPDATE item SET price = 1 WHERE id = 0");
    client.query_ok("SAVEPOINT a");
    client.query_ok("UPDATE item SET price = 1 WHERE id IN (0, 1, 2)");
    // The changes are not visible to others, and the rollback undoes only the later ones.

    let mut other = running.client();
    assert_eq!(other.query_text("SELECT SUM(price) FROM item"), "0.00");
    client.query_ok("ROLLBACK TO a");
    assert_eq!(client.query_text("SELECT SUM(price) FROM item"), "1.00");
    assert_eq!(client.query_error("ROLLBACK TO b"), 1305);

    // A statement that fails with a duplicate key is undone on all shards, but the transaction
    // continues.
    assert_eq!(
        client.query_error("INSERT INTO item (id) VALUES (7), (8), (0)"),
        1062
    );
    client.query_ok("UPDATE item SET price = 5 WHERE id = 2");

    assert_eq!(
        client.query_ok("COMMIT").done.status,
        ServerStatus::AUTOCOMMIT
    );
    assert_eq!(
        other.query_text("SELECT id, price FROM item ORDER BY id"),
        "0 1.00, 1 0.00, 2 5.00"
    );

    // With autocommit off, a statement starts a transaction implicitly.
    client.query_ok("SET autocommit = 0");
    assert_eq!(client.query_text("SELECT @@autocommit"), "0");
    assert_eq!(
        client.query_text("SHOW VARIABLES LIKE 'autocommit'"),
        "autocommit OFF"
    );
    client.query_ok("DELETE FROM item WHERE id IN (0, 1, 2)");
    client.query_ok("ROLLBACK");
    assert_eq!(other.query_text("SELECT COUNT(*) FROM item"), "3");

    client.query_ok("UPDATE item SET price = 9 WHERE id IN (0, 1)");
    // Enabling autocommit commits the transaction, as on a single database.
    client.query_ok("SET autocommit = 1");
    assert_eq!(other.query_text("SELECT SUM(price) FROM item"), "23.00");
    drop(client);
}

#[test]
#[ignore = "needs a database server"]
fn deferred_begin_works_with_any_first_statement() {
    let (running, mut client) = start_with_item_table("semicolons");
    client.query_ok("INSERT INTO item VALUES (0, 'a;b', 0), (1, 'c', 0), (2, 'd', 0)");
    let price = client
        .prepare("UPDATE item SET price = 2 WHERE id = ?")
        .unwrap();

    for first in [
        "UPDATE item SET price = 1 WHERE id = 0",
        "UPDATE item SET price = 1 WHERE name = 'a;b' AND id = 0",
        "SELECT id FROM item WHERE id = 0 FOR UPDATE",
    ] {
        client.query_ok("BEGIN");
        client.query_ok(first);
        client
            .execute(price.statement, &[integer_parameter(1)])
            .unwrap();
        // The transaction starts on a shard even if its first statement there fails.
        assert_eq!(
            client.query_error("SELECT nope FROM item WHERE id = 2"),
            1054
        );
        client.query_ok("UPDATE item SET price = 3 WHERE id = 2");
        client.query_ok("ROLLBACK");
        assert_eq!(client.query_text("SELECT SUM(price) FROM item"), "0.00");
    }
    drop(running);
}

#[test]
#[ignore = "needs a database server"]
fn session_variables_apply_on_all_shards() {
    let (running, mut client) = start_with_item_table("settings");
    client.query_ok("INSERT INTO item (id, name) VALUES (0, 'a'), (1, 'b'), (2, 'c')");
    client.query_ok(
        "SET @x = 'it''s', @n = 41, SESSION sql_mode = 'ANSI_QUOTES', time_zone = '+03:00'",
    );

    for id in 0..3 {
        let sql = format!("SELECT @x, @n + 1, @@time_zone, \"id\" FROM item WHERE id = {id}");
        assert_eq!(client.query_text(&sql), format!("it's 42 +03:00 {id}"));
    }

    assert_eq!(client.query_error("SET sql_mode = 'NO_SUCH'"), 1231);
    let mut other = running.client();
    assert_eq!(
        other.query_text("SELECT @x, \"id\" FROM item WHERE id = 1"),
        "NULL id"
    );
    assert_eq!(client.query_text("SELECT @@autocommit"), "1");

    // A reset restores all defaults.
    assert_eq!(client.command(&[Command::RESET_CONNECTION]).unwrap()[0], 0);
    assert_eq!(
        client.query_text("SELECT @x, \"id\" FROM item WHERE id = 1"),
        "NULL id"
    );
}

#[test]
#[ignore = "needs a database server"]
fn proxy_manages_connection_ids_kill_and_logins() {
    let (running, mut client) = start_with_item_table("ids");
    let id = client.id;
    assert_eq!(client.query_text("SELECT CONNECTION_ID()"), id.to_string());

    let mut other = running.client();
    assert!(
        other
            .query_text("SHOW PROCESSLIST")
            .contains(&format!("{id} root"))
    );

    let mut ann = TestClient::connect(running.address, "ann", "ann", "bank").unwrap();
    assert_eq!(ann.query_error(&format!("KILL {id}")), 1095);
    assert_eq!(ann.query_error("KILL 99999"), 1094);
    other.query_ok(&format!("KILL {id}"));
    assert!(client.try_query("SELECT 1").is_err());

    let rejected = TestClient::connect(running.address, "ann", "wrong", "bank");
    assert!(rejected.err().unwrap().to_string().contains("1045"));
    let rejected = TestClient::connect(running.address, "ann", "ann", "nowhere");
    assert!(rejected.err().unwrap().to_string().contains("1049"));
}

#[test]
#[ignore = "needs a database server"]
fn kill_query_cancels_a_statement_before_it_reaches_a_database() {
    let (running, mut client) = start_with_item_table("interrupted");
    let mut other = running.client();

    // KILL races with the statement, which needs a new connection each time.
    for round in 0..20 {
        client.query_ok(["BEGIN", "ROLLBACK"][round / 10]);
        client.send_command(b"\x03SELECT SLEEP(50)");
        // Poll without a pause, which would let the statement win the race.
        let started = std::time::Instant::now();
        while !other.query_text("SHOW PROCESSLIST").contains("SLEEP") {
            assert!(started.elapsed() < wait_timeout());
        }
        other.query_ok(&format!("KILL QUERY {}", client.id));
        match client.next_result() {
            // An interrupted `SLEEP` returns 1, whereas other statements fail.
            Ok(response) => assert_eq!(response.text(), "1"),
            Err(error) => assert_eq!(error.number, 1317),
        }
        assert_eq!(
            client.query_text("SELECT SLEEP(0.02)"),
            "0",
            "it met the next one"
        );
    }
}

#[test]
#[ignore = "needs a database server"]
fn a_session_that_is_killed_commits_nothing() {
    let (running, mut other) = start_with_item_table("killed");
    // COMMIT races with the end of the session.
    for id in 0..100 {
        let mut client = running.client();
        client.query_ok("BEGIN");
        client.query_ok(&format!("INSERT INTO item (id) VALUES ({id})"));
        other.query_ok(&format!("KILL {}", client.id));
        assert!(client.try_query("COMMIT").is_err());
    }
    assert_eq!(other.query_text("SELECT COUNT(*) FROM item"), "0");
}

#[test]
#[ignore = "needs a database server"]
fn unsupported_commands_keep_the_connection_open() {
    let (_running, mut client) = start_with_item_table("commands");
    let error_number = |reply: Vec<u8>| ServerError::read(&reply).unwrap().number;
    // An unknown command, an empty packet, and `COM_INIT_DB` (2) with an unknown database.
    assert_eq!(error_number(client.command(&[0x55]).unwrap()), 1047);
    assert_eq!(error_number(client.command(&[]).unwrap()), 1047);
    assert_eq!(error_number(client.command(b"\x02nowhere").unwrap()), 1049);

    // Valid commands still work, and a truncated one fails with `ER_MALFORMED_PACKET`.
    assert_eq!(client.command(b"\x02bank").unwrap()[0], 0);
    assert!(
        client
            .command(&[Command::STATISTICS])
            .unwrap()
            .starts_with(b"Threads: ")
    );
    assert_eq!(
        error_number(client.command(&[Command::STMT_EXECUTE, 1]).unwrap()),
        1835
    );

    // Each of several statements has its own result, and an error ends the sequence.
    client.query_ok("SELECT 1; DO 1; SELECT 2");
    client.next_result().unwrap();
    let last = client.next_result().unwrap();
    assert_eq!(
        (last.text().as_str(), last.done.status),
        ("2", ServerStatus::AUTOCOMMIT)
    );

    assert_eq!(
        client.query_ok("SELECT 1; SELEC 2").done.status & ServerStatus::MORE_RESULTS,
        ServerStatus::MORE_RESULTS
    );
    assert_eq!(client.next_result().unwrap_err().number, 1064);

    // Session tracking reports the logical database.
    let used = client.query_ok("USE bank").done.changes;
    assert_eq!(used, [SessionChange::Schema(b"bank".to_vec())]);
    assert_eq!(
        client.query_text("SHOW DATABASES"),
        "bank, information_schema"
    );
}

#[test]
#[ignore = "needs a database server"]
fn warnings_are_kept_until_the_next_statement() {
    let (_running, mut client) = start_with_item_table("warnings");
    client.query_ok("SET sql_mode = ''");
    let inserted =
        client.query_ok("INSERT INTO item (id, price) VALUES (1, 'x'), (2, 'y'), (3, 1)");
    assert_eq!(inserted.done.warnings, 2);

    let warnings = client.query_ok("SHOW WARNINGS");
    assert_eq!(warnings.rows.len(), 2, "{warnings:?}");
    assert_eq!(warnings.rows[0][..2], ["Warning", "1366"]);
    assert_eq!(client.query_ok("SHOW WARNINGS").rows.len(), 2);

    assert_eq!(client.query_text("SELECT 1"), "1");
    assert_eq!(client.query_ok("SHOW WARNINGS").rows.len(), 0);
    client.query_error("SELEC 1");
    assert!(client.query_text("SHOW ERRORS").starts_with("Error 1064"));
}

#[test]
#[ignore = "needs a database server"]
fn a_temporary_table_keeps_its_connection() {
    let (running, mut client) = start_with_item_table("pins");
    client.query_ok("CREATE TEMPORARY TABLE mine (a INT)");
    client.query_ok("INSERT INTO mine VALUES (1), (2)");
    assert_eq!(client.query_text("SELECT SUM(a) FROM mine"), "3");

    client.query_ok("INSERT INTO item (id) VALUES (1)");
    client.query_ok("BEGIN");
    client.query_ok("DELETE FROM item WHERE id = 1");
    client.query_ok("CREATE TEMPORARY TABLE another (a INT)");
    client.query_ok("ROLLBACK");
    assert_eq!(client.query_text("SELECT COUNT(*) FROM item"), "1");
    assert!(client.query_text("ANALYZE TABLE item").contains("OK"));

    let mut other = running.client();
    assert_eq!(other.query_error("SELECT * FROM mine"), 1146);
    assert!(
        other
            .query_text("SHOW PROCESSLIST")
            .contains("CREATE TEMPORARY TABLE mine")
    );
    let sessions = other.query_text("SHOW SESSIONS");
    assert!(
        sessions.contains("CREATE TEMPORARY TABLE mine"),
        "{sessions}"
    );
}

#[test]
#[ignore = "needs a database server"]
fn drain_waits_for_queries_and_transactions() {
    for running in start_relayed_and_sharded("drain") {
        let mut client = running.client();
        client.query_ok("DROP TABLE IF EXISTS item");
        client.query_ok("CREATE TABLE item (id BIGINT PRIMARY KEY)");

        let [mut idle, mut lock_holder, mut busy] = [(); 3].map(|()| running.client());
        client.query_ok("BEGIN");
        client.query_ok("INSERT INTO item (id) VALUES (1), (2)");
        assert_eq!(lock_holder.query_text("SELECT GET_LOCK('drain', 60)"), "1");
        busy.send_command(b"\x03SELECT GET_LOCK('drain', 61)");
        while !client
            .query_text("SHOW PROCESSLIST")
            .contains("GET_LOCK('drain', 61)")
        {}

        let proxy = running.proxy.clone();
        let timeout = std::time::Duration::from_secs(60);
        let drained = running
            .runtime
            .spawn(async move { proxy.drain(timeout).await });

        assert!(idle.is_closed());
        drop(lock_holder);
        assert_eq!(busy.next_result().unwrap().text(), "1");
        drop(busy);
        assert!(!drained.is_finished());
        client.query_ok("COMMIT");
        assert_eq!(running.runtime.block_on(drained).unwrap(), 0);
    }
}

#[test]
#[ignore = "needs a database server"]
fn many_sessions_share_few_connections() {
    let (running, mut client) = start_with_item_table("many");
    client.query_ok("INSERT INTO item (id, name) VALUES (1, 'a')");

    // The configuration allows 20 connections per database.
    let mut clients: Vec<TestClient> = (0..100).map(|_| running.client()).collect();
    for client in &mut clients {
        client.query_ok("SET time_zone = '+02:00'");
        assert_eq!(client.query_text("SELECT name FROM item WHERE id = 1"), "a");
    }

    for database in running.proxy.databases() {
        let connections = database.connections;
        assert_eq!(connections.in_use, 0, "{database:?}");
        assert!(connections.idle <= 20, "{database:?}");
    }

    assert_eq!(clients[50].query_text("SELECT @@time_zone"), "+02:00");
    assert_eq!(client.query_text("SELECT @@time_zone"), "SYSTEM");
}

#[test]
#[ignore = "needs a database server"]
fn reload_keeps_transactions_and_rejects_moved_data_sources() {
    let (running, mut before) = start_with_item_table("reload");
    let reload = |text: String| {
        let (settings, _) =
            diwan_proxy_db::load_settings(&write_config(running.folder.path(), &text)).unwrap();
        running.runtime.block_on(running.proxy.reload(settings))
    };

    before.query_ok("BEGIN");
    before.query_ok("INSERT INTO item (id) VALUES (1), (2)");
    let mut addresses = shared_servers().map(Server::address);
    reload(bank_configuration(&addresses, "reload").replace("ann", "bob")).unwrap();
    before.query_ok("COMMIT");

    addresses.swap(0, 1);
    let rejected = reload(bank_configuration(&addresses, "reload"));
    assert!(matches!(
        rejected,
        Err(diwan_proxy_db::StartError::Moved(_))
    ));
    let mut after = TestClient::connect(running.address, "bob", "bob", "bank").unwrap();
    assert_eq!(after.query_text("SELECT id FROM item ORDER BY id"), "1, 2");
}

#[test]
#[ignore = "needs a database server"]
fn clients_on_all_cores_share_one_connection_with_local_transactions() {
    drop(start_with_item_table("one_connection"));
    let pool_of_one =
        |text: String| text.replace("Size: 20", "Size: 1") + "transaction: {defaultType: LOCAL}\n";
    let running = RunningProxy::start_with(
        &shared_servers().map(Server::address),
        "one_connection",
        pool_of_one,
        None,
    );

    std::thread::scope(|scope| {
        for (first, mut client) in [0, 100, 200, 300].map(|first| (first, running.client())) {
            scope.spawn(move || {
                for id in first..first + 20 {
                    client.query_ok(&format!(
                        "INSERT INTO item (id) VALUES ({id}), ({})",
                        id + 50
                    ));
                }
            });
        }
    });

    assert_eq!(
        running.client().query_text("SELECT COUNT(*) FROM item"),
        "160"
    );
    for database in running.proxy.databases() {
        assert_eq!(database.connections.idle + database.connections.in_use, 1);
    }
}
