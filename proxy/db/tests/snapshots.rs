//! Tests of reads that must not see a part of a transaction.

use diwan_testkit::eventually;

use crate::support::{RunningProxy, Server, TestClient};

const SNAPSHOT: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT";
const TRANSFER: &str =
    "UPDATE account SET balance = balance + IF(id = 0, -1, 1) WHERE id IN (0, 1)";

/// Starts a proxy for two shards. Their server is private, because a pause affects all its users.
fn start_two_shard_proxy(server: &Server) -> RunningProxy {
    for name in ["first", "second"] {
        server
            .client("")
            .query_ok(&format!("CREATE DATABASE IF NOT EXISTS {name}"));
    }
    RunningProxy::start_with(
        &[server.address(); 2],
        "second",
        |text| text.replacen("second", "first", 1),
        None,
    )
}

fn create_accounts(client: &mut TestClient) {
    client.query_ok("CREATE TABLE account (id BIGINT PRIMARY KEY, balance BIGINT)");
    client.query_ok("INSERT INTO account VALUES (0, 100), (1, 100)");
}

/// Asserts that the balances that `read` returns always have the same total during transfers.
fn assert_constant_total(mut writer: TestClient, mut read: impl FnMut() -> String + Send) {
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            for _ in 0..100 {
                let balances = read();
                let total: i64 = balances
                    .split(", ")
                    .map(|balance| balance.parse::<i64>().unwrap())
                    .sum();
                assert_eq!(total, 200, "{balances}");
            }
        });
        while !reader.is_finished() {
            writer.query_ok(TRANSFER);
        }
    });
}

#[test]
#[ignore = "needs a database server"]
fn snapshot_sees_no_partial_transfer_of_another_proxy() {
    let server = Server::start_with("");
    let writing = start_two_shard_proxy(&server);
    create_accounts(&mut writing.client());
    let reading = start_two_shard_proxy(&server);
    let mut reader = reading.client();
    reader.query_ok("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED");

    assert_constant_total(writing.client(), || {
        reader.query_ok(SNAPSHOT);
        reader.query_text("SELECT balance FROM account")
    });
}

#[test]
#[ignore = "needs a database server"]
fn single_read_on_one_server_sees_no_partial_transfer() {
    let server = Server::start_with("--transaction-isolation=READ-COMMITTED");
    server.client("").recreate_database("one");
    let change = |text: String| {
        let split = text.replace(
            "account\n      databaseStrategy",
            "account_${0..1}\n      tableStrategy",
        );
        split.replace("sharding-count: 1", "sharding-count: 2")
    };
    let running = RunningProxy::start_with(&[server.address()], "one", change, None);
    let mut reader = running.client();
    create_accounts(&mut reader);

    for sql in [
        "SELECT balance FROM account ORDER BY id",
        "SELECT a.balance + b.balance FROM account a LEFT JOIN account b ON b.id = a.id + 1 WHERE a.id = 0",
    ] {
        assert_constant_total(running.client(), || reader.query_text(sql));
    }
}

#[test]
#[ignore = "needs a database server"]
fn neither_a_stuck_pause_nor_a_stuck_branch_blocks_commits() {
    let server = Server::start_with("");
    let running = start_two_shard_proxy(&server);
    let mut client = running.client();
    create_accounts(&mut client);

    assert_eq!(
        client.query_error("SELECT GET_LOCK('Diwan.pause', 0)"),
        1235
    );
    let mut holder = server.client("");
    holder.query_ok("DO GET_LOCK('diwan.pause', 0)");
    client.query_ok(TRANSFER);
    eventually("the end of the lock's connection", || holder.is_closed());

    let branch = "'diwan-00000000000000aa-1-7','1',1146572337";
    let mut lost_proxy = server.client("first");
    lost_proxy.query_ok(&format!("XA START {branch}"));
    lost_proxy.query_ok("INSERT INTO account VALUES (2, 5)");
    lost_proxy.query_ok(&format!("XA END {branch}"));
    lost_proxy.query_ok(&format!("XA PREPARE {branch}"));

    let mut reader = running.client();
    let snapshot = std::thread::spawn(move || reader.query(SNAPSHOT));
    client.query_ok(TRANSFER);
    let error = snapshot.join().unwrap().unwrap_err();
    assert!(
        error
            .to_string()
            .contains("00000000000000aa-1-7 is unfinished"),
        "{error}"
    );
}
