//! Tests of `createAhead`. The URLs of the data sources stop the servers' clocks.

use diwan_proxy_db::{check_rows, load_settings};
use diwan_testkit::eventually;

use crate::support::{RunningProxy, Server, shared_servers};

const NAME: &str = "periods";
const JANUARY_10: u64 = 1_799_582_400;
const JANUARY_29: u64 = JANUARY_10 + 19 * 86_400;
const APRIL_10: u64 = JANUARY_10 + 90 * 86_400;

/// Returns rules with two bound monthly tables, of which only January 2027 is listed.
fn with_months(text: &str, now: u64, create_ahead: &str) -> String {
    let table = |name: &str| {
        format!(
            "    {name}:
      actualDataNodes: ds_${{0..1}}.{name}_202701
      databaseStrategy: {{standard: {{shardingColumn: id, shardingAlgorithmName: by_id}}}}
      tableStrategy: {{standard: {{shardingColumn: day, shardingAlgorithmName: by_month}}}}
      {create_ahead}\n"
        )
    };
    let algorithm = "    by_month: {type: INTERVAL, props: {datetime-pattern: yyyy-MM-dd HH:mm:ss, \
        datetime-lower: 2026-01-01 00:00:00, datetime-upper: 2030-01-01 00:00:00, \
        sharding-suffix-pattern: yyyyMM, datetime-interval-unit: MONTHS}}\n";

    let tables = table("visit") + &table("click");
    text.replace(
        "useSSL=false",
        &format!("useSSL=false&sessionVariables=timestamp={now}"),
    )
    .replacen(
        "  tables:\n",
        &format!("  bindingTables: ['visit, click']\n  tables:\n{tables}"),
        1,
    )
    .replace(
        "  shardingAlgorithms:\n",
        &format!("  shardingAlgorithms:\n{algorithm}"),
    )
}

#[test]
#[ignore = "needs a database server"]
fn periods_are_created_ahead_and_their_end_is_announced() {
    let servers = [shared_servers()[0], shared_servers()[1]];
    for server in servers {
        server.client("").recreate_database(NAME);
    }
    let start = |now: u64, create_ahead: &str| {
        let change = |text: String| with_months(&text, now, create_ahead);
        RunningProxy::start_with(&servers.map(Server::address), NAME, change, None)
    };
    let insert = |day: &str| format!("INSERT INTO visit VALUES (0, '{day}'), (1, '{day}')");

    let mut running = start(JANUARY_10, "");
    let mut client = running.client();
    client.query_ok("CREATE TABLE visit (id INT, day DATETIME, PRIMARY KEY (id, day), CONSTRAINT positive CHECK (id >= 0))");
    client.query_ok(
        "CREATE TABLE click (id INT, day DATETIME, CONSTRAINT owner FOREIGN KEY (id, day) REFERENCES visit (id, day))",
    );
    client.query_ok(&insert("2027-01-05 00:00:00"));
    assert!(start(JANUARY_10, "").proxy.warnings().is_empty());
    let warnings = start(JANUARY_29, "").proxy.warnings();
    assert!(
        warnings[0].starts_with("bank.visit has no table for rows from 2027-02-01"),
        "{warnings:?}"
    );

    running = start(JANUARY_29, "createAhead: 2");
    client = running.client();
    assert!(running.proxy.warnings().is_empty());
    client.query_ok(&insert("2027-03-31 23:59:59"));
    assert!(client.query(&insert("2027-04-01 00:00:00")).is_err());
    client.query_ok("INSERT INTO click VALUES (1, '2027-03-31 23:59:59')");
    assert_eq!(
        client.query_error("INSERT INTO click VALUES (1, '2027-02-01 00:00:00')"),
        1452
    );

    // The added months are not in the file, and stay when it changes.
    running
        .reload(|text| text.replace("maxPoolSize: 20", "maxPoolSize: 9"))
        .unwrap();
    client.query_ok("ALTER TABLE visit ADD page INT");
    assert_eq!(client.query_text("SELECT COUNT(*) FROM visit"), "4");
    let (settings, _) = load_settings(&running.folder.path().join("database-bank.yaml")).unwrap();
    let report = running.runtime.block_on(check_rows(&settings)).unwrap();
    assert_eq!(report.rows, 5);
    let removal = running.reload(|text| text.replace("createAhead: 2", ""));
    assert!(removal.unwrap_err().to_string().contains("_202703"));

    // A proxy without the stored configuration finds the months, up to one that is unusable.
    servers[1]
        .client(NAME)
        .query_ok("CREATE TABLE visit_202706 (id INT)");
    running = start(APRIL_10, "createAhead: 2");
    client = running.client();
    client.query_ok("INSERT INTO visit VALUES (1, '2027-05-31 00:00:00', 7)");
    assert_eq!(client.query_text("SELECT COUNT(*) FROM visit"), "5");
    let warnings = running.proxy.warnings();
    assert!(
        warnings[0].contains("ds_1.visit_202706 is empty and differs"),
        "{warnings:?}"
    );
}

#[test]
#[ignore = "needs a database server"]
fn a_new_period_disturbs_neither_a_snapshot_nor_table_locks() {
    let name = "periods_dump";
    let servers = [shared_servers()[0], shared_servers()[1]];
    for server in servers {
        server.client("").recreate_database(name);
    }
    let start = |create_ahead: &str| {
        let change = |text: String| with_months(&text, JANUARY_10, create_ahead);
        RunningProxy::start_with(&servers.map(Server::address), name, change, None)
    };

    let running = start("createAhead: 1");
    let mut dumps = [running.client(), running.client()];
    for table in ["visit", "click"] {
        dumps[0].query_ok(&format!("CREATE TABLE {table} (id INT, day DATETIME)"));
    }
    dumps[0].query_ok("START TRANSACTION WITH CONSISTENT SNAPSHOT");
    dumps[1].query_ok("LOCK TABLES visit READ");

    // The first proxy adopts the month that a second one has created.
    start("createAhead: 2");
    eventually("March to be added", || {
        let routes = running.client().query_text("PREVIEW SELECT * FROM visit");
        routes.contains("visit_202703")
    });
    for dump in &mut dumps {
        assert_eq!(dump.query_text("SELECT COUNT(*) FROM visit"), "0");
    }

    dumps[1].query_ok("UNLOCK TABLES");
    dumps[0].query_ok("ALTER TABLE visit ADD page INT");
    dumps[1].query_ok("INSERT INTO visit VALUES (1, '2027-03-01 00:00:00', 7)");
}

#[test]
#[ignore = "needs a database server"]
fn an_existing_period_is_added_if_it_has_rows_or_has_missed_no_ddl() {
    let name = "periods_found";
    let servers = [shared_servers()[0], shared_servers()[1]];
    for server in servers {
        server.client("").recreate_database(name);
    }
    let start = |create_ahead: &str| {
        let change = |text: String| with_months(&text, JANUARY_10, create_ahead);
        RunningProxy::start_with(&servers.map(Server::address), name, change, None)
    };

    let first = start("createAhead: 2");
    let mut client = first.client();
    for table in ["visit", "click"] {
        client.query_ok(&format!(
            "CREATE TABLE {table} (id INT, day DATETIME, page VARCHAR(9) COLLATE utf8mb4_bin DEFAULT 'a')"
        ));
    }
    client.query_ok("INSERT INTO visit (id, day) VALUES (1, '2027-03-01 00:00:00')");

    // DDL reaches the month that another proxy has just created.
    start("createAhead: 3");
    client.query_ok("ALTER TABLE visit ADD UNIQUE KEY once (id, day)");
    let twice = "INSERT INTO visit_202704 (id, day) VALUES (0, '2027-04-01'), (0, '2027-04-01')";
    assert_eq!(servers[0].client(name).query_error(twice), 1062);
    drop(first);

    let mut server = servers[1].client(name);
    server.query_ok("ALTER TABLE visit_202701 MODIFY page VARCHAR(50)");
    server.query_ok("CREATE TABLE visit_202706 LIKE visit_202704");
    server.query_ok("ALTER TABLE visit_202706 ALTER page SET DEFAULT 'b'");
    let second = start("createAhead: 5");
    assert_eq!(
        second.client().query_text("SELECT COUNT(*) FROM visit"),
        "1"
    );
    let warnings = second.proxy.warnings();
    assert!(
        warnings[0].contains("ds_1.visit_202706 is empty"),
        "{warnings:?}"
    );
}
