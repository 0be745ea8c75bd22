//! Tests that a transaction is never committed on only some databases, regardless of failures.

use std::time::Duration;

use diwan_testkit::eventually;

use crate::support::{Client, Relay, Running, Server, Watch, is_mysql, servers};

/// Starts a proxy whose databases are behind relays, with three accounts that hold 100 each.
fn bank(name: &str) -> (Running, Vec<Relay>, Client) {
    let relays: Vec<Relay> = servers()
        .iter()
        .map(|server| Relay::to(server.address()))
        .collect();
    let addresses: Vec<_> = relays.iter().map(|relay| relay.address).collect();
    let running = Running::in_front_of(&addresses, name);
    let mut client = running.client();
    client.ok("CREATE TABLE account (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL)");
    client.ok("INSERT INTO account VALUES (0, 100), (1, 100), (2, 100)");
    (running, relays, client)
}

/// Reads the balances directly from the databases.
fn balances(name: &str) -> Vec<String> {
    let of = |server: &Server| server.client(name).text("SELECT balance FROM account");
    servers().map(of).to_vec()
}

fn transfer(client: &mut Client) {
    client.ok("BEGIN");
    client.ok("UPDATE account SET balance = balance - 10 WHERE id = 0");
    client.ok("UPDATE account SET balance = balance + 10 WHERE id = 1");
}

#[test]
#[ignore = "needs a database server"]
fn a_database_that_leaves_before_it_is_prepared_takes_all_back() {
    let (running, relays, mut client) = bank("sooner");
    transfer(&mut client);
    let cut = relays[1].watch(Watch {
        word: "XA PREPARE".into(),
        cuts: true,
    });
    let error = client.query("COMMIT").unwrap_err();
    assert_eq!(&error.state, b"40001", "{error}");
    cut.recv().unwrap();
    relays[1].mend();
    eventually("the rollback", || {
        running
            .client()
            .text("SELECT balance FROM account ORDER BY id")
            == "100, 100, 100"
    });
    eventually("the cleanup", || {
        running
            .runtime
            .block_on(running.proxy.open_transactions())
            .is_empty()
    });
    // The transaction's locks have also been released.
    transfer(&mut running.client());
}

#[test]
#[ignore = "needs a database server"]
fn a_database_that_leaves_after_the_decision_commits_later() {
    let (running, relays, mut client) = bank("after");
    transfer(&mut client);
    let cut = relays[1].watch(Watch {
        word: "XA COMMIT".into(),
        cuts: true,
    });
    let committed = client.ok("COMMIT");
    cut.recv().unwrap();
    assert_eq!(committed.done.warnings, 1);
    let told = client.text("SHOW WARNINGS");
    assert!(told.contains("ds_1"), "{told}");
    assert_eq!(balances("after"), ["90", "100", "100"]);
    let open = running.runtime.block_on(running.proxy.open_transactions());
    assert_eq!(
        (open[0].state, &open[0].databases[..]),
        ("committing", &["ds_1".to_owned()][..])
    );
    relays[1].mend();
    eventually("the commit", || balances("after") == ["90", "110", "100"]);
    eventually("the commit to be recorded", || {
        running
            .runtime
            .block_on(running.proxy.open_transactions())
            .is_empty()
    });
}

#[test]
#[ignore = "needs a database server"]
fn a_lost_connection_ends_the_transaction_and_the_session() {
    let (running, relays, mut client) = bank("lost");
    transfer(&mut client);
    let cut = relays[2].watch(Watch {
        word: "balance + 3".into(),
        cuts: true,
    });
    let error = client
        .query("UPDATE account SET balance = balance + 3 WHERE id = 2")
        .unwrap_err();
    cut.recv().unwrap();
    relays[2].mend();
    assert_eq!(&error.state, b"08S01", "{error}");
    assert!(client.try_query("COMMIT").is_err());
    eventually("the rollback", || balances("lost") == ["100", "100", "100"]);
    drop(running);
}

#[test]
#[ignore = "needs a database server"]
fn what_a_lost_connection_had_done_is_not_forgotten() {
    let (_running, relays, mut client) = bank("shaken");
    transfer(&mut client);
    relays[1].shake();
    let error = client.query("COMMIT").unwrap_err();
    assert_eq!(&error.state, b"40001", "{error}");
    assert_eq!(
        client.text("SELECT balance FROM account ORDER BY id"),
        "100, 100, 100"
    );

    transfer(&mut client);
    relays[1].shake();
    let error = client
        .query("UPDATE account SET balance = 7 WHERE id = 1")
        .unwrap_err();
    assert_eq!(&error.state, b"08S01", "{error}");
    eventually("the rollback", || {
        balances("shaken") == ["100", "100", "100"]
    });
}

#[test]
#[ignore = "needs a database server"]
fn a_deadlock_on_one_database_undoes_the_transaction_on_all() {
    let (running, _relays, mut one) = bank("deadlock");
    let mut other = running.client();
    one.ok("INSERT INTO account VALUES (3, 100)");
    one.ok("BEGIN");
    one.ok("UPDATE account SET balance = 0 WHERE id = 1");
    one.ok("UPDATE account SET balance = 0 WHERE id = 0");
    other.ok("BEGIN");
    other.ok("UPDATE account SET balance = 1 WHERE id = 2");
    other.ok("UPDATE account SET balance = 1 WHERE id = 3");
    let waiting = std::thread::spawn(move || {
        let outcome = one.query("UPDATE account SET balance = 0 WHERE id = 3");
        (one, outcome)
    });
    std::thread::sleep(Duration::from_millis(300));
    let outcomes = (
        waiting,
        other.query("UPDATE account SET balance = 1 WHERE id = 0"),
    );
    let (mut one, first) = outcomes.0.join().unwrap();
    let (mut loser, mut winner, error) = match (first, outcomes.1) {
        (Err(error), Ok(_)) => (one, other, error),
        (Ok(_), Err(error)) => (other, one, error),
        both => {
            one.ok("ROLLBACK");
            panic!("{both:?}")
        }
    };
    assert_eq!(error.number, 1213);
    // Further statements run outside the rolled-back transaction.
    let answer = loser.ok("SELECT 1");
    assert_eq!(answer.done.status & diwan_mysql::Status::IN_TRANSACTION, 0);
    winner.ok("ROLLBACK");
    assert_eq!(loser.text("SELECT SUM(balance) FROM account"), "400");
}

#[test]
#[ignore = "needs a database server"]
fn a_deadlock_over_two_databases_is_found() {
    let (running, _relays, mut one) = bank("circle");
    let mut other = running.client();
    transfer(&mut other);
    other.ok("ROLLBACK");
    one.ok("BEGIN");
    one.ok("UPDATE account SET balance = balance - 1 WHERE id = 0");
    other.ok("BEGIN");
    other.ok("UPDATE account SET balance = balance - 2 WHERE id = 1");
    let waiting = std::thread::spawn(move || {
        let outcome = one.query("UPDATE account SET balance = balance + 1 WHERE id = 1");
        (one, outcome)
    });
    let second = other.query("UPDATE account SET balance = balance + 2 WHERE id = 0");
    let (mut one, first) = waiting.join().unwrap();
    let (error, balances_then) = match (first, second) {
        (Err(error), Ok(_)) => (error, "102, 98, 100"),
        (Ok(_), Err(error)) => (error, "99, 101, 100"),
        both => panic!("{both:?}"),
    };
    assert_eq!(error.number, 1213);
    one.ok("COMMIT");
    other.ok("COMMIT");
    assert_eq!(
        one.text("SELECT balance FROM account ORDER BY id"),
        balances_then
    );
}

#[test]
#[ignore = "needs a database server"]
fn a_lock_that_is_waited_for_too_long_costs_one_statement() {
    let (running, _relays, mut one) = bank("locks");
    let mut other = running.client();
    other.ok("BEGIN");
    other.ok("UPDATE account SET balance = 0 WHERE id = 2");
    one.ok("SET SESSION innodb_lock_wait_timeout = 1");
    transfer(&mut one);
    assert_eq!(
        one.error("UPDATE account SET balance = balance + 1 WHERE id IN (0, 1, 2)"),
        1205
    );
    one.ok("COMMIT");
    other.ok("ROLLBACK");
    assert_eq!(
        one.text("SELECT balance FROM account ORDER BY id"),
        "90, 110, 100"
    );
}

/// `ANALYZE TABLE` commits implicitly, as DDL does on a single database.
#[test]
#[ignore = "needs a database server"]
fn a_table_is_analyzed_in_the_middle_of_a_transaction() {
    let (running, _relays, mut client) = bank("analyze");
    transfer(&mut client);
    assert!(client.text("ANALYZE TABLE account").contains("OK"));
    client.ok("ROLLBACK");
    let balances = "SELECT balance FROM account ORDER BY id";
    assert_eq!(running.client().text(balances), "90, 110, 100");
    client.ok("SET autocommit = 0");
    client.ok("UPDATE account SET balance = 1 WHERE id IN (0, 1, 2)");
    client.ok("OPTIMIZE TABLE account");
    assert_eq!(running.client().text(balances), "1, 1, 1");
}

#[test]
#[ignore = "needs a database server"]
fn branches_of_others_are_left_alone_until_an_operator_ends_them() {
    let (running, _relays, _client) = bank("strangers");
    let mut own = servers()[0].client("strangers");
    let branch = format!("'diwan-00000000000000aa-1-7','{}',1146572337", own.id);
    if is_mysql() {
        own.ok("SET xa_detach_on_prepare = OFF");
    }
    own.ok(&format!("XA START {branch}"));
    own.ok("UPDATE account SET balance = 1");
    own.ok(&format!("XA END {branch}"));
    own.ok(&format!("XA PREPARE {branch}"));
    let id = "00000000000000aa-1-7";
    let open = running.runtime.block_on(running.proxy.open_transactions());
    let found = open.iter().find(|open| open.id == id).unwrap();
    assert_eq!(found.state, "foreign");
    std::thread::sleep(Duration::from_secs(4));
    assert!(servers()[0].client("").text("XA RECOVER").contains(id));
    let resolve = |id, commits| running.runtime.block_on(running.proxy.resolve(id, commits));
    assert!(resolve("1-1", false).is_err());
    // Only the owning connection can resolve the branch while it is open, so the proxy kills it
    // first.
    assert_eq!(resolve(id, true).unwrap(), 1);
    assert!(own.try_query("SELECT 1").is_err());
    assert_eq!(balances("strangers"), ["1", "100", "100"]);
}

#[test]
#[ignore = "needs a database server"]
fn a_database_that_dies_between_promise_and_commit_keeps_its_promise() {
    let mut mortal = Server::with("--log-bin --server-id=9");
    mortal.client("").ok("CREATE DATABASE mortal");
    let relays = [servers()[0].address(), mortal.address()].map(Relay::to);
    servers()[0].client("").recreate("mortal");
    let addresses = [relays[0].address, relays[1].address];
    let running = Running::with(&addresses, "mortal", |text| text, None);
    let mut client = running.client();
    client.ok("CREATE TABLE account (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL)");
    client.ok("INSERT INTO account VALUES (0, 100), (1, 100)");
    transfer(&mut client);
    let cut = relays[1].watch(Watch {
        word: "XA COMMIT".into(),
        cuts: true,
    });
    let committed = client.ok("COMMIT");
    cut.recv().unwrap();
    assert_eq!(committed.done.warnings, 1);
    mortal.kill();
    relays[1].mend();
    mortal.run();
    eventually("the late commit", || {
        mortal.client("mortal").text("SELECT balance FROM account") == "110"
    });
}
