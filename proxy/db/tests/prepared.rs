//! Tests of cursors and bulk execution. Each runs directly on MariaDB and through the proxy on
//! three servers.

use diwan_wire_mysql::{ColumnType, Command, ExecuteRequest, ServerStatus};

use crate::sessions::integer_parameter;
use crate::support::{RunningProxy, Server, TestClient, shared_servers};

const CURSOR_STATUS_FLAGS: u16 = ServerStatus::CURSOR_EXISTS | ServerStatus::LAST_ROW_SENT;

fn run_direct_and_proxied(name: &str, test: impl Fn(&mut TestClient)) {
    let running = RunningProxy::start(name);
    for mut client in [shared_servers()[0].client(name), running.client()] {
        client.query_ok("CREATE TABLE item (id BIGINT PRIMARY KEY, name VARCHAR(20))");
        test(&mut client);
        client.query_ok("DROP TABLE item");
    }
}

/// Builds a bulk execution whose rows each have an ID and NULL.
pub fn bulk_payload(statement: u32, ids: impl IntoIterator<Item = i64>) -> Vec<u8> {
    let mut payload = vec![Command::STMT_BULK_EXECUTE];
    payload.extend(statement.to_le_bytes());
    payload.extend([128, 0, ColumnType::LONGLONG, 0, ColumnType::VAR_STRING, 0]);
    for id in ids {
        payload.extend([&[0][..], &id.to_le_bytes(), &[1]].concat());
    }
    payload
}

#[test]
#[ignore = "needs a database server"]
fn cursor_returns_the_rows_as_of_its_opening() {
    run_direct_and_proxied("cursors", |client| {
        let rows: Vec<String> = (0..100).map(|id| format!("({id}, 'n{id}')")).collect();
        client.query_ok(&format!("INSERT INTO item VALUES {}", rows.join(",")));

        // The result exceeds the cursor's memory limit.
        let select = client
            .prepare("SELECT id, REPEAT(name, 3000) FROM item ORDER BY id")
            .unwrap()
            .statement;
        let all_rows = client.execute(select, &[]).unwrap().rows;
        // A plain execution opens no cursor. 1421 is `ER_STMT_HAS_NO_OPEN_CURSOR`.
        assert_eq!(client.fetch(select, 1).unwrap_err().number, 1421);

        let open_cursor = |client: &mut TestClient| {
            let mut payload = ExecuteRequest::write(select, &[]);
            // The flags follow the command byte and the 4-byte statement ID.
            payload[5] = ExecuteRequest::CURSOR;
            client.send_command(&payload);
            let opened = client.next_result().unwrap();
            assert!(opened.rows.is_empty());
            assert_eq!(
                opened.done.status & CURSOR_STATUS_FLAGS,
                ServerStatus::CURSOR_EXISTS
            );
        };

        // The cursor still returns the rows that are deleted after it was opened.
        open_cursor(client);
        client.query_ok("DELETE FROM item WHERE id > 5");
        for expected in all_rows.chunks(50) {
            let fetched = client.fetch(select, 50).unwrap();
            assert!(fetched.rows == expected);
            assert_eq!(
                fetched.done.status & CURSOR_STATUS_FLAGS,
                ServerStatus::CURSOR_EXISTS
            );
        }

        // Fetching past the last row closes the cursor.
        let last = client.fetch(select, 50).unwrap();
        assert!(last.rows.is_empty());
        assert_eq!(
            last.done.status & CURSOR_STATUS_FLAGS,
            ServerStatus::LAST_ROW_SENT
        );
        assert_eq!(client.fetch(select, 1).unwrap_err().number, 1421);

        // A reset also closes it. 1243 is the error for an unknown statement.
        open_cursor(client);
        let reset = [&[Command::STMT_RESET][..], &select.to_le_bytes()].concat();
        client.command(&reset).unwrap();
        assert_eq!(client.fetch(select, 1).unwrap_err().number, 1421);
        assert_eq!(client.fetch(select + 9, 1).unwrap_err().number, 1243);
    });
}

#[test]
#[ignore = "needs MariaDB"]
fn bulk_execution_is_atomic() {
    run_direct_and_proxied("bulk", |client| {
        let insert = client
            .prepare("INSERT INTO item VALUES (?, ?)")
            .unwrap()
            .statement;

        let run = |client: &mut TestClient, ids: &[i64]| {
            client.send_command(&bulk_payload(insert, ids.to_vec()));
            let response = client.next_result().map_err(|error| error.number);
            response.map(|response| response.done.affected_rows)
        };

        assert_eq!(run(client, &[1, 2, 3]), Ok(3));
        assert_eq!(run(client, &[4, 5, 3]), Err(1062));
        client.query_ok("BEGIN");
        assert_eq!(run(client, &[6]), Ok(1));
        assert_eq!(run(client, &[9, 7, 8, 1]), Err(1062));
        client.query_ok("COMMIT");
        let ids = client.query_text("SELECT id FROM item WHERE name IS NULL ORDER BY id");
        assert_eq!(ids, "1, 2, 3, 6");

        let returning = client.prepare("INSERT INTO item VALUES (?, ?) RETURNING id");
        client.send_command(&bulk_payload(returning.unwrap().statement, 10..14));
        assert_eq!(client.next_result().unwrap().rows.len(), 4);

        let select = client.prepare("SELECT ?, ?").unwrap().statement;
        client.send_command(&bulk_payload(select, [1]));
        assert_eq!(client.next_result().unwrap_err().number, 1295);
    });
}

/// MariaDB clients send parameters for the last prepared statement without waiting for the prepare
/// response.
#[test]
#[ignore = "needs MariaDB"]
fn execute_after_a_failed_prepare_does_not_run_the_previous_statement() {
    run_direct_and_proxied("last_statement", |client| {
        client.query_ok("INSERT INTO item VALUES (1, 'a')");

        client.prepare("DELETE FROM item WHERE id = ?").unwrap();
        assert!(
            client
                .prepare("SELECT nothing FROM item WHERE id = ?")
                .is_err()
        );
        let rejected = client
            .execute(u32::MAX, &[integer_parameter(1)])
            .unwrap_err();
        assert_eq!(rejected.number, 1243);
        assert_eq!(client.query_text("SELECT id FROM item"), "1");
    });
}

#[test]
#[ignore = "needs MariaDB"]
fn bulks_in_opposite_orders_do_not_deadlock_on_the_pool() {
    let name = "bulk_orders";
    RunningProxy::start(name)
        .client()
        .query_ok("CREATE TABLE item (id BIGINT, name TEXT)");

    let pool_of_one = |text: String| text.replace("Size: 20", "Size: 1");
    let running = RunningProxy::start_with(
        &shared_servers().map(Server::address),
        name,
        pool_of_one,
        None,
    );
    let mut clients = [[0, 1], [1, 0]].map(|ids| (running.client(), ids));
    for (client, _) in &mut clients {
        client.prepare("INSERT INTO item VALUES (?, ?)").unwrap();
    }

    for (client, ids) in &mut clients {
        client.send_command(&bulk_payload(u32::MAX, ids.map(|id| [id; 100]).concat()));
    }

    for (client, _) in &mut clients {
        assert_eq!(client.next_result().unwrap().done.affected_rows, 200);
    }
}

#[test]
#[ignore = "needs a database server"]
fn repeated_execution_reflects_key_schema_and_session_changes() {
    run_direct_and_proxied("repeated", |client| {
        client.query_ok("INSERT INTO item (id) VALUES (0), (1), (2), (3)");
        let select = client
            .prepare("SELECT * FROM item WHERE id = ?")
            .unwrap()
            .statement;

        for (change, column_count) in [("DO 0", 2), ("ALTER TABLE item ADD extra INT", 3)] {
            client.query_ok(change);
            for id in (0..4).cycle().take(12) {
                let result = client.execute(select, &[integer_parameter(id)]).unwrap();
                assert_eq!(result.columns.len(), column_count);
                assert_eq!(result.payloads[0][2..], id.to_le_bytes());
            }
        }

        client.query_ok("SET sql_select_limit = 0");
        assert!(
            client
                .execute(select, &[integer_parameter(1)])
                .unwrap()
                .rows
                .is_empty()
        );
    });
}

#[test]
#[ignore = "needs MariaDB"]
fn json_columns_have_extended_metadata() {
    run_direct_and_proxied("extended", |client| {
        client.query_ok("ALTER TABLE item ADD document JSON");
        client.query_ok("INSERT INTO item VALUES (1, 'a', '{}'), (2, 'b', '[]')");

        for sql in [
            "SELECT document, id FROM item WHERE id = 1",
            "SELECT document, id FROM item ORDER BY name",
            "SELECT a.document, b.id FROM item a JOIN item b ON b.id = a.id + 1",
        ] {
            let statement = client.prepare(sql).unwrap().statement;
            for result in [
                client.query_ok(sql),
                client.execute(statement, &[]).unwrap(),
            ] {
                assert_eq!(result.columns[0].extended, b"\x06\x01\x04json", "{sql}");
                assert_eq!(result.columns[1].extended, [0], "{sql}");
            }
        }
        assert_eq!(client.query_ok("SHOW DATABASES").columns[0].extended, [0]);
    });
}

#[test]
#[ignore = "needs a database server"]
fn a_prepared_set_assigns_its_parameters() {
    run_direct_and_proxied("prepared_set", |client| {
        let set = client.prepare("SET @n := ? + 1, @s = ?").unwrap().statement;
        for text in ["plain", r"zoë's \ ?"] {
            let value = Some([&[text.len() as u8], text.as_bytes()].concat());
            let parameter = diwan_wire_mysql::Parameter {
                kind: ColumnType::VAR_STRING,
                is_unsigned: false,
                value,
            };
            client
                .execute(set, &[integer_parameter(-8), parameter])
                .unwrap();
            assert_eq!(client.query_text("SELECT @n, @s"), format!("-7 {text}"));
        }
    });
}
