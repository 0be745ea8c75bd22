//! Tests that each row is stored in the shard of its stored key, on real servers.

use diwan_proxy_db::{RowReport, check_rows, load_settings};

use crate::protection::string_parameter;
use crate::support::{RunningProxy, Server, TestClient, is_mysql, shared_servers};

const TABLES: &str = "  tables:
    visit:
      actualDataNodes: ds_0.visit_20260${1..3}
      tableStrategy: {standard: {shardingColumn: id, shardingAlgorithmName: month}}
    code:
      actualDataNodes: ds_0.code_${0..6}
      tableStrategy: {standard: {shardingColumn: id, shardingAlgorithmName: hash}}
    orders:
      actualDataNodes: ds_${0..2}.orders
      databaseStrategy: {standard: {shardingColumn: id, shardingAlgorithmName: by_id}}
      alternativeKeys: {number: '${number % 1000}'}
";
const ALGORITHMS: &str = "  shardingAlgorithms:
    hash: {type: HASH_MOD, props: {sharding-count: 7}}
    month:
      type: INTERVAL
      props: {datetime-pattern: yyyy-MM-dd, datetime-lower: '2026-01-01', sharding-suffix-pattern: yyyyMM, datetime-interval-unit: MONTHS}
";

/// Starts a proxy, and returns it with a client of a plain database.
fn start(name: &str) -> (RunningProxy, TestClient) {
    for server in shared_servers() {
        server.client("").recreate_database(name);
    }
    let configure = |text: String| {
        text.replacen("  tables:\n", TABLES, 1)
            .replace("  shardingAlgorithms:\n", ALGORITHMS)
    };
    let running = RunningProxy::start_with(
        &shared_servers().map(Server::address),
        name,
        configure,
        None,
    );

    let plain = format!("{name}_plain");
    shared_servers()[0].client("").recreate_database(&plain);
    (running, shared_servers()[0].client(&plain))
}

fn row_report(running: &RunningProxy) -> RowReport {
    let (settings, _) = load_settings(running.folder.path()).unwrap();
    running.runtime.block_on(check_rows(&settings)).unwrap()
}

#[test]
#[ignore = "needs a database server"]
fn keys_are_stored_as_by_one_database_and_in_their_shard() {
    const TIMES: &[&str] = &[
        "'2026-02-10 10:11:12.345'",
        "'2026-01-31 23:59:59.4999'",
        "'2026-01-31 23:59:59.4999996'",
        "'2026-01-31 23:59:59.5'",
        "'2026-01-31 23:59:59.9996'",
        "'2026-02-28T23:59:59.999999'",
    ];
    const NUMBERS: &[&str] = &["1.5", "2.5", "-2.5", "'3.49'", "4.500", "5.005", "-0.001"];
    let cases = [
        ("visit", "DATETIME", TIMES),
        ("visit", "DATETIME(3)", TIMES),
        ("visit", "TIMESTAMP(6) NULL", TIMES),
        ("visit", "DATE", TIMES),
        ("code", "INT", NUMBERS),
        ("code", "DECIMAL(6,2)", NUMBERS),
        ("code", "CHAR(4)", &["'a '", "'12  '"]),
    ];
    let other_mode = if is_mysql() {
        "TIME_TRUNCATE_FRACTIONAL"
    } else {
        "TIME_ROUND_FRACTIONAL"
    };

    let (running, mut plain) = start("stored_keys");
    let mut sharded = running.client();
    for (table, kind, values) in cases {
        let results = [&mut plain, &mut sharded].map(|client| {
            client.query_ok(&format!("DROP TABLE IF EXISTS {table}"));
            client.query_ok(&format!("CREATE TABLE {table} (n INT, id {kind})"));
            let insert = format!("INSERT INTO {table} VALUES");
            for (base, mode) in [(0, ""), (100, other_mode)] {
                client.query_ok(&format!("SET sql_mode = '{mode}'"));
                for (n, value) in (base..).zip(values) {
                    client.query_ok(&format!("{insert} ({n}, {value})"));
                    // An ORM saves the value that it has in memory.
                    client.query_ok(&format!("UPDATE {table} SET id = {value} WHERE n = {n}"));

                    // MySQL rounds a parameter to microseconds even if its SQL mode truncates.
                    if value.ends_with("4999996'") {
                        continue;
                    }
                    let statement = client
                        .prepare(&format!("{insert} (?, ?)"))
                        .unwrap()
                        .statement;
                    let parameters =
                        [&(n + 50).to_string(), value.trim_matches('\'')].map(string_parameter);
                    client.execute(statement, &parameters).unwrap();
                }
            }
            client
                .query_ok(&format!("SELECT * FROM {table} ORDER BY n"))
                .rows
        });
        assert_eq!(results[0], results[1], "{kind}");
        assert_eq!(row_report(&running).problems, [""; 0], "{kind}");
    }
}

#[test]
#[ignore = "needs a database server"]
fn keys_that_a_lenient_server_would_change_are_rejected() {
    let (running, _) = start("lenient_keys");
    let mut client = running.client();
    client.query_ok("SET sql_mode = ''");
    for (table, kind, valid, invalid) in [
        ("code", "TINYINT", "6", "300"),
        ("code", "DECIMAL(3,1)", "1", "99.96"),
        ("code", "DECIMAL(3,1) UNSIGNED", "1", "-1"),
        ("code", "YEAR", "2026", "27"),
        ("code", "BINARY(2)", "'ab'", "'a'"),
        ("code", "VARCHAR(2)", "'12'", "'123'"),
        (
            "visit",
            "DATETIME",
            "'2026-01-31'",
            "'2026-01-31 23:00:00-08:00'",
        ),
        ("visit", "DATETIME", "'2026-01-31'", "'2026-01-31 23:59:60'"),
    ] {
        client.query_ok(&format!("DROP TABLE IF EXISTS {table}"));
        client.query_ok(&format!("CREATE TABLE {table} (id {kind})"));
        client.query_ok(&format!("INSERT INTO {table} VALUES ({valid})"));
        for sql in [
            format!("INSERT INTO {table} VALUES ({invalid})"),
            format!("UPDATE {table} SET id = {invalid} WHERE id = {valid}"),
        ] {
            assert!(client.query(&sql).is_err(), "{kind}: {sql}");
        }
    }
}

#[test]
#[ignore = "needs a database server"]
fn writes_may_repeat_their_keys_but_not_move_or_lock_other_rows() {
    let (running, mut plain) = start("repeated_keys");
    let mut sharded = running.client();
    let results = [&mut plain, &mut sharded].map(|client| {
        for sql in [
            "CREATE TABLE item (id INT PRIMARY KEY, n INT)",
            "INSERT INTO item VALUES (1, 0), (2, 0), (3, 0)",
            "INSERT INTO item VALUES (3, 0) ON DUPLICATE KEY UPDATE id = '3', n = 2",
            "UPDATE item SET id = CASE WHEN (item.id = 1) THEN 1 WHEN id = 2 THEN 2 ELSE NULL END, n = 3 WHERE id IN (1, 2)",
            "UPDATE item SET n = n + 1, id = (CASE id WHEN 1 THEN 1 ELSE id END) WHERE id > 0",
        ] {
            client.query_ok(sql);
        }
        client.query_ok("SELECT * FROM item ORDER BY id").rows
    });
    assert_eq!(results[0], results[1]);

    for sql in [
        "INSERT INTO item VALUES (1, 0), (2, 0) ON DUPLICATE KEY UPDATE id = 1",
        "UPDATE item SET id = CASE id WHEN 1 THEN 1 WHEN 2 THEN 7 END WHERE id IN (1, 2)",
        "UPDATE item SET n = 9, id = CASE n WHEN 9 THEN 8 ELSE id END WHERE id = 1",
        "UPDATE item SET id = CASE WHEN RAND() < 2 THEN id ELSE 8 END WHERE id = 1",
        "CREATE PROCEDURE change_table() BEGIN PREPARE s FROM @text; EXECUTE s; END",
        "SHOW STORAGE UNITS",
        "DROP SHARDING TABLE RULE item",
    ] {
        assert_eq!(sharded.query_error(sql), 1235, "{sql}");
    }
}

#[test]
#[ignore = "needs a database server"]
fn the_row_check_finds_disagreeing_keys_and_copies() {
    let (running, _) = start("row_check");
    let mut client = running.client();
    client.query_ok("CREATE TABLE orders (id INT, number BIGINT)");
    client.query_ok("CREATE TABLE rate (id INT)");
    client.query_ok("INSERT INTO orders VALUES (1, 7001), (2, 7002), (3, NULL)");
    client.query_ok("INSERT INTO orders (id) VALUES (4)");
    assert_eq!(
        client.query_error("UPDATE orders SET number = 7002 WHERE id = 1"),
        1235
    );
    assert_eq!(
        row_report(&running),
        RowReport {
            rows: 4,
            problems: Vec::new()
        }
    );

    let [mut first, mut second, _] = shared_servers().map(|server| server.client("row_check"));
    first.query_ok("INSERT INTO orders VALUES (1, 7001), (2, 7002)");
    second.query_ok("UPDATE orders SET number = 7002 WHERE id = 1");
    second.query_ok("INSERT INTO rate VALUES (1)");
    second.query_ok("CREATE TABLE code_0 SELECT 1 AS id");
    assert_eq!(
        row_report(&running).problems,
        [
            "bank.orders: misplaced rows in ds_0.orders: 2. For example, the key 1, 7001 is in ds_0.orders, but would belong in ds_1.orders",
            "bank.orders: misplaced rows in ds_1.orders: 1. For example, a row of ds_1.orders cannot be routed: orders.number = 7002 selects another shard than the row's id",
            "bank.code: ds_1.code_0 has rows, but is not one of the data nodes",
            "bank.rate: ds_0 and ds_1 do not have equal copies of this broadcast table",
        ]
    );
}

#[test]
#[ignore = "needs a database server"]
fn the_error_for_a_missing_month_names_its_table() {
    let (running, _) = start("missing_month");
    let mut client = running.client();
    let message = |sql| String::from_utf8(running.client().query(sql).err().unwrap().text).unwrap();
    assert_eq!(
        message("SELECT * FROM visit"),
        "Table 'bank.visit' doesn't exist"
    );

    client.query_ok("CREATE TABLE visit (id DATE)");
    shared_servers()[0]
        .client("missing_month")
        .query_ok("DROP TABLE visit_202603");
    assert!(message("INSERT INTO visit VALUES ('2026-03-01')").contains("visit_202603"));
}

#[test]
#[ignore = "needs a database server"]
fn an_existing_procedure_cannot_alter_one_shard() {
    let (running, _) = start("dynamic_procedures");
    let mut client = running.client();
    for sql in [
        "CREATE TABLE item (id INT)",
        "CREATE TABLE rate (id INT)",
        "CREATE TABLE note (id INT)",
        "/* SHARDINGSPHERE_HINT: DATA_SOURCE_NAME=ds_0 */ CREATE PROCEDURE add_column(name TEXT) BEGIN \
         SET @text = CONCAT('ALTER TABLE ', name, ' ADD n INT'); PREPARE s FROM @text; EXECUTE s; END",
        "CREATE PROCEDURE migrate() CALL add_column('rate')",
        "CALL add_column('note')",
    ] {
        client.query_ok(sql);
    }
    assert_eq!(client.query_error("CALL add_column('item')"), 1235);
    assert_eq!(client.query_error("CALL migrate()"), 1235);
}
