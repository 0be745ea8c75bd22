//! Tests of reloads and DistSQL on one proxy, and of DDL that another proxy has run.

use diwan_proxy_db::{Proxy, StartOptions, load_settings};
use diwan_testkit::eventually;

use crate::sessions::integer_parameter;
use crate::support::{
    RunningProxy, Server, TestClient, shared_servers, without_rules, write_config,
};

const CREATE_VISIT: &str = "CREATE TABLE IF NOT EXISTS visit (id BIGINT PRIMARY KEY)";

fn table_rule_sql(verb: &str, last_table: u32, divisor: u32) -> String {
    format!(
        "{verb} SHARDING TABLE RULE visit (DATANODES('ds_0.visit_${{0..{last_table}}}'), TABLE_STRATEGY(TYPE='standard', \
         SHARDING_COLUMN=id, SHARDING_ALGORITHM(TYPE(NAME='INLINE', PROPERTIES('algorithm-expression'='visit_${{id % {divisor}}}')))))"
    )
}

fn start_with_visit_table(name: &str) -> (RunningProxy, TestClient) {
    let running = RunningProxy::start(name);
    let mut admin = running.client();
    admin.query_ok(&table_rule_sql("CREATE", 1, 4));
    admin.query_ok(CREATE_VISIT);
    admin.query_ok("INSERT INTO visit VALUES (1)");
    (running, admin)
}

#[test]
#[ignore = "needs a database server"]
fn added_shard_serves_prepared_statements_and_survives_a_reload() {
    let (running, mut admin) = start_with_visit_table("new_table");
    let mut client = TestClient::connect(running.address, "ann", "ann", "bank").unwrap();
    // DistSQL requires an administrator.
    assert_eq!(client.query_error("EXPORT DATABASE CONFIGURATION"), 1227);
    // ID 2 belongs to `visit_2`, which the rule does not list yet.
    let select = client
        .prepare("SELECT id FROM visit WHERE id = ?")
        .unwrap()
        .statement;
    assert!(
        client
            .execute(select, &[integer_parameter(2)])
            .unwrap()
            .rows
            .is_empty()
    );

    // Leave a transaction open across the change.
    admin.query_ok("CREATE TABLE item (id BIGINT)");
    client.query_ok("BEGIN");
    client.query_ok("INSERT INTO item VALUES (1), (2)");

    // Add the shard `visit_2`. It must get the same columns as the existing shards.
    admin.query_ok(&table_rule_sql("ALTER", 2, 4));
    assert_eq!(
        admin.query_error(&CREATE_VISIT.replace("BIGINT", "TINYINT")),
        1235
    );
    admin.query_ok(CREATE_VISIT);
    admin.query_ok("INSERT INTO visit VALUES (2)");

    // The old prepared statement reaches the new shard, and the transaction can still commit.
    assert_eq!(
        client
            .execute(select, &[integer_parameter(2)])
            .unwrap()
            .rows
            .len(),
        1
    );
    client.query_ok("COMMIT");
    assert_eq!(admin.query_text("SELECT COUNT(*) FROM item"), "2");

    // Unchanged files do not undo the statement.
    running.reload(|text| text + "# comment\n").unwrap();
    let preview = admin.query_text("PREVIEW SELECT id FROM visit WHERE id = 2");
    assert!(
        preview.starts_with("ds_0 SELECT id FROM ") && preview.contains("visit_2"),
        "{preview}"
    );
    assert!(
        admin
            .query_text("SHOW SHARDING TABLE RULE visit")
            .starts_with("visit ds_0.visit_${0..2} ")
    );

    // Changed files would replace the rule of `visit`, and are rejected because of its rows.
    let error = running
        .reload(|text| text.replace("ann", "bob"))
        .unwrap_err();
    assert!(
        error.to_string().contains("ds_0.visit_1 has rows"),
        "{error}"
    );
}

#[test]
#[ignore = "needs a database server"]
fn a_row_that_is_committed_during_a_change_is_not_misplaced() {
    let (running, mut admin) = start_with_visit_table("concurrent_row");
    let mut writer = running.client();
    writer.query_ok("BEGIN");
    writer.query_ok("INSERT INTO visit VALUES (4)");

    let change = std::thread::spawn(move || admin.query(&table_rule_sql("ALTER", 2, 3)));
    let mut other = running.client();
    eventually("the suspension", || {
        other
            .query("DELETE FROM visit WHERE id = 9")
            .is_err_and(|error| error.number == 1205)
    });
    writer.query_ok("COMMIT");

    let error = change.join().unwrap().unwrap_err();
    assert!(
        error.to_string().contains("the key 4 is in ds_0.visit_0"),
        "{error}"
    );
    assert_eq!(
        other
            .query_ok("DELETE FROM visit WHERE id = 4")
            .done
            .affected_rows,
        1
    );

    let mut root = shared_servers()[0].client("concurrent_row");
    root.query_ok("CREATE TABLE visit_2 SELECT * FROM visit_1");
    assert_eq!(other.query_error(&table_rule_sql("ALTER", 2, 4)), 9001);
    root.query_ok("DELETE FROM visit_2");
    other.query_ok(&table_rule_sql("ALTER", 2, 3));
}

#[test]
#[ignore = "needs a database server"]
fn a_storage_unit_must_be_reachable_and_have_the_broadcast_tables() {
    let running = RunningProxy::start("units");
    let mut admin = running.client();
    admin.query_ok("CREATE TABLE rate (percent INT)");
    let port = shared_servers()[0].address().port();
    let register = format!(
        "REGISTER STORAGE UNIT extra (HOST='127.0.0.1', PORT={port}, DB='units_extra', USER='root')"
    );
    let mut root = shared_servers()[0].client("");

    for (cause, remedy) in [
        ("cannot connect to extra", "CREATE DATABASE units_extra"),
        (
            "equal copies",
            "CREATE TABLE units_extra.rate (percent INT)",
        ),
    ] {
        let error = admin.query(&register).unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
        root.query_ok(remedy);
    }

    admin.query_ok(&register);
    let twin = admin
        .query(&register.replacen("extra", "twin", 1))
        .unwrap_err();
    assert!(twin.to_string().contains("the same database"), "{twin}");

    admin.query_ok("INSERT INTO rate VALUES (3)");
    assert_eq!(root.query_text("SELECT percent FROM units_extra.rate"), "3");
}

#[test]
#[ignore = "needs a database server"]
fn a_removed_user_is_disconnected_with_and_without_pooling() {
    let sharded = RunningProxy::start("revoked");
    let relayed = RunningProxy::start_with(
        &[shared_servers()[0].address()],
        "revoked",
        without_rules,
        None,
    );
    for running in [sharded, relayed] {
        let mut client = TestClient::connect(running.address, "ann", "ann", "bank").unwrap();
        running.reload(|text| text.replace("ann", "bob")).unwrap();
        assert!(!matches!(client.try_query("SELECT 1"), Ok(Ok(_))));
    }
}

#[test]
#[ignore = "needs a database server"]
fn proxy_without_a_shared_log_detects_external_ddl() {
    let first = RunningProxy::start("foreign_ddl");
    let second = RunningProxy::start_with(
        &shared_servers().map(Server::address),
        "foreign_ddl",
        |text| text,
        None,
    );
    let route = || {
        second
            .client()
            .query("PREVIEW INSERT INTO item VALUES (1, 2)")
            .map(|rows| rows.text())
    };

    first
        .client()
        .query_ok("CREATE TABLE item (id BIGINT, other BIGINT)");
    second.client().query_ok("REFRESH TABLE METADATA");
    assert!(route().unwrap().starts_with("ds_1"));

    first
        .client()
        .query_ok("ALTER TABLE item MODIFY other BIGINT FIRST");
    eventually("the new column order", || {
        route().unwrap().starts_with("ds_2")
    });
}

#[test]
#[ignore = "needs a database server"]
fn a_restart_keeps_distsql_and_verifies_changed_files() {
    let (running, _) = start_with_visit_table("restarted");
    let original =
        std::fs::read_to_string(running.folder.path().join("database-bank.yaml")).unwrap();
    let restart = |text: &str| {
        // The running proxy has locked its own directory.
        let data = tempfile::tempdir().unwrap();
        let stored = running.folder.path().join("data/configuration.json");
        std::fs::copy(stored, data.path().join("configuration.json")).unwrap();

        let (settings, _) =
            diwan_proxy_db::load_settings(&write_config(running.folder.path(), text)).unwrap();
        let options = StartOptions {
            data: Some(data.path().into()),
            ..StartOptions::default()
        };
        running
            .runtime
            .block_on(Proxy::start(settings, &options))
            .map(drop)
    };

    restart(&original).unwrap();
    let error = restart(&original.replace("ann", "bob")).unwrap_err();
    assert!(
        error.to_string().contains("ds_0.visit_1 has rows"),
        "{error}"
    );
    restart(&format!("{original}props: {{verify-rule-changes: false}}")).unwrap();
}

#[test]
#[ignore = "needs a database server"]
fn a_change_of_another_file_keeps_the_rules_of_distsql() {
    let running = RunningProxy::start("changes_files");
    let directory = running.folder.path();
    let text = std::fs::read_to_string(directory.join("database-bank.yaml")).unwrap();
    let (rules, users) = text.split_at(text.find("authority:").unwrap());
    write_config(directory, rules);
    let reload_with = |users: &str| {
        std::fs::write(directory.join("global.yaml"), users).unwrap();
        let (settings, _) = load_settings(directory).unwrap();
        running.runtime.block_on(running.proxy.reload(settings))
    };
    reload_with(users).unwrap();

    let mut client = running.client();
    client.query_ok(&table_rule_sql("CREATE", 1, 2));
    client.query_ok("CREATE TABLE visit (id INT)");
    client.query_ok("INSERT INTO visit VALUES (0), (1)");

    reload_with(&format!("{users}  - user: bob@%\n    password: bob\n")).unwrap();
    let mut bob = TestClient::connect(running.address, "bob", "bob", "bank").unwrap();
    assert_eq!(bob.query_text("SELECT COUNT(*) FROM visit"), "2");
}
