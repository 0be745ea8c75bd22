//! Tests of `!READWRITE_SPLITTING` with a real primary and replica.

use diwan_testkit::{eventually, eventually_value};

use crate::support::{RunningProxy, Server, TestClient, is_mysql};

/// Starts a replica of `primary`, and waits until it has the new database `split`. Returns the
/// replica and a direct connection to it.
fn start_replica(primary: &Server) -> (Server, TestClient) {
    let replica = Server::start_with("--server-id=2 --read-only=0");
    let mut on_replica = replica.client("");
    let (change, prefix) = if is_mysql() {
        ("CHANGE REPLICATION SOURCE TO", "SOURCE")
    } else {
        ("CHANGE MASTER TO MASTER_USE_GTID = slave_pos,", "MASTER")
    };
    on_replica.query_ok(&format!("{change} {prefix}_HOST = '127.0.0.1', {prefix}_PORT = {}, {prefix}_USER = 'root', {prefix}_CONNECT_RETRY = 1", primary.address().port()));
    on_replica.query_ok("START REPLICA");

    primary.client("").query_ok("CREATE DATABASE split");
    eventually("the replica to follow", || {
        !on_replica
            .query_text("SHOW DATABASES LIKE 'split'")
            .is_empty()
    });
    (replica, on_replica)
}

/// Replaces the rules of a configuration by one group, whose primary is `ds_0` and whose replica is
/// `ds_1`.
fn with_replica_group(text: String) -> String {
    let rule = "rules:\n- !READWRITE_SPLITTING\n  dataSourceGroups:\n    bank: {writeDataSourceName: ds_0, readDataSourceNames: [ds_1]}\n- \
                    !SINGLE\n  tables: [\"*.*\"]\nauthority: {users: [{user: root@%, password: diwan}]}\n";
    text.split("rules:").next().unwrap().to_owned() + rule
}

/// Waits until the server with this port serves the proxy's reads.
fn wait_for_port(running: &RunningProxy, expected_port: &str) {
    let mut client = running.client();
    eventually_value(
        || {
            client
                .query("SELECT @@port FROM item")
                .map(|rows| rows.text())
        },
        |port| port.as_deref().unwrap_or_default() == expected_port,
    )
    .unwrap();
}

#[test]
#[ignore = "needs a database server"]
fn replicas_serve_only_plain_reads() {
    let primary = Server::start_with("--server-id=1 --log-bin");
    let (mut replica, mut on_replica) = start_replica(&primary);
    let running = RunningProxy::start_with(
        &[primary.address(), replica.address()],
        "split",
        with_replica_group,
        None,
    );

    let primary_port = primary.address().port().to_string();
    let replica_port = replica.address().port().to_string();

    // Write through the proxy, and wait until the replica has the row.
    let mut client = running.client();
    client.query_ok("CREATE TABLE item (id BIGINT AUTO_INCREMENT PRIMARY KEY, name VARCHAR(20))");
    client.query_ok("INSERT INTO item (name) VALUES ('a')");
    assert_eq!(client.query_text("SELECT LAST_INSERT_ID()"), "1");
    eventually_value(
        || {
            client
                .query("SELECT COUNT(*) FROM item")
                .map(|rows| rows.text())
        },
        |count| count.as_ref().is_ok_and(|count| count == "1"),
    )
    .unwrap();

    // `@@port` reveals which server has run a query. A locking read needs the primary.
    assert_eq!(client.query_text("SELECT @@port FROM item"), replica_port);
    assert_eq!(
        client.query_text("SELECT @@port FROM item FOR UPDATE"),
        primary_port
    );

    // A transaction reads from the replica only until its first write.
    client.query_ok("BEGIN");
    assert_eq!(client.query_text("SELECT @@port FROM item"), replica_port);
    client.query_ok("UPDATE item SET name = 'b'");
    assert_eq!(
        client.query_text("SELECT @@port, name FROM item"),
        format!("{primary_port} b")
    );
    client.query_ok("COMMIT");

    // Named locks and stored functions use the primary.
    let mut other = running.client();
    assert_eq!(
        other.query_text("SELECT GET_LOCK('job', 0), @@port"),
        format!("1 {primary_port}")
    );
    assert_eq!(client.query_text("SELECT IS_FREE_LOCK('job')"), "0");
    assert_eq!(other.query_text("SELECT RELEASE_LOCK('job')"), "1");

    client.query_ok("CREATE FUNCTION rename_item() RETURNS INT DETERMINISTIC BEGIN UPDATE item SET name = 'c'; RETURN @@port; END");
    client.query_ok("BEGIN");
    assert_eq!(client.query_text("SELECT rename_item()"), primary_port);
    assert_eq!(client.query_text("SELECT name FROM item"), "c");
    client.query_ok("ROLLBACK");
    assert_eq!(client.query_text("SELECT name FROM item FOR UPDATE"), "b");

    // With two round-robin replicas, a transaction keeps using the same one.
    let with_two_replicas = |text| with_replica_group(text).replace("[ds_1]", "[ds_1, ds_2]");
    let addresses = [primary.address(), replica.address(), primary.address()];
    let second_proxy = RunningProxy::start_with(&addresses, "split", with_two_replicas, None);
    // The second "replica" is the primary, which reports no lag.
    let is_lag_unknown = second_proxy
        .proxy
        .databases()
        .into_iter()
        .map(|database| database.is_lag_unknown);
    assert!(is_lag_unknown.eq([false, false, true]));
    let mut client = second_proxy.client();
    for (before, is_same) in [("COMMIT", false), ("BEGIN", true)] {
        client.query_ok(before);
        let ports = [(); 2].map(|()| client.query_text("SELECT @@port FROM item"));
        assert_eq!(ports[0] == ports[1], is_same, "{ports:?}");
    }

    // Replicas that have stopped replicating or are unreachable are skipped.
    on_replica.query_ok("STOP REPLICA SQL_THREAD");
    wait_for_port(&running, &primary_port);
    on_replica.query_ok("START REPLICA SQL_THREAD");
    wait_for_port(&running, &replica_port);
    replica.kill();
    wait_for_port(&running, &primary_port);
}
