//! Tests of cursors and bulk execution. Each runs directly on MariaDB and through the proxy on
//! three servers.

use diwan_mysql::{Command, Execute, Kind, Status};

use crate::sessions::number;
use crate::support::{Client, Running, Server, servers};

const CURSOR: u16 = Status::CURSOR_EXISTS | Status::LAST_ROW_SENT;

fn as_one_database(name: &str, test: impl Fn(&mut Client)) {
    let running = Running::start(name);
    for mut client in [servers()[0].client(name), running.client()] {
        client.ok("CREATE TABLE item (id BIGINT PRIMARY KEY, name VARCHAR(20))");
        test(&mut client);
        client.ok("DROP TABLE item");
    }
}

/// Builds a bulk execution whose rows each have an ID and NULL.
pub fn bulk(statement: u32, ids: impl IntoIterator<Item = i64>) -> Vec<u8> {
    let mut payload = vec![Command::STMT_BULK_EXECUTE];
    payload.extend(statement.to_le_bytes());
    payload.extend([128, 0, Kind::LONGLONG, 0, Kind::VAR_STRING, 0]);
    for id in ids {
        payload.extend([&[0][..], &id.to_le_bytes(), &[1]].concat());
    }
    payload
}

#[test]
#[ignore = "needs a database server"]
fn a_cursor_has_the_rows_of_the_moment_when_it_was_opened() {
    as_one_database("cursors", |client| {
        let rows: Vec<String> = (0..100).map(|id| format!("({id}, 'n{id}')")).collect();
        client.ok(&format!("INSERT INTO item VALUES {}", rows.join(",")));
        // The result exceeds the cursor's memory limit.
        let select = client.prepare("SELECT id, REPEAT(name, 3000) FROM item ORDER BY id");
        let select = select.unwrap().statement;
        let all = client.execute(select, &[]).unwrap().rows;
        assert_eq!(client.fetch(select, 1).unwrap_err().number, 1421);
        let open = |client: &mut Client| {
            let mut payload = Execute::write(select, &[]);
            payload[5] = Execute::CURSOR;
            client.write_only(&payload);
            let opened = client.next().unwrap();
            assert!(opened.rows.is_empty());
            assert_eq!(opened.done.status & CURSOR, Status::CURSOR_EXISTS);
        };
        open(client);
        client.ok("DELETE FROM item WHERE id > 5");
        for expected in all.chunks(50) {
            let fetched = client.fetch(select, 50).unwrap();
            assert!(fetched.rows == expected);
            assert_eq!(fetched.done.status & CURSOR, Status::CURSOR_EXISTS);
        }
        let last = client.fetch(select, 50).unwrap();
        assert!(last.rows.is_empty());
        assert_eq!(last.done.status & CURSOR, Status::LAST_ROW_SENT);
        assert_eq!(client.fetch(select, 1).unwrap_err().number, 1421);

        open(client);
        let reset = [&[Command::STMT_RESET][..], &select.to_le_bytes()].concat();
        client.command(&reset).unwrap();
        assert_eq!(client.fetch(select, 1).unwrap_err().number, 1421);
        assert_eq!(client.fetch(select + 9, 1).unwrap_err().number, 1243);
    });
}

#[test]
#[ignore = "needs MariaDB"]
fn all_rows_of_a_bulk_are_written_or_none() {
    as_one_database("bulk", |client| {
        let insert = client.prepare("INSERT INTO item VALUES (?, ?)");
        let insert = insert.unwrap().statement;
        let run = |client: &mut Client, ids: &[i64]| {
            client.write_only(&bulk(insert, ids.to_vec()));
            let answer = client.next().map_err(|error| error.number);
            answer.map(|answer| answer.done.affected_rows)
        };
        assert_eq!(run(client, &[1, 2, 3]), Ok(3));
        assert_eq!(run(client, &[4, 5, 3]), Err(1062));
        client.ok("BEGIN");
        assert_eq!(run(client, &[6]), Ok(1));
        assert_eq!(run(client, &[9, 7, 8, 1]), Err(1062));
        client.ok("COMMIT");
        let ids = client.text("SELECT id FROM item WHERE name IS NULL ORDER BY id");
        assert_eq!(ids, "1, 2, 3, 6");

        let returning = client.prepare("INSERT INTO item VALUES (?, ?) RETURNING id");
        client.write_only(&bulk(returning.unwrap().statement, 10..14));
        assert_eq!(client.next().unwrap().rows.len(), 4);
        let select = client.prepare("SELECT ?, ?").unwrap().statement;
        client.write_only(&bulk(select, [1]));
        assert_eq!(client.next().unwrap_err().number, 1295);
    });
}

/// MariaDB clients send parameters for the last prepared statement without waiting for the prepare
/// response.
#[test]
#[ignore = "needs MariaDB"]
fn parameters_of_a_refused_statement_do_not_run_the_one_before() {
    as_one_database("last_statement", |client| {
        client.ok("INSERT INTO item VALUES (1, 'a')");
        client.prepare("DELETE FROM item WHERE id = ?").unwrap();
        assert!(
            client
                .prepare("SELECT nothing FROM item WHERE id = ?")
                .is_err()
        );
        let refused = client.execute(u32::MAX, &[number(1)]).unwrap_err();
        assert_eq!(refused.number, 1243);
        assert_eq!(client.text("SELECT id FROM item"), "1");
    });
}

#[test]
#[ignore = "needs MariaDB"]
pub fn bulks_in_opposite_orders_do_not_wait_for_each_others_connections() {
    let name = "bulk_orders";
    Running::start(name)
        .client()
        .ok("CREATE TABLE item (id BIGINT, name TEXT)");
    let one = |text: String| text.replace("Size: 20", "Size: 1");
    let running = Running::with(&servers().map(Server::address), name, one, None);
    let mut both = [[0, 1], [1, 0]].map(|ids| (running.client(), ids));
    for (client, _) in &mut both {
        client.prepare("INSERT INTO item VALUES (?, ?)").unwrap();
    }
    for (client, ids) in &mut both {
        client.write_only(&bulk(u32::MAX, ids.map(|id| [id; 100]).concat()));
    }
    for (client, _) in &mut both {
        assert_eq!(client.next().unwrap().done.affected_rows, 200);
    }
}

#[test]
#[ignore = "needs a database server"]
fn a_repeated_statement_follows_its_key_the_schema_and_the_session() {
    as_one_database("repeated", |client| {
        client.ok("INSERT INTO item (id) VALUES (0), (1), (2), (3)");
        let select = client
            .prepare("SELECT * FROM item WHERE id = ?")
            .unwrap()
            .statement;

        for (change, column_count) in [("DO 0", 2), ("ALTER TABLE item ADD extra INT", 3)] {
            client.ok(change);
            for id in (0..4).cycle().take(12) {
                let result = client.execute(select, &[number(id)]).unwrap();
                assert_eq!(result.columns.len(), column_count);
                assert_eq!(result.payloads[0][2..], id.to_le_bytes());
            }
        }

        client.ok("SET sql_select_limit = 0");
        assert!(
            client
                .execute(select, &[number(1)])
                .unwrap()
                .rows
                .is_empty()
        );
    });
}

#[test]
#[ignore = "needs MariaDB"]
fn json_columns_have_extended_metadata() {
    as_one_database("extended", |client| {
        client.ok("ALTER TABLE item ADD document JSON");
        client.ok("INSERT INTO item VALUES (1, 'a', '{}'), (2, 'b', '[]')");

        for sql in [
            "SELECT document, id FROM item WHERE id = 1",
            "SELECT document, id FROM item ORDER BY name",
            "SELECT a.document, b.id FROM item a JOIN item b ON b.id = a.id + 1",
        ] {
            let statement = client.prepare(sql).unwrap().statement;
            for result in [client.ok(sql), client.execute(statement, &[]).unwrap()] {
                assert_eq!(result.columns[0].extended, b"\x06\x01\x04json", "{sql}");
                assert_eq!(result.columns[1].extended, [0], "{sql}");
            }
        }
        assert_eq!(client.ok("SHOW DATABASES").columns[0].extended, [0]);
    });
}

#[test]
#[ignore = "needs a database server"]
fn a_prepared_set_assigns_its_parameters() {
    as_one_database("prepared_set", |client| {
        let set = client.prepare("SET @n := ? + 1, @s = ?").unwrap().statement;
        for text in ["plain", r"zoë's \ ?"] {
            let value = Some([&[text.len() as u8], text.as_bytes()].concat());
            let parameter = diwan_mysql::Parameter {
                kind: Kind::VAR_STRING,
                is_unsigned: false,
                value,
            };
            client.execute(set, &[number(-8), parameter]).unwrap();
            assert_eq!(client.text("SELECT @n, @s"), format!("-7 {text}"));
        }
    });
}
