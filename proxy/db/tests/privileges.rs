//! Tests of a user who is restricted to one database, with one data source and with several.

use crate::support::{RunningProxy, Server, TestClient, shared_servers, without_rules};

pub fn with_restricted_user(text: String) -> String {
    text + "  privilege: {type: DATABASE_PERMITTED, props: {user-database-mappings: 'ann@%=bank'}}\n"
}

#[test]
#[ignore = "needs a database server"]
fn a_restricted_user_reaches_only_its_database() {
    let name = "privileges";
    for server in shared_servers() {
        let mut root = server.client("");
        root.recreate_database(name);
        root.recreate_database("private");
        root.query_ok("CREATE TABLE private.wage (cents INT)");
    }
    let addresses = shared_servers().map(Server::address);

    // The restrictions apply both with a single data source and with sharding.
    for running in [
        RunningProxy::start_with(
            &addresses[..1],
            name,
            |text| with_restricted_user(without_rules(text)),
            None,
        ),
        RunningProxy::start_with(&addresses, name, with_restricted_user, None),
    ] {
        let mut ann = TestClient::connect(running.address, "ann", "ann", "bank").unwrap();
        ann.query_ok("CREATE TABLE item (id INT PRIMARY KEY)");
        ann.query_ok("INSERT INTO bank.item VALUES (1), (2)");
        // An alias may have the name of a forbidden database.
        assert_eq!(
            ann.query_text("SELECT private.id FROM item private ORDER BY private.id"),
            "1, 2"
        );
        // The catalog shows only the user's own tables and databases.
        assert_eq!(
            ann.query_text("SELECT TABLE_NAME FROM information_schema.TABLES"),
            "item"
        );
        ann.query_ok("SET @tables = (SELECT COUNT(*) FROM information_schema.TABLES)");
        assert_eq!(ann.query_text("SELECT @tables"), "1");
        assert_eq!(ann.query_text("SHOW DATABASES LIKE 'priv%'"), "");

        // 1044 denies access to a database, and 1227 reports a missing privilege.
        for (sql, number) in [
            ("SELECT * FROM private.wage", 1044),
            ("SELECT 1 /*!50000 FROM private.wage */", 1044),
            ("DROP DATABASE private", 1044),
            ("SELECT * FROM information_schema.PROCESSLIST", 1227),
            ("SELECT * FROM performance_schema.threads", 1227),
            ("SET GLOBAL max_connections = 300", 1227),
            ("CREATE USER eve", 1227),
        ] {
            assert_eq!(ann.query_error(sql), number, "{sql}");
            assert_eq!(ann.prepare(sql).unwrap_err().number, number, "{sql}");
        }
        ann.query_ok("DROP TABLE item");
        // The forbidden database still exists.
        assert_eq!(
            running
                .client()
                .query_text("SELECT COUNT(*) FROM private.wage"),
            "0"
        );

        // The SQL mode determines where this string ends.
        let prepared = ann.prepare(r"SELECT 'a\' FROM private.wage -- '").unwrap();
        ann.execute(prepared.statement, &[]).unwrap();
        ann.query_ok("SET sql_mode = 'NO_BACKSLASH_ESCAPES'");
        assert_eq!(
            ann.execute(prepared.statement, &[]).unwrap_err().number,
            1044
        );
    }
}
