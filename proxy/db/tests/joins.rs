//! Tests of the joins that run on temporary tables, on real servers.

use crate::support::{RunningProxy, Server, TestClient, is_mysql};

/// Starts a proxy whose three data sources are databases of one server.
fn start_on(server: &Server) -> RunningProxy {
    for index in 0..3 {
        server
            .client("")
            .recreate_database(&format!("shard_{index}"));
    }
    let configure = |text: String| {
        (0..3)
            .fold(text, |text, index| {
                text.replacen("/NAME?", &format!("/shard_{index}?"), 1)
            })
            .replace("username: root", "username: proxy")
    };

    // Without SESSION_VARIABLES_ADMIN, the proxy cannot turn off `sql_require_primary_key`.
    let mut root = server.client("");
    root.query_ok("CREATE USER proxy@'127.0.0.1'");
    root.query_ok("GRANT ALL ON `shard%`.* TO proxy@'127.0.0.1'");
    if is_mysql() {
        root.query_ok("GRANT XA_RECOVER_ADMIN ON *.* TO proxy@'127.0.0.1'");
    }
    RunningProxy::start_with(&[server.address(); 3], "NAME", configure, None)
}

fn create_tables(client: &mut TestClient) {
    client.query_ok("CREATE TABLE account (id INT PRIMARY KEY, photo LONGBLOB, note LONGTEXT)");
    client.query_ok("CREATE TABLE item (id INT PRIMARY KEY, owner INT)");
    client.query_ok("INSERT INTO account (id) VALUES (1), (2)");
    client.query_ok("INSERT INTO item VALUES (1, 2), (2, 1), (3, 1), (4, 9)");
}

#[test]
#[ignore = "needs a database server"]
fn joins_work_on_a_server_that_requires_primary_keys() {
    let server = Server::start_with(if is_mysql() {
        "--sql-require-primary-key=ON"
    } else {
        "--innodb-force-primary-key=ON"
    });
    let running = start_on(&server);
    let mut client = running.client();
    create_tables(&mut client);

    for (sql, expected) in [
        (
            "SELECT * FROM item i JOIN account a ON a.id = i.owner WHERE i.id = 1",
            vec!["1", "2", "2", "NULL", "NULL"],
        ),
        (
            "SELECT MAX(n) FROM (SELECT owner, COUNT(*) n FROM item GROUP BY owner) d JOIN account a ON a.id = d.owner",
            vec!["2"],
        ),
        (
            "SELECT COUNT(*) FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'bank'",
            vec!["2"],
        ),
    ] {
        assert_eq!(client.query_ok(sql).rows, [expected], "{sql}");
    }
}

#[test]
#[ignore = "needs a database server"]
fn a_generated_invisible_key_does_not_prevent_inserts() {
    if !is_mysql() {
        return;
    }
    let server = Server::start_with("--sql-generate-invisible-primary-key=ON");
    let running = start_on(&server);
    let mut client = running.client();
    client.query_ok("CREATE TABLE transfer (id INT)");
    client.query_ok("INSERT INTO transfer VALUES (1), (2), (3)");
    client.query_ok("INSERT INTO transfer SELECT id FROM transfer");
    assert_eq!(client.query_text("SELECT COUNT(*) FROM transfer"), "6");
}

#[test]
#[ignore = "needs a database server"]
fn a_join_copies_values_of_more_than_half_a_packet() {
    let server = Server::start_with("--max-allowed-packet=1M");
    let running = start_on(&server);
    let mut client = running.client();
    create_tables(&mut client);
    client
        .query_ok("UPDATE account SET photo = REPEAT(x'e227005cff0a1a41f0c3', 70000) WHERE id = 1");
    client.query_ok(
        "UPDATE account SET note = REPEAT(_utf8mb4 x'c3a9275c41f09f988025', 70000) WHERE id = 2",
    );

    let values = "SELECT DISTINCT MD5(photo), MD5(note) FROM account a";
    assert_eq!(
        client
            .query_ok(&format!(
                "{values} JOIN item i ON a.id = i.owner ORDER BY 1"
            ))
            .rows,
        client.query_ok(&format!("{values} ORDER BY 1")).rows
    );
}

#[test]
#[ignore = "needs a database server"]
fn a_count_omits_the_joins_that_keep_its_rows() {
    let running = RunningProxy::start("counted_joins");
    let mut client = running.client();
    create_tables(&mut client);

    // PREVIEW fails if a query needs temporary tables.
    for (from, count, is_direct) in [
        (
            "item i LEFT JOIN account a ON a.id = i.owner WHERE i.id > 1",
            "3",
            true,
        ),
        (
            "item i LEFT OUTER JOIN account a ON a.id = i.owner LEFT JOIN item j ON j.id = a.id",
            "4",
            true,
        ),
        (
            "item i LEFT JOIN account a ON a.id = i.owner WHERE a.id IS NULL",
            "1",
            false,
        ),
        ("item i JOIN account a ON a.id = i.owner", "3", false),
        ("account a LEFT JOIN item i ON a.id = i.owner", "3", false),
    ] {
        let sql = format!("SELECT count(0) FROM {from}");
        assert_eq!(client.query_text(&sql), count, "{sql}");
        assert_eq!(
            client.query(&format!("PREVIEW {sql}")).is_ok(),
            is_direct,
            "{sql}"
        );
    }
}
