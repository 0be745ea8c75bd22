//! Tests of a user who is restricted to one database, with one data source and with several.

use crate::support::{Client, Running, Server, alone, servers};

pub fn restricted(text: String) -> String {
    text + "  privilege: {type: DATABASE_PERMITTED, props: {user-database-mappings: 'ann@%=bank'}}\n"
}

#[test]
#[ignore = "needs a database server"]
fn a_restricted_user_reaches_only_its_database() {
    let name = "privileges";
    for server in servers() {
        let mut root = server.client("");
        root.recreate(name);
        root.recreate("private");
        root.ok("CREATE TABLE private.wage (cents INT)");
    }
    let addresses = servers().map(Server::address);

    for running in [
        Running::with(&addresses[..1], name, |text| restricted(alone(text)), None),
        Running::with(&addresses, name, restricted, None),
    ] {
        let mut ann = Client::connect(running.address, "ann", "ann", "bank").unwrap();
        ann.ok("CREATE TABLE item (id INT PRIMARY KEY)");
        ann.ok("INSERT INTO bank.item VALUES (1), (2)");
        assert_eq!(
            ann.text("SELECT private.id FROM item private ORDER BY private.id"),
            "1, 2"
        );
        assert_eq!(
            ann.text("SELECT TABLE_NAME FROM information_schema.TABLES"),
            "item"
        );
        ann.ok("SET @tables = (SELECT COUNT(*) FROM information_schema.TABLES)");
        assert_eq!(ann.text("SELECT @tables"), "1");
        assert_eq!(ann.text("SHOW DATABASES LIKE 'priv%'"), "");

        for (sql, number) in [
            ("SELECT * FROM private.wage", 1044),
            ("SELECT 1 /*!50000 FROM private.wage */", 1044),
            ("DROP DATABASE private", 1044),
            ("SELECT * FROM information_schema.PROCESSLIST", 1227),
            ("SELECT * FROM performance_schema.threads", 1227),
            ("SET GLOBAL max_connections = 300", 1227),
            ("CREATE USER eve", 1227),
        ] {
            assert_eq!(ann.error(sql), number, "{sql}");
            assert_eq!(ann.prepare(sql).unwrap_err().number, number, "{sql}");
        }
        ann.ok("DROP TABLE item");
        assert_eq!(
            running.client().text("SELECT COUNT(*) FROM private.wage"),
            "0"
        );

        // The SQL mode determines where this string ends.
        let prepared = ann.prepare(r"SELECT 'a\' FROM private.wage -- '").unwrap();
        ann.execute(prepared.statement, &[]).unwrap();
        ann.ok("SET sql_mode = 'NO_BACKSLASH_ESCAPES'");
        assert_eq!(
            ann.execute(prepared.statement, &[]).unwrap_err().number,
            1044
        );
    }
}
