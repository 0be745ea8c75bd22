//! Tests that a transaction is never committed on only some databases, regardless of failures.

use std::time::Duration;

use diwan_testkit::eventually;

use crate::support::{Relay, RunningProxy, Server, TestClient, Trigger, is_mysql, shared_servers};

/// Starts a proxy whose databases are behind relays, with three accounts that hold 100 each.
fn start_bank(name: &str) -> (RunningProxy, Vec<Relay>, TestClient) {
    let relays: Vec<Relay> = shared_servers()
        .iter()
        .map(|server| Relay::start(server.address()))
        .collect();
    let addresses: Vec<_> = relays.iter().map(|relay| relay.address).collect();
    let running = RunningProxy::start_for_addresses(&addresses, name);
    let mut client = running.client();
    client.query_ok("CREATE TABLE account (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL)");
    client.query_ok("INSERT INTO account VALUES (0, 100), (1, 100), (2, 100)");
    (running, relays, client)
}

/// Reads the balances directly from the databases.
fn stored_balances(name: &str) -> Vec<String> {
    let balance_on = |server: &Server| {
        server
            .client(name)
            .query_text("SELECT balance FROM account")
    };
    shared_servers().map(balance_on).to_vec()
}

fn begin_transfer(client: &mut TestClient) {
    client.query_ok("BEGIN");
    client.query_ok("UPDATE account SET balance = balance - 10 WHERE id = 0");
    client.query_ok("UPDATE account SET balance = balance + 10 WHERE id = 1");
}

#[test]
#[ignore = "needs a database server"]
fn connection_loss_before_prepare_rolls_back_all_branches() {
    let (running, relays, mut client) = start_bank("sooner");
    begin_transfer(&mut client);
    let cut = relays[1].set_trigger(Trigger {
        word: "XA PREPARE".into(),
        cuts: true,
    });

    let error = client.query("COMMIT").unwrap_err();
    assert_eq!(&error.state, b"40001", "{error}");
    cut.recv().unwrap();

    relays[1].restore();
    eventually("the rollback", || {
        running
            .client()
            .query_text("SELECT balance FROM account ORDER BY id")
            == "100, 100, 100"
    });
    eventually("the cleanup", || {
        running
            .runtime
            .block_on(running.proxy.open_transactions())
            .is_empty()
    });

    // The transaction's locks have also been released.
    begin_transfer(&mut running.client());
}

#[test]
#[ignore = "needs a database server"]
fn recovery_commits_a_branch_that_lost_its_connection_after_the_decision() {
    let (running, relays, mut client) = start_bank("after");
    begin_transfer(&mut client);
    let cut = relays[1].set_trigger(Trigger {
        word: "XA COMMIT".into(),
        cuts: true,
    });

    let committed = client.query_ok("COMMIT");
    cut.recv().unwrap();
    assert_eq!(committed.done.warnings, 1);
    let warnings = client.query_text("SHOW WARNINGS");
    assert!(warnings.contains("ds_1"), "{warnings}");
    assert_eq!(stored_balances("after"), ["90", "100", "100"]);

    let open = running.runtime.block_on(running.proxy.open_transactions());
    assert_eq!(
        (open[0].state, &open[0].databases[..]),
        ("committing", &["ds_1".to_owned()][..])
    );

    relays[1].restore();
    eventually("the commit", || {
        stored_balances("after") == ["90", "110", "100"]
    });
    eventually("the commit to be recorded", || {
        running
            .runtime
            .block_on(running.proxy.open_transactions())
            .is_empty()
    });
}

#[test]
#[ignore = "needs a database server"]
fn connection_loss_in_the_commit_of_the_only_changed_database_is_an_unknown_outcome() {
    let (_running, relays, mut client) = start_bank("doubt");
    client.query_ok("BEGIN");
    client.query_ok("UPDATE account SET balance = balance + 10 WHERE id = 1");
    let cut = relays[1].set_trigger(Trigger {
        word: "XA COMMIT".into(),
        cuts: true,
    });

    let error = client.query("COMMIT").unwrap_err();
    cut.recv().unwrap();
    relays[1].restore();

    // The state 40001 would invite the client to repeat a transaction that may have committed.
    assert_eq!(&error.state, b"08007", "{error}");
}

#[test]
#[ignore = "needs a database server"]
fn a_lost_connection_ends_the_transaction_and_the_session() {
    let (running, relays, mut client) = start_bank("lost");
    begin_transfer(&mut client);
    let cut = relays[2].set_trigger(Trigger {
        word: "balance + 3".into(),
        cuts: true,
    });

    let error = client
        .query("UPDATE account SET balance = balance + 3 WHERE id = 2")
        .unwrap_err();
    cut.recv().unwrap();
    relays[2].restore();

    assert_eq!(&error.state, b"08S01", "{error}");
    assert!(client.try_query("COMMIT").is_err());
    eventually("the rollback", || {
        stored_balances("lost") == ["100", "100", "100"]
    });
    drop(running);
}

#[test]
#[ignore = "needs a database server"]
fn transaction_cannot_continue_after_losing_a_connection() {
    let (_running, relays, mut client) = start_bank("shaken");
    begin_transfer(&mut client);
    relays[1].drop_connections();
    let error = client.query("COMMIT").unwrap_err();
    assert_eq!(&error.state, b"40001", "{error}");
    assert_eq!(
        client.query_text("SELECT balance FROM account ORDER BY id"),
        "100, 100, 100"
    );

    begin_transfer(&mut client);
    relays[1].drop_connections();
    let error = client
        .query("UPDATE account SET balance = 7 WHERE id = 1")
        .unwrap_err();
    assert_eq!(&error.state, b"08S01", "{error}");
    eventually("the rollback", || {
        stored_balances("shaken") == ["100", "100", "100"]
    });
}

#[test]
#[ignore = "needs a database server"]
fn deadlock_on_one_database_rolls_back_all_branches() {
    let (running, _relays, mut first_client) = start_bank("deadlock");
    let mut second_client = running.client();
    first_client.query_ok("INSERT INTO account VALUES (3, 100)");

    // Accounts 0 and 3 are on the same database. Each client locks one of them, and also changes an
    // account on another database.
    first_client.query_ok("BEGIN");
    first_client.query_ok("UPDATE account SET balance = 0 WHERE id = 1");
    first_client.query_ok("UPDATE account SET balance = 0 WHERE id = 0");

    second_client.query_ok("BEGIN");
    second_client.query_ok("UPDATE account SET balance = 1 WHERE id = 2");
    second_client.query_ok("UPDATE account SET balance = 1 WHERE id = 3");

    // Each client now requests the other one's row.
    let waiting = std::thread::spawn(move || {
        let outcome = first_client.query("UPDATE account SET balance = 0 WHERE id = 3");
        (first_client, outcome)
    });
    std::thread::sleep(Duration::from_millis(300));
    let second_outcome = second_client.query("UPDATE account SET balance = 1 WHERE id = 0");
    let (mut first_client, first_outcome) = waiting.join().unwrap();

    // The server may choose either client as its victim.
    let (mut loser, mut winner, error) = match (first_outcome, second_outcome) {
        (Err(error), Ok(_)) => (first_client, second_client, error),
        (Ok(_), Err(error)) => (second_client, first_client, error),
        both => {
            first_client.query_ok("ROLLBACK");
            panic!("{both:?}")
        }
    };

    // 1213 is `ER_LOCK_DEADLOCK`.
    assert_eq!(error.number, 1213);
    // Further statements run outside the rolled-back transaction.
    let response = loser.query_ok("SELECT 1");
    assert_eq!(
        response.done.status & diwan_wire_mysql::ServerStatus::IN_TRANSACTION,
        0
    );
    // The loser's change on the other database was rolled back as well.
    winner.query_ok("ROLLBACK");
    assert_eq!(loser.query_text("SELECT SUM(balance) FROM account"), "400");
}

#[test]
#[ignore = "needs a database server"]
fn deadlock_across_two_databases_is_detected() {
    let (running, _relays, mut first_client) = start_bank("circle");
    let mut second_client = running.client();
    begin_transfer(&mut second_client);
    second_client.query_ok("ROLLBACK");

    first_client.query_ok("BEGIN");
    first_client.query_ok("UPDATE account SET balance = balance - 1 WHERE id = 0");
    second_client.query_ok("BEGIN");
    second_client.query_ok("UPDATE account SET balance = balance - 2 WHERE id = 1");

    let waiting = std::thread::spawn(move || {
        let outcome = first_client.query("UPDATE account SET balance = balance + 1 WHERE id = 1");
        (first_client, outcome)
    });
    let second = second_client.query("UPDATE account SET balance = balance + 2 WHERE id = 0");
    let (mut first_client, first) = waiting.join().unwrap();

    let (error, expected_balances) = match (first, second) {
        (Err(error), Ok(_)) => (error, "102, 98, 100"),
        (Ok(_), Err(error)) => (error, "99, 101, 100"),
        both => panic!("{both:?}"),
    };
    assert_eq!(error.number, 1213);
    first_client.query_ok("COMMIT");
    second_client.query_ok("COMMIT");
    assert_eq!(
        first_client.query_text("SELECT balance FROM account ORDER BY id"),
        expected_balances
    );
}

#[test]
#[ignore = "needs a database server"]
fn lock_wait_timeout_rolls_back_only_its_statement() {
    let (running, _relays, mut first_client) = start_bank("locks");
    let mut second_client = running.client();
    second_client.query_ok("BEGIN");
    second_client.query_ok("UPDATE account SET balance = 0 WHERE id = 2");

    first_client.query_ok("SET SESSION innodb_lock_wait_timeout = 1");
    begin_transfer(&mut first_client);
    assert_eq!(
        first_client.query_error("UPDATE account SET balance = balance + 1 WHERE id IN (0, 1, 2)"),
        1205
    );

    first_client.query_ok("COMMIT");
    second_client.query_ok("ROLLBACK");
    assert_eq!(
        first_client.query_text("SELECT balance FROM account ORDER BY id"),
        "90, 110, 100"
    );
}

/// `ANALYZE TABLE` commits implicitly, as DDL does on a single database.
#[test]
#[ignore = "needs a database server"]
fn analyze_and_optimize_table_commit_implicitly() {
    let (running, _relays, mut client) = start_bank("analyze");
    begin_transfer(&mut client);
    assert!(client.query_text("ANALYZE TABLE account").contains("OK"));
    client.query_ok("ROLLBACK");
    let balances = "SELECT balance FROM account ORDER BY id";
    assert_eq!(running.client().query_text(balances), "90, 110, 100");
    client.query_ok("SET autocommit = 0");
    client.query_ok("UPDATE account SET balance = 1 WHERE id IN (0, 1, 2)");
    client.query_ok("OPTIMIZE TABLE account");
    assert_eq!(running.client().query_text(balances), "1, 1, 1");
}

#[test]
#[ignore = "needs a database server"]
fn foreign_branches_stay_prepared_until_an_operator_resolves_them() {
    let (running, _relays, _client) = start_bank("strangers");
    let mut owner = shared_servers()[0].client("strangers");
    let branch = format!("'diwan-00000000000000aa-1-7','{}',1146572337", owner.id);
    if is_mysql() {
        owner.query_ok("SET xa_detach_on_prepare = OFF");
    }

    owner.query_ok(&format!("XA START {branch}"));
    owner.query_ok("UPDATE account SET balance = 1");
    owner.query_ok(&format!("XA END {branch}"));
    owner.query_ok(&format!("XA PREPARE {branch}"));

    let id = "00000000000000aa-1-7";
    let open = running.runtime.block_on(running.proxy.open_transactions());
    let found = open.iter().find(|open| open.id == id).unwrap();
    assert_eq!(found.state, "foreign");
    std::thread::sleep(Duration::from_secs(4));
    assert!(
        shared_servers()[0]
            .client("")
            .query_text("XA RECOVER")
            .contains(id)
    );

    let resolve = |id, commits| {
        running
            .runtime
            .block_on(running.proxy.resolve_transaction(id, commits))
    };
    assert!(resolve("1-1", false).is_err());
    // Only the owning connection can resolve the branch while it is open, so the proxy kills it
    // first.
    assert_eq!(resolve(id, true).unwrap(), 1);
    assert!(owner.try_query("SELECT 1").is_err());
    assert_eq!(stored_balances("strangers"), ["1", "100", "100"]);
}

#[test]
#[ignore = "needs a database server"]
fn prepared_branch_is_committed_after_a_database_crash() {
    let mut crashing_server = Server::start_with("--log-bin --server-id=9");
    crashing_server
        .client("")
        .query_ok("CREATE DATABASE mortal");
    let relays = [shared_servers()[0].address(), crashing_server.address()].map(Relay::start);
    shared_servers()[0].client("").recreate_database("mortal");
    let addresses = [relays[0].address, relays[1].address];
    let running = RunningProxy::start_with(&addresses, "mortal", |text| text, None);
    let mut client = running.client();

    client.query_ok("CREATE TABLE account (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL)");
    client.query_ok("INSERT INTO account VALUES (0, 100), (1, 100)");
    begin_transfer(&mut client);

    let cut = relays[1].set_trigger(Trigger {
        word: "XA COMMIT".into(),
        cuts: true,
    });
    let committed = client.query_ok("COMMIT");
    cut.recv().unwrap();
    assert_eq!(committed.done.warnings, 1);

    crashing_server.kill();
    relays[1].restore();
    crashing_server.run();
    eventually("the late commit", || {
        crashing_server
            .client("mortal")
            .query_text("SELECT balance FROM account")
            == "110"
    });
}
