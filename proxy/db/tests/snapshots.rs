//! Tests of reads that must not see a part of a transaction.

use diwan_testkit::eventually;

use crate::support::{Client, Running, Server};

const SNAPSHOT: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT";
const TRANSFER: &str =
    "UPDATE account SET balance = balance + IF(id = 0, -1, 1) WHERE id IN (0, 1)";

/// Starts a proxy for two shards. Their server is private, because a pause affects all its users.
fn start(server: &Server) -> Running {
    for name in ["first", "second"] {
        server
            .client("")
            .ok(&format!("CREATE DATABASE IF NOT EXISTS {name}"));
    }
    Running::with(
        &[server.address(); 2],
        "second",
        |text| text.replacen("second", "first", 1),
        None,
    )
}

fn create_accounts(client: &mut Client) {
    client.ok("CREATE TABLE account (id BIGINT PRIMARY KEY, balance BIGINT)");
    client.ok("INSERT INTO account VALUES (0, 100), (1, 100)");
}

/// Asserts that the balances that `read` returns always have the same total during transfers.
fn assert_constant_total(mut writer: Client, mut read: impl FnMut() -> String + Send) {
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
            writer.ok(TRANSFER);
        }
    });
}

#[test]
#[ignore = "needs a database server"]
fn a_snapshot_sees_whole_transfers_of_another_proxy() {
    let server = Server::with("");
    let writing = start(&server);
    create_accounts(&mut writing.client());
    let reading = start(&server);
    let mut reader = reading.client();
    reader.ok("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED");

    assert_constant_total(writing.client(), || {
        reader.ok(SNAPSHOT);
        reader.text("SELECT balance FROM account")
    });
}

#[test]
#[ignore = "needs a database server"]
fn one_read_of_one_server_sees_whole_transfers() {
    let server = Server::with("--transaction-isolation=READ-COMMITTED");
    server.client("").recreate("one");
    let change = |text: String| {
        let split = text.replace(
            "account\n      databaseStrategy",
            "account_${0..1}\n      tableStrategy",
        );
        split.replace("sharding-count: 1", "sharding-count: 2")
    };
    let running = Running::with(&[server.address()], "one", change, None);
    let mut reader = running.client();
    create_accounts(&mut reader);

    for sql in [
        "SELECT balance FROM account ORDER BY id",
        "SELECT a.balance + b.balance FROM account a LEFT JOIN account b ON b.id = a.id + 1 WHERE a.id = 0",
    ] {
        assert_constant_total(running.client(), || reader.text(sql));
    }
}

#[test]
#[ignore = "needs a database server"]
fn neither_a_stuck_pause_nor_a_stuck_branch_blocks_commits() {
    let server = Server::with("");
    let running = start(&server);
    let mut client = running.client();
    create_accounts(&mut client);

    assert_eq!(client.error("SELECT GET_LOCK('Diwan.pause', 0)"), 1235);
    let mut holder = server.client("");
    holder.ok("DO GET_LOCK('diwan.pause', 0)");
    client.ok(TRANSFER);
    eventually("the end of the lock's connection", || holder.is_ended());

    let branch = "'diwan-00000000000000aa-1-7','1',1146572337";
    let mut lost_proxy = server.client("first");
    lost_proxy.ok(&format!("XA START {branch}"));
    lost_proxy.ok("INSERT INTO account VALUES (2, 5)");
    lost_proxy.ok(&format!("XA END {branch}"));
    lost_proxy.ok(&format!("XA PREPARE {branch}"));

    let mut reader = running.client();
    let snapshot = std::thread::spawn(move || reader.query(SNAPSHOT));
    client.ok(TRANSFER);
    let error = snapshot.join().unwrap().unwrap_err();
    assert!(
        error
            .to_string()
            .contains("00000000000000aa-1-7 is unfinished"),
        "{error}"
    );
}
