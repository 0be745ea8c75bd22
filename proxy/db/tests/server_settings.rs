//! Tests with servers whose settings differ from the defaults, and from each other.

use diwan_proxy_db::{load_settings, survey_servers};
use diwan_testkit::eventually;

use crate::support::{RunningProxy, Server, TestClient, is_mysql};

const NAME: &str = "bank";

/// Starts one server for each set of options, and a proxy whose table `item` has generated keys.
fn start_bank(
    options: [&str; 2],
    change: impl Fn(String) -> String,
) -> ([Server; 2], RunningProxy) {
    let servers = options.map(Server::start_with);
    for server in &servers {
        server.client("").recreate_database(NAME);
    }

    let with_keys = |text: String| {
        change(text.replace(
            "    item:\n",
            "    item:\n      keyGenerateStrategy: {column: id}\n",
        ))
    };
    let addresses = servers.each_ref().map(Server::address);
    let running = RunningProxy::start_with(&addresses, NAME, with_keys, None);

    let mut client = running.client();
    client.query_ok("CREATE TABLE account (id INT PRIMARY KEY, balance INT)");
    client.query_ok("INSERT INTO account VALUES (0, 100), (1, 100), (3, 0)");
    (servers, running)
}

#[test]
#[ignore = "needs a database server"]
fn the_defaults_of_the_servers_neither_lose_writes_nor_change_keys() {
    let (servers, running) = start_bank(
        [
            "--autocommit=0 --completion-type=CHAIN --auto-increment-increment=2 --sql-mode=NO_BACKSLASH_ESCAPES",
            "--autocommit=0 --completion-type=RELEASE --auto-increment-increment=3 --auto-increment-offset=2",
        ],
        |text| text + "transaction: {defaultType: LOCAL}\n",
    );
    let stored = |sql: &str| {
        servers
            .each_ref()
            .map(|server| server.client(NAME).query_text(sql))
    };
    let mut client = running.client();

    client.query_ok(r"UPDATE account SET balance = LENGTH('a\n') WHERE id = 0");
    client.query_ok(r"UPDATE account SET balance = LENGTH('a\n') WHERE id = 1");
    assert_eq!(
        stored("SELECT balance FROM account WHERE id < 2"),
        ["3", "3"]
    );

    client.query_ok("CREATE TABLE rate (id INT PRIMARY KEY AUTO_INCREMENT, n INT)");
    for _ in 0..2 {
        client.query_ok("INSERT INTO rate (n) VALUES (1), (2), (3)");
    }
    let [first_copy, second_copy] = stored("SELECT GROUP_CONCAT(id ORDER BY id) FROM rate");
    assert_eq!(
        (&*first_copy, &*second_copy),
        ("1,7,13,19,25,31", "1,7,13,19,25,31")
    );

    // Drivers derive the keys of a batch from the first one and the increment.
    assert_eq!(client.query_text("SELECT @@auto_increment_increment"), "6");
    client.query_ok("CREATE TABLE item (id BIGINT PRIMARY KEY, n INT)");
    let rows = Vec::from_iter((0..5000).map(|row| format!("({row})")));
    let insert = format!("INSERT INTO item (n) VALUES {}", rows.join(", "));
    let first_key = client.query_ok(&insert).done.insert_id;
    let derived = format!("SELECT COUNT(*) FROM item WHERE id = {first_key} + 6 * n");
    assert_eq!(client.query_text(&derived), "5000");

    client.query_ok("SET auto_increment_increment = 60");
    let done = client.query_ok(&insert).done;
    assert_eq!((done.insert_id, done.warnings), (0, 1));

    let warnings = running.proxy.warnings().join("\n");
    assert!(warnings.contains("auto_increment_increment: '2' on ds_0; '3' on ds_1"));
    assert!(warnings.contains("differ in sql_mode"), "{warnings}");
}

/// Transfers 5 between the shards, and then times out in `statement`.
fn time_out_after_transfer(running: &RunningProxy, statement: &str) -> TestClient {
    let mut holder = running.client();
    holder.query_ok("BEGIN");
    holder.query_ok("SELECT * FROM account WHERE id = 3 FOR UPDATE");

    let mut client = running.client();
    client.query_ok("SET innodb_lock_wait_timeout = 1, autocommit = 0");
    client.query_ok("UPDATE account SET balance = 95 WHERE id = 0");
    client.query_ok("UPDATE account SET balance = 105 WHERE id = 1");
    assert_eq!(client.query_error(statement), 1205);
    holder.query_ok("ROLLBACK");
    client
}

const BALANCES: &str = "SELECT GROUP_CONCAT(balance ORDER BY id) FROM account";

#[test]
#[ignore = "needs a database server"]
fn a_server_that_rolls_back_on_a_timeout_rolls_back_all_shards() {
    let (_servers, running) = start_bank(["--innodb-rollback-on-timeout"; 2], |text| text);

    for kind in ["XA", "LOCAL"] {
        let with_kind = |text: String| {
            let (rules, _) = text.split_once("transaction:").unwrap_or((&text, ""));
            format!("{rules}transaction: {{defaultType: {kind}}}\n")
        };
        running.reload(with_kind).unwrap();

        for statement in [
            "UPDATE account SET balance = 1 WHERE id = 3",
            "UPDATE account SET balance = 1",
        ] {
            let mut client = time_out_after_transfer(&running, statement);
            client.query_ok("UPDATE account SET balance = 7 WHERE id = 3");
            client.query_ok("COMMIT");
            assert_eq!(running.client().query_text(BALANCES), "100,100,7");
        }
    }
}

#[test]
#[ignore = "needs a database server"]
fn a_transaction_cannot_commit_if_only_one_server_rolls_back_on_a_timeout() {
    let (_servers, running) = start_bank(["", "--innodb-rollback-on-timeout"], |text| text);
    let mut client =
        time_out_after_transfer(&running, "UPDATE account SET balance = 1 WHERE id = 3");

    assert_eq!(client.query_error("COMMIT"), 1180);
    assert_eq!(running.client().query_text(BALANCES), "100,100,0");
}

#[test]
#[ignore = "needs a database server"]
fn the_survey_names_each_missing_grant_until_it_is_given() {
    let (servers, running) = start_bank(["", ""], |text| text);
    let run_on_all = |sql: &str| {
        for server in &servers {
            server.client("").query_ok(sql);
        }
    };
    run_on_all("CREATE USER app@'127.0.0.1'");
    run_on_all("GRANT SELECT, INSERT, UPDATE, DELETE ON bank.* TO app@'127.0.0.1'");

    let path = running.folder.path().join("database-bank.yaml");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, text.replace("username: root", "username: app")).unwrap();
    let (settings, _) = load_settings(&path).unwrap();
    let survey = || running.runtime.block_on(survey_servers(&settings));

    let findings = Vec::from_iter(survey().iter().map(ToString::to_string));
    assert_eq!(
        findings.len(),
        if is_mysql() { 8 } else { 4 },
        "{findings:?}"
    );
    for finding in &findings {
        let (_, grants) = finding.split_once(" needs: ").unwrap();
        for grant in grants.split("; ") {
            run_on_all(&format!("{grant}@'127.0.0.1'"));
        }
    }
    assert_eq!(survey(), []);
}

#[test]
#[ignore = "needs a database server"]
fn a_reset_connection_keeps_the_settings_of_init_connect() {
    let (servers, running) = start_bank(["", ""], |text| text);
    // A server skips `init_connect` for an administrator.
    for mut root in servers.each_ref().map(|server| server.client("")) {
        root.query_ok("CREATE USER app@'127.0.0.1'");
        root.query_ok("GRANT ALL ON bank.* TO app@'127.0.0.1'");
        root.query_ok(r#"SET GLOBAL init_connect = "SET time_zone = '+08:00', NAMES latin1""#);
    }
    let as_app = |text: String| {
        text.replace("username: root", "username: app")
            .replace("Size: 20", "Size: 1")
    };
    running.reload(as_app).unwrap();

    let settings = "SELECT @@time_zone, @@character_set_client FROM account WHERE id = 0";
    let mut other = running.client();
    other.query_ok("SET @other = 1");
    assert_eq!(other.query_ok(settings).rows, [["+08:00", "latin1"]]);
    assert_eq!(
        running.client().query_ok(settings).rows,
        [["+08:00", "latin1"]]
    );
}

#[test]
#[ignore = "needs MariaDB"]
fn a_driver_limits_the_time_and_the_rows_of_one_statement() {
    let running = RunningProxy::start("statement_limits");
    let mut client = running.client();
    client.query_ok("CREATE TABLE account (id INT PRIMARY KEY, balance INT)");
    client.query_ok(
        "SET STATEMENT max_statement_time=20 FOR INSERT INTO account VALUES (0, 0), (1, 0), (2, 0)",
    );

    let limited = "SET STATEMENT max_statement_time=20, SQL_SELECT_LIMIT=2 FOR SELECT id FROM account ORDER BY id";
    assert_eq!(client.query_ok(limited).rows, [["0"], ["1"]]);
    let statement = client.prepare(limited).unwrap().statement;
    for _ in 0..4 {
        assert_eq!(client.execute(statement, &[]).unwrap().payloads.len(), 2);
    }

    let mut holder = running.client();
    holder.query_ok("BEGIN");
    holder.query_ok("UPDATE account SET balance = 7 WHERE id = 2");
    let blocked = "SET STATEMENT max_statement_time=0.2 FOR UPDATE account SET balance = 1";
    assert_eq!(client.query_error(blocked), 1969);
    assert_eq!(
        client.query_ok("SELECT balance FROM account").rows,
        [["0"]; 3]
    );
}

#[test]
#[ignore = "needs a database server"]
fn a_server_that_was_down_at_the_start_causes_neither_wrong_keys_nor_half_a_transfer() {
    let late_options = "--auto-increment-increment=2 --innodb-rollback-on-timeout";
    let (mut servers, _) = start_bank(["", late_options], |text| text);
    servers[1]
        .client(NAME)
        .query_ok("CREATE TABLE note (id INT PRIMARY KEY AUTO_INCREMENT)");
    servers[1].kill();
    let addresses = servers.each_ref().map(Server::address);
    let running = RunningProxy::start_with(&addresses, NAME, |text| text, None);
    servers[1].run();

    let mut client = running.client();
    eventually("the second server", || client.query("SELECT * FROM note"));
    let done = client
        .query_ok("INSERT INTO note VALUES (NULL), (NULL)")
        .done;
    assert_eq!((done.insert_id, done.warnings), (0, 1));

    let mut client =
        time_out_after_transfer(&running, "UPDATE account SET balance = 1 WHERE id = 3");
    assert_eq!(client.query_error("COMMIT"), 1180);
}

#[test]
#[ignore = "needs a database server"]
fn a_transaction_cannot_commit_after_it_has_lost_its_shared_locks() {
    let (mut servers, running) = start_bank(["", ""], |text| text);
    let mut client = running.client();
    client.query_ok("BEGIN");
    client.query_ok("SELECT * FROM account WHERE id = 1 LOCK IN SHARE MODE");
    client.query_ok("UPDATE account SET balance = 7 WHERE id = 0");

    servers[1].kill();
    servers[1].run();
    assert!(client.query("COMMIT").is_err());
    let stored = servers[0]
        .client(NAME)
        .query_text("SELECT balance FROM account");
    assert_eq!(stored, "100");
}

#[test]
#[ignore = "needs a database server"]
fn a_transaction_survives_while_it_uses_only_the_other_server() {
    let (servers, running) = start_bank(["--wait-timeout=1", ""], |text| text);
    let mut client = running.client();
    client.query_ok("BEGIN");
    client.query_ok("UPDATE account SET balance = 7 WHERE id = 0");
    client.query_ok("SELECT SLEEP(2.5) FROM account WHERE id = 1");
    client.query_ok("COMMIT");
    let stored = servers[0]
        .client(NAME)
        .query_text("SELECT balance FROM account");
    assert_eq!(stored, "7");
}
