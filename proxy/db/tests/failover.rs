//! Tests with servers that fail, hang or change their roles. `interop/db_operations` does the same
//! with real replication and several proxies.

use diwan_proxy_db::StartError;
use diwan_testkit::{eventually, eventually_value};

use crate::sessions::integer_parameter;
use crate::support::{Relay, RunningProxy, Server, TestClient, Trigger, shared_servers};

const READ_PORT: &str = "SELECT @@port FROM item";
const LOCK_PORT: &str = "SELECT @@port FROM item FOR UPDATE";

fn create_item(server: &Server, database: &str, id: u32) {
    let mut root = server.client("");
    root.recreate_database(database);
    root.query_ok(&format!(
        "CREATE TABLE {database}.item (id BIGINT PRIMARY KEY, amount INT)"
    ));
    root.query_ok(&format!("INSERT INTO {database}.item VALUES ({id}, 0)"));
}

fn start_primary_and_replica() -> [Server; 2] {
    ["", "--read-only"].map(|options| {
        let server = Server::start_with(options);
        create_item(&server, "shop", 0);
        server
    })
}

fn start_group_proxy(members: &[Server; 2], keys: &str) -> RunningProxy {
    let change = |text: String| {
        let sources = text.split("rules:").next().unwrap();
        format!(
            "{sources}rules: [!READWRITE_SPLITTING {{dataSources: {{g: {{{keys}}}}}}}]\nusers: ['root@%:diwan']\n"
        )
    };
    RunningProxy::start_with(
        &members.each_ref().map(Server::address),
        "shop",
        change,
        None,
    )
}

fn port_text(server: &Server) -> String {
    server.address().port().to_string()
}

fn wait_for_server(client: &mut TestClient, sql: &str, server: &Server) {
    eventually("the expected server", || {
        client
            .query(sql)
            .is_ok_and(|rows| rows.text() == port_text(server))
    });
}

#[test]
#[ignore = "needs a database server"]
fn a_group_follows_its_only_writable_member() {
    let members @ [old, new] = &start_primary_and_replica();
    let running = start_group_proxy(
        members,
        "writeDataSourceName: ds_0, readDataSourceNames: [ds_0, ds_1], followPrimary: true",
    );

    let mut in_transaction = running.client();
    in_transaction.query_ok("BEGIN");
    in_transaction.query_ok("INSERT INTO item VALUES (5, 5)");

    new.client("").query_ok("SET GLOBAL read_only = OFF");
    eventually("the dispute", || {
        !running.proxy.databases()[0].accepts_writes
    });
    let mut client = running.client();
    let error = client.query("INSERT INTO item VALUES (6, 6)").unwrap_err();
    assert!(
        error
            .to_string()
            .contains("ds_0 is writable, ds_1 is writable"),
        "{error}"
    );

    old.client("").query_ok("SET GLOBAL read_only = ON");
    wait_for_server(&mut client, LOCK_PORT, new);
    assert_eq!(&in_transaction.query("COMMIT").unwrap_err().state, b"40001");
    // The former primary does not replicate, so it must not serve reads.
    assert_eq!(
        [client.query_text(READ_PORT), client.query_text(READ_PORT)],
        [port_text(new), port_text(new)]
    );
}

#[test]
#[ignore = "needs a database server"]
fn a_new_primary_is_found_behind_the_same_or_a_reloaded_address() {
    let [old, new] = &start_primary_and_replica();
    let endpoint = Relay::start(old.address());
    let by_name = RunningProxy::start_with(&[endpoint.address], "shop", |text| text, None);
    let by_address = RunningProxy::start_with(&[old.address()], "shop", |text| text, None);
    let mut clients = [by_name.client(), by_address.client()];
    assert_eq!(clients[0].query_text(LOCK_PORT), port_text(old));

    let moved = |text: String| text.replace(&port_text(old), &port_text(new));
    assert!(matches!(
        by_address.reload(moved),
        Err(StartError::Moved(_))
    ));

    old.client("").query_ok("SET GLOBAL read_only = ON");
    new.client("").query_ok("SET GLOBAL read_only = OFF");
    endpoint.redirect(new.address());
    by_address.reload(moved).unwrap();

    assert_eq!(clients[1].query_text(LOCK_PORT), port_text(new));
    wait_for_server(&mut clients[0], LOCK_PORT, new);
}

#[test]
#[ignore = "needs a database server"]
fn old_rules_use_the_primary_in_a_transaction_and_a_hung_replica_is_skipped() {
    let members @ [primary, replica] = &start_primary_and_replica();
    let running = start_group_proxy(
        members,
        "type: Static, props: {write-data-source-name: ds_0, read-data-source-names: ds_1}",
    );

    let mut client = running.client();
    client.query_ok("BEGIN");
    assert_eq!(client.query_text(READ_PORT), port_text(primary));
    client.query_ok("COMMIT");
    assert_eq!(client.query_text(READ_PORT), port_text(replica));

    replica.pause();
    assert_eq!(client.query_text(READ_PORT), port_text(primary));
}

#[test]
#[ignore = "needs a database server"]
fn a_primary_in_the_read_list_is_recovered() {
    let [first, second, _] = shared_servers();
    create_item(first, "read_list", 0);
    create_item(second, "read_list", 1);
    let relay = Relay::start(second.address());
    let change = |text: String| {
        let group = "- !READWRITE_SPLITTING {dataSourceGroups: {ds_1: {writeDataSourceName: one, readDataSourceNames: [one]}}}\n- !SINGLE";
        text.replace("  ds_1:", "  one:")
            .replace("- !SINGLE", group)
    };
    let running =
        RunningProxy::start_with(&[first.address(), relay.address], "read_list", change, None);

    let cut = relay.set_trigger(Trigger {
        word: "XA COMMIT".into(),
        cuts: true,
    });
    running
        .client()
        .query_ok("UPDATE item SET amount = 7 WHERE id IN (0, 1)");
    cut.recv().unwrap();
    relay.restore();

    eventually_value(
        || {
            second
                .client("read_list")
                .query_text("SELECT amount FROM item")
        },
        |amount| amount == "7",
    );
}

#[test]
#[ignore = "needs a database server"]
fn a_dead_first_shard_fails_only_the_statements_that_need_it() {
    let mut first = Server::start_with("");
    create_item(&first, "dead_first", 0);
    create_item(shared_servers()[0], "dead_first", 1);
    let addresses = [first.address(), shared_servers()[0].address()];

    let first_proxy = RunningProxy::start_with(&addresses, "dead_first", |text| text, None);
    first_proxy
        .client()
        .query_ok("CREATE TABLE rate (percent INT)");
    first_proxy
        .client()
        .query_ok("CREATE TABLE single (id INT)");

    // Two sessions hold connections to the first shard: for a named lock and for a transaction.
    let mut lock_owner = first_proxy.client();
    lock_owner.query_ok("DO GET_LOCK('name', 0)");
    let mut idle = first_proxy.client();
    idle.query_ok("BEGIN");
    idle.query_ok("INSERT INTO item VALUES (2, 2), (3, 3)");

    // The named lock is lost with the server, so its session is closed.
    first.kill();
    assert!(lock_owner.is_closed());
    eventually("the failed check", || {
        !first_proxy.proxy.databases()[0].is_up
    });

    // A proxy that starts during the outage must behave like one that was running before it.
    for running in [
        first_proxy,
        RunningProxy::start_with(&addresses, "dead_first", |text| text, None),
    ] {
        let mut client = running.client();
        // Any shard can serve these statements, or they need only the second one.
        for sql in [
            "SET NAMES utf8mb4",
            "SELECT 1",
            "SELECT @@version",
            "SHOW VARIABLES LIKE 'sql_mode'",
            "SELECT * FROM rate",
            "REPLACE INTO item VALUES (3, 3)",
        ] {
            client.query_ok(sql);
        }

        let select = client
            .prepare("SELECT amount FROM item WHERE id = ?")
            .unwrap()
            .statement;
        assert_eq!(
            client
                .execute(select, &[integer_parameter(1)])
                .unwrap()
                .rows
                .len(),
            1
        );

        // These need the first shard, and fail with `ER_CONNECT_TO_FOREIGN_DATA_SOURCE`.
        for sql in [
            "SELECT COUNT(*) FROM item",
            "SELECT GET_LOCK('name', 0)",
            "SELECT * FROM rate FOR UPDATE",
            "INSERT INTO rate VALUES (1)",
            "CREATE TABLE IF NOT EXISTS single (id INT)",
        ] {
            assert_eq!(client.query_error(sql), 1429, "{sql}");
        }
        // A change of the rules cannot be verified while a shard is unreachable.
        assert!(
            running
                .reload(|text| text.replace("[rate]", "[rate, single]"))
                .is_err()
        );
    }
}
